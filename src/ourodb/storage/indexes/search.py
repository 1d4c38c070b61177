"""Answers an index lookup on a replica with the names of the matching rows.

A *lookup* has one or more *probes*, each a range of terms of one index, and asks for the rows that match all of them.
The reply is a ``Chunk`` of names: partitions in order, each with the suffixes of its rows, or with HEADER for all its
rows. Like any chunk it states how far it covers the read. It may name too many rows, never too few.

The entries of one value are already in the order of the rows. Those of a range of values are sorted here. If they are
too many, or the index isn't built yet, the replica scans the table instead and computes each record's entries.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

import msgspec

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork
from ourodb.cql.types.ordered import COMPLEMENT
from ourodb.storage.engine.families import DATA
from ourodb.storage.indexes.builder import is_built
from ourodb.storage.read.chunk import Chunk, End
from ourodb.storage.read.row import LiveRow
from ourodb.storage.records.keys import ELEMENT_MARK, HEADER_BYTE, LAST, ROW, ROW_BYTE, TableKeys
from ourodb.storage.records.mutation import KeyedRecord, Mutation
from ourodb.storage.rows import TableRows

SORTED_MAX: Final = 16_384
"""The most entries of a range of values that are collected and sorted."""
COMPARED_MAX: Final = 512
"""The most entries that are counted per probe to find the most selective one."""
NAME: Final = b"\x00"
"""The placeholder for a record in a chunk of names."""

_INCARNATION_BYTES: Final = 4


class Probe(msgspec.Struct, array_like=True, frozen=True):
    """A run of terms of one index: [low, high).

    Attributes:
        index: its incarnation.
        is_one: the run is one term, ``low``.
    """

    index: int
    low: bytes
    high: bytes
    is_one: bool = False


class Runs(msgspec.Struct, array_like=True, frozen=True):
    """Runs of terms of a materialized view: [low, high) of each.

    Attributes:
        index: incarnation of the view.
        is_reversed: the greatest come first.
    """

    index: int
    runs: Sequence[tuple[bytes, bytes]]
    is_reversed: bool = False


def after_prefix(prefix: bytes) -> bytes:
    """The first bytes after all that begin with a prefix, which isn't all 0xFF."""
    shorter = prefix.rstrip(b"\xff")
    return shorter[:-1] + bytes((shorter[-1] + 1,))


def one_term(index: int, term: bytes) -> Probe:
    return Probe(index, term, after_prefix(term), is_one=True)


def finding(
    rows: TableRows,
    probes: Sequence[Probe],
    start: bytes,
    end: bytes | None,
    bound: bytes | None,
    names_max: int,
) -> SlicedWork[Chunk]:
    """Return the names of the matching rows in [start, end), in time slices.

    Args:
        bound: where to continue in the partition whose position is ``start``.
        names_max: the chunk ends after this many.
    """
    store, indexes = rows.store, rows.use.indexes
    assert indexes is not None

    def first_of(probe: Probe) -> bytes:
        """Return where a probe's wanted entries begin; entries for whole partitions sort at the partition's start."""
        return start if bound is None or probe.index in indexes.of_partitions else start + ROW_BYTE + bound

    if not all(is_built(store, probe.index) for probe in probes):
        return (yield from _scanning(rows, probes[0], first_of(probes[0]), end, names_max))
    ones = [probe for probe in probes if probe.is_one]
    names = Names(rows, names_max)
    if not ones:
        found = yield from _gathering(rows, probes[0], first_of(probes[0]), end)
        if found is None:
            return (yield from _scanning(rows, probes[0], first_of(probes[0]), end, names_max))
        for rest in sorted(found):
            if not names.add(rest):
                break
        return names.chunk()
    chosen = _rarest(store, ones, start, end)
    first = first_of(chosen)
    prefix = chosen.index.to_bytes(_INCARNATION_BYTES, "big") + chosen.low
    stop = after_prefix(prefix) if end is None else prefix + end
    for looked, (key, _) in enumerate(store.scan(DATA, prefix + first, stop), 1):
        if not names.add(key[len(prefix) :]):
            break
        if not looked % limits.STEP_UNITS:
            yield limits.STEP_UNITS // 4
    return names.chunk()


