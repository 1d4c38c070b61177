"""Takes the scheduled backups, and ends the runs whose runners have died.

The leader of the metadata log begins a run when the schedule is due and no run is under way; the log checks both again
(``cluster.metadata.backups``). It then starts the runner as its job, and keeps it when another node comes to lead.

Each run has a node that watches its runner: a job by its process, an operator's command by its signs of life. That node
ends the run when the runner is gone, and the leader ends it when that node is down. So a live run is never displaced,
and a dead one is over within seconds. A failed run is retried with exponential backoff, and goes on with what it has
uploaded.

The log has wall clock times, of several nodes. A run is due when the wall clock or the monotonic clock says that the
wait is over, or if the wait began in the future. So a clock that jumps causes one early backup, and stops none.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Annotated, Any, Final, Protocol

import msgspec
import structlog

from ourodb.base import limits
from ourodb.base.ports import MICROS, NodeId, Timer
from ourodb.cluster.metadata import standby_rules
from ourodb.cluster.metadata.backups import Backups, Run, Schedule
from ourodb.cluster.metadata.commands import BeginBackup, Command, EndBackup, ScheduleBackups
from ourodb.cluster.metadata.submissions import Applied
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member

log = structlog.get_logger()

NOT_DURABLE: Final = (
    "--continuous needs --durability group on all nodes; under periodic a power loss can undo commits that the change"
    " log already has"
)

Count = Annotated[int, msgspec.Meta(ge=0, lt=1 << 62)]
Recipient = Annotated[str, msgspec.Meta(pattern=r"^age1[0-9a-z]{58}\Z")]
"""A public key. The log must never get a private one."""


class Wanted(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of ``/backup/schedule``; see ``Schedule``. An interval of 0 removes the schedule.

    Attributes:
        check_only: only say whether it would be refused.
    """

    every_s: Count
    target: str = ""
    keep_s: Count = 0
    without: tuple[str, ...] = ()
    rate: Count = 0
    check_only: bool = False
    recipients: Annotated[tuple[Recipient, ...], msgspec.Meta(max_length=limits.BACKUP_RECIPIENTS_MAX)] = ()
    is_continuous: bool = False


class Runner(Protocol):
    """The process of a scheduled run; see ``jobs.Job``."""

    error: str

    @property
    def state(self) -> str:
        """One of "running", "done" and "failed"."""
        ...

    @property
    def progress(self) -> Mapping[str, Any]:
        """In the end, it has the ``warnings`` of the run."""
        ...

    def stop(self) -> None: ...


