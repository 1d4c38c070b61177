"""What an import remembers between its runs: a SQLite database in a folder beside the plan.

Each change is on the disk when its method returns, and it is made only after the cluster has acknowledged what it
records. So a run may be killed at any point. Rejected rows become durable with the next other change; the file that
shows them is made from the database, so it has each row once.

One run at a time holds the folder's lock. Its workers inherit it, so the next run begins only when all have ended.
"""

from __future__ import annotations

import fcntl
import json
import os
import secrets
import sqlite3
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

from ourodb.base import limits
from ourodb.connectors.importing.source import Part
from ourodb.connectors.importing.values import as_text
from ourodb.connectors.problems import ImportProblem

BY_CLUSTER: Final = "cluster"
"""The origin of rows that fit their columns, and that the cluster has refused."""

_DYING_SECONDS: Final = 1.0
"""The workers of a killed run keep the lock for a moment."""

_SCHEMA: Final = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = FULL;
CREATE TABLE IF NOT EXISTS facts (name TEXT PRIMARY KEY, text TEXT);
CREATE TABLE IF NOT EXISTS tables (name TEXT PRIMARY KEY, id TEXT, plan TEXT, is_shared INT, is_checked INT);
CREATE TABLE IF NOT EXISTS parts (
    name TEXT, number INT, bounds TEXT, rows INT, is_begun INT, is_done INT, PRIMARY KEY (name, number));
CREATE TABLE IF NOT EXISTS seals (name TEXT PRIMARY KEY, checksum TEXT);
CREATE TABLE IF NOT EXISTS rejected (name TEXT, origin TEXT, place TEXT, line TEXT, UNIQUE (name, origin, place));
"""


@dataclass(frozen=True)
class Rejected:
    """A row that isn't in the cluster.

    Attributes:
        table: in the cluster.
        where: its key or its line.
        origin, number: who found it, and which of that finder's rows it is where keys may repeat.
    """

    table: str
    where: str
    reason: str
    row: Mapping[str, Any] = field(default_factory=dict)
    origin: str = "log"
    number: int = 0


class Known(NamedTuple):
    """A table in the cluster that belongs to this import.

    Attributes:
        id: the cluster's; a table that is dropped and created again has another.
        plan: a digest of the plan under which its rows were written.
        is_shared: it had rows before the import.
        is_checked: it was compared after its copy; applications may have written to it since.
    """

    id: str
    plan: str
    is_shared: bool = False
    is_checked: bool = False


class StoredPart(NamedTuple):
    number: int
    part: Part
    is_begun: bool
    is_done: bool


def name_of(plan: Path) -> str:
    """Of the plan's import, also while it runs; "" without a state that can be read."""
    address = (plan.with_suffix(".import") / "state.sqlite").absolute().as_uri()
    with suppress(sqlite3.Error), closing(sqlite3.connect(f"{address}?mode=rw", uri=True)) as database:
        if found := database.execute("SELECT text FROM facts WHERE name = 'name'").fetchone():
            return str(found[0])
    return ""


