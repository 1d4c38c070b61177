"""A GET of many keys, beside a dict. If this fails, an index scan has wrong rows, or pays a get or a seek for each."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest
from tests.harness.seated import Client, Seated, key
from tests.replication.kv.locking import held_commit

from ourodb.base import limits
from ourodb.replication.kv.messages.protocol import GET, MORE, MOVED, NEWEST, OK
from ourodb.sim.disk import SimStore
from ourodb.storage.engine.families import DATA, PAST

ROWS, BATCH = 6_000, 1_000
SINGLE = limits.GATEWAY_SINGLE_GETS


def roughly(numbers: range, distance: int) -> list[int]:
    chance = Random(1)
    return sorted(numbers, key=lambda number: number + chance.randrange(distance))


def rows(numbers: range | list[int], value: bytes = b"") -> dict[bytes, bytes | None]:
    return {key(number): b"%d%b" % (number, value) for number in numbers}


@pytest.fixture
def costs(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Counts what the stores are asked for. The keys of a multi-get also count as gets."""
    counts: Counter[str] = Counter()
    get, get_all, scan = SimStore.get, SimStore.get_all, SimStore.scan

    def counted_get(store, family, wanted):
        counts["gets"] += family == DATA
        return get(store, family, wanted)

    def counted_get_all(store, family, keys, bytes_max):
        counts["multi-gets"] += 1
        counts["unsorted"] += keys != sorted(keys)
        return get_all(store, family, keys, bytes_max)

    def counted_scan(store, family, start, end, **options):
        name = {DATA: "row", PAST: "history"}.get(family)
        counts[f"{name} seeks"] += 1
        for pair in scan(store, family, start, end, **options):
            counts[f"{name} steps"] += 1
            yield pair

    monkeypatch.setattr(SimStore, "get", counted_get)
    monkeypatch.setattr(SimStore, "get_all", counted_get_all)
    monkeypatch.setattr(SimStore, "scan", counted_scan)
    return counts


@pytest.fixture(scope="module")
def table() -> Client:
    client = Seated(1).connect()
    client.commit(rows(range(ROWS)))
    return client


def read(client: Client, numbers: range | list[int], costs: Counter[str]) -> None:
    """One request answers all keys."""
    costs.clear()
    assert client.ok(GET, map(key, numbers)).cells == [b"%d" % number for number in numbers]


@pytest.mark.parametrize(
    "numbers",
    [
        range(BATCH),
        range(BATCH, 0, -1),
        range(0, 3 * BATCH, 3),
        roughly(range(BATCH), 50),
        roughly(range(BATCH), 50)[::-1],
        Random(1).sample(range(BATCH), BATCH),
        [*range(500), *range(5_000, 5_500)],
    ],
    ids=["ascending", "descending", "every third", "rough", "roughly descending", "shuffled", "two runs"],
)
def test_dense_keys_are_scanned_in_any_order(table, costs, numbers) -> None:
    read(table, numbers, costs)
    assert costs["gets"] <= 2 * SINGLE
    assert costs["row seeks"] <= 4
    assert costs["row steps"] <= 3 * BATCH


def test_a_scan_begins_after_scattered_keys_and_ends_before_them(table, costs) -> None:
    """So does a batch from the middle of an index whose order is only roughly that of the rows."""
    read(table, roughly(range(ROWS), 800)[2_000 : 2_000 + BATCH], costs)
    assert costs["gets"] < BATCH // 4
    read(table, [*range(0, 2_000, 50), *range(2_000, 2_900), *range(3_000, ROWS, 50)], costs)
    assert costs["gets"] < BATCH // 5
    assert costs["row steps"] < 1.2 * BATCH


def test_scattered_keys_take_sorted_multi_gets_and_few_probes(table, costs) -> None:
    numbers = Random(1).sample(range(0, ROWS, 10), 600)
    read(table, numbers, costs)
    assert costs["gets"] > 580
    assert costs["multi-gets"] <= 10
    assert costs["unsorted"] == 0
    assert costs["row seeks"] <= 6
    assert costs["row steps"] < 100


@pytest.mark.parametrize("count", [1, SINGLE])
def test_a_few_keys_take_only_their_gets(table, costs, count) -> None:
    read(table, range(count), costs)
    assert +costs == {"gets": count}


