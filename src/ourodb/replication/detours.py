"""Sends a peer's messages through a third node while the link to that peer is broken.

A *detour* lies below all verbs, so requests, Raft and gossip go on as if the link were only longer. It has one *relay*:
two nodes that each reach a majority have a neighbour in common. Each direction of a link has its own detour.

    RELAY   u8 step | u8 lane | u32 origin | u32 target | u64 ticket | a message, in CARRY

When the transport loses a peer, the origin sends SEEK through a few members. The target answers FOUND the same way, and
the first answer decides. A relay keeps no state, and uses only its direct links, so nothing goes in a circle. The
origin checks its detour every round. Once the link has stayed connected for a while, it holds new messages back until
CLOSE has passed through each lane, and then sends directly. It doesn't wait if the peer has only restarted, and the
relay reached it first: in a rolling restart the relay stops next, and would take a second replica along.

**Tickets keep the order.** A relay may stall, and deliver its messages much later. So FOUND carries a growing number.
The target drops a message if the origin has since used a later ticket or the direct link, or if the ticket is from
another process. Only the last messages of the connection that broke may arrive after later ones.

Source: Andersen et al. 2001, "Resilient Overlay Networks"; Alfatafta et al. 2020, "Toward a Generic Fault Tolerance
Technique for Partial Network Partitioning".
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from functools import partial
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.base.ports import URGENT, Address, DivertibleLink, NodeId, Ports, Receive
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.state import DETOURS
from ourodb.cluster.peer.handshake import LANES
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.hold_down import HoldDown
from ourodb.replication.peers import Peers

log = structlog.get_logger()

HEAD: Final = struct.Struct(">BBIIQ")


class Step(IntEnum):
    """The kind of a RELAY message. The numbers never change."""

    SEEK = 0
    CARRY = 1
    CHECK = 2
    CLOSE = 3
    FOUND = 4
    CHECKED = 5
    CLOSED = 6
    BROKEN = 7
    """The relay doesn't reach the target, or the ticket is void."""


WITH_TICKET: Final = (Step.CARRY, Step.CHECK, Step.CLOSE)


@dataclass(slots=True)
class Detour:
    """The way to one peer.

    Attributes:
        link: the direct link, which is diverted.
        checked_ms: when the target last answered.
        is_reported: the link was still down a while after the detour began, so operators hear of it.
        closing: the lanes whose CLOSE is unanswered.
        held: (lane, message) that wait for those answers.
    """

    target: NodeId
    relay: NodeId
    ticket: int
    link: DivertibleLink
    began_ms: int
    checked_ms: int
    is_reported: bool = False
    closing: list[int] = field(default_factory=list)
    held: list[tuple[int, bytes]] = field(default_factory=list)
    held_bytes: int = 0


