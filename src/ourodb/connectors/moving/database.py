"""What lies around a database's schema: its locale, owner, rights and settings.

All this is copied as the move begins, since operators stop the source's writers with the very same means:
``REVOKE CONNECT``, or a setting.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import closing
from string import ascii_lowercase
from typing import Final

from ourodb.base import limits
from ourodb.connectors.moving.ends import Ends
from ourodb.connectors.moving.ledger import USER_SCHEMAS
from ourodb.connectors.moving.renaming import rename
from ourodb.connectors.postgresql.session import Session, StatementFailed, identifier
from ourodb.connectors.problems import ImportProblem
from ourodb.cql.types.base import quote_string

_OWN: Final = "pg_database d WHERE datname = current_database()"
_PROVIDERS: Final = {"c": "libc", "i": "icu", "b": "builtin"}
_QUOTED_LISTS: Final = (
    "search_path",
    "temp_tablespaces",
    "local_preload_libraries",
    "session_preload_libraries",
)


def exists(ends: Ends) -> bool:
    name = quote_string(ends.target_address.database)
    return bool(ends.server.rows(f"SELECT FROM pg_database WHERE datname = {name}"))


def create(ends: Ends, like: Session | None = None) -> None:
    """Create the target with the locale of another database, by default the source's."""
    name = identifier(ends.target_address.database)
    ends.server.rows(f"CREATE DATABASE {name} TEMPLATE template0 {_locale(like or ends.source)}")


def drop(ends: Ends) -> None:
    ends.target.close()
    ends.server.rows(f"DROP DATABASE IF EXISTS {identifier(ends.target_address.database)} WITH (FORCE)")


def clear(target: Session) -> None:
    """Empty a database that the operator has created. The ledger goes last."""
    for (statement,) in target.rows(
        f"SELECT format('DROP SCHEMA IF EXISTS %I CASCADE', nspname) FROM pg_namespace n WHERE {USER_SCHEMAS}"
    ):
        target.rows(statement)
    while target.rows(
        f"SELECT lo_unlink(oid) FROM pg_largeobject_metadata LIMIT {limits.MOVE_IN_OBJECTS_MAX}"
    ):
        pass
    target.rows(
        """CREATE SCHEMA public AUTHORIZATION pg_database_owner; GRANT USAGE ON SCHEMA public TO PUBLIC;
        COMMENT ON SCHEMA public IS 'standard public schema'; DROP SCHEMA ouro_import CASCADE"""
    )


def check_existing(ends: Ends) -> list[str]:
    """Raises ImportProblem unless the operator's database can take the move. Returns what the move would change."""
    text, advice = ends.target_address.text, "name a database that doesn't exist, and the import creates it"
    if thing := ends.target.value(
        f"""SELECT pg_describe_object(classid, objid, 0) FROM pg_depend d JOIN pg_namespace n ON n.oid = refobjid
        WHERE refclassid = n.tableoid AND {USER_SCHEMAS} AND classid <> 'pg_extension'::regclass AND NOT EXISTS (
            SELECT FROM pg_depend WHERE classid = d.classid AND objid = d.objid AND deptype = 'e')
        UNION ALL SELECT 'large object ' || oid FROM pg_largeobject_metadata LIMIT 1"""
    ):
        raise ImportProblem(f"{text} isn't empty, it has the {thing}; {advice}")
    if ends.source.encoding != ends.target.encoding:
        raise ImportProblem(f"{text} lacks the source's encoding {ends.source.encoding}; {advice}")
    changes = []
    if (wanted := _locale(ends.source)) != _locale(ends.target):
        changes.append(f"{text} may sort text otherwise than the source. For {wanted}, {advice}")
    if rights := ends.target.value(f"SELECT datacl::text FROM {_OWN}"):
        changes.append(
            f"{text} has its own rights, {rights}, which decide who may connect. For the source's, {advice}"
        )
    return changes


def other_order(source: Session, target: Session) -> list[str]:
    """Whether a locale of one name has another alphabet on each side, as Swedish has in two versions of glibc."""
    letters = ascii_lowercase + ("åäæçéñöøßüčłšž" if source.encoding == "UTF8" else "")
    query = f"""SELECT string_agg(a || b, ' ' ORDER BY a || b)
        FROM regexp_split_to_table('{letters}', '') a, regexp_split_to_table('{letters}', '') b"""
    if source.value(query) == target.value(query):
        return []
    advice = "give the cluster's machines the source's version of glibc's locales or of ICU"
    return [f"the database: its locale sorts letters otherwise in the cluster; {advice}"]


