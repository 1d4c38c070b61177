"""Statements cost by the rows that they need. If this fails, one reads, spills or asks for each row of a table."""

from __future__ import annotations

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.indexes.twins import keys_read, plan_of
from tests.postgres.tables.sessions import requests_of, run
from tests.postgres.tables.test_batches import LOOPS, tables

LOCALE = 'text COLLATE "en-x-icu"'


def above(bound, costs):
    return {statement: cost for statement, cost in costs.items() if cost > bound}


def only_join(kind):
    return "; ".join(f"SET enable_{each} = {each == kind}" for each in ("nestloop", "hashjoin", "mergejoin"))


@pytest.mark.gate
def test_a_column_without_order_leaves_the_others_theirs(url, connect):
    one = connect(url)
    run(
        one,
        f"""CREATE TABLE people (name {LOCALE} PRIMARY KEY, age int); CREATE INDEX ON people (name);
        CREATE TABLE readings (at int, device {LOCALE}, peer inet, PRIMARY KEY (at, device));
        CREATE INDEX ON readings (device, peer);
        INSERT INTO people SELECT md5(i::text), i FROM generate_series(1, 1000) i;
        INSERT INTO readings SELECT age / 3, name, '::1' FROM people; ANALYZE people, readings""",
    )
    queries = [
        "SELECT * FROM people ORDER BY name LIMIT 10",
        "SELECT * FROM people WHERE name > '8' ORDER BY name DESC LIMIT 10",
        "SELECT max(at) FROM readings",
        "SELECT at, count(*) FROM readings GROUP BY at ORDER BY at LIMIT 5",
        "SELECT * FROM readings ORDER BY at DESC, device DESC LIMIT 10",
        "SELECT * FROM readings ORDER BY device LIMIT 10",
    ]
    assert above(200, {query: keys_read(one, query) for query in queries}) == {}


@pytest.mark.gate
@pytest.mark.parametrize(
    ("region", "index"), [("int", "ALTER TABLE t ADD PRIMARY KEY"), (LOCALE, "CREATE INDEX ON t")]
)
def test_a_skip_scan_seeks_in_each_group(url, connect, region, index):
    one = connect(url)
    run(
        one,
        f"""CREATE TABLE t AS SELECT (i % 2)::{region} AS region, i / 2 AS customer, i FROM generate_series(1, 8000) i;
        {index} (region, customer); ANALYZE t""",
    )
    counts = {
        "customer = 2000": 2,
        "customer IN (1000, 3000)": 4,
        "region >= '0' AND customer BETWEEN 2000 AND 2004 ORDER BY region DESC, customer DESC": 10,
    }
    for rest, count in counts.items():
        assert len(run(one, f"SELECT i FROM t WHERE {rest}")) == count
        assert keys_read(one, f"SELECT i FROM t WHERE {rest}") < 2500, rest


@pytest.mark.gate
def test_a_skip_scan_reads_small_groups_in_full_pages(url, connect):
    one = connect(url)
    run(
        one,
        "CREATE TABLE t AS SELECT i / 10 a, i % 10 b FROM generate_series(1, 5000) i; CREATE INDEX ON t (a, b)",
    )
    assert requests_of(one, "SELECT * FROM t WHERE a > 0 AND b = 5") < 12


def test_a_skip_scan_conflicts_with_a_row_in_a_new_group(url, plain_url):
    script = """
        CREATE TABLE t AS SELECT i % 2 * 2 a, i b FROM generate_series(1, 900) i; CREATE INDEX ON t (a, b)
        BEGIN ISOLATION LEVEL SERIALIZABLE; SET enable_seqscan = off; SELECT * FROM t WHERE b = 500
        B> BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT * FROM t WHERE b = 500; INSERT INTO t VALUES (1, 500)
        INSERT INTO t VALUES (3, 500)
        B> COMMIT
        COMMIT
    """
    assert assert_same(url, plain_url, script)[-1].error == "40001"


def test_brin_finds_rows_by_each_of_its_columns(url, connect):
    one = connect(url)
    run(
        one,
        """CREATE TABLE t AS SELECT i, timestamp '2030-01-01' + i * interval '1 h' AS at, md5(i::text) code,
        nullif(i, 7) * 0.5 price, '::1'::inet peer FROM generate_series(1, 1000) i""",
    )
    run(
        one,
        "CREATE INDEX CONCURRENTLY ON t USING brin (peer, at, code text_bloom_ops, price numeric_minmax_multi_ops)",
    )
    run(one, "ANALYZE t; UPDATE t SET code = repeat('x', 20000) WHERE i = 9")
    assert one.notices == []
    searches = {
        "at < '2030-01-01 03:00' AND peer = '::1'": [1, 2],
        "at = date '2030-01-02'": [24],
        "code IN (md5('5'), md5('9'))": [5],
        "code = repeat('x', 20000)": [9],
        "at > '2030-01-01' AND price BETWEEN 100 AND 100.5": [200, 201],
        "price IS NULL OR code = md5('7')": [7],
    }
    for search, wanted in searches.items():
        query = f"SELECT i FROM t WHERE {search} ORDER BY i"
        assert [i for (i,) in run(one, query)] == wanted
        assert keys_read(one, query) < 200, search
    run(one, "SET enable_seqscan = off")
    assert run(one, "SELECT count(*) FROM t WHERE peer = '::1'") == [(1000,)]
    assert requests_of(one, "DELETE FROM t WHERE price < 100") < 20
    run(one, "CREATE INDEX ON t USING brin (peer)")
    assert "no query will use it" in one.notices.pop()


