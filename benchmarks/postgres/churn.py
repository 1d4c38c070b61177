"""Shows whether operations on a queue and on a table of sessions get dearer as their history fills.

    PYTHONPATH=build/compiled python -m benchmarks churn --changes 1000000

Three nodes serve. The queue always has 100 jobs, and the table 1,000 sessions under random keys. A change inserts a row
and deletes the oldest, and batches make so many in each table. Clients then take turns among the servers. The table of
results has the processor time of all nodes and servers for one operation, in ms, as the median of several rounds.

A commit across ranges costs more than one within a range, and the nodes split busy ranges while the batches run. So the
tables are measured in two fixed layouts, all in one range and each table and index in its own, and as they were left:

    early       after 10,000 changes
    late        after all of them
    restarted   after a restart of all nodes, once they are idle again
    as left     after all changes, in the ranges that the nodes have made out of the one

The run fails if late or restarted exceeds 1.5 times early in the same layout. No early figure has the layout that the
nodes have made, so that one is held against both, but must only stay within 1.5 times the dearer.

The first operations after the restart are timed too. The nodes are still looking for their tombstones then, and their
caches are empty, so that figure is a latency and not processor time.

A second cluster then deletes single rows as fast as it can, with a history of one minute. Its nodes put the purge off
until all of those are overdue. The benchmark times the purge while the clients go on deleting, and fails if it is
slower than the clients were by themselves.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from statistics import median
from typing import Any, Final
from unittest.mock import patch

import psycopg

from benchmarks.harness import overdue
from benchmarks.harness.meter import Meter, rest
from benchmarks.harness.nodes import production_ring
from benchmarks.postgres.restarts import Transaction, ouro, run_pgbench, start
from ourodb.base import limits
from ourodb.base.children import child_command
from ourodb.cli.bench.options import BenchError
from ourodb.client.admin import stream
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.testing.ring import Ring, RingNode

Connection = psycopg.Connection[Any]

EARLY_CHANGES: Final = 10_000
BATCH_ROWS: Final = 2_500
JOBS: Final = 100
SESSIONS: Final = 1_000
ROUNDS: Final = 7
ROUND_OPERATIONS: Final = 30
RATIO_MAX: Final = 1.5
QUIET_S_MAX: Final = 120
LAYOUT_ATTEMPTS: Final = 4
RANGE_MB: Final = 4096
"""The history of a million changes can pass a range's default size, and the nodes then refuse to merge its ranges."""
SPACES: Final = """
    SELECT '0x' || encode(oidsend(d.oid) || oidsend(pg_relation_filenode(c.oid)), 'hex')
    FROM pg_database d, pg_class c
    WHERE datname = current_database()
        AND relname = ANY('{jobs, jobs_run_at_idx, sessions, sessions_expires_idx, totals}')"""
"""The first keys of the tables and indexes. A primary key's index has no entries."""
SCHEMA: Final = f"""
    CREATE TABLE jobs (id bigserial PRIMARY KEY, run_at timestamptz DEFAULT clock_timestamp(), payload text);
    CREATE INDEX ON jobs (run_at);
    INSERT INTO jobs (payload) SELECT 'job' FROM generate_series(1, {JOBS});
    CREATE TABLE sessions (
        token uuid PRIMARY KEY DEFAULT gen_random_uuid(), expires timestamptz DEFAULT clock_timestamp(), data text
    );
    CREATE INDEX ON sessions (expires);
    INSERT INTO sessions (data) SELECT 'session' FROM generate_series(1, {SESSIONS});
    CREATE TABLE totals (id int PRIMARY KEY, sessions int);
    INSERT INTO totals VALUES (1, 0)"""
BATCHES: Final = (
    """INSERT INTO jobs (payload) SELECT 'job' FROM generate_series(1, {rows});
    DELETE FROM jobs WHERE id IN (SELECT id FROM jobs ORDER BY run_at LIMIT {rows})""",
    """INSERT INTO sessions (data) SELECT 'session' FROM generate_series(1, {rows});
    DELETE FROM sessions WHERE token IN (SELECT token FROM sessions ORDER BY expires LIMIT {rows})""",
)

