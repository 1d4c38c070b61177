"""A statement reads as of its start, whatever it waits for, and PostgreSQL's functions describe that snapshot."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.postgres.differential.comparison import assert_same
from tests.postgres.differential.player import play
from tests.postgres.tables.sessions import blocked, outcome, requests_of, run

TABLE = """
CREATE TABLE t (id int PRIMARY KEY, v int, w int); CREATE INDEX ON t (w)
INSERT INTO t SELECT n, n, n FROM generate_series(1, 9) n
CREATE FUNCTION look() RETURNS text STABLE LANGUAGE plpgsql AS $$ BEGIN RETURN concat_ws(' ',
    (SELECT sum(v) FROM t), (SELECT v FROM t WHERE id = 1), (SELECT max(id) FROM t),
    (SELECT id FROM t WHERE v = 2), (SELECT v FROM t WHERE w = 3)); END $$
"""


def while_a_query_waits(change):
    return f"""{TABLE}B> SELECT pg_advisory_lock(7)
SELECT pg_advisory_xact_lock(7), look()
B> UPDATE t SET v = v + 10, w = w + 1; DELETE FROM t WHERE id = 9
B> {change}
B> SELECT pg_advisory_unlock(7)
SELECT look()"""


@pytest.mark.gate("SELECT", "CREATE INDEX ON t (v)", "REINDEX TABLE t")
@pytest.mark.parametrize(
    "change",
    [
        "SELECT",
        "CREATE INDEX ON t (v)",
        "REINDEX TABLE t",
        "VACUUM FULL t, t",
        "CLUSTER t USING t_pkey; CLUSTER t",
        "COPY t (id) FROM PROGRAM 'seq 100 200'",
        "TRUNCATE t",
        "TRUNCATE t; CLUSTER t USING t_pkey",
    ],
)
def test_a_query_that_waits_keeps_its_snapshot(tiny_url, plain_url, change):
    assert_same(tiny_url, plain_url, while_a_query_waits(change))


@pytest.mark.parametrize(
    "change", ["ADD x int DEFAULT 1; CLUSTER t USING t_pkey", "DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (v)"]
)
def test_old_rows_that_no_longer_fit_their_table_are_refused(url, change):
    script = while_a_query_waits(f"ALTER TABLE t {change}")
    assert [one.error for one in play(url, script) if one.error] == ["40001"]


@pytest.mark.gate
def test_cursors_waiting_updates_and_repeatable_reads_keep_their_snapshots(url, plain_url):
    script = """BEGIN; DO $$ DECLARE c refcursor = 'c'; BEGIN OPEN c FOR SELECT look(); END $$
B> UPDATE t SET v = v + 1; CREATE INDEX ON t (v)
SELECT look()
FETCH c
COMMIT
B> BEGIN; UPDATE t SET v = v + 1
UPDATE t SET w = 0 WHERE id = 1 RETURNING v, look()
B> COMMIT
BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1
B> UPDATE t SET v = 0 WHERE id = 1; CREATE TABLE versions AS SELECT id, xmin AS was FROM t
B> VACUUM FULL t
B> SELECT count(*) FROM t JOIN versions USING (id) WHERE t.xmin = was
UPDATE t SET v = 70 WHERE id = 2; SELECT look()
UPDATE t SET v = 70 WHERE id = 1"""
    assert_same(url, plain_url, TABLE + script)


@pytest.mark.gate
def test_the_current_snapshot_names_exactly_the_rows_that_a_statement_sees(url, connect):
    reader = connect(url)
    run(reader, "CREATE TABLE outbox (writer xid8 PRIMARY KEY DEFAULT pg_current_xact_id())")
    writes = "DO 'BEGIN FOR n IN 1..60 LOOP INSERT INTO outbox DEFAULT VALUES; COMMIT; END LOOP; END'"
    seen = {}
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(run, connect(url), writes) for _ in range(3)]
        while not all(writer.done() for writer in writers):
            seen.update(run(reader, "SELECT pg_current_snapshot(), count(*) FROM outbox"))
    assert run(reader, "SELECT count(*) FROM outbox") == [(180,)]
    for snapshot, count in seen.items():
        named = f"SELECT count(*) FROM outbox WHERE pg_visible_in_snapshot(writer, '{snapshot}')"
        assert run(reader, named) == [(count,)]


def test_a_row_that_comes_with_a_revoke_stays_hidden(url, connect):
    """No GRANT falls within a read: as in PostgreSQL, a new right also opens an earlier snapshot."""
    owner, reader = connect(url), connect(url)
    run(owner, "CREATE TABLE notes (id int PRIMARY KEY)")
    run(reader, "SET ROLE pg_signal_backend")
    with ThreadPoolExecutor() as pool:
        for _ in range(60):
            run(owner, "DELETE FROM notes; GRANT SELECT ON notes TO PUBLIC")
            revoking = pool.submit(
                run, owner, "REVOKE SELECT ON notes FROM PUBLIC; INSERT INTO notes VALUES (1)"
            )
            while not revoking.done():
                assert outcome(reader, "TABLE notes") in ([], "42501")
            revoking.result()


def test_a_revoke_after_the_first_check_hides_a_cached_row(url, connect):
    owner, reader, holder = connect(url), connect(url), connect(url)
    run(
        owner,
        "CREATE TABLE notes (id int PRIMARY KEY); CREATE TABLE gate (id int); CREATE INDEX ON gate (id)",
    )
    run(owner, "INSERT INTO gate VALUES (1); GRANT SELECT ON notes, gate TO PUBLIC")
    run(reader, "SET ROLE pg_signal_backend; SET enable_seqscan = off")
    run(reader, "PREPARE asked AS SELECT notes.id FROM notes, gate WHERE gate.id = 1")
    assert run(reader, "EXECUTE asked") == []
    # A prepared plan locks its indexes after it has checked its rights.
    run(holder, "BEGIN; ALTER INDEX gate_id_idx SET TABLESPACE pg_default")
    asked = blocked(reader, "EXECUTE asked", holder)
    run(owner, "REVOKE SELECT ON notes FROM PUBLIC; INSERT INTO notes VALUES (7)")
    assert run(owner, "TABLE notes") == [(7,)]
    assert requests_of(owner, "TABLE notes") <= 1
    run(holder, "ROLLBACK")
    assert asked.result() == []
