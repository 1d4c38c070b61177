"""Invalidations. If this fails, a server's cache keeps a row that another server has changed, or a timestamp request
grows too large.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.seated import Client, Serving, key, space
from tests.harness.virtual_ring import LOSE, PASS, Message, everything_passes
from tests.replication.kv.locking import (
    NEW,
    OLD,
    A,
    B,
    C,
    ask_commit,
    ask_lock,
    flushed,
    held_commit,
    holder,
    is_timestamp_request,
    lock,
    once,
    silence,
)
from tests.replication.kv.servers.serving import commit_fates, names, told

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import invalidations, steps
from ourodb.replication.kv.messages.invalidations import Allowance
from ourodb.replication.kv.messages.protocol import ABORTED, DROPPED
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY

pytestmark = pytest.mark.slow

BEHIND_US = -10_000_000


def reader_at(ring: Serving) -> tuple[Client, int]:
    """A client of the higher seat, and its moment. The lower seat becomes the latest."""
    reader = ring.at(4).connect()
    ring.at(0)
    return reader, reader.moment()


def lose_an_answer_to(ring: Serving, index: int) -> None:
    def first(message: Message) -> str:
        if (message.verb, message.is_reply, message.sender, message.receiver) != (
            Verb.SEAT_READ,
            True,
            3,
            index,
        ):
            return PASS
        ring.fate = everything_passes
        return LOSE

    ring.fate = first


def test_only_the_other_seats_hear_what_a_commit_writes_and_drops(many: Serving) -> None:
    reader, since_us = reader_at(many)
    writer = holder(many, C)
    own_us = writer.moment()
    written_us = writer.commit({A: NEW})
    dropped_us = commit_fates(writer, {space(2): DROPPED})
    heard = told(reader, since_us)
    assert [heard.time_of(each) for each in (A, B, C, key(1, 2))] == [written_us, 0, 0, dropped_us]
    assert told(reader, written_us).time_of(A) == 0
    assert told(reader, heard.moment).invalidations == told(writer, own_us).invalidations == []


def test_a_commit_of_flushed_writes_spares_the_rows_between_them(many: Serving) -> None:
    reader, since_us = reader_at(many)
    at_us = flushed(flushed(many.connect(), {A: NEW}), {C: None}).commit({})
    heard = told(reader, since_us)
    assert [heard.time_of(each) for each in (A, B, C)] == [at_us, 0, at_us]
    assert reader.get(A, C) == [NEW, None]


def test_a_lost_answer_loses_no_invalidation(many: Serving) -> None:
    reader, since_us = reader_at(many)
    at_us = many.connect().commit({A: NEW})
    lose_an_answer_to(many, 4)
    assert told(reader, since_us).time_of(A) == at_us


def lose_timestamp(ring: Serving, writer: Client) -> int:
    lose_an_answer_to(ring, 0)
    return ask_commit(writer, {A: NEW})


def lose_entry(ring: Serving, writer: Client) -> int:
    once(ring, steps.COMMIT, LOSE)
    return ask_commit(writer, {A: NEW})


def lose_locks(ring: Serving, writer: Client) -> int:
    number = held_commit(ring, writer, {A: NEW})
    silence(ring, A, 1)
    ring.let_in()
    return number


@pytest.mark.parametrize("lose", [lose_timestamp, lose_entry, lose_locks])
def test_a_commit_that_takes_a_new_time_repeats_its_invalidation(
    many: Serving, lose: Callable[[Serving, Client], int]
) -> None:
    reader, _ = reader_at(many)
    writer = many.connect()
    writer.commit({A: OLD})
    since_us = reader.moment()
    at_us = writer.wait(lose(many, writer)).moment
    heard = told(reader, since_us)
    assert len(heard.invalidations) > 1
    assert heard.time_of(A) == at_us


def test_an_invalidation_follows_its_intents(many: Serving) -> None:
    """Otherwise the reader would fill in the old row for ever."""
    reader, since_us = reader_at(many)
    writer = holder(many, A)
    number = held_commit(many, writer, {A: NEW, C: NEW}, steps.PREPARE)
    many.run_for(0.1)
    filled_us = told(reader, since_us).moment
    assert reader.get(C, moment=filled_us) == [OLD]
    many.let_in()
    at_us = writer.wait(number).moment
    assert told(reader, filled_us).time_of(C) == at_us > filled_us


def test_a_commit_is_later_than_another_seats_moment_though_time_stands(many: Serving) -> None:
    reader, _ = reader_at(many)
    writer = many.connect()
    writer.commit({A: OLD})
    for machine in many.machines:
        machine.jump(BEHIND_US)
    lock(writer, A)
    writer.moment()
    since_us = reader.moment()
    at_us = writer.commit({A: NEW})
    assert told(reader, since_us).time_of(A) == at_us > since_us


def test_a_new_oracle_names_all_keys_once(many: Serving) -> None:
    reader, since_us = reader_at(many)
    at_us = many.connect().commit({A: NEW})
    many.lead(CEILING_KEY, 1)
    heard = told(reader, since_us)
    assert heard.moment >= heard.time_of(A) == heard.time_of(key(9, 9)) >= at_us
    assert told(reader, heard.moment).invalidations == []


@pytest.mark.parametrize("forgetful", ["oracle", "gateway"])
def test_all_keys_stand_for_the_invalidations_that_are_forgotten(many: Serving, forgetful: str) -> None:
    reader, since_us = reader_at(many)
    writer, times = many.connect(), []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "INVALIDATION_LOG_BYTES_MAX", 500)
        for number in range(10):
            times.append(writer.commit({key(number): NEW}))
            if forgetful == "gateway":
                assert told(reader, reader.moment()).invalidations == []
    heard = told(reader, since_us)
    assert len(heard.invalidations) < len(times)
    assert all(heard.time_of(key(number)) >= at_us for number, at_us in enumerate(times))
    assert told(reader, times[-2]).time_of(key(0)) == 0


def test_values_follow_a_commit_with_its_gateways_next_timestamp_request(many: Serving) -> None:
    """The reader has had the timestamp oracle's last time, so they need another."""
    reader, _ = reader_at(many)
    writer = many.connect()
    at_us = writer.commit({A: NEW, B: None})
    since_us = reader.moment()
    assert told(writer, at_us).invalidations == []
    heard = told(reader, since_us)
    assert (heard.values(), heard.time_of(A)) == ([(at_us, {A: NEW, B: None})], 0)


