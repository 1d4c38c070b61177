"""Rings with leaders on virtual time, and the clients that work on them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from msgspec import structs
from tests.harness.ending import assert_all_was_right
from tests.harness.keyspaces import LEADERS, keyspace_cql
from tests.harness.virtual_ring import LOSE, PASS, Ring, as_int, everything_passes

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.commands import LeadRange
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.model import GLOBAL
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import OuroError
from ourodb.node.member import Member
from ourodb.query.coordinator.fetches import AnyFetch
from ourodb.replication.ranges.client.staleness import STALE_MS_MAX
from ourodb.replication.ranges.replica import snapshot_source
from ourodb.replication.ranges.replica.history_fetch import NEVER_US
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.replication.ranges.replica.snapshot_messages import encode
from ourodb.replication.replica.reads import RowCommand
from ourodb.server.admin.status import status_report
from ourodb.sim.machine import Machine
from ourodb.sim.ouro import build_node, tables
from ourodb.sim.run import SimStage
from ourodb.sim.workloads import WORKLOADS
from ourodb.sim.workloads.stage import KEYSPACE, Script, insist
from ourodb.sim.world import World
from ourodb.storage.records.keys import TableKeys

ENTRIES_MAX = 8
KEYS = range(30)
WHOLE = (1 << 31).to_bytes(4, "big")
"""The last four bytes of the value."""


class Led:
    """Three nodes with ranges, of which each keeps few entries, under load."""

    def __init__(self, workload: str, leisure: float = 2, archive_bytes_max: int = 0) -> None:
        self.world = World(1)
        self.machines = list(self.world.add_machines(3, build_node))
        for machine in self.machines:
            machine.range_entries_max = ENTRIES_MAX
            machine.archive_bytes_max = archive_bytes_max
        self.world.start(self.machines)
        self.stage = SimStage(self.world, consistency=GLOBAL)
        self.stage.leisure = leisure
        self.workload = WORKLOADS[workload](self.stage)
        self.world.carry_out(self.workload.set_up(), 20)
        self.clients = [self.world.spawn(self.workload.run_client(number)) for number in range(3)]
        self.world.run_for(2)

    def finish(self) -> None:
        """All that was acknowledged is there, and all copies have the same."""
        self.world.run_for(3)
        assert_all_was_right(self.world, self.stage, self.workload, self.clients, stop_s=30)


def groups(machine: Machine) -> Iterable[RangeReplica]:
    """The copies that a machine has, if it runs."""
    if not machine.is_ready:
        return ()
    node: Member = machine.program.member
    return node.range_store.replicas.values()


def sources_give_no_history(monkeypatch):
    """They answer a fetch as if they knew none of their rows' history."""

    def without_history(given):
        return encode(structs.replace(given, past_since_us=NEVER_US, past=(), past_cursor=None))

    monkeypatch.setattr(snapshot_source, "encode", without_history)


