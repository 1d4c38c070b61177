"""Writes rows of a source that speaks CQL, each cell with its own timestamp and TTL.

A statement has one timestamp and one TTL, so a row takes a write for each pair that its cells have. The oldest is an
INSERT, which keeps the row alive as the application's own INSERT did: CQL doesn't show that marker. Elements of sets
and maps are added, and fields are set, so that none of these writes deletes another's cells, and each can be repeated.

A list is the exception: written twice with one timestamp, it has its elements twice. So the cluster's list is read
first wherever the row may be there already, and one that a repeated write has doubled is replaced a microsecond later.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ourodb.connectors.cluster import Cluster, listed
from ourodb.connectors.importing.values import Cell, Cells, Converter, column_type
from ourodb.cql.types import ListType
from ourodb.cql.types.identifiers import quote_identifier
from ourodb.cql.wire.columns import encode_row
from ourodb.cql.wire.primitives import NOT_SET, NULL, pack_int


class Slot(NamedTuple):
    """What one assignment sets: a column, elements that are added to it, or one of its fields."""

    column: str
    adds: bool = False
    field: str = ""

    def assignment(self) -> str:
        name = quote_identifier(self.column)
        if self.field:
            return f"{name}.{quote_identifier(self.field)} = ?"
        return f"{name} = {name} + ?" if self.adds else f"{name} = ?"


Stamp = tuple[int, int]
"""(timestamp, TTL or 0)"""


class StampedRow(list[Cell | None]):
    """A row that knows how its cells were written.

    Attributes:
        slots: the same for all rows of a table.
        pieces: the values of slots, by their index, for each stamp; None for one that needn't be written.
    """

    __slots__ = ("pieces", "slots")

    slots: Sequence[Slot]
    pieces: dict[Stamp, dict[int, bytes | None]]


class Piece(NamedTuple):
    """One write; without a timestamp it gets the present one."""

    statement: str
    markers: int
    values: bytes
    timestamp_us: int | None


class _Update:
    def __init__(self, name: str, slots: Sequence[Slot], places: Sequence[int], key: Sequence[str]) -> None:
        assignments = ", ".join(slots[place].assignment() for place in places)
        self.places = places
        self._text = f"UPDATE {name} USING TTL ? SET {assignments} WHERE {listed(key, '{} = ?', ' AND ')}"
        self._markers = 1 + len(places) + len(key)

    def pieces(self, found: dict[int, bytes | None], stamp: Stamp, key: bytes) -> Iterator[Piece]:
        if any(found.get(place) is not None for place in self.places):
            yield Piece(self._text, self._markers, _ttl(stamp) + _set(found, self.places) + key, stamp[0])


class StampedWrites:
    """Makes the writes of one table."""

    def __init__(self, name: str, converter: Converter, slots: Sequence[Slot]) -> None:
        table = converter.table
        self._name = name
        self._converter = converter
        static = [place for place, slot in enumerate(slots) if slot.column in table.static]
        regular = [place for place, slot in enumerate(slots) if slot.column not in table.static]
        self._static = _Update(name, slots, static, table.partition_key)
        self._regular = _Update(name, slots, regular, table.primary_key)
        self._whole = [place for place in regular if not slots[place].adds and not slots[place].field]
        names = [*table.primary_key, *(slots[place].column for place in self._whole)]
        self._insert = (
            f"INSERT INTO {name} ({listed(names)}) VALUES ({', '.join('?' * len(names))}) USING TTL ?"
        )
        self._insert_markers = len(names) + 1
        self._last_partition = b""
        types = {column.name: column_type(column.type) for column in table.columns}
        self._lists = {
            place: slot.column
            for place, slot in enumerate(slots)
            if isinstance(types[slot.column], ListType) and types[slot.column].is_multicell
        }

    def reconcile_lists(self, cluster: Cluster, row: StampedRow, cells: Cells) -> None:
        """Change the pieces of a row that the cluster may have, so that no list gets an element twice."""
        table = self._converter.table
        for (timestamp_us, ttl), found in list(row.pieces.items()):
            for place in [place for place in found if place in self._lists]:
                name = self._lists[place]
                key = table.partition_key if name in table.static else table.primary_key
                statement = (
                    f"SELECT {listed([name], '{0}, maxwritetime({0})')} FROM {self._name}"
                    f" WHERE {listed(key, '{} = ?', ' AND ')} LIMIT 1"
                )
                value, written = next(cluster.rows(statement, cells[: len(key)]), [None, None])
                written_us = int.from_bytes(written or b"", "big", signed=True)
                if value is not None and written_us >= timestamp_us:
                    wanted, found[place] = found[place], None
                    # A later one is the application's, or the result of this method.
                    if value != wanted and written_us <= timestamp_us + 1:
                        row.pieces.setdefault((written_us + 1, ttl), {})[place] = wanted

    def of(self, row: StampedRow, cells: Cells) -> Iterator[Piece]:
        key_cells = cells[: self._converter.key_length]
        key = encode_row(key_cells)
        partition = encode_row(key_cells[: len(self._converter.table.partition_key)])
        if partition != self._last_partition:
            self._last_partition = partition
            for stamp, found in row.pieces.items():
                yield from self._static.pieces(found, stamp, partition)
        if None in key_cells:
            return
        own = sorted(
            stamp for stamp, found in row.pieces.items() if not found.keys().isdisjoint(self._regular.places)
        )
        oldest, found = (own[0], row.pieces[own[0]]) if own else (None, {})
        values = key + _set(found, self._whole) + _ttl(oldest or (0, 0))
        yield Piece(self._insert, self._insert_markers, values, oldest[0] if oldest else None)
        for stamp in own:
            found = row.pieces[stamp]
            if stamp == oldest:
                found = {place: value for place, value in found.items() if place not in self._whole}
            yield from self._regular.pieces(found, stamp, key)

    def nulls(self, cells: Cells) -> Iterator[Piece]:
        """Delete the cells that the source no longer has. CQL doesn't say when it deleted them."""
        table, length = self._converter.table, self._converter.key_length
        others = [
            column.name for column in self._converter.columns[length:] if column.name not in table.static
        ]
        by_name = dict(zip([column.name for column in self._converter.columns], cells, strict=True))
        for names, key in ((others, table.primary_key), (table.static, table.partition_key)):
            key_cells = cells[: len(key)]
            if None not in key_cells and any(by_name[name] is None for name in names):
                text = f"UPDATE {self._name} SET {listed(names, '{} = ?')} WHERE {listed(key, '{} = ?', ' AND ')}"
                values = b"".join(NULL if by_name[name] is None else NOT_SET for name in names)
                yield Piece(text, len(names) + len(key), values + encode_row(key_cells), None)


def _set(found: dict[int, bytes | None], places: Sequence[int]) -> bytes:
    values = [found.get(place) for place in places]
    return b"".join([NOT_SET if value is None else pack_int(len(value)) + value for value in values])


def _ttl(stamp: Stamp) -> bytes:
    return pack_int(4) + pack_int(stamp[1])
