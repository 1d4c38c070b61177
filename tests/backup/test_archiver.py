"""The archiver's job, with a scripted gateway: whatever happens to the target, its segments leave no hole."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest

from ourodb.backup.log import archiver, segments
from ourodb.backup.log.archiver import Archiver, Progress, Request, SegmentEnd, TimelineBroken, history_gone
from ourodb.backup.log.segments import Head
from ourodb.backup.manifest import Backup, Cut, encode_backup
from ourodb.backup.targets.ownership import Lineage, note_owner
from ourodb.backup.targets.target import NOT_MOUNTED, Target, TargetError, manifest_path
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.cluster.gossip import features

TIMELINE = "00ff00ff00ff00ff"
CLUSTER = UUID(int=7)
SINCE_US = 1_800_000_000 * MICROS


class Gateway:
    """Its time advances by ``step_us`` for each segment, and each scan gives one page that names its bounds."""

    def __init__(self, now_us: int = SINCE_US) -> None:
        self.now_us = now_us
        self.step_us = 10 * MICROS
        self.kept_since_us = 0
        self.scans = 0

    def segment_end(self) -> SegmentEnd:
        self.now_us += self.step_us
        return SegmentEnd(self.now_us, features.NEWEST, 4, 9)

    def changes(self, after_us: int, at_us: int) -> Iterator[bytes]:
        if after_us < self.kept_since_us:
            raise history_gone(after_us)
        self.scans += 1
        yield f"{after_us} {at_us}".encode()

    def close(self) -> None:
        pass


def job(
    address: Path | str, gateway: Gateway, lines: list[Progress] | None = None, **options: Any
) -> Archiver:
    request = Request(str(address), CLUSTER, TIMELINE, SINCE_US, **options)
    return Archiver(request, lambda: gateway, Lineage, ([] if lines is None else lines).append)


def write(one: Archiver, gateway: Gateway, count: int) -> None:
    one.check_target()
    for _ in range(count):
        one.write_segment(gateway)


def spans(address: Path | str, target: Target | None = None) -> list[tuple[int, ...]]:
    """What the pages of the whole chain say, in seconds since the timeline began."""
    target = target or Target(str(address))
    chain = segments.chain(target, TIMELINE, SINCE_US)
    pages = [page for one in chain for page in segments.pages_of(target, one)]
    return [tuple((int(word) - SINCE_US) // MICROS for word in page.split()) for page in pages]


def add_backup(folder: Path, cluster_id: UUID = CLUSTER) -> None:
    backup = Backup("000001-ab", "0.6.0", 1, Cut(cluster_id, 1, b"", ()))
    Target(str(folder)).put(manifest_path(backup.name), encode_backup(backup))


def at_once(work: Callable[[], object]) -> Future[object]:
    """Stands in for ``in_thread``."""
    with ThreadPoolExecutor(1) as threads:
        return threads.submit(work)


def run(
    monkeypatch: pytest.MonkeyPatch, one: Archiver, *events: Callable[[], object], pause_s: float = 0
) -> None:
    """Run a job to its end. In place of each of its pauses, the next event happens, and so much time passes."""
    left = list(events)
    # Other tests leave threads that sleep, so only this module gets the pauses.
    clock = SimpleNamespace(
        monotonic=lambda: pause_s * (len(events) - len(left)), sleep=lambda seconds: left.pop(0)()
    )
    monkeypatch.setattr(archiver, "time", clock)
    monkeypatch.setattr(archiver, "in_thread", at_once)
    one.run()
    assert not left


def test_a_successor_goes_on_after_the_last_segment_in_the_target(tmp_path: Path) -> None:
    gateway = Gateway()
    write(job(tmp_path, gateway), gateway, 2)
    gateway.now_us += 100 * MICROS
    write(job(tmp_path, gateway, checked_us=SINCE_US + 10 * MICROS), gateway, 1)
    assert spans(tmp_path) == [(0, 10), (10, 20), (20, 130)]
    target = Target(str(tmp_path))
    head = segments.head_of(target, [*segments.listed(target, TIMELINE)][-1])
    assert (head.all_serve, head.postgres_format, head.seat) == (True, 4, 9)


def test_a_timestamp_that_doesnt_advance_makes_no_segment(tmp_path: Path) -> None:
    gateway = Gateway()
    gateway.step_us = 0
    write(job(tmp_path, gateway), gateway, 1)
    assert not gateway.scans


@pytest.mark.parametrize(
    ("lost", "expected"),
    [
        ([3], [(0, 10), (10, 20), (20, 30), (30, 50)]),
        ([2], [(0, 10), (10, 20), (20, 50)]),
        ([1], [(0, 10), (10, 50)]),
        ([0, 1, 2, 3], [(0, 50)]),
    ],
)
def test_segments_that_vanish_are_scanned_again(tmp_path: Path, lost: list[int], expected: object) -> None:
    gateway, target = Gateway(), Target(str(tmp_path))
    one = job(tmp_path, gateway)
    write(one, gateway, 2)
    write(one, gateway, 2)
    written = list(segments.listed(target, TIMELINE))
    target.delete(*(written[number].path for number in lost))
    write(one, gateway, 1)
    assert spans(tmp_path) == expected


def test_a_running_job_finds_vanished_segments_within_a_check(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gateway, lines, target = Gateway(), [], Target(str(tmp_path))
    run(
        monkeypatch,
        job(tmp_path, gateway, lines),
        list,
        list,
        list,
        lambda: target.delete([*segments.listed(target, TIMELINE)][-2].path),
        *[list] * 5,
        lambda: setattr(gateway, "kept_since_us", gateway.now_us + 1),
        pause_s=limits.LOG_CHECK_SECONDS / 2,
    )
    assert spans(tmp_path) == [(0, 10), (10, 20), (20, 70), (70, 80), (80, 90), (90, 100)]
    (error,) = {line.error for line in lines} - {""}
    assert "lacks segments that were written after 2027-01-15 08:00:20" in error
    assert lines[-1].checked_us == SINCE_US + 90 * MICROS


def test_a_check_that_hangs_delays_no_segment_and_is_void_after_a_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gateway, lines, checks, target = Gateway(), [], [], Target(str(tmp_path))

    def hang(work: Callable[[], object]) -> Future[object]:
        checks.append(Future())
        return checks[-1]

    run(
        monkeypatch,
        job(tmp_path, gateway, lines),
        lambda: monkeypatch.setattr(archiver, "in_thread", hang),
        list,
        lambda: target.delete([*segments.listed(target, TIMELINE)][-1].path),
        lambda: checks[0].set_result(SINCE_US + 30 * MICROS),
        list,
        lambda: setattr(gateway, "kept_since_us", gateway.now_us + 1),
        pause_s=limits.LOG_CHECK_SECONDS,
    )
    assert spans(tmp_path) == [(0, 10), (10, 20), (20, 50), (50, 60)]
    assert max(line.checked_us for line in lines) == SINCE_US + 20 * MICROS


def test_a_check_that_never_ends_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    gateway, lines = Gateway(), []
    run(
        monkeypatch,
        job(tmp_path, gateway, lines),
        lambda: monkeypatch.setattr(archiver, "in_thread", lambda work: Future()),
        list,
        lambda: setattr(gateway, "kept_since_us", gateway.now_us + 1),
        pause_s=limits.LOG_CHECK_WAIT_SECONDS_MAX,
    )
    assert {line.error for line in lines} == {"", f"{tmp_path} hasn't answered a check for 300 s"}


def test_a_first_backup_that_appears_during_a_check_is_no_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gateway = Gateway()
    one = job(tmp_path, gateway)
    write(one, gateway, 1)

    def names_before_the_backup(target: Target) -> list[str]:
        monkeypatch.undo()
        add_backup(tmp_path)
        one.write_segment(gateway)
        return []

    monkeypatch.setattr(Target, "names", names_before_the_backup)
    one.check_target()
    shutil.rmtree(tmp_path / "backups")
    with pytest.raises(TargetError, match="lacks all earlier backups"):
        one.check_target()


def test_a_share_that_is_away_between_two_checks_is_noticed_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gateway, lines, folder, away = Gateway(), [], tmp_path / "target", tmp_path / "away"
    run(
        monkeypatch,
        job(folder, gateway, lines),
        lambda: add_backup(folder),
        lambda: (folder.rename(away), folder.mkdir()),
        lambda: None,
        lambda: (folder.rename(tmp_path / "mount point"), away.rename(folder)),
        lambda: setattr(gateway, "kept_since_us", gateway.now_us + 1),
    )
    assert spans(folder) == [(0, 10), (10, 20), (20, 40)]
    assert [NOT_MOUNTED in line.error for line in lines[:5]] == [False, False, True, True, False]


def test_an_outage_makes_a_longer_segment_and_lost_history_ends_the_job(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gateway, lines, folder, away = Gateway(), [], tmp_path / "target", tmp_path / "away"
    add_backup(folder)

    def break_target() -> None:
        folder.rename(away)
        folder.touch()

    def mend_target() -> None:
        folder.rmdir()
        away.rename(folder)

    run(
        monkeypatch,
        job(folder, gateway, lines, continues=True),
        break_target,
        lambda: (folder.unlink(), folder.mkdir()),
        mend_target,
        lambda: setattr(gateway, "kept_since_us", gateway.now_us + 1),
    )
    assert spans(folder) == [(0, 10), (10, 30)]
    assert [(line.archived_us - SINCE_US) // MICROS for line in lines] == [10, 10, 10, 30, 30]
    assert ("can't write" in lines[1].error, NOT_MOUNTED in lines[2].error, lines[3].error) == (
        True,
        True,
        "",
    )
    assert "no longer know all changes since 2027-01-15 08:00:30" in lines[4].ended


def test_a_target_that_takes_no_files_causes_no_scans(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    gateway, put, is_full = Gateway(), Target.put, [True]

    def put_if_room(target: Target, path: str, content: Any) -> None:
        if is_full:
            list(content)
            raise TargetError("No space left on device")
        put(target, path, content)

    monkeypatch.setattr(Target, "put", put_if_room)
    end = lambda: setattr(gateway, "kept_since_us", gateway.now_us + 1)  # noqa: E731
    run(monkeypatch, job(tmp_path, gateway), list, list, is_full.clear, end)
    assert (gateway.scans, spans(tmp_path)) == (2, [(0, 20)])


def test_a_segment_beyond_the_bound_ends_the_timeline(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "LOG_SEGMENT_BYTES_MAX", 10)
    gateway = Gateway()
    with pytest.raises(TimelineBroken, match="one segment"):
        write(job(tmp_path, gateway), gateway, 1)
    assert not spans(tmp_path)


def test_another_clusters_target_gets_no_segment(tmp_path: Path) -> None:
    add_backup(tmp_path, UUID(int=8))
    with pytest.raises(TargetError, match="backups of another cluster"):
        job(tmp_path, Gateway()).check_target()
    shutil.rmtree(tmp_path / "backups")
    add_backup(tmp_path)
    note_owner(Target(str(tmp_path)), Lineage(run=5))
    with pytest.raises(TargetError, match="with the same id"):
        job(tmp_path, Gateway()).check_target()


def test_a_copy_of_the_cluster_breaks_the_timeline_but_a_late_predecessor_doesnt(tmp_path: Path) -> None:
    gateway, other_gateway = Gateway(), Gateway(SINCE_US + MICROS)
    one, other = job(tmp_path, gateway), job(tmp_path, other_gateway)
    write(one, gateway, 1)
    write(other, other_gateway, 2)
    write(one, gateway, 8)
    write(one, gateway, 1)
    segments.write(Target(str(tmp_path)), None, Head(TIMELINE, gateway.now_us, gateway.now_us + 1), ())
    with pytest.raises(TimelineBroken, match="a copy of this cluster"):
        one.check_target()


def test_a_paused_archiver_doesnt_replace_its_successors_longer_segment(tmp_path: Path) -> None:
    early, late = Gateway(), Gateway(SINCE_US + 20 * MICROS)
    paused = job(tmp_path, early)
    paused.check_target()
    write(job(tmp_path, late), late, 2)
    paused.write_segment(early)
    assert spans(tmp_path) == [(0, 10), (0, 30), (30, 40)]
