"""Measures a cluster's availability under faults.

A cluster that never answers is trivially consistent. These measures are no violations by themselves: the required
success rate depends on the faults, so the caller sets it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from ourodb.sim.history import Operation, Outcome

FAILURES_MIN = 3
"""Fewer failures of one coordinator may be chance."""


def undisturbed(
    history: Iterable[Operation], disturbances_ns: Sequence[int], grace_ns: int, flight_ns: int = 0
) -> Iterator[Operation]:
    """Yield the operations that were invoked neither just after a disturbance nor just before one.

    Args:
        disturbances_ns: the times at which a fault began or ended, ascending.
        grace_ns: skip operations invoked within this time after a disturbance.
        flight_ns: skip operations invoked within this time before one, even if they succeeded.
    """
    for operation in history:
        index = bisect_right(disturbances_ns, operation.invoked_ns)
        if index and operation.invoked_ns - disturbances_ns[index - 1] < grace_ns:
            continue
        if index < len(disturbances_ns) and disturbances_ns[index] - operation.invoked_ns < flight_ns:
            continue
        yield operation


def unserved(operations: Iterable[Operation], percent_min: int) -> list[str]:
    """Return a problem for each coordinator that failed too many of the operations under bridged links (``reach``).

    Each is judged alone: clients that wait for time-outs make few operations, which would vanish among the others'.
    """
    outcomes = [(one.coordinator, one.outcome) for one in operations]
    tried = Counter(index for index, _ in outcomes)
    failed = Counter(index for index, outcome in outcomes if outcome is not Outcome.DONE)
    return [
        f"no way around a cut link: {count} of {tried[index]} operations failed on the machine with index {index}"
        for index, count in failed.items()
        if count >= FAILURES_MIN and (tried[index] - count) * 100 < tried[index] * percent_min
    ]
