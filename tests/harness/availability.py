"""Measures of a cluster's availability, taken from its clients' history."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from ourodb.sim.checkers.availability import undisturbed
from ourodb.sim.history import Operation, Outcome
from ourodb.sim.tasks import S


def success_share(
    history: Iterable[Operation], disturbances_ns: Sequence[int], grace_ns: int, flight_ns: int = 0
) -> tuple[int, int]:
    """Return (succeeded, total) of the ``undisturbed`` operations."""
    outcomes = [one.outcome for one in undisturbed(history, disturbances_ns, grace_ns, flight_ns)]
    return outcomes.count(Outcome.DONE), len(outcomes)


def silent_seconds(history: Iterable[Operation], start_ns: int, end_ns: int) -> list[int]:
    """Seconds, counted from ``start_ns``, in which no operation succeeded."""
    seconds = (end_ns - start_ns) // S
    heard = [False] * seconds
    for operation in history:
        second = (operation.completed_ns - start_ns) // S
        if operation.outcome is Outcome.DONE and 0 <= second < seconds:
            heard[second] = True
    return [second for second in range(seconds) if not heard[second]]
