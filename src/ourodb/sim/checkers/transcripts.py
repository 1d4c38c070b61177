"""Checks open transactions by their transcripts, whatever their values mean.

- A read as of a moment shows exactly the commits up to it.
- A new moment, a newest read and a lock show every commit that a client knew of before.
- No read shows a value of a transaction that was refused.
- Two transactions that commit never hold a key in conflicting modes at once, and commit in the order of their locks.
- A commit that its client has left doesn't take effect later.
- A server catches up with each value that a lock has brought.

No two transactions write the same value. A commit without an answer has no known time, so any later read may show it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, combinations, islice
from typing import Final, NamedTuple

from ourodb.sim.history import NEVER, Outcome

SHOWN_MAX: Final = 6

COMPATIBLE: Final = ((0, 0), (0, 1), (0, 2), (1, 1))
"""Pairs of modes, from KEY SHARE to UPDATE. Source: PostgreSQL's manual, "Conflicting Row-Level Locks"."""

Rows = dict[bytes, bytes | None]


@dataclass(slots=True)
class Look:
    """The answer to one read or lock.

    Attributes:
        asked_ns: when the client asked for the moment; without one, for the rows.
        moment: 0: the newest values.
        span: a scan says that these bounds have no other rows.
        is_lock: it shows a deletion by a move as an empty value.
        hold: the lock that it has kept.
        adopted: after a lock, the last entry of the catalog's log that its server has; else None.
    """

    rows: Rows
    asked_ns: int
    answered_ns: int
    moment: int = 0
    span: tuple[bytes, bytes] | None = None
    is_lock: bool = False
    hold: Hold | None = None
    adopted: int | None = None


class Hold(NamedTuple):
    """A lock, and the value that came with it."""

    key: bytes
    mode: int
    savepoint: int
    since_ns: int
    value: bytes | None


@dataclass(slots=True, eq=False)
class Transcript:
    """What one transaction sent and heard.

    Attributes:
        holds: those that no rollback has undone.
        committing_ns, ended_ns: when it sent its commit; when it heard the outcome, or lost its connection.
        at_us: the commit's time, if it was told one.
        entry, behind: the entry of the catalog's log that it adds, and the open seats that lack it in the end.
        extra_seat: its gateway's, if that isn't its server's ``seat``.
        is_past_history: hours have passed, so the tombstones of earlier moves may be purged.
    """

    number: int
    seat: int
    looks: list[Look] = field(default_factory=list)
    holds: list[Hold] = field(default_factory=list)
    writes: Rows = field(default_factory=dict)
    outcome: Outcome = Outcome.REFUSED
    committing_ns: int = NEVER
    ended_ns: int = NEVER
    at_us: int = 0
    entry: int = 0
    behind: Sequence[int] = ()
    extra_seat: int = 0
    is_past_history: bool = False

    @property
    def has_sent_commit(self) -> bool:
        return self.committing_ns < NEVER

    def __str__(self) -> str:
        ending = self.outcome.value
        if self.has_sent_commit:
            ending += f" at {self.ended_ns / 1e9:.6f}, time {self.at_us}"
        through = f" through {self.extra_seat}" if self.extra_seat else ""
        return f"transaction {self.number} (seat {self.seat}{through}, {ending})"


def check_transcripts(transcripts: Sequence[Transcript]) -> list[str]:
    """Return the violations."""
    versions = _Versions(transcripts)
    reads = chain.from_iterable(versions.check(one, look) for one in transcripts for look in one.looks)
    return [*islice(reads, SHOWN_MAX), *islice(_shared_locks(transcripts), SHOWN_MAX)]


