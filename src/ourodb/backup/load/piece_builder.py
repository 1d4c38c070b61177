"""Turns the records of a backup into the pieces that a node writes (``backup.load.pieces``).

The restored table has the keys and the column ids that it had, so nearly all records stay as they are, with their
timestamps, their TTLs and the age of their tombstones. All replicas get the same records, so no tombstone has to stay
longer for one that missed it. Two things change. Cells of columns that the table lacks are left out, or a column that
is added later could get their id. Counter shards get new owners, as in ``storage.read.unload``.

This runs beside the node, and does all that has to look into a record: it finds what the table's mark must say, and
which partitions have something to purge.
"""

from __future__ import annotations

import struct
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial, reduce
from operator import or_
from typing import Final, Protocol

import msgspec

from ourodb.backup.contents.merging import Chunk
from ourodb.backup.load.pieces import Batch, Piece, Span, encode_batch
from ourodb.base import limits
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.tombstone_gc import comparable_s
from ourodb.storage.purge.expiry import FAR, first_due
from ourodb.storage.read.unload import parts, renamed_shards
from ourodb.storage.records.keys import ROW, STATIC_ELEMENT, TableKeys, next_position
from ourodb.storage.records.record import (
    ANY_PARTS,
    ELEMENT_FORMAT,
    HEADER_FORMAT,
    ROW_FORMAT,
    Row,
    decode_element,
    greatest_timestamp,
    is_plain,
    parts_of,
    rewrite,
)

_IDS_AT: Final = 20
"""Where a plain row has the ids of its columns, after their number (``storage.records.record``)."""


class PieceFile(Protocol):
    """A data file that is being written."""

    name: str

    def add(self, keys: list[bytes], records: list[bytes]) -> None:
        """Append records; their keys are whole, and ascend."""

    def finish(self) -> None: ...


NewFile = Callable[[list[bytes]], PieceFile]
"""Begins a file, given a sample of its records."""


def pieces(
    chunks: Iterable[Chunk],
    table: Table,
    incarnation: int,
    spans: Sequence[Span],
    new_file: NewFile | None = None,
) -> Iterator[Piece]:
    """The pieces that load some spans of a table. A piece that leaves a part of its spans incomplete must be on the
    node's disk before the next is sent.

    Args:
        chunks: the records of these spans.
        table: as the backup has it.
        incarnation: the reserved one.
        spans: in order, and without overlaps.
        new_file: for large pieces; None: all records travel in batches.
    """
    # A file takes a record of any size.
    records = _Records(table, limits.RESTORE_RECORD_BYTES if new_file is None else sys.maxsize)
    new_content = _Batches if new_file is None else partial(_Filed, incarnation, new_file)
    left, last = list(spans), b""
    content = new_content()
    for chunk in chunks:
        for batch in records.batches(chunk):
            if not content.add(batch):
                position = records.position_in(last)
                after = next_position(position)
                # If the last partition goes on, a later piece completes it.
                bound = position if batch.keys[0] < after else after
                yield records.piece(
                    incarnation, _before(left, after), _before(left, bound), *content.finish()
                )
                left = [(max(start, bound), end) for start, end in left if end is None or end > bound]
                content = new_content()
                content.add(batch)
            last = batch.keys[-1]
    if left:
        yield records.piece(incarnation, left, left, *content.finish())


class _Batches:
    """The content of a piece without a file."""

    def __init__(self) -> None:
        self._batches: list[msgspec.Raw] = []
        self._size = 0

    def add(self, batch: Batch) -> bool:
        """Return False if there is no room for it. The first always fits."""
        encoded = encode_batch(batch)
        if self._batches and self._size + len(encoded) > limits.LOAD_PIECE_BYTES:
            return False
        self._batches.append(encoded)
        self._size += len(encoded)
        return True

    def finish(self) -> tuple[list[msgspec.Raw], str]:
        """The piece's batches, and the name of its file."""
        return self._batches, ""


class _Filed:
    """The content of a piece that gets a file once it outgrows a request; as ``_Batches``."""

    def __init__(self, incarnation: int, new_file: NewFile) -> None:
        self._prefix = incarnation.to_bytes(4, "big")
        self._new_file = new_file
        self._file: PieceFile | None = None
        self._unwritten: list[Batch] = []
        self._due = _Batches()
        self._size = 0

    def add(self, batch: Batch) -> bool:
        if self._size >= limits.PIECE_FILE_BYTES or (
            batch.due and not self._due.add(Batch([], [], batch.due))
        ):
            return False
        self._size += sum(map(len, batch.keys)) + sum(map(len, batch.records))
        self._unwritten.append(batch)
        if self._size > limits.LOAD_PIECE_BYTES:
            self._file, prefix = self._file or self._new_file(batch.records), self._prefix
            for one in self._unwritten:
                self._file.add([prefix + key for key in one.keys], one.records)
            self._unwritten = []
        return True

    def finish(self) -> tuple[list[msgspec.Raw], str]:
        if self._file is None:
            return list(map(encode_batch, self._unwritten)), ""
        self._file.finish()
        return self._due.finish()[0], self._file.name


