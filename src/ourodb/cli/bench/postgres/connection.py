"""A workload's ``Session`` over psycopg2, which sends each statement as plain text, as most ORMs do."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

import psycopg2.errors
import psycopg2.extensions

from ourodb.cli.bench.options import BenchError
from ourodb.cli.bench.postgres.address import Parameters
from ourodb.cli.bench.postgres.mix import SCHEMA_PREFIX, Rows, WrongAnswer

_CONFLICTS: Final = ("40001", "40P01")
_TRANSIENT: Final = ("08", "40", "57", "55P03", "53300")
"""SQLSTATEs: a lost connection, a rollback, a shutdown or cancel, a lock timeout, too many connections."""
_TIMESTAMPS: Final = psycopg2.extensions.new_type((1114, 1184), "TIMESTAMP_TEXT", lambda text, _: text)
"""Timestamps stay text, since a pooler's session may print them in a style that psycopg2 can't read."""


class ServerError(BenchError):
    """A connection or a statement has failed.

    Attributes:
        name: of its SQLSTATE, for the report.
        is_conflict: the transaction was rolled back, and should be repeated.
        is_transient: later transactions may succeed.
    """

    def __init__(self, error: psycopg2.Error) -> None:
        super().__init__(" ".join((error.diag.message_primary or str(error)).split()).rstrip("."))
        self.name = type(error).__name__ if error.pgcode else "ConnectionFailure"
        self.is_conflict = error.pgcode in _CONFLICTS
        self.is_transient = error.pgcode is None or error.pgcode.startswith(_TRANSIENT)


class Connection:
    """It connects when it is first used, and again after ``close``. Failures raise ``ServerError``."""

    def __init__(self, parameters: Parameters, schema: str) -> None:
        self._parameters = parameters
        self._prefix = f"{schema}."
        self._cursor: Any = None

    def open(self) -> None:
        if self._cursor is not None:
            return
        try:
            connection = psycopg2.connect(**self._parameters)
        except psycopg2.Error as error:
            raise ServerError(error) from None
        connection.autocommit = True
        psycopg2.extensions.register_type(_TIMESTAMPS, connection)
        self._cursor = connection.cursor()

    @property
    def server(self) -> str:
        """The host and port that the open connection has reached."""
        info = self._cursor.connection.info
        return f"[{info.host}]:{info.port}" if ":" in info.host else f"{info.host}:{info.port}"

    def ask(self, statement: str, *parameters: object) -> Rows:
        self.open()
        cursor = self._cursor
        try:
            cursor.execute(statement.replace(SCHEMA_PREFIX, self._prefix), parameters or None)
            return [] if cursor.description is None else cursor.fetchall()
        except psycopg2.Error as error:
            raise ServerError(error) from None

    def value(self, statement: str, *parameters: object) -> Any:
        rows = self.ask(statement, *parameters)
        if len(rows) != 1:
            raise WrongAnswer(f"{len(rows)} rows instead of one from {statement.replace(SCHEMA_PREFIX, '')}")
        return rows[0][0]

    def roll_back(self) -> None:
        """End a failed transaction, or close the connection if it is broken."""
        if self._cursor is None:
            return
        try:
            if (
                self._cursor.connection.get_transaction_status()
                != psycopg2.extensions.TRANSACTION_STATUS_IDLE
            ):
                self._cursor.execute("ROLLBACK")
        except psycopg2.Error:
            self.close()

    def cancel(self) -> None:
        """Cancel the statement for which another thread waits."""
        if (cursor := self._cursor) is not None:
            with suppress(psycopg2.Error):
                cursor.connection.cancel()

    def close(self) -> None:
        if self._cursor is not None:
            self._cursor.connection.close()
            self._cursor = None
