"""Which of the system's own keys a standby takes from its primary. All keys of tables and catalogs are replayed."""

from __future__ import annotations

from typing import Final

from ourodb.replication.kv.messages import protocol, steps
from ourodb.replication.kv.messages.protocol import ENTRIES, OWN_SPACE

_SYSTEM: Final = OWN_SPACE[:-1] + b"\x01"
_FEED: Final = OWN_SPACE[:-1] + b"\x05"
AFTER_SYSTEM: Final = OWN_SPACE[:-1] + b"\x06"
"""The keys from here on need no test."""
AFTER_ALL: Final = b"\xff" * (len(OWN_SPACE) + 1)

_SKIPPED: Final = (
    # The standby has its own servers, large transactions and position. A promoted standby's log has its last position.
    _SYSTEM + b"servers",
    _SYSTEM + b"shares/",
    steps.STATUS_KEYS,
    protocol.POSITIONS,
    # These name the primary's seats. The counter of ids that a promotion begins hides them anyway.
    protocol.OPEN_XIDS,
    protocol.ABORTED_XIDS,
    # A commit timestamp is that of its key, which would be the replay's.
    protocol.COMMITTED_XIDS,
    protocol.LAST_XIDS,
    # The pieces and records of logical replication. A promotion loses all slots, so nobody could read them.
    _FEED + b"p",
    _FEED + b"r",
)


def is_replayed(key: bytes, value: bytes | None) -> bool:
    """Whether a standby takes this change.

    It deletes old entries of the catalog's log by its own times. While it catches up, the primary's deletions would
    come before its servers have read the entries.
    """
    return bool(value) if key.startswith(ENTRIES) else not key.startswith(_SKIPPED)
