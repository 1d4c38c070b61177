"""Bare chunks: a replica's reply to the reads of a bundle, where each row is one record and nothing lies above it.

Such a chunk has no keys and no partitions: only the record of each key that was asked for, in that order, or None. The
coordinator answers its client from that list. It builds the partitions only if replicas differ, to merge them.
"""

from __future__ import annotations

from typing import cast

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.chunk import Chunk
from ourodb.storage.read.row import Wait
from ourodb.storage.records.keys import HEADER_BYTE
from ourodb.storage.records.mutation import KeyedRecord, Mutation
from ourodb.storage.rows import TableRows
from ourodb.storage.write.apply import TableUse, wait_for


def read_keys(rows: TableRows, keys: list[bytes]) -> Chunk | Wait | None:
    """Read a few rows by their whole keys, as bare records. Returns None unless each row is one small record."""
    if rows.is_multicell or rows.table.has_static_multicell:
        return None
    wanted = keys
    if rows.use.has_headers:
        wanted = keys + [key[: rows.keys.position_end(key)] + HEADER_BYTE for key in keys]
    found = rows.store.get_all(DATA, wanted, limits.BUNDLE_BYTES_MAX)
    records: list[bytes | None] = []
    cold: dict[bytes, None] = {}
    size = 0
    for at, record in enumerate(found):
        if isinstance(record, bytes):
            size += len(record)
            if at >= len(keys) or size > limits.BUNDLE_BYTES_MAX:
                return None
            records.append(record)
        elif record is not None:
            cold[wanted[at]] = None
        elif at < len(keys):
            records.append(None)
    if cold:
        return wait_for(rows.store, cold)
    chunk = Chunk([])
    chunk.bare = records
    return chunk


def with_partitions(rows: TableRows, keys: list[bytes], records: list[bytes | None]) -> Chunk:
    """Return the chunk that has the bare records of these keys as partitions, as ``reading_named`` gives it."""
    by_position: dict[bytes, list[KeyedRecord]] = {}
    for key, record in sorted(dict(zip(keys, records, strict=True)).items()):
        if record is not None:
            size = rows.keys.position_end(key)
            by_position.setdefault(key[4:size], []).append((key[size:], record))
    return Chunk(
        [Mutation(rows.table.incarnation, position, writes) for position, writes in by_position.items()]
    )


class _BareStore:
    """Implements the reads by key of ``ports.FrozenStore``, with the bare records of a chunk."""

    __slots__ = ("_records",)

    def __init__(self, keys: list[bytes], records: list[bytes | None]) -> None:
        self._records = {key: records[at] for at, key in enumerate(keys)}

    def get(self, family: int, key: bytes) -> bytes | None:
        return self._records[key]

    def get_all(self, family: int, keys: list[bytes], bytes_max: int) -> list[bytes | None]:
        return [self._records[key] for key in keys]


def bare_rows(rows: TableRows, keys: list[bytes], records: list[bytes | None]) -> TableRows:
    """As ``chunk.rows_of``, for the bare records of these keys. No other key can be read."""
    use = TableUse(rows.use.incarnation, rows.use.gc_grace_s, has_headers=False)
    return rows.over(cast("Store", _BareStore(keys, records)), use)
