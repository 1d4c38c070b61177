"""A cluster starts on the disks of an earlier release, on virtual time.

If these fail, a migrated cluster never serves, serves under the old rules, or harms the nodes that weren't stopped.
"""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.harness.virtual_ring import LOSE, PASS, Ring, as_int

from ourodb.cluster.gossip import features
from ourodb.cluster.gossip.features import RELEASE_1, RELEASE_2, RELEASE_7, RELEASE_8
from ourodb.cluster.metadata.commands import AllKnow, PauseHealing
from ourodb.cluster.metadata.snapshot import encode_view
from ourodb.cluster.peer.messages import Verb
from ourodb.cluster.raft.log import Stored
from ourodb.cluster.raft.messages import Snapshot
from ourodb.errors import OuroError
from ourodb.node.migrations.old_keys import KEYS_SPELLED, LOOK_EVERY_MS
from ourodb.replication.peer_admission import TOO_OLD_MS
from ourodb.storage.engine import families
from ourodb.storage.engine.families import FORMAT_KEY, METADATA

pytestmark = pytest.mark.slow

SCANS_S = 3 * LOOK_EVERY_MS / 1000


class Stopped(Ring):
    """A stopped cluster with one row, whose logs and stores are as an earlier release leaves them.

    Attributes:
        older: the machines whose handshakes name the earlier release's level.
        epoch: of the logs' last entry.
    """

    def __init__(self, nodes=3, level=RELEASE_7, before_stop=lambda ring: None):
        super().__init__(nodes)
        self.set_up(
            "CREATE TABLE ks.t (k int PRIMARY KEY, v int)",
            "INSERT INTO ks.t (k, v) VALUES (1, 7)",
            factor=min(nodes, 3),
        )
        self.run_for(3)
        before_stop(self)
        self.older = set()
        self.epoch = self.node(0).view.epoch
        for machine in self.machines:
            node = self.node(machine.index)
            view, term = replace(node.view, feature_level=level, all_serve=False), node.metadata.term
            snapshot = Snapshot(view.epoch, term, view.voters, encode_view(view))
            node.metadata._consensus.log.replace(Stored(term, None, snapshot, ()))
            node.ports.store.apply([(METADATA, FORMAT_KEY, b"5"), (METADATA, KEYS_SPELLED, None)])
            node.ports.store.sync_now()
            machine.refuses = self._refuses
        for machine in self.machines:
            machine.kill()
        self._clients.clear()

    def _refuses(self, mine, theirs, address, called):
        is_mine_old, is_theirs_old = (
            self.world.network.machines[program.node.peer].index in self.older for program in (mine, theirs)
        )
        level = RELEASE_7 if is_theirs_old and not is_mine_old else RELEASE_8
        return mine.node.admit(theirs.node.identity.host_id, address, called, level)

    def boot(self, *indexes):
        for index in indexes:
            self.machines[index].start()
        assert self.world.run_until(lambda: all(self.machines[index].is_ready for index in indexes), 10)

    def serves_within(self, seconds, *indexes):
        return self.world.run_until(
            lambda: not any(self.node(at).reason_to_wait() for at in indexes), seconds
        )

    def commands(self, index):
        """Of the entries since the stop."""
        entries = self.node(index).metadata.last_entries(50)
        return [each.text for each in entries if each.index > self.epoch and each.text != "new leader"]

    def stored(self, index, key):
        return self.node(index).ports.store.get(METADATA, key)


@pytest.mark.parametrize("level", [RELEASE_1, RELEASE_2, RELEASE_7])
@pytest.mark.parametrize("nodes", [1, 2, 4])
def test_all_nodes_reach_the_level_and_serve(nodes, level):
    ring, everyone = Stopped(nodes, level), range(nodes)
    ring.boot(*everyone)
    assert ring.serves_within(5, *everyone)
    for index in everyone:
        view = ring.node(index).view
        assert (view.feature_level, view.all_serve, ring.stored(index, FORMAT_KEY)) == (RELEASE_8, True, b"6")
    assert ring.world.run_until(ring.is_whole, 5)
    assert as_int(ring.done(0, "SELECT v FROM ks.t WHERE k = 1").rows[0][0]) == 7


@pytest.mark.parametrize("holds_upgrade", [False, True])
def test_a_new_cluster_is_founded_at_the_level_with_all_serving(holds_upgrade):
    ring = Ring(holds_upgrade=holds_upgrade)
    for index in range(3):
        node = ring.node(index)
        assert (node.view.feature_level, node.view.all_serve) == (RELEASE_8, True)
        assert (node.reason_to_wait(), node.upgrade.is_finished) == ("", True)


