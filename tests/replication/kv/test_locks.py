"""Row locks. If this fails, two transactions change one row at once, or one waits or aborts without a cause."""

from __future__ import annotations

from functools import partial

import pytest
from tests.harness.seated import Seated, key
from tests.harness.virtual_ring import HOLD, LOSE, PASS, everything_passes
from tests.replication.kv.locking import (
    BORDER,
    NEW,
    OLD,
    A,
    B,
    C,
    D,
    always,
    ask_commit,
    ask_lock,
    holder,
    is_clean,
    is_free,
    leave_locks_behind,
    lock,
    lose_steps_to,
    once,
    two_ranges,
    waits,
)

from ourodb.base import limits
from ourodb.cluster.metadata.commands import LeadRange, SplitRange
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import (
    ABORTED,
    BUSY,
    IF_ABSENT,
    IF_PRESENT,
    KEY_SHARE,
    MOVED,
    NO_KEY_UPDATE,
    NO_WAIT,
    OK,
    SHARE,
    TOO_LARGE,
    UNLOCK,
    UPDATE,
)
from ourodb.replication.ranges.placement.slow_nodes import DISK, SlowNodes
from ourodb.replication.ranges.replica.handover import hand_over
from ourodb.sim.disk import SIM_WARM_KEYS_MAX, Conditions
from ourodb.storage.records.pieces import position_of

pytestmark = pytest.mark.slow


def test_modes_conflict_as_in_postgresql(ring: Seated) -> None:
    fitting = {
        KEY_SHARE: [KEY_SHARE, SHARE, NO_KEY_UPDATE],
        SHARE: [KEY_SHARE, SHARE],
        NO_KEY_UPDATE: [KEY_SHARE],
        UPDATE: [],
    }
    for held, others in fitting.items():
        client = holder(ring, A, mode=held)
        assert [mode for mode in fitting if is_free(ring, A, mode)] == others
        client.close()
    ring.until(lambda: is_clean(ring))


@pytest.mark.parametrize("seconds", [0, 35])
def test_waiters_hear_the_holder_and_keep_their_order(ring: Seated, seconds: int) -> None:
    before, waiters = holder(ring, A, holder_xid=9), [ring.connect() for _ in range(3)]
    numbers = []
    for client in waiters:
        numbers.append(ask_lock(client, A))
        ring.run_for(0.4)
    ring.run_for(seconds)
    assert [client.holder_xids for client in waiters] == [[9]] * 3
    for at, client in enumerate(waiters):
        before.commit({A: b"%d" % at})
        assert client.wait(numbers[at]).cells == [b"%d" % at]
        before = client


def test_the_back_of_a_queue_hears_of_a_new_holder_when_it_asks_again(ring: Seated) -> None:
    first, waiters = holder(ring, A, holder_xid=9), [ring.connect() for _ in range(4)]
    for client in waiters:
        ask_lock(client, A, holder_xid=7)
    ring.run_for(0.2)
    first.commit({A: NEW})
    ring.run_for(0.2)
    assert [client.holder_xids for client in waiters] == [[9], [9, 7], [9, 7], [9]]
    ring.run_for(limits.ROW_LOCK_POLL_MS / 1000)
    assert waiters[-1].holder_xids == [9, 7]


def test_an_upgrade_passes_the_waiters_and_a_savepoint_undoes_it(ring: Seated) -> None:
    client, other = holder(ring, A, mode=SHARE), ring.connect()
    number = ask_lock(other, A)
    assert waits(ring, other, number)
    upgrade = ask_lock(client, C, B, A, savepoint=2)
    assert not waits(ring, client, upgrade)
    assert client.answers[upgrade].cells == [OLD, None, OLD]
    assert not is_free(ring, A, KEY_SHARE)
    client.send(UNLOCK, count=2)
    assert waits(ring, other, number)
    assert [is_free(ring, A, SHARE), is_free(ring, B), is_free(ring, C)] == [True] * 3
    client.commit({})
    assert other.wait(number).cells == [OLD]


def test_a_client_gives_back_a_part_of_its_last_lock(ring: Seated) -> None:
    client = holder(ring, A, mode=SHARE)
    lock(client, A, B, C)
    client.send(UNLOCK, [A, C])
    lock(client, D)
    assert [is_free(ring, A, SHARE), is_free(ring, C)] == [True, True]
    assert [is_free(ring, A), is_free(ring, B)] == [False, False]
    client.commit({B: NEW})


