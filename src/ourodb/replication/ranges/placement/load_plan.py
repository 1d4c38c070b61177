"""Plans the leadership transfers and splits that even out the nodes' load. It is a pure function of one census.

A node's *fair share* is its part, by size, of the load of the nodes that could take its ranges. That leaves out a node
which is full with load that can't move, such as the timestamp oracle's. An overloaded node gives ranges away until it
is near its share. Each transfer is booked on its receiver at once, so two nodes never hand their loads to the same
third. What is too coarse to move is split, and moves in a later round.

Source: the hot region scheduler of TiKV's Placement Driver; CockroachDB's store rebalancer.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final, NamedTuple

from ourodb.base.ports import NodeId
from ourodb.cluster.topology.placement import NOBODY
from ourodb.cluster.topology.sites import Sites

UNEVEN: Final = 1.2
"""A node with this many times its fair share is overloaded."""
MARGIN: Final = 0.05
"""Loads that differ by less than this part of a fair share, or of a larger range, count as equal: rates are noisy."""
PARTS: Final = 4
"""An overloaded node splits its ranges until each has at most one in so many parts of its fair share."""


class RangeLoad(NamedTuple):
    """A range with requests.

    Attributes:
        rate: its requests a second.
        successors: the other replicas that could lead it now.
        split_at: where its requests divide in half; None: it can't be split now, or no split would divide them.
    """

    range: int
    leader: NodeId
    rate: float
    successors: Sequence[NodeId] = ()
    split_at: bytes | None = None


class Step(NamedTuple):
    """A split, or else a transfer to a node that may first need a replica."""

    range: int
    successor: NodeId = NOBODY
    split_at: bytes | None = None


class LoadPlan:
    """The loads of the nodes, as they will be after the steps that have been planned so far."""

    def __init__(
        self,
        ranges: Sequence[RangeLoad],
        nodes: Collection[NodeId],
        sites: Sites,
        may_add_replica: Callable[[int, NodeId], bool],
        dedicated: NodeId = NOBODY,
    ) -> None:
        """
        Args:
            nodes: those that take part.
            may_add_replica: whether a range could move one of its replicas to a node, in order to be led there.
            dedicated: a node that is to lead no range that it can give away.
        """
        self._sites = sites
        self._may_add_replica = may_add_replica
        self._dedicated = dedicated
        self._led: dict[NodeId, list[RangeLoad]] = {node: [] for node in nodes}
        for each in ranges:
            if each.leader in self._led:
                self._led[each.leader].append(each)
        self._loads = {node: sum(each.rate for each in led) for node, led in self._led.items()}
        self._fixed_loads = {
            node: sum(each.rate for each in led if not each.successors and each.split_at is None)
            for node, led in self._led.items()
        }

    def steps(self, least_excess: float) -> Iterator[Step]:
        """Yield the steps, those of the busiest node first. A range has at most one.

        Args:
            least_excess: the requests a second above its fair share that a node needs before it counts as overloaded.
        """
        givers = []
        for node in sorted(self._loads, key=self._level, reverse=True):
            share, load = self._fair_share(node), self._loads[node]
            if node == self._dedicated or load >= max(UNEVEN * share, share + least_excess):
                givers.append((node, share))
        for node, share in givers:
            yield from self._dedicate(node) if node == self._dedicated else self._relieve(node, share)

    def _level(self, node: NodeId, change: float = 0) -> float:
        return (self._loads[node] + change) / self._sites.size(node)

    def _receivers(self, nodes: Collection[NodeId]) -> list[NodeId]:
        return [node for node in nodes if node in self._loads and node != self._dedicated]

    def _neighbours(self, node: NodeId) -> list[NodeId]:
        centers = self._sites.centers
        return self._receivers([other for other in self._loads if centers.get(other) == centers.get(node)])

    def _fair_share(self, node: NodeId) -> float:
        successors = self._receivers({other for each in self._led[node] for other in each.successors})
        nodes = sorted({node, *self._neighbours(node), *successors})
        size = self._sites.size
        total, sizes = sum(self._loads[each] for each in nodes), sum(map(size, nodes))
        full = [
            each for each in nodes if each != node and self._fixed_loads[each] / size(each) > total / sizes
        ]
        shared = total - sum(self._fixed_loads[each] for each in full)
        # Beside a much larger fixed load, to even out the rest would relieve nobody.
        level = shared / (sizes - sum(map(size, full))) if 2 * shared >= total else total / sizes
        return level * size(node)

    def _dedicate(self, giver: NodeId) -> Iterator[Step]:
        for each in list(self._led[giver]):
            if receivers := self._receivers(each.successors):
                yield self._transfer(each, min(receivers, key=self._level))

    def _relieve(self, giver: NodeId, share: float) -> Iterator[Step]:
        yield from self._split_above(giver, share, share)
        while self._loads[giver] > (1 + MARGIN) * share and (step := self._next_transfer(giver, share)):
            yield step
        yield from self._split_above(giver, share, share / PARTS)

    def _split_above(self, giver: NodeId, share: float, rate: float) -> Iterator[Step]:
        for each in list(self._led[giver]):
            if each.rate > rate and each.split_at is not None and self._loads[giver] > (1 + MARGIN) * share:
                self._led[giver].remove(each)
                yield Step(each.range, split_at=each.split_at)

    def _next_transfer(self, giver: NodeId, share: float) -> Step | None:
        """Prefer a node that has a replica. To copy a range is worth it only while the giver is overloaded."""
        movable = [each for each in self._led[giver] if each.successors]
        offers = [(each, node) for each in movable for node in self._receivers(each.successors)]
        offers = self._best_first(giver, share, offers)
        # What is nearly idle beside a hot row stays, since to move all of it would relieve nobody.
        if offers and sum({each.range: each.rate for each, _ in offers}.values()) >= MARGIN * share:
            return self._transfer(*offers[0])
        if self._loads[giver] >= UNEVEN * share:
            idle = [
                node for node in self._neighbours(giver) if self._level(node) < self._level(giver) / UNEVEN
            ]
            busy = [each for each in movable if each.rate >= MARGIN * share]
            offers = [(each, node) for node in sorted(idle, key=self._level)[:PARTS] for each in busy]
            for each, node in self._best_first(giver, share, offers):
                if self._may_add_replica(each.range, node):
                    return self._transfer(each, node)
        return None

    def _best_first(
        self, giver: NodeId, share: float, offers: list[tuple[RangeLoad, NodeId]]
    ) -> list[tuple[RangeLoad, NodeId]]:
        """Return the transfers that leave their receiver clearly less busy than the giver is now."""
        return sorted(
            [
                (each, node)
                for each, node in offers
                if self._level(node, each.rate) <= self._level(giver, -MARGIN * max(share, each.rate))
            ],
            key=lambda offer: (
                max(self._level(giver, -offer[0].rate), self._level(offer[1], offer[0].rate)),
                self._level(offer[1]),
            ),
        )

    def _transfer(self, moved: RangeLoad, receiver: NodeId) -> Step:
        self._led[moved.leader].remove(moved)
        self._loads[moved.leader] -= moved.rate
        self._loads[receiver] += moved.rate
        return Step(moved.range, receiver)
