"""From a live row to the value of a column, as wire bytes.

Collections and user types that aren't frozen lie in the store element by element; here they become one value again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias, TypeVar

from ourodb.cql.schema.model import Column, ColumnKind
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import CollectionType, ListType, MapType, SetType
from ourodb.cql.types.composite import UserType
from ourodb.storage.read.row import LiveCell, LiveElement, LiveRow

T = TypeVar("T")
RowValue: TypeAlias = Callable[[LiveRow], bytes | None]


def _elements_joiner(type: CqlType) -> Callable[[list[LiveElement]], bytes]:
    """The value that live elements (not none of them) make together."""
    if isinstance(type, ListType):
        return lambda elements: type.join([element[1] for element in elements])
    if isinstance(type, SetType):
        return lambda elements: type.join([element[0] for element in elements])
    if isinstance(type, MapType):
        return lambda elements: type.join([(element[0], element[1]) for element in elements])
    assert isinstance(type, UserType)
    count = len(type.field_names)

    def fields(elements: list[LiveElement]) -> bytes:
        values: list[bytes | None] = [None] * count
        for path, value, *_ in elements:
            values[path[0] << 8 | path[1]] = value
        return type.join(values)

    return fields


def _in_its_row(column: Column, get: Callable[[LiveRow], T | None]) -> Callable[[LiveRow], T | None]:
    """Let ``get`` look into the partition's static row, if the column is static."""
    if column.kind is not ColumnKind.STATIC:
        return get
    return lambda row: None if row.partition.static is None else get(row.partition.static)


def elements_of(column: Column) -> Callable[[LiveRow], list[LiveElement] | None]:
    """The live elements of a multicell column, None when there are none."""
    return _in_its_row(column, lambda row: row.elements.get(column.id))


def cell_of(column: Column) -> Callable[[LiveRow], LiveCell | None]:
    """The live cell of a simple column, None when there is none."""
    return _in_its_row(column, lambda row: row.cells.get(column.id))


def row_value(column: Column) -> RowValue:
    """The column's value in a row."""
    index = column.position
    if column.kind is ColumnKind.PARTITION_KEY:
        return lambda row: row.partition.values[index]
    if column.kind is not ColumnKind.CLUSTERING:
        return _in_its_row(column, stored_value(column))

    def clustering(row: LiveRow) -> bytes | None:
        # The row that stands for a partition of nothing but statics has none, and compact tables have short rows.
        values = row.clustering
        return values[index] if index < len(values) else None

    return clustering


def stored_value(column: Column) -> RowValue:
    """The value of a regular column in a row, or of a static column in the static row."""
    column_id = column.id
    if column.type.is_multicell:
        join = _elements_joiner(column.type)

        def multicell(row: LiveRow) -> bytes | None:
            found = row.elements.get(column_id)
            return join(found) if found else None

        return multicell

    def simple(row: LiveRow) -> bytes | None:
        cell = row.cells.get(column_id)
        return None if cell is None else cell[0]

    return simple


def key_type(type: CollectionType) -> CqlType:
    """What ``c[...]`` of a set or map takes."""
    return type.key if isinstance(type, MapType) else type.element


def entries_of(type: CollectionType, value: bytes | None) -> list[tuple[bytes, bytes]]:
    """(key, value) of each entry of a map, (element, element) of a list or set; null has none."""
    if not value:
        return []
    if isinstance(type, MapType):
        return type.split(value)
    assert isinstance(type, ListType | SetType)
    return [(element, element) for element in type.split(value)]


def entry_at(type: CollectionType, value: bytes | None, key: bytes) -> bytes | None:
    """``value[key]`` of a map; of a set that is the element itself, if it is there."""
    compare = key_type(type).compare
    return next((entry for path, entry in entries_of(type, value) if compare(path, key) == 0), None)
