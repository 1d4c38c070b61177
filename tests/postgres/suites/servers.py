"""The servers that suites run on: a plain PostgreSQL, three nodes of OuroDB, or the one at a URL."""

from __future__ import annotations

import difflib
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import psycopg2
from psycopg2.extensions import make_dsn
from tests.harness import conda
from tests.harness.postgres import Postgres
from tests.postgres.packages import cached, call, digest
from tests.postgres.parallel import FORCED
from tests.postgres.servers.sessions import schema_of
from tests.postgres.suites.verdicts import Outcomes
from tests.postgres.tiny import tiny_cluster

from ourodb.postgres.folder import INITDB_OPTIONS
from ourodb.testing import cluster
from ourodb.testing.process import until

PROGRAMS = conda.FOLDER / "postgresql" / "bin"
RESTART_S = 180
PLAIN_SETTINGS = {"wal_level": "replica", "max_prepared_transactions": "0", "shared_buffers": "128MB"}
PLAIN_OPTIONS = [option for option in INITDB_OPTIONS if re.match("--(user|enc|.*locale|lc|no-sync)", option)]
SANITIZING_COMPILER = "gcc -O1 -g -fsanitize=address,undefined -DUSE_ASSERT_CHECKING"
CRASH = re.compile(
    r"was terminated by signal|PANIC: |ERROR: \w+Sanitizer|runtime error: |Traceback \(most recent"
)


class Server:
    """A superuser's access to a server.

    Attributes:
        urls: one for each server.
        is_parallel: its settings force parallel plans.
        faults: crashes, and whatever else fails a run beside its figures.
    """

    def __init__(self, url: str, urls: Sequence[str] = (), *, is_parallel: bool = False) -> None:
        self.url = url
        self.urls = urls or [url]
        self.is_parallel = is_parallel
        self.faults: list[str] = []
        self._witness = self._wait_for_connection()

    def connect(self, database: str = "postgres", number: int | None = None) -> Any:
        """Successive numbers lead to successive servers, and None to any."""
        url = self.url if number is None else self.urls[number % len(self.urls)]
        connection = psycopg2.connect(url, dbname=database)
        connection.autocommit = True
        return connection

    def addresses(self) -> list[tuple[str, int]]:
        """Of each server."""
        found = []
        for number in range(len(self.urls)):
            with closing(self.connect(number=number)) as connection:
                found.append((connection.info.host, connection.info.port))
        return found

    def _wait_for_connection(self) -> Any:
        def connection() -> Any:
            with suppress(psycopg2.OperationalError):
                return self.connect()

        return until(connection, lambda: f"the server takes no login {self.faults}", RESTART_S, pause_s_max=1)

    def execute(self, statement: str, database: str = "postgres") -> list[tuple[Any, ...]]:
        with closing(self.connect(database)) as connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def compare_schemas(self, database: str) -> None:
        """Note a fault unless all servers dump the same schema."""
        if len(self.urls) == 1:
            return
        first, *others = [schema_of(PROGRAMS, make_dsn(url, dbname=database)) for url in self.urls]
        for other in set(others) - {first}:
            lines = difflib.unified_diff(first.splitlines(), other.splitlines(), lineterm="")
            self.faults.append("\n".join([f"the servers' schemas of {database} differ", *lines]))
        count = first.count("\n-- Name: ")
        print(f"  compared {count:,} objects of {database} on {len(self.urls)} servers", flush=True)

    def renew(self, database: str, options: str = "") -> None:
        """Make an empty database, and drop the roles that PostgreSQL's tests have left."""
        self.execute(f"DROP DATABASE IF EXISTS {database} WITH (FORCE)")
        for (role,) in self.execute("SELECT oid::regrole FROM pg_roles WHERE rolname ^@ 'regress_'"):
            with suppress(psycopg2.errors.DependentObjectsStillExist):
                self.execute(f"DROP ROLE {role}")
        self.execute(f"CREATE DATABASE {database} TEMPLATE template0 {options}")

    def client(
        self,
        name: str,
        command: Sequence[str | Path],
        variables: Mapping[str, str],
        timeout_s: int,
        *,
        script: Path = Path(os.devnull),
        folder: Path | None = None,
    ) -> str:
        """Run a program whose libpq finds this server, and return what it has printed."""
        began = time.monotonic()
        with script.open("rb") as typed, tempfile.TemporaryFile() as printed:
            streams = {"stdin": typed, "stdout": printed, "stderr": printed}
            environment = {**self._environment(), **variables}
            try:
                subprocess.run(
                    command, env=environment, cwd=folder, timeout=timeout_s, check=False, **streams
                )
            except subprocess.TimeoutExpired:
                self.faults.append(f"{name} didn't end within {timeout_s} s")
            print(f"  {name} {time.monotonic() - began:.1f} s", flush=True)
            self._notice_crash(name)
            printed.seek(0)
            return printed.read().decode(errors="replace")

    def _environment(self) -> dict[str, str]:
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("PG")}
        parts = psycopg2.extensions.parse_dsn(self.url)
        own = {f"PG{name.upper()}": value for name, value in parts.items() if name != "dbname"}
        own["PGLOADBALANCEHOSTS"] = own.pop("PGLOAD_BALANCE_HOSTS", "disable")
        return inherited | own | {"LC_ALL": "C.UTF-8", "PYTHONDONTWRITEBYTECODE": ""}

    def _notice_crash(self, name: str) -> None:
        """A crash of any backend ends all connections, also the idle witness."""
        try:
            self._witness.cursor().execute("SELECT 1")
            self.connect().close()
        except psycopg2.Error:
            self.faults.append(f"the server went down in {name}")
            print(f"  {self.faults[-1]}", flush=True)
            self._witness = self._wait_for_connection()


