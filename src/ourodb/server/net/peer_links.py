"""The sending half of the peer port: the link to one peer, its lanes and their connections. See also
``server.net.peers``.

A link is one-way. Each lane is a TCP connection that this node opens for its first message, and only sends on. Messages
collect during a loop pass and leave at its end, in one frame per lane.

**A slow peer** costs a bounded queue. A lane holds at most ``PEER_QUEUE_BYTES_MAX``, including the bytes that the
kernel hasn't taken; beyond that ``send`` sheds the message and returns False. A single message may be larger if nothing
else waits.

**An absent peer** is retried as ``cluster.peer.links`` says. Messages queued on a connection are lost with it, since
the process that they were meant for may be gone.

**A far peer** gets longer timeouts (``server.net.sockets``). Its distance is unknown until a connection is made,
so an attempt that follows a failed one waits longer. Each step of the handshake has a deadline of its own.

**A silently cut link** is detected by the kernel, which resets a connection whose data or idle probes stay
unacknowledged for ``PEER_UNACKNOWLEDGED_MS_MAX``. So nothing waits for the growing retransmission intervals of a dead
connection.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable
from typing import Any, Final, cast

import structlog

from ourodb.base import limits
from ourodb.base.ports import DATA, Address, Random
from ourodb.cluster.peer.connection import Admit, PeerConnection, State, everybody
from ourodb.cluster.peer.faults import NoTls, PeerFault
from ourodb.cluster.peer.frames import frame_end
from ourodb.cluster.peer.handshake import LANES, NONCE_BYTES, PeerIdentity, Role, encode_introduction
from ourodb.cluster.peer.links import FRESH_S, STEADY_S, BaseLane, LaneState, LinkOwner, RetryingLink
from ourodb.server.net.certificates import reason_of
from ourodb.server.net.loop import LoopScheduler, Passes
from ourodb.server.net.names import family_of, look_up
from ourodb.server.net.sockets import fit_to_distance, hand_over, reach
from ourodb.server.net.tls import Tls

log = structlog.get_logger()

AdmitPeer = Callable[[PeerIdentity, Address | None], str | None]
"""Takes the peer and the address that this node dialled (None if the peer dialled); returns a refusal or None."""

ANY_LANE: Final = LANES[-1]

MESSAGE_BYTES: Final = limits.PEER_QUEUED_MESSAGE_BYTES
FRAME_BYTES: Final = limits.PEER_FRAME_BYTES
HANDSHAKE_S: Final = limits.PEER_HANDSHAKE_MS_MAX / 1000

WANTS_TLS: Final = (
    "it hangs up without a word: if it speaks TLS, start this node with --tls-cert and --tls-ca like it"
)
SPEAKS_NO_TLS: Final = (
    "it doesn't answer in TLS: if it has no --tls-cert yet, start this node with --tls optional"
)
REFUSED: Final = "its certificate is refused ({}): it has to be valid, and signed by this node's --tls-ca"
REFUSES_US: Final = (
    "it hangs up on this node's certificate, which has to be valid, and signed by its --tls-ca;"
    " its log says why"
)


class OutgoingProtocol(asyncio.Protocol):
    """A connection that this node opened: one lane's, for as long as it lasts."""

    __slots__ = ("_deadline", "_is_closed", "_lane", "_transport", "_unanswered", "connection")

    def __init__(self, lane: Lane, connection: PeerConnection, unanswered: str = WANTS_TLS) -> None:
        """
        Args:
            unanswered: the likely cause if the peer hangs up before it has said anything.
        """
        self.connection = connection
        self._unanswered = unanswered
        self._lane = lane
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._is_closed = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self._is_closed:
            self._transport.abort()
            return
        self._transport.set_write_buffer_limits(
            high=limits.PEER_UNSENT_BYTES_HIGH, low=limits.PEER_UNSENT_BYTES_LOW
        )
        self._await_step()
        self._lane.reached(self)
        self.write(self.connection.take_outgoing())

    def data_received(self, data: bytes) -> None:
        connection = self.connection
        self._unanswered = ""
        before = connection.state
        connection.receive(data)
        outgoing = connection.take_outgoing()
        if outgoing:
            self.write(outgoing)
        if connection.state is State.READY:
            if before is not State.READY:
                self._stop_waiting()
                self._lane.connected(self)
        elif connection.state is State.CLOSED:
            self.close(abort=False)
        elif connection.state is not before:
            self._await_step()

    def eof_received(self) -> None:
        self.connection.receive_eof()

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_waiting()
        is_turned_away = self._unanswered and not self._is_closed
        self._lane.lost(self, NoTls(self._unanswered) if is_turned_away else self.connection.error)

    def pause_writing(self) -> None:
        self._lane.pause()

    def resume_writing(self) -> None:
        self._lane.resume()

    def write(self, data: bytes) -> None:
        if self._transport is not None and not self._is_closed:
            self._transport.write(data)

    @property
    def unsent_bytes(self) -> int:
        """Written, but not yet taken by the kernel."""
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    def close(self, *, abort: bool) -> None:
        """Close the socket; unless ``abort``, what was written leaves first."""
        self._is_closed = True
        self._stop_waiting()
        if self._transport is not None:
            if abort:
                self._transport.abort()
            else:
                self._transport.close()

    def _await_step(self) -> None:
        self._stop_waiting()
        link = self._lane.link
        self._deadline = link.owner.loop.call_later(HANDSHAKE_S + link.slack_s, self._expire)

    def _expire(self) -> None:
        self.connection.give_up("its handshake took too long")
        self.close(abort=True)

    def _stop_waiting(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None


class Lane(BaseLane):
    """One lane of one link: its queue, and the connection that takes it away.

    Attributes:
        is_paused: the connection doesn't take more now.
        waiting_bytes: of the queue.
        unsent_bytes: written, but not taken by the kernel, while ``is_paused``; else 0.
    """

    __slots__ = (
        "_dialling", "_is_dirty", "_message_bytes_max", "_protocol", "_queue", "_queue_bytes_max", "_since",
        "is_paused", "link", "unsent_bytes", "waiting_bytes",
    )  # fmt: skip

    def __init__(self, link: PeerLink, number: int) -> None:
        super().__init__(number)
        self.link = link
        self.is_paused = False
        self.waiting_bytes = 0
        self.unsent_bytes = 0
        self._queue: list[bytes] = []
        self._queue_bytes_max = limits.PEER_QUEUE_BYTES_MAX[number]
        self._message_bytes_max = limits.PEER_MESSAGE_BYTES_MAX[number]
        self._is_dirty = False
        self._protocol: OutgoingProtocol | None = None
        self._dialling: asyncio.Task[None] | None = None
        self._since = 0.0

    def send(self, message: bytes) -> bool:
        if self.state is LaneState.IDLE and not self.link.open(self):
            return False
        size = len(message)
        before = self.waiting_bytes + self.unsent_bytes
        if (
            before and before + size + MESSAGE_BYTES > self._queue_bytes_max
        ) or size > self._message_bytes_max:
            return self._shed(size)
        self._queue.append(message)
        self.waiting_bytes += size + MESSAGE_BYTES
        if not self._is_dirty:
            self._is_dirty = True
            self.link.owner.mark_dirty(self)
        return True

    def flush(self) -> None:
        """Write what waits, as far as the connection takes it."""
        self._is_dirty = False
        protocol = self._protocol
        if protocol is None or self.state is not LaneState.READY:
            return
        if protocol.connection.state is not State.READY:
            # The peer has hung up, and the loop has yet to say that the connection is lost.
            return
        if self.is_paused:
            self.unsent_bytes = protocol.unsent_bytes
            return
        queue, self._queue = self._queue, []
        if self.waiting_bytes <= FRAME_BYTES:
            self.waiting_bytes = 0
            if queue:
                self._write(protocol, queue)
            return
        start = 0
        while start < len(queue) and not self.is_paused:
            end = frame_end(queue, start)
            frame = queue[start:end]
            self.waiting_bytes -= sum(map(len, frame)) + MESSAGE_BYTES * len(frame)
            self._write(protocol, frame)
            start = end
        self._queue = queue[start:]

    def withdraw(self) -> list[bytes]:
        queue, self._queue = self._queue, []
        self.waiting_bytes = 0
        return queue

    def connect(self) -> None:
        self.state = LaneState.CONNECTING
        loop = self.link.owner.loop
        self._since = loop.time()
        self._dialling = loop.create_task(self._dial())

    def restart_call(self) -> None:
        age_s = self.link.owner.loop.time() - self._since
        if self._dialling is not None and age_s > FRESH_S + self.link.slack_s:
            self._dialling.cancel()
            # The old attempt may just have succeeded; discard it.
            before, self._protocol = self._protocol, None
            if before is not None:
                before.close(abort=True)
            self.connect()

    def reached(self, protocol: OutgoingProtocol) -> None:
        """Record that TCP is connected, and the handshake begins."""
        if protocol is self._protocol:
            self._dialling = None

    def connected(self, protocol: OutgoingProtocol) -> None:
        """The handshake succeeded."""
        if protocol is self._protocol:
            self.state = LaneState.READY
            self._since = self.link.owner.loop.time()
            self.link.peer, self.link.fault = protocol.connection.peer, None
            self.link.is_outage_logged = False
            self.link.connected()
            self.flush()

    def lost(self, protocol: OutgoingProtocol, fault: PeerFault | None) -> None:
        """The connection ended, in its handshake or later."""
        if protocol is not self._protocol:
            return
        lasted_s = self.link.owner.loop.time() - self._since
        was_steady = self.state is LaneState.READY and lasted_s > STEADY_S
        self._reset()
        if was_steady:
            self.link.lost(self.number)
        else:
            # A peer refuses a certificate at once; a late hang-up is a deadline's.
            is_late = isinstance(fault, NoTls) and lasted_s > HANDSHAKE_S / 2 + 2 * self.link.slack_s
            self.link.failed_with(self.number, False, None if is_late else fault)

    def pause(self) -> None:
        if self._protocol is not None:
            self.is_paused = True
            self.unsent_bytes = self._protocol.unsent_bytes

    def resume(self) -> None:
        self.is_paused = False
        self.unsent_bytes = 0
        if self._queue and not self._is_dirty:
            self._is_dirty = True
            self.link.owner.mark_dirty(self)

    def close(self) -> OutgoingProtocol | None:
        """Forget what is queued, and the connection: returned, for the caller to close."""
        if self._dialling is not None:
            self._dialling.cancel()
        protocol = self._protocol
        self._reset()
        return protocol

    def _reset(self) -> None:
        self.state = LaneState.IDLE
        self.is_paused = False
        self.waiting_bytes = self.unsent_bytes = 0
        self._queue = []
        self._dialling = None
        self._protocol = None

    def _shed(self, size: int) -> bool:
        owner = self.link.owner
        owner.messages_shed += 1
        if size > self._message_bytes_max:
            owner.complain("message too large for its lane", lane=self.number, bytes=size)
        return False

    def _write(self, protocol: OutgoingProtocol, messages: list[bytes]) -> None:
        # A peer within a millisecond has no slack, and gets a request sooner uncompressed.
        frame = protocol.connection.encode(messages, self.number != DATA or self.link.slack_s > 0)
        owner = self.link.owner
        owner.messages_out += len(messages)
        owner.bytes_out += len(frame)
        protocol.write(frame)

    async def _dial(self) -> None:
        """One try: reach the peer, then leave the handshake to the protocol."""
        link = self.link
        owner = link.owner
        try:
            reached = await self._reach()
            if owner.tls is not None:
                async with asyncio.timeout(HANDSHAKE_S + link.slack_s):
                    if await self._secure(owner.tls, reached):
                        return
                # The peer has no TLS yet.
                reached = await self._reach()
            protocol = self._protocol = OutgoingProtocol(self, owner.call(link.address, self.number))
            await hand_over(reached, owner.loop.create_connection(lambda: protocol, sock=reached))
        except (OSError, TimeoutError, ValueError, NoTls) as error:
            # A name that no resolver takes is a ValueError.
            if self._dialling is asyncio.current_task():
                self._reset()
                fault = error if isinstance(error, NoTls) else None
                if fault is None:
                    link.log_dial_error(str(error) or "it doesn't answer")
                link.failed_with(self.number, isinstance(error, ConnectionRefusedError), fault)

    async def _reach(self) -> socket.socket:
        """Connect by TCP, and note the distance. The timeout doesn't include the look-up of a name."""
        link = self.link
        owner = link.owner
        if link.address in owner.cut:
            await asyncio.sleep(limits.PEER_CONNECT_MS_MAX / 1000)
            raise TimeoutError
        hosts = await look_up(link.address[0], family_of(owner.bind_address))
        timeout_ms = limits.PEER_RECONNECT_MS_MAX if link.failures else limits.PEER_CONNECT_MS_MAX
        async with asyncio.timeout(max(timeout_ms / 1000, link.slack_s)):
            reached = await reach((hosts[link.failures % len(hosts)], link.address[1]), owner.bind_address)
        link.slack_s = fit_to_distance(reached)
        return reached

    async def _secure(self, tls: Tls, reached: socket.socket) -> bool:
        """Connect with TLS, and return whether that worked. Raises NoTls if it didn't and TLS is required."""
        owner = self.link.owner
        protocol = OutgoingProtocol(self, owner.call(self.link.address, self.number), REFUSES_US)

        def begin() -> asyncio.BaseProtocol:
            self._protocol = protocol
            return tls.between_nodes(protocol, is_caller=True)

        try:
            context = tls.certificates.calling
            await hand_over(
                reached, owner.loop.create_connection(begin, sock=reached, ssl=context, server_hostname="")
            )
        except OSError as error:
            if self._protocol is protocol:
                self._protocol = None
            is_refused = isinstance(error, ssl.SSLCertVerificationError)
            fault = NoTls(REFUSED.format(reason_of(error)) if is_refused else SPEAKS_NO_TLS)
            if tls.is_required:
                raise fault from error
            if is_refused:
                owner.complain("trying a peer without TLS", fault, peer=self.link.address[0])
            return False
        return True


class Dialer(LinkOwner):
    """The calling half of a node's transport: what all its links share.

    Attributes:
        admit: called with each authenticated peer, on both ends.
        claim: see ``PeerConnection``.
        on_fault: called with a peer's address and the fault when a handshake with it failed.
        messages_out, bytes_out: sent on established connections.
        messages_shed: not queued because their peer is too slow, or they are too large.
        cut: the peers that are cut off.
        tls: None: connections are plain.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        passes: Passes,
        random: Random,
        secret: bytes,
        identity: PeerIdentity,
        bind_address: str | None,
        tls: Tls | None,
    ) -> None:
        super().__init__(LoopScheduler(loop), random)
        self.loop = loop
        self.bind_address = bind_address
        self.admit: AdmitPeer = lambda peer, called: None
        self.claim: Admit = everybody
        self.on_fault: Callable[[Address, PeerFault], None] = lambda address, fault: None
        self.messages_out = self.bytes_out = 0
        self.messages_shed = 0
        self.cut: dict[Address, None] = {}
        self._passes = passes
        self._secret = secret
        self.identity = identity
        self._dirty: list[Lane] = []
        self._complaints: dict[str, tuple[float, int]] = {}
        self.tls = tls
        passes.add_flusher(self.flush)

    @property
    def identity(self) -> PeerIdentity:
        """This node's identity, for future handshakes."""
        return self._identity

    @identity.setter
    def identity(self, identity: PeerIdentity) -> None:
        encode_introduction(identity, ANY_LANE)
        self._identity = identity

    def flush(self) -> None:
        """Write what was sent in this pass; ``Passes`` calls it at the end."""
        dirty, self._dirty = self._dirty, []
        for lane in dirty:
            lane.flush()

    def mark_dirty(self, lane: Lane) -> None:
        self._dirty.append(lane)
        self._passes.arm_flushers()

    def call(self, address: Address, lane: int) -> PeerConnection:
        """The initiator's end of a connection to that address."""
        return PeerConnection(
            Role.INITIATOR,
            self._identity,
            self._secret,
            self.random.bytes(NONCE_BYTES),
            lane=lane,
            admit=lambda peer: self.admit(peer, address),
            claim=self.claim,
        )

    def complain(self, event: str, error: Exception | None = None, **fields: Any) -> None:
        """Log, but each kind of complaint only once in a while; the next one says how many were left out."""
        kind = f"{event}: {type(error).__name__}"
        last_s, unsaid = self._complaints.get(kind, (-limits.PEER_COMPLAINTS_INTERVAL_S, 0))
        now_s = self.loop.time()
        if now_s - last_s < limits.PEER_COMPLAINTS_INTERVAL_S:
            self._complaints[kind] = (last_s, unsaid + 1)
            return
        self._complaints[kind] = (now_s, 0)
        if error is not None:
            fields["reason"] = str(error)
        if unsaid:
            fields["more_since"] = unsaid
        log.warning(event, **fields)


class PeerLink(RetryingLink[Lane]):
    """``Link`` on sockets.

    Attributes:
        peer: the node last found at the address; None before the first.
        fault: what went wrong in the last handshake; None if nothing did, or if there was none.
        slack_s: of the last connection to or from the peer.
        is_outage_logged: since the link was last connected.
    """

    __slots__ = ("fault", "is_outage_logged", "owner", "peer", "slack_s")

    def __init__(self, owner: Dialer, address: Address) -> None:
        super().__init__(owner, address)
        self.owner = owner
        self.peer: PeerIdentity | None = None
        self.fault: PeerFault | None = None
        self.slack_s = 0.0
        self.is_outage_logged = False
        self.lanes = tuple(Lane(self, number) for number in LANES)

    def log_dial_error(self, reason: str) -> None:
        """Log why the peer can't be reached, from the second failure on, and once for each outage."""
        if self.failures and self.address[1] and not self.is_outage_logged:
            self.is_outage_logged = True
            log.warning("can't reach peer", peer=f"{self.address[0]}:{self.address[1]}", reason=reason)

    def failed_with(self, lane: int, refused: bool, fault: PeerFault | None) -> None:
        """As ``failed``, and report what went wrong in the handshake."""
        self.fault = fault
        self.failed(lane, refused)
        if fault is not None:
            if not fault.is_own_call:
                self.owner.complain(
                    "no connection to peer", fault, peer=f"{self.address[0]}:{self.address[1]}"
                )
            self.owner.on_fault(self.address, fault)

    def sever(self) -> None:
        """Lose all connections, those that are being made included."""
        for lane in self.lanes:
            if (protocol := lane.close()) is not None:
                protocol.close(abort=True)
        self.failed_with(DATA, False, None)

    def forget(self) -> list[OutgoingProtocol]:
        """Send nothing any more; returns the connections, for the caller to close."""
        self.stop()
        return [protocol for lane in self.lanes if (protocol := lane.close()) is not None]
