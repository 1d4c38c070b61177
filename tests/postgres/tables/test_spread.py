"""Tables and indexes whose keys have buckets. If this fails, a spread relation gives other answers than PostgreSQL."""

from __future__ import annotations

import pytest
from tests.postgres.catalog.servers import open_store
from tests.postgres.tables.sessions import outcome, requests_of, run

from ourodb.base.time_slices import finish
from ourodb.postgres.stored_names import read_relations

EXTENSION = "CREATE EXTENSION ourodb"
SCHEMA = """
CREATE TABLE events (id bigserial PRIMARY KEY, at timestamptz, kind int, name text COLLATE "en-x-icu", code numeric,
    tags int[], body text);
CREATE INDEX by_time ON events (at DESC NULLS LAST);
CREATE INDEX by_kind ON events (kind, id);
CREATE INDEX by_name ON events (name);
CREATE UNIQUE INDEX by_code ON events (code);
CREATE INDEX ON events USING gin (tags);
CREATE TABLE notes (event bigint REFERENCES events ON DELETE CASCADE ON UPDATE CASCADE, n int, PRIMARY KEY (event, n));
CREATE TABLE log (line int);
INSERT INTO events (at, kind, name, code, tags, body)
    SELECT CASE WHEN n % 50 > 0 THEN timestamptz '2026-01-01Z' + n / 3 * interval '1 s' END, n % 7,
        (ARRAY['eva', 'Eva', 'Éva', 'adam', 'Zoe'])[1 + n % 5] || n % 11,
        nullif(n % 400, 0) + n / 400 * 400, ARRAY[n % 9],
        CASE WHEN n % 100 = 0 THEN (SELECT string_agg(md5(n || '.' || i), '') FROM generate_series(1, 300) i) END
    FROM generate_series(1, 600) n;
INSERT INTO notes SELECT n / 2, n FROM generate_series(2, 300) n;
INSERT INTO log SELECT generate_series(1, 100)
"""
RELATIONS = ("events", "by_time", "by_kind", "by_name", "by_code", "notes", "log")
STATEMENTS = [
    "SELECT id, md5(body) FROM events ORDER BY id",
    "SELECT id FROM events ORDER BY id DESC LIMIT 10",
    "SELECT min(id), max(id), min(at), max(at) FROM events",
    "SELECT id FROM events WHERE id IN (500, 3, 77, 9000, 4) ORDER BY id DESC",
    "SELECT kind FROM events WHERE id = 77",
    "SELECT at FROM events WHERE at > '2026-01-01 00:02Z' ORDER BY at",
    "SELECT at FROM events ORDER BY at DESC NULLS LAST OFFSET 580",
    "SELECT kind, id FROM events WHERE kind IN (1, 5) AND id BETWEEN 100 AND 200 ORDER BY kind DESC, id DESC",
    "SELECT name FROM events WHERE name >= 'Eva3' ORDER BY name LIMIT 200",
    "SELECT count(*) FROM events WHERE code IS NULL",
    "SELECT count(*) FROM events WHERE id < 100 OR id BETWEEN 50 AND 150 OR kind = 3 OR code IN (7, 8)",
    "SELECT count(*) FROM events WHERE tags @> '{4}'",
    "SELECT event FROM notes WHERE n = 17",
    "SELECT e.id, n FROM events e JOIN notes ON event = e.id WHERE kind = 2 ORDER BY 1, 2",
    "INSERT INTO events (id) VALUES (5)",
    "INSERT INTO events (code) VALUES (7.00)",
    "INSERT INTO notes VALUES (9000, 1)",
    "INSERT INTO events (id, kind) SELECT generate_series(590, 620), 9 ON CONFLICT (id) DO UPDATE SET kind = 8",
    "INSERT INTO events (id, code) VALUES (700, 7.0), (701, NULL) ON CONFLICT (code) DO NOTHING",
    "UPDATE events SET id = id + 1000, code = -code WHERE id BETWEEN 20 AND 40",
    "DELETE FROM events WHERE id BETWEEN 60 AND 100",
    "DELETE FROM log WHERE line % 2 = 0",
    "BEGIN; UPDATE events SET id = id + 2000 WHERE id % 5 = 0; DELETE FROM events WHERE id % 7 = 0",
    "DECLARE c SCROLL CURSOR FOR SELECT id FROM events ORDER BY id; FETCH 40 FROM c",
    "FETCH BACKWARD 25 FROM c",
    "MOVE LAST FROM c; FETCH BACKWARD 30 FROM c",
    "FETCH 3 FROM c",
    "COMMIT",
    "SELECT id, kind, code, md5(body) FROM events ORDER BY id",
    "SELECT * FROM notes ORDER BY 1, 2",
    "SELECT sum(line) FROM log",
]


def call(function: str, *relations: str) -> str:
    return "; ".join(f"SELECT ourodb.{function}('{each}')" for each in relations)


