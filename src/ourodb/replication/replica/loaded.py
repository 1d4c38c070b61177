"""Notes which positions of restored tables this node has loaded, and settles its rows when their restore ends.

A table's note is written before its first row, and is *open* while the table is reserved (``metadata.restore_rules``).
A span is added to it after its last row, and loaded rows stay until the end, so the note is true whatever moves.

Once a view has the table, the node *closes* the note, before anything reads or writes by that view:

- It deletes the rows of the positions that it doesn't hold: nothing else would.
- It looks for positions that it holds and hasn't loaded. The restore went on without this node, or its store was put
  back from a snapshot. A replica of a range then fetches all its rows, and a replica on the ring is repaired.

The test is whether a restored table lacks a closed note, so it doesn't matter whether the node saw the entry that ended
the restore, or crashed just after it. A closed note covers all positions. It stays as long as the table's rows, so no
late piece overwrites them, even if the node restarts with an older view. An open note whose table is neither reserved
nor in the schema or its history is that of a cancelled restore, and its rows are deleted.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Final

import msgspec
import structlog
from msgspec.structs import replace

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import NodeId, Scheduler, Store, value_of
from ourodb.cluster.metadata.restore_rules import holders
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.difference import changed
from ourodb.cql.schema.model import Keyspace, Schema, Table
from ourodb.errors import OuroError
from ourodb.storage.engine.families import DATA, METADATA
from ourodb.storage.rows import Rows
from ourodb.storage.spans import EVERYTHING, joined, without
from ourodb.storage.tokens import PositionRange
from ourodb.storage.write.range_deletion import RangeDeletion

log = structlog.get_logger()

NOTE: Final = b"loaded/"
"""In METADATA, followed by the table's incarnation (u32)."""


class _Note(msgspec.Struct, array_like=True, frozen=True):
    """The stored record of a table.

    Attributes:
        spans: the positions that are loaded.
        begun: those that may have rows.
    """

    spans: Sequence[tuple[bytes, bytes | None]] = ()
    begun: Sequence[tuple[bytes, bytes | None]] = ()
    is_closed: bool = False


_NEW: Final = _Note()
_CLOSED: Final = _Note((EVERYTHING,), is_closed=True)
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Note).decode


def _key(incarnation: int) -> bytes:
    return NOTE + incarnation.to_bytes(4, "big")


class Loaded:
    """The notes of one node. They are read from the store each time, so a lost batch takes them along with its rows."""

    def __init__(
        self,
        rows: Rows,
        scheduler: Scheduler,
        me: NodeId,
        mend: Callable[[ClusterView, Keyspace, list[PositionRange]], None],
    ) -> None:
        """
        Args:
            mend: has this node get the rows of these positions from other replicas; raises the store's errors.
        """
        self._rows = rows
        self._store: Store = rows.store
        self._me = me
        self._mend = mend
        self._view: ClusterView | None = None
        self._followed: tuple[Schema, range] | None = None
        """The schema and the reservation that the notes agree with."""
        self._alarm = Alarm(scheduler, limits.RESTORE_LOOK_MS, self._retry)
        self._has_notes = next(self._store.scan(METADATA, NOTE, NOTE + b"\xff" * 5), None) is not None
        self._store.follow_batches(self._batch_ended)

    def missing(self, incarnation: int, spans: Sequence[PositionRange]) -> list[PositionRange]:
        """The parts of these spans that aren't loaded."""
        return without(spans, (self._read(incarnation) or _NEW).spans)

    def is_missing(self, incarnation: int, spans: Sequence[PositionRange]) -> bool:
        """Whether no part of these spans is loaded."""
        return self.missing(incarnation, spans) == list(spans)

    def begin(self, incarnation: int, spans: Sequence[PositionRange]) -> None:
        """Note that rows of a reserved table are about to be written in these spans. Not synced."""
        note = self._read(incarnation) or _NEW
        self._write(incarnation, replace(note, begun=joined([*note.begun, *spans])))

    def complete(self, incarnation: int, spans: Sequence[PositionRange]) -> None:
        """Note spans whose rows are all on disk. Not synced."""
        note = self._read(incarnation) or _NEW
        self._write(incarnation, replace(note, spans=joined([*note.spans, *spans])))

    def view_changed(self, view: ClusterView) -> None:
        """Close the notes of the tables that a view has, and delete those of tables that are gone."""
        self._view = view
        self._rows.reserved = reserved = view.restores.reserved
        followed = self._followed
        if followed is not None and followed[1] == reserved:
            _, _, gone, come = changed(followed[0], view.schema)
            if not gone and not any(table.restored_at for table in come):
                self._followed = view.schema, reserved
                return
        try:
            self._follow(view)
            self._followed = view.schema, reserved
        except OuroError as error:
            log.error("the rows of a restore can't be settled yet", reason=str(error))
            self._alarm.arm()

    def _follow(self, view: ClusterView) -> None:
        restored = list(filter(attrgetter("restored_at"), (*view.schema.tables, *self._rows.kept())))
        if not restored and not self._has_notes:
            return
        known = {
            gone.incarnation
            for history in view.histories.values()
            for one in history.versions
            for gone in one.gone
        }
        kept = [table for table in self._rows.kept() if table.restored_at and table.incarnation in known]
        for keyspace in filter(
            None, map(view.schema.keyspaces.get, dict.fromkeys(one.keyspace for one in restored))
        ):
            tables = [table for table in keyspace.tables.values() if table.restored_at]
            tables += [table for table in kept if table.keyspace == keyspace.name]
            known.update(table.incarnation for table in tables)
            if unclosed := [one for one in tables if not (self._read(one.incarnation) or _NEW).is_closed]:
                self._close(view, keyspace, unclosed)
        notes = (
            self._store.scan(METADATA, NOTE, _key(view.schema.next_incarnation)) if self._has_notes else ()
        )
        for key, note in list(notes):
            incarnation = int.from_bytes(key[len(NOTE) :], "big")
            if incarnation not in known and incarnation not in self._rows.reserved:
                if not _decode(note).is_closed:
                    self._rows.drop(incarnation)
                self._store.apply(((METADATA, key, None),))

    def _close(self, view: ClusterView, keyspace: Keyspace, tables: Sequence[Table]) -> None:
        held = holders(view, keyspace).get(self._me, [])
        gaps = joined(gap for table in tables for gap in self.missing(table.incarnation, held))
        clearing = RangeDeletion(self._store)
        for table in tables:
            base, following = ((table.incarnation + more).to_bytes(4, "big") for more in (0, 1))
            for start, end in without((self._read(table.incarnation) or _NEW).begun, held):
                clearing.add(DATA, base + start, following if end is None else base + end)
        try:
            clearing.carry_out()
        except OuroError as error:
            log.warning("restored rows that other nodes hold stay on disk", reason=str(error))
        if gaps:
            log.warning(
                "this node lacks restored rows, and has to get them from others",
                keyspace=keyspace.name,
            )
            self._mend(view, keyspace, gaps)
        for table in tables:
            self._write(table.incarnation, _CLOSED)

    def _batch_ended(self, error: OuroError | None) -> None:
        if error is not None and self._has_notes:
            # The lost batch may have closed notes.
            self._followed = None
            self._alarm.arm()

    def _retry(self) -> None:
        if self._view is not None:
            self.view_changed(self._view)

    def _read(self, incarnation: int) -> _Note | None:
        found = value_of(self._store, METADATA, _key(incarnation))
        return None if found is None else _decode(found)

    def _write(self, incarnation: int, note: _Note) -> None:
        self._has_notes = True
        self._store.apply(((METADATA, _key(incarnation), _encode(note)),))
