"""Terms that have been checked, and what one statement's terms have in common.

A *bound term* is one of three:

- ``Constant``: its bytes are known now (None is null).
- ``Marker``: one bound value; ``index`` and ``type`` let a plan read it straight from the list of values.
- ``Computed``: must be evaluated at each execution: tuples with markers inside, now(), ``? + 1``.

All three have ``type`` and ``evaluate(values, environment)``, which gives bytes, None for null, or UNSET, validated and
in the order in which frozen sets and maps are kept. Whether null or UNSET is allowed is for the place where the term
stands: ``evaluate`` refuses them only inside collections and calls, as Cassandra does.

``Context`` gathers what one statement's terms have in common; above all ``variables``, the bind markers in order, which
a client gets to see as the metadata of a PREPARED.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeAlias

from ourodb.cql.schema.model import Column, ColumnKind, Schema, Table
from ourodb.cql.syntax import ast
from ourodb.cql.types.base import CqlType, Validator
from ourodb.cql.wire import columns as wire_columns
from ourodb.cql.wire.primitives import UnsetType, Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.functions.core import AnyFunction, Environment, Function


class ColumnSpec(NamedTuple):
    """The name and type of what receives or gives a value: a column, a bind marker, a collection's element."""

    keyspace: str
    table: str
    name: str
    type: CqlType

    def wire(self) -> wire_columns.ColumnSpec:
        """Return the spec in the form that clients get."""
        return wire_columns.ColumnSpec(self.keyspace, self.table, self.name, self.type.option)

    def part(self, name: str, type: CqlType) -> ColumnSpec:
        """The spec of a part of this: ``t[0]``, ``u.field``."""
        return ColumnSpec(self.keyspace, self.table, name, type)

    def of(self, role: str, type: CqlType) -> ColumnSpec:
        """The spec of something that is named after this: ``value(l)``, ``key(m)``, ``idx(l)``, ``in(c)``."""
        return ColumnSpec(self.keyspace, self.table, f"{role}({self.name})", type)


Evaluate: TypeAlias = Callable[[Sequence[Value], Environment], Value]


class Draws:
    """What ``uuid()``, ``now()`` and their like gave for the keys of one request.

    A gateway finds the partitions of a command, and a leader evaluates it later. Both have to come to the same keys.

    Attributes:
        known: by the number of the statement in the request, and that of the call in the statement.
        is_open: the keys are being computed, so each new value is kept.
    """

    __slots__ = ("_numbers", "_runs", "is_open", "known")

    def __init__(self, runs: Sequence[Sequence[Value]], known: dict[tuple[int, int], bytes] | None) -> None:
        """
        Args:
            runs: the list of values of each statement, by which a call knows its statement.
            known: the gateway's; None at the gateway.
        """
        self._runs = runs
        self._numbers: dict[int, int] | None = None
        self.is_open = known is None
        self.known = known or {}

    def value(
        self, call: int, evaluate: Evaluate, values: Sequence[Value], environment: Environment
    ) -> Value:
        """Of the call with this number."""
        if self._numbers is None:
            self._numbers = {id(run): number for number, run in enumerate(self._runs)}
        key = self._numbers.get(id(values), 0), call
        value = self.known.get(key) or evaluate(values, environment)
        if self.is_open and isinstance(value, bytes):
            self.known[key] = value
        return value


