"""The SELECT clause: its selectors prepared against a table.

Source: Apache Cassandra 5, ``Selectable``, ``Selection``, ``RawSelector``.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ourodb.cql.schema import type_names
from ourodb.cql.schema.model import Column, ColumnKind, Table
from ourodb.cql.schema.names import find_column
from ourodb.cql.syntax import ast
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import CollectionType, ListType, MapType, SetType
from ourodb.cql.types.composite import TupleType, UserType
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.types.json_text import quote_name, to_json
from ourodb.cql.wire.primitives import write_bytes
from ourodb.errors import InvalidRequest, NotSupported
from ourodb.query.analysis.assignability import (
    Call,
    TermArgument,
    contains,
    exact_type,
    find_function,
    operands,
    test,
)
from ourodb.query.analysis.bound import BoundTerm, ColumnSpec, Context
from ourodb.query.analysis.functions.aggregates import count_rows
from ourodb.query.analysis.functions.casts import cast
from ourodb.query.analysis.functions.core import (
    Aggregate,
    AnyFunction,
    Argument,
    Assignment,
    Environment,
    Execute,
    Function,
    assignment_of_types,
)
from ourodb.query.analysis.row_values import key_type, row_value
from ourodb.query.analysis.selection import cells
from ourodb.query.analysis.selection.cells import CellPath
from ourodb.query.analysis.selection.selectable import Selectable, aggregate, call, of_term
from ourodb.query.analysis.terms import prepare

_SELECTION_NODES = (
    ast.ColumnRef,
    ast.FieldSelection,
    ast.ElementSelection,
    ast.SliceSelection,
    ast.CountRows,
    ast.CellPropertySelection,
    ast.Cast,
)


class SelectClause:
    """The selectors of a SELECT, checked.

    Attributes:
        selectables: in order.
        specs: the result's columns as clients see them.
        columns: those that are read, each once.
        plain: the columns selected, when there is nothing but columns; else None.
        is_wildcard: ``SELECT *``.
        is_aggregate: some selector contains an aggregate.
    """

    __slots__ = ("columns", "is_aggregate", "is_wildcard", "plain", "selectables", "specs")

    def __init__(
        self, selectors: Sequence[ast.Selector], table: Table, context: Context, *, as_json: bool = False
    ) -> None:
        """
        Args:
            as_json: SELECT JSON: all selectors are entries of one text.
        """
        self.is_wildcard = not selectors
        if selectors:
            self.selectables = [select(each.expression, table, context) for each in selectors]
            names = [
                each.name if selector.alias is None else selector.alias
                for each, selector in zip(self.selectables, selectors, strict=True)
            ]
        else:
            self.selectables = [of_column(column) for column in table.select_order]
            names = [each.name for each in self.selectables]
        if as_json:
            self.selectables = [_as_json(self.selectables, names)]
            names = [self.selectables[0].name]
        self.specs = [
            ColumnSpec(table.keyspace, table.name, name, each.type)
            for name, each in zip(names, self.selectables, strict=True)
        ]
        self.columns: list[Column] = list(
            dict.fromkeys(column for each in self.selectables for column in each.columns)
        )
        plain = [each.column for each in self.selectables if each.column is not None]
        self.plain: list[Column] | None = plain if len(plain) == len(self.selectables) else None
        self.is_aggregate = any(each.is_aggregate for each in self.selectables)

    @property
    def only_statics(self) -> bool:
        """Whether nothing is selected but static columns and the partition key."""
        kinds = [column.kind for column in self.columns]
        return (
            not self.is_wildcard
            and ColumnKind.STATIC in kinds
            and all(kind in (ColumnKind.STATIC, ColumnKind.PARTITION_KEY) for kind in kinds)
        )


def _as_json(selected: Sequence[Selectable], names: Sequence[str]) -> Selectable:
    types = [each.type for each in selected]
    heads = [quote_name(name) + ": " for name in names]

    def execute(values: Sequence[bytes | None], environment: Environment) -> bytes:
        entries = [
            head + to_json(type, value) for head, type, value in zip(heads, types, values, strict=True)
        ]
        return f"{{{', '.join(entries)}}}".encode()

    made = Function("[json]", types, native.TEXT, execute, heading=lambda names: "[json]")
    return call(made, selected)


def of_column(column: Column) -> Selectable:
    """A column as it is."""
    get = row_value(column)
    return Selectable(
        column.type, column.name, (column,), lambda values, environment: get, column=column, is_monotonic=True
    )


def select(
    expression: ast.Selectable, table: Table, context: Context, expected: CqlType | None = None
) -> Selectable:
    """One selector.

    Args:
        expected: the type wanted, where the selector is an argument of a call.
    Raises:
        InvalidRequest: with Cassandra's text.
    """
    match expression:
        case ast.ColumnRef():
            return of_column(find_column(table, expression.name))
        case ast.CountRows():
            return aggregate(count_rows(), ())
        case ast.CellPropertySelection():
            return _select_property(expression, table, context)
        case ast.FieldSelection() | ast.ElementSelection() | ast.SliceSelection():
            return _select_part(expression, table, context)[0]
        case ast.Cast():
            return _select_cast(expression, table, context)
        case ast.TypeHint() if _has_selection(expression):
            return _select_hinted(expression, table, context)
        case ast.FunctionCall() | ast.Arithmetic() | ast.Negation():
            return _select_call(expression, table, context)
        case ast.ListLiteral() | ast.SetLiteral() | ast.MapLiteral() if _has_selection(expression):
            return _select_collection(expression, table, context, expected)
        case ast.UdtLiteral() if _has_selection(expression):
            return _select_fields(expression, table, context, expected)
        case ast.TupleLiteral() if len(expression.elements) > 1 and _has_selection(expression):
            return _select_tuple(expression, table, context)
        case ast.TupleLiteral() if len(expression.elements) == 1:
            inner = select(expression.elements[0], table, context, expected)
            inner.name = f"({inner.name})"
            return inner
        case _:
            return _select_term(expression, table, context, expected)


def _has_selection(expression: ast.Selectable) -> bool:
    """Whether there is something in it that only a row can give."""
    return contains(expression, _SELECTION_NODES)


def _select_term(
    term: ast.Selectable, table: Table, context: Context, expected: CqlType | None
) -> Selectable:
    type = exact_type(term, context, table) or expected
    if type is None:
        raise _cannot_infer(term)
    spec = ColumnSpec(table.keyspace, table.name, "[selection]", type)
    if isinstance(term, ast.TypeHint):
        # The marker in ``(int) ?`` takes the hint's type; elsewhere a hint is checked against its receiver.
        if test(term.operand, spec, context) is Assignment.NOT:
            raise InvalidRequest(f"Cannot assign value {term} to {term} of type {type}")
        return of_term(prepare(term.operand, spec, context), _hint_name(term, table) + str(term.operand))
    return of_term(prepare(term, spec, context), str(term))


def _hint_name(hint: ast.TypeHint, table: Table) -> str:
    """How a hint begins the name of its column: a user type with its keyspace, as in Cassandra."""
    name = hint.type
    if isinstance(name, ast.UserTypeName):
        name = ast.UserTypeName(table.keyspace, name.name)
    return f"({name})"


def _select_hinted(hint: ast.TypeHint, table: Table, context: Context) -> Selectable:
    type = type_names.resolve_type(hint.type, table.keyspace, context.schema)
    operand = select(hint.operand, table, context, type)
    if assignment_of_types(operand.type, type) is Assignment.NOT:
        raise InvalidRequest(f"Cannot assign value {hint} to {hint} of type {type}")
    name = _hint_name(hint, table) + operand.name
    return Selectable(type, name, operand.columns, operand.on_row, operand.on_group)


# --- calls ---------------------------------------------------------------------------------------------------------


@dataclass(slots=True, eq=False)
class _SelectedArgument:
    """An argument that has a type of its own, because it is made of columns."""

    expression: ast.Selectable
    type: CqlType
    is_marker = False
    list_length = None

    def test(self, type: CqlType) -> Assignment:
        return assignment_of_types(self.type, type)

    def compatible_type(self) -> CqlType | None:
        return self.type

    def __str__(self) -> str:
        return str(self.expression)


def _select_call(expression: Call, table: Table, context: Context) -> Selectable:
    given: Sequence[ast.Selectable] = operands(expression)
    if isinstance(expression, ast.FunctionCall) and _counts_rows(expression):
        return aggregate(count_rows(), ())
    prepared: list[Selectable | None] = []
    arguments: list[Argument] = []
    for each in given:
        # Calls and columns tell their types; literals and markers take what the function wants.
        known = select(each, table, context) if _has_selection(each) or isinstance(each, Call) else None
        prepared.append(known)
        arguments.append(
            TermArgument(each, context, table) if known is None else _SelectedArgument(each, known.type)
        )
    function: AnyFunction | None = find_function(expression, arguments, None, table, context)
    if function is None:
        assert isinstance(expression, ast.FunctionCall)
        raise InvalidRequest(f"Unknown function '{expression.name}'")
    selected = [
        known if known is not None else select(each, table, context, type)
        for known, each, type in zip(prepared, given, function.argument_types, strict=True)
    ]
    if isinstance(function, Aggregate):
        return aggregate(function, selected)
    return call(function, selected)


def _counts_rows(expression: ast.FunctionCall) -> bool:
    return (
        expression.name.name == "count"
        and expression.name.keyspace in (None, "system")
        and len(expression.arguments) == 1
        and isinstance(expression.arguments[0], ast.Constant)
    )


def _select_cast(expression: ast.Cast, table: Table, context: Context) -> Selectable:
    operand = select(expression.operand, table, context)
    target = native.NATIVE_TYPES[expression.type.name]
    function = cast(operand.type, target)
    if function is None:
        raise InvalidRequest(f"{expression.operand} cannot be cast to {target}")
    return call(function, [operand])


# --- collections and tuples of what rows hold ----------------------------------------------------------------------


def _cannot_infer(expression: ast.Selectable) -> InvalidRequest:
    return InvalidRequest(
        f"Cannot infer type for term {expression} in selection clause (try using a cast to force a type)"
    )


class _Element:
    """An element of a collection or tuple: prepared at once where it has a type of its own, so that nested ones aren't
    prepared again and again.
    """

    __slots__ = ("expression", "prepared", "type")

    def __init__(self, expression: ast.Selectable, table: Table, context: Context) -> None:
        self.expression = expression
        self.prepared: Selectable | None = None
        self.type: CqlType | None = None
        if isinstance(expression, ast.UdtLiteral):
            # Only what it is for tells its type.
            return
        if _has_selection(expression):
            self.prepared = select(expression, table, context)
            self.type = self.prepared.type.frozen()
        else:
            self.type = exact_type(expression, context, table)

    def select(self, type: CqlType, table: Table, context: Context) -> Selectable:
        return self.prepared or select(self.expression, table, context, type)


def _first_type(parts: Sequence[_Element]) -> CqlType | None:
    return next((part.type for part in parts if part.type is not None), None)


def _select_collection(
    expression: ast.ListLiteral | ast.SetLiteral | ast.MapLiteral,
    table: Table,
    context: Context,
    expected: CqlType | None,
) -> Selectable:
    type: CqlType | None = expected
    flat = [_Element(part, table, context) for part in operands(expression)]
    if isinstance(expression, ast.MapLiteral):
        key = _first_type(flat[::2])
        value = _first_type(flat[1::2])
        if key is not None and value is not None:
            type = MapType(key, value)
    else:
        element = _first_type(flat)
        if element is not None:
            type = ListType(element) if isinstance(expression, ast.ListLiteral) else SetType(element)
    if not isinstance(type, CollectionType):
        raise _cannot_infer(expression)
    if isinstance(type, MapType):
        count = len(flat) // 2
        wanted = [type.key, type.element] * count
    else:
        count = len(flat)
        wanted = [type.element] * count
    head = count.to_bytes(4, "big")
    in_type_order = type.in_type_order

    def execute(values: Sequence[bytes | None], environment: Environment) -> bytes:
        return in_type_order(head + b"".join(map(write_bytes, values)))

    return _composed(expression, type, flat, wanted, execute, table, context)


def _select_fields(
    expression: ast.UdtLiteral, table: Table, context: Context, expected: CqlType | None
) -> Selectable:
    """A value of a user type; or a map whose keys are columns, which is written alike."""
    if isinstance(expected, MapType):
        entries = tuple((ast.ColumnRef(name), value) for name, value in expression.fields)
        return _select_collection(ast.MapLiteral(entries), table, context, expected)
    if not isinstance(expected, UserType):
        raise _cannot_infer(expression)
    type, names = expected, expected.field_names
    unknown = next((name for name, _ in expression.fields if name not in names), None)
    if unknown is not None:
        raise InvalidRequest(f"Unknown field '{unknown}' in value of user defined type {type.name}")
    places = [names.index(name) for name, _ in expression.fields]
    wanted = [type.components[place] for place in places]
    selected = [
        select(value, table, context, kind)
        for (_, value), kind in zip(expression.fields, wanted, strict=True)
    ]
    if any(
        assignment_of_types(part.type, kind) is Assignment.NOT
        for part, kind in zip(selected, wanted, strict=True)
    ):
        raise InvalidRequest(f"Cannot assign value {expression} to {expression} of type {type.frozen()}")

    def execute(values: Sequence[bytes | None], environment: Environment) -> bytes:
        fields: list[bytes | None] = [None] * len(names)
        for place, value in zip(places, values, strict=True):
            fields[place] = value
        return type.join(fields)

    def column_name(parts: Sequence[str]) -> str:
        pairs = zip(expression.fields, parts, strict=True)
        return "{" + ", ".join([f"{quote_identifier(field)}: {part}" for (field, _), part in pairs]) + "}"

    return call(Function(str(expression), wanted, type.frozen(), execute, heading=column_name), selected)


def _select_tuple(expression: ast.TupleLiteral, table: Table, context: Context) -> Selectable:
    parts = [_Element(part, table, context) for part in expression.elements]
    known = [part.type for part in parts if part.type is not None]
    if len(known) < len(parts):
        raise _cannot_infer(expression)
    type = TupleType(tuple(known))

    def execute(values: Sequence[bytes | None], environment: Environment) -> bytes:
        return type.join(list(values))

    return _composed(expression, type, parts, known, execute, table, context)


def _composed(
    expression: ast.Selectable,
    type: CqlType,
    parts: Sequence[_Element],
    wanted: Sequence[CqlType],
    execute: Execute,
    table: Table,
    context: Context,
) -> Selectable:
    name = str(expression)
    made = Function(name, wanted, type, execute, heading=lambda names: name)
    selected = [part.select(part_type, table, context) for part, part_type in zip(parts, wanted, strict=True)]
    return call(made, selected)


# --- inside of cells -----------------------------------------------------------------------------------------------


def _field(operand: Selectable, name: str) -> tuple[UserType, int]:
    type = operand.type
    if not isinstance(type, UserType):
        raise InvalidRequest(f"Invalid field selection: {operand.name} of type {type} is not a user type")
    index = type.field_index(name)
    if index < 0:
        raise InvalidRequest(f"{operand.name} of type {type} has no field {name}")
    return type, index


def _collection(operand: Selectable, what: str) -> CollectionType:
    type = operand.type
    if not isinstance(type, CollectionType):
        if what == "Element":
            raise InvalidRequest(
                f"Invalid element selection: {operand.name} is of type {type} is not a collection"
            )
        raise InvalidRequest(f"Invalid slice selection: {operand.name} of type {type} is not a collection")
    if isinstance(type, ListType):
        raise InvalidRequest(
            f"{what} selection is only allowed on sets and maps, but {operand.name} is a list"
        )
    return type


def _key(
    term: ast.Term, operand: Selectable, type: CollectionType, table: Table, context: Context
) -> BoundTerm:
    """What stands in the brackets of ``operand[...]``."""
    whole = ColumnSpec(table.keyspace, table.name, operand.name, type)
    role = "key" if isinstance(type, MapType) else "value"
    return prepare(term, whole.of(role, key_type(type)), context)


def _select_part(
    expression: ast.FieldSelection | ast.ElementSelection | ast.SliceSelection, table: Table, context: Context
) -> tuple[Selectable, CellPath]:
    """The selector of a field, an element or a slice, and which one that is."""
    operand = select(expression.operand, table, context)
    if isinstance(expression, ast.FieldSelection):
        user_type, index = _field(operand, expression.field)
        return cells.field(operand, user_type, expression.field, index), CellPath(field=index)
    if isinstance(expression, ast.ElementSelection):
        type = _collection(operand, "Element")
        key = _key(expression.key, operand, type, table, context)
        return cells.element(operand, type, key, str(expression.key)), CellPath(key=key)
    type = _collection(operand, "Slice")
    low = None if expression.low is None else _key(expression.low, operand, type, table, context)
    high = None if expression.high is None else _key(expression.high, operand, type, table, context)
    text = f"[{expression.low or ''}..{expression.high or ''}]"
    return cells.piece(operand, type, low, high, text), CellPath(low=low, high=high)


def _select_property(expression: ast.CellPropertySelection, table: Table, context: Context) -> Selectable:
    property, operand = expression.property, expression.operand
    if isinstance(operand, ast.FieldSelection | ast.ElementSelection | ast.SliceSelection):
        selected, part = _select_part(operand, table, context)
        if not isinstance(operand.operand, ast.ColumnRef):
            raise NotSupported(f"A write time or TTL of {operand}")
    else:
        selected, part = select(operand, table, context), CellPath()
    (column,) = selected.columns
    if column.is_key:
        raise InvalidRequest(f"Cannot use selection function {property} on PRIMARY KEY part {column.name}")
    return cells.cell_property(property, column, part, selected.name)
