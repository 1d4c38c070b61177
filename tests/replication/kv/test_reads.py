"""GET and SCAN show exactly the commits up to their moment, wherever the rows lie and whatever happens to them."""

from __future__ import annotations

import random

import pytest
from tests.harness.seated import Client, Seated, cells_of, key, space
from tests.harness.variants import sampled
from tests.harness.virtual_ring import HOLD, LOSE, PASS, everything_passes
from tests.replication.kv.locking import held_commit, is_timestamp_request
from tests.replication.ranges.rings import sources_give_no_history

from ourodb.base import limits
from ourodb.cluster.metadata.commands import PlaceRanges
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    BUSY,
    GET,
    HISTORY_GONE,
    MOMENT,
    MORE,
    MOVED,
    NEW,
    NEWEST,
    NO_WAIT,
    OK,
    PATIENT,
    SCAN,
)

KEYS = sorted(
    {
        space(1) + one + other
        for one in (b"", b"\0", b"\1", b"a", b"\xff")
        for other in (b"", b"\0", b"\1", b"@", b"\xff")
    }
)
"""Prefixes of each other, with the bytes that positions escape or end with."""


class Model:
    """A dict for each moment, beside the store."""

    def __init__(self, client: Client, seed: int) -> None:
        self.client = client
        self.chance = random.Random(seed)
        self.states: dict[int, dict[bytes, bytes | None]] = {NEW: {}}

    def step(self) -> None:
        chance, client = self.chance, self.client
        values = [None, MOVED, *(chance.randbytes(size) for size in (1, 5, 9, 49, 50, 51))]
        writes = {each: chance.choice(values) for each in chance.sample(KEYS, chance.randint(1, 8))}
        at_us = client.commit(writes)
        self.states[at_us - 1] = self.states[NEW]
        self.states[NEW] = self.states[NEWEST] = self.states[at_us] = {**self.states[NEW], **writes}
        for moment in (chance.choice((NEW, NEWEST)), chance.choice(list(self.states))):
            state = self.states[moment]
            keys = chance.choices(KEYS, k=chance.randint(1, 9))
            assert client.get(*keys, moment=moment) == [state.get(each) or None for each in keys]
            assert client.get(keys[0], moment=moment) == [state.get(keys[0]) or None]
            first, end = sorted(chance.choices([space(0), *KEYS, b"\xff"], k=2))
            backward = chance.random() < 0.5
            rows = sorted(
                (pair for pair in state.items() if pair[1] and first <= pair[0] < end), reverse=backward
            )
            assert (
                client.scan(first, end, moment=moment, count=chance.randint(1, 6), backward=backward) == rows
            )


@pytest.fixture
def small_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "GATEWAY_GET_KEYS_MAX", 4)
    monkeypatch.setattr(limits, "GATEWAY_SCAN_KEYS_MAX", 4)
    monkeypatch.setattr(limits, "GATEWAY_ANSWER_BYTES_MAX", 50)
    monkeypatch.setattr(limits, "GROUP_KEYS", 2)


@pytest.mark.usefixtures("small_answers")
def test_reads_equal_a_dict_on_one_node() -> None:
    model = Model(Seated(1, splits=KEYS[5::6]).connect(), 1)
    for _ in range(40):
        model.step()


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(4), usual=[0, 1]))
def test_reads_equal_a_dict_through_splits_merges_moves_and_elections(
    seed: int, request: pytest.FixtureRequest
) -> None:
    if seed % 2:
        request.getfixturevalue("small_answers")
    ring = Seated(4, seed=seed)
    ring.move(KEYS[0], 1, 0, 2)
    for machine in ring.machines:
        machine.disk.conditions.later_one_in = 2
        machine.jump(machine.index * 300_000 * (-1) ** seed)
    model = Model(ring.connect(), seed)
    for event in (
        lambda: ring.split(KEYS[7]),
        lambda: ring.split(KEYS[14]),
        lambda: ring.move(KEYS[0], 1, 0, 2),
        lambda: ring.move(KEYS[7], 1, 0, 2),
        lambda: ring.lead(KEYS[7], 0),
        lambda: ring.merge(KEYS[7]),
        lambda: ring.move(KEYS[14], 3, 2, 1),
        lambda: ring.kill(1),
        lambda: ring.start(1),
    ):
        ring.run_for(1)
        ring.until(lambda: not any(each.target_replicas for each in ring.node(0).view.ranges.values()))
        event()
        for _ in range(12):
            model.step()


