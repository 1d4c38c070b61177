"""The context that the nemesis passes to every fault script."""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from typing import Any, Final

from ourodb.sim.machine import Machine
from ourodb.sim.network import Path
from ourodb.sim.tasks import Promise, sleep
from ourodb.sim.world import World

Script = Generator[Promise[Any], Any]

HAND_OVER_SECONDS_MAX: Final = 200
"""A removed node must hand over the writes that only it may have within this time."""


class Hand:
    """Gives faults their randomness, and tracks their victims.

    Attributes:
        chance: the stream of the strike whose script is running.
        victims: indexes of the machines that are down or paused.
        disturbances_ns: the times at which a fault began or ended, ascending.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self.chance = world.chance.child("faults")
        self.victims: dict[int, None] = {}
        self.has_fewer_replicas = False
        """A data centre has fewer replicas for a while. No machine may leave: they couldn't all come back."""
        self.disturbances_ns: list[int] = []

    def disturb(self, _: object = None) -> None:
        """Record that a fault begins or ends now."""
        self.disturbances_ns.append(self.world.loop.now_ns)

    def wait(self, least_ms: int, most_ms: int) -> Promise[None]:
        """Sleep for a random time between the bounds."""
        return sleep(self.world.loop, self.chance.between(least_ms, most_ms) * 1_000_000)

    def take_victim(self) -> Machine | None:
        """Take a running machine as a victim, unless a majority would be lost. The caller must ``release`` it."""
        running = [machine for machine in self.world.ready if machine.index not in self.victims]
        if not running or not self.may_take():
            return None
        victim = self.chance.choice(running)
        self.take(victim)
        return victim

    def may_take(self) -> bool:
        """Whether one more machine may be down."""
        return len(self.victims) < (len(self.world.machines) - 1) // 2

    def take(self, victim: Machine) -> None:
        """Count a machine as down, now or soon."""
        self.victims[victim.index] = None

    def release(self, victim: Machine) -> None:
        """Stop counting a machine as down: it runs again, or is gone for good."""
        del self.victims[victim.index]

    def take_away(self, removed: Machine, cut: Sequence[Path] = (), *, is_taken: bool = True) -> Script:
        """Remove for good a machine that is no longer a member; see ``World.hands_over``.

        Args:
            cut: paths between it and the others that need healing.
            is_taken: the machine is the caller's own victim.

        Raises:
            TimeoutError: the node didn't hand over its writes in time.
        """
        if self.world.hands_over:
            if cut:
                self.world.network.heal(cut)
            for _ in range(HAND_OVER_SECONDS_MAX):
                if removed.has_handed_over:
                    break
                if removed.process is None and (is_taken or removed.index not in self.victims):
                    removed.start()
                yield self.wait(1_000, 1_000)
            else:
                raise TimeoutError(f"{removed.name} was removed, and doesn't get to hand over what it has")
        self.world.remove(removed)

    def places(self) -> list[int]:
        """Return the network places of all machines."""
        return [machine.index for machine in self.world.machines]


def with_victim(fault: Callable[[Hand, Machine], Script]) -> Callable[[Hand], Script]:
    """Give a fault a machine to take down, and release it afterwards. Skip the fault if none can be spared."""

    def strike(hand: Hand) -> Script:
        if (victim := hand.take_victim()) is not None:
            yield from fault(hand, victim)
            hand.release(victim)

    return strike
