"""Runs statements: from text and bound values to a response.

Every statement is compiled into a plan (``compiler``), whose class says how it runs. There is one method for each kind
of plan. Reads and writes of single rows come here only if ``bundles`` declines them.

A plan is compiled against one ``Schema``. After the epoch changes, the processor checks the plan before its next use,
and compiles the text again unless its tables are still the same objects.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import structlog
from msgspec import structs

from ourodb.base import limits
from ourodb.base.observe.metrics import Tallies
from ourodb.base.ports import MICROS, Ports
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.metadata.metadata import Metadata
from ourodb.cluster.metadata.submissions import Applied
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.changes import CreateAggregate, CreateFunction, SchemaChangeEvent, TruncateTable
from ourodb.cql.schema.describe import describe
from ourodb.cql.schema.difference import changed
from ourodb.cql.schema.evolution import have_same_functions
from ourodb.cql.schema.model import Schema
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.cql.schema.system import NodeInfo
from ourodb.cql.wire.codes import IN_COLUMNS
from ourodb.cql.wire.requests import (
    Execute,
    Query,
    QueryParameters,
    decode_prepare,
    decode_query,
    decoding_batch,
)
from ourodb.cql.wire.responses import encode_schema_change, encode_set_keyspace
from ourodb.errors import InvalidRequest, OuroError, Outdated, TruncateError, Unauthorized
from ourodb.query.analysis.ddl import analyse_ddl
from ourodb.query.coordinator.cas import Bound, distinct_plans
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.query.coordinator.leader_hints import LeaderHints
from ourodb.query.coordinator.schema_barrier import SchemaBarrier
from ourodb.query.plan.batch import BatchPlan, check_batch
from ourodb.query.plan.modification import ModificationPlan
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.select import SelectPlan
from ourodb.query.plan.transaction import TransactionPlan
from ourodb.query.session.access.audit import ALWAYS, AuditedStatement, BatchText, Journal
from ourodb.query.session.access.roles import RoleStatements
from ourodb.query.session.access.users import User, alters_postgres
from ourodb.query.session.answer import Answer
from ourodb.query.session.bundles import Bundles
from ourodb.query.session.changes import put_off
from ourodb.query.session.compiler import Compiler, against_schema, is_long
from ourodb.query.session.events import Listeners
from ourodb.query.session.long_statements import LongStatements
from ourodb.query.session.modifications import Modifications
from ourodb.query.session.pause_detector import PauseDetector
from ourodb.query.session.plans import (
    MISCOUNTED_IN_BATCH,
    MISCOUNTED_IN_EXECUTE,
    DdlPlan,
    DescribePlan,
    Plan,
    RolePlan,
    SqlPlan,
    UsePlan,
    is_current,
    outdated,
    positional,
)
from ourodb.query.session.preparation import Preparer
from ourodb.query.session.reads import Reads
from ourodb.query.session.session import Session
from ourodb.query.session.shapes import Shapes
from ourodb.query.session.sql import SqlStatements
from ourodb.query.session.statements import PreparedStatements, StatementCache
from ourodb.query.session.tracing import Traces
from ourodb.query.session.transactions import TransactionStatements
from ourodb.query.session.user_functions import FunctionStatements
from ourodb.query.sql_messages import DRIVER_NAME
from ourodb.replication.ranges.replica.truncated import Truncated
from ourodb.replication.ring.streaming.salvage import Salvage
from ourodb.storage.indexes.builder import IndexBuilds
from ourodb.storage.rows import Rows

log = structlog.get_logger()


Infos = Callable[[], tuple[NodeInfo, list[NodeInfo]]]
"""This node and the others, as the system tables show them."""


COMPILE_UNITS = 16
"""Compiling one statement takes about as long as binding the values of this many."""


class QueryProcessor:
    """Runs the statements of all sessions of one node.

    Attributes:
        compiler: makes the plans, and has the view of the cluster that they are for.
        prepared: statements by id.
        preparer: finds and keeps them.
        bundles: runs those that read or write one row.
        sql: carries out what CQL lacks.
        logins: looks at names and passwords.
        roles: carries out statements on roles.
        users: those who have logged in.
        journal: notes who did what.
        pause_detector: whether this node may have missed something.
        listeners: clients that hear of changes.
        tallies: count what clients ask.
        clock: for ages and timestamps.
        scheduler: for requests that are to be tried again.
        random: for the functions that draw.
        rows: the tables' rows.
        traces: writes the traces of requests.
        transactions: carries them out.
        slicer: runs large requests in time slices.
    """

    def __init__(
        self,
        ports: Ports,
        metadata: Metadata,
        rows: Rows,
        coordinator: Coordinator,
        modifications: Modifications,
        reads: Reads,
        address: tuple[str, int],
        infos: Infos,
        transactions: TransactionStatements,
        keepers: Sequence[Truncated | Salvage],
        roles: RoleStatements,
        journal: Journal,
        tallies: Tallies,
        prepared_bytes_max: int,
        is_guarded: Callable[[], bool],
    ) -> None:
        """Args:
        address: where this node's clients connect.
        infos: describes this node and the others.
        keepers: each may retain the rows of a table that was dropped or truncated.
        is_guarded: whether it takes a login to alter PostgreSQL's keyspace.
        """
        self._is_guarded = is_guarded
        clock, scheduler, peers = ports.clock, ports.scheduler, coordinator.peers
        self._infos = infos
        self.compiler = compiler = Compiler(metadata.view, rows, reads, tallies)
        self.traces = Traces(ports, coordinator, rows, address, lambda: compiler.view)
        self.prepared: PreparedStatements[Any] = PreparedStatements(prepared_bytes_max)
        self.clock = clock
        self.tallies = tallies
        self.random = ports.random
        self.rows = rows
        self.slicer = coordinator.slicer
        self.index_builds = IndexBuilds(
            rows, rows.store, self.slicer, ports.in_thread, clock, ports.scheduler
        )
        self._metadata = metadata
        self._coordinator = coordinator
        self._modifications = modifications
        self._reads = reads
        self.transactions = transactions
        self._keepers = keepers
        self._timestamps = peers.timestamps
        self._cache: StatementCache[Any] = StatementCache()
        self._shapes = Shapes(compiler, self._cache)
        self.scheduler = scheduler
        self.listeners = Listeners()
        self.pause_detector = PauseDetector(clock, self.inquire)
        self.index_builds.follow(self.schema)
        self.preparer = Preparer(compiler, self.prepared, clock)
        self._long = LongStatements(compiler, self.preparer, ports.in_thread)
        self._schema_barrier = SchemaBarrier(coordinator, scheduler)
        self._leader_hints = LeaderHints(coordinator)
        self.bundles = Bundles(
            compiler,
            self.prepared,
            self.preparer,
            self._shapes,
            coordinator,
            modifications.modifier,
            self._leader_hints,
            rows,
            clock,
            ports.random,
        )
        self.sql = SqlStatements(ports, compiler, self.preparer, tallies, peers, reads.moments)
        self.functions = FunctionStatements(ports.functions, lambda: self.schema)
        self.logins = roles.logins
        self.journal = journal
        self._sessions = 0
        self.roles = roles
        self.users: dict[User, None] = {}

    @property
    def schema(self) -> Schema:
        return self.compiler.view.schema

    # Requests

    def query(self, session: Session, request: Query, answer: Answer) -> None:
        """Run a QUERY, with the cached plan of its text or its shape if there is one."""
        parameters = request.parameters
        answer.about = request.statement
        keyspace = parameters.keyspace or session.keyspace
        if answer.trace is not None:
            answer.trace.about(request.statement, parameters)
        plan = self._shapes.plan_of(request.statement, keyspace, parameters)
        self._run_unprepared(session, plan, parameters, answer)

    def compiling(self, text: str, keyspace: str | None) -> SlicedWork[Plan]:
        """As ``Compiler.compile``, while other requests have their turns."""
        if is_long(text):
            return (yield from self._long.compile(text, keyspace))
        yield COMPILE_UNITS
        return self.compiler.compile(text, keyspace)

    def large_query(self, session: Session, body: bytes, answer: Answer) -> SlicedWork[None]:
        """Run a QUERY with a long text or large values, in slices."""
        request = decode_query(session.connection.version, body)
        text, parameters = request.statement, request.parameters
        if not is_long(text):
            self.query(session, request, answer)
            return
        answer.about = text
        # To decode megabytes was one piece of work already.
        yield limits.SLICE_UNITS_MAX
        keyspace = parameters.keyspace or session.keyspace
        if answer.trace is not None:
            answer.trace.about(text, parameters)
        plan = yield from self._long.compile(text, keyspace)
        self._run_unprepared(session, plan, parameters, answer)

    def large_prepare(self, session: Session, body: bytes, answer: Answer) -> SlicedWork[None]:
        """Handle PREPARE of a long text, in slices."""
        request = decode_prepare(session.connection.version, body)
        keyspace = request.keyspace or session.keyspace
        statement = yield from self._long.prepare(request.statement, keyspace, session.knowledge)
        answer.prepared(statement)

    def execute_prepared(self, session: Session, request: Execute, answer: Answer) -> None:
        """Run an EXECUTE."""
        statement = self.preparer.find(session, request.statement_id, request.result_metadata_id)
        plan, parameters, version = statement.plan, request.parameters, session.connection.version
        answer.about = statement
        if session.user is not None:
            session.user.check_plan(plan, self.schema)
        if session.connection.follows_leaders and parameters.names is None:
            answer.payload = self._leader_hints.to_leader(
                plan.variables, plan.partition_key_indexes, parameters.values
            )
        answer.warnings = plan.warnings
        if answer.trace is not None:
            answer.trace.about(statement.text, parameters)
        parameters.values = positional(plan, parameters.values, parameters.names, MISCOUNTED_IN_EXECUTE)
        is_outdated = outdated(plan, version, request.result_metadata_id)
        if isinstance(plan, SqlPlan):
            parameters.skip_metadata = parameters.skip_metadata and not is_outdated
            answer.end_turn()
            self.sql.run(session, plan.text, plan.keyspace, parameters, answer, plan)
            return
        answer.has_new_metadata = is_outdated
        if version < 5 and statement.turn:
            parameters.skip_metadata = False
        self._execute(session, plan, parameters, answer)

    def batch(self, session: Session, body: bytes, answer: Answer) -> SlicedWork[None]:
        """Run a BATCH message: statements that the driver has put together."""
        answer.tally = self.tallies.batch
        epoch = self.compiler.epoch
        request = yield from decoding_batch(session.connection.version, body)
        answer.about = BatchText(request.statements, self.prepared)
        parameters = request.parameters
        keyspace = parameters.keyspace or session.keyspace
        if answer.trace is not None:
            answer.trace.about("BATCH", parameters)
        texts = [one.statement for one in request.statements if one.statement is not None]
        if sum(map(len, texts)) > limits.STATEMENT_TOKENS_MAX:
            yield from self._long.check(texts)
        bound: list[Bound] = []
        units = 0
        for one in request.statements:
            if one.statement_id is not None:
                plan = self.preparer.find(session, one.statement_id).plan
            else:
                assert one.statement is not None
                plan = self._cache.get(one.statement, keyspace, self.compiler.epoch)
                if plan is None and is_long(one.statement):
                    plan = yield from self._long.compile(one.statement, keyspace)
                elif plan is None:
                    plan = self.compiler.compile(one.statement, keyspace)
                    self._cache.offer(one.statement, keyspace, self.compiler.epoch, plan)
                    units += COMPILE_UNITS
            if not isinstance(plan, ModificationPlan):
                raise InvalidRequest(
                    "Invalid statement in batch: only UPDATE, INSERT and DELETE statements are allowed."
                )
            if session.user is not None:
                session.user.check_plan(plan, self.schema)
            bound.append(Bound(plan, positional(plan, one.values, None, MISCOUNTED_IN_BATCH)))
            units += 1
            if units >= limits.STEP_UNITS:
                yield units
                units = 0
        check_batch(request.kind, distinct_plans(bound))
        options = self._options(session, parameters, keyspace)
        options.epoch = epoch
        yield from self._modifications.running(bound, options, None, answer, request.kind)

    def inquire(self, done: Callable[[], None]) -> bool:
        """Catch up with the metadata log, then call ``done``. Returns False if there is no voter to ask."""
        return self._metadata.inquire(done)

    # Sessions

    def user(self, name: str) -> User:
        """Register a client that has logged in as this role. Its session removes it when it closes."""
        user = User(name, self.compiler.view.access)
        self.users[user] = None
        return user

    def next_session(self) -> int:
        """The number for a new session."""
        self._sessions += 1
        return self._sessions

    # Running

    def _run_unprepared(
        self, session: Session, plan: Any, parameters: QueryParameters, answer: Answer
    ) -> None:
        answer.warnings = plan.warnings
        if session.user is not None:
            session.user.check_plan(plan, self.schema)
        parameters.values = positional(plan, parameters.values, parameters.names)
        self._execute(session, plan, parameters, answer)

    def _execute(self, session: Session, plan: Any, parameters: QueryParameters, answer: Answer) -> None:
        if not isinstance(plan, (ModificationPlan, BatchPlan, TransactionPlan)):
            answer.end_turn()
        if isinstance(plan, SelectPlan):
            self._run_select(session, plan, parameters, answer)
        elif isinstance(plan, ModificationPlan):
            self._run_modification(session, plan, parameters, answer)
        elif isinstance(plan, BatchPlan):
            answer.begin(self.slicer, self._running_batch(session, plan, parameters, answer))
        elif isinstance(plan, TransactionPlan):
            self._run_transaction(session, plan, parameters, answer)
        elif isinstance(plan, RolePlan):
            answer.about, answer.noted_ns = AuditedStatement("rights", plan.text), ALWAYS
            self.roles.run(session.user, plan.statement, plan.keyspace, session.connection.version, answer)
        elif isinstance(plan, UsePlan):
            session.keyspace = plan.keyspace
            answer.result(encode_set_keyspace(plan.keyspace))
        elif isinstance(plan, DescribePlan):
            self._run_describe(session, plan, parameters, answer)
        else:
            self._run_ddl(session, plan, answer)

    def _options(self, session: Session, parameters: QueryParameters, keyspace: str | None) -> ExecuteOptions:
        timestamp_us = parameters.timestamp_us
        return ExecuteOptions(
            self.clock,
            self.random,
            self._timestamps.next_us() if timestamp_us is None else timestamp_us,
            self.clock.wall_us() // MICROS if parameters.now_s is None else parameters.now_s,
            consistency=parameters.consistency,
            serial_consistency=parameters.serial_consistency,
            page_size=parameters.page_size,
            # An empty one is none, as in Cassandra.
            paging_state=parameters.paging_state or None,
            keyspace=keyspace,
            version=session.connection.version,
            epoch=self.compiler.epoch,
            is_clients_now=parameters.now_s is not None,
        )

    def _run_select(
        self, session: Session, plan: SelectPlan, parameters: QueryParameters, answer: Answer
    ) -> None:
        if plan.called and answer.calls is None:
            self.functions.run(answer, partial(self._run_select, session, plan, parameters, answer))
            return
        answer.tally = plan.tally
        if plan.called and not is_current(plan, self.schema):
            # The functions' process has taken its time.
            raise Outdated
        options = self._options(session, parameters, session.keyspace)
        options.calls = answer.calls
        options.counts_rows_read = session.connection.options.get("DRIVER_NAME") == DRIVER_NAME
        options.is_clusters_time = plan.names_moment and IN_COLUMNS in session.connection.options
        answer.skips_metadata = parameters.skip_metadata and not (options.version < 5 and plan.may_change)
        self._reads.run(plan, parameters.values, options, answer)

    def _run_transaction(
        self, session: Session, plan: TransactionPlan, parameters: QueryParameters, answer: Answer
    ) -> None:
        answer.tally = self.tallies.transaction
        options = self._options(session, parameters, session.keyspace)
        answer.skips_metadata = parameters.skip_metadata
        self.transactions.run(plan, parameters.values, options, answer)

    def _run_modification(
        self, session: Session, plan: ModificationPlan, parameters: QueryParameters, answer: Answer
    ) -> None:
        answer.tally = plan.tally
        options = self._options(session, parameters, session.keyspace)

        def write() -> None:
            work = self._modifications.running([Bound(plan, parameters.values)], options, None, answer)
            answer.begin(self.slicer, work)

        if plan.called:
            self.functions.bind(plan, parameters.values, options, answer, write)
        else:
            write()

    def _running_batch(
        self, session: Session, plan: BatchPlan, parameters: QueryParameters, answer: Answer
    ) -> SlicedWork[None]:
        answer.tally = self.tallies.batch
        options = self._options(session, parameters, session.keyspace)
        bound = [Bound(one, parameters.values) for one in plan.plans]
        timestamp = plan.timestamp(parameters.values, options)
        yield from self._modifications.running(bound, options, timestamp, answer, plan.kind)

    def _run_describe(
        self, session: Session, plan: DescribePlan, parameters: QueryParameters, answer: Answer
    ) -> None:
        with against_schema():
            description = describe(plan.statement, self.schema, plan.keyspace, self._infos()[0])
        self._reads.answer_description(
            description, parameters.page_size, parameters.paging_state, session.connection.version, answer
        )

    # Schema

    def _check_counters(self, change: TruncateTable) -> None:
        """A node that misses a TRUNCATE would add to its old share of a counter, and so bring that back."""
        table = self.schema.table(change.keyspace, change.table)
        down = [node for node in self.compiler.view.members if not self._coordinator.peers.up.get(node)]
        if down and table and table.is_counter and not self._coordinator.orders_by_arrival(change.keyspace):
            raise TruncateError(
                f"Cannot truncate the counters of {change.keyspace}.{change.table} while node {down[0]} is down; start"
                " or remove that node, or drop the table and create it again"
            )

    def _run_ddl(self, session: Session, plan: DdlPlan, answer: Answer) -> None:
        answer.about, answer.noted_ns = AuditedStatement("schema", plan.text), ALWAYS
        if session.user is None and alters_postgres(plan) and self._is_guarded():
            raise Unauthorized(
                f"Keyspace {POSTGRES_KEYSPACE} has PostgreSQL's data: log in as a superuser, or use ouro storage"
            )
        data_centers = dict(Counter([member.data_center for member in self.compiler.view.members.values()]))
        with against_schema():
            checked = analyse_ddl(
                plan.statement, self.schema, plan.keyspace, data_centers, self.clock, self.random
            )
        answer.warnings = checked.warnings
        if checked.change is None:
            answer(None)
            return
        change = checked.change
        if isinstance(change, CreateFunction | CreateAggregate):
            self.functions.check_enabled()
        if isinstance(change, TruncateTable):
            self._check_counters(change)
        answer.will_come()
        now_us = self._timestamps.next_us()
        if isinstance(change, TruncateTable):
            change = structs.replace(change, at_us=now_us)
        before = self.compiler.epoch

        def done(outcome: Applied | OuroError) -> None:
            if isinstance(outcome, OuroError):
                answer.fail(outcome)
                return
            waits = put_off(outcome.view, change, self._coordinator.peers.up)
            answer.warnings = [*checked.warnings, *outcome.warnings, *waits]

            def tell(unheard: str) -> None:
                if unheard and isinstance(change, TruncateTable):
                    # Drivers repeat it, which does no harm.
                    answer.error(TruncateError(unheard))
                    return
                answer.warnings = [*answer.warnings, unheard] if unheard else answer.warnings
                if not outcome.events or change.keyspace == POSTGRES_KEYSPACE:
                    answer(None)
                else:
                    answer.result(encode_schema_change(outcome.events[-1]))

            self._schema_barrier.follow(change, before, tell)

        self._metadata.submit(change, done, "" if session.user is None else session.user.name, now_us)

    def view_changed(self, view: ClusterView, events: Sequence[SchemaChangeEvent]) -> None:
        """Follow the metadata log: register new tables, delete the rows of dropped ones, and notify clients."""
        schema = self.schema
        _, _, gone, come = changed(schema, view.schema)
        before = {table.incarnation: table for table in gone if not table.virtual}
        if view.access is not self.compiler.view.access:
            for user in self.users:
                user.follow(view.access)
        self.compiler.view = view
        self.compiler.epoch = view.epoch
        after = {table.incarnation: table for table in come if not table.virtual}
        if view.schema is not schema:
            self.rows.follow_copies(view.schema)
        for incarnation, table in after.items():
            self.rows.register(table)
            if incarnation in before and not table.keeps(before[incarnation]):
                self.rows.note_altered(incarnation, view.epoch)
        if not have_same_functions(schema, view.schema):
            self.rows.note_altered(None, view.epoch)
        for incarnation, table in before.items():
            if incarnation not in after:
                try:
                    if not any(keeper.keep(table, view.schema) for keeper in self._keepers):
                        self.rows.drop(incarnation)
                except OuroError as error:
                    # The next start of this node deletes them.
                    log.warning("rows of a table that is gone stay on disk for now", reason=str(error))
        if view.schema is not schema:
            self.index_builds.follow(view.schema, schema)
        self._reads.schema_changed(view)
        for event in events:
            if event.keyspace != POSTGRES_KEYSPACE:
                self.listeners.tell_schema(event)
