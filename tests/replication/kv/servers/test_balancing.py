"""A small, busy database among many servers. If this fails, it stays on few nodes, or its moves abort transactions."""

from __future__ import annotations

from collections import Counter
from itertools import count

import pytest
from tests.harness.seated import Serving, key
from tests.harness.virtual_ring import HOLD
from tests.replication.kv.locking import NEW, lock
from tests.replication.kv.servers.serving import befall

from ourodb.base import limits
from ourodb.cluster.metadata.commands import LeadRange, PlaceRanges
from ourodb.cluster.metadata.ranges import ORACLE_KEYS_END, placed, replicas_led_by
from ourodb.cluster.peer.messages import Verb
from ourodb.postgres.hot_spots import rising_spaces
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.replication.ranges.placement import load_balancer
from ourodb.replication.ranges.placement.load_plan import Step
from ourodb.replication.ranges.replica.census import NO_RANGE, CopyState

pytestmark = pytest.mark.slow

SIZE = 5
HELD = [key(row, 1 + row % 2) for row in range(0, 1_000, 97)]
ROWS = [key(row, space) for space in (1, 2) for row in range(910) if row % 97]


@pytest.fixture
def ring(monkeypatch) -> Serving:
    """Only the balancer moves replicas."""
    monkeypatch.setattr(load_balancer, "BUSY", 20)
    ring = Serving(SIZE)
    ring.serve_on(0, 4)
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


def scattered_rows():
    """So few requests would be too noisy at random, so they step through the rows by the golden ratio."""
    return (ROWS[step * 1_113 % len(ROWS)] for step in count()).__next__


def leader_of(ring: Serving, row: bytes) -> int:
    return next(index for index in range(SIZE) if (each := ring.replica(index, row)) and each.leads)


def requests_per_second(ring: Serving, index: int) -> float:
    """The follower that confirms the oracle's leader has work without leading a row, and rightly gets fewer rows."""
    store = ring.node(index).range_store
    led = [number for number, replica in store.replicas.items() if replica.leads]
    return sum(map(store.loads.per_second, led)) + store.loads.other_per_second


def oracle(ring: Serving) -> tuple[int, int]:
    index = leader_of(ring, CEILING_KEY)
    return index, ring.replica(index, CEILING_KEY).term


@pytest.mark.parametrize("is_dedicated", [False, True])
def test_it_spreads_over_all_nodes_and_no_transaction_notices(ring, monkeypatch, is_dedicated):
    if is_dedicated:
        monkeypatch.setattr(limits, "DEDICATED_ORACLE_NODES_MIN", SIZE)
    holder = ring.at(0).connect()
    lock(holder, *sorted(HELD))
    first = oracle(ring)
    rows, requests = scattered_rows(), Counter()
    work(ring.at(4), 60, rows)
    # A split leaves the nodes uneven until the next round, so a single look could fall into that gap.
    for _ in range(40):
        work(ring.at(4), 1, rows)
        requests.update({index: requests_per_second(ring, index) for index in range(SIZE)})
    holder.commit(dict.fromkeys(HELD, NEW))
    assert (oracle(ring), ring.range_of(CEILING_KEY).end) == (first, ORACLE_KEYS_END)
    others = [requests[index] for index in range(SIZE) if index != first[0]]
    assert max(others) < 1.3 * sum(others) / len(others)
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


def test_a_burst_moves_nothing_though_another_node_had_one_before(ring):
    balancer, commands = ring.node(0).range_store.load_balancer, []
    balancer._submit = lambda command, done: commands.append(command)
    number, ids = ring.range_of(key(7)).id, ring.range_of(key(7)).nodes
    balancer._plan = lambda view, led, fixed: [Step(number, split_at=ORACLE_KEYS_END)]
    balancer.report = lambda planner: []
    others = [id for id in ids if id != ring.node(0).peers.me]
    for id, expected in ((others[0], 0), (others[1], 0), (others[1], 1)):
        balancer._on_census({id: [CopyState(number, id, per_second=1_000)]})
        assert len(commands) == expected


@pytest.mark.parametrize("as_proxy", [0, 1_000])
def test_a_busy_timestamp_proxy_gives_leaderships_away(ring, as_proxy):
    for row in range(1, SIZE + 1):
        ring.split(key(row))
        ring.lead(key(row), leader_of(ring, CEILING_KEY))
    balancer, commands = ring.node(0).range_store.load_balancer, []
    balancer._submit = lambda command, done: commands.append(command)
    ranges = [ring.range_of(key(row)) for row in range(1, SIZE + 1)]
    proxy, *followers = ranges[0].nodes
    states = {id: [CopyState(NO_RANGE, per_second=1_000)] for id in ring.node(0).view.members}
    states[proxy] = [
        CopyState(each.id, proxy, per_second=200, successors=tuple(followers)) for each in ranges
    ]
    states[proxy].append(CopyState(NO_RANGE, per_second=as_proxy))
    balancer.report = states.__getitem__
    for _ in range(2):
        balancer._on_census(states)
    assert bool(commands) == bool(as_proxy)


def test_a_move_that_was_planned_for_other_replicas_is_skipped(ring):
    view, before = ring.node(0).view, ring.range_of(CEILING_KEY)
    one, other = sorted(view.members.keys() - {*before.nodes})
    stale = PlaceRanges(((before.id, replicas_led_by(view, before.id, one)),), before.generation)
    assert placed(view, stale).ranges[before.id].target_replicas[0] == one
    moving = placed(view, PlaceRanges(((before.id, (*before.nodes, other)),)))
    assert placed(moving, stale).ranges == moving.ranges


def test_a_queue_is_not_split_whenever_its_head_reaches_the_last_range(ring):
    work(ring, 40, (key(row + ahead) for row in count(1) for ahead in (0, 60)).__next__)
    assert ring.range_of(key(1)) == ring.range_of(key(1_000))


def test_a_node_that_answers_the_census_late_is_relieved(ring, monkeypatch):
    """The oracle's node is busy too, and plans since it has the lowest id."""
    monkeypatch.setattr(load_balancer, "BUSY", 8)
    ring.split(key(0))
    for row, indexes in ((key(0), (4, 3, 2)), (CEILING_KEY, (0, 1, 2))):
        ring.move(row, *indexes)
        ring.lead(row, indexes[0])
    befall(ring, HOLD, lambda each: each.verb == Verb.COPIES and each.is_reply and each.sender == 4)
    rows = scattered_rows()
    for _ in range(25):
        work(ring, 1, rows)
        if ring.held:
            work(ring, 3, rows)
            ring.let_in()
    assert len({leader_of(ring, row) for row in ROWS}) > 1


def test_a_range_is_balanced_though_its_preferred_leader_never_takes_over(ring):
    ring.split(key(0))
    ring.move(key(0), 0, 1, 2)
    ring.lead(key(0), 0)
    ring.node(1).range_store._preferred_leader._ask = lambda leader, number: None
    ring.submit(LeadRange(ring.range_of(key(0)).id, ring.id(1)))
    work(ring, 45, scattered_rows())
    assert len({leader_of(ring, row) for row in ROWS}) > 1


def test_the_advice_on_rising_keys_outlasts_a_transfer_but_not_the_load(ring):
    def advisers():
        return [index for index in range(SIZE) if rising_spaces(ring.node(index))]

    rows, seen = map(key, count(1)).__next__, []
    work(ring, 6, rows)
    for _ in range(20):
        work(ring, 1, rows)
        seen.append(advisers())
    assert all(seen)
    assert seen[0] != seen[-1]
    ring.run_for(load_balancer.RISING_TICKS + 5)
    assert not advisers()
