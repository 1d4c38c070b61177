"""Transaction ids, which rows keep as their ``xmin``: the store hands them out in blocks, so no two servers share one.

A server takes a block at its start (``xids.c``). As in PostgreSQL, the 32 bits of ``xmin`` wrap around, and the 64
bits of ``pg_current_xact_id()`` only rise.

A transaction that asks for its id gets a global one from a stored counter (``global_xids.c``).
"""

from __future__ import annotations

from typing import Final, NamedTuple

from ourodb.client.key_client import KeyClient
from ourodb.replication.kv.messages.protocol import LEVEL, XID_COUNTER, XID_COUNTER_KEY

CEILING_KEY: Final = (1).to_bytes(8) + b"xids"
"""Holds the end of the last block, with its epoch, in eight bytes."""
BASE_KEY: Final = CEILING_KEY + b"/base"
"""Holds the epoch to which a move has last raised the ids (``xid_epochs.c``). The seats' epochs count from there."""
BLOCK: Final = 1 << 20
"""One file of PostgreSQL's commit log."""
EPOCH: Final = 1 << 32
EPOCHS_PER_SEAT: Final = 64
"""A restore takes the ceiling back, but not the seats' numbers. The gap lets servers start in any order."""
APART: Final = 67 * BLOCK
"""Servers count on without further blocks, so each begins this far after the one before."""
AFTER_FORMAT_1: Final = 1 << 30
"""The servers of 0.3.0 store no ceiling, and each counts from the image's id."""

FREEZE: Final = """\
UPDATE pg_class SET relfrozenxid = '{0}' WHERE relfrozenxid <> '0'
UPDATE pg_database SET datfrozenxid = '{0}'
"""
"""All rows of the image are frozen. Its old marks would seem to be in the future, or call for a vacuum."""


def take_block(store: KeyClient, seat: int) -> int:
    """Return a server's first id."""
    counter, epoch, xid = _lock_ids(store)
    # A counter of another incarnation is from a restored backup. The next global id must follow those shown since.
    is_restored = False
    if counter is not None and counter.incarnation != store.ask(LEVEL).cells[0]:
        is_restored, xid = True, _pass_global_ids(counter, xid)
    return _commit_block(store, seat, epoch, (xid + APART) % EPOCH or BLOCK, drops_counter=is_restored)


def first_on_standby(store: KeyClient) -> int:
    """Return the first id of a standby cluster's server. Its ids mark only its local catalog, so it takes no block."""
    epoch, xid = divmod(int.from_bytes(store.get(CEILING_KEY) or b"") or AFTER_FORMAT_1, EPOCH)
    return (epoch + 1) * EPOCH + ((xid + APART) % EPOCH or BLOCK)


class _Counter(NamedTuple):
    """The stored counter of global ids."""

    next_xid: int
    incarnation: bytes


def _lock_ids(store: KeyClient) -> tuple[_Counter | None, int, int]:
    """Return the counter if there is one, the highest epoch in use, and the last block's end without its epoch."""
    packed = store.lock(XID_COUNTER_KEY)
    ceiling = store.lock(CEILING_KEY)
    epoch, xid = divmod(AFTER_FORMAT_1 if ceiling is None else int.from_bytes(ceiling), EPOCH)
    if packed is None:
        return None, epoch, xid
    _, next_xid, incarnation = XID_COUNTER.unpack(packed)
    return _Counter(next_xid, incarnation), max(epoch, next_xid // EPOCH), xid


def _pass_global_ids(counter: _Counter, xid: int) -> int:
    """Return ``xid``, or the start of the block after the counter if the counter has reached ``xid``."""
    has_reached = (counter.next_xid - xid) % EPOCH < EPOCH // 2
    return (counter.next_xid // BLOCK + 1) * BLOCK % EPOCH if has_reached else xid


def _commit_block(store: KeyClient, seat: int, epoch: int, xid: int, *, drops_counter: bool) -> int:
    # A new epoch also passes the ids that a server has shown and not committed, and those after a restored backup.
    # The epoch right after the last server's is left to the global ids.
    base = int.from_bytes(store.get(BASE_KEY) or b"")
    first = max(base + (seat - 1) * EPOCHS_PER_SEAT + 1, epoch + 2 if epoch else 0) * EPOCH + xid
    writes: dict[bytes, bytes | None] = {XID_COUNTER_KEY: None} if drops_counter else {}
    store.commit(writes | {CEILING_KEY: (first + BLOCK).to_bytes(8)})
    return first
