"""One run, from a seed to a verdict.

The machines start, the workload creates its tables, and clients work while the nemesis injects faults. Then everything
heals, the cluster gets time to recover, the workload makes its final reads, and the checkers judge the history. A run
also fails if a program raises or logs an exception, if the healed cluster doesn't answer, or if a client gets an error
that no fault explains and that its workload doesn't accept as a result.

A run fails, too, if the cluster answered too little to prove anything. At least ``success_percent_min`` of the
operations that were expected to succeed (``reach``), away from disturbances, must succeed. Each kind of operation that
was tried often, or expected to succeed, must have some successes, during the faults and after them. A plan may also
require a minimum number of operations.
"""

from __future__ import annotations

import traceback
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from ourodb.base import limits
from ourodb.cql.schema.model import EVENTUAL
from ourodb.cql.wire.codes import Consistency
from ourodb.sim.chance import Chance
from ourodb.sim.checkers.availability import undisturbed, unserved
from ourodb.sim.checkers.linearizability import TooTangled
from ourodb.sim.checkers.monotonic import STALE_NS_MAX
from ourodb.sim.client import CqlClient, SharedClient
from ourodb.sim.faults.nemesis import GAP_MS_MAX, Nemesis, Strike
from ourodb.sim.history import NEVER, History, Operation, Outcome
from ourodb.sim.knobs import OPERATIONS_MAX, Settings, applied, format_limits, outgrow
from ourodb.sim.logs import captured
from ourodb.sim.machine import HEAL_AFTER_S, Build, InvariantBroken, Machine
from ourodb.sim.pins import Pins
from ourodb.sim.reach import Reach
from ourodb.sim.tasks import Promise, S
from ourodb.sim.trace import WORLD, Kind
from ourodb.sim.workloads import WORKLOADS
from ourodb.sim.workloads.backup import BackupWorkload
from ourodb.sim.workloads.feed import FeedWorkload
from ourodb.sim.workloads.machines.workload import MachinesWorkload
from ourodb.sim.workloads.open_transactions.workload import OpenWorkload, with_archiver
from ourodb.sim.workloads.sides import SINGLE
from ourodb.sim.workloads.stage import NeverDone, Reply, Script, Stage, Workload
from ourodb.sim.world import FACTOR, World

START_SECONDS_MAX = 120
SET_UP_SECONDS_MAX = 120
FINISH_SECONDS_MAX = 300
"""Timeouts in virtual time: for the machines' start, for creating the tables, for the final reads."""
FAR_MS = 100
FAR_TIMEOUT_FACTOR = 3
"""From this round trip on, a node may answer a contended transaction after a client's usual timeout."""

GRACE_NS = 2 * S
"""A cluster may be unavailable for this long after a fault begins or ends."""

FLIGHT_NS = S // 2
"""A fault may also hit an operation that was invoked this long before it."""

QUIET_LEISURE = 4
"""Multiplies ``SimStage.leisure`` after healing. Bugs of that phase show at any pace, and nodes get time to recover."""

EXPECTED_MIN = 100
"""The fewest expected operations for which a success rate counts. ``operations_min`` requires as many."""

TRIES_MIN = 50
"""A kind of operation with fewer attempts, in a phase or in total, may fail every time."""

QUORUM, LOCAL_QUORUM = Consistency.QUORUM.name, Consistency.LOCAL_QUORUM.name

NO_PROOF = "nothing is proved"
"""Prefix of a problem that is no violation: the run did too little to find one."""

STRUCK = "while faults struck"
"""The only phase in which possibly no operation is expected to succeed."""

IN_SIMULATOR: dict[str, Callable[[Stage, World], Workload]] = {
    "backup": BackupWorkload,
    "change-log": with_archiver,
    "feed": FeedWorkload,
    "machines": MachinesWorkload,
    "open": OpenWorkload,
}
"""The workloads that reach into the nodes, and so run only in the simulator."""

