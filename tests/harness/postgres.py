"""A real PostgreSQL for tests, on loopback: Debian's programs, a folder of its own, and logical replication.

The server refuses to run as root. So root starts it as ``nobody``; the root of a user namespace, where no other user
exists, starts it in a further namespace that gives this user another number.
"""

from __future__ import annotations

import itertools
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.harness import conda
from tests.harness.guard import GUARD
from tests.harness.nodes import START_SECONDS_MAX, free_port

PROGRAMS = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
NOBODY = 65534
SETTINGS = {
    "listen_addresses": "127.0.0.1",
    "unix_socket_directories": "",
    "dynamic_shared_memory_type": "mmap",
    "wal_level": "logical",
    "max_replication_slots": "50",
    "max_prepared_transactions": "5",
    "shared_preload_libraries": "pg_stat_statements",
    "shared_buffers": "32MB",
    "full_page_writes": "off",
    "fsync": "off",
    "autovacuum": "off",
    "jit": "off",
}
USER = "postgres"
"""The superuser, who needs no password. All other roles need theirs."""


def is_here() -> bool:
    """Whether this machine has PostgreSQL."""
    return bool(PROGRAMS)


def _other_user() -> tuple[list[str], dict[str, Any]]:
    """The words before a command and the options of ``Popen`` with which the command doesn't run as root."""
    if os.geteuid() != 0:
        return [], {}
    if int(Path("/proc/self/uid_map").read_text().split()[2]) > NOBODY:
        return [], {"user": NOBODY, "group": NOBODY, "extra_groups": []}
    return ["unshare", f"--map-user={NOBODY}", f"--map-group={NOBODY}"], {}


class Postgres:
    """One server; as a context manager it runs, and is removed at the end.

    Attributes:
        settings: may be changed while it doesn't run.
    """

    def __init__(self, port: int | None = None, programs: Path | None = None, **settings: str) -> None:
        self.programs = programs or PROGRAMS[-1].parent
        self.port = port or free_port()
        self.settings = {**SETTINGS, **settings}
        self.process: subprocess.Popen[bytes] | None = None
        self.folder = Path(tempfile.mkdtemp(prefix="ouro-postgres-"))
        self._numbers = itertools.count(1)
        self._before, self._user = _other_user()
        if self._user:
            os.chown(self.folder, NOBODY, NOBODY)

    def __enter__(self) -> Postgres:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def output(self) -> str:
        """What the server has logged."""
        return (self.folder / "log").read_text(errors="replace")

    def start(self) -> Postgres:
        """Start it, and wait until it takes connections."""
        import psycopg2

        data = self.folder / "data"
        if not data.exists():
            made = self._launch("initdb", "-D", data, "-U", USER, "-E", "UTF8", "--no-locale", "--no-sync")
            assert made.wait() == 0, self.output
            (data / "pg_hba.conf").write_text(
                f"host all {USER} 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n"
            )
        settings = [f"--{name}={value}" for name, value in self.settings.items()]
        self.process = self._launch("postgres", "-D", data, "-p", self.port, *settings)
        GUARD.process(self.process.pid)
        deadline = time.monotonic() + START_SECONDS_MAX
        while True:
            try:
                self.connect().close()
            except psycopg2.OperationalError:
                assert self.process.poll() is None, self.output
                assert time.monotonic() < deadline, self.output
                time.sleep(0.02)
            else:
                return self

    def _launch(self, program: str, *arguments: object) -> subprocess.Popen[bytes]:
        with (self.folder / "log").open("ab") as log:
            return subprocess.Popen(
                [*self._before, self.programs / program, *map(str, arguments)],
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,
                **self._user,
            )

    def stop(self) -> None:
        """As an operator does: sessions are ended, and a checkpoint is written."""
        self._end(signal.SIGINT)

    def kill(self) -> None:
        """As in a crash: the next start recovers from the log."""
        self._end(signal.SIGQUIT)

    def _end(self, how: signal.Signals) -> None:
        if self.process is not None:
            self.process.send_signal(how)
            self.process.wait()
            self.process = None

    def close(self) -> None:
        self.kill()
        shutil.rmtree(self.folder)

    def url(self, database: str = "postgres", user: str = USER) -> str:
        return f"postgresql://{user}@127.0.0.1:{self.port}/{database}"

    def connect(self, database: str = "postgres") -> Any:
        """A connection of psycopg2 that commits each statement."""
        import psycopg2

        connection = psycopg2.connect(self.url(database), client_encoding="UTF8")
        connection.autocommit = True
        return connection

    def run(
        self, database: str, statements: str, values: Sequence[Any] | None = None
    ) -> list[tuple[Any, ...]]:
        """Run the statements as one transaction; returns the rows of the last one."""
        with closing(self.connect(database)) as connection, connection.cursor() as cursor:
            cursor.execute(statements, values)
            return cursor.fetchall() if cursor.description is not None else []

    def new_database(self, statements: str = "", *, name: str = "", encoding: str = "UTF8") -> str:
        """Create a database, run the statements in it, and return its name."""
        name = name or f"db{next(self._numbers)}"
        self.run("postgres", f"CREATE DATABASE \"{name}\" TEMPLATE template0 ENCODING '{encoding}'")
        if statements:
            self.run(name, statements)
        return name

    def load(self, database: str, dump: Path) -> None:
        """Have psql run a file; its first error fails the test."""
        command = [
            self.programs / "psql",
            "-qX",
            "-v",
            "ON_ERROR_STOP=1",
            "-f",
            dump,
            self.url(database),
        ]
        done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
        assert done.returncode == 0, done.stderr


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    """A server that tests share: each makes a database of its own, and leaves the server running."""
    if not is_here():
        pytest.skip("PostgreSQL isn't installed")
    with Postgres() as server:
        yield server


@pytest.fixture(scope="session")
def postgres_18() -> Iterator[Postgres]:
    with Postgres(programs=conda.programs("postgresql")) as server:
        yield server


@pytest.fixture(params=["postgres", pytest.param("postgres_18", marks=pytest.mark.thorough)])
def each_postgres(request: pytest.FixtureRequest) -> Postgres:
    """Debian's shared server, and that of version 18."""
    return request.getfixturevalue(request.param)
