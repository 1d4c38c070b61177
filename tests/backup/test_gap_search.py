"""If this fails, ``ouro status`` stays green although a restore would meet a gap, or the search lists a whole log."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.backup.test_archiver import CLUSTER, SINCE_US, TIMELINE, Gateway, job, run, write

from ourodb.backup.log import gap_search, segments
from ourodb.backup.log.archiver import Progress
from ourodb.backup.log.gap_search import GapSearch
from ourodb.backup.log.segments import Segment
from ourodb.backup.manifest import Backup, Cut, encode_backup
from ourodb.backup.targets.target import Target, manifest_path
from ourodb.base import limits
from ourodb.base.ports import MICROS

STEP_US = limits.LOG_GAP_SEARCH_SECONDS * MICROS // 4


def back_up(target: Target, number: int, moment_us: int, timeline: str = TIMELINE) -> None:
    backup = Backup(f"{number:06}-ab", timeline, 1, Cut(CLUSTER, moment_us, b"", ()))
    target.put(manifest_path(backup.name), encode_backup(backup))


@pytest.fixture
def log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[Segment]:
    """Twenty segments, which take the search five steps. A backup lies in the second."""
    # These manifests have no view, and name their timeline in place of a version.
    monkeypatch.setattr(gap_search, "timeline_after", lambda backup: backup.version)
    gateway, target = Gateway(), Target(str(tmp_path))
    gateway.step_us = STEP_US
    write(job(tmp_path, gateway), gateway, 20)
    back_up(target, 1, SINCE_US + STEP_US + 1)
    return [*segments.listed(target, TIMELINE)]


@pytest.mark.parametrize("lost", range(19))
def test_each_gap_after_the_backup_is_found_in_the_next_round(
    log: list[Segment], tmp_path: Path, lost: int
) -> None:
    target = Target(str(tmp_path))
    search = GapSearch(target, TIMELINE, SINCE_US)
    for _ in range(7):
        search.step(log[-1].at_us)
    assert not search.gap_us
    target.delete(log[lost].path)
    for _ in range(5):
        search.step(log[-1].at_us)
    assert search.gap_us == (log[lost].at_us if lost else 0)


def test_a_step_lists_one_stretch(
    log: list[Segment], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen, listed = list[Segment](), segments.listed

    def counted(target: Target, timeline: str, after_us: int) -> Iterator[Segment]:
        for segment in listed(target, timeline, after_us):
            seen.append(segment)
            yield segment

    monkeypatch.setattr(segments, "listed", counted)
    GapSearch(Target(str(tmp_path)), TIMELINE, SINCE_US).step(log[-1].at_us)
    assert seen == log[1:6]


@pytest.mark.parametrize("timeline", [TIMELINE, ""])
def test_only_a_backup_in_the_timeline_makes_a_gap_harmless(
    log: list[Segment], tmp_path: Path, timeline: str
) -> None:
    target = Target(str(tmp_path))
    target.delete(log[2].path)
    back_up(target, 2, log[3].at_us, timeline)
    search = GapSearch(target, TIMELINE, SINCE_US)
    search.step(log[-1].at_us)
    assert search.gap_us == (0 if timeline else log[2].at_us)


def test_the_archiver_reports_the_gap(
    log: list[Segment], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    Target(str(tmp_path)).delete(log[2].path)
    gateway, lines = Gateway(log[-1].at_us), list[Progress]()
    archiver = job(tmp_path, gateway, lines, checked_us=log[-1].at_us)

    def end() -> None:
        archiver._searching.join()
        gateway.kept_since_us = gateway.now_us + 1

    run(monkeypatch, archiver, end)
    assert lines[-1].gap_us == log[2].at_us
