"""Requests that go to the leader of their row, and what says who that is.

Were these to fail, the generator would measure a way from node to node that drivers spare themselves, or drivers would
read nonsense.
"""

from __future__ import annotations

import struct
from collections import Counter, deque
from random import Random
from uuid import UUID

import pytest
from cassandra.cqltypes import lookup_casstype

from ourodb.cli.bench.generator import Router
from ourodb.cli.bench.workload import READ, Operation
from ourodb.cluster.topology.ranges import Range
from ourodb.cql.types.murmur3 import TOKEN_MAX, TOKEN_MIN, token
from ourodb.cql.wire.codes import FLAG_CUSTOM_PAYLOAD, TABLETS_PAYLOAD
from ourodb.cql.wire.primitives import write_bytes_map
from ourodb.query.coordinator.leader_hints import tablet_of
from ourodb.storage.tokens import bound_of

pytestmark = pytest.mark.slow

TABLET = lookup_casstype("TupleType(LongType, LongType, ListType(TupleType(UUIDType, Int32Type)))")
HOSTS = [UUID(int=number + 1) for number in range(3)]


class Connection:
    def __init__(self, host: UUID) -> None:
        self.host_id = host.bytes
        self.waiting: deque[tuple[Operation, int]] = deque()


def range_of(after: int, last: int) -> Range:
    """The tokens after one up to and including another."""
    start = b"" if after == TOKEN_MIN else bound_of(after)
    assert start is not None
    return Range(1, "k", start, bound_of(last), ())


def read(key: int) -> Operation:
    return READ, key, struct.pack(">iq", 8, key)


def test_a_range_as_drivers_read_it() -> None:
    for after, last in ((TOKEN_MIN, -5), (-5, 7), (7, TOKEN_MAX), (TOKEN_MIN, TOKEN_MAX)):
        found = TABLET.from_binary(tablet_of(range_of(after, last), HOSTS[1].bytes), 4)
        assert found == (after, last, [(HOSTS[1], 0)])


def test_operations_go_where_they_were_last_told_to() -> None:
    random = Random(7)
    connections = [Connection(HOSTS[number % 3]) for number in range(6)]
    router = Router(connections)
    leads: dict[int, bytes] = {}
    """By token of a key, as it was told last."""
    tokens = {key: token(key.to_bytes(8, "big")) for key in range(200)}
    for _ in range(60):
        after, last = sorted(random.randint(TOKEN_MIN, TOKEN_MAX) for _ in range(2))
        host = random.choice(HOSTS)
        payload = write_bytes_map({TABLETS_PAYLOAD: tablet_of(range_of(after, last), host.bytes)})
        overlap = [one for one in router.tokens.tablets if one[0] < last and after < one[1]]
        assert router.tokens.learn(FLAG_CUSTOM_PAYLOAD, payload + b"answer") == b"answer"
        for key, at in tokens.items():
            if any(start < at <= end for start, end, _ in overlap):
                leads.pop(key, None)
            if after < at <= last:
                leads[key] = host.bytes
        for key in tokens:
            other = random.choice(connections)
            way = router.channel_for(read(key), other)
            assert way.host_id == leads.get(key, other.host_id)
            assert key in leads or way is other


def test_requests_are_shared_by_the_connections_of_a_node() -> None:
    connections = [Connection(HOSTS[0]), *(Connection(HOSTS[1]) for _ in range(3))]
    router = Router(connections)
    router.tokens.learn(
        FLAG_CUSTOM_PAYLOAD,
        write_bytes_map({TABLETS_PAYLOAD: tablet_of(range_of(TOKEN_MIN, TOKEN_MAX), HOSTS[1].bytes)}),
    )
    taken = Counter(connections.index(router.channel_for(read(key), connections[0])) for key in range(30))
    assert taken == {1: 10, 2: 10, 3: 10}
    assert router.channel_for(read(1), connections[2]) is connections[2]
    router.lose(connections[2])
    assert router.channel_for(read(1), connections[0]) is connections[0]
