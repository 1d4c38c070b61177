"""INSERT, UPDATE and DELETE, compiled: bound values in, mutations out.

A ``ModificationPlan`` adds its statement's writes to ``Changes``, which collects the mutations of one request: one for
each partition, however many statements of a batch touch it. The commonest statement, one row of simple columns, has a
``recipe``, which makes its mutation by joining bytes.

Only ``Changes.spelling`` reads the store. A statement that needs the current row (a list index, a sum) says so
(``reads``), and the code that executes it supplies the row.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Container, Sequence
from typing import TypeAlias

from ourodb.base import limits
from ourodb.base.observe.metrics import Tally
from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork, finish
from ourodb.cql.schema.model import ColumnKind, Table
from ourodb.cql.types import ListType
from ourodb.cql.wire.columns import RowsMetadata
from ourodb.cql.wire.primitives import UnsetType, Value
from ourodb.errors import InvalidRequest, StoreError
from ourodb.query.analysis.bound import BoundTerm, ColumnSpec, Context
from ourodb.query.analysis.modifications import Modification, ModificationKind
from ourodb.query.analysis.operations import CellIds, UpdateParameters
from ourodb.query.analysis.restrictions.keys import check_key_length, check_partition_key, key_values
from ourodb.query.plan.indexed_values import check_indexed_values
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.recipe_builder import recipe_of_condition, recipe_of_write
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.chunk import merge_partitions
from ourodb.storage.read.row import LiveRow
from ourodb.storage.records.keys import LAST, Slice, TableKeys
from ourodb.storage.records.merge import merge
from ourodb.storage.records.mutation import CounterDelta, Mutation, MutationBuilder, RowBuilder
from ourodb.storage.records.record import NEVER, decode_row

_INT = struct.Struct(">i")
_LONG = struct.Struct(">q")

ReadRow: TypeAlias = Callable[[TableKeys, bytes, bytes | None], LiveRow | None]
"""(keys, position, clustering key or None for the static row) to the live row as it is."""


class Changes:
    """What one request changes, gathered over its statements.

    Attributes:
        counters: increments, in order.
        warnings: for the client.
    """

    __slots__ = (
        "_builders",
        "_bytes",
        "_in_order",
        "_made",
        "_ordered",
        "_rows",
        "_store",
        "counters",
        "warnings",
    )

    def __init__(
        self, *, in_order: bool = False, ordered: Container[bytes] = (), store: Store | None = None
    ) -> None:
        """Start with no changes.

        Args:
            in_order: later statements win over earlier ones; see ``MutationBuilder``.
            ordered: the tables in which they always do, by ``TableKeys.incarnation``.
            store: this node's, for ``spelling``.
        """
        self._store = store
        self._in_order = in_order
        self._ordered = ordered
        self._builders: dict[tuple[bytes, bytes], MutationBuilder] = {}
        self._made: dict[tuple[bytes, bytes], tuple[Mutation, dict[bytes, bytes], TableKeys]] = {}
        """What recipes made: for each partition its first mutation, the merged records of all, and its table."""
        self._rows = self._bytes = 0
        """The rows that the statements' IN lists have multiplied to."""
        self.counters: list[CounterDelta] = []
        self.warnings: list[str] = []

    def check_room(self, rows: int, size: int = 0) -> None:
        """Called before a statement adds so many rows more, of so many bytes.

        Raises:
            InvalidRequest: they are too many, or too large, for one request.
        """
        if rows == 1:
            # What requests hold is bounded by their length; it is by lists that they grow.
            return
        self._rows += rows
        self._bytes += size
        if self._rows > limits.ROWS_PER_MODIFICATION_MAX:
            raise InvalidRequest(
                f"The IN restrictions of this request multiply to {self._rows} rows; "
                f"at most {limits.ROWS_PER_MODIFICATION_MAX} are allowed"
            )
        if self._bytes > limits.MODIFICATION_BYTES_MAX:
            raise InvalidRequest(
                f"The IN restrictions of this request multiply its values to {self._bytes} bytes; "
                f"at most {limits.MODIFICATION_BYTES_MAX} are allowed"
            )

    def partition(self, keys: TableKeys, position: bytes, timestamp: int, now_s: int) -> MutationBuilder:
        """The builder of a partition, set to this timestamp."""
        builder = self._builders.get((keys.incarnation, position))
        if builder is None:
            in_order = self._in_order or keys.incarnation in self._ordered
            builder = MutationBuilder(keys, position, timestamp, now_s, in_order=in_order)
            self._builders[keys.incarnation, position] = builder
        builder.stamp.timestamp = timestamp
        builder.stamp.now_s = now_s
        return builder

    def spelling(self, keys: TableKeys, position: bytes, clustering: tuple[bytes, ...]) -> tuple[bytes, ...]:
        """Return a row's clustering values as this node has them in memory; else the given ones.

        A row that was written as 2.50 stays so when a statement names it 2.5, as in Cassandra. Replicas can't decide
        that, since they have to agree whichever write arrives first: they keep the spelling of the newest.
        """
        key = keys.clustering(clustering)
        try:
            record = None if self._store is None else self._store.get(DATA, keys.row_key(position, key))
        except StoreError:
            # Other replicas can still take the write.
            return clustering
        if not isinstance(record, bytes):
            return clustering
        return decode_row(record).raw_clustering or keys.canonical_clustering(key)

    def add(self, keys: TableKeys, mutation: Mutation) -> None:
        """Add what a recipe made of a statement: one record."""
        ((suffix, record),) = mutation.writes
        made = self._made.get((keys.incarnation, mutation.position))
        if made is None:
            self._made[keys.incarnation, mutation.position] = mutation, {suffix: record}, keys
            return
        records = made[1]
        known = records.get(suffix)
        records[suffix] = record if known is None else merge(known, record)

    def mutations(self) -> list[Mutation]:
        """One for each partition that something was added to."""
        return finish(self.building())

    def building(self) -> SlicedWork[list[Mutation]]:
        """``mutations``, in slices."""
        found: list[Mutation] = []
        made = self._made
        for named, builder in self._builders.items():
            mutation = yield from builder.building()
            if mutation is not None:
                if named in made:
                    other, records, _ = made.pop(named)
                    other.writes = sorted(records.items())
                    mutation = merge_partitions((mutation, other))
                if builder.keys.table.indexes or builder.keys.table.views:
                    check_indexed_values(builder.keys, mutation)
                found.append(mutation)
        units = 0
        for mutation, records, keys in made.values():
            mutation.writes = sorted(records.items())
            if keys.table.indexes or keys.table.views:
                check_indexed_values(keys, mutation)
            found.append(mutation)
            units += 1 + len(records) // 8
            if units >= limits.STEP_UNITS:
                yield units
                units = 0
        return found


