"""Hands a range's leadership to another replica, and spares its open transactions if it can."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from ourodb.base.ports import NodeId
from ourodb.replication.ranges.replica.drain import Drain
from ourodb.replication.ranges.replica.lock_transfer import LockTransfer, may_copy_locks
from ourodb.replication.ranges.replica.replica import RangeReplica


def hand_over(replica: RangeReplica, to: NodeId) -> None:
    """Transfer the leadership to another replica, if this one leads: with its row locks, or after a ``drain``."""
    table = replica.row_locks
    is_empty = table is None or not (table.grants or table.counters)
    is_idle = may_copy_locks(replica) and is_empty and replica.group.lag(to) == 0
    if not replica.carries_locks or (is_idle and not replica.is_transferring):
        drain(replica, partial(replica.group.transfer, to))
    elif not replica.is_transferring:
        replica.lock_transfer = transfer = LockTransfer(replica, to, replica.ports.scheduler)
        transfer.poll()


def drain(replica: RangeReplica, then: Callable[[], None], *, insists: bool = True) -> None:
    """Call ``then`` once no open transaction holds locks here (``Drain``); mostly at once."""
    row_locks = replica.row_locks
    if row_locks is None and replica.leads and replica.has_pieces:
        # The term's first transaction must not get a lock now either.
        row_locks = replica.begin_row_locks()
    if row_locks is None or replica.hangs:
        then()
    else:
        Drain(row_locks, replica.ports.scheduler, replica.locks.now_ms, then, insists=insists).begin()
