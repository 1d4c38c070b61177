"""Runs a promotion's job on the node whose server has the lowest seat, and records its outcome in the metadata log.

The promotion is in the view, so it goes on if the operator's command or this node dies. It needs no lock: a job whose
seat has ended can't commit, and the target lets only one fork count.
"""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import structlog

from ourodb.backup.log.state import archiver_node
from ourodb.backup.log.supervisor import Gateway
from ourodb.backup.standby.promotion import Progress, Request
from ourodb.backup.taking.schedule import Runner
from ourodb.base import limits
from ourodb.base.alarm import Alarm
from ourodb.cluster.metadata.commands import EndPromotion, ScheduleBackups
from ourodb.cluster.metadata.promotion_rules import next_timeline
from ourodb.cluster.metadata.standby_rules import has_lost_changes
from ourodb.cluster.metadata.standby_state import Outcome, Promotion, Standby
from ourodb.cluster.metadata.submissions import Applied
from ourodb.errors import OuroError
from ourodb.node.member import Member

log = structlog.get_logger()


class PromotionSupervisor:
    """One member's part in a promotion. It sets no timer while there is none.

    Args:
        gateway: that of this node's server, if it has one.
        start: starts the job.
    """

    def __init__(
        self, node: Member, gateway: Callable[[], Gateway | None], start: Callable[[Request, Gateway], Runner]
    ) -> None:
        self._node = node
        self._gateway = gateway
        self._start = start
        self._job: Runner | None = None
        self._task: tuple[Promotion, Gateway] | None = None
        self._failures = 0
        self._is_submitting = self._is_stopped = False
        self._looks = Alarm(node.ports.scheduler, limits.PROMOTION_LOOK_MS, self._look)
        node.metadata.listen(lambda view, events: self._follow())
        self._follow()

    def stop(self) -> None:
        self._is_stopped = True
        self._looks.cancel()
        self._end_job()

    def progress(self) -> Progress:
        """That of this node's job; empty if it has none."""
        return msgspec.convert(self._job.progress if self._job else {}, Progress)

    def _follow(self) -> None:
        standby = self._node.view.standby
        if not self._is_stopped and (self._job or (standby and standby.promotion)):
            self._looks.arm()

    def _end_job(self) -> None:
        if self._job is not None:
            self._job.stop()
        self._job = None

    def _look(self) -> None:
        view, gateway = self._node.view, self._gateway()
        standby, task = view.standby, None
        is_here = archiver_node(view) == self._node.peers.me
        if is_here and standby and standby.promotion and gateway and gateway.seat in view.seats:
            task = standby.promotion, gateway
        if task != self._task:
            self._end_job()
            self._task, self._failures = task, 0
        self._follow()
        if standby is None or task is None:
            return
        if self._job is None:
            self._job = self._start(self._request(standby, task[0]), task[1])
        else:
            self._tend(self._job, standby, task[0])

    def _request(self, standby: Standby, promotion: Promotion) -> Request:
        node, view = self._node, self._node.view
        return Request(
            standby,
            promotion,
            view.cluster_id,
            next_timeline(view, standby),
            node.metadata.term // limits.BRANCH_TERMS,
            node.range_store.timestamp_us(),
            view.backups.schedule if standby.is_fenced else None,
            has_lost_changes(view),
        )

    def _tend(self, job: Runner, standby: Standby, promotion: Promotion) -> None:
        has_failed, progress = job.state == "failed", self.progress()
        if progress.outcome is not None:
            self._submit(progress.outcome, progress)
        elif has_failed and self._failures + 1 >= limits.PROMOTION_ATTEMPTS_MAX:
            self._submit(Outcome(promotion.began_us, standby.target, error=job.error), progress)
        elif has_failed:
            log.warning("the promotion's job has failed, and starts again", reason=job.error)
            self._failures += 1
            self._end_job()

    def _submit(self, outcome: Outcome, progress: Progress) -> None:
        """If this fails, the next look decides anew."""

        def done(result: Applied | OuroError) -> None:
            self._is_submitting = False
            if isinstance(result, Applied) and outcome.error:
                log.warning("the promotion has failed", reason=outcome.error)
            elif isinstance(result, Applied):
                log.info("this cluster is promoted", timeline=outcome.timeline)

        if self._is_submitting:
            return
        now_us, schedule = self._node.ports.clock.wall_us(), None
        if (old := progress.schedule) is not None:
            schedule = ScheduleBackups(
                outcome.target, old.every_s, old.keep_s, old.without, old.rate, now_us, old.recipients, True
            )
        self._is_submitting = True
        command = EndPromotion(msgspec.structs.replace(outcome, ended_us=now_us), schedule)
        self._node.metadata.submit_member(command, done)
