"""A standby cluster's state, as every node can read it.

The replayer's node gossips the position and the last error. A missing server, a target that hangs and a primary that
has stopped all look like "no new segment" to the replayer. So each node computes the lag by its own clock.

A cluster that replays has no archiver, so the replayer uses the gossip field of that, under a name of its own.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from ourodb.backup.log import state as log_state
from ourodb.backup.standby.replayer import Progress
from ourodb.base import limits
from ourodb.base.ports import MICROS, NodeId
from ourodb.cluster.gossip.state import CHANGE_LOG
from ourodb.cluster.metadata.standby_rules import LOST_CHANGES, has_lost_changes
from ourodb.cluster.metadata.standby_state import Standby
from ourodb.cluster.topology.placement import NOBODY
from ourodb.node.member import Member


@dataclass(frozen=True, slots=True)
class StandbyState:
    """A standby cluster, or a fenced primary.

    Attributes:
        timeline, position: all of the primary's commits up to this timestamp are replayed. Until a replayer has
            reported, that is where the restore ended.
        lag_s: the age of the position; 0 on a fenced primary.
        error: why the replayer's last attempt has failed, or why none runs; else empty.
        node: the one that is to run the replayer; NOBODY: no node runs PostgreSQL, or the cluster is fenced.
    """

    target: str
    timeline: str
    position: int
    lag_s: float
    error: str
    node: NodeId
    is_fenced: bool


def standby_state(node: Member) -> StandbyState | None:
    """Return None unless the cluster is a standby or fenced."""
    view, standby = node.view, node.view.standby
    if standby is None:
        return None
    if standby.is_fenced:
        return StandbyState(standby.target, standby.timeline, standby.after_us, 0.0, "", NOBODY, True)
    # The primary's timestamps may be ahead of the clocks, but the restored data are older than their restore.
    timeline, position, time_us = standby.timeline, standby.after_us, min(standby.after_us, standby.id)
    replayer, error = log_state.archiver_node(view), ""
    for member, state in node.gossip.states.items():
        named, _, rest = state.text(CHANGE_LOG).partition(" ")
        if named == _name(standby):
            at_us, its_time_us, its_timeline, complaint = rest.split(" ", 3)
            if int(at_us) >= position:
                timeline, position, time_us = its_timeline, int(at_us), int(its_time_us)
            if member == replayer:
                error = complaint
    lag_s = max(node.ports.clock.wall_us() - time_us, 0) / MICROS
    error = LOST_CHANGES if has_lost_changes(view) else error
    return StandbyState(standby.target, timeline, position, lag_s, error, replayer, False)


def announce(node: Member, standby: Standby, progress: Progress, error: str) -> None:
    """Tell all nodes how far this node's replayer is.

    A gossip field is short, and the error's cause matters most. ``ouro status`` has the target and a remedy anyway.
    """
    name, position = _name(standby), f"{progress.time_us} {progress.timeline}"
    address = re.escape(standby.target.removeprefix("file://"))
    error = re.sub(
        rf"(file://)?{address}(/log/\w+(?= ))?(/?)", lambda found: "" if found[3] else "the target", error
    )
    room = limits.GOSSIP_TEXT_LENGTH_MAX - len(f"{name} {progress.at_us} {position} ")
    while len(error.encode()) > room and "; " in error:
        error = error.rpartition("; ")[0]
    log_state.announce(node, name, progress.at_us, f"{position} {error}")


def _name(standby: Standby) -> str:
    return f"standby-{standby.id}"
