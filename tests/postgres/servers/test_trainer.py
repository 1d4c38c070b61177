"""The trainer of vector indexes. If this fails, a growing index stays unused or loses rows, or a migration hangs."""

from __future__ import annotations

import re

import pytest
from tests.postgres.indexes.twins import plan_of
from tests.postgres.indexes.vectors import NO_TRAINER, install_vectors, nearest, recall
from tests.postgres.servers.sessions import retried
from tests.postgres.tables.sessions import TIMEOUT_S, run

from ourodb.testing.process import until

TABLE = (
    "CREATE TABLE t (id int PRIMARY KEY, v vector(4)); CREATE INDEX near ON t USING hnsw (v vector_l2_ops)"
)
FILL = "INSERT INTO t SELECT n, seeded(n, 4) FROM generate_series({}, {}) n"
SEARCH = "SELECT id FROM t ORDER BY v <-> seeded(7, 4) LIMIT {}"
INDEXES = """SELECT relname, oid FROM pg_class JOIN pg_index ON oid = indexrelid
    WHERE indrelid = 't'::regclass AND NOT indisprimary"""
HOLD = "BEGIN; LOCK t IN ROW EXCLUSIVE MODE"
TRAINERS = """SELECT pid FROM pg_stat_activity
    WHERE backend_type = 'OuroDB trainer' AND query ^@ 'REINDEX' AND datname = current_database()"""


def indexes(session) -> dict[str, int]:
    return dict(retried(session, INDEXES))


def await_rebuild(session, before: dict[str, int], *, searches: bool = False) -> dict[str, int]:
    def rebuilt():
        if searches:
            run(session, SEARCH.format(1))
        now = indexes(session)
        return now.keys() == before.keys() and now != before and now

    return until(rebuilt, lambda: str(indexes(session)), TIMEOUT_S)


def held_trainer(writer, holder) -> int:
    """Fill the table, and return the process id of its trainer, which has made a copy and waits for the holder."""
    run(holder, HOLD)
    run(writer, FILL.format(1, 2100))
    until(lambda: len(indexes(writer)) == 2, seconds=TIMEOUT_S)
    [(pid,)] = run(writer, TRAINERS)
    return pid


@pytest.mark.gate
def test_an_index_is_trained_when_it_fills_doubles_and_gets_other_vectors(url, connect):
    session = connect(url)
    install_vectors(session)
    run(session, f"{TABLE}; {FILL.format(1, 1999)}; CREATE TABLE kept (LIKE t INCLUDING ALL) {NO_TRAINER}")
    assert "Order By" not in plan_of(session, SEARCH.format(1))
    built = indexes(session)
    for change in (
        f"{FILL.format(2000, 2000)}; INSERT INTO kept TABLE t",
        FILL.format(2001, 4400),
        "UPDATE t SET v = v * '[9,9,9,9]' WHERE id % 5 = 0",
    ):
        run(session, change)
        built = await_rebuild(session, built, searches=True)
        assert recall(session, "v <-> seeded({}, 4)") >= 0.95
    assert "Order By" not in plan_of(session, SEARCH.format(1).replace(" t ", " kept "))


def test_one_trainer_locks_all_servers_and_moves_when_its_server_dies(servers, all_serving):
    install_vectors(servers.a)
    run(servers.a, TABLE)
    before = indexes(servers.a)
    seats = [int(run(session, "SHOW ourodb.seat")[0][0]) for session in servers.all]
    lowest = seats.index(min(seats))
    writer, holder, observer = (servers.all[lowest - turn] for turn in range(3))
    assert held_trainer(writer, holder) >> 22 == writer.get_backend_pid() >> 22
    proxied = "SELECT FROM pg_locks WHERE relation = 't'::regclass AND mode = 'ShareUpdateExclusiveLock'"
    assert run(observer, f"SET LOCAL ourodb.local_views = on; {proxied}")
    all_serving.nodes[lowest].kill()
    run(holder, "ROLLBACK")
    await_rebuild(observer, before)
    run(observer, "SET enable_seqscan = off")
    assert len(nearest(observer, SEARCH.format(9999))) == 2100


def test_the_trainer_yields_to_ddl_and_misses_no_write(servers):
    install_vectors(servers.a)
    run(servers.a, f"{TABLE}; SET enable_seqscan = off")
    held_trainer(servers.a, servers.b)
    # The trainer waits for this transaction, and its copy has a class that the new type can't have.
    run(servers.b, "DROP INDEX near; ALTER TABLE t ALTER v TYPE halfvec(4); ROLLBACK")
    keys = iter(range(1, 2100))

    def is_trained_after_a_write() -> bool:
        key = next(keys)
        run(servers.all[key % 3], f"UPDATE t SET v = seeded(-id, 4), id = -id WHERE id = {key}")
        return list(indexes(servers.a)) == ["near"] and "Order By" in plan_of(servers.a, SEARCH.format(1))

    until(is_trained_after_a_write, seconds=TIMEOUT_S)
    assert sorted(nearest(servers.a, SEARCH.format(9999))) == sorted(run(servers.a, "SELECT id FROM t"))


def test_a_copy_that_truncate_has_made_valid_is_dropped_but_no_index_of_the_user(url, connect):
    session, holder = connect(url), connect(url)
    install_vectors(session)
    run(session, TABLE)
    held_trainer(session, holder)
    run(
        holder,
        "SET deadlock_timeout = '1min'; TRUNCATE t; ALTER INDEX near RENAME TO ourodb_training_1; COMMIT",
    )
    until(lambda: list(indexes(session)) == ["ourodb_training_1"], seconds=TIMEOUT_S)


def test_a_trainer_that_never_finishes_warns(postgres_node, url, connect):
    session, holder = connect(url), connect(url)
    install_vectors(session)
    run(session, TABLE)
    held_trainer(session, holder)
    run(holder, "ANALYZE t")
    warning = (
        rf"warning.* has failed 3 times .*{session.info.dbname}.* REINDEX INDEX CONCURRENTLY public.near"
    )
    until(lambda: re.search(warning, postgres_node.nodes[0].log), seconds=TIMEOUT_S)
    run(holder, "ROLLBACK; DROP TABLE t")


def test_the_trainer_yields_to_drop_database(postgres_node, connect):
    owner = connect(postgres_node.postgres_url())
    run(owner, "CREATE DATABASE trained")
    session = connect(postgres_node.postgres_url("trained"))
    install_vectors(session)
    run(
        session,
        f"""CREATE FUNCTION slow_in_workers() RETURNS bool IMMUTABLE
            RETURN inet_client_port() IS NOT NULL OR pg_sleep(600)::text = '';
        {TABLE} WHERE slow_in_workers(); {FILL.format(1, 1)}""",
    )
    sleeping = "SELECT FROM pg_stat_activity WHERE datname = 'trained' AND wait_event = 'PgSleep'"
    until(lambda: run(owner, sleeping), seconds=TIMEOUT_S)
    session.close()
    run(owner, "DROP DATABASE trained")
