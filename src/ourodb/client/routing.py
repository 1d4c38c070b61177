"""Routes each request to a node that has its row, as drivers do that know tokens or leaders.

On the ring, the system tables say which node owns a token; that node is a replica. In a keyspace with leaders, a node
that gets a request for a range that it doesn't lead names the leader in its response
(``query.coordinator.leader_hints``).
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from ipaddress import ip_address
from itertools import pairwise
from typing import Final, Generic, Protocol, TypeVar

from ourodb.cli.bench.workload import Operation
from ourodb.client.connection import Client
from ourodb.cql.types.murmur3 import TOKEN_MAX, TOKEN_MIN, token
from ourodb.cql.wire.codes import TABLETS, TABLETS_PAYLOAD
from ourodb.cql.wire.primitives import Reader

STARTUP: Final = {TABLETS: ""}
"""The STARTUP option with which a client asks for routing hints."""

_KEYS_MAX: Final = 16
_KEY: Final = slice(4, 12)
"""Every table's partition key is the first value, a bigint."""

_unpack_tokens = struct.Struct(">4xq4xq").unpack_from
_HOST_ID: Final = slice(24 + 4 + 4 + 4 + 4, 24 + 4 + 4 + 4 + 4 + 16)

Tablet = tuple[int, int, bytes]
"""(token before the first, last token, the host id of the node to ask)"""


def hosts_of(client: Client) -> tuple[tuple[str, int], ...]:
    """Return the addresses of all nodes of the client's cluster. Raises as ``Client.query``."""
    peers = client.query("SELECT native_address, native_port FROM system.peers_v2")
    others = [(str(ip_address(host)), int.from_bytes(port, "big")) for host, port in peers if host and port]
    return client.address, *others


def ring_of(client: Client) -> list[Tablet]:
    """Return the ranges of the ring with their owners, ascending. Raises as ``Client.query``."""
    owners: dict[int, bytes] = {}
    for table in ("local", "peers_v2"):
        for host_id, tokens in client.query(f"SELECT host_id, tokens FROM system.{table}"):
            reader = Reader(tokens or bytes(4))
            owners |= {int(reader.long_string()): host_id or b"" for _ in range(reader.int32())}
    # The first token's range wraps around.
    owners.setdefault(TOKEN_MAX, owners[min(owners)])
    return [(before, last, owners[last]) for before, last in pairwise([TOKEN_MIN, *sorted(owners)])]


def tablet_of(payload: bytes) -> Tablet:
    """Return the range and the leader that a routing hint names."""
    before, last = _unpack_tokens(payload)
    return before, last, payload[_HOST_ID]


class Way(Protocol):
    """A connection to one node.

    Attributes:
        host_id: that node's id.
        waiting: (operation, due time) pairs queued for this connection.
    """

    host_id: bytes
    waiting: deque[tuple[Operation, int]]


W = TypeVar("W", bound=Way)


class Ways(Generic[W]):
    """The connections of one process, and which node to ask for a token.

    Attributes:
        tablets: ascending.
    """

    def __init__(self, ways: Iterable[W], tablets: Sequence[Tablet] = ()) -> None:
        self._by_host: dict[bytes, deque[W]] = {}
        for way in ways:
            self._by_host.setdefault(way.host_id, deque()).append(way)
        self._know(tablets)

    def of(self, operation: Operation, other: W) -> W:
        """Return a connection to the operation's node; ``other`` if no better one is known."""
        ends = self._ends
        if not ends:
            return other
        at = token(operation[2][_KEY])
        index = bisect_left(ends, at)
        if index == len(ends) or at <= self.tablets[index][0]:
            return other
        host_id = self.tablets[index][2]
        ways = self._by_host.get(host_id)
        if not ways or other.host_id == host_id:
            return other
        ways.rotate(1)
        return ways[0]

    def learn(self, body: bytes) -> bytes:
        """Cache the routing hint in a response's custom payload, and return the rest of the body."""
        reader = Reader(body)
        payload: Mapping[str, bytes | None] = reader.bytes_map(_KEYS_MAX)
        tablet = payload.get(TABLETS_PAYLOAD)
        if tablet is not None:
            found = before, last, _ = tablet_of(tablet)
            if found not in self.tablets:
                others = [one for one in self.tablets if one[1] <= before or one[0] >= last]
                self._know(sorted([*others, found]))
        return body[reader.offset :]

    def lose(self, way: W) -> None:
        """Drop a lost connection, and forget which ranges its node led: its other connections will fail too."""
        self._by_host[way.host_id].remove(way)
        self._know([one for one in self.tablets if one[2] != way.host_id])

    def _know(self, tablets: Sequence[Tablet]) -> None:
        self.tablets = list(tablets)
        self._ends = [last for _, last, _ in tablets]
