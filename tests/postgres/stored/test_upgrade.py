"""A ring of 0.3.0, 0.4.0 or 0.5.0 is stopped and upgraded while pgbench writes to its PostgreSQL.

If this fails, an upgrade loses commits, or today's code misreads or damages the release's indexes and spread tables.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import pytest
from tests.harness.released import RELEASE_5, RELEASE_6
from tests.postgres.faults.audit import audit
from tests.postgres.faults.load import TABLES, Migrator, Pgbench
from tests.postgres.stored.large import FLUSHING
from tests.postgres.stored.released import released_cluster, upgrade
from tests.postgres.tables.sessions import outcome, run

from ourodb.testing.process import until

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
"""0.3.0 builds these indexes without weights and terms."""
BOOKINGS = """CREATE TABLE bookings (during int4range, EXCLUDE USING gist (during WITH &&));
    CREATE INDEX ON bookings USING brin (lower(during));
    CREATE INDEX ON bookings USING gist (during); INSERT INTO bookings VALUES ('[1,5)')"""
"""0.4.0 builds these indexes without cells and BRIN's entries."""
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


def stop_and_upgrade(ring, pgbench: Pgbench) -> None:
    """The first node is killed, so today's code replays the release's logs."""
    wait_for_commit(pgbench, ring.nodes[0])
    for node in ring.nodes:
        node.kill() if node.number == 0 else node.stop()
    upgrade(ring)
    wait_for_commit(pgbench, ring.nodes[0])


@contextmanager
def writing(programs, ring, folder) -> Iterator[Pgbench]:
    over, pgbench = threading.Event(), Pgbench(programs, ring.postgres_url(), folder, rate=4, seed=1)
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(pgbench.run, over)
        try:
            yield pgbench
        finally:
            over.set()
            writer.result()


def assert_whole(ring, pgbench: Pgbench) -> None:
    url = ring.postgres_url()
    until(lambda: audit(url, pgbench, Migrator(url)), lambda: "no audit ends", pause_s=0.5)
    for condition in ("id = history.id", "path = history.id::text::ltree"):
        lost = f"SELECT id FROM history WHERE (SELECT id FROM events WHERE {condition}) IS NULL"
        assert ring.psql("SET enable_seqscan = off", lost) == ""
    assert ring.psql("SELECT id FROM copied WHERE path = 'new'") == "1"
    ring.psql("INSERT INTO tagged VALUES ('a', '{1}')")
    for condition in ("name = 'a'", "tags @> '{1}'"):
        found = ring.psql("SET enable_seqscan = off", f"SELECT count(*) FROM tagged WHERE {condition}")
        assert found == ring.psql("SELECT count(*) FROM tagged")


def test_the_indexes_of_one_server_go_on(postgres_programs, tmp_path):
    with released_cluster(3) as ring:
        ring.psql(TABLES, EVENTS, TAGGED)
        ring.psql("CREATE TABLE copied (LIKE events INCLUDING ALL); INSERT INTO copied VALUES (1, 'new')")
        with writing(postgres_programs, ring, tmp_path) as pgbench:
            stop_and_upgrade(ring, pgbench)
            assert_whole(ring, pgbench)
            ring.psql(UPDATE)
            wait_for_commit(pgbench, ring.nodes[0])
        assert_whole(ring, pgbench)


@pytest.mark.parametrize("release", [RELEASE_5, RELEASE_6], ids=["0.4.0", "0.5.0"])
def test_the_tables_and_ids_of_many_servers_go_on(postgres_programs, tmp_path, connect, release):
    with released_cluster(3, release=release) as ring:
        ring.let_all_serve()
        ring.psql(TABLES, BOOKINGS, INDEXED.format("adopted"), *[SPREAD] * (release == RELEASE_6))
        urls = [ring.postgres_url(node=node.number) for node in ring.nodes]
        migrators = [*map(Migrator, urls)]
        migrators[0].migrate(1)
        labels = [max(int(ring.psql("SELECT txid_current()", url=url)) for url in urls)]
        with writing(postgres_programs, ring, tmp_path) as pgbench:
            stop_and_upgrade(ring, pgbench)
            labels += [int(ring.psql("SELECT txid_current()", url=url)) for url in urls]
            assert labels == sorted(set(labels))
            migrators[1].migrate(2)
            for url in urls:
                until(partial(audit, url, pgbench, *migrators), ring.nodes[0].last_words)

        sessions = [*map(connect, urls)]
        for statement in ("SELECT pg_current_snapshot()", "REINDEX TABLE bookings"):
            run(sessions[0], statement)
            assert [outcome(one, "INSERT INTO bookings VALUES ('[4,9)')") for one in sessions] == [
                "23P01"
            ] * 3
        assert not adoption_rewrites(ring, "adopted")
        if release == RELEASE_5:
            # That release has stored no counters for this table.
            for number, url in enumerate(urls[:2], 2):
                ring.psql(f"INSERT INTO adopted VALUES ({number})", url=url)
            inserts = "SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 'adopted'"
            until(lambda: run(sessions[2], inserts) == [(2,)])
        else:
            run(sessions[1], f"{FLUSHING}; UPDATE spread SET turn = 1")
            for session in sessions:
                assert run(session, "SELECT turn, count(*) FROM spread GROUP BY 1") == [(1, 200)]