Inspect = Callable[[World, Stage], Script[list[str]]]
"""Examines the healed cluster from inside and returns its problems."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The parameters of a run.

    Attributes:
        seed: the source of all randomness.
        workload: a name in ``WORKLOADS`` or ``IN_SIMULATOR``.
        nodes, data_centers, racks (in each), clients: how many.
        threads: of each client. They share its connection, and each counts as a client for the workload.
        consistency: the keyspace's, "eventual" or "global".
        level: "QUORUM"; or, for workloads that support them (``sides``), "ONE", "ANY", or "LOCAL_QUORUM", which pins
            each client to one data centre.
        seconds: virtual time with faults.
        quiet_seconds: virtual time after healing.
        faults: kinds from ``faults.FAULTS``.
        strikes: numbers of the strikes that are enabled; None: all.
        gap_ms_max: the longest time between two strikes.
        sync_period_ms: the stores sync this often; None: only on request.
        heal_after_s: how long a node is down before the others remove it.
        range_entries_max: log entries that a node keeps of a range for unresponsive replicas.
        archive_bytes_max: what it keeps on disk beyond these. With none, a short absence ends in a fetch of all rows.
        success_percent_min: the required success rate of the operations that are expected to succeed.
        operations_min: a run with fewer operations fails.
        story: whether to record the story.
        factor: the replication factor, if there are that many nodes; at LOCAL_QUORUM, that of each data centre.
        small_limits: the limits that differ from production's (``knobs``).
        outage_days: the length of an outage after the run, which ``outage.inspection`` adds; 0: none.
        pins: how often a keyspace with leaders gets preferred data centres and spans (``pins``), first at its creation.
        round_trip_ms, link_kbit: distance and rate of the links between data centres, or between all nodes if there
            is only one. Both 0: the usual distances (``network``). A rate of 0 is unlimited.
        leisure: multiplies the clients' pauses. Operations are most of a run's cost, and most faults last for seconds.
    """

    seed: int
    workload: str = "register"
    nodes: int = 3
    data_centers: int = 1
    racks: int = 1
    clients: int = 8
    level: str = QUORUM
    consistency: str = EVENTUAL
    seconds: float = 60
    quiet_seconds: float = 15
    faults: tuple[str, ...] = ()
    strikes: tuple[int, ...] | None = None
    gap_ms_max: int = GAP_MS_MAX
    sync_period_ms: int | None = None
    heal_after_s: int = HEAL_AFTER_S
    range_entries_max: int = limits.RANGE_LOG_ENTRIES_MAX
    archive_bytes_max: int = 0
    success_percent_min: int = 95
    operations_min: int = 0
    story: bool = False
    threads: int = 1
    factor: int = FACTOR
    small_limits: Settings = ()
    outage_days: int = 0
    pins: int = 0
    round_trip_ms: int = 0
    link_kbit: int = 0
    leisure: int = 1


@dataclass(slots=True)
class Verdict:
    """The result of a run.

    Attributes:
        problems: empty if the run passed.
        operations, done, errors: counts of operations by outcome, of successes by kind, of errors by name.
        struck, strikes: counts of faults by kind, and the faults themselves.
        calm: (succeeded, total) of the operations that were expected to succeed.
        trace: the hash of all events.
        events: how many events the loop ran.
        virtual_seconds: the length of the run.
        story: its lines, if it was recorded.
    """

    plan: Plan
    problems: list[str] = field(default_factory=list)
    operations: dict[str, int] = field(default_factory=dict)
    done: dict[str, int] = field(default_factory=dict)
    errors: dict[str, int] = field(default_factory=dict)
    struck: dict[str, int] = field(default_factory=dict)
    strikes: list[Strike] = field(default_factory=list)
    calm: tuple[int, int] = (0, 0)
    trace: str = ""
    events: int = 0
    virtual_seconds: float = 0
    story: list[str] = field(default_factory=list)

    @property
    def is_ok(self) -> bool:
        return not self.problems

    @property
    def success_percent(self) -> float:
        """The success rate of the operations that were expected to succeed; 100 if there were none."""
        succeeded, expected = self.calm
        return 100 * succeeded / expected if expected else 100.0

    def line(self) -> str:
        """Return one line with the verdict and the seed that replays it."""
        counts = " ".join(f"{name}={count}" for name, count in sorted(self.operations.items()))
        return (
            f"verdict: {'ok' if self.is_ok else 'VIOLATION'} seed={self.plan.seed} workload={self.plan.workload}"
            f" nodes={self.plan.nodes} operations={sum(self.operations.values())} {counts}"
            f" expected={self.calm[1]} succeeded={self.success_percent:.2f}% events={self.events}"
            f" trace={self.trace}"
        )


