"""Faults of machines and processes: crashes, pauses, slow processors and wrong clocks."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from ourodb.sim.faults.hand import Hand, Script, with_victim
from ourodb.sim.machine import Machine
from ourodb.sim.program import Mover

CLOCK_JUMP_US: Final = 60_000_000
"""The largest jump of a clock, forward or back."""


@with_victim
def kill(hand: Hand, victim: Machine) -> Script:
    """Kill a process at a random step, and restart it."""
    yield from _crash(hand, victim, Machine.kill, 50, 8_000)


@with_victim
def power(hand: Hand, victim: Machine) -> Script:
    """Cut a machine's power, and restore it."""
    yield from _crash(hand, victim, Machine.lose_power, 500, 10_000)


def blackout(hand: Hand) -> Script:
    """Cut the power of all machines at once, so that only data on disk survives."""
    machines = hand.world.machines
    if hand.victims:
        return
    hand.victims.update(dict.fromkeys(machine.index for machine in machines))
    for machine in machines:
        machine.lose_power()
    yield hand.wait(100, 2_000)
    for machine in hand.chance.shuffled(machines):
        machine.start()
        yield hand.wait(1, 500)
        hand.release(machine)


def _crash(
    hand: Hand, victim: Machine, how: Callable[[Machine], None], least_ms: int, most_ms: int
) -> Script:
    process = victim.process
    assert process is not None
    process.die_after(hand.chance.below(100), with_machine=how is Machine.lose_power)
    for _ in range(20):
        yield hand.wait(10, 10)
        if not process.is_alive:
            break
    else:
        how(victim)
    yield hand.wait(least_ms, most_ms)
    victim.start()


@with_victim
def restart(hand: Hand, victim: Machine) -> Script:
    """Stop a process cleanly, and start a new one."""
    victim.stop()
    while victim.process is not None:
        yield hand.wait(1, 10)
    yield hand.wait(1, 3_000)
    victim.start()


@with_victim
def new_disk(hand: Hand, victim: Machine) -> Script:
    """Restart a machine with an empty disk, so that it tries to join as a new node; then with its own disk."""
    programs = [machine.program for machine in hand.world.ready]
    is_moving = any(isinstance(program, Mover) and program.is_moving for program in programs)
    victim.lose_power()
    if victim is hand.world.machines[0] or is_moving:
        # The first one was told to found the cluster: with an empty disk it would found another one. A member that owns
        # nothing yet would be forgotten in favour of the stranger.
        yield hand.wait(500, 3_000)
    else:
        yield hand.wait(50, 1_000)
        victim.is_stranger = True
        disk = victim.change_disk(victim.new_disk())
        victim.start()
        yield hand.wait(1_000, 6_000)
        victim.lose_power()
        victim.change_disk(disk)
        victim.is_stranger = False
        yield hand.wait(50, 1_000)
    victim.start()


@with_victim
def pause(hand: Hand, victim: Machine) -> Script:
    """Pause a process for a while."""
    victim.pause()
    yield hand.wait(100, 8_000)
    victim.resume()


def cpu(hand: Hand) -> Script:
    """Slow a process down for a while."""
    victim = hand.chance.choice(hand.world.machines)
    process = victim.process
    if process is None:
        return
    process.slowness = hand.chance.between(2, 100)
    hand.world.tell(victim.name, f"runs {process.slowness} times as slow")
    yield hand.wait(500, 5_000)
    process.slowness = 1


@with_victim
def throttle(hand: Hand, victim: Machine) -> Script:
    """Let a process run only for moments, as a container's quota does, until it may have handed its ranges over."""
    process, paused_ms = victim.process, hand.chance.between(200, 700)
    for _ in range(hand.chance.between(4_000, 10_000) // paused_ms):
        if victim.process is not process:
            break
        victim.pause()
        yield hand.wait(paused_ms, paused_ms)
        victim.resume()
        yield hand.wait(20, 60)


def clock(hand: Hand) -> Script:
    """Make a clock jump, or change its drift for good."""
    victim = hand.chance.choice(hand.world.machines)
    if hand.chance.one_in(2):
        victim.jump(hand.chance.between(-CLOCK_JUMP_US, CLOCK_JUMP_US))
    else:
        victim.clock.drift(hand.chance.between(-500, 500))
        hand.world.tell(victim.name, f"has a clock that drifts by {victim.clock.drift_ppm} ppm")
    yield hand.wait(100, 3_000)
