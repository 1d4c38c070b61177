"""Bounds of the PostgreSQL server beside a node."""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.requests import KIB, MIB

POSTGRES_CONNECT_SECONDS: Final = 3
"""The ``connect_timeout`` of the URL: after so long, a client tries the next host."""

POSTGRES_KEEPALIVE_IDLE_SECONDS: Final = 5
POSTGRES_KEEPALIVE_INTERVAL_SECONDS: Final = 2
"""When a client with the URL first probes a silent server's machine, and how often from then on."""

POSTGRES_DEAD_MACHINE_MS: Final = 30_000
"""The ``tcp_user_timeout`` of the URL. It also ends a COPY whose server reads nothing, so it outlasts an election."""

POSTGRES_TRIAL_SECONDS: Final = 50
"""Settings fail their trial if one of its two steps takes longer."""

POSTGRES_CACHE_MB_MIN: Final = 128
POSTGRES_CACHE_MB_MAX: Final = 1_024
POSTGRES_CACHE_PARTS: Final = 8
"""The default of ``shared_buffers``: one of so many parts of the memory that the node leaves, up to its row cache."""

POSTGRES_BEAT_SECONDS: Final = 1.0
"""How often the watchdog hears from its node, and probes the postmaster."""

POSTGRES_SILENT_BEATS_MAX: Final = 6
"""The watchdog kills a server if its postmaster or its node misses so many beats in a row."""

POSTGRES_START_BEATS_MAX: Final = 120
"""A node gives up a start after so many beats in a row without a request to the gateway."""

POSTGRES_RETRY_SECONDS: Final = (2, 5, 10, 30, 60)
"""How long a node leaves the seat to the others after its first, second, ... failed start in a row."""

POSTGRES_DRAIN_SECONDS: Final = 20
"""How long a handover waits for the commits in flight."""

POSTGRES_FAREWELL_SECONDS: Final = 1
"""How long it then waits for the other servers to take its last notifications."""

POSTGRES_SHUTDOWN_SECONDS: Final = 4
"""How long it then waits for the backends to tell their clients, and to exit."""

POSTGRES_CRASH_MS: Final = 600_000
"""For so long a server's crash shows in the warnings."""

POSTGRES_LOG_LINE_BYTES_MAX: Final = 8 * KIB
"""A longer message of the server's log is cut into pieces, which fit into a pipe also when they are escaped."""

POSTGRES_LOG_WAIT_SECONDS: Final = 0.1
"""If the log's reader makes no room for so long, the server's messages are dropped until it does."""

POSTGRES_UNSENT_BYTES_MAX: Final = 4 * MIB
"""The gateway takes no requests from a backend that has so much of its answers yet to read."""

POSTGRES_OBJECTS_KEPT_SECONDS: Final = 86_400
"""A build of the extension deletes the cached objects that are older."""

SESSIONS_LISTED_MAX: Final = 300
"""How many sessions a server lists for the page, the oldest transactions first; also the blockers of each."""

SESSIONS_REPORT_BYTES_MAX: Final = SESSIONS_LISTED_MAX * 16 * KIB
"""Room for that list, even if JSON escapes every character."""

SESSIONS_FRESH_SECONDS: Final = 1
"""A server makes that list at most so often, however many pages are open."""

SESSIONS_WAIT_SECONDS: Final = 2
"""The page leaves out the sessions of a server that takes longer."""

STATEMENTS_SENT_MAX: Final = 100
STATEMENTS_SHOWN_MAX: Final = 20
"""How many of the statements with the greatest total time each server contributes, and how many the page shows."""

CPU_SAMPLE_SECONDS: Final = (1, 60)
"""The shortest and the longest time over which the page's CPU use is averaged."""
