"""The measured results, and their targets.

A gossip round lasts one second by default, so rounds are seconds here.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import msgspec

from ourodb.errors import OuroError

CHANGE_ROUNDS_MAX: Final = 20
"""Target: a change reaches every node within this many rounds."""
BYTES_PER_SECOND_MAX: Final = 50_000
"""Target: a node's gossip traffic, sent plus received."""
PLACEMENT_SECONDS_MAX: Final = 1.0
"""Target: the time to compute all replicas of a keyspace."""
UNEVENNESS_MAX: Final = 1.15
"""Target: the largest node's share as a multiple of the mean, with equal racks."""

FILE: Final = "figures.json"


class NoFigures(OuroError):
    """The folder has no figures, or another version of the program wrote them."""


@dataclass(frozen=True, slots=True)
class Spread:
    """How long news took to spread, over all nodes and all pieces of news.

    Attributes:
        median_rounds, last_rounds: until the median node, and the last one, knew.
        kilobytes: all gossip that a node sent and received until the last one knew.
    """

    median_rounds: float
    last_rounds: float
    kilobytes: float


@dataclass(frozen=True, slots=True)
class GossipFigures:
    """The gossip results of one ring.

    Attributes:
        start: from a simultaneous start until each node sees all others UP.
        bytes_per_second, messages_per_second: mean bytes sent and received, and messages sent, by a node of an idle
            ring. The traffic is heartbeats and the growing loads of some nodes.
        bytes_per_second_busiest: the same for the busiest node, over ``quiet_rounds``.
        change: after a few nodes publish new state.
        death: after a few machines vanish.
        false_downs_loss: how often an hour any peer marks a running node DOWN, with 1 % of all messages lost; measured
            over ``loss_node_hours``.
        false_downs_pauses: the same while some nodes pause for ten seconds at times, not counting a DOWN during the
            pause; measured over ``pause_node_hours``.
        return_rounds: the longest time from the end of a pause until all peers see the node UP.
    """

    nodes: int
    start: Spread
    quiet_rounds: int
    bytes_per_second: float
    bytes_per_second_busiest: float
    messages_per_second: float
    change: Spread
    death: Spread
    loss_node_hours: float
    false_downs_loss: float
    pause_node_hours: float
    pauses: int
    false_downs_pauses: float
    return_rounds: float


@dataclass(frozen=True, slots=True)
class PlacementFigures:
    """The placement results of one ring with three racks and RF 3.

    Attributes:
        unevenness_primary, unevenness_replicated: largest share / mean share, at RF 1 and RF 3.
        unevenness_racks: the best possible value at RF 3, since a rack with one node fewer holds as much as the others.
        moved: the fraction of all replicas that moves when one more node joins.
        moved_ideal: 1 / (nodes + 1).
        choose_seconds: time to choose the tokens of one more node.
        ring_seconds, place_seconds: time to sort all tokens, and to find the replicas of all ranges of a keyspace.
    """

    nodes: int
    unevenness_primary: float
    unevenness_replicated: float
    unevenness_racks: float
    moved: float
    moved_ideal: float
    choose_seconds: float
    ring_seconds: float
    place_seconds: float


@dataclass(frozen=True, slots=True)
class Figures:
    """All results of one seed, in ascending order of ring size."""

    seed: int
    gossip: tuple[GossipFigures, ...]
    placement: tuple[PlacementFigures, ...]

    def with_ring(self, ring: GossipFigures | PlacementFigures) -> Figures:
        """Return a copy with one more ring's results, which replace earlier ones of the same size."""
        if isinstance(ring, GossipFigures):
            gossip = {each.nodes: each for each in (*self.gossip, ring)}
            return replace(self, gossip=tuple(gossip[nodes] for nodes in sorted(gossip)))
        placement = {each.nodes: each for each in (*self.placement, ring)}
        return replace(self, placement=tuple(placement[nodes] for nodes in sorted(placement)))

    def missed(self) -> list[str]:
        """Targets that were not met, as sentences."""
        found = []
        for ring in self.gossip:
            if ring.change.last_rounds > CHANGE_ROUNDS_MAX:
                found.append(
                    f"{ring.nodes} nodes: a change took {ring.change.last_rounds:.1f} rounds,"
                    f" more than {CHANGE_ROUNDS_MAX}"
                )
            if ring.bytes_per_second_busiest > BYTES_PER_SECOND_MAX:
                found.append(
                    f"{ring.nodes} nodes: gossip cost a node {ring.bytes_per_second_busiest:.0f} bytes a second,"
                    f" more than {BYTES_PER_SECOND_MAX}"
                )
        for placed in self.placement:
            if placed.place_seconds >= PLACEMENT_SECONDS_MAX:
                found.append(f"{placed.nodes} nodes: placement took {placed.place_seconds:.2f} s")
            for copies, unevenness, at_best in (
                (1, placed.unevenness_primary, 1.0),
                (3, placed.unevenness_replicated, placed.unevenness_racks),
            ):
                if unevenness > UNEVENNESS_MAX * at_best:
                    found.append(
                        f"{placed.nodes} nodes: max/mean of shares at RF {copies} is {unevenness:.3f},"
                        f" more than {UNEVENNESS_MAX * at_best:.3f}"
                    )
        return found


def save(figures: Figures, folder: Path) -> None:
    """Write the figures to the folder's ``figures.json``."""
    folder.mkdir(parents=True, exist_ok=True)
    text = msgspec.json.format(msgspec.json.encode(figures), indent=2).decode()
    (folder / FILE).write_text(text + "\n")


def load_or_none(folder: Path | None, seed: int) -> Figures:
    """Return the folder's figures for this seed; empty figures if there are none, or no folder."""
    if folder is not None:
        with suppress(NoFigures):
            earlier = load(folder)
            if earlier.seed == seed:
                return earlier
    return Figures(seed, (), ())


def load(folder: Path) -> Figures:
    """Read the figures that ``save`` wrote.

    Raises:
        NoFigures: the file is missing or unreadable.
    """
    path = folder / FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=Figures)
    except (OSError, msgspec.MsgspecError) as error:
        raise NoFigures(f"{path}: {error}") from error
