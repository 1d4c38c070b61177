"""The load of one process: its connections, and the loop that keeps them busy.

Each connection has one *slot* for each stream. A slot is free, or holds one request: its due time, its kind and its row
number. At full speed a free slot is refilled at once, and the new request is due when the previous response arrived. At
a fixed rate the process's n-th request is due n / rate after the start of the phase. It waits while all slots are
taken, and the wait counts as latency.

A response other than a result is an error, counted by name. The exception is UNPREPARED: the generator prepares the
statement again on the same stream and resends the request, with its due time unchanged. When a connection breaks, its
requests count as ``ConnectionLost`` and the other connections continue. A phase ends with its last response, or after
``timeout_s`` without any. Outstanding requests then count as ``NoAnswer``, and due but unsent ones as ``NotSent``.

With ``follow_leaders`` or ``follow_tokens`` the number of requests in flight is the same, but a new request goes to a
connection to its node instead of the one that became free. It queues there if no slot is free.
"""

from __future__ import annotations

import math
import select
import ssl
import sys
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from ourodb.cli.bench.histogram import Histogram
from ourodb.cli.bench.options import BenchError, Options
from ourodb.cli.bench.partitions import Scans, batch_body
from ourodb.cli.bench.workload import BATCH, INSERT, KIND_NAMES, PAGE, READ, SLICE, Operation, Source
from ourodb.cli.bench.workloads import statements_of, workload_of
from ourodb.client.connection import RECEIVE_BYTES, Client
from ourodb.client.routing import WITH_HINTS, Tablet, TokenMap, host_id_of, ring_of
from ourodb.cql.wire import codes
from ourodb.cql.wire.client_messages import (
    ExecuteTemplate,
    Prepared,
    Rows,
    decode_response,
    encode_parameters,
    encode_prepare,
)
from ourodb.cql.wire.codes import EXECUTE, FLAG_CUSTOM_PAYLOAD, PREPARE, QUERY, RESULT
from ourodb.cql.wire.frames import HEADER_BYTES, pack_header
from ourodb.cql.wire.primitives import write_short_bytes
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import RequestError, Unprepared

SECOND_NS: Final = 1_000_000_000
_PRECISE_WAIT_NS: Final = 5_000_000
"""Shorter waits use ``select``, because epoll's timeout has only millisecond resolution."""
EXAMPLES_MAX: Final = 5
"""Wrong responses that a process describes each second."""
_PREPARING: Final = -1
"""Kind of a slot whose statement is being prepared again."""
_UNRECORDED_MAX: Final = 2_000
"""Latencies that wait in lists. They enter the histograms together, since many responses have the same."""
_KEY: Final = slice(4, 12)
"""Every table's partition key is the first value, a bigint."""
_HEAP_BLOCK_BYTES: Final = 16 << 20
"""Once a block of this size was freed, glibc reuses smaller ones instead of mapping each anew (mallopt(3),
M_MMAP_THRESHOLD). Page faults would be most of what a page of a scan costs."""

WOULD_BLOCK: Final = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)

clock = time.monotonic_ns
"""Shared by all processes of a machine, so the parent can give them one start time."""

Encoder = Callable[[int, bytes], bytes]
"""Makes an envelope of a stream and an operation's bytes."""


class Phase(NamedTuple):
    """A phase that the parent tells a process to run.

    Attributes:
        start_ns: by ``clock``.
        duration_ns: 0: until ``operations`` are done, or the source is empty.
        operations: this process's share; 0: until the duration is over.
        rate: this process's operations a second; 0: full speed.
    """

    name: str
    start_ns: int
    duration_ns: int = 0
    operations: int = 0
    rate: float = 0.0


