"""A pool of CQL connections to the ring's nodes, reused across statements."""

from __future__ import annotations

import ipaddress
import threading
import time
from typing import Final

from ourodb.cli.bench.options import BenchError
from ourodb.errors import Overloaded
from ourodb.sql.fetch.client import NodeClient

_PEERS: Final = "SELECT native_address, native_port FROM system.peers_v2"
AGAIN_S: Final = 30
"""Delay before reconnecting to a node that didn't respond."""

Address = tuple[str, int]


class RingConnections:
    """Lends connections to the ring's nodes, each to one thread at a time."""

    def __init__(self, address: Address, password: str = "") -> None:
        """Start with an empty pool.

        Args:
            address: the CQL address of this process's node.
            password: as for ``NodeClient``.
        """
        self._address = address
        self._password = password
        self._lock = threading.Lock()
        self._free: dict[tuple[Address, str], list[NodeClient]] = {}
        """By address and role."""
        self._silent: dict[Address, float] = {}
        """When each unresponsive node last failed."""

    def own(self, role: str = "") -> NodeClient:
        """Borrow a connection to this process's node. Raises Overloaded if it doesn't respond."""
        try:
            return self._to(self._address, role)
        except BenchError as error:
            raise Overloaded(f"The node can't be read: {error}") from None

    def others(self, role: str) -> list[NodeClient]:
        """Borrow one connection to each other node that responds."""
        own = self.own()
        try:
            peers = [
                (str(ipaddress.ip_address(address)), int.from_bytes(port, "big"))
                for address, port in own.query(_PEERS)
                if address and port
            ]
        finally:
            self.give_back([own])
        found = []
        for peer in peers:
            if time.monotonic() - self._silent.get(peer, -AGAIN_S) < AGAIN_S:
                continue
            try:
                found.append(self._to(peer, role))
            except BenchError:
                self._silent[peer] = time.monotonic()
        return found

    def give_back(self, clients: list[NodeClient]) -> None:
        """Return connections to the pool."""
        with self._lock:
            for client in clients:
                if client.socket.fileno() >= 0:
                    self._free.setdefault((client.address, client.role), []).append(client)

    def renew(self) -> None:
        """Close the idle connections after a schema change, which outdates their prepared statements."""
        with self._lock:
            free, self._free = self._free, {}
        for clients in free.values():
            for client in clients:
                client.close()

    def _to(self, address: Address, role: str) -> NodeClient:
        with self._lock:
            free = self._free.get((address, role))
            if free:
                return free.pop()
        return NodeClient(address, role, self._password, is_own=address == self._address)
