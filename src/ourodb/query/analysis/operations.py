"""What INSERT, UPDATE and DELETE do to single columns.

``prepare_assignment`` and ``prepare_deletion`` check one clause of a statement and give an *operation*,
which, executed with bound values, adds its cells to a row in the making. Operations on list elements by
index, the removal of values from a list, and a transaction's sums need the row as it was before the statement
(``reads``); the others write blindly.

Source: Apache Cassandra 5: ``Operation``, ``Constants``, ``Lists``, ``Sets``, ``Maps``, ``UserTypes``.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, TypeAlias

from ourodb.base.ports import Clock
from ourodb.cql.schema.model import Column, Table
from ourodb.cql.syntax import ast
from ourodb.cql.types import INT, CqlType, ListType, MapType, SetType, UserType
from ourodb.cql.types.collection import split_collection
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.types.timeuuid import timeuuid
from ourodb.cql.types.vector import VectorType
from ourodb.cql.wire.primitives import UNSET, UnsetType, Value
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import (
    BoundTerm,
    ColumnSpec,
    Context,
    Evaluate,
    Marker,
    Sum,
    column_spec,
    required,
)
from ourodb.query.analysis.functions.core import Environment
from ourodb.query.analysis.terms import called, prepare
from ourodb.storage.records.mutation import RowBuilder
from ourodb.storage.records.shift import PREPEND_EPOCH_TICKS

_INT = struct.Struct(">i")
_LONG = struct.Struct(">q")
_FIELD = struct.Struct(">H")

LONG_MIN: Final = -(1 << 63)
BALLOT_CELLS_MAX: Final = 1 << 42
"""List elements of one conditional statement: what six bytes of seven bits can tell apart."""


class ListCellIds:
    """Names of list elements: version 1 UUIDs that never go back on this node, whatever its clock does.

    A list is read in the order of its elements' names. Appended elements are named by the time of the append,
    prepended ones by a time that runs backwards, so that neither has to read the list.
    """

    __slots__ = ("_clock", "_clock_seq", "_last_ticks", "_node")

    def __init__(self, clock: Clock, node: int, clock_seq: int) -> None:
        """
        Args:
            node: 48 bits that no other node has.
            clock_seq: 14 bits that differ from one start of the node to the next.
        """
        self._clock = clock
        self._node = node
        self._clock_seq = clock_seq
        self._last_ticks = 0

    def appended(self, count: int) -> list[bytes]:
        """Names for ``count`` elements in order, after all that were ever appended here."""
        first = self._reserve(count)
        return [timeuuid(first + i, self._clock_seq, self._node) for i in range(count)]

    def prepended(self, count: int) -> list[bytes]:
        """Names for ``count`` elements in order, before all that were ever prepended here."""
        last = 2 * PREPEND_EPOCH_TICKS - self._reserve(count)
        return [timeuuid(last - count + 1 + i, self._clock_seq, self._node) for i in range(count)]

    def _reserve(self, count: int) -> int:
        first = max(self._clock.wall_us() * 10, self._last_ticks + 1)
        self._last_ticks = first + count - 1
        return first


class BallotCellIds:
    """Names the list elements of a conditional statement by its ballot, so that they are in the order in which such
    statements took effect, whatever their coordinators' clocks say.

    All have the ballot's time; a counter distinguishes and orders the elements of one statement. If a leader assigns
    the timestamp, the elements carry ``UNNAMED_US`` until they reach it (``storage.records.shift``).

    Source: Cassandra's ``CQL3CasRequest.CASUpdateParameters``.
    """

    __slots__ = ("_appended", "_prepended", "_ticks")

    def __init__(self, ballot_us: int) -> None:
        """
        Args:
            ballot_us: the ballot's time, which no other ballot of the partition has.
        """
        self._ticks = ballot_us * 10
        self._appended = 0
        self._prepended = BALLOT_CELLS_MAX

    def appended(self, count: int) -> list[bytes]:
        """Names for ``count`` elements in order, after all that were appended so far."""
        first, self._appended = self._appended, self._appended + count
        return [self._name(self._ticks, first + i) for i in range(count)]

    def prepended(self, count: int) -> list[bytes]:
        """Names for ``count`` elements in order, before all that were prepended so far."""
        self._prepended -= count
        return [self._name(2 * PREPEND_EPOCH_TICKS - self._ticks, self._prepended + i) for i in range(count)]

    def _name(self, ticks: int, number: int) -> bytes:
        # The last bytes of a timeuuid are compared as signed ones: seven bits of the count in each.
        node = sum((number >> 7 * place & 0x7F) << 8 * place for place in range(6))
        return timeuuid(ticks, 0, node)


CellIds = ListCellIds | BallotCellIds


class UpdateParameters:
    """What the operations of one statement have in common in one execution.

    Attributes:
        values: as bound.
        options: of the execution.
        ttl: seconds, 0 for none.
        lists: (path, value) of each element, by column id, of lists in which some operation reads: as they were before
            the statement, with what its operations so far have changed.
        summed: the same for the value of each column that an operation adds to.
        warnings: for the client, each once.
        counters: where counter operations leave their deltas: (column, delta).
    """

    __slots__ = ("counters", "list_cell_ids", "lists", "options", "summed", "ttl", "values", "warnings")

    def __init__(
        self, values: Sequence[Value], options: Environment, ttl: int, list_cell_ids: CellIds
    ) -> None:
        self.values = values
        self.options = options
        self.ttl = ttl
        self.list_cell_ids = list_cell_ids
        self.lists: dict[int, list[tuple[bytes, bytes]]] = {}
        self.summed: dict[int, bytes | None] = {}
        self.warnings: list[str] = []
        self.counters: list[tuple[Column, int]] = []


Execute: TypeAlias = Callable[[RowBuilder, UpdateParameters], None]

Change: TypeAlias = Callable[[RowBuilder, UpdateParameters, bytes], None]
"""What an operation does to a row with a value that is neither null nor unset."""


@dataclass(slots=True, eq=False)
class Operation:
    """One checked assignment or deletion.

    Attributes:
        execute: adds the operation's cells to a row.
        reads: it needs the column in ``UpdateParameters.lists`` or ``summed``.
        term: the value of a plain ``column = value`` on a simple column, for plans that compile it further;
        else None.
        sign: 1 or -1 if ``term`` is added to a counter instead; else 0.
    """

    column: Column
    execute: Execute
    reads: bool = False
    term: BoundTerm | None = None
    sign: int = 0


def prepare_assignment(assignment: ast.Assignment, table: Table, context: Context) -> Operation:
    """The operation of one item of SET.

    Raises:
        InvalidRequest: with Cassandra's text.
    """
    column = column_of(table, assignment.column)
    if column.is_key:
        raise InvalidRequest(f"PRIMARY KEY part {column.name} found in SET part")
    spec = column_spec(table, column)
    match assignment:
        case ast.SetColumn():
            return set_value(column, spec, assignment.value, context)
        case ast.AddToColumn():
            return _assign_add(assignment, column, spec, context)
        case ast.PrependToColumn():
            return _assign_prepend(assignment, column, spec, context)
        case ast.SetElement():
            return _assign_element(assignment, column, spec, context)
        case ast.SetField():
            return _assign_field(assignment, column, spec, context)


def prepare_deletion(deletion: ast.ColumnOrPart, table: Table, context: Context) -> Operation:
    """The operation of one column of DELETE.

    Raises:
        InvalidRequest: with Cassandra's text.
    """
    column = column_of(table, deletion.name if isinstance(deletion, ast.ColumnRef) else deletion.column)
    if column.is_key:
        raise InvalidRequest(
            f"Invalid identifier {column.name} for deletion (should not be a PRIMARY KEY part)"
        )
    spec = column_spec(table, column)
    if isinstance(deletion, ast.ColumnRef):
        return Operation(column, _delete_all(column))
    if isinstance(deletion, ast.ElementRef):
        return _delete_element(deletion, column, spec, context)
    return _delete_field(deletion, column)


def _delete_all(column: Column) -> Execute:
    def delete(row: RowBuilder, parameters: UpdateParameters) -> None:
        row.tombstone(column)
        parameters.lists.get(column.id, []).clear()

    return delete


def column_of(table: Table, name: str) -> Column:
    """The column, or Cassandra's error that there is none."""
    column = table.columns.get(name)
    if column is None:
        raise InvalidRequest(f"Undefined column name {name} in table {table.keyspace}.{table.name}")
    return column


