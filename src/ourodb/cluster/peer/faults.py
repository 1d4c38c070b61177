"""The errors of a connection between two nodes.

``RemoteFault`` and its subclasses blame the other end: the connection ends, and this node is unharmed. ``LocalFault``
is a bug here: a caller asked for something that the connection can't do. All are values as well as exceptions: a
connection keeps the one that ended it.
"""

from __future__ import annotations

from typing import Final

from ourodb.errors import OuroError

OWN_CALL: Final = "it is this node itself"
"""What both ends say when a node has dialled one of its own addresses."""


class PeerFault(OuroError):
    """Why a connection between nodes can't go on."""

    @property
    def is_own_call(self) -> bool:
        """Whether the node has dialled itself, as it may if it is among its seeds."""
        return str(self) == OWN_CALL


class LocalFault(PeerFault):
    """This end was asked for something that a connection in its state can't do."""


class RemoteFault(PeerFault):
    """The other end violated the protocol, or isn't an acceptable peer."""


class BrokenBytes(RemoteFault):
    """Bytes that are no part of the protocol, or that were damaged or changed on their way."""


class VersionMismatch(RemoteFault):
    """There is no version of the protocol that both ends speak."""


class NoTls(RemoteFault):
    """The ends don't agree on TLS: one speaks none, or refuses the other's certificate."""


class WrongSecret(RemoteFault):
    """The other end doesn't know the cluster's secret."""


class OtherCluster(RemoteFault):
    """The other end knows the secret, but belongs to another cluster."""


class OwnReflection(RemoteFault):
    """The other end is this node, or claims to be it or to listen at its address."""


class NotAdmitted(RemoteFault):
    """The other end is known, and not welcome; the message says why."""


class Refused(RemoteFault):
    """The other end, which knows the secret, refuses us; the message is its reason."""
