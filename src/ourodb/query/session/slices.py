"""Reads the short slices of a bundle (``query.session.bundles``): from a request's values to its result rows in one
step.

The statement's ``slice_recipe`` has found the partition. The rows come from the stream that a ``Read`` would open, so
deletions, expiry, static columns and the order mean the same. Left out is what only long reads need: a command, a
paging state, steps. A slice that turns out to need one of them, or a warning, is declined and read anew. If that
happens again soon, the next requests of its statement take the ordinary way at once (``SelectPlan.slice_debt``).

If other replicas of the ring have to answer, the rows come from one chunk (``FetchedSlice``). A slice that needs a
second one is declined too.
"""

from __future__ import annotations

from collections.abc import Sequence

from ourodb.base import limits
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import Outdated
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.query.coordinator.read import tombstone_failure
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.plan.select import SelectPlan, bind_limit
from ourodb.query.session.answer import Answer
from ourodb.query.session.session import Session
from ourodb.replication.fetch import Fetch
from ourodb.replication.replica.reads import SlicesCommand
from ourodb.replication.replica.writes import log_if_bug
from ourodb.replication.routes import Route
from ourodb.storage.read.chunk import rows_of
from ourodb.storage.read.row import Pause
from ourodb.storage.read.runs import RUN_BYTES_MAX, CopiedRows, CopySettings, rows_in
from ourodb.storage.read.tombstones import TooManyTombstones
from ourodb.storage.records.keys import ALL_ROWS, Slice
from ourodb.storage.rows import TableRows


class BoundSlice:
    """What one request asks for. Raises InvalidRequest if a value is missing or wrong.

    Attributes:
        slices: None for the whole partition.
        most: the rows of its first page.
    """

    __slots__ = ("limit", "most", "now_s", "plan", "position", "slices")

    def __init__(
        self, plan: SelectPlan, position: bytes, parameters: QueryParameters, options: ExecuteOptions
    ) -> None:
        self.plan = plan
        self.position = position
        self.now_s = options.now_s
        self.limit = bind_limit(plan.checked.limit, parameters.values, options)
        self.slices: Sequence[Slice] | None = plan.checked.restrictions.slices(parameters.values, options)
        self.most = min(self.limit, parameters.page_size) if parameters.page_size > 0 else self.limit


def read_slice(
    bound: BoundSlice, rows: TableRows, pause_every: int, is_cut: bool
) -> tuple[int, list[bytes]] | None:
    """Return the number of the result's rows and their bytes, or None to decline.

    Args:
        pause_every: decline after so many stored keys; 0: never.
        is_cut: ``rows`` end before the slice does.
    Raises:
        StoreError: as ``TableRows.read``.
    """
    plan, slices, limit, most = bound.plan, bound.slices, bound.limit, bound.most
    copier, encode = plan.copier, plan.encode
    assert encode is not None
    copying = None if copier is None else CopySettings(copier.run, most)
    watch = rows.watch()
    found: list[bytes] = []
    count, room = 0, RUN_BYTES_MAX
    for row in rows.read(
        bound.position,
        bound.now_s,
        ALL_ROWS if slices is None else slices,
        reverse=plan.checked.is_reversed,
        static_alone=slices is None and not is_cut,
        pause_every=pause_every,
        watch=watch,
        copying=copying,
    ):
        if isinstance(row, Pause):
            return None
        found.append(row.body if isinstance(row, CopiedRows) else encode(row))
        count += rows_in(row)
        room -= len(found[-1])
        if room < 0 or limit > most <= count:
            return None
        if count >= most:
            break
        if copying is not None:
            copying.wanted = most - count
    return None if watch.most or (is_cut and count < most) else (count, found)


def note_outcome(plan: SelectPlan, is_declined: bool) -> None:
    """Update a statement's debt after one of its slices was read."""
    plan.slice_debt += limits.SLICES_DECLINED if is_declined else -min(plan.slice_debt, 1)


class FetchedSlice:
    """A slice that waits for its chunk from the replicas of the ring."""

    __slots__ = ("_answer", "_bound", "_coordinator", "_epoch", "_fetch", "_level", "_session")

    def __init__(
        self,
        coordinator: Coordinator,
        bound: BoundSlice,
        rows: TableRows,
        route: Route,
        level: int,
        session: Session,
        answer: Answer,
    ) -> None:
        """Raises as ``Coordinator.fetch``."""
        coordinator.peers.check_room()
        command = SlicesCommand(
            rows,
            bound.position,
            ALL_ROWS if bound.slices is None else bound.slices,
            bound.now_s,
            reverse=bound.plan.checked.is_reversed,
            rows_max=min(bound.most + 1, limits.CHUNK_ROWS_MAX),
            bytes_max=limits.FIRST_CHUNK_BYTES,
        )
        self._fetch = Fetch(coordinator.fetches, command, route, level, route.read_nodes(level))
        self._coordinator = coordinator
        self._epoch = coordinator.cluster.epoch
        self._bound = bound
        self._level = level
        self._session = session
        self._answer = answer

    def start(self) -> None:
        """Ask the replicas. If this raises, the slice never responds, so the caller may decline it."""
        self._answer.will_come()
        # The ordinary way repairs all chunks of a partition in one write (``query.coordinator.isolation``).
        self._fetch.hold_repair(always=False)
        if self._fetch.start().is_done:
            self._respond()
        else:
            self._fetch.wake = self._respond

    def _respond(self) -> None:
        answer, error = self._answer, self._fetch.error
        if not answer.is_wanted:
            return
        if answer.is_unread:
            answer.when_read(self._respond)
        elif error is not None and not isinstance(error, Outdated):
            answer.error(error)
        elif error is not None or self._epoch != self._coordinator.cluster.epoch:
            self._session.carry_out(answer)
        else:
            self._send_rows()

    def _send_rows(self) -> None:
        fetch, plan, peers = self._fetch, self._bound.plan, self._coordinator.peers
        found: tuple[int, list[bytes]] | None = None
        try:
            if fetch.chunk is not None and fetch.held is None:
                rows = rows_of(fetch.command.rows, fetch.chunk.partitions)
                found = read_slice(self._bound, rows, 0, fetch.chunk.end is not None)
        except TooManyTombstones as error:
            self._answer.error(
                tombstone_failure(plan.table, error, self._level, peers.packed_address(peers.me))
            )
            return
        except Exception as error:
            log_if_bug(error)
        note_outcome(plan, found is None)
        if found is None:
            self._session.carry_out(self._answer)
        else:
            self._answer.rows(plan.metadata(self._session.connection.version), found[1], None, found[0])
