"""Connects a gateway to the ranges' leaders: it sends steps, and heartbeats that list the open transactions."""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import RequestError
from ourodb.replication.kv.gateway.holders import Holders
from ourodb.replication.kv.gateway.oracle_client import OracleClient
from ourodb.replication.kv.gateway.quorum_checks import QuorumCheck
from ourodb.replication.kv.gateway.read_requests import KnownLeader, SeatRanges
from ourodb.replication.kv.gateway.timeouts import explain_timeout
from ourodb.replication.kv.messages import read_messages, step_requests, steps
from ourodb.replication.kv.messages.invalidations import Allowance
from ourodb.replication.kv.messages.server_messages import ENDING, GONE, HOLDING, HolderState
from ourodb.replication.kv.messages.steps import Reply, StepKind, decode_reply, failure
from ourodb.replication.kv.replica.lock_room import node_of
from ourodb.replication.kv.replica.lock_server import LockServer
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.writes import MESSAGE_BYTES, Request
from ourodb.replication.ranges.replica.row_locks import FIRST_TERM
from ourodb.replication.ranges.replica.transaction_events import KEY_HELD
from ourodb.replication.ranges.routes import RangeRoute
from ourodb.replication.ranges.transactions.notices import SeatHeartbeat
from ourodb.replication.ranges.write_messages import Outcome, RowRequest
from ourodb.storage.records.pieces import position_of

OnReply = Callable[[Reply], None]

OF_ORACLE: Final = b"oracle"
"""The detail of an ``AGAIN`` that the timestamp oracle has caused, and not the step's own range."""

_WRITING: Final = (steps.PREPARE, steps.FLUSH, steps.COMMIT)
_LOCKING: Final = (steps.LOCK, steps.HOLD, steps.INTEND, steps.PREPARE, steps.FLUSH, steps.LOAD)
_KEY_COPIES: Final = 6
_INTENT_BYTES: Final = 160
"""An intent's size beside its anchor, its value and two positions, each up to three times as long as the key."""


class TransactionHandle:
    """A transaction as its leaders know it.

    Attributes:
        era: the era in which it began. Its locks are good for that era.
        grants: the name of the grant of each key that it holds.
        writes, anchor, invalidation: its commit's values by key, the record's position, and the message to caches.
        timestamp: the oracle's answer with its commit's time, whose head and era the leaders hear; None for DDL.
        locked_bytes: the size of the values that its locks have brought.
        deciding_pieces: how many pieces the entry that decides its commit may take.
        is_decided: its client has the outcome, and only its cleanup is left.
        unlocking: how many of its rollbacks to savepoints the leaders have yet to answer.
        has_unlocked: they have answered one.
    """

    def __init__(self, id: bytes, era: int = 0) -> None:
        self.id = id
        self.era = era
        self.request_number = 0
        self.grants: dict[bytes, bytes] = {}
        self.writes: dict[bytes, bytes | None] = {}
        self.anchor = b""
        self.invalidation = b""
        self.timestamp: read_messages.ReadReply | None = None
        self.locked_bytes = 0
        self.deciding_pieces = 1
        self.is_decided = False
        self.unlocking = 0
        self.has_unlocked = False

    def next_number(self) -> int:
        """Return the next number for a request of this transaction.

        Requests may be delayed or doubled. A leader refuses one whose number is below the latest that it has seen.
        """
        self.request_number += 1
        return self.request_number

    def grants_of(self, keys: list[bytes]) -> list[bytes]:
        return [self.grants.get(key, b"") for key in keys]

    def values_of(self, keys: list[bytes]) -> step_requests.Values:
        return [self.writes.get(key, steps.LOCKED) for key in keys]

    def with_head(self, request: RowRequest) -> RowRequest:
        """Add the catalog version (head) and the era that came with the commit timestamp to a request, if known.

        The request commits or resolves intents, and its leader remembers both (``LatestCommit``). A gateway that later
        locks the rows can then learn from that leader that its own catalog version and era are recent enough for them,
        and needn't ask the timestamp oracle. An era is the period for which one check of a range leader's leadership
        holds.
        """
        if self.timestamp is not None:
            request.next_entry, request.era = self.timestamp.head + 1, self.timestamp.era
        return request

    def piece_end(self, keys: list[bytes], start: int, end: int, is_deciding: bool = False) -> int:
        """Return the index at which the batch that begins at ``keys[start]`` ends, within the size limits of a request.

        The batch of the entry that decides the commit (``is_deciding``) may be several times as large, since its keys
        then need no logged intents. That doesn't go for deletions: replicas read the old values, which may have any
        size. So a key without a value counts ``pieces`` times.
        """
        pieces = self.deciding_pieces if is_deciding else 1
        room, keys_left = pieces * limits.OPEN_PIECE_BYTES_MAX, pieces * limits.OPEN_PIECE_KEYS_MAX
        for at in range(start, end):
            value = self.writes.get(keys[at]) or b""
            room -= _KEY_COPIES * len(keys[at]) + len(value) + len(self.anchor) + _INTENT_BYTES
            keys_left -= 1 if value else pieces
            if room < 0 or keys_left < 0:
                return max(at, start + 1)
        return end


