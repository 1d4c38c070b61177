"""``map_keys``, ``map_values``, ``collection_count``, ``_min``, ``_max``, ``_sum``, ``_avg``.

Source: Apache Cassandra 5, ``CollectionFcts``.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Sequence
from functools import cmp_to_key, partial

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import ListType, MapType, SetType
from ourodb.query.analysis.functions.aggregates import summing
from ourodb.query.analysis.functions.core import Environment, Factory, Function, Parameter, null_on_null
from ourodb.query.analysis.functions.numbers import NUMERIC

_INT = struct.Struct(">i")


def _is_numeric_sequence(type: CqlType) -> bool:
    return isinstance(type, (ListType, SetType)) and type.element in NUMERIC


def _of_map(name: str, side: int, types: Sequence[CqlType], receiver: CqlType | None) -> Function:
    """The keys (``side`` 0) as a set, or the values (1) as a list."""
    source = types[0]
    assert isinstance(source, MapType)
    target = ListType(source.element) if side else SetType(source.key)
    execute = null_on_null(lambda value: target.join([entry[side] for entry in source.split(value)]))
    return Function(name, types, target, execute)


def _count(types: Sequence[CqlType], receiver: CqlType | None) -> Function:
    def count(value: bytes) -> bytes:
        return value[:4] if value else _INT.pack(0)

    return Function("collection_count", types, native.INT, null_on_null(count))


def _extreme(
    name: str, choose: Callable[..., bytes | None], types: Sequence[CqlType], receiver: CqlType | None
) -> Function:
    source = types[0]
    assert isinstance(source, (ListType, SetType))
    order = cmp_to_key(source.element.compare)
    execute = null_on_null(
        lambda value: choose(source.split(value) if value else (), key=order, default=None)
    )
    return Function(name, types, source.element, execute)


def _summing(name: str, types: Sequence[CqlType], receiver: CqlType | None) -> Function:
    source = types[0]
    assert isinstance(source, (ListType, SetType))
    total = summing(name.removeprefix("collection_"), source.element)

    def execute(arguments: Sequence[bytes | None], environment: Environment) -> bytes | None:
        (value,) = arguments
        if value is None:
            return None
        state = total.new_state(environment)
        for element in source.split(value) if value else ():
            state.add((element,))
        return state.result()

    return Function(name, types, total.return_type, execute)


def functions() -> Iterator[Factory]:
    a_map = Parameter("map", lambda type: isinstance(type, MapType), "a map argument")
    for side, name in enumerate(("map_keys", "map_values")):
        yield Factory(name, [a_map], partial(_of_map, name, side))
    collection = Parameter("collection", lambda type: type.is_collection, "a collection argument")
    yield Factory("collection_count", [collection], _count)
    sequence = Parameter(
        "numeric_set_or_list", lambda type: isinstance(type, (ListType, SetType)), "a set or list argument"
    )
    for name, choose in (("collection_min", min), ("collection_max", max)):
        yield Factory(name, [sequence], partial(_extreme, name, choose))
    numeric = Parameter("numeric_set_or_list", _is_numeric_sequence, "a numeric set/list argument")
    for name in ("collection_sum", "collection_avg"):
        yield Factory(name, [numeric], partial(_summing, name))