def test_answers_are_bounded_also_among_deleted_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "GATEWAY_SCAN_KEYS_MAX", 5)
    client = Seated(1).connect()
    large = bytes(limits.GATEWAY_ANSWER_BYTES_MAX - 1)
    client.commit({key(at): None if at < 7 else large for at in range(10)})
    answer = client.ok(SCAN, [key(0), key(10)], count=10)
    assert (answer.flags, answer.cells) == (MORE, [key(4) + b"\0"])
    assert client.ok(SCAN, [key(5), key(10)], count=10).cells == [key(7), large, key(7) + b"\0"]
    assert client.ok(GET, [key(7), key(8), key(9)]).cells == [large, large]


@pytest.mark.parametrize("verb", [GET, SCAN])
def test_answers_are_bounded_also_among_groups_of_old_values(
    verb: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "GROUP_KEYS", 2)
    monkeypatch.setattr(limits, "GATEWAY_SCAN_KEYS_MAX", 40)
    client, keys = Seated(1).connect(), [key(at) for at in range(10)]
    moment = client.commit(dict.fromkeys(keys, b"old"))
    client.commit(dict.fromkeys(keys))
    answer = client.ok(verb, keys if verb == GET else [key(0), key(10)], count=10, moment=moment)
    assert (answer.flags, answer.cells.count(b"old")) == (MORE, 7 if verb == GET else 3)
    assert client.get(*keys, moment=moment) == [b"old"] * 10


def test_a_confirmed_leader_answers_timestamp_requests_and_reads_without_its_followers() -> None:
    ring = Seated()
    ring.lead(key(1), 1)
    client = ring.connect()
    client.commit({key(1): b"value"})
    client.get(key(1))
    ring.seen.clear()
    ring.fate = lambda message: LOSE if message.verb == Verb.COPY else PASS
    assert client.get(key(1)) == [b"value"]
    assert sum(map(is_timestamp_request, ring.seen)) == 1


def test_a_read_waits_only_for_commits_in_flight_on_its_keys() -> None:
    ring = Seated()
    ring.lead(key(1), 1)
    writer, other, *readers = [ring.connect() for _ in range(5)]
    earlier = writer.commit({key(1): b"old"})
    commit = held_commit(ring, writer, {key(1): b"new", key(2): b"new"})
    asked = [
        readers[0].send(GET, [key(1)]),
        readers[1].send(GET, [key(1)], moment=NEWEST),
        readers[2].send(SCAN, [key(0), key(2)], count=9),
    ]
    assert other.get(key(1), moment=earlier) == [b"old"]
    assert other.get(key(3)) == [None]
    assert other.ask(SCAN, [key(0), key(2)], flags=NO_WAIT).status == BUSY
    assert other.scan(key(0), key(1)) == []
    assert [len(reader.answers) for reader in readers] == [1, 1, 1]
    ring.let_all_pass()
    assert writer.wait(commit).status == OK
    assert [reader.wait(number).cells[-1] for reader, number in zip(readers, asked, strict=True)] == [
        b"new"
    ] * 3


