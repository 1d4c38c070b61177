"""Lets scans of PostgreSQL's keys jump over the tombstones that the history still needs.

A node remembers *dead spans*: every record that its store has there is a tombstone, and none is later than the span's
time. A scan as of that time or a later one leaves the span out, and gives the same rows as if it had read it.

1. A *probe* finds spans by reading the store, without a pause. So does a write that deletes all that it has read.
2. A write forgets the spans of its keys, whatever its time. Removing records leaves a span true.
3. A lost batch forgets all spans, since a probe may have seen its tombstones.

Nothing is stored or sent, so replays, fetches, scrubs and backups see the same records with and without spans. A span
has few keys, so that a write or an old snapshot loses little.

Probes run in the background, at *leads*: a sample of the deleted keys, and those at which a scan has met mostly
tombstones. After a start the purge index gives the deleted keys again.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.storage.engine.families import DATA, EXPIRY
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.pieces import positions_in, take_tombstones

_AFTER_HOURS: Final = b"\xf0"
"""Where the purge index ends in EXPIRY."""
_SPAN_BYTES: Final = 200
"""What a span takes in memory beside its keys."""


class DeadSpan:
    """The stored keys [start, end)."""

    __slots__ = ("at_us", "end", "start")

    def __init__(self, start: bytes, end: bytes, at_us: int) -> None:
        self.start = start
        self.end = end
        self.at_us = at_us

    def is_dead_at(self, at_us: int) -> bool:
        return self.at_us <= at_us

    def size_bytes(self) -> int:
        return _SPAN_BYTES + len(self.start) + len(self.end)


class DeadSpans:
    """Those of one store.

    Attributes:
        spans: ascending, without overlaps.
        wake: asks for a call of ``work``.
    """

    def __init__(self, store: Store) -> None:
        self.spans: list[DeadSpan] = []
        self.wake: Callable[[], None] = lambda: None
        self._store = store
        self._ends: list[bytes] = []
        self._bytes = 0
        self._leads: deque[bytes] = deque(maxlen=limits.DEAD_LEADS_MAX)
        self._next_lead = 0
        """So many deleted keys come before it."""
        self._surveys: dict[bytes, bytes] = {}
        """By incarnation, where the reading of the purge index goes on."""

    def around(
        self, start: bytes, end: bytes, at_us: int, is_backward: bool
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the parts of [start, end) that may have values as of a moment, in the order of a scan."""
        spans = self.spans
        first: int = bisect_right(self._ends, start)
        last: int = bisect_left(self._ends, end, first)
        if last < len(spans) and spans[last].start < end:
            last += 1
        for step in range(last - first):
            span = spans[last - 1 - step if is_backward else first + step]
            if not span.is_dead_at(at_us):
                continue
            if is_backward:
                if span.end < end:
                    yield span.end, end
                end = span.start
            else:
                if start < span.start:
                    yield start, span.start
                start = span.end
        if start < end:
            yield start, end

    # Forgetting

    def note_written(self, keys: list[bytes]) -> None:
        """Forget the spans of some ascending keys."""
        at = 0
        while at < len(keys):
            place = bisect_right(self._ends, keys[at])
            if place == len(self.spans):
                return
            span = self.spans[place]
            at = bisect_left(keys, span.start, at)
            if at < len(keys) and keys[at] < span.end:
                self._bytes -= span.size_bytes()
                del self.spans[place]
                del self._ends[place]

    def note_lost_batch(self) -> None:
        for span in self.spans:
            self.survey(span.start[:4])
        self._keep([])

    def forget_up_to(self, at_us: int) -> None:
        self._keep([span for span in self.spans if span.at_us > at_us])

    def _keep(self, spans: list[DeadSpan]) -> None:
        self.spans = spans
        self._ends = [span.end for span in spans]
        self._bytes = sum([span.size_bytes() for span in spans])

    # Leads

    def note_deleted(self, keys: list[bytes]) -> None:
        """Take leads. Their distances are prime, so that a table and its indexes take turns."""
        distance = max(limits.DEAD_SPAN_KEYS // 2 - 1, 1)
        if len(keys) >= limits.DEAD_SPAN_KEYS:
            self.add_lead(keys[0])
            distance = 4 * distance + 1
        while self._next_lead < len(keys):
            self.add_lead(keys[self._next_lead])
            self._next_lead += distance
        self._next_lead -= len(keys)

    def note_run(self, keys: list[bytes], at_us: int) -> None:
        """Take new tombstones that have no other record between them. Probes join both ends to their neighbours."""
        place = bisect_right(self._ends, keys[0])
        if len(keys) < limits.DEAD_SPAN_KEYS + 2 or (
            place < len(self.spans) and self.spans[place].start < keys[-1]
        ):
            self.note_deleted(keys)
            return
        bounds = [*keys[1 : -1 : limits.DEAD_SPAN_KEYS], keys[-1]]
        self._insert(place, [DeadSpan(start, end, at_us) for start, end in pairwise(bounds)])
        self.add_lead(keys[0])
        self.add_lead(keys[-1])

    def _insert(self, place: int, spans: list[DeadSpan]) -> None:
        self.spans[place:place] = spans
        self._ends[place:place] = [span.end for span in spans]
        self._bytes += sum([span.size_bytes() for span in spans])

    def add_lead(self, key: bytes) -> None:
        self._leads.append(key)
        self.wake()

    def survey(self, incarnation: bytes) -> None:
        """Look for the spans among a table's stored tombstones."""
        self._surveys[incarnation] = b""
        self.wake()

    def _survey_on(self) -> int:
        """Read some entries of one hour of the purge index; return the cost in keys."""
        incarnation, start = self._surveys.popitem()
        cost = limits.DEAD_SEEK_KEYS
        for name, piece in self._store.scan(EXPIRY, start, _AFTER_HOURS):
            if name[4:8] != incarnation:
                hour = name[:4] if name[4:8] < incarnation else _successor(name)
                self._surveys[incarnation] = hour + incarnation
                break
            keys = positions_in(piece, incarnation, ROW_BYTE) if piece else [name[4:] + ROW_BYTE]
            self.note_deleted(keys)
            cost += len(keys)
            if cost >= limits.DEAD_SLICE_KEYS:
                self._surveys[incarnation] = name + b"\x00"
                break
        return cost

    # Probes

    @property
    def has_work(self) -> bool:
        return bool(self._leads) or bool(self._surveys)

    def work(self) -> None:
        """Do one slice. Raises the store's errors, and doesn't try that part again."""
        cost = 0
        while self.has_work and cost < limits.DEAD_SLICE_KEYS:
            cost += self._probe(self._leads.popleft()) if self._leads else self._survey_on()
        if self._bytes > limits.DEAD_SPANS_BYTES_MAX:
            self.forget_up_to(sorted([span.at_us for span in self.spans])[len(self.spans) // 4])

    def _probe(self, lead: bytes) -> int:
        """Make spans of the tombstones on both sides of a key; return the cost in keys."""
        place = bisect_right(self._ends, lead)
        first, last = lead[:4], _successor(lead)
        low = max(first, self._ends[place - 1]) if place else first
        high = min(last, self.spans[place].start) if place < len(self.spans) else last
        if high <= lead:
            return 1
        most = limits.DEAD_PROBE_KEYS_MAX
        keys, times, reaches_low = take_tombstones(self._store.scan(DATA, low, lead, reverse=True), most)
        later_keys, later_times, reaches_high = take_tombstones(self._store.scan(DATA, lead, high), most)
        keys, times = keys[::-1] + later_keys, times[::-1] + later_times
        # Spans that touch cost a scan no seek.
        start = low if not keys or (reaches_low and low != first) else keys[0]
        size = limits.DEAD_SPAN_KEYS
        found: list[DeadSpan] = []
        for at in range(0, len(keys), size):
            if at + size >= len(keys) and reaches_high and high != last:
                end = high
            elif len(keys) >= size and 2 * (len(keys) - at) > size:
                end = keys[min(at + size, len(keys)) - 1] + b"\x00"
            else:
                break
            found.append(DeadSpan(start, end, max(times[at : at + size])))
            start = end
        self._insert(place, found)
        return 2 * limits.DEAD_SEEK_KEYS + len(keys)


def _successor(key: bytes) -> bytes:
    """The incarnation or hour after the one with which a key begins."""
    return (int.from_bytes(key[:4], "big") + 1).to_bytes(4, "big")
