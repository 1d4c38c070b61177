"""pgbench and migrations on three real nodes whose ranges split, through kills and pauses.

A fault lasts until clients that connected after it began have committed, so no fault is survived by its end. Only a
backend goes on after a fixed time: as in any PostgreSQL, it keeps its locks while it is paused.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from threading import Event
from typing import NamedTuple

from tests.harness.fork_client import pidfd_open, pidfd_send_signal
from tests.harness.nodes import crashes_in
from tests.harness.ring import eventually
from tests.postgres.faults import residents
from tests.postgres.faults.audit import BREACHES, audit
from tests.postgres.faults.load import TABLES, Migrator, Pgbench
from tests.postgres.faults.residents import Resident

from ourodb.base.limits import GOSSIP_ROUND_MS
from ourodb.testing import cluster
from ourodb.testing.ring import Ring, RingError, RingNode

FAULTS = (
    *(f"{how}-{what}" for what in ("seat", "other", "postmaster", "backend") for how in ("kill", "pause")),
    "pause-machine",
    "stop-seat",
    "cut-seat",
)
"""``seat`` is a random node, ``other`` one of the rest, and ``machine`` the seat with all processes of its server."""
OPTIONS = (f"--gossip-ms={GOSSIP_ROUND_MS}", "--durability=group", "--range-mb=1")
SPLIT = ("accounts", "tellers", "branches", "history", "history_delta_idx")
TIMEOUT_S = 180
BACKEND_PAUSE_S = 6


class Outcome(NamedTuple):
    """``back_s`` has the seconds from each fault until a new client had committed.

    ``paused_s`` has for each fault the longest pause in the writes of the other machines, and
    ``work`` tells what the residents have done. Both migrators have tried ``migrations_met`` of the migrations.
    """

    back_s: list[float]
    paused_s: list[float]
    commits: int
    aborts: int
    migrations: int
    migrations_met: int
    ranges: int
    work: str


def run(programs: Path, folder: Path, faults: Sequence[str], *, rate: int, seed: int) -> Outcome:
    """Raises AssertionError if something is wrong. The folder gets the logs of clients and nodes."""
    over, random, back_s, paused_s = Event(), Random(seed), [], []
    with (
        ThreadPoolExecutor(32) as threads,
        cluster(postgres=True, options=OPTIONS) as ring,
        ExitStack() as end,
    ):
        end.callback(_keep_logs, ring, folder)
        end.callback(over.set)
        url = ring.postgres_url()
        ring.psql(TABLES)
        split_tables(ring)
        pgbench, migrators = Pgbench(programs, url, folder, rate, seed), [Migrator(url), Migrator(url)]
        staying = _residents(ring)
        breaches = BREACHES | residents.BREACHES
        is_audited = partial(audit, url, pgbench, *migrators, breaches=breaches)
        clients = [threads.submit(client.run, over) for client in (pgbench, *migrators, *staying)]
        _next_commit(pgbench)
        for fault in faults:
            with suppress(RingError):
                split_table(ring, random.choice(SPLIT))
            time.sleep(random.uniform(0, 2))
            ring.wait_for_postgres()
            seat = random.choice(ring.nodes)
            with strike(ring, fault, seat, random) as (struck, began):
                back_s.append(_next_commit(pgbench) - began)
            _await_steps(staying, clients)
            spared = [one for one in staying if one.node != struck.number]
            pauses_s = [one.longest_pause_s(began, time.time()) for one in spared[:2]]
            paused_s += [max(pauses_s)]
            others_s = f"; the others paused for {paused_s[-1]:3.1f} s"
            print(
                f"{len(back_s):3} {fault:17} clients are back after {back_s[-1]:4.1f} s{others_s}", flush=True
            )
            losses = [error for one in spared for error in one.losses]
            assert not losses, f"{fault} of {struck} has closed another machine's connections: {losses}"
            for one in staying:
                one.losses.clear()
            eventually(is_audited, "an audit ends", TIMEOUT_S)
            if any(client.done() for client in clients):
                break
        _await_delivery(ring, clients)
        over.set()
        for client in clients:
            client.result(TIMEOUT_S)
        eventually(is_audited, "an audit ends", TIMEOUT_S)
        work = ring.psql(residents.WORK)
        for node in ring.nodes:
            assert not crashes_in(node), f"{node} has crashed; its log is in {folder}"
        ranges = len(ring.nodes[0].status("/ranges")["ranges"])
    migrations, met = max(one.acknowledged for one in migrators), sum(one.met for one in migrators)
    commits, aborts = len(pgbench.acknowledged), len(pgbench.aborted)
    return Outcome(back_s, paused_s, commits, aborts, migrations, met, ranges, work)


def _await_steps(staying: Sequence[Resident], clients: Sequence[Future[None]]) -> None:
    """Each resident works again, so it has noticed the loss of its connection. A client that has ended has failed."""
    counts = {one: len(one.steps) + 1 for one in staying}
    eventually(
        lambda: (
            all(len(one.steps) > count for one, count in counts.items()) or any(map(Future.done, clients))
        ),
        "the clients of all servers work",
        TIMEOUT_S,
    )


def _await_delivery(ring: Ring, clients: Sequence[Future[None]]) -> None:
    question = residents.DELIVERED.format(ring.psql("SELECT pg_current_xact_id()"))
    eventually(
        lambda: ring.psql(question) == "t" or any(map(Future.done, clients)),
        "the outbox's readers get a new message",
        TIMEOUT_S,
    )


def _residents(ring: Ring) -> list[Resident]:
    """The first three only write."""
    ring.psql(residents.TABLES)
    steps = [
        (residents.beat, 0.1, 3),
        (residents.work, 0.5, 3),
        (residents.work_unlocked_rows, 0.5, 3),
        (residents.adopt, 0.5, 3),
        (residents.book, 0.5, 3),
        (residents.send, 0.2, 3),
        (residents.receive, 0.5, 3),
        (residents.pry, 0.05, 3),
        (residents.keep_secret, 2, 1),
    ]
    return [
        Resident(ring.postgres_url(node=node), node, step, pause_s)
        for step, pause_s, count in steps
        for node in range(count)
    ]


def _keep_logs(ring: Ring, folder: Path) -> None:
    for node in ring.nodes:
        (folder / node.log_path.name).write_text(node.log)


def _next_commit(pgbench: Pgbench) -> float:
    runs = pgbench.runs
    return eventually(lambda: pgbench.first_commit_after(runs), "a new client commits", TIMEOUT_S)


def split_table(ring: Ring, table: str) -> None:
    """Split before a table, or else in the middle of its first range. Raises RingError if that has one row."""
    numbers = ring.psql(
        f"SELECT oid, pg_relation_filenode('{table}') FROM pg_database WHERE datname = 'postgres'"
    )
    space = "".join(f"{int(number):08x}" for number in numbers.split("|"))
    starts = [((one["from"] or "")[2:], one["id"]) for one in ring.nodes[0].status("/ranges")["ranges"]]
    start, number = [each for each in starts if each[0] <= space][-1]
    ring.nodes[0].status("/split", {"range": number, "at": None if start == space else space})


def split_tables(ring: Ring) -> None:
    """Have every transfer span several ranges; the tables are too small to split by their size."""
    eventually(
        lambda: all(
            len(one["copies"]) == 3 and not one["moves_to"]
            for one in ring.nodes[0].status("/ranges")["ranges"]
        ),
        "all nodes have all ranges",
        TIMEOUT_S,
    )
    for table in ("accounts", "history"):
        split_table(ring, table)


@contextmanager
def strike(ring: Ring, fault: str, seat: RingNode, random: Random) -> Iterator[tuple[RingNode, float]]:
    """Yield the node and the wall clock at which the fault began; afterwards make the ring whole."""
    how, what = fault.split("-")
    others = [node for node in ring.nodes if node is not seat]
    node = random.choice(others) if what == "other" else seat
    with ExitStack() as undo:
        number = signal.SIGKILL if how == "kill" else signal.SIGSTOP
        if what in ("postmaster", "backend", "machine"):
            eventually(
                lambda: sum(_signal(pid, number, undo) for pid in _processes(ring, seat, what)),
                f"a {what} runs",
            )
        began = time.time()
        if how == "cut":
            ring.split([seat.number], [other.number for other in others])
        elif what in ("seat", "other", "machine"):
            {"kill": node.kill, "pause": node.pause, "stop": node.stop}[how]()
        elif fault == "pause-backend":
            time.sleep(BACKEND_PAUSE_S)
            undo.close()
        yield node, began
    ring.make_whole()


def _processes(ring: Ring, seat: RingNode, what: str) -> list[int]:
    postmaster = [] if what == "backend" else [seat.postgres_pid]
    which = {
        "postmaster": "LIMIT 0",
        "backend": "WHERE application_name IN ('pgbench', 'soak') ORDER BY xact_start LIMIT 1",
        "machine": "WHERE pid <> pg_backend_pid()",
    }
    pids = ring.psql(
        "SET ourodb.local_views = on",
        f"SELECT pid FROM pg_stat_activity {which[what]}",
        url=ring.postgres_url(node=seat.number),
    )
    return [*postmaster, *map(int, pids.split())]


def _signal(pid: int, number: int, undo: ExitStack) -> bool:
    """Signal a process if it is still there. Its descriptor keeps the later SIGCONT from meeting another one."""

    def send(number: int) -> bool:
        with suppress(ProcessLookupError):
            pidfd_send_signal(descriptor, number)
            return True
        return False

    try:
        descriptor = pidfd_open(pid)
    except ProcessLookupError:
        return False
    undo.callback(os.close, descriptor)
    undo.callback(send, signal.SIGCONT)
    return send(number)
