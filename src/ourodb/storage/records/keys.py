"""Storage keys of one table: partition keys to positions, clustering values to bytes, and bounds between rows.

Everything here is compiled once per ``Table`` and speaks of three kinds of bytes:

- a *position* names a partition: ``token (8) | length (2) | partition key``. The token is Cassandra's, its sign bit
  flipped so that bytes compare as tokens do. A partition key of one column is that column's value; one of several is
  ``(length (2) | value | 0x00)*``, as in Cassandra, so that drivers compute the same token.
  In a table whose partitions lie in the order of their keys a position is ``ordered forms of the partition key columns
  | 0x00 | length (2) | partition key``. Values that are equal but differ in bytes are partitions of their own there,
  too.
- a *clustering key* names a row in its partition: the ordered forms of the clustering values, one after another.
  Rows of tables WITH COMPACT STORAGE may lack the last values; their keys then have ``NULL`` in place of each, which
  sorts before every value, whichever way the column is clustered.
- a *bound* is a place between rows, to be compared with clustering keys as bytes: the encoding of some prefix of
  values sorts before everything that begins with it, the same + 0xFF after it. A slice of rows is ``[start, end)`` of
  two bounds; all rows are ``(FIRST, LAST)``.

Source: the composite format of Cassandra's ``CompositeType``; ``ourodb.cql.types.ordered``.
"""

from __future__ import annotations

import struct
from bisect import bisect_right
from collections.abc import Callable, Collection, Mapping, Sequence
from operator import itemgetter
from typing import Final

from ourodb.cql.schema.model import Column, Table
from ourodb.cql.schema.types import type_of_paths
from ourodb.cql.types.base import CqlType
from ourodb.cql.types.collection import ListType
from ourodb.cql.types.murmur3 import token
from ourodb.cql.types.native import TIMEUUID
from ourodb.cql.types.numbers import DecimalType
from ourodb.cql.types.ordered import NULL, NULL_BYTES
from ourodb.storage.records.key_types import key_codec, key_type

HEADER: Final = 0x10
STATIC_ELEMENT: Final = 0x20
RANGE_TOMBSTONE: Final = 0x30
ROW: Final = 0x40

HEADER_BYTE: Final = b"\x10"
STATIC_ELEMENT_BYTE: Final = b"\x20"
RANGE_TOMBSTONE_BYTE: Final = b"\x30"
ROW_BYTE: Final = b"\x40"
ROW_END_BYTE: Final = b"\x41"

ELEMENT_MARK: Final = 0x01
"""Separates a row's clustering key from the column id of one of its elements. If a user type has gained fields
(``storage.records.key_types``), another row's key may have the same prefix, but continues with a greater byte.
"""
ELEMENT_MARK_BYTE: Final = b"\x01"

FIRST: Final = b""
"""The bound before all rows."""
LAST: Final = b"\xff"
"""The bound after all rows."""
ALL_ROWS: Final = ((FIRST, LAST),)
"""The slices of a whole partition."""

TEXT_LENGTH_MAX: Final = 200
"""The most characters of a partition key in a message."""

Slice = tuple[bytes, bytes]
"""[start, end): two bounds."""

_INCARNATION: Final = struct.Struct(">I")
_POSITION: Final = struct.Struct(">QH")
_TOKEN: Final = struct.Struct(">Q")
_SHORT: Final = struct.Struct(">H")
_ELEMENT: Final = struct.Struct(">BH")
_TOKEN_SHIFT: Final = 1 << 63
_TOKEN_MAX = _TOKEN_SHIFT - 1


