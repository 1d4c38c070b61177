"""Parallel plans. If this fails, a report gives another answer with workers than without, or gets none."""

from __future__ import annotations

import pytest
from tests.postgres.parallel import analyzed, force, launched, nodes_of
from tests.postgres.servers.sessions import Servers, ended, waiting
from tests.postgres.tables.sessions import begun, outcome, run

from ourodb.testing.process import until

SHOP = """
    CREATE TABLE t (id int PRIMARY KEY, k int, n int); CREATE INDEX ON t (k, n);
    CREATE TABLE s (id int PRIMARY KEY, n int); CREATE INDEX s_n ON s (n);
    CREATE TABLE w (name text COLLATE "C" PRIMARY KEY, n int);
    CREATE TABLE p (id int, n int) PARTITION BY HASH (id);
    CREATE TABLE p0 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE p1 PARTITION OF p FOR VALUES WITH (MODULUS 2, REMAINDER 1) WITH (parallel_workers = 0);
    {spread}
    INSERT INTO t SELECT i, i % 7, i * 37 % 101 FROM generate_series(1, {rows}) i;
    INSERT INTO s SELECT id, n FROM t; INSERT INTO p SELECT id, n FROM t;
    INSERT INTO w SELECT CASE WHEN id > 90 THEN '' ELSE repeat('x', id % 3 * 600) END || id, n FROM t;
    ANALYZE
"""
SPREAD = "CREATE EXTENSION ourodb; SELECT ourodb.spread('s'), ourodb.spread('s_n');"
BY_INDEX = {"enable_seqscan": "off", "enable_bitmapscan": "off"}
IN_ORDER = BY_INDEX | {"enable_sort": "off", "enable_hashagg": "off"}
REPORTS = [
    ("Parallel Seq Scan", {}, "SELECT k, count(*), sum(n) FROM t WHERE n > 5 GROUP BY k ORDER BY k"),
    ("Parallel Seq Scan", {}, "SELECT count(*), sum(id + n) FROM s"),
    ("Parallel Seq Scan", {}, "SELECT count(*), sum(length(name) + n) FROM w"),
    ("Parallel Append", {}, "SELECT count(*), sum(id + n) FROM p"),
    (
        "Parallel Hash",
        {"enable_mergejoin": "off"},
        "SELECT count(*), sum(a.n * b.id) FROM t a JOIN t b ON a.id + a.k = b.id - b.k",
    ),
    ("Gather Merge", {}, "SELECT id, n FROM t ORDER BY n + k, id LIMIT 20"),
    ("Parallel Index Scan", IN_ORDER, "SELECT id, n FROM t WHERE id > 10 ORDER BY id"),
    ("Parallel Index Scan", IN_ORDER, "SELECT id, n FROM s WHERE id BETWEEN 10 AND 9000 ORDER BY id"),
    ("Parallel Index Scan", IN_ORDER, "SELECT name, n FROM w WHERE name > '2' ORDER BY name"),
    ("Parallel Index Scan", BY_INDEX, "SELECT count(*), sum(id) FROM t WHERE k BETWEEN 1 AND 5"),
    ("Parallel Index Scan", BY_INDEX, "SELECT count(*), sum(id) FROM s WHERE n > 20"),
    ("Parallel Index Only Scan", IN_ORDER, "SELECT k, n FROM t WHERE k > 0 AND n < 50 ORDER BY k, n"),
    ("Parallel Index Only Scan", BY_INDEX, "SELECT count(*) FROM t WHERE k > (SELECT nullif(1, 1))"),
    (
        "Merge Join",
        IN_ORDER | {"enable_hashjoin": "off", "enable_nestloop": "off"},
        "SELECT count(*), sum(a.n * b.n) FROM t a JOIN s b USING (id) WHERE b.id < 100",
    ),
    (
        "Bitmap Heap Scan",
        {"enable_hashjoin": "off", "enable_mergejoin": "off", "enable_indexscan": "off"},
        "SELECT count(*), sum(b.id) FROM p a JOIN t b ON b.k = a.id AND b.n = a.n % 50 WHERE a.id < 7",
    ),
    (
        "Nested Loop",
        {"enable_material": "off"},
        "SELECT * FROM (VALUES (1), (2), (3)) v LEFT JOIN (SELECT count(*), sum(n) FROM t) r ON true",
    ),
]
"""A kind of node that the plan must have, further settings, and the query. The last one scans several times."""
ACCOUNTS = """
    CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT i, 1 FROM generate_series(1, 100) i;
    CREATE TABLE other (n int); INSERT INTO other VALUES (1);
    CREATE FUNCTION stable_n() RETURNS int STABLE PARALLEL SAFE LANGUAGE plpgsql
        AS 'BEGIN RETURN (SELECT n FROM other); END';
    CREATE FUNCTION volatile_n() RETURNS int VOLATILE PARALLEL SAFE LANGUAGE plpgsql
        AS 'BEGIN RETURN (SELECT n FROM other); END';
    ANALYZE
"""
TOTAL = "SELECT sum(n) FROM t"
HELD_UP = "SELECT sum(n), sum({}) FROM t WHERE n > (SELECT 0 FROM pg_advisory_xact_lock(1))"
"""Its leader has its snapshot, and waits for the lock before it launches the workers."""
DOCUMENTS = """
    CREATE TABLE d (id int PRIMARY KEY, k int, body text STORAGE EXTERNAL, unread text STORAGE EXTERNAL);
    INSERT INTO d SELECT i, i % 50, repeat(md5(i::text), 100), repeat('u', 3200) FROM generate_series(1, 200) i;
    CREATE TABLE e (id int, k int); INSERT INTO e SELECT i, i % 200 FROM generate_series(1, 2000) i;
    CREATE FUNCTION count_of(wanted text) RETURNS SETOF bigint LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan
        AS 'BEGIN RETURN QUERY SELECT count(*) FROM d WHERE body = wanted; END';
    ANALYZE
"""
"""All values have one length, so a pointer that another process follows gives a wrong value, and no error."""
DIGEST = "sum(hashtext(a.body || b.body)::int8 * a.id)"
CROSSINGS = [
    ("Parallel Seq Scan", "SELECT id, body FROM d WHERE k = 7 ORDER BY id % 3, id"),
    ("Parallel Seq Scan", "SELECT k, md5(max(body)) FROM d GROUP BY k ORDER BY k"),
    ("Parallel Hash", f"SELECT {DIGEST} FROM d a JOIN d b ON a.k = b.k"),
    ("Parallel Hash", f"SELECT {DIGEST} FROM d a JOIN e ON e.k = a.k FULL JOIN d b ON b.k = e.id"),
    ("Parallel Seq Scan", "SELECT id FROM d WHERE body = (SELECT body FROM d WHERE id = 77)"),
]


