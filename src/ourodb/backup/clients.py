"""How the commands and jobs of backups and restores use the admin client."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from ourodb.backup.plan.options import RestoreError
from ourodb.backup.targets.ownership import Lineage
from ourodb.client.admin import CHANGE_SECONDS_MAX, AdminClient, AdminError, NoAnswerError, call

UPLOAD_SECONDS_MAX: Final = 60.0
PAUSE_SECONDS_MIN: Final = 0.1
PAUSE_SECONDS_MAX: Final = 3.0


def connect(addresses: Sequence[str]) -> AdminClient:
    """A client whose current node responds, and coordinates a backup. Raises AdminError."""
    client = AdminClient(addresses, timeout_s=CHANGE_SECONDS_MAX, is_guarded=True)
    client.connect()
    return client


def upload_client(addresses: Sequence[str], first: int = 0, retry_timeout_s: float = 0) -> AdminClient:
    """A client for a restore. Its bodies may be large, so it doesn't first send them without credentials."""
    return AdminClient(
        addresses, first=first, timeout_s=UPLOAD_SECONDS_MAX, patience_s=retry_timeout_s, is_guarded=True
    )


def lineage_of(client: AdminClient) -> Lineage:
    """The cluster's lineage. Raises AdminError."""
    return msgspec.convert(client.call("/backup/lineage", {}), Lineage)


def last_restored(client: AdminClient) -> tuple[str, ...]:
    """As ``restored`` of ``publication.check_may_take_over``. Raises AdminError."""
    last = client.call("/restore/state", {}).get("last")
    names = tuple(one["backup"] for one in last["keyspaces"]) if last and not last.get("error") else ()
    promoted = client.call("/promote")["last"]
    return (*names, promoted["parent"]) if promoted and promoted["parent"] else names


def answering(addresses: Sequence[str], warnings: list[str]) -> dict[str, Mapping[str, Any]]:
    """Return the status reports of the nodes that respond, by their addresses; warn of the others.

    Raises:
        AdminError: no node responds.
        RestoreError: the nodes belong to different clusters.
    """
    found: dict[str, Mapping[str, Any]] = {}
    failures = []
    for address in addresses:
        try:
            found[address] = call(address, "/status")
        except NoAnswerError as error:
            failures.append(error)
    if not found:
        raise failures[0]
    warnings += map(str, failures)
    first, *others = found
    for address in others:
        if found[address]["cluster_id"] != found[first]["cluster_id"]:
            raise RestoreError(f"{first} and {address} are nodes of different clusters")
    return found


@dataclass(slots=True)
class Backoff:
    """The growing pauses between tries to upload rows, for ``retry_timeout_s`` from ``since_s`` or the first
    failure.
    """

    retry_timeout_s: float
    since_s: float = 0.0
    _pause_s: float = PAUSE_SECONDS_MIN

    def pause(self, error: AdminError, arrived_s: float = 0.0) -> None:
        """Sleep after a temporary failure, or raise AdminError. Other rows last arrived at ``arrived_s``."""
        if not error.is_temporary:
            raise error
        self.since_s = max(self.since_s or time.monotonic(), arrived_s)
        if time.monotonic() - self.since_s > self.retry_timeout_s:
            raise AdminError(f"nothing has arrived for {self.retry_timeout_s:.0f} s: {error}") from error
        time.sleep(self._pause_s)
        self._pause_s = min(2 * self._pause_s, PAUSE_SECONDS_MAX)
