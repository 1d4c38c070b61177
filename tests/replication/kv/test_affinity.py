"""Ranges follow their client. If this fails, each lock costs a round trip, or a range's leader changes without end."""

from __future__ import annotations

import pytest
from tests.harness.seated import Seated, key
from tests.replication.kv.locking import (
    NEW,
    OLD,
    A,
    B,
    C,
    ask_lock,
    holder,
    lock,
    two_ranges,
    waits,
)

from ourodb.base import limits
from ourodb.replication.kv.messages.protocol import UNLOCK
from ourodb.replication.ranges.placement import load_balancer
from ourodb.replication.ranges.placement.affinity import Affinity

STEPS = 12
MANY = [key(number) for number in range(100, 101 + limits.AFFINITY_KEYS_MAX)]


@pytest.fixture(autouse=True)
def few_steps(monkeypatch):
    monkeypatch.setattr(limits, "AFFINITY_STEPS", STEPS)


def leader(ring: Seated, row: bytes) -> int:
    ring.run_for(2)
    return next(index for index in range(3) if ring.replica(index, row).leads)


def lock_often(ring: Seated, count: int, *keys: bytes, reads: int = 0) -> None:
    client = ring.connect()
    for _ in range(count):
        lock(client, *keys)
        client.send(UNLOCK)
        for _ in range(reads):
            client.get(keys[0])


def test_a_written_range_comes_to_the_seat_and_no_commit_fails():
    ring = two_ranges()
    client = ring.connect()
    for number in range(2 * STEPS):
        assert lock(client, A) == [b"%d" % (number - 1) if number else OLD]
        client.commit({A: b"%d" % number})
    assert (leader(ring, A), leader(ring, C)) == (0, 2)


@pytest.mark.parametrize(("keys", "reads", "expected"), [(MANY[1:], 0, 0), (MANY, 0, 1), ([A], 1, 1)])
def test_reads_and_large_steps_keep_a_range_where_it_is(keys, reads, expected):
    ring = two_ranges()
    lock_often(ring, 3 * STEPS, *keys, reads=reads)
    assert leader(ring, A) == expected


def test_no_transfer_begins_under_a_long_transaction():
    ring = two_ranges()
    slow = holder(ring, B)
    ring.run_for(2 * limits.AFFINITY_PAUSE_MS / 1000)
    lock_often(ring, 3 * STEPS, A)
    assert ring.range_of(A).nodes[0] == ring.id(1)
    slow.commit({B: NEW})
    lock_often(ring, STEPS, A)
    assert leader(ring, A) == 0


def test_a_drain_names_no_grant_that_it_has_not_waited_for():
    ring = two_ranges()
    first, second = holder(ring, B), ring.connect()
    asked = ask_lock(second, A, B)
    assert waits(ring, second, asked)
    table = ring.replica(1, A).row_locks
    table.closed_until_ms = ring.node(1).peers.now_ms() + limits.ROW_LOCK_DRAIN_MS
    first.send(UNLOCK)
    assert waits(ring, second, asked)
    assert table.held_since_ms is None
    assert second.wait(asked).cells == [OLD, None]


def test_the_balancer_leaves_the_seat_its_ranges(monkeypatch):
    monkeypatch.setattr(load_balancer, "BUSY", 1)
    monkeypatch.setattr(limits, "AFFINITY_STEPS", 1 << 20)
    monkeypatch.setattr(Affinity, "is_local", lambda self, number: is_local)
    for is_local in (True, False):
        ring = two_ranges()
        for row in (A, C):
            ring.lead(row, 0)
        client = ring.connect()
        for _ in range(60):
            for row in (A, C):
                client.commit({row: NEW})
            ring.run_for(0.5)
        assert ((leader(ring, A), leader(ring, C)) == (0, 0)) == is_local


def test_each_transfer_needs_twice_the_steps_and_several_clients_cause_none():
    affinity, asked = Affinity(lambda: 1), []
    affinity.transfer = lambda number, node: not asked.append((number, node, step))
    for step in range(1, 8 * STEPS):
        affinity.note_step(7, 2, 1)
        affinity.note_step(8, 2 + step % 2, 1)
        affinity.note_step(9, 1, 1)
    assert asked == [(7, 2, STEPS + 1), (7, 2, 3 * STEPS + 2), (7, 2, 7 * STEPS + 3)]
    assert [affinity.is_local(number) for number in (7, 8, 9)] == [False, False, True]
