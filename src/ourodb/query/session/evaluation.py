"""The one evaluator of commands: from statements, their values and rows to changes and a result.

Each class here is a ``Job``. The gateway asks it for the command: the partitions, the rows to be read, and a program.
The last leader makes the same job of that program (``Evaluator.compile``), and evaluates it once, on rows that no other
request can change. ``ConditionalWrites`` and ``Shards.added`` do the work below, so Paxos on the ring decides by the
same code.

Rows expire by the leader's clock: a client doesn't lose a lock with a TTL to a gateway whose clock is ahead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.ports import Clock, Random
from ourodb.base.time_slices import SlicedWork
from ourodb.cql.schema.model import Table
from ourodb.cql.wire.primitives import UNSET, UnsetType, Value
from ourodb.errors import InvalidRequest, RequestError
from ourodb.query.analysis.bound import Draws
from ourodb.query.analysis.functions.user import Calls
from ourodb.query.analysis.operations import BallotCellIds
from ourodb.query.coordinator.cas import Bound, ConditionalWrites, RowsOf, distinct_plans
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.query.coordinator.paging import PagingSeal
from ourodb.query.coordinator.read import Read as Select
from ourodb.query.plan.batch import BatchPlan
from ourodb.query.plan.modification import Changes
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.point_transaction import NamedRow, PointTransaction
from ourodb.query.plan.select import UNLIMITED, ReadCommand, SelectPlan
from ourodb.query.plan.transaction import TransactionPlan, values_of
from ourodb.query.session.plans import SchemaMismatch, is_current
from ourodb.query.session.programs import Increments, Statements, decode, encode
from ourodb.query.session.statements import StatementCache
from ourodb.replication.messages import Aborted
from ourodb.replication.ranges.replica.transaction_records import Place
from ourodb.replication.ranges.write_messages import Command, Evaluation, Job, Read
from ourodb.replication.ring.shards import Shards
from ourodb.storage.read.chunk import Chunk, covered, live_row, merge_partitions, rows_of
from ourodb.storage.read.row import LiveRow, Wait
from ourodb.storage.records.keys import LAST, Slice, TableKeys, union
from ourodb.storage.records.mutation import CounterDelta, Mutation, decode_mutation
from ourodb.storage.records.shift import UNNAMED_US
from ourodb.storage.rows import Rows, TableRows

STORED_ROWS_MAX: Final = 8
"""A command of one partition with no more rows than this reads them straight from the leader's store."""

FIRST_ROWS: Final = 100
"""The stored rows that a large batch reads of its partition if its conditions name only the static row."""

KEPT_TEXT_MAX: Final = 128 * limits.KIB
"""A leader compiles a longer statement anew each time."""

OTHER_SCHEMA: Final = "the schema has changed"
"""The gateway has compiled the same texts, so if a leader can't, one of the two schemas is older."""

TOO_MUCH: Final = (
    "The rows that a transaction reads are too many, or too large; restrict their clustering columns, or set a"
    " lower LIMIT"
)

Ends = dict[tuple[int, bytes, tuple[Slice, ...]], bytes | None]
"""The bound of each chunk that ends early, by the incarnation, the position and the slices of its read."""


