"""Tracing: records the events of one request in ``system_traces``.

A client that sets the tracing flag gets an id with its response, and polls ``system_traces.sessions`` until the
duration is there. The coordinator writes the rows to their replicas when it responds. They live for a day, the tables'
default TTL.

The coordinator writes all events. A replica's events are its replies (``replication.peers``), timed by their arrival.
A reply that arrives after the response is added then.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Final, NamedTuple

import structlog

from ourodb.base import limits
from ourodb.base.ports import NodeId, Ports
from ourodb.base.time_slices import SlicedWork
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cluster.peer.messages import VERBS
from ourodb.cql.schema.model import Table
from ourodb.cql.types import INET, INT, TEXT, TIMESTAMP
from ourodb.cql.types.timeuuid import timeuuid
from ourodb.cql.wire import codes
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import OuroError, RequestError
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.query.session.access.audit import without_passwords
from ourodb.replication.peers import Witness, witnessing
from ourodb.replication.ranges.write_messages import RangeOutcome
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.mutation import Mutation, MutationBuilder, RowBuilder
from ourodb.storage.rows import Rows

log = structlog.get_logger()

STATEMENT_CHARACTERS_MAX = 1000
THREAD = "loop"

REQUESTS: Final[Mapping[str, str]] = {
    "EXECUTE": "Execute CQL3 prepared query",
    "BATCH": "Execute batch of CQL3 queries",
    "PREPARE": "Preparing CQL3 query",
}
"""Cassandra's description of a request, by opcode."""


class _Event(NamedTuple):
    """One event. ``number`` orders the events of one microsecond; ``source`` is an address and a port."""

    number: int
    elapsed_us: int
    activity: str
    source: tuple[str, int]


class Traces:
    """What the traces of one node share. ``address`` is where its clients connect."""

    def __init__(
        self,
        ports: Ports,
        coordinator: Coordinator,
        rows: Rows,
        address: tuple[str, int],
        view: Callable[[], ClusterView],
    ) -> None:
        self.clock, self.random, self.peers = ports.clock, ports.random, coordinator.peers
        self.rows, self.address, self.view = rows, address, view
        self._coordinator = coordinator

    def keep(self, mutation: Mutation, now_s: int) -> None:
        """Write rows of a trace. A failure is only logged, because it mustn't fail the traced request."""

        def kept(error: RequestError | None) -> None:
            if error is not None:
                log.warning("trace not kept", reason=str(error))

        try:
            self._coordinator.write("system_traces", mutation, codes.Consistency.ANY, now_s, kept)
        except RequestError as error:
            kept(error)

    def address_of(self, node: NodeId) -> tuple[str, int] | None:
        """The address at which a member serves clients; None if it is no longer a member."""
        member = self.view().members.get(node)
        return None if member is None else member.native


