"""Sends writes and commands to the leader of their range, and follows the leader when it changes.

All requests of one pass of the loop for one range go in one message (``write_messages``). If this node leads the range,
the same items go to its own server, unencoded.

A node that doesn't lead says so, and names the leader if it knows one. The request then goes on alone. A request that a
leader may have begun is never sent again: it would take place twice, the second time after other clients' writes. If
the leader doesn't answer, the client is told that the outcome is unknown, in the form that drivers don't repeat.

A bundle has one try. Where a single write would be sent again, the bundle ends with ``Unavailable``, and its sender
writes each mutation alone. So a split never has to divide a bundle.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence, Sized
from functools import partial
from typing import Any, Final

import msgspec

from ourodb.base import limits
from ourodb.base.ports import DATA, NodeId
from ourodb.cluster.peer.messages import FAILED, Verb
from ourodb.cql.schema.model import Schema
from ourodb.cql.wire import codes
from ourodb.cql.wire.client_messages import decode_response
from ourodb.errors import (
    InvalidRequest,
    Outdated,
    Overloaded,
    ReadFailure,
    RequestError,
    ServerError,
    Unavailable,
)
from ourodb.replication.messages import Aborted, Reason, client_code, decode_failure
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.batches import Batcher
from ourodb.replication.ranges.client.parts import (
    CHANGE_BYTES,
    Parts,
    check_size,
    leaderless,
    split_into_parts,
    unknown,
)
from ourodb.replication.ranges.client.requests import RETRY_MS, RangeClient
from ourodb.replication.ranges.replica.queue import GAVE_WAY
from ourodb.replication.ranges.routes import RangeRoute
from ourodb.replication.ranges.write_messages import (
    Bundle,
    Command,
    Job,
    Restore,
    RowRequest,
    WriteAnswer,
    decode_answer,
    encode,
)
from ourodb.replication.replica.replica import encode_mutations
from ourodb.replication.replica.writes import OnWritten
from ourodb.storage.records.mutation import Mutation

MESSAGE_BYTES: Final = 64 * limits.KIB
"""The most bytes of the items in one message. A larger item travels alone."""

ITEM_BYTES_MAX: Final = limits.PEER_MESSAGE_BYTES_MAX[DATA] - 512 * limits.KIB
"""The most bytes of one item, and of one outcome."""

TOO_LARGE: Final = (
    "The values of the request and the rows that it reads are too large together; send smaller requests"
)

LINK_FULL: Final = "The link to the range's leader is full; nothing was written. Send fewer requests at once"

Serve = Callable[[int, Sequence[object], Sequence[Job | None], Callable[[WriteAnswer], None]], None]
"""Carries out items on this node: (number of the range, items, the job of each, what is called with the answers)."""


class Request:
    """One item on its way to the leader.

    Attributes:
        item: an item of ``write_messages``; a plain write is its mutations.
        positions: the partitions that must be in the range; for a plain write they are found when needed.
        done: called with the ``RequestError``, the ``Outcome`` of a command or a status, or else with None.
        kind: how long one leader is waited for, and how long another one is looked for.
        command: the command that it carries, or is a step of; None if no schema change can alter its meaning.
        job: the compiled command, so that this node's own server need not compile it.
        may_repeat: it does no harm if two leaders carry it out.
        may_restart: it is sent again if the leader has aborted it; for ``GAVE_WAY`` only after its first try.
    """

    __slots__ = (
        "asked_before",
        "command",
        "done",
        "is_redirected",
        "item",
        "job",
        "kind",
        "level",
        "may_repeat",
        "may_restart",
        "positions",
        "route",
        "until_ms",
    )

    def __init__(
        self,
        route: RangeRoute,
        item: object,
        positions: Sequence[bytes],
        level: int,
        kind: RequestClass,
        done: Callable[[Any], None],
    ) -> None:
        self.route = route
        self.item = item
        self.positions = positions
        self.level = level
        self.kind = kind
        self.done = done
        self.command: Command | None = None
        self.job: Job | None = None
        self.may_repeat = False
        self.may_restart = False
        self.asked_before = NodeId(0)
        self.is_redirected = False
        self.until_ms = 0

    def is_outdated(self, schema: Schema) -> bool:
        """Whether its command may mean something else under this schema."""
        return self.command is not None and self.command.is_outdated(schema, self.job)


class RangeWrites(Batcher[Request]):
    """The writes that one node asks of leaders.

    Attributes:
        serve: this node's own server; set by it.
    """

    def __init__(self, client: RangeClient) -> None:
        super().__init__(client)
        self.client = client
        self.serve: Serve

    def admit(
        self, routes: Iterable[RangeRoute], level: int, mutations: Sequence[Mutation] | None = None
    ) -> None:
        """Check that a write to these ranges may begin. Its ``mutations`` tell its timeout; a command has None.

        Raises:
            Unavailable, InvalidRequest, Overloaded: it may not.
        """
        for route in routes:
            self.client.check(route, level, write=True)
            if self.client.peers.saturated:
                self._check_link(route, mutations)
        self.client.peers.check_room()

    def _check_link(self, route: RangeRoute, mutations: Sequence[Mutation] | None) -> None:
        assert route.range is not None
        kind = RequestClass.COUNTER
        if mutations is not None and len(mutations) <= 1:
            kind = kind_of(1, check_size(mutations))
        link = self.client.peers.saturated.get(self.client.choose_node(route.range, NodeId(0)))
        if link is not None and link.is_full(kind):
            raise link.refusal()

    def write(self, route: RangeRoute, mutations: Sequence[Mutation], level: int, done: OnWritten) -> None:
        """Write mutations of one range, all or none. Raises as ``admit``; then nothing was begun."""
        self.admit((route,), level, mutations)
        self._write(route, mutations, level, done)

    def write_bundle(self, route: RangeRoute, mutations: list[Mutation], level: int, done: OnWritten) -> None:
        """Write unrelated mutations of one range. Raises as ``write``.

        After any error but ``WriteTimeout``, none of them was written.
        """
        self.admit((route,), level, ())
        encoded = encode_mutations(mutations)
        if len(encoded) > CHANGE_BYTES:
            # A statement's constants make its mutations larger than its requests.
            done(leaderless(level))
            return
        request = Request(route, Bundle(encoded), (), level, RequestClass.WRITE, done)
        request.may_restart = True
        self.add(route, request)

    def write_independently(
        self, changes: Mapping[RangeRoute, Sequence[Mutation]], level: int, done: OnWritten
    ) -> None:
        """Write mutations of several ranges; some may take place without the others. Raises as ``write``."""
        for route, mutations in changes.items():
            self.admit((route,), level, mutations)
        parts = [
            (route, part) for route, mutations in changes.items() for part in split_into_parts(mutations)
        ]
        on_part = done if len(parts) == 1 else Parts(len(parts), level, done)
        for route, part in parts:
            self._write(route, part, level, on_part)

    def restore(self, route: RangeRoute, mutation: Mutation, level: int, done: OnWritten) -> None:
        """Write a mutation from a backup, with the timestamps that it has. Raises as ``write``."""
        self.admit((route,), level, (mutation,))
        kind = kind_of(1, check_size((mutation,)))
        self.add(route, Request(route, Restore(mutation.encode()), (mutation.position,), level, kind, done))

    def spread(self, routes: Sequence[RangeRoute], level: int, done: OnWritten) -> None:
        """Have the log of each range name this node's epoch. After ``done``, no leader goes by an older schema."""
        on_part = Parts(len(routes), level, done)
        for route in routes:
            self._write(route, (), level, on_part)

    def _write(self, route: RangeRoute, mutations: Sequence[Mutation], level: int, done: OnWritten) -> None:
        self.add(
            route, Request(route, mutations, (), level, kind_of(len(mutations), check_size(mutations)), done)
        )

    def _send(self, route: RangeRoute, wanted: Sequence[Request]) -> None:
        is_outdated = self.client.fetches.routing.is_outdated(route)
        if len(wanted) == 1 and not is_outdated:
            self._send_together([wanted[0]])
            return
        by_kind: dict[int, list[Request]] = {}
        for request in wanted:
            if is_outdated:
                self.send_alone(request)
            else:
                by_kind.setdefault(request.kind, []).append(request)
        for together in by_kind.values():
            self._send_together(together)

    def send_alone(self, request: Request) -> None:
        """Send a request that no leader has begun, by the ranges and the schema as they are now."""
        if isinstance(request.item, Bundle):
            request.done(leaderless(request.level))
            return
        routing = self.client.fetches.routing
        if request.is_outdated(self.client.range_store.view.schema) and routing.is_redefined(request.route):
            # Also if the keyspace is gone, and has no route to look up.
            request.done(Outdated())
            return
        if routing.is_outdated(request.route):
            try:
                request.route = self._present_route(request)
            except RequestError as error:
                request.done(error)
                return
        self._send_together([request])

    def _present_route(self, request: Request) -> RangeRoute:
        """Route a request anew. Raises Outdated after a schema change, and Unavailable if a split has parted it."""
        fetches, before, item = self.client.fetches, request.route, request.item
        positions = request.positions
        if isinstance(item, (list, tuple)):
            positions = [mutation.position for mutation in item]
            if any(fetches.writes.rows.is_altered(mutation.incarnation, before.epoch) for mutation in item):
                raise Outdated
        elif request.is_outdated(self.client.range_store.view.schema):
            raise Outdated
        if not positions and before.range is not None:
            # The request is for the range's log, which may have been merged into another.
            positions = [before.range.start]
        routes = {fetches.routing.present(before, position) for position in positions}
        if len(routes) > 1:
            text = (
                "The range of these rows was split a moment ago; nothing was written. Send the request again"
            )
            raise Unavailable(request.level, 1, 0, text)
        route = routes.pop()
        assert isinstance(route, RangeRoute)
        return route

    def _send_together(self, requests: list[Request]) -> None:
        """Send requests of one route and one kind, in as many messages as they need."""
        client, first = self.client, requests[0]
        assert first.route.range is not None
        node = client.choose_node(first.route.range, first.asked_before)
        if node == client.peers.me:
            Message(self, node, requests).send(())
            return
        part: list[Request] = []
        items: list[object] = []
        size = 0
        for request in requests:
            item = _encoded(request.item)
            if len(item) > ITEM_BYTES_MAX:
                request.done(InvalidRequest(TOO_LARGE))
                continue
            if part and size + len(item) > MESSAGE_BYTES:
                Message(self, node, part).send(items)
                part, items, size = [], [], 0
            part.append(request)
            items.append(item)
            size += len(item)
        if part:
            Message(self, node, part).send(items)


