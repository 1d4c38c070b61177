"""The simulated environment of one run, built from its seed.

Machines stand in data centres and racks, connected by the network. They run nothing until they are started.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final, TypeVar

from ourodb.sim.machine import Build, Machine, Site
from ourodb.sim.network import CLIENTS
from ourodb.sim.tasks import Promise, S, Script, Task, sleep

T = TypeVar("T")

FACTOR: Final = 3
"""The usual replication factor."""


class World(Site):
    """A site as a scenario handles it: it adds and removes machines, and lets time pass.

    Attributes:
        factor: the replication factor that workloads ask for.
        pinned: the most replicas that ``pins`` asks for in each data centre.
        gone: the removed machines.
        hands_over: clients rely on writes that only one node acknowledged, so a removed node's machine stays until it
            has handed those over.
        missed: removed machines that weren't in ``machines``, and that the cluster may still count as members.
        round_trip_ms, link_kbit: of the links that new machines get to other data centres; see ``run.Plan``.
        is_scattered: they get these to all machines.
    """

    def __init__(self, seed: int, *, story: bool = False) -> None:
        super().__init__(seed, story=story)
        self.factor = FACTOR
        self.pinned: Counter[str] = Counter()
        self.gone: list[Machine] = []
        self.hands_over = False
        self.missed = 0
        self.round_trip_ms = self.link_kbit = 0
        self.is_scattered = False
        self._clients = 0
        self._indexes = 0

    def add_machines(
        self,
        count: int,
        build: Build,
        *,
        data_centers: int = 1,
        racks: int = 1,
        sync_period_ms: int | None = None,
        apart: bool = False,
    ) -> list[Machine]:
        """Add machines at any time of a run, round-robin over the data centres and over the racks in each.

        Args:
            sync_period_ms: see ``disk.SimStore``.
            apart: leave them out of ``machines``. They are still in the network and can reach the others.
        """
        added = []
        for _ in range(count):
            index, self._indexes = self._indexes, self._indexes + 1
            assert index < CLIENTS, "more places are those of clients"
            data_center = f"dc{index % data_centers + 1}"
            rack = f"rack{index // data_centers % racks + 1}"
            machine = Machine(self, index, build, data_center, rack, sync_period_ms)
            if self.round_trip_ms or self.link_kbit:
                self._link(machine)
            if not apart:
                self.machines.append(machine)
            added.append(machine)
        return added

    def _link(self, machine: Machine) -> None:
        for other in self.network.machines.values():
            if other.index != machine.index and (
                self.is_scattered or other.data_center != machine.data_center
            ):
                self.network.set_link(
                    machine.index, other.index, self.round_trip_ms or 1, self.link_kbit * 125
                )

    def remove(self, machine: Machine) -> None:
        """Remove a machine and its data for good, unless it is already gone."""
        if machine.is_gone:
            return
        machine.is_gone = True
        self.gone.append(machine)
        if machine.is_powered:
            machine.lose_power()
        del self.network.machines[machine.address]
        if machine in self.machines:
            self.machines.remove(machine)

    @property
    def ready(self) -> list[Machine]:
        """The machines that can serve clients."""
        return [machine for machine in self.machines if machine.is_ready]

    def new_place(self) -> int:
        """Allocate a place in the network for a client."""
        self._clients += 1
        return CLIENTS + self._clients - 1

    def client_places(self) -> list[int]:
        """Return the places of all clients so far."""
        return list(range(CLIENTS, CLIENTS + self._clients))

    # Time

    def run_for(self, seconds: float) -> None:
        """Advance virtual time by ``seconds``."""
        self.loop.run_until(self.loop.now_ns + round(seconds * S))

    def run_until(self, condition: Callable[[], bool], seconds_max: float) -> bool:
        """Run until the condition holds or time is up, and return whether it holds."""
        return self.loop.run_to(condition, self.loop.now_ns + round(seconds_max * S))

    def spawn(self, script: Script[T]) -> Task[T]:
        """Start a script."""
        return Task(script)

    def carry_out(self, script: Script[T], seconds_max: float) -> T:
        """Run a script to its end.

        Raises:
            TimeoutError: it didn't end within ``seconds_max`` of virtual time.
        """
        task = Task(script)
        if not self.run_until(lambda: task.is_kept, seconds_max):
            raise TimeoutError(
                f"{getattr(script, '__qualname__', 'a script')} took more than {seconds_max} s"
            )
        return task.value

    def sleep(self, seconds: float) -> Promise[None]:
        return sleep(self.loop, round(seconds * S))

    def poll(self, condition: Callable[[], bool], seconds_max: int, pause_s: float = 1.0) -> Script[bool]:
        """Wait in a script until the condition holds or time is up, and return whether it holds."""
        for _ in range(round(seconds_max / pause_s)):
            if condition():
                return True
            yield self.sleep(pause_s)
        return condition()

    def start(self, machines: Iterable[Machine], seconds_max: float = 60) -> None:
        """Start machines and wait until all of them are ready.

        Raises:
            TimeoutError: they weren't within ``seconds_max``.
        """
        started = list(machines)
        for machine in started:
            machine.start()
        if not self.run_until(lambda: all(machine.is_ready for machine in started), seconds_max):
            late = [machine.name for machine in started if not machine.is_ready]
            raise TimeoutError(f"not ready after {seconds_max} s: {', '.join(late)}")