class State:
    """Attributes:
    name: unique to this import.
    lock: the descriptor that holds the lock.
    """

    def __init__(self, plan: Path, waiting: Callable[[], None] | None = None) -> None:
        """Args:
            waiting: if it is given, a run that follows is asked to end, and this is called while it hasn't.
        Raises:
            ImportProblem: another run has the lock. OSError, sqlite3.Error: the folder can't be used.
        """
        self.folder = plan.with_suffix(".import").absolute()
        self.rejected_file = self.folder / "rejected.jsonl"
        self._end_file = self.folder / "end"
        self.folder.mkdir(mode=0o700, exist_ok=True)
        self.lock = os.open(self.folder / "lock", os.O_RDWR | os.O_CREAT, 0o600)
        try:
            self._take_lock(plan, waiting)
            self._database = sqlite3.connect(self.folder / "state.sqlite")
            self._database.executescript(_SCHEMA)
            if not self.get("name"):
                self.set("name", f"ouro_{secrets.token_hex(6)}")
        except BaseException:
            os.close(self.lock)
            raise
        self.name = self.get("name")

    def close(self) -> None:
        try:
            self.write_rejected()
        finally:
            self._database.close()
            os.close(self.lock)

    def _take_lock(self, plan: Path, waiting: Callable[[], None] | None) -> None:
        since_s = time.monotonic()
        try:
            while not _lock(self.lock):
                if waiting is not None:
                    self._end_file.touch()
                    waiting()
                elif time.monotonic() - since_s > _DYING_SECONDS:
                    other = os.pread(self.lock, 20, 0).decode().strip()
                    raise ImportProblem(
                        f"process {other} is importing {plan} already; end it, or wait for it"
                    )
                time.sleep(0.05)
        finally:
            if waiting is not None:
                self._end_file.unlink(missing_ok=True)
        self._end_file.unlink(missing_ok=True)
        os.pwrite(self.lock, f"{os.getpid():<20}".encode(), 0)

    def is_asked_to_end(self) -> bool:
        """Whether a switch waits for the lock."""
        return self._end_file.exists()

    # Facts

    def get(self, name: str) -> str:
        """Return a fact, or ""."""
        found = self._database.execute("SELECT text FROM facts WHERE name = ?", (name,)).fetchone()
        return str(found[0]) if found else ""

    def set(self, name: str, text: str) -> None:
        self._change("REPLACE INTO facts VALUES (?, ?)", name, text)

    @property
    def position(self) -> str:
        """Up to where the cluster has the source's log; "" if none was begun."""
        return self.get("position")

    @position.setter
    def position(self, position: str) -> None:
        self.set("position", position)

    @property
    def is_switched(self) -> bool:
        return bool(self.get("switched"))

    @is_switched.setter
    def is_switched(self, is_switched: bool) -> None:
        self.set("switched", "yes" if is_switched else "")

    # Tables and their parts

    def known(self, table: str) -> Known | None:
        found = self._database.execute("SELECT * FROM tables WHERE name = ?", (table,)).fetchone()
        return Known(found[1], found[2], bool(found[3]), bool(found[4])) if found else None

    def begin_table(self, table: str, known: Known) -> None:
        """Nothing of this table is copied yet, whatever earlier runs did."""
        for records in ("parts", "rejected", "seals"):
            self._database.execute(f"DELETE FROM {records} WHERE name = ?", (table,))
        self._change("REPLACE INTO tables VALUES (?, ?, ?, ?, ?)", table, *known)

    def keep_only(self, tables: Sequence[str]) -> None:
        """Forget the rejected rows of tables that have left the plan."""
        names = json.dumps(list(tables))
        self._change("DELETE FROM rejected WHERE name NOT IN (SELECT value FROM json_each(?))", names)

    def mark_checked(self, table: str) -> None:
        self._change("UPDATE tables SET is_checked = 1 WHERE name = ?", table)

    def seal_of(self, table: str) -> str:
        """The checksum with which the import has left a table; "" while it is still writing there."""
        found = self._database.execute("SELECT checksum FROM seals WHERE name = ?", (table,)).fetchone()
        return str(found[0]) if found else ""

    def seal(self, checksums: Mapping[str, str]) -> None:
        self._database.executemany("REPLACE INTO seals VALUES (?, ?)", checksums.items())
        self._database.commit()

    def parts(self, table: str) -> list[StoredPart]:
        rows = self._database.execute("SELECT * FROM parts WHERE name = ? ORDER BY number", (table,))
        return [StoredPart(row[1], Part(row[2], row[3]), bool(row[4]), bool(row[5])) for row in rows]

    def save_parts(self, table: str, parts: Sequence[Part]) -> None:
        rows = [(table, number, part.bounds, part.rows) for number, part in enumerate(parts)]
        self._database.executemany("INSERT INTO parts VALUES (?, ?, ?, ?, 0, 0)", rows)
        self._database.commit()

    def begin_part(self, table: str, number: int) -> None:
        self._change("UPDATE parts SET is_begun = 1 WHERE name = ? AND number = ?", table, number)

    def end_part(self, table: str, number: int, rows: int) -> None:
        self._change(
            "UPDATE parts SET is_done = 1, rows = ? WHERE name = ? AND number = ?", rows, table, number
        )

    # Rejected rows

    def reject(self, rejected: Rejected) -> None:
        row = {name: shown(value) for name, value in rejected.row.items()}
        fields = {"table": rejected.table, "where": rejected.where, "reason": rejected.reason, "row": row}
        # A byte that was no text stands in a str as a lone surrogate; this makes an escape of JSON of it.
        line = json.dumps(fields, ensure_ascii=False).encode("utf-8", "backslashreplace").decode()
        record = (rejected.table, rejected.origin, f"{rejected.number} {rejected.where!a}", line)
        is_new = self._database.execute("INSERT OR IGNORE INTO rejected VALUES (?, ?, ?, ?)", record).rowcount
        if is_new and rejected.origin == "log":
            # A run that follows doesn't end for days.
            with self.rejected_file.open("a", encoding="utf-8") as file:
                file.write(line + "\n")

    def forget_rejected(self, table: str, origin: str) -> None:
        self._database.execute("DELETE FROM rejected WHERE name = ? AND origin = ?", (table, origin))

    def forget_unfit(self, table: str) -> None:
        """Forget what a comparison finds again."""
        self._database.execute("DELETE FROM rejected WHERE name = ? AND origin != ?", (table, BY_CLUSTER))

    def count_rejected(self, table: str | None = None) -> int:
        where, values = ("", ()) if table is None else ("WHERE name = ?", (table,))
        return int(self._database.execute(f"SELECT count(*) FROM rejected {where}", values).fetchone()[0])

    def first_rejected(self, count: int) -> list[dict[str, Any]]:
        lines = self._database.execute("SELECT line FROM rejected ORDER BY rowid LIMIT ?", (count,))
        return [json.loads(line) for (line,) in lines]

    def write_rejected(self) -> None:
        """Make the file anew; there is none without rejected rows."""
        self._database.commit()
        if not self.count_rejected():
            self.rejected_file.unlink(missing_ok=True)
            return
        draft = self.rejected_file.with_suffix(".new")
        with draft.open("w", encoding="utf-8") as file:
            lines = self._database.execute("SELECT line FROM rejected ORDER BY rowid")
            file.writelines(line + "\n" for (line,) in lines)
        draft.replace(self.rejected_file)

    def _change(self, statement: str, *values: object) -> None:
        self._database.execute(statement, values)
        self._database.commit()


def shown(value: Any) -> str | int | None:
    """Return a value as JSON can hold it, and of bounded length."""
    if value is None or (isinstance(value, int) and value.bit_length() < 64):
        return value
    bound = limits.IMPORT_REJECTED_TEXT_MAX
    text = as_text(value[:bound] if isinstance(value, (bytes, bytearray, memoryview)) else value)
    return text if len(text) <= bound else text[: bound - 1] + "…"


def _lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
