"""Statements on connections of psycopg2, also ones that wait for a lock."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any

import psycopg2

from ourodb.testing.process import until

TIMEOUT_S = 120


@contextmanager
def connected(url: str, *, autocommit: bool = False) -> Iterator[Any]:
    """A connection that commits and closes after the block."""
    with closing(psycopg2.connect(url)) as connection:
        connection.autocommit = autocommit
        yield connection
        connection.commit()


def run(connection: Any, statement: str) -> Any:
    """The rows, or else how many rows the statement has changed."""
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else cursor.rowcount


def outcome(connection: Any, statement: str) -> Any:
    """Like ``run``, but an error gives its SQLSTATE."""
    try:
        return run(connection, statement)
    except psycopg2.Error as error:
        if connection.closed:
            raise
        return error.pgcode


def blocked(waiter: Any, statement: str, holder: Any) -> Future[Any]:
    """Start a statement, and return its future outcome once PostgreSQL says that it waits for the holder."""
    future = begun(waiter, statement)
    wait_until_blocked(waiter, future, holder)
    return future


def wait_until_blocked(waiter: Any, future: Future[Any], holder: Any) -> None:
    question = f"SELECT 1 WHERE pg_backend_pid() = ANY(pg_blocking_pids({waiter.get_backend_pid()}))"
    until(lambda: future.done() or run(holder, question), lambda: "the statement doesn't wait", TIMEOUT_S)
    assert not future.done(), future.result()


def requests_of(connection: Any, statement: str) -> int:
    """A statement's requests to the store, less the one that each 100 ms may add."""
    [([report],)] = run(connection, f"EXPLAIN (ANALYZE, FORMAT JSON) {statement}")
    return report["Store Requests"] - int(report["Execution Time"] / 100)


def planned_rows(connection: Any, source: str) -> int:
    """The planner's estimate for what follows a FROM."""
    [([report],)] = run(connection, f"EXPLAIN (FORMAT JSON) SELECT FROM {source}")
    return report["Plan"]["Plan Rows"]


def system_pid(connection: Any) -> int:
    """The backend's id in the operating system. Clients see the server's number above it."""
    return connection.get_backend_pid() % 2**22


def begun(connection: Any, statement: str) -> Future[Any]:
    pool = ThreadPoolExecutor(1)
    future = pool.submit(outcome, connection, statement)
    pool.shutdown(wait=False)
    return future
