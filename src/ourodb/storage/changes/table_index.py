"""One table's index of changes: what it is known to hold, how it is read, built and shortened.

``storage.changes.entries`` has the entries. The index's *note* in METADATA has its id and says what was dropped. A
reader's cursor is valid for one id, so an index gets a new one whenever the node may have written without it.

A node can't tell whether its data folder was put back from a copy. So the index also gets a new id at each start, and
the note keeps the former ids with their last stamps. A cursor that was given after the copy was made has an unknown id,
or a later stamp.

A reader gets only entries that are on disk, under a note that is on disk. After a restart stamps go on from the last
stored entry, or from the last dropped one. So no stamp that a reader has seen is ever taken again. Entries are deleted
only after the note that says so is on disk.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from typing import Final

import msgspec
from msgspec.structs import replace

from ourodb.base import limits
from ourodb.base.ports import MICROS, Clock, Store, Write
from ourodb.base.time_slices import SlicedWork
from ourodb.errors import OuroError
from ourodb.storage.changes.entries import STAMP_BYTES, ChangeEntries
from ourodb.storage.changes.names import (
    PARTITION_DELETED,
    RANGE_DELETED,
    SECOND_BYTES,
    Change,
    Cursor,
    expiry_bound,
)
from ourodb.storage.engine.families import CHANGE_INDEX, DATA, EXPIRY, METADATA
from ourodb.storage.purge.expiry import expiries_of
from ourodb.storage.rows import Rows, TableRows

_decode_change: Final = msgspec.msgpack.Decoder(Change).decode


class Note(msgspec.Struct, frozen=True):
    """What the store says of an index.

    Attributes:
        whole_since_us: it names all that the node has applied since then; 0: ever.
        dropped: the stamp up to which entries of writes are gone.
        dropped_expiry: the ``Cursor.expiry`` before which entries of expiries are gone.
        unbuilt: the key from which on the rows' expiries have yet to be entered; None: all are.
        former: the ids that it had before the node's last starts, oldest first, each with its last stamp.
        cleared: the positions that the node has given away or fetched anew, oldest first: (last stamp, start, end).
    """

    index_id: int
    whole_since_us: int = 0
    dropped: int = 0
    dropped_expiry: bytes = b""
    unbuilt: bytes | None = None
    former: tuple[tuple[int, int], ...] = ()
    cleared: tuple[tuple[int, bytes, bytes | None], ...] = ()


class ChangeIndex:
    """The index of one table.

    Attributes:
        is_closed: the table or its ``cdc`` is gone, and the index does nothing more.
    """

    def __init__(self, rows: TableRows, clock: Clock, note: Note, *, is_new: bool) -> None:
        """
        Args:
            is_new: the note is new, and stored entries are those of an earlier index.
        Raises:
            StoreError: the store can't be read.
        """
        self.entries = ChangeEntries(rows.store, clock, rows.keys, self._note_cleared)
        self.is_closed = False
        self._store: Store = rows.store
        self._clock = clock
        self._key = CHANGE_INDEX + rows.keys.incarnation
        self.note = note
        self.entries.last = self.entries.purged = self._last_up_to((1 << 8 * STAMP_BYTES) - 2)
        if is_new:
            self.note = replace(note, dropped=self.entries.last)
        self._oldest_s: int | None = None
        # A node syncs its store when it starts.
        self._synced_note = None if is_new else note
        self._synced = self.entries.last
        """The stamp up to which the entries are on disk."""

    @property
    def size(self) -> int:
        """The bytes of the entries of writes, before compression."""
        return self.entries.last - self.note.dropped

    @property
    def oldest_s(self) -> int | None:
        """The second of the oldest write that the index names; None if it names none, or can't be read."""
        if self._oldest_s is None:
            with suppress(OuroError):
                self._oldest_s = self._first_after(self.note.dropped)[1]
        return self._oldest_s

    def renew(self, index_id: int) -> None:
        """Go on under a new id. The node calls this when it starts, before it writes anything."""
        former = (*self.note.former, (self.note.index_id, self.entries.last))
        self.note = replace(self.note, index_id=index_id, former=former[-limits.CHANGE_INDEX_IDS_KEPT :])
        self.sync(lambda error: None)

    def _note_cleared(self, start: bytes, end: bytes | None) -> None:
        if not self.size:
            return
        cleared = (*self.note.cleared, (self.entries.last, start, end))
        if len(cleared) > limits.CHANGE_INDEX_CLEARINGS_KEPT:
            cleared = ((cleared[1][0], b"", None), *cleared[2:])
        self.note = replace(self.note, cleared=cleared)
        # A full disk mustn't keep the node from giving rows away. The next sync writes the note again.
        with suppress(OuroError):
            self._store.apply((self._noted(),))

    def sync(self, done: Callable[[Exception | None], None]) -> None:
        """Call ``done`` once the note and all entries so far are on disk; at once if they are."""
        note, last = self.note, self.entries.last
        if note is self._synced_note and last <= self._synced:
            done(None)
            return

        def synced(error: Exception | None) -> None:
            if error is None:
                self._synced_note, self._synced = note, max(self._synced, last)
            done(error)

        try:
            if note is not self._synced_note:
                self._store.apply((self._noted(),))
        except OuroError as error:
            done(error)
            return
        self._store.sync(synced)

    def _noted(self) -> Write:
        return METADATA, self._key, msgspec.msgpack.encode(self.note)

    # Reading

    def has_gap(self, after: Cursor, bound: int = 0) -> bool:
        """Whether the node may have applied writes since a cursor that the index doesn't name, or has lost some that it
        had then, up to the stamp ``bound``.
        """
        note = self.note
        if not after.index_id:
            return bool(note.whole_since_us)
        is_known = self._knows(after._replace(stamp=max(after.stamp, bound)))
        return not is_known or after.stamp < note.dropped or after.expiry < note.dropped_expiry

    def has_cleared(self, after: Cursor, changes: list[Change]) -> bool:
        """Whether the node may have dropped the rows under one of the deletions that it names after a cursor."""
        return any(
            kind in (RANGE_DELETED, PARTITION_DELETED)
            and start <= position
            and (end is None or position < end)
            for stamp, start, end in self.note.cleared
            if after.stamp < stamp
            for position, kind, _, _ in changes
        )

    def _knows(self, cursor: Cursor) -> bool:
        """Whether this index may have given a cursor."""
        if cursor.index_id == self.note.index_id:
            return cursor.stamp <= self.entries.last
        return any(
            cursor.index_id == index_id and cursor.stamp <= last for index_id, last in self.note.former
        )

    def end(self, after: Cursor, bound: int, now_s: int) -> Cursor:
        """Return the cursor behind all writes up to a synced stamp, and all expiries up to a second."""
        expiry = max(after.expiry, self.note.dropped_expiry, expiry_bound(now_s + 1))
        return Cursor(self.note.index_id, self._last_up_to(bound), expiry)

    def read(self, after: Cursor, bound: int, now_s: int, most: int) -> tuple[list[Change], Cursor, bool]:
        """Return what changed after a cursor, the next cursor, and whether there is more.

        Args:
            bound: the last stamp to read; it is synced.
            now_s: the last second of expiries to read.
            most: entries. Each run gets at least one, so that neither holds up the other.
        """
        note = self.note
        names: dict[bytes, None] = {}
        prefix, start = self.entries.expiries_prefix, max(after.expiry, note.dropped_expiry)
        expiry = max(start, expiry_bound(now_s + 1))
        _, next_key = self._take(names, prefix + start, prefix + expiry, most // 2, 0)
        if next_key is not None:
            expiry = next_key[len(prefix) :]

        stamp = max(after.stamp if self._knows(after) else 0, note.dropped)
        keys = self._stamp_key(stamp + 1), self._stamp_key(bound + 1)
        last_key, left = self._take(names, *keys, most - len(names), SECOND_BYTES)
        if last_key is not None:
            stamp = _stamp_of(last_key)
        has_more = next_key is not None or left is not None
        return [_decode_change(name) for name in names], Cursor(note.index_id, stamp, expiry), has_more

    def _take(
        self, names: dict[bytes, None], start: bytes, end: bytes, most: int, name_at: int
    ) -> tuple[bytes | None, bytes | None]:
        """Add the names of the first entries in [start, end); return the last key taken, and the first one left."""
        last, room = None, limits.CHANGES_ANSWER_BYTES_MAX // 2
        for key, value in self._store.scan(EXPIRY, start, end) if start < end else ():
            if last is not None and (most <= 0 or room <= 0):
                return last, key
            names[value[name_at:]] = None
            last, most, room = key, most - 1, room - len(value)
        return last, None

    def _stamp_key(self, stamp: int) -> bytes:
        return self.entries.writes_prefix + stamp.to_bytes(STAMP_BYTES, "big")

    def _last_up_to(self, stamp: int) -> int:
        """Return the greatest stamp up to this one that has an entry, or that was dropped."""
        dropped = self.note.dropped
        if stamp <= dropped:
            return dropped
        found = self._store.scan(EXPIRY, self._stamp_key(dropped), self._stamp_key(stamp + 1), reverse=True)
        return next((_stamp_of(key) for key, _ in found), dropped)

    def _first_after(self, stamp: int) -> tuple[int, int | None]:
        """Return stamp and second of the first entry after a stamp; the second is None if there is none."""
        if stamp < self.entries.last:
            keys = self._stamp_key(stamp + 1), self._stamp_key(self.entries.last + 1)
            for key, value in self._store.scan(EXPIRY, *keys):
                return _stamp_of(key), int.from_bytes(value[:SECOND_BYTES], "big")
        return self.entries.last, None

    # Dropping

    def drop_older(self, second: int, slack_s: int) -> None:
        """Drop the entries from before a second, if some are older by the slack: each deletion slows the engine."""
        oldest_s, prefix = self.oldest_s, self.entries.expiries_prefix
        start, end = prefix + self.note.dropped_expiry, prefix + expiry_bound(second - slack_s)
        has_old_expiry = start < end and next(self._store.scan(EXPIRY, start, end), None) is not None
        if not has_old_expiry and (oldest_s is None or oldest_s >= second - slack_s):
            return
        low, high = self.note.dropped, self.entries.last
        while low < high:
            middle = (low + high) // 2
            stamp, written_s = self._first_after(middle)
            if written_s is not None and written_s < second:
                low = stamp
            else:
                high = middle
        self._drop(low, second)

    def shorten_to(self, size: int) -> None:
        """Drop the oldest entries of writes until so many bytes are left, and the expiries before those."""
        if self.size > size:
            stamp, written_s = self._first_after(self.entries.last - size)
            now_s = self._clock.wall_us() // MICROS
            self._drop(stamp, now_s if written_s is None else min(written_s, now_s))

    def _drop(self, stamp: int, second: int) -> None:
        """Drop the writes up to a stamp and the expiries before a second.

        The note names the last entries that are gone, not the bounds: a reader of an idle table has missed nothing.
        """
        note, prefix = self.note, self.entries.expiries_prefix
        dropped, dropped_expiry = self._last_up_to(stamp), note.dropped_expiry
        start, end = prefix + dropped_expiry, prefix + expiry_bound(second)
        for key, _ in islice(self._store.scan(EXPIRY, start, end, reverse=True), 1) if start < end else ():
            dropped_expiry = expiry_bound(int.from_bytes(key[len(prefix) :][:SECOND_BYTES], "big") + 1)
        since_us = max(note.whole_since_us, second * MICROS, 1)
        self.note = replace(note, whole_since_us=since_us, dropped=dropped, dropped_expiry=dropped_expiry)
        self._oldest_s = None

        def noted(error: Exception | None) -> None:
            # What is left because of an error goes with the next drop.
            if error is None and not self.is_closed:
                if dropped > note.dropped:
                    delete(self._store, self.entries.writes_prefix, self._stamp_key(dropped + 1))
                if dropped_expiry > note.dropped_expiry:
                    delete(self._store, prefix, prefix + dropped_expiry)

        self.sync(noted)

    # Building

    def building(self, rows: Rows) -> SlicedWork[None]:
        """Enter the expiries of the rows that were there before the index. Writes meanwhile enter their own."""
        began, lost = self.note.unbuilt, rows.batches_lost
        while not self.is_closed and self.note.unbuilt is not None:
            writes, following, count = self._expiries_from(self.note.unbuilt)
            if lost != rows.batches_lost:
                # The lost batch may have held entries of this build.
                self.note, lost = replace(self.note, unbuilt=began), rows.batches_lost
            elif count:
                note = replace(self.note, unbuilt=following)
                self._store.apply([*writes, (METADATA, self._key, msgspec.msgpack.encode(note))])
                self.note = note
            else:
                # The purge may have removed expired cells before the build came to them.
                self.note = replace(self.note, unbuilt=None, whole_since_us=self._clock.wall_us())
                self.sync(lambda error: None)
            yield count + 1

    def _expiries_from(self, start: bytes) -> tuple[list[Write], bytes, int]:
        """Return the entries for the next few stored keys, the key after these, and their number."""
        keys = self.entries.keys
        writes: list[Write] = []
        count = 0
        for key, record in islice(self._store.scan(DATA, start, keys.end), limits.STEP_UNITS):
            if seconds := expiries_of(record):
                at = keys.position_end(key)
                writes += self.entries.of_expiries(key[len(keys.incarnation) : at], key[at:], record, seconds)
            start, count = key + b"\x00", count + 1
        return writes, start, count


def _stamp_of(key: bytes) -> int:
    return int.from_bytes(key[-STAMP_BYTES:], "big")


def delete(store: Store, start: bytes, end: bytes) -> bool:
    """Delete the entries in [start, end), and have their room given back. Return False if the store refuses."""
    try:
        store.delete_range(EXPIRY, start, end)
    except OuroError:
        return False
    return True
