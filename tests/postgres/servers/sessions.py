"""Rings of three servers, and sessions on chosen servers."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import psycopg2
from tests.postgres.rings import postgres_ring, unstarted_ring
from tests.postgres.tables.sessions import TIMEOUT_S, begun, blocked, outcome, run

from ourodb.testing.process import until
from ourodb.testing.ring import Ring

CONNECTED = "SELECT FROM pg_stat_activity WHERE backend_type = 'OuroDB applier' AND datid IS NOT NULL"
FUNCTION = "CREATE OR REPLACE FUNCTION f() RETURNS int RETURN {}"
"""No lock keeps two servers from replacing it at once."""
WAITED_S = 0.4
WAITS = """
    SELECT 1 FROM pg_stat_activity WHERE pid = {} AND wait_event_type IN ('Lock', 'Extension')
    AND state = 'active' AND query_start < clock_timestamp() - interval '{} s'
"""


def serving_ring(*options: str, nodes: int = 3) -> AbstractContextManager[Ring]:
    return postgres_ring(*options, nodes=nodes)


@contextmanager
def ring_with_extra_gateways(*options: str) -> Iterator[Ring]:
    """Three nodes serve. The fourth lies on the first one's machine, and the fifth on the second one's."""
    with closing(unstarted_ring(*options, nodes=5)) as ring:
        for first, extra in zip(ring.nodes[:2], ring.nodes[3:], strict=True):
            extra.plan = replace(extra.plan, host_id=first.plan.host_id)
            extra.extra_options = ["--postgres=0"]
        ring.start()
        until(lambda: all(extra_connections(ring, node) is not None for node in (3, 4)), seconds=30)
        yield ring


def extra_connections(ring: Ring, node: int) -> int | None:
    """None: the node has no extra gateway."""
    return ring.nodes[node].status()["postgres"].get("connections")


def waiting(connection: Any, statement: str) -> Future[Any]:
    """Start a statement, and return its future outcome once it has waited for a while."""
    future, question = begun(connection, statement), WAITS.format(connection.get_backend_pid(), WAITED_S)
    # The question goes to all servers, and has no answer before the statement is that old.
    wait([future], WAITED_S)
    with closing(psycopg2.connect(connection.dsn)) as observer:
        observer.autocommit = True
        until(lambda: future.done() or run(observer, question), lambda: "it doesn't wait", TIMEOUT_S)
    assert not future.done(), future.result()
    return future


def ended(*futures: Future[Any]) -> list[Any]:
    return [future.result(TIMEOUT_S) for future in futures]


@contextmanager
def late_entry(builder: Any, first: Any, writer: Any, last: Any) -> Iterator[Future[Any]]:
    """Build an index on ``t (n)`` concurrently, with four sessions of one server, and yield the build's future.

    Inside the block, the index's space exists, and the row (3, 3) has committed without an entry. The build adds that
    entry after the block.
    """
    lock = "BEGIN; LOCK t IN ROW EXCLUSIVE MODE"
    run(first, lock)
    build = blocked(builder, "CREATE INDEX CONCURRENTLY late ON t (n)", first)
    run(writer, "BEGIN; INSERT INTO t VALUES (3, 3)")
    run(last, lock)
    run(first, "COMMIT")
    until(lambda: run(first, "SELECT FROM pg_index WHERE indexrelid = 'late'::regclass AND indisready"))
    run(writer, "COMMIT")
    try:
        yield build
    finally:
        run(last, "COMMIT")


def idle_applier(session) -> int | None:
    """One that has a database ends soon, and its successor shows only in the list of processes."""
    if not run(session, f"SET ourodb.local_views = on; {CONNECTED}"):
        postmaster = Path(f"/proc/{session.get_backend_pid() % 2**22}/stat").read_text().split()[3]
        for pid in Path(f"/proc/{postmaster}/task/{postmaster}/children").read_text().split():
            with suppress(OSError):
                if b"OuroDB applier" in Path(f"/proc/{pid}/cmdline").read_bytes():
                    return int(pid)
    return None


@contextmanager
def stopped_applier(session: Any) -> Iterator[None]:
    """Keep the session's server from adopting the DDL of others."""
    until(lambda: idle_applier(session))
    # The first may have been about to exit.
    time.sleep(0.1)
    applier = until(lambda: idle_applier(session))
    os.kill(applier, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(applier, signal.SIGCONT)


class Servers:
    """One database on several servers. ``a``, ``b`` and ``c`` are sessions on the first three."""

    def __init__(self, urls: list[str], connect: Callable[[str], Any]) -> None:
        self.urls = urls
        self._connect = connect
        self.all = [connect(url) for url in urls]
        self.a, self.b, self.c = self.all[:3]

    def on(self, number: int) -> Any:
        """A further session."""
        return self._connect(self.urls[number])

    def everywhere(self, statement: str) -> Any:
        """The outcome, which has to be the same on all."""
        first, *others = [outcome(session, statement) for session in self.all]
        assert others == [first] * len(others)
        return first


def schema_of(programs: Any, url: str) -> str:
    command = [programs / "pg_dump", "--schema-only", "--restrict-key=k", url]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def retried(session, statement):
    """A range may have lost its leader."""
    return until(
        lambda: (got := outcome(session, statement)) != "40001" and [got], lambda: statement, TIMEOUT_S
    )[0]
