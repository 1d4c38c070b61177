"""Mistakes planted in indexes and views, which the simulator has to find.

If this fails, it is blind to rows that an index doesn't name, and to rows that are found by what they had before.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

import pytest
from tests.sim.planted.hunt import BRIEF, hunt

from ourodb.base.ports import Write
from ourodb.cql.schema.model import EVENTUAL, GLOBAL, Table
from ourodb.cql.wire.codes import Consistency
from ourodb.query.coordinator import found
from ourodb.query.coordinator.fetches import AnyFetch, Fetches
from ourodb.query.coordinator.found import Span
from ourodb.replication.replica.reads import RangeCommand
from ourodb.storage.indexes.builder import IndexBuilds
from ourodb.storage.indexes.entries import TableIndexes


def entries_that_are_made_with_the_row_only(patch: pytest.MonkeyPatch) -> None:
    """A value that a row gets later has none."""
    changes = TableIndexes.changes

    def first(self: TableIndexes, *change: object) -> list[Write]:
        return changes(self, *change) if change[2] is None else []  # type: ignore[arg-type]

    patch.setattr(TableIndexes, "changes", first)


def entries_that_go_with_their_value_everywhere(patch: pytest.MonkeyPatch) -> None:
    """Not only those of the value that is gone are deleted, but new ones as well."""
    changes = TableIndexes.changes

    def gone(self: TableIndexes, *change: object) -> list[Write]:
        writes = changes(self, *change)  # type: ignore[arg-type]
        is_changed = any(value is None for _, _, value in writes)
        return [write for write in writes if write[2] is None] if is_changed else writes

    patch.setattr(TableIndexes, "changes", gone)


def entries_that_stay(patch: pytest.MonkeyPatch) -> None:
    """Those of a value that is gone; no query shows that, since what they name is read."""
    changes = TableIndexes.changes

    def more(self: TableIndexes, *change: object) -> list[Write]:
        return [write for write in changes(self, *change) if write[2] is not None]  # type: ignore[arg-type]

    patch.setattr(TableIndexes, "changes", more)


def indexes_that_are_ready_at_once(patch: pytest.MonkeyPatch) -> None:
    """What was there before them isn't looked for."""
    patch.setattr(IndexBuilds, "_begin", lambda self, table, index: self._end(index))


def builds_that_miss_what_is_written_meanwhile(patch: pytest.MonkeyPatch) -> None:
    """Writes leave a new index to its build, which has gone past their rows by then."""
    begin, changes = IndexBuilds._begin, TableIndexes.changes
    left: Counter[bytes] = Counter()

    def noted(self: IndexBuilds, table: Table, index: int) -> None:
        left[index.to_bytes(4, "big")] += 30
        begin(self, table, index)

    def without(self: TableIndexes, *change: object) -> list[Write]:
        kept = []
        for write in changes(self, *change):  # type: ignore[arg-type]
            if left[write[1][:4]] > 0:
                left[write[1][:4]] -= 1
            else:
                kept.append(write)
        return kept

    patch.setattr(IndexBuilds, "_begin", noted)
    patch.setattr(TableIndexes, "changes", without)


def names_of_one_replica(patch: pytest.MonkeyPatch) -> None:
    """It may not have what was acknowledged by the others."""
    ask = Span.ask

    def ask_one(self: Span, context: Fetches, command: RangeCommand, level: int) -> AnyFetch:
        return ask(self._replace(nodes=None), context, command, Consistency.ONE)

    patch.setattr(Span, "ask", ask_one)
    patch.setattr(found, "SPAN_NODES_MAX", 0)


@pytest.mark.parametrize("consistency", [EVENTUAL, GLOBAL])
@pytest.mark.parametrize(
    ("mistake", "telling"),
    [
        (entries_that_are_made_with_the_row_only, "missing rows"),
        (entries_that_go_with_their_value_everywhere, "missing rows"),
        (indexes_that_are_ready_at_once, "missing rows"),
        (builds_that_miss_what_is_written_meanwhile, "missing rows"),
    ],
)
def test_mistakes_are_found(
    mistake: Callable[[pytest.MonkeyPatch], None], telling: str, consistency: str
) -> None:
    hunt(mistake, (telling, "were missing"), "indexed", consistency=consistency, clients=3, **BRIEF)


def test_entries_that_stay_are_found() -> None:
    hunt(entries_that_stay, "stale", "indexed", clients=3, **BRIEF)


def test_names_of_one_replica_are_found() -> None:
    """Under faults: without them all replicas have the same entries."""
    hunt(names_of_one_replica, "missing rows", "indexed", ("partition",), leisure=4, first=2)
