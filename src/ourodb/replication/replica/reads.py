"""Read commands: what a coordinator, remote or local, asks a replica to read.

A *command* is one read of stored records. It encodes itself as a message (``verb``, ``body``) and runs on this node's
rows (``run``). There are three kinds: one row, slices of one partition, and slices of all partitions in a range. All
return a ``Chunk``; that of a row is complete and has at most one partition. With ``totals`` the other two
return subtotals in place of most rows (``totals``).
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final, Protocol

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork, Slicer, finish
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.tombstone_gc import comparable_s
from ourodb.replication.messages import (
    DIGEST,
    LAST_NAMES,
    REVERSE,
    WITHOUT_LIMITS,
    NotKept,
    RangeRead,
    SlicesRead,
    Totals,
    decode_keys_read,
    decode_range_read,
    decode_slices_read,
    encode,
)
from ourodb.replication.peers import RequestClass
from ourodb.replication.replica.totals import reduced
from ourodb.storage.indexes.nearest import Nearest, nearing
from ourodb.storage.indexes.search import Probe, Runs, finding, following
from ourodb.storage.read.bare import read_keys
from ourodb.storage.read.canonical_form import digesting, dropped_from
from ourodb.storage.read.chunk import (
    Chunk,
    Named,
    Room,
    last_positions,
    read_row,
    reading_named,
    reading_range,
    reading_row,
    reading_slices,
)
from ourodb.storage.read.frozen import CONTINUED, Readings
from ourodb.storage.read.row import Wait
from ourodb.storage.records.keys import Slice, next_position
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import CorruptRecord
from ourodb.storage.rows import Rows, TableRows
from ourodb.storage.write.apply import UnknownIncarnation

DIGEST_WORTH_BYTES: Final = 512
"""A chunk up to this size is sent instead of its digest: it compares as fast, and may save a round trip."""

SMALL_RECORDS_MAX: Final = 4
"""Records that such a chunk may have at most."""

_ROW = struct.Struct(">BqII")
"""READ_ROW, by far the most frequent read: u8 flags | i64 now (s) | u32 incarnation | u32 length, position | clustering
key.
"""


class ReadCommand(Protocol):
    """A read of records.

    Attributes:
        verb: of the message.
        kind: its class of timeout.
        rows: of the table, on this node.
        now_s: the coordinator's time.
        reverse: chunks cover the partition from its end.
        position: of the partition; for a range, where it starts.
    """

    verb: Verb
    kind: RequestClass
    rows: TableRows
    now_s: int
    reverse: bool

    @property
    def position(self) -> bytes: ...

    def body(self, *, digest: bool) -> bytes:
        """The message's body."""
        ...

    @property
    def is_sliced(self) -> bool:
        """Whether even a short chunk may need several time slices: for rows with many elements, or for an index."""
        ...

    @property
    def is_of_names(self) -> bool:
        """Whether its chunk holds names of rows instead of records, and so has no digest and no read repair."""
        ...

    @property
    def is_long(self) -> bool:
        """Whether its chunk may be larger than a read's first chunk, and so is handled in time slices."""
        ...

    def run(self) -> Chunk | Wait:
        """Read this node's rows."""
        ...

    def running(self) -> SlicedWork[Chunk | Wait]:
        """``run``, in slices where a row has many elements."""
        ...


class RowCommand:
    """One row by its whole key."""

    __slots__ = ("clustering_key", "now_s", "position", "reverse", "rows")

    verb = Verb.READ_ROW
    kind = RequestClass.READ
    is_of_names = False
    is_long = False

    def __init__(self, rows: TableRows, position: bytes, clustering_key: bytes, now_s: int) -> None:
        self.rows = rows
        self.position = position
        self.clustering_key = clustering_key
        self.now_s = now_s
        self.reverse = False

    @property
    def is_sliced(self) -> bool:
        return self.rows.is_multicell

    def body(self, *, digest: bool) -> bytes:
        head = _ROW.pack(DIGEST if digest else 0, self.now_s, self.rows.table.incarnation, len(self.position))
        return b"%b%b%b" % (head, self.position, self.clustering_key)

    def run(self) -> Chunk | Wait:
        return _chunk_of(read_row(self.rows, self.position, self.clustering_key))

    def running(self) -> SlicedWork[Chunk | Wait]:
        return _chunk_of((yield from reading_row(self.rows, self.position, self.clustering_key)))


