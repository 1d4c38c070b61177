"""A SELECT compiled: once for each prepared statement, then bound to the values of each execution.

``bind`` gives a ``ReadCommand``: what to read (partitions one by one, or a range of positions), which slices of their
rows, what each row must pass, and how rows become result rows. It knows nothing of stores or replicas; the
coordinator carries it out, page by page.

A SELECT of one row by its whole key makes no command at all: its recipe, or else ``point.key``, gives the position and
the clustering key, and ``point.encode`` the result row.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from ourodb.base.limits import LARGE_REQUEST_BYTES
from ourodb.base.observe.metrics import Tally
from ourodb.cql.schema.model import Column, Table
from ourodb.cql.syntax import ast
from ourodb.cql.types import native
from ourodb.cql.types.composite import UserType
from ourodb.cql.types.ordered import NULL_BYTES
from ourodb.cql.types.vector import VectorType
from ourodb.cql.wire.columns import RowsMetadata
from ourodb.cql.wire.primitives import UnsetType, Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import BoundTerm, ColumnSpec, Constant, Context, required
from ourodb.query.analysis.restrictions.filters import CellTest, RowTest
from ourodb.query.analysis.restrictions.keys import PositionRange, key_values
from ourodb.query.analysis.restrictions.statement import Restrictions
from ourodb.query.analysis.select import CheckedSelect, NearestTo
from ourodb.query.analysis.selection.selectable import NewGroup, RowFunction
from ourodb.query.plan.moment import Moment
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.recipe import Recipe
from ourodb.query.plan.recipe_builder import recipe_of_read
from ourodb.query.plan.row_encoding import EncodeRow, compile_columns, compile_values
from ourodb.storage.indexes.nearest import Nearest
from ourodb.storage.indexes.search import Probe
from ourodb.storage.indexes.vectors import comparer, is_comparable, similarity_of
from ourodb.storage.read.resolve import may_have_elements
from ourodb.storage.read.row import LiveRow
from ourodb.storage.read.row_copier import RowCopier
from ourodb.storage.read.runs import ColumnTest, copier_of
from ourodb.storage.records.keys import ALL_ROWS, Slice, TableKeys

UNLIMITED = (1 << 31) - 1
"""Rows, where there is no limit: as in Cassandra no result is longer."""

HASH_BYTES = 8

NEAREST_MAX = 1000
"""Rows of a query for the nearest vectors."""

_DOUBLE = struct.Struct(">d")

SortKey: TypeAlias = Callable[[LiveRow], bytes]
"""The key by which a row is sorted."""

SORTS_LAST = b"\xff"
"""The key of a row that has no vector that can be compared."""


def _by_clustering(columns: Sequence[tuple[Column, bool]]) -> SortKey:
    """Order rows of several partitions by (column, descending): ORDER BY where IN restricts the partition key.

    A partition with only statics has no clustering values, and a compact table's row may lack the last ones. A missing
    value comes first in the table's order, and last in its reverse.
    """
    first, is_descending = columns[0]
    missing = NULL_BYTES if is_descending == first.descending else SORTS_LAST
    encoders = [
        (column.position, column.type.encode_ordered_desc if descending else column.type.encode_ordered)
        for column, descending in columns
    ]

    def key(row: LiveRow) -> bytes:
        values = row.clustering
        return b"".join([encode(values[at]) if at < len(values) else missing for at, encode in encoders])

    return key


def _by_similarity(column: Column, similarity: str, wanted: bytes) -> SortKey:
    """Order rows by how near their vectors are: the nearest first."""
    assert isinstance(column.type, VectorType)
    compare = comparer(similarity, column.type.dimension, wanted)

    def key(row: LiveRow) -> bytes:
        cell = row.cells.get(column.id)
        near = None if cell is None or not cell[0] else compare(cell[0])
        return SORTS_LAST if near is None else native.DOUBLE.encode_ordered_desc(_DOUBLE.pack(near))

    return key


@dataclass(slots=True)
class ReadCommand:
    """One execution of a SELECT; what is the same for all executions is in ``SelectPlan.checked``.

    Attributes:
        positions: the partitions to read, or None for ``range``.
        range: positions to scan; None (and no positions): nothing can be found.
        slices: the rows wanted of each partition, in storage order, none empty.
        static_alone: a partition that has only a static row gives one row.
        tests: what a row must pass.
        encode: a row of the result, where rows aren't grouped.
        groups: for each selector the maker of its states, where rows are grouped.
        group_function: whose value stays the same in a group, beside ``CheckedSelect.group_prefix``; or None.
        one_per_partition: DISTINCT.
        limit, per_partition_limit: of result rows; ``UNLIMITED``.
        page_size: result rows a page, 0 for no paging.
        sort: orders the whole result before it is limited, or None.
        now_s: as of when to read, seconds.
        paging_state: where to go on, still sealed, or None.
        nearest: the vectors that an index is asked for, or None.
        probes: what indexes are asked for, where rows are found by them.
        warnings: for the client, beside those of the plan.
    """

    now_s: int
    paging_state: bytes | None
    page_size: int
    limit: int
    per_partition_limit: int
    range: PositionRange | None
    positions: list[bytes] | None
    slices: Sequence[Slice]
    static_alone: bool
    tests: list[RowTest]
    probes: list[Probe]
    one_per_partition: bool
    group_function: RowFunction | None
    groups: list[NewGroup] | None = None
    encode: EncodeRow | None = None
    sort: SortKey | None = None
    nearest: Nearest | None = None
    warnings: Sequence[str] = ()


class PointPlan:
    """The read of one row by its whole key.

    Attributes:
        encode: the result row.
    """

    __slots__ = ("_clustering", "_restrictions", "encode")

    def __init__(
        self, restrictions: Restrictions, clustering: Sequence[BoundTerm], encode: EncodeRow
    ) -> None:
        self._restrictions = restrictions
        self._clustering = clustering
        self.encode = encode

    def key(self, values: Sequence[Value], options: ExecuteOptions) -> tuple[bytes, bytes]:
        """Return the row's position and clustering key."""
        restrictions = self._restrictions
        assert restrictions.position is not None
        found = key_values(restrictions.table.clustering, self._clustering, values, options)
        return restrictions.position(values, options), restrictions.keys.clustering(found) if found else b""