class _Since:
    """Measures for how long a value has been the same."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._value: object = None
        self._since_ms = now_ms()

    def seconds(self, value: object) -> float:
        """Seconds since the first of the consecutive calls with this value."""
        if value != self._value:
            self._value, self._since_ms = value, self._now_ms()
        return (self._now_ms() - self._since_ms) / 1000


class BackupSchedule:
    """One member's part in the schedule. It sets no timer while there is neither a schedule nor a run."""

    def __init__(self, node: Member, start: Callable[[int, Schedule], Runner]) -> None:
        """
        Args:
            start: starts the runner for a run's id.
        """
        self._node = node
        self._start = start
        self._runner: Runner | None = None
        self._run = 0
        """The run that ``_runner`` works, or worked, for."""
        self._proposed_us = 0
        """Tells a run that this process began from one that the node began before a restart."""
        self._heartbeats = 0
        self._is_submitting = False
        self._is_stopped = False
        self._timer: Timer | None = None
        self._waited, self._silent, self._down, self._running = (_Since(node.peers.now_ms) for _ in range(4))
        self._seen: Backups | None = None
        node.metadata.listen(lambda view, events: self._follow(view.backups))
        self._follow(node.view.backups)

    def stop(self) -> None:
        """Kill the runner. The leader ends its run, or this node does after its next start."""
        self._is_stopped = True
        if self._timer is not None:
            self._timer.cancel()
        if self._runner is not None:
            self._runner.stop()

    # The admin port

    def set(self, wanted: Wanted, done: Callable[[dict[str, Any] | OuroError], None]) -> None:
        """Set or remove the schedule. The answer's ``former`` is the target of the one before.

        It has ``ends_log`` if only that one is continuous.

        Raises:
            InvalidRequest: the request is wrong.
        """
        node, former = self._node, self._node.view.backups.schedule
        answer: dict[str, Any] = {"former": None if former is None else former.target}
        if former is not None and former.is_continuous and not wanted.is_continuous:
            answer["ends_log"] = True
        command = ScheduleBackups()
        if wanted.every_s:
            self._check(wanted)
            if former is not None and former.recipients and not wanted.recipients:
                raise InvalidRequest(
                    "the present schedule is encrypted; add --encrypt-to, or end it first with --every off"
                )
            command = ScheduleBackups(
                wanted.target,
                wanted.every_s,
                wanted.keep_s,
                wanted.without,
                wanted.rate,
                self._now_us(),
                wanted.recipients,
                wanted.is_continuous,
            )
        if wanted.check_only:
            done(answer)
            return
        node.metadata.submit_member(
            command, lambda outcome: done(outcome if isinstance(outcome, OuroError) else answer)
        )

    def _check(self, wanted: Wanted) -> None:
        standby_rules.check_backup(self._node.view, wanted.target, is_continuous=wanted.is_continuous)
        if wanted.is_continuous:
            self._check_continuous(wanted)
        if wanted.every_s > limits.BACKUP_EVERY_DAYS_MAX * 86_400:
            raise InvalidRequest(
                f"--every takes at most {limits.BACKUP_EVERY_DAYS_MAX}d, since the nodes keep old values for twice"
                " as long; have cron run rarer backups"
            )
        for name in wanted.without:
            if name not in self._node.view.schema.keyspaces:
                raise InvalidRequest(f"--without {name}: there is no such keyspace")

    def _check_continuous(self, wanted: Wanted) -> None:
        node = self._node
        if POSTGRES_KEYSPACE in wanted.without or POSTGRES_KEYSPACE not in node.view.schema.keyspaces:
            cause = (
                "--without leaves it out" if POSTGRES_KEYSPACE in wanted.without else "this cluster has none"
            )
            raise InvalidRequest(f"--continuous logs only PostgreSQL's data, and {cause}")
        if node.config.durability == "periodic":
            raise InvalidRequest(NOT_DURABLE)

    def hear(self, run: int) -> None:
        """Note that the operator's command of this run is alive."""
        current = self._node.view.backups.run
        self._heartbeats += current is not None and current.id == run

    # Every second

    def look_soon(self) -> None:
        """Don't wait for the next second: the view has changed, or the runner has ended."""
        self._look_in(0)

    def _follow(self, backups: Backups) -> None:
        if backups is not self._seen:
            self._seen = backups
            self.look_soon()

    def _look_in(self, delay_ms: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None if self._is_stopped else self._node.ports.scheduler.after(delay_ms, self._look)

    def _look(self) -> None:
        backups = self._node.view.backups
        run, schedule = backups.run, backups.schedule
        self._timer = None
        if run is not None or schedule is not None or self._runner is not None:
            self._look_in(limits.BACKUP_SCHEDULE_LOOK_MS)
        self._tend_runner(backups)
        if run is not None:
            if run.is_scheduled:
                # The next interval counts from here.
                self._waited.seconds(run.began_us)
            self._start_runner(run, schedule)
            error = self._why_dead(run)
            if error:
                self._submit(EndBackup(run.id, self._now_us(), error=error))
        elif schedule is not None and self._is_due(schedule) and not self._is_submitting:
            self._proposed_us = self._now_us()
            self._submit(BeginBackup(schedule.target, self._proposed_us, self._me, is_scheduled=True))

    def _tend_runner(self, backups: Backups) -> None:
        """Kill the runner if its run has failed or was displaced, and let go of it when it has ended."""
        runner = self._runner
        if runner is None:
            return
        is_current = backups.run is not None and backups.run.id == self._run
        # It prunes after its run has ended.
        has_succeeded = backups.last is not None and backups.last.id == self._run
        is_too_old = self._running.seconds(self._run) > limits.BACKUP_RUN_SECONDS_MAX
        if runner.state == "running":
            if is_too_old or self._is_suspended(backups.schedule) or not (is_current or has_succeeded):
                runner.stop()
        elif not is_current:
            self._runner = None
            if has_succeeded:
                for warning in filter(None, [*runner.progress.get("warnings", ()), runner.error]):
                    log.warning("a scheduled backup is complete, with a warning", what=warning)
            elif backups.failed is not None and backups.failed.id == self._run:
                log.warning("a scheduled backup has failed", reason=backups.failed.error)

    def _start_runner(self, run: Run, schedule: Schedule | None) -> None:
        is_own = run.is_scheduled and run.node == self._me and run.began_us == self._proposed_us
        if is_own and schedule is not None and run.id != self._run:
            self._run, self._runner = run.id, self._start(run.id, schedule)

    def _why_dead(self, run: Run) -> str:
        """Why this node has to end the run; empty if it hasn't."""
        node, runner = self._node, self._runner
        if run.node != self._me:
            is_up = bool(node.peers.up.get(NodeId(run.node)))
            is_gone = self._down.seconds((run.id, is_up)) >= limits.BACKUP_NODE_DOWN_SECONDS and not is_up
            return f"node {run.node}, which ran it, went down" if is_gone and node.metadata.leads else ""
        if not run.is_scheduled:
            is_silent = (
                self._silent.seconds((run.id, self._heartbeats)) >= limits.BACKUP_COMMAND_SILENT_SECONDS
            )
            return "its command was killed, or has lost its connection" if is_silent else ""
        if runner is None or run.id != self._run:
            return f"node {run.node}, which ran it, was restarted"
        return "" if runner.state == "running" else runner.error or "its runner ended without a backup"

    def _is_due(self, schedule: Schedule) -> bool:
        """Whether this node has to begin a run now."""
        if self._is_suspended(schedule):
            return False
        since_us, wait_s = schedule.next_run
        # Every node measures, since it may come to lead.
        waited_s, by_wall_s = self._waited.seconds(since_us), (self._now_us() - since_us) / MICROS
        is_over = max(waited_s, by_wall_s) >= wait_s or by_wall_s < -limits.BACKUP_CLOCK_AHEAD_SECONDS_MAX
        return is_over and not schedule.is_paused and self._runner is None and self._node.metadata.leads > 0

    def _submit(self, command: Command) -> None:
        """Submit one command at a time. If it fails, the next look decides anew."""

        def done(outcome: Applied | OuroError) -> None:
            self._is_submitting = False

        if not self._is_submitting:
            self._is_submitting = True
            self._node.metadata.submit_member(command, done)

    def _is_suspended(self, schedule: Schedule | None) -> bool:
        """Whether another cluster has taken the target over, and fenced this one."""
        return schedule is not None and standby_rules.is_primarys_target(self._node.view, schedule.target)

    @property
    def _me(self) -> NodeId:
        return self._node.peers.me

    def _now_us(self) -> int:
        return self._node.ports.clock.wall_us()