def set_value(column: Column, spec: ColumnSpec, value: ast.Selectable, context: Context) -> Operation:
    """``column = value``."""
    if column.type.is_counter:
        raise InvalidRequest(
            f"Cannot set the value of counter column {column.name} (counters can only be incremented/decremented,"
            " not set)"
        )
    term = prepare(value, spec, context)
    if isinstance(term, Marker) and isinstance(column.type, VectorType):
        # Cassandra doesn't sort inside a vector, and drivers expect their bytes back.
        term = Marker(term.type, term.index, as_sent=True)
    return set_term(column, term)


def set_term(column: Column, term: BoundTerm) -> Operation:
    """As ``set_value``, of a value that has been prepared."""
    if not column.type.is_multicell:
        return Operation(column, _set_simple(column, term.evaluate), term=term)
    put = _put_all(column)

    def overwrite(row: RowBuilder, parameters: UpdateParameters) -> None:
        value = term.evaluate(parameters.values, parameters.options)
        if value is UNSET:
            return
        row.overwrite(column)
        parameters.lists.get(column.id, []).clear()
        if value is not None:
            put(row, parameters, value)  # type: ignore[arg-type]

    return Operation(column, overwrite)


def _set_simple(column: Column, evaluate: Evaluate) -> Execute:
    def execute(row: RowBuilder, parameters: UpdateParameters) -> None:
        value = evaluate(parameters.values, parameters.options)
        if value is None:
            row.tombstone(column)
        elif value is not UNSET:
            row.cell(column, value, parameters.ttl)  # type: ignore[arg-type]

    return execute