@pytest.fixture(params=["one", "all"])
def sessions(request, postgres_programs, connect) -> Servers:
    """In both modes. Only workers scan for ``a``, so the leader can't hide their mistakes."""
    if request.param == "all":
        sessions = request.getfixturevalue("servers")
    else:
        sessions = Servers([request.getfixturevalue("url")] * 3, connect)
    run(sessions.b, ACCOUNTS)
    force(sessions.a)
    return sessions


def kinds_of_nodes(session, query) -> set[str]:
    """Run a query, which has to get workers."""
    nodes = list(nodes_of(analyzed(session, query)["Plan"]))
    assert any(node.get("Workers Launched") for node in nodes), nodes[0]
    return {"Parallel " * node["Parallel Aware"] + node["Node Type"] for node in nodes}


@pytest.mark.parametrize(("server", "rows"), [("cluster_url", 12_000), ("tiny_url", 300)])
def test_reports_give_postgresqls_answers(request, plain_url, connect, server, rows):
    url, plain = request.getfixturevalue(server), connect(plain_url)
    run(connect(url), SHOP.format(rows=rows, spread=SPREAD))
    run(plain, SHOP.format(rows=rows, spread=""))
    for kind, settings, query in REPORTS:
        session = force(connect(url), max_parallel_workers_per_gather=3, **settings)
        assert kind in kinds_of_nodes(session, query), query
        assert run(session, query) == run(plain, query), query
        run(session, "SET parallel_leader_participation = on")
        assert run(session, query) == run(plain, query), f"with the leader: {query}"
        run(session, "SET max_parallel_workers = 0")
        assert run(session, query) == run(plain, query), f"without workers: {query}"
        session.close()


