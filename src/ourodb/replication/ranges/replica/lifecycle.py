"""Starts, halts and recovers a range's replica on a node. docs/internals/ranges.md draws its states and their moves."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.entries import EntryLog
from ourodb.cluster.raft.driver import Driver
from ourodb.cluster.raft.messages import (
    Snapshot,
)
from ourodb.cluster.topology.ranges import Range
from ourodb.errors import OuroError
from ourodb.replication.ranges.replica.amnesia import Amnesia
from ourodb.replication.ranges.replica.context import ReplicaContext
from ourodb.replication.ranges.replica.log_archive import drop_archive
from ourodb.replication.ranges.replica.snapshot_fetch import SnapshotFetch, finish
from ourodb.replication.ranges.replica.startup import began_late, is_untouched, open_log, state_of
from ourodb.replication.ranges.replica.state_machine import StateMachine
from ourodb.storage.write.past import Past

log = structlog.get_logger()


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


class Lifecycle:
    """Decides when a replica joins its Raft group, and does the work that has to come first."""

    def __init__(
        self,
        context: ReplicaContext,
        driver: Driver,
        entries: EntryLog,
        past: Past,
        machine: StateMachine,
        range_: Callable[[], Range],
        start_raft: Callable[[int | None], None],
        stop_raft: Callable[[], None],
    ) -> None:
        """
        Args:
            range_: returns the range as the metadata has it now.
            start_raft: takes the argument of ``join_group``, and enters ``RUNNING``.
        """
        self.state = ReplicaState.NEW
        self.has_forgotten = context.memory.is_lost
        """The store was restored from a snapshot, so votes and entries may be missing from it."""
        self.forced = 0
        """The ``Range.forced`` that the log follows, or will once the rows are fetched."""
        self._context = context
        self._me, self._ports = context.bulk.peers.me, context.bulk.ports
        self._driver = driver
        self._log = entries
        self._past = past
        self._machine = machine
        self._range = range_
        self._start_raft, self._stop_raft = start_raft, stop_raft
        self._task: SnapshotFetch | Amnesia | None = None
        """The work of the state FETCHING or RECOVERING."""
        self._trouble = ""
        """The reason of the last restart, which is logged only once."""

    def start(self) -> None:
        """Start from what is on disk, or as a new replica."""
        if self.has_forgotten:
            if_all_forgot = partial(self.begin_with, self.join_group)
            self.state = moved(self.state, ReplicaState.RECOVERING)
            self._task = amnesia = Amnesia(
                self._context.bulk, self._context.memory, self._range, if_all_forgot, self._catch_up
            )
            amnesia.check()
        else:
            self.join_group()

    @property
    def remembers(self) -> bool:
        """Whether the replica has recovered from a restore, and may restart like any other."""
        if self._driver.raft is not None and not self._driver.raft.needs_all:
            self.has_forgotten = False
        return not self.has_forgotten and self.state is not ReplicaState.FETCHING

    def begin(self) -> None:
        """Start; retry later if the store refuses writes."""
        self.begin_with(self.start)

    def begin_with(self, step: Callable[[], None]) -> None:
        """Run a step that uses the store; restart later if it fails."""
        try:
            step()
        except OuroError as error:
            self.restart_after_error(error)

    def _catch_up(self, least: int, leader: NodeId) -> None:
        """Fetch the rows from a leader that has applied ``least``, which covers all that the restore lost."""
        self.has_forgotten = False
        self.fetch_rows(least, leader)

    @property
    def awaits_rest(self) -> bool:
        """Whether the range was split off, and is still to start from its parent's rows on this node."""
        if self.state is ReplicaState.UNBORN:
            return True
        if (
            self._driver.raft is not None
            or self.state is ReplicaState.FETCHING
            or began_late(self._range(), self._me)
        ):
            return False
        return is_untouched(self._log, self._ports.store)

    def join_group(self, stamp: int | None = None) -> None:
        """Read the log and join the group; or fetch the rows, or wait for the parent, if that has to come first.

        Args:
            stamp: the parent's last timestamp, which lets a range that was split off start.
        """
        least = open_log(
            self._log, self._range(), self._me, self._ports, self._past, has_forgotten=self.has_forgotten
        )
        is_new, self.forced = self._log.snapshot is None, state_of(self._log).forced
        if least is not None:
            self.fetch_rows(least, NodeId(0))
            return
        if is_new and self._range().parent and stamp is None:
            self.enter(ReplicaState.UNBORN)
            return
        self._start_raft(stamp)

    def stop(self) -> None:
        """Stop for good."""
        self._halt(ReplicaState.STOPPED)

    def lost(self, error: Exception) -> None:
        """Restart in the next loop pass: the store has lost a batch, which may have had rows of this range."""
        if self.state is ReplicaState.RUNNING:
            self.enter(ReplicaState.FAILED)
            self._driver.is_frozen = True
            self._ports.scheduler.soon(partial(self._end_failure, error))

    def _end_failure(self, error: Exception) -> None:
        if self.state is ReplicaState.FAILED:
            self.restart_after_error(error)

    def on_range_changed(self, before: Range) -> None:
        """Restart the replica or its fetch, if the range's new metadata requires that."""
        range_ = self._range()
        if range_.forced != before.forced and (self._driver.raft or self._task):
            self._halt(ReplicaState.HALTED)
            self._driver.restart(self.start)
        if isinstance(self._task, SnapshotFetch):
            self._task.follow(range_)
            if range_.since != before.since:
                self._task.begin()

    def enter(self, state: ReplicaState) -> None:
        """Move to a state, and cancel the task of the one before."""
        self.state = moved(self.state, state)
        if self._task is not None:
            self._task.stop()
            self._task = None

    def _halt(self, state: ReplicaState) -> None:
        """Leave the group for a state without a Raft machine, and fail the requests that wait."""
        self.enter(state)
        self._stop_raft()

    def restart_after_error(self, error: Exception) -> None:
        """Restart a little later from what the store has, as after a crash."""
        if self.state is ReplicaState.STOPPED:
            return
        if str(error) != self._trouble:
            self._trouble = str(error)
            log.error("a replica restarts after a store error", range=self._range().id, reason=self._trouble)
        self._halt(ReplicaState.HALTED)
        self._driver.restart(self.start, limits.METADATA_RESUME_MS)

    # Fetching rows

    def fetch_rows(self, least: int, source: NodeId) -> None:
        """Leave the group and fetch all rows, since the log can't bring this replica up to date."""
        self._halt(ReplicaState.FETCHING)
        log.info("a replica fetches its rows", range=self._range().id, source=source)
        is_last = self.forced < self._range().forced and self._range().is_left_to(self._me)
        self.forced = self._range().forced
        self._task = fetch = SnapshotFetch(
            self._context, self._range(), self._past, least, source, self._on_rows_fetched, is_last=is_last
        )
        if self._log.snapshot is not None:
            fetch.had(self._machine.applied_us or state_of(self._log).stamp)
        elif not began_late(self._range(), self._me):
            fetch.had(0)
        fetch.begin()

    def fetch_anew(self, source: NodeId) -> None:
        """Replace rows that were found to be wrong with those of another replica."""
        if self._driver.raft is not None:
            self.fetch_rows(self._driver.raft.last_index, source)

    def lacks_rows(self) -> None:
        """Fetch all rows, since some are missing. A replica that neither runs nor fetches goes by the mark."""
        if isinstance(self._task, SnapshotFetch):
            self._task.begin()
        else:
            self.fetch_anew(NodeId(0))

    def _on_rows_fetched(self, snapshot: Snapshot, past_since_us: int) -> None:
        """Restart with a log that begins at the snapshot whose rows have been fetched."""
        self._halt(ReplicaState.HALTED)
        try:
            drop_archive(self._ports.store, self._log)
            finish(self._log, self._range(), snapshot, self._past.emptied_us, past_since_us)
        except OuroError as error:
            self.restart_after_error(error)
            return
        self._driver.restart(self.start)

    def on_leader_heard(self, leader: NodeId) -> None:
        """Tell a running fetch of the range's leader."""
        if isinstance(self._task, SnapshotFetch):
            self._task.heard(leader)
