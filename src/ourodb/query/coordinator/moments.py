"""Chooses the moment as of which a SELECT reads a keyspace with leaders: that of AS OF, or one for all partitions.

All pages are read as of the same moment. A client that takes longer than its history is kept gets an error, since pages
of two moments could show half a transaction.

A read of one partition asks for no moment: it reads the present, and learns the moment from the replica
(``isolation``). At ONE it also goes on without a leader, in the state that the remaining replicas have.

Several partitions need one moment. A leader gives each change a time of its own, later than all before it in the range.
The gateway asks the leaders of all ranges that are read for their last time, and the latest of these is the moment. A
leader answers once the intents in the partitions to be read are resolved. So the read misses nothing that was
acknowledged before it began. Then each range is read as of the moment, once its leader has made sure that nothing
earlier can still take place (``RangeReplica.reach``). No clock has to be right for that.

Without all of these leaders there is no such moment. One that all of this node's replicas have reached won't do: of a
busy range this node has shown later changes than a quiet one has reached. If all lies in one range, its replica has a
moment to offer at ONE: that of the last entry in its rows.

Such reads are serializable. A transaction that only reads is strictly serializable.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.base.time_slices import SlicedWork, drive, sleeping
from ourodb.base.timeline import UNCHECKED, ClockStep
from ourodb.cql.schema.model import Keyspace
from ourodb.cql.wire.primitives import Value
from ourodb.errors import InvalidRequest, IsBootstrapping, RequestError, Unavailable
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.query.coordinator.isolation import RESTARTS_MAX, PresentRead, TornRead
from ourodb.query.coordinator.paging import PagingSeal
from ourodb.query.coordinator.sources import EVERYWHERE
from ourodb.query.plan.options import PRESENT, ExecuteOptions
from ourodb.query.plan.select import ReadCommand, SelectPlan
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.follower_reads import may_stand_in, not_kept
from ourodb.replication.ranges.client.read_requests import OnMoment, ask_last_change
from ourodb.replication.ranges.client.reads import AT_ONE
from ourodb.replication.ranges.client.requests import RangeClient
from ourodb.replication.ranges.read_messages import HistoryGone, Span
from ourodb.replication.ranges.routes import RangeRoute
from ourodb.replication.routes import Route
from ourodb.storage.records.keys import next_position
from ourodb.storage.tokens import FIRST_BOUND

Chosen = Callable[[RequestError | None, ReadCommand | None], None]
"""Called with the plan as it was bound; None: it hasn't been bound."""

LOOK_MS: Final = 20


