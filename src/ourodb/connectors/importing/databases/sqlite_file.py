"""Reads a SQLite database that a program may be writing.

The file is opened read-only. Without a write-ahead log a reader keeps writers out, so each statement reads one batch
and ends before anything else is done: batches follow each other by rowid, or by the key of a table ``WITHOUT ROWID``.
"""

from __future__ import annotations

import fcntl
import os
import sqlite3
import struct
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from ourodb.base import limits
from ourodb.connectors.importing.databases import keyset
from ourodb.connectors.importing.source import Part, Row
from ourodb.connectors.problems import ImportProblem, SourceAway, Withheld

_ROWID_NAMES: Final = ("rowid", "_rowid_", "oid")
_WRITE_LOCKS: Final = (("", 0x4000_0001), ("-shm", 120))
"""The bytes that a writer locks until its commit, each after the ending of its file's name: RESERVED_BYTE of SQLite's
os.h, and WAL_WRITE_LOCK of https://sqlite.org/walformat.html."""
_FLOCK: Final = struct.Struct("hhqqi4x")
_ADVICE: Final = {
    sqlite3.SQLITE_NOTADB: "it is no SQLite database, or it is encrypted; decrypt it first",
    sqlite3.SQLITE_CORRUPT: "it is damaged; save what is left with sqlite3's command .recover",
    sqlite3.SQLITE_CANTOPEN: "allow this user to read it, and with a write-ahead log to write in its folder",
    sqlite3.SQLITE_READONLY: "its journal has to be recovered or shared; open it once with sqlite3, or copy it",
}


def quoted(name: str) -> str:
    """Not in double quotes: SQLite takes those for a string if the column is missing."""
    return "`" + name.replace("`", "``") + "`"


def _text(data: bytes) -> str | bytes:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


@dataclass(frozen=True)
class _Order:
    """The order in which a table is stored.

    Attributes:
        literals: for each column, an expression that writes its value as SQL.
    """

    columns: tuple[str, ...]
    collations: tuple[str, ...]
    literals: tuple[str, ...]

    @property
    def clause(self) -> str:
        return "ORDER BY " + ", ".join(map(str.__add__, self.columns, self.collations))

    def compare(self, operator: str, key: Sequence[object]) -> str:
        values = (f"{value}{collation}" for value, collation in zip(key, self.collations, strict=True))
        return f"({', '.join(self.columns)}) {operator} ({', '.join(values)})"


