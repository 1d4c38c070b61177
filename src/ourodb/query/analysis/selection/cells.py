"""Selectors that look into a cell: elements and slices of collections, fields of user types, write times and TTLs.

A column that isn't frozen is a cell for each element, each with a write time and a TTL of its own; a frozen one is a
single cell. ``writetime`` and ``ttl`` follow that: a list for a whole collection or user type, one value else.

Source: Apache Cassandra 5, ``ElementsSelector``, ``FieldSelector``, ``WritetimeOrTTLSelector``, ``ColumnTimestamps``.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from ourodb.cql.schema.model import Column
from ourodb.cql.syntax.ast import CellProperty
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import CollectionType, ListType, MapType, SetType
from ourodb.cql.types.composite import UserType
from ourodb.cql.wire.primitives import UnsetType, Value, write_bytes
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.bound import BoundTerm, required
from ourodb.query.analysis.functions.core import Environment
from ourodb.query.analysis.row_values import cell_of, elements_of, entries_of, entry_at, key_type
from ourodb.query.analysis.selection.selectable import RowFunction, Selectable
from ourodb.storage.read.row import LiveElement, LiveRow

_LONG = struct.Struct(">q")
_INT = struct.Struct(">i")

Moment: TypeAlias = tuple[int, int, int]
"""(timestamp, ttl or 0, expires_at or 0) of a cell."""


# --- elements, slices, fields -----------------------------------------------------------------------------------


def element(operand: Selectable, type: CollectionType, key: BoundTerm, key_text: str) -> Selectable:
    """``operand[key]`` of a map, or of a set (the element itself, if it is there)."""
    name = f"{operand.name}[{key_text}]"

    def bind(values: Sequence[Value], environment: Environment) -> RowFunction:
        value = key.evaluate(values, environment)
        wanted = required(value, "Invalid {} value for element selection on {}", operand.name)
        whole = operand.bind(values, environment)
        return lambda row: entry_at(type, whole(row), wanted)

    return Selectable(type.element, name, operand.columns, bind)


def piece(
    operand: Selectable, type: CollectionType, low: BoundTerm | None, high: BoundTerm | None, text: str
) -> Selectable:
    """``operand[low..high]`` of a set or map: the part between, both ends included."""
    compare = key_type(type).compare

    def limit(term: BoundTerm | None, values: Sequence[Value], environment: Environment) -> bytes | None:
        if term is None:
            return None
        value = term.evaluate(values, environment)
        if value is None:
            raise InvalidRequest(f"Invalid null value for slice selection on {operand.name}")
        return None if isinstance(value, UnsetType) else value

    def bind(values: Sequence[Value], environment: Environment) -> RowFunction:
        least, greatest = limit(low, values, environment), limit(high, values, environment)
        whole = operand.bind(values, environment)

        def on_row(row: LiveRow) -> bytes | None:
            value = whole(row)
            if not value:
                return None
            found = [
                entry
                for entry in entries_of(type, value)
                if (least is None or compare(entry[0], least) >= 0)
                and (greatest is None or compare(entry[0], greatest) <= 0)
            ]
            if not found and type.is_multicell:
                return None
            if isinstance(type, MapType):
                return type.join(found)
            assert isinstance(type, SetType)
            return type.join([path for path, _ in found])

        return on_row

    return Selectable(type, f"{operand.name}{text}", operand.columns, bind)


def field(operand: Selectable, type: UserType, name: str, index: int) -> Selectable:
    """``operand.field``."""

    def bind(values: Sequence[Value], environment: Environment) -> RowFunction:
        whole = operand.bind(values, environment)

        def on_row(row: LiveRow) -> bytes | None:
            value = whole(row)
            if value is None:
                return None
            parts = type.split(value)
            return parts[index] if index < len(parts) else None

        return on_row

    return Selectable(type.components[index], f"{operand.name}.{name}", operand.columns, bind)


# --- write times and TTLs ---------------------------------------------------------------------------------------


@dataclass(slots=True, eq=False)
class CellPath:
    """What of a column ``writetime`` or ``ttl`` is asked of: an element, a slice or a field; by default all of it.

    Attributes:
        key: of an element; ``low`` and ``high``: of a slice; ``field``: index of a field.
    """

    key: BoundTerm | None = None
    low: BoundTerm | None = None
    high: BoundTerm | None = None
    field: int | None = None


def _bound_value(term: BoundTerm | None, values: Sequence[Value], environment: Environment) -> bytes | None:
    if term is None:
        return None
    value = term.evaluate(values, environment)
    return None if isinstance(value, UnsetType) else value


def _chosen(
    type: CqlType, target: CellPath, values: Sequence[Value], environment: Environment
) -> Callable[[LiveElement], bool]:
    """Whether an element is one that is asked for."""
    if target.field is not None:
        path = target.field.to_bytes(2, "big")
        return lambda element: element[0] == path
    if not isinstance(type, (MapType, SetType)) or not (target.key or target.low or target.high):
        return lambda element: True
    compare = key_type(type).compare
    key = _bound_value(target.key, values, environment)
    if key is not None:
        return lambda element: compare(element[0], key) == 0
    low = _bound_value(target.low, values, environment)
    high = _bound_value(target.high, values, environment)
    return lambda element: (
        (low is None or compare(element[0], low) >= 0) and (high is None or compare(element[0], high) <= 0)
    )


def _moments(
    column: Column, target: CellPath, values: Sequence[Value], environment: Environment
) -> Callable[[LiveRow], list[Moment | None]]:
    if not column.type.is_multicell:
        get = cell_of(column)

        def of_cell(row: LiveRow) -> list[Moment | None]:
            cell = get(row)
            return [] if cell is None else [cell[1:4]]

        return of_cell
    elements = elements_of(column)
    chosen = _chosen(column.type, target, values, environment)
    type = column.type
    if isinstance(type, UserType) and target.field is None:
        count = len(type.field_names)

        def of_fields(row: LiveRow) -> list[Moment | None]:
            found = elements(row)
            if not found:
                return []
            by_field: list[Moment | None] = [None] * count
            for path, _, *moment in found:
                by_field[path[0] << 8 | path[1]] = (moment[0], moment[1], moment[2])
            return by_field

        return of_fields
    return lambda row: [each[2:5] for each in elements(row) or () if chosen(each)]


def cell_property(property: CellProperty, column: Column, target: CellPath, operand_name: str) -> Selectable:
    """``writetime(...)``, ``maxwritetime(...)``, ``ttl(...)``."""
    name = f"{property}({operand_name})"
    is_ttl = property is CellProperty.TTL
    element_type = native.INT if is_ttl else native.BIGINT

    def bind_moments(
        values: Sequence[Value], environment: Environment
    ) -> Callable[[LiveRow], list[bytes | None]]:
        moments = _moments(column, target, values, environment)
        if not is_ttl:
            return lambda row: [None if each is None else _LONG.pack(each[0]) for each in moments(row)]
        now = environment.now_s
        return lambda row: [
            None if each is None or not each[1] else _INT.pack(each[2] - now) for each in moments(row)
        ]

    is_maximum = property is CellProperty.MAXWRITETIME
    is_one_cell = not column.type.is_multicell or target.key is not None or target.field is not None
    is_single = is_maximum or is_one_cell

    def bind(values: Sequence[Value], environment: Environment) -> RowFunction:
        packed = bind_moments(values, environment)

        def on_row(row: LiveRow) -> bytes | None:
            found = packed(row)
            if is_maximum:
                return max(filter(None, found), key=_LONG.unpack, default=None)
            if not found:
                return None
            # The list has nulls for fields that aren't set, and for cells without a TTL.
            return found[0] if is_single else _INT.pack(len(found)) + b"".join(map(write_bytes, found))

        return on_row

    return Selectable(element_type if is_single else ListType(element_type), name, (column,), bind)