def test_claims_and_locks_of_missing_rows(ring: Seated) -> None:
    updater, inserter, other = holder(ring, A, mode=NO_KEY_UPDATE), ring.connect(), ring.connect()
    assert lock(inserter, A, B, flags=IF_ABSENT) == [OLD, None]
    assert lock(other, B, D, flags=IF_PRESENT) == [None, None]
    assert is_free(ring, D)
    number = ask_lock(other, B, flags=IF_ABSENT)
    assert waits(ring, other, number)
    inserter.commit({B: NEW})
    assert other.wait(number).cells == [NEW]
    assert is_free(ring, B)
    lock(updater, D, mode=KEY_SHARE)
    assert waits(ring, other, ask_lock(other, D, flags=IF_ABSENT))


def test_a_lock_tells_a_moved_row_from_a_deleted_one(ring: Seated) -> None:
    client = ring.connect()
    for value in (MOVED, NEW, None, MOVED, None, OLD):
        client.commit({A: value, C: value})
        assert lock(client, A, C) == [value, value]
        assert client.get(A, C) == [value or None] * 2


@pytest.mark.parametrize("savepoint", [0, 2])
def test_a_lock_that_arrives_after_its_cancel_holds_nothing(ring: Seated, savepoint: int) -> None:
    client = holder(ring, C)
    once(ring, steps.LOCK, HOLD)
    assert waits(ring, client, ask_lock(client, A, savepoint=2))
    client.send(UNLOCK, count=savepoint)
    ring.run_for(0.6)
    ring.let_in()
    assert is_free(ring, A)


def test_a_cancelled_lock_that_reaches_the_next_leader_holds_nothing(ring: Seated) -> None:
    client = ring.connect()
    once(ring, steps.LOCK, HOLD)
    ask_lock(client, A)
    ring.until(lambda: ring.held)
    client.send(UNLOCK, count=1)
    ring.run_for(0.05)
    ring.soon(1, lambda: hand_over(ring.replica(1, A), ring.id(2)))
    ring.until(lambda: ring.replica(2, A).is_current)
    ring.let_in()
    ring.run_for(0.15)
    assert is_free(ring, A)


