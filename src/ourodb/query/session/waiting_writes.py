"""Holds writes until their turns are due (``write_order``), and then starts them.

The plain writes that have queued up for one partition go to its leader as one bundle, which commits them in order or
not at all. So a client that streams rows into a partition doesn't pay a round trip for each. If the bundle is refused,
its first write goes alone and finds the leader, and the others form the next bundle.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import Outdated, Overloaded, RequestError, WriteTimeout
from ourodb.query.coordinator.cas import Bound
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.query.plan.options import ExecuteOptions
from ourodb.query.session.answer import Answer
from ourodb.query.session.write_order import Partition, Turn, Waiter
from ourodb.replication.peers import RequestClass
from ourodb.replication.replica.writes import as_request_error
from ourodb.storage.records.mutation import Mutation, encoded_bytes

WAITED_TOO_LONG: Final = (
    "Earlier writes of this connection to the same partition have held this one up; nothing was written. Send fewer"
    " requests at once"
)


def partitions_of(statements: Sequence[Bound], options: ExecuteOptions) -> list[Partition]:
    """Return the partitions that statements write; none if a key is invalid, which their execution reports."""
    try:
        return [
            (plan.table.keyspace, plan.table.name, position)
            for plan, values in statements
            for position in plan.positions(values, options)
        ]
    except RequestError:
        return []


class WaitingWrite(Waiter):
    """A request that waits for its turn, and gives up if that comes too late."""

    def __init__(self, coordinator: Coordinator, answer: Answer) -> None:
        assert answer.turn is not None
        self.turn: Turn = answer.turn
        self.answer = answer
        self._coordinator = coordinator
        self._since_ms = coordinator.peers.now_ms()

    def start_when_due(self) -> None:
        self.answer.will_come()
        self.answer.count_waiting(1)
        if self.turn.blockers:
            self.turn.waiter = self
        else:
            self.on_due()

    def on_due(self) -> None:
        self.answer.count_waiting(-1)
        peers = self._coordinator.peers
        if peers.now_ms() - self._since_ms > peers.timeout_ms(RequestClass.COUNTER):
            # Its client may have given up, and have written a newer value through another node.
            self.answer.error(Overloaded(WAITED_TOO_LONG))
            return
        try:
            with self.answer.tracing():
                self._start()
        except Exception as error:
            self.answer.fail(error)

    def _start(self) -> None:
        raise NotImplementedError


class WaitingStatement(WaitingWrite):
    """A write of any kind, which a callback starts. That has to check whether the schema has changed meanwhile."""

    def __init__(self, coordinator: Coordinator, answer: Answer, resume: Callable[[], None]) -> None:
        super().__init__(coordinator, answer)
        self._resume = resume

    def _start(self) -> None:
        self._resume()


class WaitingMutation(WaitingWrite):
    """A plain write of one partition, which was bound to the present schema."""

    def __init__(
        self,
        coordinator: Coordinator,
        answer: Answer,
        keyspace: str,
        mutation: Mutation,
        level: int,
        now_s: int,
    ) -> None:
        super().__init__(coordinator, answer)
        self._keyspace = keyspace
        self._mutation = mutation
        self._level = level
        self._now_s = now_s
        self._epoch = coordinator.cluster.epoch

    def _is_outdated(self) -> bool:
        return self._coordinator.fetches.writes.rows.is_altered(self._mutation.incarnation, self._epoch)

    def _start(self) -> None:
        coordinator = self._coordinator
        if self._is_outdated():
            raise Outdated
        writes = self._with_followers()
        if len(writes) == 1:
            coordinator.write(self._keyspace, self._mutation, self._level, self._now_s, self.answer)
            return
        try:
            route = coordinator.route_of(self._keyspace, self._mutation.position)
            mutations = [write._mutation for write in writes]
            coordinator.write_together(
                route, mutations, self._level, self._now_s, partial(_on_written, writes)
            )
        except Exception as error:
            _answer_all(writes, as_request_error(error))

    def _with_followers(self) -> list[WaitingMutation]:
        """Return this write, and take along those that can share its bundle."""
        writes, peers = [self], self._coordinator.peers
        # A full disk takes deletions, but refuses a bundle that also has other writes.
        is_full = bool(peers.full_disks) or self._coordinator.fetches.writes.rows.store.read_only is not None
        if is_full or self._level == Consistency.ANY:
            return writes
        turn, room = self.turn, limits.BUNDLE_BYTES_MAX - encoded_bytes(self._mutation)
        while len(turn.followers) == 1 and len(writes) < limits.SLICE_UNITS_MAX:
            turn = turn.followers[0]
            write = turn.waiter
            if not isinstance(write, WaitingMutation) or turn.blockers > 1:
                break
            room -= encoded_bytes(write._mutation)
            if room < 0 or write._level != self._level or write._is_outdated():
                break
            turn.waiter = None
            write.answer.count_waiting(-1)
            writes.append(write)
        return writes


def _on_written(writes: list[WaitingMutation], error: RequestError | None) -> None:
    if error is None or isinstance(error, (WriteTimeout, Overloaded, Outdated)):
        _answer_all(writes, error)
    else:
        for write in writes:
            write.start_when_due()


def _answer_all(writes: list[WaitingMutation], error: RequestError | None) -> None:
    for write in writes:
        write.answer(error)
