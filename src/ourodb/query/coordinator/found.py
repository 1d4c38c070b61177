"""Reads the rows that match in an index.

The coordinator asks as many replicas of each range as the level requires for the *names* (keys) of the matching rows
(``storage.indexes.search``). It reads every named row like any other, at the same level, and applies the query's
filter again. So a row that changed on only one replica is found if a plain read would find it, and a stale entry does
no harm. Each replica serves names and rows from one snapshot (``storage.read.frozen``), so a row that changes meanwhile
is seen as it was.

On the ring one request covers a *span*: as many token ranges as a few nodes hold together. In keyspaces with leaders
each range gets its own request.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Generator, Iterator, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cql.wire.codes import Consistency
from ourodb.query.coordinator.fetches import AnyFetch, Fetches
from ourodb.query.coordinator.named import NamedRows
from ourodb.query.coordinator.rows import GROWTH
from ourodb.query.plan.select import SORTS_LAST, ReadCommand
from ourodb.replication.fetch import Fetch
from ourodb.replication.replica.reads import RangeCommand
from ourodb.replication.routes import Route
from ourodb.storage.indexes.nearest import Nearest
from ourodb.storage.indexes.search import names_of
from ourodb.storage.read.chunk import Chunk, End, covered
from ourodb.storage.read.row import PAUSE, LiveRow, Pause
from ourodb.storage.read.runs import CopySettings
from ourodb.storage.read.tombstones import TombstoneWatch
from ourodb.storage.records.keys import ALL_ROWS, LAST, Slice, intersect, is_in, next_position

SPAN_NODES_MAX: Final = 8
"""The most nodes that are asked about one span."""
NODES_MAX: Final = 1 << 16
"""The same where all ranges must be asked anyway."""
NAMES_FIRST: Final = 16
"""The fewest names that a request asks for."""


class Names(NamedTuple):
    """The rows that one chunk names.

    Attributes:
        partitions: each with the clustering keys of its rows; None: all rows.
        start, end: where in a partition the chunk's coverage starts and ends; None: at no such bound.
    """

    partitions: list[tuple[bytes, list[bytes] | None]]
    start: tuple[bytes, bytes] | None
    end: End | None

    def slices_of(self, position: bytes, slices: Sequence[Slice]) -> Sequence[Slice]:
        """Return the part of a partition's slices that the chunk covers."""
        if self.start is not None and self.start[0] == position:
            slices = intersect(slices, ((self.start[1], LAST),))
        if self.end is not None and self.end[0] == position:
            slices = covered(slices, self.end[1])
        return slices