class SqliteFile:
    """Text that isn't UTF-8 comes as bytes."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._inode = self._inode_now()
        self._connection = self._connect_for_rows()

    def connect(self) -> sqlite3.Connection:
        with self._explained():
            address = f"{Path(self.path).as_uri()}?mode=ro"
            return sqlite3.connect(address, timeout=limits.IMPORT_SILENCE_SECONDS_MAX, uri=True)

    def close(self) -> None:
        self._connection.close()

    def ask(self, statement: str, *values: object) -> list[Any]:
        with self._explained():
            return self._connection.execute(statement, values).fetchall()

    def version(self) -> tuple[int, int]:
        """Changes when a program commits, or puts another file in this one's place. Only this object can compare it."""
        if (inode := self._inode_now()) != self._inode:
            self._connection.close()
            self._inode, self._connection = inode, self._connect_for_rows()
        return inode, self.ask("PRAGMA data_version")[0][0]

    def writers(self) -> list[int]:
        """The processes that are in a write transaction; 0 stands for one in another container. It takes no lock.

        Closing a file ends all of a process's locks on it, so no connection to the database may be open meanwhile.
        """
        self._connection.close()
        try:
            found = [_lock_holder(os.path.realpath(self.path) + end, byte) for end, byte in _WRITE_LOCKS]
        finally:
            self._connection = self._connect_for_rows()
        return [process for process in found if process is not None]

    def rowid(self, table: str) -> str:
        """The name by which a query reads it; "" in a table WITHOUT ROWID."""
        first = self._order(table).columns[0]
        return first if first in _ROWID_NAMES else ""

    def parts(self, table: str, rows_each: int) -> list[Part]:
        order = self._order(table)

        def key_at(condition: str, offset: int) -> Sequence[str] | None:
            what = f"{', '.join(order.literals)} FROM {quoted(table)} WHERE {condition} {order.clause}"
            return next(iter(self.ask(f"SELECT {what} LIMIT 1 OFFSET {offset}")), None)

        parts = keyset.split(key_at, order.compare, rows_each, 0)
        last = parts.pop().bounds
        return [*parts, Part(last, self.ask(f"SELECT count(*) FROM {quoted(table)} WHERE {last}")[0][0])]

    def batches(
        self, table: str, columns: Sequence[str], condition: str = keyset.EVERYTHING
    ) -> Iterator[list[Row]]:
        """Give the values of these expressions, in the rows that meet the condition."""
        order = self._order(table)
        select = f"SELECT {', '.join([*columns, *order.literals])} FROM {quoted(table)}"
        width, after = len(columns), keyset.EVERYTHING
        while True:
            # Of two lower bounds, SQLite seeks by the first.
            statement = (
                f"{select} WHERE {after} AND {condition} {order.clause} LIMIT {limits.IMPORT_FETCH_ROWS_MAX}"
            )
            with self._explained(), closing(self._connection.execute(statement)) as cursor:
                rows = keyset.batch(cursor)
            if not rows:
                return
            after = order.compare(">", rows[-1][width:])
            yield [row[:width] for row in rows]

    def _order(self, table: str) -> _Order:
        names = {name.lower() for (name,) in self.ask("SELECT name FROM pragma_table_xinfo(?)", table)}
        if not names:
            raise ImportProblem(
                f"{self.path} has no table {table}; take it out of the plan, or give its new name as its source"
            )
        primary = self.ask(
            "SELECT part.cid, part.name, part.coll, part.key FROM pragma_index_list(?) AS list,"
            " pragma_index_xinfo(list.name) AS part WHERE list.origin = 'pk' ORDER BY part.seqno",
            table,
        )
        if primary and all(number != -1 for number, *_ in primary):
            key = [
                (quoted(name), f" COLLATE {quoted(collation)}")
                for _, name, collation, is_key in primary
                if is_key
            ]
            columns, collations = zip(*key, strict=True)
            return _Order(columns, collations, tuple(map(_literal, columns)))
        rowid = next((name for name in _ROWID_NAMES if name not in names), None)
        if rowid is None:
            raise ImportProblem(
                f"the columns of {table} hide its rowid; rename one of {', '.join(_ROWID_NAMES)}"
            )
        return _Order((rowid,), ("",), (rowid,))

    def _connect_for_rows(self) -> sqlite3.Connection:
        connection = self.connect()
        connection.text_factory = _text
        return connection

    def _inode_now(self) -> int:
        try:
            return Path(self.path).stat().st_ino
        except OSError as error:
            raise ImportProblem(f"can't read {self.path}: {error.strerror}") from None

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except sqlite3.Error as error:
            code = getattr(error, "sqlite_errorcode", 0) & 0xFF
            if code in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_PROTOCOL):
                raise SourceAway(f"another program keeps {self.path} locked") from None
            advice = f": {_ADVICE[code]}" if code in _ADVICE else ""
            raise ImportProblem(f"can't read {self.path} ({error}){advice}") from None


def _lock_holder(path: str, byte: int) -> int | None:
    try:
        with Path(path).open("rb") as file:
            answer = fcntl.fcntl(file, fcntl.F_GETLK, _FLOCK.pack(fcntl.F_RDLCK, os.SEEK_SET, byte, 1, 0))
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Withheld(f"the locks of {path} can't be read ({error.strerror})") from None
    kind, *_, process = _FLOCK.unpack(answer)
    return None if kind == fcntl.F_UNLCK else max(process, 0)


def _literal(column: str) -> str:
    """``quote`` cuts text at a zero byte, and writes an infinity as a word."""
    text = f"'+CAST(x''' || hex({column}) || ''' AS TEXT)'"
    return f"CASE typeof({column}) WHEN 'text' THEN {text} ELSE replace(quote({column}), 'Inf', '9e999') END"
