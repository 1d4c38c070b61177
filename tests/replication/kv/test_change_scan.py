"""Change scans. If this fails, the change log lacks a commit, or costs row scans, wake-ups or disk space in vain."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest
from tests.harness.seated import Client, Seated, Serving, key, space
from tests.harness.virtual_ring import LOSE, PASS
from tests.replication.kv.locking import (
    BORDER,
    NEW,
    A,
    B,
    C,
    D,
    far_ranges,
    flushed,
    is_timestamp_request,
    many_ranges,
    two_ranges,
)
from tests.replication.kv.servers.serving import next_entry, next_value, told, two_clients

from ourodb.base import limits
from ourodb.cluster.metadata.change_log import derived_timeline
from ourodb.cluster.metadata.commands import BeginTimeline, LogArchived, ScheduleBackups
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.gateway.spaces import state_key
from ourodb.replication.kv.messages.change_pages import KeyChange, changes_in, cleared_prefix
from ourodb.replication.kv.messages.invalidations import end_of
from ourodb.replication.kv.messages.protocol import (
    CHANGES,
    ENTRIES,
    FAILED,
    HISTORY_GONE,
    LASTING,
    MADE,
    MOMENT,
    MORE,
    MOVED,
)
from ourodb.replication.kv.replica import change_server
from ourodb.storage.engine.families import LOG

pytestmark = pytest.mark.slow


def now(client: Client) -> int:
    return client.ok(MOMENT, flags=LASTING).moment


def cell(at_us: int) -> list[bytes]:
    return [at_us.to_bytes(8, "big")]


def changes(client: Client, after_us: int, at_us: int, first_page: int = 0) -> list[KeyChange]:
    found: list[KeyChange] = []
    number, flags = first_page, MORE
    while flags & MORE:
        _, flags, _, (page,) = client.ok(CHANGES, cell(after_us), count=number, moment=at_us)
        found += changes_in(page)
        number += 1
    return found


def latest(found: list[KeyChange]) -> dict[bytes, tuple[int, bytes | None]]:
    return {key: (at_us, value) for at_us, key, value in sorted(found, key=lambda each: each[0])}


def ways(ring: Seated) -> dict[str, int]:
    nodes = [ring.node(each.index) for each in ring.machines if each.is_ready]
    counts = [node.open_transactions.read_server.changes.scans for node in nodes]
    return {way: sum(each[way] for each in counts) for way in counts[0]}


def begin(client: Client) -> int:
    """Return the end of a first scan, which has told all nodes to keep their logs."""
    at_us = now(client)
    changes(client, at_us, at_us)
    return at_us


@pytest.fixture(params=["log", "rows"])
def way(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    if request.param == "rows":
        monkeypatch.setattr(change_server, "first_entry_after", lambda replica, after_us: 0)
    return request.param


def test_scan_has_the_changes_between_its_times(ring: Seated, way: str) -> None:
    client = ring.connect()
    client.commit({A: b"0", B: b"0", C: b"0", D: b"0"})
    ring.world.run_for(1)
    after_us = begin(client)
    first_us = client.commit({A: b"1", B: None, C: MOVED})
    second_us = client.commit({key(3): b"2"})
    at_us = now(client)
    client.commit({A: b"3", B: b"3", D: None, key(4): b"3"})
    assert latest(changes(client, after_us, at_us)) == {
        A: (first_us, b"1"),
        B: (first_us, None),
        C: (first_us, MOVED),
        key(3): (second_us, b"2"),
    }
    assert bool(ways(ring)["rows"]) == (way == "rows")


def test_large_transaction_counts_from_its_commit(ring: Seated, way: str) -> None:
    client, writes = ring.connect(), {key(number): NEW for number in range(4_000, 6_000)}
    after_us = begin(client)
    large = flushed(ring.connect(), writes)
    open_us = now(client)
    assert changes(client, after_us, open_us) == []
    commit_us = large.commit({})
    found = latest(changes(client, open_us, now(client)))
    assert {each: found[each] for each in found if each.startswith(space(1))} == dict.fromkeys(
        writes, (commit_us, NEW)
    )


def write(client: Client, count: int) -> dict[bytes, tuple[int, bytes | None]]:
    """Commit keys of the first range one by one, and return what a scan must find."""
    return {key(number): (client.commit({key(number): NEW}), NEW) for number in range(count)}


def shorten_logs(ring: Seated) -> None:
    for index, machine in enumerate(ring.machines):
        machine.range_entries_max = ring.node(index).foundation.range_logs.entries_max = 8


def archived_bytes(ring: Seated) -> int:
    return sum(ring.node(each.index).foundation.range_logs.archived_bytes for each in ring.machines)


@pytest.mark.parametrize("count", [12, pytest.param(1_000, marks=pytest.mark.soak)])
def test_idle_ranges_cost_one_question_for_each_node_and_sleep_on(count: int) -> None:
    keys = [key(number) for number in range(count)]
    # A new range starts only after its parent, so ascending splits would start one after the other.
    ring = Seated(splits=reversed(keys))
    for index in range(3):
        # A range wakes to hand its leadership over.
        ring.node(index).metadata.range_placer._is_submitting = True
    client = ring.connect()
    client.commit(dict.fromkeys(keys, NEW))
    ring.run_for(2)
    after_us = begin(client)
    replicas = [ring.replica(index, each) for index in range(3) for each in keys]
    ring.until(lambda: all(each.rests_at for each in replicas))
    at_us, rests, before = now(client), [each.rests_at for each in replicas], ways(ring)
    ring.seen.clear()
    assert changes(client, after_us, at_us) == []
    questions = [each for each in ring.seen if each.verb == Verb.SEAT_READ and not each.is_reply]
    # The oracle's range has stored a new ceiling, and may be led by another node.
    assert len([each for each in questions if not is_timestamp_request(each)]) in (2, 3)
    assert [each.rests_at for each in replicas] == rests
    assert ways(ring)["idle"] - before["idle"] >= len(keys)


def test_followers_keep_compacted_entries_until_the_next_scan(ring: Seated) -> None:
    shorten_logs(ring)
    client = ring.connect()
    after_us = begin(client)
    written = write(client, 60)
    ring.run_for(5)
    ring.lead(A, 2)
    at_us = now(client)
    assert latest(changes(client, after_us, at_us)) == written
    assert (ways(ring)["rows"], archived_bytes(ring) > 0) == (0, True)
    changes(client, at_us, now(client))
    ring.until(lambda: not archived_bytes(ring))


def test_only_a_new_range_scans_its_rows() -> None:
    """An outage of the target and a rolling restart must not read a large table."""
    ring = far_ranges()
    shorten_logs(ring)
    client = ring.connect()
    after_us = begin(client)

    def row_scans_after(event: Callable[[], object]) -> int:
        nonlocal after_us
        written = write(client, 20)
        event()
        before, at_us = ways(ring)["rows"], now(client)
        assert latest(changes(client, after_us, at_us)) == written
        after_us = at_us
        return ways(ring)["rows"] - before

    assert row_scans_after(partial(ring.run_for, 600)) == 0
    for index in (1, 2, 3):
        steps = ring.kill, ring.start, partial(ring.lead, A)
        assert [row_scans_after(partial(step, index)) for step in steps] == [0, 0, 0]
    # A scan that ends before a range has logged its new bounds makes the next one read the rows, too.
    assert row_scans_after(lambda: (ring.split(key(15)), ring.run_for(1))) == 2
    assert row_scans_after(lambda: None) == 0


def test_entries_go_once_scans_have_stopped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CHANGE_HOLD_MS", 3_000)
    ring = two_ranges()
    shorten_logs(ring)
    client = ring.connect()
    after_us = begin(client)
    written = write(client, 60)
    assert archived_bytes(ring)
    ring.until(lambda: not archived_bytes(ring))
    assert latest(changes(client, after_us, now(client))) == written
    assert ways(ring)["rows"]


def test_kept_entries_hold_up_no_merge(ring: Seated) -> None:
    shorten_logs(ring)
    client = ring.connect()
    after_us = begin(client)
    written = {**write(client, 40), C: (client.commit({C: None}), None)}
    assert archived_bytes(ring)
    ring.merge(BORDER)
    assert latest(changes(client, after_us, now(client))) == written


@pytest.mark.parametrize("lost", [2, 15, 30])
def test_gap_in_an_archive_is_not_taken_for_its_end(ring: Seated, lost: int) -> None:
    shorten_logs(ring)
    client = ring.connect()
    after_us, leader = begin(client), ring.replica(1, A)
    index = leader.applied + lost
    written = write(client, 60)
    assert leader.archive.extent.base < index < leader.archive.extent.last
    ring.soon(1, lambda: leader.ports.store.apply([(LOG, leader._log.key(index), None)]))
    assert latest(changes(client, after_us, now(client))) == written
    assert ways(ring)["rows"]


@pytest.mark.parametrize("event", ["nothing", "split", "merge", "handover"])
def test_scan_goes_on_through_a_change_between_its_pages(
    ring: Seated, way: str, event: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = ring.connect()
    after_us = begin(client)
    written = write(client, 60)
    at_us = now(client)
    monkeypatch.setattr(limits, "GATEWAY_ANSWER_BYTES_MAX", 100)
    first = client.ok(CHANGES, cell(after_us), moment=at_us)
    assert first.flags == MORE
    assert len(first.cells[0]) < 400
    ring.connect().commit({key(50): None, key(70): NEW})
    if event == "split":
        ring.split(key(40))
    elif event == "merge":
        ring.merge(BORDER)
    elif event == "handover":
        ring.lead(A, 2)
    assert latest([*changes_in(first.cells[0]), *changes(client, after_us, at_us, 1)]) == written


def test_silent_follower_holds_up_no_scan(ring: Seated) -> None:
    ring.lead(C, 1)
    client = ring.connect()
    after_us = begin(client)
    written = write(client, 3)
    ring.fate = lambda message: LOSE if (message.verb, message.receiver) == (Verb.SEAT_READ, 2) else PASS
    assert latest(changes(client, after_us, now(client))) == written


def test_clearing_shows_although_its_space_is_used_again(ring: Seated, way: str) -> None:
    client, loader = ring.connect(), ring.connect()
    loader.load({key(1, 7): b"abandoned"})
    after_us = begin(client)
    loader.close()
    ring.run_for(limits.CLEANER_ABANDONED_MS / 1000 + 5)
    client.load({key(2, 7): NEW})
    client.commit({}, {space(7): MADE})
    found = changes(client, after_us, now(client))
    ((cleared_us, prefix),) = [(each[0], cleared_prefix(*each[1:])) for each in found if each[2] == MOVED]
    assert prefix == space(7)
    assert latest(found)[state_key(space(7))][1] is None
    assert latest(found)[key(2, 7)][0] > cleared_us


def test_wrong_requests_get_no_page(ring: Seated) -> None:
    client = ring.connect()
    at_us = begin(client)
    assert client.ask(CHANGES, [], moment=at_us).status == FAILED
    assert client.ask(CHANGES, cell(at_us + 1), moment=at_us).status == FAILED
    assert client.ask(CHANGES, cell(at_us), moment=at_us + 60_000_000).status == FAILED
    assert client.ask(CHANGES, cell(at_us), moment=at_us, count=1).status == FAILED
    assert client.ask(CHANGES, cell(1), moment=at_us).status == HISTORY_GONE


def logged(ring: Serving) -> Serving:
    """Give the cluster a change log, but no archiver."""
    ring.submit(ScheduleBackups("file:///nowhere", 3600, is_continuous=True))
    ring.until(lambda: all(ring.node(each.index).view.backups.schedule for each in ring.machines))
    return ring


def test_ceiling_from_a_fast_clock_precedes_the_rows_with_its_numbers() -> None:
    ring = logged(many_ranges())
    client, other = two_clients(ring)
    after_us = begin(client)
    ring.machines[2].jump(400_000)
    next_value(client)
    commit_us = other.commit({B: NEW})
    assert latest(changes(other, after_us, commit_us)).keys() == {B, C}


def test_catalog_entries_stay_until_they_are_archived(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CATALOG_ENTRY_SECONDS", 2)
    ring = logged(many_ranges())
    client, timeline = ring.connect(), derived_timeline(ring.node(0).view)
    ring.submit(BeginTimeline(timeline, now(client), 1))
    client.commit(next_entry(client))
    told(client)
    ring.run_for(6)
    assert len(client.scan(ENTRIES, end_of(ENTRIES))) == 2
    ring.submit(LogArchived(timeline, now(client)))
    ring.run_for(4)
    assert client.scan(ENTRIES, end_of(ENTRIES)) == []
