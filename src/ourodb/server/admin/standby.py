"""Reports on a standby cluster or a fenced primary, from this node's view: for ``ouro status`` and the page."""

from __future__ import annotations

import shlex
from typing import Any

from ourodb.backup.standby.state import StandbyState, standby_state
from ourodb.base import limits
from ourodb.cluster.metadata.standby_rules import LOST_CHANGES
from ourodb.cluster.topology.placement import NOBODY
from ourodb.node.member import Member
from ourodb.server.admin.backups import rounded_duration


def standby_report(node: Member) -> dict[str, Any] | None:
    """Return None unless the cluster is a standby or fenced. ``text`` says the same in a sentence."""
    state, standby = standby_state(node), node.view.standby
    if state is None or standby is None:
        return None
    return {
        "target": state.target,
        "timeline": state.timeline,
        "position_us": state.position,
        "lag_s": round(state.lag_s, 3),
        "is_stopped": is_stopped(state),
        "error": state.error,
        "node": None if state.node == NOBODY else state.node,
        "is_fenced": state.is_fenced,
        "is_promoting": standby.promotion is not None,
        "text": _text(state),
    }


def is_stopped(state: StandbyState) -> bool:
    """Whether a standby's replay has failed, or is so far behind that it may have."""
    if state.is_fenced:
        return False
    return bool(state.error) or state.node == NOBODY or state.lag_s > limits.LOG_OVERDUE_SECONDS


def _text(state: StandbyState) -> str:
    if state.is_fenced:
        return f"This cluster was the primary of {state.target}, and is read-only now"
    text = f"This is a read-only standby cluster of {state.target}, {_lag(state)} behind"
    return text if is_stopped(state) else f"{text}; node {state.node} replays the change log"


def _lag(state: StandbyState) -> str:
    return f"{state.lag_s:.1f}s" if state.lag_s < 10 else rounded_duration(int(state.lag_s))


def warnings_of_standby(node: Member) -> tuple[list[str], str]:
    """Return what is wrong with a standby or a fenced primary, and the remedy."""
    state, standby = standby_state(node), node.view.standby
    if state is None or standby is None:
        return [], ""
    if state.is_fenced:
        return [
            f"this cluster is fenced, and refuses PostgreSQL's writes: another one has taken {state.target} over"
        ], (
            "Send the clients to the new primary. To make this cluster its standby, save what only this one may have"
            f" with `ouro snapshot`, and then run `ouro restore {shlex.quote(state.target)} --replace --follow`."
        )
    if standby.promotion is not None:
        cause = f": {state.error}" if state.error else ""
        return [f"this standby cluster's promotion hasn't ended{cause}"], "`ouro promote` waits for its end."
    if not is_stopped(state):
        return [], ""
    cause, remedy = _why_behind(node, state)
    return [f"this standby cluster lacks the primary's commits of the last {_lag(state)}: {cause}"], remedy


def _why_behind(node: Member, state: StandbyState) -> tuple[str, str]:
    """The cause, and its remedy."""
    if state.error == LOST_CHANGES:
        return f"replay has stopped, since {state.error}", ""
    if state.node == NOBODY:
        return "no node runs PostgreSQL", "Replay goes on when a PostgreSQL server runs."
    if not node.peers.up.get(state.node):
        remedy = "Replay goes on when that node is back, or another has taken its place."
        return f"node {state.node}, which replays them, is down", remedy
    if state.error:
        remedy = (
            "Replay goes on by itself once that is mended. If the change log can't be mended, restore this cluster"
            " again with `ouro restore --replace --follow`."
        )
        return f"replay has stopped, and node {state.node} reports: {state.error}", remedy
    remedy = (
        "If the lag shrinks, replay is catching up. Otherwise see in `ouro status` of the primary whether its change"
        " log has stopped or begun anew. If the primary is lost, `ouro promote --take-over` puts this cluster in"
        " its place."
    )
    return f"node {state.node} is still replaying them, or the target has no later segment", remedy