@dataclass(frozen=True, slots=True)
class WatchedClient:
    """Implements ``workloads.stage.Client``, and passes each reply to a callback before the workload sees it.

    Attributes:
        client: the wrapped client.
        home: returns the machines that it may use now, as a driver learns of nodes that join and leave.
        on_reply: called with each statement and its reply.
    """

    client: CqlClient
    home: Callable[[], Sequence[Machine]]
    on_reply: Callable[[str, Reply], None]

    @property
    def coordinator(self) -> Machine | None:
        """See ``CqlClient``."""
        return self.client.coordinator

    def execute(self, statement: str, values: Sequence[bytes | None] = (), **options: Any) -> Promise[Reply]:
        self.client.machines = self.home()
        promise = self.client.execute(statement, values, **options)
        promise.then(lambda reply: self.on_reply(statement, reply))
        return promise


class SimStage:
    """Implements ``workloads.stage.Stage`` on a world.

    An error that no fault explains is a problem. A workload whose clients conflict on purpose can accept such an error
    as a result, by completing the operation as DONE as soon as it gets the reply.

    Attributes:
        reaches: one for each set of nodes that clients are pinned to.
        leisure: multiplies the clients' pauses between operations.
        timeout_factor: multiplies the clients' timeouts.
    """

    def __init__(
        self, world: World, level: str = QUORUM, consistency: str = EVENTUAL, threads: int = 1
    ) -> None:
        """See ``Plan`` for ``level``, ``consistency`` and ``threads``."""
        self.consistency = consistency
        self.level = Consistency[level]
        self.random: Chance = world.chance.child("workload")
        self.history = History(lambda: world.loop.now_ns)
        self.history.on_complete = self._tell
        self.replication_factor = min(world.factor, len(world.machines))
        self.is_over = False
        self.leisure = 1
        self.timeout_factor = 1
        self._homes: list[Callable[[], Sequence[Machine]]] = [lambda: world.machines]
        self.data_centers: Mapping[str, int] = {}
        if level == LOCAL_QUORUM:
            names = sorted({machine.data_center for machine in world.machines})
            self._homes = [partial(_machines_in, world, name) for name in names]
            self.data_centers = {
                name: min(world.factor, len(home())) for name, home in zip(names, self._homes, strict=True)
            }
        self.reaches = [Reach(world, min(world.factor, len(home())), home) for home in self._homes]
        self._world = world
        self._threads = threads
        self._clients: dict[tuple[int, int], CqlClient] = {}
        self._unexplained: Counter[str] = Counter()
        self._newest: tuple[int, str] | None = None
        """(client, problem) of the latest reply; None if it had no problem, or that is already handled."""

    @property
    def problems(self) -> list[str]:
        """The errors that no fault explains, with their statements."""
        self._keep_newest()
        return [f"{problem} ({count} times)" for problem, count in self._unexplained.items()]

    def client(self, number: int) -> WatchedClient:
        home = self._homes[number % len(self._homes)]
        client = self._clients.get(self._client_of(number))
        if client is None:
            kind = CqlClient if self._threads == 1 else SharedClient
            client = self._clients[self._client_of(number)] = kind(self._world, home())
            client.timeout_factor = self.timeout_factor
        return WatchedClient(client, home, lambda statement, reply: self._look(number, statement, reply))

    def sleep(self, seconds: float) -> Promise[None]:
        return self._world.sleep(seconds * self.leisure)

    def _client_of(self, number: int) -> tuple[int, int]:
        """Return the home of a thread's client, and which of that home's clients it is."""
        at_home, home = divmod(number, len(self._homes))
        return home, at_home // self._threads

    def _look(self, number: int, statement: str, reply: Reply) -> None:
        self._keep_newest()
        if not reply.is_explained:
            name = type(reply.error).__name__
            self._newest = number, f"an error that no fault explains: {statement}: {name}: {reply.error}"

    def _keep_newest(self) -> None:
        if self._newest is not None:
            self._unexplained[self._newest[1]] += 1
            self._newest = None

    def _tell(self, operation: Operation) -> None:
        if operation.outcome is Outcome.DONE and self._newest and self._newest[0] == operation.process:
            self._newest = None
        client = self._clients.get(self._client_of(operation.process))
        if client is not None:
            reach = self.reaches[operation.process % len(self.reaches)]
            if client.coordinator is not None:
                operation.coordinator = index = client.coordinator.index
                since_ns = operation.invoked_ns - STALE_NS_MAX
                operation.is_in_touch = reach.was_in_core(index, since_ns, self._world.loop.now_ns)
            needs_all = client.consistency == Consistency.ALL
            reach.on_complete(operation, client.place, client.coordinator, needs_all=needs_all)
        if operation.outcome is not Outcome.DONE:
            self._world.tell("client", f"{operation} {operation.error}")


