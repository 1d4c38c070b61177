"""Lays the changes of the change log over a backup's rows of PostgreSQL's table.

The log has its changes in no order, and may be larger than memory. So they are sorted in a scratch store, under
``position | ROW_BYTE | timestamp``, with the newest version of a key first. A scan then merges the backup's records
with the newest change of each key. The records keep their timestamps, since PostgreSQL's commit timestamps are read
from them. A restored table has no history, so a deleted key needs no tombstone.
"""

from __future__ import annotations

import shutil
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import chain
from pathlib import Path
from typing import Any, Final

from rocksdict import DBCompactionStyle, Options, Rdict, WriteBatch, WriteOptions

from ourodb.backup.contents.merging import Chunk, side_by_side
from ourodb.base import limits
from ourodb.errors import StoreError
from ourodb.replication.kv.messages.change_pages import KeyChange, cleared_prefix
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.storage.records.key_values import SPACE_BYTES, record_of
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.mutation import KeyedRecord
from ourodb.storage.records.pieces import key_of, position_of
from ourodb.storage.records.record import greatest_timestamp
from ourodb.storage.spans import without
from ourodb.storage.tokens import PositionRange

_CHANGES: Final = b"c"
_AFTER_CHANGES: Final = b"d"
_CLEARED: Final = b"p"
"""Before a prefix of keys, the name of the timestamp at which its rows were last cleared."""
_LATEST_US: Final = (1 << 64) - 1
_ANY_TABLE: Final = bytes(4)


class Overlay:
    """The changes of the timestamps (after_us, at_us] in some spans. Its methods raise StoreError if the disk fails."""

    def __init__(self, folder: Path, spans: Sequence[PositionRange], after_us: int, at_us: int) -> None:
        """
        Args:
            folder: for the scratch store; ``close`` deletes it.
            spans: in order, and without overlaps.
            after_us: the backup's moment.
        """
        self._folder = folder
        self._spans = list(spans)
        self._bounds = [bound for span in spans for bound in span if bound is not None]
        self._after_us = after_us
        self._has_cleared = False
        self._known_space: tuple[bytes, int] = b"", 0
        """The space that was looked up last, and when it was cleared."""
        options = Options(raw_mode=True)
        options.set_write_buffer_size(limits.REPLAY_BUFFER_BYTES)
        options.set_compaction_style(DBCompactionStyle.universal())
        options.set_max_open_files(limits.READ_FILES_OPEN_MAX)
        self._unlogged = WriteOptions()
        self._unlogged.disable_wal = True  # type: ignore[method-assign, assignment]
        with self._sorting():
            self._db: Any = Rdict(str(folder), options)
        # The log leaves the oracle's ceiling out. With the backup's, an oracle could issue a restored row's timestamp.
        self.add([(at_us, CEILING_KEY, at_us.to_bytes(8, "big"))])

    def close(self) -> None:
        # The engine flushes as it closes. That may fail on a full disk, and nobody needs these changes any more.
        with suppress(Exception):
            self._db.close()
        shutil.rmtree(self._folder, ignore_errors=True)

    def covers(self, spans: Sequence[PositionRange]) -> bool:
        return not without(spans, self._spans)

    def add(self, changes: Iterable[KeyChange]) -> None:
        """Take the changes of one page. Several threads may call this."""
        batch = WriteBatch(raw_mode=True)
        for at_us, key, value in changes:
            # The first segment begins before the backup's moment, and the backup may have a later version.
            if at_us <= self._after_us:
                continue
            time = (_LATEST_US - at_us).to_bytes(8, "big")
            if (prefix := cleared_prefix(key, value)) is not None:
                self._has_cleared = True
                batch.put(_cleared_name(prefix) + time, b"")
            stored_key = position_of(key) + ROW_BYTE
            if bisect_right(self._bounds, stored_key) % 2:
                batch.put(_CHANGES + stored_key + time, value or b"")
        with self._sorting():
            self._db.write(batch, self._unlogged)

    def over(self, chunks: Iterable[Chunk], spans: Sequence[PositionRange]) -> Iterator[Chunk]:
        """Return the records of some spans as of ``at_us``, given those as of ``after_us``."""
        assert self.covers(spans)
        changed = chain.from_iterable(self._newest(start, end) for start, end in spans)
        for chunk in _replaced(chunks, _in_chunks(changed)):
            if kept := self._without_cleared(chunk) if self._has_cleared else chunk:
                yield kept

    def _newest(self, start: bytes, end: bytes | None) -> Iterator[KeyedRecord]:
        """The newest record of each changed key in a span; empty for a deletion."""
        last = b""
        for name, value in self._scan(_CHANGES + start, _AFTER_CHANGES if end is None else _CHANGES + end):
            if (stored_key := name[1:-8]) != last:
                last = stored_key
                yield stored_key, value and record_of(value, _timestamp_in(name))

    def _without_cleared(self, chunk: Chunk) -> Chunk:
        """Leave out the rows that the cleaner has deleted, which it does without tombstones."""
        first, last = _space_of(chunk[0][0]), _space_of(chunk[-1][0])
        if first == last and not self._cleared_us(first):
            return chunk
        return [pair for pair in chunk if greatest_timestamp(pair[1]) >= self._cleared_us(_space_of(pair[0]))]

    def _cleared_us(self, space: bytes) -> int:
        """When a space, or its whole database, was last cleared; 0: never."""
        if space != self._known_space[0]:
            names = [_cleared_name(space[:size]) for size in range(1, len(space) + 1)]
            found = [next(self._scan(name, name + b"\xff" * 9), None) for name in names]
            self._known_space = space, max((_timestamp_in(pair[0]) for pair in found if pair), default=0)
        return self._known_space[1]

    def _scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        with self._sorting():
            iterator = self._db.iter()
            iterator.seek(start)
            while iterator.valid() and (name := iterator.key()) < end:
                yield name, iterator.value()
                iterator.next()
            # An iterator that ends may have met an error instead of the end.
            iterator.status()

    @contextmanager
    def _sorting(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            # The engine's errors have no class of their own.
            raise StoreError(f"the change log can't be sorted in {self._folder}: {error}") from error


def _cleared_name(prefix: bytes) -> bytes:
    return b"%b%c%b" % (_CLEARED, len(prefix), prefix)


def _timestamp_in(name: bytes) -> int:
    return _LATEST_US - int.from_bytes(name[-8:], "big")


def _space_of(stored_key: bytes) -> bytes:
    return key_of(_ANY_TABLE + stored_key)[:SPACE_BYTES]


def _in_chunks(records: Iterable[KeyedRecord]) -> Iterator[Chunk]:
    chunk: Chunk = []
    size = 0
    for pair in records:
        chunk.append(pair)
        size += len(pair[0]) + len(pair[1])
        if len(chunk) >= limits.LOAD_BATCH_RECORDS or size >= limits.LOAD_BATCH_BYTES:
            yield chunk
            chunk, size = [], 0
    if chunk:
        yield chunk


def _replaced(saved: Iterable[Chunk], changed: Iterator[Chunk]) -> Iterator[Chunk]:
    """Merge two ascending runs. A changed record replaces the saved one, and an empty one deletes it."""
    for old, new in side_by_side([iter(saved), changed]):
        if new:
            records = dict(old) | dict(new)
            yield from _in_chunks(pair for pair in sorted(records.items()) if pair[1])
        else:
            yield old
