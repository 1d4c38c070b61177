"""REINDEX CONCURRENTLY of a deferrable key. If this fails, it lets a duplicate commit, or refuses one that passes."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest
from tests.postgres.tables.sessions import TIMEOUT_S, begun, outcome, run, wait_until_blocked

from ourodb.testing.process import until

TABLE = """
    CREATE TABLE t (id int, u int, CONSTRAINT k {} (u) DEFERRABLE INITIALLY DEFERRED);
    INSERT INTO t SELECT i, i FROM generate_series(1, 20) i
"""
STATES = """SELECT indexrelid::regclass::text, indisready, indisvalid, indimmediate FROM pg_index
    WHERE indrelid = 't'::regclass ORDER BY 1"""
SWAP = "BEGIN; UPDATE t SET u = 2 WHERE id = 1; UPDATE t SET u = 1 WHERE id = 2; UPDATE t SET u = id WHERE id < 3"
HOLD = "BEGIN; LOCK t IN ROW EXCLUSIVE MODE"
ORIGINAL = ("k", True, True, False)
SWAPPED = [ORIGINAL, ("k_ccold", True, False, False)]


def await_states(session, wanted):
    until(lambda: run(session, STATES) == wanted, lambda: run(session, STATES), TIMEOUT_S)


def check_key(session):
    run(session, f"{SWAP}; COMMIT")
    for duplicate in "INSERT INTO t VALUES (0, 3)", "UPDATE t SET u = u + 1 WHERE id BETWEEN 5 AND 9":
        run(session, f"BEGIN; {duplicate}")
        assert outcome(session, "COMMIT") == "23505"
    run(session, "SET enable_seqscan = off")
    assert run(session, "SELECT id FROM t WHERE u IN (1, 3, 20) ORDER BY u") == [(1,), (3,), (20,)]


@pytest.mark.gate
@pytest.mark.parametrize("kind", ["UNIQUE", "PRIMARY KEY"])
def test_the_key_stays_deferred_in_each_phase(servers, kind):
    builder, writer, holder = servers.all
    later = servers.on(0)
    run(builder, TABLE.format(kind))
    run(holder, HOLD)
    rebuilt = begun(builder, "REINDEX INDEX CONCURRENTLY k")
    await_states(writer, [ORIGINAL, ("k_ccnew", False, False, False)])
    check_key(writer)
    # The swap doesn't wait for a reader of its own server that has no snapshot, but the original's end does.
    run(later, "BEGIN; LOCK t IN ACCESS SHARE MODE")
    run(holder, "COMMIT")
    await_states(writer, SWAPPED)
    check_key(writer)
    run(later, "INSERT INTO t VALUES (0, 3)")
    assert outcome(later, "COMMIT") == "23505"
    assert rebuilt.result(TIMEOUT_S) == -1
    assert servers.everywhere(STATES) == [ORIGINAL]
    check_key(writer)


@pytest.mark.parametrize("is_mended", [False, True])
def test_a_duplicate_of_a_row_that_the_copy_lacks_is_judged_at_its_commit(url, connect, is_mended):
    builder, early, late, observer = (connect(url) for _ in range(4))
    run(builder, TABLE.format("UNIQUE"))
    # The build's transaction marks the copy as ready at its end, and waits there for this row of pg_index.
    run(early, HOLD)
    rebuilt = begun(builder, "REINDEX INDEX CONCURRENTLY k")
    await_states(observer, [ORIGINAL, ("k_ccnew", False, False, False)])
    run(observer, "BEGIN; SELECT FROM pg_index WHERE indexrelid = 'k_ccnew'::regclass FOR SHARE")
    run(early, "COMMIT")
    wait_until_blocked(builder, rebuilt, observer)
    run(early, f"INSERT INTO t VALUES (21, 21); COMMIT; {HOLD}")
    run(observer, "COMMIT")
    wait_until_blocked(builder, rebuilt, early)
    await_states(observer, [ORIGINAL, ("k_ccnew", True, False, False)])
    run(late, "BEGIN; INSERT INTO t VALUES (22, 21)")
    run(early, "COMMIT")
    wait_until_blocked(builder, rebuilt, late)
    if is_mended:
        run(late, "UPDATE t SET u = 22 WHERE id = 22")
    assert outcome(late, "COMMIT") == (-1 if is_mended else "23505")
    assert rebuilt.result(TIMEOUT_S) == -1
    run(late, "SET enable_seqscan = off")
    assert run(late, "SELECT id FROM t WHERE u > 20 ORDER BY u") == [(21,), (22,)][: 1 + is_mended]


def test_a_cancelled_rebuild_leaves_the_key_and_the_other_indexes_as_they_were(url, connect):
    builder, holder = connect(url), connect(url)
    run(builder, TABLE.format("UNIQUE") + "; CREATE UNIQUE INDEX other ON t (id)")
    other = ("other", True, True, True)
    run(holder, "BEGIN; LOCK t IN ACCESS SHARE MODE")
    rebuilt = begun(builder, "REINDEX INDEX CONCURRENTLY k")
    await_states(connect(url), [*SWAPPED, other])
    wait_until_blocked(builder, rebuilt, holder)
    builder.cancel()
    assert rebuilt.result(TIMEOUT_S) == "57014"
    run(holder, "COMMIT")
    assert run(builder, STATES) == [*SWAPPED, other]
    check_key(builder)
    run(builder, "CREATE UNIQUE INDEX third ON t (id); DROP INDEX k_ccold")
    run(builder, "REINDEX TABLE CONCURRENTLY t")
    assert run(builder, STATES) == [ORIGINAL, other, ("third", True, True, True)]
    check_key(builder)


def test_writers_on_other_servers_go_on_through_rebuilds_of_partitions(servers):
    run(
        servers.a,
        "CREATE TABLE t (id int, u int UNIQUE DEFERRABLE INITIALLY DEFERRED) PARTITION BY RANGE (u)",
    )
    run(
        servers.a,
        "CREATE TABLE p PARTITION OF t DEFAULT; INSERT INTO t SELECT i, i FROM generate_series(0, 39) i",
    )
    over = threading.Event()

    def write(session, ids):
        """Each writer has rows of its own, so that it knows every outcome."""
        random = Random(ids[0])
        while not over.is_set():
            one, other = random.sample(ids, 2)
            copy = f"UPDATE t SET u = {other} WHERE id = {one}"
            assert outcome(session, copy) == "23505"
            assert outcome(session, f"{copy}; UPDATE t SET u = id WHERE id = {one}") == 1

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, servers.b, range(20)), pool.submit(write, servers.c, range(20, 40))]
        try:
            for scope in "INDEX t_u_key", "TABLE t", "SCHEMA public":
                before = run(servers.a, "SELECT 'p_u_key'::regclass::oid")
                run(servers.a, f"REINDEX (CONCURRENTLY) {scope}")
                assert run(servers.a, "SELECT 'p_u_key'::regclass::oid") != before
        finally:
            over.set()
    assert [writer.exception() for writer in writers] == [None, None]
    run(servers.a, "SET enable_seqscan = off")
    assert run(servers.a, "SELECT id FROM t ORDER BY u") == [(id,) for id in range(40)]
