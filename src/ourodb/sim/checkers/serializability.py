"""Checks that transactions which append unique elements to lists, and read lists, are strictly serializable.

Each transaction must take effect atomically at one instant between its start and its end. A list reveals the order of
the transactions that appended to it, and the prefix that a transaction read places it among them. These edges and the
real-time order form a dependency graph, which must have no cycle.

Source: Kingsbury & Alvaro 2020, "Elle: Inferring Isolation Anomalies from Experimental Observations".
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise

from ourodb.sim.history import Operation, Outcome, events_of

KIND = "transaction"
SHOWN_MAX = 6

Lists = Mapping[int, tuple[int, ...]]
"""Lists by key."""


def check_transactions(history: Iterable[Operation]) -> list[str]:
    """Return the violations.

    Args:
        history: operations "transaction". The argument holds the element appended to each list, and the result each
            list as it was before.
    """
    operations = [operation for operation in history if operation.kind == KIND]
    reads = [operation for operation in operations if operation.outcome is Outcome.DONE]
    writers = {
        (key, element): operation for operation in operations for key, element in operation.argument.items()
    }
    longest: dict[int, tuple[int, ...]] = {}
    problems = []
    for read in reads:
        for key, found in read.result.items():
            if len(found) > len(longest.get(key, ())):
                longest[key] = found
    for read in reads:
        for key, found in read.result.items():
            if longest.get(key, ())[: len(found)] != found:
                problems.append(f"a read is no beginning of another: key {key}, {read}")
            if len(set(found)) < len(found):
                problems.append(f"an element is there twice: key {key}, {read}")
            for element in found:
                writer = writers.get((key, element))
                if writer is None or writer.outcome is Outcome.REFUSED:
                    problems.append(f"an element is there that wasn't appended: {element}, {writer}, {read}")
    return problems[:SHOWN_MAX] or _cycle(operations, writers, longest)


def check_whole(history: Iterable[Operation], last: Lists) -> list[str]:
    """Check atomicity: in the end, either all appends of a transaction are present or none.

    Args:
        last: the final lists.
    """
    there = {(key, element) for key, found in last.items() for element in found}
    problems = []
    for operation in history:
        if operation.kind == KIND and operation.argument:
            found = [place in there for place in operation.argument.items()]
            if any(found) != all(found):
                problems.append(f"half of a transaction took place: {operation}")
            elif operation.outcome is Outcome.DONE and not all(found):
                problems.append(f"a transaction is lost: {operation}")
            elif operation.outcome is Outcome.REFUSED and any(found):
                problems.append(f"a transaction took place that was refused: {operation}")
    return problems[:SHOWN_MAX]


def _cycle(
    operations: Sequence[Operation], writers: Mapping[tuple[int, int], Operation], longest: Lists
) -> list[str]:
    """Describe a cycle of the dependency graph, if it has one."""
    graph: TopologicalSorter[Operation | int] = TopologicalSorter()

    def comes_before(first: Operation, second: Operation) -> None:
        if first is not second:
            graph.add(second, first)

    for key, elements in longest.items():
        of_key = [writers[key, element] for element in elements]
        for first, second in pairwise(of_key):
            comes_before(first, second)
        for operation in operations:
            if operation.outcome is Outcome.DONE and key in operation.result:
                seen = len(operation.result[key])
                if seen:
                    comes_before(of_key[seen - 1], operation)
                if seen < len(of_key):
                    comes_before(operation, of_key[seen])
    # Real-time order: a chain of extra nodes, each after the operations completed by then, before those begun later.
    moment = 0
    for is_completion, index in events_of(operations):
        if is_completion:
            graph.add(moment + 1, moment, operations[index])
            moment += 1
        else:
            graph.add(operations[index], moment)
    try:
        graph.prepare()
    except CycleError as error:
        # The cycle's first node is also its last.
        shown = [str(node) for node in error.args[1][1:] if isinstance(node, Operation)][:SHOWN_MAX]
        return ["transactions would have come before themselves: " + "; ".join(shown)]
    return []
