"""Whole machines are replaced, removed and decommissioned, on virtual time and with production's timeouts.

If these fail, an operator who has lost a machine is left with a move that never ends or can't be cancelled, with two
replicas on one machine, or with advice that the cluster refuses.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import pytest

from ourodb.cluster.metadata.commands import PlaceRanges
from ourodb.cluster.metadata.healing import plan
from ourodb.cluster.metadata.snapshot import decode_view, encode_view
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.moves import MovedRange, Stage
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.replication.ranges import removal
from ourodb.replication.ring.hints import Hints
from ourodb.server.admin.health import problems
from ourodb.server.admin.operations import healing_report
from ourodb.sim.client import CqlClient
from ourodb.sim.ouro import OuroProgram, build_node
from ourodb.sim.workloads.machines.hosts import Host
from ourodb.sim.world import World

pytestmark = pytest.mark.slow

KEYS = range(40)
RING, LED = "ring", "led"


class Cluster:
    """Machines db1, db2 and so on, with a table in each of the given keyspaces. db1 never fails."""

    def __init__(
        self,
        cores: Sequence[int],
        keyspaces: Sequence[str] = (RING, LED),
        *,
        racks: str = "",
    ) -> None:
        self.world = world = World(1)
        self.hosts = []
        for number, first in enumerate(world.add_machines(len(cores), build_node), 1):
            host = Host(f"db{number}", f"10.1.0.{number}", racks[number - 1] if racks else "a")
            host.add(world, first)
            host.grow(world, cores[number - 1])
            self.hosts.append(host)
        for process in world.machines:
            process.may_be_refused = True
        world.start(world.machines)
        self.client = CqlClient(world, world.machines[:1], moves=False)
        self.keyspaces, self.crowding = keyspaces, []
        for name in keyspaces:
            leaders = " AND consistency = 'global'" * (name == LED)
            self.run(
                f"CREATE KEYSPACE {name} WITH replication = {{'class': 'NetworkTopologyStrategy', 'dc1': 3}}{leaders}"
            )
            self.run(f"CREATE TABLE {name}.t (k int PRIMARY KEY, v int)")
        world.run_for(3)
        self.write(1)
        self.node.metadata.listen(self._look)

    @property
    def node(self) -> Member:
        return self.world.machines[0].program.member

    @property
    def view(self) -> ClusterView:
        return self.node.view

    def _look(self, view: ClusterView, _: object) -> None:
        assert decode_view(encode_view(view)).move == view.move
        sets = [one.final_replicas for one in view.ranges.values()]
        if RING in self.keyspaces:
            sets += [one.nodes for one in view.placements(view.schema.keyspaces[RING])[0].sets]
        self.crowding += [
            nodes for nodes in sets if len({view.members[id].host for id in nodes}) < len(nodes)
        ]

    def run(self, statement: str, level: int = Consistency.QUORUM, client: CqlClient | None = None) -> Any:
        promise = (client or self.client).execute(
            statement, consistency=level, is_prepared=False, timeout_s=30
        )
        self.until(lambda: promise.is_kept)
        assert promise.value.error is None
        return promise.value.rows

    def write(self, value: int) -> None:
        for name in self.keyspaces:
            for key in KEYS:
                self.run(f"INSERT INTO {name}.t (k, v) VALUES ({key}, {value})")

    def until(self, condition: Callable[[], bool], seconds: float = 100) -> None:
        assert self.world.run_until(condition, seconds), (self.view.ranges, self.view.operations)

    def switch_off(self, host: Host, *, for_good: bool = True) -> list[int]:
        ids = host.ids()
        for process in host.processes:
            self.world.remove(process) if for_good else process.lose_power()
        others = [one.program.node.peers.up for one in self.world.ready]
        self.until(lambda: not any(up.get(id) for up in others for id in ids))
        return ids

    def start(self, name: str, address: str, cores: int, **options: Any) -> Host:
        host = Host(name, address, "a")
        host.grow(self.world, cores)
        host.start(**options)
        return host

    def copying(self, successor: Host) -> list[int]:
        """Wait until a successor holds a range with leaders, and return its members."""
        self.until(lambda: len(successor.ids()) == len(successor.processes))
        ids = successor.ids()
        self.until(lambda: any({*ids} & {*one.nodes} for one in self.view.ranges.values()))
        return ids

    def ends_without(self, gone: Sequence[int]) -> None:
        self.until(
            lambda: not self.view.members.keys() & {*gone} and not self.view.move and not self.view.wishes
        )
        assert self.crowding == []
        for name in self.keyspaces:
            assert len(self.run(f"SELECT k FROM {name}.t")) == len(KEYS)

    def hosts_of_members(self) -> list[str]:
        return sorted(member.host for member in self.view.members.values())

    def advice(self, node: Member | None = None) -> str:
        node = node or self.node
        fates = [one["text"] for one in healing_report(node)["nodes"]]
        return " ".join(
            " ".join([*texts, remedy]) for texts, remedy in problems(node, [], [], of_down=fates) if texts
        )


@pytest.fixture
def refusals(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    found: list[str] = []
    on_refused = OuroProgram.on_refused
    monkeypatch.setattr(
        OuroProgram, "on_refused", lambda self, error: (found.append(str(error)), on_refused(self, error))
    )
    return found


@pytest.mark.parametrize(
    ("before", "after", "address", "options"),
    [
        (2, 2, "10.1.0.3", {"take_back": "on"}),
        (1, 3, "10.1.0.3", {"take_back": "on"}),
        (2, 1, "10.1.0.3", {"take_back": "on"}),
        (3, 2, "10.1.0.9", {"replace": "10.1.0.3"}),
    ],
)
def test_one_move_replaces_a_machine(before: int, after: int, address: str, options: dict[str, str]) -> None:
    cluster = Cluster([2, 1, before])
    gone = cluster.switch_off(cluster.hosts[2])
    cluster.start("new", address, after, **options)
    cluster.ends_without(gone)
    assert cluster.hosts_of_members() == ["db1", "db1", "db2", *["new"] * after]
    (operation,) = cluster.view.operations
    assert operation.is_done
    assert sorted(operation.missing) == sorted(gone)


def test_rows_that_only_a_sibling_had_are_given_up_only_by_force(refusals: list[str]) -> None:
    cluster = Cluster([1, 1, 2], [RING])
    cluster.run(
        "CREATE KEYSPACE lone WITH consistency = 'global'"
        " AND replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"
    )
    second = max(cluster.hosts[2].ids())
    cluster.world.run_for(3)
    cluster.node.metadata.submit_member(
        PlaceRanges(tuple((id, (second,)) for id in cluster.view.ranges)), lambda _: None
    )
    cluster.until(lambda: all(one.holders == (second,) for one in cluster.view.ranges.values()))
    gone = cluster.switch_off(cluster.hosts[2])
    cluster.start("new", "10.1.0.8", 1, replace="db9")
    cluster.start("new", "10.1.0.9", 2, replace=min(gone))
    cluster.until(lambda: len(refusals) == 3)
    assert sum("no node or machine db9" in text for text in refusals) == 1
    assert sum("only copies of some rows of keyspace lone" in text for text in refusals) == 2
    cluster.start("new", "10.1.0.10", 2, replace="db3", force="on")
    cluster.until(lambda: any(one.is_done for one in cluster.view.operations))
    assert any(one.forced for one in cluster.view.ranges.values())


def test_a_machine_with_nothing_to_take_back_simply_joins() -> None:
    cluster = Cluster([1, 1, 1])
    added = cluster.start("db4", "10.1.0.4", 3, take_back="on")
    cluster.until(lambda: len(added.ids()) == 3)
    cluster.ends_without([])
    assert cluster.hosts_of_members() == ["db1", "db2", "db3", "db4", "db4", "db4"]


def test_processes_that_are_started_by_hand_each_name_their_own_member() -> None:
    cluster = Cluster([1, 1, 2])
    gone = cluster.switch_off(cluster.hosts[2])
    for number, node in enumerate(gone):
        process = cluster.start("new", f"10.1.1.{number}", 1, replace=node)
        cluster.until(lambda process=process: bool(process.ids()))
    cluster.ends_without(gone)
    assert cluster.hosts_of_members() == ["db1", "db2", "new", "new"]


@pytest.mark.parametrize("way", ["cancel", "remove", "death"])
def test_a_replacement_can_be_ended_and_another_can_follow(way: str) -> None:
    cluster = Cluster([2, 1, 2], [LED])
    gone = cluster.switch_off(cluster.hosts[2])
    first = cluster.start("new", "10.1.0.3", 2, take_back="on")
    newcomers, outcomes = cluster.copying(first), []
    assert "machine new is replacing it" in cluster.advice()
    assert "ouro remove" not in cluster.advice()
    if way == "death":
        cluster.switch_off(first)
    elif way == "remove":
        cluster.node.send_away(*newcomers, is_dead=True, done=outcomes.append)
    else:
        removal.cancel(cluster.node.metadata, gone, outcomes.append)
    cluster.ends_without(newcomers)
    assert not any(isinstance(outcome, Exception) for outcome in outcomes)
    assert {*gone} < {*cluster.view.members}
    if way != "death":
        cluster.switch_off(first)
    cluster.start("newer", "10.1.0.3", 2, take_back="on")
    cluster.ends_without(gone)
    cluster.until(lambda: all(len(one.nodes) == 3 for one in cluster.view.ranges.values()))


@pytest.mark.parametrize("cores", [1, 2])
def test_a_successor_follows_at_once_on_one_that_has_lost_its_disk(cores: int) -> None:
    cluster = Cluster([1, 1, cores], [LED])
    gone = cluster.switch_off(cluster.hosts[2])
    first = cluster.start("new", "10.1.0.3", cores, take_back="on")
    newcomers = cluster.copying(first)
    cluster.switch_off(first)
    cluster.start("newer", "10.1.0.3", cores, take_back="on")
    cluster.ends_without([*gone, *newcomers])
    assert cluster.hosts_of_members() == ["db1", "db2", *["newer"] * cores]


@pytest.mark.parametrize("name", ["new", 4])
def test_a_successor_waits_for_the_end_of_the_move_in_which_its_machine_has_died(name: str | int) -> None:
    cluster = Cluster([1, 1, 1], [LED])
    gone = cluster.switch_off(cluster.hosts[2])
    first = cluster.start("new", "10.1.0.9", 1, replace="db3")
    cluster.until(lambda: cluster.view.move is not None and cluster.view.move.stage is not Stage.COPYING)
    cluster.world.remove(first.processes[0])
    cluster.start("newer", "10.1.0.10", 1, replace=name)
    cluster.ends_without([*gone, 4])
    assert cluster.hosts_of_members() == ["db1", "db2", "newer"]


@pytest.mark.parametrize("group", ["log", "range"])
def test_a_successor_that_dies_with_a_new_vote_stops_nothing(group: str) -> None:
    cluster = Cluster([1, 1, 1], [LED])
    gone = cluster.switch_off(cluster.hosts[2])
    first = cluster.start("new", "10.1.0.9", 1, replace="db3")
    survivors = [process.program.member for process in cluster.world.machines[:2]]

    def voters() -> list[int]:
        if group == "log":
            return [id for node in survivors for id in node.metadata.voters]
        return [id for node in survivors for one in node.range_store.replicas.values() for id in one.voters]

    cluster.until(lambda: 4 in voters())
    cluster.switch_off(first)
    cluster.ends_without([4])
    cluster.start("newer", "10.1.0.10", 1, replace="db3")
    cluster.ends_without(gone)


def test_three_machines_wait_for_a_replacement_unless_the_operator_insists() -> None:
    cluster = Cluster([2, 2, 2])
    with pytest.raises(InvalidRequest, match=r"3 copies, and 2 machines; let another machine join first"):
        cluster.node.send_away(*cluster.hosts[1].ids(), is_dead=False)
    gone = cluster.switch_off(cluster.hosts[2])
    assert plan(cluster.view, gone, gone).nodes == ()
    assert f"`--replace {min(gone)}`" in cluster.advice()
    assert "ouro remove" not in cluster.advice()
    with pytest.raises(InvalidRequest, match="too few machines"):
        cluster.node.send_away(*gone, is_dead=True)
    cluster.copying(cluster.start("new", "10.1.0.9", 2, replace="db3"))
    cluster.node.send_away(*gone, is_dead=True, is_forced=True)
    cluster.until(lambda: cluster.hosts_of_members() == ["db1", "db1", "db2", "db2"])


@pytest.mark.parametrize("keyspaces", [(), (RING, LED)])
def test_a_machine_decommissions_itself(keyspaces: Sequence[str]) -> None:
    cluster = Cluster([1, 1, 1, 3], keyspaces)
    leaving = cluster.hosts[3]
    gone = leaving.ids()
    leaving.processes[0].program.member.send_away(*gone, is_dead=False)
    cluster.ends_without(gone)
    assert len(cluster.view.operations) == bool(keyspaces)


def test_a_machine_that_is_cut_off_advises_no_removal() -> None:
    cluster = Cluster([2, 2, 2])
    for host in cluster.hosts[1:]:
        cluster.switch_off(host, for_good=False)
    advice = cluster.advice()
    assert "may be the one that is cut off" in advice
    assert "ouro remove" not in advice
    assert "new replicas" not in advice


def test_a_decommission_that_needs_a_dead_machine_gives_way_to_its_replacement() -> None:
    """With two copies, a range that gave the leaving replica up would have only one."""
    cluster = Cluster([2, 1, 1], [])
    cluster.run(
        "CREATE KEYSPACE two WITH consistency = 'global'"
        " AND replication = {'class': 'SimpleStrategy', 'replication_factor': 2}"
    )
    cluster.run("CREATE TABLE two.t (k int PRIMARY KEY)")
    leaving, dead = cluster.hosts[1:]
    cluster.world.run_for(3)
    cluster.node.send_away(*leaving.ids(), is_dead=False)
    cluster.switch_off(dead, for_good=False)
    cluster.until(lambda: any(one.is_over for one in cluster.view.operations))
    assert not cluster.view.operations[0].is_done
    assert all(len(one.nodes) == 2 for one in cluster.view.ranges.values())
    assert cluster.crowding == []


def removal_beside_a_dead_machine(monkeypatch: pytest.MonkeyPatch) -> tuple[Cluster, Host]:
    """db3 and db4 share a zone, and die. Before that db3 and db1 alone took writes. db3 is removed, so db4 gains."""
    cluster = Cluster([1, 1, 2, 1], [RING], racks="abcc")
    # The replicas that stay have been compared, so that a replica without a record looks like an old copy.
    cluster.node.repairs.want()
    cluster.until(lambda: all(one.program.member.repairs.compared_s for one in cluster.world.machines))
    monkeypatch.setattr(Hints, "add", lambda *_, **__: True)
    _, second, third, fourth = cluster.hosts
    cluster.switch_off(second, for_good=False)
    cluster.write(2)
    second.processes[0].start()
    cluster.until(lambda: all(cluster.node.peers.up.values()))
    gone = cluster.switch_off(third)
    cluster.switch_off(fourth, for_good=False)
    assert cluster.node.send_away(*gone, is_dead=True) == []
    cluster.until(lambda: not cluster.view.members.keys() & {*gone})
    return cluster, fourth


def values_at(cluster: Cluster, host: Host) -> list[int]:
    """What a machine holds itself of the rows that it has gained or kept."""
    client = CqlClient(cluster.world, host.processes[:1], moves=False)
    rows = [cluster.run(f"SELECT v FROM ring.t WHERE k = {key}", Consistency.ONE, client) for key in KEYS]
    return [int.from_bytes(found[0][0], "big") if found else 0 for found in rows]


def test_a_dead_machine_that_gains_ranges_is_filled_when_it_returns(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, absent = removal_beside_a_dead_machine(monkeypatch)
    assert [(one.is_done, len(one.absent)) for one in cluster.view.operations] == [(False, 0), (True, 1)]
    absent.processes[0].start()
    cluster.world.run_for(90)
    assert [one.program.member.repairs.obstacle for one in cluster.world.machines] == [""] * 3
    assert values_at(cluster, absent) == [2] * len(KEYS)


@pytest.mark.parametrize("merges", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_a_quorum_with_the_returned_machine_has_every_write(
    monkeypatch: pytest.MonkeyPatch, merges: bool
) -> None:
    if not merges:
        monkeypatch.setattr(MovedRange, "has_absent_gainer", False)
    cluster, absent = removal_beside_a_dead_machine(monkeypatch)
    cluster.world.machines[0].lose_power()
    absent.processes[0].start()
    cluster.world.run_for(10)
    client = CqlClient(cluster.world, absent.processes, moves=False)
    values = {int.from_bytes(row[0], "big") for row in cluster.run("SELECT v FROM ring.t", client=client)}
    assert values == ({2} if merges else {1, 2})
