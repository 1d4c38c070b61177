"""Rewrites the keys that 0.1.0 left in a store and couldn't read after an ALTER TYPE (see ``key_migration``).

A node scans its store before it serves (``respell_all``). But the hints and logged batches that 0.1.0 left on any
member bring such keys again, and so does an old entry of the metadata log that the node applies late
(``AddField.keeps_keys``). So ``OldKeys`` goes on scanning, in slices between requests, until two scans have found
nothing after these writes were gone. It then marks the store, and never scans it again. Only tables with user types in
their keys take any time.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from typing import Final, cast

import structlog

from ourodb.base.ports import DiskRoom, Scheduler, Store, Timer, Write, value_of
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.types import fields_in_keys
from ourodb.errors import OuroError
from ourodb.node.migrations.key_migration import Respelling
from ourodb.storage.engine.families import DATA, METADATA
from ourodb.storage.records.keys import RANGE_TOMBSTONE, position_end
from ourodb.storage.records.mutation import KeyedRecord, Mutation
from ourodb.storage.records.record import decode_range
from ourodb.storage.rows import Rows
from ourodb.storage.write.apply import TableUse, apply_all

log = structlog.get_logger()

KEYS_SPELLED: Final = b"keys-spelled"
"""In METADATA: the store has no old keys."""
KEYS_PER_SLICE: Final = 200
SLICE_GAP_MS: Final = 5
FIRST_LOOK_MS: Final = 3_000
"""By then the live members have delivered their first hints."""
LOOK_EVERY_MS: Final = 15_000
LOOKS_IN_VAIN: Final = 2
"""After so many scans in a row without an old key the store is marked."""


class OldKeys:
    """Scans one node's store for old keys, as long as more may arrive."""

    __slots__ = ("_may_arrive", "_pauses", "_scheduler", "_store", "_timer", "_uses")

    def __init__(self, rows: Rows, scheduler: Scheduler, may_arrive: Callable[[], bool]) -> None:
        """
        Args:
            may_arrive: whether any member may still have hints or logged batches that 0.1.0 has stored.
        """
        rows.on_altered = self._on_altered
        self._store = rows.store
        self._uses = rows.registered
        self._scheduler = scheduler
        self._may_arrive = may_arrive
        self._pauses: Iterator[int] = iter(())
        self._timer: Timer | None = None

    def start(self, *, is_alone: bool) -> None:
        """Go on after ``respell_all``, unless the store is marked.

        Args:
            is_alone: there is no other node whose writes could be on their way.
        """
        if _is_marked(self._store):
            return
        if is_alone and not self._may_arrive():
            self._store.apply(((METADATA, KEYS_SPELLED, b"\x01"),))
        else:
            self._begin_scans()

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_altered(self, before: Table, table: Table, use: TableUse) -> None:
        """Scan an altered table, if its keys now encode another number of a type's fields."""
        fields = fields_in_keys(before)
        if any(fields.get(name, count) != count for name, count in fields_in_keys(table).items()):
            try:
                self._store.apply(((METADATA, KEYS_SPELLED, None),))
                respell(self._store, table, use)
            except OuroError as error:
                log.error("keys from before a type gained fields stay", table=table.name, reason=str(error))
            self._begin_scans()

    def _begin_scans(self) -> None:
        self.stop()
        self._pauses = self._scan_until_clean()
        self._timer = self._scheduler.after(FIRST_LOOK_MS, self._resume)

    def _resume(self) -> None:
        pause_ms = next(self._pauses, None)
        self._timer = None if pause_ms is None else self._scheduler.after(pause_ms, self._resume)

    def _scan_until_clean(self) -> Iterator[int]:
        """Scan in slices until the store can be marked; yields the pause after each, in milliseconds."""
        in_vain = 0
        while True:
            try:
                is_clean = not self._may_arrive()
                for table, use in list(self._uses()):
                    for count in respelled(self._store, table, use):
                        is_clean = is_clean and not count
                        yield SLICE_GAP_MS
                in_vain = in_vain + 1 if is_clean else 0
                if in_vain >= LOOKS_IN_VAIN:
                    self._store.apply(((METADATA, KEYS_SPELLED, b"\x01"),))
                    return
            except OuroError as error:
                log.warning("old keys can't be looked for now", reason=str(error))
            yield LOOK_EVERY_MS


def respell_all(store: Store, tables: Iterable[tuple[Table, TableUse]]) -> None:
    """Move the records of all tables to their current keys, unless the store is marked."""
    if not _is_marked(store):
        for table, use in tables:
            respell(store, table, use)


