"""A simulated ring of any size, in which only the gossip is production code.

A thousand full nodes don't fit on one machine, and only a node's knowledge of its peers grows with the ring. So each
node here is one production ``cluster.gossip.Gossip`` on virtual time, with its own drifting clock and random stream. A
few lines replace the rest of the node: each round calls ``tick``, each message is framed as the urgent lane would frame
it, and the peer receives it after a LAN latency.

Loss drops whole messages, which is worse than packet loss under TCP. A paused process that resumes handles its queued
messages in order, and only then its overdue round. No connection is ever refused: a dead node's machine is gone too,
and stays silent.

Nodes start with up to half a year of uptime and many earlier state changes, so the numbers in digests have their full
width. Their load keeps growing, so each node has news about once a minute.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from ourodb.base.limits import GOSSIP_ROUND_MS
from ourodb.base.ports import URGENT, NodeId
from ourodb.cluster.gossip.gossip import Gossip, Output
from ourodb.cluster.gossip.state import APPROXIMATE_PARTS
from ourodb.cluster.peer.frames import FrameEncoder
from ourodb.cluster.peer.messages import HEADER, Verb
from ourodb.sim.chance import Chance
from ourodb.sim.clock import MILLION, SimClock
from ourodb.sim.loop import Loop
from ourodb.sim.network import LAN
from ourodb.sim.tasks import MS, S

DRIFT_PPM_MAX: Final = 200
AGE_SECONDS_MAX: Final = 180 * 86_400
CHANGES_MAX: Final = 500
CHANGES_OF_FIRST: Final = 70_000
"""Earlier state changes of a node, and of the first node, whose versions then need over two bytes."""
LOAD_BYTES: Final = 1_000_000_000_000
LOAD_GROWTH_PARTS: Final = 4_000
"""A node's load grows by one part in this many each round."""
EPOCH: Final = 1_000
ADDRESS: Final = "192.168.100.100:7000"
ROUND_NS: Final = GOSSIP_ROUND_MS * MS


@dataclass(slots=True, eq=False)
class Seat:
    """One node: its process, and its machine's clock.

    Attributes:
        gossip: None if the node is dead.
        is_paused: incoming messages queue in ``waiting``.
        bytes_sent, bytes_received: counted in whole frames.
        messages_sent: how many.
    """

    node: NodeId
    clock: SimClock
    load_bytes: int
    gossip: Gossip | None = None
    is_paused: bool = False
    waiting: list[tuple[NodeId, bytes]] = field(default_factory=list)
    bytes_sent: int = 0
    bytes_received: int = 0
    messages_sent: int = 0

    def now_ms(self) -> int:
        return self.clock.monotonic_ns() // MS