class TableKeys:
    """The keys of one table.

    Attributes:
        incarnation: the first four bytes of every key.
        end: the first key that is no longer the table's.
        position: (partition key values in order) -> position.
        position_end: the offset of the kind byte in a key of the table, which follows the position.
        clustering: (all clustering values in order) -> clustering key.
        clustering_decoders: for each clustering column, (key, offset) -> (value, offset after it).
        has_scales: some clustering column holds decimals.
        has_short_rows: rows may lack the last clustering values; tuples of them are as much shorter.
        normalizes: some clustering column has values that compare equal but differ in bytes; rows then keep the
            bytes written beside the key.
    """

    __slots__ = (
        "_clustering_encoders",
        "_columns",
        "_partition_types",
        "_paths",
        "clustering",
        "clustering_decoders",
        "end",
        "has_scales",
        "has_short_rows",
        "incarnation",
        "normalizes",
        "partition_columns",
        "position",
        "position_end",
        "table",
    )

    def __init__(self, table: Table, canonical: Collection[str] = ()) -> None:
        """
        Args:
            canonical: columns of the partition key in which equal values with different bytes name the same partition.
                In a materialized view these are the base table's clustering columns.
        """
        self.table = table
        self.incarnation = _INCARNATION.pack(table.incarnation)
        self.end = _INCARNATION.pack(table.incarnation + 1)
        self.partition_columns = len(table.partition_key)
        self.position: Callable[[Sequence[bytes]], bytes] = (
            single_position if self.partition_columns == 1 else composite_position
        )
        self.position_end: Callable[[bytes], int] = position_end
        if table.is_ordered:
            self.position, self.position_end = self._ordered_position, self._ordered_end
        spelled = [
            column.type if column.name in canonical and column.type.normalizes else None
            for column in table.partition_key
        ]
        if any(spelled):
            position = self.position
            self.position = lambda values: position(
                [
                    value if type_ is None else type_.decode_ordered(type_.encode_ordered(value), 0)[0]
                    for type_, value in zip(spelled, values, strict=True)
                ]
            )
        # User types in partition keys never gain fields.
        self._partition_types = [column.type for column in table.partition_key]
        columns = table.clustering
        self._columns = columns
        codecs = [key_codec(key_type(column.type, table.key_fields), column.descending) for column in columns]
        self._clustering_encoders = tuple(encode for encode, _ in codecs)
        self.clustering_decoders = tuple(decode for _, decode in codecs)
        self.has_short_rows = table.compact_storage and len(columns) > 1
        self.clustering = _clustering_encoder(self._clustering_encoders, self.has_short_rows)
        self.normalizes = any(column.type.normalizes for column in columns)
        self.has_scales = any(column.type.has(DecimalType) for column in columns)
        self._paths = {
            column.id: _path_type(column, table.key_fields)
            for column in table.by_id.values()
            if column.type.is_multicell
        }

    # Partitions

    def prefix(self, position: bytes) -> bytes:
        """What every key of the partition begins with; a kind byte follows."""
        return self.incarnation + position

    def partition_key(self, values: Sequence[bytes]) -> bytes:
        """The serialized partition key, of which the token is taken."""
        return values[0] if self.partition_columns == 1 else composite(values)

    def partition_values(self, position: bytes) -> tuple[bytes, ...]:
        """The values of the partition key columns."""
        at = self._key_length_at(position, 0) + 2 if self.table.is_ordered else 10
        if self.partition_columns == 1:
            return (position[at:],)
        return composite_values(position, at)

    def _ordered_position(self, values: Sequence[bytes]) -> bytes:
        key, types = self.partition_key(values), self._partition_types
        forms = [types[at].encode_ordered(values[at]) for at in range(len(types))]
        return b"%b\x00%b%b" % (b"".join(forms), _SHORT.pack(len(key)), key)

    def _ordered_end(self, key: bytes) -> int:
        at = self._key_length_at(key, len(self.incarnation))
        return at + 2 + (key[at] << 8 | key[at + 1])

    def _key_length_at(self, buf: bytes, offset: int) -> int:
        """Where the length of the partition key is in an ordered position that starts at ``offset``."""
        for type_ in self._partition_types:
            _, offset = type_.decode_ordered(buf, offset)
        return offset + 1

    def partition_text(self, position: bytes) -> str:
        """The partition key as a WHERE clause has it, cut where it is long: for messages."""
        columns = zip(self.table.partition_key, self.partition_values(position), strict=True)
        text = " AND ".join(f"{column.name} = {column.type.literal(value)}" for column, value in columns)
        return text if len(text) <= TEXT_LENGTH_MAX else text[:TEXT_LENGTH_MAX] + "..."

    # Rows

    def row_key(self, position: bytes, clustering_key: bytes) -> bytes:
        """The DATA key of a row."""
        return b"%b%b\x40%b" % (self.incarnation, position, clustering_key)

    def clustering_of(self, key: bytes, position: bytes) -> bytes:
        """Return the clustering key in the DATA key of a row."""
        return key[len(self.incarnation) + len(position) + 1 :]

    def clustering_values(self, buf: bytes, offset: int = 0) -> tuple[tuple[bytes, ...], int]:
        """The (canonical) clustering values whose clustering key starts at ``offset``, and the offset after it."""
        values: list[bytes] = []
        for decode in self.clustering_decoders:
            if self.has_short_rows and buf[offset] == NULL:
                return tuple(values), offset + len(self._columns) - len(values)
            value, offset = decode(buf, offset)
            values.append(value)
        return tuple(values), offset

    def clustering_end(self, buf: bytes, offset: int) -> int:
        """The offset after the clustering key that starts at ``offset``."""
        if self.has_short_rows:
            return self.clustering_values(buf, offset)[1]
        for decode in self.clustering_decoders:
            _, offset = decode(buf, offset)
        return offset

    def canonical_clustering(self, clustering_key: bytes) -> tuple[bytes, ...]:
        return self.clustering_values(clustering_key)[0]

    # Bounds

    def bound(self, values: Sequence[bytes], after: bool) -> bytes:
        """The bound just before, or just after, every row that begins with these clustering values."""
        encoded = b"".join(
            [encode(value) for encode, value in zip(self._clustering_encoders, values, strict=False)]
        )
        return encoded + b"\xff" if after else encoded

    def bound_values(self, bound: bytes) -> tuple[tuple[bytes, ...], bool]:
        """Inverse of ``bound``: the (canonical) values, and whether it is after the rows that begin with them.

        Raises:
            ValueError or IndexError: it is no bound of this table.
        """
        values = []
        offset = 0
        for decode in self.clustering_decoders:
            if offset == len(bound) or bound[offset:] == LAST:
                break
            value, offset = decode(bound, offset)
            values.append(value)
        if bound[offset:] not in (FIRST, LAST):
            raise ValueError(f"something follows the bound {bound[:offset].hex()}")
        return tuple(values), offset < len(bound)

    def slice(
        self,
        equal: Sequence[bytes] = (),
        lower: bytes | None = None,
        lower_inclusive: bool = True,
        upper: bytes | None = None,
        upper_inclusive: bool = True,
    ) -> Slice:
        """The rows with ``equal`` as first clustering values and the next column between ``lower`` and ``upper``.

        The column is compared in CQL's order, whichever way it is clustered. None means no limit on that side.
        Start >= end means: no row.
        """
        encoded = self.bound(equal, False)
        if lower is None and upper is None:
            return encoded, encoded + b"\xff"
        index = len(equal)
        encode = self._clustering_encoders[index]
        if self._columns[index].descending:
            lower, lower_inclusive, upper, upper_inclusive = upper, upper_inclusive, lower, lower_inclusive
        start = encoded
        if lower is not None:
            start += encode(lower) if lower_inclusive else encode(lower) + b"\xff"
        if upper is None:
            end = encoded + b"\xff"
        else:
            end = encoded + (encode(upper) + b"\xff" if upper_inclusive else encode(upper))
        return start, end

    def tuple_slices(
        self,
        equal: Sequence[bytes] = (),
        lower: Sequence[bytes] | None = None,
        lower_inclusive: bool = True,
        upper: Sequence[bytes] | None = None,
        upper_inclusive: bool = True,
    ) -> list[Slice]:
        """As ``slice`` for a multi-column relation such as ``(c2, c3) > (1, 2)``: lexicographic in CQL's order.

        Where ASC and DESC mix, the rows aren't one run; the slices are in storage order and don't overlap.
        """
        if (lower is None or len(lower) == 1) and (upper is None or len(upper) == 1):
            low, high = None if lower is None else lower[0], None if upper is None else upper[0]
            start, end = self.slice(equal, low, lower_inclusive, high, upper_inclusive)
            return [(start, end)] if start < end else []
        rows = [self.slice(equal)]
        if lower is not None:
            rows = intersect(rows, self._beyond(equal, lower, lower_inclusive, above=True))
        if upper is not None:
            rows = intersect(rows, self._beyond(equal, upper, upper_inclusive, above=False))
        return rows

    def _beyond(
        self, equal: Sequence[bytes], limit: Sequence[bytes], inclusive: bool, above: bool
    ) -> list[Slice]:
        """x > limit is: x1 > l1, or x1 = l1 and x2 > l2, or ...; each is one slice."""
        slices = []
        prefix = list(equal)
        for value in limit:
            if above:
                slices.append(self.slice(prefix, lower=value, lower_inclusive=False))
            else:
                slices.append(self.slice(prefix, upper=value, upper_inclusive=False))
            prefix.append(value)
        if inclusive:
            slices.append(self.slice(prefix))
        return union(slices)

    # Elements

    def element_suffix(self, clustering_key: bytes | None, column_id: int, path: bytes) -> bytes:
        """What follows the partition's prefix in the key of an element.

        Args:
            clustering_key: None for a static column.
            path: wire form: a set's element, a map's key, a list's 16-byte timeuuid, a field's index (u16).
        """
        type_ = self._paths[column_id]
        encoded = path if type_ is None else type_.encode_ordered(path)
        return self.elements_prefix(clustering_key, column_id) + encoded

    def elements_prefix(self, clustering_key: bytes | None, column_id: int) -> bytes:
        """Return the prefix that ``element_suffix`` has for all elements of a column."""
        if clustering_key is None:
            return b"\x20" + _SHORT.pack(column_id)
        return b"\x40%b%b" % (clustering_key, _ELEMENT.pack(ELEMENT_MARK, column_id))

    def element_path(self, column_id: int, encoded: bytes) -> bytes:
        """The (canonical) wire form of a path."""
        type_ = self._paths.get(column_id)
        return encoded if type_ is None else type_.decode_ordered(encoded, 0)[0]

    def encoded_path(self, column_id: int, path: bytes) -> bytes:
        """Inverse of ``element_path``."""
        type_ = self._paths[column_id]
        return path if type_ is None else type_.encode_ordered(path)

    def is_canonical_path(self, column_id: int, path: bytes) -> bool:
        """Whether a key gives this path back with the same bytes; if not, the element keeps the bytes written."""
        type_ = self._paths[column_id]
        if type_ is None or not type_.normalizes:
            return True
        return type_.decode_ordered(type_.encode_ordered(path), 0)[0] == path


