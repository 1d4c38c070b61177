"""Changes of schema, replicas and disks after which a position proves nothing, and similar ones that it outlasts.

If this fails, a follower gets marks though it differs from the table, waits for a dead node, or scans without need.
"""

from __future__ import annotations

import copy
import json
from typing import Any

import pytest
from tests.harness.virtual_ring import LOSE, PASS, Ring
from tests.query.feed.follower import LEADERS, Follower, caught_up, is_poll, join, put, ring_with

from ourodb.base import limits
from ourodb.cluster.metadata.commands import ForceRanges
from ourodb.query.feed.position import decode_position, encode_position, rescan_position
from ourodb.server.admin import bodies
from ourodb.server.admin.ranges import move
from ourodb.sim.disk import Disk
from ourodb.storage.changes.names import PARTITION_DELETED, Change, Cursor
from ourodb.storage.purge.expiry import HOUR_S
from ourodb.storage.purge.purge import purge
from ourodb.storage.write.range_deletion import RangeDeletion

pytestmark = pytest.mark.slow

both_kinds = pytest.mark.parametrize("keyspace", ["", LEADERS], ids=["ring", "leaders"])

SCHEMA_CHANGES = [
    (0, "ALTER TABLE ks.t WITH comment = 'x'", "CREATE TYPE ks.pair (a int, b int)"),
    (0, "ALTER TYPE ks.pair RENAME b TO c", "CREATE TYPE ks.box (pairs frozen<list<pair>>)"),
    (0, "ALTER TABLE ks.t ADD u frozen<box>", "UPDATE ks.t SET u = {pairs: [{a: 1, c: 2}]} WHERE k = 1"),
    (1, *(f"ALTER TYPE ks.pair RENAME {step}" for step in ("a TO x", "c TO a", "x TO c"))),
    (1, "ALTER TYPE ks.pair ADD d int"),
    (0, "UPDATE ks.t SET v = 2 WHERE k = 2", "UPDATE ks.t SET w = 3 WHERE k = 3"),
    (1, "ALTER TABLE ks.t DROP v"),
    (1, "ALTER TABLE ks.t DROP w USING TIMESTAMP 5"),
    (1, "ALTER TABLE ks.t ADD w int"),
    (0, "CREATE INDEX ON ks.t (w)"),
    (1, "ALTER TABLE ks.t RENAME k TO id"),
]
"""The scans that a follower needs, and the statements that it has missed."""


def filled(rows: Any) -> list[str]:
    """The rows without their null columns."""
    cells = [{name: value for name, value in row.items() if value is not None} for row in rows]
    return sorted(json.dumps(row, sort_keys=True) for row in cells)


def test_followers_equal_the_table_after_each_change_of_the_schema() -> None:
    ring = ring_with("k int PRIMARY KEY, v int, w int", nodes=1, factor=1)
    awake, sleeper = caught_up(ring), caught_up(ring)
    for needed, *statements in SCHEMA_CHANGES:
        scans = sleeper.scans
        sleeper.close()
        for statement in statements:
            ring.done(0, statement)
        sleeper.open(0)
        table = filled(json.loads(text) for (text,) in ring.done(0, "SELECT JSON * FROM ks.t").rows)
        assert filled(sleeper.catch_up().values()) == filled(awake.catch_up().values()) == table, statements
        assert sleeper.scans - scans == needed, statements


@both_kinds
@pytest.mark.parametrize(
    ("column", "update"),
    [("counter", "v = v + 1 WHERE k = 1 AND c = 1"), ("set<int> STATIC", "v = v + {1} WHERE k = 1")],
    ids=["counter", "static"],
)
def test_a_row_goes_with_its_last_column(keyspace: str, column: str, update: str) -> None:
    columns = f"k int, c int, v {column}, w {column}, PRIMARY KEY (k, c)"
    ring = ring_with(columns, nodes=1, factor=1, keyspace=keyspace)
    ring.done(0, f"UPDATE ks.t SET {update}")
    follower = caught_up(ring)
    assert follower.rows
    ring.done(0, "ALTER TABLE ks.t DROP v")
    assert follower.catch_up() == {}


