"""Indexes and views made on a ring that is at work: on rows that are there, while others are written, nodes die and
come, tables are emptied. If this fails, a lookup misses rows, or gives some that aren't there any more.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterator

import pytest
from cassandra import InvalidRequest, ReadFailure, Unavailable, WriteTimeout
from cassandra.cluster import NoHostAvailable, Session
from cassandra.concurrent import execute_concurrent_with_args
from tests.harness.keyspaces import keyspace_cql
from tests.harness.ring import eventually

from ourodb.cli.repair import verify
from ourodb.testing import cluster
from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow

ROWS = 600
"""More than a slice of a build."""
COLOURS = 10
PLACES = {
    "ring": "{'class': 'SimpleStrategy', 'replication_factor': 3}",
    "leaders": "{'class': 'SimpleStrategy', 'replication_factor': 3} AND consistency = 'global'",
}


@pytest.fixture(scope="module")
def ring() -> Iterator[Ring]:
    with cluster(nodes=3) as found:
        yield found


def fill(session: Session, first: int, last: int) -> None:
    write = session.prepare("INSERT INTO things (id, colour, weight) VALUES (?, ?, ?)")
    rows = [(number, number % COLOURS, number // COLOURS) for number in range(first, last)]
    assert all(success for success, _ in execute_concurrent_with_args(session, write, rows))


def has_filled(session: Session, first: int, last: int) -> bool:
    """While a range changes its leader, a write may be refused, or end with an unknown outcome."""
    try:
        fill(session, first, last)
    except WriteTimeout, Unavailable, NoHostAvailable:
        return False
    return True


def found(session: Session, query: str) -> list[int]:
    return sorted(row.id for row in session.execute(query))


@pytest.mark.parametrize("place", PLACES)
def test_made_while_rows_are_written_and_a_node_dies(ring: Ring, place: str) -> None:
    """Broken, an index lacks what was written while it was built, or while one of its nodes was down."""
    ring.session.execute(f"CREATE KEYSPACE {place} WITH replication = {PLACES[place]}")
    session = ring.connect(place)
    session.execute("CREATE TABLE things (id int PRIMARY KEY, colour int, weight int)")
    fill(session, 0, ROWS)
    writer = threading.Thread(target=fill, args=(session, ROWS, 2 * ROWS))
    writer.start()
    session.execute("CREATE INDEX by_colour ON things (colour)")
    session.execute(
        "CREATE MATERIALIZED VIEW by_weight AS SELECT * FROM things WHERE weight IS NOT NULL AND id IS NOT NULL"
        " PRIMARY KEY (weight, id)"
    )
    writer.join()
    ring.nodes[2].kill()
    eventually(lambda: has_filled(session, 2 * ROWS, 3 * ROWS), "two nodes take the rows")
    session.execute("UPDATE things SET colour = 77, weight = 77777 WHERE id = 5")
    session.execute("DELETE FROM things WHERE id = 15")
    ring.nodes[2].start()
    ring.wait_until_all_up()
    expected = [number for number in range(5, 3 * ROWS, COLOURS) if number not in (5, 15)]
    for node in range(3):
        alone = ring.connect(place, node=node)
        assert found(alone, "SELECT id FROM things WHERE colour = 5") == expected
        assert found(alone, "SELECT id FROM things WHERE colour = 77") == [5]
        assert found(alone, "SELECT id FROM by_weight WHERE weight = 77777") == [5]
        assert found(alone, "SELECT id FROM by_weight WHERE weight = 1") == [
            number for number in range(10, 20) if number != 15
        ]
    session.execute("TRUNCATE things")
    assert found(session, "SELECT id FROM things WHERE colour = 5") == []
    assert found(session, "SELECT id FROM by_weight WHERE weight = 2") == []
    fill(session, 0, 20)
    assert found(session, "SELECT id FROM things WHERE colour = 5") == [5, 15]
    assert found(session, "SELECT id FROM by_weight") == list(range(20))


@pytest.mark.smoke
def test_looked_up_as_of_a_moment(ring: Ring) -> None:
    """Broken, a lookup in the past finds rows by what they have now."""
    ring.session.execute(f"CREATE KEYSPACE past WITH replication = {PLACES['leaders']}")
    session = ring.connect("past")
    session.execute("CREATE TABLE things (id int PRIMARY KEY, colour int, weight int)")
    session.execute("CREATE INDEX ON things (colour)")
    fill(session, 0, 20)
    time.sleep(0.01)
    moment = int(time.time() * 1000)
    time.sleep(0.01)
    session.execute("UPDATE things SET colour = 3 WHERE id = 5")
    session.execute("DELETE FROM things WHERE id = 15")
    assert found(session, "SELECT id FROM things WHERE colour = 5") == []
    assert found(session, f"SELECT id FROM things WHERE colour = 5 AS OF {moment}") == [5, 15]
    assert found(session, f"SELECT id FROM things WHERE colour = 3 AS OF {moment}") == [3, 13]


def test_keys_with_a_type_that_gains_fields(ring: Ring) -> None:
    """Broken, ALTER TYPE makes rows unfindable whose keys or indexed values are of that type."""
    ring.session.execute(f"CREATE KEYSPACE typed WITH replication = {PLACES['ring']}")
    session = ring.connect("typed")
    session.execute("CREATE TYPE size (high int, wide int)")
    session.execute(
        "CREATE TABLE things (id int, size frozen<size>, colour text, tags set<text>, PRIMARY KEY (id, size))"
    )
    for column in ("colour", "tags", "size"):
        session.execute(f"CREATE INDEX ON things ({column})")
    write = "INSERT INTO things (id, size, colour, tags) VALUES (%s, {high: %s}, 'red', {'new'})"
    session.execute(write, (1, 1))
    session.execute("ALTER TYPE size ADD deep int")
    session.execute(write, (2, 1))
    for condition in ("colour = 'red'", "tags CONTAINS 'new'", "size = {high: 1}"):
        assert found(session, f"SELECT id FROM things WHERE {condition}") == [1, 2], condition


def test_entries_of_rows_that_moved_away_are_deleted(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Broken, each node that joins leaves the others with entries that nobody needs."""
    with cluster(nodes=1) as ring:
        ring.session.execute(keyspace_cql("moved", 1))
        session = ring.connect("moved")
        session.execute("CREATE TABLE things (id int PRIMARY KEY, colour int, weight int)")
        session.execute("CREATE INDEX ON things (colour)")
        fill(session, 0, ROWS)
        ring.add(1)
        ring.wait_until_moved()
        entries = rows = 0
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            reports = [node.status("/views/verify", {})["tables"] for node in ring.nodes]
            entries, rows = (
                sum(one["entries"] for (one,) in reports),
                sum(one["rows"] for (one,) in reports),
            )
            if rows == ROWS:
                break
            time.sleep(0.5)
        assert (entries, rows) == (ROWS, ROWS)
        addresses = [node.admin for node in ring.nodes]
        monkeypatch.setattr("ourodb.cli.repair.candidates", lambda admin, data: addresses)
        assert verify("moved.things") == 0
        told = capsys.readouterr().out.splitlines()
        assert len(told) == 2
        assert all("moved.things" in line and "entries compared" in line for line in told)
        addresses[1] = "127.0.0.1:1"
        assert verify("moved.nothing", as_json=True) == 2
        told = capsys.readouterr()
        assert json.loads(told.out) == {"nodes": {}}
        assert "no table moved.nothing" in told.err
        assert "no node answers on 127.0.0.1:1" in told.err
        assert found(session, "SELECT id FROM things WHERE colour = 5") == list(range(5, ROWS, COLOURS))


