"""If these fail, a large move repeats its work after a fault, or loses changes between its chunks or sessions.

A verification would mend what the replay gets wrong, so the tests also assert that nothing was mended.
"""

import itertools
import os
import random
from collections import Counter

import pytest
from tests.postgres.moving.moves import before, mended, sql

from ourodb.base import limits
from ourodb.connectors.moving import rows, shares
from ourodb.connectors.moving.alignment import Alignment
from ourodb.connectors.moving.stages import Move
from ourodb.connectors.problems import ImportProblem, SourceAway

pytestmark = pytest.mark.usefixtures("short_waits")

CHUNK, JOBS = 40, limits.MOVE_IN_JOBS_MIN
LARGE = r"""
    CREATE TABLE pairs (tenant int, id int, u int UNIQUE, note text, PRIMARY KEY (tenant, id));
    INSERT INTO pairs SELECT n / 700, 2 * n, n, CASE WHEN n % 3 > 0 THEN E'E''\\N''\t\n\013' END
        FROM generate_series(1, 1000) n;
    CREATE TABLE words (word text PRIMARY KEY, n int);
    INSERT INTO words SELECT 'é''' || n, n FROM generate_series(1, 200) n;
    CREATE TABLE keyless AS SELECT n, repeat('x', 400) AS filler FROM generate_series(1, 200) n;
"""
BUSY = """
    CREATE TABLE items (u int UNIQUE, id numeric PRIMARY KEY, n int, long text STORAGE EXTERNAL);
    INSERT INTO items SELECT n, n, 0, repeat(n || ' ', n % 2 * 2000) FROM generate_series(1, 30) n;
    CREATE TABLE whole (LIKE items INCLUDING ALL);
    ALTER TABLE whole DROP CONSTRAINT whole_pkey, ADD k text DEFAULT 'k', ADD PRIMARY KEY (k, id),
        REPLICA IDENTITY FULL;
    CREATE TABLE numbered (LIKE items INCLUDING ALL, serial int GENERATED ALWAYS AS IDENTITY);
    CREATE TABLE keyless (LIKE items INCLUDING STORAGE);
    ALTER TABLE keyless REPLICA IDENTITY FULL;
    INSERT INTO whole TABLE items; INSERT INTO numbered TABLE items; INSERT INTO keyless TABLE items;
"""
WRITES = {
    "UPDATE {t} SET n = {k} WHERE id IN ({a}, {b})": 8,
    "UPDATE {t} SET long = repeat('{k} ', 2000) WHERE id = {a}": 2,
    "UPDATE {t} SET u = {k} WHERE u = {a}; UPDATE {t} SET u = {a} WHERE u = {b};"
    " UPDATE {t} SET u = {b} WHERE u = {k}": 3,
    "DELETE FROM {t} WHERE id = {a} OR u = {b}; INSERT INTO {t} VALUES ({b}, {a}.0, {k})": 2,
    "DELETE FROM {t} WHERE id = {b}; UPDATE {t} SET id = {b} WHERE id = {a}": 1,
    "INSERT INTO {t} VALUES ({k}, {a}, 0, repeat('{k} ', 2000)) ON CONFLICT DO NOTHING": 4,
}
FRESH = int(os.environ.get("OURO_SEED", "100"))


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch):
    monkeypatch.setattr(limits, "MOVE_IN_BATCH_ROWS_MAX", CHUNK)
    monkeypatch.setattr(limits, "MOVE_IN_COMPARED_ROWS_MAX", CHUNK)
    monkeypatch.setattr(limits, "MOVE_IN_SHARE_ROWS_MIN", 5)
    monkeypatch.setattr(limits, "MOVE_IN_PARTS_PER_JOB", 1)


def kill():
    raise ImportProblem("killed")


