"""A twin of the extension's cache of rows, with the rules of docs/internals/cache.md.

All keys are divided into *parts*: single keys, and the gaps between them. A part is known, or else a *hole*. Each has a
time after which no ended commit has changed it. A commit in flight lists its *pending writes*: spans that nobody fills.

Each public method stands for one hold of the extension's lock. ``backend`` calls them, and confirms the moments.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from ourodb.sim.chance import Chance
from ourodb.sim.checkers.transcripts import Rows
from ourodb.storage.records.pieces import decode_cells

AFTER_ALL: Final = b"\xff"
"""No number in the workload's keys begins with this byte."""

Span = tuple[bytes, bytes]
"""The first key, and the end, which is left out."""


def span_of(key: bytes) -> Span:
    return key, key + b"\0"


@dataclass(slots=True)
class Part:
    first: bytes
    end: bytes
    since_us: int = 0
    is_known: bool = False
    value: bytes | None = None

    def overlaps(self, span: Span) -> bool:
        return self.first < span[1] and span[0] < self.end


@dataclass(slots=True, eq=False)
class PendingWrites:
    """A commit's writes, the spans that it changes as a whole, and the spans around both."""

    writes: Rows
    whole: list[Span]
    spans: list[Span]


class Cache:
    """What the backends of one server share. Without room it stays one hole."""

    def __init__(self, parts_max: int, chance: Chance) -> None:
        self.parts_max = parts_max
        self._chance = chance
        self._parts = [Part(b"", AFTER_ALL)]
        self._in_flight: list[PendingWrites] = []

    # Reads

    def read(self, spans: Sequence[Span], moment: int) -> tuple[Rows, list[Span]]:
        """The rows that hit, and the holes."""
        rows: Rows = {}
        holes: list[Span] = []
        for span in spans:
            for part in self._parts_in(span):
                if not self._hits(part, moment):
                    first = holes.pop()[0] if holes and holes[-1][1] == part.first > span[0] else part.first
                    holes.append((max(first, span[0]), min(part.end, span[1])))
                elif part.value:
                    rows[part.first] = part.value
        return rows, holes

    def _hits(self, part: Part, moment: int) -> bool:
        return part.is_known and part.since_us <= moment

    def fill(self, hole: Span, rows: Rows, moment: int) -> None:
        """Take what the gateway has answered for a hole as of a moment."""
        for key in rows:
            self._cut(span_of(key))
        for part in self._cut(hole):
            self._fill_part(part, rows.get(part.first), moment)
        self._make_room()

    def _fill_part(self, part: Part, value: bytes | None, moment: int) -> None:
        if not part.is_known and part.since_us <= moment and not self._is_changing(part):
            part.is_known, part.value = True, value

    def _is_changing(self, part: Part) -> bool:
        return any(part.overlaps(span) for pending in self._in_flight for span in pending.spans)

    # Commits

    def begin_commit(self, writes: Rows, whole: list[Span]) -> PendingWrites:
        """Before the commit leaves. If its backend never hears the outcome, its writes stay pending.

        ``whole`` has the spaces that the commit makes or drops, and the spans around its flushed writes.
        """
        pending = PendingWrites(writes, whole, whole + self._spans_around(sorted(writes)))
        self._in_flight.append(pending)
        self._apply(pending, 0)
        return pending

    def _spans_around(self, keys: list[bytes]) -> list[Span]:
        """At times the keys share one span, as those of a large commit do."""
        spans = list(map(span_of, keys))
        return [(keys[0], spans[-1][1])] if keys and self._chance.one_in(4) else spans

    def end_commit(self, pending: PendingWrites, at_us: int) -> None:
        """With the commit's time, or 0 if it was refused."""
        self._in_flight.remove(pending)
        if at_us:
            self._apply(pending, at_us)

    def _apply(self, pending: PendingWrites, at_us: int) -> None:
        """With the time 0 it only makes the holes."""
        for span in pending.whole:
            for part in self._cut(span):
                self._forget(part, at_us)
        for key, value in pending.writes.items():
            (part,) = self._cut(span_of(key))
            if self._forget(part, at_us):
                self._fill_part(part, value, at_us)
        self._make_room()

    def _forget(self, part: Part, at_us: int) -> bool:
        """Make a hole of this time at least. Return whether its time was earlier."""
        was_earlier = part.since_us < at_us
        part.is_known, part.value, part.since_us = False, None, max(part.since_us, at_us)
        return was_earlier

    def forget(self, cells: Sequence[bytes | None], at_us: int) -> None:
        """Apply the invalidation of another server's commit, as the gateway has sent it."""
        for first, end in zip(cells[::2], cells[1::2], strict=True):
            assert first is not None
            if first:
                for part in self._cut(span_of(first) if end is None else (first, end)):
                    self._forget(part, at_us)
            elif end:
                self._take_values(decode_cells(end, 8), int.from_bytes(end[:8], "big"))
        self._make_room()

    def _take_values(self, cells: Sequence[bytes | None], at_us: int) -> None:
        for key, value in zip(cells[::2], cells[1::2], strict=True):
            assert key
            self._fill_part(self._cut(span_of(key))[0], value, at_us)

    # The map

    def _parts_in(self, span: Span) -> list[Part]:
        return [part for part in self._parts if part.overlaps(span)]

    def _cut(self, span: Span) -> list[Part]:
        """Split the gaps at a span's bounds, and return its parts."""
        for bound in span:
            for place, part in enumerate(self._parts):
                if part.first < bound < part.end:
                    self._parts[place : place + 1] = replace(part, end=bound), replace(part, first=bound)
                    break
        return self._parts_in(span)

    def _make_room(self) -> None:
        while len(self._parts) > max(self.parts_max, 1):
            place = self._chance.below(len(self._parts) - 1)
            self._parts[place : place + 2] = [self._joined(*self._parts[place : place + 2])]

    def _joined(self, left: Part, right: Part) -> Part:
        """A deleted key joins a known gap. Any other two parts are evicted."""
        is_empty = all(part.is_known and not part.value for part in (left, right))
        return Part(left.first, right.end, max(left.since_us, right.since_us), is_empty)
