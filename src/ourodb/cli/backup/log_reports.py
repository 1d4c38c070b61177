"""What ``ouro backup list`` and ``verify`` say of the change log."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

from ourodb.backup.contents.moments import moment_text, moments_of, timeline_of
from ourodb.backup.log import segments
from ourodb.backup.log.bases import Base, base_of
from ourodb.backup.log.survey import TimelineSurvey, check_segments, joined, survey
from ourodb.backup.manifest import Backup
from ourodb.backup.targets.target import Target, schema_path
from ourodb.backup.targets.transfers import Meter
from ourodb.backup.targets.verification import Verified
from ourodb.base.timeline import NO_STEPS, Timeline
from ourodb.cli.console import size
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import StoreError

DAMAGE_NAMED_MAX: Final = 5


@dataclass(slots=True)
class LogReport:
    """The change log in a target. All times are by the cluster's clocks, as ``--at`` takes them.

    Attributes:
        restorable: the spans of time that the log and the backups around it restore.
        faults: why a restore doesn't reach the log's end.
        warnings: the other gaps, and a log that is older than the newest backup.
        damage: the errors of the segments that ``verify`` has found damaged, by their paths.
    """

    segments: int = 0
    bytes: int = 0
    timelines: list[dict[str, Any]] = field(default_factory=list)
    restorable: list[dict[str, int]] = field(default_factory=list)
    faults: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    damage: dict[str, str] = field(default_factory=dict)

    def lines(self) -> list[str]:
        spans = [
            f"with the change log, PostgreSQL can be restored from {as_listed(one['from_us'])}"
            f" to {as_listed(one['to_us'])}"
            for one in self.restorable
        ]
        damage = [*self.damage.values()]
        if len(damage) > DAMAGE_NAMED_MAX + 1:
            damage[DAMAGE_NAMED_MAX:] = [f"{len(damage) - DAMAGE_NAMED_MAX} more segments are damaged"]
        return [*spans, *(f"! {text}" for text in (*damage, *self.faults, *self.warnings))]

    @property
    def is_sound(self) -> bool:
        return not (self.damage or self.faults)

    def amount(self) -> str:
        return f"{self.segments} segment{'s' * (self.segments != 1)} of the change log, {size(self.bytes)}"


def verify_log(
    target: Target, verified: Verified, meter: Meter, watch: Callable[[], None]
) -> LogReport | None:
    """Read all segments of a target whose backups are verified, and return as ``log_report``."""
    # A restore doesn't need the file with the schema.
    broken = {name for one in verified.damage for name in one.backups if one.path != schema_path(name)}
    bases, unlocked, histories = [], set(), []
    has_log = bool(segments.timelines_in(target))
    # A backup may have ended meanwhile, and a prune may have deleted the segments of those before it.
    for backup in target.each_backup(target.names()):
        bases.append(base_of(backup, is_whole=backup.name not in broken))
        if not backup.is_outline:
            unlocked.add(bases[-1].timeline)
            if has_log and bases[-1].is_whole:
                histories += history_of(backup)
    damage = check_segments(target, unlocked, meter, watch)
    if (report := log_report(target, bases, histories, damage)) is not None:
        report.damage = damage
    return report


def history_of(backup: Backup) -> list[tuple[int, int]]:
    """The span of time for which a backup has PostgreSQL's data, if it has them. It must not be an outline."""
    since_us = moments_of([backup])[backup.name].get(POSTGRES_KEYSPACE)
    return [] if since_us is None else [(since_us, timeline_of(backup).time_of(backup.cut.moment_us))]


def log_report(
    target: Target,
    bases: Sequence[Base],
    histories: Iterable[tuple[int, int]],
    damaged: Collection[str] = (),
) -> LogReport | None:
    """Return None if the target has no change log, and its newest backup expects none.

    Args:
        bases, damaged: as for ``survey``.
        histories: the spans of time for which whole backups have PostgreSQL's data.
    """
    timelines, newest = survey(target, bases, damaged), bases[-1] if bases else None
    if not timelines and not (newest and newest.timeline):
        return None
    report, spans = LogReport(), []
    whole_us = max((base.moment_us for base in bases if base.is_whole), default=0)
    for timeline in timelines:
        clock = _clock_of(target, timeline)
        spans += [(clock.time_of(start), clock.time_of(end)) for start, end in timeline.restores]
        _add(report, timeline, clock, whole_us)
    report.restorable = [
        {"from_us": start, "to_us": end}
        for start, end in joined([*spans, *histories])
        if any(start <= at_us <= end for at_us, _ in spans)
    ]
    last = timelines[-1] if timelines else None
    if last is not None and last.base is None and last.last.at_us > whole_us:
        report.faults.append(
            f"the change log's newest timeline, {last.name}, continues no whole backup, so it restores nothing;"
            " take a backup, or wait for the one that ouro status shows"
        )
    ends = {timeline.name: timeline.last.at_us for timeline in timelines}
    if newest is not None and newest.timeline and ends.get(newest.timeline, 0) < newest.moment_us:
        report.warnings.append(
            f"the change log has nothing after backup {newest.name}; ouro status shows whether it has stopped"
        )
    return report


def _add(report: LogReport, timeline: TimelineSurvey, clock: Timeline, whole_us: int) -> None:
    """Add a timeline. ``whole_us`` is the moment of the target's newest whole backup."""
    base, gaps = timeline.base, [(clock.time_of(start), clock.time_of(end)) for start, end in timeline.gaps]
    report.segments += timeline.segments
    report.bytes += timeline.bytes
    report.timelines.append(
        {
            "name": timeline.name,
            "segments": timeline.segments,
            "bytes": timeline.bytes,
            "end_us": clock.time_of(timeline.last.at_us),
            "backup": base and base.name,
            "gaps": [{"from_us": start, "to_us": end} for start, end in gaps],
        }
    )
    if base is None:
        return
    moment_us = clock.time_of(base.moment_us)
    if later := [gap for gap in gaps if gap[1] > moment_us]:
        reached = as_listed(max(later[0][0], moment_us))
        text = f"{_lack(later)}, so a restore from backup {base.name} gets only as far as --at '{reached}'"
        if base.moment_us < whole_us:
            report.warnings.append(text)
        else:
            report.faults.append(f"{text}; if the cluster still runs, take a backup now")
    if earlier := [gap for gap in gaps if gap[1] <= moment_us]:
        report.warnings.append(f"{_lack(earlier)}; a restore from backup {base.name} doesn't need that time")


def _lack(gaps: Sequence[tuple[int, int]]) -> str:
    (start, end), more = gaps[0], len(gaps) - 1
    others = f", and {more} more" if more else ""
    return f"the change log has a gap from {as_listed(start)} to {as_listed(end)}{others}"


def _clock_of(target: Target, timeline: TimelineSurvey) -> Timeline:
    """The steps of the clocks, from the last segment or else the last backup. Both need the key, if there is one."""
    with suppress(StoreError):
        return segments.head_of(target, timeline.last).clock_steps
    with suppress(StoreError):
        if timeline.base is not None:
            return timeline_of(target.read(timeline.base.name))
    return NO_STEPS


def as_listed(at_us: int) -> str:
    """A moment that ``--at`` reads back exactly."""
    return moment_text(at_us).removesuffix(" UTC").removesuffix(".000000")
