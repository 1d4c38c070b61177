"""The further clients of a fault run in which all nodes serve. Each keeps its connection to one server."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing
from itertools import pairwise
from threading import Event
from typing import Any

import psycopg2
from tests.postgres.faults.load import INTERRUPTIONS

TABLES = """
CREATE TABLE jobs (id bigserial PRIMARY KEY);
CREATE TABLE done (id bigint PRIMARY KEY);
CREATE TABLE beats (node int PRIMARY KEY, n int);
INSERT INTO beats SELECT n, 0 FROM generate_series(0, 2) n;
CREATE TABLE secrets (turn int PRIMARY KEY);
CREATE ROLE guest;
"""


class Resident:
    """Repeats a step on one node's server.

    Attributes:
        losses: the wall clock at each loss of its connection, with the error.
        steps: the wall clock after each step.
    """

    def __init__(self, url: str, node: int, step: Callable[[Any, int], None], pause_s: float) -> None:
        self.node = node
        self.losses: list[tuple[float, str]] = []
        self.steps: list[float] = []
        self._url = url
        self._step = step
        self._pause_s = pause_s

    def run(self, over: Event) -> None:
        while not over.wait(self._pause_s):
            try:
                connection = psycopg2.connect(self._url)
            except INTERRUPTIONS:
                continue
            with closing(connection):
                connection.autocommit = True
                while not connection.closed and not over.wait(self._pause_s):
                    self._try_step(connection)

    def _try_step(self, connection: Any) -> None:
        try:
            self._step(connection.cursor(), self.node)
            self.steps.append(time.time())
        except psycopg2.Error as error:
            if connection.closed:
                self.losses.append((time.time(), str(error)))
            elif not isinstance(error, INTERRUPTIONS):
                raise

    def longest_pause_s(self, since: float, until: float) -> float:
        times = [since, *(at for at in self.steps.copy() if since < at < until), until]
        return max(later - earlier for earlier, later in pairwise(times))


def beat(cursor: Any, node: int) -> None:
    cursor.execute("UPDATE beats SET n = n + 1 WHERE node = %s", (node,))


def work(cursor: Any, node: int) -> None:
    """A job that runs twice breaks the key of ``done``. Only the advisory lock keeps the workers apart."""
    cursor.execute("INSERT INTO jobs DEFAULT VALUES")
    cursor.execute(
        """
        DO $$ DECLARE job bigint = (SELECT min(id) FROM jobs); BEGIN
            IF pg_try_advisory_xact_lock(job) THEN
                INSERT INTO done SELECT id FROM jobs WHERE id = job;
                DELETE FROM jobs WHERE id = job;
            END IF;
        END $$
        """
    )


def keep_secret(cursor: Any, node: int) -> None:
    """Each turn's table gets its row only with the end of the guest's right to read it."""
    cursor.execute("SELECT coalesce(max(turn), 0) FROM secrets")
    (turn,) = cursor.fetchone()
    if turn:
        cursor.execute(f"REVOKE ALL ON secret_{turn} FROM guest; INSERT INTO secret_{turn} VALUES (1)")
    cursor.execute(
        f"INSERT INTO secrets VALUES ({turn + 1}); CREATE TABLE secret_{turn + 1} (n int);"
        f" GRANT SELECT ON secret_{turn + 1} TO guest; DROP TABLE IF EXISTS secret_{max(turn - 3, 0)}"
    )


def pry(cursor: Any, node: int) -> None:
    cursor.execute("SELECT max(turn) FROM secrets")
    (turn,) = cursor.fetchone()
    try:
        cursor.execute(f"SET LOCAL ROLE guest; TABLE secret_{turn or 0}")
    except (psycopg2.errors.InsufficientPrivilege, psycopg2.errors.UndefinedTable):
        return
    assert cursor.fetchall() == [], "a row has shown after the REVOKE"
