"""The stored form of intents and transaction records (``intents``)."""

from __future__ import annotations

from typing import Final

import msgspec

Place = tuple[str, bytes]
"""A partition, named by its keyspace and position."""


class Intent(msgspec.Struct, array_like=True, gc=False, omit_defaults=True, tag=0):
    """An intent: a transaction's changes of one partition, not yet resolved.

    Attributes:
        first: where the transaction's record is, if it has committed.
        changes: encoded mutations of the partition. The last one may put a record in the intent's place.
        spans_keyspaces: the transaction spans several keyspaces.
    """

    first: Place
    changes: bytes
    spans_keyspaces: bool = False


WRITES: Final = 4
LARGE: Final = 8
"""Only intents that 0.3.0 has stored have this bit, which is ignored."""


class RowIntent(Intent, tag=0):
    """The intent of an open transaction, which also reads as an ``Intent``.

    Attributes:
        mode: its lock mode, plus ``WRITES`` if it has changes, plus ``LARGE``. This is the last byte of the encoding.
    """

    mode: int = 0


class Record(msgspec.Struct, array_like=True, gc=False, omit_defaults=True, tag=1):
    """Says that a transaction has committed.

    Attributes:
        others: the partitions whose intents name this record; an open transaction lists none.
        spans_keyspaces: as in ``Intent``.
    """

    others: list[Place]
    spans_keyspaces: bool = False


encode = msgspec.msgpack.Encoder().encode
decode_intent = msgspec.msgpack.Decoder(Intent).decode
decode_record = msgspec.msgpack.Decoder(Record).decode
