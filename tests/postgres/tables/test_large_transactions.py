"""Transactions that flush their locks and writes. A low ``ourodb.escalation_keys`` makes a few rows enough."""

from __future__ import annotations

import io
import random

import pytest
from tests.postgres.feed.messages import changes, create_slot
from tests.postgres.servers.sessions import Servers, ended, waiting
from tests.postgres.tables.sessions import begun, outcome, run

SOON = "SET ourodb.escalation_keys = 40"
TABLE = """
    CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE, n int, long text STORAGE EXTERNAL); CREATE INDEX ON t (n);
    INSERT INTO t SELECT i, i, 0 FROM generate_series(1, 300) i
"""
STORAGE = "SELECT pg_relation_filenode('t')"
SUM = "SELECT sum(n) FROM t"
LARGE = "UPDATE t SET n = n + 1 WHERE id < 200; UPDATE t SET n = n + 1 WHERE id = 200"
"""The second statement flushes the locks that the first has left in memory."""
CHILDREN = """
    CREATE TABLE c (id int REFERENCES t ON DELETE CASCADE ON UPDATE CASCADE, k int) PARTITION BY LIST ((k % 2));
    CREATE TABLE c0 PARTITION OF c FOR VALUES IN (0); CREATE TABLE c1 PARTITION OF c DEFAULT
"""
STEPS = (
    "UPDATE t SET n = n + {k} WHERE id > {a}",
    "UPDATE t SET u = -u, long = repeat('{k}', 2100) WHERE id % 4 = {k}",
    "UPDATE t SET id = -id WHERE u > {a}",
    "UPDATE t SET n = s.i FROM (SELECT i FROM generate_series(1, {a}) i ORDER BY md5(i::text)) s WHERE s.i = id",
    "DELETE FROM t WHERE id % 4 = {k}",
    "INSERT INTO t SELECT i, i, 0 FROM generate_series({a} + 200, 520) i",
    "INSERT INTO t SELECT i, NULL, 1 FROM generate_series(1, {a}) i ON CONFLICT (id) DO UPDATE SET n = t.n + 1",
    "INSERT INTO c SELECT id, n FROM t WHERE id < {a}",
    "UPDATE c SET k = k + 1",
    "SELECT count(*) FROM (SELECT FROM t FOR UPDATE) locked",
    "CREATE INDEX ON c (k); ALTER TABLE t ALTER n TYPE bigint",
    "TRUNCATE c",
)
READS = (
    "SELECT id, u, n, md5(long) FROM t ORDER BY id",
    "SELECT u FROM t ORDER BY u",
    "SELECT n FROM t ORDER BY n",
    "TABLE c ORDER BY 1, 2",
)


def play(session, seed):
    chance, seen = random.Random(seed), []
    run(session, f"{TABLE}; {CHILDREN}; {SOON}; SET enable_sort = off")
    for _ in range(5):
        run(session, f"BEGIN ISOLATION LEVEL {chance.choice(['READ COMMITTED', 'SERIALIZABLE'])}")
        for step in chance.choices(STEPS, k=4):
            seen.append(
                outcome(session, "SAVEPOINT s;" + step.format(k=chance.randrange(4), a=chance.randrange(300)))
            )
            if isinstance(seen[-1], str) or chance.random() < 0.25:
                run(session, "ROLLBACK TO s")
        seen += [run(session, statement) for statement in (*READS, "COMMIT", *READS)]
    return seen


@pytest.mark.parametrize(("server", "seed"), [*(("url", seed) for seed in range(4)), ("tiny_url", 4)])
def test_large_transactions_leave_the_rows_of_postgresql(request, plain_url, connect, server, seed):
    assert play(connect(request.getfixturevalue(server)), seed) == play(connect(plain_url), seed)


