"""The tables that store a database's rows, and what its log tells of each. A partition is a table of its own.

PostgreSQL refuses the updates of a table without a replica identity once these are published. So such a table
publishes only inserts and truncations. With a unique index it publishes nothing, since an insert could meet a row whose
deletion went unseen. Nor does a table of another owner, which the move's user can't publish.

The server's counters show whether such a table has had other changes: a *mark* holds them, with all that resets them.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Final, Literal, NamedTuple

from ourodb.connectors.moving.ends import APPLICATION
from ourodb.connectors.moving.exclusions import EXCLUDED
from ourodb.connectors.moving.ledger import USER_SCHEMAS
from ourodb.connectors.moving.settings import LocalSettings
from ourodb.connectors.postgresql.catalog import NAME, Catalog, Relation
from ourodb.connectors.postgresql.session import Session, StatementFailed, identifier
from ourodb.connectors.postgresql.slots import PREFIX
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.base import quote_string

Logged = Literal["all", "inserts", "nothing"]

_EXACT_COUNTERS_SINCE: Final = 150_000
"""Older servers send their counts by UDP."""
_SAME_STEMS_SINCE: Final = 180_000
"""Older servers stem some words differently, such as "added", so their generated tsvectors can't be compared."""
GONE: Final = ("42P01", "3F000")
"""SQLSTATEs: no such table, no such schema."""


@dataclass(frozen=True)
class Table:
    """Its ``repr`` has all that a log depends on.

    Attributes:
        columns: without generated ones.
        key: columns that tell its rows apart after each single change; else empty.
        condition: the WHERE clause of a chunk, or for the rows that users have added to an extension's table.
        constraints: their OIDs. While one was dropped, the log may have got changes that break it.
        generated: the stored generated columns, which are compared but not written.
        has_computed_index: an index has an expression or a condition.
        needs_owner: it would be logged if the move's user owned it.
        settings: with which its copy is written.
    """

    oid: int
    name: str
    sql: str
    columns: tuple[str, ...]
    key: tuple[str, ...]
    logged: Logged
    condition: str | None
    constraints: str
    is_unique: bool
    relation: Relation = field(repr=False, compare=False)
    generated: tuple[str, ...] = field(repr=False, compare=False)
    has_computed_index: bool = field(repr=False, compare=False)
    needs_owner: bool = field(repr=False, compare=False)
    settings: LocalSettings = field(repr=False, compare=False, default_factory=LocalSettings)

    @property
    def column_list(self) -> str:
        return ", ".join(map(identifier, self.columns))

    @property
    def with_columns(self) -> str:
        return f"{self.sql} ({self.column_list})" if self.columns else self.sql

    @property
    def insertion(self) -> str:
        return f"INSERT INTO {self.with_columns} OVERRIDING SYSTEM VALUE VALUES "

    @property
    def is_keyed_by_primary(self) -> bool:
        return self.relation.has_primary_key and self.key == self.relation.key

    @property
    def rows(self) -> str:
        """For a FROM clause."""
        return f"(SELECT {self.column_list} FROM ONLY {self.sql} {self.condition or ''}) AS own"

    @property
    def row_text(self) -> str:
        return f'ROW({self.column_list})::text COLLATE "C"'


class Marks(NamedTuple):
    at_s: float
    by_oid: dict[int, str]


class TablesChanged(ImportProblem):
    """The source has created, dropped or altered a table. The move reads its schema anew, and keeps the log."""


class ChangesLost(ImportProblem):
    """The replay can't apply a table's changes. It goes on without that table, which is mended at the next cut."""

    def __init__(self, table: Table, cause: str) -> None:
        super().__init__(cause)
        self.table = table


def check_unchanged(known: Iterable[Table], now: Iterable[Table]) -> None:
    if changed := {one.name for one in set(known) ^ set(now)}:
        raise TablesChanged(f"the source has created, dropped or altered {min(changed)}")


def read_tables(session: Session) -> tuple[list[Table], Catalog]:
    found = session.rows(
        f"""SELECT {NAME}, c.oid, extcondition[array_position(extconfig, c.oid)],
            ARRAY(SELECT oid FROM pg_constraint WHERE conrelid = c.oid AND contype = 'f' ORDER BY 1)::text,
            EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND (indisunique OR indisexclusion)),
            EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND coalesce(indexprs, indpred) IS NOT NULL),
            pg_has_role(relowner, 'USAGE') OR EXISTS (
                SELECT FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
                WHERE prrelid = c.oid AND starts_with(pubname, '{PREFIX}'))
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        LEFT JOIN pg_depend ON classid = c.tableoid AND objid = c.oid AND deptype = 'e'
        LEFT JOIN pg_extension e ON e.oid = refobjid
        WHERE relkind = 'r' AND {USER_SCHEMAS} AND (e.oid IS NULL OR c.oid = ANY (extconfig))
            AND c.oid NOT IN {EXCLUDED} ORDER BY 1, 2"""
    )
    catalog = Catalog(session, [row[0] for row in found])
    relations = {one.oid: one for one in catalog.tables.values()}
    tables = [_table(relations[oid], *rest) for _, oid, *rest in found if oid in relations]
    if session.connection.server_version < _SAME_STEMS_SINCE:
        tables = list(map(_without_generated_tsvectors, tables))
    return tables, catalog


