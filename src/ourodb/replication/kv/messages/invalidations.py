"""Invalidations, which tell the other servers' caches what a commit writes (docs/internals/cache.md).

An invalidation is encoded as a piece, or write batch: a list of pairs. A pair of a key and null stands for that key. A
pair of two keys stands for the span from the first up to the second, which is left out. So invalidations can be joined
by concatenation, and only a cache has to decode them.

A pair whose first cell is empty brings the *values* of an earlier commit: its time (u64), and its writes as a piece.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Collection, Iterable, Sequence
from itertools import islice
from typing import Final

from ourodb.base import limits
from ourodb.replication.kv.messages.protocol import SPACE_BYTES
from ourodb.storage.records.pieces import encode_cells, encode_piece

ALL_KEYS: Final = encode_cells([b"\0", b"\xff" * (SPACE_BYTES + 1)])
_ENTRY_BYTES: Final = 128
_PAIR_BYTES: Final = 8

Span = tuple[bytes, bytes]
"""The first key, and the end, which is left out."""


def end_of(space: bytes) -> bytes:
    """Return the exclusive upper bound of all keys that begin with the prefix ``space``."""
    kept = space.rstrip(b"\xff")
    return kept[:-1] + bytes([kept[-1] + 1]) if kept else b"\xff" * (limits.GATEWAY_KEY_BYTES_MAX + 1)


def invalidation_of(keys: list[bytes], spaces: Iterable[bytes]) -> bytes:
    """Encode what other servers must remove from their caches after a commit.

    That is the ascending ``keys`` that it writes, and all keys of the ``spaces`` (tables and indexes) that it creates
    or drops. If the list of keys would be too large, spans around groups of neighbouring keys replace it.
    """
    bounds = [bound for space in spaces for bound in (space, end_of(space))]
    if len(keys) <= limits.INVALIDATION_BYTES_MAX // SPACE_BYTES:
        exact = encode_piece(keys, [None] * len(keys))
        if len(exact) <= limits.INVALIDATION_BYTES_MAX:
            return exact + encode_cells(bounds)
    at, each = 0, 1 + len(keys) // limits.INVALIDATION_SPANS_MAX
    while at < len(keys):
        end = bisect_left(keys, end_of(keys[at][:SPACE_BYTES]), at + 1, min(at + each, len(keys)))
        bounds += [keys[at], keys[end - 1] + b"\0"]
        at = end
    return encode_cells(bounds)


def encode_spans(spans: Sequence[Span]) -> bytes:
    return encode_cells([bound for span in spans for bound in span]) if spans else b""


def values_of(at_us: int, keys: list[bytes], values: list[bytes | None]) -> bytes:
    return encode_cells([b"", at_us.to_bytes(8, "big") + encode_piece(keys, values)])


def joined(invalidations: list[bytes]) -> bytes:
    together = b"".join(dict.fromkeys(invalidations))
    return together if len(together) <= limits.INVALIDATION_LOG_BYTES_MAX // 2 else ALL_KEYS


class Allowance:
    """The bytes of invalidations and values that one gateway may send in one second.

    The timestamp oracle repeats each byte to all servers, and must not be swamped. Once the allowance is used up, each
    space (table or index) may list a few more keys, and is then invalidated as a whole. Values get at most the first
    half, and never push an invalidation out of the oracle's memory before an idle server has asked for it.
    """

    def __init__(self, seats: int, servers: int) -> None:
        factor = limits.DEDICATED_ORACLE_FACTOR if seats >= limits.DEDICATED_ORACLE_NODES_MIN else 1
        self._size = self._left = min(
            factor * limits.ORACLE_BYTES_PER_SECOND // (seats * servers),
            limits.INVALIDATION_BYTES_PER_SECOND_MAX,
        )
        self._for_keys = self._size - min(self._size // 2, limits.INVALIDATION_LOG_BYTES_MAX // (4 * seats))
        self._rationed: dict[bytes, int] = {}

    def take_invalidation(
        self, keys: list[bytes], spaces: Collection[bytes], flushed: Sequence[Span] = ()
    ) -> bytes:
        """Return what other servers must remove from their caches after a commit, and charge it to this second's bytes.

        Once these are used up, each space (table or index) may list only a small ration of further keys. Beyond that
        the whole space is invalidated, which takes few bytes but costs the other servers more misses. The spans
        around ``flushed`` writes then give way to their whole spaces too.
        """
        invalidation = invalidation_of(keys, spaces) + encode_spans(flushed)
        self._left -= len(invalidation)
        if self._left >= 0:
            return invalidation
        exact: list[bytes] = []
        at, whole = 0, [*spaces, *dict.fromkeys([first[:SPACE_BYTES] for first, _ in flushed])]
        while at < len(keys):
            space = keys[at][:SPACE_BYTES]
            end = bisect_left(keys, end_of(space), at + 1)
            self._rationed[space] = self._rationed.get(space, 0) + (end - at) * (len(keys[at]) + _PAIR_BYTES)
            if self._rationed[space] <= self._size // limits.INVALIDATION_RATIONS:
                exact += keys[at:end]
            else:
                whole.append(space)
            at = end
        return invalidation_of(exact, whole)

    def take_values(self, size: int) -> bool:
        """Whether a commit may send ``size`` bytes of its new values to the other servers' caches. If so, charge them.

        Values only save misses, so they may not use the part of this second's bytes that is reserved for invalidations.
        """
        if size > min(limits.INVALIDATION_VALUES_BYTES_MAX, self._left - self._for_keys):
            return False
        self._left -= size
        return True


class InvalidationLog:
    """The latest invalidations, by their times."""

    def __init__(self, floor_us: int) -> None:
        """
        Args:
            floor_us: up to this time the log is incomplete.
        """
        self._floor_us = floor_us
        self._kept: deque[tuple[int, int, bytes]] = deque()
        self._bytes = 0

    def add(self, at_us: int, seat: int, invalidation: bytes) -> None:
        self._kept.append((at_us, seat, invalidation))
        self._bytes += _ENTRY_BYTES + len(invalidation)
        while self._bytes > limits.INVALIDATION_LOG_BYTES_MAX:
            self._floor_us, _, oldest = self._kept.popleft()
            self._bytes -= _ENTRY_BYTES + len(oldest)

    def since(self, since_us: int, reader: int) -> list[tuple[int, bytes]]:
        """Return the invalidations after ``since_us`` with their times, ascending, except those of the server
        ``reader``.

        If the log no longer reaches back that far, the list begins with an invalidation of all keys.
        """
        found: list[tuple[int, bytes]] = []
        for at_us, seat, invalidation in reversed(self._kept):
            if at_us <= since_us:
                break
            if seat != reader:
                found.append((at_us, invalidation))
        if since_us < self._floor_us:
            found.append((self._floor_us, ALL_KEYS))
        found.reverse()
        return found

    def with_writers(self, since_us: int) -> tuple[list[tuple[int, bytes]], list[int]]:
        """Return all invalidations after ``since_us``, and a parallel list with the seat (server) that wrote each.

        A timestamp proxy, which asks the oracle for several servers, needs the seats to give each server only the
        others' invalidations. If the log no longer reaches back that far, the first is an invalidation of all keys,
        with the seat 0.
        """
        found = self.since(since_us, -1)
        is_incomplete = int(since_us < self._floor_us)
        seats = [each[1] for each in islice(reversed(self._kept), len(found) - is_incomplete)]
        return found, [0] * is_incomplete + seats[::-1]
