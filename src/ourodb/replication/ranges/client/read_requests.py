"""Sends reads of one range to its leader in one RANGE_READ, and follows the leader when it changes.

A request asks the node that led last. A node that doesn't lead names the one that does, and the request asks that one;
while there is no leader, it asks again a little later. To read twice does no harm, so all reads that have no result yet
are sent again. If this node is the leader, no message is sent and no chunk is encoded.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from ourodb.base.ports import DATA, NodeId
from ourodb.cluster.peer.messages import FAILED, Verb
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import OuroError, Outdated, Overloaded, ReadFailure, ReadTimeout, RequestError, ServerError
from ourodb.replication.fetch import Fetch
from ourodb.replication.messages import NotLeading, Reason, client_code, decode_failure, encode_failure
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.parts import leaderless
from ourodb.replication.ranges.client.requests import RETRY_MS, RangeClient
from ourodb.replication.ranges.read_messages import (
    LEADER,
    ReadAnswer,
    ReadQuestion,
    Span,
    decode_answer,
    encode,
)
from ourodb.replication.ranges.replica.commit_marks import SentMark, received
from ourodb.replication.ranges.replica.read_gate import OnReadable
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_intents import RowIntents
from ourodb.replication.ranges.routes import RangeRoute
from ourodb.replication.replica.reads import RangeCommand, ReadCommand, end_of
from ourodb.replication.replica.writes import as_request_error
from ourodb.storage.read.chunk import Chunk, decode_chunk
from ourodb.storage.records.keys import next_position

ASK_ELSEWHERE: Final = (Reason.NOT_LEADING, Reason.COORDINATOR_BEHIND)

OnMoment = Callable[[int | RequestError], None]
"""Called with a time in microseconds, or with the reason why there is none."""


def bundled_in(command: ReadCommand) -> Sequence[bytes]:
    """The position of each request, if the command reads the rows of a bundle."""
    return command.bundled if isinstance(command, RangeCommand) else ()


class RangeFetch:
    """One chunk of a range, with the attributes that ``Fetch`` has for one of the ring.

    Attributes:
        at_us: the chunk of a read of the present shows the rows as of this moment; 0: unknown.
    """

    __slots__ = (
        "answered_by",
        "at_us",
        "bundled",
        "chunk",
        "command",
        "error",
        "has_moved",
        "is_done",
        "level",
        "wake",
    )

    answered_by: NodeId
    """The node that gave the chunk; set with it."""

    def __init__(self, command: ReadCommand, level: int) -> None:
        self.command = command
        self.bundled = bundled_in(command)
        self.level = level
        self.at_us = 0
        self.chunk: Chunk | None = None
        self.error: RequestError | None = None
        self.has_moved = False
        self.is_done = False
        self.wake: Callable[[], None] | None = None


def read_here(client: RangeClient, route: RangeRoute, command: ReadCommand) -> RangeFetch:
    """Read this node's replica, which may answer now."""
    assert route.range is not None
    fetch = RangeFetch(command, Consistency.ONE)
    fetch.at_us, fetch.answered_by = client.moment_of(route.range), client.peers.me
    inner = Fetch(client.fetches, command, route, Consistency.ONE, (client.peers.me,)).start()
    if inner.is_done:
        _take_over(client, route.range, fetch, inner)
    else:
        inner.wake = partial(_take_over, client, route.range, fetch, inner)
    return fetch


def _take_over(client: RangeClient, range_: Range, fetch: RangeFetch, inner: Fetch) -> None:
    client.staleness.show_own(range_)
    # Another replica stands in if this one fails.
    if fetch.at_us != client.moment_of(range_) or inner.answered_by() != [client.peers.me]:
        fetch.at_us = 0
    fetch.chunk, fetch.error, fetch.has_moved, fetch.is_done = inner.chunk, inner.error, inner.has_moved, True
    wake, fetch.wake = fetch.wake, None
    if wake is not None:
        wake()


