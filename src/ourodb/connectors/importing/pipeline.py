"""Keeps many writes in flight, each to the node that has its row, until the cluster has acknowledged it at QUORUM.

**Order.** On the ring, timestamps order the writes of a key. Leaders assign timestamps themselves, so only one write of
a key is in flight there. The next one waits behind it, and a later one replaces that: each writes the whole row. A
write with an unknown outcome is sent again only once its first try can no longer land.

**Pace.** The window of writes in flight grows while answers come quickly, and is halved when they are late or the
cluster says that it is overloaded. Only the time counts that this process has spent waiting: answers that arrived while
it read its source weren't late.

**Backlog.** The writes of a copy that don't fit the window wait in a backlog, and leave it in the order of their
tokens: a node stores neighbours with less work. The sort is stable, so the writes of a key keep their order.
"""

from __future__ import annotations

import heapq
import itertools
import select
import struct
import time
from collections.abc import Callable
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Address
from ourodb.client.connection import RECEIVE_BYTES, Client, ClientError
from ourodb.client.routing import TokenMap, ring_of
from ourodb.connectors.cluster import REFUSALS, VERSION, Cluster, Refused
from ourodb.cql.types.murmur3 import token
from ourodb.cql.wire import codes
from ourodb.cql.wire.client_messages import decode_response, encode_prepare
from ourodb.cql.wire.frames import pack_header
from ourodb.cql.wire.primitives import write_short_bytes
from ourodb.errors import UNDONE, IsBootstrapping, RequestError, Unauthorized, Unprepared

_SENT_AT_ONCE: Final = 256
_STREAMS: Final = 1 << 15
_PREPARING: Final = 0
"""The stream of PREPAREs. Their answers don't matter: a write says so if its statement isn't prepared."""
_REFUSALS_MAX: Final = 3
"""A node may refuse a write because it doesn't know the table yet."""
_SETTLE_S: Final = limits.IMPORT_SETTLE_MS / 1000
_ABSENT_S_MAX: Final = 60.0


class Statement:
    """Attributes:
    head: of each EXECUTE, up to its values.
    can_repeat: a second try does no harm; an increment would count twice.
    """

    def __init__(self, cluster: Cluster, text: str, markers: int, *, can_repeat: bool = True) -> None:
        flags = codes.QUERY_VALUES | codes.QUERY_TIMESTAMP
        self.text = text
        self.can_repeat = can_repeat
        self.head = write_short_bytes(cluster.prepare(text))
        self.head += struct.pack(">HBH", codes.Consistency.QUORUM, flags, markers)


class Write:
    """Attributes:
    body: the values and the timestamp.
    partition: the serialized partition key.
    key: names the row, for writes that must keep their order.
    refused: learns why the cluster refuses this write for good.
    """

    __slots__ = ("body", "key", "partition", "refusals", "refused", "sent_s", "statement", "tries")

    def __init__(
        self,
        statement: Statement,
        body: bytes,
        partition: bytes,
        key: bytes | None,
        refused: Callable[[Write, str], None],
    ) -> None:
        self.statement = statement
        self.body = body
        self.partition = partition
        self.key = key
        self.refused = refused
        self.sent_s = 0.0
        self.tries = self.refusals = 0


class _Node:
    """Attributes:
    heard_s: when it last answered or began to owe an answer, by the time spent waiting.
    next_try_s: when to connect again.
    """

    def __init__(self, host: Address) -> None:
        self.host = host
        self.client: Client | None = None
        self.pending: dict[int, Write] = {}
        self.prepared: set[Statement] = set()
        self.streams = itertools.cycle(range(_PREPARING + 1, _STREAMS))
        self.heard_s = self.next_try_s = 0.0


