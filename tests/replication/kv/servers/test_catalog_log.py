"""The catalog's log. If this fails, a server shows rows under an older catalog, or DDL stops the other servers."""

from __future__ import annotations

from functools import partial

import pytest
from tests.harness.seated import Serving
from tests.harness.virtual_ring import HOLD, LOSE
from tests.replication.kv.locking import (
    NEW,
    A,
    B,
    C,
    ask_commit,
    expire,
    held_commit,
    holder,
    waits,
    with_parent,
)
from tests.replication.kv.servers.serving import (
    Server,
    befall,
    is_from_oracle_to_follower,
    next_entry,
    open_servers,
    told,
    told_in,
    word,
)

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.gateway.servers.catalog_log import MISSING
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import ABORTED, BROADCAST_LOCKS, ENTRIES, MOMENT, OK
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY

pytestmark = pytest.mark.slow


def test_timestamp_requests_wait_for_the_heads_entry_and_name_it(many: Serving) -> None:
    """The reader's own replica confirms the timestamp oracle, so its timestamp request needs no follower."""
    writer = many.connect()
    many.add_seat(1)
    reader = many.connect()
    committing = held_commit(many, writer, next_entry(writer))
    befall(many, HOLD, partial(is_from_oracle_to_follower, many))
    many.let_in()
    many.run_for(0.01)
    number = reader.send(MOMENT)
    assert waits(many, reader, number, 0.1)
    many.let_all_pass()
    heard = told_in(reader.wait(number))
    assert (heard.head, heard.moment >= writer.wait(committing).moment) == (1, True)


def test_a_new_oracle_names_the_stored_head(many: Serving) -> None:
    writer = many.connect()
    writer.commit(next_entry(writer))
    many.lead(CEILING_KEY, 1)
    assert told(many.at(4).connect()).head == 1


def test_a_paused_origin_holds_up_no_other_server(many: Serving) -> None:
    writer, other = many.connect(), many.at(4).connect()
    committing = held_commit(many, writer, {**next_entry(writer), A: NEW})
    many.machines[0].pause()
    assert not waits(many, other, ask_commit(other, {C: NEW}))
    before = told(other)
    many.machines[0].resume()
    many.let_in()
    at_us = writer.wait(committing).moment
    after = told(other, before.moment)
    assert (before.head, after.head) == (0, 1)
    assert after.time_of(A) == at_us > before.moment


@pytest.mark.parametrize("is_lost", [False, True])
def test_the_oracle_refuses_the_era_of_locks_that_may_be_lost(many: Serving, is_lost: bool) -> None:
    writer = with_parent(many)
    committing = held_commit(many, writer, {**next_entry(writer), B: NEW})
    if is_lost:
        expire(many)
    holder(many.at(4), C if is_lost else A).commit({})
    many.let_in()
    assert writer.wait(committing).status == (ABORTED if is_lost else OK)
    assert told(writer).head == (0 if is_lost else 1)


def test_an_applier_gets_the_entries_of_other_seats_in_order(many: Serving) -> None:
    low, high = open_servers(many)
    times = []
    for number, index in enumerate((0, 4, 0, 0), 1):
        client = many.at(index).connect()
        times.append(client.commit(next_entry(client, b"%d" % number)))
    told(many.at(4).connect())
    many.run_for(0.1)
    for server, numbers in (low, [2]), (high, [1, 3, 4]):
        expected = [(times[number - 1], [word(number), b"%d" % number]) for number in numbers]
        assert [(entry.moment, entry.cells) for entry in server.entries] == expected


def test_an_applier_needs_no_range_but_the_oracles(many: Serving) -> None:
    _, high = open_servers(many)
    origin = many.at(0).connect()
    origin.commit({**next_entry(origin), A: NEW})
    befall(
        many, LOSE, lambda each: each.verb in (Verb.SEAT_READ, Verb.RANGE_WRITE) and each.receiver in (1, 2)
    )
    assert not waits(many, origin, origin.send(BROADCAST_LOCKS, moment=1), 1)
    assert (len(high.entries), many.ended) == (1, [])


@pytest.mark.parametrize("end", ["adoption", "fence"])
def test_an_origin_waits_until_the_other_servers_have_its_entry(many: Serving, end: str) -> None:
    _, high = open_servers(many)
    high.adopts, origin = False, many.at(0).connect()
    origin.commit(next_entry(origin))
    number = origin.send(BROADCAST_LOCKS, moment=1)
    assert waits(many, origin, number, 1)
    assert len(high.entries) == 1
    if end == "adoption":
        high.adopt(1)
    else:
        many.end_seat(4)
    assert not waits(many, origin, number, 1)


def test_old_entries_go_and_a_server_that_needs_one_ends(many: Serving) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(limits, "CATALOG_ENTRY_SECONDS", 2)
        for index in (0, 4):
            many.add_seat(index)
        client = many.connect()
        client.commit(next_entry(client))
        told(many.at(0).connect())
        many.run_for(1)
        assert len(client.scan(ENTRIES, end_of(ENTRIES))) == 2
        many.run_for(5)
        assert client.scan(ENTRIES, end_of(ENTRIES)) == []
    Server(many, 0)
    many.run_for(1)
    assert MISSING in many.ended


def test_an_applier_gets_no_part_of_an_entry(many: Serving) -> None:
    """It looks the same if the entry is deleted between two requests of the gateway's read."""
    client = many.connect()
    writes = next_entry(client)
    client.commit(writes)
    client.commit({max(writes): None})
    server = Server(many, 4)
    many.run_for(1)
    assert (server.entries, many.ended) == ([], [MISSING])
