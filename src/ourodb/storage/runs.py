"""Reads rows in runs: lists of keys and records, which a copier turns into result rows in one call.

A stream that is given a ``Copying`` yields one ``CopiedRows`` for each stretch of plainly live rows. Every other row is
resolved and yielded by itself. The rows come in the same order as without it. A tombstone is counted only when the
reader reaches its row, and the stream pauses after the same number of keys.

``scan_plain`` is for readers that look at each row, and so may skip the rest of a partition.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import Final, cast

from ourodb import limits
from ourodb.ports import Store
from ourodb.storage.apply import TableUse
from ourodb.storage.families import DATA
from ourodb.storage.keys import ROW
from ourodb.storage.record import NEVER
from ourodb.storage.resolve import resolve_record
from ourodb.storage.row import PAUSE, LivePartition, LiveRow, Pause
from ourodb.storage.scan import SKIP_KEYS_MAX, PartitionScan, ScanView

RUN_BYTES_MAX: Final = 256 * 1024
"""A run ends with the record that reaches this size."""

Copy = Callable[[list[bytes], list[bytes], int, list[tuple[int, int]], int], list[bytes | None]]
"""``cql.plan.copying.RowCopier.copy``."""


class Copying:
    """What a reader tells its streams so that they copy rows.

    Attributes:
        wanted: how many more rows the reader takes at most; it keeps that up to date.
    """

    __slots__ = ("copy", "wanted")

    def __init__(self, copy: Copy, wanted: int) -> None:
        self.copy = copy
        self.wanted = wanted


class CopiedRows(LiveRow):
    """Several live rows in a stream. As a ``LiveRow`` it is the place of the last one, without cells.

    Attributes:
        rows: as the copier made them.
        keys: their DATA keys.
    """

    __slots__ = ("keys", "rows")

    def __init__(
        self, partition: LivePartition, clustering_key: bytes, keys: list[bytes], rows: list[bytes]
    ) -> None:
        super().__init__(partition, clustering_key, None, {})
        self.keys = keys
        self.rows = rows

    def place_of(self, index: int) -> LiveRow:
        """Return the place of one of the rows."""
        key, keys = self.keys[index], self.partition.keys
        end = keys.position_end(key)
        return LiveRow(LivePartition(keys, key[4:end]), key[end + 1 :], None, {})


def rows_in(row: LiveRow | Pause) -> int:
    """Return how many rows an item of a stream stands for."""
    if isinstance(row, CopiedRows):
        return len(row.rows)
    return 0 if row is PAUSE else 1


def copied_rows(
    pairs: Iterator[tuple[bytes, bytes]],
    view: ScanView,
    copying: Copying,
    only: LivePartition | None,
    pause_every: int,
    pause_in: int,
) -> Generator[LiveRow | Pause, None, int]:
    """Yield the live rows of stored pairs, in a table without elements; return the keys left until the next pause.

    Args:
        only: the partition, if the pairs are rows of one, and no range tombstone covers them.
    """
    deleted = NEVER if only is None else only.deleted
    # All keys of a partition that has a header go there.
    headed: PartitionScan | None = None
    examined = 0
    is_over = False
    while not is_over:
        # Where many rows are dead, the runs grow beyond what the reader wants.
        most = min(max(copying.wanted, examined // 4, 1), pause_in if pause_every else limits.ROWS_PER_STEP)
        keys: list[bytes] = []
        records: list[bytes] = []
        is_over = _take(pairs, most, keys, records)
        met: list[tuple[int, int]] = []
        copied = copying.copy(keys, records, view.now_s, met, deleted)
        tombstones = dict(met)
        at = 0
        while at < len(keys):
            key, end = keys[at], at + 1
            row: LiveRow | None = None
            if headed is not None:
                if key.startswith(headed.prefix):
                    row = headed.feed(key, records[at])
                else:
                    row, end = headed.finish(), at
                    headed = None
            elif copied[at] is not None:
                if at in tombstones:
                    (only or _partition_of(view, key)).met(tombstones[at])
                end = _stretch_end(copied, end, tombstones)
                last = keys[end - 1]
                partition = only or _partition_of(view, last)
                place = last[len(partition.position) + 5 :]
                row = CopiedRows(partition, place, keys[at:end], cast("list[bytes]", copied[at:end]))
            else:
                partition = only or _partition_of(view, key)
                size = len(partition.position) + 4
                if key[size] == ROW:
                    row = resolve_record(
                        partition, key[size + 1 :], records[at], deleted, view.now_s, view.known
                    )
                else:
                    headed, end = PartitionScan(view, key[:size], None), at
            at = end
            if row is not None:
                yield row
        examined += len(keys)
        pause_in -= len(keys)
        if pause_every and pause_in <= 0:
            pause_in = pause_every
            yield PAUSE
    static = None if headed is None else headed.finish()
    if static is not None:
        yield static
    return pause_in


def _take(pairs: Iterator[tuple[bytes, bytes]], most: int, keys: list[bytes], records: list[bytes]) -> bool:
    """Move a run of pairs to the lists; return whether the pairs have ended."""
    size = 0
    for key, record in pairs:
        keys.append(key)
        records.append(record)
        most -= 1
        size += len(key) + len(record)
        if most <= 0 or size >= RUN_BYTES_MAX:
            return False
    return True


def _stretch_end(copied: list[bytes | None], start: int, tombstones: dict[int, int]) -> int:
    """Return the index of the first row from ``start`` on that wasn't copied, or that has tombstones."""
    has_tombstones = bool(tombstones)
    for index in range(start, len(copied)):
        if copied[index] is None or (has_tombstones and index in tombstones):
            return index
    return len(copied)


def _partition_of(view: ScanView, key: bytes) -> LivePartition:
    keys = view.keys
    return LivePartition(keys, key[4 : keys.position_end(key)], view.watch)


def scan_plain(
    store: Store, use: TableUse, view: ScanView, first: bytes, stop: bytes, pause_every: int
) -> Generator[LiveRow | Pause, None, bytes]:
    """Scan row by row, as long as every key is a row; return the key at which that ends."""
    keys, known, now_s, watch = view.keys, view.known, view.now_s, view.watch
    pause_in = pause_every
    # Looked at again after each seek: a new pass over the keys may see headers.
    while first < stop and not use.has_headers:
        seek = stop
        # No key of the scan has this prefix.
        prefix = keys.end
        size = skipped = 0
        partition = LivePartition(keys, b"")
        for key, record in store.scan(DATA, first, stop):
            if not key.startswith(prefix):
                size = keys.position_end(key)
                prefix = key[:size]
                partition = LivePartition(keys, prefix[4:], watch)
                size += 1
                pause_in -= skipped
                skipped = 0
            elif partition.done:
                skipped += 1
                if skipped > SKIP_KEYS_MAX:
                    seek = prefix + b"\xff"
                    break
                continue
            row = resolve_record(partition, key[size:], record, NEVER, now_s, known)
            if row is not None:
                yield row
            if pause_every:
                pause_in -= 1
                if pause_in <= 0:
                    pause_in = pause_every
                    yield PAUSE
        pause_in -= skipped
        first = seek
    return first
