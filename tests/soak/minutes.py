"""``ouro`` with minutes for the hours that deletions wait, so that a run sees many generations of them go.

The seconds of ``tests.harness.hours`` are shorter than a fault lasts here, and would bring deleted rows back.
"""

from ourodb.base import limits
from ourodb.storage.purge import expiry, purge, upkeep

if __name__ == "__main__":
    limits.PURGE_MARGIN_S = limits.PAXOS_SETTLED_S_MIN = 60
    limits.ERASE_AFTER_S = limits.DEAD_SPANS_KEPT_S = limits.RANGE_LOG_AGING_TICKS = 300
    expiry.HOUR_S = purge.HOUR_S = upkeep.HOUR_S = 60
    purge.DAY_HOURS = 3
    from ourodb.cli import main

    main()
