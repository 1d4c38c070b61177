"""Builds the mutations of each kind of step that writes a log entry.

The leader calls these functions only as it makes the entry, which may be long after the step has taken its locks. So
they look at the grant and the intents as they are then. ``NotLeading`` refuses the step.
"""

from __future__ import annotations

from ourodb.base import limits
from ourodb.base.ports import DiskRoom
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.messages.protocol import is_catalog_key
from ourodb.replication.kv.replica.flushing import make_flush, make_rollback
from ourodb.replication.kv.replica.granted_step import GrantedStep
from ourodb.replication.kv.replica.leader_step import LeaderStep
from ourodb.replication.messages import NotLeading
from ourodb.replication.ranges.replica.flushed_intents import FlushedIntents
from ourodb.replication.ranges.replica.intents import intent_table_change, intent_table_row
from ourodb.replication.ranges.replica.pieces import intent_piece, loaded_piece, rows_piece
from ourodb.replication.ranges.replica.transaction_records import WRITES, Record, RowIntent
from ourodb.storage.records.mutation import Mutation


def prepare_entry(granted: GrantedStep) -> list[Mutation]:
    """Return the mutations that turn a step's locks into logged intents (prewrites), one batch for each lock mode.

    A key that has its intent already is left out. If a late copy of the request wrote the intent again, the intent
    would get a time after the commit timestamp. Reads as of that commit would then ignore it, and miss the write.
    """
    step, request = granted.step, granted.step.request
    keys, made = list(request.keys), []
    by_mode: dict[int, tuple[list[bytes], list[bytes | None]]] = {}
    for at, value in enumerate(request.values):
        mode = granted.grant.modes.get(step.positions[at], -1)
        if mode >= 0 and not granted.has_intent(step.positions[at]):
            mode |= 0 if isinstance(value, int) else WRITES
            piece = by_mode.get(mode) or by_mode.setdefault(mode, ([], []))
            piece[0].append(keys[at])
            piece[1].append(None if isinstance(value, int) else value)
    first, intent_table = (step.replica.range.keyspace, request.anchor), granted.intents.incarnation
    for mode, (keys, values) in by_mode.items():
        row = intent_table_row(RowIntent(first, b"", False, mode | request.mode))
        made.append(intent_piece(granted.incarnation, intent_table, step.transaction, keys, values, row))
    return made


def commit_entry(granted: GrantedStep, at_us: int) -> list[Mutation]:
    """Return the rows and the transaction record of a commit at exactly the timestamp ``at_us``.

    Raises ``NotLeading``, which refuses the step, if a backup or a read may already have seen the range as of that time
    without this commit.
    """
    if _is_closed(granted, at_us) or not _has_intended(granted):
        raise NotLeading(0)
    request, record = granted.step.request, intent_table_row(Record([]), at_us)
    change = intent_table_change(granted.intents.incarnation, request.anchor, request.transaction, record)
    return [*_rows(granted, at_us), change]


def _is_closed(granted: GrantedStep, at_us: int) -> bool:
    """Whether a backup may have copied the range as of this time already, and would lack the commit."""
    return at_us <= granted.step.replica.closed_us


def _has_intended(granted: GrantedStep) -> bool:
    """Whether exactly the keys that the commit writes still have their unlogged intents.

    These intents are marks on the locks in the leader's memory, which make readers wait. A change of leader or a merge
    loses them. A read as of a time after the commit timestamp may then have returned the old values, so the commit must
    not use that timestamp.
    """
    step, grant = granted.step, granted.grant
    written = [
        step.positions[at] for at, value in enumerate(step.request.values) if not isinstance(value, int)
    ]
    return written == grant.intended and all(map(grant.modes.__contains__, written))


def load_entry(granted: GrantedStep) -> list[Mutation]:
    piece = step_requests.packed_piece_of(granted.step.request)
    if piece is None:
        return _rows(granted, 1)
    return [loaded_piece(granted.incarnation, granted.step.positions[0], piece)]


def _rows(granted: GrantedStep, at_us: int) -> list[Mutation]:
    """Return one mutation that writes the request's values, or none if it has no values.

    An integer in place of a value marks a key that is only locked, and such keys are left out.
    """
    keys, given = list(granted.step.request.keys), list(granted.step.request.values)
    values = [value for value in given if not isinstance(value, int)]
    if len(values) < len(keys):
        keys = [key for at, key in enumerate(keys) if not isinstance(given[at], int)]
    return [rows_piece(granted.incarnation, keys, values, at_us)] if keys else []


def flush_entry(granted: GrantedStep) -> list[Mutation]:
    status_key = step_requests.status_key_of(granted.step.request)
    name = status_key[len(steps.STATUS_KEYS) :] + granted.incarnation.to_bytes(4, "big")
    own = granted.intents.flushed.get(name) or FlushedIntents(name)
    return make_flush(granted.step, granted.table, granted.store, own)


def rollback_entry(granted: GrantedStep) -> tuple[list[Mutation], bytes]:
    """Return the mutations that undo the first batch of flushed locks in the span, and the position to go on at.

    If there is nothing to undo, the leader still logs the empty entry, as a proof that it leads. A deposed leader may
    lack some of the locks, and must not report that they are gone.
    """
    request, own = granted.step.request, granted.own_flushed()
    start, end = step_requests.span_of(request)
    end = min(end, granted.step.replica.range.end or end)
    if own is None:
        return [], end
    # The locks lie in two layers, and the gateway may go on only at a position that both batches have reached.
    singles = own.singles_among(granted.store, [(start, end)], False)
    if singles:
        end = singles[-1][0] + b"\0"
    parts = own.locks.parts_among(granted.store, [(start, end)], False)
    if parts:
        end = parts[-1].last + b"\0"
    undo_from = step_requests.undo_from_of(request)
    return make_rollback(own, singles, parts, undo_from, request.request_number), end


def room_for_values(step: LeaderStep) -> DiskRoom:
    """Return how much free disk space a node must have to accept a step's writes.

    On a nearly full disk, a user must still be able to free space by DDL and by deletions. So small catalog writes need
    the least room, deletions and large catalog values more, and new values in tables the most.
    """
    if step.blocks:
        return DiskRoom.AMPLE if any(block.has_value for block in step.blocks) else DiskRoom.LOW
    request, needed = step.request, DiskRoom.CRITICAL
    for at, value in enumerate(request.values):
        if not is_catalog_key(request.keys[at]):
            if value:
                return DiskRoom.AMPLE
            needed = DiskRoom.LOW
        elif isinstance(value, bytes) and len(value) > limits.RESERVE_CATALOG_BYTES_MAX:
            needed = DiskRoom.LOW
    return needed
