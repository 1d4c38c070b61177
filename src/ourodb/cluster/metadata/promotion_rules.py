"""The part of the metadata state machine that promotes a standby cluster, and fences a primary.

Both end all seats. So no replayer commits after a promotion, and no client after a fence, however long it was paused.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from msgspec import structs

from ourodb.base import limits
from ourodb.cluster.metadata import backups, change_log, seat_rules, standby_rules
from ourodb.cluster.metadata.backups import ChangeLog
from ourodb.cluster.metadata.commands import (
    BeginPromotion,
    ChooseServers,
    EndPromotion,
    Fence,
)
from ourodb.cluster.metadata.standby_state import Standby
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import InvalidRequest

NO_STANDBY: Final = "this cluster is no standby; ouro restore --follow makes one"
IS_FENCED: Final = (
    "this cluster is fenced, since another one has taken its target over, and it has none of that cluster's commits."
    " To get them, run ouro restore --replace --follow first. To do without them, add --force"
)


def next_timeline(view: ClusterView, standby: Standby) -> str:
    """The timeline that a standby begins if it takes the target over. A repeated promotion finds its claim by it."""
    return change_log.timeline_from(view, _origin(standby))


def _origin(standby: Standby) -> tuple[int, int]:
    return 0, standby.id


def begun(view: ClusterView, command: BeginPromotion) -> ClusterView:
    """Begin a promotion, in the place of one with other options. Raises InvalidRequest."""
    standby, new = view.standby, command.promotion
    if standby is None:
        raise InvalidRequest(NO_STANDBY)
    if reason := seat_rules.obstacle(view):
        raise InvalidRequest(reason)
    if (old := standby.promotion) is not None:
        if structs.replace(new, began_us=old.began_us) == old:
            return view
        if old.takes_over and not new.takes_over:
            raise InvalidRequest(
                "a promotion with --take-over is under way; add that option to wait for it, or end it with --cancel"
            )
    if standby.is_fenced and not new.is_forced:
        raise InvalidRequest(IS_FENCED)
    if standby_rules.has_lost_changes(view) and not new.is_forced:
        raise InvalidRequest(f"{standby_rules.LOST_CHANGES}, or promote it as it is with --force")
    return replace(view, standby=structs.replace(standby, promotion=new))


def ended(view: ClusterView, command: EndPromotion) -> ClusterView:
    """Record how the current promotion has ended. Raises InvalidRequest for any other."""
    standby, outcome = view.standby, command.outcome
    if standby is None or standby.promotion is None or standby.promotion.began_us != outcome.began_us:
        raise InvalidRequest("this promotion is over")
    if outcome.error:
        return replace(view, standby=structs.replace(standby, promotion=None), last_promotion=outcome)
    # Transaction ids count from the seats, and the primary may have had more than its log shows.
    view = seat_rules.ended(view, above=outcome.seat + limits.SEATS_UNKNOWN_MAX)
    view = replace(standby_rules.without_fenced_schedule(view), standby=None, last_promotion=outcome)
    if command.schedule is None:
        return view
    # This very entry begins the timeline. Otherwise a client could commit before its first segment.
    without = tuple(name for name in command.schedule.without if name in view.schema.keyspaces)
    new = backups.scheduled(view.backups, structs.replace(command.schedule, without=without), view.epoch + 1)
    log = ChangeLog(_origin(standby), outcome.timeline, view.epoch + 1, outcome.since_us)
    return change_log.with_log(replace(view, backups=new), log)


def fenced(view: ClusterView, command: Fence) -> ClusterView:
    """Raises InvalidRequest if the cluster is fenced already, or no longer writes that timeline."""
    schedule = view.backups.schedule
    if view.standby is not None or schedule is None or command.timeline != change_log.derived_timeline(view):
        raise InvalidRequest("this timeline of the change log is over")
    view = seat_rules.ended(seat_rules.chosen(view, ChooseServers(all_serve=True)))
    standby = Standby(command.at_us, schedule.target, command.timeline, command.after_us, is_fenced=True)
    return replace(view, standby=standby, backups=structs.replace(view.backups, run=None))
