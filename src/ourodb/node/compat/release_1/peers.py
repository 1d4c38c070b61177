"""Tracks whether nodes of release 1 are members.

They know prepared statements by shorter ids, and drivers expect the same id from all nodes. So while there is one, all
nodes give the shorter ids to new clients. A node that has just started hasn't heard the others yet. Until it has, it
uses what it stored in its last run; else its ids would differ from those of its peers.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from ourodb.base.ports import Store
from ourodb.cluster.gossip.features import RELEASE_2
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.state import FEATURE_LEVEL, NodeState
from ourodb.cluster.identity import note_former_peers
from ourodb.errors import OuroError

ANNOUNCED: Final = {"keeps_keys": 1, "vouches": 1}
"""Fields of gossip without which nodes of release 2 take a peer for one of release 1."""
ROUNDS_UNTIL_HEARD: Final = 10
"""After so many rounds of gossip a node has heard all live members."""


class FormerPeers:
    """One node's knowledge of members of release 1.

    Args:
        were_there: ``Identity.had_former_peers``.
    """

    __slots__ = ("_gossip", "_store", "_were_there")

    def __init__(self, store: Store, gossip: Gossip, were_there: bool) -> None:
        self._store = store
        self._gossip = gossip
        self._were_there = were_there

    def are_there(self) -> bool:
        """Whether a member is of release 1, as far as this node can tell."""
        possible = self._possible()
        if any(state.generation for state in possible):
            return True
        return self._were_there and bool(possible) and self._gossip.rounds < ROUNDS_UNTIL_HEARD

    def are_gone(self) -> bool:
        """Whether every member has announced a later release."""
        return not self._possible()

    def keep(self) -> None:
        """Store ``are_there`` for the next start, if it has changed."""
        are_there = self.are_there()
        if are_there != self._were_there:
            # If the store is read-only now, the next call tries again.
            with suppress(OuroError):
                note_former_peers(self._store, are_there)
                self._were_there = are_there

    def _possible(self) -> list[NodeState]:
        """The members that are of release 1, or haven't been heard."""
        return [state for state in self._gossip.states.values() if state.number(FEATURE_LEVEL) < RELEASE_2]