class Trace:
    """One traced request.

    Attributes:
        id: 16 bytes, a version 1 UUID.
    """

    __slots__ = (
        "_client",
        "_command",
        "_events",
        "_finished",
        "_parameters",
        "_started_ns",
        "_started_us",
        "_traces",
        "_witness",
        "id",
    )

    def __init__(self, traces: Traces, command: str, client: str) -> None:
        self._traces = traces
        self._command = command
        self._client = client
        self._started_us = traces.clock.wall_us()
        self._started_ns = traces.clock.monotonic_ns()
        random = traces.random
        self.id = timeuuid(self._started_us * 10, random.below(1 << 14), random.below(1 << 48))
        self._parameters: dict[str, str] = {}
        self._events: list[_Event] = []
        self._finished = False
        self._witness = Witness(self._heard)

    def about(self, statement: str, parameters: QueryParameters) -> None:
        """Record the statement and its parameters."""
        self._parameters["query"] = without_passwords(statement[:STATEMENT_CHARACTERS_MAX])
        self._parameters["consistency_level"] = codes.CONSISTENCY_NAMES[parameters.consistency]
        self._parameters["serial_consistency_level"] = codes.CONSISTENCY_NAMES[parameters.serial_consistency]
        self._parameters["page_size"] = str(parameters.page_size)
        self.note("Compiled the statement")

    def note(self, activity: str) -> None:
        """Record an event of the coordinator, timed now."""
        self._events.append(_Event(len(self._events), self._elapsed_us(), activity, self._traces.address))

    def at_work(self) -> AbstractContextManager[None]:
        """A context in which messages to other nodes belong to this trace."""
        return witnessing(self._traces.peers, self._witness)

    def following(self, work: SlicedWork[None]) -> SlicedWork[None]:
        """Wrap work so that each of its slices runs ``at_work``."""
        while True:
            with self.at_work():
                step = next(work, None)
            if step is None:
                return
            yield step

    def _heard(self, node: NodeId, verb: int, has_failed: bool) -> None:
        source = self._traces.address_of(node)
        if source is None or len(self._events) >= limits.TRACE_EVENTS_MAX:
            return
        activity = f"{'Refused' if has_failed else 'Answered'} {VERBS[verb].name if verb in VERBS else verb}"
        self._events.append(_Event(len(self._events), self._elapsed_us(), activity, source))
        if self._finished:
            self._keep(self._event_rows(self._events[-1:]))

    def finish(self) -> None:
        """Write the trace, just before the response goes out."""
        if self._finished:
            return
        self._finished = True
        self.note("Request complete")
        self._witness.follows = False
        # The events go first: a client reads them once it has found the session.
        self._keep(self._event_rows(self._events))
        self._keep(self._session_row())

    def _keep(self, mutation: Mutation | None) -> None:
        if mutation is not None:
            with witnessing(self._traces.peers, None):
                self._traces.keep(mutation, self._started_us // 1_000_000)

    def _session_row(self) -> Mutation | None:
        table, builder = self._builder("sessions")
        row = builder.row(())
        ttl = table.options.default_time_to_live
        row.marker(ttl)
        coordinator, port = self._traces.address
        values = {
            "client": _inet(self._client),
            "command": TEXT.encode("QUERY" if self._command != "BATCH" else "BATCH"),
            "coordinator": _inet(coordinator),
            "coordinator_port": INT.encode(port),
            "duration": INT.encode(self._elapsed_us()),
            "request": TEXT.encode(REQUESTS.get(self._command, "Execute CQL3 query")),
            "started_at": TIMESTAMP.encode(self._started_us // 1000),
        }
        _put(row, table, values, ttl)
        parameters = table.columns["parameters"]
        for name, text in self._parameters.items():
            row.element(parameters, name.encode(), text.encode(), ttl)
        return builder.build()

    def _event_rows(self, events: Sequence[_Event]) -> Mutation | None:
        table, builder = self._builder("events")
        ttl = table.options.default_time_to_live
        random = self._traces.random
        node = random.below(1 << 48)
        for number, elapsed_us, activity, (address, port) in events:
            event_id = timeuuid((self._started_us + elapsed_us) * 10 + number, 0, node)
            row = builder.row((event_id,))
            row.marker(ttl)
            values = {
                "activity": TEXT.encode(activity),
                "source": _inet(address),
                "source_elapsed": INT.encode(elapsed_us),
                "source_port": INT.encode(port),
                "thread": TEXT.encode(THREAD),
            }
            _put(row, table, values, ttl)
        return builder.build()

    def _builder(self, name: str) -> tuple[Table, MutationBuilder]:
        table = self._traces.view().schema.keyspaces["system_traces"].tables[name]
        keys = self._traces.rows.of(table).keys
        now_s = self._started_us // 1_000_000
        return table, MutationBuilder(keys, keys.position((self.id,)), self._started_us, now_s)

    def _elapsed_us(self) -> int:
        return (self._traces.clock.monotonic_ns() - self._started_ns) // 1000


def note_parts(trace: Trace, parts: Sequence[RangeOutcome], tables: Sequence[TableKeys]) -> None:
    """Note what a command did at the leader of each of its ranges.

    Args:
        tables: those that it is about; the first one that a partition fits names it.
    """
    for part in parts:
        if part.waited_for is not None:
            keyspace, position = part.waited_for
            name = _partition_name([keys for keys in tables if keys.table.keyspace == keyspace], position)
            trace.note(f"Waited {part.waited_ms} ms for {name}, which another transaction held")
        did = "changed rows" if part.has_changes else "changed nothing"
        trace.note(f"The leader of range {part.range} {did}, and is at entry {part.index} of its log")


def _partition_name(tables: Sequence[TableKeys], position: bytes) -> str:
    for keys in tables:
        with suppress(ValueError, IndexError, OuroError):
            return f"{keys.table.name} {keys.partition_text(position)}"
    return position.hex()


def _put(row: RowBuilder, table: Table, values: dict[str, bytes], ttl: int) -> None:
    for name, value in values.items():
        row.cell(table.columns[name], value, ttl)


def _inet(address: str) -> bytes:
    try:
        return INET.encode(ipaddress.ip_address(address))
    except ValueError:
        return INET.encode(ipaddress.ip_address("0.0.0.0"))
