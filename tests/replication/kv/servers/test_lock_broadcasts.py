"""Strong locks on all servers. If this fails, DDL waits for ever, or runs without its lock on some server."""

from __future__ import annotations

import pytest
from tests.harness.seated import Serving
from tests.harness.virtual_ring import HOLD, LOSE, TWICE, everything_passes
from tests.replication.kv.locking import A, B, ask_lock, holder, lock, waits
from tests.replication.kv.servers.serving import (
    NOT_AVAILABLE,
    Server,
    ask_broadcast,
    befall,
    is_notice,
    next_entry,
    open_servers,
)

from ourodb.replication.kv.gateway.servers import deadlocks
from ourodb.replication.kv.gateway.servers.lock_proxies import LOST
from ourodb.replication.kv.gateway.servers.other_seats import OtherSeats
from ourodb.replication.kv.gateway.servers.servers import LAUNCHER_LEFT
from ourodb.replication.kv.messages.protocol import (
    BROADCAST_LOCKS,
    DEADLOCK,
    NO_WAIT,
    OK,
    RELAYED,
    TAG_BYTES,
    UNLOCK,
    UPGRADE,
)

pytestmark = pytest.mark.slow

T, U, V = b"t" * TAG_BYTES, b"u" * TAG_BYTES, b"v" * TAG_BYTES
ORIGIN, READER, WRITER = 10, 20, 30
"""Processes."""


def test_a_broadcast_ends_once_all_servers_have_its_lock(many: Serving) -> None:
    low, high = open_servers(many)
    high.take(READER, T)
    origin = many.at(0).connect(ORIGIN)
    number = ask_broadcast(origin, T)
    assert waits(many, origin, number, 3)
    high.free(T)
    assert origin.wait(number).status == OK
    origin.wait(ask_broadcast(origin, T, U, held=1))
    assert all(server.stands_in(each) for server in (low, high) for each in (T, U))
    origin.wait(ask_broadcast(origin, U, held=1))
    assert list(low.holders) == list(high.holders) == [U]
    origin.close()
    many.run_for(3)
    assert (low.holders, high.holders, many.ended) == ({}, {}, [])
    assert [each.is_closed for each in low.lock_proxies + high.lock_proxies] == [True, True]


def test_two_broadcasts_queue_at_the_lowest_seat(many: Serving) -> None:
    low, high = open_servers(many)
    low.take(READER, T)
    first, second = many.at(0).connect(ORIGIN), many.at(4).connect(ORIGIN)
    leading = ask_broadcast(first, T)
    many.run_for(0.02)
    following = ask_broadcast(second, T)
    many.run_for(0.2)
    assert not high.holders
    low.free(T)
    assert (first.wait(leading).status, waits(many, second, following, 3)) == (OK, True)
    ask_broadcast(first)
    assert second.wait(following).status == OK


def test_a_lone_broadcast_that_waits_at_the_lowest_seat_holds_back_readers_on_the_others(
    many: Serving,
) -> None:
    low, high = open_servers(many)
    low.take(READER, T)
    origin = many.at(0).connect(ORIGIN)
    number = ask_broadcast(origin, T)
    assert (waits(many, origin, number, 0.2), high.stands_in(T)) == (True, True)
    low.free(T)
    assert origin.wait(number).status == OK


def test_of_two_tries_one_succeeds_however_slow_a_lock_proxy_is(many: Serving) -> None:
    low, _ = open_servers(many)
    first, second = many.at(0).connect(ORIGIN), many.at(4).connect(ORIGIN)
    first.wait(ask_broadcast(first, U))
    slow, unread = low.lock_proxies[0], []
    carry_out, slow.on_answer = slow.on_answer, unread.append
    earlier = ask_broadcast(first, U, T, held=1, flags=NO_WAIT)
    many.run_for(0.2)
    later = ask_broadcast(second, T, flags=NO_WAIT)
    many.until(lambda: low.stands_in(T))
    slow.on_answer = carry_out
    carry_out(unread[-1])
    assert (first.wait(earlier).status, second.wait(later).status) == (RELAYED, OK)


def test_a_state_that_precedes_the_lock_proxy_refuses_no_lock(many: Serving, monkeypatch) -> None:
    """The timer that repeats server states may fire between a lock request's arrival and the reaction to it."""

    def post_before_reacting(others) -> None:
        others._ranges.client.scheduler.after(1, lambda: others._send(False))
        others._ranges.client.scheduler.after(10 * others._ranges.seat**2, others._update)

    low, high = open_servers(many)
    monkeypatch.setattr(OtherSeats, "changed", post_before_reacting)
    origin = many.at(0).connect(ORIGIN)
    assert origin.wait(ask_broadcast(origin, T)).status == OK
    assert all(server.stands_in(T) for server in (low, high))


