"""How alike two vectors are, from 0 to 1.

Source: Apache Cassandra 5, ``VectorFcts``, and the similarities of its library of vector indexes.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from operator import mul

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.vector import VectorType
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.functions.core import (
    SYSTEM,
    Factory,
    Function,
    Parameter,
    null_on_null,
)
from ourodb.query.analysis.functions.numbers import packer

Vector = Sequence[float]


def _dot(a: Vector, b: Vector) -> float:
    return sum(map(mul, a, b), 0.0)


def _cosine(a: Vector, b: Vector) -> float:
    lengths = math.sqrt(_dot(a, a) * _dot(b, b))
    if not lengths:
        raise InvalidRequest(f"Function {SYSTEM}.similarity_cosine doesn't support all-zero vectors.")
    return (1 + _dot(a, b) / lengths) / 2


def _euclidean(a: Vector, b: Vector) -> float:
    return 1 / (1 + sum((x - y) * (x - y) for x, y in zip(a, b, strict=True)))


def _dot_product(a: Vector, b: Vector) -> float:
    return (1 + _dot(a, b)) / 2


def _is_float_vector(type: CqlType) -> bool:
    return isinstance(type, VectorType) and type.element is native.FLOAT


def _similarity(
    name: str, compare: Callable[[Vector, Vector], float], types: Sequence[CqlType], receiver: CqlType | None
) -> Function:
    left, right = types
    assert isinstance(left, VectorType)
    assert isinstance(right, VectorType)
    if left.dimension != right.dimension:
        raise InvalidRequest("All arguments must have the same vector dimensions")
    pack, unpack = packer(native.FLOAT), struct.Struct(f">{left.dimension}f").unpack
    execute = null_on_null(lambda a, b: pack(compare(unpack(a), unpack(b))))
    return Function(name, types, native.FLOAT, execute)


def functions() -> Iterator[Factory]:
    vector = Parameter("vector<float, n>", _is_float_vector, "a float vector argument", is_vector=True)
    parameters = (replace(vector, same_as=1), replace(vector, same_as=0))
    for name, compare in (
        ("similarity_cosine", _cosine),
        ("similarity_euclidean", _euclidean),
        ("similarity_dot_product", _dot_product),
    ):
        yield Factory(name, parameters, partial(_similarity, name, compare))
