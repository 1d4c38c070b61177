"""``count``, ``min``, ``max``, ``sum``, ``avg``: states of constant size, whatever they are fed.

Sums and averages keep their column's type, so that integers wrap as Java's do; float sums are compensated (Kahan) so
that their result hardly depends on the order of rows. Over nothing, count, sum and avg are 0 and min and max null.

The SQL engine calls three more, whose names have a space so that no user's function has them: ``"sql count"``,
``"sql min"`` and ``"sql sum"``. They take an empty value as null. The sum can't wrap, and is null over nothing.

Source: Apache Cassandra 5, ``AggregateFcts``.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from decimal import ROUND_HALF_EVEN, Decimal
from functools import partial

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.errors import FunctionFailure
from ourodb.query.analysis.functions.core import (
    Aggregate,
    Candidate,
    Factory,
    NewState,
    Parameter,
    failure,
)
from ourodb.query.analysis.functions.numbers import (
    NUMERIC,
    ROUNDED,
    Number,
    add_exactly,
    divide_to_scale,
    packer,
)
from ourodb.storage.read.subtotals import COUNT, MAX, MIN, SUM, Subtotal, can_reduce

_LONG = struct.Struct(">q")


@dataclass(slots=True, eq=False)
class RowCount:
    """The state of ``count(*)``."""

    count: int = 0

    def add(self, arguments: Sequence[bytes | None]) -> None:
        self.count += 1

    def add_subtotal(self, subtotal: Subtotal) -> None:
        self.count += subtotal.filled + subtotal.empty

    def result(self) -> bytes:
        return _LONG.pack(self.count)


class _CountValues(RowCount):
    __slots__ = ()

    def add(self, arguments: Sequence[bytes | None]) -> None:
        if arguments[0] is not None:
            self.count += 1


class _Extreme:
    """min (``sign`` -1) or max (1) in the type's own order."""

    __slots__ = ("best", "compare", "sign")

    def __init__(self, type: CqlType, sign: int) -> None:
        self.best: bytes | None = None
        self.compare = type.compare
        self.sign = sign

    def add(self, arguments: Sequence[bytes | None]) -> None:
        value = arguments[0]
        if value is not None and (self.best is None or self.compare(value, self.best) == self.sign):
            self.best = value

    def add_subtotal(self, subtotal: Subtotal) -> None:
        for value in [*subtotal.values, b""] if subtotal.empty else subtotal.values:
            self.add((value,))

    def result(self) -> bytes | None:
        return self.best


class _ExactSum:
    """Sum or average of whole numbers and decimals.

    Raises:
        FunctionFailure: from its methods, if a decimal has too many digits.
    """

    __slots__ = ("average", "count", "pack", "total", "type")

    def __init__(self, type: CqlType, pack: Callable[[Number], bytes], average: bool) -> None:
        self.type = type
        self.pack = pack
        self.average = average
        self.count = 0
        self.total: int | Decimal = Decimal(0) if type.cql_name == "decimal" else 0

    def add(self, arguments: Sequence[bytes | None]) -> None:
        if arguments[0]:
            self.count += 1
            self._add(self.type.decode(arguments[0]))

    def add_subtotal(self, subtotal: Subtotal) -> None:
        self.count += subtotal.filled
        for value in subtotal.values:
            self._add(_unbounded(self.type).decode(value))

    def _add(self, number: int | Decimal) -> None:
        if isinstance(number, Decimal):
            try:
                self.total = add_exactly(Decimal(self.total), number)
            except ValueError:
                raise self._failed() from None
        else:
            self.total += number

    def result(self) -> bytes:
        total = self.total
        if not self.average or self.count == 0:
            return self.pack(total)
        if isinstance(total, Decimal):
            exponent = min(int(total.as_tuple().exponent), 0)
            try:
                return self.pack(divide_to_scale(total, Decimal(self.count), -exponent, ROUND_HALF_EVEN))
            except ValueError:
                raise self._failed() from None
        quotient_whole = abs(total) // self.count
        return self.pack(quotient_whole if total >= 0 else -quotient_whole)

    def _failed(self) -> FunctionFailure:
        name = "avg" if self.average else "sum"
        text = f"execution of 'system.{name}[{self.type}]' failed: the result has too many digits"
        return failure(name, (self.type,), text)


