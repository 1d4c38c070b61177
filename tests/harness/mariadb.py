"""A real MariaDB or MySQL for tests, on loopback, with a folder of its own and a binlog of rows.

MariaDB is Debian's, and MySQL is conda-forge's. ``OURO_MYSQLD=/path/to/mysqld`` names another version of MySQL.
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.harness import conda
from tests.harness.database import Database

PROGRAM = Path("/usr/sbin/mariadbd")
SETTINGS = {
    "bind_address": "127.0.0.1",
    "server_id": "1",
    "log_bin": "binlog",
    "binlog_format": "ROW",
    "sync_binlog": "0",
    "character_set_server": "utf8mb4",
    "performance_schema": "ON",
    "innodb_buffer_pool_size": "32M",
    "innodb_flush_log_at_trx_commit": "2",
    "innodb_use_native_aio": "OFF",
    "max_allowed_packet": "64M",
}
USER = "root"
"""Needs no password."""


def is_here() -> bool:
    """Whether this machine has the server."""
    return PROGRAM.exists()


class MariaDB(Database):
    STOP, CRASH = signal.SIGTERM, signal.SIGKILL

    def __init__(self, port: int | None = None, *, program: Path = PROGRAM, **settings: str) -> None:
        self.program = program
        self.is_mysql = program != PROGRAM
        own = {"mysqlx": "OFF"} if self.is_mysql else {"innodb_log_file_size": "16M"}
        super().__init__(port, {**SETTINGS, **own, **settings})

    def start(self) -> MariaDB:
        import pymysql

        if not (self.folder / "data").exists():
            if self.is_mysql:
                made = self._launch(self.program, "--initialize-insecure")
            else:
                plain = ("--auth-root-authentication-method=normal", "--skip-test-db", "--skip-name-resolve")
                made = self._launch("mariadb-install-db", *plain, "--innodb_log_file_size=16M")
            assert made.wait() == 0, self.output
        settings = [f"--{name}={value}" for name, value in self.settings.items()]
        self.process = self._launch(
            self.program, f"--port={self.port}", f"--socket={self.folder}/socket", *settings
        )
        return self._wait_until_ready(pymysql.OperationalError)

    def _launch(self, program: Path | str, *arguments: str) -> subprocess.Popen[bytes]:
        own = [
            f"--datadir={self.folder}/data",
            f"--tmpdir={self.folder}",
            *["--user=root"] * (os.geteuid() == 0),
        ]
        return self._spawn([program, "--no-defaults", *own, *arguments])

    def url(self, database: str = "mysql", user: str = USER) -> str:
        return f"mysql://{user}@127.0.0.1:{self.port}/{database}"

    def connect(self, database: str | None = None) -> Any:
        """A connection of PyMySQL that commits each statement, and takes several at once."""
        import pymysql

        return pymysql.connect(
            host="127.0.0.1",
            port=self.port,
            user=USER,
            database=database,
            autocommit=True,
            ssl_disabled=True,
            client_flag=pymysql.constants.CLIENT.MULTI_STATEMENTS,
        )

    def run(
        self, database: str | None, statements: str, values: Sequence[Any] | None = None
    ) -> list[tuple[Any, ...]]:
        """Run the statements in a session of their own; returns the rows of the last one."""
        with closing(self.connect(database)) as connection, connection.cursor() as cursor:
            cursor.execute(statements, values)
            rows = cursor.fetchall()
            while cursor.nextset():
                rows = cursor.fetchall()
            return list(rows)

    def new_database(self, statements: str = "", *, name: str = "") -> str:
        """Create a database, run the statements in it, and return its name."""
        name = name or f"db{next(self._numbers)}"
        self.run(None, f"CREATE DATABASE `{name}`")
        if statements:
            self.run(name, statements)
        return name

    def load(self, database: str, dump: Path) -> None:
        """Have the client run a file; its first error fails the test."""
        command = [
            "mariadb",
            "--no-defaults",
            "--default-character-set=utf8mb4",
            "-h127.0.0.1",
            f"-P{self.port}",
        ]
        with dump.open("rb") as statements:
            done = subprocess.run(
                [*command, f"-u{USER}", database], stdin=statements, capture_output=True, check=False
            )
        assert done.returncode == 0, done.stderr


@pytest.fixture(scope="session")
def mariadb() -> Iterator[MariaDB]:
    """A server that tests share: each makes a database of its own, and leaves the server running as it was set."""
    if not is_here():
        pytest.skip("MariaDB isn't installed")
    with MariaDB() as server:
        yield server


@pytest.fixture(scope="session")
def mysql() -> Iterator[MariaDB]:
    """The same of MySQL, for the long tests."""
    with MariaDB(program=Path(os.environ.get("OURO_MYSQLD") or conda.programs("mysql") / "mysqld")) as server:
        yield server
