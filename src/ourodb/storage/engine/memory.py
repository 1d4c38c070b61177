"""A store in memory: for tests, for the simulator, and for small virtual tables."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from weakref import ref

from ourodb.base.ports import DiskRoom, Later, Pairs, Store, Write, get_each
from ourodb.errors import OuroError


class _Family:
    """One ordered map: a dict beside a sorted list of its keys.

    Attributes:
        scans: the open scans, which copy their remainder before the map changes.
    """

    __slots__ = ("keys", "scans", "values")

    def __init__(self) -> None:
        self.keys: list[bytes] = []
        self.values: dict[bytes, bytes] = {}
        self.scans: set[ref[_Scan]] = set()

    def before_change(self) -> None:
        while self.scans:
            scan = self.scans.pop()()
            if scan is not None:
                scan.take_rest()


class _Scan(Iterator[tuple[bytes, bytes]]):
    """A family's keys and values at the positions of a range, as they were when the scan began: most scans end after
    a few pairs, so none is copied unless the family changes meanwhile.
    """

    __slots__ = ("__weakref__", "_family", "_positions", "_rest")

    def __init__(self, family: _Family, positions: range) -> None:
        self._family = family
        self._positions = iter(positions)
        self._rest: Pairs | None = None
        family.scans.add(ref(self, family.scans.discard))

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
    """Implements ``ports.FrozenStore``: the live store, overlaid with the old values of keys changed since.

    A node may keep a thousand snapshots. So a write saves its old value only in the newest, and the others look there.

    Attributes:
        before: the old values, by family and key, of what changed until the next snapshot was taken.
        later: that snapshot.
    """

    __slots__ = ("__weakref__", "_store", "before", "later")

    def __init__(self, store: MemoryStore) -> None:
        self._store = store
        self.before: dict[tuple[int, bytes], bytes | None] = {}
        self.later: _Frozen | None = None

    def get(self, family: int, key: bytes) -> bytes | None:
        for before in self._changes():
            if (family, key) in before:
                return before[family, key]
        return self._store.value(family, key)

    def scan(self, family: int, start: bytes, end: bytes, *, reverse: bool = False) -> Pairs:
        present = MemoryStore.scan(self._store, family, start, end, reverse=reverse)
        changed: dict[bytes, bytes | None] = {}
        for before in self._changes():
            for (its_family, key), value in before.items():
                if its_family == family:
                    changed.setdefault(key, value)
        return overlaid(present, changed, start, end, reverse)

    def _changes(self) -> Iterator[dict[tuple[int, bytes], bytes | None]]:
        frozen: _Frozen | None = self
        while frozen is not None:
            yield frozen.before
            frozen = frozen.later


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
    """Implements ``ports.Store``; nothing survives the object. Copy it only while no snapshot or scan of it is open."""

    is_held_up = False
    space = DiskRoom.AMPLE
    read_only: str | None = None

    def __init__(self) -> None:
        self._families: defaultdict[int, _Family] = defaultdict(_Family)
        self._newest: Callable[[], _Frozen | None] = lambda: None
        """A weak reference to the newest snapshot, which the older ones keep alive."""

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
        frozen, older = _Frozen(self), self._newest()
        if older is not None:
            older.later = frozen
        self._newest = ref(frozen)
        return frozen

    def apply(self, writes: Iterable[Write]) -> None:
        frozen = self._newest()
        for family, key, value in writes:
            chosen = self._families[family]
            if chosen.scans:
                chosen.before_change()
            if frozen is not None:
                frozen.before.setdefault((family, key), chosen.values.get(key))
            if value is None:
                if chosen.values.pop(key, None) is not None:
                    del chosen.keys[bisect_left(chosen.keys, key)]
            else:
                if key not in chosen.values:
                    insort(chosen.keys, key)
                chosen.values[key] = value

    def apply_from_reserve(self, writes: Iterable[Write]) -> None:
        self.apply(writes)

    def batch(self) -> GatheredBatch:
        return GatheredBatch(self)

    def delete_range(self, family: int, start: bytes, end: bytes) -> None:
        chosen = self._families[family]
        chosen.before_change()
        low = bisect_left(chosen.keys, start)
        high = bisect_left(chosen.keys, end)
        frozen = self._newest()
        for key in chosen.keys[low:high]:
            value = chosen.values.pop(key)
            if frozen is not None:
                frozen.before.setdefault((family, key), value)
        del chosen.keys[low:high]

    def make_room(self, family: int, start: bytes, end: bytes) -> None:
        """Do nothing: deleted keys take no memory."""

    def note_garbage(self, family: int, start: bytes, end: bytes, dead_bytes: int) -> None:
        """Do nothing, as in ``make_room``."""

    def settle(self) -> None:
        """Do nothing: ``apply`` writes at once."""

    def follow_batches(self, ended: Callable[[OuroError | None], None]) -> None:
        """Do nothing: this store has no batches."""

    def sync(self, done: Callable[[Exception | None], None]) -> None:
        done(None)

    def sync_now(self) -> None:
        """Do nothing: this store has no disk."""
