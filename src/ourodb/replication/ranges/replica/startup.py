"""Reads a replica's log from the disk, and decides whether the replica can start from it or has to fetch its rows.

All replicas were prepared for a merge (``seals``). But since then a node may have begun to fetch the sealed range
anew, or its store may have been restored. So the replica goes by the disk. ``Leftovers`` keeps the sealed range's empty
log for that. A replica that lacks the rows fetches the whole merged range.
"""

from __future__ import annotations

from ourodb.base.ports import NodeId, Ports, Store
from ourodb.cluster.metadata.entries import EntryLog
from ourodb.cluster.topology.ranges import Merge, Range
from ourodb.replication.ranges.replica.entries import State
from ourodb.replication.ranges.replica.forced_recovery import forced_log
from ourodb.replication.ranges.replica.snapshot_fetch import unfinished
from ourodb.storage.write.past import Past


def began_late(range_: Range, me: NodeId) -> bool:
    """Whether the range's group existed before this node was given a replica."""
    is_born_here = range_.parent and range_.merged is None and range_.is_left_to(me)
    return (range_.generation > 1 and not is_born_here) or me in range_.incoming


def is_untouched(entries: EntryLog, store: Store) -> bool:
    """Whether the replica has neither begun a log nor a fetch on this node."""
    if entries.snapshot is None:
        # It may not have read the disk yet.
        entries.recover()
    return entries.snapshot is None and unfinished(store, entries.group) is None


def state_of(entries: EntryLog) -> State:
    """The state that a log begins with; all zero without a log."""
    return State(0) if entries.snapshot is None else State.decode(entries.snapshot.data)


def open_log(
    entries: EntryLog, range_: Range, me: NodeId, ports: Ports, past: Past, *, has_forgotten: bool
) -> int | None:
    """Read the log, and rewrite it if the range was forced onto this node. Raises the store's errors.

    Args:
        has_forgotten: the store was restored from a snapshot.
    Returns:
        the index that a source must have applied, if the replica has to fetch its rows; else None.
    """
    entries.recover()
    is_new = entries.snapshot is None
    least = unfinished(ports.store, range_.id)
    if (is_new and began_late(range_, me)) or (least is not None and has_forgotten):
        # The group is older than this replica; or all were restored, and none may reach the marked index.
        least = 0
    if is_new:
        return least
    state = state_of(entries)
    merge = pending_merge(range_, state)
    if least is None and merge is not None and sealed_state(ports.store, merge, state) is None:
        least = 0 if has_forgotten else entries.last_index
    is_forced = state.forced < range_.forced
    if has_forgotten or is_forced:
        # The end of the range's log may be lost for good.
        past.spoil(past.timeline.timestamp_at(ports.clock.wall_us()))
    if is_forced:
        if least is not None or not range_.is_left_to(me):
            return 0
        entries.replace(forced_log(entries.stored, range_))
    return least


def pending_merge(range_: Range, state: State) -> Merge | None:
    """The range's last merge, if a log that begins with this state begins before it."""
    merge = range_.merged
    return None if merge is None or max(state.epoch_applied, state.epoch_fetched) >= merge.epoch else merge


def sealed_state(store: Store, merge: Merge, state: State) -> State | None:
    """The last state of the absorbed range; None if the store lacks its rows. Raises the store's errors.

    Args:
        state: the state with which the absorbing range's log begins.
    """
    entries = EntryLog(store, merge.range)
    entries.recover()
    if entries.snapshot is None or unfinished(store, merge.range) is not None:
        return None
    sealed = State.decode(entries.snapshot.data)
    return sealed if min(state.epoch_applied, sealed.epoch_applied) >= merge.sealed else None