def _locale(session: Session) -> str:
    found = json.loads(session.value(f"SELECT to_json(d)::text FROM {_OWN}"))
    provider = _PROVIDERS[found.get("datlocprovider", "c")]
    options = {
        "ENCODING": session.encoding,
        "LOCALE_PROVIDER": provider,
        "LC_COLLATE": found["datcollate"],
        "LC_CTYPE": found["datctype"],
        f"{provider.upper()}_LOCALE": found.get("datlocale") or found.get("daticulocale"),
        "ICU_RULES": found.get("daticurules"),
    }
    return " ".join(f"{name} {quote_string(value)}" for name, value in options.items() if value)


def grants(acl: str, thing: str) -> str:
    """An expression for the statements that give ``thing`` the rights of ``acl``. Both are expressions too."""
    return f"""(SELECT string_agg(format('GRANT %s ON %s TO %s%s;', privilege_type, {thing},
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
            CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END), ' ') FROM aclexplode({acl}))"""


def properties(ends: Ends) -> list[str]:
    """The statements that give the cluster's database the owner, rights and settings of the source's."""
    thing = f"DATABASE {identifier(ends.target_address.database)}"
    [(owner, limit, comment, rights)] = ends.source.rows(
        f"""SELECT datdba::regrole::text, datconnlimit, quote_nullable(shobj_description(oid, 'pg_database')),
            {grants("datacl", quote_string(thing))} FROM {_OWN}"""
    )
    statements = [
        f"ALTER {thing} OWNER TO {owner}; ALTER {thing} CONNECTION LIMIT {limit}; COMMENT ON {thing} IS {comment}"
    ]
    if rights:
        statements.append(f"REVOKE ALL ON {thing} FROM PUBLIC, {owner}; {rights}")
    statements = [rename(one, ends.renamed) for one in statements]
    for role, setting in stored_settings(ends.source, f"(SELECT oid FROM {_OWN})", ends.renamed):
        if role:
            statements.append(f"ALTER ROLE {identifier(role)} IN {thing} {setting}")
        elif "default_transaction_read_only" not in setting:
            statements.append(f"ALTER {thing} {setting}")
    return statements


def copy_properties(ends: Ends) -> list[str]:
    """Returns warnings."""
    return ends.target.warnings_of("; ".join(map(leniently, properties(ends))))


def stored_settings(
    source: Session, database: str, renamed: Mapping[str, str] | None = None
) -> list[tuple[str | None, str]]:
    """Roles with their SET clauses. Source: makeAlterConfigCommand in PostgreSQL's src/bin/pg_dump/dumputils.c."""
    found, renamed = [], renamed or {}
    for role, setting in source.rows(
        f"""SELECT rolname, unnest(setconfig) FROM pg_db_role_setting LEFT JOIN pg_roles ON oid = setrole
        WHERE setdatabase = {database} ORDER BY setrole"""
    ):
        name, _, value = setting.partition("=")
        if name in ("role", "session_authorization"):
            value = renamed.get(value, value)
        values = (_items(value) if name in _QUOTED_LISTS else []) or [value]
        found.append(
            (renamed.get(role, role), f"SET {identifier(name)} TO {', '.join(map(quote_string, values))}")
        )
    return found


def _items(value: str) -> list[str]:
    found = re.findall(r'"((?:[^"]|"")*)"|([^\s,]+)', value)
    return [bare or quoted.replace('""', '"') for quoted, bare in found]


def preloaded(session: Session) -> dict[str | None, set[str]]:
    """By role, the libraries that its settings preload in the session's database. None has the database's own."""
    settings = session.rows(
        f"""SELECT rolname, setting FROM pg_db_role_setting LEFT JOIN pg_roles ON oid = setrole,
            unnest(setconfig) AS setting
        WHERE setdatabase IN (0, (SELECT oid FROM {_OWN})) AND (setrole, setdatabase) <> (0, 0)
            AND setting ~ '^(session|local)_preload_libraries=' ORDER BY setdatabase"""
    )
    values = {(role, one.partition("_")[0]): one.partition("=")[2] for role, one in settings}
    found: dict[str | None, set[str]] = {}
    for (role, kind), value in values.items():
        for name in _items(value):
            is_plugin = kind == "local" and "/" not in name
            found.setdefault(role, set()).add(f"$libdir/plugins/{name}" if is_plugin else name)
    return found


def lacks_library(ends: Ends, name: str) -> bool:
    """A library stays loaded, so the attempt gets a session of its own."""
    with closing(ends.new_target()) as target:
        try:
            target.rows(f"LOAD {quote_string(name)}")
        except StatementFailed:
            return True
    return False


def leniently(statement: str) -> str:
    """A statement that only warns if this one fails: the cluster's version may lack a setting."""
    body = f"""BEGIN EXECUTE {quote_string(statement)};
        EXCEPTION WHEN syntax_error_or_access_rule_violation OR data_exception OR feature_not_supported
            OR object_not_in_prerequisite_state THEN RAISE WARNING 'A setting stays behind: %', SQLERRM; END"""
    return f"DO {quote_string(body)}"
