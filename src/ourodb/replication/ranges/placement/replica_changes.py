"""The leader of a range changes its replicas to those that the metadata wants (``Range.final_replicas``).

New replicas are learners first: they fetch the rows and follow the log. Each gets a vote once it has caught up. Then
the outgoing replicas lose theirs, one at a time, and only while a majority of the rest is up. An outgoing leader
transfers the leadership to a replica that stays. Each step is in the range's own log and nowhere else, so the next
leader continues from there.

An outgoing replica that is down loses its vote just before the new one gets its own. In the other order, two of four
voters would be down if the new replica died in between, and the range would stop although two of its three are well.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.commands import Command, RangePlaced
from ourodb.cluster.raft.leadership import majority
from ourodb.replication.peers import Peers
from ourodb.replication.ranges.replica.handover import hand_over
from ourodb.replication.ranges.replica.replica import RangeReplica

ENTRIES_BEHIND_MAX = 16
"""Entries that a learner may lack when it gets a vote: until it has them, the range tolerates fewer failures."""

Submit = Callable[[Command, Callable[[Any], None]], None]
"""Submits a command to the metadata log, and calls back with the outcome."""


class ReplicaChanges:
    """The replica changes of the ranges that one node leads."""

    def __init__(self, replicas: Mapping[int, RangeReplica], peers: Peers, submit: Submit) -> None:
        self._replicas = replicas
        self._peers = peers
        self._up = peers.up
        self._submit = submit
        self._telling: set[int] = set()
        """Ranges whose finished change is being submitted to the metadata log."""

    @property
    def is_needed(self) -> bool:
        """Whether a range that this node leads has a replica change in progress."""
        return any(map(_is_on_its_way, self._replicas.values()))

    def step(self) -> None:
        """Take the next step of each range that this node leads."""
        for replica in self._replicas.values():
            if _is_on_its_way(replica):
                self._take_next_step(replica)

    def _take_next_step(self, replica: RangeReplica) -> None:
        if replica.machine.epoch_applied < replica.range.since:
            # The range that was split off has to start on the present replicas first.
            return
        wanted, voters = replica.range.final_replicas, replica.voters
        replica.group.teach(tuple(node for node in wanted if node not in voters))
        if not replica.group.has_settled_voters:
            return
        lacking = [node for node in wanted if node not in voters]
        going = [node for node in voters if node not in wanted]
        me = self._peers.me
        if lacking:
            ready = [node for node in lacking if self._is_ready(replica, node)]
            dead = [node for node in going if node != me and not self._up.get(node)]
            if ready and dead and len(voters) % 2:
                replica.group.change_voters(tuple(node for node in voters if node != dead[0]))
            elif ready:
                replica.group.change_voters((*voters, ready[0]))
        elif not going:
            if replica.range.target_replicas:
                self._report_finished(replica)
        elif going == [me]:
            successor = next((node for node in wanted if self._is_ready(replica, node)), None)
            if successor is not None:
                hand_over(replica, successor)
        else:
            # Remove a voter that is down first: the rest then have a majority more easily.
            gone = min((node for node in going if node != me), key=lambda node: bool(self._up.get(node)))
            left = tuple(node for node in voters if node != gone)
            live = sum(node == me or bool(self._up.get(node)) for node in left)
            if live >= majority(left) or not self._up.get(gone):
                replica.group.change_voters(left)

    def _is_ready(self, replica: RangeReplica, node: NodeId) -> bool:
        lag = replica.group.lag(node) if self._up.get(node) else None
        return lag is not None and lag <= ENTRIES_BEHIND_MAX and replica.group.has_begun(node)

    def _report_finished(self, replica: RangeReplica) -> None:
        number = replica.range.id
        if number in self._telling:
            return
        self._telling.add(number)
        placed = RangePlaced(number, replica.range.target_replicas, replica.range.generation)
        self._submit(placed, lambda outcome: self._telling.discard(number))


def _is_on_its_way(replica: RangeReplica) -> bool:
    """Whether this node leads the range, and its replicas differ from what the metadata has or wants."""
    if not replica.leads:
        return False
    range_, voters = replica.range, replica.voters
    return (
        bool(range_.target_replicas)
        or replica.group.has_learners
        or (voters != range_.nodes and {*voters} != {*range_.nodes})
    )
