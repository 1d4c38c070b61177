"""Puts the compactions of rows off during a burst of writes, as long as hardly anything reads the data files.

A compaction rewrites a level for a few flushed memtables, and so costs more processor time than the writes did. Files
that wait for it slow only the reads that miss the caches. So they pile up until the burst ends, reads begin, or they
are ``BURST_FILES_MAX``. One compaction then takes them all, and rewrites the level once.

Compactions that have fallen behind are never put off, so a load that outruns them runs as it would without this.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from ourodb.base import limits
from ourodb.storage.engine.families import DATA


class Bursts:
    """Those of one store.

    Attributes:
        writes, reads: the keys of DATA that the engine took, and its gets and seeks, since the last ``follow``.
        is_awaited: since then, some work has waited for compactions.
        is_holding: the engine starts no compaction of DATA by itself.
    """

    __slots__ = (
        "_columns",
        "_memtable_bytes",
        "_spare_bytes",
        "_was_quiet",
        "is_awaited",
        "is_holding",
        "reads",
        "writes",
    )

    def __init__(self, columns: Sequence[Any], memtable_bytes: int) -> None:
        self.writes = self.reads = 0
        self.is_awaited = self.is_holding = False
        self._columns = columns
        self._memtable_bytes = memtable_bytes
        self._spare_bytes = 0
        self._was_quiet = False
        """Before the last ``follow``. Writes and reads that take turns must not switch the engine each time."""

    def count(self, writes: int) -> None:
        """Take the keys of a batch. A burst begins at once: its first flush may already start a compaction."""
        before, self.writes = self.writes, self.writes + writes
        if before < limits.BURST_WRITES_MIN <= self.writes and self._was_quiet:
            self._decide()

    def follow(self, spare_bytes: int) -> None:
        """Take the disk's free bytes beyond its reserve, every few seconds."""
        self._spare_bytes, self._was_quiet = spare_bytes, self.writes < limits.BURST_WRITES_MIN
        self._decide()
        self.writes, self.reads, self.is_awaited = 0, 0, False

    def _decide(self) -> None:
        column = self._columns[DATA]
        holds = (
            self.writes >= max(limits.BURST_WRITES_MIN, limits.BURST_WRITES_PER_READ * self.reads)
            # Smaller ones could make too many files between two calls.
            and self._memtable_bytes >= limits.MEMTABLE_BYTES
            and self._spare_bytes > limits.BURST_ROOM_FACTOR * limits.BURST_FILES_MAX * self._memtable_bytes
            and not self.is_awaited
            and int(column.property_value("rocksdb.num-files-at-level0")) < limits.BURST_FILES_MAX
            and (self.is_holding or not self._has_work())
        )
        if holds != self.is_holding:
            # An engine that fails to write its file of options may follow them all the same. So a release is repeated.
            self.is_holding = True
            with suppress(Exception):
                column.set_options({"disable_auto_compactions": "true" if holds else "false"})
                self.is_holding = holds

    def _has_work(self) -> bool:
        number = self._columns[DATA].property_int_value
        return bool(number("rocksdb.compaction-pending") or number("rocksdb.num-running-compactions"))