class ReadRequest:
    """Asks until each of its reads has a chunk or an error. Implements ``Operation``."""

    def __init__(
        self, client: RangeClient, route: RangeRoute, fetches: Sequence[RangeFetch], kind: RequestClass
    ) -> None:
        assert route.range is not None
        self.started_ms = 0
        self._client = client
        self._route = route
        self._range = route.range
        self._kind = kind
        self._left = dict(enumerate(fetches))
        """The reads without a result, by their number in the messages."""
        self._source: int = LEADER
        self._shown = 0
        self._mark: SentMark | None = None
        self._spans: Sequence[Span] = ()
        self._request = 0
        """The request's number; 0 once it has ended."""
        self._asked = NodeId(0)
        """The node whose answer is awaited; 0 between two tries."""
        self._before = NodeId(0)
        self._was_redirected = False

    def start(self) -> None:
        """Send the reads."""
        self._client.staleness.will_ask(self._range)
        self._request = self._client.peers.begin(self._kind, self)
        self._ask()

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        if node == self._asked:
            if flags & FAILED:
                self._on_failure(list(self._left), body)
            else:
                self._on_answer(decode_answer(body))
        return not self._request

    def on_lost(self, node: NodeId) -> bool:
        if node == self._asked:
            self._try_next(0)
        return not self._request

    def on_expired(self) -> None:
        self._client.refused += not self._asked
        for number, fetch in list(self._left.items()):
            self._finish(number, None, ReadTimeout(fetch.level, 0, 1, False))

    def on_tick(self, waited_ms: int) -> bool:
        return True

    # Asking

    def _choose_node(self) -> NodeId:
        return self._client.choose_node(self._range, self._before)

    def _ask(self) -> None:
        if self._request and self._client.fetches.routing.is_outdated(self._route):
            self._reroute()
        if not self._request:
            return
        peers = self._client.peers
        node = self._asked = self._choose_node()
        if node == peers.me:
            self._ask_here()
            return
        reads = [
            (number, int(fetch.command.verb), fetch.command.body(digest=False))
            for number, fetch in self._left.items()
        ]
        bundles = {number: fetch.bundled for number, fetch in self._left.items() if fetch.bundled}
        question = ReadQuestion(
            self._range.id, self._source, self._shown, reads, self._spans, bundles, self._mark
        )
        link = peers.links.get(node)
        if link is None or not link.send(
            DATA, peers.message(Verb.RANGE_READ, encode(question), self._request)
        ):
            self._try_next(0)

    def _reroute(self) -> None:
        """Route the reads anew, since the range may have been split, or the schema changed."""
        client, route = self._client, self._route
        if len(self._left) > 1:
            self._end()
            for fetch in self._left.values():
                ReadRequest(client, route, (fetch,), self._kind).start()
            return
        ((number, fetch),) = self._left.items()
        command = fetch.command
        try:
            if client.fetches.is_outdated(command, route.epoch):
                raise Outdated
            present = client.fetches.routing.present(route, command.position)
        except RequestError as error:
            self._finish(number, None, error)
            return
        assert isinstance(present, RangeRoute)
        assert present.range is not None
        end = present.range.end
        if (
            isinstance(command, RangeCommand)
            and end is not None
            and (command.end is None or end < command.end)
        ):
            fetch.has_moved = True
            self._finish(number, None, ReadTimeout(fetch.level, 0, 1, False))
        else:
            self._route, self._range = present, present.range

    def _try_next(self, leader: int) -> None:
        """Ask another node, after the last one has declined and named the leader, or 0."""
        client, before = self._client, self._asked
        client.heard(self._range, leader)
        # A node that is down, or that names the one that was asked before, would have this node ask without a pause.
        self._was_redirected = (
            not self._was_redirected and leader != before and client.reaches(NodeId(leader))
        )
        self._asked, self._before = NodeId(0), NodeId(0) if self._was_redirected else before
        if self._was_redirected:
            client.peers.later(self._ask)
        else:
            client.scheduler.after(RETRY_MS, self._ask)

    # This node's replica

    def _ask_here(self) -> None:
        store = self._client.range_store
        for number, fetch in list(self._left.items()):
            command, on_result = fetch.command, partial(self._on_local_confirmation, number)
            if fetch.bundled:
                store.read_bundle(self._range.id, fetch.bundled, on_result)
            else:
                store.read(self._range.id, command.position, end_of(command), command.rows.at_us, on_result)

    def _on_local_confirmation(self, number: int, error: Exception | None) -> None:
        if self._asked != self._client.peers.me or number not in self._left:
            return
        if error is None:
            self._read_here(number, True)
        else:
            self._on_failure((number,), encode_failure(error))

    def _read_here(self, number: int, is_confirmed: bool) -> None:
        inner = read_here(self._client, self._route, self._left[number].command)
        if inner.is_done:
            self._on_local_read(number, inner, is_confirmed)
        else:
            inner.wake = partial(self._on_local_read, number, inner, is_confirmed)

    def _on_local_read(self, number: int, inner: RangeFetch, is_confirmed: bool) -> None:
        if is_confirmed:
            replica = self._client.range_store.replicas.get(self._range.id)
            self._record_position(None if replica is None else replica.position)
        self._finish(number, inner.chunk, inner.error, inner.at_us)

    # Results

    def _record_position(self, position: tuple[int, int] | None) -> None:
        # Only the leader's answer says that the log has nothing newer.
        self._client.staleness.heard(self._range, self.started_ms if self._source == LEADER else -1, position)

    def _on_answer(self, answer: ReadAnswer) -> None:
        if answer.given:
            self._record_position((answer.index, answer.term) if answer.index else None)
            if answer.mark is not None:
                self._client.staleness.show_rows(
                    self._range, received(answer.mark, self._client.peers.now_ms())
                )
        for number, encoded in answer.given:
            try:
                chunk = decode_chunk(encoded)
            except OuroError as error:
                self._finish(number, None, as_request_error(error))
            else:
                self._finish(number, chunk, None, answer.at_us)
        for number, failure in answer.failed:
            if self._asked and number in self._left:
                self._on_failure((number,), failure)

    def _on_failure(self, numbers: Sequence[int], failure: bytes) -> None:
        reason, text = decode_failure(failure)
        if reason in ASK_ELSEWHERE:
            self._try_next(int(text) if text.isdecimal() else 0)
        else:
            self._on_refused(numbers, reason, text)

    def _on_refused(self, numbers: Sequence[int], reason: int, text: str) -> None:
        """Fail these reads, for a reason that another leader would have too."""
        reasons = {self._client.peers.packed_address(self._asked): client_code(reason)}
        for number in numbers:
            fetch = self._left[number]
            table = fetch.command.rows.table
            message = f"Read on table {table.keyspace}.{table.name} failed: {text}"
            self._finish(number, None, ReadFailure(fetch.level, 0, 1, reasons, False, message))

    def _finish(self, number: int, chunk: Chunk | None, error: RequestError | None, at_us: int = 0) -> None:
        fetch = self._left.pop(number, None)
        if fetch is None or fetch.is_done:
            return
        fetch.answered_by = self._asked
        if not self._left:
            self._end()
        if error is not None and self._client.fetches.is_outdated(fetch.command, self._route.epoch):
            error = Outdated()
        fetch.chunk, fetch.error, fetch.at_us, fetch.is_done = chunk, error, at_us, True
        wake, fetch.wake = fetch.wake, None
        if wake is not None:
            wake()

    def _end(self) -> None:
        self._client.peers.end(self._request)
        self._request, self._asked = 0, NodeId(0)


