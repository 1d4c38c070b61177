"""Ends an import, after the source's writers have stopped: the rest of the log, a comparison, and the log's removal.

The comparison mends what differs, so the cluster ends equal to the source whatever the log has missed: tables without a
key, cascades that a log leaves out, a write that landed late. Then the source must prove to be at rest: no
transaction is open, the log is empty, and the tables that no log watches are equal in a second comparison. Transactions
are asked for first, since one that commits in between shows in the other two.

The log stays until all rows have arrived, or the operator accepts their loss. So a switch that fails or is killed can
be run again, and so can ``--follow``.
"""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from ourodb.base import limits
from ourodb.connectors import addresses
from ourodb.connectors.importing.additions import additions
from ourodb.connectors.importing.comparison import Mend, compare
from ourodb.connectors.importing.job import Compared, Display, Job, Outcome
from ourodb.connectors.importing.log_replay import Replay
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import Database, Log, PartialLog, Transactional, WaitingLog
from ourodb.connectors.problems import ImportProblem, LogLost, Withheld

MUST_MEND: Final = "copied before the log"
"""A fact of the state: the log began after rows were copied, so a follower has to compare them."""

_NEXT_VALUES: Final = "next values"
_POLL_S: Final = 0.25
"""InnoDB renews its list of transactions only after 0.1 s without a reader."""
_TRANSACTIONS_SHOWN: Final = 5


def switch(job: Job, log: Log | None, *, accepts_loss: bool) -> Outcome:
    """``log`` is None if the import has followed none."""
    _await_transactions(job, accepts_loss=accepts_loss)
    replay = None if log is None else _catch_up(job, log)
    _refuse_writers(job, replay)
    tables = compare(job, job.plan.tables, Mend.ALL)
    warnings = _await_transactions(job, accepts_loss=accepts_loss)
    repeated: list[Table] = []
    # The log may lose sight of a further table meanwhile.
    while unwatched := [
        one for one in _unwatched(job, None if replay is None else log, tables) if one not in repeated
    ]:
        repeated += unwatched
        tables = _compare_again(job, unwatched, tables)
        _await_transactions(job, accepts_loss=accepts_loss)
    _refuse_writers(job, replay)
    added = job.connections.patiently(lambda: additions(job))
    if not accepts_loss and (notes := refusal(job, tables, added)):
        return Outcome(tables, notes, newer_than_plan=added)
    job.state.set(_NEXT_VALUES, json.dumps(job.connections.patiently(lambda: dict(job.source.next_values()))))
    if log is not None:
        job.connections.patiently(log.drop)
    else:
        # A run that was killed may have begun a log without saving its position.
        with suppress(ImportProblem):
            job.open_log().drop()
    job.state.position = ""
    job.state.is_switched = True
    if added:
        warnings.append(f"Newer than the plan, and left behind: {', '.join(added)}.")
    outcome = switched(job, tables)
    return replace(outcome, notes=[*warnings, *outcome.notes], newer_than_plan=added)


def switched(job: Job, tables: list[Compared]) -> Outcome:
    """What the operator needs after the switch; a second ``--switch`` tells it again."""
    return Outcome(tables, _notes(job), json.loads(job.state.get(_NEXT_VALUES) or "{}"), is_switched=True)


def refusal(job: Job, tables: list[Compared], added: list[str]) -> list[str]:
    """The notes of a switch that would lose rows; none if it wouldn't."""
    if added:
        cause = (
            "the source has tables or columns that are newer than the plan. Edit the plan, and switch again"
        )
    elif job.state.count_rejected():
        cause = (
            "rows were rejected. Correct them in the source, or edit the plan to keep them, and switch again"
        )
    elif not all(one.is_equal for one in tables):
        cause = "rows differ. Stop the writers of the source and the keyspace, and switch again"
    else:
        return []
    return [
        f"Not switched: {cause}. Until then the application may go on with the source, and so may --follow.",
        "To switch without those rows, add --accept-loss.",
    ]


