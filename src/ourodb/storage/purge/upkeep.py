"""The store's background work: the purge of rows and Paxos states, probes for dead spans, the check of disk space.

All run in small slices on the node's loop. The purge checks its index once a minute. While it finds work, it does one
slice every few milliseconds, so that requests hardly notice.

A whole hour's entries fall due at once, and at that pace the purge would never finish the deletions of a busy hour. So
the longer an entry has been due, the more slices the purge does in one *turn*. At most a turn lasts as long as the loop
has done other things since the last one. Clients thus keep half of the loop, and the other half is enough: purging a
key costs less than inserting and deleting it did.

The index knows only the hour in which data dies. So that space comes back sooner, the purge also visits the partitions
of the current hour *early*, within a budget, since it may find nothing yet. On a full disk it visits them all, and runs
every few seconds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Set
from typing import Final, Protocol

import structlog

from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.base.ports import MICROS, MS_NS, Clock, DiskRoom, Scheduler, Store, Timer
from ourodb.errors import OuroError, Overloaded
from ourodb.storage.engine.families import DATA
from ourodb.storage.purge.expiry import FAR, HOUR_S
from ourodb.storage.purge.purge import purge, report_garbage
from ourodb.storage.read.row import Pause
from ourodb.storage.rows import Rows

log = structlog.get_logger()

PURGE_EVERY_MS: Final = 60_000
PURGE_SLICE_GAP_MS: Final = 5
PURGE_TURN_MS_MAX: Final = 20
PURGE_TURN_SLICES_MAX: Final = 128
PURGE_HURRY_HOURS: Final = 0.5
"""Turns have their full length once an entry has been due for so long."""
PURGE_RETRY_MS: Final = 1_000
"""After so long the purge begins anew, if it was behind when a busy store refused its writes."""
PURGE_HELD_MS: Final = 100
PURGE_FULL_EVERY_MS: Final = 6_000
DISK_EVERY_MS: Final = 2_000


class CheckedClock(Protocol):
    """A clock that knows whether it was compared with those of other nodes."""

    @property
    def is_checked(self) -> bool: ...

    def wall_us(self) -> int: ...


class Upkeep:
    """Runs the timers of the purge and of the disk check.

    Attributes:
        purge_slices: done since the start.
        is_purge_held: the purge does nothing, not even the next slice of a visit (``backup.taking.copies``).
    """

    def __init__(
        self,
        rows: Rows,
        store_bytes: Callable[[], int],
        check_disk: Callable[[], None],
        scheduler: Scheduler,
        clock: CheckedClock,
        sweep: Callable[[], Iterator[Pause]],
        stopwatch: Clock,
    ) -> None:
        """
        Args:
            store_bytes: returns the size of the stored rows.
            check_disk: looks at the free space and tells the store.
            sweep: purges Paxos states in slices, after each purge of rows.
            stopwatch: times the purge's turns.
        """
        self.purge_slices = 0
        self.is_purge_held = False
        self._rows = rows
        self._store_bytes = store_bytes
        self._slices_max = 0
        """No early visit begins once ``purge_slices`` has reached this."""
        self._idle_ms = 0
        self._check_disk = check_disk
        self._scheduler = scheduler
        self._clock = clock
        self._sweep = sweep
        self._stopwatch = stopwatch
        self._running: Iterator[Pause] | None = None
        self._due_s = FAR
        """Since when the entry is due that the purge is working on."""
        self._turn_ended_ns = 0
        self._timers: dict[str, Timer] = {}
        self._probes = Alarm(scheduler, PURGE_SLICE_GAP_MS, self._probe)

    def start(self) -> None:
        self._rows.dead_spans.wake = self._probes.arm
        if self._rows.dead_spans.has_work:
            self._probes.arm()
        self._watch_disk()
        self._tidy_dead_spans()
        self._timers["purge"] = self._scheduler.after(PURGE_EVERY_MS, self._begin_purge)

    def stop(self) -> None:
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        self._rows.dead_spans.wake = lambda: None
        self._probes.cancel()

    def _probe(self) -> None:
        try:
            self._rows.dead_spans.work()
        except (OuroError, ValueError) as error:
            log.warning("tombstones not probed", reason=str(error))
        if self._rows.dead_spans.has_work:
            self._probes.arm()

    def _tidy_dead_spans(self) -> None:
        self._rows.dead_spans.tidy()
        self._timers["spans"] = self._scheduler.after(limits.DEAD_SPANS_TIDY_MS, self._tidy_dead_spans)

    def _forget_dead_spans(self) -> None:
        for _, use in self._rows.registered():
            if use.dead_spans is not None and use.past is not None:
                needed_us = use.past.needed_since_us(self._clock.wall_us())
                use.dead_spans.forget_up_to(needed_us - limits.DEAD_SPANS_KEPT_S * MICROS)

    def _watch_disk(self) -> None:
        self._check_disk()
        self._idle_ms = self._idle_ms + DISK_EVERY_MS if self._running is None else 0
        if self._is_short_of_space() and self._idle_ms >= PURGE_FULL_EVERY_MS:
            self._timers["purge"].cancel()
            self._begin_purge()
        self._timers["disk"] = self._scheduler.after(DISK_EVERY_MS, self._watch_disk)

    def _is_short_of_space(self) -> bool:
        return DiskRoom.NONE < self._rows.store.space < DiskRoom.AMPLE

    def _may_go_ahead(self) -> bool:
        return self.purge_slices < self._slices_max or self._is_short_of_space()

    def _begin_purge(self) -> None:
        self._idle_ms = 0
        if not self._clock.is_checked:
            # An unchecked clock may be days ahead, and a purge can't be undone.
            self._timers["purge"] = self._scheduler.after(PURGE_EVERY_MS, self._begin_purge)
            return
        # A long visit is paid off in the next minutes, within an hour at most.
        budget = limits.PURGE_EARLY_SLICES
        owed = min(max(self.purge_slices - self._slices_max, 0), budget * HOUR_S * 1000 // PURGE_EVERY_MS)
        self._slices_max = self.purge_slices - owed + budget
        now_s = self._clock.wall_us() // MICROS
        is_early = self._is_short_of_space() or self._store_bytes() >= limits.PURGE_EARLY_STORE_BYTES_MIN
        due_by_s = now_s + HOUR_S if is_early else 0
        self._running = self._purging(now_s, due_by_s)
        self._purge_on()

    def _purging(self, now_s: int, due_by_s: int) -> Iterator[Pause]:
        slices = purge(
            self._rows, now_s, due_by_s=due_by_s, may_go_ahead=self._may_go_ahead, note_due=self._note_due
        )
        for pause in slices:
            self.purge_slices += 1
            yield pause
        self._due_s = FAR
        report_garbage(self._rows)
        yield from self._sweep()

    def _note_due(self, due_s: int) -> None:
        self._due_s = due_s

    def _hurry(self) -> float:
        """How far the purge is behind: from 0, not at all, to 1."""
        late_s = self._clock.wall_us() // MICROS - self._due_s
        return min(max(late_s / (PURGE_HURRY_HOURS * HOUR_S), 0.0), 1.0)

    def _take_turn(self, running: Iterator[Pause]) -> bool:
        """Do one slice, or more if the purge is behind; return whether any are left."""
        began_ns = self._stopwatch.monotonic_ns()
        turn_ns_max = min(began_ns - self._turn_ended_ns, PURGE_TURN_MS_MAX * MS_NS)
        slices = 0
        while next(running, None) is not None:
            slices += 1
            hurry, self._turn_ended_ns = self._hurry(), self._stopwatch.monotonic_ns()
            if (
                slices >= hurry * PURGE_TURN_SLICES_MAX
                or self._turn_ended_ns - began_ns >= hurry * turn_ns_max
            ):
                return True
        return False

    def _purge_on(self) -> None:
        assert self._running is not None
        if self.is_purge_held:
            self._timers["purge"] = self._scheduler.after(PURGE_HELD_MS, self._purge_on)
            return
        rest_ms = PURGE_EVERY_MS
        try:
            more = self._take_turn(self._running)
        except (OuroError, ValueError, IndexError) as error:
            # The latter come of keys that can't be read, and may be readable the next time.
            log.error("purge stopped", reason=str(error))
            more = False
            if isinstance(error, Overloaded) and self._hurry() > 0:
                rest_ms = min(rest_ms, PURGE_RETRY_MS)
        if more:
            self._timers["purge"] = self._scheduler.after(PURGE_SLICE_GAP_MS, self._purge_on)
        else:
            self._running, self._due_s = None, FAR
            report_garbage(self._rows)
            if self._rows.dead_spans.spans:
                self._forget_dead_spans()
            self._timers["purge"] = self._scheduler.after(rest_ms, self._begin_purge)


def drop_leftovers(store: Store, rows: Rows, known: Set[int], next_incarnation: int) -> None:
    """Delete the rows of all tables that aren't known: a crash between a DROP and their deletion leaves them behind.

    Args:
        next_incarnation: tables from this one on are kept: this node just doesn't know them yet.
    """
    start = b""
    end = next_incarnation.to_bytes(4, "big")
    while (first := next(store.scan(DATA, start, end), None)) is not None:
        incarnation = int.from_bytes(first[0][:4], "big")
        if incarnation not in known:
            rows.drop(incarnation)
        start = (incarnation + 1).to_bytes(4, "big")
