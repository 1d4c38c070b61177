"""CREATE INDEX and REINDEX with CONCURRENTLY let writers go on, and end with an index that equals its table."""

from __future__ import annotations

from concurrent.futures import Future, ThreadPoolExecutor
from random import Random
from typing import Any

import pytest
from tests.postgres.rings import counted_by
from tests.postgres.tables.sessions import TIMEOUT_S, blocked, outcome, run, wait_until_blocked

TABLE = """
    CREATE TABLE t (id int PRIMARY KEY, u int);
    INSERT INTO t SELECT i, i FROM generate_series(1, 100) i;
    CREATE FUNCTION gate(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        PERFORM pg_advisory_xact_lock_shared(CASE WHEN phase ^@ 'building' THEN 1 ELSE 2 END)
        FROM pg_stat_progress_create_index WHERE pid = pg_backend_pid();
        RETURN true;
    END $$
"""
STRICT, GUARDED = "u", "(ARRAY[u])"
LOCK_REQUESTS = 'postgres_waits{cause="lock"}'


class Build:
    """A build that stands still once it has read its rows, and again once its validation has."""

    def __init__(self, url: str, connect: Any, kind: str, key: str) -> None:
        # After a failure the writer closes first, or the builder's connection would wait for it for ever.
        self.builder, self.writer = connect(url), connect(url)
        run(self.writer, f"{TABLE}; SELECT pg_advisory_lock(1), pg_advisory_lock(2)")
        statement = f"CREATE {kind} INDEX CONCURRENTLY i ON t ({key}) WHERE gate(id)"
        self.future: Future[Any] = blocked(self.builder, statement, self.writer)

    def open_gate(self, number: int, holder: Any = None) -> None:
        run(self.writer, f"SELECT pg_advisory_unlock({number})")
        wait_until_blocked(self.builder, self.future, holder or self.writer)


def check_index(session: Any, key: str, predicate: str) -> None:
    wanted = key.replace("u", "n")
    search = f"SELECT n, unnest(ARRAY(SELECT id FROM t WHERE {key} = {wanted} AND {predicate}))"
    search += " FROM generate_series(0, 310) n"
    assert "Index Cond" in str(run(session, f"SET enable_seqscan = off; EXPLAIN {search}"))
    assert sorted(run(session, search)) == sorted(run(session, "SELECT u, id FROM t WHERE u + 0 >= 0"))


@pytest.mark.parametrize(("kind", "key"), [("", "u"), ("UNIQUE", STRICT), ("UNIQUE", GUARDED)])
def test_an_index_gets_what_was_written_in_each_phase(either_url, connect, kind, key):
    build = Build(either_url, connect, kind, key)
    run(build.writer, "UPDATE t SET u = u + 100 WHERE id > 50; DELETE FROM t WHERE id < 5")
    run(
        build.writer, "UPDATE t SET id = -id WHERE id = 6; INSERT INTO t VALUES (1, 2), (200, 7), (201, NULL)"
    )
    build.open_gate(1)
    run(build.writer, "INSERT INTO t VALUES (3, 3), (4, 51); DELETE FROM t WHERE id IN (200, 60)")
    run(
        build.writer,
        "INSERT INTO t VALUES (202, 52) ON CONFLICT DO NOTHING; UPDATE t SET u = 70 WHERE id = 70",
    )
    assert outcome(build.writer, "INSERT INTO t VALUES (203, 7)") == ("23505" if kind else 1)
    run(build.writer, "SELECT pg_advisory_unlock(2)")
    assert build.future.result(TIMEOUT_S) == -1
    assert run(build.writer, "SELECT u FROM t WHERE id = 202") == [(52,)]
    check_index(build.writer, key, "gate(id)")


@pytest.mark.parametrize("key", [STRICT, GUARDED])
def test_a_duplicate_of_a_row_that_the_index_lacks_fails_the_build(either_url, connect, key):
    build = Build(either_url, connect, "UNIQUE", key)
    run(build.writer, "INSERT INTO t VALUES (200, 200)")
    build.open_gate(1)
    run(build.writer, "BEGIN; INSERT INTO t VALUES (201, 200)")
    build.open_gate(2)
    run(build.writer, "COMMIT")
    assert build.future.result(TIMEOUT_S) == "23505"
    run(build.writer, "VACUUM FULL t")
    assert run(build.writer, "SELECT indisvalid FROM pg_index WHERE indexrelid = 'i'::regclass") == [(False,)]
    run(build.writer, "DELETE FROM t WHERE id = 201")
    run(build.writer, "REINDEX INDEX CONCURRENTLY i")
    check_index(build.writer, key, "gate(id)")


