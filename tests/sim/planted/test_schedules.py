"""Mistakes planted in commands over several ranges, each of which a scripted schedule has to find.

If this fails, that schedule no longer meets the situation that it was written for.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from tests.replication.ranges.transactions import test_commands as commands
from tests.replication.ranges.transactions import test_schedules as schedules
from tests.replication.ranges.transactions.bank import make_bank

from ourodb.replication.ranges import read_server
from ourodb.replication.ranges.replica.intents import Intents
from ourodb.replication.ranges.replica.locks import Locks
from ourodb.replication.ranges.transactions import gateway, participant, recovery
from ourodb.replication.ranges.transactions.participant import Participant
from ourodb.replication.ranges.write_messages import Command

pytestmark = pytest.mark.slow

Mistake = Callable[[pytest.MonkeyPatch], None]


def no_lock_at_the_last_leader(patch: pytest.MonkeyPatch) -> None:
    evaluate = Participant._evaluate

    def unlocked(self: Participant) -> None:
        evaluate(self)
        self._replica.locks.drop(self._id)

    patch.setattr(Participant, "_evaluate", unlocked)


def commit_on_the_first_answer(patch: pytest.MonkeyPatch) -> None:
    """The first leader has the decision sent ahead, as the others do, and doesn't wait for the intents."""

    def request(route: Any, command: Command, *rest: Any) -> Any:
        command.wants_decision = True
        return gateway.command_request(route, command, *rest)

    patch.setattr(participant, "command_request", request)


def one_id_for_two_tries(patch: pytest.MonkeyPatch) -> None:
    begin = Participant.begin

    def with_the_same_id(self: Participant) -> None:
        self._id = self._id or (b"t" * participant.ID_BYTES if self._later else b"")
        begin(self)

    patch.setattr(Participant, "begin", with_the_same_id)


def a_resolved_id_taken_again(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Locks, "retire", lambda self, transaction: None)


def no_empty_intent(patch: pytest.MonkeyPatch) -> None:
    """A partition that a transaction has only read is free as soon as the lock is gone."""

    def blocks(self: Intents, position: bytes, transaction: bytes) -> bool:
        return any(
            id != transaction and each.decoded.changes
            for id, each in self.by_position.get(position, {}).items()
        )

    patch.setattr(Intents, "blocks", blocks)


def an_empty_intent_that_leaves_no_time(patch: pytest.MonkeyPatch) -> None:
    change = recovery.Change
    patch.setattr(recovery, "Change", lambda *given, least_us=0, **named: change(*given, **named))


def nothing_to_change_without_confirming(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Participant, "_confirm", lambda self: self._on_local_part_done(None))


def locks_in_the_order_of_the_text(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(gateway, "sorted", list, raising=False)


def ttls_by_the_clock_alone(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Participant, "_now_s", lambda self: self._replica.ports.clock.wall_us() // 1_000_000)


def a_commit_under_a_newer_schema(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Command, "is_redefined", lambda self, schema: False)


def positions_of_the_first_range_alone(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(gateway.Gateway, "_record_positions", lambda *_: None)


def moments_that_ignore_intents(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(read_server, "await_intents", lambda group, spans, done, error: done(error))


FOUND_BY: dict[Mistake, Callable[..., None]] = {
    no_lock_at_the_last_leader: schedules.test_a_plain_write_right_behind_the_intent_is_not_lost,
    commit_on_the_first_answer: schedules.test_the_last_leader_dies_with_its_intent,
    one_id_for_two_tries: schedules.test_the_second_try_is_another_transaction,
    a_resolved_id_taken_again: partial(
        commands.test_a_command_that_arrives_again_changes_nothing, receiver=2
    ),
    no_empty_intent: schedules.test_what_was_only_read_stays_until_the_commit,
    an_empty_intent_that_leaves_no_time: schedules.test_the_past_has_it_before_a_later_write_of_what_it_read,
    nothing_to_change_without_confirming: schedules.test_a_deposed_leader_does_not_judge_a_condition,
    locks_in_the_order_of_the_text: schedules.test_batches_in_opposite_orders_do_not_wait_for_each_other,
    ttls_by_the_clock_alone: schedules.test_what_has_expired_stays_so_when_the_clock_goes_back,
    a_commit_under_a_newer_schema: commands.test_a_table_that_is_truncated_before_the_commit,
    positions_of_the_first_range_alone: schedules.test_the_gateway_shows_its_transfer_at_one_in_each_range,
    moments_that_ignore_intents: schedules.test_a_read_sees_a_commit_in_a_range_that_it_leaves_out,
}


@pytest.mark.parametrize("mistake", FOUND_BY, ids=lambda mistake: mistake.__name__)
def test_mistakes_are_found(mistake: Mistake, monkeypatch: pytest.MonkeyPatch) -> None:
    ring = make_bank()
    mistake(monkeypatch)
    with pytest.raises(AssertionError) as found:
        FOUND_BY[mistake](ring)
    assert found.traceback[-1].name.startswith("test_"), "a step on the way has failed, not a check"
