"""Serves the steps (a gateway's requests) of open transactions at one node's leaders, and frees abandoned locks.

A gateway may die, or its request to release locks may get lost. So each gateway sends heartbeats that list its open
transactions. A transaction is *alive* until a heartbeat that was sent after its start omits it, its server's seat ends,
or the gateway is silent for ``limits.OPEN_LEASE_MS``. A wrong verdict is safe: a transaction that is taken for dead
loses its locks, and aborts.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import NodeId, Random
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.steps import Reply
from ourodb.replication.kv.replica.counters import Counters
from ourodb.replication.kv.replica.granted_step import GrantedStep
from ourodb.replication.kv.replica.intent_resolver import IntentResolver, tell_status
from ourodb.replication.kv.replica.leader_step import LatestCommit, LeaderStep
from ourodb.replication.kv.replica.lock_losses import LockLosses
from ourodb.replication.kv.replica.lock_room import LockRoom
from ourodb.replication.kv.replica.lock_wait import LockWait
from ourodb.replication.kv.replica.locking_step import LockingStep
from ourodb.replication.kv.replica.resolution import SETTLING, recover, settle
from ourodb.replication.kv.replica.timestamp_oracle import OracleHost
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_locks import RowGrant, RowLocks
from ourodb.replication.ranges.transactions.notices import FlushRequest, Notices, SeatHeartbeat, SeatMessage
from ourodb.replication.ranges.transactions.participant import OnAnswer, Participants
from ourodb.replication.ranges.write_messages import RowRequest

_WORK: Final = (steps.LOCK, steps.PREPARE, steps.INTEND, steps.COMMIT, steps.RESOLVE)
"""The steps that count as a range's load. Bulk loads and background cleanup don't."""


class Lease:
    """What a node knows from one gateway's heartbeats: which of its transactions are open.

    Attributes:
        last, listed, piece_ms: as the newest ``SeatHeartbeat`` has them.
        until_ms: unless the gateway is heard again, its transactions count as dead from then on.
    """

    def __init__(self) -> None:
        self.last = b""
        self.listed: frozenset[bytes] = frozenset()
        self.until_ms = self.piece_ms = 0

    def omits(self, transaction: bytes) -> bool:
        """Whether the last heartbeat shows that a transaction has ended. It says nothing of ids after ``last``."""
        return transaction <= self.last and transaction not in self.listed


class LockServer:
    """Serves the steps for all ranges that one node leads. Its timer runs only while there are locks to watch."""

    def __init__(
        self,
        shared: Participants,
        notices: Notices,
        oracle_host: OracleHost,
        random: Random,
        keys_max: int,
    ) -> None:
        self._oracle_host = oracle_host
        self.shared = shared
        self.notices = notices
        self._store = shared.client.range_store
        self._peers = shared.client.peers
        self._scheduler = shared.client.scheduler
        self._row_store = shared.rows.store
        self._waiting: dict[RowGrant, LockWait] = {}
        self._samples: deque[tuple[int, list[bytes]]] = deque(
            maxlen=limits.HOT_ROWS_MS // limits.ROW_LOCK_TICK_MS
        )
        self._leases: dict[int, Lease] = {}
        self._latest_commit = LatestCommit()
        self._progress_ms = 0
        """When a heartbeat last showed that a long commit goes on; 0: never."""
        self._counters = Counters(self._row_store, random)
        self.resolver = IntentResolver(shared.writes, self._row_store, self._peers, self._scheduler)
        self._losses = LockLosses(self._store)
        self.room = LockRoom(self._store, notices, keys_max)
        self._alarm = Alarm(self._scheduler, limits.ROW_LOCK_TICK_MS, self._tick)
        notices.listeners[SeatHeartbeat] = self._on_heartbeat
        # A gateway replaces these listeners, if this node has one.
        notices.listeners[SeatMessage] = notices.listeners[FlushRequest] = lambda sender, message: None
        shared.recovery.recover_rows = partial(recover, shared.recovery, self.is_alive)
        shared.recovery.check_flushed = self.resolver.check
        self._store.on_locks_adopted = self._renew_leases

    def commits_advance(self) -> bool:
        """Whether a heartbeat has reported progress of some gateway's long commit within the last read timeout.

        A read that waits for a commit's intents then has a reason to wait on, rather than fail.
        """
        return self._progress_ms > 0 and self._peers.now_ms() - self._progress_ms <= limits.READ_TIMEOUT_MS

    def count_locks(self) -> int:
        """Return how many keys are locked in the memory of this node's leaders."""
        tables = [replica.row_locks for replica in self._store.replicas.values()]
        return sum([table.count for table in tables if table is not None])

    def awaited(self) -> list[bytes]:
        """Return the keys that had lock waiters in the last ``HOT_ROWS_MS``, as positions, to show contended rows.

        The waiters are sampled at each tick, so a position appears once for each waiter and tick.
        """
        since_ms = self._peers.now_ms() - limits.HOT_ROWS_MS
        return [position for at_ms, positions in self._samples if at_ms > since_ms for position in positions]

    def serve(self, replica: RangeReplica, request: RowRequest, answer: OnAnswer) -> None:
        if request.step in (steps.LOAD, steps.FLUSH) and getattr(self._row_store, "is_behind", False):
            later = partial(self._serve, replica, request, answer)
            self._scheduler.after(limits.LOAD_DELAY_MS, later)
        else:
            self._serve(replica, request, answer)

    def _serve(self, replica: RangeReplica, request: RowRequest, answer: OnAnswer) -> None:
        step = LeaderStep(self._store, replica, request, answer, self._latest_commit)
        if not step.is_still_valid():
            step.refuse()
            return
        if step.kind == steps.STATUS:
            step.confirm(partial(tell_status, step, self._row_store))
            return
        lease = self._lease_of(step.transaction)
        lease.until_ms = self._peers.now_ms() + limits.OPEN_LEASE_MS
        if step.kind in _WORK:
            self._store.count(replica, step.positions[0])
        if step.kind in (steps.COMMIT, steps.RESOLVE):
            self._latest_commit.note(request)
        if step.kind in SETTLING:
            settle(step)
        elif step.kind == steps.COUNT:
            self._store.count(replica, step.positions[0])
            self._counters.count(step)
            self._alarm.arm()
        elif lease.omits(step.transaction):
            step.reply(Reply(steps.LOST))
        elif step.kind == steps.LOCK and self.room.refuses(request):
            step.reply(Reply(steps.CROWDED))
        else:
            table = replica.begin_row_locks()
            before = table.size
            locking = LockingStep(GrantedStep(step, table, self._row_store), self._oracle_host)
            locking.begin(self.resolver, self._scheduler, self._waiting, self._losses)
            self.room.size += table.size - before
            self._alarm.arm()

    def is_alive(self, transaction: bytes, now_ms: int = 0) -> bool:
        seat = steps.seat_of(transaction)
        lease = self._leases.get(seat)
        return (
            lease is not None
            and lease.until_ms > (now_ms or self._peers.now_ms())
            and not lease.omits(transaction)
            and seat in self._store.seats
        )

    def _lease_of(self, transaction: bytes) -> Lease:
        seat = steps.seat_of(transaction)
        lease = self._leases.get(seat)
        if lease is None:
            has_ended = self._store.view.seat_has_ended
            self._leases = {number: each for number, each in self._leases.items() if not has_ended(number)}
            lease = self._leases[seat] = Lease()
        return lease

    def _renew_leases(self, table: RowLocks) -> None:
        """Start the expiry timeout afresh for each transaction in a lock table that another leader has handed over.

        This node may have had no heartbeat from their gateways yet, and would otherwise free the locks at once.
        """
        for transaction, grant in table.grants.items():
            if not grant.is_void:
                self._lease_of(transaction).until_ms = self._peers.now_ms() + limits.OPEN_LEASE_MS
        self._alarm.arm()

    def _may_commit(self, grant: RowGrant) -> bool:
        """Whether a transaction may still try to commit in the belief that it holds these locks.

        That is so if a reply has told its gateway of the locks, and no heartbeat has shown the transaction as ended.
        """
        lease = self._leases.get(steps.seat_of(grant.transaction))
        is_omitted = lease is not None and lease.omits(grant.transaction)
        return grant.named_ms >= 0 and not is_omitted

    def _on_heartbeat(self, sender: NodeId, heartbeat: SeatHeartbeat) -> None:
        lease = self._lease_of(heartbeat.last)
        if heartbeat.last >= lease.last:
            if heartbeat.piece_ms > lease.piece_ms:
                lease.piece_ms, self._progress_ms = heartbeat.piece_ms, self._peers.now_ms()
            lease.last, lease.listed = heartbeat.last, frozenset(heartbeat.transactions)
            lease.until_ms = self._peers.now_ms() + limits.OPEN_LEASE_MS

    def _expire(self, table: RowLocks, now_ms: int) -> None:
        alive: set[bytes] = set()
        has_loss = False
        for transaction, grant in table.grants.items():
            if self.is_alive(transaction, now_ms):
                alive.add(transaction)
            elif self._may_commit(grant):
                has_loss = True
                if not grant.is_void and grant.modes and steps.seat_of(transaction) in self._store.seats:
                    self._losses.note_expiry(transaction, now_ms)
        table.losses += has_loss
        table.expire(alive.__contains__)

    def _tick(self) -> None:
        now_ms = self._peers.now_ms()
        tables: list[RowLocks] = []
        for replica in list(self._store.replicas.values()):
            table = replica.locks.rows
            if table is None:
                continue
            table.wake_readers()
            if replica.term > table.term or not replica.can_give:
                replica.locks.rows = None
                continue
            if table.grants:
                self._expire(table, now_ms)
            if table.grants or table.readers:
                self._alarm.arm()
            tables.append(table)
        self.room.check(tables, now_ms)
        if self._waiting:
            self._samples.append((now_ms, [grant.awaited for grant in self._waiting if grant.awaited]))
        for waiter in list(self._waiting.values()):
            waiter.tick(now_ms)
