"""Checks unique elements: what clients have inserted is there, and nothing else."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet

from ourodb.sim.history import History, Operation, Outcome


def check_set(history: Iterable[Operation], found: Mapping[str, AbstractSet[int]]) -> list[str]:
    """Check a grow-only set of unique elements, which clients read by look-ups and once more at the end.

    A later look-up or a final read must not miss an acknowledged element. No read may see an element whose insert was
    refused, never made, or not yet begun.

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


def check_deletions(history: Iterable[Operation], found: Mapping[str, AbstractSet[int]]) -> list[str]:
    """Check that no read sees an element after its acknowledged deletion, and that no other element is lost.

    Args:
        history: operations "put" and then "delete", each at most once a key, and "look for", whose result is whether
            the element was found. The key is the element.
        found: the elements that each final read returned, by the read's name.
    """
    operations = list(history)
    deletions = {
        operation.key: operation
        for operation in operations
        if operation.kind == "delete" and operation.outcome is Outcome.DONE
    }
    problems = [
        f"a deleted element was seen: {deletions[look.key]}, {look}"
        for look in operations
        if look.kind == "look for"
        and look.result
        and look.key in deletions
        and deletions[look.key].completed_ns < look.invoked_ns
    ]
    deleted_or_tried = {operation.key for operation in operations if operation.kind == "delete"}
    for name, elements in found.items():
        problems += [
            f"the final read at {name} has a deleted element: {deletions[key]}"
            for key in sorted(elements & deletions.keys())
        ]
        problems += [
            f"the final read at {name} misses an element: {operation}"
            for operation in operations
            if operation.kind == "put"
            and operation.outcome is Outcome.DONE
            and operation.key not in deleted_or_tried
            and operation.key not in elements
        ]
    return problems


def check_batches(
    history: Iterable[Operation], found: Mapping[str, Mapping[int, int]], parts: int
) -> list[str]:
    """Check that, in the end, each logged batch is wholly present or absent, and present if it was acknowledged.

    Args:
        history: operations "batch", whose key is the batch's number.
        found: for each final read by name, the number of rows that it returned of each batch.
        parts: rows in a batch.
    """
    batches = {operation.key: operation for operation in history if operation.kind == "batch"}
    problems = []
    for name, counts in found.items():
        for batch, operation in batches.items():
            count = counts.get(batch, 0)
            if count not in (0, parts):
                problems.append(f"at {name} a batch is there in part, {count} of {parts}: {operation}")
            elif not count and operation.outcome is Outcome.DONE:
                problems.append(f"at {name} an acknowledged batch is missing: {operation}")
            elif count and operation.outcome is Outcome.REFUSED:
                problems.append(f"at {name} a batch is there that was refused: {operation}")
    return problems


def check_namesakes(history: History) -> list[str]:
    """Check tables that have had one name in turn. Each has all its acknowledged elements, and no others.

    Args:
        history: operations "insert", whose argument is its elements, and "read", whose result is all elements. The key
            is the table's generation. Without a result, an operation hasn't met that generation.
    """
    done = [each for each in history if each.outcome is Outcome.DONE and each.result is not None]
    inserts = {element: each for each in history if each.kind == "insert" for element in each.argument}
    problems = []
    for read in [each for each in done if each.kind == "read"]:
        for insert in done:
            is_due = (
                insert.kind == "insert" and insert.key == read.key and insert.completed_ns < read.invoked_ns
            )
            if is_due and not read.result.issuperset(insert.argument):
                problems.append(f"an acknowledged element isn't found: {insert}, {read}")
        strangers = sorted(
            each for each in read.result if each not in inserts or inserts[each].key != read.key
        )
        if strangers:
            problems.append(f"a table has elements of an earlier one of its name: {strangers}, {read}")
    return problems