def test_copy_and_verification_resume_at_their_chunks_on_all_servers(three_servers, moving, monkeypatch):
    move, read, servers = moving(LARGE, cluster=three_servers), Counter(), set()
    unload, total, align = rows.unload, rows.total, Move.align
    kills = {("copy", "keyless"): 100, ("copy", "pairs"): 600, ("verify", "pairs"): 600}

    def count(task, table, found):
        read[task, table.name] += found
        if read[task, table.name] > kills.get((task, table.name), 10**6) and kills.pop(
            (task, table.name), None
        ):
            kill()

    def counted_unload(source, chunk, file):
        count("copy", chunk, found := unload(source, chunk, file))
        return found

    def counted_total(session, chunk):
        found = total(session, chunk)
        if session.is_ourodb:
            servers.add(session.connection.info.host)
            count("verify", chunk, found[0])
        return found

    def counted_align(*arguments):
        with monkeypatch.context() as counting:
            counting.setattr(rows, "unload", counted_unload)
            counting.setattr(rows, "total", counted_total)
            return align(*arguments)

    monkeypatch.setattr(Move, "align", counted_align)
    rounds = itertools.count(1)
    while kills:
        assert "killed" in move.run("--switch", code=2)
        k = next(rounds)
        sql(
            move.source,
            f"""UPDATE pairs SET id = 2001 - id, tenant = 1 - tenant WHERE u % 60 = {k};
            DELETE FROM pairs WHERE u % 90 = {k + 10}; UPDATE pairs SET note = note || {k} WHERE u % 25 = 0;
            UPDATE words SET word = word || {k} WHERE n % 50 = 0; INSERT INTO keyless VALUES (-{k})""",
        )
    assert set(mended(move.run("--switch"))) <= {"keyless"}
    move.assert_equal_dumps()
    assert len(servers) == 3
    assert max(read["copy", "pairs"], read["verify", "pairs"]) <= 1000 + JOBS * CHUNK
    assert read["copy", "keyless"] < 300


def test_the_replay_takes_turns_with_the_copy_and_only_differing_chunks_are_mended(moving, monkeypatch):
    move = moving(
        """CREATE TABLE a (id int PRIMARY KEY, u int UNIQUE, long text STORAGE EXTERNAL);
        INSERT INTO a SELECT n, n, repeat('x', (n = 300)::int * 9000) FROM generate_series(1, 300) n;
        CREATE TABLE b (LIKE a INCLUDING ALL); INSERT INTO b TABLE a;
        INSERT INTO b VALUES (301); ANALYZE"""
    )
    monkeypatch.setattr(limits, "MOVE_IN_CUT_S", 0)
    # The larger table comes first, so the first cut has copied the first chunk of b, but not its last.
    writes = "UPDATE a SET u = -u WHERE id % 10 = 0; UPDATE b SET id = 0 WHERE id = 300"
    before(monkeypatch, Move, "marks", lambda: sql(move.source, writes), call=2)
    text = move.catch_up()
    assert "b is compared again" in text
    assert "a: rows differed" not in text

    sql(
        move.target, "DELETE FROM a WHERE id IN (1, 299); INSERT INTO a VALUES (1, 299), (299, 1), (999, 999)"
    )
    mend, sizes = rows.mend, []

    def counted(*arguments):
        sizes.append((compared := mend(*arguments)).source_rows)
        return compared

    monkeypatch.setattr(rows, "mend", counted)
    assert mended(move.run("--switch")) == {"a": 3, "b": 1}
    assert max(sizes) <= CHUNK
    move.assert_equal_dumps()


