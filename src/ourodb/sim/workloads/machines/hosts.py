"""Groups the simulator's machines, each of which runs one process, into hosts that fail as a whole."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.view import ClusterView
from ourodb.sim.machine import Machine
from ourodb.sim.workloads.stage import KEYSPACE
from ourodb.sim.world import World

TOKENS: Final = 4
"""Of each process. Choosing tokens and comparing placements would otherwise be much of a run's cost."""


@dataclass(eq=False)
class Host:
    """What ``ouro serve --cores`` runs: processes on consecutive ports of one address."""

    name: str
    address: str
    rack: str
    processes: list[Machine] = field(default_factory=list)

    def add(self, world: World, process: Machine) -> None:
        """Make a machine that hasn't started the next process of this host."""
        offset = len(self.processes)
        del world.network.machines[process.address]
        process.address, process.native = (self.address, 7000 + offset), (self.address, 9042 + offset)
        process.host, process.rack, process.tokens = self.name, self.rack, TOKENS
        world.network.machines[process.address] = process
        self.processes.append(process)

    def grow(self, world: World, cores: int) -> None:
        """Add processes until there are so many."""
        like = world.machines[0]
        for process in world.add_machines(cores - len(self.processes), like.build):
            process.range_entries_max, process.archive_bytes_max = (
                like.range_entries_max,
                like.archive_bytes_max,
            )
            self.add(world, process)

    def start(self, **options: Any) -> None:
        """Start a new host, with what the supervisor would tell its processes."""
        if len(self.processes) > 1 and options:
            peers = [f"{self.address}:{one.address[1]}" for one in self.processes]
            options["new_cores"] = ",".join([self.processes[0].name, *peers])
        for process in self.processes:
            process.options = {**options, "processes": len(self.processes)}
            process.may_be_refused = True
            process.start()

    def ids(self) -> list[NodeId]:
        """The members that its running processes are."""
        return [process.program.node.peers.me for process in self.processes if process.is_ready]


def replica_sets(view: ClusterView) -> Iterator[tuple[str, Sequence[NodeId]]]:
    """Name each range of both keyspaces, with the replicas that it has or is getting."""
    for one in view.ranges.values():
        yield f"range {one.id}", one.final_replicas
    for placement in filter(None, view.placements(view.schema.keyspaces[KEYSPACE])):
        for replicas in dict.fromkeys(placement.sets):
            yield "a range of the ring", replicas.nodes


def crowded(view: ClusterView) -> list[str]:
    """Describe the ranges with two replicas on one host."""
    return [
        f"{name} has two replicas on one machine: nodes {list(nodes)}, on {hosts}"
        for name, nodes in replica_sets(view)
        if len({*(hosts := [view.members[node].host for node in nodes])}) < len(nodes)
    ]


def keeps_majorities(view: ClusterView, down: Collection[NodeId]) -> bool:
    """Whether each range and the metadata log have a majority without these members."""
    groups = [view.voters, *(nodes for _, nodes in replica_sets(view))]
    return all(2 * sum(node in down for node in nodes) < len(nodes) for nodes in groups)
