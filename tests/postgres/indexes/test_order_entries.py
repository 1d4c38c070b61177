"""Keys in a locale while their table changes. If this fails, a page by one lacks rows, or a duplicate gets in."""

from __future__ import annotations

import io

import pytest
from tests.postgres.catalog.servers import key_of, new_seat, open_store
from tests.postgres.differential.keys import ENGLISH
from tests.postgres.indexes.twins import plan_of
from tests.postgres.tables.sessions import begun, outcome, requests_of, run

WORDS = "SELECT (ARRAY['a', 'B', 'é'])[n % 3 + 1] || n, 'Z' || -n, n FROM generate_series({}, {}) n"
CHANGES = (
    "UPDATE t SET id = upper(id) || '!', name = lower(name) WHERE n % 7 = 0",
    "BEGIN; SAVEPOINT s; DELETE FROM t WHERE id > 'b'; ROLLBACK TO s; DELETE FROM t WHERE id < 'a2'; COMMIT",
    f"INSERT INTO t {WORDS.format(20, 40)} ON CONFLICT DO NOTHING",
    "INSERT INTO t VALUES ('a30', 'new', 0) ON CONFLICT (id) DO UPDATE SET name = 'upserted'",
    "REINDEX TABLE t",
    "REINDEX TABLE CONCURRENTLY t",
    "UPDATE t SET name = name || 'x' WHERE n % 2 = 0",
    "REINDEX INDEX CONCURRENTLY t_pkey",
    "VACUUM FULL t",
    "CLUSTER t USING t_pkey",
    "ALTER TABLE t ALTER n TYPE bigint",
    "ALTER TABLE t DROP CONSTRAINT t_pkey; ALTER TABLE t ADD PRIMARY KEY (id)",
    f"TRUNCATE t; INSERT INTO t {WORDS.format(1, 30)}",
)


def check_keys(twins):
    for column in "id", "name":
        for query in (
            f"SELECT * FROM t ORDER BY {column}",
            f"SELECT {column} FROM t WHERE {column} < 'z-2' ORDER BY {column} DESC LIMIT 5",
        ):
            assert twins.agree(query)
            assert "Sort" not in plan_of(twins.ours, query)
    twins.agree("SELECT count(*), min(id), max(name) FROM t")
    twins.agree("SELECT sum(n) FROM t WHERE id IN ('B1', 'a30') OR id > 'é2' OR name <= 'z-11'")
    for copy in "id, 'other'", "'other', name":
        assert outcome(twins.ours, f"INSERT INTO t SELECT {copy} FROM t LIMIT 1") == "23505"


@pytest.mark.gate
@pytest.mark.parametrize("collation", ["en_US", "en-US-x-icu"])
def test_keys_keep_their_order_through_changes_and_rebuilds(twins, collation):
    twins.agree(ENGLISH)
    run(twins.ours, "CREATE EXTENSION ourodb; SET enable_sort = off")
    twins.agree(f"""CREATE TABLE t (id text COLLATE "{collation}" PRIMARY KEY,
            name text COLLATE "{collation}" UNIQUE, n int);
        INSERT INTO t {WORDS.format(1, 30 if twins.is_tiny else 200)}""")
    for change in CHANGES:
        twins.agree(change)
        check_keys(twins)
    run(twins.ours, "SELECT ourodb.spread('t'), ourodb.spread('t_name_key')")
    for change in CHANGES[:6]:
        twins.agree(change)
        check_keys(twins)


