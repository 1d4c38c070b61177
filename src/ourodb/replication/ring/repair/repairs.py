"""Schedules repairs: each range once a day, and at once if it is urgent.

Each range of each table on the ring is compared daily, or more often if its tombstones are to be purged sooner. One of
its replicas leads, and only while all replicas are up and nothing moves. It compares one range at a time, or several if
their replicas are far. Tombstones stay until then, so safety doesn't depend on the schedule.

Urgent ranges come first: those of a node whose hints were dropped, and those that an operator requested. Both spread by
gossip.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import groupby
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.base.ports import NodeId, Timer
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.state import COMPARED, MISSED, REPAIR
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.placement import Placement
from ourodb.cql.schema.model import Table
from ourodb.cql.schema.tombstone_gc import is_compared
from ourodb.errors import OuroError
from ourodb.replication.bulk_context import BulkContext
from ourodb.replication.ring.repair.answers import Answers, Unfit
from ourodb.replication.ring.repair.comparison import Comparisons, Tally, Unit
from ourodb.replication.ring.repair.missed import Missed
from ourodb.replication.ring.repair.requests import Progress, Wish
from ourodb.replication.ring.repair.task_group import TaskGroup

log = structlog.get_logger()


COUNTED_EVERY_MS: Final = 1_000

FAILURES_TOLD: Final = 3
"""After this many failures in a row a range is reported as blocked."""

COUNTED: Final = 20
"""Looking up a range's state costs as much as merging this many rows."""


@dataclass(frozen=True, slots=True)
class Share:
    """The positions [start, end) of a table, which the same nodes hold.

    Attributes:
        nodes: ascending.
    """

    table: Table
    start: bytes
    end: bytes | None
    nodes: tuple[NodeId, ...]

    @property
    def place(self) -> tuple[int, bytes]:
        """The share's unique key."""
        return self.table.incarnation, self.start

    @property
    def seen_to_by(self) -> NodeId:
        """The replica that leads its comparison, which varies by table."""
        return self.nodes[self.table.incarnation % len(self.nodes)]


