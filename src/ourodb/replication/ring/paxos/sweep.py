"""Purges old Paxos states, which hold clients' values, and first finishes the rounds that coordinators left open.

Proposers ignore a proposal once it is *settled*: older than gc grace, and than PAXOS_SETTLED_S_MIN. Each replica sweeps
a table's states PAXOS_SWEEPS times within that age, by the median of the members' clocks.

**Finishing.** A proposal that is accepted here and not committed may be chosen, and written on no quorum. The sweep
runs a serial read, which writes it on a quorum or kills it. A state doesn't say whether SERIAL or LOCAL_SERIAL made it,
so the read takes a quorum of each data centre. It has to come early: later the row may be deleted, and its tombstone
purged. If no sweep gets its quorums in time, only hints and repair spread what was committed.

**Purging.** A state goes PURGE_MARGIN_S after its last ballot is settled. The same batch raises the table's *low bound*
above that ballot. The bound moves with the table's ranges, and does the state's remaining jobs without any clock:

- It keeps promises: the acceptor refuses all ballots up to the bound plus the margin.
- It keeps dead proposals dead, also when gc grace is raised. A proposal is dead because a quorum accepted a later one.
  Each of these replicas still reports that one, or else an empty proposal at its bound.
- It shows that a history may have a hole. Only a ballot that is more than the margin above a purged origin can read
  such a history, and a proposer that is so far from its own proposal reports an unknown outcome.

The empty proposal hides only what proposers ignore anyway, as long as clocks agree within the margin.

Source: Cassandra's ``paxos_state_purging`` and its Paxos repair (CEP-14).
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

import structlog

from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import OuroError, RequestError
from ourodb.replication.replica.reads import SlicesCommand
from ourodb.replication.ring.paxos.ballots import PaxosState, decode_state, settled_after_us
from ourodb.replication.ring.paxos.context import PaxosContext
from ourodb.replication.ring.paxos.serial_fetch import SerialFetch
from ourodb.storage.purge.upkeep import CheckedClock
from ourodb.storage.read.row import PAUSE, Pause
from ourodb.storage.records.keys import ALL_ROWS
from ourodb.storage.rows import Rows
from ourodb.storage.write.apply import TableUse, UnknownIncarnation

log = structlog.get_logger()


class PaxosSweep:
    """The sweeps of one node.

    Attributes:
        purged, finished: states and open rounds, since the start.
    """

    def __init__(self, context: PaxosContext, rows: Rows, clock: CheckedClock) -> None:
        self.purged = 0
        self.finished = 0
        self._context = context
        self._acceptor = context.acceptor
        self._rows = rows
        self._clock = clock
        self._swept_us: dict[int, int] = {}
        """When the last whole sweep of each table began."""
        self._running: Iterator[Pause] = iter(())

    def running(self) -> Iterator[Pause]:
        """Sweep the tables that are due; yield PAUSE after each slice. The next call resumes a long sweep."""
        if next(self._running, None) is None:
            self._running = self._sweeping_tables()
        else:
            yield PAUSE
        yield from islice(self._running, limits.PAXOS_SWEEP_SLICES_MAX)

    def _sweeping_tables(self) -> Iterator[Pause]:
        rows = self._rows
        self._swept_us = {table: at_us for table, at_us in self._swept_us.items() if rows.has(table)}
        for incarnation in self._acceptor.tables():
            now_us = self._clock.wall_us()
            try:
                every_us = settled_after_us(rows.known(incarnation).use.gc_grace_s) // limits.PAXOS_SWEEPS
                if abs(now_us - self._swept_us.get(incarnation, 0)) >= every_us:
                    yield from self._sweeping(incarnation)
                    self._swept_us[incarnation] = now_us
            except UnknownIncarnation:
                # Its states go with its rows.
                pass
            except OuroError as error:
                log.warning("Paxos states not purged", reason=str(error))
            yield PAUSE

    def _sweeping(self, incarnation: int) -> Iterator[Pause]:
        start: bytes | None = b""
        while start is not None:
            start, unfinished = self._sweep_slice(incarnation, start)
            if unfinished is not None:
                yield from self._finishing(incarnation, unfinished)
            yield PAUSE

    def _sweep_slice(self, incarnation: int, start: bytes) -> tuple[bytes | None, bytes | None]:
        """Judge and purge some states, with no pause in which a round could change them.

        Returns:
            where to go on, or None at the end; the position of a round to finish, if the slice ended at one.
        """
        use, now_us = self._rows.known(incarnation).use, self._clock.wall_us()
        due: list[bytes] = []
        following = unfinished = None
        keys = dead_bytes = latest_us = 0
        before_us = _purged_before_us(use, now_us)
        for position, value in self._acceptor.states(incarnation, start, None):
            state = decode_state(value)
            last_us = max(state.promised, state.accepted, state.committed)[0]
            if last_us < before_us:
                due.append(position)
                dead_bytes += len(position) + len(value)
                latest_us = max(latest_us, last_us)
            elif state.proposal and state.accepted > state.committed and _may_finish(state, use, now_us):
                unfinished = position
            keys += 1 + len(value) // limits.PURGE_KEY_BYTES
            if keys >= limits.PAXOS_SWEEP_SLICE_KEYS or unfinished is not None:
                following = position + b"\x00"
                break
        if due:
            self._acceptor.purge(incarnation, due, latest_us + 1, dead_bytes)
            self.purged += len(due)
        return following, unfinished

    def _finishing(self, incarnation: int, position: bytes) -> Iterator[Pause]:
        """Run one round. If it fails, the next sweep tries again."""
        context, rows = self._context, self._rows.known(incarnation)
        command = SlicesCommand(rows, position, ALL_ROWS, self._clock.wall_us() // MICROS, rows_max=1)
        try:
            route = context.writing.routing.find(rows.table.keyspace, position)
            fetch = SerialFetch(context, route, command, Consistency.EACH_QUORUM)
        except RequestError:
            return
        while not fetch.is_done:
            yield PAUSE
        self.finished += fetch.error is None


def _purged_before_us(use: TableUse, now_us: int) -> int:
    return now_us - settled_after_us(use.gc_grace_s) - limits.PURGE_MARGIN_S * MICROS


def _may_finish(state: PaxosState, use: TableUse, now_us: int) -> bool:
    """Whether a proposal's coordinator has had its time, and a commit would arrive well before it is too old."""
    age_us_max = min(settled_after_us(use.gc_grace_s), use.purged_after_s * MICROS)
    spare_us = age_us_max // limits.PAXOS_SWEEPS
    return spare_us < now_us - state.origin[0] < age_us_max - spare_us
