"""Names broken links and slow nodes for ``ouro status`` and the page. Gossip tells every node of all of them."""

from __future__ import annotations

from typing import Final

from ourodb.node.member import Member
from ourodb.replication.detours import broken_links
from ourodb.replication.ranges.placement.slow_nodes import DISK

LINKS_NAMED_MAX: Final = 8


def warnings_of_links(node: Member) -> list[str]:
    """Return one warning for both directions of each broken link."""
    relays = {(min(ends), max(ends)): relay for ends, relay in broken_links(node.gossip).items()}
    found = [
        f"the link between node {one} and node {other} is broken: messages go through node {relay}"
        for (one, other), relay in sorted(relays.items())
    ]
    if len(found) > LINKS_NAMED_MAX + 1:
        found[LINKS_NAMED_MAX:] = [f"{len(found) - LINKS_NAMED_MAX} more links are broken"]
    return found


def warnings_of_slow_nodes(node: Member) -> list[str]:
    return [
        f"node {id} is slow, and hands its ranges over until it is well: "
        + (
            "its disk takes much longer to sync than the others'"
            if cause == DISK
            else "it answers much later than the others; check its processor and its network"
        )
        for id, cause in node.peers.slow.items()
    ]
