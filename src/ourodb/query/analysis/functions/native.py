"""All native functions by name, and the call of one.

``find`` is what analysis asks: which function does ``name(arguments)`` mean here? ``token`` depends on the table that
is read, so it is made for each.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache

from ourodb.cql.schema.model import Table
from ourodb.cql.syntax.ast import QualifiedName
from ourodb.cql.types import native
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.murmur3 import token
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.functions import (
    aggregates,
    casts,
    collections,
    floors,
    json,
    masks,
    math,
    time,
    vectors,
)
from ourodb.query.analysis.functions.core import (
    SYSTEM,
    AnyFunction,
    Argument,
    Candidate,
    Environment,
    Function,
    resolve,
)
from ourodb.storage.records.keys import composite


@cache
def functions_by_name() -> Mapping[str, tuple[Candidate, ...]]:
    """Every native function but ``token``, ``writetime``, ``ttl``."""
    found: dict[str, list[Candidate]] = {}
    for subject in (time, floors, casts, math, collections, aggregates, vectors, masks, json):
        for candidate in subject.functions():
            found.setdefault(candidate.name, []).append(candidate)
    return {name: tuple(candidates) for name, candidates in found.items()}


def token_function(table: Table) -> Function:
    """``token(...)`` of a table's partition key."""

    def execute(arguments: Sequence[bytes | None], environment: Environment) -> bytes | None:
        components = [part for part in arguments if part is not None]
        if len(components) != len(arguments):
            return None
        return token(components[0] if len(components) == 1 else composite(components)).to_bytes(
            8, "big", signed=True
        )

    return Function("token", [column.type for column in table.partition_key], native.BIGINT, execute)


def find(
    name: QualifiedName,
    arguments: Sequence[Argument],
    receiver: CqlType | None,
    table: Table | None,
    own: Sequence[Candidate],
) -> AnyFunction | None:
    """The function that a call means, or None when there is none of that name.

    Args:
        own: the functions of users that have that name in the keyspace that is meant.
    Raises:
        InvalidRequest: there are some, but the arguments fit none or several.
    """
    if name.keyspace is not None and name.keyspace != SYSTEM:
        return resolve(str(name), own, arguments, receiver) if own else None
    if name.name == "token":
        if table is None:
            raise InvalidRequest(f"No receiver table has been specified for function {SYSTEM}.token")
        return resolve("token", [token_function(table)], arguments, receiver)
    candidates = functions_by_name().get(name.name, ())
    if name.keyspace is None:
        candidates = (*candidates, *own)
    if not candidates:
        return None
    return resolve(str(name), candidates, arguments, receiver)