def _catch_up(job: Job, log: Log) -> Replay | None:
    """Apply the rest of the log. A new log replaces a lost one, to show writers; None if none can begin."""
    replay = Replay(job, log)
    try:
        job.connections.patiently(partial(replay.run, until_now=True))
    except LogLost as lost:
        job.display.say(f"Only the comparison brings the last changes, because {lost}.")
        job.state.position = ""
        job.state.set(MUST_MEND, "yes")
        job.display.show("beginning the source's log; that waits for its open transactions")
        begin = (
            partial(log.begin_within, limits.IMPORT_COMMIT_WAIT_S)
            if isinstance(log, WaitingLog)
            else log.begin
        )
        try:
            job.state.position = job.connections.patiently(begin)
        except ImportProblem:
            job.display.say("The source can't begin a new log, so a second comparison looks for writers.")
            return None
    return replay


def await_writers(open_writers: Callable[[], list[str]], display: Display, poll_s: float) -> None:
    """Wait until the source names no open writer. Raises ImportProblem if some stay open."""
    end_s = time.monotonic() + limits.IMPORT_COMMIT_WAIT_S
    while found := open_writers():
        named = "; ".join(found[:_TRANSACTIONS_SHOWN])
        if time.monotonic() >= end_s:
            raise ImportProblem(
                f"not switched, because the source has writes that can still commit: {named}. Commit them or"
                " roll them back, stop the source's writers, and switch again"
            )
        display.show(f"Waiting for {named}")
        time.sleep(poll_s)


def _await_transactions(job: Job, *, accepts_loss: bool) -> list[str]:
    """Raises ImportProblem if some stay open, or the source doesn't show them. Returns the accepted risk."""

    def ask() -> list[str]:
        return job.source.open_transactions(job.plan.tables) if isinstance(job.source, Transactional) else []

    try:
        await_writers(partial(job.connections.patiently, ask), job.display, _POLL_S)
    except Withheld as withheld:
        if not accepts_loss:
            raise ImportProblem(
                f"not switched, because the import can't see all of the source's transactions: {withheld}. Make sure"
                " that none is open or on its way, and add --accept-loss"
            ) from None
        return [f"Make sure that the source has no open transaction. The import can't see all: {withheld}."]
    return []


def _refuse_writers(job: Job, replay: Replay | None) -> None:
    if replay is None:
        return
    before, sign = replay.changes, ""
    try:
        job.connections.patiently(partial(replay.run, until_now=True))
    except LogLost as lost:
        sign = f" ({lost})"
    if sign or replay.changes > before:
        raise ImportProblem(
            f"not switched, because the source is still being written{sign}. Stop its writers and switch again, or go"
            " on with --follow; the source keeps its changes meanwhile"
        )


def _unwatched(job: Job, log: Log | None, compared: list[Compared]) -> list[Table]:
    """A table that needed mending counts as unwatched: some of its writes bypass the log."""
    if not isinstance(job.source, Database):
        return []
    watched = set() if log is None else {table.source for table in job.followed}
    if isinstance(log, PartialLog):
        watched.intersection_update(job.connections.patiently(log.logged_tables))
    mended = {one.table for one in compared if one.mended}
    return [table for table in job.plan.tables if table.name in mended or table.source not in watched]


def _compare_again(job: Job, tables: list[Table], first: list[Compared]) -> list[Compared]:
    job.display.say("Comparing once more, to find writers that no log shows.")
    second = {one.table: one for one in compare(job, tables, Mend.NAME)}
    written = [
        one.table for one in first if second.get(one.table, one).source_checksum != one.source_checksum
    ]
    # Cassandra's rows also expire by themselves, so there the operator may accept the difference.
    if written and addresses.parse(job.plan.source).kind != "cassandra":
        raise ImportProblem(
            f"not switched, because the source is still being written: {', '.join(written)} changed during the"
            " comparison. Stop its writers and switch again"
        )
    return [replace(second.get(one.table, one), mended=one.mended) for one in first]


def _notes(job: Job) -> list[str]:
    notes = [f"Switched: the application may use the keyspace {job.plan.keyspace} now."]
    if addresses.parse(job.plan.source).kind == "postgresql":
        command = shlex.join(["ouro", "follow", "--plan", str(job.path), "--to", job.plan.source])
        notes.append(f"To keep the old database up to date: {command}")
    return notes
