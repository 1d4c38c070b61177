"""Carries out conditional statements on the ring: a round of Paxos, or one step where this node is the only replica.

``query.coordinator.cas`` says what to read, and decides. A refusal may have to show a row that wasn't read; another
round then reads that. The only replica takes the steps of a bundle (``query.session.bundles``) one after the other.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from ourodb.base import limits
from ourodb.cql.schema.model import Table
from ourodb.cql.wire.codes import LOCAL_SERIAL
from ourodb.cql.wire.connection import Request
from ourodb.cql.wire.requests import decode_execute
from ourodb.errors import CasWriteUnknown, InvalidRequest, OuroError, RequestError
from ourodb.query.coordinator.cas import Bound, CasDecision, ConditionalWrites
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.query.plan.modification import ModificationPlan
from ourodb.query.plan.options import ExecuteOptions
from ourodb.replication.consistency import misuse_of_commit, unavailable
from ourodb.replication.ranges.transactions.gateway import OnOutcome
from ourodb.replication.ranges.write_messages import Outcome
from ourodb.replication.replica.reads import SlicesCommand
from ourodb.replication.replica.writes import as_request_error, log_if_bug
from ourodb.replication.ring.paxos.context import PaxosContext
from ourodb.replication.ring.paxos.proposer import Decision, Proposer
from ourodb.replication.routes import Route
from ourodb.storage.read.chunk import Chunk, beyond, rows_of
from ourodb.storage.read.row import Wait
from ourodb.storage.records.keys import ALL_ROWS, Slice
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.rows import TableRows


@dataclass(slots=True)
class ReadModifyWrite:
    """Statements that read what they change.

    Attributes:
        timestamp: of the whole batch, or None.
        batch_kind: None if they are no batch.
        check_current: raises Outdated if the schema has changed under the statements.
        done: the outcome's one row, if it has any, is the body of the client's RESULT.
    """

    bound: Sequence[Bound]
    options: ExecuteOptions
    timestamp: int | None
    batch_kind: int | None
    check_current: Callable[[], None]
    done: OnOutcome


class CasRound:
    """One attempt to decide the statements of a request."""

    __slots__ = (
        "_alone", "_conditional", "_coordinator", "_partitions", "_paxos", "_read", "_request", "_unread", "_writes",
    )  # fmt: skip

    def __init__(
        self,
        coordinator: Coordinator,
        conditional: ConditionalWrites,
        paxos: PaxosContext,
        request: ReadModifyWrite,
        unread: Sequence[Slice],
    ) -> None:
        """
        Args:
            unread: rows that an attempt before lacked, to be read instead of those that are named.
        Raises:
            InvalidRequest: as ``ConditionalWrites.reads``.
        """
        self._coordinator = coordinator
        self._conditional = conditional
        self._paxos = paxos
        self._writes = paxos.writing.writes
        self._request = request
        self._unread = unread
        self._read = conditional.reads(request.bound, request.options)
        self._partitions: list[Mutation] = []
        """What a quorum has stored."""
        self._alone: SoleReplica | None = None

    def start(self) -> None:
        """Raises a RequestError only if nothing was begun."""
        read, request, options = self._read, self._request, self._request.options
        serial, level = options.serial_consistency, options.consistency
        route = self._coordinator.route_of(read.table.keyspace, read.position)
        if _decides_alone(route, options):
            alone = self._alone = SoleReplica(self._conditional, self._paxos)
            step = partial(alone.step, request.bound, options, read.position, request.batch_kind is not None)
            self._writes.run_once(step, self._stepped, CasWriteUnknown(serial, 0, 1), self._start_anew)
            return
        rows_max = limits.CHUNK_ROWS_MAX if self._unread else read.rows_max
        rows, slices = self._writes.rows.of(read.table), self._unread or read.slices
        command = SlicesCommand(rows, read.position, slices, options.now_s, rows_max=rows_max)
        Proposer(
            self._paxos,
            route,
            command,
            self._decide,
            self._decided,
            serial_level=serial,
            level=level,
            is_read=False,
        ).start()

    def _start_anew(self, unread: Sequence[Slice] = ()) -> None:
        self._request.check_current()
        CasRound(self._coordinator, self._conditional, self._paxos, self._request, unread).start()

    def _decided(self, decision: object, error: RequestError | None) -> None:
        request = self._request
        if error is not None:
            request.done(error)
            return
        assert isinstance(decision, CasDecision)
        if decision.again is None:
            request.done(Outcome((self._conditional.body(decision, request.options.version),)))
            return
        try:
            self._start_anew(decision.again)
        except OuroError as problem:
            request.done(as_request_error(problem))

    # Through Paxos

    def _decide(self, chunk: Chunk, timestamp: int) -> Decision:
        request = self._request
        request.check_current()
        self._partitions = chunk.partitions
        decision = self._conditional.decide(
            request.bound,
            request.options,
            timestamp,
            self._rows_of,
            self._left_of(chunk),
            in_batch=request.batch_kind is not None,
            position=self._read.position,
        )
        assert not isinstance(decision, Wait)
        return Decision(decision.mutation, decision)

    def _rows_of(self, table: Table) -> TableRows:
        return rows_of(self._writes.rows.of(table), self._partitions)

    def _left_of(self, chunk: Chunk) -> Sequence[Slice]:
        """Return the slices that may still hold the partition's first row."""
        read = self._read
        if self._unread or read.rows_max == 1:
            return () if chunk.end is None else beyond(self._unread or read.slices, chunk.end[1])
        if chunk.end is not None:
            raise InvalidRequest("The rows that the conditions are about are too many, or too large")
        return ALL_ROWS if read.shows_first else ()

    def _stepped(self, error: RequestError | None) -> None:
        assert self._alone is not None
        self._decided(self._alone.decision, error)


