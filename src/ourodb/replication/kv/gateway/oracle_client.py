"""Sends a gateway's timestamp requests to the timestamp oracle (``replica.timestamp_oracle``).

One timestamp request is under way at a time, for all who have asked before it left. Its answer also confirms that no
later seat has opened, since every range logs a seat before that. Below ``RELEASE_5`` a timestamp request confirms only
this.

While all nodes serve, a timestamp request takes its commits' invalidations to the oracle, and brings those of the other
servers. An extra gateway asks for none, since only its server's first gateway gives moments. It also sends its
requests through that gateway, so the oracle works for each machine, and not for each process.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.gateway.quorum_checks import QuorumCheck, QuorumChecks
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.messages.invalidations import Allowance, InvalidationLog, joined
from ourodb.replication.kv.messages.read_messages import (
    ASKS_VOTER,
    DONE,
    ELSEWHERE,
    FORWARD,
    NEW_ERA,
    NEW_TIME,
    Answer,
    Confirm,
    OnAnswer,
    Question,
    TimestampRequest,
    decode_answer,
    encode,
)
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_POSITION
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.requests import RETRY_MS
from ourodb.replication.single_request import Heard, ask


class OracleClient:
    """Batches one gateway's requests to the timestamp oracle.

    Attributes:
        moment_us, head, invalidations: while all nodes serve, the last moment and the oracle's reports up to it.
        on_head: called when the head has risen.
        on_invalidation: called with each invalidation of another seat.
    """

    def __init__(self, ranges: SeatRanges) -> None:
        self._ranges = ranges
        self._client = ranges.client
        self.quorum_checks = QuorumChecks(ranges)
        self._waiting: list[tuple[int, OnAnswer]] = []
        self._asking: list[tuple[int, OnAnswer]] = []
        self._flags = self._asked_flags = 0
        self._asked_ms = self._direct_until_ms = 0
        self._unsent: list[bytes] = []
        self._sent = b""
        self._allowance, self._renewed_s = Allowance(1, 1), -1
        self.moment_us, self.head = 1, 0
        self.invalidations = InvalidationLog(0)
        self.on_invalidation: Callable[[bytes], None] | None = None
        self.on_head: Callable[[], None] | None = None
        ranges.server.forward = self._forward

    def ask(self, flags: int, done: OnAnswer, invalidation: bytes = b"") -> None:
        """Call ``done`` with the answer to the next timestamp request, or with its failure."""
        if not self._waiting and not self._asking:
            self._client.range_store.at_end(self._begin)
        self._waiting.append((self._ranges.trips, done))
        self._flags |= flags
        if invalidation:
            self._unsent.append(invalidation)

    def tell(self, values: bytes) -> None:
        """Let a commit's values ride on the next timestamp request."""
        self._unsent.append(values)

    def allowance(self) -> Allowance:
        now_s = self._client.peers.now_ms() // 1000
        if now_s != self._renewed_s:
            seats = self._client.range_store.view.seats
            servers = sum(not seat.server for seat in seats.values())
            self._allowance, self._renewed_s = Allowance(max(len(seats), 1), max(servers, 1)), now_s
        return self._allowance

    def hear(self, moment_us: int, era: int) -> None:
        """Adopt a timestamp of the server's first gateway, since a read needs an era as recent as its moment.

        Eras have no order, and must never go back. So only a later time brings an extra gateway another era.
        """
        if self._ranges.is_extra and moment_us > self.moment_us:
            self._ranges.clock.hear(moment_us)
            self.moment_us, self._ranges.clock.era = moment_us, era

    def _begin(self) -> None:
        self._asked_ms, self._asked_flags, self._sent = self._client.peers.now_ms(), 0, b""
        self._send()

    def _send(self) -> None:
        self._asking += self._waiting
        self._asked_flags |= self._flags
        self._waiting, self._flags = [], 0
        if self._unsent:
            self._sent, self._unsent = joined([self._sent, *self._unsent]), []
        if not self._ask_first_gateway():
            self._ask_oracle()

    def _ask_first_gateway(self) -> bool:
        """Return whether the request has left for the server's first gateway."""
        ranges, peers = self._ranges, self._client.peers
        if not ranges.is_extra or not peers.has_release_6 or peers.now_ms() < self._direct_until_ms:
            return False
        first = self._client.range_store.view.seats.get(ranges.server_seat)
        if first is None or ranges.is_closed:
            return False
        item = TimestampRequest(ranges.clock.now_us(), self._asked_flags | FORWARD, 0, 0, 0, self._sent)
        question = encode(Question(ranges.seat, 0, 0, 0, 0, item))
        return ask(peers, RequestClass.WRITE, first.node, Verb.SEAT_READ, question, self._on_forwarded_reply)

    def _on_forwarded_reply(self, reply: Heard) -> None:
        if self._ranges.is_closed:
            return
        answer = decode_answer(reply) if isinstance(reply, bytes) else Answer(ELSEWHERE)
        if answer.outcome == DONE:
            self._ranges.clock.hear(answer.last_us)
            self._on_reply(answer)
        else:
            self._direct_until_ms = self._client.peers.now_ms() + limits.FOLLOWER_AVOIDED_MS
            self._ask_oracle()

    def _forward(self, seat: int, request: TimestampRequest, done: OnAnswer) -> None:
        """Ask for an extra gateway. The oracle's check of this seat covers that one, since they end together."""
        ranges = self._ranges
        if ranges.is_closed or self._client.range_store.view.server_of(seat) != ranges.seat:
            done(Answer(ELSEWHERE))
        else:
            ranges.clock.hear(request.heard_us)
            self.ask(request.flags & (NEW_TIME | NEW_ERA), partial(_pass_on, done), request.invalidation)

    def _ask_oracle(self) -> None:
        range_ = self._ranges.at(CEILING_POSITION)
        item = self._make_request(range_) if self._ranges.has_release_5 else Confirm()
        done: OnAnswer = self._on_reply
        if isinstance(item, TimestampRequest) and not item.term:
            check = self.quorum_checks.begin(range_)
            if check is not None:
                item.flags, item.voter = item.flags | ASKS_VOTER, check.follower
                done = partial(self._on_unconfirmed_reply, check)
        self._ranges.ask(range_, item, limits.GATEWAY_RETRY_TIMEOUT_MS, done)

    def _make_request(self, range_: Range) -> TimestampRequest:
        term = self._ranges.server.term_in(range_.id, range_.since, range_.forced)
        since_us = self.moment_us if self._ranges.all_serve and not self._ranges.is_extra else 0
        return TimestampRequest(
            self._ranges.clock.now_us(), self._asked_flags, self._client.peers.me, term, since_us, self._sent
        )

    def _on_unconfirmed_reply(self, check: QuorumCheck, answer: Answer) -> None:
        if answer.outcome == DONE:
            check.confirm(answer.term, partial(self._on_checked, answer))
        else:
            self._on_reply(answer)

    def _on_checked(self, answer: Answer, is_confirmed: bool) -> None:
        self._on_reply(answer if is_confirmed else Answer(ELSEWHERE))

    def _on_reply(self, answer: Answer) -> None:
        if answer.outcome == DONE:
            if not self._ranges.is_extra or answer.last_us > self.moment_us:
                self._ranges.clock.era = answer.era
            if self._ranges.all_serve:
                self._record_reply(answer)
        elif self._may_retry():
            self._client.scheduler.after(RETRY_MS, self._send)
            return
        asking, self._asking = self._asking, []
        if self._waiting:
            self._client.range_store.at_end(self._begin)
        is_remote = self._ranges.at(CEILING_POSITION).nodes != (self._client.peers.me,)
        for trips, done in asking:
            self._ranges.trips = trips + is_remote
            done(answer)

    def _record_reply(self, answer: Answer) -> None:
        assert answer.last_us >= self.moment_us or self._ranges.is_extra, "the oracle's times rise"
        if self.moment_us == 1:
            # Earlier values may be outdated by what has no invalidation: a restore, or the commits of a lone server.
            self.invalidations = InvalidationLog(answer.last_us)
        else:
            for at_us, invalidation in answer.invalidations:
                self.invalidations.add(at_us, 0, invalidation)
                if self.on_invalidation is not None:
                    self.on_invalidation(invalidation)
        is_new, self.head = answer.head > self.head, answer.head
        self.moment_us = max(self.moment_us, answer.last_us)
        if is_new and self.on_head is not None:
            self.on_head()

    def _may_retry(self) -> bool:
        most_ms = limits.GATEWAY_READ_MS_MAX
        is_in_vain = self._client.is_away(self._ranges.at(CEILING_POSITION), most_ms)
        return self._client.peers.now_ms() - self._asked_ms < most_ms and not is_in_vain


def _pass_on(done: OnAnswer, answer: Answer) -> None:
    done(
        Answer(answer.outcome, last_us=answer.last_us, reason=answer.reason, era=answer.era, head=answer.head)
    )
