"""Machines die, join and restart under a small load. If this fails, everyday operation loses or tears a commit."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

import pytest
from tests.backup.commands import ouro_here
from tests.harness.ring import eventually
from tests.postgres.faults.audit import audit
from tests.postgres.faults.load import TABLES, Migrator, Pgbench
from tests.postgres.faults.run import TIMEOUT_S, split_tables
from tests.postgres.rings import postgres_ring

pytestmark = [pytest.mark.slow, pytest.mark.gate]


@pytest.fixture
def ring(postgres_programs):
    with postgres_ring("--durability=group", nodes=3) as ring:
        ring.psql(TABLES)
        split_tables(ring)
        yield ring


@contextmanager
def transfers(ring, programs, folder):
    """Yields a function that waits until a new client has committed. At the end, each server's rows are audited."""
    over, pgbench = Event(), Pgbench(programs, ring.postgres_url(), folder, rate=6, seed=1)

    def await_commit():
        runs = pgbench.runs
        eventually(lambda: pgbench.first_commit_after(runs), "a new client commits", TIMEOUT_S)

    with ThreadPoolExecutor() as threads:
        load = threads.submit(pgbench.run, over)
        try:
            await_commit()
            yield await_commit
            await_commit()
        finally:
            over.set()
        load.result()
    for node in ring.nodes:
        url = ring.postgres_url(node=node.number)
        eventually(lambda url=url: audit(url, pgbench, Migrator(url)), "an audit ends", TIMEOUT_S)


def members_seen_by(node):
    return {one["id"]: one["state"] for one in node.status()["members"]}


def test_a_machine_is_killed(ring, postgres_programs, tmp_path):
    with transfers(ring, postgres_programs, tmp_path) as await_commit:
        ring.nodes[0].kill()
        await_commit()
        ring.make_whole()


def test_a_machine_joins_and_one_is_replaced(ring, postgres_programs, tmp_path):
    first, lost, _ = ring.nodes
    with transfers(ring, postgres_programs, tmp_path):
        ring.add()
        before = set(members_seen_by(first))
        lost.kill()
        others = [node for node in ring.nodes if node is not lost]
        eventually(
            lambda: all("DOWN" in members_seen_by(node).values() for node in others),
            "all see that it is down",
            TIMEOUT_S,
        )
        # The nodes of a ring have --take-back, so an empty one replaces the member at its address.
        shutil.rmtree(lost.data)
        lost.start()
        ring.wait_until_all_up()
        ring.wait_until_moved()
        ring.wait_for_postgres()
        after = set(members_seen_by(first))
        assert (len(after), len(after - before)) == (4, 1)


def test_the_machines_restart_in_turn(ring, postgres_programs, tmp_path):
    with transfers(ring, postgres_programs, tmp_path) as await_commit:
        for node in ring.nodes:
            asked = ouro_here("ok-to-stop", "--wait", "--data", str(node.data))
            assert asked.returncode == 0, asked.stdout + asked.stderr
            assert node.stop() == 0
            await_commit()
            ring.make_whole()
