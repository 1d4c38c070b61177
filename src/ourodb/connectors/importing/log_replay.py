"""Applies a source's log to the cluster, after the copy.

The log began before the copy, and each change carries a whole row. So old changes over newer copied rows do no lasting
harm: each key ends with its last change. The same holds for changes that are applied twice, after a kill.

A position is saved only after the cluster has acknowledged all changes before it, and the source is told only after
that. A source that is away is asked again without end; it keeps its log meanwhile. Where the log can't tell what has
changed, the tables are compared and mended, and the log goes on from a position before that comparison.

A follower says what will stop the switch as soon as it knows: rejected rows, and tables newer than the plan.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Generator, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from typing import Any, Final, cast

from ourodb.base import limits
from ourodb.connectors.importing.additions import accept_columns, additions, advice
from ourodb.connectors.importing.comparison import Mend, compare
from ourodb.connectors.importing.job import Job
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import Change, Event, Log, Notice, Reached, Truncated
from ourodb.connectors.importing.state import Rejected
from ourodb.connectors.importing.writer import Writer
from ourodb.connectors.problems import ImportProblem, LogLost, SchemaChanged, SourceAway, Unfit

RETRY_S: Final = 1.0


def follow(job: Job, log: Log, added: list[str]) -> list[str]:
    """Apply the changes until the import is asked to end. Takes and returns what is newer than the plan."""
    followed = {table.name for table in job.followed}
    if others := [table.name for table in job.plan.tables if table.name not in followed]:
        job.display.say(f"These have no key, so only --switch brings their changes: {', '.join(others)}.")
    job.display.say(
        "Following the source. Once its writers have stopped, run the same command with --switch."
    )
    replay = Replay(job, log)
    replay.added = added
    while not job.state.is_asked_to_end():
        try:
            replay.run(until_now=False)
        except LogLost as lost:
            job.display.say(f"Comparing all rows again, because {lost}.")
            job.state.position = ""
            position = job.connections.patiently(log.begin)
            replay.mend(job.followed)
            job.state.position = position
    replay.say_additions()
    return replay.added


class Replay:
    """Attributes:
    changes: how many it has applied.
    added: the tables and columns newer than the plan that the operator was told of.
    """

    def __init__(self, job: Job, log: Log) -> None:
        self.changes = 0
        self.added: list[str] = []
        self._catalog_due_s = 0.0
        self._rejected = job.state.count_rejected()
        self._last_rejected: Rejected | None = None
        self._job = job
        self._log = log
        self._is_away = False
        self._said: set[str] = set()
        self._tables: dict[str, list[Table]] = defaultdict(list)
        for table in job.followed:
            self._tables[table.source].append(table)

    def run(self, *, until_now: bool) -> None:
        """Apply what was committed before this call, or all until the import is asked to end.

        Raises:
            SourceAway: only with ``until_now``.
            LogLost: as the log does.
        """
        job = self._job
        while until_now or not job.state.is_asked_to_end():
            try:
                reached = self._apply(until_now=until_now)
                if reached is None:
                    return
                self.mend([table for name in reached.stale for table in self._tables[name]])
                job.state.position = reached.position
            except SourceAway as away:
                if until_now:
                    raise
                self._wait(away)
            except SchemaChanged as changed:
                job.connections.patiently(self._log.drop)
                job.state.position = ""
                job.connections.patiently(lambda: accept_columns(job))
                raise ImportProblem(
                    f"{changed}, so following has stopped. Edit {job.path} if the cluster should have that change,"
                    " and run the same command again: it compares all rows, and goes on"
                ) from None

    def mend(self, tables: Sequence[Table]) -> None:
        """Bring the changes that the log doesn't tell."""
        job = self._job
        for one in compare(job, tables, Mend.ALL):
            if one.rejected:
                self._say_once(
                    f"{one.table}: {one.rejected:,} rejected, with the reasons in {job.state.rejected_file}"
                )
        job.workers.close()
        self._rejected = job.state.count_rejected()

    def say_additions(self) -> None:
        job, began_s = self._job, time.monotonic()
        try:
            added = additions(job)
        except SourceAway:
            job.connections.close_source()
            return
        if unsaid := sorted(set(added) - set(self.added)):
            job.display.say(advice(job, unsaid))
        self.added = added
        # A large catalog takes a twentieth of the time at most.
        self._catalog_due_s = began_s + max(limits.IMPORT_CATALOG_S, 20 * (time.monotonic() - began_s))

    def _reject(self, rejected: Rejected) -> None:
        self._job.state.reject(replace(rejected, origin="log"))
        self._last_rejected = rejected

    def _say_rejected(self) -> None:
        """One line for all rows since the last position. A row that is rejected again gets none."""
        last, self._last_rejected, state = self._last_rejected, None, self._job.state
        if last is not None and (count := state.count_rejected()) > self._rejected:
            self._rejected = count
            self._job.display.say(
                f"A row was rejected: {last.table}, {last.where}: {last.reason}. --switch refuses until that is"
                f" corrected. {count:,} rejected so far, with the reasons in {state.rejected_file}"
            )

    def _wait(self, away: SourceAway) -> None:
        if not self._is_away:
            self._job.display.say(f"The source is away ({away}). It keeps its changes, and the import waits.")
        self._is_away = True
        self._job.display.show("Waiting for the source")
        time.sleep(RETRY_S)
        self._job.connections.close_source()

    def _apply(self, *, until_now: bool) -> Reached | None:
        """Read the log once. Returns a position that has stale tables; None at the end."""
        job = self._job
        events = cast(Generator[Event], self._log.changes(job.state.position, until_now=until_now))
        with closing(events), closing(job.connections.writer(self._reject)) as writer:
            try:
                return self._take(events, writer, until_now=until_now)
            except SourceAway, LogLost, SchemaChanged:
                # The next writer doesn't know this one's writes, which could land after its own.
                writer.flush()
                raise

    def _take(self, events: Iterable[Event], writer: Writer, *, until_now: bool) -> Reached | None:
        for event in events:
            if isinstance(event, Change):
                self.changes += 1
                for table in self._tables[event.table]:
                    if event.target in ("", table.name):
                        _write(writer, table, event)
            elif isinstance(event, Truncated):
                self.changes += 1
                for table in self._tables[event.table]:
                    self._truncate(writer, table)
            elif isinstance(event, Notice):
                self._say_once(event.text)
            else:
                writer.flush()
                self._say_rejected()
                if event.stale:
                    self.changes += 1
                    return event
                self._save(event)
                if not until_now and self._job.state.is_asked_to_end():
                    break
                if not until_now and time.monotonic() >= self._catalog_due_s:
                    self.say_additions()
        return None

    def _say_once(self, text: str) -> None:
        if text not in self._said:
            self._said.add(text)
            self._job.display.say(text)

    def _truncate(self, writer: Writer, table: Table) -> None:
        known = self._job.state.known(table.name)
        if known is None or known.is_shared:
            self._job.display.say(
                f"The source has truncated {table.source}. {table.name} stays, since it had rows before the import."
            )
        else:
            writer.truncate(table)

    def _save(self, reached: Reached) -> None:
        job = self._job
        if reached.position != job.state.position:
            job.state.position = reached.position
        self._log.confirm(reached.position)
        if self._is_away:
            self._is_away = False
            job.display.say("The source is back.")
        rejected = f", {self._rejected:,} rejected" if self._rejected else ""
        job.display.show(f"Following: {self.changes:,} changes, lag {reached.lag_s:,.1f} s{rejected}")


def _write(writer: Writer, table: Table, change: Change) -> None:
    old, new = change.old, change.new
    if old is not None and (new is None or _has_other_key(writer, table, old, new)):
        writer.delete(table, old)
    if new is not None and not writer.put(table, [new[name] for name in table.source_columns]):
        # The row is rejected, and its earlier values would be wrong.
        writer.delete(table, new)


def _has_other_key(writer: Writer, table: Table, old: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
    key = writer.converter(table).key
    try:
        return key(old) != key(new)
    except Unfit:
        return True
