"""What one execution of a statement brings with it, beside the values that are bound.

The session fills an ``ExecuteOptions`` from the request and hands it to ``bind`` of a plan. It is one slotted object
per request (or one per connection, filled anew: plans read it, they don't keep it).
"""

from __future__ import annotations

from typing import Final

from ourodb.base.ports import Clock, NodeId, Random
from ourodb.cql.wire.codes import SERIAL, VERSION_MAX, Consistency
from ourodb.query.analysis.bound import Draws
from ourodb.query.analysis.functions.user import Calls

_ONE: Final = int(Consistency.ONE)

PRESENT: Final = -1
"""See ``ExecuteOptions.at_us``."""


class ExecuteOptions:
    """Everything that isn't in the statement's text or its values.

    Attributes:
        clock, random: the ports, for now(), uuid() and their like.
        consistency, serial_consistency: wire codes.
        timestamp_us: the write timestamp, already resolved (the client's, or the server's stamp).
        now_s: the moment at which TTLs expire, seconds since the epoch, already resolved.
        page_size: rows a page; 0 or less: not paged.
        paging_state: as the client gave it back, or None.
        keyspace: for names that have none, or None.
        version: of the protocol.
        at_us: as of which moment to read, microseconds since the epoch; 0: that isn't said yet; ``PRESENT``: rows as
            they are when each is read.
        restarts: how often the page has started over (``query.coordinator.isolation``).
        avoided: the replicas that have made it start over.
        lacks_moment: the leaders that a moment needs can't be reached.
        calls: of functions of users; None: the statement calls none.
        draws: what ``uuid()`` and ``now()`` gave for keys; None: each call gives another value.
        partitions: (keyspace, position) of the only ones to change; None: all that the statements name.
        epoch: of the metadata log, as of which the statement is compiled.
        is_clients_now: the client has sent ``now_s``.
        is_clusters_time: the time of AS OF comes from a node's clock, as for a join, so no step makes it ambiguous.
        counts_rows_read: ``page_size`` counts the rows that fail a filter too, so a page may be short or empty.
    """

    __slots__ = (
        "at_us", "avoided", "calls", "clock", "consistency", "counts_rows_read", "draws", "epoch", "is_clients_now",
        "is_clusters_time", "keyspace", "lacks_moment", "now_s", "page_size", "paging_state", "partitions", "random",
        "restarts", "serial_consistency", "timestamp_us", "version",
    )  # fmt: skip

    def __init__(
        self,
        clock: Clock,
        random: Random,
        timestamp_us: int,
        now_s: int,
        *,
        consistency: int = _ONE,
        serial_consistency: int = SERIAL,
        page_size: int = 0,
        paging_state: bytes | None = None,
        keyspace: str | None = None,
        version: int = VERSION_MAX,
        epoch: int = 0,
        is_clients_now: bool = False,
    ) -> None:
        self.clock = clock
        self.random = random
        self.timestamp_us = timestamp_us
        self.now_s = now_s
        self.consistency = consistency
        self.serial_consistency = serial_consistency
        self.page_size = page_size
        self.paging_state = paging_state
        self.keyspace = keyspace
        self.version = version
        self.epoch = epoch
        self.is_clients_now = is_clients_now
        self.at_us = self.restarts = 0
        self.avoided: tuple[NodeId, ...] = ()
        self.counts_rows_read = self.lacks_moment = self.is_clusters_time = False
        self.calls: Calls | None = None
        self.draws: Draws | None = None
        self.partitions: frozenset[tuple[str, bytes]] | None = None

    def of_command(self) -> ExecuteOptions:
        """A copy for one of several commands of a modification, which sets ``draws`` and ``partitions`` of its own."""
        options = ExecuteOptions(
            self.clock,
            self.random,
            self.timestamp_us,
            self.now_s,
            consistency=self.consistency,
            keyspace=self.keyspace,
            version=self.version,
            epoch=self.epoch,
            is_clients_now=self.is_clients_now,
        )
        options.calls = self.calls
        return options
