"""Finds the numbers with which the application goes on: those of ``AUTO_INCREMENT``, and of MariaDB's sequences.

A counter can be behind its column, after an UPDATE of a key or an INSERT that names its own. The source would refuse
the duplicate, but CQL's INSERT replaces the row. So the next value lies beyond all that the counter's columns hold.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from typing import Final

from ourodb.connectors.importing.databases.mysql_server import COLUMN_DENIED, Refused, Server, quoted

_COLUMNS: Final = """
    SELECT TABLE_NAME, COLUMN_NAME, COLUMN_DEFAULT FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = DATABASE()
"""
_TABLES: Final = """
    SELECT TABLE_NAME, TABLE_TYPE, AUTO_INCREMENT, TABLE_SCHEMA FROM information_schema.TABLES
    WHERE TABLE_SCHEMA = DATABASE()
"""


def next_values(server: Server) -> dict[str, int]:
    if not server.is_mariadb:
        # MySQL 8 would answer from a cache that is up to a day old.
        with suppress(Refused):
            server.ask("SET SESSION information_schema_stats_expiry = 0")
    counted = {
        table: column for table, column, _ in server.ask(f"{_COLUMNS} AND EXTRA LIKE '%auto_increment%'")
    }
    filled = server.ask(f"{_COLUMNS} AND COLUMN_DEFAULT LIKE 'nextval(%' AND NUMERIC_PRECISION IS NOT NULL")
    values = {}
    for name, kind, counter, database in sorted(server.ask(_TABLES)):
        if kind == "SEQUENCE":
            value, step = map(
                int, server.ask(f"SELECT next_not_cached_value, increment FROM {quoted(name)}")[0]
            )
            calls = (f"nextval({quoted(database)}.{quoted(name)})", f"nextval({quoted(name)})")
            columns = [(table, column) for table, column, default in filled if default in calls]
            values[name] = _beyond(server, columns, value, step or 1)
        elif name in counted:
            values[f"{name}.{counted[name]}"] = _beyond(server, [(name, counted[name])], int(counter or 1), 1)
    return values


def _beyond(server: Server, columns: list[tuple[str, str]], value: int, step: int) -> int:
    """The counter's first value, from this one on, that has passed all values of the columns."""
    for last in _extremes(server, columns, "MAX" if step > 0 else "MIN"):
        value += step * max((last - value) // step + 1, 0)
    return value


def _extremes(server: Server, columns: list[tuple[str, str]], function: str) -> Iterator[int]:
    for table, column in columns:
        try:
            [(last,)] = server.ask(f"SELECT {function}({quoted(column)}) FROM {quoted(table)}")
        except Refused as error:
            # A column that this user may not read isn't in the cluster.
            if error.number not in COLUMN_DENIED:
                raise
        else:
            if last is not None:
                yield int(Decimal(last))
