"""Keeps the rows of truncated tables for reads as of a moment before the truncation.

TRUNCATE gives a table a new incarnation. In keyspaces with leaders the old one's rows stay as long as other history
does (``history_seconds``), and a replica that lags still applies its writes. No other read finds them. They go with
their table, since a new table may take its name.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Final

import msgspec
import structlog

from ourodb.errors import OuroError
from ourodb.ports import MICROS, Clock, Store
from ourodb.schema.model import Schema, Table
from ourodb.storage.families import METADATA
from ourodb.storage.rows import Rows

log = structlog.get_logger()

NOTE: Final = b"truncated/"
"""In METADATA, followed by the old incarnation (u32)."""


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


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Note).decode


class Truncated:
    """The truncated tables whose rows one node keeps."""

    def __init__(self, store: Store, rows: Rows, clock: Clock, schema: Schema) -> None:
        self._store = store
        self._rows = rows
        self._clock = clock
        self._notes: dict[int, _Note] = {
            int.from_bytes(key[len(NOTE) :], "big"): _decode(value)
            for key, value in store.scan(METADATA, NOTE, NOTE + b"\xff" * 5)
        }
        for incarnation, note in self._notes.items():
            table = schema.table(note.keyspace, note.name)
            if table is not None:
                rows.keep(replace(table, incarnation=incarnation))

    @property
    def incarnations(self) -> Collection[int]:
        """The incarnations whose rows must not be deleted yet."""
        return self._notes.keys()

    def keep(self, table: Table, schema: Schema) -> bool:
        """Keep the rows of an incarnation that is gone, if it was truncated; return whether they are kept."""
        present = schema.table(table.keyspace, table.name)
        if present is None or present.id != table.id:
            for incarnation, note in self._notes.items():
                if (note.keyspace, note.name) == (table.keyspace, table.name):
                    self._notes[incarnation] = _Note(note.keyspace, note.name, at_us=0, until_us=0)
            self.forget()
            return False
        keyspace = schema.keyspaces[table.keyspace]
        if not keyspace.has_leaders:
            return False
        now_us = self._clock.wall_us()
        at_us = present.truncated_at_us or now_us
        note = _Note(table.keyspace, table.name, at_us, now_us + keyspace.history_seconds * MICROS)
        self._store.apply(((METADATA, NOTE + table.incarnation.to_bytes(4, "big"), _encode(note)),))
        self._notes[table.incarnation] = note
        self._rows.keep(table)
        return True

    def at(self, table: Table, at_us: int) -> Table:
        """Return the table as of a moment: an earlier incarnation, if it was truncated since."""
        found = [
            (note.at_us, incarnation)
            for incarnation, note in self._notes.items()
            if (note.keyspace, note.name) == (table.keyspace, table.name) and note.at_us > at_us
        ]
        return replace(table, incarnation=min(found)[1]) if found else table

    def forget(self) -> None:
        """Delete the rows whose time is over."""
        now_us = self._clock.wall_us()
        for incarnation in [number for number, note in self._notes.items() if note.until_us < now_us]:
            try:
                self._rows.drop(incarnation)
                self._store.apply(((METADATA, NOTE + incarnation.to_bytes(4, "big"), None),))
            except OuroError as error:
                log.warning("rows of a truncated table stay on disk for now", reason=str(error))
                return
            del self._notes[incarnation]
