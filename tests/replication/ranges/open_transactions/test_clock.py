"""The seat's clock and floors beside fast and deposed leaders. If this fails, a client may miss an earlier commit."""

from __future__ import annotations

import pytest
from tests.harness.seated import Seated, key, space
from tests.harness.virtual_ring import HOLD, PASS, everything_passes
from tests.replication.ranges.open_transactions.locking import (
    NEW,
    A,
    C,
    ask_commit,
    ask_lock,
    holder,
    lock,
    two_ranges,
)

from ourodb.cluster.peer.messages import Verb
from ourodb.replication.ranges.open_transactions import steps
from ourodb.replication.ranges.open_transactions.leaders import Ticket
from ourodb.replication.ranges.open_transactions.protocol import IF_ABSENT, MADE, MOMENT

pytestmark = pytest.mark.slow

AHEAD_US = 10_000_000


@pytest.fixture
def ring() -> Seated:
    return two_ranges()


def test_a_commit_is_later_than_what_its_locks_have_seen(ring: Seated) -> None:
    """The gateway hears of the first commit only after the second."""
    first, second = holder(ring, C), holder(ring, A)
    ring.machines[2].jump(AHEAD_US)
    ring.fate = lambda message: HOLD if message.verb == Verb.RANGE_WRITE and message.is_reply else PASS
    number = ask_commit(first, {C: NEW})
    ring.until(lambda: ring.held)
    ring.fate = everything_passes
    assert lock(second, C, flags=IF_ABSENT) == [NEW]
    at_us = second.commit({A: NEW})
    ring.let_in()
    assert first.wait(number).moment < at_us


def test_a_commit_is_later_than_its_loads(ring: Seated) -> None:
    client, row = ring.connect(), key(1, in_space=2)
    ring.machines[2].jump(AHEAD_US)
    client.load({row: NEW})
    at_us = client.commit({}, {space(2): MADE})
    assert client.get(row, moment=at_us) == [NEW]


def test_a_node_whose_view_lags_calls_no_seat_deposed(ring: Seated) -> None:
    request, outcomes = Ticket(steps.id_of(ring.gateway.seat + 1, 1)).request(steps.LOCK, [A]), []
    ring.node(1).open_transactions.lock_server.serve(ring.replica(1, A), request, outcomes.append)
    assert [steps.decode_reply(outcome).status for outcome in outcomes] == [steps.AGAIN]


def test_a_deposed_seat_gives_no_moment(ring: Seated) -> None:
    client = ring.connect()
    ring.take_seat(1)
    number = client.send(MOMENT)
    ring.until(lambda: client.is_closed or number in client.answers)
    assert number not in client.answers


def test_a_lock_of_a_deposed_leader_is_asked_for_again(ring: Seated) -> None:
    """Its value is older than a commit that the next leader has acknowledged."""
    client = ring.connect()
    ring.fate = lambda message: HOLD if message.verb == Verb.RANGE_WRITE and message.is_reply else PASS
    number = ask_lock(client, A)
    ring.until(lambda: ring.held)
    ring.fate = everything_passes
    ring.soon(1, lambda: ring.replica(1, A)._transfer(ring.id(2)))
    ring.until(lambda: ring.replica(2, A).is_current)
    ring.connect().commit({A: NEW})
    ring.let_in()
    assert client.wait(number).cells == [NEW]
