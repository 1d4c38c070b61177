"""The coordinator's side of Paxos: one statement, from its first ballot to its response.

=============  ==========================================================================================
PREPARING      a quorum promises the ballot and reports what it has accepted, committed and stored
FINISHING      an earlier proposal may have been chosen: it is proposed again under our ballot, then committed
REFRESHING     some of the quorum missed the last commit: they get it before anything new is proposed
PROPOSING      a quorum accepts the statement's mutation; b"" if its condition failed, so that a refusal
               is ordered too
COMMITTING     the replicas write it; the response waits for the statement's consistency level
=============  ==========================================================================================

**A chosen write stays visible.** FINISHING and REFRESHING ensure that everything chosen earlier is written on a quorum
before anything new is proposed. So any later quorum holds each of these writes, and its highest commit names them all.
Without REFRESHING, a write that reached a single replica could be read once and then be hidden by a later ballot in a
quorum without that replica (CASSANDRA-5062).

**Empty proposals** order reads and refusals: once a quorum has accepted one, no older proposal can be chosen. They
write nothing, so they are neither committed nor finished by other proposers. If the last accepted proposal is empty,
everything before it is settled (CASSANDRA-12126).

**A proposal that lost its ballot**, and that some replica may have accepted, can still be finished by other proposers
until a quorum has accepted something later. So the proposer remembers each of its proposals. If its next ballot finds
one of them accepted last, it finishes that one. If the history of chosen proposals names one, it was chosen; if the
history has passed it by, it is dead. The statement is evaluated anew only after a quorum that promised a higher ballot
knows of neither case, and choosing the new proposal kills all earlier ones. If the history is too short, or time runs
out, the client learns that the outcome is unknown. It never gets "not applied", or an error that implies it, for a
statement that was or may yet be applied.

**When the range moves**, the voters change. Each message goes only to the current voters and carries their epoch, so
that a replica with newer metadata refuses it. A statement that finds other voters after a wait starts again with a new
ballot. A chosen proposal is committed to the replicas of that moment.

**Old proposals are settled.** A proposal or commit that is older than tombstones are kept is neither finished nor sent
to replicas that lack it: its data may have been deleted since, and the tombstone purged.

**One at a time.** Statements on one partition at one coordinator would only take ballots from each other, so they queue
there. Statements of different coordinators contend.

LOCAL_SERIAL takes its quorums from one data centre. As in Cassandra, it doesn't protect against statements on the same
partition that use SERIAL, or LOCAL_SERIAL in another data centre. Only the sweep uses EACH_QUORUM, which meets the
quorums of both.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import IntEnum
from functools import partial
from typing import Final, TypeVar

import msgspec

from ourodb.base import limits
from ourodb.base.ports import DATA, MICROS, NodeId
from ourodb.cluster.peer.messages import FAILED, Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import (
    UNDONE,
    CasWriteUnknown,
    OuroError,
    ReadFailure,
    ReadTimeout,
    RequestError,
    ServerError,
    Unavailable,
    WriteFailure,
    WriteTimeout,
)
from ourodb.replication.consistency import unavailable
from ourodb.replication.messages import Reason, client_code, decode_failure, reason_of
from ourodb.replication.peers import RequestClass
from ourodb.replication.replica.reads import SlicesCommand
from ourodb.replication.replica.writes import as_request_error
from ourodb.replication.ring.paxos.acceptor import Answer
from ourodb.replication.ring.paxos.ballots import (
    HISTORY_MAX,
    NO_BALLOT,
    Ballot,
    Commit,
    Prepare,
    Promise,
    Propose,
    decode_accepted,
    decode_promise,
    encode,
    settled_before,
    with_origin,
)
from ourodb.replication.ring.paxos.context import PaxosContext
from ourodb.replication.ring.write import WriteOperation
from ourodb.replication.routes import Route
from ourodb.storage.read.chunk import Chunk, cut, decode_chunk, merge_partitions, shortest
from ourodb.storage.records.mutation import Mutation, decode_mutation
from ourodb.storage.records.record import CorruptRecord

Asked = TypeVar("Asked", bound=Prepare | Propose | Commit)

BACKOFF_MS_MAX: Final = 50
BACKOFF_BALLOTS: Final = 2
"""A proposer that lost a ballot backs off for up to this many times the ballot's duration, if that is longer than the
usual backoff. Between distant or slow nodes the winner would otherwise be preempted before it finishes.
"""
BACKOFF_LOST_MS_MAX: Final = 400
"""The upper bound of that backoff among near nodes."""


class Phase(IntEnum):
    """The phase of a statement."""

    PREPARING = 0
    FINISHING = 1
    REFRESHING = 2
    PROPOSING = 3
    COMMITTING = 4


class Decision:
    """A statement's outcome, given the rows that it read.

    Attributes:
        mutation: to be written; None if the condition failed, and for a read.
        result: for the client, once the mutation is chosen.
    """

    __slots__ = ("mutation", "result")

    def __init__(self, mutation: Mutation | None, result: object) -> None:
        self.mutation = mutation
        self.result = result


Decide = Callable[[Chunk, int], Decision]
"""Takes the replicas' merged records and the timestamp for the write; returns a decision. May raise RequestError."""

