"""Reads of several clients that go to who leads their rows in one message.

If this fails, one client's read holds up or fails another's, or shows what isn't true any more.
"""

from __future__ import annotations

import pytest
from tests.replication.ranges.client.test_write_batches import COUNT, Crowd

from ourodb.base.ports import Link
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import ReadFailure, ReadTimeout, StoreError
from ourodb.node.member import Member
from ourodb.query.coordinator.fetches import AnyFetch
from ourodb.replication.ranges.replica.handover import hand_over
from ourodb.replication.ranges.replica.intents import noted
from ourodb.replication.ranges.replica.transaction_records import Intent
from ourodb.replication.replica.reads import RowCommand
from ourodb.storage.engine.families import DATA
from ourodb.storage.read.row import Wait

pytestmark = pytest.mark.slow


class Noting:
    """Notes what goes over a link. Implements ``Link``."""

    def __init__(self, link: Link) -> None:
        self.address = link.address
        self.is_connected = link.is_connected
        self.messages: list[bytes] = []
        self._link = link

    def send(self, lane: int, message: bytes) -> bool:
        self.messages.append(message)
        return self._link.send(lane, message)


class Readers(Crowd):
    """Clients of a node that read rows which another node leads, all in one pass of its loop."""

    def __init__(self) -> None:
        super().__init__()
        self.write()
        assert self.led.world.run_until(self.are_told, 1)
        self.fetches: list[AnyFetch] = []
        self.node: Member = self.asked.program.member
        leader = self.leader.program.node.peers.me
        self.way = self.node.peers.links[leader] = Noting(self.node.peers.links[leader])

    def read(self) -> None:
        coordinator = self.node.coordinator
        rows = self.node.rows.of(self.table)
        for position in self.positions:
            command = RowCommand(rows, position, b"", 0)
            route = coordinator.route_of(self.table.keyspace, position)
            self.fetches.append(coordinator.fetch(command, route, Consistency.QUORUM))

    def are_done(self) -> bool:
        return all(fetch.is_done for fetch in self.fetches)

    def found(self) -> list[int | None]:
        """The number in the row of each, as it was written; None: there was an error."""
        numbers: list[int | None] = []
        for fetch in self.fetches:
            if fetch.chunk is None:
                numbers.append(None)
            else:
                ((_, record),) = fetch.chunk.partitions[0].writes
                numbers.append(int.from_bytes(record[-8:], "big"))
        return numbers

    def sent(self, verb: Verb) -> int:
        """How many messages were about these rows: the simulator has clients of its own."""
        return sum(
            message[0] == verb and any(position in message for position in self.positions)
            for message in self.way.messages
        )


ALL = list(range(COUNT))


def test_they_go_in_one_message() -> None:
    readers = Readers()
    readers.read()
    assert readers.led.world.run_until(readers.are_done, 1)
    assert readers.found() == ALL
    assert readers.sent(Verb.RANGE_READ) == 1
    readers.led.finish()


def test_rows_on_disk_come_later_and_hold_up_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    readers = Readers()
    slow = readers.positions[3:5]
    run, waited = RowCommand.run, set()

    def run_slowly(command: RowCommand) -> object:
        if command.position in slow and command.position not in waited:
            waited.add(command.position)
            return Wait(command.position)
        return run(command)

    store = readers.leader.program.node.ports.store
    callbacks = []
    monkeypatch.setattr(RowCommand, "run", run_slowly)
    monkeypatch.setattr(store, "fetch", lambda family, key, done: callbacks.append((family, done)))
    readers.read()
    readers.led.world.run_for(0.2)
    assert [number for number, fetch in enumerate(readers.fetches) if not fetch.is_done] == [3, 4]
    for family, done in callbacks:
        assert family == DATA
        done(b"")
    assert readers.led.world.run_until(readers.are_done, 1)
    assert readers.found() == ALL
    assert readers.sent(Verb.RANGE_READ) == 1
    readers.led.finish()


def test_one_that_goes_wrong_says_why_and_is_not_asked_for_again(monkeypatch: pytest.MonkeyPatch) -> None:
    readers = Readers()
    wrong = readers.positions[7]
    run = RowCommand.run

    def run_wrongly(command: RowCommand) -> object:
        if command.position == wrong:
            raise StoreError("damaged")
        return run(command)

    monkeypatch.setattr(RowCommand, "run", run_wrongly)
    readers.read()
    readers.led.world.run_for(0.2)
    monkeypatch.undo()
    assert readers.led.world.run_until(readers.are_done, 10)
    assert [number for number, found in enumerate(readers.found()) if found is None] == [7]
    assert isinstance(readers.fetches[7].error, ReadFailure)
    assert "damaged" in str(readers.fetches[7].error)
    assert readers.sent(Verb.RANGE_READ) == 1


def test_only_those_wait_whose_partition_has_an_intent() -> None:
    """A transaction has written an intent there, and nobody knows yet what became of it."""
    readers = Readers()
    intents = readers.group.intents
    intent = Intent(("elsewhere", b""), b"changes")
    for position in readers.positions[3:5]:
        intents.follow([noted(intents.incarnation, position, b"t" * 16, intent)])
    readers.read()
    readers.led.world.run_for(0.2)
    assert [number for number, fetch in enumerate(readers.fetches) if not fetch.is_done] == [3, 4]
    intents.by_position.clear()
    readers.group.read_gate.recheck()
    assert readers.led.world.run_until(readers.are_done, 1)
    assert readers.found() == ALL


def test_they_find_who_leads_now() -> None:
    readers = Readers()
    others = [machine for machine in readers.led.machines if machine not in (readers.leader, readers.asked)]
    readers.read()
    hand_over(readers.group, others[0].program.node.peers.me)
    assert readers.led.world.run_until(readers.are_done, 2)
    assert readers.found() == ALL
    readers.led.finish()


@pytest.mark.parametrize("after_s", [0.0, 0.0003, 0.001])
def test_another_leader_answers_when_one_dies(after_s: float) -> None:
    readers = Readers()
    readers.read()
    readers.led.world.run_for(after_s)
    readers.leader.kill()
    assert readers.led.world.run_until(readers.are_done, 10)
    assert readers.found() == ALL
    readers.leader.start()
    readers.led.finish()


def test_clients_are_told_when_the_time_is_up(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader is there, and doesn't answer."""
    readers = Readers()
    monkeypatch.setattr(readers.way, "send", lambda lane, message: True)
    readers.read()
    assert readers.led.world.run_until(readers.are_done, 10)
    assert all(isinstance(fetch.error, ReadTimeout) for fetch in readers.fetches)
