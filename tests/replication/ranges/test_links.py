"""Keyspaces with leaders over narrow and long links, judged by the bytes that the simulated network carries.

If these fail, a leader floods a link with copies of its entries, or distance alone fails requests and deposes leaders.
"""

from __future__ import annotations

from itertools import combinations

import pytest
from msgspec import msgpack
from tests.harness.keyspaces import LEADERS, keyspace_cql
from tests.harness.variants import sampled
from tests.harness.virtual_ring import LOSE, PASS, Message, Ring

from ourodb.base import limits
from ourodb.base.limits import KIB, MIB
from ourodb.base.ports import DATA
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.raft.codec import decode_message
from ourodb.cluster.raft.timing import Timing
from ourodb.cluster.raft.window import Window
from ourodb.errors import Overloaded
from ourodb.sim.tasks import Promise
from ourodb.sim.workloads.stage import Reply

pytestmark = pytest.mark.slow

RATE = 2_500_000
"""20 Mbit/s."""


class Distant(Ring):
    """Three nodes that are far apart. ``keys`` are those whose ranges the first node leads."""

    def __init__(self, round_trip_ms: int = 100, rate: int | None = RATE, ranges: int = 3) -> None:
        super().__init__()
        sharding = {"by": "key", "key": "int", "at": list(range(10, 10 * ranges, 10))}
        self.done(0, keyspace_cql("ks", 3, LEADERS, f"sharding = {sharding}"))
        self.done(0, "CREATE TABLE ks.t (k int PRIMARY KEY, v blob)")
        self.run_for(3)
        for one, other in combinations(range(3), 2):
            self.world.network.set_link(one, other, round_trip_ms, rate)
        self.run_for(8)
        led = [each.range for each in self.node(0).range_store.replicas.values() if each.leads]
        keys = sorted(range(10 * ranges), key=lambda key: key % 10)
        self.keys = [key for key in keys if any(each.has(self.position("t", key)) for each in led)]
        self._written = 0
        for index in range(3):
            assert self.reply(self.write(1, index)).error is None

    def write(self, size: int, through: int = 0) -> Promise[Reply]:
        self._written += 1
        values = self.keys[self._written % len(self.keys)].to_bytes(4, "big"), bytes(size)
        return self.ask(through, "INSERT INTO ks.t (k, v) VALUES (?, ?)", values=values, is_prepared=True)

    def load(self, size: int, count: int, rate: float, through: int = 0) -> list[Exception]:
        """Write at a rate of bytes without waiting for answers, and return the errors."""
        promises = []
        for _ in range(count):
            promises.append(self.write(size, through))
            self.run_for(size / rate)
            assert self.is_whole()
        return [reply.error for reply in map(self.reply, promises) if reply.error is not None]

    def carried(self, source: int, target: int) -> int:
        return self.world.network.channel(source, target).carried_bytes

    def terms(self) -> list[list[int]]:
        nodes = map(self.node, range(3))
        return [
            [node.metadata._consensus.term, *(each.term for each in node.range_store.replicas.values())]
            for node in nodes
        ]

    def catch_up(self) -> None:
        """Wait until all logs are equal. No node may count as DOWN meanwhile, and the windows end empty."""
        for _ in range(300):
            self.run_for(0.1)
            assert self.is_whole()
            ends = [{n: r.applied for n, r in self.node(i).range_store.replicas.items()} for i in range(3)]
            windows = self.node(0).foundation.range_logs.windows.values()
            if ends[0] == ends[1] == ends[2] and not any(each.bytes or each.waiting for each in windows):
                return
        pytest.fail("the followers don't catch up")


@pytest.mark.parametrize(
    ("size", "count", "ranges", "through"),
    [
        (4 * KIB, 1_200, 3, 0),
        pytest.param(4 * KIB, 1_200, 48, 1, marks=pytest.mark.soak),
        (MIB, 16, 3, 0),
        (MIB, 16, 48, 1),
    ],
)
def test_at_70_percent_of_the_link_no_write_fails_and_each_crosses_it_once(
    size: int, count: int, ranges: int, through: int
) -> None:
    ring = Distant(ranges=ranges)
    paths = [(0, 1), (0, 2), (1, 0)] if through else [(0, 1), (0, 2)]
    terms, before = ring.terms(), [ring.carried(*path) for path in paths]
    assert ring.load(size, count, 0.7 * RATE, through) == []
    ring.catch_up()
    factors = [(ring.carried(*path) - was) / (size * count) for path, was in zip(paths, before, strict=True)]
    assert all(1 < factor <= 1.2 for factor in factors), factors
    assert ring.terms() == terms


def test_an_overfull_link_causes_no_copies_and_no_elections() -> None:
    ring = Distant(ranges=48)
    terms, before = ring.terms(), ring.carried(0, 1)
    assert ring.load(MIB, 40, 4 * RATE), "the link can't carry these in time"
    ring.catch_up()
    assert ring.carried(0, 1) - before <= 1.2 * 40 * MIB
    assert ring.terms() == terms


