"""An operator who changes seats, ranges and clocks while clients work, beside the faults that the seed has drawn."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from ourodb.cluster.metadata.commands import (
    LeadRange,
    LeaveSeat,
    ScheduleBackups,
    SplitRange,
)
from ourodb.cluster.raft.messages import TimeoutNow
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.replication.ranges.replica.handover import hand_over
from ourodb.server.admin import bodies, ranges
from ourodb.sim.faults.paths import between
from ourodb.sim.machine import Machine
from ourodb.sim.tasks import Script
from ourodb.sim.workloads.open_transactions.servers import Servers
from ourodb.sim.world import World
from ourodb.storage.records.pieces import position_of

ACTS: Final = ("split", "merge", "lead", "depose", "skew", "resign", "usurp", "isolate", "transfer")
"""The methods that a seed draws from."""
SKEW_US_MAX: Final = 5_000_000
LEAPS: Final = 3_000
LEAP_US_MAX: Final = 20_000


def _ignore(outcome: object) -> None:
    """An act may fail."""


class Operator:
    """Each act goes through a machine that is ready."""

    def __init__(self, world: World, servers: Servers, borders: Sequence[bytes]) -> None:
        self._world = world
        self._servers = servers
        self._borders = borders
        self._chance = world.chance.child("operator")

    def act(self, name: str, pause_ms: int) -> Script[None]:
        machines = [each for each in self._world.ready if each.program.member.view.ranges]
        if machines:
            machine = self._chance.choice(machines)
            self._world.tell("operator", f"{name} at {machine.name}")
            getattr(self, name)(machine, machine.program.member)
        yield self._world.sleep(pause_ms / 1000)

    def split(self, machine: Machine, node: Member) -> None:
        position = position_of(self._chance.choice(self._borders))
        number = next(one.id for one in node.view.ranges.values() if one.has(position))
        node.metadata.submit_member(SplitRange(number, position), _ignore)

    def merge(self, machine: Machine, node: Member) -> None:
        with suppress(InvalidRequest):
            ranges.merge(node, bodies.Merge(range=self._chance.choice(list(node.view.ranges))), _ignore)

    def lead(self, machine: Machine, node: Member) -> None:
        """Deal the ranges out to their replicas anew."""
        for turn, one in enumerate(node.view.ranges.values(), self._chance.below(3)):
            node.metadata.submit_member(LeadRange(one.id, sorted(one.nodes)[turn % len(one.nodes)]), _ignore)

    def transfer(self, machine: Machine, node: Member) -> None:
        """Have a node hand each range that it leads to any other voter, which may be dead or cut off."""
        for replica in list(node.range_store.replicas.values()):
            others = [voter for voter in replica.voters if voter != node.peers.me]
            if replica.leads and others:
                node.ports.scheduler.soon(partial(hand_over, replica, self._chance.choice(others)))

    def depose(self, machine: Machine, node: Member) -> None:
        """Have replicas campaign at once, so that their leaders can't wait for the holders of locks."""
        for replica in list(node.range_store.replicas.values()):
            if replica.leader and not replica.leads and self._chance.one_in(2):
                node.ports.scheduler.soon(partial(replica.step, replica.leader, TimeoutNow(replica.term)))

    def back_up_continuously(self, machine: Machine, node: Member) -> None:
        """No simulated node takes a scheduled backup. The interval leaves the history at its hour."""
        command = ScheduleBackups(
            "/backups", every_s=1_800, at_us=node.ports.clock.wall_us(), is_continuous=True
        )
        node.metadata.submit_member(command, _ignore)

    def race_clocks(self) -> Script[None]:
        """Set one clock after another ahead of all, so that a leader often has a time that the gateway hasn't heard."""
        for _ in range(LEAPS):
            machine = self._chance.choice(self._world.machines)
            latest_us = max(each.clock.wall_us() for each in self._world.machines)
            machine.clock.jump(latest_us - machine.clock.wall_us() + self._chance.below(LEAP_US_MAX))
            yield self._world.sleep(0.002)

    def skew(self, machine: Machine, node: Member) -> None:
        machine.jump(self._chance.between(-SKEW_US_MAX, SKEW_US_MAX))

    def resign(self, machine: Machine, node: Member) -> None:
        """As when PostgreSQL crashes."""
        for process in [*self._servers.seated, *self._servers.extras]:
            if process.is_alive and process.machine is machine:
                process.soon(process.machine.program.member.seat.resign)

    def usurp(self, machine: Machine, node: Member) -> None:
        """As when a node wrongly takes a seat's node for dead."""
        if node.view.seats:
            node.metadata.submit_member(LeaveSeat(min(node.view.seats)), _ignore, spreads=False)

    def isolate(self, machine: Machine, node: Member) -> None:
        """Take a seat from a node that doesn't hear of it, and keeps its clients."""
        for process in self._servers.seated[:1]:
            self._world.spawn(self._cut_off(process.index))
        self.usurp(machine, node)

    def _cut_off(self, place: int) -> Script[None]:
        world = self._world
        paths = between([place], [each.index for each in world.machines if each.index != place])
        world.network.cut(paths)
        yield world.sleep(self._chance.between(300, 3_000) / 1000)
        world.network.heal(paths)
