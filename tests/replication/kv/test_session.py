"""A session takes requests however they are cut, keeps their order, and lets a client hurt only itself."""

from __future__ import annotations

import gc

import pytest
from tests.harness.garbage import only_young_collected
from tests.harness.seated import Client, Seated, key, space

from ourodb.base import limits
from ourodb.replication.kv.gateway.connection import Connection
from ourodb.replication.kv.gateway.requests import Requests
from ourodb.replication.kv.gateway.session import Session
from ourodb.replication.kv.messages.protocol import (
    COMMIT,
    DROPPED,
    FAILED,
    GET,
    HELLO,
    LOAD,
    LOCK,
    MADE,
    MOMENT,
    NO_WAIT,
    OK,
    REQUEST,
    SCAN,
    TOO_LARGE,
    UNLOCK,
    UPDATE,
    encode_request,
)
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY


@pytest.fixture
def ring() -> Seated:
    return Seated(1)


def test_requests_are_found_however_the_bytes_are_cut(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "GATEWAY_REQUEST_BYTES_MAX", 40)
    sent = [encode_request(1, GET, [bytes(size)] * bool(size)) for size in (0, 12, 13, 0, 90, 1)]
    data = b"".join(sent)
    for step in range(1, len(data) + 1):
        requests = Requests()
        assert all(requests.add(data[at : at + step]) for at in range(0, len(data), step))
        assert list(requests.waiting) == [each if len(each) <= 40 else each[: REQUEST.size] for each in sent]


def test_requests_that_arrive_together_keep_their_order(ring: Seated) -> None:
    client = ring.connect()
    moment = client.moment()
    data = encode_request(10, COMMIT, [key(1), b"value"]) + encode_request(11, GET, [key(1)])
    client.write(data + b"".join(encode_request(at, GET, [key(1)], moment=moment) for at in range(12, 60)))
    assert (client.wait(59).cells, client.wait(11).cells) == ([None], [b"value"])
    assert list(client.answers)[2:] == list(range(10, 60))


