"""Tests how well terms fit types, and resolves function calls.

``test`` rates how well a term would fit a type, without raising an error; ``exact_type`` returns the type that a term
has by itself. Overload resolution uses both, and both must resolve nested calls, so each call's resolution is cached
per receiving type.

Source: Apache Cassandra 5, ``AssignmentTestable``, ``Constants.Literal``, ``FunctionCall.Raw``.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from itertools import repeat
from typing import Final, TypeAlias

from ourodb.cql.schema import type_names
from ourodb.cql.schema.model import Table
from ourodb.cql.syntax import ast
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import CollectionType, ListType, MapType, SetType
from ourodb.cql.types.composite import TupleType, UserType
from ourodb.cql.types.native import INTEGERS
from ourodb.cql.types.vector import VectorType
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import ColumnSpec, Context
from ourodb.query.analysis.functions.core import (
    SYSTEM,
    AnyFunction,
    Argument,
    Assignment,
    assignment_of_types,
    resolve_operation,
)
from ourodb.query.analysis.functions.native import find
from ourodb.query.analysis.functions.numbers import FLOATING
from ourodb.query.analysis.functions.operations import NEGATIONS, operators
from ourodb.query.analysis.functions.user import functions_named

Kind = ast.ConstantKind


def test(term: ast.Selectable, receiver: ColumnSpec, context: Context) -> Assignment:
    """How well a term fits ``receiver``, without an error when it doesn't."""
    type = receiver.type
    match term:
        case ast.Constant():
            return test_constant(term, type)
        case ast.Marker() | ast.Null():
            return Assignment.WEAK
        case ast.ListLiteral():
            return _test_list(term, receiver, context)
        case ast.SetLiteral():
            if isinstance(type, MapType) and not term.elements:
                return Assignment.WEAK
            if not isinstance(type, SetType):
                return Assignment.NOT
            return _test_all(term.elements, receiver.of("value", type.element), context)
        case ast.MapLiteral():
            if not isinstance(type, MapType):
                return Assignment.NOT
            key_spec = receiver.of("key", type.key)
            keys = _test_all([key for key, _ in term.entries], key_spec, context)
            entry_spec = receiver.of("value", type.element)
            return max(keys, _test_all([value for _, value in term.entries], entry_spec, context))
        case ast.UdtLiteral():
            return _test_udt(term, receiver, context)
        case ast.TupleLiteral():
            return _test_tuple(term, receiver, context)
        case ast.TypeHint():
            return assignment_of_types(hinted(term, context, receiver.keyspace), type)
        case ast.FunctionCall() | ast.Arithmetic() | ast.Negation():
            return _test_call(term, receiver, context)
        case ast.Reference():
            return assignment_of_types(context.reference_type(term), type)
        case _:
            return Assignment.NOT


def _test_all(terms: Sequence[ast.Selectable], spec: ColumnSpec, context: Context) -> Assignment:
    if not terms:
        return Assignment.WEAK
    return max(test(term, spec, context) for term in terms)


def _test_list(literal: ast.ListLiteral, receiver: ColumnSpec, context: Context) -> Assignment:
    type = receiver.type
    if isinstance(type, VectorType):
        if len(literal.elements) != type.dimension:
            return Assignment.NOT
    elif not isinstance(type, ListType):
        raise no_list(type)
    return _test_all(literal.elements, receiver.of("value", type.element), context)


def _test_udt(literal: ast.UdtLiteral, receiver: ColumnSpec, context: Context) -> Assignment:
    type = receiver.type
    if not isinstance(type, UserType):
        return Assignment.NOT
    for name, value in literal.fields:
        index = type.field_index(name)
        if index < 0:
            return Assignment.NOT
        spec = receiver.part(f"{receiver.name}.{name}", type.components[index])
        if test(value, spec, context) is Assignment.NOT:
            return Assignment.NOT
    return Assignment.WEAK


def _test_tuple(literal: ast.TupleLiteral, receiver: ColumnSpec, context: Context) -> Assignment:
    type = receiver.type
    if not isinstance(type, TupleType):
        return test(literal.elements[0], receiver, context) if len(literal.elements) == 1 else Assignment.NOT
    if len(literal.elements) > len(type.components):
        return Assignment.NOT
    for index, element in enumerate(literal.elements):
        spec = receiver.part(f"{receiver.name}[{index}]", type.components[index])
        if test(element, spec, context) is Assignment.NOT:
            return Assignment.NOT
    return Assignment.WEAK


