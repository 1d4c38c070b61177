"""What the simulator asks of the program that a process runs.

A ``Program`` is a node. It reaches the world through its ``Ports``, and its process calls it one loop *pass* at a time:

    1. handle all pending events: messages, client bytes, timers, disk completions
    2. settle the program, if anything called ``arm`` or a client has a response waiting
    3. transmit the buffered output
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, runtime_checkable

from ourodb.base.ports import Address, Link
from ourodb.cql.wire.connection import Request, ServerConnection


class Session(Protocol):
    """A program's state for one client; see ``query.session.dispatch``."""

    def take(self, requests: list[Request]) -> None: ...

    def drained(self) -> None:
        """Called when all responses have been written."""
        ...

    def close(self) -> None: ...


class Program(Protocol):
    """The program that a process runs: ``node.Node``, or a toy in tests."""

    @property
    def is_ready(self) -> bool:
        """Whether clients may connect."""
        ...

    def start(self) -> None: ...

    def stop(self) -> None:
        """Shut down cleanly."""
        ...

    def settle(self) -> None:
        """Finish a pass in which ``arm`` was called."""
        ...

    def receive(self, link: Link, message: bytes) -> None:
        """Handle a message from the link's peer."""
        ...

    def peer_connected(self, address: Address) -> None: ...

    def peer_disconnected(self, address: Address, refused: bool) -> None:
        """Handle a lost link. ``refused`` means that no process listens at the address."""
        ...

    def peer_lane_lost(self, address: Address, lane: int) -> None:
        """Handle a lost lane: its messages may never arrive, but the other lanes still work."""
        ...

    def peer_refused(self, reason: str) -> None:
        """Handle a peer's rejection of the handshake."""
        ...

    def open_session(
        self, connection: ServerConnection, peer: tuple[str, int], wake: Callable[[], None]
    ) -> Session:
        """Accept a client. The session calls ``wake`` when it has output for the client."""
        ...


@runtime_checkable
class Mover(Protocol):
    """A program whose cluster can add and remove nodes while it holds data."""

    @property
    def is_moving(self) -> bool:
        """Whether data is moving between nodes, or is about to, as from an evicted node that still has ranges."""
        ...

    def knows(self, address: Address) -> bool:
        """Whether the node at this address belongs to the cluster."""
        ...

    def send_away(self, address: Address, *, is_dead: bool, is_forced: bool = False) -> bool:
        """Start removing a node. Returns False if that isn't possible now.

        Args:
            is_forced: remove a dead node even if it has the only replicas of some rows.
        """
        ...

    def copies(self, data_center: str = "") -> int:
        """Return the workload keyspace's replication factor in a data centre, or in the cluster if the keyspace names
        no data centres. Returns 0 if it can't be changed.
        """
        ...

    def number_of_dead(self, address: Address) -> int:
        """Return the id by which to replace the node at this address; 0 if it is considered alive, or unknown."""
        ...

    def even(self) -> None:
        """Start rebalancing the tokens, if one node owns more than the others."""
        ...

    def set_copies(self, count: int, data_center: str = "") -> None:
        """Start changing the replication factor to ``count``, if that is possible now."""
        ...
