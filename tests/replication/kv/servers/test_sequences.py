"""Sequences at their keys' leaders. If this fails, a number comes twice, or out of order, or ``setval`` is lost."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.seated import Serving, key
from tests.harness.virtual_ring import HOLD, LOSE, PASS, Message, everything_passes
from tests.replication.kv import test_lock_transfer as planned
from tests.replication.kv.locking import A, C, D, depose, elect, has_step, held_commit, point_at, waits
from tests.replication.kv.servers.serving import ask_count, befall, counted, next_value, two_clients

from ourodb.base import limits
from ourodb.cluster.metadata.commands import ForceRanges
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import FAILED
from ourodb.replication.kv.replica.counters import STATE

pytestmark = pytest.mark.slow

AHEAD_US = 10_000_000


def test_numbers_rise_over_all_seats_and_few_cost_an_entry(many: Serving) -> None:
    clients = two_clients(many)
    before = many.replica(2, C).applied
    assert [next_value(clients[at % 2]) for at in range(200)] == list(range(1, 201))
    assert many.replica(2, C).applied - before < 10


@pytest.mark.parametrize("increment", [3, -3])
@pytest.mark.parametrize("cycles", [False, True])
def test_a_sequence_ends_or_cycles_at_its_bound(many: Serving, increment: int, cycles: bool) -> None:
    client, _ = two_clients(many, increment)
    kind = increment, 0, 3 * increment + increment // 3, cycles
    found = [counted(client, ask_count(client, 2, kind=kind))[:2] for _ in range(3)]
    assert found == [(increment, 2), (3 * increment, 1), (0, 2) if cycles else (3 * increment, 0)]


def test_a_key_without_a_sequence_gives_an_error(many: Serving) -> None:
    client = many.connect()
    assert client.wait(ask_count(client, at=D)).status == FAILED


def test_a_block_goes_back_only_if_nobody_has_counted_since(many: Serving) -> None:
    client, other = two_clients(many)
    first, count, _, ticket = counted(client, ask_count(client, 8))
    client.wait(ask_count(client, 0, ticket, 5))
    assert (first, count, next_value(other)) == (1, 8, 6)
    client.wait(ask_count(client, 0, ticket, 5))
    assert next_value(other) == 7


def test_a_new_leader_goes_on_at_the_ceiling_and_the_old_one_gives_no_number(many: Serving) -> None:
    client, other = two_clients(many)
    given = next_value(client)
    elect(many.at(4))
    assert given < (given := next_value(other))
    point_at(many.at(0), C, 2)
    number = ask_count(client)
    many.run_for(0.1)
    many.fate = everything_passes
    assert counted(client, number)[0] > given


def split_before(ring: Serving) -> None:
    ring.split(C)


def split_behind(ring: Serving) -> None:
    ring.split(D)


@pytest.mark.parametrize(
    "change",
    [
        split_before,
        split_behind,
        planned.stop,
        planned.lead_in_turn,
        planned.move,
        planned.merge,
        planned.merge_move_and_split,
        planned.split_during_the_transfer,
    ],
)
def test_a_planned_change_skips_no_number(many: Serving, change: Callable[[Serving], None]) -> None:
    client, other = two_clients(many)
    first, _, _, ticket = counted(client, ask_count(client, 8))
    change(many)
    many.run_for(1)
    client.wait(ask_count(client, 0, ticket, 5))
    assert [first, next_value(other), next_value(client)] == [1, 6, 7]


def test_more_counters_travel_than_fit_into_one_entry(many: Serving, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "LOCK_COPY_PART_BYTES", 100)
    client, keys = many.connect(), [key(6_000 + at) for at in range(5)]
    client.commit(dict.fromkeys(keys, STATE.pack(1, False)))
    for expected in (1, 2):
        assert [counted(client, ask_count(client, at=each))[0] for each in keys] == [expected] * 5
        many.lead(C, 3)


def test_numbers_that_are_given_while_locks_are_copied_do_not_come_again(many: Serving) -> None:
    client, _ = two_clients(many)
    next_value(client)
    befall(many, HOLD, lambda each: each.verb == Verb.COPY and each.receiver == 3)
    planned.begin_transfer(many, C, 2, 3)
    assert next_value(client) == 2
    many.let_all_pass()
    many.until(lambda: many.replica(3, C).is_current)
    assert next_value(client) == 3


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_copy_of_a_count_serves_no_later_leader(many: Serving, is_cancelled: bool) -> None:
    client = many.connect()
    client.commit({A: STATE.pack(1, False)})
    counted(client, ask_count(client, at=A))
    if is_cancelled:
        planned.freeze(many)
    else:
        planned.transfer(many, A, 1, 2)
    assert counted(client, ask_count(client, at=A))[0] == 2
    depose(many, A, *((1, 2) if is_cancelled else (2, 3)))
    assert counted(client, ask_count(client, at=A))[0] > 2


def test_a_forced_recovery_takes_no_count_that_a_lost_leader_has_used(many: Serving) -> None:
    client = many.connect()
    client.commit({A: STATE.pack(1, False)})
    counted(client, ask_count(client, at=A))
    planned.freeze(many)
    many.until(lambda: many.replica(3, A).applied == many.replica(1, A)._log.last_index)
    range_ = many.range_of(A)
    group = range_.id.to_bytes(4, "big")

    def cut_off(each: Message) -> str:
        return (
            LOSE
            if each.verb == Verb.COPY and each.body[:4] == group and 3 in (each.sender, each.receiver)
            else PASS
        )

    many.let_in()
    many.fate = cut_off
    many.until(lambda: many.replica(2, A).is_current)
    assert counted(client, ask_count(client, at=A))[0] == 2
    many.submit(ForceRanges(((range_.id, range_.generation, many.id(3)),)))
    many.until(lambda: many.replica(3, A).is_current)
    many.add_seat(0)
    client = many.connect()
    assert counted(client, ask_count(client, at=A))[0] > 2


def test_a_ceiling_whose_request_is_refused_leaves_the_last_value(many: Serving) -> None:
    client, other = two_clients(many)
    next_value(client)
    befall(many, HOLD, lambda each: each.verb == Verb.COPY and each.sender == 2)
    ask_count(client, 100)
    many.until(lambda: many.replica(2, C).row_locks.count)
    many.replica(2, C).proposer.frozen_term = many.replica(2, C).term
    many.let_in()
    befall(many, LOSE, lambda each: has_step(each, steps.COUNT) and each.sender == 0)
    many.until(lambda: not many.replica(2, C).row_locks.count)
    many.replica(2, C).proposer.frozen_term = 0
    assert counted(other, ask_count(other, 0))[:3] == (1, 0, True)


def test_a_count_from_before_a_split_does_not_return_with_a_merge(many: Serving) -> None:
    """The new range gives a number, and then loses its table of locks."""
    client, _ = two_clients(many)
    next_value(client)
    many.split(C)
    assert next_value(client) == 2
    many.replica(2, C).locks.rows = None
    many.merge(C)
    assert next_value(client) > 2


@pytest.mark.parametrize("is_split_off", [False, True])
def test_a_write_of_the_key_voids_the_count(many: Serving, is_split_off: bool) -> None:
    client, other = two_clients(many)
    next_value(client)
    if is_split_off:
        many.split(C)
        many.lead(C, 3)
    other.commit({C: STATE.pack(1_000, True)})
    if is_split_off:
        many.merge(C)
    assert next_value(client) == 1_001


def test_no_ceiling_passes_a_setval_that_has_its_time(many: Serving) -> None:
    client, other = two_clients(many)
    committing = held_commit(many, other, {C: STATE.pack(1_000, True)})
    many.machines[2].jump(AHEAD_US)
    number = ask_count(client)
    assert waits(many, client, number)
    many.let_in()
    assert (other.wait(committing).moment > 0, counted(client, number)[0]) == (True, 1_001)


def test_sequences_beyond_a_leaders_room_get_their_numbers(many: Serving) -> None:
    client, other = two_clients(many)
    other.commit({D: STATE.pack(1, False)})
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "COUNTERS_MAX", 1)
        numbers = ask_count(client), ask_count(other, at=D)
        many.run_for(0.1)
    assert (numbers[0] in client.answers, numbers[1] in other.answers) == (True, True)


def test_the_clients_of_one_gateway_share_a_request(many: Serving) -> None:
    two_clients(many)
    clients, sent = [many.connect() for _ in range(20)], []
    next_value(clients[0])
    many.fate = lambda message: (has_step(message, steps.COUNT) and sent.append(message)) or PASS
    numbers = [ask_count(client, 1 + at % 2) for at, client in enumerate(clients)]
    blocks = sorted(counted(client, number)[:2] for client, number in zip(clients, numbers, strict=True))
    assert [value for first, count in blocks for value in range(first, first + count)] == list(range(2, 32))
    assert len(sent) == 2


def test_no_client_joins_a_request_that_has_left(many: Serving) -> None:
    """Its answer is late, and meanwhile another server gives a higher number."""
    client, other = two_clients(many)
    late = many.connect()
    next_value(client)
    befall(many, HOLD, lambda each: each.verb == Verb.RANGE_WRITE and each.is_reply and each.receiver == 0)
    first = ask_count(client, 4)
    many.until(lambda: many.held)
    seen, number = next_value(other), ask_count(late)
    many.let_all_pass()
    assert counted(client, first)[0] < seen < counted(late, number)[0]


def test_a_request_whose_answer_is_lost_skips_only_its_own_numbers(many: Serving) -> None:
    """The leader has given 2 and 3, and can't know that nobody got them."""
    client, other = two_clients(many)
    next_value(client)
    befall(many, HOLD, lambda each: each.verb == Verb.RANGE_WRITE and each.is_reply and each.receiver == 0)
    number = ask_count(client, 2)
    many.until(lambda: many.held)
    many.fate = everything_passes
    assert counted(client, number)[:2] == (4, 2)
    assert next_value(other) == 6


def test_only_the_last_of_shared_blocks_can_go_back(many: Serving) -> None:
    two_clients(many)
    clients = [many.connect() for _ in range(3)]
    numbers = [ask_count(client, 4) for client in clients]
    blocks = sorted(counted(client, number) for client, number in zip(clients, numbers, strict=True))
    for first, _, _, ticket in blocks:
        clients[0].wait(ask_count(clients[0], 0, ticket, first))
    assert next_value(clients[0]) == blocks[-1][0] + 1


@pytest.mark.parametrize(("cycles", "values"), [(False, [1, 2, 3]), (True, [1, 1, 2, 2, 3, 3])])
def test_shared_requests_end_or_cycle_at_the_bound(many: Serving, cycles: bool, values: list[int]) -> None:
    two_clients(many)
    clients = [many.connect() for _ in range(6)]
    numbers = [ask_count(client, kind=(1, 1, 3, cycles)) for client in clients]
    blocks = [counted(client, number) for client, number in zip(clients, numbers, strict=True)]
    assert sorted(first for first, count, _, _ in blocks if count) == values
