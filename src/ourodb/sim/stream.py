"""A simulated TCP connection between a client and a node.

``ClientEnd`` dials a machine and carries bytes both ways, in order and with the path's latency. ``ServerEnd`` connects
these bytes to the wire protocol's ``ServerConnection`` and the program's session, as ``server.net.clients`` does for
sockets.

A cut path breaks the stream for good: the bytes are lost, and the client notices after ``SILENCE_NS``, as a driver's
heartbeat would. When the process dies the client notices at once, unless the machine died too.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from ourodb.cql.wire.connection import ServerConnection
from ourodb.sim.machine import Machine, Process
from ourodb.sim.network import Channel, Network
from ourodb.sim.tasks import S
from ourodb.sim.trace import Kind

SILENCE_NS: Final = 5 * S
"""A client closes a connection on which the node has been silent for this long."""


class ClientEnd:
    """A client's end of a stream.

    Attributes:
        is_open: the node has accepted it and it isn't lost, as far as the client knows.
    """

    def __init__(
        self,
        network: Network,
        place: int,
        machine: Machine,
        on_open: Callable[[], None],
        on_bytes: Callable[[bytes], None],
        on_lost: Callable[[], None],
    ) -> None:
        """Dial the machine, and report the result through ``on_open`` or ``on_lost``.

        Args:
            place: the client's place in the network.
        """
        self.is_open = False
        self._network = network
        self._place = place
        self._machine = machine
        self._there = network.channel(place, machine.index)
        self._back = network.channel(machine.index, place)
        self._on_open = on_open
        self._on_bytes = on_bytes
        self._on_lost = on_lost
        self._is_over = False
        self._is_doomed = False
        self._server: ServerEnd | None = None
        self._last_up_ns = 0
        self._last_down_ns = 0
        self._up(self._knock, None)

    def send(self, data: bytes) -> None:
        """Send bytes to the node."""
        self._up(self._arrive, data)

    def close(self) -> None:
        """Close the stream from the client's side. No callback runs afterwards."""
        if not self._is_over:
            self._is_over = True
            self.is_open = False
            self._up(self._hang_up, None)

    # On the way

    def _up(self, action: Callable[[Any], None], argument: Any) -> None:
        loop = self._network.loop
        self._last_up_ns = max(loop.now_ns + self._there.delay_ns(), self._last_up_ns)
        loop.at(self._last_up_ns, action, argument)

    def down(self, action: Callable[[Any], None], argument: Any) -> None:
        """Run the action at the client after the path's latency, in order."""
        loop = self._network.loop
        self._last_down_ns = max(loop.now_ns + self._back.delay_ns(), self._last_down_ns)
        loop.at(self._last_down_ns, action, argument)

    def _passes(self, channel: Channel) -> bool:
        if not channel.is_open:
            self.doom()
        return not self._is_doomed

    def doom(self) -> None:
        """Break the stream after a loss of data. The client notices only by its timeout."""
        if not self._is_doomed:
            self._is_doomed = True
            self._network.loop.after(SILENCE_NS, self._lose)

    # At the node's machine

    def _knock(self, _: object) -> None:
        if not self._passes(self._there):
            return
        process = self._machine.process
        if process is None:
            self.down(self._lose, None)
        else:
            self._server = ServerEnd(self, process, (f"client{self._place}", self._place))
            process.post(Kind.OPENED, self._server.open, None, self._place.to_bytes(4, "big"))

    def _arrive(self, data: bytes) -> None:
        if self._server is not None and self._passes(self._there):
            self._server.process.take(Kind.REQUESTED, self._server.receive, data, data)

    def _hang_up(self, _: object) -> None:
        if self._server is not None:
            self._server.process.post(Kind.CLOSED, self._server.close, None)

    # At the client

    def opened(self, _: object) -> None:
        """Handle the node's acceptance of the stream."""
        if not self._is_over and self._passes(self._back):
            self.is_open = True
            self._on_open()

    def answered(self, data: bytes) -> None:
        """Handle bytes from the node."""
        if not self._is_over and self._passes(self._back):
            self._network.trace.note(self._network.loop.now_ns, self._place, Kind.ANSWERED, data)
            self._on_bytes(data)

    def hung_up(self, _: object) -> None:
        """Handle a stream that the node closed, or whose process ended."""
        if self._passes(self._back):
            self._lose(None)

    def _lose(self, _: object) -> None:
        if not self._is_over:
            self._is_over = True
            self.is_open = False
            self._on_lost()


class ServerEnd:
    """The node's end of a stream. Its methods run in passes of the process.

    Attributes:
        process: the process that accepted it.
        connection: the protocol's state.
    """

    def __init__(self, client: ClientEnd, process: Process, peer: tuple[str, int]) -> None:
        self.process = process
        self.connection = ServerConnection()
        self._client = client
        self._peer = peer
        self._is_closed = True

    def open(self, _: object) -> None:
        """Accept the stream if the node is ready for clients; otherwise hang up."""
        program = self.process.program
        if not program.is_ready:
            self._client.down(self._client.hung_up, None)
            return
        self._is_closed = False
        self._session = program.open_session(self.connection, self._peer, self._wake)
        self.process.add_client(self)
        self._client.down(self._client.opened, None)

    def receive(self, data: bytes) -> None:
        """Handle bytes from the client."""
        if self._is_closed:
            return
        requests = self.connection.receive(data)
        if requests:
            self._session.take(requests)
        self._wake()

    def flush(self) -> None:
        """Write the pending output at the end of a pass."""
        if self._is_closed:
            return
        outgoing = self.connection.take_outgoing()
        if outgoing:
            self._client.down(self._client.answered, outgoing)
            self._session.drained()
        if self.connection.closing:
            self._client.down(self._client.hung_up, None)
            self.close(None)

    def close(self, _: object) -> None:
        """Close the session after either side has hung up."""
        if not self._is_closed:
            self._is_closed = True
            self.process.remove_client(self)
            self._session.close()

    def on_process_gone(self, *, with_machine: bool) -> None:
        """Break the stream because the process has ended."""
        self._is_closed = True
        if with_machine:
            self._client.doom()
        else:
            self._client.down(self._client.hung_up, None)

    def _wake(self) -> None:
        if not self._is_closed:
            self.process.answer(self)
