"""One mistake for each rule of open transactions, which the workload ``open`` has to find, or else a schedule.

If this fails, the workload's clients no longer meet the situation that the rule is for, or a checker has gone blind.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

import msgspec
import pytest
from tests.replication.kv import (
    test_clock,
    test_commit,
    test_dead_spans,
    test_locks,
    test_lost_range,
    test_reads,
    test_seat,
)
from tests.sim.planted.hunt import Mistake
from tests.sim.planted.open_cases import (
    BANK,
    FAMILIES,
    HELD_TWICE,
    INDEX,
    LISTS,
    LOADED,
    MONEY,
    NAMES,
    OUT_OF_ORDER,
    SHARED,
    SPACES,
    STALE,
    Case,
    always,
    around,
    fail_schedule,
    hunt_case,
    setting_first,
    under,
    with_servers_that_survive,
)

from ourodb.base import limits
from ourodb.cluster.metadata import seat_rules
from ourodb.replication.kv.gateway import step_sender
from ourodb.replication.kv.gateway.clock import SeatClock
from ourodb.replication.kv.gateway.commit import Commit, CommitState
from ourodb.replication.kv.gateway.gateway import SeatGateway
from ourodb.replication.kv.gateway.leaders import Leaders
from ourodb.replication.kv.gateway.loading import Loader
from ourodb.replication.kv.gateway.oracle_client import OracleClient
from ourodb.replication.kv.gateway.read_requests import SeatRequest
from ourodb.replication.kv.gateway.records import Records
from ourodb.replication.kv.gateway.seat import Candidate
from ourodb.replication.kv.gateway.session_writes import SessionWrites
from ourodb.replication.kv.gateway.spaces import Spaces
from ourodb.replication.kv.gateway.transaction import Transaction
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import IF_ABSENT, IF_PRESENT
from ourodb.replication.kv.messages.read_messages import DONE, ReadReply
from ourodb.replication.kv.replica import lock_taker, read_server, step_entries
from ourodb.replication.kv.replica.granted_step import GrantedStep
from ourodb.replication.kv.replica.leader_step import LeaderStep
from ourodb.replication.kv.replica.lock_server import LockServer
from ourodb.replication.kv.replica.lock_taker import LockTaker
from ourodb.replication.kv.replica.read_server import SeatReadServer
from ourodb.replication.kv.replica.timestamp_oracle import TimestampOracle
from ourodb.replication.kv.replica.versions import Versions
from ourodb.replication.messages import NotKept
from ourodb.replication.ranges.replica import row_locks
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_locks import RowLocks
from ourodb.sim import run
from ourodb.sim.workloads.open_transactions import servers, workload
from ourodb.sim.workloads.open_transactions.workload import Setting
from ourodb.storage.purge import dead_spans
from ourodb.storage.write.apply import TableUse

pytestmark = pytest.mark.slow

CYCLE = "before themselves"
LEFTOVERS = "intents and"
STUCK = "doesn't get anywhere"


def unheard(step: int) -> Mistake:
    """The clock doesn't hear the times in the replies to a step."""

    def heard(right: Any, self: Leaders, kind: int, trips: int, done: Any, outcome: Any) -> None:
        if kind == step:
            outcome.at_us = 0
        right(self, kind, trips, done, outcome)

    return around(Leaders, "_on_reply", heard)


def read_at_once_if_optional(
    right: Any, self: SeatReadServer, replica: Any, question: Any, *given: Any
) -> None:
    is_optional = getattr(question.item, "is_optional", False)
    (SeatReadServer._read_rows if is_optional else right)(self, replica, question, *given)


def asked_at_a_follower(right: Any, self: SeatRequest) -> None:
    if self._is_read:
        self._position, self._acknowledged = (1, 1), 0
        self._ask(self._client.peers.me)
    else:
        right(self)


def intents_only_for_writes(right: Any, granted: GrantedStep) -> Any:
    values = dict(zip(granted.step.positions, granted.step.request.values, strict=True))
    return [each for each in right(granted) if values[each.position] != steps.LOCKED]


def forgotten_at_once(right: Any, self: Commit, *given: Any) -> None:
    self._commits.records.forget(self._anchor, self._handle.id)
    right(self, *given)


def told_without_asking(right: Any, self: Commit, reply: steps.Reply) -> None:
    if reply.status == steps.AGAIN:
        self._enter(CommitState.RECOVERING)
        self._on_status_reply(steps.Reply(steps.LOST), steps.Reply(steps.DONE))
    else:
        right(self, reply)


def left_to_the_cleaner(right: Any, self: Loader, states: Any, at_us: int) -> None:
    self.end()
    right(self, states, at_us)


