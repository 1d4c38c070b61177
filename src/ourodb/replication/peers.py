"""Tracks requests to other nodes: matches replies to them and times them out.

A request is one message: the header of ``cluster.peer.messages`` and a body. Every receiver gets the same bytes. Each
reply carries the request's number, and the operation that sent it gets ``on_reply`` once per node. An operation is a
small object that counts replies. It stays in the table of its ``RequestClass`` until it reports that it is done. The
tables are thus ordered by age, and one shared tick finds the timeouts without scanning the rest; no request has its own
timer.

``Peers`` also holds the link to each member and the failure detector's verdict on it, and puts this node's clock and
epoch into every outgoing header.

Operations know nothing of traces. While a traced request runs, its ``Witness`` is in ``Peers.witness``, and each
operation that starts is wrapped (``Witnessed``). The wrapper reports every reply to the witness, and reinstalls
the witness while the operation handles it, so that follow-up work (the next Paxos round, a read repair) is traced too.
Replicas get the same messages as for any other request.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from enum import IntEnum
from functools import partial
from ipaddress import ip_address
from typing import Final, Protocol

from ourodb.base import limits
from ourodb.base.ports import BULK, DATA, DiskRoom, Link, NodeId, Ports, Timer
from ourodb.cluster.gossip.round_trips import RoundTrips
from ourodb.cluster.peer.messages import FAILED, HEADER
from ourodb.errors import Overloaded
from ourodb.replication.congestion import Congestion
from ourodb.replication.timestamps import Timestamps

MASK: Final = 0xFFFF_FFFF
STEP: Final = 8
"""Classes share the request numbers: the low three bits are the class."""


class Witness:
    """Observes the replies for one traced request.

    Attributes:
        heard: called for each reply, late ones included, with the node, the verb and whether it failed.
        follows: operations that start now belong to the request; False once the client has its response.
        is_shared: its operations also carry other clients' requests, so their follow-up work isn't traced.
    """

    __slots__ = ("follows", "heard", "is_shared")

    def __init__(self, heard: Callable[[NodeId, int, bool], None], *, is_shared: bool = False) -> None:
        self.heard = heard
        self.follows = True
        self.is_shared = is_shared


def shared(witnesses: list[Witness]) -> Witness:
    """The witness of a message that carries the requests of several clients."""

    def heard(node: NodeId, verb: int, has_failed: bool) -> None:
        for witness in witnesses:
            witness.heard(node, verb, has_failed)

    return Witness(heard, is_shared=True)


class RequestClass(IntEnum):
    """A kind of request, which has one timeout."""

    WRITE = 0
    READ = 1
    RANGE = 2
    PAXOS = 3
    COUNTER = 4
    HINT = 5
    BATCH = 6
    STREAM = 7


TIMEOUTS_MS: Final[Mapping[RequestClass, int]] = {
    RequestClass.WRITE: limits.WRITE_TIMEOUT_MS,
    RequestClass.READ: limits.READ_TIMEOUT_MS,
    RequestClass.RANGE: limits.RANGE_TIMEOUT_MS,
    RequestClass.PAXOS: limits.PAXOS_TIMEOUT_MS,
    RequestClass.COUNTER: limits.COUNTER_TIMEOUT_MS,
    RequestClass.HINT: limits.HINT_TIMEOUT_MS,
    RequestClass.BATCH: limits.WRITE_TIMEOUT_MS,
    RequestClass.STREAM: limits.STREAM_TIMEOUT_MS,
}
"""The timeouts among near nodes; see ``Peers.timeout_ms``."""

WRITING: Final = (RequestClass.WRITE, RequestClass.PAXOS, RequestClass.COUNTER, RequestClass.BATCH)
"""Classes of clients' writes."""

ON_BULK: Final = (RequestClass.HINT, RequestClass.STREAM)
"""Classes whose requests travel on the BULK lane; all others do on DATA."""


