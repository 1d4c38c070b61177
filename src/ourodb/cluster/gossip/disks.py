"""Tells the other nodes that this node's disk is full, and learns the same of theirs."""

from __future__ import annotations

from ourodb.base.ports import NodeId, Space
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.state import DISK_SHORTAGE


def exchange_space(gossip: Gossip, me: NodeId, own: Space) -> dict[NodeId, Space]:
    """Announce this node's space, and return that of the other members that are short of it."""
    shortage = Space.AMPLE - own
    if me in gossip.states and shortage != gossip.states[me].number(DISK_SHORTAGE):
        gossip.update(**{DISK_SHORTAGE: shortage})
    return {
        node: Space(max(Space.AMPLE - state.number(DISK_SHORTAGE), Space.NONE))
        for node, state in gossip.states.items()
        if DISK_SHORTAGE in state.fields and state.number(DISK_SHORTAGE) > 0 and node != me
    }