class Detours:
    """One node as the origin, the relay and the target of detours.

    Attributes:
        tickets: the least valid ticket of each origin. The node deletes it when a message comes directly.
        relayed: counts the messages that this node has carried for others.
        barred: the peers that a test has cut off; no detour leads to them or from them.
    """

    def __init__(self, ports: Ports, peers: Peers, nodes: Mapping[Address, NodeId], deliver: Receive) -> None:
        """
        Args:
            nodes: the member at each address.
            deliver: handles a message that has come by a detour.
        """
        self.tickets: dict[NodeId, int] = {}
        self.relayed = 0
        self.barred: frozenset[Address] = frozenset()
        self._ports = ports
        self._peers = peers
        self._nodes = nodes
        self._deliver = deliver
        self._last_ticket = ports.clock.wall_us()
        self._detours: dict[NodeId, Detour] = {}
        self._sought: dict[NodeId, int] = {}
        """The searches so far for each peer without a link or a detour; the peer whose turn is next comes first."""
        self._hold_downs: dict[NodeId, HoldDown] = {}
        self._exited: set[NodeId] = set()
        """The peers whose host has refused a connection since their link was last connected."""
        self._round_ms = 0
        """When the last round was."""

    # The origin

    def on_lost(self, node: NodeId) -> bool:
        """Handle a lost or failed connection to a peer; return whether a detour carries its messages."""
        for detour in [each for each in self._detours.values() if each.relay == node]:
            self._abandon(detour)
        if node in self._detours:
            self._hold_downs[node].prolong(self._peers.now_ms())
            return True
        if node not in self._sought:
            self._seek(node)
        return False

    def on_refused(self, node: NodeId) -> None:
        """Note that no process listens at a peer's address, so that its link isn't at fault."""
        self._exited.add(node)

    def on_connected(self, node: NodeId) -> None:
        """Handle a new connection to a peer."""
        detour = self._detours.get(node)
        if node in self._exited and detour is not None and not detour.is_reported and not detour.closing:
            self._close(detour)
        self._exited.discard(node)

    def tick(self, gossip: Gossip) -> None:
        """Check the detours, look for the missing ones, and gossip which there are; called every round."""
        now_ms = self._peers.now_ms()
        for node in list(self._sought)[: limits.DETOUR_SEARCHES_PER_ROUND]:
            self._seek(node)
        for detour in [each for each in self._detours.values() if not each.closing]:
            self._check(detour, now_ms)
        self._round_ms = now_ms
        named = [f"{each.target}:{each.relay}" for each in self._detours.values() if each.is_reported]
        text = " ".join(named[: limits.DETOURS_GOSSIPED_MAX])
        if text != gossip.state_of(self._peers.me).text(DETOURS):
            gossip.update(**{DETOURS: text})

    def _seek(self, target: NodeId) -> None:
        searches = self._sought.pop(target, 0)
        link, peers = self._link(target), self._peers
        if link is None or link.is_connected:
            return
        self._sought[target] = searches + 1
        relays = [node for node, each in peers.links.items() if peers.up.get(node) and each.is_connected]
        if searches % 2 == 0:
            # A slow member may be the only way, so every other search tries it.
            relays = [node for node in relays if node not in peers.slow] or relays
        # Members with neighbouring ids tend to share a data centre, and so its broken links.
        stride = len(relays) // limits.DETOUR_RELAYS_ASKED + 1
        for relay in relays[(peers.me + searches // 2) % stride :: stride]:
            self._send(relay, URGENT, HEAD.pack(Step.SEEK, URGENT, peers.me, target, 0))

    def _begin(self, target: NodeId, relay: NodeId, ticket: int) -> None:
        link, now_ms = self._link(target), self._peers.now_ms()
        if self._sought.pop(target, None) is None or link is None or link.is_connected:
            return
        self._hold_downs.setdefault(target, HoldDown(*limits.DETOUR_HOLD_DOWN_MS)).begin(now_ms)
        detour = self._detours[target] = Detour(target, relay, ticket, link, now_ms, now_ms)
        link.divert(partial(self._carry, detour))

    def _carry(self, detour: Detour, lane: int, message: bytes) -> bool:
        if not detour.closing:
            return self._send_along(detour, Step.CARRY, lane, message)
        if detour.held and detour.held_bytes + len(message) > limits.PEER_QUEUE_BYTES_MAX[lane]:
            return False
        detour.held.append((lane, message))
        detour.held_bytes += len(message)
        return True

    def _check(self, detour: Detour, now_ms: int) -> None:
        link, hold_down = detour.link, self._hold_downs[detour.target]
        is_unanswered = detour.checked_ms < self._round_ms
        is_silent = self._round_ms - detour.checked_ms >= limits.DETOUR_SILENCE_MS_MAX
        if is_silent or (is_unanswered and link.is_connected) or link is not self._link(detour.target):
            self._abandon(detour)
            return
        if not link.is_connected:
            hold_down.prolong(now_ms)
            if not detour.is_reported and now_ms - detour.began_ms >= limits.DETOUR_UNREPORTED_MS:
                detour.is_reported = True
                log.warning("a link is broken", peer=detour.target, relay=detour.relay)
        if hold_down.is_over(now_ms):
            self._close(detour)
        else:
            self._send_along(detour, Step.CHECK, URGENT)

    def _close(self, detour: Detour) -> None:
        detour.closing = list(LANES)
        for lane in LANES:
            self._send_along(detour, Step.CLOSE, lane)
        wait_ms = limits.DETOUR_CLOSE_MS_MAX + self._peers.round_trips.of_ms(detour.target)
        self._ports.scheduler.after(wait_ms, partial(self._abandon, detour))

    def _end(self, detour: Detour) -> None:
        del self._detours[detour.target]
        detour.link.divert(None)
        for lane, message in detour.held:
            detour.link.send(lane, message)
        if detour.is_reported and detour.link.is_connected:
            log.info("a link works again", peer=detour.target)
        self._seek(detour.target)

    def _abandon(self, detour: Detour) -> None:
        """End a detour that may have lost messages, unless it has ended."""
        if self._detours.get(detour.target) is detour:
            self._end(detour)
            self._peers.lost(detour.target)

    def _on_answer(self, step: int, target: NodeId, ticket: int, lane: int) -> None:
        detour = self._detours.get(target)
        if detour is None or detour.ticket != ticket:
            return
        if step == Step.CHECKED:
            detour.checked_ms = self._peers.now_ms()
        elif step == Step.BROKEN:
            self._abandon(detour)
        elif step == Step.CLOSED and lane in detour.closing:
            detour.closing.remove(lane)
            if not detour.closing:
                self._end(detour)

    def _send_along(self, detour: Detour, step: Step, lane: int, message: bytes = b"") -> bool:
        head = HEAD.pack(step, lane, self._peers.me, detour.target, detour.ticket)
        return self._send(detour.relay, lane, head + message)

    # The relay and the target

    def receive(self, sender: NodeId, body: bytes) -> None:
        """Handle a RELAY message; one that is malformed, or from no member, is dropped."""
        if not sender or len(body) < HEAD.size or body[1] not in LANES:
            return
        step, lane, origin, target, ticket = HEAD.unpack_from(body)
        answer = None
        if target != self._peers.me:
            if sender == origin and not self._forward(step, lane, target, body) and step in WITH_TICKET:
                answer = Step.BROKEN
        elif step == Step.SEEK:
            if self._link(origin) is not None:
                self._last_ticket += 1
                answer, ticket = Step.FOUND, self._last_ticket
                self.tickets.setdefault(origin, ticket)
        elif step == Step.FOUND:
            self._begin(origin, sender, ticket)
        elif step in WITH_TICKET:
            answer = self._accept(step, origin, ticket, body[HEAD.size :])
        else:
            self._on_answer(step, origin, ticket, lane)
        if answer is not None:
            self._send(sender, URGENT, HEAD.pack(answer, lane, target, origin, ticket))

    def _forward(self, step: int, lane: int, target: NodeId, body: bytes) -> bool:
        """Pass a message on; return whether this node is connected to its target. A full lane sheds it."""
        link = self._link(target)
        if link is None or not link.is_connected:
            return False
        self.relayed += step == Step.CARRY
        self._send(target, lane if step in WITH_TICKET else URGENT, body)
        return True

    def _accept(self, step: int, origin: NodeId, ticket: int, message: bytes) -> Step | None:
        """Handle a message at the end of its detour; return the answer, if it has one."""
        link, least = self._link(origin), self.tickets.get(origin)
        if link is None or least is None or not least <= ticket <= self._last_ticket:
            return Step.BROKEN
        try:
            if step != Step.CARRY:
                return Step.CHECKED if step == Step.CHECK else Step.CLOSED
            self._deliver(link, message)
            return None
        finally:
            # The node takes the message for a direct one, and deletes the ticket.
            self.tickets[origin] = ticket

    def _link(self, node: NodeId) -> DivertibleLink | None:
        """The link to a member; None if its address is unknown or barred, or a stranger has it."""
        link = self._peers.links.get(node)
        if link is None or self._nodes.get(link.address) != node or link.address in self.barred:
            return None
        return self._ports.transport.link(link.address)

    def _send(self, node: NodeId, lane: int, body: bytes) -> bool:
        link = self._link(node)
        return link is not None and link.send_directly(lane, self._peers.message(Verb.RELAY, body))


def broken_links(gossip: Gossip) -> dict[tuple[int, int], int]:
    """Return the relay of each (origin, target) that a live member reports."""
    found: dict[tuple[int, int], int] = {}
    for origin, state in gossip.states.items():
        for named in state.text(DETOURS).split() if gossip.is_up(origin) else ():
            target, _, relay = named.partition(":")
            if target.isdecimal() and relay.isdecimal():
                found[origin, int(target)] = int(relay)
    return found
