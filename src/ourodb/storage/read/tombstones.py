"""Limits the tombstones that a read may meet in a partition.

A partition with much deleted or expired data slows every read of it until gc grace is over; a queue in one partition is
the classic case. So a read counts its tombstones: past one threshold the client gets a warning, past another the read
fails. Both messages name the partition. So does the log of the node that met them, at most once in ten minutes per
partition: the coordinator, or a replica that gives up on a row with too many elements.

The count follows Cassandra: each deleted or expired cell or element, each deleted row without such a cell, and each
range tombstone. Data shadowed by a deletion or an overwrite isn't counted, although it costs too: a large partition
must stay readable after its deletion. Unlike in Cassandra, a scan counts each partition separately, so many harmless
partitions don't add up to a failure.

Source: ``ReadCommand.withMetricsRecording`` of Apache Cassandra 5, its ``tombstone_warn_threshold`` and
``tombstone_failure_threshold``.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import structlog

from ourodb.base import limits
from ourodb.cql.types.murmur3 import token
from ourodb.errors import StoreError
from ourodb.storage.records.keys import TableKeys

log = structlog.get_logger()

QUERY_LENGTH_MAX: Final = 512
"""Characters of a statement in a warning, as in Cassandra."""


class TooManyTombstones(StoreError):
    """A read met more tombstones in one partition than it was allowed to.

    Attributes:
        position: of the partition.
        tombstones: how many it had met.
    """

    def __init__(self, position: bytes, tombstones: int, name: str) -> None:
        """
        Args:
            name: the partition's key as CQL has it.
        """
        super().__init__(f"{tombstones} tombstones met in the partition {name}")
        self.position = position
        self.tombstones = tombstones


class TombstoneBounds:
    """One node's thresholds of tombstones per partition, and the reports of reads that pass them.

    Attributes:
        warn_past: past this many the client gets a warning.
        fail_past: past this many the read fails.
        warned, failed: the numbers of such reads.
    """

    def __init__(
        self,
        warn_past: int = limits.TOMBSTONES_WARN,
        fail_past: int = limits.TOMBSTONES_FAIL,
        now_ns: Callable[[], int] = lambda: 0,
    ) -> None:
        """
        Args:
            now_ns: a clock that never goes back.
        """
        self.warn_past = min(warn_past, fail_past)
        self.fail_past = fail_past
        self.warned = 0
        self.failed = 0
        self._now_ns = now_ns
        self._logged: dict[tuple[bool, bytes], int] = {}
        """When each partition was logged, oldest first."""

    def warn(self, keys: TableKeys, position: bytes, tombstones: int, live_rows: int, query: str) -> str:
        """Count and log a read past the warning threshold; return the client's warning."""
        self.warned += 1
        query = " ".join(query[:QUERY_LENGTH_MAX].split())
        text = f"Read {live_rows} live rows and {tombstones} tombstone cells for query {query}"
        said = self._log(text, keys, position, is_failure=False)
        return (
            f"{text}; token {said['token']}, partition {said['partition']} of {said['keyspace']}.{said['table']}"
            " (see tombstone_warn)"
        )

    def fail(self, keys: TableKeys, position: bytes, tombstones: int) -> TooManyTombstones:
        """Count and log a read past the failure threshold; return the error to raise."""
        self.failed += 1
        text = f"Scanned over {tombstones} tombstones; query aborted"
        said = self._log(text, keys, position, is_failure=True)
        return TooManyTombstones(position, tombstones, said["partition"])

    def _log(self, text: str, keys: TableKeys, position: bytes, *, is_failure: bool) -> dict[str, str]:
        """Log a partition unless it was logged recently; return the fields that identify it."""
        partition = keys.partition_key(keys.partition_values(position))
        said = {
            "keyspace": keys.table.keyspace,
            "table": keys.table.name,
            "partition": keys.partition_text(position),
            "token": str(token(partition)),
        }
        now_ns = self._now_ns()
        logged, known = self._logged, (is_failure, keys.incarnation + position)
        while logged and now_ns - next(iter(logged.values())) >= limits.TOMBSTONES_LOGGED_AGAIN_NS:
            del logged[next(iter(logged))]
        if known not in logged and len(logged) < limits.TOMBSTONES_LOGGED_MAX:
            logged[known] = now_ns
            log.warning(text, **said)
        return said


class TombstoneWatch:
    """Counts the tombstones of one read, across all its streams.

    Attributes:
        position: the last partition with tombstones; b"" before the first.
        met: the count in that partition so far.
        most: the highest count in one partition, if it is past the warning threshold; else 0.
        worst: that partition.
    """

    __slots__ = ("_bounds", "fail_past", "met", "most", "position", "warn_past", "worst")

    def __init__(self, bounds: TombstoneBounds) -> None:
        self._bounds = bounds
        self.warn_past = bounds.warn_past
        self.fail_past = bounds.fail_past
        self.position = b""
        self.met = 0
        self.most = 0
        self.worst = b""

    def meet(self, keys: TableKeys, position: bytes, count: int) -> None:
        """Count tombstones of a partition.

        Raises:
            TooManyTombstones: there are too many in it.
        """
        if position != self.position:
            self.position = position
            self.met = 0
        self.met += count
        if self.met <= self.warn_past:
            return
        if self.met > self.most:
            self.most = self.met
            self.worst = position
        if self.met > self.fail_past:
            raise self._bounds.fail(keys, position, self.met)

    def warnings(self, keys: TableKeys, live_rows: int, query: str) -> list[str]:
        """Return, and log, the warning about the worst partition at the end of the read.

        Args:
            live_rows: the rows read in all partitions.
            query: the text of the statement.
        """
        if not self.most:
            return []
        return [self._bounds.warn(keys, self.worst, self.most, live_rows, query)]


NO_BOUNDS: Final = TombstoneBounds(1 << 62, 1 << 62)

UNWATCHED: Final = TombstoneWatch(NO_BOUNDS)
"""A watch without limits, for reads that can't meet many tombstones."""
