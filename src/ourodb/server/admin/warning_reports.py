"""Tells all nodes the warnings that only this one can know, so that any ``ouro status`` shows them.

A node sends its list when it changes, and repeats it while it isn't empty, for the members that were away. So a healthy
cluster sends nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from ourodb.base import limits
from ourodb.base.ports import NodeId, Timer
from ourodb.node.member import Member
from ourodb.replication.calls import Calls

WARNINGS: Final = "warnings"
"""The call that takes a node and its ``Warnings``."""
NODES_NAMED_MAX: Final = 8

Warnings = list[tuple[str, str]]
"""Each warning's text, which doesn't name the node, and its remedy."""


class WarningReports:
    """The members' own warnings, as one node knows them."""

    def __init__(self, node: Member, calls: Calls, own: Callable[[], Warnings]) -> None:
        self._node = node
        self._calls = calls
        self._own = own
        self._reports: dict[NodeId, tuple[Warnings, int]] = {}
        """Each node's last warnings, and when they came."""
        self._repeat_ms = 0
        self._timer: Timer | None = None
        calls.serve(WARNINGS, tuple[NodeId, Warnings], self._on_report)
        self._look()

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def attention(self) -> list[dict[str, Any]]:
        """Return the warnings by their remedies. The processes of one machine share a text, which appears once."""
        node, now_ms = self._node, self._node.peers.now_ms()
        nodes: dict[tuple[str, str], list[NodeId]] = {}
        for id, (warnings, heard_ms) in sorted(self._reports.items()):
            if id in node.view.members and now_ms - heard_ms < limits.WARNINGS_KEPT_MS:
                for warning in warnings:
                    nodes.setdefault(warning, []).append(id)
        texts: dict[str, list[str]] = {}
        for (text, remedy), ids in nodes.items():
            texts.setdefault(remedy, []).append(f"{_named(ids)}: {text}")
        return [{"texts": each, "remedy": remedy} for remedy, each in texts.items()]

    def _look(self) -> None:
        node, me, now_ms = self._node, self._node.peers.me, self._node.peers.now_ms()
        self._timer = node.ports.scheduler.after(limits.WARNINGS_LOOK_MS, self._look)
        warnings, (before, _) = self._own(), self._reports.get(me, ([], 0))
        self._on_report((me, warnings))
        if warnings != before or (warnings and now_ms >= self._repeat_ms):
            self._repeat_ms = now_ms + limits.WARNINGS_REPEAT_MS
            node.ports.arm()
            for id in node.view.members:
                if id != me and node.peers.up.get(id):
                    self._calls.ask(id, WARNINGS, (me, warnings), type(None), lambda _: None)

    def _on_report(self, report: tuple[NodeId, Warnings]) -> None:
        id, warnings = report
        self._reports[id] = warnings, self._node.peers.now_ms()


def _named(ids: list[NodeId]) -> str:
    more = f" and {len(ids) - NODES_NAMED_MAX} more" if len(ids) > NODES_NAMED_MAX else ""
    return f"{'node' if len(ids) == 1 else 'nodes'} {', '.join(map(str, ids[:NODES_NAMED_MAX]))}{more}"
