"""The warning that a change of replication earns if it has to wait."""

from __future__ import annotations

from collections.abc import Mapping

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.move_driver import awaited_for
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.changes import (
    AlterKeyspace,
    Change,
)


def put_off(view: ClusterView, change: Change, up: Mapping[NodeId, bool]) -> tuple[str, ...]:
    """The warning that a new replication takes effect only after rows have moved, if that is so.

    Args:
        up: the failure detector's verdict on each member.
    """
    if not isinstance(change, AlterKeyspace):
        return ()
    name = change.keyspace
    wish = next((one for one in view.wishes if one.keyspace == name), None)
    if wish is None and (view.move is None or view.move.keyspace != name):
        return ()
    notice = (
        f"the rows of keyspace {name} move in the background, and it keeps the replication that it had until then;"
        " ouro status shows how far they are"
    )
    awaited = wish and awaited_for(view, wish, [node for node, is_up in up.items() if is_up])
    return (f"{notice}. They wait for node {awaited}, which is down" if awaited else notice,)
