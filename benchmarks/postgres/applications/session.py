"""A client's connection, which records what the server answers."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import psycopg

from ourodb.cli.bench.postgres.mix import SCHEMA_PREFIX, Rows


class Session:
    """Commits each statement, unless the load sends BEGIN.

    Args:
        prepares: the server prepares every statement. Otherwise it gets plain text, as from most ORMs.
    """

    def __init__(self, programs: Path, url: str, schema: str, prepares: bool = False) -> None:
        self.transcript: list[object] = []
        self._programs, self._url, self._schema = programs, url, schema
        self._address = psycopg.conninfo.make_conninfo(url, options=f"--search_path={schema}")
        self._connection = psycopg.connect(self._address, autocommit=True)
        self._connection.prepare_threshold = 0 if prepares else None
        self._cursor = (psycopg.Cursor if prepares else psycopg.ClientCursor)(self._connection)

    def ask(self, statement: str, *parameters: object) -> Rows:
        result = self._cursor.execute(statement.replace(SCHEMA_PREFIX, ""), parameters or None)
        rows: Rows = [] if result.description is None else result.fetchall()
        self.transcript += [result.statusmessage, rows]
        return rows

    def value(self, statement: str, *parameters: object) -> Any:
        """The first column of the only row."""
        (row,) = self.ask(statement, *parameters)
        return row[0]

    def ask_anew(self, statement: str, *parameters: object) -> None:
        """Log in again for this one statement."""
        other = Session(self._programs, self._url, self._schema)
        try:
            self.transcript.append(other.ask(statement, *parameters))
        finally:
            other.close()

    def upload(self, table: str, blocks: Iterable[str]) -> None:
        with self._cursor.copy(f"COPY {table} FROM STDIN") as stream:
            for block in blocks:
                stream.write(block)
        self.transcript.append(self._cursor.rowcount)

    def download(self, table: str) -> None:
        """psql reads the rows, because a reader in Python would make the server wait."""
        psql = [str(self._programs / "psql"), "--no-psqlrc", f"--command=COPY {table} TO STDOUT"]
        self.transcript.append(subprocess.check_output([*psql, self._address]))

    def roll_back(self) -> None:
        self._connection.rollback()

    def close(self) -> None:
        self._connection.close()