class ModificationPlan:
    """One statement, ready to run any number of times.

    Attributes:
        variables: its bind markers.
        partition_key_indexes: which of them make up the partition key; () when not all are markers.
        warnings: for the client that prepares or runs it.
        called: functions of users.
        reads: some operation needs the row as it was.
        changes_lists: their elements may be added or removed, twice if it is carried out twice.
        wishes: its USING TIMESTAMP only says where it stands among the statements of a batch: a leader gives the time.
        recipe: of a plain row, or None.
        recipe_if_applied: of the row that it writes if its conditions hold, or None.
        condition_recipe: finds the partition of a statement with conditions, or None.
        increments: the recipe of an update of one row's counters, or None. Its mutations are never stored.
        source: the text, and the keyspace for names that have none, of which a leader makes the same plan. In a batch
            that is one text, only the first statement has it, and stands for all.
        tally: counts its executions; set by the code that runs it for clients.
    """

    __slots__ = (
        "called",
        "changes_lists",
        "condition_recipe",
        "increments",
        "keys",
        "modification",
        "partition_key_indexes",
        "reads",
        "recipe",
        "recipe_if_applied",
        "source",
        "table",
        "tally",
        "variables",
        "warnings",
        "wishes",
    )
    tally: Tally

    def __init__(self, modification: Modification, keys: TableKeys, context: Context) -> None:
        self.modification = modification
        self.table: Table = modification.table
        self.keys = keys
        self.variables: Sequence[ColumnSpec] = context.bound_variables()
        self.partition_key_indexes = context.partition_key_indexes(self.table)
        self.warnings: Sequence[str] = ()
        self.called = context.called
        self.source: tuple[str, str | None] | None = None
        self.reads = any(operation.reads for operation in modification.operations)
        self.changes_lists = any(
            isinstance(operation.column.type, ListType) and operation.column.type.is_multicell
            for operation in modification.operations
        )
        keyspace = context.schema.keyspaces.get(self.table.keyspace)
        has_leaders = keyspace is not None and keyspace.has_leaders
        self.wishes = modification.timestamp is not None and has_leaders
        recipe = None if self.wishes else recipe_of_write(modification, keys, len(self.variables))
        self.recipe = None if modification.is_conditional or self.table.is_counter else recipe
        self.recipe_if_applied = recipe if modification.is_conditional else None
        self.condition_recipe = (
            None if self.called else recipe_of_condition(modification, keys, len(self.variables))
        )
        counts = self.table.is_counter and modification.kind is ModificationKind.UPDATE and not has_leaders
        self.increments = recipe if counts else None

    @property
    def is_conditional(self) -> bool:
        return self.modification.is_conditional

    @property
    def is_counter(self) -> bool:
        return self.table.is_counter

    def metadata(self, version: int) -> RowsMetadata | None:
        """Return None: a modification has no rows, and a conditional one's columns vary by execution."""
        return None

    def timestamp(self, values: Sequence[Value], options: ExecuteOptions) -> int:
        """The timestamp of what it writes: of USING, else of the request."""
        term = self.modification.timestamp
        return options.timestamp_us if term is None else bound_timestamp(term, values, options)

    def ttl(self, values: Sequence[Value], options: ExecuteOptions) -> int:
        """Seconds, 0 for none: of USING, else the table's default."""
        term = self.modification.ttl
        default = self.table.options.default_time_to_live
        if term is None:
            return default
        value = term.evaluate(values, options)
        if value is None:
            return 0
        return default if isinstance(value, UnsetType) else _ttl_value(value)

    def positions(self, values: Sequence[Value], options: ExecuteOptions) -> list[bytes]:
        """Return the positions of the partitions that it writes."""
        restrictions = self.modification.restrictions
        if restrictions is None:
            found = [self.position(values, options)]
        else:
            found = restrictions.positions(values, options)
        only = options.partitions
        return found if only is None else [each for each in found if (self.table.keyspace, each) in only]

    def position(self, values: Sequence[Value], options: ExecuteOptions) -> bytes:
        """The position of the one partition that it is about. Only for plans with ``modification.key``."""
        key = self.modification.key
        assert key is not None
        found = key_values(self.table.partition_key, key.partition, values, options)
        check_partition_key(found)
        return self.keys.position(found)

    def row(self, values: Sequence[Value], options: ExecuteOptions) -> tuple[bytes, ...] | None:
        """The clustering values of the one row that it is about; None for the static row.

        Only for plans with ``modification.key`` or with conditions.
        """
        key = self.modification.key
        if key is None:
            (row,) = self.rows(values, options) or ()
            return row
        if key.clustering is None:
            return None
        found = key_values(self.table.clustering, key.clustering, values, options)
        check_key_length(sum([len(value) for value in found]))
        return found

    def rows(
        self, values: Sequence[Value], options: ExecuteOptions
    ) -> Sequence[tuple[bytes, ...] | None] | None:
        """The clustering values of each row that it names, the same in each partition; None among them is the static
        row. None altogether: it deletes slices, or the partitions.
        """
        if self.modification.key is not None:
            return (self.row(values, options),)
        assert self.modification.restrictions is not None
        found = self.modification.restrictions.clustering_rows(values, options)
        for row in found or ():
            check_key_length(0 if row is None else sum([len(value) for value in row]))
        return found

    def row_slices(self, values: Sequence[Value], options: ExecuteOptions) -> list[Slice]:
        """A slice for each of ``rows``. The static row needs none: it comes with any read of its partition."""
        named = [self.keys.clustering(row) for row in self.rows(values, options) or () if row is not None]
        return [(key, key + LAST) for key in named]

    def add_to(
        self,
        changes: Changes,
        values: Sequence[Value],
        options: ExecuteOptions,
        list_cell_ids: CellIds,
        read_row: ReadRow,
        timestamp: int | None = None,
    ) -> None:
        """Add what the statement changes, at once; see ``adding_to``."""
        finish(self.adding_to(changes, values, options, list_cell_ids, read_row, timestamp))

    def adding_to(
        self,
        changes: Changes,
        values: Sequence[Value],
        options: ExecuteOptions,
        list_cell_ids: CellIds,
        read_row: ReadRow,
        timestamp: int | None = None,
    ) -> SlicedWork[None]:
        """Add what the statement changes, in slices.

        Args:
            timestamp: instead of the statement's own (a batch's, a ballot's).
        Raises:
            InvalidRequest: a value is missing, or wrong.
        """
        modification = self.modification
        at = self.timestamp(values, options) if timestamp is None else timestamp
        if self.wishes and timestamp is None:
            # A leader keeps the distances between the timestamps of a mutation, and they would reach into the past.
            at = options.timestamp_us
        parameters = UpdateParameters(values, options, self.ttl(values, options), list_cell_ids)
        parameters.warnings = changes.warnings
        positions, rows = self.positions(values, options), self.rows(values, options)
        slices: Sequence[Slice] | None = None
        if rows is None:
            assert modification.restrictions is not None
            slices = modification.restrictions.slices(values, options)
        count = len(positions) * len(rows if rows is not None else slices or (None,))
        changes.check_room(count)
        for position in positions:
            builder = changes.partition(self.keys, position, at, options.now_s)
            if rows is None:
                self._delete_slices(builder, slices)
                continue
            for clustering in rows:
                yield from self._changing_row(builder, clustering, parameters, changes, read_row)
                if count > 1:
                    # The others will be as large.
                    changes.check_room(0, count * builder.row_bytes(clustering))
                    count = 1

    def _delete_slices(self, builder: MutationBuilder, slices: Sequence[Slice] | None) -> None:
        if slices is None:
            builder.delete_partition()
            return
        for start, end in slices:
            builder.delete_range(start, end)

    def _changing_row(
        self,
        builder: MutationBuilder,
        clustering: tuple[bytes, ...] | None,
        parameters: UpdateParameters,
        changes: Changes,
        read_row: ReadRow,
    ) -> SlicedWork[None]:
        modification = self.modification
        if self.keys.has_scales and clustering is not None:
            clustering = changes.spelling(self.keys, builder.position, clustering)
        if modification.kind is ModificationKind.DELETE and not modification.operations:
            if self.table.clustering:
                assert clustering is not None
                builder.row(clustering).delete()
            else:
                builder.delete_partition()
            return
        regular: RowBuilder | None = None
        if modification.kind is ModificationKind.INSERT and clustering is not None:
            regular = builder.row(clustering)
            regular.marker(parameters.ttl)
        if self.reads:
            self._read_columns(parameters, builder.position, clustering, read_row)
        for operation in modification.operations:
            static = operation.column.kind is ColumnKind.STATIC
            if static:
                operation.execute(builder.static_row(), parameters)
            else:
                if regular is None:
                    regular = builder.row(clustering or ())
                operation.execute(regular, parameters)
            if parameters.counters:
                where = None if static else clustering
                for column, delta in parameters.counters:
                    changes.counters.append(CounterDelta(self.keys, builder.position, where, column, delta))
                parameters.counters.clear()
            # The value may have been a large collection.
            yield 1

    def _read_columns(
        self,
        parameters: UpdateParameters,
        position: bytes,
        clustering: tuple[bytes, ...] | None,
        read_row: ReadRow,
    ) -> None:
        """Give the parameters the lists and the values that the operations read in one row."""
        parameters.lists, parameters.summed = {}, {}
        for operation in self.modification.operations:
            column = operation.column
            if operation.reads and column.id not in parameters.lists:
                is_static = column.kind is ColumnKind.STATIC
                clustering_key = None if is_static else self.keys.clustering(clustering or ())
                row = read_row(self.keys, position, clustering_key)
                if column.type.is_multicell:
                    elements = () if row is None else row.elements.get(column.id, ())
                    parameters.lists[column.id] = [(path, value) for path, value, *_ in elements]
                else:
                    cell = None if row is None else row.cells.get(column.id)
                    parameters.summed[column.id] = None if cell is None else cell[0]


def bound_timestamp(term: BoundTerm, values: Sequence[Value], options: ExecuteOptions) -> int:
    """The value of USING TIMESTAMP; the request's if it isn't set."""
    value = term.evaluate(values, options)
    if value is None:
        raise InvalidRequest("Invalid null value of timestamp")
    if isinstance(value, UnsetType):
        return options.timestamp_us
    if len(value) != 8:
        raise InvalidRequest("Invalid timestamp value")
    timestamp: int = _LONG.unpack(value)[0]
    if timestamp == NEVER:
        raise InvalidRequest(f"Out of bound timestamp, must be in [{NEVER + 1}, {-NEVER - 1}]")
    return timestamp


def _ttl_value(value: bytes) -> int:
    """A bound USING TTL."""
    if len(value) != 4:
        raise InvalidRequest("Invalid TTL value")
    ttl: int = _INT.unpack(value)[0]
    if ttl < 0:
        raise InvalidRequest(f"A TTL must be greater or equal to 0, but was {ttl}")
    if ttl > limits.TTL_SECONDS_MAX:
        raise InvalidRequest(f"ttl is too large. requested ({ttl}) maximum ({limits.TTL_SECONDS_MAX})")
    return ttl
