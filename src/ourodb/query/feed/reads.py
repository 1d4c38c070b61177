"""Reads one chunk of records for a feed, in either kind of keyspace.

On the ring an ordinary read would replace a slow replica, though it may be the only one with the write that it named.
It would also compare digests, which leave out the rows under a deletion. So a feed asks each replica for its records,
merges those that come in time, and knows which are absent. It gives the result to a quorum before it uses it, whatever
the table's ``read_repair`` says: no later read may return an older row.

A replica's records may not be on its disk yet. A power loss would take them back with their entries, and nothing would
name the row again. So they count only once the replica has synced its index, which it does for any poll.

With leaders the leader answers with what it has applied. The read doesn't wait for intents: their rows are entered when
they are resolved, and named then.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.base.time_slices import SlicedWork
from ourodb.cql.schema.tombstone_gc import comparable_s
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import ReadTimeout
from ourodb.query.coordinator.fetches import AnyFetch
from ourodb.query.feed.context import FeedContext, Waiter
from ourodb.replication.change_messages import Changes, ChangesRead
from ourodb.replication.consistency import quorum, unavailable
from ourodb.replication.fetch import Fetch
from ourodb.replication.ranges.client.read_requests import RangeFetch
from ourodb.replication.read_repair import ReadRepair
from ourodb.replication.replica.reads import RangeCommand
from ourodb.replication.routes import Route
from ourodb.storage.changes.names import Cursor
from ourodb.storage.read.canonical_form import dropped_from, lacking
from ourodb.storage.read.chunk import Chunk, cut, merge_partitions, shortest
from ourodb.storage.records.keys import next_position
from ourodb.storage.records.mutation import Mutation

Lacks = dict[NodeId, list[Mutation]]
"""What each replica lacks."""


class ChunkRead:
    """The read of one chunk.

    Attributes:
        absent: the replicas on the ring whose records the result doesn't have; set by ``finishing``.
        late: those of them that were asked.
        required: the number of replicas that have to answer.
        purged: ``Changes.purged`` of the replicas whose records the result has, asked after their reads.
    """

    def __init__(
        self,
        context: FeedContext,
        waiter: Waiter,
        command: RangeCommand,
        route: Route,
        *,
        is_span: bool = False,
    ) -> None:
        """
        Args:
            is_span: it looks for the rows under a deletion. Only then is a leader asked for ``purged``.
        """
        self.purged: dict[NodeId, int] = {}
        self._is_span = is_span
        self.absent: list[NodeId] = []
        self.late: list[NodeId] = []
        self._fetches = context.coordinator.fetches
        self._changes = context.changes
        self._waiter = waiter
        self._command = command
        self._route = route
        self.required = 1 if route.range is not None else quorum(len(route.replicas.nodes))
        self._asked: dict[NodeId, AnyFetch] = {}
        self._ended: dict[NodeId, Chunk | None] = {}
        """The records of those that have answered; None if they have failed."""

    def start(self, is_slow: Callable[[NodeId], bool]) -> None:
        """Ask the leader, or the live replicas; slow ones only if the others are too few.

        Raises:
            RequestError: too few are up.
        """
        command, route = self._command, self._route
        if route.range is not None:
            # A bundle waits only for the intents of its positions, and no partition has this one.
            command.bundled = (next_position(command.start),)
            self._asked[NodeId(0)] = self._fetches.begin(command, route, Consistency.QUORUM)
        else:
            live = route.live_nodes()
            if len(live) < self.required:
                raise unavailable(Consistency.QUORUM, self.required, len(live))
            prompt = [node for node in live if not is_slow(node)]
            for node in prompt if len(prompt) >= self.required else live:
                self._asked[node] = Fetch(self._fetches, command, route, Consistency.ONE, (node,), []).start()
        for node, fetch in self._asked.items():
            if fetch.is_done:
                self._fetched(node)
            else:
                fetch.wake = partial(self._fetched, node)

    def _fetched(self, node: NodeId) -> None:
        fetch = self._asked[node]
        chunk, replica = fetch.chunk, fetch.answered_by if isinstance(fetch, RangeFetch) else node
        if chunk is None or (self._route.range is not None and not self._is_span):
            self._end(node, chunk)
            return

        def synced(answer: Changes | None) -> None:
            if answer is None or answer.reached is None:
                self._end(node, None)
                return
            if replica not in self.absent:
                self.purged[replica] = answer.purged
            self._end(node, chunk)

        nothing = ChangesRead(self._command.rows.table.incarnation, Cursor(0, 0, b""), self._command.now_s, 0)
        self._changes.ask(replica, nothing, synced)

    def _end(self, node: NodeId, chunk: Chunk | None) -> None:
        self._ended[node] = chunk
        self._waiter.wake()

    @property
    def is_done(self) -> bool:
        return len(self._ended) == len(self._asked)

    @property
    def is_outdated(self) -> bool:
        """Whether the metadata log has moved since the read began. No fence guards this node's own replica."""
        routing = self._fetches.routing
        return routing.is_outdated(self._route) or any(fetch.has_moved for fetch in self._asked.values())

    def finishing(self) -> SlicedWork[Chunk]:
        """Wait for a quorum, and return the merged records once a quorum has them.

        Raises:
            RequestError: too few replicas have answered or taken their repair.
        """
        if len(self._chunks()) < self.required:
            yield from self._waiter.until(lambda: self.is_done or len(self._chunks()) >= self.required)
            # A large row is slow on all replicas. If the last were always left out, it would name the row for ever.
            yield from self._waiter.until(lambda: self.is_done, limits.FEED_READ_TIMEOUT_MS)
        chunks = self._chunks()
        if len(chunks) < self.required:
            errors = [fetch.error for fetch in self._asked.values() if fetch.error is not None]
            raise errors[0] if errors else ReadTimeout(Consistency.QUORUM, len(chunks), self.required, True)
        if self._route.range is not None:
            return chunks[NodeId(0)]
        self.absent = [node for node in self._route.replicas.nodes if node not in chunks]
        self.late = [node for node in self.absent if node in self._asked]
        return (yield from self._merging(chunks))

    def _merging(self, chunks: dict[NodeId, Chunk]) -> SlicedWork[Chunk]:
        chunk, *rest = chunks.values()
        if all(_records(other) == _records(chunk) and other.end == chunk.end for other in rest):
            return chunk
        end = shortest(list(chunks.values()))
        held: dict[bytes, dict[NodeId, Mutation]] = {}
        for node, chunk in chunks.items():
            for partition in cut(chunk, end):
                held.setdefault(partition.position, {})[node] = partition
        merged, torn = [], []
        lacks: Lacks = {}
        for position in sorted(held):
            first, *others = holders = list(held[position].values())
            if len(holders) < len(chunks) or any(other.writes != first.writes for other in others):
                first = merge_partitions(holders)
                torn += self._compare(first, held[position], list(chunks), lacks)
                yield len(first.writes)
            merged.append(first)
        if lacks:
            yield from self._repairing(list(chunks), lacks, torn)
        return Chunk(merged, end)

    def _chunks(self) -> dict[NodeId, Chunk]:
        return {node: chunk for node in self._asked if (chunk := self._ended.get(node)) is not None}

    def _compare(
        self, merged: Mutation, held: dict[NodeId, Mutation], nodes: Sequence[NodeId], lacks: Lacks
    ) -> list[Mutation]:
        """Add what the nodes lack of a partition, unless a quorum has it all. Return what a new replica needs then."""
        rows, now_s = self._command.rows, self._command.now_s
        rules = now_s, comparable_s(rows.table.options), dropped_from(rows.keys)
        found = {
            node: part for node in nodes if (part := lacking(merged, held.get(node), *rules)) is not None
        }
        if len(nodes) - len(found) >= self.required:
            return []
        for node, part in found.items():
            lacks.setdefault(node, []).append(part)
        whole = lacking(merged, None, *rules)
        torn = merge_partitions([*found.values(), *([] if whole is None else [whole])])
        torn.stamped_at = now_s
        return [torn]

    def _repairing(self, nodes: Sequence[NodeId], lacks: Lacks, torn: list[Mutation]) -> SlicedWork[None]:
        """Have a quorum hold the merged records; first one of the next replicas, if the range is moving."""
        next_ones = self._route.next_without(nodes, Consistency.QUORUM)
        yield from self._giving(dict.fromkeys(next_ones, torn), len(next_ones))
        yield from self._giving(lacks, self.required - (len(nodes) - len(lacks)))

    def _giving(self, lacks: Lacks, required: int) -> SlicedWork[None]:
        taken: list[bool] = []
        if not self.is_outdated:
            done = partial(self._given, taken)
            for node, mutations in lacks.items():
                self._fetches.repairs += 1
                ReadRepair(
                    self._fetches, self._command, {node: mutations}, [], self._route.epoch, done
                ).start()
            yield from self._waiter.until(lambda: sum(taken) >= required or len(taken) == len(lacks))
        if sum(taken) < required:
            raise ReadTimeout(Consistency.QUORUM, self.required - 1, self.required, True)

    def _given(self, taken: list[bool], is_taken: bool) -> None:
        taken.append(is_taken)
        self._waiter.wake()


def _records(chunk: Chunk) -> list[object]:
    return [(partition.position, partition.writes) for partition in chunk.partitions]
