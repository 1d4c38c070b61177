"""Reports where ranges should be by their keyspace's ``leaders`` and ``spans``, and why they aren't there."""

from __future__ import annotations

from collections import Counter
from typing import Any

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.ranges import missing_borders
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.keyspaces import centers_with_replicas
from ourodb.node.member import Member


class Locations:
    """Compares ranges with their rules, by what one node knows at one moment."""

    def __init__(self, node: Member) -> None:
        self._view = view = node.view
        self._up = node.peers.up
        self._centers = {id: member.data_center for id, member in view.members.items()}
        self._nodes = Counter(self._centers.values())
        self._live = Counter(center for id, center in self._centers.items() if self._up.get(id))
        self._unsplit = missing_borders(view)

    def report(self, one: Range, leader: int | None) -> dict[str, Any] | None:
        """A range's rule and what it lacks of it; None if its keyspace has neither option.

        Args:
            leader: None or 0 if none is known.
        """
        keyspace = self._view.schema.keyspaces.get(one.keyspace)
        if keyspace is None or not keyspace.is_pinned:
            return None
        replication, leaders = keyspace.rule_at(one.start)
        replicas = centers_with_replicas(replication)
        unmet = self._of_replicas(one, replicas)
        if leaders:
            unmet += self._of_leader(one, leaders[0], NodeId(leader or 0))
        if one.id in self._unsplit:
            is_full = len(self._view.ranges) >= limits.RANGES_MAX
            why = f": the cluster can't have more than {limits.RANGES_MAX} ranges" if is_full else " yet"
            unmet.append(f"not split at the border of a span{why}")
        return {"replicas": replicas, "leaders": list(leaders), "unmet": unmet}

    def _of_replicas(self, one: Range, wanted: dict[str, int]) -> list[str]:
        held = Counter(self._centers.get(id, "") for id in one.nodes)
        found = []
        for center, count in wanted.items():
            lack = f"{held[center]} of {count} replicas in {center}"
            if self._nodes[center] < count:
                found.append(f"{lack}, which has too few nodes; let more join there, or ask for fewer")
            elif max(held[center], self._live[center]) < count:
                found.append(f"{lack}, where too few nodes are up; start them")
        if wanted and not found and dict(held) != wanted:
            found.append("replicas are still to move between data centres")
        return found

    def _of_leader(self, one: Range, center: str, leader: NodeId) -> list[str]:
        there = [id for id in one.nodes if self._centers.get(id) == center]
        if not there:
            return [f"no leader in {center}, which has no replica"]
        if not any(self._up.get(id) for id in there):
            return [f"no leader in {center}, whose replicas are down; the leaders return with them"]
        if leader and leader not in there:
            return [f"no leader in {center} until a replica there is healthy and has caught up"]
        return []


def locations_report(node: Member) -> list[dict[str, Any]]:
    """The keyspaces with either option: their preferred data centres, and how many spans they have."""
    return [
        {"keyspace": name, "leaders": list(keyspace.leaders), "spans": len(keyspace.spans)}
        for name, keyspace in node.view.schema.keyspaces.items()
        if keyspace.is_pinned
    ]


def warnings_of_locations(node: Member) -> list[str]:
    """Return a warning for each keyspace and each reason why its ranges aren't where it wants them."""
    locations, ranges = Locations(node), node.view.ranges.values()
    totals = Counter(one.keyspace for one in ranges)
    unmet = Counter(
        (one.keyspace, why)
        for one in ranges
        if (report := locations.report(one, node.range_store.leader_of(one.id)))
        for why in report["unmet"]
    )
    return [
        f"keyspace {name}: {count} of {totals[name]} ranges: {why}" for (name, why), count in unmet.items()
    ]
