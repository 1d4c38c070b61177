"""The metadata leader assigns new replicas to ranges with leaders when members or replications change.

Only a few ranges move at a time. All state is in the log, so the next leader continues where the last one stopped. The
leader plans again whenever an input of the plan changes. Before it moves ranges, it splits those that reach across the
border of a span.

A plan for thousands of ranges takes longer than followers wait for a heartbeat, so it is made in time slices.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import structlog

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.base.time_slices import SlicedWork, Slicer
from ourodb.cluster.metadata.commands import Command, PlaceRanges, SplitRange
from ourodb.cluster.metadata.consensus import Consensus
from ourodb.cluster.metadata.ranges import crowded_ranges, going_nodes, missing_borders, wanted_places
from ourodb.cluster.metadata.submissions import Applied, Submissions
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.ranges import Range
from ourodb.errors import OuroError

log = structlog.get_logger()

Places = deque[tuple[int, tuple[NodeId, ...]]]


class RangePlacer:
    """Submits ``PlaceRanges`` and ``SplitRange`` while this node leads the metadata log."""

    def __init__(
        self,
        consensus: Consensus,
        submissions: Submissions,
        slicer: Slicer,
        long_down: Callable[[], tuple[NodeId, ...]] = tuple,
    ) -> None:
        self._long_down = long_down
        self._consensus = consensus
        self._is_live = consensus.is_live
        self._submissions = submissions
        self._is_submitting = False
        self._slicer = slicer
        self._planning: SlicedWork[None] | None = None
        self._key: object = None
        """The inputs of the current plan."""
        self._left: Places = deque()
        """The part of the plan that isn't submitted yet."""
        self._is_spreading = False
        """The current plan moves a range whose majority is in one zone."""
        self._down_since_ms: dict[NodeId, int] = {}
        """Of nodes that a range waits for."""

    @property
    def is_needed(self) -> bool:
        """Whether this node leads, and ranges are moving or planned to."""
        return self._consensus.is_leader and bool(
            self._planning or self._left or _moving(self._consensus.view)
        )

    def on_leader(self) -> None:
        """Restart all timeouts: a new leader doesn't know how long members have been down."""
        self._key = None
        self._down_since_ms.clear()

    def tick(self, now_ms: int) -> None:
        """Submit the next part of the plan."""
        consensus, view = self._consensus, self._consensus.view
        if not consensus.is_leader or self._is_submitting or not view.ranges:
            return
        for number, at in missing_borders(view).items():
            if not view.ranges[number].target_replicas and len(view.ranges) < limits.RANGES_MAX:
                self._submit(SplitRange(number, at))
                return
        self._plan(view)
        moving = _moving(view)
        places = self._given_up(moving, now_ms)
        # A range without a live majority makes no progress, so it doesn't count against the limit.
        under_way = sum(2 * sum(map(self._is_live, one.nodes)) > len(one.nodes) for one in moving)
        later: Places = deque()
        while self._left and under_way + len(places) < limits.RANGES_MOVED_AT_ONCE:
            number, nodes = self._left.popleft()
            if number in view.ranges:
                # The range may still be moving for an earlier plan.
                (later if view.ranges[number].target_replicas else places).append((number, nodes))
        self._left.extend(later)
        if places:
            self._submit(PlaceRanges(tuple(places)))

    def _plan(self, view: ClusterView) -> None:
        """Plan again if an input has changed, or ranges have just been spread over the zones."""
        names = sorted({one.keyspace for one in view.ranges.values()})
        keyspaces = [view.schema.keyspaces[name] for name in names]
        rules = [(one.replication, one.leaders, one.spans) for one in keyspaces]
        live = frozenset(node for node in view.members if self._is_live(node))
        going = going_nodes(view)
        # A command based on an older view may have put a replica on a departing node.
        kept = (
            {node for one in view.ranges.values() for node in one.final_replicas if node in going}
            if going
            else ()
        )
        forced = max(one.forced for one in view.ranges.values())
        # A restore, or a split beside a merge, brings new ranges and may leave their number as it is.
        ranges = len(view.ranges), view.next_range
        # Only a departing node's ranges can give up waiting for a node that is down.
        long_down = self._long_down() if going else ()
        key = view.members, view.move, view.wishes, rules, live, long_down, ranges, kept, forced
        # Meanwhile a merge may have moved a range to the former nodes of its neighbour, and then failed.
        has_spread = self._is_spreading and not self._left and not _moving(view)
        if key != self._key or has_spread:
            if self._planning is not None:
                self._planning.close()
            self._key, self._left, self._is_spreading = key, deque(), False
            self._planning = self._make_plan(view, live, long_down)
            self._slicer.begin(self._planning, self._on_plan_failed)

    def _make_plan(
        self, view: ClusterView, live: frozenset[NodeId], long_down: tuple[NodeId, ...]
    ) -> SlicedWork[None]:
        self._left = deque((yield from wanted_places(view, live, long_down)))
        crowded = crowded_ranges(view) if self._left else {}
        self._is_spreading = any(number in crowded for number, _ in self._left)
        self._planning = None

    def _on_plan_failed(self, error: Exception) -> None:
        self._planning = None
        raise error

    def _given_up(self, moving: list[Range], now_ms: int) -> list[tuple[int, tuple[NodeId, ...]]]:
        """The ranges whose move is cancelled because a target replica has been down for too long."""
        down = {
            node
            for one in moving
            for node in one.target_replicas
            if not self._is_live(node) and (node in one.incoming or self._keeps_the_wrong(one))
        }
        self._down_since_ms = {node: self._down_since_ms.get(node, now_ms) for node in down}
        long = {
            node for node, since_ms in self._down_since_ms.items() if now_ms - since_ms >= limits.MOVE_DOWN_MS
        }
        stuck = [one for one in moving if long.intersection(one.target_replicas)]
        if stuck:
            # Plan again without the nodes that are down.
            self._key = None
        return [(one.id, one.nodes) for one in stuck]

    def _keeps_the_wrong(self, one: Range) -> bool:
        """Whether the move would only drop a live replica, and keep one that is down."""
        return not one.incoming and any(
            self._is_live(node) for node in one.nodes if node not in one.target_replicas
        )

    def _submit(self, command: Command) -> None:
        self._is_submitting = True

        def done(outcome: Applied | OuroError) -> None:
            self._is_submitting = False
            if isinstance(outcome, OuroError):
                self._key = None
                log.info("ranges can't be moved yet", reason=str(outcome))

        self._submissions.submit_command(command, done, spreads=False)


def _moving(view: ClusterView) -> list[Range]:
    return [one for one in view.ranges.values() if one.target_replicas]
