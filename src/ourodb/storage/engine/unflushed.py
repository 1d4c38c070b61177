"""Remembers where the memtables of DATA may have entries, which the engine doesn't tell.

Each table has a *hull*: the first and the last key that were written. In PostgreSQL's table each space has one. A
generation of hulls is forgotten once the memtables have no more entries than were written after it.

Each generation also keeps a few of PostgreSQL's keys, which serve samples as the fence keys of a data file do.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from ourodb.base import limits
from ourodb.base.checksum import crc32
from ourodb.storage.records.key_values import space_prefix

_TABLE_BYTES: Final = 4
_AFTER_ALL: Final = b"\xff" * (_TABLE_BYTES + 1)


class Hull:
    __slots__ = ("first", "last")

    def __init__(self, first: bytes, last: bytes) -> None:
        self.first = first
        self.last = last


class Unflushed:
    """Those of one store, which covers keys before the engine gets them.

    Attributes:
        entries: what the engine has taken. The store counts them, and may count too few.
        divided: the prefix of PostgreSQL's table.
    """

    __slots__ = (
        "_closed_entries",
        "_last",
        "_newer",
        "_newer_fences",
        "_older",
        "_older_fences",
        "divided",
        "entries",
    )

    def __init__(self) -> None:
        self.entries = 0
        self.divided = b""
        self._closed_entries = 0
        self._newer: dict[bytes, Hull] = {}
        # The engine may have replayed its log.
        self._older = {b"": Hull(b"", _AFTER_ALL)}
        self._last: Hull | None = None
        self._newer_fences: list[bytes] = []
        self._older_fences: list[bytes] = []

    def cover(self, keys: Iterable[bytes]) -> None:
        divided = self.divided
        for key in keys:
            hull = self._last
            if hull is None or key > hull.last or key < hull.first:
                self.cover_span(key, key)
            if divided and key.startswith(divided) and not crc32(key) % limits.UNFLUSHED_FENCE_KEYS:
                self._newer_fences.append(key)

    def cover_ascending(self, keys: list[bytes]) -> None:
        if keys and self._group_of(keys[0]) == self._group_of(keys[-1]):
            self.cover_span(keys[0], keys[-1])
            if keys[0][:_TABLE_BYTES] == self.divided:
                step = limits.UNFLUSHED_FENCE_KEYS
                self._newer_fences += keys[crc32(keys[0]) % step :: step]
        else:
            self.cover(keys)

    def cover_span(self, first: bytes, last: bytes) -> None:
        group = self._group_of(first)
        if len(self._newer) >= limits.UNFLUSHED_SPACES_MAX and group not in self._newer:
            group = first[:_TABLE_BYTES]
        hull = self._newer.get(group)
        if hull is None:
            hull = self._newer[group] = Hull(first, last)
        if first < hull.first:
            hull.first = first
        if last > hull.last:
            hull.last = last
        self._last = hull

    def _group_of(self, key: bytes) -> bytes:
        table = key[:_TABLE_BYTES]
        return space_prefix(key) if table == self.divided else table

    def first_in(self, start: bytes, end: bytes) -> bytes:
        """Return the first key of [start, end) that may be unflushed, or ``end``."""
        for hulls in (self._older, self._newer):
            for hull in hulls.values():
                if hull.last >= start and hull.first < end:
                    end = max(hull.first, start)
        return end

    def fences_in(self, start: bytes, end: bytes) -> list[bytes]:
        """Return the fence keys between two keys, ascending."""
        return sorted({key: None for key in self._older_fences + self._newer_fences if start < key < end})

    def forget_flushed(self, entries_in_memory: int) -> bool:
        """Return whether any hull has gone."""
        has_gone = False
        while (self._older or self._newer) and (
            not self._older or entries_in_memory <= self.entries - self._closed_entries
        ):
            has_gone = has_gone or bool(self._older)
            self._older, self._newer, self._last = self._newer, {}, None
            self._older_fences, self._newer_fences = self._newer_fences, []
            self._closed_entries = self.entries
        return has_gone
