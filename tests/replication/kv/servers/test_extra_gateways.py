"""A server with two gateways. If this fails, an extra one shows old rows, or outlives its server."""

from __future__ import annotations

import pytest
from tests.harness.seated import Client, Serving, key, space
from tests.harness.virtual_ring import HOLD, LOSE, PASS, everything_passes
from tests.replication.kv.locking import NEW, OLD, A, ask_commit, depose, is_timestamp_request
from tests.replication.kv.servers.serving import befall, commit_fates, open_servers, told, word
from tests.replication.kv.test_spaces import rows

from ourodb.base import limits
from ourodb.cluster.metadata import seat_rules
from ourodb.cluster.metadata.commands import TakeSeat
from ourodb.cluster.peer.messages import Verb
from ourodb.errors import InvalidRequest
from ourodb.replication.kv.messages.protocol import ABORTED, GET, HEARD, LASTING, MADE, MOMENT
from ourodb.replication.kv.messages.read_messages import DONE, ReadReply
from ourodb.sim.knobs import applied

pytestmark = pytest.mark.slow

EXTRA = 1
"""The machine whose gateway works for the server of machine 0."""


def add_extra(ring: Serving) -> Client:
    ring.add_seat(EXTRA, ring.gateways[0].seat)
    return ring.connect()


def name_new_moment(first: Client, extra: Client) -> int:
    answer = first.ok(MOMENT)
    extra.send(HEARD, answer.cells[:1], moment=answer.moment)
    return answer.moment


@pytest.mark.parametrize("ended", [0, EXTRA])
def test_the_seats_of_a_server_end_together(many: Serving, ended: int) -> None:
    add_extra(many)
    many.at(4).end_seat(ended)
    assert list(many.node(4).view.seats) == [many.gateways[4].seat]


def test_an_extra_seat_needs_a_server_that_stands(many: Serving) -> None:
    add_extra(many)
    view = many.node(EXTRA).view
    for server in (many.gateways[EXTRA].seat, view.seat.number + 1):
        with pytest.raises(InvalidRequest, match="has ended"):
            seat_rules.taken(view, TakeSeat(many.id(2), 0, 1, 0, server))


def test_only_other_servers_hear_of_an_extra_gateways_commit(many: Serving) -> None:
    extra, own, other = add_extra(many), many.at(0).connect(), many.at(4).connect()
    before_us = told(other).moment
    at_us = extra.commit({A: NEW})
    assert (told(own, before_us).time_of(A), told(other, before_us).time_of(A)) == (0, at_us)


def test_an_extra_gateway_reads_past_a_deposed_leader(many: Serving) -> None:
    """Its own replica leads, and was confirmed in the last era."""
    extra, first, writer = add_extra(many), many.at(0).connect(), many.at(4).connect()
    assert extra.ok(GET, [A], moment=name_new_moment(first, extra)).cells == [OLD]
    depose(many.at(4), A, EXTRA, 2)
    writer.commit({A: NEW})
    number = extra.send(GET, [A], moment=name_new_moment(first, extra))
    many.run_for(0.1)
    many.fate = everything_passes
    assert extra.wait(number).cells == [NEW]


def test_a_late_timestamp_request_does_not_bring_an_earlier_era_back(many: Serving) -> None:
    """A transaction that began in the later era would take a deposed leader's lock for a good one."""
    extra, oracle = add_extra(many), many.gateway._context.oracle
    at_us = name_new_moment(many.at(0).connect(), extra) + 1
    oracle.moments.adopt_timestamp(at_us, 2)
    oracle._on_reply(ReadReply(DONE, last_us=at_us, era=1))
    assert oracle._ranges.clock.era == 2


@pytest.mark.parametrize(("maker", "reader"), [(0, EXTRA), (EXTRA, 0), (4, EXTRA)])
def test_a_gateway_knows_the_spaces_up_to_the_named_head(many: Serving, maker: int, reader: int) -> None:
    add_extra(many)
    making, reading = many.at(maker).connect(), many.at(reader).connect()
    before_us = name_new_moment(many.at(0).connect(), reading)
    making.load(rows(3, 2))
    commit_fates(making, {space(2): MADE})
    reading.send(HEARD, [word(1) + word(0)])
    assert reading.ask(GET, [key(1, 2)], moment=before_us).status == ABORTED


def test_an_extra_gateway_refuses_a_moment_from_before_its_start(many: Serving) -> None:
    maker = many.at(0).connect()
    before_us = maker.moment()
    maker.load(rows(3, 2))
    commit_fates(maker, {space(2): MADE})
    assert add_extra(many).ask(GET, [key(1, 2)], moment=before_us).status == ABORTED


def test_only_other_servers_adopt_an_extra_gateways_entry(many: Serving) -> None:
    own, other = open_servers(many)
    commit_fates(add_extra(many), {})
    for index in (0, 4):
        told(many.at(index).connect())
    many.run_for(0.5)
    assert (len(own.entries), len(other.entries)) == (0, 1)


def test_an_idle_extra_gateway_follows_an_entry_before_that_is_deleted(many: Serving) -> None:
    with applied((("CATALOG_ENTRY_SECONDS", 4),)):
        for index in (0, 4):
            many.add_seat(index)
        extra, first = add_extra(many), many.at(0).connect()
        commit_fates(first, {})
        told(first)
        many.run_for(3 * limits.CATALOG_ENTRY_SECONDS)
        extra.send(GET, [A], moment=name_new_moment(first, extra))
        many.run_for(0.1)
    assert (len(extra.answers), many.ended) == (2, [])


def test_an_extra_gateway_asks_the_oracle_through_the_first(many: Serving) -> None:
    extra, asked = add_extra(many), set()
    many.fate = lambda each: (is_timestamp_request(each) and asked.add((each.sender, each.receiver))) or PASS
    at_us = extra.commit({A: NEW})
    assert asked == {(EXTRA, 0), (0, 3)}
    assert many.at(4).connect().moment() >= at_us


def test_a_forwarded_commit_does_not_join_a_timestamp_request_that_has_left(many: Serving) -> None:
    extra, first, reader = add_extra(many), many.at(0).connect(), many.at(4).connect()
    extra.commit({A: OLD})
    befall(many, HOLD, lambda each: (each.verb, each.sender, each.receiver) == (Verb.SEAT_READ, 3, 0))
    first.send(MOMENT, flags=LASTING)
    many.until(lambda: many.held)
    read_us = reader.moment()
    assert reader.get(A, moment=read_us) == [OLD]
    committing = ask_commit(extra, {A: NEW})
    many.run_for(0.05)
    many.let_all_pass()
    assert extra.wait(committing).moment > read_us


def test_an_extra_gateway_asks_the_oracle_itself_while_the_first_is_silent(many: Serving) -> None:
    extra = add_extra(many)
    befall(many, LOSE, lambda each: is_timestamp_request(each) and each.receiver == 0)
    assert extra.commit({A: NEW}) > 0