@pytest.mark.gate
def test_an_old_snapshot_does_without_newer_order_entries(url, connect):
    one, reader = connect(url), connect(url)
    run(one, """CREATE TABLE t (id text COLLATE "unicode" PRIMARY KEY); INSERT INTO t VALUES ('a'), ('B')""")
    run(reader, "SET enable_sort = off; SET enable_seqscan = off")
    run(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    run(one, "INSERT INTO t VALUES ('c'); REINDEX INDEX t_pkey")
    assert run(reader, "SELECT id FROM t WHERE id > 'A' OR id < 'b' ORDER BY id") == [("a",), ("B",)]
    assert "t_pkey" in plan_of(reader, "SELECT FROM t WHERE id = 'a'")


def test_constraints_hold_under_other_weights(postgres_node, url, connect):
    def with_descriptors(descriptors):
        with open_store(postgres_node) as store:
            store.commit(descriptors)
        new_seat(postgres_node)
        session = connect(url)
        run(session, "SET enable_seqscan = off; SET enable_sort = off")
        return session

    one = connect(url)
    run(
        one,
        """CREATE TABLE icu (id text COLLATE "unicode" PRIMARY KEY, name text COLLATE "unicode" UNIQUE);
        CREATE TABLE libc (id text COLLATE "en_US" PRIMARY KEY);
        INSERT INTO icu VALUES ('a', 'a'), ('B', 'B'); INSERT INTO libc VALUES ('a'), ('B')""",
    )
    with open_store(postgres_node) as store:
        keys = [key_of(one, name) for name in ("icu_pkey", "icu_name_key", "libc_pkey")]
        own = dict(pair for key in keys for pair in store.scan(key, key + b"\0"))
    searches = [f"SELECT {column} FROM icu WHERE {column} >= 'a' ORDER BY 1" for column in ("id", "name")]
    rows = [("a",), ("B",), ("c",)]

    one = with_descriptors({key: descriptor[:-1] + b"\2" for key, descriptor in own.items()})
    run(one, "INSERT INTO icu VALUES ('c', 'c')")
    for duplicate in "'c', 'd'", "'d', 'B'":
        assert outcome(one, f"INSERT INTO icu VALUES ({duplicate})") == "23505"
    assert [run(one, search) for search in searches] == [rows, rows]
    assert "icu_name_key" in plan_of(one, "SELECT FROM icu WHERE name = 'c'")
    assert outcome(one, "INSERT INTO libc VALUES ('c')") == "55000"
    assert outcome(one, "REINDEX INDEX CONCURRENTLY libc_pkey") == "55000"
    run(one, "REINDEX INDEX libc_pkey; INSERT INTO libc VALUES ('c')")
    assert outcome(one, "INSERT INTO libc VALUES ('a')") == "23505"
    assert run(one, "TABLE libc ORDER BY id") == rows

    one = with_descriptors({key: own[key] for key in keys[:2]})
    assert [outcome(one, search) for search in searches for _ in range(2)] == ["40001", rows] * 2
    run(one, "REINDEX TABLE CONCURRENTLY icu")
    for search in searches:
        assert run(one, search) == rows
        assert "Sort" not in plan_of(one, search)


def test_a_key_is_rebuilt_while_other_servers_write(servers, connect):
    one, writer, holder = (connect(url) for url in servers.urls)
    run(
        one,
        f"""SET ourodb.icu_order = off; CREATE TABLE t (id text COLLATE "unicode" PRIMARY KEY, name text, n int);
        RESET ourodb.icu_order; INSERT INTO t {WORDS.format(1, 300)}; CREATE TABLE child (id text REFERENCES t)""",
    )
    assert "Sort" in plan_of(one, "TABLE t ORDER BY id LIMIT 1")
    count = 300
    for _ in range(2):
        rebuild = begun(one, "REINDEX INDEX CONCURRENTLY t_pkey")
        while not rebuild.done():
            count += 1
            run(
                writer,
                f"""INSERT INTO t VALUES ('K{count}'); UPDATE t SET id = lower(id) WHERE id = 'K{count}';
                INSERT INTO t VALUES ('k{count}') ON CONFLICT DO NOTHING; INSERT INTO child VALUES ('k{count}')""",
            )
            assert outcome(holder, f"INSERT INTO t VALUES ('k{count}')") == "23505"
            assert run(holder, f"SELECT id FROM t WHERE id >= 'k{count}' ORDER BY id LIMIT 1") == [
                (f"k{count}",)
            ]
        assert rebuild.result() == -1
    run(writer, "SET enable_sort = off")
    assert "Sort" not in plan_of(writer, "TABLE t ORDER BY id")
    assert run(writer, "SELECT id FROM t ORDER BY id") == run(one, "SELECT id FROM t ORDER BY id || ''")
    assert run(one, "SELECT count(*) FROM t") == [(count,)]


def test_a_cancelled_rebuild_leaves_nothing_in_the_way(url, connect):
    one, holder = connect(url), connect(url)
    run(
        one,
        f"""CREATE TABLE t (id text COLLATE "unicode" PRIMARY KEY, name text, n int);
        INSERT INTO t {WORDS.format(1, 9)}""",
    )
    run(holder, "BEGIN; SELECT FROM t")
    run(one, "SET lock_timeout = 300")
    assert outcome(one, "REINDEX INDEX CONCURRENTLY t_pkey") == "55P03"
    run(holder, "COMMIT")
    assert run(one, "SELECT count(*) FROM pg_index WHERE indrelid = 't'::regclass AND indisready") == [(2,)]
    assert outcome(one, "INSERT INTO t VALUES ('B1')") == "23505"
    run(one, "ALTER TABLE t DROP CONSTRAINT t_pkey; ALTER TABLE t ADD PRIMARY KEY (name)")
    assert run(one, "INSERT INTO t VALUES ('Z-1', 'new') ON CONFLICT DO NOTHING") == 1
    assert run(one, "SELECT id FROM t WHERE name = 'new'") == [("Z-1",)]


@pytest.mark.gate
@pytest.mark.parametrize(
    "rebuild", ["REINDEX TABLE t", "VACUUM FULL t", "CLUSTER t USING t_pkey", "TRUNCATE t"]
)
def test_the_past_is_read_by_the_keys_that_it_had(url, connect, rebuild):
    one = connect(url)
    run(one, """CREATE TABLE t (id text COLLATE "unicode" PRIMARY KEY); INSERT INTO t VALUES ('a'), ('B')""")
    [(before,)] = run(one, "SELECT clock_timestamp()")
    run(one, "INSERT INTO t VALUES ('c')")
    run(one, rebuild)
    run(one, "SET enable_sort = off; SET enable_seqscan = off")
    run(one, f"SET ourodb.as_of = '{before}'")
    assert run(one, "SELECT id FROM t WHERE id >= 'a' ORDER BY id") == [("a",), ("B",)]
    assert run(one, "SELECT id FROM t WHERE id = 'B'") == [("B",)]


@pytest.mark.gate
def test_a_large_copy_fills_the_order_entries(tiny_url, connect):
    one = connect(tiny_url)
    run(
        one,
        'CREATE TABLE t (id text COLLATE "unicode" PRIMARY KEY, name text COLLATE "unicode" UNIQUE, body text)',
    )
    ids = [f"{letter}{n}" for letter in "aBc" for n in range(10, 40)]
    lines = "".join(f"{id}\t{id}\t{'x' * 1500}\n" for id in reversed(ids))
    one.cursor().copy_expert("COPY t FROM STDIN", io.StringIO(lines))
    run(one, "SET enable_sort = off")
    for column in "id", "name":
        assert run(one, f"SELECT id FROM t ORDER BY {column}") == [(id,) for id in ids]


@pytest.mark.parametrize("collation", ["en_US", "unicode"])
def test_the_longest_keys_still_fit(url, connect, collation):
    one = connect(url)
    run(
        one,
        f"""CREATE TABLE t (id text COLLATE "{collation}" PRIMARY KEY, a text, j jsonb, UNIQUE (a, j));
        INSERT INTO t SELECT repeat('x', 8180) || n, repeat('y', 8100), to_jsonb(repeat('z', 9000) || n)
        FROM generate_series(1, 3) n; REINDEX TABLE t; SET enable_sort = off; SET enable_seqscan = off""",
    )
    second = "repeat('x', 8180) || 2"
    assert run(one, f"SELECT right(id, 1) FROM t WHERE id >= {second} ORDER BY id DESC") == [("3",), ("2",)]
    assert run(one, "SELECT count(*) FROM t JOIN t AS u USING (a, j)") == [(3,)]
    assert run(one, f"DELETE FROM t WHERE id = {second}") == 1
    assert outcome(one, "INSERT INTO t VALUES (repeat('x', 9000))") == "54000"


@pytest.mark.gate
def test_a_cascade_by_a_unique_key_in_icu_is_batched(url, connect):
    one = connect(url)
    run(
        one,
        """CREATE TABLE p AS SELECT generate_series(1, 900) id; ALTER TABLE p ADD PRIMARY KEY (id);
        CREATE TABLE c (p int REFERENCES p ON DELETE CASCADE, name text COLLATE "unicode", UNIQUE (p, name));
        INSERT INTO c SELECT id, 'a' FROM p; ANALYZE""",
    )
    assert requests_of(one, "DELETE FROM p WHERE id <= 300") < 40
    assert run(one, "SELECT count(*) FROM c") == [(600,)]


@pytest.mark.parametrize("was", ["C", "en_US"])
def test_rows_stay_on_their_side_of_a_split_point(postgres_node, url, connect, was):
    """A key that was in C has the bytes of one from an earlier release."""
    one = connect(url)
    run(
        one,
        f'CREATE EXTENSION ourodb; CREATE TABLE t (region text COLLATE "{was}", id int, PRIMARY KEY (region, id))',
    )
    run(one, "SELECT ourodb.split('t', 'eu'::text)")
    for change in (
        'ALTER TABLE t ALTER region TYPE text COLLATE "en_US"',
        "ALTER TABLE t ALTER id TYPE bigint",
        "BEGIN; TRUNCATE t; TRUNCATE t; COMMIT",
    ):
        run(one, change)
        with open_store(postgres_node) as store:
            [(_, descriptor)] = store.scan(key_of(one, "t_pkey"), key_of(one, "t_pkey") + b"\0")
        assert descriptor[1] == {"C": 5, "en_US": 4}[was], change
        assert "'eu'" in str(run(one, "TABLE ourodb.shards"))


@pytest.mark.gate
def test_an_index_finds_what_a_scan_finds_where_icus_keys_contradict_its_comparison(url, connect):
    cursor = connect(url).cursor()
    cursor.execute("""CREATE COLLATION digits_last (provider = icu, locale = 'en-u-kr-latn-digit');
        CREATE TABLE t (code text COLLATE digits_last PRIMARY KEY, copy text COLLATE digits_last);
        CREATE INDEX ON t (copy); INSERT INTO t SELECT code, code FROM unnest('{a1,b2,10,20}'::text[]) code""")
    found = set()
    for column in ("code", "copy", "code || ''"):
        cursor.execute(f"SET enable_seqscan = off; SELECT code FROM t WHERE {column} >= '10'")
        found.add(frozenset(cursor.fetchall()))
    assert len(found) == 1
