"""Decides how far a replica compacts its log: up to what all replicas have, and the older half past a bound.

A replica that fetches its rows from here also needs the entries since its fetch began, in the end from the leader.
These are kept while it makes progress; otherwise, under load, it would have to start over forever.

Logs are held in memory as well as on disk, within the bounds of ``LogBudget``.
A log keeps entries for the replicas that lack them, so one that is down for long would make it grow without end. Past a
bound the older half is compacted, and stays only on disk (``log_archive``). That is slower to send, so
the leader waits up to twice the bound for replicas that answer.

Logs that are each within their bound may still exceed the node's total. Then the largest are compacted first. While
that doesn't help, since most entries aren't committed yet, a range has one entry in flight at a time.

Entries hold clients' values, so now and then even a short log is compacted up to the floor. Only a later entry raises
that, so a leader adds an empty one. It repeats the last stamp and epoch: no clock or schema change gets into an idle
range by it. It stays in the log, from which a restart learns how recent the rows are.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import msgspec

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.entries import EntryLog
from ourodb.cluster.raft.leadership import Winners
from ourodb.cluster.raft.messages import Append, Entry, EntryKind
from ourodb.cluster.raft.raft import Raft, Role
from ourodb.cluster.raft.window import Window
from ourodb.replication.ranges.replica.entries import has_changes, head_of

ENTRIES_KEPT: Final = 256
"""Entries that all replicas have are compacted once there are this many."""

PART_MIN: Final = 64
"""A log isn't scanned unless more than one in this many of its entries can be compacted."""


@dataclass(slots=True)
class LogBudget:
    """The limits on one node's range logs, and their total size.

    Attributes:
        entries_max, bytes_max: what one log keeps for replicas that don't answer.
        total_bytes_max: the size limit of all logs together.
        bytes: their current total.
        archive_bytes_max, archives_bytes_max: what one log, and all, keep on disk beyond that.
        archives, archived_bytes: how many logs do so now, and their total.
        scanned_us: the start of the last change scan, whose later entries PostgreSQL's archives keep; 0: none.
        crowded: called when the total exceeds its limit; set by ``RangeStore``.
        windows: the bytes of all logs that are in flight to each follower.
        winners: the followers that the thrifty leaders ask.
    """

    entries_max: int = limits.RANGE_LOG_ENTRIES_MAX
    bytes_max: int = limits.RANGE_LOG_BYTES_MAX
    total_bytes_max: int = limits.RANGE_LOGS_BYTES_MAX
    bytes: int = 0
    archive_bytes_max: int = limits.ARCHIVE_BYTES_MAX
    archives_bytes_max: int = limits.ANY_BYTES
    archives: int = 0
    archived_bytes: int = 0
    scanned_us: int = 0
    crowded: Callable[[], None] = field(default=lambda: None)
    windows: dict[NodeId, Window] = field(default_factory=dict)
    winners: Winners = field(default_factory=dict)

    @property
    def is_full(self) -> bool:
        return self.bytes > self.total_bytes_max

    def hold(self, by: int) -> None:
        """Add this many bytes to the total; negative to release them."""
        self.bytes += by
        if by > 0 and self.is_full:
            self.crowded()

    def archive_excess(self, size: int) -> int:
        """By how many bytes an archive is too large. If all together are, those above an equal share shrink."""
        share = self.archives_bytes_max // max(self.archives, 1)
        return max(
            size - self.archive_bytes_max, min(self.archived_bytes - self.archives_bytes_max, size - share)
        )


