"""Prepares a node's range replicas for a snapshot, and describes them in its manifest.

A replica may lag, and leadership may be about to change. So before a node copies its store, the leader of each range
that the node holds has a majority confirm that it leads, and waits until its intents are resolved: a restore
into a cluster reads only the tables. After that the leader's rows contain every write acknowledged earlier.

Of all nodes that take snapshots, one finishes this wait first, and the leader of that moment copies its store later. So
at least one snapshot has all those writes, however leadership moves.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from ourodb.cql.wire.codes import Consistency
from ourodb.errors import RequestError
from ourodb.node.member import Member
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.read_requests import ask_last_change
from ourodb.replication.ranges.routes import RangeRoute


def settle(node: Member, done: Callable[[list[str]], None]) -> None:
    """Make the leaders of this node's ranges apply all acknowledged writes; ``done`` gets the keyspaces that have
    ranges without a leader, or intents that no leader decides in time.
    """
    # Stores from before a merge can't be restored together with a metadata log from after it.
    node.range_store.loads.warm_all()
    me, coordinator = node.peers.me, node.coordinator
    led = sorted({one.keyspace for one in node.view.ranges.values() if me in one.nodes})
    waiting, without = set(led), []

    def settled(keyspace: str, result: int | RequestError) -> None:
        waiting.discard(keyspace)
        if not isinstance(result, int):
            without.append(keyspace)
        if not waiting:
            done(sorted(without))

    if not led:
        done([])
    for keyspace in led:
        routes = [route for route in coordinator.routes(keyspace).all() if isinstance(route, RangeRoute)]
        held = {route: [(b"", None)] for route in routes if me in route.replicas.nodes}
        client = coordinator.range_writes.client
        ask_last_change(client, held, Consistency.QUORUM, RequestClass.PAXOS, partial(settled, keyspace))


def ranges_held(node: Member) -> list[dict[str, Any]]:
    """List all ranges for the manifest.

    ``applied`` is the last log index in this node's rows; None if it has no complete replica. A range that was just
    split off and hasn't started here is still part of its parent, and is listed under the parent's number.
    """
    replicas = node.range_store.replicas
    found = []
    for one in node.view.ranges.values():
        replica = replicas.get(one.id)
        while replica is not None and replica.is_unborn:
            replica = replicas.get(replica.range.parent)
        found.append(
            {
                "id": one.id if replica is None else replica.range.id,
                "grown": one.grown if replica is None else replica.range.grown,
                "keyspace": one.keyspace,
                "start": one.start.hex(),
                "end": None if one.end is None else one.end.hex(),
                "applied": replica.applied if replica is not None and replica.can_give else None,
            }
        )
    return found