class FoundRows:
    """Streams the rows of one read by index, with the interface of ``ReplicatedRows``.

    Attributes:
        replicas: the source of the named rows.
    """

    def __init__(self, named: NamedRows, command: ReadCommand) -> None:
        self.replicas = replicas = named.replicas
        self._rows = rows = replicas.rows
        self.keys = rows.keys
        self._context = replicas.context
        self._named = named
        self._level = replicas.level
        self._command = command
        self._names_max = names_wanted(command)
        self._nearest = command.nearest
        """The search that replicas are asked for. Its count grows while they name too few rows."""
        self._is_spanning = replicas.level != Consistency.EACH_QUORUM
        """One request covers several ranges; turned off after such a request fails."""

    def read(
        self,
        position: bytes,
        now_s: int,
        slices: Sequence[Slice] = ALL_ROWS,
        *,
        reverse: bool = False,
        static_alone: bool = False,
        pause_every: int = 0,
        watch: TombstoneWatch,
        copying: CopySettings | None = None,
    ) -> Iterator[LiveRow | Pause]:
        """As ``TableRows.read``; never in reverse."""
        assert not reverse
        bound = slices[0][0] if slices else LAST
        return self._found(now_s, position, next_position(position), slices, bound, static_alone, watch)

    def scan(
        self,
        now_s: int,
        start: bytes = b"",
        end: bytes | None = None,
        slices: Sequence[Slice] = ALL_ROWS,
        *,
        resume_after: bytes | None = None,
        static_alone: bool = False,
        pause_every: int = 256,
        watch: TombstoneWatch,
        copying: CopySettings | None = None,
    ) -> Iterator[LiveRow | Pause]:
        """As ``TableRows.scan``."""
        if resume_after is not None:
            bound = resume_after + LAST
            rest = intersect(slices, ((bound, LAST),))
            yield from self._found(now_s, start, next_position(start), rest, bound, False, watch)
            start = next_position(start)
        yield from self._found(now_s, start, end, slices, b"", static_alone, watch)

    def _found(
        self,
        now_s: int,
        start: bytes,
        end: bytes | None,
        slices: Sequence[Slice],
        bound: bytes,
        static_alone: bool,
        watch: TombstoneWatch,
    ) -> Iterator[LiveRow | Pause]:
        """
        Args:
            bound: where to start in the first partition.
        """
        if self._command.nearest is not None:
            yield from self._nearing(self._command.nearest, now_s, start, end, slices, watch)
            return
        for names in self._naming(start, end, slices, bound, now_s):
            if isinstance(names, Pause):
                yield PAUSE
            else:
                yield from self._reading(names, slices, now_s, static_alone, watch)

    def _reading(
        self, names: Names, slices: Sequence[Slice], now_s: int, static_alone: bool, watch: TombstoneWatch
    ) -> Iterator[LiveRow | Pause]:
        """The rows that one chunk names."""
        for is_whole, run in groupby(names.partitions, key=lambda name: name[1] is None):
            wanted = [(position, keys, names.slices_of(position, slices)) for position, keys in run]
            if is_whole:
                partitions = [(position, within) for position, _, within in wanted if within]
                yield from self._named.read_partitions(partitions, now_s, watch, static_alone=static_alone)
            else:
                rows = [
                    (position, key)
                    for position, keys, within in wanted
                    for key in keys or ()
                    if is_in(within, key)
                ]
                yield from self._named.read(rows, now_s, watch)

    def _nearing(
        self,
        nearest: Nearest,
        now_s: int,
        start: bytes,
        end: bytes | None,
        slices: Sequence[Slice],
        watch: TombstoneWatch,
    ) -> Iterator[LiveRow | Pause]:
        """Yield the rows with the nearest vectors, in any order.

        If too many of the named rows are gone or fail the filter, ask the replicas for more.
        """
        asked, tests, sort = nearest, self._command.tests, self._command.sort
        assert sort is not None
        while True:
            self._nearest = asked
            found: list[LiveRow] = []
            named = 0
            for names in self._naming(start, end, slices, b"", now_s):
                if isinstance(names, Pause):
                    yield PAUSE
                    continue
                named += sum(len(keys or ()) for _, keys in names.partitions)
                for row in self._reading(names, slices, now_s, False, watch):
                    if isinstance(row, Pause):
                        yield PAUSE
                    elif all(test(row) for test in tests) and sort(row) != SORTS_LAST:
                        found.append(row)
            if len(found) >= nearest.count or named < asked.count:
                yield from found
                return
            asked = Nearest(asked.index, asked.vector, asked.count * GROWTH)

    # Names

    def _naming(
        self, start: bytes, end: bytes | None, slices: Sequence[Slice], bound: bytes, now_s: int
    ) -> Generator[Pause | Names]:
        """The names in [start, end), in order."""
        begun: deque[tuple[bytes | None, AnyFetch]] = deque()
        window, tries = 1, 0
        following: bytes | None = start
        named, is_of_one = self._named, self._command.positions is not None
        named.named_by = None
        while True:
            while len(begun) < window and following is not None and (end is None or following < end):
                high, fetch = self._begin(following, end, slices, bound if following == start else b"", now_s)
                begun.append((high, fetch))
                following = high
            if not begun:
                return
            high, fetch = begun.popleft()
            yield from self.replicas.wait_for(fetch)
            if fetch.has_moved or (fetch.error is not None and self._is_spanning):
                tries += 1
                if tries > limits.BEHIND_TRIES_MAX and fetch.error is not None:
                    raise fetch.error
                self._is_spanning = self._is_spanning and fetch.has_moved
                named.named_by = None
                begun.clear()
                following = start
                continue
            if fetch.error is not None:
                raise fetch.error
            assert fetch.chunk is not None
            if is_of_one and isinstance(fetch, Fetch):
                named.named_by = fetch
            yield Names(list(names_of(fetch.chunk)), (start, bound) if bound else None, fetch.chunk.end)
            start, bound = _after(fetch.chunk, high)
            if fetch.chunk.end is not None:
                begun.clear()
                following = start
                self._names_max = min(self._names_max * GROWTH, limits.CHUNK_ROWS_MAX)
            elif high is None:
                return
            elif not fetch.chunk.partitions:
                window = min(window * 2, limits.RANGES_AT_ONCE_MAX)

    def _begin(
        self, start: bytes, end: bytes | None, slices: Sequence[Slice], bound: bytes, now_s: int
    ) -> tuple[bytes | None, AnyFetch]:
        """Request names from a position on; return where the span ends, and the fetch."""
        span = next_span(
            self._context,
            self._rows.table.keyspace,
            (start, end),
            self._level,
            0 if not self._is_spanning else SPAN_NODES_MAX if self._nearest is None else NODES_MAX,
        )
        if self._is_spanning and (namers := self._named.namers(span.route)):
            span = Span(span.end, span.route, namers)
        command = RangeCommand(
            self._rows,
            start,
            span.end,
            () if self._nearest is None else slices,
            now_s,
            resume_after=bound or None,
            rows_max=min(self._names_max, limits.CHUNK_ROWS_MAX),
            bytes_max=limits.FIRST_CHUNK_BYTES,
            probes=self._command.probes,
            nearest=self._nearest,
        )
        return span.end, span.ask(self._context, command, self._level)


