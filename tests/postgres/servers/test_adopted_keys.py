"""ADD PRIMARY KEY USING INDEX. If this fails, it locks a table for hours, or look-ups by the new key miss rows."""

from __future__ import annotations

import pytest
from tests.postgres.tables.sessions import outcome, run

TABLE = """
    CREATE TABLE t (id int PRIMARY KEY, wide varchar(9) COLLATE "C" NOT NULL, n int, body text);
    ALTER TABLE t ALTER body SET STORAGE EXTERNAL;
    INSERT INTO t SELECT i, 9 - i, i, repeat('x', 3000) FROM generate_series(1, 5) i;
    CREATE INDEX ON t (n); CREATE UNIQUE INDEX wide ON t (wide)
"""
SWAP = "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD CONSTRAINT t_pkey PRIMARY KEY USING INDEX wide"
STORAGE = (
    "SELECT oid, relfilenode FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind <> 'S'"
)
BORDERS = "SELECT first FROM ourodb.shards WHERE relation = 't'::regclass"
REFILL = "INSERT INTO t SELECT i, 9 - i, i, repeat('x', 3000) FROM generate_series(1, 5) i"


def check_key(session):
    run(session, "SET enable_seqscan = off")
    assert run(session, "SELECT n, length(body) FROM t WHERE wide = '7'") == [(2, 3000)]
    assert outcome(session, "INSERT INTO t VALUES (77, '7')") == "23505"
    run(session, "BEGIN; INSERT INTO t VALUES (1, '0', 0); UPDATE t SET wide = '1' WHERE n = 3")
    run(
        session,
        "INSERT INTO t VALUES (1, '8') ON CONFLICT (wide) DO UPDATE SET n = 9; DELETE FROM t WHERE wide = '4'",
    )
    assert run(session, "SELECT n FROM t ORDER BY wide") == [(0,), (3,), (4,), (2,), (9,)]
    run(session, "ROLLBACK")


def test_a_key_grows_from_int_to_bigint_in_its_storage(anywhere):
    a, b, c = anywhere.all
    run(
        a,
        """CREATE TABLE t (id serial PRIMARY KEY, n int UNIQUE); INSERT INTO t (n) SELECT generate_series(1, 50);
        CREATE TABLE children (id bigint CONSTRAINT parent REFERENCES t); INSERT INTO children VALUES (3), (4);
        ALTER TABLE t ADD wide bigint;
        CREATE FUNCTION widen() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.wide = new.id; RETURN new; END';
        CREATE TRIGGER widen BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION widen()""",
    )
    run(b, "UPDATE t SET wide = id")
    run(
        b,
        "ALTER TABLE t ADD CHECK (wide IS NOT NULL); PREPARE find AS SELECT n FROM t WHERE id = 3; EXECUTE find",
    )
    run(a, "CREATE UNIQUE INDEX CONCURRENTLY wide ON t (wide)")
    before = run(c, f"BEGIN ISOLATION LEVEL REPEATABLE READ; {STORAGE}")
    run(
        a,
        f"""ALTER TABLE children DROP CONSTRAINT parent; {SWAP}; DROP TRIGGER widen ON t;
        ALTER SEQUENCE t_id_seq AS bigint OWNED BY t.wide RESTART 5000000000;
        ALTER TABLE t ALTER wide SET DEFAULT nextval('t_id_seq'), DROP id; ALTER TABLE t RENAME wide TO id;
        ALTER TABLE children ADD CONSTRAINT parent FOREIGN KEY (id) REFERENCES t ON UPDATE CASCADE NOT VALID""",
    )
    assert set(run(a, STORAGE)) < set(before)
    assert run(b, "ALTER TABLE children VALIDATE CONSTRAINT parent; EXECUTE find") == [(3,)]
    assert run(b, "INSERT INTO t (n) VALUES (0) RETURNING id") == [(5_000_000_000,)]
    run(b, "UPDATE t SET id = -3 WHERE id = 3; INSERT INTO t (id, n) VALUES (3, -1)")
    assert run(c, "SET enable_seqscan = off; SELECT n FROM t WHERE id = 3") == [(3,)]
    run(c, "COMMIT")
    assert anywhere.everywhere("SELECT id, n FROM t JOIN children USING (id) ORDER BY id") == [
        (-3, 3),
        (4, 4),
    ]
    assert (
        outcome(c, "DELETE FROM t WHERE id = 4") == outcome(c, "INSERT INTO children VALUES (99)") == "23503"
    )


