"""Flushed values in ranges' sizes. If this fails, a large append fills one range, or loses rows in a split."""

from __future__ import annotations

import pytest
from tests.harness.seated import Client, Seated, key
from tests.replication.kv.locking import A, C, far_ranges, flushed, has_flushed, lock

from ourodb.base import limits
from ourodb.errors import OuroError
from ourodb.replication.ranges.placement import auto_split
from ourodb.replication.ranges.replica.intent_blocks import Layer

pytestmark = pytest.mark.slow

RANGE_BYTES = 30_000
APPENDED = {key(number): b"%200d" % number for number in range(6_000, 6_400)}


@pytest.fixture
def far(monkeypatch: pytest.MonkeyPatch) -> Seated:
    """Blocks have seven keys, so that most splits fall inside one."""
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 7)
    monkeypatch.setattr(auto_split, "TICKS", 1)
    ring = far_ranges()
    for index in range(len(ring.machines)):
        ring.node(index).range_store.split_past(RANGE_BYTES)
    return ring


def measured(ring: Seated, row: bytes) -> tuple[int, int]:
    """The keys and bytes of a row's range, as machine 2 estimates them."""
    node, number, found = ring.node(2), ring.range_of(row).id, []
    ring.soon(2, lambda: node.range_store._sizes.measure(node.view, [number], found.append))
    ring.until(lambda: found)
    return found[0][number]


def rows_by_range(ring: Seated) -> list[int]:
    numbers = [ring.range_of(each).id for each in APPENDED]
    return [numbers.count(number) for number in dict.fromkeys(numbers)]


def append(ring: Seated) -> Client:
    """Flush the rows slowly enough that ranges split in between, and wait until the last split."""
    client, rows = ring.connect(), list(APPENDED.items())
    for at in range(0, len(rows), 50):
        flushed(client, dict(rows[at : at + 50]))
        ring.run_for(1)
    ring.run_for(5)
    return client


@pytest.mark.parametrize("commits", [True, False])
def test_an_append_splits_its_range_before_it_commits(far: Seated, commits: bool) -> None:
    client = append(far)
    counts = rows_by_range(far)
    assert len(counts) >= 4
    assert max(counts) * 200 < RANGE_BYTES
    assert min(counts) * 200 > RANGE_BYTES / 5
    assert set(far.connect().get(*APPENDED)) == {None}
    client.commit({}) if commits else client.close()
    assert far.connect().get(*APPENDED) == [value if commits else None for value in APPENDED.values()]
    far.until(lambda: not has_flushed(far))
    for index in (1, 2, 3):
        assert [each for each in far.stored(index, A[:8]) if each in APPENDED] == list(APPENDED) * commits
    assert rows_by_range(far) == counts


def test_a_range_splits_while_a_commit_is_unresolved(far: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as resting:
        resting.setattr(limits, "RESOLUTIONS_AT_ONCE_MAX", 0)
        at_us = flushed(far.connect(), APPENDED).commit({})
        far.until(lambda: max(rows_by_range(far)) * 200 < RANGE_BYTES)
        assert not APPENDED.keys() & far.stored(2, A[:8])
    assert far.connect().get(*APPENDED) == list(APPENDED.values())
    assert set(far.connect().get(*APPENDED, moment=at_us - 1)) == {None}
    far.until(lambda: not has_flushed(far))


def test_flushed_values_weigh_about_as_much_as_their_rows(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Their values are short, like those of index entries. A second estimate reads no block."""
    rows, before = dict.fromkeys(list(APPENDED)[:100], b"12345678"), measured(far, C)
    client = flushed(far.connect(), rows)
    keys, size = measured(far, C)
    with monkeypatch.context() as patch:
        patch.setattr(Layer, "ending_in", lambda *_: iter(()))
        assert measured(far, C) == (keys, size)
    client.commit({})
    far.until(lambda: not has_flushed(far))
    assert keys == measured(far, C)[0] == before[0] + len(rows)
    assert 0.7 < size / measured(far, C)[1] < 1.3


def test_flushed_locks_and_deletions_weigh_nothing(far: Seated) -> None:
    before, client = measured(far, C), far.connect()
    lock(client, *APPENDED)
    flushed(flushed(client), dict.fromkeys(APPENDED))
    assert measured(far, C) == before


def test_no_merge_undoes_such_a_split(far: Seated) -> None:
    append(far)
    last, outcomes = far.range_of(max(APPENDED)), []
    leader = next(index for index in (1, 2, 3) if far.replica(index, max(APPENDED)).leads)
    merges = far.node(leader).range_store.auto_merge
    merges.split_bytes = RANGE_BYTES // 2
    far.soon(leader, lambda: merges.merge(last.id, outcomes.append))
    far.until(lambda: outcomes)
    assert isinstance(outcomes[0], OuroError)
    assert "would be split again" in str(outcomes[0])