def following(
    rows: TableRows, runs: Runs, start: bytes, end: bytes | None, names_max: int
) -> SlicedWork[Chunk]:
    """Return the names of the base rows in [start, end) behind some runs of a view, in the view's order.

    The chunk has terms in place of positions, complemented if the order is reversed. Each term lists the keys of its
    rows: position and clustering key (``cut_name``).
    """
    indexes = rows.use.indexes
    assert indexes is not None
    prefix = runs.index.to_bytes(_INCARNATION_BYTES, "big")
    bounds = [(prefix + low, prefix + high) for low, high in runs.runs]
    entries: Iterator[bytes]
    if is_built(rows.store, runs.index):
        scans = [
            rows.store.scan(DATA, low, high, reverse=runs.is_reversed)
            for low, high in (reversed(bounds) if runs.is_reversed else bounds)
        ]
        entries = (key for scan in scans for key, _ in scan)
    else:
        entries = iter((yield from _made(rows, bounds, names_max, runs, start, end)))
    partitions: list[Mutation] = []
    writes: list[KeyedRecord] = []
    term = b""
    for looked, entry in enumerate(entries, 1):
        if not looked % limits.STEP_UNITS:
            yield limits.STEP_UNITS // 2
        at = indexes.term_end(runs.index, entry)
        rest = entry[at:]
        if rest < start or (end is not None and rest >= end):
            continue
        found = entry[_INCARNATION_BYTES:at]
        if runs.is_reversed:
            found = found.translate(COMPLEMENT)
        if found != term:
            if len(partitions) >= names_max:
                return Chunk(partitions, (term, None))
            term, writes = found, []
            partitions.append(Mutation(rows.table.incarnation, term, writes))
        position_end = rows.keys.position_end(b"\x00\x00\x00\x00" + rest) - _INCARNATION_BYTES
        writes.append((ROW_BYTE + position_end.to_bytes(4, "big") + rest, NAME))
    return Chunk(partitions)


def cut_name(name: bytes) -> tuple[bytes, bytes]:
    """The position and the clustering key of a row that ``following`` names."""
    at = 5 + int.from_bytes(name[1:5], "big")
    return name[5:at], name[at + 1 :]


def _made(
    rows: TableRows,
    bounds: Sequence[tuple[bytes, bytes]],
    names_max: int,
    runs: Runs,
    start: bytes,
    end: bytes | None,
) -> SlicedWork[list[bytes]]:
    """The first entries of a view that isn't built yet, from the records of the base rows in [start, end)."""
    indexes, size = rows.use.indexes, _INCARNATION_BYTES
    assert indexes is not None
    found: set[bytes] = set()
    stop = rows.keys.end if end is None else rows.keys.prefix(end)
    for looked, (key, record) in enumerate(rows.store.scan(DATA, rows.keys.prefix(start), stop), 1):
        at = rows.keys.position_end(key)
        for entry in indexes.all_of(key[size:at], key[at:], record):
            if any(low <= entry < high for low, high in bounds):
                found.add(entry)
        if len(found) > 4 * names_max + SORTED_MAX:
            found = set(sorted(found, reverse=runs.is_reversed)[: 2 * names_max])
        if not looked % limits.STEP_UNITS:
            yield limits.STEP_UNITS
    return sorted(found, reverse=runs.is_reversed)


def _rarest(store: Store, probes: Sequence[Probe], first: bytes, end: bytes | None) -> Probe:
    """Return the most selective probe, judged by a bounded count of its entries."""
    if len(probes) == 1:
        return probes[0]

    def count(probe: Probe) -> int:
        prefix = probe.index.to_bytes(_INCARNATION_BYTES, "big") + probe.low
        stop = after_prefix(prefix) if end is None else prefix + end
        return sum(1 for _ in islice(store.scan(DATA, prefix + first, stop), COMPARED_MAX))

    return min(probes, key=count)


def _gathering(
    rows: TableRows, probe: Probe, first: bytes, end: bytes | None
) -> SlicedWork[list[bytes] | None]:
    """Return the keys that the entries of a range of values name, in the entries' order; None if too many."""
    index = probe.index.to_bytes(_INCARNATION_BYTES, "big")
    indexes = rows.use.indexes
    assert indexes is not None
    found: list[bytes] = []
    for looked, (key, _) in enumerate(rows.store.scan(DATA, index + probe.low, index + probe.high), 1):
        if looked > SORTED_MAX:
            return None
        rest = key[indexes.term_end(probe.index, key) :]
        if rest >= first and (end is None or rest < end):
            found.append(rest)
        if not looked % limits.STEP_UNITS:
            yield limits.STEP_UNITS // 4
    return found


