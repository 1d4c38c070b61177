"""Servers that share a timestamp request. If this fails, a large cluster reads stale rows, or waits for one machine."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace

import pytest
from tests.harness.seated import Client, Serving
from tests.harness.virtual_ring import HOLD, LOSE, Message, everything_passes
from tests.replication.kv.locking import NEW, A, C, D, ask_commit, is_timestamp_request, waits
from tests.replication.kv.servers.serving import befall, told, told_in, word

from ourodb.base import limits
from ourodb.cluster.metadata.seat_state import Seat
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.gateway.timestamp_proxies import proxy_of
from ourodb.replication.kv.messages.protocol import MOMENT
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY

pytestmark = pytest.mark.slow

PROXY, OTHER, ORACLE, MEMBER = 0, 1, 3, 4


def group(ring: Serving, patch: pytest.MonkeyPatch) -> list[Client]:
    """Return clients of the proxy, of the server that asks through it, and of a server outside their group."""
    patch.setattr(limits, "TIMESTAMP_PROXY_SERVERS_MIN", 2)
    patch.setattr(limits, "TIMESTAMP_PROXY_IDLE_MS", 1 << 62)
    ring.add_seat(OTHER)
    ring.run_for(0.5)
    clients = [ring.at(index).connect() for index in (PROXY, MEMBER, OTHER)]
    for client in clients:
        client.moment()
    ring.seen.clear()
    return clients


def asked_by_member(ring: Serving) -> list[int]:
    return [each.receiver for each in ring.seen if each.sender == MEMBER and is_timestamp_request(each)]


def hold_answers(ring: Serving, sender: int, receiver: int) -> None:
    def is_meant(each: Message) -> bool:
        return (
            each.verb == Verb.SEAT_READ
            and each.is_reply
            and (each.sender, each.receiver) == (sender, receiver)
        )

    befall(ring, HOLD, is_meant)


def test_each_server_hears_of_all_commits_but_its_own(many: Serving, monkeypatch) -> None:
    proxy, member, other = clients = group(many, monkeypatch)
    since_us = other.moment()
    times = {C: member.commit({C: NEW}), D: other.commit({D: NEW}), A: proxy.commit({A: NEW})}
    for client, own in zip(clients, (A, C, D), strict=True):
        heard = told(client, since_us)
        assert {key: heard.time_of(key) for key in times} == times | {own: 0}
    assert set(asked_by_member(many)) == {PROXY}


def test_only_the_server_that_has_missed_too_much_loses_its_cache(many: Serving, monkeypatch) -> None:
    proxy, member, other = group(many, monkeypatch)
    monkeypatch.setattr(limits, "INVALIDATION_LOG_BYTES_MAX", 2_000)
    since_us, at_us = member.moment(), other.commit({A: NEW})
    for _ in range(20):
        other.commit({C: NEW})
    proxy_us = proxy.moment()
    # The member's own log must not overflow as well.
    monkeypatch.setattr(limits, "INVALIDATION_LOG_BYTES_MAX", 1 << 20)
    assert told(member, since_us).time_of(A) >= at_us
    assert not told(proxy, proxy_us).time_of(A)
    assert set(asked_by_member(many)) == {PROXY}


def test_nobody_joins_a_request_that_has_left(many: Serving, monkeypatch) -> None:
    proxy, member, other = group(many, monkeypatch)
    hold_answers(many, ORACLE, PROXY)
    assert waits(many, proxy, proxy.send(MOMENT), 0.005)
    at_us = other.commit({A: NEW})
    assert waits(many, member, number := member.send(MOMENT, [word(at_us - 1)]), 0.005)
    many.let_all_pass()
    assert told_in(member.wait(number)).time_of(A) == at_us
    assert asked_by_member(many) == [PROXY]


def test_a_seat_that_ends_while_its_request_waits_gets_no_moment(many: Serving, monkeypatch) -> None:
    _, member, _ = group(many, monkeypatch)
    monkeypatch.setattr(limits, "TIMESTAMP_PROXY_WAIT_MS", 60_000)
    befall(many, HOLD, lambda each: each.sender == PROXY and is_timestamp_request(each))
    assert waits(many, member, number := member.send(MOMENT), 0.005)
    many.at(OTHER).end_seat(MEMBER)
    many.until(lambda: many.node(ORACLE).view.seat_has_ended(many.gateways[MEMBER].seat))
    many.let_all_pass()
    assert waits(many, member, number)
    assert asked_by_member(many) == [PROXY, ORACLE]


def test_a_silent_proxy_costs_one_short_wait_and_no_invalidation(many: Serving, monkeypatch) -> None:
    _, member, other = group(many, monkeypatch)
    member.commit({A: NEW})
    many.seen.clear()
    befall(many, LOSE, lambda each: each.receiver == PROXY and is_timestamp_request(each))
    began_us = many.machines[MEMBER].clock.wall_us()
    at_us = member.commit({A: NEW})
    member.moment()
    assert many.machines[MEMBER].clock.wall_us() - began_us < 300_000
    assert told(other, at_us - 1).time_of(A) == at_us
    many.fate = everything_passes
    many.run_for(limits.FOLLOWER_AVOIDED_MS / 1000)
    member.moment()
    assert asked_by_member(many) == [PROXY, ORACLE, ORACLE, PROXY]
    assert many.node(MEMBER).range_store.events.abandoned_proxies.counts == {"no_answer": 1, "refused": 0}


def test_a_late_answer_of_the_proxy_ends_no_later_request(many: Serving, monkeypatch) -> None:
    _, member, other = group(many, monkeypatch)
    hold_answers(many, PROXY, MEMBER)
    member.moment()
    at_us = other.commit({A: NEW})
    befall(many, HOLD, is_timestamp_request)
    assert waits(many, member, number := member.send(MOMENT), 0.005)
    many.let_all_pass()
    assert member.wait(number).moment >= at_us


def test_a_new_oracle_empties_the_cache_behind_a_proxy(many: Serving, monkeypatch) -> None:
    proxy, member, other = group(many, monkeypatch)
    since_us, at_us = member.moment(), other.commit({A: NEW})
    many.lead(CEILING_KEY, 2)
    proxy.moment()
    assert told(member, since_us).time_of(A) >= at_us
    assert set(asked_by_member(many)) == {PROXY}


def test_a_lone_client_and_a_large_invalidation_take_the_short_way(many: Serving, monkeypatch) -> None:
    _, member, _ = group(many, monkeypatch)
    monkeypatch.setattr(limits, "TIMESTAMP_PROXY_IDLE_MS", 20)
    many.run_for(0.1)
    member.moment()
    member.moment()
    assert asked_by_member(many) == [ORACLE, ORACLE]
    second = many.at(MEMBER).connect()
    number = second.send(MOMENT)
    member.moment()
    second.wait(number)
    member.moment()
    assert asked_by_member(many)[-1] == PROXY
    assert many.node(PROXY).range_store.loads.other_requests
    monkeypatch.setattr(limits, "TIMESTAMP_PROXY_BYTES_MAX", 4)
    member.commit({A: NEW})
    assert asked_by_member(many)[-1] == ORACLE


@pytest.mark.parametrize(("servers", "most_askers"), [(15, 15), (16, 6), (24, 6), (96, 12), (511, 24)])
def test_groups_stay_in_their_zones_and_nobody_answers_many(servers: int, most_askers: int) -> None:
    nodes, oracle_nodes = range(1, servers + 1), (1, 2, 3)
    view = SimpleNamespace(
        seats={node: Seat(node, node) for node in nodes},
        members={node: SimpleNamespace(data_center="dc", rack=node % 3) for node in nodes},
        server_of=lambda seat: seat,
    )
    proxies = {node: proxy_of(view, node, oracle_nodes) for node in nodes}
    assert max(Counter(proxies.values()).values()) == most_askers
    for node, proxy in proxies.items():
        assert not proxy or (proxy % 3 == node % 3 and not proxies[proxy] and proxy not in oracle_nodes)


@pytest.mark.parametrize("server", [PROXY, MEMBER])
def test_an_extra_gateways_commit_counts_as_its_servers(many: Serving, monkeypatch, server: int) -> None:
    clients = dict(zip((PROXY, MEMBER, OTHER), group(many, monkeypatch), strict=True))
    many.add_seat(2, many.gateways[server].seat)
    at_us = many.at(2).connect().commit({A: NEW})
    for index, client in clients.items():
        assert told(client, at_us - 1).time_of(A) == (0 if index == server else at_us)
    assert set(asked_by_member(many)) == {PROXY}


def test_an_extra_gateway_waits_with_its_server_for_a_slow_oracle(many: Serving) -> None:
    many.add_seat(2, many.gateways[PROXY].seat)
    extra = many.at(2).connect()
    extra.commit({A: NEW})
    many.seen.clear()
    hold_answers(many, ORACLE, PROXY)
    number = ask_commit(extra, {A: NEW})
    assert waits(many, extra, number, 0.4)
    many.let_all_pass()
    extra.wait(number)
    extra.commit({A: NEW})
    assert {each.receiver for each in many.seen if each.sender == 2 and is_timestamp_request(each)} == {PROXY}
