"""Estimates the size of a node's replicas from a sample of their keys, and from their flushed intents."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import accumulate
from typing import Final

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork, Slicer
from ourodb.cluster.metadata.view import ClusterView
from ourodb.cql.schema.model import KEY
from ourodb.replication.ranges.placement.flushed_sizes import flushed_in, flushed_size
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.storage.read.sizes import stored_size
from ourodb.storage.records.keys import TableKeys

KEYS_LEAST: Final = 16
"""The fewest keys that are sampled from each table in each range, however many ranges there are."""

OnSizes = Callable[[Mapping[int, tuple[int, int]]], None]


class Bounds:
    """The first keys of all ranges of all tables, ascending, computed on demand since there may be very many. The
    estimate assumes that the ranges between them are of similar size.
    """

    def __init__(self, starts: Mapping[int, Sequence[bytes]]) -> None:
        """
        Args:
            starts: the ascending start positions of a table's ranges, by its incarnation.
        """
        self._starts = sorted(starts.items())
        self._counts = list(accumulate(len(each) for _, each in self._starts))

    def __len__(self) -> int:
        return self._counts[-1] if self._counts else 0

    def __getitem__(self, index: int) -> bytes:
        at = bisect_right(self._counts, index)
        incarnation, starts = self._starts[at]
        return incarnation.to_bytes(4, "big") + starts[index - self._counts[at]]


class RangeSizes:
    """Estimates sizes on request, in the background."""

    def __init__(
        self,
        replicas: Mapping[int, RangeReplica],
        store: Store,
        slicer: Slicer,
        stored_keys: Callable[..., int],
    ) -> None:
        """
        Args:
            stored_keys: estimates how many keys the store has between two keys, as ``RocksStore.count_stored``.
        """
        self._replicas = replicas
        self._store = store
        self._slicer = slicer
        self._stored_keys = stored_keys

    def measure(self, view: ClusterView, numbers: Sequence[int], done: OnSizes) -> None:
        """Call ``done``, later, with (keys, bytes) of this node's rows in each of these ranges."""
        self._slicer.add(self._measuring(view, numbers, done), lambda error: done({}))

    def _measuring(self, view: ClusterView, numbers: Sequence[int], done: OnSizes) -> SlicedWork[None]:
        found: dict[int, tuple[int, int]] = {}
        keyspaces = view.schema.keyspaces
        starts: dict[str, list[bytes]] = {}
        for other in sorted(view.ranges.values(), key=lambda each: each.start):
            starts.setdefault(other.keyspace, []).append(other.start)
        bounds = Bounds(
            {
                table.incarnation: starts.get(keyspace.name, [b""])
                for keyspace in keyspaces.values()
                for table in keyspace.tables.values()
            }
        )
        ranges = [view.ranges[number] for number in numbers if number in view.ranges]
        count = sum(len(keyspaces[one.keyspace].tables) for one in ranges)
        keys_max = max(limits.ESTIMATE_KEYS_MAX // max(count, 1), KEYS_LEAST)
        for one in ranges:
            keyspace = keyspaces[one.keyspace]
            by_hash = keyspace.sharding is None or keyspace.sharding.by != KEY
            keys = size = 0
            for table in keyspace.tables.values():
                of_table = TableKeys(table)
                part = yield from stored_size(
                    self._store,
                    (of_table.incarnation, of_table.end),
                    (one.start, one.end),
                    keys_max,
                    partial(self._stored_keys, bounds=bounds),
                    by_hash=by_hash,
                )
                keys, size = keys + part[0], size + part[1]
            for flushed in flushed_in(self._replicas.get(one.id)):
                part = yield from flushed_size(self._store, flushed, one)
                keys, size = keys + part[0], size + part[1]
            found[one.id] = keys, size
        done(found)
