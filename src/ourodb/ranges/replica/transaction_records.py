"""The stored form of intents and transaction records (``intents``)."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

import msgspec

Place = tuple[str, bytes]
"""(keyspace, position)."""


class Promise(msgspec.Struct, array_like=True, tag=0):
    """An intent: a transaction's changes of one partition, not yet resolved.

    Attributes:
        first: where the transaction's record is, if it has committed.
        changes: encoded mutations of the partition. The last one may put a record in the intent's place.
    """

    first: Place
    changes: bytes


class Record(msgspec.Struct, array_like=True, tag=1):
    """Says that a transaction has committed.

    Attributes:
        others: the partitions whose intents name this record.
    """

    others: list[Place]


def record_place(partitions: Sequence[Place], place: Place) -> Place:
    """Where the intent of one of a transaction's partitions has its record.

    That is the first partition in the same keyspace, and for that one the first of all.
    """
    head = partitions[bisect_left(partitions, (place[0], b""))]
    return partitions[0] if head == place else head


encode = msgspec.msgpack.Encoder().encode
decode = msgspec.msgpack.Decoder(Promise | Record).decode