class Named:
    """The rows that one probe names."""

    def __init__(self, found: Iterable[bytes], keys: TableKeys) -> None:
        self._found: set[tuple[bytes, bytes | None]] = set()
        for rest in found:
            at = keys.position_end(b"\x00\x00\x00\x00" + rest) - _INCARNATION_BYTES
            key = rest[at + 1 : keys.clustering_end(rest, at + 1)] if rest[at : at + 1] == ROW_BYTE else None
            self._found.add((rest[:at], key))

    def names(self, row: LiveRow) -> bool:
        position = row.partition.position
        return (position, row.clustering_key) in self._found or (position, None) in self._found


def named_by(rows: TableRows, probe: Probe, start: bytes, end: bytes | None) -> SlicedWork[Named | None]:
    """The rows in [start, end) that a probe names; None: they are too many, or its index isn't built."""
    if not is_built(rows.store, probe.index):
        return None
    found = yield from _gathering(rows, probe, start, end)
    return None if found is None else Named(found, rows.keys)


def _scanning(
    rows: TableRows, probe: Probe, first: bytes, end: bytes | None, names_max: int
) -> SlicedWork[Chunk]:
    """Answer a probe without its index, by scanning the records."""
    indexes = rows.use.indexes
    assert indexes is not None
    incarnation = rows.use.incarnation
    stop = rows.keys.end if end is None else incarnation + end
    names = Names(rows, names_max)
    index = probe.index.to_bytes(_INCARNATION_BYTES, "big")
    low, high = index + probe.low, index + probe.high
    left = limits.CHUNK_KEYS_PER_PASS
    before = first
    for key, record in rows.store.scan(DATA, incarnation + first, stop):
        at = rows.keys.position_end(key)
        position, suffix = key[_INCARNATION_BYTES:at], key[at:]
        if left <= 0 and position != before:
            return names.chunk((before, None))
        before = position
        entries = indexes.all_of(position, suffix, record)
        if any(low <= entry < high for entry in entries) and not names.add(position + suffix):
            break
        left -= 1
        if not left % limits.STEP_UNITS:
            yield limits.STEP_UNITS
    return names.chunk()


class Names:
    """Builds a chunk from names that come in the order of the rows."""

    def __init__(self, rows: TableRows, names_max: int) -> None:
        self.position = b""
        """The position of the last name."""
        self._rows = rows
        self._left = names_max
        self._partitions: list[Mutation] = []
        self._writes: list[KeyedRecord] = []
        self._end: End | None = None

    def add(self, rest: bytes) -> bool:
        """Add the row of a key without its incarnation.

        Returns:
            False if the chunk is full and ends before it.
        """
        keys = self._rows.keys
        at = keys.position_end(b"\x00\x00\x00\x00" + rest) - _INCARNATION_BYTES
        position, suffix = rest[:at], rest[at:]
        name = HEADER_BYTE
        if suffix and suffix[0] == ROW:
            name = suffix
            if self._rows.is_multicell:
                end = keys.clustering_end(suffix, 1)
                if end < len(suffix) and suffix[end] == ELEMENT_MARK:
                    name = suffix[:end]
        if position == self.position:
            last = self._writes[-1][0]
            if last in (name, HEADER_BYTE):
                return True
            if self._left <= 0:
                self._end = position, last[1:] + LAST
                return False
        else:
            if self._left <= 0:
                self._end = self.position, None
                return False
            self.position = position
            self._writes = []
            self._partitions.append(Mutation(self._rows.table.incarnation, position, self._writes))
        self._writes.append((name, NAME))
        self._left -= 1
        return True

    def chunk(self, end: End | None = None) -> Chunk:
        """Return the chunk.

        Args:
            end: how far it covers the read, if it ends early for another reason than being full.
        """
        return Chunk(self._partitions, end or self._end)


def names_of(chunk: Chunk) -> Iterator[tuple[bytes, list[bytes] | None]]:
    """Each partition with the clustering keys of its rows; None: all are meant."""
    for partition in chunk.partitions:
        suffixes = [suffix for suffix, _ in partition.writes]
        yield partition.position, None if HEADER_BYTE in suffixes else [suffix[1:] for suffix in suffixes]
