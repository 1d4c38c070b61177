"""The rows of one node's tables: the entry point for planners and replicas.

``Rows`` is created once with the store. ``Rows.of(table)`` returns the ``TableRows`` through which a compiled statement
reads and writes. All versions of a ``Table`` share the state of its incarnation (``TableUse``).

Writing: ``apply`` merges each record of a mutation into the stored one and writes all keys in one atomic batch, with
the entries of the purge index. Reading: ``get_row`` (one row, one ``Store.get`` in plain tables), ``read`` (slices of
one partition), ``scan`` (a run of partitions). Point reads and writes may return ``Wait``. Streams never do; they
begin with a PAUSE if the store is held up.

A stream sees the store as it was when each of its slices began, and resolves everything at the ``now_s`` it was given.
"""

from __future__ import annotations

import struct
from array import array
from collections import deque
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from itertools import chain
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import DiskRoom, FrozenStore, Later, Pairs, ScanSlice, Store, value_of
from ourodb.base.time_slices import SlicedWork, finish
from ourodb.cql.schema.difference import changed
from ourodb.cql.schema.model import Schema, Table
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.cql.schema.tombstone_gc import IMMEDIATE, REPAIR, is_compared, mode_of, propagation_delay_s
from ourodb.errors import OuroError, StoreError
from ourodb.storage.engine.families import DATA, GIVEN, METADATA, PAXOS, PAXOS_BOUND, TABLE_USE
from ourodb.storage.indexes.entries import TableIndexes
from ourodb.storage.indexes.vectors import VectorGraph
from ourodb.storage.purge.compared import Compared
from ourodb.storage.purge.dead_spans import DeadSpans
from ourodb.storage.read.frozen import FIRST_READING, Readings
from ourodb.storage.read.resolve import (
    RESOLVED_AT_ONCE,
    StoredElement,
    known_columns,
    live_shards,
    may_have_elements,
    open_partition,
    resolve_group,
    resolve_record,
    resolving_group,
)
from ourodb.storage.read.row import PAUSE, LivePartition, LiveRow, Pause, Wait
from ourodb.storage.read.runs import CopySettings, copied_rows, scan_plain
from ourodb.storage.read.scan import ScanView, scan_partitions
from ourodb.storage.read.tombstones import NO_BOUNDS, UNWATCHED, TombstoneBounds, TombstoneWatch
from ourodb.storage.records.keys import (
    ALL_ROWS,
    ELEMENT_MARK_BYTE,
    HEADER_BYTE,
    LAST,
    RANGE_TOMBSTONE_BYTE,
    ROW_BYTE,
    STATIC_ELEMENT_BYTE,
    Slice,
    TableKeys,
)
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.range_tombstones import Fragment, RangeCursor, covering, overlapping
from ourodb.storage.records.record import (
    ANY_PARTS,
    HEADER_STATIC,
    NEVER,
    decode_header,
    decode_row,
)
from ourodb.storage.write.apply import TableUse, UnknownIncarnation, apply_all, apply_plain
from ourodb.storage.write.checked_spans import Checks
from ourodb.storage.write.gather import AtomicWrite
from ourodb.storage.write.past import Past, split_at_range_tombstones
from ourodb.storage.write.range_deletion import RangeDeletion

_INCARNATION = struct.Struct(">I")
_COLUMN = struct.Struct(">H")

_END_OF_SLICE: Final = [(b"", b"")]
"""A key of no row. It follows the keys of a slice, and so ends the last row as the next row's key ends the others."""