class Operation(Protocol):
    """Something that waits for replies.

    Attributes:
        started_ms: monotonic, set by ``Peers.begin``.
    """

    started_ms: int

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        """Handle a node's reply; return True if the operation is done."""
        ...

    def on_expired(self) -> None:
        """Handle the timeout. This is called at most once, and nothing is called after it."""
        ...

    def on_lost(self, node: NodeId) -> bool:
        """Handle a node that went down or lost its connection; return True if the operation is done."""
        ...

    def on_tick(self, waited_ms: int) -> bool:
        """Handle a tick (``WATCHED`` classes only). Return False if it is too early, for all younger operations too."""
        ...


class SaturatedLink(Protocol):
    """A link that gets more than it carries (``replication.backlog``)."""

    def is_full(self, kind: RequestClass = RequestClass.WRITE, uncommitted_bytes: int = 0) -> bool:
        """Whether a write of this class is to be shed; a leader adds the bytes that its ranges have yet to commit."""
        ...

    def admitted(self, kind: RequestClass) -> None:
        """Note a write that adds to it though it is full, since enough other links have room."""
        ...

    def refusal(self) -> Overloaded:
        """The error of a write that needs the link while it is full."""
        ...

    def reset(self) -> None:
        """Handle the loss of its messages."""
        ...


WATCHED: Final = (RequestClass.READ, RequestClass.RANGE, RequestClass.BATCH)
"""Classes whose operations get ``on_tick``, so that they can try one more node."""


