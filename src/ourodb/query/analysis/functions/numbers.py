"""Numbers between their bytes and Python's: widths, wrapping and rounding as Java has them.

``int`` stands for the five integer types, ``float`` for the two binary ones, ``Decimal`` for decimal.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from decimal import MAX_EMAX, MIN_EMIN, ROUND_05UP, ROUND_HALF_UP, Context, Decimal
from typing import TypeAlias

from ourodb.cql.schema.properties import show_double
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.errors import InvalidRequest

Number: TypeAlias = int | float | Decimal

DIGITS_MAX = 10_000
"""Cassandra's bound of precision for sums, differences and products of decimals."""

ROUNDED = Context(prec=DIGITS_MAX, rounding=ROUND_HALF_UP, Emax=MAX_EMAX, Emin=MIN_EMIN)

EXACT_DIGITS_MAX = 50_000
"""Digits of a result that isn't rounded; longer ones would keep other clients waiting."""

INTEGER_BITS: dict[str, int] = {"tinyint": 8, "smallint": 16, "int": 32, "bigint": 64, "counter": 64}
FLOATING = ("float", "double", "decimal")
NUMERIC = tuple(native.NATIVE_TYPES[name] for name in (*native.INTEGERS, *FLOATING))


def wrap(number: int, bits: int) -> int:
    """The low ``bits`` of a whole number as a signed one, as Java's narrowing does."""
    half = 1 << bits - 1
    return (number + half & (half << 1) - 1) - half


def packer(type: CqlType) -> Callable[[Number], bytes]:
    """From a number to the bytes of ``type``: integers wrap, floats go to infinity, decimals keep what they have."""
    bits = INTEGER_BITS.get(type.cql_name)
    if bits is not None:
        length = bits // 8
        mask = (1 << bits) - 1
        return lambda number: (to_integer(number, bits) & mask).to_bytes(length, "big")
    if type.cql_name == "varint":
        return lambda number: type.encode(to_integer(number, None))
    if type.cql_name == "decimal":
        return lambda number: type.encode(to_decimal(number))
    return lambda number: type.encode(_to_double(number))


def to_integer(number: Number, bits: int | None) -> int:
    """Java's ``Number.intValue`` and its like: whole numbers wrap; binary floats are cut and saturate."""
    if isinstance(number, float):
        if math.isnan(number):
            return 0
        if bits is None:
            return int(number) if math.isfinite(number) else 0
        width = max(bits, 32)  # byteValue() and shortValue() of a float go by way of int
        low, high = -(1 << width - 1), (1 << width - 1) - 1
        whole = low if number <= low else high if number >= high else int(number)
        return wrap(whole, bits)
    if isinstance(number, Decimal) and number.adjusted() > DIGITS_MAX:
        return _low_bits(number, bits)
    whole = int(number)
    return whole if bits is None else wrap(whole, bits)


def _low_bits(number: Decimal, bits: int | None) -> int:
    """Return the wrapped low bits of a decimal whose integer value would have too many digits to compute."""
    if bits is None:
        raise InvalidRequest(f"A decimal with {number.adjusted() + 1} digits is too large for a varint")
    sign, digits, exponent = number.as_tuple()
    assert isinstance(exponent, int)
    if exponent < 0:
        return wrap(int(number), bits)
    factor = pow(10, exponent, 1 << bits)
    whole = int(Decimal((0, digits, 0))) * factor
    return wrap(-whole if sign else whole, bits)


def to_decimal(number: Number) -> Decimal:
    if isinstance(number, float):
        # BigDecimal.valueOf(double) takes the shortest text, not the exact binary value.
        return Decimal(show_double(number))
    return Decimal(number)


def exactly(digits: int) -> Context:
    """Return a context that computes this many digits without rounding. Raises ValueError if they are too many."""
    if digits > EXACT_DIGITS_MAX:
        raise ValueError("the result has too many digits")
    return Context(prec=max(digits, 1), Emax=MAX_EMAX, Emin=MIN_EMIN)


def _to_double(number: Number) -> float:
    try:
        return float(number)
    except OverflowError:
        return math.inf if number > 0 else -math.inf


def add_exactly(left: Decimal, right: Decimal) -> Decimal:
    """``BigDecimal.add``. Raises ValueError, as ``exactly`` does."""
    if not left or not right:
        # The scale may still have to grow.
        last = min(_exponent(left), _exponent(right))
        return set_scale(left or right, -last)
    highest = max(left.adjusted(), right.adjusted())
    return exactly(highest - min(_exponent(left), _exponent(right)) + 2).add(left, right)


def set_scale(number: Decimal, scale: int, rounding: str = ROUND_HALF_UP) -> Decimal:
    """``BigDecimal.setScale``. Raises ValueError, as ``exactly`` does."""
    unit = Decimal((0, (1,), -scale))
    return number.quantize(unit, rounding, exactly(max(number.adjusted(), -scale) + scale + 2))


def divide_decimals(left: Decimal, right: Decimal) -> Decimal:
    """``DecimalType.divide``: at least 32 significant digits, a scale of at most 1000, half up.

    Raises:
        ValueError: as ``exactly`` does.
    """
    quotient_first_digit = (_precision(left) + _exponent(left)) - (_precision(right) + _exponent(right))
    scale = max(32 - quotient_first_digit, -_exponent(left), -_exponent(right), 32)
    return strip_zeros(divide_to_scale(left, right, min(scale, 1000)))


def divide_to_scale(left: Decimal, right: Decimal, scale: int, rounding: str = ROUND_HALF_UP) -> Decimal:
    """``BigDecimal.divide`` with a scale. Raises ValueError, as ``exactly`` does."""
    # A few digits more, and a last one that says whether something follows them, are rounded like the whole.
    precise = exactly(max(left.adjusted() - right.adjusted() + scale, 0) + 4)
    precise.rounding = ROUND_05UP
    return set_scale(precise.divide(left, right), scale, rounding)


def strip_zeros(number: Decimal) -> Decimal:
    return number.normalize(exactly(_precision(number))) if number else Decimal(0)


def _precision(number: Decimal) -> int:
    return len(number.as_tuple().digits)


def _exponent(number: Decimal) -> int:
    return int(number.as_tuple().exponent)
