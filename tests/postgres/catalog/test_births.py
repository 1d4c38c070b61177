"""A space is read as it was written. If this fails, an index loses its rows to an extension or a release."""

import io

import psycopg2
import pytest
from tests.postgres.catalog.servers import key_of, new_seat, open_store, prefix_of
from tests.postgres.tables.sessions import outcome, run

PATHS = """
CREATE TABLE paths (id int PRIMARY KEY, path ltree UNIQUE, note text);
INSERT INTO paths VALUES (1, 'top.left')
"""
SEARCH = "SET enable_seqscan = off; SELECT id FROM paths WHERE path = '{}'"


def assert_sound(session, path="top.left"):
    assert run(session, SEARCH.format(path)) == [(1,)]
    assert outcome(session, f"INSERT INTO paths VALUES (0, '{path}')") == "23505"


@pytest.mark.gate
def test_each_space_has_its_birth_as_long_as_it_lives(postgres_node, url, connect):
    one = connect(url)
    run(one, "CREATE TABLE t (id int, word varchar(9), tags int[]); INSERT INTO t VALUES (1)")
    run(one, "SET ourodb.icu_order = off")
    run(one, 'CREATE INDEX words ON t (word COLLATE "unicode", id); CREATE INDEX terms ON t USING gin (tags)')
    prefix = prefix_of(one)
    ordered, exact = b"\3" + bytes(8), b"\2" + bytes(8)
    births = {"t": b"\3", "t_pkey": b"\2" + ordered, "words": b"\2" + exact + ordered, "terms": b"\4" + exact}
    with open_store(postgres_node) as store:
        for statement in (
            "ALTER TABLE t ADD PRIMARY KEY (id)",
            "ALTER TABLE t ALTER word TYPE varchar(20)",
            "ALTER TABLE t ALTER id TYPE bigint",
            "VACUUM FULL t",
            "REINDEX TABLE CONCURRENTLY t",
            "BEGIN; SAVEPOINT s; TRUNCATE t; ROLLBACK TO s; COMMIT",
            "TRUNCATE t; INSERT INTO t VALUES (1); TRUNCATE t",
        ):
            run(one, statement)
            expected = {key_of(one, name): birth for name, birth in births.items()}
            assert dict(store.scan(prefix, prefix + b"\xff" * 5)) == expected, statement
        run(one, "DROP TABLE t")
        assert not any(store.scan(prefix, prefix + b"\xff" * 5))


@pytest.mark.gate
def test_forms_outlast_an_update_a_large_copy_and_the_server(tiny_node, tiny_url, connect):
    one = connect(tiny_url)
    run(one, f"CREATE EXTENSION ltree VERSION '1.2'; {PATHS}; ALTER EXTENSION ltree UPDATE")
    assert_sound(one)
    before = key_of(one, "paths_path_key")
    lines = "".join(f"{id}\tn{id}\t{'x' * 1500}\n" for id in range(2, 60))
    run(one, "DELETE FROM paths")
    one.cursor().copy_expert("COPY paths FROM STDIN", io.StringIO(f"1\ttop.left\t\n{lines}"))
    assert key_of(one, "paths_path_key") != before
    new_seat(tiny_node)
    one = connect(tiny_url)
    assert_sound(one)
    run(one, "REINDEX TABLE paths")
    assert_sound(one)


@pytest.mark.parametrize(
    "change",
    [
        "DROP FUNCTION hstore_hash CASCADE",
        "CREATE OR REPLACE FUNCTION hstore_hash(hstore) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 7'",
    ],
)
def test_an_index_without_its_hash_function_asks_for_reindex(url, connect, change):
    one = connect(url)
    run(one, "CREATE EXTENSION hstore;" + PATHS.replace("ltree", "hstore").replace("top.left", "a=>b"))
    for member in (
        "FUNCTION hstore_hash",
        "OPERATOR CLASS hash_hstore_ops USING hash",
        "OPERATOR = (hstore, hstore)",
    ):
        run(one, f"ALTER EXTENSION hstore DROP {member}")
    assert_sound(one, "a=>b")
    run(one, change)
    assert run(one, "SELECT id FROM paths") == [(1,)]
    assert outcome(one, SEARCH.format("a=>b")) == outcome(one, "DELETE FROM paths") == "55000"
    run(one, "REINDEX TABLE paths")
    assert_sound(one, "a=>b")


@pytest.mark.gate
def test_an_unknown_birth_is_refused_by_name(postgres_node, url, connect):
    one = connect(url)
    run(
        one,
        "CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int UNIQUE); CREATE TABLE c (tags int[])",
    )
    run(one, "CREATE INDEX terms ON c USING gin (tags)")
    later = {"a": b"\x09", "b_id_key": b"\2\x07" + bytes(8), "terms": b"\x08more"}
    with open_store(postgres_node) as store:
        store.commit({key_of(one, name): birth for name, birth in later.items()})
    new_seat(postgres_node)
    one = connect(url)
    for statement, message in (
        ("TABLE a", 'table "a" is stored with format 9'),
        ("SELECT FROM a WHERE id = 1", 'table "a"'),
        ("INSERT INTO a VALUES (1)", 'table "a"'),
        ("VACUUM FULL a", 'table "a"'),
        ("SELECT FROM b WHERE id = 1", 'index "b_id_key" is stored with column format 7'),
        ("INSERT INTO c VALUES ('{1}')", 'index "terms" is stored with format 8'),
    ):
        with pytest.raises(psycopg2.errors.FeatureNotSupported, match=message):
            run(one, statement)
    assert run(one, "DROP TABLE a, c; REINDEX TABLE b; INSERT INTO b VALUES (1)") == 1
