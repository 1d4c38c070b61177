"""TRUNCATE while a node is cut off that goes on with its clients.

If this fails, what clients were told is written goes when the node hears of the truncation, or what was truncated comes
back.
"""

from __future__ import annotations

from typing import Final

from tests.harness.virtual_ring import Ring, as_int

from ourodb.cql.wire.codes import Consistency
from ourodb.replication.ring.streaming.salvage import noted
from ourodb.sim.faults.paths import between

OLD: Final = range(5)
NEW: Final = range(100, 700)
"""More than a chunk."""


class Apart:
    """A ring of three nodes, all with all rows, one of which is cut off."""

    def __init__(self, *statements: str) -> None:
        self.ring = ring = Ring(3)
        ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, v int, w int)", *statements)
        self.alone = next(index for index in range(3) if not ring.node(index).metadata.leads)
        self.other = next(index for index in range(3) if index != self.alone)
        for key in OLD:
            ring.done(self.other, f"INSERT INTO ks.t (k, v, w) VALUES ({key}, 1, 1)", Consistency.ALL)
        self._paths = between([self.alone], [index for index in range(3) if index != self.alone])
        ring.world.network.cut(self._paths)

    def write(self, *statements: str) -> None:
        """Through the node that is cut off."""
        for statement in statements:
            self.ring.done(self.alone, statement, Consistency.ONE)

    def heal(self) -> None:
        """The node hears of everything."""
        self.ring.world.network.heal(self._paths)
        node, other = self.ring.node(self.alone), self.ring.node(self.other)
        assert self.ring.world.run_until(lambda: node.view.epoch == other.view.epoch, 60)

    def is_over(self) -> bool:
        return not list(noted(self.ring.node(self.alone).ports.store))

    def found(self, query: str = "SELECT k, v, w FROM ks.t") -> dict[int | None, tuple[int | None, ...]]:
        """What everybody finds once all is over; by the first column."""
        assert self.ring.world.run_until(self.is_over, 60)
        self.ring.run_for(2)
        seen = [
            {
                as_int(row[0]): tuple(map(as_int, row[1:]))
                for row in self.ring.done(index, query, Consistency.ONE).rows
            }
            for index in range(3)
        ]
        assert seen[0] == seen[1] == seen[2]
        return seen[0]


def test_what_is_written_after_a_truncation_stays() -> None:
    apart = Apart(
        "CREATE INDEX ON ks.t (v)", "INSERT INTO ks.t (k, v) VALUES (9, 9) USING TIMESTAMP 9000000000000000"
    )
    apart.ring.done(apart.other, "TRUNCATE ks.t")
    apart.write(*(f"INSERT INTO ks.t (k, v) VALUES ({key}, 7)" for key in NEW))
    apart.write("UPDATE ks.t SET v = 7 WHERE k = 1", "DELETE FROM ks.t WHERE k = 100")
    apart.ring.done(apart.other, "INSERT INTO ks.t (k, v, w) VALUES (101, 8, 8)")
    apart.heal()
    expected: dict[int | None, tuple[int | None, ...]] = dict.fromkeys(NEW[2:], (7, None))
    assert apart.found() == {**expected, 1: (7, None), 101: (8, 8)}
    assert apart.found("SELECT k FROM ks.t WHERE v = 7").keys() == {1, *NEW[2:]}


def test_a_node_that_is_killed_meanwhile_goes_on() -> None:
    apart = Apart()
    apart.ring.done(apart.other, "TRUNCATE ks.t")
    apart.write(*(f"INSERT INTO ks.t (k, v) VALUES ({key}, 7)" for key in NEW))
    apart.heal()
    assert not apart.is_over()
    apart.ring.kill(apart.alone)
    apart.ring.start(apart.alone)
    assert apart.found().keys() == {*NEW}


def test_the_last_truncation_counts() -> None:
    apart = Apart()
    apart.ring.done(apart.other, "TRUNCATE ks.t")
    apart.write("INSERT INTO ks.t (k, v) VALUES (50, 7)")
    apart.ring.done(apart.other, "TRUNCATE ks.t")
    apart.write("INSERT INTO ks.t (k, v) VALUES (51, 7)")
    apart.heal()
    assert apart.found().keys() == {51}


def test_rows_go_with_their_table() -> None:
    apart = Apart()
    apart.ring.done(apart.other, "TRUNCATE ks.t")
    apart.write("INSERT INTO ks.t (k, v) VALUES (50, 7)")
    apart.ring.done(apart.other, "DROP TABLE ks.t")
    apart.ring.done(apart.other, "CREATE TABLE ks.t (k int PRIMARY KEY, v int, w int)")
    apart.heal()
    assert apart.found() == {}


def test_a_node_that_is_there_keeps_nothing() -> None:
    ring = Ring(3)
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY)")
    # Its time is to come still.
    ring.done(0, "INSERT INTO ks.t (k) VALUES (1) USING TIMESTAMP 9000000000000000")
    ring.done(0, "TRUNCATE ks.t")
    assert not any(list(noted(ring.node(index).ports.store)) for index in range(3))
    assert ring.done(1, "SELECT k FROM ks.t", Consistency.ALL).rows == []


def test_a_truncation_has_a_time() -> None:
    ring = Ring(3)
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY)")
    ring.done(0, "TRUNCATE ks.t")
    table = ring.node(0).view.schema.table("ks", "t")
    assert table is not None
    assert table.truncated_at_us
