"""Finds the rows in which two replicas differ, and the records that repair has to send.

Each replica summarizes each row: its name, a hash of its meaning (``storage.read.canonical_form``), and its timestamp
if that alone tells which version is newer. A row whose tombstone is past gc grace has no hash but is still listed,
since another replica may lack that tombstone. A partition's deletions and static cells are summarized under the name
ABOVE, and are sent with any of its rows, whose meaning depends on them.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from typing import Final

from ourodb.storage.read.canonical_form import Dropped, meanings
from ourodb.storage.read.chunk import End
from ourodb.storage.records.keys import HEADER_BYTE, RANGE_TOMBSTONE, ROW, TableKeys
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import Header, decode_header, encode_header, greatest_timestamp, is_plain

ABOVE: Final = b""
"""The name for a partition's deletions and static cells; no row has an empty name."""

HASH_BYTES: Final = 8

RowSummary = tuple[bytes, int, bytes]
"""(hash, timestamp, columns): the last two where all of the row was written at once, else 0 and b""."""

NOTHING: Final[RowSummary] = (b"", 0, b"")

Summary = dict[bytes, dict[bytes, RowSummary]]
"""The summaries of rows, by position and name."""

Names = dict[bytes, list[bytes]]
"""The names of rows, by position."""


def summary_of(
    partitions: Iterable[Mutation], keys: TableKeys, now_s: int, gc_grace_s: int, dropped: Dropped | None
) -> Summary:
    """Summarize these records."""
    return {
        partition.position: _rows_of(partition, keys, now_s, now_s - gc_grace_s, dropped)
        for partition in partitions
    }


def _rows_of(
    partition: Mutation, keys: TableKeys, now_s: int, gc_before_s: int, dropped: Dropped | None
) -> dict[bytes, RowSummary]:
    rows = dict.fromkeys([_name(suffix, keys) for suffix, _ in partition.writes], NOTHING)
    parts: dict[bytes, list[bytes]] = {}
    for suffix, meaning in meanings(partition, now_s, gc_before_s, dropped):
        parts.setdefault(_name(suffix, keys), []).extend((suffix, meaning))
    for name, meant in parts.items():
        timestamp, columns = 0, b""
        if len(meant) == 2 and name != ABOVE and is_plain(meant[1]):
            record = meant[1]
            timestamp = greatest_timestamp(record)
            # Whether it has a marker, and which columns.
            columns = record[1:2] + record[18 : 20 + 2 * int.from_bytes(record[18:20], "big")]
        hashed = hashlib.blake2b(digest_size=HASH_BYTES)
        for part in meant:
            hashed.update(len(part).to_bytes(4, "big") + part)
        rows[name] = hashed.digest(), timestamp, columns
    return rows


def _name(suffix: bytes, keys: TableKeys) -> bytes:
    return suffix[: keys.clustering_end(suffix, 1)] if suffix[0] == ROW else ABOVE


def cut_summary(summary: Summary, end: End | None) -> Summary:
    """Leave out the rows beyond ``end``."""
    if end is None:
        return summary
    last, bound = end
    kept = {position: rows for position, rows in summary.items() if position <= last}
    if bound is not None and last in kept:
        kept[last] = {name: row for name, row in kept[last].items() if name == ABOVE or name[1:] < bound}
    return kept


def to_take(mine: Summary, theirs: Summary, *, at_once: bool = False) -> Names:
    """Return the other replica's rows that this one may lack.

    Args:
        at_once: see ``_differing``.
    """
    found: Names = {}
    for position, there in theirs.items():
        here = mine.get(position, {})
        names = _differing(here, there, at_once=at_once)
        if not names:
            continue
        wanted = [name for name in names if name in there and not _is_newer(here.get(name), there[name])]
        if ABOVE in there and ABOVE not in wanted:
            # Even an old deletion there may shadow rows here.
            wanted.append(ABOVE)
        if wanted:
            found[position] = wanted
    return found


def to_give(mine: Summary, theirs: Summary) -> Names:
    """Return the rows that the other replica lacks after ``to_take``."""
    found = {
        position: _differing(here, theirs.get(position, {}), at_once=True) for position, here in mine.items()
    }
    return {position: names for position, names in found.items() if names}


def deletions_to_give(partitions: Iterable[Mutation], mine: Summary, theirs: Summary) -> list[Mutation]:
    """Return the deletions of partitions and ranges that the other replica may lack, without static cells."""
    found = []
    for partition in partitions:
        here, there = mine[partition.position], theirs.get(partition.position)
        if not there or here.get(ABOVE, NOTHING) in (NOTHING, there.get(ABOVE)):
            continue
        suffix, record = partition.writes[0]
        deletion = decode_header(record).deletion if suffix == HEADER_BYTE else None
        ranges = [write for write in partition.writes if write[0][0] == RANGE_TOMBSTONE]
        if deletion is not None or ranges:
            header = HEADER_BYTE, encode_header(Header(deletion, bool(ranges)))
            found.append(Mutation(partition.incarnation, partition.position, [header, *ranges]))
    return found


def _differing(
    here: Mapping[bytes, RowSummary], there: Mapping[bytes, RowSummary], *, at_once: bool
) -> list[bytes]:
    """Return the names of the rows that differ.

    Args:
        at_once: list rows even if ABOVE differs. Otherwise only ABOVE is listed, since its repair may make them equal.
    """
    if not at_once and here.get(ABOVE, NOTHING) != there.get(ABOVE, NOTHING):
        return [ABOVE]
    return [name for name in {**here, **there} if here.get(name, NOTHING)[0] != there.get(name, NOTHING)[0]]


def _is_newer(own: RowSummary | None, other: RowSummary) -> bool:
    """Whether ``own`` completely supersedes ``other``: it has the same columns, all written later."""
    return own is not None and own[2] != b"" and own[2] == other[2] and own[1] > other[1]


def has_all(partitions: Iterable[Mutation], names: Names, keys: TableKeys) -> bool:
    """Whether each of these rows has a record in the partitions."""
    found = {(one.position, _name(suffix, keys)) for one in partitions for suffix, _ in one.writes}
    return all((position, name) in found for position, rows in names.items() for name in rows)


def records_of(
    partitions: Iterable[Mutation], names: Mapping[bytes, Iterable[bytes]], keys: TableKeys
) -> list[Mutation]:
    """Return the stored records of these rows, with their partitions' deletions and static cells."""
    found = []
    for partition in partitions:
        if partition.position not in names:
            continue
        wanted = {*names[partition.position]}
        writes = [
            (suffix, record)
            for suffix, record in partition.writes
            if suffix[0] != ROW or _name(suffix, keys) in wanted
        ]
        if writes:
            found.append(Mutation(partition.incarnation, partition.position, writes))
    return found
