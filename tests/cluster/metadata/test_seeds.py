"""Joining through host names. If this fails, containers form no cluster, or two."""

from __future__ import annotations

from uuid import UUID

import pytest
from tests.cluster.metadata.world import World, WorldNode

from ourodb.base import limits
from ourodb.cluster.metadata.join import JoinAttempt
from ourodb.cluster.metadata.messages import Join
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.seeds import Seeds
from ourodb.errors import OuroError

Names = dict[str, list[WorldNode]]


def join(node: WorldNode, names: Names, *, bootstraps: bool = False) -> list[ClusterView | OuroError]:
    outcome: list[ClusterView | OuroError] = []
    metadata = node.boot()
    seeds = Seeds(
        [(name, 7000) for name in names],
        node.member.peer,
        lambda seed: [one.address for one in names[seed[0]]],
    )
    found = (lambda: metadata.found("ring", node.member, UUID(int=47))) if bootstraps else None
    metadata.join(
        JoinAttempt(seeds, Join("ring", node.member), outcome.append, lambda text: None, found=found)
    )
    return outcome


def test_a_name_that_gains_addresses_one_by_one() -> None:
    world = World()
    founder, dead, new = (world.node() for _ in range(3))
    founder.found()
    names: Names = {"all": []}
    outcome = join(new, names)
    for node in new, dead, founder:
        world.run(2_000)
        assert not outcome
        names["all"].append(node)
    world.until(lambda: outcome)
    assert len(new.running.view.members) == 2


@pytest.mark.parametrize(("is_own", "cause"), [(True, "no node to join"), (False, "no address for db")])
def test_a_name_that_never_leads_to_another_node(is_own: bool, cause: str) -> None:
    world = World()
    node = world.node()
    outcome = join(node, {"db": [node] if is_own else []})
    world.until(lambda: outcome, 2 * limits.JOIN_MS_MAX)
    assert cause in str(outcome[0])


def test_a_refusal_counts_though_it_comes_after_the_next_request(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World()
    founder, far = world.node(), world.node()
    founder.found("another")
    monkeypatch.setattr(world, "draw", lambda least, greatest: limits.JOIN_RETRY_MS)
    outcome = join(far, {"db": [founder]})
    world.until(lambda: outcome)
    assert "called 'another'" in str(outcome[0])


@pytest.mark.parametrize("last", range(3))
def test_new_nodes_found_one_cluster_once_all_run(last: int) -> None:
    world = World()
    nodes = [world.node() for _ in range(3)]
    names = {name: [node] for name, node in zip("abc", nodes, strict=True)}
    outcomes = [join(node, names, bootstraps=True) for node in nodes if node is not nodes[last]]
    world.run(limits.JOIN_MS_MAX + 1_000)
    assert not any(outcomes)
    join(nodes[last], names, bootstraps=True)
    world.until(lambda: all(len(node.running.view.members) == 3 for node in nodes))
    assert nodes[0].running.me == 1


@pytest.mark.parametrize("third", ["silent", "unresolved", "leads to the first", "leads to the second"])
def test_two_empty_nodes_wait_for_the_one_with_the_cluster(third: str) -> None:
    world = World()
    first, second, member = (world.node() for _ in range(3))
    member.found()
    world.cut([member], [first, second])
    meanwhile = {
        "silent": [member],
        "unresolved": [],
        "leads to the first": [first],
        "leads to the second": [second],
    }
    names = {"a": [first], "b": [second], "c": meanwhile[third]}
    outcomes = [join(node, names, bootstraps=True) for node in (first, second)]
    world.run(10_000)
    assert not any(outcomes)
    world.heal()
    names["c"] = [member]
    world.until(lambda: all(outcomes))
    assert first.running.view.cluster_id == second.running.view.cluster_id == member.running.view.cluster_id
