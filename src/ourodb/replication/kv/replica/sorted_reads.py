"""Reads the records of many ascending keys: by scans where the keys are dense, and elsewhere by multi-gets.

A scan's step costs a fraction of a get, but the keys don't show how many stored ones lie between them. So the reader
*probes*: it scans for a few keys, and gives up as soon as gets would have been cheaper (``find_records``). After a
probe that succeeds it scans on in the same way. After each one that fails it gets twice as many keys before the next.
So a batch may mix dense runs with scattered keys, and one without any run wastes only a few seeks.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby, repeat
from typing import Final, cast

from ourodb.base import limits
from ourodb.base.ports import Later, Pairs, Store
from ourodb.storage.engine.families import DATA
from ourodb.storage.purge.dead_spans import DeadSpans, Part
from ourodb.storage.records.pieces import find_records

Records = list[bytes | None | Later]

_RUN_PROBES: Final = 4
"""A run pays for its seeks if it has the keys of so many probes."""
_TOO_DEAR: Final = 1 << 30
"""A key's cost that ends any read."""


def scans_of(
    store: Store, dead_spans: DeadSpans, parts: Iterator[Part], is_long: bool, is_backward: bool = False
) -> Iterator[tuple[Pairs, int]]:
    """Yield the scans of some parts of DATA, which come in the order of the read; each with a key's cost in steps.

    On a cold store each listed key of a dead span waits for the disk, and a whole page of them could cost the node its
    leaderships. So once they have held the loop up, further ones are too dear.
    """
    cold_gets = dead_spans.cold_gets
    # PostgreSQL's own cache keeps the rows of a long scan.
    scan_once = getattr(store, "scan_once", None) if is_long and not is_backward else None
    for kind, alike in groupby(parts, type):
        if kind is list:
            for keys in cast("Iterator[list[bytes]]", alike):
                has_waited = dead_spans.cold_gets > cold_gets and store.is_held_up
                yield dead_spans.pairs_of(keys), _TOO_DEAR if has_waited else limits.DEAD_LISTED_KEYS
        elif scan_once is not None:
            for pairs in scan_once(alike):
                yield pairs, 1
        else:
            for start, end in cast("Iterator[tuple[bytes, bytes]]", alike):
                yield store.scan(DATA, start, end, reverse=is_backward), 1


def read_sorted(store: Store, dead_spans: DeadSpans, at_us: int, keys: list[bytes], room: int) -> Records:
    """Return what ``Store.get`` gives for each key, or None for a key that is dead as of ``at_us``.

    The list ends early once its records have ``room`` bytes, or once enough keys have to be fetched from the disk.
    """
    records: Records = []
    probe_keys = limits.GATEWAY_SINGLE_GETS
    pause_keys = next_probe = cold_keys = 0
    while len(records) < len(keys) and room > 0 and cold_keys < limits.FETCHES_AT_ONCE_MAX:
        at = len(records)
        # A scan can't leave the disk to a thread, as a get does. So none begins once slow seeks have held the loop up.
        if next_probe <= at <= len(keys) - probe_keys and not store.is_held_up:
            found = _read_run(store, dead_spans, at_us, keys[at:], probe_keys)
            pause_keys = 0 if len(found) >= _RUN_PROBES * probe_keys else max(2 * pause_keys, probe_keys)
            next_probe = at + len(found) + pause_keys
        else:
            count = min(max(pause_keys, at, probe_keys), limits.MULTI_GET_KEYS_MAX)
            if at < next_probe:
                count = min(count, next_probe - at)
            found = store.get_all(DATA, keys[at : at + count], limits.ANY_BYTES)
        for record in found:
            if isinstance(record, bytes):
                room -= len(record)
            elif record is not None:
                cold_keys += 1
        records += found
    return records


def _read_run(store: Store, dead_spans: DeadSpans, at_us: int, keys: list[bytes], probe_keys: int) -> Records:
    """Return the records of the first keys, for as long as they are dense."""
    # A long scan reads the data files directly. Its steps are cheaper than the engine's, but its start is dearer.
    is_long = len(keys) >= 2 * _RUN_PROBES * probe_keys
    found = _scan_for(store, dead_spans, at_us, keys[:probe_keys] if is_long else keys, False)
    if is_long and len(found) == probe_keys:
        found += _scan_for(store, dead_spans, at_us, keys[probe_keys:], True)
    return found


def _scan_for(store: Store, dead_spans: DeadSpans, at_us: int, keys: list[bytes], is_long: bool) -> Records:
    parts = dead_spans.around(keys[0], keys[-1] + b"\x00", at_us, False)
    return cast(Records, find_records(_while_cheap(scans_of(store, dead_spans, parts, is_long)), keys)[0])


def _while_cheap(scans: Iterator[tuple[Pairs, int]]) -> Iterator[Pairs]:
    """``find_records`` would take an early end for absent keys. Empty parts use up its credit, so that it gives up."""
    for pairs, key_cost in scans:
        if key_cost == _TOO_DEAR:
            yield from repeat(iter(()))
        yield pairs
