"""Notifications between seats. If this fails, a listener misses a job, keeps an old value, or ends for nothing."""

from __future__ import annotations

import pytest
from tests.harness.seated import Serving
from tests.harness.virtual_ring import LOSE, PASS
from tests.replication.kv.locking import many_ranges, waits
from tests.replication.kv.servers.serving import befall, is_notice, open_servers

from ourodb.base import limits
from ourodb.replication.kv.messages.protocol import LISTEN, MORE, NOTIFY, STOPPING

pytestmark = pytest.mark.slow

JOB = [b"database", b"channel", b"payload"]


def test_a_seat_that_stops_first_delivers_what_was_announced(many: Serving) -> None:
    open_servers(many)
    listener, origin = many.at(0).connect(), many.at(4).connect()
    gateway, notifications = many.gateway, many.gateway.servers.notifications
    origin.ok(NOTIFY, flags=MORE)
    gateway.set_draining(True)
    many.soon(4, notifications.finish)
    assert many.connect().ask(NOTIFY, flags=MORE).status == STOPPING
    many.run_for(0.1)
    assert not notifications.has_finished
    befall(many, LOSE, is_notice)
    origin.send(NOTIFY, JOB)
    many.run_for(0.1)
    assert not notifications.has_finished
    befall(many, PASS, is_notice)
    many.until(lambda: notifications.has_finished)
    many.at(0).end_seat(4)
    assert listener.ok(LISTEN).cells == JOB
    assert waits(many, listener, listener.send(LISTEN), 1)


@pytest.mark.parametrize("dying", ["seat", "backend"])
def test_listeners_hear_of_a_loss_if_a_sender_dies(many: Serving, dying: str) -> None:
    open_servers(many)
    listener, origin = many.at(0).connect(), many.at(4).connect()
    origin.ok(NOTIFY, flags=MORE)
    number = listener.send(LISTEN)
    if dying == "seat":
        many.at(0).end_seat(4)
    else:
        origin.close()
    assert not waits(many, listener, number, 1)
    assert listener.answers[number].cells == []


@pytest.mark.parametrize("event", ["queued", "fence", "stop"])
def test_a_commit_waits_while_another_server_has_yet_to_queue_it(many: Serving, event: str) -> None:
    open_servers(many)
    origin, notifier = many.at(0).connect(), many.at(4).connect()
    sent = origin.send(NOTIFY, JOB)
    assert notifier.ok(LISTEN).cells == JOB
    assert waits(many, origin, sent)
    if event == "queued":
        notifier.send(LISTEN)
    elif event == "fence":
        many.at(0).end_seat(4)
    else:
        many.soon(4, many.gateway.servers.notifications.finish)
    assert not waits(many, origin, sent, 1)


def test_a_stuck_notifier_delays_commits_once_and_ends_only_its_listeners(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "NOTIFIER_TIMEOUT_MS", 500)
    many = many_ranges()
    open_servers(many)
    origin, notifier = many.at(0).connect(), many.at(4).connect()
    origin.ok(NOTIFY, JOB)
    assert not waits(many, origin, origin.send(NOTIFY, JOB), 0.2)
    assert notifier.ok(LISTEN).cells == []
    assert waits(many, origin, origin.send(NOTIFY, JOB), 0.2)
    assert waits(many, origin, origin.send(LISTEN))
