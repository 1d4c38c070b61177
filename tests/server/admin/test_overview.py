"""What the page is told: who has which keys, how large tables are, how much there is to do.

If this fails, the page sends people who look for a row, or for the busiest node, to the wrong one.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import pytest

from ourodb import __version__, is_compiled
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.server.admin import bodies, last_hour, vitals
from ourodb.server.admin.overview import Overview
from ourodb.server.admin.status import status_report
from ourodb.sim.client import CqlClient
from ourodb.sim.ouro import build_unwatched, nodes
from ourodb.sim.tasks import Promise
from ourodb.sim.workloads.stage import Reply, Script
from ourodb.sim.world import World

pytestmark = pytest.mark.slow

ROWS = 300
KEYSPACES = {
    "ring": "{'class': 'SimpleStrategy', 'replication_factor': 2}",
    "led": "{'class': 'SimpleStrategy', 'replication_factor': 3} AND consistency = 'global'",
    "ordered": "{'class': 'SimpleStrategy', 'replication_factor': 3} AND consistency = 'global'"
    " AND sharding = {'by': 'key', 'key': 'int', 'at': [100, 200]}",
}


class Cluster(NamedTuple):
    """Five simulated nodes; ``client`` speaks with the first alone."""

    world: World
    client: CqlClient
    first: Member

    def execute(self, statement: str) -> None:
        def asking(promise: Promise[Reply]) -> Script[Reply]:
            return (yield promise)

        assert self.world.carry_out(asking(self.client.execute(statement)), 60).error is None


@pytest.fixture(scope="module")
def cluster() -> Cluster:
    world = World(7)
    machines = world.add_machines(5, build_unwatched, racks=3)
    world.start(machines)
    client = CqlClient(world, machines[:1], moves=False)
    first = next(node for node in nodes(world).values() if node.peer == machines[0].address)
    cluster = Cluster(world, client, first)
    for name, replication in KEYSPACES.items():
        cluster.execute(f"CREATE KEYSPACE {name} WITH replication = {replication}")
        cluster.execute(f"CREATE TABLE {name}.rows (id int PRIMARY KEY, text text)")
        for number in range(ROWS):
            cluster.execute(f"INSERT INTO {name}.rows (id, text) VALUES ({number}, 'some text')")
    return cluster


@pytest.mark.smoke
@pytest.mark.parametrize("keyspace", KEYSPACES)
def test_a_key_is_where_the_ring_shows_it(cluster: Cluster, keyspace: str) -> None:
    """And those nodes have it that the node itself would ask."""
    node = cluster.first
    overview = Overview(node)
    ranges = overview.report(bodies.Extras(keyspace=keyspace))["ranges"]
    assert sum(one["share"] for one in ranges) == pytest.approx(1, abs=1e-4)
    table = node.view.schema.keyspaces[keyspace].tables["rows"]
    for number in range(0, ROWS, 7):
        key = overview.report(bodies.Extras(keyspace=keyspace, table="rows", key=str(number)))["key"]
        shown = next(one for one in ranges if (key["at"] - one["at"]) % 1 < one["share"])
        position = node.rows.of(table).keys.position([number.to_bytes(4, "big")])
        placement = node.view.placements(node.view.schema.keyspaces[keyspace])[0]
        assert key["nodes"] == shown["nodes"] == placement.replicas_of(position).nodes


@pytest.mark.parametrize("keyspace", KEYSPACES)
def test_sizes_are_about_right(cluster: Cluster, keyspace: str) -> None:
    overview = Overview(cluster.first)
    overview.report(bodies.Extras(keyspaces=True))
    cluster.world.run_for(1)
    told: list[dict[str, Any]] = overview.report(bodies.Extras(keyspaces=True))["keyspaces"]
    keys, size = next(one for one in told if one["name"] == keyspace)["tables"][0]["size"]
    assert ROWS / 2 < keys < ROWS * 2
    assert keys * len("some text") < size < keys * 200


def test_all_hear_who_has_much_to_do(cluster: Cluster) -> None:
    last = Overview(list(nodes(cluster.world).values())[-1])

    def rates() -> dict[int, int]:
        return {node["id"]: node["requests_per_s"] for node in last.report(bodies.Extras())["nodes"]}

    me = cluster.first.peers.me
    for _ in range(3):
        for number in range(200):
            cluster.execute(f"SELECT * FROM ring.rows WHERE id = {number}")
        cluster.world.run_for(0.5)
    busy = rates()
    assert busy[me] > 0
    assert sum(busy.values()) == busy[me]
    cluster.world.run_for(60)
    assert set(rates().values()) == {0}


def test_the_last_hour_is_kept_while_nobody_looks(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(last_hour, "HOUR_MS", 3 * last_hour.POINT_MS)
    # A PREPARE counts as a request, too.
    for number in range(15):
        cluster.execute(f"SELECT * FROM ring.rows WHERE id = {number}")
    cluster.world.run_for(20)
    other = next(node for node in nodes(cluster.world).values() if node is not cluster.first)
    overviews = [Overview(node) for node in (cluster.first, other)]
    for _ in range(20):
        for number in range(15):
            cluster.execute(f"SELECT * FROM ring.rows WHERE id = {number}")
        cluster.world.run_for(1)
    cluster.world.run_for(45)

    (busy, idle), (heard, _) = [
        one.report(bodies.Extras(last_hour=True))["last_hour"]["points"] for one in overviews
    ]
    assert busy["ago_s"] - idle["ago_s"] == 30
    assert busy["node_requests_per_s"] == busy["ring_requests_per_s"] == 300 / 30
    assert 0 < busy["ring_mean_ms"] < busy["node_p99_ms"]
    assert (idle["ring_requests_per_s"], idle["ring_mean_ms"], idle["node_p99_ms"]) == (0, None, None)
    assert (heard["node_requests_per_s"], heard["node_p99_ms"]) == (0, None)
    for name in ("ring_requests_per_s", "ring_mean_ms"):
        assert heard[name] == pytest.approx(busy[name], rel=0.3)

    cluster.world.run_for(60)
    points = overviews[0].report(bodies.Extras(last_hour=True))["last_hour"]["points"]
    assert [point["node_requests_per_s"] for point in points] == [0, 0, 0]


def test_all_hear_of_disk_and_memory_but_not_of_each_change(cluster: Cluster) -> None:
    """The other nodes here tell nothing."""
    first, gib = cluster.first, 1 << 30
    other = next(node for node in nodes(cluster.world).values() if node is not first)

    def heard(disk_free_bytes: int, memory_bytes: int | None) -> tuple[Any, ...]:
        vitals.tell(first, disk_free_bytes, memory_bytes)
        cluster.world.run_for(5)
        members = {
            member["id"]: (member["version"], member["disk_free_bytes"], member["memory_bytes"])
            for member in status_report(other)["members"]
        }
        told = members.pop(first.peers.me)
        assert set(members.values()) == {(None, None, None)}
        return told

    assert heard(100 * gib, None) == (__version__, 100 * gib, None)
    assert heard(99 * gib, gib) == (__version__, 100 * gib, gib)
    assert heard(98 * gib, gib + gib // 10) == (__version__, 98 * gib, gib)
    assert heard(0, 2 * gib) == (__version__, 0, 2 * gib)
    assert heard(4096, 2 * gib) == (__version__, 0, 2 * gib)
    for member in status_report(other)["members"]:
        assert member["is_compiled"] is (is_compiled() if member["id"] == first.peers.me else None)


def test_a_key_that_is_none_is_explained(cluster: Cluster) -> None:
    overview = Overview(cluster.first)
    for asked, reason in (
        ({"keyspace": "nowhere"}, "no keyspace"),
        ({"keyspace": "ring", "table": "none"}, "no table"),
        ({"keyspace": "ring", "table": "rows", "key": "seven"}, "int from 'seven'"),
        ({"keyspace": "ring", "table": "rows", "key": ["1", "2"]}, "partition key"),
    ):
        with pytest.raises(InvalidRequest, match=reason):
            overview.report(bodies.Extras(**asked))
