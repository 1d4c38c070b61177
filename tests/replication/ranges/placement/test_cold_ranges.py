"""Which ranges merge by themselves.

If this fails, an emptied keyspace keeps all its ranges, borders that a user asked for vanish, or ranges flap.
"""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.replication.ranges.placement.neighbours import LEFT, Neighbours, split_at
from tests.replication.ranges.rings import KEYS, Bank

from ourodb.backup.range_replicas import settle
from ourodb.base import limits
from ourodb.cluster.gossip.features import RELEASE_3
from ourodb.cluster.metadata.commands import BeginMerge, PlaceRanges, SplitRange
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.errors import InvalidRequest

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def soon_cold(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MERGE_COLD_MS", 4_000)
    monkeypatch.setattr(limits, "MERGE_RETRY_MS", 1_000)


@pytest.mark.smoke
def test_token_ranges_on_different_nodes_merge_back_to_the_first_ones() -> None:
    bank = Bank(5)
    first = {one.id: (one.start, one.end) for one in bank.ranges}
    for key in range(5):
        bank.until(bank.is_placed)
        split_at(bank, key, is_automatic=True)
    moved = bank.range_of(4)
    stranger = next(node for node in bank.node(0).view.members if node not in moved.nodes)
    bank.node(0).metadata.submit_member(
        PlaceRanges(((moved.id, (stranger, *moved.nodes[1:])),)), lambda _: None
    )
    bank.until(lambda: len(bank.ranges) == len(first))
    bank.run_for(5)
    assert {one.id: (one.start, one.end) for one in bank.ranges} == first
    bank.check_copies({key: key for key in KEYS})


def test_ranges_that_split_by_size_merge_only_once_they_are_emptied() -> None:
    ring = Neighbours(1, 1)
    ring.node(0).range_store.split_past(2_000)
    for key in range(100, 200):
        ring.write(0, key, key)
    ring.run_for(60)
    assert len(ring.ranges) > 3
    assert not any(one.merged for one in ring.ranges)
    ring.done(0, "TRUNCATE ks.t")
    ring.until(lambda: len(ring.ranges) == 3)


def test_the_size_of_ranges_grows_with_their_number(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RANGE_SIZE_DOUBLES_AT", (4, 5, 6))
    ring = Neighbours(1, 1)
    ring.node(0).range_store.split_past(500)
    for key in range(100, 200):
        ring.write(0, key, key)
    ring.run_for(90)
    assert 4 < len(ring.ranges) <= 6
    monkeypatch.setattr(limits, "RANGE_SIZE_DOUBLES_AT", ())
    for key in range(100, 200):
        ring.write(0, key, key)
    ring.until(lambda: len(ring.ranges) > 7)


def test_the_borders_of_an_operator_stay() -> None:
    ring = Neighbours(1, 1)
    split_at(ring, 3)
    split_at(ring, 5, is_automatic=True)
    split_at(ring, 5)
    split_at(ring, 7, is_automatic=True)
    ring.run_for(15)
    assert len(ring.ranges) == 5
    assert ring.range_of(7) == ring.range_of(5)


@pytest.mark.parametrize("key", [LEFT, 5, None])
def test_requests_to_either_range_and_snapshots_put_the_merge_off(key: int | None) -> None:
    ring = Neighbours(1, 1)
    split_at(ring, 5, is_automatic=True)
    for _ in range(10):
        for _ in range(2 * limits.MERGE_COLD_PER_S if key else 0):
            ring.read(0, key)
        if key is None:
            settle(ring.node(0), lambda without: None)
        ring.run_for(1)
    assert len(ring.ranges) == 4
    for _ in range(12):
        ring.read(0, 5)
        ring.run_for(1)
    assert len(ring.ranges) == 3


def test_nothing_of_merges_enters_the_view_before_the_upgrade_is_finished() -> None:
    ring = Neighbours(1, 1)
    view = replace(ring.node(0).view, feature_level=RELEASE_3)
    after, _ = carry_out(view, SplitRange(1, ring.position("t", 5), is_automatic=True))
    assert not any(one.is_automatic for one in after.ranges.values())
    with pytest.raises(InvalidRequest, match="upgrade"):
        carry_out(view, BeginMerge(2, view.epoch))


def test_the_border_of_a_span_stays_as_long_as_the_span() -> None:
    ring = Neighbours(1, 1)
    place = ring.machines[0].data_center
    split_at(ring, 5, is_automatic=True)
    ring.done(
        0,
        f"ALTER KEYSPACE ks WITH replication = {{'class': 'NetworkTopologyStrategy', '{place}': 1}}"
        f" AND spans = [{{'from': 5, 'leaders': ['{place}']}}]",
    )
    ring.run_for(10)
    with pytest.raises(InvalidRequest, match="change its spans"):
        ring.merge(5)
    ring.done(0, "ALTER KEYSPACE ks WITH spans = []")
    ring.until(lambda: len(ring.ranges) == 3)
