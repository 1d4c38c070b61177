"""Reports on backups and restores, from this node's view: for ``ouro status``, the page and the metrics.

Only a schedule can need attention. An operator who takes backups by hand, or none, knows that.
"""

from __future__ import annotations

import shlex
from typing import Any, Final

from ourodb.backup.targets.encryption import hints_of
from ourodb.backup.targets.target import NOT_MOUNTED
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.cluster.metadata.backups import Run, Schedule
from ourodb.cluster.metadata.restore_state import Restore
from ourodb.cluster.metadata.standby_rules import is_primarys_target
from ourodb.node.member import Member

UNITS: Final = (("d", 86_400), ("h", 3_600), ("m", 60), ("s", 1))


def backups_report(node: Member) -> dict[str, Any]:
    """Return the last backup, the last failure since, the schedule, and what is under way; each may be None.

    ``texts`` says the same in sentences, and is empty in a cluster that never had a backup.
    """
    backups, now_us = node.view.backups, node.ports.clock.wall_us()
    last, failed, run, schedule = backups.last, backups.failed, backups.run, backups.schedule
    report: dict[str, Any] = dict.fromkeys(("last", "failed", "under_way", "schedule", "restore"))
    if last is not None:
        report["last"] = {
            "name": last.name,
            "target": last.target,
            "moment_us": last.moment_us,
            "age_s": _age_s(backup_time_us(node, last), now_us),
            "bytes": last.bytes,
        }
    if failed is not None:
        report["failed"] = {"target": failed.target, "ended_us": failed.ended_us, "error": failed.error}
    if run is not None:
        report["under_way"] = {
            "target": run.target,
            "began_us": run.began_us,
            "node": run.node,
            "is_scheduled": run.is_scheduled,
        }
    if schedule is not None:
        report["schedule"] = {
            "target": schedule.target,
            "every_s": schedule.every_s,
            "keep_s": schedule.keep_s,
            "without": list(schedule.without),
            "rate": schedule.rate,
            "encrypted_to": list(hints_of(schedule.recipients)),
            "is_continuous": schedule.is_continuous,
            "is_paused": schedule.is_paused,
            "is_overdue": is_overdue(schedule, now_us),
            "failures": schedule.failures,
        }
    texts, restore = _texts(node, now_us), node.view.restores.run
    if restore is not None:
        names = [source.keyspace for source in restore.keyspaces]
        report["restore"] = {"target": restore.target, "began_us": restore.began_us, "keyspaces": names}
        texts.append(_restore_text(restore, now_us))
    return {**report, "texts": texts}


def backup_time_us(node: Member, run: Run) -> int:
    """Return the time of a backup's data by the present clocks. Its moment is a timestamp, which may be ahead."""
    now_us = node.ports.clock.wall_us()
    time_us = now_us - node.view.timeline.age_us(now_us, run.moment_us)
    return min(time_us, run.ended_us) if run.moment_us > run.ended_us else time_us


def is_overdue(schedule: Schedule, now_us: int) -> bool:
    """Whether the schedule has missed a whole interval: nodes keep old values for only two."""
    age_s = _age_s(schedule.last_us or schedule.since_us, now_us)
    return age_s > 2 * schedule.every_s + limits.BACKUP_OVERDUE_SECONDS


def warnings_of_backups(node: Member) -> tuple[list[str], str]:
    """Return what is wrong with the schedule, and the remedy."""
    backups, now_us = node.view.backups, node.ports.clock.wall_us()
    schedule = backups.schedule
    # A fenced primary has a warning of its own.
    if schedule is None or is_primarys_target(node.view, schedule.target):
        return [], ""
    if schedule.is_paused:
        return [
            f"the backups to {schedule.target} are paused, since this cluster was started from snapshots"
        ], (
            f"If the original cluster is gone, run `{schedule_command(schedule)}` with `--take-over`."
            " If this one is a copy of it: `ouro backup --every off`."
        )
    found = []
    if is_overdue(schedule, now_us):
        age = _since(schedule.last_us or schedule.since_us, now_us)
        found.append(
            f"backups are due every {duration_text(schedule.every_s)}, but none has succeeded for {age}"
        )
    if schedule.failed is not None:
        often = "" if schedule.failures == 1 else f" {schedule.failures} times in a row"
        found.append(f"the scheduled backup has failed{often}: {schedule.failed.error}")
        # Setting the schedule again accepts an empty target, which may be the share's mount point.
        purpose = (
            "Only to begin anew in that place" if NOT_MOUNTED in schedule.failed.error else "To try at once"
        )
        return found, f"The cluster keeps trying. {purpose}: `{schedule_command(schedule)}`."
    if backups.run is not None:
        return found, "The next one begins when the one under way has ended."
    return found, "The leader of the metadata log has to begin it; `ouro metadata` shows that node."


