"""Writes of every shape, at the levels that nodes can meet while they are cut off, and what the others do meanwhile.

Each write is made twice: to one partition while all is well, and to another one through the nodes that are cut off.
If this fails, some kind of write that a client was told is written goes with a node, a move or a truncation.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

import pytest
from tests.harness.virtual_ring import Ring
from tests.replication.ring.test_given_up import know_who_was_removed

from ourodb.base import limits
from ourodb.cql.wire.codes import Consistency
from ourodb.replication.ring.streaming.salvage import noted
from ourodb.sim.faults.paths import between
from ourodb.sim.ouro import build_unwatched


class Shape(NamedTuple):
    """A table, what all replicas have of a partition, and what is written to it then; $ stands for its key."""

    columns: str
    before: list[str]
    writes: list[str]
    query: str = "SELECT * FROM {} WHERE k = $"


WIDE: Final = "(k int, c int, v text, s int static, PRIMARY KEY (k, c))"
ROWS: Final = [f"INSERT INTO {{}} (k, c, v, s) VALUES ($, {c}, 'old', 1)" for c in range(5)]
INSERT: Final = "INSERT INTO {} (k, c, v) VALUES ($, 9, 'new')"

SHAPES: Final = {
    "deletions": Shape(
        WIDE,
        ROWS,
        [
            "DELETE FROM {} WHERE k = $ AND c = 0",
            "DELETE v FROM {} WHERE k = $ AND c = 1",
            "DELETE FROM {} WHERE k = $ AND c > 2",
            INSERT,
        ],
    ),
    "partition": Shape(WIDE, ROWS, ["DELETE FROM {} WHERE k = $", INSERT]),
    "statics": Shape(WIDE, ROWS, ["UPDATE {} SET s = 2 WHERE k = $"]),
    "collections": Shape(
        "(k int PRIMARY KEY, s set<int>, l list<int>, m map<int, int>)",
        ["INSERT INTO {} (k, s, l, m) VALUES ($, {{1, 2}}, [1], {{1: 1}})"],
        ["UPDATE {} SET s = s - {{1}}, l = l + [2], m = {{2: 2}} WHERE k = $"],
    ),
    "counters": Shape(
        "(k int PRIMARY KEY, n counter, m counter)",
        ["UPDATE {} SET m = m + 1 WHERE k = $"],
        ["UPDATE {} SET n = n + 2 WHERE k = $"] * 2,
    ),
    "expiring": Shape(
        WIDE,
        ROWS,
        [
            f"UPDATE {{}} USING TTL {ttl} SET v = 'new' WHERE k = $ AND c = {c}"
            for c, ttl in enumerate((1, 9999))
        ],
    ),
    "wide": Shape(
        WIDE, [], [f"INSERT INTO {{}} (k, c, v) VALUES ($, {c}, '{'x' * 20_000}')" for c in range(15)]
    ),
    "indexed": Shape(WIDE, ROWS, [INSERT], "SELECT * FROM {} WHERE k = $ AND v = 'new'"),
    "batched": Shape(
        WIDE, [], [f"BEGIN BATCH {INSERT}; UPDATE ks.statics SET v = 'new' WHERE k = $ AND c = 0 APPLY BATCH"]
    ),
    "graceless": Shape(
        f"{WIDE} WITH gc_grace_seconds = 0", ROWS, ["DELETE FROM {} WHERE k = $ AND c = 0", INSERT]
    ),
}


class Layout(NamedTuple):
    """A ring, how many nodes of one data centre are cut off together, and the level at which clients write there."""

    nodes: int
    data_centers: int
    copies: int
    apart: int
    level: Consistency


ONE: Final = Layout(4, 1, 3, 1, Consistency.ONE)
ANY: Final = Layout(4, 1, 2, 1, Consistency.ANY)
LOCAL_ONE: Final = Layout(6, 2, 2, 1, Consistency.LOCAL_ONE)
LOCAL_QUORUM: Final = Layout(8, 2, 2, 2, Consistency.LOCAL_QUORUM)


class Apart:
    """A ring with a table of each shape, of which some nodes are cut off.

    Attributes:
        alone: the machines that are; the first one is asked by clients.
        other: one that isn't.
        keys: of partitions that are written there.
    """

    def __init__(self, layout: Layout) -> None:
        # The nodes copy and compare each range of each table, so few tokens save most of the work.
        self.ring = ring = Ring(layout.nodes, data_centers=layout.data_centers, tokens=4)
        tables = [f"CREATE TABLE ks.{name} {shape.columns}" for name, shape in SHAPES.items()]
        ring.set_up(*tables, "CREATE INDEX ON ks.indexed (v)", per_data_center=layout.copies)
        self._level = layout.level
        place = ring.machines[0].data_center
        self.alone = [one.index for one in ring.machines if one.data_center == place][-layout.apart :]
        self._others = [index for index in range(layout.nodes) if index not in self.alone]
        self.other = self._others[0]
        is_replica = layout.level != Consistency.ANY
        self.keys = [
            key for key in range(1, 200) if ({*self.alone} <= {*ring.replicas("wide", key)}) == is_replica
        ][:4]
        assert self.keys
        self._shapes = dict(SHAPES)
        if not is_replica:
            del self._shapes["counters"]
        if layout.apart == 1:
            # No other node would keep the batch.
            del self._shapes["batched"]
        for name, shape in self._shapes.items():
            for key in (0, *self.keys):
                self._write(self.other, name, shape.before, key, Consistency.ALL)
        self._paths = between(self.alone, [*self._others, layout.nodes])

    def cut(self) -> None:
        self.ring.world.network.cut(self._paths)
        witness, numbers = self.ring.node(self.other), [self.ring.id(index) for index in self.alone]
        assert self.ring.world.run_until(lambda: not any(witness.peers.up[one] for one in numbers), 20)

    def heal(self) -> None:
        self.ring.world.network.heal(self._paths)

    def write(self) -> None:
        for name, shape in self._shapes.items():
            self._write(self.other, name, shape.writes, 0, Consistency.ONE)
            for key in self.keys:
                self._write(self.alone[0], name, shape.writes, key, self._level)

    def differing(self) -> list[str]:
        """Shapes of which a partition that was written apart isn't like the other one."""
        return [
            name
            for name in self._shapes
            if not self._read(name, 0)
            or any(self._read(name, key) != self._read(name, 0) for key in self.keys)
        ]

    def _write(self, index: int, name: str, statements: list[str], key: int, level: Consistency) -> None:
        for statement in statements:
            self.ring.done(index, statement.format(f"ks.{name}").replace("$", str(key)), level)

    def _read(self, name: str, key: int) -> list[list[bytes | None]]:
        query = SHAPES[name].query.format(f"ks.{name}").replace("$", str(key))
        return [row[1:] for row in self.ring.done(self.other, query, Consistency.ALL).rows]


