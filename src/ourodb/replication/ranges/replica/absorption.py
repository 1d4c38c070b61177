"""Decides whether a node has the rows of a range that one of its replicas has absorbed.

All replicas were prepared for the merge (``seals``). But since then a node may have begun to fetch the sealed range
anew, or its store may have been restored. So the replica goes by the disk. ``Leftovers`` keeps the sealed range's empty
log for that. A replica that lacks the rows fetches the whole merged range.
"""

from __future__ import annotations

from ourodb.base.ports import Store
from ourodb.cluster.metadata.entries import EntryLog
from ourodb.cluster.topology.ranges import Merge, Range
from ourodb.replication.ranges.replica.entries import State
from ourodb.replication.ranges.replica.snapshot_fetch import unfinished


def pending_merge(range_: Range, state: State) -> Merge | None:
    """The range's last merge, if a log that begins with this state begins before it."""
    merge = range_.merged
    return None if merge is None or max(state.epoch_applied, state.epoch_fetched) >= merge.epoch else merge


def sealed_state(store: Store, merge: Merge, state: State) -> State | None:
    """The last state of the absorbed range; None if the store lacks its rows. Raises the store's errors.

    Args:
        state: with which the absorbing range's log begins.
    """
    entries = EntryLog(store, merge.range)
    entries.recover()
    if entries.snapshot is None or unfinished(store, merge.range) is not None:
        return None
    sealed = State.decode(entries.snapshot.data)
    return sealed if min(state.epoch_applied, sealed.epoch_applied) >= merge.sealed else None
