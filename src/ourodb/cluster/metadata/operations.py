"""The history of moves. It is part of the view, so every node can report it.

The core reads no clock: commands carry the wall clock of the leader that proposed them. These times may jump, and are
only for display.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec.structs import replace

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.commands import AbortMove, CancelMove, Command, NodeCopied
from ourodb.cluster.topology.moves import HEAL, REMOVE, REPLACE, Move, Stage

Operations = tuple["Operation", ...]

CANCELLED: Final = "an operator has cancelled it"


class Operation(msgspec.Struct, frozen=True, omit_defaults=True):
    """One move in the history. Snapshots store it as it is: names and order of the fields never change.

    Attributes:
        move: its id.
        kind: the move's.
        nodes: that join, leave, or get other tokens, ascending.
        began_ms, switched_ms, ended_ms: since 1970; 0: not yet, or unknown. Reads go to the new replicas between the
            last two.
        is_done: it succeeded. One that is over and not done was aborted.
        reason: why it was aborted.
        rows, bytes: streamed by the nodes that have finished.
        keyspace: that gets another replication; empty: none.
        handed_over: the evicted nodes that came back since, and delivered the writes that they had accepted.
        replaced: those of ``nodes`` that a replacement evicts; empty if one node replaces one.
        absent: see ``Move``.
    """

    move: int
    kind: str
    nodes: tuple[NodeId, ...]
    began_ms: int = 0
    switched_ms: int = 0
    ended_ms: int = 0
    is_over: bool = False
    is_done: bool = False
    reason: str = ""
    rows: int = 0
    bytes: int = 0
    keyspace: str = ""
    handed_over: tuple[NodeId, ...] = ()
    replaced: tuple[NodeId, ...] = ()
    absent: tuple[NodeId, ...] = ()

    @property
    def missing(self) -> tuple[NodeId, ...]:
        """Evicted nodes that may have writes which no member has."""
        if not self.is_done or self.kind not in (HEAL, REMOVE, REPLACE):
            return ()
        # A replacement has a higher id than the node that it replaces.
        given_up = (self.replaced or self.nodes[:1]) if self.kind == REPLACE else self.nodes
        return tuple(node for node in given_up if node not in self.handed_over)


def handed_over(operations: Operations, node: NodeId) -> Operations:
    """The history after an evicted node has delivered its writes to the members."""
    return tuple(
        replace(operation, handed_over=(*operation.handed_over, node))
        if node in operation.missing
        else operation
        for operation in operations
    )


def followed(operations: Operations, before: Move | None, after: Move | None, command: Command) -> Operations:
    """The history after a command.

    Args:
        before, after: the current move before and after the command.
    """
    at_ms = getattr(command, "at_ms", 0)
    if before is None or after is None or before.id != after.id:
        found = operations
        if before is not None:
            found = _changed(found, before.id, ended_ms=at_ms, is_over=True, is_done=True)
            if isinstance(command, AbortMove):
                found = _changed(found, before.id, is_done=False, reason=command.reason)
            elif isinstance(command, CancelMove):
                found = _changed(found, before.id, is_done=False, reason=CANCELLED)
        if after is not None:
            nodes = tuple(sorted(after.tokens))
            replaced = after.departing if after.kind == REPLACE and len(nodes) > 2 else ()
            begun = Operation(
                after.id,
                after.kind,
                nodes,
                at_ms,
                keyspace=after.keyspace,
                replaced=replaced,
                absent=after.absent,
            )
            found = (*found, begun)
        return found[-limits.OPERATIONS_MAX :]
    if before.stage is not after.stage and after.stage is Stage.SWITCHED:
        return _changed(operations, after.id, switched_ms=at_ms)
    if isinstance(command, NodeCopied) and operations:
        last = operations[-1]
        return _changed(operations, after.id, rows=last.rows + command.rows, bytes=last.bytes + command.bytes)
    return operations


def _changed(operations: Operations, move: int, **fields: object) -> Operations:
    """The history with these fields of its last record replaced, if that is of this move."""
    if not operations or operations[-1].move != move:
        return operations
    return (*operations[:-1], replace(operations[-1], **fields))