class Pipeline:
    """Attributes:
    window: how many writes may be in flight now.
    """

    def __init__(self, cluster: Cluster, *, has_leaders: bool) -> None:
        self.window = limits.IMPORT_WRITES_MAX // 4
        self._cluster = cluster
        self._has_leaders = has_leaders
        members = cluster.members()
        self._nodes = {host: _Node(host) for host in cluster.hosts}
        self._by_id = {node: self._nodes[host] for node, host in members.items()}
        self._any = self._nodes[cluster.hosts[0]]
        is_ring = len(members) > 1 and not has_leaders
        self._tokens = TokenMap(cluster.attempt(ring_of, "read its tokens") if is_ring else ())
        self._behind: dict[bytes, Write | None] = {}
        """The keys in flight, each with the write that waits for it."""
        self._later: list[tuple[float, int, Write]] = []
        self._sorted: list[Write] = []
        self._unsorted: list[Write] = []
        self._backlog_bytes = 0
        self._numbers = itertools.count()
        self._open = self._open_bytes = self._unsent = 0
        self._waited_s = self._cut_s = self._settled_s = 0.0
        self._fastest_s = float("inf")
        self._failing_since_s: float | None = None

    def add(self, write: Write) -> None:
        """Send a write soon; wait while too many are in flight. Raises as ``Cluster.attempt``."""
        self._release(self._backlog)
        self._admit([write])

    def load(self, writes: list[Write]) -> None:
        """As ``add`` for each, but wait only while the backlog is full too."""
        self._unsorted += writes
        self._backlog_bytes += sum([len(write.body) for write in writes])
        self._wait(0)
        self._release(max(self.window - self._open - 1, self._backlog - limits.IMPORT_BACKLOG_WRITES_MAX))
        while self._backlog_bytes > limits.IMPORT_WRITE_BYTES_MAX:
            self._release(_SENT_AT_ONCE)

    @property
    def _backlog(self) -> int:
        return len(self._sorted) + len(self._unsorted)

    def _release(self, count: int) -> None:
        while count > 0 and self._backlog:
            if not self._sorted:
                self._sorted, self._unsorted = (
                    sorted(self._unsorted, key=lambda one: token(one.partition)),
                    [],
                )
            writes = self._sorted[:count]
            del self._sorted[:count]
            count -= len(writes)
            self._backlog_bytes -= sum([len(write.body) for write in writes])
            self._admit(writes)

    def _admit(self, writes: list[Write]) -> None:
        behind, bytes_max = self._behind, limits.IMPORT_WRITE_BYTES_MAX
        for write in writes:
            self._open += 1
            self._open_bytes += len(write.body)
            key = write.key
            if key is None or not self._has_leaders:
                self._route(write)
            elif key not in behind:
                behind[key] = None
                self._route(write)
            else:
                if (replaced := behind[key]) is not None:
                    self._open -= 1
                    self._open_bytes -= len(replaced.body)
                behind[key] = write
            if self._open >= self.window or self._open_bytes >= bytes_max:
                while self._open > self.window * 3 // 4 or self._open_bytes > bytes_max // 2:
                    self._wait()
            elif self._unsent >= _SENT_AT_ONCE:
                self.send()

    def send(self) -> None:
        """Send what is queued, without waiting for answers."""
        self._unsent = 0
        for node in self._nodes.values():
            if node.client is not None and (data := node.client.wire.take_outgoing()):
                try:
                    node.client.socket.sendall(data)
                except OSError as error:
                    self._lose(node, str(error))

    def flush(self) -> None:
        """Wait until each write is acknowledged or refused."""
        self._release(self._backlog)
        while self._open:
            self._wait()
        time.sleep(max(self._settled_s - time.monotonic(), 0))

    def close(self) -> None:
        for node in self._nodes.values():
            if node.client is not None:
                node.client.close()
                node.client = None

    # Sending

    def _route(self, write: Write) -> None:
        node = self._any
        if write.tries > 1:
            # The best node may be cut off from the others, so all get their turn.
            node = list(self._nodes.values())[write.tries % len(self._nodes)]
        elif self._tokens.tablets:
            node = self._by_id.get(self._tokens.host_id(write.partition), node)
        if node.client is None:
            node = self._reachable(node)
        client = node.client
        if client is None:
            self._put_off(write, f"{node.host[0]}:{node.host[1]} can't be reached, nor any other node", 0.5)
            return
        statement = write.statement
        if statement not in node.prepared:
            node.prepared.add(statement)
            client.wire.send(_PREPARING, codes.PREPARE, encode_prepare(VERSION, statement.text))
        if not node.pending:
            node.heard_s = self._waited_s
        stream = next(node.streams)
        while stream in node.pending:
            stream = next(node.streams)
        node.pending[stream] = write
        write.sent_s = self._waited_s
        head = statement.head
        header = pack_header(VERSION, 0, stream, codes.EXECUTE, len(head) + len(write.body))
        client.wire.send_envelope(header + head + write.body)
        self._unsent += 1

    def _reachable(self, wanted: _Node) -> _Node:
        """Return ``wanted`` if it can be reached, else any node that can; it has no client if none can."""
        if self._connect(wanted):
            return wanted
        self._any = next(filter(self._connect, [self._any, *self._nodes.values()]), self._any)
        return self._any

    def _connect(self, node: _Node) -> bool:
        if node.client is None and time.monotonic() >= node.next_try_s:
            began_s = time.monotonic()
            try:
                node.client = self._cluster.open_client(node.host)
            except ClientError:
                # An attempt holds up all writes, so a node that stays silent is tried more rarely.
                node.next_try_s = time.monotonic() + min(
                    0.5 + 12 * (time.monotonic() - began_s), _ABSENT_S_MAX
                )
        return node.client is not None

    # Answers

    def _wait(self, seconds_max: float = 1.0) -> None:
        """Send the queued requests, and take the answers that the nodes give within a moment."""
        while self._later and self._later[0][0] <= time.monotonic():
            self._route(heapq.heappop(self._later)[2])
        self.send()
        owing = {
            node.client.socket.fileno(): node for node in self._nodes.values() if node.client and node.pending
        }
        poll = select.poll()
        for descriptor in owing:
            poll.register(descriptor, select.POLLIN)
        began_s = time.monotonic()
        pause_s = min(self._later[0][0] - began_s, 1.0) if self._later else float(bool(owing))
        ready = poll.poll(min(max(pause_s, 0), seconds_max) * 1000)
        self._waited_s += min(time.monotonic() - began_s, 1.0)
        for descriptor, _ in ready:
            self._receive(owing[descriptor])
        for node in owing.values():
            if node.pending and self._waited_s - node.heard_s > limits.IMPORT_SILENCE_SECONDS_MAX:
                self._lose(node, "it doesn't answer")

    def _receive(self, node: _Node) -> None:
        assert node.client is not None
        try:
            data = node.client.socket.recv(RECEIVE_BYTES)
        except OSError as error:
            return self._lose(node, str(error))
        answers = node.client.wire.receive(data)
        node.heard_s = self._waited_s
        done, took_s = 0, 0.0
        for stream, opcode, flags, body, _ in answers:
            write = node.pending.pop(stream, None)
            if write is None:
                continue
            if opcode == codes.ERROR:
                self._failed(node, write, decode_response(VERSION, opcode, flags, body).message)
                continue
            if flags & codes.FLAG_CUSTOM_PAYLOAD:
                self._tokens.learn(flags, body)
            done += 1
            took_s = self._waited_s - write.sent_s
            self._end(write)
        if done:
            self._failing_since_s = None
            self._pace(done, took_s)
        if not data or node.client.wire.error is not None:
            self._lose(node, "it closed the connection")
        return None

    def _end(self, write: Write) -> None:
        self._open -= 1
        self._open_bytes -= len(write.body)
        if self._has_leaders and write.key is not None and (following := self._behind.pop(write.key)):
            self._behind[write.key] = None
            self._route(following)

    def _pace(self, done: int, took_s: float) -> None:
        if took_s > 0:
            # It creeps up, so that a cluster that has become slower for good doesn't count as busy for ever.
            self._fastest_s = min(self._fastest_s * 1.001, took_s)
        if took_s > self._fastest_s + limits.IMPORT_BUSY_MS / 1000:
            self._slow_down(took_s)
        else:
            self.window = min(self.window + 1 + done // 16, limits.IMPORT_WRITES_MAX)

    def _slow_down(self, took_s: float) -> None:
        """Halve the window, once for all writes that were in flight together."""
        if self._waited_s - took_s >= self._cut_s:
            self._cut_s = self._waited_s
            self.window = max(self.window // 2, limits.IMPORT_WRITES_MIN)

    # Failures

    def _failed(self, node: _Node, write: Write, error: RequestError) -> None:
        if isinstance(error, Unauthorized):
            raise Refused(f"the cluster refuses to write: {error.message}", error)
        if isinstance(error, (Unprepared, *REFUSALS)):
            if write.tries >= _REFUSALS_MAX - 1:
                # This raises if the table is at fault, and not the row.
                self._cluster.prepare(write.statement.text)
            write.refusals += not isinstance(error, Unprepared)
            if write.refusals >= _REFUSALS_MAX:
                write.refused(write, error.message)
                self._end(write)
                return
            node.prepared.discard(write.statement)
            self._put_off(write, error.message, 0.02 * write.tries)
            return
        self._slow_down(self._waited_s - write.sent_s)
        if isinstance(error, (IsBootstrapping, *UNDONE)):
            self._put_off(write, error.message, min(0.05 * 2 ** min(write.tries, 5), 1.0))
        else:
            self._doubt(write, error.message)

    def _lose(self, node: _Node, cause: str) -> None:
        assert node.client is not None
        node.client.close()
        node.client = None
        node.next_try_s = time.monotonic() + 0.2
        node.prepared.clear()
        writes, node.pending = node.pending, {}
        for write in writes.values():
            self._doubt(write, f"the connection to {node.host[0]}:{node.host[1]} is lost: {cause}")

    def _doubt(self, write: Write, cause: str) -> None:
        """The write may have landed, or may yet land."""
        if write.statement.can_repeat:
            self._put_off(write, cause, _SETTLE_S if self._has_leaders else 0.1)
        else:
            # The comparison finds a counter that has missed it.
            self._settled_s = time.monotonic() + limits.COUNTER_TIMEOUT_MS / 1000
            self._end(write)

    def _put_off(self, write: Write, cause: str, pause_s: float) -> None:
        now_s = time.monotonic()
        if self._failing_since_s is None:
            self._failing_since_s = now_s
        elif now_s - self._failing_since_s > 1:
            self._cluster.wait(self._failing_since_s, cause)
        write.tries += 1
        heapq.heappush(self._later, (now_s + pause_s, next(self._numbers), write))
