"""A primary and a standby under load and faults, until the primary's region is lost.

Both clusters are 80 ms away from their bucket. A reader on each node of the standby judges its snapshots all the time
(``workload``). Every stage waits for an event and not for a time, so a slow machine only makes a run longer.
"""

from __future__ import annotations

import re
import shutil
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from random import Random
from threading import Event
from typing import Any, NamedTuple

import psycopg2
from tests.backup.commands import answer, home, ouro_here
from tests.harness.nodes import crashes_in
from tests.harness.ring import eventually
from tests.postgres.catalog.servers import dump
from tests.postgres.faults.run import split_table, strike
from tests.postgres.rings import unstarted_ring
from tests.postgres.standby import pairs, workload
from tests.postgres.standby.link import Link, Share, bucket
from tests.postgres.standby.workload import TELLERS, Client, Reader, Steps, Writer

from ourodb.testing.ring import Ring, RingError, RingNode

SETVAL = re.compile(r"SELECT pg_catalog\.setval\('(.+)', (\d+), \w+\);")
SPLIT = ("accounts", "history", "bulk", "progress")
READS_WHILE_CUT = 3
STEPS_BEFORE_LOSS = 10


class Size(NamedTuple):
    """How large a run is. The heavy writers are those of migrations, large transactions and long values.

    Either cluster has so many nodes. A round has a fault for the primary and one for the standby.
    Unless the target is far, it is a directory.
    """

    nodes: int
    rounds: Sequence[tuple[str, str]]
    teller_pause_s: float
    heavy_pause_s: float
    is_far: bool = True


class Outcome(NamedTuple):
    """``lost_s`` is the time from the first acknowledged commit that is lost to the death of the primary."""

    steps: Steps
    snapshots: int
    states: int
    lost_s: float