class _FloatSum:
    """Sum or average of binary floats, with Neumaier's compensation.

    The plain sum is kept beside it: once infinities are met, the compensated one is NaN where the plain one is right.
    """

    __slots__ = ("average", "compensation", "count", "decode", "pack", "plain", "total", "wide")

    def __init__(self, type: CqlType, pack: Callable[[Number], bytes], average: bool) -> None:
        self.decode = type.decode
        self.pack = pack
        self.average = average
        self.count = 0
        self.total = 0.0
        self.compensation = 0.0
        self.plain = 0.0
        self.wide: Decimal | None = None

    def add(self, arguments: Sequence[bytes | None]) -> None:
        if not arguments[0]:
            return
        number: float = self.decode(arguments[0])
        self.count += 1
        self.plain += number
        if self.wide is not None and math.isfinite(number):
            self.wide = ROUNDED.add(self.wide, Decimal(number))
        total = self.total + number
        if (
            self.average
            and self.wide is None
            and math.isinf(total)
            and math.isfinite(number + 0 * self.total)
        ):
            # An average of finite numbers is finite, though their sum needn't be.
            self.wide = ROUNDED.add(Decimal(self.total), Decimal(number))
        if abs(self.total) >= abs(number):
            self.compensation += (self.total - total) + number
        else:
            self.compensation += (number - total) + self.total
        self.total = total

    def result(self) -> bytes:
        if self.average and self.wide is not None:
            return self.pack(float(ROUNDED.divide(self.wide, Decimal(self.count))))
        total = self.total + self.compensation
        if math.isnan(total) and math.isinf(self.plain):
            total = self.plain
        return self.pack(total / self.count if self.average and self.count else total)


@dataclass(slots=True, eq=False)
class _OfFilled:
    """Gives another state only the values that aren't empty; its result is null if there is none."""

    state: RowCount | _Extreme | _ExactSum
    has_any: bool = False

    def add(self, arguments: Sequence[bytes | None]) -> None:
        if arguments[0]:
            self.has_any = True
            self.state.add(arguments)

    def add_subtotal(self, subtotal: Subtotal) -> None:
        self.has_any |= subtotal.filled > 0
        self.state.add_subtotal(subtotal._replace(empty=0))

    def result(self) -> bytes | None:
        return self.state.result() if self.has_any else None


def _unbounded(type: CqlType) -> CqlType:
    """The type that holds any sum of these exact numbers."""
    return type if type == native.DECIMAL else native.VARINT


def _aggregate(name: str, type: CqlType, result: CqlType, reduction: str, new_state: NewState) -> Aggregate:
    return Aggregate(
        name, [type], result, new_state, reduction=reduction if can_reduce(reduction, type) else ""
    )


def count_rows() -> Aggregate:
    """``count(*)`` and ``count(1)``."""
    return Aggregate(
        "count",
        [],
        native.BIGINT,
        lambda environment: RowCount(),
        heading=lambda names: "count",
        reduction=COUNT,
    )


def summing(name: str, type: CqlType) -> Aggregate:
    """``sum`` or ``avg`` of a numeric type."""
    pack = packer(type)
    state = _FloatSum if type in (native.FLOAT, native.DOUBLE) else _ExactSum
    return _aggregate(name, type, type, SUM, lambda environment: state(type, pack, name == "avg"))


def _count_values(types: Sequence[CqlType], receiver: CqlType | None) -> Aggregate:
    return _aggregate("count", types[0], native.BIGINT, COUNT, lambda environment: _CountValues())


def _extreme(name: str, sign: int, types: Sequence[CqlType], receiver: CqlType | None) -> Aggregate:
    type = types[0].frozen()
    return _aggregate(name, type, type, name, lambda environment: _Extreme(type, sign))


def _sql_count(types: Sequence[CqlType], receiver: CqlType | None) -> Aggregate:
    return _aggregate("sql count", types[0], native.BIGINT, COUNT, lambda environment: _OfFilled(RowCount()))


def _sql_min(types: Sequence[CqlType], receiver: CqlType | None) -> Aggregate:
    type = types[0].frozen()
    return _aggregate("sql min", type, type, MIN, lambda environment: _OfFilled(_Extreme(type, -1)))


def _sql_sum(type: CqlType) -> Aggregate:
    result = _unbounded(type)
    pack = packer(result)
    return _aggregate(
        "sql sum", type, result, SUM, lambda environment: _OfFilled(_ExactSum(type, pack, False))
    )


def functions() -> Iterator[Candidate]:
    yield Factory("count", [Parameter()], _count_values, is_aggregate=True)
    yield Factory("min", [Parameter()], partial(_extreme, MIN, -1), is_aggregate=True)
    yield Factory("max", [Parameter()], partial(_extreme, MAX, 1), is_aggregate=True)
    for name in ("sum", "avg"):
        for type in NUMERIC:
            yield summing(name, type)
    yield Factory("sql count", [Parameter()], _sql_count, is_aggregate=True)
    yield Factory("sql min", [Parameter()], _sql_min, is_aggregate=True)
    yield from (_sql_sum(type) for type in NUMERIC if can_reduce(SUM, type))
