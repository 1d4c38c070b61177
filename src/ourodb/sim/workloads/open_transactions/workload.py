"""Clients run the applications' transactions, each on any gateway that is open.

Faults may abort any transaction. But on the healed cluster each kind must succeed, every key must be free, and no
intent, record, or row of a dropped or abandoned space may stay.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from ourodb.base.ports import MICROS
from ourodb.replication.kv.messages.protocol import SPACE_BYTES, UPDATE
from ourodb.replication.ranges.replica.flushed_intents import names_in
from ourodb.sim.chance import Chance
from ourodb.sim.checkers.servers import ServerLog, check_catalog_log
from ourodb.sim.checkers.transcripts import Transcript, check_transcripts
from ourodb.sim.history import Operation, Outcome
from ourodb.sim.tasks import Task, gather
from ourodb.sim.workloads.open_transactions.applications import (
    APPLICATIONS,
    CATALOG,
    Queue,
    Sequences,
    Transaction,
)
from ourodb.sim.workloads.open_transactions.archiver import Archiver
from ourodb.sim.workloads.open_transactions.backend import LOADED, Backend, Failed, key_of
from ourodb.sim.workloads.open_transactions.cache import Cache
from ourodb.sim.workloads.open_transactions.operator import ACTS, Operator
from ourodb.sim.workloads.open_transactions.peer_server import PeerServer
from ourodb.sim.workloads.open_transactions.servers import Connection, Servers
from ourodb.sim.workloads.stage import TRIES_MAX, NeverDone, Script, Stage
from ourodb.sim.world import World

ACTS_MAX: Final = 12
BURST: Final = 3
"""A client runs so many transactions in a row, so that clients meet although a run has few."""
BRISK_OPERATIONS: Final = 300
"""After so many the clients slow down, since a run may wait for minutes until a node has left."""
PAST_HISTORY_US: Final = 2 * 3_600 * MICROS
LEAPS_PAST_HISTORY: Final = 6
SWEEP_SECONDS: Final = 10
TIDY_SECONDS_MAX: Final = 60


@dataclass(frozen=True, slots=True)
class Setting:
    """What a seed draws beside its plan.

    Attributes:
        splits, skews: how many the operator makes before the clients begin.
        acts: what it does afterwards.
        late_one_in: see ``Servers``.
        leaves_one_in: so rarely a client closes its connection while its commit is in flight; 0: never.
        stalls_one_in: so rarely a transaction makes long pauses.
        pause_ms_max, gap_ms_max: between a client's bursts, and between the operator's acts.
        cache_parts_max: the room of each server's cache; 0: none.
        nests_one_in: so rarely a transaction runs inside a statement that has had its seat confirmed.
        neighbours_one_in: so rarely the misses of a transaction bring their neighbours.
        entries_one_in, counts: so rarely a commit also changes the catalog, and the clients use sequences.
        extras_one_in: see ``Servers``.
        flushes_one_in: see ``Backend``. It holds for half of the transactions.
        has_queue: the clients also take jobs from a queue.
        keeps_locks: the run has no faults and only planned acts, so no transaction may lose a lock. No seed draws it.
        segment_ms, outages_one_in: an archiver takes the change log with such pauses (see ``Archiver``); 0: none.
    """

    applications: tuple[str, ...]
    splits: int = 0
    skews: int = 0
    acts: tuple[str, ...] = ()
    late_one_in: int = 0
    leaves_one_in: int = 0
    stalls_one_in: int = 0
    races_clocks: bool = False
    pause_ms_max: int = 100
    gap_ms_max: int = 200
    cache_parts_max: int = 0
    nests_one_in: int = 0
    neighbours_one_in: int = 0
    entries_one_in: int = 0
    counts: bool = False
    extras_one_in: int = 0
    flushes_one_in: int = 0
    keeps_locks: bool = False
    has_queue: bool = False
    segment_ms: int = 0
    outages_one_in: int = 0


def draw_setting(chance: Chance) -> Setting:
    return Setting(
        applications=tuple(chance.sample(list(APPLICATIONS), chance.between(1, 2))),
        splits=chance.choice((0, 2, 3, 5)),
        skews=chance.choice((0, 3)),
        acts=tuple(act for act in ACTS if chance.one_in(2)),
        late_one_in=chance.choice((0, 10, 30, 100)),
        leaves_one_in=chance.choice((0, 0, 50)),
        stalls_one_in=chance.choice((0, 50)),
        races_clocks=chance.one_in(2),
        gap_ms_max=chance.choice((200, 800)),
        cache_parts_max=chance.choice((0, 8, 16, 32)),
        nests_one_in=chance.choice((0, 3)),
        neighbours_one_in=chance.choice((0, 3)),
        flushes_one_in=chance.child("flushes").choice((0, 0, 1, 2)),
        has_queue=chance.child("queue").one_in(4),
        entries_one_in=chance.choice((0, 3, 10)),
        counts=chance.one_in(2),
        extras_one_in=chance.choice((0, 0, 1, 2)),
    )


def draw_setting_for_log(chance: Chance) -> Setting:
    """Short segments have more ends at which a commit can be missed."""
    own = chance.child("change log")
    return replace(
        draw_setting(chance), segment_ms=own.choice((50, 500, 500)), outages_one_in=own.choice((0, 20))
    )


def draw_quiet_setting(chance: Chance) -> Setting:
    """One application and no acts, for a workload that has an operator of its own."""
    # The application ``spaces`` sets the clocks hours ahead at its end.
    application = chance.choice([name for name in APPLICATIONS if name != "spaces"])
    return Setting((application,), splits=chance.choice((2, 3)))


def with_archiver(stage: Stage, world: World) -> OpenWorkload:
    """The workload ``change-log``."""
    return OpenWorkload(stage, world, draw_setting_for_log(world.chance.child("setting")))


class OpenWorkload:
    """Open transactions."""

    name = "open"

    def __init__(self, stage: Stage, world: World, setting: Setting | None = None) -> None:
        self._stage = stage
        self._world = world
        self._setting = setting or draw_setting(world.chance.child("setting"))
        self._applications = [APPLICATIONS[name]() for name in self._setting.applications]
        self._sequences = Sequences()
        if self._setting.counts:
            self._applications.append(self._sequences)
        if self._setting.has_queue:
            self._applications.append(Queue())
        self._borders = [key for each in self._applications for key in each.borders]
        self._servers = Servers(world, self._setting.extras_one_in)
        self._operator = Operator(world, self._servers, self._borders)
        self._archiver: Archiver | None = None
        if self._setting.segment_ms:
            self._sequences.transactions.append(self._sequences.store_numbers)
            self._archiver = Archiver(
                world,
                self._servers,
                self._sequences.stored_under,
                self._setting.segment_ms,
                self._setting.outages_one_in,
            )
        self._caches: dict[int, Cache] = {}
        self._peer_servers: dict[int, PeerServer] = {}
        self._server_log = ServerLog()
        self._is_finished = self._is_past_history = False
        self._transcripts: list[Transcript] = []
        self._problems: list[str] = []

    @property
    def transcripts(self) -> list[Transcript]:
        return self._transcripts

    def set_up(self) -> Script[None]:
        setting = self._setting
        self._world.tell("world", str(setting))
        self._servers.watch()
        self._world.spawn(self._start_servers())
        yield from self._insist(self.lock_all)
        if setting.counts:
            yield from self._insist(self._sequences.create_sequences)
        if self._archiver is not None:
            while not all(machine.program.member.view.backups.schedule for machine in self._world.ready):
                yield from self._operator.act("back_up_continuously", 200)
            self._archiver.start()
        for act in ("split",) * setting.splits + ("usurp", "lead") + ("skew",) * setting.skews:
            yield from self._operator.act(act, 100 + 3 * self._world.round_trip_ms)
        yield self._world.sleep(1)
        self._servers.late_one_in = setting.late_one_in
        self._world.spawn(self._operate())
        if setting.races_clocks:
            self._world.spawn(self._operator.race_clocks())

    def _start_servers(self) -> Script[None]:
        """A server runs whether or not it has clients."""
        while not self._is_finished:
            for process in self._servers.seated:
                gateway = self._servers.gateways[process]
                if gateway.seat not in self._peer_servers:
                    self._start_server(self._servers.connect(process))
            yield self._world.sleep(0.1)
        for server in self._peer_servers.values():
            server.idles = False

    def _start_server(self, launcher: Connection) -> None:
        seat = launcher.seat
        chance = self._world.chance.child(f"server {seat}")
        self._peer_servers[seat] = PeerServer(launcher, self._cache_of(seat), self._server_log, chance)
        self._world.spawn(self._peer_servers[seat].run())

    def _operate(self) -> Script[None]:
        random = self._stage.random.child("acts")
        for _ in range(ACTS_MAX):
            if self._setting.acts and not self._stage.is_over:
                yield from self._operator.act(
                    random.choice(self._setting.acts), random.below(self._setting.gap_ms_max)
                )

    def run_client(self, number: int) -> Script[None]:
        """Each seat gets clients of its own, so those that wait at a deposed one hold up no others."""
        tasks: dict[int, Task[None]] = {}
        while not self._stage.is_over:
            for process in self._servers.seated:
                gateway = self._servers.gateways[process]
                if gateway.seat not in tasks:
                    tasks[gateway.seat] = Task(self._work(number, self._servers.connect(process)))
            yield self._world.sleep(0.02)
        yield gather(list(tasks.values()))

    def _work(self, number: int, connection: Connection) -> Script[None]:
        """The first client only takes moments, and the second only reads, so these go on while the others wait."""
        stage, random = self._stage, self._stage.random
        connection = self._servers.pick_gateway(connection)
        while not stage.is_over and self._servers.serves(connection.seat):
            transactions = random.choice(self._applications).transactions
            if number < 2:
                transactions = transactions[-1:] if number else [self.take_moment]
            for _ in range(BURST if number > 1 else 1):
                yield from self._run(number, connection, random.choice(transactions))
                if connection.is_closed:
                    break
            if connection.is_closed or random.one_in(4):
                connection.close()
                connection = self._servers.pick_gateway(connection.another())
            slowness = (1 + len(stage.history) // BRISK_OPERATIONS) ** 3
            yield stage.sleep(random.between(1, self._setting.pause_ms_max) * slowness / 1000)

    def _run(self, number: int, connection: Connection, transaction: Transaction) -> Script[str]:
        """Return the error, if any."""
        stage = self._stage
        if connection.seat not in self._peer_servers:
            self._start_server(connection.another())
        cache = self._cache_of(connection.seat)
        backend = Backend(connection, self._peer_servers, cache, len(self._transcripts) + 1, stage.random)
        backend.leaves = not stage.is_over and stage.random.one_in(self._setting.leaves_one_in)
        backend.stalls = not stage.is_over and stage.random.one_in(self._setting.stalls_one_in)
        backend.reads_neighbours = stage.random.one_in(self._setting.neighbours_one_in)
        if backend.transcript.number // 2 % 2:
            backend.flushes_one_in = self._setting.flushes_one_in
        backend.adds_entry = stage.random.one_in(self._setting.entries_one_in)
        transcript = backend.transcript
        transcript.is_past_history = self._is_past_history
        self._transcripts.append(transcript)
        operation = stage.history.invoke(number, transaction.__name__, transcript.number)
        try:
            yield from backend.log_in()
            if stage.random.one_in(self._setting.nests_one_in):
                yield from backend.nest()
            yield from transaction(backend, operation)
            transcript.outcome, error = Outcome.DONE, ""
        except Failed as failure:
            error = str(failure)
            if self._setting.keeps_locks and "lost a lock" in error:
                self._problems.append(f"transaction {transcript.number} has lost a lock in a planned change")
        if not transcript.has_sent_commit:
            backend.roll_back()
        stage.history.complete(operation, transcript.outcome, operation.result, error)
        return error

    def _cache_of(self, seat: int) -> Cache:
        if seat not in self._caches:
            self._caches[seat] = Cache(
                self._setting.cache_parts_max, self._world.chance.child(f"cache {seat}")
            )
        return self._caches[seat]

    def _insist(self, transaction: Transaction) -> Script[None]:
        error = "no node has a seat"
        for _ in range(TRIES_MAX):
            for process in self._servers.seated[-1:]:
                connection = self._servers.pick_gateway(self._servers.connect(process))
                error = yield from self._run(0, connection, transaction)
                connection.close()
            if not error:
                return
            yield self._world.sleep(0.5)
        raise NeverDone(f"{transaction.__name__}: {error}")

    def finish(self) -> Script[None]:
        self._servers.late_one_in = 0
        yield from self._insist(self.lock_all)
        for application in self._applications:
            for transaction in dict.fromkeys(application.transactions):
                yield from self._insist(transaction)
        if "spaces" in self._setting.applications:
            yield from self._pass_history()
            yield from self._insist(self.find_garbage)
            for application in self._applications:
                yield from self._insist(application.transactions[-1])
        yield from self._sweep_records()
        yield from self._world.poll(lambda: not self._leftovers(), TIDY_SECONDS_MAX, 0.25)
        self._problems += self._leftovers()
        if self._archiver is not None:
            yield from self._archiver.catch_up()
            self._archiver.stop()
        self._is_finished = True

    def _pass_history(self) -> Script[None]:
        """Set the clocks hours ahead. Mostly an archiver keeps up, and otherwise its log must end or stay right."""
        leaps = 1 if self._archiver is None or self._stage.random.one_in(4) else LEAPS_PAST_HISTORY
        for _ in range(leaps):
            if self._archiver is not None:
                yield from self._archiver.catch_up()
            for machine in self._world.machines:
                machine.jump(PAST_HISTORY_US // leaps)
        self._is_past_history = True

    def _sweep_records(self) -> Script[None]:
        """Only a later seat deletes those of one that has ended, and a node that is gone takes none."""
        yield from self._world.poll(lambda: not self._leftovers(), SWEEP_SECONDS, 0.25)
        if self._leftovers():
            for process in self._servers.seated[-1:]:
                process.soon(process.machine.program.member.seat.resign)
            yield self._world.sleep(SWEEP_SECONDS)
            yield from self._insist(self.lock_all)

    def take_moment(self, backend: Backend, operation: Operation) -> Script[None]:
        yield from backend.take_moment()

    def lock_all(self, backend: Backend, operation: Operation) -> Script[None]:
        keys = {key for one in self._transcripts for key in one.writes}.union(self._borders)
        yield from backend.lock(UPDATE, *sorted(key for key in keys if key < key_of(LOADED)))
        backend.write(key_of(CATALOG, 1))
        yield from backend.commit()

    def find_garbage(self, backend: Backend, operation: Operation) -> Script[None]:
        (live,) = yield from backend.get(key_of(CATALOG, 0))
        rows = yield from backend.scan_store([(key_of(LOADED), key_of(1 << 31))])
        if any(live is None or key[:SPACE_BYTES] != key_of(*live) for key in rows):
            raise Failed("a space isn't cleared")

    def _leftovers(self) -> list[str]:
        return [
            f"range {number} keeps {len(replica.intents.by_position)} intents"
            f" and {len(replica.intents.records)} records"
            for machine in self._world.ready
            for number, replica in machine.program.member.range_store.replicas.items()
            if replica.leads and (replica.intents.by_position or replica.intents.records)
        ] + [
            f"{machine.name} keeps flushed intents"
            for machine in self._world.ready
            if self._setting.flushes_one_in and names_in(machine.program.member.ports.store, b"", None)
        ]

    def problems(self) -> list[str]:
        found = [problem for each in self._applications for problem in each.problems(self._stage.history)[:3]]
        found += check_catalog_log(self._server_log, self._transcripts)
        transcripts = self._transcripts
        if self._archiver is not None:
            found += self._archiver.problems()
            transcripts = transcripts + self._archiver.transcripts
        return found + check_transcripts(transcripts) + self._problems
