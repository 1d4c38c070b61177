"""Checks a restored set of unique elements against the clients' history.

It has every change that was acknowledged before its backup began, and none that began after the backup's end.
"""

from __future__ import annotations

from collections.abc import Iterable
from collections.abc import Set as AbstractSet

from ourodb.sim.history import Operation, Outcome


def check_restored(
    history: Iterable[Operation], began_ns: int, ended_ns: int, found: AbstractSet[int]
) -> list[str]:
    """Return the violations. The history has the operations "insert" and "delete", whose key is the element."""
    certain: dict[str, set[int]] = {"insert": set(), "delete": set()}
    possible: dict[str, set[int]] = {"insert": set(), "delete": set()}
    for operation in history:
        if operation.outcome is Outcome.DONE and operation.completed_ns < began_ns:
            certain[operation.kind].add(operation.key)
        if operation.outcome is not Outcome.REFUSED and operation.invoked_ns <= ended_ns:
            possible[operation.kind].add(operation.key)
    wrong = {
        "lacks acknowledged rows": certain["insert"] - possible["delete"] - found,
        "has deleted rows": certain["delete"] & found,
        "has rows that no client had written yet": found - possible["insert"],
    }
    return [f"a restored table {what}: {sorted(rows)[:5]}" for what, rows in wrong.items() if rows]