def is_spread(session, table: str) -> bool:
    """A plain table's scan has the order of its keys."""
    ids = run(session, f"SELECT id FROM {table}")
    assert len(ids) >= 100
    return ids != sorted(ids)


def refuses_borders(session, relation: str) -> bool:
    """Unless it does, the relation then has a border."""
    return outcome(session, f"SELECT ourodb.split('{relation}', 5)") == "55000"


@pytest.fixture
def session(url, connect):
    session = connect(url)
    run(session, EXTENSION)
    run(session, "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE INDEX by_n ON t (n)")
    run(session, "INSERT INTO t SELECT n, n FROM generate_series(1, 200) n")
    return session


@pytest.mark.parametrize(("node", "way_back"), [("url", False), ("url", True), ("tiny_url", False)])
def test_answers_are_those_of_postgresql(request, plain_url, connect, node, way_back):
    ours, plain = connect(request.getfixturevalue(node)), connect(plain_url)
    for each in (ours, plain):
        run(each, f"{SCHEMA}; SET enable_seqscan = off; SET enable_sort = off")
    run(ours, f"{EXTENSION}; {call('spread', *RELATIONS)}")
    if way_back:
        run(ours, call("unspread", *RELATIONS[::2]))
    for statement in STATEMENTS:
        assert outcome(ours, statement) == outcome(plain, statement), statement