def _test_call(call: Call, receiver: ColumnSpec, context: Context) -> Assignment:
    # Whether the arguments are right is told when the call itself is prepared; here only its result counts.
    try:
        table = context.schema.table(receiver.keyspace, receiver.table)
        function = function_of(call, receiver.type, table, context)
    except InvalidRequest:
        return Assignment.WEAK
    if function is None:
        return Assignment.WEAK
    return assignment_of_types(function.return_type, receiver.type)


def exact_type(term: ast.Selectable, context: Context, table: Table | None) -> CqlType | None:
    """The type of a term that can have but one, else None."""
    match term:
        case ast.TypeHint():
            return hinted(term, context, None if table is None else table.keyspace)
        case ast.FunctionCall() | ast.Arithmetic() | ast.Negation():
            try:
                function = function_of(term, None, table, context)
            except InvalidRequest:
                return None
            return None if function is None else function.return_type
        case ast.Reference():
            return context.reference_type(term)
        case ast.TupleLiteral():
            types = [exact_type(element, context, table) for element in term.elements]
            known = [type for type in types if type is not None]
            if len(known) < len(types):
                return None
            return known[0] if len(known) == 1 else TupleType(tuple(known))
        case ast.ListLiteral() | ast.SetLiteral():
            for element in term.elements:
                type = exact_type(element, context, table)
                if type is not None:
                    made = ListType if isinstance(term, ast.ListLiteral) else SetType
                    return made(type, frozen=True)
            return None
        case ast.MapLiteral():
            for key, value in term.entries:
                key_type = exact_type(key, context, table)
                value_type = exact_type(value, context, table)
                if key_type is not None and value_type is not None:
                    return MapType(key_type, value_type, frozen=True)
            return None
        case _:
            return None


# --- constants ----------------------------------------------------------------------------------------------


_WEAKLY_ASSIGNABLE: Final = {
    Kind.STRING: {"ascii", "text", "inet", "date", "time", "timestamp"},
    Kind.INTEGER: {*INTEGERS, *FLOATING, "date", "time", "timestamp", "duration"},
    Kind.UUID: {"uuid", "timeuuid"},
    Kind.FLOAT: {*FLOATING},
    Kind.BOOLEAN: {"boolean"},
    Kind.HEX: {"blob"},
    Kind.DURATION: {"duration"},
}


LONG_DIGITS_MAX: Final = 20
"""Characters of the longest bigint, its sign included. Python converts no number of some thousand digits."""


def preferred_type(constant: ast.Constant) -> CqlType:
    """The type that a literal has where nothing else tells."""
    text = constant.text
    match constant.kind:
        case Kind.STRING:
            return native.ASCII if text.isascii() else native.TEXT
        case Kind.INTEGER:
            if len(text) > LONG_DIGITS_MAX:
                return native.VARINT
            number = int(text)
            if -(1 << 31) <= number < 1 << 31:
                return native.INT
            return native.BIGINT if -(1 << 63) <= number < 1 << 63 else native.VARINT
        case Kind.UUID:
            return native.TIMEUUID if text[14:15] == "1" else native.UUID
        case Kind.FLOAT:
            try:
                number_is_double = "n" in text.lower() or Decimal(repr(float(text))) == Decimal(text)
            except InvalidOperation:
                number_is_double = True
            return native.DOUBLE if number_is_double else native.DECIMAL
        case Kind.BOOLEAN:
            return native.BOOLEAN
        case Kind.HEX:
            return native.BLOB
        case _:
            return native.DURATION


def _likely_type(term: ast.Selectable) -> CqlType | None:
    """The type that a literal would best be taken for; None for maps, whose literals user types share, and the like."""
    match term:
        case ast.Constant():
            return preferred_type(term)
        case ast.ListLiteral() | ast.SetLiteral():
            found = [_likely_type(element) for element in term.elements]
            for type in found:
                if type is not None and all(
                    other is not None and assignment_of_types(other, type) is not Assignment.NOT
                    for other in found
                ):
                    made = ListType if isinstance(term, ast.ListLiteral) else SetType
                    return made(type, frozen=True)
            return None
        case ast.TupleLiteral():
            parts = [type for type in map(_likely_type, term.elements) if type is not None]
            return TupleType(tuple(parts)) if len(parts) == len(term.elements) > 1 else None
        case _:
            return None


