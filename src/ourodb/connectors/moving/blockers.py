"""Names the sessions of the source for which a move waits.

A publication needs its tables' locks, and a slot waits for every open writer of the server. Neither wait has a bound,
so the operator must learn whom to end.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Final

from ourodb.base import limits
from ourodb.connectors.importing.job import Display
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.postgresql.session import Session
from ourodb.connectors.problems import ImportProblem

_PREPARED: Final = (
    "a prepared transaction; end it with COMMIT PREPARED or ROLLBACK PREPARED (pg_prepared_xacts)"
)
_WRAPAROUND: Final = "(to prevent wraparound)"


def _describe(pid: int, user: str | None, query: str | None) -> str:
    if pid == 0:
        return _PREPARED
    if user is not None:
        return f"the transaction of process {pid}, of the user {user} (pg_stat_activity shows it)"
    if query is not None and query.endswith(_WRAPAROUND):
        return f"{query} in process {pid}, which never gives way; let it finish"
    return (
        f"autovacuum in process {pid}. Unless it prevents a wraparound, it gives way after the source's"
        f" deadlock_timeout, which must be at most {limits.IMPORT_GUARD_DEADLOCK_MS_MAX // 1000} s for that"
    )


def _blocking(source: Session) -> list[str]:
    found = source.rows(
        """SELECT DISTINCT blocker, other.usename, CASE WHEN other.usename IS NULL THEN other.query END
        FROM pg_stat_activity own, unnest(pg_blocking_pids(own.pid)) AS blocker
            LEFT JOIN pg_stat_activity other ON other.pid = blocker
        WHERE own.application_name = current_setting('application_name') AND own.wait_event_type = 'Lock'
            AND (blocker = 0 OR other.pid IS NOT NULL)"""
    )
    return [_describe(*row) for row in found]


def forecast(source: Session) -> Iterator[str]:
    """Warn about what would hold a move up now, and won't give way."""
    found = source.rows(
        f"""SELECT pid, query FROM pg_stat_activity
        WHERE datname = current_database() AND usename IS NULL AND strpos(query, '{_WRAPAROUND}') > 0
        UNION SELECT 0, NULL FROM pg_prepared_xacts ORDER BY 1"""
    )
    for pid, query in found:
        yield f"--follow would wait for {_describe(pid, None, query)}"


@contextmanager
def named(ends: Ends, display: Display) -> Iterator[None]:
    """Meanwhile, name each session that keeps blocking one of this run's. A short wait opens no connection."""
    ended, sightings = threading.Event(), Counter[str]()

    def watch() -> None:
        with closing(ends.new_source()) as source:
            while not ended.wait(limits.MOVE_IN_BLOCKER_POLL_S):
                # The move's own sessions report what is wrong with the source.
                with suppress(ImportProblem):
                    for blocker in _blocking(source):
                        sightings[blocker] += 1
                        if sightings[blocker] == limits.MOVE_IN_BLOCKER_SIGHTINGS_MIN:
                            display.say(f"Waiting for {blocker}.")

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    finally:
        ended.set()
