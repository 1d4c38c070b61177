"""Converts the columns that nodes send, whose cells are in CQL's encoding, into the Arrow columns that DuckDB reads.

The Arrow type of some columns (their *form*) depends on all their values: in DuckDB a decimal column has one scale, and
durations have no nanoseconds. So their cells are buffered until all rows have arrived.

Source: the Arrow Columnar Format and its C Data Interface (arrow.apache.org).
"""

from __future__ import annotations

import math
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final, NamedTuple

import nanoarrow
import numpy as np
from nanoarrow.c_array_stream import CArrayStream

from ourodb.cql.types import CqlType, ListType, MapType, SetType, TupleType, UserType
from ourodb.cql.types.civil import DATE_EPOCH
from ourodb.cql.types.vector import VectorType
from ourodb.errors import InvalidRequest
from ourodb.sql.fetch.cells import STRINGS, WHOLE, Cells, Flags, offsets_of
from ourodb.sql.translate.kinds import DIGITS_MAX

_FIXED: Final[dict[str, Callable[[], Any]]] = {
    "tinyint": nanoarrow.int8,
    "smallint": nanoarrow.int16,
    "int": nanoarrow.int32,
    "bigint": nanoarrow.int64,
    "counter": nanoarrow.int64,
    "float": nanoarrow.float32,
    "double": nanoarrow.float64,
    "timestamp": lambda: nanoarrow.timestamp("ms"),
    "time": lambda: nanoarrow.time64("us"),
    "date": nanoarrow.date32,
}
"""The Arrow types of numbers of one size."""
_ENCODINGS: Final = {**WHOLE, "float": ">u4", "double": ">u8", "uuid": "V16", "timeuuid": "V16"}
"""How numpy reads the cells of one size; it leaves the bits of floats alone."""


class Scales(NamedTuple):
    """The form of a column of numbers that have several scales, or are long.

    Attributes:
        is_text: the column holds texts, because some may be too long for DuckDB; otherwise (value, scale) pairs.
    """

    scales: tuple[int, ...]
    is_text: bool


VALUE: Final = "value"
SCALE: Final = "scale"

Form = int | Scales | None
"""For decimals and varints: the one scale of all values, or ``Scales``. For durations and times: 0, or None if some
have nanoseconds; durations then keep their CQL encoding, and times get nanosecond precision.
"""
Forms = Mapping[tuple[str, str], Form]
"""The form of each column of a statement, by (source name, column name), and of each marker, by ("", number)."""
STORED: Final = "0x"
"""Prefix of durations that keep their CQL encoding."""
_UNKNOWN: Final = 1
"""The form of a column of decimals without values, so that what is calculated with it is known to be a decimal."""
_WRITTEN_MAX: Final = 1_000
"""Digits of a number."""
SHORT_BYTES_MAX: Final = 15
"""Bytes of whole numbers that surely have no more than 38 digits."""


def arrow_type(type_: CqlType, form: Form = _UNKNOWN) -> Any:
    """The Arrow type that a column of this type is read as."""
    name = type_.cql_name
    if name == "time" and form is None:
        return nanoarrow.time64("ns")
    if name in _FIXED:
        return _FIXED[name]()
    if name == "boolean":
        return nanoarrow.bool_()
    if isinstance(form, Scales) and not form.is_text and name == "decimal":
        value = nanoarrow.decimal128(DIGITS_MAX, form.scales[-1])
        return nanoarrow.struct({VALUE: value, SCALE: nanoarrow.int32()})
    if name in ("text", "ascii", "inet") or (
        name in ("decimal", "varint", "duration") and not isinstance(form, int)
    ):
        return nanoarrow.string()
    if name in ("uuid", "timeuuid"):
        return nanoarrow.extension_type(nanoarrow.fixed_size_binary(16), "arrow.uuid", b"")
    if name == "varint":
        return nanoarrow.decimal128(DIGITS_MAX, 0)
    if name == "decimal":
        return nanoarrow.decimal128(DIGITS_MAX, form)
    if name == "duration":
        return nanoarrow.interval_month_day_nano()
    if isinstance(type_, ListType | SetType | VectorType):
        return nanoarrow.list_(arrow_type(type_.element, form))
    if isinstance(type_, MapType):
        return nanoarrow.map_(arrow_type(type_.key, form), arrow_type(type_.element, form))
    if isinstance(type_, UserType | TupleType):
        parts = [arrow_type(part, form) for part in type_.components]
        return nanoarrow.struct(dict(zip(field_names(type_), parts, strict=True)))
    return nanoarrow.binary()


