"""Chooses the network paths that a fault affects."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations
from typing import Final

from ourodb.sim.chance import Chance
from ourodb.sim.network import CLIENTS, Path


def between(some: Sequence[int], others: Sequence[int]) -> list[Path]:
    """Return the paths in both directions between each of ``some`` and each of ``others``."""
    return [path for one in some for other in others for path in ((one, other), (other, one))]


def halves(places: Sequence[int], chance: Chance) -> list[Path]:
    """Split the machines into two halves."""
    shuffled = chance.shuffled(places)
    middle = len(shuffled) // 2
    return between(shuffled[:middle], shuffled[middle:])


def isolate(places: Sequence[int], chance: Chance) -> list[Path]:
    """Cut one machine off from all others."""
    alone = chance.choice(places)
    return between([alone], [place for place in places if place != alone])


def bridge(places: Sequence[int], chance: Chance) -> list[Path]:
    """Split the machines into two halves, except for one that still reaches both."""
    shuffled = chance.shuffled(places)[1:]
    middle = len(shuffled) // 2
    return between(shuffled[:middle], shuffled[middle:])


def majorities_ring(places: Sequence[int], chance: Chance) -> list[Path]:
    """Let each machine reach a majority, but no two the same one. Cuts nothing with fewer than four."""
    shuffled = chance.shuffled(places)
    count = len(shuffled)
    reach = (count // 2 + 1) // 2
    return [
        path
        for first, second in combinations(range(count), 2)
        if min(second - first, count - (second - first)) > reach
        for path in between([shuffled[first]], [shuffled[second]])
    ]


def one_way_paths(places: Sequence[int], chance: Chance) -> list[Path]:
    """Choose all paths from one machine, all paths to it, or a single path."""
    alone = chance.choice(places)
    others = [place for place in places if place != alone]
    drawn = chance.below(3)
    if drawn == 0 or not others:
        return [(alone, other) for other in others]
    if drawn == 1:
        return [(other, alone) for other in others]
    return [(alone, chance.choice(others))]


def around(places: Sequence[int], chance: Chance) -> list[Path]:
    """Choose the paths to impair: those of one machine, a single path, or all."""
    one = chance.choice(places)
    others = [place for place in places if place != one]
    drawn = chance.below(4)
    if drawn == 0 and others:
        return [(one, chance.choice(others))]
    if drawn == 1:
        return [path for pair in combinations(places, 2) for path in between(pair[:1], pair[1:])]
    return between([one], others)


PARTITIONS: Final = (halves, isolate, bridge, majorities_ring)


def shown(paths: Sequence[Path]) -> str:
    """Format paths for the story. Nodes and clients (prefix "c") count from 1."""
    both = [path for path in paths if path[0] < path[1] and (path[1], path[0]) in paths]
    single = [path for path in paths if (path[1], path[0]) not in paths]
    return ", ".join(
        [f"{_number(a)}-{_number(b)}" for a, b in both] + [f"{_number(a)}>{_number(b)}" for a, b in single]
    )


def _number(place: int) -> str:
    return str(place + 1) if place < CLIENTS else f"c{place - CLIENTS + 1}"
