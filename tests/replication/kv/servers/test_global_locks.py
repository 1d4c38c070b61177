"""The lock manager of advisory locks. If this fails, two sessions hold one lock, or a wait never ends."""

from __future__ import annotations

import random

import pytest
from tests.harness.seated import Client, Serving
from tests.harness.virtual_ring import HOLD, LOSE, PASS, TWICE, everything_passes
from tests.replication.kv.locking import A, ask_lock, lock, waits
from tests.replication.kv.servers.serving import Server, befall, is_notice, open_servers

from ourodb.base import limits
from ourodb.replication.kv.gateway.servers import deadlocks
from ourodb.replication.kv.messages.protocol import BUSY, DEADLOCK, GLOBAL_LOCK, GLOBAL_UNLOCK, NO_WAIT, OK

pytestmark = pytest.mark.slow


def exclusive(key: int) -> bytes:
    return b"%016d\0" % key


def shared(key: int) -> bytes:
    return b"%016d\1" % key


def ask(client: Client, wanted: bytes, flags: int = 0) -> int:
    return client.send(GLOBAL_LOCK, [wanted], flags=flags)


def tries(client: Client, wanted: bytes) -> bool:
    return {OK: True, BUSY: False}[client.wait(ask(client, wanted, NO_WAIT)).status]


def open_three(ring: Serving) -> None:
    """The seats ascend over the machines 0, 4 and 1."""
    open_servers(ring)
    ring.add_seat(1)
    third = Server(ring, 1)
    ring.until(lambda: third.is_open)


def test_a_long_queue_needs_no_lock_proxy_and_no_search_and_keeps_its_order(
    many: Serving, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(deadlocks, "circle_through")
    low, high = open_servers(many)
    queue = []
    for place in range(limits.LOCK_PROXIES_MAX + 2):
        client = many.at(place % 2 * 4).connect(10 + place)
        queue.append((client, ask(client, exclusive(1))))
        many.run_for(0.02)
    many.run_for(2)
    for place, (client, number) in enumerate(queue):
        assert client.wait(number).status == OK
        assert not any(later in each.answers for each, later in queue[place + 1 :])
        client.send(GLOBAL_UNLOCK)
    assert low.lock_proxies == high.lock_proxies == []


def test_the_next_manager_grants_nothing_until_all_have_reclaimed(
    many: Serving, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "POSTED_LOCK_MESSAGES_MAX", 2)
    open_three(many)
    dead, rival, holder = (many.at(index).connect(10) for index in (0, 4, 1))
    assert all([tries(dead, exclusive(9)), *(tries(holder, shared(key)) for key in range(5))])
    number = ask(rival, exclusive(4))
    assert waits(many, rival, number)
    befall(many, LOSE, lambda each: is_notice(each) and each.sender == 1)
    many.end_seat(0)
    assert waits(many, rival, number, 1)
    many.fate = everything_passes
    assert waits(many, rival, number, 1)
    assert tries(holder, exclusive(9))
    holder.ok(GLOBAL_UNLOCK, [shared(4)])
    assert not waits(many, rival, number, 1)


def test_a_dead_seats_locks_last_until_its_fence(many: Serving) -> None:
    open_servers(many)
    rival, dead = (many.at(index).connect(10) for index in (0, 4))
    assert tries(dead, exclusive(1))
    many.machines[4].pause()
    number = ask(rival, shared(1))
    assert waits(many, rival, number, 3)
    many.at(0).end_seat(4)
    assert rival.wait(number).status == OK


def test_the_lock_of_a_crashed_backend_stays_while_its_seat_may_end(many: Serving) -> None:
    open_servers(many)
    rival, crashed = (many.at(index).connect(10) for index in (0, 4))
    assert tries(crashed, exclusive(1))
    crashed.close()
    number = ask(rival, shared(1))
    assert waits(many, rival, number, 1)
    assert not waits(many, rival, number, limits.ABANDONED_LOCK_MS / 1000)


def test_a_release_returns_once_the_manager_has_it(many: Serving) -> None:
    open_servers(many)
    holder = many.at(4).connect(10)
    assert tries(holder, exclusive(1))
    befall(many, LOSE, is_notice)
    number = holder.send(GLOBAL_UNLOCK, [exclusive(1)])
    assert waits(many, holder, number, 0.5)
    many.fate = everything_passes
    assert not waits(many, holder, number, 0.5)


@pytest.mark.parametrize("place", [0, 4])
def test_the_latest_waiter_of_a_circle_through_a_row_fails(many: Serving, place: int) -> None:
    open_servers(many)
    first, second = many.at(4).connect(10), many.at(place).connect(11)
    assert tries(first, shared(1))
    lock(second, A)
    locking = ask_lock(first, A)
    many.run_for(0.5)
    number = ask(second, exclusive(1))
    assert not waits(many, second, number, 3)
    assert (second.answers[number].status, locking in first.answers) == (DEADLOCK, False)


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(n, marks=pytest.mark.soak) for n in range(2, 30))])
def test_no_two_conflict_through_bad_links_cancels_and_the_managers_end(many: Serving, seed: int) -> None:
    open_three(many)
    chance = random.Random(seed)
    clients = [many.at(index).connect(10 + n) for n, index in enumerate([4, 4, 4, 1, 1, 1, 0, 0])]
    asked: dict[Client, tuple[int, bytes]] = {}
    many.fate = lambda each: chance.choice([PASS] * 5 + [LOSE, HOLD, TWICE]) if is_notice(each) else PASS
    ever_held = set()
    for step in range(400):
        if step == 200:
            for _ in range(2):
                asked.pop(clients.pop(), None)
            many.end_seat(0)
        client = chance.choice(clients)
        if client in asked:
            client.send(GLOBAL_UNLOCK, [asked.pop(client)[1]])
        else:
            wanted = chance.choice([shared, exclusive])(1)
            asked[client] = ask(client, wanted, chance.choice([0, 0, NO_WAIT])), wanted
        if step % 7 == 0:
            many.let_in()
        many.run_for(0.02)
        held = [w for each, (n, w) in asked.items() if n in each.answers and each.answers[n].status == OK]
        assert len(held) == 1 or exclusive(1) not in held
        ever_held.update((step >= 200, each) for each in held)
    many.fate = everything_passes
    for client in clients:
        client.send(GLOBAL_UNLOCK)
    many.run_for(1)
    assert (len(ever_held), tries(many.at(4).connect(9), exclusive(1))) == (4, True)