@pytest.mark.gate
@pytest.mark.parametrize("work_mem", ["4MB", "64kB"])
def test_long_values_pass_between_processes(url, plain_url, connect, work_mem):
    ours, plain = connect(url), connect(plain_url)
    for session in (ours, plain):
        run(session, DOCUMENTS)
    force(ours, work_mem=work_mem, enable_mergejoin="off", enable_nestloop="off")
    for participation in ("on", "off"):
        run(ours, f"SET parallel_leader_participation = {participation}")
        for kind, query in CROSSINGS:
            assert kind in kinds_of_nodes(ours, query), query
            assert run(ours, query) == run(plain, query), query
    assert run(ours, "SELECT count_of(body) FROM d WHERE id = 77") == [(1,)]


@pytest.mark.gate
def test_a_parallel_hash_join_fetches_no_long_value_that_it_doesnt_read(url, connect):
    session = connect(url)
    run(session, DOCUMENTS)
    force(session, enable_mergejoin="off", enable_nestloop="off", work_mem="64kB")
    query = "SELECT count(*) FROM d JOIN e USING (k) JOIN e f ON f.id = d.id"
    run(session, "TABLE d")
    assert analyzed(session, query)["Cache Hits"] <= 200 + 2 * 2000 + 20


@pytest.mark.parametrize(
    ("beginning", "total"),
    [
        ("BEGIN; UPDATE t SET n = 2 WHERE id = 1", 101),
        ("BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE", 100),
        ("BEGIN; ALTER TABLE t ADD m int", 100),
        ("BEGIN; TRUNCATE t; INSERT INTO t VALUES (1, 5)", 5),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE", 100),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE; SAVEPOINT s; SET TRANSACTION READ ONLY", 100),
    ],
)
def test_a_prepared_plan_runs_without_workers_once_they_would_miss_something(sessions, beginning, total):
    run(sessions.a, f"PREPARE q AS {TOTAL}")
    assert launched(sessions.a, "EXECUTE q") == 2
    run(sessions.a, beginning)
    assert launched(sessions.a, "EXECUTE q") == 0
    assert run(sessions.a, "EXECUTE q") == [(total,)]
    run(sessions.a, "ROLLBACK")
    assert launched(sessions.a, "EXECUTE q") == 2


