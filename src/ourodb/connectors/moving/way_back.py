"""Keeps the old database current after a switch, by a stock subscription to the cluster, and returns to it.

The slot exists before the switch is decided, so it has the cluster's first write. The subscription starts only
afterwards. Triggers and rules that would fire under it are off meanwhile; its comment has the SQL that undoes this.

Nobody has verified the old database since, so the return compares all rows.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from typing import Literal

from psycopg2.extensions import make_dsn

from ourodb.base import limits
from ourodb.connectors.importing.job import Compared, Meter
from ourodb.connectors.moving import exclusions, objects, rows, schema
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.ledger import transaction
from ourodb.connectors.moving.schema_diff import listed
from ourodb.connectors.moving.settings import local_settings
from ourodb.connectors.moving.stages import Move
from ourodb.connectors.moving.tables import Table, publication, read_tables
from ourodb.connectors.postgresql.guard import Publication
from ourodb.connectors.postgresql.session import Session, identifier
from ourodb.connectors.postgresql.slots import drop_slot
from ourodb.connectors.problems import Differs, ImportProblem, SourceAway
from ourodb.cql.types.base import quote_string

State = Literal["following", "behind", "stopped"]

_POLL_S = 0.1
_BALANCING_SINCE = _APPLIES_AS_TABLES_OWNER_SINCE = 160_000


def _name(ends: Ends) -> str:
    return f"{ends.name}_back"


def _subscription(ends: Ends) -> str:
    return f"FROM pg_subscription WHERE subname = '{_name(ends)}'"


def exists(ends: Ends) -> bool:
    return bool(ends.source.rows(f"SELECT {_subscription(ends)}"))


@contextmanager
def _old_database(ends: Ends) -> Iterator[Session]:
    """One command at a time changes it."""
    with closing(ends.new_source()) as session:
        session.rows(f"SELECT pg_advisory_lock(hashtextextended('{ends.name}', 0))")
        yield session


def lacks(source: Session) -> Iterator[str]:
    """Why the source can't follow the cluster."""
    if source.is_ourodb:
        yield "--way-back needs a subscription in the source, and OuroDB has none. To go back, move the database again"
        return
    if source.value("SHOW is_superuser") != "on":
        yield (
            "--way-back needs a superuser of the source, who can create a subscription. Without one, going back means"
            " restoring the cluster's pg_dump"
        )
    if source.value("SHOW max_logical_replication_workers") == "0":
        yield "--way-back needs max_logical_replication_workers above 0 in the source"


def check(ends: Ends) -> None:
    for lack in lacks(ends.source):
        raise ImportProblem(lack)


def try_subscribing(ends: Ends) -> Iterator[str]:
    """Find out whether the source's server reaches the cluster, by a subscription that is rolled back."""
    if exists(ends):
        return
    with closing(ends.new_source()) as old:
        try:
            _subscribe(ends, old, ends.server, "BEGIN;")
        except ImportProblem as problem:
            yield f"--way-back: {problem}"


def _as_published(table: Table) -> Table:
    """A subscriber finds a row reliably only by a key, and a full identity would have to publish generated columns."""
    relation = table.relation
    is_plain = table.key and relation.has_primary_key and len(table.columns) == len(relation.attributes)
    if table.logged == "all" and relation.identity == "f" and not is_plain:
        return replace(table, logged="nothing" if table.is_unique else "inserts")
    return table


def prepare(ends: Ends, tables: Sequence[Table]) -> None:
    name, published = _name(ends), list(map(_as_published, tables))
    with closing(ends.new_target()) as target:
        target.rows(
            f"{publication(name, published, 'all')}; {publication(f'{name}_inserts', published, 'inserts')}"
        )
        try:
            target.rows(f"SET statement_timeout = '{limits.IMPORT_COMMIT_WAIT_S}s'")
            target.rows(f"SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")
        except SourceAway as away:
            raise ImportProblem(
                f"not switched: {away}. End the cluster's open transactions, and switch again"
            ) from None
    with _old_database(ends) as old:
        try:
            _subscribe(ends, old, ends.target)
        except ImportProblem as problem:
            raise ImportProblem(f"not switched, because {problem}") from None


def _subscribe(ends: Ends, old: Session, cluster: Session, begin: str = "") -> None:
    """Create the disabled subscription to the database of a session, with that session's login."""
    name = _name(ends)
    parameters = Session(cluster.address).parameters | {"application_name": name}
    if password := cluster.connection.info.password:
        parameters["password"] = password
    if old.connection.server_version < _BALANCING_SINCE:
        parameters.pop("load_balance_hosts", None)
    options = "create_slot = false, copy_data = false, enabled = false"
    if old.connection.server_version >= _APPLIES_AS_TABLES_OWNER_SINCE and old.rows(
        "SELECT FROM pg_class WHERE relforcerowsecurity"
    ):
        options += ", run_as_owner = true"
    # The next statement has a password.
    old.rows(
        "SET log_min_error_statement = panic; SET log_statement = none; SET log_min_duration_statement = -1"
    )
    try:
        old.rows(
            f"{begin} CREATE SUBSCRIPTION {name} CONNECTION {quote_string(make_dsn(**parameters))}"
            f" PUBLICATION {name}, {name}_inserts WITH ({options})"
        )
    except ImportProblem as problem:
        raise ImportProblem(
            f"the source can't subscribe: {problem}. Give --into an address at which the source's server reaches the"
            " cluster too, and copy any certificate file that it names there"
        ) from None


