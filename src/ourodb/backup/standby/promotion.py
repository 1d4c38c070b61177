"""``ouro standby-promotion``: the job that replays the rest of the log, and with ``--take-over`` claims the target.

A take-over has three steps in the target (``targets.claims``):

1. The job creates its claim. Other standbys pause, and a primary that is alive fences itself.
2. It replays until that primary's end mark, or until the primary has been silent for too long.
3. It creates the fork, from which other standbys go on to the new timeline.

The job may be killed at any moment. The next one finds the claim or the fork by the new timeline's name. A fork can't
move, so a job that finds its own replays nothing.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Protocol, TypeVar
from uuid import UUID

import msgspec

from ourodb.backup.log import forks
from ourodb.backup.standby.position import Position
from ourodb.backup.standby.replayer import Progress as ReplayProgress
from ourodb.backup.targets import claims
from ourodb.backup.targets.claims import Claim, Fork
from ourodb.backup.targets.ownership import Lineage, note_owner
from ourodb.backup.targets.target import NOT_MOUNTED, PROBES, Target, TargetError
from ourodb.base import limits
from ourodb.base.timeline import moment_text
from ourodb.cluster.metadata.backups import Schedule
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.cluster.metadata.standby_state import Outcome, Promotion, Standby
from ourodb.errors import OuroError, StoreError

REPLAYING: Final = "replaying"
WAITING: Final = "waiting for the primary"
FENCING: Final = "waiting for the primary's last segment"


T = TypeVar("T")


class Request(msgspec.Struct, frozen=True):
    """What the job is to do.

    Attributes:
        timeline: the one that the cluster begins if it takes the target over.
        branch: of the cluster's ``Lineage``.
        now_us: a timestamp of the cluster.
        schedule: a fenced cluster's own.
        has_lost_changes: as ``standby_rules.has_lost_changes``.
    """

    standby: Standby
    promotion: Promotion
    cluster_id: UUID
    timeline: str
    branch: int = 0
    now_us: int = 0
    schedule: Schedule | None = None
    has_lost_changes: bool = False


class Progress(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line of the job's output.

    Attributes:
        time_us: the primary's time up to which all is replayed; 0: it isn't known yet.
        outcome, schedule: only in the last line; the schedule is the one to continue.
    """

    stage: str = ""
    time_us: int = 0
    outcome: Outcome | None = None
    schedule: Schedule | None = None


class Replays(Protocol):
    """The methods of ``replayer.Replayer`` that a promotion needs."""

    def position(self) -> Position: ...

    def follow_forks(self) -> object: ...

    def catch_up(self) -> Position: ...

    def finish(self) -> Position: ...


class Refused(OuroError):
    """The promotion can't go on. The message says what to do."""