class SlicesCommand:
    """Some slices of one partition.

    Attributes:
        reading, readings: a replica that cuts the partition short keeps its snapshot there, under this number.
        follows, is_followed: the page has an earlier chunk of the partition; it has more slices. The body has neither.
    """

    __slots__ = (
        "bytes_max",
        "follows",
        "is_followed",
        "now_s",
        "position",
        "reading",
        "readings",
        "reverse",
        "rows",
        "rows_max",
        "slices",
        "totals",
    )

    verb = Verb.READ_SLICES
    kind = RequestClass.READ
    is_of_names = False

    def __init__(
        self,
        rows: TableRows,
        position: bytes,
        slices: Sequence[Slice],
        now_s: int,
        *,
        reverse: bool = False,
        rows_max: int = limits.CHUNK_ROWS_MAX,
        bytes_max: int = limits.CHUNK_BYTES_MAX,
    ) -> None:
        self.rows = rows
        self.position = position
        self.slices = slices
        self.now_s = now_s
        self.reverse = reverse
        self.rows_max = rows_max
        self.bytes_max = bytes_max
        self.follows = self.is_followed = False
        self.totals: Totals | None = None
        self.reading = 0
        self.readings: Readings | None = None

    @property
    def is_sliced(self) -> bool:
        return self.rows.is_multicell

    @property
    def is_long(self) -> bool:
        return self.bytes_max > limits.FIRST_CHUNK_BYTES

    def body(self, *, digest: bool) -> bytes:
        flags = (DIGEST if digest else 0) | (REVERSE if self.reverse else 0)
        incarnation = self.rows.table.incarnation
        return encode(
            SlicesRead(
                flags,
                self.now_s,
                incarnation,
                self.position,
                self.slices,
                self.rows_max,
                self.bytes_max,
                self.rows.at_us,
                self.totals,
                self.reading,
            )
        )

    def run(self) -> Chunk | Wait:
        return finish(self.running())

    def running(self) -> SlicedWork[Chunk | Wait]:
        room = _room(self.rows_max, self.bytes_max)
        work = reading_slices(
            _rows_for(self), self.position, self.slices, room, reverse=self.reverse, now_s=self.now_s
        )
        if self.readings is not None and self.rows.is_multicell:
            work = _keeping_at_pause(work, self.readings, self.reading)
        chunk = yield from work
        _keep_if_cut(self, chunk, room)
        return reduced(chunk, self.totals, self.rows, self.now_s)


