"""Copies stored rows to result rows, many at a time and without an object for any of them.

The values of a record stand in the store as they do in a result row, ``[int length][bytes]``, in the order of their
column ids. The values of the key columns are decoded from the row's key. The copier takes only rows that are plainly
live. ``storage.read.resolve`` gives the meaning of all others, and of damaged bytes. It also applies the tests of
single columns, so that a filter decodes no row.

``row_copier.c`` is the same in C. It checks more of a damaged record, so it may leave a row that this module takes.

Sources: ``ourodb.storage.records.record``, ``ourodb.storage.records.keys``; native_protocol_v5.spec, section 4.2.5.2.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import Final

from ourodb.cql.schema.model import ColumnKind
from ourodb.cql.wire.primitives import NULL
from ourodb.storage.records.keys import ROW, composite_values
from ourodb.storage.records.record import (
    DELETION,
    EXPIRING,
    EXPIRING_ALL,
    LIVE,
    MARKER,
    NEVER,
    RAW_CLUSTERING,
    ROW_FORMAT,
    TOMBSTONE,
    UNIFORM,
)

_LAYOUTS_MAX: Final = 256
_PLAIN_HEADS: Final = (bytes((ROW_FORMAT, UNIFORM | MARKER)), bytes((ROW_FORMAT, UNIFORM)))

_pack_int: Final = struct.Struct(">i").pack
_int_at: Final = struct.Struct(">i").unpack_from
_long_at: Final = struct.Struct(">q").unpack_from
_head_of: Final = struct.Struct(">BB8xq").unpack_from
_marker_at: Final = struct.Struct(">qiq").unpack_from
_metas_of: Final = struct.Struct(">Bq4xq").iter_unpack

Met = list[tuple[bytes, int]]
"""The keys of live rows that have tombstones, each with their number."""


class RowCopier:
    """Makes the result rows of one selection of plain columns."""

    __slots__ = (
        "_clustering",
        "_columns",
        "_dropped_us",
        "_key_places",
        "_layouts",
        "_ordered",
        "_own_ids",
        "_partition",
        "_partition_columns",
        "_shows_hashed_key",
        "_tests",
    )

    def __init__(
        self,
        columns: Sequence[tuple[int, int]],
        partition_columns: int = 1,
        ordered: Sequence[tuple[str, int, bool, Callable[[bytes, int], tuple[bytes, int]]]] = (),
        clustering: Sequence[tuple[str, int, bool, Callable[[bytes, int], tuple[bytes, int]]]] = (),
        dropped_us: int | None = None,
        tests: Sequence[tuple[Callable[[bytes], bool], str, int, bytes]] = (),
        /,
    ) -> None:
        """
        Args:
            columns: of the result: the ``ColumnKind``, and the position in the key or else the id. None is static.
            partition_columns: how many columns the partition key has.
            ordered: the forms of those columns, if the table's partitions lie in the order of their keys.
            clustering: the forms of the clustering columns. A form is (shape, bytes of a number, descending, decoder).
                C decodes the shapes "signed", "unsigned", "bytes", "uuid" and "timeuuid" itself.
            dropped_us: ``KnownColumns.latest``, if the table has dropped a column.
            tests: one for each of the last columns, which aren't in the result: ``CellTest.passes``, the shape,
                ``orders`` and ``value``. C compares the shapes "signed", "unsigned" and "bytes" itself.
        """
        shown = len(columns) - len(tests)
        self._tests = [
            (RowCopier([column], partition_columns, ordered, clustering, dropped_us), test[0])
            for column, test in zip(columns[shown:], tests, strict=True)
        ]
        columns = columns[:shown]
        last = max([number for kind, number in columns if kind == ColumnKind.CLUSTERING], default=-1)
        self._columns = columns
        self._partition_columns = partition_columns
        self._ordered = [form[3] for form in ordered]
        self._clustering = [form[3] for form in clustering[: last + 1]]
        self._dropped_us = dropped_us
        self._key_places = [
            number + (partition_columns if kind == ColumnKind.CLUSTERING else 0)
            for kind, number in columns
            if kind != ColumnKind.REGULAR
        ]
        self._shows_hashed_key = self._key_places == [0] and partition_columns == 1 and not ordered
        self._layouts: dict[bytes, tuple[list[int], int, bool]] = {}
        self._partition = b"", [NULL]
        """The last ``_partition_of``, since the rows of a partition come together."""
        ids = [number for kind, number in columns if kind == ColumnKind.REGULAR]
        self._own_ids = struct.pack(f">{len(ids) + 1}H", len(ids), *ids)
        """The count and ids of a record that has exactly the selected regular columns, in their order."""

    def copy(
        self, keys: Sequence[bytes], records: Sequence[bytes | None], now_s: int, met: Met | None = None, /
    ) -> list[bytes | None]:
        """Return the result row of each record, or None if the caller has to resolve it. It applies no tests.

        Args:
            keys: the whole DATA keys of the records; not looked at if no key column is selected.
            met: if given, the copier also takes live rows that have null or expired cells, and notes them.
        """
        return [
            None if record is None else self._row(key, record, now_s, NEVER, met)
            for key, record in zip(keys, records, strict=True)
        ]

    def run(
        self,
        first: tuple[bytes, bytes],
        pairs: Iterator[tuple[bytes, bytes]],
        now_s: int,
        deleted_us: int,
        most: tuple[int, int, int],
        met: Met,
        /,
    ) -> tuple[bytes, int, int, bytes, tuple[bytes, bytes] | None]:
        """Copy the rows that pass the tests, of a first pair and the following ones, up to one that must be resolved.

        Args:
            deleted_us: the timestamp of the newest deletion above the rows.
            most: live rows, result rows, and their bytes. The run ends with the row that reaches one of them.
        Returns:
            The result rows, their number, the number of live rows, the key of the last of these, and the pair that
            must be resolved, if any. Unless ``most`` ends the run, C may return the key of an earlier one: each
            key costs a call of the engine, so it asks only for those that it needs.
        """
        live_max, rows_max, room = most
        rows: list[bytes] = []
        live, last, tests = 0, b"", self._tests
        for key, record in chain((first,), pairs):
            cells = [copier._cell(key, record, now_s, deleted_us) for copier, _ in tests] if tests else ()
            row = None if None in cells else self._row(key, record, now_s, deleted_us, met)
            if row is None:
                return b"".join(rows), len(rows), live, last, (key, record)
            live, last = live + 1, key
            for cell, (_, passes) in zip(cells, tests, strict=True) if tests else ():
                assert cell is not None
                if cell == NULL or not passes(cell[4:]):
                    break
            else:
                rows.append(row)
                room -= len(row)
                if len(rows) >= rows_max or room <= 0:
                    break
            if live >= live_max:
                break
        return b"".join(rows), len(rows), live, last, None

    def _cell(self, key: bytes, record: bytes, now_s: int, floor: int) -> bytes | None:
        """Return the cell of a copier's only column; None if the row must be resolved, as when the cell is cut off."""
        cell = self._row(key, record, now_s, floor, [])
        return cell if cell is None or cell == NULL or cell[:4] == _pack_int(len(cell) - 4) else None

    def _row(self, key: bytes, record: bytes, now_s: int, floor: int, met: Met | None) -> bytes | None:
        own_ids, key_places = self._own_ids, self._key_places
        own_end = 18 + len(own_ids)
        heads = _PLAIN_HEADS if floor == NEVER and self._dropped_us is None else ()
        found: tuple[bytes, int, Sequence[int]] | None
        try:
            # Most records are as one INSERT wrote them. Only NEVER and its like begin with 0x80.
            if record[18:own_end] == own_ids and record[:2] in heads and record[10] != 0x80:
                if not key_places:
                    return record[own_end:]
                found = own_ids[2:], own_end, ()
            elif (found := self._live(record, now_s, floor)) is None or (found[2] and met is None):
                return None
            ids, at, dead = found
            places, count, is_tail = self._layouts.get(ids) or self._layout(ids)
            if is_tail and not dead and self._shows_hashed_key:
                # The key has the value behind a length of two bytes.
                end = 14 + (key[12] << 8 | key[13])
                return b"\0\0" + key[12:end] + record[at:] if key[end] == ROW else None
            cells = []
            if key_places:
                prefix, of_partition = self._partition
                if not prefix or not key.startswith(prefix):
                    prefix, of_partition = self._partition = self._partition_of(key)
                cells = of_partition.copy()
                key_at = len(prefix)
                for decode in self._clustering:
                    value, key_at = decode(key, key_at)
                    cells.append(_pack_int(len(value)) + value)
            if is_tail and not dead:
                return b"".join([cells[place] for place in key_places]) + record[at:]
            for cell in range(count):
                end = at + 4 + max(_int_at(record, at)[0], 0)
                cells.append(NULL if cell in dead else record[at:end])
                at = end
        except ValueError, IndexError, struct.error:
            return None
        if dead and met is not None:
            met.append((key, len(dead)))
        cells.append(NULL)
        return b"".join([cells[place] for place in places])

    def _live(self, record: bytes, now_s: int, floor: int) -> tuple[bytes, int, Sequence[int]] | None:
        """Return a live row's column ids, the offset of its values, and the indexes of the dead ones."""
        record_format, flags, greatest = _head_of(record)
        if record_format != ROW_FORMAT or flags & RAW_CLUSTERING:
            return None
        at, is_marked, timestamp = 18, flags & MARKER, greatest
        if flags & UNIFORM:
            if flags & EXPIRING_ALL:
                if _long_at(record, 22)[0] <= now_s:
                    return None
                at = 30
        elif is_marked:
            timestamp, ttl, expires_at = _marker_at(record, at)
            is_marked = not ttl or expires_at > now_s
            at = 38
        if flags & DELETION:
            floor = max(floor, _long_at(record, at)[0])
            at += 16
        # The cells of a dropped column neither make a row live nor count as tombstones.
        has_dropped = self._dropped_us is not None
        if self._dropped_us is not None:
            floor = max(floor, self._dropped_us)
        if timestamp <= floor or (has_dropped and not is_marked):
            return None
        count = record[at] << 8 | record[at + 1]
        end = at + 2 + 2 * count
        if flags & UNIFORM:
            return record[at + 2 : end], end, ()
        if count and not any(record[end : end + 21 * count : 21]) and _long_at(record, 2)[0] > floor:
            # All cells are LIVE, and even the oldest counts.
            return record[at + 2 : end], end + 21 * count, ()
        dead = []
        for index, (kind, written, local_time) in enumerate(_metas_of(record[end : end + 21 * count])):
            if written <= floor or kind > TOMBSTONE:
                return None
            if kind != LIVE and (kind != EXPIRING or local_time <= now_s):
                dead.append(index)
        if (dead and has_dropped) or (len(dead) == count and not is_marked):
            return None
        return record[at + 2 : end], end + 21 * count, dead

    def _partition_of(self, key: bytes) -> tuple[bytes, list[bytes]]:
        """Return what the keys of a partition's rows begin with, and the cells of its partition key."""
        at = 4
        for decode in self._ordered:
            _, at = decode(key, at)
        start = at + 3 if self._ordered else 14
        end = start + (key[start - 2] << 8 | key[start - 1])
        values = (key[start:end],) if self._partition_columns == 1 else composite_values(key[:end], start)
        if key[end] != ROW or len(values) != self._partition_columns:
            raise ValueError("it isn't the key of a row")
        return key[: end + 1], [_pack_int(len(value)) + value for value in values]

    def _layout(self, ids: bytes) -> tuple[list[int], int, bool]:
        """Return the place of each column among the cells of a key and of a record with these column ids, how many of
        the record's cells that takes, and whether a result row is key columns followed by all of the record's values.
        """
        stored = struct.unpack(f">{len(ids) // 2}H", ids)
        first = self._partition_columns + len(self._clustering) if self._key_places else 0
        of_id = {column_id: first + index for index, column_id in enumerate(stored)}
        of_key = iter(self._key_places)
        places = [
            of_id.get(number, -1) if kind == ColumnKind.REGULAR else next(of_key)
            for kind, number in self._columns
        ]
        if len(self._layouts) >= _LAYOUTS_MAX:
            self._layouts.clear()
        layout = self._layouts[ids] = (
            places,
            max(places, default=-1) + 1 - first,
            places == [*self._key_places, *range(first, first + len(stored))],
        )
        return layout