def _before(spans: Sequence[Span], bound: bytes) -> list[Span]:
    return [(start, bound if end is None else min(end, bound)) for start, end in spans if start < bound]


class _Records:
    """Prepares the records of one table, and remembers what its mark must say of all so far."""

    def __init__(self, table: Table, record_bytes_max: int) -> None:
        self._record_bytes_max = record_bytes_max
        self._table = table
        self._keys = TableKeys(table)
        self._purged_after_s = comparable_s(table.options)
        self._whole = (
            sum(2 << column_id for column_id in table.by_id if column_id not in table.dead_up_to) | 1
        )
        """The parts of a row that stay, whatever their timestamps (``record.parts_of``)."""
        self._has_headers = False
        self._parts = 0
        self._newest_us = 0

    def piece(
        self,
        incarnation: int,
        spans: list[Span],
        completes: list[Span],
        batches: list[msgspec.Raw],
        file: str,
    ) -> Piece:
        known = self._parts.to_bytes(self._parts.bit_length() // 8 + 1, "big", signed=True)
        return Piece(incarnation, spans, completes, batches, self._has_headers, known, self._newest_us, file)

    def position_in(self, key: bytes) -> bytes:
        return key[: self._keys.position_end(self._keys.incarnation + key) - 4]

    def batches(self, chunk: Chunk) -> Iterator[Batch]:
        """One batch for a chunk, unless it has a very large record."""
        keys, records = [key for key, _ in chunk], [record for _, record in chunk]
        if max(map(len, records)) <= self._record_bytes_max and self._take_plain(records):
            yield Batch(keys, records)
            return
        batch = Batch([], [], {})
        for key, stored in chunk:
            position = self.position_in(key)
            record = self._take(key, len(position), stored)
            if record is None:
                continue
            # Zero stands for "at once": the node knows the time.
            due_s = first_due(record, self._purged_after_s, 0)
            if len(record) > self._record_bytes_max:
                if batch.keys:
                    yield batch
                    batch = Batch([], [], {})
                for part in parts(record, self._record_bytes_max):
                    yield Batch([key], [part], {} if due_s == FAR else {position: due_s}, is_part=True)
                continue
            batch.keys.append(key)
            batch.records.append(record)
            if due_s < batch.due.get(position, FAR):
                batch.due[position] = due_s
        if batch.keys:
            yield batch

    def _take_plain(self, records: list[bytes]) -> bool:
        """Take note of records at once, if all are plain rows that stay as they are."""
        first, count = records[0], len(records)
        if not is_plain(first):
            return False
        # The heads of all records are joined, so that each of their bytes is compared in one step.
        size = _IDS_AT + 2 * int.from_bytes(first[_IDS_AT - 2 : _IDS_AT], "big")
        heads = b"".join([record[:size] for record in records])
        if all(heads[at::size] == first[at : at + 1] * count for at in (0, 1, *range(_IDS_AT - 2, size))):
            found, newest_us = parts_of(first), max(struct.unpack(">" + f"10xq{size - 18}x" * count, heads))
        elif all(map(is_plain, records)):
            found, newest_us = reduce(or_, map(parts_of, records)), max(map(greatest_timestamp, records))
        else:
            return False
        if found & ~self._whole:
            return False
        self._parts |= found
        self._newest_us = max(self._newest_us, newest_us)
        return True

    def _take(self, key: bytes, kind_at: int, record: bytes) -> bytes | None:
        """Take note of a record, and return it as it is restored; None if nothing of it is."""
        if self._table.is_counter:
            record = renamed_shards(record, self._table.incarnation)
        if record[0] == ROW_FORMAT:
            if (found := parts_of(record)) == ANY_PARTS or found & ~self._whole:
                if (pruned := rewrite(record, self._prune)) is None:
                    return None
                record, found = pruned, parts_of(pruned)
            self._parts |= found
            self._newest_us = max(self._newest_us, greatest_timestamp(record))
        elif record[0] == ELEMENT_FORMAT:
            is_static = key[kind_at] == STATIC_ELEMENT
            at = kind_at + 1 if is_static else self._keys.clustering_end(key, kind_at + 1) + 1
            if not self._stays(key[at] << 8 | key[at + 1], decode_element(record)[0][0]):
                return None
        elif record[0] == HEADER_FORMAT:
            record = rewrite(record, self._prune) or record
        self._has_headers |= key[kind_at] != ROW
        return record

    def _prune(self, row: Row) -> None:
        row.cells = {
            column_id: cell for column_id, cell in row.cells.items() if self._stays(column_id, cell[0])
        }

    def _stays(self, column_id: int, timestamp: int) -> bool:
        """Whether a cell belongs to a column of the table, and wasn't dropped with a former one of that id."""
        table = self._table
        return column_id in table.by_id and (
            column_id not in table.dead_up_to or timestamp > table.dead_up_to[column_id]
        )
