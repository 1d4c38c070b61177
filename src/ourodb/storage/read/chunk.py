"""Chunks: a replica's reply to a read, with the records of some rows as they are stored.

A *chunk* states how far it covers the read, and holds everything that the replica has up to there, tombstones included.
It is a list of mutations, one per partition. So the coordinator can merge the chunks of several replicas with the same
``merge`` as writes, cut them where the shortest ends, resolve the result like a local store (``rows_of``), and send
each replica what it lacks (``storage.read.canonical_form``) as a write. A replica with fewer live rows than the others
needs no special care, since its chunk says how far it went.

A chunk ends between rows, never inside one, and range tombstones are clipped to what it covers. So chunks of the same
rows are equal, whatever else the stores hold.

A chunk ends when it has enough rows, or when the replica has examined enough keys; partitions and slices without a
wanted row count as keys. So a chunk may be empty although more rows follow.

Source: Cassandra's ``ReadResponse``, ``DataResolver`` and short-read protection, which this replaces.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import chain, islice, pairwise
from operator import attrgetter
from typing import Final, cast

import msgspec

from ourodb.base import limits
from ourodb.base.ports import Later, Pairs, Store, get_each
from ourodb.base.time_slices import SlicedWork, finish
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.pairs import take
from ourodb.storage.read.resolve import known_columns
from ourodb.storage.read.row import LiveRow, Wait
from ourodb.storage.read.scan import PartitionScan, ScanView
from ourodb.storage.read.tombstones import TombstoneWatch
from ourodb.storage.records.keys import (
    ALL_ROWS,
    ELEMENT_MARK_BYTE,
    FIRST,
    HEADER_BYTE,
    LAST,
    RANGE_TOMBSTONE,
    RANGE_TOMBSTONE_BYTE,
    ROW,
    ROW_BYTE,
    Slice,
    after_row,
    intersect,
    next_position,
)
from ourodb.storage.records.merge import merge
from ourodb.storage.records.mutation import KeyedRecord, Mutation, decode_mutation, decoding_mutation
from ourodb.storage.records.range_tombstones import Fragment, overlapping
from ourodb.storage.records.record import (
    HEADER_FORMAT,
    HEADER_RANGES,
    RANGE_FORMAT,
    CorruptRecord,
    Deletion,
    decode_range,
    encode_range,
)
from ourodb.storage.rows import TableRows
from ourodb.storage.write.apply import TableUse, wait_for

_COUNT: Final = struct.Struct(">I")
_ENDLESS: Final = 1 << 62
_POSITION: Final = attrgetter("position")

WHOLE_OF_ONE: Final = b"\x00\x00\x00\x00\x01"
"""The prefix of an encoded chunk that has one partition and doesn't end early."""

BARE: Final = b"\x02" * 16
"""The prefix of an encoded chunk of bare records. It is as long as a digest, so that the chunk is longer."""
_decode_records: Final = msgspec.msgpack.Decoder(list[bytes | None]).decode
_encode_records: Final = msgspec.msgpack.Encoder().encode

ELEMENTS_AT_ONCE: Final = 4 * limits.SLICE_UNITS_MAX
"""Elements of one row that are read in one slice of work: each costs a quarter of what it costs to merge one."""

End = tuple[bytes, bytes | None]
"""(position, bound): the partition is covered up to that bound, or from it on when it is read in reverse; None: all of
it is. The partitions before it are covered wholly."""


Named = tuple[bytes, Sequence[bytes]]
"""The position of a partition, and the clustering keys of some of its rows, in order."""


