"""Keeps the old values of rows, for reads as of a time in keyspaces with leaders.

DATA holds only the current rows. Each change also writes every changed key's previous value to the family PAST, under
``u32 keyspace | u64 start, u32 length of a period | key | u64 time of the change``; times in microseconds, the length
in seconds. A key's value as of a time is that of its first entry after that time, or else its current value.
``PastStore`` presents this as a store, so all code that reads rows can read the past. Only PostgreSQL's keys need a
further step, since their large pieces keep old values in groups (``past_groups``).

If one key is a prefix of another, the longer continues with a byte above zero, while times start with a zero. So all
changes of a key are contiguous.

Old values are deleted a whole period at a time, without being read. The retention spans only a few periods, so a read
searches few. While a snapshot holds the history back, new periods grow with its age for the same reason.
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Final

from ourodb.base.ports import MICROS, Later, Store, Write, value_of
from ourodb.base.timeline import NO_STEPS, Timeline
from ourodb.errors import StoreError
from ourodb.storage.engine.families import DATA, METADATA, PAST, PAST_SINCE
from ourodb.storage.records.keys import RANGE_TOMBSTONE
from ourodb.storage.records.mutation import Mutation

PERIODS: Final = 8
"""The number of periods in the retention."""

NOT_HELD_US: Final = 1 << 62

GROUPS: Final = b"\xff\xff\xff\xfd"
"""In place of a table: the entry has the old values of many keys (``past_groups``)."""

_PERIOD: Final = struct.Struct(">IQI")
PERIOD_BYTES: Final[int] = _PERIOD.size
_TIME: Final = struct.Struct(">Q")
_time: Final = _TIME.pack
STEPS_MAX: Final = 8
"""How many changes of one key a scan steps over before it seeks past them."""

LOOKED_AT_MAX: Final = 1_000
"""The most changes that are read to decide whether a tombstone is still needed."""

_MISSING: Final = object()
_AFTER_ALL: Final = b"\x01"
"""Sorts after all changes of a key, whose times start with a zero."""
_NO_PERIOD: Final = (0, 0, b"")

Period = tuple[int, int]
"""(start in microseconds, length in seconds)."""

Entry = tuple[bytes, int, bytes]
"""(key, time of a change, value before it as it is stored)."""


def past_key(number: int) -> bytes:
    """Return the METADATA key for the time since which a range's old values are known."""
    return PAST_SINCE + number.to_bytes(4, "big")


def known_since(store: Store, number: int, since_us: int) -> int:
    """Return the time since which a range's old values are known; store ``since_us`` if there is none yet."""
    key = past_key(number)
    found = value_of(store, METADATA, key)
    if found is None:
        store.apply(((METADATA, key, _time(since_us)),))
        return since_us
    (noted,) = _TIME.unpack(found)
    return int(noted)


def merge_known_since(store: Store, number: int, absorbed: int, sealed_us: int) -> int:
    """Store and return ``known_since`` of a range that has absorbed another, which was sealed at this time."""
    since_us = max(known_since(store, number, sealed_us), known_since(store, absorbed, sealed_us))
    store.apply(((METADATA, past_key(number), _time(since_us)),))
    return since_us


def split_at_range_tombstones(mutations: Sequence[Mutation]) -> Sequence[Sequence[Mutation]]:
    """Group mutations to apply, singly if any has a range tombstone: a read may ask for the state between two."""
    for mutation in mutations:
        for suffix, _ in mutation.writes:
            if suffix[0] == RANGE_TOMBSTONE:
                return [(each,) for each in mutations]
    return (mutations,)


def changes_between(first: bytes, last: bytes, keyspace: int, at_us: int) -> tuple[bytes, bytes] | None:
    """Return bounds [start, end) of the keys whose changes after a moment may lie between two keys of PAST.

    None: no such change of this keyspace does. ``first`` and ``last`` may also be the bounds of deleted periods.
    """
    if last < _prefix(keyspace) or first >= _prefix(keyspace + 1):
        return None
    size = _PERIOD.size
    if min(len(first), len(last)) <= size + _TIME.size or first[:size] != last[:size]:
        return b"", b"\xff" * 5
    _, start_us, length_s = _PERIOD.unpack_from(first)
    if start_us + length_s * MICROS <= at_us:
        return None
    if last.startswith(GROUPS, size):
        return _groups_between(first[size:], last[size:], at_us)
    return first[size : -_TIME.size], last[size : -_TIME.size] + b"\x00"


