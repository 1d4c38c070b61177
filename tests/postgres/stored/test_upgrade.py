"""A ring of 0.3.0, 0.4.0 or 0.5.0 is upgraded node by node while pgbench writes to its PostgreSQL.

If this fails, an upgrade or its rollback loses commits, or the older release opens data that it would misread.
"""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import psycopg2
import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.released import RELEASE_5, RELEASE_6
from tests.postgres.catalog.servers import problem_of
from tests.postgres.faults.audit import audit
from tests.postgres.faults.load import INTERRUPTIONS, TABLES, Migrator, Pgbench
from tests.postgres.stored.large import FLUSHING
from tests.postgres.stored.released import released_cluster
from tests.postgres.tables.sessions import outcome, run

from ourodb.testing.process import RingError, until

EVENTS = """
CREATE EXTENSION ltree VERSION '1.2';
CREATE TABLE events (id bigint PRIMARY KEY, path ltree UNIQUE);
CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO events VALUES (NEW.id, NEW.id::text::ltree); RETURN NULL; END';
CREATE TRIGGER note AFTER INSERT ON history FOR EACH ROW EXECUTE FUNCTION note()
"""
"""Each transfer also writes to an index whose form depends on the version of an extension."""
UPDATE = "ALTER EXTENSION ltree UPDATE"
TAGGED = """CREATE TABLE tagged (name text COLLATE "unicode", tags int[]); INSERT INTO tagged VALUES ('a', '{1}');
    CREATE INDEX ON tagged (name); CREATE INDEX ON tagged USING gin (tags)"""
"""0.3.0 can read and write these indexes only without weights and terms."""
BOOKINGS = """CREATE TABLE bookings (during int4range, EXCLUDE USING gist (during WITH &&));
    CREATE INDEX ON bookings USING brin (lower(during));
    CREATE INDEX ON bookings USING gist (during); INSERT INTO bookings VALUES ('[1,5)')"""
"""0.4.0 can write these indexes only without cells and BRIN's entries."""
SPREAD = """CREATE EXTENSION ourodb; CREATE TABLE spread (id int PRIMARY KEY, turn int); SELECT ourodb.spread('spread');
    INSERT INTO spread SELECT generate_series(1, 200), 0"""
INDEXED = "CREATE TABLE {0} AS SELECT 1 AS id; CREATE UNIQUE INDEX {0}_key ON {0} (id)"


def adoption_rewrites(ring, table: str) -> bool:
    """Make an index of the older release the primary key, and return whether the table got new storage."""
    storage = f"SELECT pg_relation_filenode('{table}')"
    before = ring.psql(storage)
    ring.psql(f"ALTER TABLE {table} ADD PRIMARY KEY USING INDEX {table}_key")
    assert ring.psql("SET enable_seqscan = off", f"SELECT id FROM {table} WHERE id = 1") == "1"
    return ring.psql(storage) != before


def wait_for_commit(pgbench: Pgbench, node) -> None:
    runs = pgbench.runs
    until(lambda: pgbench.first_commit_after(runs), node.last_words)


def restart_all(ring, pgbench: Pgbench, *, is_released: bool) -> None:
    serving = ring.wait_for_postgres()
    for node in sorted(ring.nodes, key=lambda node: node is serving):
        assert node.stop() == 0
        node.is_released = is_released
        node.extra_options = () if is_released else ("--upgrade=hold",)
        node.start()
        ring.wait_until_all_up()
        wait_for_commit(pgbench, node)


def assert_whole(ring, pgbench: Pgbench) -> None:
    url = ring.postgres_url()
    until(lambda: audit(url, pgbench, Migrator(url)), lambda: "no audit ends", pause_s=0.5)
    for condition in ("id = history.id", "path = history.id::text::ltree"):
        lost = f"SELECT id FROM history WHERE (SELECT id FROM events WHERE {condition}) IS NULL"
        assert ring.psql("SET enable_seqscan = off", lost) == ""
    assert ring.psql("SELECT id FROM held WHERE path = 'new'") == "1"
    ring.psql("INSERT INTO tagged VALUES ('a', '{1}')")
    for condition in ("name = 'a'", "tags @> '{1}'"):
        found = ring.psql("SET enable_seqscan = off", f"SELECT count(*) FROM tagged WHERE {condition}")
        assert found == ring.psql("SELECT count(*) FROM tagged")


