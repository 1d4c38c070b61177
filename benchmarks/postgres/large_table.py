"""A large table moves into three serving nodes while it is written, and is then maintained under load.

    PYTHONPATH=build/compiled python -m benchmarks large_table --rows 50000000

The table has a primary key and two more indexes, and each node has 1 GiB. After the switch, pgbench reads and updates
rows through every server. Meanwhile the table takes a COPY and a DELETE of two million rows (or a tenth of its rows,
if that is less), ANALYZE, a concurrent index, a dump and a rolling restart. The steps of the COPY and the DELETE last
until the nodes have resolved the commit's intents, so that this work isn't counted for the next step.

The run fails if a statement fails, except on a node that is stopping, if the move has had to mend a row, if a count is
wrong, or if a node's process has ever had more than its memory. The source and the nodes keep their data in TMPDIR.
The nodes' logs stay in reports/large_table.
"""

from __future__ import annotations

import argparse
import json
import math
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from threading import Event
from typing import Final

import psycopg
from tests.harness.postgres import Postgres

from benchmarks.harness.meter import Meter, processor_s, resident_mib, with_descendants
from benchmarks.harness.nodes import production_ring
from benchmarks.postgres.restarts import Transaction, kept_logs, ouro, run_pgbench, start
from ourodb.client.admin import stream
from ourodb.postgres.programs import find_programs
from ourodb.testing.ring import Ring, RingError

DATABASE: Final = "shop"
NODE_MIB: Final = 1024
CHANGED_ROWS_MAX: Final = 2_000_000
COPIES: Final = 3
KEYS_OF_ROW: Final = 3
RESOLUTION_S_MAX: Final = 1800
ROUND_S: Final = 5
PROGRESS_S: Final = 30
ROWS: Final = """SELECT n, hashint8(n) % 1000000, timestamptz '2026-01-01Z' + n * interval '1 s', 0, md5(n::text)
    FROM generate_series({}::int8, {}) n"""
SCRIPT: Final = r"""
\set read random({first}, {last})
\set written random({first}, {last})
SELECT cents FROM orders WHERE id = :read;
UPDATE orders SET cents = cents + 1 WHERE id = :written;
"""
STAGES: Final = {
    "rehearsal": "Copying",
    "copy": "Building",
    "indexes": "Verifying",
    "verification": "Verified, and in step",
}
"""The stages of the move, each with the words that follow it."""


