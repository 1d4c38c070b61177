"""Runs the whole production node on simulated ports, as the program of a simulated machine.

The first machine founds the cluster, and the others join through any running member. Only what ``daemon`` adds in
production is missing: sockets, RocksDB, signals, the admin API.

The invariants are checked after each step of each node. ``converge`` and ``inspect`` examine a healed cluster from
inside, with the nodes' own code: all hints must be delivered, replicas must be equal, and cluster views must agree.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from ourodb.base.ports import Address, NodeId, Ports
from ourodb.base.time_slices import finish
from ourodb.cluster.metadata.ranges import lingering
from ourodb.cluster.topology.placement import NOBODY
from ourodb.config import Config
from ourodb.cql.schema.changes import AlterKeyspace
from ourodb.cql.schema.keyspaces import SIMPLE
from ourodb.cql.schema.model import GLOBAL, Table
from ourodb.cql.schema.tombstone_gc import comparable_s
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import InvalidRequest, OuroError, YetToHandOver
from ourodb.node.member import Member
from ourodb.node.node import Node
from ourodb.replication.consistency import replicas
from ourodb.replication.peer_admission import REMOVED
from ourodb.replication.ring.former_member import HANDED_OVER
from ourodb.server.admin.operations import rebalance
from ourodb.sim.checkers.convergence import check_convergence
from ourodb.sim.clock import EPOCH_US
from ourodb.sim.equal import drifts, unequal_copies
from ourodb.sim.invariants import Invariants
from ourodb.sim.machine import Machine
from ourodb.sim.program import Program
from ourodb.sim.tasks import S
from ourodb.sim.workloads.stage import KEYSPACE, Script, Stage, read_all
from ourodb.sim.world import World
from ourodb.storage.read.canonical_form import digest, dropped_from
from ourodb.storage.read.chunk import Room, reading_range
from ourodb.storage.records.keys import ALL_ROWS

CLUSTER_NAME: Final = "simulated"
SECRET: Final = b"of the simulated cluster"
EVERYTHING: Final = 1 << 40
"""An effectively unlimited number of rows, bytes or keys."""
AGREEMENT_SECONDS_MAX: Final = 10
"""The nodes of a healed cluster must agree within this time."""

CONVERGENCE_SECONDS_MAX: Final = 60
"""A healed cluster must deliver its hints within this time."""


class Refused(Exception):
    """The cluster refused a node that should be a member."""


GATHERS_MS: Final = 40
"""How long every second machine batches writes and reads for the same leader (``Peers.gathers_ms``)."""


SCRUB_GAP_MS: Final = 500
"""Pause between two scrubbed slices of a range, on every second machine."""


class OuroProgram:
    """Implements ``program.Program`` with a ``Node``, and is its ``Runtime``.

    Attributes:
        node: the production node.
    """

    def __init__(self, machine: Machine, ports: Ports) -> None:
        self._machine = machine
        self.node = node = Node(
            config_of(machine),
            ports,
            self,
            machine.address,
            machine.native,
            SECRET,
        )
        self.start, self.stop, self.settle = node.start, node.stop, node.settle
        self.receive, self.peer_lane_lost = node.receive, node.peer_lane_lost
        self.peer_connected, self.peer_disconnected = node.peer_connected, node.peer_disconnected
        self.node.range_logs.entries_max = machine.range_entries_max
        self.node.range_logs.archive_bytes_max = machine.archive_bytes_max
        # With few clients and one pass for each message, writes would otherwise never be batched.
        self.node.peers.gathers_ms = GATHERS_MS * (machine.index % 2)

    def on_member(self) -> None:
        if self._machine.index % 2:
            self.member.range_store.scrub.gap_ms_max = SCRUB_GAP_MS

    def work(self) -> tuple[int, int]:
        return 0, self._machine.world.network.sent_bytes(self._machine.index)

    # A simulated machine has no files to measure or to write, and no connections to list or to drain.
    on_cluster_known = on_leaving = on_caught_up = audit = check_disk = staticmethod(lambda *_: None)
    load_bytes = stored_keys = staticmethod(lambda *_: 0)
    monitoring_rows = staticmethod(lambda *_: None)
    client_infos = staticmethod(list[Any])

    @property
    def member(self) -> Member:
        return self.node.as_member()

    @property
    def is_ready(self) -> bool:
        return self.node.member is not None

    def open_session(self, *client: Any) -> Any:
        return self.member.open_session(*client)

    def peer_refused(self, reason: str) -> None:
        if REMOVED in reason:
            # The node missed its own removal, so its log doesn't show it.
            self.node.was_removed(reason)

    @property
    def epoch(self) -> int:
        """Entries of the metadata log that the node has applied. Valid only once it is a member."""
        return self.node.view.epoch

    @property
    def is_moving(self) -> bool:
        view = self.node.view
        return view.move is not None or bool(view.wishes) or bool(lingering(view))

    def knows(self, address: Address) -> bool:
        return any(member.peer == address for member in self.node.view.members.values())

    def _number(self, address: Address) -> NodeId:
        members = self.node.view.members
        return next((node for node, member in members.items() if member.peer == address), NOBODY)

    def number_of_dead(self, address: Address) -> int:
        number = self._number(address)
        return NOBODY if self.node.peers.up.get(number) else number

    def even(self) -> None:
        with suppress(InvalidRequest):
            rebalance(self.member, lambda outcome: None)

    def send_away(self, address: Address, *, is_dead: bool, is_forced: bool = False) -> bool:
        leaver = self._number(address)
        if not leaver:
            return False
        try:
            self.member.send_away(leaver, is_dead=is_dead, is_forced=is_forced)
        except InvalidRequest:
            return False
        return True

    def copies(self, data_center: str = "") -> int:
        view = self.node.view
        keyspace = view.schema.keyspaces.get(KEYSPACE)
        if keyspace is None or (keyspace.replication.strategy == SIMPLE) == bool(data_center):
            return 0
        if any(wish.keyspace == KEYSPACE for wish in view.put_off):
            # The replicas will change once a node is back or removed.
            return 0
        return replicas(keyspace, data_center or None)

    def set_copies(self, count: int, data_center: str = "") -> None:
        replication = self.node.view.schema.keyspaces[KEYSPACE].replication
        options = {**replication.options, data_center or "replication_factor": str(count)}
        self.node.metadata.submit(
            AlterKeyspace(KEYSPACE, replication.strategy, options), lambda outcome: None
        )

    def on_refused(self, error: OuroError) -> None:
        if isinstance(error, YetToHandOver) and self._machine.may_be_refused:
            self._machine.begin_anew()
            return
        if str(error) == HANDED_OVER:
            self._machine.has_handed_over = True
        if self._machine.may_be_refused or self._machine.is_stranger:
            self._machine.turn_away(str(error))
            return
        raise Refused(str(error)) from error


def config_of(machine: Machine) -> Config:
    """Return the configuration of this machine's node."""
    others = [other for other in machine.world.machines if other is not machine]
    seeds = ",".join(f"{other.address[0]}:{other.address[1]}" for other in others)
    host, port = machine.address
    usual = Config(
        listen=host,
        cql_port=machine.native[1],
        peer_port=port,
        join=seeds if machine.index else "",
        replace=machine.replaces,
        cluster_name=CLUSTER_NAME,
        dc=machine.data_center,
        rack=machine.rack,
        num_tokens=machine.tokens,
        host_id=machine.host,
        heal_after=machine.heal_after_s,
        upgrade="hold" if machine.holds_upgrade else "finish",
        stream_bytes_per_s=machine.stream_bytes_per_s,
        repair_every=machine.repair_every_s,
        hint_window=machine.hint_window_s,
        durability="group" if machine.sync_period_ms is None else "periodic",
    )
    return replace(usual, **machine.options)


