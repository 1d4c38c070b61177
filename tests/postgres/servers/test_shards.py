"""Tables are split and placed from SQL, on three servers in three locations."""

from __future__ import annotations

from collections import Counter
from urllib.parse import urlsplit

import pytest
from tests.manual.pages import text_of
from tests.postgres.catalog.servers import open_store
from tests.postgres.rings import postgres_ring
from tests.postgres.tables.sessions import outcome, run

from ourodb.postgres.folder import SPACE
from ourodb.testing.process import until

SECOND = """replicas => '{"datacenter2": 1}'"""
THIRD = """replicas => '{"datacenter3": 1}'"""
REGIONS = "VALUES ('eu', 1), ('eu', 2), ('eu', 3), ('us', 1), ('us', 2), ('Zoo', 1)"


@pytest.fixture(scope="module")
def world(postgres_programs):
    with postgres_ring(nodes=3, dcs=3) as ring:
        yield ring


@pytest.fixture
def sessions(world, connect):
    with world.postgres_database() as url:
        name = urlsplit(url).path[1:]
        yield [connect(world.postgres_url(name, node=node)) for node in range(3)]


def places(session):
    query = "SELECT relation::text, first, before, replicas FROM ourodb.shards ORDER BY 1, 2 NULLS FIRST"
    return [(*row, "".join(center[-1] for center in replicas)) for *row, replicas in run(session, query)]


def test_the_manuals_people_lie_in_their_locations(world, sessions):
    a, b, _ = sessions
    example = text_of("docs/postgresql/shards.md").split("```")[-2].splitlines()[1:]
    assert [run(a, statement) for statement in example][-1] == [
        ("Amy", "Zoe"),
        ("Max", "Amy"),
        ("Zoe", "Max"),
    ]
    run(b, "TRUNCATE people_t_z; CREATE INDEX ON people_t_z (friend); INSERT INTO people VALUES ('Zoe')")
    run(b, "CREATE INDEX CONCURRENTLY ON people_i_s (friend)")
    assert [place[-1] for place in places(b)] == ["1", "2", "2", "3", "3"]
    world.split([0, 1], [2])
    run(a, "SET ourodb.use_cache = off")
    until(lambda: outcome(a, "UPDATE people SET friend = NULL WHERE name < 'T'") == 2)
    assert outcome(a, "SET statement_timeout = 1000; TABLE people_t_z") == "57014"


def test_rewrites_and_copies_inherit_borders_and_places(world, sessions, connect):
    a, b, c = sessions
    run(
        a,
        "CREATE EXTENSION ourodb; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 40)",
    )
    run(a, "SELECT ourodb.split('t', 30, '10')")
    run(b, f"SELECT ourodb.place('t', 20, 30, {SECOND})")
    expected = [
        ("t", None, "10", "123"),
        ("t", "10", "20", "123"),
        ("t", "20", "30", "2"),
        ("t", "30", None, "123"),
    ]
    for rewrite in (
        "ALTER TABLE t ALTER id TYPE bigint",
        "VACUUM FULL t",
    ):
        run(c, rewrite)
        until(lambda: places(c) == expected, lambda: str(places(c)))
    name = a.info.dbname
    for session in sessions:
        session.close()
    world.psql(f"CREATE DATABASE copy TEMPLATE {name}")
    copy = connect(world.postgres_url("copy"))
    until(lambda: places(copy) == expected, lambda: str(places(copy)))
    run(copy, "SELECT ourodb.place('t')")
    until(lambda: {place[-1] for place in places(copy)} == {"123"})
    assert run(copy, "SELECT count(*) FROM t") == [(40,)]


def test_a_new_table_keeps_its_place_through_its_migration_and_frees_it_at_a_rollback(world, sessions):
    def span_count():
        return sum(each["spans"] for each in world.nodes[0].status()["locations"])

    a, before = sessions[0], span_count()
    run(
        a,
        f"BEGIN; CREATE EXTENSION ourodb; CREATE TABLE t AS SELECT 1 id; SELECT ourodb.place('t', {SECOND})",
    )
    run(a, "ALTER TABLE t ADD PRIMARY KEY (id); SELECT ourodb.split('t', 5)")
    assert places(a) == [("t", None, "5", "2"), ("t", "5", None, "2")]
    run(a, "ROLLBACK")
    until(lambda: span_count() == before)


