"""IF: what a conditional statement asks of the row that it is about to change.

A condition is compiled into a predicate over the row as it is. The existence conditions (IF EXISTS, IF NOT
EXISTS) need no
predicate: the plan asks whether there is a row.

Source: Apache Cassandra 5, ``ColumnCondition`` and ``Operator``; null follows its rules: a null value on
either side satisfies only = null and != something, any other operator refuses a null in the condition.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Sequence
from typing import TypeAlias

from ourodb.cql.analysis.bound import ColumnSpec, Context, Evaluate, accessed_key, column_spec
from ourodb.cql.analysis.functions.core import Environment
from ourodb.cql.analysis.operations import column_of
from ourodb.cql.analysis.row_values import elements_joiner
from ourodb.cql.analysis.terms import prepare
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.ast import Operator
from ourodb.cql.types import INT, CqlType, ListType, MapType, SetType, UserType
from ourodb.cql.wire.primitives import UNSET, Value
from ourodb.errors import InvalidRequest
from ourodb.schema.model import Column, ColumnKind, Table
from ourodb.storage.row import LiveRow

_INT = struct.Struct(">i")
_EMPTY_COLLECTION = _INT.pack(0)

ReadColumn: TypeAlias = Callable[[LiveRow | None, Sequence[Value], Environment], bytes | None]
"""The left side of a condition in the present row: wire bytes, or None for null."""

COMPARISONS: dict[Operator, Callable[[int], bool]] = {
    Operator.EQ: lambda order: order == 0,
    Operator.NEQ: lambda order: order != 0,
    Operator.LT: lambda order: order < 0,
    Operator.LTE: lambda order: order <= 0,
    Operator.GT: lambda order: order > 0,
    Operator.GTE: lambda order: order >= 0,
}


class Condition:
    """One part of an IF clause.

    Attributes:
        column: what it is about; the result of a failed statement shows it.
        holds: whether the row (the static row for a static column; None where there is none) satisfies it.
    """

    __slots__ = ("column", "holds")

    def __init__(
        self, column: Column, holds: Callable[[LiveRow | None, Sequence[Value], Environment], bool]
    ) -> None:
        self.column = column
        self.holds = holds


def prepare_condition(condition: ast.Condition, table: Table, context: Context) -> Condition:
    """A part of an IF clause, checked and compiled.

    Raises:
        InvalidRequest: with Cassandra's text.
    """
    target = condition.target
    assert isinstance(target, ast.ColumnOrPart)
    column = column_of(table, target.name if isinstance(target, ast.ColumnRef) else target.column)
    if column.kind in (ColumnKind.PARTITION_KEY, ColumnKind.CLUSTERING):
        raise InvalidRequest(f"PRIMARY KEY column '{column.name}' cannot have IF conditions")
    if column.type.is_counter:
        raise InvalidRequest("Conditions on counters are not supported")
    read, spec = _target(target, column, column_spec(table, column), context)
    has_no_empty = (
        column.type.is_collection and column.type.is_multicell and isinstance(target, ast.ColumnRef)
    )
    if isinstance(condition, ast.InRelation):
        return Condition(column, _in(condition, read, spec, context, has_no_empty))
    if condition.op in (Operator.CONTAINS, Operator.CONTAINS_KEY):
        return Condition(column, _contains(condition, read, spec, context))
    if condition.op not in COMPARISONS:
        raise InvalidRequest(f"Unsupported condition operator {condition.op}")
    if spec.type.references_duration and condition.op not in (Operator.EQ, Operator.NEQ):
        raise InvalidRequest(f"Slice conditions ( {condition.op} ) are not supported on durations")
    wanted = prepare(condition.value, spec, context).evaluate
    return Condition(column, _compare(condition.op, read, wanted, spec, has_no_empty))


def _target(
    target: ast.ColumnOrPart, column: Column, spec: ColumnSpec, context: Context
) -> tuple[ReadColumn, ColumnSpec]:
    """Return a reader for a condition's left side, and the spec that its right side must fit."""
    whole = _whole_reader(column)
    kind = column.type
    if isinstance(target, ast.ColumnRef):
        return whole, spec._replace(type=kind.frozen())
    if isinstance(target, ast.FieldRef):
        if not isinstance(kind, UserType):
            raise InvalidRequest(f"Cannot refer to a field of non-UDT column {column.name}")
        if target.field not in kind.field_names:
            raise InvalidRequest(f"Unknown field {target.field} for column {column.name}")
        index = kind.field_names.index(target.field)
        split_udt = kind.split

        def read_field(
            row: LiveRow | None, values: Sequence[Value], environment: Environment
        ) -> bytes | None:
            value = whole(row, values, environment)
            fields = split_udt(value) if value is not None else []
            return fields[index] if index < len(fields) else None

        return read_field, spec.part(f"{spec.name}.{target.field}", kind.components[index])
    if isinstance(kind, ListType):
        index_of = prepare(target.key, spec.of("idx", INT), context).evaluate
        split_list = kind.split

        def read_index(
            row: LiveRow | None, values: Sequence[Value], environment: Environment
        ) -> bytes | None:
            bound = accessed_key(index_of(values, environment), "list")
            if len(bound) != _INT.size:
                raise InvalidRequest("Invalid value for list index")
            index = _INT.unpack(bound)[0]
            if index < 0:
                raise InvalidRequest(f"Invalid negative list index {index}")
            value = whole(row, values, environment)
            elements = split_list(value) if value is not None else []
            return elements[index] if index < len(elements) else None

        return read_index, spec.of("value", kind.element)
    if isinstance(kind, MapType):
        key_of = prepare(target.key, spec.of("key", kind.key), context).evaluate
        split_map, compare = kind.split, kind.key.compare

        def read_key(row: LiveRow | None, values: Sequence[Value], environment: Environment) -> bytes | None:
            wanted = accessed_key(key_of(values, environment), "map")
            value = whole(row, values, environment)
            for key, element in split_map(value) if value is not None else ():
                if compare(key, wanted) == 0:
                    return element
            return None

        return read_key, spec.of("value", kind.element)
    if isinstance(kind, SetType):
        raise InvalidRequest(f"Invalid element access syntax for set column {column.name}")
    raise InvalidRequest(f"Invalid element access syntax for non-collection column {column.name}")


