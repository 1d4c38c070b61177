"""psql's commands that begin with a backslash, as the shell's own commands or as CQL."""

from __future__ import annotations

from typing import Final

from ourodb.cli.shell.commands import CommandError, Controls
from ourodb.cli.shell.words import stored_name
from ourodb.cql.schema.names import is_system_keyspace
from ourodb.cql.types.base import quote_string

_SAME: Final = {
    "q": "EXIT",
    "quit": "EXIT",
    "?": "HELP",
    "h": "HELP",
    "c": "USE",
    "connect": "USE",
    "conninfo": "SHOW HOST",
    "copy": "COPY",
    "d": "DESCRIBE",
    "dn": "DESCRIBE KEYSPACES",
    "l": "DESCRIBE KEYSPACES",
    "i": "SOURCE",
    "x": "EXPAND",
}


def translated(command: str, controls: Controls) -> str:
    """Raises CommandError if the shell has nothing like it, and as ``Session.rows``."""
    first = command.split()[0]
    name, argument = first[1:].lower().removesuffix("+"), command[len(first) :].strip()
    if name == "dt" or (name == "d" and not argument):
        return _list_tables(argument, controls)
    if name == "x" and not argument:
        argument = "OFF" if controls.is_expanded else "ON"
    if name not in _SAME:
        raise CommandError(f"{first} isn't a command here; HELP lists all, and \\q leaves")
    return f"{_SAME[name]} {argument}"


def _list_tables(pattern: str, controls: Controls) -> str:
    """Of the named or the current keyspace, else of all but the system's."""
    session = controls.session
    names = [
        (name or b"").decode()
        for (name,) in session.rows("SELECT keyspace_name FROM system_schema.keyspaces")
    ]
    keyspace, dot, table = map(stored_name, pattern.partition("."))
    if not dot and keyspace not in names:
        keyspace, table = session.keyspace, keyspace
    chosen = [name for name in names if not is_system_keyspace(name)] if keyspace in ("", "*") else [keyspace]
    where = f"keyspace_name IN ({', '.join(map(quote_string, sorted(chosen)))})"
    if table not in ("", "*"):
        where += f" AND table_name = {quote_string(table)}"
    return f"SELECT keyspace_name, table_name FROM system_schema.tables WHERE {where}"
