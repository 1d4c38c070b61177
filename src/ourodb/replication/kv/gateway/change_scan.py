"""Carries out ``CHANGES`` at the gateway: a *change scan*, which gives the keys that changed in (after, at].

Most ranges are idle, so each node is first asked once which of its leaders have no change. That question also tells all
replicas, leaders or not, which entries the next scan needs. The other ranges are then asked page by page, some at a
time, and only as fast as the client takes the pages. See docs/internals/change-log.md.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.gateway.connection import Connection
from ourodb.replication.kv.gateway.context import SessionContext
from ourodb.replication.kv.gateway.read_requests import within
from ourodb.replication.kv.gateway.requests import Refused, Request
from ourodb.replication.kv.gateway.session_reads import filled_us
from ourodb.replication.kv.gateway.timeouts import timeout_of_read
from ourodb.replication.kv.messages.protocol import HISTORY_GONE, MORE, OK, encode_cells
from ourodb.replication.kv.messages.read_messages import (
    DONE,
    ELSEWHERE,
    IDLE_RANGE,
    NOT_KEPT,
    Changes,
    IdleRanges,
    Question,
    ReadReply,
    decode_read_reply,
    encode,
)
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_POSITION
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.replica.intent_blocks import LAST
from ourodb.replication.single_request import PeerReply, ask
from ourodb.storage.records.pieces import position_of

OnPage = Callable[[bytes | Refused, bool], None]
"""Called with a page, which may be empty, or with the scan's failure; and with whether further pages follow."""


def _history_gone() -> Refused:
    text = (
        "no replica keeps the changes since that time: it is older than the history, or than the last restore"
    )
    return Refused(text, HISTORY_GONE)


