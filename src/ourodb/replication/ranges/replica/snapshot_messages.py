"""REFILL: how a replica asks another for the rows of a range, and the response."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from ourodb.cluster.raft.messages import Entry, Snapshot
from ourodb.replication.pipeline import Turn
from ourodb.storage.records.keys import Slice
from ourodb.storage.write.past import Entry as OldValue

HISTORY: Final = 0xFFFF_FFFB
"""In place of a table: the old values of [``range_start``, ``end``), from the cursor ``start`` on. A request
can't gain a field, since a pipeline compares it with the source's copy.
"""


class SnapshotRequest(msgspec.Struct, array_like=True):
    """A request for the next part of a range.

    Attributes:
        range: the range's id.
        least: the source must have applied this index.
        after: also send the entries after this index; None: send none.
        incarnation: names the table whose rows are wanted; 0: no rows, but a snapshot for the log to continue from.
        start, end, slices: the partitions in [start, end), as ``read_chunk`` takes them.
        leads: the source must be the leader, and have applied all that was committed before the request.
        next_tables, range_start: the tables that the requester will ask for next, and from where.
    """

    range: int
    least: int
    after: int | None = None
    incarnation: int = 0
    start: bytes = b""
    end: bytes | None = None
    slices: Sequence[Slice] | None = None
    leads: bool = False
    next_tables: Sequence[int] = ()
    range_start: bytes = b""
    turn: Turn | None = None


class SnapshotChunk(msgspec.Struct, array_like=True):
    """The source's response.

    Attributes:
        epoch: the source's metadata epoch: a requester that is behind it may lack a table.
        applied: the rows reflect the entries up to this index.
        entries: the entries after the requested index, perhaps not all; None: they are compacted.
        snapshot: a Raft snapshot as of ``applied``; only if no rows were requested.
        rows: an encoded chunk.
        leads: the source has confirmed that it leads, as requested.
        past_since_us: the source knows the history of its rows from then on.
        began_ms: when the source's replica started, by its own clock.
        reflected: the rows may have parts of the entries up to this index, as after a restart.
        past, past_cursor: for ``HISTORY``, some old values, and where the next begin if there are more.
        has_flushed: with a snapshot, the range has flushed intents. The requester then asks for ``pieces.FLUSHED`` in
            place of a table, with the fields of a request for ``HISTORY``.
        flushed: the next of these intents, single or in blocks (``read_flushed``).
    """

    epoch: int
    applied: int
    entries: tuple[Entry, ...] | None
    snapshot: Snapshot | None = None
    rows: bytes = b""
    leads: bool = False
    past_since_us: int = 0
    began_ms: int = 0
    reflected: int = 0
    past: Sequence[OldValue] = ()
    past_cursor: bytes | None = None
    has_flushed: bool = False
    flushed: Sequence[tuple[bytes, bytes]] = ()


encode = msgspec.msgpack.Encoder().encode
decode_given = msgspec.msgpack.Decoder(SnapshotChunk).decode
decode_wanted = msgspec.msgpack.Decoder(SnapshotRequest).decode
