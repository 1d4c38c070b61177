"""Looks for segments that have vanished from a target since the archiver last listed them.

A restore needs every segment after the newest backup, and a lifecycle rule or a tidy operator may delete some. A day
has too many to list them each minute. So each step lists the next stretch, and after the last one the search begins
again at that backup.
"""

from __future__ import annotations

from contextlib import suppress

from ourodb.backup.log import segments
from ourodb.backup.log.bases import timeline_after
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.errors import OuroError


class GapSearch:
    """The search in one timeline, whose first segment begins after ``since_us``.

    Attributes:
        gap_us: the end of the last gap that it has found; 0: none.
    """

    def __init__(self, target: Target, timeline: str, since_us: int) -> None:
        self.gap_us = 0
        self._target = target
        self._timeline = timeline
        self._since_us = since_us
        self._names: list[str] = []
        self._base_us = 0
        """The moment of the timeline's newest backup among these names; 0: there is none."""
        self._next_us = 0

    def step(self, checked_us: int) -> None:
        """Search the next stretch of the segments up to a timestamp."""
        # The archiver reports a target that fails.
        with suppress(OuroError):
            if (names := self._target.names()) != self._names:
                self._base_us, self._names = self._newest_moment(names), names
            # Only a later backup mends a gap.
            if self._base_us and self.gap_us <= self._base_us < checked_us:
                self._search(checked_us)

    def _search(self, checked_us: int) -> None:
        after_us = self._next_us if self._base_us < self._next_us < checked_us else self._base_us
        until_us = min(after_us + limits.LOG_GAP_SEARCH_SECONDS * MICROS, checked_us)
        try:
            segments.chain(self._target, self._timeline, after_us, until_us)
        except segments.Gap as gap:
            self.gap_us = gap.until_us
        self._next_us = until_us if until_us < checked_us else 0

    def _newest_moment(self, names: list[str]) -> int:
        for backup in self._target.each_backup(reversed(names)):
            if timeline_after(backup) == self._timeline:
                return backup.cut.moment_us
            if backup.cut.moment_us < self._since_us:
                break
        return 0