class _Versions:
    """All writes of a run."""

    def __init__(self, transcripts: Sequence[Transcript]) -> None:
        writers = sorted((one for one in transcripts if one.writes), key=lambda one: one.at_us)
        self._commits = [one for one in writers if one.outcome is Outcome.DONE]
        self._entries = [one for one in self._commits if one.entry]
        self._writers: dict[bytes, list[Transcript]] = defaultdict(list)
        for one in writers:
            for key in one.writes:
                self._writers[key].append(one)
        self._authors = {row: one for one in writers for row in one.writes.items() if row[1]}
        self._known_ns = {one: one.ended_ns for one in self._commits}
        """When a client first knew that a transaction had committed."""
        for look in (look for one in transcripts for look in one.looks):
            for author in filter(None, map(self._authors.get, look.rows.items())):
                self._known_ns[author] = min(self._known_ns.get(author, NEVER), look.answered_ns)

    def check(self, reader: Transcript, look: Look) -> Iterator[str]:
        where = f"{reader} between {look.asked_ns / 1e9:.6f} and {look.answered_ns / 1e9:.6f}"
        if look.moment:
            known = next((one for one in reversed(self._commits) if self._is_known(one, reader, look)), None)
            if known is not None and known.at_us > look.moment:
                yield f"a moment is before the known {known}: {look.moment} for {where}"
        rows = look.rows
        if look.span is not None:
            rows = {key: rows.get(key) for key in self._writers if look.span[0] <= key < look.span[1]} | rows
        for key, value in rows.items():
            if problem := self._problem(reader, look, key, value):
                yield f"{problem}: {key.hex()} is {value!r} for {where}, as of {look.moment or 'now'}"

    def _problem(self, reader: Transcript, look: Look, key: bytes, value: bytes | None) -> str:
        author = self._authors.get((key, value))
        if author is not None and author.outcome is Outcome.REFUSED:
            return f"a refused transaction has written: {author}"
        if author is not None and look.adopted is not None and look.adopted < self._head_at(author.at_us):
            return f"a server is behind its lock: {author}"
        writers = self._writers.get(key, [])
        commits = [one for one in writers if one.outcome is Outcome.DONE]
        if look.moment:
            due = [one for one in commits if one.at_us <= look.moment]
        else:
            due = [one for one in commits if self._is_known(one, reader, look)]
        last = due[-1] if due else None
        allowed = [None if last is None else last.writes[key]]
        for one in writers:
            if one.committing_ns > look.answered_ns:
                continue
            if one.outcome is Outcome.UNKNOWN:
                if self._is_late(one, reader, look, key, value):
                    return f"a commit took effect after its client had left: {one}"
                allowed.append(one.writes[key])
            elif not look.moment and one.at_us > (0 if last is None else last.at_us):
                allowed.append(one.writes[key])
        if reader.is_past_history and b"" in allowed:
            allowed.append(None)
        if value in (allowed if look.is_lock else [each or None for each in allowed]):
            return ""
        what = "a lock is stale" if look.is_lock else "a read is stale"
        return f"{'a read is not of its moment' if look.moment else what}: the last writer is {last}"

    def _head_at(self, at_us: int) -> int:
        return next((one.entry for one in reversed(self._entries) if one.at_us <= at_us), 0)

    def _is_known(self, writer: Transcript, reader: Transcript, look: Look) -> bool:
        if look.hold is not None and (reader.outcome is not Outcome.DONE or look.hold not in reader.holds):
            # Only the commit proves that neither the seat nor the leader was deposed.
            is_own = (writer.seat, writer.extra_seat) == (reader.seat, reader.extra_seat)
            return is_own and writer.ended_ns < look.asked_ns
        return self._known_ns[writer] < look.asked_ns

    def _is_late(
        self, writer: Transcript, reader: Transcript, look: Look, key: bytes, value: bytes | None
    ) -> bool:
        """Whether a read after a writer's end shows a value that this writer has replaced."""
        return (
            writer in self._known_ns
            and writer.seat == reader.seat
            and writer.ended_ns < look.asked_ns
            and any(hold.key == key and hold.value == value for hold in writer.holds if hold.value)
        )


def _shared_locks(transcripts: Sequence[Transcript]) -> Iterator[str]:
    holders: dict[bytes, list[tuple[Hold, Transcript]]] = defaultdict(list)
    for one in transcripts:
        if one.outcome is Outcome.DONE:
            for hold in one.holds:
                holders[hold.key].append((hold, one))
    for key, found in holders.items():
        found.sort(key=lambda each: each[0].since_ns)
        for (earlier, first), (later, second) in combinations(found, 2):
            overlaps = later.since_ns < first.committing_ns
            if first is second or not (overlaps or 0 < second.at_us <= first.at_us):
                continue
            if tuple(sorted((earlier.mode, later.mode))) not in COMPATIBLE:
                problem = "hold one lock at once" if overlaps else "commit against the order of their locks"
                yield f"two transactions {problem}: {key.hex()}, {first}, {second}"
