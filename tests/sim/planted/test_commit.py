"""Mistakes planted in parallel transactions and in leases, which scripted schedules or the simulator have to find.

If this fails, a schedule no longer meets the situation that it was written for, or seeds run no parallel transactions.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from tests.replication.ranges.transactions import test_parallel as schedules
from tests.replication.ranges.transactions.bank import TRANSFER
from tests.sim.planted.hunt import BRIEF, Mistake, hunt
from tests.sim.planted.test_transactions import UNDER_FAULTS

from ourodb.base import limits
from ourodb.cql.schema.model import GLOBAL
from ourodb.errors import RequestError
from ourodb.replication.ranges.replica.locks import Locks
from ourodb.replication.ranges.replica.queue import Changes
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.transactions import branch
from ourodb.replication.ranges.transactions.branch import Branch
from ourodb.replication.ranges.transactions.heartbeats import Heartbeats
from ourodb.replication.ranges.transactions.parallel import Attempt, Share
from ourodb.replication.ranges.transactions.participant import OnAnswer
from ourodb.replication.ranges.write_messages import Outcome, Prepare

pytestmark = pytest.mark.slow


def a_commit_without_votes(patch: pytest.MonkeyPatch) -> None:
    prepare = Branch.prepare

    def at_once(self: Branch, item: Prepare, answer: OnAnswer) -> None:
        item.voters = ()
        prepare(self, item, answer)

    patch.setattr(Branch, "prepare", at_once)


def an_abort_without_the_first_leader(patch: pytest.MonkeyPatch) -> None:
    committed = Attempt._on_commit_reply
    patch.setattr(Attempt, "_fail", Attempt._abort)
    patch.setattr(
        Attempt, "_on_commit_reply", lambda self, outcome: self._has_ended or committed(self, outcome)
    )


def grants_that_are_not_checked(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Locks, "has", lambda self, holder: True)


def grants_that_outlast_a_split(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Branch, "_refusal", lambda self: None)


def rows_that_are_not_confirmed(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RangeReplica, "read", lambda self, done, count=1: done(None))


def a_commit_at_the_first_leaders_time(patch: pytest.MonkeyPatch) -> None:
    change = branch.Change
    patch.setattr(branch, "Change", lambda *given, least_us=0, **named: change(*given, **named))


def rows_from_before_a_wound(patch: pytest.MonkeyPatch) -> None:
    locked, first_rows = Attempt._on_lock_reply, {}

    def stale(self: Attempt, share: Share, turn: int, outcome: Outcome | RequestError) -> None:
        if isinstance(outcome, Outcome):
            outcome.rows = first_rows.setdefault(share, outcome.rows)
        locked(self, share, turn, outcome)

    patch.setattr(Attempt, "_on_lock_reply", stale)


def wounds_that_are_ignored(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Attempt, "give_way", lambda self, number: None)


def chains_that_wait(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Changes, "_prevent_deadlocks", lambda self, held: None)


def recovery_that_ignores_leases(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Locks, "has_any", lambda self, transaction: False)


def leases_without_an_end(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Heartbeats, "lease_ms", lambda self, transaction: self._client.peers.now_ms() + 100)


FOUND_BY: dict[Mistake, Callable[..., None]] = {
    a_commit_without_votes: schedules.test_the_commit_waits_for_each_vote,
    an_abort_without_the_first_leader: schedules.test_a_prepare_without_an_answer_may_have_voted,
    grants_that_are_not_checked: schedules.test_a_lock_that_has_expired_is_not_taken_again,
    grants_that_outlast_a_split: schedules.test_a_split_ends_the_grants_of_its_range,
    rows_that_are_not_confirmed: schedules.test_a_deposed_leader_does_not_confirm_its_rows,
    a_commit_at_the_first_leaders_time: schedules.test_the_commit_is_later_than_what_it_has_read,
    rows_from_before_a_wound: schedules.test_transactions_that_hold_each_others_ranges_take_turns,
    wounds_that_are_ignored: schedules.test_a_circle_through_a_plain_write_is_broken,
    chains_that_wait: schedules.test_a_chain_gives_way,
    recovery_that_ignores_leases: partial(
        schedules.test_a_slow_transaction_keeps_its_locks_and_intents, text=TRANSFER
    ),
    leases_without_an_end: partial(schedules.test_a_gateway_that_is_cut_off_frees_its_locks, fault="mute"),
}


@pytest.mark.parametrize("mistake", FOUND_BY, ids=lambda mistake: mistake.__name__)
def test_schedules_find_mistakes(mistake: Mistake, monkeypatch: pytest.MonkeyPatch) -> None:
    ring = schedules.make_ring(monkeypatch)
    mistake(monkeypatch)
    with pytest.raises(AssertionError) as found:
        FOUND_BY[mistake](ring)
    assert found.traceback[-1].name.startswith("test_"), "a step on the way has failed, not a check"


def no_chains(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(limits, "CHAIN_RANGES_MAX", 1)


@pytest.mark.parametrize(
    ("mistake", "how"),
    [
        (rows_from_before_a_wound, {**BRIEF, "first": 1}),
        (a_commit_without_votes, {**UNDER_FAULTS, "faults": ("kill", "pause"), "first": 2}),
    ],
)
def test_seeds_find_mistakes(mistake: Mistake, how: dict[str, Any]) -> None:
    hunt(
        mistake,
        ("money", "before themselves", "no beginning", "half", "lost", "twice"),
        "transaction",
        circumstances=no_chains,
        consistency=GLOBAL,
        gap_ms_max=500,
        clients=8,
        **how,
    )
