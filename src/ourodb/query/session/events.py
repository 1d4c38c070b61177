"""Pushes EVENT messages to clients: changes of topology, node status and schema."""

from __future__ import annotations

from ipaddress import ip_address

from ourodb.cluster.topology.model import Member
from ourodb.cql.schema.changes import SchemaChangeEvent
from ourodb.cql.wire.responses import (
    encode_schema_change_event,
    encode_status_change_event,
    encode_topology_change_event,
)
from ourodb.query.session.session import Session

STRICT_DRIVERS = ("ScyllaDB Rust Driver", "cdrs-tokio")
"""Name prefixes of drivers that close the connection on an unknown topology change. They get NEW_NODE instead of
MOVED_NODE: one then refreshes its ring, and the other knows the node and continues.
"""


class Listeners:
    """The sessions of one node that registered for events."""

    def __init__(self) -> None:
        self._sessions: dict[Session, None] = {}

    def add(self, session: Session) -> None:
        """Add a session that has sent REGISTER."""
        self._sessions[session] = None

    def forget(self, session: Session) -> None:
        """Remove a session that has closed."""
        self._sessions.pop(session, None)

    def tell_topology(self, change: str, member: Member) -> None:
        """Send NEW_NODE, REMOVED_NODE or MOVED_NODE (new tokens) for a member, if its address is known."""
        address, port = member.native
        if not port:
            return
        packed = ip_address(address).packed
        for session in self._sessions:
            is_strict = session.connection.options.get("DRIVER_NAME", "").startswith(STRICT_DRIVERS)
            told = "NEW_NODE" if is_strict and change == "MOVED_NODE" else change
            self._tell_one(session, "TOPOLOGY_CHANGE", encode_topology_change_event(told, packed, port))

    def tell_status(self, is_up: bool, member: Member) -> None:
        """Send UP or DOWN for a member, if its address is known."""
        address, port = member.native
        change = "UP" if is_up else "DOWN"
        if port:
            self._tell("STATUS_CHANGE", encode_status_change_event(change, ip_address(address).packed, port))

    def tell_schema(self, event: SchemaChangeEvent) -> None:
        """Send a SCHEMA_CHANGE event."""
        self._tell("SCHEMA_CHANGE", encode_schema_change_event(event))

    def _tell(self, event: str, body: bytes) -> None:
        for session in self._sessions:
            self._tell_one(session, event, body)

    def _tell_one(self, session: Session, event: str, body: bytes) -> None:
        if event in session.events:
            session.connection.send_event(body)
            session.wake()
