"""Terms: literals, bind markers, casts and calls, each checked against the type that receives it.

``prepare(term, receiver, context)`` gives a bound term (``bound``): a constant, a marker, or something to compute at
each execution.

Source: Apache Cassandra 5, ``Constants``, ``Lists``, ``Sets``, ``Maps``, ``Tuples``, ``UserTypes``, ``Vectors``,
``TypeCast``, ``FunctionCall``.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress

from ourodb.base.time_slices import let_go
from ourodb.cql.syntax import ast
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import ListType, MapType, SetType
from ourodb.cql.types.composite import TupleType, UserType
from ourodb.cql.types.vector import VectorType
from ourodb.cql.wire.primitives import UNSET, UnsetType, Value
from ourodb.errors import InvalidRequest, NotSupported
from ourodb.query.analysis.assignability import (
    Call,
    contains,
    function_of,
    hinted,
    no_list,
    operands,
    test,
    test_constant,
)
from ourodb.query.analysis.bound import (
    NO_ENVIRONMENT,
    NO_VALUES,
    BoundTerm,
    ColumnSpec,
    Computed,
    Constant,
    Context,
)
from ourodb.query.analysis.functions.core import (
    Assignment,
    Environment,
    Function,
    assignment_of_types,
)

Kind = ast.ConstantKind


def prepare(term: ast.Selectable, receiver: ColumnSpec, context: Context) -> BoundTerm:
    """The term checked and compiled as a value for ``receiver``.

    Raises:
        InvalidRequest: with Cassandra's text, when it can't be one.
    """
    match term:
        case ast.Constant():
            constant = _prepare_constant(term, receiver)
            return constant if isinstance(constant, Constant) else context.drawn(constant)
        case ast.Marker():
            return context.bind(term, receiver)
        case ast.Null():
            if receiver.type.is_counter:
                raise InvalidRequest("Invalid null value for counter increment/decrement")
            return Constant(receiver.type, None)
        case ast.ListLiteral():
            return _prepare_list(term, receiver, context)
        case ast.SetLiteral():
            return _prepare_set(term, receiver, context)
        case ast.MapLiteral():
            return _prepare_map(term, receiver, context)
        case ast.UdtLiteral():
            return _prepare_udt(term, receiver, context)
        case ast.TupleLiteral():
            return _prepare_tuple(term, receiver, context)
        case ast.FunctionCall() | ast.Arithmetic() | ast.Negation():
            return _prepare_call(term, receiver, context)
        case ast.TypeHint():
            return _prepare_type_hint(term, receiver, context)
        case ast.Reference():
            return context.refer(term, receiver)
        case _:
            raise NotSupported(f"{term} as a value")


# --- constants ----------------------------------------------------------------------------------------------


def _prepare_constant(constant: ast.Constant, receiver: ColumnSpec) -> BoundTerm:
    type = receiver.type
    if test_constant(constant, type) is Assignment.NOT:
        raise InvalidRequest(
            f'Invalid {constant.kind} constant ({constant.text}) for "{receiver.name}" of type {type}'
        )
    if type is native.TIMESTAMP and constant.kind is Kind.STRING and constant.text.lower() == "now":
        return Computed(
            type, lambda values, environment: (environment.clock.wall_us() // 1000).to_bytes(8, "big")
        )
    return Constant(type, parse_constant(constant, type))


def parse_constant(constant: ast.Constant, type: CqlType) -> bytes:
    """Bytes of a literal that is assignable to ``type``."""
    if constant.kind is Kind.HEX:
        digits = constant.text[2:]
        if len(digits) % 2:
            raise InvalidRequest(f"cannot parse '{digits}' as hex bytes")
        value = bytes.fromhex(digits)
        type.validate(value)
        return value
    if not isinstance(type, TupleType):
        return type.parse(constant.text)
    try:
        return type.in_type_order(_of_text(constant.text, type))
    except InvalidRequest:
        # Unlike in Cassandra, the text may also be the tuple's bytes in hex digits.
        with suppress(InvalidRequest):
            return type.parse(constant.text)
        raise


def _of_text(text: str, type: CqlType) -> bytes:
    """Parse a value. Colons separate the components of a tuple, ``@`` is null, and a backslash escapes both.

    Source: ``TupleType.fromString``.
    """
    if not isinstance(type, TupleType | UserType):
        return type.parse(text)
    texts = re.split(r"(?<!\\):", text) if text else []
    if len(texts) > len(type.components):
        raise InvalidRequest(
            f"Invalid tuple literal: too many elements. Type {type} expects {len(type.components)} but got {len(texts)}"
        )
    return type.join(
        [
            None if each == "@" else _of_text(re.sub(r"\\([:@])", r"\1", each), part)
            for each, part in zip(texts, type.components, strict=False)
        ]
    )


# --- collections, tuples, user types, vectors ---------------------------------------------------------------


def _check_assignable(
    term: ast.Selectable, spec: ColumnSpec, context: Context, receiver: ColumnSpec, kind: str, part: str
) -> None:
    if test(term, spec, context) is Assignment.NOT:
        raise InvalidRequest(
            f"Invalid {kind} literal for {receiver.name}: {part} {term} is not of type {spec.type}"
        )


def _invalid_literal(kind: str, receiver: ColumnSpec) -> InvalidRequest:
    return InvalidRequest(f"Invalid {kind} literal for {receiver.name} of type {receiver.type}")


def _without_markers(
    term: ast.Selectable, spec: ColumnSpec, context: Context, receiver: ColumnSpec, kind: str
) -> BoundTerm:
    if contains(term, ast.Marker):
        raise InvalidRequest(
            f"Invalid {kind} literal for {receiver.name}: bind variables are not supported inside collection literals"
        )
    return prepare(term, spec, context)


def _composed(type: CqlType, parts: list[BoundTerm], join: Callable[[list[Value]], Value]) -> BoundTerm:
    """Apply ``join`` to the parts' values: at once if all of them are constants, otherwise at each execution.

    Args:
        parts: this function may empty the list.
    """
    if all(isinstance(part, Constant) for part in parts):
        values = [part.evaluate(NO_VALUES, NO_ENVIRONMENT) for part in parts]
        let_go(parts)
        joined = join(values)
        let_go(values)
        assert not isinstance(joined, UnsetType)
        return Constant(type, joined)
    evaluators = [part.evaluate for part in parts]

    def evaluate(values: Sequence[Value], environment: Environment) -> Value:
        return join([evaluator(values, environment) for evaluator in evaluators])

    return Computed(type, evaluate)


def _all_set(elements: list[Value], where: str) -> list[bytes] | None:
    """The elements, or None when one isn't set."""
    found: list[bytes] = []
    for element in elements:
        if element is None:
            raise InvalidRequest(f"null is not supported inside {where}")
        if isinstance(element, UnsetType):
            return None
        found.append(element)
    return found


