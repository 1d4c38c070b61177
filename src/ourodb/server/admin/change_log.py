"""Reports on the change log, from this node's view: for ``ouro status``, the page and the metrics.

The log protects nothing unless it is young and a backup lies in its timeline, so anything else needs attention.
"""

from __future__ import annotations

from typing import Any

from ourodb.backup.log.state import LogState, log_state
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.cluster.topology.placement import NOBODY
from ourodb.node.member import Member
from ourodb.server.admin.backups import rounded_duration


def with_log(node: Member, backups: dict[str, Any]) -> dict[str, Any]:
    """Add the change log to a ``backups_report``; ``log`` is None unless the schedule is continuous."""
    return {**backups, "log": _log_report(node), "texts": [*backups["texts"], *_log_texts(node)]}


def _log_report(node: Member) -> dict[str, Any] | None:
    if (state := log_state(node)) is None:
        return None
    return {
        "timeline": state.timeline,
        "archived_us": state.archived_us,
        "age_s": round(state.age_s, 3),
        "has_backup": state.has_backup,
        "is_stopped": _is_stopped(state),
        "error": state.error,
        "node": None if state.node == NOBODY else state.node,
        "ended": state.ended,
        "ended_us": state.ended_us,
    }


def _log_texts(node: Member) -> list[str]:
    if (state := log_state(node)) is None or node.view.standby is not None:
        return []
    if not state.archived_us:
        return ["The change log has no segment yet"]
    age = f"{state.age_s:.1f}s" if state.age_s < 10 else rounded_duration(int(state.age_s))
    text = f"The change log is {age} old"
    if state.node != NOBODY and not _is_stopped(state):
        text += f", and node {state.node} writes it"
    since_s = _since_end_s(node, state)
    # Until the new timeline has a backup, a warning says this.
    if state.ended and state.has_backup and since_s < limits.LOG_END_SHOWN_SECONDS:
        text += f"; it began anew {rounded_duration(since_s)} ago, because {state.ended}"
    return [text]


def warnings_of_log(node: Member) -> tuple[list[str], str]:
    """Return what is wrong with the change log, and the remedy."""
    state, schedule = log_state(node), node.view.backups.schedule
    # A paused schedule has a warning of its own, and so has a fenced primary.
    if state is None or schedule is None or schedule.is_paused or node.view.standby is not None:
        return [], ""
    found, remedies = [], []
    if _is_stopped(state):
        cause, remedy = _why_stopped(node, state)
        age = rounded_duration(int(state.age_s))
        found.append(f"the change log has stopped, and lacks the commits of the last {age}: {cause}")
        remedies.append(remedy)
    if not state.has_backup:
        if state.ended:
            ago = rounded_duration(_since_end_s(node, state))
            found.append(f"the change log has a gap: it broke off {ago} ago, because {state.ended}")
        found.append("the change log can't be restored yet, since no backup has succeeded since it began")
        remedies.append(
            "Wait for the backup that is under way."
            if node.view.backups.run is not None
            else "The cluster takes a backup by itself once the log runs."
        )
    return found, " ".join(remedies)


def _is_stopped(state: LogState) -> bool:
    return bool(state.error) or state.age_s > limits.LOG_OVERDUE_SECONDS


def _why_stopped(node: Member, state: LogState) -> tuple[str, str]:
    """The cause, and its remedy."""
    if state.node == NOBODY:
        return "no node runs PostgreSQL", "The log goes on when a PostgreSQL server runs."
    if not node.peers.up.get(state.node):
        remedy = "The log goes on when that node is back, or another has taken its place."
        return f"node {state.node}, which writes it, is down", remedy
    if state.error:
        return f"node {state.node} reports: {state.error}", "The log goes on by itself once that is mended."
    remedy = (
        "The log waits for a range without a leader, for a large transaction and for a slow target, and then goes on."
        " If none of these is the cause, see that node's log."
    )
    return f"node {state.node} hasn't finished its next segment", remedy


def _since_end_s(node: Member, state: LogState) -> int:
    return max(node.ports.clock.wall_us() - state.ended_us, 0) // MICROS