class Message:
    """The requests in one message. Implements ``Operation``."""

    __slots__ = ("_first", "_left", "_node", "_number", "_writes", "started_ms")

    def __init__(self, writes: RangeWrites, node: NodeId, requests: list[Request]) -> None:
        self.started_ms = 0
        self._writes = writes
        self._node = node
        self._first = requests[0]
        self._left = {at: requests[at] for at in range(len(requests))}
        """The requests that have no outcome yet, by their number in the message."""
        self._number = 0

    def send(self, items: Sequence[object]) -> None:
        """
        Args:
            items: the items, encoded if the message goes to another node.
        """
        client, first = self._writes.client, self._first
        peers, range_ = client.peers, first.route.range
        assert range_ is not None
        client.staleness.will_ask(range_)
        self._number = peers.begin(first.kind, self, isinstance(first.item, RowRequest))
        if self._node == peers.me:
            requests = list(self._left.values())
            jobs = [request.job for request in requests]
            self._writes.serve(range_.id, [request.item for request in requests], jobs, self._on_answer)
            return
        link = peers.links.get(self._node)
        message = peers.message(Verb.RANGE_WRITE, encode((range_.id, items)), self._number)
        if link is not None and link.send(DATA, message):
            return
        is_full = link is not None and link.is_connected
        for request in self._end():
            if is_full:
                # Another replica would only name the same leader, after the rows have crossed its link in vain.
                request.asked_before = NodeId(0)
                self._retry(request, RETRY_MS, Overloaded(LINK_FULL))
            else:
                self._redirect(request, NodeId(0))

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        if node == self._node:
            if flags & FAILED:
                for request in self._end():
                    self._on_refused(request, body)
            else:
                self._on_answer(decode_answer(body))
        return not self._left

    def on_lost(self, node: NodeId) -> bool:
        if node == self._node:
            for request in self._end():
                if request.may_repeat:
                    self._redirect(request, NodeId(0))
                else:
                    request.done(unknown(request.level))
        return not self._left

    def on_expired(self) -> None:
        for request in self._end():
            if request.may_repeat:
                self._writes.client.refused += 1
            request.done(leaderless(request.level) if request.may_repeat else unknown(request.level))

    def on_tick(self, waited_ms: int) -> bool:
        return True

    def _end(self) -> list[Request]:
        """Stop waiting; returns the requests that have no outcome."""
        left, self._left = self._left, {}
        self._writes.client.peers.end(self._number)
        return list(left.values())

    def _on_answer(self, answer: WriteAnswer) -> None:
        client, left = self._writes.client, self._left
        if not left:
            # This node's own server answers after the time was up.
            return
        # Only a leader that has carried something out has shown that it still leads.
        if answer.written or any(each.parts for _, each in answer.outcomes):
            assert self._first.route.range is not None
            position = (answer.index, answer.term) if answer.index else None
            client.staleness.heard(self._first.route.range, self.started_ms, position)
        for number in answer.written:
            request = left.pop(number, None)
            if request is not None:
                request.done(None)
        for number, outcome in answer.outcomes:
            request = left.pop(number, None) if outcome.is_final else left.get(number)
            if request is None:
                continue
            if outcome.failure:
                self._on_refused(request, outcome.failure)
            else:
                request.done(decode_error(outcome.error) if outcome.error else outcome)
        if not left:
            client.peers.end(self._number)

    def _on_refused(self, request: Request, failure: bytes) -> None:
        """Handle a refusal: the node hasn't carried the request out, and won't."""
        reason, text = decode_failure(failure)
        if reason in (Reason.NOT_LEADING, Reason.COORDINATOR_BEHIND):
            self._redirect(request, NodeId(int(text) if text.isdecimal() else 0))
        elif reason == Reason.ABORTED and request.may_restart and not (text == GAVE_WAY and request.until_ms):
            request.asked_before = NodeId(0)
            self._retry(request, RETRY_MS, Unavailable(request.level, 1, 0, f"Nothing was written: {text}"))
        else:
            request.done(self._refusal(reason, text, request))

    def _refusal(self, reason: int, text: str, request: Request) -> RequestError:
        level = request.level
        if reason == Reason.ABORTED:
            return Aborted(text)
        if reason in (Reason.OVERLOADED, Reason.READ_ONLY):
            return Overloaded(text)
        if reason == Reason.INCOMPATIBLE_SCHEMA:
            text = "The table has been truncated or dropped, which this node hasn't heard of yet; nothing was written"
            return Unavailable(level, 1, 0, text)
        if reason == Reason.TOO_MANY_TOMBSTONES:
            reasons = {self._writes.client.peers.packed_address(self._node): client_code(reason)}
            return ReadFailure(level, 0, 1, reasons, False, text)
        # A node that fails in the middle of a message may have queued the items before.
        return unknown(level) if isinstance(request.item, Bundle) else ServerError(text)

    def _redirect(self, request: Request, leader: NodeId) -> None:
        """Ask the leader that the node has named, or another replica a little later."""
        client = self._writes.client
        assert request.route.range is not None
        client.heard(request.route.range, leader)
        # Two nodes that name each other must not keep this node busy.
        request.is_redirected = not request.is_redirected and leader != self._node and client.reaches(leader)
        request.asked_before = NodeId(0) if request.is_redirected else self._node
        self._retry(request, 0 if request.is_redirected else RETRY_MS, leaderless(request.level))

    def _retry(self, request: Request, delay_ms: int, too_late: RequestError) -> None:
        client = self._writes.client
        request.until_ms = request.until_ms or self.started_ms + client.peers.timeout_ms(request.kind)
        if isinstance(request.item, Bundle):
            request.done(too_late)
        elif client.peers.now_ms() + delay_ms >= request.until_ms:
            client.refused += 1
            request.done(too_late)
        elif delay_ms:
            client.scheduler.after(delay_ms, partial(self._writes.send_alone, request))
        else:
            client.scheduler.soon(partial(self._writes.send_alone, request))


def decode_error(body: bytes) -> RequestError:
    """The error in an outcome."""
    error: RequestError = decode_response(codes.VERSION_MAX, codes.ERROR, 0, body).message
    return error


def kind_of(mutations: int, size: int) -> RequestClass:
    """Choose a write's timeout class. Several mutations, or a large one, take longer."""
    return RequestClass.COUNTER if mutations > 1 or size > MESSAGE_BYTES else RequestClass.WRITE


def _encoded(item: object) -> Sized:
    """Encode an item as bytes or a ``Raw``. Despite its stubs a ``Raw`` isn't bytes, and compiled code checks that."""
    if isinstance(item, (list, tuple)):
        return encode_mutations(item)
    return msgspec.Raw(encode(item))
