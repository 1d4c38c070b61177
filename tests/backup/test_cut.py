"""One cut in a simulated ring, with one thing that goes wrong. If this fails, a backup is wrong or never ends."""

from __future__ import annotations

from typing import Any

import pytest
from tests.backup.cuts import PARTITIONS, earliest_us, rows_in
from tests.harness.virtual_ring import Ring

from ourodb.backup.taking.copies import Attempt, Order
from ourodb.base import limits
from ourodb.cluster.metadata.snapshot import decode_view
from ourodb.errors import InvalidRequest, StoreError
from ourodb.server.admin import bodies
from ourodb.server.admin.ranges import split
from ourodb.sim.backups import Backup, Operator
from ourodb.sim.machine import Machine
from ourodb.sim.tasks import Task

pytestmark = pytest.mark.slow

KEYSPACE = "CREATE KEYSPACE {} WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': 3}}"
LED = KEYSPACE.format("ks") + " AND consistency = 'global'"
RING = KEYSPACE.format("ks")
TABLE = "CREATE TABLE ks.t (p bigint, id bigint, n bigint, PRIMARY KEY (p, id))"
ALL = [{"n": n} for n in range(PARTITIONS)]


class Scene:
    """Three nodes with a row in each partition of ks.t. Machine 0 coordinates."""

    def __init__(self, keyspace: str) -> None:
        self.ring = ring = Ring()
        self.cluster = Operator(ring.world)
        ring.done(0, keyspace)
        ring.done(0, TABLE)
        for n in range(PARTITIONS):
            ring.done(0, f"INSERT INTO ks.t (p, id, n) VALUES ({n}, 0, {n})")
        self.agents = self.cluster.equip()

    def start(self, *preferred: int, **request: Any) -> Task[Any]:
        nodes = tuple(map(self.ring.id, preferred))
        return self.ring.world.spawn(self.cluster.take(self.ring.machines[0], preferred=nodes, **request))

    def slowly(self, *preferred: int, seconds: float = 1) -> Task[Any]:
        """Start a cut, and return when its first chosen node has begun a flush of so many seconds."""
        flushing: list[Machine] = []

        def flush_ms(machine: Machine) -> int:
            if machine.index != preferred[0] or flushing:
                return 0
            flushing.append(machine)
            return int(seconds * 1000)

        self.cluster.flush_ms = flush_ms
        task = self.start(*preferred)
        assert self.ring.world.run_until(lambda: bool(flushing), 10)
        return task

    def outcome(self, task: Task[Any]) -> Any:
        assert self.ring.world.run_until(lambda: task.is_kept, 300)
        self.ring.run_for(0.1)
        return task.value

    def chosen(self, taken: Backup) -> list[int]:
        return [self.ring.index(copy.node) for copy in taken.cut.copies]

    def keeping(self) -> list[int]:
        return [index for index, agent in enumerate(self.cluster.equip()) if agent.kept]

    def holding(self) -> list[int]:
        return [index for index, agent in enumerate(self.cluster.equip()) if agent.node.upkeep.is_purge_held]


def test_only_the_chosen_keep_a_copy_until_the_run_ends() -> None:
    scene = Scene(RING)
    taken = scene.outcome(scene.start(2, 1))
    assert (scene.chosen(taken), scene.keeping(), scene.holding()) == ([2, 1], [1, 2], [])
    assert rows_in(taken, "ks", "t") == ALL
    scene.agents[1].lack = "its disk is full"
    scene.ring.run_for(limits.COPY_LOOK_MS / 1000)
    assert scene.keeping() == [2]
    with pytest.raises(InvalidRequest, match="its disk is full"):
        scene.agents[1].copies.name_of(taken.run)
    scene.ring.world.carry_out(scene.cluster.begin(scene.ring.machines[1]), 10)
    assert scene.keeping() == []


