"""Changes of several clients that go to who leads them in one message.

If this fails, one client's change holds up or fails another's, or is said to be lost though it took place.
"""

from __future__ import annotations

import pytest
from tests.replication.ranges.rings import Led, groups

from ourodb.base.ports import Link
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import RequestError
from ourodb.node.member import Member
from ourodb.replication.ranges.replica.handover import hand_over
from ourodb.replication.ranges.replica.locks import Holder, Purpose
from ourodb.replication.ranges.replica.queue import Change
from ourodb.replication.ranges.replica.replica import RangeReplica
from ourodb.sim.machine import Machine
from ourodb.sim.ouro import tables
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.mutation import Mutation
from ourodb.storage.records.record import UniformShape

pytestmark = pytest.mark.slow

COUNT = 12
TOLD = object()


class Counting:
    """Counts the messages that bring changes of several clients. Implements ``Link``."""

    def __init__(self, link: Link) -> None:
        self.address = link.address
        self.is_connected = link.is_connected
        self.together = 0
        self._link = link

    def send(self, lane: int, message: bytes) -> bool:
        self.together += message[0] == Verb.RANGE_WRITE
        return self._link.send(lane, message)


class Crowd:
    """Clients of a node that wants changes of one range, which another node leads, all in one pass of its loop."""

    def __init__(self) -> None:
        self.led = Led("register", leisure=20)
        self.leader, self.group = self.lead_of(1)
        self.asked = next(machine for machine in self.led.machines if machine is not self.leader)
        (table,) = tables(self.led.world)
        keys = TableKeys(table)
        found = (keys.position([number.to_bytes(8, "big")]) for number in range(1 << 40, 1 << 41))
        self.positions = [next(each for each in found if self.group.range.has(each)) for _ in range(COUNT)]
        self.outcomes: list[object] = [TOLD] * COUNT
        self.table = table

    def lead_of(self, number: int) -> tuple[Machine, RangeReplica]:
        return next(
            (machine, group)
            for machine in self.led.machines
            for group in groups(machine)
            if group.range.id == number and group.leads
        )

    def write(self) -> None:
        node: Member = self.asked.program.member
        leader = self.leader.program.node.peers.me
        self.link = node.peers.links[leader] = Counting(node.peers.links[leader])
        node.peers.gathers_ms = 1
        for number, position in enumerate(self.positions):

            def done(error: RequestError | None, number: int = number) -> None:
                assert self.outcomes[number] is TOLD
                self.outcomes[number] = error

            record = UniformShape([1]).record(1, b"\x00\x00\x00\x08" + number.to_bytes(8, "big"))
            mutation = Mutation(self.table.incarnation, position, [(b"\x40", record)])
            node.coordinator.write(self.table.keyspace, mutation, Consistency.QUORUM, 0, done)

    def are_told(self) -> bool:
        return all(outcome is not TOLD for outcome in self.outcomes)

    def rows(self, machine: Machine) -> int:
        """How many of the changes a machine's copy has."""
        rows = machine.program.member.rows.of(self.table)
        return sum(rows.get_row(position, b"", 0) is not None for position in self.positions)


def test_they_go_in_one_message() -> None:
    crowd = Crowd()
    crowd.write()
    assert crowd.led.world.run_until(crowd.are_told, 1)
    assert crowd.outcomes == [None] * COUNT
    assert crowd.link.together == 1
    assert crowd.rows(crowd.leader) == COUNT
    crowd.led.finish()


def test_what_the_end_of_a_pass_brings_has_an_end_of_its_own() -> None:
    """Also if a range has something to settle in that pass: else both would wait until somebody speaks again."""
    crowd = Crowd()
    node: Member = crowd.leader.program.member
    armed: list[bool] = []
    heard: list[int] = []

    def at_the_end() -> None:
        armed.append(True)
        node.range_store.at_end(lambda: heard.append(crowd.led.world.loop.now_ns))

    crowd.group.read(lambda error: None)
    node.range_store.at_end(at_the_end)
    assert crowd.led.world.run_until(lambda: bool(armed), 1)
    began_ns = crowd.led.world.loop.now_ns
    assert crowd.led.world.run_until(lambda: bool(heard), 1)
    assert heard[0] - began_ns < 100_000
    crowd.led.finish()


def test_only_those_wait_whose_partition_is_held() -> None:
    crowd = Crowd()
    held = frozenset(crowd.positions[3:5])
    crowd.group.lead(Change((), lambda error: None, holder=Holder(b"t" * 16, Purpose.TAKE, 0, held)))
    crowd.led.world.run_for(0.2)
    crowd.write()
    crowd.led.world.run_for(0.2)
    assert [number for number, outcome in enumerate(crowd.outcomes) if outcome is TOLD] == [3, 4]
    crowd.group.release(b"t" * 16)
    assert crowd.led.world.run_until(crowd.are_told, 1)
    assert crowd.outcomes == [None] * COUNT
    crowd.led.finish()


def test_they_find_who_leads_now() -> None:
    """Who was asked doesn't any more, and has begun none."""
    crowd = Crowd()
    others = [machine for machine in crowd.led.machines if machine not in (crowd.leader, crowd.asked)]
    crowd.write()
    hand_over(crowd.group, others[0].program.node.peers.me)
    assert crowd.led.world.run_until(crowd.are_told, 2)
    assert crowd.outcomes == [None] * COUNT
    crowd.led.finish()


@pytest.mark.parametrize("after_s", [0.0, 0.002, 0.004, 0.02])
def test_each_client_is_told_when_the_leader_dies(after_s: float) -> None:
    crowd = Crowd()
    crowd.write()
    crowd.led.world.run_for(after_s)
    crowd.leader.kill()
    assert crowd.led.world.run_until(crowd.are_told, 10)
    done = sum(outcome is None for outcome in crowd.outcomes)
    assert all(outcome is None or getattr(outcome, "write_type", "") == "CAS" for outcome in crowd.outcomes)
    crowd.led.world.run_for(5)
    assert crowd.rows(crowd.lead_of(1)[0]) >= done
    crowd.leader.start()
    crowd.led.finish()
