"""Builds the request of each kind of step, and reads the arguments that only one kind has.

All steps travel as one message, ``RowRequest``. Several kinds keep different arguments in the same place of that
message. Only this module knows which: a gateway calls the constructor of a kind, and a leader calls the reader of an
argument.

Most constructors begin with the transaction's id, the request's number, and ascending keys of one range. ``grants``
and ``values`` have one element for each key.
"""

from __future__ import annotations

from collections.abc import Sequence

from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import LockMode
from ourodb.replication.ranges.write_messages import RowRequest

Values = Sequence[bytes | int | None]
"""For each key its new value, None to delete the key, or ``steps.LOCKED`` to leave it as it is."""


# Locks


def lock(
    transaction: bytes,
    number: int,
    keys: list[bytes],
    grants: list[bytes],
    mode: LockMode,
    flags: int,
    holder_xid: int,
    free_count: int = 1,
) -> RowRequest:
    """Build a ``LOCK``. With ``FIRST_FREE`` it locks ``free_count`` keys."""
    request = RowRequest(
        steps.LOCK, transaction, number, keys, grants, mode=mode, flags=flags, xid_or_number=holder_xid
    )
    if free_count > 1:
        request.values = [free_count]
    return request


def free_count_of(request: RowRequest) -> int:
    """Return how many keys a ``LOCK`` with ``FIRST_FREE`` is to lock."""
    count = request.values[0] if request.values else 1
    assert isinstance(count, int)
    return count


def lock_mode_of(request: RowRequest) -> LockMode:
    return LockMode(request.mode)


def holder_xid_of(request: RowRequest) -> int:
    """Return the PostgreSQL xid of the transaction that sends a ``LOCK``.

    The leader keeps it with the locks and tells it to later waiters, which need it to find deadlocks.
    """
    return request.xid_or_number


def hold(
    transaction: bytes, number: int, keys: list[bytes], at_us: int = 0, flush_number: int = 0
) -> RowRequest:
    """Build a ``HOLD``, which locks keys that a commit, a flush or a bulk load is about to write.

    ``at_us`` and ``flush_number`` are those of the commit or flush. They travel along, but the leader reads neither.
    """
    return RowRequest(steps.HOLD, transaction, number, keys, at_us=at_us, xid_or_number=flush_number)


def unlock(transaction: bytes, number: int, keys: list[bytes], undo_from: int) -> RowRequest:
    return RowRequest(steps.UNLOCK, transaction, number, keys, xid_or_number=undo_from)


def undo_from_of(request: RowRequest) -> int:
    """Return the request number from which on an ``UNLOCK`` or a ``ROLL_BACK`` undoes the transaction's locks.

    Locks that earlier requests took stay, as a rollback to a savepoint needs. 0 undoes all.
    """
    return request.xid_or_number


def confirm(transaction: bytes, number: int, keys: list[bytes], grants: list[bytes]) -> RowRequest:
    return RowRequest(steps.CONFIRM, transaction, number, keys, grants)


def release(transaction: bytes, number: int, keys: list[bytes]) -> RowRequest:
    return RowRequest(steps.RELEASE, transaction, number, keys)


# Commits


def intend(transaction: bytes, number: int, keys: list[bytes], grants: list[bytes], at_us: int) -> RowRequest:
    return RowRequest(steps.INTEND, transaction, number, keys, grants, at_us=at_us)


def prepare(
    transaction: bytes, number: int, keys: list[bytes], grants: list[bytes], values: Values, anchor: bytes
) -> RowRequest:
    return RowRequest(steps.PREPARE, transaction, number, keys, grants, values, anchor)


def commit(
    transaction: bytes,
    number: int,
    keys: list[bytes],
    grants: list[bytes],
    values: Values,
    anchor: bytes,
    at_us: int,
) -> RowRequest:
    return RowRequest(steps.COMMIT, transaction, number, keys, grants, values, anchor, at_us)


def ask(transaction: bytes, number: int, anchor_key: bytes) -> RowRequest:
    return RowRequest(steps.ASK, transaction, number, [anchor_key])


def resolve(transaction: bytes, number: int, keys: list[bytes], at_us: int, is_urgent: bool) -> RowRequest:
    return RowRequest(
        steps.RESOLVE, transaction, number, keys, at_us=at_us, mode=steps.AT_ONCE if is_urgent else 0
    )


def is_urgent(request: RowRequest) -> bool:
    """Whether the leader must log a ``RESOLVE`` at once, and not together with the range's next entry.

    A ``RESOLVE`` turns a committed transaction's intents into values.
    """
    return bool(request.mode & steps.AT_ONCE)


# Flushed intents


def flush(
    transaction: bytes,
    number: int,
    keys: list[bytes],
    grants: list[bytes],
    status_key: bytes,
    flush_number: int,
) -> RowRequest:
    """Build a ``FLUSH`` of the locks on these keys."""
    values = [steps.LOCKED] * len(keys)
    return RowRequest(
        steps.FLUSH, transaction, number, keys, grants, values, status_key, xid_or_number=flush_number
    )


def block_flush(
    transaction: bytes, number: int, first: bytes, last: bytes, blocks: list[bytes], status_key: bytes
) -> RowRequest:
    """Build a ``FLUSH`` whose values are already encoded as blocks, from the key ``first`` to ``last``.

    It names no grants, so the transaction must have flushed its locks on these keys before.
    """
    return RowRequest(
        steps.FLUSH, transaction, number, [first, last], (), blocks, status_key, mode=steps.PACKED
    )


