"""Reads a table's records from copies of stores: as of a moment, or merged from several replicas.

Records travel in *chunks*, short lists in order of key, so that most steps cost no call for each record. Replicas
mostly agree, and equal chunks need no merge. What comes out is what one store could hold: each key once, and range
tombstones as fragments that don't overlap (``storage.records.range_tombstones``).

Nothing here touches a file: it works on any store.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from operator import itemgetter
from typing import Final, Protocol, cast

from ourodb.base import limits
from ourodb.base.ports import Pairs, Store
from ourodb.storage.engine.families import DATA, PAST
from ourodb.storage.engine.pairs import take
from ourodb.storage.records.keys import Slice, TableKeys
from ourodb.storage.records.merge import merge
from ourodb.storage.records.mutation import KeyedRecord
from ourodb.storage.records.range_tombstones import Fragment, add
from ourodb.storage.records.record import RANGE_FORMAT, decode_range, encode_range
from ourodb.storage.write.past import Past, PastStore
from ourodb.storage.write.past_groups import EarlierRecords

Chunk = list[KeyedRecord]
"""(key without the incarnation, record), ascending; never empty."""

_key: Final = itemgetter(0)


class Scanned(Protocol):
    """What this module needs of a store."""

    def scan(self, family: int, start: bytes, end: bytes, *, reverse: bool = False) -> Pairs: ...


def chunks_of(
    store: Scanned, run: Slice, past: int | None = None, at_us: int = 0, has_pieces: bool = False
) -> Iterator[Chunk]:
    """The records of a run of one table's keys.

    Args:
        past: with leaders, the keyspace's number in PAST (``files.past_of``); then the records are as of ``at_us``.
        has_pieces: it is PostgreSQL's table (``storage.write.pieces``).
    """
    pairs = store.scan(DATA, *run) if past is None else _as_of(store, run, past, at_us, has_pieces)
    pair = next(pairs, None)
    while pair is not None:
        chunk: Chunk = []
        pair, _ = take(pair, pairs, run[0][:4], limits.LOAD_BATCH_RECORDS, limits.LOAD_BATCH_BYTES, chunk)
        yield chunk


def _as_of(store: Scanned, run: Slice, past: int, at_us: int, has_pieces: bool) -> Pairs:
    periods = Past(cast(Store, store), past, kept_s=0)
    pairs = PastStore(cast(Store, _LaterChanges(store, at_us)), periods, at_us).scan(DATA, *run)
    if not has_pieces:
        return pairs
    take_back = EarlierRecords(cast(Store, store), periods, at_us).take_back
    return ((key, old) for key, record in pairs if (old := take_back(key, record)) is not None)


class _LaterChanges:
    """A store whose PAST has only the changes after a moment. Most are earlier, and this skips them faster."""

    def __init__(self, store: Scanned, at_us: int) -> None:
        self._store = store
        self._time = at_us.to_bytes(8, "big")

    def scan(self, family: int, start: bytes, end: bytes, *, reverse: bool = False) -> Pairs:
        pairs, time = self._store.scan(family, start, end, reverse=reverse), self._time
        return (pair for pair in pairs if pair[0][-8:] > time) if family == PAST else pairs


def merged(runs: Iterable[Sequence[Iterator[Chunk]]], keys: TableKeys) -> Iterator[Chunk]:
    """The records that a read from several replicas of a table would merge.

    Args:
        runs: for one run of keys after the other, the records of each replica. A run may end within a partition.
    """
    ranges = _Ranges(keys)
    for replicas in runs:
        for sides in side_by_side(replicas):
            parts = [part for part in sides if part]
            # A fragment that all replicas have overlaps no other.
            if parts.count(parts[0]) == len(replicas) and not ranges.fragments:
                yield parts[0]
            elif chunk := _merged(parts, ranges):
                yield chunk
    if chunk := ranges.finished(None):
        yield chunk


def side_by_side(replicas: Sequence[Iterator[Chunk]]) -> Iterator[list[Chunk]]:
    """For one run of keys after the other, the records of each replica; at least one has some."""
    heads: list[Chunk] = [[] for _ in replicas]
    while any(heads := [head or next(replica, []) for head, replica in zip(heads, replicas, strict=True)]):
        last = min(head[-1][0] for head in heads if head)
        cuts = [(head, bisect_right(head, last, key=_key)) for head in heads]
        yield [head[:at] for head, at in cuts]
        heads = [head[at:] for head, at in cuts]


def _merged(parts: Sequence[Chunk], ranges: _Ranges) -> Chunk:
    records: dict[bytes, bytes] = {}
    tombstones = []
    for key, record in chain.from_iterable(parts):
        if record[0] == RANGE_FORMAT:
            tombstones.append((key, record))
        elif (known := records.setdefault(key, record)) != record:
            records[key] = merge(known, record)
    chunk = ranges.merging(sorted(tombstones))
    chunk += ranges.finished(max(part[-1][0] for part in parts))
    chunk += records.items()
    chunk.sort(key=_key)
    return chunk


class _Ranges:
    """Merges the range tombstones of replicas, which come in order of key.

    Attributes:
        fragments: those that a later one may still overlap. Their bounds are whole keys.
    """

    def __init__(self, keys: TableKeys) -> None:
        self.fragments: list[Fragment] = []
        self._keys = keys
        self._base = b""
        """What the keys of the fragments begin with: their partition's position, and the kind byte."""

    def merging(self, tombstones: Iterable[KeyedRecord]) -> Chunk:
        """Add tombstones, and return the fragments that are final before the last of them."""
        final: Chunk = []
        for key, record in tombstones:
            final += self.finished(key)
            self._base = key[: self._keys.position_end(self._keys.incarnation + key) - 3]
            end, deletion = decode_range(record)
            add(self.fragments, key, self._base + end, deletion)
        return final

    def finished(self, key: bytes | None) -> Chunk:
        """Take the fragments that no tombstone from this key on can overlap; None: all."""
        at = len(self.fragments) if key is None else bisect_right(self.fragments, key, key=itemgetter(1))
        final, self.fragments = self.fragments[:at], self.fragments[at:]
        return [(start, encode_range(end[len(self._base) :], deletion)) for start, end, deletion in final]
