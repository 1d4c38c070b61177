"""One node's part in an upgrade: the level that it announces, and what it does once the upgrade is finished.

A node that *holds* the upgrade announces the previous release's level, so the cluster behaves as if that node were
still to be upgraded. The upgrade is finished once the log records the newest level: the leader does that when no
member holds, and ``ouro upgrade --finish`` does it at once. Then every node marks its store, so that an older release
doesn't open it, and refuses older peers (``replication.peer_admission``).
"""

from __future__ import annotations

from contextlib import suppress

from ourodb.base.ports import NodeId, Store
from ourodb.cluster.gossip.features import NEWEST, PREVIOUS
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.state import FEATURE_LEVEL, HELD_LEVEL
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import OuroError
from ourodb.storage.engine.families import FORMAT, FORMAT_KEY, METADATA


class Upgrade:
    """The feature levels of this node and of the other members."""

    def __init__(self, view: ClusterView, gossip: Gossip, store: Store, *, holds: bool) -> None:
        self._gossip = gossip
        self._store = store
        self._is_marked = False
        gossip.update(**({FEATURE_LEVEL: PREVIOUS, HELD_LEVEL: NEWEST} if holds else {FEATURE_LEVEL: NEWEST}))
        self.view_changed(view)

    @property
    def is_finished(self) -> bool:
        return self._view.feature_level >= NEWEST

    def view_changed(self, view: ClusterView) -> None:
        self._view = view
        if self.is_finished and not self._is_marked:
            self._gossip.update(**{FEATURE_LEVEL: NEWEST})
            # On a full disk the next view or the next start marks the store.
            with suppress(OuroError):
                self._store.apply(((METADATA, FORMAT_KEY, b"%d" % FORMAT),))
                self._is_marked = True

    def members_without(self, level: int) -> list[str]:
        """The addresses of the members that aren't known to have a level, or that hold it back."""
        if self._view.feature_level >= level:
            return []
        return [
            f"{member.peer[0]}:{member.peer[1]}"
            for node, member in self._view.members.items()
            if self._says(node, FEATURE_LEVEL) < level
        ]

    def holders(self) -> list[NodeId]:
        """The members that run this release, and hold the upgrade."""
        return [] if self.is_finished else [id for id in self._view.members if self._says(id, HELD_LEVEL)]

    def older(self) -> list[NodeId]:
        """The members that aren't known to run this release."""
        return [
            node
            for node in self._view.members
            if not self.is_finished
            and max(self._says(node, FEATURE_LEVEL), self._says(node, HELD_LEVEL)) < NEWEST
        ]

    def _says(self, node: NodeId, field: str) -> int:
        state = self._gossip.states.get(node)
        return 0 if state is None else state.number(field)
