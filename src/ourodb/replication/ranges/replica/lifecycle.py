"""The states of a range's replica on a node, and the moves between them. docs/internals/ranges.md draws the table."""

from __future__ import annotations

from enum import Enum
from typing import Final


class ReplicaState(Enum):
    """What a replica is doing. Only a running one serves requests."""

    NEW = "new"
    """It waits for its turn to start, and hasn't looked at the disk."""
    RECOVERING = "recovering"
    """Its store was restored from a snapshot, and it asks the other replicas whether theirs were (``amnesia``)."""
    UNBORN = "unborn"
    """Its range was split off, and the parent's replica here hasn't applied the split yet (``split_replicas``)."""
    FETCHING = "fetching"
    """Its rows are incomplete, and it fetches them from another replica (``snapshot_fetch``)."""
    RUNNING = "running"
    """It is a member of the Raft group: follower, candidate or leader, as ``Raft.role`` says."""
    FAILED = "failed"
    """The store has lost applied rows. It halts in the next loop pass, since the store is in the middle of a call."""
    HALTED = "halted"
    """It has no Raft machine, and restarts from the disk after an fsync."""
    STOPPED = "stopped"
    """The range has left this node, or the node stops."""


_STARTS: Final = {
    ReplicaState.RECOVERING: "restored store",
    ReplicaState.UNBORN: "split off",
    ReplicaState.FETCHING: "no complete rows",
    ReplicaState.RUNNING: "log is usable",
    ReplicaState.HALTED: "store refuses",
}

MOVES: Final[dict[ReplicaState, dict[ReplicaState, str]]] = {
    ReplicaState.NEW: _STARTS,
    ReplicaState.RECOVERING: {
        ReplicaState.UNBORN: "all restored, split off",
        ReplicaState.FETCHING: "another replica leads, or no complete rows",
        ReplicaState.RUNNING: "all restored",
        ReplicaState.HALTED: "store refuses, or range forced",
    },
    ReplicaState.UNBORN: {
        ReplicaState.FETCHING: "parent lacks the rows",
        ReplicaState.RUNNING: "parent applied the split",
    },
    ReplicaState.FETCHING: {ReplicaState.HALTED: "rows complete, or range forced"},
    ReplicaState.RUNNING: {
        ReplicaState.FETCHING: "too far behind, or wrong rows",
        ReplicaState.FAILED: "store lost a batch",
        ReplicaState.HALTED: "store refuses, or range forced",
    },
    ReplicaState.FAILED: {
        ReplicaState.FETCHING: "too far behind, or wrong rows",
        ReplicaState.HALTED: "next loop pass",
    },
    ReplicaState.HALTED: _STARTS,
    ReplicaState.STOPPED: {},
}
"""From each state: those that may follow it, each with its cause. Besides these, ``STOPPED`` may follow any."""


def moved(state: ReplicaState, to: ReplicaState) -> ReplicaState:
    """Return ``to``, after asserting that it may follow ``state``."""
    assert to is ReplicaState.STOPPED or to in MOVES[state], (
        f"a {state.value} replica can't become {to.value}"
    )
    return to
