"""Chooses how far a restore of PostgreSQL's keyspace replays the change log.

Only the ends of segments can be restored, since a segment may have just the last version of a key. The command
chooses the end once, and the metadata log keeps it. The log may still grow, and loaders that each looked for its end
would give the replicas different rows.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from ourodb.backup.contents.moments import SavedKeyspace
from ourodb.backup.contents.replay import Replay
from ourodb.backup.log import segments
from ourodb.backup.log.segments import Head, Segment
from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.plan.options import RestoreError
from ourodb.backup.targets.claims import claims_in
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.base.timeline import ClockStep, moment_text


@dataclass(frozen=True, slots=True)
class LogEnd:
    """The segments that a restore replays.

    Attributes:
        head: of the last one.
        is_latest: the operator has named no moment, so this was the end of the log.
    """

    replay: Replay
    chain: list[Segment]
    head: Head
    is_latest: bool

    @property
    def at_us(self) -> int:
        return self.chain[-1].at_us

    @property
    def time_us(self) -> int:
        return self.head.clock_steps.time_of(self.at_us)


def latest(target: Target, saved: SavedKeyspace, pinned_us: int | None) -> LogEnd | None:
    """Return all of the log after a backup; None if there is none. Raises StoreDamaged at a gap.

    Args:
        pinned_us: where the log ended for the restore that this command may join.
    """
    replay = Replay(target, saved.backup, timeline_of(saved.view))
    chain = replay.chain(pinned_us)
    return LogEnd(replay, chain, replay.last_head(chain), is_latest=True) if chain else None


def omissions(target: Target, saved: SavedKeyspace, log: LogEnd | None) -> Iterator[str]:
    """Warn of signs that the cluster had later commits than those of a restore to the log's end."""
    name, own, schedule = saved.backup.name, timeline_of(saved.view), saved.view.backups.schedule
    if own and schedule is not None and log is None:
        yield (
            f"the cluster wrote a change log to {schedule.target}, but {target.address} has no segment after backup"
            f" {name}; any later commits are left out"
        )
    reached_us = saved.at_us if log is None else log.at_us
    # What a former primary has archived past its fork is no later state, but one that was given up.
    known = {own, *(claim.parent for claim in claims_in(target)), *([log.head.timeline] if log else ())}
    others = (timeline for timeline in segments.timelines_in(target) if timeline not in known)
    if any(next(segments.listed(target, timeline, reached_us), None) for timeline in others):
        yield (
            f"this leaves out later changes in {target.address}: their change log began anew after backup {name},"
            " and has no backup yet from which it could be replayed"
        )


def lost_places(saved: SavedKeyspace) -> Iterator[str]:
    """Warn that the places of tables are in the metadata log, of which the change log has nothing."""
    if any(span.replicas or span.leaders for span in saved.keyspace.spans):
        yield (
            f"the places of PostgreSQL's tables are those of backup {saved.backup.name}; repeat ourodb.place for"
            " tables that were created, rewritten or placed since"
        )


def at_time(target: Target, saved: SavedKeyspace, time_us: int) -> tuple[bool, LogEnd | None]:
    """Return whether a log follows a backup, and its segments up to a time; None if the first one ends later.

    Raises:
        RestoreError, StoreDamaged: the log doesn't have that time.
    """
    replay = Replay(target, saved.backup, timeline_of(saved.view))
    whole = replay.up_to_gap()
    clock = replay.clock(whole)
    at_us = clock.timestamp_of(time_us)
    if isinstance(at_us, ClockStep):
        raise RestoreError(f"by the change log, {at_us.refusal}; name another time")
    if not whole or whole[-1].at_us < at_us:
        # Raises if a gap, and not the end, lies before that time.
        replay.chain(None)
        if not whole:
            return False, None
        last = moment_text(clock.time_of(whole[-1].at_us))
        raise RestoreError(
            f"the change log after backup {saved.backup.name} ends before {moment_text(time_us)}; --at '{last}'"
            " restores all of it"
        )
    chain = replay.chain(at_us)
    reached_us = clock.time_of(chain[-1].at_us if chain else saved.at_us)
    if not 0 <= time_us - reached_us <= limits.REPLAY_ROUNDING_SECONDS_MAX * MICROS:
        next_us = clock.time_of(next(one.at_us for one in whole if one.at_us >= at_us))
        raise RestoreError(
            f"the change log has no moment near {moment_text(time_us)}; the nearest are --at"
            f" '{moment_text(reached_us)}' and --at '{moment_text(next_us)}'"
        )
    return True, LogEnd(replay, chain, replay.last_head(chain), is_latest=False) if chain else None
