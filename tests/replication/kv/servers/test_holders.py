"""Row locks of two seats. If this fails, an orphan stays, a free row is busy, or two transactions wait for ever."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.seated import Seated, Serving, key
from tests.harness.virtual_ring import HOLD, LOSE, PASS, Message, everything_passes
from tests.replication.kv.locking import (
    NEW,
    OLD,
    A,
    B,
    C,
    D,
    ask_commit,
    ask_lock,
    elect,
    end_leases,
    expire,
    has_step,
    held_commit,
    holder,
    is_clean,
    lock,
    merge,
    point_at,
    waits,
    with_parent,
)
from tests.replication.kv.servers.serving import befall, is_notice

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    BUSY,
    DEADLOCK,
    FIRST_FREE,
    GET,
    IF_PRESENT,
    NO_WAIT,
    OK,
    UNLOCK,
)
from ourodb.sim.knobs import applied

pytestmark = pytest.mark.slow

AHEAD_US = 10_000_000


def meet_leaders(ring: Serving) -> None:
    """A gateway's first lock at a leader begins an era."""
    for index in (0, 4):
        with_parent(ring.at(index)).commit({})


@pytest.mark.parametrize("lose", [elect, merge, expire])
def test_no_child_commits_after_another_seat_has_deleted_its_parent(
    many: Serving, lose: Callable[[Seated], None]
) -> None:
    many.split(key(100))
    many.connect().commit({A: NEW, key(100): NEW})
    meet_leaders(many)
    client = with_parent(many.at(0))
    lose(many.at(4))
    other = holder(many, C)
    assert other.get(B) == [None]
    other.commit({C: None})
    assert client.wait(ask_commit(client, {B: NEW})).status == ABORTED


def test_the_next_holder_of_a_parent_finds_the_child_of_a_fast_seat(many: Serving) -> None:
    meet_leaders(many)
    many.machines[0].jump(AHEAD_US)
    client = with_parent(many.at(0))
    other = many.at(4).connect()
    locking = ask_lock(other, C)
    client.commit({B: NEW})
    other.wait(locking)
    assert other.get(B) == [NEW]


def test_a_deposed_leader_answers_no_read_after_another_seats_commit(many: Serving) -> None:
    reader = many.connect()
    reader.get(C)
    elect(many.at(4))
    many.connect().commit({C: NEW})
    point_at(many.at(0), C, 2)
    number = reader.send(GET, [C], moment=reader.moment())
    assert waits(many, reader, number)
    many.fate = everything_passes
    assert reader.wait(number).cells == [NEW]


def test_a_deposed_leader_hides_the_keys_of_an_entry_that_its_successor_commits(many: Serving) -> None:
    writer, reader = holder(many, C), many.at(4).connect()
    reader.get(C)
    held_commit(many, writer, {C: NEW})
    at_us, number = reader.moment(), many.range_of(C).id.to_bytes(4, "big")
    befall(many, LOSE, lambda each: (each.verb, each.receiver, each.body[:4]) == (Verb.COPY, 2, number))
    many.let_in()
    many.run_for(0.05)
    elect(many)
    for _ in range(150):
        end_leases(many, 2)
        many.run_for(0.001)
    point_at(many, C, 2)
    assert reader.get(C, moment=at_us) == [NEW]


def test_a_seats_heartbeat_ends_no_lock_of_another(many: Serving) -> None:
    client = holder(many, A)
    holder(many.at(4), B)
    many.run_for(2)
    assert client.wait(ask_commit(client, {A: NEW})).status == OK


def test_heartbeats_in_turns_keep_old_locks_and_end_forgotten_ones(many: Serving) -> None:
    with applied((("HEARTBEAT_NODES_MIN", 1),)):
        client = holder(many, A, C)
        many.run_for(limits.OPEN_LEASE_MS / 1000 + 1)
        assert all(many.replica(index, row).row_locks.count for index, row in ((1, A), (2, C)))
        befall(many, LOSE, lambda each: has_step(each, steps.UNLOCK))
        client.send(UNLOCK)
        many.run_for(1)
        assert is_clean(many)


