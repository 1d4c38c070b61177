"""One run of an import: its plan, its state, its connections, and what it has to report."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Protocol

from ourodb.base import limits
from ourodb.connectors.importing.accounts import Account
from ourodb.connectors.importing.checksums import Sums
from ourodb.connectors.importing.connections import Connections, Setup
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import ROW_NUMBER, Log, Source
from ourodb.connectors.importing.state import State
from ourodb.connectors.importing.workers import Step, T, Workers
from ourodb.connectors.importing.writer import RESERVED_US, Timestamps

_BOUND: Final = "timestamps"
_UNSETTLED: Final = "unsettled"


class Display(Protocol):
    def say(self, text: str) -> None:
        """Print a line that stays."""

    def show(self, text: str, done: int = 0, total: int = 0, how: str = "") -> None:
        """Replace the line of progress; it may be called at any rate.

        Args:
            total: 0 if it isn't known.
            how: a few words beside the bar.
        """


@dataclass
class Compared:
    """A table in the source and in the cluster.

    Attributes:
        source_rows, source_checksum: without the rejected rows.
        rejected: unfit rows, duplicates, and rows that the cluster refuses.
        missing, different, extra: rows that only the source has, that differ, that only the cluster has. They are
            counted only if keys were compared.
        duplicates: rows with the key of an earlier one.
        mended: rows that were written or deleted before this comparison.
        keys: some of those that differ, each with how.
    """

    table: str
    source_rows: int = 0
    cluster_rows: int = 0
    source_checksum: str = ""
    cluster_checksum: str = ""
    rejected: int = 0
    missing: int = 0
    different: int = 0
    extra: int = 0
    duplicates: int = 0
    mended: int = 0
    keys: list[str] = field(default_factory=list)

    @property
    def is_equal(self) -> bool:
        return (self.source_rows, self.source_checksum) == (self.cluster_rows, self.cluster_checksum)


@dataclass
class Outcome:
    """Attributes:
    next_values: of the source's sequences.
    is_live: the source was being written, and its log brings what differs.
    is_switched: all rows have arrived, or the operator has accepted their loss.
    rejected, rejected_file, first_rejected: how many rows were rejected, where they are, and the first few.
    newer_than_plan: tables and columns of the source, which the cluster lacks.
    files: what became of their lines.
    """

    tables: list[Compared]
    notes: list[str] = field(default_factory=list)
    next_values: dict[str, int] = field(default_factory=dict)
    is_live: bool = False
    is_switched: bool = False
    rejected: int = 0
    rejected_file: str = ""
    first_rejected: list[dict[str, Any]] = field(default_factory=list)
    newer_than_plan: list[str] = field(default_factory=list)
    files: list[Account] = field(default_factory=list)

    @property
    def is_whole(self) -> bool:
        if self.rejected or self.newer_than_plan or any(account.unexplained for account in self.files):
            return False
        return self.is_live or all(table.is_equal for table in self.tables)


class Job:
    """Attributes:
    path: of the plan.
    followed: the tables that have a key in the source.
    copied_sums: the source's side of a table's first comparison, where the copy has made it.
    """

    def __init__(self, path: Path, setup: Setup, state: State, display: Display) -> None:
        self.path = path
        self.plan = setup.plan
        self.state = state
        self.display = display
        self.followed: list[Table] = [one for one in self.plan.tables if ROW_NUMBER not in one.source_key]
        self.copied_sums: dict[str, Sums] = {}
        self.timestamps = Timestamps(int(state.get(_BOUND) or 0), lambda bound: state.set(_BOUND, str(bound)))
        self.connections = Connections(setup, self.timestamps, display.show)
        self.cluster = self.connections.cluster
        self.workers = Workers(self.connections, state.lock, display.show)

    @property
    def source(self) -> Source:
        """Opens it if need be. Raises SourceAway."""
        return self.connections.source

    def open_log(self) -> Log:
        return self.source.log(self.state.name, self.followed, str(self.state.folder))

    def run(self, tasks: Sequence[T], rows: int, meter: Meter, take: Callable[[T, Step], None]) -> None:
        """As ``Workers.run``; it also records the rejected rows, and moves the meter."""

        def record(task: T, step: Step) -> None:
            for rejected in step.rejected:
                self.state.reject(rejected)
            take(task, step)
            meter.add(task.table.name, step.rows)

        self.workers.run(tasks, rows, record)

    def begin(self) -> None:
        """Wait until no write of a killed run can land: a leader would take it for newer than this run's."""
        if self.state.get(_UNSETTLED) and self.plan.consistency == "global":
            settle_s = limits.IMPORT_SETTLE_MS / 1000
            # The run sent its last write before its bound, unless it had to repeat one.
            since_s = time.time() - (self.timestamps.last_us - RESERVED_US // 2) / 1e6
            if since_s < settle_s:
                self.display.show("waiting for the last writes of the run before")
                time.sleep(min(settle_s - since_s, settle_s))
        self.state.set(_UNSETTLED, "yes")

    def end(self) -> None:
        """All writes are acknowledged. Wait until those of applications win against them."""
        self.state.set(_BOUND, str(self.timestamps.last_us))
        self.state.set(_UNSETTLED, "")
        ahead_s = self.timestamps.ahead_s() if self.plan.consistency == "eventual" else 0
        if ahead_s > 2 * RESERVED_US / 1e6:
            self.display.say(
                f"This machine's clock was set back. For {ahead_s:,.0f} s more, imported rows win against new writes."
            )
        else:
            time.sleep(ahead_s)

    def close(self) -> None:
        self.workers.close()
        self.connections.close()


class Meter:
    """Shows how far some work is, how fast it goes, and how long it will take."""

    def __init__(self, display: Display, verb: str, done: int, total: int) -> None:
        self.done = self._first = done
        self.total = total
        self._display = display
        self._verb = verb
        self._began_s = time.monotonic()

    def add(self, table: str, rows: int) -> None:
        self.done += rows
        seconds = time.monotonic() - self._began_s
        rate = (self.done - self._first) / seconds if seconds > 1 else 0
        is_known = self.total >= self.done
        how = f"{rate:,.0f} rows/s" if rate > 0 else ""
        if rate > 0 and is_known:
            how += f", {duration_text((self.total - self.done) / rate)} left"
        of = f" of about {self.total:,}" if is_known else ""
        self._display.show(
            f"{self._verb} {table}: {self.done:,}{of} rows", self.done, self.total * is_known, how
        )


def duration_text(seconds: float) -> str:
    if seconds < 120:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 7200 else f"{seconds / 3600:.1f} h"
