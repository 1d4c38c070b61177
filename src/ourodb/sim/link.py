"""The simulator's ``ports.Transport`` and ``ports.Link``: the links between nodes, as a process sees them.

They behave like ``server.net.peer_links`` on sockets, with the same limits, and connect by the same code
(``cluster.peer.links``). A link is one-way. Each of its lanes is a connection that the process opens with the lane's
first message. Messages are buffered in a bounded queue during a pass, and sent at its end.

All of this runs in passes of the process, so a paused process notices nothing.

A ``Connection`` models the kernels and the wire under a lane: one-way TCP.

Segments (the messages of one pass) arrive in order, however late each is. They stall while the path is cut, and are
retransmitted if it heals soon. Otherwise the sender gives up after ``PEER_UNACKNOWLEDGED_MS_MAX``, as a production
socket does, and the rest is lost. An idle connection times out too, because its keepalive probes go unanswered.

Only a suffix of the stream is ever lost, and the sender doesn't know how long it is: messages that have arrived, or
still will, may look lost to it. A dying process closes its connections, and its peers notice. If the machine dies too,
they notice nothing until they time out, or until the rebooted machine resets the connection.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Protocol

from ourodb.base.limits import (
    PEER_CONNECT_MS_MAX,
    PEER_HANDSHAKE_MS_MAX,
    PEER_IDLE_PROBE_SECONDS,
    PEER_MESSAGE_BYTES_MAX,
    PEER_QUEUE_BYTES_MAX,
    PEER_UNACKNOWLEDGED_MS_MAX,
)
from ourodb.base.ports import Address, Scheduler
from ourodb.cluster.peer.handshake import LANES
from ourodb.cluster.peer.links import FRESH_S, STEADY_S, BaseLane, LaneState, LinkOwner, RetryingLink
from ourodb.sim.network import PACKET_BYTES, PACKET_PAYLOAD_BYTES, Channel, Host, Network
from ourodb.sim.program import Program
from ourodb.sim.tasks import MS, S
from ourodb.sim.trace import Kind

GIVE_UP_NS: Final = (PEER_UNACKNOWLEDGED_MS_MAX * MS, PEER_UNACKNOWLEDGED_MS_MAX * MS * 5 // 4)
"""(least, most) time without an acknowledgement after which a sender gives up."""
RETRANSMIT_NS: Final = (1 * MS, PEER_UNACKNOWLEDGED_MS_MAX * MS // 2)
"""(least, most) delay from the healing of a path to the retransmission of stalled segments."""

Segment = tuple[int, list[bytes], int]
"""(number, messages, bytes)"""


class Process(Scheduler, Protocol):
    """What links ask of the processes at their ends; see ``machine.Process``."""

    index: int
    address: Address
    network: Network
    program: Program
    transport: SimTransport
    is_alive: bool

    def post(self, kind: int, action: Callable[[Any], None], argument: Any) -> None: ...

    def take_messages(self, action: Callable[[bytes], None], messages: list[bytes]) -> None: ...

    def mark(self, lane: Lane) -> None: ...

    def refusal_of(self, other: Any, called: Address | None = None) -> str | None: ...

    def accept(self, connection: Connection, lane: tuple[Address, int]) -> None: ...

    def close_incoming(self, address: Address) -> None: ...


class Call:
    """One attempt to connect a lane."""

    __slots__ = ("_back", "_is_reached", "_lane", "_there")

    def __init__(self, lane: Lane) -> None:
        self._lane = lane
        self._is_reached = False
        process, network = lane.process, lane.process.network
        target = network.machines.get(lane.link.address)
        if target is not None:
            self._there = network.channel(process.index, target.index)
            self._back = network.channel(target.index, process.index)
            self._there.carry(self._knock, target)
        process.after(PEER_CONNECT_MS_MAX, self._on_no_answer)
        process.after(PEER_HANDSHAKE_MS_MAX, self._fail)

    def _knock(self, target: Host) -> None:
        """Handle the connection request at the peer's machine."""
        if not self._there.is_open:
            return
        receiver = target.process
        if receiver is None:
            self._back.carry(self._on_refusal)
        else:
            self._is_reached = True
            receiver.post(Kind.CALLED, self._accept, receiver)

    def _is_awaited(self) -> bool:
        """Whether an answer can reach the lane, and the lane still wants it."""
        return self._lane.is_called_by(self) and self._back.is_open

    def _accept(self, receiver: Process) -> None:
        """Answer the handshake. Runs in a pass of the peer."""
        lane = self._lane
        if not self._is_awaited():
            return
        refusal = receiver.refusal_of(lane.process)
        if refusal is not None:
            self._back.carry(self._on_rebuff, refusal)
            return
        connection = Connection(lane, receiver, self._there, self._back)
        receiver.accept(connection, (lane.process.address, lane.number))
        self._back.carry(self._on_answer, connection)

    def _on_answer(self, connection: Connection) -> None:
        if self._is_awaited():
            self._lane.process.post(Kind.CONNECTED, self._connected, connection)
        else:
            connection.abandon()

    def _connected(self, connection: Connection) -> None:
        """Finish the handshake. Runs in a pass of the connecting process."""
        lane = self._lane
        is_refused = lane.is_called_by(self) and lane.process.refusal_of(
            connection.receiver, lane.link.address
        )
        # The admission check cancels this attempt if it was meant for another node.
        if is_refused or not lane.is_called_by(self):
            connection.abandon()
            self._fail()
        elif connection.is_open:
            lane.connected(connection)
        else:
            # It broke as soon as it was there.
            self._fail()

    def _on_rebuff(self, reason: str) -> None:
        """Handle a peer's rejection of the handshake."""
        if self._is_awaited():
            self._lane.process.post(Kind.DISCONNECTED, self._rebuffed, reason)

    def _rebuffed(self, reason: str) -> None:
        self._fail()
        self._lane.process.program.peer_refused(reason)

    def _on_refusal(self, _: object) -> None:
        if self._back.is_open:
            self._lane.process.post(Kind.DISCONNECTED, self._fail, True)

    def _on_no_answer(self) -> None:
        if not self._is_reached:
            self._fail()

    def _fail(self, refused: bool = False) -> None:
        if self._lane.is_called_by(self):
            self._lane.failed(refused=refused)


