"""One node's part in an upgrade: the level that it announces, and what it does once the upgrade is finished.

A node that *holds* the upgrade announces the level that the cluster has, which so behaves as if that node were
still to be upgraded. The upgrade is finished once the log records the newest level: the leader does that when no
member holds, and ``ouro upgrade --finish`` does it at once. Then every node marks its store, so that an older release
doesn't open it, and refuses older peers (``replication.peer_admission``).
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from ourodb.base.ports import NodeId, Store
from ourodb.cluster.gossip.features import NEWEST, OLDEST_HELD, RELEASE_4, RELEASE_5, RELEASE_6
from ourodb.cluster.gossip.gossip import Gossip
from ourodb.cluster.gossip.state import FEATURE_LEVEL, HELD_LEVEL
from ourodb.cluster.metadata.view import ClusterView
from ourodb.errors import OuroError
from ourodb.storage.engine.families import (
    FORMAT,
    FORMAT_KEY,
    METADATA,
    RELEASE_4_FORMAT,
    RELEASE_5_FORMAT,
    RELEASE_6_FORMAT,
)

STORE_FORMATS: Final = (
    (NEWEST, FORMAT),
    (RELEASE_6, RELEASE_6_FORMAT),
    (RELEASE_5, RELEASE_5_FORMAT),
    (RELEASE_4, RELEASE_4_FORMAT),
)
"""(a feature level, the store format that keeps all earlier releases out), the newest first."""

HOLDS: Final = " (holds the upgrade)"
"""Follows the address of such a member."""


def how_to_upgrade(members: list[str]) -> str:
    """The advice for a refusal, from the result of ``Upgrade.members_without``."""
    older = [one for one in members if not one.endswith(HOLDS)]
    steps = [f"upgrade {', '.join(older)} first, or start what is down"] if older else []
    if older != members:
        steps.append("finish the held upgrade with `ouro upgrade --finish`")
    return "; then ".join(steps)


class Upgrade:
    """The feature levels of this node and of the other members."""

    def __init__(self, view: ClusterView, gossip: Gossip, store: Store, *, holds: bool) -> None:
        self._gossip = gossip
        self._store = store
        stored = store.get(METADATA, FORMAT_KEY)
        self._format = int(stored) if isinstance(stored, bytes) else 0
        self._announced = OLDEST_HELD if holds else NEWEST
        gossip.update(**{FEATURE_LEVEL: self._announced}, **({HELD_LEVEL: NEWEST} if holds else {}))
        self.view_changed(view)

    @property
    def is_finished(self) -> bool:
        return self._view.feature_level >= NEWEST

    def view_changed(self, view: ClusterView) -> None:
        self._view = view
        if self._announced < min(view.feature_level, NEWEST):
            self._announced = min(view.feature_level, NEWEST)
            self._gossip.update(**{FEATURE_LEVEL: self._announced})
        needed = next((number for level, number in STORE_FORMATS if view.feature_level >= level), 0)
        if self._format < needed:
            # On a full disk the next view or the next start marks the store.
            with suppress(OuroError):
                self._store.apply(((METADATA, FORMAT_KEY, b"%d" % needed),))
                self._format = needed

    def members_without(self, level: int) -> list[str]:
        """The addresses of the members that aren't known to have a level, or that hold it back."""
        if self._view.feature_level >= level:
            return []
        return [
            f"{member.peer[0]}:{member.peer[1]}{HOLDS if self._says(node, HELD_LEVEL) >= level else ''}"
            for node, member in self._view.members.items()
            if self._says(node, FEATURE_LEVEL) < level
        ]

    def holders(self) -> list[NodeId]:
        """The members that run this release, and hold the upgrade."""
        if self.is_finished:
            return []
        return [id for id in self._view.members if self._says(id, HELD_LEVEL) >= NEWEST]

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
