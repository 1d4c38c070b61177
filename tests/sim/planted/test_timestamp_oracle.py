"""One mistake for each rule of the timestamp oracle, of eras and of unlogged intents, which a schedule has to find.

If this fails, that schedule no longer meets the situation that its rule is for.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from tests.replication.kv import (
    test_eras,
    test_timestamp_oracle,
    test_unlogged_intents,
)
from tests.replication.kv.locking import C, elect, expire, merge
from tests.sim.planted.hunt import Mistake
from tests.sim.planted.open_cases import always, around, fail_schedule

from ourodb.cluster.raft.raft import Raft
from ourodb.replication.kv.gateway.commit import Commit
from ourodb.replication.kv.gateway.leaders import Leaders
from ourodb.replication.kv.gateway.oracle_client import OracleClient
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.read_messages import NEW_TIME
from ourodb.replication.kv.replica import read_server, step_entries
from ourodb.replication.kv.replica.granted_step import GrantedStep
from ourodb.replication.kv.replica.locking_step import LockingStep
from ourodb.replication.kv.replica.read_server import SeatReadServer
from ourodb.replication.kv.replica.timestamp_oracle import TimestampOracle
from ourodb.replication.ranges.replica import proposer, split_replicas
from ourodb.replication.ranges.replica.entries import FORMAT, Head, encode_changes
from ourodb.replication.ranges.replica.locks import Purpose
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_locks import RowGrant, RowLocks

pytestmark = pytest.mark.slow


def fixed(owner: type, name: str, value: Callable[[Any], object]) -> Mistake:
    """The mistake that computes an attribute, whatever is assigned to it."""
    return lambda patch: patch.setattr(owner, name, property(value, lambda self, new: None), raising=False)


def given_before_it_is_stored(right: Any, self: TimestampOracle, ceiling_us: int) -> None:
    self._ceiling_us = ceiling_us
    self._ports.scheduler.after(1, partial(right, self, ceiling_us))


def joined_to_the_timestamp_under_way(
    right: Any, self: OracleClient, flags: int, done: Any, *invalidation: bytes
) -> None:
    if self._asking and not flags & ~self._asked_flags:
        self._asking.append((0, done))
    else:
        right(self, flags, done, *invalidation)


def with_the_first_time(patch: pytest.MonkeyPatch) -> None:
    around(
        Commit,
        "_decide",
        lambda right, self, at_us, locks: right(self, vars(self._attempts).setdefault("at_us", at_us), locks),
    )(patch)


def timestamp_taken_beside_the_intents(right: Any, self: Commit) -> None:
    decide = self._decide
    self._leaders.oracle.ask(
        NEW_TIME,
        lambda timestamp: setattr(self, "_decide", lambda at_us, locks: decide(timestamp.last_us, locks)),
    )
    right(self)


def stamped_by_the_range(right: Any, self: LockingStep) -> None:
    if self._step.kind == steps.INTEND:
        self._step.request.at_us = max(self._step.request.at_us, self._step.replica.last_us)
    right(self)


def split_without_intents(right: Any, *given: Any) -> RowLocks:
    table = right(*given)
    table.intending.clear()
    return table


def born_open(right: Any, self: RangeReplica, rest: Any) -> None:
    right(self, rest)
    self.closed_us = 0


def moved_back(right: Any, self: TimestampOracle, *given: Any) -> None:
    self._now_us = 0
    right(self, *given)


def without_the_commits_stamp(right: Any, changes: list[Any], head: Head) -> Any:
    entry, stamp, made = right(changes, head)
    if any(
        change.keeps_times and change.holder and change.holder.purpose is Purpose.GRANTED
        for change in changes
    ):
        stamp = head.stamp + len(changes)
        entry = encode_changes(Head(head.floor, stamp, head.epoch), [each.encode() for each in made], FORMAT)
    return entry, stamp, made


def voided_by_the_read(right: Any, table: RowLocks, item: Any) -> Any:
    if right(table, item):
        for grant in table.intending:
            grant.intended = grant.intended if grant.is_writing else []
    return right(table, item)


def answered_in_its_last_era(right: Any, self: SeatReadServer, replica: Any, question: Any, term: int) -> Any:
    if replica.row_locks is not None:
        replica.last_era = replica.row_locks.era
    return right(self, replica, question, term) or 0 < question.era == getattr(replica, "last_era", 0)


CASES: dict[str, tuple[Mistake, Callable[..., None]]] = {
    "an oracle begins at its wall clock": (
        around(TimestampOracle, "__init__", lambda right, *given: right(*given[:-2], 0, given[-1])),
        test_timestamp_oracle.test_each_oracle_goes_on_after_the_last_whatever_the_clocks_say,
    ),
    "an oracle outlasts its term": (
        always(TimestampOracle, "is_of", True),
        test_timestamp_oracle.test_each_oracle_goes_on_after_the_last_whatever_the_clocks_say,
    ),
    "an oracle outlasts a merge": (
        fixed(TimestampOracle, "_merged", lambda self: self._replica.range.merged),
        test_timestamp_oracle.test_an_oracle_goes_on_after_that_of_a_range_which_it_has_absorbed,
    ),
    "an oracle stores its ceilings in a replaced table": (
        always(TimestampOracle, "move_to"),
        test_timestamp_oracle.test_a_time_after_a_restore_outlasts_its_oracle,
    ),
    "an oracle goes back to a restored ceiling": (
        around(TimestampOracle, "move_to", moved_back),
        partial(test_timestamp_oracle.test_a_restored_ceiling_takes_no_time_back, NEW_TIME),
    ),
    "a time comes before its ceiling": (
        around(TimestampOracle, "_store_ceiling", given_before_it_is_stored),
        test_timestamp_oracle.test_a_time_outlasts_a_power_failure_right_after_its_timestamp_request,
    ),
    "a voter of any term confirms an oracle": (
        around(Raft, "is_confirmed_by", lambda right, self, voter, term: right(self, voter, self.term)),
        partial(test_timestamp_oracle.test_a_deposed_oracle_gives_no_time, voter=2),
    ),
    "an oracle confirms itself": (
        around(Raft, "is_confirmed_by", lambda right, self, voter, term: term == self.term),
        partial(test_timestamp_oracle.test_a_deposed_oracle_gives_no_time, voter=3),
    ),
    "a commit gets the time of a moment": (
        around(Commit, "_decide", lambda right, self, at_us, locks: right(self, at_us - 1, locks)),
        test_timestamp_oracle.test_a_commit_is_later_than_a_moment_of_a_clock_that_stands,
    ),
    "a commit takes the timestamp request under way": (
        around(OracleClient, "ask", joined_to_the_timestamp_under_way),
        test_timestamp_oracle.test_a_commit_takes_no_timestamp_request_that_left_before_its_intents,
    ),
    "a new leader begins no era": (
        always(Leaders, "_needs_era", False),
        partial(test_eras.test_no_child_commits_after_its_parent_has_gone, lose=elect),
    ),
    "a merge begins no era": (
        around(Leaders, "_needs_era", lambda right, self, heard, reply: reply.term != heard.tenure[0]),
        partial(test_eras.test_no_child_commits_after_its_parent_has_gone, lose=merge),
    ),
    "expired locks begin no era": (
        fixed(RowLocks, "losses", lambda self: 0),
        partial(test_eras.test_no_child_commits_after_its_parent_has_gone, lose=expire),
    ),
    "locks are good for any era": (
        always(Commit, "_may_have_lost_locks", False),
        partial(test_eras.test_no_child_commits_after_its_parent_has_gone, lose=test_eras.split_and_elect),
    ),
    "each oracle counts the eras anew": (
        around(TimestampOracle, "_new_era", lambda right, self: getattr(self, "_era", 0) + 1),
        test_eras.test_a_new_oracle_brings_no_old_era_back,
    ),
    "a leader reads in any era": (
        around(SeatReadServer, "_may_answer", lambda right, self, replica, *given: replica.may_grant),
        partial(test_eras.test_a_deposed_leader_answers_no_read_after_its_successors_commit, locked=C),
    ),
    "a leader locks in any era": (
        always(LockingStep, "_lacks_era", False),
        test_eras.test_a_deposed_leader_gives_no_lock_in_a_later_era,
    ),
    "a lock passes an unlogged intent": (
        always(RowGrant, "intends", False),
        test_eras.test_the_next_holder_of_a_parent_finds_a_child_that_has_its_time,
    ),
    "a timestamp request leaves beside the intents": (
        around(Commit, "_prepare", timestamp_taken_beside_the_intents),
        partial(
            test_unlogged_intents.test_a_commit_is_later_than_a_read_that_came_before_its_intent,
            step=steps.PREPARE,
        ),
    ),
    "rows get a later time than the timestamp request's": (
        around(step_entries, "_rows", lambda right, granted, at_us: right(granted, at_us + 1)),
        partial(test_unlogged_intents.test_rows_have_exactly_the_time_of_the_timestamp_request, fast=3),
    ),
    "a commit leaves its range's stamp behind": (
        around(proposer, "entry_of", without_the_commits_stamp),
        partial(test_unlogged_intents.test_rows_have_exactly_the_time_of_the_timestamp_request, fast=3),
    ),
    "a read voids an unlogged intent": (
        around(read_server, "_meets_unlogged", voided_by_the_read),
        test_unlogged_intents.test_a_read_ends_no_intent_that_a_doubled_intend_would_revive,
    ),
    "a leader that has stepped down answers in its era": (
        around(SeatReadServer, "_may_answer", answered_in_its_last_era),
        test_unlogged_intents.test_a_leader_that_has_stepped_down_answers_no_late_read_of_its_era,
    ),
    "an unlogged intent takes its range's stamp": (
        around(LockingStep, "_carry_out", stamped_by_the_range),
        test_unlogged_intents.test_a_doubled_intend_keeps_its_stamp,
    ),
    "any grant's intent will do": (
        always(GrantedStep, "has_lost", False),
        test_unlogged_intents.test_a_doubled_intend_revives_no_old_time,
    ),
    "a split drops unlogged intents": (
        around(RowLocks, "split_off", split_without_intents),
        test_unlogged_intents.test_a_split_passes_the_intents_on_and_the_commit_takes_a_new_time,
    ),
    "a second try keeps its time": (
        with_the_first_time,
        test_unlogged_intents.test_a_commit_that_has_lost_an_intent_in_a_merge_takes_a_new_time,
    ),
    "a commit needs no intents": (
        always(step_entries, "_has_intended", True),
        test_unlogged_intents.test_a_commit_that_has_lost_an_intent_in_a_merge_takes_a_new_time,
    ),
    "an intent ends with its entry in flight": (
        fixed(RowGrant, "is_writing", lambda self: False),
        test_unlogged_intents.test_a_deposed_leader_keeps_the_intents_of_an_entry_that_its_successor_commits,
    ),
    "intents leave before the anchor is locked": (
        always(Commit, "_holds_anchor", True),
        test_unlogged_intents.test_a_leader_that_takes_a_commit_for_dead_leaves_no_half_of_it,
    ),
    "any entry reaches a backup's moment": (
        fixed(RangeReplica, "reached_us", lambda self: self.applied_us),
        partial(
            test_unlogged_intents.test_no_commit_lands_before_a_moment_that_a_backup_has_copied, splits=False
        ),
    ),
    "a commit passes a backup's entry": (
        always(step_entries, "_is_closed", False),
        partial(
            test_unlogged_intents.test_no_commit_lands_before_a_moment_that_a_backup_has_copied, splits=False
        ),
    ),
    "a split forgets a backup's entry": (
        around(split_replicas, "start_from_parent", born_open),
        partial(
            test_unlogged_intents.test_no_commit_lands_before_a_moment_that_a_backup_has_copied, splits=True
        ),
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_schedules_find_mistakes(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_schedule(*CASES[name], monkeypatch)
