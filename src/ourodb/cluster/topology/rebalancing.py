"""Chooses new tokens for members of an uneven ring, above all after nodes have left.

A member that is far from its fair share drops all its tokens and chooses again (``allocation``), as if it joined the
ring of the others. Its surplus goes to its neighbours, and it takes from the nodes that have too much. This repeats
until no node has more than REBALANCE_RATIO_MAX times its fair share. Each such member moves about twice its share of
the data, so as few as possible are changed: of those furthest off, the one whose new tokens leave the ring most even.
In most rings that one or two nodes have left, one member is enough.

Nothing is random, so all nodes compute the same tokens.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from types import MappingProxyType
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.topology.allocation import choose_tokens, fair_shares, grouping
from ourodb.cluster.topology.model import Member
from ourodb.cluster.topology.placement import NOBODY
from ourodb.cluster.topology.strategies import Zone, place
from ourodb.storage.tokens import TOKENS, tokens_between

CANDIDATES: Final = 2
"""How many of the members furthest off are tried in each step."""


def unevenness(members: Iterable[Member]) -> float:
    """The greatest share of a member as a multiple of its fair one, of all data centres; 1 for one that is even."""
    by_dc = _by_dc(members)
    return max((max(_ratios(local).values()) for local in by_dc.values()), default=1.0)


@lru_cache(maxsize=4)
def evened(members: tuple[Member, ...]) -> Mapping[NodeId, tuple[int, ...]]:
    """New tokens for as few members as possible, by id, ascending; none if the shares are even, or can't be evened.

    Cached, because it takes a second in a ring of a hundred.
    """
    by_id = {member.id: member for member in members}
    moved: dict[NodeId, tuple[int, ...]] = {}
    for data_center in sorted(_by_dc(by_id.values())):
        for node in _evened_center(by_id, data_center):
            moved[node] = by_id[node].tokens
    return MappingProxyType({node: moved[node] for node in sorted(moved)})


def _evened_center(by_id: dict[NodeId, Member], data_center: str) -> list[NodeId]:
    """Change members of one data centre; gives those that were changed."""
    changed: list[NodeId] = []
    for _ in range(limits.REBALANCE_STEPS_MAX):
        ratios = _ratios(_by_dc(by_id.values())[data_center])
        if max(ratios.values()) <= limits.REBALANCE_RATIO_MAX:
            break
        off = sorted(ratios, key=lambda node: (-abs(ratios[node] - 1.0), node))
        best: tuple[float, NodeId, Member] = (_squares(ratios), NOBODY, by_id[off[0]])
        if len(changed) == limits.REBALANCE_MEMBERS_MAX:
            off = [node for node in off if node in changed]
        for node in off[:CANDIDATES]:
            member = by_id[node]
            others = [other for other in by_id.values() if other.id != node]
            tokens = choose_tokens(others, member.data_center, member.rack, member.host, len(member.tokens))
            moved = replace(member, tokens=tokens)
            found = _squares(_ratios(_by_dc([*others, moved])[data_center]))
            if found < best[0]:
                best = found, node, moved
        _, node, moved = best
        if node == NOBODY:
            break
        by_id[node] = moved
        if node not in changed:
            changed.append(node)
    return changed


def _squares(ratios: Mapping[NodeId, float]) -> float:
    return sum((ratio - 1.0) ** 2 for ratio in ratios.values())


def _by_dc(members: Iterable[Member]) -> dict[str, list[Member]]:
    found: dict[str, list[Member]] = {}
    for member in sorted(members, key=lambda member: member.id):
        if member.tokens:
            found.setdefault(member.data_center, []).append(member)
    return found


def _ratios(local: Sequence[Member]) -> dict[NodeId, float]:
    """Each member's share as a multiple of its fair one: as primary or with all copies, whichever is further off."""
    group_of, _, copies = grouping(local, local[0].rack, local[0].host)
    weights = {member.id: len(member.tokens) for member in local}
    total = sum(weights.values())
    numbers: dict[str, int] = {}
    groups = {member.id: numbers.setdefault(group_of(member), len(numbers)) for member in local}
    group_weights = dict.fromkeys(numbers.values(), 0)
    for node, weight in weights.items():
        group_weights[groups[node]] += weight
    shares = fair_shares(group_weights, min(copies, len(numbers)))
    owned = sorted((token, member.id) for member in local for token in member.tokens)
    primary, replicated = dict.fromkeys(weights, 0), dict.fromkeys(weights, 0)
    zone = Zone(local, copies, ({member.id: group_of(member) for member in local},))
    for at, nodes in enumerate(place([owner for _, owner in owned], [zone])):
        tokens = tokens_between(owned[at - 1][0], owned[at][0])
        primary[owned[at][1]] += tokens
        for node in nodes:
            replicated[node] += tokens
    ratios = {}
    for node, weight in weights.items():
        own = primary[node] / TOKENS / (weight / total)
        all_copies = replicated[node] / TOKENS / (shares[groups[node]] * weight / group_weights[groups[node]])
        ratios[node] = own if abs(own - 1) >= abs(all_copies - 1) else all_copies
    return ratios
