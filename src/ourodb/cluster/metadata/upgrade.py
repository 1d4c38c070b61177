"""One node's part in an upgrade: the level that it announces, and what it does once the upgrade is finished.

A node that *holds* the upgrade announces the level that the cluster has, which so behaves as if that node were
still to be upgraded. The upgrade is finished once the log records the newest level: the leader does that when no
member holds, and ``ouro upgrade --finish`` does it at once. Then every node marks its store, so that an older release
doesn't open it, and refuses older peers (``replication.peer_admission``).

A hold returns to no level below ``features.OLDEST``: see ``node.migrations``.
"""

from __future__ import annotations

from contextlib import suppress

from ourodb.base.ports import NodeId, Store, value_of
from ourodb.cluster.gossip import features
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.state import FEATURE_LEVEL, HELD_LEVEL
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import OuroError
from ourodb.storage.engine import families
from ourodb.storage.engine.families import FORMAT_KEY, METADATA


class Upgrade:
    """The feature levels of this node and of the other members."""

    def __init__(self, view: ClusterView, gossip: Gossip, store: Store, *, holds: bool) -> None:
        self._gossip = gossip
        self._store = store
        self._format = int(value_of(store, METADATA, FORMAT_KEY) or 0)
        self._announced = features.OLDEST if holds else features.NEWEST
        gossip.update(**{FEATURE_LEVEL: self._announced}, **({HELD_LEVEL: features.NEWEST} if holds else {}))
        self.view_changed(view)

    @property
    def is_finished(self) -> bool:
        return self._view.feature_level >= features.NEWEST

    def view_changed(self, view: ClusterView) -> None:
        self._view = view
        if self._announced < min(view.feature_level, features.NEWEST):
            self._announced = min(view.feature_level, features.NEWEST)
            self._gossip.update(**{FEATURE_LEVEL: self._announced})
        if self.is_finished and self._format < families.FORMAT:
            # On a full disk the next view or the next start marks the store.
            with suppress(OuroError):
                self._store.apply(((METADATA, FORMAT_KEY, b"%d" % families.FORMAT),))
                self._format = families.FORMAT

    def all_know(self, level: int) -> bool:
        """Whether all members are known to have a level, and none holds it back."""
        return all(self._says(node, FEATURE_LEVEL) >= level for node in self._view.members)

    def holders(self) -> list[NodeId]:
        """The members that run this release, and hold the upgrade."""
        if self.is_finished:
            return []
        return [id for id in self._view.members if self._says(id, HELD_LEVEL) >= features.NEWEST]

    def older(self) -> list[NodeId]:
        """The members that aren't known to run this release."""
        return [
            node
            for node in self._view.members
            if not self.is_finished
            and max(self._says(node, FEATURE_LEVEL), self._says(node, HELD_LEVEL)) < features.NEWEST
        ]

    def _says(self, node: NodeId, field: str) -> int:
        state = self._gossip.states.get(node)
        return 0 if state is None else state.number(field)
