"""A short fault run, which doesn't judge times, and a restore of its tables."""

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from threading import Event

from tests.backup.commands import answer, home, ouro_here
from tests.harness.ring import eventually
from tests.postgres.faults.audit import audit
from tests.postgres.faults.load import TABLES, Migrator, Pgbench
from tests.postgres.faults.run import TIMEOUT_S, run, split_tables
from tests.postgres.rings import postgres_ring


def test_no_commit_is_lost_when_the_seat_is_killed_or_paused(postgres_programs, tmp_path):
    faults = ["kill-seat", "pause-seat", "kill-backend"]
    outcome = run(postgres_programs, tmp_path, faults, rate=10, seed=1)
    assert len(outcome.back_s) == 3
    assert outcome.commits
    assert outcome.ranges > 2


def test_a_backup_under_load_has_one_moment_of_all_ranges(postgres_programs, tmp_path):
    over, target = Event(), str(tmp_path / "backups")
    with postgres_ring(nodes=3) as ring, ThreadPoolExecutor() as threads:
        url = ring.postgres_url()
        ring.psql(TABLES)
        split_tables(ring)
        pgbench = Pgbench(postgres_programs, url, tmp_path, rate=10, seed=1)
        load = threads.submit(pgbench.run, over)
        try:
            before = eventually(pgbench.acknowledged.copy, "a client commits", TIMEOUT_S)
            moment, runs = datetime.now(UTC).isoformat(), pgbench.runs
            eventually(lambda: pgbench.first_commit_after(runs), "a later client commits", TIMEOUT_S)
            answer(ouro_here("backup", target, *home(ring), "--json"))
        finally:
            over.set()
        load.result()
        answer(ouro_here("restore", target, *home(ring), "--at", moment, "--replace", "--json"))
        ring.wait_for_postgres()
        pgbench.acknowledged = before
        eventually(lambda: audit(url, pgbench, Migrator(url)), "an audit ends", TIMEOUT_S)
        assert int(ring.psql("SELECT max(run) FROM history")) <= runs
