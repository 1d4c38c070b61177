"""Gives out the numbers of SQL sequences, each at the leader of its key, so that they rise over all servers.

A log entry for each number would be slow. So the key's value is a *ceiling*: the sequence has given no number beyond
it. The leader counts below the ceiling in memory, and a majority confirms the leader before any number reaches a
client. The count lies in the leader's table of row locks, and so outlasts splits, merges and planned transfers. If a
transaction writes the key, or that table is lost, counting goes on at the stored value. The leader stores a ceiling
under the key's lock, so that no commit with an earlier time comes after it. See "Sequences and NOWAIT" in
docs/internals/servers.md.
"""

from __future__ import annotations

import struct
from functools import partial
from typing import Final, NamedTuple

from ourodb.base import limits
from ourodb.base.ports import DiskRoom, Later, NodeId, Random, Store
from ourodb.cql.schema.names import POSTGRES_TABLE
from ourodb.errors import OuroError
from ourodb.replication.kv.messages import step_requests, steps
from ourodb.replication.kv.messages.protocol import CONFLICTS, COUNTED, COUNTING, UPDATE
from ourodb.replication.kv.messages.steps import Reply
from ourodb.replication.kv.replica.leader_step import LeaderStep
from ourodb.replication.messages import NotLeading
from ourodb.replication.ranges.replica.locks import Holder, Purpose
from ourodb.replication.ranges.replica.pieces import rows_piece
from ourodb.replication.ranges.replica.queue import Change
from ourodb.replication.ranges.replica.row_locks import RowGrant, RowLocks
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.key_values import value_of
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import greatest_timestamp

STATE: Final = struct.Struct(">q?")
"""A stored value: a number, and whether the sequence has given it."""
_COUNTER: Final = struct.Struct(">qq??qqqq")
_TICKETS: Final = 1 << 61


