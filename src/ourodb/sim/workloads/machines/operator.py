"""An operator who loses, replaces, decommissions and removes whole machines, and changes their mind now and then.

Meanwhile another machine may be down, as long as each range keeps its majority. It returns only when the operation is
over, so no operation can end by waiting for it. The operator uses what the admin API and ``ouro serve`` use.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count
from typing import Any, Final

from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.submissions import InDoubt
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import InvalidRequest, Unavailable
from ourodb.node.member import Member
from ourodb.replication.ranges import removal
from ourodb.sim.faults.hand import Hand
from ourodb.sim.machine import InvariantBroken
from ourodb.sim.workloads.machines.hosts import Host, crowded, keeps_majorities
from ourodb.sim.workloads.stage import NeverDone, Script
from ourodb.sim.world import World

CORES: Final = (1, 2, 2, 2, 3)
HOSTS_MIN: Final = 3
LOOK_S: Final = 0.2
DOUBT_SECONDS: Final = 8
OPERATION_SECONDS_MAX: Final = 90


def _ignore(outcome: object) -> None:
    """The operator looks at the cluster to learn the outcome."""


class Operator:
    """Changes the machines of a world, one operation at a time.

    Attributes:
        hosts: the machines that are members, or that the operator has started.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._chance = world.chance.child("machines")
        self._numbers = count(1)
        self._hand: Hand
        self.hosts: list[Host] = []
        for first in list(world.machines):
            host = self._new_host(first.rack)
            host.add(world, first)
            host.grow(world, self._chance.choice(CORES[:-1]))
            self.hosts.append(host)
        self._witness = self.hosts[0]
        """Stays up during the current operation, and takes the operator's commands."""

    def _new_host(self, rack: str) -> Host:
        number = next(self._numbers)
        return Host(f"db{number}", f"10.1.0.{number}", rack)

    @property
    def _node(self) -> Member:
        node: Member = self._witness.processes[0].program.member
        return node

    @property
    def view(self) -> ClusterView:
        return self._node.view

    def run(self, hand: Hand) -> Script[None]:
        """Carry out one or two operations."""
        self._hand = hand
        for _ in range(self._chance.choice((1, 1, 2))):
            yield self._world.sleep(self._chance.below(1_000) / 1000)
            victim = self._chance.choice(self.hosts)
            self._witness = self._chance.choice([host for host in self.hosts if host is not victim])
            acts: list[Callable[[Host], Script[None]]] = [self._replace]
            if len(self.hosts) > HOSTS_MIN:
                acts += [self._decommission, self._remove]
            act = self._chance.choice(acts)
            bystander = self._bystander(victim, is_dead=act != self._decommission)
            outage = self._world.spawn(self._switch_off(bystander, self._chance.choice((0, 0, 1.5, 3))))
            yield from act(victim)
            yield outage
            for process in bystander.processes if bystander else ():
                process.start()
            hand.disturb()
            yield from self._until("the cluster gets whole again", self.is_whole)

    def _bystander(self, victim: Host, *, is_dead: bool) -> Host | None:
        """Choose another machine to be down, if one can be spared."""
        dead = victim.ids() if is_dead else []
        able = [
            host
            for host in self.hosts
            if host not in (victim, self._witness)
            and keeps_majorities(self.view, [*dead, *host.ids()])
            # Two dead machines have no range in common only while they are in one zone, which has a replica of each.
            and (not is_dead or host.rack == victim.rack)
        ]
        return self._chance.choice(able) if able and not self._chance.one_in(3) else None

    def _switch_off(self, host: Host | None, after_s: float) -> Script[None]:
        yield self._world.sleep(after_s)
        if host is not None:
            self._tell(f"{host.name} is down for a while")
            for process in host.processes:
                process.lose_power()

    # Operations

    def _replace(self, dead: Host) -> Script[None]:
        gone = yield from self._lose(dead)
        mishap = self._chance.choice(("", "", "cancel", "remove", "loss"))
        if mishap:
            successor = self._successor(dead, gone)
            yield from self._until("the successor joins", lambda: self._has_joined(successor))
            newcomers = successor.ids()
            yield self._world.sleep(self._chance.below(3_000) / 1000)
            if mishap == "cancel":
                yield from self._cancel(self._chance.choice((gone, newcomers))[:1])
            elif mishap == "remove":
                with suppress(InvalidRequest):
                    self._node.send_away(*newcomers, is_dead=True, done=_ignore)
            if mishap == "loss" and self._is_copying():
                self._discard(successor)
            # A successor that the cluster has kept for good is the machine to replace next.
            yield from self._until(
                "the first attempt ends", lambda: self._are_gone(newcomers) or self._are_gone(gone)
            )
            if self._are_gone(gone):
                if successor in self.hosts:
                    return
                dead, gone = successor, newcomers
            self._discard(successor)
        successor = self._successor(dead, gone)
        yield from self._until(f"{dead.name} is replaced", lambda: self._are_gone(gone))

    def _successor(self, dead: Host, gone: Sequence[NodeId]) -> Host:
        """Start a machine in the place of a dead one, with any name, address and number of processes."""
        chance, host = self._chance, self._new_host(dead.rack)
        host.name = chance.choice((host.name, dead.name))
        host.address = chance.choice((host.address, dead.address))
        host.grow(self._world, chance.choice(CORES))
        ways: list[dict[str, Any]] = [{"replace": dead.name}, {"replace": chance.choice(gone)}]
        options = chance.choice(ways + [{"take_back": "on"}] * 2 * (host.address == dead.address))
        self._tell(
            f"{host.name} at {host.address} with {len(host.processes)} cores replaces {dead.name}: {options}"
        )
        host.start(**options)
        self.hosts.append(host)
        return host

    def _decommission(self, host: Host) -> Script[None]:
        for process in host.processes:
            process.may_be_refused = True
        if (yield from self._send_away(host.ids(), is_dead=False)):
            self._discard(host)

    def _remove(self, host: Host) -> Script[None]:
        gone = yield from self._lose(host)
        while not (yield from self._send_away(gone, is_dead=True)):
            self._tell(f"{host.name} is removed after all")

    def _send_away(self, nodes: Sequence[NodeId], *, is_dead: bool) -> Script[bool]:
        """Ask once, and return whether the members are gone. They may stay only after a cancellation, or a doubt."""
        self._tell(f"{'remove' if is_dead else 'decommission'} {nodes}")
        outcomes: list[object] = []
        self._node.send_away(*nodes, is_dead=is_dead, done=outcomes.append)
        may_stay = yield from self._is_in_doubt(outcomes)
        if self._chance.one_in(3):
            yield self._world.sleep(self._chance.below(3_000) / 1000)
            may_stay |= yield from self._cancel(nodes)
        yield from self._until(f"nodes {nodes} go", lambda: not self._is_moving())
        left = [node for node in nodes if node in self.view.members]
        if left and not may_stay:
            raise NeverDone(f"nodes {left} stay: {outcomes[0] or self._undone()}")
        return not left

    def _cancel(self, nodes: Sequence[NodeId]) -> Script[bool]:
        """Return whether it came in time: a move that has switched ends by itself within seconds."""
        self._tell(f"cancel {nodes}")
        outcomes: list[object] = []
        try:
            removal.cancel(self._node.metadata, nodes, outcomes.append)
        except InvalidRequest as error:
            if self._is_copying():
                raise NeverDone(f"the move can't be cancelled: {error}") from error
            return False
        yield from self._is_in_doubt(outcomes)
        return not isinstance(outcomes[0], InvalidRequest)

    def _is_in_doubt(self, outcomes: Sequence[object]) -> Script[bool]:
        """Wait for a command's answer. If a slow network has left it open, let the command take effect or be lost."""
        yield from self._until("the command is answered", lambda: bool(outcomes))
        if isinstance(outcomes[0], InDoubt | Unavailable):
            yield self._world.sleep(DOUBT_SECONDS)
            return True
        return False

    def _lose(self, host: Host) -> Script[list[NodeId]]:
        """Destroy a machine, and return its members once all others take them for down."""
        gone = host.ids()
        self._tell(f"{host.name} with the nodes {gone} is lost")
        self._discard(host)
        others = self._world.machines
        yield from self._until(
            "the loss is noticed",
            lambda: (
                not any(one.program.node.peers.up.get(id) for one in others if one.is_ready for id in gone)
            ),
        )
        return gone

    def _discard(self, host: Host) -> None:
        if host in self.hosts:
            self.hosts.remove(host)
        for process in host.processes:
            self._world.remove(process)
        self._hand.disturb()

    # Looking at the cluster

    def _until(self, what: str, condition: Callable[[], bool]) -> Script[None]:
        """Wait, and check meanwhile that no range is given two replicas on one machine."""
        epoch = 0
        for _ in range(round(OPERATION_SECONDS_MAX / LOOK_S)):
            view = self.view
            if view.epoch != epoch and (problems := crowded(view)):
                raise InvariantBroken(problems[0])
            epoch = view.epoch
            # Clients can't expect answers while the cluster counts on processes that aren't there.
            self._world.missed = max(len(view.members) - len(self._world.machines), 0)
            if condition():
                return
            yield self._world.sleep(LOOK_S)
        raise NeverDone(f"it never ends: {what}; {self._undone()}")

    def _undone(self) -> str:
        reasons = [one.reason for one in self.view.operations if one.reason]
        return (
            f"{len(reasons)} moves were undone, the last because {reasons[-1]}"
            if reasons
            else "no move was undone"
        )

    def _has_joined(self, host: Host) -> bool:
        ids = host.ids()
        return len(ids) == len(host.processes) and all(id < self.view.next_node for id in ids)

    def _are_gone(self, nodes: Sequence[NodeId]) -> bool:
        return all(node not in self.view.members for node in nodes)

    def _is_moving(self) -> bool:
        return self.view.move is not None or bool(self.view.wishes)

    def _is_copying(self) -> bool:
        return bool(self.view.wishes) or (
            self.view.move is not None and self.view.move.stage.name == "COPYING"
        )

    def is_whole(self) -> bool:
        """Whether the members are the running processes, all see each other, and any machine could be lost."""
        view, machines = self.view, self._world.machines
        ids = sorted(id for host in self.hosts for id in host.ids())
        return (
            ids == list(view.members)
            and len(ids) == len(machines)
            and all(all(one.program.node.peers.up.values()) for one in machines)
            and not self._is_moving()
            and all(keeps_majorities(view, host.ids()) for host in self.hosts)
            and all(len(one.nodes) == HOSTS_MIN and not one.target_replicas for one in view.ranges.values())
        )

    def _tell(self, text: str) -> None:
        self._world.tell("operator", text)
        self._hand.disturb()