def _put_all(column: Column) -> Change:
    """Adds every element of a serialized collection, or field of a user type."""
    kind = column.type
    if isinstance(kind, ListType):

        def put_list(row: RowBuilder, parameters: UpdateParameters, value: bytes) -> None:
            elements = kind.split(value)
            added = list(zip(parameters.list_cell_ids.appended(len(elements)), elements, strict=True))
            row.elements(column, added, parameters.ttl)
            parameters.lists.get(column.id, []).extend(added)

        return put_list
    if isinstance(kind, SetType):

        def put_set(row: RowBuilder, parameters: UpdateParameters, value: bytes) -> None:
            row.elements(column, [(element, b"") for element in kind.split(value)], parameters.ttl)

        return put_set
    if isinstance(kind, MapType):

        def put_map(row: RowBuilder, parameters: UpdateParameters, value: bytes) -> None:
            row.elements(column, kind.split(value), parameters.ttl)

        return put_map
    assert isinstance(kind, UserType)

    def put_udt(row: RowBuilder, parameters: UpdateParameters, value: bytes) -> None:
        for index, field in enumerate(kind.split(value)):
            if field is not None:
                row.element(column, _FIELD.pack(index), field, parameters.ttl)

    return put_udt


def _if_given(column: Column, term: BoundTerm, change: Change, *, reads: bool = False) -> Operation:
    """The operation that makes a change with a term's value; null and unset change nothing."""
    evaluate = term.evaluate

    def execute(row: RowBuilder, parameters: UpdateParameters) -> None:
        value = evaluate(parameters.values, parameters.options)
        if value is not None and value is not UNSET:
            change(row, parameters, value)  # type: ignore[arg-type]

    return Operation(column, execute, reads=reads)


def _assign_add(assignment: ast.AddToColumn, column: Column, spec: ColumnSpec, context: Context) -> Operation:
    kind = column.type
    if not kind.is_collection:
        return _counter(assignment, column, spec, context)
    if not kind.is_multicell:
        raise InvalidRequest(f"Invalid operation ({assignment}) for frozen collection column {column.name}")
    if assignment.op == "+":
        return _if_given(column, prepare(assignment.value, spec, context), _put_all(column))
    if isinstance(kind, MapType):
        if isinstance(assignment.value, ast.MapLiteral):
            raise InvalidRequest(
                f"Value for a map substraction has to be a set, but was: '{assignment.value}'"
            )
        spec = spec._replace(type=SetType(kind.key, frozen=True))
    term = prepare(assignment.value, spec, context)

    def discard_values(row: RowBuilder, parameters: UpdateParameters, value: bytes) -> None:
        discarded = set(split_collection(value, "list"))
        elements = parameters.lists[column.id]
        for path, element in elements:
            if element in discarded:
                row.delete_element(column, path)
        elements[:] = [each for each in elements if each[1] not in discarded]

    def discard_keys(row: RowBuilder, parameters: UpdateParameters, value: bytes) -> None:
        for element in split_collection(value, "set"):
            row.delete_element(column, element)

    is_list = isinstance(kind, ListType)
    return _if_given(column, term, discard_values if is_list else discard_keys, reads=is_list)


