"""What stops a move even with ``--accept-loss``. The rehearsal lists these, and the move checks them as it goes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from ourodb.connectors.moving.exclusions import EXCLUDED
from ourodb.connectors.moving.ledger import USER_SCHEMAS
from ourodb.connectors.moving.tables import Table
from ourodb.connectors.postgresql.catalog import NAME
from ourodb.connectors.postgresql.session import Session, identifier
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.base import quote_string

_OR_EXCLUDE: Final = "or leave it out with --exclude-table"


def require_none(found: Iterable[str]) -> None:
    if lines := "".join(f"\n  {one}" for one in found):
        raise ImportProblem(
            f"the move can't go on; mend this and run the command again, or --abandon it:{lines}"
        )


def unreadable(source: Session, tables: Sequence[Table]) -> Iterator[str]:
    """What the move's user may not read in full: rows of these tables, any sequence, any large object.

    ``pg_dump`` locks each table, also a partitioned one, and needs the right to read it for that.
    """
    user, oids = source.value("SELECT current_user"), f"ARRAY{[one.oid for one in tables]}::oid[]"
    for kind, name, schema, sql, may_use, may_select, has_policy in source.rows(
        f"""SELECT CASE relkind WHEN 'S' THEN 'sequence' ELSE 'table' END, {NAME}, quote_ident(nspname),
            format('%I.%I', nspname, relname), has_schema_privilege(n.oid, 'USAGE'),
            has_table_privilege(c.oid, 'SELECT'), relkind = 'r' AND row_security_active(c.oid)
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE c.oid = ANY ({oids}) OR relkind IN ('p', 'S') AND {USER_SCHEMAS} AND c.oid NOT IN {EXCLUDED}
        ORDER BY 2"""
    ):
        # A row of nulls means that the relation was dropped meanwhile.
        rights = [f"USAGE ON SCHEMA {schema}"] * (may_use is False) + [f"SELECT ON {sql}"] * (
            may_select is False
        )
        if rights:
            grants = "; ".join(f"GRANT {right} TO {identifier(user)}" for right in rights)
            yield f"{kind} {name}: {user} may not read it; run in the source: {grants}; {_OR_EXCLUDE}"
        if has_policy:
            yield (
                f"{kind} {name}: a policy may hide rows from {user}; import as a role of its own with BYPASSRLS, or as"
                f" a superuser, {_OR_EXCLUDE}"
            )
    for owner, count in source.rows(
        """SELECT lomowner::regrole::text, count(*) FROM pg_largeobject_metadata
        WHERE NOT (current_setting('is_superuser')::bool OR current_setting('lo_compat_privileges')::bool OR EXISTS (
            SELECT FROM aclexplode(coalesce(lomacl, acldefault('L', lomowner)))
            WHERE privilege_type = 'SELECT' AND (grantee = 0 OR pg_has_role(grantee, 'USAGE'))))
        GROUP BY 1 ORDER BY 1"""
    ):
        yield (
            f"large objects: {user} may not read {count:,} of those that {owner} owns; run in the source:"
            f" GRANT {owner} TO {identifier(user)}"
        )


def lacking(target: Session, tables: Sequence[Table]) -> dict[Table, str]:
    """The tables that the cluster has refused, or that somebody has dropped there."""
    names = ", ".join(quote_string(one.sql) for one in tables)
    found = target.rows(
        f"SELECT name FROM unnest(ARRAY[{names}]::text[]) AS name WHERE to_regclass(name) IS NULL"
    )
    return {
        one: f"the cluster lacks the table {one.sql}; create it there, {_OR_EXCLUDE}"
        for one in tables
        if (one.sql,) in found
    }