@pytest.mark.parametrize("keys", [[A], [A, B]], ids=["one", "batch"])
def test_a_row_that_another_seat_holds_is_busy(many: Serving, keys: list[bytes]) -> None:
    client, other = holder(many, A), many.at(4).connect()
    number = ask_lock(other, *keys, flags=NO_WAIT)
    assert not waits(many, other, number)
    assert other.answers[number].status == BUSY
    client.send(UNLOCK)
    assert lock(many.at(0).connect(), A, B) == [OLD, None]


@pytest.mark.parametrize("savepoint", [0, 1], ids=["rollback", "savepoint"])
def test_a_row_is_not_busy_once_its_holder_has_given_it_up(many: Serving, savepoint: int) -> None:
    client, other = holder(many, A), many.at(4).connect()
    befall(many, LOSE, lambda each: has_step(each, steps.UNLOCK) or (is_notice(each) and each.receiver == 1))
    client.send(UNLOCK, count=savepoint)
    number = ask_lock(other, A, flags=NO_WAIT)
    assert waits(many, other, number, 0.5)
    many.fate = everything_passes
    assert other.wait(number).cells == [OLD]


def test_a_batch_waits_for_the_intents_of_a_transaction_that_has_committed(many: Serving) -> None:
    meet_leaders(many)
    client, other = holder(many, A, C), many.at(4).connect()
    befall(many, HOLD, lambda each: has_step(each, steps.RESOLVE))
    client.commit({A: NEW, C: NEW})
    number = ask_lock(other, A, C, flags=NO_WAIT)
    assert waits(many, other, number, 0.1)
    many.let_all_pass()
    assert other.wait(number).cells == [NEW, NEW]


SKIP_LOCKED = NO_WAIT | FIRST_FREE | IF_PRESENT


@pytest.mark.parametrize("flags", [NO_WAIT, SKIP_LOCKED], ids=["nowait", "skip locked"])
def test_a_rollback_that_overtakes_the_question_confirms_no_lock(many: Serving, flags: int) -> None:
    client, other = holder(many, A), many.at(4).connect()
    befall(many, HOLD, lambda each: has_step(each, steps.UNLOCK) or (is_notice(each) and each.sender == 4))
    client.send(UNLOCK, count=1)
    many.until(lambda: any(has_step(each, steps.UNLOCK) for each, _ in many.held))
    number = ask_lock(other, A, flags=flags)
    many.until(lambda: any(is_notice(each) and each.receiver == 0 for each, _ in many.held))
    befall(many, LOSE, lambda each: has_step(each, steps.LOCK))
    held = many.held
    for verb in (Verb.RANGE_WRITE, Verb.NOTICES):
        many.held = [each for each in held if each[0].verb == verb]
        many.let_in()
        many.run_for(0.005)
    many.fate = everything_passes
    assert other.wait(number).cells == [OLD]


@pytest.mark.parametrize("fate", ["has rolled another row back", "is down"])
@pytest.mark.parametrize(
    ("flags", "expected"), [(NO_WAIT, (BUSY, [])), (SKIP_LOCKED, (OK, [None]))], ids=["nowait", "skip locked"]
)
def test_nobody_waits_for_a_holder_that(many: Serving, fate: str, flags: int, expected: tuple) -> None:
    client = holder(many, A)
    lock(client, B, savepoint=2)
    client.send(UNLOCK, count=2)
    many.run_for(0.01)
    if fate == "is down":
        many.kill(0, with_machine=True)
    other = many.at(4).connect()
    assert not waits(many, other, number := ask_lock(other, A, flags=flags))
    assert (other.answers[number].status, other.answers[number].cells) == expected


@pytest.mark.parametrize("flags", [NO_WAIT, SKIP_LOCKED], ids=["nowait", "skip locked"])
def test_nobody_waits_for_a_row_whose_holders_keep_changing(many: Serving, flags: int) -> None:
    queue = [holder(many, key(100 + at), savepoint=2) for at in range(8)]
    for client in queue:
        client.send(UNLOCK, count=2)
    turns = [(client, ask_lock(client, A)) for client in queue]
    many.run_for(0.02)
    other = many.at(4).connect()
    befall(many, HOLD, lambda each: each.sender == 4 and has_step(each, steps.LOCK))
    number = ask_lock(other, A, flags=flags)
    for _ in range(3):
        many.let_in()
        many.run_for(0.01)
        turns.remove(turn := next(each for each in turns if each[1] in each[0].answers))
        turn[0].send(UNLOCK)
        many.run_for(0.01)
    assert number in other.answers


