"""The locks and writes that large transactions have *flushed*: a replica has them on disk, and not in memory.

A flushed intent has all locks of one transaction on one key, and perhaps its new value. It lies in the LOG family under
``flushed/ | the transaction's name | position``. So the ranges of a node share these keys as they share a table's, and
neither a split nor a merge moves any. Log entries put and delete whole intents, so they may be applied again in order.

name:   ``transaction (16) | u64 the time of its first flush | u32 the incarnation of the keys' table``
intent: ``u8 kind | u8 count | u32 the number of its last flush | count locks, the weakest first | value``
lock:   ``u8 mode | u64 the number of the request that took it | u64 the holder's xid``

See docs/internals/large-transactions.md.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.storage.engine.families import LOG
from ourodb.storage.engine.reserve import apply_with_reserve
from ourodb.storage.write.range_deletion import RangeDeletion, is_empty

NAME_BYTES: Final = 28
_PREFIX: Final = b"flushed/"
_POSITION_AT: Final[int] = len(_PREFIX) + NAME_BYTES
_LAST: Final = b"\xff"
"""Follows every name and every position."""

_ONLY_LOCKED: Final = 0
_DELETED: Final = 1
_WRITTEN: Final = 2
_HEAD: Final = struct.Struct(">BBI")
_LOCK: Final = struct.Struct(">BQQ")
_HEAD_BYTES: Final = 6
_LOCK_BYTES: Final = 17

FlushedLock = tuple[int, int, int]
"""A lock's mode, the number of the request that took it, and the holder's xid."""

Found = list[tuple[bytes, bytes]]
"""Ascending positions, each with its intent."""


def encode_intent(flush_number: int, locks: list[FlushedLock], value: bytes | int | None) -> bytes:
    """Encode an intent. With a number in place of the value, its key is only locked."""
    kind = _DELETED if value is None else _WRITTEN if isinstance(value, bytes) else _ONLY_LOCKED
    intent: bytes = _HEAD.pack(kind, len(locks), flush_number)
    for mode, request_number, holder_xid in locks:
        intent += _LOCK.pack(mode, request_number, holder_xid)
    return intent + value if isinstance(value, bytes) else intent


def flush_number_of(intent: bytes) -> int:
    return int.from_bytes(intent[2:_HEAD_BYTES], "big")


def locks_of(intent: bytes) -> list[FlushedLock]:
    return list(_LOCK.iter_unpack(intent[_HEAD_BYTES : _HEAD_BYTES + intent[1] * _LOCK_BYTES]))


def strongest_mode(intent: bytes) -> int:
    return intent[_HEAD_BYTES + (intent[1] - 1) * _LOCK_BYTES]


def has_write(intent: bytes) -> bool:
    return intent[0] != _ONLY_LOCKED


def written_value(intent: bytes) -> bytes | None:
    return None if intent[0] == _DELETED else intent[_HEAD_BYTES + intent[1] * _LOCK_BYTES :]


class FlushedIntents:
    """What a replica keeps in memory of one transaction's flushed intents. Its reads raise the store's errors.

    Attributes:
        first: the replica has no intent before this position. It spares scans the tombstones of resolved intents.
        has_values: False if this replica has seen all the intents come, and they were only locks.
        after_us: the transaction commits later than this, if at all.
        commit_us: the time of its commit; 0 until this replica has heard of one.
        resolving_until_ms: until then the leader counts on the resolution that it has under way in the background.
    """

    def __init__(self, name: bytes) -> None:
        self.name = name
        self.transaction = name[:16]
        self.table = int.from_bytes(name[-4:], "big")
        self.first = b""
        self.has_values = False
        self.after_us = self.commit_us = self.resolving_until_ms = 0
        self._prefix = _PREFIX + name

    def get(self, store: Store, position: bytes) -> bytes:
        """Return the intent at a position; empty if there is none."""
        intent = store.get(LOG, self._prefix + position)
        assert intent is None or isinstance(intent, bytes), "only rows are read later"
        return intent or b""

    def _span(self, start: bytes, end: bytes | None) -> tuple[bytes, bytes]:
        last = _LAST if end is None else end
        return self._prefix + min(max(start, self.first), last), self._prefix + last

    def first_in(self, store: Store, start: bytes, end: bytes | None) -> bytes:
        """Return the first position in [start, end) that has an intent; empty if none has."""
        low, high = self._span(start, end)
        pair = next(store.scan(LOG, low, high), None) if low < high else None
        return b"" if pair is None else pair[0][_POSITION_AT:]

    def piece_in(self, store: Store, start: bytes, end: bytes | None, is_backward: bool = False) -> Found:
        """Return the first or the last intents in [start, end), as many as one log entry takes."""
        return self.piece_among(store, [(start, end)], is_backward)

    def piece_among(
        self, store: Store, spans: Sequence[tuple[bytes, bytes | None]], is_backward: bool
    ) -> Found:
        """Like ``piece_in``, for several spans in the order of a scan."""
        bounds = [self._span(start, end) for start, end in spans]
        scans = (store.scan(LOG, low, high, reverse=is_backward) for low, high in bounds if low < high)
        found: Found = []
        size = 0
        for key, intent in chain.from_iterable(scans):
            size += len(key) + len(intent)
            if _is_full(found, size):
                break
            found.append((key[_POSITION_AT:], intent))
        return found[::-1] if is_backward else found

    def piece_at(self, store: Store, positions: Sequence[bytes]) -> Found:
        """Return the intents at the first of some ascending positions, as many as one log entry takes."""
        found: Found = []
        size = 0
        for position in positions:
            if intent := self.get(store, position):
                size += len(position) + len(intent)
                if _is_full(found, size):
                    break
                found.append((position, intent))
        return found

    def delete(self, store: Store, start: bytes, end: bytes | None) -> None:
        """Delete all intents in [start, end) at once, and have the store reclaim their space."""
        store.delete_range(LOG, self._prefix + start, self._prefix + (end or _LAST))


def _is_full(found: Found, size: int) -> bool:
    return bool(found) and (size > limits.OPEN_PIECE_BYTES_MAX or len(found) >= limits.OPEN_PIECE_KEYS_MAX)


def write_intents(store: Store, suffixes: Sequence[bytes], intents: Sequence[bytes | None]) -> None:
    """Put or delete intents, each under its name and position, also on a full disk."""
    apply_with_reserve(store, [(LOG, _PREFIX + suffix, intents[at]) for at, suffix in enumerate(suffixes)])


def _names(store: Store) -> Iterator[bytes]:
    """Yield the names in a store, descending, since a transaction's first keys may be a long run of tombstones."""
    end = _PREFIX + _LAST
    while (pair := next(store.scan(LOG, _PREFIX, end, reverse=True), None)) is not None:
        end = pair[0][:_POSITION_AT]
        yield end[len(_PREFIX) :]


def names_in(store: Store, start: bytes, end: bytes | None) -> list[bytes]:
    """Return the names of the transactions with intents at the positions [start, end), ascending."""
    return [
        name
        for name in sorted(_names(store))
        if not is_empty(store, LOG, _PREFIX + name + start, _PREFIX + name + (end or _LAST))
    ]


def clear_flushed(store: Store, deletion: RangeDeletion, start: bytes, end: bytes | None) -> None:
    """Add the intents of all transactions at the positions [start, end) to a deletion."""
    for name in _names(store):
        deletion.add(LOG, _PREFIX + name + start, _PREFIX + name + (end or _LAST))


def read_flushed(store: Store, start: bytes, end: bytes | None, cursor: bytes) -> list[tuple[bytes, bytes]]:
    """Return the next intents at the positions [start, end) for a replica that fetches them; none at the end.

    Each comes with its name and position, which are at least ``cursor``.
    """
    for name in sorted(_names(store)):
        if name >= cursor[:NAME_BYTES]:
            first = max(name + start, cursor)[NAME_BYTES:]
            if found := FlushedIntents(name).piece_in(store, first, end):
                return [(name + position, intent) for position, intent in found]
    return []
