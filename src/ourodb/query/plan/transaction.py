"""``BEGIN TRANSACTION ... COMMIT TRANSACTION``, compiled: what it reads, on what it depends, what it changes.

``column += 1`` and its like read each row that they change, and the static row for a static column. An update of one
row's regular columns reads it as if there were a LET for it, so that a payment can take the fast path
(``point_transaction``).

Leaders lock a transaction's partitions before they read. So no key may depend on a LET, and a view, whose rows lie in
the partitions of its table, can't be read.

Source: Apache Cassandra 6, ``TransactionStatement`` and ``ConditionStatement``.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from ourodb.cql.schema.model import ColumnKind, Schema, Table
from ourodb.cql.syntax import ast
from ourodb.cql.types import ASCII, BLOB, TEXT
from ourodb.cql.wire.columns import RowsMetadata, encode_row
from ourodb.cql.wire.primitives import UNSET, Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import BoundTerm, ColumnSpec, Constant, column_spec
from ourodb.query.analysis.conditions import COMPARISONS
from ourodb.query.analysis.modifications import Modification, analyse_modification
from ourodb.query.analysis.references import ReadRow, Reference, TransactionContext, references_in
from ourodb.query.analysis.tables import find_table
from ourodb.query.analysis.terms import prepare
from ourodb.query.plan.modification import ModificationPlan
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.point_transaction import PointTransaction
from ourodb.query.plan.select import ReadCommand, SelectPlan
from ourodb.storage.records.keys import TableKeys

PRIOR: Final = "\0"
"""Begins the name of a row that is read because an update adds to what it has; followed by the update's number."""

NULL_COMPARED: Final = "Invalid comparison with null for operator; use IS NULL or IS NOT NULL instead"

_LENGTH: Final = struct.Struct(">i")

Update = ast.Insert | ast.InsertJson | ast.Update | ast.Delete


class NamedRead:
    """A SELECT whose row can be referred to.

    Attributes:
        place: its position in the text, for error messages.
    """

    __slots__ = ("name", "place", "plan")

    def __init__(self, name: str, plan: SelectPlan, place: str) -> None:
        self.name = name
        self.plan = plan
        self.place = place

    def bind(self, values: Sequence[Value], options: ExecuteOptions) -> ReadCommand:
        """As ``SelectPlan.bind``.

        Raises:
            InvalidRequest: it asks for more than one row.
        """
        command = self.plan.bind(values, options)
        if command.positions is None or len(command.positions) != 1:
            raise InvalidRequest("Within a transaction, SELECT statements must select a single partition")
        if command.limit != 1 and not self.plan.checked.restrictions.names_one_row:
            raise _not_one_row("LET assignment", self.place)
        return command


