"""A leader leaves long scans and gets to the gateway's own replica. If this fails, rows cross a link, or are stale."""

from __future__ import annotations

import msgspec
import pytest
from tests.harness.seated import Seated, key
from tests.harness.virtual_ring import LOSE, PASS
from tests.replication.kv.locking import flushed, held_commit, is_timestamp_request

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages.protocol import GET, NEW, NEWEST, OK, SCAN
from ourodb.replication.kv.messages.read_messages import DONE, ReadReply, decode_read_reply, encode

PAGE = 8
LONG = PAGE // limits.LONG_SCAN_PARTS
ROWS = {key(at): b"old row" for at in range(3 * PAGE)}
ALL = key(0), key(99)


@pytest.fixture
def ring(monkeypatch):
    monkeypatch.setattr(limits, "GATEWAY_SCAN_KEYS_MAX", PAGE)
    monkeypatch.setattr(limits, "GATEWAY_GET_KEYS_MAX", PAGE)
    ring = Seated(4)
    ring.move(key(1), 0, 1, 2)
    ring.lead(key(1), 1)
    ring.connect().commit(ROWS)
    ring.run_for(1)
    ring.seen.clear()
    return ring


def reads(ring):
    return [each for each in ring.seen if each.verb == Verb.SEAT_READ and not is_timestamp_request(each)]


def has_crossed(ring, value):
    return any(value in each.body for each in reads(ring))


def questions(ring):
    return sum(each.sender == 0 for each in reads(ring))


@pytest.mark.parametrize("backward", [False, True])
@pytest.mark.parametrize("count", [LONG - 1, LONG])
def test_a_long_scan_asks_the_leader_once_and_reads_at_home(ring, count, backward):
    client = ring.connect()
    found = client.scan(*ALL, moment=client.moment(), count=count, backward=backward)
    assert found == sorted(ROWS.items(), reverse=backward)
    assert has_crossed(ring, b"old row") == (count < LONG)
    assert (questions(ring) == 1) == (count >= LONG)


@pytest.mark.parametrize("moment", [NEW, NEWEST])
def test_the_leader_reads_for_a_replica_that_lags(ring, moment):
    client = ring.connect()
    earlier = client.moment()
    assert dict(client.scan(*ALL, moment=earlier, count=PAGE)) == ROWS
    ring.fate = lambda message: LOSE if (message.verb, message.receiver) == (Verb.COPY, 0) else PASS
    client.commit({key(1): b"new row"})
    assert dict(client.scan(*ALL, moment=earlier, count=PAGE)) == ROWS
    assert dict(client.scan(*ALL, moment=moment, count=PAGE)) == ROWS | {key(1): b"new row"}
    assert has_crossed(ring, b"new row")
    assert not ring.ended


def test_a_wider_scan_at_the_same_moment_waits_for_its_own_intents(ring):
    writer, client = ring.connect(), ring.connect()
    commit = held_commit(ring, writer, {key(20): b"new row"})
    moment = client.moment()
    assert len(client.scan(key(0), key(20), moment=moment, count=PAGE)) == 20
    wider = client.send(SCAN, [key(19), key(21)], moment=moment, count=PAGE)
    ring.let_all_pass()
    assert writer.wait(commit).status == OK
    assert client.wait(wider).cells == [key(19), b"old row", key(20), b"new row"]


def test_a_replica_that_has_moved_away_is_asked_only_once(ring):
    client = ring.connect()
    moment = client.moment()
    assert dict(client.scan(*ALL, moment=moment, count=PAGE)) == ROWS
    ring.move(key(1), 1, 2, 3)
    ring.run_for(5)
    assert dict(client.scan(*ALL, moment=moment, count=PAGE)) == ROWS
    began_ms = ring.node(0).peers.now_ms()
    assert dict(client.scan(*ALL, moment=moment, count=PAGE)) == ROWS
    assert ring.node(0).peers.now_ms() - began_ms < 50


@pytest.mark.parametrize("count", [LONG - 1, LONG])
def test_only_the_first_long_get_of_a_moment_asks_the_leader(ring, count):
    client = ring.connect()
    for turn in (1, 2):
        moment = client.moment()
        for first in range(5):
            assert client.get(*list(ROWS)[first : first + count], moment=moment) == [b"old row"] * count
        assert questions(ring) == turn * (1 if count >= LONG else 5)
        client.commit({key(50): b"another row"})
        ring.run_for(1)


def test_long_gets_wait_for_the_intents_that_the_first_has_not_met(ring):
    writer, client = ring.connect(), ring.connect()
    commit = held_commit(ring, writer, {key(20): b"new row"})
    moment = client.moment()
    assert client.get(key(1), key(2), moment=moment) == [b"old row"] * 2
    later = client.send(GET, [key(19), key(20)], moment=moment)
    ring.run_for(0.1)
    ring.let_all_pass()
    assert writer.wait(commit).status == OK
    assert client.wait(later).cells == [b"old row", b"new row"]


@pytest.mark.parametrize("moment", [NEW, NEWEST])
def test_the_leader_answers_long_gets_until_the_replica_has_caught_up(ring, moment):
    client = ring.connect()
    ring.fate = lambda message: LOSE if (message.verb, message.receiver) == (Verb.COPY, 0) else PASS
    client.commit({key(20): b"new row"})
    assert client.get(*ROWS, moment=moment)[20] == b"new row"
    assert questions(ring) == 3


def test_long_gets_keep_their_moment_through_commits_and_a_move(ring):
    client = ring.connect()
    moment = client.moment()
    assert client.get(*ROWS, moment=moment) == list(ROWS.values())
    client.commit(dict.fromkeys(ROWS, b"new row"))
    ring.run_for(1)
    assert client.get(*ROWS, moment=moment) == list(ROWS.values())
    assert questions(ring) == 1
    ring.move(key(1), 1, 2, 3)
    ring.run_for(5)
    assert client.get(*ROWS, moment=moment) == list(ROWS.values())


@pytest.mark.parametrize("commits", [False, True])
def test_long_gets_at_home_heed_flushed_intents(ring, commits):
    writer, client = flushed(ring.connect(), {key(20): b"new row"}), ring.connect()
    if commits:
        writer.commit({})
    moment = client.moment()
    assert client.get(*ROWS, moment=moment)[20] == (b"new row" if commits else b"old row")


def test_the_answer_of_release_6_and_ours_decode_each_other():
    fields = [(each.name, each.type) for each in msgspec.structs.fields(ReadReply)]
    released = msgspec.defstruct(
        "Released", fields[: fields.index(("is_range_clear", bool))], array_like=True
    )
    theirs = msgspec.msgpack.decode(
        encode(ReadReply(DONE, values=[b"row"], is_range_clear=True)), type=released
    )
    assert decode_read_reply(encode(theirs)) == ReadReply(DONE, values=[b"row"])
