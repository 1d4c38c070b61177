"""Executes a SELECT: from a bound command to one page of result rows.

A ``Read`` builds any page; only one row by its full key needs none (``query.session.reads``). Each call of its ``step``
does one slice of work and returns PAUSE, or None when the page is complete, so a long scan never blocks the loop. A
read consumes a stream of live rows, filters and groups them, and stops at the page size, at LIMIT or at a limit in
bytes. Pages end between result rows, so with GROUP BY between groups; the next page starts after the last row that went
into this one. A full page carries a paging state even if no row follows, as in Cassandra: some programs take a full
page as the sign to continue, and would start over without a state. For the SQL engine, rows that fail the filter fill a
page too (``ExecuteOptions.counts_rows_read``), so that it meets no more tombstones than a page without the filter.

If nothing is left to sort or group by, the stream tests and copies plain rows in runs (``storage.read.runs``): a page
takes the result rows as they are, and aggregates take their columns, or the subtotals of replicas (``totals``).

The stream comes from this node's store (``TableRows``) or from the replicas (``ReplicatedRows``), and pauses while it
waits for a chunk.

A read counts the tombstones that it meets in each partition (``storage.read.tombstones``). Past one threshold the
client gets a warning; past another the read fails and names the partition.

Promises: without concurrent writes, the pages of a result, whatever their sizes, add up to the unpaged result. Memory
is bounded by ``limits.PAGE_BYTES_MAX``, or by ``RESULT_BYTES_MAX`` for what can't be paged.

Sources: Apache Cassandra 5, ``SelectStatement.process``, ``GroupMaker``, ``DataLimits``, ``AbstractQueryPager``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from operator import itemgetter
from typing import Final, TypeAlias

from ourodb.base import limits
from ourodb.cql.schema.model import Table
from ourodb.cql.wire.columns import encode_row
from ourodb.errors import InvalidRequest, Outdated, ReadFailure
from ourodb.query.analysis.restrictions.filters import RowTest
from ourodb.query.analysis.selection.selectable import GroupState
from ourodb.query.coordinator.found import FoundRows
from ourodb.query.coordinator.isolation import PresentRead
from ourodb.query.coordinator.paging import OF_ANOTHER_PARTITION, PagingSeal, PagingState
from ourodb.query.coordinator.rows import Awaited, ReplicatedRows
from ourodb.query.coordinator.totals import WholeGroup
from ourodb.query.coordinator.views import ViewRows
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.select import UNLIMITED, ReadCommand, SelectPlan
from ourodb.storage.read.chunk import last_positions
from ourodb.storage.read.row import PAUSE, LivePartition, LiveRow, Pause
from ourodb.storage.read.runs import CopiedRows, CopySettings, rows_in
from ourodb.storage.read.tombstones import TooManyTombstones
from ourodb.storage.records.keys import Slice, after_row, next_position
from ourodb.storage.rows import TableRows

LOOPBACK: Final = b"\x7f\x00\x00\x01"

READ_TOO_MANY_TOMBSTONES: Final = 0x0001
READ_SIZE: Final = 0x0005
"""Codes of RequestFailureReason."""

PARTITIONS_PER_STEP: Final = 64
"""How many partitions a read opens before it pauses."""
COPIED_PER_KEY: Final = 4
"""The SQL engine's reads take so many times more rows in a step where they are copied, which costs that much less."""
ROWS_AMONG_TOMBSTONES: Final = 5_000
"""The SQL engine's page ends after so many rows read if it has met a tombstone, since their limit is for a page."""


RowSource: TypeAlias = TableRows | ReplicatedRows | FoundRows | ViewRows


def rows_wanted(command: ReadCommand) -> int:
    """Return how many rows a page will need, if that is known beforehand, plus one to see whether more follow."""
    if (
        command.tests
        or command.sort is not None
        or command.groups is not None
        or command.one_per_partition
        or command.per_partition_limit != UNLIMITED
    ):
        return limits.CHUNK_ROWS_MAX
    page = command.page_size or limits.CHUNK_ROWS_MAX
    return min(page, command.limit, limits.CHUNK_ROWS_MAX - 1) + 1


def tombstone_failure(
    table: Table, error: TooManyTombstones, consistency: int, address: bytes
) -> ReadFailure:
    """Build the error for a read that met too many tombstones.

    Args:
        address: this node's, packed.
    """
    return _failure(table, READ_TOO_MANY_TOMBSTONES, str(error), consistency, address)


