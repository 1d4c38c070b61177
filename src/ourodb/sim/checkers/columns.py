"""Checks reads while columns are dropped and re-added, and while fields of a type swap names.

Each row is written once, with its number in each column. A re-added column has lost its values; a renamed field keeps
its value. So the allowed values of each cell follow from the schema changes between the write and the read. A change
that falls wholly between the two has certainly applied; one that overlaps either may have. The same goes for a
condition on such a column.

A coordinator that was cut off together with a quorum of replicas may still use the schema from before a change. For its
reads and writes the change may or may not have applied.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from ourodb.sim.history import Operation, Outcome, may_have_missed

DROP: Final = "drop"
SWAP: Final = "swap"
WRITES: Final = ("insert", "insert if", "transaction")
READS: Final = ("read", "condition")

Found = dict[str, int | None]
"""The values of a row by column or field; None for null."""


def check_columns(history: Iterable[Operation]) -> list[str]:
    """Return the violations.

    Args:
        history: ``DROP`` (the argument is a column, which is re-added afterwards), ``SWAP`` (of the fields "a" and
            "b"), ``WRITES`` (the key is the row's number; field "b" gets its negative), and ``READS`` (the result is a
            ``Found``, or None if there was no row). A statement that failed on a missing column has the result False.
            ``epochs`` says which changes a read or write may have missed.
    """
    operations = list(history)
    writes = {one.key: one for one in operations if one.kind in WRITES}
    changes = [one for one in operations if one.kind in (DROP, SWAP) and one.outcome is not Outcome.REFUSED]
    problems = []
    for read in operations:
        if read.kind not in READS or read.outcome is not Outcome.DONE or read.result is False:
            continue
        write = writes[read.key]
        if read.result is None:
            if _is_done(write) and write.completed_ns < read.invoked_ns:
                problems.append(f"an acknowledged row is missed: {read}; {write}")
            continue
        for name, value in read.result.items():
            if value not in _possible(name, write, read, changes):
                problems.append(
                    f"column {name} means something else: {read}; {write}; {_near(changes, read)}"
                )
    return problems


def _is_done(write: Operation) -> bool:
    return write.outcome is Outcome.DONE and write.result is not False


def _possible(
    name: str, write: Operation, read: Operation, changes: Sequence[Operation]
) -> tuple[int | None, ...]:
    """Return the values that a read may show in one column of an existing row."""
    number = write.key
    kind = SWAP if name in ("a", "b") else DROP
    relevant = [one for one in changes if one.kind == kind and (kind == SWAP or one.argument == name)]
    missed = [one for one in relevant if may_have_missed(write, one) or may_have_missed(read, one)]
    between = [
        one
        for one in relevant
        if write.completed_ns < one.invoked_ns and one.completed_ns < read.invoked_ns and one not in missed
    ]
    maybe = missed or [
        one
        for one in relevant
        if one not in between and one.invoked_ns < read.completed_ns and one.completed_ns > write.invoked_ns
    ]
    if kind == SWAP:
        shown = number if (name == "a") == (len(between) % 2 == 0) else -number
        return (number, -number) if maybe else (shown,)
    if between:
        return (None,)
    return (number, None) if maybe else (number,)


def _near(changes: Sequence[Operation], read: Operation) -> str:
    return "; ".join([str(one) for one in changes if one.invoked_ns < read.completed_ns][-4:])
