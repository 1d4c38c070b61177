"""Reports the cluster's PostgreSQL servers for ``ouro status`` and the page."""

from __future__ import annotations

from typing import Any, Final

from ourodb.base import limits
from ourodb.base.addresses import postgres_url
from ourodb.node.member import Member
from ourodb.postgres.snapshot_holder import history_holders
from ourodb.postgres.status import DOWN, SERVING, STARTING, STOPPING, Candidate, candidates

NOT_DURABLE: Final = "under --durability periodic a power loss can undo PostgreSQL's commits, also in part"


def postgres_report(node: Member) -> dict[str, Any]:
    """Return the key "postgres" of a report; nothing if no node has ``--postgres``."""
    found = candidates(node)
    if not found:
        return {}
    config = node.config
    more = {"sslmode": "require"} if config.tls_cert and config.tls == "required" else {}
    serving = [one for one in found if one.state == SERVING]
    text = "PostgreSQL doesn't serve"
    if len(found) > 1:
        more["load_balance_hosts"] = "random"
    if serving:
        text = "PostgreSQL serves on " + ", ".join(f"node {one.id} at {one.address}" for one in serving)
        if config.durability == "periodic":
            text += f"; {NOT_DURABLE}"
    return {
        "postgres": {
            "url": postgres_url([one.address for one in found], **more),
            "node": serving[0].id if serving else None,
            "all_serve": True,
            "candidates": [one._asdict() for one in found],
            "history_holders": history_holders(node),
            "text": text,
        }
    }


def warnings_of_postgres(node: Member) -> tuple[list[str], str]:
    """Return the warnings, and their remedy."""
    found = candidates(node)
    texts = [f"node {one.id} couldn't start PostgreSQL: {one.problem}" for one in found if one.problem]
    remedy = "Its log has more. It tries again within a minute." if texts else ""
    if crashes := [_crashes_of(one) for one in found if one.crashes and one.state != DOWN]:
        texts += crashes
        remedy = remedy or "That node's log has the cause. `ouro handover NODE` restarts its server."
    if any(one.state == SERVING for one in found):
        if obstacle := node.seat.obstacle_to_next:
            texts.append(f"keep PostgreSQL's node running, since no new server could start: {obstacle}")
    elif found:
        busy = [
            f"PostgreSQL is {one.state} on node {one.id}"
            for one in found
            if one.state in (STARTING, STOPPING)
        ]
        texts.insert(0, busy[0] if busy else "no node runs PostgreSQL")
        if not busy and (obstacle := node.seat.obstacle or node.seat.obstacle_to_next):
            texts[0] += f": {obstacle}"
        if all(one.state == DOWN for one in found):
            remedy = "Start a node that has --postgres."
    return texts, remedy


def _crashes_of(one: Candidate) -> str:
    times = "once" if one.crashes == 1 else f"{one.crashes} times"
    minutes = limits.POSTGRES_CRASH_MS // 60_000
    return f"PostgreSQL has crashed {times} on node {one.id} in the last {minutes} minutes"
