"""What PostgreSQL does without reading or locking a whole table, OuroDB does without that too.

Each statement runs on tables of two sizes, here and on a plain PostgreSQL. If this fails, a statement that is harmless
there takes hours on a large table here, or keeps the application out.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from tests.postgres.rings import counted_by
from tests.postgres.servers.sessions import serving_ring
from tests.postgres.tables.sessions import run

from ourodb.testing.ring import RingNode

HERE = Path(__file__).parent
MANUAL = HERE.parents[2] / "docs/reference/differences.md"
SIZES = 1_000, 10_000
SPARE_BUFFERS = 20
SPARE_KEYS = 1_000
"""What chance and background work may add. A scan of the larger table adds nine times as much."""

MODES = [
    "AccessShareLock",
    "RowShareLock",
    "RowExclusiveLock",
    "ShareUpdateExclusiveLock",
    "ShareLock",
    "ShareRowExclusiveLock",
    "ExclusiveLock",
    "AccessExclusiveLock",
]
TABLES = "SELECT oid, oid::regclass::text FROM pg_class WHERE relkind IN ('r', 'p') AND oid >= 16384"
LOCKS = "SELECT relation, mode FROM pg_locks WHERE locktype = 'relation' AND pid = pg_backend_pid()"
BUFFERS = "SELECT oid, pg_stat_get_blocks_fetched(oid) FROM pg_class WHERE oid >= 16384"
KEYS = "postgres_keys_read", "postgres_keys_written"


class Cost(NamedTuple):
    """Buffers or keys, and the strongest lock on each table as its place in ``MODES``."""

    work: int
    locks: dict[str, int]


def statements() -> dict[str, str]:
    """Return each statement with the manual's words about it, if it is an exception."""
    lines = (HERE / "statements.sql").read_text().splitlines()
    return dict(line.partition("  -- ")[::2] for line in lines if line and not line.startswith("--"))


def fill(session: Any, rows: int) -> None:
    run(session, (HERE / "schema.sql").read_text().replace("{rows}", str(rows)))
    run(session, "VACUUM ANALYZE " + ", ".join(name for _, name in run(session, TABLES)))
    # The cache would hide reads.
    run(session, "SET ourodb.use_cache = off; SET lock_timeout = '60s'; SET timezone = UTC")


def run_for_locks(session: Any, statement: str) -> dict[str, int]:
    if re.search("VACUUM|CONCURRENTLY", statement):
        run(session, statement)
        return {}
    names = dict(run(session, TABLES))
    held = run(session, f"BEGIN; {statement}; {LOCKS}")
    run(session, "COMMIT")
    return dict(
        sorted((names[oid], MODES.index(mode)) for oid, mode in held if oid in names and mode in MODES)
    )


def cost_on_postgresql(session: Any, statement: str) -> Cost:
    def buffers() -> dict[int, int]:
        run(session, "SELECT pg_stat_force_next_flush()")
        return dict(run(session, BUFFERS))

    before, locks = buffers(), run_for_locks(session, statement)
    return Cost(sum(count - before.get(oid, 0) for oid, count in buffers().items()), locks)


def hold_what_postgresql_allows(rival: Any, statement: str, locks: dict[str, int]) -> None:
    """Begin a writer or reader of each table. A stronger lock then times out, even one that only the commit takes."""
    held = []
    for _, table in [] if "CONCURRENTLY" in statement else run(rival, TABLES):
        if locks.get(table, 0) < MODES.index("AccessExclusiveLock"):
            mode = "ROW EXCLUSIVE" if locks.get(table, 0) < MODES.index("ShareLock") else "ACCESS SHARE"
            held.append(f"LOCK ONLY {table} IN {mode} MODE")
    run(rival, "; ".join(["BEGIN", *held]))


def costs_here(session: Any, rival: Any, node: RingNode, plain: dict[str, Cost]) -> dict[str, Cost]:
    costs, keys = {}, counted_by(node, *KEYS)
    for statement, theirs in plain.items():
        hold_what_postgresql_allows(rival, statement, theirs.locks)
        locks = run_for_locks(session, statement)
        run(rival, "COMMIT")
        before, keys = keys, counted_by(node, *KEYS)
        costs[statement] = Cost(keys - before, locks)
    return costs


def faults_of(plain: list[Cost], ours: list[Cost]) -> list[str]:
    faults = []
    if ours[1].work > 1.5 * ours[0].work + SPARE_KEYS:
        faults.append(f"{ours[0].work} keys grow to {ours[1].work}")
    for theirs, own in zip(plain, ours, strict=True):
        faults += [
            f"{MODES[mode]} on {table}"
            for table, mode in own.locks.items()
            if mode > theirs.locks.get(table, 0)
        ]
    return faults


@pytest.mark.timeout(900)
def test_no_statement_grows_with_its_table_or_locks_more(plain_postgres, connect) -> None:
    plain, ours = [], []
    with serving_ring("--postgres-settings=autovacuum=off", nodes=1) as ring:
        for rows in SIZES:
            session = connect(plain_postgres.url(plain_postgres.new_database()))
            fill(session, rows)
            plain.append({statement: cost_on_postgresql(session, statement) for statement in statements()})
            ring.psql(f"CREATE DATABASE shop_{rows}")
            session, rival = (connect(ring.postgres_url(f"shop_{rows}")) for _ in range(2))
            fill(session, rows)
            ours.append(costs_here(session, rival, ring.nodes[0], plain[-1]))
    wrong = []
    for statement, exception in statements().items():
        small, large = (costs[statement] for costs in plain)
        faults = faults_of([small, large], [costs[statement] for costs in ours])
        if large.work > 3 * small.work + SPARE_BUFFERS:
            wrong.append(
                f"{statement}: PostgreSQL's {small.work} buffers grow to {large.work}, so it shows nothing"
            )
        elif bool(faults) != bool(exception):
            wrong.append(f"{statement}: {', '.join(faults) or 'it is no exception any more'}")
    assert not wrong, "\n".join(wrong)


def test_each_written_key_counts_once(connect) -> None:
    """A range stores and deletes intents when it compacts its log, so they would count for some later statement."""
    with serving_ring("--postgres-settings=autovacuum=off", nodes=1) as ring:
        session, rows = connect(ring.postgres_url()), 20_000
        for statement in (
            f"CREATE TABLE t AS SELECT generate_series(1, {rows}) n, repeat('x', 500)",
            "UPDATE t SET n = -n",
            "DELETE FROM t",
        ):
            before = counted_by(ring.nodes[0], "postgres_keys_written")
            run(session, statement)
            run(session, "SET ourodb.use_cache = off; SELECT count(*) FROM t")
            assert 0 <= counted_by(ring.nodes[0], "postgres_keys_written") - before - rows < SPARE_KEYS


def test_the_manual_has_each_exception() -> None:
    section = MANUAL.read_text().partition("### Costs that grow with a table")[2].partition("\n#")[0]
    assert [words for words in statements().values() if words not in " ".join(section.split())] == []
    assert list(statements().values()).count("") >= 60