@pytest.mark.parametrize("place", PLACES)
def test_they_come_and_go_while_queries_run(ring: Ring, place: str) -> None:
    """Broken, a query that meets a change of the schema misses rows, or fails for nothing."""
    keyspace = f"{place}_changing"
    ring.session.execute(f"CREATE KEYSPACE {keyspace} WITH replication = {PLACES[place]}")
    session = ring.connect(keyspace)
    session.execute("CREATE TABLE things (id int PRIMARY KEY, colour int, weight int)")
    fill(session, 0, 200)
    queries = (
        "SELECT id FROM things WHERE colour = 3 ALLOW FILTERING",
        "SELECT id FROM by_colour WHERE colour = 3",
    )
    counts: set[int] = set()
    failures: set[str] = set()
    is_over = threading.Event()

    def look(node: int) -> None:
        alone = ring.connect(keyspace, node=node)
        while not is_over.is_set():
            for query in queries:
                try:
                    counts.add(len(found(alone, query)))
                except (InvalidRequest, ReadFailure) as error:
                    failures.add(str(error))

    readers = [threading.Thread(target=look, args=(node,)) for node in range(3)]
    for reader in readers:
        reader.start()
    for _ in range(2):
        session.execute("CREATE INDEX ON things (colour)")
        session.execute(
            "CREATE MATERIALIZED VIEW by_colour AS SELECT * FROM things WHERE colour IS NOT NULL AND id IS NOT NULL"
            " PRIMARY KEY (colour, id)"
        )
        time.sleep(0.2)
        session.execute("DROP INDEX things_colour_idx")
        session.execute("DROP MATERIALIZED VIEW by_colour")
    is_over.set()
    for reader in readers:
        reader.join()
    assert counts == {20}
    told = ("does not exist", "no index has the incarnation")
    assert all(any(text in failure for text in told) for failure in failures), failures
