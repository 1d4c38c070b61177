"""Writes a piece of PostgreSQL's keys (``storage.records.pieces``), with less work than ``apply`` does for each.

The records are the same as those of a merge, so a piece may come twice, or late. Three things differ:

- A key without a record gets no old value. A reader of the past that finds only later records takes it for absent.
- Many old values share one entry (``past_groups``).
- All tombstones of a piece share one entry of the purge index, which has them as a piece.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import compress
from operator import not_
from typing import cast

from ourodb.base import limits
from ourodb.base.checksum import crc32
from ourodb.base.ports import LATER, MICROS, Store
from ourodb.storage.engine.families import DATA, EXPIRY, PAST
from ourodb.storage.engine.reserve import apply_with_reserve
from ourodb.storage.purge.expiry import entry
from ourodb.storage.read.row import Wait
from ourodb.storage.records.key_values import MOVED, record_head, record_of
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.pieces import (
    cut_piece,
    encode_piece,
    find_records,
    key_of,
    position_of,
    positions_in,
    records_in,
    replace_records,
)
from ourodb.storage.write.apply import TableUse, wait_for
from ourodb.storage.write.past_groups import entries_for
from ourodb.storage.write.range_deletion import is_empty


def write_piece(store: Store, use: TableUse, piece: bytes, at_us: int, now_s: int) -> Wait | None:
    """Write what a range has committed at a time, also on a full disk. Returns and raises as ``apply_all``."""
    dead_spans, head = use.dead_spans, record_head(at_us)
    assert dead_spans is not None
    if len(piece) >= limits.FILE_PIECE_BYTES_MIN and _load(store, use, piece, at_us):
        return None
    keys, records = positions_in(piece, use.incarnation, ROW_BYTE), records_in(piece, head)
    stored, are_alone = _scanned(store, keys)
    wait = _get_rest(store, keys, stored)
    if wait is not None:
        return wait
    past = use.past
    assert past is not None
    deleted = [] if all(records) else list(compress(keys, map(not_, records)))
    null, moved = (record_of(None, at_us, now_s), record_of(MOVED, at_us, now_s)) if deleted else (b"", b"")
    new_keys, new_records, old_keys, old_records, dead_bytes = replace_records(
        keys, records, stored, at_us, null, moved
    )
    use.note_keys(new_keys, at_us, old_keys)
    use.dead_bytes += dead_bytes
    use.note_garbage_at(old_keys)
    names, old_values = entries_for(store, past, old_keys, old_records, at_us, len(deleted) == len(keys))
    runs = [(DATA, new_keys, new_records), (PAST, names, old_values)]
    if deleted and new_keys:
        if len(deleted) < len(keys):
            piece = encode_piece(list(map(key_of, deleted)), [None] * len(deleted))
        name = at_us.to_bytes(8, "big") + crc32(piece).to_bytes(4, "big")
        runs.append((EXPIRY, [entry(at_us // MICROS + past.kept_s, now_s, use.incarnation, name)], [piece]))
    bulk = getattr(store, "bulk", None) if len(new_keys) >= limits.UNREAD_PIECE_KEYS_MIN else None
    if bulk is None or not bulk.try_to_write_runs(runs):
        writes = [(family, key, values[at]) for family, some, values in runs for at, key in enumerate(some)]
        apply_with_reserve(store, writes)
    use.piece_keys += len(new_keys)
    if are_alone and len(deleted) == len(new_keys) == len(keys):
        dead_spans.note_run(keys, at_us)
    elif deleted:
        if len(new_keys) < len(keys):
            # The piece has come late or twice. A key that it has left alone may have a later value.
            deleted = list(filter(set(new_keys).__contains__, deleted))
        dead_spans.note_deleted(deleted, at_us)
    return None


def _load(store: Store, use: TableUse, piece: bytes, at_us: int) -> bool:
    """Write the piece without a read, if it has many keys, and no stored key lies between them."""
    bulk = getattr(store, "bulk", None)
    if bulk is None or cut_piece(piece, limits.UNREAD_PIECE_KEYS_MIN - 1, len(piece), None)[0] == len(piece):
        return False
    first, last = [
        use.incarnation + position_of(cut_piece(piece, most, most, None)[1]) + ROW_BYTE
        for most in (1, len(piece))
    ]
    parts = partial(_parts, use, piece, at_us)
    count: int = bulk.try_to_load(parts, len(piece)) if is_empty(store, DATA, first, last + b"\x00") else 0
    use.piece_keys += count
    return count > 0


def _parts(use: TableUse, piece: bytes, at_us: int) -> Iterator[tuple[list[bytes], list[bytes | None]]]:
    """Yield a few keys and records at a time, which then share their memory with the next."""
    head, end = record_head(at_us), 0
    while end < len(piece):
        start, end = end, cut_piece(piece, len(piece), limits.FILE_PART_BYTES, None, end)[0]
        part = piece[start:end]
        keys = positions_in(part, use.incarnation, ROW_BYTE)
        use.note_keys(keys, at_us)
        yield keys, records_in(part, head)


def dense_records(store: Store, keys: list[bytes]) -> list[bytes | None]:
    """The records of the first of some ascending keys, as far as one scan is cheaper than gets."""
    return _scanned(store, keys)[0]


def _scanned(store: Store, keys: list[bytes]) -> tuple[list[bytes | None], bool]:
    if len(keys) < limits.UNREAD_PIECE_KEYS_MIN:
        return [], False
    return find_records(iter([store.scan(DATA, keys[0], keys[-1] + b"\x00")]), keys)


def _get_rest(store: Store, keys: list[bytes], records: list[bytes | None]) -> Wait | None:
    """Add the records of the further keys, unless some have to be fetched first."""
    get_for_piece = getattr(store, "get_for_piece", None)
    if get_for_piece is not None and len(keys) - len(records) >= limits.UNREAD_PIECE_KEYS_MIN:
        return None if get_for_piece(keys, records) else Wait(keys[-1])
    cold: list[bytes] = []
    # Each wait begins the piece anew, so a large one fetches more at a time.
    most = limits.FETCHES_AT_ONCE_MAX * max(len(keys) // limits.OPEN_PIECE_KEYS_MAX, 1)
    for start in range(len(records), len(keys), limits.MULTI_GET_KEYS_MAX):
        some = keys[start : start + limits.MULTI_GET_KEYS_MAX]
        found = store.get_all(DATA, some, limits.ANY_BYTES)
        records.extend(cast("list[bytes | None]", found))
        if LATER in found:
            cold += [some[at] for at, record in enumerate(found) if record is LATER]
            if len(cold) >= most:
                break
    return wait_for(store, dict.fromkeys(cold[:most])) if cold else None
