"""Checks lists of unique appended elements: none is lost or duplicated, and all reads agree on the order.

The coordinator fixes an element's position with a timestamp from its own clock. So:

- every read contains each element that was acknowledged, or read, before it began;
- no read contains an element twice, or one whose append was refused, never made, or not yet begun;
- any two reads have their common elements in the same order.

Plain appends guarantee no more, not even real-time order: if a node's clock is a minute ahead, its elements sort after
those that other nodes append in the next minute. Conditional appends take their timestamps from their ballots, which
increase. So for them also:

- every read is a prefix of every longer one;
- of two appends that don't overlap, the earlier one comes first.

Source: Kingsbury & Alvaro 2020, "Elle: Inferring Isolation Anomalies from Experimental Observations", whose lists
reveal the order of writes; without its transactions.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise

from ourodb.sim.history import Operation, Outcome, by_key, events_of, may_be_seen


def check_lists(history: Iterable[Operation], *, is_total: bool = False) -> list[str]:
    """Return the violations.

    Args:
        history: operations "append", whose argument is the element, and "read", whose result is a tuple of elements.
        is_total: check "serial append" and "serial read" instead, which must have a total order.
    """
    before = "serial " * is_total
    operations = list(history)
    appends = by_key(one for one in operations if one.kind == f"{before}append")
    reads = by_key(one for one in operations if one.kind == f"{before}read" and one.outcome is Outcome.DONE)
    problems = []
    for key, of_key in reads.items():
        problems += _check_key(appends.get(key, []), of_key)
        problems += _check_total(appends.get(key, []), of_key) if is_total else _check_order(of_key)
    return problems


def _check_key(appends: list[Operation], reads: list[Operation]) -> list[str]:
    """Check all guarantees of a list except the order."""
    by_element = {append.argument: append for append in appends}
    problems = []
    for read in reads:
        if len(set(read.result)) < len(read.result):
            problems.append(f"an element is there twice: {read}")
        for element in read.result:
            append = by_element.get(element)
            if not may_be_seen(append, read):
                problems.append(
                    f"an element is there that wasn't appended: {element}, {append or 'nobody'}, {read}"
                )
    # Each completed append or read adds to the elements that later reads must contain.
    known = [operation for operation in (*appends, *reads) if operation.outcome is Outcome.DONE]
    needed: dict[int, Operation] = {}
    for is_completion, index in events_of(known):
        operation = known[index]
        is_append = operation.kind.endswith("append")
        if is_completion:
            for element in (operation.argument,) if is_append else operation.result:
                needed.setdefault(element, operation)
        elif not is_append:
            missing = [element for element in needed if element not in operation.result]
            problems += [f"an element is missing: {one} of {needed[one]}, {operation}" for one in missing]
    return problems


def _check_order(reads: list[Operation]) -> list[str]:
    """Check that each read orders its elements as the longest read does."""
    longest = max(reads, key=lambda read: len(read.result))
    places = {element: place for place, element in enumerate(longest.result)}
    problems = []
    for read in reads:
        found = [places[element] for element in read.result if element in places]
        if found != sorted(found):
            problems.append(f"two reads don't agree on the order: {read}, {longest}")
    return problems


def _check_total(appends: list[Operation], reads: list[Operation]) -> list[str]:
    """Check that reads are prefixes of each other, and that elements are in real-time order."""
    problems = []
    by_length = sorted(reads, key=lambda read: len(read.result))
    for shorter, longer in pairwise(by_length):
        if longer.result[: len(shorter.result)] != shorter.result:
            problems.append(f"a read is no beginning of another: {shorter}, {longer}")
    by_element = {append.argument: append for append in appends}
    latest: Operation | None = None
    for element in by_length[-1].result:
        append = by_element.get(element)
        if append is None:
            continue
        if latest is not None and append.completed_ns < latest.invoked_ns:
            problems.append(f"an element stands behind a later one: {append}, {latest}")
        if latest is None or append.invoked_ns > latest.invoked_ns:
            latest = append
    return problems