class SelectPlan:
    """A compiled SELECT.

    Attributes:
        table: as it was when the plan was made; the plan is valid while the schema still holds this very object.
        variables: the bind markers.
        partition_key_indexes: the markers that make up the partition key; () when it isn't wholly bound.
        specs: the result's columns.
        may_change: a schema change can alter these columns, because of ``*`` or user types.
        warnings: for the client, at each execution.
        table_hash: a hash of the table's name and key types; paging states with another one are refused.
        point: the fast path to one row, or None.
        recipe: finds that row's key in an EXECUTE, or None.
        slice_recipe: finds the partition in an EXECUTE that reads slices of just one (``query.session.slices``), or
            None.
        slice_debt: grows with each slice that was read in vain, and falls with each request (``query.session.slices``).
        record_bytes: the mean size of the rows that its bundles have fetched lately.
        encode: makes a result row, if that has only plain columns; else None.
        is_long: the text is long, so it may name thousands of keys.
        called: the user-defined functions that it calls.
        tally: counts its executions; the session sets it.
    """

    __slots__ = (
        "_as_of",
        "_copier",
        "_is_copier_due",
        "_metadata",
        "called",
        "checked",
        "encode",
        "is_long",
        "keys",
        "may_change",
        "partition_key_indexes",
        "point",
        "recipe",
        "record_bytes",
        "slice_debt",
        "slice_recipe",
        "specs",
        "table",
        "table_hash",
        "tally",
        "text",
        "variables",
        "warnings",
    )
    tally: Tally

    def __init__(
        self,
        statement: ast.Select,
        table: Table,
        keys: TableKeys,
        context: Context,
        text: str,
        then: Table | None = None,
    ) -> None:
        """
        Args:
            keys: of the table.
            text: of the statement.
            then: the table with the columns that it had at the moment of AS OF; None: those that it has.
        Raises:
            InvalidRequest: the statement doesn't fit the table; with Cassandra's text.
        """
        self.table = table
        self.keys = keys
        self.checked = CheckedSelect(statement, then or table, keys, context)
        self._as_of = None if statement.as_of is None else Moment(statement.as_of, table, context)
        self.variables = context.bound_variables()
        self.called = context.called
        self.partition_key_indexes = context.partition_key_indexes(table)
        clause = self.checked.clause
        self.specs: list[ColumnSpec] = clause.specs
        self.may_change = clause.is_wildcard or any(spec.type.has(UserType) for spec in clause.specs)
        self.text = text
        self.table_hash = _hash(f"{table.keyspace}.{table.name}\0{_key_types(table)}")
        self.is_long = len(text) > LARGE_REQUEST_BYTES
        self._metadata: dict[int, RowsMetadata] = {}
        self.encode = None if clause.plain is None else compile_columns(clause.plain)
        self._copier: RowCopier | None = None
        # At another moment only a table that has dropped a column may have had others.
        self._is_copier_due = self._as_of is None or not table.dropped
        self.warnings = _aggregation_warnings(self.checked)
        self.point = None if self._as_of is not None or table.view_of else self._point()
        self.recipe = self._recipe()
        self.slice_recipe = self._slice_recipe()
        self.slice_debt = 0
        self.record_bytes = 0

    @property
    def copier(self) -> RowCopier | None:
        """What copies stored rows to result rows, or to the columns of aggregates; None if they must be resolved."""
        if self._is_copier_due:
            self._is_copier_due = False
            self._copier = self._new_copier(())
        return self._copier

    def copier_with(self, tests: list[RowTest]) -> RowCopier | None:
        """Return a ``copier`` of the rows that pass these tests."""
        if not tests or self.copier is None:
            return self.copier
        of_cells = [
            (one.column, one.passes, one.orders, one.value) for one in tests if isinstance(one, CellTest)
        ]
        return self._new_copier(of_cells) if len(of_cells) == len(tests) else None

    def _new_copier(self, tests: Sequence[ColumnTest]) -> RowCopier | None:
        checked, clause = self.checked, self.checked.clause
        if not checked.is_aggregate:
            return None if clause.plain is None else copier_of(clause.plain, self.keys, tests)
        # The result has to be one row of built-in aggregates of plain columns.
        if (
            checked.group_prefix >= 0
            or self.called
            or any(each.aggregated is None for each in clause.selectables)
        ):
            return None
        return copier_of(clause.columns, self.keys, tests)

    def metadata(self, version: int) -> RowsMetadata:
        """Return the result's metadata for a protocol version."""
        found = self._metadata.get(version)
        if found is None:
            found = self._metadata[version] = RowsMetadata([spec.wire() for spec in self.specs], version)
        return found

    def bind(self, values: Sequence[Value], options: ExecuteOptions) -> ReadCommand:
        """The command with these values.

        Raises:
            InvalidRequest: a value is missing or wrong.
        """
        checked = self.checked
        restrictions, function = checked.restrictions, checked.group_function
        command = ReadCommand(
            now_s=options.now_s,
            paging_state=options.paging_state,
            page_size=max(options.page_size, 0),
            limit=bind_limit(checked.limit, values, options),
            per_partition_limit=bind_limit(checked.per_partition_limit, values, options),
            range=restrictions.position_range(values, options) if restrictions.is_range else None,
            positions=None if restrictions.is_range else restrictions.positions(values, options),
            slices=_or_all(restrictions.slices(values, options)),
            static_alone=not restrictions.has_clustering and not restrictions.has_regular,
            tests=restrictions.row_tests(values, options),
            probes=restrictions.probes(values, options),
            one_per_partition=checked.is_distinct,
            group_function=None if function is None else function.bind(values, options),
        )
        if checked.is_aggregate:
            command.groups = [each.group(values, options) for each in checked.clause.selectables]
            if checked.group_prefix < 0:
                # LIMIT counts result rows, of which there is just one.
                command.limit = UNLIMITED
        else:
            command.encode = self.encode or compile_values(
                [each.bind(values, options) for each in checked.clause.selectables]
            )
        if checked.nearest is not None:
            self._bind_nearest(checked.nearest, command, values, options)
        if checked.sort_columns:
            is_paged = 0 < command.page_size < command.limit and not checked.is_aggregate
            if is_paged or command.paging_state is not None:
                raise InvalidRequest(
                    "Cannot page queries with both ORDER BY and a IN restriction on the partition key; you must "
                    "either remove the ORDER BY or the IN and sort client side, or disable paging for this query"
                )
            command.sort = _by_clustering(checked.sort_columns)
        return command

    def _bind_nearest(
        self,
        wanted: NearestTo,
        command: ReadCommand,
        values: Sequence[Value],
        options: ExecuteOptions,
    ) -> None:
        """Source: ``SelectStatement.getRangeCommand``, ``StorageAttachedIndex``."""
        value = wanted.term.evaluate(values, options)
        vector = required(value, "Unsupported {} value for column {}", wanted.column.name)
        similarity = similarity_of(wanted.index)
        assert isinstance(wanted.column.type, VectorType)
        if not is_comparable(similarity, struct.unpack(f">{wanted.column.type.dimension}f", vector)):
            raise InvalidRequest(
                f"No vector is near to {wanted.column.type.literal(vector)}, as {similarity} compares them"
            )
        if command.limit > NEAREST_MAX:
            if command.limit == UNLIMITED:
                raise InvalidRequest(
                    "Top-K queries must have a limit specified and the limit must be less than the query page size"
                )
            raise InvalidRequest(
                f"Use of ANN OF in an ORDER BY clause requires a LIMIT that is not greater than {NEAREST_MAX}. "
                f"LIMIT was {command.limit}"
            )
        command.sort = _by_similarity(wanted.column, similarity, vector)
        command.nearest = Nearest(wanted.index.incarnation, vector, command.limit)
        if 0 < command.page_size < command.limit:
            size, limit = command.page_size, command.limit
            warning = (
                f"Top-K queries do not support paging and the page size is set to {size}, which is less than LIMIT "
                f"{limit}. The page size has been set to {limit} to match the LIMIT."
            )
            command.warnings = [warning]
        command.page_size = 0

    def at_us(self, values: Sequence[Value], options: ExecuteOptions) -> int:
        """Return the time of AS OF, in microseconds since the epoch; 0 without AS OF.

        Raises:
            InvalidRequest: the value isn't a time, or is in the future.
        """
        return 0 if self._as_of is None else self._as_of.at_us(values, options)

    @property
    def names_moment(self) -> bool:
        """Whether it has AS OF."""
        return self._as_of is not None

    @property
    def is_of_many(self) -> bool:
        """Whether it may be about several partitions."""
        restrictions = self.checked.restrictions
        return restrictions.is_range or restrictions.partition_key_has_in or bool(self.table.view_of)

    def _recipe(self) -> Recipe | None:
        if self.point is None or not self.variables or self.table.virtual or may_have_elements(self.table):
            return None
        partition, clustering = (
            self.checked.restrictions.partition_terms,
            self.checked.restrictions.clustering_terms,
        )
        if partition is None or clustering is None:
            return None
        return recipe_of_read(self.keys, len(self.variables), partition, clustering)

    def _slice_recipe(self) -> Recipe | None:
        checked, restrictions = self.checked, self.checked.restrictions
        partition = restrictions.partition_terms
        if self.point is not None or self.encode is None or partition is None or not self.variables:
            return None
        if self.table.virtual or self.table.view_of or self.names_moment or self.called or self.is_long:
            return None
        if restrictions.needs_filtering or restrictions.uses_index or restrictions.is_range:
            return None
        if restrictions.token is not None or checked.per_partition_limit is not None or checked.sort_columns:
            return None
        if checked.is_aggregate or checked.is_distinct or checked.nearest is not None:
            return None
        return recipe_of_read(self.keys, len(self.variables), partition, ())

    def _point(self) -> PointPlan | None:
        checked = self.checked
        restrictions = checked.restrictions
        if (
            self.encode is None
            or not restrictions.names_one_row
            or restrictions.needs_filtering
            or checked.is_aggregate
            or checked.is_distinct
            or checked.nearest is not None
            or not _is_harmless_limit(checked.limit)
            or not _is_harmless_limit(checked.per_partition_limit)
        ):
            return None
        terms = restrictions.clustering_terms
        return None if terms is None else PointPlan(restrictions, terms, self.encode)


