"""Loads of real sizes, which replicas store as files."""

from __future__ import annotations

import io
from concurrent.futures import ThreadPoolExecutor

import psycopg2
import pytest
from tests.durability.small_disk import small_disk
from tests.postgres.differential.comparison import assert_same
from tests.postgres.rings import postgres_ring
from tests.postgres.tables.sessions import TIMEOUT_S, outcome, run

from ourodb.base import limits
from ourodb.testing.process import until

__all__ = ["small_disk"]
pytestmark = pytest.mark.usefixtures("postgres_programs")

FILL = "CREATE TABLE {} AS SELECT id, md5(id::text) FROM generate_series(1, {}) id"
SWALLOWING = """
CREATE FUNCTION has_rows() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
    RETURN EXISTS (TABLE t);
EXCEPTION WHEN disk_full THEN
    RAISE NOTICE 'swallowed';
    RETURN NULL;
END $$;
CREATE FUNCTION look() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    PERFORM FROM t;
    RETURN NULL;
EXCEPTION WHEN disk_full THEN
    RAISE NOTICE 'swallowed';
    RETURN NULL;
END $$
"""
READERS = (
    "CREATE TRIGGER look AFTER INSERT ON t EXECUTE FUNCTION look()",
    "ALTER TABLE t ALTER seen SET DEFAULT has_rows()",
)


def sums(count: int) -> list[tuple[int, int]]:
    return [(count, count * (count + 1) // 2)]


@pytest.mark.gate
def test_each_number_of_rows_around_the_tiny_bounds(tiny_url, connect):
    session = connect(tiny_url)
    run(session, "SET enable_seqscan = off; CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE)")
    for count in range(1, 40):
        run(session, "BEGIN; TRUNCATE t")
        lines = "".join(f"{id}\t{id * 7 % 41}\n" for id in range(1, count + 1))
        session.cursor().copy_expert("COPY t FROM STDIN", io.StringIO(lines))
        run(session, "CREATE INDEX built ON t ((-id))")
        for end in ("COMMIT", "DROP INDEX built"):
            for condition in ("id > 0", "u > 0", "-id < 0"):
                assert run(session, f"SELECT count(*), sum(id) FROM t WHERE {condition}") == sums(count)
            run(session, end)


def test_nodes_that_are_killed_amid_a_load_lose_nothing(connect):
    def await_file(node) -> None:
        known = set(node.data.glob("*.sst"))
        until(lambda: set(node.data.glob("*.sst")) - known, lambda: "the load gets no file", TIMEOUT_S)

    with postgres_ring(nodes=3) as ring, ThreadPoolExecutor(1) as pool:
        seated, victim, _ = ring.nodes
        session = connect(ring.postgres_url(node=0))
        loading = pool.submit(run, session, FILL.format("t", 150_000))
        await_file(victim)
        victim.kill()
        loading.result()
        victim.start()
        loading = pool.submit(run, session, FILL.format("lost", 3_000_000))
        await_file(seated)
        for node in ring.nodes:
            node.kill()
        assert isinstance(loading.exception(), psycopg2.Error)
        ring.make_whole()
        ring.wait_for_postgres()
        session = connect(ring.postgres_url())
        assert run(session, "SELECT count(*), sum(id) FROM t WHERE md5 = md5(id::text)") == sums(150_000)
        assert outcome(session, "TABLE lost") == "42P01"


def test_a_failed_load_fails_its_copy_though_a_function_swallows_the_error(small_disk, monkeypatch, connect):
    reserve_kib = limits.DISK_FREE_BYTES_MIN >> 10
    small_disk.leave_free(4 * reserve_kib)
    monkeypatch.setattr("ourodb.testing.ring.new_folder", lambda: small_disk.path)
    with postgres_ring() as ring:
        session = connect(ring.postgres_url())
        run(session, f"{FILL.format('kept', 1)}; {SWALLOWING}")
        small_disk.leave_free(reserve_kib * 5 // 8)
        until(lambda: outcome(session, "UPDATE kept SET id = 1") == "53100", str, TIMEOUT_S, pause_s=0.2)
        run(session, "BEGIN; SAVEPOINT before")
        for reader in ("", *READERS):
            run(session, f"CREATE TABLE t (padding text, seen bool); {reader}")
            session.notices.clear()
            # These rows make exactly one load, so no later one can fail in its place.
            lines = io.StringIO(f"{'x' * 1000}\n" * 1_500)
            with pytest.raises(psycopg2.errors.DiskFull):
                session.cursor().copy_expert("COPY t (padding) FROM STDIN", lines)
            assert run(session, "ROLLBACK TO before; SELECT id FROM kept FOR UPDATE") == [(1,)]
            assert set(session.notices) == ({"NOTICE:  swallowed\n"} if reader else set()), reader
        run(session, "COMMIT")
        assert outcome(session, "TABLE t") == "42P01"


@pytest.mark.gate
def test_a_large_copy_finds_a_stored_duplicate_wherever_it_lies(tiny_url, connect):
    session = connect(tiny_url)
    run(session, "CREATE TABLE t (id int PRIMARY KEY)")
    lines = "".join(f"{id}\n" for id in range(2, 200, 2))
    for stored in range(1, 70):
        run(session, f"TRUNCATE t; INSERT INTO t VALUES ({stored})")
        if stored % 2:
            session.cursor().copy_expert("COPY t FROM STDIN", io.StringIO(lines))
        else:
            with pytest.raises(psycopg2.errors.UniqueViolation, match=rf"\(id\)=\({stored}\)"):
                session.cursor().copy_expert("COPY t FROM STDIN", io.StringIO(lines))
        assert run(session, "SELECT count(*) FROM t") == [(100 if stored % 2 else 1,)]


def test_a_build_reads_the_cache_and_the_rows_after_its_snapshot(url, connect):
    builder, writer = connect(url), connect(url)
    run(writer, FILL.format("t", 20_000))
    run(builder, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(md5) FROM t")
    run(writer, "UPDATE t SET md5 = 'late' WHERE id % 1000 = 0; DELETE FROM t WHERE id = 1")
    run(
        builder, "INSERT INTO t VALUES (1, 'late'); CREATE INDEX ON t (md5); COMMIT; SET enable_seqscan = off"
    )
    assert run(builder, "SELECT count(*), sum(id) FROM t WHERE md5 > ''") == sums(20_000)
    assert run(builder, "SELECT count(*) FROM t WHERE md5 = 'late'") == [(21,)]


def test_a_build_that_sorts_on_disk_keeps_order_and_duplicates(url, plain_url):
    script = r"""
        CREATE TABLE t (id int PRIMARY KEY, b bytea, n int)
        INSERT INTO t SELECT i, (ARRAY['', '\x00', '\x0001', '\x00ff'])[1 + i % 5]::bytea, i / 5
            FROM generate_series(1, 4000) i
        ALTER TABLE t DROP CONSTRAINT t_pkey; INSERT INTO t VALUES (0, NULL, 7)
        SET maintenance_work_mem = '64kB'; SET enable_seqscan = off; SET enable_sort = off
        CREATE UNIQUE INDEX ON t (b DESC, n) NULLS NOT DISTINCT
        CREATE UNIQUE INDEX CONCURRENTLY ON t (b DESC, n)
        SELECT md5(string_agg(sorted::text, '')) FROM (SELECT b, n FROM t ORDER BY b DESC, n) sorted
    """
    assert [each.error for each in assert_same(url, plain_url, script) if each.error] == ["23505"]
