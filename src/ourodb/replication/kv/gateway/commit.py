"""Commits a transaction atomically over any number of ranges, although leaders and gateways may fail at any point.

It is Percolator's two-phase commit (Peng and Dabek 2010; see docs/internals/commit.md). The *anchor*, one of the
written keys, is its primary key:

1. PREPARING: all written keys get intents, for which readers wait.
2. TIMESTAMPING: the timestamp oracle gives the commit its time.
3. VALIDATING: leaders confirm the locks of keys that aren't written, if a new era has begun since they were taken.
   They also check what a serializable transaction has read (``read_sets``).
4. COMMITTING: one log entry has the transaction's record, and the writes that fit into one batch with the anchor.

Unlike in Percolator, the intents of the anchor's batch stay in their leader's memory, so a small commit costs one
entry. That entry needs the anchor's lock: a leader with neither lock nor record knows that the commit never comes.

Suppose the anchor's leader dies in phase 4. The gateway asks the next leader for the record (RECOVERING), which also
voids any copy of the request that is still under way. With a record it has committed. Without one it prepares again,
or aborts if it has lost a lock. It keeps asking while that range lacks a majority, and only its own keys wait with it.

The timestamp request carries the commit's invalidation, and a small commit's values follow later. A commit of DDL has
the catalog's head as its anchor. It gets its final time, and sends its invalidation, only in phase 4, so that no other
server ever waits for its gateway.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from enum import IntEnum
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.replication.kv.gateway.failures import answer_failure, answer_too_large
from ourodb.replication.kv.gateway.leaders import OF_ORACLE, Leaders, OnReply, TransactionHandle
from ourodb.replication.kv.gateway.read_sets import Check, ReadSet
from ourodb.replication.kv.gateway.records import Records
from ourodb.replication.kv.gateway.step_sender import ReplyToClient, StepSender, ignore
from ourodb.replication.kv.messages import protocol, read_messages, step_requests, steps
from ourodb.replication.kv.messages.invalidations import values_of
from ourodb.replication.kv.messages.protocol import HEAD_KEY, is_of_long_value
from ourodb.replication.kv.messages.steps import Reply, StepKind, failure
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.replication.ranges.client.requests import RETRY_MS
from ourodb.replication.ranges.replica import transaction_events as causes
from ourodb.replication.ranges.write_messages import RowRequest
from ourodb.storage.records.pieces import position_of


class CommitState(IntEnum):
    """The phases of a commit. While ADMITTING, it waits until its ranges are up and have room for its intents."""

    ADMITTING = 0
    PREPARING = 1
    TIMESTAMPING = 2
    VALIDATING = 3
    COMMITTING = 4
    RECOVERING = 5
    COMMITTED = 6
    ABORTED = 7


NEXT_STATES: Final[dict[CommitState, tuple[CommitState, ...]]] = {
    CommitState.ADMITTING: (CommitState.PREPARING, CommitState.VALIDATING, CommitState.ABORTED),
    CommitState.PREPARING: (CommitState.TIMESTAMPING, CommitState.ABORTED),
    CommitState.TIMESTAMPING: (CommitState.VALIDATING, CommitState.COMMITTING, CommitState.ABORTED),
    CommitState.VALIDATING: (CommitState.COMMITTING, CommitState.COMMITTED, CommitState.ABORTED),
    CommitState.COMMITTING: (CommitState.COMMITTED, CommitState.RECOVERING),
    CommitState.RECOVERING: (CommitState.COMMITTED, CommitState.PREPARING, CommitState.ABORTED),
    CommitState.COMMITTED: (),
    CommitState.ABORTED: (),
}
"""The states that may follow each one. A transaction without writes only validates its locks."""


class Commits:
    """What the commits of one seat share.

    Attributes:
        end_seat: called with the reason if this seat can never learn an outcome.
        large_keys: the key count of the large commits under way, plus a charge for their bytes.
    """

    def __init__(self, leaders: Leaders, end_seat: Callable[[str], None]) -> None:
        self.leaders = leaders
        self.records = Records(leaders)
        self.end_seat = end_seat
        self.large_keys = 0


class Attempts:
    """The state that all attempts of one client's commit share."""

    def __init__(self) -> None:
        self.reads: ReadSet | None = None
        self.is_given_up = False
        """Its session was terminated, so the commit sends no further request that could decide it.

        The client may reconnect and look for its rows. A request that has left has a timestamp from the oracle, which
        every new snapshot includes. So a client that finds no rows knows that they will never appear.
        """
        self.tells_values = False
        """Whether the values may go to other servers' caches, which needs a commit that makes or drops no space."""


