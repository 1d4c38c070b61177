"""INSERT, UPDATE and DELETE: from syntax and schema to a checked modification.

``analyse_modification`` resolves names, types and conditions and raises whatever can be said before values
are bound. What it gives is compiled by ``query.plan.modification``.

Source: Apache Cassandra 5, ``ModificationStatement``, ``UpdateStatement``, ``DeleteStatement``, ``Attributes``,
``Json``.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, TypeAlias

from ourodb.cql.schema.model import Column, ColumnKind, Table
from ourodb.cql.syntax import ast
from ourodb.cql.types import BIGINT, INT, TEXT
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.types.json_text import from_json, lower_names, parse_json
from ourodb.cql.wire.primitives import UNSET, UnsetType, Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import (
    NO_ENVIRONMENT,
    NO_VALUES,
    BoundTerm,
    ColumnSpec,
    Computed,
    Constant,
    Context,
    column_spec,
)
from ourodb.query.analysis.conditions import Condition, prepare_condition
from ourodb.query.analysis.functions.core import Environment
from ourodb.query.analysis.operations import (
    Operation,
    column_of,
    prepare_assignment,
    prepare_deletion,
    set_term,
    set_value,
)
from ourodb.query.analysis.restrictions.statement import Restrictions
from ourodb.query.analysis.tables import modifiable_table
from ourodb.query.analysis.terms import prepare
from ourodb.storage.records.keys import TableKeys

ModificationStatement: TypeAlias = ast.Insert | ast.InsertJson | ast.Update | ast.Delete


class JsonRow:
    """The terms of a row's columns, each of which takes its value from the text.

    The text is read once for all of them, in the order in which they are evaluated, and given up with the last.
    """

    __slots__ = ("_default_unset", "_document", "_last", "_read", "_table")

    def __init__(self, table: Table, document: BoundTerm, *, default_unset: bool) -> None:
        """
        Args:
            document: the text.
            default_unset: columns that it doesn't name stay as they are.
        Raises:
            InvalidRequest: the text is known already, and is wrong.
        """
        self._table = table
        self._document = document
        self._default_unset = default_unset
        self._last = table.select_order[-1].name
        self._read: tuple[bytes, Mapping[str, Any]] | None = None
        if isinstance(document, Constant):
            self._entries(NO_VALUES, NO_ENVIRONMENT)

    def term(self, column: Column) -> Computed:
        """The value of a column."""

        def evaluate(values: Sequence[Value], environment: Environment) -> Value:
            entries = self._entries(values, environment)
            if column.name == self._last:
                self._read = None
            if column.name not in entries:
                return UNSET if self._default_unset else None
            found = entries[column.name]
            if found is None:
                return None
            try:
                return from_json(column.type, found)
            except InvalidRequest as error:
                raise InvalidRequest(
                    f"Error decoding JSON value for {column.name}: {error.message}"
                ) from None

        return Computed(column.type, evaluate)

    def _entries(self, values: Sequence[Value], environment: Environment) -> Mapping[str, Any]:
        document = self._document.evaluate(values, environment)
        if document is None:
            raise InvalidRequest("Got null for INSERT JSON values")
        text = b"" if isinstance(document, UnsetType) else document
        if self._read is not None and self._read[0] is text:
            return self._read[1]
        try:
            found = parse_json(text.decode())
            if found is None:
                raise InvalidRequest("Got null for INSERT JSON values")
            if not isinstance(found, dict):
                raise ValueError("it is none")
        except ValueError as error:
            raise InvalidRequest(
                f"Could not decode JSON string as a map: {error}. (String was: {text.decode():.200})"
            ) from None
        entries = lower_names({self._meant(name, found): value for name, value in found.items()})
        for name in entries:
            if name not in self._table.columns:
                raise InvalidRequest(f"JSON values map contains unrecognized column: {name}")
        self._read = text, entries
        return entries

    def _meant(self, name: str, entries: Mapping[str, Any]) -> str:
        """Quote an entry's name if it exactly matches a mixed-case column and can't mean the lower-case one.

        Cassandra refuses such a name, or lets one entry overwrite the other. ``ouro shell --json`` writes them so.
        """
        lower, columns = name.lower(), self._table.columns
        is_exact = name != lower and name in columns and (lower not in columns or lower in entries)
        return f'"{name}"' if is_exact else name


class ModificationKind(StrEnum):
    INSERT = "INSERT"
    UPDATE = "UPDATE"
    DELETE = "DELETE"


@dataclass(frozen=True, slots=True)
class RowKey:
    """A statement whose key columns are each restricted to one value.

    Attributes:
        partition: a term for each partition key column.
        clustering: a term for each clustering column, but for the last ones of a short row of a compact table; None
            when the statement touches only static columns.
    """

    partition: tuple[BoundTerm, ...]
    clustering: tuple[BoundTerm, ...] | None


@dataclass(frozen=True, slots=True)
class Modification:
    """A statement that fits the schema.

    Attributes:
        key: the one row it is about, or None; then ``restrictions`` say which partitions and rows.
        operations: none in a DELETE of whole rows.
        timestamp, ttl: of USING.
    """

    kind: ModificationKind
    table: Table
    key: RowKey | None
    restrictions: Restrictions | None
    operations: tuple[Operation, ...]
    timestamp: BoundTerm | None
    ttl: BoundTerm | None
    conditions: tuple[Condition, ...] = ()
    if_exists: bool = False
    if_not_exists: bool = False

    @property
    def is_conditional(self) -> bool:
        return bool(self.conditions) or self.if_exists or self.if_not_exists

    @property
    def is_of_short_row(self) -> bool:
        """Whether its row lacks the last clustering values."""
        clustering = None if self.key is None else self.key.clustering
        return clustering is not None and len(clustering) < len(self.table.clustering)


def analyse_modification(statement: ModificationStatement, context: Context) -> Modification:
    """Check a statement against the schema.

    Raises:
        RequestError: with Cassandra's class and text.
    """
    table = modifiable_table(statement.table, context)
    if table.is_counter and isinstance(statement, ast.Insert | ast.InsertJson):
        raise InvalidRequest("INSERT statements are not allowed on counter tables, use UPDATE instead")
    if isinstance(statement, ast.Insert):
        modification = _insert(statement, table, context)
    elif isinstance(statement, ast.InsertJson):
        modification = _insert_json(statement, table, context)
    else:
        modification = _update_or_delete(statement, table, context)
    _check_conditional(modification)
    if modification.timestamp is not None:
        refuse_timestamp(table, context)
    return modification


def refuse_timestamp(table: Table, context: Context) -> None:
    """Raise InvalidRequest if leaders assign this table's timestamps, and its keyspace refuses USING TIMESTAMP."""
    keyspace = context.schema.keyspaces.get(table.keyspace)
    if keyspace is not None and keyspace.has_leaders and not keyspace.takes_wishes:
        raise InvalidRequest(
            f"Cannot provide custom timestamp in keyspace '{keyspace.name}': its leaders give each write its timestamp."
            f" ALTER KEYSPACE {quote_identifier(keyspace.name)} WITH timestamps = 'wish' has them take it for the order"
            " within a batch"
        )


