"""``system_distributed.view_build_status``.

If this fails, a migration that waits until a view is built on all nodes waits for ever, or goes on too early.
"""

from __future__ import annotations

import pytest
from tests.harness.virtual_ring import Ring

from ourodb.storage.indexes.builder import IndexBuilds

VIEW = "CREATE MATERIALIZED VIEW ks.{} AS SELECT * FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)"


def statuses(ring: Ring, index: int, view: str) -> list[bytes | None]:
    """Of each machine, as one of them tells it."""
    text = "SELECT host_id, status FROM system_distributed.view_build_status WHERE keyspace_name = 'ks' AND view_name ="
    found = dict(map(tuple, ring.done(index, f"{text} '{view}'").rows))
    return [found.get(ring.node(each).identity.host_id.bytes) for each in range(3)]


def test_each_node_tells_of_all(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = Ring()
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, v int)", "INSERT INTO ks.t (k, v) VALUES (1, 1)")
    ring.done(0, VIEW.format("first"))
    slow, end, late = ring.node(2).processor.index_builds, IndexBuilds._end, []
    monkeypatch.setattr(slow, "_end", late.append)
    ring.done(0, VIEW.format("second"))
    ring.run_for(5)
    for index in range(3):
        assert statuses(ring, index, "first") == [b"SUCCESS"] * 3
        assert statuses(ring, index, "second") == [b"SUCCESS", b"SUCCESS", b"STARTED"]
    end(slow, *late)
    ring.done(0, "DROP MATERIALIZED VIEW ks.first")
    ring.kill(1)
    ring.start(1)
    ring.run_for(5)
    for index in range(3):
        assert statuses(ring, index, "first") == [None] * 3
        assert statuses(ring, index, "second") == [b"SUCCESS"] * 3
