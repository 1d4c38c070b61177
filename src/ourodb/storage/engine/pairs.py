"""The loops over all keys and records of a scan or a batch. ``pairs.c`` does the same without a call for each."""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from typing import Any, Final

from ourodb.base.ports import Pairs
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.mutation import KeyedRecord
from ourodb.storage.records.record import is_plain

_pack_lengths: Final = struct.Struct(">II").pack
AtKey = Callable[[Any, bytes], None]


def forward(iterator: Any, start: bytes, end: bytes, seek: AtKey, ended: AtKey, /) -> Pairs:
    """Yield the pairs of the engine's iterator, which ``seek`` takes to ``start``; then tell ``ended`` its bound."""
    key_of, value_of, step = iterator.key, iterator.value, iterator.next
    seek(iterator, start)
    while (key := key_of()) is not None:
        yield key, value_of()
        step()
    ended(iterator, end)


def put_each(target: Any, keys: list[bytes], records: Sequence[bytes | None], /) -> None:
    """Fill a file or a batch of the engine."""
    for key, record in zip(keys, records, strict=True):
        target[key] = record


def take(
    pair: KeyedRecord | None,
    pairs: Pairs,
    prefix: bytes,
    most: int,
    room: int,
    found: list[KeyedRecord],
    /,
) -> tuple[KeyedRecord | None, int]:
    """Append (the rest of the key, record) of a pair and the following ones, as long as their keys have the prefix.

    It stops after the pair that reaches ``most`` pairs or ``room`` bytes. Returns the next pair, and the room left.
    """
    size = len(prefix)
    while pair is not None and (key := pair[0]).startswith(prefix):
        found.append((key[size:], pair[1]))
        most -= 1
        room -= len(key) + len(pair[1])
        pair = next(pairs, None)
        if most <= 0 or room <= 0:
            break
    return pair, room


def joined_if_plain(writes: list[KeyedRecord], /) -> bytes | None:
    """Return ``u32 length, u32 length, suffix, record`` of each write; None unless all are plain rows."""
    parts: list[bytes] = []
    for suffix, record in writes:
        # Only the timestamp NEVER and its like begin with 0x80.
        if suffix[:1] != ROW_BYTE or len(record) < 18 or not is_plain(record) or record[10] == 0x80:
            return None
        parts += (_pack_lengths(len(suffix), len(record)), suffix, record)
    return b"".join(parts)
