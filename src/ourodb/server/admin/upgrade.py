"""Reports how far an upgrade is, and finishes one that nodes hold (``cluster.metadata.upgrade``)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ourodb import __version__
from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.features import NEWEST
from ourodb.cluster.metadata.commands import AllKnow
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.server.admin import bodies
from ourodb.server.admin.answers import OnAnswer, carry_out


def upgrade_report(node: Member) -> dict[str, Any]:
    """Return the cluster's level, and the members that keep it below this release's."""
    upgrade = node.upgrade
    holders, older = upgrade.holders(), upgrade.older()
    if upgrade.is_finished:
        state = "is finished: the cluster refuses older nodes"
    elif holders:
        state = f"is held by {_named(holders)}, so new features are off and nodes can be rolled back; "
        state += f"{_named(older)} must still be upgraded" if older else "ouro upgrade --finish ends that"
    else:
        state = f"finishes by itself with the upgrade of {_named(older)}" if older else "is about to finish"
    return {
        "version": __version__,
        "level": node.view.feature_level,
        "is_finished": upgrade.is_finished,
        "held_by": holders,
        "older": older,
        "text": f"the upgrade to {__version__} {state}",
    }


def warnings_of_upgrade(node: Member) -> list[str]:
    """Remind the operator of a held upgrade, and name the members that a finished one keeps out."""
    held = [upgrade_report(node)["text"]] if node.upgrade.holders() else []
    return held + [
        f"node {id} is refused: it runs an older version, and the upgrade to {__version__} is finished; upgrade it"
        for id in node.foundation.peer_admission.too_old
        if node.upgrade.is_finished
    ]


def finish_upgrade(node: Member, asked: bodies.Upgrade, done: OnAnswer) -> None:
    """Raise the cluster's level to this release's, for good."""
    if not asked.finish:
        raise InvalidRequest('"finish" must be true: a finished upgrade can\'t be taken back')
    if node.upgrade.is_finished:
        done(upgrade_report(node))
        return
    # A member that is down may be on its way back to the older release.
    if down := [id for id in node.view.members if not node.peers.up.get(id)]:
        raise InvalidRequest(f"all nodes must be up to finish the upgrade: start or remove {_named(down)}")
    if older := node.upgrade.older():
        raise InvalidRequest(
            f"all nodes must run {__version__} to finish the upgrade: upgrade {_named(older)}"
        )
    carry_out(node, AllKnow(NEWEST, node.ports.clock.wall_us()), done, lambda _: done(upgrade_report(node)))


def _named(nodes: Sequence[NodeId]) -> str:
    return f"{'node' if len(nodes) == 1 else 'nodes'} {', '.join(map(str, nodes))}"