def test_a_copy_goes_when_its_run_is_too_old(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BACKUP_RUN_SECONDS_MAX", 1)
    scene = Scene(RING)
    scene.outcome(scene.start())
    scene.ring.run_for(limits.COPY_LOOK_MS / 1000)
    assert scene.keeping() == []


def test_nodes_without_room_or_with_a_failing_store_are_passed_over() -> None:
    def fail(machine: Machine) -> None:
        if machine.index == 1:
            raise StoreError("the checkpoint fails")

    scene = Scene(LED)
    scene.agents[0].lack, scene.cluster.before_copy = "its disk is full", fail
    taken = scene.outcome(scene.start(0, 1))
    assert (scene.chosen(taken), rows_in(taken, "ks", "t")) == ([2], ALL)


def test_a_node_that_has_restarted_makes_no_copy_by_its_old_ticket() -> None:
    """Broken, it may have purged a tombstone since another node was copied."""
    scene = Scene(RING)
    ring = scene.ring
    run = ring.world.carry_out(scene.cluster.begin(ring.machines[0]), 10)
    attempt = Attempt(run, 2, 1, 0, ())
    ticket = scene.agents[1].copies._prepare(attempt).offer.ticket
    ring.kill(1)
    ring.start(1)
    ring.run_for(1)
    copies = scene.cluster.agent(ring.machines[1]).copies
    copies._prepare(attempt)
    with pytest.raises(InvalidRequest, match="restarted"):
        copies._copy(Order(attempt, ticket, ()))
    with pytest.raises(InvalidRequest, match="newer attempt"):
        copies._prepare(Attempt(run, 1, 1, 0, ()))


def test_no_copy_outlives_its_attempt() -> None:
    """Broken, a copy of the first attempt is merged with one of a node that has purged since."""
    scene = Scene(RING)
    task = scene.slowly(1, 2)
    scene.ring.run_for(0.2)
    (first,) = scene.agents[2].kept
    scene.ring.machines[1].kill()
    assert scene.chosen(scene.outcome(task)) == [2, 0]
    assert len(scene.agents[2].kept) == 1
    assert scene.agents[2].kept != [first]


def test_purges_go_on_when_the_coordinator_dies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CUT_SILENCE_MS", 1_000)
    scene = Scene(RING)
    scene.slowly(0, 1)
    scene.ring.run_for(0.2)
    scene.ring.machines[0].kill()
    assert scene.holding() == [1]
    scene.ring.run_for(limits.COPY_LOOK_MS / 1000)
    assert scene.holding() == []


def test_the_moment_outlasts_a_short_history_and_a_truncation() -> None:
    scene = Scene(LED + " AND history_seconds = 10")
    task = scene.slowly(1, seconds=14)
    scene.ring.done(0, "UPDATE ks.t SET n = 99 WHERE p = 1 AND id = 0")
    scene.ring.done(0, "TRUNCATE ks.t")
    assert rows_in(scene.outcome(task), "ks", "t") == ALL


def test_a_quiet_range_that_splits_needs_no_new_attempt() -> None:
    scene = Scene(LED)
    task = scene.slowly(1)
    node = scene.ring.node(0)
    before_us, count = node.ports.clock.wall_us(), len(node.view.ranges)
    for number in list(node.view.ranges):
        split(node, bodies.Split(range=number), lambda outcome: None)
    taken = scene.outcome(task)
    assert len(decode_view(taken.cut.view).ranges) > count
    assert taken.cut.moment_us < before_us
    assert rows_in(taken, "ks", "t") == ALL


@pytest.mark.parametrize(
    ("keyspace", "statements"),
    [
        (LED, ("DROP KEYSPACE ks", LED, TABLE)),
        (RING, ("DROP KEYSPACE ks", LED, TABLE)),
        (RING, (RING.replace("CREATE", "ALTER").replace("3", "1"),)),
    ],
    ids=("made anew", "another kind", "other replicas"),
)
def test_an_upheaval_has_the_cut_taken_anew(keyspace: str, statements: tuple[str, ...]) -> None:
    scene = Scene(keyspace)
    task = scene.slowly(1, 2, seconds=20)
    before_us = scene.ring.node(0).ports.clock.wall_us()
    for statement in statements:
        scene.ring.ask(0, statement)
        scene.ring.run_for(0.03)
    taken = scene.outcome(task)
    assert taken.cut.moment_us > before_us
    assert rows_in(taken, "ks", "t") == (ALL if len(statements) == 1 else [])


def test_keyspaces_that_come_or_go_meanwhile_are_left_out() -> None:
    scene = Scene(RING)
    scene.ring.done(0, KEYSPACE.format("old") + " AND consistency = 'global'")
    task = scene.slowly(1)
    scene.ring.done(0, "DROP KEYSPACE old")
    scene.ring.done(0, KEYSPACE.format("new") + " AND consistency = 'global'")
    taken = scene.outcome(task)
    view = decode_view(taken.cut.view)
    assert {"old", "new"}.isdisjoint([*view.schema.keyspaces, *view.histories])
    assert {span.keyspace for copy in taken.cut.copies for span in copy.spans} == {"ks"}


@pytest.mark.parametrize(("kind", "telling"), [("eventual", "it is down"), ("global", "has no leader")])
def test_a_keyspace_that_lacks_nodes_is_named_and_can_be_left_out(
    kind: str, telling: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CUT_ATTEMPTS_MAX", 1)
    scene = Scene(RING)
    scene.ring.done(0, KEYSPACE.format("frail").replace("3", "1") + f" AND consistency = '{kind}'")
    view = scene.ring.node(0).view
    holders = view.placements(view.schema.keyspaces["frail"])[0].ownership()
    scene.ring.kill(max(map(scene.ring.index, holders)))
    error = scene.outcome(scene.start())
    assert telling in str(error)
    assert "--without frail" in str(error)
    assert scene.holding() == []
    assert rows_in(scene.outcome(scene.start(without=("frail",))), "ks", "t") == ALL


def test_a_cut_has_the_moments_before_a_merge() -> None:
    scene = Scene(LED + " AND sharding = {'by': 'key', 'key': 'bigint', 'at': [6]}")
    ring, node = scene.ring, scene.ring.node(0)
    ring.run_for(1)
    before_us = node.ports.clock.wall_us()
    ring.run_for(1)
    update = f"UPDATE ks.t SET n = {{}} WHERE p IN {tuple(range(PARTITIONS))} AND id = 0"
    ring.done(0, update.format(50))
    node.range_store.auto_merge.merge(max(node.view.ranges), lambda _: None)
    assert ring.world.run_until(lambda: len(node.view.ranges) == 1, 10)
    ring.done(0, update.format(60))
    taken = scene.outcome(scene.start())
    assert earliest_us(taken, "ks") <= before_us
    assert rows_in(taken, "ks", "t", before_us) == ALL
    assert rows_in(taken, "ks", "t") == [{"n": 60}] * PARTITIONS