def start(move: Move) -> None:
    ends = move.ends
    with _old_database(ends) as old:
        if move.ledger.ending() != "switched" or not old.value(
            f"SELECT NOT subenabled {_subscription(ends)}"
        ):
            return
        [(silence, undo)] = old.rows(
            """SELECT concat(string_agg(format('ALTER TABLE ONLY %s DISABLE %s %I;', oid::regclass, kind, name), ' ')),
                concat(string_agg(format('ALTER TABLE ONLY %s ENABLE %s %s %I;', oid::regclass,
                    CASE firing WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END, kind, name), ' '))
            FROM (SELECT tgrelid, 'TRIGGER', tgname, tgenabled FROM pg_trigger
                UNION ALL SELECT ev_class, 'RULE', rulename, ev_enabled FROM pg_rewrite) AS t (oid, kind, name, firing)
            WHERE firing IN ('A', 'R')"""
        )
        comment = f"COMMENT ON SUBSCRIPTION {_name(ends)} IS {quote_string(undo)};" if undo else ""
        old.rows(f"{silence} {comment} ALTER SUBSCRIPTION {_name(ends)} ENABLE")


def unsubscribe(ends: Ends) -> None:
    """This needs no cluster."""
    if exists(ends):
        with _old_database(ends) as old:
            drop_subscription(ends, old)


def drop_subscription(ends: Ends, old: Session) -> None:
    """Returns once its worker has ended. The triggers and rules that were off for it are on again."""
    name = _name(ends)
    undo = old.value(f"SELECT obj_description(oid, 'pg_subscription') {_subscription(ends)}") or ""
    old.rows(
        f"ALTER SUBSCRIPTION {name} DISABLE; ALTER SUBSCRIPTION {name} SET (slot_name = NONE);"
        f" DROP SUBSCRIPTION {name}; {undo}"
    )


def _published_oids(ends: Ends) -> set[int]:
    """The tables whose changes the cluster sends in full. One that was dropped and created again isn't among them."""
    published = ends.target.rows(
        "SELECT prrelid FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid"
        f" WHERE pubname = '{_name(ends)}'"
    )
    return {oid for (oid,) in published}


def partly_followed(ends: Ends, session: Session, published: set[int] | None = None) -> list[str]:
    """The tables, as one side has them, of which the old database doesn't get all changes.

    Args:
        published: the OIDs in the cluster's publication, if the session is the cluster's.
    """
    followed = ends.source.rows(
        f"""SELECT nspname, relname FROM pg_subscription_rel JOIN pg_class c ON c.oid = srrelid
        JOIN pg_namespace n ON n.oid = relnamespace WHERE srsubid = (SELECT oid {_subscription(ends)})"""
    )
    names = {".".join(map(identifier, one)) for one in followed}
    return [
        one.name
        for one in read_tables(session)[0]
        if one.sql not in names
        or _as_published(one).logged != "all"
        or (published is not None and one.oid not in published)
    ]


def report(move: Move) -> tuple[State, list[str]]:
    """Find out whether the old database follows, by waiting until it has applied all commits so far. Returns notes."""
    state: State = "stopped"
    end_s = time.monotonic() + limits.MOVE_IN_SUBSCRIBER_WAIT_S
    for idle_s in _await_subscriber(move):
        if idle_s == math.inf:
            break
        if time.monotonic() > end_s:
            state = "behind" if idle_s < limits.MOVE_IN_SUBSCRIBER_WAIT_S / 2 else "stopped"
            break
    else:
        state = "following"
    notes = [
        {
            "following": "The old database follows the cluster, until --go-back or --abandon.",
            "behind": "The old database is BEHIND the cluster, but applies changes. Repeat this command to look again.",
            "stopped": (
                f"The old database is NOT FOLLOWING: its subscription {_name(move.ends)} confirms nothing, and its"
                " server's log says why. If a row is a duplicate, such as a migration tool's, delete it in the old"
                " database. Repeat this command to look again; --go-back --overwrite needs no subscription."
            ),
        }[state]
    ]
    if tables := partly_followed(move.ends, move.ends.target, _published_oids(move.ends)):
        notes.append(
            f"Only --go-back brings all changes of these new or keyless tables: {', '.join(tables)}."
        )
    return state, notes


def remove(ends: Ends) -> None:
    unsubscribe(ends)
    drop_slot(ends.target, _name(ends))
    for name in (f"{_name(ends)}_inserts", _name(ends)):
        Publication(ends.target, name).drop()


