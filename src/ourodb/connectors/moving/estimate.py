"""Estimates how long a move takes to its first "Verified", and how much log the source must keep meanwhile.

The rehearsal copies one chunk for each worker from the largest tables, builds their indexes and compares them, and
scales these times by the tables' rows. It can't know what a cold cache or a foreign key will cost.
"""

from __future__ import annotations

import io
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import dataclass, replace
from functools import partial

from ourodb.base import limits
from ourodb.connectors.moving import chunks, rows
from ourodb.connectors.moving.batch import TOO_LARGE
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.ledger import transaction
from ourodb.connectors.moving.tables import Table
from ourodb.connectors.moving.workers import Worker, Workers
from ourodb.connectors.postgresql.session import Session, StatementFailed


@dataclass
class Estimate:
    """Attributes:
    copy_s, build_s, verify_s: the work of each stage, without the replay.
    pause_s: the longest time for which the replay rests.
    total_s: with the replay of what the source writes meanwhile. None if that never catches up.
    log_bytes_per_s: None if the source has no WAL.
    log_bytes: what the source writes to its log during the longest pause. None if there is no end to it.
    """

    copy_s: float = 0
    build_s: float = 0
    verify_s: float = 0
    pause_s: float = 0
    total_s: float | None = None
    log_bytes_per_s: float | None = 0
    log_bytes: int | None = None

    def add_writes(self, replay_share: float, log_bytes_per_s: float | None) -> None:
        """Complete the estimate for a source whose writes keep the replay busy for this share of the time."""
        self.log_bytes_per_s = log_bytes_per_s
        if replay_share < 1:
            self.total_s = (self.copy_s + self.build_s + self.verify_s) / (1 - replay_share)
            self.log_bytes = None if log_bytes_per_s is None else round(log_bytes_per_s * self.pause_s)


def log_position(source: Session) -> int:
    position = "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END"
    return int(source.value(f"SELECT {position} - '0/0'"))


def time_stages(
    scratch: Ends, tables: Sequence[Table], trying: Callable[[Table], AbstractContextManager[None]]
) -> Estimate:
    """The scratch database must have empty tables with only their primary keys, and is left so.

    Args:
        trying: catches and records what fails with a table.
    """
    found, timed_bytes, at_one_cut_s = Estimate(), 0, 0.0
    sizes = dict(
        scratch.source.rows(
            f"SELECT oid, coalesce(pg_table_size(oid), 0) FROM unnest(ARRAY{[one.oid for one in tables]}::oid[]) oid"
        )
    )
    largest = sorted((one for one in tables if one.condition is None), key=lambda one: -sizes[one.oid])
    with closing(Workers(scratch)) as workers:
        for table in largest[: limits.MOVE_IN_TRIAL_TABLES_MAX]:
            if timed_bytes and sizes[table.oid] < limits.MOVE_IN_BATCH_BYTES_MAX:
                break
            with trying(table):
                if (one := _time_table(scratch, workers, table)) is None:
                    continue
                found.copy_s += one.copy_s
                found.build_s += one.build_s
                found.verify_s += one.verify_s
                at_one_cut_s += one.pause_s
                timed_bytes += sizes[table.oid]
    scale = sum(sizes.values()) / max(1, timed_bytes)
    copy_s, build_s, verify_s = (scale * one for one in (found.copy_s, found.build_s, found.verify_s))
    cut_s = max(limits.MOVE_IN_CUT_S, scale * at_one_cut_s)
    return Estimate(copy_s, build_s, verify_s, max(min(copy_s, cut_s) + build_s, min(verify_s, cut_s)))


def _time_table(scratch: Ends, workers: Workers, table: Table) -> Estimate | None:
    """None if a chunk is too large for the cluster. That is no refusal, since the move would take smaller ones."""
    source, target = scratch.source, scratch.target
    sample, file = chunks.Sample(source, table), io.BytesIO()
    size = sample.chunk_rows(limits.MOVE_IN_BATCH_ROWS_MAX, limits.MOVE_IN_BATCH_BYTES_MAX)
    rows.unload(source, replace(table, condition=f"LIMIT {size * scratch.jobs}"), file)
    lines = file.getvalue().splitlines(keepends=True)
    if not (pieces := [b"".join(lines[at : at + size]) for at in range(0, len(lines), size)]):
        return Estimate()

    def load(worker: Worker, piece: bytes) -> None:
        with transaction(worker.target):
            rows.load(worker.target, table, io.BytesIO(piece))

    def compare(worker: Worker, _: bytes) -> None:
        for side in worker:
            rows.total(side, replace(table, condition=f"LIMIT {len(lines)}"))

    indexes = source.rows(
        f"SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indrelid = {table.oid} AND NOT indisprimary"
    )
    builds = [partial(_try_index, target, statement) for (statement,) in indexes]
    # What the empty table costs, and opening the sessions, doesn't grow with the rows.
    fixed_s = sum(map(_seconds, builds))
    workers.map(compare, pieces)
    try:
        copy_s = _seconds(partial(workers.map, load, pieces))
        build_s = max(0, sum(map(_seconds, builds)) - fixed_s)
        readers = pieces if chunks.has_ordered_key(target, table) else pieces[:1]
        verify_s = _seconds(partial(workers.map, compare, readers)) / len(readers)
    except StatementFailed as failure:
        if failure.code != TOO_LARGE:
            raise
        return None
    finally:
        target.rows(f"TRUNCATE ONLY {table.sql}")
    pause_s = 0 if table.logged == "all" and table.is_keyed_by_primary else copy_s
    pause_s = max(pause_s, verify_s if len(readers) == 1 else 0)
    scale = max(1, sample.table_rows / len(lines))
    return Estimate(scale * copy_s, scale * build_s, scale * verify_s, scale * pause_s)


def _try_index(target: Session, statement: str) -> None:
    with suppress(StatementFailed):
        target.rows(f"BEGIN; {statement}; ROLLBACK")


def _seconds(work: Callable[[], object]) -> float:
    began_s = time.monotonic()
    work()
    return time.monotonic() - began_s
