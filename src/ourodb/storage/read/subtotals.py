"""Reduces many values of a column to a *subtotal*, which an aggregate takes in their place.

That is possible where the result doesn't depend on the order of the values, to the byte. It does for sums of floats,
and for the least of values that may be equal in several spellings, such as 1.5 and 1.50.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol

from ourodb.cql.types.base import CqlType
from ourodb.cql.types.fixed import FixedIntegerType
from ourodb.cql.types.native import INTEGERS
from ourodb.cql.types.numbers import encode_varint
from ourodb.cql.types.text import BytesOrderedType
from ourodb.cql.wire.cells import gathered, listed, sums, transposed

COUNT: Final = "count"
SUM: Final = "sum"
MIN: Final = "min"
MAX: Final = "max"
"""The reductions."""

_CODES: Final[dict[int | None, str]] = {1: "b", 2: "h", 4: "i", 8: "q"}
"""How ``struct`` names signed numbers of so many bytes."""
_SCALE_BYTES: Final = 4
"""A decimal begins with its scale."""


class Subtotal(NamedTuple):
    """What an aggregate needs to know of many values.

    Attributes:
        filled, empty: how many values have bytes, and how many have none. Nulls count as neither.
        values: have the same sum, or the same extreme, as the filled ones. Sums of whole numbers are varints.
    """

    filled: int
    empty: int
    values: Sequence[bytes]


class TakesSubtotals(Protocol):
    """The state of an aggregate that has a reduction."""

    def add_subtotal(self, subtotal: Subtotal) -> None: ...


def can_reduce(reduction: str, type: CqlType) -> bool:
    """Whether ``subtotal_of`` takes values of this type."""
    if reduction in (MIN, MAX):
        return isinstance(type, FixedIntegerType | BytesOrderedType)
    return reduction == COUNT or (reduction == SUM and type.cql_name in (*INTEGERS, "decimal"))


def subtotal_of(reduction: str, type: CqlType, values: list[bytes | None]) -> Subtotal:
    """Reduce the values of a column."""
    filled = list(filter(None, values))
    reduced: list[bytes] = []
    if filled and reduction == SUM:
        by_scale = sums(filled, _SCALE_BYTES if type.cql_name == "decimal" else 0)
        reduced = [scale + encode_varint(total) for scale, total in by_scale.items()]
    elif filled and reduction != COUNT:
        extreme = min if reduction == MIN else max
        if isinstance(type, FixedIntegerType) and type.least < 0:
            numbers = struct.unpack(f">{len(filled)}{_CODES[type.fixed_length]}", b"".join(filled))
            reduced = [filled[numbers.index(extreme(numbers))]]
        else:
            reduced = [extreme(filled)]
    return Subtotal(len(filled), 0 if len(filled) == len(values) else values.count(b""), reduced)


def split_columns(body: bytes, rows: int, width: int) -> list[list[bytes | None]]:
    """Return the values of each of the ``width`` columns of result rows."""
    columns = gathered([(rows, transposed(body, rows, width))], width) if width else []
    return [listed(*column) for column in columns]
