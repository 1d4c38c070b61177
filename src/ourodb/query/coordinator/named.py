"""Reads many rows by their keys: an index or a view may name hundreds.

Rows with the same replicas go in one request. Rows that didn't fit in the reply's chunk are requested again, in batches
of the size that did fit.

If the names come from a snapshot (``storage.read.frozen``), a replica that is merely slow gets no substitute: it holds
the snapshot of the names, and another replica would take a later one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Generator, Iterable, Sequence
from itertools import islice

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.errors import RequestError
from ourodb.query.coordinator.fetches import AnyFetch, Fetches
from ourodb.query.coordinator.rows import ReplicatedRows
from ourodb.replication.fetch import Fetch
from ourodb.replication.replica.reads import RangeCommand
from ourodb.replication.routes import Route
from ourodb.storage.read.chunk import rows_of
from ourodb.storage.read.frozen import FIRST_READING
from ourodb.storage.read.row import PAUSE, LivePartition, LiveRow, Pause
from ourodb.storage.read.tombstones import TombstoneWatch
from ourodb.storage.records.keys import LAST, ROW, Slice, next_position
from ourodb.storage.rows import TableRows

Name = tuple[bytes, bytes]
"""Position and clustering key of a row."""


class NamedRows:
    """Reads the rows of one table by key, for one read.

    Attributes:
        replicas: the source of the rows.
        index: the index, among the names, of the row yielded last.
        named_by: the fetch of the names, while they are of one partition on the ring.
    """

    def __init__(self, replicas: ReplicatedRows, *, is_here: bool) -> None:
        """
        Args:
            replicas: its ``waiting`` tells the reader what to wait for.
            is_here: this node may answer alone.
        """
        self._context = replicas.context
        self.replicas = replicas
        self._rows = replicas.rows
        self._level = replicas.level
        self._is_here = is_here
        self.index = 0
        self.named_by: Fetch | None = None
        self._partition: LivePartition | None = None
        """The partition of the row yielded last."""

    def read(self, names: Sequence[Name], now_s: int, watch: TombstoneWatch) -> Generator[LiveRow | Pause]:
        """Yield the rows in the order of their names; adjacent rows of a partition share one ``LivePartition``."""
        if self._is_here:
            apart = [(position, ((key, key + LAST),)) for position, key in names]
            yield from self.read_partitions(apart, now_s, watch)
            return
        left = deque(names)
        is_frozen = self._rows.at_us >= FIRST_READING
        most, tries = len(left), 0
        self.index = -1
        while left:
            asked = self._ask(islice(left, most), now_s, may_replace=tries > 0 or not is_frozen)
            error = yield from self._wait_for(asked, may_fail=is_frozen and not tries)
            if error is not None:
                tries += 1
                if tries > limits.BEHIND_TRIES_MAX:
                    raise error
                continue
            most = 0
            for question in asked:
                position, key = left[0]
                if not question.answers(position, key):
                    break
                left.popleft()
                self.index += 1
                most += 1
                if not self._is_done(position):
                    row = question.row(position, key, now_s, watch)
                    if row is not None:
                        yield self._in_common(row)
            most = max(most, 1) if most < len(asked) else most * 2

    def read_partitions(
        self,
        wanted: Sequence[tuple[bytes, Sequence[Slice]]],
        now_s: int,
        watch: TombstoneWatch,
        *,
        static_alone: bool = False,
    ) -> Generator[LiveRow | Pause]:
        """Slices of partitions, each of which may have any number of rows."""
        source = self._rows if self._is_here else self.replicas
        for index, (position, slices) in enumerate(wanted):
            self.index = index
            if self._is_done(position):
                continue
            if not self._is_here:
                for other, others in wanted[index : index + limits.RANGES_AT_ONCE_MAX]:
                    self.replicas.expect((other,), now_s, others, False)
            elif not (index + 1) % limits.STEP_UNITS:
                yield PAUSE
            for row in source.read(position, now_s, slices, static_alone=static_alone, watch=watch):
                if isinstance(row, Pause):
                    yield PAUSE
                    continue
                yield self._in_common(row)
                if row.partition.done:
                    break

    def namers(self, route: Route) -> Sequence[NodeId]:
        """The replicas whose snapshots gave the names of ``named_by``; none unless all still serve the route."""
        fetch = self.named_by
        if fetch is None or not route.has_nodes_of(fetch.route):
            return ()
        nodes = fetch.answered_by()
        return nodes if set(nodes) <= set(route.live_nodes()) else ()

    def _ask(self, names: Iterable[Name], now_s: int, *, may_replace: bool) -> Sequence[_Question]:
        """Request a prefix of the names; return, for each name in it, the request that carries it.

        Args:
            may_replace: see ``_Question.ask``.
        """
        routes = self._context.routing.of(self._rows.table.keyspace)
        questions: list[_Question] = []
        asked: list[_Question] = []
        for position, key in names:
            route = routes.find(position)
            question = next((one for one in questions if one.is_for(route)), None)
            if question is None:
                if len(questions) == limits.RANGES_AT_ONCE_MAX:
                    break
                question = _Question(self._rows, route, self.namers(route))
                questions.append(question)
            question.add(position, key)
            asked.append(question)
        for question in questions:
            question.ask(self._context, now_s, self._level, may_replace=may_replace)
        return asked

    def _wait_for(
        self, asked: Iterable[_Question], *, may_fail: bool
    ) -> Generator[Pause, None, RequestError | None]:
        """Wait for all replies; return an error if the rows have moved meanwhile.

        Args:
            may_fail: return any other error too, since other replicas can be asked.
        Raises:
            RequestError: any other error.
        """
        moved = None
        for question in dict.fromkeys(asked):
            fetch = question.fetch
            yield from self.replicas.wait_for(fetch)
            if fetch.error is not None:
                if not (fetch.has_moved or may_fail):
                    raise fetch.error
                moved = fetch.error
        return moved

    def _in_common(self, row: LiveRow) -> LiveRow:
        """Give a row the previous row's partition object, if both are of one partition."""
        if self._partition is not None and self._partition.position == row.partition.position:
            row.partition = self._partition
        self._partition = row.partition
        return row

    def _is_done(self, position: bytes) -> bool:
        """Whether the reader wants no more of a partition."""
        partition = self._partition
        return partition is not None and partition.done and partition.position == position


