"""The seat's clock beside fast and deposed leaders. If this fails, a client may miss a commit."""

from __future__ import annotations

from functools import partial

import pytest
from tests.harness.seated import Seated, key, space
from tests.harness.virtual_ring import HOLD, LOSE, PASS, everything_passes
from tests.replication.kv.locking import (
    NEW,
    A,
    B,
    C,
    ask_lock,
    two_ranges,
)

from ourodb.cluster.metadata.commands import AllKnow
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import protocol, step_requests, steps
from ourodb.replication.kv.messages.protocol import GET, MADE, MOMENT
from ourodb.replication.kv.messages.read_messages import ELSEWHERE, Get, Question
from ourodb.storage.records.pieces import position_of

pytestmark = pytest.mark.slow

AHEAD_US = 10_000_000


def test_a_commit_is_later_than_its_loads(ring: Seated) -> None:
    client, row = ring.connect(), key(1, in_space=2)
    ring.machines[2].jump(AHEAD_US)
    client.load({row: NEW})
    at_us = client.commit({}, {space(2): MADE})
    assert client.get(row, moment=at_us) == [NEW]


def test_a_node_whose_view_lags_calls_no_seat_deposed(ring: Seated) -> None:
    transaction, outcomes = steps.id_of(ring.gateway.seat + 1, 1), []
    request = step_requests.lock(transaction, 1, [A], [b""], protocol.KEY_SHARE, 0, 0)
    ring.node(1).open_transactions.lock_server.serve(ring.replica(1, A), request, outcomes.append)
    assert [steps.decode_reply(outcome).status for outcome in outcomes] == [steps.AGAIN]


def test_a_deposed_seat_gives_no_moment(ring: Seated) -> None:
    client = ring.connect()
    ring.take_seat(1)
    number = client.send(MOMENT)
    ring.until(lambda: client.is_closed or number in client.answers)
    assert number not in client.answers


def test_a_deposed_seat_gets_no_lock(ring: Seated) -> None:
    client = ring.connect()
    ring.take_seat(1)
    answers, number = client.answers, ask_lock(client, A)
    ring.until(lambda: client.is_closed or number in answers)
    assert number not in answers or answers[number].status == protocol.ABORTED


def test_a_lock_of_a_deposed_leader_is_asked_for_again(ring: Seated) -> None:
    """Its value is older than a commit that the next leader has acknowledged."""
    client = ring.connect()
    ring.fate = lambda message: HOLD if message.verb == Verb.RANGE_WRITE and message.is_reply else PASS
    number = ask_lock(client, A)
    ring.until(lambda: ring.held)
    ring.fate = everything_passes
    ring.soon(1, lambda: ring.replica(1, A).group.transfer(ring.id(2)))
    ring.until(lambda: ring.replica(2, A).is_current)
    ring.connect().commit({A: NEW})
    ring.let_in()
    assert client.wait(number).cells == [NEW]


def test_the_fence_follows_a_range_that_merges_into_a_fenced_one() -> None:
    """That range has a time which the oracle has never heard, as after a restore."""
    ring = two_ranges()
    ring.split(B)
    ring.lead(B, 1)
    ring.lead(A, 0)
    fast = ring.replica(2, C)
    ring.soon(2, lambda: fast.advance(fast.last_us + 10 * AHEAD_US, lambda error: None))
    ring.run_for(0.1)
    at_us = fast.last_us
    ring.fate = lambda message: LOSE if (message.verb, message.receiver) == (Verb.SEAT_READ, 2) else PASS
    merge = partial(ring.node(0).range_store.auto_merge.merge, ring.range_of(C).id, lambda outcome: None)
    ring.node(0).ports.scheduler.after(500, merge)
    ring.take_seat(0)
    assert ring.connect().moment() >= at_us


def test_the_fence_outlasts_a_compaction_and_a_restart_with_an_older_view() -> None:
    ring = Seated()
    ring.lead(A, 0)
    log, range_ = ring.node(2).metadata._consensus.log, ring.range_of(A)
    item, applied, answers = Get([position_of(A)], 1, True, 1), log.applied, []
    question = Question(ring.gateway.seat, range_.id, range_.since, 1, 1, item)
    ring.take_seat(1)
    ring.connect().commit({A: NEW})
    ring.run_for(3)
    ring.soon(2, lambda: ring.replica(2, A).compact(ring.replica(2, A).applied))
    ring.soon(2, lambda: log.mark_applied(applied))
    ring.soon(2, ring.node(2).ports.store.sync_now)
    ring.run_for(0.1)
    ring.lagging.add(2)
    ring.kill(2)
    ring.start(2)
    ring.until(lambda: ring.replica(2, A).can_give and ring.node(2).view.seat.number == question.seat)
    ring.node(2).open_transactions.read_server.serve(question, answers.append)
    assert [answer.outcome for answer in answers] == [ELSEWHERE]


def test_a_seat_ends_when_all_replicas_of_a_range_go_back() -> None:
    ring = Seated(4)
    ring.move(A, 1, 2, 3)
    ring.run_for(3)
    client, marks = ring.connect(), {machine: machine.disk.settled for machine in ring.machines[1:]}
    for machine in marks:
        machine.disk.synced = lambda settled: None
    for _ in range(10):
        client.commit({A: NEW})
    for machine, mark in marks.items():
        machine.kill()
        machine.disk._take_back_to(mark)
        machine.start()
    number = client.send(GET, [A])
    ring.until(lambda: client.is_closed or number in client.answers)
    assert ring.ended == ["all replicas of range 1 have lost committed entries"]


def test_an_only_node_serves_after_an_entry_that_changes_no_metadata() -> None:
    """No round of gossip tells its parts of that epoch."""
    ring = Seated(1)
    ring.submit(AllKnow(ring.node(0).view.feature_level))
    client = ring.connect()
    client.commit({A: NEW})
    assert ring.replica(0, A).machine.epoch_applied > ring.node(0).peers.epoch
    assert client.get(A) == [NEW]
