"""``ouro`` for a benchmark of the purge, which would otherwise have to wait for hours.

The purge index counts in seconds here, so an entry is long overdue a second after its history has ended. The purge does
nothing until the node gets a signal, so that it then has a backlog.
"""

from __future__ import annotations

import signal
from typing import Final

from ourodb import cli
from ourodb.storage.purge import expiry, purge, upkeep

ENTRY: Final = f"{__name__}:main_of_node"
SIGNAL: Final = signal.SIGUSR2


def main_of_node() -> None:
    for module in expiry, purge, upkeep:
        vars(module)["HOUR_S"] = 1
    vars(upkeep).update(PURGE_EVERY_MS=500, purge=lambda *_, **__: ())
    signal.signal(SIGNAL, lambda *_: vars(upkeep).update(purge=purge.purge))
    cli.main()
