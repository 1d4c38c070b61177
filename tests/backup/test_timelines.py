"""Who runs the archiver, and when timelines begin and end, on virtual time. The test plays the jobs.

If this fails, a restore replays segments onto a backup that they don't continue, or a log that has stopped looks young.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

import pytest
from tests.harness.seated import Seated

from ourodb.backup.log.archiver import Request
from ourodb.backup.log.state import LogState, log_state
from ourodb.backup.log.supervisor import Gateway, LogSupervisor
from ourodb.backup.log.timelines import timeline_of
from ourodb.backup.taking.cut import upheaval
from ourodb.backup.taking.schedule import BackupSchedule, Wanted
from ourodb.base import limits
from ourodb.cluster.metadata.backups import paused
from ourodb.cluster.metadata.commands import EndBackup, LogArchived, ScheduleBackups
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.snapshot import decode_view, encode_view
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import InvalidRequest
from ourodb.server.admin.change_log import warnings_of_log

pytestmark = pytest.mark.slow

TARGET = "s3://bucket/prefix"
SCHEDULE = ScheduleBackups(TARGET, 3_600, is_continuous=True)


@dataclass
class Job:
    machine: int
    request: Any
    state: str = "running"
    error: str = ""
    progress: dict[str, Any] = field(default_factory=dict)

    def stop(self) -> None:
        self.state, self.error = "failed", "it was stopped"


class Logged(Seated):
    """Its continuous schedule has begun a timeline, and has taken the first backup."""

    def __init__(self) -> None:
        super().__init__()
        self.archivers: list[Job] = []
        self.runners: list[Job] = []
        for index in range(3):
            LogSupervisor(self.node(index), partial(self._gateway, index), partial(self._archive, index))
            BackupSchedule(self.node(index), partial(self._back_up, index))
        self.submit(ScheduleBackups(TARGET, 3_600, at_us=self.now_us(), is_continuous=True))
        self.finish_backup(1)

    def _gateway(self, index: int) -> Gateway | None:
        return Gateway("socket", self.gateway.seat) if index == self.seat_index else None

    def _archive(self, index: int, request: Request, gateway: Gateway) -> Job:
        self.archivers.append(Job(index, request))
        return self.archivers[-1]

    def _back_up(self, index: int, run: int, schedule: object) -> Job:
        self.runners.append(Job(index, run))
        return self.runners[-1]

    def now_us(self) -> int:
        return self.node(0).ports.clock.wall_us()

    def state(self) -> LogState:
        """As a node without a seat has it."""
        state = log_state(self.node(2))
        assert state is not None
        return state

    def finish_backup(self, number: int) -> None:
        self.until(lambda: len(self.runners) == number and self.state().timeline)
        assert not self.state().has_backup
        self.submit(EndBackup(self.runners[-1].request, self.now_us(), f"{number:06}-ab", self.now_us()))
        self.runners[-1].state = "done"
        self.until(lambda: self.state().has_backup)


def test_every_node_knows_the_position_and_the_archiver_follows_the_seat() -> None:
    ring = Logged()
    (first,) = ring.archivers
    at_us = ring.now_us()
    error = f"can't write {'é' * 300}/log/{first.request.timeline}/hour/00/1-2.segment: the disk is full"
    first.progress = {"archived_us": at_us, "checked_us": at_us - 5, "error": error}
    ring.until(lambda: ring.state().error.endswith(f"/log/{first.request.timeline}: the disk is full"))
    ring.run_for(20)
    assert (ring.state().archived_us, ring.state().age_s >= 20, len(ring.runners)) == (at_us, True, 1)
    ring.take_seat(1)
    ring.until(lambda: len(ring.archivers) == 2 and ring.state().node == ring.id(1))
    second = ring.archivers[1]
    assert (first.state, second.machine, second.request.checked_us) == ("failed", 1, at_us - 5)
    assert (second.request.timeline, second.request.continues) == (first.request.timeline, True)
    assert (ring.state().archived_us, ring.state().error) == (at_us, "")
    second.state, second.error = "failed", "its process was killed by signal 9"
    ring.until(lambda: len(ring.archivers) == 3)
    ring.submit(ScheduleBackups(TARGET, 3_600, at_us=ring.now_us()))
    assert (ring.archivers[2].state, log_state(ring.node(1))) == ("failed", None)


def test_lost_history_begins_a_timeline_with_a_backup() -> None:
    ring = Logged()
    before = ring.node(0).view
    ring.archivers[0].state = "done"
    ring.archivers[0].progress = {"archived_us": ring.now_us(), "ended": "the history is gone"}
    ring.finish_backup(2)
    after, state = ring.node(0).view, ring.state()
    assert (state.ended, state.archived_us) == ("the history is gone", 0)
    assert ring.archivers[-1].request.timeline == state.timeline == timeline_of(after) != timeline_of(before)
    assert timeline_of(decode_view(encode_view(after))) == state.timeline
    assert "timeline" in upheaval(before, after, [], 0)
    with pytest.raises(InvalidRequest, match="is over"):
        carry_out(after, LogArchived(timeline_of(before), ring.now_us()))

    # If the new one fails before its first segment, the cluster doesn't take one backup after the other.
    ring.archivers[-1].state, ring.archivers[-1].progress = "done", {"ended": "the history is gone"}
    ring.run_for(limits.LOG_BARREN_PAUSE_SECONDS / 2)
    assert (ring.state().timeline, len(ring.runners), len(ring.archivers)) == (state.timeline, 2, 3)


def test_what_ends_a_timeline() -> None:
    view = Logged().node(0).view
    ranges = {number: one.left_to(one.nodes[0], view.epoch) for number, one in view.ranges.items()}
    on_pause = replace(view, backups=paused(view.backups))
    over = [
        replace(view, ranges=ranges),
        replace(view, recoveries=1),
        on_pause,
        carry_out(on_pause, SCHEDULE)[0],
        carry_out(view, ScheduleBackups("file:///other", 60, is_continuous=True))[0],
        carry_out(view, ScheduleBackups(TARGET, 60, recipients=("age1",), is_continuous=True))[0],
        carry_out(carry_out(view, ScheduleBackups())[0], SCHEDULE)[0],
    ]
    assert [timeline_of(one) for one in over] == [""] * len(over)
    assert timeline_of(carry_out(view, SCHEDULE)[0]) == timeline_of(view) != ""


def test_what_is_refused() -> None:
    def refusal(ring: Seated, **options: Any) -> str:
        with pytest.raises(InvalidRequest) as caught:
            BackupSchedule(ring.node(0), Job).set(Wanted(60, TARGET, is_continuous=True, **options), print)
        return str(caught.value)

    ring = Seated(1)
    assert "--without leaves it out" in refusal(ring, without=(POSTGRES_KEYSPACE,))
    ring.node(0).config = replace(ring.node(0).config, durability="periodic")
    assert "--durability group" in refusal(ring)


def test_a_gap_in_older_segments_takes_a_backup_and_keeps_the_timeline() -> None:
    ring = Logged()
    timeline, at_us = ring.state().timeline, ring.now_us()
    ring.archivers[0].progress = {"archived_us": at_us, "checked_us": at_us, "gap_us": at_us - 5}
    ring.until(lambda: not ring.state().has_backup)
    assert "were deleted from the target" in warnings_of_log(ring.node(2))[0][0]
    ring.finish_backup(2)
    ring.run_for(5)
    assert (warnings_of_log(ring.node(2))[0], ring.state().timeline, len(ring.archivers)) == ([], timeline, 1)
