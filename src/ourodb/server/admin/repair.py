"""The admin API behind ``ouro repair``: starts a repair of the ring's replicas and reports its progress as
plain data.
"""

from __future__ import annotations

from typing import Any

from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.state import COMPARED, REPAIR, NodeState
from ourodb.cql.schema.tombstone_gc import is_compared
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.replication.ring.repair.requests import Progress
from ourodb.server.admin import bodies
from ourodb.server.admin.answers import no_keyspace, no_table


def repair(node: Member, asked: bodies.Scope) -> dict[str, Any]:
    """Start a repair on all nodes, and return its progress."""
    keyspaces = node.view.schema.keyspaces
    name, table = asked.keyspace or "", asked.table or ""
    keyspace = keyspaces.get(name)
    if name and keyspace is None:
        raise no_keyspace(name, keyspaces)
    if keyspace is not None and keyspace.has_leaders:
        raise InvalidRequest(
            f"the replicas of keyspace {name} are kept equal by their leaders: ouro ranges {name}"
        )
    if table and (keyspace is None or table not in keyspace.tables):
        raise no_table(name, table, keyspace.tables if keyspace else ())
    if keyspace is not None and not is_compared(keyspace):
        raise InvalidRequest(f"keyspace {name} has one replica of its rows: there is nothing to compare")
    node.repairs.want(name, table)
    return repairs_report(node)


def repairs_report(node: Member) -> dict[str, Any]:
    """Return the progress of the last requested repair, and when each node's replicas were last compared."""
    states = node.gossip.states
    wish = node.repairs.progress.wish
    nodes = {}
    for id in node.view.members:
        state = states.get(id, NodeState())
        is_me = id == node.peers.me
        reported = node.repairs.progress if is_me else Progress.of_text(state.text(REPAIR))
        is_known = reported.wish == wish
        nodes[str(id)] = {
            "is_up": bool(node.peers.up.get(id)),
            "has_begun": is_known and reported.is_counted,
            "ranges": reported.ranges if is_known else 0,
            "done": reported.done if is_known else 0,
            "waiting": reported.waiting if is_known else 0,
            "rows_mended": reported.mended if is_known else 0,
            "compared_s": (node.repairs.compared_s if is_me else state.number(COMPARED)) or None,
            "missed_s": node.repairs.missed.since(id) or None,
        }
    return {
        "asked_s": wish.since_s or None,
        "keyspace": wish.keyspace or None,
        "table": wish.table or None,
        "nodes": nodes,
        "waits": node.repairs.waits or None,
        "obstacle": node.repairs.obstacle or None,
    }


def warnings_of_copies(node: Member) -> list[str]:
    """Return warnings about nodes that have missed writes, and about what blocks repair."""
    missed = node.repairs.missed
    found = [
        f"node {id} was away for longer than hints last. Until it has been repaired it lacks"
        " what was written meanwhile: reads at ONE may miss rows, or show deleted ones"
        for id in map(NodeId, node.view.members)
        if missed.since(id)
    ]
    if node.repairs.obstacle:
        found.append(f"replicas can't be compared: {node.repairs.obstacle}")
    return found
