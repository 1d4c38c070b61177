"""Reads from far replicas take few round trips, and return what near ones do."""

from __future__ import annotations

from random import Random

import pytest
from tests.harness.distant import LEADERS, MBIT, RING, Distant
from tests.harness.variants import sampled
from tests.harness.virtual_ring import LOSE, PASS, as_int

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.sim.client import CqlClient

pytestmark = pytest.mark.slow

BY_KEY = f"{LEADERS} AND sharding = {{'by': 'key', 'key': 'int'}}"
IN_24_RANGES = f"{LEADERS} AND sharding = {{'by': 'key', 'key': 'int', 'at': {[*range(1, 24)]}}}"
both_kinds = pytest.mark.parametrize("kind", [RING, LEADERS], ids=["ring", "leaders"])


def timed(ring: Distant, query: str) -> tuple[list[list[int | None]], float]:
    """The rows of a query through the second node, and its round trips of 150 ms."""
    promise = ring.ask(1, query)
    trips = ring.seconds_until(lambda: promise.is_kept) / 0.15
    assert promise.value.error is None
    return [list(map(as_int, row)) for row in promise.value.rows], trips


@pytest.mark.parametrize(
    ("kind", "is_on_both", "partitions", "rows"),
    sampled(
        [
            (*layout, *shape)
            for layout in ((RING, True), (RING, False), (LEADERS, True), (BY_KEY, False))
            for shape in ((3_200, 1), (640, 5), (1, 3_200))
        ],
        usual=[
            (RING, True, 640, 5),
            (RING, False, 1, 3_200),
            (LEADERS, True, 1, 3_200),
            (BY_KEY, False, 3_200, 1),
        ],
    ),
)
def test_a_count_of_a_hundred_chunks(
    kind: str, is_on_both: bool, partitions: int, rows: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CHUNK_KEYS_PER_PASS", 32)
    ring = Distant(kind, is_on_both=is_on_both)
    ring.put(range(1 + is_on_both), ring.mutations(range(partitions), rows))
    ring.link(150)
    found, trips = timed(ring, "SELECT count(*) FROM ks.t")
    assert found == [[3_200]]
    assert trips < 20


@pytest.mark.parametrize("kind", [RING, IN_24_RANGES], ids=["ring", "leaders"])
def test_small_ranges_and_many_keys_go_together(kind: str) -> None:
    ring = Distant(kind)
    for key in range(40):
        ring.done(0, f"INSERT INTO ks.t (k, c) VALUES ({key}, 0)")
    ring.link(150)
    moment = 0 if kind == RING else 5
    found, trips = timed(ring, "SELECT count(*) FROM ks.t")
    assert found == [[40]]
    assert trips < 3.5 + moment
    found, trips = timed(ring, f"SELECT k FROM ks.t WHERE k IN {tuple(range(20))}")
    assert sorted(found) == [[key] for key in range(20)]
    assert trips < 1.5 + moment


def test_a_small_limit_fetches_one_chunk() -> None:
    ring = Distant()
    ring.put([0, 1], ring.mutations(range(2_000)))
    ring.link(150)
    ring.seen.clear()
    assert len(timed(ring, "SELECT k FROM ks.t LIMIT 2")[0]) == 2
    ring.run_for(1)
    assert [one.verb for one in ring.seen if not one.is_reply] == [Verb.READ_RANGE]


@pytest.mark.parametrize(("partitions", "rows"), [(2_500, 1), (1, 2_500)])
def test_a_scan_on_a_narrow_link_leaves_room_for_writes(partitions: int, rows: int) -> None:
    ring = Distant(is_on_both=False)
    ring.put([0], ring.mutations(range(partitions), rows, 2_000))
    ring.link(150, 2 * MBIT)
    scan = ring.ask(1, "SELECT count(v) FROM ks.t")
    while not scan.is_kept:
        ring.done(1, "INSERT INTO ks.t (k, c) VALUES (-1, 0)")
    assert as_int(scan.value.rows[0][0]) == 2_500


@both_kinds
@pytest.mark.parametrize("query", ["", "WHERE k = 0", "WHERE k = 0 ORDER BY c DESC"])
def test_pieces_of_a_partition_show_one_state(kind: str, query: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHUNK_KEYS_PER_PASS", 4)
    ring = Distant(kind)

    def write(number: int):
        rows = [f"INSERT INTO ks.t (k, c, v) VALUES (0, {row}, intAsBlob({number}))" for row in range(60)]
        return ring.ask(number % 2, f"BEGIN UNLOGGED BATCH {'; '.join(rows)} APPLY BATCH")

    ring.reply(write(0))
    ring.link(150)
    reads = [ring.ask(index, f"SELECT v FROM ks.t {query}") for index in (0, 1)]
    for number in range(1, 12):
        write(number)
        ring.run_for(0.1)
    for read in reads:
        found = ring.reply(read).rows
        assert list(found) == [found[0]] * 60


@pytest.mark.parametrize("seed", sampled(range(3), usual=[0]))
def test_replicas_that_differ_from_the_surveyed_one(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHUNK_KEYS_PER_PASS", 8)
    ring, draw = Distant(), Random(seed)
    ring.done(0, "ALTER TABLE ks.t WITH read_repair = 'NONE'")
    ring.fate = lambda message: LOSE if message.verb in (Verb.WRITE, Verb.HINT) else PASS
    live = {}
    for key in range(60):
        sizes = [draw.choice([1, 2, 7, 8, 9]) if key else draw.randrange(90, 200) for _ in range(2)]
        for index, size in enumerate(sizes):
            ring.put([index], ring.mutations([key], size))
        low, high = sorted(draw.randrange(max(sizes)) for _ in range(2))
        ring.done(key % 2, f"DELETE FROM ks.t WHERE k = {key} AND c > {low} AND c <= {high}", Consistency.ONE)
        live[key] = [[key, row] for row in range(max(sizes)) if not low < row <= high]
    ring.link(20)
    keys = sorted(live, key=lambda key: ring.position("t", key))
    everything = [row for key in keys for row in live[key]]
    client = CqlClient(ring.world, [ring.machines[1]], moves=False)
    for query, expected in {
        "": everything,
        "LIMIT 77": everything[:77],
        "PER PARTITION LIMIT 3": [row for key in keys for row in live[key][:3]],
        "WHERE c > 5 ALLOW FILTERING": [row for row in everything if row[1] > 5],
        "WHERE k = 0 ORDER BY c DESC": live[0][::-1],
        f"WHERE k = 0 AND c IN {tuple(range(0, 200, 2))}": [row for row in live[0] if row[1] % 2 == 0],
        f"WHERE k IN {tuple(range(40))}": [row for key in range(40) for row in live[key]],
    }.items():
        found, state = [], None
        while not found or state:
            reply = ring.reply(
                client.execute(
                    f"SELECT k, c FROM ks.t {query}", page_size=100, paging_state=state, timeout_s=30
                )
            )
            assert reply.rows or state, reply
            found, state = found + [list(map(as_int, row)) for row in reply.rows], reply.paging_state
        assert found == expected, query


@pytest.mark.parametrize(
    "query", ["", f"WHERE k IN {tuple(range(30))} ORDER BY c DESC"], ids=["scan", "keys"]
)
def test_pieces_repair_the_replicas(query: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHUNK_KEYS_PER_PASS", 8)
    ring, draw = Distant(), Random(1)
    ring.fate = lambda message: LOSE if message.verb == Verb.COMPARE else PASS
    count = 0
    for key in range(30):
        sizes = [draw.choice([1, 7, 8, 9]) if key > 2 else draw.randrange(50, 150) for _ in range(2)]
        for index, size in enumerate(sizes):
            ring.put([index], ring.mutations([key], size))
        count += max(sizes)
    ring.link(150)
    assert ring.stored(0) != ring.stored(1)
    assert len(timed(ring, f"SELECT k, c FROM ks.t {query}")[0]) == count
    assert ring.stored(0) == ring.stored(1)
