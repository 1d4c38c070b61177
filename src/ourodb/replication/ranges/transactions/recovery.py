"""Ends transactions over several ranges: resolves their intents, and deletes their records.

As a rule the first leader sees to that, right after the commit or the abort. If it dies or is cut off, the other
leaders do. A leader with an old intent asks the range of the first partition for the record. If the transaction still
has its lock there, and a lease (``heartbeats``), that range's leader tells it to ask again. Otherwise it cancels the
lock, lets an entry under way end, and confirms that it still leads. So its answer is final: only a holder of that lock
could have committed. The first partition of a later keyspace answers the same way, but not finally while it has an
intent itself. A leader with an old record deletes it once no range has an intent of it any more.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from ourodb.cql.wire.codes import Consistency
from ourodb.errors import RequestError
from ourodb.replication.messages import Aborted, NotLeading
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.writes import RangeWrites, Request
from ourodb.replication.ranges.replica.intents import Noted, struck
from ourodb.replication.ranges.replica.locks import Holder, Purpose
from ourodb.replication.ranges.replica.queue import Change, OnCommitted
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_intents import RowIntents
from ourodb.replication.ranges.replica.transaction_records import Place
from ourodb.replication.ranges.routes import RangeRoute
from ourodb.replication.ranges.transactions.gateway import OnOutcome, routes_of
from ourodb.replication.ranges.write_messages import Outcome, Resolve, Status
from ourodb.storage.records.mutation import Mutation, decode_mutations
from ourodb.storage.records.shift import with_commit_time

LOOK_MS: Final = 250
LEFT_MS: Final = 750
"""After this time, a transaction with a live coordinator has ended or has a lease."""
AGAIN_MS: Final = 2_000
"""The delay before a leader asks again for a record."""
RECORDS_MS: Final = 3_000
"""The time between two checks of the records. A record that is there at two checks was left behind."""
FORGET_MS: Final = 100
"""How long records are collected, to be deleted in one entry."""


class Recovery:
    """Resolves and recovers the transactions in the ranges that one node leads.

    Attributes:
        settled: how many intents this node resolved because the first leader didn't.
        recover_rows: looks after the intents of open transactions in a range; set by their server.
        check_flushed: does the same for flushed intents, at followers too.
    """

    def __init__(self, writes: RangeWrites) -> None:
        self.settled = 0
        self.recover_rows: Callable[[RangeReplica], None]
        self.check_flushed: Callable[[RangeReplica], None]
        self._writes = writes
        self._client = writes.client
        self._due_ms: dict[Noted, int] = {}
        """When the record of an intent is to be asked for."""
        self._records: set[bytes] = set()
        """The transactions whose records were there at the last check."""
        self._needless: dict[RangeReplica, list[tuple[bytes, bytes]]] = {}
        """The position and the transaction of each record that is to be deleted."""

    def start(self) -> None:
        """Start the periodic checks of intents and records."""
        self._client.scheduler.after(LOOK_MS, self._check_intents)
        self._client.scheduler.after(RECORDS_MS, self._check_records)

    # The first leader

    def committed(
        self,
        replica: RangeReplica,
        transaction: bytes,
        position: bytes,
        others: Sequence[Place],
        at_us: int,
        applied: Callable[[], None] | None = None,
    ) -> None:
        """Have the other partitions apply their intents; then delete the record at this position.

        Args:
            applied: called if all confirm that they have applied them.
        """
        resolved = partial(self._on_all_applied, replica, position, transaction, applied)
        self._ask_all(others, transaction, at_us, resolved)

    def _on_all_applied(
        self, replica: RangeReplica, position: bytes, transaction: bytes, applied: Callable[[], None] | None
    ) -> None:
        self._forget(replica, position, transaction)
        if applied is not None:
            applied()

    def aborted(self, transaction: bytes, others: Sequence[Place]) -> None:
        """Have the other partitions drop their locks and intents."""
        self._ask_all(others, transaction, 0, lambda: None)

    def _ask_all(
        self, partitions: Sequence[Place], transaction: bytes, at_us: int | None, resolved: Callable[[], None]
    ) -> None:
        """Ask the leaders of these partitions as ``_ask`` does; call ``resolved`` if all say that no intent is left."""
        routes = routes_of(self._writes, partitions, skips_dropped=True)
        left = len(routes)

        def on_reply(outcome: Outcome | RequestError | None) -> None:
            nonlocal left
            if outcome is None or (isinstance(outcome, Outcome) and not outcome.has_intent):
                left -= 1
                if not left:
                    resolved()

        if not routes:
            resolved()
        for route, positions in routes.items():
            self._ask(route, positions, transaction, at_us, on_reply)

    def _ask(
        self,
        route: RangeRoute,
        positions: list[bytes],
        transaction: bytes,
        at_us: int | None,
        on_reply: OnOutcome,
    ) -> None:
        """Send a ``Resolve`` with this time; for None, a ``Status``."""
        item = Status(transaction, positions) if at_us is None else Resolve(transaction, positions, at_us)
        request = Request(route, item, positions, Consistency.QUORUM, RequestClass.PAXOS, on_reply)
        request.may_repeat = True
        self._writes.add(route, request)

    def _forget(self, replica: RangeReplica, position: bytes, transaction: bytes) -> None:
        if not self._needless:
            self._client.scheduler.after(FORGET_MS, self._delete_records)
        self._needless.setdefault(replica, []).append((position, transaction))

    def _delete_records(self) -> None:
        """Delete the needless records. ``_check_records`` finds those that a split or an election leaves."""
        needless, self._needless = self._needless, {}
        for replica, records in needless.items():
            intent_table, has = replica.intents.incarnation, replica.range.has
            deletions = [
                struck(intent_table, position, id, replica.last_us)
                for position, id in records
                if has(position)
            ]
            if deletions:
                replica.lead(Change(deletions, lambda error: None, True, Holder(b"", Purpose.SETTLE)))

    # When the first leader doesn't

    def _check_intents(self) -> None:
        """Ask for the records of overdue intents. Nearly all intents are gone before they are due."""
        client = self._client
        client.scheduler.after(LOOK_MS, self._check_intents)
        now_ms, before, self._due_ms = client.peers.now_ms(), self._due_ms, {}
        due: dict[tuple[RangeReplica, bytes, Place], list[Noted]] = {}
        for replica in client.range_store.replicas.values():
            if isinstance(replica.intents, RowIntents) and replica.intents.flushed and replica.can_give:
                self.check_flushed(replica)
            if replica.intents.by_position and replica.leads:
                if isinstance(replica.intents, RowIntents):
                    self.recover_rows(replica)
                    continue
                for position, intents in replica.intents.by_position.items():
                    for transaction, intent in intents.items():
                        due_ms = self._due_ms[intent] = before.get(intent, now_ms + LEFT_MS)
                        if due_ms <= now_ms and replica.range.has(position):
                            self._due_ms[intent] = now_ms + AGAIN_MS
                            due.setdefault((replica, transaction, intent.decoded.first), []).append(intent)
        for (replica, transaction, first), old in due.items():
            self.ask_for_record(first, transaction, partial(self._resolve_here, replica, transaction, old))

    def ask_for_record(self, first: Place, transaction: bytes, on_reply: OnOutcome) -> None:
        routes = routes_of(self._writes, (first,), skips_dropped=True)
        if not routes:
            # The record has gone with its keyspace.
            on_reply(Outcome())
        for route, positions in routes.items():
            self._ask(route, positions, transaction, None, on_reply)

    def _resolve_here(
        self, replica: RangeReplica, transaction: bytes, intents: list[Noted], status: Outcome | RequestError
    ) -> None:
        if not isinstance(status, Outcome):
            return
        if status.has_intent:
            # It is under way, or that partition is asking for its own record: ask again at the next check.
            self._due_ms.update(dict.fromkeys(intents, 0))
        else:
            self.settled += len(intents)
            positions = [intent.position for intent in intents]
            resolve(self, replica, Resolve(transaction, positions, status.at_us), lambda error: None)

    def _check_records(self) -> None:
        self._client.scheduler.after(RECORDS_MS, self._check_records)
        before, self._records = self._records, set()
        for replica in self._client.range_store.replicas.values():
            if replica.intents.records and replica.leads and not isinstance(replica.intents, RowIntents):
                for transaction, record in replica.intents.records.items():
                    self._records.add(transaction)
                    if transaction in before and replica.range.has(record.position):
                        forget = partial(self._forget, replica, record.position, transaction)
                        self._ask_all(record.others, transaction, None, forget)


def resolve(recovery: Recovery, replica: RangeReplica, item: Resolve, done: OnCommitted) -> None:
    """Apply or remove a transaction's intents in a range that this node leads."""
    if not all(map(replica.range.has, item.positions)):
        done(NotLeading(0))
        return
    if not item.at_us:
        replica.locks.give_up(item.transaction)
    make, end = (
        partial(_resolution, replica, item, done),
        partial(_on_resolved, recovery, replica, item, done),
    )
    holder = Holder(item.transaction, Purpose.SETTLE, 0, frozenset(item.positions))
    # Also where the transaction has only read, the next change must be later than its commit.
    replica.lead(Change((), end, True, holder, least_us=item.at_us, make=make))


