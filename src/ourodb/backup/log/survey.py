"""Finds out what the change log in a target can restore, for ``ouro backup list`` and ``verify``.

``survey`` goes by the segments' names. ``check_segments`` reads them, and marks the damaged ones as ``verification``
marks objects. A restore can't pass a damaged segment, so a survey counts a marked one as missing.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from ourodb.backup.log import forks, segments
from ourodb.backup.log.bases import Base
from ourodb.backup.log.segments import LOG, Segment
from ourodb.backup.targets.claims import claims_in
from ourodb.backup.targets.encryption import is_encrypted
from ourodb.backup.targets.target import DAMAGED, Missing, Target, TargetError, mark_of
from ourodb.backup.targets.transfers import Meter, in_parallel
from ourodb.backup.targets.verification import VERIFYING
from ourodb.base.limits.backup import TARGET_FILES_AT_A_TIME
from ourodb.errors import StoreDamaged


@dataclass(frozen=True, slots=True)
class TimelineSurvey:
    """One timeline in a target.

    Attributes:
        last: the segment that ends last.
        base: its newest whole backup, if it has one.
        gaps: the timestamps (after, until] that it lacks between that backup, or its first segment, and its last one.
        restores: the timestamps [from, to] that it reaches from whole backups.
    """

    name: str
    segments: int
    bytes: int
    last: Segment
    base: Base | None
    gaps: list[tuple[int, int]]
    restores: list[tuple[int, int]]


def survey(target: Target, bases: Sequence[Base], damaged: Collection[str] = ()) -> list[TimelineSurvey]:
    """Survey the timelines that have segments, in the order of their ends.

    Args:
        bases: all backups, the oldest first.
        damaged: the paths of damaged segments that may have no mark.
    """
    unusable = {*damaged, *(mark.removeprefix(f"{DAMAGED}/") for mark in target.list(mark_of(LOG)))}
    found, claims = [], claims_in(target)
    for timeline in segments.timelines_in(target):
        whole = [base for base in bases if base.timeline == timeline and base.is_whole]
        listed = set(segments.listed(target, timeline))
        if whole and listed:
            # One listing may miss a segment that the archiver adds meanwhile, and show the next. A chain doesn't.
            with suppress(segments.Gap):
                listed.update(segments.chain(target, timeline, whole[-1].moment_us))
        if listed:
            one, claim = _surveyed(timeline, listed, unusable, whole), forks.successor(claims, timeline)
            if claim is not None and (fork := claim.fork) is not None:
                # A restore leaves the timeline there.
                spans = [(start, min(end, fork.at_us)) for start, end in one.restores if start < fork.at_us]
                one = replace(one, restores=spans)
            found.append(one)
    return sorted(found, key=lambda one: one.last.at_us)


def _surveyed(timeline: str, listed: set[Segment], unusable: set[str], whole: list[Base]) -> TimelineSurvey:
    last = max(listed, key=lambda one: (one.at_us, one.path))
    stretches = joined((one.after_us, one.at_us) for one in listed if one.path not in unusable)
    first_us = min([*(one.after_us for one in listed), *(base.moment_us for base in whole[-1:])])
    ends = [first_us, *(at_us for _, at_us in stretches)]
    beginnings = [*(after_us for after_us, _ in stretches), last.at_us]
    gaps = [(end_us, next_us) for end_us, next_us in zip(ends, beginnings, strict=True) if end_us < next_us]
    restores = joined(
        (base.moment_us, at_us)
        for after_us, at_us in stretches
        for base in whole
        if after_us <= base.moment_us < at_us
    )
    size = sum(one.size for one in listed)
    return TimelineSurvey(timeline, len(listed), size, last, whole[-1] if whole else None, gaps, restores)


def joined(spans: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Join the spans that touch or overlap, and return all in order."""
    found: list[tuple[int, int]] = []
    for start, end in sorted(spans):
        if found and start <= found[-1][1]:
            found[-1] = found[-1][0], max(found[-1][1], end)
        else:
            found.append((start, end))
    return found


def check_segments(
    target: Target, unlocked: Collection[str], meter: Meter, watch: Callable[[], None] | None = None
) -> dict[str, str]:
    """Read all segments, and return the errors of the damaged ones by their paths.

    Args:
        unlocked: the timelines that the target's identities open. The others may have a former key.
        watch: as for ``in_parallel``.
    Raises:
        StoreError: the target fails, or a segment is of a newer release.
    """
    listed = [one for timeline in segments.timelines_in(target) for one in segments.listed(target, timeline)]
    if not listed:
        return {}
    keyless, damage = Target(target.address), dict[str, str]()

    def is_locked(segment: Segment) -> bool:
        return is_encrypted(segment.path) and segment.timeline not in unlocked

    def check(segment: Segment) -> None:
        if error := _error_of(keyless if is_locked(segment) else target, segment):
            damage[segment.path] = error
        meter.count(segment.size)

    meter.begin(VERIFYING, sum(one.size for one in listed))
    in_parallel(check, listed, TARGET_FILES_AT_A_TIME, meter.stop, watch)
    whole = {mark_of(one.path) for one in listed if one.path not in damage and not is_locked(one)}
    # The marks only inform ``ouro backup list``, and an operator may verify a target that is read-only.
    with suppress(TargetError):
        for path in damage:
            target.put(mark_of(path), b"")
        target.delete(*sorted(target.list(mark_of(LOG)).keys() & whole))
    return dict(sorted(damage.items()))


def _error_of(target: Target, segment: Segment) -> str:
    try:
        segments.check(target, segment)
    except Missing:
        # A prune has deleted it. If not, the survey finds the gap.
        return ""
    except StoreDamaged as error:
        return str(error)
    except TargetError as error:
        # A bad block is damage. Any other failure says nothing about the segment.
        if getattr(error.__cause__, "errno", None) == errno.EIO and target.folder is not None:
            return str(error)
        raise
    return ""
