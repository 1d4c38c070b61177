"""The tables of ``system_schema`` follow each change, and the work for one doesn't grow with the schema."""

from __future__ import annotations

import random
import sys

import pytest
from tests.harness.virtual_ring import Ring

from ourodb.base import limits
from ourodb.cql.schema.difference import difference
from ourodb.cql.schema.virtual import NodeState, rows
from ourodb.query.session.virtual_tables import OF_TABLES

KEYSPACE = "CREATE KEYSPACE {k} WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': 1}}"
TABLE = "CREATE TABLE {k}.{a} (id int PRIMARY KEY, v int, w int)"
VIEW = "CREATE MATERIALIZED VIEW {k}.{a} AS SELECT id FROM {k}.{b} WHERE id IS NOT NULL PRIMARY KEY (id)"
CHANGES = [
    *[KEYSPACE, TABLE, VIEW, "DROP TABLE {k}.{a}", "DROP MATERIALIZED VIEW {k}.{a}"] * 4,
    "DROP KEYSPACE {k}",
    "ALTER KEYSPACE {k} WITH durable_writes = false",
    "ALTER TABLE {k}.{a} DROP w",
    "ALTER TABLE {k}.{a} WITH comment = '{b}'",
    "CREATE INDEX {a} ON {k}.{b} (v)",
    "DROP INDEX {k}.{a}",
    "CREATE TYPE {k}.{a} (x int)",
    "DROP TYPE {k}.{a}",
]


def test_a_difference_goes_by_identity():
    draw, things = random.Random(1), [[] for _ in range(6)]
    for _ in range(500):
        before, after = (draw.sample(things, draw.randrange(7)) for _ in range(2))
        for found, (one, other) in zip(
            difference(before, after), [(before, after), (after, before)], strict=True
        ):
            assert list(map(id, found)) == [id(each) for each in one if id(each) not in map(id, other)]


@pytest.mark.slow
def test_rows_are_those_of_the_whole_schema_however_many_changes_a_read_has_missed():
    ring, draw, filled = Ring(1), random.Random(7), set()
    node = ring.node(0)
    for _ in range(30):
        for change in draw.choices(CHANGES, k=draw.choice([1, 5, 60])):
            names = draw.sample(["t", "tt", "u"], 2)
            ring.run(0, change.format(k=draw.choice(["k", "kk"]), a=names[0], b=names[1]))
        schema = node.view.schema
        for table in schema.keyspaces["system_schema"].tables.values():
            made = rows(table, schema, NodeState(*node.infos()))
            found = ring.done(0, f"SELECT * FROM system_schema.{table.name}").rows
            assert {*map(tuple, found)} == {tuple(map(row.get, table.columns)) for row in made}
            filled |= {table.name} if found else set()
    assert filled >= {"views", "indexes", "types", "dropped_columns"}


@pytest.mark.slow
@pytest.mark.parametrize("consistency", ["eventual", "global"])
def test_a_change_and_its_look_up_call_no_function_for_each_table(consistency):
    ring, calls = Ring(1), []

    def count(frame, event, argument):
        calls[-1] += event == "call"

    for number in range(130):
        calls.append(0)
        sys.setprofile(count if number % 120 < 10 else None)
        try:
            ring.done(0, KEYSPACE.format(k=f"k{number}") + f" AND consistency = '{consistency}'")
            ring.done(0, TABLE.format(k=f"k{number}", a="t"))
            ring.done(0, f"SELECT * FROM system_schema.columns WHERE keyspace_name = 'k{number}'")
        finally:
            sys.setprofile(None)
    assert min(calls[120:]) - min(calls[:10]) < 120


def test_a_paused_read_keeps_its_schema_while_another_catches_up():
    ring = Ring(1)
    ring.set_up(TABLE.format(k="ks", a="t"), factor=1)
    query = "SELECT * FROM system_schema.columns"
    count = len(ring.done(0, query).rows)
    virtual = ring.node(0).processor._reads._virtual
    paused = virtual.rows_of(virtual.schema.table("system_schema", "columns"), 0)
    ring.done(0, "DROP TABLE ks.t")
    assert len(ring.done(0, query).rows) == count - 3
    assert len(list(paused.scan(0, pause_every=0))) == count


@pytest.mark.slow
def test_a_node_that_jumps_to_namesakes_is_as_one_that_followed_each_change():
    ring = Ring(3)
    kinds = {"a": ("global", "global"), "b": ("global", "eventual"), "c": ("eventual", "global")}

    def create(life):
        for name, kind in kinds.items():
            table, view = ("t", "u") if life else ("u", "t")
            ring.done(0, f"DROP KEYSPACE IF EXISTS {name}")
            ring.done(0, KEYSPACE.format(k=name).replace("1", "3") + f" AND consistency = '{kind[life]}'")
            ring.done(0, TABLE.format(k=name, a=table) + " WITH cdc = true")
            ring.done(0, VIEW.format(k=name, a=view, b=table))

    def state(index):
        node = ring.node(index)
        uses = {
            table.incarnation: (use.purge_mode, use.past and use.past.schema_us, use.changes is None)
            for table, use in node.rows.registered()
        }
        return uses, [ring.done(index, f"SELECT * FROM system_schema.{name}").rows for name in OF_TABLES]

    create(0)
    assert state(2) == state(0)
    paths = [(0, 2), (2, 0), (1, 2), (2, 1)]
    ring.world.network.cut(paths)
    ring.run_for(15)
    create(1)
    for number in range(7 * limits.METADATA_ENTRIES_PER_SNAPSHOT):
        ring.done(0, f"ALTER TABLE b.t WITH comment = '{number}'")
    assert ring.node(2).view.schema.table("a", "t").view_of
    ring.world.network.heal(paths)
    ring.run_for(20)
    assert state(2) == state(0)
    for name in kinds:
        ring.done(2, f"INSERT INTO {name}.t (id) VALUES (1)")
        assert len(ring.done(2, f"SELECT * FROM {name}.u").rows) == 1
