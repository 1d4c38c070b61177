"""Has a range log the entry of a step, and answers the step once that entry is applied.

The entry waits in the leader's queue before it is made (``step_entries``). The seat may end meanwhile, or the grant may
be voided, so the writer checks both again at that point. From then on ``RowGrant.is_writing`` keeps the locks in place.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from ourodb.base.ports import DiskRoom
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import HEAD_KEY
from ourodb.replication.kv.messages.read_messages import DONE, NEW_TIME, ReadReply, TimestampRequest
from ourodb.replication.kv.messages.steps import Reply
from ourodb.replication.kv.replica import step_entries
from ourodb.replication.kv.replica.granted_step import GrantedStep
from ourodb.replication.kv.replica.timestamp_oracle import OracleHost, TimestampOracle
from ourodb.replication.messages import NotLeading
from ourodb.replication.ranges.replica.locks import Holder, Purpose
from ourodb.replication.ranges.replica.queue import Change
from ourodb.storage.records.mutation import Mutation

MakeEntry = Callable[[GrantedStep], list[Mutation]]
OnWritten = Callable[[Change, Exception | None], None]


class EntryWriter:
    """Writes the one Raft log entry of a step, and then answers the step."""

    def __init__(self, granted: GrantedStep) -> None:
        self._granted = granted
        self._step = granted.step
        self._at_us: int = granted.step.request.at_us
        """The time of a commit, and the earliest time of any other entry."""
        self._reached = b""
        """The position at which the gateway's next ``ROLL_BACK`` is to go on."""

    def write(self, make: MakeEntry) -> None:
        """Propose a log entry with the intents or rows that ``make`` returns, at a timestamp that the leader chooses.

        Once the entry is applied, the step is answered, and the locks in memory on its keys are released.
        """
        self._propose_values(self._change(make, self._on_written))

    def _change(self, make: MakeEntry, done: OnWritten) -> Change:
        grant = self._granted.grant
        assert not grant.is_writing, "a grant has one entry under way"
        grant.is_writing = True
        holder, make_if_valid = Holder(b"", Purpose.GRANTED), partial(self._make_if_valid, make)
        change = Change((), self._step.refuse, False, holder, self._at_us, make_if_valid)
        change.done = self._step.store.loads.timed(partial(done, change))
        return change

    def _propose_values(self, change: Change) -> None:
        step = self._step
        change.space = step_entries.room_for_values(step)
        step.store.lead(step.replica, change, step.positions[0])

    def _make_if_valid(self, make: MakeEntry) -> Sequence[Mutation]:
        if not self._granted.is_still_valid() or self._granted.has_lost():
            raise NotLeading(0)
        return make(self._granted)

    def _on_written(self, change: Change, error: Exception | None) -> None:
        self._granted.grant.is_writing = False
        if error is None:
            self._step.reply(Reply(steps.DONE, b"", change.least_us if change.keeps_times else change.at_us))
            self._granted.release(0)
        else:
            self._step.refuse(error)

    # Commits

    def commit(self, oracle_host: OracleHost) -> None:
        """Log the entry that commits the transaction, at the commit timestamp that its gateway has got.

        DDL is the exception. Its first key is the catalog's version (``HEAD_KEY``), and it gets a new timestamp here.
        """
        if self._step.request.keys[0] == HEAD_KEY:
            self._take_time(oracle_host)
        else:
            self._write_commit(self._on_written)

    def _write_commit(self, done: OnWritten) -> None:
        change = self._change(self._make_commit, done)
        change.keeps_times = True
        self._propose_values(change)

    def _make_commit(self, granted: GrantedStep) -> list[Mutation]:
        return step_entries.commit_entry(granted, self._at_us)

    def _take_time(self, oracle_host: OracleHost) -> None:
        """Get the commit timestamp of DDL from the timestamp oracle, and then write the commit.

        DDL commits at the key of the catalog's version, and the leader of that key's range is the oracle. So this is a
        local call. No majority confirms the oracle first: if it has been deposed, the entry won't commit either.
        """
        request, oracle = self._step.request, oracle_host.present(self._step.replica)
        if oracle is None:
            self._step.refuse()
        else:
            asked = TimestampRequest(request.at_us, NEW_TIME, 0, 0, 0, request.invalidation)
            oracle.answer(
                steps.seat_of(self._step.transaction), asked, partial(self._on_head_timestamp, oracle)
            )

    def _on_head_timestamp(self, oracle: TimestampOracle, timestamp: ReadReply) -> None:
        has_time = timestamp.outcome == DONE and not timestamp.reason
        # The gateway has checked that the transaction's locks in other ranges still held in the request's era, the
        # period for which one check of leadership holds. If the oracle has begun a new era since, some leader may have
        # changed and lost such locks, so refuse the commit.
        is_in_era = self._step.request.era in (0, timestamp.era)
        if has_time and is_in_era and not self._granted.grant.is_writing and not self._granted.is_late():
            self._at_us = timestamp.last_us
            oracle.hold()
            self._write_commit(partial(self._on_head_written, oracle))
        else:
            self._step.refuse()

    def _on_head_written(self, oracle: TimestampOracle, change: Change, error: Exception | None) -> None:
        head = self._step.request.values[0]
        oracle.release(head if error is None and isinstance(head, bytes) else None)
        self._on_written(change, error)

    # Rollbacks

    def roll_back(self) -> None:
        """Log an entry that undoes the next batch of flushed (on-disk) locks, for a rollback to a savepoint.

        Unlike ``write``, this releases no locks in memory.
        """
        change = self._change(self._make_rollback, self._on_rolled_back)
        change.space = DiskRoom.CRITICAL
        self._step.store.lead(self._step.replica, change, b"")

    def _make_rollback(self, granted: GrantedStep) -> list[Mutation]:
        made, self._reached = step_entries.rollback_entry(granted)
        return made

    def _on_rolled_back(self, change: Change, error: Exception | None) -> None:
        self._granted.grant.is_writing = False
        if error is None:
            self._step.succeed(self._reached)
        else:
            self._step.refuse(error)