def run(plan: Plan, build: Build, inspect: Inspect | None = None) -> Verdict:
    """Run a plan and return its verdict.

    Args:
        build: builds the machines' programs.
        inspect: called at the end.
    """
    with applied(plan.small_limits):
        return _run(plan, build, inspect)


def _run(plan: Plan, build: Build, inspect: Inspect | None) -> Verdict:
    world = World(plan.seed, story=plan.story)
    world.factor = min(plan.factor, plan.nodes)
    world.round_trip_ms, world.link_kbit = plan.round_trip_ms, plan.link_kbit
    world.is_scattered = plan.data_centers == 1
    world.add_machines(
        plan.nodes,
        build,
        data_centers=plan.data_centers,
        racks=plan.racks,
        sync_period_ms=plan.sync_period_ms,
    )
    for machine in world.machines:
        machine.heal_after_s = plan.heal_after_s
        machine.range_entries_max = plan.range_entries_max
        machine.archive_bytes_max = plan.archive_bytes_max
    world.hands_over = plan.level in SINGLE
    verdict = Verdict(plan)
    stage = SimStage(world, plan.level, plan.consistency, plan.threads)
    if plan.round_trip_ms >= FAR_MS and plan.workload == "transaction":
        stage.timeout_factor = FAR_TIMEOUT_FACTOR
    name = plan.workload
    workload = IN_SIMULATOR[name](stage, world) if name in IN_SIMULATOR else WORKLOADS[name](stage)
    nemesis = Nemesis(world, plan.faults, only=plan.strikes, gap_ms_max=plan.gap_ms_max)
    with captured(world) as bugs:
        try:
            _play(world, plan, stage, workload, nemesis, verdict.problems)
            verdict.problems += workload.problems()
            if inspect is not None:
                verdict.problems += world.carry_out(inspect(world, stage), FINISH_SECONDS_MAX)
        except (TimeoutError, NeverDone) as error:
            verdict.problems.append(f"the cluster doesn't get anywhere: {error}")
        except InvariantBroken as error:
            verdict.problems.append(f"an invariant is broken: {error}")
        except TooTangled as error:
            verdict.problems.append(f"the history can't be judged: {error}")
        except Exception:
            verdict.problems.append(f"something raised:\n{traceback.format_exc()}")
    verdict.problems += stage.problems
    verdict.problems += bugs
    history = stage.history
    verdict.done = history.done_by_kind()
    verdict.operations = dict(history.counts())
    verdict.errors = dict(history.errors())
    verdict.struck = nemesis.struck
    verdict.strikes = nemesis.strikes
    changes_ns = sorted(
        [*nemesis.disturbances_ns, *(at for reach in stage.reaches for at in reach.changes_ns)]
    )
    expected = [operation for reach in stage.reaches for operation in reach.expected]
    hopeful = list(undisturbed(expected, changes_ns, GRACE_NS, FLIGHT_NS))
    verdict.calm = sum(operation.outcome is Outcome.DONE for operation in hopeful), len(hopeful)
    bridged = [operation for reach in stage.reaches for operation in reach.bridged]
    verdict.problems += unserved(
        undisturbed(bridged, changes_ns, GRACE_NS, FLIGHT_NS), plan.success_percent_min
    )
    verdict.problems += _too_poor(verdict, history, hopeful, nemesis.disturbances_ns)
    for operation in history:
        # The hash also covers the clients' results.
        world.trace.note(operation.completed_ns, WORLD, Kind.OPERATION, str(operation).encode())
    verdict.trace = world.trace.digest()
    verdict.events = world.loop.events
    verdict.virtual_seconds = world.loop.now_ns / S
    verdict.story = list(world.trace.lines or ())
    return verdict


def _machines_in(world: World, data_center: str) -> list[Machine]:
    return [machine for machine in world.machines if machine.data_center == data_center]