class Lane(BaseLane):
    """One lane of one link.

    Attributes:
        connection: carries its messages while it is READY.
    """

    __slots__ = ("_call", "_queue", "_queue_bytes", "_since_ns", "connection", "link", "process")

    def __init__(self, process: Process, link: RetryingLink[Lane], number: int) -> None:
        super().__init__(number)
        self.process = process
        self.link = link
        self.connection: Connection | None = None
        self._call: Call | None = None
        self._queue: list[bytes] = []
        self._queue_bytes = 0
        self._since_ns = 0

    def send(self, message: bytes) -> bool:
        waiting_bytes = self._queue_bytes
        if self.connection is not None:
            waiting_bytes += self.connection.waiting_bytes
        elif self.state is LaneState.IDLE and not self.link.open(self):
            return False
        size = len(message)
        number = self.number
        if waiting_bytes and waiting_bytes + size > PEER_QUEUE_BYTES_MAX[number]:
            return False
        if size > PEER_MESSAGE_BYTES_MAX[number]:
            return False
        queue = self._queue
        queue.append(message)
        self._queue_bytes += size
        if len(queue) == 1:
            self.process.mark(self)
        return True

    def flush(self) -> None:
        """Transmit the queued messages at the end of a pass."""
        if self.connection is not None and self._queue:
            queue, self._queue = self._queue, []
            size, self._queue_bytes = self._queue_bytes, 0
            self.connection.transmit(queue, size)

    def withdraw(self) -> list[bytes]:
        queue, self._queue = self._queue, []
        self._queue_bytes = 0
        return queue

    def connect(self) -> None:
        self.state = LaneState.CONNECTING
        self._since_ns = self.process.network.loop.now_ns
        self._call = Call(self)

    def restart_call(self) -> None:
        if self._age_ns() > FRESH_S * S:
            self.connect()

    def is_called_by(self, call: Call) -> bool:
        """Whether ``call`` is the lane's current connection attempt."""
        return self._call is call and self.process.is_alive

    def connected(self, connection: Connection) -> None:
        """Handle a successful connection attempt."""
        self.state = LaneState.READY
        self.connection = connection
        self._call = None
        self._since_ns = self.process.network.loop.now_ns
        self.link.connected()
        self.process.mark(self)

    def failed(self, *, refused: bool) -> None:
        """Handle a connection attempt that failed, or a connection that didn't last."""
        self._reset()
        self.link.failed(self.number, refused)

    def on_lost(self, connection: Connection) -> None:
        """Handle the loss of the connection."""
        if connection is not self.connection:
            return
        if self._age_ns() > STEADY_S * S:
            self._reset()
            self.link.lost(self.number)
        else:
            self.failed(refused=False)

    def close(self, *, with_machine: bool = False) -> None:
        """Drop the queued messages and the connection; ``with_machine`` also what the kernel would retransmit."""
        if self.connection is not None:
            self.connection.abandon(with_machine=with_machine)
        self._reset()

    def _age_ns(self) -> int:
        return self.process.network.loop.now_ns - self._since_ns

    def _reset(self) -> None:
        self.state = LaneState.IDLE
        self.connection = None
        self._call = None
        self._queue = []
        self._queue_bytes = 0


