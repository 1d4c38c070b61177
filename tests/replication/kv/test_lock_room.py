"""Full lock tables. If this fails, a batch job fails others' statements, fills a node's memory, or loses a lock."""

from __future__ import annotations

import pytest
from tests.harness.seated import Client, Seated, key
from tests.harness.virtual_ring import HOLD, LOSE, PASS, everything_passes
from tests.replication.kv.locking import (
    NEW,
    OLD,
    A,
    B,
    C,
    ask_commit,
    ask_lock,
    has_flushed,
    held_commit,
    holder,
    is_clean,
    is_free,
    lock,
    many_ranges,
    once,
    silence,
    two_ranges,
    waits,
)

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    BUSY,
    FIRST_FREE,
    FLUSH,
    IF_ABSENT,
    IF_PRESENT,
    KEY_SHARE,
    NO_WAIT,
    OK,
    SHARE,
    UNLOCK,
    UPDATE,
)
from ourodb.storage.records.pieces import position_of

pytestmark = pytest.mark.slow

ROOM, FEW = 64, 4
LEFT, RIGHT = 100, 6_000
"""The first free rows of the ranges of A and C."""


@pytest.fixture(autouse=True)
def small_room(monkeypatch: pytest.MonkeyPatch) -> None:
    shrink(monkeypatch)


def shrink(patch: pytest.MonkeyPatch, locks: int = ROOM) -> None:
    patch.setattr(limits, "ROW_LOCKS_BYTES_MAX", locks * (limits.ROW_LOCK_BYTES + len(position_of(A))))
    patch.setattr(limits, "FLUSHED_LOCKS_MIN", FEW)


def rows(first: int, count: int) -> list[bytes]:
    return [key(number) for number in range(first, first + count)]


def in_memory(ring: Seated, index: int) -> int:
    return ring.node(index).lock_server.count_locks()


def medium_holder(ring: Seated, first: int, count: int = 20, **how: int) -> Client:
    """Its last request has locked one row."""
    client = holder(ring, *rows(first, count - 1), **how)
    lock(client, key(first + count - 1), **how)
    return client


def ask_for_room(ring: Seated) -> None:
    """Have the latest gateway flush its transactions now, as if their leaders had asked."""
    for transaction in ring.gateway._context.transactions.large.values():
        ring.soon(ring.seat_index, transaction.make_room)


def held_flush(ring: Seated) -> None:
    once(ring, steps.FLUSH, HOLD)
    ask_for_room(ring)
    ring.until(lambda: ring.held)


@pytest.mark.parametrize("how", [{}, {"mode": SHARE}, {"flags": IF_ABSENT}, {"flags": NO_WAIT}], ids=str)
def test_workers_lock_ten_times_the_room_without_a_notice(ring: Seated, how: dict[str, int]) -> None:
    ring.fate = lambda message: LOSE if message.verb == Verb.NOTICES and message.receiver == 0 else PASS
    workers, most = [ring.connect() for _ in range(8)], 0
    for turn in range(80):
        asked = [ask_lock(each, key(LEFT + 100 * at + turn), **how) for at, each in enumerate(workers)]
        assert [each.wait(number).status for each, number in zip(workers, asked, strict=True)] == [OK] * 8
        most = max(most, in_memory(ring, 1))
    assert most <= ROOM + len(workers) * (FEW + 2)
    assert not any(is_free(ring, row) for row in rows(LEFT, 80))
    for at, each in enumerate(workers):
        each.commit(dict.fromkeys(rows(LEFT + 100 * at, 80), NEW))
    assert ring.connect().get(*rows(LEFT + 700, 80)) == [NEW] * 80
    ring.until(lambda: is_clean(ring) and not has_flushed(ring))