@dataclass(kw_only=True)
class Counts:
    """What the responses of some processes during some time add up to.

    Attributes:
        latencies: by kind of operation.
        errors: by name.
        missing: rows that reads didn't find.
        verified: responses that were checked.
        examples: descriptions of some wrong responses.
        scanned: rows in the pages of scans.
        retries: transactions that were repeated after a conflict.
        in_doubt: by kind, the failed transactions that may have committed.
    """

    latencies: defaultdict[int, Histogram] = field(default_factory=lambda: defaultdict(Histogram))
    errors: Counter[str] = field(default_factory=Counter)
    missing: int = 0
    verified: int = 0
    examples: list[str] = field(default_factory=list)
    scanned: int = 0
    retries: int = 0
    in_doubt: Counter[int] = field(default_factory=Counter)

    @property
    def operations(self) -> int:
        return sum(histogram.total for histogram in self.latencies.values())

    def merge(self, other: Counts) -> None:
        for kind, histogram in other.latencies.items():
            self.latencies[kind].add(histogram)
        self.errors.update(other.errors)
        self.missing += other.missing
        self.verified += other.verified
        self.examples += other.examples[: EXAMPLES_MAX - len(self.examples)]
        self.scanned += other.scanned
        self.retries += other.retries
        self.in_doubt.update(other.in_doubt)


@dataclass
class Interval(Counts):
    """One process's counts for one second of a phase, from 0. Responses after the end count in the last second."""

    second: int


def connect(options: Options, address: tuple[str, int], startup: Mapping[str, str] | None = None) -> Client:
    """Connect as a run's options say. Raises ClientError."""
    version, compression, login = options.protocol, options.wire_compression, (options.user, options.password)
    return Client(
        address, version, compression, login, options.timeout_s, "OuroDB bench", startup, trust=options.trust
    )


class Channel:
    """One connection under load."""

    __slots__ = (
        "client", "due", "encoders", "fileno", "free", "host_id", "kinds", "lost", "operations", "prepared", "send",
        "socket", "unsent", "waiting", "wire",
    )  # fmt: skip

    def __init__(self, client: Client, options: Options) -> None:
        self.client = client
        self.socket = client.socket
        self.wire = client.wire
        self.fileno = client.socket.fileno()
        self.prepared = statements_of(options).by_kind
        self.encoders: list[Encoder] = [
            _encoder(kind, client.prepare(self.prepared[kind]), options)
            if kind in self.prepared
            else partial(_envelope, options.protocol, QUERY, b"")
            for kind in range(len(KIND_NAMES))
        ]
        """By kind of operation."""
        compressed = options.protocol < 5 and options.wire_compression != ""
        self.send: Callable[[bytes], None] = self._send_compressed if compressed else self.wire.send_envelope
        slots = options.streams
        self.free = list(range(slots - 1, -1, -1))
        self.due = [0] * slots
        self.kinds = [0] * slots
        self.operations: list[Operation] = [(INSERT, 0, b"")] * slots
        self.unsent = b""
        self.lost = False
        self.host_id = host_id_of(client) if options.is_routed else b""
        self.waiting: deque[tuple[Operation, int]] = deque()

    def put_waiting(self) -> None:
        """Send queued operations while slots are free."""
        count = min(len(self.waiting), len(self.free))
        if count:
            taken = [self.waiting.popleft() for _ in range(count)]
            self.put([operation for operation, _ in taken], [due for _, due in taken])

    def put(self, operations: list[Operation], due_ns: list[int]) -> None:
        """Send operations. Enough slots must be free."""
        free, due, kinds, held = self.free, self.due, self.kinds, self.operations
        send, encoders = self.send, self.encoders
        for operation, due_at in zip(operations, due_ns, strict=False):
            slot = free.pop()
            due[slot] = due_at
            kind, _, values = held[slot] = operation
            kinds[slot] = kind
            send(encoders[kind](slot, values))

    def _send_compressed(self, envelope: bytes) -> None:
        """Send an envelope's body through ``wire.send``, for protocols that compress each body separately."""
        self.wire.send(int.from_bytes(envelope[2:4], "big"), envelope[4], envelope[HEADER_BYTES:])

    def receive(self) -> bytes:
        """Return the bytes that have arrived. Raises OSError as a socket does."""
        connection = self.socket
        data = connection.recv(RECEIVE_BYTES)
        if isinstance(connection, ssl.SSLSocket):
            # epoll doesn't report bytes that TLS has decrypted and buffered.
            while connection.pending():
                data += connection.recv(RECEIVE_BYTES)
        return data

    def flush(self) -> bool:
        """Write the buffered output, and return whether all of it went. Raises OSError if the connection is lost."""
        data = self.wire.take_outgoing()
        if self.unsent:
            data = self.unsent + data
        if not data:
            return True
        try:
            sent = self.socket.send(data)
        except WOULD_BLOCK:
            sent = 0
        self.unsent = data[sent:] if sent < len(data) else b""
        return not self.unsent


