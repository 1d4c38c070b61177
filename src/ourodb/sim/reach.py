"""Decides, for every moment of a run, which operations can be expected to succeed.

A cluster that never answers is trivially consistent, so a run must also show that most operations succeed. But no
cluster can answer when its disks are full or a partition leaves no majority. The rule here is strict, and doesn't rely
on what the nodes report:

A machine is *sound* while its process runs at normal speed, is ready for clients, and its disk accepts writes. The
*core* is the set of sound machines that all reach each other. It exists only if so few machines are missing that it
holds a quorum of every key's replicas. An operation is *expected* to succeed if, at its invocation, its coordinator was
in the core and reachable by its client; or if its client connected to no node although a member of the core was
reachable. An operation at ALL is expected to succeed only if no machine is missing. If clients are pinned to data
centres, at LOCAL_QUORUM, each data centre has its own independent core.

A cut link is *bridged* if a sound machine reaches both its ends. Once the same links have been bridged for
``DETOUR_NS``, and the sound machines have no other trouble with each other, each of them is expected to serve.

The availability checker then leaves out the operations close to a disturbance. A change of the core counts as one.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import combinations, product
from typing import Final

from ourodb.base.ports import DiskRoom
from ourodb.sim.history import Operation
from ourodb.sim.machine import Machine
from ourodb.sim.network import Network, Path
from ourodb.sim.world import World

LOOK_NS: Final = 50_000_000
"""Interval between computations of the core."""

DETOUR_NS: Final = 5_000_000_000
"""The time that nodes get to notice a cut link, and to find a way around it."""

SLOWNESS_MAX: Final = 5
"""A process that is slower than that isn't sound."""


def is_sound(machine: Machine) -> bool:
    """Whether a machine is ready, runs at normal speed and can write."""
    process, conditions = machine.process, machine.disk.conditions
    return (
        process is not None
        and machine.is_ready
        and process.slowness <= SLOWNESS_MAX
        and not conditions.is_full
        and conditions.space is DiskRoom.AMPLE
        and not conditions.fails_syncs
        and not conditions.refuses_settle_one_in
    )


def core_of(machines: Sequence[Machine], network: Network, missing_max: int) -> tuple[int, ...]:
    """Return the indexes of the sound machines that all reach each other; none if over ``missing_max`` are missing."""
    sound = [machine.index for machine in machines if is_sound(machine)]
    for missing in range(len(machines) - len(sound), missing_max + 1):
        for core in combinations(sound, len(machines) - missing):
            if all(network.are_in_touch(one, other) for one, other in combinations(core, 2)):
                return core
    return ()


def bridged_links(sound: Sequence[int], network: Network) -> list[Path]:
    """Return the pairs of machines that are out of touch, if each is cut and has a common neighbour; else none."""
    apart = [pair for pair in combinations(sound, 2) if not network.are_in_touch(*pair)]
    for one, other in apart:
        thirds = [third for third in sound if third not in (one, other)]
        is_cut = not (network.is_open(one, other) and network.is_open(other, one))
        if not is_cut or not any(
            network.are_in_touch(one, third) and network.are_in_touch(third, other) for third in thirds
        ):
            return []
    return apart


@dataclass(frozen=True, slots=True)
class State:
    """The core at one moment.

    Attributes:
        core: indexes of its machines.
        is_whole: no machine is missing.
        severed: (client's place, machine of the core) pairs that can't reach each other.
    """

    core: tuple[int, ...] = ()
    is_whole: bool = False
    severed: tuple[Path, ...] = ()

    def serves(self, place: int, coordinator: int | None) -> bool:
        """Whether this coordinator can serve the client at ``place``; with None, whether any can."""
        if coordinator is None:
            return any((place, index) not in self.severed for index in self.core)
        return coordinator in self.core and (place, coordinator) not in self.severed


class Reach:
    """Tracks the core during a run.

    Attributes:
        changes_ns: the times at which its state changed, ascending.
        expected: the operations that were expected to succeed, in the order of their completion.
        bridged: the operations that were expected to succeed while links were bridged.
    """

    def __init__(
        self, world: World, replication_factor: int, machines: Callable[[], Sequence[Machine]]
    ) -> None:
        """Track the core of one set of machines.

        Args:
            machines: returns the machines that the clients use now; the set changes during a run.
            replication_factor: among these machines.
        """
        self.changes_ns: list[int] = []
        self.expected: list[Operation] = []
        self.bridged: list[Operation] = []
        self._bridges: tuple[list[int], list[Path]] = [], []
        """The sound machines, and the bridged links between them."""
        self._bridged_ns = 0
        """When that last changed."""
        self._world = world
        self._machines = machines
        self._missing_max = (replication_factor - 1) // 2
        self._states = [State()]
        """The initial state, then the state after each change."""

    def on_complete(
        self, operation: Operation, place: int, coordinator: Machine | None, *, needs_all: bool = False
    ) -> None:
        """Record a completed or abandoned operation, if it was expected to succeed.

        Args:
            place: the client's place in the network.
            coordinator: None if the client reached no node.
            needs_all: the operation ran at ALL.
        """
        state = self._states[bisect_right(self.changes_ns, operation.invoked_ns)]
        if needs_all and not state.is_whole:
            return
        if state.serves(place, None if coordinator is None else coordinator.index):
            self.expected.append(operation)
        sound, links = self._bridges
        if (
            links
            and operation.invoked_ns >= self._bridged_ns + DETOUR_NS
            and coordinator is not None
            and coordinator.index in sound
            and self._world.network.are_in_touch(place, coordinator.index)
        ):
            self.bridged.append(operation)

    def was_in_core(self, index: int, from_ns: int, until_ns: int) -> bool:
        """Whether a machine was in the core throughout this period."""
        first, last = bisect_right(self.changes_ns, from_ns), bisect_right(self.changes_ns, until_ns)
        return all(index in state.core for state in self._states[first : last + 1])

    def watch(self, _: object = None) -> None:
        """Compute the core, now and every ``LOOK_NS`` from now on."""
        world = self._world
        machines = self._machines()
        core = core_of(machines, world.network, self._missing_max - world.missed)
        is_whole = len(core) == len(machines) and not world.missed
        paths = product(world.client_places(), core)
        state = State(core, is_whole, tuple(path for path in paths if not world.network.are_in_touch(*path)))
        if state != self._states[-1]:
            self._states.append(state)
            self.changes_ns.append(world.loop.now_ns)
        sound = [machine.index for machine in machines if is_sound(machine)]
        are_enough = len(machines) - len(sound) <= self._missing_max - world.missed
        bridges = sound, bridged_links(sound, world.network) if are_enough else []
        if bridges != self._bridges:
            self._bridges, self._bridged_ns = bridges, world.loop.now_ns
        world.loop.after(LOOK_NS, self.watch)
