"""A real PostgreSQL for tests, on loopback: Debian's programs, a folder of its own, and logical replication.

The server refuses to run as root. So root starts it as ``nobody``; the root of a user namespace, where no other user
exists, starts it in a further namespace that gives this user another number.
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest
from tests.harness import conda
from tests.harness.database import Database

PROGRAMS = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
PGBOUNCER = Path("/usr/sbin/pgbouncer")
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


class Postgres(Database):
    STOP, CRASH = signal.SIGINT, signal.SIGQUIT
    initdb_options: Sequence[str] = ("-U", USER, "-E", "UTF8", "--no-locale", "--no-sync")

    def __init__(self, port: int | None = None, programs: Path | None = None, **settings: str) -> None:
        self.programs = programs or PROGRAMS[-1].parent
        super().__init__(port, {**SETTINGS, **settings})
        self._before, self._user = _other_user()
        if self._user:
            os.chown(self.folder, NOBODY, NOBODY)

    def start(self) -> Postgres:
        import psycopg2

        data = self.folder / "data"
        if not data.exists():
            made = self._launch("initdb", "-D", data, *self.initdb_options)
            assert made.wait() == 0, self.output
            (data / "pg_hba.conf").write_text(
                f"host all {USER} 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 scram-sha-256\n"
            )
        settings = [f"--{name}={value}" for name, value in self.settings.items()]
        self.process = self._launch("postgres", "-D", data, "-p", self.port, *settings)
        return self._wait_until_ready(psycopg2.OperationalError)

    def _launch(self, program: str, *arguments: object) -> subprocess.Popen[bytes]:
        return self._spawn([*self._before, self.programs / program, *arguments], cwd="/", **self._user)

    def hot_standby(self) -> Postgres:
        """A copy by pg_basebackup, which streams this server's log once it is started."""
        with (self.folder / "data" / "pg_hba.conf").open("a") as rules:
            rules.write(f"host replication {USER} 127.0.0.1/32 trust\n")
        self.stop()
        self.start()
        standby = Postgres(programs=self.programs, **self.settings)
        options = "--write-recovery-conf", "--checkpoint=fast", "--no-sync", "-d", self.url()
        assert standby._launch("pg_basebackup", "-D", standby.folder / "data", *options).wait() == 0, (
            standby.output
        )
        return standby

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

    def drop_database(self, name: str) -> None:
        """Drop it, unless a slot, a subscription or a prepared transaction needs it.

        A shared server's folder may be in memory, and the databases of a whole run would take several GiB there.
        """
        import psycopg2.errors

        with suppress(psycopg2.errors.ObjectInUse):
            self.run("postgres", f'DROP DATABASE IF EXISTS "{name}" WITH (FORCE)')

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


@pytest.fixture(params=["postgres", pytest.param("postgres_18", marks=pytest.mark.slow)])
def each_postgres(request: pytest.FixtureRequest) -> Postgres:
    """Debian's shared server, and that of version 18."""
    return request.getfixturevalue(request.param)


class PgBouncer(Postgres):
    """A pooler in front of a server. Its clients are that server's superuser."""

    CRASH = signal.SIGKILL

    def __init__(self, server: Postgres, **settings: str) -> None:
        if not PGBOUNCER.exists():
            pytest.skip("PgBouncer isn't installed")
        super().__init__(programs=PGBOUNCER.parent)
        own = {
            "listen_addr": "127.0.0.1",
            "listen_port": self.port,
            "unix_socket_dir": "",
            "auth_type": "any",
        }
        (self.folder / "pgbouncer.ini").write_text(
            f"[databases]\n* = host=127.0.0.1 port={server.port} user={USER}\n[pgbouncer]\n"
            + "".join(f"{name} = {value}\n" for name, value in (own | settings).items())
        )

    def start(self) -> Postgres:
        import psycopg2

        self.process = self._launch(PGBOUNCER.name, self.folder / "pgbouncer.ini")
        return self._wait_until_ready(psycopg2.OperationalError)