def _or_all(slices: Sequence[Slice] | None) -> Sequence[Slice]:
    return ALL_ROWS if slices is None else slices


def _hash(text: str) -> bytes:
    return hashlib.blake2s(text.encode(), digest_size=HASH_BYTES).digest()


def _key_types(table: Table) -> str:
    """Describe the key columns' types and order, which is all that decoding a paging position needs."""
    partition = ", ".join(column.type.cql_name for column in table.partition_key)
    clustering = [f"{column.type.cql_name}{' DESC' * column.descending}" for column in table.clustering]
    return f"({partition}), {', '.join(clustering)}"


def _is_harmless_limit(limit: BoundTerm | None) -> bool:
    """Whether the limit always allows at least one row."""
    return limit is None or (isinstance(limit, Constant) and _positive(limit.value))


def _positive(value: bytes | None) -> bool:
    return value is not None and int.from_bytes(value, "big", signed=True) > 0


def bind_limit(limit: BoundTerm | None, values: Sequence[Value], options: ExecuteOptions) -> int:
    if limit is None:
        return UNLIMITED
    try:
        value = limit.evaluate(values, options)
    except InvalidRequest:
        raise InvalidRequest("Invalid limit value") from None
    if value is None:
        raise InvalidRequest("Invalid null value of limit")
    if isinstance(value, UnsetType):
        return UNLIMITED
    if not value:
        raise InvalidRequest("Invalid limit value")
    found = int.from_bytes(value, "big", signed=True)
    if found <= 0:
        raise InvalidRequest("LIMIT must be strictly positive")
    return found


def _aggregation_warnings(checked: CheckedSelect) -> list[str]:
    if not checked.is_aggregate:
        return []
    restrictions = checked.restrictions
    if restrictions.is_range and not restrictions.partition and restrictions.token is None:
        return ["Aggregation query used without partition key"]
    if restrictions.partition_key_has_in:
        return ["Aggregation query used on multiple partition keys (IN restriction)"]
    return []
