"""Checks that quorum reads are monotonic.

One client writes the versions 1, 2, 3, ... of each key, in order. A read must return at least the highest version that
was read or acknowledged before it began, and at most the latest version whose write had begun when it completed.
Overlapping reads may differ in either direction.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from ourodb.sim.history import Operation, Outcome, by_key, events_of, may_be_seen

STALE_NS_MAX: Final = 5_000_000_000
"""The most that a read at ONE may lag in a keyspace with leaders."""


def check_monotonic(history: Iterable[Operation]) -> list[str]:
    """Return the violations.

    Args:
        history: operations "write", whose argument is the version, and "read", whose result is a version or 0.
    """
    problems = []
    for operations in by_key(history).values():
        problems += _check_key(operations, _writes(operations))
    return problems


def check_nearest(history: Iterable[Operation]) -> list[str]:
    """Check monotonic reads for each coordinator separately. A coordinator may lag behind the others, but by at most
    ``STALE_NS_MAX`` while it reaches a majority.
    """
    problems = []
    for operations in by_key(history).values():
        writes = _writes(operations)
        for node in sorted({operation.coordinator for operation in operations}):
            here = [operation for operation in operations if operation.coordinator == node]
            problems += [f"{problem}, at node {node + 1}" for problem in _check_key(here, writes)]
        known = [write for write in writes.values() if write.outcome is Outcome.DONE]
        for read in operations:
            if read.kind != "read" or read.outcome is not Outcome.DONE or not read.is_in_touch:
                continue
            horizon_ns = read.invoked_ns - STALE_NS_MAX
            least = max((write.argument for write in known if write.completed_ns < horizon_ns), default=0)
            if read.result < least:
                problems.append(
                    f"a read at node {read.coordinator + 1} was too far behind: {read}, after {least}"
                )
    return problems


def _writes(operations: Iterable[Operation]) -> dict[int, Operation]:
    return {operation.argument: operation for operation in operations if operation.kind == "write"}


def _check_key(operations: list[Operation], writes: Mapping[int, Operation]) -> list[str]:
    known = [operation for operation in operations if operation.outcome is Outcome.DONE]
    newest: Operation | None = None
    """The completed operation with the highest version."""
    problems = []
    for is_completion, index in events_of(known):
        operation = known[index]
        if is_completion:
            if newest is None or _version(operation) > _version(newest):
                newest = operation
        elif operation.kind == "read":
            if newest is not None and operation.result < _version(newest):
                problems.append(f"a read went back in time: {operation} after {newest}")
            if operation.result and not may_be_seen(writes.get(operation.result), operation):
                problems.append(f"a read gave a version that nobody had written: {operation}")
    return problems


def _version(operation: Operation) -> int:
    version: int = operation.result if operation.kind == "read" else operation.argument
    return version
