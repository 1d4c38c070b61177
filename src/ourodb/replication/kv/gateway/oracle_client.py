"""Sends a gateway's timestamp requests to the timestamp oracle (``replica.timestamp_oracle``).

One timestamp request is under way at a time, for all who have asked before it left. Its answer also confirms that the
gateway's seat still stands, since the oracle's range logs the end of a seat before anybody relies on that end.

A timestamp request takes its commits' invalidations to the oracle, and brings those of the other servers
(``moments``). An extra gateway sends its requests through its server's first gateway, and in a large cluster
that gateway has a proxy too (``timestamp_proxies``).
"""

from __future__ import annotations

from functools import partial

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import NodeId
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.topology.placement import NOBODY
from ourodb.cluster.topology.ranges import Range
from ourodb.replication.kv.gateway.moments import NO_MOMENT_YET, Moments
from ourodb.replication.kv.gateway.quorum_checks import QuorumCheck, QuorumChecks
from ourodb.replication.kv.gateway.read_requests import SeatRanges
from ourodb.replication.kv.gateway.timestamp_proxies import answer_for, proxy_of
from ourodb.replication.kv.messages.invalidations import joined
from ourodb.replication.kv.messages.read_messages import (
    ASKS_VOTER,
    DONE,
    ELSEWHERE,
    FORWARD,
    NEW_ERA,
    NEW_TIME,
    OnReadReply,
    Question,
    ReadReply,
    TimestampRequest,
    decode_read_reply,
    encode,
)
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_POSITION
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.requests import RETRY_MS
from ourodb.replication.ranges.replica.transaction_events import NO_ANSWER, REFUSED
from ourodb.replication.single_request import PeerReply, Silence, ask


