"""The part of the metadata state machine that gives out the seat, and creates its keyspace.

A node names the seat that it succeeds, so of several that ask at once one wins. The log ends a seat by itself in the
entry that may take back what its gateway has heard: one that forces a range of the keyspace, or begins its restore.
Stored keys have seat numbers in them, so a restore also lifts the number above the backup's.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.features import RELEASE_4
from ourodb.cluster.metadata.commands import LeaveSeat, TakeSeat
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

ONLY_WHOLE: Final = (
    f"keyspace {POSTGRES_KEYSPACE} has PostgreSQL's data, and comes back only whole, from a backup, and under its own"
    " name: without --merge, --as and --table. For a part of it, restore it into another cluster and use pg_dump"
)


def obstacle(view: ClusterView) -> str:
    """Why no node can take the seat now; empty if one can."""
    if view.feature_level < RELEASE_4:
        return "the upgrade of all nodes to this version of OuroDB isn't finished; see ouro upgrade"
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
    if command.after != view.seat.number or command.node not in view.members:
        raise InvalidRequest("another node has taken over, or the members have changed")
    return replace(view, seat=Seat(command.after + 1, NodeId(command.node), view.epoch + 1, command.claim))


def left(view: ClusterView, command: LeaveSeat) -> ClusterView:
    """The view with a free seat; unchanged if that seat has ended already."""
    return ended(view) if view.seat.node and view.seat.number == command.number else view


def ended(view: ClusterView, above: int = 0) -> ClusterView:
    """The view with a free seat, whose number is also higher than ``above``."""
    return replace(view, seat=Seat(max(view.seat.number, above) + 1, epoch=view.epoch + 1))


def followed(view: ClusterView) -> ClusterView:
    """The view after any command: without its seat if the node is gone, or if the command has forced a range."""
    seat = view.seat
    if seat.node and (
        seat.node not in view.members
        or any(one.forced > seat.epoch and one.keyspace == POSTGRES_KEYSPACE for one in view.ranges.values())
    ):
        return ended(view)
    return view


def recovered(view: ClusterView) -> ClusterView:
    """The view of a log that has abandoned its majority, whose lost entries may have given out seats."""
    if not view.seat.number:
        return view
    return replace(view, seat=Seat(view.seat.number + limits.SEATS_UNKNOWN_MAX, epoch=view.epoch))