def test_a_scan_for_keys_waits_only_for_their_own_intents(costs) -> None:
    ring = Seated()
    ring.lead(key(1), 1)
    writer, reader, other = [ring.connect() for _ in range(3)]
    writer.commit(rows(range(400)))
    commit = held_commit(ring, writer, rows([201], b"new"))
    waiting = other.send(GET, map(key, range(400)))
    read(reader, range(0, 400, 2), costs)
    assert costs["row steps"] > 300
    assert waiting not in other.answers
    ring.let_all_pass()
    assert writer.wait(commit).status == OK
    assert other.wait(waiting).cells[201] == b"201new"


@pytest.mark.parametrize("narrow", [0, SINGLE], ids=["all wide", "wide after the first"])
def test_wide_rows_are_answered_in_the_order_of_the_request(costs, monkeypatch, narrow) -> None:
    """The keys descend, so a sorted read that runs out of room has the wrong end of them."""
    monkeypatch.setattr(limits, "GATEWAY_ANSWER_BYTES_MAX", 50_000)
    client, state = Seated(1).connect(), rows(range(BATCH), bytes(1_000)) | rows(range(BATCH - narrow, BATCH))
    client.commit(state)
    keys = sorted(state, reverse=True)
    costs.clear()
    first = client.ok(GET, keys)
    assert (first.flags, first.cells) == (MORE, [state[each] for each in keys[: len(first.cells)]])
    assert len(first.cells) >= SINGLE
    costs.clear()
    assert client.get(*keys) == [state[each] for each in keys]
    assert costs["gets"] + costs["row steps"] < (2.1 if narrow else 1.1) * BATCH


@pytest.mark.parametrize("commit_rows", [10, 500], ids=["single entries", "groups"])
def test_changed_rows_are_read_beside_their_history(costs, commit_rows) -> None:
    ring = Seated(1)
    client, before = ring.connect(), rows(range(BATCH))
    moment = client.commit(before)
    for period in range(2):
        for first in range(period * 500, period * 500 + 500, commit_rows):
            client.commit(rows(range(first, first + commit_rows), b"later"))
        ring.let_pass(500)
    seeks_max = 8 if commit_rows < limits.GROUP_KEYS else 8 + BATCH // limits.GROUP_KEYS + 2
    for is_backward in (False, True):
        costs.clear()
        expected = sorted(before.items(), reverse=is_backward)
        assert client.scan(key(0), key(BATCH), moment=moment, count=2_000, backward=is_backward) == expected
        assert 0 < costs["history seeks"] <= seeks_max
        costs.clear()
        assert client.ok(GET, dict(expected), moment=moment).cells == [value for _, value in expected]
        assert 0 < costs["history seeks"] <= seeks_max + 2 * SINGLE


@pytest.mark.parametrize("seed", range(4))
def test_any_keys_at_any_moment_equal_a_dict(seed, monkeypatch) -> None:
    """Runs, repeated and absent keys, dead spans, cold keys and full answers, in one or several ranges."""
    chance = Random(seed)
    for name, value in {"GATEWAY_SINGLE_GETS": 1 + seed, "GROUP_KEYS": 4, "DEAD_SPAN_KEYS": 4}.items():
        monkeypatch.setattr(limits, name, value)
    if seed % 2:
        monkeypatch.setattr(limits, "GATEWAY_ANSWER_BYTES_MAX", 1_500)
        monkeypatch.setattr(limits, "GATEWAY_SCAN_KEYS_MAX", 100)
        monkeypatch.setattr(limits, "PAST_STEPS_MAX", 2)
    ring = Seated(1, seed=seed, splits=[key(100), key(110)][: seed & 2])
    ring.machines[0].disk.conditions.later_one_in = 5

    def some_keys() -> list[bytes]:
        first = chance.randrange(250)
        run = range(first, first + chance.choice([3, 30, 120]), chance.choice([1, 1, 2, 9]))
        return [*map(key, run), *map(key, chance.choices(range(370), k=chance.choice([0, 10])))]

    client, states = ring.connect(), {NEWEST: {}}
    for step in range(25):
        kinds = chance.choice([[None], [None, MOVED, b"x"], [b"%d" % step], [b"y", bytes([step]) * 700]])
        writes = {each: chance.choice(kinds) for each in some_keys()}
        states[NEWEST] = states[client.commit(writes)] = states[NEWEST] | writes
        ring.let_pass(chance.choice([0, 0, 200]))
        for moment in chance.choices(list(states), k=4):
            keys = some_keys() + some_keys()
            keys = chance.choice([keys, keys[::-1], chance.sample(keys, len(keys))])
            assert client.get(*keys, moment=moment) == [states[moment].get(each) or None for each in keys]