class _Question:
    """One request for rows that have the same replicas.

    Attributes:
        fetch: set by ``ask``.
    """

    def __init__(self, rows: TableRows, route: Route, namers: Sequence[NodeId]) -> None:
        self.fetch: AnyFetch
        self._namers = namers
        self._rows = rows
        self._route = route
        self._keys: dict[bytes, dict[bytes, None]] = {}
        """In a view a row may be named at several places."""
        self._found: TableRows | None = None
        self._records: dict[Name, bytes] | None = None
        """The reply's records by name, if each row consists of one record."""

    def is_for(self, route: Route) -> bool:
        return self._route is route or self._route.reads_as(route)

    def add(self, position: bytes, key: bytes) -> None:
        self._keys.setdefault(position, {})[key] = None

    def ask(self, context: Fetches, now_s: int, level: int, *, may_replace: bool) -> None:
        """Ask the replicas.

        Args:
            may_replace: others may stand in for them.
        Raises:
            As ``Fetches.begin``.
        """
        named = [(position, sorted(keys)) for position, keys in sorted(self._keys.items())]
        command = RangeCommand(
            self._rows,
            named[0][0],
            next_position(named[-1][0]),
            (),
            now_s,
            bytes_max=limits.FIRST_CHUNK_BYTES,
            named=named,
        )
        route = self._route
        if may_replace or route.range is not None:
            self.fetch = context.begin(command, route, level)
        else:
            nodes = self._namers or route.read_nodes(level)
            self.fetch = Fetch(context, command, route, level, nodes, spares=[]).start()

    def answers(self, position: bytes, key: bytes) -> bool:
        """Whether the answer had room for a row."""
        assert self.fetch.chunk is not None
        end = self.fetch.chunk.end
        return end is None or position < end[0] or (position == end[0] and (end[1] is None or key < end[1]))

    def row(self, position: bytes, key: bytes, now_s: int, watch: TombstoneWatch) -> LiveRow | None:
        """Return a row from the reply, or None if it isn't live."""
        if self._found is None:
            self._read_answer()
            assert self._found is not None
        if self._records is not None:
            record = self._records.get((position, key))
            return None if record is None else self._rows.resolve(position, key, record, now_s)
        for row in self._found.read(position, now_s, ((key, key + LAST),), watch=watch):
            assert isinstance(row, LiveRow)
            return row
        return None

    def _read_answer(self) -> None:
        assert self.fetch.chunk is not None
        partitions = self.fetch.chunk.partitions
        self._found = rows_of(self._rows, partitions)
        if self._rows.is_multicell or any(one.writes[0][0][0] != ROW for one in partitions):
            return
        self._records = {
            (one.position, suffix[1:]): record for one in partitions for suffix, record in one.writes
        }