class Evaluator:
    """What the jobs of one node share. Implements ``Jobs``.

    Attributes:
        compiling: makes the plan of a text in a keyspace.
    """

    def __init__(
        self,
        rows: Rows,
        conditional: ConditionalWrites,
        seal: PagingSeal,
        coordinator: Coordinator,
        clock: Clock,
        random: Random,
        shards: Shards,
        compiling: Callable[[str, str | None], SlicedWork[Any]],
    ) -> None:
        self.rows = rows
        self.conditional = conditional
        self.seal = seal
        self.coordinator = coordinator
        self.clock = clock
        self.shards = shards
        self.compiling = compiling
        self._random = random
        self._plans: StatementCache[Any] = StatementCache(text_max=KEPT_TEXT_MAX)

    def modifying(self, bound: Sequence[Bound], options: ExecuteOptions, in_batch: bool) -> Job:
        """As of ``Jobs``."""
        return ModificationJob(self, bound, options, in_batch)

    def counting(self, deltas: Sequence[CounterDelta], deletion: Mutation | None = None) -> Job:
        """As of ``Jobs``."""
        return CounterJob(self, deltas, deletion)

    def compile(self, command: Command, done: Callable[[Job | Exception], None]) -> None:
        """Make the job of another node's command; in slices, if one of its statements has to be compiled."""
        program, epoch = decode(command.program), self.coordinator.cluster.epoch
        sources = () if isinstance(program, Increments) else program.sources
        plans = [self._plans.get(text, keyspace, epoch) for text, keyspace in sources]
        if None in plans:
            self.coordinator.slicer.begin(self._compiling(command, sources, program, done), done)
        else:
            done(self._job(command, program, plans, epoch))

    def _compiling(
        self,
        command: Command,
        sources: Sequence[tuple[str, str | None]],
        program: Statements | Increments,
        done: Callable[[Job | Exception], None],
    ) -> SlicedWork[None]:
        plans, epoch = [], self.coordinator.cluster.epoch
        for text, keyspace in sources:
            plan = self._plans.get(text, keyspace, self.coordinator.cluster.epoch)
            if plan is None:
                try:
                    plan = yield from self.compiling(text, keyspace)
                except RequestError, SchemaMismatch:
                    done(Aborted(OTHER_SCHEMA))
                    return
                self._plans.offer(text, keyspace, self.coordinator.cluster.epoch, plan)
            plans.append(plan)
        done(self._job(command, program, plans, epoch))

    def _job(
        self, command: Command, program: Statements | Increments, plans: list[Any], epoch: int
    ) -> Job | Exception:
        try:
            if isinstance(program, Increments):
                return self._counting(program, command.partitions[0][1])
            return self._bound(command, program, plans, epoch)
        except RequestError, SchemaMismatch:
            return Aborted(OTHER_SCHEMA)

    def _bound(self, command: Command, program: Statements, plans: list[Any], epoch: int) -> Job:
        options = ExecuteOptions(
            self.clock,
            self._random,
            program.timestamp_us,
            program.now_s,
            consistency=command.level,
            keyspace=program.keyspace,
            version=program.version,
            epoch=epoch,
        )
        if program.is_part:
            options.partitions = frozenset(command.partitions)
        if program.calls is not None:
            name, known = program.calls
            keyspaces = self.coordinator.cluster.schema.keyspaces
            options.calls = Calls.of(keyspaces.get(name), known)
        bound: list[Bound] = []
        for number, sent in program.runs:
            plan = plans[number]
            values: list[Value] = [UNSET if isinstance(value, bool) else value for value in sent]
            if isinstance(plan, TransactionPlan):
                if _metadata_id(plan, options.version) != program.metadata_id:
                    raise Aborted("the result has other columns")
                return TransactionJob(self, plan, values, options, program)
            bound += [Bound(one, values) for one in (plan.plans if isinstance(plan, BatchPlan) else (plan,))]
        return ModificationJob(self, bound, options, program.in_batch, program)

    def _counting(self, program: Increments, position: bytes) -> Job:
        if not self.rows.has(program.incarnation):
            raise Aborted("the table is gone")
        rows = self.rows.known(program.incarnation)
        columns = rows.table.by_id
        if any(column not in columns for _, column, _ in program.deltas):
            raise Aborted("a counter is gone")
        deltas = [
            CounterDelta(rows.keys, position, clustering, columns[column], delta)
            for clustering, column, delta in program.deltas
        ]
        return CounterJob(self, deltas, decode_mutation(program.deletion)[0] if program.deletion else None)

    def is_outdated(self, plans: Iterable[Any], options: ExecuteOptions) -> bool:
        """As of ``Job``."""
        view = self.coordinator.cluster
        return options.epoch != view.epoch and not all(is_current(plan, view.schema) for plan in plans)

    def source(self, reads: Sequence[Read], chunks: Sequence[Chunk], too_large: str) -> RowsOf:
        """The rows in these chunks; without reads, those in this node's store.

        Raises:
            InvalidRequest: a chunk doesn't have all that was asked for; ``too_large`` is its text.
        """
        if not reads:
            return self.rows.of
        found: dict[int, dict[bytes, list[Mutation]]] = {}
        for read, chunk in zip(reads, chunks, strict=True):
            if chunk.end is not None and not read.rows_max:
                raise InvalidRequest(too_large)
            for partition in chunk.partitions:
                found.setdefault(read.incarnation, {}).setdefault(partition.position, []).append(partition)
        tables: dict[int, TableRows] = {}

        def rows(table: Table) -> TableRows:
            if table.incarnation not in tables:
                partitions = [merge_partitions(parts) for parts in found.get(table.incarnation, {}).values()]
                tables[table.incarnation] = rows_of(self.rows.of(table), partitions)
            return tables[table.incarnation]

        return rows

    def by_place(self, mutations: Iterable[Mutation]) -> dict[Place, list[Mutation]]:
        """Mutations by keyspace and position."""
        changes: dict[Place, list[Mutation]] = {}
        for mutation in mutations:
            keyspace = self.rows.known(mutation.incarnation).table.keyspace
            changes.setdefault((keyspace, mutation.position), []).append(mutation)
        return changes


