"""Commits and loads. If this fails, a commit takes place by half, twice, or after its client was told otherwise."""

from __future__ import annotations

import random

import pytest
from tests.harness.seated import Client, Seated, key, space
from tests.harness.virtual_ring import HOLD, LOSE, PASS, TWICE, everything_passes
from tests.replication.kv.locking import (
    NEW,
    OLD,
    A,
    B,
    C,
    D,
    always,
    ask_commit,
    ask_lock,
    has_step,
    held_commit,
    holder,
    is_clean,
    lock,
    lose_steps_to,
    once,
    waits,
)

from ourodb.base import limits
from ourodb.base.ports import DiskRoom
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    DISK_FULL,
    GET,
    KEY_SHARE,
    MADE,
    NO_KEY_UPDATE,
    NO_WAIT,
    OK,
    SCAN,
    SHARE,
    TOO_LARGE,
)
from ourodb.replication.ranges.client.read_requests import await_intents
from ourodb.sim.disk import Conditions
from ourodb.storage.engine.families import DATA

pytestmark = pytest.mark.slow


def test_commits_of_one_pass_in_one_range_share_a_message_and_an_entry(ring: Seated) -> None:
    clients = [holder(ring, key(6_000 + at)) for at in range(10)]
    applied = ring.replica(2, C).applied
    ring.seen.clear()
    numbers = [
        ask_commit(client, {key(6_000 + at): NEW, key(6_100 + at): NEW}) for at, client in enumerate(clients)
    ]
    assert {client.wait(number).status for client, number in zip(clients, numbers, strict=True)} == {OK}
    assert ring.replica(2, C).applied == applied + 1
    assert sum(has_step(message, steps.INTEND) for message in ring.seen) == 1
    assert sum(has_step(message, steps.COMMIT) for message in ring.seen) == 1
    ring.until(lambda: is_clean(ring))


