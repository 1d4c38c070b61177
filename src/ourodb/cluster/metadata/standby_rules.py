"""The part of the metadata state machine that makes a cluster a standby (``standby_state``)."""

from __future__ import annotations

from typing import Final

from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.names import POSTGRES_KEYSPACE

LOST_CHANGES: Final = (
    "a forced recovery may have undone changes that this standby cluster had replayed; restore it again with ouro"
    " restore --replace --follow"
)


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