class Soak:
    """Raises AssertionError if something is wrong. The folder gets the nodes' logs."""

    def __init__(self, programs: Path, folder: Path, size: Size, seed: int, end: ExitStack) -> None:
        self._programs, self._folder, self._size, self._end = programs, folder, size, end
        self._random, self._began_s = Random(seed), time.monotonic()
        self._threads = end.enter_context(ThreadPoolExecutor(32))
        self._running: list[Future[None]] = []
        if size.is_far:
            port = end.enter_context(bucket())
            links = [end.enter_context(closing(Link(port))) for _ in range(2)]
        else:
            links = [Share(folder / "target", folder / name) for name in ("east", "west")]
        self._primary_link, self._standby_link = links
        self._primary = self._ring("primary", size.nodes, self._primary_link)
        self._standby = self._ring("standby", size.nodes, self._standby_link)
        self._restored = self._ring("restored", 1, self._standby_link)
        url, pause_s = self._primary.postgres_url, size.heavy_pause_s
        self._writers = {
            name: Writer(name, url(node=node % size.nodes), workload.transfer, size.teller_pause_s)
            for node, name in enumerate(TELLERS)
        }
        self._writers |= {
            "migrations": Writer("migrations", url(), workload.migration, pause_s / 2),
            "bulk": Writer("bulk", url(), workload.large_transaction, pause_s),
            "documents": Writer("documents", url(), workload.long_value, pause_s),
        }
        self._readers = [
            Reader(self._standby.postgres_url(node=one.number), 0.3) for one in self._standby.nodes
        ]

    def run(self) -> Outcome:
        list(self._threads.map(Ring.start, (self._primary, self._standby)))
        self._primary.psql(workload.TABLES)
        writing = self._start(*self._writers.values())
        pairs.archive(self._primary, self._primary_link.target)
        pairs.follow(self._standby, self._standby_link.target)
        reading = self._start(*self._readers)
        self._await_replay()
        self._say("the standby follows")
        for faults in self._size.rounds:
            self._strike(*faults)
        self._cut_link()
        self._stop(writing)
        self._compare_dumps()
        starting = self._threads.submit(self._restored.start)
        killed_s = self._lose_primary()
        self._stop(reading)
        starting.result()
        return self._recover(killed_s)

    # The stages

    def _strike(self, on_primary: str, on_standby: str) -> None:
        """The faults last until a later commit has reached the standby, so none is survived by its end."""
        faults = [(self._primary, on_primary), (self._standby, on_standby)]
        for ring, _ in faults:
            with suppress(RingError):
                split_table(ring, self._random.choice(SPLIT))
        with ExitStack() as struck:
            for ring, fault in faults:
                struck.enter_context(strike(ring, fault, lowest_seat(ring), self._random))
            began_s = time.monotonic()
            self._await_replay()
            back_s = time.monotonic() - began_s
        self._say(
            f"primary: {on_primary:17}standby: {on_standby:17}a new commit arrives after {back_s:4.1f} s"
        )

    def _cut_link(self) -> None:
        self._standby_link.cut()
        self._await_reads()
        unseen = self._next_steps()
        self._await_reads(is_strict=True)
        for node in self._standby.nodes:
            node.kill()
        self._standby.start()
        self._await_reads()
        self._await_reads(is_strict=True)
        assert not any(self._shows_any(reader, unseen) for reader in self._readers), "the link isn't cut"
        self._say("without its link, the standby answers every read, also after its restart")
        self._standby_link.heal()
        self._await_replay()
        self._say("the standby has caught up")

    def _compare_dumps(self) -> None:
        pairs.caught_up(self._primary, self._standby)
        (rest, numbers), (standby_rest, standby_numbers) = map(self._dump, (self._primary, self._standby))
        assert rest == standby_rest, f"the dumps differ in {set(rest) ^ set(standby_rest)!s:.2000}"
        assert numbers.keys() == standby_numbers.keys()
        assert all(standby_numbers[name] >= number for name, number in numbers.items()), (
            "a sequence is behind"
        )
        self._say(f"both dumps have the same {len(rest):,} lines")

    def _lose_primary(self) -> float:
        """Kill all its nodes under small transactions, delete their disks, and return the time of their death."""
        tellers = [self._writers[name] for name in TELLERS]
        goals = [teller.last + STEPS_BEFORE_LOSS for teller in tellers]
        writing = self._start(*tellers)
        self._await(
            lambda: all(one.last >= goal for one, goal in zip(tellers, goals, strict=True)), "transfers"
        )
        self._await_replay()
        time.sleep(self._random.random())
        # A kill waits for the node's end, during which the others would go on. And a dead region sends nothing more.
        self._primary_link.cut()
        for node in self._primary.nodes:
            node.pause()
        killed_s = time.monotonic()
        for node in self._primary.nodes:
            node.kill()
            shutil.rmtree(node.data)
        self._stop(writing)
        return killed_s

    def _recover(self, killed_s: float) -> Outcome:
        restored = self._restored
        answer(ouro_here("restore", self._standby_link.target, *home(restored), "--replace", "--json"))
        restored.wait_for_postgres()
        steps = self._checked_survivor(restored)
        lost_s = max(killed_s - workload.first_lacking(steps, self._writers), 0)
        self._say(f"a restore is consistent, and lacks the last {lost_s:.2f} s")
        pairs.promote(self._standby, "--take-over", "--timeout=1")
        promoted = self._checked_survivor(self._standby)
        assert promoted == steps, f"the promoted cluster has {promoted}, and the restored one {steps}"
        self._say("the promoted standby has the same commits, and takes writes")

        snapshots = [each for reader in self._readers for each in reader.snapshots]
        states = {tuple(sorted(each.items())) for each in snapshots}
        for state in map(dict, states):
            workload.check_order(state, self._writers)
            assert workload.covers(steps, state), f"the standby had shown {state}, and is promoted at {steps}"
        for node in (*self._primary.nodes, *self._standby.nodes, *restored.nodes):
            assert not crashes_in(node), f"{node} has crashed; its log is in {self._folder}"
        return Outcome(steps, len(snapshots), len(states), lost_s)

    def _checked_survivor(self, ring: Ring) -> Steps:
        with closing(psycopg2.connect(ring.postgres_url())) as connection:
            steps = workload.checked_snapshot(connection)
        workload.check_order(steps, self._writers)
        for node in ring.nodes:
            is_new = "INSERT INTO history DEFAULT VALUES RETURNING id > (SELECT max(id) FROM history WHERE step > 0)"
            assert ring.psql(is_new, url=ring.postgres_url(node=node.number)) == "t", "a sequence repeats"
        return steps

    # Clusters and clients

    def _ring(self, name: str, nodes: int, link: Link | Share) -> Ring:
        def keep_logs() -> None:
            for node in ring.nodes:
                if node.log_path.exists():
                    (self._folder / f"{name}-{node.log_path.name}").write_text(node.log)

        ring = self._end.enter_context(closing(unstarted_ring(*pairs.OPTIONS, "--range-mb=4", nodes=nodes)))
        self._end.callback(keep_logs)
        link.serve(ring)
        return ring

    def _start(self, *clients: Client) -> tuple[Event, list[Future[None]]]:
        over = Event()
        self._end.callback(over.set)
        running = [self._threads.submit(client.run, over) for client in clients]
        self._running += running
        return over, running

    def _stop(self, started: tuple[Event, list[Future[None]]]) -> None:
        over, running = started
        over.set()
        for client in running:
            client.result(pairs.TIMEOUT_S)

    def _await(self, happened: Callable[[], Any], what: str) -> None:
        def has_happened() -> Any:
            for client in filter(Future.done, self._running):
                client.result()
            return happened()

        eventually(has_happened, what, pairs.TIMEOUT_S)

    def _next_steps(self) -> Steps:
        """For each teller, a step that hasn't begun to commit."""
        return {name: max(self._writers[name].began.copy()) + 1 for name in TELLERS}

    def _shows_any(self, reader: Reader, steps: Steps) -> bool:
        return any(last[name] >= step for last in reader.snapshots[-1:] for name, step in steps.items())

    def _await_replay(self) -> None:
        steps = self._next_steps()
        self._await(
            lambda: any(self._shows_any(reader, steps) for reader in self._readers),
            "a new commit reaches the standby",
        )

    def _await_reads(self, *, is_strict: bool = False) -> None:
        """Wait for further snapshots on every node of the standby. If strict, no read may fail meanwhile."""
        before = [(reader, len(reader.snapshots), len(reader.interruptions)) for reader in self._readers]
        self._await(
            lambda: all(len(reader.snapshots) >= count + READS_WHILE_CUT for reader, count, _ in before),
            "every node of the standby answers",
        )
        failures = [error for reader, _, count in before for error in reader.interruptions[count:]]
        assert not (is_strict and failures), f"reads have failed: {failures}"

    def _dump(self, ring: Ring) -> tuple[list[str], dict[str, int]]:
        """The lines without those of the sequences' values, and those values."""
        lines = dump(self._programs / "pg_dump", ring.postgres_url())
        numbers = {found[1]: int(found[2]) for found in map(SETVAL.fullmatch, lines) if found}
        return [line for line in lines if not SETVAL.fullmatch(line)], numbers

    def _say(self, text: str) -> None:
        print(f"{time.monotonic() - self._began_s:4.0f} s  {text}", flush=True)


def lowest_seat(ring: Ring) -> RingNode:
    """The node that runs the archiver, or on a standby the replayer."""

    def seat_of(node: RingNode) -> int:
        return int(
            eventually(lambda: pairs.says(ring, "SHOW ourodb.seat", node.number), f"{node} serves", 120)
        )

    return min(ring.nodes, key=seat_of)


def run(programs: Path, folder: Path, size: Size, seed: int) -> Outcome:
    with ExitStack() as end:
        return Soak(programs, folder, size, seed, end).run()
