"""Keeps the rows of truncated, dropped and replaced tables in keyspaces with leaders, for reads of the past.

The schema's history names these incarnations (``cluster.metadata.history``). A node keeps them all, also those that it
never saw as present tables, before a range applies an entry: a replica that lags still applies their writes. Backups
read them. ``AS OF`` finds those of a table that was truncated, but not those of another table that had its name.

Their rows go when the history loses them, when the retention is over by this node's clock, or when its disk is full.
The node first records that it has forgotten the time before, so a longer retention doesn't claim it again.

Before RELEASE_3 there is no history. Then a node keeps only truncated tables, each with a note in its store. They go
with their table, since a new table may take its name.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec
import structlog

from ourodb.base.ports import MICROS, Clock, DiskRoom, Store
from ourodb.cluster.metadata.history import kept_tables
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.model import Schema, Table
from ourodb.cql.schema.versions import History
from ourodb.errors import InvalidRequest, OuroError, StoreReadOnly
from ourodb.storage.engine.families import METADATA
from ourodb.storage.rows import Rows
from ourodb.storage.write.past import Past

log = structlog.get_logger()

NOTE: Final = b"truncated/"
"""The key prefix of ``_Note`` in METADATA, followed by the old incarnation (u32)."""


class _Note(msgspec.Struct, array_like=True, frozen=True):
    """The stored record of a truncation.

    Attributes:
        at_us: when the table was truncated, the same on a node that learns of it late.
        until_us: the rows are kept until then.
    """

    keyspace: str
    name: str
    at_us: int
    until_us: int


_NO_HISTORY: Final = History(0)
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Note).decode


class _Kept(NamedTuple):
    """An incarnation that the history names, and when it ended."""

    keyspace: str
    until_us: int


class Truncated:
    """The former incarnations whose rows one node keeps."""

    def __init__(self, store: Store, rows: Rows, clock: Clock, view: ClusterView) -> None:
        self._store = store
        self._rows = rows
        self._clock = clock
        self._notes: dict[int, _Note] = {
            int.from_bytes(key[len(NOTE) :], "big"): _decode(value)
            for key, value in store.scan(METADATA, NOTE, NOTE + b"\xff" * 5)
        }
        for incarnation, note in self._notes.items():
            table = view.schema.table(note.keyspace, note.name)
            if table is not None:
                rows.keep(replace(table, incarnation=incarnation))
        self._histories: Mapping[str, History] = {}
        self._named: dict[int, _Kept] = {}
        self._kept: dict[int, _Kept] = {}
        """The incarnations in the history whose rows are still here."""
        self.follow(view)

    @property
    def incarnations(self) -> Collection[int]:
        """The incarnations whose rows must not be deleted yet."""
        return [*self._notes, *self._kept]

    def follow(self, view: ClusterView) -> None:
        """Keep the incarnations that the history has gained, and delete those that it has lost."""
        if view.histories is self._histories:
            return
        before, self._histories = self._named, view.histories
        self._named = {
            gone.incarnation: _Kept(name, version.until_us)
            for name, history in view.histories.items()
            for version in history.versions
            for gone in version.gone
        }
        gained = {number: kept for number, kept in self._named.items() if number not in before}
        self._kept |= gained
        first_us = {kept.keyspace: kept.until_us for kept in reversed(gained.values())}
        for name, until_us in first_us.items():
            for table in kept_tables(view, name, until_us - 1):
                self._rows.keep(table)
        for incarnation in [number for number in self._kept if number not in self._named]:
            del self._kept[incarnation]
            try:
                self._rows.drop(incarnation)
            except OuroError as error:
                # The next start of this node deletes them.
                log.warning("rows of a table that is gone stay on disk for now", reason=str(error))

    def keep(self, table: Table, schema: Schema) -> bool:
        """Return whether the rows of an incarnation that has just gone are kept; call ``follow`` first."""
        present = schema.table(table.keyspace, table.name)
        if present is None or present.id != table.id:
            for incarnation, note in self._notes.items():
                if (note.keyspace, note.name) == (table.keyspace, table.name):
                    self._notes[incarnation] = _Note(note.keyspace, note.name, at_us=0, until_us=0)
            self._forget_noted()
            return table.incarnation in self._kept
        keyspace = schema.keyspaces[table.keyspace]
        if table.incarnation in self._kept or not keyspace.has_leaders:
            return keyspace.has_leaders
        now_us = self._clock.wall_us()
        at_us = present.truncated_at_us or now_us
        note = _Note(table.keyspace, table.name, at_us, now_us + keyspace.history_seconds * MICROS)
        self._store.apply(((METADATA, NOTE + table.incarnation.to_bytes(4, "big"), _encode(note)),))
        self._notes[table.incarnation] = note
        self._rows.keep(table)
        return True

    def at(self, table: Table, at_us: int) -> Table:
        """Return the table as of a moment: an earlier incarnation, if it was truncated since.

        Raises:
            InvalidRequest: that isn't known any more.
        """
        history = self._histories.get(table.keyspace, _NO_HISTORY)
        ended = [gone for one in history.after(at_us) for gone in one.gone if gone.table == table.name]
        incarnation = table.incarnation
        while ended and ended[-1].is_truncated:
            incarnation = ended.pop().incarnation
        if at_us < history.lost_us or (incarnation != table.incarnation and incarnation not in self._kept):
            raise InvalidRequest(
                "It isn't known any more what the rows were at that moment: a table of keyspace"
                f" '{table.keyspace}' was truncated or dropped since, and its rows are gone. Name a later moment"
            )
        noted = [
            number
            for number, note in self._notes.items()
            if (note.keyspace, note.name) == (table.keyspace, table.name) and note.at_us > at_us
        ]
        if noted and not ended:
            incarnation = min(noted)
        return table if incarnation == table.incarnation else replace(table, incarnation=incarnation)

    def forget(self, pasts: Mapping[str, Past]) -> None:
        """Delete the rows whose time is over.

        Args:
            pasts: the histories, by keyspace.
        """
        self._forget_noted()
        now_us = self._clock.wall_us()
        needs_space = DiskRoom.NONE < self._store.space < DiskRoom.AMPLE
        for incarnation, kept in list(self._kept.items()):
            past = pasts[kept.keyspace]
            kept_s = 0 if needs_space else past.kept_s
            retained_us = past.timeline.timestamp_ago(now_us, kept_s * MICROS)
            if kept.until_us < retained_us or kept.until_us <= past.forgotten_us:
                try:
                    # A failed store refuses this note, and takes the deletion. The next call writes the note.
                    with suppress(StoreReadOnly):
                        past.forget_up_to(kept.until_us)
                    self._rows.drop(incarnation)
                except OuroError as error:
                    log.warning("rows of a table that is gone stay on disk for now", reason=str(error))
                    return
                del self._kept[incarnation]

    def _forget_noted(self) -> None:
        now_us = self._clock.wall_us()
        for incarnation in [number for number, note in self._notes.items() if note.until_us < now_us]:
            try:
                self._rows.drop(incarnation)
                self._store.apply(((METADATA, NOTE + incarnation.to_bytes(4, "big"), None),))
            except OuroError as error:
                log.warning("rows of a truncated table stay on disk for now", reason=str(error))
                return
            del self._notes[incarnation]
