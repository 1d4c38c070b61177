"""Carries out the changes that are more than a write: logged batches, counters, lists by index, and conditions.

=================  ======================================================  ============================================
change             on the ring                                             with leaders
=================  ======================================================  ============================================
logged batch       through the batch log                                   one write, or a command over several ranges
counters           a replica adds to its shard                             a command for each partition
list by index      the replicas are read first, at the statement's level   a command
conditions         Paxos                                                   a command
=================  ======================================================  ============================================

Where this node alone holds the rows of the ring, each of these is one step on its own store. A request that must be
atomic can't be about keyspaces of both kinds.

A command whose partitions needn't commit together runs in ``Pieces`` if its changes don't fit one entry.
Only a leader learns how large the changes are, so the whole command is tried first. If it is refused for its size,
nothing has changed, and the same statements run for a few partitions at a time, one piece after the other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.base.time_slices import SlicedWork
from ourodb.cql.schema.model import Table
from ourodb.cql.wire.codes import BATCH_LOGGED, Consistency
from ourodb.errors import InvalidRequest, OuroError, RequestError, Unavailable, WriteTimeout
from ourodb.query.analysis.operations import BallotCellIds
from ourodb.query.coordinator.cas import (
    Bound,
    ConditionalWrites,
    distinct_plans,
)
from ourodb.query.coordinator.cas_round import CasRound, ReadModifyWrite, SoleReplica
from ourodb.query.coordinator.coordinator import Coordinator, read_level_of
from ourodb.query.plan.modification import Changes, ModificationPlan
from ourodb.query.plan.options import ExecuteOptions
from ourodb.replication.consistency import misuse_of_commit
from ourodb.replication.ranges.client.parts import TOO_LARGE_AT_ONCE, Parts, unknown
from ourodb.replication.ranges.replica.transaction_records import Place
from ourodb.replication.ranges.routes import RangeRoute
from ourodb.replication.ranges.transactions.gateway import Gateway, OnOutcome
from ourodb.replication.ranges.write_messages import Job, Outcome
from ourodb.replication.replica.reads import SlicesCommand
from ourodb.replication.replica.writes import OnWritten, as_request_error
from ourodb.replication.ring.batch_log import Batches
from ourodb.replication.ring.counters import Counters
from ourodb.replication.ring.paxos.context import PaxosContext
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.chunk import beyond, merge_partitions, rows_of
from ourodb.storage.read.row import Wait
from ourodb.storage.records.keys import HEADER_BYTE, Slice, union
from ourodb.storage.records.mutation import CounterDelta, Mutation, row_suffix
from ourodb.storage.records.record import NEVER, decode_header, decode_row
from ourodb.storage.records.shift import UNNAMED_US
from ourodb.storage.rows import TableRows

PIECES: Final = 8
"""So many even pieces of the largest request fit an entry each."""


class Jobs(Protocol):
    """Makes what a leader evaluates."""

    def modifying(self, bound: Sequence[Bound], options: ExecuteOptions, in_batch: bool) -> Job:
        """The job of statements with conditions, or of statements that read a list."""
        ...

    def counting(self, deltas: Sequence[CounterDelta], deletion: Mutation | None = None) -> Job:
        """The job of increments in one partition, and of a deletion of other counters there."""
        ...


class Modifier:
    """Serves all sessions of one node. Its methods raise a RequestError only if nothing was begun."""

    def __init__(
        self,
        coordinator: Coordinator,
        conditional: ConditionalWrites,
        paxos: PaxosContext,
        counters: Counters,
        batches: Batches,
        gateway: Gateway,
        jobs: Jobs,
    ) -> None:
        self._coordinator = coordinator
        self._writes = coordinator.fetches.writes
        self._rows = self._writes.rows
        self._conditional = conditional
        self._paxos = paxos
        self.counters = counters
        self.alone = SoleReplica(conditional, paxos)
        self._batches = batches
        self._gateway = gateway
        self._jobs = jobs

    def list_cell_ids(self, plans: Sequence[ModificationPlan]) -> BallotCellIds | None:
        """What orders the elements that these statements add to lists. None: this node's clock, not a leader's."""
        for plan in plans:
            if not self._coordinator.routes(plan.table.keyspace).keyspace.has_leaders:
                return None
        return BallotCellIds(UNNAMED_US)

    def _has_leaders(self, keyspaces: Iterable[str], if_mixed: str) -> bool:
        """Whether these keyspaces have leaders. Raises InvalidRequest with the text ``if_mixed`` if only some do."""
        kinds = {self._coordinator.routes(name).keyspace.has_leaders for name in keyspaces}
        if len(kinds) > 1:
            raise InvalidRequest(if_mixed)
        return True in kinds

    def batch(
        self, written: Sequence[tuple[str, Mutation]], level: int, now_s: int, done: OnWritten
    ) -> SlicedWork[None]:
        """Write partitions, each with its keyspace: all of them or none."""
        coordinator = self._coordinator
        mutations = [mutation for _, mutation in written]
        routes = [coordinator.route_of(keyspace, mutation.position) for keyspace, mutation in written]
        if_mixed = (
            "A logged batch can't change both keyspaces with leaders and others: send its statements one by one, or as"
            " an UNLOGGED batch, of which a part may be done"
        )
        first = routes[0]
        if not self._has_leaders(dict(written), if_mixed):
            if coordinator.peers.saturated:
                for route in dict.fromkeys(routes):
                    route.check_links(level)
            yield from self._batches.writing(mutations, routes, level, now_s, done)
        elif isinstance(first, RangeRoute) and len(set(routes)) == 1:
            coordinator.range_writes.write(first, mutations, level, done)
        else:
            together: dict[Place, list[Mutation]] = {}
            for keyspace, mutation in written:
                together.setdefault((keyspace, mutation.position), []).append(mutation)
            self._gateway.write_all(together, level, done)

    def count(
        self,
        deltas: Sequence[CounterDelta],
        deletions: Sequence[tuple[str, Mutation]],
        options: ExecuteOptions,
        now_s: int,
        done: OnWritten,
    ) -> None:
        """Add to counters, and delete others; each partition by itself."""
        coordinator, level = self._coordinator, options.consistency
        added = [(delta.keys.table.keyspace, delta) for delta in deltas]
        if_mixed = "A batch can't count both in keyspaces with leaders and in others"
        if not self._has_leaders([*dict(added), *dict(deletions)], if_mixed):
            self.counters.add(added, deletions, level, options.timestamp_us, now_s, done)
            return
        by_partition: dict[tuple[int, bytes], list[CounterDelta]] = {}
        for keyspace, delta in added:
            coordinator.check_write(keyspace, (delta.position,), level)
            by_partition.setdefault((delta.keys.table.incarnation, delta.position), []).append(delta)
        carried: dict[tuple[int, bytes], Mutation] = {}
        plain: list[tuple[str, Mutation]] = []
        for keyspace, mutation in deletions:
            coordinator.check_write(keyspace, (mutation.position,), level)
            partition = mutation.incarnation, mutation.position
            deleted = rows_of(self._rows.known(mutation.incarnation), (mutation,))
            # The statements of a batch share one timestamp, at which a deletion wins.
            left = [each for each in by_partition.pop(partition, ()) if not _deletes(deleted, each)]
            if left:
                by_partition[partition] = left
                carried[partition] = mutation
            else:
                plain.append((keyspace, mutation))
        together = Parts(len(by_partition) + len(plain), level, done)
        for keyspace, mutation in plain:
            together.begin(partial(coordinator.write, keyspace, mutation, level, now_s))
        for partition, left in by_partition.items():
            together.begin(partial(self._run_part, self._jobs.counting(left, carried.get(partition)), level))

    def _run_part(self, job: Job, level: int, done: OnWritten) -> None:
        def on_outcome(outcome: Outcome | RequestError) -> None:
            done(outcome if isinstance(outcome, RequestError) else None)

        self._gateway.run(job, level, on_outcome)

    # Lists by index

    def read_first(self, request: ReadModifyWrite, write: Callable[[Changes], None]) -> None:
        """Carry out statements that must know rows first.

        Args:
            write: called in place of ``request.done`` if what is left to do is a plain write of these changes.
        """
        coordinator, bound, options = self._coordinator, request.bound, request.options
        if_mixed = "A batch that needs to know rows first can't change both keyspaces with leaders and others"
        if self._has_leaders([plan.table.keyspace for plan in distinct_plans(bound)], if_mixed):
            self._read_first_at_leaders(request)
            return
        wanted = self._rows_wanted(bound, options)
        named = [(plan.table.keyspace, plan.positions(values, options)) for plan, values in bound]
        if all(coordinator.route_of(name, each).alone for name, positions in named for each in positions):
            for name, positions in named:
                coordinator.check_write(name, positions, options.consistency)
            now_s = options.clock.wall_us() // MICROS

            def step() -> Wait | None:
                changes = self._conditional.changes(bound, options, request.timestamp)
                if isinstance(changes, Wait):
                    return changes
                return self._rows.apply_many(changes.mutations(), now_s)

            unknown = WriteTimeout(options.consistency, 0, 1, "SIMPLE")
            again = partial(self.read_first, request, write)
            self._writes.run_once(step, lambda error: request.done(error or Outcome()), unknown, again)
            return
        level = read_level_of(options.consistency)
        parts: dict[int, list[Mutation]] = {}
        left = 1 + len(wanted)
        failure: RequestError | None = None

        def fetched(table: Table, partitions: list[Mutation], error: RequestError | None) -> None:
            nonlocal left, failure
            parts.setdefault(table.incarnation, []).extend(partitions)
            failure = failure or error
            one_less()

        def given(table: Table) -> TableRows:
            return rows_of(self._rows.of(table), parts.get(table.incarnation, []))

        def one_less() -> None:
            nonlocal left
            left -= 1
            if left:
                return
            try:
                if failure is not None:
                    raise failure
                changes = self._conditional.changes(bound, options, request.timestamp, given)
                assert isinstance(changes, Changes)
                write(changes)
            except Exception as error:
                request.done(as_request_error(error))

        for table, position, slices in wanted:
            command = SlicesCommand(self._rows.of(table), position, union(slices), options.now_s)
            self._fetch_whole(command, level, [], partial(fetched, table))
        one_less()

    def _read_first_at_leaders(self, request: ReadModifyWrite) -> None:
        """One command for all partitions; several if they needn't commit together, and don't fit an entry."""
        bound, options, level = request.bound, request.options, request.options.consistency
        parts: dict[tuple[str, tuple[bytes, ...]], list[Bound]] = {}
        for one in bound:
            key = one.plan.table.keyspace, tuple(one.plan.positions(one.values, options))
            parts.setdefault(key, []).append(one)
        size = sum([len(value) for _, values in bound for value in values if isinstance(value, bytes)])
        # A leader compiles a batch that came as one text as a whole.
        can_part = all(plan.source for plan, _ in bound) and all(
            len(positions) == 1 for _, positions in parts
        )
        if request.batch_kind == BATCH_LOGGED:
            job = self._jobs.modifying(bound, options, True)
            self._gateway.run(job, level, request.done, is_transaction=len(parts) > 1)
        elif can_part and size >= limits.LED_CHANGE_BYTES_MAX // 2:
            together = Parts(len(parts), level, lambda error: request.done(error or Outcome()))
            for part in parts.values():
                job = self._jobs.modifying(part, options.of_command(), True)
                together.begin(partial(self._run_part, job, level))
        else:
            options = options.of_command()
            job = self._jobs.modifying(bound, options, request.batch_kind is not None)
            Pieces(self._gateway, job, options, request.done).begin()

    def _fetch_whole(
        self,
        command: SlicesCommand,
        level: int,
        before: list[Mutation],
        done: Callable[[list[Mutation], RequestError | None], None],
    ) -> None:
        """Read all of a partition's slices, chunk after chunk.

        Args:
            before: what was read already.
            done: given the partition, if there is anything, or why it can't be read.
        """
        try:
            route = self._coordinator.route_of(command.rows.table.keyspace, command.position)
            fetch = self._coordinator.fetch(command, route, level)
        except OuroError as error:
            done([], as_request_error(error))
            return

        def on_fetched() -> None:
            if fetch.error is not None:
                done([], fetch.error)
                return
            chunk = fetch.chunk
            assert chunk is not None
            held = [*before, *chunk.partitions]
            partitions = [merge_partitions(held)] if held else []
            rest = () if chunk.end is None else beyond(command.slices, chunk.end[1])
            if not rest:
                done(partitions, None)
            elif (
                sum(len(record) for one in partitions for _, record in one.writes) > limits.CAS_READ_BYTES_MAX
            ):
                done([], InvalidRequest("The rows that the statement must know first are too large"))
            else:
                command.slices = rest
                self._fetch_whole(command, level, partitions, done)

        if fetch.is_done:
            on_fetched()
        else:
            fetch.wake = on_fetched

    def _rows_wanted(
        self, bound: Sequence[Bound], options: ExecuteOptions
    ) -> list[tuple[Table, bytes, list[Slice]]]:
        """(table, position, slices) of the rows that the statements must know."""
        wanted: dict[tuple[int, bytes], tuple[Table, bytes, list[Slice]]] = {}
        for plan, values in bound:
            if not plan.reads:
                continue
            slices = plan.row_slices(values, options)
            for position in plan.positions(values, options):
                key = (plan.table.incarnation, position)
                wanted.setdefault(key, (plan.table, position, []))[2].extend(slices)
        return list(wanted.values())

    # Conditions

    def compare_and_set(self, request: ReadModifyWrite) -> None:
        """Carry out statements with conditions, which are about one partition."""
        options = request.options
        if options.serial_consistency not in (Consistency.SERIAL, Consistency.LOCAL_SERIAL):
            raise InvalidRequest(
                "Invalid consistency for conditional update. Must be one of SERIAL or LOCAL_SERIAL"
            )
        keyspace = self._coordinator.routes(request.bound[0].plan.table.keyspace).keyspace
        if not keyspace.has_leaders:
            if self._coordinator.peers.saturated:
                self._check_links(request.bound[0], options)
            CasRound(self._coordinator, self._conditional, self._paxos, request, ()).start()
            return
        misuse = misuse_of_commit(options.consistency, keyspace)
        if misuse is not None:
            raise misuse
        job = self._jobs.modifying(request.bound, options, request.batch_kind is not None)
        self._gateway.run(job, options.consistency, request.done)

    def _check_links(self, bound: Bound, options: ExecuteOptions) -> None:
        """Raise Overloaded if Paxos needs a full link. Its round reports all other errors."""
        is_local = options.serial_consistency == Consistency.LOCAL_SERIAL
        with suppress(InvalidRequest, Unavailable):
            for position in bound.plan.positions(bound.values, options):
                route = self._coordinator.route_of(bound.plan.table.keyspace, position)
                route.check_links(Consistency.LOCAL_QUORUM if is_local else Consistency.QUORUM)
                route.check_links(options.consistency)


def _deletes(tombstones: TableRows, delta: CounterDelta) -> bool:
    """Whether one of the tombstones covers a counter: that of its partition, a range, its row or its cell."""
    keys, position = delta.keys, delta.position
    clustering_key = None if delta.clustering is None else keys.clustering(delta.clustering)
    if tombstones.deleted_above(position, clustering_key, 0) != NEVER:
        return True
    suffix = HEADER_BYTE if clustering_key is None else row_suffix(clustering_key)
    record = tombstones.store.get(DATA, keys.incarnation + position + suffix)
    if not isinstance(record, bytes):
        return False
    row = decode_header(record).static if clustering_key is None else decode_row(record)
    return row is not None and (row.deletion is not None or delta.column.id in row.cells)


class Pieces:
    """One such command. It sets ``partitions`` in the options, which are those of the job."""

    def __init__(self, gateway: Gateway, job: Job, options: ExecuteOptions, done: OnOutcome) -> None:
        self._gateway = gateway
        self._job = job
        self._options = options
        self._done = done
        self._left: list[frozenset[Place]] = []
        self._has_changed = False

    def begin(self) -> None:
        """Raises as ``Gateway.run``."""
        self._gateway.run(self._job, self._options.consistency, self._on_outcome)

    def _on_outcome(self, outcome: Outcome | RequestError) -> None:
        if isinstance(outcome, Outcome):
            self._has_changed = True
        elif TOO_LARGE_AT_ONCE not in str(outcome) or not self._cut():
            self._done(unknown(self._options.consistency) if self._has_changed else outcome)
            return
        if not self._left:
            self._done(outcome)
            return
        self._options.partitions = self._left.pop()
        try:
            self.begin()
        except RequestError as error:
            self._on_outcome(error)

    def _cut(self) -> bool:
        """Queue the pieces of what was refused; False: it has only one partition."""
        partitions = self._job.command().partitions
        step = -(-len(partitions) // PIECES)
        self._left += [frozenset(partitions[at : at + step]) for at in range(0, len(partitions), step)]
        return len(partitions) > 1