def names_wanted(command: ReadCommand) -> int:
    """Return how many names the first request of a read asks for."""
    return max(min(command.page_size or limits.CHUNK_ROWS_MAX, command.limit), NAMES_FIRST)


class Span(NamedTuple):
    """Token ranges that one request covers.

    Attributes:
        end: where they end; None: at the end of the table.
        nodes: the replicas that have to reply for the level to hold in each range; None: as ``route`` says.
        route: of the first range.
    """

    end: bytes | None
    route: Route
    nodes: Sequence[NodeId] | None

    def ask(self, context: Fetches, command: RangeCommand, level: int) -> AnyFetch:
        """Ask for names. Raises as ``Fetches.begin``."""
        if self.nodes is None:
            return context.begin(command, self.route, level)
        # No substitutes: none would hold all ranges of the span.
        return Fetch(context, command, self.route, level, self.nodes, spares=[]).start()


def next_span(
    context: Fetches, keyspace: str, wanted: tuple[bytes, bytes | None], level: int, nodes_max: int
) -> Span:
    """Return the first span of the wanted positions.

    Args:
        nodes_max: the most nodes that the span may need; 0: take just one range.
    Raises:
        Unavailable, InvalidRequest: a range can't be read at this level.
    """
    span: list[Route] = []
    nodes: dict[NodeId, None] = {}
    end: bytes | None = wanted[0]
    for _, stop, route in context.routing.of(keyspace).between(*wanted):
        if route.range is not None:
            if not span:
                span, end = [route], stop
            break
        more = nodes | dict.fromkeys(route.read_nodes(level))
        if span and len(more) > nodes_max:
            break
        nodes, end = more, stop
        span.append(route)
    if len(span) == 1:
        return Span(end, span[0], None)
    return Span(end, span[0], sorted(nodes, key=lambda node: node != context.peers.me))


def _after(chunk: Chunk, high: bytes | None) -> tuple[bytes, bytes]:
    """Return the (position, bound) at which to continue after a chunk that was requested up to ``high``."""
    if chunk.end is None:
        return high or b"", b""
    position, bound = chunk.end
    return (next_position(position), b"") if bound is None else (position, bound)