@pytest.mark.gate
def test_brin_passes_the_entries_that_drift_has_left_over(url, connect):
    one = connect(url)
    function = "CREATE OR REPLACE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 + {}; END'"
    run(one, f"{function.format(0)}; CREATE TABLE t AS SELECT generate_series(1, 9) i")
    run(one, "CREATE INDEX ON t USING brin (i, f(i))")
    run(one, f"{function.format(100)}; UPDATE t SET i = i + 10; SET enable_seqscan = off")
    assert run(one, "SELECT count(*) FROM t WHERE f(i) > 0 OR i > 15") == [(9,)]
    assert run(one, "DELETE FROM t WHERE f(i) > 0") == 9


@pytest.mark.gate
def test_brin_computes_no_entry_again_for_each_value_of_a_list(url, connect):
    one = connect(url)
    run(
        one,
        """CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN -$1; END';
        CREATE TABLE t AS SELECT generate_series(1, 100) i; CREATE INDEX ON t USING brin (f(i), i)""",
    )
    run(one, "BEGIN; SET enable_seqscan = off; SET track_functions = 'pl'")
    search = "i = ANY (ARRAY(SELECT generate_series(1, 120) / 2)) OR f(i) < -50"
    assert run(one, f"SELECT count(*) FROM t WHERE {search}") == [(100,)]
    [(calls,)] = run(one, "SELECT pg_stat_get_xact_function_calls('f'::regproc)")
    assert calls < 1000


def test_brin_searches_the_values_of_a_list_together(url, connect):
    one = connect(url)
    run(one, "CREATE TABLE t AS SELECT generate_series(1, 20000) i; CREATE INDEX ON t USING brin (i)")
    run(one, "SET enable_seqscan = off")
    count = "SELECT count(*) FROM t WHERE i = ANY (NULL::int || ARRAY(SELECT generate_series(4001, 2, -1) / 2 * 9))"
    assert requests_of(one, count) < 40
    assert run(one, count) == [(2000,)]
    assert run(one, "SELECT count(*) FROM t WHERE i < ANY ('{5, 9, 7}') OR i IN (8, 9)") == [(9,)]


@pytest.mark.gate
def test_partitions_share_their_requests(url, connect):
    one = connect(url)
    parts = (f"CREATE TABLE t{day} PARTITION OF t FOR VALUES IN ({day})" for day in range(40))
    run(one, f"CREATE TABLE t (id int, day int, n int, at int) PARTITION BY LIST (day); {'; '.join(parts)}")
    run(one, "CREATE INDEX ON t (id); CREATE INDEX ON t USING brin (at)")
    fill = "TRUNCATE t; INSERT INTO t SELECT i, i % 40, i, i FROM generate_series(1, 400) i"
    rounds = [
        [
            "SELECT * FROM t WHERE id = 77",
            "SELECT * FROM t WHERE id = (SELECT 177) AND day > (SELECT 3)",
            "SELECT * FROM t ORDER BY id DESC LIMIT 2",
            "SELECT * FROM t WHERE at BETWEEN 200 AND 240",
        ],
        ["DELETE FROM t WHERE id IN (5, 300)", "SELECT sum(n) FROM t"],
    ]
    costs = {}
    for statements in rounds:
        run(one, fill)
        costs |= {statement: requests_of(one, statement) for statement in statements}
    assert above(15, costs) == {}
    assert run(one, "SELECT count(*), max(id) FROM t") == [(398, 400)]


USERS = """CREATE TABLE t (id int PRIMARY KEY, email text UNIQUE, token uuid UNIQUE);
    INSERT INTO t SELECT i, CASE WHEN i % 3 = 0 THEN 'e' ELSE 'E' END || i FROM generate_series(1, {}) i"""
TRIGGER = """CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE TRIGGER f BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION f()"""
NEW_KEYS = ["email = lower(email)", "email = email", "id = -id", "token = gen_random_uuid()"]


@pytest.mark.gate
def test_an_update_of_unique_columns_locks_in_batches(url, connect):
    one = connect(url)
    run(one, USERS.format(150))
    assert above(30, {change: requests_of(one, f"UPDATE t SET {change}") for change in NEW_KEYS}) == {}
    run(one, TRIGGER)
    assert requests_of(one, "UPDATE t SET email = upper(email)") < 30