def _too_poor(
    verdict: Verdict, history: History, hopeful: Sequence[Operation], disturbances_ns: Sequence[int]
) -> list[str]:
    """Return the reasons, if any, why a run proves nothing.

    Args:
        hopeful: the operations that were expected to succeed, away from disturbances. The fault phase may have none,
            unless the plan sets ``operations_min``.
    """
    plan = verdict.plan
    tries = Counter(operation.kind for operation in history)
    hopes = Counter(operation.kind for operation in hopeful)
    problems = [
        f"{NO_PROOF}: no operation of the kind '{kind}' succeeded"
        for kind, count in verdict.done.items()
        if not count and (hopes[kind] or tries[kind] >= TRIES_MIN or plan.operations_min)
    ]
    operations = len(history)
    if not operations and not verdict.problems:
        problems.append(f"{NO_PROOF}: there were no operations")
    if operations < plan.operations_min:
        problems.append(f"{NO_PROOF}: {operations} operations are fewer than {plan.operations_min}")
    succeeded, expected = verdict.calm
    if expected < EXPECTED_MIN:
        if plan.operations_min:
            problems.append(f"{NO_PROOF}: only {expected} operations could be expected to succeed")
    elif succeeded * 100 < expected * plan.success_percent_min:
        problems.append(
            f"{NO_PROOF}: {succeeded} of {expected} operations that could be expected to succeed did,"
            f" {verdict.success_percent:.2f} %"
        )
    first_ns, last_ns = (disturbances_ns[0], disturbances_ns[-1]) if disturbances_ns else (NEVER, NEVER)
    phases = {
        "before the first fault": (0, first_ns),
        STRUCK: (first_ns, last_ns),
        "after the last fault": (last_ns + GRACE_NS, NEVER),
    }
    for phase, (start_ns, end_ns) in phases.items():
        of_phase = [operation for operation in history if start_ns <= operation.invoked_ns < end_ns]
        tries = Counter(operation.kind for operation in of_phase)
        done = Counter(operation.kind for operation in of_phase if operation.outcome is Outcome.DONE)
        hopes = Counter(operation.kind for operation in hopeful if start_ns <= operation.invoked_ns < end_ns)
        problems += [
            f"{NO_PROOF}: none of {count} operations of the kind '{kind}' succeeded {phase}"
            for kind, count in tries.items()
            if count >= TRIES_MIN
            and not done[kind]
            and verdict.done[kind]
            and (hopes[kind] or plan.operations_min or phase != STRUCK)
        ]
    return problems


def _outgrowing(world: World, plan: Plan, history: History) -> Script[None]:
    while len(history) < OPERATIONS_MAX:
        yield world.sleep(1)
    world.tell("world", "the tables have outgrown small chunks, pages and batches")
    outgrow(plan.small_limits)


def _play(
    world: World, plan: Plan, stage: SimStage, workload: Workload, nemesis: Nemesis, problems: list[str]
) -> None:
    pins = Pins(world, stage) if plan.pins and plan.consistency != EVENTUAL else None
    world.start(world.machines, START_SECONDS_MAX)
    world.tell("world", "all nodes are ready")
    if pins is not None:
        world.carry_out(pins.set_up(), SET_UP_SECONDS_MAX)
    world.carry_out(workload.set_up(), SET_UP_SECONDS_MAX)
    world.tell("world", "the tables are made")
    world.tell(
        "world", f"replication factor {world.factor}; small limits: {format_limits(plan.small_limits)}"
    )
    for reach in stage.reaches:
        reach.watch()
    if plan.small_limits:
        world.spawn(_outgrowing(world, plan, stage.history))
    until_ns = world.loop.now_ns + round(plan.seconds * S)
    stage.leisure = plan.leisure
    clients = [world.spawn(workload.run_client(number)) for number in range(plan.clients * plan.threads)]
    if pins is not None:
        clients.append(world.spawn(pins.alter(plan.pins - 1, plan.seconds)))
    faults = world.spawn(nemesis.run(until_ns))
    if isinstance(workload, MachinesWorkload):
        world.carry_out(workload.operate(nemesis), FINISH_SECONDS_MAX)
    world.loop.run_until(max(until_ns, world.loop.now_ns))
    world.run_until(lambda: faults.is_kept, FINISH_SECONDS_MAX)
    world.tell("world", "all is healed")
    stage.leisure *= QUIET_LEISURE
    world.run_for(plan.quiet_seconds)
    stage.leisure = 1
    stage.is_over = True
    if not world.run_until(lambda: all(client.is_kept for client in clients), FINISH_SECONDS_MAX):
        raise TimeoutError("clients don't come to an end")
    if pins is not None:
        problems += world.carry_out(pins.check(), FINISH_SECONDS_MAX)
    witness = world.machines[0].witness
    if witness is not None:
        problems += world.carry_out(witness.on_healed(), FINISH_SECONDS_MAX)
    world.carry_out(workload.finish(), FINISH_SECONDS_MAX)