def _whole_reader(column: Column) -> ReadColumn:
    if column.type.is_multicell:
        join = elements_joiner(column.type)
        id = column.id

        def read_elements(
            row: LiveRow | None, values: Sequence[Value], environment: Environment
        ) -> bytes | None:
            elements = row.elements.get(id) if row is not None else None
            return join(elements) if elements else None

        return read_elements

    def read_cell(row: LiveRow | None, values: Sequence[Value], environment: Environment) -> bytes | None:
        cell = row.cells.get(column.id) if row is not None else None
        return cell[0] if cell is not None else None

    return read_cell


def _satisfies(op: Operator, kind: CqlType, present: bytes | None, wanted: Value) -> bool:
    if wanted is UNSET:
        raise InvalidRequest("Invalid 'unset' value in condition")
    if wanted is None:
        if op is Operator.EQ:
            return present is None
        if op is Operator.NEQ:
            return present is not None
        raise InvalidRequest(f'Invalid comparison with null for operator "{op}"')
    if present is None:
        return op is Operator.NEQ
    return COMPARISONS[op](kind.compare(present, wanted))  # type: ignore[arg-type]


def _compare(
    op: Operator, read: ReadColumn, evaluate: Evaluate, spec: ColumnSpec, has_no_empty: bool
) -> Callable[[LiveRow | None, Sequence[Value], Environment], bool]:
    """
    Args:
        has_no_empty: the left side is a collection that is null once it has no elements.
    """
    kind = spec.type

    def holds(row: LiveRow | None, values: Sequence[Value], environment: Environment) -> bool:
        present = read(row, values, environment)
        wanted = evaluate(values, environment)
        if has_no_empty and wanted == _EMPTY_COLLECTION:
            if op not in (Operator.EQ, Operator.NEQ):
                what = type(kind).__name__.removesuffix("Type").lower()
                raise InvalidRequest(f'Invalid comparison with an empty {what} for operator "{op}"')
            wanted = None
        return _satisfies(op, kind, present, wanted)

    return holds


def _in(
    condition: ast.InRelation, read: ReadColumn, spec: ColumnSpec, context: Context, has_no_empty: bool
) -> Callable[[LiveRow | None, Sequence[Value], Environment], bool]:
    if condition.negated:
        raise InvalidRequest("NOT IN is not supported in IF conditions")
    kind = spec.type

    def is_among(present: bytes | None, wanted: Iterable[Value]) -> bool:
        return any(
            _satisfies(Operator.EQ, kind, present, None if has_no_empty and one == _EMPTY_COLLECTION else one)
            for one in wanted
        )

    if isinstance(condition.values, ast.Marker):
        list_type = ListType(kind, frozen=True)
        in_spec = spec.of("in", list_type)
        evaluate = prepare(condition.values, in_spec, context).evaluate

        def among_bound(row: LiveRow | None, values: Sequence[Value], environment: Environment) -> bool:
            wanted = evaluate(values, environment)
            if wanted is None:
                raise InvalidRequest("Invalid null list in IN condition")
            if wanted is UNSET:
                raise InvalidRequest("Invalid 'unset' value in condition")
            return is_among(read(row, values, environment), list_type.split(wanted))  # type: ignore[arg-type]

        return among_bound
    terms = [prepare(value, spec, context).evaluate for value in condition.values]

    def among(row: LiveRow | None, values: Sequence[Value], environment: Environment) -> bool:
        present = read(row, values, environment)
        # An unset value in the list counts for nothing.
        wanted = [value for term in terms if (value := term(values, environment)) is not UNSET]
        return is_among(present, wanted)

    return among


def _contains(
    condition: ast.Relation, read: ReadColumn, spec: ColumnSpec, context: Context
) -> Callable[[LiveRow | None, Sequence[Value], Environment], bool]:
    kind = spec.type
    keys = condition.op is Operator.CONTAINS_KEY
    if keys and not isinstance(kind, MapType):
        raise InvalidRequest(f"Cannot use CONTAINS KEY on non-map column {spec.name}")
    if isinstance(kind, MapType):
        part = kind.key if keys else kind.element
    elif isinstance(kind, ListType | SetType):
        part = kind.element
    else:
        raise InvalidRequest(f"Cannot use CONTAINS on non-collection column {spec.name}")
    name = "key" if keys else "value"
    evaluate = prepare(condition.value, spec.of(name, part), context).evaluate

    def holds(row: LiveRow | None, values: Sequence[Value], environment: Environment) -> bool:
        wanted = evaluate(values, environment)
        if wanted is None:
            raise InvalidRequest(f'Invalid comparison with null for operator "{condition.op}"')
        if wanted is UNSET:
            raise InvalidRequest("Invalid 'unset' value in condition")
        present = read(row, values, environment)
        if present is None:
            return False
        elements = (
            [entry[0 if keys else 1] for entry in kind.split(present)]
            if isinstance(kind, MapType)
            else kind.split(present)
        )
        return any(part.compare(element, wanted) == 0 for element in elements)  # type: ignore[arg-type]

    return holds