DELETING_CLIENTS: Final = 8
"""On each server."""
DELETING_S: Final = 15
CLIENT_ROWS: Final = 15_000
HISTORY_S: Final = 60
LOOK_S: Final = 0.05
DELETE_SCRIPT: Final = r"""
\set done :done + 1
DELETE FROM events WHERE id = :first + :client_id * {rows} + :done RETURNING id \gset
"""
"""``\\gset`` fails if a client has run out of rows."""


# The operations


def take_job(connection: Connection) -> None:
    connection.execute("INSERT INTO jobs (payload) VALUES ('job')")
    oldest = "SELECT id FROM jobs ORDER BY run_at LIMIT 1 FOR UPDATE SKIP LOCKED"
    expect(connection, f"DELETE FROM jobs WHERE id = ({oldest}) RETURNING payload", "job")


def renew_session(connection: Connection) -> None:
    ((token,),) = connection.execute("INSERT INTO sessions (data) VALUES ('session') RETURNING token")
    expect(connection, "SELECT data FROM sessions WHERE token = %s", "session", token)
    oldest = "SELECT token FROM sessions ORDER BY expires LIMIT 1"
    expect(connection, f"DELETE FROM sessions WHERE token = ({oldest}) RETURNING data", "session")


def read_past_cache(connection: Connection) -> None:
    with connection.transaction():
        connection.execute("SET LOCAL ourodb.use_cache = off")
        expect(connection, "SELECT count(data) FROM sessions", SESSIONS)


def read_and_write(connection: Connection) -> None:
    with connection.transaction():
        connection.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
        expect(connection, "SELECT count(data) FROM sessions", SESSIONS)
        connection.execute("UPDATE totals SET sessions = sessions + 1 WHERE id = 1")


def expect(connection: Connection, statement: str, value: object, *parameters: object) -> None:
    if (found := connection.execute(statement, parameters or None).fetchall()) != [(value,)]:
        raise BenchError(f"{statement} has returned {found}, not {value}")


OPERATIONS: Final[dict[str, Callable[[Connection], None]]] = {
    "a queue's job": take_job,
    "a session: insert, read, expire": renew_session,
    "all sessions, past the cache": read_past_cache,
    "all sessions, serializable, with a write": read_and_write,
}


# Their costs


def url_of(ring: Ring, node: RingNode) -> str:
    return f"{ring.postgres_url(node=node.number)}&connect_timeout=30"


@contextmanager
def connected(ring: Ring) -> Iterator[list[Connection]]:
    with ExitStack() as stack:
        urls = [url_of(ring, node) for node in ring.nodes]
        yield [stack.enter_context(psycopg.connect(url, autocommit=True)) for url in urls]


def change(connections: Sequence[Connection], changes: int) -> None:
    """Make so many changes in each table, both at once."""

    def run_batches(connection: Connection, batch: str) -> None:
        for done in range(0, changes, BATCH_ROWS):
            for statement in batch.format(rows=min(BATCH_ROWS, changes - done)).split(";"):
                connection.execute(statement)

    with ThreadPoolExecutor(len(BATCHES)) as threads:
        list(threads.map(run_batches, connections, BATCHES))
    connections[0].execute("VACUUM ANALYZE jobs, sessions")


def costs_ms(ring: Ring, connections: Sequence[Connection]) -> list[float]:
    """The processor time of each operation. They take turns, so that a disturbance meets all alike."""
    meter = Meter([node.pid for node in ring.nodes])
    meter.read_when_quiet(QUIET_S_MAX, glance_s=1)
    rest([meter], 2)
    rounds: list[list[float]] = [[] for _ in OPERATIONS]
    for _ in range(ROUNDS):
        for costs, operation in zip(rounds, OPERATIONS.values(), strict=True):
            before = meter.read()
            for connection in islice(cycle(connections), ROUND_OPERATIONS):
                operation(connection)
            costs.append(1000 * meter.work_s(before, meter.read_when_quiet(2)) / ROUND_OPERATIONS)
    return list(map(median, rounds))


def ranges_of(ring: Ring) -> list[dict[str, Any]]:
    """PostgreSQL's ranges, ascending. The first has the timestamp oracle."""
    return list(json.loads(ouro(ring.nodes[0], "ranges", POSTGRES_KEYSPACE, "--json"))["ranges"])


