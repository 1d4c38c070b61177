"""Mutations: the changes of one partition, in the form in which they are both stored and sent.

A mutation is a list of (key suffix, record). A recipe makes it by joining bytes (a plain INSERT). Plans build
it with a ``MutationBuilder``, which knows rows, cells, elements and deletions. ``storage.rows`` applies it.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork, finish
from ourodb.cql.schema.model import Column
from ourodb.storage.records.keys import HEADER_BYTE, RANGE_TOMBSTONE_BYTE, TableKeys
from ourodb.storage.records.merge import reconcile, shadow
from ourodb.storage.records.plain import decoded, encoded
from ourodb.storage.records.range_tombstones import Fragment, add
from ourodb.storage.records.record import (
    COMPLEX_DELETION,
    COUNTER,
    ELEMENT_FORMAT,
    EXPIRING,
    LIVE,
    NEVER,
    RANGE_FORMAT,
    ROW_FORMAT,
    TOMBSTONE,
    Cell,
    CorruptRecord,
    Deletion,
    Header,
    Row,
    decode_element,
    decode_header,
    decode_range,
    encode_element,
    encode_header,
    encode_range,
    encode_row,
    greatest_timestamp,
)

_HEAD: Final = struct.Struct(">III")
_HEAD_BYTES: Final = 12
_LENGTH: Final = struct.Struct(">I")

ROW_BYTES = 64
CELL_BYTES = 16
"""The approximate overhead of a row, and of each cell or element besides its value and path."""

CODED_AT_ONCE = 4 * limits.STEP_UNITS
"""Records that take as long to be encoded or decoded as limits.STEP_UNITS take to be merged."""

KeyedRecord = tuple[bytes, bytes]
"""(what follows the partition's prefix in the key, record)."""


class Mutation:
    """Changes of one partition, applied all or nothing.

    Attributes:
        incarnation: of the table, as ``Table.incarnation``.
        position: of the partition.
        writes: in order of suffix, each suffix once.
        stamped_at: the local time (seconds) in its deletions; a node that applies it at another time puts in its
            own, since tombstones age from their arrival. -1: unknown.
    """

    __slots__ = ("incarnation", "position", "stamped_at", "writes")

    def __init__(
        self, incarnation: int, position: bytes, writes: list[KeyedRecord], stamped_at: int = -1
    ) -> None:
        self.incarnation = incarnation
        self.position = position
        self.writes = writes
        self.stamped_at = stamped_at

    def encode(self) -> bytes:
        """For hints, batch logs and peers: ``u32 incarnation | u32 writes | u32 length | position``, then for each
        write ``u32 length | suffix | u32 length | record``.
        """
        if len(self.writes) == 1:
            return encoded(self.incarnation, self.position, self.writes[0])
        return finish(self.encoding())

    def encoding(self) -> SlicedWork[bytes]:
        """``encode``, in slices."""
        writes, pack = self.writes, _LENGTH.pack
        parts = [_HEAD.pack(self.incarnation, len(writes), len(self.position)), self.position]
        for start in range(0, len(writes), CODED_AT_ONCE):
            if start:
                yield limits.STEP_UNITS
            for suffix, record in writes[start : start + CODED_AT_ONCE]:
                parts += (pack(len(suffix)), suffix, pack(len(record)), record)
        return b"".join(parts)


def new_mutation(incarnation: int, position: bytes, writes: list[KeyedRecord], stamped_at: int) -> Mutation:
    """For modules in C: a compiled function takes its arguments several times as fast as a compiled class."""
    return Mutation(incarnation, position, writes, stamped_at)


def encoded_bytes(mutation: Mutation) -> int:
    """Return the length of ``Mutation.encode``, without encoding."""
    size = _HEAD_BYTES + len(mutation.position)
    for suffix, record in mutation.writes:
        size += 8 + len(suffix) + len(record)
    return size


def encoding_mutations(mutations: Iterable[Mutation]) -> SlicedWork[bytes]:
    """Mutations one after the other, in slices."""
    parts = []
    for mutation in mutations:
        part = mutation.encode() if len(mutation.writes) == 1 else (yield from mutation.encoding())
        parts.append(part)
    return b"".join(parts)


def decode_mutation(buf: bytes, offset: int = 0) -> tuple[Mutation, int]:
    """Inverse of ``Mutation.encode``: the mutation at ``offset`` and the offset after it.

    Raises:
        CorruptRecord: the bytes are no mutation.
    """
    found = decoded(buf, offset)
    if found is None:
        return finish(decoding_mutation(buf, offset))
    incarnation, position, writes, end = found
    return Mutation(incarnation, position, writes), end


def decode_mutations(buf: bytes, offset: int = 0) -> list[Mutation]:
    """All mutations from there on, one after the other. Raises as ``decode_mutation``."""
    mutations = []
    while offset < len(buf):
        mutation, offset = decode_mutation(buf, offset)
        mutations.append(mutation)
    return mutations


def decode_place(buf: bytes) -> Mutation:
    """Decode only a mutation's table and position, without its records.

    Raises:
        CorruptRecord: the bytes are no mutation.
    """
    if len(buf) < _HEAD_BYTES:
        raise CorruptRecord("a mutation ends too early")
    incarnation, _, length = _HEAD.unpack_from(buf)
    return Mutation(incarnation, _slice(buf, _HEAD_BYTES, length)[0], [])


def decoding_mutation(buf: bytes, offset: int = 0) -> SlicedWork[tuple[Mutation, int]]:
    """``decode_mutation``, in slices."""
    try:
        incarnation, count, length = _HEAD.unpack_from(buf, offset)
        position, offset = _slice(buf, offset + _HEAD_BYTES, length)
        writes = []
        for done in range(count):
            if done and not done % CODED_AT_ONCE:
                yield limits.STEP_UNITS
            suffix, offset = _slice(buf, offset + 4, _LENGTH.unpack_from(buf, offset)[0])
            record, offset = _slice(buf, offset + 4, _LENGTH.unpack_from(buf, offset)[0])
            writes.append((suffix, record))
    except struct.error as error:
        raise CorruptRecord("a mutation ends too early") from error
    return Mutation(incarnation, position, writes), offset


def decoding_mutations(body: bytes) -> SlicedWork[list[Mutation]]:
    """Inverse of ``encoding_mutations``, in slices.

    Raises:
        CorruptRecord: the bytes are no mutations.
    """
    offset = 0
    mutations = []
    while offset < len(body):
        if int.from_bytes(body[offset + 4 : offset + 8], "big") > CODED_AT_ONCE:
            mutation, offset = yield from decoding_mutation(body, offset)
        else:
            mutation, offset = decode_mutation(body, offset)
        mutations.append(mutation)
        if not len(mutations) % CODED_AT_ONCE:
            yield limits.STEP_UNITS
    return mutations


def _slice(buf: bytes, start: int, length: int) -> tuple[bytes, int]:
    end = start + length
    if end > len(buf):
        raise CorruptRecord("a mutation ends too early")
    return buf[start:end], end


def in_pieces(mutations: Iterable[Mutation], records_max: int) -> Iterator[list[Mutation]]:
    """Split mutations into pieces of ``records_max`` records, in order, for callers that need no atomicity."""
    piece: list[Mutation] = []
    room = records_max
    for mutation in mutations:
        at = 0
        writes = mutation.writes
        while at < len(writes):
            taken = writes[at : at + room]
            if len(taken) == len(writes):
                piece.append(mutation)
            else:
                piece.append(Mutation(mutation.incarnation, mutation.position, taken, mutation.stamped_at))
            at += len(taken)
            room -= len(taken)
            if not room:
                yield piece
                piece, room = [], records_max
    if piece:
        yield piece


def row_suffix(clustering_key: bytes) -> bytes:
    """The suffix of a row's record."""
    return b"\x40" + clustering_key


class Stamp:
    """The timestamp and time that the builders of one mutation share.

    Attributes:
        timestamp: microseconds, of what is added from now on; may be changed between the statements of a batch.
        now_s: what TTLs count from, and the local time of deletions, seconds.
    """

    __slots__ = ("in_order", "keys", "now_s", "timestamp")

    def __init__(self, keys: TableKeys, timestamp: int, now_s: int, *, in_order: bool) -> None:
        self.keys = keys
        self.timestamp = timestamp
        self.now_s = now_s
        self.in_order = in_order

    @property
    def deletion(self) -> Deletion:
        """The deletion for rows and collections; ``in_order`` it doesn't shadow what is added later."""
        return self.timestamp - self.in_order, self.now_s


class MutationBuilder:
    """Gathers the changes of one partition.

    What is set twice is reconciled as if it came from two writers, so a deletion wins over all that has its timestamp.
    *In order*, as in transactions, what is added later wins: a deletion takes out what was added before, and is one
    microsecond older than the rest, so that it removes only what is stored.
    """

    __slots__ = ("_deletion", "_ranges", "_rows", "_static", "keys", "position", "stamp")

    def __init__(
        self, keys: TableKeys, position: bytes, timestamp: int, now_s: int, *, in_order: bool = False
    ) -> None:
        self.keys = keys
        self.position = position
        self.stamp = Stamp(keys, timestamp, now_s, in_order=in_order)
        self._deletion: Deletion | None = None
        self._ranges: list[Fragment] = []
        self._rows: dict[bytes, RowBuilder] = {}
        self._static: RowBuilder | None = None

    def row(self, values: Sequence[bytes]) -> RowBuilder:
        """The row with these clustering values (all of them); the same object when asked again."""
        keys = self.keys
        clustering_key = keys.clustering(values)
        known = self._rows.get(clustering_key)
        if known is not None:
            return known
        row = self._rows[clustering_key] = RowBuilder(self.stamp, clustering_key)
        if keys.normalizes and keys.canonical_clustering(clustering_key) != tuple(values):
            row.row.raw_clustering = tuple(values)
        return row

    def static_row(self) -> RowBuilder:
        """The static row; it takes neither marker nor deletion."""
        if self._static is None:
            self._static = RowBuilder(self.stamp, None)
        return self._static

    def row_bytes(self, values: Sequence[bytes] | None) -> int:
        """About how large a row (None: the static one) is so far."""
        row = self._static if values is None else self._rows.get(self.keys.clustering(values))
        return 0 if row is None else row.size()

    def delete_partition(self) -> None:
        """DELETE without clustering values; shadows the static row too."""
        deletion = self.stamp.deletion
        if self.stamp.in_order:
            self._rows.clear()
            self._ranges.clear()
            self._static = None
        if self._deletion is None or self._deletion < deletion:
            self._deletion = deletion

    def delete_range(self, start: bytes, end: bytes) -> None:
        """DELETE of the rows between two bounds (``TableKeys.slice``); nothing if start >= end."""
        if self.stamp.in_order:
            for clustering_key in [key for key in self._rows if start <= key < end]:
                del self._rows[clustering_key]
        add(self._ranges, start, end, self.stamp.deletion)

    def build(self) -> Mutation | None:
        """The mutation; None when nothing was added."""
        return finish(self.building())

    def building(self) -> SlicedWork[Mutation | None]:
        """``build``, in slices."""
        writes: list[KeyedRecord] = []
        static = self._static
        has_static = static is not None and not static.row.is_empty()
        if has_static or self._deletion is not None or self._ranges:
            header = Header(self._deletion, bool(self._ranges), static.row if static is not None else None)
            writes.append((HEADER_BYTE, encode_header(header)))
        if static is not None:
            yield from static.adding_elements_to(writes)
        for start, end, deletion in self._ranges:
            writes.append((RANGE_TOMBSTONE_BYTE + start, encode_range(end, deletion)))
        rows = self._rows
        for done, clustering_key in enumerate(sorted(rows), 1):
            if not done % limits.STEP_UNITS:
                yield limits.STEP_UNITS
            builder = rows[clustering_key]
            row = builder.row
            if row.deletion is not None:
                shadow(row, row.deletion[0])
            # The keys of elements have no scales: without a record their row's 20 would read 2E+1.
            if not row.is_empty() or (row.raw_clustering and builder.has_elements and self.keys.has_scales):
                writes.append((b"\x40" + clustering_key, encode_row(row)))
            if builder.has_elements:
                yield from builder.adding_elements_to(writes)
        if not writes:
            return None
        return Mutation(self.keys.table.incarnation, self.position, writes, self.stamp.now_s)


class RowBuilder:
    """The changes of one row. Values and paths are wire bytes, checked before; TTLs are seconds, 0 for none."""

    __slots__ = ("_elements", "_many", "clustering_key", "row", "stamp")

    def __init__(self, stamp: Stamp, clustering_key: bytes | None) -> None:
        self.stamp = stamp
        self.clustering_key = clustering_key
        self.row = Row()
        self._elements: dict[bytes, tuple[Cell, bytes | None]] = {}
        self._many: list[tuple[int, Sequence[tuple[bytes, bytes]], tuple[int, int, int]]] = []
        """Large sets of elements: the column's id, (path, value) of each, and (timestamp, expires at, TTL)."""

    def marker(self, ttl: int = 0) -> None:
        """The row marker that INSERT writes."""
        assert self.clustering_key is not None, "a static row has no marker"
        stamp = self.stamp
        marker = (stamp.timestamp, EXPIRING, stamp.now_s + ttl, ttl) if ttl else (stamp.timestamp, LIVE, 0, 0)
        known = self.row.marker
        if known is None or stamp.in_order or known < marker:
            self.row.marker = marker

    def delete(self) -> None:
        """DELETE of the whole row."""
        assert self.clustering_key is not None, "a static row is deleted cell by cell"
        row, deletion = self.row, self.stamp.deletion
        if self.stamp.in_order:
            row.marker = None
            row.cells.clear()
            self._elements.clear()
        if row.deletion is None or row.deletion < deletion:
            row.deletion = deletion

    def cell(self, column: Column, value: bytes, ttl: int = 0) -> None:
        """A simple column (frozen ones included)."""
        stamp = self.stamp
        if ttl:
            self._set(column.id, (stamp.timestamp, EXPIRING, stamp.now_s + ttl, value, ttl))
        else:
            self._set(column.id, (stamp.timestamp, LIVE, 0, value, 0))

    def tombstone(self, column: Column) -> None:
        """A column set to null or deleted; of a multicell column this deletes all elements, as ``clear``."""
        if column.type.is_multicell:
            self.clear(column)
        else:
            self._set(column.id, (self.stamp.timestamp, TOMBSTONE, self.stamp.now_s, b"", 0))

    def counter(self, column: Column, shard: bytes) -> None:
        """The shard that ``counter.increment`` gave."""
        self._set(column.id, (self.stamp.timestamp, COUNTER, 0, shard, 0))

    def clear(self, column: Column) -> None:
        """Delete all elements of a multicell column: ``DELETE c``, ``c = null``."""
        self._delete_elements(column, self.stamp.deletion[0])

    def overwrite(self, column: Column) -> None:
        """Delete the elements that a multicell column had before, and none that this mutation adds: ``c = {...}``.

        The deletion is one microsecond older than the elements, as in Cassandra.
        """
        self._delete_elements(column, max(self.stamp.timestamp - 1, NEVER))

    def _delete_elements(self, column: Column, timestamp: int) -> None:
        stamp = self.stamp
        if stamp.in_order:
            start = stamp.keys.elements_prefix(self.clustering_key, column.id)
            for suffix in [each for each in self._elements if each.startswith(start)]:
                del self._elements[suffix]
        self._set(column.id, (timestamp, COMPLEX_DELETION, stamp.now_s, b"", 0))

    def element(self, column: Column, path: bytes, value: bytes, ttl: int = 0) -> None:
        """An element of a multicell column.

        Args:
            path: a set's element (with value b""), a map's key, a list's timeuuid (16 bytes), a field's index (u16).
        """
        stamp = self.stamp
        if ttl:
            self._set_element(column.id, path, (stamp.timestamp, EXPIRING, stamp.now_s + ttl, value, ttl))
        else:
            self._set_element(column.id, path, (stamp.timestamp, LIVE, 0, value, 0))

    def elements(self, column: Column, entries: Sequence[tuple[bytes, bytes]], ttl: int = 0) -> None:
        """Add many elements, as ``element`` does. They are processed later, in slices, when the mutation is built."""
        if len(entries) > limits.STEP_UNITS and not self.stamp.in_order:
            expires_at = self.stamp.now_s + ttl if ttl else 0
            self._many.append((column.id, entries, (self.stamp.timestamp, expires_at, ttl)))
            return
        for path, value in entries:
            self.element(column, path, value, ttl)

    def delete_element(self, column: Column, path: bytes) -> None:
        """``DELETE m[k]``, ``s = s - {x}``, a UDT field set to null."""
        self._set_element(column.id, path, (self.stamp.timestamp, TOMBSTONE, self.stamp.now_s, b"", 0))

    def size(self) -> int:
        """About how many bytes it is so far."""
        cells = [*self.row.cells.values(), *[cell for cell, _ in self._elements.values()]]
        size = ROW_BYTES + sum([CELL_BYTES + len(cell[3]) for cell in cells]) + sum(map(len, self._elements))
        return size + sum(
            [CELL_BYTES + len(path) + len(value) for _, entries, _ in self._many for path, value in entries]
        )

    @property
    def has_elements(self) -> bool:
        return bool(self._elements or self._many)

    def adding_elements_to(self, writes: list[KeyedRecord]) -> SlicedWork[None]:
        """Append the records of the elements, in order of suffix; in slices."""
        for column_id, entries, (timestamp, expires_at, ttl) in self._many:
            kind = EXPIRING if ttl else LIVE
            for done, (path, value) in enumerate(entries, 1):
                self._set_element(column_id, path, (timestamp, kind, expires_at, value, ttl))
                if not done % limits.STEP_UNITS:
                    yield limits.STEP_UNITS // 2
        self._many = []
        elements = self._elements
        suffixes = sorted(elements)
        for start in range(0, len(suffixes), limits.STEP_UNITS):
            if start:
                yield limits.STEP_UNITS // 4
            step = suffixes[start : start + limits.STEP_UNITS]
            writes.extend([(suffix, encode_element(*elements[suffix])) for suffix in step])

    def _set(self, column_id: int, cell: Cell) -> None:
        cells = self.row.cells
        known = cells.get(column_id)
        cells[column_id] = cell if known is None or self.stamp.in_order else reconcile(known, cell)

    def _set_element(self, column_id: int, path: bytes, cell: Cell) -> None:
        keys = self.stamp.keys
        suffix = keys.element_suffix(self.clustering_key, column_id, path)
        raw_path = None if keys.is_canonical_path(column_id, path) else path
        known = self._elements.get(suffix)
        if known is None or self.stamp.in_order or (known[0], known[1] or b"") < (cell, raw_path or b""):
            self._elements[suffix] = (cell, raw_path)


@dataclass(slots=True)
class CounterDelta:
    """An increment of one counter; ``clustering`` is None for a static one."""

    keys: TableKeys
    position: bytes
    clustering: tuple[bytes, ...] | None
    column: Column
    delta: int


def latest_of(mutation: Mutation) -> int:
    """The latest timestamp in a mutation; 0 if there is none in it."""
    writes = mutation.writes
    if len(writes) == 1 and writes[0][1][0] == ROW_FORMAT:
        return greatest_timestamp(writes[0][1])
    latest = max(latest_in(record) for _, record in writes)
    return 0 if latest == NEVER else latest


def latest_in(record: bytes) -> int:
    """Return the latest timestamp in a record; ``NEVER`` for a header that only flags range tombstones.

    Timestamps before 1970 are valid: a mutation that awaits its commit time has one.
    """
    if record[0] == ROW_FORMAT:
        return greatest_timestamp(record)
    if record[0] == ELEMENT_FORMAT:
        return decode_element(record)[0][0]
    if record[0] == RANGE_FORMAT:
        return decode_range(record)[1][0]
    header = decode_header(record)
    times = [] if header.deletion is None else [header.deletion[0]]
    if header.static is not None:
        times.append(greatest_timestamp(encode_row(header.static)))
    return max(times, default=NEVER)
