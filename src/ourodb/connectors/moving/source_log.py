"""The move's slot and publications in the source, and snapshots at known positions of its log.

The fact ``log`` has a *signature* of each table: all that its changes in the log depend on. A table whose signature
changes, or whose values a migration rewrites, needs repair. The slot and the other tables go on.
"""

from __future__ import annotations

import math
import secrets
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any, Final

from ourodb.connectors.moving import progress, shares
from ourodb.connectors.moving.ends import Ends, digest
from ourodb.connectors.moving.ledger import Ledger
from ourodb.connectors.moving.tables import (
    GONE,
    Table,
    TablesChanged,
    check_unchanged,
    publication,
    read_tables,
)
from ourodb.connectors.postgresql.guard import Publication
from ourodb.connectors.postgresql.publication import (
    could_be_standby,
    server_needs,
    table_needs,
)
from ourodb.connectors.postgresql.rewrites import is_rewritten, versions
from ourodb.connectors.postgresql.session import Session, StatementFailed
from ourodb.connectors.postgresql.slots import check_slot, drop_slot
from ourodb.connectors.postgresql.stream import lsn_number
from ourodb.connectors.problems import ImportProblem, LogLost

_FUNCTIONS: Final = (
    "pg_create_logical_replication_slot", "pg_drop_replication_slot", "pg_logical_emit_message", "pg_export_snapshot",
    "pg_terminate_backend",
)  # fmt: skip
"""Anybody may call these, unless a hosting provider has revoked that."""


def needs(source: Session, *, needs_owners: bool = True) -> list[str]:
    """The statements that the source lacks for a log, and for a cut beside it."""
    tables, catalog = read_tables(source)
    others: dict[str, list[str]] = {one.name: [] for one in tables if one.needs_owner and needs_owners}
    found = [*server_needs(source, slots=2), *table_needs(source, catalog, others)]
    found += [
        f"GRANT EXECUTE ON FUNCTION {function} TO {user};"
        for function, user in source.rows(
            f"""SELECT oid::regprocedure::text, quote_ident(current_user) FROM pg_proc WHERE proname IN {_FUNCTIONS}
            AND pronamespace = 'pg_catalog'::regnamespace AND NOT has_function_privilege(oid, 'EXECUTE') ORDER BY 1"""
        )
    ]
    if others:
        found.append(
            f"-- or leave tables such as {min(others)} out with --exclude-table; with --accept-loss the switch"
            " reads them instead"
        )
    return found


def check_needs(source: Session, *, needs_owners: bool) -> None:
    if found := needs(source, needs_owners=needs_owners):
        raise ImportProblem(
            "to follow this source, run this in it as a superuser, and import again:\n  " + "\n  ".join(found)
        )


def drop(ends: Ends) -> None:
    for name in (f"{ends.name}_inserts", ends.name):
        Publication(ends.source, name).drop()
    drop_slot(ends.source, ends.name)


def begin(ends: Ends, ledger: Ledger, tables: Sequence[Table]) -> None:
    source, name = ends.source, ends.name
    drop(ends)
    check_needs(source, needs_owners=False)
    whole = [f"ONLY {one.sql}" for one in tables if one.logged == "all"]
    with _unless_dropped():
        Publication(source, name).create(whole, math.inf, publication(f"{name}_inserts", tables, "inserts"))
    start = source.value(f"SELECT lsn::text FROM pg_create_logical_replication_slot('{name}', 'pgoutput')")
    facts = {"log": _describe(ends, tables), "position": [lsn_number(start), 0], "last commit": None}
    ledger.store({**facts, **shares.forget(ledger)})


def update(ends: Ends, ledger: Ledger, tables: Sequence[Table]) -> None:
    """Make the log one of these tables. A table whose changes it may lack needs repair. Raises LogLost."""
    check(ends)
    log, now = ledger.facts["log"], _describe(ends, tables)
    if "signatures" not in log:
        _check_log_of_0_4(ends, log, tables)
        log = now | {"versions": log["versions"]}
        ledger.store({"log": log, **shares.forget(ledger)})
    changed = _changed(log, now, tables)
    if _publish(ends, tables) or changed:
        now = _describe(ends, tables)
        changed = _changed(log, now, tables)
        # Older servers keep a table unpublished in a stream that meets a writer from before ALTER PUBLICATION. This
        # waits for those writers and commits behind them, so no stream that applies the table begins with one.
        with cut(ends):
            pass
    if now != log:
        kept = {one.sql for one in tables} - {one.sql for one in changed}
        ledger.store({"log": now, **progress.mark_for_repair(ledger, set(progress.names(ledger)) - kept)})


