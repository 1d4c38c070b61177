"""A node's indexes of changes: one for each table ``WITH cdc = true``, for as long as the option is on.

An index that begins with an empty table names all that the node ever applied there. Any other begins with a gap, and
enters the expiries of the stored rows before it can be read. That is so after ALTER TABLE, a migration
(``node.migrations``), and a restore of the table or of the node.

Entries go when they are older than the retention, or when the indexes together take more than their share of the disk.
The largest indexes give way first. No write ever waits for a reader.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from functools import partial
from operator import attrgetter

import msgspec
import structlog

from ourodb.base import limits
from ourodb.base.ports import MICROS, Ports
from ourodb.base.time_slices import Slicer
from ourodb.config import Config
from ourodb.cql.schema.difference import changed
from ourodb.cql.schema.model import Schema, Table
from ourodb.errors import OuroError
from ourodb.storage.changes.entries import EXPIRIES, WRITES
from ourodb.storage.changes.table_index import ChangeIndex, Note, delete
from ourodb.storage.engine.families import CHANGE_INDEX, DATA, METADATA
from ourodb.storage.rows import Rows, TableRows
from ourodb.storage.write.apply import TableUse
from ourodb.storage.write.range_deletion import is_empty

log = structlog.get_logger()


class ChangeIndexes:
    """Begins, ends and shortens the indexes.

    Attributes:
        free_bytes: the disk's free room; None while it isn't known.
        dropped_early: how often an index was shortened to keep to the share.
    """

    def __init__(self, rows: Rows, ports: Ports, slicer: Slicer, config: Config) -> None:
        self.free_bytes: int | None = None
        self.dropped_early = 0
        self._rows = rows
        self._ports = ports
        self._store = ports.store
        self._slicer = slicer
        self._retention_s = config.cdc_retention
        self._percent = config.cdc_disk_percent
        self._indexes: dict[int, tuple[Table, TableUse, ChangeIndex]] = {}
        self._followed: Schema | None = None
        self._building: dict[ChangeIndex, None] = {}
        self._ended: dict[int, None] = {}
        """The incarnations whose entries have yet to be deleted."""
        self._failed: dict[int, None] = {}
        """The incarnations whose index couldn't begin."""
        self._to_look_at: deque[int] = deque()

    def get(self, incarnation: int) -> ChangeIndex | None:
        """Return a table's index, if it has one."""
        found = self._indexes.get(incarnation)
        return None if found is None else found[2]

    def __iter__(self) -> Iterator[tuple[Table, ChangeIndex]]:
        return ((table, index) for table, _, index in self._indexes.values())

    def start(self, schema: Schema, *, is_restored: bool) -> None:
        """Go on with the stored indexes, before anything is written. See ``follow``.

        Args:
            is_restored: the store is from a snapshot, so readers may know of stamps that it would take again.
        Raises:
            StoreError: the store can't be read.
        """
        for key, value in list(self._store.scan(METADATA, CHANGE_INDEX, CHANGE_INDEX + b"\xff" * 5)):
            incarnation = int.from_bytes(key[len(CHANGE_INDEX) :], "big")
            rows = self._rows.known(incarnation) if self._rows.has(incarnation) else None
            if rows is None or not rows.table.options.cdc:
                self._ended[incarnation] = None
            elif value and not is_restored:
                note = msgspec.msgpack.decode(value, type=Note)
                index = ChangeIndex(rows, self._ports.clock, note, is_new=False)
                index.renew(self._draw_id())
                self._attach(rows, index)
            else:
                self._begin(rows, is_first=False)
        self.follow(schema)

    def follow(self, schema: Schema) -> None:
        """Begin and end indexes, once the tables of a schema are registered."""
        before, self._followed = self._followed, schema
        if before is not None:
            _, _, gone, come = changed(before, schema)
            if not any(table.options.cdc for table in (*gone, *come)):
                return
        wanted = {
            table.incarnation: self._rows.known(table.incarnation)
            for table in filter(attrgetter("options.cdc"), schema.tables)
            if self._rows.has(table.incarnation)
        }
        for incarnation in [one for one in self._indexes if one not in wanted]:
            _, use, index = self._indexes.pop(incarnation)
            use.changes, index.is_closed = None, True
            self._ended[incarnation] = None
        self._failed = {one: None for one in self._failed if one in wanted}
        for incarnation, rows in wanted.items():
            known = self.get(incarnation)
            if known is None:
                self._begin(rows, is_first=incarnation not in self._ended and incarnation not in self._failed)
            elif self._indexes[incarnation][0] is not rows.table:
                self._attach(rows, known)
        self._delete_ended()

    def _begin(self, rows: TableRows, *, is_first: bool) -> None:
        keys, clock = rows.keys, self._ports.clock
        has_rows = not is_empty(self._store, DATA, keys.incarnation, keys.end)
        note = Note(
            index_id=self._draw_id(),
            whole_since_us=0 if is_first and not has_rows else clock.wall_us(),
            unbuilt=keys.incarnation if has_rows else None,
        )
        self._ended.pop(rows.table.incarnation, None)
        try:
            index = ChangeIndex(rows, clock, note, is_new=True)
        except OuroError as error:
            if rows.table.incarnation not in self._failed:
                log.error("a table has no index of changes", table=rows.table.name, reason=str(error))
            self._ended[rows.table.incarnation] = self._failed[rows.table.incarnation] = None
            return
        self._failed.pop(rows.table.incarnation, None)
        self._attach(rows, index)
        index.sync(lambda error: None)

    def _draw_id(self) -> int:
        return 1 + self._ports.random.below(limits.CHANGE_INDEX_IDS)

    def _attach(self, rows: TableRows, index: ChangeIndex) -> None:
        index.entries.keys, rows.use.changes = rows.keys, index.entries
        self._indexes[rows.table.incarnation] = rows.table, rows.use, index
        self._build(rows.table, index)

    def _build(self, table: Table, index: ChangeIndex) -> None:
        if index.note.unbuilt is None:
            self._building.pop(index, None)
        elif index not in self._building:

            def failed(error: Exception) -> None:
                self._building.pop(index, None)
                log.warning("an index of changes isn't built yet", table=table.name, reason=str(error))

            self._building[index] = None
            self._slicer.add(index.building(self._rows), failed)

    def _delete_ended(self) -> None:
        """Void the notes of ended indexes, and delete their entries once that is on disk. ``tick`` tries again."""
        ended = list(self._ended)
        if ended:
            try:
                self._store.apply([(METADATA, _key(incarnation), b"") for incarnation in ended])
            except OuroError:
                return
            self._store.sync(partial(self._voided, ended))

    def _voided(self, ended: list[int], error: Exception | None) -> None:
        for incarnation in ended if error is None else ():
            start, end = (number.to_bytes(4, "big") for number in (incarnation, incarnation + 1))
            if incarnation in self._ended and all(
                delete(self._store, run + start, run + end) for run in (WRITES, EXPIRIES)
            ):
                try:
                    self._store.apply(((METADATA, _key(incarnation), None),))
                except OuroError:
                    return
                del self._ended[incarnation]

    def tick(self, *, is_clock_checked: bool) -> None:
        """Drop what is too much or too old, and retry what has failed. The node calls this every few seconds."""
        for incarnation in list(self._failed):
            self._begin(self._rows.known(incarnation), is_first=False)
        self._delete_ended()
        self._building = {index: None for index in self._building if not index.is_closed}
        if not self._to_look_at:
            self._to_look_at.extend(self._indexes)
        second = self._ports.clock.wall_us() // MICROS - self._retention_s
        try:
            self._keep_to_share()
            for _ in range(min(len(self._to_look_at), limits.CHANGE_INDEXES_PER_LOOK)):
                if (found := self._indexes.get(self._to_look_at.popleft())) is not None:
                    table, _, index = found
                    self._build(table, index)
                    if is_clock_checked:
                        index.drop_older(second, self._retention_s // limits.CDC_DROPS_PER_RETENTION)
        except OuroError as error:
            log.warning("old entries of an index of changes stay for now", reason=str(error))

    def _keep_to_share(self) -> None:
        sizes = sorted(index.size for _, index in self)
        if self.free_bytes is None or not sizes:
            return
        share = max((self.free_bytes + sum(sizes)) * self._percent // 100, limits.CDC_SHARE_BYTES_MIN)
        if sum(sizes) <= share:
            return
        # Some room below the share makes the next drop rare. What a small index doesn't need goes to the larger ones.
        room = share * limits.CDC_SHORTENED_PERCENT // 100
        while sizes[0] <= room // len(sizes):
            room -= sizes.pop(0)
        for table, index in self:
            if index.size > room // len(sizes):
                index.shorten_to(room // len(sizes))
                self.dropped_early += 1
                log.warning(
                    "changes were dropped before --cdc-retention, to keep to --cdc-disk-percent",
                    table=f"{table.keyspace}.{table.name}",
                )


def _key(incarnation: int) -> bytes:
    return CHANGE_INDEX + incarnation.to_bytes(4, "big")
