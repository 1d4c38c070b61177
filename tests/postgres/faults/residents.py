"""The further clients of a fault run. Each keeps its connection to one server."""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from contextlib import closing, suppress
from itertools import pairwise
from threading import Event
from typing import Any

import psycopg2
from tests.postgres.faults.load import INTERRUPTIONS

TABLES = """
CREATE TABLE jobs (id bigserial PRIMARY KEY);
CREATE TABLE done (id bigint);
CREATE TABLE owners (id bigserial PRIMARY KEY, badge int UNIQUE);
CREATE TABLE pets (owner bigint REFERENCES owners ON DELETE CASCADE);
CREATE INDEX ON pets (owner);
CREATE TABLE beats (node int PRIMARY KEY, n int);
INSERT INTO beats SELECT n, 0 FROM generate_series(0, 2) n;
CREATE TABLE secrets (turn int PRIMARY KEY);
CREATE TABLE outbox (writer xid8 PRIMARY KEY DEFAULT pg_current_xact_id());
CREATE TABLE inbox (reader int, writer xid8, PRIMARY KEY (reader, writer));
CREATE EXTENSION btree_gist;
CREATE TABLE bookings (
    id bigserial PRIMARY KEY, room int, during int8range, EXCLUDE USING gist (room WITH =, during WITH &&)
);
CREATE ROLE guest;
"""
BREACHES = {
    "a job has run twice": "SELECT id FROM done GROUP BY id HAVING count(*) > 1",
    "a job that has run is still there": "SELECT id FROM done INTERSECT SELECT id FROM jobs",
    "two owners have one badge": "SELECT badge FROM owners GROUP BY badge HAVING count(*) > 1",
    "a pet lacks its owner": "SELECT owner FROM pets EXCEPT SELECT id FROM owners",
    "two bookings overlap": """
        SELECT id FROM (SELECT *, lag(during) OVER (PARTITION BY room ORDER BY during) AS earlier FROM bookings) pairs
        WHERE during && earlier
    """,
    "a booking's index doesn't find it once": """
        SELECT id FROM (TABLE bookings ORDER BY id DESC LIMIT 30) latest
        WHERE (SELECT count(*) FROM bookings WHERE room = latest.room AND during && latest.during) <> 1
    """,
    "an outbox's reader has skipped a message": """
        SELECT reader, writer FROM outbox, (SELECT reader, max(writer) AS last FROM inbox GROUP BY reader) readers
        WHERE writer < last EXCEPT TABLE inbox
    """,
    "a message's transaction doesn't count as committed": """
        SELECT writer FROM (TABLE outbox ORDER BY writer DESC LIMIT 30) latest
        WHERE pg_xact_status(writer) IS DISTINCT FROM 'committed'
    """,
}
"""Queries that must find nothing."""
WORK = """
SELECT format('%s jobs, %s owners, %s pets, %s revoked rights, %s messages, %s bookings', (SELECT count(*) FROM done),
    (SELECT count(*) FROM owners), (SELECT count(*) FROM pets), (SELECT count(*) - 1 FROM secrets),
    (SELECT count(*) FROM outbox), (SELECT count(*) FROM bookings))
"""
DELIVERED = "SELECT count(DISTINCT reader) = 3 FROM inbox WHERE writer > '{}'"
"""Whether all readers have passed an id. One that a fault has left open would stop them."""


class Resident:
    """Repeats a step on one node's server.

    Attributes:
        losses: the error at each loss of its connection.
        steps: the wall clock after each step.
    """

    def __init__(self, url: str, node: int, step: Callable[[Any, int], None], pause_s: float) -> None:
        self.node = node
        self.losses: list[str] = []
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
                self.losses.append(str(error))
            elif not isinstance(error, INTERRUPTIONS):
                raise

    def longest_pause_s(self, since: float, until: float) -> float:
        times = [since, *(at for at in self.steps.copy() if since < at < until), until]
        return max(later - earlier for earlier, later in pairwise(times))


def beat(cursor: Any, node: int) -> None:
    cursor.execute("UPDATE beats SET n = n + 1 WHERE node = %s", (node,))


def work(cursor: Any, node: int) -> None:
    """Only the advisory lock keeps the workers apart. Each takes long enough for the others to come."""
    cursor.execute("INSERT INTO jobs DEFAULT VALUES")
    cursor.execute(
        """
        DO $$ DECLARE job bigint = (SELECT min(id) FROM jobs WHERE id > 0); BEGIN
            IF pg_try_advisory_xact_lock(job) THEN
                INSERT INTO done SELECT id FROM jobs WHERE id = job;
                PERFORM pg_sleep(0.1);
                DELETE FROM jobs WHERE id = job;
            END IF;
        END $$
        """
    )


def work_unlocked_rows(cursor: Any, node: int) -> None:
    """The same through SKIP LOCKED, on the jobs with negative numbers."""
    cursor.execute("INSERT INTO jobs VALUES (-nextval('jobs_id_seq'))")
    cursor.execute(
        """
        DO $$ DECLARE job bigint = (SELECT id FROM jobs WHERE id < 0 ORDER BY id DESC LIMIT 1 FOR UPDATE SKIP LOCKED);
        BEGIN
            INSERT INTO done SELECT job WHERE job IS NOT NULL;
            PERFORM pg_sleep(0.1);
            DELETE FROM jobs WHERE id = job;
        END $$
        """
    )


def adopt(cursor: Any, node: int) -> None:
    """Only the constraints keep apart those who take the same badge, or give a pet to an owner who leaves."""
    badge = int(time.time())
    for statement in (
        f"INSERT INTO owners (badge) VALUES ({badge})",
        f"INSERT INTO pets SELECT id FROM owners WHERE badge >= {badge - 1}",
        f"DELETE FROM owners WHERE badge = {badge - 1} AND badge % 2 = 0",
    ):
        with suppress(psycopg2.errors.UniqueViolation, psycopg2.errors.ForeignKeyViolation):
            cursor.execute(f"{statement}; SELECT pg_sleep(0.05)")


def book(cursor: Any, node: int) -> None:
    """Only the constraint keeps apart those who book the same time, for very different lengths, or prolong theirs."""
    middle, reach = int(time.time()) * 1000 + random.choice([0, 0, 20]), random.choice([1, 9, 400])
    during = f"int8range({middle - reach}, {middle + reach})"
    for statement in (
        f"INSERT INTO bookings (room, during) VALUES (1, {during})",
        f"UPDATE bookings SET during = during + {during} WHERE room = 1 AND during @> {middle}",
    ):
        with suppress(psycopg2.errors.ExclusionViolation):
            cursor.execute(f"{statement}; SELECT pg_sleep(0.2)")


def send(cursor: Any, node: int) -> None:
    """Write to the outbox. Transactions overtake each other, and some roll back."""
    with suppress(psycopg2.errors.DivisionByZero):
        cursor.execute("INSERT INTO outbox DEFAULT VALUES; SELECT pg_sleep(random() / 2), 1 / random(0, 7)")


def receive(cursor: Any, node: int) -> None:
    """Read the outbox up to the oldest open transaction, and never look back."""
    cursor.execute(
        f"""
        INSERT INTO inbox SELECT {node}, writer FROM outbox
        WHERE writer > (SELECT coalesce(max(writer), '0') FROM inbox WHERE reader = {node})
        AND writer < pg_snapshot_xmin(pg_current_snapshot()) ON CONFLICT DO NOTHING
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
    except psycopg2.errors.InsufficientPrivilege, psycopg2.errors.UndefinedTable:
        return
    assert cursor.fetchall() == [], "a row has shown after the REVOKE"
