"""Checks tables that have had one name in turn. Each has all elements that were acknowledged for it, and no others."""

from __future__ import annotations

from ourodb.sim.history import History, Outcome


def check_namesakes(history: History) -> list[str]:
    """Return the violations.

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
