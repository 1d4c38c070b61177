"""Reduces many values of a column to a *subtotal*, which an aggregate takes in their place.

That is possible where the result doesn't depend on the order of the values, to the byte. It does for sums of floats,
and for the least of values that may be equal in several spellings, such as 1.5 and 1.50.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol

from ourodb.cql.analysis.functions.numbers import INTEGERS
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.fixed import FixedIntegerType
from ourodb.cql.types.numbers import encode_varint
from ourodb.cql.types.text import BytesOrderedType

COUNT: Final = "count"
SUM: Final = "sum"
MIN: Final = "min"
MAX: Final = "max"
"""The reductions."""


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
        reduced = _decimal_sums(filled) if type.cql_name == "decimal" else [_sum(filled)]
    elif filled and reduction != COUNT:
        extreme = min if reduction == MIN else max
        is_signed = isinstance(type, FixedIntegerType) and type.least < 0
        reduced = [
            extreme(filled, key=partial(int.from_bytes, signed=True)) if is_signed else extreme(filled)
        ]
    return Subtotal(len(filled), 0 if len(filled) == len(values) else values.count(b""), reduced)


def _sum(numbers: list[bytes]) -> bytes:
    return encode_varint(sum([int.from_bytes(number, signed=True) for number in numbers]))


def _decimal_sums(decimals: list[bytes]) -> list[bytes]:
    """Return one sum for each scale, which a decimal has in its first four bytes."""
    by_scale: dict[bytes, list[bytes]] = {}
    for decimal in decimals:
        by_scale.setdefault(decimal[:4], []).append(decimal[4:])
    return [scale + _sum(unscaled) for scale, unscaled in by_scale.items()]
