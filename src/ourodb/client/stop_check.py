"""Finds out what the cluster would lose if some of its nodes stopped now, for ``ouro ok-to-stop``.

The check runs in the client. It compares two looks at the cluster: a replica counts if it has, at the second, what its
leader had at the first. It reserves nothing, so two operators who ask at the same time may both get a yes.

Source: Ceph, ``ceph osd ok-to-stop``.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator
from typing import NamedTuple

from ourodb.client.admin import Reply
from ourodb.cql.schema.keyspaces import copies
from ourodb.replication.consistency import quorum


class Obstacle(NamedTuple):
    """A reason not to stop the nodes.

    Attributes:
        kind: "ranges", "metadata", "ring" or "postgres".
        is_permanent: it would remain if all other nodes were well, so waiting doesn't help.
    """

    kind: str
    text: str
    is_permanent: bool = False


class Look(NamedTuple):
    """One node's answers to ``/status``, ``/ranges``, ``/ring`` for each keyspace on the ring, and ``/stopping``."""

    status: Reply
    ranges: Reply
    rings: list[Reply]
    stopping: Collection[int] = ()


def take_look(ask: Callable[[str, object], Reply]) -> Look:
    """Fetch the reports; ``ask`` takes a path and a body. Those that change fastest come last."""
    keyspaces = ask("/overview", {"keyspaces": True})["keyspaces"]
    rings = [ask("/ring", {"keyspace": one["name"]}) for one in keyspaces if not one["has_leaders"]]
    ranges = ask("/ranges", {"sizes": False})
    status = ask("/status", None)
    return Look(status, ranges, rings, ask("/stopping", None)["nodes"])