def flushed_blocks_of(request: RowRequest) -> list[bytes]:
    """Return the blocks of a ``block_flush``; none for any other request."""
    if request.step != steps.FLUSH or request.mode != steps.PACKED:
        return []
    return [block for block in request.values if isinstance(block, bytes)]


def status_key_of(request: RowRequest) -> bytes:
    """Return the status key of the large transaction that sends a ``FLUSH``.

    The transaction writes this key when it commits, so replicas look there to learn the fate of its flushed intents. A
    ``FLUSH`` moves its locks and writes to the replicas' disks, as such intents.
    """
    return request.anchor


def number_of_flush(request: RowRequest) -> int:
    """Return which of its transaction's flushes a ``FLUSH`` belongs to. A repeated request keeps this number.

    In a flush, a large transaction moves its locks and writes from memory to the replicas' disks.
    """
    return request.xid_or_number


def roll_back(transaction: bytes, number: int, start: bytes, end: bytes, undo_from: int) -> RowRequest:
    return RowRequest(
        steps.ROLL_BACK, transaction, number, [], values=[end], anchor=start, xid_or_number=undo_from
    )


def span_of(request: RowRequest) -> tuple[bytes, bytes]:
    """Return the span [start, end) in which a ``ROLL_BACK`` undoes flushed (on-disk) locks, as encoded keys."""
    return request.anchor, _only_value(request)


def status(transaction: bytes, status_key: bytes) -> RowRequest:
    return RowRequest(steps.STATUS, transaction, 0, [status_key])


# Loads and sequences


def load(
    transaction: bytes, number: int, keys: Sequence[bytes], grant: bytes, values: Values, least_us: int
) -> RowRequest:
    """Build a ``LOAD``, which writes rows of a new table or index directly, without intents.

    Only the first key must be locked, and ``grant`` is the id of the transaction's set of locks that has it.
    """
    return RowRequest(steps.LOAD, transaction, number, keys, [grant], values, at_us=least_us)


def packed_load(
    transaction: bytes, number: int, first: bytes, last: bytes, grant: bytes, piece: bytes, least_us: int
) -> RowRequest:
    """Build a ``LOAD`` whose keys and values are already encoded as one batch, ``piece``.

    The request lists only the batch's ``first`` and ``last`` key. ``grant`` is the id of the locks that have ``first``.
    """
    return RowRequest(
        steps.LOAD, transaction, number, [first, last], [grant], [piece], at_us=least_us, mode=steps.PACKED
    )


def packed_piece_of(request: RowRequest) -> bytes | None:
    """Return the encoded batch of keys and values in a packed ``LOAD``; None if the request lists them one by one."""
    return _only_value(request) if request.mode == steps.PACKED else None


def count(transaction: bytes, number: int, key: bytes, counting: bytes) -> RowRequest:
    return RowRequest(steps.COUNT, transaction, number, [key], values=[counting])


def set_tenure_of_count(request: RowRequest, term: int, since: int, least_us: int) -> None:
    """Name the leader for which the gateway last began an era, and the earliest time of a ceiling that it stores."""
    request.term, request.xid_or_number, request.at_us = term, since, least_us


def may_store_ceiling(request: RowRequest, term: int, since: int) -> bool:
    """Whether a ``COUNT`` names this term and ``Range.since``."""
    return (request.term, request.xid_or_number) == (term, since)


def counting_of(request: RowRequest) -> bytes:
    """Return the arguments of a ``COUNT``, which asks for numbers of a sequence, packed as ``protocol.COUNTING``."""
    return _only_value(request)


# Records


def forget(transaction: bytes, number: int, first: bytes, last: bytes, needless: list[bytes]) -> RowRequest:
    """Build a ``FORGET``, which deletes the commit records of the transactions in ``needless``.

    Nobody will ask for their outcome any more. The records lie at keys from ``first`` to ``last``.
    """
    return RowRequest(steps.FORGET, transaction, number, [first, last], needless)


def needless_of(request: RowRequest) -> list[bytes]:
    """Return the transactions whose commit records a ``FORGET`` deletes. They travel in the field ``grants``."""
    return list(request.grants)


def survey(transaction: bytes, number: int, start: bytes, standing_seats: list[bytes]) -> RowRequest:
    return RowRequest(steps.SURVEY, transaction, number, [], standing_seats, anchor=start)


def sweep(transaction: bytes, number: int, start: bytes, standing_seats: list[bytes]) -> RowRequest:
    return RowRequest(steps.SWEEP, transaction, number, [], standing_seats, anchor=start)


def standing_seats_of(request: RowRequest) -> Sequence[bytes]:
    """Return the seats (registrations) of the other running servers, which a ``SURVEY`` or a ``SWEEP`` leaves alone.

    These steps clean up only after servers that have ended: the first looks for their intents, and the second deletes
    their transaction records. Each seat is encoded as the id of its transaction number 0.
    """
    return request.grants


def start_of(request: RowRequest) -> bytes:
    """Return the key position that selects the range for a step without keys.

    It travels in the field ``anchor``, but is no transaction's primary key. A ``ROLL_BACK`` undoes flushed (on-disk)
    locks from there on. A ``SURVEY`` looks for ended gateways' intents in that range, and a ``SWEEP`` deletes their
    transaction records.
    """
    return request.anchor


def _only_value(request: RowRequest) -> bytes:
    value = request.values[0]
    assert isinstance(value, bytes)
    return value
