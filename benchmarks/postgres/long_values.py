"""What a value of 10 MB costs beside PostgreSQL, and whether one of 300 MB passes nodes that have little memory.

    PYTHONPATH=build/compiled python -m benchmarks long_values --only costs
    PYTHONPATH=build/compiled python -m benchmarks long_values --only huge

Three nodes serve with `--memory-mb 600`, and the values don't compress. The part `costs` prints the processor time of
all servers for each statement, with the work that follows its commit; PostgreSQL has two standbys.

The part `huge` writes one value, and kills its range's leader during the commit. A subscriber gets the value, and a
backup restores it. Then many clients write 15 MB each. For each step it prints the seconds, the peak of any node's
memory, and the commits of a client with small transactions. It fails if a copy differs, or a node passes its memory.
"""

from __future__ import annotations

import argparse
import hashlib
import itertools
import json
import random
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Event
from typing import Any, Final

import psycopg
from tests.harness.postgres import Postgres

from benchmarks.harness.meter import resident_mib, rest
from benchmarks.harness.nodes import production_ring
from benchmarks.postgres.applications.runs import Run
from benchmarks.postgres.applications.servers import Side, our_side, plain_side
from benchmarks.postgres.bulk import AFTERMATH_S_MAX, LULL_S, REST_S
from ourodb.base.children import child_command
from ourodb.cli.bench.options import BenchError
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.postgres.programs import find_programs
from ourodb.testing.process import until
from ourodb.testing.ring import Ring, RingNode

NODE_MIB: Final = 600
COST_BYTES: Final = 10_000_000
COST_ROWS: Final = 20
UPLOADS: Final = 30
UPLOAD_BYTES: Final = 15_000_000
STEP_S_MAX: Final = 600
SMALL_PAUSE_S: Final = 0.02
TABLE: Final = "CREATE TABLE files (id int PRIMARY KEY, n int, content bytea)"
INSERT: Final = "INSERT INTO files VALUES (%(id)s, 0, %(content)b)"
COSTS: Final = {
    "insert": INSERT,
    "read": "SELECT content FROM files WHERE id = %(id)s",
    "replace": "UPDATE files SET content = %(content)b WHERE id = %(id)s",
    "delete": "DELETE FROM files WHERE id = %(id)s",
}
DIGEST: Final = "SELECT md5(content) FROM files"


def noise(size: int) -> bytes:
    dice = random.Random(size)
    return b"".join(dice.randbytes(min(1 << 20, size - at)) for at in range(0, size, 1 << 20))


def ask(url: str, statement: str, parameters: dict[str, Any] | None = None) -> list[tuple[Any, ...]]:
    with closing(psycopg.connect(url, autocommit=True)) as session:
        cursor = session.execute(statement, parameters, binary=True)
        return cursor.fetchall() if cursor.description else []


def cost_ms(side: Side, statement: str, content: bytes, turn: int) -> float:
    """Return the processor time for one row. Each turn uses another server."""
    with closing(psycopg.connect(side.urls[turn % len(side.urls)], autocommit=True)) as session:
        session.execute("SELECT FROM files")
        start = side.meter.read_when_quiet()
        for row in range(COST_ROWS):
            cursor = session.execute(statement, {"id": row, "content": content}, binary=True)
            if cursor.rowcount != 1 or (cursor.description and cursor.fetchall() != [(content,)]):
                raise BenchError(f"{side.name} has answered wrongly: {statement}")
        return (
            1000 * side.meter.work_s(start, side.meter.read_when_quiet(AFTERMATH_S_MAX, LULL_S)) / COST_ROWS
        )


def measure_costs(run: Run) -> None:
    content = noise(COST_BYTES)
    with plain_side(run) as plain, our_side(run) as nodes:
        for side in (plain, nodes):
            ask(side.urls[0], TABLE)
        rest([plain.meter, nodes.meter], REST_S)
        for turn, (name, statement) in enumerate(COSTS.items()):
            theirs, ours = (round(cost_ms(side, statement, content, turn), 1) for side in (plain, nodes))
            print(json.dumps({"step": name, "postgresql_ms": theirs, "ourodb_ms": ours}))