def _texts(node: Member, now_us: int) -> list[str]:
    backups = node.view.backups
    last, failed, run, schedule = backups.last, backups.failed, backups.run, backups.schedule
    texts = []
    if last is not None:
        age = _since(backup_time_us(node, last), now_us)
        texts.append(f"The last backup is {age} old: {last.name} in {last.target}")
    if failed is not None and (schedule is None or schedule.failed != failed):
        age = _since(failed.ended_us, now_us)
        texts.append(f"A backup to {failed.target} failed {age} ago: {failed.error}")
    if schedule is not None and not is_primarys_target(node.view, schedule.target):
        texts.append(_schedule_text(schedule, now_us, is_running=run is not None))
    if run is not None:
        texts.append(f"A backup to {run.target} has been under way for {_since(run.began_us, now_us)}")
    return texts


def _schedule_text(schedule: Schedule, now_us: int, *, is_running: bool) -> str:
    text = f"Backups go to {schedule.target} every {duration_text(schedule.every_s)}"
    if schedule.recipients:
        text += f", encrypted to {' and '.join(hints_of(schedule.recipients))}"
    if schedule.without:
        text += f", without {', '.join(schedule.without)}"
    text += (
        f", and are kept for {duration_text(schedule.keep_s)}"
        if schedule.keep_s
        else ", and are never pruned"
    )
    if schedule.is_paused:
        return f"{text}; paused"
    since_us, wait_s = schedule.next_run
    left_s = wait_s - _age_s(since_us, now_us)
    return text if is_running or left_s <= 0 else f"{text}; the next in {rounded_duration(left_s)}"


def _restore_text(restore: Restore, now_us: int) -> str:
    first, *others = (source.keyspace for source in restore.keyspaces)
    what = f"{len(others) + 1} keyspaces" if others else f"keyspace {first}"
    text = (
        f"A restore of {what} from {restore.target} has been under way for {_since(restore.began_us, now_us)}"
    )
    if restore.is_relayed:
        text += "; it needs its command to run"
    return f"{text} (ouro restore --cancel gives it up)"


def schedule_command(schedule: Schedule) -> str:
    """The command that sets this schedule."""
    words = ["ouro", "backup", schedule.target, "--every", duration_text(schedule.every_s)]
    if schedule.keep_s:
        words += ["--keep", duration_text(schedule.keep_s)]
    if schedule.is_continuous:
        words.append("--continuous")
    if schedule.rate:
        words += ["--rate", f"{schedule.rate / 1000:.12g}kB"]
    for name in schedule.without:
        words += ["--without", name]
    for key in schedule.recipients:
        words += ["--encrypt-to", key]
    return shlex.join(words)


def _age_s(moment_us: int, now_us: int) -> int:
    return max(now_us - moment_us, 0) // MICROS


def _since(moment_us: int, now_us: int) -> str:
    return rounded_duration(_age_s(moment_us, now_us))


def duration_text(seconds: int) -> str:
    """Format a duration as ``--every`` takes it."""
    return next(f"{seconds // length}{unit}" for unit, length in UNITS if seconds % length == 0)


def rounded_duration(seconds: int) -> str:
    """Format a duration in the largest unit of which it has two."""
    return next(
        (f"{seconds // length}{unit}" for unit, length in UNITS if seconds >= 2 * length), f"{seconds}s"
    )
