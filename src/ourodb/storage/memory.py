"""A store in memory: for tests, for the simulator, and for small virtual tables."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from weakref import WeakSet

from ourodb.errors import OuroError
from ourodb.ports import Later, Pairs, Store, Write, get_each


class _Family:
    """One ordered map: a dict beside a sorted list of its keys.

    Attributes:
        scans: the open scans, which copy their remainder before the map changes; None before the first.
    """

    __slots__ = ("keys", "scans", "values")

    def __init__(self) -> None:
        self.keys: list[bytes] = []
        self.values: dict[bytes, bytes] = {}
        self.scans: WeakSet[_Scan] | None = None

    def before_change(self) -> None:
        if self.scans:
            for scan in list(self.scans):
                scan.take_rest()
            self.scans.clear()


class _Scan(Iterator[tuple[bytes, bytes]]):
    """A family's keys and values at the positions of a range, as they were when the scan began: most scans end after
    a few pairs, so none is copied unless the family changes meanwhile.
    """

    __slots__ = ("__weakref__", "_family", "_positions", "_rest")

    def __init__(self, family: _Family, positions: range) -> None:
        self._family = family
        self._positions = iter(positions)
        self._rest: Pairs | None = None
        if family.scans is None:
            family.scans = WeakSet()
        family.scans.add(self)

    def __next__(self) -> tuple[bytes, bytes]:
        if self._rest is not None:
            return next(self._rest)
        key = self._family.keys[next(self._positions)]
        return key, self._family.values[key]

    def take_rest(self) -> None:
        keys, values = self._family.keys, self._family.values
        self._rest = iter([(keys[position], values[keys[position]]) for position in self._positions])


def overlaid(
    stored: Pairs, changed: Mapping[bytes, bytes | None], start: bytes, end: bytes, reverse: bool
) -> Pairs:
    """Return a scan of [start, end) with these changes, as they are now, applied over it; None deletes."""
    keys = sorted((key for key in changed if start <= key < end), reverse=reverse)
    return _merged(stored, [(key, changed[key]) for key in keys], reverse) if keys else stored


def _merged(stored: Pairs, others: Sequence[tuple[bytes, bytes | None]], reverse: bool) -> Pairs:
    at = 0
    for key, value in stored:
        while at < len(others) and (others[at][0] > key if reverse else others[at][0] < key):
            other_key, other = others[at]
            at += 1
            if other is not None:
                yield other_key, other
        if at < len(others) and others[at][0] == key:
            other = others[at][1]
            at += 1
            if other is not None:
                yield key, other
        else:
            yield key, value
    for key, last in others[at:]:
        if last is not None:
            yield key, last


class _Frozen:
    """Implements ``ports.FrozenStore``: the live store, overlaid with the old values of keys changed since."""

    __slots__ = ("__weakref__", "_before", "_store")

    def __init__(self, store: MemoryStore) -> None:
        self._store = store
        self._before: defaultdict[int, dict[bytes, bytes | None]] = defaultdict(dict)

    def note(self, family: int, key: bytes, value: bytes | None) -> None:
        """Save a key's value before it changes."""
        self._before[family].setdefault(key, value)

    def get(self, family: int, key: bytes) -> bytes | None:
        before = self._before[family]
        return before[key] if key in before else self._store.value(family, key)

    def scan(self, family: int, start: bytes, end: bytes, *, reverse: bool = False) -> Pairs:
        present = MemoryStore.scan(self._store, family, start, end, reverse=reverse)
        return overlaid(present, self._before[family], start, end, reverse)


class GatheredBatch:
    """Implements ``ports.Batch`` for stores to which one large ``apply`` costs no more than that."""

    __slots__ = ("_store", "_writes")

    def __init__(self, store: Store) -> None:
        self._store = store
        self._writes: list[Write] = []

    def add(self, writes: Iterable[Write]) -> None:
        self._writes.extend(writes)

    def write(self) -> None:
        self._store.apply(self._writes)


class MemoryStore:
    """Implements ``ports.Store``; nothing survives the object."""

    is_held_up = False

    def __init__(self) -> None:
        self._families: defaultdict[int, _Family] = defaultdict(_Family)
        self._frozen: WeakSet[_Frozen] | None = None
        """The snapshots that need the old values of changing keys; None before the first."""

    def get(self, family: int, key: bytes) -> bytes | None | Later:
        return self._families[family].values.get(key)

    def get_all(self, family: int, keys: list[bytes], bytes_max: int) -> list[bytes | None | Later]:
        return get_each(self, family, keys, bytes_max)

    def fetch(self, family: int, key: bytes, done: Callable[[bytes | None | Exception], None]) -> None:
        done(self._families[family].values.get(key))

    def scan(self, family: int, start: bytes, end: bytes, *, reverse: bool = False) -> Pairs:
        chosen = self._families[family]
        low = bisect_left(chosen.keys, start)
        high = bisect_left(chosen.keys, end)
        return _Scan(chosen, range(high - 1, low - 1, -1) if reverse else range(low, high))

    def value(self, family: int, key: bytes) -> bytes | None:
        """Return a key's value at once, even if a subclass simulates a slow store."""
        return self._families[family].values.get(key)

    def frozen(self) -> _Frozen:
        frozen = _Frozen(self)
        if self._frozen is None:
            self._frozen = WeakSet()
        self._frozen.add(frozen)
        return frozen

    def _before_change(self, family: int, keys: Iterable[bytes]) -> None:
        for frozen in self._frozen or ():
            for key in keys:
                frozen.note(family, key, self.value(family, key))

    def apply(self, writes: Iterable[Write]) -> None:
        for family, key, value in writes:
            chosen = self._families[family]
            chosen.before_change()
            if self._frozen:
                self._before_change(family, (key,))
            if value is None:
                if chosen.values.pop(key, None) is not None:
                    del chosen.keys[bisect_left(chosen.keys, key)]
            else:
                if key not in chosen.values:
                    insort(chosen.keys, key)
                chosen.values[key] = value

    def batch(self) -> GatheredBatch:
        return GatheredBatch(self)

    def delete_range(self, family: int, start: bytes, end: bytes) -> None:
        chosen = self._families[family]
        chosen.before_change()
        low = bisect_left(chosen.keys, start)
        high = bisect_left(chosen.keys, end)
        self._before_change(family, chosen.keys[low:high])
        for key in chosen.keys[low:high]:
            del chosen.values[key]
        del chosen.keys[low:high]

    def make_room(self, family: int, start: bytes, end: bytes) -> None:
        """Do nothing: deleted keys take no memory."""

    def settle(self) -> None:
        """Do nothing: ``apply`` writes at once."""

    def follow_batches(self, ended: Callable[[OuroError | None], None]) -> None:
        """Do nothing: this store has no batches."""

    def sync(self, done: Callable[[Exception | None], None]) -> None:
        done(None)
