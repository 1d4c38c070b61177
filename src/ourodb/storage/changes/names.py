"""What an entry of the index of changes names, and where a reader of that index stands
(``storage.changes.entries``)."""

from __future__ import annotations

from typing import Final, NamedTuple

ROW_CHANGED: Final = 0
"""``start`` is the row's clustering key."""
STATIC_CHANGED: Final = 1
RANGE_DELETED: Final = 2
"""The rows between the bounds ``start`` and ``end``."""
PARTITION_DELETED: Final = 3
"""All rows, and the static columns."""

SECOND_BYTES: Final = 5


class Change(NamedTuple):
    """The name of something in a partition that was written, or has expired."""

    position: bytes
    kind: int
    start: bytes = b""
    end: bytes = b""


class Cursor(NamedTuple):
    """How far a reader has read one node's index of one table.

    Attributes:
        index_id: the id of that index; 0 if the reader has never had an answer of the node.
        stamp: of the last entry of a write that it has had. Stamps are no times, and each index has its own.
        expiry: the first key of an expiry that it hasn't had; at most 17 bytes.
    """

    index_id: int
    stamp: int
    expiry: bytes


def expiry_bound(second: int) -> bytes:
    """Return the ``Cursor.expiry`` before all that expires at this second or later."""
    return max(second, 0).to_bytes(SECOND_BYTES, "big")