def respell(store: Store, table: Table, use: TableUse) -> None:
    """Move a table's records to their current keys."""
    count = sum(respelled(store, table, use))
    if count:
        log.info(
            "keys from before a type gained fields", keyspace=table.keyspace, table=table.name, count=count
        )


def respelled(store: Store, table: Table, use: TableUse) -> Iterator[int]:
    """``respell`` in slices; yields how many keys each slice changed."""
    respelling = Respelling(table)
    if not respelling.is_needed or table.is_ordered:
        return
    # A key that can be read in two ways is an old one only where others are.
    at: bytes | None = use.incarnation
    has_old = False
    while at is not None and not has_old:
        at, has_old = _has_old(store, use, respelling, at)
        yield 0
    at = use.incarnation if has_old else None
    while at is not None:
        at, count = _respell_some(store, table, use, respelling, at)
        yield count


def _has_old(store: Store, use: TableUse, respelling: Respelling, start: bytes) -> tuple[bytes | None, bool]:
    """(the key to continue at, or None at the end; whether the slice had an old key)."""
    for count, (key, record) in enumerate(_records(store, use, start)):
        if count == KEYS_PER_SLICE:
            return key, False
        if not respelling.can_read(key[position_end(key) :], record):
            return key, True
    return None, False


def _respell_some(
    store: Store, table: Table, use: TableUse, respelling: Respelling, start: bytes
) -> tuple[bytes | None, int]:
    """(the key to continue at, or None at the end; how many keys were changed). The range tombstones of a partition
    depend on each other, so they are changed in one slice.
    """
    found: dict[bytes, list[KeyedRecord]] = {}
    old: dict[bytes, None] = {}
    following = None
    for count, (key, record) in enumerate(_records(store, use, start)):
        at = position_end(key)
        if count >= KEYS_PER_SLICE and key[at] != RANGE_TOMBSTONE:
            following = key
            break
        write = respelling.respelled(key[at:], record)
        if write is None:
            log.warning("a key that can't be read", keyspace=table.keyspace, table=table.name, key=key.hex())
        elif write != (key[at:], record):
            old[key] = None
            writes = found.setdefault(key[4:at], [])
            if not _is_void(write):
                writes.append(write)
    if old:
        # With 0 as the time of both the mutation and its arrival, a tombstone keeps its deletion time.
        mutations = [
            (use, Mutation(table.incarnation, position, writes, 0)) for position, writes in found.items()
        ]
        apply_all(cast(Store, _WithoutOld(store, old)), mutations, 0)
        store.settle()
    return following, len(old)


def _records(store: Store, use: TableUse, start: bytes) -> Iterator[tuple[bytes, bytes]]:
    end = (int.from_bytes(use.incarnation, "big") + 1).to_bytes(4, "big")
    return store.scan(DATA, start, end)


def _is_void(write: KeyedRecord) -> bool:
    """Whether it is an empty range tombstone: an old fragment, cut off behind values that the type lacked then."""
    suffix, record = write
    return suffix[0] == RANGE_TOMBSTONE and suffix[1:] >= decode_range(record)[0]


def _is_marked(store: Store) -> bool:
    return value_of(store, METADATA, KEYS_SPELLED) is not None


class _WithoutOld:
    """A store as it will be once some old keys are deleted, which its one write does.

    A new range tombstone would be cut where an old one seems to lie. Yet the old keys can't be deleted first: a scan
    writes what is pending, and a kill or a full disk would then leave the records under neither key.

    Its ``get`` never answers LATER, because the scan can't wait.
    """

    space = DiskRoom.AMPLE
    """So that a full disk fails the write, which then takes nothing from the reserve."""

    def __init__(self, store: Store, old: Collection[bytes]) -> None:
        self._store = store
        self._old = old

    def apply(self, writes: Iterable[Write]) -> None:
        self._store.apply([*((DATA, key, None) for key in self._old), *writes])

    def scan(
        self, family: int, start: bytes, end: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        pairs = self._store.scan(family, start, end, reverse=reverse)
        return (pair for pair in pairs if family != DATA or pair[0] not in self._old)

    def get(self, family: int, key: bytes) -> bytes | None:
        return None if family == DATA and key in self._old else value_of(self._store, family, key)

    def get_all(self, family: int, keys: list[bytes], bytes_max: int) -> list[bytes | None]:
        return [self.get(family, key) for key in keys]
