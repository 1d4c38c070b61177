"""Reads rows in runs: a copier turns a stretch of plainly live rows into one buffer of result rows, in one call.

A stream that is given a ``CopySettings`` yields one ``CopiedRows`` for each run. Every other row is resolved and
yielded by itself. The rows come in the same order as without it. A run ends where the reader would stop, so the read
meets the same tombstones, and the stream pauses after the same number of keys.

``scan_plain`` is for readers that look at each row, and so may skip the rest of a partition.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Pairs, Store
from ourodb.cql.schema.model import Column, ColumnKind
from ourodb.cql.types.fixed import FixedIntegerType
from ourodb.cql.types.text import BytesOrderedType
from ourodb.cql.types.uuids import TimeUuidType, UuidType
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.resolve import known_columns, may_have_elements, resolve_record
from ourodb.storage.read.row import PAUSE, LivePartition, LiveRow, Pause
from ourodb.storage.read.row_copier import RowCopier
from ourodb.storage.read.scan import SKIP_KEYS_MAX, PartitionScan, ScanView
from ourodb.storage.records.key_types import Decoder
from ourodb.storage.records.keys import ROW, TableKeys
from ourodb.storage.records.record import NEVER
from ourodb.storage.write.apply import TableUse

RUN_BYTES_MAX: Final = 256 * 1024
"""The room of a reader that builds no page."""
REPEATS_MAX: Final = 8
"""Of columns in a selection that is copied. A bundle is bounded by its stored bytes, which repeats multiply."""

ColumnTest = tuple[Column, Callable[[bytes], bool], int, bytes]
"""The column, ``passes``, ``orders`` and ``value`` of a filter's ``CellTest``."""
Pair = tuple[bytes, bytes]
Run = Callable[
    [Pair, Pairs, int, int, tuple[int, int, int], list[tuple[bytes, int]]],
    tuple[bytes, int, int, bytes, Pair | None],
]
"""``storage.read.row_copier.RowCopier.run``."""


class CopySettings:
    """What a reader tells its streams so that they copy rows.

    Attributes:
        live, wanted, room: a run ends with the row that reaches so many live rows, result rows, or bytes; the reader
            keeps them up to date.
        per_key: so many copied rows count as one key until the next pause.
    """

    __slots__ = ("live", "per_key", "room", "run", "wanted")

    def __init__(self, run: Run, wanted: int, room: int = RUN_BYTES_MAX, per_key: int = 1) -> None:
        self.per_key = per_key
        self.run = run
        self.live = limits.CHUNK_ROWS_MAX
        self.wanted = wanted
        self.room = room


class CopiedRows(LiveRow):
    """Several live rows in a stream. As a ``LiveRow`` it has no cells; if the run reached a bound
    of its ``CopySettings``, it is the place of the last one, and else of any.

    Attributes:
        live: their number.
        body, count: the result rows of those that passed the copier's tests, and their number.
    """

    __slots__ = ("body", "count", "live")

    def __init__(self, partition: LivePartition, last_key: bytes, live: int, body: bytes, count: int) -> None:
        super().__init__(partition, last_key[len(partition.position) + 5 :], None, {})
        self.live = live
        self.body = body
        self.count = count


def rows_in(row: LiveRow | Pause) -> int:
    """Return how many live rows an item of a stream stands for."""
    return row.live if isinstance(row, CopiedRows) else int(row is not PAUSE)


