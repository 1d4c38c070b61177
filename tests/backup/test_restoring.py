"""A restore from a backup inside the nodes, on virtual time: what it does to the schema, and who has its rows.

If this fails, a restore destroys what the operator didn't name, or a replica lacks restored rows without an error.
"""

from __future__ import annotations

import copy
from collections.abc import Callable

import msgspec
import pytest
from tests.backup.restores import Backup, Loader
from tests.harness.keyspaces import keyspace_cql
from tests.harness.virtual_ring import LOSE, PASS, Ring, as_int, everything_passes
from tests.replication.ranges.placement.keyspaces import create, ids, lead_all, return_by_snapshot

from ourodb.backup.load.messages import Begin, Begun, Roles
from ourodb.backup.load.requests import begin, bring_roles
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.cluster.metadata.commands import ChangeAccess, RemoveMember
from ourodb.cluster.metadata.history import keyspace_at
from ourodb.cluster.metadata.snapshot import decode_view, encode_view
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.auth.changes import CreateRole, Grant
from ourodb.cql.auth.model import Role
from ourodb.cql.schema.model import EVENTUAL, GLOBAL
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import InvalidRequest
from ourodb.storage.engine.families import DATA, EXPIRY
from ourodb.storage.purge.purge import purge

pytestmark = pytest.mark.slow

IDS = list(range(12))
ALL_IDS = "SELECT id FROM ks.notes"


class Cluster(Ring):
    """A ring whose keyspace ``ks`` has the table ``notes`` with some rows, and whose nodes have loaders."""

    def __init__(self, nodes: int, consistency: str = GLOBAL) -> None:
        super().__init__(nodes)
        self.backups: dict[str, Backup] = {}
        self.loaders = [Loader(self.node(index), self.backups) for index in range(nodes)]
        create(self, consistency) if nodes > 1 else self._create_alone(consistency)
        rows = [f"INSERT INTO ks.notes (id, value) VALUES ({id}, 1);" for id in IDS]
        self.done(0, f"BEGIN UNLOGGED BATCH {' '.join(rows)} APPLY BATCH")

    def _create_alone(self, consistency: str) -> None:
        self.done(0, keyspace_cql("ks", 1, f"consistency = '{consistency}'"))
        self.done(0, "CREATE TABLE ks.notes (id int PRIMARY KEY, value int)")

    def start(self, index: int) -> None:
        """It is back, and its loader is paused."""
        super().start(index)
        self.loaders[index] = Loader(self.node(index), self.backups, is_paused=True)

    def back_up(self) -> Backup:
        self.run_for(0.3)
        name = str(len(self.backups))
        self.backups[name] = Backup(self.node(0), "ks", name)
        return self.backups[name]

    def outcome(self, act: Callable[[Callable[[object], None]], None]) -> object:
        outcomes: list[object] = []
        self.node(0).ports.scheduler.soon(lambda: act(outcomes.append))
        assert self.world.run_until(lambda: bool(outcomes), 30)
        return outcomes[0]

    def begin(self, request: Begin) -> Begun:
        outcome = self.outcome(lambda done: begin(self.node(0), request, done))
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def end(self, index: int = 0) -> None:
        assert self.world.run_until(lambda: self.node(index).view.restores.run is None, 30)

    def restore(self, request: Begin) -> Begun:
        begun = self.begin(request)
        self.end()
        assert self.node(0).view.restores.last.error == ""
        return begun

    def hold_the_end(self, patch: pytest.MonkeyPatch, request: Begin) -> range:
        """Begin a restore, and return its incarnations once all is loaded. It ends after ``patch.undo``."""
        patch.setattr(type(self.loaders[0].restorer), "_may_finish", lambda self, run: False)
        self.begin(request)
        assert self.world.run_until(
            lambda: all(one.is_done for one in self.loaders[0].restorer.state().nodes), 30
        )
        return self.node(0).view.restores.reserved

    def stored(self, index: int, incarnation: int) -> int:
        bounds = [(incarnation + more).to_bytes(4, "big") for more in (0, 1)]
        return len(list(self.node(index).rows.store.scan(DATA, *bounds)))

    def ids_here(self, index: int) -> list[int]:
        return [id for id in IDS if (self.here(index, "notes", id) or {}).get("value")]

    def await_replicas(self, index: int) -> None:
        replicas = self.node(index).range_store.replicas.values()
        assert self.world.run_until(lambda: all(replica.can_give for replica in replicas), 30)