class Trial:
    """Attributes:
    missed: what fails the run.
    figures: a line for each step.
    """

    def __init__(self, ring: Ring, source: str, rows: int, rate: float) -> None:
        self.missed: list[str] = []
        self.figures: list[str] = []
        self._ring, self._source, self._rows, self._rate = ring, source, rows, rate
        self._changed = min(rows // 10, CHANGED_ROWS_MAX)
        # Each of these has one host, so a client has no other to turn to after a short timeout.
        self._urls = [
            f"{ring.postgres_url(DATABASE, node=node.number)}&connect_timeout=30" for node in ring.nodes
        ]
        self._import = [
            sys.executable,
            "-m",
            "ourodb.cli",
            "import",
            source,
            "--into",
            ring.postgres_url(DATABASE),
        ]
        self._peaks_mib = [0.0] * len(ring.nodes)
        self._away: dict[int, tuple[float, float]] = {}
        self._script = ring.folder / "orders.sql"
        self._script.write_text(SCRIPT.format(first=self._changed + 1, last=rows))

    def run(self) -> None:
        with self._step("filling the source"):
            self._fill()
        self._move()
        steps: dict[str, Callable[[], object]] = {
            "no other work": partial(time.sleep, 2 * ROUND_S),
            f"COPY of {self._changed:,} rows": partial(self._until_resolved, self._copy),
            f"DELETE of {self._changed:,} rows": partial(self._until_resolved, self._delete),
            "ANALYZE": partial(self._execute, "ANALYZE orders"),
            "CREATE INDEX CONCURRENTLY": partial(
                self._execute, "CREATE INDEX CONCURRENTLY ON orders (cents)"
            ),
            "pg_dump": self._dump,
            "rolling restart": self._restart,
        }
        for title, work in steps.items():
            with self._pgbench(title, self._urls), self._step(title):
                try:
                    work()
                except (psycopg.Error, subprocess.CalledProcessError, RingError) as failure:
                    self._miss(f"{title}: {failure}")
        files = subprocess.run(["du", "-sm", self._ring.folder], capture_output=True, text=True, check=False)
        self._report(f"files of all nodes: {int(files.stdout.split()[0]):,} MiB")
        self._report(f"peak memory of the nodes: {_mib(self._peaks_mib)}")
        if max(self._peaks_mib) > NODE_MIB:
            self._miss(f"a node has had more than {NODE_MIB:,} MiB")

    # The steps

    def _fill(self) -> None:
        with psycopg.connect(self._source, autocommit=True) as source:
            source.execute(
                "CREATE TABLE orders (id int8, customer int, at timestamptz, cents int, note text)"
            )
            source.execute(f"INSERT INTO orders {ROWS.format(1, self._rows)}")
            source.execute("ALTER TABLE orders ADD PRIMARY KEY (id)")
            source.execute("CREATE INDEX ON orders (customer); CREATE INDEX ON orders (at)")
            source.execute("VACUUM ANALYZE orders")

    def _move(self) -> None:
        with subprocess.Popen([*self._import, "--follow"], stderr=subprocess.PIPE, text=True) as follower:
            assert follower.stderr
            try:
                with self._pgbench("the move", [self._source]):
                    for stage, words in STAGES.items():
                        with self._step(f"move: {stage}"):
                            _echo_until(follower.stderr, words)
            finally:
                follower.terminate()
        with self._step("move: switch"):
            [table] = json.loads(subprocess.check_output([*self._import, "--switch", "--json"]))["tables"]
        self._expect("moved rows", table["cluster_rows"], self._rows)
        self._expect("mended rows", table["mended"], 0)

    def _copy(self) -> None:
        query = ROWS.format(self._rows + 1, self._rows + self._changed)
        with (
            psycopg.connect(self._source) as source,
            psycopg.connect(self._urls[0], autocommit=True) as target,
        ):
            cursor = target.cursor()
            with (
                source.cursor().copy(f"COPY ({query}) TO STDOUT") as lines,
                cursor.copy("COPY orders FROM STDIN") as copy,
            ):
                for line in lines:
                    copy.write(line)
            self._expect("copied rows", cursor.rowcount, self._changed)

    def _delete(self) -> None:
        self._expect(
            "deleted rows", self._execute(f"DELETE FROM orders WHERE id <= {self._changed}"), self._changed
        )

    def _until_resolved(self, change: Callable[[], None]) -> None:
        """Run a large change, and wait until every replica has written its keys."""
        began_s, wanted = time.monotonic(), self._keys_written() + COPIES * KEYS_OF_ROW * self._changed
        change()
        self._report(f"  the next step's statement has committed after {time.monotonic() - began_s:,.1f} s")
        while self._keys_written() < wanted:
            if time.monotonic() > began_s + RESOLUTION_S_MAX:
                raise RingError("the nodes haven't resolved the commit")
            time.sleep(1)

    def _keys_written(self) -> float:
        total = 0.0
        for node in self._ring.nodes:
            with stream(node.admin, "/metrics", who=self._ring.operator) as response:
                found = re.findall(r"(?m)^ouro_postgres_keys_written_total (\S+)$", response.read().decode())
            total += sum(map(float, found))
        return total

    def _execute(self, statement: str) -> int:
        with psycopg.connect(self._urls[1], autocommit=True) as target:
            return int(target.execute(statement).rowcount)

    def _dump(self) -> None:
        with subprocess.Popen([find_programs() / "pg_dump", self._urls[2]], stdout=subprocess.PIPE) as dump:
            assert dump.stdout
            self._expect("dumped rows", sum(line[:1].isdigit() for line in dump.stdout), self._rows)
        self._expect("the exit code of pg_dump", dump.returncode, 0)

    def _restart(self) -> None:
        for node in self._ring.nodes:
            ouro(node, "ok-to-stop", "--wait")
            stopped = time.time()
            node.stop()
            start(node)
            self._away[node.number] = stopped, time.time() + 1
            print(f"  node {node.number} was away for {time.time() - stopped:.0f} s")

    # Measuring

    @contextmanager
    def _pgbench(self, title: str, urls: Sequence[str]) -> Iterator[None]:
        def keep_rate(server: int) -> None:
            options = (f"-T{ROUND_S}", f"-f{self._script}", f"--rate={self._rate / len(urls)}")
            while not ended.is_set():
                found.extend(run_pgbench(self._ring.folder, server, urls[server], *options))

        ended, found, began_s = Event(), list[Transaction](), time.monotonic()
        with ThreadPoolExecutor(len(urls)) as threads:
            clients = threads.map(keep_rate, range(len(urls)))
            try:
                time.sleep(1)
                yield
            finally:
                ended.set()
            list(clients)
        counted = [one for one in found if not self._is_on_stopping_node(one)]
        errors = [one.error for one in counted if one.error]
        times_ms = sorted(1000 * (one.ended - one.began) for one in counted if not one.error)
        if times_ms:
            self._report(
                f"  pgbench during {title}: {len(times_ms) / (time.monotonic() - began_s):,.0f} a second, median"
                f" {times_ms[len(times_ms) // 2]:,.1f} ms, 99th percentile {times_ms[len(times_ms) * 99 // 100]:,.0f}"
                f" ms, longest {times_ms[-1]:,.0f} ms, {len(errors)} failed"
            )
        if errors or not times_ms:
            self._miss(f"pgbench during {title}: {errors[:3] or 'no transaction has ended'}")

    def _is_on_stopping_node(self, transaction: Transaction) -> bool:
        stopped, returned = self._away.get(transaction.server, (math.inf, 0))
        return transaction.ended >= stopped and transaction.began <= returned

    @contextmanager
    def _step(self, title: str) -> Iterator[None]:
        """Time a step, and watch the memory of each node, and the private memory of the largest process below one."""

        def state() -> str:
            return (
                f"{title}: {time.monotonic() - began_s:,.1f} s; nodes up to {_mib(most[:-1])}, a backend up to"
                f" {_mib(most[-1:])}; {shutil.disk_usage(self._ring.folder).free / 1e9:,.1f} GB of disk free"
            )

        def watch() -> None:
            print_at_s = began_s + PROGRESS_S
            while not ended.wait(0.5):
                self._note_memory(most)
                if time.monotonic() > print_at_s:
                    print_at_s += PROGRESS_S
                    print(f"  still {state()}")
            self._note_memory(most)

        ended, began_s, most = Event(), time.monotonic(), [0.0] * (len(self._ring.nodes) + 1)
        pids = self._pids()
        before_s, before_all_s = processor_s(pids), Meter(pids).read().used_s
        with ThreadPoolExecutor(1) as thread:
            watcher = thread.submit(watch)
            try:
                yield
            finally:
                ended.set()
            watcher.result()
        self._report(state())
        if pids == self._pids():
            self._report(
                f"  CPU time of the nodes: {processor_s(pids) - before_s:,.0f} s, and with their servers"
                f" {Meter(pids).read().used_s - before_all_s:,.0f} s"
            )

    def _pids(self) -> list[int]:
        return [node.pid for node in self._ring.nodes]

    def _note_memory(self, most: list[float]) -> None:
        for at, node in enumerate(self._ring.nodes):
            pid, *children = with_descendants([node.pid])
            most[at] = max(most[at], resident_mib(pid))
            most[-1] = max([most[-1], *(resident_mib(child, "RssAnon") for child in children)])
            self._peaks_mib[at] = max(self._peaks_mib[at], resident_mib(pid, "VmHWM"))

    def _expect(self, what: str, found: int, wanted: int) -> None:
        if found != wanted:
            self._miss(f"{what}: {found:,} instead of {wanted:,}")

    def _miss(self, text: str) -> None:
        self.missed.append(text)
        print(f"MISSED: {text}")

    def _report(self, line: str) -> None:
        self.figures.append(line)
        print(line)


def _mib(sizes: Sequence[float]) -> str:
    return f"{' / '.join(f'{one:,.0f}' for one in sizes)} MiB"


def _echo_until(lines: Iterator[str], words: str) -> None:
    for line in lines:
        print(f"  | {line}", end="")
        if line.startswith(words):
            return
    raise RingError("the move has ended early")


def main(parser: argparse.ArgumentParser) -> str | None:
    parser.add_argument("--rows", type=int, default=50_000_000)
    parser.add_argument(
        "--rate", type=float, default=60, help="pgbench's transactions a second, on all servers"
    )
    options = parser.parse_args()
    with (
        production_ring(f"--memory-mb={NODE_MIB}") as ring,
        kept_logs(ring, Path("reports/large_table")),
        Postgres(programs=find_programs(), shared_buffers="256MB", maintenance_work_mem="256MB") as server,
    ):
        trial = Trial(ring, server.url(server.new_database(name=DATABASE)), options.rows, options.rate)
        try:
            trial.run()
        finally:
            print(f"\nWith {options.rows:,} rows:", *trial.figures, sep="\n")
    return "\n".join(trial.missed) or None
