"""Deletes the rows and logs of ranges that have moved off this node, after a delay that lets reads of them end.

A note in the store records each range that the node holds, from before its first row until its last is deleted. The
node may restart with a view from before it was given a range, and must not take that range for lost: so the note has
the epoch in which it was written.

A range may shrink without leaving this node a note for its other part: it is split while it is elsewhere, or the node
hears of a split and a move at once. Its note then keeps the former bounds until that part is deleted.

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
        self._shrunk: dict[int, None] = {}
        """The ranges whose notes have former bounds."""
        self._away: set[int] = set()
        """The ranges that have left since their notes were written. One that returns needs a note of that epoch."""
        self._alarm = Alarm(scheduler, limits.MOVE_CLEAN_MS, self._clean)
        self._epoch = 0
        self._led: set[str] = set()
        """The keyspaces with leaders."""

    def hold(self, range_: Range, epoch: int, together: Collection[Range]) -> None:
        """Write the note of a new replica, or of new bounds. A refused write is retried with the next view.

        Args:
            together: this range, and others that the node holds, such as the other half of a split.
        """
        note, before = Held(epoch, range_.keyspace, range_.start, range_.end), self._notes.get(range_.id)
        is_unchanged = before is not None and (before.start, before.end) == (note.start, note.end)
        if is_unchanged and range_.id not in self._shrunk and range_.id not in self._away:
            return
        if before is not None and _outside(before, together):
            note = Held(max(epoch, before.epoch), note.keyspace, before.start, before.end)
            self._shrunk[range_.id] = None
            self._led.add(note.keyspace)
            self._alarm.arm()
        try:
            self._write(range_.id, note)
        except OuroError:
            self._refused[range_.id] = None

    def _write(self, number: int, note: Held) -> None:
        self._store.apply(((METADATA, _key(number), _encode(note)),))
        self._notes[number] = note
        self._away.discard(number)

    def view_changed(self, view: ClusterView, held: Mapping[int, Range]) -> None:
        """Schedule a cleanup if the new view takes a range away."""
        self._epoch = view.epoch
        refused, self._refused = self._refused, {}
        for number in refused:
            if number in held:
                self.hold(held[number], view.epoch, held.values())
        if self._notes.keys() <= held.keys() and not self._shrunk:
            return
        self._led = {each.keyspace for each in view.ranges.values()}
        lost = self._lost(held.values())
        self._away.update(lost)
        if self._shrunk or lost:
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
        shrunk = [one for one in held if one.id in self._shrunk and self._notes[one.id].epoch <= self._epoch]
        notes = [self._notes[number] for number in (*lost, *(one.id for one in shrunk))]
        ours: list[Range | Held] = [
            *held,
            *(note for note in self._notes.values() if note.epoch > self._epoch),
        ]
        clearing = RangeDeletion(self._store)
        try:
            for note in [each for each in notes if each.keyspace in self._led]:
                for start, end in _outside(note, ours):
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
                self._shrunk.pop(number, None)
                self._away.discard(number)
            for one in shrunk:
                self._write(one.id, Held(self._notes[one.id].epoch, one.keyspace, one.start, one.end))
                del self._shrunk[one.id]
        except OuroError as error:
            log.warning("rows of ranges that moved away can't be deleted yet", reason=str(error))
            self._alarm.arm()


def _outside(note: Held, ours: Collection[Range | Held]) -> list[tuple[bytes, bytes | None]]:
    """Return the parts of a note's range that are in none of these."""
    spans = [(one.start, one.end) for one in ours if one.keyspace == note.keyspace]
    return list(uncovered(note.start, note.end, spans))


def _key(number: int) -> bytes:
    return NOTE + number.to_bytes(4, "big")
