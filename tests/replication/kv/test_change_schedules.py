"""Schedules in which a change scan could miss a write. If this fails, a restore from the change log loses data.

``tests/sim/planted/test_change_log.py`` shows that each fails without its rule.
"""

from __future__ import annotations

from itertools import count

import pytest
from tests.harness.seated import Client, Seated, Serving, cells_of, key, space
from tests.harness.virtual_ring import HOLD, LOSE, PASS
from tests.replication.kv.locking import (
    BORDER,
    NEW,
    OLD,
    UPHEAVALS,
    A,
    B,
    C,
    D,
    always,
    depose,
    far_ranges,
    flushed,
    has_flushed,
    held_commit,
    holder,
    many_ranges,
    once,
    point_at,
)
from tests.replication.kv.servers.serving import ask_count, counted, two_clients, word

from ourodb.base import limits
from ourodb.base.ports import DiskRoom
from ourodb.cluster.metadata.commands import ScheduleBackups
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages import steps
from ourodb.replication.kv.messages.change_pages import changes_in
from ourodb.replication.kv.messages.protocol import (
    CHANGES,
    DROPPED,
    HISTORY_GONE,
    LASTING,
    LOAD,
    MADE,
    MOMENT,
    MORE,
    MOVED,
    OK,
    SCAN,
    UNLOCK,
    WITH_TIMES,
)
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.replication.ranges.replica import pieces, state_machine
from ourodb.replication.ranges.replica.log_archive import LogArchive
from ourodb.sim.checkers.change_log import Restored, Segment, Versions, check_segment
from ourodb.sim.disk import Conditions
from ourodb.storage.read.row import Wait

pytestmark = pytest.mark.slow

HOUR_S = 3_600
SKEW_US = 400_000
NUMBERS = space(1) + b"\0\0\0\3numbers"
"""The prefix of the rows that store numbers of the sequence C. They lie in the range of A."""


class Log:
    """A change log, taken through the latest gateway. It begins with a plain scan and an empty segment."""

    def __init__(self, ring: Seated) -> None:
        self._ring, self._client = ring, ring.connect()
        self._at_us = self._lasting_moment()
        self._restored = Restored(self._scan())
        self.add_segment()

    def _lasting_moment(self) -> int:
        return self._client.ok(MOMENT, flags=LASTING).moment

    def _scan(self) -> Versions:
        answer = self._client.ok(SCAN, [b"\0", b"\xff"], moment=self._at_us, flags=WITH_TIMES)
        cells = answer.cells
        while answer.flags & MORE:
            answer = self._client.ok(SCAN, [cells.pop(), b"\xff"], moment=self._at_us, flags=WITH_TIMES)
            cells += answer.cells
        rows = dict(zip(cells[::2], cells[1::2], strict=True))
        rows.pop(CEILING_KEY, None)
        return {row: (int.from_bytes(timed[-8:], "big"), timed[:-8]) for row, timed in rows.items()}

    def begin_segment(self, at_us: int = 0) -> None:
        """Give a change scan up to a time, or up to now, a head start."""
        self._segment = Segment(self._at_us, at_us or self._lasting_moment())
        self._pages = count()
        self._number = self._ask()
        self._ring.run_for(0.05)

    def _ask(self) -> int:
        after, at_us = word(self._segment.after_us), self._segment.at_us
        return self._client.send(CHANGES, [after], moment=at_us, count=next(self._pages))

    def end_segment(self) -> int:
        """Return the change scan's status."""
        while (answer := self._client.wait(self._number)).status == OK:
            self._segment.changes += [change for page in answer.cells for change in changes_in(page)]
            if not answer.flags & MORE:
                self._restored.apply(self._segment.changes)
                self._at_us = self._segment.at_us
                break
            self._number = self._ask()
        return answer.status

    def add_segment(self) -> None:
        self.begin_segment()
        assert self.end_segment() == OK

    def values(self, *keys: bytes) -> list[bytes | None]:
        """As a restore would have them."""
        versions = self._restored.versions()
        return [versions[each][1] if each in versions else None for each in keys]

    def last_changes(self) -> dict[bytes, bytes | None]:
        return {row: value for _, row, value in sorted(self._segment.changes, key=lambda change: change[0])}

    def problems(self) -> list[str]:
        """Compare with a plain scan as of the log's end."""
        self._segment.scanned = self._scan()
        return list(check_segment(self._segment, self._restored.versions(), {C: NUMBERS}))