def test_forth_and_back_and_forth_under_pgbench(postgres_programs, tmp_path):
    over, backup = threading.Event(), str(tmp_path / "backup")
    with released_cluster(3) as ring, ThreadPoolExecutor(1) as pool:
        ring.psql(TABLES, EVENTS)
        pgbench = Pgbench(postgres_programs, ring.postgres_url(), tmp_path, rate=4, seed=1)
        writer = pool.submit(pgbench.run, over)
        try:
            wait_for_commit(pgbench, ring.nodes[0])
            restart_all(ring, pgbench, is_released=False)
            ring.psql("CREATE TABLE held (LIKE events INCLUDING ALL); INSERT INTO held VALUES (1, 'new')")
            ring.psql("CREATE EXTENSION citext", TAGGED)
            with pytest.raises(RingError, match=r"events_path_key.* needs OuroDB 0\.4\.0"):
                ring.psql(UPDATE)
            restart_all(ring, pgbench, is_released=True)
            assert_whole(ring, pgbench)
            restart_all(ring, pgbench, is_released=False)
            serving = ring.wait_for_postgres()
            until(lambda: len(serving.status("/upgrade")["held_by"]) == 3)
            assert serving.status("/upgrade", {"finish": True})["is_finished"]
            ring.psql(UPDATE)
        finally:
            over.set()
            writer.result()
        answer(ouro_here("backup", backup, *home(ring), "--json"))
        assert serving.stop() == 0
        ring.wait_for_postgres()
        assert_whole(ring, pgbench)
        serving.is_released = True
        with pytest.raises(RingError, match="store format 5"):
            serving.start()

    with released_cluster(1) as ring:
        answer(ouro_here("restore", backup, *home(ring), "--replace", "--json"))
        assert problem_of(ring.nodes[0]).startswith("PostgreSQL's data has format 2")


