"""Leaders that a gateway confirms. If this fails, a deposed one gives times or numbers, or each costs a second trip."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.seated import Serving
from tests.harness.virtual_ring import HOLD, LOSE, Message, everything_passes
from tests.replication.kv.locking import NEW, A, D, depose, has_step, point_at, waits
from tests.replication.kv.servers.serving import (
    ask_count,
    befall,
    counted,
    next_value,
    told_in,
    two_clients,
    word,
)

from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import MOMENT
from ourodb.replication.kv.messages.read_messages import TermRequest, decode_question
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY

pytestmark = pytest.mark.slow


def is_of_raft(message: Message) -> bool:
    return message.verb == Verb.COPY


def is_term_request(message: Message) -> bool:
    is_question = message.verb == Verb.SEAT_READ and not message.is_reply
    return is_question and isinstance(decode_question(message.body).item, TermRequest)


def is_from_oracles_follower(message: Message) -> bool:
    return message.verb == Verb.SEAT_READ and message.is_reply and message.sender != 3


@pytest.mark.parametrize(
    ("seat", "questions"),
    [(0, 2), (1, 0), (2, 1), (3, 1)],
    ids=["no replica", "follower", "leader", "oracle"],
)
def test_a_moment_and_a_number_need_no_round_of_their_leaders(
    many: Serving, seat: int, questions: int
) -> None:
    client, _ = two_clients(many)
    if seat:
        many.add_seat(seat)
        client = many.connect()
    client.moment()
    given = next_value(client)
    befall(many, LOSE, is_of_raft)
    many.seen.clear()
    assert not waits(many, client, client.send(MOMENT))
    assert not waits(many, client, number := ask_count(client))
    assert counted(client, number)[0] == given + 1
    assert sum(map(is_term_request, many.seen)) == questions


def answers_rightly(ring: Serving, patch: pytest.MonkeyPatch, term: int) -> None:
    """Leave the followers as they are."""


def has_lost_its_disk(ring: Serving, patch: pytest.MonkeyPatch, term: int) -> None:
    """Without their votes, the followers would take the deposed leader's term."""
    for index in (1, 2):
        replica = ring.replica(index, CEILING_KEY)
        patch.setattr(type(replica.lifecycle), "remembers", property(lambda self: False), raising=False)
        patch.setattr(type(replica), "term", property(lambda self: term), raising=False)


def is_silent(ring: Serving, patch: pytest.MonkeyPatch, term: int) -> None:
    before = ring.fate
    ring.fate = lambda message: LOSE if is_term_request(message) else before(message)


@pytest.mark.parametrize("follower", [answers_rightly, has_lost_its_disk, is_silent])
def test_a_deposed_oracle_gives_no_moment(many: Serving, follower: Callable[..., None]) -> None:
    reader, writer = many.at(0).connect(), many.at(4).connect()
    reader.moment()
    term = many.replica(3, CEILING_KEY).term
    depose(many, CEILING_KEY, 3, 1)
    at_us = writer.commit({A: NEW})
    point_at(many.at(0), CEILING_KEY, 3)
    with pytest.MonkeyPatch.context() as patch:
        follower(many, patch, term)
        number = reader.send(MOMENT, [word(0)])
        assert waits(many, reader, number, 0.02)
    many.run_for(0.1)
    many.fate = everything_passes
    assert told_in(reader.wait(number)).moment >= at_us


@pytest.mark.parametrize("follower", [answers_rightly, is_silent])
def test_a_deposed_oracle_gives_its_own_gateway_no_moment(
    many: Serving, follower: Callable[..., None]
) -> None:
    many.add_seat(3)
    reader, writer = many.connect(), many.at(4).connect()
    reader.moment()
    depose(many, CEILING_KEY, 3, 1)
    at_us = writer.commit({A: NEW})
    assert many.replica(3, CEILING_KEY).leads
    follower(many, None, 0)
    assert waits(many, reader, number := reader.send(MOMENT, [word(0)]), 0.1)
    many.fate = everything_passes
    assert told_in(reader.wait(number)).moment >= at_us


def test_the_answer_to_an_earlier_request_confirms_no_later_one(many: Serving) -> None:
    reader, writer = many.at(0).connect(), many.at(4).connect()
    befall(many, HOLD, is_from_oracles_follower)
    reader.moment()
    assert many.held
    many.fate = everything_passes
    depose(many, CEILING_KEY, 3, 1)
    at_us = writer.commit({A: NEW})
    point_at(many.at(0), CEILING_KEY, 3)
    is_silent(many, None, 0)
    number = reader.send(MOMENT, [word(0)])
    many.run_for(0.01)
    many.let_in()
    many.run_for(0.1)
    many.fate = everything_passes
    assert told_in(reader.wait(number)).moment >= at_us


def test_a_silent_follower_costs_no_number_and_is_avoided(many: Serving) -> None:
    client, _ = two_clients(many)
    next_value(client)
    befall(many, LOSE, is_term_request)
    many.seen.clear()
    assert [next_value(client) for _ in range(5)] == [2, 3, 4, 5, 6]
    asked = [message.receiver for message in many.seen if is_term_request(message)]
    assert 0 < len(asked) == len(set(asked))


def test_a_count_that_meets_other_bounds_waits_for_a_majority(many: Serving) -> None:
    """The follower has told its term in another range, and the terms of ranges often coincide."""
    client, _ = two_clients(many)
    next_value(client)
    befall(many, HOLD, lambda message: has_step(message, steps.COUNT))
    number = ask_count(client)
    many.until(lambda: many.held)
    many.fate = everything_passes
    many.split(D)
    other = many.at(4).connect()
    given = next_value(other)
    befall(many, LOSE, is_of_raft)
    many.let_in()
    assert waits(many, client, number)
    many.fate = everything_passes
    assert counted(client, number)[0] > given