class Scene:
    """Three serving nodes, and a client that commits small transactions beside the steps."""

    def __init__(self, ring: Ring) -> None:
        self.ring, self.over = ring, Event()
        hosts = ",".join(node.address for node in ring.nodes)
        # The ring's own URL has short timeouts, which a huge statement on a busy machine can exceed.
        self.url = f"postgresql://postgres@/postgres?host={hosts}&port={ring.postgres_port}"
        self._commits_s: list[float] = []

    def commit_small(self) -> None:
        while not self.over.wait(SMALL_PAUSE_S):
            with suppress(psycopg.Error), closing(psycopg.connect(self.url, autocommit=True)) as session:
                while not self.over.wait(SMALL_PAUSE_S):
                    session.execute("UPDATE counter SET n = n + 1 WHERE id = 1")
                    self._commits_s.append(time.monotonic())

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        for node in self.ring.nodes:
            # This resets the peak of the process's memory. Source: proc_pid_clear_refs(5).
            Path(f"/proc/{node.pid}/clear_refs").write_text("5")
        began, first = time.monotonic(), len(self._commits_s)
        yield
        times = [began, *self._commits_s[first:], time.monotonic()]
        peak_mib = max(resident_mib(node.pid, "VmHWM") for node in self.ring.nodes if node.is_running)
        figures = {
            "seconds": times[-1] - began,
            "node_peak_mib": peak_mib,
            "small_commits": len(times) - 2,
            "longest_pause_s": max(later - earlier for earlier, later in itertools.pairwise(times)),
        }
        print(json.dumps({"step": name} | {key: round(value, 2) for key, value in figures.items()}))
        if peak_mib > NODE_MIB:
            raise BenchError(f"a node has taken {peak_mib:.0f} MiB in the step {name}")

    def write_through_a_death(self, content: bytes) -> None:
        """Kill the leader of the table's range once a third of the value has reached it."""
        ranges = self.ring.nodes[0].status("/ranges", {"keyspace": POSTGRES_KEYSPACE})["ranges"]
        leader = self.ring.nodes[max(ranges, key=lambda each: each["from"] or "")["leader"] - 1]
        other = next(node for node in self.ring.nodes if node is not leader)
        url = self.url_of(other)

        def insert() -> int:
            """Return the attempts. The leader takes the transaction's locks along, which gives 40001."""
            for attempt in itertools.count(1):
                with suppress(psycopg.errors.SerializationFailure):
                    ask(url, INSERT, {"id": 1, "content": content})
                    return attempt
            raise AssertionError

        goal = _written_bytes(leader.pid) + len(content) // 3
        with ThreadPoolExecutor(1) as pool:
            attempts = pool.submit(insert)
            until(lambda: attempts.done() or _written_bytes(leader.pid) > goal, seconds=STEP_S_MAX)
            if attempts.done():
                raise BenchError(f"the leader has outlasted the commit: {attempts.exception()}")
            leader.kill()
            print(json.dumps({"attempts": attempts.result()}))

    def restart_the_dead(self) -> None:
        for node in self.ring.nodes:
            if not node.is_running:
                node.start()
        self.ring.wait_until_all_up()
        for node in self.ring.nodes:
            until(partial(_serves, self.url_of(node)), node.last_words, pause_s=0.5)

    def url_of(self, node: RingNode) -> str:
        return f"postgresql://postgres@{node.address}:{self.ring.postgres_port}/postgres"

    def ouro(self, *arguments: str) -> None:
        command = child_command([*arguments, "--data", str(self.ring.nodes[0].data)])
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise BenchError(f"ouro {arguments[0]} has failed: {done.stderr}")


def _serves(url: str) -> bool:
    with suppress(psycopg.OperationalError):
        return bool(ask(url, "SELECT 1"))
    return False


def _written_bytes(pid: int) -> int:
    """What a process has passed to write(2). Source: proc_pid_io(5)."""
    return int(Path(f"/proc/{pid}/io").read_text().partition("wchar:")[2].split()[0])


def _follow_steps(scene: Scene, subscriber: str, content: bytes, backup: str) -> None:
    digest = [(hashlib.md5(content).hexdigest(),)]

    def check(url: str) -> None:
        if ask(url, DIGEST) != digest:
            raise BenchError(f"{url} has another value")

    with scene.step("write, with a leader's death"):
        scene.write_through_a_death(content)
    scene.restart_the_dead()
    with scene.step("read on each server"):
        for node in scene.ring.nodes:
            check(scene.url_of(node))
    with scene.step("update another column"):
        ask(scene.url, "UPDATE files SET n = 1")
    with scene.step("replicate"):
        until(lambda: ask(subscriber, "SELECT id FROM files WHERE n = 1"), seconds=STEP_S_MAX, pause_s=0.5)
        check(subscriber)
    ask(subscriber, "DROP SUBSCRIPTION reader")
    with scene.step("back up"):
        scene.ouro("backup", backup)
    with scene.step("delete"):
        ask(scene.url, "DELETE FROM files")
        # This reads the deleted keys, and so waits until the nodes have applied the deletions.
        until(lambda: ask(scene.url, "SELECT pg_relation_size('files')") == [(0,)], seconds=STEP_S_MAX)
    with scene.step("restore"):
        scene.ouro("restore", backup, "--postgres", "--replace")
        scene.ring.wait_for_postgres()
        check(scene.url)
    with scene.step(f"{UPLOADS} uploads at once"), ThreadPoolExecutor(UPLOADS) as pool:
        upload = content[:UPLOAD_BYTES]
        list(pool.map(lambda row: ask(scene.url, INSERT, {"id": -row, "content": upload}), range(UPLOADS)))


def measure_huge(size: int) -> None:
    with (
        production_ring(f"--memory-mb={NODE_MIB}") as ring,
        Postgres(programs=find_programs()) as plain,
        tempfile.TemporaryDirectory() as backup,
        ThreadPoolExecutor(1) as pool,
    ):
        scene, subscriber = Scene(ring), plain.url(plain.new_database(TABLE))
        ring.psql(TABLE, "CREATE PUBLICATION p FOR TABLE files")
        ring.psql("CREATE TABLE counter (id int PRIMARY KEY, n int); INSERT INTO counter VALUES (1, 0)")
        ask(
            subscriber,
            f"CREATE SUBSCRIPTION reader CONNECTION '{scene.url}' PUBLICATION p WITH (copy_data = off)",
        )
        pool.submit(scene.commit_small)
        try:
            _follow_steps(scene, subscriber, noise(size), backup)
        finally:
            scene.over.set()


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--only", choices=("costs", "huge"), help="one of the two parts")
    parser.add_argument("--megabytes", type=int, default=300, help="of the huge value")
    given = parser.parse_args()
    if given.only != "huge":
        measure_costs(Run([], 1.0, node_mib=NODE_MIB, buffers_mib=128))
    if given.only != "costs":
        measure_huge(given.megabytes * 1_000_000)
