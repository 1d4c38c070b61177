"""The schedule of backups on virtual time; the test plays the runners.

If this fails, backups stop without a word when a node dies or a clock jumps, each run ends the one before so that none
ever finishes, or a copy of a cluster prunes the backups of the original.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import Any

import pytest
from tests.backup.test_earlier_disk import backup
from tests.harness.virtual_ring import Doorkeeper, Ring

from ourodb.backup.taking.schedule import BackupSchedule, Wanted
from ourodb.base import limits
from ourodb.base.ports import MICROS, Ports
from ourodb.cluster.metadata.backups import Backups, Schedule, begun, ended, scheduled
from ourodb.cluster.metadata.commands import BeginBackup, Command, EndBackup, ScheduleBackups
from ourodb.errors import InvalidRequest, OuroError
from ourodb.server.admin.backups import backups_report, warnings_of_backups
from ourodb.sim.machine import Machine

pytestmark = pytest.mark.slow

TARGET = "s3://bucket/prefix"
DAY_US = 86_400 * MICROS


@dataclass
class Runner:
    """What a node sees of the process of a run."""

    machine: int
    run: int
    began_ms: int
    state: str = "running"
    error: str = ""
    progress: dict[str, Any] = field(default_factory=dict)

    def stop(self) -> None:
        self.state, self.error = "failed", "it was stopped"


class Scheduled:
    """A ring whose nodes follow the schedule."""

    def __init__(self, nodes: int = 3) -> None:
        self.ring = Ring(nodes)
        self.runners: list[Runner] = []
        self.schedules: dict[int, BackupSchedule] = {}
        for index in range(nodes):
            self.attach(index)

    def attach(self, index: int) -> None:
        self.schedules[index] = BackupSchedule(self.ring.node(index), partial(self._start, index))

    def _start(self, index: int, run: int, schedule: Schedule) -> Runner:
        self.runners.append(Runner(index, run, self.ring.node(index).peers.now_ms()))
        return self.runners[-1]

    @property
    def node(self) -> Any:
        return next(machine.program.member for machine in self.ring.machines if machine.is_ready)

    @property
    def backups(self) -> Backups:
        return self.node.view.backups

    def _wait(self, act: Any) -> Any:
        outcomes: list[Any] = []
        act(outcomes.append)
        self.node.ports.arm()
        assert self.ring.world.run_until(lambda: bool(outcomes), 20)
        assert not isinstance(outcomes[0], OuroError), outcomes[0]
        return outcomes[0]

    def set(self, every_s: int, **options: Any) -> None:
        schedule = self.schedules[self.ring.index(self.node.peers.me)]
        self._wait(partial(schedule.set, Wanted(every_s, **{"target": TARGET, **options})))

    def submit(self, command: Command) -> None:
        self._wait(partial(self.node.metadata.submit_member, command))

    def now_us(self) -> int:
        return self.node.ports.clock.wall_us()

    def succeed(self, runner: Runner) -> None:
        assert self.ring.world.run_until(lambda: self.node.view.epoch >= runner.run, 5)
        self.submit(EndBackup(runner.run, self.now_us(), f"{runner.run:06}-ab", self.now_us()))
        runner.state = "done"

    def runner(self, number: int, within_s: float) -> Runner:
        """The runner with this number, from 1 on, which has to be the last that has started."""
        assert self.ring.world.run_until(lambda: len(self.runners) >= number, within_s)
        assert len(self.runners) == number
        return self.runners[-1]

    def stays_at(self, count: int, seconds: float) -> None:
        self.ring.run_for(seconds)
        assert len(self.runners) == count

    def restore(self, *indexes: int) -> None:
        """All nodes die, and these start from snapshots."""

        def build(machine: Machine, ports: Ports) -> Doorkeeper:
            program = Doorkeeper(self.ring, machine, ports)
            program.node.is_restored = True
            return program

        machines = [self.ring.machines[index] for index in indexes]
        for machine in self.ring.machines:
            content = backup(machine)
            machine.kill()
            machine.disk.wipe()
            machine.disk.content = content
        for machine in machines:
            machine.build = build
            machine.start()
        assert self.ring.world.run_until(lambda: all(machine.is_ready for machine in machines), 10)
        for index in indexes:
            self.attach(index)


def test_the_first_run_begins_at_once_and_none_displaces_a_live_one() -> None:
    cluster = Scheduled()
    assert backups_report(cluster.node)["texts"] == []
    cluster.set(10)
    first = cluster.runner(1, 2)
    cluster.ring.node(first.machine).metadata.hand_over()
    cluster.stays_at(1, 15)
    assert not cluster.ring.node(first.machine).metadata.leads
    assert first.state == "running"
    cluster.succeed(first)
    second = cluster.runner(2, 2)
    assert second.machine != first.machine
    cluster.succeed(second)
    cluster.stays_at(2, 8)
    third = cluster.runner(3, 4)
    cluster.set(0)
    cluster.stays_at(3, 12)
    assert third.error == "it was stopped"
    assert (cluster.backups.schedule, cluster.backups.run) == (None, None)


def test_failures_are_retried_ever_later_and_need_attention_until_one_succeeds() -> None:
    cluster = Scheduled(1)
    cluster.set(60)
    for number in range(1, 8):
        runner = cluster.runner(number, 65)
        runner.state, runner.error = "failed", "the bucket is gone"
    last = cluster.runner(8, 65)
    starts_ms = [runner.began_ms for runner in cluster.runners]
    waits_s = [(later - earlier) // 5000 * 5 for earlier, later in pairwise(starts_ms)]
    assert waits_s == [5, 10, 20, 40, 60, 60, 60]
    (overdue, failing), remedy = warnings_of_backups(cluster.node)
    assert overdue == "backups are due every 1m, but none has succeeded for 4m"
    assert failing == "the scheduled backup has failed 7 times in a row: the bucket is gone"
    assert f"`ouro backup {TARGET} --every 1m`" in remedy
    cluster.succeed(last)
    assert warnings_of_backups(cluster.node)[0] == []


def test_another_node_takes_over_from_one_that_dies() -> None:
    cluster = Scheduled()
    cluster.set(3600)
    first = cluster.runner(1, 2)
    cluster.ring.kill(first.machine)
    second = cluster.runner(2, limits.BACKUP_NODE_DOWN_SECONDS + limits.BACKUP_RETRY_SECONDS + 8)
    assert second.machine != first.machine
    assert "went down" in cluster.backups.failed.error


def test_a_node_that_restarts_ends_the_run_that_it_had() -> None:
    cluster = Scheduled(1)
    cluster.set(3600)
    first = cluster.runner(1, 2)
    cluster.ring.kill(0)
    cluster.ring.start(0)
    cluster.attach(0)
    assert cluster.runner(2, limits.BACKUP_RETRY_SECONDS + 3).run > first.run
    assert "was restarted" in cluster.backups.failed.error


def test_the_schedule_waits_for_an_operators_run_while_its_command_lives() -> None:
    cluster = Scheduled(1)
    cluster.set(10)
    first = cluster.runner(1, 2)
    cluster.submit(BeginBackup("/elsewhere", cluster.now_us(), cluster.node.peers.me))
    for _ in range(5):
        cluster.schedules[0].hear(cluster.backups.run.id)
        cluster.stays_at(1, limits.BACKUP_COMMAND_SILENT_SECONDS / 2)
    assert first.error == "it was stopped"
    cluster.runner(2, limits.BACKUP_COMMAND_SILENT_SECONDS)
    assert "its command was killed" in cluster.backups.failed.error
    assert cluster.backups.schedule.failures == 0


@pytest.mark.parametrize("jump_us", [-365 * DAY_US, -50 * MICROS, 365 * DAY_US])
def test_a_clock_that_jumps_neither_stops_the_backups_nor_floods(jump_us: int) -> None:
    cluster = Scheduled(1)
    cluster.set(100)
    cluster.succeed(cluster.runner(1, 2))
    cluster.ring.machines[0].jump(jump_us)
    cluster.succeed(cluster.runner(2, 102))
    cluster.stays_at(2, 98)
    cluster.runner(3, 4)


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_cluster_from_snapshots_takes_no_backup_until_it_is_told(nodes: int) -> None:
    cluster = Scheduled(nodes)
    cluster.set(2, keep_s=86_400)
    cluster.succeed(cluster.runner(1, 2))
    cluster.restore(*range(nodes))
    cluster.stays_at(1, 10)
    texts, remedy = warnings_of_backups(cluster.node)
    assert "are paused" in texts[0]
    assert f"`ouro backup {TARGET} --every 2s --keep 1d` with `--take-over`" in remedy
    cluster.set(2)
    cluster.runner(2, 2)


def test_one_node_from_a_snapshot_that_is_told_to_go_on_alone_takes_no_backup() -> None:
    cluster = Scheduled()
    cluster.set(2)
    cluster.succeed(cluster.runner(1, 2))
    cluster.restore(0)
    cluster.node.metadata.recover_majority()
    cluster.stays_at(1, 6)
    assert cluster.node.metadata.leads
    assert cluster.backups.schedule.is_paused


def test_the_schedule_goes_on_if_only_one_node_comes_from_a_snapshot() -> None:
    cluster = Scheduled()
    cluster.set(2)
    cluster.succeed(cluster.runner(1, 2))
    cluster.restore(0)
    for index in (1, 2):
        cluster.ring.start(index)
        cluster.attach(index)
    cluster.runner(2, 10)
    assert not cluster.backups.schedule.is_paused


def test_the_log_refuses_a_scheduled_run_that_a_stale_leader_begins() -> None:
    backups = scheduled(Backups(), ScheduleBackups(TARGET, 60), 1)
    begin = BeginBackup(TARGET, 1, 1, is_scheduled=True)
    with pytest.raises(InvalidRequest, match="under way"):
        begun(begun(backups, BeginBackup(TARGET, 1, 2), 5), begin, 6)
    with pytest.raises(InvalidRequest, match="has changed"):
        begun(scheduled(backups, ScheduleBackups("file:///other", 60), 1), begin, 6)


def test_a_run_survives_a_new_interval_but_not_a_new_retention() -> None:
    backups = scheduled(Backups(), ScheduleBackups(TARGET, 60, 3600), 1)
    backups = begun(backups, BeginBackup(TARGET, 1, 1, is_scheduled=True), 5)
    assert scheduled(backups, ScheduleBackups(TARGET, 120, 3600), 1).run == backups.run
    with pytest.raises(InvalidRequest):
        ended(scheduled(backups, ScheduleBackups(TARGET, 60, 86_400), 1), EndBackup(5, 2, "000001-ab", 2))