def scatter(session, shared_bytes):
    """The keys share a start, and end on both sides of the length that a node of the buffer's tree copies."""
    key = f"repeat('k', {shared_bytes}) || left(md5(i::text), i % 16)"
    insert = f"INSERT INTO r SELECT {key}, hashint4(i), ARRAY[i % 7, hashint4(i)] FROM generate_series"
    reads = (
        "TABLE r ORDER BY k",
        "SELECT k FROM r ORDER BY k DESC",
        "SELECT u FROM r WHERE u < 0 ORDER BY u DESC",
        "SELECT sum(u) FROM r WHERE terms @> '{3}'",
    )
    script = (
        'CREATE TABLE r (k text COLLATE "C" PRIMARY KEY, u int UNIQUE, terms int[])',
        f"CREATE INDEX ON r USING gin (terms); {insert}(1, 30) i ON CONFLICT DO NOTHING",
        f"BEGIN; {SOON}; SET enable_sort = off; SET enable_seqscan = off",
        f"{insert}(1, 300) i ON CONFLICT DO NOTHING",
        "SAVEPOINT s; UPDATE r SET k = k || 'x', terms = '{3}'",
        *reads,
        "ROLLBACK TO s; UPDATE r SET u = hashint4(u), terms[1] = u % 5 WHERE u % 3 = 0",
        "DELETE FROM r WHERE u % 4 = 1",
        *reads,
        "COMMIT",
        *reads,
    )
    return [run(session, statement) for statement in script]


@pytest.mark.parametrize(("server", "shared_bytes"), [("url", 0), ("url", 485), ("tiny_url", 0)])
def test_keys_in_no_order_are_read_in_order(request, plain_url, connect, server, shared_bytes):
    ours = connect(request.getfixturevalue(server))
    assert scatter(ours, shared_bytes) == scatter(connect(plain_url), shared_bytes)


def test_keys_in_no_order_take_neither_private_memory_nor_a_fault_each(url, connect):
    one = connect(url)
    run(one, "BEGIN; CREATE TABLE w (id uuid PRIMARY KEY, filler text STORAGE PLAIN)")
    insert = "INSERT INTO w SELECT md5(i::text)::uuid, repeat('x', 1800) FROM generate_series"
    usage = r"""SELECT substring(pg_read_file('/proc/self/status'), 'RssAnon:\s*(\d+)')::int >> 10,
        split_part(split_part(pg_read_file('/proc/self/stat'), ') ', -1), ' ', 8)::int"""
    [(before_mib, _)] = run(one, f"{insert}(1, 30000) i; {usage}")
    [(_, faults_before)] = run(one, f"{insert}(30001, 120000) i; {usage}")
    assert run(one, "SELECT sum(octet_length(filler)) FROM w") == [(120_000 * 1800,)]
    [(after_mib, faults_after)] = run(one, usage)
    assert after_mib - before_mib < 20
    assert faults_after - faults_before < 120_000 / 10


@pytest.fixture(params=["one server", "three servers"])
def busy(request, postgres_programs, connect):
    found = (
        Servers([request.getfixturevalue("url")] * 3, connect)
        if "one" in request.param
        else request.getfixturevalue("servers")
    )
    run(found.a, TABLE)
    run(found.a, SOON)
    return found


def test_only_writers_of_the_same_rows_wait(busy):
    old, storage = busy.on(2), run(busy.a, STORAGE)
    run(old, f"BEGIN ISOLATION LEVEL REPEATABLE READ; {SUM}")
    run(busy.a, f"BEGIN; {LARGE}")
    lines = "".join(f"{key}\t1\n" for key in range(1000, 1100))
    busy.a.cursor().copy_expert("COPY t (id, n) FROM STDIN", io.StringIO(lines))
    assert run(
        busy.a, "SELECT DISTINCT mode FROM pg_locks WHERE relation = 't'::regclass AND mode ~ 'Excl'"
    ) == [("RowExclusiveLock",)]
    run(busy.b, "UPDATE t SET n = 1 WHERE id = 300; SELECT FROM t WHERE id = 7 FOR KEY SHARE")
    assert run(busy.b, SUM) == run(busy.on(0), SUM) == [(1,)]
    assert outcome(busy.b, "SELECT FROM t WHERE id = 7 FOR SHARE NOWAIT") == "55P03"
    writer = waiting(busy.b, "UPDATE t SET n = n + 1 WHERE id = 7")
    duplicate = waiting(busy.on(0), "INSERT INTO t VALUES (1000)")
    assert ended(begun(busy.a, "COMMIT"), writer, duplicate) == [-1, 1, "23505"]
    assert busy.everywhere(SUM) == [(302,)]
    assert run(busy.a, STORAGE) == storage
    assert run(old, SUM) == [(0,)]
    assert outcome(old, "UPDATE t SET n = 9 WHERE id = 1") == "40001"


