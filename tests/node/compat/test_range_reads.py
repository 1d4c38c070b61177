"""Nodes of b5f00b0 and of today read each other's ranges, with every kind of read.

If this fails, reads in keyspaces with leaders fail, or miss rows, during an upgrade.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import pytest
from cassandra import ConsistencyLevel
from cassandra.query import SimpleStatement
from tests.harness.released import sources
from tests.harness.ring import Ring, connect_to, eventually

pytestmark = pytest.mark.slow

KEYS = range(24)


def test_every_node_reads_what_any_other_leads(make_ring: Callable[..., Ring], tmp_path: Path) -> None:
    former = {"PYTHONPATH": str(sources(tmp_path / "former", "b5f00b0"))}
    ring = make_ring(4, environment=lambda number: former if number % 2 else {})
    ring.start()
    sessions = [connect_to(node) for node in ring.nodes]
    try:
        replication = "{'class': 'SimpleStrategy', 'replication_factor': 3}"
        sessions[0].execute(
            f"CREATE KEYSPACE led WITH replication = {replication} AND consistency = 'global'"
        )
        sessions[0].execute("CREATE TABLE led.t (k int PRIMARY KEY, v int)")
        for key in KEYS:
            sessions[0].execute(f"INSERT INTO led.t (k, v) VALUES ({key}, 1)")
        then_ms = time.time_ns() // 1_000_000 + 1
        eventually(lambda: time.time_ns() // 1_000_000 > then_ms, "the moment is over")
        for value, session in enumerate(sessions, 2):
            assert [row.v for row in session.execute(f"SELECT v FROM led.t AS OF {then_ms}")] == [1] * len(
                KEYS
            )
            for key in KEYS:
                session.execute(f"UPDATE led.t SET v = {value} WHERE k = {key}")
            # Also at ONE a node shows what it has acknowledged.
            for level in ConsistencyLevel.QUORUM, ConsistencyLevel.ONE:
                texts = ["SELECT v FROM led.t", *(f"SELECT v FROM led.t WHERE k = {key}" for key in KEYS)]
                reads = [
                    session.execute_async(SimpleStatement(text, consistency_level=level)) for text in texts
                ]
                assert [row.v for read in reads for row in read.result()] == [value] * 2 * len(KEYS)
    finally:
        for session in sessions:
            session.cluster.shutdown()