def _assign_prepend(
    assignment: ast.PrependToColumn, column: Column, spec: ColumnSpec, context: Context
) -> Operation:
    kind = column.type
    # Cassandra's own text of a prepending has a minus.
    text = f"{quote_identifier(column.name)} = {assignment.value} - {quote_identifier(column.name)}"
    if not isinstance(kind, ListType):
        raise InvalidRequest(f"Invalid operation ({text}) for non list column {column.name}")
    if not kind.is_multicell:
        raise InvalidRequest(f"Invalid operation ({text}) for frozen list column {column.name}")

    def prepend(row: RowBuilder, parameters: UpdateParameters, value: bytes) -> None:
        elements = split_collection(value, "list")
        added = list(zip(parameters.list_cell_ids.prepended(len(elements)), elements, strict=True))
        row.elements(column, added, parameters.ttl)
        parameters.lists.get(column.id, [])[:0] = added

    return _if_given(column, prepare(assignment.value, spec, context), prepend)


def _assign_sum(op: str, column: Column, spec: ColumnSpec, sum_: Sum) -> Operation:
    operator, before, amount = sum_
    term = None if before is None else called(operator, (before, amount))
    warning = (
        f"{quote_identifier(column.name)} {op}= ... in {spec.keyspace}.{spec.table} gave null, because the row, its"
        " value or the amount is missing; test for them with LET and IF ... IS NOT NULL"
    )

    def add(row: RowBuilder, parameters: UpdateParameters) -> None:
        values, options = parameters.values, parameters.options
        if term is not None:
            value = term.evaluate(values, options)
        else:
            change = amount.evaluate(values, options)
            if isinstance(change, UnsetType):
                raise InvalidRequest(f"Invalid unset value for the amount that changes {column.name}")
            new = operator.execute((parameters.summed[column.id], change), options)
            value = parameters.summed[column.id] = new
        if isinstance(value, bytes):
            row.cell(column, value, parameters.ttl)
            return
        row.tombstone(column)
        if warning not in parameters.warnings:
            parameters.warnings.append(warning)

    return Operation(column, add, reads=term is None, term=term)


def _counter(assignment: ast.AddToColumn, column: Column, spec: ColumnSpec, context: Context) -> Operation:
    if not column.type.is_counter:
        sum_ = context.added(assignment.op, assignment.value, spec)
        if sum_ is not None:
            return _assign_sum(assignment.op, column, spec, sum_)
        raise InvalidRequest(f"Invalid operation ({assignment}) for non counter column {column.name}")
    term = prepare(assignment.value, spec, context)
    evaluate = term.evaluate
    sign = 1 if assignment.op == "+" else -1

    def add(row: RowBuilder, parameters: UpdateParameters) -> None:
        value = evaluate(parameters.values, parameters.options)
        if value is None:
            raise InvalidRequest("Invalid null value for counter increment")
        if value is UNSET:
            return
        if len(value) != _LONG.size:  # type: ignore[arg-type]
            raise InvalidRequest("Invalid value for counter increment")
        delta = _LONG.unpack(value)[0]  # type: ignore[arg-type]
        if sign < 0 and delta == LONG_MIN:
            raise InvalidRequest(
                f"The negation of {delta} overflows supported counter precision (signed 8 bytes integer)"
            )
        parameters.counters.append((column, sign * delta))

    return Operation(column, add, term=term, sign=sign)


def _assign_element(
    assignment: ast.SetElement, column: Column, spec: ColumnSpec, context: Context
) -> Operation:
    kind = column.type
    if not kind.is_collection:
        raise InvalidRequest(f"Invalid operation ({assignment}) for non collection column {column.name}")
    if not kind.is_multicell:
        raise InvalidRequest(f"Invalid operation ({assignment}) for frozen collection column {column.name}")
    if isinstance(kind, SetType):
        raise InvalidRequest(f"Invalid operation ({assignment}) for set column {column.name}")
    if isinstance(kind, ListType):
        index = prepare(assignment.key, spec.of("idx", INT), context).evaluate
        value_of = prepare(assignment.value, spec.of("value", kind.element), context).evaluate

        def set_index(row: RowBuilder, parameters: UpdateParameters) -> None:
            value = value_of(parameters.values, parameters.options)
            elements = parameters.lists[column.id]
            at = _index_in(elements, index(parameters.values, parameters.options), "set an element on")
            path = elements[at][0]
            if value is None:
                row.delete_element(column, path)
                del elements[at]
            elif value is not UNSET:
                row.element(column, path, value, parameters.ttl)  # type: ignore[arg-type]
                elements[at] = (path, value)  # type: ignore[assignment]

        return Operation(column, set_index, reads=True)
    assert isinstance(kind, MapType)
    key_of = prepare(assignment.key, spec.of("key", kind.key), context).evaluate
    entry_of = prepare(assignment.value, spec.of("value", kind.element), context).evaluate

    def set_key(row: RowBuilder, parameters: UpdateParameters) -> None:
        key = required(key_of(parameters.values, parameters.options), "Invalid {} map key")
        value = entry_of(parameters.values, parameters.options)
        if value is None:
            row.delete_element(column, key)
        elif value is not UNSET:
            row.element(column, key, value, parameters.ttl)  # type: ignore[arg-type]

    return Operation(column, set_key)


