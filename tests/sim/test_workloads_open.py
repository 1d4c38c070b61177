"""The workload of open transactions. If this fails, they break a promise, or their checker passes a wrong history."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.harness.variants import sampled

from ourodb.base import limits
from ourodb.replication.kv.gateway.transaction import Transaction
from ourodb.sim.__main__ import format_verdict, judged, main
from ourodb.sim.checkers.servers import Numbers, ServerLog, check_catalog_log, check_numbers
from ourodb.sim.checkers.transcripts import Hold, Look, Transcript, check_transcripts
from ourodb.sim.history import Outcome
from ourodb.sim.profiles import drawn
from ourodb.sim.run import Plan
from ourodb.sim.workloads.open_transactions import workload
from ourodb.sim.workloads.open_transactions.applications import APPLICATIONS
from ourodb.sim.workloads.open_transactions.operator import ACTS

KEY = b"k"
DONE, REFUSED, UNKNOWN = Outcome


@pytest.mark.parametrize(
    ("outcome", "look", "problem"),
    [
        (DONE, Look({KEY: b"v"}, 30, 31, 100), ""),
        (DONE, Look({KEY: None}, 15, 31, 99), ""),
        (DONE, Look({KEY: None}, 15, 31), ""),
        (UNKNOWN, Look({KEY: b"v"}, 30, 31, 5), ""),
        (UNKNOWN, Look({KEY: None}, 30, 31), ""),
        (DONE, Look({KEY: b"v"}, 15, 31, 99), "a read is not of its moment"),
        (DONE, Look({}, 15, 31, 100, (b"a", b"z")), "a read is not of its moment"),
        (DONE, Look({KEY: None}, 30, 31, 99), "a moment is before the known"),
        (DONE, Look({KEY: None}, 30, 31), "a read is stale"),
        (DONE, Look({KEY: None}, 30, 31, is_lock=True), "a lock is stale"),
        (REFUSED, Look({KEY: b"v"}, 30, 31), "a refused transaction has written"),
    ],
)
def test_a_read_is_judged_by_the_commit_before_it(outcome: Outcome, look: Look, problem: str) -> None:
    writer = Transcript(1, 1, [], [], {KEY: b"v"}, outcome, 10, 20, 100 if outcome is DONE else 0)
    found = check_transcripts([writer, Transcript(2, 1, [look])])
    assert [each[: len(problem)] for each in found] == ([problem] if problem else [])


@pytest.mark.parametrize(
    ("modes", "conflict"), [((0, 2), False), ((1, 1), False), ((3, 0), True), ((2, 1), True)]
)
def test_only_compatible_locks_may_overlap(modes: tuple[int, int], conflict: bool) -> None:
    holders = [Transcript(1, 1, [], [Hold(KEY, mode, 1, 5, None)], {}, DONE, 10, 20) for mode in modes]
    assert bool(check_transcripts(holders)) == conflict


def test_a_read_must_not_miss_a_later_seats_commit() -> None:
    writer = Transcript(1, 2, [], [], {KEY: b"v"}, DONE, 10, 20, 100)
    assert check_transcripts([writer, Transcript(2, 1, [Look({KEY: None}, 15, 31, 100)])])


@pytest.mark.parametrize(
    ("moment", "head", "is_wrong"), [(99, 0, False), (100, 1, False), (99, 1, True), (100, 0, True)]
)
def test_a_head_is_the_last_entry_up_to_its_moment(moment: int, head: int, is_wrong: bool) -> None:
    writer = Transcript(1, 1, outcome=DONE, at_us=100, entry=1)
    assert bool(check_catalog_log(ServerLog([(moment, head)]), [writer])) == is_wrong


@pytest.mark.parametrize(
    ("other", "problem"),
    [
        (Numbers(8, 8, 30, 40), ""),
        (Numbers(4, 4, 15, 40), ""),
        (Numbers(7, 8, 15, 40), "given twice"),
        (Numbers(4, 4, 30, 40), "a lower number"),
    ],
)
def test_numbers_differ_and_rise(other: Numbers, problem: str) -> None:
    found = check_numbers([Numbers(5, 7, 10, 20), other])
    assert [problem in each for each in found] == ([True] if problem else [])


@pytest.mark.slow
def test_without_faults_nothing_is_aborted_and_a_run_repeats(monkeypatch: pytest.MonkeyPatch) -> None:
    setting = workload.Setting(
        tuple(APPLICATIONS), skews=3, acts=("split",), cache_parts_max=32, nests_one_in=3
    )
    monkeypatch.setattr(workload, "draw_setting", lambda chance: setting)
    plan = Plan(1, "open", consistency="global", seconds=1, quiet_seconds=0)
    verdict = judged(plan)
    assert verdict.problems == []
    own_doing = ("cancelled", "after the snapshot", "isn't cleared")
    assert [error for error in verdict.errors if not any(text in error for text in own_doing)] == []
    assert judged(plan).trace == verdict.trace


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(1, 9), usual=[1, 2]))
def test_seeds(seed: int) -> None:
    check_seed(seed, "open")


def check_seed(seed: int, name: str) -> None:
    verdict = judged(drawn(seed, workloads=[name]))
    assert verdict.is_ok, "\n".join(format_verdict(verdict))


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(1, 9), usual=[3]))
def test_seeds_with_an_archiver(seed: int) -> None:
    check_seed(seed, "change-log")


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(1, 11), usual=[1]))
def test_seeds_with_full_lock_tables(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    flushes, on_room_made = [], Transaction._on_room_made
    monkeypatch.setattr(Transaction, "_on_room_made", lambda *given: flushes.append(on_room_made(*given)))
    monkeypatch.setattr(limits, "ROW_LOCKS_BYTES_MAX", 2 * limits.ROW_LOCK_BYTES)
    monkeypatch.setattr(limits, "FLUSHED_LOCKS_MIN", 1)
    setting = workload.Setting(
        tuple(APPLICATIONS), splits=3, acts=ACTS, stalls_one_in=50, late_one_in=100, flushes_one_in=5
    )
    monkeypatch.setattr(workload, "draw_setting", lambda chance: setting)
    verdict = judged(Plan(seed, "open", consistency="global", seconds=3, quiet_seconds=0))
    assert verdict.is_ok, "\n".join(format_verdict(verdict))
    assert flushes


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [5, 6, *(pytest.param(seed, marks=pytest.mark.soak) for seed in range(7, 40))]
)
def test_seeds_with_flushes(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    draw = workload.draw_setting
    monkeypatch.setattr(
        workload, "draw_setting", lambda chance: replace(draw(chance), flushes_one_in=1 + seed % 2)
    )
    test_seeds(seed)


@pytest.mark.slow
def test_a_replica_that_fetches_its_rows_keeps_no_old_ones_when_its_store_stalls(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """In this run the store loses the batch that deletes them."""
    draw = workload.draw_setting
    monkeypatch.setattr(
        workload,
        "draw_setting",
        lambda chance: replace(draw(chance), cache_parts_max=0, nests_one_in=0, flushes_one_in=0),
    )
    assert main(["--seed", "835435182211", "--workload", "open", "--consistency", "global"]) == 0


@pytest.mark.slow
def test_a_run_goes_on_if_a_paused_machine_is_taken_away() -> None:
    assert (
        main(["--seed", "531508521342", "--workload", "open", "--consistency", "global", "--pins", "0"]) == 0
    )