@pytest.mark.parametrize("has_two_seats", [False, True])
def test_idle_holders_are_flushed_once_their_locks_meet_at_one_leader(
    has_two_seats: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    ring = many_ranges() if has_two_seats else two_ranges()
    # Only the leader is to be short of room.
    ring.node(0).lock_server.room._keys_max = 10 * limits.OPEN_KEYS_MAX
    firsts = LEFT, LEFT + 20, RIGHT, RIGHT + 20
    workers = [medium_holder(ring, first) for first in firsts]
    ring.run_for(1)
    assert not has_flushed(ring)
    ring.lead(C, 1)
    holder(ring, A).commit({A: NEW})
    ring.until(lambda: in_memory(ring, 1) <= 2 * len(workers))
    assert not any(is_free(ring, key(first)) for first in firsts)
    for first, worker in zip(firsts, workers, strict=True):
        worker.commit({key(first): NEW})
    assert ring.connect().get(*map(key, firsts)) == [NEW] * 4


def test_a_gateway_flushes_for_its_own_memory(ring: Seated) -> None:
    for first in (LEFT, LEFT + 20, RIGHT, RIGHT + 20):
        medium_holder(ring, first)
    ring.until(lambda: in_memory(ring, 1) + in_memory(ring, 2) <= 8)
    assert sum(each.size for each in ring.gateway._context.transactions.large.values()) < 8 * 300


def test_a_holder_is_flushed_while_it_waits_for_a_row(ring: Seated) -> None:
    first, waiter = holder(ring, A), medium_holder(ring, LEFT, 40)
    number = ask_lock(waiter, A)
    assert waits(ring, waiter, number)
    holder(ring, *rows(LEFT + 50, 20))
    ring.until(lambda: in_memory(ring, 1) < 30)
    assert waits(ring, waiter, number)
    first.commit({A: NEW})
    assert waiter.wait(number).cells == [NEW]
    waiter.commit({key(LEFT): NEW})


def test_a_full_node_refuses_only_batches() -> None:
    """The locks of one request stay in memory, so nothing makes room here."""
    ring = many_ranges()
    holder(ring, *rows(LEFT, ROOM))
    client = ring.connect()
    assert client.wait(ask_lock(client, A, B, flags=NO_WAIT)).status == BUSY
    assert lock(client, A, B, flags=NO_WAIT | IF_PRESENT | FIRST_FREE) == [OLD, None]
    assert lock(client, B, flags=NO_WAIT) == [None]
    client.commit({A: NEW})


def test_the_locks_of_a_dead_gateway_fail_nobody() -> None:
    ring = many_ranges()
    holder(ring.at(4), *rows(LEFT, 2 * ROOM))
    ring.machines[4].kill()
    client = ring.at(0).connect()
    for row in rows(LEFT + 200, 3 * FEW):
        lock(client, row)
    assert in_memory(ring, 1) > 2 * ROOM
    client.commit({key(LEFT + 200): NEW})


def test_the_last_locks_can_be_given_back_after_a_flush(ring: Seated) -> None:
    client = medium_holder(ring, LEFT)
    lock(client, A, B)
    held_flush(ring)
    client.send(UNLOCK, [A])
    ring.run_for(0.1)
    ring.let_in()
    ring.run_for(0.1)
    assert [is_free(ring, row) for row in (A, B, key(LEFT))] == [True, False, False]


@pytest.mark.parametrize("savepoint", [1, 2, 3])
def test_a_rollback_during_a_flush_frees_the_locks_of_its_savepoints(ring: Seated, savepoint: int) -> None:
    client, other = medium_holder(ring, LEFT), ring.connect()
    lock(client, *rows(RIGHT, 5), savepoint=2)
    lock(client, A, savepoint=3)
    held_flush(ring)
    client.send(UNLOCK, count=savepoint)
    number = ask_lock(other, A, flags=NO_WAIT)
    assert waits(ring, other, number)
    ring.let_in()
    assert other.wait(number).status == OK
    assert [is_free(ring, key(first)) for first in (LEFT, RIGHT)] == [savepoint <= 1, savepoint <= 2]
    client.commit({B: NEW})


def test_a_kept_key_keeps_the_savepoint_of_its_first_lock(ring: Seated) -> None:
    client = holder(ring, A, mode=KEY_SHARE, savepoint=2)
    lock(client, *rows(LEFT, 10), savepoint=3)
    for upgraded in ([A], rows(RIGHT, 10), [B]):
        lock(client, *upgraded, mode=UPDATE, savepoint=3)
        ask_for_room(ring)
        ring.run_for(0.1)
    lock(client, *rows(RIGHT + 10, 10), savepoint=3)
    ask_for_room(ring)
    ring.run_for(0.1)
    assert not ring.replica(1, A).row_locks.locks_at(position_of(A))
    client.send(UNLOCK, count=2)
    assert is_free(ring, A)


@pytest.mark.parametrize("request_kind", ["lock", "commit", "rollback"])
def test_a_request_during_a_flush_is_carried_out(ring: Seated, request_kind: str) -> None:
    client = medium_holder(ring, LEFT)
    held_flush(ring)
    if request_kind == "rollback":
        client.send(UNLOCK)
    else:
        number = ask_lock(client, A) if request_kind == "lock" else ask_commit(client, {key(LEFT): NEW})
        assert waits(ring, client, number)
    ring.let_in()
    if request_kind != "rollback":
        assert client.wait(number).status == OK
    client.close()
    ring.until(lambda: is_clean(ring) and not has_flushed(ring))


def test_a_lock_of_several_ranges_gets_all_its_keys_around_a_flush(ring: Seated) -> None:
    client = medium_holder(ring, LEFT)
    once(ring, steps.LOCK, HOLD)
    number = ask_lock(client, A, C)
    ring.until(lambda: ring.held)
    ask_for_room(ring)
    ring.run_for(0.01)
    ring.let_in()
    assert client.wait(number).cells == [OLD, OLD]
    assert client.ok(FLUSH, flags=NO_WAIT).moment == 1
    assert holder(ring, B).ok(FLUSH, flags=NO_WAIT).moment == 0


def test_a_large_lock_meets_locks_that_are_flushed_while_it_waits(
    ring: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    shrink(monkeypatch, 1_000)
    medium_holder(ring, LEFT + 200).ok(FLUSH)
    first, last, client = holder(ring, key(LEFT + 1)), holder(ring, key(LEFT + 99)), ring.connect()
    number = ask_lock(client, *rows(LEFT, 100))
    assert waits(ring, client, number)
    last.ok(FLUSH)
    first.close()
    assert waits(ring, client, number)
    last.close()
    assert client.wait(number).status == OK


def test_the_flushes_of_a_gateway_take_turns_in_each_range(ring: Seated) -> None:
    first, second, elsewhere = holder(ring, A), holder(ring, B), holder(ring, C)
    once(ring, steps.FLUSH, HOLD)
    first.send(FLUSH)
    ring.until(lambda: ring.held)
    number = second.send(FLUSH)
    elsewhere.ok(FLUSH)
    assert waits(ring, second, number)
    ring.let_in()
    assert second.wait(number).status == OK


def test_a_scan_passes_the_flushed_locks_of_a_commit(ring: Seated) -> None:
    client, reader = holder(ring, A, *rows(LEFT, 10)), ring.connect()
    lock(client, C)
    ask_for_room(ring)
    ring.until(lambda: has_flushed(ring))
    number = held_commit(ring, client, {C: NEW})
    assert reader.scan(A, key(LEFT + 10)) == [(A, OLD)]
    assert number not in client.answers


def test_a_flush_for_room_notices_a_lost_lock(ring: Seated) -> None:
    client = holder(ring, *rows(LEFT, 10))
    lock(client, C)
    silence(ring, A, 1)
    ring.fate = everything_passes
    ask_for_room(ring)
    ring.run_for(1)
    assert client.wait(ask_commit(client, {C: NEW})).status == ABORTED
    assert ring.connect().get(C) == [OLD]