def _without_generated_tsvectors(table: Table) -> Table:
    attributes = table.relation.attributes
    return replace(
        table, generated=tuple(one for one in table.generated if attributes[one].declared != "tsvector")
    )


def _table(
    relation: Relation,
    condition: str | None,
    constraints: str,
    is_unique: bool,
    has_computed_index: bool,
    may_publish: bool,
) -> Table:
    columns = tuple(name for name, one in relation.attributes.items() if not one.is_generated)
    key = () if relation.is_deferrable else relation.key
    if relation.identity == "f":
        has_identity = not any(one.is_virtual for one in relation.attributes.values())
    else:
        key = relation.identity_columns or key
        has_identity = bool(relation.identity_columns) and set(key) <= set(columns)
    logged: Logged = "all" if has_identity else "nothing" if is_unique else "inserts"
    if not relation.is_logged or condition is not None:
        logged = "nothing"
    key = key if set(key) <= set(columns) else ()
    return Table(
        relation.oid,
        relation.name,
        relation.sql,
        columns,
        key,
        logged if may_publish else "nothing",
        condition,
        constraints,
        is_unique,
        relation,
        tuple(name for name, one in relation.attributes.items() if one.is_generated and not one.is_virtual),
        has_computed_index,
        needs_owner=logged != "nothing" and not may_publish,
    )


def begin_reading(session: Session, table: Table, snapshot: str) -> bool:
    """Begin a transaction at the snapshot, and lock the table. Returns False, and ends it, if it can't see the rows.

    A snapshot sees a table as empty once that is truncated, rewritten or replaced. The query reads ``pg_class`` at the
    snapshot, while the cast and the function use the present catalog.

    Source: PostgreSQL's manual, "Concurrency Control", "Caveats".
    """
    try:
        if session.rows(
            f"""BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{snapshot}';
            SELECT FROM ONLY {table.sql} LIMIT 0;
            SELECT FROM pg_class WHERE oid = {table.oid} AND oid = {quote_string(table.sql)}::regclass
                AND relfilenode = pg_relation_filenode(oid)"""
        ):
            return True
        session.rows("ROLLBACK")
    except StatementFailed as failure:
        if failure.code not in GONE:
            raise
    return False


def publication(name: str, tables: Iterable[Table], logged: Logged) -> str:
    """The statement that publishes those of the tables which log so much."""
    names = ", ".join(f"ONLY {one.sql}" for one in tables if one.logged == logged)
    actions = " WITH (publish = 'insert, truncate')" if logged == "inserts" else ""
    return f"CREATE PUBLICATION {name}{' FOR TABLE ' if names else ''}{names}{actions}"


def read_storage(session: Session, kind: Literal["r", "m"] = "r") -> set[tuple[str, int]]:
    """The name and the file's number of each table, or of each materialized view."""
    return set(
        session.rows(
            f"""SELECT {NAME}, relfilenode FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE relkind = '{kind}' AND {USER_SCHEMAS} AND c.oid NOT IN {EXCLUDED}"""
        )
    )


def read_marks(session: Session, tables: Iterable[Table]) -> dict[int, str]:
    """By OID, for the tables whose log lacks changes, and for materialized views."""
    partial = [one for one in tables if one.logged != "all"]
    inserted = [one.oid for one in partial if one.logged == "inserts"]
    return dict(
        session.rows(
            f"""SELECT oid, concat_ws(' ', pg_stat_get_tuples_updated(oid), pg_stat_get_tuples_deleted(oid),
                CASE WHEN oid <> ALL (ARRAY{inserted}::oid[]) THEN (pg_stat_get_tuples_inserted(oid), relfilenode) END,
                (SELECT stats_reset FROM pg_stat_database WHERE datname = current_database()),
                pg_stat_get_bgwriter_stat_reset_time(), pg_postmaster_start_time())
            FROM pg_class WHERE relkind = 'm' OR oid = ANY (ARRAY{[one.oid for one in partial]}::oid[])"""
        )
    )


def uncounted_until_s(session: Session) -> float:
    """The counters may lack changes from up to this time of the server. A session that has ended is in them."""
    # If another server of an OuroDB crashes, the sums lose its latest counts, and no mark shows that.
    if session.is_ourodb:
        return float("inf")
    if session.connection.server_version < _EXACT_COUNTERS_SINCE or session.value(
        """SELECT NOT current_setting('track_counts')::bool
            OR EXISTS (SELECT FROM pg_db_role_setting WHERE setconfig::text ~ 'track_counts')"""
    ):
        return float("inf")
    return float(
        session.value(
            f"""SELECT coalesce(max(CASE state WHEN 'idle' THEN date_part('epoch', state_change) ELSE 'inf' END), 0)
            FROM pg_stat_activity WHERE {OTHER_SESSIONS}"""
        )
    )


OTHER_SESSIONS: Final = f"""datname = current_database() AND NOT starts_with(application_name, '{APPLICATION}')
    AND coalesce(backend_type, '') NOT IN ('autovacuum worker', 'walsender')"""
