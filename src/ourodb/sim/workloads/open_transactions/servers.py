"""Stands for a seat on every node, as its PostgreSQL server would, and connects clients to the gateways."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from operator import call
from typing import Final, NamedTuple

from ourodb.base.ports import Link
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.gateway.gateway import SeatGateway
from ourodb.replication.kv.gateway.session import Session
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.protocol import ClientStatus, ClientVerb
from ourodb.sim.machine import Process
from ourodb.sim.tasks import MS, US, Promise
from ourodb.sim.trace import Kind
from ourodb.sim.world import World

SOCKET_NS: Final = 30 * US
LOOK_NS: Final = 100 * MS
LATE_MS: Final = (5, 5, 30, 30, 100, 300, 3_000)
"""The delays of late messages. The last one outlasts a request."""

CLOSED: Final = ClientStatus(-1)
TIMED_OUT: Final = ClientStatus(-2)
"""The statuses of a request without an answer."""


class Answer(NamedTuple):
    status: ClientStatus
    flags: int = 0
    moment: int = 0
    cells: Sequence[bytes | None] = ()


class Servers:
    """The servers of all nodes.

    Attributes:
        gateways: the open ones of servers, by their processes.
        extras: the open extra gateways, each with its server's seat.
        late_one_in: so rarely a message between a gateway and a range is overtaken, as on a detour; 0: never.
    """

    def __init__(self, world: World, extras_one_in: int = 0) -> None:
        """
        Args:
            extras_one_in: so rarely a process stands for extra seats, and runs no server unless all others lack one.
        """
        self.gateways: dict[Process, SeatGateway] = {}
        self.extras: dict[Process, tuple[int, SeatGateway]] = {}
        self.late_one_in = 0
        self._world = world
        self._chance = world.chance.child("servers")
        self._extras_one_in = extras_one_in
        self._has_server: dict[Process | None, bool] = {}

    def watch(self, _: object = None) -> None:
        """Have each new process stand, from now on."""
        for machine in self._world.ready:
            process = machine.process
            if process is not None and process not in self._has_server:
                self._has_server[process] = not self._chance.one_in(self._extras_one_in)
                process.soon(partial(self._stand, process))
        self._world.loop.after(LOOK_NS, self.watch)

    def _stand(self, process: Process) -> None:
        program = process.machine.program
        program.receive = partial(self._receive, process, program.receive)
        if program.is_ready:
            self._choose_seat(process, 0)

    def _choose_seat(self, process: Process, server: int) -> None:
        """A process without a server works for another's until that ends, as if it were invited."""
        node = process.machine.program.member
        if not server or node.view.seat_has_ended(server):
            if self._has_server[process] or not any(
                self._has_server.get(m.process) for m in self._world.ready
            ):
                self._has_server[process] = True
                node.seat.stand(
                    partial(self.gateways.__setitem__, process), partial(self.gateways.pop, process)
                )
                return
            if seats := [seat.number for seat in node.view.seats.values() if not seat.server]:
                server = self._chance.choice(seats)
                node.seat.stand(
                    lambda gateway: self.extras.update({process: (server, gateway)}),
                    partial(self.extras.pop, process),
                    server=server,
                )
        process.after(LOOK_NS // MS, partial(self._choose_seat, process, server))

    def _receive(
        self, process: Process, receive: Callable[[Link, bytes], None], link: Link, message: bytes
    ) -> None:
        def arrive() -> None:
            process.arm()
            receive(link, message)

        if message[0] in (Verb.RANGE_WRITE, Verb.SEAT_READ) and self._chance.one_in(self.late_one_in):
            process.after(self._chance.choice(LATE_MS), arrive)
        else:
            receive(link, message)

    @property
    def seated(self) -> list[Process]:
        """The processes that take their seats to stand."""
        return [process for process in self.gateways if process.is_alive]

    def connect(self, process: Process) -> Connection:
        return Connection(self._world, process, self.gateways[process])

    def pick_gateway(self, first: Connection) -> Connection:
        """A backend's main connection: this one to its server's first gateway, or a further one to an extra gateway."""
        extras = [each for each, (seat, _) in self.extras.items() if seat == first.seat and each.is_alive]
        process = self._chance.choice([None, *extras]) if extras else None
        if process is None:
            return first
        return Connection(self._world, process, self.extras[process][1], first)

    def serves(self, seat: int) -> bool:
        return any(self.gateways[process].seat == seat for process in self.seated)


class Connection:
    """A client's socket, on the gateway's machine. Implements ``machine.Client``.

    Attributes:
        seat, extra_seat: its server's, and its gateway's if that is another one; else 0.
        first: the same client's connection to the server's first gateway, which may be this one.
        named: the moment and the head of its last ``HEARD``.
    """

    def __init__(
        self,
        world: World,
        process: Process,
        gateway: SeatGateway,
        first: Connection | None = None,
    ) -> None:
        self.world = world
        self.first: Connection = first or self
        self.seat: int = first.seat if first else gateway.seat
        self.extra_seat = gateway.seat if first else 0
        self.named = 0, 0
        self.is_closed = False
        self._process = process
        self.gateway = gateway
        self._session: Session
        self._unsent = b""
        self._number = 0
        self._awaited: Promise[Answer] | None = None
        self._in_process(self._accept)
        self.tell(protocol.HELLO, moment=self.seat)
        process.add_client(self)
        self.is_closed = not process.is_alive

    def seat_stands(self, seat: int) -> bool:
        """For all that this connection's node knows."""
        return self._process.is_alive and self._process.machine.program.member.view.seat_stands(seat)

    def another(self) -> Connection:
        """To the first gateway."""
        return Connection(self.world, self.first._process, self.first.gateway)

    def tell(self, verb: ClientVerb, cells: Sequence[bytes | None] = (), **fields: int) -> None:
        """Send a request, and skip the answers to all before it."""
        self._number += 1
        data = protocol.encode_request(self._number, verb, cells, **fields)
        self._in_process(lambda: self._session.receive(data), data)

    def ask(
        self, verb: ClientVerb, cells: Sequence[bytes | None], timeout_ms: int = 0, **fields: int
    ) -> Promise[Answer]:
        """Send a request, and wait for its last answer; for ever, unless there is a timeout."""
        self.tell(verb, cells, **fields)
        promise = self._awaited = Promise()
        if self.is_closed:
            self._give(self._number, Answer(CLOSED))
        elif timeout_ms:
            self.world.loop.after(timeout_ms * MS, partial(self._give, self._number), Answer(TIMED_OUT))
        return promise

    def close(self, _: object = None) -> None:
        self._in_process(self._end_session)
        self.is_closed = True
        if self.extra_seat:
            self.first.close()
        self._give(self._number, Answer(CLOSED))

    def _in_process(self, action: Callable[[], None], data: bytes = b"") -> None:
        if not self.is_closed:
            self._process.post(Kind.RECEIVE, call, action, data)

    def _hear(self, data: bytes) -> None:
        while data:
            size, number, status, flags, moment = protocol.ANSWER.unpack_from(data)
            cells, data = protocol.decode_cells(data[:size], protocol.ANSWER.size), data[size:]
            if status != protocol.WAITING:
                self._give(number, Answer(status, flags, moment, cells))

    def _give(self, number: int, answer: Answer) -> None:
        promise = self._awaited
        if promise is not None and number == self._number and not promise.is_kept:
            promise.keep(answer)

    # In the gateway's process

    def _accept(self) -> None:
        self._session = self.gateway.connect(self._send, self.on_process_gone)

    def _end_session(self) -> None:
        self._session.close()
        self._process.remove_client(self)

    def _send(self, data: bytes) -> None:
        self._unsent += data
        self._process.answer(self)

    def flush(self) -> None:
        self.world.loop.after(SOCKET_NS, self._hear, self._unsent)
        self._unsent = b""

    def on_process_gone(self, *, with_machine: bool = False) -> None:
        self.world.loop.after(SOCKET_NS, self.close)