class Bank(Ring):
    """Keyspace ``ks`` has leaders, and a row for each of KEYS, written through the first node."""

    def __init__(self, nodes: int = 5, factor: int = 3) -> None:
        super().__init__(nodes)
        self.done(0, keyspace_cql("ks", factor, LEADERS))
        self.done(0, "CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
        self.until(self.is_placed)
        for key in KEYS:
            self.write(0, key, key)
        self.run_for(1)

    def until(self, condition: Callable[[], bool], seconds: float = 60) -> None:
        assert self.world.run_until(condition, seconds)

    @property
    def ranges(self) -> list[Range]:
        return list(self.node(0).view.ranges.values())

    def is_placed(self) -> bool:
        return not any(one.target_replicas for one in self.ranges)

    def range_of(self, key: int) -> Range:
        return next(one for one in self.ranges if one.has(self.position("t", key)))

    def cast(self, dead_count: int = 2) -> tuple[int, list[int], list[int]]:
        """A key; the machines with its copies that are to live, and to die. Most voters live, and so does the first."""
        voters = self.node(0).view.voters
        for key in KEYS:
            holders = [self.index(node) for node in self.range_of(key).nodes]
            holders.sort(key=lambda index: (index != 0, self.id(index) not in voters))
            living, dead = holders[: len(holders) - dead_count], holders[len(holders) - dead_count :]
            if 0 not in dead and 2 * sum(self.id(index) in voters for index in dead) < len(voters):
                return key, living, dead
        raise AssertionError("no range has such copies")

    def lead_at(self, key: int, index: int) -> None:
        number = self.range_of(key).id
        self.node(0).metadata.submit_member(LeadRange(number, self.id(index)), lambda outcome: None)
        self.until(lambda: self.node(index).range_store.replicas[number].is_current)

    def deafen(self, index: int, key: int) -> None:
        """The machine's copy of a key's range hears nothing of the others."""
        head = self.range_of(key).id.to_bytes(4, "big")
        self.fate = lambda message: (
            LOSE if (message.receiver, message.verb, message.body[:4]) == (index, Verb.COPY, head) else PASS
        )

    def write(self, index: int, key: int, value: int) -> None:
        self.done(index, f"INSERT INTO ks.t (k, v) VALUES ({key}, {value})")

    def read(self, index: int, key: int, level: int = Consistency.QUORUM) -> int | None:
        rows = self.done(index, f"SELECT v FROM ks.t WHERE k = {key}", level).rows
        return as_int(rows[0][0]) if rows else None

    def lose(self, *indexes: int) -> list[NodeId]:
        """These die at one moment, and the others have noticed; gives their numbers."""
        dead = [self.id(index) for index in indexes]
        for index in indexes:
            self.machines[index].may_be_refused = True
            self.machines[index].kill()
        self.until(self.is_whole)
        self.fate = everything_passes
        return dead

    def force(self, dead: Sequence[NodeId], at: int = 0) -> list[str]:
        """Remove them by force; gives what may be lost."""
        told: list[list[str] | OuroError] = []
        self.node(at).send_away(*dead, is_dead=True, is_forced=True, done=told.append)
        self.until(lambda: bool(told))
        if isinstance(told[0], OuroError):
            raise told[0]
        return told[0]

    def heal(self, dead: Sequence[NodeId], copies: int = 3) -> None:
        """Wait until they are no members, and all ranges have their copies."""
        self.until(
            lambda: (
                not {*dead} & self.node(0).view.members.keys()
                and all(len(one.nodes) == copies and not one.target_replicas for one in self.ranges)
            )
        )

    def check_copies(self, values: dict[int, int | None]) -> None:
        """All copies have these rows, and so says a read."""
        self.run_for(1)
        for key, value in values.items():
            assert self.read(0, key) == value
            for node in self.range_of(key).nodes:
                row = self.here(self.index(node), "t", key)
                assert (row and as_int(row["v"])) == value, (key, node)


def transfer(first: int, second: int) -> str:
    return (
        f"BEGIN TRANSACTION UPDATE ks.t SET v = 100 WHERE k = {first}; UPDATE ks.t SET v = 100 WHERE k = {second};"
        " COMMIT TRANSACTION"
    )


def warnings(bank: Bank) -> str:
    return "\n".join(status_report(bank.node(0))["warnings"])


class Spread:
    """Five nodes, three of which have a copy of the one row."""

    def __init__(self) -> None:
        self.world = World(1)
        self.machines = list(self.world.add_machines(5, build_node))
        self.world.start(self.machines)
        self.world.carry_out(self._set_up(), 20)
        self.world.run_for(2)
        assert self.world.run_until(self.are_settled, 30)
        (self.table,) = tables(self.world)
        self.position = TableKeys(self.table).position([b"\x00\x00\x00\x07"])
        route = self.node(self.machines[0]).coordinator.route_of(KEYSPACE, self.position)
        assert route.range is not None
        self.range = route.range
        holders = [machine for machine in self.machines if self.group(machine)]
        self.asked = next(machine for machine in self.machines if machine not in holders)
        self.leader = next(machine for machine in holders if self.group(machine).leads)
        self.near = next(machine for machine in holders if machine is not self.leader)
        # Who hasn't asked for rows of this range for so long can't know yet what he has shown of it.
        self.found(self.read(), 1)
        self.world.run_for(STALE_MS_MAX / 1000 + 1)

    def _set_up(self) -> Script[None]:
        for statement in (
            keyspace_cql(KEYSPACE, 3, LEADERS),
            f"CREATE TABLE {KEYSPACE}.t (k int PRIMARY KEY, v int)",
            f"INSERT INTO {KEYSPACE}.t (k, v) VALUES (7, {-(1 << 31)})",
        ):
            yield from insist(SimStage(self.world), statement, (), is_prepared=False)

    def are_settled(self) -> bool:
        """No range is on its way."""
        return not any(one.target_replicas for one in self.node(self.machines[0]).view.ranges.values())

    def node(self, machine: Machine) -> Member:
        return machine.program.member

    def group(self, machine: Machine):
        return self.node(machine).range_store.replicas.get(self.range.id)

    def read(self, level: Consistency = Consistency.ONE, at: Machine | None = None) -> AnyFetch:
        node = self.node(at or self.asked)
        command = RowCommand(node.rows.of(self.table), self.position, b"", 0)
        return node.coordinator.fetch(command, node.coordinator.route_of(KEYSPACE, self.position), level)

    def found(self, fetch: AnyFetch, seconds: float) -> bytes:
        """The end of the value that a read finds in time."""
        assert self.world.run_until(lambda: fetch.is_done, seconds)
        assert fetch.chunk is not None
        ((_, record),) = fetch.chunk.partitions[0].writes
        return record[-4:]
