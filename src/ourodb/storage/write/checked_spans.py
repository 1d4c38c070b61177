"""Remembers where a store has no record later than a snapshot, so that a commit need not read those keys again.

A serializable transaction must prove that nothing it has read has changed, while its intents hold readers up. So a
large one has its keys checked early, before it has intents (``kv/gateway/read_sets.py``). The node notes the spans that
it has found unchanged, and compares each later write with them. The decisive check then skips these spans.

This is only a cache of what a scan of this store would find, whichever ranges the keys belong to. A node that lacks it,
such as a new leader, scans. Every write to PostgreSQL's keys has to pass ``note_written``; removing records changes
nothing.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right

from ourodb.base import limits


class CheckedSpans:
    """The spans of stored keys that one transaction's checks have passed on this node.

    Attributes:
        at_us: the transaction's snapshot.
        bounds: the start and the end of each span, ascending. Spans that touch are joined.
        has_changed: a key in them has been written since, so the transaction can't commit.
        ticks_left: they are forgotten after so many calls of ``Checks.tick``.
    """

    __slots__ = ("at_us", "bounds", "has_changed", "ticks_left")

    def __init__(self, at_us: int) -> None:
        self.at_us = at_us
        self.bounds: list[bytes] = []
        self.has_changed = False
        self.ticks_left = 0

    def add(self, start: bytes, end: bytes) -> None:
        if start < end:
            first: int = bisect_left(self.bounds, start)
            last: int = bisect_right(self.bounds, end)
            # An odd place lies within a span, whose own bound then stays.
            self.bounds[first:last] = ([] if first % 2 else [start]) + ([] if last % 2 else [end])

    def gaps(self, start: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        """Return the parts of [start, end) that have yet to be checked."""
        first: int = bisect_right(self.bounds, start)
        last: int = bisect_left(self.bounds, end, first)
        cuts = ([] if first % 2 else [start]) + self.bounds[first:last] + ([] if last % 2 else [end])
        return [(cuts[at], cuts[at + 1]) for at in range(0, len(cuts), 2)]

    def has_any(self, keys: list[bytes]) -> bool:
        """Whether one of some ascending keys is in a span."""
        at = 0
        while at < len(keys):
            place: int = bisect_right(self.bounds, keys[at])
            if place % 2:
                return True
            if place == len(self.bounds):
                break
            at = bisect_left(keys, self.bounds[place], at)
        return False


class Checks:
    """The checked spans of one store, by the ids of their checks."""

    def __init__(self) -> None:
        self.by_id: dict[bytes, CheckedSpans] = {}

    def use(self, check_id: bytes, at_us: int, ticks: int) -> CheckedSpans:
        """Return a check's spans, which may be new, and keep them for so many ticks."""
        spans = self.by_id.pop(check_id, None) or CheckedSpans(at_us)
        spans.ticks_left = ticks
        self._make_room(limits.CHECKED_BOUNDS_MAX - len(spans.bounds))
        self.by_id[check_id] = spans
        return spans

    def _make_room(self, bounds_max: int) -> None:
        """Forget first what would expire first, and among those what has been unused for longest."""
        checks = self.by_id
        while checks and (
            len(checks) >= limits.CHECKS_KEPT_MAX
            or sum([len(each.bounds) for each in checks.values()]) > bounds_max
        ):
            least = min([each.ticks_left for each in checks.values()])
            del checks[next(check_id for check_id in checks if checks[check_id].ticks_left == least)]

    def note_written(self, keys: list[bytes], at_us: int) -> None:
        """Take ascending stored keys that get records of a time. An earlier commit may be resolved or fetched late."""
        for spans in self.by_id.values():
            if at_us > spans.at_us and spans.has_any(keys):
                spans.has_changed, spans.bounds = True, []

    def note_lost_batch(self) -> None:
        """A scan may have missed a record whose removal was in that batch."""
        self.by_id = {}

    def tick(self) -> None:
        for spans in self.by_id.values():
            spans.ticks_left -= 1
        self.by_id = {check_id: spans for check_id, spans in self.by_id.items() if spans.ticks_left > 0}