def loaded_without_a_grant(right: Any, self: LockServer, replica: Any, request: Any, answer: Any) -> None:
    if request.step == steps.LOAD:
        own = steps.id_of(steps.seat_of(request.transaction), 1 << 60)
        request = msgspec.structs.replace(request, transaction=own, request_number=0, grants=[])
    right(self, replica, request, answer)


def claimed_without_a_lock(
    right: Any, self: Transaction, keys: Any, mode: int, flags: int, *given: Any
) -> None:
    right(self, keys, mode, IF_ABSENT | IF_PRESENT if flags & IF_ABSENT else flags, *given)


def fenced_once(right: Any, self: SeatGateway, fenced_since: dict[int, int]) -> Any:
    is_first = not vars(self).get("has_asked")
    vars(self)["has_asked"] = True
    return right(self, fenced_since) if is_first else []


def answered_to_any_seat(patch: pytest.MonkeyPatch) -> None:
    """The timestamp oracle checks the seat once more."""
    always(SeatReadServer, "_is_deposed", False)(patch)
    around(TimestampOracle, "_issue", lambda right, self, seat, *given: right(self, 1 << 60, *given))(patch)


def refused_without_history(right: Any, self: Versions, wall_us: int, is_strict: bool) -> None:
    if self._at_us < self._replica.past_since_us:
        raise NotKept


def blocked_by_waiters(right: Any, self: row_locks.RowLocks, grant: Any, position: bytes, modes: int) -> Any:
    first = next(iter(self._queues.get(position, ())), grant)
    return right(self, grant, position, modes) if first is grant else (first.transaction, 0)


def prepared_after_all_intents(right: Any, self: LockTaker, wait: Any) -> bool:
    positions, intents = self._granted.step.positions, self._granted.intents
    pending = [at for at, position in enumerate(positions) if position in intents.by_position]
    return not any(wait.must_wait(at, 0b1111) for at in pending) and right(self, wait)


def with_slow_commits(patch: pytest.MonkeyPatch) -> None:
    """The deciding entry, its answer, and the resolving of intents each come late."""
    send = Leaders.send

    def later(self: Leaders, item: Any, done: Any) -> None:
        if item.step in (steps.COMMIT, steps.RESOLVE):
            self.after(5, partial(send, self, item, lambda reply: self.after(15, partial(done, reply))))
        else:
            send(self, item, done)

    patch.setattr(Leaders, "send", later)