def build_node(machine: Machine, ports: Ports) -> Program:
    """Build a machine's program, with the invariants checked after each of its steps."""
    program = OuroProgram(machine, ports)
    machine.refuses = refuses
    assert isinstance(machine.world, World)
    machine.witness = invariants_of(machine.world)
    machine.witness.begin(machine, program.node)
    return program


def build_unwatched(machine: Machine, ports: Ports) -> Program:
    """Like ``build_node``, without invariants."""
    machine.refuses = refuses
    return OuroProgram(machine, ports)


def refuses(mine: OuroProgram, theirs: OuroProgram, address: Address, called: Address | None) -> str | None:
    """Make the admission check that the handshake of ``server.net.peers`` makes once both ends have proved the
    secret."""
    one, other = mine.node, theirs.node
    if mine.is_ready and theirs.is_ready and one.view.cluster_id != other.view.cluster_id:
        return "it belongs to another cluster"
    return one.admit(other.identity.host_id, address, called)


def invariants_of(world: World) -> Invariants:
    """Return the ``Invariants`` that all machines of a world share."""
    first = world.machines[0]
    if first.witness is None:
        invariants = Invariants(lambda: converge(world))
        for machine in world.machines:
            machine.witness = invariants
    assert isinstance(first.witness, Invariants)
    return first.witness


def inspect(world: World, stage: Stage) -> Script[list[str]]:
    """Return the problems of a healed cluster, seen from inside.

    These are nodes that disagree about the cluster, replicas that differ after a full read at ALL, and indexes or views
    that don't match their rows.
    """
    # A log entry may still be on its way to a node.
    yield from world.poll(lambda: not disagreements(world), AGREEMENT_SECONDS_MAX)
    problems = disagreements(world)
    for table in tables(world):
        yield from read_all(stage, f"SELECT * FROM {table.keyspace}.{table.name}", Consistency.ALL)
    yield stage.sleep(1)
    problems += yield from drifts(nodes(world), tables(world), stage)
    if stage.consistency == GLOBAL:
        # Ranges have no read repair, and a replica rebuilt after a fault fetches its rows for some seconds.
        yield from world.poll(lambda: not differences(world), AGREEMENT_SECONDS_MAX)
    return problems + differences(world) + unequal_copies(nodes(world).values()) + scrubbed(world)


