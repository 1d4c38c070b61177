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
from dataclasses import dataclass
from typing import TypeAlias

from ourodb.cql.schema.model import Column, Table
from ourodb.cql.syntax import ast
from ourodb.cql.syntax.ast import Operator
from ourodb.cql.types import INT, CqlType, ListType, MapType, SetType, UserType
from ourodb.cql.types.collection import CollectionType
from ourodb.cql.wire.primitives import UNSET, UnsetType, Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import ColumnSpec, Context, Evaluate, column_spec, required
from ourodb.query.analysis.functions.core import Environment
from ourodb.query.analysis.operations import column_of
from ourodb.query.analysis.row_values import entries_of, entry_at, key_type, stored_value
from ourodb.query.analysis.terms import prepare
from ourodb.storage.read.row import LiveRow

_INT = struct.Struct(">i")
_EMPTY_COLLECTION = _INT.pack(0)
_NO_KEY = "Invalid {} value for {} element access"

ReadColumn: TypeAlias = Callable[[LiveRow | None, Sequence[Value], Environment], bytes | None]
"""The left side of a condition in the present row: wire bytes, or None for null."""

Holds: TypeAlias = Callable[[LiveRow | None, Sequence[Value], Environment], bool]
Take: TypeAlias = Callable[[bytes | None, Sequence[Value], Environment], bytes | None]
"""A part of a value; null has only null parts."""

COMPARISONS: dict[Operator, Callable[[int], bool]] = {
    Operator.EQ: lambda order: order == 0,
    Operator.NEQ: lambda order: order != 0,
    Operator.LT: lambda order: order < 0,
    Operator.LTE: lambda order: order <= 0,
    Operator.GT: lambda order: order > 0,
    Operator.GTE: lambda order: order >= 0,
}


@dataclass(slots=True, eq=False)
class Condition:
    """One part of an IF clause.

    Attributes:
        column: what it is about; the result of a failed statement shows it.
        holds: whether the row (the static row for a static column; None where there is none) satisfies it.
    """

    column: Column
    holds: Holds


def prepare_condition(condition: ast.Condition, table: Table, context: Context) -> Condition:
    """A part of an IF clause, checked and compiled.

    Raises:
        InvalidRequest: with Cassandra's text.
    """
    target = condition.target
    assert isinstance(target, ast.ColumnOrPart)
    column = column_of(table, target.name if isinstance(target, ast.ColumnRef) else target.column)
    if column.is_key:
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
    if spec.type.references_duration and condition.op not in (Operator.EQ, Operator.NEQ):
        raise InvalidRequest(f"Slice conditions ( {condition.op} ) are not supported on durations")
    wanted = prepare(condition.value, spec, context).evaluate
    return Condition(column, _compare(condition.op, read, wanted, spec, has_no_empty))


def _target(
    target: ast.ColumnOrPart, column: Column, spec: ColumnSpec, context: Context
) -> tuple[ReadColumn, ColumnSpec]:
    """Return a reader for a condition's left side, and the spec that its right side must fit."""
    stored, kind = stored_value(column), column.type

    def whole(row: LiveRow | None, values: Sequence[Value], environment: Environment) -> bytes | None:
        return None if row is None else stored(row)

    if isinstance(target, ast.ColumnRef):
        return whole, spec._replace(type=kind.frozen())
    if isinstance(target, ast.FieldRef):
        take, part = field_of(spec, target.field)
    elif isinstance(kind, ListType | MapType):
        take, part = element_of(spec, target.key, context, refuses_negative=True)
    else:
        what = "set" if isinstance(kind, SetType) else "non-collection"
        raise InvalidRequest(f"Invalid element access syntax for {what} column {column.name}")
    return (lambda row, values, environment: take(whole(row, values, environment), values, environment)), part


def field_of(spec: ColumnSpec, name: str) -> tuple[Take, ColumnSpec]:
    """Return how ``column.name`` is taken from the column's value, and its spec."""
    kind = spec.type
    if not isinstance(kind, UserType):
        raise InvalidRequest(f"Cannot refer to a field of non-UDT column {spec.name}")
    index = kind.field_index(name)
    if index < 0:
        raise InvalidRequest(f"Unknown field {name} for column {spec.name}")

    def take(value: bytes | None, values: Sequence[Value], environment: Environment) -> bytes | None:
        fields = kind.split(value) if value is not None else []
        return fields[index] if index < len(fields) else None

    return take, spec.part(f"{spec.name}.{name}", kind.components[index])


def element_of(
    spec: ColumnSpec, key: ast.Term, context: Context, *, refuses_negative: bool = False
) -> tuple[Take, ColumnSpec]:
    """As ``field_of``, for ``column[key]``; of a set that is the key itself, if it is there.

    Args:
        refuses_negative: a negative index of a list is an error, instead of giving null.
    """
    kind = spec.type
    if isinstance(kind, ListType):
        index_of = prepare(key, spec.of("idx", INT), context).evaluate

        def take(value: bytes | None, values: Sequence[Value], environment: Environment) -> bytes | None:
            bound = required(index_of(values, environment), _NO_KEY, "list")
            if len(bound) != _INT.size:
                raise InvalidRequest("Invalid value for list index")
            index = _INT.unpack(bound)[0]
            if index < 0 and refuses_negative:
                raise InvalidRequest(f"Invalid negative list index {index}")
            elements = kind.split(value) if value is not None else []
            return elements[index] if 0 <= index < len(elements) else None

    elif isinstance(kind, MapType | SetType):
        role, what = ("key", "map") if isinstance(kind, MapType) else ("value", "set")
        key_of = prepare(key, spec.of(role, key_type(kind)), context).evaluate

        def take(value: bytes | None, values: Sequence[Value], environment: Environment) -> bytes | None:
            return entry_at(kind, value, required(key_of(values, environment), _NO_KEY, what))

    else:
        raise InvalidRequest(f"Element selection not supported for column {spec.name} of type {kind}")
    return take, spec.of("value", kind.element)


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
) -> Holds:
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
) -> Holds:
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


def _contains(condition: ast.Relation, read: ReadColumn, spec: ColumnSpec, context: Context) -> Holds:
    kind = spec.type
    keys = condition.op is Operator.CONTAINS_KEY
    if keys and not isinstance(kind, MapType):
        raise InvalidRequest(f"Cannot use CONTAINS KEY on non-map column {spec.name}")
    if not isinstance(kind, CollectionType):
        raise InvalidRequest(f"Cannot use CONTAINS on non-collection column {spec.name}")
    name, part, side = ("key", key_type(kind), 0) if keys else ("value", kind.element, 1)
    evaluate = prepare(condition.value, spec.of(name, part), context).evaluate

    def holds(row: LiveRow | None, values: Sequence[Value], environment: Environment) -> bool:
        wanted = evaluate(values, environment)
        if wanted is None:
            raise InvalidRequest(f'Invalid comparison with null for operator "{condition.op}"')
        if isinstance(wanted, UnsetType):
            raise InvalidRequest("Invalid 'unset' value in condition")
        entries = entries_of(kind, read(row, values, environment))
        return any(part.compare(entry[side], wanted) == 0 for entry in entries)

    return holds
