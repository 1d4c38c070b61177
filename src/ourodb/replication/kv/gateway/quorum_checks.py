"""Confirms a range's leader while a request is on its way to it, which saves the leader's round to its followers.

Timestamps and the numbers of sequences come from a leader's memory, so a deposed leader must not give any. Raft's read
index has it ask a majority first. Here the gateway collects that majority: it asks one follower for its term as the
request leaves, and the leader answers at once with its own. Equal terms prove that no later leader had been elected
when the request began. If the follower fails, is late or names another term, the leader's answer waits for an ordinary
confirmation in the same term, so that no number is lost. The leader's own gateway does the same, since a question costs
both nodes less than a round of Raft.

See "The oracle is the first range's leader" in docs/internals/commit.md.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import DATA, NodeId
from ourodb.cluster.peer.messages import FAILED, Verb
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.messages.read_messages import (
    DONE,
    Confirm,
    Question,
    ReadReply,
    TermRequest,
    decode_read_reply,
    encode,
)
from ourodb.replication.peers import RequestClass

_VOTERS_MAX: Final = 3
"""Among more voters, a leader and one follower are no majority."""
_UNKNOWN: Final = -1


class QuorumChecks:
    """Chooses the followers for one gateway's checks, and watches those that are late."""

    def __init__(self, ranges: SeatRanges) -> None:
        self.ranges = ranges
        self._client = ranges.client
        self._avoided_until_ms: dict[NodeId, int] = {}
        self._waiting: list[QuorumCheck] = []
        self._alarm = Alarm(ranges.client.scheduler, limits.FOLLOWER_WAIT_MS, self._give_up_on_late)

    def begin(self, range_: Range) -> QuorumCheck | None:
        """Begin to confirm a range's leader by getting a follower's Raft term, to compare with the leader's own.

        A follower on this node tells its term without a message. Return None if no follower can serve, or the range has
        too many replicas for two to be a majority. The leader then asks its majority itself.
        """
        me = self._client.peers.me
        leader = self._client.choose_node(range_, NodeId(0))
        if len(range_.nodes) > _VOTERS_MAX:
            return None
        own_term = 0 if leader == me else self.ranges.server.term_in(range_.id, range_.since, range_.forced)
        if own_term:
            return QuorumCheck(self, range_, me, own_term)
        follower = self._nearest_follower(range_, leader)
        if not follower:
            return None
        check = QuorumCheck(self, range_, follower, _UNKNOWN)
        check.ask_follower()
        return check

    def _nearest_follower(self, range_: Range, leader: NodeId) -> NodeId:
        """Return the reachable follower on another node with the shortest round trip, except avoided ones; 0 if none.

        The search starts at an offset given by this gateway's seat (registration number), so gateways spread over
        equally near followers.
        """
        peers, nodes = self._client.peers, range_.nodes
        nearest, now_ms = NodeId(0), peers.now_ms()
        for turn in range(len(nodes)):
            node = nodes[(self.ranges.seat + turn) % len(nodes)]
            if node in (leader, peers.me) or self._avoided_until_ms.get(node, 0) > now_ms:
                continue
            is_nearer = not nearest or peers.round_trips.of_ms(node) < peers.round_trips.of_ms(nearest)
            if is_nearer and self._client.reaches(node):
                nearest = node
        return nearest

    def avoid(self, follower: NodeId) -> None:
        self._avoided_until_ms[follower] = self._client.peers.now_ms() + limits.FOLLOWER_AVOIDED_MS

    def watch(self, check: QuorumCheck) -> None:
        """Put a time limit on a check that has the leader's answer, and still waits for the follower's term."""
        self._waiting.append(check)
        self._alarm.arm()

    def _give_up_on_late(self) -> None:
        peers, waiting, self._waiting = self._client.peers, self._waiting, []
        for check in waiting:
            if check.is_answered:
                continue
            most_ms = peers.round_trips.timeout_ms(limits.FOLLOWER_WAIT_MS, 2, (check.follower,))
            if peers.now_ms() - check.started_ms >= most_ms:
                check.on_expired()
            else:
                self.watch(check)


class QuorumCheck:
    """One request's question to a follower. Implements ``Operation``."""

    def __init__(self, checks: QuorumChecks, range_: Range, follower: NodeId, term: int) -> None:
        self.started_ms = 0
        self.range = range_
        self.follower = follower
        self._checks = checks
        self._follower_term = term
        self._leader_term = 0
        self._done: Callable[[bool], None] | None = None

    @property
    def is_answered(self) -> bool:
        return self._follower_term != _UNKNOWN

    def ask_follower(self) -> None:
        ranges, range_ = self._checks.ranges, self.range
        peers = ranges.client.peers
        question = Question(ranges.seat, range_.id, range_.since, 0, 0, TermRequest(range_.forced))
        request = peers.begin(RequestClass.READ, self, True)
        if not peers.send(self.follower, DATA, Verb.SEAT_READ, encode(question), request):
            peers.end(request)
            self._note_term(0)

    def confirm(self, leader_term: int, done: Callable[[bool], None]) -> None:
        """Tell ``done``, perhaps at once, whether the leader of ``leader_term`` still led after this check began.

        It did if the follower names the same term. Otherwise the leader is asked to confirm itself with a majority.
        """
        self._leader_term, self._done = leader_term, done
        if self.is_answered:
            self._decide(done)
        else:
            self._checks.watch(self)

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        self._note_term(0 if flags & FAILED else decode_read_reply(body).term)
        return True

    def on_lost(self, node: NodeId) -> bool:
        if node == self.follower:
            self._note_term(0)
        return node == self.follower

    def on_expired(self) -> None:
        self._note_term(0)

    def on_tick(self, waited_ms: int) -> bool:
        return True

    def _note_term(self, term: int) -> None:
        if self.is_answered:
            return
        self._follower_term = term
        if not term:
            self._checks.avoid(self.follower)
        if self._done is not None and not self._checks.ranges.is_closed:
            self._decide(self._done)

    def _decide(self, done: Callable[[bool], None]) -> None:
        if self._follower_term == self._leader_term:
            done(True)
        else:
            self._checks.ranges.ask(
                self.range, Confirm(), limits.GATEWAY_RETRY_TIMEOUT_MS, self._on_confirmed
            )

    def _on_confirmed(self, answer: ReadReply) -> None:
        assert self._done is not None
        self._done(answer.outcome == DONE and answer.term == self._leader_term)
