"""What a rolling restart and the loss of a zone cost the clients of six serving nodes in three zones.

    PYTHONPATH=build/compiled python -m benchmarks restarts

pgbench runs on every server, at half the rate that the cluster reaches. Beside it, each server has transactions of
30 s with rows in several ranges. The run fails unless all of this holds:

- A rolling restart by the manual's steps fails no transaction on another server, and none of pgbench's takes 3 s.
- A backup after it reaches back to before it, and the rows of then can be read.
- A node that has missed 100 MB gets at most twice that. All traffic of the loopback counts, so use a quiet machine.
- When a zone stops answering, every other server commits again within 10 s.

With --pauses it only loses each zone in turn, judges nothing, and prints an object of JSON for each zone.
The nodes' logs stay in reports/restarts.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from threading import Event
from typing import Final, NamedTuple

import psycopg

from benchmarks.harness.meter import loopback_bytes
from benchmarks.harness.nodes import production_ring
from benchmarks.postgres.applications.servers import Nodes
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.postgres.programs import find_programs
from ourodb.testing.process import until
from ourodb.testing.ring import Ring, RingError, RingNode

LOGS: Final = Path("reports/restarts")
NODES: Final = 6
ZONES: Final = 3
ROUND_S: Final = 15
LONG_S: Final = 30
HELD_S_MAX: Final = 3
OUTAGE_S_MAX: Final = 10
MISSED_MB: Final = 100
BALANCES: Final = "SELECT sum(abalance), count(*) FROM pgbench_accounts"


class Transaction(NamedTuple):
    """One transaction of a client, in seconds of the wall clock."""

    server: int
    began: float
    ended: float
    error: str = ""


def run_pgbench(folder: Path, server: int, url: str, *options: str) -> list[Transaction]:
    """Run two clients on one server. If pgbench aborts, that counts as a failed transaction."""
    found = []
    prefix = folder / f"pgbench{server}"
    words = ["-n", "-c2", "--exit-on-abort", "-l", f"--log-prefix={prefix}", *options]
    done = subprocess.run(
        [find_programs() / "pgbench", *words, url],
        capture_output=True,
        text=True,
        check=False,
    )
    for log in prefix.parent.glob(f"{prefix.name}.*"):
        for line in log.read_text().splitlines():
            _, _, took, _, seconds, micros, *lag = line.split()
            ended = int(seconds) + int(micros) / 1e6
            if took.isdigit():
                found.append(Transaction(server, ended - (int(took) - sum(map(int, lag))) / 1e6, ended))
            else:
                found.append(Transaction(server, ended, ended, took))
        log.unlink()
    if done.returncode:
        found.append(Transaction(server, time.time(), time.time(), done.stderr))
        time.sleep(0.5)
    return found


class Clients:
    """pgbench, and a long transaction after the other, on each server."""

    def __init__(self, ring: Ring, urls: list[str]) -> None:
        self.short: list[Transaction] = []
        self.long: list[Transaction] = []
        self._ring, self._urls = ring, urls
        self._over = Event()

    def capacity(self) -> float:
        """The transactions a second of all servers together, in the second of two rounds."""
        with ThreadPoolExecutor(NODES) as threads:
            for _ in range(2):
                self.short.clear()
                list(threads.map(self._run_pgbench, range(NODES)))
        return len(self.short) / ROUND_S

    @contextmanager
    def running(self, rate: float) -> Iterator[None]:
        """Hold a rate; afterwards ``short`` and ``long`` have what has happened."""
        self.short, self.long, self._over = [], [], Event()
        with ThreadPoolExecutor(2 * NODES) as threads:
            work = [threads.submit(self._keep_rate, server, rate / NODES) for server in range(NODES)]
            work += [threads.submit(self._hold_locks, server) for server in range(NODES)]
            try:
                time.sleep(5)
                yield
            finally:
                self._over.set()
        for each in work:
            each.result()

    def _keep_rate(self, server: int, rate: float) -> None:
        while not self._over.is_set():
            self._run_pgbench(server, f"--rate={rate}")

    def _run_pgbench(self, server: int, *options: str) -> None:
        self.short.extend(
            run_pgbench(self._ring.folder, server, self._urls[server], f"-T{ROUND_S}", *options)
        )

    def _hold_locks(self, server: int) -> None:
        while not self._over.wait(0.5):
            began, error = time.time(), ""
            try:
                with psycopg.connect(self._urls[server]) as connection:
                    connection.execute("UPDATE jobs SET n = n + 1 WHERE id %% %s = %s", [NODES, server])
                    self._over.wait(LONG_S)
            except psycopg.Error as failure:
                error = f"{failure.sqlstate} {failure}"
            self.long.append(Transaction(server, began, time.time(), error))


def ouro(node: RingNode, *words: str) -> str:
    command = [sys.executable, "-m", "ourodb.cli", *words, "--data", str(node.data)]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def start(*nodes: RingNode) -> None:
    """Start nodes, and wait for ``/ready``."""

    def are_ready() -> bool:
        with suppress(RingError):
            return all(node.status("/ready?strict")["ready"] for node in nodes)
        return False

    for node in nodes:
        node.launch()
    until(are_ready, lambda: f"{nodes} don't get ready", pause_s=0.2)


def fill(ring: Ring, nodes: Nodes, scale: int) -> None:
    subprocess.run(
        [nodes.programs / "pgbench", "-i", "-q", "-Idtpg", f"-s{scale}", nodes.urls[0]], check=True
    )
    with psycopg.connect(nodes.urls[0], autocommit=True) as connection:
        connection.execute("CREATE TABLE jobs (id int PRIMARY KEY, n int DEFAULT 0)")
        connection.execute("INSERT INTO jobs SELECT generate_series(0, 59)")
        # The reads of an automatic ANALYZE would count as what a returning node fetches.
        connection.execute(
            "CREATE TABLE files (id int PRIMARY KEY, body bytea) WITH (autovacuum_enabled = off)"
        )
        connection.execute("CREATE EXTENSION ourodb")
        connection.execute("SELECT ourodb.split('jobs', 10, 20, 30, 40, 50)")
    nodes.halve_ranges()
    ranges = ring.nodes[0].status("/ranges", {"keyspace": POSTGRES_KEYSPACE})["ranges"]
    size = ring.psql("SELECT pg_size_pretty(pg_table_size('pgbench_accounts'))").strip()
    print(f"{size} of accounts; {len(ranges)} ranges", file=sys.stderr)


def restart_all(ring: Ring, clients: Clients, rate: float) -> bool:
    away = {}
    with clients.running(rate):
        for node in ring.nodes:
            ouro(node, "ok-to-stop", "--wait")
            stopped = time.time()
            node.stop()
            start(node)
            away[node.number] = stopped, time.time() + 1
        time.sleep(LONG_S)
    short, long = [
        [one for one in found if one.ended < away[one.server][0] or one.began > away[one.server][1]]
        for found in (clients.short, clients.long)
    ]
    failed, longest_s = (
        [one for one in short + long if one.error],
        max(one.ended - one.began for one in short),
    )
    print(
        "rolling restart: nodes were away for",
        *[f"{end - begin - 1:.0f}" for begin, end in away.values()],
        "s",
    )
    print(
        f"  of {len(short)} short and {len(long)} long transactions {len(failed)} failed",
        *failed[:9],
        sep="\n",
    )
    print(f"  the longest short one took {longest_s:.2f} s")
    return not failed and longest_s < HELD_S_MAX


def has_past(ring: Ring, moment: str, moment_us: int, balances: str) -> bool:
    target = str(ring.folder / "backups")
    ouro(ring.nodes[0], "backup", target)
    listed = subprocess.check_output([sys.executable, "-m", "ourodb.cli", "backup", "list", target, "--json"])
    since_us: int = json.loads(listed)["backups"][0]["since_us"][POSTGRES_KEYSPACE]
    is_equal = ring.psql(f"SET ourodb.as_of = '{moment}'", BALANCES).endswith(balances)
    print(
        f"a backup reaches {(moment_us - since_us) / 1e6:.0f} s before the first stop; same rows then: {is_equal}"
    )
    return since_us <= moment_us and is_equal


def miss_writes(ring: Ring, urls: list[str]) -> bool:
    ranges = ring.nodes[0].status("/ranges", {"keyspace": POSTGRES_KEYSPACE})["ranges"]
    leader = max(ranges, key=lambda each: each["from"] or "")["leader"]
    host_id = next(each["host_id"] for each in ring.nodes[0].status()["members"] if each["id"] == leader)
    node = next(node for node in ring.nodes if node.status()["host_id"] == host_id)
    node.stop()
    with psycopg.connect(urls[node.number - 1], autocommit=True) as connection:
        for number in range(10 * MISSED_MB):
            connection.execute("INSERT INTO files VALUES (%s, %b)", [number, os.urandom(100_000)])
    before, began = loopback_bytes(), time.time()
    start(node)
    fetched_mb = (loopback_bytes() - before) / 1e6
    print(
        f"a node has missed {MISSED_MB} MB, and is ready after {fetched_mb:.0f} MB and {time.time() - began:.0f} s"
    )
    return MISSED_MB <= fetched_mb <= 2 * MISSED_MB


def lose_zone(ring: Ring, clients: Clients, rate: float, zone: str) -> float:
    """Return the longest time without a commit on a server of another zone, in seconds.

    The zone's nodes are paused, so no closed connection tells the others.
    """
    lost = [node for node in ring.nodes if node.plan.rack == zone]
    with clients.running(rate):
        began = time.time()
        for node in lost:
            node.pause()
        time.sleep(2 * OUTAGE_S_MAX)
        ended = time.time()
        for node in lost:
            node.kill()
    gaps = []
    for node in set(ring.nodes) - set(lost):
        commits = [one.ended for one in clients.short if one.server == node.number and not one.error]
        times = sorted([began, ended, *[each for each in commits if began < each < ended]])
        gaps += [later - earlier for earlier, later in pairwise(times)]
    print(f"without {zone}, another server has no commit for up to {max(gaps):.1f} s", file=sys.stderr)
    start(*lost)
    return max(gaps)


@contextmanager
def kept_logs(ring: Ring, folder: Path = LOGS) -> Iterator[None]:
    try:
        yield
    finally:
        folder.mkdir(parents=True, exist_ok=True)
        for node in ring.nodes:
            shutil.copy(node.log_path, folder)


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--scale", type=int, default=40, help="pgbench's; 40 is about 500 MB in PostgreSQL")
    parser.add_argument(
        "--pauses", action="store_true", help="only measure the pause at the loss of each zone"
    )
    arguments = parser.parse_args()
    with production_ring("--memory-mb=1024", nodes=NODES, racks=ZONES) as ring, kept_logs(ring):
        nodes = Nodes(find_programs(), ring)
        fill(ring, nodes, arguments.scale)
        clients = Clients(ring, nodes.urls)
        rate = clients.capacity() / 2
        print(f"half the capacity is {rate:.0f} transactions a second", file=sys.stderr)
        zones = sorted({node.plan.rack for node in ring.nodes})
        if arguments.pauses:
            for zone in zones:
                pause_s = lose_zone(ring, clients, rate, zone)
                print(json.dumps({"zone": zone, "pause_s": pause_s, "rate": rate, "scale": arguments.scale}))
            return
        then = ring.psql("SELECT now()").strip(), time.time_ns() // 1000, ring.psql(BALANCES)
        held = [restart_all(ring, clients, rate), miss_writes(ring, nodes.urls)]
        held += [lose_zone(ring, clients, rate, zone) <= OUTAGE_S_MAX for zone in zones]
        held.append(has_past(ring, *then))
    sys.exit(0 if all(held) else "a target is missed")
