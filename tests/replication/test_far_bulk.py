"""Bulk work fills a far link. If this fails, a new data centre takes hours to fill, or clients time out meanwhile."""

from __future__ import annotations

from random import Random

import pytest
from tests.harness.distant import LEADERS, MBIT, RING, Distant
from tests.harness.variants import sampled
from tests.harness.virtual_ring import LOSE, PASS, TWICE, Message

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.replication.ring.streaming.row_forwarder import RowForwarder

pytestmark = pytest.mark.slow

both_kinds = pytest.mark.parametrize("kind", [RING, LEADERS], ids=["ring", "leaders"])
COPYING = (Verb.STREAM, Verb.REFILL)


def copy(ring: Distant, fate=lambda message: PASS) -> tuple[float, int]:
    """Give the second node a replica. Returns the seconds from the first request to the last reply, and the longest
    round trip that gossip has measured meanwhile.
    """
    times, trips = [], []

    def watching(message: Message) -> str:
        if message.verb not in COPYING:
            return PASS
        times.append(ring.now_s)
        trips.append(ring.node(1).peers.round_trips.longest_ms)
        return fate(message)

    ring.fate = watching
    ring.done(0, f"ALTER KEYSPACE ks WITH {ring.replication(1, 1)}")
    ring.seconds_until(lambda: times and ring.now_s > times[-1] + 15)
    assert ring.stored(1) == ring.stored(0)
    node = ring.node(1)
    for shared in (node.stream_receiver._pipelines, node.range_store._context.pipelines):
        assert shared.windows.of(ring.id(0)).in_flight == 0
    return times[-1] - times[0], max(trips)


@both_kinds
@pytest.mark.parametrize(("partitions", "rows"), [(2_000, 1), (1, 2_000)])
def test_streaming_fills_a_link_and_keeps_its_queue_short(kind: str, partitions: int, rows: int) -> None:
    ring = Distant(kind, is_on_both=False)
    ring.put([0], ring.mutations(range(partitions), rows, 10_000))
    ring.link(100, 20 * MBIT)
    seconds, trip_ms = copy(ring)
    assert 20_000_000 / seconds > 0.7 * 20 * MBIT
    assert trip_ms < 250


@both_kinds
def test_one_partition_crosses_a_wide_link_in_few_round_trips(kind: str) -> None:
    ring = Distant(kind, is_on_both=False)
    ring.put([0], ring.mutations([1], 2_000, 20_000))
    ring.link(150)
    trips = copy(ring)[0] / 0.15
    assert trips < 30


@pytest.mark.smoke
@both_kinds
def test_empty_tables_take_few_round_trips(kind: str) -> None:
    ring = Distant(kind, is_on_both=False, tables=10)
    ring.link(150)
    trips = copy(ring)[0] / 0.15
    assert trips < 25


@both_kinds
@pytest.mark.parametrize(("rows", "size"), [(1_000, 1_000), (12, 100_000)])
def test_nothing_times_out_on_a_narrow_link(kind: str, rows: int, size: int) -> None:
    ring = Distant(kind, is_on_both=False)
    ring.put([0], ring.mutations(range(rows), 1, size))
    ring.link(100, MBIT // 3)
    seconds, _ = copy(ring)
    assert rows * size / seconds > 0.7 * MBIT / 3
    assert ring.node(1).peers.expired == 0


@both_kinds
def test_lost_and_repeated_messages_and_forgotten_streams_lose_no_row(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "STREAM_CHUNK_ROWS_MAX", 3)
    monkeypatch.setattr(limits, "STREAM_CURSORS_MAX", 4)
    ring, draw = Distant(kind, is_on_both=False), Random(1)
    ring.put([0], [*ring.mutations(range(100), 7), *ring.mutations(range(100, 105), 2, 300_000)])
    ring.link(100)
    copy(ring, lambda message: draw.choices([PASS, LOSE, TWICE], [100, 1, 5])[0])


@both_kinds
@pytest.mark.parametrize("partitions", sampled([200, 1_000], usual=[200]))
def test_small_rows_fill_a_link(kind: str, partitions: int) -> None:
    ring = Distant(kind, is_on_both=False)
    ring.put([0], ring.mutations(range(partitions), 100, 128))
    rate = partitions * MBIT // 50
    ring.link(100, rate)
    seconds, _ = copy(ring)
    carried = sum(len(one.body) for one in ring.seen if one.verb in COPYING and one.is_reply)
    assert carried < partitions * 100 * 200
    assert carried / seconds > 0.7 * rate


@pytest.mark.parametrize("rate", [20 * MBIT, MBIT // 3])
def test_hints_fill_a_link(rate: int) -> None:
    ring = Distant()
    ring.link(150, rate)
    mutations, hints = ring.mutations(range(1_000), 1, max(rate // 150, 1_000)), ring.node(0).hints
    ring.put([0], mutations)
    for mutation in mutations:
        hints.add(ring.id(1), mutation)
    seconds = ring.seconds_until(lambda: not hints.total)
    share = sum(len(record) for _, record in ring.stored(0)) / seconds / rate
    assert share > 0.7
    assert ring.stored(1) == ring.stored(0)
    assert ring.node(0).peers.expired == 0


@pytest.mark.parametrize("lost", [(), (300, 420)])
def test_rows_are_handed_over_in_a_window_and_again_after_a_loss(lost: tuple[int, ...]) -> None:
    ring = Distant()
    ring.put([0], ring.mutations(range(1_000), 1, 10_000))
    ring.link(150)
    node, counts, numbers = ring.node(0), [], iter(range(10_000))
    ring.fate = lambda message: (
        LOSE
        if message.verb == Verb.HINT
        or (message.verb == Verb.WRITE and not message.is_reply and next(numbers) in lost)
        else PASS
    )
    RowForwarder(
        node.rows,
        node.ports.scheduler,
        node.pace,
        [(node.view.schema.table("ks", "t"), b"", None)],
        lambda table, mutation, now_s, done: node.coordinator.write(
            "ks", mutation, Consistency.ALL, now_s, done
        ),
        counts.append,
        now_s=lambda: node.ports.clock.wall_us() // 1_000_000,
    ).resume()
    trips = ring.seconds_until(lambda: counts) / 0.15
    assert lost or trips < 20
    assert counts == [1_000]
    assert ring.stored(1) == ring.stored(0)


@pytest.mark.parametrize("do_differ", [False, True])
def test_repair_overlaps_its_parts_and_its_tables(do_differ: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "COMPARED_ROWS_MAX", 10)
    ring = Distant(tables=10)
    ring.put([0, 1], [*ring.mutations(range(700)), *ring.mutations([700], 300)])
    if do_differ:
        for index in (0, 1):
            # The wide partition is more than the other replica takes into one part.
            ring.put(
                [index],
                [*ring.mutations(range(800 + index, 1_000, 2)), *ring.mutations([2_000 + index], 100)],
            )
    ring.link(150, 20 * MBIT)
    expected = sorted({*ring.stored(0), *ring.stored(1)})
    wish = ring.node(0).repairs.want("ks")
    ring.node(1).repairs.ask(wish)
    trips = (
        ring.seconds_until(lambda: all(ring.node(index).repairs.progress.is_done(wish) for index in (0, 1)))
        / 0.15
    )
    assert ring.stored(0) == ring.stored(1) == expected
    assert trips < (45 if do_differ else 15)