def test_constant(constant: ast.Constant, type: CqlType) -> Assignment:
    if isinstance(type, (CollectionType, UserType, VectorType)):
        return Assignment.NOT
    if type.cql_name not in native.NATIVE_TYPES:
        return Assignment.WEAK
    if type == preferred_type(constant):
        return Assignment.EXACT
    return Assignment.WEAK if type.cql_name in _WEAKLY_ASSIGNABLE[constant.kind] else Assignment.NOT


# --- parts of terms -----------------------------------------------------------------------------------------


def no_list(type: CqlType) -> InvalidRequest:
    return InvalidRequest(f"Unexpected receiver type '{type}'; only list and vector are expected")


def operands(term: ast.Selectable) -> Sequence[ast.Selectable]:
    """The terms directly inside a term: what a call or an operator is applied to, the parts of a literal."""
    match term:
        case ast.FunctionCall():
            return term.arguments
        case ast.Arithmetic():
            return term.left, term.right
        case ast.TypeHint() | ast.Cast() | ast.Negation():
            return (term.operand,)
        case ast.ListLiteral() | ast.SetLiteral() | ast.TupleLiteral():
            return term.elements
        case ast.MapLiteral():
            return [part for entry in term.entries for part in entry]
        case ast.UdtLiteral():
            return [value for _, value in term.fields]
        case _:
            return ()


def contains(term: ast.Selectable, nodes: type | tuple[type, ...]) -> bool:
    """Whether the term is one of these nodes, or has one anywhere inside."""
    if isinstance(term, nodes):
        return True
    # Long literals are made of constants: these get their answer at once.
    return not isinstance(term, ast.Constant) and any(map(contains, operands(term), repeat(nodes)))


# --- calls --------------------------------------------------------------------------------------------------


def hinted(hint: ast.TypeHint, context: Context, keyspace: str | None) -> CqlType:
    """Resolve a type hint in the receiver's keyspace, so that the session needs no current keyspace."""
    return type_names.resolve_type(hint.type, keyspace or context.keyspace or SYSTEM, context.schema)


@dataclass(slots=True, eq=False)
class TermArgument:
    """A term as an argument of a call that is being resolved."""

    term: ast.Selectable
    context: Context
    table: Table | None

    def test(self, type: CqlType) -> Assignment:
        keyspace = self.table.keyspace if self.table is not None else ""
        name = self.table.name if self.table is not None else ""
        return test(self.term, ColumnSpec(keyspace, name, "argument", type), self.context)

    def compatible_type(self) -> CqlType | None:
        return _likely_type(self.term) or exact_type(self.term, self.context, self.table)

    @property
    def list_length(self) -> int | None:
        return len(self.term.elements) if isinstance(self.term, ast.ListLiteral) else None

    @property
    def is_marker(self) -> bool:
        return contains(self.term, ast.Marker)

    def __str__(self) -> str:
        return str(self.term)


Call: TypeAlias = ast.FunctionCall | ast.Arithmetic | ast.Negation


def find_function(
    call: Call,
    arguments: Sequence[Argument],
    receiver: CqlType | None,
    table: Table | None,
    context: Context,
) -> AnyFunction | None:
    """The function behind a call or an operator."""
    if isinstance(call, ast.FunctionCall):
        holder = call.name.keyspace or (context.keyspace if table is None else table.keyspace)
        keyspace = context.schema.keyspaces.get(holder or "")
        own = () if keyspace is None else functions_named(keyspace, call.name.name)
        found = find(call.name, arguments, receiver, table, own)
        if found is not None and found.keyspace != SYSTEM:
            context.called.append(found)
        return found
    if isinstance(call, ast.Negation):
        return resolve_operation("-", NEGATIONS, arguments, receiver)
    return resolve_operation(call.op, operators(call.op), arguments, receiver)


def function_of(
    call: Call, receiver: CqlType | None, table: Table | None, context: Context
) -> AnyFunction | None:
    key = (id(call), receiver)
    if key not in context.calls:
        arguments = [TermArgument(operand, context, table) for operand in operands(call)]
        try:
            context.calls[key] = find_function(call, arguments, receiver, table, context)
        except InvalidRequest as error:
            context.calls[key] = error
    found = context.calls[key]
    if isinstance(found, InvalidRequest):
        raise found
    return found