def await_order_entries(world, session, index, expected):
    """Wait until so many of an index's stored order entries lie in each place."""
    numbers = (
        f"SELECT oid, pg_relation_filenode('{index}') FROM pg_database WHERE datname = current_database()"
    )
    space = SPACE.pack(*run(session, numbers)[0])
    with open_store(world) as store:
        keys = [key[len(space) :] for key, _ in store.scan(space + b"\6", space + b"\7")]

    def counts():
        ranges = [(first or "\\x", place) for name, first, _, place in places(session) if name == index]
        starts = sorted((bytes.fromhex(first[2:]), place) for first, place in ranges if first[:2] == "\\x")
        return Counter([place for start, place in starts if start <= key][-1] for key in keys)

    until(lambda: counts() == expected, lambda: f"{counts()} in {places(session)}")


def test_order_entries_follow_their_rows(world, sessions):
    a, b, _ = sessions
    run(
        a,
        f"""CREATE EXTENSION ourodb; SET ourodb.icu_order = off;
        CREATE TABLE t (region text COLLATE "unicode", id int, PRIMARY KEY (region, id));
        INSERT INTO t {REGIONS}""",
    )
    run(a, f"SELECT ourodb.place('t', 'eu'::text, 'ev', {SECOND})")
    run(b, "REINDEX INDEX CONCURRENTLY t_pkey")
    await_order_entries(world, b, "t_pkey", {"2": 3, "123": 3})
    run(b, f"SELECT ourodb.place('t', 'us'::text, 'ut', {THIRD})")
    await_order_entries(world, b, "t_pkey", {"2": 3, "3": 2, "123": 1})
    run(b, 'ALTER TABLE t ALTER region TYPE char(3) COLLATE "en-x-icu"')
    await_order_entries(world, b, "t_pkey", {"2": 3, "3": 2, "123": 1})
    assert not b.notices
    assert run(b, "SELECT rtrim(max(region)), count(*) FROM t WHERE region > 'f'") == [("Zoo", 3)]
    run(b, "SELECT ourodb.place('t', 'eu'::text, 'ev')")
    await_order_entries(world, b, "t_pkey", {"3": 2, "123": 4})


def test_order_entries_follow_the_keys_of_a_unique_index(world, sessions):
    a = sessions[0]
    run(
        a,
        f"""CREATE EXTENSION ourodb; CREATE TABLE t (region text COLLATE "unicode", id int);
        CREATE UNIQUE INDEX by_id ON t (id, region); CREATE UNIQUE INDEX by_region ON t (region DESC, id);
        INSERT INTO t {REGIONS}""",
    )
    run(a, f"SELECT ourodb.place('by_id', 3, NULL, {SECOND})")
    await_order_entries(world, a, "by_id", {"2": 1, "123": 5})
    run(a, f"SELECT ourodb.place('by_region', 'eu'::text, 'et', {SECOND})")
    await_order_entries(world, a, "by_region", {"2": 3, "123": 3})
    assert not a.notices
    run(a, f"SELECT ourodb.place('by_region', 'Zoo'::text, 'Zon', {SECOND})")
    assert "in another order than their bytes" in a.notices.pop()
    await_order_entries(world, a, "by_region", {"2": 4, "123": 2})


def test_wrong_requests_are_named(sessions):
    a = sessions[0]
    run(a, "CREATE EXTENSION ourodb; CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE bare (n int)")
    for call, words in {
        """place('t', replicas => '{"mars": 1}')""": "no node is in the data center 'mars'",
        """place('t', replicas => '["datacenter1"]')""": "a count for each data center",
        f"place('t', {SECOND}, leaders => '{{datacenter1}}')": "without replicas there",
        f"place('t', 5, 5, {SECOND})": "does not precede",
        "split('t', 'five')": "invalid input syntax",
        "split('t', VARIADIC ARRAY(SELECT generate_series(1, 300)))": "256",
        "split('bare', 1)": "in no order",
        "split('pg_class', 1)": "no shards of its own",
    }.items():
        with pytest.raises(Exception, match=words):
            run(a, f"SELECT ourodb.{call}")
    run(a, "SET ROLE pg_monitor")
    assert (outcome(a, "SELECT ourodb.split('t', 1)"), places(a)) == ("42501", [])


def test_a_border_of_a_former_type_shows_as_bytes(sessions):
    a = sessions[0]
    run(a, "CREATE EXTENSION ourodb; CREATE TYPE region AS ENUM ('eu'); CREATE TABLE t (id int8 PRIMARY KEY)")
    run(a, f"SELECT ourodb.split('t', {2**63 - 2})")
    for kind in ("region", "text", "timestamp", "int", "int8"):
        run(a, f"ALTER TABLE t ALTER id TYPE {kind} USING NULL")
        [(border,)] = run(a, "SELECT first FROM ourodb.shards WHERE first IS NOT NULL")
        assert border == str(2**63 - 2) if kind == "int8" else border.startswith("\\x"), kind