class Leaders:
    """The leaders of the keyspace, as one seat's gateway sees them. Once closed, it sends and delivers nothing."""

    def __init__(self, server: LockServer, ranges: SeatRanges, oracle: OracleClient) -> None:
        self.clock = ranges.clock
        self.peers = ranges.client.peers
        self.slicer = server.shared.slicer
        self.server = server
        self.room = server.room
        self.seat = ranges.seat
        self.oracle = oracle
        self.holders = Holders(ranges, server.notices)
        self._ranges = ranges
        self._client = client = ranges.client
        self._store = client.range_store
        self._scheduler = client.scheduler
        self._routing = client.fetches.routing
        self.events = self._store.events
        self._writes = server.shared.writes
        self._notices = server.notices
        self._last = self._last_at_beat = 0
        self._turn = self._nodes_informed = 0
        """Which node gets the next heartbeat, and how many have got one since a transaction last ended."""
        self._tells_all = False
        self._allowance, self._renewed_s = Allowance(1, 1), -1
        self._listed: dict[bytes, TransactionHandle] = {}
        self._flushes: dict[int, deque[Callable[[], None]]] = {}
        """By range, the piece of a flush that is in flight, and those that wait for their turn."""
        self._alarm = Alarm(self._scheduler, limits.TRANSACTION_HEARTBEAT_MS, self._send_heartbeats)

    def after(self, delay_ms: int, callback: Callable[[], None]) -> None:
        self._scheduler.after(delay_ms, partial(self._unless_closed, self._ranges.trips, callback))

    def note_piece(self) -> None:
        self._ranges.piece_ms = self.peers.now_ms()

    def _unless_closed(self, trips: int, callback: Callable[[], None]) -> None:
        if not self._ranges.is_closed:
            self._ranges.trips = trips
            callback()

    # Heartbeats

    def open(self) -> TransactionHandle:
        """Begin a transaction. Until ``end``, this gateway's heartbeats list it, so that the leaders keep its locks."""
        self._last += 1
        handle = TransactionHandle(steps.id_of(self.seat, self._last), self.clock.era)
        self._listed[handle.id] = handle
        self._alarm.arm()
        return handle

    def end(self, handle: TransactionHandle) -> None:
        """Drop a transaction from the gateway's heartbeats. The leaders then clean up its locks and intents."""
        self._listed.pop(handle.id, None)
        self._nodes_informed = 0
        # A rollback of more than one batch of locks sends no unlock, and relies on the heartbeat. So the next heartbeat
        # goes to all nodes, and not just to those whose turn it is.
        self._tells_all |= len(handle.grants) > limits.OPEN_PIECE_KEYS_MAX

    def is_undecided(self, transaction: bytes) -> bool:
        """Whether a lock holder is still open, so that it may keep its locks for as long as its client likes.

        A holder that has committed or aborted is only cleaning up, and a wait for it ends by itself. For a transaction
        of another gateway, this goes by that gateway's last report.
        """
        if self.holders.is_foreign(transaction):
            return self.holders.state_of(transaction) == HOLDING
        return transaction in self._listed and not self._listed[transaction].is_decided

    def state_of(self, transaction: bytes) -> HolderState:
        """Return whether a transaction of this gateway is gone, is releasing locks (``ENDING``), or holds them."""
        handle = self._listed.get(transaction)
        return GONE if handle is None else ENDING if handle.is_decided or handle.unlocking else HOLDING

    def has_unlocked(self, transaction: bytes) -> bool:
        return transaction in self._listed and self._listed[transaction].has_unlocked

    def is_unlocking(self, transaction: bytes) -> bool:
        """Whether an open transaction has an unlock in flight, so leaders may still show locks it has given up."""
        return self._listed[transaction].unlocking > 0

    def is_ending(self, reply: Reply) -> bool:
        """Whether a reply says "waiting" for a lock holder that is already releasing its locks or intents.

        A large transaction's cleanup may take long, but ends by itself. So callers don't count this wait towards a
        timeout.
        """
        if reply.status == steps.WAITING and self.holders.is_foreign(reply.detail):
            return self.holders.state_of(reply.detail) == ENDING
        holder = self._listed.get(reply.detail) if reply.status == steps.WAITING else None
        return holder is not None and holder.is_decided

    def allowance(self) -> Allowance:
        """Return what this gateway may still send to other servers' caches in the present second."""
        now_s = self.peers.now_ms() // 1000
        if now_s != self._renewed_s:
            seats = self._store.view.seats
            servers = sum(not seat.server for seat in seats.values())
            self._allowance, self._renewed_s = Allowance(max(len(seats), 1), max(servers, 1)), now_s
        return self._allowance

    def other_seats(self) -> list[int]:
        return [number for number in self._store.view.seats if number != self.seat]

    def _send_heartbeats(self) -> None:
        if self._ranges.is_closed:
            return
        ranges = self._store.view.ranges.values()
        nodes = sorted(
            {node for each in ranges if each.keyspace == POSTGRES_KEYSPACE for node in each.holders}
        )
        count, first = len(nodes), self._turn
        if not self._tells_all:
            count = _nodes_per_heartbeat(count, self._last - self._last_at_beat)
        self._turn, self._nodes_informed = (first + count) % max(len(nodes), 1), self._nodes_informed + count
        self._last_at_beat, self._tells_all = self._last, False
        if self._listed or self._nodes_informed < len(nodes):
            self._alarm.arm()
        heartbeat = SeatHeartbeat(
            steps.id_of(self.seat, self._last), list(self._listed), self._ranges.piece_ms
        )
        for turn in range(first, first + count):
            self._notices.send(nodes[turn % len(nodes)], heartbeat)

    # Ranges

    def _route(self, position: bytes) -> RangeRoute:
        route = self._routing.find(POSTGRES_KEYSPACE, position)
        assert isinstance(route, RangeRoute)
        return route

    def range_of(self, key: bytes) -> Range:
        range_ = self._route(position_of(key)).range
        assert range_ is not None
        return range_

    def is_away(self, keys: list[bytes], for_ms: int = 0) -> bool:
        """Whether the range of one of these ascending keys has lacked its majority for the given time."""
        at = 0
        while self.peers.down_since_ms and at < len(keys):
            if self._client.is_away(self.range_of(keys[at]), for_ms):
                return True
            at = self.range_end(keys, at, len(keys))
        return False

    def range_start(self, keys: list[bytes], at: int) -> int:
        """Return the index of the first of the ascending keys that lies in the same range as ``keys[at]``."""
        return at and bisect_left(keys, self.range_of(keys[at]).start, 0, at, key=position_of)

    def range_end(self, keys: list[bytes], at: int, end: int) -> int:
        """Return the index after the last of the ascending keys in the same range as ``keys[at]``; at most ``end``."""
        bound = self.range_of(keys[at]).end if at + 1 < end else None
        return end if bound is None else bisect_left(keys, bound, at + 1, end, key=position_of)

    # Failures

    def explain_timeout(self, keys: list[bytes], last: Reply) -> Reply:
        """Return a failure that tells the client which range has made a request for these ascending keys time out.

        The suspects are the keys' ranges and the timestamp oracle's range. The oracle's comes first if ``last``, the
        reply to the last try, blames the oracle.
        """
        ranges, at = [], 0
        while at < len(keys):
            ranges.append(self.range_of(keys[at]))
            at = self.range_end(keys, at, len(keys))
        oracle = self.range_of(CEILING_KEY)
        ranges.insert(0 if last.detail == OF_ORACLE else len(ranges), oracle)
        return explain_timeout(self._client, ranges, was_refused=last.range > 0)

    def explain_timeout_at(self, position: bytes, last: Reply) -> Reply:
        """Return a failure that says why a request timed out, if it was addressed to a position and not to keys."""
        return explain_timeout(self._client, [self._ranges.at(position)], was_refused=last.range > 0)

    def explain_holder(self, holder: bytes) -> Reply:
        """Return the failure of a commit or a load that has waited too long for a key. It names the holder's node."""
        node = node_of(self._store.view, holder)
        return failure(
            steps.STUCK, KEY_HELD, f"The holder is an open transaction of the server on node {node}."
        )

    # Steps

    def send(self, item: RowRequest, done: OnReply) -> None:
        """Send a request to the leader of its first key's range, batched with others of this event-loop pass.

        ``done`` gets the reply, and is never called before this returns.
        """
        if item.step != steps.FLUSH or self._ranges.is_closed:
            self._send(item, done)
            return
        # If many large transactions flushed at once, a leader would put all their batches into one log entry. While it
        # works through that, it answers no other client and sends no heartbeat, and may lose its leadership. So a
        # gateway has one flush request in flight for each range, and queues the rest.
        number = self.range_of(item.keys[0]).id
        turns = self._flushes.setdefault(number, deque())
        turns.append(partial(self._send, item, partial(self._on_flush_reply, number, done)))
        if len(turns) == 1:
            turns[0]()

    def _on_flush_reply(self, number: int, done: OnReply, reply: Reply) -> None:
        if reply.is_final:
            turns = self._flushes[number]
            turns.popleft()
            if turns:
                turns[0]()
            else:
                del self._flushes[number]
        done(reply)

    def _send(self, item: RowRequest, done: OnReply) -> None:
        if self._ranges.is_closed:
            return
        position = position_of(item.keys[0]) if item.keys else step_requests.start_of(item)
        size = 0
        for value in item.values:
            size += _INTENT_BYTES + (len(value) if isinstance(value, bytes) else 0)
            if size > MESSAGE_BYTES:
                break
        kind = RequestClass.COUNTER if size > MESSAGE_BYTES else RequestClass.PAXOS
        route = self._route(position)
        if item.step == steps.COUNT and route.range is not None:
            term, tenure = self._ranges.known_leader(route.range.id).tenure
            step_requests.set_tenure_of_count(item, term, tenure >> 32, self.clock.now_us() + 1)
            item.since = item.voter = 0
            done = partial(self._on_count, item, done)
            check = self.oracle.quorum_checks.begin(route.range)
            if check is not None:
                item.since, item.voter = route.range.since, check.follower
                done = partial(_confirm_count, check, done)
        if item.step in (steps.LOCK, steps.INTEND) and route.range is not None:
            item.since, item.term = (
                route.range.since,
                max(self._ranges.known_leader(route.range.id).term, FIRST_TERM),
            )
            if item.step == steps.LOCK:
                item.era, item.next_entry = self.clock.era, self.oracle.moments.head + 1
        on_outcome = partial(self._on_reply, item.step, self._trips_after(item.step, route.range), done)
        self._writes.add(route, Request(route, item, (position,), Consistency.QUORUM, kind, on_outcome))

    def _on_count(self, item: RowRequest, done: OnReply, reply: Reply) -> None:
        """Keep a sequence's ceiling, which has its leader's time, in its place among the oracle's timestamps.

        Before a new leader stores one, an era begins. And while there is a change log, the oracle hears the ceiling's
        time before a client gets a number. Otherwise a row with that number could commit earlier on another server,
        and a log that ends between the two would restore a sequence that repeats the number.
        """
        if reply.status == steps.AGAIN and reply.detail == steps.NEEDS_ERA:
            self.oracle.ask(read_messages.NEW_ERA, partial(self._count_in_new_era, item, done, reply))
        elif reply.records and self._must_tell_oracle(int.from_bytes(reply.records[0], "big")):
            self.oracle.ask(read_messages.NEW_TIME, partial(_on_oracle_told, done, reply))
        else:
            done(reply)

    def _count_in_new_era(
        self, item: RowRequest, done: OnReply, refusal: Reply, timestamp: read_messages.ReadReply
    ) -> None:
        if timestamp.outcome == read_messages.DONE:
            self._ranges.known_leader(refusal.range).tenure = refusal.term, refusal.tenure
            self._send(item, done)
        else:
            done(Reply(steps.AGAIN, OF_ORACLE))

    def _must_tell_oracle(self, stored_us: int) -> bool:
        schedule = self._store.view.backups.schedule
        is_logged = schedule is not None and schedule.is_continuous
        return is_logged and self.oracle.moments.head_covering(stored_us) is None

    def _trips_after(self, step: StepKind, range_: Range | None) -> int:
        """Return the round trips that ``EXPLAIN`` shows for the client's request once this step is answered.

        A lock adds one if its leader is on another node. Taking numbers of a sequence (``COUNT``) needs a majority's
        confirmation, so it costs one even at a local leader, unless this node is the only replica.
        """
        if range_ is None or step not in (steps.LOCK, steps.COUNT):
            return 0
        if step == steps.COUNT:
            return int(range_.nodes != (self.peers.me,))
        return self._ranges.trips + (self._client.leader_of(range_) != self.peers.me)

    def _on_reply(self, step: StepKind, trips: int, done: OnReply, outcome: Outcome | RequestError) -> None:
        if self._ranges.is_closed:
            return
        self._ranges.trips = trips
        reply = decode_reply(outcome) if isinstance(outcome, Outcome) else Reply(steps.AGAIN)
        known = self._ranges.known_leader(reply.range)
        known.term = max(known.term, reply.term)
        self.clock.hear(reply.at_us)
        if reply.status == steps.DONE and step in _LOCKING and self._needs_era(known, reply):
            self.oracle.ask(read_messages.NEW_ERA, partial(self._on_new_era, step, done, known, reply))
        else:
            self._deliver(step, done, known, reply)

    def _needs_era(self, known: KnownLeader, reply: Reply) -> bool:
        """Whether the gateway must have the oracle begin a new era before it uses the locks of this reply.

        That is so if the range has a term or bounds new to this gateway, or has lost locks. A deposed leader may still
        be answering reads, and other transactions may rely on the lost locks. An era is the period for which one check
        of leadership holds: a new one makes leaders confirm their leadership again, and commits check their locks.
        """
        return (reply.term, reply.tenure) != known.tenure

    def _on_new_era(
        self,
        step: StepKind,
        done: OnReply,
        known: KnownLeader,
        reply: Reply,
        timestamp: read_messages.ReadReply,
    ) -> None:
        if timestamp.outcome == read_messages.DONE:
            known.tenure = reply.term, reply.tenure
            self._deliver(step, done, known, reply)
        else:
            done(Reply(steps.AGAIN, OF_ORACLE))

    def _deliver(self, step: StepKind, done: OnReply, known: KnownLeader, reply: Reply) -> None:
        if reply.status == steps.DONE and (step in _WRITING or step == steps.LOAD):
            known.index = max(known.index, reply.index)
        elif reply.is_final and self._is_stale(known, reply):
            reply = Reply(steps.AGAIN)
        done(reply)

    def _is_stale(self, known: KnownLeader, reply: Reply) -> bool:
        """Whether the reply may be a deposed leader's: this gateway has already heard of a later term in its range."""
        return reply.term < known.term


