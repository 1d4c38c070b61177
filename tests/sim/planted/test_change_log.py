"""One mistake for each rule of the change scan. If this fails, the tests would miss a log that lacks a write."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

import pytest
from msgspec import structs
from tests.replication.kv import test_change_schedules as schedules
from tests.sim.planted.hunt import Mistake
from tests.sim.planted.open_cases import BANK, Case, always, around, fail_schedule, hunt_case

from ourodb.replication.kv.gateway.cleaner import Cleaner
from ourodb.replication.kv.gateway.leaders import Leaders
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.replica import change_server, logged_changes, stored_changes
from ourodb.replication.kv.replica.change_server import ChangeServer
from ourodb.replication.kv.replica.granted_step import GrantedStep
from ourodb.replication.kv.replica.read_server import SeatReadServer
from ourodb.replication.kv.replica.versions import Versions
from ourodb.replication.ranges.replica.pieces import RESOLVED, ROWS

pytestmark = pytest.mark.slow


def skipping(is_skipped: Callable[[int], bool]) -> Mistake:
    """The decoder passes over the mutations of some incarnations."""
    return around(
        logged_changes,
        "_page_of_mutation",
        lambda right, *given: b"" if is_skipped(given[-1].incarnation) else right(*given),
    )


def without_era(right: Any, self: SeatReadServer, replica: Any, question: Any, confirmed_term: int) -> bool:
    is_change_scan = hasattr(question.item, "after_us")
    return (is_change_scan and replica.leads) or right(self, replica, question, confirmed_term)


def from_any_start(right: Any, replica: Any, after_us: int) -> int:
    return right(replica, after_us) or replica._log.snapshot.index + 1


def with_dead_spans_of_its_end(right: Any, rows: Any, item: Any) -> Any:
    return right(rows, structs.replace(item, after_us=item.at_us))


PASSES_COMMITS = always(change_server, "_is_commit_under_way", False)
NO_FLOOR = always(change_server, "_raise_floor")
NO_ERA = always(step_requests, "may_store_ceiling", True)
SCHEDULES: dict[str, tuple[Mistake, Callable[..., None]]] = {
    "a scan passes unlogged intents": (
        PASSES_COMMITS,
        schedules.test_a_scan_waits_for_a_commit_that_has_its_time,
    ),
    "a scan passes logged intents": (
        PASSES_COMMITS,
        schedules.test_a_scan_that_a_resolution_wakes_has_that_entry,
    ),
    "a scan passes flushed intents": (
        always(ChangeServer, "_flushed_in_the_way"),
        partial(schedules.test_a_large_transaction_is_in_the_log, is_resolved=False),
    ),
    "a scan passes a proposed load": (
        always(change_server, "_is_entry_under_way", False),
        schedules.test_a_scan_waits_for_a_load_that_is_proposed,
    ),
    "a scan ends before an entry that is applied in part": (
        around(change_server, "_last_seen", lambda right, replica: replica.applied),
        schedules.test_a_scan_waits_for_an_entry_that_is_applied_in_part,
    ),
    "resolved blocks are skipped": (
        skipping(lambda kind: kind == RESOLVED),
        partial(schedules.test_a_large_transaction_is_in_the_log, is_resolved=True),
    ),
    "plain mutations are skipped": (
        skipping(lambda kind: kind not in (ROWS, RESOLVED)),
        schedules.test_intents_that_were_reloaded_from_disk_are_in_the_log,
    ),
    "a deposed leader answers": (
        around(SeatReadServer, "_may_answer", without_era),
        schedules.test_a_deposed_leader_answers_no_scan,
    ),
    "a log that begins too late counts": (
        around(change_server, "first_entry_after", from_any_start),
        partial(schedules.test_a_range_changes_between_two_scans, name="merge"),
    ),
    "a scan raises no floor": (
        NO_FLOOR,
        partial(schedules.test_a_late_load_is_in_the_next_segment, change="none"),
    ),
    "a load's grant outlasts its leader": (
        around(
            GrantedStep,
            "names_other_leader",
            lambda right, self: self.step.kind != steps.LOAD and right(self),
        ),
        partial(schedules.test_a_late_load_is_in_the_next_segment, change="handover"),
    ),
    "a ceiling has a slow leader's time": (
        NO_FLOOR,
        partial(schedules.test_a_ceiling_from_a_slow_clock_is_in_the_next_segment, has_new_leader=False),
    ),
    "a ceiling has a slow successor's time": (
        NO_ERA,
        partial(schedules.test_a_ceiling_from_a_slow_clock_is_in_the_next_segment, has_new_leader=True),
    ),
    "a ceiling begins no era": (NO_ERA, schedules.test_a_deposed_leader_hides_no_ceiling),
    "the oracle doesn't hear of a ceiling": (
        always(Leaders, "_must_tell_oracle", False),
        schedules.test_a_ceiling_from_a_fast_clock_is_no_later_than_its_rows,
    ),
    "a row scan jumps over its own deletions": (
        around(stored_changes, "_records", with_dead_spans_of_its_end),
        schedules.test_a_scan_of_the_rows_has_the_deletions_and_the_values_of_its_end,
    ),
    "a row scan ignores the purge": (
        always(Versions, "check_tombstones"),
        schedules.test_a_purged_tombstone_ends_the_log,
    ),
    "a cleared space looks live": (
        around(
            Cleaner,
            "_commit_states",
            lambda right, self, spaces, state, done: right(self, spaces, state or None, done),
        ),
        partial(schedules.test_a_cleared_space_leaves_the_restored_rows, end="abandoned"),
    ),
}


@pytest.mark.parametrize("name", SCHEDULES)
def test_schedules_find_mistakes(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    fail_schedule(*SCHEDULES[name], monkeypatch)


@pytest.mark.parametrize("telling", ["the log differs from a scan", "not of its moment"])
def test_both_judges_of_a_seed_find_a_scan_that_passes_commits(telling: str) -> None:
    hunt_case(Case(PASSES_COMMITS, telling, replace(BANK, segment_ms=20), first=1))