@pytest.mark.slow
@pytest.mark.parametrize("verb", [GET, SCAN])
def test_a_read_on_its_way_follows_a_split(verb: int) -> None:
    ring = Seated(4)
    ring.move(key(1), 1, 2, 3)
    client = ring.connect()
    moment = client.commit({key(1): b"left", key(8): b"right"})
    ring.fate = lambda message: HOLD if message.verb == Verb.SEAT_READ else PASS
    number = client.send(verb, [key(1), key(8 if verb == GET else 9)], moment=moment, count=9)
    ring.until(lambda: ring.held)
    ring.fate = everything_passes
    ring.split(key(5))
    ring.connect().commit({key(8): None})
    ring.let_in()
    assert [cell for cell in client.wait(number).cells if cell.isalpha()] == [b"left", b"right"]


@pytest.mark.slow
def test_a_scan_with_no_wait_gives_up_on_a_silent_range_and_drops_its_late_answer() -> None:
    ring = Seated(4)
    ring.move(key(1), 1, 2, 3)
    client = ring.connect()
    moment = client.commit({key(1): b"value"})
    assert client.get(key(1)) == [b"value"]
    assert client.ok(SCAN, [key(0), key(9)], moment=moment, flags=NO_WAIT).cells == [key(1), b"value"]
    ring.fate = lambda message: HOLD if message.verb == Verb.SEAT_READ else PASS
    assert client.ask(SCAN, [key(0), key(9)], moment=moment, flags=NO_WAIT).status == BUSY
    number = client.send(GET, [key(2)], moment=moment)
    ring.run_for(0.1)
    ring.let_all_pass()
    assert client.wait(number).cells == [None]


@pytest.mark.slow
def test_a_patient_scan_outwaits_a_slow_range_but_not_a_silent_one() -> None:
    ring = Seated(4)
    ring.move(key(1), 1, 2, 3)
    client = ring.connect()
    moment = client.commit({key(1): b"value"})
    assert client.get(key(1)) == [b"value"]
    ring.fate = lambda message: HOLD if message.verb == Verb.SEAT_READ else PASS
    number = client.send(SCAN, [key(0), key(9)], moment=moment, flags=NO_WAIT | PATIENT)
    ring.run_for(0.1)
    ring.let_all_pass()
    assert client.wait(number).cells == [key(1), b"value"]
    ring.fate = lambda message: HOLD if message.verb == Verb.SEAT_READ else PASS
    assert client.ask(SCAN, [key(0), key(9)], moment=moment, flags=NO_WAIT | PATIENT).status == BUSY


def test_a_range_whose_time_a_backup_has_lifted_hides_no_commit() -> None:
    ring = Seated(1, splits=[key(5)])
    client = ring.connect()
    lifted_us = client.commit({key(9): b"old"}) + 60_000_000
    ring.soon(0, lambda: ring.replica(0, key(9)).advance(lifted_us, lambda error: None))
    assert client.commit({key(9): b"new"}) > lifted_us
    ring.take_seat(0)
    client = ring.connect()
    moment = client.moment()
    client.commit({key(1): b"later"})
    assert client.get(key(1), key(9), moment=moment) == [None, b"new"]


@pytest.mark.slow
@pytest.mark.parametrize("moment", [NEW, NEWEST])
def test_a_deposed_seat_gives_no_answer(moment: int) -> None:
    ring = Seated()
    ring.lead(key(1), 1)
    old = ring.connect()
    old.commit({key(1): b"old"})
    ring.lagging.add(0)
    ring.run_for(4)
    ring.take_seat(1)
    ring.connect().commit({key(1): b"new"})
    with pytest.raises(ConnectionResetError):
        old.get(key(1), moment=moment)
    assert len(ring.ended) == 1


@pytest.mark.slow
def test_a_read_outlasts_a_paused_leader_and_fails_without_a_majority() -> None:
    ring = Seated(4)
    ring.move(key(1), 1, 2, 3)
    ring.lead(key(1), 1)
    client = ring.connect()
    moment = client.commit({key(1): b"value"})
    ring.machines[1].pause()
    assert client.get(key(1)) == [b"value"]
    follower, leader = sorted((2, 3), key=lambda index: ring.replica(index, key(1)).leads)
    ring.machines[follower].kill()
    assert client.get(key(1), moment=moment) == [b"value"]
    assert client.ask(MOMENT).status == ABORTED
    ring.machines[leader].kill()
    assert client.ask(GET, [key(1)], moment=moment).status == ABORTED


