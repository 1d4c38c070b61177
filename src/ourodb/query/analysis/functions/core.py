"""Functions, and which of several overloads a call means.

An overload is chosen as Cassandra does: an argument may match a parameter's type exactly or weakly, a call in which all
match exactly wins at once, and otherwise exactly one overload must be possible.

Source: Apache Cassandra 5, ``FunctionResolver``, ``FunctionFactory``, ``AbstractType.testAssignment``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import KW_ONLY, dataclass
from enum import IntEnum
from typing import Protocol, TypeAlias, TypeVar

from ourodb.base.ports import Clock, Random
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.composite import TupleType
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.types.vector import VectorType
from ourodb.errors import FunctionFailure, InvalidRequest

SYSTEM = "system"


class Environment(Protocol):
    """What a function may ask of the world."""

    clock: Clock
    random: Random
    now_s: int


class Assignment(IntEnum):
    """How well a value fits a type."""

    EXACT = 0
    WEAK = 1
    NOT = 2


class Argument(Protocol):
    """An argument of a call that is being resolved."""

    def test(self, type: CqlType) -> Assignment:
        """How well the argument fits ``type``."""
        ...

    def compatible_type(self) -> CqlType | None:
        """Its type, or the one that it would best be taken for."""
        ...

    @property
    def list_length(self) -> int | None:
        """How many elements it has, where it is a list written out."""
        ...

    @property
    def is_marker(self) -> bool:
        """Whether it is or contains a bind marker."""
        ...


Execute: TypeAlias = Callable[[Sequence[bytes | None], Environment], bytes | None]


@dataclass(slots=True, eq=False)
class _Overload:
    """What scalar functions and aggregates have in common.

    Attributes:
        name: without its keyspace.
        keyspace: ``system``, but for functions of users.
        heading: makes ``column_name``, where that doesn't read as a call.
        definition: from the schema, if a user has defined it.
    """

    name: str
    argument_types: Sequence[CqlType]
    return_type: CqlType
    _: KW_ONLY
    keyspace: str = SYSTEM
    heading: Callable[[Sequence[str]], str] | None = None
    definition: object = None

    def column_name(self, names: Sequence[str]) -> str:
        """The name of a result column, from the arguments' names."""
        return f"{self.qualified_name}({', '.join(names)})" if self.heading is None else self.heading(names)

    @property
    def qualified_name(self) -> str:
        return f"{self.keyspace}.{self.name}"

    def __str__(self) -> str:
        """As messages list overloads: ``system.f : (int, text) -> text``."""
        arguments = ", ".join(str(type) for type in self.argument_types)
        name = f"{quote_identifier(self.keyspace)}.{quote_identifier(self.name)}"
        return f"{name} : ({arguments}) -> {self.return_type}"


@dataclass(slots=True, eq=False)
class Function(_Overload):
    """A scalar function.

    Attributes:
        execute: from the arguments' bytes to the result's; nulls included.
        is_pure: the same arguments always give the same result.
        is_monotonic: with a greater first argument the result is never less, so GROUP BY may use it.
    """

    execute: Execute
    is_pure: bool = True
    is_monotonic: bool = False


class AggregateState(Protocol):
    """What an aggregate has seen so far; of bounded size."""

    def add(self, arguments: Sequence[bytes | None]) -> None: ...

    def result(self) -> bytes | None: ...


NewState: TypeAlias = Callable[[Environment], AggregateState]


@dataclass(slots=True, eq=False)
class Aggregate(_Overload):
    """An aggregate function.

    Attributes:
        new_state: returns the state for one group of rows.
        reduction: the kind of ``subtotals`` that its states take; empty: they need each value.
    """

    new_state: NewState
    reduction: str = ""


AnyFunction: TypeAlias = Function | Aggregate
Chosen = TypeVar("Chosen", bound=AnyFunction)


@dataclass(frozen=True, slots=True)
class Parameter:
    """A parameter of functions that a factory makes; by default of any type.

    Attributes:
        shown: how it reads in messages, ``numeric_set_or_list``.
        accepts: whether an argument's type will do.
        wants: for the message ``Function f requires <wants>, but found ...``.
        is_optional: it may be left out; only at the end.
        default: the type of an untyped argument.
        from_receiver: an untyped argument gets the result's type.
        same_as: an untyped argument gets the type of the one with this index.
        prefers_other: a typed argument does, too.
        is_vector: ``[1, 2]`` is a vector here, not a list.
    """

    shown: str = "any"
    accepts: Callable[[CqlType], bool] = lambda type: True
    wants: str = "an argument"
    is_optional: bool = False
    default: CqlType | None = None
    from_receiver: bool = False
    same_as: int | None = None
    prefers_other: bool = False
    is_vector: bool = False

    def infer(
        self, argument: Argument, receiver: CqlType | None, known: Sequence[CqlType | None]
    ) -> CqlType | None:
        """An argument's type, given the call's receiving type and the argument types that are known so far."""
        other = known[self.same_as] if self.same_as is not None and self.same_as < len(known) else None
        if self.prefers_other and other is not None:
            return other
        if self.is_vector and argument.list_length is not None:
            return VectorType(native.FLOAT, argument.list_length)
        return argument.compatible_type() or (receiver if self.from_receiver else self.default) or other


