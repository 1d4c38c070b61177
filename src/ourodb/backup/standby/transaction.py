"""Sends an interval's writes to the gateway, as one transaction of any size (docs/internals/large-transactions.md)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import chain
from typing import Final, NamedTuple

from ourodb.backup.standby.interval import weight_of
from ourodb.backup.standby.system_keys import AFTER_ALL, AFTER_SYSTEM
from ourodb.base import limits
from ourodb.client.key_client import KeyClient
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import SPACE_BYTES, is_catalog_key

Write = tuple[bytes, bytes | None]

_DATABASE_BYTES: Final = SPACE_BYTES // 2
_SEQUENCES: Final = bytes(SPACE_BYTES - _DATABASE_BYTES) + b"s"
"""What follows the database in the key of a sequence (``format/catalog_keys.h``)."""


def is_large(weight: int) -> bool:
    return weight > limits.REPLAY_COMMIT_BYTES_MAX


class Flushed(NamedTuple):
    """The writes that are left for the commit, and whether sequences are among the others."""

    left: list[Write]
    has_sequences: bool = False


def flush(store: KeyClient, writes: Iterable[Write], weight: int) -> Flushed:
    """Flush ascending writes of this weight, if they are too many for a ``COMMIT``.

    Keys of the catalog stay as far as they fit, as they do in the primary's transactions. Sequences have room of their
    own, since their leaders don't see flushed writes (``resolve_sequences``).
    """
    if not is_large(weight):
        return Flushed(list(writes))
    left: list[Write] = []
    cells: list[bytes | None] = []
    room = dict.fromkeys((False, True), limits.REPLAY_COMMIT_BYTES_MAX)
    space, is_of_catalog, has_sequences, batch_weight = b"", False, False, 0
    for key, value in writes:
        if key[:SPACE_BYTES] != space:
            space, is_of_catalog = key[:SPACE_BYTES], is_catalog_key(key)
        if is_of_catalog:
            is_sequence = key.startswith(_SEQUENCES, _DATABASE_BYTES)
            if room[is_sequence] > 0:
                room[is_sequence] -= weight_of(key, value)
                left.append((key, value))
                continue
            has_sequences |= is_sequence
        cells += key, value
        batch_weight += weight_of(key, value)
        if batch_weight >= limits.REPLAY_FLUSH_BYTES:
            store.ask(protocol.FLUSH, cells)
            cells, batch_weight = [], 0
    if cells:
        store.ask(protocol.FLUSH, cells)
    return Flushed(left, has_sequences)


def commit(
    store: KeyClient, writes: list[Write], spaces: Mapping[bytes, bytes | None], after_us: int = 0
) -> int:
    """Commit at a timestamp after ``after_us``, and return it. ``spaces`` are those of ``protocol.REPLAYER``."""
    cells = chain.from_iterable([*spaces.items(), *sorted(writes)])
    return store.ask(protocol.COMMIT, cells, count=len(spaces), moment=after_us).moment


def resolve_sequences(store: KeyClient) -> None:
    """Have the replicas turn all flushed ceilings of sequences into rows, by reading them.

    A leader counts from the stored row, and doesn't look for flushed writes, since a primary never flushes a sequence.
    It would show an earlier value, and after a promotion give out numbers again that the primary has used.
    """
    start = AFTER_SYSTEM
    while start < AFTER_ALL and (key := store.first_key(start, AFTER_ALL)):
        sequences = key[:_DATABASE_BYTES] + _SEQUENCES
        for _ in store.scan(sequences, end_of(sequences)):
            pass
        start = end_of(key[:_DATABASE_BYTES])