class TransactionPlan:
    """One statement, ready to run any number of times.

    Attributes:
        variables: its bind markers.
        partition_key_indexes: which of them make up the first partition that it is about.
        warnings: for the client.
        lets: rows that are read, those that only updates need among them.
        returned: the SELECT whose rows the client gets, or None.
        updates: what is changed, if the conditions hold; later ones win over earlier ones.
        read_by: for each update the columns of the rows it changes that it has to know first.
        read_tables: those that the client needs the right to read.
        point_plan: the fast path, if it is about single rows that are each named by their whole key; else None.
        source: the text, and the keyspace for names that have none, of which a leader makes the same plan.
    """

    __slots__ = (
        "_conditions",
        "_metadata",
        "_references",
        "_shown",
        "_specs",
        "lets",
        "partition_key_indexes",
        "point_plan",
        "read_by",
        "read_tables",
        "returned",
        "source",
        "updates",
        "variables",
        "warnings",
    )

    def __init__(
        self,
        statement: ast.Transaction,
        text: str,
        context: TransactionContext,
        compile_select: Callable[[ast.Select, TransactionContext], SelectPlan],
        keys_of: Callable[[Table], TableKeys],
    ) -> None:
        """
        Raises:
            InvalidRequest: it isn't allowed, or doesn't fit the schema; with Cassandra's text.
        """
        if not (statement.updates or statement.references or statement.select):
            raise InvalidRequest("Transaction contains no reads or writes")
        places = iter(statement.places)
        self.partition_key_indexes: tuple[int, ...] = ()
        self.lets: list[NamedRead] = []
        for let in statement.lets:
            if let.name in context.rows:
                raise InvalidRequest(f"The name '{let.name}' has already been used by a LET assignment.")
            place = next(places)
            plan = _select(let.select, place, context, compile_select)
            _check_one_row(plan, f"LET assignment {let.name}", place)
            context.rows[let.name] = plan.specs
            self.lets.append(NamedRead(let.name, plan, place))
            self._note_key(plan.table, context)
        self.returned: SelectPlan | None = None
        if statement.select is not None:
            place = next(places)
            self.returned = _select(statement.select, place, context, compile_select)
            _check_partitions(self.returned, place)
            self._note_key(self.returned.table, context)
        if any(reference.column is None for reference in statement.references):
            raise InvalidRequest("SELECT references must specify a column.")
        self._shown: list[Reference] = [context.reference(each) for each in statement.references]
        modifications: list[Modification] = []
        self.read_by: list[frozenset[str]] = []
        for number, (update, place) in enumerate(zip(statement.updates, places, strict=True)):
            modifications.append(self._analyse(update, number, place, context, compile_select))
            self._note_key(modifications[-1].table, context)
            prior = context.rows.get(f"{PRIOR}{number}", ())
            own = [each.column.name for each in modifications[-1].operations if each.reads]
            self.read_by.append(frozenset([*own, *[spec.name for spec in prior]]))
        self._conditions = [_Condition(each, context) for each in statement.conditions or ()]
        self._references: Sequence[Reference] = tuple(context.references)
        self.variables: Sequence[ColumnSpec] = context.bound_variables()
        self.warnings: Sequence[str] = ()
        self.updates = [ModificationPlan(each, keys_of(each.table), context) for each in modifications]
        self._specs = self.returned.specs if self.returned is not None else [one.spec for one in self._shown]
        self._metadata: dict[int, RowsMetadata] = {}
        self.source = text, context.keyspace
        reads = [let.plan for let in self.lets] + ([] if self.returned is None else [self.returned])
        is_point = all(plan.point is not None for plan in reads) and all(map(_is_of_one_row, self.updates))
        self.point_plan = PointTransaction(reads, self.updates) if is_point else None
        summing = [each.table for each in modifications if _summed_row_by_row(each)]
        self.read_tables = [plan.table for plan in reads] + summing

    @property
    def tables(self) -> list[Table]:
        """All tables that it uses, as they were when the plan was made."""
        reads = [let.plan.table for let in self.lets]
        returned = [] if self.returned is None else [self.returned.table]
        return [*reads, *returned, *(update.table for update in self.updates)]

    @property
    def returns_references(self) -> bool:
        """Whether the result is one row of references."""
        return bool(self._shown)

    def metadata(self, version: int) -> RowsMetadata | None:
        """Return the result's metadata for a protocol version; None if there is no result."""
        if not self._specs:
            return None
        found = self._metadata.get(version)
        if found is None:
            found = self._metadata[version] = RowsMetadata([spec.wire() for spec in self._specs], version)
        return found

    def known(
        self, rows: Mapping[str, ReadRow | None], values: Sequence[Value], options: ExecuteOptions
    ) -> list[Value]:
        """The client's values with those of all references, as updates take them."""
        known = list(values)
        for reference in self._references:
            known.append(reference.value(rows, known, options))
        return known

    def holds(
        self, rows: Mapping[str, ReadRow | None], known: Sequence[Value], options: ExecuteOptions
    ) -> bool:
        """Whether all conditions hold, so that the updates are applied; ``known`` comes from ``known()``."""
        return all(condition.holds(rows, known, options) for condition in self._conditions)

    def shown(
        self, rows: Mapping[str, ReadRow | None], known: Sequence[Value], options: ExecuteOptions
    ) -> bytes:
        """The row of references, encoded."""
        return encode_row([reference.value(rows, known, options) for reference in self._shown])

    def _note_key(self, table: Table, context: TransactionContext) -> None:
        if not self.partition_key_indexes:
            self.partition_key_indexes = context.partition_key_indexes(table)

    def _analyse(
        self,
        update: Update,
        number: int,
        place: str,
        context: TransactionContext,
        compile_select: Callable[[ast.Select, TransactionContext], SelectPlan],
    ) -> Modification:
        kind = type(update).__name__.removesuffix("Json").upper()
        table = find_table(update.table, context)
        _check_table(table, kind, place, context.schema)
        _check_update(update, kind, place)
        _check_keys(update, table, kind, place)
        context.prior = ""
        if isinstance(update, ast.Update):
            self._read_prior(update, table, number, place, context, compile_select)
        return analyse_modification(update, context)

    def _read_prior(
        self,
        update: ast.Update,
        table: Table,
        number: int,
        place: str,
        context: TransactionContext,
        compile_select: Callable[[ast.Select, TransactionContext], SelectPlan],
    ) -> None:
        """Add a LET for the old values of ``v += 1``, if the update adds once to regular columns of one row."""
        summed = [
            table.columns[assignment.column]
            for assignment in update.assignments
            if isinstance(assignment, ast.AddToColumn)
            and assignment.column in table.columns
            and table.columns[assignment.column].kind in (ColumnKind.STATIC, ColumnKind.REGULAR)
            and not table.columns[assignment.column].type.is_collection
        ]
        if not summed:
            return
        selectors = tuple(ast.Selector(ast.ColumnRef(column.name)) for column in summed)
        try:
            plan = compile_select(ast.Select(update.table, selectors, update.where), context)
        except InvalidRequest:
            # If WHERE is wrong for the update too, its analysis says so.
            return
        regular = {column.name for column in summed if column.kind is ColumnKind.REGULAR}
        if plan.point is None or len(regular) < len(summed):
            return
        context.prior = f"{PRIOR}{number}"
        context.rows[context.prior] = [column_spec(table, column) for column in summed]
        self.lets.append(NamedRead(context.prior, plan, place))


