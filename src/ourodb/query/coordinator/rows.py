"""Streams a table's rows from its replicas at any consistency level, with the interface of ``TableRows``.

``read`` and ``scan`` fetch chunks of stored records from the replicas, merge them, and resolve them with the code that
reads the local store. While a chunk is in flight the stream yields PAUSE, and ``waiting`` is the fetch that the caller
should wait for.

The first chunk has no more rows than the reader wants. If that isn't enough, because many were deleted or filtered, the
following chunks grow. ``isolation`` keeps the chunks of a partition to one state.

A scan visits the token ranges in order. While they return few rows, it fetches the next ones concurrently. If rows move
meanwhile, it routes the rest anew. With far replicas, ``read_ahead`` also fetches several chunks of one range or
partition at a time, and a read of many partitions asks for more of them, each with a smaller first chunk.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeAlias

from ourodb.base import limits
from ourodb.errors import Unavailable
from ourodb.query.coordinator.fetches import AnyFetch as ChunkFetch
from ourodb.query.coordinator.fetches import Fetches
from ourodb.query.coordinator.isolation import PartitionReadings, PresentRead
from ourodb.query.coordinator.read_ahead import SMALL_CHUNK_BYTES, Budget, Piece, RangesAhead, SlicesAhead
from ourodb.query.coordinator.totals import WholeGroup
from ourodb.replication.consistency import LOCAL_LEVELS
from ourodb.replication.fetch import Fetch
from ourodb.replication.ranges.client.read_requests import RangeFetch
from ourodb.replication.read_permits import Permit
from ourodb.replication.replica.reads import RangeCommand, SlicesCommand
from ourodb.replication.ring.paxos.serial_fetch import SerialFetch
from ourodb.replication.routes import KeyspaceRoutes, Route
from ourodb.replication.surveys import Survey
from ourodb.storage.read.chunk import Chunk, beyond, covered, rows_of
from ourodb.storage.read.row import PAUSE, LivePartition, LiveRow, Pause
from ourodb.storage.read.runs import CopySettings, rows_in
from ourodb.storage.read.tombstones import TombstoneWatch
from ourodb.storage.records.keys import ALL_ROWS, RANGE_TOMBSTONE, ROW, Slice, after_row, next_position
from ourodb.storage.rows import TableRows

AnyFetch: TypeAlias = "ChunkFetch | SerialFetch"
Awaited: TypeAlias = "AnyFetch | Permit | Survey"

GROWTH: Final = 4
"""The factor by which each further chunk of a read grows."""

FirstFetch = Callable[[SlicesCommand, Route], SerialFetch | None]
"""Starts a special fetch for a partition's first chunk; returns None to use the ordinary one."""


