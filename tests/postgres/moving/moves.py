"""The commands of one move, and the comparison of both databases' dumps."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any
from unittest.mock import patch

import psycopg2
from tests.backup.commands import ouro_here
from tests.harness import conda

from ourodb.connectors.moving.ledger import Replaced
from ourodb.connectors.moving.stages import Move
from ourodb.testing.process import until

READY = "Verified, and in step"
OF_DATABASE = """SELECT split_part(unnest(setconfig), '=', 1)
    FROM pg_db_role_setting JOIN pg_database ON oid = setdatabase WHERE setrole = 0 AND datname = current_database()"""
LIKE_SOURCE = "TEMPLATE template0 LOCALE_PROVIDER libc LOCALE 'C'"


def sql(url: str, statements: str) -> list[tuple[Any, ...]]:
    with closing(psycopg2.connect(url, client_encoding="UTF8")) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute(statements)
        return cursor.fetchall() if cursor.description is not None else []


@contextmanager
def sorted_dump(url: str, *options: str) -> Iterator[Iterator[bytes]]:
    """The lines of a dump, without comments. They are sorted, since rows have no order."""
    with TemporaryFile() as file:
        command = [conda.programs("postgresql") / "pg_dump", "--restrict-key=k", *options, url]
        subprocess.run(command, stdout=file, check=True, env={"PGTZ": "UTC"})
        file.seek(0)
        with subprocess.Popen(["sort"], stdin=file, stdout=subprocess.PIPE, env={"LC_ALL": "C"}) as lines:
            yield (line for line in lines.stdout if line.strip() and not line.startswith(b"--"))


class Moving:
    def __init__(self, source: str, target: str, folder: Path) -> None:
        self.source, self.target = source, target
        self.arguments = ["import", source, "--into", target]
        self.process: subprocess.Popen[bytes] | None = None
        self._log = folder / "import.log"

    def run(self, *options: str, code: int = 0) -> Any:
        """Its JSON, or with the code 2 its message."""
        done = ouro_here(*self.arguments, *options, "--json")
        assert done.returncode == code, done.stdout + done.stderr
        return done.stderr if code == 2 else json.loads(done.stdout)

    def differences(self, *options: str) -> str:
        """Those for which the command refuses."""
        outcome = self.run(*options, code=1)
        assert outcome["state"] == "differs", outcome
        return "\n".join(outcome["notes"])

    def command(self, *options: str) -> list[str]:
        return [sys.executable, "-m", "ourodb.cli", *self.arguments, *options]

    def start(self, *options: str) -> None:
        self.kill()
        with self._log.open("wb") as log:
            self.process = subprocess.Popen(self.command(*options), stdout=log, stderr=log)

    @property
    def output(self) -> str:
        return self._log.read_text()

    def wait_for(self, text: str, times: int = 1, seconds: float = 180) -> None:
        until(
            lambda: self.process.poll() is not None or self.output.count(text) >= times,
            lambda: self.output,
            seconds,
        )
        assert self.output.count(text) >= times, self.output

    def follow(self) -> None:
        self.start("--follow")
        self.wait_for(READY)

    def attempt(self, *options: str) -> subprocess.CompletedProcess[str]:
        """Run a command in this process. A follower ends as soon as it is in step."""
        with patch.object(Move, "_follow_until_news", side_effect=Replaced):
            return ouro_here(*self.arguments, *options)

    def catch_up(self, *options: str) -> str:
        """Follow until the move is in step, and return the messages."""
        done = self.attempt("--follow", *options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stderr

    def both(self, statements: str) -> tuple[list[tuple[Any, ...]], list[tuple[Any, ...]]]:
        return sql(self.source, statements), sql(self.target, statements)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def assert_equal_dumps(self, *options: str) -> None:
        """The cluster has the settings of the source's server as those of the database, so the source gets these."""
        [(database,)] = sql(self.source, "SELECT quote_ident(current_database())")
        theirs, ours = self.both(OF_DATABASE)
        for (name,) in {*ours} - {*theirs}:
            sql(self.source, f"ALTER DATABASE {database} SET {name} FROM CURRENT")
        with sorted_dump(self.source, *options) as theirs, sorted_dump(self.target, *options) as ours:
            for their_line, our_line in zip(theirs, ours, strict=True):
                assert their_line == our_line, (their_line[:300], our_line[:300])

    def leftovers(self) -> list[tuple[Any, ...]]:
        """In the source."""
        return sql(
            self.source,
            """SELECT name FROM (SELECT slot_name FROM pg_replication_slots WHERE database = current_database()
                UNION SELECT pubname FROM pg_publication UNION SELECT subname FROM pg_subscription
                UNION SELECT nspname FROM pg_namespace) AS things (name) WHERE name ~ '^ouro_'""",
        )


def mended(outcome: dict[str, Any]) -> dict[str, int]:
    return {one["table"]: one["mended"] for one in outcome["tables"] if one["mended"]}


def before(monkeypatch, owner, name, event, call=1):
    """Let something happen just before one call of a function."""
    original, calls = getattr(owner, name), []

    def interrupted(*arguments, **options):
        calls.append(name)
        if len(calls) == call:
            event()
        return original(*arguments, **options)

    monkeypatch.setattr(owner, name, interrupted)