class SoleReplica:
    """Decides statements where this node is the only replica, one request at a time.

    Attributes:
        decision: of the last ``step`` that didn't wait.
    """

    __slots__ = ("_conditional", "_paxos", "decision")

    def __init__(self, conditional: ConditionalWrites, paxos: PaxosContext) -> None:
        self.decision: CasDecision | None = None
        self._conditional = conditional
        self._paxos = paxos

    def step(
        self, bound: Sequence[Bound], options: ExecuteOptions, position: bytes, in_batch: bool
    ) -> Wait | None:
        """Read, decide and apply; a step of ``Writes.run_once``."""
        paxos, decide = self._paxos, partial(self._decide, bound, options, position, in_batch)
        return paxos.acceptor.decide_alone(
            bound[0].plan.table.incarnation, position, paxos.next_ballot, decide
        )

    def _decide(
        self, bound: Sequence[Bound], options: ExecuteOptions, position: bytes, in_batch: bool, timestamp: int
    ) -> Mutation | Wait | None:
        decision = self._conditional.decide(bound, options, timestamp, in_batch=in_batch, position=position)
        if isinstance(decision, Wait):
            return decision
        self.decision = decision
        return decision.mutation

    def decide_together(
        self,
        plan: ModificationPlan,
        requests: list[Request],
        positions: list[bytes],
        route: Route,
        options: ExecuteOptions,
        done: Callable[[list[bytes], RequestError | None], None],
    ) -> int:
        """Decide the EXECUTEs of a bundle, up to the first that is wrong or rare. Returns how many those are.

        Unless they are none, ``done`` gets the bodies of their RESULTs in a later pass. The others have had no effect.
        """
        bodies: list[bytes] = []
        try:
            for at, request in enumerate(requests):
                parameters = decode_execute(options.version, request[3]).parameters
                if not at:
                    options.serial_consistency = parameters.serial_consistency
                    if not _decides_alone(route, options):
                        break
                if parameters.serial_consistency != options.serial_consistency:
                    break
                if self.step([Bound(plan, parameters.values)], options, positions[at], False) is not None:
                    break
                assert self.decision is not None
                bodies.append(self._conditional.body(self.decision, options.version))
        except Exception as error:
            # Those before have to be answered.
            log_if_bug(error)
        self.decision = None
        if bodies:
            unknown = CasWriteUnknown(options.serial_consistency, 0, 1)
            self._paxos.writing.writes.when_synced(partial(done, bodies), unknown)
        return len(bodies)


def _decides_alone(route: Route, options: ExecuteOptions) -> bool:
    """Whether this node is the only replica. Raises a RequestError if the levels are wrong, or it isn't enough."""
    misuse = misuse_of_commit(options.consistency, route.keyspace)
    if misuse is not None:
        raise misuse
    if not is_serial_alone(route, options.serial_consistency):
        return False
    route.write_need(options.consistency)
    return True


def is_serial_alone(route: Route, serial_level: int) -> bool:
    """Whether this node is the only replica. Raises Unavailable if it is, and the level needs more."""
    if route.alone:
        required = route.electorates(local_only=serial_level == LOCAL_SERIAL)[0].required
        if required > 1:
            raise unavailable(serial_level, required, 1)
    return route.alone
