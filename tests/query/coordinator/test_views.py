"""Rows of a view while they move: names and rows are asked for one after the other, and writes come between.

If this fails, a row is given at its old place with its new values, or twice, or not at all, and the pages that follow
lose rows that nobody touched.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from itertools import count
from random import Random
from uuid import UUID

import pytest
from tests.harness.read_path import Net, Node
from tests.query.plan.selecting import int_bytes, options
from tests.storage.tables import PLAIN

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cql.schema.model import Column, ColumnKind, Table, View
from ourodb.cql.types.native import INT
from ourodb.cql.wire.codes import Consistency
from ourodb.query.coordinator.found import NAMES_FIRST
from ourodb.query.coordinator.named import NamedRows
from ourodb.query.coordinator.views import ViewRows
from ourodb.storage.engine.families import METADATA
from ourodb.storage.indexes.builder import BUILT
from ourodb.storage.read.frozen import FIRST_READING, Readings
from ourodb.storage.read.row import LiveRow, Pause
from ourodb.storage.read.tombstones import TombstoneWatch
from ourodb.storage.records.keys import ALL_ROWS
from ourodb.storage.records.mutation import Mutation, MutationBuilder

PLAYERS = 30
ROUNDS = 12
NOW_S = options().now_s
BOARD = View(
    Table(
        "ks",
        "board",
        UUID(int=2000),
        2000,
        {
            "p": Column("p", INT, ColumnKind.PARTITION_KEY, 0),
            "v": Column("v", INT, ColumnKind.CLUSTERING, 0, 1, descending=True),
            "c": Column("c", INT, ColumnKind.CLUSTERING, 1),
        },
        PLAIN.options,
        view_of="t",
    ),
    "",
    has_all=False,
)
"""Partition p by v, the greatest first."""
TABLE = replace(PLAIN, views={"board": BOARD})


class Board:
    """Players with points, of whom all replicas know; changes reach them one by one."""

    def __init__(self, *, is_built: bool) -> None:
        self.net = Net(TABLE)
        self.node: Node = self.net.nodes[NodeId(1)]
        self.points = {player: player * 10 for player in range(PLAYERS)}
        self._times = count(1)
        for node in self.net.nodes.values():
            if is_built:
                node.store.apply([(METADATA, BUILT + (2000).to_bytes(4, "big"), b"1")])
        for player, points in self.points.items():
            self.hold(self.change(player, points), *self.net.nodes)

    def change(self, player: int, points: int) -> Mutation:
        keys = self.node.rows.keys
        builder = MutationBuilder(keys, keys.position([int_bytes(1)]), next(self._times), NOW_S)
        builder.row([int_bytes(player)]).cell(TABLE.columns["v"], int_bytes(points))
        mutation = builder.build()
        assert mutation is not None
        return mutation

    def hold(self, mutation: Mutation, *nodes: NodeId) -> None:
        for node in nodes:
            self.net.nodes[node].hold(mutation)

    def view(self, reading: int, rows_max: int) -> ViewRows:
        node = self.node
        rows = node.rows.frozen(node.all_rows.readings.of(reading), reading) if reading else node.rows
        node_rows, node.rows = node.rows, rows
        replicas = node.replicated(Consistency.QUORUM)
        node.rows = node_rows
        return ViewRows(NamedRows(replicas, is_here=False), BOARD, (), max(rows_max, NAMES_FIRST))


def views_that_believe_their_entries(patch: pytest.MonkeyPatch) -> None:
    """A row is given wherever an entry names it, whatever it says by now."""
    made = ViewRows._made

    def anywhere(self: ViewRows, row: LiveRow, term: bytes, watch: TombstoneWatch) -> LiveRow | None:
        value, self._value = self._value, None
        try:
            return made(self, row, term, watch)
        finally:
            self._value = value

    patch.setattr(ViewRows, "_made", anywhere)


def readings_that_see_the_present(patch: pytest.MonkeyPatch) -> None:
    """Each question is answered from the rows as they are then."""
    patch.setattr(Readings, "of", lambda self, number: self._store.frozen())


@pytest.mark.parametrize("mistake", [views_that_believe_their_entries, readings_that_see_the_present])
def test_mistakes_are_found(monkeypatch: pytest.MonkeyPatch, mistake: Callable[..., None]) -> None:
    """Else the test below is blind."""
    mistake(monkeypatch)
    with pytest.raises(AssertionError):
        test_rows_that_move_while_they_are_read(is_built=True, reverse=False, is_old=False)


@pytest.mark.parametrize("is_built", [True, False], ids=["built", "unbuilt"])
@pytest.mark.parametrize("reverse", [False, True], ids=["forward", "reverse"])
@pytest.mark.parametrize("is_old", [False, True], ids=["frozen", "as-older-nodes-do"])
def test_rows_that_move_while_they_are_read(is_built: bool, reverse: bool, is_old: bool) -> None:
    """Each change is on one replica before it is on all, and others are under way with every message."""
    draw = Random(7)
    board = Board(is_built=is_built)
    net = board.net
    movers = range(3)
    for turn in range(ROUNDS):
        view = board.view(0 if is_old else FIRST_READING + turn, draw.choice([1, 20, limits.CHUNK_ROWS_MAX]))
        found: list[tuple[int, int]] = []
        position = board.node.rows.keys.position([int_bytes(1)])
        for row in view.read(position, NOW_S, ALL_ROWS, reverse=reverse, watch=view.replicas.watch()):
            if not isinstance(row, Pause):
                points, player = (int.from_bytes(value, "big") for value in row.clustering)
                found.append((points, player))
                continue
            while net.messages:
                net.deliver(net.messages[0])
                mutation = board.change(draw.choice(movers), draw.randrange(10 * PLAYERS))
                nodes = draw.sample(sorted(net.nodes), 3)
                board.hold(mutation, *nodes[: draw.choice([1, 2, 3])])
            net.settle()
        players = [player for _, player in found]
        assert found == sorted(found, key=lambda pair: (-pair[0], pair[1]), reverse=reverse)
        assert [player for player in players if player not in movers] == sorted(
            range(3, PLAYERS), reverse=not reverse
        )
        if not is_old:
            assert sorted(players) == list(range(PLAYERS))
