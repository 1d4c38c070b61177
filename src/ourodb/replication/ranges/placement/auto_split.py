"""Splits a range that has grown too large into halves of equal size.

The leader estimates the size of a written range every few seconds. Only if the estimate is too large does it look for
the middle (``split_point``), and then asks the metadata log for the split.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.base.ports import Store
from ourodb.base.time_slices import SlicedWork, Slicer
from ourodb.cluster.metadata.commands import SplitRange
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import OuroError
from ourodb.replication.ranges.placement.flushed_sizes import flushed_in
from ourodb.replication.ranges.placement.replica_changes import Submit
from ourodb.replication.ranges.placement.sizes import RangeSizes
from ourodb.replication.ranges.placement.split_point import middle
from ourodb.replication.ranges.replica.replica import RangeReplica

log = structlog.get_logger()

TICKS: Final = 10
"""The number of ``tick`` calls between two estimates of sizes."""


class AutoSplit:
    """Splits the large ranges that one node leads.

    Attributes:
        bytes_max: the size limit of keys and values in a range, while the cluster has few.
    """

    def __init__(
        self,
        replicas: Mapping[int, RangeReplica],
        view: Callable[[], ClusterView],
        store: Store,
        slicer: Slicer,
        sizes: RangeSizes,
        submit: Submit,
    ) -> None:
        self.bytes_max = limits.RANGE_BYTES_MAX
        self._replicas = replicas
        self._view = view
        self._store = store
        self._slicer = slicer
        self._sizes = sizes
        self._submit = submit
        self._ticks = 0
        self._written: dict[int, None] = {}
        """Ranges that were written since their sizes were last estimated."""
        self._applied: dict[int, int] = {}
        self._is_busy = False
        self._again: dict[int, int] = {}
        """For each range that was scanned and not split: the estimate at which it is scanned again."""

    @property
    def split_bytes(self) -> int:
        """The size above which a range is split now. It grows with the number of ranges."""
        return self.bytes_max << bisect_right(limits.RANGE_SIZE_DOUBLES_AT, len(self._view().ranges))

    def tick(self, stirred: Sequence[int]) -> None:
        """Estimate sizes if that is due; called about once a second.

        Args:
            stirred: ranges whose replicas here were active since the last call.
        """
        for number in stirred:
            replica = self._replicas.get(number)
            if replica is None:
                self._applied.pop(number, None)
            elif self._applied.get(number) != replica.applied:
                self._applied[number], self._written[number] = replica.applied, None
        self._ticks += 1
        if self._ticks < TICKS or self._is_busy or len(self._view().ranges) >= limits.RANGES_MAX:
            return
        self._ticks = 0
        led = [number for number in self._written if self._can_split(number)]
        # A range that is moving is measured once the move has ended.
        self._written = {number: None for number in self._written if self._waits(number)}
        if led:
            self._is_busy = True
            self._sizes.measure(self._view(), led, self._on_sizes)

    def _can_split(self, number: int) -> bool:
        replica = self._replicas.get(number)
        return replica is not None and replica.may_split

    def _waits(self, number: int) -> bool:
        replica = self._replicas.get(number)
        return replica is not None and replica.leads and not self._can_split(number)

    def _is_put_off(self, number: int, size: int) -> bool:
        """Whether a split waits for large transactions, which it does unless the range is far too large."""
        return self._replicas[number].locks.are_many and size < self.split_bytes + limits.RANGE_BYTES_MAX

    def _on_sizes(self, sizes: Mapping[int, tuple[int, int]]) -> None:
        for number, (_, size) in sizes.items():
            # A range that has shrunk, as after the abort of a large transaction, is split at the usual size again.
            if size < self.split_bytes // 2:
                self._again.pop(number, None)
        large = [
            number
            for number, (_, size) in sizes.items()
            if size > self._again.get(number, self.split_bytes) and self._can_split(number)
        ]
        # Only one is split at a time, so all are measured again, even if they go idle.
        self._written.update(dict.fromkeys(large))
        large = [number for number in large if not self._is_put_off(number, sizes[number][1])]
        if large:
            number, seemed = large[0], sizes[large[0]][1]
            self._slicer.add(
                self._find_and_submit_split(number, seemed), partial(self._on_scan_failed, number, seemed)
            )
        else:
            self._is_busy = False

    def _find_and_submit_split(self, number: int, seemed: int) -> SlicedWork[None]:
        view = self._view()
        range_ = view.ranges[number]
        flushed = flushed_in(self._replicas.get(number))
        at, size = yield from middle(self._store, view.schema.keyspaces[range_.keyspace], range_, flushed)
        if at is None or size <= self.split_bytes or not self._can_split(number):
            # A single partition can't be split. A range that is small enough is scanned again once it has used half
            # of its remaining room.
            self._again[number] = 2 * seemed if at is None else seemed + (self.split_bytes - size) // 2
            self._is_busy = False
            return
        self._again.pop(number, None)
        if self._is_put_off(number, seemed):
            self._is_busy = False
            return
        log.info("a range is split", range=number, keyspace=range_.keyspace, bytes=size)
        self._submit(SplitRange(number, at, is_automatic=True), self._on_metadata_outcome)

    def _on_metadata_outcome(self, outcome: object) -> None:
        self._is_busy = False
        if isinstance(outcome, OuroError):
            log.info("a range can't be split yet", reason=str(outcome))

    def _on_scan_failed(self, number: int, seemed: int, error: Exception) -> None:
        # A range that can't be read must not keep the others from being split.
        self._again[number] = 2 * seemed
        self._is_busy = False
        log.info("a range can't be measured", reason=str(error))