def test_the_level_precedes_every_command_and_waits_for_no_dead_member():
    ring = Stopped()
    ring.boot(0, 1)
    levels = []

    def pause(outcome=None):
        if outcome is None or isinstance(outcome, OuroError):
            ring.node(0).metadata.submit_member(PauseHealing(True), pause)

    ring.node(0).metadata.listen(lambda view, events: levels.append(view.feature_level))
    pause()
    assert ring.serves_within(8, 0, 1)
    assert ring.world.run_until(lambda: ring.node(0).view.is_healing_paused, 5)
    assert levels == [RELEASE_8, RELEASE_8]
    assert len(ring.commands(0)) == 2
    ring.boot(2)
    assert ring.serves_within(5, 2)


def test_a_minority_waits_and_can_recover_from_the_loss_of_the_others():
    ring = Stopped()
    ring.boot(0)
    assert not ring.serves_within(15, 0)
    assert "voters (nodes 1, 2, 3)" in ring.node(0).reason_to_wait()
    assert "ouro metadata recover" in ring.node(0).reason_to_wait()
    ring.node(0).metadata.recover_majority()
    assert ring.serves_within(8, 0)


@pytest.mark.parametrize("loses_power", [False, True], ids=["is stopped", "falls silent"])
@pytest.mark.parametrize("nodes", [2, 3], ids=["the only voter", "a majority"])
def test_nodes_wait_until_the_last_one_of_the_earlier_release_is_stopped(nodes, loses_power):
    ring, last = Stopped(nodes), nodes - 1
    ring.older = {last}
    ring.boot(*range(nodes))
    assert not ring.serves_within(30, 0)
    host, port = ring.machines[last].address
    assert f"stop node {ring.id(last)} ({host}:{port})" in ring.node(0).reason_to_wait()
    assert ring.commands(0) == []
    ring.kill(last, with_machine=loses_power)
    assert ring.serves_within(TOO_OLD_MS / 1000 + 1 if loses_power else 3, *range(last))


def test_the_time_in_which_a_member_ran_the_earlier_release_does_not_count_for_its_eviction():
    ring, old = Stopped(4), 3
    ring.older = {old}
    for machine in ring.machines:
        machine.heal_after_s = 20
    ring.boot(0, 1, 2, 3)
    ring.run_for(40)
    ring.machines[old].kill()
    assert ring.serves_within(5, 0, 1, 2)
    ring.run_for(10)
    assert (len(ring.node(0).view.members), dict(ring.node(0).view.suspects)) == (4, {})


def test_a_migrated_cluster_serves_beside_a_member_that_returns_with_the_earlier_release():
    ring = Stopped()
    ring.boot(0, 1)
    assert ring.serves_within(8, 0, 1)
    ring.older = {2}
    ring.boot(2)
    ring.run_for(3)
    assert ring.node(0).foundation.peer_admission.too_old == [ring.id(2)]
    assert ring.node(2).view.feature_level == RELEASE_7
    ring.done(0, "CREATE TABLE ks.later (k int PRIMARY KEY)")


def test_old_keys_are_looked_for_until_every_member_has_delivered_its_hints():
    def leave_a_hint(ring):
        ring.fate = lambda message: LOSE if message.receiver == 0 and not message.is_reply else PASS
        ring.done(2, "INSERT INTO ks.t (k, v) VALUES (2, 8)")
        assert ring.world.run_until(lambda: ring.node(2).hints.total, 20)

    ring = Stopped(before_stop=leave_a_hint)
    ring.fate = lambda message: LOSE if message.verb == Verb.HINT else PASS
    ring.boot(0, 1)
    ring.run_for(SCANS_S)
    assert ring.stored(0, KEYS_SPELLED) is None, "a member hasn't been heard"
    ring.boot(2)
    ring.run_for(SCANS_S)
    assert ring.stored(0, KEYS_SPELLED) is None, "it has a hint"
    ring.let_all_pass()
    assert ring.world.run_until(lambda: ring.stored(0, KEYS_SPELLED), 2 * SCANS_S)
    assert ring.here(0, "t", 2) is not None


@pytest.mark.parametrize("is_held", [False, True])
@pytest.mark.parametrize("count", [1, 3])
def test_a_later_release_is_started_node_by_node_and_may_be_held(monkeypatch, count, is_held):
    ring, later = Ring(count), RELEASE_8 + 1
    monkeypatch.setattr(features, "NEWEST", later)
    monkeypatch.setattr(families, "FORMAT", 7)

    def levels_and_formats():
        nodes = [ring.node(index) for index in range(count)]
        return {(node.view.feature_level, node.ports.store.get(METADATA, FORMAT_KEY)) for node in nodes}

    for machine in ring.machines:
        assert levels_and_formats() == {(RELEASE_8, b"6")}
        ring.kill(machine.index)
        machine.holds_upgrade = is_held
        ring.start(machine.index)
        assert ring.node(machine.index).reason_to_wait() == ""
        ring.run_for(8)
    if is_held:
        assert levels_and_formats() == {(RELEASE_8, b"6")}
        assert ring.node(0).upgrade.holders() == [*range(1, count + 1)]
        ring.node(0).metadata.submit_member(AllKnow(later), lambda outcome: None)
        ring.run_for(3)
    assert levels_and_formats() == {(later, b"7")}
