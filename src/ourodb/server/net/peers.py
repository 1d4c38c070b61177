"""The peer port: sockets on one side, ``PeerConnection`` and the core on the other.

``PeerTransport`` is a node's ``Transport``. It holds the links on which the node sends (``server.net.peer_links``), and
accepts the connections on which peers send to it. It passes each message to ``receive`` with the link *to* that peer,
at its authenticated address, so a reply is ``link.send``. Everything that arrived in one loop pass is handled before
anything is sent (``server.net.loop.Passes``).

**Strangers** are connections that haven't finished the handshake. One that takes too long, or speaks another protocol,
is closed, counted, and logged at a limited rate. There may be ``PEER_UNAUTHENTICATED_CONNECTIONS_MAX`` of them, and one
more evicts the oldest. So idle strangers can't lock out a peer, whose handshake takes milliseconds.

A peer that opens a lane again replaces its older connection, whose bytes must not come after newer ones.

**Cut links** simulate partitions for tests and demonstrations: there is no connection to or from a peer that is cut
off, and every attempt times out silently, as if the network dropped it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import cast
from uuid import UUID

from ourodb.base import limits
from ourodb.base.ports import Address, Link, Random, Receive
from ourodb.cluster.peer.connection import PeerConnection, State
from ourodb.cluster.peer.faults import PeerFault
from ourodb.cluster.peer.handshake import NONCE_BYTES, PeerIdentity, Role
from ourodb.server.net.loop import Passes
from ourodb.server.net.peer_links import Dialer, PeerLink
from ourodb.server.net.sockets import bind, fit_to_distance, watch
from ourodb.server.net.tls import Mixed, Tls, serve


class IncomingProtocol(asyncio.Protocol):
    """A connection that a peer, or a stranger, opened.

    Attributes:
        source: where from, for the log.
        link: to the peer, once it has proved who it is.
        slack_s: see ``server.net.sockets``.
    """

    __slots__ = ("_deadline", "_owner", "_transport", "connection", "link", "slack_s", "source")

    _transport: asyncio.Transport
    _deadline: asyncio.TimerHandle

    def __init__(self, owner: PeerTransport) -> None:
        self.connection = owner.answer()
        self.link: PeerLink | None = None
        self.source = "?"
        self.slack_s = 0.0
        self._owner = owner

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        name = transport.get_extra_info("peername")
        if name:
            self.source = f"{name[0]}:{name[1]}"
        self.slack_s = fit_to_distance(transport)
        self._await_step()
        self._owner.let_in(self)

    def _await_step(self) -> None:
        self._deadline = self._owner.loop.call_later(
            limits.PEER_HANDSHAKE_MS_MAX / 1000 + self.slack_s, self.give_up, "its handshake took too long"
        )

    def data_received(self, data: bytes) -> None:
        connection = self.connection
        messages = connection.receive(data)
        link = self.link
        if link is None:
            link = self._shake_hands()
        if link is not None:
            if messages:
                self._owner.on_messages(link, messages)
            if len(data) > limits.PEER_FRAME_BYTES // 2:
                # Otherwise the loop would read megabytes before it serves other connections.
                self._transport.pause_reading()
                self._owner.loop.call_soon(self._read_on)
        if connection.state is State.CLOSED:
            self._transport.close()

    def _read_on(self) -> None:
        if not self._transport.is_closing():
            self._transport.resume_reading()

    def eof_received(self) -> None:
        self.connection.receive_eof()

    def connection_lost(self, exc: Exception | None) -> None:
        self._deadline.cancel()
        self.connection.receive_eof()
        self._owner.part(self)

    def give_up(self, reason: str) -> None:
        """Abort a stranger's connection, with a reason."""
        self.connection.give_up(reason)
        self._transport.abort()

    def close(self) -> None:
        """Close the connection without blaming the other end."""
        self.connection.close()
        self._transport.abort()

    def _shake_hands(self) -> PeerLink | None:
        """Send the handshake's replies; return the link once it is complete."""
        connection = self.connection
        outgoing = connection.take_outgoing()
        if outgoing:
            self._transport.write(outgoing)
            self._deadline.cancel()
            self._await_step()
        if connection.state is not State.READY or connection.peer is None:
            return None
        self._deadline.cancel()
        self.link = self._owner.introduce(self, connection.peer, connection.lane)
        return self.link


