"""Mistakes in flushed intents. If this fails, the tests would miss a large transaction that isn't isolated."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

import pytest
from tests.replication.kv import test_flushes as schedules
from tests.replication.kv import test_intent_blocks as blocks
from tests.replication.kv import test_lock_room as room
from tests.sim.planted.hunt import Mistake, hunt
from tests.sim.planted.open_cases import BANK, PLAN, SHARED, STALE, always, around, fail_schedule, prepared

from ourodb.backup.taking import copies
from ourodb.base import limits
from ourodb.replication.kv.gateway import written_spans
from ourodb.replication.kv.gateway.flushes import Flushes
from ourodb.replication.kv.gateway.transaction import Transaction
from ourodb.replication.kv.messages.protocol import NO_KEY_UPDATE
from ourodb.replication.kv.replica import flushed_locks, flushing, read_server, step_entries
from ourodb.replication.kv.replica.flushed_locks import FlushedLocks
from ourodb.replication.kv.replica.granted_step import GrantedStep
from ourodb.replication.kv.replica.intent_resolver import IntentResolver
from ourodb.replication.kv.replica.lock_room import LockRoom
from ourodb.replication.kv.replica.lock_taker import LockTaker
from ourodb.replication.kv.replica.lock_wait import LockWait
from ourodb.replication.ranges.replica import flushed_intents, pieces, row_intents, snapshot_source
from ourodb.replication.ranges.replica.flushed_intents import FlushedIntents, IntentReader
from ourodb.replication.ranges.replica.intent_blocks import LAST, Block, Layer
from ourodb.storage.engine.families import LOG

pytestmark = pytest.mark.slow

FLUSHING = prepared(replace(BANK, flushes_one_in=1), lambda patch: None)
CASES: dict[str, Mistake] = {
    "reads pass flushed intents": always(read_server, "intents_met", []),
    "locks pass flushed intents": always(FlushedLocks, "blocker"),
}


@pytest.mark.parametrize("name", CASES)
def test_seeds_find_mistakes(name: str) -> None:
    hunt(CASES[name], (*STALE, *SHARED), "open", circumstances=FLUSHING, seconds=0.5, **PLAN)


def test_seeds_find_a_span_that_leaves_its_last_key_cached() -> None:
    mistake = around(
        written_spans, "_span_from", lambda right, first, last: (first, max(last, first + b"\0"))
    )
    cached = prepared(replace(BANK, flushes_one_in=1, cache_parts_max=32), with_one_span)
    hunt(mistake, STALE, "open", circumstances=cached, side_effects=SHARED, seconds=0.5, **PLAN)


def with_one_span(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(limits, "INVALIDATION_SPANS_MAX", 1)


def shared_with_later_askers(right: Any, self: IntentResolver, askers: Any, outcome: Any) -> None:
    name = askers[0][1].name
    later, self._next_askers[name] = self._next_askers[name], []
    right(self, askers + later, outcome)


TOO_RARE_FOR_SEEDS: dict[str, tuple[Mistake, Callable[..., None]]] = {
    "a status serves later reads": (
        around(IntentResolver, "_on_reply", shared_with_later_askers),
        schedules.test_a_read_does_not_share_an_earlier_question,
    ),
    "any flush excuses a lost lock": (
        always(GrantedStep, "_has_flushed", True),
        schedules.test_an_earlier_flush_does_not_excuse_a_lost_upgrade,
    ),
    "a rollback takes later locks": (
        around(step_entries, "make_rollback", lambda right, *given: right(*given[:-1], 1 << 60)),
        schedules.test_a_late_rollback_spares_later_locks,
    ),
    "a fetch leaves the intents behind": (
        always(snapshot_source, "read_flushed", []),
        partial(schedules.test_flushed_intents_outlast, name="move"),
    ),
    "a merge leaves them behind": (
        always(row_intents, "names_in", []),
        partial(schedules.test_flushed_intents_outlast, name="merge"),
    ),
    "a backup passes them": (
        always(copies, "_flushed_before", []),
        schedules.test_a_backup_passes_an_open_transaction_and_waits_for_a_committed_one,
    ),
}


@pytest.mark.parametrize("name", TOO_RARE_FOR_SEEDS)
def test_schedules_find_mistakes(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_schedule(*TOO_RARE_FOR_SEEDS[name], monkeypatch)


def with_the_first_intent(right: Any, *given: Any) -> tuple[list[bytes], list[bytes | None]]:
    keys, intents = right(*given)
    return keys, intents[:1] * len(keys)


def without_the_last_locks(right: Any, self: Transaction, keys: list[bytes], *given: Any) -> None:
    if keys:
        self._modes.clear()
    right(self, keys, *given)


def by_the_stored_keys(
    right: Any, store: Any, flushed: FlushedIntents, start: bytes, end: bytes | None
) -> bool:
    prefix = flushed.values.prefix
    return any(store.scan(LOG, prefix + start, prefix + (end or LAST)))


IN_BLOCKS: dict[str, tuple[Mistake, Callable[..., None]]] = {
    "a deletion takes a shared block along": (
        around(
            Layer,
            "isolate",
            lambda _, self, store, start, end: (self.prefix + start, self.prefix + (end or LAST)),
        ),
        partial(blocks.test_one_half_of_a_split_block_moves_away, leaving=blocks.RIGHT),
    ),
    "a range resolves all of a shared block": (
        around(Block, "within", lambda right, self, start, end: self),
        blocks.test_one_half_of_a_split_block_is_resolved,
    ),
    "a range knows only the blocks that end in it": (
        around(flushed_intents, "may_have_any", by_the_stored_keys),
        blocks.test_a_range_within_a_block_finds_its_keys_after_a_restart,
    ),
    "an entry from before a split changes both halves": (
        around(pieces, "_block_within", lambda right, mutation, has: [mutation]),
        blocks.test_an_entry_from_before_a_split_is_applied_only_to_its_own_half,
    ),
    "a retry is stored beside its first copy": (
        around(Layer, "put", lambda right, self, store, block: self._replace(store, [], [block])),
        blocks.test_a_retry_that_is_cut_differently_replaces_its_first_copy,
    ),
    "a commit passes a committed block": (
        always(FlushedLocks, "_candidates", []),
        partial(blocks.test_a_write_resolves_a_committed_block_first, is_flushed=False),
    ),
    "a block passes a committed block": (
        always(LockWait, "are_all_free", True),
        partial(blocks.test_a_write_resolves_a_committed_block_first, is_flushed=True),
    ),
    "a block's keys are free until it is applied": (
        always(LockTaker, "lock_for_block", True),
        partial(blocks.test_the_keys_of_a_block_are_held_until_it_is_applied, tested_together=1),
    ),
    "any own lock spares a block its test": (
        always(IntentReader, "holds_all", True),
        partial(blocks.test_a_block_waits_for_a_holder_that_its_own_locks_have_let_in, locked=blocks.ROWS),
    ),
    "a block of locks has one savepoint": (
        around(flushing, "_with_locks", with_the_first_intent),
        blocks.test_each_lock_in_a_block_keeps_its_savepoint_and_its_mode,
    ),
    "no last flush of locks precedes the values": (
        around(Transaction, "flush", without_the_last_locks),
        blocks.test_a_block_does_not_overwrite_a_row_whose_lock_was_lost,
    ),
    "single values go with the locks": (
        around(
            FlushedIntents, "note_singles", lambda right, self, first, has_values: right(self, first, False)
        ),
        partial(blocks.test_single_values_commit_beside_blocks, upheaval="split"),
    ),
    "a follower waits for the resolution of locks": (
        around(
            FlushedIntents,
            "_after_single_locks",
            lambda _, self, *given: self.first_single_in(*given) or LAST,
        ),
        blocks.test_a_restarted_follower_deletes_single_locks_by_itself,
    ),
    "a lookup stops at the first layer": (
        around(IntentReader, "intents_at", lambda right, *given: right(*given)[:1]),
        blocks.test_a_key_has_the_locks_of_both_layers,
    ),
    "a value without a lock lets foreign keys pass": (
        always(flushed_locks, "mode_of_write", NO_KEY_UPDATE),
        blocks.test_a_block_holds_only_its_own_keys,
    ),
}


@pytest.mark.parametrize("name", IN_BLOCKS)
def test_schedules_find_mistakes_in_blocks(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_schedule(*IN_BLOCKS[name], monkeypatch)


def noted_only_if_flushed(right: Any, self: Transaction, flushes: Flushes, kept: set[bytes]) -> None:
    staying = [taken for taken in self._taken if taken[2] in kept]
    self._taken = [taken for taken in self._taken if taken[2] not in kept]
    right(self, flushes, kept)
    self._taken += staying


FOR_ROOM: dict[str, tuple[Mistake, Callable[..., None]]] = {
    "a full leader grants every lock": (
        always(LockRoom, "refuses", False),
        partial(room.test_workers_lock_ten_times_the_room_without_a_notice, how={}),
    ),
    "the last request's locks are flushed too": (
        always(Transaction, "_revocable_keys", set()),
        room.test_the_last_locks_can_be_given_back_after_a_flush,
    ),
    "only flushed locks have their savepoints noted": (
        around(Transaction, "_hand_over_savepoints", noted_only_if_flushed),
        room.test_a_kept_key_keeps_the_savepoint_of_its_first_lock,
    ),
    "a step looks for flushed locks only once": (
        around(
            FlushedLocks,
            "_candidates",
            lambda right, self: right(self) if self._applied < 0 else self._within,
        ),
        room.test_a_large_lock_meets_locks_that_are_flushed_while_it_waits,
    ),
    "a rollback overtakes the flush": (
        around(Flushes, "after_flush", lambda right, self, send: send()),
        partial(room.test_a_rollback_during_a_flush_frees_the_locks_of_its_savepoints, savepoint=1),
    ),
}


@pytest.mark.parametrize("name", FOR_ROOM)
def test_schedules_find_mistakes_in_making_room(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    room.shrink(monkeypatch)
    fail_schedule(*FOR_ROOM[name], monkeypatch)