@pytest.mark.parametrize("rolled_back", [1, pytest.param(3, marks=pytest.mark.soak)])
@pytest.mark.parametrize("release", [RELEASE_5, RELEASE_6], ids=["0.4.0", "0.5.0"])
def test_forth_and_back_and_forth_while_all_nodes_serve(
    postgres_programs, tmp_path, connect, release, rolled_back
):
    over = threading.Event()
    with released_cluster(3, release=release) as ring, ThreadPoolExecutor(1) as pool:
        ring.let_all_serve()
        ring.psql(TABLES, BOOKINGS, *map(INDEXED.format, ("held", "finished")))
        if release == RELEASE_6:
            ring.psql(SPREAD)
        urls = [ring.postgres_url(node=node.number) for node in ring.nodes]
        anywhere = f"{ring.postgres_url()}&load_balance_hosts=random"
        pgbench, migrators = (
            Pgbench(postgres_programs, anywhere, tmp_path, rate=4, seed=1),
            [*map(Migrator, urls)],
        )
        turns = itertools.count(1)

        def migrate(migrator: Migrator, turn: int) -> bool:
            with suppress(*INTERRUPTIONS):
                migrator.migrate(turn)
                return True
            return False

        labels = []
        holders, keys = {}, itertools.count(1)

        def check_locks() -> bool:
            """A session on each server keeps an exclusive and a shared advisory lock for as long as it lasts."""
            take = "SELECT pg_advisory_lock({0}), pg_advisory_lock_shared(-{0})"
            tries = "SELECT pg_try_advisory_xact_lock_shared({0}) OR pg_try_advisory_xact_lock(-{0})"
            with suppress(psycopg2.Error):
                for url in urls:
                    if url not in holders or holders[url][0].closed:
                        session, key = connect(url), next(keys)
                        run(session, take.format(key))
                        holders[url] = session, key
                for (holder, key), (rival, _) in itertools.permutations(holders.values(), 2):
                    taken = run(rival, tries.format(key))
                    run(holder, "SELECT FROM history LIMIT 1")
                    assert taken == [(False,)]
                return True
            return False

        def check_bookings(node) -> bool:
            """One server builds a constraint's index anew, and all must enforce it."""
            with suppress(*INTERRUPTIONS):
                run(connect(urls[node.number]), "REINDEX TABLE bookings")
                return all(
                    outcome(connect(url), "INSERT INTO bookings VALUES ('[4,9)')") == "23P01" for url in urls
                )
            return False

        def check_large_update(node) -> bool:
            """One server flushes its locks and writes to leaders of either release, and all must see the commit."""
            with suppress(*INTERRUPTIONS):
                turn = next(turns)
                run(connect(urls[node.number]), f"{FLUSHING}; UPDATE spread SET turn = {turn}")
                for url in urls:
                    assert run(connect(url), "SELECT turn, count(*) FROM spread GROUP BY 1") == [(turn, 200)]
                return True
            return False

        def check(node) -> None:
            """One server changes the schema, and all must see that and each other's commits."""
            ring.wait_for_postgres()
            until(partial(migrate, migrators[node.number], next(turns)), node.last_words)
            wait_for_commit(pgbench, node)
            for url in urls:
                until(partial(audit, url, pgbench, *migrators), node.last_words)
            until(check_locks, node.last_words)
            until(partial(check_bookings, node), node.last_words)
            if release == RELEASE_6:
                until(partial(check_large_update, node), node.last_words)
            labels.extend(int(ring.psql("SELECT txid_current()", url=url)) for url in urls)

        def finish_from_release_5(node) -> None:
            """What 0.5.0 has added waits for the end of the upgrade."""
            assert adoption_rewrites(ring, "held")
            early, reader, snapshot = connect(urls[1]), connect(urls[2]), "SELECT pg_current_snapshot()"
            assert outcome(reader, snapshot) == "0A000"
            run(early, "BEGIN; SELECT txid_current()")
            assert node.status("/upgrade", {"finish": True})["is_finished"]
            until(lambda: outcome(reader, snapshot) == "40001")
            run(early, "COMMIT")
            check(node)
            assert max(labels[:-3]) < labels[-3] < labels[-2] < labels[-1]
            run(reader, snapshot)
            assert not adoption_rewrites(ring, "finished")
            # The older release has stored no counters for this table.
            for number, url in enumerate(urls[:2], 2):
                ring.psql(f"INSERT INTO finished VALUES ({number})", url=url)
            inserts = "SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 'finished'"
            until(lambda: run(reader, inserts) == [(2,)])

        def finish_from_release_6(node) -> None:
            """A large transaction flushes single locks before the upgrade's end, and blocks after it."""
            early, rival = connect(urls[1]), connect(urls[2])
            run(early, f"{FLUSHING}; BEGIN; UPDATE spread SET turn = -1 WHERE id % 2 = 0")
            run(early, "SAVEPOINT undone; UPDATE spread SET turn = -2 WHERE id % 4 = 1")
            assert node.status("/upgrade", {"finish": True})["is_finished"]
            until(lambda: all(each.status("/upgrade")["is_finished"] for each in ring.nodes))
            run(early, "UPDATE spread SET turn = -2 WHERE id % 4 = 3; ROLLBACK TO undone")
            run(early, "UPDATE spread SET turn = -3 WHERE id % 4 < 2")
            free = "SELECT id % 4, count(*) FROM (SELECT id FROM spread FOR UPDATE SKIP LOCKED) t GROUP BY 1"
            assert run(rival, free) == [(3, 50)]
            run(early, "COMMIT")
            changed = "SELECT id % 4, turn, count(*) FROM spread WHERE turn < 0 GROUP BY 1, 2 ORDER BY 1"
            for url in urls:
                assert run(connect(url), changed) == [(0, -3, 50), (1, -3, 50), (2, -1, 50)]
            check(node)
            assert labels == sorted(set(labels))

        writer = pool.submit(pgbench.run, over)
        try:
            wait_for_commit(pgbench, ring.nodes[0])
            for is_released, count in ((False, 3), (True, rolled_back), (False, rolled_back)):
                for node in ring.nodes[:count]:
                    # After a kill, one release replays the logs of the other.
                    node.kill() if node.number == 0 else node.stop()
                    node.is_released, node.extra_options = is_released, ("--upgrade=hold",)
                    node.start()
                    ring.wait_until_all_up()
                    check(node)
            until(lambda: len(node.status("/upgrade")["held_by"]) == 3)
            if release == RELEASE_5:
                finish_from_release_5(node)
            else:
                finish_from_release_6(node)
        finally:
            over.set()
            writer.result()
        assert node.stop() == 0
        node.is_released = True
        with pytest.raises(RingError, match="store format 5"):
            node.start()
