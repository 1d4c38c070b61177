"""The options of a run: parsed and checked once, immutable, and sent unchanged to every process."""

from __future__ import annotations

import math
from dataclasses import dataclass

from ourodb.base.trust import NO_TLS, Trust
from ourodb.cql.wire.codes import Consistency

STAMP_BYTES = 16
"""Bytes of the key and version at the start of a value, which ``verify`` needs."""
BATCH_ROWS_MAX = 100
"""Rows in a batch of a scan's preload."""


class BenchError(Exception):
    """The run can't proceed. The message is one line for the user."""


@dataclass(frozen=True, slots=True)
class Options:
    """The options of a run.

    Attributes:
        hosts: (address, port) pairs; connections go to them in turn.
        keys: rows in the table.
        rows_per_partition: in the wide table.
        slice_rows: rows that one range read returns.
        page_rows: rows in a page of a scan.
        apart: the difference between the two account numbers of a transfer.
        parts: if more than 1, the payee is instead any account in another of so many equal parts of the table.
        row_bytes: total size of a row's value columns.
        reads: share of requests that read, 0 to 1.
        rate: requests a second of all processes together; 0: as fast as possible.
        duration_s: length of the measurement; 0: until ``operations`` are done.
        operations: requests in the measurement; 0: until ``duration_s`` has passed.
        in_flight: outstanding requests on each connection.
        follow_leaders: send each request to its row's leader, if it has one, as Scylla's drivers do.
        follow_tokens: send each request to the node that owns its row's token, as most drivers do.
        trust: the TLS settings.
        replication: the map of CREATE KEYSPACE.
        timeout_s: give up on a server that is silent for this long.
    """

    workload: str = "kv"
    hosts: tuple[tuple[str, int], ...] = (("127.0.0.1", 9042),)
    keys: int = 100_000
    distribution: str = "uniform"
    zipf_exponent: float = 0.99
    rows_per_partition: int = 1_000
    slice_rows: int = 100
    page_rows: int = 5_000
    apart: int = 1
    parts: int = 1
    row_bytes: int = 128
    columns: int = 1
    reads: float = 0.5
    rate: float = 0.0
    duration_s: float = 30.0
    operations: int = 0
    warm_up_s: float = 5.0
    preload: bool = True
    processes: int = 1
    connections: int = 4
    in_flight: int = 128
    follow_leaders: bool = False
    protocol: int = 5
    compression: str = "none"
    consistency: str = "ONE"
    keyspace: str = "ouro_bench"
    replication: str = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
    drop: bool = False
    verify: bool = False
    user: str = ""
    password: str = ""
    trust: Trust = NO_TLS
    seed: int = 1
    timeout_s: float = 10.0
    follow_tokens: bool = False

    @property
    def is_routed(self) -> bool:
        """Whether a request's key decides on its connection."""
        return self.follow_leaders or self.follow_tokens

    @property
    def consistency_code(self) -> int:
        return int(Consistency[self.consistency])

    @property
    def wire_compression(self) -> str:
        return "" if self.compression == "none" else self.compression

    @property
    def create_keyspace(self) -> str:
        return f"CREATE KEYSPACE IF NOT EXISTS {self.keyspace} WITH replication = {self.replication}"

    @property
    def streams(self) -> int:
        """Requests in flight on each connection. A scan asks for one page after the other."""
        return 1 if self.workload == "scan" else self.in_flight

    @property
    def preload_rows(self) -> int:
        """Rows in a request of the preload. A scan's table is large, so it is loaded in batches of one partition."""
        if self.workload != "scan":
            return 1
        return max(rows for rows in range(1, BATCH_ROWS_MAX + 1) if self.rows_per_partition % rows == 0)

    def check(self) -> None:
        """Raise ``BenchError`` if an option is invalid or conflicts with another."""
        for what, value, choices in (
            ("consistency", self.consistency, tuple(Consistency.__members__)),
            ("protocol", self.protocol, (3, 4, 5)),
        ):
            if value not in choices:
                raise BenchError(f"{what} {value!r} is none of {', '.join(map(str, choices))}")
        for what, number, least in (
            ("keys", self.keys, 1),
            ("rows per partition", self.rows_per_partition, 1),
            ("slice", self.slice_rows, 1),
            ("page size", self.page_rows, 1),
            ("row size", self.row_bytes, 1),
            ("columns", self.columns, 1),
            ("processes", self.processes, 1),
            ("connections", self.connections, 1),
            ("in flight", self.in_flight, 1),
            ("rate", self.rate, 0),
            ("duration", self.duration_s, 0),
            ("operations", self.operations, 0),
            ("warm-up", self.warm_up_s, 0),
        ):
            if not least <= number < math.inf:
                raise BenchError(f"{what} must be at least {least}, not {number}")
        for what, number in (("rate", self.rate), ("duration", self.duration_s), ("warm-up", self.warm_up_s)):
            if number and not 0.001 <= number <= 1e9:
                raise BenchError(f"{what} must be 0, or between 0.001 and 1,000,000,000, not {number}")
        if not 0 <= self.reads <= 1:
            raise BenchError(f"the share of reads must be between 0 and 1, not {self.reads}")
        if self.distribution == "zipf" and not 0 < self.zipf_exponent < math.inf:
            raise BenchError(f"Zipf's exponent must be above 0, not {self.zipf_exponent}")
        if self.in_flight > 32_768:
            raise BenchError("a connection has 32768 streams, so no more requests can be in flight on it")
        if self.follow_leaders and self.protocol < 4:
            raise BenchError("protocol 3 has no way to say who leads; take 4 or 5 to follow leaders")
        if self.is_routed and self.workload in ("scan", "unprepared"):
            option = "--follow-leaders" if self.follow_leaders else "--follow-tokens"
            raise BenchError(f"{self.workload} binds no key that tells a node; leave {option} out")
        if self.columns > self.row_bytes:
            raise BenchError(f"{self.columns} columns need a row size of at least {self.columns} bytes")
        if self.verify and self.row_bytes < STAMP_BYTES:
            raise BenchError(f"verifying needs a row size of at least {STAMP_BYTES} bytes")
        if self.verify and not self.preload and self.reads:
            raise BenchError(
                "verifying needs the preload: without it a missing row can't be told from a lost one"
            )
        if not self.duration_s and not self.operations:
            raise BenchError("say when to stop: a duration or a number of operations")
        if self.workload == "transfer" and self.verify:
            raise BenchError("transfers aren't verified; SELECT sum(cents) tells whether all money is there")
        if self.workload == "condition" and self.verify:
            raise BenchError("conditional writes aren't verified; leave --verify out")
        if self.workload in ("append", "batch", "scan", "counter") and self.verify:
            raise BenchError(f"the workload {self.workload} isn't verified; leave --verify out")
        if self.workload == "transfer" and not 0 < self.apart < self.keys:
            raise BenchError(f"accounts that are {self.apart} apart need more than {self.keys} keys")
        if (
            self.workload in ("wide", "range", "append", "batch", "scan")
            and self.keys % self.rows_per_partition
        ):
            raise BenchError(
                f"{self.keys} keys don't make whole partitions of {self.rows_per_partition} rows"
            )
        if self.workload in ("range", "append", "batch") and self.slice_rows > self.rows_per_partition:
            raise BenchError(
                f"a partition has {self.rows_per_partition} rows, so a slice can't have {self.slice_rows}"
            )
        if not self.keyspace.replace("_", "a").isalnum() or not self.keyspace.isascii():
            raise BenchError(f"keyspace {self.keyspace!r} isn't a plain name")
