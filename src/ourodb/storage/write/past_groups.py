"""Keeps the old records of a large piece in *groups*, so that its keys cost one put each, and not two.

A group is one entry of PAST, with some keys of one space and their records before a time. Its name is
``period | GROUPS | incarnation | position of the space | time | last stored key | time``, and its value a piece
under LZ4. It goes with its period or its table.

Only the time of a change leads to its group. So a reader goes back from record to record, beginning at the key's first
single entry after the moment (``past``). Some pieces keep single entries, which keeps that way short.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import Final, cast

import lz4.block

from ourodb.base import limits
from ourodb.base.checksum import crc32
from ourodb.base.ports import Store
from ourodb.errors import StoreError
from ourodb.storage.engine.families import PAST
from ourodb.storage.records.key_values import AFTER_PREFIX, SPACE_BYTES, space_prefix
from ourodb.storage.records.pieces import decode_cells, encode_piece, key_of, position_of, single_entries
from ourodb.storage.records.record import greatest_timestamp
from ourodb.storage.write.past import GROUPS, Past

_AFTER_KEYS: Final = b"\xff" * 5


def entries_for(
    store: Store, past: Past, keys: list[bytes], records: list[bytes], at_us: int, is_deletion: bool
) -> tuple[list[bytes], list[bytes]]:
    """Return the names and values in PAST for the records that some ascending stored keys had before a time."""
    period, time, size = past.period_for(at_us), at_us.to_bytes(8, "big"), limits.GROUP_KEYS
    if len(keys) < size or not (is_deletion or crc32(time) % limits.GROUPED_CHANGES):
        return single_entries(keys, records, period, time)
    names: list[bytes] = []
    values: list[bytes] = []
    end = 0
    while end < len(keys):
        first, end = end, bisect_right(keys, _space_of(keys[end]), end, key=_space_of)
        prefix = _prefix(period, keys[first], time)
        is_grouped = end - first >= size and _is_free(store, prefix, keys[first], keys[end - 1])
        for start in range(first, end, size):
            some, olds = keys[start : min(start + size, end)], records[start : min(start + size, end)]
            if is_grouped and len(piece := encode_piece(some, olds)) <= limits.GROUP_BYTES_MAX:
                names.append(prefix + some[-1] + time)
                values.append(lz4.block.compress(piece, mode="fast", acceleration=limits.PIECE_ACCELERATION))
            else:
                single = single_entries(some, olds, period, time)
                names += single[0]
                values += single[1]
    return names, values


def _is_free(store: Store, prefix: bytes, first: bytes, last: bytes) -> bool:
    """A reader looks at one group, so those of one time must not overlap. A damaged history doesn't stop a write."""
    try:
        return min(_group_from(store, prefix, first), default=_AFTER_KEYS) > last
    except StoreError:
        return False


def _space_of(stored_key: bytes) -> bytes:
    return key_of(stored_key)[:SPACE_BYTES]


def _prefix(period: bytes, stored_key: bytes, time: bytes) -> bytes:
    return period + GROUPS + stored_key[:4] + position_of(_space_of(stored_key)) + time


def _group_from(store: Store, prefix: bytes, key: bytes) -> dict[bytes, bytes]:
    """The records of the first group that ends at a key or after it, if there is one."""
    for _, value in store.scan(PAST, prefix + key, prefix + _AFTER_KEYS):
        return decode_group(value)
    return {}


def _after_group_before(store: Store, prefix: bytes, key: bytes) -> bytes:
    """The bound just after the last group that ends before a key; empty if there is none."""
    for name, _ in store.scan(PAST, prefix, prefix + key, reverse=True):
        return name[len(prefix) : -8] + b"\x00"
    return b""


def decode_group(value: bytes) -> dict[bytes, bytes]:
    """The old records of a group, by their ascending stored keys."""
    cells = cast("list[bytes]", decode_cells(lz4.block.decompress(value)))
    return dict(zip(cells[::2], cells[1::2], strict=True))


class EarlierRecords:
    """Takes records back to one moment, while the store doesn't change.

    Attributes:
        work: so far, in keys of a scan.
    """

    def __init__(self, store: Store, past: Past, at_us: int) -> None:
        self.work = 0
        self._store = store
        self._past = past
        self._at_us = at_us
        self._known: dict[int, tuple[bytes, bytes, dict[bytes, bytes]]] = {}
        """By the time of a change: the first and the last key of a span in one space, and its grouped old records."""

    def take_back(self, key: bytes, record: bytes | None) -> bytes | None:
        """Go on from a key's first single entry after the moment, or else from its present record.

        None: the key had no record, since its first one has no old one.
        """
        while record is not None and (changed_us := greatest_timestamp(record)) > self._at_us:
            self.work += 1
            known = self._known.get(changed_us)
            if known is None or key < known[0] or key > known[1]:
                if len(self._known) >= limits.READ_GROUPS_MAX:
                    self._known.clear()
                descends = known is not None and key < known[0]
                known = self._known[changed_us] = self._read_around(key, changed_us, descends)
            record = known[2].get(key)
        return record

    def _read_around(
        self, key: bytes, changed_us: int, descends: bool
    ) -> tuple[bytes, bytes, dict[bytes, bytes]]:
        """Return an entry of ``_known`` for a key.

        Args:
            descends: lower keys will probably follow. If this key lies before its group, the span then reaches down to
                the previous group, or else each of those keys would need a seek to learn that it has no old record.
        """
        first = space_prefix(key)
        last = first + AFTER_PREFIX
        records: dict[bytes, bytes] = {}
        for period in self._past.around(changed_us):
            prefix = _prefix(period, key, changed_us.to_bytes(8, "big"))
            group = _group_from(self._store, prefix, key)
            self.work += limits.GATEWAY_OLD_VALUE_KEYS + len(group) // 2
            low = min(key, next(iter(group), key))
            if descends and low == key and key not in group:
                low = _after_group_before(self._store, prefix, key)
                self.work += limits.GATEWAY_OLD_VALUE_KEYS
            first, last = max(first, low), min(last, max(group, default=last))
            records.update(group)
        return first, last, records
