"""Leads a reader of the change log from one timeline to the next, across promotions (``targets.claims``).

A former primary may go on archiving after its standby was promoted. Those commits are in no later timeline, so a reader
leaves a timeline exactly at its *fork*. One that is past the fork has such commits, and can't follow any more.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from ourodb.backup.log import segments
from ourodb.backup.log.segments import Segment
from ourodb.backup.targets.claims import Claim, claims_in, end_of
from ourodb.backup.targets.target import NOT_MOUNTED, Target, TargetError
from ourodb.base.timeline import moment_text
from ourodb.errors import StoreError

RESTORE_AGAIN: Final = "restore this standby again, with ouro restore --replace --follow"


class Route(NamedTuple):
    """A reader goes on in ``timeline`` after ``after_us``, and takes no segment that ends after ``until_us``."""

    timeline: str
    after_us: int
    until_us: int | None


class Diverged(StoreError):
    """The log in the target doesn't continue the reader's state."""


def route(target: Target, timeline: str, at_us: int) -> Route:
    """Where a reader at a position goes on. While a promotion hasn't chosen its fork, that is nowhere.

    Call this *after* listing the segments that it is to limit. A promotion claims the target before its own last
    listing, so it then takes at least the segments that the reader has seen.

    Raises:
        Diverged: the reader is past a fork.
        StoreError: the target fails.
    """
    claims = claims_in(target)
    while (claim := successor(claims, timeline)) is not None:
        if claim.fork is None:
            return Route(timeline, at_us, at_us)
        if at_us > claim.fork.at_us:
            raise Diverged(
                f"another standby was promoted as of {moment_text(claim.fork.time_us)}, and this one has replayed"
                f" later commits of the former primary; {RESTORE_AGAIN}"
            )
        if at_us < claim.fork.at_us:
            return Route(timeline, at_us, claim.fork.at_us)
        timeline, at_us = claim.timeline, claim.fork.since_us
    return Route(timeline, at_us, None)


def successor(claims: Sequence[Claim], timeline: str) -> Claim | None:
    """The last promotion that leaves a timeline, unless it was given up."""
    for claim in reversed(claims):
        if timeline and claim.parent == timeline and not claim.is_void:
            return claim
    return None


def is_past_fork(claims: Sequence[Claim], timeline: str, at_us: int) -> bool:
    claim = successor(claims, timeline)
    return claim is not None and claim.fork is not None and at_us > claim.fork.at_us


def check_goes_on(target: Target, timeline: str, at_us: int) -> None:
    """Raises StoreError if the target shows why a reader gets no segment. It takes several listings.

    A restore or a forced range ends the primary's timeline without a mark. Only the next timeline's segments show it.
    """
    claims = claims_in(target)
    if (claim := successor(claims, timeline)) is not None and claim.fork is None:
        raise StoreError(
            f"a promotion has claimed {target.address}, and replay waits for its end; if it was given up, repeat"
            " ouro promote --take-over on that standby, or add --force on another"
        )
    # A former primary's clock may be ahead of its successor's.
    former = {timeline, *(claim.parent for claim in claims)}
    timelines = segments.timelines_in(target)
    if not timelines and not target.names():
        raise TargetError(f"{target.address} has neither backups nor a change log. {NOT_MOUNTED}")
    for other in timelines:
        is_later = other not in former and next(segments.listed(target, other, at_us), None) is not None
        if is_later and end_of(target, other) is None and not chain(target, timeline, at_us):
            raise Diverged(
                f"the change log in {target.address} has begun anew, as it does after a restore or a forced recovery"
                f" of the primary; {RESTORE_AGAIN}"
            )


def chain(target: Target, timeline: str, after_us: int, until_us: int | None = None) -> list[Segment]:
    """As ``segments.chain``, but through the forks that lie ahead. Timestamps rise across a fork."""
    claims, found = claims_in(target), list[Segment]()
    while (claim := successor(claims, timeline)) and (fork := claim.fork) and after_us <= fork.at_us:
        if until_us is not None and until_us <= fork.at_us:
            break
        before = segments.chain(target, timeline, after_us, fork.at_us)
        if (reached_us := before[-1].at_us if before else after_us) < fork.at_us:
            raise segments.Gap(target, timeline, reached_us, fork.at_us)
        found += before
        timeline, after_us = claim.timeline, fork.since_us
    return found + segments.chain(target, timeline, after_us, until_us)