def test_nowait_asks_again_as_soon_as_another_rows_rollback_may_have_ended(many: Serving) -> None:
    client, other = holder(many, A), many.at(4).connect()
    lock(client, B, savepoint=2)
    befall(many, HOLD, lambda each: has_step(each, steps.UNLOCK))
    client.send(UNLOCK, count=2)
    number = ask_lock(other, A, flags=NO_WAIT)
    assert waits(many, other, number, 0.01)
    many.let_all_pass()
    assert not waits(many, other, number, limits.HOLDER_QUESTION_MS / 2_000)
    assert other.answers[number].status == BUSY


def test_a_late_confirmation_leaves_no_lock_with_the_failed_statement(many: Serving) -> None:
    def hold_until(is_meant: Callable[[Message], bool]) -> list:
        many.fate = lambda each: HOLD if is_meant(each) else LOSE if is_answer(each) else PASS
        many.until(lambda: many.held)
        many.run_for(0.006)
        held, many.held = many.held, []
        return held

    def is_answer(message: Message) -> bool:
        return is_notice(message) and (message.sender, message.receiver) == (0, 4)

    def is_poll(message: Message) -> bool:
        return has_step(message, steps.LOCK)

    far, near, client = holder(many, A), holder(many.at(4), B), many.connect()
    turn = ask_lock(near, A, savepoint=2)
    many.run_for(0.02)
    number = ask_lock(client, A, flags=NO_WAIT)
    answers = hold_until(is_answer)
    first_poll = hold_until(is_poll)
    far.send(UNLOCK)
    many.until(lambda: turn in near.answers)
    near.send(UNLOCK, count=2)
    unlock = hold_until(lambda each: each.sender == 4 and has_step(each, steps.UNLOCK))
    many.held = first_poll
    many.let_in()
    poll = hold_until(is_poll)
    many.fate = everything_passes
    for many.held in (answers, unlock, poll):
        many.let_in()
        many.run_for(0.003)
    assert client.answers[number].status == BUSY
    assert lock(many.at(0).connect(), A, flags=NO_WAIT) == [OLD]


def test_of_two_commits_that_wait_for_each_other_one_aborts(many: Serving) -> None:
    clients = holder(many, A), holder(many.at(4), C)
    numbers = [ask_commit(client, {A: NEW, C: NEW}) for client in clients]
    many.run_for(10)
    assert all(number in client.answers for client, number in zip(clients, numbers, strict=True))
    assert [client.answers[number].status for client, number in zip(clients, numbers, strict=True)] == [
        OK,
        ABORTED,
    ]


@pytest.mark.parametrize("latest", [0, 4])
def test_the_latest_waiter_of_a_circle_fails(many: Serving, latest: int) -> None:
    first, second, third = many.at(4 - latest).connect(10), many.at(latest).connect(20), many.connect(30)
    lock(first, A, D)
    lock(second, C)
    waiting = ask_lock(first, C)
    assert waits(many, first, waiting, 3)
    closing = ask_lock(second, A)
    many.run_for(0.1)
    beside = ask_lock(third, D)
    assert not waits(many, second, closing, 4)
    assert (second.answers[closing].status, waiting in first.answers, beside in third.answers) == (
        DEADLOCK,
        False,
        False,
    )
    second.send(UNLOCK)
    assert first.wait(waiting).cells == [OLD]


def test_an_old_report_makes_no_circle(many: Serving) -> None:
    first, second = many.at(4).connect(10), many.at(0).connect(20)
    lock(first, A)
    lock(second, C)
    ask_lock(first, C, savepoint=2)
    many.run_for(3)
    befall(many, LOSE, lambda each: is_notice(each) and (each.sender, each.receiver) == (4, 0))
    first.send(UNLOCK, count=2)
    assert waits(many, second, ask_lock(second, A), 5)
