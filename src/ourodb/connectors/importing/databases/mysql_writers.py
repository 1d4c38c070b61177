"""Finds the transactions of MySQL or MariaDB that have written a table, and can still commit.

The servers list transactions only for privileged users, and not by table. But such a transaction holds locks on its
rows, whether it is open, prepared with XA, or waiting for a semi-synchronous replica. So the server scans each table
with shared locks, which needs only SELECT. Under READ COMMITTED it releases each row's lock at once, because no row
meets the condition; and it gives up at a locked row. Writers therefore don't queue behind the scan.

Source: "Transaction Isolation Levels" and "Locking Reads" in MySQL's manual.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from contextlib import closing, suppress
from typing import Final

import pymysql

from ourodb.connectors.importing.databases.mysql_server import Refused, Server, quoted
from ourodb.connectors.problems import Withheld

_LOCKED: Final = (1205, 1213)
_SESSIONS: Final = """
    SELECT ID, USER, HOST FROM information_schema.INNODB_TRX
    JOIN information_schema.PROCESSLIST ON ID = trx_mysql_thread_id WHERE trx_rows_locked + trx_rows_modified > 0
"""


def open_writes(server: Server, tables: Collection[str]) -> list[str]:
    """Name what can still change these tables. Raises Withheld for a replica that doesn't know its lag."""
    lags_s = [
        one.get("Seconds_Behind_Master", one.get("Seconds_Behind_Source")) for one in replication(server)
    ]
    found = [
        f"the transactions of the source's primary, which is {lag_s} s ahead" for lag_s in lags_s if lag_s
    ]
    if table := _first_locked(server, tables):
        holders = ", ".join(_transactions(server))
        where = f"the server has {holders}" if holders else "see information_schema.INNODB_TRX and XA RECOVER"
        found.append(f"an open or prepared transaction that holds rows of {table} ({where})")
    if not found and None in lags_s:
        raise Withheld("this server is a replica that has stopped, and may lack writes of its primary")
    return found


def replication(server: Server) -> list[dict[str, object]]:
    """The state of each channel by which the server replicates; none if this user may not see them."""
    spellings = ("ALL SLAVES",) if server.is_mariadb else ("REPLICA", "SLAVE")
    with closing(server.connect(cursorclass=pymysql.cursors.DictCursor)) as connection:
        for spelling in spellings:
            with suppress(Refused), server.explained(), connection.cursor() as cursor:
                cursor.execute(f"SHOW {spelling} STATUS")
                return list(cursor.fetchall())
    return []


def _first_locked(server: Server, tables: Collection[str]) -> str:
    has_transactions = dict(
        server.ask(
            "SELECT TABLE_NAME, TRANSACTIONS FROM information_schema.TABLES JOIN information_schema.ENGINES"
            " USING (ENGINE) WHERE TABLE_SCHEMA = DATABASE()"
        )
    )
    # The server sends nothing during a scan, however large the table is.
    with server.explained(), closing(server.connect_for_bytes(read_timeout=None)) as session:
        session.query("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED")
        # MySQL takes 0 for its minimum, one second.
        session.query("SET SESSION innodb_lock_wait_timeout = 0, lock_wait_timeout = 1")
        for table in tables:
            # A secondary index lacks the locks of updates to other columns. Other engines lock whole tables.
            rows = "USE INDEX () WHERE RAND() < 0" if has_transactions.get(table) == "YES" else "LIMIT 1"
            try:
                session.query(f"SELECT 1 FROM {quoted(table)} {rows} LOCK IN SHARE MODE")
            except pymysql.OperationalError as error:
                if error.args[0] not in _LOCKED:
                    raise
                return table
    return ""


def _transactions(server: Server) -> Iterator[str]:
    """Those of all databases, as far as this user may see them."""
    with suppress(Refused):
        yield from (f"the prepared XA transaction {row[3]!r}" for row in server.ask("XA RECOVER"))
    with suppress(Refused):
        yield from (f"connection {id_} of {user!r} at {host}" for id_, user, host in server.ask(_SESSIONS))