@pytest.mark.parametrize(
    ("count", "size", "has_intents"),
    [
        (limits.OPEN_PIECE_KEYS_MAX, 0, False),
        (limits.OPEN_PIECE_KEYS_MAX + 1, 0, True),
        (limits.DECIDING_PIECES_MAX * limits.OPEN_PIECE_KEYS_MAX, 1, False),
        (limits.DECIDING_PIECES_MAX * limits.OPEN_PIECE_KEYS_MAX + 1, 1, True),
        (2, limits.DECIDING_PIECES_MAX * limits.OPEN_PIECE_BYTES_MAX // 2 - 500, False),
        (2, limits.DECIDING_PIECES_MAX * limits.OPEN_PIECE_BYTES_MAX // 2, True),
        (3, limits.GATEWAY_VALUE_BYTES_MAX, True),
    ],
)
def test_a_commit_of_any_size_has_one_time(ring: Seated, count: int, size: int, has_intents: bool) -> None:
    keys = [key(10) + at.to_bytes(2, "big") for at in range(count)]
    rows = dict.fromkeys(keys, random.Random(1).randbytes(size) or None)
    client = holder(ring, keys[count // 2])
    ring.seen.clear()
    at_us = client.commit(rows)
    assert any(has_step(message, steps.PREPARE) for message in ring.seen) == has_intents
    assert client.get(*rows, moment=at_us - 1) == [None] * count
    assert client.get(*rows, moment=at_us) == lock(client, *rows) == list(rows.values())
    client.close()
    ring.until(lambda: is_clean(ring))


@pytest.mark.parametrize("cause", ["none", "busy nodes", "a far link", "large old values", "a second try"])
def test_only_an_easy_commit_takes_several_pieces_in_its_entry(
    ring: Seated, cause: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    rows = dict.fromkeys(map(key, range(10, 18)), NEW)
    old = bytes(limits.OPEN_PIECE_BYTES_MAX) if cause == "large old values" else OLD
    before = ring.connect().commit(dict.fromkeys(rows, old))
    ring.until(lambda: is_clean(ring))
    client = holder(ring, *rows)
    if cause == "a far link":
        monkeypatch.setattr(ring.node(0).peers.round_trips, "longest_base_ms", limits.FAR_MS)
    elif cause == "busy nodes":
        monkeypatch.setattr(ring.node(0).peers.round_trips, "longest_ms", 10 * limits.FAR_MS)
    elif cause == "a second try":
        once(ring, steps.COMMIT, LOSE)
    ring.seen.clear()
    at_us = client.commit(rows)
    assert any(has_step(message, steps.PREPARE) for message in ring.seen) == (
        cause not in ("none", "busy nodes")
    )
    for moment, value in [(before, old), (at_us - 1, old), (at_us, NEW)]:
        assert client.get(*rows, moment=moment) == [value] * 8
    ring.until(lambda: is_clean(ring))


def test_a_slow_large_commit_fails_no_read_and_no_write(
    ring: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    monkeypatch.setattr(limits, "DECIDING_PIECES_MAX", 1)
    rows = dict.fromkeys(map(key, range(10, 18)), NEW)
    client, reader = ring.connect(), ring.connect()
    moment = reader.moment()
    once(ring, steps.COMMIT, LOSE)
    before = ask_commit(client, rows)
    ring.until(lambda: ring.replica(0, A).intents.by_position)
    assert reader.get(*rows, moment=moment) == [None] * 8
    assert waits(ring, client, before)
    always(ring, steps.RESOLVE, HOLD)
    assert client.wait(before).status == OK
    read, write = reader.send(GET, rows), ask_commit(client, {key(17): OLD})
    for _ in range(3):
        assert waits(ring, reader, read, 11)
        ring.let_in()
    assert (reader.wait(read).cells, client.wait(write).status) == ([NEW] * 8, OK)


def test_a_scan_waits_for_a_large_commit_only_until_that_yields_to_a_holder(
    ring: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    monkeypatch.setattr(limits, "DECIDING_PIECES_MAX", 1)
    holder(ring, key(15))
    ask_commit(ring.connect(), dict.fromkeys(map(key, range(10, 16)), NEW))
    client = holder(ring, C)
    once(ring, steps.RESOLVE, HOLD)
    client.commit({A: NEW, C: NEW})
    ring.run_for(0.1)
    number = client.send(SCAN, [A, key(20)])
    assert waits(ring, client, number)
    ring.let_in()
    assert not waits(ring, client, number, 2 * limits.COMMIT_WAIT_MS_MAX / 1000)
    assert client.answers[number].cells == [A, NEW]


def test_a_read_gives_up_on_a_large_commit_whose_range_is_down(
    ring: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    monkeypatch.setattr(limits, "DECIDING_PIECES_MAX", 1)
    client = ring.connect()
    number = held_commit(ring, client, {A: NEW, B: NEW, C: NEW})
    ring.fate = lambda message: LOSE if message.verb == Verb.RANGE_WRITE and not message.is_reply else PASS
    ring.let_in()
    assert client.wait(number).status == OK
    for verb in (GET, SCAN):
        assert not waits(ring, client, number := client.send(verb, [C, D]), 40)
        assert client.answers[number].status == ABORTED
    ring.fate = everything_passes
    assert client.get(A, B, C) == [NEW] * 3


def test_an_abort_frees_the_other_ranges_while_one_is_down(ring: Seated) -> None:
    ring.split(B)
    client = holder(ring, A)
    lose_steps_to(ring, 2)
    assert client.wait(ask_commit(client, {A: NEW, B: NEW, C: NEW})).status == ABORTED
    assert not waits(ring, client, ask_lock(client, A, B))


def test_the_commits_of_a_hot_row_share_the_entries_of_another_range(ring: Seated) -> None:
    clients, applied = [ring.connect() for _ in range(10)], ring.replica(2, C).applied
    numbers = []
    for at, client in enumerate(clients):
        ask_lock(client, A)
        numbers.append(ask_commit(client, {A: NEW, key(6_000 + at): NEW}))
    last = ring.connect()
    assert lock(last, A, key(6_009)) == [NEW, NEW]
    assert {client.wait(number).status for client, number in zip(clients, numbers, strict=True)} == {OK}
    assert ring.replica(2, C).applied == applied + len(clients) + 1


def test_the_longest_keys_fit_into_entries(ring: Seated) -> None:
    longest = {
        key(at).ljust(limits.GATEWAY_KEY_BYTES_MAX, b"\0"): bytes(limits.GATEWAY_VALUE_BYTES_MAX)
        for at in (3, 4)
    }
    rows = longest | dict.fromkeys(map(key, range(10, 110)), NEW)
    client = ring.connect()
    client.commit(rows)
    assert client.get(*rows) == list(rows.values())


def test_a_replica_saves_many_intents_as_they_come(ring: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 3)
    monkeypatch.setattr(limits, "DECIDING_PIECES_MAX", 1)
    monkeypatch.setattr(limits, "UNSAVED_INTENTS_MAX", 4)
    client, rows = ring.connect(), dict.fromkeys(map(key, range(10, 40)), NEW)
    always(ring, steps.RESOLVE, HOLD)
    client.commit(rows)
    ring.run_for(0.5)
    intent_table = ring.replica(2, A).intents.incarnation.to_bytes(4, "big")
    assert (
        len(list(ring.node(2).ports.store.scan(DATA, intent_table, intent_table + b"\xff")))
        >= len(rows) - 3 - 4
    )
    ring.kill(2)
    ring.start(2)
    ring.let_all_pass()
    ring.lead(A, 2)
    assert lock(client, *rows) == [NEW] * len(rows)
    client.close()
    ring.until(lambda: is_clean(ring))


def test_large_commits_take_turns_up_to_the_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    monkeypatch.setattr(limits, "DECIDING_PIECES_MAX", 1)
    monkeypatch.setattr(limits, "OPEN_KEYS_MAX", 20)
    ring = Seated(1, splits=map(key, range(10, 60, 10)))
    clients, intent_tables = (
        [ring.connect() for _ in range(3)],
        [each.intents for each in ring.node(0).range_store.replicas.values()],
    )
    numbers = [
        ask_commit(client, dict.fromkeys(map(key, range(at, 61, 3)), NEW))
        for at, client in enumerate(clients)
    ]
    assert not ring.world.run_until(lambda: sum(len(each.by_position) for each in intent_tables) > 20, 2)
    assert [client.wait(number).status for client, number in zip(clients, numbers, strict=True)] == [
        TOO_LARGE,
        OK,
        OK,
    ]


@pytest.mark.parametrize("step", [steps.INTEND, steps.PREPARE, steps.COMMIT, steps.RESOLVE, steps.FORGET])
def test_a_late_copy_of_a_step_changes_nothing(ring: Seated, step: int) -> None:
    client = ring.connect()
    once(ring, step, HOLD)
    client.commit({A: b"first", C: b"first"})
    client.commit({A: NEW, C: NEW})
    ring.until(lambda: is_clean(ring))
    assert ring.held
    ring.let_in()
    ring.run_for(0.1)
    assert lock(client, A, C) == [NEW, NEW]


def test_every_step_may_arrive_twice(ring: Seated) -> None:
    ring.fate = lambda message: TWICE if message.verb == Verb.RANGE_WRITE else PASS
    client = holder(ring, A)
    at_us = client.commit({A: NEW})
    assert client.get(A, moment=at_us - 1) + client.get(A, moment=at_us) == [OLD, NEW]


def test_the_record_waits_for_a_gateway_that_has_not_heard(ring: Seated) -> None:
    client = holder(ring, A)
    number = held_commit(ring, client, {A: NEW})
    ring.fate = lambda message: LOSE if (message.verb, message.is_reply) == (Verb.RANGE_WRITE, True) else PASS
    ring.let_in()
    assert waits(ring, client, number, 15)
    ring.kill(1)
    ring.fate = everything_passes
    assert client.wait(number).status == OK
    assert client.get(A) == [NEW]


@pytest.mark.parametrize(("locked", "dead", "value"), [((), 1, NEW), ((A,), 1, OLD), ((A,), 2, NEW)])
@pytest.mark.parametrize("step", [steps.INTEND, steps.PREPARE, steps.COMMIT])
def test_a_commit_outlasts_an_election_unless_it_loses_a_lock(
    ring: Seated, step: int, locked: tuple[bytes, ...], dead: int, value: bytes
) -> None:
    client = holder(ring, *locked) if locked else ring.connect()
    once(ring, step, LOSE)
    number = ask_commit(client, {A: NEW, C: NEW})
    assert waits(ring, client, number)
    ring.kill(dead)
    assert client.wait(number).status == (OK if value == NEW else ABORTED)
    assert client.get(A, C) == [value, value]
    ring.until(lambda: is_clean(ring))


def test_a_commit_outlasts_the_split_of_its_keys(ring: Seated) -> None:
    client = holder(ring, A, B)
    once(ring, steps.COMMIT, HOLD)
    number = ask_commit(client, {A: NEW, B: NEW})
    assert waits(ring, client, number)
    ring.split(B)
    ring.let_in()
    assert client.wait(number).status == OK
    assert client.get(A, B) == [NEW, NEW]


def test_a_lock_beside_a_logged_intent_stays_held_in_its_mode_under_the_next_leader(ring: Seated) -> None:
    client, other = holder(ring, C, mode=KEY_SHARE), ring.connect()
    lock(client, B)
    always(ring, steps.COMMIT, LOSE)
    committing = ask_commit(client, {B: NEW, D: NEW})
    assert waits(ring, client, committing)
    ring.kill(2)
    lock(other, C, mode=NO_KEY_UPDATE)
    number = ask_lock(other, C)
    assert waits(ring, other, number, 12)
    ring.fate = everything_passes
    assert other.wait(number).status == OK
    assert other.get(B, D) == [NEW, NEW]
    assert client.wait(committing).status == OK


def test_a_commit_passes_the_intent_of_another_that_shares_its_lock(ring: Seated) -> None:
    first, second = (holder(ring, C, mode=KEY_SHARE) for _ in range(2))
    lock(first, A)
    lock(second, B)
    once(ring, steps.COMMIT, HOLD)
    assert waits(ring, first, ask_commit(first, {A: NEW, D: NEW}))
    assert not waits(ring, second, ask_commit(second, {B: NEW, key(6_000): NEW}))
    assert second.get(B) == [NEW]


def test_a_backup_learns_the_time_of_a_large_commit_from_its_first_piece(
    ring: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 2)
    monkeypatch.setattr(limits, "DECIDING_PIECES_MAX", 1)
    ring.machines[2].jump(10_000_000)
    always(ring, steps.RESOLVE, HOLD)
    at_us = holder(ring, C).commit(dict.fromkeys([*map(key, range(8)), C], NEW))
    leader, times = ring.replica(1, A), []
    await_intents(leader, [(b"", None)], lambda error: times.append(error or leader.last_us), None)
    ring.until(lambda: ring.held)
    ring.let_in()
    ring.until(lambda: times)
    assert times[0] >= at_us


def test_a_lock_after_a_commit_waits_for_its_intent_in_any_mode(ring: Seated) -> None:
    client = holder(ring, A, C, mode=NO_KEY_UPDATE)
    once(ring, steps.RESOLVE, LOSE)
    client.commit({A: NEW, C: NEW})
    others = {mode: ring.connect() for mode in (KEY_SHARE, SHARE)}
    numbers = {mode: ask_lock(other, A, mode=mode, flags=NO_WAIT) for mode, other in others.items()}
    assert [other.wait(numbers[mode]).cells for mode, other in others.items()] == [[NEW], [NEW]]


def test_of_two_commits_that_wait_for_each_other_the_younger_aborts(ring: Seated) -> None:
    for other in (B, C):
        clients = holder(ring, A), holder(ring, other)
        numbers = [ask_commit(client, {A: NEW, other: NEW}) for client in clients]
        assert [client.wait(number).status for client, number in zip(clients, numbers, strict=True)] == [
            OK,
            ABORTED,
        ]


@pytest.mark.parametrize(("step", "value"), [(steps.COMMIT, None), (steps.RESOLVE, NEW)])
def test_leaders_end_what_an_earlier_seat_has_left(
    ring: Seated, monkeypatch: pytest.MonkeyPatch, step: int, value: bytes | None
) -> None:
    """The intents go through the store, a restart and a split, and the last step arrives after the fence."""
    monkeypatch.setattr(limits, "OPEN_PIECE_KEYS_MAX", 3)
    monkeypatch.setattr(limits, "DECIDING_PIECES_MAX", 1)
    rows = dict.fromkeys([*map(key, range(10, 20)), *map(key, range(6_000, 6_010))], NEW)
    always(ring, step, HOLD)
    ask_commit(ring.connect(), rows)
    ring.until(lambda: ring.held)
    ring.split(key(6_005))
    ring.kill(2)
    ring.start(2)
    ring.until(lambda: ring.replica(2, key(6_005)).intents.by_position)
    ring.gateway.close()
    ring.take_seat(2)
    ring.let_all_pass()
    client = ring.connect()
    client.commit({A: NEW})
    assert client.get(*rows) == [value] * len(rows)
    ring.until(lambda: is_clean(ring))
    for replica in ring.node(2).range_store.replicas.values():
        replica.machine.save_intents(replica.range)
        replica.intents.load(ring.node(2).ports.store, replica.range)
    assert is_clean(ring)


def test_a_late_piece_of_a_load_is_refused(ring: Seated) -> None:
    client, rows = ring.connect(), [key(number, 2) for number in range(limits.OPEN_PIECE_KEYS_MAX + 1)]
    once(ring, steps.LOAD, HOLD)
    client.load(dict.fromkeys(rows, OLD))
    client.commit({rows[1]: NEW}, {space(2): MADE})
    ring.run_for(0.1)
    ring.let_in()
    ring.run_for(0.5)
    assert client.get(*rows) == [OLD, NEW] + [OLD] * (len(rows) - 2)


def test_full_disks_refuse_a_commit_whole(ring: Seated) -> None:
    client = holder(ring, A)
    for machine in ring.machines:
        machine.disk.conditions = Conditions(space=DiskRoom.LOW)
    assert client.wait(ask_commit(client, {A: NEW})).status == DISK_FULL
    assert lock(client, A) == [OLD]


def test_a_resolution_shares_the_next_entry_unless_somebody_waits(ring: Seated) -> None:
    before = ring.replica(2, C).applied
    for number in range(20):
        holder(ring, A).commit({A: NEW, D + b"%d" % number: NEW})
    assert ring.replica(2, C).applied - before < 30
    for ask in (lock, Client.get):
        ring.run_for(1)
        holder(ring, A).commit({A: NEW, D: NEW})
        ring.run_for(0.005)
        began_ms, client = ring.node(0).peers.now_ms(), ring.connect()
        assert ring.replica(2, D).intents.by_position
        assert ask(client, D) == [NEW]
        assert ring.node(0).peers.now_ms() - began_ms < limits.RESOLUTION_DELAY_MS_MAX / 2
        client.close()
