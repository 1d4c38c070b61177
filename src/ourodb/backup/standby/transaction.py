"""Sends an interval's writes to the gateway, as one transaction of any size (docs/internals/large-transactions.md)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import chain

from ourodb.backup.standby.interval import weight_of
from ourodb.backup.standby.system_keys import AFTER_ALL, AFTER_SYSTEM
from ourodb.base import limits
from ourodb.client.key_client import KeyClient
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import SPACE_BYTES, is_catalog_key

Write = tuple[bytes, bytes | None]


def is_large(weight: int) -> bool:
    return weight > limits.REPLAY_COMMIT_BYTES_MAX


def flush(store: KeyClient, writes: Iterable[Write], weight: int) -> list[Write]:
    """Flush ascending writes of this weight if they are too many for a ``COMMIT``, and return those left for it.

    Keys of the catalog stay as far as they fit, as they do in the primary's transactions.
    """
    if not is_large(weight):
        return list(writes)
    left: list[Write] = []
    cells: list[bytes | None] = []
    room, batch_weight = limits.REPLAY_COMMIT_BYTES_MAX, 0
    space, is_of_catalog = b"", False
    for key, value in writes:
        if key[:SPACE_BYTES] != space:
            space, is_of_catalog = key[:SPACE_BYTES], is_catalog_key(key)
        if is_of_catalog and room > 0:
            room -= weight_of(key, value)
            left.append((key, value))
            continue
        cells += key, value
        batch_weight += weight_of(key, value)
        if batch_weight >= limits.REPLAY_FLUSH_BYTES:
            store.ask(protocol.FLUSH, cells)
            cells, batch_weight = [], 0
    if cells:
        store.ask(protocol.FLUSH, cells)
    return left


def commit(
    store: KeyClient, writes: list[Write], spaces: Mapping[bytes, bytes | None], after_us: int = 0
) -> int:
    """Commit at a timestamp after ``after_us``, and return it. ``spaces`` are those of ``protocol.REPLAYER``."""
    cells = chain.from_iterable([*spaces.items(), *sorted(writes)])
    return store.ask(protocol.COMMIT, cells, count=len(spaces), moment=after_us).moment


def resolve_sequences(store: KeyClient) -> None:
    """Have the replicas turn all flushed ceilings of sequences into rows, by reading them.

    A leader counts from the stored row, and doesn't look for flushed writes, since a primary never flushes a sequence.
    After a promotion it would give out numbers again that the primary has used.
    """
    half, start = SPACE_BYTES // 2, AFTER_SYSTEM
    while start < AFTER_ALL and (key := store.first_key(start, AFTER_ALL)):
        sequences = key[:half] + bytes(half) + b"s"
        for _ in store.scan(sequences, end_of(sequences)):
            pass
        start = end_of(key[:half])