def _prepare_list(literal: ast.ListLiteral, receiver: ColumnSpec, context: Context) -> BoundTerm:
    type = receiver.type
    if isinstance(type, ListType):
        return _prepare_elements("list", type, literal.elements, receiver, context)
    if not isinstance(type, VectorType):
        raise no_list(type)
    if len(literal.elements) != type.dimension:
        raise InvalidRequest(
            f"Invalid vector literal for {receiver.name} of type {type}; "
            f"expected {type.dimension} elements, but given {len(literal.elements)}"
        )
    return _prepare_elements("vector", type, literal.elements, receiver, context)


def _prepare_set(literal: ast.SetLiteral, receiver: ColumnSpec, context: Context) -> BoundTerm:
    type = receiver.type
    if isinstance(type, MapType) and not literal.elements:
        return Constant(type, type.join([]))
    if not isinstance(type, SetType):
        raise _invalid_literal("set", receiver)
    return _prepare_elements("set", type, literal.elements, receiver, context)


def _prepare_elements(
    kind: str,
    type: ListType | SetType | VectorType,
    terms: Sequence[ast.Selectable],
    receiver: ColumnSpec,
    context: Context,
) -> BoundTerm:
    spec = receiver.of("value", type.element)
    for term in terms:
        _check_assignable(term, spec, context, receiver, kind, "value")
    if kind == "vector":
        parts = [prepare(term, spec, context) for term in terms]
    else:
        parts = [_without_markers(term, spec, context, receiver, kind) for term in terms]

    def join(elements: list[Value]) -> Value:
        found = _all_set(elements, "vectors" if kind == "vector" else "collections")
        if found is None:
            return UNSET
        return type.in_type_order(type.join(found)) if kind == "set" else type.join(found)

    return _composed(type, parts, join)


def _prepare_map(literal: ast.MapLiteral, receiver: ColumnSpec, context: Context) -> BoundTerm:
    type = receiver.type
    if not isinstance(type, MapType):
        raise _invalid_literal("map", receiver)
    key_spec = receiver.of("key", type.key)
    entry_spec = receiver.of("value", type.element)
    for key, value in literal.entries:
        _check_assignable(key, key_spec, context, receiver, "map", "key")
        _check_assignable(value, entry_spec, context, receiver, "map", "value")
    parts = []
    for key, value in literal.entries:
        parts.append(_without_markers(key, key_spec, context, receiver, "map"))
        parts.append(_without_markers(value, entry_spec, context, receiver, "map"))

    def join(elements: list[Value]) -> Value:
        found = _all_set(elements, "collections")
        if found is None:
            return UNSET
        return type.in_type_order(type.join(list(zip(found[::2], found[1::2], strict=True))))

    return _composed(type, parts, join)