def _insert(statement: ast.Insert, table: Table, context: Context) -> Modification:
    if len(statement.columns) != len(statement.values):
        raise InvalidRequest("Unmatched column names/values")
    if len(set(statement.columns)) != len(statement.columns):
        raise InvalidRequest("The column names contains duplicates")
    keys: dict[str, BoundTerm] = {}
    operations = []
    for name, value in zip(statement.columns, statement.values, strict=True):
        column = column_of(table, name)
        spec = column_spec(table, column)
        if column.is_key:
            keys[name] = prepare(value, spec, context)
        else:
            operations.append(set_value(column, spec, value, context))
    return _inserted(statement, table, keys, operations, context)


def _insert_json(statement: ast.InsertJson, table: Table, context: Context) -> Modification:
    document = prepare(statement.value, ColumnSpec(table.keyspace, table.name, "[json]", TEXT), context)
    row = JsonRow(table, document, default_unset=statement.default_unset)
    keys: dict[str, BoundTerm] = {
        column.name: row.term(column) for column in table.partition_key + table.clustering
    }
    operations = [set_term(column, row.term(column)) for column in table.statics + table.regulars]
    return _inserted(statement, table, keys, operations, context)


def _inserted(
    statement: ast.Insert | ast.InsertJson,
    table: Table,
    keys: Mapping[str, BoundTerm],
    operations: Sequence[Operation],
    context: Context,
) -> Modification:
    missing = [column.name for column in table.partition_key if column.name not in keys]
    if missing:
        raise InvalidRequest(f"Some partition key parts are missing: {', '.join(missing)}")
    names_row = not table.clustering or any(column.name in keys for column in table.clustering)
    clustering = None
    if names_row or not _touches_only_statics(operations, ()):
        clustering = tuple(keys[column.name] for column in _clustering_given(table, keys))
    kind = ModificationKind.INSERT
    if table.compact_storage and table.regulars:
        if not operations and not table.clustering:
            raise InvalidRequest("Some clustering keys are missing: column1")
        if not operations:
            raise InvalidRequest(
                f"Column {table.regulars[0].name} is mandatory for this COMPACT STORAGE table"
            )
        # Without a marker: the row is gone when its values are.
        kind = ModificationKind.UPDATE
    key = RowKey(tuple(keys[column.name] for column in table.partition_key), clustering)
    timestamp, ttl = _attributes(statement.timestamp, statement.ttl, table, context)
    return Modification(
        kind, table, key, None, tuple(operations), timestamp, ttl, if_not_exists=statement.if_not_exists
    )


