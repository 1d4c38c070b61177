"""Bounds of the PostgreSQL server beside a node."""

from __future__ import annotations

from typing import Final

from ourodb.base.limits.requests import KIB, MIB

POSTGRES_CONNECT_SECONDS: Final = 3
"""The ``connect_timeout`` of the URL: after so long, a client tries the next host."""

POSTGRES_BEAT_SECONDS: Final = 1.0
"""How often the warden hears from its node, and probes the postmaster."""

POSTGRES_SILENT_BEATS_MAX: Final = 6
"""The warden kills a server if its postmaster or its node misses so many beats in a row."""

POSTGRES_START_BEATS_MAX: Final = 120
"""A node gives up a start after so many beats in a row without a request to the gateway."""

POSTGRES_RETRY_SECONDS: Final = (2, 5, 10, 30, 60)
"""How long a node leaves the seat to the others after its first, second, ... failed start in a row."""

POSTGRES_LOG_LINE_BYTES_MAX: Final = 64 * KIB
"""A longer line of the server's log is cut into pieces."""

POSTGRES_UNSENT_BYTES_MAX: Final = 4 * MIB
"""The gateway takes no requests from a backend that has so much of its answers yet to read."""

POSTGRES_OBJECTS_KEPT_SECONDS: Final = 86_400
"""A build of the extension deletes the cached objects that are older."""
