"""Warns while the loss of one rack or data centre, of three or more, would stop ranges or the metadata log."""

from __future__ import annotations

from collections import Counter

from ourodb.cluster.metadata.ranges import crowded_ranges
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.failure_domains import failure_domains


def warnings_of_zones(view: ClusterView) -> tuple[list[str], str]:
    """Return a warning for each keyspace and each zone that holds a majority, one for the voters, and the remedy."""
    totals = Counter(one.keyspace for one in view.ranges.values())
    crowded = Counter((view.ranges[number].keyspace, zone) for number, zone in crowded_ranges(view).items())
    found = [
        f"keyspace {name}: {zone} holds the majority of {count} of {totals[name]} ranges, which would stop"
        " without that zone"
        for (name, zone), count in sorted(crowded.items())
    ]
    if zone := failure_domains(view.members.values()).with_majority(view.voters, may_span_centers=True):
        found.append(
            f"{zone} holds the majority of the voters: without that zone the schema couldn't change, and no"
            " PostgreSQL could start"
        )
    return found, (
        "The cluster spreads them by itself while the other zones have enough live nodes: start or add nodes there."
        " A replica that you have moved by hand goes back with `ouro move`."
    )
