"""Looks for a standby's claim before a cluster serves again after an outage.

A standby may have been promoted meanwhile. The archiver would fence this cluster only once its server takes logins, and
clients that know both addresses would commit here until then. The target may be down too, so the wait is short.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final
from uuid import UUID

import msgspec
import structlog

from ourodb.backup.jobs import Job
from ourodb.backup.targets import claims
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.cluster.metadata.change_log import derived_timeline
from ourodb.cluster.metadata.commands import Fence
from ourodb.cluster.metadata.submissions import Applied
from ourodb.errors import OuroError
from ourodb.node.member import Member

log = structlog.get_logger()

FENCED: Final = "a standby has taken the target over; this cluster is fenced, and refuses writes"


class Request(msgspec.Struct, frozen=True):
    """The request of ``ouro backup-claims``."""

    target: str
    cluster_id: UUID
    timeline: str


def is_claimed(request: Request) -> bool:
    """The job's work. Raises StoreError."""
    return claims.fences(claims.claims_in(Target(request.target)), request.cluster_id, request.timeline)


async def fence_if_claimed(node: Member) -> None:
    """Return at once unless the cluster writes a change log."""
    view = node.view
    schedule, timeline = view.backups.schedule, derived_timeline(view)
    if schedule is None or not timeline or view.standby is not None:
        return
    is_over = asyncio.Event()

    def on_fenced(outcome: Applied | OuroError) -> None:
        if isinstance(outcome, Applied):
            log.warning(FENCED)
        is_over.set()

    def on_end(job: Job) -> None:
        if job.progress.get("is_claimed"):
            command = Fence(timeline, node.range_store.timestamp_us(), node.ports.clock.wall_us())
            node.metadata.submit_member(command, on_fenced)
        else:
            is_over.set()

    request = msgspec.structs.asdict(Request(schedule.target, view.cluster_id, timeline))
    job = Job(["backup-claims"], request, on_end, nice=0)
    try:
        with suppress(TimeoutError):
            await asyncio.wait_for(is_over.wait(), limits.LOG_CLAIM_CHECK_SECONDS_MAX)
    finally:
        job.stop()
