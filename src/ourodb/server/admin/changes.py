"""``GET /changes``: the feed of a table as a stream of lines, and the tables of a keyspace that have one.

A caller needs SELECT on the table, and nothing else. The feed tests that again before each piece that it sends.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from ourodb.base import limits
from ourodb.cql.auth.resources import SELECT, of_table
from ourodb.cql.schema.names import CLOSED, POSTGRES_KEYSPACE, qualified
from ourodb.node.member import Member
from ourodb.query.feed.feed import Feed, Refused
from ourodb.server.admin.answers import no_keyspace, no_table
from ourodb.server.net.gate import Admitted, Refusal

PARAMETERS: Final = ("table", "since", "wait", "name", "keyspace")
_YES: Final = ("true", "yes", "on", "1")
_NO: Final = ("false", "no", "off", "0")
_NAME: Final = r'\s*("[^"]+"|[^".\s]+)\s*'
_KEYSPACE: Final = re.compile(_NAME)
_TABLE: Final = re.compile(rf"{_NAME}\.{_NAME}")


def changes(
    node: Member, query: Mapping[str, str], who: Admitted, address: str, receive: Callable[[bytes], None]
) -> Feed | dict[str, Any] | Refusal:
    """Open the feed that a query asks for, or list a keyspace's tables. Implements ``server.net.streams.Open``."""
    unknown = [name for name in query if name not in PARAMETERS]
    if unknown:
        return Refusal(400, f"there is no parameter {unknown[0]!r}; there are {', '.join(PARAMETERS)}")
    if "keyspace" in query and "table" not in query:
        return _tables(node, query["keyspace"], who)
    named, wait = _TABLE.fullmatch(query.get("table", "")), query.get("wait", "true").strip().lower()
    if named is None or "keyspace" in query:
        return Refusal(400, "name a table with its keyspace, as in /changes?table=shop.orders")
    if wait not in _YES + _NO:
        return Refusal(400, f"wait is true or false, not {wait!r}")
    keyspaces = node.view.schema.keyspaces
    keyspace = _meant(named[1], keyspaces)
    if keyspace not in keyspaces:
        return Refusal(404, str(no_keyspace(keyspace, keyspaces)))
    tables = {**keyspaces[keyspace].tables, **keyspaces[keyspace].views}
    table = _meant(named[2], tables)
    if table not in tables:
        return Refusal(404, str(no_table(keyspace, table, tables)))
    lacked = partial(_lacked, node, who, keyspace, table)
    if reason := lacked():
        return Refusal(403, reason)
    since = query.get("since", "").strip()
    name = (
        "".join(filter(str.isprintable, query.get("name", "")[: limits.FOLLOWER_NAME_LENGTH_MAX])) or who.name
    )
    try:
        return node.feeds.open(
            keyspace,
            table,
            since.lower() if since.isalpha() else since or None,
            receive,
            waits=wait in _YES,
            follower=f"{name} at {address}" if name else address,
            lacked=lacked,
        )
    except Refused as error:
        return Refusal(503 if error.retry else 400, str(error))


def _tables(node: Member, text: str, who: Admitted) -> dict[str, Any] | Refusal:
    """Say of each table that the caller may read whether it has a feed."""
    keyspaces, named = node.view.schema.keyspaces, _KEYSPACE.fullmatch(text)
    name = text if named is None else _meant(named[1], keyspaces)
    if name not in keyspaces:
        advice = ". The change feed doesn't reach PostgreSQL's tables; pg_dump and psql's \\copy read those"
        return Refusal(
            404, f"{no_keyspace(name, keyspaces)}{advice if POSTGRES_KEYSPACE in keyspaces else ''}"
        )
    if name == POSTGRES_KEYSPACE:
        return Refusal(400, CLOSED)
    tables = sorted(keyspaces[name].tables.items())
    return {
        "keyspace": name,
        "tables": {each: table.options.cdc for each, table in tables if not _lacked(node, who, name, each)},
    }


def _meant(text: str, names: Mapping[str, object]) -> str:
    """Read a name as CQL does. If nothing has that name, capitals count without quotes, too."""
    if text.startswith('"'):
        return text[1:-1]
    return text if text in names and text.lower() not in names else text.lower()


def _lacked(node: Member, who: Admitted, keyspace: str, table: str) -> str:
    """Return why a caller may not read a table; empty if it may."""
    if not who.role:
        return ""
    access = node.view.access
    role = access.roles.get(who.role)
    if role is None or not role.can_login:
        return f"{who.role} may not log in any more"
    if access.may(who.role, SELECT, of_table(keyspace, table)):
        return ""
    return f"{who.role} has no SELECT permission on {qualified(keyspace, table)}"
