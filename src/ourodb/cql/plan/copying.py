"""Copies stored rows to result rows, many at a time and without an object for any of them.

The values of a record stand in the store as they do in a result row, ``[int length][bytes]``, in the order of their
column ids. The values of the key columns are decoded from the row's key. The copier takes only rows that are plainly
live. ``storage.resolve`` gives the meaning of all others, and of damaged bytes.

``copying.c`` is the same in C. It checks more of a damaged record, so it may leave a row that this module takes.

Sources: ``ourodb.storage.record``, ``ourodb.storage.keys``; native_protocol_v5.spec, section 4.2.5.2.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import Final

from ourodb.cql.wire.primitives import NULL
from ourodb.schema.model import ColumnKind
from ourodb.storage.keys import ROW, composite_values
from ourodb.storage.record import (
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
        "_partition_columns",
    )

    def __init__(
        self,
        columns: Sequence[tuple[int, int]],
        partition_columns: int = 1,
        ordered: Sequence[tuple[str, int, bool, Callable[[bytes, int], tuple[bytes, int]]]] = (),
        clustering: Sequence[tuple[str, int, bool, Callable[[bytes, int], tuple[bytes, int]]]] = (),
        dropped_us: int | None = None,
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
        """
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
        self._layouts: dict[bytes, tuple[list[int], bool]] = {}
        ids = [number for kind, number in columns if kind == ColumnKind.REGULAR]
        self._own_ids = struct.pack(f">{len(ids) + 1}H", len(ids), *ids)
        """The count and ids of a record that has exactly the selected regular columns, in their order."""

    def copy(
        self,
        keys: Sequence[bytes],
        records: Sequence[bytes | None],
        now_s: int,
        met: list[tuple[int, int]] | None = None,
        deleted_us: int = NEVER,
        /,
    ) -> list[bytes | None]:
        """Return the result row of each record, or None if the caller has to resolve it.

        Args:
            keys: the whole DATA keys of the records; not looked at if no key column is selected.
            met: if given, the copier also takes live rows that have null or expired cells. It appends the index of
                each such row and the number of its tombstones.
            deleted_us: the timestamp of the newest deletion above the rows.
        """
        rows: list[bytes | None] = []
        floor = deleted_us if self._dropped_us is None else max(deleted_us, self._dropped_us)
        # Rows of one partition come together, so its cells are made once.
        prefix, of_partition = b"", [NULL]
        own_ids, key_places = self._own_ids, self._key_places
        own_end = 18 + len(own_ids)
        heads = _PLAIN_HEADS if deleted_us == NEVER and self._dropped_us is None else ()
        for index, record in enumerate(records):
            if record is None:
                rows.append(None)
                continue
            found: tuple[bytes, int, int, Sequence[int]] | None
            try:
                # Most records are as one INSERT wrote them. Only NEVER and its like begin with 0x80.
                if record[18:own_end] == own_ids and record[:2] in heads and record[10] != 0x80:
                    if not key_places:
                        rows.append(record[own_end:])
                        continue
                    found = own_ids[2:], own_end, len(own_ids) // 2 - 1, ()
                elif (found := self._live(record, now_s, floor)) is None or (found[3] and met is None):
                    rows.append(None)
                    continue
                cells = []
                if key_places:
                    key = keys[index]
                    if not prefix or not key.startswith(prefix):
                        prefix, of_partition = self._partition_of(key)
                    cells = of_partition.copy()
                    at = len(prefix)
                    for decode in self._clustering:
                        value, at = decode(key, at)
                        cells.append(_pack_int(len(value)) + value)
                ids, at, count, dead = found
                places, is_tail = self._layouts.get(ids) or self._layout(ids)
                if is_tail and not dead:
                    row = b"".join([cells[place] for place in key_places]) if cells else b""
                    row += record[at:]
                else:
                    for cell in range(count):
                        end = at + 4 + max(_int_at(record, at)[0], 0)
                        cells.append(NULL if cell in dead else record[at:end])
                        at = end
                    cells.append(NULL)
                    row = b"".join([cells[place] for place in places])
            except (ValueError, IndexError, struct.error):
                rows.append(None)
                continue
            if dead and met is not None:
                met.append((index, len(dead)))
            rows.append(row)
        return rows

    def _live(self, record: bytes, now_s: int, floor: int) -> tuple[bytes, int, int, Sequence[int]] | None:
        """Return a live row's column ids, the offset and number of its values, and the indexes of the dead ones."""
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
        if timestamp <= floor or (has_dropped and not is_marked):
            return None
        count = record[at] << 8 | record[at + 1]
        end = at + 2 + 2 * count
        if flags & UNIFORM:
            return record[at + 2 : end], end, count, ()
        dead = []
        for index, (kind, written, local_time) in enumerate(_metas_of(record[end : end + 21 * count])):
            if written <= floor or kind > TOMBSTONE:
                return None
            if kind != LIVE and (kind != EXPIRING or local_time <= now_s):
                dead.append(index)
        if (dead and has_dropped) or (len(dead) == count and not is_marked):
            return None
        return record[at + 2 : end], end + 21 * count, count, dead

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

    def _layout(self, ids: bytes) -> tuple[list[int], bool]:
        """Return the place of each column among the cells of a key and of a record with these column ids, and whether
        a result row is key columns followed by all of the record's values.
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
            places == [*self._key_places, *range(first, first + len(stored))],
        )
        return layout
