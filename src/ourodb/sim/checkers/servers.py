"""Checks what the servers of many seats share beside rows.

- The entries of the catalog's log have the order of their times, and a moment's head is the last one up to it.
- An applier gets exactly what another seat has committed.
- A commit of an entry returns only once all open servers have it.
- A sequence gives no number twice, and a higher one to a client that asks later.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice, pairwise
from typing import NamedTuple

from ourodb.sim.checkers.transcripts import SHOWN_MAX, Transcript
from ourodb.sim.history import Outcome


class Adoption(NamedTuple):
    """An entry, as a seat's applier has got it."""

    seat: int
    entry: int
    at_us: int
    pieces: Sequence[bytes | None]


class Numbers(NamedTuple):
    """Those of one count that its client has used."""

    first: int
    last: int
    asked_ns: int
    answered_ns: int


@dataclass(slots=True)
class ServerLog:
    """What all servers of a run have heard.

    Attributes:
        heads: each with the moment that came with it.
    """

    heads: list[tuple[int, int]] = field(default_factory=list)
    adoptions: list[Adoption] = field(default_factory=list)


def pieces_of(transaction: int) -> list[bytes]:
    """Of the entry that a transaction adds."""
    return [b"%d" % transaction] * (1 + transaction % 3)


def check_catalog_log(log: ServerLog, transcripts: Sequence[Transcript]) -> list[str]:
    """Return the violations."""
    return [
        *islice(_check_heads(log, transcripts), SHOWN_MAX),
        *islice(_check_entries(log, transcripts), SHOWN_MAX),
    ]


def _check_heads(log: ServerLog, transcripts: Sequence[Transcript]) -> Iterator[str]:
    times = {(one.entry, one.at_us) for one in transcripts if one.entry and one.outcome is Outcome.DONE}
    entries = sorted(times.union((each.entry, each.at_us) for each in log.adoptions))
    for earlier, later in pairwise(entries):
        if earlier[0] == later[0] or earlier[1] >= later[1]:
            yield f"the catalog's entries are out of order: {earlier}, {later}"
    for moment, head in log.heads:
        for entry, at_us in entries:
            if (entry <= head) != (at_us <= moment):
                yield f"a head is not of its moment: {head} as of {moment}, but entry {entry} has the time {at_us}"


def _check_entries(log: ServerLog, transcripts: Sequence[Transcript]) -> Iterator[str]:
    authors = {(one.entry, *pieces_of(one.number)): one for one in transcripts if one.entry}
    for each in log.adoptions:
        author = authors.get((each.entry, *each.pieces))
        if author is None or author.outcome is Outcome.REFUSED or author.seat == each.seat:
            yield f"an applier has got a wrong entry: {each} of {author}"
    for one in transcripts:
        if one.behind:
            yield f"the seats {one.behind} lack an entry whose commit has returned: {one.entry} of {one}"


def check_numbers(counts: Sequence[Numbers]) -> list[str]:
    """Of one sequence that rises."""
    problems, asked_ns = [], 0
    for lower, higher in pairwise(sorted(counts)):
        asked_ns = max(asked_ns, lower.asked_ns)
        if higher.first <= lower.last:
            problems.append(f"a number was given twice: {lower}, {higher}")
        elif higher.answered_ns < asked_ns:
            problems.append(f"a later count has got a lower number than {higher}")
    return problems