class OracleClient:
    """Batches one gateway's requests to the timestamp oracle.

    Attributes:
        moments: what the oracle has last answered.
        quorum_checks: confirm the oracle, and the leaders of sequences.
    """

    def __init__(self, ranges: SeatRanges) -> None:
        self.moments = Moments(ranges)
        self.quorum_checks = QuorumChecks(ranges)
        self._ranges = ranges
        self._client = ranges.client
        self._store = ranges.client.range_store
        self._peers = ranges.client.peers
        self._waiting: list[tuple[int, OnReadReply]] = []
        self._asking: list[tuple[int, OnReadReply]] = []
        self._flags = self._asked_flags = 0
        self._asked_ms = self._queued_ms = self._direct_until_ms = 0
        self._unsent: list[bytes] = []
        self._sent = b""
        self._unforwarded: list[tuple[int, TimestampRequest]] = []
        self._forwarded: list[tuple[int, TimestampRequest]] = []
        """Other servers' seats and requests: those that wait for the next request, and those in the present one."""
        self._proxy = NOBODY
        self._view_of_proxy: object = None
        self._at_proxy: TimestampRequest | None = None
        self._proxy_alarm = Alarm(ranges.client.scheduler, limits.TIMESTAMP_PROXY_WAIT_MS, self._watch_proxy)
        ranges.server.forward = self._forward

    def ask(self, flags: int, done: OnReadReply, invalidation: bytes = b"") -> None:
        """Call ``done`` with the oracle's answer to the next timestamp request that leaves, or with its failure.

        All callers that wait share that request. None joins a request in flight, whose timestamp might precede the
        call.
        """
        if not self._waiting and not self._asking:
            self._store.at_end(self._begin)
        self._waiting.append((self._ranges.trips, done))
        self._flags |= flags
        if invalidation:
            self._unsent.append(invalidation)

    def publish_values(self, values: bytes) -> None:
        """Queue a commit's new values for other servers' caches. They go with the next timestamp request."""
        self._unsent.append(values)

    def _begin(self) -> None:
        self._asked_ms, self._asked_flags, self._sent = self._peers.now_ms(), 0, b""
        self._forwarded.clear()
        self._send()

    def _send(self) -> None:
        self._asking += self._waiting
        self._asked_flags |= self._flags
        self._waiting, self._flags = [], 0
        if self._unsent:
            self._sent, self._unsent = joined([self._sent, *self._unsent]), []
        if self._unforwarded:
            self._forwarded, self._unforwarded = self._forwarded + self._unforwarded, []
        if not self._ask_proxy():
            self._ask_oracle()

    # Proxies

    def _choose_proxy(self) -> NodeId:
        ranges, peers, view = self._ranges, self._peers, self._store.view
        if view is not self._view_of_proxy:
            oracle_nodes = ranges.at(CEILING_POSITION).nodes
            self._view_of_proxy, self._proxy = view, proxy_of(view, ranges.seat, oracle_nodes)
        if not self._proxy or ranges.is_closed or self._forwarded:
            return NOBODY
        has_moment = self.moments.invalidations_since_us() > NO_MOMENT_YET
        is_busy = has_moment and peers.now_ms() - self._queued_ms <= limits.TIMESTAMP_PROXY_IDLE_MS
        is_worth_it = ranges.is_extra or (is_busy and len(self._sent) <= limits.TIMESTAMP_PROXY_BYTES_MAX)
        return self._proxy if is_worth_it and peers.now_ms() >= self._direct_until_ms else NOBODY

    def _ask_proxy(self) -> bool:
        """Send the timestamp request through another gateway that batches such requests (a proxy), if there is one.

        Return False if nothing was sent, and the caller has to ask the oracle directly.
        """
        ranges, proxy = self._ranges, self._choose_proxy()
        if not proxy:
            return False
        flags = self._asked_flags | FORWARD
        item = TimestampRequest(
            ranges.clock.now_us(), flags, 0, 0, self.moments.invalidations_since_us(), self._sent
        )
        question, done = encode(Question(ranges.seat, 0, 0, 0, 0, item)), partial(self._on_proxy_reply, item)
        if not ask(self._peers, RequestClass.WRITE, proxy, Verb.SEAT_READ, question, done):
            return False
        self._at_proxy = item
        # The alarm bypasses a slow proxy, the gateway that forwards our request. An extra gateway (a further one of a
        # running server) doesn't need it: its proxy is the first gateway of its own PostgreSQL server, and while that
        # is stuck, the server can do nothing anyway.
        if not ranges.is_extra:
            self._proxy_alarm.arm()
        return True

    def _watch_proxy(self) -> None:
        """On a timer: if the gateway that forwards our timestamp request (the proxy) is late, ask the oracle directly.

        The limit is generous. If the proxy's own request had just left, ours needs two of its round trips to the
        oracle.
        """
        if self._at_proxy is None:
            return
        peers, replicas = self._peers, self._ranges.at(CEILING_POSITION).nodes
        most_ms = peers.round_trips.timeout_ms(limits.TIMESTAMP_PROXY_WAIT_MS, 6, replicas)
        if peers.now_ms() - self._asked_ms < most_ms:
            self._proxy_alarm.arm()
        else:
            self._on_proxy_reply(self._at_proxy, Silence.EXPIRED)

    def _on_proxy_reply(self, request: TimestampRequest, reply: PeerReply) -> None:
        if request is not self._at_proxy or self._ranges.is_closed:
            return
        self._at_proxy = None
        answer = decode_read_reply(reply) if isinstance(reply, bytes) else ReadReply(ELSEWHERE)
        if answer.outcome == DONE:
            self._ranges.clock.hear(answer.last_us)
            self._on_reply(answer)
        else:
            now_ms, cause = self._peers.now_ms(), NO_ANSWER if isinstance(reply, Silence) else REFUSED
            self._store.events.abandoned_proxies.note(cause, now_ms, proxy=self._proxy)
            self._direct_until_ms = now_ms + limits.FOLLOWER_AVOIDED_MS
            self._ask_oracle()

    def _forward(self, seat: int, request: TimestampRequest, done: OnReadReply) -> None:
        """Act as a proxy: add another gateway's timestamp request to this gateway's next request to the oracle.

        The oracle must refuse gateways whose registration (seat) has ended, so the request lists the seats of other
        servers. An extra gateway (a further one) of this same server isn't listed: its seat ends together with ours,
        which the oracle checks.
        """
        ranges = self._ranges
        is_own = self._store.view.server_of(seat) == ranges.seat
        if ranges.is_closed or not (
            is_own or (request.since_us > 0 and self.moments.invalidations_since_us() > 0)
        ):
            done(ReadReply(ELSEWHERE))
            return
        if not is_own:
            self._unforwarded.append((seat, request))
        ranges.clock.hear(request.heard_us)
        answered = partial(_pass_on, seat, request.since_us, done)
        self.ask(request.flags & (NEW_TIME | NEW_ERA), answered, request.invalidation if is_own else b"")

    # The oracle

    def _ask_oracle(self) -> None:
        range_ = self._ranges.at(CEILING_POSITION)
        item = self._make_request(range_)
        done: OnReadReply = self._on_reply
        leads = self._store.leader_of(range_.id) == self._peers.me
        if leads or not item.term:
            check = self.quorum_checks.begin(range_)
            if check is not None:
                item.flags, item.voter = item.flags | ASKS_VOTER, check.follower
                done = partial(self._on_unconfirmed_reply, check)
        self._ranges.ask(range_, item, limits.GATEWAY_RETRY_TIMEOUT_MS, done)

    def _make_request(self, range_: Range) -> TimestampRequest:
        term = self._ranges.server.term_in(range_.id, range_.since, range_.forced)
        heard_us, me = self._ranges.clock.now_us(), self._peers.me
        request = TimestampRequest(
            heard_us, self._asked_flags, me, term, self.moments.invalidations_since_us(), self._sent
        )
        if self._forwarded:
            request.since_us = min(request.since_us, *[each.since_us for _, each in self._forwarded])
            request.forwarded = tuple([(seat, each.invalidation) for seat, each in self._forwarded])
        return request

    def _on_unconfirmed_reply(self, check: QuorumCheck, answer: ReadReply) -> None:
        if answer.outcome == DONE:
            check.confirm(answer.term, partial(self._on_checked, answer))
        else:
            self._on_reply(answer)

    def _on_checked(self, answer: ReadReply, is_confirmed: bool) -> None:
        self._on_reply(answer if is_confirmed else ReadReply(ELSEWHERE))

    def _on_reply(self, answer: ReadReply) -> None:
        if answer.outcome == DONE:
            self.moments.note_timestamp(answer)
        elif self._may_retry():
            self._client.scheduler.after(RETRY_MS, self._send)
            return
        asking, self._asking = self._asking, []
        if self._proxy and (self._waiting or len(asking) > 1):
            self._queued_ms = self._peers.now_ms()
        if self._waiting and self._forwarded:
            self._client.scheduler.after(limits.TIMESTAMP_PROXY_REST_MS, self._begin)
        elif self._waiting:
            self._store.at_end(self._begin)
        is_remote = self._ranges.at(CEILING_POSITION).nodes != (self._peers.me,)
        for trips, done in asking:
            self._ranges.trips = trips + is_remote
            done(answer)

    def _may_retry(self) -> bool:
        most_ms = limits.GATEWAY_READ_MS_MAX
        is_in_vain = self._client.is_away(self._ranges.at(CEILING_POSITION), most_ms)
        return self._peers.now_ms() - self._asked_ms < most_ms and not is_in_vain


def _pass_on(seat: int, since_us: int, done: OnReadReply, answer: ReadReply) -> None:
    done(answer_for(answer, seat, since_us))