class Rows:
    """The rows of all tables.

    Attributes:
        refusal: given an incarnation and a position, returns the error if writes there are refused now.
        graphs: of indexes on vectors, by incarnation (``storage.indexes.vectors``).
        readings: the snapshots for reads that take several requests (``storage.read.frozen``).
        compared, given: repair's marks for all replicas, and for this one; see ``replication.ring.repair``.
        reserved: the incarnations of tables that a restore is loading. They aren't registered yet, and aren't gone.
        tombstones: how many a read may meet.
        hint_window_s: how long hints are kept for replicas that are down.
        batches_lost: how many batches the store has lost; a write over several passes checks it.
        drops, last_dropped: how many incarnations were dropped since the start, and the latest of them.
    """

    def __init__(
        self,
        store: Store,
        tombstones: TombstoneBounds | None = None,
        hint_window_s: int = limits.HINT_WINDOW_S,
    ) -> None:
        self.store = store
        self.refusal: Callable[[int, bytes], OuroError | None] | None = None
        self.batches_lost = 0
        self.drops = 0
        self.last_dropped: deque[int] = deque(maxlen=limits.DROPS_REMEMBERED_MAX)
        self.reserved = range(0)
        self.graphs: dict[int, VectorGraph] = {}
        self.readings = Readings(store)
        self.dead_spans = DeadSpans(store)
        self.checks = Checks()
        self.compared = Compared(store)
        self.given = Compared(store, GIVEN)
        self.hint_window_s = hint_window_s
        self.dropped: Callable[[int, bytes, bytes | None], None] = lambda table, start, end: None
        self.on_altered: Callable[[Table, Table, TableUse], None] = lambda before, table, use: None
        """Called before an altered table replaces the registered one."""
        self._tables: dict[int, TableRows] = {}
        self._schema = Schema()
        self._compared_keyspaces: set[str] = set()
        self._altered: dict[int | None, int] = {}
        """The epochs recorded by ``note_altered``."""
        self._kept: dict[int, TableRows] = {}
        """The former incarnations whose old rows may still be read."""
        self._recent = array("q", bytes(8 * limits.RECENT_SLOTS))
        self.tombstones = tombstones or TombstoneBounds()
        store.follow_batches(self._batch_ended)

    def of(self, table: Table) -> TableRows:
        """Return the rows of a table; the same object each time if this ``Table`` is the registered one.

        A request that has waited may bring a table that was altered or dropped meanwhile. It gets a private view of the
        rows by that schema.
        """
        known = self._tables.get(table.incarnation)
        if known is not None and known.table is table:
            return known
        use = self._new_use(table) if known is None else known.use
        return TableRows(self.store, table, use, self.tombstones)

    def register(self, table: Table, keys: TableKeys | None = None) -> TableRows:
        """Make this the current table of its incarnation, by which mutations and peers' requests are interpreted.

        Args:
            keys: given if the keys don't follow from the table's columns.
        """
        known = self._tables.get(table.incarnation)
        if known is not None and known.table is table:
            return known
        if known is None:
            use = self._new_use(table)
            if use.dead_spans is not None:
                # No sooner: a restore's load passes the spans by.
                use.dead_spans.survey(use.incarnation)
        else:
            use = known.use
            if table.options.gc_grace_seconds < use.gc_grace_s:
                # The marks are void: under the old gc grace, replicas may have been sent older rows.
                self.compared.forget_table(table.incarnation)
            self.on_altered(known.table, table, use)
        self._set_purge(use, table)
        rows = self._tables[table.incarnation] = TableRows(self.store, table, use, self.tombstones, keys)
        use.indexes = TableIndexes(table, rows.keys, self.graphs) if table.indexed_by else None
        return rows

    def register_all(self, schema: Schema) -> list[Table]:
        """``register`` all tables that have rows, and return them."""
        self.follow_copies(schema)
        tables = schema.stored_tables()
        for table in tables:
            self.register(table)
        return tables

    def follow_copies(self, schema: Schema) -> None:
        """Update the tables' purge settings, since a keyspace's replication may have changed."""
        gone, come, _, _ = changed(self._schema, schema)
        self._schema = schema
        self._compared_keyspaces.difference_update(keyspace.name for keyspace in gone)
        self._compared_keyspaces.update(keyspace.name for keyspace in come if is_compared(keyspace))
        before = {keyspace.name: keyspace.replication for keyspace in gone}
        if names := {one.name for one in come if one.replication is not before.get(one.name)}:
            for rows in self._tables.values():
                if rows.table.keyspace in names:
                    self._set_purge(rows.use, rows.table)

    def _set_purge(self, use: TableUse, table: Table) -> None:
        """Set when a table's tombstones may be purged."""
        options = table.options
        use.gc_grace_s = use.purged_after_s = use.carried_s = options.gc_grace_seconds
        use.purge_mode = mode_of(options, compared=table.keyspace in self._compared_keyspaces)
        if use.purge_mode == IMMEDIATE:
            use.purged_after_s = 0
        elif use.purge_mode == REPAIR:
            # No hint, no logged batch and no finished round of Paxos is older than the greatest of these.
            under_way_s = max(self.hint_window_s, limits.PAXOS_SETTLED_S_MIN, propagation_delay_s(options))
            use.carried_s = max(options.gc_grace_seconds, under_way_s)
            # A hint may be made of a batch, a round or rows that are handed over just before these end.
            use.purged_after_s = use.carried_s + self.hint_window_s + limits.PURGE_MARGIN_S

    def follow_graphs(self, table: Table) -> None:
        """Rebuild a table's ``TableIndexes`` after its vector graphs have changed."""
        known = self._tables.get(table.incarnation)
        if known is not None:
            known.use.indexes = TableIndexes(known.table, known.keys, self.graphs)

    def registered(self) -> Iterator[tuple[Table, TableUse]]:
        """All tables, each with what is known of its keys."""
        return ((rows.table, rows.use) for rows in self._tables.values())

    def apply(self, mutation: Mutation, now_s: int) -> Wait | None:
        """Apply a mutation, whichever table it is for. As ``TableRows.apply``.

        Raises:
            UnknownIncarnation: the table was dropped, or isn't registered yet.
            OuroError: ``refusal``.
        """
        self.check_open_at(mutation.incarnation, mutation.position)
        return self.known(mutation.incarnation).apply(mutation, now_s)

    def apply_many(
        self,
        mutations: Sequence[Mutation],
        now_s: int,
        *,
        keeps_past: bool = False,
        copied_us: int | None = None,
        least: DiskRoom = DiskRoom.AMPLE,
    ) -> Wait | None:
        """Apply mutations in one atomic write. As ``apply``.

        Args:
            keeps_past, copied_us, least: see ``apply_all``.
        """
        self.check_open(mutations)
        if mutations and not keeps_past:
            if apply_plain(self.store, self.known(mutations[0].incarnation).use, list(mutations), now_s):
                return None
        kept = self._kept if keeps_past else {}
        changes = [((kept.get(one.incarnation) or self.known(one.incarnation)).use, one) for one in mutations]
        return apply_all(self.store, changes, now_s, keeps_past=keeps_past, copied_us=copied_us, least=least)

    def gathering(
        self,
        mutations: Sequence[Mutation],
        now_s: int,
        is_void: Callable[[], bool],
        least: DiskRoom = DiskRoom.AMPLE,
    ) -> SlicedWork[bool]:
        """``apply_many`` in slices; see ``AtomicWrite.writing``."""
        self.check_open(mutations)
        changes = [(self.known(mutation.incarnation).use, mutation) for mutation in mutations]
        return AtomicWrite(self.store, changes, now_s, least).writing(is_void)

    def check_open(self, mutations: Sequence[Mutation]) -> None:
        """``check_open_at`` for each of them."""
        if self.refusal is not None:
            for mutation in mutations:
                self.check_open_at(mutation.incarnation, mutation.position)

    def check_open_at(self, incarnation: int, position: bytes) -> None:
        """Check that a partition accepts writes, of rows or of state that belongs to them.

        Raises:
            OuroError: ``refusal``.
        """
        error = None if self.refusal is None else self.refusal(incarnation, position)
        if error is not None:
            raise error

    def holds_any(self, incarnation: int, start: bytes, end: bytes | None) -> bool:
        """Whether anything is stored of the partitions in [start, end).

        Raises:
            OuroError: there is no such table, or the store can't be read.
        """
        held = self.known(incarnation)
        base = held.use.incarnation
        found = self.store.scan(DATA, base + start, held.keys.end if end is None else base + end)
        return next(found, None) is not None

    def clear(self, clearing: RangeDeletion, table: Table, start: bytes, end: bytes | None) -> bool:
        """Add the partitions in [start, end) to ``clearing``; return False if there is no such table."""
        held = self.present_or_kept(table.incarnation)
        if held is None:
            return False
        for marks in (self.compared, self.given):
            marks.forget(clearing, table.incarnation, start, end)
        if held.use.changes is not None and self.has(table.incarnation):
            held.use.changes.on_clear(start, end)
        base = held.use.incarnation
        clearing.add(DATA, base + start, held.keys.end if end is None else base + end)
        held.use.cleared = held.use.cleared.add(start, end)
        if self.has(table.incarnation):
            self.dropped(table.incarnation, start, end)
        return True

    def keep(self, table: Table) -> None:
        """Keep a former incarnation's rows for reads as of an earlier time; only ranges' logs still write to it."""
        rows = self._kept[table.incarnation] = self.of(table)
        self._tables.pop(table.incarnation, None)
        if rows.use.indexes is not None:
            rows.use.indexes.are_dropped = True

    def kept(self) -> list[Table]:
        """The tables that are gone, and whose rows are kept."""
        return [rows.table for rows in self._kept.values()]

    def present_or_kept(self, incarnation: int) -> TableRows | None:
        return self._kept.get(incarnation) or self._tables.get(incarnation)

    def apply_keeping_past(self, mutations: Sequence[Mutation], now_s: int) -> Wait | None:
        """As ``apply_many``, and record the old values. Tables that are neither there nor kept are skipped."""
        mutations = [one for one in mutations if one.incarnation in self._kept or self.has(one.incarnation)]
        for run in split_at_range_tombstones(mutations) if mutations else ():
            wait = self.apply_many(run, now_s, keeps_past=True)
            if wait is not None:
                return wait
        return None

    def follow_past(self, keyspace: str, past: Past) -> None:
        """Keep the old values of a keyspace's tables from now on."""
        self.follow_pasts({keyspace: past}, [rows.table for rows in self._tables.values()])

    def follow_pasts(self, pasts: Mapping[str, Past], tables: Sequence[Table]) -> None:
        """The same for these tables and all former incarnations, if ``pasts`` names their keyspace."""
        for rows in (*[self._tables.get(table.incarnation) for table in tables], *self._kept.values()):
            if rows is not None and rows.table.keyspace in pasts and rows.table.name:
                rows.use.past = pasts[rows.table.keyspace]

    def as_of(self, incarnation: int, at_us: int) -> TableRows:
        """Return a table's rows as of a time, or in a reading's snapshot; see ``known`` and ``TableRows.as_of``."""
        if at_us >= FIRST_READING:
            return self.known(incarnation).frozen(self.readings.of(at_us), at_us)
        kept = self._kept.get(incarnation) if at_us else None
        return (kept or self.known(incarnation)).as_of(at_us)

    def drop(self, incarnation: int) -> None:
        """Delete the rows of a dropped or truncated table; its entries in the purge index die when they are due."""
        for rows in (self._tables.pop(incarnation, None), self._kept.pop(incarnation, None)):
            if rows is not None:
                rows.use.cleared = rows.use.cleared.add(b"", None)
                if rows.use.past is not None:
                    rows.use.past.drop_table(incarnation)
        self.drops += 1
        self.last_dropped.append(incarnation)
        self._altered.pop(incarnation, None)
        start = _INCARNATION.pack(incarnation)
        end = _INCARNATION.pack(incarnation + 1)
        self.store.delete_range(DATA, start, end)
        self.compared.forget_table(incarnation)
        self.given.forget_table(incarnation)
        self.store.delete_range(METADATA, PAXOS + start, PAXOS + end)
        self.store.apply(((METADATA, TABLE_USE + start, None), (METADATA, PAXOS_BOUND + start, None)))

    def drop_index(self, incarnation: int, table: int) -> None:
        """``drop`` an index or a view of a table, with the history of its entries."""
        rows = self._tables.get(table) or self._kept.get(table)
        if rows is not None and rows.use.past is not None:
            rows.use.past.drop_table(incarnation)
        self.drop(incarnation)

    def note_altered(self, incarnation: int | None, epoch: int) -> None:
        """Record that a table changed at this epoch of the metadata log; None: any table may have."""
        self._altered[incarnation] = epoch

    def has(self, incarnation: int) -> bool:
        """Whether there is a table with this incarnation now."""
        return incarnation in self._tables

    def is_altered(self, incarnation: int, epoch: int) -> bool:
        """Whether a table was dropped or changed since an epoch at which this node was already running."""
        return (
            incarnation not in self._tables
            or max(self._altered.get(incarnation, 0), self._altered.get(None, 0)) > epoch
        )

    def is_current(self, table: Table) -> bool:
        """Whether a table is the registered one, and hasn't been altered since."""
        known = self._tables.get(table.incarnation)
        return known is not None and known.table is table

    def known(self, incarnation: int) -> TableRows:
        """The rows of the table with this incarnation.

        Raises:
            UnknownIncarnation: as for ``apply``.
        """
        rows = self._tables.get(incarnation)
        if rows is None:
            raise UnknownIncarnation(f"no table has the incarnation {incarnation}")
        return rows

    def _new_use(self, table: Table) -> TableUse:
        use = TableUse.stored(
            self.store, _INCARNATION.pack(table.incarnation), table.options.gc_grace_seconds, self._recent
        )
        if table.is_counter or not table.name:
            # Shards, and the intent tables of ranges, are also written past ``TableUse.note``.
            use.parts = ANY_PARTS
        if table.keyspace == POSTGRES_KEYSPACE and table.name == POSTGRES_TABLE:
            use.dead_spans, use.checks = self.dead_spans, self.checks
            if (unflushed := getattr(self.store, "unflushed", None)) is not None:
                unflushed.divided = use.incarnation
        use.stamped_from_s = self.given.latest(table.incarnation) - limits.COMPARED_SKEW_S
        return use

    def _batch_ended(self, error: OuroError | None) -> None:
        if error is not None:
            self.batches_lost += 1
            self.dead_spans.note_lost_batch()
            self.checks.note_lost_batch()
            for rows in self._tables.values():
                # The lost batch may have held these entries.
                rows.use.indexed.clear()