class ChangeScan:
    """One change scan. ``at_us`` must be a time that the timestamp oracle has given, or an earlier one."""

    def __init__(
        self, context: SessionContext, after_us: int, at_us: int, is_wanted: Callable[[], bool]
    ) -> None:
        self._context = context
        self._ranges = context.ranges
        self._after_us, self._at_us = after_us, at_us
        self._is_wanted = is_wanted
        self._unheard = 0
        """How many nodes have yet to name their idle ranges."""
        self._idle: set[tuple[int, int, int]] = set()
        self._unasked: deque[tuple[Range, Changes]] | None = None
        """The next question of each range that isn't finished; None until the nodes have had their time to answer."""
        self._in_flight = 0
        self._pages: deque[bytes] = deque()
        self._page_bytes = 0
        self._failure: Refused | None = None
        self._taker: OnPage | None = None

    def start(self) -> None:
        # A read needs an era that is no older than its moment, or a deposed leader could answer it.
        self._context.oracle.ask(0, self._on_timestamp)

    def next_page(self, done: OnPage) -> None:
        """Call ``done`` with the next page, perhaps at once. Call this again only after that."""
        self._taker = done
        self._go_on()

    def _on_timestamp(self, timestamp: ReadReply) -> None:
        ranges = self._ranges
        if timestamp.outcome != DONE:
            self._fail(timeout_of_read(ranges.client, ranges.at(CEILING_POSITION)))
        elif self._at_us > timestamp.last_us:
            self._fail(Refused("a change scan must end at a lasting moment"))
        else:
            ranges.client.scheduler.soon(self._ask_nodes)

    # Idle ranges

    def _ask_nodes(self) -> None:
        ranges, peers = self._ranges, self._ranges.client.peers
        if ranges.is_closed:
            return
        question = Question(
            ranges.seat, 0, 0, 0, 0, IdleRanges(self._after_us, self._at_us), ranges.clock.era
        )
        body, self._unheard = encode(question), 1
        for node in sorted({node for each in ranges.all() for node in each.holders} - {peers.me}):
            self._unheard += ask(
                peers, RequestClass.READ, NodeId(node), Verb.SEAT_READ, body, self._on_node_reply
            )
        ranges.server.serve(question, self._on_idle_ranges)
        ranges.client.scheduler.after(limits.IDLE_RANGES_WAIT_MS, self._ask_ranges)

    def _on_node_reply(self, reply: PeerReply) -> None:
        self._on_idle_ranges(decode_read_reply(reply) if isinstance(reply, bytes) else ReadReply(ELSEWHERE))

    def _on_idle_ranges(self, answer: ReadReply) -> None:
        if answer.outcome == DONE:
            self._idle.update(IDLE_RANGE.iter_unpack(answer.cells))
        self._unheard -= 1
        if not self._unheard:
            self._ask_ranges()

    # The other ranges

    def _ask_ranges(self) -> None:
        if self._unasked is None:
            self._unasked = deque(self._questions_for(b"", LAST))
            self._go_on()

    def _questions_for(self, start: bytes, end: bytes) -> list[tuple[Range, Changes]]:
        spans = [(each, *within(each, start, end)) for each in self._ranges.all()]
        return [
            (range_, Changes(self._after_us, self._at_us, first, last, range_.forced))
            for range_, first, last in spans
            if first < last and (range_.id, range_.since, range_.forced) not in self._idle
        ]

    def _go_on(self) -> None:
        if self._ranges.is_closed:
            return
        if self._after_us < max(filled_us(self._context.store.view), self._context.spaces.forgotten_us):
            self._failure = self._failure or _history_gone()
        while self._unasked and self._has_room() and self._is_running():
            range_, item = self._unasked.popleft()
            self._in_flight += 1
            answered = partial(self._on_answer_soon, range_, item)
            self._ranges.ask(range_, item, limits.GATEWAY_READ_MS_MAX, answered, self._is_running)
        self._deliver()

    def _has_room(self) -> bool:
        is_full = self._page_bytes >= 2 * limits.GATEWAY_ANSWER_BYTES_MAX
        return not is_full and self._in_flight < limits.CHANGE_SCAN_RANGES_MAX

    def _is_running(self) -> bool:
        return self._failure is None and self._is_wanted()

    def _on_answer_soon(self, range_: Range, item: Changes, answer: ReadReply) -> None:
        """This node's own replicas answer at once, and a row scan would otherwise never let the event loop go on."""
        self._ranges.client.scheduler.soon(partial(self._on_answer, range_, item, answer))

    def _on_answer(self, range_: Range, item: Changes, answer: ReadReply) -> None:
        assert self._unasked is not None
        self._in_flight -= 1
        present = self._ranges.at(range_.start)
        if answer.outcome == DONE:
            if answer.cells:
                self._pages.append(answer.cells)
                self._page_bytes += len(answer.cells)
            if answer.last_key is not None:
                start = position_of(answer.last_key + b"\0")
                if start < item.end:
                    self._unasked.append((range_, replace(item, start=start, cursor=b"", is_by_rows=True)))
            elif answer.values:
                self._unasked.append((range_, replace(item, cursor=answer.values[0] or b"")))
        elif (present.id, present.since) != (range_.id, range_.since):
            self._unasked.extend(self._questions_for(item.start, item.end))
        elif answer.outcome == ELSEWHERE:
            self._failure = self._failure or timeout_of_read(self._ranges.client, present)
        elif answer.outcome == NOT_KEPT:
            self._failure = self._failure or _history_gone()
        else:
            text = f"no replica of range {range_.id} can read its rows: {answer.reason}"
            self._failure = self._failure or Refused(text)
        self._go_on()

    # The client

    def _fail(self, failure: Refused) -> None:
        self._failure = failure
        self._deliver()

    def _deliver(self) -> None:
        """Answer the client, if it waits, once there is a full page, or the scan has ended."""
        taker = self._taker
        is_read = self._unasked is not None and not self._unasked and not self._in_flight
        is_due = self._failure is not None or is_read or self._page_bytes >= limits.GATEWAY_ANSWER_BYTES_MAX
        if taker is None or not is_due:
            return
        self._taker = None
        if self._failure is not None:
            taker(self._failure, False)
            return
        parts, size = [], 0
        while self._pages and size < limits.GATEWAY_ANSWER_BYTES_MAX:
            parts.append(self._pages.popleft())
            size += len(parts[-1])
        self._page_bytes -= size
        taker(b"".join(parts), bool(self._pages) or not is_read)


class SessionChanges:
    """One session's change scan, of which each ``CHANGES`` takes a page."""

    def __init__(self, context: SessionContext, connection: Connection) -> None:
        self._context = context
        self._connection = connection
        self._scan: ChangeScan | None = None
        self._scans = 0
        self._next_request = (0, 0, 0)
        """The times and the page's number with which the scan goes on."""

    def take_page(self, request: Request) -> None:
        cells, at_us = request.cells(), request.moment
        after_us = int.from_bytes(cells[0] or b"", "big") if len(cells) == 1 else 0
        if not 0 < after_us <= at_us:
            raise Refused("a change scan needs a start, and an end that isn't earlier")
        if not request.count:
            self._scans += 1
            self._scan = ChangeScan(self._context, after_us, at_us, partial(self._is_wanted, self._scans))
            self._scan.start()
        elif (after_us, at_us, request.count) != self._next_request:
            self._scan = None
        if self._scan is None:
            raise Refused("the change scan has ended, or this isn't its next page")
        self._next_request = after_us, at_us, request.count + 1
        self._scan.next_page(partial(self._on_page, at_us))

    def _is_wanted(self, number: int) -> bool:
        return number == self._scans and self._scan is not None and not self._connection.is_closed

    def close(self) -> None:
        self._scan = None

    def _on_page(self, at_us: int, page: bytes | Refused, has_more: bool) -> None:
        if not has_more:
            self._scan = None
        if isinstance(page, Refused):
            self._connection.refuse(page)
        else:
            self._connection.reply_encoded(OK, at_us, [encode_cells([page])], MORE if has_more else 0)