class ReplicatedRows:
    """The rows of one table, for one read.

    Attributes:
        context, rows, level: as given; ``NamedRows`` and its users read by them, too.
        waiting: the fetch or permit that the stream waits for; None if it can continue.
        group: takes the subtotals that replicas send in place of rows; the reader may set it.
        is_page_long: the reader's page may take more rows than one chunk has; the reader may set it.
        partitions_at_once: how many ``expect`` prefetches.
        present, readings: see ``isolation``; None where ``rows`` are of one state anyway.
    """

    def __init__(
        self,
        context: Fetches,
        rows: TableRows,
        level: int,
        rows_max: int = limits.CHUNK_ROWS_MAX,
        first: FirstFetch | None = None,
    ) -> None:
        """
        Args:
            rows: the table's rows on this node.
            rows_max: the reader's estimate of the most rows that it needs.
            first: for a serial read: fetches each partition's first chunk through Paxos, which ensures that earlier
                decisions are on a quorum.
        """
        self.waiting: Awaited | None = None
        self.group: WholeGroup | None = None
        self.is_page_long = False
        self.present: PresentRead | None = None
        self.readings: PartitionReadings | None = None
        self.keys = rows.keys
        self.context = context
        self.rows = rows
        self.level = level
        self._rows_max = min(rows_max, limits.CHUNK_ROWS_MAX)
        self._first = first
        self._place: Permit | None = None
        self._repair: Fetch | None = None
        """The repair under way. A full page leaves its stream at any pause, and still has to wait for this."""
        self._is_place_used = False
        self._has_asked_for_rest = False
        self._started: dict[bytes, ChunkFetch] = {}
        """The prefetches of partitions that the stream hasn't reached yet."""
        self._visited_unpaused = 0
        """How many keys local fetches have visited since the last pause."""
        self.partitions_at_once = limits.RANGES_AT_ONCE_MAX
        self._budget: Budget | None = None

    def read_ahead(self, rows_needed: int) -> None:
        """Prefetch for a page of so many rows, if the replicas may be far."""
        if self.context.peers.round_trips.longest_ms < limits.FAR_MS or self._is_restart:
            return
        if self.level not in LOCAL_LEVELS or self._routes().keyspace.has_leaders:
            self._budget = Budget(self.context, self.rows.table.incarnation, rows_needed)
            self.partitions_at_once = max(
                min(limits.PIECES_AT_ONCE_MAX, rows_needed), limits.RANGES_AT_ONCE_MAX
            )

    def close(self) -> None:
        """Release the read's permit."""
        if self._place is not None:
            self.context.places.give_back(self._place)
            self._place = None

    @property
    def has_place(self) -> bool:
        """Whether the read holds a permit for large reads, or waits for one."""
        return self._place is not None

    def give_way(self) -> bool:
        """Release an unused permit, so that the read can wait for its client. Return False if it has buffered much."""
        if self._is_place_used:
            return False
        self.close()
        return True

    @property
    def _bytes_max(self) -> int:
        """The size limit of the next chunk."""
        if self._place is None:
            return limits.FIRST_CHUNK_BYTES
        if self._budget is not None:
            return self._budget.chunk_bytes()
        # On a narrow link a snapshot would expire while a large chunk travels.
        is_wary = self._is_restart and self.context.peers.round_trips.longest_ms >= limits.FAR_MS
        return limits.PIECE_BYTES if is_wary else limits.CHUNK_BYTES_MAX

    @property
    def _is_restart(self) -> bool:
        """Such a read takes its permit first and prefetches nothing, so that no snapshot expires while it waits."""
        return self.readings is not None and self.readings.is_restart

    def _take_place(self) -> Iterator[Pause]:
        """Wait for a permit to read beyond the first chunk."""
        while True:
            if self._place is None:
                self._place = self.context.places.take()
            if self._place.is_done:
                break
            self.waiting = self._place
            yield PAUSE
        self.waiting = None
        self._is_place_used = True
        if self._budget is not None:
            self._budget.is_large = True

    def _next_rows_max(self, rows_max: int, copying: CopySettings | None) -> int:
        """Return the size of a further chunk. A long page asks once for just its rest; dead rows may need more."""
        most = limits.CHUNK_KEYS_PER_PASS
        if copying is not None and copying.wanted < most < self._rows_max and not self._has_asked_for_rest:
            self._has_asked_for_rest = True
            return copying.wanted + 1
        return min(max(rows_max * GROWTH, self._rows_max), limits.CHUNK_ROWS_MAX)

    def _routes(self) -> KeyspaceRoutes:
        return self.context.routing.of(self.rows.table.keyspace)

    def watch(self) -> TombstoneWatch:
        """As ``TableRows.watch``."""
        return self.rows.watch()

    def expect(self, positions: Sequence[bytes], now_s: int, slices: Sequence[Slice], reverse: bool) -> None:
        """Prefetch some of the partitions that will be read next.

        Raises:
            Unavailable, InvalidRequest: as ``read``.
        """
        if self._first is not None or self._is_restart or len(slices) > limits.CHUNK_SLICES_MAX:
            return
        for position in positions:
            if len(self._started) >= self.partitions_at_once or self._is_pause_due():
                return
            if position not in self._started:
                command = self._slices(position, slices, now_s, reverse, self._rows_max)
                if len(self._started) >= limits.RANGES_AT_ONCE_MAX:
                    command.bytes_max = SMALL_CHUNK_BYTES
                try:
                    self._started[position] = self._start(command, self._routes().find(position))
                except Unavailable:
                    if command.bytes_max != SMALL_CHUNK_BYTES:
                        raise
                    return

    def _expect_fewer(self) -> None:
        """Partitions have outgrown their first chunks: drop the small prefetches that would have to be continued."""
        self.partitions_at_once = limits.RANGES_AT_ONCE_MAX
        for position, fetch in list(self._started.items()):
            if isinstance(fetch.command, SlicesCommand) and fetch.command.bytes_max == SMALL_CHUNK_BYTES:
                del self._started[position]

    def read(
        self,
        position: bytes,
        now_s: int,
        slices: Sequence[Slice] = ALL_ROWS,
        *,
        reverse: bool = False,
        static_alone: bool = False,
        pause_every: int = 0,
        watch: TombstoneWatch | None = None,
        copying: CopySettings | None = None,
        partition: LivePartition | None = None,
        is_begun: bool = False,
    ) -> Iterator[LiveRow | Pause]:
        """As ``TableRows.read``.

        Args:
            partition: that of the rows which have been yielded already, if any.
            is_begun: the last chunk ended in this partition.
        """
        watch = watch or self.watch()
        any_row = partition is not None
        rows_max, first = self._rows_max, self._first
        ahead: SlicesAhead | None = None
        if self._is_restart:
            yield from self._take_place()
        while True:
            if self.readings is not None and (not is_begun or self.readings.is_full):
                yield from self.repairing()
            if is_begun and ahead is None and self._budget is not None and self._budget.is_large:
                self._expect_fewer()
                ahead = SlicesAhead(
                    self._budget, position, reverse, partial(self._start_slices, now_s, reverse)
                )
            asked, later = _next_slices(slices, reverse)
            fetch: AnyFetch | None = self._started.pop(position, None)
            if ahead is not None and not later:
                fetch, asked, later = ahead.next(slices, self._routes().find(position))
            elif fetch is None:
                command = self._slices(position, asked, now_s, reverse, rows_max)
                command.follows, command.is_followed = is_begun, bool(later)
                route = self._routes().find(position)
                if first is not None:
                    fetch, first = first(command, route), None
                if fetch is None:
                    fetch = self._start(command, route)
            yield from self.wait_for(fetch)
            chunk = self._chunk_of(fetch)
            is_begun = True
            bound = None if chunk.end is None else chunk.end[1]
            left = beyond(asked, bound, reverse=reverse)
            rest = [*later, *left] if reverse else [*left, *later]
            if rest and self.readings is not None and isinstance(fetch, SerialFetch):
                if self._is_restart or sum([len(each.writes) for each in chunk.partitions]) < rows_max:
                    # Paxos has settled the partition, but keeps no snapshots for the rest of the page.
                    is_begun = False
                    continue
            found = rows_of(self.rows, chunk.partitions)
            for row in found.read(
                position,
                now_s,
                covered(asked, bound, reverse=reverse),
                reverse=reverse,
                static_alone=static_alone and not any_row and not rest,
                watch=watch,
                copying=copying,
            ):
                assert isinstance(row, LiveRow)
                if partition is None:
                    partition = row.partition
                else:
                    # It is one partition to the reader, whatever chunks it came in.
                    row.partition = partition
                any_row = any_row or row.clustering_key is not None
                yield row
                if partition.done:
                    return
            if not rest:
                return
            if not reverse:
                self._meet_unread_ranges(watch, position, chunk)
            slices = rest
            yield from self._take_place()
            rows_max = self._next_rows_max(rows_max, copying)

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
        watch: TombstoneWatch | None = None,
        copying: CopySettings | None = None,
    ) -> Iterator[LiveRow | Pause]:
        """As ``TableRows.scan``."""
        watch = watch or self.watch()
        if self._is_restart:
            yield from self._take_place()
        if resume_after is not None:
            if self.is_page_long:
                # The last page was full, so this one is likely to be long, too: small first chunks would be wasted.
                yield from self._take_place()
            rest = after_row(slices, resume_after)
            if rest:
                yield from self.read(start, now_s, rest, watch=watch, copying=copying)
            start = next_position(start)
        if self._budget is not None:
            yield from self._scan_ahead(
                self._budget,
                start,
                end,
                slices,
                now_s,
                partial(_Scan, now_s, slices, static_alone, watch, copying),
            )
            return
        routes = self._routes()
        ranges = routes.between(start, end)
        begun: deque[tuple[bytes, bytes | None, Route, ChunkFetch]] = deque()
        window, moves = 1, 0
        while True:
            while len(begun) < window and not (begun and self._is_pause_due()):
                following = next(ranges, None)
                if following is None:
                    break
                low, high, route = following
                command = self._range(low, high, slices, now_s, self._rows_max)
                begun.append((low, high, route, self._start(command, route)))
            if not begun:
                return
            part = _Scan(now_s, slices, static_alone, watch, copying, *begun.popleft())
            rows = yield from self._scan_range(part)
            if not part.is_over:
                # Its rows, and maybe those of what comes after it, are elsewhere now.
                moves += 1
                if moves > limits.BEHIND_TRIES_MAX and part.fetch.error is not None:
                    raise part.fetch.error
                begun.clear()
                routes = self._routes()
                ranges = routes.between(part.low, end)
            elif routes.epoch != self._routes().epoch and part.high is not None:
                begun.clear()
                routes = self._routes()
                ranges = routes.between(part.high, end)
            if rows < self._rows_max and not self._is_restart:
                window = min(window * 2, limits.RANGES_AT_ONCE_MAX)

    def _scan_ahead(
        self,
        budget: Budget,
        start: bytes,
        end: bytes | None,
        slices: Sequence[Slice],
        now_s: int,
        scan_of: Callable[[bytes, bytes | None, Route, ChunkFetch], _Scan],
    ) -> Iterator[LiveRow | Pause]:
        """``scan``, with far replicas."""
        ahead: RangesAhead | None = None
        epoch = moves = 0
        while end is None or start < end:
            routes = self._routes()
            # After each wait: a local fetch has no fence that would refuse an old route.
            if ahead is None or routes.epoch != epoch:
                ahead = RangesAhead(
                    budget, routes.between(start, end), slices, partial(self._start_range, now_s)
                )
                epoch = routes.epoch
            piece = ahead.advance(self._is_pause_due)
            if piece is None:
                return
            if not budget.is_large and (piece.cuts or (ahead.wants_permit and self.context.places.free)):
                yield from self._take_place()
                continue
            if piece.fetch is None:
                self.waiting = piece.survey
                yield PAUSE
                self.waiting = None
                if self._routes().epoch == epoch:
                    continue
                # The scan has to get on however often the routes change.
                span = next(self._routes().between(start, end))
                piece = Piece(span[0], span[1], span[2], slices)
                piece.fetch = self._start_range(now_s, piece)
            elif not piece.fetch.is_done:
                yield from self.wait_for(piece.fetch)
                if self._routes().epoch == epoch:
                    continue
            ahead.pop()
            part = scan_of(piece.low, piece.high, piece.route, piece.fetch)
            yield from self._scan_range(part)
            if not part.is_over:
                moves += 1
                if moves > limits.BEHIND_TRIES_MAX and part.fetch.error is not None:
                    raise part.fetch.error
                ahead, start = None, part.low
            elif part.high is None:
                return
            else:
                start = part.high

    def _start_range(self, now_s: int, piece: Piece) -> ChunkFetch:
        command = self._range(
            piece.low,
            piece.high,
            piece.slices,
            now_s,
            limits.CHUNK_ROWS_MAX if piece.is_cut else self._rows_max,
        )
        assert self._budget is not None
        command.bytes_max = limits.PIECE_BYTES if piece.is_cut else self._budget.first_chunk_bytes()
        return self._start(command, piece.route)

    def _start_slices(self, now_s: int, reverse: bool, piece: Piece) -> ChunkFetch:
        assert self._budget is not None
        rows_max = min(max(self._rows_max, self._budget.rows_left * GROWTH), limits.CHUNK_ROWS_MAX)
        command = self._slices(piece.low, piece.slices, now_s, reverse, rows_max)
        command.follows = True
        if piece.is_cut:
            command.rows_max, command.bytes_max = limits.CHUNK_ROWS_MAX, limits.PIECE_BYTES
        return self._start(command, piece.route)

    def last_positions(
        self, start: bytes, end: bytes | None, count: int, now_s: int
    ) -> Generator[Pause, None, list[bytes]]:
        """As ``storage.read.chunk.last_positions``, of a table whose ranges have leaders."""
        found: list[bytes] = []
        while len(found) < count and (end is None or start < end):
            # A range may have been split meanwhile: then the routes are others.
            *_, (low, high, route) = self._routes().between(start, end)
            command = RangeCommand(
                self.rows, low, high, ALL_ROWS, now_s, rows_max=count - len(found), names_last=True
            )
            fetch = self._start(command, route)
            yield from self.wait_for(fetch)
            if fetch.has_moved:
                continue
            chunk = self._chunk_of(fetch)
            found += [partition.position for partition in chunk.partitions]
            end = low if len(chunk.partitions) < command.rows_max else found[-1]
        return found

    def _scan_range(self, scan: _Scan) -> Generator[LiveRow | Pause, None, int]:
        """Yield the rows of one token range, stopping early if it moves; return their number."""
        now_s, slices = scan.now_s, scan.slices
        rows_max = self._rows_max
        count = 0
        while True:
            yield from self.repairing()
            yield from self.wait_for(scan.fetch)
            if scan.fetch.has_moved:
                return count
            chunk = self._chunk_of(scan.fetch)
            found = rows_of(self.rows, chunk.partitions)
            end = chunk.end
            stop = scan.high
            if end is not None:
                stop = next_position(end[0]) if end[1] is None else end[0]
            for row in found.scan(
                now_s,
                scan.low,
                stop,
                slices,
                static_alone=scan.static_alone,
                pause_every=0,
                watch=scan.watch,
                copying=scan.copying,
            ):
                count += rows_in(row)
                yield row
            if end is None:
                scan.is_over = True
                return count
            if end[1] is not None:
                for row in self._scan_partial(scan, chunk, found, end[0], end[1]):
                    count += rows_in(row)
                    yield row
            scan.low = next_position(end[0])
            if scan.high is not None and scan.low >= scan.high:
                scan.is_over = True
                return count
            yield from self._take_place()
            # After the wait: a local fetch has no fence that would refuse an old route.
            if self._routes().epoch != scan.route.epoch:
                return count
            rows_max = self._next_rows_max(rows_max, scan.copying)
            scan.fetch = self._start(self._range(scan.low, scan.high, slices, now_s, rows_max), scan.route)

    def _scan_partial(
        self, scan: _Scan, chunk: Chunk, found: TableRows, position: bytes, bound: bytes
    ) -> Iterator[LiveRow | Pause]:
        """Yield the partition in which a chunk ended: first the chunk's part, then the rest."""
        partition: LivePartition | None = None
        slices = covered(scan.slices, bound)
        for row in found.read(position, scan.now_s, slices, watch=scan.watch, copying=scan.copying):
            assert isinstance(row, LiveRow)
            partition = row.partition
            yield row
            if partition.done:
                return
        self._meet_unread_ranges(scan.watch, position, chunk)
        yield from self.read(
            position,
            scan.now_s,
            beyond(scan.slices, bound),
            static_alone=scan.static_alone,
            watch=scan.watch,
            copying=scan.copying,
            partition=partition,
            is_begun=True,
        )

    def _meet_unread_ranges(self, watch: TombstoneWatch, position: bytes, chunk: Chunk) -> None:
        """Count the range tombstones after a chunk's last row, which a forward read hasn't met. A reverse read has."""
        if not chunk.partitions or chunk.partitions[-1].position != position:
            return
        writes = chunk.partitions[-1].writes
        ranges = [suffix[1:] for suffix, _ in writes if suffix[0] == RANGE_TOMBSTONE]
        if not ranges:
            return
        rows = [suffix[1:] for suffix, _ in writes if suffix[0] == ROW]
        unread = sum(start > rows[-1] for start in ranges) if rows else len(ranges)
        watch.meet(self.keys, position, unread)

    def _slices(
        self, position: bytes, slices: Sequence[Slice], now_s: int, reverse: bool, rows_max: int
    ) -> SlicesCommand:
        return SlicesCommand(
            self.rows, position, slices, now_s, reverse=reverse, rows_max=rows_max, bytes_max=self._bytes_max
        )

    def _range(
        self, low: bytes, high: bytes | None, slices: Sequence[Slice], now_s: int, rows_max: int
    ) -> RangeCommand:
        return RangeCommand(self.rows, low, high, slices, now_s, rows_max=rows_max, bytes_max=self._bytes_max)

    def _start(self, command: SlicesCommand | RangeCommand, route: Route) -> ChunkFetch:
        if self.group is not None and self.context.may_ask_for_totals(route, self.level):
            command.totals = self.group.totals()
        if self.readings is None:
            fetch = self.context.begin(command, route, self.level)
        else:
            fetch = self.readings.begin(command, route)
        if fetch.chunk is not None:
            self._visited_unpaused += fetch.chunk.visited
        return fetch

    def wait_for(self, fetch: AnyFetch) -> Iterator[Pause]:
        """Pause until a fetch is done, and once if local fetches have taken long."""
        if fetch.is_done and self._is_pause_due():
            self._visited_unpaused = 0
            yield PAUSE
        while not fetch.is_done:
            self._visited_unpaused = 0
            self.waiting = fetch
            yield PAUSE
        self.waiting = None
        if self.present is not None and isinstance(fetch, RangeFetch) and fetch.chunk is not None:
            self.present.take(fetch.at_us)
            if fetch.command.is_of_names:
                # A search pauses, so even its one chunk may be of two states.
                self.present.moment()

    def repairing(self) -> Iterator[Pause]:
        """Send the read repairs that were held, and pause until the replicas have them."""
        if self._repair is None and self.readings is not None:
            self._repair = self.readings.repair()
        fetch = self._repair
        if fetch is not None:
            yield from self.wait_for(fetch)
            self._repair = None
            if fetch.error is not None:
                raise fetch.error

    def _chunk_of(self, fetch: AnyFetch) -> Chunk:
        if self.readings is not None:
            self.readings.take(fetch if isinstance(fetch, Fetch) else None)
        if fetch.error is not None:
            raise fetch.error
        assert fetch.chunk is not None
        if self.group is not None:
            self.group.take_from(fetch.chunk)
        if self._budget is not None:
            self._budget.take(fetch.chunk)
        return fetch.chunk

    def _is_pause_due(self) -> bool:
        return self._visited_unpaused > limits.ROWS_PER_STEP


def _next_slices(slices: Sequence[Slice], reverse: bool) -> tuple[Sequence[Slice], Sequence[Slice]]:
    """Split the slices into (those for the next chunk, the rest)."""
    most = limits.CHUNK_SLICES_MAX
    return (slices[-most:], slices[:-most]) if reverse else (slices[:most], slices[most:])


@dataclass(slots=True)
class _Scan:
    """The progress of a scan in one token range.

    Attributes:
        low, high: what is left of the range.
        fetch: of the next chunk.
        is_over: nothing is left.
        watch: counts tombstones.
    """

    now_s: int
    slices: Sequence[Slice]
    static_alone: bool
    watch: TombstoneWatch
    copying: CopySettings | None
    low: bytes
    high: bytes | None
    route: Route
    fetch: ChunkFetch
    is_over: bool = False