class Commit:
    """One commit, until its intents are resolved."""

    def __init__(
        self,
        commits: Commits,
        handle: TransactionHandle,
        anchor: bytes,
        keys: list[bytes],
        values: list[bytes | None],
        answer: ReplyToClient,
        attempts: Attempts,
    ) -> None:
        """
        Args:
            anchor: Percolator's primary key, whose range decides the commit; empty if the transaction holds no lock.
            keys: the written keys, ascending.
        """
        self.state = CommitState.ADMITTING
        self._commits = commits
        self._leaders = commits.leaders
        self._peers = commits.leaders.peers
        self._handle = handle
        self._is_blind = not anchor
        self._anchor = anchor or keys[0]
        self._written = keys
        self._values = values
        self._bytes = 0
        self._answer = answer
        self._attempts = attempts
        self._keys = keys
        """The written and the locked keys that are left for the deciding entry, ascending."""
        self._logged_keys: list[bytes] = []
        self._only_locked: list[bytes] = []
        """The keys with logged intents, and those that no entry names."""
        self._preparing: list[StepSender] = []
        self._unprepared = 0
        self._large_keys = 0
        """This commit's share of ``Commits.large_keys``."""
        self._began_ms = self._peers.now_ms()
        self._prepared_ms = 0
        self._era = 0
        """The era for which the locks of unwritten keys are valid; 0 if there are no such keys."""

    def begin(self) -> None:
        assert len(self._written) == len(self._values)
        self._leaders.slicer.begin(self._gather_keys(), self._on_internal_error)

    def _enter(self, state: CommitState) -> None:
        assert state in NEXT_STATES[self.state], (self.state, state)
        self.state = state

    def _gather_keys(self) -> SlicedWork[None]:
        handle, only_locked, long_count = self._handle, [], 0
        for at, key in enumerate(self._written):
            handle.writes[key] = self._values[at]
            self._bytes += len(key) + len(self._values[at] or b"")
            long_count += is_of_long_value(key)
            if not (at + 1) % limits.STEP_UNITS:
                yield 1
        for at, key in enumerate(handle.grants):
            if key not in handle.writes:
                only_locked.append(key)
            if not (at + 1) % limits.STEP_UNITS:
                yield 1
        if only_locked:
            self._keys = sorted(self._written + only_locked)
        if len(self._keys) - min(long_count, limits.OPEN_LONG_KEYS_MAX) > self._leaders.room.keys_max:
            self._enter(CommitState.ABORTED)
            self._leaders.end(handle)
            answer_too_large(self._answer, self._leaders.room.keys_max)
        elif self._written:
            self._choose_anchor()
            handle.deciding_pieces = self._deciding_pieces()
            if only_locked:
                self._set_locks_apart()
            self._admit()
        else:
            self._enter(CommitState.VALIDATING)
            self._send_step(steps.CONFIRM, self._keys, self._on_confirm_reply)

    def _on_internal_error(self, error: Exception) -> None:
        self._commits.end_seat(f"a commit has failed: {error!r}")

    def _send_step(self, step: StepKind, keys: list[bytes], done: OnReply, at_us: int = 0) -> None:
        sender = StepSender(self._leaders, self._handle, step, keys, done)
        sender.at_us = at_us
        sender.send_more()

    def _on_confirm_reply(self, reply: Reply) -> None:
        if reply.status == steps.DONE:
            self._enter(CommitState.COMMITTED)
            self._release_keys()
            self._answer(protocol.OK, self._leaders.clock.now_us(), [])
        else:
            self._abort(reply)

    def _choose_anchor(self) -> None:
        handle = self._handle
        if self._written[0] == HEAD_KEY:
            self._anchor = HEAD_KEY
        elif self._anchor not in handle.writes:
            self._anchor = next(filter(handle.grants.__contains__, self._written), self._written[0])
        handle.anchor = position_of(self._anchor)

    def _deciding_pieces(self) -> int:
        """Return how many batches' worth of values may go into the log entry that commits the transaction.

        Values in that entry need no logged intents, so more is cheaper. But the entry must not take long: it gets only
        one batch if another node is far away, or if the locked rows' old values are large.
        """
        most = limits.DECIDING_PIECES_MAX
        # Judge distance by the round trip without queueing. Otherwise a busy node would look far away, and get logged
        # intents on top of its load.
        is_near = self._peers.round_trips.longest_base_ms < limits.FAR_MS
        return most if is_near and self._handle.locked_bytes <= most * limits.OPEN_PIECE_BYTES_MAX else 1

    def _set_locks_apart(self) -> None:
        """Move the keys that are locked but not written from ``_keys`` to ``_only_locked``, where they cost no entry.

        The exception is a range in which the transaction also writes, and whose keys all fit into one batch. Its locked
        keys stay in ``_keys``, and travel with the writes.
        """
        writes, keys = self._handle.writes, self._keys
        self._keys, start = [], 0
        while start < len(keys):
            part = keys[start : self._leaders.range_end(keys, start, len(keys))]
            may_ride = len(part) <= limits.OPEN_PIECE_KEYS_MAX and not writes.keys().isdisjoint(part)
            for key in part:
                (self._keys if may_ride or key in writes else self._only_locked).append(key)
            start += len(part)

    # Intents

    def _admit(self) -> None:
        """Begin to place the intents, once the commit's ranges are available and memory allows.

        Replicas keep intents in memory. So the commits of more than one batch share a budget at this gateway, and a
        commit that would exceed the budget tries again later.
        """
        if self._is_away(0):
            self._wait_for_ranges()
            return
        if len(self._keys) > limits.OPEN_PIECE_KEYS_MAX:
            most = self._leaders.room.keys_max
            weight = min(len(self._keys) + self._bytes // limits.OPEN_KEY_BYTES, most)
            if self._commits.large_keys + weight > most:
                self._leaders.after(RETRY_MS, self._admit)
                return
            self._large_keys = weight
            self._commits.large_keys += self._large_keys
        self._prepare()

    def _wait_for_ranges(self) -> None:
        """Retry ``_admit`` later, since a range that the commit needs lacks its majority; or abort after too long.

        No intent is sent meanwhile. The commit couldn't finish, and its intents would block readers in healthy ranges.
        """
        leaders, most_ms = self._leaders, limits.OPEN_TIMEOUT_MS
        is_late = leaders.peers.now_ms() - self._began_ms >= most_ms or self._is_away(most_ms)
        if is_late or self._attempts.is_given_up:
            self._abort(Reply(steps.AGAIN))
        else:
            leaders.after(RETRY_MS, self._admit)

    def _is_away(self, for_ms: int) -> bool:
        return self._leaders.is_away(self._keys, for_ms) or self._leaders.is_away([CEILING_KEY], for_ms)

    def _prepare(self) -> None:
        """Prewrite: place an intent on each written key, dividing the keys by the ranges' present bounds.

        The keys that will commit in one entry with the anchor (Percolator's primary) get intents only in their leader's
        memory. All other keys get intents in their ranges' Raft logs.
        """
        self._enter(CommitState.PREPARING)
        keys, leaders, handle = self._keys, self._leaders, self._handle
        at = bisect_left(keys, self._anchor)
        assert keys[at] == self._anchor, "the anchor never gets a logged intent"
        start, end, is_whole = self._deciding_span(at)
        others, self._keys = keys[:start] + keys[end:], keys[start:end]
        self._logged_keys = sorted(self._logged_keys + others) if self._logged_keys else others
        held = [key for key in self._keys if key in handle.writes or key == self._anchor]
        first = StepSender(leaders, handle, steps.INTEND, held, self._on_prepare_reply)
        first.at_us, first.on_piece = leaders.clock.now_us(), self._note_anchor
        self._preparing = [first]
        if others:
            self._preparing.append(StepSender(leaders, handle, steps.PREPARE, others, self._on_prepare_reply))
        self._unprepared = len(self._preparing)
        first.send_more()
        # The logged intents may leave at the same time only if the anchor (Percolator's primary key) is already locked,
        # and none of them goes to the anchor's range: a transaction may have only one request at a time in a range.
        # Otherwise they leave after the reply to ``first``.
        if is_whole and self._holds_anchor():
            self._preparing[-1].send_more()

    def _deciding_span(self, at: int) -> tuple[int, int, bool]:
        """Return the start and end of the keys that commit in one log entry with the anchor, which is ``_keys[at]``.

        The third result says whether these are all of the commit's keys in the anchor's range. If those don't fit into
        one entry, the slice begins at the anchor, and has as many as fit. The anchor is Percolator's primary key: that
        entry decides the commit.
        """
        keys, leaders, handle = self._keys, self._leaders, self._handle
        start, end = leaders.range_start(keys, at), leaders.range_end(keys, at, len(keys))
        if handle.piece_end(keys, start, end, True) == end:
            return start, end, True
        return at, handle.piece_end(keys, at, end, True), False

    def _holds_anchor(self) -> bool:
        """Whether the transaction has locked its anchor (Percolator's primary key). No logged intent may leave before.

        A leader with an intent may ask the anchor's leader for the outcome. If there is neither a lock nor a commit
        record, the answer is "aborted". The intent would be removed, although the transaction could still commit.
        """
        return self._anchor in self._handle.grants

    def _note_anchor(self, piece: list[bytes], reply: Reply) -> None:
        if reply.status == steps.DONE and self._anchor in piece:
            self._handle.grants.setdefault(self._anchor, reply.detail)

    def _on_prepare_reply(self, reply: Reply) -> None:
        self._unprepared -= 1
        if reply.status != steps.DONE:
            for sender in self._preparing:
                sender.stop()
            self._abort(reply)
        elif self._unprepared:
            self._preparing[-1].send_more()
        else:
            self._enter(CommitState.TIMESTAMPING)
            self._take_timestamp()

    # The decision

    def _take_timestamp(self) -> None:
        invalidation = b"" if self._anchor == HEAD_KEY else self._handle.invalidation
        self._leaders.oracle.ask(read_messages.NEW_TIME, self._on_commit_timestamp, invalidation)

    def _on_commit_timestamp(self, timestamp: read_messages.ReadReply) -> None:
        self._enter(CommitState.VALIDATING)
        self._era = timestamp.era if self._only_locked else 0
        if self._anchor != HEAD_KEY:
            self._handle.timestamp = timestamp
        if timestamp.outcome != read_messages.DONE:
            self._abort(Reply(steps.AGAIN, OF_ORACLE))
        elif timestamp.reason:
            self._abort(Reply(steps.FULL, timestamp.reason.encode()))
        elif not self._may_have_lost_locks(timestamp.era):
            self._validate_reads(timestamp.last_us, Reply(steps.DONE))
        elif self._leaders.is_away(self._only_locked):
            self._abort(Reply(steps.AGAIN))
        else:
            self._send_step(
                steps.CONFIRM, self._only_locked, partial(self._validate_reads, timestamp.last_us)
            )

    def _validate_reads(self, at_us: int, locks: Reply) -> None:
        reads = self._attempts.reads
        if reads is None or locks.status != steps.DONE:
            self._decide(at_us, locks)
        else:
            Check(reads, self._handle.id).begin(partial(self._decide, at_us))

    def _may_have_lost_locks(self, era: int) -> bool:
        return bool(self._only_locked) and era != self._handle.era

    def _decide(self, at_us: int, locks: Reply) -> None:
        if locks.status != steps.DONE:
            self._abort(locks)
        elif self._attempts.is_given_up:
            self._abort(Reply(steps.AGAIN))
        else:
            self._enter(CommitState.COMMITTING)
            request = self._commit_request(at_us)
            self._prepared_ms = self._prepared_ms or self._peers.now_ms()
            self._leaders.send(request, self._on_commit_reply)

    def _commit_request(self, at_us: int) -> RowRequest:
        handle, keys = self._handle, self._keys
        grants, values = handle.grants_of(keys), handle.values_of(keys)
        request = handle.with_head(
            step_requests.commit(handle.id, handle.next_number(), keys, grants, values, handle.anchor, at_us)
        )
        if self._anchor == HEAD_KEY:
            request.era, request.invalidation = self._era, handle.invalidation
        return request

    def _on_commit_reply(self, reply: Reply) -> None:
        if reply.status == steps.DONE:
            self._on_committed(reply.at_us)
        elif reply.is_final:
            self._enter(CommitState.RECOVERING)
            self._note_recovery(reply)
            self._ask_for_status(reply)

    def _note_recovery(self, refusal: Reply) -> None:
        """Record, as an event for operators, that the commit request has failed and its outcome must be asked for.

        Only a leader's reply has ``range`` set. Without it, the gateway has made up the reply for lack of an answer.
        """
        cause, now_ms = causes.REFUSED if refusal.range else causes.NO_ANSWER, self._peers.now_ms()
        self._leaders.events.recoveries.note(cause, now_ms, range=self._leaders.range_of(self._anchor).id)

    def _ask_for_status(self, refusal: Reply) -> None:
        self._send_step(steps.ASK, [self._anchor], partial(self._on_status_reply, refusal))

    def _on_status_reply(self, refusal: Reply, outcome: Reply) -> None:
        has_time = self._peers.now_ms() - self._prepared_ms < limits.OPEN_TIMEOUT_MS
        if outcome.status == steps.AGAIN:
            self._admit_others()
            self._leaders.after(RETRY_MS, partial(self._ask_for_status, refusal))
        elif outcome.status != steps.DONE:
            self._commits.end_seat("no leader has told the outcome of a commit")
        elif outcome.at_us:
            self._on_committed(outcome.at_us)
        elif refusal.status in steps.MAY_BE_REPEATED and has_time:
            # The commit request has had no effect, so start over. It may have timed out for its size on a slow link, so
            # the next one carries only one batch of values, and the rest gets logged intents.
            self._handle.deciding_pieces = 1
            self._leaders.after(RETRY_MS, self._prepare)
        else:
            self._abort(refusal)

    def _on_committed(self, at_us: int) -> None:
        self._enter(CommitState.COMMITTED)
        self._handle.is_decided = True
        if self._only_locked:
            self._send_step(steps.UNLOCK, self._only_locked, ignore)
        self._resolve(at_us)
        self._publish_values(at_us)
        self._answer(protocol.OK, at_us, [])

    def _publish_values(self, at_us: int) -> None:
        if (
            self._attempts.tells_values
            and self._anchor != HEAD_KEY
            and self._leaders.allowance().take_values(self._bytes)
        ):
            self._leaders.oracle.publish_values(values_of(at_us, self._written, self._values))

    def _abort(self, reply: Reply) -> None:
        """Release the locks and intents, and tell the client that nothing is committed.

        A blind write, which held no lock before its commit, depends on nothing that it has read under a lock. So if it
        has failed by losing a lock, it is retried as a new transaction while time remains.
        """
        self._enter(CommitState.ABORTED)
        self._release_keys()
        has_time = self._peers.now_ms() - self._began_ms < limits.OPEN_TIMEOUT_MS
        if self._is_blind and reply.status == steps.LOST and has_time:
            handle = self._leaders.open()
            handle.invalidation = self._handle.invalidation
            again = Commit(
                self._commits, handle, b"", self._written, self._values, self._answer, self._attempts
            )
            again._began_ms = self._began_ms
            again.begin()
        else:
            answer_failure(self._answer, self._explained(reply))

    def _explained(self, reply: Reply) -> Reply:
        if reply.status != steps.AGAIN or reply.explanation()[0]:
            return reply
        if self._attempts.is_given_up:
            return failure(steps.AGAIN, causes.CANCELLED, "")
        # Any of the commit's ranges may have caused the timeout. Blame the first group of keys with a range that lacks
        # its majority, and the range of the anchor (Percolator's primary key) if there is none.
        keys = [self._anchor], self._keys, self._only_locked
        return self._leaders.explain_timeout(next(filter(self._leaders.is_away, keys), keys[0]), reply)

    # The cleanup

    def _release_keys(self) -> None:
        self._handle.is_decided = True
        self._send_step(steps.RELEASE, sorted(self._logged_keys + self._keys + self._only_locked), self._end)

    def _resolve(self, at_us: int) -> None:
        if self._logged_keys:
            self._send_step(steps.RESOLVE, self._logged_keys, partial(self._on_resolve_reply, at_us), at_us)
        else:
            self._end()
            self._commits.records.forget(self._anchor, self._handle.id)

    def _on_resolve_reply(self, at_us: int, reply: Reply) -> None:
        """Have the commit record deleted if all ranges have turned their intents into values; else retry that.

        The record must stay until then, since an intent without a record counts as aborted. A gateway that has been
        deposed (its server's registration has ended) stops, and leaves the cleanup to the leaders and a later seat.
        """
        self._end()
        if reply.status == steps.DONE:
            self._commits.records.forget(self._anchor, self._handle.id)
        elif reply.status != steps.DEPOSED:
            self._leaders.after(RETRY_MS, partial(self._resolve, at_us))

    def _end(self, released: Reply | None = None) -> None:
        self._leaders.end(self._handle)
        self._admit_others()

    def _admit_others(self) -> None:
        """Give back this commit's share of the memory budget for large commits, so that waiting ones can begin."""
        assert self._commits.large_keys >= self._large_keys
        self._commits.large_keys -= self._large_keys
        self._large_keys = 0