def one_of(shown: str, *types: CqlType, is_optional: bool = False) -> Parameter:
    """Return a parameter that accepts these types; an untyped argument gets the first."""

    def accepts(type: CqlType) -> bool:
        return any(assignment_of_types(type, wanted) is not Assignment.NOT for wanted in types)

    wants = f"an argument of type {shown}"
    return Parameter(f"[{shown}]" if is_optional else shown, accepts, wants, is_optional, default=types[0])


Make: TypeAlias = Callable[[Sequence[CqlType], CqlType | None], AnyFunction]
"""Creates a function from the argument types and the receiving type."""


@dataclass(slots=True, eq=False)
class Factory:
    """A generic function: creates the overload for a call's argument types."""

    name: str
    parameters: Sequence[Parameter]
    make: Make
    is_aggregate: bool = False

    def __str__(self) -> str:
        return f"{SYSTEM}.{self.name}({', '.join(parameter.shown for parameter in self.parameters)})"

    def function_for(self, arguments: Sequence[Argument], receiver: CqlType | None) -> AnyFunction:
        """Create the overload. Raises InvalidRequest for a wrong argument count, or unknown or unsuitable types."""
        mandatory = sum(not parameter.is_optional for parameter in self.parameters)
        if not mandatory <= len(arguments) <= len(self.parameters):
            if self.is_aggregate:
                raise _wrong_count(f"{SYSTEM}.{self.name}", len(self.parameters), len(arguments))
            raise InvalidRequest(f"Invalid number of arguments for function {self}")
        given = list(zip(arguments, self.parameters, strict=False))
        known: list[CqlType | None] = []
        for argument, parameter in given:
            known.append(parameter.infer(argument, receiver, known))
        types: list[CqlType] = []
        for argument, parameter in given:
            type = parameter.infer(argument, receiver, known)
            if type is None:
                raise InvalidRequest(
                    f"Cannot infer type of argument {argument} in call to function {self}: "
                    "use type casts to disambiguate"
                )
            if not parameter.accepts(type):
                raise InvalidRequest(
                    f"Function {SYSTEM}.{self.name} requires {parameter.wants}, "
                    f"but found argument {argument} of type {type}"
                )
            types.append(type)
        return self.make(types, receiver)


Candidate: TypeAlias = Function | Aggregate | Factory


# --- how types fit types ------------------------------------------------------------------------------------


def assignment_of_types(provided: CqlType, receiver: CqlType) -> Assignment:
    """How well any value of type ``provided`` fits ``receiver``; frozen or not makes no difference."""
    provided = provided.frozen()
    receiver = receiver.frozen()
    if provided == receiver:
        return Assignment.EXACT
    return Assignment.WEAK if _value_compatible(receiver, provided) else Assignment.NOT


def _value_compatible(receiver: CqlType, provided: CqlType) -> bool:
    if receiver == provided or receiver is native.BLOB:
        return True
    accepted = _ACCEPTED.get(receiver)
    if accepted is not None:
        return provided in accepted
    if isinstance(receiver, VectorType) and isinstance(provided, VectorType):
        return receiver.dimension == provided.dimension and _value_compatible(
            receiver.element, provided.element
        )
    if receiver.is_collection and type(receiver) is type(provided):
        return all(map(_value_compatible, receiver.parts, provided.parts))
    if isinstance(receiver, TupleType) and isinstance(provided, TupleType):
        return len(receiver.components) >= len(provided.components) and all(
            _value_compatible(*pair) for pair in zip(receiver.components, provided.components, strict=False)
        )
    return False


_ACCEPTED: dict[CqlType, tuple[CqlType, ...]] = {
    native.TEXT: (native.ASCII,),
    native.VARINT: (native.INT, native.BIGINT, native.TIMESTAMP),
    native.BIGINT: (native.TIMESTAMP,),
    native.TIMESTAMP: (native.BIGINT,),
    native.UUID: (native.TIMEUUID,),
    native.TIME: (native.BIGINT,),
}
"""Types beside itself whose bytes are also values of a type."""


