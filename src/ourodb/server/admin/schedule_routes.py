"""Gives the schedule (``schedule``) its routes on the admin port, and its processes.

=====================  =================================================================================================
POST /backup/schedule  ``schedule.Wanted``: sets or removes the schedule
POST /backup/alive     ``{run}``: the operator's command of that run is alive
POST /backup/probe     ``{node, job}``: starts ``ouro backup-probe`` on that node, unless its last probe was the same.
                       Answers ``{state, progress, error}``
=====================  =================================================================================================
"""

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
from ourodb.node.node import Node
from ourodb.server.admin.backup_routes import Body, read
from ourodb.server.net.admin import AdminServer, answered

PROBE: Final = "probe"
"""The call that relays /backup/probe."""


class _Alive(msgspec.Struct, frozen=True):
    run: int


class _Probe(msgspec.Struct, frozen=True):
    node: int
    job: dict[str, Any]


class ScheduleRoutes:
    """A member's side of scheduled backups."""

    def __init__(self, node: Node, calls: Calls, access: Mapping[str, str]) -> None:
        """
        Args:
            access: what a job needs to call this node's admin port.
        """
        self._node = node
        self._calls = calls
        self._access = access
        self._schedule = BackupSchedule(node, self._start_runner)
        self._probe: tuple[_Probe, Job] | None = None
        calls.serve(PROBE, _Probe, self._probe_here)

    def add_to(self, server: AdminServer) -> None:
        """Add the routes to a server that hasn't started."""
        actions = {"/backup/schedule": self._set, "/backup/alive": self._hear, "/backup/probe": self._relay}
        for path, action in actions.items():
            server.routes["POST", path] = action

    def stop(self) -> None:
        """Kill the jobs, since the node stops."""
        self._schedule.stop()
        if self._probe is not None:
            self._probe[1].stop()

    def _start_runner(self, run: int, schedule: Schedule) -> Job:
        request = {**self._access, "run": run, "schedule": schedule}
        return Job(["backup-scheduled"], request, lambda job: self._schedule.look_soon())

    async def _set(self, body: Body) -> Body:
        wanted = read(body, Wanted)
        # It refuses an address with a password, which the log would keep.
        if wanted.every_s and not Target(wanted.target).has_scheme:
            raise InvalidRequest("a schedule needs an address, such as file:///PATH or s3://BUCKET/PREFIX")
        answer: Body = await answered(self._schedule.set, wanted)
        return answer

    async def _hear(self, body: Body) -> Body:
        self._schedule.hear(read(body, _Alive).run)
        return {}

    async def _relay(self, body: Body) -> Body:
        request = read(body, _Probe)
        report: Body = await answered(self._calls.ask, NodeId(request.node), PROBE, request, dict)
        return report

    def _probe_here(self, request: _Probe) -> Body:
        if self._probe is None or self._probe[0] != request:
            if self._probe is not None:
                self._probe[1].stop()
            self._probe = request, Job(["backup-probe"], request.job)
        return self._probe[1].report()
