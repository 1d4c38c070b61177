"""Cuts a table's rows into slices and digests them as of one log index, for scrubbing to compare.

A digest covers what clients could read: the read path itself decides what is live. So it doesn't matter that one
replica has purged tombstones that another still has. Equal clustering values count as equal however they were written.

The rows match an index exactly only in the step that applies its entry. ``AtIndex`` calls back in that step; the
callback freezes the store, and reads from it in the background.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Generator, Iterator
from typing import Any, Final, TypeVar

import msgspec

from ourodb.base import limits
from ourodb.errors import OuroError
from ourodb.replication.pace import Pace
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.row import LiveRow, Pause
from ourodb.storage.read.tombstones import UNWATCHED
from ourodb.storage.records.key_values import value_of
from ourodb.storage.records.keys import LAST, ROW, ROW_BYTE, ROW_END_BYTE, next_position
from ourodb.storage.records.record import greatest_timestamp
from ourodb.storage.rows import TableRows

T = TypeVar("T")

Paced = Generator[None, None, T]
"""Work that yields after each piece, for ``run``."""

KEYS_AT_ONCE: Final = 256
"""Keys read in one piece."""

DIGEST_BYTES: Final = 16
MORE: Final = b"more"
"""In place of a digest: the slice has far more rows here than the leader has seen."""

_encode = msgspec.msgpack.Encoder().encode


class Place(msgspec.Struct, array_like=True, frozen=True):
    """Where a slice begins.

    Attributes:
        start: a position, or a bound between two.
        after: the first clustering key within the partition there; empty: the whole partition.
    """

    start: bytes
    after: bytes = b""


class Slice(msgspec.Struct, array_like=True, frozen=True):
    """Some rows of a table.

    Attributes:
        start, end: the slice has the partitions in [start, end).
        rows: only these rows of the partition at ``start``, by their clustering keys; None: all.
        is_plain: they are PostgreSQL's, and need no decoding.
    """

    start: bytes
    end: bytes | None
    rows: tuple[bytes, bytes] | None = None
    is_plain: bool = False


def run(pace: Pace, work: Paced[T], done: Callable[[T | OuroError], None]) -> None:
    """Run work piece by piece at a pace, and call ``done`` with its result or error."""

    def step() -> None:
        try:
            next(work)
        except StopIteration as end:
            done(end.value)
        except OuroError as error:
            done(error)
        else:
            pace.add(step)

    pace.add(step)


def cutting(rows: TableRows, place: Place, end: bytes | None) -> Paced[tuple[Slice, Place | None]]:
    """Return the slice that begins at a place, whole partitions or part of a large one, and where the next begins.

    Args:
        rows: the table's rows in a frozen store.
        end: the end of the range.
    """
    keys, start, after = rows.keys, place.start, place.after
    first = keys.incarnation + start
    stop = keys.end if end is None else keys.incarnation + end
    if after:
        stop = first + ROW_END_BYTE
        first += ROW_BYTE + after
    # No scanned key begins with this prefix.
    prefix = keys.end
    at = size = 0
    for count, (key, record) in enumerate(rows.store.scan(DATA, first, stop)):
        is_full = count >= limits.SCRUB_KEYS_MAX or size >= limits.SCRUB_BYTES_MAX
        if not key.startswith(prefix):
            at = keys.position_end(key)
            prefix = key[:at]
            if is_full:
                return Slice(start, prefix[4:]), Place(prefix[4:])
        elif is_full and prefix[4:] != start:
            return Slice(start, prefix[4:]), Place(prefix[4:])
        elif is_full and key[at] == ROW:
            bound = key[at + 1 : keys.clustering_end(key, at + 1)]
            if bound > after:
                return Slice(start, next_position(start), (after, bound)), Place(start, bound)
        size += len(key) + len(record)
        if count % KEYS_AT_ONCE == KEYS_AT_ONCE - 1:
            yield
    if after:
        return Slice(start, next_position(start), (after, LAST)), Place(next_position(start))
    return Slice(start, end), None


def digesting(rows: TableRows, part: Slice, now_s: int) -> Paced[bytes]:
    """Return a 16-byte digest of what clients can read in a slice, or ``MORE``.

    Args:
        rows: the table's rows in a frozen store.
        now_s: the time at which TTLs are judged; later than any replica's last purge.
    """
    if part.is_plain:
        return (yield from _digesting_plain(rows, part))
    if part.rows is None:
        live = rows.scan(
            now_s, part.start, part.end, static_alone=True, pause_every=KEYS_AT_ONCE, watch=UNWATCHED
        )
    else:
        live = rows.read(
            part.start, now_s, (part.rows,), static_alone=True, pause_every=KEYS_AT_ONCE, watch=UNWATCHED
        )
    hashed = hashlib.blake2b(digest_size=DIGEST_BYTES)
    position = None
    left = limits.SCRUB_ROWS_MAX
    for row in live:
        if isinstance(row, Pause):
            yield
            continue
        partition = row.partition
        if partition.position != position:
            position = partition.position
            static = partition.static
            hashed.update(_encode((position, None if static is None else _meaning(rows, static))))
        hashed.update(_encode(_meaning(rows, row)))
        left -= 1
        if not left:
            return MORE
    return hashed.digest()


def cutting_plain(rows: TableRows, place: Place, end: bytes | None) -> Paced[tuple[Slice, Place | None]]:
    """``cutting`` for PostgreSQL's table, whose partitions have one key each."""
    size = 0
    for count, (key, record) in enumerate(_stored(rows, place.start, end)):
        if count >= limits.SCRUB_KEYS_MAX or size >= limits.SCRUB_BYTES_MAX:
            return Slice(place.start, key[4:-1], is_plain=True), Place(key[4:-1])
        size += len(key) + len(record)
        if count % KEYS_AT_ONCE == KEYS_AT_ONCE - 1:
            yield
    return Slice(place.start, end, is_plain=True), None


