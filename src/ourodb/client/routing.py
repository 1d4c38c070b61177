"""Finds a cluster's nodes, and the node to ask for a partition, as drivers do that know tokens or leaders.

On the ring, the system tables say which node owns a token; that node is a replica. In a keyspace with leaders, a node
that gets a request for a range that it doesn't lead names the leader in its response
(``query.coordinator.leader_hints``).
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Iterable
from ipaddress import ip_address
from itertools import pairwise
from typing import Final

from ourodb.base.ports import Address
from ourodb.client.connection import Client
from ourodb.cql.types.murmur3 import TOKEN_MAX, TOKEN_MIN, token
from ourodb.cql.wire.client_messages import read_extras
from ourodb.cql.wire.codes import TABLETS, TABLETS_PAYLOAD
from ourodb.cql.wire.primitives import Reader

WITH_HINTS: Final = {TABLETS: ""}
"""The STARTUP option with which a client asks for routing hints."""

Tablet = tuple[int, int, bytes]
"""(token before the first, last token, the host id of the node to ask)"""
_unpack_tablet = struct.Struct(">4xq4xq16x16s").unpack_from


def host_id_of(client: Client) -> bytes:
    return client.query("SELECT host_id FROM system.local")[0][0] or b""


def peers_of(client: Client) -> dict[bytes, Address]:
    """Return the CQL addresses of the other nodes by their host ids."""
    rows = client.query("SELECT host_id, native_address, native_port FROM system.peers_v2")
    return {
        host_id: (str(ip_address(host)), int.from_bytes(port))
        for host_id, host, port in rows
        if host_id and host and port
    }


def ring_of(client: Client) -> list[Tablet]:
    """Return the ranges of the ring with their owners, ascending."""
    owners: dict[int, bytes] = {}
    for table in ("local", "peers_v2"):
        for host_id, tokens in client.query(f"SELECT host_id, tokens FROM system.{table}"):
            reader = Reader(tokens or bytes(4))
            owners |= {int(reader.long_string()): host_id or b"" for _ in range(reader.int32())}
    # The first token's range wraps around.
    owners.setdefault(TOKEN_MAX, owners[min(owners)])
    return [(before, last, owners[last]) for before, last in pairwise([TOKEN_MIN, *sorted(owners)])]


class TokenMap:
    """Which node to ask for a partition. Its ``tablets`` ascend, and may have gaps."""

    def __init__(self, tablets: Iterable[Tablet] = ()) -> None:
        self._set(tablets)

    def host_id(self, partition_key: bytes) -> bytes:
        """Return b"" if no node is known."""
        at = token(partition_key)
        index = bisect_left(self._ends, at)
        return self.tablets[index][2] if index < len(self._ends) and at > self.tablets[index][0] else b""

    def learn(self, flags: int, body: bytes) -> bytes:
        """Keep the routing hint in a response's custom payload, and return the bytes of the message behind it."""
        reader = Reader(body)
        _, _, payload = read_extras(reader, flags)
        if hint := payload.get(TABLETS_PAYLOAD):
            found = before, last, _ = _unpack_tablet(hint)
            index = bisect_left(self._ends, last)
            if self.tablets[index : index + 1] != [found]:
                self._set([found, *(one for one in self.tablets if one[1] <= before or one[0] >= last)])
        return body[reader.offset :]

    def forget(self, host_id: bytes) -> None:
        self._set(one for one in self.tablets if one[2] != host_id)

    def _set(self, tablets: Iterable[Tablet]) -> None:
        self.tablets = sorted(tablets)
        self._ends = [last for _, last, _ in self.tablets]
