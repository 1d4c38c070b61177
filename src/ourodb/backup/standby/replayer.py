"""``ouro standby-replayer``: the job that replays the primary's change log into a standby cluster.

It writes an *interval*, one or more segments, and the new position as one ordinary transaction at the standby's own
timestamp. So each snapshot of the standby is a state that the primary had, and reads, caches and splits need no code of
their own. The transaction locks the position first, and commits only if that is still where the interval begins.

After any failure it connects anew, and tries the next segment alone. It never passes one that it can't replay.
See "The replayer" in docs/internals/standby.md.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from ourodb.backup.log import forks
from ourodb.backup.log.forks import RESTORE_AGAIN
from ourodb.backup.log.segments import LATEST_US, Gap, Head, Segment, last_until
from ourodb.backup.standby import conflicts, tail, transaction
from ourodb.backup.standby.fates import Fates
from ourodb.backup.standby.interval import Interval
from ourodb.backup.standby.position import Position, decode, encode, key_of
from ourodb.backup.targets.encryption import Identities
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.base.timeline import moment_text
from ourodb.client.key_client import KeyClient
from ourodb.cluster.metadata.standby_state import Standby
from ourodb.errors import OuroError, StoreError
from ourodb.replication.kv.messages.change_pages import changes_in
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import ENTRIES, HEAD_KEY, LEVEL


class Request(msgspec.Struct, frozen=True):
    """What the job is to do.

    Attributes:
        scratch: a folder on the node's disk, in which it sorts large intervals. It makes and deletes that itself.
    """

    standby: Standby
    scratch: str


class Progress(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line of the job's output.

    Attributes:
        timeline, at_us, time_us, seen_us: those of the ``Position``; empty and 0 until the job has read it.
        error: why the last attempt has failed. The job tries again, whatever the error.
    """

    timeline: str = ""
    at_us: int = 0
    time_us: int = 0
    seen_us: int = 0
    error: str = ""


class Overtaken(OuroError):
    """The stored position isn't the one from which this replayer has read on."""


