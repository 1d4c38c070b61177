"""Reads the part of the change log that continues a backup, and says what can still be restored if it is faulty."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress

from ourodb.backup.contents import moments
from ourodb.backup.log import forks, segments
from ourodb.backup.log.segments import Gap, Segment
from ourodb.backup.manifest import Backup
from ourodb.backup.targets.target import Target, TargetError
from ourodb.base import limits
from ourodb.base.timeline import Timeline, moment_text
from ourodb.errors import StoreDamaged


class Replay:
    """The segments after one backup, also beyond a promotion. Its methods raise TargetError if the target fails."""

    def __init__(self, target: Target, backup: Backup, timeline: str) -> None:
        """
        Args:
            timeline: the backup's; empty if it was taken without a change log.
        """
        self.timeline = timeline
        self._target = target
        self._backup = backup
        self._after_us = backup.cut.moment_us

    def chain(self, until_us: int | None) -> list[Segment]:
        """The segments that end by a timestamp; None: all. Raises StoreDamaged at a gap."""
        try:
            return self._segments(until_us)
        except Gap as gap:
            whole = self._segments(gap.after_us)
            clock = self.clock(whole)
            since, until = (moment_text(clock.time_of(at_us)) for at_us in (gap.after_us, gap.until_us))
            raise self._damage(
                f"the change log in {self._target.address} lacks the changes from {since} to {until}", whole
            ) from gap

    def up_to_gap(self) -> list[Segment]:
        """The segments up to the log's end, or to its first gap."""
        try:
            return self._segments(None)
        except Gap as gap:
            return self._segments(gap.after_us)

    def exactly_to(self, end_us: int) -> list[Segment]:
        """The segments up to the end that a restore has pinned. All replicas must get the same rows, so never fewer."""
        chain = self.chain(end_us)
        if not chain or chain[-1].at_us != end_us:
            raise TargetError(
                f"the change log in {self._target.address} has no segment that ends at"
                f" {moment_text(self.clock(chain).time_of(end_us))}; every node has to see the same files there"
            )
        return chain

    def clock(self, chain: Sequence[Segment]) -> Timeline:
        """The steps of the clocks, by the last of these segments that isn't damaged."""
        for segment in reversed(chain):
            with suppress(StoreDamaged):
                return segments.head_of(self._target, segment).clock_steps
        return moments.timeline_of(self._backup)

    def last_head(self, chain: Sequence[Segment]) -> segments.Head:
        """Raises StoreDamaged."""
        try:
            return segments.head_of(self._target, chain[-1])
        except StoreDamaged as error:
            raise self._damage(str(error), chain[:-1]) from error

    def read(
        self,
        chain: Sequence[Segment],
        take: Callable[[bytes], None],
        on_read: Callable[[Segment], None] = lambda segment: None,
    ) -> None:
        """Pass on all pages, in any order. Raises StoreDamaged for the first segment that is damaged.

        Args:
            take: several threads call it, since an hour has thousands of segments, and each costs round trips.
        """

        def read_one(segment: Segment) -> None:
            for page in segments.pages_of(self._target, segment):
                take(page)

        threads = 1 if self._target.folder is not None else limits.REPLAY_SEGMENTS_AT_A_TIME
        under_way: deque[Future[None]] = deque()
        with ThreadPoolExecutor(threads, "ouro-replay") as readers:
            for done in range(len(chain)):
                ahead = chain[done + len(under_way) : done + threads]
                under_way.extend(readers.submit(read_one, segment) for segment in ahead)
                try:
                    under_way.popleft().result()
                except StoreDamaged as error:
                    raise self._damage(str(error), chain[:done]) from error
                on_read(chain[done])

    def _segments(self, until_us: int | None) -> list[Segment]:
        return forks.chain(self._target, self.timeline, self._after_us, until_us) if self.timeline else []

    def _damage(self, fault: str, whole: Sequence[Segment]) -> StoreDamaged:
        """Return the error for a fault that follows some segments."""
        if not whole:
            return StoreDamaged(f"{fault}; --backup {self._backup.name} restores that backup without the log")
        last = moment_text(self.clock(whole).time_of(whole[-1].at_us))
        return StoreDamaged(f"{fault}; --at '{last}' restores all before that")
