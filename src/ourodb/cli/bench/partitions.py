"""Workloads on whole partitions: ``append`` and ``batch`` make them longer, and ``scan`` reads all of them.

An append numbers its row by the clock, so the row lies behind those of earlier runs. Appends have a table of their own,
since scans and slices count on the rows of ``wide``.

An operation of a scan is one page. The generator reads only the head of a page, with the paging state and the number of
rows. A scan that has reached the end of the table, or has met an error, starts again.
"""

from __future__ import annotations

import struct
import time
from collections import deque
from dataclasses import replace
from typing import Final

from ourodb.cli.bench import workload
from ourodb.cli.bench.options import BenchError, Options
from ourodb.cli.bench.workload import (
    BATCH,
    INSERT,
    PAGE,
    SLICE,
    Operation,
    Statements,
    Workload,
    pack_key,
    pack_two_keys,
)
from ourodb.cql.wire.client_messages import decode_page, encode_parameters
from ourodb.cql.wire.codes import BATCH_UNLOGGED
from ourodb.cql.wire.requests import QueryParameters

BATCH_ROWS: Final = 10

_BATCH_HEAD: Final = struct.pack(">BH", BATCH_UNLOGGED, BATCH_ROWS)


def append_statements(options: Options) -> Statements:
    """Return the CQL statements of ``append``, whose reads return the newest rows of a partition."""
    statements = workload.statements_of(replace(options, workload="range"), "appended")
    if SLICE in statements.by_kind:
        statements.by_kind[SLICE] = statements.by_kind[SLICE].replace("AND row >= ?", "ORDER BY row DESC")
    return statements


def batch_statements(options: Options) -> Statements:
    """Return the CQL statements of ``batch``, which are those of ``append``."""
    statements = append_statements(options)
    if INSERT in statements.by_kind:
        statements.by_kind[BATCH] = statements.by_kind[INSERT]
    return statements


def scan_statements(options: Options) -> Statements:
    """Return the CQL statements of ``scan``."""
    statements = workload.statements_of(replace(options, workload="wide", reads=0.0))
    # With a star, the pages of protocols 3 and 4 would describe their columns each time.
    columns = ", ".join(f"c{index}" for index in range(options.columns))
    by_kind = {PAGE: f"SELECT partition, row, {columns} FROM {options.keyspace}.wide"}
    if options.preload:
        inserts = f"{statements.by_kind[INSERT]}; " * options.preload_rows
        by_kind[INSERT] = f"BEGIN UNLOGGED BATCH {inserts}APPLY BATCH"
    return statements._replace(by_kind=by_kind)


class Appends(Workload):
    """Generates one process's appends, and reads of the newest rows."""

    _row = 0
    _kind, _rows_at_once = INSERT, 1

    def draw(self, count: int) -> list[Operation]:
        """The next operations of the measured load; see ``Source``."""
        reads, chance, rows = self._options.reads, self._chance, self._options.rows_per_partition
        columns, make = self._columns, self.payloads.make
        row = max(self._row, time.time_ns())
        operations: list[Operation] = []
        for key in self._keys.draw(count):
            if chance() < reads:
                operations.append((SLICE, key, pack_key(8, key // rows)))
            else:
                values = b""
                for _ in range(self._rows_at_once):
                    row += 1
                    values += pack_two_keys(8, key // rows, 8, row) + columns(make(key, row))
                operations.append((self._kind, key, values))
        self._row = row
        return operations


class Batches(Appends):
    """Appends several rows in a request. An operation has the values of one row after those of another."""

    _kind, _rows_at_once = BATCH, BATCH_ROWS


def batch_body(statement: bytes, parameters: bytes, values: bytes) -> bytes:
    """Return an operation's unlogged BATCH. ``statement`` is what stands before the values of each row."""
    size = len(values) // BATCH_ROWS
    rows = [statement + values[at : at + size] for at in range(0, len(values), size)]
    return b"".join([_BATCH_HEAD, *rows, parameters])


class Scans(Workload):
    """Generates one process's requests for pages. An operation's number is that of the rows before its page."""

    def __init__(self, options: Options, process: int) -> None:
        super().__init__(options, process)
        self._next_pages: deque[Operation] = deque()

    def draw(self, count: int) -> list[Operation]:
        """The next pages of scans that are under way, and else first pages; see ``Source``."""
        pages = self._next_pages
        return [pages.popleft() if pages else self._page(0, None) for _ in range(count)]

    def turn_page(self, rows_before: int, flags: int, body: bytes) -> tuple[int, bool]:
        """Queue the page after this one. Return this one's rows, and whether the scan has ended with too few."""
        _, _, rows, width, _, state = decode_page(flags, body)
        if not width:
            raise BenchError("the server answered a SELECT with a result that isn't rows")
        if state is not None:
            self._next_pages.append(self._page(rows_before + rows, state))
        return rows, state is None and rows_before + rows < self._options.keys

    def preload_keys(self) -> range:
        """The first row of each batch that this process preloads."""
        rows = self._options.preload_rows
        return range(self._process * rows, self._options.keys, self._options.processes * rows)

    def insert(self, key: int) -> Operation:
        """Return the batch that starts with this row."""
        insert = super().insert
        return INSERT, key, b"".join([insert(key + row)[2] for row in range(self._options.preload_rows)])

    def _page(self, rows_before: int, state: bytes | None) -> Operation:
        options = self._options
        parameters = QueryParameters(options.consistency_code, True, [], None, options.page_rows, state)
        return PAGE, rows_before, encode_parameters(options.protocol, parameters)
