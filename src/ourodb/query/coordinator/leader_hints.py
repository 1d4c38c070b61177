"""Tells drivers that ask for it which node leads the range of a prepared statement.

A node that doesn't lead a range forwards requests to the leader. Scylla's drivers can save that hop: they say so in
STARTUP, learn the right node from the custom payload of a response, and send later requests there. They call a range of
tokens a *tablet*, and choose any of its replicas, so only the leader is named. A driver that asked the leader gets no
payload, and one whose leader has died asks the other nodes.

Keyspaces that are sharded by key have no such ranges: drivers know tokens only.

Source: ScyllaDB's ``docs/dev/protocol-extensions.md``, "Sending tablet info to the drivers"; ``tablets.py`` of its
Python driver.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final

from ourodb.cluster.topology.ranges import Range
from ourodb.cql.schema.model import KEY
from ourodb.cql.types.murmur3 import TOKEN_MAX, TOKEN_MIN, token
from ourodb.cql.wire.codes import TABLETS_PAYLOAD
from ourodb.cql.wire.primitives import Value
from ourodb.query.analysis.bound import ColumnSpec
from ourodb.query.coordinator.coordinator import Coordinator
from ourodb.replication.routes import Route
from ourodb.storage.records.keys import composite, token_start
from ourodb.storage.tokens import token_of

_TABLET: Final = struct.Struct(">iqiqiiii16sii")
"""tuple<bigint, bigint, list<tuple<uuid, int>>> with one replica; each value after its length."""


class LeaderHints:
    """Builds one node's payloads that name leaders."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator

    def to_leader(
        self, variables: Sequence[ColumnSpec], indexes: Sequence[int], values: Sequence[Value]
    ) -> dict[str, bytes | None] | None:
        """Return the custom payload that names the leader; None if this node leads, or knows no live leader.

        Args:
            variables: of a prepared statement.
            indexes: of the variables that make up its partition key.
        """
        if not indexes or len(values) != len(variables):
            return None
        routes = self._coordinator.routes(variables[indexes[0]].keyspace)
        if not routes.keyspace.has_leaders:
            return None
        key = [value for value in [values[index] for index in indexes] if isinstance(value, bytes)]
        if len(key) != len(indexes):
            return None
        return self._payload(routes.find(token_start(token(key[0] if len(key) == 1 else composite(key)))))

    def has_any(self, routes: Sequence[Route]) -> bool:
        """Whether a request on one of these routes gets a payload."""
        return any(self._payload(route) is not None for route in routes)

    def _payload(self, route: Route) -> dict[str, bytes | None] | None:
        sharding = route.keyspace.sharding
        if route.range is None or (sharding is not None and sharding.by == KEY):
            return None
        client = self._coordinator.range_client
        leader = client.leader_of(route.range)
        member = self._coordinator.cluster.members.get(leader)
        if member is None or leader == client.peers.me or not client.reaches(leader):
            return None
        return {TABLETS_PAYLOAD: tablet_of(route.range, member.host_id.bytes)}


def tablet_of(range_: Range, host_id: bytes) -> bytes:
    """A range as drivers know it: the tokens after the first up to and including the last."""
    first = token_of(range_.start) - 1 if range_.start else TOKEN_MIN
    last = TOKEN_MAX if range_.end is None else token_of(range_.end) - 1
    replica_bytes = 4 + 16 + 4 + 4
    return _TABLET.pack(8, first, 8, last, 4 + 4 + replica_bytes, 1, replica_bytes, 16, host_id, 4, 0)