def lay_out(ring: Ring, spaces: Sequence[str]) -> None:
    """Have ranges begin only at these spaces, and let the nodes lead them in turns."""
    node, (whole, *others) = ring.nodes[0], ranges_of(ring)
    for each in others:
        ouro(node, "merge", str(each["id"]))
    for space in sorted(spaces, reverse=True):
        ouro(node, "split", str(whole["id"]), "--at", space)
    oracle, *others = ranges_of(ring)
    for turn, each in enumerate(others):
        leader = (oracle["leader"] + turn) % len(ring.nodes) + 1
        if each["leader"] != leader:
            ouro(node, "lead", str(each["id"]), str(leader))


def costs_in_layout_ms(ring: Ring, connections: Sequence[Connection], spaces: Sequence[str]) -> list[float]:
    """The measurement's own load may make the nodes split a range. Its figures are then those of another layout."""
    for _ in range(LAYOUT_ATTEMPTS):
        lay_out(ring, spaces)
        costs = costs_ms(ring, connections)
        if len(ranges_of(ring)) == 1 + len(spaces):
            return costs
        print("the nodes have split a range that was being measured")
    raise BenchError("the nodes don't keep the layout of ranges; try fewer --changes")


def latency_ms(operation: Callable[[Connection], None], connection: Connection) -> float:
    began = time.monotonic()
    operation(connection)
    return 1000 * (time.monotonic() - began)


def measure_operations(changes: int) -> list[str]:
    """Print the table, and return what has missed its target."""
    with production_ring(f"--range-mb={RANGE_MB}") as ring:
        with connected(ring) as connections:
            connections[0].execute(SCHEMA)
            spaces = [space for (space,) in connections[0].execute(SPACES)]
            change(connections, EARLY_CHANGES)
            early_apart = costs_in_layout_ms(ring, connections, spaces)
            early, began = costs_in_layout_ms(ring, connections, []), time.monotonic()
            change(connections, changes - EARLY_CHANGES)
            took_s, as_left = time.monotonic() - began, costs_ms(ring, connections)
            sizes = [f"{(each['bytes'] or 0) / 2**20:.0f}" for each in ranges_of(ring)]
            print(f"the further changes took {took_s:.0f} s, and left ranges of {', '.join(sizes)} MiB")
            late_apart = costs_in_layout_ms(ring, connections, spaces)
            late = costs_in_layout_ms(ring, connections, [])
        with ThreadPoolExecutor(len(ring.nodes)) as threads:
            list(threads.map(RingNode.stop, ring.nodes))
        start(*ring.nodes)
        ring.wait_for_postgres()
        with connected(ring) as connections:
            meter = Meter([node.pid for node in ring.nodes])
            serving = meter.read()
            first = [latency_ms(operation, connections[0]) for operation in OPERATIONS.values()]
            idle = meter.read_when_quiet(QUIET_S_MAX, glance_s=1)
            print(
                f"after the restart the nodes served, and were idle {idle.clock_s - serving.clock_s:.0f} s later"
            )
            print("the first operations took", ", ".join(f"{each:.0f}" for each in first), "ms")
            restarted = costs_in_layout_ms(ring, connections, [])
    print(f"{'':42}{'early':>10}{'then':>10}{'ratio':>7}")
    missed = compare("one range, late", early, late) + compare("one range, restarted", early, restarted)
    missed += compare("a range for each, late", early_apart, late_apart)
    compare("as left, against one range", early, as_left)
    return missed + compare("as left, against the dearer layout", list(map(max, early, early_apart)), as_left)


def compare(title: str, early: list[float], later: list[float]) -> list[str]:
    """Print a part of the table, and return what has missed its target."""
    print(title)
    missed = []
    for name, before, after in zip(OPERATIONS, early, later, strict=True):
        print(f"  {name:40}{before:10.1f}{after:10.1f}{after / before:7.2f}")
        if after > RATIO_MAX * before:
            missed.append(f"{name} costs {after / before:.2f} times as much ({title})")
    return missed


# The purge


