"""Balances load: it moves leaderships away from nodes that get more requests than others, and splits busy ranges.

A busy node takes a census of all nodes' busy ranges every few seconds, and submits the steps of a ``load_plan`` for the
whole cluster. It goes on while the cluster is busy. Among several such nodes the lowest id does it, since the others
stay quiet while they hear its census. Two planners at once can't do harm, as the metadata log checks each step.

Each leader tells which replicas could succeed it, and where its range's requests divide in half. A leadership stays
near its clients: it goes only to a node of the same data centre, or to one a short round trip away, and never out of
the data centre that the range prefers.

The range of PostgreSQL's timestamp oracle gives up all other keys. It keeps its leader, since a new one empties every
server's cache. In a large cluster that node leads no other busy range.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.commands import Command, LeadRange, PlaceRanges, SplitRange
from ourodb.cluster.metadata.ranges import ORACLE_KEYS_END, going_nodes, replicas_led_by
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.topology.placement import NOBODY
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import OuroError
from ourodb.replication.peers import Peers
from ourodb.replication.ranges.placement.load import Loads
from ourodb.replication.ranges.placement.load_plan import LoadPlan, RangeLoad, Step
from ourodb.replication.ranges.placement.replica_changes import Submit
from ourodb.replication.ranges.placement.sampled_keys import SampledKeys, bound_between, rising_position
from ourodb.replication.ranges.replica.census import NO_RANGE, CopyState, States, take_census
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.tokens import FIRST_BOUND

log = structlog.get_logger()

TICKS: Final = 5
"""The number of ``tick`` calls from the end of one round to the next census."""
QUIET_TICKS: Final = 20
"""For how long a node leaves the planning to a lower one whose census it has heard."""
TAKEOVER_TICKS: Final = 10
"""For how long a range's load is booked on a preferred leader that has yet to take over."""
RISING_TICKS: Final = 10
"""For how long a node still reports rising keys. After a split or a transfer, the next sample takes some seconds."""

BUSY: Final = 500
"""Requests a second from which a node begins to balance, and below which a whole cluster isn't balanced."""
EXCESS_PARTS: Final = 10
SPLIT_PARTS: Final = 20
"""One in so many parts of ``BUSY`` is the least excess of an overloaded node, and the least rate of a split range."""

STEPS_MAX: Final = 64
NEW_REPLICAS_MAX: Final = 4
"""Of one round."""
NEAR_MS: Final = 10
"""The longest round trip to a node of another data centre that may get a leadership."""


def _may_transfer(replica: RangeReplica) -> bool:
    return replica.may_split and not replica.locks.are_many


def _is_oracle(range_: Range) -> bool:
    return range_.keyspace == POSTGRES_KEYSPACE and range_.start == FIRST_BOUND


