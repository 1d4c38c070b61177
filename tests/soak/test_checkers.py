"""If these fail, a run of hours may pass although it has lost rows or leaks."""

from __future__ import annotations

from xml.etree import ElementTree as ET

import pytest
from tests.soak import samples, verdict
from tests.soak.model import LATE_S, Bank, Ledger
from tests.soak.plot import plot


def ledger_of(*writes, late_s=0, ttl_s=0):
    """Of one row; each write is (second, checksum, whether it was acknowledged)."""
    ledger = Ledger(late_s)
    for at_s, checksum, is_acknowledged in writes:
        ledger.write(1, {0: checksum}, at_s, at_s, is_acknowledged=is_acknowledged, ttl_s=ttl_s)
    return ledger


def judged(ledger, checksum, at_s=1000):
    found = {} if checksum is None else {1: {0: checksum}}
    return "".join(ledger.problems_of_all(found, at_s, at_s)).partition(":")[0]


def test_a_lost_write_is_found():
    ledger = ledger_of((0, 7, True), (1, 8, True))
    assert [judged(ledger, found) for found in (8, 7, None)] == ["", "a lost write", "a lost write"]


def test_a_resurrected_row_is_found():
    ledger = ledger_of((0, 7, True), (1, None, True))
    assert [judged(ledger, found) for found in (None, 7)] == ["", "a resurrected row"]
    assert judged(Ledger(), 7) == "a resurrected row"


def test_a_row_lives_as_long_as_its_ttl():
    ledger = ledger_of((0, 7, True), ttl_s=60)
    assert [judged(ledger, 7, at_s) for at_s in (50, 60, 70)] == ["", "", "a resurrected row"]
    assert [judged(ledger, None, at_s) for at_s in (50, 60, 70)] == ["a lost write", "", ""]
    ledger.count_checks([1], 70)
    assert (ledger.acknowledged, ledger.checked) == (1, 0)


def test_a_write_without_an_answer_excuses_only_its_own_value_and_not_for_ever():
    writes = (0, 7, True), (1, 8, False)
    assert [judged(ledger_of(*writes), found) for found in (7, 8, None)] == ["", "", "a lost write"]
    assert judged(ledger_of(*writes, (2, 9, True)), 8) == "a lost write"
    assert judged(ledger_of(*writes, (2, 9, True), late_s=LATE_S), 8) == ""
    assert judged(ledger_of(*writes, (2 + LATE_S, 9, True), late_s=LATE_S), 8) == "a lost write"


def test_half_a_transfer_a_lost_one_and_a_double_one_are_found():
    bank = Bank(2)
    bank.transfers.append((0, 1, 5))
    assert bank.problems_of_sum({0: -5, 1: 5}) == bank.problems_at_rest({0: -5, 1: 5}) == []
    assert bank.problems_of_sum({0: -5, 1: 0}) == ["a wrong sum: 2 accounts have -5 cents"]
    assert bank.problems_at_rest({0: 0, 1: 0})
    assert bank.problems_at_rest({0: -10, 1: 10})


def journal_of(*growing, checked=9, has_backups=True, late_ms=5, late_requests=300):
    """Two hours in which all measures swing by a third, and these also grow by 7 % an hour."""

    def sample(at_s):
        def value(name):
            return 1e8 * (1 + at_s % 420 / 1260) * (1.07 ** (at_s / 3600) if name in growing else 1)

        node = {
            "anonymous": value("memory"),
            "files": {"socket": value("files")},
            "disk": {"wal": value("disk")},
        }
        return {
            "kind": "sample",
            "at_s": at_s,
            "nodes": [node | {"children": [{"anonymous": value("PostgreSQL"), "files": {}, "children": []}]}],
            "live": value("live"),
            "requests": 100,
            "errors": {},
            "latencies_ms": {
                "on_ring": {"1": 296, "5": 4} if at_s < 6000 else {"1": late_requests, str(late_ms): 4}
            },
            "metrics": {
                "ouro_backup_time_seconds": at_s * has_backups,
                "ouro_copies_compared_time_seconds": at_s,
            },
        }

    end = {"kind": "end", "acknowledged": 9, "checked": checked, "transfers": 1, "orders": 1, "events": 1}
    return [
        {"kind": "start", "seconds": 7200, "capacity": {"on_ring": 20}},
        *map(sample, range(0, 7200, 30)),
        end,
    ]


@pytest.mark.parametrize("measure", ["memory", "PostgreSQL", "files", "disk"])
def test_a_leak_is_found_under_a_sawtooth(measure):
    (problem,) = verdict.problems(journal_of(measure))
    assert problem.startswith("a leak")
    assert measure in problem


def test_a_sawtooth_and_more_live_data_are_no_leaks():
    assert verdict.problems(journal_of()) == verdict.problems(journal_of("disk", "live")) == []


@pytest.mark.parametrize(("every", "is_leak"), [(4, False), (1, True)])
def test_a_job_is_a_leak_only_if_it_stays(every, is_leak):
    journal = journal_of()
    for at, sample in enumerate(journal[1:-1]):
        count = 2 if sample["at_s"] > 3600 and at % every == 0 else 1
        sample["nodes"][0]["children"] = [{"anonymous": 1e8, "files": {}, "children": []}] * count
    assert bool(verdict.problems(journal)) == is_leak


def test_a_cluster_that_gets_slower_or_falls_behind_fails():
    assert verdict.problems(journal_of(late_ms=7, late_requests=280)) == []
    assert verdict.problems(journal_of(late_ms=8)) == ["on_ring got slower: p99 from 5 to 8 ms"]
    assert verdict.problems(journal_of(late_requests=236)) == [
        "on_ring fell behind: 8 of 10 requests a second"
    ]


def test_a_run_fails_with_a_problem_or_with_work_left_out():
    problem = {"kind": "problem", "at_s": 5, "where": "events", "first": ["a lost write"]}
    assert verdict.problems([*journal_of(), problem]) == ["at 5 s, events: a lost write"]
    assert "hasn't ended" in verdict.problems(journal_of()[:-1])[0]
    assert "before a read had checked" in verdict.problems(journal_of(checked=8))[0]
    assert "stood still" in verdict.problems(journal_of(has_backups=False))[0]


def test_files_that_only_a_backup_holds_count_and_links_count_once(tmp_path):
    (tmp_path / "backup").mkdir()
    for name in ("1.sst", "backup/2.sst", "3.log", "audit.log"):
        (tmp_path / name).write_bytes(bytes(10))
    (tmp_path / "backup/1.sst").hardlink_to(tmp_path / "1.sst")
    assert samples.of_folder(tmp_path) == {"data": 10, "backup": 10, "wal": 10, "audit": 10}


def test_the_plot_has_every_sample():
    lines = ET.fromstring(plot(journal_of())).findall(".//{*}polyline")
    assert [len(line.get("points").split()) for line in lines] == [240] * 8
