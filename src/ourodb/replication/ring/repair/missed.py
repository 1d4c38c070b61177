"""Tracks the nodes whose hints were dropped, and when.

A node that drops a hint records that on disk and gossips it. The hint's target lags until all its ranges have been
compared as of a later time: reads at ONE may miss rows there, or see deleted ones.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import structlog

from ourodb.base.ports import MICROS, Clock, NodeId, Store
from ourodb.errors import OuroError
from ourodb.storage.engine.families import METADATA, MISSED

log = structlog.get_logger()


NOTED_AGAIN_S: Final = 60
"""The shortest interval between two records for one node."""

TOLD_MAX: Final = 8
"""The most nodes that one node reports by gossip."""


class Missed:
    """The dropped hints that this node knows of.

    Attributes:
        own: the nodes whose hints this node dropped, with the last time in seconds.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self.own: dict[NodeId, int] = {
            NodeId(int.from_bytes(key[len(MISSED) :], "big")): int.from_bytes(value, "big")
            for key, value in store.scan(METADATA, MISSED, MISSED + b"\xff" * 5)
        }
        self._others: dict[NodeId, int] = {}

    def note(self, node: NodeId) -> None:
        """Record that a hint for a node was dropped."""
        now_s = self._clock.wall_us() // MICROS
        if now_s < self.own.get(node, 0) + NOTED_AGAIN_S:
            return
        # The time also covers the hints that are dropped until the next record.
        self.own[node] = now_s + NOTED_AGAIN_S
        self._write(node, self.own[node].to_bytes(8, "big"))
        log.warning("a node misses what no hint will bring it; its copies will be compared", node=node)

    def since(self, node: NodeId) -> int:
        """Return the last time at which a node missed a write; 0 if it missed none."""
        return max(self.own.get(node, 0), self._others.get(node, 0))

    def is_over(self, node: NodeId, compared_s: int) -> None:
        """Clear a node's record if all its ranges have been compared as of a later time."""
        if 0 < self.own.get(node, 0) <= compared_s:
            del self.own[node]
            self._write(node, None)

    def text(self) -> str:
        """Encode this node's records for gossip."""
        now_s = self._clock.wall_us() // MICROS
        for node, since_s in list(self.own.items()):
            if since_s > now_s + 2 * NOTED_AGAIN_S:
                # This node's clock was ahead.
                self.own[node] = now_s
                self._write(node, now_s.to_bytes(8, "big"))
        return " ".join(f"{node}:{since_s}" for node, since_s in list(self.own.items())[-TOLD_MAX:])

    def hear(self, texts: Iterable[str]) -> None:
        """Replace the records of other nodes with those that they gossip now."""
        others: dict[NodeId, int] = {}
        for text in texts:
            for part in text.split():
                node, _, since = part.partition(":")
                if node.isdigit() and since.isdigit():
                    others[NodeId(int(node))] = max(others.get(NodeId(int(node)), 0), int(since))
        self._others = others

    def _write(self, node: NodeId, value: bytes | None) -> None:
        try:
            self._store.apply(((METADATA, MISSED + node.to_bytes(4, "big"), value),))
        except OuroError as error:
            log.info("not noted that a node misses something", node=node, reason=str(error))
