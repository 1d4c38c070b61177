"""The routes of the admin port by which ``ouro promote`` begins a promotion, and watches it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Annotated, Final

import msgspec

from ourodb.backup.jobs import Job
from ourodb.backup.log.state import archiver_node
from ourodb.backup.log.supervisor import Gateway
from ourodb.backup.standby.promotion import Progress, Request
from ourodb.backup.standby.promotion_supervisor import PromotionSupervisor
from ourodb.base import limits
from ourodb.cluster.metadata.commands import BeginPromotion, EndPromotion
from ourodb.cluster.metadata.promotion_rules import NO_STANDBY
from ourodb.cluster.metadata.standby_state import Outcome, Promotion
from ourodb.cluster.metadata.submissions import Applied
from ourodb.errors import InvalidRequest, OuroError
from ourodb.node.member import Member
from ourodb.replication.calls import Calls
from ourodb.server.net.admin import Reply, answered

SCRATCH: Final = "promotion"
"""Folder in the data folder, in which the job sorts."""
PROGRESS: Final = "promotion"
"""The call that asks the job's node."""


class Promote(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of ``/promote``; see ``Promotion``."""

    take_over: bool = False
    force: bool = False
    timeout_s: Annotated[int, msgspec.Meta(ge=0, le=86_400)] = limits.PROMOTION_TIMEOUT_SECONDS
    cancel: bool = False


class PromotionRoutes:
    """A member's side of promotions. The arguments are those of ``BackupRoutes``."""

    def __init__(
        self, node: Member, calls: Calls, for_jobs: Mapping[str, str], gateway: Callable[[], Gateway | None]
    ) -> None:
        self._node = node
        self._calls = calls
        self._for_jobs = for_jobs
        self._supervisor = PromotionSupervisor(node, gateway, self._start_job)
        calls.serve(PROGRESS, bool, lambda _: self._supervisor.progress())

    def stop(self) -> None:
        self._supervisor.stop()

    def _start_job(self, request: Request, gateway: Gateway) -> Job:
        # The replayer may still be at work in its own folder.
        scratch = str(self._node.config.data_path.absolute() / SCRATCH)
        job = {**self._for_jobs, **gateway._asdict(), "request": request, "scratch": scratch}
        return Job(["standby-promotion"], job, nice=0)

    async def promote(self, asked: Promote) -> Reply:
        """Begin a promotion, join the one that is under way, or cancel it. The reply names it by ``began_us``."""
        node = self._node
        await answered(node.metadata.catch_up)
        standby, last, now_us = node.view.standby, node.view.last_promotion, node.ports.clock.wall_us()
        if asked.cancel:
            if standby is None or standby.promotion is None:
                raise InvalidRequest("no promotion is under way")
            outcome = Outcome(standby.promotion.began_us, standby.target, now_us, "it was cancelled")
            await answered(node.metadata.submit_member, EndPromotion(outcome))
            return {"began_us": outcome.began_us, "takes_over": standby.promotion.takes_over}
        if standby is None:
            if last is None or last.error:
                raise InvalidRequest(NO_STANDBY)
            if asked.take_over and not last.timeline:
                raise InvalidRequest(
                    "this cluster was promoted without --take-over, so the change log can't go on from it. To give it"
                    f" the target all the same, stop the primary, and run ouro backup {last.target} --take-over with"
                    " the options of a schedule"
                )
            # The command that began it may have been killed.
            return {"began_us": last.began_us, "is_repeated": True}
        command = BeginPromotion(Promotion(asked.take_over, now_us, asked.force, asked.timeout_s))
        applied: Applied = await answered(node.metadata.submit_member, command)
        standby, last = applied.view.standby, applied.view.last_promotion
        begun = (standby and standby.promotion) or last
        return {"began_us": begun.began_us if begun else now_us}

    async def report(self) -> Reply:
        """The promotion that is under way, with its job's progress, and the last one that has ended."""
        view, progress = self._node.view, Progress()
        promotion, node = view.standby and view.standby.promotion, archiver_node(view)
        if promotion and node:
            with suppress(OuroError):
                progress = await answered(self._calls.ask, node, PROGRESS, True, Progress)
        return {
            "promotion": msgspec.structs.asdict(promotion) if promotion else None,
            "node": node,
            "stage": progress.stage,
            "time_us": progress.time_us,
            "last": msgspec.structs.asdict(view.last_promotion) if view.last_promotion else None,
        }