class StopCheck:
    """Judges the stop of some members. A group in which all of them are down already loses nothing."""

    def __init__(self, nodes: Collection[int], first: Look, second: Look) -> None:
        self._nodes = set(nodes)
        self._first = first
        self._second = second
        self._members = {one["id"]: one for one in second.status["members"]}
        self._running = {id for id, one in self._members.items() if id in nodes and one["state"] == "UP"}

    def obstacles(self) -> list[Obstacle]:
        """Return all reasons not to stop the nodes; empty if it is safe."""
        on_ring = [found for ring in self._second.rings for found in self._check_ring(ring)]
        found = [*self._check_ranges(), *self._check_metadata(), *on_ring, *self._check_postgres()]
        return list(dict.fromkeys(found))

    def _fault_of(self, id: int) -> str:
        """Return why a member can't be relied on; empty if it can."""
        member = self._members.get(id)
        if member is None or member["state"] != "UP":
            return "is down"
        if id in self._second.stopping:
            return "is stopping"
        if self._second.ranges["nodes"].get(str(id), {}).get("has_answered") is False:
            return "doesn't answer"
        return "is read-only" if member.get("is_read_only") else ""

    def _check_quorum(
        self, kind: str, loss: str, group: Collection[int], needed: int, behind: Collection[int] = ()
    ) -> Iterator[Obstacle]:
        """Yield obstacles, whose texts begin with ``loss``, unless enough fit members of the group remain."""
        if self._running.isdisjoint(group):
            return
        left = sorted(set(group) - self._nodes)
        faults = {id: self._fault_of(id) or ("is behind" if id in behind else "") for id in left}
        causes = [f"node {id} {fault}" for id, fault in faults.items() if fault]
        if len(left) < needed:
            yield Obstacle(
                kind, f"{loss}: it needs {needed} of {len(group)}, and would keep {len(left)}", True
            )
        if causes and len(left) - len(causes) < needed:
            yield Obstacle(kind, f"{loss}: {', '.join(causes)}")

    def _check_ranges(self) -> Iterator[Obstacle]:
        earlier = {one["id"]: _leader_applied(one) for one in self._first.ranges["ranges"]}
        counts = Counter(
            (one["keyspace"], found)
            for one in self._second.ranges["ranges"]
            for found in dict.fromkeys(self._check_range(one, earlier.get(one["id"])))
        )
        for (keyspace, found), count in counts.items():
            which = "a range" if count == 1 else f"each of {count} ranges"
            yield found._replace(text=f"{which} of keyspace {keyspace} {found.text}")

    def _check_range(self, range_: Reply, earlier_applied: int | None) -> Iterator[Obstacle]:
        holders, target = [one["node"] for one in range_["copies"]], range_["moves_to"]
        if self._running.isdisjoint(holders):
            return
        applied = _leader_applied(range_)
        if applied is None:
            yield Obstacle("ranges", f"has no leader: {range_['why_not_led']}")
            return
        voters = range_["voters"]
        in_sync = {
            one["node"]
            for one in range_["copies"]
            if one["has_leader"] and (one["applied"] or 0) >= (earlier_applied or applied)
        }
        loss, behind = "would lose its majority", set(voters) - in_sync
        for found in self._check_quorum("ranges", loss, voters, quorum(len(voters)), behind):
            yield found._replace(is_permanent=found.is_permanent and not target)
        if target:
            yield from self._check_quorum(
                "ranges", f"{loss} after its move", target, quorum(len(target)), behind
            )
            # A move adds its new voters before it removes the old ones.
            joining = [id for id in target if id in self._running and id not in voters]
            both = [*voters, *joining] if joining else []
            during = self._check_quorum("ranges", f"{loss} during its move", both, quorum(len(both)), behind)
            yield from (found._replace(is_permanent=False) for found in during)

    def _check_metadata(self) -> Iterator[Obstacle]:
        voters = [id for id, one in self._members.items() if one["is_voter"]]
        epoch = max(one["epoch"] or 0 for one in self._first.status["members"])
        behind = [id for id in voters if (self._members[id]["epoch"] or 0) < epoch]
        # The log moves its voters by itself, so with enough other machines it may yet get rid of the obstacle.
        machines = {one["host"] for id, one in self._members.items() if id not in self._nodes}
        may_grow = len(voters) < 3 and len(machines) >= 2
        loss = "the metadata log would lose its majority"
        for found in self._check_quorum("metadata", loss, voters, quorum(len(voters)), behind):
            yield found._replace(is_permanent=found.is_permanent and not may_grow)
        # A node that is cut off takes all others for down, and would let any of them stop.
        if sum(self._members[id]["state"] == "UP" for id in voters) < quorum(len(voters)):
            yield Obstacle(
                "metadata", "the node that was asked reaches no majority of the metadata log's voters"
            )
        elif not self._second.status["leader"]:
            yield Obstacle("metadata", "the metadata log has no leader")
        elif any(one["is_this_node"] and (one["epoch"] or 0) < epoch for one in self._members.values()):
            # Its reports may lack keyspaces and ranges.
            yield Obstacle("metadata", "the node that was asked is behind the metadata log")

    def _check_ring(self, ring: Reply) -> Iterator[Obstacle]:
        name, move = ring["keyspace"], self._second.status["move"]
        if move is not None and move["keyspace"] in (None, name) and self._running:
            yield Obstacle("ring", "rows are moving between nodes; see ouro operations")
            return
        factors = {
            place: copies(str(text)) for place, text in ring["replication"].items() if place != "class"
        }
        loss = f"keyspace {name} would lose"
        for group in dict.fromkeys(
            frozenset([one["primary"], *one["secondaries"]]) for one in ring["ranges"]
        ):
            yield from self._check_quorum("ring", f"{loss} QUORUM", group, quorum(sum(factors.values())))
            for dc, factor in factors.items():
                # With fewer replicas no node of that data centre could ever stop.
                if len(factors) > 1 and quorum(factor) < factor:
                    local = [id for id in group if self._members.get(id, {}).get("dc") == dc]
                    yield from self._check_quorum(
                        "ring", f"{loss} LOCAL_QUORUM in {dc}", local, quorum(factor)
                    )

    def _check_postgres(self) -> Iterator[Obstacle]:
        postgres = self._second.status.get("postgres", {"candidates": []})
        others = [one for one in postgres["candidates"] if one["id"] not in self._nodes]
        fit = {one["state"] for one in others if not one["problem"] and not self._fault_of(one["id"])}
        if "serving" in fit or self._running.isdisjoint(one["id"] for one in postgres["candidates"]):
            return
        if not others:
            yield Obstacle("postgres", "PostgreSQL would stop: no other node has --postgres", True)
        else:
            yield Obstacle("postgres", "PostgreSQL would stop: no other node serves it; see ouro servers")


def _leader_applied(range_: Reply) -> int | None:
    return next((one["applied"] for one in range_["copies"] if one["node"] == range_["leader"]), None)
