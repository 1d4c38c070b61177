"""Lays the changes of the change log over a backup's rows of PostgreSQL's table.

The log has its changes in no order, and may be larger than memory. So they are sorted in a scratch store, under
``position | ROW_BYTE | timestamp``, with the newest version of a key first. A scan then merges the backup's records
with the newest change of each key. The records keep their timestamps, since PostgreSQL's commit timestamps are read
from them. A restored table has no history, so a deleted key needs no tombstone.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Final

from rocksdict import WriteBatch

from ourodb.backup.contents.merging import Chunk, side_by_side
from ourodb.backup.contents.scratch import ScratchStore, newest_first, timestamp_in
from ourodb.base import limits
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
        self._spans = list(spans)
        self._bounds = [bound for span in spans for bound in span if bound is not None]
        self._after_us = after_us
        self._has_cleared = False
        self._known_space: tuple[bytes, int] = b"", 0
        """The space that was looked up last, and when it was cleared."""
        self._store = ScratchStore(folder)
        # The log leaves the oracle's ceiling out. With the backup's, an oracle could issue a restored row's timestamp.
        self.add([(at_us, CEILING_KEY, at_us.to_bytes(8, "big"))])

    def close(self) -> None:
        self._store.close()

    def covers(self, spans: Sequence[PositionRange]) -> bool:
        return not without(spans, self._spans)

    def add(self, changes: Iterable[KeyChange]) -> None:
        """Take the changes of one page. Several threads may call this."""
        batch = WriteBatch(raw_mode=True)
        for at_us, key, value in changes:
            # The first segment begins before the backup's moment, and the backup may have a later version.
            if at_us <= self._after_us:
                continue
            time = newest_first(at_us)
            if (prefix := cleared_prefix(key, value)) is not None:
                self._has_cleared = True
                batch.put(_cleared_name(prefix) + time, b"")
            stored_key = position_of(key) + ROW_BYTE
            if bisect_right(self._bounds, stored_key) % 2:
                batch.put(_CHANGES + stored_key + time, value or b"")
        self._store.write(batch)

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
        for name, value in self._store.scan(
            _CHANGES + start, _AFTER_CHANGES if end is None else _CHANGES + end
        ):
            if (stored_key := name[1:-8]) != last:
                last = stored_key
                yield stored_key, value and record_of(value, timestamp_in(name))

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
            found = [next(self._store.scan(name, name + b"\xff" * 9), None) for name in names]
            self._known_space = space, max((timestamp_in(pair[0]) for pair in found if pair), default=0)
        return self._known_space[1]


def _cleared_name(prefix: bytes) -> bytes:
    return b"%b%c%b" % (_CLEARED, len(prefix), prefix)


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