def _path_type(column: Column, key_fields: Mapping[str, int]) -> CqlType | None:
    """Return the type by which a multicell column's paths are ordered; None: they are indexes of fields."""
    path = TIMEUUID if isinstance(column.type, ListType) else type_of_paths(column.type)
    return None if path is None else key_type(path, key_fields)


def _clustering_encoder(
    encoders: tuple[Callable[[bytes], bytes], ...], has_short_rows: bool
) -> Callable[[Sequence[bytes]], bytes]:
    if has_short_rows:

        def padded(values: Sequence[bytes]) -> bytes:
            forms = [encode(value) for encode, value in zip(encoders, values, strict=False)]
            return b"".join(forms) + NULL_BYTES * (len(encoders) - len(values))

        return padded
    if not encoders:
        return lambda values: b""
    if len(encoders) == 1:
        (one,) = encoders
        return lambda values: one(values[0])
    if len(encoders) == 2:
        first, second = encoders
        return lambda values: first(values[0]) + second(values[1])
    return lambda values: b"".join([encode(value) for encode, value in zip(encoders, values, strict=True)])


# Positions, which are the same for every hash table


def single_position(values: Sequence[bytes]) -> bytes:
    """The position of a partition key of one column."""
    key = values[0]
    return _POSITION.pack(token(key) + _TOKEN_SHIFT, len(key)) + key


