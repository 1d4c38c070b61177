"""Promotions in a target, with a real archiver and standbys that only note which segments they take. Times are hours.

If this fails, two clusters own one target, or a standby or a restore mixes two timelines, or a loss goes untold.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from threading import Event
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest
from msgspec.structs import replace
from tests.backup.logged_by_hand import HOUR_US, at, in_timeline, put_backup, put_log, segment_until
from tests.backup.test_archiver import Gateway
from tests.cluster.metadata.changes import CLUSTER

from ourodb.backup.log import archiver, forks, segments
from ourodb.backup.log.bases import base_of
from ourodb.backup.log.segments import Head
from ourodb.backup.log.survey import survey
from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.plan.options import RestoreOptions
from ourodb.backup.plan.search import find
from ourodb.backup.standby import promotion
from ourodb.backup.standby.position import Position
from ourodb.backup.standby.promotion import Promoter, Request
from ourodb.backup.standby.replayer import Overtaken
from ourodb.backup.targets import claims, publication
from ourodb.backup.targets.ownership import Lineage, note_owner
from ourodb.backup.targets.target import Target, TargetError
from ourodb.cluster.metadata.standby_state import Outcome, Promotion, Standby
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import StoreDamaged, StoreError

VIEW = in_timeline(1)
FIRST = timeline_of(VIEW)


class Killed(BaseException):
    pass


@dataclass
class Cluster:
    """A standby. Its own clock is far behind, so each commit is just after what it has replayed."""

    target: Target
    name: str
    now: Position = field(default_factory=lambda: Position(FIRST, at(1), at(1), at(1)))
    taken: list[tuple[str, float]] = field(default_factory=list)

    @property
    def id(self) -> UUID:
        return UUID(int=ord(self.name))

    def position(self) -> Position:
        return self.now

    def follow_forks(self) -> None:
        while True:
            route = forks.route(self.target, self.now.timeline, self.now.at_us)
            self.now = replace(self.now, timeline=route.timeline, at_us=route.after_us)
            self.catch_up(route.until_us)
            if self.now.at_us == route.after_us:
                return

    def catch_up(self, until_us: int | None = None) -> Position:
        for one in segments.chain(self.target, self.now.timeline, self.now.at_us, until_us):
            self.now = Position(one.timeline, one.at_us, one.at_us, one.at_us, seat=9)
            self.taken.append((one.timeline, round((one.at_us - at(0)) / HOUR_US, 3)))
        return self.now

    def finish(self) -> Position:
        return replace(self.now, committed_us=self.now.at_us + 1)

    def promote(self, *, takes_over: bool = True, force: bool = False, timeout_s: int = 0) -> Outcome:
        standby = Standby(1, self.target.address, FIRST, at(1))
        request = Request(standby, Promotion(takes_over, 1, force, timeout_s), self.id, self.name)
        last = Promoter(request, self.target, lambda report: self, lambda line: None).run()
        assert last.outcome is not None
        assert last.schedule == (VIEW.backups.schedule if last.outcome.timeline else None)
        return last.outcome

    def archive(self, outcome: Outcome, hour: float) -> None:
        segments.write(self.target, None, Head(outcome.timeline, outcome.since_us, at(hour)), [b"a page"])


def with_primary(address: str) -> Target:
    """A target with a backup at 1, and a log up to 3."""
    target = Target(address)
    put_backup(target, VIEW, 1)
    put_log(target, VIEW, [0, 1, 2, 3])
    note_owner(target, Lineage(run=7))
    return target


@pytest.fixture
def target(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Target:
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    return with_primary(str(tmp_path / "target"))


def run_archiver(target: Target, hour: float, *, is_fenced: bool = False) -> archiver.Progress:
    """Run the first primary's archiver to its end, with the clock just before an hour. Return its last line."""
    gateway, lines = Gateway(at(hour) - 1), list[archiver.Progress]()
    gateway.step_us = 1
    request = archiver.Request(target.address, CLUSTER, FIRST, at(0), is_fenced=is_fenced)

    def report(line: archiver.Progress) -> None:
        assert not line.error
        lines.append(line)

    archiver.Archiver(request, lambda: gateway, lambda: Lineage(run=7), report).run()
    return lines[-1]


def in_pauses(monkeypatch: pytest.MonkeyPatch, *events: Callable[[], object], job=promotion) -> None:
    left = list(events)
    # Other tests leave threads that sleep, so only this module gets the pauses.
    clock = SimpleNamespace(monotonic=time.monotonic, sleep=lambda seconds: left.pop(0)())
    monkeypatch.setattr(job, "time", clock)