def _nodes_per_heartbeat(nodes: int, new_transactions: int) -> int:
    """Return how many nodes get the next heartbeat, given how many transactions have begun since the last.

    If every gateway told every node each time, the work would grow with the square of the cluster, so nodes take turns.
    Each node's turn must come before its lease on this gateway's locks expires. And a leader keeps an ended
    transaction's lock set (grant) until a heartbeat, so a gateway with many new transactions tells more nodes.
    """
    for_leases = -(-nodes // limits.HEARTBEAT_TURNS_MAX)
    for_grants = new_transactions // limits.HEARTBEAT_TRANSACTIONS
    return min(nodes, max(limits.HEARTBEAT_NODES_MIN, for_leases, for_grants))


def _confirm_count(check: QuorumCheck, done: OnReply, reply: Reply) -> None:
    """Pass on a reply with numbers of a sequence only once ``check`` confirms that their sender was still the leader.

    A deposed leader could give out numbers that are out of order. If the range's bounds differ from those that the
    check assumed, the leader has asked its majority itself, and the reply passes at once, as does a failure.
    """
    if reply.status == steps.DONE and reply.since == check.range.since:
        check.confirm(reply.term, partial(_on_count_checked, done, reply))
    else:
        done(reply)


def _on_oracle_told(done: OnReply, reply: Reply, timestamp: read_messages.ReadReply) -> None:
    done(reply if timestamp.outcome == read_messages.DONE else Reply(steps.AGAIN, OF_ORACLE))


def _on_count_checked(done: OnReply, reply: Reply, is_confirmed: bool) -> None:
    done(reply if is_confirmed else Reply(steps.AGAIN))