class Execution:
    """The part of a job that is the same for all statements: what travels of the request, and whose clock counts."""

    __slots__ = ("_clients_now_s", "_draws", "_options", "_runs")

    def __init__(
        self,
        runs: Sequence[tuple[tuple[str, str | None], Sequence[Value]]],
        options: ExecuteOptions,
        program: Statements | None,
    ) -> None:
        """
        Args:
            runs: the source and the values of each statement, or batch in one text.
            program: the gateway's, if that is another node.
        """
        self._runs = runs
        self._options = options
        self._draws = options.draws = Draws(
            [values for _, values in runs], program.draws if program else None
        )
        if program is not None:
            self._clients_now_s = program.now_s
        else:
            self._clients_now_s = options.now_s if options.is_clients_now else 0

    def program(self) -> Statements:
        """Called once the keys are known. What ``uuid()`` and ``now()`` gave for them holds from here on."""
        self._draws.is_open = False
        options, numbers = self._options, dict[tuple[str, str | None], int]()
        runs = [
            (
                numbers.setdefault(source, len(numbers)),
                [False if isinstance(value, UnsetType) else value for value in values],
            )
            for source, values in self._runs
        ]
        return Statements(
            list(numbers),
            runs,
            options.timestamp_us,
            options.keyspace,
            options.version,
            self._clients_now_s,
            self._draws.known,
            None if options.calls is None else (options.calls.keyspace, options.calls.known()),
            is_part=options.partitions is not None,
        )

    def at(self, now_s: int) -> ExecuteOptions:
        """The options for an evaluation at the leader's time."""
        self._options.now_s = self._clients_now_s or now_s
        return self._options


class Footprint:
    """Gathers the partitions and the reads of a command."""

    __slots__ = ("_limited", "_partitions", "_slices")

    def __init__(self) -> None:
        self._partitions: set[Place] = set()
        self._slices: dict[tuple[Place, int], list[Slice]] = {}
        self._limited: dict[tuple[Place, int, tuple[Slice, ...]], int] = {}

    def add(self, table: Table, positions: Iterable[bytes], slices: Sequence[Slice] | None) -> None:
        """These partitions, and these rows of each; None: nothing is read there."""
        for position in positions:
            place = table.keyspace, position
            self._partitions.add(place)
            if slices is not None:
                self._slices.setdefault((place, table.incarnation), []).extend(slices)

    def add_first(self, table: Table, positions: Iterable[bytes], slices: Sequence[Slice], rows: int) -> None:
        """These partitions, and so many of the first live rows in these slices of each."""
        for position in positions:
            place = table.keyspace, position
            self._partitions.add(place)
            key = place, table.incarnation, tuple(slices)
            self._limited[key] = max(self._limited.get(key, 0), rows)

    def add_statements(self, bound: Iterable[Bound], options: ExecuteOptions) -> None:
        """The partitions that the statements change, and the rows that their operations read."""
        for plan, values in bound:
            slices = _slices(plan.keys, plan.rows(values, options) or ()) if plan.reads else None
            self.add(plan.table, plan.positions(values, options), slices)

    def command(self, program: Statements) -> Command:
        """With this program."""
        reads = [Read(*key, slices=union(self._slices[key])) for key in sorted(self._slices)]
        for (place, incarnation, slices), rows in self._limited.items():
            reads.append(Read(place, incarnation, None, slices, rows))
        reads.sort(key=lambda read: (read.place, read.rows_max))
        return Command(sorted(self._partitions), reads, encode(program))


