"""What operators hear of the change log. If this fails, a log that restores nothing looks whole."""

from __future__ import annotations

import json
import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import structs
from tests.backup.by_hand import flip
from tests.backup.commands import answer, ouro_here
from tests.backup.logged_by_hand import at, in_timeline, put_backup, put_log, segment_until

from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.targets.target import Target
from ourodb.base.ports import MICROS
from ourodb.cluster.metadata import change_log
from ourodb.cluster.metadata.backups import Backups
from ourodb.cluster.metadata.commands import EndTimeline, LogArchived
from ourodb.cluster.metadata.view import ClusterView
from ourodb.server.admin.backups import schedule_command
from ourodb.server.admin.change_log import warnings_of_log, with_log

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
    assert "doesn't need them" in log["warnings"][0]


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


def node_of(view: ClusterView, age_s: int, *, error: str = "", is_up: bool = True) -> Any:
    """A node whose view is this, so long after the first hour. Node 1 is to archive."""
    gossiped = SimpleNamespace(text=lambda name: f"{timeline_of(view)} 0 {error}")
    return SimpleNamespace(
        view=replace(view, seat=structs.replace(view.seat, node=1)),
        ports=SimpleNamespace(clock=SimpleNamespace(wall_us=lambda: at(1) + age_s * MICROS)),
        gossip=SimpleNamespace(states={1: gossiped}),
        peers=SimpleNamespace(up={1: is_up}),
    )


def test_only_a_young_log_with_a_backup_needs_no_attention() -> None:
    barren = change_log.archived(FIRST, LogArchived(timeline_of(FIRST), at(1)))
    schedule = barren.backups.schedule
    assert schedule is not None
    assert schedule_command(schedule).endswith("--every 1h --continuous")
    view = replace(
        barren, backups=Backups(structs.replace(schedule, log=structs.replace(schedule.log, has_backup=True)))
    )
    assert warnings_of_log(node_of(view, 1)) == ([], "")
    assert with_log(node_of(view, 1), {"texts": []})["texts"] == [
        "The change log is 1.0s old, and node 1 writes it"
    ]
    for node, cause in [
        (node_of(view, 180), "the last 3m: node 1 hasn't finished its next segment"),
        (node_of(view, 180, is_up=False), "node 1, which writes it, is down"),
        (node_of(view, 1, error="the bucket is gone"), "node 1 reports: the bucket is gone"),
        (node_of(barren, 1), "can't be restored yet"),
        (
            node_of(change_log.ended(view, EndTimeline(timeline_of(view), "the history is gone", at(1))), 5),
            "has a gap: it broke off 5s ago, because the history is gone",
        ),
    ]:
        texts, remedy = warnings_of_log(node)
        assert cause in texts[0]
        assert remedy
    plain = node_of(replace(view, backups=Backups(structs.replace(schedule, log=None))), 180)
    assert (warnings_of_log(plain), with_log(plain, {"texts": []})) == (([], ""), {"log": None, "texts": []})