def test_a_commit_that_fails_after_its_timestamp_request_sends_no_values(many: Serving) -> None:
    reader, since_us = reader_at(many)
    writer = holder(many, A)
    assert writer.wait(lose_locks(many, writer)).status == ABORTED
    writer.moment()
    heard = told(reader, since_us)
    assert heard.time_of(A) > since_us
    assert heard.values() == []


@pytest.mark.parametrize("more", [0, 1])
def test_a_large_commit_sends_no_values(many: Serving, more: int) -> None:
    reader, since_us = reader_at(many)
    writer = many.connect()
    writer.commit({A: bytes(limits.INVALIDATION_VALUES_BYTES_MAX - len(A) + more)})
    writer.moment()
    assert len(told(reader, since_us).values()) == 1 - more


def test_a_new_server_takes_no_values_that_were_outdated_silently(many: Serving) -> None:
    """A restore sends no invalidation."""
    writer = many.connect()
    writer.commit({A: OLD})
    writer.moment()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Allowance, "take_invalidation", lambda *given: b"")
        patch.setattr(Allowance, "take_values", lambda *given: False)
        at_us = writer.commit({A: NEW})
    many.serve_on(4, 0)
    heard = told(many.connect())
    assert heard.values() == []
    assert heard.time_of(A) >= at_us


