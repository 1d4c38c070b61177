"""PostgreSQL's ranges spread over racks. If these fail, the loss of one zone of three stops the database."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest
from msgspec import structs
from tests.cluster.metadata.changes import founded, grown, moved, newcomer, schema_change, with_leaders
from tests.harness.seated import Seated, key
from tests.harness.virtual_ring import Doorkeeper

from ourodb.base.time_slices import Slicer
from ourodb.cluster.gossip.features import NEWEST
from ourodb.cluster.metadata import commands
from ourodb.cluster.metadata.range_placement import RangePlacer
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.changes import DropKeyspace
from ourodb.server.admin.health import problems
from ourodb.server.admin.zones import warnings_of_zones
from ourodb.storage.records.pieces import position_of

RANGES = 12


def cluster_in(racks: str, *, cores: int = 1) -> ClusterView:
    """A machine joins each of these racks in turn, and the ranges move after each of its cores."""
    first, *others = (
        structs.replace(newcomer(machine * cores + core + 1, rack=rack, knows=NEWEST), host=f"h{machine}")
        for machine, rack in enumerate(racks)
        for core in range(cores)
    )
    view = grown(founded(first), commands.TakeSeat(1, 0, 0, 1))
    view = grown(view, *(commands.SplitRange(n, position_of(key(n))) for n in range(1, RANGES)))
    for member in others:
        view = moved(grown(view, commands.AddMember(member)))
    return view


def racks_of(view: ClusterView) -> set[str]:
    return {"".join(sorted(view.members[node].rack for node in one.nodes)) for one in view.ranges.values()}


class Leader:
    """A metadata leader whose commands are applied at once."""

    def __init__(self, view: ClusterView) -> None:
        self.view, self.is_leader, self.is_live = view, True, lambda node: True
        self.passes: list = []
        slicer = Slicer(SimpleNamespace(monotonic_ns=lambda: 0), SimpleNamespace(soon=self.passes.append))
        self.placer = RangePlacer(self, self, slicer)

    def submit_command(self, command, done, *, spreads) -> None:
        self.view = grown(self.view, command)
        done(None)

    def settle(self, *first: commands.Command) -> ClusterView:
        self.view = grown(self.view, *first)
        self.placer.tick(0)
        while self.passes:
            self.passes.pop()()
            self.placer.tick(0)
        moving = [one for one in self.view.ranges.values() if one.target_replicas]
        placed = [commands.RangePlaced(one.id, one.target_replicas, one.generation) for one in moving]
        return self.settle(*placed) if placed else self.view


@pytest.mark.parametrize("machines", range(4, 10))
def test_machines_join_in_any_order_and_one_goes(machines: int) -> None:
    for seed in range(4):
        random = Random(10 * machines + seed)
        racks = "".join(random.sample([*"aabc", *random.choices("aabc", k=machines - 4)], machines))
        view = cluster_in(racks, cores=1 + seed % 2)
        assert racks_of(view) == {"abc"}, racks
        *_, gone = (member for member in view.members.values() if member.rack == "a")
        successor = newcomer(99, rack="a", knows=NEWEST, replaces=gone.id)
        for command in (commands.Leave(gone.host_id), commands.AddMember(successor)):
            after = moved(grown(view, command, commands.BeginMove()))
            assert racks_of(after) == {"abc"}, racks
            assert not any(gone.id in one.nodes for one in after.ranges.values())


def test_ranges_that_an_earlier_release_has_left_in_one_rack_spread() -> None:
    view = cluster_in("aaabbc")
    for number in view.ranges:
        view = grown(view, commands.PlaceRanges(((number, (1, 2, 3)),)))
        view = grown(view, commands.RangePlaced(number, (1, 2, 3), view.ranges[number].generation))
    assert "rack a of dc1 holds the majority" in warnings_of_zones(view)[0][0]
    spread = Leader(view).settle()
    assert racks_of(spread) == {"abc"}
    assert warnings_of_zones(spread)[0] == []


def test_a_range_that_has_followed_its_crowded_neighbour_for_a_merge_spreads_again() -> None:
    view = grown(cluster_in("abca"), commands.PlaceRanges(((1, (1, 2, 4)),)))
    leader = Leader(grown(view, commands.RangePlaced(1, (1, 2, 4), view.ranges[1].generation)))
    leader.placer.tick(0)
    assert racks_of(leader.settle(commands.PlaceRanges(((2, (1, 2, 4)),)))) == {"abc"}


def test_ranges_that_replace_as_many_others_spread() -> None:
    leader, create = Leader(cluster_in("aaaabc")), schema_change(with_leaders("bank"))
    leader.settle(create)
    assert racks_of(leader.settle(schema_change(DropKeyspace("bank")), create)) == {"abc"}


def test_the_warnings_name_the_zone_and_need_three() -> None:
    view = Leader(cluster_in("abca")).settle()
    ranges = {**view.ranges, 1: structs.replace(view.ranges[1], nodes=(1, 2, 4))}
    of_ranges, of_voters = warnings_of_zones(replace(view, ranges=ranges, voters=(1, 3, 4)))[0]
    assert of_ranges == (
        "keyspace system-postgres: rack a of dc1 holds the majority of 1 of 12 ranges, which would stop without that"
        " zone"
    )
    assert of_voters.startswith("rack a of dc1 holds the majority of the voters")
    centers = {node: replace(one, data_center=one.rack, rack="r") for node, one in view.members.items()}
    assert "data centre a holds" in warnings_of_zones(replace(view, ranges=ranges, members=centers))[0][0]
    assert warnings_of_zones(replace(cluster_in("abab"), voters=(1, 2, 3)))[0] == []


@pytest.mark.slow
def test_a_new_server_commits_without_the_zone_that_has_most_nodes() -> None:
    ring = Seated(5, splits=[key(2), key(4)])
    ring.connect().commit({key(n): b"before" for n in (1, 3, 5)})
    added = ring.world.add_machines(2, lambda machine, ports: Doorkeeper(ring, machine, ports))
    added[0].rack, added[1].rack = "rack2", "rack3"

    def warns() -> bool:
        return "holds the majority" in str(problems(ring.node(0), [], []))

    ring.world.start(added)
    ring.until(warns)
    ring.until(lambda: not warns() and ring.is_whole())
    ring.world.run_for(3)
    for machine in ring.machines[:5]:
        machine.lose_power()
    ring.world.run_for(5)
    ring.take_seat(5)
    client = ring.connect()
    client.commit({key(n): b"after" for n in (1, 5)})
    assert client.get(key(1), key(3), key(5)) == [b"after", b"before", b"after"]


def test_a_plan_for_many_ranges_takes_several_passes_and_follows_a_change_between_them() -> None:
    splits = [commands.SplitRange(n, position_of(key(n))) for n in range(RANGES, 400)]
    joined = commands.AddMember(newcomer(4, rack="a", knows=NEWEST))
    leader = Leader(grown(cluster_in("abc"), *splits, joined))
    before = leader.view
    leader.placer.tick(0)
    assert (leader.view is before, len(leader.passes), leader.placer.is_needed) == (True, 1, True)
    leader.placer._is_live = lambda node: node != 4
    assert leader.settle().ranges == before.ranges
    leader.placer._is_live = leader.is_live
    assert sum(4 in one.nodes for one in leader.settle().ranges.values()) == 200
