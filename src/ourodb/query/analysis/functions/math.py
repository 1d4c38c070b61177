"""``abs``, ``exp``, ``log``, ``log10``, ``round`` of any number, in its own type.

Source: Apache Cassandra 5, ``MathFcts`` and the number types' own methods.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from decimal import Context, Decimal, Overflow

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.query.analysis.functions.core import Execute, Function, failure, null_on_null
from ourodb.query.analysis.functions.numbers import NUMERIC, Number, exactly, packer, set_scale

_DECIMAL32 = Context(prec=32)


def _abs(number: Number) -> Number:
    return number.copy_abs() if isinstance(number, Decimal) else abs(number)


def _exp(number: Number) -> Number:
    if isinstance(number, Decimal):
        return number.exp(_DECIMAL32)
    try:
        return math.exp(number)
    except OverflowError:
        return math.inf


def _log(number: Number) -> Number:
    if isinstance(number, Decimal):
        if number <= 0:
            raise ValueError("Natural log of number zero or less")
        return number.ln(_DECIMAL32)
    if number > 0:
        return math.log(number)
    return -math.inf if number == 0 else math.nan


def _log10(number: Number) -> Number:
    if isinstance(number, Decimal):
        if number <= 0:
            raise ValueError("Log10 of number zero or less")
        return number.log10(_DECIMAL32)
    if math.isfinite(number) and number > 0:
        # Rounded right, as Java's is; the C library may be off by one bit.
        return float(Decimal(number).log10(_DECIMAL32))
    if number > 0:
        return math.inf
    return -math.inf if number == 0 else math.nan


def _round(number: Number) -> Number:
    if isinstance(number, Decimal):
        return set_scale(number, 0)
    if isinstance(number, float):
        # Math.round: half up, also below zero.
        return number if not math.isfinite(number) else float(math.floor(number + 0.5))
    return number


def _in_own_type(name: str, type: CqlType, compute: Callable[[Number], Number]) -> Execute:
    pack = packer(type)
    decode = type.decode
    by_decimals = type is native.VARINT and compute in (_exp, _log, _log10)

    def execute(value: bytes) -> bytes | None:
        if not value:
            return None
        number = decode(value)
        try:
            if not by_decimals:
                return pack(compute(number))
            result = compute(Decimal(number))
            assert isinstance(result, Decimal)
            exactly(result.adjusted())
            return pack(int(result))
        except (ArithmeticError, ValueError) as error:
            reason = "the result has too many digits" if isinstance(error, Overflow) else str(error)
            raise failure(name, (type,), f"execution of 'system.{name}[{type}]' failed: {reason}") from None

    return null_on_null(execute)


def functions() -> Iterator[Function]:
    named: tuple[tuple[str, Callable[[Number], Number]], ...] = (
        ("abs", _abs),
        ("exp", _exp),
        ("log", _log),
        ("log10", _log10),
        ("round", _round),
    )
    for name, compute in named:
        for type in NUMERIC:
            yield Function(name, [type], type, _in_own_type(name, type, compute))
