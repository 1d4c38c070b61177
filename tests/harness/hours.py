"""The hours for which nodes keep hints and deletions, as seconds. No option does this: it would cost users their rows.

``shorten`` is for nodes in the test's own process. As a program this file is ``ouro`` with those limits.
"""

from __future__ import annotations

from collections.abc import Callable

from ourodb.base import limits
from ourodb.replication.ring.repair import missed
from ourodb.storage.purge import expiry, purge, upkeep

WINDOW_S = 3
"""Of hints."""


def shorten(set_limit: Callable[[object, str, int], None]) -> None:
    """Let deletions go as soon as they may, where hints are kept for ``WINDOW_S``."""
    set_limit(limits, "REPAIR_ROUND_MS", 200)
    set_limit(limits, "PURGE_MARGIN_S", 2)
    set_limit(limits, "PAXOS_SETTLED_S_MIN", WINDOW_S)
    set_limit(upkeep, "PURGE_EVERY_MS", 100)
    set_limit(expiry, "HOUR_S", 1)
    set_limit(purge, "HOUR_S", 1)
    set_limit(purge, "DAY_HOURS", 1)


if __name__ == "__main__":
    shorten(setattr)
    # A node lags for at least so long after a hint for it was dropped.
    missed.NOTED_AGAIN_S = WINDOW_S
    limits.ERASE_AFTER_S = WINDOW_S
    limits.RANGE_LOG_AGING_TICKS = WINDOW_S
    # The options take their bounds when they are imported.
    limits.HINT_WINDOW_S_MIN = WINDOW_S
    from ourodb.cli import main

    main()