# --- overloads ----------------------------------------------------------------------------------------------


def _match_arguments(function: AnyFunction, arguments: Sequence[Argument]) -> Assignment:
    if len(arguments) != len(function.argument_types):
        return Assignment.NOT
    worst = Assignment.EXACT
    for argument, type in zip(arguments, function.argument_types, strict=True):
        found = argument.test(type)
        if found > worst:
            worst = found
            if worst is Assignment.NOT:
                break
    return worst


def _wrong_count(name: str, required: int, provided: int) -> InvalidRequest:
    return InvalidRequest(
        f"Invalid number of arguments in call to function {name}: {required} required but {provided} provided"
    )


def _check_types(function: AnyFunction, arguments: Sequence[Argument]) -> None:
    required = len(function.argument_types)
    if len(arguments) != required:
        raise _wrong_count(function.qualified_name, required, len(arguments))
    for index, (argument, type) in enumerate(zip(arguments, function.argument_types, strict=True)):
        if argument.test(type) is Assignment.NOT:
            raise InvalidRequest(
                f"Type error: {argument} cannot be passed as argument {index} of function "
                f"{function.qualified_name} of type {type}"
            )


def _fitting(
    functions: Sequence[Chosen], arguments: Sequence[Argument], receiver: CqlType | None
) -> list[Chosen]:
    """The first overload that fits exactly, alone; else all that fit weakly."""
    possible = []
    for function in functions:
        if receiver is None or assignment_of_types(function.return_type, receiver) is not Assignment.NOT:
            match = _match_arguments(function, arguments)
            if match is Assignment.EXACT:
                return [function]
            if match is Assignment.WEAK:
                possible.append(function)
    return possible


def resolve(
    name: str, candidates: Sequence[Candidate], arguments: Sequence[Argument], receiver: CqlType | None
) -> AnyFunction:
    """The overload that a call means.

    Args:
        name: the function's name as it was written.
        candidates: all functions of that name; at least one.
        receiver: the type that the result is for, or None when it's free.
    Raises:
        InvalidRequest: none fits, or several do.
    """
    functions: list[AnyFunction] = [
        candidate.function_for(arguments, receiver) if isinstance(candidate, Factory) else candidate
        for candidate in candidates
    ]
    if len(functions) == 1:
        _check_types(functions[0], arguments)
        return functions[0]
    possible = _fitting(functions, arguments, receiver)
    if not possible:
        known = ", ".join(map(str, functions))
        raise InvalidRequest(
            f"Invalid call to function {name}, none of its type signatures match "
            f"(known type signatures: {known})"
        )
    if len(possible) > 1:
        known = ", ".join(map(str, possible))
        raise InvalidRequest(
            f"Ambiguous call to function {name} "
            f"(can be matched by following signatures: {known}): use type casts to disambiguate"
        )
    return possible[0]


def resolve_operation(
    operator: str, candidates: Sequence[Function], arguments: Sequence[Argument], receiver: CqlType | None
) -> Function:
    """As ``resolve``, for an arithmetic operator and its two operands, or a negation and its one.

    Source: ``FunctionResolver.pickBestMatch``, which words these errors differently.
    """
    possible = _fitting(candidates, arguments, receiver)
    if len(possible) == 1:
        return possible[0]
    if len(arguments) == 1:
        if not possible:
            known = ", ".join(map(str, candidates))
            raise InvalidRequest(
                f"Invalid call to function {SYSTEM}._negate, none of its type signatures match "
                f"(known type signatures: {known})"
            )
        raise InvalidRequest("Ambiguous negation: use type casts to disambiguate")
    if not possible:
        raise InvalidRequest(
            f"the '{operator}' operation is not supported between {arguments[0]} and {arguments[1]}"
        )
    if receiver is not None and not any(argument.is_marker for argument in arguments):
        for function in possible:
            if function.argument_types == (receiver, receiver):
                return function
    raise InvalidRequest(
        f"Ambiguous '{operator}' operation with args {arguments[0]} and {arguments[1]}: "
        "use type hint to disambiguate, example '(int) ?'"
    )


def null_on_null(compute: Callable[..., bytes | None]) -> Execute:
    """A function of the arguments' bytes that isn't called when one of them is null."""

    def execute(arguments: Sequence[bytes | None], environment: Environment) -> bytes | None:
        if None in arguments:
            return None
        return compute(*arguments)

    return execute


def failure(function: str, argument_types: Sequence[CqlType], message: str) -> FunctionFailure:
    """Return the error for a native function that couldn't compute its result."""
    return FunctionFailure(SYSTEM, function, [str(type) for type in argument_types], message)