@pytest.mark.gate("ours-statements0", "ours-statements1", "ours-statements2")
@pytest.mark.parametrize(
    "statements",
    [
        [
            "REINDEX TABLE t; REINDEX INDEX t_pkey",
            "REINDEX TABLE CONCURRENTLY t",
            "VACUUM FULL t",
            'ALTER TABLE t ALTER wide TYPE varchar(20) COLLATE "C"',
            "BEGIN; CLUSTER t USING t_pkey; ROLLBACK",
            "CLUSTER t USING t_pkey",
            "ALTER TABLE t CLUSTER ON t_pkey, REPLICA IDENTITY USING INDEX t_pkey; REINDEX TABLE t",
        ],
        ["ALTER TABLE t ALTER n TYPE bigint", "REINDEX TABLE t"],
        [f"TRUNCATE t; {REFILL}", "VACUUM FULL t"],
    ],
)
def test_the_key_outlasts_rebuilds_on_other_servers(anywhere, statements):
    run(anywhere.a, TABLE)
    run(anywhere.a, SWAP)
    for statement in statements:
        run(anywhere.b, statement)
        check_key(anywhere.c)


def test_an_adoption_after_a_rollback_and_beside_other_changes(anywhere):
    a, b, _ = anywhere.all
    for swap in [
        SWAP,
        f"DELETE FROM t; {SWAP}; {REFILL}",
        f"{SWAP}, ALTER n TYPE bigint",
        f'{SWAP}, ALTER wide TYPE varchar(5) COLLATE "C"',
        f"{SWAP}; REINDEX TABLE t",
    ]:
        run(a, f"DROP TABLE IF EXISTS t; {TABLE}")
        assert run(a, f"BEGIN; {SWAP}; ROLLBACK; SELECT wide FROM t WHERE id = 2") == [("7",)]
        run(a, swap)
        check_key(a)
        check_key(b)
    run(a, f"DROP TABLE t; {TABLE}; {SWAP} INITIALLY DEFERRED")
    assert run(b, "UPDATE t SET wide = wide::int - 1; SELECT n FROM t WHERE wide = '7'") == [(1,)]
    assert outcome(b, "UPDATE t SET wide = '7'") == "23505"


@pytest.mark.gate
def test_borders_need_the_rows_under_their_key_and_the_past_does_not(servers):
    one, split = servers.a, "SELECT FROM ourodb.split('t', '6')"
    run(one, f"CREATE EXTENSION ourodb; {TABLE}; {SWAP}; SET enable_seqscan = off")
    [(time,)] = run(one, "SELECT now()")
    run(one, split)
    run(one, f"SET ourodb.as_of = '{time}'")
    assert run(one, "SELECT n, length(body) FROM t WHERE wide = '7'") == [(2, 3000)]
    run(one, "RESET ourodb.as_of")
    run(one, f"{split}; CREATE UNIQUE INDEX wide ON t (wide, n)")
    run(one, f"TRUNCATE t; {REFILL}; {SWAP}")
    assert ("6",) in run(one, BORDERS)
    run(one, f"CREATE UNIQUE INDEX wide ON t (wide); {SWAP}")
    assert ("6",) in run(one, BORDERS)
    run(one, "SELECT ourodb.place('t')")


@pytest.mark.gate
@pytest.mark.parametrize(
    "statement",
    [
        """SELECT ourodb.place('t', first => '6', replicas => '{"datacenter1": 3}')""",
        "SELECT ourodb.split('t', wide) FROM t WHERE n IN (2, 3)",
        """BEGIN ISOLATION LEVEL REPEATABLE READ; DECLARE c CURSOR FOR TABLE t; SELECT ourodb.split('t', '6');
        SAVEPOINT s; SELECT ourodb.place('t'); ROLLBACK TO s; UPDATE t SET id = -id; COMMIT""",
    ],
)
def test_a_border_rewrites_the_table_once_and_says_so(servers, statement):
    a, b, _ = servers.all
    collated = TABLE.replace('"C"', '"unicode"')
    run(a, f"CREATE EXTENSION ourodb; {collated}; {SWAP}; ALTER TABLE t CLUSTER ON t_n_idx")
    check_key(b)
    run(a, statement)
    assert ("6",) in run(b, BORDERS)
    run(a, statement)
    assert sum("rewriting" in notice for notice in a.notices) == 1
    check_key(b)
    assert run(b, "SELECT indexrelid::regclass FROM pg_index WHERE indisclustered") == [("t_n_idx",)]
    run(a, "SELECT ourodb.place('t')")
