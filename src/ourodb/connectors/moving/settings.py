"""The settings that an application's sessions start with.

The move's own sessions print values in one fixed format. But a generated column, an index, a check or a materialized
view may depend on the time zone or a format. Statements that compute these run with the database's own settings.

The source's server has settings too, such as the isolation level. The switch gives them to the cluster's database.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from ourodb.connectors.moving.ends import Ends, digest
from ourodb.connectors.moving.ledger import transaction
from ourodb.connectors.postgresql.session import Session, StatementFailed, identifier
from ourodb.cql.types.base import quote_string

_FOR_ROWS: Final = (
    "timezone", "timezone_abbreviations", "datestyle", "intervalstyle", "extra_float_digits", "bytea_output",
    "xmlbinary", "lc_numeric", "lc_time", "default_text_search_config",
)  # fmt: skip
"""Values in the fixed format are read alike under all of these. That doesn't hold for ``lc_monetary``."""
_MEANINGFUL: Final = (
    *_FOR_ROWS, "lc_monetary", "search_path", "default_transaction_isolation", "default_transaction_deferrable",
    "statement_timeout", "lock_timeout", "transaction_timeout", "idle_in_transaction_session_timeout",
    "idle_session_timeout", "row_security", "check_function_bodies", "xmloption", "gin_fuzzy_search_limit",
    "standard_conforming_strings", "backslash_quote", "array_nulls", "transform_null_equals", "lo_compat_privileges",
    "quote_all_identifiers", "createrole_self_grant",
)  # fmt: skip
"""Settings that change what a statement means, or whether it succeeds."""
_DATABASE: Final = "FROM pg_database WHERE datname = current_database()"
_OF_DATABASE: Final = f"setrole = 0 AND setdatabase = (SELECT oid {_DATABASE})"
_OF_OWNER: Final = f"setrole = (SELECT datdba {_DATABASE}) AND setdatabase IN (0, (SELECT oid {_DATABASE}))"


class LocalSettings(NamedTuple):
    """``SET LOCAL`` statements, each with its semicolon.

    Attributes:
        for_rows: go before statements that write rows or build indexes.
        for_views: go before a ``REFRESH``.
        undo: return to the fixed format.
        digest: of the source's values, by which a later run notices that they have changed.
    """

    for_rows: str = ""
    for_views: str = ""
    undo: str = ""
    digest: str = ""


def local_settings(source: Session, target: Session) -> LocalSettings:
    """Find the statements with which the target computes as the source does. It passes over values that it lacks."""
    wanted = _of_application(source)
    names = [*_FOR_ROWS, "lc_monetary"]
    statements, undo = {}, ""
    for name, fixed in target.rows(f"SELECT name, current_setting(name) FROM unnest(ARRAY{names}) AS name"):
        if wanted[name] != fixed and _takes(target, name, wanted[name]):
            statements[name] = f"SET LOCAL {name} = {quote_string(wanted[name])};"
            undo += f"SET LOCAL {name} = {quote_string(fixed)};"
    for_rows = "".join(statements.get(name, "") for name in _FOR_ROWS)
    return LocalSettings(
        for_rows, "".join(statements.values()), undo, digest(*(wanted[name] for name in names))
    )


def assumed_time_zone(source: Session) -> Iterator[str]:
    """Warn if the copy may depend on the time zone, since no catalog shows the one that clients set for themselves."""
    zone = _of_application(source)["timezone"]
    if zone.removeprefix("Etc/") not in ("UTC", "GMT") and source.rows(
        """SELECT FROM pg_class c WHERE relkind = 'm' OR relkind = 'i' AND EXISTS (
            SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND refclassid = 'pg_proc'::regclass)"""
    ):
        yield (
            f"Materialized views and indexes are computed in the time zone {zone}. If the application sets another,"
            " as Rails and Django do, name it in the source with ALTER DATABASE ... SET timezone"
        )


def _of_application(source: Session) -> dict[str, str]:
    """The settings that the application's sessions most likely start with."""
    return (
        _of_server(source)
        | _stored(source, _OF_OWNER)
        | _stored(source, _OF_DATABASE)
        | _stored(source, f"{_OF_OWNER} AND setdatabase <> 0")
    )


def _takes(session: Session, name: str, value: str) -> bool:
    try:
        session.rows(f"SELECT set_config('{name}', {quote_string(value)}, true)")
    except StatementFailed:
        return False
    return True


