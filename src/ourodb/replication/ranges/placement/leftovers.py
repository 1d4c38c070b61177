"""Deletes the rows and logs of ranges that have moved off this node, after a delay that lets reads of them end.

A note in the store records each range that the node holds, from before its first row until its last is deleted. The
node may restart with a view from before it was given a range, and must not take that range for lost: so the note has
the epoch in which it was written.

A note names its keyspace, and a new keyspace may have taken that name. If the new one has leaders, what is outside
this node's ranges is left over just the same. If it is on the ring, its rows have nothing to do with the note.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final

import msgspec
import structlog

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import Scheduler, Store
from ourodb.cluster.metadata.entries import EntryLog
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError
from ourodb.replication.ranges.replica.flushed_intents import clear_flushed
from ourodb.replication.ranges.replica.log_archive import drop_archive
from ourodb.replication.ranges.replica.snapshot_fetch import mark_of
from ourodb.storage.engine.families import METADATA
from ourodb.storage.rows import Rows
from ourodb.storage.spans import uncovered
from ourodb.storage.write.range_deletion import RangeDeletion

log = structlog.get_logger()

NOTE: Final = b"held/"
"""The key prefix of ``Held`` in METADATA, followed by the range's id (u32)."""


class Held(msgspec.Struct, array_like=True, frozen=True):
    """The note of a range that this node holds, or held.

    Attributes:
        epoch: the metadata epoch when the node learnt that it holds the range with these bounds.
    """

    epoch: int
    keyspace: str
    start: bytes
    end: bytes | None


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Held).decode


class Leftovers:
    """Cleans up after the ranges that have left one node."""

    def __init__(
        self, store: Store, rows: Rows, scheduler: Scheduler, held: Callable[[], Collection[Range]]
    ) -> None:
        """
        Args:
            held: returns the ranges of which this node has a replica by its current view.
        """
        self._store = store
        self._rows = rows
        self._held = held
        self._notes: dict[int, Held] = {
            int.from_bytes(key[len(NOTE) :], "big"): _decode(value)
            for key, value in store.scan(METADATA, NOTE, NOTE + b"\xff" * 5)
        }
        self._refused: dict[int, None] = {}
        self._alarm = Alarm(scheduler, limits.MOVE_CLEAN_MS, self._clean)
        self._epoch = 0
        self._led: set[str] = set()
        """The keyspaces with leaders."""

    def hold(self, range_: Range, epoch: int) -> None:
        """Write the note of a new replica, or of new bounds. A refused write is retried with the next view."""
        before = self._notes.get(range_.id)
        if before is None or (before.start, before.end) != (range_.start, range_.end):
            note = Held(epoch, range_.keyspace, range_.start, range_.end)
            try:
                self._store.apply(((METADATA, _key(range_.id), _encode(note)),))
                self._notes[range_.id] = note
            except OuroError:
                self._refused[range_.id] = None

    def view_changed(self, view: ClusterView, held: Mapping[int, Range]) -> None:
        """Schedule a cleanup if the new view takes a range away."""
        self._epoch = view.epoch
        refused, self._refused = self._refused, {}
        for number in refused:
            if number in held:
                self.hold(held[number], view.epoch)
        if self._notes.keys() <= held.keys():
            return
        self._led = {each.keyspace for each in view.ranges.values()}
        if self._lost(held.values()):
            self._alarm.arm()

    def _lost(self, held: Collection[Range]) -> list[int]:
        # The log of an absorbed range shows that its rows are here (``replica.startup``).
        kept = {one.id for one in held} | {one.merged.range for one in held if one.merged is not None}
        return [
            number for number, note in self._notes.items() if number not in kept and note.epoch <= self._epoch
        ]

    def _clean(self) -> None:
        held = self._held()
        lost = self._lost(held)
        clearing = RangeDeletion(self._store)
        try:
            for note in [self._notes[number] for number in lost if self._notes[number].keyspace in self._led]:
                ours = [(one.start, one.end) for one in held if one.keyspace == note.keyspace]
                for start, end in uncovered(note.start, note.end, ours):
                    if note.keyspace == POSTGRES_KEYSPACE:
                        clear_flushed(self._store, clearing, start, end)
                    for table, _ in list(self._rows.registered()):
                        if table.keyspace == note.keyspace:
                            self._rows.clear(clearing, table, start, end)
            clearing.carry_out()
            for number in lost:
                entries = EntryLog(self._store, number)
                drop_archive(self._store, entries)
                entries.forget()
                self._store.apply(((METADATA, mark_of(number), None), (METADATA, _key(number), None)))
                del self._notes[number]
        except OuroError as error:
            log.warning("rows of ranges that moved away can't be deleted yet", reason=str(error))
            self._alarm.arm()


def _key(number: int) -> bytes:
    return NOTE + number.to_bytes(4, "big")
