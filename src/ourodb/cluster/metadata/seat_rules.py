"""The part of the metadata state machine that gives out the seats, and creates their keyspace.

Each node may have one seat. It names its own that the new one succeeds, and a server's seat and its extra seats end
together. The log ends a seat by itself in the entry that may take back what its gateway has heard: one that forces a
range of the keyspace, or begins its restore. Stored keys have seat numbers in them, so a restore also lifts the number
above the backup's.

Up to 0.6.0 a cluster could have one seat for all its nodes, in ``view.seat``. Its entries must replay as they first
did, so these rules keep that case, while ``view.all_serve`` is false. ``with_all_serving`` ends it for good.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from types import MappingProxyType
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata import rule_levels
from ourodb.cluster.metadata.commands import ChooseServers, LeaveSeat, TakeSeat
from ourodb.cluster.metadata.seat_state import Seat
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.changes import ColumnSpec, CreateKeyspaceWithLeaders, CreateTable
from ourodb.cql.schema.keyspaces import SIMPLE
from ourodb.cql.schema.model import KEY
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.cql.schema.system import system_table_id
from ourodb.errors import InvalidRequest

CREATIONS: Final = (
    CreateKeyspaceWithLeaders(
        POSTGRES_KEYSPACE,
        SIMPLE,
        {"replication_factor": "3"},
        KEY,
        "blob",
        history_seconds=3600,
        if_not_exists=True,
    ),
    CreateTable(
        POSTGRES_KEYSPACE,
        POSTGRES_TABLE,
        system_table_id(POSTGRES_KEYSPACE, POSTGRES_TABLE),
        (ColumnSpec("key", "blob"), ColumnSpec("value", "blob")),
        ("key",),
        properties={"gc_grace_seconds": "0"},
        if_not_exists=True,
    ),
)
"""What ``TakeSeat`` applies first. Every release has to apply the same."""

UNFINISHED: Final = "the upgrade of all nodes to this version of OuroDB isn't finished; see ouro upgrade"
ONLY_WHOLE: Final = (
    f"keyspace {POSTGRES_KEYSPACE} has PostgreSQL's data, and comes back only whole, from a backup, and under its own"
    " name: without --merge, --as and --table. For a part of it, restore it into another cluster and use pg_dump"
)


def obstacle(view: ClusterView) -> str:
    """Why no node can take a seat now; empty if one can."""
    if not view.supports(rule_levels.POSTGRES):
        return UNFINISHED
    run = view.restores.run
    if run is not None and any(source.keyspace == POSTGRES_KEYSPACE for source in run.keyspaces):
        return f"keyspace {POSTGRES_KEYSPACE} is being restored"
    return ""


def taken(view: ClusterView, command: TakeSeat) -> ClusterView:
    """The view with a new seat.

    Raises:
        InvalidRequest: the node can't have it.
    """
    if reason := obstacle(view):
        raise InvalidRequest(reason)
    if command.after != view.seat_for(NodeId(command.node)).number or command.node not in view.members:
        raise InvalidRequest("another node has taken over, or the members have changed")
    if command.all_serve and not view.seat.number:
        view = replace(view, all_serve=True)
    seat = Seat(view.seat.number + 1, NodeId(command.node), view.epoch + 1, command.claim, command.server)
    others = _of_other_servers(view, command.after)
    if seat.server and not any(each.number == seat.server and not each.server for each in others):
        raise InvalidRequest("the PostgreSQL server has ended")
    return _with_seats(ended(view), [*others, seat]) if view.all_serve else replace(view, seat=seat)


def _of_other_servers(view: ClusterView, number: int) -> list[Seat]:
    return [seat for seat in view.seats.values() if view.server_of(seat.number) != view.server_of(number)]


def _with_seats(view: ClusterView, seats: Iterable[Seat]) -> ClusterView:
    return replace(view, seats=MappingProxyType({seat.number: seat for seat in seats}))


def left(view: ClusterView, command: LeaveSeat) -> ClusterView:
    """The view without a seat; unchanged if that has ended already."""
    if command.number in view.seats:
        return _with_seats(view, _of_other_servers(view, command.number))
    return ended(view) if view.seat.node and view.seat.number == command.number else view


def chosen(view: ClusterView, command: ChooseServers) -> ClusterView:
    """Raises ``InvalidRequest`` while an upgrade is unfinished, and for one server in a standby cluster."""
    if not view.supports(rule_levels.MANY_SERVERS):
        raise InvalidRequest(UNFINISHED)
    if view.standby is not None and not command.all_serve:
        raise InvalidRequest(
            "all nodes of a standby cluster have to serve, since a single server wouldn't see replayed changes of the"
            " catalog; choose one server after ouro promote"
        )
    if view.all_serve == command.all_serve:
        return view
    return _switched(view)


def with_all_serving(view: ClusterView) -> ClusterView:
    """The view in which each node may have a seat, and the cluster's only one has ended; unchanged if all may already.

    A cluster that has never had a seat gets no number either. It still needs the mark: a restore lifts the number
    without giving a seat, and ``taken`` sets the mark only at the number 0.
    """
    if view.all_serve:
        return view
    return _switched(view) if view.seat.number else replace(view, all_serve=True)


def _switched(view: ClusterView) -> ClusterView:
    mode_epoch = view.epoch + 1 if view.supports(rule_levels.CHANGE_LOG) else 0
    return replace(ended(view), all_serve=not view.all_serve, mode_epoch=mode_epoch)


def had_one_server(saved: ClusterView) -> bool:
    """Whether a backup's view is that of a cluster with one server, whose DDL left no entries in the catalog's log."""
    return not saved.all_serve


def ended(view: ClusterView, above: int = 0) -> ClusterView:
    """The view without any seat, and with a number that is also higher than ``above``."""
    return _with_seats(replace(view, seat=Seat(max(view.seat.number, above) + 1, epoch=view.epoch + 1)), ())


def followed(view: ClusterView) -> ClusterView:
    """The view after any command: without the seats of former nodes, and without any if it has forced a range."""
    for seat in (view.seat, *view.seats.values()):
        if seat.node and (seat.node not in view.members or _has_forced_since(view, seat.epoch)):
            view = left(view, LeaveSeat(seat.number))
    return view


def _has_forced_since(view: ClusterView, epoch: int) -> bool:
    return any(one.forced > epoch and one.keyspace == POSTGRES_KEYSPACE for one in view.ranges.values())


def recovered(view: ClusterView) -> ClusterView:
    """The view of a log that has abandoned its majority, whose lost entries may have given out seats."""
    if not view.seat.number:
        return view
    seat = Seat(view.seat.number + limits.SEATS_UNKNOWN_MAX, epoch=view.epoch)
    return _with_seats(replace(view, seat=seat), ())
