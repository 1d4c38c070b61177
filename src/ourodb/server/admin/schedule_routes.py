"""Gives the schedule (``backup.taking.schedule``) its routes on the admin port, and its processes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from ourodb.backup.calls import Calls
from ourodb.backup.jobs import Job
from ourodb.backup.taking.schedule import BackupSchedule, Wanted
from ourodb.backup.targets.target import Target
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata.backups import Schedule
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.server.admin.backup_routes import Run
from ourodb.server.net.admin import Reply, answered

PROBE: Final = "probe"
"""The call that relays /backup/probe."""


class Probe(msgspec.Struct, frozen=True):
    node: int
    job: dict[str, Any]


class ScheduleRoutes:
    """A member's side of scheduled backups."""

    def __init__(self, node: Member, calls: Calls, access: Mapping[str, str]) -> None:
        """
        Args:
            access: what a job needs to call this node's admin port.
        """
        self._node = node
        self._calls = calls
        self._access = access
        self._schedule = BackupSchedule(node, self._start_runner)
        self._probe: tuple[Probe, Job] | None = None
        calls.serve(PROBE, Probe, self._probe_here)

    def stop(self) -> None:
        """Kill the jobs, since the node stops."""
        self._schedule.stop()
        if self._probe is not None:
            self._probe[1].stop()

    def _start_runner(self, run: int, schedule: Schedule) -> Job:
        request = {**self._access, "run": run, "schedule": schedule}
        return Job(["backup-scheduled"], request, lambda job: self._schedule.look_soon())

    async def set(self, wanted: Wanted) -> Reply:
        """Set or remove the schedule."""
        # It refuses an address with a password, which the log would keep.
        if wanted.every_s and not Target(wanted.target).has_scheme:
            raise InvalidRequest("a schedule needs an address, such as file:///PATH or s3://BUCKET/PREFIX")
        return await answered(self._schedule.set, wanted)

    async def heartbeat(self, request: Run) -> Reply:
        """Note that the operator's command of this run is alive."""
        self._schedule.hear(request.run)
        return {}

    async def probe(self, request: Probe) -> Reply:
        """Start ``ouro backup-probe`` on a node, unless its last probe was the same, and report on it."""
        return await answered(self._calls.ask, NodeId(request.node), PROBE, request, dict)

    def _probe_here(self, request: Probe) -> Reply:
        if self._probe is None or self._probe[0] != request:
            if self._probe is not None:
                self._probe[1].stop()
            self._probe = request, Job(["backup-probe"], request.job)
        return self._probe[1].report()