def test_beyond_its_allowance_a_gateway_names_only_its_busy_spaces_whole() -> None:
    allowance = invalidations.Allowance(seats=48, servers=48)
    size = limits.DEDICATED_ORACLE_FACTOR * limits.ORACLE_BYTES_PER_SECOND // 48**2
    assert allowance.take_values(1_000)
    sent = [allowance.take_invalidation([key(number)], []) for number in range(20_000)]
    assert size - 1_000 < len(invalidations.joined(sent)) < 1.02 * size
    assert all(names(invalidation, key(number)) for number, invalidation in enumerate(sent))
    assert not names(sent[0], key(1))
    mixed = allowance.take_invalidation([key(1), key(1, 2)], [space(3)])
    named = [names(mixed, each) for each in (key(2), key(1, 2), key(2, 2), key(2, 3))]
    assert named == [True, True, False, True]
    assert not allowance.take_values(1)


def test_beyond_its_allowance_a_gateway_names_the_spaces_of_flushed_writes_whole() -> None:
    allowance = invalidations.Allowance(seats=48, servers=48)
    sent = [allowance.take_invalidation([], [], [(key(1), key(3))]) for _ in range(20_000)]
    assert all(names(invalidation, key(2)) for invalidation in sent)
    assert [names(sent[0], key(3)), names(sent[-1], key(3)), names(sent[-1], key(3, 2))] == [
        False,
        True,
        False,
    ]


@pytest.mark.parametrize("seats", [3, 48])
def test_the_values_of_a_second_leave_the_oracle_most_of_its_memory(seats: int) -> None:
    allowance = invalidations.Allowance(seats, servers=3)
    taken = sum(allowance.take_values(1_000) for _ in range(2_000))
    assert 0.2 < seats * taken * 1_000 / limits.INVALIDATION_LOG_BYTES_MAX <= 0.25


@pytest.mark.parametrize("more", [0, 1, 100_000])
def test_a_large_invalidation_names_spans(more: int) -> None:
    count = limits.INVALIDATION_BYTES_MAX // len(invalidations.invalidation_of([A], [])) + more
    keys = sorted(key(2 * number, 1 + 2 * (number % 2)) for number in range(count))
    invalidation = invalidations.invalidation_of(keys, [space(7)])
    assert len(invalidation) <= limits.INVALIDATION_BYTES_MAX + 64
    last_of_space = keys[(count - 1) // 2]
    assert all(
        names(invalidation, each) for each in [*keys[:: count // 50], last_of_space, keys[-1], key(5, 7)]
    )
    assert (names(invalidation, key(1)), names(invalidation, key(0, 2))) == (more > 0, False)


@pytest.mark.parametrize("more", [0, 1])
def test_a_timestamp_request_with_too_many_invalidations_names_all_keys(more: int) -> None:
    def one(last: int) -> bytes:
        return invalidations.invalidation_of([*map(key, range(1_000)), key(1_000 + last)], [])

    together = invalidations.joined(
        list(map(one, range(limits.INVALIDATION_LOG_BYTES_MAX // 2 // len(one(0)) + more)))
    )
    assert (together == invalidations.ALL_KEYS) == bool(more)
    assert names(together, A)


def test_a_server_catches_up_with_a_lock_and_asks_the_oracle_only_if_it_must(many: Serving) -> None:
    reader, since_us = reader_at(many)
    at_us = many.connect().commit({A: None})
    assert reader.wait(ask_lock(reader, A, C)).moment == at_us
    assert told(reader, since_us, at_us).time_of(A) == at_us
    at_us = many.connect().commit({B: NEW})
    assert told(reader, since_us, reader.wait(ask_lock(reader, B)).moment).time_of(B) == at_us
    many.seen.clear()
    assert told(reader, since_us, at_us).time_of(B) == at_us
    assert not any(map(is_timestamp_request, many.seen))


def test_the_moments_of_an_idle_cluster_stay_in_the_history(many: Serving) -> None:
    reader, since_us = reader_at(many)
    many.let_pass(7_200)
    assert reader.moment() > since_us + 7_199_000_000
