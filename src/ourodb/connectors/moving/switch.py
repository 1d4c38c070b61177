"""Ends a move, after the source's writers have stopped. It reads no table that is verified and whose log is whole.

1. It applies the rest of the log, and takes a snapshot. If the log is still empty then, that snapshot is a cut.
2. It mends the *doubtful* tables, whose marks don't rule out changes that the log lacks, and copies what no log tells.
3. It compares the schemas, the roles and the settings, and prepares the way back.
4. The source is at rest: no writer is open, its schema and all of step 2 are as they were, and the log is empty.
5. It raises the cluster's transaction ids, and one commit there decides. Until then a switch may fail or be killed.
6. It removes the log, and starts the way back. A later run repeats only this step.
"""

from __future__ import annotations

from contextlib import closing

from ourodb.connectors.importing.switchover import await_writers
from ourodb.connectors.moving import (
    exclusions,
    logins,
    objects,
    roles,
    rows,
    schema,
    settings,
    transaction_ids,
    way_back,
)
from ourodb.connectors.moving.alignment import Cut
from ourodb.connectors.moving.ledger import Ending
from ourodb.connectors.moving.schema_diff import listed
from ourodb.connectors.moving.stages import Move
from ourodb.connectors.moving.tables import OTHER_SESSIONS, Table, read_storage, uncounted_until_s
from ourodb.connectors.postgresql.cutover import open_writers
from ourodb.connectors.postgresql.session import Locked
from ourodb.connectors.problems import Differs, ImportProblem, SourceAway

_POLL_S = 0.05


def switch(move: Move, *, keeps_way_back: bool) -> list[str]:
    """Steps 1 to 5. Returns notes."""
    ends = move.ends
    move.prepare("none")
    with closing(move.new_replay()) as running:
        _await_writers(move)
        move.catch_up(running)
        changes, views, marks = running.changes, read_storage(ends.source, "m"), move.marks()
        _await_writers(move)
        with ends.snapshot() as snapshot:
            move.catch_up(running)
            _require_rest(running.changes == changes)
            _require_rest(not move.align(_doubtful(move), Cut(snapshot, marks)))
        move.refresh_views(marks)
        copied, notes = move.copy_objects(), _notes(move)
        notes += check(move, "switched")
        if keeps_way_back:
            notes += [f"{one}." for one in transaction_ids.way_back_warnings(ends.source)]
        try:
            if keeps_way_back:
                way_back.prepare(ends, move.tables)
            _await_writers(move)
            for table in _doubtful(move):
                _require_rest(_is_unchanged(move, table, marks.at_s))
            _require_rest(objects.read(ends.source) == copied and read_storage(ends.source, "m") == views)
            if move.dump_source() != move.entries:
                raise ImportProblem(
                    "not switched, because the source's schema has changed meanwhile. Let its migrations end, and"
                    " switch again"
                )
            move.catch_up(running)
            _require_rest(running.changes == changes)
            decide(move, "switched")
        except SourceAway:
            # The decision may have committed.
            raise
        except ImportProblem:
            move.ledger.claim()
            way_back.remove(ends)
            raise
        if running.has_more():
            raise ImportProblem(
                "the source was written during the switch's last commit, and the cluster lacks those changes. The"
                f" slot {ends.name} has them. Stay on the source, or run this command again to switch without them"
            )
    return notes


def check(move: Move, ending: Ending) -> list[str]:
    """Raises Differs if the application would meet another database, unless the operator accepts that."""
    return _check_schemas(move, ending) + _check_roles(move, ending) + _check_settings(move, ending)


def _check_schemas(move: Move, ending: Ending) -> list[str]:
    """Raises Differs if the schemas differ, unless the operator accepts that. Returns notes on what differs."""
    if (found := move.compare_schemas()) and not move.accepts_loss:
        raise Differs(
            f"Not {ending}, because the schemas differ. Make them equal and run this command again, or add"
            f" --accept-loss to keep the cluster's version:{listed(found, with_details=True)}"
        )
    return [f"Accepted differences of the schemas:{listed(move.differences)}"] if move.differences else []


