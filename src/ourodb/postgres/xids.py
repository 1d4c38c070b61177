"""Transaction ids, which rows keep as their ``xmin``: the store hands them out in blocks, so no two servers share one.

A server takes a block at its start, and another before it commits an id beyond it (``xids.c``). As in
PostgreSQL, the 32 bits of ``xmin`` wrap around, and the 64 bits of ``pg_current_xact_id()`` only rise.

While all nodes serve, a transaction that asks for its id gets a global one from a stored counter (``global_xids.c``).
"""

from __future__ import annotations

from typing import Final

from ourodb.postgres.key_client import KeyClient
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
"""Many servers count on without further blocks, so each begins this far after the one before."""
AFTER_FORMAT_1: Final = 1 << 30
"""The servers of 0.3.0 store no ceiling, and each counts from the image's id."""

FREEZE: Final = """\
UPDATE pg_class SET relfrozenxid = '{0}' WHERE relfrozenxid <> '0'
UPDATE pg_database SET datfrozenxid = '{0}'
"""
"""All rows of the image are frozen. Its old marks would seem to be in the future, or call for a vacuum."""


def take_block(store: KeyClient, seat: int, all_serve: bool = False) -> int:
    """Return the first id of a new server. Only the first server's begins an epoch: it goes on from the image's id."""
    counter = store.lock(XID_COUNTER_KEY)
    stored = store.lock(CEILING_KEY)
    epoch, xid = divmod(AFTER_FORMAT_1 if stored is None else int.from_bytes(stored), EPOCH)
    writes: dict[bytes, bytes | None] = {}
    if counter is not None:
        _, next_xid, incarnation = XID_COUNTER.unpack(counter)
        epoch = max(epoch, next_xid // EPOCH)
        # The next global id must follow those of a single server, and those after a restored backup.
        if not all_serve or incarnation != store.ask(LEVEL).cells[0]:
            writes[XID_COUNTER_KEY] = None
            if (next_xid - xid) % EPOCH < EPOCH // 2:
                xid = (next_xid // BLOCK + 1) * BLOCK % EPOCH
    if all_serve:
        xid = (xid + APART) % EPOCH or BLOCK
    elif epoch and not xid:
        xid = BLOCK
    # A new epoch also passes the ids that a server has shown and not committed, and those after a restored backup.
    # The epoch right after the last server's is left to the global ids.
    base = int.from_bytes(store.get(BASE_KEY) or b"")
    first = max(base + (seat - 1) * EPOCHS_PER_SEAT + 1, epoch + 2 if epoch else 0) * EPOCH + xid
    store.commit(writes | {CEILING_KEY: (first + BLOCK).to_bytes(8)})
    return first
