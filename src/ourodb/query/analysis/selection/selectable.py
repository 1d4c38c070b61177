"""What every selector is: something with a type and a name that can be evaluated on a row, or over a group of rows.

A selector that contains an aggregate is evaluated over a group: ``group(values, environment)`` makes states that are
fed each row of a group and then asked for the result. All others have ``bind(values, environment)``, a function of one
row; beside an aggregate they give their value on the group's first row.

Source: Apache Cassandra 5, ``Selector``, ``SimpleSelector``, ``AbstractFunctionSelector``,
``AggregateFunctionSelector``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeAlias, cast

from ourodb.cql.schema.model import Column
from ourodb.cql.types.base import CqlType
from ourodb.cql.wire.primitives import UnsetType, Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import BoundTerm
from ourodb.query.analysis.functions.core import Aggregate, AggregateState, Environment, Function
from ourodb.storage.read.row import LiveRow
from ourodb.storage.read.subtotals import Subtotal, TakesSubtotals, subtotal_of

RowFunction: TypeAlias = Callable[[LiveRow], bytes | None]
Bind: TypeAlias = Callable[[Sequence[Value], Environment], RowFunction]


class GroupState(Protocol):
    """A selector over the rows of one group."""

    def add(self, row: LiveRow) -> None: ...

    def result(self) -> bytes | None: ...


NewGroup: TypeAlias = Callable[[], GroupState]


@dataclass(slots=True, eq=False)
class Selectable:
    """A selector.

    Attributes:
        name: of the result column.
        columns: those that it reads.
        on_row, on_group: behind ``bind`` and ``group``; it has the second if an aggregate is inside, else the first.
        column: the column that it is, when it is nothing else.
        aggregated: the arguments, when it is an aggregate of nothing but columns.
        is_monotonic: rows in the order of its one column are in its own order too.
    """

    type: CqlType
    name: str
    columns: Sequence[Column]
    on_row: Bind | None = None
    on_group: Callable[[Sequence[Value], Environment], NewGroup] | None = None
    column: Column | None = None
    aggregated: list[Column] | None = None
    is_monotonic: bool = False

    @property
    def is_aggregate(self) -> bool:
        return self.on_group is not None

    def bind(self, values: Sequence[Value], environment: Environment) -> RowFunction:
        """The value on one row; only where ``is_aggregate`` is false."""
        assert self.on_row is not None
        return self.on_row(values, environment)

    def group(self, values: Sequence[Value], environment: Environment) -> NewGroup:
        """States for groups of rows."""
        if self.on_group is not None:
            return self.on_group(values, environment)
        on_row = self.bind(values, environment)
        constant = not self.columns
        return lambda: _OnFirstRow(on_row, constant)


@dataclass(slots=True, eq=False)
class _OnFirstRow:
    _on_row: RowFunction
    _constant: bool
    _seen: bool = False
    _value: bytes | None = None

    def add(self, row: LiveRow) -> None:
        if not self._seen:
            self._seen = True
            self._value = self._on_row(row)

    def result(self) -> bytes | None:
        if not self._seen and self._constant:
            # Without columns the row isn't looked at.
            return self._on_row(None)  # type: ignore[arg-type]
        return self._value


def of_term(term: BoundTerm, name: str) -> Selectable:
    """A literal, a marker, or a call without columns."""

    def bind(values: Sequence[Value], environment: Environment) -> RowFunction:
        value = term.evaluate(values, environment)
        if isinstance(value, UnsetType):
            raise InvalidRequest("Invalid unset value in the selection clause")
        return lambda row: value

    return Selectable(term.type, name, (), bind)


# --- calls ---------------------------------------------------------------------------------------------------------


def _columns_of(arguments: Sequence[Selectable]) -> list[Column]:
    return list(dict.fromkeys(column for argument in arguments for column in argument.columns))


def call(function: Function, arguments: Sequence[Selectable]) -> Selectable:
    """A scalar function of other selectors."""
    name = function.column_name([argument.name for argument in arguments])
    columns = _columns_of(arguments)
    if any(argument.is_aggregate for argument in arguments):
        return Selectable(
            function.return_type,
            name,
            columns,
            on_group=lambda values, environment: _call_over_group(function, arguments, values, environment),
        )
    execute = function.execute

    def bind(values: Sequence[Value], environment: Environment) -> RowFunction:
        on_row = [argument.bind(values, environment) for argument in arguments]
        if len(on_row) == 1:
            only = on_row[0]
            return lambda row: execute((only(row),), environment)
        return lambda row: execute([argument(row) for argument in on_row], environment)

    is_monotonic = (
        function.is_monotonic
        and arguments[0].is_monotonic
        and not any(argument.columns for argument in arguments[1:])
    )
    return Selectable(function.return_type, name, columns, bind, is_monotonic=is_monotonic)


def _call_over_group(
    function: Function, arguments: Sequence[Selectable], values: Sequence[Value], environment: Environment
) -> NewGroup:
    groups = [argument.group(values, environment) for argument in arguments]
    return lambda: _CallState(function, [new_state() for new_state in groups], environment)


@dataclass(slots=True, eq=False)
class _CallState:
    _function: Function
    _arguments: list[GroupState]
    _environment: Environment

    def add(self, row: LiveRow) -> None:
        for argument in self._arguments:
            argument.add(row)

    def result(self) -> bytes | None:
        return self._function.execute([argument.result() for argument in self._arguments], self._environment)


def aggregate(function: Aggregate, arguments: Sequence[Selectable]) -> Selectable:
    """An aggregate over other selectors.

    Raises:
        InvalidRequest: one of them is an aggregate itself.
    """
    if any(argument.is_aggregate for argument in arguments):
        raise InvalidRequest("aggregate functions cannot be used as arguments of aggregate functions")
    name = function.column_name([argument.name for argument in arguments])

    def group(values: Sequence[Value], environment: Environment) -> NewGroup:
        on_row = [argument.bind(values, environment) for argument in arguments]
        return lambda: AggregateOverRows(function, function.new_state(environment), on_row)

    columns = [argument.column for argument in arguments if argument.column is not None]
    aggregated = columns if len(columns) == len(arguments) else None
    return Selectable(
        function.return_type, name, _columns_of(arguments), on_group=group, aggregated=aggregated
    )


@dataclass(slots=True, eq=False)
class AggregateOverRows:
    """The ``GroupState`` of an aggregate."""

    function: Aggregate
    _state: AggregateState
    _arguments: list[RowFunction]

    def add(self, row: LiveRow) -> None:
        self._state.add([argument(row) for argument in self._arguments])

    def add_columns(self, arguments: list[list[bytes | None]], count: int) -> None:
        """Add ``count`` rows to a built-in aggregate, given the values of each argument in them."""
        function = self.function
        if not arguments:
            self.add_subtotal(Subtotal(count, 0, ()))
        elif function.reduction:
            self.add_subtotal(subtotal_of(function.reduction, function.argument_types[0], arguments[0]))
        else:
            add = self._state.add
            for values in zip(*arguments, strict=True):
                add(values)

    def add_subtotal(self, subtotal: Subtotal) -> None:
        """Add many rows; only if the function has a reduction."""
        cast("TakesSubtotals", self._state).add_subtotal(subtotal)

    def result(self) -> bytes | None:
        return self._state.result()