@pytest.fixture
def far() -> Seated:
    return far_ranges()


@pytest.fixture
def many() -> Serving:
    return many_ranges()


def hold_entries_of(ring: Seated, row: bytes) -> None:
    """The entries of a key's range reach no follower, so its leader applies none."""
    number = ring.range_of(row).id.to_bytes(4, "big")
    ring.fate = lambda each: HOLD if each.verb == Verb.COPY and each.body[:4] == number else PASS


# Commits that are under way


def test_a_scan_waits_for_a_commit_that_has_its_time(far: Seated) -> None:
    log = Log(far)
    held_commit(far, holder(far, A), {A: NEW})
    log.begin_segment()
    far.let_all_pass()
    assert (log.end_segment(), log.values(A), log.problems()) == (OK, [NEW], [])


def test_a_scan_that_a_resolution_wakes_has_that_entry(ring: Seated) -> None:
    log = Log(ring)
    always(ring, steps.RESOLVE, HOLD)
    holder(ring, A).commit({A: NEW, C: None, D: NEW})
    log.begin_segment()
    ring.let_all_pass()
    assert (log.end_segment(), log.values(A, C, D), log.problems()) == (OK, [NEW, None, NEW], [])


def test_intents_that_were_reloaded_from_disk_are_in_the_log(
    ring: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Their resolution has plain mutations, and no piece. The log's archive still reaches back to the scan's start."""
    monkeypatch.setattr(LogArchive, "trim", lambda self: None)
    log = Log(ring)
    always(ring, steps.RESOLVE, LOSE)
    holder(ring, A).commit({A: NEW, C: MOVED, D: NEW})
    replica = ring.replica(2, C)
    ring.soon(2, lambda: replica._compact_up_to(replica._raft, replica.applied))
    ring.run_for(0.1)
    UPHEAVALS["restart"](ring)
    ring.let_all_pass()
    log.add_segment()
    assert (log.last_changes(), log.problems()) == ({A: NEW, C: MOVED, D: NEW}, [])


@pytest.mark.parametrize("is_resolved", [False, True])
def test_a_large_transaction_is_in_the_log(far: Seated, is_resolved: bool) -> None:
    """Its commit adds no entry to the ranges with its blocks, and their resolution has pieces of its own kind."""
    log, client = Log(far), flushed(far.connect(), {A: NEW, C: None, D: NEW})
    log.add_segment()
    assert log.values(A, C, D) == [OLD, OLD, None]
    if not is_resolved:
        always(far, steps.RESOLVE, HOLD)
    client.commit({})
    far.until(lambda: has_flushed(far) != is_resolved)
    log.begin_segment()
    far.let_all_pass()
    assert (log.end_segment(), log.values(A, C, D), log.problems()) == (OK, [NEW, None, NEW], [])


def test_a_scan_waits_for_an_entry_that_is_applied_in_part(
    far: Seated, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The entry has removed a transaction's last block, and waits for the disk as if a further commit followed."""
    log, client, leader, waited = Log(far), flushed(far.connect(), {D: NEW}), far.replica(2, C), []

    def write_and_wait_once(rows, mutations, now_s):
        wait = pieces.write_pieces(rows, mutations, now_s)
        has_block = any(each.incarnation == pieces.RESOLVED for each in mutations)
        if wait is None and has_block and rows is far.node(2).rows and not waited:
            far.machines[2].disk.conditions = Conditions(fetch_us=200_000, later_one_in=0)
            waited.append(True)
            return Wait(b"cold")
        return wait

    monkeypatch.setattr(state_machine, "write_pieces", write_and_wait_once)
    always(far, steps.RESOLVE, HOLD)
    at_us = client.commit({})
    # The leader has applied an entry from after the scan's end, so no proposal of its own seems to be in the way.
    far.connect().commit({C: NEW})
    # This confirms the leader in the present era. Otherwise the scan's confirmation would wait for the entry.
    far.connect().get(C)
    far.let_all_pass()
    far.until(lambda: waited)
    log.begin_segment(at_us)
    assert leader.machine.is_midway
    assert (log.end_segment(), log.values(D), log.problems()) == (OK, [NEW], [])


def test_a_scan_waits_for_a_load_that_is_proposed(far: Seated) -> None:
    log, maker = Log(far), far.connect()
    maker.load({key(0, 2): NEW})
    log.add_segment()
    leader = far.replica(2, key(1, 2))
    hold_entries_of(far, key(1, 2))
    number = maker.send(LOAD, cells_of({key(1, 2): NEW}))
    far.until(lambda: leader._log.last_index > leader.applied)
    far.run_for(0.01)
    log.begin_segment()
    far.let_all_pass()
    assert (log.end_segment(), maker.wait(number).status) == (OK, OK)
    maker.commit({}, {space(2): MADE})
    log.add_segment()
    assert (log.values(key(1, 2)), log.problems()) == ([NEW], [])


# Leaders and bounds


def test_a_deposed_leader_answers_no_scan(far: Seated) -> None:
    log = Log(far)
    depose(far, C, 2, 1)
    far.connect().commit({C: NEW})
    point_at(far, C, 2)
    log.add_segment()
    assert log.values(C) == [NEW]


@pytest.mark.parametrize("name", ["split", "merge", "move", "restart"])
def test_a_range_changes_between_two_scans(far: Seated, name: str) -> None:
    log, client = Log(far), far.connect()
    client.commit({A: None, C: MOVED, D: NEW})
    UPHEAVALS[name](far)
    client.commit({B: NEW, D + b"+": NEW})
    log.add_segment()
    assert (log.last_changes(), log.problems()) == ({A: None, B: NEW, C: MOVED, D: NEW, D + b"+": NEW}, [])


# Writes that get their leader's time


def draw(client: Client, wanted: int) -> int:
    """So many numbers of the sequence C that it needs a new ceiling; return the last."""
    first, given, _, _ = counted(client, ask_count(client, wanted))
    return first + given - 1


def store(client: Client, number: int) -> None:
    client.commit({NUMBERS + number.to_bytes(4, "big"): NEW})


@pytest.mark.parametrize("has_new_leader", [False, True])
def test_a_ceiling_from_a_slow_clock_is_in_the_next_segment(many: Serving, has_new_leader: bool) -> None:
    """Neither the sequence's leader nor the client's gateway would know of the last segment's end."""
    _, other = two_clients(many)
    draw(other, 1)
    log = Log(many.at(0))
    for index in (1, 2, 4):
        many.machines[index].jump(-10 * SKEW_US)
    log.add_segment()
    if has_new_leader:
        many.lead(C, 1)
    store(other, draw(other, 10_000))
    log.add_segment()
    assert log.problems() == []


def test_a_ceiling_from_a_fast_clock_is_no_later_than_its_rows(many: Serving) -> None:
    client, other = two_clients(many)
    draw(other, 1)
    log = Log(many.at(0))
    many.submit(ScheduleBackups("/backups", HOUR_S, is_continuous=True))
    many.until(lambda: all(many.node(index).view.backups.schedule for index in range(5)))
    many.machines[2].jump(SKEW_US)
    store(client, draw(other, 10_000))
    log.add_segment()
    assert log.problems() == []


def test_a_deposed_leader_hides_no_ceiling(many: Serving) -> None:
    client, other = two_clients(many)
    draw(other, 1)
    log = Log(many.at(0))
    store(client, 1)
    log.add_segment()
    depose(many.at(4), C, 2, 1)
    store(client, draw(other, 10_000))
    point_at(many.at(0), C, 2)
    log.add_segment()
    many.let_all_pass()
    point_at(many, C, 1)
    log.add_segment()
    assert log.problems() == []


@pytest.mark.parametrize("change", ["none", "split", "handover"])
def test_a_late_load_is_in_the_next_segment(far: Seated, change: str) -> None:
    """It has its grant, and its least time, from before the last segment's end."""
    log, maker, row = Log(far), far.connect(), key(1, 2)
    maker.load({key(0, 2): NEW})
    for index in (1, 2):
        far.machines[index].jump(-10 * SKEW_US)
    once(far, steps.LOAD, HOLD)
    number = maker.send(LOAD, cells_of({row: NEW}))
    far.until(lambda: far.held)
    log.add_segment()
    {"none": lambda: None, "split": lambda: far.split(row), "handover": lambda: far.lead(row, 1)}[change]()
    far.let_all_pass()
    assert maker.wait(number).status == OK
    maker.commit({}, {space(2): MADE})
    log.add_segment()
    assert (log.values(row), log.problems()) == ([NEW], [])


# While the archiver is down


def test_a_scan_of_the_rows_has_the_deletions_and_the_values_of_its_end(far: Seated) -> None:
    """A merge leaves no log. A run of deletions makes a dead span, over which later reads jump."""
    client, rows = far.connect(), [key(number) for number in range(6_000, 6_000 + 2 * limits.DEAD_SPAN_KEYS)]
    client.commit(dict.fromkeys(rows, OLD))
    log = Log(far)
    client.commit(dict.fromkeys(rows))
    assert client.scan(rows[0], space(2)) == []
    at_us = client.commit({A: NEW, B: MOVED})
    client.commit({A: OLD, B: NEW})
    far.merge(BORDER)
    log.begin_segment(at_us)
    assert (log.end_segment(), log.problems()) == (OK, [])
    assert log.last_changes() == {A: NEW, B: MOVED, **dict.fromkeys(rows)}


def test_a_purged_tombstone_ends_the_log() -> None:
    ring = Seated(1)
    ring.connect().commit({A: OLD, C: OLD})
    log = Log(ring)
    ring.connect().commit({C: None})
    ring.split(BORDER)
    ring.merge(BORDER)
    ring.let_pass(4 * HOUR_S)
    ring.until(lambda: C not in ring.stored(0, space(1)))
    log.begin_segment()
    assert log.end_segment() == HISTORY_GONE


@pytest.mark.parametrize(("stall_s", "status"), [(20, OK), (90, HISTORY_GONE)])
def test_a_full_disk_waits_a_minute_for_the_log_to_pass_a_drop(stall_s: int, status: int) -> None:
    ring = Seated(1)
    client = ring.connect()
    client.commit({key(0, 2): OLD})
    log = Log(ring)
    client.commit({}, {space(2): DROPPED})
    ring.machines[0].disk.conditions = Conditions(space=DiskRoom.LOW)
    ring.run_for(stall_s)
    log.begin_segment()
    assert log.end_segment() == status
    if status == OK:
        log.add_segment()
    ring.run_for(3)
    assert not ring.stored(0, space(2))


@pytest.mark.parametrize("end", ["abandoned", "dropped"])
def test_a_cleared_space_leaves_the_restored_rows(end: str) -> None:
    """The clearing leaves no tombstones. In the same segment, another space loses its state key by going live."""
    ring = Seated(1)
    log, maker, other = Log(ring), ring.connect(), ring.connect()
    maker.load({key(0, 2): NEW})
    other.load({key(0, 3): NEW})
    if end == "dropped":
        maker.commit({}, {space(2): MADE})
        maker.commit({}, {space(2): DROPPED})
        ring.let_pass(HOUR_S - 60)
    log.add_segment()
    maker.send(UNLOCK)
    other.commit({}, {space(3): MADE})
    ring.run_for(1.5)
    ring.let_pass(120)
    ring.until(lambda: not ring.stored(0, space(2)) and not other.scan(space(0, 0), space(1, 0)))
    log.add_segment()
    assert (log.values(key(0, 2), key(0, 3)), log.problems()) == ([None, NEW], [])
