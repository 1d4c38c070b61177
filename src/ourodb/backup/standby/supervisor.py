"""Runs a standby cluster's replayer on the node whose PostgreSQL server has the lowest seat.

Two replayers do no harm, since each locks the position. But a client that leaves during its commit may end its
gateway's seat, and so the server. Therefore a job is asked to end, and its successor here waits until it has.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

import msgspec
import structlog

from ourodb.backup.log.state import archiver_node
from ourodb.backup.log.supervisor import Gateway
from ourodb.backup.standby.replayer import Progress, Request
from ourodb.backup.standby.state import announce
from ourodb.backup.taking.schedule import Runner
from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.cluster.metadata.standby_rules import NOT_DURABLE, has_lost_changes
from ourodb.cluster.metadata.standby_state import Standby
from ourodb.node.member import Member

log = structlog.get_logger()


REPLAY: Final = "replay"
"""Folder in the data folder, in which the replayer sorts."""


def request_for(node: Member, standby: Standby) -> Request:
    return Request(standby, str(node.config.data_path.absolute() / REPLAY))


class Replaying(Runner, Protocol):
    """The replayer's process; see ``jobs.Job``."""

    def terminate(self) -> None: ...


class _Task(NamedTuple):
    """All that a job relies on. If any of it changes, another job takes its place."""

    standby: Standby
    gateway: Gateway


class StandbySupervisor:
    """One member's part in the replay. It sets no timer unless this node is to run the replayer.

    Args:
        gateway: that of this node's server, if it has one.
        start: starts the replayer.
    """

    def __init__(
        self,
        node: Member,
        gateway: Callable[[], Gateway | None],
        start: Callable[[Request, Gateway], Replaying],
    ) -> None:
        self._node = node
        self._gateway = gateway
        self._start = start
        self._job: Replaying | None = None
        self._task: _Task | None = None
        self._started_ms = 0
        self._kill_at_ms: int | None = None
        """Set once the job has been asked to end."""
        self._standby_id = 0
        self._position = Progress()
        self._error = ""
        self._is_stopped = False
        self._looks = Alarm(node.ports.scheduler, limits.LOG_LOOK_MS, self._look)
        self._soon = Alarm(node.ports.scheduler, 0, self._look)
        node.metadata.listen(lambda view, events: self._follow())
        self._follow()

    def stop(self) -> None:
        self._is_stopped = True
        self._looks.cancel()
        self._soon.cancel()
        if self._job is not None:
            self._job.stop()

    def _follow(self) -> None:
        if not self._is_stopped and (self._job is not None or self._standby() is not None):
            self._soon.arm()

    def _standby(self) -> Standby | None:
        """The standby's state, if this node is to replay.

        A fenced primary has commits that its successor lacks, so that one's log mustn't go on top of them.
        """
        view = self._node.view
        if view.standby is None or view.standby.is_fenced or archiver_node(view) != self._node.peers.me:
            return None
        return view.standby

    def _task_now(self) -> _Task | None:
        standby, gateway = self._standby(), self._gateway()
        if standby is None or gateway is None or self._node.config.durability == "periodic":
            return None
        # A promotion has a job of its own.
        if standby.promotion is not None or has_lost_changes(self._node.view):
            return None
        return _Task(standby, gateway)

    def _look(self) -> None:
        standby, task = self._standby(), self._task_now()
        if standby is not None and standby.id != self._standby_id:
            self._standby_id, self._position, self._error = standby.id, Progress(), ""
        if self._job is not None:
            if task is not None and task == self._task and self._kill_at_ms is None:
                self._tend(self._job, task.standby)
            else:
                self._wind_down(self._job)
        if task is not None and self._job is None:
            self._job, self._task = self._start(request_for(self._node, task.standby), task.gateway), task
            self._started_ms, self._kill_at_ms = self._node.peers.now_ms(), None
        if standby is not None and self._node.config.durability == "periodic":
            self._announce(standby, NOT_DURABLE)
        if standby is not None or self._job is not None:
            self._looks.arm()

    def _wind_down(self, job: Replaying) -> None:
        now_ms = self._node.peers.now_ms()
        if job.state != "running":
            self._job = None
        elif self._kill_at_ms is None:
            self._kill_at_ms = now_ms + limits.OPEN_TIMEOUT_MS
            job.terminate()
        elif now_ms >= self._kill_at_ms:
            job.stop()

    def _tend(self, job: Replaying, standby: Standby) -> None:
        """Pass the job's progress on, and let go of a job that has ended, but not so soon that restarts would spin."""
        is_running = job.state == "running"
        progress = msgspec.convert(job.progress, Progress)
        # A new job reports the old position before it meets the same fault. So only replay ends an error.
        has_advanced = progress.at_us > max(self._position.at_us, standby.after_us)
        if progress.at_us:
            self._position = progress
        self._announce(standby, job.error or progress.error or ("" if has_advanced else self._error))
        if (
            not is_running
            and self._node.peers.now_ms() - self._started_ms >= limits.LOG_RETRY_SECONDS_MAX * 1000
        ):
            self._job = None

    def _announce(self, standby: Standby, error: str) -> None:
        announce(self._node, standby, self._position, error)
        if error and error != self._error:
            log.warning("the primary's change log can't be replayed; this node keeps trying", reason=error)
        elif self._error and not error:
            log.info("the primary's change log is replayed again")
        self._error = error
