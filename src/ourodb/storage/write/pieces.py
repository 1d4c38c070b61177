"""Writes a piece of PostgreSQL's keys (``storage.records.pieces``), with less work than ``apply`` does for each.

The records are the same as those of a merge, so a piece may come twice, or late. Two things differ:

- A key without a record gets no old value. A reader of the past that finds only later records takes it for absent.
- All tombstones of a piece share one entry of the purge index, which lists their keys.
"""

from __future__ import annotations

from ourodb.base import limits
from ourodb.base.checksum import crc32
from ourodb.base.ports import MICROS, Later, Store, Write
from ourodb.storage.engine.families import DATA, EXPIRY
from ourodb.storage.engine.reserve import apply_with_reserve
from ourodb.storage.purge.expiry import entry
from ourodb.storage.read.row import Wait
from ourodb.storage.records.key_values import record_head, record_of
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.merge import merge
from ourodb.storage.records.pieces import encode_cells, positions_in, records_in
from ourodb.storage.records.record import DELETION, greatest_timestamp
from ourodb.storage.write.apply import TableUse, wait_for
from ourodb.storage.write.range_deletion import is_empty


def write_piece(store: Store, use: TableUse, piece: bytes, at_us: int, now_s: int) -> Wait | None:
    """Write what a range has committed at a time, also on a full disk. Returns and raises as ``apply_all``."""
    keys, records = positions_in(piece, use.incarnation, ROW_BYTE), records_in(piece, record_head(at_us))
    if (
        len(keys) >= limits.UNREAD_PIECE_KEYS_MIN
        and all(records)
        and _append(store, keys, records, len(piece))
    ):
        return None
    stored = stored_records(store, keys)
    if isinstance(stored, Wait):
        return stored
    past = use.past
    assert past is not None
    writes: list[Write] = []
    deleted: list[bytes] = []
    tombstones: dict[bytes | None, bytes] = {}
    for at, key in enumerate(keys):
        old, record = stored[at], records[at]
        if old is not None and greatest_timestamp(old) >= at_us:
            continue
        if not record:
            if record not in tombstones:
                tombstones[record] = record_of(record, at_us, now_s)
            record = tombstones[record]
            deleted.append(key)
            use.dead_bytes += 0 if old is None else max(len(old) - len(record), 0)
        if old is not None:
            writes.append(past.before(key, old, at_us))
            if old[1] & DELETION:
                record = merge(old, record)
        writes.append((DATA, key, record))
    if deleted:
        # A piece that comes again may write only some of its tombstones.
        listed = encode_cells(deleted)
        name = at_us.to_bytes(8, "big") + crc32(listed).to_bytes(4, "big")
        due = entry(at_us // MICROS + past.kept_s, now_s, use.incarnation, name)
        writes.append((EXPIRY, due, listed))
    apply_with_reserve(store, writes)
    return None


def _append(store: Store, keys: list[bytes], records: list[bytes | None], piece_bytes: int) -> bool:
    """Write records without a read, if no key lies between them."""
    if not is_empty(store, DATA, keys[0], keys[-1] + b"\x00"):
        return False
    load = getattr(store, "try_to_load", None)
    if load is None or not load(keys, records, piece_bytes):
        apply_with_reserve(store, [(DATA, key, records[at]) for at, key in enumerate(keys)])
    return True


def stored_records(store: Store, keys: list[bytes]) -> list[bytes | None] | Wait:
    """The record of each key, unless some have to be fetched first."""
    records: list[bytes | None] = []
    cold: dict[bytes, None] = {}
    for start in range(0, len(keys), limits.MULTI_GET_KEYS_MAX):
        some = keys[start : start + limits.MULTI_GET_KEYS_MAX]
        for at, record in enumerate(store.get_all(DATA, some, limits.ANY_BYTES)):
            if not isinstance(record, Later):
                records.append(record)
                continue
            cold[some[at]] = None
            if len(cold) == limits.FETCHES_AT_ONCE_MAX:
                return wait_for(store, cold)
    return wait_for(store, cold) if cold else records
