"""Waits across servers show and end as on one. If this fails, a monitor or a deadlock ends the wrong session."""

from __future__ import annotations

import pytest
from tests.postgres.servers.sessions import ended, waiting
from tests.postgres.tables.sessions import begun, run

POLL = "DO 'BEGIN FOR i IN 1..100 LOOP PERFORM FROM t FOR UPDATE SKIP LOCKED; END LOOP; END'"


@pytest.mark.gate("ours")
def test_a_session_that_skips_locked_rows_has_no_blocker(anywhere):
    run(anywhere.a, "CREATE TABLE t AS SELECT 1 AS n")
    run(anywhere.a, "BEGIN; DELETE FROM t")
    question = f"SELECT unnest(pg_blocking_pids({anywhere.b.get_backend_pid()}))"
    polling, blockers = begun(anywhere.b, POLL), []
    while not polling.done():
        blockers += run(anywhere.c, question)
    assert (polling.result(), blockers) == (-1, [])


@pytest.mark.gate("ours")
def test_a_long_deadlock_timeout_spares_a_migration(anywhere):
    """With the server's setting, the migration would be the first to check, since it has waited longer."""
    migration, other = anywhere.b, anywhere.c
    run(anywhere.a, "CREATE TABLE t (); CREATE TABLE u ()")
    run(migration, "SET deadlock_timeout = '1h'; BEGIN; LOCK t")
    run(other, "BEGIN; LOCK u")
    assert ended(waiting(migration, "LOCK u"), begun(other, "LOCK t")) == [-1, "40P01"]