class LoadBalancer:
    """The load balancer of one node."""

    def __init__(
        self,
        replicas: Mapping[int, RangeReplica],
        view: Callable[[], ClusterView],
        peers: Peers,
        loads: Loads,
        sampled: SampledKeys,
        submit: Submit,
    ) -> None:
        self._replicas = replicas
        self._view = view
        self._peers = peers
        self._loads = loads
        self._sampled = sampled
        self._submit = submit
        self._ticks = 0
        self._next_tick = TICKS
        self._watched: set[int] = set()
        """The nodes that gave or got ranges in the last plan. Only these give any, so a short burst moves nothing."""
        self._is_cluster_busy = False
        self._awaited = 0
        """The census or the commands that are under way."""
        self._takeovers: dict[tuple[int, NodeId], int] = {}
        """By range and preferred leader: the tick since which the plans have found another node leading."""
        self._rising: dict[int, tuple[bytes, float, int]] = {}
        """By range with rising keys: a position, the rate, and the tick at which they were last seen."""

    # Each leader's part

    def _rates(self) -> dict[int, float]:
        rates = self._loads.busy()
        return {number: rate for number, rate in rates.items() if self._leads(number)}

    def _leads(self, number: int) -> bool:
        return number in self._replicas and self._replicas[number].leads

    def rising_positions(self) -> list[tuple[bytes, float]]:
        """Return a key and the rate of each busy range of PostgreSQL's whose keys rise, so that no split divides it."""
        return [(position, rate) for position, rate, _ in self._rising.values()]

    def _note_rising(self, rates: Mapping[int, float]) -> None:
        oldest = self._ticks - RISING_TICKS
        self._rising = {number: seen for number, seen in self._rising.items() if seen[2] >= oldest}
        for number, rate in rates.items():
            is_watched = rate >= BUSY and self._replicas[number].has_pieces
            if is_watched and (position := rising_position(self._sampled.positions(number))):
                self._rising[number] = position, rate, self._ticks

    def report(self, planner: NodeId) -> list[CopyState]:
        """Answer a planner's census."""
        if planner < self._peers.me:
            self._next_tick, self._is_cluster_busy, self._watched = self._ticks + QUIET_TICKS, False, set()
        states = [self._state_of(self._replicas[number], rate) for number, rate in self._rates().items()]
        return [*states, CopyState(NO_RANGE, per_second=self._loads.other_per_second)]

    def _state_of(self, replica: RangeReplica, rate: float) -> CopyState:
        view, range_, me = self._view(), replica.range, self._peers.me
        positions = [position for position in self._sampled.positions(range_.id) if range_.has(position)]
        if not _may_transfer(replica):
            return CopyState(range_.id, me, per_second=rate)
        if _is_oracle(range_):
            # Cold halves would be merged again, and a merge empties every server's cache.
            is_due = range_.has(ORACLE_KEYS_END) and rate * SPLIT_PARTS >= BUSY
            return CopyState(range_.id, me, per_second=rate, split_at=ORACLE_KEYS_END if is_due else None)
        at = bound_between(view.schema.keyspaces[range_.keyspace], range_.start, positions)
        if at is not None and replica.has_pieces and at < ORACLE_KEYS_END:
            at = None
        successors = tuple(self._successors(range_.id))
        return CopyState(range_.id, me, per_second=rate, successors=successors, split_at=at)

    def _successors(self, number: int) -> list[NodeId]:
        """The live nodes that could lead a range instead of this one."""
        replica = self._replicas[number]
        return [
            node
            for node in replica.range.nodes
            if node != self._peers.me and self._is_well(node)
            if not replica.group.rank(node) and self._is_near(node)
        ]

    def _is_well(self, node: NodeId) -> bool:
        peers = self._peers
        return bool(peers.up.get(node)) and node not in peers.slow and node not in peers.full_disks

    def _is_near(self, node: NodeId) -> bool:
        members, peers = self._view().members, self._peers
        return (
            members[node].data_center == members[peers.me].data_center
            or peers.round_trips.of_ms(node) <= NEAR_MS
        )

    # The planner's part

    def tick(self) -> None:
        """Sample the busy ranges, and take a census if that is due; called about once a second."""
        self._ticks += 1
        rates = self._rates()
        self._note_rising(rates)
        self._sampled.tick([number for number, rate in rates.items() if rate * SPLIT_PARTS >= BUSY])
        if self._ticks < self._next_tick or self._awaited:
            return
        self._next_tick = self._ticks + TICKS
        if not self._is_cluster_busy and sum(rates.values()) < BUSY:
            self._watched = set()
        elif others := sorted(self._view().members.keys() - {self._peers.me}):
            self._awaited = 1
            take_census(self._peers, others, self._on_census, is_of_loads=True)

    def _on_census(self, states: States) -> None:
        self._awaited = 0
        if self._next_tick > self._ticks + TICKS:
            return
        view, me = self._view(), self._peers.me
        states = {**states, me: self.report(me)}
        fixed = [
            RangeLoad(NO_RANGE, node, state.per_second)
            for node, reported in states.items()
            for state in reported or ()
            if state.range == NO_RANGE
        ]
        led = {
            node: [state for state in reported if state.leader == node and state.range in view.ranges]
            for node, reported in states.items()
            if reported is not None and node in view.members
        }
        self._is_cluster_busy = (
            sum(state.per_second for reported in led.values() for state in reported) >= BUSY
        )
        steps = self._plan(view, led, fixed) if self._is_cluster_busy else []
        givers = {state.range: state.leader for reported in led.values() for state in reported}
        due = [step for step in steps if givers[step.range] in self._watched]
        self._watched = {givers[step.range] for step in steps} | {step.successor for step in due}
        self._submit_all([self._command_for(view, step) for step in due])

    def _plan(
        self, view: ClusterView, led: Mapping[NodeId, Sequence[CopyState]], fixed: Sequence[RangeLoad]
    ) -> list[Step]:
        going = going_nodes(view)
        nodes = {
            node: None
            for node in led
            if node not in going and self._is_well(node) and view.members[node].tokens
        }
        ranges, oracle, steps = list(fixed), NOBODY, []
        takeovers, self._takeovers = self._takeovers, {}
        for state in {state.range: state for reported in led.values() for state in reported}.values():
            range_ = view.ranges[state.range]
            preferred = range_.final_replicas[0]
            successors = [node for node in state.successors if node in range_.nodes and node != preferred]
            each = RangeLoad(range_.id, NodeId(state.leader), state.per_second, successors, state.split_at)
            is_leaving = bool(range_.target_replicas)
            if not is_leaving and preferred != each.leader and preferred in nodes:
                takeover = range_.id, preferred
                self._takeovers[takeover] = takeovers.get(takeover, self._ticks)
                is_leaving = self._ticks - self._takeovers[takeover] < TAKEOVER_TICKS
            if is_leaving:
                each = RangeLoad(each.range, preferred, each.rate)
            if _is_oracle(range_):
                oracle = each.leader if len(nodes) >= limits.DEDICATED_ORACLE_NODES_MIN else NOBODY
                steps = [Step(each.range, split_at=each.split_at)] if each.split_at else []
                each = each._replace(split_at=None)
            ranges.append(each)
        is_settled = not (
            view.move or view.wishes or any(one.target_replicas for one in view.ranges.values())
        )
        added: list[int] = []

        def may_add_replica(number: int, node: NodeId) -> bool:
            may_add = (
                is_settled and len(added) < NEW_REPLICAS_MAX and bool(replicas_led_by(view, number, node))
            )
            added.extend([number] * may_add)
            return may_add

        plan = LoadPlan(ranges, nodes, view.sites(), may_add_replica, oracle)
        return steps + list(islice(plan.steps(BUSY / EXCESS_PARTS), STEPS_MAX))

    def _command_for(self, view: ClusterView, step: Step) -> Command:
        range_ = view.ranges[step.range]
        if step.split_at is not None:
            log.info("a busy range is split", range=step.range, keyspace=range_.keyspace)
            return SplitRange(step.range, step.split_at, is_automatic=True)
        if step.successor in range_.nodes:
            log.info("a busy node transfers a leadership", range=step.range, node=step.successor)
            return LeadRange(step.range, step.successor)
        log.info("a busy range moves to another node", range=step.range, node=step.successor)
        replicas = replicas_led_by(view, step.range, step.successor)
        return PlaceRanges(((step.range, replicas),), range_.generation)

    def _submit_all(self, commands: list[Command]) -> None:
        self._awaited = len(commands)
        for command in commands:
            self._submit(command, self._on_outcome)

    def _on_outcome(self, outcome: object) -> None:
        self._awaited -= 1
        self._next_tick = max(self._next_tick, self._ticks + TICKS)
        if isinstance(outcome, OuroError):
            log.info("a busy node can't shed load yet", reason=str(outcome))
