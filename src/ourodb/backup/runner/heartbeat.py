"""Tells the node that coordinates a run that the operator's command is alive (``backup.taking.schedule``)."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from ourodb.backup.runner.cluster import Cluster
from ourodb.base.limits.backup import BACKUP_HEARTBEAT_SECONDS
from ourodb.client.admin import AdminError


@contextmanager
def kept_alive(cluster: Cluster, run: Callable[[], int]) -> Iterator[None]:
    """Send heartbeats from a thread while the block runs.

    Args:
        run: returns the id of the present run.
    """
    is_over = threading.Event()

    def beat() -> None:
        while not is_over.wait(BACKUP_HEARTBEAT_SECONDS):
            # The runner finds out by itself that the node is gone.
            with suppress(AdminError):
                cluster.ask("/backup/alive", {"run": run()}, BACKUP_HEARTBEAT_SECONDS)

    threading.Thread(target=beat, name="heartbeat", daemon=True).start()
    try:
        yield
    finally:
        is_over.set()
