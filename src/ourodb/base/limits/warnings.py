"""When ``ouro status`` warns of certificates and of clients that fail. The shipped alerts have the same thresholds."""

from __future__ import annotations

from typing import Final

WARNINGS_LOOK_MS: Final = 2_000
WARNINGS_REPEAT_MS: Final = 10_000
"""How often a node looks for its own warnings, and how often it repeats them to the others."""

WARNINGS_KEPT_MS: Final = 35_000
"""How long another node's warnings are shown, unless that node repeats them."""

CERTIFICATE_WARNING_DAYS: Final = 30
"""A node warns of a certificate that expires within so many days."""

CLIENT_CERTIFICATE_KEPT_SECONDS: Final = 86_400
"""A client's certificate counts for so long after the client has last shown it."""

FAILURES_WINDOW_MS: Final = 60_000
FAILURES_WARNING_MIN: Final = 10
"""Failures of one kind get a warning only if there are so many within so long a time."""

LOGINS_REFUSED_WARNING_FRACTION: Final = 0.1
STATEMENTS_FAILED_WARNING_FRACTION: Final = 0.01
"""They must also be more than this share of all logins, or of all statements."""

SLOT_LAG_WARNING_S: Final = 3_600
"""A replication slot that is so far behind may have lost its reader."""
CONNECTIONS_WARNING_FRACTION: Final = 0.9
"""A server is nearly full when this share of its connections for ordinary roles is in use."""

assert WARNINGS_KEPT_MS > 2 * (WARNINGS_REPEAT_MS + WARNINGS_LOOK_MS)