def _of_server_alone(source: Session, target: Session) -> dict[str, str]:
    """The settings of the source's server that the cluster lacks. Those of the database itself have moved."""
    ours, own = _of_server(target), {*_stored(source, _OF_DATABASE), *_stored(target, _OF_DATABASE)}
    # No database can have these, such as the sizes of an extension's memory.
    for session in (source, target):
        fixed = session.rows("SELECT lower(name) FROM pg_settings WHERE context NOT IN ('user', 'superuser')")
        own |= {name for (name,) in fixed}
    return {
        name: value
        for name, value in _of_server(source, guesses=False).items()
        if name not in own and value.removeprefix("Etc/") != ours.get(name, "").removeprefix("Etc/")
    }


def carry_over(source: Session, target: Session) -> list[str]:
    """Give the cluster's database the settings of the source's server. Returns a line for each that it refuses."""
    database, failures = identifier(target.value("SELECT current_database()")), []
    for name, value in _of_server_alone(source, target).items():
        try:
            # FROM CURRENT spares us the quoting of lists, such as a search path.
            target.rows(
                f"SELECT set_config({quote_string(name)}, {quote_string(value)}, true);"
                f" ALTER DATABASE {database} SET {identifier(name)} FROM CURRENT"
            )
        except StatementFailed as failure:
            failures.append(
                f"the setting {name} of the source's server: {failure.reason}; choose one with ALTER DATABASE ... SET"
            )
    return failures


def differences(ends: Ends) -> Iterator[str]:
    """The meaningful settings of the source's database and roles that the cluster lacks. Values may be secrets."""
    ours, present = (
        _of_roles(ends.target),
        {name for (name,) in ends.target.rows("SELECT rolname FROM pg_roles")},
    )
    for (old_name, is_of_database, name), value in _of_roles(ends.source).items():
        role = ends.renamed.get(old_name, old_name)
        wanted = ends.renamed.get(value, value) if name == "role" else value
        is_meaningful = name in (*_MEANINGFUL, "role") or "." in name
        if is_meaningful and role in (*present, "") and ours.get((role, is_of_database, name)) != wanted:
            owner = f"ROLE {role}{' IN DATABASE ...' * is_of_database}" if role else "DATABASE ..."
            yield f"the setting {name} differs; repeat the source's ALTER {owner} SET in the cluster"


def _of_roles(session: Session) -> dict[tuple[str, bool, str], str]:
    """The stored settings, by their role or an empty text, whether they are of this database alone, and name."""
    found = session.rows(
        f"""SELECT coalesce(rolname, ''), setdatabase <> 0, unnest(setconfig)
        FROM pg_db_role_setting LEFT JOIN pg_roles ON oid = setrole
        WHERE setdatabase IN (0, (SELECT oid {_DATABASE})) AND (setrole, setdatabase) <> (0, 0)"""
    )
    return {
        (role, is_own, one.partition("=")[0].lower()): one.partition("=")[2] for role, is_own, one in found
    }


def _of_server(session: Session, *, guesses: bool = True) -> dict[str, str]:
    """The server's meaningful and custom settings.

    This user's own settings, or a variable such as ``PGTZ``, hide them. Only a superuser can then read the files.

    Args:
        guesses: a hidden setting that can't be read gets this user's value; else it is left out.
    """
    configured = {}
    if is_superuser := session.value("SHOW is_superuser") == "on":
        configured = dict(session.rows("SELECT lower(name), setting FROM pg_file_settings WHERE applied"))
    configured |= _stored(session, "setrole = 0 AND setdatabase = 0")
    with transaction(session):
        found = session.rows(
            f"""SAVEPOINT own; RESET ALL;
            SELECT lower(name), current_setting(name), boot_val, source IN ('user', 'database user', 'client')
            FROM pg_settings WHERE lower(name) IN {_MEANINGFUL}"""
        )
        session.rows("ROLLBACK TO own")
    return {
        name: configured.get(name, default or "") if is_hidden and is_superuser else value
        for name, value, default, is_hidden in found
        if guesses or is_superuser or not is_hidden
    } | {name: value for name, value in configured.items() if "." in name and not name.startswith("ourodb.")}


def _stored(session: Session, condition: str) -> dict[str, str]:
    """Settings from ALTER ROLE and ALTER DATABASE."""
    found = session.rows(
        f"SELECT unnest(setconfig) FROM pg_db_role_setting WHERE {condition} ORDER BY setdatabase"
    )
    return {name.lower(): value for name, _, value in (one.partition("=") for (one,) in found)}