class PeerTransport(Dialer):
    """``Transport`` on sockets.

    Attributes:
        receive: called with every message; an exception is logged, and the next message is delivered.
        on_messages: called with what a connection has received; it is ``deliver``, or calls that later.
        on_caller_lost: as ``on_fault``, for an incoming connection, with its source address as text.
        messages_in: received on established connections.
        handshakes_refused: incoming connections whose handshake failed.
        connections_broken: connections of peers that ended with malformed frames.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        passes: Passes,
        random: Random,
        secret: bytes,
        identity: PeerIdentity,
        *,
        bind_address: str | None = None,
        tls: Tls | None = None,
    ) -> None:
        """A node's transport; it neither listens nor connects yet.

        Args:
            secret: of the cluster.
            identity: of this node; its address is the one at which others reach it, and may be set after ``start``.
            bind_address: where outgoing connections come from; None leaves it to the system.
        Raises:
            LocalFault: the identity is too long.
        """
        super().__init__(loop, passes, random, secret, identity, bind_address, tls)
        self.receive: Receive = _ignore
        self.on_messages: Callable[[PeerLink, list[bytes]], None] = self.deliver
        self.on_caller_lost: Callable[[str, PeerFault], None] = lambda source, fault: None
        self.messages_in = 0
        self.handshakes_refused = 0
        self.connections_broken = 0
        self._links: dict[Address, PeerLink] = {}
        self._strangers: dict[IncomingProtocol, None] = {}
        self._incoming: dict[tuple[UUID, int], IncomingProtocol] = {}
        self._server: asyncio.AbstractServer | Mixed | None = None
        self._is_stopped = False

    async def start(self, address: str, port: int) -> int:
        """Listen; returns the port (which matters when 0 was asked for).

        Raises:
            ConfigurationProblem: the address or the port can't be had.
        """
        listening = bind(address, port, "--peer-port", takes_ipv4=self.tls is not None)
        # Until an accepted connection has its own slack.
        watch(listening, limits.PEER_RECONNECT_MS_MAX)
        port = int(listening.getsockname()[1])
        self._server = await serve(
            self.loop, lambda: IncomingProtocol(self), listening, self.tls, to_peers=True
        )
        return port

    async def stop(self) -> None:
        """Stop listening, send what is queued as far as the kernel takes it, close every connection."""
        if self._server is not None:
            self._server.close()
        self.flush()
        self._is_stopped = True
        outgoing = [protocol for link in self._links.values() for protocol in link.forget()]
        for protocol in outgoing:
            protocol.close(abort=False)
        for incoming in (*self._strangers, *self._incoming.values()):
            incoming.close()
        await asyncio.sleep(0)
        for protocol in outgoing:
            protocol.close(abort=True)

    def link(self, address: Address) -> PeerLink:
        """See ``Transport.link``."""
        link = self._links.get(address)
        if link is None:
            link = self._links[address] = PeerLink(self, address)
            if self._is_stopped:
                link.forget()
        return link

    def forget(self, address: Address) -> None:
        """See ``Transport.forget``. What the peer has open to this node is closed as well."""
        link = self._links.pop(address, None)
        if link is None:
            return
        for protocol in link.forget():
            protocol.close(abort=True)
        for incoming in [incoming for incoming in self._incoming.values() if incoming.link is link]:
            incoming.close()

    def cut_off(self, addresses: Iterable[Address]) -> None:
        """Cut off exactly these peers: their connections end now, and new ones fail."""
        self.cut = dict.fromkeys(addresses)
        for address in self.cut:
            link = self._links.get(address)
            if link is not None:
                link.sever()
        for incoming in list(self._incoming.values()):
            if incoming.link is not None and incoming.link.address in self.cut:
                incoming.close()

    def links(self) -> list[PeerLink]:
        """All links, in the order in which they were first asked for."""
        return list(self._links.values())

    # Callbacks for accepted connections

    def answer(self) -> PeerConnection:
        """The responder's end of a connection."""
        return PeerConnection(
            Role.RESPONDER,
            self._identity,
            self._secret,
            self.random.bytes(NONCE_BYTES),
            admit=lambda peer: self.admit(peer, None),
        )

    def let_in(self, stranger: IncomingProtocol) -> None:
        """Register an accepted connection as a stranger, evicting the oldest if there are too many."""
        if self._is_stopped:
            stranger.close()
            return
        if len(self._strangers) >= limits.PEER_UNAUTHENTICATED_CONNECTIONS_MAX:
            oldest = next(iter(self._strangers))
            del self._strangers[oldest]
            oldest.give_up("too many others began a handshake after it")
        self._strangers[stranger] = None

    def introduce(self, incoming: IncomingProtocol, peer: PeerIdentity, lane: int) -> PeerLink | None:
        """Register an authenticated connection; return the link to its peer, or None if that is cut off."""
        self._strangers.pop(incoming, None)
        if peer.address in self.cut:
            incoming.close()
            return None
        older = self._incoming.get((peer.host_id, lane))
        if older is not None:
            older.close()
        self._incoming[peer.host_id, lane] = incoming
        link = self.link(peer.address)
        link.peer, link.slack_s = peer, incoming.slack_s
        link.recover()
        return link

    def part(self, incoming: IncomingProtocol) -> None:
        """An accepted connection ended."""
        self._strangers.pop(incoming, None)
        connection = incoming.connection
        peer = connection.peer
        if peer is not None and self._incoming.get((peer.host_id, connection.lane)) is incoming:
            del self._incoming[peer.host_id, connection.lane]
        fault = connection.error
        if fault is None:
            return
        if incoming.link is None:
            self.handshakes_refused += 1
            if not fault.is_own_call:
                self.complain("peer refused", fault, source=incoming.source)
            self.on_caller_lost(incoming.source, fault)
        else:
            self.connections_broken += 1
            self.complain("connection of a peer broken", fault, source=incoming.source, peer=str(peer))

    def deliver(self, link: PeerLink, messages: list[bytes]) -> None:
        """Pass the received messages to ``receive``."""
        self.messages_in += len(messages)
        self._passes.arm()
        receive = self.receive
        for message in messages:
            try:
                receive(link, message)
            except Exception as error:
                # One message that we can't handle must not cost the peer those behind it.
                self.complain("message of a peer failed", error, peer=str(link.peer), exc_info=error)


def _ignore(link: Link, message: bytes) -> None:
    """Drop a message; the default until the node sets ``receive``."""
