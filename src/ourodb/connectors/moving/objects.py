"""What no log tells: sequences, large objects and materialized views. These go either way between two databases."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any, NamedTuple

from ourodb.base import limits
from ourodb.connectors.importing.databases.postgresql_catalog import NAME
from ourodb.connectors.moving.database import grants
from ourodb.connectors.moving.ledger import USER_SCHEMAS
from ourodb.connectors.moving.schema import Entry
from ourodb.connectors.postgresql_session import Session
from ourodb.cql.types.base import quote_string

Commit = Callable[[], AbstractContextManager[None]]


class Objects(NamedTuple):
    """Attributes:
    sequences: by name, the last value and whether it was handed out.
    large: by OID, a hash of the bytes, and the statements that give owner, rights and comment.
    """

    sequences: dict[str, list[Any]]
    large: dict[int, list[str]]


def read(session: Session) -> Objects:
    queries = [
        f"SELECT {quote_string(name)}, last_value, is_called FROM {name}"
        for (name,) in session.rows(
            f"""SELECT '"' || replace(nspname, '"', '""') || '"."' || replace(relname, '"', '""') || '"'
            FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'S' AND {USER_SCHEMAS}"""
        )
    ]
    step = limits.MOVE_IN_ENTRIES_MAX
    unions = [" UNION ALL ".join(queries[at : at + step]) for at in range(0, len(queries), step)]
    large = session.rows(
        f"""SELECT oid, md5(lo_get(oid)), format('ALTER %s OWNER TO %s; COMMENT ON %1$s IS %3$L; %4$s',
            thing, lomowner::regrole, obj_description(oid, 'pg_largeobject'), {grants("lomacl", "thing")})
        FROM pg_largeobject_metadata, concat('LARGE OBJECT ', oid) AS thing"""
    )
    return Objects(
        {name: state for union in unions for name, *state in session.rows(union)},
        {oid: state for oid, *state in large},
    )


def copy(source: Session, target: Session, commit: Commit) -> Objects:
    """Write what differs, and return the source's objects."""
    wanted, present = read(source), read(target)
    for oid in sorted(present.large.keys() - wanted.large.keys()):
        with commit():
            target.rows(f"SELECT lo_unlink({oid})")
    for oid, state in wanted.large.items():
        if present.large.get(oid) != state:
            own = f"FROM pg_largeobject_metadata WHERE oid = {oid}"
            data = source.value(f"SELECT encode(lo_get(oid), 'hex') {own}") or ""
            with commit():
                target.rows(
                    rf"SELECT lo_unlink(oid) {own}; SELECT lo_from_bytea({oid}, '\x{data}'); {state[1]}"
                )
    if settings := [
        f"SELECT setval({quote_string(name)}, {state[0]}, {state[1]})"
        for name, state in wanted.sequences.items()
        if present.sequences.get(name, state) != state
    ]:
        with commit():
            target.rows("; ".join(settings))
    return wanted


def refreshes(source: Session, entries: Sequence[Entry]) -> dict[int, tuple[str, str]]:
    """By OID, the title of each materialized view and the statement that fills it, after those that it reads."""
    found = {
        f"materialized view {name}": (oid, statement)
        for oid, name, statement in source.rows(
            f"""SELECT c.oid, {NAME},
                format('SET LOCAL row_security = on; REFRESH MATERIALIZED VIEW %I.%I WITH %s DATA',
                    nspname, relname, CASE WHEN NOT relispopulated THEN 'NO' END)
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'm'"""
        )
    }
    return {found[one.title][0]: (one.title, found[one.title][1]) for one in entries if one.title in found}
