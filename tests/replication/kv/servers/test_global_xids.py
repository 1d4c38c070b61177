"""Global transaction ids at the gateways. If this fails, an id comes twice, stays open, or has two outcomes."""

from __future__ import annotations

import pytest
from tests.harness.seated import Client, Serving

from ourodb.base import limits
from ourodb.replication.kv.gateway.servers.global_xids import take_xid
from ourodb.replication.kv.messages.protocol import (
    ABORTED_XIDS,
    BEGIN_XID,
    END_XID,
    GIVE_UP,
    LOCK,
    OPEN_XIDS,
    UPDATE,
    XID_COUNTER,
    XID_COUNTER_KEY,
)

pytestmark = pytest.mark.slow


def clients_from(ring: Serving, next_xid: int, count: int) -> list[Client]:
    """They alternate between the two seats."""
    clients = [ring.at(4 * (number % 2)).connect() for number in range(count)]
    clients[0].commit({XID_COUNTER_KEY: XID_COUNTER.pack(10, next_xid, bytes(8))})
    return clients


def stored(client: Client, prefix: bytes) -> list[int]:
    return [int.from_bytes(key[-8:]) for key, _ in client.scan(prefix, prefix + b"\xff")]


def test_waiters_share_a_commit_and_one_that_leaves_keeps_no_id(many: Serving) -> None:
    holder, *clients, leaver = clients_from(many, 10, 10)
    holder.ok(LOCK, [XID_COUNTER_KEY], mode=UPDATE, count=1)
    numbers = [client.send(BEGIN_XID) for client in clients]
    leaver.send(BEGIN_XID)
    leaver.close()
    holder.commit({})
    answers = [client.wait(number) for client, number in zip(clients, numbers, strict=True)]
    assert sorted(int.from_bytes(answer.cells[0]) for answer in answers) == list(range(11, 27, 2))
    assert len({answer.moment for answer in answers}) == 2
    assert stored(holder, OPEN_XIDS) == list(range(11, 27, 2))


@pytest.mark.parametrize(
    ("counter", "taken"),
    [
        (10, (11, 12)),
        (11, (13, 14)),
        (2**32 - 2, (2**32 - 1, 2**32 + 4)),
        (2**32 - 1, (2**32 + 5, 2**32 + 6)),
    ],
)
def test_no_value_of_the_counter_is_given_out_also_an_older_releases_odd_one(counter, taken) -> None:
    assert take_xid(counter) == taken


def test_an_abort_yields_to_a_commit_that_has_locked_the_id(many: Serving) -> None:
    writer, reader = clients_from(many, 10, 2)
    (xid,) = writer.ok(BEGIN_XID).cells
    writer.ok(LOCK, [OPEN_XIDS + xid], mode=UPDATE, count=1)
    abort = reader.send(END_XID, [xid])
    writer.commit({OPEN_XIDS + xid: None})
    reader.wait(abort)
    assert stored(reader, ABORTED_XIDS) == []


def test_old_aborts_and_orphans_go_without_a_reader(many: Serving) -> None:
    aborted, orphan, running = clients_from(many, 10, 3)
    for client in (aborted, orphan, running):
        client.ok(BEGIN_XID)
    aborted.ok(END_XID, flags=GIVE_UP)
    assert stored(aborted, ABORTED_XIDS) == [11]
    many.end_seat(4)
    (late,) = clients_from(many, 20 + limits.XID_OUTCOMES_KEPT, 1)
    late.ok(BEGIN_XID, flags=GIVE_UP)
    many.world.run_until(lambda: False, 2)
    assert (stored(late, ABORTED_XIDS), stored(late, OPEN_XIDS)) == ([13], [15])
