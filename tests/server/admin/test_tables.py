"""What ``ouro tables`` is told. Wrong, and an operator looks for what fills his disk in the wrong table."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, NamedTuple

import pytest

from ourodb.base import limits
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member
from ourodb.server.admin import bodies
from ourodb.server.admin.overview import held_tokens
from ourodb.server.admin.tables import Tables, last_compared_s, named_tables
from ourodb.sim.client import CqlClient
from ourodb.sim.ouro import build_unwatched, nodes
from ourodb.sim.tasks import Promise
from ourodb.sim.workloads.stage import Reply, Script
from ourodb.sim.world import World
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.inventory import DataFile

pytestmark = pytest.mark.slow

ROWS = 400
KEYSPACES = {
    "ring": "{'class': 'SimpleStrategy', 'replication_factor': 2}",
    "led": "{'class': 'SimpleStrategy', 'replication_factor': 2} AND consistency = 'global'",
    "ordered": "{'class': 'SimpleStrategy', 'replication_factor': 2} AND consistency = 'global'"
    " AND sharding = {'by': 'key', 'key': 'int'}",
}


class Ring(NamedTuple):
    """Two simulated nodes, which have all rows, and one of them."""

    world: World
    node: Member

    def files(self) -> list[DataFile]:
        """One for all tables."""
        pairs = list(self.node.ports.store.scan(DATA, b"", b"\xff"))
        size = sum(len(key) + len(value) for key, value in pairs)
        return [DataFile(pairs[0][0], pairs[-1][0], size, len(pairs)), DataFile(bytes(4), b"\xff" * 4, 0, 0)]

    def ask(self, tables: Tables, **names: str) -> list[dict[str, Any]]:
        found: list[dict[str, Any] | OuroError] = []
        tables.report(bodies.Scope(**names), found.append)
        self.world.run_for(1)
        (answer,) = found
        if isinstance(answer, OuroError):
            raise answer
        told: list[dict[str, Any]] = answer["tables"]
        return told


@pytest.fixture(scope="module")
def ring() -> Ring:
    world = World(7)
    machines = world.add_machines(2, build_unwatched, racks=2)
    world.start(machines)
    client = CqlClient(world, machines[:1], moves=False)

    def execute(statement: str) -> None:
        def asking(promise: Promise[Reply]) -> Script[Reply]:
            return (yield promise)

        assert world.carry_out(asking(client.execute(statement)), 60).error is None

    for name, replication in KEYSPACES.items():
        execute(f"CREATE KEYSPACE {name} WITH replication = {replication}")
        execute(f"CREATE TABLE {name}.few (id int PRIMARY KEY)")
        execute(f"CREATE TABLE {name}.many (id int PRIMARY KEY, text text)")
        execute(f"INSERT INTO {name}.few (id) VALUES (1) USING TTL 86400")
        for number in range(ROWS):
            execute(f"INSERT INTO {name}.many (id, text) VALUES ({number}, 'some text')")
        for number in range(0, ROWS, 4):
            execute(f"DELETE text FROM {name}.many WHERE id = {number}")
    world.run_for(5)
    return Ring(world, next(node for node in nodes(world).values() if node.peer == machines[0].address))


@pytest.mark.parametrize("keys_max", [ROWS * 2, ROWS // 6])
@pytest.mark.parametrize("keyspace", KEYSPACES)
def test_tables_are_counted_or_estimated(
    ring: Ring, keyspace: str, keys_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "TABLES_KEYS_MIN", keys_max)
    monkeypatch.setattr(limits, "TABLES_KEYS_MAX", keys_max)
    many, few = ring.ask(Tables(ring.node, ring.files), keyspace=keyspace)
    assert (few["table"], few["rows"], few["rows_expiring"], few["is_counted"]) == ("few", 1, 1, True)
    assert many["table"] == "many"
    assert many["is_counted"] == (keys_max > ROWS)
    about = 0 if many["is_counted"] else 0.3
    assert many["rows"] == pytest.approx(ROWS, rel=about)
    assert many["tombstones"] == pytest.approx(ROWS / 4, rel=2 * about)
    assert many["rows_expiring"] == many["tombstones_due"] == 0
    assert 10 * ROWS < many["bytes"] < 100 * ROWS
    assert many["has_comparisons"] == (keyspace == "ring")


def test_the_oldest_comparison_of_any_part_counts(ring: Ring) -> None:
    keyspace = ring.node.view.schema.keyspaces["ring"]
    table, compared = keyspace.tables["many"], ring.node.rows.compared
    held, _ = held_tokens(ring.node, keyspace)
    compared.forget_table(table.incarnation)
    compared.note(table.incarnation, b"", b"\x80", 2_000)
    assert last_compared_s(ring.node, table, held) is None
    compared.note(table.incarnation, b"\x80", None, 1_000)
    assert last_compared_s(ring.node, table, held) == 1_000


def test_a_wrong_name_is_told_what_there_is(ring: Ring) -> None:
    tables = Tables(ring.node, ring.files)
    assert {one["keyspace"] for one in ring.ask(tables)} == set(KEYSPACES)
    with pytest.raises(InvalidRequest, match=r"no keyspace rnig; there are led, ordered, ring, system,"):
        ring.ask(tables, keyspace="rnig")
    with pytest.raises(InvalidRequest, match=r"no table ring\.man; in ring there are few, many$"):
        ring.ask(tables, keyspace="ring", table="man")


def test_of_thousands_of_names_those_nearby_are_told(ring: Ring) -> None:
    keyspace = ring.node.view.schema.keyspaces["ring"]
    named = {
        f"t{number:04}": replace(keyspace.tables["few"], name=f"t{number:04}") for number in range(2_000)
    }
    with pytest.raises(InvalidRequest, match=r"t0995, .*, t1003, t1004 and 1,990 more$"):
        named_tables({"ring": replace(keyspace, tables=named)}, bodies.Scope("ring", "t0999b"))
