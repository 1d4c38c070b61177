"""A million small large objects on one node: their load, a server's start, their dump and their move.

    PYTHONPATH=build/compiled python -m benchmarks large_objects --objects 1000000

The load has a transaction for each thousand objects, whose owner is an ordinary role. The benchmark prints an object of
JSON for each step. For the load it has the medians of the first and of the last twenty transactions. The first meet a
node that has just started, so a further step lets the full database and an empty one take turns. The command fails if
the dump lacks an object, or if the move from a plain PostgreSQL ends with other objects.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from statistics import median
from typing import Final

from tests.harness import conda
from tests.harness.postgres import Postgres
from tests.postgres.catalog.servers import new_seat
from tests.postgres.rings import postgres_ring

from ourodb.cli.bench.options import BenchError
from ourodb.connectors import addresses
from ourodb.connectors.moving import large_objects
from ourodb.connectors.moving.ledger import transaction
from ourodb.connectors.postgresql.session import Session
from ourodb.testing.ring import Ring

BATCH: Final = 1_000
COMPARED_BATCHES: Final = 20
LOAD: Final = f"SELECT count(lo_from_bytea(0, 'event ' || int4send(n))) FROM generate_series(1, {BATCH}) n"
STARTS: Final = 5
STEPS: Final = ("load", "dump", "move")


def seconds_of(work: Callable[[], object]) -> float:
    start = time.monotonic()
    work()
    return time.monotonic() - start


def report(step: str, **figures: float) -> None:
    print(json.dumps({"step": step} | {name: round(figure, 4) for name, figure in figures.items()}))


def session_at(url: str) -> closing[Session]:
    return closing(Session(addresses.parse(url)))


def load(url: str, objects: int) -> list[float]:
    """Return the seconds of each transaction."""
    with session_at(url) as session:
        session.rows("CREATE ROLE app; SET ROLE app")
        return [seconds_of(partial(session.rows, LOAD)) for _ in range(objects // BATCH)]


def compare_with_empty(ring: Ring) -> None:
    """Load into the full database and into a new one in turns, and take the further objects out again."""
    with ring.postgres_database() as url, session_at(url) as empty, session_at(ring.postgres_url()) as full:
        [(last,)] = full.rows("SELECT max(oid) FROM pg_largeobject_metadata")
        turns = [
            [seconds_of(partial(session.rows, f"SET ROLE app; {LOAD}")) for session in (empty, full)]
            for _ in range(COMPARED_BATCHES)
        ]
        full.rows(f"SELECT count(lo_unlink(oid)) FROM pg_largeobject_metadata WHERE oid > '{last}'")
    empty_s, full_s = map(median, zip(*turns, strict=True))
    report("in turns", thousand_in_empty_s=empty_s, thousand_in_full_s=full_s)


def start_s(ring: Ring) -> float:
    return median(seconds_of(partial(new_seat, ring)) for _ in range(STARTS))


def dump(url: str, objects: int) -> None:
    command = [conda.programs("postgresql") / "pg_dump", url]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout
        found = sum(line.startswith(b"SELECT pg_catalog.lowrite") for line in process.stdout)
    if found != objects:
        raise BenchError(f"the dump has {found} of {objects} objects")


def move(source_url: str, target_url: str) -> None:
    """One pass of ``ouro import``, and the comparison of its switch."""
    with session_at(source_url) as source, session_at(target_url) as target:
        target.rows("DO 'BEGIN CREATE ROLE app; EXCEPTION WHEN duplicate_object THEN END'")
        start = time.monotonic()
        expected = large_objects.copy(source, target, partial(transaction, target), {})
        copied = time.monotonic()
        if large_objects.checksum(target) != expected:
            raise BenchError("the cluster has other objects than the source")
        report("move", seconds=copied - start, comparison_s=time.monotonic() - copied)


def main(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--objects", type=int, default=1_000_000, help="a multiple of 1,000")
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=STEPS, help="a dump includes the load")
    options = parser.parse_args()
    objects = options.objects // BATCH * BATCH
    with postgres_ring() as ring:
        if {"load", "dump"} & {*options.steps}:
            empty_s = start_s(ring)
            batches_s = load(ring.postgres_url(), objects)
            first, last = median(batches_s[:COMPARED_BATCHES]), median(batches_s[-COMPARED_BATCHES:])
            report("load", seconds=sum(batches_s), first_thousand_s=first, last_thousand_s=last)
            compare_with_empty(ring)
            report("start", without_objects_s=empty_s, with_objects_s=start_s(ring))
        if "dump" in options.steps:
            report("dump", seconds=seconds_of(partial(dump, ring.postgres_url(), objects)))
        if "move" in options.steps:
            with Postgres(programs=conda.programs("postgresql")) as plain, ring.postgres_database() as url:
                source = plain.url(plain.new_database())
                load(source, objects)
                move(source, url)