class Context:
    """The state of one statement's analysis.

    Attributes:
        schema: where tables and user types are looked up.
        keyspace: for unqualified names, or None.
        variables: a spec for each marker met so far, named as clients see it; None where none was met yet.
        called: the user-defined functions that the statement calls.
        calls: caches each call's resolution, by the identity of its node and the receiving type, so that nested calls
            aren't resolved again for each overload of the outer ones.
    """

    __slots__ = ("_drawn", "_receivers", "called", "calls", "keyspace", "schema", "variables")

    def __init__(self, schema: Schema, keyspace: str | None = None, markers: ast.Markers = ()) -> None:
        self.schema = schema
        self.keyspace = keyspace
        self.variables: list[ColumnSpec | None] = [None] * len(markers)
        self.called: list[AnyFunction] = []
        self.calls: dict[tuple[int, CqlType | None], AnyFunction | InvalidRequest | None] = {}
        self._receivers: list[ColumnSpec | None] = [None] * len(markers)
        self._drawn = 0

    def drawn(self, term: BoundTerm) -> BoundTerm:
        """A term that asks the clock or chance, as one that keeps to the ``Draws`` of its request."""
        call, draw = self._drawn, term.evaluate
        self._drawn += 1

        def evaluate(values: Sequence[Value], environment: Environment) -> Value:
            draws: Draws | None = getattr(environment, "draws", None)
            return (
                draw(values, environment) if draws is None else draws.value(call, draw, values, environment)
            )

        return Computed(term.type, evaluate)

    def bind(self, marker: ast.Marker, receiver: ColumnSpec) -> Marker:
        """Note that ``marker`` stands for ``receiver``."""
        missing = marker.index + 1 - len(self.variables)
        if missing > 0:
            self.variables.extend([None] * missing)
            self._receivers.extend([None] * missing)
        self._receivers[marker.index] = receiver
        self.variables[marker.index] = (
            receiver if marker.name is None else receiver._replace(name=marker.name)
        )
        return Marker(receiver.type, marker.index)

    def refer(self, term: ast.Reference, receiver: ColumnSpec) -> BoundTerm:
        """Bind a reference to a row that was read as a value for ``receiver``; only transactions have references."""
        raise NotImplementedError

    def reference_type(self, term: ast.Reference) -> CqlType:
        """Return the type of such a reference's value."""
        raise NotImplementedError

    def added(self, op: str, value: ast.Term, receiver: ColumnSpec) -> Sum | None:
        """Return the parts of ``column = column op value``; None if the old value is unknown or unsuitable."""
        return None

    def bound_variables(self) -> list[ColumnSpec]:
        """Every marker's spec, once the whole statement has been analysed."""
        variables = [spec for spec in self.variables if spec is not None]
        assert len(variables) == len(self.variables)
        return variables

    def partition_key_indexes(self, table: Table) -> tuple[int, ...]:
        """Which markers make up the partition key, in its order; () when a component isn't a marker."""
        found: dict[str, int] = {}
        for index, receiver in enumerate(self._receivers):
            if receiver is not None and receiver.table == table.name and receiver.keyspace == table.keyspace:
                column = table.columns.get(receiver.name)
                if column is not None and column.kind is ColumnKind.PARTITION_KEY:
                    found[column.name] = index
        if len(found) < len(table.partition_key):
            return ()
        return tuple(found[column.name] for column in table.partition_key)


@dataclass(slots=True, eq=False)
class Constant:
    """A term whose bytes are known; None is null."""

    type: CqlType
    value: bytes | None

    def evaluate(self, values: Sequence[Value], environment: Environment) -> Value:
        return self.value


class Marker:
    """A bind marker.

    Attributes:
        index: into the list of values.
        validator: to call with bytes that were bound, or None when any are fine.
        ordered: ``type.in_type_order`` where what is bound may have to be put in order, else None.
        valid_length: a length at which all bytes are valid, or -1.
    """

    __slots__ = ("index", "ordered", "type", "valid_length", "validator")

    def __init__(self, type: CqlType, index: int, *, as_sent: bool = False) -> None:
        """
        Args:
            as_sent: sets and maps in the value stay in the client's order.
        """
        self.type = type
        self.index = index
        self.validator: Validator | None = type.validator
        orders = type.needs_ordering and not as_sent
        self.ordered: Callable[[bytes], bytes] | None = type.in_type_order if orders else None
        self.valid_length = (type.fixed_length or -1) if type.valid_by_length else -1

    def evaluate(self, values: Sequence[Value], environment: Environment) -> Value:
        value = values[self.index]
        if value is None or isinstance(value, UnsetType):
            return value
        if self.validator is not None and len(value) != self.valid_length:
            self.validator(value)
        return value if self.ordered is None else self.ordered(value)


@dataclass(slots=True, eq=False)
class Computed:
    """A term that each execution computes anew."""

    type: CqlType
    evaluate: Evaluate


BoundTerm: TypeAlias = Constant | Marker | Computed


class Sum(NamedTuple):
    """``column += amount`` or ``-=`` in a transaction.

    Attributes:
        before: the old value, if the transaction reads it like a LET; None: the operation reads each row itself.
    """

    operator: Function
    before: BoundTerm | None
    amount: BoundTerm


NO_VALUES: Sequence[Value] = ()


class _NoEnvironment:
    """For constants, which ask nothing of it."""

    clock: Any = None
    random: Any = None
    now_s: Any = None


NO_ENVIRONMENT = _NoEnvironment()


def required(value: Value, message: str, *names: str) -> bytes:
    """Return a value that may be neither null nor unset.

    Raises:
        InvalidRequest: with ``message``, formatted with "null" or "unset", and then with ``names``.
    """
    if value is None or isinstance(value, UnsetType):
        raise InvalidRequest(message.format("null" if value is None else "unset", *names))
    return value


def column_spec(table: Table, column: Column) -> ColumnSpec:
    """The spec of a column."""
    return ColumnSpec(table.keyspace, table.name, column.name, column.type)
