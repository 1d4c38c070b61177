"""Status requests under faults. If this fails, a view hangs or leaves a live server out, or a signal comes twice."""

from __future__ import annotations

import random

import pytest
from tests.harness.seated import Client, Serving
from tests.harness.virtual_ring import LOSE
from tests.replication.kv.locking import waits
from tests.replication.kv.servers.serving import befall, is_fence, is_notice

from ourodb.base import limits
from ourodb.replication.kv.messages.protocol import FAILED, SERVE_STATUS, STATUS, WATCH

pytestmark = pytest.mark.slow


def start_worker(ring: Serving, index: int, number: int, reply: list[bytes]) -> tuple[Client, list[bytes]]:
    """Return a server's status worker, and the list of the requests that it gets."""
    ring.at(index).connect().send(WATCH, moment=number)
    worker, requests = ring.connect(), []

    def serve(answer):
        requests.extend(answer.cells)
        worker.send(SERVE_STATUS, reply, count=1)

    worker.on_answer = serve
    worker.send(SERVE_STATUS)
    ring.run_for(0.1)
    return worker, requests


def test_lost_messages_neither_repeat_a_request_nor_spoil_a_long_reply(many: Serving) -> None:
    chance = random.Random(1)
    reply = [chance.randbytes(16_000) for _ in range(10)]
    _, own = start_worker(many, 0, 1, [b"own"])
    _, requests = start_worker(many, 4, 2, reply)
    befall(many, LOSE, lambda message: is_notice(message) and chance.random() < 0.3)
    clients = {b"%d" % number: many.at(0).connect() for number in range(4)}
    sent = [(client, client.send(STATUS, [body], count=2)) for body, client in clients.items()]
    many.until(lambda: all(number in client.answers for client, number in sent))
    assert all(client.answers[number].cells[2:] == [b"".join(reply)] for client, number in sent)
    assert (own, sorted(requests)) == ([], list(clients))


def test_a_silent_server_counts_until_it_is_fenced(many: Serving) -> None:
    start_worker(many, 0, 1, [b"own"])
    start_worker(many, 4, 2, [b"far"])
    befall(many, LOSE, lambda message: is_notice(message) or is_fence(message))
    client = many.at(0).connect()
    number = client.send(STATUS, [b"?"])
    assert waits(many, client, number, 1)
    many.end_seat(4)
    assert waits(many, client, number, 1)
    befall(many, LOSE, is_notice)
    many.until(lambda: number in client.answers)
    assert client.answers[number].cells[2:] == [b"own"]


def test_the_next_worker_does_not_repeat_a_request(many: Serving) -> None:
    worker, _ = start_worker(many, 4, 2, [])
    worker.on_answer = lambda answer: None
    client = many.at(0).connect()
    number = client.send(STATUS, [b"first"])
    assert waits(many, client, number, 1)
    worker.close()
    _, requests = start_worker(many, 4, 2, [b"far"])
    assert client.answers[number].status == FAILED
    assert (client.ok(STATUS, [b"second"]).cells[2:], requests) == ([b"far"], [b"second"])


def test_requests_for_a_stuck_worker_fail_and_are_not_carried_out_later(many: Serving) -> None:
    worker, requests = start_worker(many, 4, 2, [b"far"])
    serve, worker.on_answer = worker.on_answer, lambda answer: None
    sent = [(client := many.at(0).connect(), client.send(STATUS, [b"early"])) for _ in range(2)]
    many.run_for(limits.STATUS_WORKER_TIMEOUT_MS / 1000 + 1)
    assert [each.answers[number].status for each, number in sent] == [FAILED] * 2
    worker.on_answer = serve
    worker.send(SERVE_STATUS, [b"late"], count=1)
    assert (client.ok(STATUS, [b"next"]).cells[2:], requests) == ([b"far"], [b"next"])


def test_a_server_without_a_number_is_not_asked(many: Serving) -> None:
    _, requests = start_worker(many, 4, 0, [b"other"])
    start_worker(many, 0, 1, [b"own"])
    assert (many.at(0).connect().ok(STATUS, [b"?"]).cells[2:], requests) == ([b"own"], [])


def test_a_request_waits_for_a_stopping_server_until_its_worker_has_left(many: Serving) -> None:
    start_worker(many, 0, 1, [b"own"])
    worker, _ = start_worker(many, 4, 2, [b"far"])
    worker.on_answer = lambda answer: None
    many.at(4).gateway.set_draining(True)
    client = many.at(0).connect()
    number = client.send(STATUS, [b"?"])
    assert waits(many, client, number)
    worker.close()
    assert not waits(many, client, number, 1)
    assert client.answers[number].cells[2:] == [b"own"]
