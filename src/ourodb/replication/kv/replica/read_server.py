"""Answers a gateway's reads and timestamp requests (its *questions*) from this node's replicas.

A deposed leader, or a commit under way, could make a read miss a write from before its snapshot. So the leader answers
only once a majority has confirmed it in the read's era, and the earlier intents on the read's keys have ended. If the
leader lacks the history, or the asker's node has the same rows, any replica that has applied as much may answer. After
every wait the server checks all this again, and it reads the rows directly after its last check, without a further
wait.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import DiskRoom, Link, NodeId, Ports, Store
from ourodb.base.time_slices import SlicedWork, drive
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.errors import OuroError
from ourodb.replication.kv.messages.read_messages import (
    ASKS_VOTER,
    BROKEN,
    COMMIT_ADVANCES,
    COMMIT_UNDER_WAY,
    DEPOSED,
    DONE,
    ELSEWHERE,
    FORWARD,
    HIDDEN,
    IDLE_RANGE,
    LEFT,
    NOT_KEPT,
    Advance,
    Changes,
    Get,
    IdleRanges,
    OnReadReply,
    Question,
    ReadReply,
    Sample,
    Scan,
    TermRequest,
    TimestampRequest,
    decode_question,
    encode,
)
from ourodb.replication.kv.messages.steps import TransactionStatus
from ourodb.replication.kv.replica.change_server import ChangeServer
from ourodb.replication.kv.replica.flushed_reads import (
    Met,
    has_run_of_new_rows,
    intents_met,
    push_all,
    scan_up_to,
)
from ourodb.replication.kv.replica.leader_step import intents_of
from ourodb.replication.kv.replica.lock_server import LockServer
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_POSITION, OracleHost
from ourodb.replication.kv.replica.versions import EVER_US, Versions, is_long_get
from ourodb.replication.messages import NotKept, encode_failure
from ourodb.replication.peers import Peers
from ourodb.replication.ranges.replica.clearing import clearing
from ourodb.replication.ranges.replica.flushed_intents import IntentReader
from ourodb.replication.ranges.replica.queue import Change
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.row_locks import RowLocks
from ourodb.replication.ranges.store import RangeStore
from ourodb.replication.replica.replica import Handler, Replica
from ourodb.storage.engine.block_samples import sample_blocks
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.keys import next_position
from ourodb.storage.rows import Rows, TableRows
from ourodb.storage.write.checked_spans import CheckedSpans


class SeatReadServer:
    """Serves SEAT_READ for all ranges of one node.

    Attributes:
        keys_read: how many rows and values it has read for its answers.
        forward: takes another gateway's seat and timestamp request; set by this node's gateway.
    """

    def __init__(
        self,
        store: RangeStore,
        peers: Peers,
        rows: Rows,
        replica: Replica,
        ports: Ports,
        oracle_host: OracleHost,
        lock_server: LockServer,
    ) -> None:
        self._lock_server = lock_server
        self._resolver = lock_server.resolver
        self._peers = peers
        self._store = store
        self._rows = rows
        self._replica = replica
        self._slicer = replica.slicer
        self._ports = ports
        self._oracle_host = oracle_host
        self._checks_alarm = Alarm(ports.scheduler, limits.CHECKS_TICK_MS, self._age_checks)
        self.changes = ChangeServer(lock_server, store.logs, ports)
        self.keys_read = 0
        self.forward: Callable[[int, TimestampRequest, OnReadReply], None] = _refuse_to_forward

    def handlers(self) -> dict[int, Handler]:
        """The message handlers, by verb."""
        return {Verb.SEAT_READ: self._on_question}

    def _on_question(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        if epoch > self._peers.epoch:
            again = partial(self._on_question, link, node, request, epoch, body)
            self._replica.park(epoch, again, partial(self._refuse, link, request))
        else:
            self.serve(decode_question(body), partial(self._reply, link, request))

    def _reply(self, link: Link, request: int, answer: ReadReply) -> None:
        self._peers.reply(link, Verb.SEAT_READ, request, encode(answer))

    def _refuse(self, link: Link, request: int, error: Exception) -> None:
        self._peers.fail(link, Verb.SEAT_READ, request, encode_failure(error))

    def serve(
        self, question: Question, done: OnReadReply, has_turn: bool = False, confirmed_term: int = 0
    ) -> None:
        """Answer a question, if possible at once. A replica that stops may never answer.

        Args:
            has_turn: the question is a scan that was put off because of slow disk seeks, and must now run.
            confirmed_term: the term in which a majority has confirmed this leader since the question came; 0: none.
        """
        replica, item = self._store.replicas.get(question.range), question.item
        if self._is_deposed(question.seat):
            done(ReadReply(DEPOSED))
        elif isinstance(item, TimestampRequest) and item.flags & FORWARD:
            self._store.loads.other_requests += 1
            self.forward(question.seat, item, done)
        elif isinstance(item, TermRequest):
            self._store.loads.other_requests += 1
            done(ReadReply(DONE, term=self.term_in(question.range, question.since, item.forced)))
        elif isinstance(item, IdleRanges):
            done(self._idle_ranges(question, item))
        elif replica is None or not self._has_range(replica, question.since):
            self._send_elsewhere(question, done)
        elif not self._may_answer(replica, question, confirmed_term):
            self._serve_as_leader(replica, question, done)
        elif isinstance(item, (Scan, Changes)) and self._ports.store.is_held_up and not has_turn:
            self._slicer.put_off(
                self._serve_in_turn(question, done, confirmed_term), partial(_reply_broken, done)
            )
        elif isinstance(item, (Get, Scan)):
            self._read(replica, question, item, done)
        elif isinstance(item, TimestampRequest):
            self._ask_oracle(replica, question, item, done)
        elif isinstance(item, Changes):
            self.changes.serve(replica, self._table(), item, done, partial(self.serve, question, done))
        elif isinstance(item, Sample):
            done(self._sample(replica, item))
        else:
            done(_answer_of(replica))

    def _idle_ranges(self, question: Question, item: IdleRanges) -> ReadReply:
        """Name the unchanged ranges whose leaders here are confirmed in the question's era. It wakes none."""
        self.changes.hold_logs(item.after_us)
        idle = [
            IDLE_RANGE.pack(replica.range.id, replica.range.since, replica.range.forced)
            for replica in self._store.replicas.values()
            if replica.has_pieces
            and self._has_range(replica, replica.range.since)
            and self._may_answer(replica, question, 0)
            and self.changes.is_idle(replica, item.after_us, item.at_us)
        ]
        return ReadReply(DONE, cells=b"".join(idle))

    def term_in(self, number: int, since: int, forced: int) -> int:
        """Return the Raft term of this node's replica of a range, by which a gateway confirms the range's leader.

        Return 0 if the term proves nothing: the replica is missing or has other bounds than ``since`` names, it differs
        from the asker about the last forced recovery, or it may have lost its record of a vote in a later term.
        """
        replica = self._store.replicas.get(number)
        if replica is None or not self._has_range(replica, since):
            return 0
        return replica.term if replica.lifecycle.remembers and replica.lifecycle.forced == forced else 0

    def _is_deposed(self, seat: int) -> bool:
        """Whether the asking server's seat (its registration, a fencing token) has ended, by this node's metadata.

        A range bars an ended seat by logging an entry that names a later version of the metadata. There is no need to
        look for that entry here: a replica applies it only once its own node has that version, which shows the seat's
        end.
        """
        return seat not in self._store.seats and self._store.view.seat_has_ended(seat)

    def _has_range(self, replica: RangeReplica, since: int) -> bool:
        """Whether the replica runs, and its range still has the bounds that the asker knows, which ``since``
        identifies.

        After a restart, the replica may have applied entries of a later metadata epoch than its node has reached. It
        serves nothing until the node has caught up.
        """
        is_known = replica.machine.epoch_applied <= self._store.applied_epoch()
        return is_known and replica.can_give and replica.range.since == since and not replica.range.sealed

    def _may_answer(self, replica: RangeReplica, question: Question, confirmed_term: int) -> bool:
        """Whether the replica may answer now, without first having a majority confirm that it leads."""
        item, table = question.item, replica.row_locks
        if confirmed_term == replica.term and replica.may_grant:
            return True
        if question.index:
            return self._has_applied(replica, question.index, question.term)
        if isinstance(item, TimestampRequest):
            term = replica.term if item.flags & ASKS_VOTER else item.term
            return replica.may_grant and replica.group.is_confirmed_by(NodeId(item.voter), term)
        return replica.may_grant and table is not None and 0 < question.era == table.era

    def _has_applied(self, replica: RangeReplica, index: int, term: int) -> bool:
        if replica.applied < index:
            replica.learn_committed(index, term)
        return index <= replica.applied and replica.can_give

    def _send_elsewhere(self, question: Question, done: OnReadReply) -> None:
        done(ReadReply(ELSEWHERE, leader=self._store.leader_of(question.range)))

    def _report_commit(self, question: Question, done: OnReadReply) -> None:
        """Answer a read that a commit under way blocks, so that the gateway asks again.

        The reason says whether some long commit has made progress lately. If so, the gateway extends the read's
        timeout.
        """
        reason = COMMIT_ADVANCES if self._lock_server.commits_advance() else COMMIT_UNDER_WAY
        done(ReadReply(ELSEWHERE, leader=self._store.leader_of(question.range), reason=reason))

    def _serve_in_turn(self, question: Question, done: OnReadReply, confirmed_term: int) -> SlicedWork[None]:
        self.serve(question, done, True, confirmed_term)
        yield 1

    def _serve_as_leader(self, replica: RangeReplica, question: Question, done: OnReadReply) -> None:
        """Prove that this replica leads, and then serve the question again. A follower sends the gateway elsewhere.

        The proof is a round to a majority, or for an ``Advance`` the commit of the log entry that it asks for.
        """
        item, confirmed = question.item, partial(self._on_leadership_confirmed, replica, question, done)
        if not replica.leads or (
            isinstance(item, Advance) and _clears_intents(self._ports.store, replica, item)
        ):
            self._send_elsewhere(question, done)
        elif isinstance(item, Advance):
            table = self._table().table.incarnation
            mutations = [clearing(table, start, end, dead_us) for start, end, dead_us in item.cleared]
            change = Change(mutations, confirmed, least_us=item.after_us + 1)
            change.clears = bool(mutations)
            change.space = DiskRoom.CRITICAL if mutations else None
            replica.lead(change, 0)
        else:
            replica.read(confirmed, 0)

    def _on_leadership_confirmed(
        self, replica: RangeReplica, question: Question, done: OnReadReply, error: Exception | None
    ) -> None:
        if error is not None or not replica.may_grant:
            self._send_elsewhere(question, done)
            return
        if question.era:
            replica.begin_row_locks().era = question.era
        self.serve(question, done, False, replica.term)

    def _on_intents_resolved(self, question: Question, done: OnReadReply, error: Exception | None) -> None:
        if error is None:
            self.serve(question, done)
        else:
            self._send_elsewhere(question, done)

    def _on_disk_read(
        self, replica: RangeReplica, question: Question, done: OnReadReply, value: bytes | Exception | None
    ) -> None:
        if isinstance(value, Exception):
            index, term = replica.position
            done(ReadReply(BROKEN, index, term, reason=str(value)))
        else:
            self.serve(question, done)

    def _ask_oracle(
        self, replica: RangeReplica, question: Question, request: TimestampRequest, done: OnReadReply
    ) -> None:
        oracle = self._oracle_host.present(replica)
        if oracle is None:
            try:
                oracle = self._oracle_host.begin(
                    replica, partial(self._on_disk_read, replica, question, done)
                )
            except OuroError as error:
                _reply_broken(done, error)
        if oracle is not None:
            self._store.count(replica, CEILING_POSITION)
            oracle.answer(question.seat, request, done)

    def _read(self, replica: RangeReplica, question: Question, item: Get | Scan, done: OnReadReply) -> None:
        hidden = self._hidden_span(replica, item) if replica.intents.by_position else None
        table = replica.row_locks
        if hidden is None and (table is None or not _meets_unlogged(table, item)):
            self._read_rows(replica, question, item, done)
        elif isinstance(item, Scan) and item.is_optional:
            done(ReadReply(HIDDEN))
        elif question.is_overdue and replica.leads and self._lock_server.commits_advance():
            self._report_commit(question, done)
        elif hidden is not None and replica.leads:
            replica.deferred.flush()
            replica.read_gate.when(
                hidden[0], hidden[1], item.at_us, partial(self._on_intents_resolved, question, done)
            )
        elif table is not None:
            table.readers.append(partial(self.serve, question, done))
        else:
            self._send_elsewhere(question, done)

    def _read_rows(
        self, replica: RangeReplica, question: Question, item: Get | Scan, done: OnReadReply
    ) -> None:
        answer = _answer_of(replica)
        if not question.index:
            self._store.count(replica, _first_position(item))
        if 0 < answer.index <= question.applied:
            answer.outcome = LEFT
            done(answer)
            return
        met: Met = []
        try:
            versions = Versions(replica, self._table(), item.at_us, item.is_newest)
            versions.check_tombstones(self._ports.clock.wall_us(), item.is_strict)
            if isinstance(item, Scan) or len(item.positions) > limits.GATEWAY_SINGLE_GETS:
                # The store adds up the time of slow seeks in each pass of the event loop, and further scans are put off
                # above a limit. Schedule the end of this pass, which resets that sum.
                self._ports.arm()
            if isinstance(item, Scan):
                if not item.checker:
                    versions.scan(item, answer)
                elif _has_later_intents(replica, item) or versions.has_changed(
                    item, answer, self._checked(item)
                ):
                    answer.outcome = HIDDEN
            elif (wait := versions.get(item, answer)) is not None:
                self._ports.store.fetch(DATA, wait.key, partial(self._on_disk_read, replica, question, done))
                return
            elif not question.index and is_long_get(item):
                answer.is_range_clear = self._is_range_clear(replica, item.at_us)
            if intents_of(replica).flushed and answer.outcome == DONE:
                met = intents_met(self._ports.store, replica, item, answer)
        except NotKept:
            answer.outcome, answer.values = NOT_KEPT, []
        except OuroError as error:
            answer.outcome, answer.values, answer.reason = BROKEN, [], str(error)
        self.keys_read += answer.rows + len(answer.values)
        if not met:
            done(answer)
        elif isinstance(item, Scan) and item.is_optional:
            done(ReadReply(HIDDEN))
        else:
            last_key = next((each[2] for each in met if each[2]), b"")
            pushed = partial(self._on_pushed, question, answer, last_key, done)
            drive(push_all(self._resolver, replica, met), pushed)

    def _is_range_clear(self, replica: RangeReplica, at_us: int) -> bool:
        """Whether a scan of the leader's whole range as of a moment would have to wait for no intent.

        A commit places its intents before it gets its time. So every commit up to the moment is then in the applied
        log, as rows or as flushed intents, which each replica checks for itself.
        """
        whole = Scan(replica.range.start, replica.range.end or b"\xff", at_us, False, 0, 0, False, False)
        table = replica.row_locks
        return self._hidden_span(replica, whole) is None and (
            table is None or not _meets_unlogged(table, whole)
        )

    def _checked(self, item: Scan) -> CheckedSpans:
        """Return the spans that earlier requests of the same serializable check have found unchanged on this node.

        The node keeps them for a while under the check's id. A request without an id starts with none.
        """
        if not item.check_id:
            return CheckedSpans(item.at_us)
        self._checks_alarm.arm()
        ticks = limits.EARLY_CHECK_TICKS_KEPT if item.is_early else limits.CHECK_TICKS_KEPT
        return self._rows.checks.use(item.check_id, item.at_us, ticks)

    def _age_checks(self) -> None:
        self._rows.checks.tick()
        if self._rows.checks.by_id:
            self._checks_alarm.arm()

    def _on_pushed(
        self,
        question: Question,
        answer: ReadReply,
        last_key: bytes,
        done: OnReadReply,
        status: TransactionStatus,
    ) -> None:
        """Go on with a read that has met a large transaction's flushed intents, now that their ``status`` is known.

        ``OPEN`` means that the answer already read stands. After ``COMMITTED`` the read is repeated. If a batch of
        intents has been resolved for a scan, the scan is repeated only up to that batch's ``last_key``: millions of
        unresolved deletions may lie before its next row, and the request would expire among them.
        """
        item = question.item
        if status == TransactionStatus.OPEN:
            done(answer)
        elif status == TransactionStatus.COMMITTED and last_key and isinstance(item, Scan):
            shorter = replace(question, item=scan_up_to(item, last_key), applied=0)
            self.serve(shorter, partial(_reply_up_to, last_key, done))
        elif status == TransactionStatus.COMMITTED:
            self.serve(question, done)
        elif status == TransactionStatus.COMMITTING and isinstance(item, Scan) and item.checker:
            done(ReadReply(HIDDEN))
        elif status == TransactionStatus.COMMITTING:
            self._report_commit(question, done)
        else:
            self._send_elsewhere(question, done)

    def _sample(self, replica: RangeReplica, item: Sample) -> ReadReply:
        """Choose a random sample of the storage blocks in a span, for statistics and size estimates.

        The answer has no blocks, which means "unknown", if the store has no data files, or if a large transaction has
        many new rows in the span that are still intents, and so in no block yet.
        """
        answer, files = _answer_of(replica), getattr(self._ports.store, "file_scans", None)
        if files is not None and not has_run_of_new_rows(self._ports.store, replica, item.start, item.end):
            prefix = self._table().use.incarnation
            sample = sample_blocks(files, prefix + item.start, prefix + item.end, item.fraction, item.seed)
            answer.last_key, answer.rows = sample.end[len(prefix) :], sample.blocks
            answer.values = [bound[len(prefix) :] for bound in sample.bounds]
        return answer

    def _hidden_span(self, replica: RangeReplica, item: Get | Scan) -> tuple[bytes, bytes] | None:
        """Return the span of one key for which the read must wait; None if there is none.

        Such a key has a logged intent from before the read's snapshot, so its write may commit within that snapshot.
        """
        intents = intents_of(replica)
        if isinstance(item, Scan):
            for start, end in item.spans or [(item.start, item.end)]:
                if hidden := intents.hidden(start, end, item.at_us, item.checker):
                    return hidden[0], next_position(hidden[0])
            return None
        for position in item.positions:
            if position in intents.by_position and intents.hidden(
                position, next_position(position), item.at_us
            ):
                return position, next_position(position)
        return None

    def _table(self) -> TableRows:
        table = self._store.view.schema.keyspaces[POSTGRES_KEYSPACE].tables[POSTGRES_TABLE]
        return self._rows.known(table.incarnation)