class ModificationJob:
    """Statements with conditions, which are about one partition; or statements that read a list by index.

    The result of conditions is one "row": the body of the client's RESULT.
    """

    def __init__(
        self,
        evaluator: Evaluator,
        bound: Sequence[Bound],
        options: ExecuteOptions,
        in_batch: bool,
        program: Statements | None = None,
    ) -> None:
        self._evaluator = evaluator
        self._bound = bound
        self._plans = distinct_plans(bound)
        self._is_conditional = any(plan.is_conditional for plan in self._plans)
        self._options = options
        self._in_batch = in_batch
        runs = [(plan.source, values) for plan, values in bound if plan.source is not None]
        self._execution = Execution(runs, options, program)

    def command(self) -> Command:
        """As of ``Job``."""
        bound, options = self._bound, self._options
        if not self._is_conditional:
            footprint = Footprint()
            footprint.add_statements(bound, options)
            return footprint.command(self._execution.program())
        table, position, slices, rows_max, shows_first = self._evaluator.conditional.reads(bound, options)
        place, reads = (table.keyspace, position), []
        if len(bound) > STORED_ROWS_MAX and not shows_first:
            reads.append(Read(place, table.incarnation, None, slices, FIRST_ROWS if rows_max == 1 else 0))
        program = self._execution.program()
        program.in_batch = self._in_batch
        return Command((place,), reads, encode(program))

    def is_outdated(self) -> bool:
        """As of ``Job``."""
        return self._evaluator.is_outdated(self._plans, self._options)

    def evaluate(self, reads: Sequence[Read], chunks: Sequence[Chunk], now_s: int) -> Evaluation | Wait:
        """As of ``Job``."""
        evaluator, options = self._evaluator, self._execution.at(now_s)
        conditional = evaluator.conditional
        if not self._is_conditional:
            source = evaluator.source(
                reads, chunks, "The rows that the statement must know first are too large"
            )
            made = conditional.changes(self._bound, options, None, source, BallotCellIds(UNNAMED_US))
            return made if isinstance(made, Wait) else Evaluation(evaluator.by_place(made.mutations()), ())
        source = evaluator.source(
            reads, chunks, "The rows that the conditions are about are too many, or too large"
        )
        decision = conditional.decide(self._bound, options, UNNAMED_US, source, in_batch=self._in_batch)
        if isinstance(decision, Wait):
            return decision
        changes = {} if decision.mutation is None else evaluator.by_place((decision.mutation,))
        return Evaluation(changes, (conditional.body(decision, options.version),))


class CounterJob:
    """Increments of the counters in one partition of one table, and perhaps a deletion of others there."""

    def __init__(
        self, evaluator: Evaluator, deltas: Sequence[CounterDelta], deletion: Mutation | None = None
    ) -> None:
        self._deletion = deletion
        self._evaluator = evaluator
        self._deltas = deltas
        self._keys = deltas[0].keys

    def command(self) -> Command:
        """As of ``Job``."""
        table, deltas = self._keys.table, self._deltas
        place, reads = (table.keyspace, deltas[0].position), []
        if len(deltas) > STORED_ROWS_MAX:
            slices = union(_slices(self._keys, [each.clustering for each in deltas]))
            reads.append(Read(place, table.incarnation, slices=slices))
        program = Increments(
            table.incarnation,
            [(each.clustering, each.column.id, each.delta) for each in deltas],
            b"" if self._deletion is None else self._deletion.encode(),
        )
        return Command((place,), reads, encode(program))

    def is_outdated(self) -> bool:
        """As of ``Job``."""
        return not self._evaluator.rows.is_current(self._keys.table)

    def evaluate(self, reads: Sequence[Read], chunks: Sequence[Chunk], now_s: int) -> Evaluation | Wait:
        """As of ``Job``."""
        evaluator = self._evaluator
        source = evaluator.source(reads, chunks, "The statement is about too many counters")
        added = evaluator.shards.added(source, self._deltas, evaluator.clock.wall_us(), now_s)
        if isinstance(added, Wait):
            return added
        if self._deletion is not None:
            added.append(self._deletion)
        return Evaluation(evaluator.by_place(added), ())


