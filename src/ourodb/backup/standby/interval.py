"""An *interval*: the changes of one or more segments that a standby replays as one transaction.

Segments have their changes in no order, and a transaction needs each key once, ascending. A small interval is sorted in
memory. A large one moves to a scratch store, so that no transaction of the primary is too large for the replayer.
"""

from __future__ import annotations

import shutil
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

from rocksdict import WriteBatch

from ourodb.backup.contents.scratch import ScratchStore, newest_first, timestamp_in
from ourodb.backup.standby.system_keys import AFTER_SYSTEM, is_replayed
from ourodb.base import limits
from ourodb.replication.kv.messages.change_pages import KeyChange, cleared_prefix
from ourodb.replication.kv.messages.protocol import is_of_long_value
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.pieces import key_of, position_of

_ANY_TABLE: Final = bytes(4)
_HAS_VALUE: Final = b"v"
"""Before a value in the scratch store, since ``MOVED`` is empty, and differs from a deletion."""


def weight_of(key: bytes, value: bytes | None) -> int:
    if not value and is_of_long_value(key):
        return limits.REPLAY_DELETED_CHUNK_BYTES
    return limits.REPLAY_KEY_BYTES + len(key) + len(value or b"")


class Interval:
    """The newest change of each key after a timestamp. Its methods raise StoreError or OSError if the disk fails.

    Attributes:
        weight: of its changes (``limits.REPLAY_KEY_BYTES``).
        cleared_us: for each prefix that the primary's cleaner has cleared, when it last did so. The state key's newest
            change doesn't tell, since the prefix may have been used again.
    """

    def __init__(self, folder: Path, after_us: int) -> None:
        """
        Args:
            folder: for the scratch store. ``close`` deletes it, with all that a killed replayer has left there.
        """
        self.weight = 0
        self.cleared_us: dict[bytes, int] = {}
        self._folder = folder
        self._after_us = after_us
        self._newest: dict[bytes, KeyChange] = {}
        self._keys: list[bytes] = []
        """Those of ``_newest``, ascending, once a scan has sorted them."""
        self._stored_weight = 0
        self._store: ScratchStore | None = None

    def close(self) -> None:
        if self._store is not None:
            self._store.close()
        shutil.rmtree(self._folder, ignore_errors=True)

    def add(self, changes: Iterable[KeyChange]) -> None:
        newest, self._keys = self._newest, []
        for change in changes:
            at_us, key, value = change
            # A segment may begin before the position. Its old entries and states must not take effect a second time.
            if at_us <= self._after_us:
                continue
            if key < AFTER_SYSTEM:
                if not is_replayed(key, value):
                    continue
                if (prefix := cleared_prefix(key, value)) is not None:
                    self.cleared_us[prefix] = max(at_us, self.cleared_us.get(prefix, 0))
            if (known := newest.get(key)) is None:
                self.weight += weight_of(key, value)
            elif known[0] < at_us:
                self.weight += weight_of(key, value) - weight_of(key, known[2])
            else:
                continue
            newest[key] = change
            if self.weight - self._stored_weight > limits.REPLAY_MEMORY_BYTES_MAX:
                self._move_to_disk()

    def scan(self, start: bytes, end: bytes) -> Iterator[KeyChange]:
        """The newest changes of the keys in [start, end), ascending."""
        if self._store is None:
            keys = self._keys = self._keys or sorted(self._newest)
            return map(self._newest.__getitem__, keys[bisect_left(keys, start) : bisect_left(keys, end)])
        self._move_to_disk()
        return _newest_in(self._store.scan(position_of(start), position_of(end)))

    def _move_to_disk(self) -> None:
        if self._store is None:
            self._folder.mkdir(0o700, parents=True, exist_ok=True)
            self._store = ScratchStore(Path(mkdtemp(dir=self._folder)), is_frugal=True)
        batch = WriteBatch(raw_mode=True)
        for key in sorted(self._newest):
            at_us, _, value = self._newest[key]
            batch.put(
                position_of(key) + ROW_BYTE + newest_first(at_us),
                b"" if value is None else _HAS_VALUE + value,
            )
        self._store.write(batch)
        self._newest.clear()
        self._stored_weight = self.weight


def _newest_in(stored: Iterator[tuple[bytes, bytes]]) -> Iterator[KeyChange]:
    last = b""
    for name, value in stored:
        if (stored_key := name[:-8]) != last:
            last = stored_key
            yield timestamp_in(name), key_of(_ANY_TABLE + stored_key), value[1:] if value else None
