"""A keyspace with leaders is dropped, and a new one takes its name before the nodes have cleaned up after it.

If this fails, the cleanup of the old keyspace deletes the rows of the new one.
"""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import Ring

from ourodb import limits

KEYSPACE = "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}"
TABLE = "CREATE TABLE ks.notes (id int PRIMARY KEY)"
IDS = range(20)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("consistency", ["eventual", "global"])
def test_the_new_keyspace_keeps_its_rows(consistency: str, restarts: bool) -> None:
    ring = Ring(3)
    ring.done(0, f"{KEYSPACE} AND consistency = 'global'")
    ring.done(0, TABLE)
    ring.done(0, "DROP KEYSPACE ks")
    ring.done(0, f"{KEYSPACE} AND consistency = '{consistency}'")
    ring.done(0, TABLE)
    for id in IDS:
        ring.done(0, f"INSERT INTO ks.notes (id) VALUES ({id})")
    if restarts:
        ring.machines[1].kill()
        ring.start(1)
    ring.run_for(3 * limits.MOVE_CLEAN_MS / 1000)
    for index in range(3):
        assert [id for id in IDS if ring.here(index, "notes", id) is None] == []
