"""The schema of one run: creates it, fills it, and drops exactly what the run has put there."""

from __future__ import annotations

import math
import re
import secrets
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future, wait
from typing import Final

from ourodb.base import limits
from ourodb.base.threads import in_thread
from ourodb.cli.bench.options import BenchError
from ourodb.cli.bench.postgres.address import Parameters
from ourodb.cli.bench.postgres.connection import Connection, ServerError
from ourodb.cli.bench.postgres.mix import SCHEMA_PREFIX, Rows

_SETTINGS: Final = """
    SELECT current_setting('server_version'), current_database(), current_setting('default_transaction_isolation')
"""
_SETTING_NAMES: Final = ("version", "database", "isolation")
_FOLLOWERS: Final = """
    SELECT 'publication ' || pubname FROM pg_catalog.pg_publication WHERE puballtables UNION ALL
    SELECT 'replication slot ' || slot_name FROM pg_catalog.pg_replication_slots WHERE database = current_database()
"""
_SCHEMAS: Final = (
    "SELECT nspname FROM pg_catalog.pg_namespace WHERE nspname ~ '^ouro_bench_[0-9a-f]{12}$' ORDER BY 1"
)


class Schema:
    """Methods raise ``BenchError``, and Ctrl-C interrupts them."""

    def __init__(self, parameters: Parameters, setup: Iterable[str], timeout_s: float) -> None:
        self.name = f"ouro_bench_{secrets.token_hex(6)}"
        self._setup = list(setup)
        self._tables: list[str] = re.findall(rf"CREATE TABLE ({SCHEMA_PREFIX}\w+)", ";".join(self._setup))
        self._timeout_s = timeout_s
        self._connection = Connection(parameters, self.name)
        self._running: Future[Rows] | None = None
        self._may_exist = False

    def server_settings(self) -> dict[str, str]:
        return dict(zip(_SETTING_NAMES, self.read(_SETTINGS)[0], strict=True))

    def of_all_runs(self) -> list[str]:
        """Return the names of the database's schemas that ``ouro bench`` has made."""
        return [name for (name,) in self.read(_SCHEMAS)]

    def create(self) -> None:
        # A subscriber stops for good at the first row of a table that it doesn't have.
        if followers := self.read(_FOLLOWERS):
            raise BenchError(
                f"the {followers[0][0]} could send the benchmark's rows to its subscribers."
                " Create an empty database, and name that in --url"
            )
        self._may_exist = True
        try:
            self._ask(f"CREATE SCHEMA {self.name}")
        except ServerError as error:
            raise BenchError(
                f"can't create a schema: {error}. Use a server that accepts writes, and a user with the CREATE"
                " privilege on the database"
            ) from None

    def fill(self, show: Callable[[int, int], None]) -> None:
        """Create, fill and analyse the tables. ``show`` gets the number of finished statements, and of all."""
        statements = [*self._setup, *(f"VACUUM ANALYZE {table}" for table in self._tables)]
        for done, statement in enumerate(statements, start=1):
            try:
                self._ask(statement)
            except ServerError as error:
                raise BenchError(f"can't fill the tables: {error}") from None
            show(done, len(statements))

    def read(self, query: str) -> Rows:
        return self._ask(query, is_repeatable=True)

    def drop(self) -> None:
        """Cancel an interrupted statement, and drop the schema if it was created. Gives up after the timeout."""
        if not self._may_exist:
            return
        until_s = time.monotonic() + self._timeout_s
        while self._running is not None and not self._running.done():
            if time.monotonic() > until_s:
                raise BenchError("the last statement is still running")
            self._connection.cancel()
            wait([self._running], limits.BENCH_PAUSE_SECONDS_MAX)
        if (self.name,) in self._ask(_SCHEMAS, is_repeatable=True, until_s=until_s):
            drop = f"DROP TABLE IF EXISTS {', '.join(self._tables)}; DROP SCHEMA IF EXISTS {self.name}"
            self._ask(drop, is_repeatable=True, until_s=until_s)

    def close(self) -> None:
        if self._running is None or self._running.done():
            self._connection.close()
        else:
            self._connection.cancel()

    def _ask(self, statement: str, *, is_repeatable: bool = False, until_s: float = math.inf) -> Rows:
        """Run a statement again after a conflict, and a repeatable one after any transient error."""
        retry_until_s = min(time.monotonic() + self._timeout_s, until_s)
        while True:
            # libpq lets no signal through while it waits.
            self._running = running = in_thread(lambda: self._connection.ask(statement))
            # A signal may reach another thread, so this one wakes up regularly.
            while not wait([running], limits.BENCH_PAUSE_SECONDS_MAX).done:
                if time.monotonic() > until_s:
                    raise BenchError(f"the server hasn't answered for {self._timeout_s:g} s")
            try:
                return running.result()
            except ServerError as error:
                self._connection.close()
                may_retry = error.is_conflict or (is_repeatable and error.is_transient)
                if not may_retry or time.monotonic() > retry_until_s:
                    raise
            time.sleep(limits.BENCH_PAUSE_SECONDS_MAX)
