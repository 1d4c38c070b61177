"""PostgreSQL's exact ``numeric`` arithmetic: each value has its own scale, and each operation chooses its result's.

Values are texts here, as DuckDB passes them, and never null. DuckDB's own DECIMAL has one scale per column, so it does
the arithmetic itself where all values of a column share a scale.

Source: PostgreSQL's ``numeric.c``.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from decimal import (
    MAX_EMAX,
    MIN_EMIN,
    ROUND_CEILING,
    ROUND_DOWN,
    ROUND_FLOOR,
    ROUND_HALF_UP,
    Context,
    Decimal,
)
from typing import Any, Final

from ourodb.errors import InvalidRequest

_SIGNIFICANT: Final = 16
"""Digits that a quotient has at least."""
_SCALE_MAX: Final = 1000
_GROUP: Final = 4
"""Decimal digits that PostgreSQL keeps in one of its own."""
_DIGITS_MAX: Final = 5_000

_EXACT: Final = Context(prec=_DIGITS_MAX, rounding=ROUND_HALF_UP, Emax=MAX_EMAX, Emin=MIN_EMIN)
_ONE: Final = Decimal(1)


def _read(text: str) -> Decimal:
    try:
        value = _EXACT.create_decimal(text.strip())
    except ArithmeticError:
        raise InvalidRequest(f'invalid input syntax for type numeric: "{text}"') from None
    if not value.is_finite():
        raise InvalidRequest(f"{value} isn't a decimal in CQL: cast it to double precision")
    return value


def _write(value: Decimal) -> str:
    text = format(value, "f")
    return text.removeprefix("-") if value.is_zero() else text


def _scale(value: Decimal) -> int:
    exponent = value.as_tuple().exponent
    assert isinstance(exponent, int)
    return max(-exponent, 0)


def _rounded(value: Decimal, scale: int, rounding: str = ROUND_HALF_UP) -> Decimal:
    return value.quantize(_ONE.scaleb(-scale, _EXACT), rounding, _EXACT)


def _bounded(scale: int) -> int:
    return min(max(scale, 0), _SCALE_MAX)


def _first_group(value: Decimal) -> tuple[int, int]:
    """The first digit of base 10,000, and its place."""
    if value.is_zero():
        return 0, 0
    weight = value.adjusted() // _GROUP
    return int(abs(value).scaleb(-weight * _GROUP, _EXACT)), weight


def _quotient(left: Decimal, right: Decimal) -> Decimal:
    if right.is_zero():
        raise InvalidRequest("division by zero")
    (first, weight), (other, others_weight) = _first_group(left), _first_group(right)
    weight -= others_weight + (first <= other)
    scale = _bounded(max(_SIGNIFICANT - weight * _GROUP, _scale(left), _scale(right)))
    # Rounding twice could go wrong, so what is cut off is kept in one more digit.
    whole, rest = divmod(abs(int(left.scaleb(scale + _scale(right) + 1, _EXACT))), _unscaled(right))
    if rest and not whole % 5:
        whole += 1
    digits = Decimal(whole if left.is_signed() == right.is_signed() else -whole)
    return _rounded(digits.scaleb(-scale - 1, _EXACT), scale)


def _unscaled(value: Decimal) -> int:
    return abs(int(value.scaleb(_scale(value), _EXACT)))


def _remainder(left: Decimal, right: Decimal) -> Decimal:
    if right.is_zero():
        raise InvalidRequest("division by zero")
    return _rounded(_EXACT.remainder(left, right), max(_scale(left), _scale(right)))


def _root(value: Decimal) -> Decimal:
    if value < 0:
        raise InvalidRequest("cannot take square root of a negative number")
    weight = _first_group(value)[1]
    whole = weight * _GROUP // 2 + 1 if weight >= 0 else 1 - (1 - weight * _GROUP) // 2
    scale = _bounded(max(_SIGNIFICANT - whole, _scale(value)))
    return _rounded(_EXACT.sqrt(value), scale)


def _ln_weight(value: Decimal) -> int:
    """About how many digits the logarithm has before the point, less one."""
    if Decimal("0.9") <= value <= Decimal("1.1"):
        first, weight = _first_group(value - 1)
        return weight * _GROUP + int(math.log10(first)) if first else 0
    return int(math.log10(abs(float(_approximate(value).ln()))))


def _approximate(value: Decimal) -> Decimal:
    return Context(prec=16, Emax=MAX_EMAX, Emin=MIN_EMIN).plus(value)


def _positive(value: Decimal) -> Decimal:
    if value <= 0:
        raise InvalidRequest(f"cannot take logarithm of {'zero' if value.is_zero() else 'a negative number'}")
    return value


def _precise(scale: int, value: Decimal) -> Context:
    return Context(prec=scale + abs(value.adjusted()) + 30, Emax=MAX_EMAX, Emin=MIN_EMIN)


def _ln(value: Decimal) -> Decimal:
    scale = _bounded(max(_SIGNIFICANT - _ln_weight(_positive(value)), _scale(value)))
    return _rounded(_precise(scale, value).ln(value), scale)


def _log(base: Decimal, value: Decimal) -> Decimal:
    weight = _ln_weight(_positive(value)) - _ln_weight(_positive(base))
    scale = _bounded(max(_SIGNIFICANT - weight, _scale(value), _scale(base)))
    context = _precise(scale, value)
    divisor = context.ln(base)
    if divisor.is_zero():
        raise InvalidRequest("division by zero")
    return _rounded(context.divide(context.ln(value), divisor), scale)


def _exp(value: Decimal) -> Decimal:
    digits = float(value) * 0.434294481903252
    if abs(digits) > _DIGITS_MAX // 2:
        raise InvalidRequest("value overflows numeric format")
    scale = _bounded(max(_SIGNIFICANT - int(digits), _scale(value)))
    return _rounded(Context(prec=scale + max(int(digits), 0) + 30).exp(value), scale)


def _power(base: Decimal, exponent: Decimal) -> Decimal:
    if base.is_zero():
        if exponent < 0:
            raise InvalidRequest("zero raised to a negative power is undefined")
        return _rounded(_ONE if exponent.is_zero() else base, _SIGNIFICANT)
    is_whole = exponent == exponent.to_integral_value()
    if base < 0 and not is_whole:
        raise InvalidRequest("a negative number raised to a non-integer power yields a complex result")
    digits = float(exponent) * float(_approximate(abs(base)).log10())
    if abs(digits) > _DIGITS_MAX // 2:
        raise InvalidRequest("value overflows numeric format")
    if is_whole:
        scale = _bounded(max(_SIGNIFICANT, _scale(base)))
    else:
        scale = _bounded(max(_SIGNIFICANT - int(digits), _scale(base), _scale(exponent)))
    context = Context(prec=scale + max(int(digits), 0) + 30, Emax=MAX_EMAX, Emin=MIN_EMIN)
    return _rounded(context.power(base, exponent), scale)


def _round(value: Decimal, digits: int, rounding: str = ROUND_HALF_UP) -> Decimal:
    digits = max(min(digits, _SCALE_MAX), -_DIGITS_MAX // 2)
    rounded = _rounded(value, digits, rounding)
    return _rounded(rounded, max(digits, 0))


def _fitted(value: Decimal, precision: int, scale: int) -> Decimal:
    """Round to ``numeric(precision, scale)``. Raises InvalidRequest on overflow."""
    made = _round(value, scale)
    if made and made.adjusted() >= precision - scale:
        raise InvalidRequest(
            f"numeric field overflow: a field with precision {precision}, scale {scale} can't have {_write(value)}"
        )
    return made


# Aggregates, which get all values


def _sum(values: Sequence[Decimal]) -> Decimal:
    total = Decimal(0)
    for value in values:
        total = _EXACT.add(total, value)
    return total


def _deviation(values: Sequence[Decimal], *, of_all: bool, root: bool) -> Decimal | None:
    """The variance, or its root; ``of_all``: of a population."""
    count = len(values)
    if count <= (not of_all):
        return None
    total = _sum(values)
    squares = _sum([_EXACT.multiply(value, value) for value in values])
    # As PostgreSQL does it, so that the quotient has as many digits.
    scale = 2 * max(map(_scale, values))
    above = _rounded(
        _EXACT.subtract(_EXACT.multiply(Decimal(count), squares), _EXACT.multiply(total, total)), scale
    )
    if above <= 0:
        return Decimal(0)
    variance = _quotient(above, Decimal(count * (count if of_all else count - 1)))
    return _rounded(_EXACT.sqrt(variance), _scale(variance)) if root else variance


_UNARY: Final[dict[str, Callable[[Decimal], Decimal]]] = {
    "neg": _EXACT.minus,
    "abs": _EXACT.abs,
    "sqrt": _root,
    "ln": _ln,
    "log10": lambda value: _log(Decimal(10), value),
    "exp": _exp,
    "ceil": lambda value: _round(value, 0, ROUND_CEILING),
    "floor": lambda value: _round(value, 0, ROUND_FLOOR),
    "sign": lambda value: Decimal((value > 0) - (value < 0)),
}
_BINARY: Final[dict[str, Callable[[Decimal, Decimal], Decimal]]] = {
    "add": _EXACT.add,
    "sub": _EXACT.subtract,
    "mul": _EXACT.multiply,
    "div": _quotient,
    "mod": _remainder,
    "log": _log,
    "power": _power,
}
_OF_ALL: Final[dict[str, Callable[[Sequence[Decimal]], Decimal | None]]] = {
    "greatest": lambda values: max(values, default=None),
    "least": lambda values: min(values, default=None),
    "sum": lambda values: _sum(values) if values else None,
    "avg": lambda values: _quotient(_sum(values), Decimal(len(values))) if values else None,
    "var_samp": lambda values: _deviation(values, of_all=False, root=False),
    "var_pop": lambda values: _deviation(values, of_all=True, root=False),
    "stddev_samp": lambda values: _deviation(values, of_all=False, root=True),
    "stddev_pop": lambda values: _deviation(values, of_all=True, root=True),
}


Texts = list[str | None] | None
Function = tuple[Callable[..., Any], list[str], str]


def functions() -> dict[str, Function]:
    """Return the functions to register in DuckDB, by name: (function, argument types, result type)."""

    def unary(compute: Callable[[Decimal], Decimal]) -> Callable[[str], str]:
        return lambda value: _write(compute(_read(value)))

    def binary(compute: Callable[[Decimal, Decimal], Decimal]) -> Callable[[str, str], str]:
        return lambda left, right: _write(compute(_read(left), _read(right)))

    def of_all(compute: Callable[[Sequence[Decimal]], Decimal | None]) -> Callable[[Texts], str | None]:
        def computed(values: Texts) -> str | None:
            found = compute([_read(value) for value in values or () if value is not None])
            return None if found is None else _write(found)

        return computed

    text = "VARCHAR"
    return {
        **{f"numeric_{name}": (unary(compute), [text], text) for name, compute in _UNARY.items()},
        **{f"numeric_{name}": (binary(compute), [text, text], text) for name, compute in _BINARY.items()},
        **{f"numeric_{name}": (of_all(compute), ["VARCHAR[]"], text) for name, compute in _OF_ALL.items()},
        "numeric_round": (
            lambda value, digits: _write(_round(_read(value), digits)),
            [text, "INTEGER"],
            text,
        ),
        "numeric_trunc": (
            lambda value, digits: _write(_round(_read(value), digits, ROUND_DOWN)),
            [text, "INTEGER"],
            text,
        ),
        "numeric_fit": (
            lambda value, precision, scale: _write(_fitted(_read(value), precision, scale)),
            [text, "INTEGER", "INTEGER"],
            text,
        ),
        "numeric_in": (lambda value: _write(_read(value)), [text], text),
    }
