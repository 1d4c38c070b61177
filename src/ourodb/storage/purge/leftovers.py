"""Deletes the rows of dropped tables that a crash between the DROP and their deletion left behind."""

from __future__ import annotations

from collections.abc import Set

from ourodb.base.ports import Store
from ourodb.storage.engine.families import DATA
from ourodb.storage.rows import Rows


def drop_leftovers(store: Store, rows: Rows, known: Set[int], next_incarnation: int) -> None:
    """Delete the rows of all tables that aren't known.

    Args:
        next_incarnation: tables from this one on are kept: this node just doesn't know them yet.
    """
    start = b""
    end = next_incarnation.to_bytes(4, "big")
    while (first := next(store.scan(DATA, start, end), None)) is not None:
        incarnation = int.from_bytes(first[0][:4], "big")
        if incarnation not in known:
            rows.drop(incarnation)
        start = (incarnation + 1).to_bytes(4, "big")