def _refuse_to_forward(seat: int, request: TimestampRequest, done: OnReadReply) -> None:
    done(ReadReply(ELSEWHERE))


def _first_position(item: Get | Scan) -> bytes:
    if isinstance(item, Get):
        return item.positions[0]
    return item.spans[0][0] if item.spans else item.start


def _meets_unlogged(table: RowLocks, item: Get | Scan) -> bool:
    """Whether one of the read's keys has an unlogged intent from before the snapshot, so that the read must wait.

    An unlogged intent is a mark on a row lock in the leader's memory, which says that the holder is committing a write.
    """
    if not table.intending:
        return False
    if isinstance(item, Scan):
        return any(
            table.hides(start, end, item.at_us, item.checker)
            for start, end in item.spans or [(item.start, item.end)]
        )
    positions = item.positions
    # On a busy range some commit is nearly always under way. One test of all keys' span usually spares a test of each.
    if len(positions) > 1 and not table.hides(min(positions), max(positions) + b"\0", item.at_us):
        return False
    return any(table.hides(position, position + b"\0", item.at_us) for position in positions)


def _has_later_intents(replica: RangeReplica, item: Scan) -> bool:
    """Whether another transaction is committing a write to the spans that a serializable transaction has read.

    The check has already waited for the intents from before its snapshot. For a later intent it fails instead of
    waiting, since two transactions that each check what the other writes would wait for each other.
    """
    if item.is_early:
        # An early check runs before the commit begins, and is repeated during it. The intent may yet abort, so don't
        # fail now. If it commits, its write marks the checked spans as changed, and the final check fails.
        return False
    table = replica.row_locks
    for start, end in item.spans or [(item.start, item.end)]:
        if intents_of(replica).hidden(start, end, 0, item.checker):
            return True
        if table is not None and table.hides(start, end, EVER_US, item.checker):
            return True
    return False


def _clears_intents(store: Store, replica: RangeReplica, item: Advance) -> bool:
    """Whether a span that the request wants to delete still has intents, so that the deletion must wait.

    An intent that is resolved after the deletion would leave a row that nothing ever removes. A read error counts as
    True.
    """
    intents = intents_of(replica)
    try:
        return any(
            intents.hides(start, end, 0)
            or any(
                IntentReader(store, each).has_unresolved_in(start, end) for each in intents.flushed.values()
            )
            for start, end, _ in item.cleared
        )
    except OuroError:
        return True


def _answer_of(replica: RangeReplica) -> ReadReply:
    index, term = replica.position
    return ReadReply(DONE, index, term, replica.last_us)


def _reply_up_to(last_key: bytes, done: OnReadReply, answer: ReadReply) -> None:
    answer.last_key = answer.last_key or last_key
    done(answer)


def _reply_broken(done: OnReadReply, error: Exception) -> None:
    done(ReadReply(BROKEN, reason=str(error)))