def resolved_changes(replica: RangeReplica, item: Resolve) -> list[Mutation]:
    """The changes in a transaction's intents, and the end of these."""
    intents, transaction, at_us = replica.intents, item.transaction, item.at_us
    made: list[Mutation] = []
    for position in item.positions:
        intent = intents.by_position.get(position, {}).get(transaction)
        if intent is not None:
            changes = decode_mutations(intent.decoded.changes) if at_us else []
            made += [with_commit_time(change, at_us) for change in changes]
            # A record replaces the intent. At a replica that fetches its rows, a deletion would hide both.
            if not changes or changes[-1].incarnation != intents.incarnation:
                made.append(struck(intents.incarnation, position, transaction, replica.last_us))
    return made


def _resolution(replica: RangeReplica, item: Resolve, done: OnCommitted) -> list[Mutation] | None:
    """Return the mutations that resolve the intents, for ``Change.make``."""
    made = resolved_changes(replica, item)
    if not made:
        # A deposed leader may not have the intents yet, and the record must stay for them.
        replica.read(partial(_on_no_intents, item, done))
    return made or None


def _on_no_intents(item: Resolve, done: OnCommitted, error: Exception | None) -> None:
    # The intents of a commit may have been removed, if the record had gone with its keyspace.
    done(Aborted("the intents were resolved before") if error is None and item.at_us else error)


