"""Commits without an outcome, and ranges without a majority. If this fails, one range stops the rows of all others."""

from __future__ import annotations

import pytest
from tests.harness.seated import Seated, key, space
from tests.harness.virtual_ring import LOSE, PASS, everything_passes
from tests.replication.kv.locking import (
    NEW,
    OLD,
    A,
    B,
    C,
    D,
    always,
    ask_commit,
    ask_lock,
    held_commit,
    holder,
    is_clean,
    lock,
    waits,
)

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    DROPPED,
    GET,
    GIVE_UP,
    MOMENT,
    OK,
    STOPPING,
    UNLOCK,
)

pytestmark = pytest.mark.slow

FAR, BEHIND = key(1, in_space=2), key(1, in_space=3)


@pytest.fixture
def frail() -> Seated:
    """Machine 2 has the only copy of FAR's space, which lies between two ranges of machine 0."""
    ring = Seated(splits=[space(2), space(3)])
    replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
    ring.trust_clients()
    ring.done(0, f'ALTER KEYSPACE "{POSTGRES_KEYSPACE}" WITH replication = {replication}')
    ring.until(lambda: all(len(ring.range_of(each).holders) == 1 for each in (A, FAR, BEHIND)))
    for each, index in ((A, 0), (FAR, 2), (BEHIND, 0)):
        ring.move(each, index)
    ring.connect().commit({A: OLD, FAR: OLD, BEHIND: OLD})
    ring.until(lambda: is_clean(ring))
    return ring


def test_a_commit_waits_for_its_outcome_however_long(ring: Seated) -> None:
    client, other = holder(ring, A), ring.connect()
    number = held_commit(ring, client, {A: NEW, C: NEW})
    ring.fate = lambda one: LOSE if (one.verb, one.sender) == (Verb.RANGE_WRITE, 1) else PASS
    ring.let_in()
    assert waits(ring, client, number, 40)
    assert other.ask(GET, [C]).status == ABORTED
    other.commit({D: NEW})
    ring.fate = everything_passes
    assert (client.wait(number).status, other.get(A, C), ring.ended) == (OK, [NEW, NEW], [])
    ring.until(lambda: is_clean(ring))


def test_only_the_rows_of_a_lost_range_wait(frail: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 1)
    monkeypatch.setattr(limits, "DECIDING_PIECES_MAX", 1)
    monkeypatch.setattr(limits, "OPEN_KEYS_MAX", 3)
    early, late, other = holder(frail, FAR), holder(frail, key(2, in_space=2)), frail.connect()
    undecided = held_commit(frail, early, {A: NEW, FAR: NEW})
    frail.machines[2].lose_power()
    frail.run_for(10)
    unsent = ask_commit(late, {key(2, in_space=2): NEW, BEHIND: NEW})
    assert not waits(frail, other, other.send(GET, [BEHIND]), 3)
    assert late.wait(unsent).status == ABORTED
    other.commit({B: NEW, BEHIND: NEW})
    for ask in (
        lambda: other.send(GET, [key(3, in_space=2)]),
        lambda: ask_commit(other, {FAR: NEW}),
        lambda: ask_lock(other, FAR),
    ):
        assert not waits(frail, other, number := ask(), 3)
        assert other.answers[number].status == ABORTED
    assert "lacks a majority" in frail.node(0).seat.obstacle_to_next
    assert undecided not in early.answers
    frail.start(2)
    assert (early.wait(undecided).status, frail.connect().get(A, FAR), frail.ended) == (
        ABORTED,
        [OLD, OLD],
        [],
    )


def test_a_lost_oracle_stops_moments_and_commits_but_keeps_no_client_waiting(frail: Seated) -> None:
    frail.move(A, 1)
    early, late, other = holder(frail, FAR), holder(frail, key(2, in_space=2)), frail.connect()
    moment = other.moment()
    frail.kill(1)
    frail.split(BEHIND)
    assert early.wait(ask_commit(early, {FAR: NEW})).status == ABORTED
    assert other.get(FAR, BEHIND, moment=moment) + lock(other, FAR) == [OLD] * 3
    for ask in (
        lambda: other.send(MOMENT),
        lambda: ask_commit(other, {FAR: NEW}),
        lambda: ask_lock(other, BEHIND),
    ):
        assert not waits(frail, other, number := ask(), 3)
        assert other.answers[number].status == ABORTED
    frail.start(1)
    late.commit({FAR: NEW})
    assert not frail.ended


def test_the_cleaner_passes_a_lost_range_and_comes_back(frail: Seated) -> None:
    frail.kill(2)
    frail.run_for(5)
    frail.connect().commit({}, {space(2): DROPPED, space(3): DROPPED})
    frail.let_pass(7_200)
    states = frail.gateway.cleaner.spaces.states
    frail.until(lambda: list(states) == [space(2)])
    assert not frail.stored(0, space(3))
    frail.start(2)
    frail.until(lambda: not states)
    assert not frail.stored(2, space(2))


@pytest.mark.parametrize("step", [steps.INTEND, steps.PREPARE, steps.COMMIT])
def test_rows_that_are_missing_after_a_client_gave_up_never_come(ring: Seated, step: int) -> None:
    client = holder(ring, A)
    always(ring, step, LOSE)
    number = ask_commit(client, {A: NEW, C: NEW})
    ring.run_for(1)
    client.send(UNLOCK, flags=GIVE_UP)
    assert ring.connect().get(A) == [OLD]
    ring.fate = everything_passes
    assert (client.wait(number).status, client.get(A, C)) == (ABORTED, [OLD, OLD])


def test_a_gateway_that_drains_ends_its_commits_and_begins_none(ring: Seated) -> None:
    early, late = holder(ring, A), holder(ring, C)
    always(ring, steps.COMMIT, LOSE)
    number = ask_commit(early, {A: NEW})
    ring.until(lambda: ring.gateway.has_commits)
    ring.gateway.set_draining(True)
    assert late.wait(ask_commit(late, {C: NEW})).status == STOPPING
    ring.fate = everything_passes
    assert (early.wait(number).status, late.get(A, C), ring.gateway.has_commits) == (OK, [NEW, OLD], False)