class _Condition:
    """One part of IF. A value of no bytes counts as null, unless it is a text or a blob."""

    __slots__ = ("_is_null", "_left", "_op", "_right", "_row", "_type")

    def __init__(self, comparison: ast.Comparison, context: TransactionContext) -> None:
        left, right, op = comparison.left, comparison.right, comparison.op
        self._is_null = comparison.is_null
        self._op = None if op is None else COMPARISONS[op]
        self._row = ""
        """The row whose existence the condition tests."""
        self._left: BoundTerm | None = None
        self._right: BoundTerm | None = None
        if op is None and isinstance(left, ast.Reference) and left.column is None:
            if left.row not in context.rows:
                raise InvalidRequest(f"Cannot resolve reference to tuple '{left.row}'.")
            self._row = left.row
            return
        of = left if isinstance(left, ast.Reference) else right
        if not isinstance(of, ast.Reference):
            raise InvalidRequest("Either the left-hand or right-hand side must be a reference!")
        spec = context.reference(of).spec
        self._type = spec.type
        if self._type.references_duration and op not in (None, ast.Operator.EQ, ast.Operator.NEQ):
            raise InvalidRequest("Slice conditions are not supported on durations")
        self._left = prepare(left, spec, context)
        if right is not None:
            self._right = prepare(right, spec, context)
        for side in (self._left, self._right):
            if isinstance(side, Constant) and side.value is None:
                raise InvalidRequest(NULL_COMPARED)

    def holds(
        self, rows: Mapping[str, ReadRow | None], known: Sequence[Value], options: ExecuteOptions
    ) -> bool:
        """Whether this condition holds; arguments as for ``TransactionPlan.holds``."""
        if self._left is None:
            return (rows[self._row] is None) == self._is_null
        left = self._left.evaluate(known, options)
        if self._right is None or self._op is None:
            return self._is_missing(left) == self._is_null
        right = self._right.evaluate(known, options)
        for side, value in ((self._left, left), (self._right, right)):
            if value is UNSET:
                raise InvalidRequest("Invalid 'unset' value in condition")
            if value is None and hasattr(side, "index"):
                raise InvalidRequest(NULL_COMPARED)
        if self._is_missing(left) or self._is_missing(right):
            return False
        return self._op(self._type.compare(left, right))  # type: ignore[arg-type]

    def _is_missing(self, value: Value) -> bool:
        return value is None or (value == b"" and self._type not in (TEXT, ASCII, BLOB))


def values_of(row: bytes) -> ReadRow:
    """Split an encoded result row into its values."""
    if len(row) >= 4 and _LENGTH.unpack_from(row)[0] == len(row) - 4:
        return (row[4:],)
    values, at = list[bytes | None](), 0
    while at < len(row):
        (length,) = _LENGTH.unpack_from(row, at)
        at += _LENGTH.size
        values.append(None if length < 0 else row[at : at + length])
        at += max(length, 0)
    return values


def _is_of_one_row(update: ModificationPlan) -> bool:
    key = update.modification.key
    return key is not None and key.clustering is not None and not update.reads


def _summed_row_by_row(modification: Modification) -> list[int]:
    """The column's id for each sum that has no LET."""
    return [
        each.column.id for each in modification.operations if each.reads and not each.column.type.is_multicell
    ]


