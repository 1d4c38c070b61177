"""How copies that differ become equal: hints, read repair, TRUNCATE. If these fail, a node that was away keeps old rows
for ever, or gives back what was deleted.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from cassandra import ConsistencyLevel as Level
from cassandra import OperationTimedOut, Unavailable
from cassandra.cluster import Session
from cassandra.protocol import TruncateError
from cassandra.query import SimpleStatement
from tests.harness.nodes import NodeProcess
from tests.harness.ring import Ring, connect_to, eventually, held_by, new_keyspace, run

pytestmark = pytest.mark.slow

ROWS = 24


@pytest.fixture
def session(frail_ring: Ring) -> Iterator[Session]:
    """With the first node, in a keyspace with three copies."""
    session = connect_to(frail_ring.nodes[0])
    session.set_keyspace(new_keyspace(session))
    session.execute("CREATE TABLE t (id int, c int, v text, PRIMARY KEY (id, c))")
    yield session
    session.cluster.shutdown()


def sum_of(ring: Ring, name: str) -> int:
    """A metric of all nodes that run."""
    return sum(int(node.metrics()[name]) for node in ring.live())


def test_hints(frail_ring: Ring, session: Session) -> None:
    """What a node misses waits for it, is told in the metrics, and reaches it, deletions too, though nobody reads."""
    away = frail_ring.nodes[2]
    for key in range(ROWS):
        run(session, f"INSERT INTO t (id, c, v) VALUES ({key}, 0, 'old')", Level.ALL)
    away.kill()
    frail_ring.wait_until_down(away)
    before = sum_of(frail_ring, "ouro_hints")
    delivered = sum_of(frail_ring, "ouro_hints_delivered")
    for key in range(ROWS):
        if key % 2:
            run(session, f"UPDATE t SET v = 'new' WHERE id = {key} AND c = 0", Level.QUORUM)
        else:
            run(session, f"DELETE FROM t WHERE id = {key}", Level.QUORUM)
    assert sum_of(frail_ring, "ouro_hints") - before == ROWS
    assert sum_of(frail_ring, "ouro_hint_bytes") > 0
    frail_ring.heal()
    eventually(lambda: sum_of(frail_ring, "ouro_hints") == 0, "all hints are delivered")
    assert sum_of(frail_ring, "ouro_hints_delivered") - delivered >= ROWS
    assert sum_of(frail_ring, "ouro_hints_dropped") == 0
    left = {(key, 0, "new") for key in range(1, ROWS, 2)}
    for node in frail_ring.nodes:
        assert held_by(node, session.keyspace) == left


def test_hints_outlive_their_keeper(frail_ring: Ring, session: Session) -> None:
    """The node that keeps hints is killed, too: they are on its disk."""
    keeper, _, away = frail_ring.nodes
    away.kill()
    frail_ring.wait_until_down(away)
    for key in range(ROWS):
        run(session, f"INSERT INTO t (id, c, v) VALUES ({key}, 0, 'kept')", Level.QUORUM)
    assert keeper.metrics()["ouro_hints"] >= ROWS
    keeper.kill()
    frail_ring.heal()
    eventually(lambda: sum_of(frail_ring, "ouro_hints") == 0, "all hints are delivered")
    assert held_by(away, session.keyspace) == {(key, 0, "kept") for key in range(ROWS)}


def set_back(ring: Ring, nodes: list[NodeProcess], change: Callable[[], None], folder: Path) -> None:
    """Let something change on all nodes, and then give some of them back what they had on their disks before. Nobody
    keeps hints for them: they took part in it.
    """
    for node in nodes:
        node.stop()
        shutil.copytree(node.data, folder / node.data.name)
    ring.heal()
    change()
    for node in nodes:
        node.stop()
        shutil.rmtree(node.data)
        shutil.copytree(folder / node.data.name, node.data)
    ring.heal()


@pytest.fixture
def stale(frail_ring: Ring, session: Session, tmp_path: Path) -> NodeProcess:
    """A node that has old rows in three tables, which the others have changed, deleted or added to since, and for which
    nobody keeps a hint: it was given back what it had on its disk before all that."""
    node = frail_ring.nodes[2]
    session.execute(
        "CREATE TABLE unrepaired (id int, c int, v text, PRIMARY KEY (id, c)) WITH read_repair = 'NONE'"
    )
    session.execute("CREATE TABLE scanned (id int, c int, v text, PRIMARY KEY (id, c))")
    tables = ("t", "unrepaired", "scanned")
    for table in tables:
        for key in range(ROWS):
            run(session, f"INSERT INTO {table} (id, c, v) VALUES ({key}, 0, 'old')", Level.ALL)

    def change() -> None:
        for table in tables:
            for key in range(ROWS):
                statement = (
                    f"UPDATE {table} SET v = 'new' WHERE id = {key} AND c = 0",
                    f"DELETE FROM {table} WHERE id = {key} AND c = 0",
                    f"INSERT INTO {table} (id, c, v) VALUES ({key}, 1, 'more')",
                    f"DELETE FROM {table} WHERE id = {key}",
                )[key % 4]
                run(session, statement, Level.ALL)

    set_back(frail_ring, [node], change, tmp_path)
    for table in tables:
        assert held_by(node, session.keyspace, table) == {(key, 0, "old") for key in range(ROWS)}
    return node


def expected(key: int) -> set[tuple[object, ...]]:
    """The rows of a partition, as all but the stale node know them."""
    return ({(key, 0, "new")}, set(), {(key, 0, "old"), (key, 1, "more")}, set())[key % 4]


EXPECTED = {row for key in range(ROWS) for row in expected(key)}


def test_read_repair(frail_ring: Ring, session: Session, stale: NodeProcess) -> None:
    """Reads give the newest whoever is asked, and what they found old is made new, unless the table says otherwise."""
    repaired = sum_of(frail_ring, "ouro_read_repairs")
    through_stale = connect_to(stale, session.keyspace)
    for key in range(ROWS):
        rows = run(through_stale, f"SELECT id, c, v FROM t WHERE id = {key}", Level.QUORUM).all()
        assert {tuple(row) for row in rows} == expected(key)
        rows = run(through_stale, f"SELECT id, c, v FROM unrepaired WHERE id = {key}", Level.ALL).all()
        assert {tuple(row) for row in rows} == expected(key)
    assert sum_of(frail_ring, "ouro_read_repairs") - repaired >= ROWS
    assert held_by(stale, session.keyspace) == EXPECTED
    assert held_by(stale, session.keyspace, "unrepaired") == {(key, 0, "old") for key in range(ROWS)}
    through_stale.cluster.shutdown()


def test_scans_repair(frail_ring: Ring, session: Session, stale: NodeProcess) -> None:
    """The same for a scan of the whole ring, page by page."""
    query = SimpleStatement("SELECT id, c, v FROM scanned", consistency_level=Level.ALL, fetch_size=7)
    for node in (stale, frail_ring.nodes[0]):
        one = connect_to(node, session.keyspace)
        assert {tuple(row) for row in one.execute(query)} == EXPECTED
        one.cluster.shutdown()
    assert held_by(stale, session.keyspace, "scanned") == EXPECTED


def test_what_was_read_stays(frail_ring: Ring, session: Session, tmp_path: Path) -> None:
    """A write that only one replica has, as when its coordinator died, may be seen or not. Once a QUORUM read has seen
    it, every later one does, that one replica gone.
    """
    last, *others = frail_ring.nodes
    for key in range(ROWS):
        run(session, f"INSERT INTO t (id, c, v) VALUES ({key}, 0, 'old')", Level.ALL)

    def change() -> None:
        for key in range(ROWS):
            run(session, f"INSERT INTO t (id, c, v) VALUES ({key}, 0, 'new')", Level.ALL)

    set_back(frail_ring, others, change, tmp_path)
    through_last = connect_to(last, session.keyspace)
    for key in range(ROWS):
        (row,) = run(through_last, f"SELECT v FROM t WHERE id = {key}", Level.QUORUM)
        assert row.v == "new"
    through_last.cluster.shutdown()
    last.kill()
    frail_ring.wait_until_down(last)
    for node in others:
        one = connect_to(node, session.keyspace)
        for key in range(ROWS):
            (row,) = run(one, f"SELECT v FROM t WHERE id = {key}", Level.QUORUM)
            assert row.v == "new"
        one.cluster.shutdown()


def test_truncate(frail_ring: Ring, session: Session) -> None:
    """TRUNCATE empties the table on every node; with a node away it is refused, or holds for that one as well; and
    neither hints nor a stale node bring rows back."""
    away = frail_ring.nodes[2]
    for key in range(ROWS):
        run(session, f"INSERT INTO t (id, c, v) VALUES ({key}, 0, 'old')", Level.ALL)
    session.execute("TRUNCATE t")
    for node in frail_ring.nodes:
        assert held_by(node, session.keyspace) == set()
    run(session, "INSERT INTO t (id, c, v) VALUES (1, 1, 'kept')", Level.ALL)
    away.kill()
    frail_ring.wait_until_down(away)
    for key in range(ROWS):
        run(session, f"INSERT INTO t (id, c, v) VALUES ({key}, 0, 'hinted')", Level.QUORUM)
    try:
        session.execute("TRUNCATE t")
        left: set[tuple[object, ...]] = set()
    except (Unavailable, TruncateError, OperationTimedOut) as error:
        print(f"TRUNCATE with a node away: {error!r}")
        left = {(1, 1, "kept"), *((key, 0, "hinted") for key in range(ROWS))}
    frail_ring.heal()
    eventually(lambda: sum_of(frail_ring, "ouro_hints") == 0, "all hints are delivered")
    for node in frail_ring.nodes:
        assert held_by(node, session.keyspace) == left
    run(session, "INSERT INTO t (id, c, v) VALUES (2, 2, 'after')", Level.ALL)
    assert (2, 2, "after") in held_by(away, session.keyspace)
