"""Stops a node that has lost its data and founded a second cluster, as it does if it has no ``--join``.

The members of its former cluster still dial it, at its old address or by its name among their seeds. They refuse it for
its new cluster id, and their refusal *claims* it if they miss a member with its ``--host-id`` or its address.

A stranger must not stop a healthy cluster. So the node stops only if all of this holds:

- The caller has proved that it knows the secret, and its cluster has the same name.
- This node's cluster has never had another member.
- The claim is for this machine. Or it is for this address, and the node has founded its cluster in this run: addresses
  pass from one machine to another.

Any other call from another cluster is a warning in the status. A node that stops leaves a marker in its data folder, so
that a restart doesn't serve the second cluster again.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Final

import structlog

from ourodb.base.addresses import format_address
from ourodb.cluster.identity import SECOND_CLUSTER
from ourodb.cluster.peer.connection import OTHER_CLUSTER
from ourodb.cluster.peer.faults import PeerFault, Refused
from ourodb.cluster.peer.handshake import MACHINE_LENGTH_MAX, PeerIdentity
from ourodb.errors import ConfigurationProblem
from ourodb.node.node import Node

log = structlog.get_logger()

CLAIMS_MACHINE: Final = "its cluster misses a member on this machine"
CLAIMS_ADDRESS: Final = "its cluster misses a member at this address"
SEED_FOLLOWS: Final = ", and has one at "
WARNING_S: Final = 60.0
"""How long the status shows the last call from another cluster."""


class SecondClusterGuard:
    """Both sides: a member's claim, and the founder's verdict."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._warning = ""
        self._called_s = 0.0

    def claim(self, peer: PeerIdentity) -> str | None:
        """Return the refusal for a node of another cluster that seems to be a missing member; else None."""
        node = self._node
        if not peer.machine:
            return None
        claim = None
        for member in node.view.members.values():
            if member.id == node.peers.me or node.peers.up.get(member.id):
                continue
            has_address = member.peer == peer.address
            # On the caller's own machine the name tells nothing: any cluster there has it.
            if member.host[:MACHINE_LENGTH_MAX] == peer.machine and (
                has_address or member.host != node.config.host_id
            ):
                claim = CLAIMS_MACHINE
            elif has_address:
                claim = claim or CLAIMS_ADDRESS
        return claim and f"{claim}{SEED_FOLLOWS}{format_address(*node.peer)}"

    def judge(self, source: str, fault: PeerFault) -> ConfigurationProblem | None:
        """Handle a caller's failed handshake; return the reason to stop, if it is one."""
        node = self._node
        claim, _, seed = str(fault).partition(SEED_FOLLOWS)
        if not isinstance(fault, Refused) or not claim.startswith(
            (OTHER_CLUSTER, CLAIMS_MACHINE, CLAIMS_ADDRESS)
        ):
            return None
        seed = seed or f"{source.rpartition(':')[0]}:{node.peer[1]}"
        advice = f"move its data folder away, and start it as before, but with --join {seed}"
        was_always_alone = node.peers.me == 1 and node.view.next_node == 2
        if was_always_alone and (claim == CLAIMS_MACHINE or (claim == CLAIMS_ADDRESS and node.has_founded)):
            marker = node.config.data_path / SECOND_CLUSTER
            reason = (
                f"this node has lost its data and founded a second cluster; the node at {seed} says that {claim}. To"
                f" bring it back, {advice}. To keep the new cluster, give it another secret, and delete {marker}"
            )
            with suppress(OSError):
                marker.write_text(reason, encoding="utf-8")
            return ConfigurationProblem(reason)
        what = f"if this machine has lost its data, its node is in a second cluster: stop it, {advice}"
        if node.has_founded and not self._warning:
            log.error("another cluster has a member at this node's address", what=what)
        self._warning = f"a node of another cluster with the same secret calls this one; {what}"
        self._called_s = time.monotonic()
        return None

    def warnings(self) -> list[str]:
        """Return a warning if another cluster has called lately."""
        return [self._warning] if self._warning and time.monotonic() - self._called_s < WARNING_S else []
