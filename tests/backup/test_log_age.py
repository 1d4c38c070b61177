"""The archiver beside a ring, both on virtual time. If this fails, a lost cluster costs more commits than it should."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from threading import current_thread, main_thread
from types import SimpleNamespace
from typing import Any

import pytest
from tests.backup.test_archiver import CLUSTER, TIMELINE, add_backup, at_once
from tests.harness.seated import Seated, cells_of
from tests.replication.kv.locking import NEW, A, C, far_ranges

from ourodb.backup.log import archiver, segments
from ourodb.backup.log.archiver import Archiver, Progress, Request, SegmentEnd, history_gone
from ourodb.backup.targets.ownership import Lineage
from ourodb.backup.targets.target import Target
from ourodb.base import limits
from ourodb.client.key_client import Answer
from ourodb.cluster.gossip import features
from ourodb.replication.kv.messages.change_pages import changes_in
from ourodb.replication.kv.messages.protocol import CHANGES, COMMIT, LASTING, MOMENT, MORE, OK

pytestmark = pytest.mark.slow

ROUND_TRIP_S = 0.08
"""To the target."""
TRIPS = {"put": 1, "get": 2, "list": 2, "files": 1, "folders": 1}
"""The requests that a bucket gets for a method of ``Target``."""
PAUSE_NS = 100_000_000
SECONDS = limits.LOG_CHECK_SECONDS + 5
"""So long that the archiver checks its target in between."""


def now_s(ring: Seated) -> float:
    return ring.world.loop.now_ns / 1e9


class Writer:
    """Commits to two ranges again and again.

    Attributes:
        acknowledged_s: by a key that only that commit has written.
    """

    def __init__(self, ring: Seated) -> None:
        self.acknowledged_s: dict[bytes, float] = {}
        self._ring, self._client = ring, ring.connect()
        self._client.on_answer = self._take
        self._commit()

    def _commit(self, _: None = None) -> None:
        self._suffix = len(self.acknowledged_s).to_bytes(4, "big")
        self._client.send(COMMIT, cells_of({A + self._suffix: NEW, C + self._suffix: NEW}))

    def _take(self, answer: Answer) -> None:
        assert answer.status == OK, answer
        self.acknowledged_s[C + self._suffix] = now_s(self._ring)
        self._ring.world.loop.after(PAUSE_NS, self._commit)


class Gateway:
    """The archiver's source. It ends the timeline after ``SECONDS``, and so the job."""

    def __init__(self, ring: Seated) -> None:
        self._ring, self._client, self._until_s = ring, ring.connect(), now_s(ring) + SECONDS

    def segment_end(self) -> SegmentEnd:
        return SegmentEnd(self._client.ok(MOMENT, flags=LASTING).moment, features.NEWEST, 4, 1)

    def changes(self, after_us: int, at_us: int) -> Iterator[bytes]:
        if now_s(self._ring) > self._until_s:
            raise history_gone(after_us)
        _, flags, _, (page,) = self._client.ok(CHANGES, [after_us.to_bytes(8, "big")], moment=at_us)
        assert not flags & MORE
        yield page

    def close(self) -> None:
        pass


def make_distant(monkeypatch: pytest.MonkeyPatch, ring: Seated, name: str, trips: int) -> None:
    """Have a method of the target take so many round trips. Virtual time doesn't wait for other threads."""
    near = getattr(Target, name)

    def distant(*arguments: Any) -> Any:
        result = near(*arguments)
        if current_thread() is main_thread():
            ring.run_for(trips * ROUND_TRIP_S)
        return result

    monkeypatch.setattr(Target, name, distant)


def test_every_commit_is_in_a_distant_target_within_1_5_s(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So whenever all nodes die, no older commit is lost."""
    ring, lines = far_ranges(), []
    gateway = Gateway(ring)
    request = Request(str(tmp_path), CLUSTER, TIMELINE, gateway.segment_end().at_us)
    add_backup(tmp_path)
    writer = Writer(ring)

    def note(progress: Progress) -> None:
        assert not progress.error
        lines.append((progress.archived_us, now_s(ring)))

    with monkeypatch.context() as patch:
        patch.setattr(archiver, "time", SimpleNamespace(monotonic=lambda: now_s(ring), sleep=ring.run_for))
        patch.setattr(archiver, "in_thread", at_once)
        for name, trips in TRIPS.items():
            make_distant(patch, ring, name, trips)
        Archiver(request, lambda: gateway, Lineage, note).run()

    target, written_s = Target(str(tmp_path)), dict(reversed(lines))
    archived_s = {
        key: written_s[segment.at_us]
        for segment in segments.chain(target, TIMELINE, request.since_us)
        for page in segments.pages_of(target, segment)
        for _, key, _ in changes_in(page)
    }
    # A job's start has a bound of its own, since it must find its position first.
    acknowledged_s = {key: at_s for key, at_s in writer.acknowledged_s.items() if at_s > lines[0][1]}
    waits_s = [archived_s.get(key, now_s(ring)) - at_s for key, at_s in acknowledged_s.items()]
    assert len(waits_s) > 5 * SECONDS
    assert max(waits_s) <= 1.5