class MomentRequest(ReadRequest):
    """A request without reads: the leader tells the time of its last change, and where its log is.

    Attributes:
        answered_by: that leader; 0 while none has answered, and if the range was split meanwhile.
    """

    def __init__(
        self,
        client: RangeClient,
        route: RangeRoute,
        spans: Sequence[Span],
        level: int,
        kind: RequestClass,
        done: OnMoment,
    ) -> None:
        super().__init__(client, route, (), kind)
        self.answered_by = NodeId(0)
        self._spans = spans
        self._level = level
        self._done = done

    def on_expired(self) -> None:
        self._client.refused += 1
        self._report(leaderless(self._level))

    def _reroute(self) -> None:
        try:
            found = self._client.fetches.routing.of(self._range.keyspace)
        except RequestError as error:
            self._report(error)
            return
        parts = found.between(self._range.start, self._range.end)
        routes = [route for _, _, route in parts if isinstance(route, RangeRoute)]
        if len(routes) == 1 and routes[0].range is not None:
            self._route, self._range = routes[0], routes[0].range
        else:
            # After a split each part may have the last change.
            self._end()
            ask_last_change(
                self._client, dict.fromkeys(routes, self._spans), self._level, self._kind, self._done
            )

    def _ask_here(self) -> None:
        replica = self._client.range_store.replicas.get(self._range.id)

        def on_confirmed(error: Exception | None) -> None:
            if self._asked != self._client.peers.me:
                return
            if error is not None or replica is None:
                self._on_failure((), encode_failure(error or NotLeading(0)))
            else:
                self._on_answer(ReadAnswer(*replica.position, replica.last_us, (), ()))

        if replica is None:
            on_confirmed(None)
        else:
            replica.read(partial(await_intents, replica, self._spans, on_confirmed))

    def _on_answer(self, answer: ReadAnswer) -> None:
        if answer.index:
            self._record_position((answer.index, answer.term))
        self.answered_by = self._asked
        self._report(answer.last_us)

    def _on_refused(self, numbers: Sequence[int], reason: int, text: str) -> None:
        self._report(
            Overloaded(text) if reason in (Reason.OVERLOADED, Reason.READ_ONLY) else ServerError(text)
        )

    def _report(self, result: int | RequestError) -> None:
        self._end()
        self._done(result)