@pytest.mark.gate
def test_such_a_batch_takes_postgresqls_locks(url, plain_url):
    changes = [*NEW_KEYS, "email = coalesce(email, random()::text)", "(email, token) = (SELECT email, token)"]
    probe = "B> SELECT id FROM t FOR KEY SHARE SKIP LOCKED"
    steps = [f"BEGIN; UPDATE t SET {change} WHERE id > 2\n{probe}\nROLLBACK" for change in changes]
    for held in ("id = 4 FOR KEY SHARE", "id = 3 FOR SHARE"):
        steps += [f"B> BEGIN; SELECT FROM t WHERE {held}", "BEGIN; UPDATE t SET email = lower(email)"]
        steps += ["B> UPDATE t SET token = NULL WHERE id > 3; ROLLBACK", "ROLLBACK"]
    steps += ["UPDATE t SET email = 'same'"]
    assert_same(url, plain_url, "\n".join([USERS.format(9), *steps, TRIGGER, *steps]))


@pytest.mark.gate
@pytest.mark.parametrize("join", ["nestloop", "hashjoin"])
def test_rows_that_a_plan_only_passes_go_to_no_file(tiny_url, connect, join):
    one = connect(tiny_url)
    run(one, "CREATE TABLE t AS SELECT i, repeat('x', 60)::name a, ''::name b FROM generate_series(1, 250) i")
    run(one, f"CREATE TABLE few AS SELECT 240 n; ANALYZE t, few; {only_join(join)}")
    statements = [
        "UPDATE t SET b = 'b' FROM few WHERE i = n",
        "UPDATE few SET n = i FROM t WHERE i = n",
        "MERGE INTO t USING few ON i = n WHEN MATCHED THEN UPDATE SET b = 'c'",
        "SELECT FROM t WHERE i % 250 = 9 FOR UPDATE",
        "SELECT few.ctid, (SELECT count(*) FROM t) FROM few",
        "DELETE FROM t WHERE ctid IN (SELECT ctid FROM t WHERE i % 250 = 99 LIMIT 5)",
    ]
    for statement in statements:
        [([report],)] = run(one, f"EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {statement}")
        # A file of all rows has five blocks.
        assert report["Plan"]["Temp Written Blocks"] <= 2, statement
    assert run(one, "SELECT count(*), max(i) FILTER (WHERE b = 'c') FROM t") == [(249, 240)]


@pytest.mark.parametrize("join", ["nestloop", "hashjoin", "mergejoin"])
def test_rows_that_a_plan_comes_back_to_keep_their_ctids(url, plain_url, join):
    script = f"""
        {only_join(join)}; SET enable_material = off; SET work_mem = 64
        CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT i, i % 20 FROM generate_series(1, 30) i
        CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u SELECT 3 * generate_series(1, 4); ANALYZE t, u
        BEGIN; DELETE FROM t a USING t b WHERE a.v = b.v AND a.ctid > b.ctid; SELECT v FROM t
        ROLLBACK; BEGIN; DELETE FROM t a WHERE EXISTS (SELECT FROM t b WHERE a.v = b.v AND a.ctid <> b.ctid)
        ROLLBACK; SELECT a.id, b.id FROM t a JOIN t b ON a.ctid = b.ctid WHERE a.v + b.v < 9
        SELECT id FROM t WHERE ctid NOT IN (SELECT ctid FROM t WHERE v % 3 = 1)
        SET enable_sort = off; UPDATE t SET v = -v FROM u WHERE t.id = u.id AND v + u.id > 6 RETURNING t.*
        UPDATE t SET v = n FROM (SELECT unnest(ARRAY(SELECT generate_series(5, 9000)))) s (n) WHERE id = n RETURNING t.*
    """
    assert_same(url, plain_url, script)


def test_a_join_fetches_only_for_the_rows_that_reach_it(url, connect):
    one = connect(url)
    run(one, f"{LOOPS}; {tables(2000)}; ANALYZE o, p, c")
    queries = [
        "SELECT sum(n) FROM o LEFT JOIN p ON id = k WHERE md5(k::text) < '1'",
        "SELECT n FROM o LEFT JOIN c ON p = k WHERE o.code LIKE '%7'",
    ]
    assert all("Nested Loop" in plan_of(one, query) for query in queries)
    assert above(30, {query: requests_of(one, query) for query in queries}) == {}


def test_a_join_runs_ahead_only_where_nobody_notices(url, plain_url):
    outer = "(SELECT k, {} AS seen FROM generate_series(1, 150) k OFFSET 0) o LEFT JOIN {} ON id = k"
    script = f"""
        {LOOPS}; {tables(150)}; CREATE SEQUENCE s; SET enable_seqscan = off
        SELECT sum(n), sum(currval('s') - seen) FROM {outer.format("nextval('s')", "p")}
        SELECT sum(n + seen) FROM (SELECT * FROM {outer.format("1 / (k - 140)", "c")} LIMIT 130) j
        VACUUM FULL p
        CREATE TEMP TABLE local AS TABLE o; SELECT * FROM local LEFT JOIN p ON id = k ORDER BY n, k
    """
    assert_same(url, plain_url, script)