def with_an_eager_cleaner(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(limits, "CLEANER_TICK_MS", 5)
    patch.setattr(limits, "CLEANER_ABANDONED_MS", 0)


def with_a_short_sweep(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(workload, "SWEEP_SECONDS", 3)


def with_large_commits(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 1)
    patch.setattr(limits, "DECIDING_PIECES_MAX", 1)


def with_lost_messages(patch: pytest.MonkeyPatch) -> None:
    """Clients that queue for a row then need long to finish."""
    patch.setattr(servers, "LATE_MS", (2_600,))
    patch.setattr(run, "FINISH_SECONDS_MAX", 120)


def with_dead_spans(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(limits, "DEAD_SPAN_KEYS", 1)
    patch.setattr(limits, "DEAD_KEYS_PER_ROW", 0)


def probed_past_values(right: Any, pairs: Any, most: int) -> Any:
    return right((pair for pair in pairs if right(iter([pair]), 1)[0]), most)


def forget_deletions_at_once(right: Any, span: Any, key: bytes, at_us: int) -> None:
    right(span, key, 0)


def late(setting: Setting, one_in: int = 4) -> Setting:
    return replace(setting, late_one_in=one_in)


CASES = {
    # The clock
    "a commit doesn't carry the clock": Case(
        around(
            OracleClient,
            "_make_request",
            lambda right, *given: msgspec.structs.replace(right(*given), heard_us=0),
        ),
        STALE,
        BANK,
        side_effects=MONEY,
    ),
    "the clock hears nothing": Case(
        always(SeatClock, "hear"), STALE, BANK, side_effects=(MONEY, OUT_OF_ORDER)
    ),
    "the clock doesn't hear intents": Case(
        unheard(steps.PREPARE), STALE, NAMES, with_slow_commits, side_effects=INDEX, first=4
    ),
    # Reads
    "a get ignores unlogged intents": Case(always(RowLocks, "hides", False), STALE, LISTS, with_slow_commits),
    "a scan ignores unlogged intents": Case(
        around(
            read_server,
            "_meets_unlogged",
            lambda right, table, item: hasattr(item, "positions") and right(table, item),
        ),
        STALE,
        replace(BANK, splits=0),
        with_slow_commits,
    ),
    "neighbours pass intents": Case(
        around(SeatReadServer, "_read", read_at_once_if_optional),
        STALE,
        replace(LISTS, neighbours_one_in=1),
        with_slow_commits,
    ),
    "a follower answers": Case(
        around(SeatRequest, "start", asked_at_a_follower), STALE, BANK, side_effects=(MONEY, STUCK)
    ),
    "a read ignores intents": Case(
        always(SeatReadServer, "_hidden_span"), STALE, late(BANK), side_effects=MONEY, seconds=1
    ),
    "a read ignores the past": Case(always(Versions, "_is_newer", False), INDEX, NAMES, side_effects=STALE),
    # Seats
    "a seat outlasts a commit that is left": Case(
        setting_first(SessionWrites, "close", _may_commit=False),
        "after its client had left",
        replace(late(LISTS), leaves_one_in=3),
        with_servers_that_survive,
        seconds=1,
    ),
    "a seat gets a second gateway": Case(
        around(Candidate, "_has_won", lambda right, self: self._seat.node == self._peers.me),
        (*STALE, *SHARED, STUCK, "records", "had left"),
        replace(late(LISTS), leaves_one_in=10),
        seconds=1,
    ),
    # Locks
    "a deletion ignores KEY SHARE": Case(
        lambda patch: patch.setattr(lock_taker, "CONFLICTS", (0, 0b1100, 0b1110, 0b1110)),
        "an orphan",
        FAMILIES,
        side_effects=HELD_TWICE,
    ),
    "a claim keeps no lock": Case(
        around(Transaction, "lock", claimed_without_a_lock),
        "a unique value",
        NAMES,
        side_effects=(HELD_TWICE, INDEX),
        first=1,
    ),
    "a lost lock is taken again": Case(
        always(GrantedStep, "has_lost", False), SHARED, under(BANK, "depose"), seconds=1, first=8
    ),
    "an ended transaction keeps its locks": Case(
        always(LockServer, "is_alive", True), STUCK, under(BANK, "resign"), seconds=1
    ),
    "a savepoint undoes nothing": Case(
        around(Transaction, "unlock", lambda right, self, savepoint: right(self, savepoint and 1 << 32)),
        STUCK,
        BANK,
        seconds=1,
    ),
    "a savepoint undoes all": Case(
        around(Transaction, "unlock", lambda right, self, savepoint: right(self, min(savepoint, 1))),
        SHARED,
        BANK,
        seconds=1,
    ),
    "a lock ignores intents": Case(always(row_locks.RowLocks, "_blocking_intent"), (*STALE, *SHARED), BANK),
    "a shared lock ignores written intents": Case(
        always(row_locks, "writes", False), "a lock is stale", FAMILIES, with_slow_commits, seconds=1
    ),
    # Commits
    "a record goes before it is heard": Case(
        around(Commit, "_decide", forgotten_at_once),
        "refused",
        late(LISTS, 20),
        with_lost_messages,
        8,
        first=9,
    ),
    "silence counts as an abort": Case(
        around(Commit, "_on_commit_reply", told_without_asking),
        "refused",
        late(LISTS, 20),
        with_lost_messages,
        8,
        side_effects=LEFTOVERS,
        first=14,
    ),
    "a large commit's intents hide nothing": Case(
        always(SeatReadServer, "_hidden_span"),
        STALE,
        replace(BANK, splits=0),
        with_large_commits,
        side_effects=MONEY,
    ),
    "records stay": Case(always(Records, "forget"), "records", BANK, with_a_short_sweep),
    # Dead spans
    **{
        name: Case(mistake, (INDEX, *STALE), NAMES, with_dead_spans, 1)
        for name, mistake in {
            "a probe passes values": around(dead_spans, "skip_tombstones", probed_past_values),
            "a dead span outlasts a write": always(dead_spans.DeadSpans, "note_written"),
            "a span hides a deletion from earlier snapshots": around(
                dead_spans.DeadSpan, "note_tombstone", forget_deletions_at_once
            ),
            "a span is dead at any moment": always(dead_spans.DeadSpan, "is_dead_at", True),
        }.items()
    },
    # Spaces
    "an old moment reads a new space": Case(always(Spaces, "check_moment"), LOADED, SPACES),
    "the cleaner takes a live space": Case(
        around(Loader, "committed", left_to_the_cleaner), LOADED, SPACES, with_an_eager_cleaner
    ),
    "an abandoned space stays": Case(
        around(Loader, "end", lambda right, self: self.building.clear()), "isn't cleared", SPACES
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_seeds_find_mistakes(name: str) -> None:
    hunt_case(CASES[name])


TOO_RARE_FOR_SEEDS: dict[str, tuple[Mistake, Callable[..., None]]] = {
    "the clock doesn't hear loads": (unheard(steps.LOAD), test_clock.test_a_commit_is_later_than_its_loads),
    "a moment isn't confirmed": (
        around(
            OracleClient,
            "ask",
            lambda right, self, flags, done, *invalidation: (
                right(self, flags, done, *invalidation) if flags else done(ReadReply(DONE))
            ),
        ),
        test_clock.test_a_deposed_seat_gives_no_moment,
    ),
    "a replica answers an old seat": (answered_to_any_seat, test_clock.test_a_deposed_seat_gives_no_moment),
    "a leader serves an old seat": (
        always(LeaderStep, "is_deposed", False),
        test_clock.test_a_deposed_seat_gets_no_lock,
    ),
    "a value without a lock isn't confirmed": (
        always(LockTaker, "needs_confirmation", False),
        test_locks.test_a_leader_without_a_majority_calls_no_row_missing,
    ),
    "a late request counts": (
        always(GrantedStep, "is_late", False),
        test_locks.test_a_late_unlock_leaves_later_locks,
    ),
    "a lock counts in any term": (
        always(GrantedStep, "names_other_leader", False),
        test_locks.test_a_lock_that_outlasts_its_request_holds_nothing_in_a_later_term,
    ),
    "only written keys get intents": (
        around(step_entries, "prepare_entry", intents_only_for_writes),
        test_commit.test_a_lock_beside_a_logged_intent_stays_held_in_its_mode_under_the_next_leader,
    ),
    "a deposed leader's lock is believed": (
        always(Leaders, "_is_stale", False),
        test_clock.test_a_lock_of_a_deposed_leader_is_asked_for_again,
    ),
    "a late piece is written": (
        around(LockServer, "serve", loaded_without_a_grant),
        test_commit.test_a_late_piece_of_a_load_is_refused,
    ),
    "a lock counts in any range": (
        around(
            GrantedStep,
            "names_other_leader",
            lambda right, self: right(self) and self.step.request.term != self.table.term,
        ),
        test_locks.test_a_cancelled_lock_holds_nothing_in_a_merged_range,
    ),
    "a lock waits for waiters": (
        around(row_locks.RowLocks, "blocker", blocked_by_waiters),
        test_locks.test_an_upgrade_passes_the_waiters_and_a_savepoint_undoes_it,
    ),
    "no commit yields": (
        always(step_sender, "is_stuck", False),
        test_commit.test_of_two_commits_that_wait_for_each_other_the_younger_aborts,
    ),
    "a commit waits for intents on its own locks": (
        around(LockTaker, "lock_for_writes", prepared_after_all_intents),
        test_commit.test_a_commit_passes_the_intent_of_another_that_shares_its_lock,
    ),
    "a commit that was given up is tried again": (
        always(SessionWrites, "give_up_commit"),
        partial(
            test_lost_range.test_rows_that_are_missing_after_a_client_gave_up_never_come, step=steps.INTEND
        ),
    ),
    "the fence misses a merge": (
        around(SeatGateway, "_unfenced_ranges", fenced_once),
        test_clock.test_the_fence_follows_a_range_that_merges_into_a_fenced_one,
    ),
    "compaction forgets the fence": (
        always(RangeReplica, "_keeps_epochs", False),
        test_clock.test_the_fence_outlasts_a_compaction_and_a_restart_with_an_older_view,
    ),
    "only one replica is asked for history": (
        always(SeatRequest, "_remaining_replicas", []),
        test_reads.test_replicas_without_the_history_give_only_unchanged_rows,
    ),
    "unchanged rows need history": (
        around(Versions, "check_tombstones", refused_without_history),
        test_reads.test_replicas_without_the_history_give_only_unchanged_rows,
    ),
    "a dead span outlasts a fetch": (
        always(TableUse, "note_written"),
        test_dead_spans.test_a_span_lists_a_fetched_row,
    ),
    "a late deletion takes a row off its span's list": (
        around(
            dead_spans.DeadSpans,
            "note_merged_tombstone",
            lambda right, spans, key: spans.note_deleted([key], 1),
        ),
        test_dead_spans.test_a_late_deletion_hides_no_row,
    ),
    "a dead span outlasts a lost batch": (
        always(dead_spans.DeadSpans, "note_lost_batch"),
        test_dead_spans.test_a_lost_batch_ends_the_spans_of_its_tombstones,
    ),
    "a seat outlasts a forced range": (
        around(seat_rules, "followed", lambda right, view: view),
        test_seat.test_the_log_ends_and_refuses_seats,
    ),
    "a seat outlasts a range's snapshots": (
        always(SeatRequest, "_has_gone_back", False),
        test_clock.test_a_seat_ends_when_all_replicas_of_a_range_go_back,
    ),
    "a seat outlasts a restore": (
        lambda patch: patch.setattr(seat_rules, "ended", lambda view, above=0: view),
        partial(test_seat.test_no_seat_exists_during_a_restore_and_the_next_is_above_the_backups, False),
    ),
}


@pytest.mark.parametrize("name", TOO_RARE_FOR_SEEDS)
def test_schedules_find_mistakes(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_schedule(*TOO_RARE_FOR_SEEDS[name], monkeypatch)
