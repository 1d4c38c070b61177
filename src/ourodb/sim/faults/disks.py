"""Disk faults."""

from __future__ import annotations

from ourodb.base.ports import DiskRoom
from ourodb.sim.chance import Chance
from ourodb.sim.disk import Conditions
from ourodb.sim.faults.hand import Hand, Script, with_victim
from ourodb.sim.faults.operators import toggle_spare_column
from ourodb.sim.machine import Machine
from ourodb.sim.ouro import OuroProgram


def disk(hand: Hand) -> Script:
    """Slow a disk down."""
    chance = hand.chance
    victim = chance.choice(hand.world.machines)
    conditions = victim.disk.conditions
    slow = {
        "sync_us": chance.between(1_000, 100_000),
        "sync_jitter_us": chance.between(0, 200_000),
        "fetch_us": chance.between(1_000, 50_000),
        "fetch_jitter_us": chance.between(0, 100_000),
        "later_one_in": chance.between(1, 2),
    }
    for name, value in slow.items():
        setattr(conditions, name, value)
    hand.world.tell(victim.name, f"has a slow disk: {slow}")
    yield hand.wait(1_000, 10_000)
    usual = Conditions()
    for name in slow:
        setattr(conditions, name, getattr(usual, name))
    hand.world.tell(victim.name, "has its disk's usual speed")


def full(hand: Hand) -> Script:
    """Fill a disk for a while: to the last byte, or into its reserve."""
    victim = hand.chance.choice(hand.world.machines)
    # Its disk may be exchanged meanwhile.
    conditions = victim.disk.conditions
    if conditions.is_full:
        return
    chance = hand.chance.child(f"reserve at {hand.world.loop.now_ns}")
    if not chance.one_in(3):
        others = [machine for machine in hand.world.machines if machine is not victim]
        yield from _use_reserves(hand, chance, [victim, *others[: chance.choice((0, 0, 1, len(others)))]])
        return
    conditions.is_full = True
    hand.world.tell(victim.name, "has a full disk")
    yield hand.wait(500, 5_000)
    conditions.is_full = False
    hand.world.tell(victim.name, "has room on its disk")


def _use_reserves(hand: Hand, chance: Chance, victims: list[Machine]) -> Script:
    """Leave some disks a changing part of their reserves, while an operator changes the schema."""
    disks = {victim.name: victim.disk.conditions for victim in victims}
    for _ in range(chance.between(1, 3)):
        for name, conditions in disks.items():
            conditions.space = chance.choice((DiskRoom.LOW, DiskRoom.SCARCE, DiskRoom.CRITICAL))
            hand.world.tell(name, f"has a full disk, whose reserve is {conditions.space.name.lower()}")
        asked = chance.choice(hand.world.machines)
        if asked.is_ready and isinstance(program := asked.program, OuroProgram):
            toggle_spare_column(program.member, chance)
        yield hand.wait(500, 1_600)
    for name, conditions in disks.items():
        conditions.space = DiskRoom.AMPLE
        hand.world.tell(name, "has room on its disk")


@with_victim
def fsync(hand: Hand, victim: Machine) -> Script:
    """Make fsync fail, which leaves the node read-only until it restarts. It may then have lost its unsynced writes,
    because the kernel drops pages that it couldn't write.
    """
    hand.world.tell(victim.name, "has a disk whose syncs fail")
    victim.disk.conditions.fails_syncs = True
    yield hand.wait(500, 4_000)
    victim.disk.conditions.fails_syncs = False
    victim.kill()
    hand.world.tell(victim.name, f"finds on its disk: {victim.disk.lose_unsynced()}")
    yield hand.wait(50, 1_000)
    victim.start()


def stall(hand: Hand) -> Script:
    """Make a storage engine refuse some writes, as it does instead of stalling."""
    victim = hand.chance.choice(hand.world.machines)
    conditions = victim.disk.conditions
    conditions.refuses_settle_one_in = hand.chance.between(2, 20)
    hand.world.tell(victim.name, "has a store that refuses writes now and then")
    yield hand.wait(500, 5_000)
    conditions.refuses_settle_one_in = 0
    hand.world.tell(victim.name, "has a store that takes writes")
