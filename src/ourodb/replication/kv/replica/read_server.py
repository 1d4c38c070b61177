"""Answers the questions of a seat's gateway, on this node or another, from this node's replicas.

Any replica that has reached the range's read index answers a read. Only the leader waits for an intent, since a
follower hears late that it is resolved. After every wait the server checks the seat, the range and the read index
again, and it reads the rows in the same step as its last check.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from ourodb.base.ports import DiskRoom, Link, NodeId, Ports
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.errors import OuroError
from ourodb.replication.kv.messages.read_indexes import ReadIndex
from ourodb.replication.kv.messages.read_messages import (
    BROKEN,
    DEPOSED,
    DONE,
    ELSEWHERE,
    NOT_KEPT,
    Advance,
    Answer,
    Get,
    Question,
    Scan,
    decode_question,
    encode,
)
from ourodb.replication.kv.replica.leader_step import ledger_of
from ourodb.replication.kv.replica.versions import Versions
from ourodb.replication.messages import NotKept, encode_failure
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.replica.clearing import clearing
from ourodb.replication.ranges.replica.queue import Change
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.replica.replica import Handler, Replica
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.keys import ROW_BYTE, next_position
from ourodb.storage.records.record import greatest_timestamp
from ourodb.storage.rows import TableRows

OnAnswer = Callable[[Answer], None]


class SeatReadServer:
    """Serves SEAT_READ for all ranges of one node."""

    def __init__(self, client: RangeClient, replica: Replica, ports: Ports) -> None:
        self._peers = client.peers
        self._store = client.range_store
        self._rows = client.fetches.writes.rows
        self._replica = replica
        self._ports = ports

    def handlers(self) -> dict[int, Handler]:
        """By verb."""
        return {Verb.SEAT_READ: self._on_question}

    def _on_question(self, link: Link, node: NodeId, request: int, epoch: int, body: bytes) -> None:
        if epoch > self._peers.epoch:
            again = partial(self._on_question, link, node, request, epoch, body)
            self._replica.park(epoch, again, partial(self._refuse, link, request))
        else:
            self.serve(decode_question(body), partial(self._reply, link, request))

    def _reply(self, link: Link, request: int, answer: Answer) -> None:
        self._peers.reply(link, Verb.SEAT_READ, request, encode(answer))

    def _refuse(self, link: Link, request: int, error: Exception) -> None:
        self._peers.fail(link, Verb.SEAT_READ, request, encode_failure(error))

    def serve(self, question: Question, done: OnAnswer, has_turn: bool = False) -> None:
        """Answer a question, if possible at once. A replica that stops may never answer.

        Args:
            has_turn: a scan isn't put off again.
        """
        replica, item = self._store.replicas.get(question.range), question.item
        if self._is_deposed(question.seat):
            done(Answer(DEPOSED))
        elif replica is None or not self._has_range(replica, question.since):
            self._send_elsewhere(question, done)
        elif not self._has_read_index(replica, question.index, question.term):
            self._lead(replica, question, done)
        elif isinstance(item, Scan) and self._ports.store.is_held_up and not has_turn:
            self._replica.slicer.put_off(self._taking_turn(question, done), partial(_break, done))
        elif isinstance(item, (Get, Scan)):
            self._read(replica, question, item, done)
        else:
            done(_answer_of(replica))

    def record_at_hand(
        self, seat: int, range_: Range, read_index: ReadIndex, position: bytes, at_us: int
    ) -> bytes | None:
        """The short way of a point read: return a record that is in memory here, and hasn't changed since a moment."""
        replica = self._store.replicas.get(range_.id)
        if (
            replica is None
            or self._is_deposed(seat)
            or not self._has_range(replica, range_.since)
            or not self._has_read_index(replica, read_index.index, read_index.term)
            or position in replica.intents.promises
        ):
            return None
        try:
            rows = self._table()
            record = rows.store.get(DATA, rows.use.incarnation + position + ROW_BYTE)
        except OuroError:
            return None
        return record if isinstance(record, bytes) and greatest_timestamp(record) <= at_us else None

    def _is_deposed(self, seat: int) -> bool:
        """A replica applies a later seat's entries only once its node's view has that seat."""
        return self._store.view.seat.number > seat

    def _has_range(self, replica: RangeReplica, since: int) -> bool:
        """After a restart the rows may be ahead of the view, and so of a later seat."""
        is_known = replica.epoch_applied <= self._peers.epoch
        return is_known and replica.can_give and replica.range.since == since and not replica.range.sealed

    def _has_read_index(self, replica: RangeReplica, index: int, term: int) -> bool:
        if replica.applied < index:
            replica.learn_committed(index, term)
        return 0 < index <= replica.applied and replica.can_give

    def _send_elsewhere(self, question: Question, done: OnAnswer) -> None:
        done(Answer(ELSEWHERE, leader=self._store.leader_of(question.range)))

    def _taking_turn(self, question: Question, done: OnAnswer) -> SlicedWork[None]:
        self.serve(question, done, True)
        yield 1

    def _lead(self, replica: RangeReplica, question: Question, done: OnAnswer) -> None:
        """Confirm the leadership, or commit the entry that the question asks for."""
        item, confirmed = question.item, partial(self._confirmed, replica, question, done)
        if not replica.leads or (isinstance(item, Advance) and _clears_intents(replica, item)):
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

    def _confirmed(
        self, replica: RangeReplica, question: Question, done: OnAnswer, error: Exception | None
    ) -> None:
        if error is None:
            question.index, question.term = replica.position
        self._waited(question, done, error)

    def _waited(self, question: Question, done: OnAnswer, error: Exception | None) -> None:
        if error is None:
            self.serve(question, done)
        else:
            self._send_elsewhere(question, done)

    def _fetched(self, question: Question, done: OnAnswer, value: bytes | Exception | None) -> None:
        if isinstance(value, Exception):
            _break(done, value)
        else:
            self.serve(question, done)

    def _read(self, replica: RangeReplica, question: Question, item: Get | Scan, done: OnAnswer) -> None:
        hidden = self._hidden_span(replica, item) if replica.intents.promises else None
        if hidden is not None:
            if replica.leads:
                replica.put_off.hurry()
                replica.read_gate.when(
                    hidden[0], hidden[1], item.at_us, partial(self._waited, question, done)
                )
            else:
                self._send_elsewhere(question, done)
            return
        answer = _answer_of(replica)
        try:
            versions = Versions(replica, self._table(), item.at_us, item.is_newest)
            versions.check_tombstones(self._ports.clock.wall_us())
            if isinstance(item, Scan):
                # The store counts the seeks of a pass up to its end.
                self._ports.arm()
                versions.scan(item, answer)
            elif (wait := versions.get(item, answer)) is not None:
                self._ports.store.fetch(DATA, wait.key, partial(self._fetched, question, done))
                return
        except NotKept:
            answer.outcome, answer.values = NOT_KEPT, []
        except OuroError as error:
            answer = Answer(BROKEN, reason=str(error))
        done(answer)

    def _hidden_span(self, replica: RangeReplica, item: Get | Scan) -> tuple[bytes, bytes] | None:
        """Return positions of the read with an intent from before its moment."""
        intents, seat = ledger_of(replica), self._store.view.seat.number
        if isinstance(item, Scan):
            for start, end in item.spans or [(item.start, item.end)]:
                if hidden := intents.hidden(seat, start, end, item.at_us):
                    return hidden[0], next_position(hidden[0])
            return None
        for position in item.positions:
            if position in intents.promises and intents.hidden(
                seat, position, next_position(position), item.at_us
            ):
                return position, next_position(position)
        return None

    def _table(self) -> TableRows:
        table = self._store.view.schema.keyspaces[POSTGRES_KEYSPACE].tables[POSTGRES_TABLE]
        return self._rows.known(table.incarnation)


def _clears_intents(replica: RangeReplica, item: Advance) -> bool:
    """Their rows would come after the clearing, and stay for ever."""
    return any(replica.intents.hides(start, end, 0) for start, end, _ in item.cleared)


def _answer_of(replica: RangeReplica) -> Answer:
    index, term = replica.position
    return Answer(DONE, index, term, replica.last_us)


def _break(done: OnAnswer, error: Exception) -> None:
    done(Answer(BROKEN, reason=str(error)))
