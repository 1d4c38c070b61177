"""Deletes the segments that no restore needs. It goes by names alone, since nodes can't decrypt.

A backup has the history since the one before, so a restore needs only the segments after its last backup. But that
backup may turn out to be damaged, or a long restore may have begun before the newer ones were taken. So a timeline
keeps its segments from the newest whole backup that is both a day old and not among its two newest. Without such a
backup it keeps them from its oldest.

Each timeline counts only its own backups. The end of a timeline is in no backup, and after a mistaken restore it is the
only copy of those commits. So it stays for as long as the last backup before it does.

A prune deletes the oldest segments first, so one that is killed leaves no gap.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from ourodb.backup.log import segments
from ourodb.backup.log.bases import Base
from ourodb.backup.targets.target import DAMAGED, Target, mark_of
from ourodb.base import limits
from ourodb.base.ports import MICROS


def prune_log(
    target: Target, bases: Sequence[Base], now_us: int, spared: Collection[str], *, knows_all: bool
) -> int:
    """Prune all timelines, and return the bytes that are free again.

    Args:
        bases: the backups that stay, the newest first.
        spared: the names of backups that a restore reads.
        knows_all: no manifest that stays is damaged. Such a backup might be in any timeline.
    """
    deleted_bytes, day_ago_us = 0, now_us - limits.RETIRED_SECONDS * MICROS
    for timeline in segments.timelines_in(target):
        own = [base for base in bases if base.timeline == timeline]
        if own:
            until_us = min(_needed_from_us(own, day_ago_us, spared), _tail_us(target, timeline))
        elif bases and knows_all:
            # Its first backup may be under way, and that has a later moment than any that is complete.
            until_us = bases[0].moment_us
        else:
            continue
        deleted_bytes += _delete_until(target, timeline, min(until_us, day_ago_us))
    return deleted_bytes


def _needed_from_us(own: Sequence[Base], day_ago_us: int, spared: Collection[str]) -> int:
    older = [base for base in own if base.is_whole][limits.BACKUPS_KEPT_MIN - 1 :]
    oldest = next((base for base in older if base.ended_us <= day_ago_us), own[-1])
    return min(base.moment_us for base in own if base is oldest or base.name in spared)


def _tail_us(target: Target, timeline: str) -> int:
    """A log may stall while backups go on. Its next archiver then has to find where it stopped."""
    last = segments.last_until(target, timeline, segments.LATEST_US)
    return 0 if last is None else last.at_us - limits.LOG_TAIL_SECONDS * MICROS


def _delete_until(target: Target, timeline: str, until_us: int) -> int:
    """Delete the segments that end by a timestamp, and the unfinished files of killed archivers among them."""
    root, deleted_bytes = f"{segments.LOG}/{timeline}", 0
    marks = target.list(f"{DAMAGED}/{root}")
    last_hour, _ = segments.folders_of(max(until_us, 0))
    for hour in (one for one in segments.hours_of(target, timeline) if one <= last_hour):
        for path, size in target.list(f"{root}/{hour}").items():
            # An unfinished file has its segment's name, and two more suffixes.
            segment = segments.segment_at(path.rsplit(".", 2)[0] if path.endswith(".part") else path)
            if segment is not None and segment.at_us <= until_us:
                target.delete(path, *marks.keys() & {mark_of(path)})
                deleted_bytes += size
    return deleted_bytes