def _on_resolved(
    recovery: Recovery, replica: RangeReplica, item: Resolve, done: OnCommitted, error: Exception | None
) -> None:
    """Report a resolution's outcome. If it has left a record, resolve that record's intents next."""
    found = replica.intents.records.get(item.transaction)
    if error is None and found is not None and found.position in item.positions:
        recovery.committed(replica, item.transaction, found.position, found.others, item.at_us)
    done(error)


def status(
    replica: RangeReplica,
    item: Status,
    answer: Callable[[Outcome | Exception], None],
    *,
    is_alive: bool = False,
) -> None:
    """Say whether a transaction has committed in a range that this node leads. After a "no" it can't any more.

    Args:
        is_alive: it has a lease on this node.
    """

    def on_confirmed(error: Exception | None) -> None:
        intents = replica.intents
        record = intents.records.get(item.transaction)
        has_intent = any(
            item.transaction in intents.by_position.get(position, ()) for position in item.positions
        )
        answer(error or Outcome(at_us=0 if record is None else record.at_us, has_intent=has_intent))

    def on_cancelled(error: Exception | None) -> None:
        if error is None:
            replica.read(on_confirmed)
        else:
            answer(error)

    if is_alive and replica.leads and replica.locks.has_any(item.transaction):
        answer(Outcome(has_intent=True))
    elif all(map(replica.range.has, item.positions)):
        holder = Holder(item.transaction, Purpose.GIVE_UP, 0, frozenset(item.positions))
        replica.lead(Change((), on_cancelled, holder=holder))
    else:
        answer(NotLeading(0))