class RangeCommand:
    """Some slices of each partition between two positions.

    Attributes:
        names_last: return only the positions of the last ``rows_max`` partitions.
        probes: return only the names of up to ``rows_max`` rows that these index probes match.
        nearest: return only the names of the rows with the nearest vectors, among those that any ``probes`` match.
        runs: return only the names of rows of a materialized view; the chunk may end before the range does.
        named: read only these rows of these partitions.
        bundled: the position of each request, if the named rows are those of a bundle. The body doesn't have them.
        has_limits: False: ``rows`` are ``without_limits``, and so are those of the other replicas.
        reading, readings: as in ``SlicesCommand``.
    """

    __slots__ = (
        "bundled",
        "bytes_max",
        "end",
        "has_limits",
        "kind",
        "named",
        "names_last",
        "nearest",
        "now_s",
        "probes",
        "reading",
        "readings",
        "resume_after",
        "reverse",
        "rows",
        "rows_max",
        "runs",
        "slices",
        "start",
        "totals",
    )

    verb = Verb.READ_RANGE

    def __init__(
        self,
        rows: TableRows,
        start: bytes,
        end: bytes | None,
        slices: Sequence[Slice],
        now_s: int,
        *,
        resume_after: bytes | None = None,
        rows_max: int = limits.CHUNK_ROWS_MAX,
        bytes_max: int = limits.CHUNK_BYTES_MAX,
        names_last: bool = False,
        probes: Sequence[Probe] = (),
        runs: Runs | None = None,
        nearest: Nearest | None = None,
        named: Sequence[Named] = (),
    ) -> None:
        self.kind = RequestClass.RANGE
        self.rows = rows
        self.probes = probes
        self.runs = runs
        self.nearest = nearest
        self.named = named
        self.bundled: Sequence[bytes] = ()
        self.has_limits = True
        self.names_last = names_last
        self.start = start
        self.end = end
        self.slices = slices
        self.now_s = now_s
        self.resume_after = resume_after
        self.rows_max = rows_max
        self.bytes_max = bytes_max
        self.reverse = False
        self.totals: Totals | None = None
        self.reading = 0
        self.readings: Readings | None = None

    @property
    def position(self) -> bytes:
        return self.start

    @property
    def is_sliced(self) -> bool:
        return self.is_of_names or bool(self.named) or self.rows.is_multicell

    @property
    def is_of_names(self) -> bool:
        return bool(self.probes) or self.runs is not None or self.nearest is not None

    @property
    def is_long(self) -> bool:
        return self.bytes_max > limits.FIRST_CHUNK_BYTES

    def body(self, *, digest: bool) -> bytes:
        # Comparing named rows byte by byte is faster than hashing them twice.
        digest = digest and not self.named
        return encode(
            RangeRead(
                (DIGEST if digest else 0)
                | (LAST_NAMES if self.names_last else 0)
                | (0 if self.has_limits else WITHOUT_LIMITS),
                self.now_s,
                self.rows.table.incarnation,
                self.start,
                self.end,
                self.slices,
                self.rows_max,
                self.resume_after,
                self.bytes_max,
                self.rows.at_us,
                self.probes,
                self.runs,
                self.nearest,
                self.named,
                self.totals,
                self.reading,
            )
        )

    def running(self) -> SlicedWork[Chunk | Wait]:
        if self.named:
            return (
                yield from reading_named(
                    self.rows,
                    self.named,
                    now_s=self.now_s,
                    rows_max=min(self.rows_max, limits.CHUNK_ROWS_MAX),
                    bytes_max=min(self.bytes_max, limits.CHUNK_BYTES_MAX),
                )
            )
        if not self.is_of_names:
            yield 0
            return self.run()
        self._check_indexes()
        names = yield from self._naming()
        # An index that was dropped meanwhile has named too few rows.
        self._check_indexes()
        return names

    def _check_indexes(self) -> None:
        """
        Raises:
            UnknownIncarnation: this node doesn't know an index yet, or no longer.
        """
        asked = {probe.index for probe in self.probes}
        asked |= {one.index for one in (self.runs, self.nearest) if one is not None}
        indexes = self.rows.use.indexes
        unknown = asked if indexes is None else asked - indexes.numbers
        if unknown:
            raise UnknownIncarnation(f"no index has the incarnation {unknown.pop()}")

    def _naming(self) -> SlicedWork[Chunk]:
        rows, most = self.rows, min(self.rows_max, limits.CHUNK_ROWS_MAX)
        if self.runs is not None:
            return (yield from following(rows, self.runs, self.start, self.end, most))
        if self.nearest is not None:
            return (
                yield from nearing(
                    rows, self.nearest, self.probes, self.start, self.end, self.slices, self.now_s
                )
            )
        return (yield from finding(rows, self.probes, self.start, self.end, self.resume_after, most))

    def run(self) -> Chunk | Wait:
        if self.is_of_names or self.named:
            return finish(self.running())
        if self.names_last:
            incarnation = self.rows.table.incarnation
            last = last_positions(self.rows, self.start, self.end, self.rows_max)
            return Chunk([Mutation(incarnation, position, []) for position in last])
        room = _room(self.rows_max, self.bytes_max)
        reading = reading_range(
            _rows_for(self),
            self.start,
            self.end,
            self.slices,
            room,
            resume_after=self.resume_after,
            now_s=self.now_s,
        )
        chunk = finish(reading)
        _keep_if_cut(self, chunk, room)
        return reduced(chunk, self.totals, self.rows, self.now_s)


