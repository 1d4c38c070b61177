"""``to_json`` and ``from_json``.

Source: Apache Cassandra 5, ``ToJsonFct``, ``FromJsonFct``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.json_text import from_json, parse_json, to_json
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.functions.core import (
    Factory,
    Function,
    Parameter,
    failure,
    null_on_null,
    one_of,
)

_TEXT = (native.TEXT,)


def _to_json(name: str, types: Sequence[CqlType], receiver: CqlType | None) -> Function:
    [type] = types
    return Function(
        name, types, native.TEXT, lambda arguments, environment: to_json(type, arguments[0]).encode()
    )


def _from_json(name: str, types: Sequence[CqlType], receiver: CqlType | None) -> Function:
    if receiver is None:
        raise InvalidRequest(f"{name}() cannot be used in the selection clause of a SELECT statement")

    def read(value: bytes) -> bytes | None:
        text = value.decode()
        try:
            found = parse_json(text)
        except ValueError as error:
            raise failure(name, _TEXT, f"Could not decode JSON string '{text:.200}': {error}") from None
        try:
            return None if found is None else from_json(receiver, found)
        except InvalidRequest as error:
            raise failure(name, _TEXT, error.message) from None

    return Function(name, _TEXT, receiver, null_on_null(read))


def functions() -> Iterator[Factory]:
    """By their names, and by those that they had up to Cassandra 4."""
    for name in ("to_json", "tojson"):
        yield Factory(name, [Parameter()], partial(_to_json, name))
    for name in ("from_json", "fromjson"):
        yield Factory(name, [one_of("text", native.TEXT)], partial(_from_json, name))
