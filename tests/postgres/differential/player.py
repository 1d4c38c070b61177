"""Plays a script on one server, in a schema of its own.

A step begins only when each earlier one has ended, or waits for a lock of a session that can't go on by itself. So a
script has one schedule, however slow the machine is. The player lets the server end a deadlock first. A session that
still waits skips its steps.
"""

from __future__ import annotations

import io
import re
import time
import uuid
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from graphlib import CycleError, TopologicalSorter
from typing import Any

import psycopg2
from tests.postgres.differential.scripts import SCHEMA, Step, parse
from tests.postgres.tables.sessions import TIMEOUT_S, run

LOOK_S_MIN, LOOK_S_MAX = 0.03, 0.25
SHOWN_CHARACTERS_MAX = 600


@dataclass(frozen=True)
class Outcome:
    """What a step's last statement gave. Errors are equal if their SQLSTATEs are."""

    tag: str = ""
    rows: tuple[tuple[Any, ...], ...] = ()
    """Sorted, unless the statement is a FETCH, or has an ORDER BY outside parentheses."""
    error: str = ""
    has_waited: bool = False
    message: str = field(default="", compare=False)

    def __str__(self) -> str:
        said = f"ERROR {self.error}: {self.message}" if self.error else f"{self.tag} {list(self.rows) or ''}"
        return ("waits, then " * self.has_waited + said.strip())[:SHOWN_CHARACTERS_MAX]


SKIPPED = Outcome("skipped, since its session waits")
UNFINISHED = Outcome("the script ends", has_waited=True)
LOST = "lost"
"""Stands for the SQLSTATE of a lost connection."""


def _has_order(text: str) -> bool:
    while (outer := re.sub(r"\([^()]*\)", "", text)) != text:
        text = outer
    return "ORDER BY" in text or "FETCH" in text


def _execute(connection: Any, text: str, data: str) -> Outcome:
    head, _, lines = text.partition("\n")
    try:
        with connection.cursor() as cursor:
            if "FROM STDIN" in head:
                cursor.copy_expert(head, io.StringIO(f"{lines}\n" if lines else data))
                return Outcome(f"COPY {cursor.rowcount}")
            cursor.execute(text)
            rows = cursor.fetchall() if cursor.description else []
            if not _has_order(text):
                rows.sort(key=repr)
            return Outcome(cursor.statusmessage, tuple(rows))
    except psycopg2.Error as error:
        said = filter(None, [error.diag.message_primary or str(error), error.diag.message_detail])
        return Outcome(error=error.pgcode or LOST, message=" ".join(". ".join(said).split()))


class Player:
    """Has a connection for each session, and ``watcher``, which asks who waits."""

    def __init__(self, url: str) -> None:
        self._url = url
        self.schema = f"script_{uuid.uuid4().hex}"
        self.watcher = self._connect()
        self._sessions: dict[str, Any] = {}
        self._pids: dict[str, int] = {}
        self._running: dict[str, Future[Outcome]] = {}

    def _connect(self) -> Any:
        given = psycopg2.extensions.parse_dsn(self._url).get("options", "")
        connection = psycopg2.connect(self._url, options=f"{given} -c search_path={self.schema},public")
        connection.autocommit = True
        return connection

    def play(self, steps: Sequence[Step], data: str = "") -> list[Outcome]:
        """Return each step's outcome, and close the sessions. ``data`` is for each COPY that has no lines.

        Raises:
            TimeoutError: a statement neither ends nor waits for a session.
        """
        names = sorted({step.session for step in steps})
        with ThreadPoolExecutor(len(names) + 1) as threads:
            try:
                for name in names:
                    self._sessions[name] = self._connect()
                    self._pids[name] = self._sessions[name].get_backend_pid()
                begun = [self._take(step, data, threads) for step in steps]
                return [
                    (replace(future.result(), has_waited=waits) if future.done() else UNFINISHED)
                    if future
                    else SKIPPED
                    for future, waits in begun
                ]
            finally:
                self._close_sessions()

    def _take(
        self, step: Step, data: str, threads: ThreadPoolExecutor
    ) -> tuple[Future[Outcome] | None, bool]:
        if step.session in self._running:
            return None, False
        text = step.text.replace(SCHEMA, self.schema)
        future = threads.submit(_execute, self._sessions[step.session], text, data)
        self._running[step.session] = future
        deadline, pause_s = time.monotonic() + TIMEOUT_S, LOOK_S_MIN
        while not self._is_at_rest(pause_s):
            if time.monotonic() > deadline:
                raise TimeoutError(f"no answer within {TIMEOUT_S} s after: {step}")
            pause_s = min(1.5 * pause_s, LOOK_S_MAX)
        return future, step.session in self._running

    def _is_at_rest(self, pause_s: float) -> bool:
        wait(self._running.values(), pause_s)
        self._running = {name: future for name, future in self._running.items() if not future.done()}
        if not self._running:
            return True
        if len(self._running) == len(self._sessions):
            return False
        holders = self._holders()
        try:
            TopologicalSorter(holders).prepare()
        except CycleError:
            return False
        # The server answers for one session after the other, and one may have freed another in between.
        return all(holders.values()) and (len(holders) == 1 or holders == self._holders())

    def _holders(self) -> dict[int, set[int]]:
        """For each running session, the script's sessions for which it waits."""
        pids = [self._pids[name] for name in self._running]
        found = run(self.watcher, f"SELECT pid, pg_blocking_pids(pid) FROM unnest(ARRAY{pids}) pid")
        return {pid: set(holders) & set(self._pids.values()) for pid, holders in found}

    def _close_sessions(self) -> None:
        for name in self._running:
            with suppress(psycopg2.Error):
                run(self.watcher, f"SELECT pg_terminate_backend({self._pids[name]})")
        wait(self._running.values())
        for connection in self._sessions.values():
            connection.close()


@contextmanager
def player_at(url: str) -> Iterator[Player]:
    player = Player(url)
    with closing(player.watcher):
        run(player.watcher, f"CREATE SCHEMA {player.schema}")
        yield player
        run(player.watcher, f"DROP SCHEMA {player.schema} CASCADE")
        for (role,) in run(
            player.watcher, f"SELECT rolname FROM pg_roles WHERE rolname ^@ '{player.schema}'"
        ):
            run(player.watcher, f"DROP OWNED BY {role}; DROP ROLE {role}")


def play(url: str, script: str, data: str = "") -> list[Outcome]:
    with player_at(url) as player:
        return player.play(parse(script), data)
