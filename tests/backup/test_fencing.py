"""A fence and a promotion in the metadata log, on virtual time. The test plays the jobs.

If this fails, a former seat still commits, or a promoted cluster's log misses its first commits, or ids repeat.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path

import msgspec
import pytest
from tests.backup.replaying import Following
from tests.backup.test_timelines import TARGET, Job, Logged
from tests.harness.seated import Client, key

from ourodb.backup.load import requests
from ourodb.backup.log.state import log_state
from ourodb.backup.log.timelines import timeline_of, timeline_since_us
from ourodb.backup.standby.promotion import Progress
from ourodb.backup.standby.promotion_supervisor import PromotionSupervisor
from ourodb.base import limits
from ourodb.client.key_client import GatewayError
from ourodb.cluster.metadata.backups import ChangeLog, Schedule
from ourodb.cluster.metadata.commands import BeginPromotion, EndPromotion
from ourodb.cluster.metadata.evolution import carry_out
from ourodb.cluster.metadata.restore_state import Source
from ourodb.cluster.metadata.snapshot import decode_view, encode_view
from ourodb.cluster.metadata.standby_state import Outcome, Promotion
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.errors import InvalidRequest
from ourodb.replication.kv.messages import protocol

pytestmark = pytest.mark.slow


def fenced() -> Logged:
    """A cluster that had one server, and whose archiver has seen a claim."""
    ring = Logged()
    ring.archivers[0].progress, ring.archivers[0].state = {"is_claimed": True}, "done"
    ring.until(lambda: all(ring.node(index).view.standby for index in range(3)))
    return ring


def test_the_end_mark_is_written_under_a_seat_that_began_after_the_fence() -> None:
    ring = fenced()
    view = ring.node(0).view
    assert (view.standby.is_fenced, view.all_serve, dict(view.seats)) == (True, True, {})
    ring.run_for(10)
    assert len(ring.archivers) == 1
    ring.take_seat(0)
    ring.until(lambda: len(ring.archivers) == 2)
    first, last = (job.request for job in ring.archivers)
    assert (first.is_fenced, last.is_fenced, last.timeline) == (False, True, first.timeline)
    ring.archivers[1].progress, ring.archivers[1].state = {"is_complete": True}, "done"
    ring.run_for(20)
    assert (len(ring.archivers), len(ring.runners), log_state(ring.node(1))) == (2, 1, None)


def test_one_entry_ends_all_seats_and_begins_the_timeline_at_the_fork() -> None:
    ring, jobs = fenced(), list[Job]()
    for index in range(3):
        PromotionSupervisor(
            ring.node(index),
            partial(ring._gateway, index),
            lambda request, gateway: jobs.append(Job(0, request)) or jobs[-1],
        )
    ring.take_seat(0)
    with pytest.raises(InvalidRequest, match="add --force"):
        carry_out(ring.node(0).view, BeginPromotion(Promotion(True, 5)))
    ring.submit(BeginPromotion(Promotion(True, 5, is_forced=True)))
    ring.until(lambda: jobs)
    jobs[0].stop()
    ring.until(lambda: len(jobs) == 2)
    ring.submit(BeginPromotion(Promotion(True, 6, is_forced=True)))
    timeline, since_us = jobs[0].request.timeline, ring.now_us()
    assert jobs[1].request.timeline == timeline
    outcome = Outcome(5, TARGET, timeline=timeline, since_us=since_us, seat=5_000)
    schedule = Schedule("elsewhere", 60, 600, without=("gone",), last_us=7, log=ChangeLog((1, 1)))
    jobs[1].progress = msgspec.to_builtins(Progress(outcome=outcome, schedule=schedule))
    ring.until(lambda: ring.node(0).view.standby is None)
    view = ring.node(0).view
    assert (dict(view.seats), view.seat.number > 5_000 + limits.SEATS_UNKNOWN_MAX) == ({}, True)
    assert (timeline_of(view), timeline_since_us(view)) == (timeline, since_us)
    new = view.backups.schedule
    assert (new.target, new.every_s, new.keep_s, new.without, new.last_us) == (TARGET, 60, 600, (), 0)
    assert decode_view(encode_view(view)).last_promotion == view.last_promotion
    with pytest.raises(InvalidRequest, match="is over"):
        carry_out(view, EndPromotion(outcome))
    ring.until(lambda: len(ring.runners) == 2)


def test_a_fenced_cluster_that_is_promoted_without_its_target_loses_its_schedule() -> None:
    view = carry_out(fenced().node(0).view, BeginPromotion(Promotion(False, 5, is_forced=True)))[0]
    failed = carry_out(view, EndPromotion(Outcome(5, TARGET, error="it was cancelled")))[0]
    assert (failed.standby.promotion, failed.backups) == (None, view.backups)
    promoted = carry_out(view, EndPromotion(Outcome(5, TARGET)))[0]
    assert (promoted.standby, promoted.backups.schedule) == (None, None)


def test_a_plain_restore_warns_a_fenced_cluster_of_two_primaries() -> None:
    source = Source(POSTGRES_KEYSPACE, POSTGRES_KEYSPACE, "000001-aa", 1, {})
    warnings = requests._check_standby(fenced().node(0).view, (source,))
    assert any("takes writes again, beside the new primary" in warning for warning in warnings)


def test_a_paused_replayer_commits_nothing_after_the_promotion(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Its connection is from before, so the gateway's check at its greeting doesn't stop it."""
    ring = Following(monkeypatch, tmp_path)
    ring.replayer.position()
    ring.archive({key(1): b"the primary's"})

    def pause(client: Client, verb: int, cells: list[bytes | None]) -> None:
        if verb == protocol.COMMIT and key(1) in cells:
            ring.submit(BeginPromotion(Promotion(False, 5, is_forced=True)))
            ring.submit(EndPromotion(Outcome(5, TARGET)))

    ring.on_request = pause
    with pytest.raises((GatewayError, OSError)):
        ring.replayer.follow_forks()
    ring.take_seat(0)
    assert (ring.node(0).view.standby, ring.rows()) == (None, {})