@pytest.mark.gate
def test_missed_entries_are_repaired_in_batches(postgres_node, url, connect):
    build, rows = Build(url, connect, "", "u"), 2_000
    run(build.writer, f"INSERT INTO t SELECT -i, i % 300 FROM generate_series(1, {rows}) i")
    before = counted_by(postgres_node.nodes[0], LOCK_REQUESTS)
    run(build.writer, "SELECT pg_advisory_unlock_all()")
    assert build.future.result(TIMEOUT_S) == -1
    assert 0 < counted_by(postgres_node.nodes[0], LOCK_REQUESTS) - before < rows / 10
    check_index(build.writer, "u", "gate(id)")


@pytest.mark.gate
@pytest.mark.parametrize("kind", ["", "UNIQUE"])
def test_a_batch_of_repairs_waits_for_the_writer_of_one_of_its_rows(url, connect, kind):
    build = Build(url, connect, kind, "u")
    run(build.writer, "INSERT INTO t SELECT -i, 100 + i FROM generate_series(1, 100) i")
    build.open_gate(1)
    run(build.writer, "BEGIN; UPDATE t SET u = 305 WHERE id = -50")
    build.open_gate(2)
    run(build.writer, "UPDATE t SET u = 306 WHERE id = -10; UPDATE t SET u = 307 WHERE id = -90")
    run(build.writer, "COMMIT")
    assert build.future.result(TIMEOUT_S) == -1
    check_index(build.writer, "u", "gate(id)")


@pytest.mark.gate
def test_no_snapshot_from_before_the_repairs_searches_the_index(url, connect):
    build, exporter, importer = Build(url, connect, "", "u"), connect(url), connect(url)
    run(build.writer, "INSERT INTO t VALUES (200, 200)")
    build.open_gate(1)
    run(build.writer, "DELETE FROM t WHERE id = 1")
    [(name,)] = run(exporter, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()")
    build.open_gate(2, exporter)
    run(importer, f"BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{name}'")
    run(exporter, "COMMIT")
    assert build.future.result(TIMEOUT_S) == -1
    assert run(importer, "SELECT id FROM t WHERE u = 200 AND gate(id)") == [(200,)]


def test_reindex_renews_all_but_the_primary_keys(url, connect):
    one = connect(url)
    run(one, "CREATE TABLE t (id int PRIMARY KEY, u int, UNIQUE (u, id)) PARTITION BY RANGE (id)")
    run(one, "CREATE TABLE p PARTITION OF t DEFAULT; INSERT INTO t VALUES (1, 2)")
    oids = "VALUES ('p_pkey'::regclass::oid), ('p_u_id_key'::regclass::oid)"
    for scope in ("TABLE t", "TABLE p", "INDEX t_u_id_key", "SCHEMA public", "DATABASE", "INDEX p_pkey"):
        primary, other = run(one, oids)
        assert outcome(one, f"SELECT 1; REINDEX (CONCURRENTLY) {scope}") == "25001"
        run(one, "SET ROLE pg_monitor")
        assert outcome(one, f"REINDEX (CONCURRENTLY) {scope}") == "42501"
        run(one, "RESET ROLE")
        run(one, f"REINDEX (CONCURRENTLY) {scope}")
        assert primary in run(one, oids)
        assert (other in run(one, oids)) == scope.endswith("pkey")
    check_index(one, "u", "true")


def test_builds_keep_up_with_busy_writers(url, connect):
    one = connect(url)
    run(one, f"{TABLE}; CREATE UNIQUE INDEX ON t (u)")

    def write(seed: int) -> set[Any]:
        session, random, outcomes = connect(url), Random(seed), set()
        for _ in range(150):
            key, other = random.randrange(200), random.randrange(200)
            choices = [
                f"INSERT INTO t VALUES ({key}, {other}) ON CONFLICT DO NOTHING",
                f"UPDATE t SET {random.choice(['u', 'id'])} = {other} WHERE id = {key}",
                f"DELETE FROM t WHERE id = {key}",
            ]
            outcomes.add(outcome(session, random.choice(choices)))
        return outcomes

    for statement in ("CREATE INDEX CONCURRENTLY ON t ((-u))", "REINDEX TABLE CONCURRENTLY t"):
        with ThreadPoolExecutor(3) as pool:
            writers = pool.map(write, [len(statement) + each for each in range(3)])
            run(one, statement)
        assert set().union(*writers) <= {0, 1, "23505", "40P01"}
        for key in ("u", "-u"):
            check_index(one, key, "true")


def test_a_duplicate_that_leaves_its_entry_as_it_was_fails_the_build(either_url, connect):
    """The entries of such a collation have nothing of the text."""
    collation = (
        "CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false)"
    )
    run(connect(either_url), collation)
    build = Build(either_url, connect, "UNIQUE", "(u::text) COLLATE caseless")
    run(build.writer, "UPDATE t SET u = 50 WHERE id = 1")
    run(build.writer, "SELECT pg_advisory_unlock_all()")
    assert build.future.result(TIMEOUT_S) == "23505"
    run(build.writer, "DELETE FROM t WHERE id > 9")
    assert outcome(build.writer, "REINDEX INDEX CONCURRENTLY i") == -1