def test_a_table_is_replaced_as_by_drop_and_create_and_keeps_its_grants() -> None:
    ring = Cluster(1)
    ring.done(0, "CREATE INDEX by_value ON ks.notes (value)")
    view = "SELECT * FROM ks.notes WHERE value IS NOT NULL AND id IS NOT NULL PRIMARY KEY (value, id)"
    ring.done(0, f"CREATE MATERIALIZED VIEW ks.sorted AS {view}")
    backup, node = ring.back_up(), ring.node(0)
    for statement in ("DELETE FROM ks.notes WHERE id = 3", "ALTER TABLE ks.notes ADD later int"):
        ring.done(0, statement)
    ring.done(0, "CREATE TABLE ks.others (id int PRIMARY KEY)")
    for change in (CreateRole(Role("ann")), Grant("ann", "data/ks/notes", ("SELECT",))):
        ring.outcome(lambda done, change=change: node.metadata.submit_member(ChangeAccess(change), done))
    prepared = "SELECT * FROM ks.notes WHERE id = 3"
    assert ring.reply(ring.ask(0, prepared, is_prepared=True)).rows == []
    before, before_us, events = node.view.schema.table("ks", "notes"), node.ports.clock.wall_us(), []
    node.metadata.listen(lambda view, told: events.extend(f"{one.change} {one.name}" for one in told))

    assert ring.restore(backup.request("notes")).dropped == ("ks.notes",)
    assert events == ["DROPPED sorted", "DROPPED notes", "CREATED notes", "CREATED sorted"]
    assert [[*map(as_int, row)] for row in ring.reply(ring.ask(0, prepared, is_prepared=True)).rows] == [
        [3, 1]
    ]
    for found in ("notes", "sorted"):
        assert sorted(ids(ring, 0, f"SELECT id FROM ks.{found} WHERE value = 1")) == IDS
    assert node.view.schema.table("ks", "notes").id != before.id
    assert node.view.schema.table("ks", "others") is not None
    assert node.view.access.may("ann", "SELECT", "data/ks/notes")
    assert keyspace_at(node.view, "ks", before_us).tables["notes"].incarnation == before.incarnation
    assert ring.stored(0, before.incarnation) >= len(IDS)
    assert decode_view(encode_view(node.view)) == node.view
    for statement in ("UPDATE ks.notes SET value = 2 WHERE id = 3", "TRUNCATE ks.notes"):
        ring.done(0, statement)
        assert "restored from a backup" in str(ring.run(0, f"{ALL_IDS} AS OF {before_us // 1000}").error)


def test_only_a_whole_keyspace_with_replace_loses_what_is_newer() -> None:
    ring = Cluster(1, EVENTUAL)
    backup, node = ring.back_up(), ring.node(0)
    ring.done(0, "CREATE TYPE ks.place (x int)")
    ring.done(0, "CREATE TABLE ks.others (id int PRIMARY KEY, at place)")
    with pytest.raises(InvalidRequest, match=r"has a table ks\.notes.*--replace"):
        ring.begin(backup.request(replace=False))
    epoch, check = node.view.epoch, msgspec.structs.replace(backup.request(), check_only=True)
    assert ring.begin(check) == Begun(0, dropped=("ks.notes", "ks.others"))
    assert node.view.epoch == epoch
    ring.done(0, "DROP TABLE ks.notes")
    ring.restore(backup.request(replace=False))
    assert sorted(node.view.schema.keyspaces["ks"].tables) == ["notes", "others"]
    assert ring.restore(backup.request(name="copy")).created == ("copy",)
    assert sorted(ids(ring, 0, "SELECT id FROM copy.notes")) == IDS
    ring.restore(backup.request())
    keyspace = node.view.schema.keyspaces["ks"]
    assert (list(keyspace.tables), list(keyspace.types)) == (["notes"], [])
    assert sorted(ids(ring, 0, ALL_IDS)) == IDS