def test_a_position_without_a_basis_scans_only_if_the_table_may_have_changed() -> None:
    ring = ring_with(nodes=1, factor=1)
    ring.done(0, "UPDATE ks.t SET v = 1 WHERE k = 1")
    follower = caught_up(ring)
    for change, rows, scans in (("ADD w int", 1, 1), ("DROP v", 0, 2)):
        follower.close()
        position = decode_position(follower.position)
        position.basis = None
        follower.position = encode_position(position)
        ring.done(0, f"ALTER TABLE ks.t {change}")
        follower.open(0)
        assert (len(follower.catch_up()), follower.scans) == (rows, scans)


def replicate(ring: Ring, factor: int) -> None:
    replication = f"{{'class': 'SimpleStrategy', 'replication_factor': {factor}}}"
    ring.done(0, f"ALTER KEYSPACE ks WITH replication = {replication}")

    def is_over() -> bool:
        view = ring.node(0).view
        return not (view.move or view.wishes) and all(
            len(one.nodes) == factor for one in view.ranges.values()
        )

    assert ring.world.run_until(is_over, 120)


@both_kinds
@pytest.mark.parametrize("wakes", [False, True], ids=["unseen", "seen"])
def test_the_only_node_that_named_rows_under_a_lower_factor_is_lost(keyspace: str, wakes: bool) -> None:
    ring = ring_with(keyspace=keyspace)
    follower = caught_up(ring)
    if not wakes:
        follower.close()
    ring.fate = lambda seen: LOSE if is_poll(seen) else PASS
    replicate(ring, 1)
    expected = put(ring, dict.fromkeys(range(20), 1))
    replicate(ring, 3)
    ring.node(2).change_indexes.get(follower.feed.position.incarnation).shorten_to(0)
    ring.fate = lambda seen: PASS
    if not wakes:
        follower.open(0)
    assert (follower.values(), follower.scans) == (expected, 2)


@pytest.mark.parametrize(("remembered", "scans"), [(3, 1), (1, 2)])
def test_one_new_factor_needs_a_scan_only_if_moves_are_forgotten(
    remembered: int, scans: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "OPERATIONS_MAX", remembered)
    ring = ring_with(factor=1)
    follower = caught_up(ring)
    follower.close()
    replicate(ring, 2)
    expected = put(ring, {1: 1})
    follower.open(0)
    assert (follower.values(), follower.scans) == (expected, scans)


def test_a_forced_range_is_scanned() -> None:
    ring = ring_with(keyspace=LEADERS)
    expected = put(ring, {1: 1})
    follower, node = caught_up(ring), ring.node(0)
    one = next(iter(node.view.ranges.values()))
    node.metadata.submit_member(ForceRanges(((one.id, one.generation, one.nodes[0]),)), lambda outcome: None)
    follower.until(lambda: follower.scans == 2)
    assert follower.values() == expected


def in_three_centres(nodes: int, keyspace: str) -> Ring:
    ring = Ring(nodes, data_centers=3)
    factors = ", ".join(f"'{name}': 1" for name in sorted({one.data_center for one in ring.machines}))
    replication = f"{{'class': 'NetworkTopologyStrategy', {factors}}}"
    ring.done(0, f"CREATE KEYSPACE ks WITH replication = {replication} {keyspace}")
    ring.done(0, "CREATE TABLE ks.t (k int PRIMARY KEY, v int) WITH cdc = true")
    return ring


@both_kinds
@pytest.mark.parametrize("nodes", [3, pytest.param(6, marks=pytest.mark.slow)])
def test_a_dead_data_centre_of_three_stops_neither_rows_nor_marks(nodes: int, keyspace: str) -> None:
    ring = in_three_centres(nodes, keyspace)
    old = caught_up(ring)
    for machine in ring.machines:
        if machine.data_center == ring.machines[-1].data_center:
            ring.kill(machine.index)
    ring.run_for(3)
    expected = put(ring, dict.fromkeys(range(10), 1))
    for follower in (old, Follower(ring)):
        assert (follower.values(), follower.scans) == (expected, 1)


def test_a_mark_on_the_ring_waits_for_each_data_centre_that_is_up() -> None:
    """Its only replica may have acknowledged a write at LOCAL_QUORUM."""
    ring = in_three_centres(3, "")
    follower = caught_up(ring)
    ring.fate = lambda seen: LOSE if seen.receiver == 2 and is_poll(seen) else PASS
    marks = len(follower.having("mark"))
    ring.run_for(3)
    assert len(follower.having("mark")) == marks