class LogRetention:
    """The retention of one replica's log.

    Attributes:
        bytes: the size of the kept payloads.
        floor: all replicas have the entries up to this index.
    """

    __slots__ = ("_given", "_log", "_logs", "bytes", "floor")

    def __init__(self, log: EntryLog, logs: LogBudget) -> None:
        self._log = log
        self._logs = logs
        self._given: dict[NodeId, tuple[int, int]] = {}
        """For each replica that fetches rows or just has: its index, and until when (ms) the next entries are kept."""
        self.bytes = 0
        self.floor = 0

    def hold(self, by: int) -> None:
        """Add this many bytes to the log's size; negative to release them."""
        self.bytes += by
        self._logs.hold(by)

    def weigh(self) -> None:
        """Recount the log's size. Also find its floor again: the others never learn that of a replaced entry."""
        kept = self._log.between(0, self._log.last_index)
        self.hold(sum([len(entry.payload) for entry in kept]) - self.bytes)
        self.floor = max(
            [head_of(entry).floor for entry in kept if entry.kind is EntryKind.COMMAND], default=0
        )

    def is_crowded(self, applied: int) -> bool:
        """Whether the node's logs are too large together, and this one has entries that aren't applied yet."""
        return self._logs.is_full and self._log.last_index > applied

    def trim(self, append: Append, applied: int) -> Append:
        """Drop the new entries of a crowded log. The leader resends them, and its commit index lets the log shrink."""
        if not self.is_crowded(applied):
            return append
        known = tuple(entry for entry in append.entries if entry.index <= self._log.last_index)
        return msgspec.structs.replace(append, entries=known)

    def give(
        self, to: NodeId, index: int, bytes_max: int, raft: Raft, applied: int, now_ms: int
    ) -> tuple[Entry, ...] | None:
        """Return applied entries after ``index`` for a fetching replica, and keep the next; None if compacted."""
        kept = raft.entries_after(index)
        if kept is None:
            return None
        last = index
        for entry in kept:
            bytes_max -= len(entry.payload)
            if entry.index > applied or (bytes_max < 0 and last > index):
                break
            last = entry.index
        if to not in self._given or self._given[to][0] != index:
            self._given[to] = index, now_ms + limits.REFILL_KEPT_MS
        return tuple(kept[: last - index])

    def needless(self, raft: Raft, applied: int, now_ms: int) -> int:
        """The index to compact up to: what all replicas have, or the older half of a log that is too large."""
        start = self.start
        most = self._awaited(raft, applied, now_ms) if self._given else applied
        index = min(self.floor, most)
        if index - start < ENTRIES_KEPT:
            index = start
        entries, logs = self._log.last_index - start, self._logs
        if entries > logs.entries_max or self.bytes > logs.bytes_max:
            is_far_past = entries > 2 * logs.entries_max or self.bytes > 2 * logs.bytes_max
            index = max(index, self._half(raft, most, now_ms, waits=not is_far_past))
        return index

    def older_half(self, raft: Raft, applied: int, now_ms: int) -> int:
        """The index to compact up to while the node's logs are too large together."""
        is_small = self.bytes <= self._logs.bytes_max
        most = self._awaited(raft, applied, now_ms) if is_small and self._given else applied
        return max(min(self.floor, most), self._half(raft, most, now_ms, waits=is_small))

    def shared(self, raft: Raft, applied: int, now_ms: int) -> int:
        """The index up to which no replica needs the entries, however few they are."""
        return min(self.floor, self._awaited(raft, applied, now_ms))

    def is_floor_behind(self, raft: Raft) -> bool:
        """Whether all replicas have changes of which no entry says so. Others may keep those in the snapshot."""
        return self.floor < self.start <= raft.least_match or any(
            map(has_changes, self._log.between(self.floor, raft.least_match))
        )

    def _awaited(self, raft: Raft, applied: int, now_ms: int) -> int:
        """The index after which replicas that fetch rows, or just have, still need the entries."""
        for node, (index, until_ms) in list(self._given.items()):
            match = raft.matched(node) or 0
            if (match > index and match >= applied) or (match <= index and now_ms >= until_ms):
                del self._given[node]
            elif match > index:
                self._given[node] = match, now_ms + limits.REFILL_KEPT_MS
        # After a restart ``applied`` may be below an index that was served before it.
        return min([applied, *[index for index, _ in self._given.values()]])

    @property
    def start(self) -> int:
        snapshot = self._log.snapshot
        assert snapshot is not None
        return snapshot.index

    def _half(self, raft: Raft, most: int, now_ms: int, *, waits: bool) -> int:
        """The last index of the older half of the log, at most ``most``.

        Args:
            waits: keep the entries that a responsive follower lacks.
        """
        index = self.start
        if waits and raft.role is Role.LEADER:
            most = min(most, raft.answered_match(now_ms))
        if (most - index) * PART_MIN <= self._log.last_index - index:
            # This runs after each write: scanning all entries to drop a few would take too long.
            return index
        kept = self._log.between(index, self._log.last_index)
        left = self.bytes // 2
        for entry in kept[: (len(kept) + 1) // 2]:
            left -= len(entry.payload)
            index = entry.index
            if left < 0:
                break
        return min(index, most)