def test_a_lock_proxys_error_undoes_only_the_new_lock(many: Serving) -> None:
    low, high = open_servers(many)
    high.take(READER, U)
    origin = many.at(0).connect(ORIGIN)
    origin.wait(ask_broadcast(origin, T))
    answer = origin.wait(ask_broadcast(origin, T, U, held=1, flags=NO_WAIT))
    assert (answer.status, answer.cells) == (RELAYED, [NOT_AVAILABLE])
    many.run_for(0.1)
    assert (list(low.holders), high.stands_in(T)) == ([T], True)


def test_lost_and_doubled_messages_only_delay(many: Serving) -> None:
    _, high = open_servers(many)
    origin = many.at(0).connect(ORIGIN)
    befall(many, LOSE, is_notice)
    number = ask_broadcast(origin, T)
    many.run_for(0.3)
    befall(many, TWICE, is_notice)
    assert not waits(many, origin, number, 0.5)
    assert high.stands_in(T)


def test_a_late_message_takes_no_lock_back(many: Serving) -> None:
    _, high = open_servers(many)
    origin = many.at(0).connect(ORIGIN)
    befall(many, HOLD, is_notice)
    number = ask_broadcast(origin, T)
    many.run_for(0.1)
    many.fate = everything_passes
    origin.wait(number)
    origin.wait(ask_broadcast(origin, T, U, held=1))
    many.let_in()
    many.run_for(0.1)
    assert high.stands_in(U)


def test_a_broadcast_sends_only_its_new_lock(many: Serving) -> None:
    _, high = open_servers(many)
    origin, locks = many.at(0).connect(ORIGIN), [b"%016d" % number for number in range(20)]
    for held, each in enumerate(locks):
        many.seen.clear()
        origin.ok(BROADCAST_LOCKS, [held.to_bytes(4, "big"), each], count=held)
    assert list(high.holders) == locks
    sent = b"".join(each.body for each in many.seen if is_notice(each))
    assert [each for each in locks if each in sent] == locks[-1:]


def test_a_server_that_misses_a_request_gets_the_right_locks(many: Serving) -> None:
    """The lost message has a shorter list, and the next one begins as that does."""
    _, high = open_servers(many)
    origin = many.at(0).connect(ORIGIN)
    origin.wait(ask_broadcast(origin, T))
    origin.wait(ask_broadcast(origin, T, U, held=1))
    befall(many, LOSE, is_notice)
    ask_broadcast(origin, U, held=1)
    many.run_for(0.1)
    number = ask_broadcast(origin, U, V, held=1)
    many.run_for(0.1)
    many.fate = everything_passes
    origin.wait(number)
    assert list(high.holders) == [U, V]


def test_messages_do_not_multiply_on_a_far_link(many: Serving) -> None:
    """Reports of a long wait change the server states faster than the acknowledgements come."""
    holder(many, A)
    ask_lock(many.at(4).connect(WRITER), A)
    many.run_for(2)
    befall(many, HOLD, lambda each: is_notice(each) and {each.sender, each.receiver} == {0, 4})
    link, counts = [[] for _ in range(30)], []
    for _ in range(600):
        many.run_for(0.01)
        counts.append(len(many.held))
        link.append(many.held)
        many.held = link.pop(0)
        many.let_in()
    assert 0 < sum(counts[500:]) <= 1.5 * sum(counts[100:200])


@pytest.mark.parametrize("reason", [LOST, LAUNCHER_LEFT], ids=["lock proxy", "launcher"])
def test_a_seat_ends_with_a_worker_that_others_count_on(many: Serving, reason: str) -> None:
    _, high = open_servers(many)
    origin = many.at(0).connect(ORIGIN)
    origin.wait(ask_broadcast(origin, T))
    (high.lock_proxies[0] if reason == LOST else high.launcher).close()
    assert many.ended == [reason]


@pytest.mark.parametrize("dead", [0, 4])
def test_a_broadcast_waits_for_a_dead_server_until_its_seat_is_fenced(many: Serving, dead: int) -> None:
    open_servers(many)
    origin = many.at(4 - dead).connect(ORIGIN)
    many.machines[dead].pause()
    number = ask_broadcast(origin, T)
    assert waits(many, origin, number, 8)
    many.end_seat(dead)
    assert not waits(many, origin, number, 1)