OnDecided = Callable[[object, RequestError | None], None]
"""Called with (result, None) or (None, error)."""


class Proposer:
    """One conditional statement, or one serial read.

    Attributes:
        started_ms: see ``Operation``.
    """

    __slots__ = (
        "_answered",
        "_ballot",
        "_begun_ms",
        "_chunk",
        "_command",
        "_contentions",
        "_context",
        "_decide",
        "_decision",
        "_done",
        "_electorates",
        "_failures",
        "_history",
        "_is_over",
        "_is_read",
        "_key",
        "_level",
        "_nodes",
        "_origin",
        "_phase",
        "_position",
        "_prepared_ms",
        "_promises",
        "_proposal",
        "_proposed",
        "_refusals",
        "_refused_by",
        "_request",
        "_required",
        "_route",
        "_serial_level",
        "_waiting",
        "started_ms",
    )

    def __init__(
        self,
        context: PaxosContext,
        route: Route,
        command: SlicesCommand,
        decide: Decide,
        done: OnDecided,
        *,
        serial_level: int,
        level: int,
        is_read: bool,
    ) -> None:
        """
        Args:
            command: what to read before deciding.
            level: how many replicas must have written before the client is answered.
            is_read: a read at a serial level.
        Raises:
            Unavailable: too few replicas are up.
            Overloaded: too much is under way.
        """
        self.started_ms = 0
        self._context = context
        self._route = route
        self._command = command
        self._position = command.position
        self._key = command.rows.table.incarnation.to_bytes(4, "big") + command.position
        self._decide = decide
        self._done = done
        self._serial_level = serial_level
        self._level = level
        self._is_read = is_read
        self._is_over = False
        self._elect()
        if not is_read:
            route.write_need(level)
        context.peers.check_room()
        self._begun_ms = context.peers.now_ms()
        self._phase = Phase.PREPARING
        self._ballot: Ballot = NO_BALLOT
        self._request = 0
        self._waiting: dict[NodeId, None] = {}
        self._answered: list[NodeId] = []
        self._failures: dict[NodeId, tuple[int, str]] = {}
        """The (reason, text) of each replica that failed in this phase."""
        self._promises: dict[NodeId, Promise] = {}
        self._refused_by: Ballot = NO_BALLOT
        self._refusals = 0
        self._chunk: Chunk | None = None
        """What the quorum has stored."""
        self._proposal = b""
        self._origin: Ballot = NO_BALLOT
        """The origin of the current proposal."""
        self._decision: Decision | None = None
        """The decision behind the current proposal, if that is our own."""
        self._proposed: dict[Ballot, tuple[bytes, Decision]] = {}
        """Our proposals that some replica may have accepted, by origin, ascending."""
        self._history: tuple[Ballot, ...] = ()
        self._contentions = 0
        self._prepared_ms = 0

    def start(self) -> None:
        """Begin as soon as no other statement about this partition is under way here.

        Raises:
            Overloaded: too many wait already.
        """
        self._context.queues.take(self._key, self._begin)

    def _begin(self) -> None:
        """Start the first ballot, now that this statement is first in its partition's queue."""
        if self._is_late:
            self._give_up()
        else:
            self.prepare()

    @property
    def _is_late(self) -> bool:
        peers = self._context.peers
        timeout_ms = peers.round_trips.timeout_ms(limits.CAS_TIMEOUT_MS, 2 * limits.REQUEST_ROUND_TRIPS)
        return peers.now_ms() - self._begun_ms > min(timeout_ms, limits.WRITE_TIMEOUT_MS_MAX)

    def _elect(self) -> None:
        """Determine the voters: the replicas and, while the range moves, the future replicas as a second set.

        Raises:
            Unavailable: too few are up.
        """
        local = self._serial_level == Consistency.LOCAL_SERIAL
        self._electorates = self._route.electorates(local_only=local)
        if self._serial_level == Consistency.EACH_QUORUM:
            self._electorates += self._route.local_electorates()
        self._required = self._electorates[0].required
        for one in self._electorates:
            if len(one.live) < one.required:
                raise unavailable(self._serial_level, one.required, len(one.live))
        self._nodes = list(dict.fromkeys(node for one in self._electorates for node in one.live))

    def _is_quorum(self, nodes: Sequence[NodeId]) -> bool:
        return all(sum([node in one.live for node in nodes]) >= one.required for one in self._electorates)

    # Phases

    def prepare(self) -> None:
        """Start a round with a new ballot, higher than any seen so far."""
        context = self._context
        try:
            if self._has_moved():
                self._route = context.writing.routing.present(self._route, self._position)
                self._elect()
        except RequestError:
            self._give_up()
            return
        self._phase = Phase.PREPARING
        self._prepared_ms = context.peers.now_ms()
        self._ballot = context.next_ballot(self._refused_by)
        request = Prepare(
            self._ballot,
            self._command.rows.table.incarnation,
            self._position,
            self._command.body(digest=False),
            not self._is_read,
        )
        self._promises = {}
        self._ask(self._nodes, Verb.PAXOS_PREPARE, request, context.acceptor.prepare)

    def _propose(self, proposal: bytes, origin: Ballot, phase: Phase) -> None:
        self._phase = phase
        self._proposal = proposal
        self._origin = origin
        request = Propose(
            self._ballot, self._command.rows.table.incarnation, self._position, proposal, origin
        )
        self._ask(self._nodes, Verb.PAXOS_PROPOSE, request, self._context.acceptor.propose)

    def _ask(
        self, nodes: Sequence[NodeId], verb: Verb, asked: Asked, ask_here: Callable[[Asked, Answer], None]
    ) -> None:
        """Send one phase's message to these voters, or start over if the voters have changed."""
        peers = self._context.peers
        if self._has_moved():
            if self._origin == self._ballot:
                # No replica has the proposal yet.
                self._proposed.pop(self._ballot, None)
            self._try_again()
            return
        if self._request:
            peers.end(self._request)
        self._answered = []
        self._refusals = 0
        self._failures = {}
        self._waiting = dict.fromkeys(nodes)
        request = self._request = peers.begin(RequestClass.PAXOS, self)
        message = peers.message(verb, encode(asked), request, epoch=self._route.epoch)
        for node in nodes:
            if node == peers.me:
                continue
            link = peers.links.get(node)
            if link is None or not link.send(DATA, message):
                peers.later(partial(self._lost, node, request))
        if peers.me in nodes:
            ask_here(asked, lambda outcome: self._answered_here(request, outcome))

    def _has_moved(self) -> bool:
        """Whether the voters have changed. If not, this updates the route to the current epoch."""
        try:
            now = self._context.writing.routing.present(self._route, self._position)
        except RequestError:
            return True
        if not now.has_nodes_of(self._route):
            return True
        self._route = now
        return False

    def _answered_here(self, request: int, outcome: bytes | RequestError) -> None:
        if request == self._request:
            if isinstance(outcome, bytes):
                self.on_reply(self._context.peers.me, 0, outcome)
            else:
                self._failed(self._context.peers.me, reason_of(outcome), str(outcome))

    # The operation

    def on_reply(self, node: NodeId, flags: int, body: bytes) -> bool:
        if node not in self._waiting:
            return False
        if flags & FAILED:
            self._failed(node, *decode_failure(body))
            return False
        del self._waiting[node]
        try:
            if self._phase is Phase.PREPARING:
                promise = decode_promise(body)
                if promise.promised == self._ballot:
                    self._promises[node] = promise
                if self._count_vote(node, promise.promised):
                    self._promised()
            elif self._phase is Phase.REFRESHING:
                if not self._waiting:
                    self._decide_now()
            elif self._count_vote(node, decode_accepted(body).promised):
                self._chosen()
        except msgspec.DecodeError, CorruptRecord:
            self._check_possible()
        return False

    def on_expired(self) -> None:
        self._request = 0
        self._give_up()

    def on_lost(self, node: NodeId) -> bool:
        self._lost(node, self._request)
        return False

    def on_tick(self, waited_ms: int) -> bool:
        return False

    def _lost(self, node: NodeId, request: int) -> None:
        if request == self._request and node in self._waiting:
            del self._waiting[node]
            self._check_possible()

    def _failed(self, node: NodeId, reason: int, text: str) -> None:
        self._waiting.pop(node, None)
        if reason == Reason.COORDINATOR_BEHIND:
            # The voters have changed: retry with a new ballot, once this node has caught up.
            self._try_again()
            return
        self._failures[node] = reason, text
        self._check_possible()

    def _check_possible(self) -> None:
        """After a failure or a refusal, abandon the ballot if a quorum is no longer possible."""
        if self._phase is Phase.REFRESHING:
            # Another quorum may not include the lagging replicas.
            self._try_again()
        elif not self._is_quorum(self._answered) and not self._is_quorum([*self._answered, *self._waiting]):
            self._lost_ballot()

    def _count_vote(self, node: NodeId, promised: Ballot) -> bool:
        """Count a promise, an acceptance or a refusal; return whether the ballot has its quorum with it."""
        if promised != self._ballot:
            self._refused_by = max(self._refused_by, promised)
            self._refusals += 1
            self._check_possible()
            return False
        self._answered.append(node)
        if not self._is_quorum(self._answered):
            return False
        self._waiting = {}
        return True

    # Prepare

    def _promised(self) -> None:
        promises = self._promises
        newest = max(promises.values(), key=lambda promise: promise.accepted)
        latest = max(promises.values(), key=lambda promise: (promise.committed, promise.accepted))
        history = self._history = latest.history
        if self._proposed:
            chosen = next((origin for origin in history if origin in self._proposed), None)
            if chosen is not None:
                self._chosen_elsewhere(*self._proposed[chosen])
                return
            if self._may_be_forgotten(next(iter(self._proposed))):
                self._unknown()
                return
            # What was chosen under a later ballot has killed those that it doesn't name.
            self._proposed = {
                origin: ours for origin, ours in self._proposed.items() if origin > latest.committed
            }
        lagging = [node for node, promise in promises.items() if promise.committed < latest.committed]
        oldest = settled_before(self._ballot, self._command.rows.use.gc_grace_s)
        if (latest.committed if newest.origin == NO_BALLOT else newest.origin) < oldest:
            # Too old to finish or to refresh: its tombstones may have been purged.
            lagging = []
        elif newest.accepted > latest.committed and newest.origin not in history:
            if newest.proposal:
                ours = self._proposed.get(newest.origin)
                self._decision = None if ours is None else ours[1]
                phase = Phase.FINISHING if ours is None else Phase.PROPOSING
                self._propose(newest.proposal, newest.origin, phase)
                return
            # An empty one: whatever was chosen before it is on a quorum.
            lagging = []
        # Otherwise the last accepted proposal is the last committed one, perhaps under a later ballot. Finishing it
        # again could keep two proposers busy for ever.
        missed = newest.proposal if lagging else None
        try:
            distinct = {promise.chunk: None for promise in promises.values()}
            chunks = [decode_chunk(chunk) for chunk in distinct]
            if missed:
                # A node that gains the range may know of a commit before it has the rows.
                chunks.append(Chunk([decode_mutation(missed)[0]], None))
            self._chunk = self._merged(chunks)
        except CorruptRecord as error:
            self._refuse(ServerError(str(error)))
            return
        if missed:
            incarnation = self._command.rows.table.incarnation
            commit = Commit(latest.committed, incarnation, self._position, missed, history)
            self._phase = Phase.REFRESHING
            self._ask(lagging, Verb.PAXOS_COMMIT, commit, self._context.acceptor.commit)
        else:
            self._decide_now()

    def _may_be_forgotten(self, origin: Ballot) -> bool:
        """Whether the history may lack a chosen proposal: it is too short, or replicas have purged it (``sweep``)."""
        if len(self._history) >= HISTORY_MAX and self._history[0] > origin:
            return True
        return self._ballot[0] - origin[0] > limits.PURGE_MARGIN_S * MICROS

    def _decide_now(self) -> None:
        assert self._chunk is not None
        try:
            decision = self._decide(self._chunk, self._ballot[0])
        except Exception as error:
            self._refuse(as_request_error(error))
            return
        self._decision = decision
        proposal = b"" if decision.mutation is None else decision.mutation.encode()
        if proposal:
            self._proposed[self._ballot] = proposal, decision
        self._propose(proposal, self._ballot, Phase.PROPOSING)

    def _refuse(self, error: RequestError) -> None:
        """Fail the statement with an error, once its earlier proposals can no longer be chosen."""
        if not self._proposed:
            self._end(None, error)
            return
        # Our earlier proposals must be dead before the client gets the error.
        self._decision = Decision(None, error)
        self._propose(b"", self._ballot, Phase.PROPOSING)

    def _merged(self, chunks: Sequence[Chunk]) -> Chunk:
        reverse = self._command.reverse
        end = shortest(chunks, reverse=reverse)
        held = [partition for chunk in chunks for partition in cut(chunk, end, reverse=reverse)]
        return Chunk([merge_partitions(held)] if held else [], end)

    # Propose

    def _chosen(self) -> None:
        decision = self._decision
        if self._phase is Phase.FINISHING:
            # What others proposed must be on a quorum before it is read again.
            local = self._serial_level == Consistency.LOCAL_SERIAL
            self._commit(Consistency.LOCAL_QUORUM if local else Consistency.QUORUM, self._finished)
            return
        assert decision is not None
        if not self._proposal:
            error = decision.result if isinstance(decision.result, RequestError) else None
            self._end(decision.result if error is None else None, error)
        else:
            self._commit(self._level, self._committed)

    def _committed(self, error: RequestError | None) -> None:
        decision = self._decision
        assert decision is not None
        # Even after an error it is chosen and will be written; only the level wasn't met in time.
        if isinstance(error, UNDONE):
            error = WriteTimeout(self._level, 0, 1, "CAS")
        self._end(decision.result if error is None else None, error)

    def _finished(self, error: RequestError | None) -> None:
        if error is None and not self._is_late:
            self.prepare()
        else:
            self._give_up()

    def _chosen_elsewhere(self, proposal: bytes, decision: Decision) -> None:
        """Write our proposal at our level: another proposer committed it, but perhaps to fewer replicas."""
        self._decision = decision
        operation = self._committing(proposal, self._level, self._committed)
        if operation is not None:
            operation.start(self._context.clock.wall_us() // MICROS)

    # Commit

    def _commit(self, level: int, then: Callable[[RequestError | None], None]) -> None:
        """Send the chosen proposal to all replicas.

        Args:
            level: the level to meet before ``then`` is called.
        """
        context, proposal = self._context, self._proposal
        operation = self._committing(proposal, level, then)
        if operation is None:
            return
        history = with_origin(self._history, self._origin)
        incarnation = self._command.rows.table.incarnation
        commit = Commit(self._ballot, incarnation, self._position, proposal, history)
        operation.send_as(
            Verb.PAXOS_COMMIT,
            encode(commit),
            lambda done: context.acceptor.commit(
                commit, lambda outcome: done(None if isinstance(outcome, bytes) else outcome)
            ),
        )

    def _committing(
        self, proposal: bytes, level: int, then: Callable[[RequestError | None], None]
    ) -> WriteOperation | None:
        """Enter the last phase, and build the write of a chosen proposal. It is sent, or hinted, even if the level
        can't be met.

        Returns:
            None if it can't start; ``then`` has got the reason.
        """
        self._stop_asking()
        self._phase = Phase.COMMITTING
        writing = self._context.writing
        try:
            mutation, _ = decode_mutation(proposal)
            route = writing.routing.present(self._route, self._position)
            try:
                need, done = route.write_need(level), then
            except Unavailable as too_few:
                unmet = WriteTimeout(level, 0, too_few.required, "CAS")
                need, done = route.write_need(Consistency.ANY), lambda error: then(unmet)
        except OuroError as refusal:
            then(as_request_error(refusal))
            return None
        return WriteOperation(writing, mutation, route, need, "CAS", done, written_at_us=self._origin[0])

    # Failures

    def _lost_ballot(self) -> None:
        """Retry or give up, since this ballot has no quorum."""
        if (
            self._phase is Phase.PROPOSING
            and self._refusals == len(self._nodes)
            and self._origin == self._ballot
        ):
            # Every replica has refused it, so it can never be chosen.
            self._proposed.pop(self._origin, None)
        if not self._refusals:
            # No higher ballot exists: the replicas have failed.
            self._give_up()
            return
        self._context.contentions += 1
        self._contentions += 1
        took_ms = self._context.peers.now_ms() - self._prepared_ms
        most_ms = self._context.peers.round_trips.timeout_ms(BACKOFF_LOST_MS_MAX, 3)
        self._try_again(min(BACKOFF_BALLOTS * took_ms, most_ms))

    def _try_again(self, lost_ms: int = 0) -> None:
        """Retry with a new ballot after a random backoff.

        Args:
            lost_ms: a lower bound for the longest backoff.
        """
        context = self._context
        if self._is_late:
            self._give_up()
            return
        self._stop_asking()
        self._phase = Phase.PREPARING
        most_ms = max(min(BACKOFF_MS_MAX, 4 << min(self._contentions, 4)), lost_ms)
        context.scheduler.after(1 + context.random.below(most_ms), self.prepare)

    def _give_up(self) -> None:
        """Fail the statement because time is up or too few replicas reply."""
        if self._proposed:
            self._unknown()
        elif self._failures:
            self._end(None, self._failure())
        elif self._is_read:
            self._end(None, ReadTimeout(self._serial_level, len(self._answered), self._required, False))
        else:
            timeout = WriteTimeout(
                self._serial_level, len(self._answered), self._required, "CAS", self._contentions
            )
            self._end(None, timeout)

    def _failure(self) -> RequestError:
        """Build the error for failed replicas, when none of our proposals is outstanding."""
        peers = self._context.peers
        reasons = {
            peers.packed_address(node): client_code(reason) for node, (reason, _) in self._failures.items()
        }
        message = next(text for _, text in self._failures.values()) or None
        level, received, required = self._serial_level, len(self._answered), self._required
        if self._is_read:
            return ReadFailure(level, received, required, reasons, False, message)
        return WriteFailure(level, received, required, reasons, "CAS", message)

    def _unknown(self) -> None:
        self._context.unknown += 1
        self._end(None, CasWriteUnknown(self._serial_level, len(self._answered), self._required))

    def _stop_asking(self) -> None:
        if self._request:
            self._context.peers.end(self._request)
            self._request = 0
        self._waiting = {}

    def _end(self, result: object, error: RequestError | None) -> None:
        self._stop_asking()
        self._phase = Phase.COMMITTING
        if not self._is_over:
            self._is_over = True
            self._context.queues.leave(self._key)
            self._done(result, error)