class Replayer:
    """Replays the change log. All methods but ``run`` raise OuroError and OSError, and may then be called again.

    Args:
        connect: opens a connection with ``protocol.REPLAYER``.
        postgres_format: the newest format of PostgreSQL's data that this release reads.
    """

    def __init__(
        self,
        request: Request,
        connect: Callable[[], KeyClient],
        report: Callable[[Progress], None],
        postgres_format: int,
        identities: Identities | None = None,
    ) -> None:
        self._standby = standby = request.standby
        self._scratch = Path(request.scratch)
        self._connect = connect
        self._report = report
        self._postgres_format = postgres_format
        self._target = Target(standby.target, identities)
        self._key = key_of(standby.id)
        at_us = standby.after_us
        self._first = Position(standby.timeline, at_us, at_us, at_us, mode_epoch=standby.mode_epoch)
        self._position = self._first
        """As this replayer last read or wrote it."""
        self._is_known = False
        self._store: KeyClient | None = None
        self._segments_max = limits.REPLAY_MERGED_SEGMENTS_MAX
        self._seen_s = time.monotonic()
        """When a listing last showed nothing beyond the position. A query may delay replay for a time from then on."""
        self._seen_us = 0
        self._is_committing = self._is_stopped = False

    def run(self) -> None:
        """Replay until ``stop``."""
        pause_s = 0.0
        while True:
            try:
                for _ in self._following():
                    pause_s = 0.0
            except (OuroError, OSError) as error:
                self._report_progress(str(error) or repr(error))
                # Monitors take a standby that has replayed all that it has seen for one without lag.
                with suppress(OuroError, OSError), self._connected() as store:
                    self._commit_seen(store)
                pause_s = min(2 * pause_s or limits.REPLAY_POLL_SECONDS_MIN, limits.LOG_RETRY_SECONDS_MAX)
                time.sleep(pause_s)

    def stop(self) -> None:
        """Raise SystemExit, at once or after the commit in flight. A client that left during DDL would end its seat."""
        self._is_stopped = True
        if not self._is_committing:
            raise SystemExit

    def position(self) -> Position:
        with self._connected():
            return self._position

    def follow_forks(self) -> None:
        """Replay all that the target has now, through its forks. It stops where a promotion is under way."""
        self._replay_all(self._routed)

    def catch_up(self, until_us: int | None = None) -> Position:
        """Replay all of the position's timeline that ends by ``until_us``, whatever the claims say, and ``finish``."""
        self._replay_all(lambda is_thorough: _until(self._listed(is_thorough, until_us), until_us))
        return self.finish()

    def finish(self) -> Position:
        """Prepare for a promotion, without the target. The last commit is later than all that the primary is known to
        have given out, even if this cluster's clocks are behind.
        """
        with self._connected() as store:
            transaction.resolve_sequences(store)
            self._lock_position(store)
            position = replace(self._position, seen_us=max(self._position.seen_us, self._seen_us))
            self._commit(store, position, after_us=position.seen_us)
            return self._position

    # Finding segments

    def _following(self) -> Iterator[None]:
        """Replay without end, and yield whenever there has been progress."""
        found_s = checked_s = time.monotonic()
        pause_s, is_thorough = 0.0, True
        while True:
            began_s = time.monotonic()
            if self._step(self._routed, is_thorough):
                yield
                found_s, pause_s, is_thorough = time.monotonic(), 0.0, False
                # The next poll comes a little before the next segment is due, so polls don't stay late for good.
                if self._position.at_us >= self._seen_us:
                    due_s = began_s + limits.LOG_SEGMENT_SECONDS - limits.REPLAY_POLL_SECONDS_MIN
                    time.sleep(max(due_s - found_s, 0))
                continue
            if (is_thorough and not pause_s) or began_s - max(
                found_s, checked_s
            ) >= limits.LOG_RETRY_SECONDS_MAX:
                forks.check_goes_on(self._target, self._position.timeline, self._position.at_us)
                checked_s = began_s
                self._report_progress()
            pause_s = min(2 * pause_s or limits.REPLAY_POLL_SECONDS_MIN, limits.REPLAY_POLL_SECONDS_MAX)
            time.sleep(pause_s)
            is_thorough = began_s - found_s >= limits.REPLAY_LATE_SECONDS

    def _replay_all(self, find: Callable[[bool], Sequence[Segment]]) -> None:
        """Replay until a search has come to the log's end. A live primary would otherwise keep a far standby busy."""
        timeline, end_us = "", 0
        while True:
            if self.position().timeline != timeline:
                timeline = self._position.timeline
                end_us = self._newest_us()
            has_replayed = self._step(find, True)
            if self._position.timeline == timeline and (not has_replayed or self._position.at_us >= end_us):
                # A fork may be right at this end.
                find(True)
                if self._position.timeline == timeline:
                    return

    def _step(self, find: Callable[[bool], Sequence[Segment]], is_thorough: bool) -> bool:
        """Replay one interval. False: there is none."""
        with self._connected() as store:
            listed_s = time.monotonic()
            found = find(is_thorough)
            if found:
                self._replay(store, tail.merged(found, self._segments_max))
                self._segments_max = min(2 * self._segments_max, limits.REPLAY_MERGED_SEGMENTS_MAX)
            if self._position.at_us >= self._seen_us:
                self._seen_s = listed_s
            return bool(found)

    def _routed(self, is_thorough: bool) -> Sequence[Segment]:
        """The next segments. The route is asked after the listing, so that no standby passes a fork by a race."""
        position, gap = self._position, None
        try:
            found = self._listed(is_thorough)
        except Gap as error:
            found, gap = [], error
        if not found and not is_thorough:
            return []
        route = forks.route(self._target, position.timeline, position.at_us)
        if route.timeline != position.timeline:
            self._cross_fork(route.timeline, route.after_us)
            return self._routed(True)
        if gap is not None and route.until_us != position.at_us:
            raise StoreError(f"{gap}; if they can't be put back, {RESTORE_AGAIN}") from gap
        return _until(found, route.until_us)

    def _listed(self, is_thorough: bool, until_us: int | None = None) -> list[Segment]:
        timeline, at_us = self._position.timeline, self._position.at_us
        if until_us is not None and at_us >= until_us:
            return []
        try:
            found = tail.due(self._target, timeline, at_us)
            if not found and is_thorough:
                found = tail.search(self._target, timeline, at_us)
        except Gap:
            self._seen_us = self._newest_us()
            raise
        if found and found[-1].at_us > self._seen_us:
            # A listing has one minute. If the replayer is behind, the log may go on for long after that.
            is_behind = is_thorough or found[-1].at_us - at_us > limits.REPLAY_LATE_SECONDS * MICROS
            self._seen_us = max(found[-1].at_us, self._newest_us() if is_behind else 0)
        return found

    def _newest_us(self) -> int:
        newest = last_until(self._target, self._position.timeline, LATEST_US)
        return 0 if newest is None else newest.at_us

    def _cross_fork(self, timeline: str, at_us: int) -> None:
        """The promoted cluster has had this standby's state at ``at_us``, which is a timestamp of its own clock."""
        with self._connected() as store:
            self._lock_position(store)
            self._seen_us = 0
            self._commit(
                store, replace(self._position, timeline=timeline, at_us=at_us, seen_us=at_us, mode_epoch=None)
            )

    # Replaying an interval

    def _replay(self, store: KeyClient, chain: Sequence[Segment]) -> None:
        if sum(segment.size for segment in chain) > limits.REPLAY_FETCHED_BYTES_MAX:
            self._commit_seen(store)
        with closing(Interval(self._scratch, self._position.at_us)) as interval:
            position, level = self._position, store.ask(LEVEL).moment
            for head, pages in tail.read(self._target, chain):
                position = self._after(position, head, level)
                for page in pages:
                    interval.add(changes_in(page))
            locks = conflicts.Locks()
            for _, key, value in interval.scan(ENTRIES, end_of(ENTRIES)):
                locks.add(key, value or b"")
            if len(chain) == 1 or not locks.is_full:
                self._write(store, interval, locks, position)
                return
        self._segments_max = len(chain) // 2
        self._replay(store, chain[: self._segments_max])

    def _after(self, position: Position, head: Head, level: int) -> Position:
        """The position after a segment with this head. Raises StoreError if the standby can't replay that."""
        since = moment_text(position.time_us)
        if not head.all_serve or position.mode_epoch not in (None, head.mode_epoch):
            raise StoreError(
                f"the primary has run with one server after {since}, and its change log lacks the DDL of that time;"
                f" upgrade the primary, and after its next backup {RESTORE_AGAIN}"
            )
        if head.feature_level > level or head.postgres_format > self._postgres_format:
            raise StoreError(
                f"the primary was upgraded after {since}; upgrade all nodes of this standby cluster, and replay goes on"
            )
        time_us, seat = head.clock_steps.time_of(head.at_us), max(position.seat, head.seat)
        return Position(
            head.timeline, head.at_us, time_us, max(self._seen_us, head.at_us), seat, head.mode_epoch
        )

    def _write(
        self, store: KeyClient, interval: Interval, locks: conflicts.Locks, position: Position
    ) -> None:
        head = [(key, value) for _, key, value in interval.scan(HEAD_KEY, HEAD_KEY + b"\0")]
        if head or transaction.is_large(interval.weight):
            self._commit_seen(store)
        self._lock_position(store)
        if head:
            store.lock(HEAD_KEY)
        fates = Fates(interval, store)
        flushed = transaction.flush(store, fates.writes(), interval.weight)
        is_urgent = self._standby.promotion is not None
        with ExitStack() as last, conflicts.resolving(store, locks, self._seen_s, is_urgent):
            # The wait for the locks may be stopped. From here on, they must last until all servers have the DDL.
            last.enter_context(self._without_stop())
            self._commit(store, position, [*head, *flushed.left], fates.named)
        if flushed.has_sequences:
            transaction.resolve_sequences(store)

    @contextmanager
    def _without_stop(self) -> Iterator[None]:
        self._is_committing = True
        try:
            yield
        finally:
            self._is_committing = False
            if self._is_stopped:
                raise SystemExit

    # The position

    @contextmanager
    def _connected(self) -> Iterator[KeyClient]:
        """The connection. A failure closes it, which rolls its transaction back. The next one reads the position."""
        try:
            if (store := self._store) is None:
                store = self._store = self._connect()
                self._read_position(store)
            yield store
        except BaseException:
            if self._store is not None:
                self._store.close()
            self._store, self._segments_max = None, 1
            raise

    def _read_position(self, store: KeyClient) -> None:
        """The lock waits for a predecessor's commit that is still in flight."""
        stored = store.lock(self._key)
        self._position, self._is_known = decode(stored) if stored else self._first, True
        store.commit({} if stored else {self._key: encode(self._first)})

    def _lock_position(self, store: KeyClient) -> None:
        stored, known = decode(store.lock(self._key) or encode(self._first)), self._position
        if (stored.timeline, stored.at_us) != (known.timeline, known.at_us):
            raise Overtaken("another replayer has gone on meanwhile")

    def _commit_seen(self, store: KeyClient) -> None:
        """Store how far the log goes, ahead of work that may take long."""
        if self._seen_us > self._position.seen_us:
            self._lock_position(store)
            position = replace(self._position, seen_us=self._seen_us)
            store.commit({self._key: encode(position)})
            self._position = position

    def _commit(
        self,
        store: KeyClient,
        position: Position,
        writes: Sequence[transaction.Write] = (),
        spaces: dict[bytes, bytes | None] | None = None,
        after_us: int = 0,
    ) -> None:
        at_us = transaction.commit(store, [*writes, (self._key, encode(position))], spaces or {}, after_us)
        self._position = replace(position, committed_us=at_us)
        self._report_progress()

    def _report_progress(self, error: str = "") -> None:
        position = self._position
        seen_us = max(position.seen_us, self._seen_us)
        known = Progress(position.timeline, position.at_us, position.time_us, seen_us)
        self._report(replace(known if self._is_known else Progress(), error=error))


def _until(found: Sequence[Segment], until_us: int | None) -> Sequence[Segment]:
    return found if until_us is None else [segment for segment in found if segment.at_us <= until_us]