def test_batches_grow_again_after_one_was_too_large(moving, monkeypatch):
    """The table's replica identity also has a type outside the search path."""
    move = moving(
        """CREATE SCHEMA x; CREATE EXTENSION ltree SCHEMA x;
        CREATE TABLE t (id int PRIMARY KEY, path x.ltree NOT NULL UNIQUE, long text STORAGE EXTERNAL);
        ALTER TABLE t REPLICA IDENTITY USING INDEX t_path_key;
        INSERT INTO t SELECT n, n::text::x.ltree, repeat('x', 5000) FROM generate_series(1, 20) n"""
    )
    move.catch_up()
    sql(
        move.source,
        """UPDATE t SET path = ('a.' || id)::x.ltree;
        INSERT INTO t SELECT n, n::text::x.ltree FROM generate_series(21, 300) n""",
    )
    sizes, write = [], shares.Writer.write

    def counting(self, batches, *given, **options):
        write(self, batches, *given, **options)
        sizes.append(sum(map(len, batches)))

    monkeypatch.setattr(shares.Writer, "write", counting)
    monkeypatch.setattr(limits, "MOVE_IN_FETCHED_BYTES_MAX", 50_000)
    assert not mended(move.run("--switch"))
    assert CHUNK in sizes[sizes.index(CHUNK // 8) :]
    move.assert_equal_dumps()


def test_a_resumed_copy_is_mended_though_its_rows_share_a_key(moving, monkeypatch):
    move = moving(
        """CREATE TABLE a (id int PRIMARY KEY, u int NOT NULL UNIQUE);
        ALTER TABLE a REPLICA IDENTITY USING INDEX a_u_key; INSERT INTO a SELECT n, n FROM generate_series(1, 100) n;
        CREATE TABLE d (id int PRIMARY KEY, u int); INSERT INTO d TABLE a;
        CREATE TABLE b (LIKE a); INSERT INTO b VALUES (1, 1), (1, 2); CREATE TABLE c (LIKE a); INSERT INTO c TABLE b"""
    )
    # The tables that seem largest are copied first.
    sql(move.source, "UPDATE pg_class SET reltuples = 1000 WHERE relname IN ('b', 'c')")
    before(monkeypatch, Alignment, "_commit_chunk", kill, call=2)
    assert "killed" in move.run("--follow", "--jobs=1", code=2)
    sql(
        move.source,
        """UPDATE a SET u = 0 WHERE id = 1; UPDATE a SET u = 1 WHERE id = 100;
        DELETE FROM b WHERE u = 2; ALTER TABLE b ADD PRIMARY KEY (id);
        DELETE FROM c WHERE u = 2; ALTER TABLE c ADD UNIQUE (id); INSERT INTO d VALUES (101, 101)""",
    )
    move.both("ALTER TABLE d ADD UNIQUE (u) DEFERRABLE")
    assert set(mended(move.run("--switch"))) == set("abcd")
    move.assert_equal_dumps()


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(FRESH + more, marks=pytest.mark.soak) for more in range(20))]
)
def test_each_change_is_applied_once_though_shares_fail(moving, monkeypatch, seed):
    move, draw = moving(BUSY), random.Random(seed)
    move.catch_up()
    for first in range(100, 280, 30):
        statements = [
            pattern.format(t=draw.choice(["items", "items", "whole", "numbered", "keyless"]), a=a, b=b, k=k)
            for k, pattern in enumerate(draw.choices(list(WRITES), list(WRITES.values()), k=30), first)
            for a, b in [draw.sample(range(1, 31), 2)]
        ]
        sql(move.source, ";".join(statements))
    commit, calls = shares.Writer._commit_share, itertools.count()

    def unsure(*arguments):
        if (call := next(calls)) == 6:
            raise SourceAway("lost before the commit")
        has_committed = commit(*arguments)
        if call in (11, 16):
            raise SourceAway("lost after the commit")
        return has_committed

    monkeypatch.setattr(shares.Writer, "_commit_share", unsure)
    monkeypatch.setattr(limits, "IMPORT_REACHED_S", 600)
    done = move.attempt("--switch")
    assert (done.returncode, "Verifying" in done.stderr, next(calls) > 11) == (0, False, True), done.stderr
    move.assert_equal_dumps()


def test_a_volatile_join_locks_its_rows_in_batches_only_if_asked_to(destination):
    def requests(setting, statement):
        plan = "SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off"
        explain = (
            f"EXPLAIN (ANALYZE, FORMAT JSON) {statement} (VALUES {keys}) v WHERE (a, b) = (column1, column2)"
        )
        return sql(url, f"{plan}; SET ourodb.lock_joined_rows = {setting}; {explain}")[0][0][0][
            "Store Requests"
        ]

    update = "UPDATE t SET n = n + sign(length(timeofday())) FROM"
    keys = ", ".join(f"(1, {b})" for b in range(10, 2001, 10))
    with destination.postgres_database() as url:
        sql(url, "CREATE TABLE t (a int, b int, n int, PRIMARY KEY (a, b))")
        sql(url, "INSERT INTO t SELECT 1, generate_series(1, 1500), 0; ANALYZE t")
        assert requests("off", update) >= 150
        assert requests("on", update) < 30
        assert sql(url, "SELECT sum(n) FROM t") == [(300,)]
        assert requests("on", "DELETE FROM t USING") < 30
        assert sql(url, "SELECT count(*), sum(n) FROM t") == [(1350, 0)]
