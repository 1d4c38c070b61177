"""The same large COPY and DELETE in two tables, one ten times the other, while pgbench writes their other rows.

    PYTHONPATH=build/compiled python -m benchmarks large_writes
    python -m benchmarks large_writes --rows 60000 --table-rows 20000 --nodes 1

By default ten times ``--postgres-keys`` rows go into, and out of, tables of 0.5 and 5 million rows. Each time includes
a count of the written keys, which waits until the commit's intents are resolved.
"""

from __future__ import annotations

import argparse
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final

from benchmarks.harness.meter import resident_mib
from benchmarks.harness.nodes import production_ring
from benchmarks.postgres.backfill import connect
from ourodb.replication.kv.messages.protocol import LOCAL_PID_BITS
from ourodb.testing.ring import Ring

KEYS: Final = 50_000
RATIO_MAX: Final = 1.5


@contextmanager
def other_writers(ring: Ring, cursor: Any, table: str, rows: int) -> Iterator[None]:
    """Run pgbench on a table's first rows, and exit if one of its transactions fails."""
    cursor.execute("SELECT setting FROM pg_config WHERE name = 'BINDIR'")
    command = [
        Path(cursor.fetchone()[0], "pgbench"),
        "-n",
        "-c2",
        "-T86400",
        "-f-",
        ring.postgres_url(),
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as pgbench:
        assert pgbench.stdin is not None
        assert pgbench.stdout is not None
        pgbench.stdin.write(f"\\set id random(1, {rows})\nUPDATE {table} SET n = n + 1 WHERE id = :id;\n")
        pgbench.stdin.close()
        try:
            yield
        finally:
            # pgbench takes this signal for the end of its time, and reports.
            pgbench.send_signal(signal.SIGALRM)
            report = pgbench.stdout.read()
    if pgbench.returncode or "failed transactions: 0 " not in report:
        sys.exit(f"pgbench has failed:\n{report}")
    print("  pgbench:", *[line for line in report.splitlines() if line.startswith("latency average")])


def measure(ring: Ring, table_rows: int, rows: int) -> list[float]:
    """Return the seconds of the COPY and of the DELETE."""
    table, seconds = f"events_{table_rows}", []
    written = f"{table} WHERE id > {table_rows}"
    copy = f"COPY {table} (id) FROM PROGRAM 'seq {table_rows + 1} {table_rows + rows}'"
    print(f"{rows:,} rows in a table of {table_rows:,}")
    with closing(connect(ring)) as connection, connection.cursor() as cursor:
        cursor.execute(
            f"CREATE TABLE {table} (id int PRIMARY KEY, n int DEFAULT 0, filler char(84) DEFAULT '');"
            f"COPY {table} (id) FROM PROGRAM 'seq {table_rows}'; ANALYZE {table}"
        )
        with other_writers(ring, cursor, table, table_rows):
            for statement, expected in ((copy, rows), (f"DELETE FROM {written}", 0)):
                began = time.monotonic()
                cursor.execute(statement)
                committed = time.monotonic() - began
                cursor.execute(f"SELECT count(*) FROM {written}")
                if cursor.fetchone() != (expected,):
                    sys.exit(f"{statement} has left other than {expected} rows")
                seconds.append(time.monotonic() - began)
                print(
                    f"  {statement.split()[0]}: committed after {committed:.1f} s, read after {seconds[-1]:.1f} s"
                )
        pid = connection.get_backend_pid() % (1 << LOCAL_PID_BITS)
        node_mib = max(resident_mib(node.pid, "VmHWM") for node in ring.nodes)
        print(f"  peaks: backend {resident_mib(pid, 'VmHWM'):.0f} MiB, node {node_mib:.0f} MiB")
    return seconds


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rows", type=int, default=10 * KEYS)
    parser.add_argument("--table-rows", type=int, default=500_000, help="of the smaller table")
    parser.add_argument("--nodes", type=int, default=3)
    arguments = parser.parse_args()
    with production_ring("--memory-mb=1024", f"--postgres-keys={KEYS}", nodes=arguments.nodes) as ring:
        ring.let_all_serve()
        small, large = [measure(ring, arguments.table_rows * factor, arguments.rows) for factor in (1, 10)]
    ratio = max(late / early for early, late in zip(small, large, strict=True))
    print(f"the larger table takes up to {ratio:.2f} times as long")
    if ratio > RATIO_MAX:
        sys.exit(f"that is over {RATIO_MAX}")
