"""Measures how evenly data is spread, how much a join moves, and how long placement takes to compute.

A ring grows node by node, as real ones do, with the tokens that production chooses: one data centre, three racks in
turn, one host a node. At each size the ring is measured, and then one more node joins. The moved data is counted
exactly over all ranges: every replica on a node that didn't have it before.

Computation times come from the clock that is passed in. All other results are the same on any machine.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final
from uuid import UUID

from ourodb.base import limits
from ourodb.base.ports import Clock, NodeId
from ourodb.cluster.topology.allocation import Allocation, choose_tokens
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.placement import Placement, Ring
from ourodb.cql.schema.keyspaces import NETWORK_TOPOLOGY
from ourodb.cql.schema.model import Replication
from ourodb.sim.scale.figures import PlacementFigures
from ourodb.storage.tokens import TOKENS, tokens_between

RACKS: Final = 3
COPIES: Final = 3
DATA_CENTER: Final = "dc1"
TIMINGS: Final = 5
"""Repetitions of each timing. The minimum counts, because other load on the machine only adds time."""


def measure_placement(
    sizes: Sequence[int], clock: Clock, progress: Callable[[str], None]
) -> Iterator[PlacementFigures]:
    """Grow a ring and measure it at these sizes, in ascending order."""
    members: list[Member] = []
    for size in sorted(sizes):
        progress(f"joins up to {size} nodes")
        while len(members) < size:
            members.append(joining(members))
        yield _look(members, clock)


def joining(members: Sequence[Member]) -> Member:
    """Return the next member to join the ring."""
    number = len(members) + 1
    rack, host = f"rack{len(members) % RACKS + 1}", f"host{number}"
    tokens = choose_tokens(members, DATA_CENTER, rack, host)
    address = f"node{number}"
    return Member(
        NodeId(number), UUID(int=number), (address, 7000), (address, 9042), DATA_CENTER, rack, host, tokens
    )


def replication(copies: int) -> Replication:
    return Replication(NETWORK_TOPOLOGY, {DATA_CENTER: str(copies)})


def _look(members: Sequence[Member], clock: Clock) -> PlacementFigures:
    nodes = len(members)
    ring = Ring(members)
    newcomer = joining(members)
    after = Ring([*members, newcomer])
    racks = [sum(member.rack == rack for member in members) for rack in sorted({m.rack for m in members})]
    copies = replication(COPIES)
    choose_seconds, ring_seconds, place_seconds = _computing_seconds(members, newcomer, copies, clock)
    return PlacementFigures(
        nodes=nodes,
        unevenness_primary=unevenness(ring, replication(1)),
        unevenness_replicated=unevenness(ring, copies),
        unevenness_racks=nodes / len(racks) / min(racks),
        moved=moved(ring.placement(copies), after.placement(copies)) / COPIES,
        moved_ideal=1 / (nodes + 1),
        choose_seconds=choose_seconds,
        ring_seconds=ring_seconds,
        place_seconds=place_seconds,
    )


def unevenness(ring: Ring, copies: Replication) -> float:
    """The greatest share of a node as a multiple of the mean."""
    shares = list(ring.ownership(copies).values())
    return max(shares) * len(shares) / sum(shares)


def moved(before: Placement, after: Placement) -> float:
    """Return the data that nodes gained, in multiples of the whole data set."""
    tokens = 0
    for token_range in after.token_ranges():
        # A join only splits ranges: what is one range now was part of one range before.
        was = before.token_range_of(token_range.end)
        assert was is not None
        had = was.replicas.nodes
        gained = sum(node not in had for node in token_range.replicas.nodes)
        tokens += gained * tokens_between(token_range.start, token_range.end)
    return tokens / TOKENS


def _computing_seconds(
    members: Sequence[Member], newcomer: Member, copies: Replication, clock: Clock
) -> tuple[float, float, float]:
    """Time three steps: choosing a new node's tokens, building the ring, and its first placement."""
    times_ns = []
    for _ in range(TIMINGS):
        began_ns = clock.monotonic_ns()
        # Not ``choose_tokens``, which would find them in its cache.
        Allocation(members, newcomer.rack, newcomer.host, limits.TOKENS_PER_NODE).run()
        chosen_ns = clock.monotonic_ns()
        ring = Ring(members)
        made_ns = clock.monotonic_ns()
        ring.placement(copies)
        placed_ns = clock.monotonic_ns()
        times_ns.append((chosen_ns - began_ns, made_ns - chosen_ns, placed_ns - made_ns))
    choose_ns, ring_ns, place_ns = map(min, zip(*times_ns, strict=True))
    return choose_ns / 1e9, ring_ns / 1e9, place_ns / 1e9