def test_a_lock_that_outlasts_its_request_holds_nothing_in_a_later_term(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """No grant travels, so only its term shows that the request is late."""
    ring = two_ranges()
    leave_locks_behind(monkeypatch)
    client = ring.connect()
    once(ring, steps.LOCK, HOLD)
    lock(client, A)
    client.send(UNLOCK, count=1)
    ring.lead(A, 2)
    ring.lead(A, 1)
    ring.let_in()
    assert is_free(ring, A)


def test_a_cancelled_lock_holds_nothing_in_a_merged_range(monkeypatch: pytest.MonkeyPatch) -> None:
    """Both ranges are in their first term. No grant travels, to show that the request is late."""
    ring = Seated()
    leave_locks_behind(monkeypatch)
    ring.lead(A, 1)
    for at in (B, BORDER):
        ring.split(at)
    ring.run_for(0.5)
    assert is_free(ring, C)
    client = holder(ring, B)
    once(ring, steps.LOCK, HOLD)
    ask_lock(client, D, savepoint=2)
    ring.until(lambda: ring.held)
    client.send(UNLOCK, count=2)
    ring.merge(BORDER)
    ring.let_in()
    ring.run_for(0.15)
    assert is_free(ring, D)


def test_a_lock_that_was_answered_busy_leaves_the_queue(ring: Seated) -> None:
    """It waits for an intent, and then the waiter before it gets the row."""
    first, second = ring.connect(), ring.connect()
    once(ring, steps.RESOLVE, HOLD)
    holder(ring, A, C, mode=NO_KEY_UPDATE).commit({A: NEW, C: NEW})
    ask_lock(first, A)
    number = ask_lock(second, A, mode=KEY_SHARE, flags=NO_WAIT)
    assert waits(ring, second, number)
    ring.let_in()
    assert second.wait(number).status == BUSY
    first.close()
    assert is_free(ring, A)


def test_a_transaction_that_a_range_has_failed_does_not_wait_for_it_again(ring: Seated) -> None:
    client = holder(ring, A)
    lose_steps_to(ring, 2)
    assert client.wait(ask_lock(client, C, savepoint=2)).status == ABORTED
    for number in (ask_lock(client, B, savepoint=3), ask_commit(client, {A: NEW})):
        assert not waits(ring, client, number)
        assert client.answers[number].status == ABORTED
    assert is_free(ring, A)


def test_a_late_unlock_leaves_later_locks(ring: Seated) -> None:
    client = holder(ring, A, savepoint=2)
    once(ring, steps.UNLOCK, HOLD)
    client.send(UNLOCK, count=2)
    lock(client, A, savepoint=3)
    ring.let_in()
    assert not is_free(ring, A)
    client.commit({A: NEW})


@pytest.mark.parametrize("count", [4, 5])
def test_locks_go_that_no_heartbeat_lists(ring: Seated, monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    monkeypatch.setattr(limits, "ROW_LOCKS_FREED_PER_TICK_MAX", 4)
    always(ring, steps.UNLOCK, LOSE)
    holder(ring, *map(key, range(count))).close()
    ring.run_for(0.6)
    assert is_clean(ring)


def test_locks_go_when_the_gateway_is_silent(ring: Seated) -> None:
    holder(ring, A, C)
    ring.kill(0)
    assert not is_clean(ring)
    ring.until(lambda: is_clean(ring))


def test_a_lost_lock_is_never_taken_again(ring: Seated) -> None:
    again, reader, writer = (holder(ring, A, mode=KEY_SHARE) for _ in range(3))
    waiter = ring.connect()
    number = ask_lock(waiter, A)
    assert waits(ring, waiter, number)
    ring.kill(1)
    assert waiter.wait(number).cells == [OLD]
    waiter.commit({A: NEW})
    assert again.wait(ask_lock(again, A, savepoint=2)).status == ABORTED
    again.send(UNLOCK, count=1)
    lock(writer, B, C)
    for client, writes in ((again, {D: NEW}), (reader, {}), (writer, {C: NEW})):
        assert client.wait(ask_commit(client, writes)).status == ABORTED
    assert waiter.get(C, D) == [OLD, None]
    ring.until(lambda: is_clean(ring))


def test_a_leader_without_a_majority_calls_no_row_missing(ring: Seated) -> None:
    client = holder(ring, A)
    ring.fate = lambda message: LOSE if message.verb == Verb.COPY else PASS
    assert waits(ring, client, ask_lock(client, B, flags=IF_PRESENT))


@pytest.mark.parametrize("nodes", [1, 3])
def test_splits_cost_no_lock(nodes: int) -> None:
    ring = Seated(nodes)
    client, other = holder(ring, A, C), ring.connect()
    lock(client, D, savepoint=2)
    number = ask_lock(other, C)
    for at in (BORDER, D, B):
        ring.split(at)
        assert waits(ring, other, number, 3)
    assert not is_free(ring, D)
    client.send(UNLOCK, count=2)
    assert is_free(ring, D)
    client.commit({A: NEW, C: NEW})
    assert other.wait(number).cells == [NEW]


def test_a_split_keeps_its_locks_though_the_followers_are_two_epochs_behind() -> None:
    ring = Seated(5)
    needed = {0, *map(ring.index, ring.node(0).metadata.voters[:3])}
    late = [index for index in range(5) if index not in needed]
    ring.move(A, 0, *late)
    ring.lead(A, 0)
    client, metadata = holder(ring, B), ring.node(0).metadata
    ring.lagging.update(late)
    for at in (D, B):
        split = SplitRange(ring.range_of(at).id, position_of(at))
        ring.soon(0, partial(metadata.submit_member, split, lambda _: None, spreads=False))
        ring.until(lambda at=at: ring.range_of(at).start == position_of(at))
    ring.until(lambda: ring.replica(0, B).can_give)
    ring.run_for(0.01)
    ring.lagging.clear()
    client.commit({B: NEW})


def test_a_new_range_with_another_first_leader_has_no_locks(ring: Seated) -> None:
    client, parents = holder(ring, B), {number.to_bytes(4, "big") for number in ring.node(0).view.ranges}
    ring.fate = lambda message: (
        LOSE if (message.sender, message.verb) == (1, Verb.COPY) and message.body[:4] not in parents else PASS
    )
    ring.split(B)
    holder(ring, B).commit({B: OLD})
    ring.fate = everything_passes
    ring.lead(B, 1)
    assert client.wait(ask_commit(client, {B: NEW})).status == ABORTED


@pytest.mark.parametrize(("seconds", "status"), [(0.5, OK), (1.5, ABORTED)])
@pytest.mark.parametrize("change", ["handover", "merge"])
def test_if_locks_cannot_travel_planned_changes_wait_a_second_for_holders(
    change: str, seconds: float, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    ring = two_ranges()
    leave_locks_behind(monkeypatch)
    client, late, replica = holder(ring, C), ring.connect(), ring.replica(2, C)
    if change == "merge":
        ring.soon(0, lambda: ring.node(0).range_store.auto_merge.merge(replica.range.id, lambda _: None))
    else:
        ring.soon(2, ring.node(2).range_store.hand_over)
    ring.until(lambda: ring.node(2).range_store.is_draining)
    number = ask_lock(late, D)
    ring.run_for(seconds)
    assert client.wait(ask_commit(client, {C: NEW})).status == status
    assert late.wait(number).status == OK
    assert not replica.leads
    late.commit({D: NEW})


def test_a_leader_gives_no_first_lock_while_it_hands_over() -> None:
    ring = Seated()
    ring.lead(A, 1)
    client = ring.connect()
    ring.fate = lambda message: HOLD if message.verb == Verb.COPY else PASS
    ring.soon(1, ring.node(1).range_store.hand_over)
    assert waits(ring, client, ask_lock(client, A))
    ring.let_all_pass()
    client.commit({A: NEW})


def test_if_locks_cannot_travel_the_preferred_leader_waits_for_a_long_transaction(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ring = two_ranges()
    leave_locks_behind(monkeypatch)
    client = holder(ring, A)
    ring.submit(LeadRange(ring.range_of(A).id, ring.id(2)))
    ring.run_for(5)
    client.commit({A: NEW})
    ring.until(lambda: ring.replica(2, A).leads)


@pytest.mark.parametrize(("name", "most"), [("OPEN_KEYS_MAX", 3), ("OPEN_LOCKED_BYTES_MAX", 3 * len(A))])
def test_a_transaction_locks_up_to_its_bound(
    ring: Seated, monkeypatch: pytest.MonkeyPatch, name: str, most: int
) -> None:
    monkeypatch.setattr(limits, name, most)
    client = holder(ring, A, B, C)
    assert client.wait(ask_lock(client, D)).status == TOO_LARGE
    assert is_free(ring, D)
    client.commit({A: NEW})


def test_no_wait_locks_none_of_several_keys_if_one_is_held(ring: Seated) -> None:
    client = holder(ring, B, mode=KEY_SHARE)
    for held in (A, C, D):
        other = holder(ring, held)
        assert client.wait(ask_lock(client, A, B, C, D, flags=NO_WAIT)).status == BUSY
        other.close()
        ring.run_for(0.1)
        assert [is_free(ring, row) for row in (A, B, C, D)] == [True, False, True, True]
        assert is_free(ring, B, NO_KEY_UPDATE)
    client.commit({A: NEW})


def test_no_wait_locks_none_of_too_many_keys(ring: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "OPEN_KEYS_MAX", 2)
    client = holder(ring, A)
    assert client.wait(ask_lock(client, B, C, flags=NO_WAIT)).status == BUSY
    ring.run_for(0.1)
    assert [is_free(ring, row) for row in (A, B, C)] == [False, True, True]
    lock(client, B)
    assert client.wait(ask_lock(client, C, flags=NO_WAIT)).status == TOO_LARGE


def test_a_split_and_a_slow_leader_wait_for_many_locks(ring: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MANY_LOCKS_MIN", 2)
    ring.connect().commit(dict.fromkeys(map(key, range(10, 30)), bytes(1000)))
    client, node = holder(ring, A, B), ring.node(1)
    node.range_store._auto_split.bytes_max = 15_000
    monkeypatch.setattr(SlowNodes, "_find_cause", lambda self: DISK if self._peers is node.peers else "")
    ring.run_for(15)
    assert (ring.id(1) in node.peers.slow, len(node.view.ranges)) == (True, 2)
    monkeypatch.setattr(SlowNodes, "_find_cause", lambda self: "")
    ring.until(lambda: not node.peers.slow)
    client.commit({A: NEW})
    ring.until(lambda: len(node.view.ranges) == 3)


def test_locks_read_cold_rows(ring: Seated) -> None:
    """Long rows are fetched even if they are neighbours."""
    rows = {key(number): b"%4000d" % number for number in range(2 * limits.FETCHES_AT_ONCE_MAX + 1)}
    client = ring.connect()
    client.commit(rows)
    client.commit(dict.fromkeys(map(key, range(1_000, 1_000 + SIM_WARM_KEYS_MAX)), OLD))
    ring.until(lambda: is_clean(ring))
    ring.machines[1].disk.conditions = Conditions(sync_stall_one_in=0, later_one_in=1)
    assert lock(client, *rows) == list(rows.values())
    assert ring.node(1).ports.store.laters


def test_a_drain_names_no_grant_that_it_has_not_waited_for(ring: Seated) -> None:
    first, second = holder(ring, B), ring.connect()
    asked = ask_lock(second, A, B)
    assert waits(ring, second, asked)
    table = ring.replica(1, A).row_locks
    table.closed_until_ms = ring.node(1).peers.now_ms() + limits.ROW_LOCK_DRAIN_MS
    first.send(UNLOCK)
    assert waits(ring, second, asked)
    assert table.held_since_ms is None
    assert second.wait(asked).cells == [OLD, None]