@pytest.mark.slow
def test_replicas_without_the_history_give_only_unchanged_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    sources_give_no_history(monkeypatch)
    ring = Seated(6)
    ring.move(key(1), 3, 4, 5)
    ring.run_for(10)
    client = ring.connect()
    moment = client.commit({key(at): b"old" for at in (1, 2, 3)})
    client.commit({key(1): b"new", key(2): None})
    ring.move(key(1), 0, 1, 5)
    assert client.ask(GET, [key(1), key(2)], moment=moment).cells == [b"old", b"old"]
    ring.move(key(1), 0, 1, 2)
    assert client.ask(SCAN, [key(3), key(9)], moment=moment, count=9).cells == [key(3), b"old"]
    assert client.ask(GET, [key(1)], moment=moment).status == HISTORY_GONE
    assert client.ask(SCAN, [key(2), key(9)], moment=moment, count=9).status == HISTORY_GONE


@pytest.mark.slow
@pytest.mark.parametrize("history_travels", [False, True])
def test_a_snapshot_during_moves_gives_its_rows_or_lacks_the_history(
    history_travels: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not history_travels:
        sources_give_no_history(monkeypatch)
    ring = Seated(6)
    ring.move(key(1), 0, 1, 2)
    client, old = ring.connect(), {key(at): b"old" for at in range(0, 20, 2)}
    moment, turn = client.commit(old), 0
    for indexes, may_fail in [((2, 3, 4), False), ((0, 2, 5), False), ((3, 4, 5), True), ((0, 1, 2), True)]:
        # A replica that comes back sooner still has its history.
        ring.run_for(10)
        ring.submit(PlaceRanges(((ring.range_of(key(1)).id, tuple(map(ring.id, indexes))),)))
        while ring.range_of(key(1)).target_replicas:
            turn += 1
            client.commit({key(turn % 20): b"new" if turn % 3 else None})
            answer = client.ask(SCAN, [key(0), key(20)], moment=moment, count=99)
            may_be_gone = may_fail and not history_travels
            assert answer.cells == cells_of(old) or (may_be_gone and answer.status == HISTORY_GONE)
            ring.run_for(0.05)
    assert answer.status == (OK if history_travels else HISTORY_GONE)


def test_a_moment_from_before_the_history_is_an_error() -> None:
    ring = Seated(1)
    client = ring.connect()
    moment = client.commit({key(1): b"old"})
    client.commit({key(1): None})
    ring.let_pass(3_590)
    assert client.get(key(1), moment=moment) == [b"old"]
    ring.let_pass(20)
    assert client.ask(GET, [key(1)], moment=moment).status == HISTORY_GONE


@pytest.mark.parametrize("is_confirmed", [False, True])
def test_a_scan_takes_its_turn_once_seeks_have_held_the_loop_up(
    is_confirmed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    ring = Seated(1)
    client, node = ring.connect(), ring.node(0)
    moment, slices = client.commit({key(1): b"value"}), node.slicer.slices
    if is_confirmed:
        client.get(key(1))
    always_true = property(lambda store: True, lambda store, value: None)
    monkeypatch.setattr(type(node.ports.store), "is_held_up", always_true, raising=False)
    assert client.scan(key(0), key(2), moment=moment) == [(key(1), b"value")]
    assert node.slicer.slices > slices


@pytest.mark.slow
def test_long_keys_together_may_exceed_a_message_to_another_node() -> None:
    ring = Seated(4)
    keys = [key(number).ljust(8 * limits.KIB, b"\0") for number in range(limits.GATEWAY_GET_KEYS_MAX)]
    ring.move(keys[0], 1, 2, 3)
    client = ring.connect()
    client.commit({keys[-1]: b"last"})
    assert client.get(*keys) == [None] * (len(keys) - 1) + [b"last"]