def delete_singly(ring: Ring, done: int) -> list[Transaction]:
    """Delete rows through all servers for a while. Each client leaves out so many of its rows."""
    script = ring.folder / "delete.sql"
    script.write_text(DELETE_SCRIPT.format(rows=CLIENT_ROWS))

    def run(node: RingNode) -> list[Transaction]:
        variables = [f"-Ddone={done}", f"-Dfirst={node.number * DELETING_CLIENTS * CLIENT_ROWS}"]
        options = [f"-c{DELETING_CLIENTS}", f"-T{DELETING_S}", "-Mprepared", f"-f{script}", *variables]
        return run_pgbench(ring.folder, node.number, url_of(ring, node), *options)

    with ThreadPoolExecutor(len(ring.nodes)) as threads:
        deletions = [each for some in threads.map(run, ring.nodes) for each in some]
    if errors := [each.error for each in deletions if each.error]:
        raise BenchError(f"a DELETE has failed: {errors[0]}")
    return deletions


def purge_slices(ring: Ring, node: RingNode) -> float:
    with stream(node.admin, "/metrics", who=ring.operator) as response:
        return float(re.findall(r"(?m)^ouro_purge_slices_total\S* (\S+)$", response.read().decode())[0])


def time_purge(ring: Ring, node: RingNode) -> tuple[float, float]:
    """Let a node's purge begin; return the wall times of the last look before its slices, and of the first after."""
    slices, began, ended = purge_slices(ring, node), time.time(), 0.0
    os.kill(node.pid, overdue.SIGNAL)
    deadline = began + QUIET_S_MAX
    while not ended or time.time() < ended + 2:
        time.sleep(LOOK_S)
        asked = time.time()
        before, slices = slices, purge_slices(ring, node)
        if slices > before:
            ended = time.time()
        elif not ended:
            began = asked
        if asked > deadline:
            raise BenchError(f"the purge of {node} hasn't finished in {QUIET_S_MAX} s")
    return began, ended


def measure_purge() -> list[str]:
    """Print the rates, and return what has missed its target."""
    path = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(Path(__file__).parents[2])]))
    with (
        patch.dict(os.environ, PYTHONPATH=path),
        patch("ourodb.testing.process.child_command", partial(child_command, entry=overdue.ENTRY)),
        production_ring() as ring,
    ):
        ouro(ring.nodes[0], "storage", "--history", f"{HISTORY_S}s")
        rows = len(ring.nodes) * DELETING_CLIENTS * CLIENT_ROWS
        ring.psql(
            f"CREATE TABLE events (id int PRIMARY KEY); INSERT INTO events SELECT generate_series(1, {rows})"
        )
        Meter([node.pid for node in ring.nodes]).read_when_quiet(QUIET_S_MAX, glance_s=1)
        deleted = len(delete_singly(ring, 0))
        # The purge leaves an eighth of the history as a margin.
        time.sleep(HISTORY_S * 9 / 8 + 2)
        with ThreadPoolExecutor(1 + len(ring.nodes)) as threads:
            clients = threads.submit(delete_singly, ring, CLIENT_ROWS // 2)
            time.sleep(2)
            purges = list(threads.map(partial(time_purge, ring), ring.nodes))
        slices = min(purge_slices(ring, node) for node in ring.nodes)
    if (slices + 1) * math.ceil(limits.PURGE_SLICE_KEYS / (limits.PURGE_PARTITION_KEYS + 1)) < deleted:
        raise BenchError(f"a node's {slices:.0f} slices can't have purged all {deleted:,} deletions")
    print(f"{deleted:,} deletions were purged in {slices:,.0f} slices")
    began, ended = max(purges, key=lambda times: times[1] - times[0])
    alone, purged = deleted / DELETING_S, deleted / (ended - began)
    beside = sum(began <= each.ended < ended for each in clients.result()) / (ended - began)
    print(f"rows a second: clients delete {alone:,.0f}; the slowest node purges {purged:,.0f}", end=", ")
    print(f"while they delete {beside:,.0f}")
    return [] if purged >= alone else ["the purge is slower than the clients"]


def main(parser: argparse.ArgumentParser) -> str | None:
    parser.add_argument("--changes", type=int, default=1_000_000, help="of each table")
    parser.add_argument("--only", choices=["operations", "purge"], help="this part alone")
    given = parser.parse_args()
    if given.changes < EARLY_CHANGES:
        parser.error(f"--changes is at least {EARLY_CHANGES}")
    try:
        missed = measure_operations(given.changes) if given.only != "purge" else []
        missed += measure_purge() if given.only != "operations" else []
    except (psycopg.Error, subprocess.CalledProcessError) as failure:
        raise BenchError(str(failure)) from failure
    return f"churn: {'; '.join(missed)}" if missed else None
