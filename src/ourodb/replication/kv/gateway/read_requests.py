"""Takes a question of the gateway to a replica of its range, through elections and moves.

A read goes to this node's replica first, and then to the leader. If a replica lacks the history or is damaged, the
request tries the others. To ask twice does no harm. If the range's bounds change, the caller divides its work anew.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from functools import partial

from ourodb.base import limits
from ourodb.base.ports import DATA, NodeId
from ourodb.cluster.peer.messages import FAILED, Verb
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.replication.kv.gateway.clock import SeatClock
from ourodb.replication.kv.messages.read_indexes import ReadIndexes
from ourodb.replication.kv.messages.read_messages import (
    DEPOSED,
    DONE,
    ELSEWHERE,
    Advance,
    Answer,
    Confirm,
    Get,
    Question,
    Scan,
    decode_answer,
    encode,
)
from ourodb.replication.kv.replica.read_server import OnAnswer, SeatReadServer
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.requests import RETRY_MS, RangeClient


class SeatRanges:
    """The ranges of the keyspace, as one seat's gateway asks them.

    Attributes:
        end_seat: takes the reason.
        is_draining: the seat is about to end; no client's commit begins.
        is_closed: the seat has ended; no request goes on or reports.
    """

    def __init__(
        self,
        client: RangeClient,
        server: SeatReadServer,
        seat: int,
        clock: SeatClock,
        end_seat: Callable[[str], None],
    ) -> None:
        self.client = client
        self.server = server
        self.seat = seat
        self.clock = clock
        self.read_indexes = ReadIndexes()
        self.end_seat = end_seat
        self.is_draining = False
        self.is_closed = False
        self._followed: object = None
        self._ranges: list[Range] = []
        self._starts: list[bytes] = []

    def all(self) -> list[Range]:
        """Return them in order. If the keyspace is gone, they stay as they were until the seat ends."""
        of_cluster = self.client.range_store.view.ranges
        if of_cluster is not self._followed:
            self._followed = of_cluster
            self.read_indexes.keep(of_cluster)
            by_start = {
                each.start: each for each in of_cluster.values() if each.keyspace == POSTGRES_KEYSPACE
            }
            if by_start:
                self._starts = sorted(by_start)
                self._ranges = [by_start[start] for start in self._starts]
        return self._ranges

    def at(self, position: bytes) -> Range:
        return self.all()[bisect_right(self._starts, position) - 1]

    def before(self, end: bytes) -> Range:
        """Return the range with the last positions before a bound."""
        return self.all()[bisect_left(self._starts, end) - 1]

    def ask(
        self, range_: Range, item: Get | Scan | Confirm | Advance, within_ms: int, done: OnAnswer
    ) -> None:
        """Call ``done`` with a replica's answer, perhaps at once.

        ``ELSEWHERE`` never comes at once. It says that the time is up, or that the range has other bounds.
        """
        if not self.is_closed:
            SeatRequest(self, range_, item, within_ms, done).start()


def within(range_: Range, start: bytes, end: bytes) -> tuple[bytes, bytes]:
    """Return the part of the positions [start, end) that lies in a range."""
    return max(start, range_.start), end if range_.end is None else min(end, range_.end)


class SeatRequest:
    """One question, until it has an answer. Implements ``Operation``."""

    def __init__(
        self,
        ranges: SeatRanges,
        range_: Range,
        item: Get | Scan | Confirm | Advance,
        within_ms: int,
        done: OnAnswer,
    ) -> None:
        self.started_ms = 0
        self._ranges = ranges
        self._client = ranges.client
        self._range = range_
        self._item = item
        self._is_read = isinstance(item, (Get, Scan))
        self._within_ms = within_ms
        self._until_ms = 0
        self._done = done
        self._tries = 0
        """Counts those that have ended."""
        self._asked = NodeId(0)
        self._request = 0
        self._read_index = 0
        self._generation = -1
        """Of the read indexes, if this try is for the confirmed leader."""
        self._unable: list[NodeId] = []
        """The nodes that lack the history, or are damaged."""

    def start(self) -> None:
        client = self._client
        is_here = self._is_read and self._range.id in client.range_store.replicas
        self._ask(client.peers.me if is_here else client.choose_node(self._range, NodeId(0)))

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        self._answered(self._tries, Answer(ELSEWHERE) if flags & FAILED else decode_answer(body))
        return True

    def on_lost(self, node: NodeId) -> bool:
        is_lost = node == self._asked
        if is_lost:
            self.on_expired()
        return is_lost

    def on_expired(self) -> None:
        if self._request:
            self._answered(self._tries, Answer(ELSEWHERE))

    def on_tick(self, waited_ms: int) -> bool:
        if waited_ms > limits.GATEWAY_PATIENCE_MS and not self._unable:
            leader = self._client.range_store.leader_of(self._range.id)
            if leader and leader != self._asked:
                self.on_expired()
        return True

    def _ask(self, node: NodeId) -> None:
        ranges, peers, tries = self._ranges, self._client.peers, self._tries
        read_index = ranges.read_indexes.of(self._range) if self._is_read else None
        index, term = (0, 0) if read_index is None else (read_index.index, read_index.term)
        self._read_index = index
        question = Question(ranges.seat, self._range.id, self._range.since, index, term, self._item)
        self._asked, self._generation = node, ranges.read_indexes.generation if read_index is None else -1
        if node == peers.me:
            ranges.server.serve(question, partial(self._answered, tries))
        if tries == self._tries:
            self._request = peers.begin(RequestClass.READ, self)
            if node != peers.me and not peers.send(
                node, DATA, Verb.SEAT_READ, encode(question), self._request
            ):
                self.on_expired()

    def _answered(self, tries: int, answer: Answer) -> None:
        if tries != self._tries:
            return
        self._tries += 1
        if self._request:
            self._client.peers.end(self._request)
            self._request = 0
        if self._ranges.is_closed:
            return
        if answer.index:
            self._note(answer)
        if self._has_gone_back(answer):
            self._ranges.end_seat(f"all replicas of range {self._range.id} have lost committed entries")
        elif answer.outcome == DONE:
            self._done(answer)
        elif answer.outcome == DEPOSED:
            self._ranges.end_seat("another node has taken over")
        elif answer.outcome == ELSEWHERE:
            self._redirect(NodeId(answer.leader))
        else:
            self._unable.append(self._asked)
            if self._able():
                self._client.scheduler.soon(self._retry)
            else:
                self._done(answer)

    def _has_gone_back(self, answer: Answer) -> bool:
        """Whether a confirmed leader is below the read index, as after a restore of its nodes from snapshots."""
        return 0 < answer.index < self._read_index

    def _note(self, answer: Answer) -> None:
        self._ranges.clock.hear(answer.last_us)
        if self._generation >= 0 and not isinstance(self._item, Confirm):
            self._ranges.read_indexes.establish(self._range, answer.index, answer.term, self._generation)
        if self._asked != self._client.peers.me:
            own = self._client.range_store.replicas.get(self._range.id)
            if own is not None:
                own.learn_committed(answer.index, answer.term)

    def _redirect(self, leader: NodeId) -> None:
        client = self._client
        client.heard(self._range, leader)
        self._until_ms = self._until_ms or (self.started_ms or client.peers.now_ms()) + self._within_ms
        if leader == self._asked:
            # It isn't ready yet, and the others would only name it.
            self._asked = NodeId(0)
        elif self._tries == 1 and client.reaches(leader):
            self._ask(leader)
            return
        client.scheduler.after(RETRY_MS, self._retry)

    def _able(self) -> list[NodeId]:
        return [
            node for node in self._range.holders if node not in self._unable and self._client.reaches(node)
        ]

    def _retry(self) -> None:
        if self._ranges.is_closed:
            return
        client = self._client
        range_ = client.range_store.view.ranges.get(self._range.id)
        if range_ is None or range_.since != self._range.since or 0 < self._until_ms < client.peers.now_ms():
            self._done(Answer(ELSEWHERE))
            return
        if self._is_read and self._tries > len(range_.holders) and client.is_away(range_, self._within_ms):
            self._done(Answer(ELSEWHERE))
            return
        self._range = range_
        # Without a read index only the leader answers, and gives one.
        able = self._able() if self._is_read and self._ranges.read_indexes.of(range_) is not None else []
        node = client.choose_node(range_, self._asked)
        if able and (node in self._unable or node != client.leader_of(range_)):
            node = able[self._tries % len(able)]
        self._ask(node)
