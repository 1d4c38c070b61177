"""Transaction ids, which rows keep as their ``xmin``: the store hands them out in blocks, so no two servers share one.

A server takes a block at its start, and another before it commits an id beyond it (``xids.c``). As in
PostgreSQL, the 32 bits of ``xmin`` wrap around, and the 64 bits of ``pg_current_xact_id()`` only rise.
"""

from __future__ import annotations

from typing import Final

from ourodb.postgres.key_client import KeyClient

CEILING_KEY: Final = (1).to_bytes(8) + b"xids"
"""Holds the end of the last block, with its epoch, in eight bytes."""
BLOCK: Final = 1 << 20
"""One file of PostgreSQL's commit log."""
EPOCH: Final = 1 << 32
APART: Final = 67 * BLOCK
"""Many servers count on without further blocks, so each begins this far after the one before."""
AFTER_FORMAT_1: Final = 1 << 30
"""The servers of 0.3.0 store no ceiling, and each counts from the image's id."""

FREEZE: Final = """\
UPDATE pg_class SET relfrozenxid = '{0}' WHERE relfrozenxid <> '0'
UPDATE pg_database SET datfrozenxid = '{0}'
"""
"""All rows of the image are frozen. Its old marks would seem to lie in the future, or call for a vacuum."""


def take_block(store: KeyClient, seat: int, all_serve: bool = False) -> int:
    """Return the first id of a new server. Only the first server's begins an epoch: it goes on from the image's id."""
    stored = store.lock(CEILING_KEY)
    epoch, xid = divmod(AFTER_FORMAT_1 if stored is None else int.from_bytes(stored), EPOCH)
    if all_serve:
        xid = (xid + APART) % EPOCH or BLOCK
    elif epoch and not xid:
        xid = BLOCK
    # A new epoch also passes the ids that a server has shown and not committed, and those after a restored backup.
    first = max(seat, epoch + 1) * EPOCH + xid
    store.commit({CEILING_KEY: (first + BLOCK).to_bytes(8)})
    return first
