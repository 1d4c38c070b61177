"""Who runs a standby cluster's replayer, and what operators see of it, on virtual time. The test plays the jobs.

If this fails, a standby whose replay has stopped looks current, or a log goes on top of data that it doesn't continue.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import structs
from tests.backup.test_timelines import SCHEDULE, TARGET, Job
from tests.harness.seated import Serving

from ourodb.backup.log.forks import RESTORE_AGAIN
from ourodb.backup.log.segments import Gap
from ourodb.backup.log.supervisor import Gateway
from ourodb.backup.standby.replayer import Request
from ourodb.backup.standby.supervisor import StandbySupervisor
from ourodb.backup.taking.schedule import BackupSchedule, Wanted
from ourodb.base import limits
from ourodb.cluster.gossip import features
from ourodb.cluster.metadata import evolution, standby_rules
from ourodb.cluster.metadata.commands import ChooseServers, PauseHealing, ScheduleBackups
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.restore_state import Follow, Restore, Source
from ourodb.cluster.metadata.snapshot import decode_view, encode_view
from ourodb.cluster.metadata.standby_state import Promotion, Standby
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import InvalidRequest
from ourodb.server.admin import metrics
from ourodb.server.admin.health import problems
from ourodb.server.admin.standby import standby_report

pytestmark = pytest.mark.slow

TIMELINE = "00ff00ff00ff00ff"


@dataclass
class Replayer(Job):
    is_asked_to_end: bool = False

    def terminate(self) -> None:
        self.is_asked_to_end = True


class Following(Serving):
    """A standby cluster whose first two machines serve. The third one reports."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.serve_on(0, 1)
        self.jobs: list[Replayer] = []
        self._monkeypatch = monkeypatch
        for index in range(3):
            StandbySupervisor(self.node(index), partial(self._gateway, index), partial(self._start, index))
        self.standby = Standby(self.now_us(), TARGET, TIMELINE, self.now_us())
        self.change()
        self.until(lambda: self.jobs)

    def _gateway(self, index: int) -> Gateway | None:
        return Gateway("socket", self.gateways[index].seat) if index in self.gateways else None

    def _start(self, index: int, request: Request, gateway: Gateway) -> Replayer:
        self.jobs.append(Replayer(index, request))
        return self.jobs[-1]

    def change(self, **changes: Any) -> None:
        """Put a standby's state into all views, which otherwise takes a restore or a promotion."""
        standby = self.standby = structs.replace(self.standby, **changes)
        self._monkeypatch.setitem(
            evolution._CARRIERS, PauseHealing, lambda view, command: (replace(view, standby=standby), ())
        )
        self.submit(PauseHealing(False))
        self.until(lambda: all(self.node(index).view.standby == standby for index in range(3)))

    def now_us(self) -> int:
        return self.node(0).ports.clock.wall_us()

    def advance(self, **others: Any) -> int:
        at_us = self.now_us()
        self.jobs[-1].progress = {"timeline": TIMELINE, "at_us": at_us, "time_us": at_us, **others}
        self.until(lambda: self.report().position_us == at_us)
        return at_us

    def report(self) -> SimpleNamespace:
        return SimpleNamespace(**standby_report(self.node(2)))

    def warnings(self) -> str:
        found = (text for texts, _ in problems(self.node(2), [], []) for text in texts)
        return "\n".join(text for text in found if "this " in text or "backup" in text or "log" in text)

    def gauge(self, name: str) -> float:
        families = [*metrics._standby(self.node(2)), *metrics._backups(self.node(2))]
        return next(sum(one.values.values()) for one in families if one.name == name)