def composite_position(values: Sequence[bytes]) -> bytes:
    """The position of a partition key of several columns."""
    key = composite(values)
    return _POSITION.pack(token(key) + _TOKEN_SHIFT, len(key)) + key


def composite(values: Sequence[bytes]) -> bytes:
    """Cassandra's composite of several values."""
    return b"".join([b"%b%b\x00" % (_SHORT.pack(len(value)), value) for value in values])


def composite_values(buf: bytes, offset: int) -> tuple[bytes, ...]:
    """Inverse of ``composite``, from ``offset`` to the end."""
    values = []
    while offset < len(buf):
        start = offset + 2
        end = start + (buf[offset] << 8 | buf[offset + 1])
        values.append(buf[start:end])
        offset = end + 1
    return tuple(values)


def token_start(token: int) -> bytes:
    """The least position bound with this token: sorts before every partition of the token and after all lesser."""
    return _TOKEN.pack(token + _TOKEN_SHIFT)


def token_end(token: int) -> bytes | None:
    """The bound after every partition of this token; None is the end of the table."""
    return None if token == _TOKEN_MAX else _TOKEN.pack(token + _TOKEN_SHIFT + 1)


def next_position(position: bytes) -> bytes:
    """The bound just after this partition."""
    return position + b"\xff"


