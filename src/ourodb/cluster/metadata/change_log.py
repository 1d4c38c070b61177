"""How the timelines of the change log begin and end (``backup.log``).

A restore or a forced range changes keys without a trace that the change scan could find, so the log must not go on
after them. If they had to end the timeline themselves, some path would forget to. So a timeline's name is a digest of
all that such events change, and the timeline is over as soon as the view gives another digest.
"""

from __future__ import annotations

import hmac
from dataclasses import replace
from typing import Final

from msgspec import structs

from ourodb.base import limits
from ourodb.cluster.metadata.backups import ChangeLog
from ourodb.cluster.metadata.commands import BeginTimeline, EndTimeline, LogArchived
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.errors import InvalidRequest

REPLACED: Final = "a restore or a forced recovery has changed the data"
VANISHED: Final = "segments that a restore needs were deleted from the target"


def derived_timeline(view: ClusterView) -> str:
    """The name that a timeline must have in this view; empty if there can be none."""
    schedule = view.backups.schedule
    if schedule is None or schedule.log is None or schedule.is_paused:
        return ""
    return timeline_from(view, schedule.log.origin)


def timeline_from(view: ClusterView, origin: tuple[int, int]) -> str:
    """As ``derived_timeline``, for a log with this ``ChangeLog.origin``."""
    if (table := view.schema.table(POSTGRES_KEYSPACE, POSTGRES_TABLE)) is None:
        return ""
    forced = [one.last_forced for one in view.ranges.values() if one.keyspace == POSTGRES_KEYSPACE]
    facts = *origin, table.incarnation, max(forced, default=0), view.recoveries
    return hmac.digest(view.cluster_id.bytes, " ".join(map(str, facts)).encode(), "sha256")[:8].hex()


def begun(view: ClusterView, command: BeginTimeline) -> ClusterView:
    """Raises InvalidRequest if the timeline has begun already, or is over."""
    log = _log_of(view, command.timeline)
    if log.timeline == command.timeline:
        raise InvalidRequest("this timeline of the change log has begun already")
    if log.timeline:
        log = structs.replace(log, ended=REPLACED, ended_us=command.at_us)
    log = structs.replace(
        log,
        timeline=command.timeline,
        begun=view.epoch + 1,
        since_us=command.since_us,
        archived_us=0,
        has_backup=False,
        gap_us=0,
    )
    return with_log(view, log)


def archived(view: ClusterView, command: LogArchived) -> ClusterView:
    """Raises InvalidRequest if the timeline is over.

    After a gap the log needs a new backup, but the timeline goes on: a standby that is past the gap can still follow.
    """
    log = structs.replace(_log_of(view, command.timeline), archived_us=command.archived_us)
    if command.gap_us > log.gap_us:
        log = structs.replace(
            log,
            begun=view.epoch + 1,
            has_backup=False,
            ended=VANISHED,
            ended_us=command.at_us,
            gap_us=command.gap_us,
        )
    return with_log(view, log)


def ended(view: ClusterView, command: EndTimeline) -> ClusterView:
    """Raises InvalidRequest if the timeline is over already."""
    _log_of(view, command.timeline)
    reason = command.reason[: limits.BACKUP_ERROR_CHARACTERS_MAX]
    return with_log(view, ChangeLog((view.epoch + 1, command.at_us), ended=reason, ended_us=command.at_us))


def _log_of(view: ClusterView, timeline: str) -> ChangeLog:
    schedule = view.backups.schedule
    if schedule is None or schedule.log is None or not timeline or timeline != derived_timeline(view):
        raise InvalidRequest("this timeline of the change log is over")
    return schedule.log


def with_log(view: ClusterView, log: ChangeLog) -> ClusterView:
    assert view.backups.schedule is not None
    schedule = structs.replace(view.backups.schedule, log=log)
    return replace(view, backups=structs.replace(view.backups, schedule=schedule))
