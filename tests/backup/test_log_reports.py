"""What ``list`` and ``verify`` say of the change log. If this fails, a log that restores nothing looks whole."""

from __future__ import annotations

import json
import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.backup.by_hand import flip
from tests.backup.commands import answer, ouro_here
from tests.backup.logged_by_hand import at, in_timeline, put_backup, put_log, segment_until

from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.targets.target import Target
from ourodb.cluster.metadata.backups import Backups

FIRST, SECOND = in_timeline(1), in_timeline(2)


@pytest.fixture
def target(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Target:
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    return Target(str(tmp_path))


def report(command: str, target: Target, *options: str) -> tuple[int, dict[str, Any]]:
    done = ouro_here("backup", command, target.address, *options, "--json")
    return done.returncode, json.loads(done.stdout)["log"]


def ends(log: dict[str, Any]) -> list[int]:
    return [span["to_us"] for span in log["restorable"]]


def test_a_whole_log_restores_to_its_end(target: Target) -> None:
    put_backup(target, replace(FIRST, backups=Backups()), 0)
    assert "log" not in answer(ouro_here("backup", "list", target.address, "--json"))
    # Two archivers have overlapped.
    put_log(target, FIRST, [0, 1, 2, 3])
    put_log(target, FIRST, [2, 4])
    put_backup(target, FIRST, 1.5)
    done = ouro_here("backup", "verify", target.address)
    assert done.returncode == 0
    assert "read 4 segments of the change log" in done.stdout
    assert "no damage and no gap" in done.stdout
    listed = ouro_here("backup", "list", target.address).stdout
    assert "restored from 2024-10-04 01:30:00 to 2024-10-04 04:00:00\n" in listed


@pytest.mark.parametrize(("lost", "reached"), [(2, "01:30"), (3, "02:00")])
def test_a_gap_after_the_newest_backup_is_a_fault_until_the_next(
    target: Target, lost: int, reached: str
) -> None:
    put_log(target, FIRST, range(6))
    put_backup(target, FIRST, 1.5)
    target.delete(segment_until(target, FIRST, lost))
    code, log = report("verify", target)
    assert (code, log["timelines"][0]["gaps"]) == (1, [{"from_us": at(lost - 1), "to_us": at(lost)}])
    assert f"only as far as --at '2024-10-04 {reached}:00'" in log["faults"][0]
    assert at(5) not in ends(report("list", target)[1])
    put_backup(target, FIRST, 4.5)
    code, log = report("verify", target)
    assert (code, log["faults"], ends(log)[-1]) == (0, [], at(5))
    assert "doesn't need that time" in log["warnings"][0]


def test_a_log_that_begins_after_its_backup_has_a_gap(target: Target) -> None:
    put_backup(target, FIRST, 1)
    assert "nothing after backup 000001-ab" in report("verify", target)[1]["warnings"][0]
    put_log(target, FIRST, [2, 3])
    code, log = report("verify", target)
    assert (code, ends(log)) == (1, [])


def test_a_timeline_restores_only_from_a_whole_backup_of_its_own(target: Target) -> None:
    put_log(target, FIRST, [0, 1, 2])
    put_backup(target, FIRST, 1)
    put_log(target, SECOND, [2, 3, 4])
    put_backup(target, SECOND, 2.5, has_postgres=False)
    code, log = report("verify", target)
    assert (code, ends(log)) == (1, [at(2)])
    assert f"{timeline_of(SECOND)}, continues no whole backup" in log["faults"][0]
    backup = put_backup(target, SECOND, 3)
    code, log = report("verify", target)
    assert (code, ends(log)) == (0, [at(2), at(4)])
    target.delete(*backup.objects)
    assert ends(report("list", target)[1]) == ends(report("verify", target)[1]) == [at(2)]


@pytest.mark.parametrize("key", ["plain", "without its key", "with its key"])
def test_a_damaged_last_segment_is_found_and_then_not_listed(
    target: Target, tmp_path: Path, key: str
) -> None:
    file = str(tmp_path / "key")
    keys = [] if key == "plain" else [ouro_here("backup", "keygen", file).stdout.strip()]
    options = ["--identity", file] * (key == "with its key")
    put_log(target, FIRST, range(4), keys)
    put_backup(target, FIRST, 0.5, keys)
    assert report("verify", target, *options)[0] == 0
    path = segment_until(target, FIRST, 3)
    flip(tmp_path / path, -160)
    code, log = report("verify", target, *options)
    assert (code, [*log["damage"]], ends(log)) == (1, [path], [at(2)])
    assert ends(report("list", target, *options)[1]) == [at(2)]
    flip(tmp_path / path, -160)
    code, log = report("verify", target, *options)
    # Without the key, nobody can tell that a marked segment is whole.
    assert (code, ends(log)) == ((1, [at(2)]) if key == "without its key" else (0, [at(3)]))
