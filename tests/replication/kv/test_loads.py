"""A load's piece on its way to the replicas. If this fails, a new table or index lacks keys."""

from __future__ import annotations

from random import Random

import pytest
from tests.harness.seated import Seated, cells_of, key, space
from tests.harness.virtual_ring import HOLD, LOSE, PASS
from tests.replication.kv.locking import NEW, once

from ourodb.base import limits
from ourodb.base.ports import DiskRoom
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import DISK_FULL, FAILED, LOAD, OK, TOO_LARGE
from ourodb.replication.ranges.replica.pieces import expanded, rows_piece, within
from ourodb.sim.disk import Conditions
from ourodb.storage.records.pieces import position_of

pytestmark = pytest.mark.slow

PIECE_KEYS = 4
LOADED_KEYS = limits.LOADED_PIECES_MAX * PIECE_KEYS


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", PIECE_KEYS)


def rows(count: int) -> dict[bytes, bytes]:
    return {key(number): b"%d" % number for number in range(count)}


def entries_for(loaded: dict[bytes, bytes]) -> int:
    ring = Seated(1, splits=[space(1)])
    client = ring.connect()
    client.load({key(1 << 20): None})
    before = ring.replica(0, key(0)).applied
    client.load(loaded)
    entries = ring.replica(0, key(0)).applied - before
    assert dict(client.scan(space(1), space(2))) == loaded
    return entries


@pytest.mark.parametrize("beyond", [0, 1])
def test_an_entry_has_bounds(beyond: int) -> None:
    assert entries_for(rows(LOADED_KEYS + beyond)) == 1 + beyond
    half = limits.LOADED_BYTES_MAX // 2 - 8 - len(key(0))
    assert entries_for({key(at): Random(at).randbytes(half + at * beyond) for at in (0, 1)}) == 1 + beyond


def test_a_piece_is_checked() -> None:
    ring = Seated(1)
    long_key, long_value = limits.GATEWAY_KEY_BYTES_MAX, bytes(limits.GATEWAY_VALUE_BYTES_MAX)
    for cells, status in [
        ([key(2, 2), NEW, key(1, 2), NEW], OK),
        ([key(1, 3).ljust(long_key), long_value], OK),
        ([key(1), NEW, key(2).ljust(long_key + 1), NEW], TOO_LARGE),
        ([key(1), long_value + b"."], TOO_LARGE),
        ([key(1), NEW, key(1), NEW], FAILED),
        ([key(1), NEW, key(2)], FAILED),
        ([key(1), NEW, key(1, 4), NEW], FAILED),
        ([None, NEW], FAILED),
        ([b"short", NEW], FAILED),
        ([bytes(9), NEW], FAILED),
    ]:
        assert ring.connect().ask(LOAD, cells).status == status


def test_a_full_disk_takes_only_deletions() -> None:
    ring = Seated(1)
    client = ring.connect()
    client.load(rows(9))
    ring.machines[0].disk.conditions = Conditions(space=DiskRoom.LOW)
    client.load(dict.fromkeys(rows(9)))
    assert client.ask(LOAD, [key(1), None, key(2), NEW]).status == DISK_FULL


@pytest.mark.parametrize("event", ["ranges", "split", "lagging split"])
def test_all_replicas_get_all_keys(event: str) -> None:
    ring, loaded = (
        Seated(splits=map(key, range(1, 20, 3)) if event == "ranges" else ()),
        rows(2 * LOADED_KEYS),
    )
    ring.lead(key(0), 1)
    client = ring.connect()
    if event == "split":
        once(ring, steps.LOAD, LOSE)
    elif event == "lagging split":
        ring.kill(2)
    number = client.send(LOAD, cells_of(loaded))
    if event == "split":
        ring.run_for(0.5)
        ring.split(key(50))
    assert client.wait(number).status == OK
    if event == "lagging split":
        ring.split(key(50))
        ring.start(2)
    ring.run_for(5)
    assert [ring.stored(index, space(1)) for index in range(3)] == [list(loaded)] * 3


def test_a_replica_that_fetches_later_keys_takes_a_load_from_the_entries() -> None:
    ring = Seated()
    ring.lead(key(0), 1)
    client, replica = ring.connect(), ring.replica(2, key(0))
    client.load({key(number, 2): bytes(100_000) for number in range(30)})
    ring.soon(2, lambda: replica.lifecycle.fetch_anew(ring.id(1)))
    ring.until(lambda: 0 < len(ring.stored(2, space(2))) < 30)
    ring.fate = lambda message: HOLD if message.receiver == 2 else PASS
    client.load(rows(9))
    ring.let_all_pass()
    ring.until(lambda: replica.is_whole)
    assert ring.stored(2, space(1)) == list(rows(9))


@pytest.mark.parametrize(("count", "mutations"), [(PIECE_KEYS, 3), (PIECE_KEYS + 1, 1)])
def test_only_a_large_piece_stays_one_when_it_is_cut(count: int, mutations: int) -> None:
    whole = [rows_piece(7, list(rows(count)), list(rows(count).values()), 9)]
    kept = within(whole, lambda position: position > position_of(key(0)))
    assert len(kept) == mutations
    assert [each.encode() for each in expanded(kept)] == [each.encode() for each in expanded(whole)[1:]]
    assert not within(whole, lambda position: False)


def test_a_part_that_takes_too_long_gets_smaller() -> None:
    ring, loaded = Seated(), {key(at): Random(at).randbytes(100_000) for at in range(20)}
    ring.lead(key(0), 1)
    ring.fate = lambda message: LOSE if len(message.body) > limits.MIB else PASS
    client = ring.connect()
    client.load(loaded)
    assert client.get(key(0), key(19)) == [loaded[key(0)], loaded[key(19)]]