def _clustering_given(table: Table, names: Container[str]) -> Sequence[Column]:
    """The clustering columns of a row that has these columns: all, or the first ones where rows may be short.

    Raises:
        InvalidRequest: some are missing.
    """
    missing = [column for column in table.clustering if column.name not in names]
    given = table.clustering[: len(table.clustering) - len(missing)]
    if not missing:
        return given
    if not given or not table.compact_storage:
        raise InvalidRequest(
            f"Some clustering keys are missing: {', '.join([each.name for each in missing])}"
        )
    first = missing[0]
    if first in given:
        after = next(each for each in table.clustering[first.position :] if each.name in names)
        raise InvalidRequest(
            f'PRIMARY KEY column "{after.name}" cannot be restricted as preceding column "{first.name}" is not'
            " restricted"
        )
    return given


def _update_or_delete(statement: ast.Update | ast.Delete, table: Table, context: Context) -> Modification:
    # Markers are numbered by their place in the text, so the order of these calls doesn't matter.
    if isinstance(statement, ast.Update):
        kind = ModificationKind.UPDATE
        timestamp, ttl = _attributes(statement.timestamp, statement.ttl, table, context)
        operations = [prepare_assignment(assignment, table, context) for assignment in statement.assignments]
    else:
        kind = ModificationKind.DELETE
        timestamp, ttl = _attributes(statement.timestamp, None, table, context)
        operations = [prepare_deletion(deletion, table, context) for deletion in statement.deletions]
    conditions = tuple(prepare_condition(condition, table, context) for condition in statement.conditions)
    only_statics = _touches_only_statics(operations, conditions)
    key, restrictions = _row_key(kind, statement.where, table, only_statics, context), None
    if key is None:
        restrictions = Restrictions(
            kind, table, TableKeys(table), statement.where, context, only_statics=only_statics
        )
        is_of_range = kind is ModificationKind.DELETE and not only_statics and not restrictions.names_rows
        if is_of_range and operations and not statement.if_exists and not conditions:
            raise InvalidRequest("Range deletions are not supported for specific columns")
    return Modification(
        kind, table, key, restrictions, tuple(operations), timestamp, ttl, conditions, statement.if_exists
    )


def _touches_only_statics(operations: Sequence[Operation], conditions: Sequence[Condition]) -> bool:
    """Whether the statement is about the static row alone, so that it needs no clustering values."""
    columns = [operation.column for operation in operations] + [condition.column for condition in conditions]
    return bool(operations) and all(column.kind is ColumnKind.STATIC for column in columns)


def _row_key(
    kind: ModificationKind,
    where: tuple[ast.WhereItem, ...],
    table: Table,
    only_statics: bool,
    context: Context,
) -> RowKey | None:
    """The row key, when WHERE is one equality for each key column and nothing else."""
    clustering = () if only_statics else table.clustering
    if table.compact_storage and kind is ModificationKind.UPDATE:
        # DELETE takes the rows that begin so.
        clustering = clustering[: max(1, len(where) - len(table.partition_key))]
    wanted = table.partition_key + clustering
    if len(where) != len(wanted):
        return None
    names = {column.name for column in wanted}
    relations: dict[str, ast.Relation] = {}
    for item in where:
        if (
            not isinstance(item, ast.Relation)
            or item.op is not ast.Operator.EQ
            or not isinstance(item.target, ast.ColumnRef)
            or item.target.name not in names
            or item.target.name in relations
        ):
            return None
        relations[item.target.name] = item
    terms = {
        name: prepare(relation.value, column_spec(table, table.columns[name]), context)
        for name, relation in relations.items()
    }

    def of(columns: Sequence[Column]) -> tuple[BoundTerm, ...]:
        return tuple(terms[column.name] for column in columns)

    return RowKey(of(table.partition_key), None if only_statics else of(clustering))


def _attributes(
    timestamp: ast.Constant | ast.Marker | None,
    ttl: ast.Constant | ast.Marker | None,
    table: Table,
    context: Context,
) -> tuple[BoundTerm | None, BoundTerm | None]:
    keyspace, name = table.keyspace, table.name
    return (
        prepare(timestamp, ColumnSpec(keyspace, name, "[timestamp]", BIGINT), context) if timestamp else None,
        prepare(ttl, ColumnSpec(keyspace, name, "[ttl]", INT), context) if ttl else None,
    )


def _check_conditional(modification: Modification) -> None:
    if modification.table.is_counter:
        if modification.is_conditional:
            raise InvalidRequest("Conditional updates are not supported on counter tables")
        if modification.timestamp is not None:
            raise InvalidRequest("Cannot provide custom timestamp for counter updates")
        if modification.ttl is not None:
            raise InvalidRequest("Cannot provide custom TTL for counter updates")
    if not modification.is_conditional:
        return
    if modification.timestamp is not None:
        raise InvalidRequest("Cannot provide custom timestamp for conditional updates")
    if modification.key is not None:
        return
    assert modification.restrictions is not None
    if modification.restrictions.partition_key_has_in:
        raise InvalidRequest("IN on the partition key is not supported with conditional updates")
    if modification.restrictions.clustering_has_in:
        raise InvalidRequest("IN on the clustering key columns is not supported with conditional updates")
    if not modification.restrictions.names_rows and not modification.restrictions.only_statics:
        raise InvalidRequest(
            "DELETE statements must restrict all PRIMARY KEY columns with equality relations in order to delete non"
            " static columns"
        )
