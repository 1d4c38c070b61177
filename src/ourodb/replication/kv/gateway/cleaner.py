"""Deletes the rows of tables and indexes (*spaces*) that were dropped (*dead*), or whose load was *abandoned*.

A dead space stays for as long as the keyspace's history, which a snapshot may extend, so every moment that a read or a
backup may name has its rows. Only a full disk cuts that short. One entry in each of its ranges then deletes it
(``replica.clearing``), together with other spaces. Each step may be repeated, also by the next seat. The spaces of a
range without a majority are put off, so that the other ranges still give their disks back. Only the
lowest seat clears dead spaces.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import MICROS
from ourodb.base.time_slices import SlicedWork, drive, waiting
from ourodb.cluster.metadata.history import retention_s
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.replication.kv.gateway.read_requests import SeatRanges, within
from ourodb.replication.kv.gateway.shards import Shards, Submit
from ourodb.replication.kv.gateway.spaces import ABANDONED, DEAD, Spaces, state_key
from ourodb.replication.kv.gateway.transaction import Transactions
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import MOVED, OK
from ourodb.replication.kv.messages.read_messages import DONE, Advance, ReadReply
from ourodb.storage.records.pieces import position_of

Spans = dict[bytes, tuple[bytes, bytes, int]]
"""For each space, what is still to be cleared, as ``Advance`` takes it: start, end, and since when it is dead."""


class Cleaner:
    """The cleaner of one seat. It has one request in flight, and no timer while there is no garbage."""

    def __init__(
        self, ranges: SeatRanges, transactions: Transactions, wall_us: Callable[[], int], submit: Submit
    ) -> None:
        self._ranges = ranges
        self._client = client = ranges.client
        self._store = client.range_store
        self._scheduler = client.scheduler
        self._clock = ranges.clock
        self._transactions = transactions
        self._wall_us = wall_us
        self._alarm = Alarm(self._scheduler, limits.CLEANER_TICK_MS, self._wake)
        self.spaces = Spaces(self._alarm.arm)
        self.shards = Shards(ranges, self.spaces, submit)
        self._retained_s = self._retention_s()
        self._put_off: Spans = {}
        """The spaces whose range had no majority when their turn came."""
        self._resume: Callable[[], None] | None = None
        """Set while the cleaner sleeps between two requests."""
        drive(self._clean())

    def view_changed(self) -> None:
        """Notice a change of the time for which old versions are retained.

        If it was raised, dropped tables may already have been deleted under the shorter retention. So snapshots that
        were too old before the change stay refused.
        """
        before_s, self._retained_s = self._retained_s, self._retention_s()
        if before_s < self._retained_s:
            self._forget_before(self._or_held(self._clock.now_us() - before_s * MICROS))

    def _forget_before(self, at_us: int) -> None:
        self.spaces.forgotten_us = max(self.spaces.forgotten_us, at_us)

    # The work

    def _clean(self) -> SlicedWork[None]:
        yield self._sleep
        while True:
            if spans := self._choose():
                cleared = yield from self._clear(spans)
                if cleared:
                    yield from self._remove_traces(cleared)
            elif self.spaces.orphans:
                yield from self._abandon_orphans()
            else:
                if self.spaces.has_garbage or self._put_off:
                    self._alarm.arm()
                yield self._sleep

    def _clear(self, spans: Spans) -> SlicedWork[list[bytes]]:
        """Delete the rows of some dropped or abandoned tables and indexes (spaces), range by range.

        A space that meets a range without a majority goes to ``_put_off``, for later. Return the other spaces, which
        are now empty, in ascending order.
        """
        cleared = sorted(spans)
        while spans:
            range_ = self._ranges.at(min(spans.values())[0])
            inside = {each: span for each, span in spans.items() if range_.has(span[0])}
            if self._client.is_away(range_):
                self._put_off.update(inside)
                cleared = [each for each in cleared if each not in inside]
                spans = {each: span for each, span in spans.items() if each not in inside}
                yield from self._rest(has_succeeded=True)
                continue
            parts = [(*within(range_, start, end), dead_us) for start, end, dead_us in inside.values()]
            item = Advance(self._clock.now_us(), parts)
            reply: ReadReply = yield from waiting(
                partial(self._ranges.ask, range_, item, limits.GATEWAY_READ_MS_MAX)
            )
            if reply.outcome == DONE:
                spans = _beyond(range_.end, spans)
            yield from self._rest(has_succeeded=reply.outcome == DONE)
        return cleared

    def _remove_traces(self, spaces: list[bytes]) -> SlicedWork[None]:
        """Remove what is left of tables and indexes whose rows are deleted: placement rules (shards), then state keys.

        The state keys go last. If this gateway dies in between, they tell a later one to finish the cleanup.
        A space that goes live loses its state key too. So that a change scan can tell the two apart, the key of a
        cleared one gets the other kind of tombstone (``change_pages.cleared_prefix``).
        """
        is_done = False
        while not is_done:
            if self.shards.has_any_in(spaces):
                is_removed: bool = yield from waiting(partial(self.shards.remove, spaces))
                yield from self._rest(has_succeeded=is_removed)
                continue
            at_us: int | None = yield from waiting(partial(self._commit_states, spaces, MOVED))
            is_done = at_us is not None
            if is_done:
                for space in spaces:
                    self.spaces.states.pop(space, None)
            yield from self._rest(has_succeeded=is_done)

    def _abandon_orphans(self) -> SlicedWork[None]:
        """Mark as ``ABANDONED`` some half-loaded tables and indexes whose transactions have ended uncommitted.

        The mark is committed to the store. A later round of the cleaner deletes their rows.
        """
        spaces = sorted(self.spaces.orphans[: limits.CLEARED_SPACES_MAX])
        at_us: int | None = yield from waiting(partial(self._commit_states, spaces, ABANDONED))
        if at_us is not None:
            del self.spaces.orphans[: len(spaces)]
            for space in spaces:
                self.spaces.note(space, ABANDONED, at_us)
        yield from self._rest(has_succeeded=at_us is not None)

    def _commit_states(
        self, spaces: list[bytes], state: bytes | None, done: Callable[[int | None], None]
    ) -> None:
        """Set the spaces' state keys to ``state``, which may be a deletion, in a transaction of the cleaner's own.

        Call ``done`` with the commit timestamp, or with None if the commit has failed.
        """
        keys = [state_key(space) for space in spaces]
        self._transactions.begin().commit(
            keys, [state] * len(keys), lambda status, at_us, cells: done(at_us if status == OK else None)
        )

    # Pauses

    def _rest(self, *, has_succeeded: bool) -> SlicedWork[None]:
        """Pause after a request: until the event loop's next pass, or after a failure until its timer fires."""
        if has_succeeded:
            self._scheduler.soon(self._wake)
        else:
            self._alarm.arm()
        yield self._sleep

    def _sleep(self, resume: Callable[[], None]) -> None:
        self._resume = resume

    def _wake(self) -> None:
        """Resume the cleaner's generator if it is asleep.

        New garbage starts the timer at any time, so this may also run while the cleaner awaits a reply. ``_resume`` is
        None then, and nothing happens.
        """
        resume, self._resume = self._resume, None
        if resume is not None and not self._ranges.is_closed:
            resume()

    # The choice of spaces

    def _choose(self) -> Spans:
        """Take the next abandoned or dropped tables and indexes whose rows no snapshot or backup needs any more.

        Return the key span of each, ascending. Spaces that were put off join them once their range has a majority
        again.
        """
        most = limits.CLEARED_SPACES_MAX
        abandoned = self.spaces.take_ended(ABANDONED, self._ago_us(limits.CLEANER_ABANDONED_MS * 1000), most)
        dead = self.spaces.take_ended(DEAD, self._needed_since_us(), most - len(abandoned))
        if dead and self._needs_space():
            self._forget_before(max(dead.values()))
        if not self._ranges.is_lowest:
            for each in dead:
                self.spaces.states.pop(each, None)
            dead = {}
        spans = {
            each: (position_of(each), position_of(end_of(each)), dead.get(each, 0))
            for each in {**abandoned, **dead}
        }
        for each, span in list(self._put_off.items()):
            if len(spans) < most and not self._client.is_away(self._ranges.at(span[0])):
                spans[each] = self._put_off.pop(each)
        return {each: spans[each] for each in sorted(spans)}

    def _needed_since_us(self) -> int:
        if not self._needs_space():
            return self._or_held(self._ago_us(self._retention_s() * MICROS))
        since_us = self._ago_us(limits.CLEANER_FULL_DISK_S * MICROS)
        # A clearing ends the timeline of a change log that hasn't passed the drop, and its standbys with it. That is
        # too much for a log that only waits for the next archiver. But a failed target must not keep the disk full.
        if scanned_us := self._store.logs.scanned_us:
            return min(since_us, max(scanned_us, self._ago_us(limits.CLEANER_FULL_DISK_LOG_S * MICROS)))
        return since_us

    def _ago_us(self, span_us: int) -> int:
        return self._store.view.timeline.timestamp_ago(self._wall_us(), span_us)

    def _or_held(self, at_us: int) -> int:
        """Return the earlier of ``at_us`` and the safe point, the oldest snapshot that a session may still use."""
        return min(at_us, self._store.held_since_us())

    def _retention_s(self) -> int:
        view = self._store.view
        return retention_s(view, view.schema.keyspaces[POSTGRES_KEYSPACE])

    def _needs_space(self) -> bool:
        """Whether to delete dropped tables early: a replica's disk is full, and no running backup needs their rows."""
        return self._store.view.backups.run is None and self._store.has_full_disk(POSTGRES_KEYSPACE)


def _beyond(border: bytes | None, spans: Spans) -> Spans:
    """Return what is left of the spans once a range that ends at ``border`` is cleared; None: it was the last."""
    return {
        each: (max(start, border), end, dead_us)
        for each, (start, end, dead_us) in spans.items()
        if border is not None and end > border
    }
