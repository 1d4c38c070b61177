"""Checks a grow-only set of unique elements, which clients read by look-ups and once more at the end.

A later look-up or a final read must not miss an acknowledged element. No read may see an element whose insert was
refused, never made, or not yet begun.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet

from ourodb.sim.history import Operation, Outcome


def check_set(history: Iterable[Operation], found: Mapping[str, AbstractSet[int]]) -> list[str]:
    """Return the violations.

    Args:
        history: operations "insert", and "look up", whose result is whether it was found. The key is the element.
        found: the elements that each final read returned, by the read's name.
    """
    operations = list(history)
    inserts = {operation.key: operation for operation in operations if operation.kind == "insert"}
    problems = []
    for operation in operations:
        if operation.kind != "look up" or operation.outcome is not Outcome.DONE:
            continue
        insert = inserts.get(operation.key)
        if operation.result:
            if insert is None or insert.outcome is Outcome.REFUSED:
                problems.append(f"an element that was never inserted is there: {operation}")
            elif insert.invoked_ns > operation.completed_ns:
                problems.append(f"an element is there before it was inserted: {operation}")
        elif insert and insert.outcome is Outcome.DONE and insert.completed_ns < operation.invoked_ns:
            problems.append(f"an acknowledged element isn't found: {insert}, {operation}")
    for name, elements in found.items():
        for element, insert in inserts.items():
            if insert.outcome is Outcome.DONE and element not in elements:
                problems.append(f"an acknowledged element is missing from the final read at {name}: {insert}")
        for element in sorted(elements):
            insert = inserts.get(element)
            if insert is None or insert.outcome is Outcome.REFUSED:
                problems.append(f"the final read at {name} has an element that was never inserted: {element}")
    return problems