def _failure(table: Table, reason: int, message: str, consistency: int, address: bytes) -> ReadFailure:
    text = f"Read on table {table.keyspace}.{table.name} failed: {message}"
    return ReadFailure(consistency, 0, 1, {address: reason}, False, text)


class Read:
    """Builds one page of a SELECT.

    Attributes:
        rows: the encoded result rows so far, a run in one item; the whole page once ``step`` has returned None.
        count: the number of these rows.
        warnings: for the client, once the page is complete.
        paging_state: sealed; set if there may be more pages.
    """

    __slots__ = (
        "_address",
        "_at_us",
        "_bytes_left",
        "_cleared",
        "_command",
        "_consistency",
        "_copying",
        "_counts_rows_read",
        "_group",
        "_group_of",
        "_in_partition",
        "_is_paged",
        "_is_plain",
        "_last",
        "_limit_left",
        "_live_rows",
        "_page_left",
        "_partition",
        "_plan",
        "_present",
        "_repairs",
        "_replicas",
        "_resumed",
        "_seal",
        "_sorted",
        "_stream",
        "_table_rows",
        "_watch",
        "_whole",
        "count",
        "paging_state",
        "rows",
        "warnings",
    )

    def __init__(
        self,
        plan: SelectPlan,
        command: ReadCommand,
        options: ExecuteOptions,
        rows: RowSource,
        seal: PagingSeal,
        address: bytes = LOOPBACK,
        in_runs: bool = True,
        present: PresentRead | None = None,
    ) -> None:
        """
        Args:
            address: this node's, packed; a failure names it.
            in_runs: False resolves each row, and makes it an item of ``rows``.
            present: given if the rows have leaders, and no moment was chosen.
        Raises:
            InvalidRequest: the paging state is of another table or partition.
        """
        self.rows: list[bytes] = []
        self.count = 0
        self.paging_state: bytes | None = None
        self._plan = plan
        self._command = command
        self._table_rows = rows
        found_in = rows.replicas if isinstance(rows, (FoundRows, ViewRows)) else rows
        self._replicas = found_in if isinstance(found_in, ReplicatedRows) else None
        self._cleared = rows.use.cleared if isinstance(rows, TableRows) else None
        self._watch = found_in.watch()
        self._seal = seal
        self._address = address
        self._consistency = options.consistency
        self._at_us = max(options.at_us, 0)
        self._present = present
        self._repairs: Iterator[Pause] | None = None
        """Set once the page has its rows."""
        self.warnings = [*command.warnings]
        self._live_rows = 0
        self._limit_left = command.limit
        self._in_partition = command.per_partition_limit
        """Result rows that PER PARTITION LIMIT still allows in the present partition."""
        self._resumed: PagingState | None = None
        self._partition: LivePartition | None = None
        self._last: LiveRow | None = None
        self._group: list[GroupState] | None = None
        self._group_of: tuple[object, ...] | None = None
        self._sorted: list[tuple[bytes, bytes]] = []
        paged = self._is_paged = command.page_size > 0 and command.sort is None
        self._page_left = command.page_size if paged else UNLIMITED
        self._bytes_left = limits.PAGE_BYTES_MAX if paged else limits.RESULT_BYTES_MAX
        state = None
        if command.paging_state is not None:
            state = seal.open(command.paging_state, plan.table_hash)
            self._limit_left = min(self._limit_left, state.remaining)
        self._copying: CopySettings | None = None
        self._whole: WholeGroup | None = None
        takes_all = command.sort is None and command.per_partition_limit == UNLIMITED
        takes_all = takes_all and not command.one_per_partition
        self._is_plain = takes_all and not command.tests and command.groups is None
        """Each row of the stream is a result row."""
        self._counts_rows_read = options.counts_rows_read and takes_all and found_in is rows
        wanted = min(self._page_left, self._limit_left)
        if self._replicas is not None:
            self._replicas.present = present
            self._replicas.is_page_long = wanted > limits.CHUNK_KEYS_PER_PASS
            if found_in is rows:
                self._replicas.read_ahead(wanted if self._is_plain else UNLIMITED)
        if in_runs and takes_all and found_in is rows and rows.keys.table is plan.table:
            copier = plan.copier_with(command.tests)
            per_key = COPIED_PER_KEY if options.counts_rows_read else 1
            if copier is not None and command.groups is None:
                self._copying = CopySettings(copier.run, wanted, self._bytes_left, per_key)
                if self._counts_rows_read:
                    self._copying.live = self._page_left
            elif copier is not None and command.groups is not None:
                self._copying = CopySettings(copier.run, UNLIMITED, per_key=per_key)
                self._whole = WholeGroup(plan, command.groups)
                self._group = self._whole.states
                if isinstance(rows, ReplicatedRows) and not command.tests:
                    rows.group = self._whole
        self._stream = self._open(command, state)

    @property
    def waiting(self) -> Awaited | None:
        """What the read waits for; None when it can be stepped on."""
        return None if self._replicas is None else self._replicas.waiting

    @property
    def has_place(self) -> bool:
        """Whether the read holds a permit for large reads, or waits for one."""
        return self._replicas is not None and self._replicas.has_place

    def close(self) -> None:
        """Release the stream and the permit now, since the read may live until the next garbage collection."""
        self._stream = iter(())
        if self._replicas is not None:
            self._replicas.close()

    def give_way(self) -> bool:
        """As ``ReplicatedRows.give_way``."""
        return self._replicas is not None and self._replicas.give_way()

    def step(self) -> Pause | None:
        """Do a slice of work; None when the page is complete.

        Raises:
            ReadFailure: a bound was reached.
            Outdated: this node has deleted rows that it was reading from its own store.
            TornRead: the page has to start over.
        """
        command = self._command
        more: Pause | None = None
        try:
            if self._repairs is None:
                more = self._step_rows(command) if command.groups is None else self._step_groups(command)
            if more is None and self._replicas is not None:
                self._repairs = self._repairs or self._replicas.repairing()
                more = next(self._repairs, None)
        except TooManyTombstones as error:
            raise tombstone_failure(self._plan.table, error, self._consistency, self._address) from None
        finally:
            if more is None:
                self.close()
        if more is None:
            self._check_kept()
            self.warnings += self._watch.warnings(self._table_rows.keys, self._live_rows, self._plan.text)
        return more

    def _check_kept(self) -> None:
        rows, since, command = self._table_rows, self._cleared, self._command
        if since is not None and isinstance(rows, TableRows) and since is not rows.use.cleared:
            is_met = any(since.meets(each, next_position(each)) for each in command.positions or ())
            if is_met or (command.range is not None and since.meets(*command.range)):
                raise Outdated

    # Streams

    def _open(self, command: ReadCommand, state: PagingState | None) -> Iterator[LiveRow | Pause]:
        if command.positions is not None:
            return self._open_partitions(command, command.positions, state)
        if command.range is None:
            return iter(())
        start, end = command.range
        resume_after = None
        if state is not None and (state.position < start or (end is not None and state.position >= end)):
            raise InvalidRequest(OF_ANOTHER_PARTITION)
        if self._plan.checked.is_from_end:
            return self._from_end(command, start, end, state)
        if state is not None:
            start = state.position
            if state.partition_done or state.clustering_key is None:
                start = next_position(start)
            else:
                resume_after = state.clustering_key
                self._resumed = state
        return self._table_rows.scan(
            command.now_s,
            start,
            end,
            command.slices,
            resume_after=resume_after,
            static_alone=command.static_alone,
            pause_every=limits.ROWS_PER_STEP,
            watch=self._watch,
            copying=self._copying,
        )

    def _open_partitions(
        self, command: ReadCommand, positions: list[bytes], state: PagingState | None
    ) -> Iterator[LiveRow | Pause]:
        if state is not None:
            if state.position not in positions:
                raise InvalidRequest(OF_ANOTHER_PARTITION)
            index = positions.index(state.position)
            if state.partition_done or state.clustering_key is None:
                positions = positions[index + 1 :]
            else:
                return self._chained(self._resume(state), positions[index + 1 :])
        if len(positions) == 1:
            return self._read(positions[0], command.slices, command.static_alone)
        return self._chained(iter(()), positions)

    def _resume(self, state: PagingState) -> Iterator[LiveRow | Pause]:
        """The rest of the partition in which the previous page ended."""
        command, after = self._command, state.clustering_key
        assert after is not None
        self._resumed = state
        return self._read(
            state.position, after_row(command.slices, after, self._plan.checked.is_reversed), False
        )

    def _read(
        self, position: bytes, slices: Sequence[Slice], static_alone: bool
    ) -> Iterator[LiveRow | Pause]:
        return self._table_rows.read(
            position,
            self._command.now_s,
            slices,
            reverse=self._plan.checked.is_reversed,
            static_alone=static_alone,
            pause_every=limits.ROWS_PER_STEP,
            watch=self._watch,
            copying=self._copying,
        )

    def _from_end(
        self, command: ReadCommand, start: bytes, end: bytes | None, state: PagingState | None
    ) -> Iterator[LiveRow | Pause]:
        """The partitions of a range, the last one first."""
        rows = self._table_rows
        assert not isinstance(rows, (FoundRows, ViewRows))
        if state is not None:
            end = state.position
            if not state.partition_done and state.clustering_key is not None:
                yield from self._resume(state)
        count = min(rows_wanted(command), PARTITIONS_PER_STEP)
        while True:
            if isinstance(rows, ReplicatedRows):
                positions = yield from rows.last_positions(start, end, count, command.now_s)
            else:
                positions = last_positions(rows, start, end, count)
            yield from self._chained(iter(()), positions)
            if len(positions) < count:
                return
            end, count = positions[-1], PARTITIONS_PER_STEP

    def _chained(
        self, first: Iterator[LiveRow | Pause], positions: Sequence[bytes]
    ) -> Iterator[LiveRow | Pause]:
        command = self._command
        yield from first
        rows = self._table_rows
        for index, position in enumerate(positions):
            if isinstance(rows, ReplicatedRows):
                following = positions[index : index + rows.partitions_at_once]
                rows.expect(following, command.now_s, command.slices, self._plan.checked.is_reversed)
            yield from self._read(position, command.slices, command.static_alone)
            if not (index + 1) % PARTITIONS_PER_STEP:
                yield PAUSE

    # Rows

    def _step_rows(self, command: ReadCommand) -> Pause | None:
        encode, sort, copying = command.encode, command.sort, self._copying
        assert encode is not None
        for row in self._stream:
            if self._page_is_full() and (self._is_plain or isinstance(row, Pause)):
                self._more_pages()
                return None
            if isinstance(row, Pause):
                return PAUSE
            self._live_rows += rows_in(row)
            partition = row.partition
            if partition is not self._partition:
                self._enter(partition)
            count = row.count if isinstance(row, CopiedRows) else int(_passes(row, command.tests))
            if not count and not self._counts_rows_read:
                continue
            if self._page_is_full():
                self._more_pages()
                return None
            if self._in_partition <= 0:
                partition.done = True
                continue
            encoded = row.body if isinstance(row, CopiedRows) else encode(row) if count else b""
            if sort is not None:
                self._sorted.append((sort(row), encoded))
            elif count:
                self.rows.append(encoded)
            self._took(row, count, len(encoded))
            if self._counts_rows_read:
                self._page_left -= rows_in(row) - count
                if self._watch.position and self._is_paged:
                    # Not with this item: only a run that reaches a bound knows its last key.
                    self._page_left = min(self._page_left, max(ROWS_AMONG_TOMBSTONES - self._live_rows, 1))
            if command.one_per_partition or self._in_partition <= 0:
                partition.done = True
            if self._limit_left <= 0 and sort is None:
                return None
            if self._page_left <= 0:
                if not self._has_given_last_partition():
                    self._more_pages()
                return None
            if copying is not None:
                copying.wanted, copying.room = min(self._page_left, self._limit_left), self._bytes_left
                copying.live = self._page_left if self._counts_rows_read else copying.live
        self._sort_out(command.limit)
        return None

    def _enter(self, partition: LivePartition) -> None:
        """Start a partition, of which the previous page may have returned rows."""
        self._partition = partition
        self._in_partition = self._command.per_partition_limit
        resumed = self._resumed
        if resumed is not None:
            self._resumed = None
            if resumed.position == partition.position and self._in_partition != UNLIMITED:
                self._in_partition = min(self._in_partition, resumed.remaining_in_partition)

    def _took(self, row: LiveRow, count: int, size: int) -> None:
        """Count result rows against the limits; ``row`` is the last row that went into them."""
        self._last = row
        self.count += count
        self._page_left -= count
        self._limit_left -= count
        self._in_partition -= count
        self._took_bytes(size)

    def _took_bytes(self, size: int) -> None:
        """Raises ReadFailure past the limit of an unpaged result. Only the last row of a plain one may pass it."""
        self._bytes_left -= size
        if self._bytes_left <= 0 and not self._is_paged and not self._is_plain:
            raise self._too_large()

    # Groups

    def _step_groups(self, command: ReadCommand) -> Pause | None:
        prefix = self._plan.checked.group_prefix
        function = command.group_function
        for row in self._stream:
            if isinstance(row, Pause):
                return PAUSE
            self._live_rows += rows_in(row)
            if isinstance(row, CopiedRows):
                assert self._whole is not None
                self._whole.add_copied(row.body, row.count)
                continue
            partition = row.partition
            if not _passes(row, command.tests):
                continue
            if prefix >= 0:
                of: tuple[object, ...] = _group_of(row, prefix)
                if function is not None:
                    of = (*of, function(row))
                if self._group is not None and of != self._group_of:
                    self._end_group(command)
                    if self._limit_left <= 0 and command.sort is None:
                        return None
                    if self._page_is_full():
                        self._more_pages()
                        return None
                if partition is not self._partition:
                    self._enter(partition)
                if self._in_partition <= 0:
                    partition.done = True
                    continue
                self._group_of = of
            self._add_to_group(row, command)
            self._last = row
            if command.one_per_partition:
                partition.done = True
        if self._whole is not None:
            self._live_rows += self._whole.rows
            self.rows, self.count = [encode_row([state.result() for state in self._whole.states])], 1
            self._took_bytes(len(self.rows[0]))
        elif self._group is not None:
            self._end_group(command)
            if prefix >= 0 and self._page_left <= 0 < self._limit_left:
                self._more_pages()
        elif prefix < 0:
            assert command.groups is not None
            self.rows, self.count = [encode_row([new_state().result() for new_state in command.groups])], 1
        self._sort_out(command.limit)
        return None

    def _add_to_group(self, row: LiveRow, command: ReadCommand) -> None:
        group = self._group
        if group is None:
            assert command.groups is not None
            group = self._group = [new_state() for new_state in command.groups]
            if command.sort is not None:
                self._sorted.append((command.sort(row), b""))
        for state in group:
            state.add(row)

    def _end_group(self, command: ReadCommand) -> None:
        group = self._group
        assert group is not None
        assert self._last is not None
        encoded = encode_row([state.result() for state in group])
        self._group = None
        if command.sort is not None:
            self._sorted[-1] = (self._sorted[-1][0], encoded)
        else:
            self.rows.append(encoded)
        self._took(self._last, 1, len(encoded))

    # The end of a page

    def _page_is_full(self) -> bool:
        return self._page_left <= 0 or self._bytes_left <= 0

    def _has_given_last_partition(self) -> bool:
        """Whether the statement names its partitions, and the last of them can have no more rows for it."""
        last, positions = self._last, self._command.positions
        assert last is not None
        if not positions or last.partition.position != positions[-1]:
            return False
        return last.partition.done or last.clustering_key is None or not self._plan.table.clustering

    def _too_large(self) -> ReadFailure:
        text = f"the result has more than {limits.RESULT_BYTES_MAX:,} bytes and isn't paged; set a page size"
        return _failure(self._plan.table, READ_SIZE, text, self._consistency, self._address)

    def _more_pages(self) -> None:
        """End a full page with a paging state. Raises ReadFailure if the client won't ask for a next page."""
        if not self._is_paged:
            raise self._too_large()
        last = self._last
        assert last is not None
        if self._present is not None:
            self._at_us = self._present.moment()
        limited = self._command.per_partition_limit != UNLIMITED
        of_this_partition = self._partition is None or self._partition is last.partition
        in_partition = self._in_partition if of_this_partition else 0
        state = PagingState(
            last.partition.position,
            last.clustering_key,
            last.partition.done or (limited and in_partition <= 0),
            self._limit_left,
            max(in_partition, 0) if limited else UNLIMITED,
            self._at_us,
            self._command.now_s if self._at_us else 0,
        )
        self.paging_state = self._seal.seal(state, self._plan.table_hash)

    def _sort_out(self, limit: int) -> None:
        if self._command.sort is not None:
            self._sorted.sort(key=itemgetter(0))
            self.rows += [encoded for _, encoded in self._sorted[:limit]]
            self._sorted, self.count = [], len(self.rows)


def _passes(row: LiveRow, tests: list[RowTest]) -> bool:
    return not tests or all(test(row) for test in tests)


def _group_of(row: LiveRow, prefix: int) -> tuple[bytes, tuple[bytes, ...]]:
    """Return a row's grouping key, in canonical form, since equal values may differ in their bytes."""
    partition = row.partition
    if not prefix:
        return partition.position, ()
    if partition.keys.normalizes and row.clustering_key is not None:
        return partition.position, partition.keys.canonical_clustering(row.clustering_key)[:prefix]
    return partition.position, row.clustering[:prefix]
