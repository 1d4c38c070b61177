"""Invariants of the metadata log: Raft's safety properties, and one view for each epoch.

======================  ===============================================================================================
election safety         at most one node leads a term
log matching            entries with the same index and term are equal, and so are all entries before them
leader completeness     a new leader's log has every entry that was committed in earlier terms
state-machine safety    no two nodes apply different entries at one index
one view an epoch       a node's view or snapshot at an epoch equals the result of the entries up to that epoch
order                   term, commit index and epoch never decrease while a node runs
promises                what a node has announced survives a restart: its vote, its term, its durable epoch
======================  ===============================================================================================

*Committed* here means applied by some node. A leader counts its own entry before the fsync and may lose it in a crash,
but the entry has no visible effect until then. *Announced* is a node's state while it has no fsync pending: everything
that its messages rely on is durable by then.

Views are compared with a reference, built by running production's ``apply`` once more on each entry when a node first
applies it. So a node that applies an entry twice, or skips one, is caught in that step.

``ouro metadata recover`` abandons a majority and the entries that only it had, so each value of ``recoveries`` has its
own records.

Source: Ongaro & Ousterhout 2014, figure 3.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field, fields
from typing import Final

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.consensus import Consensus
from ourodb.cluster.metadata.evolution import apply
from ourodb.cluster.metadata.metadata import Metadata
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.raft.messages import Entry, Snapshot
from ourodb.cluster.raft.raft import Raft, Role
from ourodb.cql.schema.model import Schema
from ourodb.sim.machine import InvariantBroken

VIEWS_MAX: Final = 256
"""Reference views that are kept; nodes that lag further are compared with each other only."""


@dataclass(slots=True)
class Promise:
    """The state that a node has announced, and must remember after every restart.

    Attributes:
        term, vote: its term, and its vote in that term.
        kept: the (recoveries, epoch) that it has reported as durable.
    """

    term: int = 0
    vote: NodeId | None = None
    kept: tuple[int, int] = (0, 0)


@dataclass(slots=True)
class Group:
    """Everything observed of one log, on any node.

    Attributes:
        leaders: by term.
        entries: by (index, term): the entry, and the previous entry's term if known.
        applied: the applied entries, by index.
        committed: for each term, the last index that was first applied in it.
        views: the reference views of the latest epochs.
        snapshots: verified snapshots, by index.
    """

    leaders: dict[int, NodeId] = field(default_factory=dict)
    entries: dict[tuple[int, int], tuple[Entry, int | None]] = field(default_factory=dict)
    applied: dict[int, Entry] = field(default_factory=dict)
    committed: dict[int, int] = field(default_factory=dict)
    views: dict[int, ClusterView] = field(default_factory=dict)
    snapshots: dict[int, bytes] = field(default_factory=dict)

    def reference(self, view: ClusterView) -> ClusterView:
        """Return the reference view of this epoch. If there is none, ``view`` becomes the reference."""
        known = self.views.setdefault(view.epoch, view)
        while len(self.views) > VIEWS_MAX:
            del self.views[next(iter(self.views))]
        return known


class Books:
    """The state observed on all nodes of a world.

    Attributes:
        promises: by node.
        groups: the records of the log, by the number of recoveries.
    """

    def __init__(self) -> None:
        self.promises: dict[NodeId, Promise] = defaultdict(Promise)
        self.groups: dict[int, Group] = defaultdict(Group)


class RaftWatch:
    """Checks the log's invariants on one process of one node."""

    def __init__(self, books: Books, name: str, metadata: Metadata) -> None:
        self._books = books
        self._name = name
        self._consensus: Consensus = metadata._consensus
        self._view: ClusterView | None = None
        self._kept = 0
        self._is_waiting = False
        self._has_synced = False
        self._snapshot: Snapshot | None = None
        self._seen: dict[int, Entry] = {}
        """The entries of this node's log that are already checked, by index."""
        # The Raft state machine and its state after the last step.
        self._raft: Raft | None = None
        self._state: tuple[object, ...] = ()

    def look(self) -> ClusterView | None:
        """Check the node after a step. Return its view if the step changed it.

        Raises:
            InvariantBroken: an invariant is violated.
        """
        consensus = self._consensus
        raft, view = consensus._driver.raft, consensus.view
        if (
            view is self._view
            and raft is self._raft
            and not self._is_waiting
            and consensus.kept_epoch == self._kept
            and (raft is None or _state(raft) == self._state)
        ) or not consensus.me:
            return None
        group = self._books.groups[view.recoveries]
        promise = self._books.promises[consensus.me]
        self._check_entries(group, raft, view)
        if raft is not None:
            self._check_machine(group, raft)
        if not consensus._is_stopped:
            self._check_promise(promise, *self._term_and_vote(raft))
        is_new_view = view is not self._view
        if is_new_view:
            self._check_view(group, promise, view)
        if consensus.log.snapshot is not self._snapshot:
            self._check_snapshot(group, consensus.log.snapshot)
        self._note_promise(promise, raft, view)
        self._view, self._raft = view, raft
        self._state = () if raft is None else _state(raft)
        return view if is_new_view else None

    def _broken(self, what: str) -> InvariantBroken:
        return InvariantBroken(f"{self._name} (node {self._consensus.me}): {what}")

    # --- the machine

    def _check_machine(self, group: Group, raft: Raft) -> None:
        """Check that term, vote and commit index don't go back, and that a leader is the only one of its term."""
        if raft is self._raft:
            term, vote, commit, *_ = self._state
            assert isinstance(term, int)
            assert isinstance(commit, int)
            if raft.term < term:
                raise self._broken(f"its term goes back from {term} to {raft.term}")
            if raft.term == term and vote not in (None, raft._vote):
                raise self._broken(f"votes for node {raft._vote} in term {term}, after node {vote}")
            if raft.commit < commit:
                raise self._broken(f"its commit index goes back from {commit} to {raft.commit}")
        if raft.role is not Role.LEADER:
            return
        me = self._consensus.me
        leader = group.leaders.get(raft.term)
        if leader is None:
            self._check_completeness(group, raft)
            group.leaders[raft.term] = me
        elif leader != me:
            raise self._broken(f"leads term {raft.term}, which node {leader} leads, or led")

    def _check_completeness(self, group: Group, raft: Raft) -> None:
        """Check that a new leader has every entry that was committed in earlier terms."""
        last = max((index for term, index in group.committed.items() if term < raft.term), default=0)
        log = raft._log
        if last <= log.base_index:
            return
        expected, found = group.applied[last].term, log.term_at(last)
        if found != expected:
            has = "no entry" if found is None else f"one of term {found}"
            raise self._broken(
                f"leads term {raft.term} without the entry {last} of term {expected}, which is committed: it has {has}"
            )

    def _term_and_vote(self, raft: Raft | None) -> tuple[int, NodeId | None]:
        if raft is not None:
            return raft.term, raft._vote
        return self._consensus.log.term, self._consensus.log.vote

    # --- promises

    def _check_promise(self, promise: Promise, term: int, vote: NodeId | None) -> None:
        if term < promise.term:
            raise self._broken(f"is in term {term}, after it has been in term {promise.term}")
        if term == promise.term and promise.vote not in (None, vote):
            raise self._broken(f"has voted for node {promise.vote} in term {term}, and now knows of {vote}")

    def _note_promise(self, promise: Promise, raft: Raft | None, view: ClusterView) -> None:
        """Record the node's state as announced, if it has no fsync pending."""
        consensus = self._consensus
        if consensus.kept_epoch > self._kept:
            self._kept = consensus.kept_epoch
            self._has_synced = True
            promise.kept = max(promise.kept, (view.recoveries, self._kept))
        is_idle = consensus.is_idle
        if is_idle and not consensus._is_stopped:
            # The state that a restarted node read from disk may be unsynced until its own first fsync.
            self._has_synced |= self._is_waiting
            if self._has_synced:
                promise.term, promise.vote = self._term_and_vote(raft)
        self._is_waiting = not is_idle

    # --- the log

    def _check_entries(self, group: Group, raft: Raft | None, view: ClusterView) -> None:
        """Check log matching for the new entries. Older ones were checked in earlier steps."""
        consensus = self._consensus
        log = consensus.log if raft is None else raft._log
        last = log.last_index
        if consensus.voters == (consensus.me,):
            # As the only voter it has sent no peer the entries that aren't on its disk yet.
            last = min(last, view.epoch)
        floor = raft._log.base_index if raft is not None else last - len(consensus.log.between(0, last))
        seen = self._seen
        while last > floor:
            (entry,) = log.between(last, last) if raft is not None else log.between(last - 1, last)
            if seen.get(last) is entry:
                return
            seen[last] = entry
            self._check_entry(group, entry, log.term_at(last - 1))
            last -= 1

    def _check_entry(self, group: Group, entry: Entry, before: int | None) -> None:
        """Check log matching for one entry. ``before`` is the previous entry's term, if known."""
        name = (entry.index, entry.term)
        known, known_before = group.entries.setdefault(name, (entry, before))
        if known is not entry and known != entry:
            raise self._broken(f"has {entry} in its log, where another has {known}")
        if known_before is None:
            group.entries[name] = (entry, before)
        elif before not in (None, known_before):
            raise self._broken(
                f"has an entry of term {before} before entry {entry.index} of term {entry.term}, where another has one"
                f" of term {known_before}"
            )

    # --- views

    def _check_view(self, group: Group, promise: Promise, view: ClusterView) -> None:
        consensus, before = self._consensus, self._view
        now = (view.recoveries, view.epoch)
        if before is None and now < promise.kept:
            raise self._broken(
                f"starts with epoch {view.epoch}, after it has told that it keeps {promise.kept[1]}"
            )
        if before is not None and now < (before.recoveries, before.epoch):
            raise self._broken(f"its epoch goes back from {before.epoch} to {view.epoch}")
        raft = consensus._raft
        after = 0 if before is None or before.recoveries != view.recoveries else before.epoch
        for entry in consensus.log.between(after, view.epoch):
            known = group.applied.get(entry.index)
            if known is None:
                group.applied[entry.index] = entry
                if raft is not None:
                    committed = group.committed
                    committed[raft.term] = max(committed.get(raft.term, 0), entry.index)
            elif known is not entry and known != entry:
                raise self._broken(f"applies {entry}, where another has applied {known}")
            if entry.index not in group.views and entry.index - 1 in group.views:
                group.reference(apply(group.views[entry.index - 1], entry)[0])
        unlike = differences(view, group.reference(view))
        if unlike:
            raise self._broken(f"its view at epoch {view.epoch} isn't the others': {'; '.join(unlike)}")

    def _check_snapshot(self, group: Group, snapshot: Snapshot | None) -> None:
        self._snapshot = snapshot
        if snapshot is None or group.snapshots.get(snapshot.index) == snapshot.data:
            return
        view = decode_view(snapshot.data)
        unlike = []
        if view.epoch != snapshot.index:
            unlike.append(f"its view is of epoch {view.epoch}")
        if tuple(sorted(snapshot.voters)) != view.voters:
            unlike.append(f"voters {snapshot.voters}, not {view.voters}")
        expected = group.views.get(snapshot.index)
        if expected is not None:
            unlike += differences(view, expected)
        if unlike:
            raise self._broken(f"its snapshot of entry {snapshot.index} is wrong: {'; '.join(unlike)}")
        group.snapshots[snapshot.index] = snapshot.data


def _state(raft: Raft) -> tuple[object, ...]:
    """Return what tells whether a step has changed the machine. The end of its log stands for the whole."""
    log = raft._log
    return raft.term, raft._vote, raft.commit, raft.role, log._entries[-1] if log._entries else log.snapshot


def differences(view: ClusterView, expected: ClusterView) -> list[str]:
    """Describe the differences between two views."""
    found, wanted = _parts(view), _parts(expected)
    return [
        f"{name} is {found.get(name)}, not {wanted.get(name)}"
        for name in found | wanted
        if found.get(name) is not wanted.get(name) and found.get(name) != wanted.get(name)
    ]


def _parts(view: ClusterView) -> dict[str, object]:
    """Return a view's fields, those of its schema, and its keyspaces, by their names in a message."""
    schema = view.schema
    return {
        **{name: getattr(view, name) for name in _names(ClusterView) if name != "schema"},
        **{f"the schema's {name}": getattr(schema, name) for name in _names(Schema) if name != "keyspaces"},
        **{f"keyspace {name}": keyspace for name, keyspace in schema.keyspaces.items()},
    }


def _names(kind: type) -> list[str]:
    return [one.name for one in fields(kind) if one.compare]
