"""The causes of failed transactions. If this fails, an operator looks for a fault that the cluster doesn't have."""

from __future__ import annotations

import pytest
import structlog
from structlog.testing import capture_logs
from tests.harness.seated import Client, Seated
from tests.harness.virtual_ring import LOSE, PASS, everything_passes
from tests.replication.kv.locking import (
    NEW,
    A,
    B,
    C,
    ask_commit,
    ask_lock,
    depose,
    far_ranges,
    held_commit,
    holder,
    lose_steps_to,
    once,
    silence,
)

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.protocol import ABORTED, GET, OK
from ourodb.replication.ranges.replica import transaction_events
from ourodb.replication.ranges.replica.handover import hand_over
from ourodb.replication.ranges.replica.transaction_events import CountedEvent, TransactionEvents

pytestmark = pytest.mark.slow


def events_at(ring: Seated, index: int) -> TransactionEvents:
    return ring.node(index).range_store.events


def counted(event: CountedEvent) -> dict[str, int]:
    return {cause: count for cause, count in event.counts.items() if count}


def failure_of(ring: Seated, client: Client, number: int, cause: str) -> tuple[str, str]:
    """Return the message and the detail of the only failure that the gateway's node has counted."""
    answer = client.wait(number)
    assert (answer.status, counted(events_at(ring, 0).failures)) == (ABORTED, {cause: 1})
    return answer.cells[0].decode(), answer.cells[1].decode()


def test_locks_that_expire_blame_the_heartbeats(ring: Seated) -> None:
    client = holder(ring, A)
    ring.fate = lambda message: LOSE if message.verb == Verb.NOTICES else PASS
    ring.run_for(limits.OPEN_LEASE_MS / 1000 + 1)
    ring.fate = everything_passes
    assert failure_of(ring, client, ask_commit(client, {A: NEW}), "no_heartbeat") == (
        "the transaction has lost a lock; try again",
        f"Node {ring.id(1)} got no heartbeat from this server for 10 s.",
    )
    assert counted(events_at(ring, 1).expiries) == {"no_heartbeat": 1}


def test_a_rollback_is_no_expiry(ring: Seated) -> None:
    holder(ring, A).close()
    ring.run_for(limits.OPEN_LEASE_MS / 1000 + 1)
    assert counted(events_at(ring, 1).expiries) == counted(events_at(ring, 0).failures) == {}


@pytest.mark.parametrize("is_split", [False, True])
def test_an_election_is_blamed_on_the_new_leader(ring: Seated, is_split: bool) -> None:
    client = holder(ring, B)
    if is_split:
        ring.split(B)
        ring.until(lambda: ring.replica(1, B) and ring.replica(1, B).is_current)
    depose(ring, B, 1, 2)
    _, detail = failure_of(ring, client, ask_commit(client, {B: NEW}), "leader_changed")
    assert f"Node {ring.id(2)} was elected to lead range {ring.range_of(B).id}," in detail


@pytest.mark.parametrize("is_split", [False, True])
def test_the_return_to_the_first_leader_does_not_hide_an_election(ring: Seated, is_split: bool) -> None:
    client = holder(ring, B)
    if is_split:
        ring.split(B)
        ring.until(lambda: ring.replica(1, B) and ring.replica(1, B).is_current)
    depose(ring, B, 1, 2)
    ring.fate = everything_passes
    # A leader without any locks would have no table to pass on.
    holder(ring, B + b"+")
    ring.lead(B, 1)
    _, detail = failure_of(ring, client, ask_commit(client, {B: NEW}), "leader_changed")
    assert detail.startswith(f"Range {ring.range_of(B).id} elected a leader in term ")


def test_a_planned_change_of_leader_is_not_blamed_for_an_earlier_loss(ring: Seated) -> None:
    client = holder(ring, A)
    silence(ring, A, 1)
    holder(ring, B)
    ring.lead(A, 2)
    failure_of(ring, client, ask_commit(client, {A: NEW}), "lost_earlier")


def test_a_lock_that_another_leader_has_given_up(ring: Seated) -> None:
    client, replica = holder(ring, A), ring.replica(1, A)
    replica.locks.give_up(next(iter(replica.row_locks.grants)))
    failure_of(ring, client, ask_commit(client, {A: NEW}), "taken_for_dead")


@pytest.mark.parametrize("request_kind", ["read", "lock", "commit"])
def test_a_lost_majority_names_the_nodes(request_kind: str) -> None:
    ring = far_ranges()
    client, down = ring.connect(), {str(ring.id(1)), str(ring.id(2))}
    for index in (1, 2):
        ring.machines[index].kill()
    asking = {
        "read": lambda: client.send(GET, [A]),
        "lock": lambda: ask_lock(client, A),
        "commit": lambda: ask_commit(client, {A: NEW}),
    }
    _, detail = failure_of(ring, client, asking[request_kind](), "no_majority")
    assert set(detail.removesuffix(".").split(": ")[1].split(", ")) == down


def test_a_leader_that_is_up_is_not_said_to_be_missing(ring: Seated) -> None:
    client = ring.connect()
    lose_steps_to(ring, 2)
    message, detail = failure_of(ring, client, ask_lock(client, C), "no_answer")
    assert "no leader" not in message
    assert detail.startswith(f"Node {ring.id(2)}, the last known leader of range {ring.range_of(C).id},")


def test_a_key_that_stays_held_names_the_holders_node(ring: Seated) -> None:
    holder(ring, A)
    client = ring.connect()
    _, detail = failure_of(ring, client, ask_commit(client, {A: NEW}), "key_held")
    assert detail.endswith(f"on node {ring.id(0)}.")


def test_a_commit_that_recovers_is_counted_and_is_no_failure(ring: Seated) -> None:
    client = holder(ring, A)
    once(ring, steps.COMMIT, LOSE)
    assert client.wait(ask_commit(client, {A: NEW})).status == OK
    assert counted(events_at(ring, 0).recoveries) == {"no_answer": 1}
    assert counted(events_at(ring, 0).failures) == {}


def test_a_commit_that_its_seat_leaves_has_an_unknown_outcome(ring: Seated) -> None:
    client = holder(ring, A)
    holder(ring, B)
    held_commit(ring, client, {A: NEW})
    ring.gateway.close("node 2 has taken over")
    assert counted(events_at(ring, 0).failures) == {"unknown_outcome": 1}


def test_a_cancelled_transfer_blames_the_successor(ring: Seated) -> None:
    client = holder(ring, A)
    ring.fate = lambda message: LOSE if (message.verb, message.receiver) == (Verb.COPY, 2) else PASS
    ring.soon(1, lambda: hand_over(ring.replica(1, A), ring.id(2)))
    ring.until(lambda: counted(events_at(ring, 1).cancelled_transfers))
    assert counted(events_at(ring, 1).cancelled_transfers) == {"successor_lags": 1}
    client.commit({A: NEW})


def test_each_cause_is_logged_at_once_and_then_seldom(monkeypatch: pytest.MonkeyPatch) -> None:
    # The module's logger may have cached an earlier test's configuration.
    monkeypatch.setattr(transaction_events, "log", structlog.get_logger())
    event = CountedEvent("it has failed", ["a", "b", "c"])
    with capture_logs() as lines:
        for cause, now_ms in (("a", 0), ("a", 1), ("b", 2), ("a", 9_999), ("a", 10_000)):
            event.note(cause, now_ms)
    assert [(line["cause"], line["count"]) for line in lines] == [("a", 1), ("b", 1), ("a", 3)]
    assert event.counts == {"a": 4, "b": 1, "c": 0}
