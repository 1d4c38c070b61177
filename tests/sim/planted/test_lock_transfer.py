"""One mistake for each rule of row locks that travel, which the workload ``open`` has to find, or else a schedule.

If this fails, the simulator's transfers and merges no longer meet held locks, or a checker has gone blind.
"""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from dataclasses import replace
from typing import Any

import pytest
from tests.replication.kv import test_lock_transfer as schedules
from tests.sim.planted.hunt import Mistake
from tests.sim.planted.open_cases import (
    BANK,
    SHARED,
    STALE,
    Case,
    always,
    around,
    fail_schedule,
    hunt_case,
    setting_first,
)

from ourodb.replication.kv.messages.protocol import KEY_SHARE
from ourodb.replication.ranges.replica import lock_transfer
from ourodb.replication.ranges.replica.lifecycle import Lifecycle
from ourodb.replication.ranges.replica.lock_copy import LockCopy
from ourodb.replication.ranges.replica.lock_transfer import LockTransfer
from ourodb.replication.ranges.replica.proposer import Proposer
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_locks import RowGrant, RowLocks
from ourodb.replication.ranges.replica.seals import Seals

pytestmark = pytest.mark.slow

LOST = "has lost a lock"
TRANSFERS = replace(BANK, acts=("transfer",), splits=2, races_clocks=False, keeps_locks=True)
MERGES = replace(TRANSFERS, acts=("merge",), splits=5)


def in_the_weakest_mode(right: Any, *given: Any) -> Any:
    return [
        ([(lock[0], KEY_SHARE, *lock[2:]) for lock in locks], positions) for locks, positions in right(*given)
    ]


def without_request_numbers(right: Any, *given: Any) -> Any:
    return [(*grant[:3], 0, grant[4]) for grant in right(*given)]


def without_the_changes(right: Any, self: LockTransfer) -> None:
    self._table.changed = {}
    right(self)


def absorbed_without_blocking(right: Any, self: RowLocks, other: RowLocks, border: bytes) -> None:
    right(self, other, border)
    self._locks.update({position: [] for position in other.positions()})


def kept_by_followers(right: Any, self: RangeReplica, term: int) -> None:
    if self.leads:
        right(self, term)


def adopted_unannounced(right: Any, self: RangeReplica, term: int) -> None:
    self.context = replace(self.context, on_locks_adopted=lambda table: None)
    right(self, term)


def kept_through_a_halt(right: Any, self: Lifecycle, *given: Any) -> None:
    kept = copy(self._machine.lock_copy)
    right(self, *given)
    self._machine.lock_copy = kept


def deaf_to_the_cancellation(right: Any, self: LockCopy, *given: Any) -> None:
    if not self._is_complete:
        right(self, *given)


def proposed_while_frozen(right: Any, self: Proposer, *given: Any) -> None:
    term, self.frozen_term = self.frozen_term, 0
    right(self, *given)
    self.frozen_term = term


CASES = {
    "the successor starts without locks": Case(always(RangeReplica, "_adopt_locks"), LOST, TRANSFERS),
    "locks that change during the copy stay behind": Case(
        around(LockTransfer, "_await_entries", without_the_changes), LOST, TRANSFERS, first=2
    ),
    "locks arrive in the weakest mode": Case(
        around(lock_transfer, "take_runs", in_the_weakest_mode), SHARED, TRANSFERS, side_effects=STALE
    ),
    "a merge drops the locks": Case(always(RowLocks, "absorb"), LOST, MERGES),
    "a merge forgets the grants' names": Case(always(RowGrant, "had_name", False), LOST, MERGES),
    "merged locks block nobody": Case(
        around(RowLocks, "absorb", absorbed_without_blocking), SHARED, MERGES, side_effects=STALE, first=1
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_seeds_find_mistakes(name: str) -> None:
    hunt_case(CASES[name]._replace(seconds=1.5))


TOO_RARE_FOR_SEEDS: dict[str, tuple[Mistake, Callable[..., None]]] = {
    "a copy outlasts the next term": (
        around(RangeReplica, "_adopt_locks", kept_by_followers),
        schedules.test_a_copy_serves_only_the_next_leader,
    ),
    "a copy outlasts a failed transfer": (
        around(LockCopy, "add", deaf_to_the_cancellation),
        schedules.test_a_failed_transfer_keeps_the_locks_and_voids_their_copy,
    ),
    "a copy outlasts a fetch": (
        around(Lifecycle, "_halt", kept_through_a_halt),
        schedules.test_a_replica_that_has_fetched_its_rows_forgets_its_copy,
    ),
    "a leader doesn't freeze": (
        always(LockTransfer, "_set_frozen"),
        schedules.test_a_leader_gives_no_lock_until_its_copy_is_void_at_a_majority,
    ),
    "a leader thaws before the copy is void": (
        setting_first(LockTransfer, "_thaw", _index=0),
        schedules.test_a_leader_gives_no_lock_until_its_copy_is_void_at_a_majority,
    ),
    "a frozen leader voids a grant": (
        around(Proposer, "propose", proposed_while_frozen),
        schedules.test_a_frozen_leader_declares_no_transaction_aborted,
    ),
    "a leader freezes for a silent successor": (
        always(LockTransfer, "_has_arrived", True),
        schedules.test_a_node_that_stops_passes_over_a_silent_successor,
    ),
    "request numbers stay behind": (
        around(lock_transfer, "take_grants", without_request_numbers),
        schedules.test_a_late_unlock_frees_nothing_at_the_next_leader,
    ),
    "adopted locks get no lease": (
        around(RangeReplica, "_adopt_locks", adopted_unannounced),
        schedules.test_a_successor_that_has_not_heard_the_gateway_keeps_its_locks_for_a_lease,
    ),
    "a merge goes on without its locks": (
        always(Seals, "_keeps_locks", True),
        schedules.test_a_merge_that_would_lose_locks_is_cancelled,
    ),
    "a former name counts on both sides": (
        around(RowGrant, "names_within", lambda right, self, start, end: right(self, b"", None)),
        schedules.test_a_name_from_before_a_merge_counts_only_on_its_side,
    ),
}


@pytest.mark.parametrize("name", TOO_RARE_FOR_SEEDS)
def test_schedules_find_mistakes(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_schedule(*TOO_RARE_FOR_SEEDS[name], monkeypatch)
