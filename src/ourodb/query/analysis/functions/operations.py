"""``+ - * / %`` between numbers, ``+`` between texts, and times plus or minus durations; and negation.

The result's type follows from the operands': a floating one if either is, wide enough for both. Integers wrap.

Source: Apache Cassandra 5, ``OperationFcts``, ``NumberType``, ``TemporalType``.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import cache
from operator import add, mul, sub
from typing import Any

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.errors import RequestError
from ourodb.query.analysis.functions import calendar
from ourodb.query.analysis.functions.core import Environment, Execute, Function, failure, null_on_null
from ourodb.query.analysis.functions.numbers import (
    FLOATING,
    INTEGER_BITS,
    NUMERIC,
    ROUNDED,
    Number,
    divide_decimals,
    exactly,
    packer,
    to_decimal,
)
from ourodb.query.analysis.functions.time import MILLIS_OF, date_of_millis

NAMES = {"+": "_add", "-": "_substract", "*": "_multiply", "/": "_divide", "%": "_modulo"}
"""Cassandra's names of the functions behind the operators, its spelling included."""

_UNBOUNDED = 1 << 16
_PLAIN: dict[str, Callable[[Any, Any], Any]] = {"+": add, "-": sub, "*": mul}


def _size(type: CqlType) -> int:
    return 8 if type is native.COUNTER else type.fixed_length or _UNBOUNDED


def _result_type(left: CqlType, right: CqlType) -> CqlType:
    size = max(_size(left), _size(right))
    if left.cql_name in FLOATING or right.cql_name in FLOATING:
        return {4: native.FLOAT, 8: native.DOUBLE}.get(size, native.DECIMAL) if size > 2 else native.FLOAT
    by_size = {1: native.TINYINT, 2: native.SMALLINT, 4: native.INT, 8: native.BIGINT}
    return by_size.get(size, native.VARINT)


def _whole_quotient(left: int, right: int) -> int:
    quotient = abs(left) // abs(right)
    return quotient if (left < 0) == (right < 0) else -quotient


def _whole_remainder(left: int, right: int) -> int:
    return left - right * _whole_quotient(left, right)


def _integers(op: str, left: CqlType, right: CqlType, result: CqlType) -> Execute:
    """The operator on whole numbers. Each payment takes this way twice, so it is one function."""
    compute = {**_PLAIN, "/": _whole_quotient, "%": _whole_remainder}[op]
    length = INTEGER_BITS.get(result.cql_name, 0) // 8
    mask, decode = (1 << 8 * length) - 1, int.from_bytes

    def execute(arguments: Sequence[bytes | None], environment: Environment) -> bytes | None:
        first, second = arguments
        if not first or not second:
            return None
        try:
            number: int = compute(decode(first, "big", signed=True), decode(second, "big", signed=True))
        except ZeroDivisionError:
            raise _failed(op, left, right, "/ by zero" if length else "BigInteger divide by zero") from None
        return (number & mask).to_bytes(length, "big") if length else result.encode(number)

    return execute


def _divide_floats(left: float, right: float) -> float:
    if right:
        return left / right
    if not left or math.isnan(left):
        return math.nan
    return math.copysign(math.inf, left) * math.copysign(1.0, right)


def _modulo_floats(left: float, right: float) -> float:
    return math.fmod(left, right) if right and not math.isinf(left) else math.nan


_OF_FLOATS: dict[str, Callable[[float, float], float]] = {**_PLAIN, "/": _divide_floats, "%": _modulo_floats}


def _modulo_decimals(left: Decimal, right: Decimal) -> Decimal:
    if not right:
        raise ZeroDivisionError("Division by zero" if left else "Division undefined")
    # The quotient, and what remains, have to fit.
    lowest = min(int(left.as_tuple().exponent), int(right.as_tuple().exponent))
    highest = max(left.adjusted() - right.adjusted(), right.adjusted() - lowest)
    return exactly(highest + 2).remainder(left, right)


def _quotient_of_decimals(left: Decimal, right: Decimal) -> Decimal:
    if not right:
        raise ZeroDivisionError("BigInteger divide by zero")
    return divide_decimals(left, right)


