"""The routes of the admin port by which a runner takes a backup, and the job that works on a node's copy.

====================  ==================================================================================================
POST /backup/begin    ``{target}``: begins a run, which ends any older one; answers ``{run, cluster_id}``
POST /backup/cut      ``cut.CutRequest``; answers ``manifest.Cut``, without files
POST /backup/job      ``{run, node, job}``: starts ``ouro backup-job`` on that node's copy, unless the same job runs.
                      With or without ``job`` it answers ``{state, progress, error}``
GET /backup/file      ``?run=&name=``: a file of this node's copy
POST /backup/current  ``{run}``: answers ``{is_current, cluster_id}``, as a majority of the metadata log has it now
POST /backup/lineage  answers ``ownership.Lineage``, likewise
POST /backup/end      ``{run, name, moment_us, bytes}``, or ``{run, error}``
====================  ==================================================================================================

Bytes travel as base64. A backup is the right to read everything, so all routes are for superusers
(``server.net.gate``).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from ourodb.backup.calls import Calls
from ourodb.backup.jobs import Job
from ourodb.backup.taking.checkpoints import CheckpointFolders
from ourodb.backup.taking.copies import Copies
from ourodb.backup.taking.cut import CutRequest, Cuts
from ourodb.backup.targets.ownership import Lineage
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.base.ports import MICROS, NodeId
from ourodb.cluster.gossip.features import RELEASE_3
from ourodb.cluster.metadata.commands import BeginBackup, EndBackup
from ourodb.cluster.metadata.submissions import Applied
from ourodb.errors import InvalidRequest
from ourodb.node.node import Node
from ourodb.server.net.admin import AdminServer, answered
from ourodb.storage.engine.rocks import RocksStore

T = TypeVar("T")

JOB: Final = "job"
"""The call that relays /backup/job."""

FILE_NAME: Final = re.compile(r"\w[\w.-]{0,99}", re.ASCII)

Body = Mapping[str, Any]


class _Begin(msgspec.Struct, frozen=True):
    target: str


class _OfRun(msgspec.Struct, frozen=True):
    run: int


class _OfJob(_OfRun, frozen=True):
    node: int
    job: dict[str, Any] | None = None


class _OfFile(_OfRun, frozen=True):
    name: str


class _End(_OfRun, frozen=True):
    name: str = ""
    moment_us: int = 0
    bytes: int = 0
    error: str = ""


class BackupRoutes:
    """A member's side of backups.

    Attributes:
        admin: HOST:PORT at which other machines reach this node's admin port.
    """

    def __init__(self, node: Node, calls: Calls, store: RocksStore, admin: str) -> None:
        self.admin = admin
        self._node = node
        self._calls = calls
        self._folders = CheckpointFolders(store)
        self._copies = Copies(node, calls, self._folders, admin)
        self._copies.on_released = self._end_job
        self._cuts = Cuts(node, calls)
        self._job: Job | None = None
        self._job_request: dict[str, Any] | None = None
        calls.serve(JOB, _OfJob, self._job_here)

    def add_to(self, server: AdminServer) -> None:
        """Add the routes to a server that hasn't started."""
        actions = {
            "/backup/begin": self._begin,
            "/backup/cut": self._cut,
            "/backup/job": self._relay_job,
            "/backup/current": self._current,
            "/backup/lineage": self._lineage,
            "/backup/end": self._end,
        }
        server.routes.update({("POST", path): action for path, action in actions.items()})
        server.large.add("/backup/job")
        server.downloads["/backup/file"] = self._file

    def stop(self) -> None:
        """Kill the job and give the copy back, since the node stops."""
        self._copies.stop()

    async def _begin(self, body: Body) -> Body:
        node, target = self._node, read(body, _Begin).target
        # It refuses an address with a password, which the log would keep.
        Target(target)
        self._check_release()
        command = BeginBackup(target, node.ports.clock.wall_us(), node.peers.me)
        applied: Applied = await answered(node.metadata.submit_member, command)
        run = applied.view.backups.run
        if run is None or (run.node, run.began_us) != (command.node, command.at_us):
            raise InvalidRequest("a newer backup has taken the place of this one")
        return {"run": run.id, "cluster_id": str(applied.view.cluster_id)}

    def _check_release(self) -> None:
        if older := self._node.members_without(RELEASE_3):
            raise InvalidRequest(
                f"a backup of the cluster needs this release on all nodes, and {', '.join(older)} may have an older"
                " one; upgrade or start them, or use 'ouro snapshot' until then"
            )

    async def _cut(self, body: Body) -> Body:
        request = read(body, CutRequest)
        if self._node.view.epoch < request.run:
            await answered(self._node.metadata.catch_up)
        cut: dict[str, Any] = msgspec.to_builtins(await answered(self._cuts.take, request))
        return cut

    async def _current(self, body: Body) -> Body:
        asked, node = read(body, _OfRun).run, self._node
        self._check_release()
        await answered(node.metadata.catch_up)
        run = node.view.backups.run
        oldest_us = node.ports.clock.wall_us() - limits.BACKUP_RUN_SECONDS_MAX * MICROS
        is_current = run is not None and run.id == asked and run.began_us > oldest_us
        return {"is_current": is_current, "cluster_id": str(node.view.cluster_id)}

    async def _lineage(self, body: Body) -> Body:
        node = self._node
        self._check_release()
        await answered(node.metadata.catch_up)
        branch, last = node.metadata.term // limits.BRANCH_TERMS, node.view.backups.last
        return msgspec.structs.asdict(
            Lineage(branch) if last is None else Lineage(branch, last.id, last.began_us)
        )

    async def _end(self, body: Body) -> Body:
        end, node = read(body, _End), self._node
        if not end.error and not (end.name and end.moment_us):
            raise InvalidRequest("a backup ends with its name and its moment, or with an error")
        error = end.error[: limits.BACKUP_ERROR_CHARACTERS_MAX]
        last = node.view.backups.last
        # A runner asks again if it lost the answer.
        if error or last is None or (last.id, last.name) != (end.run, end.name):
            command = EndBackup(
                end.run, node.ports.clock.wall_us(), end.name, end.moment_us, end.bytes, error
            )
            await answered(node.metadata.submit_member, command)
        return {"run": end.run}

    async def _relay_job(self, body: Body) -> Body:
        request = read(body, _OfJob)
        if request.node not in self._node.view.members:
            raise InvalidRequest(f"there is no node {request.node}")
        report: Body = await answered(self._calls.ask, NodeId(request.node), JOB, request, dict)
        return report

    def _job_here(self, request: _OfJob) -> Body:
        folder = self._folders.folder_of(self._copies.name_of(request.run))
        is_running = self._job is not None and self._job.state == "running"
        if request.job is not None and not (is_running and request.job == self._job_request):
            self._end_job()
            self._job = Job(["backup-job", str(folder)], request.job, gives_way=True)
            self._job_request = request.job
        return {"state": "none", "progress": {}, "error": ""} if self._job is None else self._job.report()

    def _end_job(self) -> None:
        if self._job is not None:
            self._job.stop()
        self._job = self._job_request = None

    def _file(self, query: Body) -> Path:
        request = read(query, _OfFile)
        path = self._folders.folder_of(self._copies.name_of(request.run)) / request.name
        if not FILE_NAME.fullmatch(request.name) or not path.is_file():
            raise InvalidRequest(f"the copy of node {self._node.peers.me} has no file {request.name!r}")
        return path


def read(body: Body, kind: type[T]) -> T:
    """Check a request. Raises InvalidRequest."""
    try:
        return msgspec.convert(dict(body), kind, strict=False)
    except msgspec.ValidationError as error:
        raise InvalidRequest(f"the request can't be read: {error}") from None