def field_names(type_: UserType | TupleType) -> Sequence[str]:
    """What DuckDB calls the parts of a value."""
    if isinstance(type_, UserType):
        return type_.field_names
    return [f"f{number}" for number in range(1, len(type_.components) + 1)]


def has_form(type_: CqlType) -> bool:
    """Whether the form of a column depends on its values."""
    return type_.cql_name in ("decimal", "varint", "duration", "time") or any(map(has_form, type_.parts))


def form_of(type_: CqlType, pages: Sequence[Cells], name: str) -> Form:
    """Return the form that fits all cells of a column.

    Raises:
        InvalidRequest: there is none.
    """
    if type_.cql_name == "time":
        return None if any((cells.fixed(WHOLE["time"]) % 1000).any() for cells in pages) else 0
    if type_.cql_name == "varint":
        is_long = any((cells.lengths > SHORT_BYTES_MAX).any() for cells in pages)
        return Scales((0,), is_text=True) if is_long else 0
    if type_.cql_name == "decimal":
        return _form_of_decimals(pages, name)
    values = (cell for cells in pages for cell in cells.listed() if cell)
    if type_.cql_name == "duration":
        return None if any(type_.decode(cell).nanoseconds % 1000 for cell in values) else 0
    # Inside others all decimals have as many digits after the point as the longest.
    return max((scale for cells in pages for scale in _scales(type_, cells, name)), default=_UNKNOWN)


def _form_of_decimals(pages: Sequence[Cells], name: str) -> Form:
    found: set[int] = set()
    before_point = -math.inf
    for cells in pages:
        there = cells.lengths > 0
        own = cells.scales()[there]
        if abs(own).max(initial=0) > _WRITTEN_MAX:
            raise _too_long(name, _WRITTEN_MAX)
        found.update(np.flatnonzero(np.bincount(np.maximum(own, 0))).tolist())
        # A byte has 2.41 digits.
        before_point = ((cells.lengths[there] - 4) * 2.41 - own).max(initial=before_point)
    if not found:
        return _UNKNOWN
    scales = tuple(sorted(found))
    if before_point + scales[-1] >= DIGITS_MAX:
        return Scales(scales, is_text=True)
    return scales[0] if len(scales) == 1 else Scales(scales, is_text=False)


def _scales(type_: CqlType, cells: Cells, name: str) -> Iterator[int]:
    """Yield the scales of the decimals inside these values."""
    if type_.cql_name == "decimal":
        for scale in set(cells.scales()[cells.lengths > 0].tolist()):
            if not -_WRITTEN_MAX <= scale <= DIGITS_MAX:
                raise _too_long(name)
            yield max(scale, 0)
    elif type_.cql_name == "duration" and form_of(type_, [cells], name) is None:
        raise InvalidRequest(f"Column {name} has durations with nanoseconds, which joins don't take there")
    for part, its_cells in zip(type_.parts, inside(type_, cells), strict=True):
        yield from _scales(part, its_cells, name)


def inside(type_: CqlType, cells: Cells) -> list[Cells]:
    """The cells of each of the type's parts. A tuple or a user type gives one for each of its own, null or not."""
    rows: list[Any] = []
    if isinstance(type_, ListType | SetType | VectorType):
        return [Cells.of([part for cell in cells.listed() if cell for part in type_.split(cell)])]
    if isinstance(type_, MapType):
        rows = [pair for cell in cells.listed() if cell for pair in type_.split(cell)]
    elif isinstance(type_, TupleType | UserType):
        rows = [type_.split(cell) if cell else [] for cell in cells.listed()]
    return [Cells.of([row[at] if at < len(row) else None for row in rows]) for at in range(len(type_.parts))]


