"""How far a standby cluster lags, what replay costs, and whether the archiver's and the replayer's memory is bounded.

    PYTHONPATH=build/compiled python -m benchmarks standby

A primary and a standby have three nodes each. They meet at moto's S3 server, which is 80 ms away from either.

- The lag is the time from a commit's acknowledgement until the standby shows it, while pgbench runs small transactions
  at half of what the primary can carry on this host.
- The memory is the peak of each job for one transaction, and for a backlog of transactions of 1,000 rows, each at one
  and ten times the size. The standby is cut off during the whole backlog, and the primary during its second half.
- The cost of replay is the processor time of the standby's busiest process for the larger transaction.

It prints an object of JSON for each.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from random import Random
from statistics import median
from typing import Any, Final
from unittest.mock import patch

import psycopg
from tests.postgres.standby.link import BUCKET, ROUND_TRIP_S, Link, bucket

from benchmarks.harness.jobs import ARCHIVER, REPLAYER, jobs_of, ouro, say
from benchmarks.harness.meter import processor_s, resident_mib, with_descendants
from benchmarks.harness.nodes import production_ring
from ourodb.cli.bench.options import BenchError
from ourodb.postgres.programs import find_programs
from ourodb.testing.process import until
from ourodb.testing.ring import Ring

TARGET: Final = f"{BUCKET}/standby"
TABLES: Final = """
    CREATE TABLE marks (mark int PRIMARY KEY);
    CREATE TABLE events (id bigint PRIMARY KEY, body text)"""
"""A row of ``events`` is one key."""
EVENTS: Final = """
    INSERT INTO events SELECT n, md5(n || 'a') || md5(n || 'b') || md5(n || 'c') || md5(n || 'd')
    FROM generate_series({}, {}) n"""
BACKLOG_ROWS: Final = 1_000
CLIENTS: Final = 12
MARK_EVERY_S: Final = 0.2
LOOK_EVERY_S: Final = 0.02
PATIENCE_S: Final = 150
ROW_PATIENCE_S: Final = 0.0002
"""A standby gets so much longer for each row that it has to catch up with."""

Row = dict[str, Any]


class Regions:
    def __init__(self, stack: ExitStack) -> None:
        port = stack.enter_context(bucket())
        self._links = [stack.enter_context(closing(Link(port))) for _ in range(2)]
        say("starting the primary and the standby")
        self._primary, self._standby = (stack.enter_context(_ring_behind(link)) for link in self._links)
        self._primary.psql(TABLES)
        self._pgbench("--initialize", "--init-steps=dtGp", "--quiet")
        say("taking a backup")
        ouro(self._primary, "backup", TARGET, "--every=24h", "--continuous")
        until(lambda: self._primary.nodes[0].status()["backups"]["last"], seconds=PATIENCE_S, pause_s=0.2)
        say("restoring it")
        ouro(self._standby, "restore", TARGET, "--replace", "--follow")
        self._standby.wait_for_postgres()
        self._writer, self._reader = (
            stack.enter_context(psycopg.connect(ring.postgres_url(), autocommit=True))
            for ring in (self._primary, self._standby)
        )
        self._marks = self._events = 0
        self._catch_up()

    def lag(self, seconds: int) -> Row:
        say("measuring the primary's capacity")
        capacity = self._transactions_per_s(max(seconds // 3, 1))
        self._catch_up()
        say(f"measuring the lag at half of {capacity:.0f} transactions a second")
        committed: dict[int, float] = {}
        lags_s, dice, due_s = [], Random(1), 0.0
        with ThreadPoolExecutor(1) as threads:
            load = threads.submit(self._transactions_per_s, seconds, f"--rate={capacity / 2}")
            while committed or not load.done():
                if time.monotonic() >= due_s and not load.done():
                    mark = self._mark()
                    committed[mark] = time.monotonic()
                    due_s = committed[mark] + dice.uniform(0, 2 * MARK_EVERY_S)
                shown = self._shown()
                lags_s += [
                    time.monotonic() - committed.pop(each) for each in list(committed) if each <= shown
                ]
                if committed and time.monotonic() - min(committed.values()) > PATIENCE_S:
                    raise BenchError("the standby doesn't follow")
                time.sleep(LOOK_EVERY_S)
        return {
            "figure": "lag",
            "median_s": round(median(lags_s), 2),
            "longest_s": round(max(lags_s), 2),
            "rate": round(load.result()),
            "round_trip_ms": round(ROUND_TRIP_S * 1e3),
        }

    def transaction(self, rows: int) -> Row:
        say(f"a transaction of {rows:,} rows")
        row: Row = {"figure": "transaction", "rows": rows}
        with self._peaks(row):
            before_s = self._standby_times_s()
            self._insert(rows)
            self._catch_up(rows)
        busiest_s = max(used_s - before_s.get(pid, 0) for pid, used_s in self._standby_times_s().items())
        return row | {"key_us": round(1e6 * busiest_s / rows, 1)}

    def backlog(self, rows: int) -> Row:
        say(f"a backlog of {rows:,} rows")
        row: Row = {"figure": "backlog", "rows": rows}
        with self._peaks(row):
            for link in reversed(self._links):
                link.cut()
                for _ in range(rows // BACKLOG_ROWS // 2):
                    self._insert(BACKLOG_ROWS)
            for link in self._links:
                link.heal()
            self._catch_up(rows)
        return row

    @contextmanager
    def _peaks(self, row: Row) -> Iterator[None]:
        """Add the peak memory of both jobs during the block to the row."""
        ((_, archiver),), ((_, replayer),) = (
            jobs_of(self._primary, ARCHIVER),
            jobs_of(self._standby, REPLAYER),
        )
        jobs = {"archiver_mib": archiver, "replayer_mib": replayer}
        for pid in jobs.values():
            # This resets the peak; see proc_pid_clear_refs(5).
            Path(f"/proc/{pid}/clear_refs").write_text("5")
        yield
        row |= {name: round(resident_mib(pid, "VmHWM")) for name, pid in jobs.items()}
        if not all(map(row.get, jobs)):
            raise BenchError(f"a job has ended during {row}")

    def _standby_times_s(self) -> dict[int, float]:
        times_s = {}
        for pid in with_descendants([node.pid for node in self._standby.nodes]):
            with suppress(OSError):
                times_s[pid] = processor_s([pid])
        return times_s

    def _insert(self, rows: int) -> None:
        self._writer.execute(EVENTS.format(self._events + 1, self._events + rows))
        self._events += rows

    def _mark(self) -> int:
        self._marks += 1
        self._writer.execute("INSERT INTO marks VALUES (%s)", [self._marks])
        return self._marks

    def _shown(self) -> int:
        ((mark,),) = self._reader.execute("SELECT coalesce(max(mark), 0) FROM marks").fetchall()
        return int(mark)

    def _catch_up(self, rows: int = 0) -> None:
        mark, seconds = self._mark(), PATIENCE_S + rows * ROW_PATIENCE_S
        until(lambda: self._shown() >= mark, lambda: "the standby doesn't catch up", seconds, pause_s=0.2)

    def _transactions_per_s(self, seconds: int, *options: str) -> float:
        small = ("--builtin=simple-update", "--no-vacuum", "--protocol=prepared", "--max-tries=10")
        report = self._pgbench(*small, f"--client={CLIENTS}", f"--time={seconds}", *options)
        return float(re.findall(r"tps = (\S+)", report)[0])

    def _pgbench(self, *options: str) -> str:
        command = [str(find_programs() / "pgbench"), *options, self._primary.postgres_url()]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise BenchError(done.stderr.strip())
        return done.stdout


@contextmanager
def _ring_behind(link: Link) -> Iterator[Ring]:
    with ExitStack() as stack:
        with patch.dict(os.environ, link.variables):
            ring = stack.enter_context(production_ring("--memory-mb=1024"))
        yield ring


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=int, default=24, help="of the load under which the lag is measured")
    parser.add_argument("--rows", type=int, default=40_000, help="of the smaller transaction and backlog")
    given = parser.parse_args()
    with ExitStack() as stack:
        regions = Regions(stack)
        print(json.dumps(regions.lag(given.seconds)))
        for measure in (regions.transaction, regions.backlog):
            for rows in (given.rows, 10 * given.rows):
                print(json.dumps(measure(rows)))