def given_up(apart: Apart) -> None:
    ring, witness = apart.ring, apart.ring.node(apart.other)
    apart.write()
    numbers = [ring.id(index) for index in apart.alone]
    witness.send_away(*numbers, is_dead=True, is_forced=True)
    assert ring.world.run_until(lambda: not {*numbers} & {*witness.view.members}, 60)
    for index in apart.alone:
        know_who_was_removed(ring, index)
    apart.heal()
    machines = [ring.machines[index] for index in apart.alone]
    assert ring.world.run_until(lambda: all(machine.process is None for machine in machines), 60)
    for machine in machines:
        ring.world.remove(machine)


def moved(apart: Apart) -> None:
    """A node joins, and takes rows of those that are cut off."""
    ring, witness = apart.ring, apart.ring.node(apart.other)
    apart.write()
    (newcomer,) = ring.world.add_machines(1, build_unwatched)
    newcomer.start()
    assert ring.world.run_until(lambda: newcomer.is_ready and witness.view.moved > 0, 60)
    (alone,) = apart.alone
    lost = [key for key in apart.keys if alone not in ring.replicas("wide", key)]
    assert lost
    apart.heal()
    assert ring.world.run_until(lambda: not any(ring.here(alone, "statics", key) for key in lost), 60)


def truncated(apart: Apart) -> None:
    ring = apart.ring
    for name in SHAPES:
        ring.done(apart.other, f"TRUNCATE ks.{name}")
    apart.write()
    apart.heal()
    nodes, epoch = [ring.node(index) for index in apart.alone], ring.node(apart.other).view.epoch
    assert ring.world.run_until(lambda: ring.is_whole() and all(one.view.epoch >= epoch for one in nodes), 60)
    assert ring.world.run_until(lambda: not any([*noted(one.ports.store)] for one in nodes), 60)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("meanwhile", "layout"),
    [
        (given_up, ONE),
        (given_up, ANY),
        pytest.param(given_up, LOCAL_ONE, marks=pytest.mark.slow),
        pytest.param(given_up, LOCAL_QUORUM, marks=pytest.mark.slow),
        pytest.param(moved, ONE, marks=pytest.mark.slow),
        pytest.param(truncated, LOCAL_QUORUM, marks=pytest.mark.slow),
        (truncated, ANY),
    ],
    ids=lambda value: value.level.name if isinstance(value, Layout) else None,
)
def test_what_was_acknowledged_stays(
    meanwhile: Callable[[Apart], None], layout: Layout, monkeypatch: pytest.MonkeyPatch
) -> None:
    apart = Apart(layout)
    if layout is not ANY:
        # Hints would bring the rows, too.
        monkeypatch.setattr(limits, "HINT_BYTES_MAX", 0)
    apart.cut()
    meanwhile(apart)
    # What was to expire has.
    apart.ring.run_for(2)
    assert apart.differing() == []
