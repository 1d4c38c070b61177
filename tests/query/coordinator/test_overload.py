"""A ring that is asked for more than it can do. Its machines are so slow that little is much.

If this fails, overload feeds itself: a ring does the less the more is asked of it, its nodes take each other for dead,
or clients that wait for their answers are sent away.
"""

from __future__ import annotations

from collections import Counter

import pytest
from tests.harness.messages import error_code
from tests.harness.virtual_ring import Ring

from ourodb.cql.wire.client import ClientConnection
from ourodb.cql.wire.client_messages import encode_query
from ourodb.cql.wire.codes import QUERY, READY, RESULT, Consistency
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import ErrorCode
from ourodb.sim.machine import Machine
from ourodb.sim.stream import ClientEnd
from ourodb.sim.tasks import MS, S

SLOWNESS = 200
TICK_NS = 20 * MS
"""What a client asks in so long arrives together."""
TIMEOUT_NS = 2 * S
"""An answer that takes longer is of no use."""
INSERT = "INSERT INTO ks.t (k, v) VALUES ((int) ? + 0, 1)"
"""The sum keeps it out of bundles, with which it would take many more requests to overload the ring."""


class Client:
    """One connection, over which much is written.

    Attributes:
        in_flight: it keeps so many requests unanswered; 0: it asks whatever is answered.
        rate: requests a second, then.
        in_time: keys whose write was acknowledged in time.
        others: what became of the others.
    """

    def __init__(self, ring: Ring, machine: Machine, number: int) -> None:
        self.in_flight = self.rate = 0
        self.in_time: list[int] = []
        self.others: Counter[str] = Counter()
        self._number = number
        self._asked = 0
        self._due = 0.0
        self._free = list(range(1 << 15))
        self._waiting: dict[int, tuple[int, int]] = {}
        self._loop = ring.world.loop
        self._protocol = ClientConnection(5)
        self._end = ClientEnd(
            ring.world.network, ring.world.new_place(), machine, self._on_open, self._on_bytes, lambda: None
        )

    @property
    def is_waiting(self) -> bool:
        return bool(self._waiting)

    def _on_open(self) -> None:
        self._protocol.start(0)
        self._end.send(self._protocol.take_outgoing())

    def _on_bytes(self, data: bytes) -> None:
        now_ns = self._loop.now_ns
        for stream, opcode, _, body, _ in self._protocol.receive(data):
            if opcode == READY:
                self._on_tick(None)
                continue
            key, asked_ns = self._waiting.pop(stream)
            self._free.append(stream)
            if opcode != RESULT:
                self.others[ErrorCode(error_code(body)).name] += 1
            elif now_ns - asked_ns > TIMEOUT_NS:
                self.others["late"] += 1
            else:
                self.in_time.append(key)

    def _on_tick(self, _: object) -> None:
        self._loop.after(TICK_NS, self._on_tick)
        self._due += self.rate * TICK_NS / S
        count = max(self.in_flight - len(self._waiting), int(self._due))
        self._due %= 1
        for _ in range(count):
            self._asked += 1
            key, stream = self._asked * 10 + self._number, self._free.pop()
            self._waiting[stream] = key, self._loop.now_ns
            values = [key.to_bytes(4, "big")]
            self._protocol.send(
                stream, QUERY, encode_query(5, INSERT, QueryParameters(Consistency.QUORUM, False, values))
            )
        if count:
            self._end.send(self._protocol.take_outgoing())


class Crowd:
    """A slow ring, and two clients of each node."""

    def __init__(self) -> None:
        self.ring = Ring(3)
        self.ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
        machines = [machine for machine in self.ring.machines for _ in range(2)]
        self.clients = [Client(self.ring, machine, number) for number, machine in enumerate(machines)]
        self.ring.run_for(1)
        for machine in machines:
            machine.process.slowness = SLOWNESS

    def wait(self, in_flight: int, seconds: float) -> float:
        """Each client keeps so many requests in flight; gives how many writes a second were acknowledged."""
        before = self.acknowledged
        for client in self.clients:
            client.in_flight = in_flight
        self.ring.run_for(seconds)
        for client in self.clients:
            client.in_flight = 0
        return (self.acknowledged - before) / seconds

    @property
    def acknowledged(self) -> int:
        return sum(len(client.in_time) for client in self.clients)

    @property
    def others(self) -> Counter[str]:
        return sum((client.others for client in self.clients), Counter())


@pytest.mark.slow
def test_three_times_the_capacity_takes_little_of_it() -> None:
    crowd = Crowd()
    ring, seconds = crowd.ring, 5
    capacity = crowd.wait(32, 3)
    ring.run_for(2)
    assert not crowd.others
    before = crowd.acknowledged
    for client in crowd.clients:
        client.rate = round(3 * capacity / len(crowd.clients))
    for second in range(seconds):
        ring.run_for(1)
        assert ring.is_whole()
        if second == seconds // 2:
            change = ring.ask(1, "CREATE TABLE ks.meanwhile (k int PRIMARY KEY)")
    for client in crowd.clients:
        client.rate = 0
    ring.run_for(3)
    assert crowd.acknowledged - before >= 0.8 * capacity * seconds, crowd.others
    assert set(crowd.others) <= {"late", "OVERLOADED"}
    assert ring.reply(change).error is None
    assert not any(ring.node(index).hints.total for index in range(3))
    for client in crowd.clients:
        for key in client.in_time[::20]:
            assert sum(ring.here(index, "t", key) is not None for index in range(3)) >= 2


@pytest.mark.slow
def test_who_waits_for_answers_is_refused_nothing_however_long_it_takes() -> None:
    crowd = Crowd()
    for in_flight in range(20, 300, 20):
        crowd.wait(in_flight, 0.3)
    crowd.ring.run_for(12)
    # They have waited for longer than others would, and yet nothing has timed out here.
    assert set(crowd.others) == {"late"}
    assert not any(client.is_waiting for client in crowd.clients)