def column(type_: CqlType, cells: Cells, name: str, form: Form = _UNKNOWN) -> Any:
    """An Arrow array of these cells.

    Args:
        name: of the column, for a message.
    Raises:
        InvalidRequest: a value can't be carried.
    """
    kind = type_.cql_name
    there = cells.lengths >= (0 if kind in STRINGS else 1)
    valid = None if there.all() else _bits(there)

    def of(*buffers: bytes, children: Sequence[Any] = (), made: Any = None) -> Any:
        made = arrow_type(type_, form) if made is None else made
        return nanoarrow.c_array_from_buffers(made, len(cells), [valid, *buffers], children=list(children))

    if kind in _ENCODINGS:
        numbers = cells.fixed(_ENCODINGS[kind])
        if kind == "date":
            numbers ^= np.uint32(DATE_EPOCH)
        elif kind == "time" and form is not None:
            numbers //= 1000
        return of(numbers.tobytes())
    if kind == "boolean":
        return of(_bits(cells.fixed("u1") != 0))
    if kind == "decimal" and isinstance(form, Scales) and not form.is_text:
        digits = form.scales[-1]
        values = of(_numbers(cells, kind, digits, name), made=nanoarrow.decimal128(DIGITS_MAX, digits))
        scales = of(np.maximum(cells.scales(), 0).astype(np.int32).tobytes(), made=nanoarrow.int32())
        return of(children=[values, scales])
    if kind in ("varint", "decimal") and isinstance(form, int):
        return of(_numbers(cells, kind, form, name))
    if kind == "duration" and form is not None:
        return of(b"".join([_duration(type_, cell) for cell in cells.listed()]))
    if kind == "inet":
        cells = Cells.of([cell and str(type_.decode(cell)).encode() for cell in cells.listed()])
    elif kind == "duration":
        cells = Cells.of([cell and (STORED + cell.hex()).encode() for cell in cells.listed()])
    elif kind in ("varint", "decimal"):
        cells = Cells.of([cell and _written(type_, cell, name) for cell in cells.listed()])
    elif isinstance(type_, ListType | SetType | VectorType):
        parts = [type_.split(cell) if cell else [] for cell in cells.listed()]
        flat = Cells.of([part for each in parts for part in each])
        return of(_offsets(parts), children=[column(type_.element, flat, name, form)])
    elif isinstance(type_, MapType):
        pairs = [type_.split(cell) if cell else [] for cell in cells.listed()]
        keys = column(type_.key, Cells.of([key for each in pairs for key, _ in each]), name, form)
        values = column(type_.element, Cells.of([value for each in pairs for _, value in each]), name, form)
        entries = nanoarrow.struct(
            {"key": arrow_type(type_.key, form), "value": arrow_type(type_.element, form)}
        )
        number = sum(map(len, pairs))
        child = nanoarrow.c_array_from_buffers(entries, number, [None], children=[keys, values])
        return of(_offsets(pairs), children=[child])
    elif isinstance(type_, UserType | TupleType):
        fields = zip(type_.components, inside(type_, cells), strict=True)
        return of(children=[column(part, its_cells, name, form) for part, its_cells in fields])
    return of(cells.offsets().tobytes(), cells.data)


def _bits(flags: Flags) -> bytes:
    """Pack flags into a bitmap, the first one in the lowest bit."""
    return np.packbits(flags, bitorder="little").tobytes()


def _offsets(parts: Sequence[Any]) -> bytes:
    return offsets_of(list(map(len, parts))).tobytes()


