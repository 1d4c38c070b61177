"""Decides whether the metadata log still supports a position.

The indexes name writes. The log can change rows without one: a dropped column takes cells and whole rows along, a
renamed field spells values differently, and a forced range goes back in time. So a position has a digest of its
*basis*: all that the follower's rows depend on, apart from writes. Any difference means a scan. Only a column that is
newer than the position is left out, since each of its values was written since.

``coverage`` has to know each replication that the keyspace has had since the last mark. The position has those that the
feed saw, and the view has the present one. If another may have come and gone in between, the feed scans as well.
"""

from __future__ import annotations

from hashlib import blake2s
from typing import Final

from ourodb.base import limits
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.model import Table
from ourodb.query.feed.json_values import to_json
from ourodb.query.feed.lines import user_types
from ourodb.query.feed.position import Basis, Position

DIGEST_BYTES: Final = 8


def basis_of(view: ClusterView, table: Table) -> Basis:
    """Return the basis of rows that are read now."""
    move = 0 if view.move is None else view.move.id
    return Basis(table.next_column_id, _digest(view, table, table.next_column_id), move)


def is_supported(position: Position, view: ClusterView, table: Table) -> bool:
    """Whether only writes have changed the table since a position, under replications that the feed knows."""
    basis = position.basis
    if basis is None:
        # Release 3 has compared only the key, so nothing else may ever have changed.
        has_changed = bool(
            table.dropped
            or user_types(table.statics + table.regulars)
            or _forced_at(view, table)
            or view.recoveries
        )
    else:
        has_changed = basis.digest != _digest(view, table, basis.next_column_id)
    return not has_changed and _knows_replications(position, view)


def _digest(view: ClusterView, table: Table, next_column_id: int) -> bytes:
    columns = [column for column in table.select_order if column.id < next_column_id]
    facts = (
        table.id,
        [(column.name, column.id, column.type.cql_name) for column in columns],
        user_types(columns),
        sorted((name, column.dropped_at) for name, column in table.dropped.items()),
        _forced_at(view, table),
        view.recoveries,
    )
    return blake2s(to_json(facts), digest_size=DIGEST_BYTES).digest()


def _forced_at(view: ClusterView, table: Table) -> int:
    return max((one.last_forced for one in view.ranges.values() if one.keyspace == table.keyspace), default=0)


def _knows_replications(position: Position, view: ClusterView) -> bool:
    """Whether at most one move has altered the keyspace since a position."""
    first = (position.basis.move if position.basis else 0) or position.epoch + 1
    if len(view.operations) >= limits.OPERATIONS_MAX and view.operations[0].move > first:
        return False
    done = [one for one in view.operations if one.move >= first and one.is_done]
    return sum(one.keyspace == position.keyspace for one in done) <= 1
