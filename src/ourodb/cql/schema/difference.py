"""Finds what a change has replaced, so that work follows the change and not the size of the schema.

Models are immutable, and a change keeps the objects that it doesn't touch, in their order. So identity decides, and
Python runs no line for the common start and end.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain, compress, count
from operator import is_not
from typing import NamedTuple, TypeVar
from weakref import ref

from ourodb.cql.schema.model import Keyspace, Schema, Table

T = TypeVar("T")


def difference(before: Iterable[T], after: Iterable[T]) -> tuple[list[T], list[T]]:
    """Return the objects that only ``before`` has, and those that only ``after`` has, each in their order."""
    if before is after:
        return [], []
    old, new = tuple(before), tuple(after)
    for _ in ("start", "end"):
        common = next(compress(count(), map(is_not, old, new)), min(len(old), len(new)))
        old, new = old[common:][::-1], new[common:][::-1]
    kept = set(map(id, old)).intersection(map(id, new))
    return [one for one in old if id(one) not in kept], [one for one in new if id(one) not in kept]


class Changed(NamedTuple):
    """What two schemas don't share. An altered object is among both the old and the new ones."""

    old_keyspaces: list[Keyspace]
    new_keyspaces: list[Keyspace]
    old_tables: list[Table]
    new_tables: list[Table]


def changed(before: Schema, after: Schema) -> Changed:
    """Compare two schemas. ``after`` keeps the last result, since many parts of a node ask for the same."""
    if before is after:
        return Changed([], [], [], [])
    known: tuple[ref[Schema], Changed] | None = vars(after).get("changed")
    if known is None or known[0]() is not before:
        old, new = difference(before.keyspaces.values(), after.keyspaces.values())
        tables = [chain.from_iterable(keyspace.listed for keyspace in side) for side in (old, new)]
        known = vars(after)["changed"] = ref(before), Changed(old, new, *difference(*tables))
    return known[1]
