"""Scans of rows that aren't in memory. Broken, one loop pass waits for the disk many times, and all others with it."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest
from tests.harness.pipelines import Pipeline, encoded, settled_ring
from tests.harness.virtual_ring import Ring

from ourodb import limits
from ourodb.cql.wire.codes import Consistency
from ourodb.sim.disk import SimStore
from ourodb.sim.machine import Process
from ourodb.storage.families import DATA

pytestmark = pytest.mark.slow

KEYS = range(16)
SCANS_PER_SLICE = limits.SLICE_MS_MAX * 1_000_000 // limits.SEEKS_NS_MAX


@pytest.fixture(scope="module")
def ring() -> Ring:
    ring = settled_ring(3)
    replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}"
    for keyspace, kind in (("ring", "eventual"), ("led", "global")):
        ring.done(
            0, f"CREATE KEYSPACE {keyspace} WITH replication = {replication} AND consistency = '{kind}'"
        )
        for table, more in (("plain", ""), ("sets", "e set<int>,")):
            ring.done(0, f"CREATE TABLE {keyspace}.{table} (k int, c int, {more} PRIMARY KEY (k, c))")
            insert = f"INSERT INTO {keyspace}.{table} (k, c) VALUES (?, ?)"
            assert not any(Pipeline(ring).run(insert, [(key, key) for key in KEYS], Consistency.ALL))
    ring.run_for(1)
    return ring


class ColdDisks:
    """Makes each scan of rows take a pass's share of the disk.

    Attributes:
        most: the most scans that one node has made in one pass.
    """

    def __init__(self, ring: Ring, patch: pytest.MonkeyPatch) -> None:
        self.most = 0
        scans: Counter[int] = Counter()
        scan, run_pass = SimStore.scan, Process._pass

        def cold_scan(store: SimStore, family: int, *bounds: bytes, **order: bool) -> Any:
            if family == DATA:
                store.is_held_up = True
                ring.machines[store._index].clock._mark_local_ns += limits.SEEKS_NS_MAX
                scans[store._index] += 1
                self.most = max(self.most, scans[store._index])
            return scan(store, family, *bounds, **order)

        def counted_pass(process: Process, argument: object) -> None:
            scans[process.index] = 0
            run_pass(process, argument)

        patch.setattr(SimStore, "scan", cold_scan)
        patch.setattr(Process, "_pass", counted_pass)


@pytest.mark.parametrize("level", [Consistency.ONE, Consistency.QUORUM])
@pytest.mark.parametrize("keyspace", ["ring", "led"])
@pytest.mark.parametrize(
    "read",
    [
        "plain WHERE k = ? AND c >= ?",
        "plain WHERE k IN (-1, -2, ?) AND c >= ?",
        "plain WHERE token(k) >= token(?) AND token(k) <= token(?)",
        "sets WHERE k = ? AND c = ?",
    ],
)
def test_a_pass_makes_few_cold_scans(
    ring: Ring, monkeypatch: pytest.MonkeyPatch, read: str, keyspace: str, level: int
) -> None:
    disks = ColdDisks(ring, monkeypatch)
    for node in range(3):
        found = Pipeline(ring, node).run(
            f"SELECT c FROM {keyspace}.{read}", [(key, key) for key in KEYS], level
        )
        assert found == [[encoded([key])] for key in KEYS]
    assert 0 < disks.most <= 2 * SCANS_PER_SLICE


def test_a_replica_puts_off_only_so_many(ring: Ring, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PUT_OFF_MAX", 4)
    disks = ColdDisks(ring, monkeypatch)
    found = Pipeline(ring).run(
        "SELECT c FROM ring.plain WHERE k = ?", [(key,) for key in KEYS], Consistency.ALL
    )
    assert found == [[encoded([key])] for key in KEYS]
    assert disks.most > 2 * SCANS_PER_SLICE
