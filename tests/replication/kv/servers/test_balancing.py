"""A small, busy database among many servers. If this fails, it stays on few nodes, or its moves abort transactions."""

from __future__ import annotations

from collections import Counter
from itertools import count
from random import Random

import pytest
from tests.harness.seated import Serving, key
from tests.replication.kv.locking import NEW, lock

from ourodb.base import limits
from ourodb.cluster.metadata.commands import PlaceRanges
from ourodb.cluster.metadata.ranges import ORACLE_KEYS_END, placed, replicas_led_by
from ourodb.postgres.hot_spots import rising_spaces
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.replication.ranges.placement import load_balancer

pytestmark = pytest.mark.slow

SIZE = 5
HELD = [key(row, 1 + row % 2) for row in range(0, 1_000, 97)]


@pytest.fixture
def ring(monkeypatch) -> Serving:
    """Only the balancer moves replicas."""
    monkeypatch.setattr(load_balancer, "BUSY", 20)
    ring = Serving(SIZE)
    ring.let_all_serve(0, 4)
    for index in range(SIZE):
        ring.node(index).metadata.range_placer._is_submitting = True
    return ring


def work(ring: Serving, seconds: int, next_key) -> None:
    """Each commit must succeed."""
    client = ring.connect()
    for _ in range(10 * seconds):
        lock(client, row := next_key())
        client.commit({row: NEW})
        ring.run_for(0.1)


def loads(ring: Serving) -> Counter[int]:
    stores = [ring.node(index).range_store for index in range(SIZE)]
    return Counter(
        {
            index: sum(
                store.loads.per_second(number) for number, each in store.replicas.items() if each.leads
            )
            for index, store in enumerate(stores)
        }
    )


def oracle(ring: Serving) -> tuple[int, int]:
    replicas = {index: ring.replica(index, CEILING_KEY) for index in range(SIZE)}
    return next((index, each.term) for index, each in replicas.items() if each is not None and each.leads)


@pytest.mark.parametrize("is_dedicated", [False, True])
def test_it_spreads_over_all_nodes_and_no_transaction_notices(ring, monkeypatch, is_dedicated):
    if is_dedicated:
        monkeypatch.setattr(limits, "DEDICATED_ORACLE_NODES_MIN", SIZE)
    holder, random = ring.at(0).connect(), Random(1)
    lock(holder, *sorted(HELD))
    first = oracle(ring)
    work(
        ring.at(4),
        70,
        lambda: key(1 + 97 * random.randrange(10) + random.randrange(90), random.randint(1, 2)),
    )
    holder.commit(dict.fromkeys(HELD, NEW))
    assert (oracle(ring), ring.range_of(CEILING_KEY).end) == (first, ORACLE_KEYS_END)
    others = [load for index, load in loads(ring).items() if index != first[0]]
    assert max(others) < 1.4 * sum(others) / len(others)
    led = [
        each for each in ring.node(first[0]).range_store.replicas.values() if each.leads and each.has_pieces
    ]
    assert len(led) == 1 or not is_dedicated


@pytest.mark.parametrize("is_rising", [False, True])
def test_neither_a_hot_row_nor_a_rising_key_is_split_for_ever(ring, is_rising):
    rows = count(1)
    work(ring, 40, lambda: key(next(rows) if is_rising else 7))
    assert (
        sum(each.keyspace == ring.range_of(key(7)).keyspace for each in ring.node(0).view.ranges.values())
        == 2
    )
    advised = [space for index in range(SIZE) for space, _ in rising_spaces(ring.node(index))]
    assert advised == [key(7)[:8].hex()] * is_rising


def test_a_move_that_was_planned_for_other_replicas_is_skipped(ring):
    view, before = ring.node(0).view, ring.range_of(CEILING_KEY)
    one, other = sorted(view.members.keys() - {*before.nodes})
    stale = PlaceRanges(((before.id, replicas_led_by(view, before.id, one)),), before.generation)
    assert placed(view, stale).ranges[before.id].target_replicas[0] == one
    moving = placed(view, PlaceRanges(((before.id, (*before.nodes, other)),)))
    assert placed(moving, stale).ranges == moving.ranges
