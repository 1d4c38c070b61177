"""What the fetches of one node and their read repairs share: its ports, its timeouts for replicas, and counters."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Clock, NodeId, Store
from ourodb.replication.peers import Peers, RequestClass
from ourodb.replication.read_permits import ReadPermits
from ourodb.replication.replica.reads import ReadCommand
from ourodb.replication.replica.writes import Writes
from ourodb.replication.routes import Routing
from ourodb.replication.surveys import Surveys
from ourodb.storage.read.frozen import FIRST_READING

RANGE_TIMEOUT_FACTOR: Final = 20
"""How many times longer the coordinator waits for a chunk of a range than for a row before it speculates."""


class FetchContext:
    """What all fetches of a node share.

    Attributes:
        repairs: replicas that were sent what they lacked, counted.
        mismatches: fetches whose replicas differed, counted.
        speculations: replicas asked because others were slow, counted.
    """

    def __init__(
        self,
        peers: Peers,
        routing: Routing,
        store: Store,
        writes: Writes,
        clock: Clock,
        speculate_after_ms: Callable[[str], int],
        observe_us: Callable[[NodeId, int, bool], None],
    ) -> None:
        """
        Args:
            speculate_after_ms: returns the current wait for a table's ``speculative_retry``.
            observe_us: records how long a node took to answer a read, or (with False) has taken so far.
        """
        self.peers = peers
        self.routing = routing
        self.store = store
        self.writes = writes
        self.clock = clock
        self.speculate_after_ms = speculate_after_ms
        self.observe_us = observe_us
        self.places = ReadPermits(limits.LARGE_READS_MAX, peers.later)
        self.surveys = Surveys(peers, writes)
        self.repairs = 0
        self.mismatches = 0
        self.speculations = 0

    def is_outdated(self, command: ReadCommand, epoch: int) -> bool:
        """Whether the command's table was dropped or changed since an epoch."""
        table, rows = command.rows.table, self.writes.rows
        if 0 < command.rows.at_us < FIRST_READING:
            # A read as of a time may use the table as it was, even if it was truncated since.
            return rows.has(table.incarnation) and rows.is_altered(table.incarnation, epoch)
        return not rows.is_current(table)

    def timeout_ms(self, command: ReadCommand) -> int:
        """How long to wait for a replica before another one is asked."""
        wait_ms = self.speculate_after_ms(command.rows.table.options.speculative_retry)
        return wait_ms if command.kind == RequestClass.READ else wait_ms * RANGE_TIMEOUT_FACTOR
