"""Chooses the rows that a SELECT steps through: this node's own, the replicas', those that an index names, or a view's.

On the ring a serial read first settles its partitions by Paxos, and all questions of a read by an index or a view see
one state of each replica (``storage.read.frozen``). With leaders the moment of the read does both (``moments``).

One scan of this node's store sees one state, however long it pauses. A read that seeks again inside a partition gets a
snapshot of the store instead.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Random
from ourodb.cql.schema.model import Table, View
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.restrictions.views import view_filters
from ourodb.query.coordinator.cas_round import is_serial_alone
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.query.coordinator.found import FoundRows, names_wanted
from ourodb.query.coordinator.isolation import PartitionReadings
from ourodb.query.coordinator.named import NamedRows
from ourodb.query.coordinator.read import RowSource, rows_wanted
from ourodb.query.coordinator.rows import FirstFetch, ReplicatedRows
from ourodb.query.coordinator.views import ViewRows
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.select import ReadCommand, SelectPlan
from ourodb.replication.ranges.replica.truncated import Truncated
from ourodb.replication.replica.reads import SlicesCommand
from ourodb.replication.ring.paxos.context import PaxosContext
from ourodb.replication.ring.paxos.serial_fetch import SerialFetch
from ourodb.replication.routes import KeyspaceRoutes, Route
from ourodb.storage.indexes.builder import is_built
from ourodb.storage.read.frozen import FIRST_READING
from ourodb.storage.records.keys import ALL_ROWS
from ourodb.storage.rows import TableRows
from ourodb.storage.tokens import FIRST_BOUND

EVERYWHERE: Final = (FIRST_BOUND, None)
"""All positions."""

QUORUM_OF: Final[Mapping[int, int]] = {
    Consistency.SERIAL: Consistency.QUORUM,
    Consistency.LOCAL_SERIAL: Consistency.LOCAL_QUORUM,
}
"""The level at which the rows of a serial read are fetched. Paxos is of one partition, so a read that names none (a
scan, an index, a view) is no more than that, as in Cassandra.
"""


class RowSources:
    """Chooses for all reads of one node."""

    def __init__(
        self, coordinator: Coordinator, paxos: PaxosContext, truncated: Truncated, random: Random
    ) -> None:
        """
        Args:
            random: for the numbers of readings.
        """
        self._coordinator = coordinator
        self._rows = coordinator.fetches.writes.rows
        self._store = coordinator.fetches.store
        self._paxos = paxos
        self._truncated = truncated
        self._random = random
        self._reading = 0

    def choose(self, plan: SelectPlan, command: ReadCommand, options: ExecuteOptions) -> RowSource:
        """This node's rows where it alone answers, else those of the replicas.

        Raises:
            Unavailable, InvalidRequest, Overloaded: nothing was read.
        """
        table = plan.table
        level = options.consistency
        coordinator = self._coordinator
        if table.view_of:
            return self._view_rows(plan, command, options)
        rows = self._rows.of(table)
        if options.at_us > 0:
            if plan.names_moment and options.at_us < table.restored_at_us:
                raise InvalidRequest(
                    f"Table {table.name} doesn't go back to that moment: it has been restored from a backup since"
                )
            if plan.names_moment:
                table = self._truncated.at(table, options.at_us)
            rows = self._rows.as_of(table.incarnation, options.at_us)
            if plan.names_moment:
                rows = rows.known_as(table.as_of(options.at_us))
            if (command.probes or command.nearest is not None) and not plan.names_moment:
                return FoundRows(self._named(rows, level, rows_wanted(command)), command)
            return self._replicated(rows, level, rows_wanted(command))
        routes = coordinator.routes(table.keyspace)
        if level in QUORUM_OF and not routes.keyspace.has_leaders:
            if command.positions is not None:
                return self._serial_rows(rows, command, options)
            level = QUORUM_OF[level]
        if (command.probes or command.nearest is not None) and level not in QUORUM_OF:
            return FoundRows(self._named(rows, level, rows_wanted(command)), command)
        positions = command.positions
        if positions is not None and len(positions) <= limits.STEP_UNITS:
            here = all(coordinator.is_answered_here(routes.find(position), level) for position in positions)
        elif positions is not None or command.range is not None:
            here = self._answers_alone(routes, command.range or EVERYWHERE, level)
        else:
            here = True
        # A stream that is held up would begin later, when this replica may no longer answer.
        if here and not (routes.keyspace.has_leaders and rows.is_held_up):
            return self._own(rows, command)
        replicated = self._replicated(rows, level, rows_wanted(command))
        return replicated if routes.keyspace.has_leaders else self._isolated(replicated, options)

    def _own(self, rows: TableRows, command: ReadCommand) -> TableRows:
        """This node's rows, with each partition in one state."""
        slices = command.slices
        if len(slices) > 1 or (command.positions is None and tuple(slices) != ALL_ROWS):
            return rows.frozen(self._store.frozen())
        return rows

    def _isolated(self, rows: ReplicatedRows, options: ExecuteOptions) -> ReplicatedRows:
        """Rows of the ring, with each partition in one state of each replica."""
        if rows.rows.table.clustering:
            rows.readings = PartitionReadings(rows.context, rows.level, self._new_reading, options)
        return rows

    def _new_reading(self) -> int:
        """Count on from a random number, since each draw is a system call."""
        self._reading = (self._reading or self._random.below(FIRST_READING)) + 1
        return FIRST_READING + self._reading % FIRST_READING

    def _view_rows(self, plan: SelectPlan, command: ReadCommand, options: ExecuteOptions) -> ViewRows:
        """The rows of a materialized view."""
        schema, level = self._coordinator.cluster.schema, options.consistency
        keyspace = schema.keyspaces.get(plan.table.keyspace)
        view = None if keyspace is None else keyspace.views.get(plan.table.name)
        if keyspace is None or view is None or view.table.incarnation != plan.table.incarnation:
            # It was dropped while this read waited.
            raise InvalidRequest(f"table {plan.table.name} does not exist")
        tests = [bind((), options) for bind in view_filters(schema, view)]
        base = keyspace.tables[plan.table.view_of]
        if not keyspace.has_leaders:
            level = QUORUM_OF.get(level, level)
        rows = self._rows.of(base)
        if options.at_us > 0:
            if plan.names_moment and not self._goes_back(view, base, options.at_us):
                raise InvalidRequest(
                    f"Materialized view {view.table.name} doesn't go back to that moment: it is younger, or"
                    f" {base.name} has been truncated since. SELECT ... FROM {base.name} AS OF finds the rows"
                )
            rows = self._rows.as_of(base.incarnation, options.at_us)
        return ViewRows(self._named(rows, level, limits.CHUNK_ROWS_MAX), view, tests, names_wanted(command))

    def _goes_back(self, view: View, base: Table, at_us: int) -> bool:
        """Whether there are entries for all rows that a view had at a moment."""
        return self._truncated.at(base, at_us) is base and is_built(
            self._store, view.table.incarnation, at_us
        )

    def _named(self, rows: TableRows, level: int, rows_max: int) -> NamedRows:
        """What reads the rows that an index or a view names, as all questions of one read see them."""
        routes = self._coordinator.routes(rows.table.keyspace)
        is_here = self._answers_alone(routes, EVERYWHERE, level)
        if is_here:
            rows = rows.frozen(self._store.frozen())
        elif not routes.keyspace.has_leaders:
            number = self._new_reading()
            rows = rows.frozen(self._rows.readings.of(number), number)
        return NamedRows(self._replicated(rows, level, rows_max), is_here=is_here)

    def _answers_alone(self, routes: KeyspaceRoutes, bounds: tuple[bytes, bytes | None], level: int) -> bool:
        """Whether this node may answer for all positions within these bounds."""
        me = (self._coordinator.peers.me,)
        return not routes.keyspace.has_leaders and all(
            route.read_nodes(level) == me for _, _, route in routes.between(*bounds)
        )

    def _serial_rows(
        self, rows: TableRows, command: ReadCommand, options: ExecuteOptions
    ) -> TableRows | ReplicatedRows:
        """Of partitions that are named: each is read after what was in doubt there is settled, one after the other."""
        positions, coordinator, level = command.positions, self._coordinator, options.consistency
        assert positions is not None

        def first(asked: SlicesCommand, route: Route) -> SerialFetch | None:
            return None if is_serial_alone(route, level) else SerialFetch(self._paxos, route, asked, level)

        if len(positions) == 1 and is_serial_alone(
            coordinator.route_of(rows.table.keyspace, positions[0]), level
        ):
            return self._own(rows, command)
        return self._isolated(self._replicated(rows, QUORUM_OF[level], rows_wanted(command), first), options)

    def _replicated(
        self, rows: TableRows, level: int, rows_max: int, first: FirstFetch | None = None
    ) -> ReplicatedRows:
        self._coordinator.peers.check_room()
        return ReplicatedRows(self._coordinator.fetches, rows, level, rows_max, first)
