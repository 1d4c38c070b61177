"""Ranges that are split while clients write, and copies that hear of it late.

If this fails, rows of one half are missing on a copy that missed the split, or are written by two leaders.
"""

from __future__ import annotations

import pytest
from tests.replication.ranges.rings import Led, groups

from ourodb.base import limits
from ourodb.cluster.peer.messages import FAILED, HEADER_BYTES, Verb
from ourodb.replication.messages import Reason, decode_failure
from ourodb.replication.ranges.placement import auto_split
from ourodb.replication.ranges.store import RangeStore
from ourodb.replication.ranges.write_messages import RangeWrite, encode
from ourodb.server.admin import bodies
from ourodb.server.admin.ranges import split
from ourodb.sim.machine import Machine

pytestmark = pytest.mark.slow


def ranges_of(led: Led) -> dict[int, int]:
    """By number, how many copies are whole and know who leads."""
    found: dict[int, int] = {}
    for machine in led.machines:
        for group in groups(machine):
            found[group.range.id] = found.get(group.range.id, 0) + (group.is_whole and bool(group.leader))
    return found


def split_all(led: Led, machine: Machine) -> int:
    """Split what can be; how many were."""
    told: list[object] = []
    node = machine.program.member
    numbers = [one.id for one in node.view.ranges.values() if node.peers.me in one.nodes]
    for number in numbers:
        split(node, bodies.Split(range=number), told.append)
    assert led.world.run_until(lambda: len(told) == len(numbers), 10)
    return sum(isinstance(one, dict) for one in told)


def split_soon(patch: pytest.MonkeyPatch, past: int) -> None:
    """Have ranges split that have more than so many bytes."""

    def split_past(self: RangeStore, usual: int) -> None:
        self._auto_split.bytes_max = past

    patch.setattr(RangeStore, "split_past", split_past)
    patch.setattr(auto_split, "TICKS", 1)


@pytest.mark.smoke
def test_a_range_that_has_grown_is_split_by_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    split_soon(monkeypatch, 256)
    led = Led("register")
    assert led.world.run_until(lambda: len(ranges_of(led)) > 4, 30)
    assert led.world.run_until(lambda: set(ranges_of(led).values()) == {3}, 30)
    led.finish()


@pytest.mark.parametrize(
    ("before_s", "after_s"), [(0.1, 0.1), (8, 0.1), (0.1, 8)], ids=["neither", "the rest", "both"]
)
def test_a_copy_that_was_down_gets_both_halves(before_s: float, after_s: float) -> None:
    """Which of them it fetches row by row depends on what the logs still have."""
    led = Led("append", leisure=8)
    late = led.machines[2]
    late.kill()
    led.world.run_for(before_s)
    before = len(ranges_of(led))
    made = split_all(led, led.machines[0])
    assert made
    led.world.run_for(after_s)
    late.start()
    assert led.world.run_until(lambda: [*ranges_of(led).values()] == [3] * (before + made), 30)
    led.finish()


def test_a_copy_that_missed_two_splits_gets_all_parts_though_nobody_writes() -> None:
    """A part that was split again is older than its bounds."""
    led = Led("append")
    led.machines[2].kill()
    node = led.machines[0].program.member
    told: list[dict[str, int]] = []
    split(node, bodies.Split(range=1, at=str(-8 * 10**18)), told.append)
    assert led.world.run_until(lambda: told, 10)
    split(node, bodies.Split(range=told[0]["new"], at=str(-5 * 10**18)), told.append)
    assert led.world.run_until(lambda: len(told) == 2, 10)
    led.stage.is_over = True
    assert led.world.run_until(lambda: all(client.is_kept for client in led.clients), 30)
    led.machines[2].start()
    assert led.world.run_until(lambda: [*ranges_of(led).values()] == [3] * 5, 30)
    led.finish()


def test_who_splits_may_die_at_once() -> None:
    led = Led("append", leisure=8)
    made = 0
    for machine, end in zip(led.machines, (Machine.kill, Machine.lose_power, Machine.kill), strict=True):
        made += split_all(led, machine)
        end(machine)
        led.world.run_for(1)
        machine.start()
        assert led.world.run_until(lambda: set(ranges_of(led).values()) == {3}, 30), made
    assert made
    led.finish()


def test_a_copy_that_is_fetching_its_rows_when_the_range_is_split(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STREAM_CHUNK_ROWS_MAX", 2)
    led = Led("set")
    late = led.machines[2]
    late.kill()
    led.world.run_for(4)
    late.start()
    led.stage.leisure = 8
    assert led.world.run_until(
        lambda: any(not group.is_whole and group.lifecycle._task.rows > 2 for group in groups(late)), 30
    )
    assert split_all(led, led.machines[0])
    assert led.world.run_until(lambda: set(ranges_of(led).values()) == {3}, 30)
    led.finish()


class Heard:
    """A way back that keeps what is answered. Implements ``Link``."""

    address = ("10.0.0.9", 7000)
    is_connected = True

    def __init__(self) -> None:
        self.messages: list[bytes] = []

    def send(self, lane: int, message: bytes) -> bool:
        self.messages.append(message)
        return True


def test_who_has_not_heard_of_a_split_is_sent_back() -> None:
    """He may ask for what somebody else leads by now."""
    led = Led("append", leisure=8)
    assert split_all(led, led.machines[0])
    assert led.world.run_until(lambda: set(ranges_of(led).values()) == {3}, 30)
    node, group = next(
        (machine.program.member, group)
        for machine in led.machines
        for group in groups(machine)
        if group.leads and group.range.since
    )
    told = {}
    for epoch in group.range.since - 1, group.range.since:
        link = Heard()
        body = encode(RangeWrite(group.range.id, [b""]))
        node.handlers[Verb.RANGE_WRITE](link, 2, 1, epoch, body)
        assert led.world.run_until(lambda link=link: link.messages, 5)
        (message,) = link.messages
        told[epoch] = decode_failure(message[HEADER_BYTES:])[0] if message[1] & FAILED else None
    assert told == {group.range.since - 1: Reason.NOT_LEADING, group.range.since: None}
    led.finish()