def test_a_commit_leaves_the_rows_between_its_writes_in_the_caches(busy):
    def hits(session):
        return run(session, f"EXPLAIN (ANALYZE, FORMAT JSON) {middle}")[0][0][0]["Cache Hits"]

    middle = "SELECT sum(n) FROM t WHERE id BETWEEN 120 AND 180"
    for session in (busy.a, busy.b):
        run(session, f"SET enable_seqscan = off; {SUM} WHERE id > 0")
    before = [hits(busy.a), hits(busy.b)]
    run(busy.a, "UPDATE t SET n = 1 WHERE id <= 100 OR id > 200")
    assert [hits(busy.a), hits(busy.b)] == before
    assert min(before) > 0
    assert busy.everywhere(f"{SUM} WHERE id > 0") == [(200,)]


def test_a_rollback_to_a_savepoint_frees_its_rows_only(busy):
    run(busy.a, f"BEGIN; UPDATE t SET n = 5 WHERE id = 1; SAVEPOINT s; {LARGE}")
    kept, freed = [
        waiting(busy.on(key), f"UPDATE t SET n = n + 1 WHERE id = {key} RETURNING n") for key in (1, 2)
    ]
    run(busy.a, "ROLLBACK TO s")
    assert ended(freed) == [[(1,)]]
    run(busy.a, "COMMIT")
    assert ended(kept) == [[(6,)]]


def test_a_deadlock_over_a_flushed_lock_is_found(busy):
    run(busy.a, f"BEGIN; {LARGE}")
    run(busy.b, "BEGIN; DELETE FROM t WHERE id = 300")
    waits = waiting(busy.b, "DELETE FROM t WHERE id = 7"), begun(busy.a, "DELETE FROM t WHERE id = 300")
    assert set(ended(*waits)) == {1, "40P01"}


def test_a_transaction_whose_writes_are_all_flushed_allows_no_write_skew(busy):
    run(busy.a, f"BEGIN ISOLATION LEVEL SERIALIZABLE; {SUM}; {LARGE}")
    run(busy.b, f"BEGIN ISOLATION LEVEL SERIALIZABLE; {SUM}; UPDATE t SET n = 1 WHERE id = 300; COMMIT")
    assert outcome(busy.a, "COMMIT") == "40001"
    assert busy.everywhere(SUM) == [(1,)]


def test_flushed_writes_commit_together_with_ddl(busy):
    run(busy.a, "ALTER TABLE t ADD added int; UPDATE t SET added = 2; CREATE INDEX ON t (added)")
    assert busy.everywhere("SELECT sum(added) FROM t") == [(600,)]


@pytest.mark.gate
@pytest.mark.parametrize("length", [1, 1900])
def test_the_feed_has_each_changed_row_once(url, connect, length):
    one = connect(url)
    run(one, f"{TABLE}; ALTER TABLE t ADD note text; CREATE PUBLICATION p FOR TABLE t")
    create_slot(one)
    run(one, f"{SOON}; UPDATE t SET note = repeat('x', {length}) WHERE id <= 200")
    assert "".join(each[0] for each in changes(one)) == "B" + "U" * 200 + "C"


@pytest.mark.gate
def test_what_a_trigger_rolls_back_reaches_neither_terms_nor_feed(url, connect):
    one = connect(url)
    run(
        one,
        f"""{TABLE}; CREATE TABLE log (ids int[]); CREATE INDEX ON log USING gin (ids);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            INSERT INTO log VALUES (ARRAY[0, new.id]); PERFORM 1 / (new.id % 2); RETURN new;
            EXCEPTION WHEN division_by_zero THEN RETURN new; END$$;
        CREATE TRIGGER note BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note();
        CREATE PUBLICATION p FOR TABLE t, log""",
    )
    create_slot(one)
    run(one, f"{SOON}; UPDATE t SET n = 1 WHERE id <= 200")
    assert run(one, "SET enable_seqscan = off; SELECT count(*) FROM log WHERE ids @> '{0}'") == [(100,)]
    assert "".join(each[0] for each in changes(one)) == "B" + "IUU" * 100 + "C"


def test_a_copy_into_a_filled_table_checks_its_keys_as_it_reads(url, connect):
    """Checked all at once, they would keep the server from reading until the client's tcp_user_timeout has passed."""
    session, rows = connect(url), 500_000
    run(session, "CREATE TABLE t (id int PRIMARY KEY, line serial, pad char(500) DEFAULT '')")
    run(session, "INSERT INTO t VALUES (1)")
    assert outcome(session, f"COPY t (id) FROM PROGRAM 'seq {rows}'") == "23505"
    assert run(session, "SELECT last_value FROM t_line_seq")[0][0] < rows / 5