def _prepare_udt(literal: ast.UdtLiteral, receiver: ColumnSpec, context: Context) -> BoundTerm:
    type = receiver.type
    if not isinstance(type, UserType):
        raise _invalid_literal("user type", receiver)
    given = dict(literal.fields)
    parts: list[BoundTerm] = []
    for name, field_type in zip(type.field_names, type.components, strict=True):
        value = given.pop(name, None)
        if value is None:
            parts.append(Constant(field_type, None))
            continue
        spec = receiver.part(f"{receiver.name}.{name}", field_type)
        if test(value, spec, context) is Assignment.NOT:
            raise InvalidRequest(
                f"Invalid user type literal for {receiver.name}: field {name} is not of type {field_type}"
            )
        parts.append(prepare(value, spec, context))
    if given:
        raise InvalidRequest(f"Unknown field '{next(iter(given))}' in value of user defined type {type.name}")
    return _of_components(
        type, parts, lambda index: f"field '{type.field_names[index]}' of user defined type {type.name}"
    )


def _prepare_tuple(literal: ast.TupleLiteral, receiver: ColumnSpec, context: Context) -> BoundTerm:
    type = receiver.type
    if not isinstance(type, TupleType):
        if len(literal.elements) == 1:
            return prepare(literal.elements[0], receiver, context)
        raise InvalidRequest(f"Invalid tuple type literal for {receiver.name} of type {type}")
    if len(literal.elements) > len(type.components):
        raise InvalidRequest(
            f"Invalid tuple literal for {receiver.name}: too many elements. Type {type} expects "
            f"{len(type.components)} but got {len(literal.elements)}"
        )
    specs = [receiver.part(f"{receiver.name}[{index}]", part) for index, part in enumerate(type.components)]
    for index, (element, spec) in enumerate(zip(literal.elements, specs, strict=False)):
        if test(element, spec, context) is Assignment.NOT:
            raise InvalidRequest(
                f"Invalid tuple literal for {receiver.name}: component {index} is not of type {spec.type}"
            )
    parts = [prepare(element, spec, context) for element, spec in zip(literal.elements, specs, strict=False)]
    return _of_components(type, parts, lambda index: f"tuple field number {index}")


def _of_components(
    type: TupleType | UserType, parts: list[BoundTerm], named: Callable[[int], str]
) -> BoundTerm:
    """The value of these components; ``named`` says how a message calls the one with an index."""

    def join(elements: list[Value]) -> Value:
        if UNSET in elements:
            raise InvalidRequest(f"Invalid unset value for {named(elements.index(UNSET))}")
        return type.join(elements)  # type: ignore[arg-type]

    return _composed(type, parts, join)


# --- type hints and calls -----------------------------------------------------------------------------------


def _prepare_type_hint(hint: ast.TypeHint, receiver: ColumnSpec, context: Context) -> BoundTerm:
    type = hinted(hint, context, receiver.keyspace)
    spec = ColumnSpec(receiver.keyspace, receiver.table, str(hint), type)
    if test(hint.operand, spec, context) is Assignment.NOT:
        raise InvalidRequest(f"Cannot cast value {hint.operand} to type {hint.type}")
    if test(hint, receiver, context) is Assignment.NOT:
        raise InvalidRequest(f"Cannot assign value {hint} to {receiver.name} of type {receiver.type}")
    # The marker of ``(int) ?`` is for the receiver, as in Cassandra.
    return prepare(hint.operand, receiver, context)


def _prepare_call(call: Call, receiver: ColumnSpec, context: Context) -> BoundTerm:
    table = context.schema.table(receiver.keyspace, receiver.table)
    function = function_of(call, receiver.type, table, context)
    if function is None:
        assert isinstance(call, ast.FunctionCall)
        raise InvalidRequest(f"Unknown function {call.name} called")
    if not isinstance(function, Function):
        raise InvalidRequest("Aggregation function are not supported in the where clause")
    if assignment_of_types(function.return_type, receiver.type) is Assignment.NOT:
        if isinstance(call, ast.Arithmetic):
            what = f"operation {call.op}"
        else:
            what = f"function {function.qualified_name}"
        raise InvalidRequest(
            f"Type error: cannot assign result of {what} (type {function.return_type}) to "
            f"{receiver.name} (type {receiver.type})"
        )
    parts = []
    for index, (operand, type) in enumerate(zip(operands(call), function.argument_types, strict=True)):
        # Clients see this name where the argument is a marker.
        spec = receiver.part(f"arg{index}({function.qualified_name.lower()})", type)
        parts.append(prepare(operand, spec, context))
    term = called(function, parts)
    return term if function.is_pure or function.definition is not None else context.drawn(term)


def called(function: Function, parts: Sequence[BoundTerm]) -> BoundTerm:
    """Return the term that calls a function with these prepared arguments."""
    execute = function.execute
    if function.is_pure and all(isinstance(part, Constant) for part in parts):
        constants = [part.value for part in parts if isinstance(part, Constant)]
        return Constant(function.return_type, execute(constants, NO_ENVIRONMENT))
    evaluators = [part.evaluate for part in parts]
    name = function.qualified_name

    def evaluate(values: Sequence[Value], environment: Environment) -> Value:
        arguments: list[bytes | None] = []
        for evaluator in evaluators:
            value = evaluator(values, environment)
            if isinstance(value, UnsetType):
                raise InvalidRequest(f"Invalid unset value for argument in call to function {name}")
            arguments.append(value)
        return execute(arguments, environment)

    return Computed(function.return_type, evaluate)