def _assign_field(assignment: ast.SetField, column: Column, spec: ColumnSpec, context: Context) -> Operation:
    kind = column.type
    if not isinstance(kind, UserType):
        raise InvalidRequest(f"Invalid operation ({assignment}) for non-UDT column {column.name}")
    if not kind.is_multicell:
        raise InvalidRequest(f"Invalid operation ({assignment}) for frozen UDT column {column.name}")
    index, field_type = _field(kind, assignment.field, column)
    evaluate = prepare(
        assignment.value, spec.part(f"{spec.name}.{assignment.field}", field_type), context
    ).evaluate
    path = _FIELD.pack(index)

    def set_field(row: RowBuilder, parameters: UpdateParameters) -> None:
        value = evaluate(parameters.values, parameters.options)
        if value is None:
            row.delete_element(column, path)
        elif value is not UNSET:
            row.element(column, path, value, parameters.ttl)  # type: ignore[arg-type]

    return Operation(column, set_field)


def _delete_element(
    deletion: ast.ElementRef, column: Column, spec: ColumnSpec, context: Context
) -> Operation:
    kind = column.type
    if not kind.is_collection:
        raise InvalidRequest(f"Invalid deletion operation for non collection column {column.name}")
    if not kind.is_multicell:
        raise InvalidRequest(f"Invalid deletion operation for frozen collection column {column.name}")
    if isinstance(kind, ListType):
        index = prepare(deletion.key, spec.of("idx", INT), context).evaluate

        def delete_index(row: RowBuilder, parameters: UpdateParameters) -> None:
            elements, bound = parameters.lists[column.id], index(parameters.values, parameters.options)
            if bound is not UNSET:
                at = _index_in(elements, bound, "delete an element from")
                row.delete_element(column, elements.pop(at)[0])

        return Operation(column, delete_index, reads=True)
    if isinstance(kind, SetType):
        missing, receiver = "Invalid {} set element", spec.of("value", kind.element)
    else:
        assert isinstance(kind, MapType)
        missing, receiver = "Invalid {} map key", spec.of("key", kind.key)
    evaluate = prepare(deletion.key, receiver, context).evaluate

    def delete_key(row: RowBuilder, parameters: UpdateParameters) -> None:
        key = evaluate(parameters.values, parameters.options)
        if key is not UNSET or isinstance(kind, MapType):
            row.delete_element(column, required(key, missing))

    return Operation(column, delete_key)


def _delete_field(deletion: ast.FieldRef, column: Column) -> Operation:
    kind = column.type
    if not isinstance(kind, UserType):
        raise InvalidRequest(f"Invalid deletion operation for non-UDT column {column.name}")
    if not kind.is_multicell:
        raise InvalidRequest(f"Frozen UDT column {column.name} does not support field-level deletes")
    path = _FIELD.pack(_field(kind, deletion.field, column)[0])
    return Operation(column, lambda row, parameters: row.delete_element(column, path))


def _field(kind: UserType, name: str, column: Column) -> tuple[int, CqlType]:
    if name not in kind.field_names:
        raise InvalidRequest(f"UDT column {column.name} does not have a field named {name}")
    index = kind.field_names.index(name)
    return index, kind.components[index]


def _index_in(elements: Sequence[tuple[bytes, bytes]], value: Value, doing: str) -> int:
    """The index that a statement names, checked."""
    bound = required(value, "Invalid {} value for list index")
    if len(bound) != _INT.size:
        raise InvalidRequest("Invalid value for list index")
    index: int = _INT.unpack(bound)[0]
    if not elements:
        raise InvalidRequest(f"Attempted to {doing} a list which is null")
    if not 0 <= index < len(elements):
        raise InvalidRequest(f"List index {index} out of bound, list has size {len(elements)}")
    return index
