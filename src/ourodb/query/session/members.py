"""What clients learn of the members: their rows in the system tables, and events when they change."""

from __future__ import annotations

from collections.abc import Mapping

from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.state import VIEWS_BUILT
from ourodb.cluster.metadata.view import ClusterView, node_info
from ourodb.cluster.topology.model import Member
from ourodb.cql.schema.node_info import NodeInfo
from ourodb.query.session.events import Listeners
from ourodb.replication.peers import Peers


def infos_of(
    view: ClusterView, me: NodeId, gossip: Gossip | None, generation: int
) -> tuple[NodeInfo, list[NodeInfo]]:
    """Return the system tables' data for this node, and for the other members that clients can use."""
    infos = {}
    for node, member in view.members.items():
        if (member.tokens and member.native[1]) or node == me:
            said = None if gossip is None else gossip.state_of(node)
            since, built = (generation, 0) if said is None else (said.generation, said.number(VIEWS_BUILT))
            infos[node] = node_info(view, member, generation=since, views_built=built)
    return infos.pop(me), list(infos.values())


def tell_of_members(
    listeners: Listeners, before: Mapping[NodeId, Member], after: Mapping[NodeId, Member], peers: Peers
) -> None:
    """Send the events of a membership change to the clients that have registered for them."""
    for node, member in before.items():
        current = after.get(node)
        if current is None:
            listeners.tell_topology("REMOVED_NODE", member)
        elif node != peers.me and current.native != member.native:
            # Clients know a node by its address.
            listeners.tell_topology("REMOVED_NODE", member)
            listeners.tell_topology("NEW_NODE", current)
            listeners.tell_status(bool(peers.up.get(node)), current)
    for node, member in after.items():
        had = before[node].tokens if node in before else ()
        if before and node != peers.me and member.tokens and not had:
            # Clients hear of a node only once it owns tokens.
            listeners.tell_topology("NEW_NODE", member)
        if had and member.tokens != had:
            listeners.tell_topology("MOVED_NODE", member)
