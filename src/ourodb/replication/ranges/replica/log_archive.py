"""Keeps a range's compacted log entries on disk for replicas that lack them, as PostgreSQL keeps WAL for a standby.

A log in memory lasts for seconds of a heavy load, and a restart takes longer. Without the entries that it has missed,
a replica deletes its rows and fetches the whole range, and has no vote meanwhile. So a compaction deletes only the
entries that all replicas have. The others stay under their keys, before the snapshot, and a leader sends them from
there. Followers keep them too, since each may lead next.

The oldest entries go once all replicas have them, past the bounds of ``LogBudget``, and when the disk is full. The
archive is never needed for safety: where an entry is missing or can't be read, the leader offers a snapshot.

A change scan reads the log too, so while such scans come, PostgreSQL's ranges also keep the entries that the next one
needs. That is only advice: the bounds, a full disk and a merge override it, and the scan then reads the rows.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from typing import Final, NamedTuple

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import Ports, Store, Write, value_of
from ourodb.cluster.metadata.entries import EntryLog, decode_entry
from ourodb.cluster.raft.effects import Persist
from ourodb.cluster.raft.log import ENTRY_BYTES
from ourodb.cluster.raft.messages import Entry, EntryKind
from ourodb.errors import OuroError
from ourodb.replication.ranges.replica.entries import head_of
from ourodb.replication.ranges.replica.log_retention import LogBudget
from ourodb.storage.engine.families import LOG, METADATA

NOTE: Final = b"raft/archive/"
"""A key prefix in METADATA, before the range's id (u32). The value is the ``Extent`` (four u64), unless empty."""

_EXTENT: Final = struct.Struct(">QQQQ")


class Extent(NamedTuple):
    """Which entries an archive has.

    Attributes:
        base, base_term: index and term of the entry before the first one.
        last: the index of the last one, and of the log's snapshot.
        size: their payloads, and ``ENTRY_BYTES`` for each.
    """

    base: int = 0
    base_term: int = 0
    last: int = 0
    size: int = 0


def drop_archive(store: Store, log: EntryLog) -> None:
    """Delete the archive of a log that is about to be replaced or forgotten. Raises the store's errors."""
    extent = _stored_extent(store, log)
    if extent.size:
        last = extent.last if log.snapshot is None else min(extent.last, log.snapshot.index)
        store.delete_range(LOG, log.key(0), log.key(last + 1))
        store.apply(((METADATA, _note_key(log), None),))


def _note_key(log: EntryLog) -> bytes:
    return NOTE + log.group.to_bytes(4, "big")


def _stored_extent(store: Store, log: EntryLog) -> Extent:
    found = value_of(store, METADATA, _note_key(log))
    return Extent() if found is None else Extent(*_EXTENT.unpack(found))


def _size_of(entries: list[Entry]) -> int:
    return sum([len(entry.payload) + ENTRY_BYTES for entry in entries])


