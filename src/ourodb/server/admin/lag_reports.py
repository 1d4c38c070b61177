"""Tells all nodes how many of this node's replicas are behind their leaders, so that any ``ouro status`` shows it.

A node repeats its count while it isn't zero.
"""

from __future__ import annotations

from typing import Final

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.node.member import Member
from ourodb.replication.calls import Calls

BEHIND: Final = "replicas_behind"
"""The call that takes a node and its count."""


class LagReports:
    """The members' counts, as one node knows them."""

    def __init__(self, node: Member, calls: Calls) -> None:
        self._node = node
        self._calls = calls
        self._reports: dict[NodeId, tuple[int, int]] = {}
        """Each node's last count, and when it came."""
        calls.serve(BEHIND, tuple[NodeId, int], self._on_report)

    def publish(self, count: int) -> None:
        """Record this node's count, and send it to the live members."""
        node, me = self._node, self._node.peers.me
        if count or self.count_of(me):
            node.ports.arm()
            for id in node.view.members:
                if id != me and node.peers.up.get(id):
                    self._calls.ask(id, BEHIND, (me, count), type(None), lambda _: None)
        self._on_report((me, count))

    def count_of(self, id: NodeId) -> int:
        """Return how many replicas of a member are behind; 0 for one that is down."""
        peers = self._node.peers
        count, heard_ms = self._reports.get(id, (0, 0))
        return count if peers.up.get(id) and peers.now_ms() - heard_ms < limits.LAG_REPORT_KEPT_MS else 0

    def warnings(self) -> list[str]:
        return [
            f"node {id} is behind the leader in {count} of its ranges; before you stop another node, run"
            " ouro ok-to-stop --wait"
            for id in self._node.view.members
            if (count := self.count_of(id))
        ]

    def _on_report(self, report: tuple[NodeId, int]) -> None:
        id, count = report
        self._reports[id] = count, self._node.peers.now_ms()
