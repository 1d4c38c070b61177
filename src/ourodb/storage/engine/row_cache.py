"""The records that were read lately, in a dict in front of the engine: a hit costs a fraction of the engine's get.

The cache says what the engine has, including that it has nothing under a key. Writes that wait for the end of the pass
lie over it, and reach it only once the engine has taken them, so a lost batch leaves no trace. Reads and writes bring
keys in, but into a full cache only small writes do. Any write replaces the record of a key that is there.

A hit changes nothing, and the oldest keys leave first. A full cache admits only one of several keys that it is offered.
So a key that is read often soon gets in, and reads that spread over far more keys than fit pay for few evictions.

Slices have a part of their own (``slice_cache``), which may grow to half of the memory that no waiting caller needs.

Only the loop's thread uses it.

Source: Qureshi et al. 2007, "Adaptive insertion policies for high performance caching" (bimodal insertion).
"""

from __future__ import annotations

from itertools import compress
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import LATER, Later
from ourodb.storage.engine.slice_cache import ADMITS_ONE_IN, SliceCache

ENTRY_BYTES: Final = 160
"""What CPython needs beside the bytes of key and record: two objects, and their place in a partly empty dict."""

EVICTED_BYTES: Final = 256 * 1024
EVICTED_PARTS: Final = 512
"""Keys leave in groups, since a dict finds its oldest key by stepping over all that have left before. A group has
one of so many parts of the keys, and at least so many bytes."""

FORGOTTEN_KEYS_MAX: Final = 50_000
"""To forget more, one by one, would hold up the loop."""


class RowCache:
    """A bounded map of keys of the family DATA to their records.

    Attributes:
        records: None for a key that the engine doesn't have. Callers only read it, and ``clear`` replaces it.
        size_bytes: the memory that they take.
        slices: callers add to them through ``keep_slice``.
    """

    __slots__ = (
        "_absent", "_bytes_max", "_is_full", "_kept", "_kept_before", "_passed_over", "_void", "records",
        "size_bytes", "slices",
    )  # fmt: skip

    def __init__(self, bytes_max: int) -> None:
        self.records: dict[bytes, bytes | None] = {}
        self.size_bytes = 0
        self.slices = SliceCache(max(bytes_max - limits.FETCHED_BYTES_MAX, 0) // 2)
        self._absent: set[bytes] = set()
        """The keys whose record is None."""
        self._bytes_max = bytes_max
        self._is_full = False
        self._passed_over = 0
        self._void: list[dict[bytes, bytes | None]] = []
        """What was cleared. It is freed as new records come, since a million at once would hold up the loop."""
        self._kept: set[int] = set()
        self._kept_before: set[int] = set()
        """Two generations of the hashes of keys that ``keep`` got."""

    def offer(self, key: bytes, record: bytes | None) -> None:
        """Keep what the engine has returned for a key that isn't here, if that is worth it."""
        if self._is_full:
            self._passed_over += 1
            if self._passed_over < ADMITS_ONE_IN:
                return
            self._passed_over = 0
        if record is None or len(record) <= limits.CACHED_RECORD_BYTES_MAX:
            self._add(key, record)

    def keep(self, key: bytes, record: bytes | None) -> None:
        """Keep a record of any size as the newest, for a request that has waited for it and will ask again."""
        self.forget(key)
        self._add(key, record)
        if len(self._kept) == limits.FETCHED_KEYS_MAX:
            self._kept_before, self._kept = self._kept, set()
        self._kept.add(hash(key))

    def was_kept(self, key: bytes) -> bool:
        """Whether ``keep`` got this key lately, even if it has left since."""
        return hash(key) in self._kept or hash(key) in self._kept_before

    def keep_slice(self, low: bytes, high: bytes, pairs: list[tuple[bytes, bytes]]) -> None:
        """As ``SliceCache.keep``; records make room for it."""
        self.slices.keep(low, high, pairs)
        self._free(limits.CACHED_SLICE_BYTES_MAX)
        if self._excess_bytes() > 0:
            self._evict()

    def follow(self, written: dict[bytes, bytes | None]) -> None:
        """Take over what the engine has written; None deletes."""
        if self.slices.size_bytes:
            for key in written:
                self.slices.forget(key)
        records = self.records
        for key, record in written.items():
            old = records.get(key, LATER)
            length = 0 if record is None else len(record)
            if isinstance(old, Later):
                if length and (length <= limits.CACHED_WRITE_BYTES_MAX or not self._is_full):
                    self.offer(key, record)
                continue
            if length > limits.CACHED_RECORD_BYTES_MAX:
                self.forget(key)
                continue
            records[key] = record
            if record is None:
                self._absent.add(key)
            elif old is None:
                self._absent.remove(key)
            self.size_bytes += length if old is None else length - len(old)
        if self._excess_bytes() > 0:
            self._evict()

    def refresh(self, keys: list[bytes], records: list[bytes]) -> None:
        """``follow`` only the keys that are here, of a table whose slices nobody reads."""
        self.follow(dict(compress(zip(keys, records, strict=True), map(self.records.__contains__, keys))))

    def forget(self, key: bytes) -> None:
        record = self.records.pop(key, LATER)
        if not isinstance(record, Later):
            self.size_bytes -= _size(key, record)
        if record is None:
            self._absent.remove(key)

    def forget_absent(self) -> None:
        """Call it once the engine has loaded new keys. That costs less than a look-up of each."""
        if len(self._absent) > FORGOTTEN_KEYS_MAX:
            self.clear()
        for key in list(self._absent):
            self.forget(key)

    def clear(self) -> None:
        self._absent = set()
        if self.records:
            self._void.append(self.records)
            self.records = {}
        self.slices.clear()
        self.size_bytes = 0
        self._is_full = False

    def _add(self, key: bytes, record: bytes | None) -> None:
        self.records[key] = record
        if record is None:
            self._absent.add(key)
        self.size_bytes += _size(key, record)
        if self._void:
            self._free(limits.CACHED_RECORD_BYTES_MAX + _size(key, record))
        if self._excess_bytes() > 0 or len(self.records) > limits.CACHED_RECORDS_MAX:
            self._evict()

    def _free(self, size_bytes: int) -> None:
        """Free so much of what was cleared."""
        while self._void and size_bytes > 0:
            key, record = self._void[-1].popitem()
            size_bytes -= _size(key, record)
            if not self._void[-1]:
                self._void.pop()

    def _excess_bytes(self) -> int:
        return self.size_bytes + self.slices.size_bytes - self._bytes_max

    def _evict(self) -> None:
        """Let the oldest keys go until there is room for some more; the newest stays."""
        self._is_full = True
        records = self.records
        excess_bytes = self._excess_bytes() + EVICTED_BYTES
        excess_keys = len(records) // EVICTED_PARTS
        others = len(records) - 1
        leaving: list[bytes] = []
        for key, record in records.items():
            if len(leaving) == others or (excess_bytes <= 0 and len(leaving) >= excess_keys):
                break
            leaving.append(key)
            excess_bytes -= _size(key, record)
        for key in leaving:
            self.forget(key)


def _size(key: bytes, record: bytes | None) -> int:
    return ENTRY_BYTES + len(key) + (0 if record is None else len(record))
