"""What goes wrong with PostgreSQL's transactions at one node, counted by cause and logged.

The causes are the labels of metrics, and leaders send some to gateways. So they keep their spelling.
docs/operations/troubleshooting.md explains them.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final

import structlog

from ourodb.base import limits

log = structlog.get_logger()

# Why a lock is lost
LEADER_CHANGED: Final = "leader_changed"
NO_HEARTBEAT: Final = "no_heartbeat"
TAKEN_FOR_DEAD: Final = "taken_for_dead"
LOST_EARLIER: Final = "lost_earlier"

# Why a request has had no result
NO_MAJORITY: Final = "no_majority"
NO_LEADER: Final = "no_leader"
NO_ANSWER: Final = "no_answer"
REFUSED: Final = "refused"

# Other failures of a client's request
CANCELLED: Final = "cancelled"
CHECK_STALLED: Final = "check_stalled"
DEADLOCK: Final = "deadlock"
DISK_FULL: Final = "disk_full"
EARLIER_COMMIT: Final = "earlier_commit"
KEY_HELD: Final = "key_held"
NO_HISTORY: Final = "no_history"
READ_CONFLICT: Final = "read_conflict"
SERVER_ENDED: Final = "server_ended"
STALE_SNAPSHOT: Final = "stale_snapshot"
TOO_LARGE: Final = "too_large"
UNKNOWN_OUTCOME: Final = "unknown_outcome"
OTHER: Final = "other"

# Why a leader keeps its range after all
RANGE_BUSY: Final = "range_busy"
SUCCESSOR_LAGS: Final = "successor_lags"
ENTRIES_PENDING: Final = "entries_pending"
NOT_ELECTED: Final = "not_elected"

_OF_FAILURES: Final = (
    *(LEADER_CHANGED, NO_HEARTBEAT, TAKEN_FOR_DEAD, LOST_EARLIER, NO_MAJORITY, NO_LEADER, NO_ANSWER, REFUSED),
    *(CANCELLED, DEADLOCK, DISK_FULL, EARLIER_COMMIT, KEY_HELD, NO_HISTORY, READ_CONFLICT, SERVER_ENDED),
    *(CHECK_STALLED, STALE_SNAPSHOT, TOO_LARGE, UNKNOWN_OUTCOME, OTHER),
)
_OF_APPLICATIONS: Final = (CANCELLED, DEADLOCK, READ_CONFLICT, STALE_SNAPSHOT)


class CountedEvent:
    """One event of the log. Thousands of transactions may fail at once, so each cause is logged only now and then.

    Attributes:
        counts: how often each cause has occurred. The known ones begin at 0, or Prometheus would miss their first rise.
    """

    def __init__(self, event: str, causes: Iterable[str], usual: Container[str] = ()) -> None:
        """
        Args:
            usual: the causes that a healthy cluster has too, which are no warnings.
        """
        self._usual = usual
        self.counts = dict.fromkeys(causes, 0)
        self._event = event
        self._logged: dict[str, tuple[int, int]] = {}
        """For each cause, when it was last logged, and its count then."""

    def note(self, cause: str, now_ms: int, **fields: object) -> None:
        """Count an occurrence. If it is logged, ``count`` includes those since the last line that were not."""
        count = self.counts[cause] = self.counts.get(cause, 0) + 1
        logged_ms, logged_count = self._logged.get(cause, (now_ms - limits.EVENT_LOG_MS, 0))
        if now_ms - logged_ms >= limits.EVENT_LOG_MS:
            self._logged[cause] = now_ms, count
            write = log.info if cause in self._usual else log.warning
            write(self._event, cause=cause, count=count - logged_count, **fields)


class TransactionEvents:
    """The events of one node. They outlast its gateways and leaderships."""

    def __init__(self) -> None:
        self.failures = CountedEvent("a transaction has failed", _OF_FAILURES, _OF_APPLICATIONS)
        self.expiries = CountedEvent("a leader frees the row locks of a silent server", [NO_HEARTBEAT])
        # A planned change of leader refuses the commits that it meets.
        self.recoveries = CountedEvent("a commit has to ask for its outcome", [NO_ANSWER, REFUSED], [REFUSED])
        self.abandoned_proxies = CountedEvent("a server bypasses its timestamp proxy", [NO_ANSWER, REFUSED])
        self.cancelled_transfers = CountedEvent(
            "a leader has failed to hand over with its row locks",
            [RANGE_BUSY, SUCCESSOR_LAGS, ENTRIES_PENDING, NOT_ELECTED, REFUSED],
        )