class Router:
    """Deals each operation to a connection to the node that has its row."""

    def __init__(self, channels: Iterable[Channel], tablets: Iterable[Tablet] = ()) -> None:
        self.tokens = TokenMap(tablets)
        self._by_host: dict[bytes, deque[Channel]] = {}
        for channel in channels:
            self._by_host.setdefault(channel.host_id, deque()).append(channel)

    def channel_for(self, operation: Operation, default: Channel) -> Channel:
        host_id = self.tokens.host_id(operation[2][_KEY]) if self.tokens.tablets else b""
        if host_id == default.host_id or not (channels := self._by_host.get(host_id)):
            return default
        channels.rotate(1)
        return channels[0]

    def lose(self, channel: Channel) -> None:
        """Drop a lost connection, and forget which ranges its node led: its other connections will fail too."""
        self._by_host[channel.host_id].remove(channel)
        self.tokens.forget(channel.host_id)


def _encoder(kind: int, prepared: Prepared, options: Options) -> Encoder:
    """Return the encoder of a kind of operation. Without markers, an operation brings all parameters of its EXECUTE."""
    if kind == BATCH:
        return _batch_encoder(prepared, options)
    version, ids = options.protocol, (prepared.statement_id, prepared.result_metadata_id)
    if not prepared.markers:
        head = b"".join(map(write_short_bytes, ids if version >= 5 else ids[:1]))
        return partial(_envelope, version, EXECUTE, head)
    parameters = QueryParameters(options.consistency_code, True, [])
    return ExecuteTemplate(version, *ids, len(prepared.markers), parameters).envelope


def _batch_encoder(prepared: Prepared, options: Options) -> Encoder:
    """Return the encoder of BATCHes that repeat a statement."""
    statement = b"\x01" + write_short_bytes(prepared.statement_id) + len(prepared.markers).to_bytes(2, "big")
    parameters = encode_parameters(options.protocol, QueryParameters(options.consistency_code, False, []))
    return lambda stream, values: _envelope(
        options.protocol, codes.BATCH, b"", stream, batch_body(statement, parameters, values)
    )


def _envelope(version: int, opcode: int, head: bytes, stream: int, rest: bytes) -> bytes:
    return pack_header(version, 0, stream, opcode, len(head) + len(rest)) + head + rest