def _check_roles(move: Move, ending: Ending) -> list[str]:
    """Raises Differs if a role would gain a power, a login or other rows, unless the operator accepts that.

    Returns notes on the roles that differ, have a new name, or may not be able to log in.
    """
    ends = move.ends
    grave, minor = roles.differences(ends, move.entries)
    grave += move.find_strangers()
    if grave and not move.accepts_loss:
        head = (
            f"Not {ending}, because roles would have other rights than in the source. Make them equal in the cluster"
            " and run this command again, or add --accept-loss to keep the cluster's version:"
        )
        raise Differs("\n  ".join([head, *grave]))
    named = [
        *roles.describe_new_names(ends, move.entries),
        *logins.warnings(ends, ends.target_address.database),
    ]
    notes = [f"{one}." for one in named]
    if grave or minor:
        notes.append(
            "\n  ".join(["These roles differ; change them in the cluster if they shouldn't:", *grave, *minor])
        )
    return notes


def _check_settings(move: Move, ending: Ending) -> list[str]:
    ends = move.ends
    lost = [*settings.carry_over(ends.source, ends.target), *settings.differences(ends)]
    if lost and not move.accepts_loss:
        head = (
            f"Not {ending}, because statements would run with other settings than in the source. Make them equal and"
            " run this command again, or add --accept-loss:"
        )
        raise Differs("\n  ".join([head, *lost]))
    return ["\n  ".join(["Accepted differences of the settings:", *lost])] if lost else []


def decide(move: Move, ending: Ending) -> None:
    transaction_ids.raise_cluster(move.ends)
    try:
        with move.ledger.end(ending):
            for entry in schema.pending(move.ledger, move.entries, "last"):
                schema.execute(move.ends.target, entry)
    except Locked:
        raise ImportProblem(
            "a transaction in the cluster's database stays open (pg_stat_activity shows it); end it, and run this"
            " command again"
        ) from None


def _doubtful(move: Move) -> list[Table]:
    """The sessions are asked for first: one that has gone by then is in the marks."""
    until_s = uncounted_until_s(move.ends.source)
    marks = move.marks().by_oid
    partial = [(one, move.progress(one)) for one in move.tables if one.logged != "all"]
    return [one for one, known in partial if known.marked_s <= until_s or known.mark != marks.get(one.oid)]


def _is_unchanged(move: Move, table: Table, began_s: float) -> bool:
    known = move.progress(table)
    if known.marked_s < began_s:
        return rows.compare(move.ends.source, move.ends.target, table)[0].is_equal
    return bool(rows.checksum(rows.sums(move.ends.source, table)) == known.compared["source_checksum"])


def _await_writers(move: Move) -> None:
    oids = [one.oid for one in move.tables]
    await_writers(
        lambda: open_writers(move.ends.source, oids) or _open_migrations(move), move.display, _POLL_S
    )


def _open_migrations(move: Move) -> list[str]:
    """A transaction that changes a function, a privilege or a large object locks no table, but it has an id."""
    found = move.ends.source.rows(
        f"""SELECT format('the transaction of process %s, of the user %s (pg_stat_activity shows it)', pid, usename)
        FROM pg_stat_activity WHERE {OTHER_SESSIONS} AND usename IS NOT NULL AND backend_xid IS NOT NULL
        UNION ALL SELECT format('the prepared transaction %L', gid)
        FROM pg_prepared_xacts WHERE database = current_database()"""
    )
    return [text for (text,) in found]


def _require_rest(is_at_rest: bool) -> None:
    if not is_at_rest:
        raise ImportProblem(
            "not switched, because the source is still being written. Stop its writers and switch again, or go on"
            " with --follow; the source keeps its changes meanwhile"
        )


def _notes(move: Move) -> list[str]:
    notes = []
    if move.ends.excluded:
        notes.append(f"{exclusions.describe(move.ends.source)}.")
    if restrictions := {*move.ledger.facts.get("restrictions", ())} & {one.title for one in move.entries}:
        notes.append(
            "The source has revoked privileges, or added triggers, rules or policies, during the move, and the cluster"
            " has these changes too. If one was meant to stop the writers, undo it in the cluster:"
            + "".join(f"\n  {title}" for title in sorted(restrictions))
        )
    if roles.state(move.ends) != move.ledger.facts["database"]:
        notes.append(
            "Roles, or the database's own rights or settings, have changed since the move began. The cluster has"
            " new roles, and else the old state."
        )
    if users := move.ends.source.value(
        f"SELECT string_agg(DISTINCT usename::text, ', ') FROM pg_stat_activity WHERE {OTHER_SESSIONS}"
    ):
        notes.append(f"Still connected to the source: {users}. What they write from now on stays there.")
    return notes
