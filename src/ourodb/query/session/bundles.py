"""Runs the reads and writes of single rows, and the batches of one partition, that a client has sent together.

Recipes bind the requests (``query.plan.recipe``). Those of one statement and one consistency level form a *bundle*,
which is divided by replicas. All that doesn't depend on the values then happens once for a bundle: the check of the
client's rights, the route, one message to each replica, one operation that counts the replies. Unprepared statements of
one shape count as one statement (``query.session.shapes``), and so do the batches for one table, and its plain
writes, each after the check of its own statement.

Two kinds of writes read first, and form bundles only on the ring: increments of counters, if this node is a replica
(``replication.ring.counters``), and statements with conditions, if it is the only one
(``query.coordinator.cas_round``).

A replica's reply is bounded, so reads of large rows are fetched in smaller bundles, by the size that the statement's
rows had lately.

A bundle has no meaning of its own. Whatever is wrong or rare, it *declines*: the request then takes the ordinary way
through the processor, as if it had arrived alone. Only a write that may have taken place is never declined.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from ourodb.base import limits
from ourodb.base.observe.metrics import Tally
from ourodb.base.ports import LATER, MICROS, Clock, Random
from ourodb.cql.wire import codes
from ourodb.cql.wire.connection import Request
from ourodb.cql.wire.requests import decode_execute
from ourodb.errors import (
    UNDONE,
    Outdated,
    Overloaded,
    ReadTimeout,
    RequestError,
    Unavailable,
    WriteTimeout,
)
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.query.coordinator.fetches import AnyFetch
from ourodb.query.coordinator.leader_hints import LeaderHints
from ourodb.query.coordinator.modifier import Modifier
from ourodb.query.coordinator.read import tombstone_failure
from ourodb.query.plan.modification import ModificationPlan
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.recipe import Recipe, bind, bind_batch
from ourodb.query.plan.select import SelectPlan
from ourodb.query.session.answer import Answer
from ourodb.query.session.compiler import Compiler
from ourodb.query.session.preparation import Preparer
from ourodb.query.session.session import Session
from ourodb.query.session.shapes import Queries, Shapes
from ourodb.query.session.slices import BoundSlice, FetchedSlice, note_outcome, read_slice
from ourodb.query.session.statements import PreparedStatement, PreparedStatements
from ourodb.query.session.waiting_writes import WaitingMutation
from ourodb.query.session.write_order import Turn
from ourodb.replication.replica.writes import as_request_error, log_if_bug
from ourodb.replication.routes import KeyspaceRoutes, Route
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.bare import bare_rows
from ourodb.storage.read.chunk import Chunk, rows_of
from ourodb.storage.read.row import LiveRow, Wait
from ourodb.storage.read.tombstones import TooManyTombstones
from ourodb.storage.records.keys import next_position
from ourodb.storage.records.mutation import Mutation, encoded_bytes
from ourodb.storage.rows import Rows, TableRows

if TYPE_CHECKING:
    from ourodb.query.plan.recipe import Bound

_SIZE_DECAY: Final = 64
"""``SelectPlan.record_bytes`` loses one of so many parts with each bundle that is declined for it."""


class _AuditedRequest:
    """A QUERY or a BATCH, whose text the audit log decodes if it needs it."""

    def __init__(self, session: Session, request: Request) -> None:
        self._session = session
        self._request = request

    @property
    def text(self) -> str:
        return self._session.text_of(self._request)


class Bundle:
    """One client's requests of one statement, or its writes of one table. Implements ``metrics.Answered`` for each.

    Attributes:
        positions: of each request.
        items: the mutation of each write, or the key of each row that is read.
        epoch: of the schema that they were bound to.
        keyspace: the session's, when they were bound.
        turns: with leaders, those of the writes that are still in the bundle, last first.
    """

    __slots__ = (
        "_added", "_answered", "_noted", "_waits", "epoch", "items", "keyspace", "level", "noted_ns", "now_s",
        "positions", "requests", "session", "since_ns", "skips_metadata", "statement", "tally", "turns",
    )  # fmt: skip

    def __init__(
        self,
        session: Session,
        statement: PreparedStatement[Any],
        level: int,
        skips_metadata: bool,
        now_s: int,
        requests: list[Request],
        positions: list[bytes],
        items: list[Any],
    ) -> None:
        self.session = session
        self.statement = statement
        self.level = level
        self.skips_metadata = skips_metadata
        self.now_s = now_s
        self.requests = requests
        self.positions = positions
        self.items = items
        self.epoch = statement.epoch
        self.keyspace = session.keyspace
        self.tally: Tally = session.tallies.batch if requests[0][1] == codes.BATCH else statement.plan.tally
        self.since_ns = session.begun_ns
        self.noted_ns = session.noted_ns
        self._waits = self._noted = 0
        self._answered = requests
        self._added: dict[bytes, PreparedStatement[Any]] = {}
        self.turns: list[Turn] = []

    def is_for(self, mutation: Mutation, level: int) -> bool:
        """Whether these writes have the mutation's table, and this level."""
        first: Mutation = self.items[0]
        return level == self.level and mutation.incarnation == first.incarnation

    def add(
        self,
        statement: PreparedStatement[Any],
        requests: list[Request],
        positions: list[bytes],
        items: list[Any],
    ) -> None:
        """Take the writes of another statement along."""
        self._added[statement.id] = statement
        for at, request in enumerate(requests):
            self.requests.append(request)
            self.positions.append(positions[at])
            self.items.append(items[at])

    def divide(self, routes: KeyspaceRoutes) -> list[tuple[Route, Bundle]]:
        """Return a bundle for each set of replicas."""
        if routes.are_alike:
            return [(routes.first(self.positions[0]), self)]
        if len(self.positions) == 1:
            route = routes.find(self.positions[0])
            return [(route.alike or route, self)]
        by_route = routes.divide(self.positions)
        if len(by_route) == 1:
            return [(route, self) for route in by_route]
        return [(route, self._part(places)) for route, places in by_route.items()]

    def cut(self, requests_max: int) -> list[Bundle]:
        """Return as few bundles of equal size as have at most so many requests each."""
        total = len(self.requests)
        count = -(-total // requests_max)
        return [self._part(list(range(first, total, count))) for first in range(count)]

    def _part(self, places: list[int]) -> Bundle:
        part = Bundle(
            self.session,
            self.statement,
            self.level,
            self.skips_metadata,
            self.now_s,
            [self.requests[at] for at in places],
            [self.positions[at] for at in places],
            [self.items[at] for at in places],
        )
        part._added = self._added
        return part

    def will_come(self) -> None:
        """Count the requests as in flight."""
        self._waits = len(self.requests)
        self.session.in_flight += self._waits
        self.session.unanswered += self._waits

    def has_come(self) -> bool:
        """End ``will_come``, before the requests are answered or declined. Returns False if it has ended already."""
        if not self._waits:
            return False
        self.session.in_flight -= self._waits
        self.session.unanswered -= self._waits
        self._waits = 0
        self.session.wake()
        return True

    def answer_to(self, request: Request) -> Answer:
        """Return the ``Answer`` of a request that leaves the bundle. Writes with turns leave in their order."""
        answer = Answer(self.session, request)
        answer.since_ns, answer.tally, answer.about = self.since_ns, self.tally, self._about(request)
        answer.keyspace = self.keyspace
        if self.turns:
            answer.turn = self.turns.pop()
            answer.will_come()
        return answer

    def take_turns(self) -> Bundle | None:
        """Give each write its turn. Move those that must wait for an earlier request into a bundle, and return that."""
        order, table = self.session.write_order, self.statement.plan.table
        keyspace: str = table.keyspace
        name: str = table.name
        turns = [order.take([(keyspace, name, position)], False) for position in self.positions]
        self.turns = turns[::-1]
        if not any(turn.blockers for turn in turns):
            return None
        # The leader keeps a bundle's order, so a partition's further writes go with its first.
        due = {self.positions[at] for at, turn in enumerate(turns) if not turn.blockers}
        leaving = [at for at, position in enumerate(self.positions) if position not in due]
        if not leaving:
            return None
        waiting = self._part(leaving)
        for at in reversed(leaving):
            waiting.turns.append(turns.pop(at))
            del self.requests[at], self.positions[at], self.items[at]
        self.turns = turns[::-1]
        return waiting

    def end_turns(self) -> None:
        while self.turns:
            self.session.write_order.end(self.turns.pop())

    def decline(self, requests: list[Request]) -> None:
        """Send requests the ordinary way."""
        self.has_come()
        for request in requests:
            self.session.carry_out(self.answer_to(request))

    def keep(self, count: int) -> None:
        """Count the first requests as in flight, and decline the others."""
        self.decline(self.requests[count:])
        del self.requests[count:]
        self.will_come()

    def decline_some(self) -> list[Request]:
        """Decline the requests while the client has room for their responses. Returns the others."""
        self.has_come()
        for at, request in enumerate(self.requests):
            if self.session.connection.outgoing_bytes > limits.OUTGOING_BYTES_HIGH:
                return self.requests[at:]
            self.session.carry_out(self.answer_to(request))
        return []

    def fail(self, error: RequestError) -> None:
        for request in self.requests:
            self.answer_to(request).error(error)

    def count(self, answered: list[Request]) -> None:
        """Count the requests that the bundle has answered itself. ``note`` is then called for all of them, or none."""
        self._answered = answered
        self.session.tallies.answered_all(self, len(answered))

    def note(self, took_ns: int) -> None:
        self.session.note(self.session, self._about(self._answered[self._noted]), took_ns, None)
        self._noted += 1

    def _about(self, request: Request) -> object:
        _, opcode, _, body, _ = request
        if opcode != codes.EXECUTE:
            return _AuditedRequest(self.session, request)
        return self._added.get(body[2 : 2 + (body[0] << 8 | body[1])], self.statement)


class Bundles:
    """Runs the bundles of all sessions of one node."""

    def __init__(
        self,
        compiler: Compiler,
        prepared: PreparedStatements[Any],
        preparer: Preparer,
        shapes: Shapes,
        coordinator: Coordinator,
        modifier: Modifier,
        leader_hints: LeaderHints,
        rows: Rows,
        clock: Clock,
        random: Random,
    ) -> None:
        self._compiler = compiler
        self._statement_of: Callable[[bytes], PreparedStatement[Any] | None] = prepared.get
        self._touch: Callable[[bytes], None] = prepared.touch
        self._preparer = preparer
        self._shapes = shapes
        self._coordinator = coordinator
        self._counters = modifier.counters
        self._alone = modifier.alone
        self._leader_hints = leader_hints
        self._rows = rows
        self._clock = clock
        self._random = random
        self._slices_left = 0
        """How many more slices the present ``start`` may begin: admission looks at the time only between two."""
        self._next_us: Callable[[], int] = coordinator.peers.timestamps.next_us
        self._recipe_of: Callable[[bytes], Recipe | None] = self._find_recipe

    def start(self, session: Session, requests: list[Request], at: int) -> int:
        """Start the requests from ``at`` on, as far as recipes take them. Returns where the others begin.

        Reads that would give the client too much at once are moved there, too.
        """
        version, now_s = session.connection.version, self._clock.wall_us() // MICROS
        opcode = requests[at][1]
        queries = Queries(self._shapes, version, session.keyspace) if opcode == codes.QUERY else None
        try:
            if queries is not None:
                end, bound = bind(
                    requests, at, version, queries.recipe_of, self._next_us, now_s, queries.as_execute
                )
            elif opcode == codes.BATCH:
                end, bound = self._bind_batches(session, requests, at, now_s)
            else:
                end, bound = bind(requests, at, version, self._recipe_of, self._next_us, now_s)
        except Exception as error:
            log_if_bug(error)
            return at
        session.requests += end - at
        self._slices_left, has_read = limits.REQUESTS_PER_TURN, False
        for bundle, is_allowed in self._bundles(session, bound, queries, now_s):
            plan = bundle.statement.plan
            if isinstance(plan, SelectPlan):
                has_read = True
            elif has_read and session.flush_reads is not None:
                session.flush_reads(len(bundle.requests))
            parts = self._parts(bundle) if is_allowed else []
            left = [] if parts else bundle.decline_some()
            for route, part in parts:
                if not isinstance(plan, ModificationPlan):
                    left += self._read(part, plan, route)
                elif plan.increments is not None:
                    self._count(part, plan, route)
                elif plan.condition_recipe is not None:
                    self._decide(part, plan, route)
                else:
                    self._write(part, route)
            if left:
                requests[end - len(left) : end] = left
                end -= len(left)
                session.requests -= len(left)
        return end

    def _bundles(
        self, session: Session, bound: list[Bound], queries: Queries | None, now_s: int
    ) -> list[tuple[Bundle, bool]]:
        """Return the bundles of these requests, reads first, each with whether it may run as one."""
        reads: list[tuple[Bundle, bool]] = []
        writes: list[tuple[Bundle, bool]] = []
        writing: Bundle | None = None
        for id, metadata_id, level, skips_metadata, taken, positions, items in bound:
            statement = self._statement_of(id) if queries is None else queries.statement_of(id)
            assert statement is not None
            plan, is_plain_write = statement.plan, False
            is_allowed = self._is_allowed(session, statement, level, metadata_id if queries is None else None)
            if isinstance(plan, ModificationPlan):
                is_plain_write = is_allowed and plan.increments is None and plan.condition_recipe is None
            elif session.connection.version < 5 and (plan.may_change or statement.turn):
                skips_metadata = False
            if is_plain_write and writing is not None and writing.is_for(items[0], level):
                writing.add(statement, taken, positions, items)
                continue
            bundle = Bundle(session, statement, level, skips_metadata, now_s, taken, positions, items)
            (reads if isinstance(plan, SelectPlan) else writes).append((bundle, is_allowed))
            # A full disk takes deletions, but refuses a bundle that also has other writes.
            if (
                is_plain_write
                and self._rows.store.read_only is None
                and not self._coordinator.peers.full_disks
            ):
                writing = bundle
        return reads + writes

    def _find_recipe(self, id: bytes) -> Recipe | None:
        statement = self._statement_of(id)
        if statement is None or statement.epoch != self._compiler.epoch:
            return None
        plan = statement.plan
        if not isinstance(plan, (SelectPlan, ModificationPlan)):
            return None
        self._touch(id)
        if isinstance(plan, ModificationPlan) and plan.increments is not None:
            return plan.increments
        if isinstance(plan, ModificationPlan) and plan.condition_recipe is not None:
            return (
                plan.condition_recipe if self._coordinator.routes(plan.table.keyspace).may_be_alone else None
            )
        if isinstance(plan, SelectPlan) and plan.recipe is None:
            plan.slice_debt = max(plan.slice_debt - 1, 0)
            return None if plan.slice_debt > limits.SLICES_DECLINED else plan.slice_recipe
        return plan.recipe

    def _bind_batches(
        self, session: Session, requests: list[Request], at: int, now_s: int
    ) -> tuple[int, list[Bound]]:
        """As ``bind``, for BATCHes of one table and one level. A client needs the same right for all of them."""
        version, recipe_of = session.connection.version, partial(self._find_known_recipe, session)
        first: tuple[bytes, int, Mutation] | None = None
        mutations: list[Mutation] = []
        records, room = 0, limits.BUNDLE_BYTES_MAX
        while at + len(mutations) < len(requests) and records < limits.BUNDLE_REQUESTS_MAX:
            _, opcode, flags, body, _ = requests[at + len(mutations)]
            if opcode != codes.BATCH or flags & codes.FLAG_TRACING or len(body) > limits.LARGE_REQUEST_BYTES:
                break
            batch = bind_batch(body, version, recipe_of, self._next_us, now_s)
            if batch is None:
                break
            # Each row copies its statement's constants, so a mutation may be far larger than its request.
            room -= encoded_bytes(batch[2])
            if room < 0:
                break
            if first is None:
                first = batch
            elif batch[1] != first[1] or batch[2].incarnation != first[2].incarnation:
                break
            mutations.append(batch[2])
            records += len(batch[2].writes)
        if first is None:
            return at, []
        end, positions = at + len(mutations), [mutation.position for mutation in mutations]
        return end, [(first[0], b"", first[1], False, requests[at:end], positions, mutations)]

    def _find_known_recipe(self, session: Session, id: bytes) -> Recipe | None:
        """The recipe of a plain write in a batch, unless the client has to prepare it again."""
        statement = self._statement_of(id)
        if statement is None or self._find_recipe(id) is None:
            return None
        plan = statement.plan
        is_taken = isinstance(plan, ModificationPlan) and self._preparer.is_known(statement, session, None)
        return plan.recipe if is_taken else None

    def _is_allowed(
        self, session: Session, statement: PreparedStatement[Any], level: int, metadata_id: bytes | None
    ) -> bool:
        version, plan = session.connection.version, statement.plan
        if level in (codes.SERIAL, codes.LOCAL_SERIAL):
            return False
        # As ``plans.outdated``, which isn't compiled.
        sends_id = version >= 5 and metadata_id is not None
        if sends_id and isinstance(plan, SelectPlan) and metadata_id != plan.metadata(version).id:
            return False
        if statement.turn and not self._preparer.is_known(statement, session, metadata_id):
            return False
        if session.user is not None:
            try:
                session.user.check_plan(statement.plan, self._compiler.view.schema)
            except RequestError:
                return False
        return True

    def _parts(self, bundle: Bundle) -> list[tuple[Route, Bundle]]:
        """Divide a bundle by replicas. Returns no part if it has to be declined."""
        connection, plan = bundle.session.connection, bundle.statement.plan
        try:
            parts = bundle.divide(self._coordinator.routes(plan.table.keyspace))
        except RequestError:
            return []
        return (
            []
            if connection.follows_leaders and self._leader_hints.has_any([part[0] for part in parts])
            else parts
        )

    # Writes

    def _write(self, bundle: Bundle, route: Route) -> None:
        if route.range is not None and (waiting := bundle.take_turns()) is not None:
            self._write_each(waiting, None)
            if not bundle.requests:
                return
        # At ANY each write needs its own hint.
        if bundle.level == codes.Consistency.ANY:
            self._write_each(bundle, None)
            return
        bundle.will_come()
        try:
            done = partial(self._written, bundle)
            self._coordinator.write_together(route, bundle.items, bundle.level, bundle.now_s, done)
        except Exception as error:
            if bundle.has_come():
                bundle.fail(as_request_error(error))

    def _count(self, bundle: Bundle, plan: ModificationPlan, route: Route) -> None:
        """Start increments. One that was added is never declined or sent again: it would count twice."""
        done = partial(self._written, bundle)
        signs = {each.column.id: each.sign for each in plan.modification.operations}
        bundle.keep(self._counters.add_together(signs, bundle.items, route, bundle.level, done))

    def _decide(self, bundle: Bundle, plan: ModificationPlan, route: Route) -> None:
        """Start statements with conditions. One that was decided is never declined."""
        version, done = bundle.session.connection.version, partial(self._decided, bundle)
        options = ExecuteOptions(
            self._clock,
            self._random,
            self._next_us(),
            bundle.now_s,
            consistency=bundle.level,
            version=version,
        )
        bundle.keep(
            self._alone.decide_together(plan, bundle.requests, bundle.positions, route, options, done)
        )

    def _decided(self, bundle: Bundle, bodies: list[bytes], error: RequestError | None) -> None:
        bundle.has_come()
        if error is not None:
            bundle.fail(error)
            return
        for at, request in enumerate(bundle.requests):
            bundle.session.connection.send_result(request[0], bodies[at])
        bundle.count(bundle.requests)

    def _write_each(self, bundle: Bundle, doubt: RequestError | None) -> None:
        """Args:
        doubt: see ``Answer``.
        """
        keyspace = bundle.statement.plan.table.keyspace
        for at, request in enumerate(bundle.requests):
            answer = bundle.answer_to(request)
            answer.doubt = doubt
            if answer.turn is not None and answer.turn.blockers:
                WaitingMutation(
                    self._coordinator, answer, keyspace, bundle.items[at], bundle.level, bundle.now_s
                ).start_when_due()
                continue
            answer.will_come()
            try:
                self._coordinator.write(keyspace, bundle.items[at], bundle.level, bundle.now_s, answer)
            except Exception as error:
                answer.fail(error)

    def _written(self, bundle: Bundle, error: RequestError | None) -> None:
        if not bundle.has_come():
            return
        if error is None:
            bundle.session.connection.send_voids(bundle.requests)
            bundle.end_turns()
            bundle.count(bundle.requests)
        elif (
            len(bundle.requests) == 1
            or isinstance(error, (WriteTimeout, Overloaded, Outdated))
            or bundle.statement.plan.is_counter
        ):
            bundle.fail(error)
        elif bundle.epoch == self._compiler.epoch:
            # One damaged row must not fail the others, nor a range that has changed.
            self._write_each(bundle, None if isinstance(error, UNDONE) else error)
        elif isinstance(error, Unavailable):
            bundle.decline(bundle.requests)
        else:
            bundle.fail(error)

    # Reads

    def _read(self, bundle: Bundle, plan: SelectPlan, route: Route) -> list[Request]:
        """Start reads. Returns those that have to wait until the client has taken some of its responses."""
        later: list[Request] = []
        if plan.point is None:
            count = min(len(bundle.requests), self._slices_left)
            self._slices_left -= count
            later = bundle.requests[count:]
            del bundle.requests[count:], bundle.positions[count:], bundle.items[count:]
        if not bundle.requests or bundle.session.connection.outgoing_bytes > limits.OUTGOING_BYTES_HIGH:
            return bundle.requests + later
        return self._begin_reads(bundle, plan, route) + later

    def _begin_reads(self, bundle: Bundle, plan: SelectPlan, route: Route) -> list[Request]:
        coordinator, rows, level = self._coordinator, self._rows.of(plan.table), bundle.level
        try:
            if coordinator.is_answered_here(route, level, len(bundle.requests)):
                return self._answer(bundle, plan, rows, None)
            if coordinator.can_confirm(route, level):
                bundle.will_come()
                coordinator.confirm(
                    route, bundle.positions, level, partial(self._confirmed, bundle, plan, rows)
                )
                return []
            if plan.point is None and route.range is None and not rows.is_multicell:
                self._fetch_slices(bundle, plan, rows, route)
                return []
            if len(bundle.requests) > 1 and plan.point is not None:
                most = _fitting(plan.record_bytes, route)
                if most < len(bundle.requests):
                    return self._read_large(bundle, plan, route, most)
                fetch = coordinator.fetch_together(
                    rows, bundle.positions, bundle.items, bundle.now_s, route, level
                )
                bundle.will_come()
                if fetch.is_done:
                    self._fetched(bundle, plan, rows, fetch)
                else:
                    fetch.wake = partial(self._fetched, bundle, plan, rows, fetch)
                return []
        except RequestError:
            pass
        return bundle.decline_some()

    def _read_large(self, bundle: Bundle, plan: SelectPlan, route: Route, most: int) -> list[Request]:
        """As ``_begin_reads``, for rows of which a replica's reply holds only ``most``."""
        if most < 2:
            # Only bundles measure rows, so one has to try again some time.
            plan.record_bytes -= plan.record_bytes // _SIZE_DECAY
            return bundle.decline_some()
        left: list[Request] = []
        for part in bundle.cut(most):
            left += self._begin_reads(part, plan, route)
        return left

    def _fetch_slices(self, bundle: Bundle, plan: SelectPlan, rows: TableRows, route: Route) -> None:
        session, version = bundle.session, bundle.session.connection.version
        options = ExecuteOptions(self._clock, self._random, 0, bundle.now_s, version=version)
        for at, request in enumerate(bundle.requests):
            answer = bundle.answer_to(request)
            answer.skips_metadata = bundle.skips_metadata
            try:
                bound = BoundSlice(
                    plan, bundle.positions[at], decode_execute(version, request[3]).parameters, options
                )
                if bound.slices is None or len(bound.slices) == 1:
                    FetchedSlice(self._coordinator, bound, rows, route, bundle.level, session, answer).start()
                    continue
            except Exception as error:
                log_if_bug(error)
            session.carry_out(answer)

    def _confirmed(
        self, bundle: Bundle, plan: SelectPlan, rows: TableRows, is_certain: bool, error: RequestError | None
    ) -> None:
        bundle.has_come()
        if error is not None:
            bundle.fail(error)
        elif is_certain and bundle.epoch == self._compiler.epoch:
            bundle.decline(self._answer(bundle, plan, rows, None))
        else:
            bundle.decline(bundle.requests)

    def _fetched(self, bundle: Bundle, plan: SelectPlan, rows: TableRows, fetch: AnyFetch) -> None:
        bundle.has_come()
        chunk, error = fetch.chunk, fetch.error
        if isinstance(error, ReadTimeout) and not fetch.has_moved:
            bundle.fail(error)
        elif chunk is None or bundle.epoch != self._compiler.epoch:
            bundle.decline(bundle.requests)
        else:
            plan.record_bytes = (plan.record_bytes + _record_bytes(chunk)) // 2
            end = chunk.end
            until = None if end is None else next_position(end[0]) if end[1] is None else end[0]
            bare = chunk.bare
            fetched = rows_of(rows, chunk.partitions) if bare is None else bare_rows(rows, bundle.items, bare)
            bundle.decline(self._answer(bundle, plan, fetched, until))

    def _answer(
        self, bundle: Bundle, plan: SelectPlan, rows: TableRows, until: bytes | None
    ) -> list[Request]:
        """Answer reads from these rows. Returns the requests that are left because the rows are large.

        Args:
            until: the position from which on ``rows`` are incomplete; None: they are complete.
        """
        if plan.point is None:
            return self._answer_slices(bundle, plan, rows)
        session, positions, now_s = bundle.session, bundle.positions, bundle.now_s
        keys: list[bytes] = bundle.items
        try:
            records = rows.store.get_all(DATA, keys, limits.CHUNK_BYTES_MAX)
            count = len(records)
            copier = plan.copier
            stored = [record if isinstance(record, bytes) else None for record in records]
            found = [None] * count if copier is None else copier.copy(keys[:count], stored, now_s, [])
            for at in rows.maybe_deleted(positions[:count]):
                found[at] = None
        except Exception as error:
            log_if_bug(error)
            bundle.decline(bundle.requests)
            return []
        connection, answered, declined = session.connection, [], []
        metadata = plan.metadata(connection.version)
        head = metadata.head(1, bundle.skips_metadata)
        for at in range(count):
            if at and connection.outgoing_bytes > limits.OUTGOING_BYTES_HIGH:
                count = at
                break
            request, row, record = bundle.requests[at], found[at], records[at]
            if record is LATER or (until is not None and positions[at] >= until):
                declined.append(request)
                continue
            if row is None and record is not None:
                resolved = _resolved(plan, rows, positions[at], keys[at], now_s)
                if isinstance(resolved, Wait):
                    declined.append(request)
                    continue
                row = resolved
            if row is None:
                connection.send_result(request[0], metadata.head(0, bundle.skips_metadata))
            else:
                connection.send_result(request[0], head, row)
            answered.append(request)
        bundle.count(answered)
        bundle.decline(declined)
        return bundle.requests[count:]

    def _answer_slices(self, bundle: Bundle, plan: SelectPlan, rows: TableRows) -> list[Request]:
        """As ``_answer``, from this node's rows."""
        connection, peers = bundle.session.connection, self._coordinator.peers
        metadata = plan.metadata(connection.version)
        skips, in_columns = bundle.skips_metadata, codes.IN_COLUMNS in connection.options
        options = ExecuteOptions(self._clock, self._random, 0, bundle.now_s, version=connection.version)
        answered: list[Request] = []
        left: list[Request] = []
        for at, request in enumerate(bundle.requests):
            if at and connection.outgoing_bytes > limits.OUTGOING_BYTES_HIGH:
                left = bundle.requests[at:]
                break
            found: tuple[int, list[bytes]] | None = None
            try:
                if plan.slice_debt <= limits.SLICES_DECLINED and not rows.is_held_up:
                    parameters = decode_execute(connection.version, request[3]).parameters
                    bound = BoundSlice(plan, bundle.positions[at], parameters, options)
                    found = read_slice(bound, rows, limits.ROWS_PER_STEP, False)
                    note_outcome(plan, found is None)
            except TooManyTombstones as error:
                # It is counted and logged already.
                failure = tombstone_failure(plan.table, error, bundle.level, peers.packed_address(peers.me))
                bundle.answer_to(request).error(failure)
                continue
            except Exception as error:
                log_if_bug(error)
            if found is None:
                bundle.decline([request])
            else:
                body = metadata.rows_page(found[0], found[1], skip_metadata=skips, in_columns=in_columns)
                connection.send_result(request[0], body)
                answered.append(request)
        bundle.count(answered)
        return left


def _fitting(record_bytes: int, route: Route) -> int:
    """How many such rows one fetch should ask for. Bare records need a margin: they come all or none."""
    room = limits.BUNDLE_BYTES_MAX * 3 // 4 if route.range is None else limits.FIRST_CHUNK_BYTES
    return room // max(record_bytes, 1)


def _record_bytes(chunk: Chunk) -> int:
    """The mean size of a chunk's records; bounded, so that one huge row is soon forgotten."""
    if chunk.bare is None:
        sizes = [len(record) for partition in chunk.partitions for _, record in partition.writes]
    else:
        sizes = [len(found) if found else 0 for found in chunk.bare]
    return min(sum(sizes) // max(len(sizes), 1), limits.FIRST_CHUNK_BYTES)


def _resolved(
    plan: SelectPlan, rows: TableRows, position: bytes, key: bytes, now_s: int
) -> bytes | Wait | None:
    """The result row that isn't a plain copy of its record. ``Wait`` also stands for an error."""
    assert plan.point is not None
    try:
        row = rows.get_row(position, rows.keys.clustering_of(key, position), now_s)
        return plan.point.encode(row) if isinstance(row, LiveRow) else row
    except Exception as error:
        log_if_bug(error)
        return Wait(key)
