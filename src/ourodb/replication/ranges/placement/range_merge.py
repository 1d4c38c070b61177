"""One attempt to merge a range into its left neighbour. Any node can make it; the metadata log alone decides.

1. The node asks all replicas of both ranges whether they run, and how large they are. For an operator it waits a
   few seconds for those that are starting.
2. If the two are on different nodes, it moves the right range to those of the left one, and the attempt ends.
3. It *seals* the right range, whose replicas then refuse writes, and reads that need the leader. Coordinators retry.
4. It waits until every replica is prepared (``replication.ranges.replica.seals``). A majority won't do: the sealed log
   ends with the merge, so a late replica could never catch up from it. And no replica may miss the seal and go on
   serving.
5. It finishes the merge, and each left replica takes over the rows stored beside it. If anything fails, it cancels.
   The sealed replicas cancel by themselves if this node dies.

Source: CockroachDB's technical note "Range merges" (aligned replicas, a frozen right side, unanimity).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import structlog

from ourodb.base import limits
from ourodb.base.ports import NodeId, Scheduler
from ourodb.cluster.metadata.commands import BeginMerge, CancelMerge, FinishMerge, PlaceRanges
from ourodb.cluster.metadata.merges import mergeable
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import InvalidRequest, OuroError
from ourodb.replication.ranges.placement.replica_changes import Submit
from ourodb.replication.ranges.replica.census import CopyState, States

log = structlog.get_logger()


class Progress(NamedTuple):
    """The result of an attempt that hasn't failed.

    Attributes:
        into: the id of the left range.
        is_merged: False: the right range moves to the left one's nodes, and needs another attempt then.
    """

    into: int
    is_merged: bool


OnProgress = Callable[[Progress | OuroError], None]


@dataclass(frozen=True, slots=True)
class MergeContext:
    """What the merges of one node share.

    Attributes:
        census: asks these nodes for the states of these ranges, with or without their sizes.
    """

    view: Callable[[], ClusterView]
    census: Callable[[Sequence[NodeId], Sequence[int], bool, Callable[[States], None]], None]
    submit: Submit
    scheduler: Scheduler


class RangeMerge:
    """One attempt to merge two ranges."""

    def __init__(
        self, context: MergeContext, number: int, bytes_max: int, done: OnProgress, *, needs_cold: bool
    ) -> None:
        """
        Args:
            number: the id of the right range.
            bytes_max: the size limit of both ranges together.
        Raises:
            InvalidRequest: the metadata rules the merge out.
        """
        view = context.view()
        self._left, self._right = mergeable(view, number)
        self._checked = view.epoch
        self._context = context
        self._bytes_max = bytes_max
        self._needs_cold = needs_cold
        self._done: OnProgress | None = done
        self._has_begun = False
        self._sealed = 0
        self._waits_left = 0 if needs_cold else limits.MERGE_WAITS_MAX

    def start(self) -> None:
        """Ask the replicas of both ranges for their state."""
        self._ask(self._begin, are_measured=True)

    def _ask(self, on_census: Callable[[States], None], *, are_measured: bool) -> None:
        nodes = sorted({*self._left.nodes, *self._right.nodes})
        self._context.census(nodes, (self._left.id, self._right.id), are_measured, on_census)

    def _obstacle(self, states: States) -> str:
        for one in (self._left, self._right):
            for node in one.nodes:
                state = next((each for each in states[node] or () if each.range == one.id), None)
                if state is None or not (state.leader or self._sealed) or {*state.voters} != {*one.nodes}:
                    return (
                        f"the replica of range {one.id} on node {node} is down, catches up or has no leader, and a"
                        " merge needs all replicas; try again when ouro ranges shows them well"
                    )
                if self._needs_cold and not state.is_cold:
                    return f"range {one.id} is in use"
        return ""

    def _size_obstacle(self, states: States) -> str:
        total = 0
        for one in (self._left, self._right):
            sizes = [state.bytes for state in _of_range(states, one.id) if state.bytes is not None]
            if not sizes:
                return f"no leader has told the size of range {one.id}; try again"
            total += max(sizes)
        if total <= self._bytes_max:
            return ""
        return (
            f"ranges {self._left.id} and {self._right.id} have {total:,} bytes together, and would be split again;"
            " raise --range-mb first"
        )

    def _begin(self, states: States) -> None:
        left, right = self._left, self._right
        if self._waits_left and None not in states.values() and self._obstacle(states):
            self._waits_left -= 1
            self._context.scheduler.after(limits.MERGE_WAIT_MS, self.start)
        elif obstacle := self._obstacle(states) or self._size_obstacle(states):
            self._end(InvalidRequest(obstacle))
        elif {*left.nodes} != {*right.nodes}:
            self._context.submit(PlaceRanges(((right.id, left.nodes),)), self._on_move_outcome)
        else:
            self._context.submit(BeginMerge(right.id, self._checked), self._on_seal_outcome)
            # The outcome comes only once all members have applied the entry, and the range's clients wait meanwhile.
            self._poll()

    def _on_move_outcome(self, outcome: object) -> None:
        self._end(outcome if isinstance(outcome, OuroError) else Progress(self._left.id, is_merged=False))

    def _on_seal_outcome(self, outcome: object) -> None:
        self._has_begun = True
        if isinstance(outcome, OuroError) and not self._sealed:
            self._end(outcome)

    def _poll(self) -> None:
        if self._done is None:
            return
        view = self._context.view()
        left, right = view.ranges.get(self._left.id), view.ranges.get(self._right.id)
        if left is not None and right is not None and right.sealed and self._sealed in (0, right.sealed):
            # Another node's attempt may have sealed it, so the ranges count as they are now.
            self._left, self._right, self._sealed = left, right, right.sealed
            self._ask(self._finish, are_measured=False)
        elif self._sealed or self._has_begun:
            self._on_merge_outcome(
                InvalidRequest("the merge was cancelled, since a replica took too long; try again")
            )
        else:
            self._context.scheduler.after(limits.MERGE_POLL_MS, self._poll)

    def _finish(self, states: States) -> None:
        left, right = self._left, self._right
        if obstacle := self._obstacle(states):
            self._on_merge_outcome(InvalidRequest(obstacle))
        elif self._are_prepared(states):
            command = FinishMerge(right.id, self._sealed, (left.generation, right.generation))
            self._context.submit(command, self._on_merge_outcome)
        else:
            self._context.scheduler.after(limits.MERGE_POLL_MS, self._poll)

    def _are_prepared(self, states: States) -> bool:
        return sum(state.prepared == self._sealed for state in _of_range(states, self._right.id)) == len(
            states
        )

    def _on_merge_outcome(self, outcome: object) -> None:
        left = self._context.view().ranges.get(self._left.id)
        is_merged = left is not None and left.merged is not None and left.merged.range == self._right.id
        if isinstance(outcome, OuroError) and not is_merged:
            self._context.submit(CancelMerge(self._right.id, self._sealed), lambda _: self._end(outcome))
        else:
            log.info("two ranges are merged", range=self._right.id, into=self._left.id)
            self._end(Progress(self._left.id, is_merged=True))

    def _end(self, result: Progress | OuroError) -> None:
        done, self._done = self._done, None
        if done is not None:
            done(result)


def _of_range(states: States, number: int) -> list[CopyState]:
    return [state for on_census in states.values() for state in on_census or () if state.range == number]