def _digesting_plain(rows: TableRows, part: Slice) -> Paced[bytes]:
    hashed, left = hashlib.blake2b(digest_size=DIGEST_BYTES), limits.SCRUB_ROWS_MAX
    for count, (key, record) in enumerate(_stored(rows, part.start, part.end)):
        if value := value_of(record):
            hashed.update(_encode((key, value, greatest_timestamp(record))))
            left -= 1
            if not left:
                return MORE
        if count % KEYS_AT_ONCE == KEYS_AT_ONCE - 1:
            yield
    return hashed.digest()


def _stored(rows: TableRows, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
    keys = rows.keys
    return rows.store.scan(
        DATA, keys.incarnation + start, keys.end if end is None else keys.incarnation + end
    )


def _meaning(rows: TableRows, row: LiveRow) -> tuple[Any, ...]:
    """What a client can read of a row."""
    table = rows.table
    # Columns that were dropped may still be on record.
    columns = table.by_id
    cells = sorted((id, cell) for id, cell in row.cells.items() if id in columns)
    if table.is_counter:
        # A counter's time depends on what was purged.
        return row.clustering_key, [(id, cell[0]) for id, cell in cells]
    elements = sorted((id, found) for id, found in row.elements.items() if id in columns)
    return row.clustering_key, row.marker, cells, elements


class AtIndex:
    """Calls back when a replica's rows reflect exactly the entries up to an index.

    Attributes:
        replayed: since before a restart the rows may reflect entries up to this index, which are being applied again.
        awaited: the index that a callback waits for; 0: none.
    """

    __slots__ = ("_done", "_term", "awaited", "replayed")

    def __init__(self) -> None:
        self.replayed = 0
        self.awaited = 0
        self._term = 0
        self._done: Callable[[bool], None] = lambda is_exact: None

    def when(self, index: int, term: int, applied: tuple[int, int], done: Callable[[bool], None]) -> None:
        """Call ``done`` in the step that applies the entry; with False if the rows are past it, or may be.

        Args:
            term: the term of the entry at ``index``.
            applied: index and term of the last applied entry.
        """
        self.stop()
        if index < max(applied[0], self.replayed):
            done(False)
        elif index == applied[0]:
            done(term == applied[1])
        else:
            self.awaited, self._term, self._done = index, term, done

    def reached(self, term: int) -> None:
        """Report that the entry at the awaited index, of this term, has been applied."""
        self.awaited = 0
        self._done(term == self._term)

    def stop(self) -> None:
        """Cancel the wait: the callback gets False."""
        if self.awaited:
            self.awaited = 0
            self._done(False)
