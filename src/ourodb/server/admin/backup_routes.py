"""The routes of the admin port by which a runner takes a backup, and the job that works on a node's copy."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from ourodb.backup.jobs import Job
from ourodb.backup.log.archiver import Request
from ourodb.backup.log.supervisor import Gateway, LogSupervisor
from ourodb.backup.manifest import Cut
from ourodb.backup.standby import replayer
from ourodb.backup.standby.supervisor import StandbySupervisor
from ourodb.backup.taking.checkpoints import CheckpointFolders
from ourodb.backup.taking.copies import Copies
from ourodb.backup.taking.cut import CutRequest, Cuts
from ourodb.backup.taking.schedule import NOT_DURABLE, BackupSchedule, Wanted
from ourodb.backup.targets.ownership import Lineage
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.base.ports import MICROS, NodeId
from ourodb.cluster.metadata import standby_rules
from ourodb.cluster.metadata.backups import Schedule
from ourodb.cluster.metadata.commands import BeginBackup, EndBackup
from ourodb.cluster.metadata.submissions import Applied
from ourodb.errors import InvalidRequest
from ourodb.node.member import Member
from ourodb.replication.calls import Calls
from ourodb.server.admin.promotion_routes import PromotionRoutes
from ourodb.server.net.admin import Reply, answered
from ourodb.storage.engine.rocks import RocksStore

JOB: Final = "job"
PROBE: Final = "probe"
"""The calls that relay /backup/job and /backup/probe."""

FILE_NAME: Final = re.compile(r"\w[\w.-]{0,99}", re.ASCII)


class NewRun(msgspec.Struct, frozen=True):
    target: str


class Run(msgspec.Struct, frozen=True):
    run: int


class RunJob(Run, frozen=True):
    node: int
    job: dict[str, Any] | None = None


class Probe(msgspec.Struct, frozen=True):
    node: int
    job: dict[str, Any]


class RunFile(Run, frozen=True):
    name: str


class RunEnd(Run, frozen=True):
    name: str = ""
    moment_us: int = 0
    bytes: int = 0
    error: str = ""


class BackupRoutes:
    """A member's side of backups, and of their schedule.

    Args:
        admin: HOST:PORT at which other machines reach this node's admin port.
        for_jobs: how a job calls it.
        gateway: that of this node's PostgreSQL server, if it has one.
    """

    def __init__(
        self,
        node: Member,
        calls: Calls,
        store: RocksStore,
        admin: str,
        for_jobs: Mapping[str, str],
        gateway: Callable[[], Gateway | None],
    ) -> None:
        self._for_jobs = for_jobs
        self._node = node
        self._calls = calls
        self._folders = CheckpointFolders(store)
        self._copies = Copies(node, calls, self._folders, admin, self._end_job)
        self._cuts = Cuts(node, calls)
        self._job: Job | None = None
        self._job_request: dict[str, Any] | None = None
        calls.serve(JOB, RunJob, self._job_here)
        self._schedule = BackupSchedule(node, self._start_runner)
        self._log = LogSupervisor(node, gateway, self._start_archiver)
        self._standby = StandbySupervisor(node, gateway, self._start_replayer)
        self.promotions = PromotionRoutes(node, calls, for_jobs, gateway)
        self._probe: tuple[Probe, Job] | None = None
        calls.serve(PROBE, Probe, self._probe_here)

    def stop(self) -> None:
        """Kill the jobs and give the copy back, since the node stops."""
        self._copies.stop()
        self._schedule.stop()
        self._log.stop()
        self._standby.stop()
        self.promotions.stop()
        if self._probe is not None:
            self._probe[1].stop()

    async def begin(self, request: NewRun) -> Reply:
        """Begin a run, which ends any older one."""
        node, target = self._node, request.target
        # It refuses an address with a password, which the log would keep.
        Target(target)
        standby_rules.check_backup(node.view, target)
        command = BeginBackup(target, node.ports.clock.wall_us(), node.peers.me)
        applied: Applied = await answered(node.metadata.submit_member, command)
        run = applied.view.backups.run
        if run is None or (run.node, run.began_us) != (command.node, command.at_us):
            raise InvalidRequest("a newer backup has taken the place of this one")
        return {"run": run.id, "cluster_id": str(applied.view.cluster_id)}

    async def cut(self, request: CutRequest) -> Cut:
        """Have the nodes make their copies. The reply lists no files."""
        if self._node.view.epoch < request.run:
            await answered(self._node.metadata.catch_up)
        return await answered(self._cuts.take, request)

    async def current(self, request: Run) -> Reply:
        """Whether the run goes on, as a majority of the metadata log has it now."""
        asked, node = request.run, self._node
        await answered(node.metadata.catch_up)
        run = node.view.backups.run
        oldest_us = node.ports.clock.wall_us() - limits.BACKUP_RUN_SECONDS_MAX * MICROS
        is_current = run is not None and run.id == asked and run.began_us > oldest_us
        return {"is_current": is_current, "cluster_id": str(node.view.cluster_id)}

    async def lineage(self) -> Lineage:
        """The cluster's lineage, as a majority of the metadata log has it now."""
        node = self._node
        await answered(node.metadata.catch_up)
        branch, last = node.metadata.term // limits.BRANCH_TERMS, node.view.backups.last
        return Lineage(branch) if last is None else Lineage(branch, last.id, last.began_us)

    async def end(self, end: RunEnd) -> Reply:
        """Record how a run has ended."""
        node = self._node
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

    async def relay_job(self, request: RunJob) -> Reply:
        """Report on the job at a node's copy; first start ``ouro backup-job`` there, unless the same job runs."""
        if request.node not in self._node.view.members:
            raise InvalidRequest(f"there is no node {request.node}")
        return await answered(self._calls.ask, NodeId(request.node), JOB, request, dict)

    def _job_here(self, request: RunJob) -> Reply:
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

    def file(self, request: RunFile) -> Path:
        """A file of this node's copy."""
        path = self._folders.folder_of(self._copies.name_of(request.run)) / request.name
        if not FILE_NAME.fullmatch(request.name) or not path.is_file():
            raise InvalidRequest(f"the copy of node {self._node.peers.me} has no file {request.name!r}")
        return path

    def _start_runner(self, run: int, schedule: Schedule) -> Job:
        request = {**self._for_jobs, "run": run, "schedule": schedule}
        return Job(["backup-scheduled"], request, lambda job: self._schedule.look_soon())

    def _start_archiver(self, request: Request, gateway: Gateway) -> Job:
        # It neither gives way nor has a low priority: a busy node has the most to lose.
        return Job(["backup-archiver"], {**self._for_jobs, **gateway._asdict(), "request": request}, nice=0)

    def _start_replayer(self, request: replayer.Request, gateway: Gateway) -> Job:
        return Job(["standby-replayer"], {**self._for_jobs, **gateway._asdict(), "request": request}, nice=0)

    async def set_schedule(self, wanted: Wanted) -> Reply:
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
        if request.job.get("is_continuous") and self._node.config.durability == "periodic":
            raise InvalidRequest(f"node {request.node}: {NOT_DURABLE}")
        if request.job.get("step") == "follow" and self._node.config.durability == "periodic":
            raise InvalidRequest(f"node {request.node}: {standby_rules.NOT_DURABLE}")
        if self._probe is None or self._probe[0] != request:
            if self._probe is not None:
                self._probe[1].stop()
            self._probe = request, Job(["backup-probe"], request.job)
        return self._probe[1].report()
