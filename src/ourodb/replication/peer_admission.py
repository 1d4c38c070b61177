"""Decides which peers a node accepts, once they have proved that they know the cluster's secret.

A member may restart at another address than the metadata log has, even at another member's. A machine that lost its
disk appears as a stranger at a member's address. The node that answers at an address owns it, but a member that is up
at one address is refused at a second. A release below ``features.OLDEST``, or below the cluster's level, is refused.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final
from uuid import UUID

import structlog

from ourodb import __version__
from ourodb.base.addresses import format_address
from ourodb.base.ports import Address, NodeId
from ourodb.cluster.gossip import features
from ourodb.cluster.metadata.view import ClusterView
from ourodb.replication.address_book import AddressBook
from ourodb.replication.peers import Peers

log = structlog.get_logger()

REMOVED: Final = "this node was removed from the cluster"
"""The start of the reason that peers give a removed node."""

UP_ELSEWHERE: Final = "the node with this host id is up at"
"""The reason for refusing a member at a second address; its first address follows."""

ADDRESS_TAKEN: Final = "{} is the address of member {}, which is up"
"""The reason for refusing a stranger."""

TOO_OLD: Final = (
    "the node at {} runs an earlier release of OuroDB, which can't share a cluster with "
    + __version__
    + ": stop all"
    " nodes of that release, and then start them with " + __version__
)
"""The reason for refusing a peer's release. Both ends log it."""

TOO_OLD_MS: Final = 10_000
"""How long a refused member is taken to be running. Both ends dial again several times within it."""


class PeerAdmission:
    """One node's check of the peers that it connects with."""

    def __init__(
        self,
        here: Address,
        view: Callable[[], ClusterView],
        peers: Peers,
        places: AddressBook,
        reachability_changed: Callable[[], None],
        convict: Callable[[NodeId], None],
    ) -> None:
        """
        Args:
            here: this node's address.
            reachability_changed: called when a member turns up at a new address.
            convict: called with a member whose process has ended.
        """
        self._too_old_ms: dict[NodeId, int] = {}
        """When each member was last refused for its release."""
        self._here = here
        self._view = view
        self._peers = peers
        self._places = places
        self._reachability_changed = reachability_changed
        self._convict = convict

    @property
    def too_old(self) -> list[NodeId]:
        """The members that seem to be running a release that this node refuses."""
        since_ms, members = self._peers.now_ms() - TOO_OLD_MS, self._view().members
        return sorted(
            node for node, at_ms in self._too_old_ms.items() if at_ms > since_ms and node in members
        )

    def on_stopped(self, node: NodeId) -> None:
        """Note that no process listens at a member's address."""
        self._too_old_ms.pop(node, None)

    def admit(
        self, host_id: UUID, address: Address, called: Address | None, level: int, *, is_member: bool
    ) -> str | None:
        """Return the reason for refusing an authenticated peer, or None to accept it.

        Args:
            address: the address that the peer claims.
            called: the address that this node dialled; None if the peer dialled.
            level: the feature level of the peer's release.
            is_member: this node belongs to the cluster, and so knows the other members.
        """
        view = self._view()
        if host_id in view.removed:
            return f"{REMOVED}; to have it back, empty its data folder, and let it join afresh"
        member = view.member_of_host(host_id)
        if level < max(view.feature_level, features.OLDEST):
            if member is not None:
                self._note_too_old(member.id, address)
            return TOO_OLD.format(format_address(*address))
        if member is not None:
            self._too_old_ms.pop(member.id, None)
        if member is None:
            reason = self._admit_stranger(address, is_there=called == address)
        elif member.id != self._peers.me and is_member:
            reason = self._admit_member(member.id, address, is_there=called == address)
        else:
            reason = None
        if reason is None and called is not None and called != address:
            expected = self._places.nodes.get(called)
            if expected is not None:
                return f"member {expected} was expected at {called[0]}:{called[1]}, but another node answers there"
            if member is not None and is_member:
                self._places.aliases[called] = member.id
                if self._is_connected(member.id):
                    # The peer keeps one connection for each lane, so this one would displace the link's.
                    return f"member {member.id} is connected at {address[0]}:{address[1]} already"
        return reason

    def _note_too_old(self, node: NodeId, address: Address) -> None:
        if node not in self.too_old:
            log.warning(
                "stop this node: it runs an earlier release", node=node, address=format_address(*address)
            )
        self._too_old_ms[node] = self._peers.now_ms()

    def _admit_member(self, node: NodeId, address: Address, *, is_there: bool) -> str | None:
        """Check a member, which may have restarted at an address that the log doesn't have yet.

        Args:
            is_there: this node dialled that address, and the peer answered.
        """
        there = self._places.nodes.get(address)
        if there == node:
            return None
        if self._is_connected(node):
            link = self._peers.links[node]
            if link.address != address:
                return f"{UP_ELSEWHERE} {link.address[0]}:{link.address[1]}"
        if address == self._here:
            there = self._peers.me
        if there is not None and not is_there and self._is_connected(there):
            return ADDRESS_TAKEN.format(f"{address[0]}:{address[1]}", there)
        self._places.meet(node, address)
        self._reachability_changed()
        return None

    def _admit_stranger(self, address: Address, *, is_there: bool) -> str | None:
        """Check a non-member. It may have a member's address, if that machine lost its disk and wants to join."""
        there = self._places.nodes.get(address)
        if there is None:
            return None
        if self._peers.up.get(there):
            if is_there:
                # So the member isn't there: its process has ended without notice.
                self._convict(there)
            return ADDRESS_TAKEN.format(f"{address[0]}:{address[1]}", there)
        # Don't attribute the stranger's messages to the member.
        del self._places.nodes[address]
        return None

    def _is_connected(self, node: NodeId) -> bool:
        """Whether the member is up and connected at the address that this node has for it."""
        link = self._peers.links.get(node)
        return node == self._peers.me or (
            link is not None and link.is_connected and bool(self._peers.up.get(node))
        )