def switch_over(target: Target, monkeypatch: pytest.MonkeyPatch) -> None:
    standby, said = Cluster(target, "b"), list[archiver.Progress]()
    in_pauses(
        monkeypatch,
        lambda: said.append(run_archiver(target, 4)),
        lambda: said.append(run_archiver(target, 5, is_fenced=True)),
    )
    outcome = standby.promote(timeout_s=600)
    assert [(line.is_claimed, line.is_complete) for line in said] == [(True, False), (False, True)]
    assert (outcome.error, outcome.is_complete, outcome.time_us, outcome.seat) == ("", True, at(5), 9)
    # After a restart of the fenced cluster, its log stays as it is.
    assert run_archiver(target, 6, is_fenced=True).is_complete
    assert segments.last_until(target, FIRST, at(9)).at_us == at(5)
    request = archiver.Request(target.address, standby.id, outcome.timeline, outcome.since_us)
    archiver.Archiver(request, Gateway, Lineage, print).check_target()


def test_a_living_primary_fences_itself_and_nothing_is_lost(
    target: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    switch_over(target, monkeypatch)


@pytest.mark.parametrize("fails", [False, True], ids=["a segment that ends", "a segment that fails"])
def test_an_archiver_answers_a_claim_during_a_long_segment(
    target: Target, monkeypatch: pytest.MonkeyPatch, fails: bool
) -> None:
    """Else the standby takes the silent primary for lost, and both take writes."""
    monkeypatch.setattr(archiver.limits, "LOG_CLAIM_LOOK_SECONDS", 0.01)
    gateway, lines, has_answered = Gateway(at(3)), list[archiver.Progress](), Event()

    def changes(after_us: int, at_us: int) -> Iterator[bytes]:
        claims.put_claim(target, claims.Claim(1, "a standby", FIRST, "b"))
        assert has_answered.wait(30)
        assert claims.is_ending(target, FIRST)
        if fails:
            raise TargetError("unreachable")
        yield b"a page"

    def report(line: archiver.Progress) -> None:
        lines.append(line)
        has_answered.set()

    monkeypatch.setattr(gateway, "changes", changes)
    in_pauses(monkeypatch, list, job=archiver)
    request = archiver.Request(target.address, CLUSTER, FIRST, at(0))
    archiver.Archiver(request, lambda: gateway, lambda: Lineage(run=7), report).run()
    assert [line.is_claimed for line in lines] == [True] * 3


def test_a_rehearsal_writes_nothing(target: Target) -> None:
    before = sorted(target.folder.rglob("*"))
    outcome = Cluster(target, "b").promote(takes_over=False)
    assert (outcome.error, outcome.timeline, outcome.time_us, outcome.is_complete) == ("", "", at(3), False)
    assert sorted(target.folder.rglob("*")) == before


def race(target: Target, monkeypatch: pytest.MonkeyPatch) -> None:
    """One standby has listed the claims, and another is promoted before its next step."""
    slow, quick, won = Cluster(target, "b"), Cluster(Target(target.address), "c"), list[Outcome]()
    monkeypatch.setattr(slow, "follow_forks", lambda: (slow.catch_up(), won.append(quick.promote())))
    assert "another cluster has claimed" in slow.promote().error
    assert (won[0].error, won[0].is_complete, won[0].time_us) == ("", False, at(3))
    publication.check_owner(Target(target.address), quick.id)


def test_of_two_standbys_only_one_takes_over(target: Target, monkeypatch: pytest.MonkeyPatch) -> None:
    race(target, monkeypatch)


def test_a_store_that_ignores_the_condition_gets_no_claim(
    target: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Target, "put_new", lambda *arguments: Target.put(*arguments) or True)
    assert "If-None-Match" in Cluster(target, "b").promote().error
    assert claims.claims_in(target) == []


def killed_after(suffix: str, standby: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    put_new = Target.put_new

    def put_and_die(target: Target, path: str, content: bytes) -> bool:
        is_new = put_new(target, path, content)
        if path.endswith(suffix):
            raise Killed
        return is_new

    with monkeypatch.context() as patch, pytest.raises(Killed):
        patch.setattr(Target, "put_new", put_and_die)
        standby.promote()


@pytest.mark.parametrize(("suffix", "hour"), [(".claim", 4), (".fork", 3)])
def test_a_killed_promotion_is_repeated_and_its_fork_never_moves(
    target: Target, monkeypatch: pytest.MonkeyPatch, suffix: str, hour: int
) -> None:
    standby = Cluster(target, "b")
    killed_after(suffix, standby, monkeypatch)
    put_log(target, VIEW, [3, 4])
    outcome = standby.promote()
    (claim,) = claims.claims_in(target)
    assert (outcome.time_us, standby.now.at_us, claim.fork.at_us) == (at(hour),) * 3
    assert outcome.since_us == claim.fork.since_us > at(hour)


def test_an_open_claim_pauses_other_standbys_until_one_of_them_is_forced(
    target: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    lost, other = Cluster(target, "b"), Cluster(target, "c")
    killed_after(".claim", lost, monkeypatch)
    other.follow_forks()
    assert other.taken == []
    with pytest.raises(StoreError, match="a promotion has claimed"):
        forks.check_goes_on(target, FIRST, at(1))
    assert "add --force" in other.promote().error
    outcome = other.promote(force=True)
    assert (outcome.error, outcome.time_us) == ("", at(3))
    assert claims.put_fork(target, 1, claims.Fork(at(3), at(4))).is_void
    assert forks.route(target, FIRST, at(3)) == ("c", outcome.since_us, None)


def test_nobody_mixes_timelines_when_the_former_primary_archives_past_the_fork(target: Target) -> None:
    promoted, behind = Cluster(target, "b"), Cluster(target, "c")
    outcome = promoted.promote()
    # The last one is a paused archiver's, and spans the fork.
    put_log(target, VIEW, [3, 4, 8])
    put_log(target, VIEW, [2, 3.5])
    promoted.archive(outcome, 5)
    behind.follow_forks()
    assert behind.taken == [(FIRST, 2), (FIRST, 3), ("b", 5)]
    forks.check_goes_on(target, "b", at(5))
    ahead = Cluster(target, "d", Position(FIRST, at(4), at(4), at(4)))
    with pytest.raises(forks.Diverged, match="restore this standby again"):
        ahead.follow_forks()
    assert "With --force" in ahead.promote().error
    assert len(claims.claims_in(target)) == 1


def test_a_forced_standby_that_lacks_the_present_primarys_commits_is_not_complete(target: Target) -> None:
    promoted = Cluster(target, "b")
    promoted.archive(promoted.promote(), 5)
    put_log(target, VIEW, [3, 4])
    run_archiver(target, 6, is_fenced=True)
    outcome = Cluster(target, "c", Position(FIRST, at(4), at(4), at(4))).promote(force=True)
    assert (outcome.error, outcome.time_us, outcome.is_complete) == ("", at(6), False)


def test_a_late_backup_of_the_former_primary_gets_neither_the_target_nor_a_restore(
    target: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    promoted = Cluster(target, "b")
    outcome = promoted.promote()
    with monkeypatch.context() as patch:
        # Its run had passed the check before the claim.
        patch.setattr(publication, "check_owner", lambda *arguments: None)
        late = put_backup(target, VIEW, 4)
    put_log(target, VIEW, [3, 4, 8])
    promoted.archive(outcome, 5)
    publication.check_owner(target, promoted.id)
    with pytest.raises(TargetError, match="another cluster has taken"):
        publication.check_owner(target, CLUSTER)
    bases = [base_of(backup, is_whole=True) for backup in target.backups()]
    assert survey(target, bases)[-1].restores == [(at(1), at(3))]
    warnings: list[str] = []
    (point,) = find(RestoreOptions([], [POSTGRES_KEYSPACE]), target, warnings)
    assert [(one.timeline, one.at_us) for one in point.log.chain] == [
        (FIRST, at(2)),
        (FIRST, at(3)),
        ("b", at(5)),
    ]
    assert [f"passes over backup {late.name}" in warning for warning in warnings] == [True]
    target.delete(segment_until(target, VIEW, 3))
    with pytest.raises(StoreDamaged, match="lacks the changes"):
        find(RestoreOptions([], [POSTGRES_KEYSPACE]), target, [])


def test_a_backup_after_the_logs_end_is_named(target: Target) -> None:
    later = put_backup(target, VIEW, 4)
    (warning,) = Cluster(target, "b").promote().warnings
    assert f"backup {later.name} has later commits" in warning


def test_a_restored_primary_stops_its_standby(target: Target) -> None:
    standby = Cluster(target, "b")
    standby.follow_forks()
    forks.check_goes_on(target, FIRST, at(3))
    put_log(target, in_timeline(2), [4, 5])
    standby.follow_forks()
    assert standby.now.at_us == at(3)
    with pytest.raises(forks.Diverged, match="begun anew"):
        forks.check_goes_on(target, FIRST, at(3))
    assert "begun anew" in standby.promote().error
    assert standby.promote(force=True).time_us == at(3)
    assert claims.fences(claims.claims_in(target), CLUSTER, timeline_of(in_timeline(2)))


@pytest.mark.parametrize("takes_over", [False, True])
def test_a_gap_stops_a_promotion_before_the_primary_is_fenced_unless_it_is_forced(
    target: Target, takes_over: bool
) -> None:
    target.delete(segment_until(target, VIEW, 2))
    standby = Cluster(target, "b")
    assert "up to 2024-10-04 01:00:00" in standby.promote(takes_over=takes_over).error
    assert claims.claims_in(target) == []
    outcome = standby.promote(takes_over=takes_over, force=True)
    assert (outcome.error, outcome.time_us, outcome.is_complete) == ("", at(1), False)
    assert ["lacks the segments" in warning for warning in outcome.warnings] == [True]


def test_a_passing_failure_costs_a_forced_promotion_nothing(
    target: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    standby, failures = Cluster(target, "b"), [Overtaken("another replayer has gone on meanwhile")]

    def follow_forks() -> None:
        if failures:
            raise failures.pop()
        standby.catch_up()

    monkeypatch.setattr(standby, "follow_forks", follow_forks)
    outcome = standby.promote(takes_over=False, force=True)
    assert (outcome.time_us, outcome.warnings) == (at(3), ())


def test_without_its_target_a_standby_is_promoted_only_by_force(target: Target) -> None:
    target.folder.rename(target.folder.with_name("away"))
    standby = Cluster(target, "b")
    assert "With --force" in standby.promote(takes_over=False).error
    assert "--force, without --take-over" in standby.promote(force=True).error
    outcome = standby.promote(takes_over=False, force=True)
    assert (outcome.error, outcome.time_us, len(outcome.warnings)) == ("", at(1), 1)
    assert not target.folder.exists()


def test_a_promoted_cluster_may_take_over_later_although_its_backup_is_pruned(target: Target) -> None:
    Cluster(target, "b").promote()
    rehearsed = Cluster(target, "c")
    with pytest.raises(TargetError, match="another cluster"):
        publication.check_may_take_over(target, rehearsed.id, ["000000-aa"])
    publication.check_may_take_over(target, rehearsed.id, ["000000-aa", FIRST])
    publication.take_over(target, rehearsed.id)
    publication.check_owner(target, rehearsed.id)


def test_only_a_later_promotion_fences_a_cluster(target: Target) -> None:
    first, second = Cluster(target, "b"), Cluster(target, "c")
    first.archive(first.promote(), 4)
    owners = [(CLUSTER, FIRST), (first.id, "b"), (second.id, "c")]
    assert [claims.fences(claims.claims_in(target), *one) for one in owners[:2]] == [True, False]
    assert second.promote().parent == "b"
    assert [claims.fences(claims.claims_in(target), *one) for one in owners] == [True, True, False]
    publication.take_over(target, CLUSTER)
    assert [claims.fences(claims.claims_in(target), one[0], "new") for one in owners] == [False, True, False]


@pytest.mark.parametrize("has_end", [False, True])
def test_a_fenced_cluster_takes_its_target_back_from_its_end_mark(
    target: Target, monkeypatch: pytest.MonkeyPatch, has_end: bool
) -> None:
    killed_after(".claim", Cluster(target, "b"), monkeypatch)
    if has_end:
        run_archiver(target, 4, is_fenced=True)
    standby = Standby(at(3), target.address, FIRST, at(3), is_fenced=True)
    request = Request(standby, Promotion(True, 1, True), CLUSTER, "a", 0, at(5), VIEW.backups.schedule)
    nobody: Any = None
    outcome = Promoter(request, target, lambda report: nobody, print).run().outcome
    assert (outcome.error, outcome.since_us) == ("", at(4 if has_end else 5))
    assert forks.route(target, FIRST, at(4)) == ("a" if has_end else FIRST, at(4), None)
    assert not claims.fences(claims.claims_in(target), CLUSTER, "a")


def test_a_stray_file_with_the_folders_name_stops_no_backup(target: Target) -> None:
    target.put("timelines", b"notes")
    publication.check_owner(target, CLUSTER)
    assert claims.claims_in(target) == []


def test_a_damaged_fork_is_never_followed(target: Target) -> None:
    Cluster(target, "b").promote()
    target.put("timelines/1.fork", target.get("timelines/1.fork").replace(b"17", b"16", 1))
    with pytest.raises(StoreDamaged, match="checksum"):
        forks.route(Target(target.address), FIRST, at(1))
