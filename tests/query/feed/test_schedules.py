"""Orders of events in which a simpler feed would lose a write, or send a mark that lies.

If this fails, a follower misses a change for good after a crash, a move or an expiry, or scans without need.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest
from tests.harness.virtual_ring import HOLD, LOSE, PASS, Message, Ring
from tests.query.feed.follower import LEADERS, Follower, caught_up, is_poll, join, put, ring_with, settle

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.query.feed.position import decode_position, encode_position
from ourodb.server.admin import bodies
from ourodb.server.admin.ranges import move, split
from ourodb.storage.purge.purge import purge

pytestmark = pytest.mark.slow

WRITES = (Verb.WRITE, Verb.WRITE_ALL, Verb.HINT)


def losing(verbs: tuple[int, ...], *receivers: int, fate: str = LOSE) -> Callable[[Message], str]:
    return lambda seen: (
        fate if seen.verb in verbs and seen.receiver in receivers and not seen.is_reply else PASS
    )


def send_away(ring: Ring, index: int, *, is_dead: bool = False) -> None:
    count, node = len(ring.node(0).view.members), ring.id(index)
    ring.machines[index].may_be_refused = True
    if is_dead:
        ring.kill(index)
    ring.node(0).send_away(node, is_dead=is_dead)
    settle(ring, count - 1)


def move_range(ring: Ring, key: int) -> None:
    """Move the only replica of a key's range to the other node."""
    node, at = ring.node(0), ring.position("t", key)
    moved = next(one for one in node.view.ranges.values() if one.has(at))
    other = next(member for member in node.view.members if member not in moved.nodes)
    move(node, bodies.Move(range=moved.id, source=int(moved.nodes[0]), to=int(other)), lambda answer: None)
    assert ring.world.run_until(lambda: node.view.ranges[moved.id].nodes == (other,), 30)


def test_counters_are_named() -> None:
    ring = ring_with("k int PRIMARY KEY, v counter", nodes=1, factor=1)
    follower = caught_up(ring)
    for asked in [ring.ask(0, f"UPDATE ks.t SET v = v + 1 WHERE k = {key % 2}") for key in range(6)]:
        ring.reply(asked)
    assert follower.values() == {0: 3, 1: 3}


def test_versions_grow_at_a_node_whose_clock_is_behind() -> None:
    """The first node has sent a row after the last position that the follower saved."""
    ring = ring_with()
    ring.machines[1].jump(-400_000)
    follower = caught_up(ring)
    saved = follower.position
    put(ring, {1: 1})
    follower.until(lambda: follower.rows)
    follower.close()
    put(ring, {1: 2})
    follower.position = saved
    follower.open(1)
    assert follower.values() == {1: 2}
    old, new = follower.having("op")[0], follower.having("op")[-1]
    assert new["version"] > old["version"]


def test_a_row_is_read_with_the_only_node_that_has_it() -> None:
    """That node misses the first read. The row is repaired whatever the table says, so it stays when the node dies."""
    ring = ring_with(table="AND read_repair = 'NONE'")
    put(ring, {1: 1})
    follower = caught_up(ring)
    ring.fate = lambda seen: (
        losing(WRITES, 0, 1)(seen) if seen.sender == 2 else losing((Verb.READ_RANGE,), 2)(seen)
    )
    ring.done(2, "UPDATE ks.t SET v = 2 WHERE k = 1", Consistency.ONE)
    follower.until(lambda: follower.having("op", "u"))
    assert follower.rows[1]["v"] == 1
    ring.fate = losing(WRITES, 0, 1)
    follower.until(lambda: follower.rows[1]["v"] == 2)
    ring.kill(2)
    assert Follower(ring, 1).values() == {1: 2}


def test_no_mark_passes_a_write_that_only_silent_nodes_have_named() -> None:
    ring = ring_with()
    follower = caught_up(ring)
    ring.fate = lambda seen: LOSE if seen.verb == Verb.CHANGES else losing(WRITES, 0)(seen)
    ring.run_for(0.3)
    marks = len(follower.having("mark"))
    put(ring, {1: 1}, at=1)
    ring.run_for(4.5)
    assert len(follower.having("mark")) == marks
    assert "position" in follower.lines[-1]
    ring.fate = lambda seen: (
        losing((Verb.CHANGES,), 2)(seen) if seen.verb == Verb.CHANGES else losing(WRITES, 0)(seen)
    )
    assert follower.values() == {1: 1}


@pytest.mark.parametrize("keyspace", ["", LEADERS], ids=["ring", "leaders"])
def test_a_position_outlasts_the_crash_of_each_node(keyspace: str) -> None:
    """A machine loses what it hadn't synced, and its clock goes back. One dead node stops neither rows nor marks."""
    ring = ring_with(keyspace=keyspace)
    follower, expected = caught_up(ring), {}
    for dead in range(3):
        ring.kill(dead, with_machine=True)
        ring.machines[dead].jump(-300_000)
        follower.open((dead + 1) % 3)
        ring.run_for(3)
        expected |= put(ring, {dead: dead, 9: dead}, at=(dead + 1) % 3)
        assert follower.values() == expected
        ring.start(dead)
    assert follower.scans == 1


