"""``ouro backup-archiver``: the job that writes the segments of one timeline.

It takes a timestamp, and streams the changes up to it from the gateway into the target. Nothing waits for it, so a
target that fails only makes the next segment longer. If the history that this segment needs is gone by then, the job
ends and says why, and its node ends the timeline (``supervisor``).

Only the target knows what it has. So the archiver reads its position from there, at its start and after each failure.
Once a minute it checks that its segments are still there. If some are missing, as on a share that wasn't mounted for a
while, that is a failure, and it scans their changes again.

Every few seconds it also looks for the claim of a standby that is being promoted. It then ends, and its node fences the
cluster. The archiver of the next seat writes one last segment, which has all commits, and marks the timeline's end.

A check takes dozens of requests, and so seconds at a distant target. A cluster that is lost meanwhile would lose the
commits of those seconds, so checks run on a thread. The looks have a thread of their own: one segment may take minutes,
and a standby that got no answer for so long would take this cluster for lost.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, suppress
from functools import partial
from threading import Event, Thread
from typing import Final, NamedTuple, Protocol
from uuid import UUID

import msgspec

from ourodb.backup.log import segments
from ourodb.backup.log.gap_search import GapSearch
from ourodb.backup.log.segments import Gap, Head, Segment
from ourodb.backup.targets import claims, ownership, publication
from ourodb.backup.targets.encryption import Encryptor
from ourodb.backup.targets.ownership import Lineage
from ourodb.backup.targets.target import NOT_MOUNTED, PROBES, Target, TargetError
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.base.threads import in_thread
from ourodb.base.timeline import NO_STEPS, Timeline, moment_text
from ourodb.errors import OuroError

PROBE: Final = bytes(64 << 10)
"""A full disk still takes an empty file."""


class Request(msgspec.Struct, frozen=True):
    """What the job is to do.

    Attributes:
        since_us, checked_us: the ``since_us`` and ``archived_us`` of the metadata log's ``ChangeLog``.
        continues: the schedule has succeeded before, so the target must have backups.
        clock_steps, mode_epoch: for the segments' heads.
        is_fenced: no client can commit any more.
    """

    target: str
    cluster_id: UUID
    timeline: str
    since_us: int
    checked_us: int = 0
    recipients: tuple[str, ...] = ()
    continues: bool = False
    clock_steps: Timeline = NO_STEPS
    mode_epoch: int = 0
    is_fenced: bool = False


class Progress(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line of the job's output.

    Attributes:
        archived_us: the end of the last segment; 0: it knows of none.
        checked_us: it has found the segments up to here in a listing of the target; 0: none.
        gap_us: the end of the last gap that it has found before that; 0: none.
        error: why the last attempt has failed.
        ended: why the timeline can't go on; only in the last line.
        is_claimed: a standby has claimed the target.
        is_complete: the timeline has its end mark; only in the last line.
    """

    archived_us: int = 0
    checked_us: int = 0
    error: str = ""
    ended: str = ""
    is_claimed: bool = False
    is_complete: bool = False
    gap_us: int = 0


class SegmentEnd(NamedTuple):
    """A timestamp that no later commit can precede, and those fields of a ``Head`` that the gateway knows."""

    at_us: int
    feature_level: int
    postgres_format: int
    seat: int


class TimelineBroken(OuroError):
    """No segment can continue the timeline."""


class Claimed(OuroError):
    """A standby is taking this cluster's place."""


class Source(Protocol):
    """A connection to the gateway. Its methods raise OuroError and OSError."""

    def segment_end(self) -> SegmentEnd: ...

    def changes(self, after_us: int, at_us: int) -> Iterator[bytes]:
        """Raises TimelineBroken if the history is gone."""
        ...

    def close(self) -> None: ...


