"""The state of each node's PostgreSQL server, as all members know it.

Each node with ``--postgres`` is a *candidate* for a seat, and gossips one line about itself. So every node can tell
the URL, also one that runs no PostgreSQL.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.gossip.state import POSTGRES, POSTGRES_TROUBLES
from ourodb.cluster.topology.moves import LEAVE
from ourodb.node.member import Member

HAND_OVER: Final = "postgres_hand_over"
"""The call that restarts a node's server, and returns the number of the seat that ends.

A node without a server ends its pause after a failed start instead, and the number is 0.
"""
STATE: Final = "postgres_state"
"""The call that takes a seat's number, and returns the state of its server, sooner than gossip does."""

WAITING: Final = "waiting"
"""The node has no seat at present."""
STARTING: Final = "starting"
SERVING: Final = "serving"
STOPPING: Final = "stopping"
FAILED: Final = "failed"
DOWN: Final = "down"


class Candidate(NamedTuple):
    """A node with ``--postgres``.

    Attributes:
        problem: why its last start has failed.
        crashes: how often its servers have crashed lately.
    """

    id: NodeId
    address: str
    state: str
    problem: str
    crashes: int


@dataclass(slots=True)
class LocalServer:
    """What only a candidate itself knows.

    Attributes:
        programs: the folder of PostgreSQL's programs.
        pid: the postmaster's process id, while it serves.
        starts: the servers that have served since the node's start.
        failed_starts: how many starts have failed in a row.
        connections: the number of backends' connections to the gateway.
    """

    programs: str
    user: str
    pid: int | None = None
    starts: int = 0
    failed_starts: int = 0
    connections: int = 0


def announce(node: Member, address: str, state: str, problem: str = "") -> None:
    node.gossip.update(**{POSTGRES: f"{address} {state} {problem}"[: limits.GOSSIP_TEXT_LENGTH_MAX]})


def announce_crashes(node: Member, crashes: int) -> None:
    node.gossip.update(**{POSTGRES_TROUBLES: str(crashes)})


def candidates(node: Member) -> list[Candidate]:
    found = []
    for id, gossiped in node.gossip.states.items():
        if line := gossiped.text(POSTGRES):
            address, _, rest = line.partition(" ")
            state, _, problem = rest.partition(" ")
            crashes = int(gossiped.text(POSTGRES_TROUBLES) or 0)
            found.append(Candidate(id, address, state if node.peers.up.get(id) else DOWN, problem, crashes))
    return found


def is_leaving(node: Member, id: NodeId) -> bool:
    """Whether a member leaves the cluster, or waits for its turn to. It then runs no server."""
    view = node.view
    is_queued = any(wish.node == id and wish.kind == LEAVE for wish in view.wishes)
    return is_queued or (view.move is not None and id in view.move.departing)