class Generator:
    """The load of one process.

    Attributes:
        stopped: no new request is made; set from outside through the ``interrupt`` descriptor.
        failure: why the last phase ended early, or "".
    """

    def __init__(
        self, options: Options, process: int, report: Callable[[Interval], None], interrupt: int = -1
    ) -> None:
        """Connect, and prepare the statements.

        Args:
            report: called once a second in each phase, and at its end.
            interrupt: a descriptor that becomes readable when the run must stop; -1: none.

        Raises:
            ClientError, RequestError: connecting or preparing failed.
        """
        bytes(_HEAP_BLOCK_BYTES)
        self.workload = workload_of(options, process)
        self.stopped = False
        self.failure = ""
        self._options = options
        self._report = report
        self._interrupt = interrupt
        self._timeout_ns = int(options.timeout_s * SECOND_NS)
        self._channels: list[Channel] = []
        self._poll = select.epoll()
        self._by_fileno: dict[int, Channel] = {}
        ring = []
        for index in range(options.connections):
            # The processes start at different hosts.
            address = options.hosts[(index + process) % len(options.hosts)]
            client = connect(options, address, WITH_HINTS if options.follow_leaders else None)
            channel = Channel(client, options)
            if options.follow_tokens and not index:
                ring = ring_of(client)
            client.socket.setblocking(False)
            self._channels.append(channel)
            self._by_fileno[channel.fileno] = channel
            self._poll.register(channel.fileno, select.EPOLLIN)
        if interrupt >= 0:
            self._poll.register(interrupt, select.EPOLLIN)
        self._router = Router(self._channels, ring) if options.is_routed else None
        self._latencies: list[list[int]] = [[] for _ in KIND_NAMES]
        self._unrecorded = 0
        opened = (PAGE, READ, SLICE) if options.verify else (PAGE,)
        self._plain_bytes_min = [
            sys.maxsize if kind in opened else self.workload.answer_bytes_min(kind)
            for kind in range(len(KIND_NAMES))
        ] + [sys.maxsize]
        """By a slot's kind, ``_PREPARING`` last: a result of at least this size is counted without a look into it."""
        self._begin(Phase("", clock()), self.workload.draw)

    def close(self) -> None:
        self._poll.close()
        for channel in self._channels:
            channel.client.close()

    def run(self, phase: Phase, source: Source) -> None:
        """Run a phase. If it ends early, ``failure`` says why."""
        self._begin(phase, source)
        self._wait_for_start()
        end_ns = phase.start_ns + phase.duration_ns if phase.duration_ns else 1 << 63
        next_report = phase.start_ns + SECOND_NS
        self._last_answer = clock()
        if not phase.rate:
            for channel in self._channels:
                if not channel.lost:
                    self._fill(channel, self._last_answer)
        while True:
            now = clock()
            wake = next_report
            if now >= end_ns or self.stopped:
                self._exhausted = True
            if phase.rate:
                wake = min(wake, self._send_due(min(now, end_ns - 1), end_ns))
            if self._exhausted and not self._in_flight and (self.stopped or not self._backlog):
                break
            if all(channel.lost for channel in self._channels):
                self.failure = "all connections are lost"
                break
            if self._in_flight == 0:
                self._last_answer = now
            elif now - self._last_answer > self._timeout_ns:
                self.failure = f"nothing was answered for {self._options.timeout_s:g} s"
                break
            if now >= next_report:
                self._send_report()
                next_report += SECOND_NS
            self._receive(min(wake, end_ns if end_ns > now else wake) - now)
        self._count_open()
        self._send_report()

    # The phase

    def _begin(self, phase: Phase, source: Source) -> None:
        self._phase = phase
        self._source = source
        self._left = phase.operations or 1 << 62
        self._issued = 0
        self._backlog = 0
        self._in_flight = 0
        self._exhausted = False
        self._interval = Interval(0)
        self._last_answer = phase.start_ns
        self.failure = ""

    def _wait_for_start(self) -> None:
        while (left := self._phase.start_ns - clock()) > 0:
            time.sleep(left / SECOND_NS)

    def _record(self) -> None:
        for kind, latencies in enumerate(self._latencies):
            if latencies:
                histogram = self._interval.latencies[kind]
                for latency, count in Counter(latencies).items():
                    histogram.record(latency, count)
                latencies.clear()
        self._unrecorded = 0

    def _send_report(self) -> None:
        self._record()
        self._report(self._interval)
        self._interval = Interval(self._interval.second + 1)

    def _count_open(self) -> None:
        """Count as errors the unanswered requests, and those that were due but never sent."""
        self._interval.errors["NoAnswer"] += self._in_flight
        if not self.stopped:
            self._interval.errors["NotSent"] += self._backlog
        self._interval.errors += Counter()  # leaves out those that are 0

    @property
    def _slots(self) -> int:
        """The most requests that may be in flight."""
        return self._options.streams * sum(not channel.lost for channel in self._channels)

    # Requests

    def _fill(self, channel: Channel, now: int) -> None:
        """Fill every free slot with a request. Used at full speed."""
        if not self._exhausted:
            count = min(
                len(channel.free) if self._router is None else self._slots - self._in_flight, self._left
            )
            operations = self._source(count)
            if len(operations) < count or count == self._left:
                self._exhausted = True
            self._left -= len(operations)
            self._in_flight += len(operations)
            self._put(channel, operations, [now] * len(operations))
        elif self._router is not None:
            channel.put_waiting()
        self._flush(channel)

    def _put(self, channel: Channel, operations: list[Operation], due_ns: list[int]) -> None:
        """Send operations over this connection, or over those to their nodes."""
        router = self._router
        if router is None:
            channel.put(operations, due_ns)
            return
        others = {}
        for operation, due in zip(operations, due_ns, strict=True):
            routed = router.channel_for(operation, channel)
            routed.waiting.append((operation, due))
            if routed is not channel:
                others[routed.fileno] = routed
        channel.put_waiting()
        for routed in others.values():
            routed.put_waiting()
            self._flush(routed)

    def _send_due(self, now: int, end_ns: int) -> int:
        """Send the due requests while slots are free, and return when the next one is due."""
        phase = self._phase
        interval_ns = SECOND_NS / phase.rate
        due = int((now - phase.start_ns) / interval_ns) + 1
        if phase.operations:
            due = min(due, phase.operations)
        if self.stopped:
            due = self._issued
        channels = [channel for channel in self._channels if channel.free and not channel.lost]
        # A different connection goes first each time.
        first = self._issued % len(channels) if channels else 0
        for index in range(len(channels)):
            waiting = due - self._issued
            if not waiting:
                break
            channel = channels[(first + index) % len(channels)]
            count = min(math.ceil(waiting / (len(channels) - index)), len(channel.free))
            operations = self._source(count)
            start = self._issued
            self._issued += count
            self._in_flight += count
            moments = [phase.start_ns + int(number * interval_ns) for number in range(start, start + count)]
            self._put(channel, operations, moments)
            self._flush(channel)
        self._backlog = due - self._issued
        if phase.operations and due == phase.operations:
            self._exhausted = True
        next_due = phase.start_ns + math.ceil(due * interval_ns)
        return 1 << 63 if self._exhausted or next_due >= end_ns else next_due

    def _flush(self, channel: Channel) -> None:
        try:
            had_unsent = bool(channel.unsent)
            all_sent = channel.flush()
            if all_sent == had_unsent:
                events = select.EPOLLIN if all_sent else select.EPOLLIN | select.EPOLLOUT
                self._poll.modify(channel.fileno, events)
        except OSError:
            self._lose(channel)

    def _lose(self, channel: Channel) -> None:
        if channel.lost:
            return
        channel.lost = True
        self._poll.unregister(channel.fileno)
        open_count = self._options.streams - len(channel.free) + len(channel.waiting)
        channel.waiting.clear()
        if self._router is not None:
            self._router.lose(channel)
        self._in_flight -= open_count
        self._interval.errors["ConnectionLost"] += open_count
        channel.client.close()

    # Answers

    def _receive(self, wait_ns: int) -> None:
        """Wait up to ``wait_ns`` for responses, and handle them."""
        wait_ns = max(wait_ns, 0)
        if 0 < wait_ns < _PRECISE_WAIT_NS:
            select.select((self._poll,), (), (), wait_ns / SECOND_NS)
            wait_ns = 0
        for fileno, events in self._poll.poll(wait_ns / SECOND_NS):
            channel = self._by_fileno.get(fileno)
            if channel is None:
                self.stopped = True
                self._poll.unregister(self._interrupt)
                continue
            if events & ~select.EPOLLOUT:
                try:
                    data = channel.receive()
                except WOULD_BLOCK:
                    continue
                except OSError:
                    data = b""
                now = clock()
                if data:
                    self._take(channel, data, now)
                if not data or channel.wire.error is not None:
                    self._lose(channel)
                    continue
                if not self._phase.rate:
                    self._fill(channel, now)
                    continue
                channel.put_waiting()
            self._flush(channel)

    def _take(self, channel: Channel, data: bytes, now: int) -> None:
        """Count the answers in ``data`` and free their slots."""
        latencies, plain_bytes_min = self._latencies, self._plain_bytes_min
        kinds, due, free = channel.kinds, channel.due, channel.free
        free_before = len(free)
        for stream, opcode, flags, body, _ in channel.wire.receive(data):
            kind = kinds[stream]
            if opcode == RESULT and not flags and len(body) >= plain_bytes_min[kind]:
                latencies[kind].append(now - due[stream])
            elif opcode == RESULT and kind != _PREPARING:
                latencies[kind].append(now - due[stream])
                self._take_result(channel, stream, flags, body)
            elif not self._take_other(channel, stream, opcode, flags, body):
                continue
            free.append(stream)
        done = len(free) - free_before
        self._in_flight -= done
        self._last_answer = now
        self._unrecorded += done
        if self._unrecorded > _UNRECORDED_MAX:
            self._record()

    def _take_result(self, channel: Channel, slot: int, flags: int, body: bytes) -> None:
        """Look into a result that has flags, is too short, is a page, or has to be verified."""
        kind, key, _ = channel.operations[slot]
        if flags == FLAG_CUSTOM_PAYLOAD and self._router is not None:
            flags, body = 0, self._router.tokens.learn(flags, body)
        if kind == PAGE:
            assert isinstance(self.workload, Scans)
            rows, missing = self.workload.turn_page(key, flags, body)
            self._interval.scanned += rows
            self._interval.missing += missing
        elif self._options.verify and kind in (READ, SLICE):
            self._verify(channel, slot, flags, body)
        elif len(body) < self._plain_bytes_min[kind]:
            self._interval.missing += 1

    def _take_other(self, channel: Channel, slot: int, opcode: int, flags: int, body: bytes) -> bool:
        """Handle an error or the response to PREPARE. Return whether the slot's request is finished."""
        version = channel.wire.version
        message = decode_response(version, opcode, flags, body).message
        kind, _, values = channel.operations[slot]
        if isinstance(message, Prepared):
            channel.kinds[slot] = kind
            channel.encoders[kind] = _encoder(kind, message, self._options)
            channel.send(channel.encoders[kind](slot, values))
            return False
        if isinstance(message, Unprepared) and channel.kinds[slot] != _PREPARING:
            channel.kinds[slot] = _PREPARING
            channel.wire.send(slot, PREPARE, encode_prepare(version, channel.prepared[kind]))
            return False
        name = type(message).__name__ if isinstance(message, RequestError) else f"Opcode{opcode:02X}"
        self._interval.errors[name] += 1
        return True

    def _verify(self, channel: Channel, slot: int, flags: int, body: bytes) -> None:
        message = decode_response(channel.wire.version, RESULT, flags, body).message
        if not isinstance(message, Rows):
            raise BenchError("the server answered a SELECT with a result that isn't rows")
        kind, key, _ = channel.operations[slot]
        missing, wrong = self.workload.judge(kind, key, message.rows)
        self._interval.verified += 1
        self._interval.missing += missing
        for name, count in (("MissingRow", missing), ("WrongRow", wrong)):
            if count:
                self._interval.errors[name] += count
                if len(self._interval.examples) < EXAMPLES_MAX:
                    self._interval.examples.append(f"{name}: {self.workload.found_rows(key, message.rows)}")
