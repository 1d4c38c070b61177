"""Paging states: where a read stopped, in a form that only this cluster can make.

The client keeps a state and sends it back, so a keyed hash seals all of it, and a state that fails the check is refused
before any of it is used. It holds the row after which to continue and what is left of the limits. It says nothing of
how the page was made, so the next page may have another size or other columns.

    u8 version = 1 | 8 bytes unused | i32 rows left | i32 rows left in the partition | u8 flags
    u32 length, position | [u32 length, clustering key] | [u64 moment] | [u32 now] | 8 bytes table
    16 bytes keyed BLAKE2s of all before

The table's hash identifies how position and clustering key are encoded, so any statement on that table can continue
from them.
"""

from __future__ import annotations

import hashlib
import hmac
import struct
from typing import Final, NamedTuple

from ourodb.base import limits
from ourodb.errors import InvalidRequest

VERSION: Final = 1
_TAG_BYTES: Final = 16
_HAS_CLUSTERING: Final = 0x01
_PARTITION_DONE: Final = 0x02
_HAS_MOMENT: Final = 0x04
_HAS_NOW: Final = 0x08
_HEAD = struct.Struct(">B8xiiB")
_LENGTH = struct.Struct(">I")
_MOMENT = struct.Struct(">Q")
_NOW = struct.Struct(">I")

INVALID: Final = "Invalid value for the paging state"
OF_ANOTHER_TABLE: Final = f"{INVALID}: it was made for another table"
OF_ANOTHER_PARTITION: Final = f"{INVALID}: its partition isn't among those that are read"


class PagingState(NamedTuple):
    """Where the next page starts.

    Attributes:
        position: of the partition of the last row returned.
        clustering_key: of that row; None if the partition has only a static row.
        partition_done: the read needs no more of that partition.
        remaining: result rows that LIMIT still allows.
        remaining_in_partition: the same for PER PARTITION LIMIT in that partition.
        at_us: the time as of which all pages are read; 0: each page reads the present.
        now_s: the time by which all pages judge expiry; 0: ``at_us``.
    """

    position: bytes
    clustering_key: bytes | None
    partition_done: bool
    remaining: int
    remaining_in_partition: int
    at_us: int = 0
    now_s: int = 0


class PagingSeal:
    """Seals and opens paging states with one node's or cluster's key."""

    __slots__ = ("_key",)

    def __init__(self, key: bytes) -> None:
        """
        Args:
            key: secret; up to 32 bytes.
        """
        self._key = key

    def _tag(self, body: bytes) -> bytes:
        return hashlib.blake2s(body, key=self._key, digest_size=_TAG_BYTES).digest()

    def seal(self, state: PagingState, table: bytes) -> bytes:
        """
        Args:
            table: ``SelectPlan.table_hash``.
        """
        clustering = state.clustering_key
        flags = (_HAS_CLUSTERING if clustering is not None else 0) | (
            _PARTITION_DONE if state.partition_done else 0
        )
        if state.at_us:
            flags |= _HAS_MOMENT
        now = b""
        if state.now_s:
            flags |= _HAS_NOW
            now = _NOW.pack(state.now_s)
        body = b"".join(
            (
                _HEAD.pack(VERSION, state.remaining, state.remaining_in_partition, flags),
                _LENGTH.pack(len(state.position)),
                state.position,
                b"" if clustering is None else _LENGTH.pack(len(clustering)) + clustering,
                _MOMENT.pack(state.at_us) if state.at_us else b"",
                now,
                table,
            )
        )
        return body + self._tag(body)

    def open(self, sealed: bytes, table: bytes) -> PagingState:
        """
        Args:
            table: as for ``seal``.
        Raises:
            InvalidRequest: it wasn't sealed with this key, or is of another table.
        """
        if not _HEAD.size + _TAG_BYTES <= len(sealed) <= limits.PAGING_STATE_BYTES_MAX:
            raise InvalidRequest(INVALID)
        body = sealed[:-_TAG_BYTES]
        if not hmac.compare_digest(self._tag(body), sealed[-_TAG_BYTES:]):
            raise InvalidRequest(INVALID)
        version, remaining, remaining_in_partition, flags = _HEAD.unpack_from(body)
        if version != VERSION:
            raise InvalidRequest(INVALID)
        offset = _HEAD.size
        position, offset = _take(body, offset)
        clustering = None
        if flags & _HAS_CLUSTERING:
            clustering, offset = _take(body, offset)
        at_us = now_s = 0
        if flags & _HAS_MOMENT:
            (at_us,) = _MOMENT.unpack_from(body, offset)
            offset += _MOMENT.size
        if flags & _HAS_NOW:
            (now_s,) = _NOW.unpack_from(body, offset)
            offset += _NOW.size
        if body[offset:] != table:
            raise InvalidRequest(OF_ANOTHER_TABLE)
        return PagingState(
            position,
            clustering,
            bool(flags & _PARTITION_DONE),
            remaining,
            remaining_in_partition,
            at_us,
            now_s,
        )


def _take(body: bytes, offset: int) -> tuple[bytes, int]:
    start = offset + _LENGTH.size
    end = start + int(_LENGTH.unpack_from(body, offset)[0])
    return body[start:end], end