class LogArchive:
    """The archive of one replica, open while that runs. Implements ``cluster.raft.log.Archive``.

    Attributes:
        floor: all replicas have had the entries up to this index. A new leader that hasn't heard one doesn't lower it.
        released: the entries up to this index must go, even if a change scan needs them.
    """

    def __init__(self, log: EntryLog, budget: LogBudget, ports: Ports, is_scanned: bool = False) -> None:
        self.extent = Extent()
        self.floor = self.released = 0
        self._is_scanned = is_scanned
        self._scanned = (0, 0)
        """The last ``LogBudget.scanned_us``, and the index up to which a scan from then on needs no entry."""
        self._log = log
        self._budget = budget
        self._store = ports.store
        self._next_trim = Alarm(ports.scheduler, limits.ARCHIVE_TRIM_MS, self.trim)

    def open(self) -> None:
        """Find the archive of a log that was just read. Raises the store's errors."""
        extent, snapshot = _stored_extent(self._store, self._log), self._log.snapshot
        if snapshot is not None and extent.last == snapshot.index:
            self._set(extent)
        elif extent.size:
            # An older release has run since, and compacted the entries that followed.
            drop_archive(self._store, self._log)

    def close(self) -> None:
        """Leave the entries on disk, for the next ``open``."""
        self._next_trim.cancel()
        self._set(Extent())
        self.floor = self.released = 0
        self._scanned = (0, 0)

    def _needless(self) -> int:
        """Return the index up to which neither a replica nor a change scan needs the entries."""
        scanned_us = self._budget.scanned_us
        if not scanned_us or not self._is_scanned:
            return self.floor
        if self._scanned[0] != scanned_us:
            # The entry itself stays, as the proof that the log reaches back far enough.
            entry = self.last_entry_up_to(scanned_us, self._log.last_index)
            self._scanned = scanned_us, 0 if entry is None else entry.index - 1
        return min(self.floor, max(self._scanned[1], self.released))

    def write_compaction(self, persist: Persist) -> None:
        """Write a new snapshot, and keep the entries before it that a replica may lack. Raises the store's errors."""
        log, extent = self._log, self.extent
        assert persist.snapshot is not None
        assert log.snapshot is not None
        if not extent.size:
            base = min(max(self._needless(), log.snapshot.index), persist.snapshot.index)
            extent = Extent(base, log.term_at(base) or 0, base)
        added = list(log.between(extent.last, persist.snapshot.index))
        grown = extent._replace(last=persist.snapshot.index, size=extent.size + _size_of(added))
        log.write(persist, extent.last, [self._note(grown)] if added else [])
        self._set(grown)

    def trim(self) -> None:
        """Delete a slice of the oldest entries that are needless or too many, and come back for the next."""
        extent = self.extent
        excess = extent.size if self._store.read_only else self._budget.archive_excess(extent.size)
        needless = self._needless() if extent.size else 0
        if not extent.size or (excess <= 0 and needless <= extent.base):
            return
        if needless > extent.base:
            entries = self.read(extent.base + 1, min(needless, extent.last), limits.ARCHIVE_TRIM_BYTES)
        else:
            entries = self.read(extent.base + 1, extent.last, min(excess, limits.ARCHIVE_TRIM_BYTES))
        # If the store refuses, the replica's next tick tries again.
        with suppress(OuroError):
            if entries:
                self._delete(entries)
                self._next_trim.arm()
            else:
                # A range deletion overtakes the batch, which may still have the snapshot.
                self._store.settle()
                drop_archive(self._store, self._log)
                self._set(Extent())

    def term_at(self, index: int) -> int | None:
        """The term of an archived entry, or of the one before the first; None for any other."""
        if not self.extent.size or index < self.extent.base:
            return None
        if index == self.extent.base:
            return self.extent.base_term
        found = self.read(index, index, 0)
        return found[0].term if found else None

    def read(self, first: int, last: int, room: int) -> list[Entry]:
        """The first entry of [first, last], and as many more as fit this many bytes; they end at a gap or at damage."""
        entries: list[Entry] = []
        with suppress(OuroError):
            for key, encoded in self._store.scan(LOG, self._log.key(first), self._log.key(last + 1)):
                index = first + len(entries)
                room -= len(encoded) + ENTRY_BYTES
                if key != self._log.key(index) or (entries and room < 0):
                    break
                entries.append(decode_entry(index, encoded))
        return entries

    def entries(self, first: int, last: int, room: int) -> list[Entry]:
        """As ``read``, but from the log in memory if that has the first entry. Empty if neither has it."""
        start = self._start()
        if first <= start:
            is_archived = self.extent.size and first > self.extent.base
            return self.read(first, min(last, self.extent.last), room) if is_archived else []
        entries: list[Entry] = []
        for entry in self._log.between(first - 1, min(last, first + room // ENTRY_BYTES)):
            room -= len(entry.payload) + ENTRY_BYTES
            if entries and room < 0:
                break
            entries.append(entry)
        return entries

    def last_entry_up_to(self, at_us: int, last: int) -> Entry | None:
        """Find the last command up to an index whose stamp isn't after a time, on disk or in memory; None: gone."""
        start = self._start()
        found = self._search(at_us, start + 1, last)
        if found is None and self.extent.size:
            return self._search(at_us, self.extent.base + 1, min(start, last))
        return found

    def _search(self, at_us: int, low: int, high: int) -> Entry | None:
        """Search by halves, since stamps never fall. Other entries have no stamp, and count as the next command."""
        found = None
        while low <= high:
            middle = (low + high) // 2
            entry = self._next_command(middle, high)
            if entry is not None and head_of(entry).stamp <= at_us:
                found, low = entry, entry.index + 1
            else:
                high = middle - 1
        return found

    def _next_command(self, first: int, last: int) -> Entry | None:
        for index in range(first, last + 1):
            entries = self.entries(index, index, 0)
            if not entries or entries[0].kind is EntryKind.COMMAND:
                return entries[0] if entries else None
        return None

    def _start(self) -> int:
        assert self._log.snapshot is not None
        return self._log.snapshot.index

    def _delete(self, oldest: list[Entry]) -> None:
        size = _size_of(oldest)
        left = Extent(oldest[-1].index, oldest[-1].term, self.extent.last, self.extent.size - size)
        self._store.apply([*[(LOG, self._log.key(entry.index), None) for entry in oldest], self._note(left)])
        self._log.note_garbage(size)
        self._set(left)

    def _note(self, extent: Extent) -> Write:
        return METADATA, _note_key(self._log), _EXTENT.pack(*extent) if extent.size else None

    def _set(self, extent: Extent) -> None:
        self._budget.archived_bytes += extent.size - self.extent.size
        self._budget.archives += bool(extent.size) - bool(self.extent.size)
        self.extent = extent