def _compile_locale(name: str, folder: Path) -> None:
    call("localedef", "-i", name, "-f", "UTF-8", folder / f"{name}.utf8")
    (folder / name).symlink_to(f"{name}.utf8")


@contextmanager
def with_locales(plain: Postgres, locales: Sequence[str]) -> Iterator[Postgres]:
    """Run a server that has these locales in UTF-8, whatever its machine has."""
    folders = [cached(f"locale-{name}", partial(_compile_locale, name)) for name in locales]
    with ExitStack() as running:
        with patch.dict(os.environ, {"LOCPATH": os.pathsep.join(map(str, folders))} if folders else {}):
            running.enter_context(plain)
        yield plain


@contextmanager
def plain_server(locales: Sequence[str] = (), **settings: str) -> Iterator[Server]:
    """A plain PostgreSQL with OuroDB's locale."""
    plain = Postgres(programs=PROGRAMS, **PLAIN_SETTINGS | settings)
    plain.initdb_options = PLAIN_OPTIONS
    with with_locales(plain, locales):
        yield Server(plain.url())


def on_plain(
    name: str,
    selection: object,
    run: Callable[[Server], Outcomes],
    locales: Sequence[str] = (),
    **settings: str,
) -> Outcomes:
    """The outcomes on a plain PostgreSQL; a selection of tests runs there only once."""
    settings = PLAIN_SETTINGS | settings

    def fill(folder: Path) -> None:
        print(f"{name} on a plain PostgreSQL", flush=True)
        with plain_server(locales, **settings) as server:
            (folder / "outcomes.json").write_text(json.dumps(run(server)))
        assert not server.faults, server.faults

    build = (PROGRAMS / "postgres").stat().st_mtime
    folder = cached(f"plain-{name}-{digest(selection, PLAIN_OPTIONS, settings, build)}", fill)
    return json.loads((folder / "outcomes.json").read_text())


@contextmanager
def own_nodes(
    range_mb: int | None, logs: Path, *, is_tiny: bool, is_parallel: bool = False
) -> Iterator[Server]:
    """At the end the nodes' logs are copied to a folder, and searched for crashes. Tiny bounds get one node.

    Each connection goes to any of them, and all must dump the same schemas in the end.
    """
    options = [f"--range-mb={range_mb}"] if range_mb else []
    if is_parallel:
        options.append("--postgres-settings=" + " ".join(f"{name}={value}" for name, value in FORCED.items()))
    with tiny_cluster(1, options) if is_tiny else cluster(nodes=3, postgres=True, options=options) as ring:
        try:
            urls = [ring.postgres_url(node=node.number) for node in ring.nodes]
            server = Server(ring.postgres_url(), urls, is_parallel=is_parallel)
            yield server
            for (name,) in server.execute("SELECT datname FROM pg_database WHERE datallowconn"):
                server.compare_schemas(name)
            ranges = ring.nodes[0].status("/ranges", {})["ranges"]
        finally:
            for node in ring.nodes:
                shutil.copy(node.log_path, logs)
        print(f"  {len(ranges)} ranges at the end")
        if range_mb and len(ranges) < 2:
            server.faults.append("no range has split: lower --range-mb")
        for node in ring.nodes:
            server.faults += dict.fromkeys(line for line in node.log.splitlines() if CRASH.search(line))
            if not node.is_running:
                server.faults.append(f"{node} has ended")