class SimTransport(LinkOwner):
    """Implements ``ports.Transport`` for one run of a process.

    Attributes:
        links: by address.
    """

    def __init__(self, process: Process) -> None:
        super().__init__(process, process.network.chance)
        self._process = process
        self.links: dict[Address, RetryingLink[Lane]] = {}
        # The process builds its program later.
        self.on_connected = lambda address: process.program.peer_connected(address)
        self.on_disconnected = lambda address, refused: process.program.peer_disconnected(address, refused)
        self.on_lane_lost = lambda address, lane: process.program.peer_lane_lost(address, lane)

    def link(self, address: Address) -> RetryingLink[Lane]:
        link = self.links.get(address)
        if link is None:
            link = self.links[address] = RetryingLink(self, address)
            link.lanes = tuple(Lane(self._process, link, number) for number in LANES)
        return link

    def forget(self, address: Address) -> None:
        link = self.links.pop(address, None)
        if link is not None:
            link.stop()
            for lane in link.lanes:
                lane.close()
            self._process.close_incoming(address)

    def lanes(self) -> list[Lane]:
        return [lane for link in self.links.values() for lane in link.lanes]

    def connections(self) -> list[Connection]:
        """Return the outgoing connections that this process believes to be open."""
        return [lane.connection for lane in self.lanes() if lane.connection is not None]


