"""Locks without intents. If this fails, a foreign key's parent costs entries, or can go while its child commits."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.seated import Client, Seated
from tests.harness.virtual_ring import HOLD
from tests.replication.kv.locking import (
    NEW,
    A,
    B,
    C,
    D,
    ask_commit,
    ask_lock,
    holder,
    is_clean,
    lock,
    once,
    two_ranges,
    waits,
)

from ourodb.base import limits
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import ABORTED, IF_PRESENT, KEY_SHARE, OK

pytestmark = pytest.mark.slow

LEASE_S = limits.LOCK_LEASE_US / 1e6


@pytest.fixture
def ring() -> Seated:
    return two_ranges()


def with_parent(ring: Seated, child: bytes) -> Client:
    client = holder(ring, child)
    lock(client, C, mode=KEY_SHARE)
    return client


def leased(ring: Seated) -> Client:
    """A transaction that holds B, and C under a lease which the clocks won't reach."""
    ring.soon(
        2, lambda: ring.replica(2, C).advance(ring.replica(2, C).last_us + 3_600_000_000, lambda error: None)
    )
    with_parent(ring, A).commit({A: NEW})
    return with_parent(ring, B)


def test_a_parent_costs_entries_by_the_time_and_not_by_the_commits(ring: Seated) -> None:
    before, times = ring.replica(2, C).applied, []
    for _ in range(100):
        times.append(with_parent(ring, B).commit({B: NEW}))
        ring.run_for(LEASE_S / 50)
    assert ring.replica(2, C).applied - before <= 3 + 2 * (times[-1] - times[0]) / limits.LOCK_LEASE_US < 20
    ring.until(lambda: is_clean(ring))


@pytest.mark.parametrize("is_under_way", [False, True])
def test_a_commit_that_outlasts_its_lease_takes_intents(ring: Seated, is_under_way: bool) -> None:
    with_parent(ring, A).commit({A: NEW})
    client = with_parent(ring, B)
    ring.run_for(0.1 if is_under_way else LEASE_S)
    before = ring.replica(2, C).applied
    once(ring, steps.COMMIT, HOLD)
    number = ask_commit(client, {B: NEW})
    assert waits(ring, client, number, LEASE_S)
    assert (ring.replica(2, C).applied == before) == is_under_way
    ring.let_in()
    assert client.wait(number).status == OK
    assert ring.replica(2, C).applied > before


def elect(ring: Seated) -> None:
    ring.kill(2)


def compact_and_restart(ring: Seated) -> None:
    ring.run_for(1)
    for index in range(3):
        replica = ring.replica(index, C)
        ring.soon(index, lambda one=replica: (one.compact(one.applied), one.lost(OSError("a lost batch"))))
        ring.soon(index, lambda one=replica: setattr(one.lease, "promised_us", 0))
    ring.run_for(0.1)


def split_and_elect(ring: Seated) -> None:
    ring.split(C)
    ring.kill(2)


def elect_and_merge(ring: Seated) -> None:
    ring.kill(2)
    ring.start(2)
    ring.run_for(5)
    ring.merge(C)


def silence(ring: Seated) -> None:
    server = ring.node(2).open_transactions.lock_server
    while ring.replica(2, C).locks.rows.count:
        server._lease_ms = 0
        ring.run_for(0.001)


LOSSES = (elect, compact_and_restart, split_and_elect, elect_and_merge, silence)


@pytest.mark.parametrize("lose", LOSSES)
def test_no_child_commits_after_its_parent_has_gone(ring: Seated, lose: Callable[[Seated], None]) -> None:
    ring.split(B)
    ring.split(B + b"\0")
    ring.lead(B, 1)
    client = leased(ring)
    lose(ring)
    other = holder(ring, C)
    assert other.get(B) == [None]
    other.commit({C: None})
    assert client.wait(ask_commit(client, {B: NEW})).status == ABORTED


def with_a_lost_lock(ring: Seated) -> tuple[Client, int, Client, int]:
    """A commit that is held on its way, and another client's request for the lock that it has lost."""
    client, other = leased(ring), ring.connect()
    once(ring, steps.COMMIT, HOLD)
    committing = ask_commit(client, {B: NEW})
    ring.until(lambda: ring.held)
    ring.replica(2, C).locks.rows = None
    return client, committing, other, ask_lock(other, C)


def test_the_next_holder_waits_for_a_commit_that_has_lost_the_lock(ring: Seated) -> None:
    client, committing, other, locking = with_a_lost_lock(ring)
    assert waits(ring, other, locking, 1.5 * LEASE_S)
    ring.let_in()
    assert other.wait(locking).moment > client.wait(committing).moment > 0
    assert lock(other, B, flags=IF_PRESENT) == [NEW]


def test_a_late_commit_can_not_pass_the_end_of_its_lease(ring: Seated) -> None:
    client, committing, _, _ = with_a_lost_lock(ring)
    ring.run_for(1.5 * LEASE_S)
    ring.connect().commit({A: None})
    ring.let_in()
    assert client.wait(committing).status == ABORTED


def test_a_new_leader_does_not_stamp_ahead_of_the_clocks(ring: Seated) -> None:
    with_parent(ring, A).commit({A: NEW})
    ring.replica(2, C).locks.rows = None
    assert holder(ring, D).commit({D: NEW}) <= ring.node(2).ports.clock.wall_us() + 10_000


def test_a_resolution_shares_the_next_entry_unless_somebody_waits(ring: Seated) -> None:
    before = ring.replica(2, C).applied
    for number in range(20):
        holder(ring, A).commit({A: NEW, D + b"%d" % number: NEW})
    assert ring.replica(2, C).applied - before < 30
    for ask in (lock, Client.get):
        ring.run_for(1)
        holder(ring, A).commit({A: NEW, D: NEW})
        ring.run_for(0.005)
        began_ms, client = ring.node(0).peers.now_ms(), ring.connect()
        assert ring.replica(2, D).intents.promises
        assert ask(client, D) == [NEW]
        assert ring.node(0).peers.now_ms() - began_ms < limits.RESOLUTION_DELAY_MS_MAX / 2
        client.close()
