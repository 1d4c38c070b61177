"""The tables, the statements, and the stream of operations.

==========  ================================================  ==============================  =======================
workload    table                                             writes                          reads
==========  ================================================  ==============================  =======================
``kv``      ``kv (key, c0, ...)``                             one row by key                  one row by key
``wide``    ``wide (partition, row, c0, ...)``                one row of a partition          one row of a partition
``range``   ``wide``                                          one row of a partition          a slice of N rows
==========  ================================================  ==============================  =======================

The modules ``partitions`` and ``workloads`` have the other workloads.

Rows are numbered 0 to ``keys`` - 1; row n of the wide table is row n % R of partition n // R. So a skewed key
distribution makes hot partitions.

A row's value columns, joined, are its *payload*: the row's number and a version (8 bytes each), then a slice of a pool
of random bytes at an offset that depends on both. So any process can verify any payload, and the version identifies the
process that wrote it. Rows too short for number and version hold only the slice.

Keys are drawn uniformly, or by Zipf's law. Under Zipf's law key k (from 0) has a probability proportional to 1 / (k +
1) ** exponent, so a few keys get most of the requests. The draws are exact for any number of keys and any exponent
above 0, and need no table: rejection-inversion inverts the integral of the smooth curve, and rejects the small area by
which it exceeds the steps.

Source: Hörmann and Derflinger 1996, "Rejection-inversion to generate variates from monotone discrete distributions".
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import partial
from itertools import islice
from math import exp, expm1, log, log1p
from random import Random
from typing import Final, NamedTuple

from ourodb.cli.bench.options import STAMP_BYTES, Options

INSERT: Final = 0
READ: Final = 1
SLICE: Final = 2
TRANSFER: Final = 3
CONDITION: Final = 4
COUNT: Final = 5
PAGE: Final = 6
BATCH: Final = 7
KIND_NAMES: Final = ("insert", "read", "slice", "transfer", "condition", "count", "page", "batch")

_POOL_BYTES: Final = 1 << 16
_POOL_MASK: Final = _POOL_BYTES - 1
_SPREAD_KEY: Final = 0x9E3779B1
_SPREAD_VERSION: Final = 0x85EBCA6B
_VERSION_SHIFT: Final = 40

pack_key = struct.Struct(">iq").pack
pack_two_keys = struct.Struct(">iqiq").pack
_pack_stamp = struct.Struct(">qq").pack
_unpack_stamp = struct.Struct(">qq").unpack_from

Operation = tuple[int, int, bytes]
"""(kind, number of the row or of a slice's first row, the encoded [value]s of the EXECUTE)

For a statement without markers the bytes are the EXECUTE's parameters; for one that isn't prepared, the QUERY's body.
"""


Source = Callable[[int], list[Operation]]
"""Gives so many of the next operations of a phase; fewer when there are no more."""


class Payloads:
    """Builds and verifies the payloads of rows."""

    def __init__(self, row_bytes: int, seed: int) -> None:
        self._row_bytes = row_bytes
        self._stamped = row_bytes >= STAMP_BYTES
        self._pool_bytes = row_bytes - STAMP_BYTES if self._stamped else row_bytes
        self._pool = Random(seed).randbytes(_POOL_BYTES + self._pool_bytes)

    def make(self, key: int, version: int) -> bytes:
        """Return the payload of one version of a row."""
        place = key * _SPREAD_KEY + version * _SPREAD_VERSION & _POOL_MASK
        filling = self._pool[place : place + self._pool_bytes]
        return _pack_stamp(key, version) + filling if self._stamped else filling

    def key_of(self, payload: bytes) -> int:
        """The row's number in a payload; -1 when it is too short to hold one."""
        return int(_unpack_stamp(payload)[0]) if len(payload) >= STAMP_BYTES else -1

    def is_right(self, key: int, payload: bytes) -> bool:
        """Whether this is the payload of some version of the row. Needs rows of at least ``STAMP_BYTES``."""
        if len(payload) != self._row_bytes:
            return False
        found_key, version = _unpack_stamp(payload)
        return bool(found_key == key) and payload == self.make(key, version)


class Statements(NamedTuple):
    """The CQL of the table and of the prepared statements.

    Attributes:
        by_kind: the statements to prepare, by kind of operation; only those that the run needs.
    """

    table: str
    by_kind: dict[int, str]


def statements_of(options: Options, table: str = "") -> Statements:
    """Return the run's CQL statements; with ``table``, for a table of that name."""
    columns = [f"c{index}" for index in range(options.columns)]
    key_columns = ["key"] if options.workload == "kv" else ["partition", "row"]
    name = f"{options.keyspace}.{table or ('kv' if options.workload == 'kv' else 'wide')}"
    defined = ", ".join([f"{key} bigint" for key in key_columns] + [f"{column} blob" for column in columns])
    values = ", ".join(columns)
    where = " AND ".join(f"{key} = ?" for key in key_columns)
    by_kind = {}
    if options.reads < 1 or options.preload:
        markers = ", ".join("?" * (len(key_columns) + len(columns)))
        by_kind[INSERT] = f"INSERT INTO {name} ({', '.join(key_columns)}, {values}) VALUES ({markers})"
    if options.reads and options.workload == "range":
        by_kind[SLICE] = (
            f"SELECT {values} FROM {name} WHERE partition = ? AND row >= ? LIMIT {options.slice_rows}"
        )
    elif options.reads:
        by_kind[READ] = f"SELECT {values} FROM {name} WHERE {where}"
    return Statements(
        f"CREATE TABLE IF NOT EXISTS {name} ({defined}, PRIMARY KEY ({', '.join(key_columns)}))", by_kind
    )


class Workload:
    """Generates one process's operations."""

    def __init__(self, options: Options, process: int) -> None:
        """``process`` counts from 0. Each process draws its own keys and numbers its own versions."""
        random = Random(options.seed << 16 | process)
        self.payloads = Payloads(options.row_bytes, options.seed)
        self._options = options
        self._process = process
        self._chance = random.random
        self._version = process << _VERSION_SHIFT
        self._keys = (
            ZipfKeys(options.keys, options.zipf_exponent, random)
            if options.distribution == "zipf"
            else UniformKeys(options.keys, random)
        )
        self._key_values = _key_encoder(options)
        self._columns = _columns_encoder(options)

    def draw(self, count: int) -> list[Operation]:
        """The next operations of the measured load; see ``Source``."""
        reads, chance = self._options.reads, self._chance
        key_values, columns, make = self._key_values, self._columns, self.payloads.make
        ranged = self._options.workload == "range"
        read_kind = SLICE if ranged else READ
        if reads == 1 and not ranged:
            return [(READ, key, key_values(key)) for key in self._keys.draw(count)]
        version = self._version
        operations: list[Operation] = []
        append = operations.append
        for key in self._keys.draw(count):
            if reads and (reads == 1 or chance() < reads):
                if ranged:
                    key = self._slice_start(key)
                append((read_kind, key, key_values(key)))
            else:
                version += 1
                append((INSERT, key, key_values(key) + columns(make(key, version))))
        self._version = version
        return operations

    def preload(self) -> Source:
        """Return a source that inserts this process's share of the rows, once each."""
        keys = iter(self.preload_keys())
        return lambda count: list(map(self.insert, islice(keys, count)))

    def preload_keys(self) -> range:
        """The numbers of the rows that this process preloads."""
        return range(self._process, self._options.keys, self._options.processes)

    def insert(self, key: int) -> Operation:
        """Return the insert of one row, with a new version."""
        self._version += 1
        return INSERT, key, self._key_values(key) + self._columns(self.payloads.make(key, self._version))

    def judge(self, kind: int, key: int, rows: list[list[bytes | None]]) -> tuple[int, int]:
        """Return how many rows of a response are missing, and how many hold data that was never written there."""
        expected = self._options.slice_rows if kind == SLICE else 1
        payloads = [b"".join([cell or b"" for cell in cells]) for cells in rows]
        right = {
            stamped_key
            for payload in payloads
            if key <= (stamped_key := self.payloads.key_of(payload)) < key + expected
            and self.payloads.is_right(stamped_key, payload)
        }
        missing = max(expected - len(rows), 0)
        return missing, expected - missing - len(right) + max(len(rows) - expected, 0)

    def found_rows(self, key: int, rows: list[list[bytes | None]]) -> str:
        """Describe a wrong response: the row numbers in its payloads, relative to ``key``."""
        found = [self.payloads.key_of(b"".join([cell or b"" for cell in cells])) - key for cells in rows]
        return f"read at row {key} found {found}"

    def answer_bytes_min(self, kind: int) -> int:
        """Return the minimum body size of a response to a read that found its rows."""
        if kind not in (READ, SLICE):
            return 0
        return self._options.row_bytes * (self._options.slice_rows if kind == SLICE else 1)

    def _slice_start(self, key: int) -> int:
        """The nearest row from which a whole slice fits into the partition."""
        row = key % self._options.rows_per_partition
        return key - max(row + self._options.slice_rows - self._options.rows_per_partition, 0)


def _key_encoder(options: Options) -> Callable[[int], bytes]:
    """Return a function that encodes a row's number as the [value]s of its key columns."""
    if options.workload == "kv":
        return partial(pack_key, 8)
    rows = options.rows_per_partition
    return lambda key: pack_two_keys(8, key // rows, 8, key % rows)


def column_slices(options: Options) -> list[slice]:
    """Return where each value column lies in a payload; they are of nearly equal length."""
    size, count = options.row_bytes, options.columns
    return [slice(size * index // count, size * (index + 1) // count) for index in range(count)]


def _columns_encoder(options: Options) -> Callable[[bytes], bytes]:
    """Return a function that splits a payload into the [value]s of the value columns."""
    pieces = [((piece.stop - piece.start).to_bytes(4, "big"), piece) for piece in column_slices(options)]
    if len(pieces) == 1:
        length: bytes = pieces[0][0]
        return length.__add__
    return lambda payload: b"".join([length + payload[piece] for length, piece in pieces])


class UniformKeys:
    """Draws all keys with equal probability."""

    def __init__(self, key_count: int, random: Random) -> None:
        self._key_count = key_count
        self._random = random.random

    def draw(self, count: int) -> list[int]:
        """The next ``count`` keys, each in [0, number of keys)."""
        random, key_count = self._random, self._key_count
        return [int(random() * key_count) for _ in range(count)]


class ZipfKeys:
    """Draws keys by Zipf's law. Key 0 is the most frequent."""

    def __init__(self, key_count: int, exponent: float, random: Random) -> None:
        assert key_count > 0
        assert exponent > 0
        self._key_count = key_count
        self._exponent = exponent
        self._random = random.random
        self._start = self._integral(1.5) - 1.0
        self._span = self._integral(key_count + 0.5) - self._start
        self._sure = 2.0 - self._inverse(self._integral(2.5) - self._density(2.0))

    def draw(self, count: int) -> list[int]:
        """The next ``count`` keys, each in [0, number of keys)."""
        random, start, span, sure, key_count = (
            self._random, self._start, self._span, self._sure, self._key_count,
        )  # fmt: skip
        inverse, integral, density = self._inverse, self._integral, self._density
        keys: list[int] = []
        while len(keys) < count:
            area = start + random() * span
            x = inverse(area)
            rank = min(max(int(x + 0.5), 1), key_count)
            if rank - x <= sure or area >= integral(rank + 0.5) - density(rank):
                keys.append(rank - 1)
        return keys

    def _density(self, x: float) -> float:
        return exp(-self._exponent * log(x))

    def _integral(self, x: float) -> float:
        """Antiderivative of the density: (x ** (1 - s) - 1) / (1 - s), and log(x) where s is 1."""
        log_x = log(x)
        return _expm1_ratio((1.0 - self._exponent) * log_x) * log_x

    def _inverse(self, area: float) -> float:
        scaled = max(area * (1.0 - self._exponent), -1.0)
        return exp(_log1p_ratio(scaled) * area)


def _expm1_ratio(x: float) -> float:
    """(e**x - 1) / x, also near 0."""
    return expm1(x) / x if abs(x) > 1e-8 else 1.0 + x / 2.0 * (1.0 + x / 3.0)


def _log1p_ratio(x: float) -> float:
    """log(1 + x) / x, also near 0."""
    return log1p(x) / x if abs(x) > 1e-8 else 1.0 - x * (0.5 - x / 3.0)