class Chunk:
    """The stored records of some rows.

    Attributes:
        partitions: in the order of the read, each with its records in order of key; empty ones are left out.
        end: how far the chunk covers the read; None: completely.
        visited: the keys and empty slices that this node examined for it; 0 for another node's chunk.
        bare: in place of ``partitions``, the record of each key that was asked for (``storage.read.bare``); usually
            None.
    """

    __slots__ = ("bare", "end", "partitions", "visited")

    def __init__(self, partitions: list[Mutation], end: End | None = None, visited: int = 0) -> None:
        self.partitions = partitions
        self.end = end
        self.visited = visited
        self.bare: list[bytes | None] | None = None

    def encode(self) -> bytes:
        """``u8 ends early | u32 partitions | mutations | [u32 length, position | u8 has bound | bound]``."""
        if self.bare is not None:
            return BARE + _encode_records(self.bare)
        partitions = self.partitions
        if len(partitions) == 1 and self.end is None:
            # The common case: one row that was read by its key.
            return WHOLE_OF_ONE + partitions[0].encode()
        parts = [b"\x00" if self.end is None else b"\x01", _COUNT.pack(len(partitions))]
        parts += [partition.encode() for partition in partitions]
        if self.end is not None:
            position, bound = self.end
            parts += [_COUNT.pack(len(position)), position, b"\x00" if bound is None else b"\x01" + bound]
        return b"".join(parts)

    def encoding(self) -> SlicedWork[bytes]:
        """``encode``, in slices where it is one large row."""
        if len(self.partitions) == 1 and self.end is None:
            return WHOLE_OF_ONE + (yield from self.partitions[0].encoding())
        return self.encode()


def decode_chunk(buf: bytes) -> Chunk:
    """Inverse of ``Chunk.encode``.

    Raises:
        CorruptRecord: the bytes are no chunk.
    """
    if buf.startswith(WHOLE_OF_ONE):
        return Chunk([decode_mutation(buf, len(WHOLE_OF_ONE))[0]])
    if not buf.startswith(BARE):
        return finish(decoding_chunk(buf))
    chunk = Chunk([])
    try:
        chunk.bare = _decode_records(buf[len(BARE) :])
    except msgspec.DecodeError as error:
        raise CorruptRecord("a chunk has no records") from error
    return chunk


def decoding_chunk(buf: bytes) -> SlicedWork[Chunk]:
    """``decode_chunk``, in slices."""
    try:
        (count,) = _COUNT.unpack_from(buf, 1)
        offset = 5
        partitions = []
        for _ in range(count):
            if count > 1:
                partition, offset = decode_mutation(buf, offset)
            else:
                partition, offset = yield from decoding_mutation(buf, offset)
            partitions.append(partition)
        if not buf[0]:
            return Chunk(partitions)
        (length,) = _COUNT.unpack_from(buf, offset)
        offset += 4
        position = buf[offset : offset + length]
        offset += length
        return Chunk(partitions, (position, buf[offset + 1 :] if buf[offset] else None))
    except (struct.error, IndexError) as error:
        raise CorruptRecord("a chunk ends too early") from error


def covered(slices: Sequence[Slice], bound: bytes | None, *, reverse: bool = False) -> Sequence[Slice]:
    """Return the part of the slices that a chunk ending at this bound covers."""
    if bound is None:
        return slices
    return intersect(slices, ((bound, LAST),) if reverse else ((FIRST, bound),))


def beyond(slices: Sequence[Slice], bound: bytes | None, *, reverse: bool = False) -> Sequence[Slice]:
    """Return the part of the slices that a chunk ending at this bound leaves for the next."""
    if bound is None:
        return ()
    return intersect(slices, ((FIRST, bound),) if reverse else ((bound, LAST),))


# Reading


