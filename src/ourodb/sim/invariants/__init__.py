"""Invariants that must hold after every step of every node.

Checkers judge what clients saw, at the end of a run. Invariants inspect the nodes during the run and stop it at the
step that breaks one, so the story ends at the bug and not at a later symptom.

``raft``   one leader a term, matching logs, no lost commit, one state at each index, one vote a term, and epochs
           and terms that never decrease, even across restarts
``ring``   every position has an owner, and has as many replicas, as far apart, as possible

An invariant only reads the production objects, so a run has the same trace with or without it. ``Books`` records what
all nodes have shown, and each node is compared with that. The cost is small: a few comparisons recognize a step that
changed nothing, and after a change only the new state is checked.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base.ports import DiskRoom
from ourodb.node.node import Node
from ourodb.sim.disk import Conditions
from ourodb.sim.invariants.raft import Books, RaftWatch
from ourodb.sim.invariants.ring import RingWatch
from ourodb.sim.machine import InvariantBroken, Machine
from ourodb.sim.workloads.stage import Script

__all__ = ["InvariantBroken", "Invariants"]


class Invariants:
    """Implements ``machine.Witness`` for a world of production nodes.

    Attributes:
        books: the state observed on all nodes so far.
        has_seen_refusals: a store was refusing writes during some node's step.
    """

    def __init__(self, converge: Callable[[], Script[list[str]]]) -> None:
        """``converge`` returns the problems of the replicas after healing."""
        self.on_healed = converge
        self.books = Books()
        self.has_seen_refusals = False
        self._watched: dict[int, tuple[RaftWatch, RingWatch, Conditions]] = {}

    def begin(self, machine: Machine, node: Node) -> None:
        """Start watching a machine's new process, before its node starts."""
        raft = RaftWatch(self.books, machine.name, node.metadata)
        self._watched[machine.index] = raft, RingWatch(machine.name), machine.disk.conditions

    def after_step(self, index: int) -> None:
        """Check all invariants on one machine. Raises ``InvariantBroken`` if one is violated."""
        raft, ring, conditions = self._watched[index]
        if conditions.is_full or conditions.space is not DiskRoom.AMPLE or conditions.refuses_settle_one_in:
            self.has_seen_refusals = True
        view = raft.look()
        if view is not None:
            ring.look(view)
