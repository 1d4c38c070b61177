"""Starts a client's command, as a chain or in parallel, and counts the outcomes of transactions."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from ourodb.base import limits
from ourodb.errors import Outdated, RequestError, WriteTimeout
from ourodb.replication.messages import Aborted
from ourodb.replication.peers import RequestClass
from ourodb.replication.ranges.client.parts import check_size
from ourodb.replication.ranges.client.writes import RangeWrites, Request, decode_error
from ourodb.replication.ranges.replica.commit_marks import received
from ourodb.replication.ranges.replica.transaction_records import Place
from ourodb.replication.ranges.routes import RangeRoute
from ourodb.replication.ranges.write_messages import Command, Job, Outcome
from ourodb.replication.replica.replica import encode_mutations
from ourodb.replication.replica.writes import OnWritten
from ourodb.storage.read.row import Wait
from ourodb.storage.records.mutation import Mutation

OnOutcome = Callable[[Outcome | RequestError], None]


@dataclass(slots=True)
class Counts:
    """The outcomes of a node's transactions since its start.

    Attributes:
        done: how many committed, or only read.
        refused: how many didn't commit.
        unknown: how many ended with an unknown outcome.
        over_ranges: how many committed changes to several ranges.
    """

    done: int = 0
    refused: int = 0
    unknown: int = 0
    over_ranges: int = 0


class Gateway:
    """The commands of one node's clients.

    Attributes:
        under_way: transactions that have no outcome yet.
    """

    def __init__(
        self, writes: RangeWrites, parallel: Callable[[Command, Job | None, int, OnOutcome], None]
    ) -> None:
        """
        Args:
            parallel: ``ParallelTransactions.run``.
        """
        self.counts = Counts()
        self.under_way = 0
        self._parallel = parallel
        self._writes = writes
        self._client = writes.client

    def run(
        self,
        job: Job,
        level: int,
        done: OnOutcome,
        *,
        is_transaction: bool = False,
        only_reads: bool = False,
    ) -> None:
        """Have the leaders carry out statements whose plans are current.

        Args:
            is_transaction: it counts in ``counts``.
            only_reads: another leader may be asked if the first doesn't answer.
        Raises:
            Unavailable, InvalidRequest, Overloaded: nothing was begun.
        """
        command = job.command()
        if command.partitions:
            self._send(command, job, level, done, is_transaction, only_reads)
            return
        # All its lists of keys are empty, so no leader has a part in it.
        evaluation = job.evaluate((), (), 0)
        assert not isinstance(evaluation, Wait)
        done(Outcome(evaluation.rows))

    def write_all(self, changes: Mapping[Place, Sequence[Mutation]], level: int, done: OnWritten) -> None:
        """Write mutations of several ranges, all or none. Raises as ``run``."""
        check_size([mutation for mutations in changes.values() for mutation in mutations])
        writes = {place: encode_mutations(changes[place]) for place in sorted(changes)}

        def on_outcome(outcome: Outcome | RequestError) -> None:
            done(outcome if isinstance(outcome, RequestError) else None)

        self._send(Command(list(writes), writes=writes), None, level, on_outcome, True, False)

    def _send(
        self,
        command: Command,
        job: Job | None,
        level: int,
        done: OnOutcome,
        is_transaction: bool,
        only_reads: bool,
    ) -> None:
        client = self._client
        routes = list(routes_of(self._writes, command.partitions))
        self._writes.admit(routes, level)
        command.epoch, command.level = client.range_store.view.epoch, level
        began_ms = client.peers.now_ms()
        self.under_way += is_transaction
        # Compiled, a nested function would form a cycle here.
        on_outcome: OnOutcome = partial(self._on_ended, command, job, routes, began_ms, is_transaction, done)
        answer: OnOutcome = on_outcome
        if len(command.partitions) > 1:
            if self._is_wide(routes):
                self._parallel(command, job, began_ms, on_outcome)
                return
            answer = partial(self._on_chain_ended, command, job, began_ms, on_outcome)
        request = command_request(routes[0], command, job, answer)
        request.may_restart, request.may_repeat = True, only_reads
        self._writes.add(request.route, request)

    def _on_ended(
        self,
        command: Command,
        job: Job | None,
        routes: list[RangeRoute],
        began_ms: int,
        is_transaction: bool,
        done: OnOutcome,
        outcome: Outcome | RequestError,
    ) -> None:
        if isinstance(outcome, Outcome):
            if len(outcome.parts) > 1:
                self._record_positions(command, routes, outcome, began_ms)
            if job is not None:
                self._record_marks(routes, outcome)
            if outcome.invalid:
                outcome = decode_error(outcome.invalid)
        if is_transaction:
            self._count(outcome)
        done(outcome)

    def _is_wide(self, routes: list[RangeRoute]) -> bool:
        """Whether a chain would take too many round trips. It has fewer messages."""
        peers = self._client.peers
        if len(routes) > limits.CHAIN_RANGES_MAX:
            return True
        if len(routes) <= 2 or peers.round_trips.longest_ms <= limits.CHAIN_ROUND_TRIP_MS_MAX:
            return False
        longest_ms = max([peers.round_trips.of_ms(node) for route in routes for node in route.replicas.nodes])
        return longest_ms > limits.CHAIN_ROUND_TRIP_MS_MAX

    def _on_chain_ended(
        self,
        command: Command,
        job: Job | None,
        began_ms: int,
        done: OnOutcome,
        outcome: Outcome | RequestError,
    ) -> None:
        if isinstance(outcome, Aborted):
            # It keeps giving way to parallel transactions. As one of them it has an age, and gets its turn.
            self._parallel(command, job, began_ms, done)
        else:
            done(outcome)

    def _record_positions(
        self, command: Command, routes: list[RangeRoute], outcome: Outcome, began_ms: int
    ) -> None:
        """Record the log positions that the client has seen, so that later reads at ONE show no older rows."""
        positions = {part.range: (part.index, part.term) for part in outcome.parts}
        if command.epoch != self._client.range_store.view.epoch:
            routes = list(routes_of(self._writes, command.partitions, skips_dropped=True))
        for route in routes:
            assert route.range is not None
            # A range that was split off meanwhile has no position here.
            self._client.staleness.heard(route.range, began_ms, positions.get(route.range.id))

    def _record_marks(self, routes: list[RangeRoute], outcome: Outcome) -> None:
        """Record the commit marks of a result, which may show other transactions even without rows."""
        for part in outcome.parts:
            if part.mark is not None:
                for keyspace in dict.fromkeys([route.keyspace.name for route in routes]):
                    self._client.staleness.show(keyspace, received(part.mark, self._client.peers.now_ms()))

    def _count(self, outcome: Outcome | RequestError) -> None:
        self.under_way -= 1
        counts = self.counts
        if isinstance(outcome, Outcome):
            counts.done += 1
            counts.over_ranges += sum([part.has_changes for part in outcome.parts]) > 1
        elif isinstance(outcome, WriteTimeout):
            counts.unknown += 1
        elif not isinstance(outcome, Outdated):
            counts.refused += 1


def routes_of(
    writes: RangeWrites, partitions: Sequence[Place], *, skips_dropped: bool = False
) -> dict[RangeRoute, list[bytes]]:
    """The positions of partitions, by the range that each is in now.

    Args:
        skips_dropped: leave out the partitions of keyspaces that are gone.
    Raises:
        InvalidRequest: a keyspace is gone.
    """
    found: dict[RangeRoute, list[bytes]] = {}
    keyspaces, routing = writes.client.range_store.view.schema.keyspaces, writes.client.fetches.routing
    for name, position in partitions:
        if skips_dropped and (name not in keyspaces or not keyspaces[name].has_leaders):
            continue
        route = routing.find(name, position)
        assert isinstance(route, RangeRoute)
        found.setdefault(route, []).append(position)
    return found


def command_request(route: RangeRoute, command: Command, job: Job | None, done: OnOutcome) -> Request:
    """The request to the leader of the command's first partition that no leader holds yet."""
    position = command.partitions[command.held][1]
    request = Request(route, command, (position,), command.level, RequestClass.COUNTER, done)
    request.command, request.job = command, job
    return request