_OF_DECIMALS: dict[str, Callable[[Decimal, Decimal], Decimal]] = {
    "+": ROUNDED.add,
    "-": ROUNDED.subtract,
    "*": ROUNDED.multiply,
    "/": _quotient_of_decimals,
    "%": _modulo_decimals,
}


def _decimal_of(type: CqlType) -> Callable[[Number], Decimal]:
    """How an operand becomes a decimal: small whole numbers by way of a double, so that 2 is 2.0 there."""
    if type in (native.DECIMAL, native.VARINT):
        return to_decimal

    def of_double(number: Number) -> Decimal:
        double = float(number)
        if not math.isfinite(double):
            what = "A NaN" if math.isnan(double) else "An infinite number"
            raise ValueError(f"{what} cannot be converted into a decimal")
        return to_decimal(double)

    return of_double


def _numbers(op: str, left: CqlType, right: CqlType, result: CqlType) -> Execute:
    if result.cql_name not in FLOATING:
        return _integers(op, left, right, result)
    pack = packer(result)
    decode_left, decode_right = left.decode, right.decode
    compute: Callable[[Number, Number], Number]
    if result is native.DECIMAL:
        of_decimals = _OF_DECIMALS[op]
        left_decimal, right_decimal = _decimal_of(left), _decimal_of(right)

        def compute(a: Number, b: Number) -> Number:
            return of_decimals(left_decimal(a), right_decimal(b))

    else:
        of_floats = _OF_FLOATS[op]

        def compute(a: Number, b: Number) -> Number:
            return of_floats(float(a), float(b))

    def execute(value_left: bytes, value_right: bytes) -> bytes | None:
        if not value_left or not value_right:
            return None
        try:
            return pack(compute(decode_left(value_left), decode_right(value_right)))
        except (ArithmeticError, ValueError) as error:
            raise _failed(op, left, right, str(error)) from None

    return null_on_null(execute)


def _failed(op: str, left: CqlType, right: CqlType, reason: str) -> RequestError:
    return failure(NAMES[op], (left, right), f"the operation '{left} {op} {right}' failed: {reason}")


def _times(op: str, source: CqlType) -> Execute:
    sign = 1 if op == "+" else -1
    decode = native.DURATION.decode
    to_millis = MILLIS_OF[source.cql_name]
    pack = date_of_millis if source is native.DATE else calendar.pack_millis

    def compute(value: bytes, duration: bytes) -> bytes | None:
        if not value or not duration:
            return None
        decoded = decode(duration)
        assert decoded is not None
        months, days, nanos = decoded
        try:
            calendar.check_precision(source.cql_name, decoded)
            return pack(calendar.shift_millis(to_millis(value), sign * months, sign * days, sign * nanos))
        except ValueError as error:
            raise _failed(op, source, native.DURATION, str(error)) from None

    return null_on_null(compute)


def _operator(op: str, left: CqlType, right: CqlType, result: CqlType, execute: Execute) -> Function:
    def column_name(names: Sequence[str]) -> str:
        return f"{names[0]} {op} {names[1]}"

    return Function(NAMES[op], (left, right), result, execute, heading=column_name)


@cache
def operators(op: str) -> tuple[Function, ...]:
    """Return all overloads of a binary operator."""
    found = []
    for left in NUMERIC:
        for right in NUMERIC:
            result = _result_type(left, right)
            found.append(_operator(op, left, right, result, _numbers(op, left, right, result)))
    if op == "+":
        texts = (native.TEXT, native.ASCII)
        for left in texts:
            for right in texts:
                result = native.ASCII if left is right is native.ASCII else native.TEXT
                found.append(_operator(op, left, right, result, null_on_null(lambda a, b: a + b)))
    if op in "+-":
        found += [
            _operator(op, source, native.DURATION, source, _times(op, source))
            for source in (native.TIMESTAMP, native.DATE)
        ]
    return tuple(found)


def _negation(type: CqlType) -> Function:
    pack, decode = packer(type), type.decode

    def negate(value: bytes) -> bytes | None:
        number = decode(value) if value else None
        if isinstance(number, Decimal):
            return pack(number.copy_negate())
        return None if number is None else pack(-number)

    return Function("_negate", [type], type, null_on_null(negate), heading=lambda names: f"-{names[0]}")


NEGATIONS = tuple(map(_negation, NUMERIC))
"""All overloads of the unary minus."""
