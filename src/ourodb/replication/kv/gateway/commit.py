"""The commit of an open transaction, at its gateway.

One locked key is the *anchor*. All keys outside its piece first get intents, but for those of ranges in which it only
holds locks under a lease (``ranges.replica.lock_lease``). Then one entry has the writes of that piece and, at the
anchor, the record. That entry needs the anchor's lock, so a leader that has neither lock nor record knows that the
transaction never commits. Unless it hears of the entry, the gateway asks for the record, which also voids the copies
that are under way. Only then it tries again, or aborts. It asks for as long as the anchor's range lacks a majority, and
only the commit's own keys wait with it.

A *large* commit has more keys than one piece takes, and may last longer than a read waits at a replica. So reads pass
its intents, and it counts as in flight (``clock``) until they are all resolved.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from functools import partial

from ourodb.base import limits
from ourodb.base.time_slices import SlicedWork
from ourodb.replication.kv.gateway.clock import Flight
from ourodb.replication.kv.gateway.leaders import Leaders, OnReply, TransactionHandle
from ourodb.replication.kv.gateway.records import Records
from ourodb.replication.kv.gateway.step_sender import (
    Answer,
    StepSender,
    answer_failure,
    answer_too_large,
    ignore,
    is_stuck,
)
from ourodb.replication.kv.messages import protocol, steps
from ourodb.replication.kv.messages.protocol import is_of_long_value
from ourodb.replication.kv.messages.steps import Reply
from ourodb.replication.ranges.client.requests import RETRY_MS
from ourodb.replication.ranges.replica.transaction_records import LARGE
from ourodb.storage.records.pieces import position_of


class Commits:
    """What the commits of one seat share.

    Attributes:
        end_seat: called with the reason if this seat can never learn an outcome.
        large_keys: the keys of the large commits under way, and more for their bytes.
    """

    def __init__(self, leaders: Leaders, end_seat: Callable[[str], None]) -> None:
        self.leaders = leaders
        self.records = Records(leaders)
        self.end_seat = end_seat
        self.large_keys = 0


class Attempts:
    """What the tries of one client's commit share.

    Attributes:
        flight: of the last deciding entry.
    """

    def __init__(self) -> None:
        self.is_given_up = False
        self.flight: Flight | None = None

    def give_up(self) -> None:
        """Send no further deciding entry. A client that then misses the commit's rows knows that they never come."""
        self.is_given_up = True
        if self.flight is not None:
            self.flight.is_given_up = True