def test_a_follower_that_catches_up_leaves_room_for_requests() -> None:
    ring = Distant(ranges=24)
    ring.kill(2)
    assert ring.load(128 * KIB, 120, 0.7 * RATE) == []
    before = ring.carried(0, 2)
    ring.start(2)
    assert ring.load(100, 24, 400, through=2) == []
    assert ring.carried(0, 2) - before > 0.7 * RATE * 6
    ring.catch_up()
    assert ring.carried(0, 2) - before <= 1.2 * 120 * 128 * KIB


def test_one_loss_costs_one_window_however_many_messages_are_refused() -> None:
    ring = Distant()
    arrived = []

    def lose_the_third(message: Message) -> str:
        if message.verb != Verb.COPY or message.receiver != 1 or len(message.body) < KIB:
            return PASS
        arrived.append(len(message.body) // (4 * KIB))
        return LOSE if len(arrived) == 3 else PASS

    ring.fate = lose_the_third
    assert ring.load(4 * KIB, 30, RATE) == []
    ring.catch_up()
    assert 30 < sum(arrived) <= 30 + 28


def test_followers_of_older_releases_get_lost_entries_and_lost_probes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def decode_without_attempt(data: bytes) -> object:
        fields = msgpack.decode(data)
        fields.pop("attempt", None)
        return decode_message(msgpack.encode(fields))

    monkeypatch.setattr("ourodb.replication.ranges.store.decode_message", decode_without_attempt)
    ring = Distant()
    ring.fate = lambda message: LOSE if message.receiver == 1 and len(message.body) > KIB else PASS
    assert ring.load(4 * KIB, 10, 16 * KIB) == []
    ring.fate = lambda message: PASS
    ring.catch_up()


def test_a_dropped_keyspace_leaves_the_window_to_others() -> None:
    ring = Distant(ranges=12)
    for _ in range(8):
        ring.write(MIB)
    ring.run_for(0.1)
    ring.done(0, "DROP KEYSPACE ks")
    ring.catch_up()


def test_a_write_that_a_full_lane_sheds_goes_to_no_other_node() -> None:
    ring = Distant(rate=RATE // 10)
    peers = ring.node(1).peers
    filler = peers.message(Verb.PING, bytes(limits.PEER_QUEUE_BYTES_MAX[DATA] // 2 - KIB))
    assert all(peers.links[ring.id(0)].send(DATA, filler) for _ in range(2))
    ring.seen.clear()
    assert isinstance(ring.reply(ring.write(32 * KIB, 1)).error, Overloaded)
    assert not any(message.verb == Verb.RANGE_WRITE for message in ring.seen)


@pytest.mark.parametrize("through", [0, 1])
def test_a_large_schema_change_holds_up_no_heartbeats(through: int) -> None:
    ring = Distant(rate=RATE // 10)
    terms, before = ring.terms(), ring.carried(0, 2) + ring.carried(1, 2)
    ring.done(through, f"ALTER TABLE ks.t WITH comment = '{'x' * 600_000}'")
    ring.catch_up()
    assert ring.terms() == terms
    assert ring.carried(0, 2) + ring.carried(1, 2) - before < 1.5 * 600_000, "one copy, and heartbeats"


@pytest.mark.parametrize("round_trip_ms", sampled([300, 800, 1_200], usual=[300, 1_200]))
def test_distant_nodes_serve_every_kind_of_request_and_elect_leaders(round_trip_ms: int) -> None:
    ring = Distant(round_trip_ms, None)
    ring.run_for(20)
    terms, key = ring.terms(), ring.keys[0]
    ring.done(1, keyspace_cql("ring", 3))
    ring.done(2, "CREATE TABLE ring.t (k int PRIMARY KEY, v blob)")
    for index, table in ((1, "ks.t"), (2, "ks.t"), (1, "ring.t"), (2, "ring.t")):
        insert = f"INSERT INTO {table} (k, v) VALUES ({key}, 0x00)"
        ring.done(index, insert)
        ring.done(index, f"UPDATE {table} SET v = 0x01 WHERE k = {key} IF v = 0x00")
        ring.done(index, f"BEGIN BATCH {insert}; DELETE FROM {table} WHERE k = {ring.keys[1]}; APPLY BATCH")
        ring.done(index, f"SELECT * FROM {table}")
    assert ring.terms() == terms
    ring.kill(0)
    ring.run_for(25 * round_trip_ms / 1000)
    assert ring.reply(ring.write(1, 1)).error is None
    ring.done(2, "DROP TABLE ring.t")


def test_a_second_large_entry_leaves_before_the_first_is_acknowledged() -> None:
    window = Window(2, Timing(), 0)
    window.bytes = MIB
    window.acknowledged(550, MIB)
    window.bytes = MIB
    assert window.admits(1)
    window.bytes = 2 * MIB
    assert not window.admits(1)