def test_other_statements_that_the_manual_names_get_no_workers(sessions):
    a, b = sessions.a, sessions.b
    run(b, "CREATE SEQUENCE ids")
    [(snapshot,)] = run(b, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()")
    for statement in (
        "SELECT ctid FROM t",
        "SELECT count(xmin) FROM t",
        "SELECT count(*) FROM t, ids",
        "SELECT count(*) FROM pg_class",
        f"CREATE TABLE u AS {TOTAL}",
    ):
        assert launched(a, statement) == 0, statement
    assert run(a, "TABLE u") == [(100,)]
    run(a, f"BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{snapshot}'")
    assert launched(a, TOTAL) == 0
    run(a, "COMMIT; BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY")
    assert launched(a, TOTAL) == 2


@pytest.mark.parametrize(
    ("level", "function", "of_function"),
    [
        ("READ COMMITTED", "stable_n()", 100),
        ("READ COMMITTED", "volatile_n()", 200),
        ("REPEATABLE READ", "volatile_n()", 100),
    ],
)
def test_workers_and_their_functions_read_by_the_leaders_snapshot(sessions, level, function, of_function):
    a, b, query = sessions.a, sessions.b, HELD_UP.format(function)
    assert launched(a, query) == 2
    run(b, "SELECT pg_advisory_lock(1)")
    run(a, f"BEGIN ISOLATION LEVEL {level}")
    report = waiting(a, query)
    run(b, "UPDATE t SET n = 2; UPDATE other SET n = 2")
    run(b, "CREATE TABLE ddl ()")
    run(b, "SELECT pg_advisory_unlock(1)")
    assert ended(report) == [[(100, of_function)]]


def test_a_functions_own_parallel_plan_leaves_the_snapshot_of_its_caller(sessions):
    a, b = sessions.a, sessions.b
    run(
        b,
        """CREATE FUNCTION later() RETURNS int PARALLEL RESTRICTED LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_advisory_xact_lock(1); PERFORM sum(n) FROM t; RETURN 0; END';
            SELECT pg_advisory_lock(1)""",
    )
    report = waiting(a, f"{TOTAL} WHERE n > (SELECT later())")
    run(b, "UPDATE t SET n = 2")
    run(b, "SELECT pg_advisory_unlock(1)")
    assert ended(report) == [[(100,)]]
    assert launched(a, f"{TOTAL} WHERE n > (SELECT later())") == 2


def test_workers_pass_a_lock_that_waits_for_their_leader(sessions):
    a, b, c = sessions.all
    run(b, "SELECT pg_advisory_lock(1)")
    report = waiting(a, HELD_UP.format("id"))
    change = waiting(c, "ALTER TABLE t ALTER n TYPE bigint USING 2")
    run(b, "SELECT pg_advisory_unlock(1)")
    assert ended(report, change) == [[(100, 5050)], -1]
    assert run(a, TOTAL) == [(200,)]


def test_a_deadlock_through_a_workers_function_has_one_victim(sessions):
    a, b, c = sessions.all
    run(b, "BEGIN; LOCK other")
    report = begun(a, "SELECT sum(stable_n()) FROM t")
    until(lambda: run(c, f"SELECT pg_blocking_pids({a.get_backend_pid()}) <> '{{}}'") == [(True,)])
    outcomes = ended(report, begun(b, "LOCK t; COMMIT"))
    assert outcomes in (["40P01", -1], [[(100,)], "40P01"])


def test_workers_read_a_table_as_it_was_before_a_rewrite(sessions):
    a, b = sessions.a, sessions.b
    run(a, "BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE other")
    run(b, "UPDATE t SET n = 2")
    run(b, "VACUUM FULL t")
    assert launched(a, TOTAL) == 2
    assert run(a, TOTAL) == [(100,)]


def test_workers_read_as_of_their_leaders_time(sessions):
    a, b, query = sessions.a, sessions.b, "SELECT sum(n), sum(stable_n()), sum(volatile_n()) FROM t"
    [(then,)] = run(b, "SELECT clock_timestamp()::text FROM pg_sleep(0.02)")
    run(b, "SELECT pg_sleep(0.02)")
    run(b, "UPDATE t SET n = 2; TRUNCATE other")
    run(b, "VACUUM FULL t")
    run(a, f"SET ourodb.as_of = '{then}'; PREPARE q AS {query}")
    assert launched(a, "EXECUTE q") == 2
    assert run(a, "EXECUTE q") == [(100, 100, 100)]


def test_an_error_or_a_timeout_in_the_workers_leaves_the_session_usable(sessions):
    a = sessions.a
    assert outcome(a, "SELECT sum(n / (id - 50)) FROM t") == "22012"
    assert outcome(a, "SET LOCAL statement_timeout = 200; SELECT count(pg_sleep(60)) FROM t") == "57014"
    assert run(a, TOTAL) == [(100,)]


@pytest.mark.gate
def test_a_worker_refuses_an_advisory_lock_that_other_servers_would_not_see(servers):
    run(servers.a, ACCOUNTS)
    run(
        servers.a,
        """CREATE FUNCTION f(int) RETURNS bool PARALLEL SAFE LANGUAGE plpgsql
           AS 'BEGIN RETURN pg_try_advisory_xact_lock($1); END'""",
    )
    force(servers.a)
    assert outcome(servers.a, "SELECT count(f(id)) FROM t") == "0A000"


def test_explain_sums_the_requests_and_hits_of_the_workers(url, connect):
    session = connect(url)
    run(session, "CREATE TABLE t AS SELECT generate_series(1, 20000) n; SET ourodb.use_cache = off")
    pages = 20000 / 4096
    force(session)
    assert pages <= analyzed(session, TOTAL)["Store Requests"] <= 5 * pages
    run(session, f"SET ourodb.use_cache = on; {TOTAL}")
    assert analyzed(session, TOTAL)["Cache Hits"] >= 20000


def test_a_scan_starts_without_asking_all_its_ranges(url, connect):
    session, ranges = connect(url), 24
    points = ", ".join(str(100 * number) for number in range(1, ranges))
    run(session, "CREATE EXTENSION ourodb; CREATE TABLE t (id int PRIMARY KEY, n int)")
    run(session, f"SELECT ourodb.split('t', {points})")
    run(session, f"INSERT INTO t SELECT i, 1 FROM generate_series(1, {100 * ranges}) i; ANALYZE t")
    force(session, **{"ourodb.use_cache": "off"})
    # Once the table is split, a whole scan takes a sample and a page of each range.
    until(lambda: analyzed(session, TOTAL)["Store Requests"] >= 2 * ranges)
    # The planner takes this condition for rare, and so expects to read the whole table.
    first = "SELECT id FROM t WHERE n + 0 = 1 LIMIT 12"
    assert "Parallel Seq Scan" in kinds_of_nodes(session, first)
    assert analyzed(session, first)["Store Requests"] < ranges / 2
    assert run(session, TOTAL) == [(100 * ranges,)]


def test_workers_leave_the_extensions_own_processes_free(sessions):
    run(sessions.b, "ALTER TABLE t SET (parallel_workers = 40)")
    run(sessions.a, "SET max_parallel_workers = 40; SET max_parallel_workers_per_gather = 40")
    assert launched(sessions.a, f"{TOTAL} WHERE pg_sleep(0.005) IS NOT NULL") <= 12
    assert run(sessions.a, "SHOW max_parallel_workers") == [("40",)]


@pytest.mark.parametrize(
    ("rows", "query", "is_parallel"),
    [
        (20_000, TOTAL, False),
        (1e6, TOTAL, True),
        (1e9, "TABLE t", False),
        (1e9, f"{TOTAL} WHERE id = 5", False),
        (1e9, "SELECT * FROM t WHERE id > 5 ORDER BY id LIMIT 10", False),
        (1e9, "SELECT count(*) FROM t a JOIN t b ON b.id = a.n WHERE a.id IN (1, 2, 3)", False),
        (1e9, f"{TOTAL} WHERE id > 50", True),
    ],
)
def test_the_usual_settings_give_workers_only_to_large_reports(url, connect, rows, query, is_parallel):
    session = connect(url)
    run(session, ACCOUNTS)
    run(session, f"UPDATE pg_class SET reltuples = {rows} WHERE oid = 't'::regclass")
    assert ("Gather" in str(run(session, f"EXPLAIN {query}"))) == is_parallel


@pytest.mark.gate
def test_all_processes_show_the_same_transactions_as_open(servers):
    """A reader of an outbox would skip the rows that only one of the processes takes for too new."""
    a, b, c = servers.all
    run(b, f"{ACCOUNTS}; SELECT pg_current_xact_id()")
    run(c, "BEGIN; INSERT INTO other VALUES (2)")
    run(b, "SELECT pg_current_xact_id()")
    run(force(a), "BEGIN ISOLATION LEVEL REPEATABLE READ")
    of_leader = run(a, "SELECT pg_current_snapshot()")
    run(c, "ROLLBACK")
    assert run(a, "SELECT pg_current_snapshot() FROM t") == of_leader * 100


@pytest.mark.gate
@pytest.mark.parametrize(
    ("query", "workers"),
    [
        ("SELECT id, (SELECT n FROM t WHERE id = o.n) FROM o LIMIT 900", 0),
        # Each call of the function starts workers for its own query, so only a few rows call it.
        ("SELECT sum((SELECT n FROM t WHERE id = o.n)), sum(volatile_n()) FILTER (WHERE id < 4) FROM o", 0),
        ("SELECT * FROM o LEFT JOIN LATERAL (SELECT n FROM t WHERE id = o.n LIMIT 1) x ON true LIMIT 900", 0),
        ("SELECT id, (SELECT n FROM t WHERE id = o.n) FROM o WHERE id = 5 LIMIT 900", 2),
        ("SELECT id, (SELECT max(i) FROM generate_series(1, o.n % 3) i) FROM o LIMIT 900", 2),
    ],
)
def test_a_plan_gets_no_workers_if_their_rows_would_each_cost_a_request(url, connect, query, workers):
    session = connect(url)
    run(session, f"CREATE TABLE o AS SELECT i id, i n FROM generate_series(1, 1000) i; {ACCOUNTS}")
    assert launched(force(session, enable_memoize="off"), query) == workers


LOOKUP = "(SELECT n FROM far WHERE id = o.n)"
ABOVE_GATHER = [
    f"SELECT id, {LOOKUP} FROM o",
    f"SELECT id, {LOOKUP} + (SELECT max(id) FROM o) FROM o WHERE id > (SELECT min(id) FROM o) ORDER BY -id",
    f"SELECT sum({LOOKUP}) FROM o",
    f"SELECT id, {LOOKUP} FROM o ORDER BY -id LIMIT 800 OFFSET 10",
    f"""SELECT (SELECT sum(x * v) FROM (SELECT {LOOKUP} x FROM o ORDER BY -id LIMIT 300 * v) s)
        FROM generate_series(1, 4) v""",
    f"SELECT n, count(*), {LOOKUP} FROM o GROUP BY 1 ORDER BY 1",
    f"(SELECT {LOOKUP} FROM o WHERE id > 400 ORDER BY id) UNION ALL (SELECT {LOOKUP} FROM o WHERE id <= 400)",
    f"SELECT ARRAY(SELECT {LOOKUP} + v FROM o ORDER BY id) FROM generate_series(1, 2) v",
    "SELECT * FROM o LEFT JOIN LATERAL (SELECT n FROM far WHERE id = o.n LIMIT 1) x ON true",
]


def test_searches_for_the_rows_of_workers_go_in_batches(servers):
    a, b, count = servers.a, servers.b, 1000
    run(
        b,
        f"""CREATE TABLE o AS SELECT i id, i * 7919 % {count} * 10 n FROM generate_series(1, {count}) i;
            CREATE TABLE far (id int PRIMARY KEY, n int); INSERT INTO far SELECT i, i FROM generate_series(0, 9999) i;
            ANALYZE""",
    )
    force(a, enable_memoize="off", parallel_leader_participation="on")
    for query in ABOVE_GATHER:
        # This takes the rows out of the other server's cache.
        run(b, "TRUNCATE far; INSERT INTO far SELECT i, -i FROM generate_series(0, 9999) i")
        report = analyzed(a, query)
        assert any(node.get("Workers Launched") for node in nodes_of(report["Plan"])), query
        assert report["Store Requests"] < count / 20, query
        assert sorted(run(a, query)) == sorted(run(b, query)), query


def test_many_small_partitions_are_read_in_batches_by_a_parallel_plan(servers):
    count, query = 120, "SELECT count(*) FROM p"
    partition = "CREATE TABLE p{0} PARTITION OF p FOR VALUES IN ({0});"
    run(
        servers.a,
        f"""CREATE TABLE p (k int) PARTITION BY LIST (k); {"".join(map(partition.format, range(count)))}
            INSERT INTO p SELECT i % {count} FROM generate_series(1, {count * 10}) i; ANALYZE p""",
    )
    run(servers.b, "SET parallel_setup_cost = 0")
    report = analyzed(servers.b, query)
    assert any(node["Parallel Aware"] for node in nodes_of(report["Plan"]))
    assert report["Store Requests"] < count / 4
    assert run(servers.b, query) == [(count * 10,)]