def scrubbed(world: World) -> list[str]:
    """Return the replicas that the nodes' own scrub found to differ, although no disk was corrupted."""
    return [
        f"node {me} found that replicas {list(unequal.nodes)} of range {number} have other rows than most"
        for me, node in nodes(world).items()
        for number, unequal in node.range_store.scrub.unequal.items()
    ]


def converge(world: World) -> Script[list[str]]:
    """Check a healed cluster before the final reads: all hints must be delivered, and replicas must be equal.

    Each write is on every replica or in a hint for it, so delivering the hints makes replicas equal without read
    repair. Only a dying process, or a store that refuses writes, can lose a write that was neither sent nor hinted.
    After such a fault replicas need only be equal after a full read at ALL, and the story records the differences found
    here.
    """
    for _ in range(CONVERGENCE_SECONDS_MAX):
        hints = {me: node.hints.total for me, node in nodes(world).items() if node.hints.total}
        if not hints:
            differing = differences(world)
            if not differing or has_lost_writes(world):
                shown = "; ".join(differing) or "all replicas are equal"
                world.tell("world", f"before anything is read at ALL: {shown}")
                return []
        yield world.sleep(1)
    if hints:
        return [
            f"node {me} still keeps {count} hints, {CONVERGENCE_SECONDS_MAX} s after all was healed"
            for me, count in hints.items()
        ]
    return [f"nothing is read, all hints are delivered: {problem}" for problem in differing]


def has_lost_writes(world: World) -> bool:
    """Whether a process died or a store refused writes, so that a replica may lack a write that has no hint."""
    witness = world.machines[0].witness
    if not isinstance(witness, Invariants) or witness.has_seen_refusals:
        return True
    return any(machine.deaths for machine in (*world.machines, *world.gone))


def differences(world: World) -> list[str]:
    """Partitions in which replicas differ."""
    return [
        problem
        for table in tables(world)
        for problem in check_convergence(copies(world, table), f"{table.name}, partition")
    ]


def nodes(world: World) -> dict[NodeId, Member]:
    """The nodes by their ids."""
    return {machine.program.node.peers.me: machine.program.member for machine in world.machines}


def tables(world: World) -> list[Table]:
    """The tables that the workloads created."""
    node: Member = world.machines[0].program.member
    keyspace = node.view.schema.keyspaces.get(KEYSPACE)
    return [] if keyspace is None else list(keyspace.tables.values())


def disagreements(world: World) -> list[str]:
    """Describe the nodes whose cluster view differs from the others', or that consider a live node down."""
    problems = []
    views = {me: node.view for me, node in nodes(world).items()}
    first = next(iter(views.values()))
    epochs = {me: view.epoch for me, view in views.items()}
    if len(set(epochs.values())) > 1:
        problems.append(f"nodes don't know the same epoch: {epochs}")
    elif any(view.schema.keyspaces != first.schema.keyspaces for view in views.values()):
        problems.append(f"at epoch {first.epoch} nodes have different schemas")
    for me, node in nodes(world).items():
        down = [other for other, is_up in node.peers.up.items() if not is_up]
        if down:
            problems.append(f"node {me} takes these for down: {down}")
    return problems


def copies(world: World, table: Table) -> dict[str, dict[bytes, bytes]]:
    """Return each node's digest of each partition that it replicates, by position.

    A missing partition has the digest of an empty one. Values of dropped columns are ignored, as the replicas
    themselves ignore them.
    """
    now_s = world.loop.now_ns // S + EPOCH_US // 1_000_000
    found: dict[NodeId, dict[bytes, bytes]] = {}
    gc_grace_s = comparable_s(table.options)
    empty = digest([], None, now_s, gc_grace_s)
    everybody = nodes(world)
    for me, node in everybody.items():
        rows = node.rows.of(table)
        dropped = dropped_from(rows.keys)
        chunk = finish(reading_range(rows, b"", None, ALL_ROWS, Room(EVERYTHING, EVERYTHING, EVERYTHING)))
        found[me] = {
            partition.position: digest([partition], None, now_s, gc_grace_s, dropped)
            for partition in chunk.partitions
        }
    positions = sorted({position for held in found.values() for position in held})
    route_of = everybody[min(everybody)].coordinator.route_of
    owners = {position: route_of(table.keyspace, position).replicas.nodes for position in positions}
    return {
        f"node {me}": {
            position: held.get(position, empty) for position in positions if me in owners[position]
        }
        for me, held in found.items()
    }