def position_end(key: bytes) -> int:
    """The offset of the kind byte in a DATA key of a table that isn't ordered."""
    return 14 + (key[12] << 8 | key[13])


# Slices


def intersect(left: Sequence[Slice], right: Sequence[Slice]) -> list[Slice]:
    """Return the intersection of two lists of slices. Each is in order and without overlaps, and so is the result."""
    found = []
    i = j = 0
    while i < len(left) and j < len(right):
        start = max(left[i][0], right[j][0])
        end = min(left[i][1], right[j][1])
        if start < end:
            found.append((start, end))
        if left[i][1] < right[j][1]:
            i += 1
        else:
            j += 1
    return found


def is_in(slices: Sequence[Slice], clustering_key: bytes) -> bool:
    """Whether a row is in one of the slices, which are in order and without overlaps."""
    at = bisect_right(slices, clustering_key, key=itemgetter(0))
    return at > 0 and clustering_key < slices[at - 1][1]


def overlaps(slices: Sequence[Slice], start: bytes, end: bytes) -> bool:
    """Whether [start, end) overlaps one of the slices, which are in order and without overlaps."""
    at = bisect_right(slices, start, key=itemgetter(1))
    return at < len(slices) and slices[at][0] < end


def union(slices: Sequence[Slice]) -> list[Slice]:
    """Return the union of slices: in order, without overlaps or empty ones."""
    found: list[Slice] = []
    for start, end in sorted(slices):
        if start >= end:
            continue
        if found and start <= found[-1][1]:
            if end > found[-1][1]:
                found[-1] = (found[-1][0], end)
        else:
            found.append((start, end))
    return found


def after_row(slices: Sequence[Slice], clustering_key: bytes, reverse: bool = False) -> list[Slice]:
    """Return what is left of the slices after a row: where the next page begins."""
    if reverse:
        return intersect(slices, ((FIRST, clustering_key),))
    return intersect(slices, ((clustering_key + b"\xff", LAST),))
