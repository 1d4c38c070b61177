"""A server whose clock is ahead of the cluster's. If this fails, its snapshots show later commits."""

from __future__ import annotations

from threading import Timer

import pytest
from tests.harness.clocks import Clocks
from tests.postgres.rings import postgres_ring

from ourodb.testing.ring import RingNode


def wait_for_a_lock(waiter, holder):
    """For longer than the clock is ahead."""
    holder.execute("BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE")
    commit = Timer(1.5, holder.execute, ["ROLLBACK"])
    commit.start()
    waiter.execute("BEGIN; INSERT INTO children VALUES (1); ROLLBACK")
    commit.join()


@pytest.mark.usefixtures("postgres_programs")
def test_a_cursor_keeps_the_moment_of_its_start(connect, monkeypatch, tmp_path):
    # PostgreSQL doesn't inherit these variables, so it keeps the machine's clock.
    clocks = Clocks(tmp_path)
    environment = clocks.environment(1)
    clocks.set(1, -1)
    start = RingNode.launch

    def launch(node):
        with monkeypatch.context() as patch:
            for name, value in environment.items():
                patch.setenv(name, value)
            start(node)

    monkeypatch.setattr(RingNode, "launch", launch)
    with postgres_ring() as ring:
        reader, writer = (connect(ring.postgres_url()).cursor() for _ in range(2))
        writer.execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        writer.execute("CREATE TABLE children (id int REFERENCES t)")
        for last in (1, 2):
            if last == 2:
                wait_for_a_lock(reader, writer)
            reader.execute("BEGIN; DECLARE rows CURSOR FOR SELECT max(id) FROM t")
            writer.execute(f"INSERT INTO t VALUES ({last + 1})")
            reader.execute("FETCH rows")
            assert reader.fetchall() == [(last,)]
            reader.execute("COMMIT")
