"""Serves the rows of a range, and their history, to a replica that fetches them.

Each response is as of one moment, with rows of one table and entries of the log. The source remembers a fetch only to
answer ahead (``replication.pipeline``), so any replica that has applied as much as the requester can continue where
another stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from msgspec import structs

from ourodb.base import limits
from ourodb.base.ports import BULK, Link, NodeId
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.pipeline import Cursors
from ourodb.replication.range_scan import read_chunk, rest_after
from ourodb.replication.ranges.replica.flushed_intents import read_flushed
from ourodb.replication.ranges.replica.intents import INTENT_TABLES
from ourodb.replication.ranges.replica.pieces import FLUSHED
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_intents import RowIntents
from ourodb.replication.ranges.replica.snapshot_messages import (
    HISTORY,
    SnapshotChunk,
    SnapshotRequest,
    decode_wanted,
    encode,
)
from ourodb.replication.replica.replica import Acknowledgement, Handler
from ourodb.storage.read.chunk import Chunk, End
from ourodb.storage.records.keys import RANGE_TOMBSTONE, RANGE_TOMBSTONE_BYTE
from ourodb.storage.records.range_tombstones import overlapping
from ourodb.storage.records.record import encode_range
from ourodb.storage.rows import TableRows
from ourodb.storage.write.past import Past
from ourodb.storage.write.past_copies import PastChunk


class NoSnapshot(OuroError):
    """This node has no replica of the range, or one that is behind the requester."""


class SnapshotSource:
    """Answers the REFILL requests to one node."""

    def __init__(
        self,
        bulk: BulkContext,
        replica_of: Callable[[int], RangeReplica | None],
        pasts: Mapping[str, Past],
        epoch: Callable[[], int],
    ) -> None:
        self._replica_of = replica_of
        self._pasts = pasts
        self._epoch = epoch
        self._bulk = bulk
        self._peers = bulk.peers
        self._cursors: Cursors[SnapshotRequest] = Cursors()

    def handlers(self) -> dict[int, Handler]:
        """The message handlers, by verb."""
        return {Verb.REFILL: self._on_wanted}

    def _on_wanted(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        wanted, arrived_ms = decode_wanted(body), self._peers.now_ms()
        replica = self._replica_of(wanted.range)
        reply = Acknowledgement(self._peers, link, Verb.REFILL, request, BULK)
        if not wanted.leads or replica is None:
            self._bulk.pace.add(lambda: reply(self._reply_to(node, wanted, arrived_ms)))
        else:
            replica.read(lambda error: reply(error or self._reply_to(node, wanted, arrived_ms)))

    def _reply_to(self, node: NodeId, wanted: SnapshotRequest, arrived_ms: int) -> bytes | OuroError:
        give, waited_ms = partial(self._give, node, wanted.after), self._peers.now_ms() - arrived_ms
        try:
            return self._cursors.reply(node, wanted, wanted.turn, give, waited_ms)
        except OuroError as error:
            return error

    def _give(
        self, node: NodeId, written: int | None, wanted: SnapshotRequest, chunk_bytes: int
    ) -> tuple[bytes, SnapshotRequest | None]:
        """Return the answer, and the request that follows from it.

        Args:
            written: the requester has the entries up to this index, and continues there if replies are lost.
        """
        replica = self._replica_of(wanted.range)
        if replica is not None and replica.is_current and replica.last[1] < wanted.least:
            # The requester's log ends with entries that were never committed. An idle range would never get that far.
            replica.advance(0, lambda error: None)
        if replica is None or not replica.can_give or replica.applied < wanted.least:
            raise NoSnapshot("the source has no complete replica of the range, or is behind")
        after = replica.applied if wanted.after is None else wanted.after
        # The requester expands all their pieces at once.
        has_pieces = replica.range.keyspace == POSTGRES_KEYSPACE
        most = limits.REFILL_PIECES_BYTES_MAX if has_pieces else limits.REFILL_ENTRIES_BYTES_MAX
        entries = replica.applied_after(after, most, node)
        if written is not None and written < after:
            # The log is kept from the index that was asked for last.
            replica.applied_after(written, 0, node)
        given = SnapshotChunk(self._epoch(), replica.applied, entries)
        if not wanted.incarnation:
            given.snapshot, given.leads = replica.snapshot(), wanted.leads
            given.has_flushed = isinstance(replica.intents, RowIntents) and bool(replica.intents.flushed)
            return encode(given), None
        given.past_since_us, given.began_ms = replica.past_since_us, replica.began_ms
        given.reflected = max(replica.applied + replica.machine.is_midway, replica.at_index.replayed)
        after = entries[-1].index if entries else after
        following: SnapshotRequest | None = None
        if wanted.incarnation == HISTORY:
            past = self._pasts[replica.range.keyspace]
            old = PastChunk(self._bulk.rows, past, wanted.range_start, wanted.end, given.past_since_us)
            given.past_cursor, given.past = old.read(wanted.start, chunk_bytes), old.entries
            if given.past_cursor is not None:
                following = structs.replace(
                    wanted, least=max(wanted.least, after), after=after, start=given.past_cursor
                )
        elif wanted.incarnation == FLUSHED:
            given.flushed = read_flushed(self._bulk.ports.store, wanted.range_start, wanted.end, wanted.start)
            if given.flushed:
                cursor = given.flushed[-1][0] + b"\0"
                following = structs.replace(wanted, least=max(wanted.least, after), after=after, start=cursor)
        else:
            chunk = self._read_rows(replica, wanted, chunk_bytes)
            given.rows, following = chunk.encode(), _following(wanted, after, chunk.end)
        return encode(given), None if entries is None else following

    def _read_rows(self, replica: RangeReplica, wanted: SnapshotRequest, chunk_bytes: int) -> Chunk:
        rows = self._bulk.rows.present_or_kept(wanted.incarnation)
        if rows is None:
            return Chunk([])
        if wanted.incarnation >= INTENT_TABLES:
            replica.machine.save_intents(replica.range)
        chunk = read_chunk(rows, wanted.start, wanted.end, wanted.slices, self._bulk.now_s(), chunk_bytes)
        _unclip(rows, chunk)
        return chunk


def _unclip(rows: TableRows, chunk: Chunk) -> None:
    """Give range tombstones their stored bounds, beyond those of the chunk: the history has them under these."""
    for partition in [*chunk.partitions[:1], *chunk.partitions[1:][-1:]]:
        base = rows.use.incarnation + partition.position + RANGE_TOMBSTONE_BYTE
        writes = list(partition.writes)
        places = [at for at, (suffix, _) in enumerate(writes) if suffix[0] == RANGE_TOMBSTONE]
        for at in [*places[:1], *places[1:][-1:]]:
            clipped = writes[at][0][1:]
            for start, end, deletion in overlapping(rows.store, base, clipped, clipped + b"\x00"):
                writes[at] = RANGE_TOMBSTONE_BYTE + start, encode_range(end, deletion)
        partition.writes = writes


def _following(wanted: SnapshotRequest, after: int, end: End | None) -> SnapshotRequest | None:
    """Return the next request for rows, after a chunk that ended at ``end`` and entries up to ``after``."""
    following = structs.replace(wanted, least=max(wanted.least, after), after=after)
    rest = rest_after(wanted.start, wanted.end, wanted.slices, end)
    if rest is None:
        if not wanted.next_tables:
            return None
        following.incarnation, following.next_tables = wanted.next_tables[0], wanted.next_tables[1:]
    following.start, following.slices = rest or (wanted.range_start, None)
    return following
