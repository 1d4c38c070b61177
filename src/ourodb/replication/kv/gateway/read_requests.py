"""Takes a question of the gateway to a replica of its range, through elections and moves.

A question goes to the leader. If the leader lacks the history of a read, or is damaged, it names its position, and the
others are asked. It does the same for a long scan, if this node's replica has applied as much: the rows then cross no
link. Likewise, only the first of an index scan's long gets needs the leader. To ask twice does no harm. If the range's
bounds change, the caller divides its work anew.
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
from ourodb.replication.kv.messages.read_messages import (
    COMMIT_ADVANCES,
    COMMIT_UNDER_WAY,
    DEPOSED,
    DONE,
    ELSEWHERE,
    HIDDEN,
    LEFT,
    Advance,
    Changes,
    Get,
    Item,
    OnReadReply,
    Question,
    ReadReply,
    Scan,
    decode_read_reply,
    encode,
)
from ourodb.replication.kv.replica.read_server import SeatReadServer
from ourodb.replication.kv.replica.versions import is_long, is_long_get
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.requests import RETRY_MS, RangeClient


class LeftScan:
    """A scan as of a moment that a leader has left to this node. Its position also holds for the further pages."""

    def __init__(self, since: int, item: Scan, position: tuple[int, int]) -> None:
        self._since = since
        self._item = item
        self.position = position

    def covers(self, since: int, item: Scan) -> bool:
        own = self._item
        is_within = own.start <= item.start and item.end <= own.end
        return (
            is_within
            and since == self._since
            and item.at_us == own.at_us
            and not item.is_newest
            and not item.checker
        )


class ClearRange:
    """A leader's word that no intent in its range is in the way of a moment, and its log position at that time."""

    def __init__(self, since: int, at_us: int, position: tuple[int, int]) -> None:
        self._since = since
        self._at_us = at_us
        self.position = position

    def covers(self, since: int, item: Get) -> bool:
        return since == self._since and item.at_us == self._at_us and is_long_get(item)


class KnownLeader:
    """What a gateway has heard of one range's leaders.

    Attributes:
        term: the latest term.
        index: the index of the last entry that a write was acknowledged with.
        tenure: the term and ``Reply.tenure`` for which it has last begun an era.
        left: the last scan that a leader has left to this node, until this node's replica fails a question.
        clear: the same for long gets.
    """

    def __init__(self) -> None:
        self.term = self.index = 0
        self.tenure = (0, 0)
        self.left: LeftScan | None = None
        self.clear: ClearRange | None = None


