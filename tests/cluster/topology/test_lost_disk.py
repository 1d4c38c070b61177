"""A machine loses its disk, and comes back at the address that it has. If these fail, a ring of three with three copies
is never whole again: nothing else can take the place of the dead node, and none can be removed.
"""

from __future__ import annotations

import re
import shutil
import threading
from collections.abc import Callable

import pytest
from cassandra import ConsistencyLevel as Level
from cassandra.cluster import Session
from cassandra.concurrent import execute_concurrent_with_args
from cassandra.query import SimpleStatement
from tests.cluster.topology.test_membership import refusal
from tests.harness.nodes import NodeProcess
from tests.harness.ring import Ring, connect, eventually, new_keyspace

pytestmark = pytest.mark.slow

ROWS = 500


def fill(session: Session) -> str:
    """A table with three copies of some rows; its name."""
    table = f"{new_keyspace(session)}.t"
    session.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, v text)")
    insert = session.prepare(f"INSERT INTO {table} (id, v) VALUES (?, ?)")
    insert.consistency_level = Level.ALL
    execute_concurrent_with_args(session, insert, [(key, "") for key in range(ROWS)], concurrency=100)
    return table


def ids(session: Session, table: str, level: int) -> set[int]:
    """The rows that are found at a level."""
    return {
        row.id for row in session.execute(SimpleStatement(f"SELECT id FROM {table}", consistency_level=level))
    }


def members(node: NodeProcess) -> dict[int, dict[str, object]]:
    return {one["id"]: one for one in node.admin("status")["members"]}


def lose_disk(node: NodeProcess) -> None:
    """It dies at once, and its folder is gone."""
    node.kill()
    shutil.rmtree(node.data)


def wait_until_back(ring: Ring, witness: NodeProcess) -> None:
    """Until nobody is replaced any more, and all own something."""
    eventually(
        lambda: (
            witness.admin("status")["move"] is None
            and len(members(witness)) == len(ring.nodes)
            and all(one["tokens"] for one in members(witness).values())
        ),
        "the rows are back",
        90,
    )


class Pasted(NodeProcess):
    """A node that is started by a line which somebody pastes into a shell."""

    line = ""

    @property
    def command(self) -> list[str]:
        return ["bash", "-c", f"exec {self.line}"]


def test_a_machine_that_lost_its_disk_is_told_the_command_that_brings_its_rows_back(
    make_ring: Callable[..., Ring],
) -> None:
    """Three nodes, three copies, and writes go on; the dead one votes on the metadata, and leads them if it can."""
    ring = make_ring(3).start()
    session = connect(ring.nodes)
    table = fill(session)
    dead = ring.leader()
    if dead is None or dead is ring.nodes[0]:
        dead = ring.nodes[1]
    others = [node for node in ring.nodes if node is not dead]
    written = set(range(ROWS))
    is_over = threading.Event()
    insert = session.prepare(f"INSERT INTO {table} (id, v) VALUES (?, 'meanwhile')")
    insert.consistency_level = Level.QUORUM

    def write() -> None:
        key = ROWS
        while not is_over.wait(0.05):
            key += 1
            try:
                session.execute(insert, (key,))
                written.add(key)
            except Exception:
                # It isn't acknowledged, so nobody counts on it.
                continue

    lose_disk(dead)
    writer = threading.Thread(target=write)
    writer.start()
    try:
        dead.options = _joining(dead, others[0])
        said = refusal(dead).strip()
        number = re.search(r"the place of node (\d+)", dead.output)
        assert number is not None
        assert said.endswith(f"--replace {number[1]}")
        back = Pasted(
            dead.data, port=dead.port, host=dead.host, peer_port=dead.peer_port, admin_port=dead.admin_port
        )
        back.line = said
        ring.nodes[ring.nodes.index(dead)] = back
        back.start()
        wait_until_back(ring, others[0])
    finally:
        is_over.set()
        writer.join()
    ring.wait_until_whole()
    assert len(written) > ROWS
    assert written <= ids(session, table, Level.ALL)
    others[1].kill()
    ring.wait_until_down(others[1])
    assert written <= eventually(lambda: ids(session, table, Level.QUORUM), "a quorum is left")
    session.cluster.shutdown()


def _joining(node: NodeProcess, seed: NodeProcess) -> tuple[str, ...]:
    """The node's options, with a seed."""
    words = list(node.options)
    if "--join" in words:
        at = words.index("--join")
        del words[at : at + 2]
    return (*words, "--join", seed.address)


def test_a_founder_that_founds_once_more_is_told_whom_to_join(make_ring: Callable[..., Ring]) -> None:
    """It was never told to join anybody, so a plain start makes a cluster of its own, until a member calls."""
    first, second = make_ring(2).nodes
    first.start()
    second.start()
    lose_disk(first)
    first.launch()
    eventually(lambda: not first.alive(), "it stops")
    assert f"--join {second.host}:{second.peer_port}" in first.output