def copied_rows(
    pairs: Pairs,
    view: ScanView,
    copying: CopySettings,
    only: LivePartition | None,
    pause_every: int,
    pause_in: int,
) -> Generator[LiveRow | Pause, None, int]:
    """Yield the live rows of stored pairs, in a table without elements; return the keys left until the next pause.

    Args:
        only: the partition, if the pairs are rows of one, and no range tombstone covers them.
    """
    deleted = NEVER if only is None else only.deleted
    # All keys of a partition that has a header go there.
    headed: PartitionScan | None = None
    for pair in pairs:
        if headed is not None and not pair[0].startswith(headed.prefix):
            if (row := headed.finish()) is not None:
                yield row
            headed = None
        left: Pair | None = pair
        if headed is None:
            met: list[tuple[bytes, int]] = []
            live_max = min(pause_in * copying.per_key, copying.live) if pause_every else copying.live
            most = live_max, copying.wanted, copying.room
            body, count, live, last, left = copying.run(pair, pairs, view.now_s, deleted, most, met)
            for key, tombstones in met:
                (only or _partition_of(view, key)).met(tombstones)
            if live:
                yield CopiedRows(only or _partition_of(view, last), last, live, body, count)
            pause_in -= (live + copying.per_key - 1) // copying.per_key
        if left is not None:
            key, record = left
            if headed is None:
                partition = only or _partition_of(view, key)
                size = len(partition.position) + 4
                if key[size] == ROW:
                    row = resolve_record(partition, key[size + 1 :], record, deleted, view.now_s, view.known)
                else:
                    headed = PartitionScan(view, key[:size], None)
            if headed is not None:
                row = headed.feed(key, record)
            if row is not None:
                yield row
            pause_in -= 1
        if pause_every and pause_in <= 0:
            pause_in = pause_every
            yield PAUSE
    if headed is not None and (row := headed.finish()) is not None:
        yield row
    return pause_in


def _partition_of(view: ScanView, key: bytes) -> LivePartition:
    keys = view.keys
    return LivePartition(keys, key[4 : keys.position_end(key)], view.watch)


def scan_plain(
    store: Store, use: TableUse, view: ScanView, first: bytes, stop: bytes, pause_every: int
) -> Generator[LiveRow | Pause, None, bytes]:
    """Scan row by row, as long as every key is a row; return the key at which that ends."""
    keys, known, now_s, watch = view.keys, view.known, view.now_s, view.watch
    pause_in = pause_every
    # Looked at again after each seek: a new pass over the keys may see headers.
    while first < stop and not use.has_headers:
        seek = stop
        # No key of the scan has this prefix.
        prefix = keys.end
        size = skipped = 0
        partition = LivePartition(keys, b"")
        for key, record in store.scan(DATA, first, stop):
            if not key.startswith(prefix):
                size = keys.position_end(key)
                prefix = key[:size]
                partition = LivePartition(keys, prefix[4:], watch)
                size += 1
                pause_in -= skipped
                skipped = 0
            elif partition.done:
                skipped += 1
                if skipped > SKIP_KEYS_MAX:
                    seek = prefix + b"\xff"
                    break
                continue
            row = resolve_record(partition, key[size:], record, NEVER, now_s, known)
            if row is not None:
                yield row
            if pause_every:
                pause_in -= 1
                if pause_in <= 0:
                    pause_in = pause_every
                    yield PAUSE
        pause_in -= skipped
        first = seek
    return first


def copier_of(
    columns: Sequence[Column], keys: TableKeys, tests: Sequence[ColumnTest] = ()
) -> RowCopier | None:
    """Return the copier of these columns of the rows that pass; None if a row's key and record don't tell them."""
    table = keys.table
    read = [*columns, *[test[0] for test in tests]]
    if (
        table.view_of
        or keys.has_short_rows
        or may_have_elements(table)
        or any(column.type.is_counter for column in table.by_id.values())
        or any(column.kind is ColumnKind.STATIC for column in read)
        or len(columns) - len({column.name for column in columns}) > REPEATS_MAX
    ):
        return None
    ordered = [_form(column, column.type.decode_ordered) for column in table.partition_key]
    known = known_columns(table)
    return RowCopier(
        [(column.kind, column.id or column.position) for column in read],
        keys.partition_columns,
        ordered if table.is_ordered else [],
        [_form(column, keys.clustering_decoders[column.position]) for column in table.clustering],
        None if known is None else known.latest,
        [(passes, _shape(column), orders, value) for column, passes, orders, value in tests],
    )


def _form(column: Column, decode: Decoder) -> tuple[str, int, bool, Decoder]:
    return _shape(column), column.type.fixed_length or 0, column.descending, decode


def _shape(column: Column) -> str:
    kind = column.type
    if isinstance(kind, FixedIntegerType):
        return "signed" if kind.least < 0 else "unsigned"
    if isinstance(kind, UuidType):
        return "timeuuid" if isinstance(kind, TimeUuidType) else "uuid"
    return "bytes" if isinstance(kind, BytesOrderedType) else ""
