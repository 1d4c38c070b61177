"""The messages that the replicas of a range exchange during a comparison."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from ourodb.storage.read.chunk import End
from ourodb.storage.read.differences import Names, Summary
from ourodb.storage.records.keys import Slice


class Begin(msgspec.Struct, array_like=True, tag=1):
    """Starts a comparison of these positions of a table. The reply is ``Ready``, or a failure.

    Attributes:
        moved: the entry of the metadata log that ended the last move, as the sender knows it.
    """

    moved: int
    incarnation: int
    start: bytes
    end: bytes | None


class Ready(msgspec.Struct, array_like=True):
    """The reply to ``Begin``.

    Attributes:
        life: identifies the node's process.
        now_s: its time.
        given_s: the store has everything that the others had at this time; the minimum over the positions.
        compared_s: the same for what it knows all replicas to have.
        written_s: the table hasn't changed since this time.
    """

    life: int
    now_s: int
    given_s: int
    compared_s: int
    written_s: int


class ComparePart(msgspec.Struct, array_like=True, tag=2):
    """Compares one part. The reply is empty if the digests match, else ``Differing``.

    Attributes:
        slices: of the partition at ``start``, whose other rows were compared before; None: all of it.
        end: the end of the range, exclusive.
        up_to: where the part ends; None: at the end of the range.
        now_s, gc_grace_s: the time, and the age up to which tombstones count, for the digests of all replicas.
        digest: of the sender's rows.
    """

    incarnation: int
    start: bytes
    slices: Sequence[Slice] | None
    end: bytes | None
    up_to: End | None
    now_s: int
    gc_grace_s: int
    digest: bytes


class Give(msgspec.Struct, array_like=True, tag=3):
    """Requests the stored records of some rows of a part."""

    part: ComparePart
    names: Names


class Finish(msgspec.Struct, array_like=True, tag=4):
    """The receiver now has all that reached any replica before ``since_s``; it replies once that is on disk.

    Attributes:
        life: the process that received the data; after a restart the data may be lost.
        is_everywhere: all replicas have it on disk.
    """

    moved: int
    incarnation: int
    start: bytes
    end: bytes | None
    since_s: int
    life: int
    is_everywhere: bool


class Differing(msgspec.Struct, array_like=True):
    """The reply to a ``ComparePart`` whose digest differs.

    Attributes:
        up_to: where the summary ends; None: at the end of the range.
        rows: the hashes of the part's rows up to there.
    """

    up_to: End | None
    rows: Summary


Question = Begin | ComparePart | Give | Finish

encode = msgspec.msgpack.Encoder().encode
decode_question = msgspec.msgpack.Decoder(Question).decode
decode_ready = msgspec.msgpack.Decoder(Ready).decode
decode_differing = msgspec.msgpack.Decoder(Differing).decode