def _select(
    statement: ast.Select,
    place: str,
    context: TransactionContext,
    compile_select: Callable[[ast.Select, TransactionContext], SelectPlan],
) -> SelectPlan:
    """Compile a SELECT, refusing the clauses that a transaction doesn't allow."""
    if statement.order_by:
        raise InvalidRequest(f"No ORDER BY clause allowed within a transaction; SELECT statement {place}")
    if statement.group_by:
        raise InvalidRequest(f"No GROUP BY clause allowed within a transaction; SELECT statement {place}")
    if statement.as_of is not None:
        raise InvalidRequest(
            "No AS OF clause allowed within a transaction, which reads the present: read the old values beforehand,"
            f" and bind them; SELECT statement {place}"
        )
    _refuse_references((statement.selectors, statement.where), "a SELECT from a table", "SELECT", place)
    table = find_table(statement.table, context)
    if table.view_of:
        raise InvalidRequest(
            f"Materialized views cannot be read within a transaction: read table {table.view_of} instead of view"
            f" {table.name}; SELECT statement {place}"
        )
    _check_table(table, "SELECT", place, context.schema)
    plan = compile_select(statement, context)
    if plan.checked.is_aggregate:
        raise InvalidRequest(
            f"No aggregation functions allowed within a transaction; SELECT statement {place}"
        )
    return plan


def _check_table(table: Table, kind: str, place: str, schema: Schema) -> None:
    keyspace = schema.keyspaces[table.keyspace]
    if not keyspace.has_leaders:
        raise InvalidRequest(
            f"Transactions need leaders, which keyspace '{keyspace.name}' doesn't have: keep the table in one that was"
            f" made WITH consistency = 'global'; {kind} statement {place}"
        )
    if table.is_counter:
        raise InvalidRequest(
            f"Counter columns cannot be accessed within a transaction; {kind} statement {place}"
        )


def _check_update(update: Update, kind: str, place: str) -> None:
    conditions = getattr(update, "conditions", ()) or getattr(update, "if_exists", False)
    if conditions or getattr(update, "if_not_exists", False):
        raise InvalidRequest(
            f"Updates within transactions may not specify their own conditions; {kind} statement {place}"
        )
    if update.timestamp is not None:
        raise InvalidRequest(
            f"Updates within transactions may not specify custom timestamps; {kind} statement {place}"
        )
    if getattr(update, "ttl", None) is not None:
        raise InvalidRequest(
            f"Updates within transactions may not specify custom ttls; {kind} statement {place}"
        )


def _check_keys(update: Update, table: Table, kind: str, place: str) -> None:
    if isinstance(update, ast.Insert):
        keys = {column.name for column in table.partition_key + table.clustering}
        for name, value in zip(update.columns, update.values, strict=False):
            reference = next(references_in(value), None) if name in keys else None
            if reference is not None:
                raise InvalidRequest(
                    f"Value reference {reference} cannot be used to insert PRIMARY KEY column {name}"
                )
    elif not isinstance(update, ast.InsertJson):
        _refuse_references(update.where, "WHERE", kind, place)


def _refuse_references(node: object, what: str, kind: str, place: str) -> None:
    reference = next(references_in(node), None)
    if reference is not None:
        raise InvalidRequest(
            f"Value reference {reference} cannot be used in {what}, since a transaction names its rows before it reads"
            f" any: read the value beforehand, bind it, and test it with IF; {kind} statement {place}"
        )


def _not_one_row(what: str, place: str) -> InvalidRequest:
    return InvalidRequest(
        "SELECT must specify either all primary key elements or all partition key elements and LIMIT 1. In both cases"
        f" partition key elements must be always specified with equality operators; {what} {place}"
    )


def _check_one_row(plan: SelectPlan, what: str, place: str) -> None:
    """Refuse a SELECT that could return several rows, as far as that is known before its values are bound."""
    checked = plan.checked
    restrictions = checked.restrictions
    if restrictions.is_range:
        raise InvalidRequest(f"Range queries are not allowed for reads within a transaction; {what} {place}")
    _check_in(plan, place)
    limit = checked.limit
    is_one = limit is not None and (
        not isinstance(limit, Constant) or int.from_bytes(limit.value or b"", "big") == 1
    )
    if restrictions.partition_key_has_in or not (is_one or restrictions.names_one_row):
        raise _not_one_row(what, place)


def _check_partitions(plan: SelectPlan, place: str) -> None:
    if plan.checked.restrictions.is_range:
        raise InvalidRequest(
            "SELECT must specify either all partition key elements. Partition key elements must be always specified"
            f" with equality operators; returning select {place}"
        )
    _check_in(plan, place)


def _check_in(plan: SelectPlan, place: str) -> None:
    if plan.checked.restrictions.partition_key_has_in and plan.checked.limit is not None:
        raise InvalidRequest(
            "Partition key is present in IN clause and there is a LIMIT... this is currently not supported;"
            f" SELECT statement {place}"
        )
