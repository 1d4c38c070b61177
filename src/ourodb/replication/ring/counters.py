"""Counters: one replica leads each increment and adds it to its own shard.

An increment isn't idempotent, so no node retries one. The coordinator sends it once to a leader: the nearest live
replica, or itself if it is a replica. The leader reads its shard, adds, writes and fsyncs in one step. Only then does
it send the shard's new value, which is safe to merge many times, to the other replicas. It replies when the consistency
level is met. If the reply is lost, or the leader doesn't know whether the increment reached its disk, the client gets a
timeout. Drivers retry on OVERLOADED, so the client gets that only if certainly nothing was added.

A replica leads the increments of a bundle (``query.session.bundles``) itself, and sends their shards in one message.

A node leads only partitions of which it is a complete replica: reads must find its shard, and it must know the last
value that it gave that shard. So a node that gains ranges starts new shards: if it led these ranges earlier, other
replicas may have newer values of its old shards than the node that it streams from.

Source: ``storage.records.counter``; Cassandra's ``CounterMutation``, CASSANDRA-6504.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import msgspec
import structlog

from ourodb.base import limits
from ourodb.base.ports import DATA, MICROS, Link, NodeId
from ourodb.cluster.peer.messages import FAILED, Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import (
    UNDONE,
    OuroError,
    Outdated,
    Overloaded,
    RequestError,
    Unavailable,
    WriteFailure,
    WriteTimeout,
)
from ourodb.replication.messages import (
    CoordinatorBehind,
    LeaderAlone,
    Reason,
    client_code,
    decode_failure,
    encode_failure,
)
from ourodb.replication.peers import RequestClass
from ourodb.replication.replica.replica import Handler, Replica
from ourodb.replication.replica.writes import OnWritten, as_request_error, attempt, log_if_bug
from ourodb.replication.ring.shards import Shards
from ourodb.replication.ring.write import WriteContext, WriteGroup, WriteOperation
from ourodb.replication.routes import Route
from ourodb.storage.read.row import Wait
from ourodb.storage.records.mutation import CounterDelta, Mutation
from ourodb.storage.rows import Rows

log = structlog.get_logger()


_TIMED_OUT = struct.Struct(">HI")
"""The reply of a leader that timed out: ``u16 reason | u32 acknowledgements``."""


class _Delta(msgspec.Struct, array_like=True):
    incarnation: int
    clustering: tuple[bytes, ...] | None
    column: int
    delta: int


class _Increments(msgspec.Struct, array_like=True):
    """COUNTER: increments of one partition.

    Attributes:
        timestamp: microseconds, of the cells.
    """

    level: int
    timestamp: int
    keyspace: str
    position: bytes
    deltas: list[_Delta]


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(_Increments).decode


@dataclass(frozen=True, slots=True)
class _Addition:
    """Increments of one partition of one table, to be carried out as one.

    Attributes:
        timestamp: microseconds, of the cells.
    """

    keyspace: str
    deltas: Sequence[CounterDelta]
    level: int
    timestamp: int

    @property
    def position(self) -> bytes:
        return self.deltas[0].position

    def encode(self) -> bytes:
        deltas = [
            _Delta(delta.keys.table.incarnation, delta.clustering, delta.column.id, delta.delta)
            for delta in self.deltas
        ]
        return _encode(_Increments(self.level, self.timestamp, self.keyspace, self.position, deltas))


class Counters:
    """Counter updates on one node, as coordinator and as leader."""

    def __init__(self, shards: Shards, context: WriteContext, rows: Rows, replica: Replica) -> None:
        self._shards = shards
        self._context = context
        self._routing = context.routing
        self._rows = rows
        self._replica = replica

    def handlers(self) -> dict[int, Handler]:
        """Return the message handlers by verb."""
        return {Verb.COUNTER: self._on_increments}

    def add(
        self,
        deltas: Sequence[tuple[str, CounterDelta]],
        others: Sequence[tuple[str, Mutation]],
        level: int,
        timestamp: int,
        now_s: int,
        done: OnWritten,
    ) -> None:
        """Apply the increments, given as (keyspace, delta), and the deletions of a counter statement or batch.

        Raises:
            Unavailable, InvalidRequest: nothing was done.
        """
        by_partition: dict[tuple[str, int, bytes], list[CounterDelta]] = {}
        for keyspace, delta in deltas:
            key = keyspace, delta.keys.table.incarnation, delta.position
            by_partition.setdefault(key, []).append(delta)
        routes = {key: self._routing.find(key[0], key[2]) for key in by_partition}
        other_routes = [self._routing.find(keyspace, mutation.position) for keyspace, mutation in others]
        needs = [route.write_need(level) for route in other_routes]
        for route in routes.values():
            route.write_need(level)
        unknown = WriteTimeout(level, 0, 1, "COUNTER")
        if all(route.alone for route in (*routes.values(), *other_routes)):

            def step() -> Wait | None:
                outcome = self._shards.add(
                    [delta for _, delta in deltas], [one for _, one in others], timestamp, now_s
                )
                return outcome if isinstance(outcome, Wait) else None

            again = partial(self.add, deltas, others, level, timestamp, now_s, done)
            self._context.writes.run_once(step, done, unknown, again)
            return
        self._context.peers.check_room()
        if self._context.peers.saturated:
            for route in (*routes.values(), *other_routes):
                route.check_links(level)
        together = WriteGroup(len(by_partition) + len(others), done, unknown, may_repeat=False)
        for (_, mutation), route, need in zip(others, other_routes, needs, strict=True):
            WriteOperation(self._context, mutation, route, need, "COUNTER", together).start(now_s)
        for key, partition in by_partition.items():
            self._add(_Addition(key[0], partition, level, timestamp), routes[key], together)

    def add_together(
        self, signs: dict[int, int], amounts: list[Mutation], route: Route, level: int, done: OnWritten
    ) -> int:
        """Lead the increments of a bundle, up to the first that is wrong or rare. Returns how many those are.

        Unless they are none, ``done`` gets their outcome in a later pass. The others have had no effect.
        """
        if route.range is not None or not route.reads_here or level == Consistency.ANY:
            return 0
        try:
            unknown = WriteTimeout(level, 0, route.write_need(level).required, "COUNTER")
            self._context.peers.check_room()
            if self._context.peers.saturated:
                route.check_links(level)
            written = self._shards.add_each(signs, amounts)
        except Exception as error:
            log_if_bug(error)
            return 0
        if written:
            added = done if route.alone else partial(self._replicate, written, route, level, done)
            self._context.writes.when_synced(added, unknown)
        return len(written)

    def _add(self, addition: _Addition, route: Route, done: OnWritten) -> None:
        if not route.reads_here:
            self._have_led(addition, route, done)
            return

        def led(error: RequestError | None) -> None:
            # This node has done nothing; another one may still have room.
            if isinstance(error, Overloaded) and _leaders(route):
                self._have_led(addition, route, done)
            else:
                done(error)

        self._lead(addition, route, led, lambda: self._add_again(addition, done))

    def _add_again(self, addition: _Addition, done: OnWritten) -> None:
        """Retry an addition that had no effect; raise if it can't be retried."""
        if not all(self._rows.is_current(delta.keys.table) for delta in addition.deltas):
            raise Outdated
        self._add(addition, self._routing.find(addition.keyspace, addition.position), done)

    def _have_led(self, addition: _Addition, route: Route, done: OnWritten) -> None:
        """Send the increments to another replica, which leads them."""
        begun_ms = self._context.peers.now_ms()

        def again() -> None:
            if self._context.peers.now_ms() - begun_ms > limits.COUNTER_TIMEOUT_MS:
                done(Overloaded("this node can't find the counter's current replicas in time"))
            else:
                attempt(lambda: self._add_again(addition, done), done)

        _LeaderRequest(self._context, route, addition.level, done, again).start(addition.encode())

    def _lead(self, addition: _Addition, route: Route, done: OnWritten, again: Callable[[], None]) -> None:
        """Add locally, then replicate. ``done`` gets Overloaded if this node refused and wrote nothing.

        Args:
            again: restarts the addition after a wait; may raise.
        """
        level = addition.level
        unknown = WriteTimeout(level, 0, route.write_need(level).required, "COUNTER")
        now_s = self._context.clock.wall_us() // MICROS
        written: list[Mutation] = []

        def step() -> Wait | None:
            outcome = self._shards.add(addition.deltas, (), addition.timestamp, now_s)
            if isinstance(outcome, Wait):
                return outcome
            written.extend(outcome)
            return None

        added = partial(self._replicate, written, route, level, done)
        self._context.writes.run_once(step, added, unknown, again)

    def _replicate(
        self, written: list[Mutation], route: Route, level: int, done: OnWritten, error: RequestError | None
    ) -> None:
        """Send shards to the present replicas of their partitions, once they are on this node's disk.

        Args:
            error: why they aren't.
        """
        if error is not None:
            done(error)
            return
        # They have been added here, at least.
        unknown = WriteTimeout(level, 1, route.write_need(level).required, "COUNTER")
        try:
            parts = self._routing.of(route.keyspace.name).divide([each.position for each in written])
            needs = [now.write_need(level) for now in parts]
        except RequestError:
            done(unknown)
            return
        together = WriteGroup(
            len(parts), lambda error: done(unknown if isinstance(error, UNDONE) else error), unknown
        )
        for (now, places), need in zip(parts.items(), needs, strict=True):
            first, *others = [written[at] for at in places]
            WriteOperation(self._context, first, now, need, "COUNTER", together).start_written(others)

    def _on_increments(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        peers = self._context.peers

        def done(error: Exception | None) -> None:
            if error is None:
                peers.reply(link, Verb.COUNTER, request)
            elif isinstance(error, WriteTimeout):
                peers.fail(link, Verb.COUNTER, request, _TIMED_OUT.pack(Reason.TIMEOUT, error.received))
            else:
                peers.fail(link, Verb.COUNTER, request, encode_failure(error))

        again = lambda: self._on_increments(link, node, request, epoch, body)  # noqa: E731
        increments = _decode(body)
        deltas = []
        for one in increments.deltas:
            if not self._replica.knows(one.incarnation, epoch, again, done, increments.position):
                return
            keys = self._rows.known(one.incarnation).keys
            column = keys.table.by_id.get(one.column)
            if column is None:
                done(OuroError(f"no column {one.column}"))
                return
            deltas.append(CounterDelta(keys, increments.position, one.clustering, column, one.delta))
        addition = _Addition(increments.keyspace, deltas, increments.level, increments.timestamp)
        try:
            route = self._routing.find(increments.keyspace, increments.position)
            if route.reads_here:
                if peers.saturated:
                    route.check_links(increments.level)
                self._lead(addition, route, done, again)
            elif epoch > peers.epoch:
                # The range is moving, and one of the two nodes is behind.
                self._replica.park(epoch, again, done)
            elif epoch < peers.epoch:
                done(CoordinatorBehind("the coordinator has missed that reads go elsewhere"))
            else:
                done(OuroError("the leader of a counter must be one of its replicas"))
        except Unavailable as error:
            done(LeaderAlone(str(error)))
        except OuroError as error:
            done(as_request_error(error))


def _leaders(route: Route) -> list[tuple[NodeId, Link]]:
    """Return the other replicas that have the complete range and so may lead, nearest first."""
    return [remote for remote in route.remote if remote[0] in route.replicas.nodes]


class _LeaderRequest:
    """Sends increments to a leader and waits for its reply.

    The nearest reachable replica leads. The next one is tried only if nothing was added: the link refused the message,
    or the leader was overloaded or reached too few replicas.
    """

    __slots__ = (
        "_again",
        "_body",
        "_context",
        "_done",
        "_epoch",
        "_leader",
        "_level",
        "_replicas",
        "_required",
        "started_ms",
    )

    def __init__(
        self, context: WriteContext, route: Route, level: int, done: OnWritten, again: Callable[[], None]
    ) -> None:
        """
        Args:
            again: restarts the addition once this node has learnt that the range has moved.
        """
        self.started_ms = 0
        self._again = again
        self._context = context
        self._epoch = route.epoch
        self._level = level
        self._done = done
        self._required = route.write_need(level).required
        self._replicas = _leaders(route)
        """The replicas not tried yet."""
        self._leader = self._replicas[0][0]
        self._body = b""

    def start(self, body: bytes) -> None:
        self._body = body
        self._ask(Overloaded("the leader of a counter can't be reached"))

    def _ask(self, failure: RequestError) -> None:
        """Send the increments to the next replica.

        Args:
            failure: the client's error if none is left.
        """
        peers = self._context.peers
        request = peers.begin(RequestClass.COUNTER, self)
        message = peers.message(Verb.COUNTER, self._body, request, epoch=self._epoch)
        while self._replicas:
            self._leader, link = self._replicas.pop(0)
            if link.send(DATA, message):
                return
        peers.end(request)
        peers.later(lambda: self._done(failure))

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        if not flags & FAILED:
            self._done(None)
            return True
        reason, text = decode_failure(body)
        if reason == Reason.TIMEOUT:
            received = _TIMED_OUT.unpack_from(body)[1] if len(body) >= _TIMED_OUT.size else 0
            self._done(WriteTimeout(self._level, received, self._required, "COUNTER"))
            return True
        if reason == Reason.COORDINATOR_BEHIND:
            # It has done nothing.
            self._context.peers.when_caught_up(self._epoch, self._again)
            return True
        if reason == Reason.LEADER_ALONE:
            self._ask(Unavailable(self._level, self._required, 1, text))
            return True
        if reason in (Reason.OVERLOADED, Reason.READ_ONLY):
            self._ask(Overloaded(text))
            return True
        reasons = {self._context.peers.packed_address(node): client_code(reason)}
        log.warning("a counter's leader failed", leader=node, reason=text)
        self._done(WriteFailure(self._level, 0, self._required, reasons, "COUNTER"))
        return True

    def on_expired(self) -> None:
        self._done(self._unknown())

    def _unknown(self) -> WriteTimeout:
        return WriteTimeout(self._level, 0, self._required, "COUNTER")

    def on_lost(self, node: NodeId) -> bool:
        if node != self._leader:
            return False
        self.on_expired()
        return True

    def on_tick(self, waited_ms: int) -> bool:
        return False
