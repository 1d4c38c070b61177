"""What a prune leaves of the change log. If this fails, it deletes the only copy of commits, or nothing."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from pyrage import x25519
from tests.backup.logged_by_hand import at, in_timeline, logged, put_backup, put_log, segment_until

from ourodb.backup.targets.retention import prune, prune_at_once
from ourodb.backup.targets.target import Target, manifest_path, mark_of

FIRST, SECOND = in_timeline(1), in_timeline(2)
WEEK_S = 7 * 86_400


@pytest.fixture
def target(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Target:
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    return Target(str(tmp_path))


def four_days(target: Target) -> list[str]:
    """A backup every day; returns their names."""
    put_log(target, FIRST, range(0, 101, 4))
    return [put_backup(target, FIRST, hour).name for hour in (2, 26, 50, 74, 98)]


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_the_log_stays_from_the_third_newest_backup_with_postgresql(
    target: Target, is_encrypted: bool
) -> None:
    keys = [str(x25519.Identity.generate().to_public())] * is_encrypted
    put_log(target, FIRST, range(0, 101, 10), keys)
    for hour in (5, 25, 45, 65):
        put_backup(target, FIRST, hour, keys)
    for hour in (80, 90):
        put_backup(target, FIRST, hour, keys, has_postgres=False)
    before = sum(target.list("log").values())
    # A clock that is years ahead changes nothing.
    pruned = prune(target, 0, lambda: at(50_000))
    assert logged(target, FIRST) == (20, 100)
    assert pruned.deleted_bytes == before - sum(target.list("log").values())


def test_a_restore_that_began_a_day_ago_keeps_its_segments_unless_the_operator_wants_room(
    target: Target,
) -> None:
    put_log(target, FIRST, range(0, 41, 2))
    for hour in (3, 11, 19, 27, 35, 39):
        put_backup(target, FIRST, hour)
    prune(target, 0, lambda: at(40))
    assert logged(target, FIRST) == (10, 40)
    prune(target, 3600, lambda: at(40))
    assert logged(target, FIRST) == (16, 40)
    prune_at_once(target, 3600, lambda: at(40))
    assert logged(target, FIRST) == (26, 40)


def test_an_object_store_is_pruned_alike(tmp_path: Path) -> None:
    target = Target(f"memory://{tmp_path.name}")
    four_days(target)
    prune(target, WEEK_S, lambda: at(100))
    assert logged(target, FIRST) == (48, 100)


def test_damaged_backups_do_not_count(target: Target) -> None:
    names = four_days(target)
    target.put(mark_of(*target.read(names[-1]).objects), b"")
    prune(target, WEEK_S, lambda: at(100))
    assert logged(target, FIRST) == (24, 100)
    target.delete(*target.read(names[-2]).objects)
    target.put(manifest_path(names[-3]), b"damaged")
    prune(target, WEEK_S, lambda: at(100))
    assert logged(target, FIRST) == (24, 100)


def test_a_backup_that_is_being_restored_keeps_its_segments(target: Target) -> None:
    names = four_days(target)
    prune(target, 1, lambda: at(100), {names[1]})
    assert logged(target, FIRST) == (24, 100)
    prune(target, 1, lambda: at(100))
    assert logged(target, FIRST) == (48, 100)


def test_an_ended_timeline_stays_as_long_as_its_last_backup(target: Target, tmp_path: Path) -> None:
    put_log(target, FIRST, [0, 1, 2, 3, 4])
    put_backup(target, FIRST, 1.5)
    put_log(target, SECOND, range(5, 101, 5))
    for hour in (6, 30, 60, 90):
        put_backup(target, SECOND, hour)
    prune(target, WEEK_S, lambda: at(100))
    assert (logged(target, FIRST), logged(target, SECOND)) == ((1, 4), (30, 100))
    prune(target, WEEK_S, lambda: at(172))
    assert (logged(target, FIRST), logged(target, SECOND)) == (None, (30, 100))
    (folder,) = (tmp_path / "log").iterdir()
    assert len([*folder.iterdir()]) == len(target.list("log"))


def test_a_timeline_stays_while_a_damaged_manifest_may_be_of_it(target: Target) -> None:
    put_log(target, FIRST, [0, 1, 2])
    target.put(manifest_path(put_backup(target, FIRST, 0.5).name), b"damaged")
    put_backup(target, SECOND, 6)
    prune(target, WEEK_S, lambda: at(100))
    assert logged(target, FIRST) == (0, 2)


def test_a_timeline_stays_for_its_first_backup_which_may_be_under_way(target: Target) -> None:
    put_log(target, SECOND, [2, 3, 4])
    prune_at_once(target, 1, lambda: at(100))
    put_backup(target, FIRST, 1)
    prune_at_once(target, 1, lambda: at(100))
    assert logged(target, SECOND) == (2, 4)


def test_a_log_that_has_stalled_keeps_its_end(target: Target) -> None:
    put_log(target, FIRST, [0, 1, 2])
    for hour in (10, 20, 30):
        put_backup(target, FIRST, hour)
    prune(target, 0, lambda: at(100))
    assert logged(target, FIRST) == (1, 2)


def test_old_unfinished_files_and_marks_go_and_foreign_files_stay(target: Target) -> None:
    four_days(target)
    old, young = (segment_until(target, FIRST, hour) for hour in (8, 100))
    gone = [f"{old}.0123abcd.part", mark_of(old)]
    staying = [f"{young}.0123abcd.part", mark_of(young), f"{old}.copy"]
    for path in (*gone, *staying):
        target.put(path, b"x")
    prune(target, 0, lambda: at(100))
    left = target.list("log") | target.list("damaged")
    assert [path for path in (*gone, *staying) if path in left] == staying


def test_other_peoples_files_stop_no_prune_and_hide_no_segment(target: Target, tmp_path: Path) -> None:
    put_backup(target, FIRST, 1)
    (tmp_path / "log").write_text("the output of a cron job")
    assert prune(target, 0, lambda: at(2)).deleted_bytes == 0
    (tmp_path / "log").unlink()

    four_days(target)
    for folder in [path for path in tmp_path.glob("log/**") if path.is_dir()]:
        (folder / ".DS_Store").touch()
        (folder / "notes").touch()
    prune(target, 0, lambda: at(100))
    assert logged(target, FIRST) == (48, 100)