def _rows_for(command: SlicesCommand | RangeCommand) -> TableRows:
    """A replica that is asked for a digest, and then for the records, reads both from the snapshot that it has kept."""
    kept = None if command.readings is None else command.readings.kept(command.reading)
    return command.rows if kept is None else command.rows.frozen(kept)


def _keep_if_cut(command: SlicesCommand | RangeCommand, chunk: Chunk, room: Room) -> None:
    """Keep a snapshot if the chunk ends inside a partition, unless a short read has got the rows that it wants."""
    end = chunk.end
    if command.readings is not None and end is not None and end[1] is not None:
        if room.rows > 0 or command.is_long:
            command.readings.of(command.reading)


def _keeping_at_pause(work: SlicedWork[Chunk], readings: Readings, number: int) -> SlicedWork[Chunk]:
    """Keep a snapshot before the work first lets writes in."""
    try:
        units = next(work)
    except StopIteration as end:
        chunk: Chunk = end.value
        return chunk
    readings.of(number)
    yield units
    return (yield from work)


def _room(rows_max: int, bytes_max: int) -> Room:
    """Return the budget for a chunk: what a command asks for, within this node's limits."""
    return Room(
        min(rows_max, limits.CHUNK_ROWS_MAX),
        min(bytes_max, limits.CHUNK_BYTES_MAX),
        limits.CHUNK_KEYS_PER_PASS,
    )


def rows_command(rows: TableRows, positions: list[bytes], keys: list[bytes], now_s: int) -> RangeCommand:
    """Return the command for the rows of a bundle, given by position and whole key. It times out as one row does."""
    by_position: dict[bytes, list[bytes]] = {}
    for key, position in sorted(dict(zip(keys, positions, strict=True)).items()):
        by_position.setdefault(position, []).append(rows.keys.clustering_of(key, position))
    named: list[Named] = list(by_position.items())
    start, end = named[0][0], next_position(named[-1][0])
    command = RangeCommand(rows, start, end, (), now_s, bytes_max=limits.FIRST_CHUNK_BYTES, named=named)
    command.kind, command.bundled = RequestClass.READ, positions
    return command


class KeysCommand(RangeCommand):
    """The rows of a bundle on the ring, by their whole keys. It reads what ``rows_command`` does, but as bare records
    if the rows allow that. Replicas whose records are the same bytes then agree without any being decoded.
    """

    __slots__ = ("keys",)

    verb = Verb.READ_KEYS

    def __init__(self, rows: TableRows, keys: list[bytes], now_s: int) -> None:
        start, end = _position_in(min(keys), rows), next_position(_position_in(max(keys), rows))
        super().__init__(rows, start, end, (), now_s, bytes_max=limits.FIRST_CHUNK_BYTES)
        self.kind = RequestClass.READ
        self.keys = keys

    def body(self, *, digest: bool) -> bytes:
        return encode((self.now_s, self.rows.table.incarnation, self.keys))

    def run(self) -> Chunk | Wait:
        found = read_keys(self.rows, self.keys)
        return finish(self.running()) if found is None else found

    def running(self) -> SlicedWork[Chunk | Wait]:
        positions = [_position_in(key, self.rows) for key in self.keys]
        return rows_command(self.rows, positions, self.keys, self.now_s).running()


def _position_in(key: bytes, rows: TableRows) -> bytes:
    return key[4 : rows.keys.position_end(key)]


def _chunk_of(row: Mutation | Wait | None) -> Chunk | Wait:
    if row is None:
        return Chunk([])
    return row if isinstance(row, Wait) else Chunk([row])


