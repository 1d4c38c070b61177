"""Reading a run of partitions from one pass over their keys.

A partition's keys come in the order in which they are needed: header, elements of static columns, range tombstones,
rows. ``PartitionScan`` takes them one by one and gives rows as they are complete; the loop around it seeks where many
keys aren't wanted, instead of stepping over them.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork, finish
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.resolve import (
    RESOLVED_AT_ONCE,
    KnownColumns,
    StoredElement,
    open_partition,
    resolve_group,
    resolve_record,
    resolving_group,
)
from ourodb.storage.read.row import PAUSE, LivePartition, LiveRow, Pause
from ourodb.storage.read.tombstones import TombstoneWatch
from ourodb.storage.records.keys import (
    ELEMENT_MARK_BYTE,
    FIRST,
    HEADER,
    LAST,
    RANGE_TOMBSTONE,
    ROW,
    ROW_BYTE,
    STATIC_ELEMENT,
    Slice,
    TableKeys,
    after_row,
)
from ourodb.storage.records.range_tombstones import Fragment, RangeCursor
from ourodb.storage.records.record import decode_range

SKIP_KEYS_MAX: Final = 32
"""Keys that a scan steps over before it seeks past them."""

_COLUMN = struct.Struct(">H")


@dataclass(slots=True, eq=False)
class ScanView:
    """What a scan must know of its table and its query."""

    keys: TableKeys
    known: KnownColumns | None
    multicell: bool
    now_s: int
    slices: Sequence[Slice]
    static_alone: bool
    watch: TombstoneWatch


class PartitionScan:
    """Assembles the rows of one partition from its keys, in order.

    Attributes:
        prefix: what its keys begin with.
        skip_to: set if the last key wasn't wanted: the next key that may be.
    """

    __slots__ = (
        "_any_row",
        "_clustering_key",
        "_elements",
        "_fragments",
        "_header",
        "_opened",
        "_ranges",
        "_record",
        "_row_prefix",
        "_size",
        "_slice_at",
        "_slices",
        "_static_alone",
        "_static_elements",
        "_view",
        "partition",
        "prefix",
        "skip_to",
    )

    def __init__(self, view: ScanView, prefix: bytes, resume_after: bytes | None) -> None:
        self._view = view
        self.prefix = prefix
        self.partition = LivePartition(view.keys, prefix[4:], view.watch)
        self.skip_to: bytes | None = None
        self._size = len(prefix)
        slices = view.slices
        if resume_after is not None:
            slices = after_row(slices, resume_after)
        self._slices = None if len(slices) == 1 and slices[0] == (FIRST, LAST) else slices
        self._slice_at = 0
        self._static_alone = view.static_alone and resume_after is None
        self._any_row = False
        self._opened = False
        self._header: bytes | None = None
        self._static_elements: list[StoredElement] = []
        self._fragments: list[Fragment] = []
        self._ranges: RangeCursor | None = None
        # The row whose keys are coming in, in a table with multicell columns.
        self._clustering_key: bytes | None = None
        self._row_prefix = b""
        self._record: bytes | None = None
        self._elements: list[StoredElement] = []

    def feed(self, key: bytes, value: bytes) -> LiveRow | None:
        """Take the next key; return a live row if the key completes one."""
        kind = key[self._size]
        if kind == ROW:
            return self._feed_row(key, value)
        after = self._size + 1
        if kind == HEADER:
            self._header = value
        elif kind == STATIC_ELEMENT:
            self._static_elements.append((_COLUMN.unpack_from(key, after)[0], key[after + 2 :], value))
        elif kind == RANGE_TOMBSTONE:
            end, deletion = decode_range(value)
            self._fragments.append((key[after:], end, deletion))
            self.partition.met(1)
        return None

    def finish(self) -> LiveRow | None:
        """End the partition; return its last row, or the row that stands for its static columns alone."""
        return finish(self.finishing())

    def finishing(self) -> SlicedWork[LiveRow | None]:
        """``finish``, in slices."""
        if not self._opened:
            self._open()
        if self.partition.done:
            return None
        row = None
        last, view = self._clustering_key, self._view
        if last is not None:
            shadowed = self._shadowed(last)
            group = self.partition, last, self._record, self._elements, shadowed, view.now_s, view.known
            if len(self._elements) > RESOLVED_AT_ONCE:
                row = yield from resolving_group(*group)
            else:
                row = resolve_group(*group)
        if row is None and self._static_alone and not self._any_row and self.partition.static is not None:
            return LiveRow(self.partition, None, None, {})
        return row

    def _feed_row(self, key: bytes, value: bytes) -> LiveRow | None:
        if not self._opened:
            self._open()
        place = key[self._size + 1 :]
        if self.partition.done or not self._is_wanted(place):
            return None
        self.skip_to = None
        view, partition = self._view, self.partition
        if not view.multicell:
            row = resolve_record(partition, place, value, self._shadowed(place), view.now_s, view.known)
            if row is not None:
                self._any_row = True
            return row
        row = None
        last, at = self._clustering_key, len(self._row_prefix)
        if last is None or not key.startswith(self._row_prefix) or key[at : at + 1] > ELEMENT_MARK_BYTE:
            if last is not None:
                shadowed = self._shadowed(last)
                row = resolve_group(
                    partition, last, self._record, self._elements, shadowed, view.now_s, view.known
                )
                if row is not None:
                    self._any_row = True
                self._record = None
                self._elements = []
            end = view.keys.clustering_end(key, self._size + 1)
            self._row_prefix = key[:end]
            self._clustering_key = key[self._size + 1 : end]
            at = end
        if at == len(key):
            self._record = value
        else:
            self._elements.append((_COLUMN.unpack_from(key, at + 1)[0], key[at + 3 :], value))
        return row

    def _is_wanted(self, place: bytes) -> bool:
        """Whether a row's or element's place lies in a slice; if not, ``skip_to`` says where to go on."""
        slices = self._slices
        if slices is None:
            return True
        while self._slice_at < len(slices):
            start, end = slices[self._slice_at]
            if place < start:
                self.skip_to = self.prefix + ROW_BYTE + start
                return False
            if place < end:
                return True
            self._slice_at += 1
        self.skip_to = self.prefix + LAST
        return False

    def _shadowed(self, clustering_key: bytes) -> int:
        """Return the timestamp of the newest deletion above a row. Rows must be asked for in order."""
        deleted = self.partition.deleted
        return deleted if self._ranges is None else max(deleted, self._ranges.covering(clustering_key))

    def _open(self) -> None:
        self._opened = True
        if self._header is not None or self._static_elements:
            view = self._view
            open_partition(self.partition, self._header, self._static_elements, view.now_s, view.known)
        if self._fragments:
            self._ranges = RangeCursor(self._fragments)


def scan_partitions(
    store: Store, view: ScanView, first: bytes, stop: bytes, resume_after: bytes | None, pause_every: int
) -> Iterator[LiveRow | Pause]:
    """The live rows of all partitions with keys in [first, stop). See ``TableRows.scan``."""
    current: PartitionScan | None = None
    pause_in = pause_every
    seek: bytes | None = first
    while seek is not None:
        start, seek = seek, None
        skipped = 0
        for key, value in store.scan(DATA, start, stop):
            if current is None or not key.startswith(current.prefix):
                if current is not None:
                    row = current.finish()
                    if row is not None:
                        yield row
                prefix = key[: view.keys.position_end(key)]
                current = PartitionScan(view, prefix, resume_after if prefix == first else None)
                skipped = 0
            row = current.feed(key, value)
            if row is not None:
                yield row
            if current.partition.done:
                current.skip_to = current.prefix + LAST
            if current.skip_to is not None:
                skipped += 1
                if skipped > SKIP_KEYS_MAX:
                    seek = current.skip_to
                    break
            if pause_every:
                pause_in -= 1
                if pause_in <= 0:
                    pause_in = pause_every
                    yield PAUSE
    if current is not None:
        row = current.finish()
        if row is not None:
            yield row
