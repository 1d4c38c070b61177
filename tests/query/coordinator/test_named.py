"""Rows that are read together by their names are those that reading each of them gives.

If this fails, an index or a view leaves out rows, has them twice or in another order: where a chunk had no room for all
that were asked for, where replicas differ, or where what was deleted hides a row.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import product
from random import Random

import pytest
from tests.harness.read_path import Net, Node
from tests.query.coordinator.read_model import Replicated, random_data
from tests.query.plan.selecting import int_bytes, options
from tests.storage.tables import PLAIN, WIDE

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cql.schema.model import Table
from ourodb.cql.wire.codes import Consistency
from ourodb.query.coordinator.named import Name, NamedRows
from ourodb.storage.read.row import LiveRow, Pause
from ourodb.storage.records.keys import LAST
from ourodb.storage.records.mutation import MutationBuilder

NOW_S = options().now_s


@contextmanager
def first_chunks_of(size: int) -> Iterator[None]:
    before = limits.FIRST_CHUNK_BYTES
    limits.FIRST_CHUNK_BYTES = size  # type: ignore[misc]
    try:
        yield
    finally:
        limits.FIRST_CHUNK_BYTES = before  # type: ignore[misc]


def taken(net: Net, rows: Iterable[LiveRow | Pause]) -> list[tuple[object, ...]]:
    """What is read, while messages arrive."""
    found: list[tuple[object, ...]] = []
    for row in rows:
        if isinstance(row, Pause):
            net.deliver_all()
            net.settle()
        else:
            cells = {column: cell[0] for column, cell in row.cells.items()}
            elements = {column: len(each) for column, each in (row.elements or {}).items()}
            found.append((row.partition.position, row.clustering_key, cells, elements))
    return found


def named(node: Node, level: int = Consistency.QUORUM) -> NamedRows:
    return NamedRows(node.replicated(level), is_here=False)


def one_by_one(net: Net, node: Node, names: list[Name]) -> list[tuple[object, ...]]:
    found = []
    for position, key in names:
        rows = node.replicated(Consistency.QUORUM).read(position, NOW_S, ((key, key + LAST),))
        found += taken(net, rows)
    return found


@pytest.mark.parametrize("chunk_bytes", [1, 300, limits.FIRST_CHUNK_BYTES])
@pytest.mark.parametrize("seed", range(6, 18))
def test_any_order_of_names(seed: int, chunk_bytes: int) -> None:
    """Replicas hold different parts of what was written and deleted."""
    draw = Random(seed)
    ring = Replicated(random_data(seed), draw, draw.choice([3, 5]))
    keys = ring.keys
    names = [
        (
            keys.position([int_bytes(p), int_bytes(q)]),
            keys.clustering([int_bytes(part) for part in clustering]),
        )
        for p, q in product(range(3), range(2))
        for clustering in product(range(3), repeat=3)
    ]
    names = draw.sample(names, 60)
    node = ring.net.nodes[NodeId(draw.choice([1, 2, 3]))]
    with first_chunks_of(chunk_bytes):
        together = taken(ring.net, named(node).read(names, NOW_S, node.rows.watch()))
    assert together == one_by_one(ring.net, node, names)
    assert together
    assert all(one.peers.in_flight == 0 for one in ring.net.nodes.values())


def filled(table: Table, nodes: int = 3) -> tuple[Net, list[Name]]:
    """A hundred partitions of three rows, some with elements."""
    net = Net(table, nodes)
    keys = net.nodes[NodeId(1)].rows.keys
    names = []
    for p in range(100):
        position = keys.position([int_bytes(p)] * len(table.partition_key))
        builder = MutationBuilder(keys, position, 1, NOW_S)
        for c in range(3):
            clustering = [int_bytes(c)] * len(table.clustering)
            row = builder.row(clustering)
            row.cell(table.columns["v"], int_bytes(p))
            if "e" in table.columns:
                row.element(table.columns["e"], int_bytes(c), b"")
            names.append((position, keys.clustering(clustering)))
        mutation = builder.build()
        assert mutation is not None
        for number in net.nodes[NodeId(1)].route(position).replicas.nodes:
            net.nodes[number].hold(mutation)
    return net, names


@pytest.mark.parametrize("table", [PLAIN, WIDE], ids=["plain", "wide"])
def test_many_are_asked_for_in_few_messages(table: Table) -> None:
    net, names = filled(table)
    node = net.nodes[NodeId(1)]
    Random(1).shuffle(names)
    found = taken(net, named(node).read(names, NOW_S, node.rows.watch()))
    assert [(position, key) for position, key, _, _ in found] == names
    assert sum(each.heard for each in net.nodes.values()) < 10


def test_rows_in_the_order_of_their_keys_have_their_partition_in_common() -> None:
    """So whoever reads can say that he wants no more of it."""
    net, names = filled(PLAIN)
    node = net.nodes[NodeId(1)]
    found = 0
    for row in named(node).read(names, NOW_S, node.rows.watch()):
        if isinstance(row, Pause):
            net.deliver_all()
        else:
            found += 1
            row.partition.done = True
    assert found == 100