def test_a_table_gets_the_fields_that_its_types_have_gained(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = Cluster(1, EVENTUAL)
    ring.done(0, "CREATE TYPE ks.place (x int)")
    ring.done(0, "CREATE TABLE ks.visits (id int, at frozen<place>, near place, PRIMARY KEY (id, at))")
    ring.done(0, "INSERT INTO ks.visits (id, at, near) VALUES (1, {x: 2}, {x: 3})")
    backup = ring.back_up()
    ring.done(0, "DROP TABLE ks.visits")
    ring.done(0, "ALTER TYPE ks.place ADD y int")
    ring.hold_the_end(monkeypatch, backup.request("visits"))
    ring.done(0, "ALTER TYPE ks.place ADD z int")
    assert "has to wait for the restore" in str(ring.run(0, "ALTER TYPE ks.place RENAME x TO w").error)
    monkeypatch.undo()
    ring.end()
    ring.done(0, "UPDATE ks.visits SET near.z = 4 WHERE id = 1 AND at = {x: 2}")
    rows = ring.done(0, "SELECT at.x, near.x, near.z FROM ks.visits").rows
    assert [[*map(as_int, row)] for row in rows] == [[2, 3, 4]]
    ring.done(0, "ALTER TYPE ks.place RENAME x TO w")
    with pytest.raises(InvalidRequest, match=r"ks\.place isn't that of the backup, whose fields are x int"):
        ring.begin(backup.request("visits"))


def test_what_could_not_end_does_not_begin(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = Cluster(1, EVENTUAL)
    ring.done(0, "CREATE INDEX by_value ON ks.notes (value)")
    backup = ring.back_up()
    ring.done(0, "DROP TABLE ks.notes")
    ring.done(0, "CREATE TABLE ks.others (id int PRIMARY KEY, value int)")
    ring.done(0, "CREATE INDEX by_value ON ks.others (value)")
    with pytest.raises(InvalidRequest, match=r"two indexes would have the name ks\.by_value"):
        ring.begin(backup.request("notes"))
    for limit, value, told in (
        ("RAFT_ENTRY_BYTES_MAX", 300, "fewer at a time"),
        ("TABLES_MAX", 1, "more than 1"),
    ):
        with monkeypatch.context() as patch, pytest.raises(InvalidRequest, match=told):
            patch.setattr(limits, limit, value)
            ring.begin(backup.request(name="copy"))
    assert "copy" not in ring.node(0).view.schema.keyspaces
    ring.done(0, "DROP KEYSPACE ks")
    ring._create_alone(GLOBAL)
    with pytest.raises(InvalidRequest, match="another kind or sharding"):
        ring.begin(backup.request())
    backup.at_us += 3_600 * MICROS
    with pytest.raises(InvalidRequest, match="in the future"):
        ring.begin(backup.request(name="copy"))


def test_a_restore_ends_after_its_moment_so_that_later_writes_win() -> None:
    ring = Cluster(1)
    backup = ring.back_up()
    backup.at_us += 3 * MICROS
    ring.restore(backup.request())
    ring.done(0, "UPDATE ks.notes SET value = 2 WHERE id = 0")
    assert ids(ring, 0, "SELECT writetime(value) FROM ks.notes WHERE id = 0")[0] > backup.at_us


@pytest.mark.parametrize("ending", ["cancel", "DROP KEYSPACE ks"])
def test_loaded_rows_stay_until_the_restore_is_cancelled(
    monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    ring = Cluster(1, EVENTUAL)
    ring.done(0, "UPDATE ks.notes USING TTL 100 SET value = 1 WHERE id = 0")
    backup = ring.back_up()
    ring.done(0, "DROP TABLE ks.notes")
    request = backup.request("notes")
    (incarnation,) = ring.hold_the_end(monkeypatch, request)
    assert ring.begin(request).is_joined
    with pytest.raises(InvalidRequest, match="another restore is under way"):
        ring.begin(backup.request(name="copy"))
    assert "would drop the table ks.notes" in str(
        ring.run(0, "CREATE TABLE ks.notes (id int PRIMARY KEY)").error
    )
    ring.done(0, "CREATE TABLE ks.others (id int PRIMARY KEY)")
    ring.kill(0, with_machine=True)
    ring.start(0)
    node, restorer = ring.node(0), ring.loaders[0].restorer
    assert (ring.stored(0, incarnation), restorer.work().tables) == (len(IDS), ())
    list(purge(node.rows, node.ports.clock.wall_us() // MICROS + 100 * 86_400))
    due = [key[4:8] for key, _ in node.rows.store.scan(EXPIRY, b"", b"\xff" * 5)]
    assert due == [incarnation.to_bytes(4, "big")]
    ring.outcome(lambda done: restorer.cancel(0, "", done)) if ending == "cancel" else ring.done(0, ending)
    assert restorer.state().restore is None
    assert restorer.state().last.error
    late = next(backup.pieces("notes", incarnation))
    assert "is over" in str(ring.outcome(lambda done: restorer.take(late, done)))
    assert ring.stored(0, incarnation) == 0


def test_only_missing_roles_are_created() -> None:
    ring = Cluster(1, EVENTUAL)
    node, ann = ring.node(0), Role("ann", password="new")
    ring.outcome(lambda done: node.metadata.submit_member(ChangeAccess(CreateRole(ann)), done))
    roles = (
        Role("ann", is_superuser=True),
        Role("bob", can_login=True, member_of=("ann", "staff")),
        Role("staff"),
    )
    asked = Roles(roles, (("ann", "data", ("MODIFY",)), ("staff", "data/ks", ("SELECT",))))
    assert ring.outcome(lambda done: bring_roles(node, asked, done)) == ["bob", "staff"]
    assert ring.outcome(lambda done: bring_roles(node, asked, done)) == []
    access = node.view.access
    assert access.roles["ann"] == ann
    assert access.may("bob", "SELECT", "data/ks/notes")
    assert not access.may("bob", "MODIFY", "data/ks/notes")


@pytest.mark.parametrize("ending", ["finish", "cancel"])
def test_roles_keep_no_grant_on_what_is_not_restored(monkeypatch: pytest.MonkeyPatch, ending: str) -> None:
    ring = Cluster(1, EVENTUAL)
    backup, node = ring.back_up(), ring.node(0)
    ring.done(0, "DROP TABLE ks.notes")
    ring.hold_the_end(monkeypatch, backup.request("notes"))
    named = ("data/ks/*", "data/ks/notes", "data/ks/later", "data/other", "functions/other", "roles/nobody")
    asked = Roles((Role("ann"),), tuple(("ann", resource, ("ALTER",)) for resource in named))
    ring.outcome(lambda done: bring_roles(node, asked, done))
    assert [resource for _, resource in node.view.access.grants] == [*named[:2]]
    if ending == "cancel":
        ring.outcome(lambda done: ring.loaders[0].restorer.cancel(0, "", done))
    monkeypatch.undo()
    ring.end()
    assert [resource for _, resource in node.view.access.grants] == [*named[: 1 + (ending == "finish")]]


@pytest.mark.parametrize("consistency", [EVENTUAL, GLOBAL])
def test_a_restore_ends_while_a_dead_node_is_removed(consistency: str) -> None:
    ring = Cluster(4, consistency)
    ring.run_for(0.3)
    backup = ring.backups["0"] = Backup(ring.node(0), "ks", "0")
    for index in (1, 2):
        backup._store.apply([(DATA, *pair) for pair in ring.node(index).rows.store.scan(DATA, b"", b"\xff")])
    dead = ring.node(0).view.members[ring.id(3)]
    ring.kill(3)
    ring.begin(backup.request())
    ring.run_for(1)
    ring.outcome(lambda done: ring.node(0).metadata.submit_member(RemoveMember(dead.host_id), done))
    assert ring.world.run_until(lambda: dead.id not in ring.node(0).view.members, 60)
    for index in range(3):
        ring.end(index)
        ring.await_replicas(index)
        assert ring.ids_here(index) == IDS


def test_a_dead_leader_gets_the_rows_though_its_log_is_longer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RESTORE_DOWN_MS", 500)
    ring = Cluster(3)
    backup = ring.back_up()
    lead_all(ring, 2, "ks")
    ring.fate = lambda message: LOSE if message.sender == 2 else PASS
    for _ in range(5):
        ring.ask(2, "UPDATE ks.notes SET value = 2 WHERE id = 0")
        ring.run_for(0.02)
    ring.kill(2)
    ring.fate = everything_passes
    ring.restore(backup.request())
    ring.start(2)
    assert ring.world.run_until(lambda: ring.node(2).view.restores.last is not None, 10)
    ring.await_replicas(2)
    assert ring.ids_here(2) == IDS


def test_on_the_ring_a_dead_node_holds_the_restore_up_and_is_named() -> None:
    ring = Cluster(3, EVENTUAL)
    backup = ring.back_up()
    dead = ring.id(2)
    ring.kill(2)
    ring.begin(backup.request())
    ring.run_for(limits.RESTORE_DOWN_MS / 1000 + 2)
    state = ring.loaders[0].restorer.state()
    assert f"waits for node {dead} (" in state.waits_for
    assert [(one.is_up, one.is_done) for one in state.nodes].count((True, True)) == 2
    ring.start(2)
    ring.loaders[2].is_paused = False
    ring.end(2)
    assert ring.ids_here(2) == IDS


@pytest.mark.parametrize("by_snapshot", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_with_leaders_a_dead_node_gets_the_rows_from_the_others(
    monkeypatch: pytest.MonkeyPatch, by_snapshot: bool
) -> None:
    monkeypatch.setattr(limits, "RESTORE_DOWN_MS", 500)
    if by_snapshot:
        monkeypatch.setattr(limits, "METADATA_ENTRIES_PER_SNAPSHOT", 2)
    ring = Cluster(3)
    backup = ring.back_up()
    ring.done(0, "DROP TABLE ks.notes")
    ring.kill(2)
    ring.restore(backup.request())
    ring.fate = lambda message: LOSE if message.verb == Verb.REFILL else PASS
    return_by_snapshot(ring, 2) if by_snapshot else ring.start(2)
    assert ring.world.run_until(lambda: ring.node(2).view.schema.table("ks", "notes") is not None, 10)
    assert sorted(as_int(row[0]) for row in ring.done(2, ALL_IDS, Consistency.ONE).rows) == IDS
    ring.kill(2, with_machine=True)
    ring.fate = everything_passes
    ring.start(2)
    ring.await_replicas(2)
    assert ring.ids_here(2) == IDS


def test_a_source_that_has_not_heard_of_the_end_gives_no_empty_table(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = Cluster(3)
    lagging = next(index for index in (1, 2) if not ring.node(index).metadata.leads)
    fetching = 3 - lagging
    lead_all(ring, lagging, "ks")
    ring.hold_the_end(monkeypatch, ring.back_up().request())
    ring.lagging.add(lagging)
    monkeypatch.undo()
    ring.end(fetching)
    for replica in ring.node(fetching).range_store.replicas.values():
        replica.lifecycle.fetch_anew(ring.id(lagging))
    ring.await_replicas(fetching)
    assert ring.ids_here(fetching) == IDS


def test_a_fetch_that_began_before_the_end_keeps_no_loaded_row(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = Cluster(3)
    lead_all(ring, 0, "ks")
    (incarnation,) = ring.hold_the_end(monkeypatch, ring.back_up().request())
    ring.fate = lambda message: LOSE if message.verb == Verb.REFILL else PASS
    for replica in ring.node(2).range_store.replicas.values():
        replica.lifecycle.fetch_anew(ring.id(0))
    ring.run_for(0.2)
    monkeypatch.undo()
    for index in range(3):
        ring.end(index)
    key = incarnation.to_bytes(4, "big") + ring.position("notes", 0)
    for index in (0, 1):
        # As if it had been deleted, and its tombstone purged.
        ring.node(index).rows.store.delete_range(DATA, key, key + b"\xff")
    ring.fate = everything_passes
    ring.await_replicas(2)
    assert ring.ids_here(2) == IDS[1:]


@pytest.mark.parametrize("consistency", [EVENTUAL, pytest.param(GLOBAL, marks=pytest.mark.slow)])
def test_a_node_keeps_only_what_it_holds_at_the_end(
    monkeypatch: pytest.MonkeyPatch, consistency: str
) -> None:
    ring = Cluster(3, consistency)
    (incarnation,) = ring.hold_the_end(monkeypatch, ring.back_up().request())
    ring.done(0, "ALTER KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")

    def has_moved() -> bool:
        view = ring.node(0).view
        placement, after = view.placements(view.schema.keyspaces["ks"])
        return after is None and all(replicas.total == 1 for replicas in placement.sets)

    assert ring.world.run_until(has_moved, 60)
    assert [ring.stored(index, incarnation) for index in range(3)] == [len(IDS)] * 3
    monkeypatch.undo()
    for index in range(3):
        ring.end(index)
    assert sum(ring.stored(index, incarnation) for index in range(3)) == len(IDS)
    assert sorted(ids(ring, 0, ALL_IDS)) == IDS


def test_a_replica_on_the_ring_that_lost_its_loaded_rows_is_repaired(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = Cluster(3, EVENTUAL)
    backup = ring.back_up()
    ring.node(2).ports.store.settle()
    earlier = copy.deepcopy(ring.machines[2].disk.content)
    ring.hold_the_end(monkeypatch, backup.request())
    ring.kill(2)
    monkeypatch.undo()
    ring.end()
    ring.machines[2].disk.wipe()
    ring.machines[2].disk.content = earlier
    ring.start(2)
    assert ring.world.run_until(lambda: ring.node(2).view.restores.last is not None, 30)
    assert ring.world.run_until(lambda: ring.node(2).repairs.progress.is_counted, 30)
    ring.run_for(5)
    assert ring.ids_here(2) == IDS
