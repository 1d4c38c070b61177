"""What statistics and sizes cost, on nodes that all serve.

    python -m benchmarks table_statistics analyze --rows 10000000
    python -m benchmarks table_statistics poll --tables 1000

``analyze`` compares ANALYZE of so many rows with that of a tenth. One tenant among very many has half of them.
``poll`` compares the time of a repeated pg_database_size under pgbench with that on a plain PostgreSQL.
"""

from __future__ import annotations

import argparse
import re
import subprocess
from functools import partial
from statistics import median
from typing import Final

from benchmarks.harness.meter import Meter, median_pair, processor_s, settle
from benchmarks.harness.nodes import production_ring
from benchmarks.harness.postgres_cluster import replicated
from ourodb.postgres.programs import find_programs
from ourodb.testing.ring import Ring

ANALYZE_RATIO_MAX: Final = 2
ERROR_MAX: Final = 0.2
POLL_RATIO_MAX: Final = 3
POLLS: Final = 15


def psql(url: str, script: str) -> str:
    return subprocess.check_output(
        [find_programs() / "psql", "-XqAt", "-vON_ERROR_STOP=1", url], input=script, text=True
    )


def fill(url: str, rows: int) -> None:
    first, last = rows // 8, rows * 5 // 8
    load = f"""BEGIN;
        CREATE TABLE t{rows} (tenant int, id int, note text, PRIMARY KEY (tenant, id))
            WITH (autovacuum_enabled = off);
        INSERT INTO t{rows} SELECT CASE WHEN n BETWEEN {first} AND {last} THEN {first} ELSE n END / 10, n,
            repeat(md5(n::text), 2) FROM generate_series(1, {rows}) n;
        COMMIT"""
    psql(url, load)


def analyze(ring: Ring, most_rows: int, target: int) -> bool:
    """Print the table; return whether the cost and the estimates are within their bounds."""
    url, pids, sizes = (
        ring.postgres_url(node=0),
        [node.pid for node in ring.nodes],
        (most_rows // 10, most_rows),
    )
    meter, errors = Meter(pids), list[float]()

    def cost_s(rows: int) -> float:
        settle(pids)
        start, nodes_s = meter.read(), -processor_s(pids)
        psql(url, f"SET default_statistics_target = {target}; ANALYZE t{rows}")
        all_s, nodes_s = meter.read().used_s - start.used_s, nodes_s + processor_s(pids)
        estimates = f"""SELECT reltuples, most_common_freqs[1] FROM pg_class JOIN pg_stats ON tablename = relname
            WHERE relname = 't{rows}' AND attname = 'tenant'"""
        count, share = map(float, psql(url, estimates).split("|"))
        print(f"| {rows:,} | {all_s:.2f} | {nodes_s:.2f} | {count:,.0f} | {share:.2f} |")
        errors.append(max(abs(count / rows - 1), abs(2 * share - 1)))
        return all_s

    for rows in sizes:
        fill(url, rows)
    print(
        "| rows | CPU seconds | without the servers | reltuples | the large tenant's share |\n|"
        + " ---: |" * 5
    )
    small_s, large_s = median_pair(*(partial(cost_s, rows) for rows in sizes))
    print(f"the median pair: {small_s:.2f} and {large_s:.2f} s, or {large_s / small_s:.2f} times")
    return max(errors) <= ERROR_MAX and large_s <= ANALYZE_RATIO_MAX * small_s


def poll_ms(polled_url: str, written_url: str, tables: int) -> float:
    pgbench = find_programs() / "pgbench"
    table = "CREATE TABLE t{0} (id int PRIMARY KEY); INSERT INTO t{0} SELECT generate_series(1, 1000);"
    psql(written_url, "\n".join(map(table.format, range(tables))))
    subprocess.run([pgbench, "--initialize", written_url], check=True, capture_output=True)
    with subprocess.Popen(
        [pgbench, "-n", "--rate=50", "--time=3600", written_url], stdout=subprocess.DEVNULL
    ) as load:
        try:
            output = psql(
                polled_url,
                "\\timing\n" + "SELECT pg_database_size(current_database());\n\\! sleep 1\n" * POLLS,
            )
        finally:
            load.terminate()
    return median(map(float, re.findall(r"Time: ([\d.]+) ms", output)))


def main(parser: argparse.ArgumentParser) -> int:
    parser.add_argument("what", choices=("analyze", "poll"))
    parser.add_argument("--rows", type=int, default=10_000_000)
    parser.add_argument("--statistics-target", type=int, default=100)
    parser.add_argument("--tables", type=int, default=1_000)
    parser.add_argument("--nodes", type=int, default=3)
    arguments = parser.parse_args()
    with production_ring(nodes=arguments.nodes) as ring:
        ring.let_all_serve()
        if arguments.what == "analyze":
            return int(not analyze(ring, arguments.rows, arguments.statistics_target))
        ours = poll_ms(
            ring.postgres_url(node=0), ring.postgres_url(node=arguments.nodes - 1), arguments.tables
        )
    with replicated(find_programs()) as (url, _):
        plain = poll_ms(url, url, arguments.tables)
    print(f"the median poll of {arguments.tables:,} tables: {ours:.1f} ms, and {plain:.1f} ms on PostgreSQL")
    return int(ours > POLL_RATIO_MAX * plain)
