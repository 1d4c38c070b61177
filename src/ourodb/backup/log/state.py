"""The change log's state, as every node can read it.

The metadata log has the timeline, and a position that is up to a minute old. The archiver's node gossips the exact
position and its error. Each node computes the age by its own clock, so a log without an archiver grows old, too.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from ourodb.backup.log.timelines import timeline_of
from ourodb.base import limits
from ourodb.base.ports import MICROS, NodeId
from ourodb.cluster.gossip.state import CHANGE_LOG
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.placement import NOBODY
from ourodb.node.member import Member

ELLIPSIS: Final = b" ... "


@dataclass(frozen=True, slots=True)
class LogState:
    """The change log of a schedule with ``--continuous``.

    Attributes:
        timeline: empty until the next one has begun.
        archived_us: the target has this timeline's changes up to this timestamp; 0: it has no segment of it yet.
        age_s: of that timestamp. Without one, the time for which the cluster has been waiting for it.
        error: why the archiver's last attempt has failed; empty if it hasn't.
        has_backup: a whole backup lies in this timeline. Until then its segments restore nothing.
        node: the one that is to run the archiver; NOBODY: no node runs PostgreSQL.
        ended, ended_us: why and when the timeline before this one ended; empty and 0 if there was none.
    """

    timeline: str
    archived_us: int
    age_s: float
    error: str
    has_backup: bool
    node: NodeId
    ended: str
    ended_us: int


def log_state(node: Member) -> LogState | None:
    """Return None unless the schedule is continuous, and the cluster isn't fenced."""
    view, now_us = node.view, node.ports.clock.wall_us()
    schedule = view.backups.schedule
    if schedule is None or schedule.log is None or view.standby is not None:
        return None
    log, timeline, archiver = schedule.log, timeline_of(view), archiver_node(view)
    archived_us, error = log.archived_us if timeline else 0, ""
    for member, state in node.gossip.states.items():
        named, _, rest = state.text(CHANGE_LOG).partition(" ")
        if timeline and named == timeline:
            position, _, complaint = rest.partition(" ")
            archived_us = max(archived_us, int(position))
            if member == archiver:
                error = complaint
    if known_us := archived_us or log.archived_us or log.since_us:
        age_us = view.timeline.age_us(now_us, known_us)
    else:
        age_us = now_us - log.origin[1]
    has_backup = bool(timeline) and log.has_backup
    age_s = max(age_us, 0) / MICROS
    return LogState(timeline, archived_us, age_s, error, has_backup, archiver, log.ended, log.ended_us)


def announce(node: Member, timeline: str, archived_us: int, error: str) -> None:
    """Tell all nodes how far this node's archiver is."""
    text = f"{timeline} {archived_us} {error}".encode()
    if len(text) > limits.GOSSIP_TEXT_LENGTH_MAX:
        # An error ends with its cause and the remedy.
        half = (limits.GOSSIP_TEXT_LENGTH_MAX - len(ELLIPSIS)) // 2
        text = text[:half] + ELLIPSIS + text[-half:]
    node.gossip.update(**{CHANGE_LOG: text.decode(errors="ignore")})


def archiver_node(view: ClusterView) -> NodeId:
    """The node of the PostgreSQL server with the lowest seat; NOBODY if there is no server."""
    return next((seat.node for seat in view.seats.values() if not seat.server), NOBODY)