@pytest.mark.parametrize("reconnects", [False, True])
@pytest.mark.parametrize("purges", [False, True])
def test_a_leader_dies_after_a_read_under_a_deletion(purges: bool, reconnects: bool) -> None:
    """The feed has no poll of it, so it lacks the names of the rows that only this leader has purged."""
    columns = "k int, c int, v int, PRIMARY KEY (k, c)"
    ring = ring_with(columns, keyspace=f"{LEADERS} AND history_seconds = 10")
    leader, other, _ = ring.replicas("t", 1)
    ring.done(0, "INSERT INTO ks.t (k, c) VALUES (1, 1)")
    ring.run_for(1)
    follower = caught_up(ring, other)
    follower.close()
    ring.done(0, "DELETE FROM ks.t WHERE k = 1")
    ring.run_for(1)
    ring.done(0, "INSERT INTO ks.t (k, c) VALUES (2, 2)")
    ring.run_for(1)
    if purges:
        node = ring.node(leader)
        list(purge(node.rows, node.ports.clock.wall_us() // 1_000_000 + 3 * HOUR_S))
        assert node.change_indexes.get(follower.feed.position.incarnation).entries.purged
    ring.fate = lambda seen: LOSE if seen.receiver == leader and is_poll(seen) else PASS
    follower.open(other)
    ring.run_for(1)
    assert ((1, 1) in follower.rows) == purges
    if reconnects:
        follower.close()
    ring.kill(leader)
    if reconnects:
        follower.open(other)
    assert (list(follower.catch_up()), follower.scans) == ([(2, 2)], 1 + purges)


@pytest.mark.parametrize("fate", ["stays", "restarts", "dies"])
def test_a_replica_is_copied_from_a_leader_that_has_purged(fate: str) -> None:
    """The other replica drops the range unpurged, so only the leader's index ever names the row."""
    columns = "k int, c int, v int, PRIMARY KEY (k, c)"
    ring = ring_with(columns, nodes=4, factor=2, keyspace=f"{LEADERS} AND history_seconds = 10")
    (leader, other), strangers = ring.replicas("t", 1), ring.strangers("t", 1)
    ring.done(0, "INSERT INTO ks.t (k, c) VALUES (1, 1)")
    ring.run_for(1)
    follower = caught_up(ring, other)
    follower.close()
    for statement in ("DELETE FROM ks.t WHERE k = 1", "INSERT INTO ks.t (k, c) VALUES (1, 2)"):
        ring.done(0, statement)
        ring.run_for(1)
    node = ring.node(leader)
    list(purge(node.rows, node.ports.clock.wall_us() // 1_000_000 + 3 * HOUR_S))
    assert node.change_indexes.get(follower.feed.position.incarnation).entries.purged
    for number in list(node.view.ranges):
        for old in (other, leader):
            hand_over(ring, number, old, strangers)
    if fate != "stays":
        ring.kill(leader)
    follower.open(other)
    if fate == "restarts":
        ring.run_for(2)
        follower.close()
        ring.start(leader)
        follower.open(other)
    assert (list(follower.catch_up()), follower.scans) == ([(1, 2)], 1 + (fate == "dies"))


@pytest.mark.parametrize(
    "later", [limits.CHANGE_INDEX_CLEARINGS_KEPT - 1, limits.CHANGE_INDEX_CLEARINGS_KEPT]
)
def test_an_index_remembers_dropped_rows_after_a_restart(later: int) -> None:
    ring = ring_with(nodes=1, factor=1)
    put(ring, {1: 1})
    node = ring.node(0)
    ((table, index),) = node.change_indexes
    for start, end in [(b"a", b"b"), *[(b"x", None)] * later]:
        node.rows.clear(RangeDeletion(node.rows.store), table, start, end)
    ring.run_for(1)
    restart(ring)
    ((_, index),) = ring.node(0).change_indexes
    found = [
        index.has_cleared(Cursor(0, stamp, b""), [Change(position, PARTITION_DELETED, b"", b"")])
        for stamp, position in [(0, b"a"), (0, b"b"), (index.entries.last, b"a")]
    ]
    assert found == [True, later == limits.CHANGE_INDEX_CLEARINGS_KEPT, False]


def test_deleted_partitions_move_on_the_ring_without_a_scan() -> None:
    ring = ring_with("k int, c int, PRIMARY KEY (k, c)", nodes=1, factor=1)
    for key in range(8):
        ring.done(0, f"INSERT INTO ks.t (k, c) VALUES ({key}, 1)")
    follower = caught_up(ring)
    follower.close()
    ring.done(0, f"DELETE FROM ks.t WHERE k IN {tuple(range(8))}")
    join(ring)
    follower.open(1)
    assert (follower.catch_up(), follower.scans) == ({}, 1)


def hand_over(ring: Ring, number: int, old: int, takers: list[int]) -> None:
    """Move a machine's replica of a range, if it has one, to one of these."""
    node, giver = ring.node(0), ring.id(old)
    if giver in (nodes := node.view.ranges[number].nodes):
        taker = next(ring.id(one) for one in takers if ring.id(one) not in nodes)
        move(node, bodies.Move(range=number, source=int(giver), to=int(taker)), lambda answer: None)
        assert ring.world.run_until(lambda: giver not in node.view.ranges[number].nodes, 30)
        ring.run_for(1)


def image_of(ring: Ring) -> Disk:
    disk, image = ring.machines[0].disk, ring.machines[0].new_disk()
    image.content, image.conditions = copy.deepcopy(disk.content), disk.conditions
    return image


def put_back(ring: Ring, image: Disk) -> None:
    ring.machines[0].lose_power()
    ring.machines[0].change_disk(image)
    ring.start(0)


def restart(ring: Ring) -> None:
    ring.machines[0].kill()
    ring.start(0)


@both_kinds
@pytest.mark.parametrize("is_cold", [False, True], ids=["live copy", "cold copy"])
def test_a_data_folder_is_put_back_from_a_copy(keyspace: str, is_cold: bool) -> None:
    ring = ring_with(nodes=1, factor=1, keyspace=keyspace)
    early = caught_up(ring)
    early.close()
    image = image_of(ring)
    if is_cold:
        restart(ring)
    put(ring, {1: 1, 2: 2})
    late = caught_up(ring)
    put_back(ring, image)
    expected = put(ring, {3: 3, 4: 4, 5: 5})
    restart(ring)
    for follower, scans in ((early, 1), (late, 2)):
        follower.open(0)
        assert (follower.values(), follower.scans) == (expected, scans)


def test_a_cursor_is_older_than_the_copy_and_a_row_is_newer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FEED_CHANGES_PER_POLL", 1)
    ring = ring_with(nodes=1, factor=1)
    follower = caught_up(ring)
    follower.close()
    put(ring, {1: 1})
    image = image_of(ring)
    put(ring, {1: 2})
    follower.is_brief = True
    follower.open(0)
    follower.until(lambda: follower.is_over)
    assert follower.rows[1]["v"] == 2
    put_back(ring, image)
    follower.is_brief = False
    follower.open(0)
    assert follower.values() == {1: 1}


@pytest.mark.parametrize(("starts", "scans"), [(2, 1), (3, 2)])
def test_a_position_outlasts_as_many_starts_as_an_index_remembers(
    starts: int, scans: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CHANGE_INDEX_IDS_KEPT", 2)
    ring = ring_with(nodes=1, factor=1)
    follower, expected = caught_up(ring), {}
    for start in range(starts):
        restart(ring)
        expected |= put(ring, {start: 1})
    follower.open(0)
    assert (follower.values(), follower.scans) == (expected, scans)


def test_a_new_scan_has_greater_versions_than_quick_polls_before_it() -> None:
    """The follower checks the versions. The second node's clock is behind."""
    ring = ring_with(nodes=2, factor=2)
    ring.machines[1].jump(-400_000)
    follower = Follower(ring, at=None)
    for value in range(20):
        put(ring, {1: value, 2: value})
        follower.open(0, waits=False)
        follower.until(lambda: follower.is_over)
    ring.done(0, "DELETE FROM ks.t WHERE k = 2")
    follower.position = None
    follower.open(1)
    assert follower.values() == {1: 19}


def test_a_rescan_goes_on_above_versions_that_are_ahead_of_the_clock() -> None:
    ring = ring_with(nodes=1, factor=1)
    follower = caught_up(ring)
    follower.close()
    position = decode_position(follower.position)
    position.version += 10**10
    follower.position = rescan_position(encode_position(position))
    follower.open(0)
    follower.catch_up()
    assert follower.having("scan", "end")[-1]["version"] > position.version
