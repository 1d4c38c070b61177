"""Syncing and optimistic locking by xmin. If this fails, a connector misses rows, or an update overwrites another."""

import pytest
from tests.postgres.catalog.servers import value
from tests.postgres.servers.sessions import ended
from tests.postgres.tables.sessions import begun, outcome, run

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n int)"
XMIN = "xmin::text::bigint"
LOW_HALF = " % (1::bigint << 32)"
ASK = f"SELECT txid_current(){LOW_HALF}"
OLDEST = f"SELECT txid_snapshot_xmin(txid_current_snapshot()){LOW_HALF}"


def ids(session, condition):
    return {id for (id,) in run(session, f"SELECT id FROM t WHERE {condition}")}


@pytest.mark.gate("ours")
def test_a_sync_from_a_snapshots_xmin_gets_what_was_written_before_its_first_read_of_xmin(anywhere):
    """Airbyte's first sync copies the table without that column."""
    run(anywhere.a, f"{TABLE}; INSERT INTO t VALUES (1, 0), (2, 0)")
    run(anywhere.b, "BEGIN; INSERT INTO t VALUES (3, 0)")
    saved = value(anywhere.a, OLDEST)
    run(anywhere.b, "COMMIT")
    run(anywhere.c, "UPDATE t SET n = 1 WHERE id = 2")
    assert ids(anywhere.a, f"{XMIN} >= {saved}") >= {2, 3}
    saved = value(anywhere.a, OLDEST)
    run(anywhere.b, "UPDATE t SET n = 1 WHERE id = 1")
    assert ids(anywhere.a, f"{XMIN} >= {saved}") == {1}


@pytest.mark.gate("ours")
def test_a_sync_between_two_ids_gets_each_row_once(anywhere):
    """PGSync asks for its id in a transaction that it rolls back."""
    run(anywhere.a, TABLE)
    run(anywhere.b, "INSERT INTO t VALUES (1)")
    first = value(anywhere.a, f"BEGIN; {ASK}")
    run(anywhere.a, "ROLLBACK")
    run(anywhere.c, "INSERT INTO t VALUES (2)")
    assert ids(anywhere.a, f"{XMIN} < {first}") == {1}
    run(anywhere.b, "INSERT INTO t VALUES (3)")
    assert ids(anywhere.a, f"{XMIN} >= {first} AND {XMIN} < {value(anywhere.a, ASK)}") == {2, 3}


@pytest.mark.gate("ours")
def test_the_highest_xmin_rises_also_in_a_new_partition_and_a_replaced_table(anywhere):
    run(anywhere.a, f"{TABLE} PARTITION BY LIST (id); CREATE TABLE t0 PARTITION OF t DEFAULT")
    steps = {
        3: "CREATE TABLE t3 PARTITION OF t FOR VALUES IN (3, 4)",
        6: f"DROP TABLE t; {TABLE}",
    }
    highest = 0
    for id in range(9):
        run(anywhere.all[(id + 1) % 3], steps.get(id, "SELECT"))
        run(anywhere.all[id % 3], f"INSERT INTO t VALUES ({id})")
        [(found, highest)] = run(anywhere.a, f"SELECT id, {XMIN} FROM t WHERE {XMIN} > {highest}")
        assert found == id
    assert anywhere.everywhere("SELECT id FROM t ORDER BY age(xmin)") == [(8,), (7,), (6,)]


@pytest.mark.gate("ours")
def test_a_writer_from_before_the_first_read_changes_the_version(anywhere):
    run(anywhere.a, f"{TABLE}; INSERT INTO t VALUES (1, 0)")
    run(anywhere.a, "BEGIN; UPDATE t SET n = 1")
    version = value(anywhere.b, "SELECT xmin FROM t")
    run(anywhere.a, "COMMIT")
    assert outcome(anywhere.b, f"UPDATE t SET n = 2 WHERE xmin = '{version}'") == 0


def test_no_update_is_lost_while_a_table_gets_its_mark(servers):
    for _ in range(5):
        run(servers.a, f"DROP TABLE IF EXISTS t; {TABLE}; INSERT INTO t VALUES (1, 0)")
        loop = "DO 'BEGIN FOR i IN 1..30 LOOP UPDATE t SET n = n + 1; COMMIT; END LOOP; END'"
        writer, versions = begun(servers.b, loop), set()
        while not writer.done():
            versions |= set(run(servers.c, "SELECT xmin::text, n FROM t"))
        assert ended(writer) == [-1]
        assert len(dict(versions)) == len(versions)


@pytest.mark.gate
def test_only_a_snapshot_from_before_the_first_read_is_refused(servers):
    run(servers.a, f"{TABLE}; INSERT INTO t VALUES (1, 0); CREATE TABLE u AS TABLE t")
    run(servers.b, "BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t")
    run(servers.a, "UPDATE t SET n = 1")
    assert outcome(servers.b, "SELECT xmin FROM t") == "40001"
    assert run(servers.b, "ROLLBACK; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(xmin) FROM t") == [
        (1,)
    ]
    assert run(servers.c, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(xmin) FROM u") == [(1,)]


@pytest.mark.gate("ours")
def test_a_savepoints_returned_xmin_stays_valid(anywhere):
    """An ORM sets a savepoint before each save within a transaction."""
    run(anywhere.a, f"{TABLE}; INSERT INTO t VALUES (1, 0), (2, 0)")
    save = "SAVEPOINT s; UPDATE t SET n = 1 WHERE id = {} RETURNING id, xmin"
    saved = run(anywhere.b, f"BEGIN; {save.format(1)}") + run(anywhere.b, f"RELEASE s; {save.format(2)}")
    run(anywhere.b, "COMMIT")
    assert anywhere.everywhere("SELECT id, xmin FROM t ORDER BY id") == saved
    assert saved[0][1] != saved[1][1]


@pytest.mark.gate
def test_system_columns_that_the_store_lacks_are_refused(servers):
    run(servers.a, f"{TABLE}; INSERT INTO t VALUES (1, 0); SELECT lo_create(0), txid_current()")
    upsert = "INSERT INTO t VALUES (1), (2) ON CONFLICT (id) DO UPDATE SET n = 1 RETURNING id, xmax = 0"
    assert run(servers.b, upsert) == [(1, False), (2, True)]
    for statement in (
        "SELECT xmax FROM t",
        "SELECT xmin FROM pg_largeobject_metadata",
        "COPY pg_shdepend TO '/dev/null'",
        "SELECT FROM pg_shdepend TABLESAMPLE SYSTEM (100)",
    ):
        assert outcome(servers.c, statement) == "0A000", statement
