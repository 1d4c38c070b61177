"""The REFILL request and its response: how a replica asks another for the rows of a range, and is served.

Each response is as of one moment, with rows of one table and entries of the log. The source keeps no session, so any
replica that has applied as much as the requester can continue where another stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from ourodb import limits
from ourodb.cluster.raft.messages import Entry, Snapshot
from ourodb.errors import OuroError
from ourodb.peer.messages import Verb
from ourodb.ports import BULK, MICROS, Clock, Link, NodeId
from ourodb.ranges.replica.intents import LEDGERS
from ourodb.replication.asking import Heard, ask
from ourodb.replication.messages import encode_failure
from ourodb.replication.pace import Pace
from ourodb.replication.peers import Peers, RequestClass
from ourodb.replication.replica.replica import Handler
from ourodb.ring.streaming.source import read_chunk
from ourodb.storage.chunk import Chunk
from ourodb.storage.keys import Slice
from ourodb.storage.rows import Rows


class NoSnapshot(OuroError):
    """This node has no replica of the range, or one that is behind the requester."""


class SnapshotRequest(msgspec.Struct, array_like=True):
    """A request for the next part of a range.

    Attributes:
        range: its id.
        least: the source must have applied this index.
        after: also send the entries after this index; None: send none.
        incarnation: of the table whose rows are wanted; 0: no rows, but a snapshot for the log to continue from.
        start, end, slices: the partitions in [start, end), as ``read_chunk`` takes them.
        leads: the source must be the leader, and have applied all that was committed before the request.
    """

    range: int
    least: int
    after: int | None = None
    incarnation: int = 0
    start: bytes = b""
    end: bytes | None = None
    slices: Sequence[Slice] | None = None
    leads: bool = False


class SnapshotChunk(msgspec.Struct, array_like=True):
    """The source's response.

    Attributes:
        epoch: of the source's metadata log: a requester that is behind it may lack a table.
        applied: the rows reflect the entries up to this index.
        entries: those after the requested index, perhaps not all; None: they are compacted.
        snapshot: as of ``applied``; only if no rows were requested.
        rows: an encoded chunk.
        leads: the source has confirmed that it leads, as requested.
    """

    epoch: int
    applied: int
    entries: tuple[Entry, ...] | None
    snapshot: Snapshot | None = None
    rows: bytes = b""
    leads: bool = False


class SourceReplica(Protocol):
    """What serving rows needs of a replica."""

    @property
    def applied(self) -> int: ...

    @property
    def can_give(self) -> bool:
        """Whether the rows reflect all applied entries at the moment."""
        ...

    def read(self, done: Callable[[Exception | None], None]) -> None:
        """Call ``done`` once a majority has confirmed that the replica leads, or with an error."""
        ...

    def save_intents(self) -> None:
        """Put the intents and transaction records among the rows."""
        ...

    def snapshot(self) -> Snapshot:
        """Return a Raft snapshot as of the last applied entry."""
        ...

    def applied_after(self, index: int, bytes_max: int, to: NodeId) -> tuple[Entry, ...] | None:
        """Return entries after ``index``, as many as fit into so many bytes and at least one; None: they are compacted.

        The replica keeps them for a while, until node ``to`` has asked for the next ones or follows the log.
        """
        ...


encode = msgspec.msgpack.Encoder().encode
decode_given = msgspec.msgpack.Decoder(SnapshotChunk).decode
_decode_wanted = msgspec.msgpack.Decoder(SnapshotRequest).decode


def ask_source(
    peers: Peers,
    source: NodeId,
    wanted: SnapshotRequest,
    answered: Callable[[bytes], None],
    failed: Callable[[str], None],
) -> None:
    """Send a request; ``failed`` is called at once if the source can't be reached."""

    def told(heard: Heard) -> None:
        if isinstance(heard, bytes):
            answered(heard)
        else:
            failed(heard if isinstance(heard, str) else "the source doesn't answer")

    if not ask(peers, RequestClass.STREAM, source, Verb.REFILL, encode(wanted), told):
        failed("the source can't be reached")


class SnapshotSource:
    """Answers the REFILL requests to one node."""

    def __init__(
        self,
        replica_of: Callable[[int], SourceReplica | None],
        epoch: Callable[[], int],
        rows: Rows,
        peers: Peers,
        clock: Clock,
        pace: Pace,
    ) -> None:
        self._replica_of = replica_of
        self._epoch = epoch
        self._rows = rows
        self._peers = peers
        self._clock = clock
        self._pace = pace

    def handlers(self) -> dict[int, Handler]:
        """The message handlers, by verb."""
        return {Verb.REFILL: self._on_wanted}

    def _on_wanted(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        wanted = _decode_wanted(body)
        replica = self._replica_of(wanted.range)
        if not wanted.leads or replica is None:
            self._pace.add(lambda: self._answer(link, node, request, wanted))
            return

        def confirmed(error: Exception | None) -> None:
            if error is None:
                self._answer(link, node, request, wanted)
            else:
                self._peers.fail(link, Verb.REFILL, request, encode_failure(error), BULK)

        replica.read(confirmed)

    def _answer(self, link: Link, node: NodeId, request: int, wanted: SnapshotRequest) -> None:
        try:
            given = self._give(node, wanted)
        except OuroError as error:
            self._peers.fail(link, Verb.REFILL, request, encode_failure(error), BULK)
            return
        self._peers.reply(link, Verb.REFILL, request, encode(given), BULK)

    def _give(self, node: NodeId, wanted: SnapshotRequest) -> SnapshotChunk:
        replica = self._replica_of(wanted.range)
        if replica is None or not replica.can_give or replica.applied < wanted.least:
            raise NoSnapshot("the source has no complete replica of the range, or is behind")
        after = replica.applied if wanted.after is None else wanted.after
        entries = replica.applied_after(after, limits.REFILL_ENTRIES_BYTES_MAX, node)
        if not wanted.incarnation:
            return SnapshotChunk(
                self._epoch(), replica.applied, entries, replica.snapshot(), leads=wanted.leads
            )
        if not self._rows.has(wanted.incarnation):
            # The table was dropped, and has no rows.
            return SnapshotChunk(self._epoch(), replica.applied, entries, rows=Chunk([]).encode())
        if wanted.incarnation >= LEDGERS:
            replica.save_intents()
        now_s = self._clock.wall_us() // MICROS
        chunk = read_chunk(
            self._rows.known(wanted.incarnation), wanted.start, wanted.end, wanted.slices, now_s
        )
        return SnapshotChunk(self._epoch(), replica.applied, entries, rows=chunk.encode())