@pytest.mark.parametrize("factor", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_a_sleeper_needs_no_scan_after_nodes_have_joined(factor: int) -> None:
    """The rows have left the nodes that named them."""
    ring = ring_with(nodes=factor, factor=factor)
    follower = caught_up(ring)
    follower.close()
    expected = put(ring, dict.fromkeys(range(20), 1))
    join(ring)
    expected |= put(ring, dict.fromkeys(range(15, 30), 2))
    follower.open(factor)
    assert (follower.values(), follower.scans) == (expected, 1)


@pytest.mark.parametrize(("is_awake", "scans"), [(True, 1), (False, 2)])
def test_the_only_index_of_some_rows_leaves(is_awake: bool, scans: int) -> None:
    ring = ring_with(nodes=2, factor=1)
    put(ring, dict.fromkeys(range(10), 1))
    follower = caught_up(ring)
    if not is_awake:
        follower.close()
    ring.done(0, "DELETE FROM ks.t WHERE k IN (0, 1, 2, 3, 4, 5, 6, 7)")
    send_away(ring, 1)
    if not is_awake:
        follower.open(0)
    assert (follower.values(), follower.scans) == ({8: 1, 9: 1}, scans)


def test_a_node_that_came_and_went_unseen_counts_as_missing() -> None:
    ring = ring_with(nodes=1, factor=1)
    follower = caught_up(ring)
    follower.close()
    join(ring)
    expected = put(ring, dict.fromkeys(range(10), 1))
    send_away(ring, 1)
    follower.open(0)
    assert follower.values() == expected


def test_a_dead_node_is_removed_without_a_scan_and_then_another_may_die() -> None:
    ring = ring_with(nodes=4)
    follower = caught_up(ring)
    send_away(ring, 3, is_dead=True)
    follower.until(lambda: len(follower.feed.position.sources) == 3)
    ring.machines[2].kill()
    ring.run_for(3)
    expected = put(ring, dict.fromkeys(range(10), 1))
    assert (follower.values(), follower.scans) == (expected, 1)


def test_rows_go_on_while_others_can_not_be_read() -> None:
    """The position stays before those, and there is no mark until they are sent."""
    ring = ring_with(factor=2)
    follower = caught_up(ring)
    follower.close()
    written = put(ring, dict.fromkeys(range(12), 1))
    readable = {key for key in written if 2 not in ring.replicas("t", key)}
    assert 0 < len(readable) < len(written)
    ring.kill(2)
    marks = len(follower.having("mark"))
    follower.open(0)
    follower.until(lambda: follower.having("waiting"))
    assert "can't be read" in follower.lines[-1]["waiting"]
    put(ring, {min(readable): 2})
    follower.until(lambda: follower.rows[min(readable)]["v"] == 2)
    assert (set(follower.rows), len(follower.having("mark"))) == (readable, marks)
    follower.close()
    ring.start(2)
    ring.fate = lambda seen: LOSE if seen.receiver == 2 and is_poll(seen) else PASS
    follower.open(1)
    assert follower.values() == written | {min(readable): 2}


def test_a_backlog_and_a_scan_go_on_from_their_last_position(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FEED_CHUNK_ROWS_MAX", 4)
    monkeypatch.setattr(limits, "FEED_CHANGES_PER_POLL", 4)
    ring = ring_with(nodes=1, factor=1)
    follower = Follower(ring, at=None)
    follower.is_brief = True
    for value in (1, 2):
        expected, marks = put(ring, dict.fromkeys(range(20), value)), len(follower.having("mark"))
        while len(follower.having("mark")) == marks:
            follower.open(0, waits=False)
            follower.until(lambda: follower.is_over)
        assert {key: row["v"] for key, row in follower.rows.items()} == expected
    assert (len(follower.having("op")), follower.scans) == (40, 1)
    assert len(follower.having("resumed")) > 2


def test_no_mark_passes_a_transaction_whose_intent_is_open() -> None:
    sharding = "AND sharding = {'by': 'key', 'key': 'int', 'at': [5]}"
    ring = ring_with(nodes=2, factor=1, keyspace=f"{LEADERS} {sharding}")
    here, there = 1, 9
    (first,) = ring.replicas("t", here)
    if ring.replicas("t", there) == [first]:
        move_range(ring, there)
    follower = caught_up(ring, first)
    questions = []

    def fate(seen: Message) -> str:
        """The first question makes the intent; the next would resolve it."""
        if seen.verb == Verb.RANGE_WRITE and not seen.is_reply:
            questions.append(seen)
            return PASS if len(questions) == 1 else HOLD
        return PASS

    ring.fate = fate
    updates = " ".join(f"UPDATE ks.t SET v = 1 WHERE k = {key};" for key in (here, there))
    ring.done(first, f"BEGIN TRANSACTION {updates} COMMIT TRANSACTION")
    marks = len(follower.having("mark"))
    ring.run_for(4)
    assert ring.held
    assert len(follower.rows) == 1
    assert len(follower.having("mark")) == marks
    ring.let_all_pass()
    assert follower.values() == {here: 1, there: 1}


def test_a_position_outlasts_splits_and_moves_of_ranges() -> None:
    ring = ring_with(nodes=2, factor=1, keyspace=LEADERS)
    follower = caught_up(ring)
    follower.close()
    expected = put(ring, dict.fromkeys(range(20), 1))
    node, told = ring.node(0), []
    at = ring.position("t", 0)
    number = next(one.id for one in node.view.ranges.values() if one.has(at))
    split(node, bodies.Split(range=number, at=str(int.from_bytes(at[:8], "big") - 2**63)), told.append)
    follower.until(lambda: told)
    move_range(ring, 0)
    follower.open(1)
    assert (follower.values(), follower.scans) == (expected, 1)


def test_each_expiry_is_sent_also_of_rows_from_before_the_index() -> None:
    """The feed's node is the last whose clock gets to each second."""
    ring = ring_with("k int PRIMARY KEY, v int, w int")
    ring.machines[0].jump(-400_000)
    ring.done(1, "ALTER TABLE ks.t WITH cdc = false")
    ring.done(1, "UPDATE ks.t USING TTL 4 SET v = 1 WHERE k = 1")
    ring.done(1, "UPDATE ks.t USING TTL 6 SET w = 1 WHERE k = 1")
    ring.done(1, "ALTER TABLE ks.t WITH cdc = true")
    ring.run_for(0.1)
    follower = caught_up(ring)
    follower.until(lambda: not follower.rows)
    assert [line["after"] for line in follower.having("op")] == [
        {"k": 1, "v": 1, "w": 1},
        {"k": 1, "v": None, "w": 1},
        None,
    ]


def test_the_purge_takes_the_rows_of_a_deletion_between_poll_and_read() -> None:
    table = "AND tombstone_gc = {'mode': 'immediate'}"
    ring = ring_with("k int, c int, v int, PRIMARY KEY (k, c)", nodes=2, factor=1, table=table)
    (holder,) = ring.replicas("t", 1)
    ring.done(0, "INSERT INTO ks.t (k, c, v) VALUES (1, 1, 1)")
    follower = caught_up(ring, 1 - holder)
    follower.close()
    ring.done(0, "DELETE FROM ks.t WHERE k = 1")
    ring.fate = losing((Verb.READ_RANGE,), holder, fate=HOLD)
    follower.open(1 - holder, waits=False)
    follower.until(lambda: ring.held)
    node = ring.node(holder)
    list(purge(node.rows, node.ports.clock.wall_us() // 1_000_000 + 3 * 3_600))
    assert not node.rows.holds_any(follower.feed.position.incarnation, b"", None)
    ring.let_all_pass()
    follower.until(lambda: follower.is_over)
    assert ("mark" in follower.lines[-1], follower.rows) == (True, {})


def test_a_sleeper_whose_entries_are_gone_scans_and_loses_what_was_deleted() -> None:
    """Two nodes of three have other indexes now, as after a restore from snapshots; one alone does no harm."""
    ring = ring_with()
    put(ring, {1: 1, 2: 2})
    follower = caught_up(ring)
    for lost, scans in ((1, 1), (2, 2)):
        follower.close()
        ring.done(0, f"DELETE FROM ks.t WHERE k = {lost}", Consistency.ALL)
        position = decode_position(follower.position)
        source = position.sources[lost]
        source.cursor = source.cursor._replace(index_id=source.cursor.index_id + 1)
        follower.position = encode_position(position)
        follower.open(0)
        assert (lost in follower.values(), follower.scans) == (False, scans)


def test_a_repair_is_named() -> None:
    """The node that took the write names nothing."""
    ring = ring_with()
    follower = caught_up(ring)
    ring.fate = lambda seen: LOSE if seen.verb in WRITES else losing((Verb.CHANGES,), 2)(seen)
    ring.run_for(0.3)
    ring.done(2, "UPDATE ks.t SET v = 1 WHERE k = 1", Consistency.ONE)
    assert follower.values() == {}
    ring.done(2, "SELECT * FROM ks.t WHERE k = 1")
    assert follower.values() == {1: 1}


def test_a_node_that_is_cut_off_sends_its_followers_to_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FEED_CUT_OFF_MS", 2_000)
    ring = ring_with()
    follower = caught_up(ring)
    ring.kill(1)
    ring.kill(2)
    follower.until(lambda: follower.is_over)
    assert follower.lines[-1] == {
        "error": "this node reaches less than half of the cluster: ask another",
        "retry": True,
    }