def check(ends: Ends) -> None:
    """Raises LogLost if the slot or the publication no longer serves."""
    check_slot(ends.source, ends.name)
    if not Publication(ends.source, ends.name).is_active():
        raise LogLost("the publication was suspended while a table had no replica identity")
    if could_be_standby(ends.source):
        raise LogLost("the source's synchronous_standby_names matches the import now")


def check_tables(ends: Ends, ledger: Ledger, tables: Sequence[Table]) -> None:
    """Raises TablesChanged or LogLost unless the source has just these tables, and the log all their changes."""
    if changed := _changed(ledger.facts["log"], _describe(ends, tables), tables):
        raise TablesChanged(
            f"the source has rewritten values of {changed[0].name}, or hasn't always published it"
        )


def _describe(ends: Ends, tables: Sequence[Table]) -> dict[str, Any]:
    """The fact ``log`` as of now."""
    now, catalog = read_tables(ends.source)
    check_unchanged(tables, now)
    members = {(name, table): member for name, table, member, _ in _members(ends)}
    return {
        "publications": digest(
            ends.source.rows(f"SELECT xmin::text FROM pg_publication WHERE {_ours(ends)} ORDER BY oid")
        ),
        "signatures": {
            one.sql: digest(
                one.oid, one.columns, one.key, one.logged, one.condition, members.get(_place(ends, one))
            )
            for one in tables
        },
        "versions": versions(ends.source, catalog),
    }


def _changed(log: dict[str, Any], now: dict[str, Any], tables: Sequence[Table]) -> list[Table]:
    if log["publications"] != now["publications"]:
        raise LogLost("the import's publications were altered")
    return [
        one
        for one in tables
        if log["signatures"].get(one.sql) != now["signatures"][one.sql]
        or one.name not in log["versions"]
        or is_rewritten(log["versions"][one.name], now["versions"][one.name])
    ]


def _check_log_of_0_4(ends: Ends, log: dict[str, Any], tables: Sequence[Table]) -> None:
    """That version stored one digest of all tables, and one of the publications."""
    members = ends.source.rows(
        f"""SELECT p.xmin::text, r.oid FROM pg_publication p LEFT JOIN pg_publication_rel r ON prpubid = p.oid
        WHERE {_ours(ends)} ORDER BY p.oid, r.oid"""
    )
    if (digest(tables), digest(members)) != (log["tables"], log["members"]):
        raise LogLost("the source has other tables, columns, keys or publications now")


def _ours(ends: Ends) -> str:
    return f"starts_with(pubname, '{ends.name}')"


def _place(ends: Ends, table: Table) -> tuple[str, int]:
    """The publication in which a logged table belongs, and the table's OID."""
    return ends.name if table.logged == "all" else f"{ends.name}_inserts", table.oid


def _members(ends: Ends) -> list[tuple[Any, ...]]:
    """The publication, OID, membership and name of each published table. A table that returns has a new membership."""
    return ends.source.rows(
        f"""SELECT pubname, prrelid, r.oid, prrelid::regclass::text
        FROM pg_publication p JOIN pg_publication_rel r ON prpubid = p.oid WHERE {_ours(ends)}"""
    )


def _publish(ends: Ends, tables: Sequence[Table]) -> bool:
    """Add and remove members, one at a time, so that no deadlock can arise. Returns whether there were any."""
    present = {(name, table): sql for name, table, _, sql in _members(ends)}
    wanted = {_place(ends, one): one.sql for one in tables if one.logged != "nothing"}
    for verb, these, others in (("DROP", present, wanted), ("ADD", wanted, present)):
        for place in sorted(these.keys() - others.keys()):
            statement = f"ALTER PUBLICATION {place[0]} {verb} TABLE ONLY {these[place]}"
            with _unless_dropped():
                if unfit := Publication(ends.source, ends.name).alter(statement):
                    raise LogLost(f"{unfit} has lost its replica identity")
    return present.keys() != wanted.keys()


@contextmanager
def _unless_dropped() -> Iterator[None]:
    try:
        yield
    except StatementFailed as failure:
        if failure.code in GONE:
            raise TablesChanged(f"in the source, {failure.reason} any more") from None
        raise


def marker(ends: Ends) -> int:
    """A position after all commits so far. Its own commit flushes those that didn't wait for the disk."""
    return lsn_number(ends.source.value(f"SELECT pg_logical_emit_message(true, '{ends.name}', '')::text"))


@contextmanager
def cut(ends: Ends) -> Iterator[tuple[str, int]]:
    """A snapshot's name and a position: it sees exactly the commits before that. This waits for open writers."""
    with closing(ends.new_replication()) as session:
        [(_, position, snapshot, _)] = session.rows(
            f"CREATE_REPLICATION_SLOT {ends.name}_{secrets.token_hex(4)} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"
        )
        marker(ends)
        yield snapshot, lsn_number(position)