def test_a_new_server_opens_with_the_locks_of_finished_broadcasts(many: Serving) -> None:
    open_servers(many)
    origin = many.at(0).connect(ORIGIN)
    origin.wait(ask_broadcast(origin, T))
    many.add_seat(1)
    origin.wait(ask_broadcast(origin, T, U, held=1))
    joiner = Server(many, 1)
    joiner.take(READER, U)
    many.run_for(1)
    assert not joiner.is_open
    joiner.free(U)
    many.run_for(0.1)
    assert (joiner.is_open, joiner.stands_in(T), joiner.stands_in(U)) == (True, True, True)


@pytest.mark.parametrize("end", ["answer", "fence"])
def test_a_new_server_opens_once_all_seats_know_it(many: Serving, end: str) -> None:
    open_servers(many)
    many.add_seat(1)
    many.run_for(1)
    befall(many, LOSE, lambda each: is_notice(each) and (each.sender, each.receiver) == (1, 4))
    joiner = Server(many, 1)
    many.run_for(1)
    assert not joiner.is_open
    if end == "answer":
        many.fate = everything_passes
    else:
        many.end_seat(4)
    many.run_for(1)
    assert joiner.is_open


def test_a_new_server_opens_with_the_entries_that_nobody_waited_for(many: Serving) -> None:
    origin = many.connect()
    origin.commit(next_entry(origin))
    joiner = Server(many, 4, adopts=False)
    many.run_for(1)
    assert (joiner.is_open, len(joiner.entries)) == (False, 1)
    joiner.adopt(1)
    many.run_for(0.1)
    assert joiner.is_open


def test_a_broadcast_that_blocks_a_circle_gives_its_lock_back(many: Serving) -> None:
    low, high = open_servers(many)
    origin, writer, reader = many.at(0).connect(ORIGIN), many.connect(WRITER), many.at(4).connect(READER)
    high.take(READER, T)
    lock(writer, A)
    number = ask_broadcast(origin, T)
    many.run_for(0.1)
    low.take(WRITER, T)
    locking = ask_lock(reader, A)
    many.run_for(4)
    assert (low.holders[T], low.victims, number in origin.answers, locking in reader.answers) == (
        WRITER,
        [],
        False,
        False,
    )
    writer.send(UNLOCK)
    reader.wait(locking)
    high.free(T)
    assert waits(many, origin, number)
    low.free(T)
    assert (origin.wait(number).status, low.stands_in(T), high.stands_in(T)) == (OK, True, True)


def test_of_two_broadcasts_in_a_circle_only_that_with_the_longer_waiter_gives_back(many: Serving) -> None:
    low, high = open_servers(many)
    for offset, (table, row) in enumerate([(T, A), (U, B)]):
        high.take(READER + offset, table)
        lock(many.at(0).connect(WRITER + offset), row)
        ask_broadcast(many.at(4 * offset).connect(ORIGIN), table)
        many.run_for(0.1)
        low.take(WRITER + offset, table)
    many.run_for(2)
    for offset, row in enumerate([B, A]):
        ask_lock(many.at(4).connect(READER + offset), row)
    many.run_for(4)
    assert (low.holders[T], low.stands_in(U), low.victims) == (WRITER, True, [])


def test_a_broadcast_that_gives_back_on_another_seat_keeps_its_place_at_the_lowest(many: Serving) -> None:
    low, high = open_servers(many)
    first, second = many.at(0).connect(ORIGIN), many.at(4).connect(ORIGIN)
    reader, writer = many.at(0).connect(READER), many.at(4).connect(WRITER)
    low.take(READER, T)
    lock(writer, A)
    leading = ask_broadcast(first, T)
    many.run_for(0.2)
    following = ask_broadcast(second, T)
    high.take(WRITER, T)
    ask_lock(reader, A)
    many.run_for(4)
    assert high.holders[T] == WRITER
    high.free(T)
    low.free(T)
    assert (first.wait(leading).status, following in second.answers) == (OK, False)


def test_broadcasts_that_a_new_lowest_seat_queues_in_reverse_all_end(many: Serving) -> None:
    """Each of the three waits for both others."""
    high = Server(many, 4)
    many.until(lambda: high.is_open)
    high.take(READER, T)
    origins = [many.at(index).connect(ORIGIN + at) for at, index in enumerate([4, 4, 0])]
    origins[1].wait(ask_broadcast(origins[1], U))
    waiting = {}
    for origin, held in zip(origins, [[], [U], []], strict=True):
        waiting[origin] = ask_broadcast(origin, *held, T, held=len(held))
        many.run_for(0.1)
    Server(many, 0)
    many.run_for(0.1)
    high.free(T)
    for _ in range(20):
        many.run_for(0.5)
        for origin in [each for each, number in waiting.items() if number in each.answers]:
            assert origin.answers[waiting.pop(origin)].status == OK
            ask_broadcast(origin)
    assert not waiting


