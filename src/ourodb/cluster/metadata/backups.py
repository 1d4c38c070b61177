"""What the metadata log knows of backups: the schedule, the one run that counts, and how the last ones ended.

An operator's run ends the one before. A scheduled run begins only if none is under way, and belongs to the schedule as
it is now: a change of what the schedule writes or prunes ends it.

A cluster that was started from snapshots has the id and the schedule of the original, which may still run and write to
the same target. Its voters skip terms (``amnesia``), so the first entry of its first leader pauses the schedule, before
any run can begin.

Times are the submitters' wall clocks, in microseconds since 1970. Snapshots of the view store these classes as they
are, so the names of their fields never change.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from ourodb.base import limits
from ourodb.cluster.metadata.commands import BeginBackup, EndBackup, ScheduleBackups
from ourodb.errors import InvalidRequest


class Run(msgspec.Struct, frozen=True, omit_defaults=True):
    """One attempt at a backup.

    Attributes:
        id: the index of the entry that began it.
        node: the member that coordinates it, and watches its runner.
        name, moment_us, bytes: of the backup, if it succeeded.
        error: why it failed.
        is_scheduled: the runner is a job of that node; else it is an operator's command.
    """

    id: int
    target: str
    began_us: int
    node: int = 0
    ended_us: int = 0
    name: str = ""
    moment_us: int = 0
    bytes: int = 0
    error: str = ""
    is_scheduled: bool = False


class ChangeLog(msgspec.Struct, frozen=True, omit_defaults=True):
    """The change log of a continuous schedule. ``change_log`` has its rules.

    Attributes:
        origin: the index and the time of the entry that set the schedule, or last ended a timeline. After a
            promotion, 0 and the id of the standby.
        timeline: the last one that has begun since then; it may be over (``backup.log.timelines``).
        begun: the index of the entry that began it, or that noted its last gap.
        since_us: the timestamp after which its first segment begins.
        archived_us: the archiver has found its segments in the target up to this timestamp; 0: none yet.
        has_backup: a scheduled run that began since that entry has succeeded.
        ended, ended_us: why and when the timeline before it ended, or its last gap was found.
        gap_us: the end of that gap; 0: it has none.
    """

    origin: tuple[int, int]
    timeline: str = ""
    begun: int = 0
    since_us: int = 0
    archived_us: int = 0
    has_backup: bool = False
    ended: str = ""
    ended_us: int = 0
    gap_us: int = 0


class Schedule(msgspec.Struct, frozen=True, omit_defaults=True):
    """The backups that the cluster takes by itself.

    Attributes:
        keep_s: older backups are pruned; 0: none is.
        without: keyspaces that are left out.
        rate: bytes a second that a node may upload; 0: any.
        since_us: when an operator set it.
        is_paused: the nodes' stores were restored, and no operator has set the schedule since.
        term: of the log's last entry; 0 within the entry that sets it.
        last_us: when its last successful run began; 0: none has succeeded.
        failed, failures: the last of its runs that have failed since, and their number.
        recipients: the public keys to encrypt to.
        log: with ``--continuous``.
    """

    target: str
    every_s: int
    keep_s: int = 0
    without: tuple[str, ...] = ()
    rate: int = 0
    since_us: int = 0
    is_paused: bool = False
    term: int = 0
    last_us: int = 0
    failed: Run | None = None
    failures: int = 0
    recipients: tuple[str, ...] = ()
    log: ChangeLog | None = None

    @property
    def is_continuous(self) -> bool:
        return self.log is not None

    @property
    def next_run(self) -> tuple[int, int]:
        """The next run is due so long after a moment: (the moment in microseconds, seconds)."""
        if self.failed is not None:
            doublings = min(self.failures - 1, limits.BACKUP_RETRY_DOUBLINGS_MAX)
            return self.failed.ended_us, min(limits.BACKUP_RETRY_SECONDS << doublings, self.every_s)
        log = self.log
        if log is not None and log.timeline and not log.has_backup:
            # Segments restore nothing until a backup lies in their timeline.
            return self.last_us or self.since_us, 0
        if self.last_us:
            return self.last_us, self.every_s
        # A backup from before the first timeline would have to be taken again.
        return self.since_us, limits.LOG_BEGIN_SECONDS if log is not None and not log.timeline else 0


class Backups(msgspec.Struct, frozen=True, omit_defaults=True):
    """The backups' part of the view.

    Attributes:
        run: the one that is under way.
        last: the last one that succeeded.
        failed: the last one that failed, if none has succeeded since.
    """

    schedule: Schedule | None = None
    run: Run | None = None
    last: Run | None = None
    failed: Run | None = None


def begun(backups: Backups, command: BeginBackup, index: int) -> Backups:
    """Begin a run with the entry ``index``. Raises InvalidRequest for a scheduled run that mustn't begin."""
    if command.is_scheduled:
        schedule = backups.schedule
        if backups.run is not None:
            raise InvalidRequest("a backup is under way")
        if schedule is None or schedule.is_paused or schedule.target != command.target:
            raise InvalidRequest("the schedule of backups has changed")
    run = Run(index, command.target, command.at_us, command.node, is_scheduled=command.is_scheduled)
    return replace(backups, run=run)