class TransactionJob:
    """``BEGIN TRANSACTION ... COMMIT TRANSACTION``.

    Attributes:
        named: the row of each key, if all are single rows (``PointTransaction``).
    """

    def __init__(
        self,
        evaluator: Evaluator,
        plan: TransactionPlan,
        values: Sequence[Value],
        options: ExecuteOptions,
        program: Statements | None = None,
    ) -> None:
        """Raises InvalidRequest if a value of a key is missing or wrong."""
        self._evaluator = evaluator
        self._plan = plan
        self._values = values
        self._options = options
        self._execution = Execution(((plan.source, values),), options, program)
        self.named: Sequence[NamedRow] = ()
        if plan.point_plan is not None:
            self.named = (
                plan.point_plan.rows(values, options)
                if program is None
                else plan.point_plan.named(program.rows)
            )

    def command(self) -> Command:
        """As of ``Job``."""
        plan, values, options, named = self._plan, self._values, self._options, self.named
        if plan.point_plan is None:
            footprint = Footprint()
            selects = [(let.plan, let.bind(values, options)) for let in plan.lets]
            if plan.returned is not None:
                selects.append((plan.returned, plan.returned.bind(values, options)))
            # A leader counts the rows that are live by its own clock.
            may_limit = not options.is_clients_now
            for select, command in selects:
                positions, limit = command.positions or (), _partition_limit(command)
                if may_limit and limit < UNLIMITED and select.point is None:
                    # Only the evaluator knows which rows pass a filter.
                    footprint.add_first(
                        select.table, positions, command.slices, UNLIMITED if command.tests else limit
                    )
                else:
                    footprint.add(select.table, positions, command.slices)
            footprint.add_statements([Bound(update, values) for update in plan.updates], options)
            return footprint.command(self._program())
        program = self._program()
        program.rows = [(row.position, row.clustering_key) for row in named]
        places = [(row.keys.table.keyspace, row.position) for row in named]
        # A LET and an update often read the same row, by two markers.
        wanted = {
            (places[at], named[at].keys.table.incarnation, named[at].clustering_key)
            for at in plan.point_plan.read_keys
        }
        reads = [Read(place, incarnation, row) for place, incarnation, row in sorted(wanted)]
        return Command(sorted(set(places)), reads, encode(program))

    def _program(self) -> Statements:
        program = self._execution.program()
        program.metadata_id = _metadata_id(self._plan, self._options.version)
        return program

    def is_outdated(self) -> bool:
        """As of ``Job``."""
        return self._evaluator.is_outdated((self._plan,), self._options)

    def evaluate(self, reads: Sequence[Read], chunks: Sequence[Chunk], now_s: int) -> Evaluation | Wait:
        """As of ``Job``."""
        plan, values, options = self._plan, self._values, self._execution.at(now_s)
        source: RowsOf | None = None
        if plan.point_plan is not None:
            found = self._single_rows(plan.point_plan, reads, chunks)
        else:
            source = self._evaluator.source(reads, chunks, TOO_MUCH)
            selects = [let.plan for let in plan.lets] + ([] if plan.returned is None else [plan.returned])
            ends: Ends = {
                (read.incarnation, read.place[1], tuple(read.slices)): chunk.end[1]
                for read, chunk in zip(reads, chunks, strict=True)
                if chunk.end is not None
            }
            found = [self._select(select, source, ends) for select in selects]
        rows = {let.name: values_of(found[at][0]) if found[at] else None for at, let in enumerate(plan.lets)}
        known = plan.known(rows, values, options)
        result: Sequence[bytes] = ()
        if plan.returned is not None:
            result = found[-1]
        elif plan.returns_references:
            result = (plan.shown(rows, known, options),)
        if not plan.updates or not plan.holds(rows, known, options):
            return Evaluation({}, result)
        mutations = None if plan.point_plan is None else self._simple_changes(plan.point_plan, known)
        if mutations is None:
            bound, ids = [Bound(update, known) for update in plan.updates], BallotCellIds(UNNAMED_US)
            made = self._evaluator.conditional.changes(bound, options, None, source, ids, in_order=True)
            assert isinstance(made, Changes), "all that it reads is in the chunks"
            return Evaluation(self._evaluator.by_place(made.mutations()), result, made.warnings)
        return Evaluation(self._evaluator.by_place(mutations), result)

    def _select(self, plan: SelectPlan, source: RowsOf, ends: Ends) -> Sequence[bytes]:
        """The encoded rows of a SELECT. Raises InvalidRequest if a chunk ends before it has them all."""
        values, options = self._values, self._options
        command = plan.bind(values, options)
        if not command.positions:
            return ()
        if plan.point is not None:
            position, key = plan.point.key(values, options)
            row = source(plan.table).get_row(position, key, options.now_s)
            return (plan.point.encode(row),) if isinstance(row, LiveRow) else ()
        command.page_size, command.paging_state = 0, None
        positions, slices, static_alone = command.positions, tuple(command.slices), command.static_alone
        limit = _partition_limit(command)
        found: list[bytes] = []
        for position in positions:
            end = ends.get((plan.table.incarnation, position, slices)) if limit < UNLIMITED else None
            command.positions, command.slices = [position], covered(slices, end)
            command.static_alone = static_alone and end is None
            read = Select(plan, command, options, source(plan.table), self._evaluator.seal, in_runs=False)
            while read.step() is not None:
                pass
            if end is not None and read.count < limit:
                raise InvalidRequest(TOO_MUCH)
            found += read.rows
        return found

    def _single_rows(
        self, point_plan: PointTransaction, reads: Sequence[Read], chunks: Sequence[Chunk]
    ) -> list[Sequence[bytes]]:
        """The same for all SELECTs of a transaction of single rows, without a store around the records."""
        live: dict[bytes, LiveRow | None] = {}
        for at, read in enumerate(reads):
            if chunks[at].end is not None:
                raise InvalidRequest(TOO_MUCH)
            position, key = read.place[1], read.row or b""
            rows = self._evaluator.rows.known(read.incarnation)
            live[rows.keys.row_key(position, key)] = live_row(
                rows, chunks[at], position, key, self._options.now_s
            )
        found: list[Sequence[bytes]] = []
        for number, point in point_plan.reads:
            named = self.named[number]
            row = live[named.keys.row_key(named.position, named.clustering_key)]
            found.append(() if row is None else (point.encode(row),))
        return found

    def _simple_changes(self, point_plan: PointTransaction, known: Sequence[Value]) -> list[Mutation] | None:
        """The changes, joined from bytes; None: an update isn't that simple, or two are about one partition."""
        simple: dict[tuple[TableKeys, bytes], Mutation] = {}
        for number, make in point_plan.updates:
            named = self.named[number]
            mutation = None if make is None else make(known, self._options, named)
            if mutation is None or (named.keys, named.position) in simple:
                return None
            simple[named.keys, named.position] = mutation
        return list(simple.values())


def _partition_limit(command: ReadCommand) -> int:
    """The most rows that a SELECT takes of one partition."""
    return 1 if command.one_per_partition else min(command.limit, command.per_partition_limit)


def _slices(keys: TableKeys, rows: Iterable[tuple[bytes, ...] | None]) -> list[Slice]:
    """Of rows with these clustering values. The static row (None) comes with any read of its partition."""
    named = [keys.clustering(row) for row in rows if row is not None]
    return [(key, key + LAST) for key in named]


def _metadata_id(plan: TransactionPlan, version: int) -> bytes:
    metadata = plan.metadata(version)
    return b"" if metadata is None else metadata.id
