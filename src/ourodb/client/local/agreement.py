"""Decides when a ring is up: every node sees every other UP, and all are at the same epoch with the same schema.

``look`` polls all nodes at once, and ``disagreement`` describes for the operator what is still missing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from ourodb.client.admin import call_all
from ourodb.client.credentials import Credentials
from ourodb.client.local.layout import NodePlan

LOOK_SECONDS_MAX: Final = 2.0

Reports = Mapping[str, Mapping[str, Any] | None]
"""By the node's name, its answer to /status; None when it doesn't answer."""


def look(nodes: Sequence[NodePlan], who: Credentials | None = None) -> Reports:
    """Fetch /status from all nodes in parallel; ``who`` is as for ``call``."""
    answers = call_all([node.admin for node in nodes], "/status", None, timeout_s=LOOK_SECONDS_MAX, who=who)
    return {node.name: one if isinstance(one := answers[node.admin], dict) else None for node in nodes}


def older_peers(report: Mapping[str, Any] | None) -> set[str]:
    """The peer addresses at which a waiting node has lately met an earlier release."""
    if report is None:
        return set()
    return {one["address"] for one in report["members"] if one["id"] in report.get("older_nodes", ())}


def disagreement(nodes: Sequence[NodePlan], reports: Reports) -> dict[str, str]:
    """By node, what it waits for; empty when all agree."""
    names = {node.peer: node.name for node in nodes}
    newest = max((report["epoch"] for report in reports.values() if report is not None), default=0)
    versions = {report["schema_version"] for report in reports.values() if report is not None}
    missing: dict[str, str] = {}
    for node in nodes:
        report = reports[node.name]
        if report is None:
            missing[node.name] = "starts"
            continue
        up = {member["address"] for member in report["members"] if member["state"] == "UP"}
        unseen = [name for peer, name in names.items() if peer not in up]
        if waits := report.get("waits"):
            missing[node.name] = waits
        elif unseen:
            missing[node.name] = f"doesn't see {', '.join(unseen)} yet"
        elif report["epoch"] < newest:
            missing[node.name] = f"is at epoch {report['epoch']} of {newest}"
        elif len(versions) > 1:
            missing[node.name] = "waits until all have the same schema"
    return missing
