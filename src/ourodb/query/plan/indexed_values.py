"""Refuses values that an index or a view would leave out, so that no query through it misses a row.

These are values too long for an index made without USING or for a view's key, and vectors without a similarity.

Source: Apache Cassandra 5, ``CassandraIndex.validateIndexedValue``.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.cql.schema.index_classes import IndexKind, kind_of
from ourodb.cql.schema.model import Column, Index, Table
from ourodb.cql.types.collection import SetType
from ourodb.errors import InvalidRequest
from ourodb.storage.indexes.entries import KEY_BYTES_MAX, ViewTerms, is_of_vectors
from ourodb.storage.indexes.vectors import is_comparable, similarity_of
from ourodb.storage.records.keys import HEADER, RANGE_TOMBSTONE, ROW, TableKeys
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import Row, decode_element, decode_header, decode_row

TOO_LONG: Final = 0xFFFF
"""Bytes of the shortest value that is refused."""
NEARLY_TOO_LONG: Final = 65_000
"""A write of fewer bytes fits each view, whose key takes a few more for each column."""
assert limits.BUNDLED_EXECUTE_BYTES_MAX < NEARLY_TOO_LONG, "bundles aren't checked"

_COLUMN = struct.Struct(">H")


def plain_indexes(table: Table) -> list[Index]:
    """Return the table's indexes that were created without USING."""
    return [index for index in table.indexes.values() if kind_of(index.class_name) is IndexKind.SIMPLE]


def vector_indexes(table: Table) -> list[Index]:
    return [index for index in table.indexes.values() if is_of_vectors(table.columns[index.column], index)]


def check_indexed_values(keys: TableKeys, mutation: Mutation) -> None:
    """
    Raises:
        InvalidRequest: an index can't take a value that is written.
    """
    table = keys.table
    for index in vector_indexes(table):
        _check_vectors(keys, mutation, index)
    indexes = plain_indexes(table)
    for suffix, record in mutation.writes:
        if (
            table.views
            and suffix[0] == ROW
            and len(mutation.position) + len(suffix) + len(record) > NEARLY_TOO_LONG
        ):
            _check_views(keys, mutation.position, suffix, record)
        # Nearly all are shorter altogether.
        if (len(suffix) < TOO_LONG and len(record) < TOO_LONG) or suffix[0] == RANGE_TOMBSTONE:
            continue
        for column, parts, value in _values(keys, suffix, record):
            for index in indexes:
                if index.column == column.name and len(value) >= TOO_LONG and index.part in parts:
                    raise InvalidRequest(
                        f"Cannot index value of size {len(value)} for index {index.name} on {keys.table.keyspace}."
                        f"{keys.table.name}({column.name}) (maximum allowed size={TOO_LONG})"
                    )


def _check_vectors(keys: TableKeys, mutation: Mutation, index: Index) -> None:
    for suffix, record in mutation.writes:
        for column, _, value in () if suffix[0] == RANGE_TOMBSTONE else _values(keys, suffix, record):
            vector = struct.unpack(f">{len(value) // 4}f", value) if column.name == index.column else ()
            if vector and not is_comparable(similarity_of(index), vector):
                raise InvalidRequest(
                    f"Cannot index the vector for index {index.name}: a search would never find it, since it has NaN"
                    " or a number above 10^17, or is all zeros under the similarity cosine"
                )


def _check_views(keys: TableKeys, position: bytes, suffix: bytes, record: bytes) -> None:
    values = {column.name: value for column, _, value in _values(keys, suffix, record)}
    for view in keys.table.views.values():
        terms = ViewTerms(view.table, keys.table, keys)
        if not terms.fits(position, suffix, values.get(terms.column.name, b"") if terms.column else b""):
            raise InvalidRequest(
                f"Cannot index the row for view {view.table.name}: its partition key there would exceed"
                f" {KEY_BYTES_MAX} bytes"
            )


def _values(keys: TableKeys, suffix: bytes, record: bytes) -> Iterator[tuple[Column, Sequence[str], bytes]]:
    """What is in a record and its key: (column, parts of it that an index may be on, value)."""
    table = keys.table
    if suffix[0] == HEADER:
        static = decode_header(record).static
        yield from () if static is None else _cells(table, static)
        return
    at = 1
    if suffix[0] == ROW:
        clustering, at = keys.clustering_values(suffix, 1)
        for column, value in zip(table.clustering, clustering, strict=False):
            yield column, ("simple", "full"), value
        if at == len(suffix):
            yield from _cells(table, decode_row(record))
            return
        at += 1
    column_id = _COLUMN.unpack_from(suffix, at)[0]
    column = table.by_id[column_id]
    of_path = ("values",) if isinstance(column.type, SetType) else ("keys", "entries")
    yield column, of_path, keys.element_path(column_id, suffix[at + _COLUMN.size :])
    yield column, ("values", "entries"), decode_element(record)[0][3]


def _cells(table: Table, row: Row) -> Iterator[tuple[Column, Sequence[str], bytes]]:
    for column_id, (_, _, _, value, _) in row.cells.items():
        yield table.by_id[column_id], ("simple", "full"), value