class GossipRing:
    """A ring of ``nodes`` gossiping members.

    Attributes:
        loop: virtual time.
        seats: by node id.
        loss_ppm: lost messages per million.
        on_change: called with (observer, node, is_up) when the observer marks the node UP or DOWN.
        on_received: called with a seat after it has handled a message.
    """

    def __init__(self, nodes: int, seed: int) -> None:
        self.loop = Loop()
        self.loss_ppm = 0
        self.on_change: Callable[[NodeId, NodeId, bool], None] = lambda observer, node, is_up: None
        self.on_received: Callable[[Seat], None] = lambda seat: None
        self._chance = Chance.of_seed(seed).child("scale")
        self._network = self._chance.child("network")
        self._encoder = FrameEncoder(URGENT, 0)
        self._members = [NodeId(number) for number in range(1, nodes + 1)]
        self.seats: dict[NodeId, Seat] = {}
        for node in self._members:
            age_s = self._chance.below(AGE_SECONDS_MAX)
            drift_ppm = self._chance.between(-DRIFT_PPM_MAX, DRIFT_PPM_MAX)
            clock = SimClock(self.loop, drift_ppm=drift_ppm, uptime_ns=age_s * S)
            self.seats[node] = Seat(node, clock, LOAD_BYTES + self._chance.below(LOAD_BYTES))

    # What happens to nodes

    def start(self, node: NodeId) -> None:
        """Start a node, as if its process had run since its machine booted."""
        seat = self.seats[node]
        now_ms = seat.now_ms()
        generation = seat.clock.wall_us() // MILLION - now_ms // 1_000
        gossip = Gossip(node, generation, 0, self._chance.child(f"node {node}"))
        # It published its load at a random earlier time, so that nodes have news in different rounds.
        told_bytes = seat.load_bytes - self._chance.below(seat.load_bytes // APPROXIMATE_PARTS)
        gossip.update(epoch=EPOCH, hints=0, load_bytes=told_bytes, address=ADDRESS)
        changes = CHANGES_OF_FIRST if node == self._members[0] else self._chance.below(CHANGES_MAX)
        for number in range(changes):
            gossip.update(hints=(number + 1) % 2 * 1_000)
        seat.gossip = gossip
        self._take(seat, gossip.set_members(now_ms, self._members))
        self._round(seat)

    def start_all(self) -> None:
        """Start all nodes within one round."""
        for node in self._members:
            self.loop.after(self._chance.below(ROUND_NS), self.start, node)

    def kill(self, node: NodeId) -> None:
        """Destroy the node and its machine, so that it never answers again."""
        self.seats[node].gossip = None

    def pause(self, node: NodeId) -> None:
        self.seats[node].is_paused = True

    def resume(self, node: NodeId) -> None:
        """Resume a node: deliver its queued messages, then run its overdue round."""
        seat = self.seats[node]
        seat.is_paused = False
        waiting, seat.waiting = seat.waiting, []
        for sender, body in waiting:
            self._receive(seat, sender, body)
        self._round(seat)

    # Time

    def run(self, rounds: int) -> None:
        self.loop.run_until(self.loop.now_ns + rounds * ROUND_NS)

    def run_until(self, holds: Callable[[], bool], rounds_max: int) -> bool:
        """Run until the condition holds, checking after each event. Return whether it holds."""
        return self.loop.run_to(holds, self.loop.now_ns + rounds_max * ROUND_NS)

    # Knowledge

    def living(self) -> list[Seat]:
        """Return the running nodes, paused or not."""
        return [seat for seat in self.seats.values() if seat.gossip is not None]

    def bytes_carried(self) -> int:
        """Return the bytes of all frames sent so far, each counted once."""
        return sum(seat.bytes_sent for seat in self.seats.values())

    # Inside

    def _round(self, seat: Seat) -> None:
        gossip = seat.gossip
        if gossip is None or seat.is_paused:
            return
        self.loop.after(ROUND_NS, self._round, seat)
        seat.load_bytes += seat.load_bytes // LOAD_GROWTH_PARTS
        gossip.update(load_bytes=seat.load_bytes)
        self._take(seat, gossip.tick(seat.now_ms(), seat.clock.wall_us()))

    def _take(self, seat: Seat, output: Output) -> None:
        """Carry out the output of a call to ``Gossip``."""
        for node, is_up in output.changes:
            self.on_change(seat.node, node, is_up)
        chance = self._network
        now_us = seat.clock.wall_us()
        for node, body in output.sends:
            frame = self._encoder.encode([HEADER.pack(Verb.GOSSIP, 0, 0, now_us, EPOCH) + body])
            seat.bytes_sent += len(frame)
            seat.messages_sent += 1
            if self.loss_ppm and chance.below(MILLION) < self.loss_ppm:
                continue
            delay_us = LAN.base_us + chance.below(LAN.jitter_us + 1)
            if chance.one_in(LAN.spike_one_in):
                delay_us += chance.below(LAN.spike_us + 1)
            self.loop.after(delay_us * 1_000, self._arrive, (node, seat.node, body, len(frame)))

    def _arrive(self, message: tuple[NodeId, NodeId, bytes, int]) -> None:
        node, sender, body, frame_bytes = message
        seat = self.seats[node]
        if seat.gossip is None:
            return
        seat.bytes_received += frame_bytes
        if seat.is_paused:
            seat.waiting.append((sender, body))
        else:
            self._receive(seat, sender, body)

    def _receive(self, seat: Seat, sender: NodeId, body: bytes) -> None:
        assert seat.gossip is not None
        self._take(seat, seat.gossip.receive(seat.now_ms(), sender, body))
        self.on_received(seat)