def test_a_replay_that_has_stopped_is_never_green(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = Following(monkeypatch)
    # The job hangs before its first report.
    ring.run_for(limits.LOG_OVERDUE_SECONDS + 1)
    assert "lacks the primary's commits" in ring.warnings()
    assert ring.gauge("ouro_standby_lag_seconds") > limits.LOG_OVERDUE_SECONDS
    ring.advance()
    assert (ring.warnings(), ring.report().node, ring.report().is_stopped) == ("", ring.id(0), False)

    gap = Gap(SimpleNamespace(address=TARGET), TIMELINE, ring.now_us(), ring.now_us())
    ring.advance(error=f"{gap}; if they can't be put back, {RESTORE_AGAIN}")
    assert "the change log in the target lacks the segments from" in ring.warnings()
    at_us = ring.advance(error=f"can't read {TARGET}/log/{'é' * 300}: no access")
    assert ("can't read log/é" in ring.warnings(), ring.warnings().endswith("no access")) == (True, True)
    assert (ring.report().lag_s < 10, ring.gauge("ouro_standby_failing")) == (True, 1)
    ring.jobs[0].state, ring.jobs[0].error = "failed", "its process was killed by signal 9"
    ring.until(lambda: len(ring.jobs) == 2)
    ring.jobs[1].progress = {"timeline": TIMELINE, "at_us": at_us, "time_us": at_us}
    ring.run_for(3)
    assert "killed by signal 9" in ring.warnings()
    ring.advance()
    assert (ring.warnings(), ring.gauge("ouro_standby_failing")) == ("", 0)

    ring.at(1).end_seat(0)
    ring.until(lambda: len(ring.jobs) == 3)
    assert (ring.jobs[1].is_asked_to_end, ring.jobs[2].machine) == (True, 1)
    ring.advance()
    ring.end_seat(1)
    ring.until(lambda: "no node runs PostgreSQL" in ring.warnings())


def test_a_job_may_finish_its_commit_and_has_no_rival_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = Following(monkeypatch)
    ring.change(promotion=Promotion(False, ring.now_us()))
    ring.until(lambda: ring.jobs[0].is_asked_to_end)
    assert "promotion hasn't ended" in ring.warnings()
    ring.change(promotion=None)
    ring.run_for(10)
    assert [job.state for job in ring.jobs] == ["running"]
    ring.until(lambda: len(ring.jobs) == 2)
    assert ring.jobs[0].state == "failed"


@pytest.mark.parametrize(
    ("change", "warning"),
    [
        ({"is_fenced": True}, "is fenced"),
        ({"recoveries": 1}, "restore it again"),
        ({"last_forced": -1}, "forced"),
    ],
)
def test_nothing_is_replayed_onto_data_that_the_log_doesnt_continue(
    monkeypatch: pytest.MonkeyPatch, change: dict[str, Any], warning: str
) -> None:
    ring = Following(monkeypatch)
    ring.change(**change)
    ring.until(lambda: ring.jobs[0].is_asked_to_end)
    ring.jobs[0].state = "done"
    ring.run_for(10)
    assert (len(ring.jobs), warning in ring.warnings()) == (1, True)


def test_a_fenced_primary_leaves_its_target_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    ring, runs = Following(monkeypatch), list[object]()
    ring.submit(ScheduleBackups(TARGET, 1, at_us=ring.now_us(), is_continuous=True))
    ring.change(is_fenced=True)
    schedules = [BackupSchedule(ring.node(index), lambda run, _: runs.append(run)) for index in range(3)]
    ring.run_for(limits.LOG_OVERDUE_SECONDS + 1)
    assert (runs, ring.warnings().count("\n")) == ([], 0)
    gauges = "ouro_standby_fenced", "ouro_standby", "ouro_backup_log_age_seconds"
    assert [*map(ring.gauge, gauges)] == [1, 0, 0]
    with pytest.raises(InvalidRequest, match="belongs to its primary"):
        schedules[0].set(Wanted(60, TARGET), print)
    with pytest.raises(InvalidRequest, match="leave out --continuous"):
        schedules[0].set(Wanted(60, "s3://other/place", is_continuous=True), print)


def test_only_a_restore_of_postgres_changes_what_the_cluster_is() -> None:
    ring = Serving()
    fenced = replace(
        carry_out(ring.node(0).view, SCHEDULE)[0], standby=Standby(1, TARGET, "", 1, is_fenced=True)
    )

    def restored(keyspace: str, follow: Follow | None = None) -> Any:
        source = Source(keyspace, keyspace, "000001-ab", 5, {}, follow=follow)
        return standby_rules.after_restore(fenced, Restore(9, TARGET, 7, (source,), (), 1))

    assert (restored("shop").standby, restored(POSTGRES_KEYSPACE).standby) == (fenced.standby, None)
    view = restored(POSTGRES_KEYSPACE, Follow(TARGET, TIMELINE, "/key", 3))
    assert decode_view(encode_view(view)).standby == Standby(7, TARGET, TIMELINE, 5, "/key", mode_epoch=3)
    assert (view.all_serve, view.backups.schedule, standby_rules.has_lost_changes(view)) == (
        True,
        None,
        False,
    )
    forced = {number: one.left_to(one.nodes[0], view.epoch) for number, one in view.ranges.items()}
    assert standby_rules.has_lost_changes(replace(view, ranges=forced))
    # The log of 0.6.0 could choose one server.
    view = replace(view, feature_level=features.RELEASE_7)
    with pytest.raises(InvalidRequest, match="all nodes of a standby cluster"):
        carry_out(view, ChooseServers(False))
    primary = replace(view, standby=None)
    assert carry_out(primary, ChooseServers(False))[0].mode_epoch > primary.mode_epoch
