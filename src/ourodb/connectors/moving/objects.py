"""What no log tells: sequences, large objects and materialized views. These go either way between two databases."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from ourodb.base import limits
from ourodb.connectors.moving import large_objects
from ourodb.connectors.moving.exclusions import EXCLUDED
from ourodb.connectors.moving.large_objects import Commit
from ourodb.connectors.moving.ledger import USER_SCHEMAS
from ourodb.connectors.moving.schema import Entry
from ourodb.connectors.moving.settings import LocalSettings
from ourodb.connectors.postgresql.session import Locked, Session
from ourodb.cql.types.base import quote_string

_VIEW: Final = re.compile(r'CREATE MATERIALIZED VIEW ((?:"[^"]*"|[^\s"])+)')


class Objects(NamedTuple):
    """Attributes:
    sequences: by name, the last value and whether it was handed out.
    large: the checksum of all large objects.
    """

    sequences: dict[str, list[Any]]
    large: str


def read(session: Session) -> Objects:
    return Objects(_read_sequences(session), large_objects.checksum(session))


def _read_sequences(session: Session) -> dict[str, list[Any]]:
    queries = [
        f"SELECT {quote_string(name)}, last_value, is_called FROM {name}"
        for (name,) in session.rows(
            f"""SELECT '"' || replace(nspname, '"', '""') || '"."' || replace(relname, '"', '""') || '"'
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE relkind = 'S' AND {USER_SCHEMAS} AND c.oid NOT IN {EXCLUDED}"""
        )
    ]
    step = limits.MOVE_IN_ENTRIES_MAX
    sequences = [
        row for at in range(0, len(queries), step) for row in _read_all(session, queries[at : at + step])
    ]
    return {name: state for name, *state in sequences}


def _read_all(session: Session, queries: Sequence[str]) -> list[tuple[Any, ...]]:
    """Run the queries as one. If that waits for a lock, run them singly: to wait while holding locks could deadlock."""
    try:
        return session.rows(
            f"SET LOCAL lock_timeout = {limits.MOVE_IN_LOCK_TIMEOUT_MS}; {' UNION ALL '.join(queries)}"
        )
    except Locked:
        return [row for query in queries for row in session.rows(query)]


def copy(source: Session, target: Session, commit: Commit, renamed: Mapping[str, str]) -> Objects:
    """Write what differs, and return the source's objects.

    Args:
        renamed: the target's names for roles of the source.
    """
    large = large_objects.copy(source, target, commit, renamed)
    wanted, present = _read_sequences(source), _read_sequences(target)
    if settings := [
        f"SELECT setval({quote_string(name)}, {state[0]}, {state[1]})"
        for name, state in wanted.items()
        if present.get(name, state) != state
    ]:
        with commit():
            target.rows("; ".join(settings))
    return Objects(wanted, large)


class View(NamedTuple):
    """A materialized view. ``refresh`` has the statements that fill its counterpart, or empty it."""

    oid: int
    title: str
    refresh: str


def views(session: Session, entries: Sequence[Entry], settings: LocalSettings) -> dict[str, View]:
    """The dump's materialized views that this database has, by their quoted names. Each follows those that it reads."""
    titles = {
        found[1]: one.title
        for one in entries
        if one.title.startswith("materialized view ") and (found := _VIEW.search(one.sql))
    }
    refresh = f"{settings.for_views} SET LOCAL row_security = on; REFRESH MATERIALIZED VIEW"
    return {
        name: View(oid, titles[name], f"{refresh} {name} WITH {'' if is_populated else 'NO'} DATA")
        for name, oid, is_populated in session.rows(
            f"""SELECT name, oid, relispopulated
            FROM unnest(ARRAY[{", ".join(map(quote_string, titles))}]::text[]) WITH ORDINALITY AS views (name, place)
            JOIN pg_class ON oid = to_regclass(name) WHERE relkind = 'm' ORDER BY place"""
        )
    }
