"""Nodes that disobey ``leaders`` or ``spans``. If these failed, the simulator would pass ranges in the wrong place."""

from __future__ import annotations

import pytest

from ourodb.cluster.metadata import range_placement
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.sites import Sites
from ourodb.cql.schema.model import GLOBAL, Rule
from ourodb.sim import pins
from ourodb.sim.ouro import build_node
from ourodb.sim.run import Plan, run

pytestmark = pytest.mark.slow

MISTAKES = {
    "reaches across the border": (range_placement, "missing_borders", lambda view: {}),
    "should have them in": (
        ClusterView,
        "rule_of",
        lambda view, one: Rule(view.schema.keyspaces[one.keyspace].replication),
    ),
    "should be led in": (Sites, "ranks", lambda sites, nodes, leaders: dict.fromkeys(nodes, 0)),
}


def problems(seed: int) -> list[str]:
    plan = Plan(
        seed,
        "set",
        nodes=5,
        data_centers=2,
        clients=1,
        consistency=GLOBAL,
        seconds=1,
        quiet_seconds=1,
        pins=2,
    )
    return run(plan, build_node).problems


@pytest.mark.parametrize("words", MISTAKES)
def test_a_range_in_the_wrong_place_is_found(words: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(pins, "OBEYED_SECONDS_MAX", 15)
        patch.setattr(*MISTAKES[words])
        seed = next(seed for seed in range(1, 21) if words in " ".join(problems(seed)))
    assert problems(seed) == []