class TableRows:
    """The rows of one table.

    Attributes:
        keys: positions, clustering keys and bounds of the table.
        at_us: the time, or the number of the reading, as of which they are read; 0: the present.
        is_multicell: rows may have elements, which are keys of their own after the row's.
    """

    __slots__ = (
        "_get",
        "_incarnation",
        "_known",
        "_scan_slice",
        "_static_multicell",
        "_tombstones",
        "at_us",
        "is_multicell",
        "keys",
        "store",
        "table",
        "use",
    )

    def __init__(
        self,
        store: Store,
        table: Table,
        use: TableUse,
        tombstones: TombstoneBounds,
        keys: TableKeys | None = None,
    ) -> None:
        self.store = store
        self.table = table
        self.use = use
        self.keys = keys or TableKeys(table)
        self._tombstones = tombstones
        self._get = store.get
        self._scan_slice: ScanSlice | None = getattr(store, "scan_slice", None)
        self._incarnation = use.incarnation
        self._known = known_columns(table)
        self.is_multicell = may_have_elements(table)
        self._static_multicell = table.has_static_multicell
        self.at_us = 0

    @property
    def is_held_up(self) -> bool:
        """``Store.is_held_up``, which snapshots and fetched rows lack."""
        return getattr(self.store, "is_held_up", False)

    def over(self, store: Store, use: TableUse) -> TableRows:
        """The same table, its rows in another store."""
        return TableRows(store, self.table, use, self._tombstones, self.keys)

    def known_as(self, table: Table) -> TableRows:
        """Return the same rows under another version of the table's columns."""
        if table.by_id == self.table.by_id and table.dead_up_to == self.table.dead_up_to:
            return self
        rows = TableRows(self.store, table, self.use, self._tombstones)
        rows.at_us = self.at_us
        return rows

    def as_of(self, at_us: int) -> TableRows:
        """Return the rows as of a time in microseconds, read-only; 0: the present.

        Raises:
            StoreError: the table keeps no old values.
        """
        if not at_us:
            return self
        if self.use.past is None:
            raise StoreError(f"table {self.table.name} keeps no history of its rows")
        rows = self.over(self.use.past.at(at_us), self.use)  # type: ignore[arg-type]
        rows.at_us = at_us
        return rows

    def frozen(self, store: FrozenStore, reading: int = 0) -> TableRows:
        """Return the rows of a frozen store, read-only.

        Args:
            reading: the number under which other nodes keep their snapshots; 0 if the read is local.
        """
        rows = self.over(store, self.use)  # type: ignore[arg-type]
        rows.at_us = reading
        return rows

    def without_limits(self) -> TableRows:
        """Return the same rows without a limit on tombstones."""
        return TableRows(self.store, self.table, self.use, NO_BOUNDS, self.keys)

    # Writing

    def apply(self, mutation: Mutation, now_s: int) -> Wait | None:
        """Merge a mutation into the store, all or nothing.

        Args:
            now_s: this node's time, seconds: what tombstones age from.
        Returns:
            None: it is applied. Wait: nothing was; fetch the key and call again.
        Raises:
            Overloaded, StoreReadOnly: from the store.
        """
        if apply_plain(self.store, self.use, [mutation], now_s):
            return None
        return apply_all(self.store, ((self.use, mutation),), now_s)

    def watch(self) -> TombstoneWatch:
        """Return a counter of tombstones, to be shared by all streams of one read."""
        return TombstoneWatch(self._tombstones)

    # Reading one row

    def get_row(self, position: bytes, clustering_key: bytes, now_s: int) -> LiveRow | Wait | None:
        """One row, None when nothing in it is live.

        Args:
            clustering_key: ``keys.clustering(values)``; b"" where the table has no clustering columns.
            now_s: as of when, seconds.
        Raises:
            TooManyTombstones: the row has too many dead elements.
        """
        if self.is_multicell:
            return finish(self.getting_group(position, clustering_key, now_s, self.watch()))
        partition = LivePartition(self.keys, position)
        if (wait := self._read_header(partition, now_s)) is not None:
            return wait
        shadowed = self._shadowed(partition, clustering_key)
        key = b"%b%b\x40%b" % (self._incarnation, position, clustering_key)
        record = self._get(DATA, key)
        if record is None:
            return None
        if isinstance(record, Later):
            return Wait(key)
        return resolve_record(partition, clustering_key, record, shadowed, now_s, self._known)

    def maybe_deleted(self, positions: list[bytes]) -> list[int]:
        """Return the indexes of the partitions that may have a deletion above their rows."""
        if not self.use.has_headers:
            return []
        keys = [self._incarnation + position + HEADER_BYTE for position in positions]
        headers = self.store.get_all(DATA, keys, limits.CHUNK_BYTES_MAX)
        return [at for at in range(len(keys)) if at >= len(headers) or may_delete(headers[at])]

    def resolve(self, position: bytes, clustering_key: bytes, record: bytes, now_s: int) -> LiveRow | None:
        """Resolve a row that consists of this one record; return None if it isn't live."""
        partition = LivePartition(self.keys, position)
        return resolve_record(partition, clustering_key, record, NEVER, now_s, self._known)

    def getting_group(
        self, position: bytes, clustering_key: bytes, now_s: int, watch: TombstoneWatch
    ) -> SlicedWork[LiveRow | Wait | None]:
        """``get_row`` of a table with multicell columns, in slices."""
        partition = LivePartition(self.keys, position, watch)
        if (wait := self._read_header(partition, now_s)) is not None:
            return wait
        slices = ((clustering_key, clustering_key + LAST),)
        for row in self._groups(partition, slices, False, now_s, RESOLVED_AT_ONCE):
            if not isinstance(row, Pause):
                return row
            yield limits.SLICE_UNITS_MAX
        return None

    def get_partition(self, position: bytes, now_s: int) -> LivePartition | Wait:
        """The partition with its static row, without rows.

        Raises:
            TooManyTombstones: the static row has too many dead elements.
        """
        watch = self.watch() if self._static_multicell else UNWATCHED
        partition = LivePartition(self.keys, position, watch)
        return self._read_header(partition, now_s) or partition

    def get_shards(
        self, position: bytes, clustering_key: bytes | None, now_s: int
    ) -> dict[int, bytes] | Wait:
        """The shards of a row's (None: the static row's) live counters by column id, for ``counter.increment``."""
        shadowed = self.deleted_above(position, clustering_key, now_s)
        if isinstance(shadowed, Wait):
            return shadowed
        if clustering_key is None:
            key = self._incarnation + position + HEADER_BYTE
        else:
            key = self.keys.row_key(position, clustering_key)
        record = self._get(DATA, key)
        if record is None:
            return {}
        if isinstance(record, Later):
            return Wait(key)
        row = decode_header(record).static if clustering_key is None else decode_row(record)
        return live_shards(row, shadowed)

    def deleted_above(self, position: bytes, clustering_key: bytes | None, now_s: int) -> int | Wait:
        """Timestamp of the newest deletion of a row's (None: the static row's) partition, or of a range with it."""
        partition = LivePartition(self.keys, position)
        if (wait := self._read_header(partition, now_s)) is not None:
            return wait
        return partition.deleted if clustering_key is None else self._shadowed(partition, clustering_key)

    def _shadowed(self, partition: LivePartition, clustering_key: bytes) -> int:
        """Timestamp of the newest deletion above a row."""
        if not partition.has_ranges:
            return partition.deleted
        base = self._incarnation + partition.position + RANGE_TOMBSTONE_BYTE
        return max(partition.deleted, covering(self.store, base, clustering_key))

    # Headers

    def _read_header(self, partition: LivePartition, now_s: int, *, blocks: bool = False) -> Wait | None:
        """Fill in a partition from its header and its static elements.

        Args:
            blocks: wait for the disk if the header isn't in memory; for streams, which can't return ``Wait``.
        """
        if not self.use.has_headers:
            return None
        key = self._incarnation + partition.position + HEADER_BYTE
        record = self._get(DATA, key)
        if isinstance(record, Later):
            if not blocks:
                return Wait(key)
            record = value_of(self.store, DATA, key)
        if record is not None or self._static_multicell:
            elements = self._static_elements(partition.position)
            open_partition(partition, record, elements, now_s, self._known)
        return None

    def _static_elements(self, position: bytes) -> list[StoredElement]:
        if not self._static_multicell:
            return []
        base = self._incarnation + position + STATIC_ELEMENT_BYTE
        size = len(base)
        return [
            (_COLUMN.unpack_from(key, size)[0], key[size + 2 :], record)
            for key, record in self.store.scan(DATA, base, base + LAST)
        ]

    # Reading many rows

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
    ) -> Iterator[LiveRow | Pause]:
        """The live rows of one partition in clustering order, or in reverse.

        Args:
            slices: in order and without overlaps (``records.keys.slice``, ``keys.tuple_slices``, ``union``), also when
                reversed; for a next page ``after_row(slices, last clustering key, reverse)``.
            static_alone: give the static row where it is live and no row is: a row whose ``clustering_key`` is None
                and that has no cells, but ``row.partition.static``.
            pause_every: give PAUSE after so many stored keys, a slice counting as one; 0 never.
            watch: who counts tombstones; None: this stream by itself.
            copying: lets the stream yield ``CopiedRows`` (``storage.read.runs``). The reader never sets
                ``partition.done``.
        Raises:
            TooManyTombstones: while iterating.
        """
        if pause_every and self.is_held_up:
            # Before the header, so that a short read sees one moment of its partition.
            yield PAUSE
        partition = LivePartition(self.keys, position, watch or self.watch())
        self._read_header(partition, now_s, blocks=True)
        any_row = False
        if self.is_multicell:
            stream = self._groups(partition, slices, reverse, now_s, pause_every)
        else:
            stream = self._plain_rows(partition, slices, reverse, now_s, pause_every, copying)
        for row in stream:
            if row is not PAUSE:
                any_row = True
            yield row
            if partition.done:
                return
        if static_alone and not any_row and partition.static is not None:
            yield LiveRow(partition, None, None, {})

    def pairs_in(self, start: bytes, end: bytes, reverse: bool, wanted: int) -> Pairs:
        """Scan keys of one partition, of which the reader wants about so many; with 0 it bypasses the row cache."""
        if self._scan_slice is None or wanted <= 0:
            return self.store.scan(DATA, start, end, reverse=reverse)
        return self._scan_slice(start, end, reverse, wanted)

    def _ranges(
        self, partition: LivePartition, start: bytes, end: bytes, reverse: bool
    ) -> RangeCursor | None:
        if not partition.has_ranges:
            return None
        base = self._incarnation + partition.position + RANGE_TOMBSTONE_BYTE
        fragments = _met(partition, overlapping(self.store, base, start, end))
        return RangeCursor(list(fragments)[::-1] if reverse else fragments, reverse)

    def _plain_rows(
        self,
        partition: LivePartition,
        slices: Sequence[Slice],
        reverse: bool,
        now_s: int,
        pause_every: int,
        copying: CopySettings | None,
    ) -> Iterator[LiveRow | Pause]:
        """The live rows of slices in a table without multicell columns."""
        base = self._incarnation + partition.position + ROW_BYTE
        size = len(base)
        shadowed = deleted = partition.deleted
        known = self._known
        pause_in = pause_every
        for start, end in reversed(slices) if reverse else slices:
            ranges = self._ranges(partition, start, end, reverse)
            wanted = 0 if copying is None or len(slices) > 1 else copying.wanted
            pairs = self.pairs_in(base + start, base + end, reverse, wanted)
            if copying is not None and ranges is None:
                view = ScanView(self.keys, known, False, now_s, ALL_ROWS, False, UNWATCHED)
                pause_in = yield from copied_rows(pairs, view, copying, partition, pause_every, pause_in)
                pairs = iter(())
            for key, record in pairs:
                clustering_key = key[size:]
                if ranges is not None:
                    shadowed = max(deleted, ranges.covering(clustering_key))
                row = resolve_record(partition, clustering_key, record, shadowed, now_s, known)
                if row is not None:
                    yield row
                pause_in -= 1
                if pause_every and pause_in <= 0:
                    pause_in = pause_every
                    yield PAUSE
            # Another slice costs a seek, and may have no key at which to pause.
            pause_in -= 1
            if pause_every and pause_in <= 0:
                pause_in = pause_every
                yield PAUSE

    def _groups(
        self,
        partition: LivePartition,
        slices: Sequence[Slice],
        reverse: bool,
        now_s: int,
        pause_every: int,
    ) -> Iterator[LiveRow | Pause]:
        """The live rows of slices in a table with multicell columns: a row's keys are one run."""
        base = self._incarnation + partition.position + ROW_BYTE
        size = len(base)
        clustering_end = self.keys.clustering_end
        pause_in = pause_every
        for start, end in reversed(slices) if reverse else slices:
            ranges = self._ranges(partition, start, end, reverse)
            shadowed = deleted = partition.deleted
            clustering_key: bytes | None = None
            row_prefix = b""
            at = 0
            record: bytes | None = None
            elements: list[StoredElement] = []
            pairs = self.store.scan(DATA, base + start, base + end, reverse=reverse)
            for key, value in chain(pairs, _END_OF_SLICE):
                if (
                    clustering_key is None
                    or not key.startswith(row_prefix)
                    or key[at : at + 1] > ELEMENT_MARK_BYTE
                ):
                    if clustering_key is not None:
                        if reverse:
                            elements.reverse()
                        if ranges is not None:
                            shadowed = max(deleted, ranges.covering(clustering_key))
                        group = partition, clustering_key, record, elements, shadowed, now_s, self._known
                        if pause_every and len(elements) > RESOLVED_AT_ONCE:
                            row = yield from _with_pauses(resolving_group(*group))
                        else:
                            row = resolve_group(*group)
                        if row is not None:
                            yield row
                    if not key:
                        break
                    if pause_every and pause_in <= 0:
                        pause_in = pause_every
                        yield PAUSE
                    record = None
                    elements = []
                    row_end = clustering_end(key, size)
                    row_prefix = key[:row_end]
                    clustering_key = key[size:row_end]
                at = len(row_prefix)
                if len(key) == at:
                    record = value
                else:
                    elements.append((_COLUMN.unpack_from(key, at + 1)[0], key[at + 3 :], value))
                    if pause_every and pause_in <= 0:
                        pause_in = pause_every
                        yield PAUSE
                pause_in -= 1
            pause_in -= 1
            if pause_every and pause_in <= 0:
                pause_in = pause_every
                yield PAUSE

    # Reading many partitions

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
        """The live rows of the partitions in [start, end), in order of position and then of clustering.

        ``row.partition`` is another object where the next partition begins.

        Args:
            start, end: bounds (``token_start``, ``token_end``, ``next_position``) or positions; end None is the end
                of the table.
            slices: the rows wanted of every partition, in order and without overlaps.
            resume_after: go on after this clustering key in the partition whose position is ``start``.
            static_alone: as for ``read``, in each partition but the one that is resumed.
            pause_every: give PAUSE after so many stored keys; 0 never.
            watch, copying: as for ``read``.
        Raises:
            TooManyTombstones: while iterating.
        """
        if pause_every and self.is_held_up:
            yield PAUSE
        watch = watch or self.watch()
        key = self._incarnation + start
        stop = self.keys.end if end is None else self._incarnation + end
        view = ScanView(self.keys, self._known, self.is_multicell, now_s, slices, static_alone, watch)
        plain = tuple(slices) == ALL_ROWS and not self.is_multicell
        if plain and resume_after is not None:
            if self.use.has_headers and next(self.store.scan(DATA, key, key + ROW_BYTE), None) is not None:
                yield from scan_partitions(self.store, view, key, key + LAST, resume_after, pause_every)
                key += LAST
            else:
                key += ROW_BYTE + resume_after + LAST
            resume_after = None
        if plain and copying is not None:
            yield from copied_rows(
                self.store.scan(DATA, key, stop), view, copying, None, pause_every, pause_every
            )
            return
        if plain:
            key = yield from scan_plain(self.store, self.use, view, key, stop, pause_every)
        if key < stop:
            yield from scan_partitions(self.store, view, key, stop, resume_after, pause_every)


def may_delete(header: bytes | None | Later) -> bool:
    """Whether a header, as the store gives it, isn't known to delete nothing."""
    return bool(header[1] & ~HEADER_STATIC) if isinstance(header, bytes) else header is not None


def _with_pauses(work: SlicedWork[LiveRow | None]) -> Generator[Pause, None, LiveRow | None]:
    """Run sliced work as part of a stream: yield PAUSE after each slice."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]
        yield PAUSE


def _met(partition: LivePartition, fragments: Iterator[Fragment]) -> Iterator[Fragment]:
    """The fragments, each counted as it is met."""
    for fragment in fragments:
        partition.met(1)
        yield fragment