class Commit:
    """One commit, until its intents are resolved."""

    def __init__(
        self,
        commits: Commits,
        handle: TransactionHandle,
        anchor: bytes,
        keys: list[bytes],
        values: list[bytes | None],
        answer: Answer,
        attempts: Attempts,
    ) -> None:
        """
        Args:
            anchor: empty if the transaction holds no lock.
            keys: those that it writes, ascending.
        """
        self._commits = commits
        self._leaders = commits.leaders
        self._handle = handle
        self._is_blind = not anchor
        self._anchor = anchor or keys[0]
        self._written = keys
        self._values = values
        self._bytes = 0
        self._answer = answer
        self._attempts = attempts
        self._keys = keys
        """The written and the locked keys that are to have no intents, ascending."""
        self._promised: list[bytes] = []
        self._leased: list[bytes] = []
        self._lease_us = 0
        """The keys that need no intents if the commit is earlier than this."""
        self._is_large = False
        self._large_keys = 0
        """Its share of ``Commits.large_keys``."""
        self._flight: Flight | None = None
        """Of a large commit that has taken place."""
        self._began_ms = self._prepared_ms = self._leaders.peers.now_ms()

    def begin(self) -> None:
        assert len(self._written) == len(self._values)
        self._leaders.slicer.begin(self._gathering(), self._broken)

    def _gathering(self) -> SlicedWork[None]:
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
        if self._anchor not in handle.writes:
            self._anchor = next(filter(handle.grants.__contains__, self._written), self._anchor)
        handle.anchor = position_of(self._anchor)
        if len(self._keys) - min(long_count, limits.OPEN_LONG_KEYS_MAX) > self._leaders.server.keys_max:
            self._leaders.end(handle)
            answer_too_large(self._answer, self._leaders.server.keys_max)
        elif self._written:
            if 0 < len(only_locked) <= limits.LEASED_KEYS_MAX:
                self._use_leases()
            self._admit()
        else:
            self._run(steps.CONFIRM, self._keys, self._confirmed)

    def _broken(self, error: Exception) -> None:
        self._commits.end_seat(f"a commit has failed: {error!r}")

    def _run(self, step: int, keys: list[bytes], done: OnReply, at_us: int = 0) -> None:
        sender = StepSender(self._leaders, self._handle, step, keys, done)
        sender.at_us, sender.mode = at_us, LARGE if self._is_large else 0
        sender.go_on()

    def _confirmed(self, reply: Reply) -> None:
        if reply.status == steps.DONE:
            self._undo()
            self._answer(protocol.OK, self._leaders.clock.now_us(), [])
        else:
            self._abort(reply)

    # Leases

    def _use_leases(self) -> None:
        """Set the keys of those ranges apart that then need no entry."""
        handle, keys, now_us = self._handle, self._keys, self._leaders.clock.now_us()
        self._keys, start = [], 0
        while start < len(keys):
            part = keys[start : self._leaders.range_end(keys, start, len(keys))]
            lease_us = 0
            if handle.writes.keys().isdisjoint(part) and self._anchor not in part:
                lease_us = min([handle.leases[handle.grants[key]] for key in part])
            if lease_us > now_us:
                self._leased += part
                self._lease_us = min(self._lease_us or lease_us, lease_us)
            else:
                self._keys += part
            start += len(part)

    def _prepare_without_leases(self) -> None:
        if self._leaders.is_away(self._leased):
            self._abort(Reply(steps.AGAIN))
            return
        self._keys, self._leased, self._lease_us = sorted(self._keys + self._leased), [], 0
        self._prepare()

    # Intents

    def _admit(self) -> None:
        """Begin, once the replicas' memory has room for the intents."""
        if self._leaders.is_away(self._keys):
            self._wait_for_ranges()
            return
        if len(self._keys) > limits.OPEN_PIECE_KEYS_MAX:
            most = self._leaders.server.keys_max
            weight = min(len(self._keys) + self._bytes // limits.OPEN_KEY_BYTES, most)
            if self._commits.large_keys + weight > most:
                self._leaders.after(RETRY_MS, self._admit)
                return
            self._is_large, self._large_keys = True, weight
            self._commits.large_keys += self._large_keys
        if self._is_blind:
            self._run(steps.HOLD, [self._anchor], self._anchored)
        else:
            self._prepare()

    def _wait_for_ranges(self) -> None:
        """Send nothing meanwhile: intents would hold up other ranges' rows, and a deciding entry is final."""
        leaders, most_ms = self._leaders, limits.OPEN_PATIENCE_MS
        is_late = leaders.peers.now_ms() - self._began_ms >= most_ms or leaders.is_away(self._keys, most_ms)
        if is_late or self._attempts.is_given_up:
            self._abort(Reply(steps.AGAIN))
        else:
            leaders.after(RETRY_MS, self._admit)

    def _anchored(self, reply: Reply) -> None:
        if reply.status == steps.DONE:
            self._handle.grants[self._anchor] = reply.detail
            self._prepare()
        else:
            self._abort(reply)

    def _prepare(self) -> None:
        """Write the intents of the keys that the anchor's entry can't have, by the ranges as they are now."""
        keys, leaders = self._keys, self._leaders
        at = bisect_left(keys, self._anchor)
        assert keys[at] == self._anchor, "the anchor never gets an intent"
        start, end = leaders.range_start(keys, at), leaders.range_end(keys, at, len(keys))
        if self._handle.piece_end(keys, start, end) < end:
            start, end = at, self._handle.piece_end(keys, at, end)
        if end - start == len(keys):
            self._decide()
            return
        others, self._keys = keys[:start] + keys[end:], keys[start:end]
        self._promised = sorted(self._promised + others) if self._promised else others
        self._run(steps.PREPARE, others, self._prepared)

    def _prepared(self, reply: Reply) -> None:
        if reply.status == steps.DONE:
            self._prepared_ms = self._leaders.peers.now_ms()
            self._decide()
        else:
            self._abort(reply)

    # The decision

    def _decide(self) -> None:
        """The clock has heard the times of all intents, so the commit is later."""
        if self._attempts.is_given_up:
            self._abort(Reply(steps.AGAIN))
            return
        if self._leased and self._lease_us <= self._leaders.clock.now_us():
            self._prepare_without_leases()
            return
        assert self._anchor in self._handle.grants, "the deciding entry needs the anchor's lock"
        flight = self._attempts.flight = self._leaders.clock.begin_commit(self._written)
        flight.leased, flight.lease_us = (
            {key: self._handle.modes[key] for key in self._leased},
            self._lease_us,
        )
        request = self._handle.request(steps.COMMIT, self._keys)
        request.at_us, request.xid_or_number = flight.after_us + 1, self._lease_us
        self._leaders.send(request, partial(self._decided, flight))

    def _decided(self, flight: Flight, reply: Reply) -> None:
        if reply.status == steps.DONE:
            self._committed(flight, reply.at_us)
        elif reply.is_final:
            self._run(steps.ASK, [self._anchor], partial(self._told, flight, reply))

    def _told(self, flight: Flight, refusal: Reply, outcome: Reply) -> None:
        if outcome.status == steps.AGAIN:
            self._admit_others()
            flight.wake(False)
            self._leaders.after(RETRY_MS, partial(self._decided, flight, refusal))
            return
        if outcome.status != steps.DONE:
            self._commits.end_seat("no leader has told the outcome of a commit")
            return
        if outcome.at_us:
            self._committed(flight, outcome.at_us)
            return
        self._leaders.clock.end_commit(flight, 0)
        if self._leaders.is_ending(refusal):
            self._prepared_ms = self._leaders.peers.now_ms()
        waited_ms = self._leaders.peers.now_ms() - self._prepared_ms
        if is_stuck(self._leaders, self._handle, refusal, waited_ms):
            self._abort(Reply(steps.STUCK))
        elif refusal.status <= steps.AGAIN and waited_ms < limits.OPEN_PATIENCE_MS:
            self._leaders.after(0 if self._leased else RETRY_MS, self._prepare_without_leases)
        else:
            self._abort(refusal)

    def _committed(self, flight: Flight, at_us: int) -> None:
        assert not self._handle.is_decided, "a transaction has one outcome"
        self._handle.is_decided = True
        if self._leased:
            self._run(steps.UNLOCK, self._leased, ignore, at_us)
        self._resolve(at_us)
        if self._is_large:
            self._flight = flight
        else:
            self._leaders.clock.end_commit(flight, at_us)
        self._answer(protocol.OK, at_us, [])

    def _abort(self, reply: Reply) -> None:
        """Answer that nothing is committed. A transaction without locks of its own begins anew instead."""
        self._undo()
        has_time = self._leaders.peers.now_ms() - self._began_ms < limits.OPEN_PATIENCE_MS
        if self._is_blind and reply.status == steps.LOST and has_time:
            again = Commit(
                self._commits,
                self._leaders.open(),
                b"",
                self._written,
                self._values,
                self._answer,
                self._attempts,
            )
            again._began_ms = self._began_ms
            again.begin()
        else:
            answer_failure(self._answer, reply)

    # The cleanup

    def _undo(self) -> None:
        assert not self._handle.is_decided, "a transaction has one outcome"
        self._handle.is_decided = True
        self._run(steps.RELEASE, sorted(self._promised + self._keys + self._leased), self._end)

    def _resolve(self, at_us: int) -> None:
        if self._promised:
            self._run(steps.RESOLVE, self._promised, partial(self._resolved, at_us), at_us)
        else:
            self._end()
            self._commits.records.forget(self._anchor, self._handle.id)

    def _resolved(self, at_us: int, reply: Reply) -> None:
        """The record stays until all ranges have answered; meanwhile the others may ask for it by themselves."""
        self._end()
        if reply.status == steps.DONE:
            self._commits.records.forget(self._anchor, self._handle.id)
            if self._flight is not None:
                self._leaders.read_indexes.forget()
                self._leaders.clock.end_commit(self._flight, at_us)
        elif reply.status != steps.DEPOSED:
            self._leaders.after(RETRY_MS, partial(self._resolve, at_us))
            if self._flight is not None:
                self._flight.wake(False)

    def _end(self, released: Reply | None = None) -> None:
        self._leaders.end(self._handle)
        self._admit_others()

    def _admit_others(self) -> None:
        """Let other large commits begin."""
        assert self._commits.large_keys >= self._large_keys
        self._commits.large_keys -= self._large_keys
        self._large_keys = 0
