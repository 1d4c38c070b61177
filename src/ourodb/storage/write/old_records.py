"""Finds the records that PostgreSQL's keys had at a moment, beside a read of their present records.

A key that has changed since the moment has its old record in any of the later periods of the history (``past``), or in
a group (``past_groups``). A seek in each period costs many times the key's own read. But a read's keys mostly come in
order, and so do a period's entries. So each period gets a cursor, which follows the keys.

The present records drive the search, since the history alone doesn't show which keys have changed: a new key has no
entry, and only the time in a record leads to its group.
"""

from __future__ import annotations

from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Pairs, Store
from ourodb.storage.engine.families import PAST
from ourodb.storage.write.past import GROUPS, Past
from ourodb.storage.write.past_groups import EarlierRecords

_TIME_BYTES: Final = 8
_AFTER_CHANGES: Final = b"\x01"
"""Sorts after all changes of a key, whose times start with a zero."""
_PAUSE_KEYS_MAX: Final = 64

_Entry = tuple[bytes, bytes]
"""A name in PAST, and the old value as it is stored."""


class OldRecords:
    """Takes present records back to one moment. It is valid only while the store doesn't change.

    Keys may come in any order. They are cheapest if they ascend, or with ``is_backward`` descend.
    """

    __slots__ = ("_cursors", "_earlier", "_entry_work")

    def __init__(self, store: Store, past: Past, at_us: int, is_backward: bool) -> None:
        self._cursors = [_PeriodCursor(store, period, at_us, is_backward) for period in past.since(at_us)]
        self._earlier = EarlierRecords(store, past, at_us)
        self._entry_work = 0

    @property
    def group_work(self) -> int:
        """What the groups have cost so far, in keys of a scan."""
        return self._earlier.work

    @property
    def work(self) -> int:
        """The same for groups and single entries together."""
        return self._earlier.work + self._entry_work

    def find(self, key: bytes, present: bytes) -> bytes | None:
        """Return the record that a stored key had at the moment, or None. ``present`` is from after the moment."""
        first: _Entry | None = None
        work = 0
        # Periods overlap if their length has changed, so any of them may have the first change.
        for cursor in self._cursors:
            entry = cursor.first_change(key)
            work = max(work, cursor.work)
            if entry is not None and (first is None or entry[0][-_TIME_BYTES:] < first[0][-_TIME_BYTES:]):
                first = entry
        self._entry_work += work
        return self._earlier.take_back(key, present if first is None else first[1][1:] or None)


class _PeriodCursor:
    """Walks over the single entries of one period.

    Any number of entries may lie between two keys: those of other keys, and the changes from before the moment. So the
    cursor takes a few steps at most, and then seeks. While its steps keep failing, it only seeks for ever more keys.

    Attributes:
        work: what the last key has cost, in keys of a scan.
    """

    __slots__ = (
        "_entries", "_entry", "_is_backward", "_last_key", "_later", "_next_pause", "_pause", "_period", "_store",
        "work",
    )  # fmt: skip

    def __init__(self, store: Store, period: bytes, at_us: int, is_backward: bool) -> None:
        self.work = 0
        self._store = store
        self._period = period
        self._later = (at_us + 1).to_bytes(_TIME_BYTES, "big")
        self._is_backward = is_backward
        self._entries: Pairs | None = None
        """The open scan, if there is one."""
        self._entry: _Entry | None = None
        """The first entry that the open scan hasn't passed; None at its end."""
        self._last_key = b""
        self._pause = 1
        """So many keys get a seek of their own before a scan is opened. Most reads meet only one changed key."""
        self._next_pause = 0

    def first_change(self, key: bytes) -> _Entry | None:
        """Return the entry of the key's first change after the moment, if this period has one."""
        is_in_order = key < self._last_key if self._is_backward else key > self._last_key
        self._last_key = key
        self.work = 0
        if not is_in_order:
            self._entries = None
        if self._entries is not None and self._entry is None:
            return None
        name = self._period + key
        low, high = name + self._later, name + _AFTER_CHANGES
        if self._entries is None:
            self.work = limits.GATEWAY_OLD_VALUE_KEYS
            if self._pause or not is_in_order:
                self._pause = max(self._pause - 1, 0)
                return self._seek(low, high)
            self._open(low, high)
        return self._walk_backward(low, high) if self._is_backward else self._walk_forward(low, high)

    def _seek(self, low: bytes, high: bytes) -> _Entry | None:
        return next(self._store.scan(PAST, low, high), None)

    def _open(self, low: bytes, high: bytes) -> None:
        if self._is_backward:
            self._entries = self._store.scan(PAST, self._period, high, reverse=True)
        else:
            self._entries = self._store.scan(PAST, low, self._period + GROUPS)
        self._entry = next(self._entries, None)

    def _walk_forward(self, low: bytes, high: bytes) -> _Entry | None:
        steps = 0
        while self._entry is not None and self._entry[0] < low:
            if steps == limits.PAST_STEPS_MAX:
                return self._give_up(low, high)
            self._step()
            steps += 1
        self._note_steps(steps)
        return self._entry if self._entry is not None and self._entry[0] < high else None

    def _walk_backward(self, low: bytes, high: bytes) -> _Entry | None:
        """The scan meets a key's last change first, so it has to pass all changes after the moment."""
        first: _Entry | None = None
        steps = 0
        while self._entry is not None and self._entry[0] >= low:
            if steps == limits.PAST_STEPS_MAX:
                return self._give_up(low, high)
            if self._entry[0] < high:
                first = self._entry
            self._step()
            steps += 1
        self._note_steps(steps)
        return first

    def _step(self) -> None:
        assert self._entries is not None
        self._entry = next(self._entries, None)

    def _note_steps(self, steps: int) -> None:
        """Note that steps have reached a key. Only a key that needed no seek shows that the scan pays."""
        if not self.work:
            self._next_pause = 0
            self.work = min(steps, limits.GATEWAY_OLD_VALUE_KEYS)

    def _give_up(self, low: bytes, high: bytes) -> _Entry | None:
        self._entries, self._pause = None, self._next_pause
        self._next_pause = min(2 * self._next_pause + 1, _PAUSE_KEYS_MAX)
        self.work = limits.GATEWAY_OLD_VALUE_KEYS
        return self._seek(low, high)