class Connection:
    """One connection.

    Attributes:
        lane: the sender's lane.
        receiver: the process that accepted it.
        is_open: the sender's kernel hasn't closed it.
        waiting_bytes: bytes sent and not yet acknowledged as handled.
    """

    __slots__ = (
        "_arrived", "_back", "_cut", "_early", "_handled_bytes", "_is_dropped", "_is_probing", "_is_watched", "_late",
        "_network", "_sent", "_stalled", "_there", "_troubles", "is_open", "lane", "receiver", "waiting_bytes",
    )  # fmt: skip

    def __init__(self, lane: Lane, receiver: Process, there: Channel, back: Channel) -> None:
        self.lane = lane
        self.receiver = receiver
        self.is_open = True
        self.waiting_bytes = 0
        self._network = network = receiver.network
        self._there = there
        self._back = back
        self._sent = 0
        self._arrived = 0
        """Segments before this one have arrived in order."""
        self._early: dict[int, Segment] = {}
        """Segments that arrived out of order."""
        self._cut: int | None = None
        """Segments from this one on never arrive."""
        self._late: list[Segment] = []
        """Segments that were sent while the path was impaired."""
        self._stalled: list[Segment] = []
        """Segments that a cut path dropped."""
        self._handled_bytes = 0
        """Bytes that the receiver handled, but whose acknowledgement was dropped."""
        self._is_probing = False
        self._is_dropped = False
        self._is_watched = False
        self._troubles = 0
        network.opened_on(there.path)[self] = None

    # The sender's end

    def transmit(self, messages: list[bytes], size: int) -> None:
        """Send one segment of ``size`` bytes."""
        self.waiting_bytes += size
        segment = (self._sent, messages, size)
        self._sent += 1
        there = self._there
        size += PACKET_BYTES * (size // PACKET_PAYLOAD_BYTES + 1)
        there.carried_bytes += size
        if there.bottleneck is None:
            self.launch(segment)
        else:
            there.bottleneck.send(self, segment, size)

    def reset(self) -> None:
        """Break the connection in the network: a random suffix is lost, and the sender is notified."""
        self._lose_tail()
        self._back.carry(self._on_reset)

    def abandon(self, *, with_machine: bool = False) -> None:
        """The sender closed the connection or died. A random prefix of the segments in flight may still arrive.

        Args:
            with_machine: its kernel has dropped the connection too, and doesn't retransmit.
        """
        self._lose_tail()
        if with_machine:
            self._stalled.clear()
        self.is_open = False
        self._network.opened_on(self._there.path).pop(self, None)

    def _lose_tail(self) -> None:
        if self._cut is None:
            self._cut = self._network.chance.between(self._arrived, self._sent)

    def _on_reset(self, _: object) -> None:
        if self.is_open:
            self.abandon(with_machine=True)
            self.lane.process.post(Kind.DISCONNECTED, self.lane.on_lost, self)

    def launch(self, segment: Segment) -> None:
        """Put a segment on the wire."""
        network = self._network
        if self._there.is_open:
            delay_ns = self._there.delay_ns(segment[2])
            network.loop.after(delay_ns, self._arrive, segment)
            if self._there.impairments:
                self._late.append(segment)
                if delay_ns > GIVE_UP_NS[0]:
                    network.loop.after(network.chance.between(*GIVE_UP_NS), self._overdue, segment)
        else:
            self._stall(segment)

    def _overdue(self, segment: Segment) -> None:
        """Reset the connection if the segment hasn't arrived in time, even if it arrives later."""
        if segment[0] >= self._arrived:
            self._on_reset(None)

    def on_mended(self) -> None:
        """The path is no longer impaired: retransmit the segments in flight. The receiver ignores duplicates."""
        late, self._late = self._late, []
        for segment in late:
            if segment[0] >= self._arrived:
                self.launch(segment)

    def _stall(self, segment: Segment) -> None:
        self._stalled.append(segment)
        self._watch()

    def _watch(self) -> None:
        """Start the timer after which the sender gives up."""
        network = self._network
        network.trouble(self)
        if not self._is_watched:
            self._is_watched = True
            network.loop.after(network.chance.between(*GIVE_UP_NS), self._give_up, self._troubles)

    def _give_up(self, troubles: int) -> None:
        if troubles == self._troubles:
            self._on_reset(None)

    def on_cut(self) -> None:
        """A path of the connection was cut: schedule a keepalive probe, which detects it if no send does."""
        self._network.loop.after(PEER_IDLE_PROBE_SECONDS * S, self._probe)

    def _probe(self, _: object) -> None:
        if not self.is_open:
            return
        if not (self._there.is_open and self._back.is_open):
            self._is_probing = True
            self._watch()
        elif not self.receiver.is_alive:
            self.refuse()

    def look_again(self) -> None:
        """Resume acknowledgements, probes and retransmissions after a path has healed."""
        network = self._network
        if self._handled_bytes and self._back.is_open:
            self.waiting_bytes -= self._handled_bytes
            self._handled_bytes = 0
        if self._is_probing and self._there.is_open and self._back.is_open:
            self._is_probing = False
            # The next probe may find that the peer has forgotten the connection.
            wait_ns = network.chance.below(PEER_IDLE_PROBE_SECONDS * S)
            network.loop.after(wait_ns, self._probe)
        if self._stalled and self._there.is_open:
            network.loop.after(network.chance.between(*RETRANSMIT_NS), self._retransmit)
        self._calm_down()

    def _retransmit(self, _: object) -> None:
        stalled, self._stalled = self._stalled, []
        for segment in stalled:
            self.launch(segment)
        self._calm_down()

    def _calm_down(self) -> None:
        """Cancel the sender's timeout, unless something is still stuck."""
        if self._stalled or self._handled_bytes or self._is_probing:
            self._network.trouble(self)
        elif self._is_watched:
            self._is_watched = False
            self._troubles += 1

    # The receiver's end

    def fence(self) -> None:
        """The receiver has closed the connection: deliver nothing more."""
        self._cut = self._arrived
        self._stalled.clear()
        self._is_dropped = True

    def refuse(self) -> None:
        """Send a reset from the receiver's machine, which doesn't know this connection."""
        if self._back.is_open:
            self._back.carry(self._on_refusal)

    def _on_refusal(self, _: object) -> None:
        if self._back.is_open:
            self._on_reset(None)

    def _arrive(self, segment: Segment) -> None:
        if not self._there.is_open:
            self._stall(segment)
            return
        if self._is_dropped or not self.receiver.is_alive:
            self.refuse()
            return
        number, messages, _ = segment
        early = self._early
        if number != self._arrived:
            if number > self._arrived:
                early[number] = segment
            return
        cut = self._cut
        if cut is not None and number >= cut:
            return
        self._arrived = number = number + 1
        if early:
            messages = messages[:]
            while number in early and (cut is None or number < cut):
                messages += early.pop(number)[1]
                self._arrived = number = number + 1
        self.receiver.take_messages(self._receive, messages)

    def _receive(self, message: bytes) -> None:
        """Deliver a message. Runs in a pass of the receiver."""
        if self._is_dropped:
            return
        self.receiver.program.receive(self.receiver.transport.link(self.lane.process.address), message)
        if self._back.is_open:
            self.waiting_bytes -= len(message)
        elif self.is_open:
            self._handled_bytes += len(message)
            self._watch()