def test_a_broadcast_that_blocks_nobody_fails_as_the_latest_waiter(many: Serving) -> None:
    low, high = open_servers(many)
    origin, reader = many.at(0).connect(ORIGIN), many.at(4).connect(READER)
    lock(origin, A)
    high.take(READER, T)
    locking = ask_lock(reader, A)
    many.run_for(1)
    number = ask_broadcast(origin, T)
    assert not waits(many, origin, number, 2.5)
    assert (origin.answers[number].status, locking in reader.answers, low.holders) == (DEADLOCK, False, {})


def test_the_later_of_two_upgrades_fails_and_neither_gives_way_to_the_other(many: Serving) -> None:
    """Its gateway has not heard of the earlier one when it begins."""
    _, high = open_servers(many)
    first, second = many.at(0).connect(ORIGIN), many.at(4).connect(READER)
    high.take(READER, T)
    befall(many, HOLD, is_notice)
    earlier = ask_broadcast(first, T, flags=UPGRADE)
    many.run_for(0.1)
    later = ask_broadcast(second, T, flags=UPGRADE)
    assert waits(many, second, later, 0.1)
    many.let_all_pass()
    assert not waits(many, second, later, 2.5)
    assert (second.answers[later].status, earlier in first.answers) == (DEADLOCK, False)


@pytest.mark.parametrize(
    ("early", "late", "fails"), [(UPGRADE, UPGRADE, True), (0, UPGRADE, False), (UPGRADE, 0, False)]
)
def test_only_an_upgrade_behind_another_fails_without_a_wait(
    many: Serving, early: int, late: int, fails: bool
) -> None:
    _, high = open_servers(many)
    first, second = many.at(0).connect(ORIGIN), many.at(4).connect(READER)
    high.take(READER, T)
    ask_broadcast(first, T, flags=early)
    many.run_for(0.1)
    later = ask_broadcast(second, T, flags=late)
    many.run_for(0.1)
    assert (later in second.answers and second.answers[later].status == DEADLOCK) == fails


def test_a_backend_behind_a_finished_broadcast_fails_as_the_latest_waiter(many: Serving) -> None:
    _, high = open_servers(many)
    origin, writer = many.at(0).connect(ORIGIN), many.at(4).connect(WRITER)
    origin.wait(ask_broadcast(origin, T))
    lock(writer, A)
    locking = ask_lock(origin, A)
    many.run_for(1)
    high.take(WRITER, T)
    assert (waits(many, origin, locking, 4), high.victims) == (True, [WRITER])


def test_a_late_lowest_seat_opens_while_a_broadcast_waits(many: Serving) -> None:
    high = Server(many, 4)
    many.until(lambda: high.is_open)
    standby, leader = many.at(4).connect(ORIGIN), many.connect(ORIGIN + 1)
    standby.wait(ask_broadcast(standby, U))
    leader.wait(ask_broadcast(leader, T))
    number = ask_broadcast(standby, U, T, held=1)
    many.run_for(0.2)
    low = Server(many, 0)
    assert waits(many, standby, number, 0.5)
    assert (low.is_open, low.stands_in(T), low.stands_in(U)) == (True, True, True)
    ask_broadcast(leader)
    assert not waits(many, standby, number, 0.5)


def test_a_mere_queue_needs_no_search_for_circles(many: Serving, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(deadlocks, "circle_through")
    low, _ = open_servers(many)
    low.take(READER, T)
    for process in range(100, 110):
        origin = many.at(4).connect(process)
        number = ask_broadcast(origin, T)
    assert waits(many, origin, number, 3)


def test_a_broadcast_passes_one_that_waits_for_its_origin_without_a_search(many: Serving) -> None:
    _, high = open_servers(many)
    change, reader = many.at(0).connect(ORIGIN), many.at(4).connect(READER)
    high.take(READER, T)
    changing = ask_broadcast(change, T)
    many.run_for(0.2)
    upgrade = reader.send(BROADCAST_LOCKS, [bytes(8) + T, T])
    many.run_for(0.2)
    high.free(T)
    assert (waits(many, reader, upgrade, 0.2), changing in change.answers) == (False, False)