def go_back(move: Move, *, overwrites: bool) -> list[Compared]:
    """Make the old database equal to the cluster's, whose writers have stopped.

    Args:
        overwrites: don't rely on the subscription, and mend any table.
    """
    ends, cluster = move.ends, move.ends.target
    with _old_database(ends) as old:
        if (ending := move.ledger.ending()) == "returned":
            return []
        # The old database computes generated columns with its own settings, as it has under the subscription.
        settings = local_settings(ends.source, ends.source)
        tables = [replace(one, settings=settings, generated=()) for one in _same_tables(cluster, old)]
        if (differences := move.compare_schemas_after_switch()) and not move.accepts_loss:
            raise Differs(
                "Not gone back, because the schemas differ. Make the cluster's migrations in the old database and run"
                f" this command again, or add --accept-loss:{listed(differences, with_details=True)}"
            )
        if ending == "switched" and not overwrites:
            _drain(move)
        meter = Meter(move.display, "Comparing", 0, sum(one.relation.rows for one in tables))
        followed = _published_oids(ends)
        found: dict[Table, Compared] = {}
        for table in (
            one for one in tables if one.oid in followed and ending == "switched" and not overwrites
        ):
            found[table], buckets = rows.compare(cluster, old, table)
            meter.add(table.name, found[table].source_rows)
            if buckets:
                raise ImportProblem(
                    f"not gone back, because {table.name} differs. Stop the writers on both sides, and run this"
                    " command again; --overwrite gives the old database the cluster's rows"
                )
        move.ledger.write_receipt("returning")
        old.rows(f"ALTER SUBSCRIPTION {_name(ends)} DISABLE")
        while old.value(f"SELECT max(pid) FROM pg_stat_subscription WHERE subname = '{_name(ends)}'"):
            time.sleep(_POLL_S)
        for table in (one for one in tables if one not in found):
            found[table], buckets = rows.compare(cluster, old, table)
            if buckets:
                found[table] = rows.mend(
                    cluster, old, table, buckets, partial(transaction, old), move.batch_limit.rows
                )
            meter.add(table.name, found[table].source_rows)
        for view in objects.views(cluster, schema.dump(old), settings).values():
            old.rows(view.refresh)
        old_names = {new: name for name, new in ends.renamed.items()}
        copied = objects.copy(cluster, old, partial(transaction, old), old_names)
        if objects.read(cluster) != copied or any(
            rows.checksum(rows.sums(cluster, one)) != found[one].cluster_checksum for one in tables
        ):
            raise ImportProblem(
                "not gone back, because the cluster is still being written. The old database follows it no more: stop"
                " the writers, and run this command again"
            )
        # This commit also flushes those of the subscription, which didn't wait for the disk.
        old.rows(f"SELECT pg_logical_emit_message(true, '{ends.name}', '')")
        move.ledger.write_receipt("returned")
    return [found[one] for one in tables]


def _same_tables(cluster: Session, old: Session) -> list[Table]:
    excluded = {one.sql for one in exclusions.read(old)}
    tables = [one for one in read_tables(cluster)[0] if one.sql not in excluded]
    theirs = {one.sql: set(one.columns) for one in read_tables(old)[0]}
    if differing := [one.name for one in tables if theirs.get(one.sql) != set(one.columns)]:
        raise ImportProblem(
            f"not gone back, because the old database lacks migrations of {', '.join(differing)}. Make them there, and"
            " run this command again"
        )
    return tables


def _drain(move: Move) -> None:
    if any(idle_s > limits.MOVE_IN_RETURN_STALL_S for idle_s in _await_subscriber(move)):
        raise ImportProblem(
            "not gone back, because the old database doesn't follow; its server's log says why. --overwrite"
            " compares and mends all rows instead"
        )


def _await_subscriber(move: Move) -> Iterator[float]:
    """Ends once the old database has confirmed all commits so far.

    Until then it gives the seconds since its last progress; infinity if the cluster has no slot for it.
    """
    cluster = move.ends.target
    end = cluster.value("SELECT pg_current_wal_lsn()::text")
    query = f"SELECT '{end}' - confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = '{_name(move.ends)}'"
    # Within a large transaction nothing is confirmed, but one worker keeps writing. A failing one is replaced.
    applies = f"""SELECT FROM pg_stat_subscription JOIN pg_stat_activity USING (pid)
        WHERE subname = '{_name(move.ends)}' AND backend_start < '{move.ends.source.value("SELECT now()::text")}'
            AND backend_xid IS NOT NULL AND wait_event_type IS DISTINCT FROM 'Lock'"""
    before, moved_s = None, time.monotonic()
    while (rest := cluster.value(query)) is None or rest > 0:
        if rest != before or move.ends.source.rows(applies):
            before, moved_s = rest, time.monotonic()
        yield math.inf if rest is None else time.monotonic() - moved_s
        move.display.show("Waiting for the old database to apply the last changes")
        time.sleep(_POLL_S)
