"""Tells ``ouro status`` when clients of this node's PostgreSQL fail: it is full, refuses logins, or fails statements.

A mistyped password or a duplicate key is no problem of the cluster. So most causes count only if they are frequent, and
the errors of statements only if the server is at fault.
"""

from __future__ import annotations

from collections import Counter, deque
from typing import Final

from ourodb.base import limits
from ourodb.postgres.activity import Activity
from ourodb.postgres.activity_file import COMMANDS, ERRORS, REFUSALS, Counts
from ourodb.replication.ranges.replica import transaction_events as causes

MORE_CONNECTIONS: Final = (
    "Shrink the clients' pools. Or raise max_connections, and run `ouro servers --restart`."
)
SEE_LOG: Final = "That node's log has the errors."
REFUSED_FOR: Final = {
    "authentication": "their passwords or the rules for logins don't admit them",
    "tls": "their TLS handshakes fail, as with a certificate that has expired or isn't trusted",
    "other": "their database is missing or closed to them, or the cluster doesn't answer",
}
"""The causes that need attention if they are frequent. A server that starts or stops shows in other ways."""
FAILED_FOR: Final = {
    "resources": "a lack of disk space, memory or another resource (SQLSTATE class 53)",
    "limit": "a limit (SQLSTATE class 54)",
    "connection": "a lost node or an unknown outcome (SQLSTATE class 08)",
    "system": "an error of the operating system (SQLSTATE class 58)",
    "internal": "an internal error or damaged data (SQLSTATE class XX)",
}
OF_CLUSTER: Final = (
    *(
        causes.LEADER_CHANGED,
        causes.NO_HEARTBEAT,
        causes.TAKEN_FOR_DEAD,
        causes.CHECK_STALLED,
        causes.NO_HISTORY,
    ),
    *(causes.NO_MAJORITY, causes.NO_LEADER, causes.NO_ANSWER, causes.REFUSED),
)
"""The cluster's own faults that hide among the application's errors, as 40001 or 72000."""


class ClientWarnings:
    """Judges the last minute of a node's ``Activity``, and of its gateways' failures."""

    def __init__(self, activity: Activity, failures: causes.CountedEvent, now_ms: int) -> None:
        self._activity = activity
        self._failures = failures
        self._samples: deque[tuple[int, Counts]] = deque([(now_ms, Counter())])

    def look(self, now_ms: int) -> list[tuple[str, str]]:
        """Take a sample, and return the warnings with their remedies. Call it every few seconds."""
        activity, samples = self._activity, self._samples
        activity.refresh()
        counts = activity.counts.copy()
        for cause in OF_CLUSTER:
            counts["failures", cause] = self._failures.counts[cause]
        samples.append((now_ms, counts))
        while now_ms - samples[1][0] >= limits.FAILURES_WINDOW_MS:
            samples.popleft()
        found = warnings_of_clients(counts - samples[0][1], activity.clients, activity.clients_max)
        if activity.slot_lag_s >= limits.SLOT_LAG_WARNING_S:
            text = f"a replication slot is {activity.slot_lag_s // 3600} h behind, and its changes take disk space"
            found.append((text, "Find it in pg_replication_slots. Start its reader, or drop it."))
        return found


def warnings_of_clients(recent: Counts, clients: int, clients_max: int) -> list[tuple[str, str]]:
    """Return the warnings for a minute with these counts, each with its remedy."""
    found = []
    used = f"{clients} of its {clients_max} connections are in use"
    if refused := recent["logins_refused", "connections"]:
        what = "1 login" if refused == 1 else f"{refused:,} logins"
        text = f"PostgreSQL has refused {what} in the last minute for too many connections; {used}"
        is_full = clients >= clients_max * limits.CONNECTIONS_WARNING_FRACTION
        remedy = "Raise the CONNECTION LIMIT of the role or database, or max_connections: that node's log says which."
        found.append((text, MORE_CONNECTIONS if is_full else remedy))
    elif clients and clients >= clients_max * limits.CONNECTIONS_WARNING_FRACTION:
        found.append((f"PostgreSQL is nearly full: {used}", MORE_CONNECTIONS))
    logins = recent["logins", ""] + sum(recent["logins_refused", cause] for cause in REFUSALS)
    for cause, reason in REFUSED_FOR.items():
        count = recent["logins_refused", cause]
        if _is_frequent(count, logins, limits.LOGINS_REFUSED_WARNING_FRACTION):
            found.append(
                (f"{count:,} of {logins:,} logins have failed in the last minute: {reason}", SEE_LOG)
            )
    statements = sum(recent["statements", one] for one in COMMANDS) + sum(
        recent["errors", one] for one in ERRORS
    )
    for error, reason in FAILED_FOR.items():
        count = recent["errors", error]
        if _is_frequent(count, statements, limits.STATEMENTS_FAILED_WARNING_FRACTION):
            text = f"{count:,} of {statements:,} statements have failed in the last minute, for {reason}"
            found.append((text, SEE_LOG))
    for cause in OF_CLUSTER:
        count = recent["failures", cause]
        if _is_frequent(count, statements, limits.STATEMENTS_FAILED_WARNING_FRACTION):
            text = f"the cluster has failed {count:,} transactions in the last minute, with the cause {cause}"
            found.append((text, SEE_LOG))
    return found


def _is_frequent(failures: int, attempts: int, fraction: float) -> bool:
    return failures >= limits.FAILURES_WARNING_MIN and failures > attempts * fraction
