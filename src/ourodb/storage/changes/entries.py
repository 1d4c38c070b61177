"""The entries of a table's index of changes, which go into the batch of the rows that they name.

A table ``WITH cdc = true`` has two runs of keys in the family EXPIRY, far behind the hours of the purge::

    0xF0 | incarnation | stamp (u64)          ->  second of the write (u40) | name
    0xF1 | incarnation | second (u40) | hash  ->  name

A name is a ``Change`` in msgpack. The first run names every write, whether or not it changed anything: a replica that
acknowledges a write must name it, even if it had been given a copy before. A *stamp* counts the bytes of the run up to
the end of its entry. So stamps grow whatever the clock does, and the difference of two is a size. They are taken when
the batch is written, so an entry never appears behind a later one.

The second run names each stored key at each second at which some of it expires. The hash of that key keeps cursors
short. A *copy*, which another replica gives because a range moves, enters only this run: the nodes that took its writes
name them.

``storage.changes.table_index`` reads, builds and shortens the runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from hashlib import blake2s
from typing import Final

import msgspec

from ourodb.base.ports import MICROS, Clock, Store, Write
from ourodb.storage.changes.names import (
    PARTITION_DELETED,
    RANGE_DELETED,
    ROW_CHANGED,
    STATIC_CHANGED,
    expiry_bound,
)
from ourodb.storage.engine.families import DATA, EXPIRY
from ourodb.storage.purge.expiry import expiries_of
from ourodb.storage.records.keys import HEADER, RANGE_TOMBSTONE, ROW, TableKeys
from ourodb.storage.records.mutation import Mutation, latest_in
from ourodb.storage.records.record import (
    ELEMENT_FORMAT,
    HEADER_DELETION,
    HEADER_STATIC,
    decode_range,
)

WRITES: Final = b"\xf0"
EXPIRIES: Final = b"\xf1"
STAMP_BYTES: Final = 8
HASH_BYTES: Final = 12

ALL_COPIED: Final = (1 << 63) - 1
"""The ``copied_us`` of records that are all copies."""

Name = tuple[bytes, int, bytes, bytes]
"""The fields of a ``Change``."""

_encode: Final = msgspec.msgpack.Encoder().encode


class ChangeEntries:
    """Makes the entries of one table. The caller writes them before anything else makes more.

    Attributes:
        writes_prefix, expiries_prefix: what the keys of the two runs begin with.
        last: the greatest stamp so far. Its entry may be lost with its batch.
        purged: no entry of the purge has a greater stamp.
        on_clear: called before the node deletes the positions [start, end) without naming their rows.
    """

    def __init__(
        self, store: Store, clock: Clock, keys: TableKeys, on_clear: Callable[[bytes, bytes | None], None]
    ) -> None:
        self.keys = keys
        self.writes_prefix = WRITES + keys.incarnation
        self.expiries_prefix = EXPIRIES + keys.incarnation
        self.last = 0
        self.purged = 0
        self.on_clear = on_clear
        self._store = store
        self._clock = clock

    def of_names(self, names: Iterable[Name]) -> list[Write]:
        """Return an entry of the first run for each name."""
        second = expiry_bound(self._clock.wall_us() // MICROS)
        prefix = self.writes_prefix
        entries: list[Write] = []
        for name in names:
            value = second + _encode(name)
            self.last += len(prefix) + STAMP_BYTES + len(value)
            entries.append((EXPIRY, prefix + self.last.to_bytes(STAMP_BYTES, "big"), value))
        return entries

    def of_purged(self, position: bytes, rows: Iterable[bytes]) -> list[Write]:
        """Return the entries for the rows, by their clustering keys, that the purge removes under a deletion."""
        entries = self.of_names([(position, ROW_CHANGED, row, b"") for row in rows])
        if entries:
            self.purged = self.last
        return entries

    def of_writes(self, mutations: Iterable[Mutation], copied_us: int | None = None) -> list[Write]:
        """Return the entries of the first run for these mutations, each name once.

        Args:
            copied_us: the records without a later timestamp are copies; None: none is.
        """
        names: dict[Name, None] = {}
        for mutation in mutations:
            position = mutation.position
            for suffix, record in mutation.writes:
                if copied_us is not None and latest_in(record) <= copied_us:
                    continue
                if suffix[0] == RANGE_TOMBSTONE:
                    names[position, RANGE_DELETED, suffix[1:], decode_range(record)[0]] = None
                elif suffix[0] == HEADER and record[1] & HEADER_DELETION:
                    names[position, PARTITION_DELETED, b"", b""] = None
                elif suffix[0] != HEADER or record[1] & HEADER_STATIC:
                    names[self._name(position, suffix, record)] = None
        return self.of_names(names)

    def of_merged(self, mutation: Mutation, merged: Mapping[bytes, bytes]) -> list[Write]:
        """Return the changes of the second run for a mutation's records, before the store has them.

        A row whose TTL is renewed again and again would leave an entry each time. Such a row is in memory, so the
        entries of its stored record can be deleted. An entry that stays only names its row once more.

        Args:
            merged: the records that will be stored, by their keys.
        """
        position = mutation.position
        entries: list[Write] = []
        for suffix, _ in mutation.writes:
            key = self.keys.incarnation + position + suffix
            record = merged.get(key)
            if record is None:
                continue
            seconds = expiries_of(record)
            if not seconds:
                continue
            stored = self._store.get(DATA, key)
            if isinstance(stored, bytes):
                stale = [second for second in expiries_of(stored) if second not in seconds]
                entries.extend([(EXPIRY, self._expiry_key(second, key), None) for second in stale])
            entries.extend(self.of_expiries(position, suffix, record, seconds))
        return entries

    def of_expiries(self, position: bytes, suffix: bytes, record: bytes, seconds: list[int]) -> list[Write]:
        """Return the entries of the second run for a stored record, which expires at these seconds."""
        key, name = self.keys.incarnation + position + suffix, _encode(self._name(position, suffix, record))
        return [(EXPIRY, self._expiry_key(second, key), name) for second in seconds]

    def _name(self, position: bytes, suffix: bytes, record: bytes) -> Name:
        """Return the name of the row, or of the static columns, that a record belongs to."""
        if suffix[0] != ROW:
            return position, STATIC_CHANGED, b"", b""
        end = self.keys.clustering_end(suffix, 1) if record[0] == ELEMENT_FORMAT else len(suffix)
        return position, ROW_CHANGED, suffix[1:end], b""

    def _expiry_key(self, second: int, key: bytes) -> bytes:
        return self.expiries_prefix + expiry_bound(second) + blake2s(key, digest_size=HASH_BYTES).digest()
