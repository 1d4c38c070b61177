"""Makes the log entries that create, roll back and resolve flushed intents (``ranges.replica.flushed_intents``)."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from functools import partial

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import SPACE_BYTES
from ourodb.replication.kv.replica.leader_step import LeaderStep
from ourodb.replication.ranges.replica.flushed_intents import (
    LOCKS,
    VALUES,
    Batch,
    FlushedIntents,
    Found,
    encode_intent,
    flush_number_of,
    has_write,
    locks_of,
    written_value,
)
from ourodb.replication.ranges.replica.intent_blocks import Block, Cursor, blocks_of
from ourodb.replication.ranges.replica.pieces import (
    UNLOCKED,
    block_piece,
    flushed_piece,
    resolved_piece,
    rows_piece,
)
from ourodb.replication.ranges.replica.row_locks import RowLock, RowLocks
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.pieces import decode_cells

_Changes = tuple[list[bytes], list[bytes | None]]
"""Ascending keys, and for each its new intent, or None to delete the intent."""


def key_at(position: bytes) -> bytes:
    """Return the client's key from a position, which is the key's sortable encoding. The inverse of ``position_of``."""
    return position[position.index(b"\x00\x01", 1) + 5 :]


def make_flush(step: LeaderStep, table: RowLocks, store: Store, own: FlushedIntents) -> list[Mutation]:
    """Return the mutations that store a ``FLUSH`` step's locks or values as flushed (on-disk) intents."""
    if step.blocks:
        return [block_piece(own.name, VALUES, block) for block in step.blocks]
    keys = list(step.request.keys)
    # A block that reached from one table or index into the next would overlap all that the transaction appends to the
    # first. So each space gets blocks of its own.
    made: list[Mutation] = []
    start = 0
    while start < len(keys):
        end = bisect_left(keys, end_of(keys[start][:SPACE_BYTES]), start + 1)
        first, last = step.positions[start], step.positions[end - 1]
        if (
            len(own.locks.blocks_between(store, first, last, limits.MERGED_BLOCKS_MAX + 1))
            > limits.MERGED_BLOCKS_MAX
        ):
            changes = _with_locks(step, table, start, end, partial(own.single_at, store))
            made += _single_pieces(own, changes)
        else:
            changes = _with_locks(step, table, start, end, Cursor(store, own.locks).cell_at)
            made += _block_pieces(own, LOCKS, changes)
        start = end
    return made


def _with_locks(
    step: LeaderStep, table: RowLocks, start: int, end: int, intent_at: Callable[[bytes], bytes]
) -> _Changes:
    """Return the new intents of a ``FLUSH`` step's keys from index ``start`` to ``end``, for one layer.

    Each key's locks in memory are added to those that it has in that layer, which ``intent_at`` returns. A key that
    this flush or a later one has already written there is skipped, so a repeated request changes nothing.
    """
    request, grant = step.request, table.grant_of(step.transaction)
    number = step_requests.number_of_flush(request)
    given = list(request.keys)
    keys: list[bytes] = []
    intents: list[bytes | None] = []
    # The keys of one LOCK share their list of locks, and so mostly get the same intent as the key before.
    shared: Sequence[RowLock] | None = None
    intent = b""
    for at in range(start, end):
        before, in_memory = intent_at(step.positions[at]), table.locks_at(step.positions[at])
        if before and flush_number_of(before) >= number:
            continue
        if before or in_memory is not shared:
            locks = locks_of(before) if before else []
            for lock in in_memory:
                if lock.grant is grant and (not locks or locks[-1][0] < lock.mode):
                    locks.append((lock.mode, lock.request_number, lock.holder_xid))
            intent = encode_intent(number, locks, steps.LOCKED) if locks else b""
            shared = None if before else in_memory
        if intent:
            keys.append(given[at])
            intents.append(intent)
    return keys, intents


def _single_pieces(own: FlushedIntents, changes: _Changes) -> list[Mutation]:
    keys, intents = changes
    return [flushed_piece(own.name, keys, intents, False)] if keys else []


def _block_pieces(own: FlushedIntents, layer: int, changes: _Changes) -> list[Mutation]:
    return [block_piece(own.name, layer, block) for block in blocks_of(changes[0], changes[1])]


def make_rollback(
    own: FlushedIntents, singles: Found, parts: list[Block], undo_from: int, undo_until: int
) -> list[Mutation]:
    """Return the mutations that remove from flushed intents the locks taken by the requests [undo_from, undo_until).

    This serves a rollback to a savepoint. An intent that has no lock left is deleted.

    Args:
        singles, parts: some of the transaction's single intents, and parts of its blocks of locks.
    """
    pairs = [(key_at(position), intent) for position, intent in singles]
    made = _single_pieces(own, _without_locks(pairs, undo_from, undo_until))
    for part in parts:
        cells = [cell or b"" for cell in decode_cells(part.piece())]
        keys, intents = _without_locks(list(zip(cells[::2], cells[1::2], strict=True)), undo_from, undo_until)
        weakened = [key for at, key in enumerate(keys) if intents[at]]
        freed = [key for at, key in enumerate(keys) if not intents[at]]
        made += _block_pieces(own, LOCKS, (weakened, [intent for intent in intents if intent]))
        made += _block_pieces(own, UNLOCKED, (freed, [None] * len(freed)))
    return made


def _without_locks(pairs: list[tuple[bytes, bytes]], undo_from: int, undo_until: int) -> _Changes:
    keys: list[bytes] = []
    intents: list[bytes | None] = []
    for key, intent in pairs:
        locks = locks_of(intent)
        kept = [lock for lock in locks if not undo_from <= lock[1] < undo_until]
        # A transaction flushes its values only just before its commit, after its last rollback to a savepoint. So a
        # rollback that meets a value is a late copy of an old request, and must leave that intent alone.
        if len(kept) < len(locks) and not has_write(intent):
            keys.append(key)
            intents.append(encode_intent(flush_number_of(intent), kept, steps.LOCKED) if kept else None)
    return keys, intents


def make_resolution(flushed: FlushedIntents, batch: Batch) -> list[Mutation]:
    """Return the mutations that resolve some flushed intents of a committed transaction.

    They write the intents' values as rows, at the commit timestamp, and delete the intents.
    """
    assert flushed.commit_us
    found = batch.singles
    keys = [key_at(position) for position, _ in found]
    written = [key for at, key in enumerate(keys) if has_write(found[at][1])]
    values = [written_value(intent) for _, intent in found if has_write(intent)]
    made = [rows_piece(flushed.table, written, values, flushed.commit_us)] if written else []
    made += _single_pieces(flushed, (keys, [None] * len(keys)))
    return made + [resolved_piece(flushed.name, part, flushed.commit_us) for part in batch.parts]