class Counting(NamedTuple):
    """A request for numbers of a sequence, as ``protocol.COUNTING`` has it.

    Attributes:
        ticket, kept: give back the numbers after ``kept``, if the reply with this ticket is still the sequence's last.
    """

    increment: int
    first: int
    last: int
    cycles: bool
    wanted: int
    ticket: int
    kept: int

    def steps_between(self, value: int, bound: int) -> int:
        """How many of the sequence's numbers lie from ``value`` to ``bound``, inclusive; 0 if ``value`` is beyond."""
        return max((bound - value) // self.increment + 1, 0)


class Counter:
    """How far a leader has counted one sequence. ``RowLocks.counters`` keeps it encoded.

    Attributes:
        stored_us: the time of the stored value that the count rests on.
        ceiling: the last reserved number; None: the stored value covers no further number.
        ticket: a random id of the last reply. Only the client that has it may give unused numbers back.
    """

    def __init__(self, stored_us: int, value: int, is_given: bool) -> None:
        self.stored_us, self.value, self.is_given = stored_us, value, is_given
        self.ceiling: int | None = None
        self.reserved = self.reserved_ms = self.ticket = 0

    @staticmethod
    def decode(encoded: bytes) -> Counter:
        stored_us, value, is_given, has_ceiling, ceiling, *rest = _COUNTER.unpack(encoded)
        counter = Counter(stored_us, value, is_given)
        counter.ceiling = ceiling if has_ceiling else None
        counter.reserved, counter.reserved_ms, counter.ticket = rest
        return counter

    def encode(self) -> bytes:
        return _COUNTER.pack(
            self.stored_us,
            self.value,
            self.is_given,
            self.ceiling is not None,
            self.ceiling or 0,
            self.reserved,
            self.reserved_ms,
            self.ticket,
        )

    def next_value(self, counting: Counting) -> int | None:
        value: int = self.value + counting.increment * self.is_given
        if counting.steps_between(value, counting.last):
            return value
        return counting.first if counting.cycles else None

    def covered(self, counting: Counting, value: int) -> int:
        """How many numbers from ``value`` on the leader may give out before it must store a new ceiling (upper bound).

        That is 0 if ``value`` begins a new cycle of the sequence, since the stored ceiling belongs to the old cycle.
        """
        is_in_cycle = value == self.value + counting.increment * self.is_given
        return counting.steps_between(value, self.ceiling) if self.ceiling is not None and is_in_cycle else 0


class Counters:
    """The sequences of one node's leaders."""

    def __init__(self, store: Store, random: Random) -> None:
        self._store = store
        self._random = random
        self._waiting: dict[tuple[RowLocks, bytes], list[LeaderStep]] = {}
        """For each ceiling that is being stored, the steps that wait for it."""

    def count(self, step: LeaderStep) -> None:
        if not step.is_still_valid():
            step.refuse()
            return
        try:
            counter = self._counter_for(step)
        except OuroError as error:
            self._on_disk_read(step, error)
            return
        if counter is None:
            return
        counting = Counting(*COUNTING.unpack(step_requests.counting_of(step.request)))
        table, position = step.replica.begin_row_locks(), step.positions[0]
        if counting.ticket == counter.ticket > 0:
            counter.value, counter.ticket = counting.kept, 0
            _keep(table, position, counter)
        value = counter.next_value(counting) if counting.wanted else None
        if value is None:
            self._answer(step, COUNTED.pack(counter.value, 0, counter.is_given, 0), [])
            return
        count = min(counting.wanted, counting.steps_between(value, counting.last))
        if counter.covered(counting, value) < count:
            self._reserve(step, counter, counting, value, count)
            return
        counter.value, counter.is_given = value + (count - 1) * counting.increment, True
        counter.ticket = 1 + self._random.below(_TICKETS)
        _keep(table, position, counter)
        stored = counter.stored_us.to_bytes(8, "big")
        self._answer(step, COUNTED.pack(value, count, True, counter.ticket), [stored])

    def _answer(self, step: LeaderStep, counted: bytes, records: list[bytes]) -> None:
        replica, request = step.replica, step.request
        is_checked = request.since == replica.range.since and request.voter > 0
        if is_checked and replica.group.is_confirmed_by(NodeId(request.voter), replica.term):
            step.succeed(counted, records)
        else:
            step.confirm(partial(step.succeed, counted, records))

    def _counter_for(self, step: LeaderStep) -> Counter | None:
        """Return a sequence's count in memory, or a new one from the stored value if that has changed or none is kept.

        Return None if the caller has nothing to do: the step waits for a new ceiling (the stored upper bound of its
        numbers) or for the disk, and is then counted again, or it has been answered, because a transaction has locked
        the sequence or no value is stored.
        """
        replica, position = step.replica, step.positions[0]
        table = replica.begin_row_locks()
        if (waiting := self._waiting.get((table, position))) is not None:
            waiting.append(step)
            return None
        if table.blocker(_grant_of(table, position), position, CONFLICTS[UPDATE]) is not None:
            replica.deferred.flush()
            step.reply(Reply(steps.WAITING))
            return None
        key = _incarnation(step).to_bytes(4, "big") + position + ROW_BYTE
        record = self._store.get(DATA, key)
        if isinstance(record, Later):
            self._store.fetch(DATA, key, partial(self._on_disk_read, step))
            return None
        state = value_of(record)
        if not record or not state:
            step.reply(Reply(steps.BROKEN, b"the cluster has no value of the sequence"))
            return None
        stored_us, encoded = greatest_timestamp(record), table.counters.get(position)
        if encoded is not None and (counter := Counter.decode(encoded)).stored_us == stored_us:
            return counter
        return Counter(stored_us, *STATE.unpack_from(state))

    def _on_disk_read(self, step: LeaderStep, value: object) -> None:
        if isinstance(value, Exception):
            step.reply(Reply(steps.BROKEN, str(value).encode()))
        else:
            self.count(step)

    def _reserve(
        self, step: LeaderStep, counter: Counter, counting: Counting, value: int, count: int
    ) -> None:
        if not step_requests.may_store_ceiling(step.request, step.replica.term, step.replica.range.since):
            # A deposed leader may answer change scans until a new era begins, and the ceiling must be later than these.
            step.reply(Reply(steps.AGAIN, steps.NEEDS_ERA))
            return
        table, position = step.replica.begin_row_locks(), step.positions[0]
        now_ms = step.replica.locks.now_ms()
        is_busy = now_ms - counter.reserved_ms < limits.NUMBERS_BUSY_MS
        reserved = min(
            counter.reserved * 2 if is_busy else counter.reserved // 2, limits.NUMBERS_RESERVED_MAX
        )
        counter.reserved, counter.reserved_ms = max(reserved, limits.NUMBERS_RESERVED_MIN), now_ms
        ahead = min(count + counter.reserved, counting.steps_between(value, counting.last))
        ceiling = value + (ahead - 1) * counting.increment
        counter.ceiling, counter.ticket = ceiling, 0
        if not counter.covered(counting, value):
            # The sequence has wrapped around. Restart the count at the new cycle's first value, not yet given out.
            counter.value, counter.is_given = value, False
        self._waiting[table, position] = [step]
        grant = _grant_of(table, position)
        table.take(grant, position, UPDATE, 0, 0)
        grant.is_writing = True
        holder, make = Holder(b"", Purpose.GRANTED), partial(_entry, step, ceiling)
        change = Change((), step.refuse, False, holder, step.request.at_us, make)
        change.done = partial(self._on_ceiling_stored, table, position, counter, change)
        change.space = DiskRoom.CRITICAL
        step.replica.lead(change, 0)

    def _on_ceiling_stored(
        self, table: RowLocks, position: bytes, counter: Counter, change: Change, error: Exception | None
    ) -> None:
        grant = _grant_of(table, position)
        grant.is_writing = False
        waiting = self._waiting.pop((table, position))
        if error is None:
            counter.stored_us = change.at_us
            _keep(table, position, counter)
        table.release(grant, position)
        for each in waiting:
            if error is None:
                self.count(each)
            else:
                each.refuse(error)


def _keep(table: RowLocks, position: bytes, counter: Counter) -> None:
    if position not in table.counters and len(table.counters) >= limits.COUNTERS_MAX:
        del table.counters[next(iter(table.counters))]
    table.counters[position] = counter.encode()


def _grant_of(table: RowLocks, position: bytes) -> RowGrant:
    """Return the set of locks with which the leader itself locks a sequence's key while it stores a new ceiling.

    The ceiling is the stored upper bound of the numbers given out. The set's made-up transaction id has the seat
    (registration number) 0, which no server has. So the lock server takes the transaction for dead, and removes this
    set once no log entry of it is in flight.
    """
    return table.grant_of(steps.id_of(0, 0) + position)


def _incarnation(step: LeaderStep) -> int:
    return step.store.view.schema.keyspaces[step.replica.range.keyspace].tables[POSTGRES_TABLE].incarnation


def _entry(step: LeaderStep, ceiling: int) -> list[Mutation]:
    if not step.is_still_valid():
        raise NotLeading(0)
    return [rows_piece(_incarnation(step), [step.request.keys[0]], [STATE.pack(ceiling, True)])]
