"""A real server whose node's clock is stepped. This machine's own clock is the judge.

If this fails, ``ourodb.as_of`` or ``ouro restore --at`` silently brings the rows of another time.
"""

from __future__ import annotations

import time
from contextlib import closing
from datetime import UTC, datetime

import psycopg2
import pytest
from tests.backup.commands import answer, home, ouro_here, refusal
from tests.harness.clocks import Clocks
from tests.postgres.rings import postgres_ring

from ourodb.base import limits
from ourodb.testing.process import until

pytestmark = pytest.mark.slow

YEAR_S = 365 * 86_400


def rows(ring, statement, as_of=""):
    with closing(psycopg2.connect(ring.postgres_url())) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute("SET ourodb.as_of = %s", [as_of])
        cursor.execute(statement)
        return sorted(id for (id,) in cursor.fetchall()) if cursor.description else None


def insert(ring, id):
    """Return a time after the insert, and before the next."""
    rows(ring, f"INSERT INTO t VALUES ({id})")
    time.sleep(0.6)
    moment = f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S.%f}+00"
    time.sleep(0.6)
    return moment


@pytest.mark.usefixtures("postgres_programs")
def test_a_cluster_that_began_a_year_ahead_recovers_to_true_times(monkeypatch, tmp_path):
    clocks, backups = Clocks(tmp_path), str(tmp_path / "backups")
    clocks.give_to_nodes(monkeypatch)
    clocks.set(1, YEAR_S)
    with postgres_ring() as ring:

        def ouro(*words):
            return ouro_here(*words, *home(ring), "--json")

        rows(ring, "CREATE TABLE t (id int PRIMARY KEY)")
        clocks.set(1, 0)
        until(lambda: answer(ouro("clock"))["step_s"], seconds=30)
        held = insert(ring, 1)
        assert any("stepped back by" in text for text in ring.nodes[0].status()["warnings"])
        with pytest.raises(psycopg2.Error, match="ambiguous"):
            rows(ring, "TABLE t", held)

        assert answer(ouro("clock", "--accept"))["timestamps_ahead_s"] == pytest.approx(YEAR_S, abs=60)
        time.sleep(limits.CLOCK_LEAD_US_MAX / 1e6)
        second, third = insert(ring, 2), insert(ring, 3)
        rows(ring, "DELETE FROM t")
        assert (rows(ring, "TABLE t", second), rows(ring, "TABLE t", third)) == ([1, 2], [1, 2, 3])
        with pytest.raises(psycopg2.Error, match="ambiguous"):
            rows(ring, "TABLE t", held)

        taken = answer(ouro("backup", backups))
        assert third < taken["moment"] < f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S.%f}"
        restore = ("restore", backups, "--keyspace", "system-postgres", "--replace", "--at")
        assert "ambiguous" in refusal(ouro(*restore, held))
        answer(ouro(*restore, second))

        def is_restored():
            try:
                return rows(ring, "TABLE t") == [1, 2]
            except psycopg2.OperationalError:
                return False

        until(is_restored, seconds=60)
