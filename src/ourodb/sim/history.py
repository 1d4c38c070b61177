"""The history of client operations and their results: the only input of the checkers.

An operation takes effect between its invocation and its completion, if at all. One with the outcome UNKNOWN may take
effect at any time after its invocation, even long after its client gave up, or never. So it has no completion: its
``completed_ns`` is ``NEVER``.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final

NEVER: Final = 1 << 62
"""A time later than all others."""


class Outcome(Enum):
    """The outcome of an operation.

    DONE: it took effect.
    REFUSED: it didn't and never will.
    UNKNOWN: it may or may not take effect.
    """

    DONE = "done"
    REFUSED = "refused"
    UNKNOWN = "unknown"


@dataclass(slots=True, eq=False)
class Operation:
    """One operation of one client.

    Attributes:
        process: the client's number. A client runs one operation at a time.
        kind: read, write, cas, insert, add, ...
        key: the key that it acts on.
        argument: depends on the kind.
        outcome: UNKNOWN until it completes.
        result: what the client received, if DONE; depends on the kind.
        error: name of its error, for statistics.
        epochs: ``Reply.epochs``, if the workload records them.
        coordinator: index of the coordinator's machine; -1 if unknown.
        is_in_touch: the coordinator was healthy and reached a majority, throughout and for some seconds before.
    """

    process: int
    kind: str
    key: int
    argument: Any
    invoked_ns: int
    completed_ns: int = NEVER
    outcome: Outcome = Outcome.UNKNOWN
    result: Any = None
    error: str = ""
    epochs: tuple[int, int] = (0, 0)
    coordinator: int = -1
    is_in_touch: bool = False

    def __str__(self) -> str:
        argument = "" if self.argument is None else f" {self.argument}"
        end = "?" if self.completed_ns == NEVER else f"{self.completed_ns / 1e9:.6f}"
        return (
            f"[{self.invoked_ns / 1e9:.6f}..{end}] client {self.process}: {self.kind} key {self.key}{argument} ->"
            f" {self.outcome.value if self.outcome is not Outcome.DONE else _in_order(self.result)}"
        )


def _in_order(result: Any) -> Any:
    """Sort a set, so that the printed and hashed text doesn't depend on PYTHONHASHSEED."""
    return sorted(result) if isinstance(result, set | frozenset) else result


class History:
    """The operations of a run, in the order of their invocation.

    Attributes:
        on_complete: called with each operation when it completes.
    """

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self._now_ns = now_ns
        self.operations: list[Operation] = []
        self.on_complete: Callable[[Operation], None] = lambda operation: None

    def __iter__(self) -> Iterator[Operation]:
        return iter(self.operations)

    def __len__(self) -> int:
        return len(self.operations)

    def invoke(self, process: int, kind: str, key: int, argument: Any = None) -> Operation:
        """Record that an operation starts now."""
        operation = Operation(process, kind, key, argument, self._now_ns())
        self.operations.append(operation)
        return operation

    def complete(self, operation: Operation, outcome: Outcome, result: Any = None, error: str = "") -> None:
        """Record that the client got a response now, or gave up."""
        operation.outcome = outcome
        operation.result = result
        operation.error = error
        if outcome is not Outcome.UNKNOWN:
            operation.completed_ns = self._now_ns()
        self.on_complete(operation)

    def counts(self) -> Counter[str]:
        """Count the operations by outcome."""
        return Counter(operation.outcome.value for operation in self.operations)

    def done_by_kind(self) -> dict[str, int]:
        """Count the successes of each kind of operation that was tried."""
        counts: dict[str, int] = {}
        for operation in self.operations:
            done = operation.outcome is Outcome.DONE
            counts[operation.kind] = counts.get(operation.kind, 0) + done
        return counts

    def errors(self) -> Counter[str]:
        """Count the errors by name."""
        return Counter(operation.error for operation in self.operations if operation.error)


def may_be_seen(write: Operation | None, read: Operation) -> bool:
    """Whether a write was made, wasn't refused, and had begun when the read completed."""
    return (
        write is not None and write.outcome is not Outcome.REFUSED and write.invoked_ns <= read.completed_ns
    )


def may_have_missed(operation: Operation, change: Operation) -> bool:
    """Whether an operation may have used the schema from before an already acknowledged change."""
    return change.completed_ns <= operation.invoked_ns and operation.epochs[0] < change.epochs[1]


def by_key(operations: Iterable[Operation]) -> dict[int, list[Operation]]:
    found: dict[int, list[Operation]] = {}
    for operation in operations:
        found.setdefault(operation.key, []).append(operation)
    return found


def events_of(operations: Iterable[Operation]) -> list[tuple[bool, int]]:
    """Return (whether it is a completion, the operation's index) of all invocations and completions, in time order.

    Invocations win ties, so operations that meet at one instant overlap.
    """
    events = []
    for index, operation in enumerate(operations):
        events.append((operation.invoked_ns, False, index))
        if operation.completed_ns < NEVER:
            events.append((operation.completed_ns, True, index))
    return [(is_completion, index) for _, is_completion, index in sorted(events)]