class Repairs:
    """Runs one node's repairs.

    Attributes:
        answers: the responding side.
        tally: counters since the start.
        progress: of the operator's last request.
        missed: the nodes whose hints were dropped.
        compared_s: the time as of which all ranges of this node have been compared; 0: some never were.
        waits: why nothing is being compared; empty if nothing prevents it.
        obstacle: a problem that blocks some ranges until an operator fixes it.
    """

    def __init__(
        self,
        bulk: BulkContext,
        view: Callable[[], ClusterView],
        missed: Missed,
        every_s: int,
    ) -> None:
        """
        Args:
            every_s: how often each range is compared; 0: only when it is urgent.
        """
        self.tally = Tally()
        self.answers = Answers(bulk, view)
        self.progress = Progress()
        self.missed = missed
        self.compared_s = 0
        self.waits = self.obstacle = ""
        self._comparing = Comparisons(bulk, self.answers, self.tally)
        self._view = view
        self._bulk = bulk
        self._rows = bulk.rows
        self._slicer = bulk.writes.slicer
        self._peers = bulk.peers
        self._every_s = every_s
        self._counted_ms = 0
        self._mended_before = 0
        self._is_stopped = False
        self._is_wish_over = True
        """All nodes report the operator's last request as done."""
        self._behind: tuple[NodeId, ...] = ()
        self._is_called = False
        """Something urgent has come up since the last round began."""
        self._failures: dict[tuple[int, bytes], tuple[int, int]] = {}
        """For each share that failed: how often in a row, and the time of its next retry (ms)."""
        self._resume: Callable[[], None] | None = None
        """Resumes the work; set while it waits for the next round."""
        self._timer: Timer

    def start(self, *, is_restored: bool = False) -> None:
        """Start the rounds.

        Args:
            is_restored: the store comes from a snapshot, so its records of comparisons are void.
        """
        if is_restored:
            for table, _ in self._rows.registered():
                self._rows.compared.forget_table(table.incarnation)
        self._slicer.add(self._working(), self._failed)

    def stop(self) -> None:
        self._is_stopped = True

    # Urgent repairs

    def want(self, keyspace: str = "", table: str = "") -> Wish:
        """Request a repair on all nodes, including any unfinished earlier request. Empty names mean all."""
        before = self.progress.wish
        # Of two requests within a second, the later one wins.
        wish = Wish(max(self._bulk.now_s(), before.since_s + 1), keyspace, table)
        if not self._is_wish_over:
            wish = wish.joined(before)
        self.ask(wish)
        return wish

    def ask(self, wish: Wish) -> None:
        """Adopt a request if it is newer than the current one, which it replaces."""
        # A request from far in the future comes from a node with a wrong clock.
        if wish > self.progress.wish and wish.since_s <= self._bulk.now_s() + limits.COMPARED_SKEW_S:
            self.progress = Progress(wish)
            self._is_wish_over = False
            self._mended_before = self.tally.mended
            self._failures.clear()
            self._call()

    def talk(self, gossip: Gossip) -> None:
        """Read the others' requests and dropped hints from gossip, and publish this node's state."""
        others = [state for node, state in gossip.states.items() if node != self._peers.me]
        gossiped = [Progress.of_text(text) for text in {state.text(REPAIR) for state in others}]
        for progress in gossiped:
            self.ask(progress.wish)
        wish = self.progress.wish
        is_done = all(progress.is_done(wish) for progress in (self.progress, *gossiped))
        self._is_wish_over = not wish.since_s or is_done
        self.missed.hear({state.text(MISSED) for state in others})
        for node, state in gossip.states.items():
            self.missed.is_over(node, state.number(COMPARED))
        behind = tuple(filter(self.missed.since, gossip.states))
        if behind != self._behind:
            self._tell_whether_behind(self._peers.me in behind)
            self._behind = behind
            self._call()
        gossip.update(**{REPAIR: self.progress.text(), MISSED: self.missed.text()})
        gossip.update(**{COMPARED: self.compared_s})

    def _tell_whether_behind(self, is_behind: bool) -> None:
        was_behind = self._peers.me in self._behind
        if is_behind and not was_behind:
            log.warning(
                "this node was away for longer than hints last: its copies are compared with the others' first"
            )
        elif was_behind and not is_behind:
            log.info("this node has all again that it had missed")

    def _call(self) -> None:
        """Start the next round at once, for something urgent."""
        self._is_called = True
        self._wake()

    # Rounds

    def _failed(self, error: Exception) -> None:
        log.error("comparing copies stopped, and begins anew", exc_info=error)
        if not self._is_stopped:
            self._bulk.ports.scheduler.after(limits.REPAIR_ROUND_MS, self.start)

    def _working(self) -> SlicedWork[None]:
        while not self._is_stopped:
            yield self._wait
            yield from self._round()

    def _wait(self, resume: Callable[[], None]) -> None:
        self._resume = resume
        self._timer = self._bulk.ports.scheduler.after(
            0 if self._is_called else limits.REPAIR_ROUND_MS, self._wake
        )

    def _wake(self) -> None:
        resume, self._resume = self._resume, None
        if resume is not None:
            self._timer.cancel()
            resume()

    def _round(self) -> SlicedWork[None]:
        """Visit each share that this node leads, and compare those that are due."""
        self._is_called = False
        view = self._view()
        self.waits = self._reason_to_wait(view)
        yield from self._counting(view)
        if self.waits:
            return
        obstacle = ""
        group = TaskGroup(self._slicer)

        def comparing(share: Share, is_urgent: bool) -> SlicedWork[None]:
            nonlocal obstacle
            obstacle = (yield from self._compared(share, view, is_urgent=is_urgent)) or obstacle

        for is_urgent in (True, False):
            for share in self._shares(view):
                yield 1
                if not self._comparing.are_far(share.nodes):
                    yield from comparing(share, is_urgent)
                elif self._first(share, self._due_before(share, is_urgent=is_urgent)) is not None:
                    group.start(comparing(share, is_urgent))
                if group.running >= limits.COMPARED_SHARES_AT_ONCE_MAX:
                    yield from group.one_ending()
                if self._is_stopped or self._view().ring is not view.ring or self._is_called:
                    yield from group.joining()
                    return
            yield from group.joining()
        self.obstacle = obstacle
        yield from self._counting(view)

    def _reason_to_wait(self, view: ClusterView) -> str:
        return "rows change hands" if view.move is not None or view.wishes else ""

    def _compared(self, share: Share, view: ClusterView, *, is_urgent: bool) -> SlicedWork[str]:
        """Compare the parts of a share that are due; return the obstacle if one needs an operator."""
        before_s = self._due_before(share, is_urgent=is_urgent)
        count, rests_until_ms = self._failures.get(share.place, (0, 0))
        if not before_s:
            return ""
        if self._peers.now_ms() < rests_until_ms:
            return self.obstacle
        while (unit := self._first(share, before_s)) is not None:
            try:
                yield from self._comparing.comparing(unit, view.moved, reads_all=is_urgent)
            except OuroError as error:
                rest_ms = min(limits.REPAIR_ROUND_MS << count, limits.REPAIR_REST_MS_MAX)
                self._failures[share.place] = min(count + 1, 16), self._peers.now_ms() + rest_ms
                if not isinstance(error, Unfit):
                    log.debug("a range is compared later", reason=str(error))
                    return ""
                if str(error) != self.obstacle:
                    log.warning("copies can't be compared", reason=str(error))
                self.obstacle = str(error)
                return self.obstacle
            if self._is_stopped or self._view().ring is not view.ring:
                return ""
            if self._peers.now_ms() >= self._counted_ms + COUNTED_EVERY_MS:
                yield from self._counting(view)
            if self._is_called and not is_urgent:
                # A large share takes hours. The next round goes on with it, after the urgent ones.
                break
        self._failures.pop(share.place, None)
        return ""

    def _due_before(self, share: Share, *, is_urgent: bool) -> int:
        """Return the time before which a share's last comparison counts as outdated; 0 if nothing is due."""
        if not self._are_up(share.nodes):
            return 0
        now_s = self._bulk.now_s()
        if is_urgent:
            wish = self.progress.wish
            urgent_s = max(map(self.missed.since, share.nodes))
            if wish.names(share.table):
                urgent_s = max(urgent_s, wish.since_s)
            # Another node's clock may be ahead.
            return min(urgent_s, now_s)
        gone_s = max(share.table.options.gc_grace_seconds, self._rows.hint_window_s)
        every_s = min(self._every_s, gone_s // 3)
        return now_s - every_s if every_s else 0

    def _first(self, share: Share, before_s: int) -> Unit | None:
        """Return the first part of a share that is due."""
        place = self._rows.compared.first_before(
            share.table.incarnation, share.start, share.end, before_s, self._bulk.now_s()
        )
        if place is None:
            return None
        others = tuple(node for node in share.nodes if node != self._peers.me)
        return Unit(share.table.incarnation, *place, others)

    def _shares(self, view: ClusterView) -> Iterator[Share]:
        """Yield the shares whose comparison this node leads."""
        me = self._peers.me
        return (share for share in self._held(view) if share.seen_to_by == me)

    def _held(self, view: ClusterView) -> Iterator[Share]:
        """Yield the shares of which this node is a replica."""
        me = self._peers.me
        for keyspace in view.schema.keyspaces.values():
            if not is_compared(keyspace):
                continue
            runs = [run for run in _runs(view.placements(keyspace)[0]) if me in run[2]]
            for table in keyspace.tables.values():
                if not table.virtual:
                    yield from [Share(table, *run) for run in runs]

    def _counting(self, view: ClusterView) -> SlicedWork[None]:
        """Recompute ``progress`` and ``compared_s``."""
        if self.progress.wish.since_s > self._bulk.now_s() + limits.COMPARED_SKEW_S:
            # This node's clock was ahead when the repair was requested, so the others ignore the request.
            self.progress = Progress()
        wish, now_ms = self.progress.wish, self._peers.now_ms()
        self._counted_ms = now_ms
        oldest_s = self._bulk.now_s()
        ranges = done = waiting = 0
        for share in self._held(view):
            yield COUNTED
            compared_s = self._rows.compared.least_since(share.table.incarnation, share.start, share.end)
            oldest_s = min(oldest_s, compared_s)
            if share.seen_to_by == self._peers.me and wish.names(share.table):
                ranges += 1
                if wish.since_s <= compared_s:
                    done += 1
                elif (
                    not self._are_up(share.nodes)
                    or self._failures.get(share.place, (0, 0))[0] >= FAILURES_TOLD
                ):
                    waiting += 1
        self.compared_s = oldest_s
        if self.progress.wish == wish:
            mended = self.tally.mended - self._mended_before
            self.progress = Progress(wish, ranges, done, waiting, mended, is_counted=wish.since_s > 0)

    def _are_up(self, nodes: Iterable[NodeId]) -> bool:
        return all(self._peers.up.get(node) for node in nodes)


def _runs(placement: Placement) -> Iterator[tuple[bytes, bytes | None, tuple[NodeId, ...]]]:
    """Yield (start, end, replicas in ascending order), joining neighbours with the same replicas."""
    for nodes, ranges in groupby(placement.ranges(), lambda one: tuple(sorted(one[2].nodes))):
        run = list(ranges)
        yield run[0][0], run[-1][1], nodes
