"""The part of the metadata state machine that makes a cluster a standby (``standby_state``)."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from msgspec import structs

from ourodb.cluster.metadata.restore_state import Restore
from ourodb.cluster.metadata.standby_state import Standby
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import InvalidRequest

NOT_DURABLE: Final = (
    "a standby cluster needs --durability group on all nodes; under periodic a power loss can undo a part of what was"
    " replayed"
)
PRIMARYS_TARGET: Final = (
    "this cluster is a standby, and {} belongs to its primary; name another target, or make this cluster the primary"
    " with ouro promote --take-over"
)
LOST_CHANGES: Final = (
    "a forced recovery may have undone changes that this standby cluster had replayed; restore it again with ouro"
    " restore --replace --follow"
)


def after_restore(view: ClusterView, run: Restore) -> ClusterView:
    """The view of a cluster whose restore has succeeded. No seat stands while PostgreSQL's keyspace is restored."""
    source = next((source for source in run.keyspaces if source.keyspace == POSTGRES_KEYSPACE), None)
    if source is None:
        return view
    view = replace(view, last_promotion=None)
    if (follow := source.follow) is None:
        return replace(without_fenced_schedule(view), standby=None)
    standby = Standby(
        run.began_us,
        follow.target,
        follow.timeline,
        source.at_us,
        follow.key_file,
        mode_epoch=follow.mode_epoch,
        last_forced=last_forced(view),
        recoveries=view.recoveries,
    )
    backups = view.backups
    if ends_schedule(view, follow.target):
        backups = structs.replace(backups, schedule=None, run=None, failed=None)
    return replace(view, standby=standby, all_serve=True, backups=backups)


def without_fenced_schedule(view: ClusterView) -> ClusterView:
    """For a cluster that stops being fenced. Its archiver would find the same claim, and fence it again."""
    if view.standby is None or not view.standby.is_fenced:
        return view
    return replace(view, backups=structs.replace(view.backups, schedule=None, failed=None))


def ends_schedule(view: ClusterView, target: str) -> bool:
    """Whether the cluster loses its schedule by following a target.

    A former primary has the cluster id of the old backups there, so the target alone might not keep it from writing.
    """
    schedule = view.backups.schedule
    return schedule is not None and (schedule.is_continuous or schedule.target == target)


def is_primarys_target(view: ClusterView, target: str) -> bool:
    """Whether the cluster is a standby, and this is the target of its primary. It mustn't write or prune there."""
    return view.standby is not None and view.standby.target in (target, f"file://{target}")


def check_backup(view: ClusterView, target: str, *, is_continuous: bool = False) -> None:
    """Raises InvalidRequest for a backup or a schedule that a standby can't have."""
    if is_primarys_target(view, target):
        raise InvalidRequest(PRIMARYS_TARGET.format(target))
    if is_continuous and view.standby is not None:
        raise InvalidRequest("a standby cluster writes no change log; leave out --continuous")


def has_lost_changes(view: ClusterView) -> bool:
    """Whether a standby may lack changes before its position.

    A forced range goes back in time, but the position is in another range. Replay would go on over the hole.
    """
    standby = view.standby
    if standby is None or standby.is_fenced:
        return False
    return last_forced(view) > standby.last_forced or view.recoveries != standby.recoveries


def last_forced(view: ClusterView) -> int:
    """The last entry that forced a range of PostgreSQL's keyspace; 0 if none has."""
    return max(
        (one.last_forced for one in view.ranges.values() if one.keyspace == POSTGRES_KEYSPACE), default=0
    )
