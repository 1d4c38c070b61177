"""Converts a batch of rows a column at a time, which spares most calls for single values.

``values`` defines what a value becomes. A column whose values all have the usual class for its type gets the same cells
from one loop here. A batch with a row that may be unfit goes through ``Converter.cells``, row by row.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from types import NoneType
from typing import Any, Final

from ourodb.connectors.importing.plan import Column
from ourodb.connectors.importing.source import Row
from ourodb.connectors.importing.values import FAILURES, UNCHECKED_BYTES_MAX, Cell, Cells, Converter
from ourodb.connectors.problems import Unfit
from ourodb.cql.wire.primitives import NOT_SET, NULL, pack_int, pack_long

_LENGTHS: Final = [pack_int(length) for length in range(1024)]
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


class EncodedRows:
    """Rows of a source with their cells; iterating gives the pairs.

    Attributes:
        columns: the cells, in the order of ``Converter.columns``.
        keys: the ``Converter.identity`` of each row.
    """

    def __init__(
        self, converter: Converter, rows: Sequence[Row], columns: Sequence[Sequence[bytes | None]]
    ) -> None:
        self.rows = rows
        self.columns = columns
        self._pieces = [piece for column in columns for piece in _lengths_and_values(column)]
        self._key_pieces = 2 * converter.key_length
        keys = _joined(self._pieces[: self._key_pieces])
        self.keys = list(map(converter.identity, keys)) if converter.has_spellings else keys

    def __len__(self) -> int:
        return len(self.rows)

    def __iter__(self) -> Iterator[tuple[Row, Cells]]:
        return zip(self.rows, map(list, zip(*self.columns, strict=True)), strict=True)

    def stored(self) -> list[bytes]:
        """Each row as a SELECT gives it, but with the identity of its key."""
        return _joined([self.keys, *self._pieces[self._key_pieces :]])

    def bodies(self, timestamps_us: Sequence[int], *, is_new: bool) -> list[bytes]:
        """The values and the timestamp of each row's INSERT. A new row needs no tombstones for its nulls."""
        pieces = [*self._pieces, list(map(pack_long, timestamps_us))]
        for at, column in enumerate(self.columns):
            if is_new and pieces[2 * at + 1] is not column:
                pieces[2 * at] = [NOT_SET if length is NULL else length for length in pieces[2 * at]]
        return _joined(pieces)

    @property
    def longest(self) -> int:
        """No row has more bytes in its cells."""
        return sum(int.from_bytes(max({*lengths, b""} - {NULL})) for lengths in self._pieces[::2])


def _lengths_and_values(cells: Sequence[Any]) -> tuple[Sequence[bytes], Sequence[bytes]]:
    """The values are ``cells`` itself unless one is null or long."""
    try:
        return [_LENGTHS[len(cell)] for cell in cells], cells
    except IndexError, TypeError:
        return [NULL if cell is None else pack_int(len(cell)) for cell in cells], [
            cell or b"" for cell in cells
        ]


def _joined(columns: Sequence[Sequence[bytes]]) -> list[bytes]:
    return list(map(b"".join, zip(*columns, strict=True)))


def encode_rows(converter: Converter, rows: Sequence[Row]) -> tuple[EncodedRows, dict[int, str]]:
    """Return the rows that fit, and why each of the others doesn't, by its index."""
    if rows and (encoded := _by_columns(converter, rows)) is not None:
        return encoded, {}
    fit, cells, reasons = [], [], {}
    for index, row in enumerate(rows):
        try:
            cells.append(converter.cells(row))
            fit.append(row)
        except Unfit as unfit:
            reasons[index] = str(unfit)
    columns = [[one[at] for one in cells] for at in range(len(converter.columns))]
    return EncodedRows(converter, fit, columns), reasons


def _by_columns(converter: Converter, rows: Sequence[Row]) -> EncodedRows | None:
    values = list(zip(*rows, strict=True))
    try:
        columns = [
            _column_cells(column, encode, values[place])
            for column, (place, encode) in zip(converter.columns, converter.steps, strict=True)
        ]
    except (Unfit, *FAILURES):
        return None
    if not all(map(all, columns[: converter.key_length])):
        return None
    encoded = EncodedRows(converter, rows, columns)
    return encoded if encoded.longest <= UNCHECKED_BYTES_MAX else None


def _column_cells(
    column: Column, encode: Callable[[Any], bytes | None], values: Sequence[Any]
) -> Sequence[bytes | None]:
    classes = set(map(type, values))
    if NoneType in classes:
        present = iter(_column_cells(column, encode, [value for value in values if value is not None]))
        return [None if value is None else next(present) for value in values]
    if len(classes) == 1 and column.holds == "value" and not column.zone:
        loop = _LOOPS.get((column.type, classes.pop()))
        if loop is not None and (cells := loop(values)) is not None:
            return cells
    if column.holds == "microseconds":
        return list(map(encode, values))
    return [value if type(value) is Cell else encode(value) for value in values]


def _packing(form: str) -> Callable[[Sequence[Any]], list[bytes]]:
    pack = struct.Struct(form).pack
    return lambda values: list(map(pack, values))


def _doubles(values: Sequence[float]) -> list[bytes] | None:
    """A NaN has many spellings, and makes the sum one."""
    total = sum(values)
    return _packing(">d")(values) if total == total else None


def _decimals(values: Sequence[Decimal]) -> list[bytes] | None:
    cells = []
    for text in map(str, values):
        whole, _, fraction = text.partition(".")
        try:
            unscaled = int(whole + fraction)
        except ValueError:
            return None
        length = ((unscaled if unscaled >= 0 else ~unscaled).bit_length() >> 3) + 1
        cells.append(pack_int(len(fraction)) + unscaled.to_bytes(length, signed=True))
    return cells


def _timestamps(values: Sequence[datetime]) -> list[bytes] | None:
    epoch = _EPOCH if values[0].tzinfo else _EPOCH.replace(tzinfo=None)
    try:
        spans = [value - epoch for value in values]
    except TypeError:
        return None
    if any(micros % 1000 for micros in {span.microseconds for span in spans}):
        return None
    return [pack_long(span // _MILLISECOND) for span in spans]


_LOOPS: Final[dict[tuple[str, type], Callable[[Sequence[Any]], list[bytes] | None]]] = {
    ("text", str): lambda values: list(map(str.encode, values)),
    ("boolean", bool): _packing("?"),
    ("smallint", int): _packing(">h"),
    ("int", int): _packing(">i"),
    ("bigint", int): _packing(">q"),
    ("double", float): _doubles,
    ("decimal", Decimal): _decimals,
    ("timestamp", datetime): _timestamps,
}
"""By a column's type and the class of its values. A loop returns None if one of them is unusual."""
