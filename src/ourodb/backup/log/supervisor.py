"""Runs the archiver on the node whose PostgreSQL server has the lowest seat, and begins and ends timelines.

The archiver needs no fencing. Its gateway closes with the seat, and a segment that it writes late has the same changes
as its successor's.

A segment must not reach across a restore or a forced range, which the job can't see. The gateway reads such ranges only
once this node's view has the event. The supervisor kills the job as that view is applied, and so before the gateway's
next answer leaves the node.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec
import structlog

from ourodb.backup.log.archiver import Progress, Request
from ourodb.backup.log.claim_check import FENCED
from ourodb.backup.log.state import announce, archiver_node, log_state
from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.taking.schedule import NOT_DURABLE, Runner
from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import MICROS
from ourodb.base.timeline import Timeline
from ourodb.cluster.metadata.backups import ChangeLog, Schedule
from ourodb.cluster.metadata.change_log import REPLACED, derived_timeline
from ourodb.cluster.metadata.commands import BeginTimeline, Command, EndTimeline, Fence, LogArchived
from ourodb.cluster.metadata.submissions import Applied
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import OuroError
from ourodb.node.member import Member
from ourodb.replication.kv.gateway.session_reads import filled_us

log = structlog.get_logger()

TIMELINE_ENDED: Final = "the change log's timeline has ended; the next one begins with a backup"


class Gateway(NamedTuple):
    """The path of the socket of a server that takes logins, and its seat."""

    socket: str
    seat: int


class _Task(NamedTuple):
    """All that a job relies on. If any of it changes, another job takes its place."""

    timeline: str
    gateway: Gateway
    scheduled_us: int
    clock_steps: Timeline
    is_fenced: bool


class LogSupervisor:
    """One member's part in the change log. It sets no timer unless this node is to run the archiver.

    Args:
        gateway: that of this node's server, if it has one.
        start: starts the archiver.
    """

    def __init__(
        self, node: Member, gateway: Callable[[], Gateway | None], start: Callable[[Request, Gateway], Runner]
    ) -> None:
        self._node = node
        self._gateway = gateway
        self._start = start
        self._job: Runner | None = None
        self._task: _Task | None = None
        self._started_ms = 0
        self._error = ""
        self._is_submitting = self._is_stopped = False
        self._looks = Alarm(node.ports.scheduler, limits.LOG_LOOK_MS, self._look)
        self._soon = Alarm(node.ports.scheduler, 0, self._look)
        node.metadata.listen(lambda view, events: self._follow(view))
        self._follow(node.view)

    def stop(self) -> None:
        self._is_stopped = True
        self._looks.cancel()
        self._soon.cancel()
        self._end_job()

    def _follow(self, view: ClusterView) -> None:
        if self._job is not None and self._task != self._task_in(view):
            self._end_job()
        if self._schedule_in(view) is not None:
            self._soon.arm()

    def _schedule_in(self, view: ClusterView) -> Schedule | None:
        """The schedule, if this node is to archive for it."""
        schedule = view.backups.schedule
        if schedule is None or not schedule.is_continuous or schedule.is_paused or self._is_stopped:
            return None
        return schedule if archiver_node(view) == self._node.peers.me else None

    def _task_in(self, view: ClusterView) -> _Task | None:
        schedule, gateway = self._schedule_in(view), self._gateway()
        if schedule is None or gateway is None or not (timeline := timeline_of(view)):
            return None
        # The end mark's timestamp must be of a seat that began after the fence.
        if (is_fenced := view.standby is not None) and gateway.seat not in view.seats:
            return None
        return _Task(timeline, gateway, schedule.since_us, view.timeline, is_fenced)

    def _end_job(self) -> None:
        if self._job is not None:
            self._job.stop()
        self._job = self._task = None

    def _look(self) -> None:
        view = self._node.view
        schedule, task = self._schedule_in(view), self._task_in(view)
        if task != self._task:
            self._end_job()
        if schedule is None or schedule.log is None:
            return
        self._looks.arm()
        if not timeline_of(view) and view.standby is None:
            self._begin_timeline(view, schedule.log)
        elif task is not None and self._node.config.durability == "periodic":
            self._announce(task.timeline, 0, NOT_DURABLE)
        elif task is not None:
            if self._job is not None:
                self._tend(self._job, task.timeline, schedule.log)
            if self._job is None:
                self._start_job(task, schedule, schedule.log)

    def _begin_timeline(self, view: ClusterView, change_log: ChangeLog) -> None:
        if (timeline := derived_timeline(view)) and self._gateway() is not None:
            node = self._node
            # No scan reaches back beyond the last restore, whose end may be ahead of this node's clock.
            since_us = max(node.range_store.timestamp_us(), filled_us(view))
            command = BeginTimeline(timeline, since_us, node.ports.clock.wall_us())
            self._submit(command, ended=REPLACED if change_log.timeline else "")

    def _start_job(self, task: _Task, schedule: Schedule, change_log: ChangeLog) -> None:
        request = Request(
            schedule.target,
            self._node.view.cluster_id,
            task.timeline,
            change_log.since_us,
            change_log.archived_us,
            schedule.recipients,
            continues=schedule.last_us > 0,
            clock_steps=task.clock_steps,
            mode_epoch=self._node.view.mode_epoch,
            is_fenced=task.is_fenced,
        )
        self._job, self._task = self._start(request, task.gateway), task
        self._started_ms = self._node.peers.now_ms()

    def _tend(self, job: Runner, timeline: str, change_log: ChangeLog) -> None:
        """Pass the job's progress on, and let go of a job that has ended, unless the timeline is to end."""
        node, is_running = self._node, job.state == "running"
        progress = msgspec.convert(job.progress, Progress)
        if error := job.error or progress.ended or progress.error:
            self._announce(timeline, progress.archived_us, error)
        elif progress.archived_us:
            self._announce(timeline, progress.archived_us, "")
        if progress.is_complete:
            return
        if progress.is_claimed:
            self._submit(Fence(timeline, node.range_store.timestamp_us(), node.ports.clock.wall_us()))
        elif progress.ended and node.view.standby is None and not self._is_barren(change_log):
            self._submit(EndTimeline(timeline, progress.ended, node.ports.clock.wall_us()), progress.ended)
        elif progress.gap_us > change_log.gap_us:
            self._submit(
                LogArchived(timeline, progress.checked_us, progress.gap_us, node.ports.clock.wall_us())
            )
        elif progress.checked_us and progress.checked_us != change_log.archived_us:
            self._submit(LogArchived(timeline, progress.checked_us))
        elif not is_running and node.peers.now_ms() - self._started_ms >= limits.LOG_RETRY_SECONDS_MAX * 1000:
            self._end_job()

    def _is_barren(self, change_log: ChangeLog) -> bool:
        """Whether the timeline is young and has no segment. Its successor would probably fail in the same way."""
        state, age_us = log_state(self._node), self._node.range_store.timestamp_us() - change_log.since_us
        return (
            state is not None and not state.archived_us and age_us < limits.LOG_BARREN_PAUSE_SECONDS * MICROS
        )

    def _announce(self, timeline: str, archived_us: int, error: str) -> None:
        # A segment's path would fill the gossip field, and make each attempt's error a new one.
        error = re.sub(rf"/{timeline}/[\w./-]+", f"/{timeline}", error)
        announce(self._node, timeline, archived_us, error)
        if error and error != self._error:
            log.warning("the change log can't be archived; this node keeps trying", reason=error)
        elif self._error and not error:
            log.info("the change log is archived again")
        self._error = error

    def _submit(self, command: Command, ended: str = "") -> None:
        """Submit one command at a time. If it fails, the next look decides anew.

        Args:
            ended: why a timeline has ended, for this node's log.
        """

        def done(outcome: Applied | OuroError) -> None:
            self._is_submitting = False
            if ended and isinstance(outcome, Applied):
                log.warning(TIMELINE_ENDED, reason=ended)
            if isinstance(command, Fence) and isinstance(outcome, Applied):
                log.warning(FENCED)

        if not self._is_submitting:
            self._is_submitting = True
            self._node.metadata.submit_member(command, done)