def ended(backups: Backups, command: EndBackup) -> Backups:
    """Record how the current run ended. Raises InvalidRequest for any other run."""
    run, schedule = backups.run, backups.schedule
    if run is None or run.id != command.run:
        raise InvalidRequest(why_over(backups, command.run))
    run = replace(run, ended_us=command.at_us, error=command.error[: limits.BACKUP_ERROR_CHARACTERS_MAX])
    if run.error:
        if run.is_scheduled and schedule is not None:
            schedule = replace(schedule, failed=run, failures=schedule.failures + 1)
        return replace(backups, schedule=schedule, run=None, failed=run)
    if run.is_scheduled and schedule is not None:
        schedule = replace(schedule, last_us=run.began_us, failed=None, failures=0)
        if schedule.log is not None and schedule.log.timeline and run.id > schedule.log.begun:
            schedule = replace(schedule, log=replace(schedule.log, has_backup=True))
    run = replace(run, name=command.name, moment_us=command.moment_us, bytes=command.bytes)
    return replace(backups, schedule=schedule, run=None, last=run, failed=None)


def why_over(backups: Backups, run: int) -> str:
    """Tell the runner why its run isn't the current one."""
    if backups.failed is not None and backups.failed.id == run:
        return f"the cluster has ended this backup: {backups.failed.error}"
    return "a newer backup has taken the place of this one"


def scheduled(backups: Backups, command: ScheduleBackups, index: int) -> Backups:
    """Set the schedule with the entry ``index``, and with a run that is due at once; or remove it."""
    old, run, failed = backups.schedule, backups.run, backups.failed
    new = Schedule(
        command.target,
        command.every_s,
        command.keep_s,
        command.without,
        command.rate,
        command.at_us,
        recipients=command.recipients,
        log=_log_after(old, command, index),
    )
    if run is not None and run.is_scheduled and (old is None or _work(old) != _work(new)):
        run = None
    if failed is not None and failed.is_scheduled:
        failed = None
    return replace(backups, schedule=new if new.every_s else None, run=run, failed=failed)


def _log_after(old: Schedule | None, command: ScheduleBackups, index: int) -> ChangeLog | None:
    """The change log goes on if its segments still go to the same place, for the same keys."""
    if not command.is_continuous:
        return None
    if old is None or old.log is None or old.is_paused:
        return ChangeLog((index, command.at_us))
    is_same = (old.target, old.recipients) == (command.target, command.recipients)
    return old.log if is_same else ChangeLog((index, command.at_us))


def _work(schedule: Schedule) -> tuple[object, ...]:
    """What the runner of a scheduled run is told."""
    return schedule.target, schedule.keep_s, schedule.without, schedule.rate, schedule.recipients


def in_term(backups: Backups, term: int) -> Backups:
    """Note the term of an entry, and pause the schedule if the voters have skipped terms before it."""
    schedule = backups.schedule
    if schedule is None or schedule.term == term:
        return backups
    backups = replace(backups, schedule=replace(schedule, term=term))
    has_skipped = schedule.term > 0 and term - schedule.term > limits.FORGOTTEN_TERMS // 2
    return paused(backups) if has_skipped else backups


def paused(backups: Backups) -> Backups:
    """Pause the schedule, and forget the run that was under way when the snapshots were taken."""
    if backups.schedule is None:
        return backups
    return replace(backups, schedule=replace(backups.schedule, is_paused=True), run=None)