class Room:
    """The remaining budget of a chunk; one read uses it up.

    The chunk ends after the row with which its rows, bytes or keys run out. Range tombstones, and slices without a row,
    count as keys.

    A partition's header, static elements and range tombstones are repeated in each of its chunks. They count for at
    most half of the budget, so that many rows still fit.

    Attributes:
        rows, bytes, keys: what remains for rows.
        bytes_above, keys_above: how much of that headers, static elements and range tombstones may take.
        wanted: for ``TableRows.pairs_in``; only the first chunk of one slice has it.
    """

    __slots__ = ("_keys_max", "bytes", "bytes_above", "keys", "keys_above", "rows", "wanted")

    def __init__(self, rows: int, bytes: int, keys: int) -> None:
        self.rows = rows
        self.bytes = bytes
        self.bytes_above = bytes // 2
        self.keys = keys
        self.keys_above = keys // 2
        self._keys_max = keys
        self.wanted = 0

    def take_above(self, keys: int, size: int) -> None:
        """Charge the keys and bytes of headers, static elements or range tombstones."""
        self.keys -= min(keys, max(self.keys_above, 0))
        self.keys_above -= keys
        self.bytes -= min(size, max(self.bytes_above, 0))
        self.bytes_above -= size

    @property
    def is_used_up(self) -> bool:
        return self.rows <= 0 or self.bytes <= 0 or self.keys <= 0

    @property
    def is_used_up_above(self) -> bool:
        """Whether the budget for headers, static elements and range tombstones is exceeded."""
        return self.bytes_above < 0 or self.keys_above < 0

    @property
    def ranges_max(self) -> int:
        """Range tombstones that one partition may give to the chunk."""
        return max(self._keys_max // 2, 1)

    @property
    def visited(self) -> int:
        """The number of keys charged so far."""
        return self._keys_max - self.keys - min(self.keys_above, 0)


def read_row(rows: TableRows, position: bytes, clustering_key: bytes) -> Mutation | Wait | None:
    """Return all records of one row, with the deletions above it; None if there are none.

    Raises:
        TooManyTombstones: the row has too many elements to be read.
    """
    use = rows.use
    if use.has_headers or rows.is_multicell:
        return finish(reading_row(rows, position, clustering_key))
    suffix = ROW_BYTE + clustering_key
    key = use.incarnation + position + suffix
    record = rows.store.get(DATA, key)
    if record is None:
        return None
    if isinstance(record, Later):
        return Wait(key)
    return Mutation(rows.table.incarnation, position, [(suffix, record)])


def reading_row(
    rows: TableRows, position: bytes, clustering_key: bytes
) -> SlicedWork[Mutation | Wait | None]:
    """``read_row``, in slices."""
    if not rows.use.has_headers and not rows.is_multicell:
        return read_row(rows, position, clustering_key)
    chunk = _get_named(rows, ((position, (clustering_key,)),), _ENDLESS)
    if chunk is None:
        slices = ((clustering_key, clustering_key + LAST),)
        chunk = yield from reading_slices(rows, position, slices, Room(1, 1, _ENDLESS))
    if isinstance(chunk, Wait):
        return chunk
    return chunk.partitions[0] if chunk.partitions else None


def reading_slices(
    rows: TableRows,
    position: bytes,
    slices: Sequence[Slice],
    room: Room,
    *,
    reverse: bool = False,
    now_s: int = 0,
) -> SlicedWork[Chunk]:
    """Read the rows of some slices of one partition, its static row and the deletions above them.

    Args:
        slices: in storage order and without overlaps; what is ``beyond`` the end for the next chunk.
        now_s: as of when, seconds: what has expired by then counts as a tombstone.
    Raises:
        TooManyTombstones: one row alone has too many.
    """
    if len(slices) == 1 and room.bytes <= limits.FIRST_CHUNK_BYTES and not rows.is_multicell:
        # One more shows whether the chunk ends early.
        room.wanted = room.rows + 1
    writes, bound = yield from _reading_partition(rows, position, slices, reverse, now_s, room)
    partitions = [Mutation(rows.table.incarnation, position, writes)] if writes else []
    return Chunk(partitions, None if bound is None else (position, bound), room.visited)


def reading_range(
    rows: TableRows,
    start: bytes,
    end: bytes | None,
    slices: Sequence[Slice],
    room: Room,
    *,
    resume_after: bytes | None = None,
    now_s: int = 0,
) -> SlicedWork[Chunk]:
    """Read the same slices of every partition in [start, end), in time slices if a row has many elements.

    Args:
        room: each partition counts as a key, too.
        resume_after: continue after this row in the partition whose position is ``start``.
    Raises:
        TooManyTombstones: one row alone has too many.
    """
    store = rows.store
    incarnation = rows.use.incarnation
    stop = rows.keys.end if end is None else incarnation + end
    is_whole = tuple(slices) == ALL_ROWS and not rows.is_multicell
    if is_whole and resume_after is None and not rows.use.has_headers:
        return _read_plain_range(rows, incarnation + start, stop, room)
    partitions: list[Mutation] = []
    pairs = store.scan(DATA, incarnation + start, stop)
    first = next(pairs, None)
    while first is not None:
        room.keys -= 1
        size = rows.keys.position_end(first[0])
        position = first[0][4:size]
        is_resumed = resume_after is not None and position == start
        is_bare = is_whole and not is_resumed and first[0][size] == ROW
        if is_bare:
            writes, bound, first = _bare_rows(first, pairs, size, room)
        else:
            wanted = after_row(slices, resume_after) if resume_after is not None and is_resumed else slices
            writes, bound = yield from _reading_partition(rows, position, wanted, False, now_s, room)
        if writes:
            partitions.append(Mutation(rows.table.incarnation, position, writes))
        if bound is not None or room.is_used_up or room.is_used_up_above:
            return Chunk(partitions, (position, bound), room.visited)
        if not is_bare:
            pairs = store.scan(DATA, incarnation + next_position(position), stop)
            first = next(pairs, None)
    return Chunk(partitions, None, room.visited)


def _bare_rows(
    first: tuple[bytes, bytes], pairs: Pairs, size: int, room: Room
) -> tuple[list[KeyedRecord], bytes | None, tuple[bytes, bytes] | None]:
    """As ``_reading_partition`` of one that has nothing but rows, from a scan that is at it; also the next pair.

    Args:
        size: of the partition's prefix.
    """
    prefix = first[0][:size]
    writes: list[KeyedRecord] = []
    following = _take_rows(first, pairs, prefix, room, writes)
    is_cut = following is not None and following[0].startswith(prefix)
    return writes, writes[-1][0][1:] + LAST if is_cut else None, following


def reading_named(
    rows: TableRows, named: Sequence[Named], *, now_s: int = 0, rows_max: int, bytes_max: int
) -> SlicedWork[Chunk | Wait]:
    """Single rows of several partitions, in order; in slices of work."""
    left = sum([len(keys) for _, keys in named])
    if (
        left <= min(rows_max, limits.FETCHES_AT_ONCE_MAX)
        and (chunk := _get_named(rows, named, bytes_max)) is not None
    ):
        return chunk
    room = Room(rows_max, bytes_max, _ENDLESS)
    partitions: list[Mutation] = []
    is_plain = not rows.use.has_headers and not rows.is_multicell
    for position, keys in named:
        writes = _plain_rows(rows, position, keys, room) if is_plain else None
        bound = None
        if writes is None:
            slices = [(key, key + LAST) for key in keys]
            writes, bound = yield from _reading_partition(rows, position, slices, False, now_s, room)
        if writes:
            partitions.append(Mutation(rows.table.incarnation, position, writes))
        left -= len(keys)
        if bound is not None or (left and (room.is_used_up or room.is_used_up_above)):
            return Chunk(partitions, (position, bound))
        yield len(keys)
    return Chunk(partitions)


def _get_named(rows: TableRows, named: Sequence[Named], bytes_max: int) -> Chunk | Wait | None:
    """Read a few rows and their headers by key. Returns None if that takes a scan: for elements or range tombstones."""
    if rows.is_multicell or rows.table.has_static_multicell:
        return None
    incarnation, has_headers = rows.use.incarnation, rows.use.has_headers
    keys: list[bytes] = []
    for position, clustering_keys in named:
        prefix = incarnation + position
        if has_headers:
            keys.append(prefix + HEADER_BYTE)
        keys += [prefix + ROW_BYTE + clustering_key for clustering_key in clustering_keys]
    found = get_each(rows.store, DATA, keys, bytes_max)
    partitions: list[Mutation] = []
    cold: dict[bytes, None] = {}
    end: End | None = None
    start = 0
    for index, (position, clustering_keys) in enumerate(named):
        stop = start + len(clustering_keys) + (1 if has_headers else 0)
        if stop > len(found):
            if not index:
                return None
            end = named[index - 1][0], None
            break
        writes: list[KeyedRecord] = []
        for at in range(start, stop):
            record = found[at]
            if isinstance(record, bytes):
                if record[0] == HEADER_FORMAT and record[1] & HEADER_RANGES:
                    return None
                writes.append((keys[at][len(incarnation) + len(position) :], record))
            elif record is not None:
                cold[keys[at]] = None
        if writes:
            partitions.append(Mutation(rows.table.incarnation, position, writes))
        start = stop
    return wait_for(rows.store, cold) if cold else Chunk(partitions, end)


def _plain_rows(
    rows: TableRows, position: bytes, keys: Sequence[bytes], room: Room
) -> list[KeyedRecord] | None:
    """Read rows of a table without headers or elements; return None if one isn't in memory, or they don't fit."""
    if len(keys) > limits.STEP_UNITS:
        return None
    base = rows.use.incarnation + position + ROW_BYTE
    writes: list[KeyedRecord] = []
    size = 0
    for key in keys:
        record = rows.store.get(DATA, base + key)
        if isinstance(record, Later):
            return None
        if record is not None:
            writes.append((ROW_BYTE + key, record))
            size += len(base) + len(key) + len(record)
    if size > room.bytes and len(keys) > 1:
        return None
    room.rows -= len(keys)
    room.bytes -= size
    return writes


def _read_plain_range(rows: TableRows, start: bytes, stop: bytes, room: Room) -> Chunk:
    """As ``reading_range``, where each key is a row and all are wanted."""
    partitions: list[Mutation] = []
    pairs = rows.store.scan(DATA, start, stop)
    first = next(pairs, None)
    while first is not None:
        size = rows.keys.position_end(first[0])
        if size + 1 == len(first[0]) and not partitions and not rows.table.clustering:
            return _read_single_rows(rows.table.incarnation, first, pairs, room)
        position = first[0][4:size]
        writes, bound, first = _bare_rows(first, pairs, size, room)
        partitions.append(Mutation(rows.table.incarnation, position, writes))
        if first is not None and room.is_used_up:
            return Chunk(partitions, (position, bound), room.visited)
    return Chunk(partitions, None, room.visited)


def _read_single_rows(incarnation: int, first: KeyedRecord, pairs: Pairs, room: Room) -> Chunk:
    """As ``_read_plain_range``, where each key is a partition."""
    partitions: list[Mutation] = []
    for key, record in chain((first,), pairs):
        if partitions and room.is_used_up:
            return Chunk(partitions, (partitions[-1].position, None), room.visited)
        partitions.append(Mutation(incarnation, key[4:-1], [(ROW_BYTE, record)]))
        room.rows -= 1
        room.keys -= 1
        room.bytes -= len(key) + len(record)
    return Chunk(partitions, None, room.visited)


def _reading_partition(
    rows: TableRows,
    position: bytes,
    slices: Sequence[Slice],
    reverse: bool,
    now_s: int,
    room: Room,
) -> SlicedWork[tuple[list[KeyedRecord], bytes | None]]:
    """(records in order of key, the bound up to where they cover the slices; None: to their end)."""
    above: list[KeyedRecord] = []
    fragments: list[Fragment] = []
    bound = None
    base = rows.use.incarnation + position
    if rows.use.has_headers:
        scan = rows.pairs_in(base + HEADER_BYTE, base + RANGE_TOMBSTONE_BYTE, False, room.wanted)
        above = [(key[len(base) :], record) for key, record in scan]
        room.take_above(len(above), _size(above))
        has_ranges = bool(above) and above[0][0] == HEADER_BYTE and above[0][1][1] & HEADER_RANGES
        if slices and has_ranges:
            fragments, bound = _read_ranges(
                rows, base + RANGE_TOMBSTONE_BYTE, slices[0][0], slices[-1][1], reverse, room.ranges_max
            )
            room.take_above(len(fragments), 0)
    wanted = covered(slices, bound, reverse=reverse)
    found, end_of_rows = yield from _reading_rows(rows, position, wanted, reverse, now_s, room)
    if end_of_rows is not None:
        bound = end_of_rows
    if not beyond(slices, bound, reverse=reverse):
        bound = None
    if fragments:
        low, high = slices[0][0], slices[-1][1]
        if bound is not None:
            low, high = (bound, high) if reverse else (low, bound)
        above += [
            (RANGE_TOMBSTONE_BYTE + start, encode_range(end, deletion))
            for start, end, deletion in _clipped(fragments, low, high)
        ]
    return above + found, bound


def _read_ranges(
    rows: TableRows, base: bytes, low: bytes, high: bytes, reverse: bool, most: int
) -> tuple[list[Fragment], bytes | None]:
    """(fragments that overlap [low, high), the bound where they stop as there are more than ``most``)."""
    if not reverse:
        found = list(islice(overlapping(rows.store, base, low, high), most + 1))
        return (found[:most], found[most][0]) if len(found) > most else (found, None)
    found = []
    for key, record in rows.store.scan(DATA, base, base + high, reverse=True):
        end, deletion = decode_range(record)
        if end <= low:
            break
        if len(found) == most:
            return found[::-1], end
        found.append((key[len(base) :], end, deletion))
    return found[::-1], None


def _reading_rows(
    rows: TableRows,
    position: bytes,
    slices: Sequence[Slice],
    reverse: bool,
    now_s: int,
    room: Room,
) -> SlicedWork[tuple[list[KeyedRecord], bytes | None]]:
    """(records in order of key, the bound where the chunk ends, if that is before there are no more)."""
    base = rows.use.incarnation + position + ROW_BYTE
    size = len(base)
    found: list[KeyedRecord] = []
    multicell = rows.is_multicell
    clustering_end = rows.keys.clustering_end
    elements_max = rows.watch().fail_past
    prefix: bytes | None = None
    begin = 0
    bound: bytes | None = None
    is_first = True
    for low, high in reversed(slices) if reverse else slices:
        if not is_first and room.is_used_up:
            bound = high if reverse else low
            break
        is_first = False
        known = len(found)
        pairs = rows.pairs_in(base + low, base + high, reverse, room.wanted)
        if not multicell:
            if _take_rows(next(pairs, None), pairs, base[:-1], room, found) is not None:
                bound = found[-1][0][1:] if reverse else found[-1][0][1:] + LAST
            pairs = iter(())
        for key, record in pairs:
            if (
                prefix is None
                or not key.startswith(prefix)
                or key[len(prefix) : len(prefix) + 1] > ELEMENT_MARK_BYTE
            ):
                if prefix is not None and room.is_used_up:
                    bound = prefix[size:] if reverse else prefix[size:] + LAST
                    break
                if len(found) - begin > elements_max:
                    assert prefix is not None
                    rows.get_row(position, prefix[size:], now_s)
                begin = len(found)
                prefix = key[: clustering_end(key, size)]
                room.rows -= 1
            elif not (len(found) - begin) % ELEMENTS_AT_ONCE:
                # A row is never divided, however many elements it has.
                yield limits.SLICE_UNITS_MAX
            found.append((key[size - 1 :], record))
            room.bytes -= len(key) + len(record)
            room.keys -= 1
        if bound is not None:
            break
        if len(found) == known:
            room.keys -= 1
    if prefix is not None and len(found) - begin > elements_max:
        # It raises if they are tombstones.
        rows.get_row(position, prefix[size:], now_s)
    if reverse:
        found.reverse()
    return found, bound


def _take_rows(
    first: KeyedRecord | None,
    pairs: Pairs,
    prefix: bytes,
    room: Room,
    found: list[KeyedRecord],
) -> KeyedRecord | None:
    """Take a partition's rows without elements while there is room, and at least one; return the next pair."""
    before = len(found)
    following, room.bytes = take(first, pairs, prefix, min(room.rows, room.keys), room.bytes, found)
    room.rows -= len(found) - before
    room.keys -= len(found) - before
    return following


def _size(records: Iterable[KeyedRecord]) -> int:
    """Return the bytes of records and their key suffixes."""
    return sum([len(suffix) + len(record) for suffix, record in records])


def _clipped(fragments: Iterable[Fragment], low: bytes, high: bytes) -> list[Fragment]:
    """Clip fragments to [low, high)."""
    return [
        (max(start, low), min(end, high), deletion)
        for start, end, deletion in fragments
        if start < high and end > low
    ]


# Merging


def merge_partitions(partitions: Sequence[Mutation]) -> Mutation:
    """Merge several replicas' records of one partition."""
    if len(partitions) == 1:
        return partitions[0]
    records: dict[bytes, bytes] = {}
    ranges: list[list[Fragment]] = []
    for partition in partitions:
        fragments: list[Fragment] = []
        for suffix, record in partition.writes:
            if record[0] == RANGE_FORMAT:
                end, deletion = decode_range(record)
                fragments.append((suffix[1:], end, deletion))
                continue
            known = records.get(suffix)
            records[suffix] = record if known is None or known == record else merge(known, record)
        if fragments:
            ranges.append(fragments)
    for start, end, deletion in _overlaid(ranges):
        records[RANGE_TOMBSTONE_BYTE + start] = encode_range(end, deletion)
    return Mutation(partitions[0].incarnation, partitions[0].position, sorted(records.items()))


def _overlaid(ranges: Sequence[list[Fragment]]) -> list[Fragment]:
    """Merge several lists of fragments in one pass, with the same result as ``ranges.add``."""
    if not ranges:
        return []
    if all(fragments == ranges[0] for fragments in ranges):
        return ranges[0]
    bounds = sorted({bound for fragments in ranges for fragment in fragments for bound in fragment[:2]})
    at = [0] * len(ranges)
    found: list[Fragment] = []
    for low, high in pairwise(bounds):
        newest: Deletion | None = None
        for index, fragments in enumerate(ranges):
            while at[index] < len(fragments) and fragments[at[index]][1] <= low:
                at[index] += 1
            if at[index] < len(fragments):
                start, _, deletion = fragments[at[index]]
                if start <= low and (newest is None or deletion > newest):
                    newest = deletion
        if newest is None:
            continue
        if found and found[-1][1] == low and found[-1][2] == newest:
            found[-1] = (found[-1][0], high, newest)
        else:
            found.append((low, high, newest))
    return found


def shortest(chunks: Sequence[Chunk], *, reverse: bool = False) -> End | None:
    """Return how far all the chunks cover the read; None if all cover it completely."""
    ends = [chunk.end for chunk in chunks if chunk.end is not None]
    if not ends:
        return None
    position = min(position for position, _ in ends)
    bounds = [bound for at, bound in ends if at == position and bound is not None]
    if not bounds:
        return position, None
    return position, max(bounds) if reverse else min(bounds)


def cut(chunk: Chunk, end: End | None, *, reverse: bool = False) -> list[Mutation]:
    """The partitions of a chunk up to an end that isn't beyond its own."""
    if end is None or chunk.end == end:
        return chunk.partitions
    position, bound = end
    kept = []
    for partition in chunk.partitions:
        if partition.position < position or (partition.position == position and bound is None):
            kept.append(partition)
        elif partition.position == position:
            assert bound is not None
            writes = _cut_writes(partition.writes, *((bound, LAST) if reverse else (FIRST, bound)))
            if writes:
                kept.append(Mutation(partition.incarnation, position, writes))
    return kept


def _cut_writes(writes: Sequence[KeyedRecord], low: bytes, high: bytes) -> list[KeyedRecord]:
    """Keep the rows between two bounds, with the header, the static elements and the clipped range tombstones."""
    kept = []
    for suffix, record in writes:
        kind = suffix[0]
        if kind == RANGE_TOMBSTONE:
            end, deletion = decode_range(record)
            start, end = max(suffix[1:], low), min(end, high)
            if start < end:
                kept.append((RANGE_TOMBSTONE_BYTE + start, encode_range(end, deletion)))
        elif kind != ROW or low <= suffix[1:] < high:
            kept.append((suffix, record))
    return kept


# As a store


class _ChunkStore:
    """Implements ``ports.FrozenStore`` for the family DATA, with the records of some partitions."""

    __slots__ = ("_keys", "_records")

    def __init__(self, incarnation: bytes, partitions: Sequence[Mutation]) -> None:
        """
        Args:
            partitions: each position once.
        """
        self._keys: list[bytes] = []
        self._records: list[bytes] = []
        for partition in sorted(partitions, key=_POSITION):
            prefix = incarnation + partition.position
            for suffix, record in partition.writes:
                self._keys.append(prefix + suffix)
                self._records.append(record)

    def get(self, family: int, key: bytes) -> bytes | None:
        at = bisect_left(self._keys, key)
        return self._records[at] if family == DATA and self._keys[at : at + 1] == [key] else None

    def get_all(self, family: int, keys: list[bytes], bytes_max: int) -> list[bytes | None | Later]:
        return get_each(cast("Store", self), family, keys, bytes_max)

    def scan(self, family: int, start: bytes, end: bytes, *, reverse: bool = False) -> Pairs:
        low = bisect_left(self._keys, start)
        high = bisect_left(self._keys, end) if family == DATA else low
        keys, records = self._keys[low:high], self._records[low:high]
        return zip(keys[::-1], records[::-1], strict=True) if reverse else zip(keys, records, strict=True)


def rows_of(rows: TableRows, partitions: Sequence[Mutation]) -> TableRows:
    """The table's rows as they would be if nothing but these records were stored; read-only."""
    store = cast("Store", _ChunkStore(rows.use.incarnation, partitions))
    has_headers = any(partition.writes[0][0][0] != ROW for partition in partitions if partition.writes)
    return rows.over(store, TableUse(rows.use.incarnation, rows.use.gc_grace_s, has_headers=has_headers))


def live_row(
    rows: TableRows, chunk: Chunk, position: bytes, clustering_key: bytes, now_s: int
) -> LiveRow | None:
    """The row that a chunk of ``read_row`` holds; None when nothing in it is live.

    Args:
        clustering_key: of the row that was asked for.
    Raises:
        TooManyTombstones: as ``TableRows.get_row``.
    """
    if not chunk.partitions:
        return None
    writes = chunk.partitions[0].writes
    if len(writes) == 1 and writes[0][0][0] == ROW and not rows.is_multicell:
        return rows.resolve(position, clustering_key, writes[0][1], now_s)
    return finish(finding_row(rows, chunk, position, now_s, rows.watch()))


def finding_row(
    rows: TableRows, chunk: Chunk, position: bytes, now_s: int, watch: TombstoneWatch
) -> SlicedWork[LiveRow | None]:
    """``live_row``, in slices."""
    if not chunk.partitions:
        return None
    known = known_columns(rows.table)
    view = ScanView(rows.keys, known, rows.is_multicell, now_s, ALL_ROWS, False, watch)
    prefix = rows.use.incarnation + position
    scan = PartitionScan(view, prefix, None)
    for fed, (suffix, record) in enumerate(chunk.partitions[0].writes, 1):
        row = scan.feed(prefix + suffix, record)
        if row is not None:
            return row
        if not fed % ELEMENTS_AT_ONCE:
            yield limits.SLICE_UNITS_MAX
    return (yield from scan.finishing())


def last_positions(rows: TableRows, start: bytes, end: bytes | None, count: int) -> list[bytes]:
    """The last partitions of [start, end) of which anything is stored, deletions included; the very last first."""
    keys = rows.keys
    first = keys.incarnation + start
    stop = keys.end if end is None else keys.incarnation + end
    found: list[bytes] = []
    while len(found) < count and first < stop:
        last = next(islice(rows.store.scan(DATA, first, stop, reverse=True), 1), None)
        if last is None:
            break
        stop = last[0][: keys.position_end(last[0])]
        found.append(stop[len(keys.incarnation) :])
    return found
