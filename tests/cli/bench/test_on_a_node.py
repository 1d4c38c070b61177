"""Appends, scans, counters and unprepared statements against a real node.

Were these to fail, a server would refuse a workload's requests, or a workload would do other work than it reports.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest
from tests.cli.bench.servers import Sums, count_of

from ourodb.cli.bench import partitions
from ourodb.cli.bench.generator import Generator, Phase, clock, connect
from ourodb.cli.bench.options import Options
from ourodb.cli.bench.run import prepare_schema
from ourodb.cli.bench.workload import Payloads
from ourodb.cli.bench.workloads import statements_of
from ourodb.client.connection import Client
from ourodb.cql.wire.client_messages import Page
from ourodb.testing import cluster

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def base() -> Iterator[Options]:
    with cluster(nodes=1) as ring:
        hosts = ((ring.contact_points[0], ring.port),)
        yield Options(
            hosts=hosts, keys=300, rows_per_partition=150, connections=2, in_flight=4, timeout_s=60.0
        )


@pytest.fixture(params=[(4, "lz4"), (5, "none")], ids=str)
def options(base: Options, request: pytest.FixtureRequest) -> Options:
    protocol, compression = request.param
    return replace(base, protocol=protocol, compression=compression, keyspace=f"v{protocol}")


def measured(options: Options, requests: int) -> Sums:
    options.check()
    prepare_schema(options)
    sums = Sums()
    generator = Generator(options, 0, sums)
    if options.preload:
        generator.run(Phase("preload", clock()), generator.workload.preload())
        assert sums.histogram().total == options.keys // options.preload_rows
        sums.intervals.clear()
    generator.run(count_of(requests), generator.workload.draw)
    generator.close()
    assert (sums.errors(), sums.histogram().total) == ({}, requests)
    return sums


def missing(sums: Sums) -> int:
    return sum(interval.missing for interval in sums.intervals)


def rows(options: Options, columns: str, table: str) -> list[list[bytes]]:
    client = connect(options, options.hosts[0])
    found = client.query(f"SELECT {columns} FROM {options.keyspace}.{table}")
    client.close()
    return [[cell or b"" for cell in row] for row in found]


def test_appends_lie_behind_all_earlier_rows(options: Options) -> None:
    options = replace(options, workload="append", reads=0.0)
    measured(options, 40)
    before = {tuple(row) for row in rows(options, "partition, row", "appended")}
    measured(replace(options, preload=False), 40)
    new = {tuple(row) for row in rows(options, "partition, row", "appended")} - before
    assert (len(before), len(new), len({partition for partition, _ in new})) == (340, 40, 2)
    assert min(row for _, row in new) > max(row for _, row in before)
    assert missing(measured(replace(options, preload=False, reads=1.0), 10)) == 0


def test_a_scan_counts_each_row_once_and_starts_again(
    options: Options, monkeypatch: pytest.MonkeyPatch
) -> None:
    decode_page = partitions.decode_page

    def only_the_head(flags: int, body: bytes) -> Page:
        page = decode_page(flags, body)
        assert not page.specs, "each page would describe its columns"
        assert page.body is body
        return page

    monkeypatch.setattr(partitions, "decode_page", only_the_head)
    options = replace(options, workload="scan", page_rows=80, connections=1)
    sums = measured(options, 4 + 1)
    assert (sum(interval.scanned for interval in sums.intervals), missing(sums)) == (300 + 80, 0)
    payloads = Payloads(options.row_bytes, options.seed)
    for partition, row, payload in rows(options, "partition, row, c0", "wide"):
        assert payloads.is_right(int.from_bytes(partition) * 150 + int.from_bytes(row), payload)
    assert missing(measured(replace(options, keys=450, preload=False), 4)) == 1


def test_each_batch_appends_ten_rows(options: Options) -> None:
    options = replace(options, workload="batch", keyspace=f"batch_{options.protocol}", columns=2)
    measured(replace(options, reads=0.0, preload=False), 7)
    assert len(rows(options, "row", "appended")) == 70


def test_batches_go_on_if_the_node_does_not_know_their_statement(
    options: Options, monkeypatch: pytest.MonkeyPatch
) -> None:
    prepare = Client.prepare
    monkeypatch.setattr(Client, "prepare", lambda *given: prepare(*given)._replace(statement_id=bytes(16)))
    options = replace(options, workload="batch", keyspace=f"unknown_{options.protocol}")
    measured(replace(options, reads=0.0, preload=False), 20)
    assert len(rows(options, "row", "appended")) == 200


def test_counters_hold_every_addition(options: Options) -> None:
    options = replace(options, workload="counter", keys=10, reads=0.0)
    measured(options, 50)
    assert sum(int.from_bytes(hits) for (hits,) in rows(options, "hits", "counters")) == 10 + 50
    assert missing(measured(replace(options, preload=False, reads=1.0), 10)) == 0


def test_literals_write_and_read_the_rows_of_kv(options: Options) -> None:
    options = replace(options, workload="unprepared", keys=20, columns=3, verify=True)
    assert statements_of(options).by_kind == {}
    assert sum(interval.verified for interval in measured(options, 60).intervals) > 10