def await_intents(
    replica: RangeReplica, spans: Sequence[Span], done: OnReadable, error: Exception | None
) -> None:
    """Tell ``done`` once the intents that the spans have now are resolved; at once if the leader has an ``error``.

    Their transactions may have been acknowledged already, at a time that only the range with the record knows.
    """
    at_us = replica.last_us + 1
    if isinstance(replica.intents, RowIntents):
        # An open transaction may have a million intents, and the end of any one brings its time.
        left = replica.intents.hidden(replica.range.start, replica.range.end, at_us)
        _await_each(replica, left, at_us, done, error)
        return
    left = [
        position
        for position in replica.intents.by_position
        if replica.range.has(position)
        and any(low <= position and (high is None or position < high) for low, high in spans)
    ]
    _await_each(replica, left, at_us, done, error)


def _await_each(
    replica: RangeReplica, left: list[bytes], at_us: int, done: OnReadable, error: Exception | None
) -> None:
    while left and error is None:
        position = left.pop()
        if not replica.range.has(position):
            # A split has taken its intent along.
            done(NotLeading(0))
            return
        end = next_position(position)
        if replica.intents.hides(position, end, at_us):
            replica.read_gate.when(position, end, at_us, partial(_await_each, replica, left, at_us, done))
            return
    done(error)


def ask_last_change(
    client: RangeClient,
    routes: Mapping[RangeRoute, Sequence[Span]],
    level: int,
    kind: RequestClass,
    done: OnMoment,
) -> None:
    """Tell ``done`` the time of the latest change in these ranges, which a read of these spans must see."""
    results: list[int | RequestError] = []

    def on_result(result: int | RequestError) -> None:
        results.append(result)
        if len(results) == len(routes):
            errors = [each for each in results if not isinstance(each, int)]
            done(errors[0] if errors else max([each for each in results if isinstance(each, int)]))

    for route, spans in routes.items():
        MomentRequest(client, route, spans, level, kind, on_result).start()
    if not routes:
        done(0)