def test_the_buckets_are_a_stored_format_and_rising_keys_fill_them_evenly(session):
    """The hash is written out here, from the description of the format."""

    def bucket(number: int) -> int:
        body = number.to_bytes((number.bit_length() + 7) // 8, "big")
        hashed = 0xCBF29CE484222325
        for byte in bytes([2, 0x80 + len(body)]) + body:
            hashed = (hashed ^ byte) * 0x100000001B3 % 2**64
        for factor in (0xFF51AFD7ED558CCD, 0xC4CEB9FE1A85EC53):
            hashed = (hashed ^ hashed >> 33) * factor % 2**64
        return hashed >> 60

    run(session, f"{call('spread', 't')}; INSERT INTO t SELECT generate_series(201, 8000)")
    numbers = range(1, 8001)
    assert [id for (id,) in run(session, "SELECT id FROM t")] == sorted(numbers, key=bucket)
    assert all(400 < list(map(bucket, numbers)).count(each) < 600 for each in range(16))


def test_the_newest_rows_cost_one_request_at_any_size(session):
    def costs() -> tuple[int, int]:
        run(session, "ANALYZE t")
        newest, point = "SELECT * FROM t ORDER BY id DESC LIMIT 10", "SELECT * FROM t WHERE id = 50"
        return requests_of(session, newest), requests_of(session, point)

    run(session, call("spread", "t"))
    small = costs()
    run(session, "INSERT INTO t SELECT generate_series(201, 20000)")
    assert max(*small, *costs()) <= 2


@pytest.mark.gate
def test_the_planner_prefers_one_scan_to_many_searches_of_all_buckets(session):
    def searches(source: str) -> bool:
        return "Index Cond" in str(run(session, f"EXPLAIN SELECT t.* FROM {source}"))

    run(session, call("spread", "t", "by_n"))
    run(session, "ANALYZE t")
    assert searches("t WHERE n = 7")
    run(session, "INSERT INTO t SELECT n, n FROM generate_series(201, 5000) n")
    run(session, "CREATE TABLE sought AS SELECT 150 * generate_series(1, 30) AS value; ANALYZE t, sought")
    assert searches("t WHERE n IN (7, 8)")
    for source in (f"t WHERE {{}} IN {tuple(range(30))}", "sought JOIN t ON {} = value"):
        assert (searches(source.format("id")), searches(source.format("n"))) == (True, False), source


@pytest.mark.gate("VACUUM FULL t", "CLUSTER t USING by_n", "REINDEX TABLE t")
@pytest.mark.parametrize(
    "rewrite",
    [
        "VACUUM FULL t",
        "CLUSTER t USING by_n",
        "REINDEX TABLE t",
        "REINDEX INDEX CONCURRENTLY by_n",
        "ALTER TABLE t ALTER id TYPE bigint",
        "ALTER TABLE t ADD serial_number serial",
        "ALTER TABLE t DROP CONSTRAINT t_pkey; ALTER TABLE t ADD PRIMARY KEY (id, n)",
        "TRUNCATE t; INSERT INTO t SELECT n, n FROM generate_series(1, 200) n",
    ],
)
def test_a_rewrite_keeps_the_buckets(session, rewrite):
    run(session, call("spread", "t", "by_n"))
    run(session, rewrite)
    assert (is_spread(session, "t"), refuses_borders(session, "by_n")) == (True, True)
    run(session, "SET enable_seqscan = off")
    assert run(session, "SELECT id FROM t WHERE n > 197 ORDER BY n") == [(198,), (199,), (200,)]
    assert run(session, "SELECT n FROM t WHERE id = 7") == [(7,)]


@pytest.mark.gate
@pytest.mark.parametrize("name", ["by_n", "n" * 63])
def test_a_concurrent_reindex_spreads_only_the_index_that_was(session, name):
    run(session, f"DROP INDEX by_n; CREATE INDEX {name} ON t (n); CREATE INDEX by_n_too ON t (n) WHERE n > 9")
    run(session, call("spread", name))
    run(session, "REINDEX TABLE CONCURRENTLY t")
    assert (refuses_borders(session, name), refuses_borders(session, "by_n_too")) == (True, False)


@pytest.mark.gate
def test_a_rollback_undoes_it_and_the_way_back_lasts(session):
    run(
        session,
        f"BEGIN; {call('spread', 't', 'by_n')}; INSERT INTO t VALUES (0, 0); ROLLBACK; REINDEX TABLE t",
    )
    assert not is_spread(session, "t")
    run(session, call("spread", "t", "by_n", "t"))
    run(session, f"{call('unspread', 't', 'by_n')}; REINDEX TABLE t")
    assert (is_spread(session, "t"), refuses_borders(session, "by_n")) == (False, False)


@pytest.mark.gate
def test_partitions_and_materialized_views(session):
    run(
        session,
        """CREATE TABLE p (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE low PARTITION OF p FOR VALUES FROM (0) TO (101);
        CREATE TABLE high PARTITION OF p DEFAULT;
        INSERT INTO p SELECT id FROM t;
        CREATE MATERIALIZED VIEW v AS SELECT id FROM t ORDER BY id""",
    )
    run(session, f"{call('spread', 'p', 'v')}; REFRESH MATERIALIZED VIEW v")
    assert all(is_spread(session, each) for each in ("low", "high", "v"))
    assert run(session, "SELECT id FROM p WHERE id > 98 ORDER BY id LIMIT 4") == [
        (99,),
        (100,),
        (101,),
        (102,),
    ]


@pytest.mark.parametrize(
    ("before", "statement", "code"),
    [
        ("", call("spread", "t_pkey"), "42809"),
        ("CREATE INDEX i ON t USING hash (n)", call("spread", "i"), "0A000"),
        ("ALTER TABLE t ADD CONSTRAINT i UNIQUE (n) DEFERRABLE", call("spread", "i"), "0A000"),
        ("ALTER TABLE t ADD CONSTRAINT i EXCLUDE (n WITH =)", call("spread", "i"), "0A000"),
        ("SELECT ourodb.split('t', 100)", call("spread", "t"), "55000"),
        ("", "SELECT ourodb.spread('t') FROM t", "55006"),
    ],
)
def test_refusals(session, before, statement, code):
    run(session, before or "SELECT")
    assert outcome(session, statement) == code
    run(session, "SELECT ourodb.place('t')")


def test_the_status_knows_which_relations_can_be_spread(session, postgres_node):
    def scan(first, end, *_):
        yield 1
        return [cell for pair in store.scan(first, end) for cell in pair], None

    run(
        session,
        """CREATE TABLE u (a int UNIQUE, b int UNIQUE DEFERRABLE, c jsonb UNIQUE, d text UNIQUE, EXCLUDE (a WITH =));
        CREATE INDEX ON u (c); CREATE INDEX ON u USING brin (a); CREATE INDEX ON u USING hash (a);
        CREATE INDEX ON u USING gin (c)""",
    )
    [database] = run(session, "SELECT oid, datname FROM pg_database WHERE datname = current_database()")
    with open_store(postgres_node) as store:
        relations = finish(read_relations(scan, *database))
    told = {one.name: one.can_spread for one in relations if one.table == "u"}
    assert len(told) == 10
    assert told == {name: outcome(session, call("spread", name)) != "0A000" for name in told}


def test_a_spread_index_that_becomes_deferrable_still_finds_duplicates(session):
    run(session, f"CREATE UNIQUE INDEX i ON t (n); {call('spread', 't', 'i')}")
    run(session, "ALTER TABLE t ADD UNIQUE USING INDEX i DEFERRABLE")
    assert run(session, "UPDATE t SET n = n + 1") == 200
    assert outcome(session, "INSERT INTO t VALUES (0, 9)") == "23505"


def test_an_earlier_snapshot_is_refused_and_never_misses_rows(session, url, connect):
    old = connect(url)
    run(old, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    [(before,)] = run(session, "SELECT clock_timestamp()")
    run(session, call("spread", "t"))
    assert outcome(old, "SELECT n FROM t WHERE id = 7") == "40001"
    run(session, f"SET ourodb.as_of = '{before}'")
    assert outcome(session, "SELECT n FROM t WHERE id = 7") == "72000"