def test_a_large_commit_is_the_same_in_any_slices(ring: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    client = ring.connect()
    for size in range(180, 24, -7):
        monkeypatch.setattr(limits, "GATEWAY_DECODED_BYTES_MAX", size)
        writes = {key(at, size): bytes(at) or None for at in range(6)}
        client.commit(writes, {space(size): MADE})
        assert client.get(*writes) == list(writes.values())
    assert client.ask(COMMIT, [key(1), bytes(30)] * 2).status == FAILED
    client.ok(LOCK, [key(1)], mode=UPDATE, count=1)
    client.send(COMMIT, [key(1), b"value"])
    client.close()
    assert (ring.connect().ok(LOCK, [key(1)], mode=UPDATE, count=1).cells, ring.ended) == ([None], [])


@pytest.mark.parametrize("slice_bytes", [25, limits.GATEWAY_DECODED_BYTES_MAX])
def test_a_wrong_request_gets_an_error_and_writes_nothing(
    ring: Seated, monkeypatch: pytest.MonkeyPatch, slice_bytes: int
) -> None:
    monkeypatch.setattr(limits, "GATEWAY_DECODED_BYTES_MAX", slice_bytes)
    client = ring.connect()
    for verb, cells, fields in (
        (0, [], {}),
        (GET, [None], {}),
        (GET, [key(1)], {"moment": 1 << 61}),
        (SCAN, [key(1)], {}),
        (SCAN, [key(1), key(3), key(2), key(4)], {}),
        (LOCK, [key(1)], {"mode": UPDATE + 1}),
        (LOCK, [key(1), key(1)], {}),
        (COMMIT, [key(1)], {}),
        (COMMIT, [b"short", b"value"], {}),
        (COMMIT, [bytes(8) + space(1), b"d"], {}),
        (COMMIT, [], {"count": 1}),
        (COMMIT, [b"", DROPPED], {"count": 1}),
        (COMMIT, [bytes(4), DROPPED], {"count": 1}),
        (COMMIT, [space(1)[:4], MADE], {"count": 1}),
        (COMMIT, [space(1), None], {"count": 1}),
        (LOAD, [key(1, 1), b"one", key(1, 2), b"two"], {}),
    ):
        assert client.ask(verb, cells, **fields).status == FAILED, (verb, cells)
    client.write(REQUEST.pack(REQUEST.size + 5, 99, COMMIT, 0, 0, 0, 0) + b"\0\0\0\2x")
    assert client.wait(99).status == FAILED
    assert [found for found, _ in client.scan(b"", b"\xff")] == [CEILING_KEY]


def test_keys_and_values_may_reach_their_bounds(ring: Seated) -> None:
    client = ring.connect()
    longest, largest = (
        space(1).ljust(limits.GATEWAY_KEY_BYTES_MAX, b"\0"),
        bytes(limits.GATEWAY_VALUE_BYTES_MAX),
    )
    assert client.ask(COMMIT, [longest + b"x", b"value"]).status == TOO_LARGE
    assert client.ask(COMMIT, [longest, largest + b"x"]).status == TOO_LARGE
    client.commit({longest: largest})
    assert client.scan(space(1), space(2)) == [(longest, largest)]


def test_a_commit_that_is_too_large_ends_its_transaction(
    ring: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "GATEWAY_REQUEST_BYTES_MAX", 100)
    client = ring.connect()
    client.ok(LOCK, [key(1)], mode=UPDATE, count=1)
    assert client.ask(COMMIT, [key(1), bytes(100)]).status == TOO_LARGE
    assert ring.connect().ok(LOCK, [key(1)], mode=UPDATE, count=1).cells == [None]


def test_a_stranger_is_disconnected(ring: Seated) -> None:
    for data in (
        bytes(24),
        encode_request(1, MOMENT),
        encode_request(1, HELLO, moment=ring.gateway.seat + 1),
    ):
        client = Client(ring)
        client.write(data)
        with pytest.raises(ConnectionResetError):
            client.wait(1)
    assert (ring.gateway.sessions, ring.ended) == ({}, [])


def test_a_client_that_takes_no_answers_is_not_read(ring: Seated, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "GATEWAY_QUEUED_BYTES_MAX", 100)
    client = ring.connect()
    client.session.set_writable(False)
    numbers = [client.send(LOAD, [key(at), b"value"]) for at in range(5)]
    ring.run_for(0.1)
    assert (len(client.answers), client.readings) == (1, [False])
    ring.soon(0, lambda: client.session.set_writable(True))
    assert (client.wait(numbers[-1]).status, client.readings) == (OK, [False, True])


def test_a_client_that_takes_no_answers_still_unlocks(ring: Seated) -> None:
    holder, other = ring.connect(), ring.connect()
    holder.ok(LOCK, [key(1)], mode=UPDATE, count=1, moment=77)
    holder.session.set_writable(False)
    holder.send(UNLOCK, [])
    assert other.wait(other.send(LOCK, [key(1)], mode=UPDATE, count=1)).status == OK


def test_a_lock_that_overtakes_a_rollback_to_a_savepoint_is_not_busy(ring: Seated) -> None:
    holder, other = ring.connect(), ring.connect()
    holder.ok(LOCK, [key(1)], mode=UPDATE, count=2, moment=77)
    number = other.send(LOCK, [key(1)], mode=UPDATE, count=1, flags=NO_WAIT)
    holder.send(UNLOCK, count=2)
    assert other.wait(number).status == OK


def test_an_unlock_ends_a_wait_past_other_requests(ring: Seated) -> None:
    holder, waiter = ring.connect(), ring.connect()
    holder.ok(LOCK, [key(1)], mode=UPDATE, count=1, moment=77)
    waiter.send(LOCK, [key(1)], mode=UPDATE, count=1)
    ring.until(lambda: waiter.holder_xids)
    read = waiter.send(GET, [key(1)])
    waiter.send(UNLOCK, count=1)
    assert (waiter.wait(read).cells, waiter.holder_xids) == ([None], [77])
    holder.close()
    ring.run_for(0.1)
    assert ring.connect().ask(LOCK, [key(1)], mode=UPDATE, count=1, flags=NO_WAIT).status == OK


def test_a_connection_that_closes_with_a_commit_in_flight_ends_the_seat(ring: Seated) -> None:
    client, other = ring.connect(), ring.connect()
    client.send(COMMIT, [key(1), b"value"])
    client.close()
    assert (len(ring.ended), other.is_closed, Client(ring).is_closed) == (1, True, True)


def test_a_closed_session_is_freed_without_the_garbage_collector(ring: Seated) -> None:
    """A node freezes its old objects, so a cycle would outlast each of its many connections."""

    def parts_alive() -> int:
        return sum(type(each) in (Session, Connection) for each in gc.get_objects())

    with only_young_collected():
        gc.set_threshold(0)
        client = ring.connect()
        client.commit({key(1): b"value"})
        assert (client.get(key(1)), parts_alive()) == ([b"value"], 2)
        client.close()
        del client.session
        ring.run_for(2)
        assert parts_alive() == 0