class SeatRanges:
    """The ranges of the keyspace, as one seat's gateway asks them.

    Attributes:
        server_seat, is_extra: the seat of its clients' server, and whether that is another one.
        end_seat: ends the seat, with the given reason.
        is_draining: the seat is about to end; no client's commit begins.
        is_closed: the seat has ended; no request goes on or reports.
        piece_ms: when a commit last went on to a further piece of its intents, or a further page of its check.
        trips: the round trips that have led to the running callback since its client's request, for ``EXPLAIN``.
            Whatever defers a callback restores this before it calls back.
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
        self._store = client.range_store
        self.server = server
        self.seat = seat
        self.server_seat: int = client.range_store.view.server_of(seat)
        self.is_extra = self.server_seat != seat
        self.clock = clock
        self._known_leaders: dict[int, KnownLeader] = {}
        self.end_seat = end_seat
        self.is_draining = False
        self.is_closed = False
        self.piece_ms = self.trips = 0
        self._checks = 0
        self._followed: object = None
        self._ranges: list[Range] = []
        self._starts: list[bytes] = []

    @property
    def is_lowest(self) -> bool:
        return self.seat <= min(self._store.view.seats, default=self.seat)

    def new_check_id(self) -> bytes:
        """Return a cluster-wide unique id, under which nodes remember the advance check of a serializable read set.

        It is one byte shorter than a transaction's id, so the two can never be equal.
        """
        self._checks += 1
        return self.seat.to_bytes(8, "big") + self._checks.to_bytes(7, "big")

    def known_leader(self, number: int) -> KnownLeader:
        """Return what is known of the leaders of the range with this id."""
        return self._known_leaders.get(number) or self._known_leaders.setdefault(number, KnownLeader())

    def all(self) -> list[Range]:
        """Return the ranges of PostgreSQL's keyspace in key order, from a cache that follows the cluster's metadata.

        If the keyspace has been dropped, this keeps returning its last ranges, so that lookups work until the gateway
        closes.
        """
        of_cluster = self._store.view.ranges
        if of_cluster is not self._followed:
            self._followed = of_cluster
            self._known_leaders = {
                number: each for number, each in self._known_leaders.items() if number in of_cluster
            }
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
        """Return the range with the positions just below the exclusive bound ``end``, for a backward scan."""
        return self.all()[bisect_left(self._starts, end) - 1]

    def ask(
        self,
        range_: Range,
        item: Item,
        within_ms: int,
        done: OnReadReply,
        is_wanted: Callable[[], bool] | None = None,
    ) -> None:
        """Send a request to a range, retry it through changes of leader, and call ``done`` with the answer.

        ``done`` may run before this returns, but never with ``ELSEWHERE``. That outcome means that ``within_ms`` has
        passed, or that the range has split or merged.

        Args:
            is_wanted: whether the client still waits. While it does, a read that is blocked by a long commit gets more
                time whenever that commit makes progress.
        """
        if not self.is_closed:
            SeatRequest(self, range_, item, within_ms, done, is_wanted).start()


def within(range_: Range, start: bytes, end: bytes) -> tuple[bytes, bytes]:
    """Return the part of the positions [start, end) that is in a range."""
    return max(start, range_.start), end if range_.end is None else min(end, range_.end)


class SeatRequest:
    """One question, until it has an answer. Implements ``Operation``."""

    def __init__(
        self,
        ranges: SeatRanges,
        range_: Range,
        item: Item,
        within_ms: int,
        done: OnReadReply,
        is_wanted: Callable[[], bool] | None,
    ) -> None:
        self.started_ms = 0
        self._is_wanted = is_wanted
        self._ranges = ranges
        self._client = ranges.client
        self._range = range_
        self._item = item
        self._is_read = isinstance(item, (Get, Scan, Changes))
        self._within_ms = within_ms
        self._until_ms = 0
        self._done = done
        self._tries = 0
        """How many tries have ended."""
        self._is_overdue = False
        """A try has expired, and no leader has answered since."""
        self._trips = ranges.trips
        self._asked = NodeId(0)
        self._request = 0
        self._acknowledged = ranges.known_leader(range_.id).index
        self._position = (0, 0)
        """The log position of a leader that has no intent in the read's way, but doesn't answer it."""
        self._unable: list[NodeId] = []
        """The nodes that lack the history, or are damaged."""

    def start(self) -> None:
        item, known = self._item, self._ranges.known_leader(self._range.id)
        left, clear = known.left, known.clear
        if left is not None and isinstance(item, Scan) and left.covers(self._range.since, item):
            self._read_here(left.position)
        elif (
            clear is not None
            and isinstance(item, Get)
            and clear.covers(self._range.since, item)
            and clear.position[0] <= self._applied_here()
        ):
            self._read_here(clear.position)
        else:
            self._ask(self._client.choose_node(self._range, NodeId(0)))

    def _read_here(self, position: tuple[int, int]) -> None:
        self._position, self._acknowledged = position, min(self._acknowledged, position[0])
        self._ask(self._client.peers.me)

    def _own_index(self) -> int:
        """Return the applied log index of this node's replica, to offer the leader that a long scan runs here; else 0.

        If this replica has applied as much as the leader, the leader leaves the scan to it, and the rows cross no
        network. Only a first try makes the offer.
        """
        item = self._item
        if self._tries or not isinstance(item, Scan) or not is_long(item) or not self._ranges.clock.era:
            return 0
        return self._applied_here()

    def _applied_here(self) -> int:
        own = self._client.range_store.replicas.get(self._range.id)
        return own.applied if own is not None and own.can_give else 0

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        self._on_answer(self._tries, ReadReply(ELSEWHERE) if flags & FAILED else decode_read_reply(body))
        return True

    def on_lost(self, node: NodeId) -> bool:
        is_lost = node == self._asked
        if is_lost:
            self._give_up_try()
        return is_lost

    def on_expired(self) -> None:
        """Handle a try that got no answer in time, and go on to the next try.

        A read's leader may be silent because it waits for the intents of a large commit. So the next try is marked
        overdue, which asks the leader to report that commit's progress.
        """
        self._is_overdue = self._is_read
        self._give_up_try()

    def _wait_for_commit(self) -> None:
        """Renew the deadline of a read that is blocked by a long commit which still makes progress.

        Don't if the client has given up, or if any range lacks its majority, since the commit may then never finish.
        """
        is_wanted = self._is_wanted is None or self._is_wanted()
        if is_wanted and not any(map(self._client.is_away, self._ranges.all())):
            self._until_ms = self._client.peers.now_ms() + self._within_ms

    def _give_up_try(self) -> None:
        if self._request:
            self._on_answer(self._tries, ReadReply(ELSEWHERE))

    def on_tick(self, waited_ms: int) -> bool:
        if waited_ms > limits.GATEWAY_RETRY_TIMEOUT_MS and not self._unable:
            leader = self._client.range_store.leader_of(self._range.id)
            if leader and leader != self._asked:
                self._give_up_try()
        return True

    def _ask(self, node: NodeId) -> None:
        ranges, peers, tries = self._ranges, self._client.peers, self._tries
        index, term = self._position
        era = ranges.clock.era if self._is_read else 0
        question = Question(ranges.seat, self._range.id, self._range.since, index, term, self._item, era)
        question.is_overdue = self._is_overdue
        self._asked = node
        if node == peers.me:
            ranges.server.serve(question, partial(self._on_answer, tries))
        else:
            question.applied = self._own_index()
            self._trips += 1
        if tries == self._tries:
            self._request = peers.begin(RequestClass.READ, self, True)
            if node != peers.me and not peers.send(
                node, DATA, Verb.SEAT_READ, encode(question), self._request
            ):
                self._give_up_try()

    def _on_answer(self, tries: int, answer: ReadReply) -> None:
        if tries != self._tries:
            return
        self._tries += 1
        if self._request:
            self._client.peers.end(self._request)
            self._request = 0
        if self._ranges.is_closed:
            return
        self._ranges.trips = self._trips
        self._record_answer(answer)
        if self._has_gone_back(answer):
            self._ranges.end_seat(f"all replicas of range {self._range.id} have lost committed entries")
        elif answer.outcome in (DONE, HIDDEN):
            self._done(answer)
        elif answer.outcome == LEFT:
            self._take_over((answer.index, answer.term))
        elif answer.outcome == DEPOSED:
            self._ranges.end_seat("another node has taken over")
        elif answer.outcome == ELSEWHERE:
            self._redirect(NodeId(answer.leader), self._pause_after(answer.reason))
        else:
            self._unable.append(self._asked)
            if answer.index and not self._position[0]:
                self._position = answer.index, answer.term
            if self._remaining_replicas():
                self._client.scheduler.soon(self._retry)
            else:
                self._done(answer)

    def _pause_after(self, reason: str) -> int:
        """Return how many ms to wait before the next try, given the reason for which a replica has refused this one.

        If a commit's intents are in the way, the pause begins at 1 ms and grows with each try, since most commits end
        within a few round trips.
        """
        if reason not in (COMMIT_UNDER_WAY, COMMIT_ADVANCES):
            return RETRY_MS
        self._is_overdue = False
        if reason == COMMIT_ADVANCES:
            self._wait_for_commit()
        return min(self._tries, RETRY_MS)

    def _take_over(self, position: tuple[int, int]) -> None:
        item = self._item
        assert isinstance(item, Scan)
        if not item.is_newest:
            self._ranges.known_leader(self._range.id).left = LeftScan(self._range.since, item, position)
        self._read_here(position)

    def _has_gone_back(self, answer: ReadReply) -> bool:
        """Whether the range has lost committed writes: its leader's log ends before an entry that it had acknowledged.

        That happens when all its nodes are restored from older snapshots of their disks.
        """
        return 0 < answer.index < self._acknowledged

    def _record_answer(self, answer: ReadReply) -> None:
        self._ranges.clock.hear(answer.last_us)
        known = self._ranges.known_leader(self._range.id)
        known.term = max(known.term, answer.term)
        if self._asked == self._client.peers.me and answer.outcome not in (DONE, HIDDEN):
            known.left = known.clear = None
        if answer.is_range_clear and self._asked != self._client.peers.me and self._ranges.clock.era:
            self._note_clear(known, (answer.index, answer.term))
        if isinstance(self._item, Advance) and not self._ranges.clock.era:
            known.index = max(known.index, answer.index)

    def _note_clear(self, known: KnownLeader, position: tuple[int, int]) -> None:
        """Keep the first position for a moment. In a busy range, this node's replica may never reach the latest."""
        item = self._item
        assert isinstance(item, Get)
        if known.clear is None or not known.clear.covers(self._range.since, item):
            known.clear = ClearRange(self._range.since, item.at_us, position)

    def _redirect(self, leader: NodeId, pause_ms: int) -> None:
        client = self._client
        client.heard(self._range, leader)
        self._until_ms = self._until_ms or (self.started_ms or client.peers.now_ms()) + self._within_ms
        if leader == self._asked:
            # The node has named itself as the leader, but can't answer yet. Forget that it was asked, so that the retry
            # goes to it again, and not to a follower that would only redirect to it.
            self._asked = NodeId(0)
        elif self._tries == 1 and client.reaches(leader):
            self._ask(leader)
            return
        client.scheduler.after(pause_ms, self._retry)

    def _remaining_replicas(self) -> list[NodeId]:
        if not self._is_read or not self._position[0]:
            return []
        return [
            node for node in self._range.holders if node not in self._unable and self._client.reaches(node)
        ]

    def _retry(self) -> None:
        if self._ranges.is_closed:
            return
        client = self._client
        range_ = client.range_store.view.ranges.get(self._range.id)
        if range_ is None or range_.since != self._range.since or 0 < self._until_ms < client.peers.now_ms():
            self._done(ReadReply(ELSEWHERE))
            return
        if self._is_read and self._tries > len(range_.holders) and client.is_away(range_, self._within_ms):
            self._done(ReadReply(ELSEWHERE))
            return
        self._range = range_
        able = self._remaining_replicas()
        node = client.choose_node(range_, self._asked)
        if able and (node in self._unable or node != client.leader_of(range_)):
            node = able[self._tries % len(able)]
        self._ask(node)
