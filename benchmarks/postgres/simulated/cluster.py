"""Simulated machines in three zones, 1 ms apart, with a load's ranges placed as the balancer would leave them.

The balancer itself would take half a minute of full load, which is hours here. So the keys are cut at the quantiles of
their use, and one ``LoadPlan`` then evens out the requests of a short trial.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import permutations
from random import Random
from typing import Final

from benchmarks.postgres.simulated.loads import Commit, Load, Lock, NextValue
from benchmarks.postgres.simulated.server import Backend, Server
from ourodb.base import limits
from ourodb.base.ports import Link, NodeId
from ourodb.cluster.gossip.features import NEWEST
from ourodb.cluster.metadata.commands import LeadRange, PlaceRanges, SplitRange
from ourodb.cluster.metadata.ranges import ORACLE_KEYS_END
from ourodb.cluster.metadata.shards import border_of, key_at
from ourodb.cluster.topology.placement import NOBODY
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.replication.kv.gateway.gateway import SeatGateway
from ourodb.replication.kv.messages.protocol import KEY_SHARE
from ourodb.replication.ranges.placement.load_plan import PARTS, LoadPlan, RangeLoad
from ourodb.replication.ranges.replica.census import NO_RANGE
from ourodb.sim.machine import Process
from ourodb.sim.network import Latency
from ourodb.sim.ouro import build_unwatched
from ourodb.sim.tasks import Script
from ourodb.sim.workloads.open_transactions.servers import Connection
from ourodb.sim.world import World

ZONES: Final = 3
BETWEEN_ZONES: Final = Latency(450, 100)
IN_ZONE: Final = Latency(50, 100)
ON_MACHINE: Final = Latency(15, 10)
SAMPLED_TRANSACTIONS: Final = 200
"""For each process, from which the borders are chosen."""
TRIAL_S: Final = 0.04
PATIENCE_S: Final = 120
COMMANDS_AT_ONCE: Final = 128


def borders_of(load: Load, processes: int) -> list[bytes]:
    """Cut the keys that are locked and written into parts of equal use, ``PARTS`` for each process."""
    dice, uses = Random(0), Counter[bytes]()
    for _ in range(SAMPLED_TRANSACTIONS * processes):
        for action in load.transaction(dice):
            if isinstance(action, Lock | NextValue):
                uses[load.border_before(action[0])] += 1
            elif isinstance(action, Commit):
                uses.update({load.border_before(key) for key in action.sizes})
    borders, size, most = [], 0, uses.total() / (PARTS * processes)
    for key in sorted(uses):
        if size + uses[key] / 2 > most:
            borders.append(border_of(key))
            size = 0
        size += uses[key]
    return [ORACLE_KEYS_END, *borders]


class Cluster:
    """Process n is on machine n // cores, and a machine's first process has its server. Each process has ``clients``.

    Attributes:
        transactions: how many have ended.
        works_us, oracle: what each process has worked, and which has the oracle; both from ``limit_processors`` on.
    """

    def __init__(
        self, world: World, machines: int, cores: int, clients: int, make_load: Callable[[int], Load]
    ) -> None:
        self.transactions = 0
        self._world, self._cores, self._size, self._clients = world, cores, machines * cores, clients
        self.works_us, self.oracle = [0.0] * self._size, 0
        self._load = make_load(self._size)
        self._messages = Counter[NodeId]()
        self._gateways: dict[int, SeatGateway] = {}
        self._is_running = False
        self._running_count = 0
        self._start_machines()
        self._nodes = [machine.program.member for machine in world.machines]
        self._ids = [node.peers.me for node in self._nodes]
        self._by_address = {each.peer: id for id, each in self._nodes[0].view.members.items()}
        for machine, node in zip(world.machines, self._nodes, strict=True):
            machine.program.receive = partial(self._receive, node.peers.me, machine.program.receive)
            node.peers.gathers_ms = 0
            # ``_place`` and ``_even_out`` do the work of these two.
            node.metadata.range_placer._is_submitting = True
            node.range_store.load_balancer._awaited = 1
        self._take_seats()
        self._place(borders_of(make_load(self._size), self._size))
        self._servers = [Server(self._connect(first)) for first in range(0, self._size, cores)]
        self._backends = [self._backend(process) for process in range(self._size) for _ in range(clients)]
        self._await_all([server.take_moment() for server in self._servers])
        sequences = dict.fromkeys(self._load.sequences, struct.pack(">q?", 1, False))
        self._await_all([self._backends[0].commit(dict(sequences))] if sequences else [])
        self._meet_leaders()
        self._even_out()
        self._meet_leaders()

    def _start_machines(self) -> None:
        world, cores = self._world, self._cores
        for machine in world.add_machines(self._size, build_unwatched):
            machine.host, machine.rack = (
                f"machine{machine.index // cores}",
                f"zone{self._zone(machine.index)}",
            )
            machine.tokens, machine.repair_every_s = 1, 0
        for one, other in permutations(range(self._size), 2):
            near = ON_MACHINE if one // cores == other // cores else IN_ZONE
            world.network.set_latency(
                one, other, near if self._zone(one) == self._zone(other) else BETWEEN_ZONES
            )
        world.start(world.machines, PATIENCE_S)
        self._until(lambda: all(each.program.member.view.feature_level >= NEWEST for each in world.machines))

    def _zone(self, process: int) -> int:
        return process // self._cores % ZONES

    def _receive(
        self, node: NodeId, receive: Callable[[Link, bytes], None], link: Link, message: bytes
    ) -> None:
        self._messages[node] += 1
        self._messages[self._by_address[link.address]] += 1
        receive(link, message)

    def _until(self, condition: Callable[[], bool]) -> None:
        assert self._world.carry_out(self._world.poll(condition, PATIENCE_S, 0.01), PATIENCE_S + 1)

    def _await_all(self, scripts: Sequence[Script[None]]) -> None:
        tasks = list(map(self._world.spawn, scripts))
        self._until(lambda: all(task.is_kept for task in tasks))

    def _submit(self, commands: Sequence[object]) -> None:
        first, outcomes = self._nodes[0], list[object]()
        for at, command in enumerate(commands, 1):
            submit = partial(first.metadata.submit_member, command, outcomes.append, spreads=False)
            first.ports.scheduler.soon(submit)
            if at % COMMANDS_AT_ONCE == 0 or at == len(commands):
                self._until(partial(lambda count: len(outcomes) == count, at))
        assert not any(isinstance(each, Exception) for each in outcomes), outcomes
        self._until(lambda: all(node.view.epoch >= first.view.epoch for node in self._nodes))

    def _take_seats(self) -> None:
        self._until(lambda: len(self._nodes[0].view.voters) >= ZONES)
        firsts = range(0, self._size, self._cores)
        for processes in (firsts, [each for each in range(self._size) if each not in firsts]):
            for process in processes:
                node, first = self._nodes[process], process - process % self._cores
                server = 0 if process == first else self._gateways[first].seat
                seated = partial(self._gateways.__setitem__, process)
                node.ports.scheduler.soon(partial(node.seat.stand, seated, lambda: None, server=server))
            self._until(partial(lambda wanted: self._gateways.keys() >= {*wanted}, processes))

    def _connect(self, process: int, first: Connection | None = None) -> Connection:
        running = self._world.machines[process].process
        assert running is not None
        return Connection(self._world, running, self._gateways[process], {}, first)

    def _backend(self, process: int) -> Backend:
        first = self._connect(process - process % self._cores)
        connection = self._connect(process, first) if process % self._cores else first
        return Backend(self._servers[process // self._cores], connection)

    def _ranges(self) -> list[Range]:
        ranges = self._nodes[0].view.ranges.values()
        return sorted(
            (each for each in ranges if each.keyspace == POSTGRES_KEYSPACE), key=lambda each: each.start
        )

    def _place(self, borders: list[bytes]) -> None:
        """Halve the ranges until they have these borders."""
        while True:
            inside = [
                (each, [at for at in borders if each.has(at) and at != each.start]) for each in self._ranges()
            ]
            splits = [SplitRange(each.id, own[len(own) // 2]) for each, own in inside if own]
            if not splits:
                break
            self._submit(splits)
            self._until(partial(self._is_placed, needs_preferred=False))
        self._deal_out()

    def _deal_out(self) -> None:
        """Give each process about as many replicas and leaderships as the others, with changing partners."""
        zones = [[id for at, id in enumerate(self._ids) if self._zone(at) == zone] for zone in range(ZONES)]
        places = []
        for number, each in enumerate(self._ranges()):
            turn, dice = number // ZONES, Random(number // self._size)
            orders = [dice.sample(zone, len(zone)) for zone in zones]
            nodes = [orders[(number + step) % ZONES][(turn + step) % len(zones[0])] for step in range(ZONES)]
            places.append((each.id, tuple(nodes)))
        self._submit([PlaceRanges(tuple(places))])
        self._until(self._is_placed)

    def _is_placed(self, *, needs_preferred: bool = True) -> bool:
        by_id = dict(zip(self._ids, self._nodes, strict=True))

        def is_led(each: Range) -> bool:
            nodes = each.nodes[:1] if needs_preferred else each.nodes
            replicas = [by_id[id].range_store.replicas.get(each.id) for id in nodes]
            return any(
                replica is not None and replica.may_grant and replica.may_split for replica in replicas
            )

        return all(not each.target_replicas and is_led(each) for each in self._ranges())

    def _meet_leaders(self) -> None:
        """A gateway's first step at a leader costs a redirection and an era."""

        def meet(backend: Backend) -> Script[None]:
            for key in keys:
                yield from backend.lock([key], KEY_SHARE)
                backend.roll_back()

        keys = [key_at(each.start).ljust(16, b"\1") for each in self._ranges()[1:]]
        self._await_all(list(map(meet, self._backends[:: self._clients])))

    def _even_out(self) -> None:
        def requests() -> Counter[int]:
            replicas = [
                each for node in self._nodes for each in node.range_store.replicas.values() if each.leads
            ]
            return Counter({each.range.id: each.requests for each in replicas})

        def other_requests() -> Counter[NodeId]:
            return Counter({node.peers.me: node.range_store.loads.other_requests for node in self._nodes})

        before, others_before = requests(), other_requests()
        self.run(TRIAL_S)
        rates, (oracle, *others) = requests() - before, self._ranges()
        ranges = [RangeLoad(each.id, each.nodes[0], rates[each.id], each.nodes[1:]) for each in others]
        ranges.append(RangeLoad(oracle.id, oracle.nodes[0], rates[oracle.id]))
        ranges += [RangeLoad(NO_RANGE, *each) for each in (other_requests() - others_before).items()]
        dedicated = oracle.nodes[0] if self._size >= limits.DEDICATED_ORACLE_NODES_MIN else NOBODY
        plan = LoadPlan(ranges, self._ids, self._nodes[0].view.sites(), lambda number, node: False, dedicated)
        self._submit([LeadRange(step.range, step.successor) for step in plan.steps(0)])
        self._until(self._is_placed)

    def _work(self, backend: Backend, dice: Random) -> Script[None]:
        while self._is_running:
            yield from backend.run(self._load.transaction(dice))
            self.transactions += 1
            yield self._world.sleep(0)

    def run(self, seconds: float, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Have all clients work for some time, call ``meanwhile``, and let their last transactions end."""
        self._is_running, self._running_count = True, self._running_count + 1
        tasks = [
            self._world.spawn(self._work(backend, Random(f"{self._running_count} {at}")))
            for at, backend in enumerate(self._backends)
        ]
        self._world.run_for(seconds)
        meanwhile()
        self._is_running = False
        self._until(lambda: all(task.is_kept for task in tasks))

    def limit_processors(self, costs_us: Mapping[str, float]) -> None:
        """From now on each process pauses after each pass, for as long as the work of that pass would take."""

        def pay(at: int, process: Process, settle: Callable[[], None]) -> None:
            settle()
            work_us = sum(costs_us[name] * count for name, count in self._counts(at).items())
            due_us, self.works_us[at] = work_us - self.works_us[at], work_us
            if due_us > 0 and self._is_running:
                process.is_paused = True
                self._world.loop.after(round(1000 * due_us), lambda _: process.resume())

        self.oracle = self._ids.index(self._ranges()[0].nodes[0])
        for at, machine in enumerate(self._world.machines):
            assert machine.process is not None
            pay(at, machine.process, lambda: None)
            machine.program.settle = partial(pay, at, machine.process, machine.program.settle)

    def _counts(self, at: int) -> dict[str, int]:
        """What a process has done so far. The oracle sends every server its invalidations."""
        node, is_first = self._nodes[at], at % self._cores == 0
        return {
            "requests": self._gateways[at].counters.requests,
            "messages": self._messages[node.peers.me],
            "entries": sum(replica.applied for replica in node.range_store.replicas.values()),
            "invalidations": self._servers[at // self._cores].invalidations * is_first,
            "relayed": sum(server.invalidations for server in self._servers) if at == self.oracle else 0,
        }

    @property
    def messages(self) -> int:
        return self._messages.total() // 2
