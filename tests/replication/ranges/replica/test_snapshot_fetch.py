"""Copies of ranges that the log can't bring up to date any more: they get the rows themselves.

If this fails, a node that was down for long fills the memory of the others, or comes back with rows that are out of
date, or with a part of them, and may lead.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest
from structlog.testing import capture_logs
from tests.replication.ranges.rings import ENTRIES_MAX, Led, groups

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.errors import StoreReadOnly
from ourodb.replication.ranges.placement.preferred_leader import PreferredLeader
from ourodb.replication.ranges.replica.snapshot_fetch import unfinished
from ourodb.sim.machine import Machine
from ourodb.sim.network import WAN
from ourodb.storage.write.past import Past

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("end", [Machine.kill, Machine.lose_power])
def test_a_copy_that_stops_while_it_fetches_rows_begins_anew(
    end: Callable[[Machine], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "STREAM_CHUNK_ROWS_MAX", 4)
    led = Led("set")
    victim = led.machines[2]
    victim.kill()
    led.world.run_for(4)
    victim.start()
    assert led.world.run_until(
        lambda: any(not group.is_whole and group.lifecycle._task.rows > 8 for group in groups(victim)), 30
    )
    begun = [group.range.id for group in groups(victim) if not group.is_whole and group.lifecycle._task.rows]
    end(victim)
    led.world.run_for(1)
    victim.start()
    assert led.world.run_until(lambda: victim.is_ready, 30)
    store = victim.program.node.ports.store
    assert all(unfinished(store, number) is not None for number in begun)
    assert not any(group.is_whole or group.leads for group in groups(victim) if group.range.id in begun)
    assert led.world.run_until(lambda: all(group.is_whole and group.leader for group in groups(victim)), 30)
    assert all(unfinished(store, number) is None for number in begun)
    led.stage.leisure = 8
    led.finish()


def test_what_is_kept_for_a_copy_that_is_down_is_bounded() -> None:
    led = Led("register")
    before = [group.applied for group in groups(led.machines[0])]
    led.machines[2].kill()
    led.world.run_for(4)
    kept = [group for machine in led.machines[:2] for group in groups(machine)]
    assert sum(group.applied for group in groups(led.machines[0])) > sum(before) + 5 * ENTRIES_MAX
    assert max(len(group._log.stored.entries) for group in kept) <= 2 * ENTRIES_MAX + 1
    led.machines[2].start()
    led.finish()


def test_large_entries_of_all_ranges_together_are_bounded() -> None:
    led = Led("register")
    led.machines[2].kill()
    led.world.run_for(1)
    logs = [machine.program.node.range_logs for machine in led.machines[:2]]
    for each in logs:
        each.entries_max, each.total_bytes_max = 1 << 30, 2_000
    led.world.run_for(4)
    one_each = 3 * 1_000
    assert all(each.bytes <= each.total_bytes_max + one_each for each in logs)
    led.machines[2].start()
    led.finish()


def test_rows_are_fetched_once_though_logs_are_soon_cut() -> None:
    """Entries since then are kept until a copy far away has asked for them."""
    led = Led("indexed", leisure=4)
    victim = led.machines[2]
    for other in led.machines[:2]:
        led.world.network.set_latency(victim.index, other.index, WAN)
        led.world.network.set_latency(other.index, victim.index, WAN)
    victim.kill()
    led.world.run_for(4)
    led.stage.leisure = 0.6
    with capture_logs() as told:
        victim.start()
        led.world.run_for(4)
    begun = [each["range"] for each in told if each["event"] == "a replica fetches its rows"]
    assert sorted(begun) == sorted(group.range.id for group in groups(victim))
    assert all(group.is_whole and group.leader for group in groups(victim))
    led.stage.leisure = 8
    led.finish()


def test_a_copy_that_stops_while_it_fetches_rows_isnt_waited_for(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STREAM_CHUNK_ROWS_MAX", 4)
    led = Led("register")
    victim = led.machines[2]
    victim.kill()
    led.world.run_for(4)
    victim.start()
    assert led.world.run_until(lambda: any(not group.is_whole for group in groups(victim)), 30)
    victim.kill()
    led.world.run_for(limits.REFILL_KEPT_MS / 1000 + 2)
    kept = [group for machine in led.machines[:2] for group in groups(machine)]
    assert max(len(group._log.stored.entries) for group in kept) <= 2 * ENTRIES_MAX + 1
    victim.start()
    led.finish()


def test_a_node_that_cant_forget_the_past_goes_on_looking_after_its_ranges(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its disk is full, and nothing can be noted."""
    led = Led("register")
    looks: list[int] = []

    def refuse(self: Past, now_us: int) -> None:
        raise StoreReadOnly("the disk is full")

    monkeypatch.setattr(Past, "forget", refuse)
    monkeypatch.setattr(PreferredLeader, "tick", lambda self, stirred: looks.append(1))
    led.world.run_for(3)
    assert len(looks) >= 2 * len(led.machines)


def test_a_copy_that_begins_again_forgets_nothing_that_it_has_yet_to_apply() -> None:
    """It has given rows as of a late entry, and applies its log anew from an early one."""
    led = Led("set")
    group = max(groups(led.machines[0]), key=lambda each: each.applied)
    raft, kept, applied = group._raft, group._retention, group.applied
    assert kept.give(NodeId(9), applied, 0, raft, applied, 0) == ()
    kept.floor = applied
    assert kept.older_half(raft, applied - 1, 0) < applied
