"""A cluster is lost with all its disks, and a new one restored from the change log. If this fails, commits are gone."""

import time
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
from tests.backup.commands import answer, home, ouro_here
from tests.harness.ring import eventually
from tests.postgres.catalog.servers import open_store
from tests.postgres.faults.audit import audit
from tests.postgres.faults.load import MIGRATIONS, TABLES, Migrator, Pgbench
from tests.postgres.faults.run import TIMEOUT_S, split_tables
from tests.postgres.rings import postgres_ring

from ourodb.backup.log import segments
from ourodb.backup.targets.target import Target

NOTES = """
CREATE TABLE notes (id bigserial PRIMARY KEY, body text);
INSERT INTO notes (body) SELECT n FROM generate_series(1, 300) n
"""
LARGE_TRANSACTION = """
SET ourodb.escalation_keys = 1024;
DELETE FROM notes WHERE id % 3 = 0;
INSERT INTO notes (body) SELECT n FROM generate_series(1, 3000) n;
UPDATE notes SET body = body || '!' WHERE id % 2 = 0
"""
LONG_VALUE = "INSERT INTO notes (body) SELECT string_agg(md5(n::text), '') FROM generate_series(1, 70000) n"
DIGEST = "SELECT count(*), md5(string_agg(id || ' ' || body, ',' ORDER BY id)) FROM notes"
IS_AHEAD = "SELECT nextval(pg_get_serial_sequence('{0}', 'id')) > (SELECT max(id) FROM {0})"


def end_of_log_us(target):
    """The cluster has had only one timeline."""
    (timeline,) = segments.timelines_in(Target(target))
    return max(segment.at_us for segment in segments.listed(Target(target), timeline))


@pytest.mark.gate
def test_a_new_cluster_has_every_commit_up_to_the_end_of_the_log(postgres_programs, tmp_path):
    over, target = Event(), str(tmp_path / "backups")
    with (
        ThreadPoolExecutor() as threads,
        postgres_ring("--durability=group", nodes=3) as ring,
    ):
        ring.psql(TABLES, NOTES)
        split_tables(ring)
        answer(ouro_here("backup", target, *home(ring), "--every", "1h", "--continuous", "--json"))
        eventually(Target(target).newest, "the first backup is whole", TIMEOUT_S)
        pgbench = Pgbench(postgres_programs, ring.postgres_url(), tmp_path, rate=20, seed=1)
        migrator = Migrator(ring.postgres_url())
        load = threads.submit(pgbench.run, over)
        try:
            eventually(lambda: pgbench.acknowledged, "a client commits", TIMEOUT_S)
            for turn in range(1, len(MIGRATIONS) - 1):
                migrator.migrate(turn)
            ring.psql(LARGE_TRANSACTION, LONG_VALUE)
            notes = ring.psql(DIGEST)
            # A commit's time may be ahead of the wall clock. But whatever was acknowledged before one of these wall
            # times lies before the moment that was taken after it.
            marks = []
            with open_store(ring) as store:

                def is_first_mark_archived():
                    marks.append((time.time(), store.lasting_moment()))
                    return end_of_log_us(target) >= marks[0][1]

                eventually(is_first_mark_archived, "the log has the long value", TIMEOUT_S)
            for node in ring.nodes:
                node.pause()
            for node in ring.nodes:
                node.kill()
        finally:
            over.set()
        load.result()
    assert not ring.folder.exists()

    end_us = end_of_log_us(target)
    due = max(wall for wall, at_us in marks if at_us <= end_us)
    pgbench.acknowledged = {transfer: wall for transfer, wall in pgbench.acknowledged.items() if wall < due}
    pgbench.errors.clear()
    with postgres_ring() as new:
        answer(ouro_here("restore", target, *home(new), "--replace", "--json"))
        new.wait_for_postgres()
        eventually(lambda: audit(new.postgres_url(), pgbench, migrator), "an audit ends", TIMEOUT_S)
        assert new.psql(DIGEST) == notes
        assert new.psql(IS_AHEAD.format("history"), IS_AHEAD.format("notes")).split() == ["t", "t"]