def is_put_off(command: ReadCommand, store: Store, slicer: Slicer) -> bool:
    """Whether a command has to wait because it scans, and scans have held up this pass. Reads by key never do."""
    if not store.is_held_up or slicer.is_full:
        return False
    is_named = isinstance(command, RangeCommand) and bool(command.named)
    return command.rows.is_multicell or not (is_named or command.verb in (Verb.READ_ROW, Verb.READ_KEYS))


def end_of(command: ReadCommand) -> bytes | None:
    """The bound after the last partition that a command reads; None: there is none."""
    return command.end if isinstance(command, RangeCommand) else next_position(command.position)


def decode_command(verb: int, body: bytes, rows: Rows) -> tuple[ReadCommand, bool]:
    """Decode a message into its command and whether a digest is enough.

    Raises:
        CorruptRecord, msgspec.DecodeError, msgspec.ValidationError: the message is malformed.
        UnknownIncarnation: this node has no such table.
        NotKept: it continues a reading whose snapshot is gone.
    """
    command: ReadCommand
    length: int
    if verb == Verb.READ_KEYS:
        now_s, incarnation, keys = decode_keys_read(body)
        return KeysCommand(rows.known(incarnation), keys, now_s), False
    if verb == Verb.READ_ROW:
        if len(body) < _ROW.size:
            raise CorruptRecord("a read ends too early")
        flags, now_s, incarnation, length = _ROW.unpack_from(body)
        at = _ROW.size + length
        command = RowCommand(rows.known(incarnation), body[_ROW.size : at], body[at:], now_s)
    elif verb == Verb.READ_SLICES:
        slices = decode_slices_read(body)
        flags = slices.flags
        at_us = slices.at_us
        if at_us >= CONTINUED:
            at_us -= CONTINUED
            if rows.readings.kept(at_us) is None:
                raise NotKept("this replica no longer has the snapshot of the read")
        command = SlicesCommand(
            rows.as_of(slices.incarnation, at_us),
            slices.position,
            slices.slices,
            slices.now_s,
            reverse=bool(flags & REVERSE),
            rows_max=slices.rows_max,
            bytes_max=slices.bytes_max,
        )
        command.totals = slices.totals
        if slices.reading:
            command.reading, command.readings = slices.reading, rows.readings
    else:
        ranged = decode_range_read(body)
        flags = ranged.flags
        asked = rows.as_of(ranged.incarnation, ranged.at_us)
        command = RangeCommand(
            asked.without_limits() if flags & WITHOUT_LIMITS else asked,
            ranged.start,
            ranged.end,
            ranged.slices,
            ranged.now_s,
            resume_after=ranged.resume_after,
            rows_max=ranged.rows_max,
            bytes_max=ranged.bytes_max,
            names_last=bool(flags & LAST_NAMES),
            probes=ranged.probes,
            runs=ranged.runs,
            nearest=ranged.nearest,
            named=ranged.named,
        )
        command.totals = ranged.totals
        if ranged.reading:
            command.reading, command.readings = ranged.reading, rows.readings
    return command, bool(flags & DIGEST)


def digesting_of(command: ReadCommand, chunk: Chunk) -> SlicedWork[bytes]:
    """Return the reply to a request for a digest: the digest, or the encoded chunk if that is small."""
    partitions = chunk.partitions
    if not partitions or (len(partitions) == 1 and len(partitions[0].writes) <= SMALL_RECORDS_MAX):
        encoded = chunk.encode()
        if len(encoded) <= DIGEST_WORTH_BYTES:
            return encoded
    return (yield from true_digesting(command, chunk))


def true_digesting(command: ReadCommand, chunk: Chunk) -> SlicedWork[bytes]:
    """The digest of a chunk, also of a small one."""
    gc_grace_s, dropped = comparable_s(command.rows.table.options), dropped_from(command.rows.keys)
    return digesting(chunk.partitions, chunk.end, command.now_s, gc_grace_s, dropped, is_fast=True)
