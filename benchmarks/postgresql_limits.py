"""PostgreSQL's transactions on both sides of their limits, on three nodes; and the disk after a DROP.

    PYTHONPATH=build/compiled python benchmarks/postgresql_limits.py --keys 1000000

Each row of its narrow table has four keys. A step ends when its rows can be read. A change of leader or seat
before its commit fails it. The nodes have ``--memory-mb 512``, and their peaks include these caches and what
earlier steps have left.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from loads import FOR_TESTS, processor_s

from ourodb.base import limits
from ourodb.postgres.programs import find_programs
from ourodb.testing.process import until
from ourodb.testing.ring import Ring

SCHEMA: Final = (
    "CREATE TABLE narrow (id int PRIMARY KEY, note text DEFAULT md5(random()::text))",
    *(f"CREATE INDEX ON narrow ((id + {number}))" for number in range(3)),
    "CREATE TABLE wide (id int PRIMARY KEY, noise bytea STORAGE EXTERNAL)",
    "CREATE EXTENSION pgcrypto",
)
NARROW: Final = "INSERT INTO narrow SELECT generate_series({}, {})"
WIDE: Final = "INSERT INTO wide SELECT i, gen_random_bytes(1000) FROM generate_series(1, {}) i"
READ: Final = "SELECT (SELECT count(*) FROM narrow) + (SELECT count(*) FROM wide)"
DONE: Final = "committed"


def steps_of(keys: int) -> list[tuple[str, list[str], str, int]]:
    """Each step's name, its concurrent statements, their outcome, and the rows afterwards."""
    rows, half = keys // 4, keys // 8
    halves = [NARROW.format(number * half + 1, (number + 1) * half) for number in range(3)]
    return [
        (f"INSERT of {keys + 4:,} keys", [f"{NARROW.format(0, rows)}; COMMIT; TRUNCATE narrow"], DONE, 0),
        (f"INSERT of {keys:,} keys", [NARROW.format(1, rows)], DONE, rows),
        (f"UPDATE of {rows:,} rows", ["UPDATE narrow SET note = md5(note)"], DONE, rows),
        (f"DELETE of {keys:,} keys", ["DELETE FROM narrow"], DONE, 0),
        (f"three INSERTs of {keys // 2:,} keys at once", halves, DONE, 3 * half),
        ("INSERT of 66,000 rows of 1 kB", [f"{WIDE.format(66_000)}; COMMIT; TRUNCATE wide"], DONE, 3 * half),
        ("INSERT of 62,000 rows of 1 kB", [WIDE.format(62_000)], DONE, 3 * half + 62_000),
    ]


def outcome_of(ring: Ring, statement: str) -> str:
    """The statement's answer, if any. Unlike ``ring.psql``, this waits for any time."""
    command = [
        str(find_programs() / "psql"),
        "-XqAt",
        "-vVERBOSITY=verbose",
        "-c",
        statement,
        ring.postgres_url(),
    ]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return done.stderr if done.returncode else done.stdout.strip() or DONE


def take_peak_mib(pid: int) -> int:
    """The most memory since the last call."""
    kib = Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]
    Path(f"/proc/{pid}/clear_refs").write_text("5")
    return int(kib) >> 10


def disk_mib(ring: Ring) -> int:
    size = 0
    for file in ring.folder.glob("*/*"):
        with suppress(FileNotFoundError):
            size += file.stat().st_size
    return size >> 20


def drop(ring: Ring) -> None:
    history_s, before = limits.SEAT_HISTORY_S_MIN, disk_mib(ring)
    ring.session.execute(f'ALTER KEYSPACE "system-postgres" WITH history_seconds = {history_s}')
    ring.psql("DROP TABLE narrow, wide")
    began = time.monotonic()
    until(
        lambda: disk_mib(ring) < before // 10,
        lambda: f"{disk_mib(ring)} of {before} MiB stay",
        3 * history_s,
        pause_s=5,
    )
    print(
        f"\nWith {history_s} s of history, the nodes' {before} MiB of files were {disk_mib(ring)} MiB"
        f" {time.monotonic() - began:.0f} s after DROP TABLE."
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--keys", type=int, default=100_000, help="the nodes' --postgres-keys; 66,000 or more"
    )
    parser.add_argument("--skip", type=int, choices=(0, 1, 4), default=0, help="leave out the first steps")
    parser.add_argument("--steps", type=int, help="end after so many")
    arguments = parser.parse_args()
    options = ["--durability=group", "--memory-mb=512", f"--postgres-keys={arguments.keys}"]
    with closing(Ring(3, postgres=True, options=options)) as ring, ThreadPoolExecutor() as pool:
        kept = [option for option in ring.plan.options if not option.startswith(FOR_TESTS)]
        ring.plan = replace(ring.plan, options=tuple(kept))
        ring.start()
        ring.psql(*SCHEMA)
        pids = [node.pid for node in ring.nodes]
        print(
            "| step | outcome | the nodes' processor seconds | their peaks, MiB |\n| --- | --- | ---: | ---: |"
        )
        for name, statements, expected, rows in steps_of(arguments.keys)[arguments.skip : arguments.steps]:
            before = processor_s(pids)
            outcomes = set(pool.map(partial(outcome_of, ring), statements))
            found = outcome_of(ring, READ)
            if (outcomes, found) != ({expected}, str(rows)):
                sys.exit(f"{name} has ended with {outcomes} and {found} rows, not with {expected} and {rows}")
            peaks = ", ".join(str(take_peak_mib(pid)) for pid in pids)
            print(f"| {name} | {expected} | {processor_s(pids) - before:.0f} | {peaks} |", flush=True)
        if arguments.steps is None:
            drop(ring)


if __name__ == "__main__":
    main()