class Promoter:
    """One attempt at a promotion.

    Args:
        replayer: makes one that reports to the given function. A fenced cluster calls none of its methods.
    """

    def __init__(
        self,
        request: Request,
        target: Target,
        replayer: Callable[[Callable[[ReplayProgress], None]], Replays],
        report: Callable[[Progress], None],
    ) -> None:
        self._request = request
        self._target = target
        self._stage = REPLAYING
        self._replayer = replayer(lambda line: report(Progress(self._stage, line.time_us)))
        self._report = report
        self._is_fenced = request.standby.is_fenced
        self._is_forced = request.promotion.is_forced
        self._warnings: list[str] = []
        self._has_claimed = False

    def run(self) -> Progress:
        """Return the last line. Raises OSError if the gateway is lost; the next job then goes on."""
        request = self._request
        self._report(Progress(REPLAYING))
        try:
            return self._take_over() if request.promotion.takes_over else Progress(outcome=self._rehearse())
        except OuroError as error:
            claimed = ". This cluster has claimed the target, so the primary may be fenced, and no cluster take writes"
            text = f"{error}{claimed if self._has_claimed else ''}"
            return Progress(outcome=Outcome(request.promotion.began_us, request.standby.target, error=text))

    def _rehearse(self) -> Outcome:
        """Promote without a write to the target."""
        standby = self._request.standby
        if self._is_fenced:
            return self._outcome(standby.timeline, Fork(standby.after_us, time_us=standby.id))
        try:
            self._check_answers()
        except TargetError as error:
            self._go_on_despite(error)
        else:
            self._replay(self._replayer.follow_forks, self._check_goes_on)
        position = _tried(self._replayer.finish)
        return self._outcome(position.timeline, _fork_at(position))

    def _take_over(self) -> Progress:
        target, request = self._target, self._request
        try:
            self._check_answers()
        except TargetError as error:
            raise Refused(
                f"{error}. Without the target there is no take-over. ouro promote --force, without --take-over,"
                " promotes this cluster with what it has replayed; the primary then isn't fenced"
            ) from error
        schedule = request.schedule or self._primarys_schedule()
        claim = self._claim()
        self._has_claimed = True
        fork = claim.fork
        if fork is None:
            fork = self._fenced_fork(claim) if self._is_fenced else self._replayed_fork(claim)
            # An earlier promotion counted its seats from above its fork's, and may have left no segment that says so.
            seats = [one.fork.seat + limits.SEATS_UNKNOWN_MAX for one in claims.claims_in(target) if one.fork]
            fork = claims.put_fork(
                target, claim.number, msgspec.structs.replace(fork, seat=max([fork.seat, *seats]))
            )
        if fork.is_void:
            self._has_claimed = False
            raise Refused(f"another cluster has taken {target.address} over meanwhile, with --force")
        note_owner(target, Lineage(request.branch))
        if not fork.is_complete:
            self._warn_of_later_backup(fork)
        outcome = self._outcome(claim.parent, fork)
        return Progress(outcome=msgspec.structs.replace(outcome, timeline=claim.timeline), schedule=schedule)

    def _outcome(self, parent: str, fork: Fork) -> Outcome:
        request = self._request
        if request.has_lost_changes:
            self._warnings.append(
                "a forced recovery of this cluster may have undone changes that it had replayed"
            )
        return Outcome(
            request.promotion.began_us,
            request.standby.target,
            parent=parent,
            time_us=fork.time_us,
            since_us=fork.since_us,
            seat=fork.seat,
            is_complete=fork.is_complete,
            was_fenced=self._is_fenced,
            warnings=tuple(dict.fromkeys(self._warnings)),
        )

    # Replay

    def _replay(self, *steps: Callable[[], object]) -> bool:
        """Take steps that need the log, and return whether all have succeeded."""
        try:
            for step in steps:
                _tried(step)
        except OuroError as error:
            self._go_on_despite(error)
            return False
        return True

    def _go_on_despite(self, error: OuroError) -> None:
        """Raises Refused unless the promotion is forced."""
        if not self._is_forced:
            reached = moment_text(self._replayer.position().time_us)
            raise Refused(
                f"{error}. With --force, this cluster is promoted with the primary's commits up to {reached}, and"
                " without any later ones"
            ) from error
        self._warnings.append(f"the change log wasn't replayed to its end: {error}")

    def _check_goes_on(self) -> None:
        position = self._replayer.position()
        forks.check_goes_on(self._target, position.timeline, position.at_us)

    def _check_answers(self) -> None:
        """Raises TargetError. A share whose server is gone blocks for ever, and one that isn't mounted looks empty."""
        target, answers = self._target, list[list[str] | TargetError]()

        def ask() -> None:
            try:
                answers.append(target.names())
            except TargetError as error:
                answers.append(error)

        asking = threading.Thread(target=ask, daemon=True)
        asking.start()
        asking.join(limits.PROMOTION_TARGET_SECONDS_MAX)
        if not answers:
            raise TargetError(f"{target.address} hasn't answered for {limits.PROMOTION_TARGET_SECONDS_MAX} s")
        if isinstance(answers[0], TargetError):
            raise answers[0]
        if not answers[0]:
            raise TargetError(f"{target.address} has no backups. {NOT_MOUNTED}")

    # The take-over

    def _primarys_schedule(self) -> Schedule:
        """The schedule as the newest backup has it. The one that this cluster was restored from may be long gone."""
        target = self._target
        for backup in target.each_backup(reversed(target.names())):
            schedule = None if backup.is_outline else decode_view(backup.cut.view).backups.schedule
            if schedule is not None and schedule.is_continuous:
                return schedule
        raise Refused(
            f"no backup that this cluster can read in {target.address} has the primary's schedule; promote without"
            " --take-over, and then set a schedule with ouro backup"
        )

    def _claim(self) -> Claim:
        """Return this cluster's claim, which an earlier job may have made."""
        target, request = self._target, self._request
        found = claims.claims_in(target)
        own = next((one for one in found if one.timeline == request.timeline and not one.is_void), None)
        if own is not None:
            if own is not found[-1]:
                raise Refused(
                    f"another cluster has taken {target.address} over since this one tried to; {forks.RESTORE_AGAIN}"
                )
            return own
        self._check_excludes()
        if found and found[-1].is_open:
            if not self._is_forced:
                raise Refused(
                    f"another standby has claimed {target.address}, and its promotion hasn't ended. If that cluster is"
                    " lost, add --force"
                )
            claims.put_fork(target, found[-1].number, Fork(is_void=True))
        # The number is older than the position. So if another promotion ends in between, this claim fails.
        claim = Claim(
            claims.next_number(found),
            claims.pseudonym_of(request.cluster_id),
            self._parent(),
            request.timeline,
        )
        if not claims.put_claim(target, claim):
            raise Refused(f"another cluster has claimed {target.address} first, and is becoming the primary")
        return claim

    def _check_excludes(self) -> None:
        """Some object stores ignore the condition, and two clusters could then both win."""
        target, path = self._target, f"{PROBES}/{secrets.token_hex(8)}"
        target.put_new(path, b"")
        is_replaced = target.put_new(path, b"")
        target.delete(path)
        if is_replaced:
            raise Refused(
                f"{target.address} doesn't refuse to replace a file (If-None-Match), so a claim would exclude nobody."
                " Stop the primary, promote without --take-over, and then run ouro backup with --take-over"
            )

    def _parent(self) -> str:
        """Replay what is there, and return the timeline that this cluster continues; empty if its state is in none."""
        request = self._request
        if self._is_fenced:
            has_end = claims.end_of(self._target, request.standby.timeline) is not None
            return request.standby.timeline if has_end else ""
        # What would stop the promotion had better do so before the primary is fenced.
        self._replay(self._replayer.follow_forks, self._check_goes_on)
        return "" if request.has_lost_changes else self._replayer.position().timeline

    def _replayed_fork(self, claim: Claim) -> Fork:
        end_us = self._await_end()
        position = _tried(self._replayer.finish)
        # After an earlier promotion from this timeline, its end mark isn't that of the primary which this claim fences.
        earlier = [one for one in claims.claims_in(self._target) if one.number < claim.number]
        lacks_commits = self._request.has_lost_changes or forks.successor(earlier, claim.parent) is not None
        is_complete = end_us is not None and position.at_us >= end_us and not lacks_commits
        return msgspec.structs.replace(_fork_at(position), is_complete=is_complete)

    def _await_end(self) -> int | None:
        """Replay up to the primary's end mark, and return that; None if the primary falls silent, or replay fails."""
        target, position, heard_s = self._target, self._replayer.position(), time.monotonic()
        while True:
            # The mark follows its segment, so the replay after this look has that.
            looked_s, end_us = time.monotonic(), claims.end_of(target, position.timeline)
            if not self._replay(self._replayer.catch_up):
                return None
            if end_us is not None:
                self._replay(partial(self._check_reached, end_us))
                return end_us
            if (later := self._replayer.position()).at_us > position.at_us:
                position, heard_s = later, time.monotonic()
            is_ending = claims.is_ending(target, position.timeline)
            timeout_s = max(self._request.promotion.timeout_s, limits.FENCING_SECONDS_MAX * is_ending)
            if looked_s - heard_s >= timeout_s:
                return None
            self._stage = FENCING if is_ending else WAITING
            self._report(Progress(self._stage, position.time_us))
            time.sleep(limits.LOG_SEGMENT_SECONDS)

    def _check_reached(self, end_us: int) -> None:
        if self._replayer.position().at_us < end_us:
            raise StoreError(
                f"{self._target.address} has the primary's end mark, but lacks its last segments"
            )

    def _fenced_fork(self, claim: Claim) -> Fork:
        """No client has committed here since the end mark, so the new timeline begins at that very timestamp."""
        request = self._request
        at_us = (claim.parent and claims.end_of(self._target, claim.parent)) or request.now_us
        return Fork(at_us, at_us, request.standby.id)

    def _warn_of_later_backup(self, fork: Fork) -> None:
        """Backups go on while a log is stalled."""
        with suppress(StoreError):
            newest = self._target.newest()
            if newest is not None and newest.cut.moment_us > fork.at_us:
                self._warnings.append(
                    f"backup {newest.name} has later commits than this cluster; ouro restore --backup {newest.name}"
                    " brings them into another cluster"
                )


def _tried(step: Callable[[], T]) -> T:
    """Take a step, and again if it fails. The replayer that this job succeeds may still end a commit."""
    for _ in range(limits.PROMOTION_ATTEMPTS_MAX - 1):
        with suppress(OuroError):
            return step()
    return step()


def _fork_at(position: Position) -> Fork:
    """The fork after a replayer's last commit."""
    assert position.committed_us > position.at_us
    return Fork(position.at_us, position.committed_us, position.time_us, position.seat)