def _groups_between(first: bytes, last: bytes, at_us: int) -> tuple[bytes, bytes] | None:
    """Groups lie in the order of their spaces and times, after all single entries of their period."""
    # Up to the end of a position's escaped bytes, a space begins as its keys do.
    low, high = [name[len(GROUPS) : max(name.find(b"\x00\x01", 9), 0)] for name in (first, last)]
    if not first.startswith(GROUPS) or not high:
        return b"", b"\xff" * 5
    if low == high and last[-_TIME.size :] <= _time(at_us):
        return None
    return low, (int.from_bytes(high, "big") + 1).to_bytes(len(high), "big")


class Past:
    """The old values of one keyspace.

    Attributes:
        kept_s: the least time for which old values are kept.
        forgotten_us: old values up to this time may have been deleted.
        spoiled_us: the rows as of an earlier time can be read, but may be no state that the keyspace ever had.
        timeline: converts the node's time to the timestamps of changes.
        schema_us: the time of the keyspace's last schema change, which all new changes of rows follow.
        emptied_us: that of the last one that truncated, dropped or replaced a table.
        incomplete: by range, a test for the positions whose old values are still being fetched.
    """

    def __init__(self, store: Store, keyspace: int, kept_s: int) -> None:
        """
        Args:
            keyspace: a number that no other keyspace has.
        """
        self.kept_s = kept_s
        self._held_us = NOT_HELD_US
        self._period_factor = 1
        self._store = store
        self._keyspace = keyspace
        self._periods: list[Period] = sorted(self._find_periods())
        self._latest_us = max((start + length_s * MICROS for start, length_s in self._periods), default=0)
        """Nothing was changed later."""
        self._now = _NO_PERIOD
        """The period of the last change: its start, its end and the prefix of its keys."""
        self._forgotten_key = b"past-forgotten/" + _prefix(keyspace)
        self.forgotten_us = int.from_bytes(value_of(store, METADATA, self._forgotten_key) or b"", "big")
        self._spoiled_key = b"past-spoiled/" + _prefix(keyspace)
        self.spoiled_us = int.from_bytes(value_of(store, METADATA, self._spoiled_key) or b"", "big")
        self.timeline: Timeline = NO_STEPS
        self.schema_us = 0
        self.emptied_us = 0
        self.incomplete: dict[int, Callable[[bytes], bool]] = {}

    @property
    def bounds(self) -> tuple[bytes, bytes]:
        """The keyspace's keys [start, end) in PAST."""
        return _prefix(self._keyspace), _prefix(self._keyspace + 1)

    def before(self, key: bytes, value: bytes | None, at_us: int) -> Write:
        """Return the write that records a key's value before a change."""
        name = b"%b%b%b" % (self.period_for(at_us), key, _time(at_us))
        return PAST, name, b"" if value is None else b"\x01" + value

    def period_for(self, at_us: int) -> bytes:
        """Note a change at a time, and return the prefix of its old values."""
        start, end, prefix = self._now
        if not start <= at_us < end:
            prefix = self._begin(at_us)
        if at_us > self._latest_us:
            self._latest_us = at_us
        return prefix

    def keep(self, kept_s: int) -> None:
        """Set the retention."""
        if kept_s != self.kept_s:
            self.kept_s = kept_s
            self._now = _NO_PERIOD

    def hold(self, since_us: int, age_s: int) -> None:
        """Keep the old values after a time, whatever the retention, for a snapshot of this age."""
        self._held_us = since_us
        # A period is deleted whole, so a longer one than the retention would keep its disk space for too long.
        factor = min(1 << (max(age_s // self.kept_s, 1).bit_length() - 1), PERIODS)
        if factor != self._period_factor:
            self._period_factor, self._now = factor, _NO_PERIOD

    def needed_since_us(self, now_us: int) -> int:
        """Return the earliest moment that the retention or a snapshot asks for."""
        return min(self.retained_since_us(now_us), self._held_us)

    def retained_since_us(self, now_us: int) -> int:
        """Return the earliest moment that the retention asks for."""
        return self.timeline.timestamp_ago(now_us, self.kept_s * MICROS)

    def _begin(self, at_us: int) -> bytes:
        """Switch to the period of a change, creating it if needed; return the prefix of its keys."""
        length_s = self._period_s * self._period_factor
        start = at_us - at_us % (length_s * MICROS)
        if (start, length_s) not in self._periods:
            self._periods.append((start, length_s))
            self._periods.sort()
        prefix = _PERIOD.pack(self._keyspace, start, length_s)
        self._now = start, start + length_s * MICROS, prefix
        return prefix

    def at(self, at_us: int) -> PastStore:
        """The rows as of a moment."""
        return PastStore(self._store, self, at_us)

    def since(self, at_us: int) -> list[bytes]:
        """Return the key prefixes of the periods that may hold changes after this time."""
        if at_us >= self._latest_us:
            return []
        return [
            _PERIOD.pack(self._keyspace, start, length_s)
            for start, length_s in self._periods
            if start + length_s * MICROS > at_us
        ]

    def around(self, at_us: int) -> list[bytes]:
        """The same for the changes at a time. Periods overlap if their length has changed."""
        return [
            _PERIOD.pack(self._keyspace, start, length_s)
            for start, length_s in self._periods
            if start <= at_us < start + length_s * MICROS
        ]

    @property
    def _period_s(self) -> int:
        return max(self.kept_s // PERIODS, 1)

    def purged_up_to(self, now_s: int) -> int:
        """Return the second as of which the purge may work, since no read can ask for an earlier state.

        Args:
            now_s: this node's time, seconds.
        """
        # One period of slack, as for old values, so that a read that began just in time can finish.
        until_us = self.needed_since_us(now_s * MICROS) - self._period_s * MICROS
        if until_us > self.forgotten_us:
            self.forget_up_to(until_us)
        # What was deleted within that very second may be asked for.
        return min(self.forgotten_us // MICROS, now_s) - 1

    def has_values(self, start: bytes, end: bytes) -> bool:
        """Whether reads may still need old values in [start, end); also True if the check takes too long."""
        for prefix in self.since(self.forgotten_us):
            found = self._store.scan(PAST, prefix + start, prefix + end)
            for steps, (name, value) in enumerate(found, 1):
                if steps == LOOKED_AT_MAX:
                    return True
                if value and _TIME.unpack_from(name, len(name) - _TIME.size)[0] > self.forgotten_us:
                    return True
        return False

    def forget_up_to(self, until_us: int) -> None:
        """Record that the rows as of an earlier time aren't known any more; before any of them is deleted."""
        self.forgotten_us = max(self.forgotten_us, until_us)
        self._store.apply(((METADATA, self._forgotten_key, _time(self.forgotten_us)),))

    def spoil(self, until_us: int) -> None:
        """Record that changes were lost up to a time, or were made then with earlier timestamps."""
        self.spoiled_us = max(self.spoiled_us, until_us)
        self._store.apply(((METADATA, self._spoiled_key, _time(self.spoiled_us)),))

    def forget(self, now_us: int) -> None:
        """Delete the periods that are past the retention, and that no snapshot needs."""
        for period in list(self._periods):
            start, length_s = period
            if start + length_s * MICROS < self.needed_since_us(now_us):
                self.forget_up_to(start + length_s * MICROS)
                prefix = _PERIOD.pack(self._keyspace, *period)
                self._delete(prefix, _PERIOD.pack(self._keyspace, start, length_s + 1))
                self._periods.remove(period)
                self._now = _NO_PERIOD

    def drop(self) -> None:
        """Delete everything, since the keyspace is gone."""
        self._delete(*self.bounds)
        self._store.apply(((METADATA, self._forgotten_key, None), (METADATA, self._spoiled_key, None)))
        self._periods.clear()
        self._now = _NO_PERIOD

    def drop_table(self, incarnation: int) -> None:
        """Delete the old values of a table whose rows are deleted."""
        for period in self._periods:
            for kind in (b"", GROUPS):
                prefix = _PERIOD.pack(self._keyspace, *period) + kind
                self._delete(prefix + _prefix(incarnation), prefix + _prefix(incarnation + 1))

    def drop_span(self, start: bytes, end: bytes) -> None:
        """Delete the old values of the keys in [start, end), whose rows are deleted. Groups go with their period."""
        for low, high in self.runs_of(start, end):
            self._delete(low, high)

    def runs_of(self, start: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        """Where PAST has the single old values of the keys in [start, end): one run in each period."""
        prefixes = [_PERIOD.pack(self._keyspace, *period) for period in self._periods]
        return [(prefix + start + _time(0), prefix + end + _time(0)) for prefix in prefixes]

    def _delete(self, start: bytes, end: bytes) -> None:
        self._store.delete_range(PAST, start, end)

    def _find_periods(self) -> Iterator[Period]:
        start, end = self.bounds
        while (found := next(self._store.scan(PAST, start, end), None)) is not None:
            _, start_us, length_s = _PERIOD.unpack_from(found[0])
            yield start_us, length_s
            start = _PERIOD.pack(self._keyspace, start_us, length_s + 1)


def _prefix(keyspace: int) -> bytes:
    return keyspace.to_bytes(4, "big")


class PastStore:
    """Rows as of a moment. Implements what reads of ``Store`` need, for the family DATA."""

    __slots__ = ("_at_us", "_past", "_store")

    def __init__(self, store: Store, past: Past, at_us: int) -> None:
        self._store = store
        self._past = past
        self._at_us = at_us

    def get(self, family: int, key: bytes) -> bytes | None | Later:
        """See ``Store``."""
        found = self._before(key)
        return self._store.get(family, key) if found is _MISSING else found  # type: ignore[return-value]

    def fetch(self, family: int, key: bytes, done: Callable[[bytes | None | Exception], None]) -> None:
        """See ``Store``."""

        def fetched(value: bytes | None | Exception) -> None:
            # It may have been changed while it was read.
            found = self._before(key)
            done(value if found is _MISSING else found)  # type: ignore[arg-type]

        self._store.fetch(family, key, fetched)

    def scan(
        self, family: int, start: bytes, end: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """See ``Store``."""
        # Open the scan of the present first, so that every change before it is found in PAST.
        present = self._store.scan(family, start, end, reverse=reverse)
        if family != DATA:
            return present
        changes = [
            _Changes(self._store, prefix, self._at_us, start, end, reverse=reverse)
            for prefix in self._past.since(self._at_us)
        ]
        return _merged(present, changes, reverse=reverse) if changes else present

    def apply(self, writes: Iterable[Write]) -> None:
        """Refuse: the past is read-only."""
        raise StoreError("rows as of a moment can't be changed")

    def _before(self, key: bytes) -> object:
        """Return the key's old value, or ``_MISSING`` if it hasn't changed since."""
        found = [
            first
            for prefix in self._past.since(self._at_us)
            if (first := _first_after(self._store, prefix + key, self._at_us)) is not None
        ]
        if not found:
            return _MISSING
        _, value = min(found)
        return value[1:] if value else None


def _first_after(store: Store, name: bytes, at_us: int) -> tuple[int, bytes] | None:
    """Return a key's first change after a time within one period: (its time, the old value as stored)."""
    for found, value in store.scan(PAST, name + _time(at_us + 1), name + _AFTER_ALL):
        return _TIME.unpack_from(found, len(name))[0], value
    return None


class _Changes:
    """Iterates over the keys of a range that changed after a time within one period, in the order of a scan.

    It reads no further than it is asked to, since any number of changes may be from before that time.
    """

    __slots__ = (
        "_at_us",
        "_end",
        "_entry",
        "_high",
        "_low",
        "_names",
        "_prefix",
        "_reverse",
        "_start",
        "_store",
    )

    def __init__(
        self, store: Store, prefix: bytes, at_us: int, start: bytes, end: bytes, *, reverse: bool
    ) -> None:
        self._store = store
        self._prefix = prefix
        self._at_us = at_us
        self._start = start
        self._end = end
        self._reverse = reverse
        # Changes of one key may lie on the other side of a bound that is this key and a zero.
        self._low = prefix + start
        self._high = prefix + (end[:-1] + _AFTER_ALL if end.endswith(b"\x00") else end)
        self._entry: Entry | None = None
        """The next entry."""
        self._seek(self._low, self._high)

    @property
    def next_key(self) -> bytes | None:
        """The next key that may have changed, in the order of the scan."""
        return None if self._entry is None else self._entry[0]

    def reaches(self, key: bytes) -> bool:
        """Whether a change may remain at or before this key, in the order of the scan."""
        entry = self._entry
        return entry is not None and (entry[0] >= key if self._reverse else entry[0] <= key)

    def up_to(self, key: bytes | None) -> Iterator[Entry]:
        """Yield the first change of each key up to and including ``key``; None: of all remaining keys."""
        while self._entry is not None and (key is None or self.reaches(key)):
            changed = self._entry[0]
            first = self._last_to_first(changed) if self._reverse else self._first(changed)
            if first is not None and self._start <= changed < self._end:
                yield first

    def _seek(self, low: bytes, high: bytes) -> None:
        self._names = self._store.scan(PAST, low, high, reverse=self._reverse)
        self._step()

    def _step(self) -> None:
        found = next(self._names, None)
        if found is None:
            self._entry = None
        else:
            name, value = found
            at = len(name) - _TIME.size
            self._entry = name[len(self._prefix) : at], _TIME.unpack_from(name, at)[0], value

    def _first(self, key: bytes) -> Entry | None:
        """The first change of a key after the moment, in a scan that goes forward; goes on to the next key."""
        first: Entry | None = None
        steps = 0
        while (entry := self._entry) is not None and entry[0] == key:
            if first is None and entry[1] > self._at_us:
                first = entry
            steps += 1
            if steps % STEPS_MAX:
                self._step()
            else:
                rest = _time(self._at_us + 1) if first is None else _AFTER_ALL
                self._seek(self._prefix + key + rest, self._high)
        return first

    def _last_to_first(self, key: bytes) -> Entry | None:
        """The same in a scan that goes backward, and meets the last change first."""
        first: Entry | None = None
        steps = 0
        while (entry := self._entry) is not None and entry[0] == key:
            if entry[1] > self._at_us:
                first = entry
            steps += 1
            if steps < STEPS_MAX:
                self._step()
                continue
            name = self._prefix + key
            if entry[1] > self._at_us and (found := _first_after(self._store, name, self._at_us)) is not None:
                first = key, *found
            self._seek(self._low, name + b"\x00")
        return first


def _merged(
    present: Iterator[tuple[bytes, bytes]], changes: Sequence[_Changes], *, reverse: bool
) -> Iterator[tuple[bytes, bytes]]:
    """Yield the current pairs with old values in place of the changed ones, in the order of the scan."""
    nearest = _nearest(changes, reverse=reverse)
    for key, value in present:
        is_changed = False
        if nearest is not None and (nearest >= key if reverse else nearest <= key):
            for changed, _, before in _up_to(key, changes, reverse=reverse):
                is_changed = changed == key
                if before:
                    yield changed, before[1:]
            nearest = _nearest(changes, reverse=reverse)
        if not is_changed:
            yield key, value
    for changed, _, before in _up_to(None, changes, reverse=reverse):
        if before:
            yield changed, before[1:]


def _nearest(changes: Sequence[_Changes], *, reverse: bool) -> bytes | None:
    """The next key that may have changed in any period; None if there is none."""
    keys = [key for each in changes if (key := each.next_key) is not None]
    return None if not keys else max(keys) if reverse else min(keys)


def _up_to(key: bytes | None, changes: Sequence[_Changes], *, reverse: bool) -> Iterator[Entry]:
    """``_Changes.up_to`` over all periods."""
    if len(changes) == 1:
        return changes[0].up_to(key)
    entries = heapq.merge(*[each.up_to(key) for each in changes], key=itemgetter(0), reverse=reverse)
    return (min(of_key, key=itemgetter(1)) for _, of_key in groupby(entries, itemgetter(0)))