class Peers:
    """This node's links to the other members, and its requests in flight.

    Attributes:
        me: this node; 0 until it is a member.
        epoch: how far this node has applied the metadata log; sent in every header.
        links: to every other member.
        addresses: of every member, as text.
        up: the failure detector's verdict on each member, this node included.
        full_disks: the space of the other members that refuse writes, by gossip.
        saturated: the links that may be full; mostly none.
        round_trips: to the other members, as measured.
        slow: the live members that are too slow to lead, this node included, each with the cause.
        timestamps: the hybrid logical clock.
        congestion: whether this node, or the cluster, is overloaded.
        in_flight: the number of waiting operations.
        expired: the number of operations that timed out.
        clock_us: the sender's clock in the reply being handled, unchecked.
        verb: the verb of that reply.
        witness: of the traced request that is running now, if any.
        gathers_ms: how long writes and reads wait to share a message to their leader; 0: to the end of the loop pass.
    """

    def __init__(self, ports: Ports, timestamps: Timestamps) -> None:
        self.me = NodeId(0)
        self.epoch = 0
        self.links: dict[NodeId, Link] = {}
        self.addresses: dict[NodeId, str] = {}
        self.up: dict[NodeId, bool] = {}
        self.down_since_ms: dict[NodeId, int] = {}
        """Of the members that have gone down since this node's start, and aren't back."""
        self.full_disks: dict[NodeId, DiskRoom] = {}
        self.saturated: dict[NodeId, SaturatedLink] = {}
        self.round_trips = RoundTrips()
        self.slow: dict[NodeId, str] = {}
        self.timestamps = timestamps
        self.congestion = Congestion(
            ports.clock, ports.scheduler, lambda: sum(self.up.values()) if self.up else 1
        )
        self.expired = 0
        self.clock_us = 0
        self.verb = 0
        self.witness: Witness | None = None
        self.gathers_ms = 0
        self._clock = ports.clock
        self._scheduler = ports.scheduler
        self._tables: tuple[dict[int, Operation], ...] = tuple({} for _ in range(STEP))
        # A random start, so that a reply to a request from before a restart matches no new one.
        self._number = int.from_bytes(ports.random.bytes(4), "big") & ~(STEP - 1)
        self._timer: Timer | None = None
        self._is_dozing = False
        self._impatient_ms = -1
        """When the last operation began that isn't patient."""
        self._view_epoch = 0
        """The epoch of the last log entry that changed the view; a new leader's first entry doesn't."""
        self._behind: dict[int, Callable[[], None]] = {}
        self._behind_count = 0

    @property
    def in_flight(self) -> int:
        count = 0
        for table in self._tables:
            count += len(table)
        return count

    @property
    def clients_wait(self) -> bool:
        """Whether any waiting operation may belong to a client's request."""
        return any(table for kind, table in enumerate(self._tables) if kind not in ON_BULK)

    def now_ms(self) -> int:
        """Return the monotonic time."""
        return self._clock.monotonic_ns() // 1_000_000

    def timeout_ms(self, kind: RequestClass) -> int:
        """The timeout of a class of requests, which grows with the round trip to the farthest member."""
        timeout_ms = self.round_trips.timeout_ms(TIMEOUTS_MS[kind], limits.REQUEST_ROUND_TRIPS)
        return min(timeout_ms, limits.WRITE_TIMEOUT_MS_MAX) if kind in WRITING else timeout_ms

    # Sending

    def message(
        self, verb: int, body: bytes, request: int = 0, flags: int = 0, epoch: int | None = None
    ) -> bytes:
        """Build a message; the same bytes serve every receiver.

        Args:
            epoch: the epoch at which the receivers were chosen; None: the current one.
        """
        if epoch is None:
            epoch = self.epoch
        return HEADER.pack(verb, flags, request, self.timestamps.now_us(), epoch) + body

    def send(self, node: NodeId, lane: int, verb: int, body: bytes, request: int = 0) -> bool:
        """Send a message to another member; return False if it was dropped."""
        link = self.links.get(node)
        return link is not None and link.send(lane, self.message(verb, body, request))

    def reply(self, link: Link, verb: int, request: int, body: bytes = b"", lane: int = DATA) -> None:
        flags = self.congestion.reply_flags
        link.send(lane, HEADER.pack(verb, flags, request, self.timestamps.now_us(), self.epoch) + body)

    def fail(self, link: Link, verb: int, request: int, body: bytes, lane: int = DATA) -> None:
        """Reply with an error."""
        flags = self.congestion.reply_flags | FAILED
        link.send(lane, HEADER.pack(verb, flags, request, self.timestamps.now_us(), self.epoch) + body)

    def later(self, callback: Callable[[], None]) -> None:
        """Run a callback after this loop pass, so that it doesn't run inside the caller."""
        self._scheduler.soon(callback)

    def when_caught_up(self, epoch: int, callback: Callable[[], None]) -> None:
        """Run a callback once this node has applied more of the metadata log, or after a short wait.

        Args:
            epoch: of the request that a peer refused because this node was behind.
        """
        if self._view_epoch > epoch:
            # It caught up while the refusal was on its way.
            self._scheduler.soon(callback)
            return
        self._behind_count += 1
        number = self._behind_count
        self._behind[number] = callback
        wait_ms = self.round_trips.timeout_ms(limits.BEHIND_MS_MAX, 2)
        self._scheduler.after(wait_ms, lambda: self._caught_up(number))

    def caught_up(self, epoch: int) -> None:
        """Wake the waiting callbacks: this node has applied a log entry that changed the view."""
        self._view_epoch = epoch
        for number in list(self._behind):
            self._scheduler.soon(partial(self._caught_up, number))

    def _caught_up(self, number: int) -> None:
        callback = self._behind.pop(number, None)
        if callback is not None:
            callback()

    def packed_address(self, node: NodeId) -> bytes:
        """The node's address in 4 or 16 bytes, as the reasons of a failure name it."""
        address = self.addresses.get(node, "0.0.0.0")
        return ip_address(address).packed

    # Operations

    def check_room(self) -> None:
        """Check that another request may start.

        Raises:
            Overloaded: too many operations are in flight.
        """
        if self.in_flight > limits.PEER_REQUESTS_MAX:
            raise Overloaded("too many requests wait for other nodes")

    def begin(self, kind: RequestClass, operation: Operation, is_patient: bool = False) -> int:
        """Register an operation and start its timeout; return its request number, which is never 0.

        Args:
            is_patient: its ticks and its timeout may come ``PATIENT_TICK_MS`` late, so the node wakes less often.
        """
        table = self._tables[kind]
        number = self._number = (self._number + STEP) & MASK
        number |= kind
        # 0 stands in messages that ask for no reply, and in operations that wait for none.
        while number in table or not number:
            number = (number + STEP) & MASK
        operation.started_ms = now_ms = self._clock.monotonic_ns() // 1_000_000
        if self.witness is not None and self.witness.follows:
            operation = Witnessed(self, operation, self.witness)
        table[number] = operation
        if not is_patient:
            self._impatient_ms = now_ms
        if self._timer is None or (self._is_dozing and not is_patient):
            self._set_timer(is_patient)
        return number

    def _set_timer(self, is_patient: bool) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._is_dozing = is_patient
        delay_ms = limits.PATIENT_TICK_MS if self._is_dozing else limits.REQUEST_TICK_MS
        self._timer = self._scheduler.after(delay_ms, self._on_tick)

    def end(self, request: int) -> None:
        """Unregister an operation."""
        self._tables[request & (STEP - 1)].pop(request, None)

    def on_reply(self, node: NodeId, request: int, flags: int, body: bytes) -> None:
        """Pass a reply to its operation; drop it if the operation has ended."""
        table = self._tables[request & (STEP - 1)]
        operation = table.get(request)
        if operation is not None and operation.on_reply(node, flags, body):
            table.pop(request, None)

    def lost(self, node: NodeId, lane: int | None = None) -> None:
        """Tell the operations that a node won't reply.

        Args:
            lane: only operations on this lane; None: all.
        """
        if node in self.saturated and lane in (None, DATA):
            self.saturated[node].reset()
        for kind in RequestClass:
            if lane is not None and lane != (BULK if kind in ON_BULK else DATA):
                continue
            table = self._tables[kind]
            for request, operation in list(table.items()):
                if operation.on_lost(node):
                    table.pop(request, None)

    def stop(self) -> None:
        """Time out every operation at a clean shutdown, so that unacknowledged writes leave hints."""
        for table in self._tables:
            operations = list(table.values())
            table.clear()
            for operation in operations:
                operation.on_expired()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_tick(self) -> None:
        now_ms, self._is_dozing = self.now_ms(), False
        try:
            for kind in TIMEOUTS_MS:
                table = self._tables[kind]
                if not table:
                    continue
                self._expire(table, now_ms - self.timeout_ms(kind))
                if kind in WATCHED:
                    for operation in list(table.values()):
                        if not operation.on_tick(now_ms - operation.started_ms):
                            break
        finally:
            # An exception in one operation must not stop the timeouts of the others.
            self._timer = None
            oldest_ms = [next(iter(table.values())).started_ms for table in self._tables if table]
            if oldest_ms:
                self._set_timer(min(oldest_ms) > self._impatient_ms)

    def _expire(self, table: dict[int, Operation], horizon_ms: int) -> None:
        """Time out the operations that started before the horizon, oldest first."""
        if next(iter(table.values())).started_ms > horizon_ms:
            return
        for request, operation in list(table.items()):
            if operation.started_ms > horizon_ms:
                return
            # One that expired may have ended others.
            if table.pop(request, None) is not None:
                self.expired += 1
                operation.on_expired()


@contextmanager
def witnessing(peers: Peers, witness: Witness | None) -> Iterator[None]:
    """Attribute the operations that start in this block to the witness's request."""
    before, peers.witness = peers.witness, witness
    try:
        yield
    finally:
        peers.witness = before


class Witnessed:
    """An operation of a traced request. Implements ``Operation``."""

    __slots__ = ("_following", "_operation", "_peers", "_witness", "started_ms")

    def __init__(self, peers: Peers, operation: Operation, witness: Witness) -> None:
        self.started_ms = operation.started_ms
        self._peers = peers
        self._operation = operation
        self._witness = witness
        self._following = None if witness.is_shared else witness

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        self._witness.heard(node, self._peers.verb, bool(flags & FAILED))
        with witnessing(self._peers, self._following):
            return self._operation.on_reply(node, flags, body)

    def on_expired(self) -> None:
        self._operation.on_expired()

    def on_lost(self, node: NodeId) -> bool:
        with witnessing(self._peers, self._following):
            return self._operation.on_lost(node)

    def on_tick(self, waited_ms: int) -> bool:
        with witnessing(self._peers, self._following):
            return self._operation.on_tick(waited_ms)