class Archiver:
    """Writes one timeline's segments.

    Args:
        lineage: asks for the cluster's lineage; None if the cluster can't tell it now.
    """

    def __init__(
        self,
        request: Request,
        connect: Callable[[], Source],
        lineage: Callable[[], Lineage | None],
        report: Callable[[Progress], None],
    ) -> None:
        self._request = request
        self._connect = connect
        self._lineage = lineage
        self._report = report
        self._target = Target(request.target)
        self._encryptor = Encryptor(request.recipients, request.cluster_id) if request.recipients else None
        self._gaps = GapSearch(self._target, request.timeline, request.since_us)
        self._searching = Thread()
        self._has_backups = request.continues
        self._checked_us = self._position_us = request.checked_us
        self._first_us = 0
        """The end of the first segment that this process has tried to write."""
        self._own_ends_us: list[int] = []
        """Those of all that it has tried since ``_checked_us``."""
        self._last_path = ""
        """Of the segment that ends at the position; empty if that isn't known."""
        self._checked_s = 0.0
        """When it last began a check."""
        self._checking: Future[int] | None = None
        """The check that is under way. It gives the position that it has confirmed."""
        self._is_claimed = False

    def run(self) -> None:
        """Archive until the timeline is broken, claimed or complete."""
        has_ended = Event()
        if not self._request.is_fenced:
            Thread(target=self._look_for_claims, args=(has_ended,), daemon=True).start()
        try:
            self._archive()
        finally:
            has_ended.set()
        if self._is_claimed:
            self._report(Progress(is_claimed=True))

    def _archive(self) -> None:
        pause_s = 0.0
        while not self._is_claimed:
            try:
                if self._request.is_fenced:
                    self._complete()
                    return
                self.check_target()
                if pause_s:
                    self._probe()
                else:
                    self._search_for_gaps()
                with closing(self._connect()) as source:
                    while not self._is_claimed:
                        began_s = time.monotonic()
                        self.write_segment(source)
                        self._check_in_background()
                        pause_s = 0.0
                        time.sleep(max(began_s + limits.LOG_SEGMENT_SECONDS - time.monotonic(), 0))
            except Claimed:
                self._answer_claim()
            except TimelineBroken as error:
                self._report_progress(ended=str(error))
                return
            except (OuroError, OSError) as error:
                self._report_progress(error=str(error) or repr(error))
                pause_s = min(2 * pause_s or limits.LOG_SEGMENT_SECONDS, limits.LOG_RETRY_SECONDS_MAX)
                time.sleep(pause_s)

    def _look_for_claims(self, has_ended: Event) -> None:
        # A look that fails is just repeated. The checks look too, and report their errors.
        while not has_ended.wait(limits.LOG_CLAIM_LOOK_SECONDS):
            try:
                self._check_unclaimed()
            except Claimed:
                self._answer_claim()
                # The node fences the cluster at once, although a segment may be under way.
                self._report_progress()
                return
            except OuroError, OSError:
                continue

    def _answer_claim(self) -> None:
        # This only makes the standby wait longer. The fence mustn't depend on it.
        with suppress(TargetError):
            claims.put_ending(self._target, self._request.timeline)
        self._is_claimed = True

    def _complete(self) -> None:
        """Write a fenced cluster's last segment, and the end mark. The gateway's moments follow all earlier seats'."""
        target, timeline = self._target, self._request.timeline
        if claims.end_of(target, timeline) is None:
            self.check_target()
            with closing(self._connect()) as source:
                if not self.write_segment(source):
                    raise OuroError("the last segment waits for a new timestamp; the disk may be full")
            claims.put_end(target, timeline, self._position_us)
        self._report(Progress(is_complete=True))

    def write_segment(self, source: Source) -> bool:
        """Write the changes since the position, unless time stands still. ``check_target`` must have found that."""
        end, request = source.segment_end(), self._request
        # The oracle repeats its last timestamp on a full disk, and may be behind the node that began the timeline.
        if end.at_us <= self._position_us:
            return False
        head = Head(
            request.timeline,
            self._position_us,
            end.at_us,
            feature_level=end.feature_level,
            all_serve=True,
            postgres_format=end.postgres_format,
            seat=end.seat,
            clock_steps=request.clock_steps,
            mode_epoch=request.mode_epoch,
        )
        self._first_us = self._first_us or end.at_us
        self._own_ends_us.append(end.at_us)
        path = segments.write(
            self._target, self._encryptor, head, _bounded(source.changes(head.after_us, head.at_us))
        )
        self._check_last_is_there()
        self._position_us, self._last_path = end.at_us, path
        self._report_progress()
        return True

    def _check_last_is_there(self) -> None:
        """A folder whose share is unmounted still takes files. Until the next check, the log would look whole."""
        if (folder := self._target.folder) is None:
            return
        if self._last_path and not (folder / self._last_path).exists():
            raise TargetError(f"{self._target.address} lacks the last segment. {NOT_MOUNTED}")
        # The job begins before the first backup, by which ``check_target`` tells the share from its mount point.
        self._has_backups = self._has_backups or bool(self._target.names())

    def check_target(self) -> None:
        """Check that the target is this cluster's, and take the position from the segments that it has."""
        # A check from before a failure may confirm segments that are gone by now.
        self._checked_s, self._checking = time.monotonic(), None
        self._check_owner()
        self._position_us, last = self._end_in_target()
        self._last_path = last.path if last else ""
        self._note_checked(self._position_us)

    def _check_in_background(self) -> None:
        """Take the outcome of the last check, or raise its error. Begin the next one if it is due."""
        if self._checking is not None and self._checking.done():
            self._note_checked(self._checking.result())
            self._search_for_gaps()
            self._checking = None
        now_s = time.monotonic()
        age_s = now_s - self._checked_s
        if self._checking is None and age_s >= limits.LOG_CHECK_SECONDS:
            self._checked_s, self._checking = now_s, in_thread(partial(self._confirm, self._position_us))
        elif age_s >= limits.LOG_CHECK_WAIT_SECONDS_MAX:
            # No later check would begin, and the log would look whole whatever happened to it.
            raise TargetError(f"{self._target.address} hasn't answered a check for {age_s:.0f} s")

    def _confirm(self, position_us: int) -> int:
        """Return a position, if the target is still this cluster's and has all segments up to it."""
        self._check_owner()
        end_us, _ = self._end_in_target()
        if end_us < position_us:
            raise TargetError(
                f"{self._target.address} lacks segments that were written after {moment_text(end_us)}. {NOT_MOUNTED}"
            )
        return position_us

    def _end_in_target(self) -> tuple[int, Segment | None]:
        """How far the segments reach without a gap since the last check, and the one that ends there, if known."""
        target, request, checked_us = self._target, self._request, self._checked_us
        last = segments.last_until(target, request.timeline, checked_us)
        start_us = request.since_us if last is None else last.at_us
        try:
            chain = segments.chain(target, request.timeline, start_us)
            end_us = chain[-1].at_us if chain else start_us
        except Gap as gap:
            chain, end_us = [], gap.after_us
        # A cluster on copied data folders has this timeline too, until one of the two has taken a backup.
        alone_since_us = self._first_us + limits.LOG_OVERLAP_SECONDS_MAX * MICROS
        if self._first_us and any(
            one.after_us > alone_since_us and one.at_us > checked_us and one.at_us not in self._own_ends_us
            for one in chain
        ):
            raise TimelineBroken(f"a copy of this cluster has written segments to {target.address}, too")
        return end_us, next((one for one in (last, *chain) if one and one.at_us == end_us), None)

    def _note_checked(self, position_us: int) -> None:
        self._checked_us = position_us
        self._own_ends_us = [one for one in self._own_ends_us if one > position_us]

    def _check_unclaimed(self) -> None:
        request = self._request
        if claims.fences(claims.claims_in(self._target), request.cluster_id, request.timeline):
            raise Claimed

    def _check_owner(self) -> None:
        # The first backup may appear after this listing, and be noted by the other thread.
        target, had_backups = self._target, self._has_backups
        if target.names():
            self._has_backups = True
        elif had_backups:
            raise TargetError(
                f"{target.address} lacks all earlier backups. {NOT_MOUNTED}. If the backups were deleted on purpose,"
                " set the schedule again"
            )
        if self._request.is_fenced:
            return
        self._check_unclaimed()
        publication.check_owner(target, self._request.cluster_id)
        publication.check_kind(target, encrypts=self._encryptor is not None)
        owner, lineage = ownership.owner_of(target), self._lineage()
        if lineage is not None:
            ownership.check_continues(target, owner, lineage)

    def _search_for_gaps(self) -> None:
        """Take the search's next step on a thread, so that its listings delay no segment."""
        if not self._searching.is_alive():
            self._searching = Thread(target=self._gaps.step, args=(self._checked_us,), daemon=True)
            self._searching.start()

    def _probe(self) -> None:
        """Find out whether the target takes files again. The scan after an outage may have to read all rows."""
        self._target.put(path := f"{PROBES}/{self._request.timeline}", PROBE)
        self._target.delete(path)

    def _report_progress(self, error: str = "", ended: str = "") -> None:
        positions = (
            one if one > self._request.since_us else 0 for one in (self._position_us, self._checked_us)
        )
        line = Progress(
            next(positions), next(positions), error, ended, self._is_claimed, gap_us=self._gaps.gap_us
        )
        self._report(line)


def _bounded(pages: Iterator[bytes]) -> Iterator[bytes]:
    size = 0
    for page in pages:
        size += len(page)
        if size > limits.LOG_SEGMENT_BYTES_MAX:
            raise TimelineBroken(f"one segment would have more than {limits.LOG_SEGMENT_BYTES_MAX >> 30} GiB")
        yield page


def history_gone(after_us: int) -> TimelineBroken:
    """The error of a ``Source`` that can't tell the changes after a timestamp."""
    return TimelineBroken(f"the nodes no longer know all changes since {moment_text(after_us)}")