def _numbers(cells: Cells, kind: str, scale: int, name: str) -> bytes:
    """Encode numbers as 128-bit integers, in units of the scale: all at once if they fit in 64 bits."""
    values = cells.varints(4 if kind == "decimal" else 0)
    if values is not None and kind == "decimal":
        zeros = np.where(cells.lengths > 0, scale - cells.scales(), 0)
        if zeros.any():
            fits = zeros.min() >= 0 and zeros.max() <= 18 and (abs(values * 10.0**zeros) < 2.0**62).all()
            values = values * 10**zeros if fits else None
    if values is None:
        return b"".join([_number(cell, kind, scale, name) for cell in cells.listed()])
    halves = [values, values >> 63]
    return np.stack(halves if sys.byteorder == "little" else halves[::-1], axis=1).tobytes()


def _number(cell: bytes | None, kind: str, scale: int, name: str) -> bytes:
    if not cell:
        return bytes(16)
    value = int.from_bytes(cell if kind == "varint" else cell[4:], "big", signed=True)
    if kind == "decimal":
        value *= 10 ** (scale - int.from_bytes(cell[:4], "big", signed=True))
    if abs(value) >= 10**DIGITS_MAX:
        raise _too_long(name)
    return value.to_bytes(16, sys.byteorder, signed=True)


def _written(type_: CqlType, cell: bytes, name: str) -> bytes:
    """A number with all its digits."""
    value = Decimal(type_.decode(cell))
    if len(value.as_tuple().digits) > _WRITTEN_MAX:
        raise _too_long(name, _WRITTEN_MAX)
    return format(value, "f").encode()


def _too_long(name: str, digits: int = DIGITS_MAX) -> InvalidRequest:
    return InvalidRequest(f"Column {name} has a number of more than {digits} digits, which joins don't take")


def _duration(type_: CqlType, cell: bytes | None) -> bytes:
    if not cell:
        return bytes(16)
    months, days, nanoseconds = type_.decode(cell)
    parts = ((months, 4), (days, 4), (nanoseconds, 8))
    return b"".join([part.to_bytes(size, sys.byteorder, signed=True) for part, size in parts])


class Relation:
    """A table, or what was fetched of it. DuckDB reads it through the Arrow C Data Interface."""

    def __init__(self, columns: dict[str, CqlType]) -> None:
        self._columns = columns
        self._pieces: dict[str, list[Any]] = {name: [] for name in columns}
        """Each column, page by page: an Arrow array, or the raw cells if the form isn't known yet."""
        self._made: tuple[Any, list[Any]] | None = None
        self._forms: dict[str, Form] = {}
        self.rows = 0

    def add(self, cells: Sequence[Cells]) -> None:
        """Take in the cells of each column of a page. Raises as ``column``."""
        if len(cells[0]):
            for (name, type_), found in zip(self._columns.items(), cells, strict=True):
                self._pieces[name].append(found if has_form(type_) else column(type_, found, name))
            self.rows += len(cells[0])

    def forms(self) -> dict[str, Form]:
        """Finish the columns once all rows have arrived, and return their forms. Raises as ``column``."""
        forms = self._forms
        if self._made is not None:
            return forms
        for name, type_ in self._columns.items():
            if has_form(type_):
                pieces = self._pieces[name]
                forms[name] = form_of(type_, pieces, name)
                for place, cells in enumerate(pieces):
                    pieces[place] = column(type_, cells, name, forms[name])
        made = {name: arrow_type(type_, forms.get(name, _UNKNOWN)) for name, type_ in self._columns.items()}
        schema = nanoarrow.c_schema(nanoarrow.struct(made))
        pages = map(list, zip(*self._pieces.values(), strict=True))
        batches = [
            nanoarrow.c_array_from_buffers(schema, len(page[0]), [None], children=page) for page in pages
        ]
        self._made = schema, batches
        return forms

    def __arrow_c_schema__(self) -> Any:
        assert self._made is not None
        return self._made[0].__arrow_c_schema__()

    def __arrow_c_stream__(self, requested_schema: Any = None) -> Any:
        assert self._made is not None
        schema, batches = self._made
        return CArrayStream.from_c_arrays(batches, schema, validate=False).__arrow_c_stream__()
