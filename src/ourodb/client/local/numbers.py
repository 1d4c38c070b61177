"""Maps a local ring's nodes to their numbers in the cluster, which are the only numbers that an operator uses.

A node writes its number into its data folder. If it hasn't, because it is still joining or has lost that folder,
this module asks the ring.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from ourodb.base.contact import is_running
from ourodb.client.admin import AdminClient, AdminError
from ourodb.client.credentials import current
from ourodb.client.local.layout import LayoutError, NodePlan
from ourodb.client.local.residents import residents
from ourodb.client.local.ring import LocalRing, shown


def numbers_of(ring: LocalRing) -> dict[str, int]:
    """Return each node's number by its folder's name; 0 if unknown."""
    numbers = {node.name: ring.number(node) for node in ring.plan.nodes}
    if not all(numbers[node.name] for node in ring.nodes):
        nodes = residents(ring.folder)
        current.turn_to(ring.folder, nodes)
        with suppress(AdminError):
            members = AdminClient([node.admin for node in nodes]).ask("/status")["members"]
            ids_by_address = {member["address"]: member["id"] for member in members}
            numbers |= {
                node.name: numbers[node.name] or ids_by_address.get(node.peer, 0) for node in ring.nodes
            }
    return numbers


def chosen(ring: LocalRing, said: str | None, numbers: Mapping[str, int]) -> list[NodePlan]:
    """Return the node that an operator names by number, folder or address; all nodes if ``said`` is None.

    Args:
        numbers: see ``numbers_of``.
    Raises:
        LayoutError: there is no such node, or the name is ambiguous.
    """
    nodes = ring.plan.nodes
    found = [
        node
        for node in nodes
        if said in (None, node.name, node.address, node.cql, node.peer, str(numbers[node.name] or node.name))
    ]
    if said is None or len(found) == 1:
        return found
    where = f"the ring in {shown(ring.folder)}"
    unknown = [node for node in ring.nodes if not numbers[node.name]]
    if said.isdecimal() and unknown:
        if any(is_running(ring.data(node)) for node in ring.nodes):
            raise LayoutError(
                f"{where} doesn't say which is node {said}; name its folder, such as {unknown[0].name}"
            )
        # Without a cluster to contradict it, a number is that of a folder.
        if found := [node for node in unknown if node.name == f"node{said}"]:
            return found
    known = ", ".join(map(str, sorted(filter(None, (numbers[node.name] for node in ring.nodes)))))
    what = f"{len(found)} nodes at {said}" if found else f"no node {said}"
    raise LayoutError(f"{where} has {what}; name one of {known or ', '.join(node.name for node in nodes)}")
