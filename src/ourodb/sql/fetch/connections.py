"""A pool of CQL connections to the ring's nodes, reused across statements."""

from __future__ import annotations

import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

from ourodb.base.ports import Address
from ourodb.base.trust import NO_TLS, trust_of
from ourodb.client.connection import Client, ClientError, T
from ourodb.client.routing import peers_of
from ourodb.cql.wire import codes
from ourodb.cql.wire.client_messages import Page, Prepared
from ourodb.cql.wire.requests import QueryParameters
from ourodb.errors import Overloaded
from ourodb.query.sql_messages import DRIVER_NAME, HATCH, NODE

PREPARED_MAX: Final = 1_000
AGAIN_S: Final = 30
"""Delay before reconnecting to a node that didn't respond."""


class NodeClient(Client):
    """Gets its pages in columns. It caches prepared statements, so it is valid for one schema only."""

    def __init__(
        self, address: tuple[str, int], role: str = "", password: str = "", *, is_own: bool = False
    ) -> None:
        """Connect and log in. Raises as ``Client``.

        Args:
            role: the role whose permissions apply if nodes require a login; empty: all permissions.
            password: the password of the ring's own processes.
            is_own: the node at this address started this process.
        """
        connection = _through_hatch() if is_own else None
        super().__init__(
            address,
            credentials=(NODE, password),
            driver_name=DRIVER_NAME,
            startup={codes.IN_COLUMNS: ""},
            role=role,
            trust=trust_of() if connection is None else NO_TLS,
            connection=connection,
        )
        self.role = role
        self._is_own = is_own
        self._prepared: dict[str, Prepared] = {}

    def prepare(self, statement: str) -> Prepared:
        """Prepare a statement, or return it from the cache."""
        found = self._prepared.get(statement)
        if found is None:
            if len(self._prepared) >= PREPARED_MAX:
                self._prepared.clear()
            found = self._prepared[statement] = super().prepare(statement)
        return found

    def scan(self, statement: str, parameters: QueryParameters) -> Iterator[Page]:
        """A page may come only after a long scan. The own node's silence is no failure; the statement's time limits
        it."""
        prepared = self.prepare(statement)
        self.is_patient = self._is_own
        yield from self.pages(prepared, parameters)
        self.is_patient = False

    def _decode_page(self, opcode: int, flags: int, body: bytes) -> Page:
        page = Client._decode_page(self, opcode, flags, body)
        if page.specs:
            raise ClientError("a table's columns have changed during the query; run it again")
        return page


def _through_hatch() -> socket.socket | None:
    """Open a connection through ``server.net.engine``; None if the node has no TLS, so that its port can be used.

    Raises:
        ClientError: the node doesn't accept it.
    """
    if HATCH not in os.environ:
        return None
    try:
        own, nodes = socket.socketpair()
        with nodes, socket.socket(fileno=os.dup(int(os.environ[HATCH]))) as hatch:
            socket.send_fds(hatch, [b"+"], [nodes.fileno()])
    except OSError as error:
        raise ClientError(f"can't connect to the node: {error.strerror}") from error
    return own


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
        except ClientError as error:
            raise Overloaded(f"The node can't be read: {error}") from None

    def ask_own(self, ask: Callable[[NodeClient], T]) -> T:
        """Lend a connection to this process's node for one call."""
        own = self.own()
        try:
            return ask(own)
        finally:
            self.give_back([own])

    def others(self, role: str) -> list[NodeClient]:
        """Borrow one connection to each other node that responds."""
        found = []
        for peer in self.ask_own(peers_of).values():
            if time.monotonic() - self._silent.get(peer, -AGAIN_S) < AGAIN_S:
                continue
            try:
                found.append(self._to(peer, role))
            except ClientError:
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