class ReadMoments:
    """Chooses the moments for one node's reads."""

    def __init__(self, coordinator: Coordinator, seal: PagingSeal) -> None:
        self._coordinator = coordinator
        self._seal = seal

    def choose(
        self, plan: SelectPlan, values: Sequence[Value], options: ExecuteOptions, chosen: Chosen
    ) -> bool:
        """Put the moment into ``options``.

        Returns:
            whether it takes a while; then ``chosen`` is called.
        Raises:
            InvalidRequest: there is no such moment.
        """
        routes = self._coordinator.routes(plan.table.keyspace)
        options.at_us = PRESENT
        if not routes.keyspace.has_leaders:
            return False
        at_us, now_s = self._of_pages(plan, options, routes.keyspace)
        if not at_us and plan.names_moment:
            if not options.is_clusters_time and not self._is_time_settled():
                options.at_us = 0
                drive(self._await_settled_time(chosen))
                return True
            at_us = self._named(plan.at_us(values, options), options)
        if at_us:
            timeline, kept_us = self._coordinator.cluster.timeline, routes.keyspace.history_seconds * MICROS
            if plan.names_moment and at_us < timeline.timestamp_ago(options.clock.wall_us(), kept_us):
                raise not_kept(routes.keyspace)
            options.at_us, options.now_s = at_us, now_s or self._second_of(at_us, options)
            return False
        if not plan.is_of_many and not options.restarts:
            return False
        command = plan.bind(values, options)
        if command.positions is None or plan.table.view_of:
            bounds = EVERYWHERE if plan.table.view_of else command.range or (FIRST_BOUND, b"")
            found = list(routes.between(*bounds))
        else:
            found = [(each, next_position(each), routes.find(each)) for each in command.positions]
        led = _spans_by_range(found)
        if not led:
            return False

        def on_moment(moment: int | RequestError) -> None:
            if isinstance(moment, int):
                moment = self._lasting(moment, routes.keyspace.history_seconds)
                options.at_us, options.now_s = moment, max(options.now_s, self._second_of(moment, options))
                command.now_s = options.now_s
                chosen(None, command)
            else:
                options.at_us = 0
                chosen(moment, command)

        choose_moment(self._coordinator.range_client, led, options.consistency, on_moment)
        return True

    def present(
        self, plan: SelectPlan, command: ReadCommand, options: ExecuteOptions, is_here: bool
    ) -> PresentRead | None:
        """Return the check for a page without a moment; None if it needs none.

        Args:
            is_here: it reads this node's rows without chunks.
        """
        if options.at_us > 0 or plan.point is not None or plan.table.virtual or not command.positions:
            return None
        routes = self._coordinator.routes(plan.table.keyspace)
        if not routes.keyspace.has_leaders:
            return None
        range_ = routes.find(command.positions[0]).range if is_here else None
        at_us = None if range_ is None else self._coordinator.range_client.moment_of(range_)
        return PresentRead(options.consistency, at_us, not options.lacks_moment)

    def start_over(self, plan: SelectPlan, options: ExecuteOptions, error: Exception) -> bool:
        """Prepare ``options`` for another attempt at a page that has failed; False: the client gets the error."""
        if options.restarts >= RESTARTS_MAX:
            return False
        if isinstance(error, TornRead):
            options.at_us, options.avoided = error.at_us, (*options.avoided, *error.avoided)
        elif plan.is_of_many or plan.names_moment or options.at_us == PRESENT:
            return False
        elif options.paging_state is not None and not options.restarts:
            # The moment is that of the earlier pages.
            return False
        elif isinstance(error, HistoryGone):
            options.at_us = PRESENT
        elif isinstance(error, Unavailable) and options.consistency in AT_ONE:
            options.at_us, options.lacks_moment = PRESENT, True
        else:
            return False
        options.restarts += 1
        return True

    def keeping_history(self, names: Iterable[str]) -> list[str]:
        """Those of these keyspaces whose tables can be read as of a moment."""
        keyspaces = self._coordinator.cluster.schema.keyspaces
        return [name for name in names if name in keyspaces and keyspaces[name].has_leaders]

    def of_keyspaces(
        self, names: Iterable[str], level: int, chosen: Callable[[int | RequestError], None]
    ) -> None:
        """Call ``chosen`` with a time (us) as of which all these keyspaces can be read; 0: none is needed."""
        routes = _spans_by_range(
            part for name in names for part in self._coordinator.routes(name).between(*EVERYWHERE)
        )
        if not routes:
            chosen(0)
            return
        kept_s = min(route.keyspace.history_seconds for route in routes)

        def on_moment(moment: int | RequestError) -> None:
            if isinstance(moment, int):
                timeline = self._coordinator.cluster.timeline
                # The time of a change before a step back may not come again for long. The step's own moment follows it.
                step_us = timeline.steps[-1].timestamp_us if timeline.steps else 0
                moment = timeline.time_of(max(self._lasting(moment, kept_s), step_us))
            chosen(moment)

        choose_moment(self._coordinator.range_client, routes, level, on_moment)

    def _is_time_settled(self) -> bool:
        return self._coordinator.range_client.range_store.is_time_settled()

    def _await_settled_time(self, chosen: Chosen) -> SlicedWork[None]:
        """Run a read with AS OF again once this node has heard the cluster's time.

        A node serves clients before its first pings are answered, and until then can't tell which commits a time names.
        To refuse would fail clients at each restart, so the read waits. If no answer comes, drivers try another node.
        """
        for _ in range(limits.AS_OF_WAIT_MS_MAX // LOOK_MS):
            yield from sleeping(self._coordinator.range_client.scheduler, LOOK_MS)
            if self._is_time_settled():
                chosen(None, None)
                return
        chosen(IsBootstrapping(f"AS OF: {UNCHECKED.refusal}"), None)

    def _named(self, time_us: int, options: ExecuteOptions) -> int:
        """Return the moment that the time of AS OF names. Raises InvalidRequest if it is ambiguous."""
        if options.is_clusters_time:
            return self._coordinator.cluster.timeline.timestamp_at(time_us)
        found = self._coordinator.range_client.range_store.timeline_for_names(0).timestamp_of(time_us)
        if isinstance(found, ClockStep):
            raise InvalidRequest(f"AS OF: {found.refusal}; see ouro clock")
        return found

    def _second_of(self, moment_us: int, options: ExecuteOptions) -> int:
        """Return the second as of which TTLs expire at a moment. They count by the clocks, which it may be ahead of."""
        timeline = self._coordinator.cluster.timeline
        if not timeline.steps:
            return moment_us // MICROS
        return min(timeline.time_of(moment_us), options.clock.wall_us()) // MICROS

    def _lasting(self, last_us: int, kept_s: int) -> int:
        """Return the time of the last change, or the present if its history may expire during the read."""
        timeline, now_us = self._coordinator.cluster.timeline, self._coordinator.fetches.clock.wall_us()
        is_old = last_us < timeline.timestamp_ago(now_us, kept_s * MICROS // 2)
        return timeline.timestamp_at(now_us) if is_old else last_us

    def _of_pages(self, plan: SelectPlan, options: ExecuteOptions, keyspace: Keyspace) -> tuple[int, int]:
        """Return the earlier pages' moment and their second of expiry; zeros: they had none."""
        if options.paging_state is None or options.restarts:
            return 0, 0
        state = self._seal.open(options.paging_state, plan.table_hash)
        # The moment of one partition is its range's last change, which may be long before the first page.
        began_us = state.at_us if plan.is_of_many else max(state.at_us, state.now_s * MICROS)
        if state.at_us > 0 and options.clock.wall_us() - began_us > keyspace.history_seconds * MICROS:
            raise not_kept(keyspace)
        return state.at_us, state.now_s


def _spans_by_range(parts: Iterable[tuple[bytes, bytes | None, Route]]) -> dict[RangeRoute, list[Span]]:
    spans: dict[RangeRoute, list[Span]] = {}
    for start, end, route in parts:
        if isinstance(route, RangeRoute):
            spans.setdefault(route, []).append((start, end))
    return spans


def choose_moment(
    client: RangeClient, routes: Mapping[RangeRoute, Sequence[Span]], level: int, done: OnMoment
) -> None:
    """Tell ``done`` the moment, in microseconds, for a read of these spans of these ranges; or why there is none."""
    alone = next(iter(routes)).range if len(routes) == 1 and level in AT_ONE else None

    def on_moment(result: int | RequestError) -> None:
        if not isinstance(result, int) and alone is not None and may_stand_in(client, alone):
            result = client.range_store.replicas[alone.id].applied_us or result
        if isinstance(result, Unavailable):
            text = (
                "Rows of several partitions are read as of one moment, for which the leaders of all of them are"
                " needed, and one can't be reached. Single partitions can still be read at ONE"
            )
            result = Unavailable(level, result.required, result.alive, text)
        done(result)

    try:
        for route in routes:
            route.check(level, write=False)
    except RequestError as error:
        on_moment(error)
        return
    # An election takes a second or two. A read that this node's replica may answer doesn't wait so long.
    ask_last_change(
        client, routes, level, RequestClass.READ if alone is None else RequestClass.PAXOS, on_moment
    )
