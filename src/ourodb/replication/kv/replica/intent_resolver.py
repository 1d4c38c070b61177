"""Finds the status of transactions that have flushed intents, and resolves these once they have ended.

Such a transaction locks a *status key* before its first flush, and writes it with its commit. So the leader of that key
knows its status (``tell_status``). Each replica asks for it a few times a second, and whenever a read or a lock meets
an intent. After an abort each replica deletes its own intents. After a commit the leader resolves them through the log:
those that a request waits for at once, and the others piece after piece.

See docs/internals/large-transactions.md.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from ourodb.base import limits
from ourodb.base.ports import Scheduler, Store, value_of
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import OuroError, RequestError
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.messages.steps import Reply, TransactionStatus, decode_reply
from ourodb.replication.kv.replica.flushing import make_resolution
from ourodb.replication.kv.replica.leader_step import LeaderStep, intents_of
from ourodb.replication.messages import NotLeading
from ourodb.replication.peers import Peers, RequestClass
from ourodb.replication.ranges.client.writes import RangeWrites, Request
from ourodb.replication.ranges.replica.flushed_intents import Batch, FlushedIntents
from ourodb.replication.ranges.replica.intent_blocks import LAST
from ourodb.replication.ranges.replica.locks import Holder, Purpose
from ourodb.replication.ranges.replica.queue import Change
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.transactions.gateway import routes_of
from ourodb.replication.ranges.write_messages import Outcome
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.pieces import position_of
from ourodb.storage.records.record import greatest_timestamp

OnStatus = Callable[[TransactionStatus], None]
_Asker = tuple[RangeReplica, FlushedIntents, OnStatus]


def tell_status(step: LeaderStep, store: Store) -> None:
    """Tell a replica whether a large transaction is open, committing, committed or aborted (``steps.STATUS``).

    The transaction locks its status key before its first flush, and writes that key with its commit. So a value means
    committed, an intent committing, and a mere lock open. With none of these it can never commit. The caller has had a
    majority confirm this leader.
    """
    replica, position, table = step.replica, step.positions[0], step.replica.row_locks
    incarnation: int = step.store.view.schema.keyspaces[POSTGRES_KEYSPACE].tables[POSTGRES_TABLE].incarnation
    try:
        record = value_of(store, DATA, incarnation.to_bytes(4, "big") + position + ROW_BYTE)
    except OuroError as error:
        step.reply(Reply(steps.BROKEN, str(error).encode()))
        return
    grant = None if table is None else table.grants.get(step.transaction)
    status, at_us = TransactionStatus.ABORTED, 0
    if record:
        status, at_us = TransactionStatus.COMMITTED, greatest_timestamp(record)
    elif intents_of(replica).find(position, step.transaction) or (grant and grant.intends(position)):
        status = TransactionStatus.COMMITTING
        replica.deferred.flush()
    elif grant and position in grant.modes:
        status, at_us = TransactionStatus.OPEN, replica.applied_us
    step.reply(Reply(steps.DONE, bytes([status]), at_us))


class IntentResolver:
    """Looks after the flushed intents of one node's replicas."""

    def __init__(self, writes: RangeWrites, store: Store, peers: Peers, scheduler: Scheduler) -> None:
        self._writes = writes
        self._peers = peers
        self._scheduler = scheduler
        self._store = store
        self._next_askers: dict[bytes, list[_Asker]] = {}
        """For each transaction with a status request in flight, the askers that came after the request had left.

        Its answer could be older than what they have read, so they wait for the next request.
        """
        self._resolving: list[FlushedIntents] = []
        """The intents that are being resolved in the background."""

    def push(
        self, replica: RangeReplica, flushed: FlushedIntents, find: Callable[[], Batch], done: OnStatus
    ) -> None:
        """Deal with a large transaction's flushed (on-disk) intents that a read or a lock request has met.

        Unless the transaction is known to have committed, ask for its status; that never aborts it. If it is known to
        have committed, the leader turns a batch of the intents into rows, and a follower reports ``UNKNOWN``.

        Args:
            find: returns the batch of intents to resolve.
            done: gets a status that held at some time after this call, unless the replica stops. After ``COMMITTED``
                intents may remain, so the caller must look at its keys again.
        """
        if not flushed.commit_us:
            self._ask(replica, flushed, done)
        elif replica.leads:
            make, holder = (
                partial(_resolution, self._store, replica, flushed, find),
                Holder(b"", Purpose.SETTLE),
            )
            replica.lead(Change((), partial(_on_resolved, done), True, holder, flushed.commit_us, make), 0)
        else:
            done(TransactionStatus.UNKNOWN)

    def check(self, replica: RangeReplica) -> None:
        """Clean up a replica's flushed (on-disk) intents in the background, even if no request meets them.

        Ask for the status of each transaction that isn't known to have committed. For a committed one, start resolving
        its intents, unless that is under way.
        """
        for flushed in list(intents_of(replica).flushed.values()):
            if not flushed.commit_us:
                self._ask(replica, flushed, _ignore_status)
            elif flushed.resolving_until_ms <= self._peers.now_ms():
                self._resolve_next(replica, flushed, 1, TransactionStatus.COMMITTED)

    def catch_up(self, replica: RangeReplica, blocks: int) -> None:
        """Before a leader logs a flush of so many blocks, resolve as many, if committed transactions are piling up.

        Batch jobs can commit faster than the background resolves their blocks, and every read and lock has to look
        into each transaction that is left. So the jobs' flushes queue behind this entry, which slows the jobs down.
        """
        now_ms = self._peers.now_ms()
        waiting = [
            each
            for each in intents_of(replica).flushed.values()
            if each.commit_us and each.has_values and each.resolving_until_ms <= now_ms
        ]
        if len(waiting) > limits.UNRESOLVED_TRANSACTIONS_MAX:
            # The background begins with the oldest, which may be so large that small ones would pile up behind it.
            flushed = waiting[-1]
            self._resolve_batch(replica, flushed, blocks, partial(self._on_caught_up, replica, flushed))

    def _on_caught_up(
        self, replica: RangeReplica, flushed: FlushedIntents, status: TransactionStatus
    ) -> None:
        self._scheduler.soon(partial(self._resolve_next, replica, flushed, 1, status))

    def _ask(self, replica: RangeReplica, flushed: FlushedIntents, done: OnStatus) -> None:
        if flushed.name in self._next_askers:
            self._next_askers[flushed.name].append((replica, flushed, done))
        else:
            self._send_question([(replica, flushed, done)])

    def _send_question(self, askers: list[_Asker]) -> None:
        flushed = askers[0][1]
        key = steps.STATUS_KEYS + flushed.name[:-4]
        item, heard = step_requests.status(flushed.transaction, key), partial(self._on_reply, askers)
        routes = routes_of(self._writes, [(POSTGRES_KEYSPACE, position_of(key))], skips_dropped=True)
        for route, positions in routes.items():
            self._next_askers[flushed.name] = []
            self._writes.add(
                route, Request(route, item, positions, Consistency.QUORUM, RequestClass.PAXOS, heard)
            )

    def _on_reply(self, askers: list[_Asker], outcome: Outcome | RequestError) -> None:
        if later := self._next_askers.pop(askers[0][1].name):
            self._send_question(later)
        reply = decode_reply(outcome) if isinstance(outcome, Outcome) else Reply(steps.AGAIN)
        status = (
            TransactionStatus(reply.detail[0]) if reply.status == steps.DONE else TransactionStatus.UNKNOWN
        )
        for replica, flushed, done in askers:
            if status == TransactionStatus.OPEN:
                flushed.after_us = max(flushed.after_us, reply.at_us)
            elif status == TransactionStatus.COMMITTED:
                flushed.after_us, flushed.commit_us = reply.at_us - 1, reply.at_us
            elif status == TransactionStatus.ABORTED and _is_listed(replica, flushed):
                with suppress(OuroError):
                    self._forget(replica, flushed)
            done(status)

    def _forget(self, replica: RangeReplica, flushed: FlushedIntents) -> None:
        flushed.delete(self._store, replica.range.start, replica.range.end)
        del intents_of(replica).flushed[flushed.name]

    def _resolve_next(
        self, replica: RangeReplica, flushed: FlushedIntents, blocks: int, status: TransactionStatus
    ) -> None:
        """Take the next step in resolving a committed transaction's flushed intents in the background.

        If no value is left in this range, the replica deletes the locks and forgets the transaction. Otherwise the
        leader resolves one more batch of so many blocks. ``status`` is the result of the batch before; after a failure,
        the work stops until the next ``check``.
        """
        now_ms, range_ = self._peers.now_ms(), replica.range
        flushed.resolving_until_ms = 0
        self._resolving = [each for each in self._resolving if each.resolving_until_ms > now_ms]
        if status != TransactionStatus.COMMITTED or not _is_listed(replica, flushed):
            return
        # A failed read or write of the store may be ignored here, since the periodic ``check`` starts this work again.
        with suppress(OuroError):
            flushed.skip_resolved(self._store, range_.start, range_.end)
            if not flushed.has_values:
                self._forget(replica, flushed)
            elif replica.leads and len(self._resolving) < limits.RESOLUTIONS_AT_ONCE_MAX:
                self._resolving.append(flushed)
                self._resolve_batch(
                    replica, flushed, blocks, partial(self._rest, replica, flushed, blocks, now_ms)
                )

    def _resolve_batch(
        self, replica: RangeReplica, flushed: FlushedIntents, blocks: int, done: OnStatus
    ) -> None:
        flushed.resolving_until_ms = self._peers.now_ms() + limits.OPEN_LEASE_MS
        spans = [(replica.range.start, replica.range.end or LAST)]
        self.push(replica, flushed, partial(flushed.batch_among, self._store, spans, False, blocks), done)

    def _rest(
        self,
        replica: RangeReplica,
        flushed: FlushedIntents,
        blocks: int,
        began_ms: int,
        status: TransactionStatus,
    ) -> None:
        """Pause before the next batch of intents is resolved, so that clients don't queue behind this background work.

        The pause is a multiple of the time that the last batch took, so it grows when the replicas are busy. Larger
        batches save log entries, but clients wait behind each. So a batch has several blocks only if they are quick.
        """
        taken_ms = self._peers.now_ms() - began_ms
        rest_ms = min(limits.RESOLUTION_REST_FACTOR * taken_ms, limits.OPEN_LEASE_MS // 2)
        blocks = min(max(blocks * limits.RESOLUTION_ENTRY_MS // max(taken_ms, 1), 1), limits.ENTRY_BLOCKS_MAX)
        flushed.resolving_until_ms = self._peers.now_ms() + limits.OPEN_LEASE_MS
        self._scheduler.after(rest_ms, partial(self._resolve_next, replica, flushed, blocks, status))


def _is_listed(replica: RangeReplica, flushed: FlushedIntents) -> bool:
    return replica.can_give and intents_of(replica).flushed.get(flushed.name) is flushed


def _resolution(
    store: Store, replica: RangeReplica, flushed: FlushedIntents, find: Callable[[], Batch]
) -> list[Mutation]:
    """Return the mutations that turn a batch of a committed transaction's flushed intents into rows.

    The leader calls this only as it makes the log entry. If ``find`` ran earlier, a new leader might not yet have
    applied the entries with the intents' values. Raises ``NotLeading`` if the batch is no longer within the range.
    """
    batch, range_ = find(), replica.range
    if batch.first and not (range_.has(batch.first) and range_.has(batch.last)):
        raise NotLeading(0)
    if len(batch.parts) == 1:
        # To resolve a few keys of a block, each replica rewrites the rest of it. Clients that go from row to row would
        # cause that a thousand times. So a request that needs only one block resolves all that the range has of it.
        block = flushed.values.block_from(store, batch.first)
        whole = None if block is None else block.within(range_.start, range_.end)
        assert whole is not None, "a part comes from a stored block"
        batch = Batch([], [whole])
    return make_resolution(flushed, batch)


def _on_resolved(done: OnStatus, error: Exception | None) -> None:
    done(TransactionStatus.COMMITTED if error is None else TransactionStatus.UNKNOWN)


def _ignore_status(status: TransactionStatus) -> None:
    """Do nothing: no request waits for this status, and ``_on_reply`` has already recorded it for the replica."""
