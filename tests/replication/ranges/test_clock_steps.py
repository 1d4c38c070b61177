"""Steps of the clocks, on virtual time. The judge is the simulator's own time, which no step touches.

If this fails, a short error of the time server expires rows or history, a time names the wrong commits, or a backup
can't be restored.
"""

from __future__ import annotations

import re

import pytest
from tests.backup.restores import Backup, Loader
from tests.harness.seated import Seated, key
from tests.harness.virtual_ring import Ring

from ourodb.backup.load.requests import begin
from ourodb.base import limits
from ourodb.base.ports import MICROS, NodeId
from ourodb.cql.schema.names import POSTGRES_KEYSPACE
from ourodb.cql.wire.codes import Consistency
from ourodb.server.admin.clock import clock_report, warnings_of_lead, warnings_of_step
from ourodb.sim.clock import EPOCH_US

pytestmark = pytest.mark.slow

HOUR_S, DAY_S, YEAR_S = 3_600, 86_400, 365 * 86_400
KEYSPACE = (
    "CREATE KEYSPACE ks WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': {}}}"
    " AND consistency = 'global' AND history_seconds = 60"
)


class Cluster(Seated):
    """One value is written to a key of PostgreSQL and to a row of CQL, with a TTL of an hour."""

    def __init__(self, nodes: int = 3, *, holds_steps: bool = True) -> None:
        super().__init__(nodes, holds_clock_steps=holds_steps)
        self.done(0, KEYSPACE.format(nodes))
        self.done(0, "CREATE TABLE ks.t (id int PRIMARY KEY, n int)")
        self.run_for(3)
        self.value = 0

    def step(self, by_s: int, *indexes: int) -> None:
        for index in indexes or range(len(self.machines)):
            self.machines[index].jump(by_s * MICROS)

    def true_us(self) -> int:
        return EPOCH_US + self.world.loop.now_ns // 1000

    def errors_s(self) -> list[int]:
        """How far each node's time is from the true one."""
        nodes = [self.node(each.index) for each in self.machines]
        return [round((node.ports.clock.wall_us() - self.true_us()) / MICROS) for node in nodes]

    def write(self) -> tuple[int, int]:
        """Write the next value; return it, and a true time that lies a second from any write."""
        self.value += 1
        self.connect().commit({key(1): bytes([self.value])})
        self.done(0, f"UPDATE ks.t USING TTL {HOUR_S} SET n = {self.value} WHERE id = 1")
        self.run_for(1)
        time_us = self.true_us()
        self.run_for(1)
        return self.value, time_us

    def as_of(self, time_us: int) -> int | None:
        """The value at a time, on which CQL and PostgreSQL's keys must agree; None: the time is refused."""
        reply = self.run(0, f"SELECT n FROM ks.t WHERE id = 1 AS OF {time_us // 1000}")
        moment = self.node(0).clock_watch.timeline().timestamp_of(time_us)
        if not isinstance(moment, int):
            assert re.search("ambiguous|still to come", str(reply.error))
            return None
        assert reply.error is None, reply.error
        [value] = self.connect().get(key(1), moment=moment)
        assert int.from_bytes(reply.rows[0][0], "big") == value[0]
        return value[0]

    def accept(self) -> None:
        self.until(lambda: self.node(0).foundation.time.step_us)
        self.run_for(6)
        self.submit(self.node(0).clock_watch.following())

    def restart_all(self, by_s: int) -> None:
        """The clocks are set while no node runs."""
        for machine in self.machines:
            machine.kill()
        self.step(by_s)
        self._clients.clear()
        for machine in self.machines:
            machine.start()
        self.until(lambda: all(each.is_ready for each in self.machines) and self.is_whole())
        self.run_for(3)
        self.take_seat(0)


@pytest.mark.parametrize(
    ("nodes", "by_s", "wrong"),
    [
        (3, DAY_S, ()),
        (3, -YEAR_S, ()),
        (3, 5, ()),
        (3, YEAR_S, (0,)),
        (3, -DAY_S, (1, 2)),
        (1, YEAR_S, ()),
        (1, -5, ()),
    ],
)
def test_a_short_step_leaves_no_trace(nodes: int, by_s: int, wrong: tuple[int, ...]) -> None:
    cluster = Cluster(nodes)
    written = [cluster.write()]
    cluster.step(by_s, *wrong)
    written += [cluster.write() for _ in range(5)]
    assert cluster.errors_s() == [0] * nodes
    assert bool(warnings_of_step(cluster.node(0))) == (wrong != (0,))
    cluster.step(-by_s, *wrong)
    written += [cluster.write() for _ in range(4)]
    assert [cluster.as_of(time_us) for _, time_us in written] == [value for value, _ in written]
    assert clock_report(cluster.node(0))["text"].count("\n") == 0


@pytest.mark.parametrize("by_s", [YEAR_S, -YEAR_S, HOUR_S])
def test_the_oracles_node_starts_under_the_wrong_clocks(by_s: int) -> None:
    cluster = Cluster()
    written = [cluster.write()]
    cluster.step(by_s)
    cluster.kill(0)
    cluster.start(0)
    cluster.lead(key(1), 0)
    cluster.take_seat(0)
    written.append(cluster.write())
    assert cluster.errors_s() == [0, 0, 0]
    cluster.step(-by_s)
    written += [cluster.write() for _ in range(4)]
    assert [cluster.as_of(time_us) for _, time_us in written] == [value for value, _ in written]


def test_a_node_that_starts_after_a_correction_refuses_the_times_since() -> None:
    cluster = Cluster()
    cluster.restart_all(HOUR_S)
    cluster.step(-HOUR_S)
    _, time_us = cluster.write()
    cluster.run_for(20)
    cluster.kill(0)
    cluster.start(0)
    cluster.run_for(2)
    assert not isinstance(cluster.node(0).clock_watch.timeline().timestamp_of(time_us), int)


def test_a_correction_that_reaches_the_log_late_names_the_commits_meanwhile() -> None:
    cluster = Cluster()
    cluster.restart_all(HOUR_S)
    cluster.step(-HOUR_S)
    cluster.run_for(12)
    node = cluster.node(0)
    command = node.clock_watch.following()
    cluster.run_for(2)
    value, time_us = cluster.write()
    cluster.soon(0, lambda: node.metadata.submit_member(command, lambda outcome: None))
    cluster.run_for(1)
    assert cluster.as_of(time_us) == value


def test_a_node_names_no_time_until_it_has_heard_the_clusters() -> None:
    cluster = Cluster()
    cluster.restart_all(HOUR_S)
    cluster.step(-HOUR_S)
    _, time_us = cluster.write()
    for index in range(3):
        cluster.kill(index)
    cluster.machines[0].start()
    cluster.run_for(2)
    assert "just started" in cluster.node(0).clock_watch.timeline().timestamp_of(time_us - MICROS).refusal


def test_as_of_waits_until_the_node_has_heard_the_clusters_time() -> None:
    cluster = Cluster()
    value, time_us = cluster.write()
    store, query = cluster.node(0).range_store, f"SELECT n FROM ks.t WHERE id = 1 AS OF {time_us // 1000}"
    store.is_time_settled = lambda: False
    assert "just started" in str(cluster.run(0, query).error)
    heard_us = cluster.true_us() + MICROS
    store.is_time_settled = lambda: cluster.true_us() >= heard_us
    assert cluster.as_of(time_us) == value
    assert cluster.true_us() >= heard_us


def test_a_node_refuses_recent_times_from_its_own_step_until_the_median_has_moved() -> None:
    cluster = Cluster()
    cluster.restart_all(HOUR_S)
    cluster.run_for(15)
    cluster.step(-HOUR_S, 0)
    for index in (1, 2):
        cluster.run_for(3)
        assert not isinstance(cluster.node(0).clock_watch.timeline().timestamp_of(cluster.true_us()), int)
        cluster.step(-HOUR_S, index)


def test_a_machine_that_was_paused_returns_to_the_others_time() -> None:
    cluster = Cluster(2)
    # To the node, an hour that its monotonic clock has missed looks as if only that clock were set back.
    time = cluster.node(1).foundation.time
    time._since_us -= HOUR_S * MICROS
    cluster.run_for(12)
    assert cluster.errors_s() == [0, 0]
    assert cluster.node(0).view.timeline.count == 0


def test_a_machine_that_was_paused_doesnt_take_the_others_timestamps_for_a_lead() -> None:
    cluster = Cluster()
    cluster.run_for(10)
    paused = cluster.machines[2]
    uptime_ns = paused.clock.monotonic_ns()
    paused.pause()
    written = [cluster.write() for _ in range(5)]
    # A hypervisor stops both clocks.
    missed_ns = paused.clock.monotonic_ns() - uptime_ns
    paused.clock.reboot(uptime_ns)
    paused.jump(-missed_ns // 1000)
    paused.resume()
    cluster.run_for(limits.CLOCK_PING_MS / 1000 + 1)
    written += [cluster.write() for _ in range(4)]
    assert cluster.errors_s() == [0, 0, 0]
    assert [cluster.as_of(time_us) for _, time_us in written] == [value for value, _ in written]
    assert cluster.node(0).view.timeline.count == 0


@pytest.mark.parametrize(("hosts", "is_step"), [("aaaabc", False), ("aaaaaa", True)])
def test_each_machine_has_one_vote(hosts: str, is_step: bool) -> None:
    ring = Ring(1, holds_clock_steps=True)
    [founder] = ring.machines
    for machine, host in zip(ring.world.add_machines(5, founder.build), hosts[1:], strict=True):
        machine.holds_clock_steps, machine.tokens = True, founder.tokens
        machine.host = founder.host if host == hosts[0] else host
        machine.start()
    assert ring.world.run_until(lambda: all(each.is_ready for each in ring.machines) and ring.is_whole(), 60)
    ring.run_for(3)
    for machine in ring.machines[:4]:
        machine.jump(HOUR_S * MICROS)
    ring.run_for(12)
    assert [bool(warnings_of_step(ring.node(index))) for index in range(6)] == [is_step] * 6
    assert all(
        abs(ring.node(index).ports.clock.wall_us() - ring.machines[5].clock.wall_us()) < MICROS
        for index in range(6)
    )


def test_a_join_names_a_time_that_has_come_and_has_the_last_commit_before_a_step_back() -> None:
    cluster = Cluster(1)
    cluster.restart_all(YEAR_S)
    value, _ = cluster.write()
    cluster.step(-YEAR_S)
    cluster.accept()
    cluster.run_for(1)
    node, times_us = cluster.node(0), []
    moments = node.processor.sql._moments
    cluster.soon(0, lambda: moments.of_keyspaces(["ks"], Consistency.QUORUM, times_us.append))
    cluster.until(lambda: times_us)
    assert times_us[0] <= node.ports.clock.wall_us()
    moment = node.view.timeline.timestamp_at(times_us[0])
    assert cluster.connect().get(key(1), moment=moment) == [bytes([value])]


@pytest.mark.parametrize("wrong_by_s", [30, -30])
def test_a_small_correction_is_followed_by_itself(wrong_by_s: int) -> None:
    cluster = Cluster()
    cluster.restart_all(wrong_by_s)
    cluster.run_for(2 * abs(wrong_by_s) + 10)
    cluster.step(-wrong_by_s)
    held = cluster.write()
    assert cluster.as_of(held[1]) is None
    cluster.run_for(limits.CLOCK_HOLD_S_MIN + 10)
    assert cluster.errors_s() == [0, 0, 0]
    written = [cluster.write() for _ in range(3)]
    assert [cluster.as_of(time_us) for _, time_us in (held, *written)] == [
        None,
        *(value for value, _ in written),
    ]


def test_a_step_of_days_waits_for_the_operator_and_then_spares_the_history() -> None:
    cluster = Cluster(1)
    value, time_us = cluster.write()
    moment = cluster.connect().moment()
    cluster.run_for(12)
    cluster.connect().commit({key(1): b"later"})
    cluster.step(YEAR_S)
    cluster.until(lambda: cluster.node(0).foundation.time.step_us)
    assert cluster.node(0).clock_watch.wait_us is None
    cluster.accept()
    cluster.run_for(5)
    assert cluster.errors_s() == [YEAR_S]
    assert cluster.connect().get(key(1), moment=moment) == [bytes([value])]
    assert cluster.as_of(time_us) == value


@pytest.mark.parametrize("is_restarted", [False, True], ids=["accepted", "restarted"])
def test_timestamps_that_are_a_year_ahead_name_times_and_expire(is_restarted: bool) -> None:
    cluster = Cluster()
    cluster.restart_all(YEAR_S)
    cluster.write()
    if is_restarted:
        cluster.restart_all(-YEAR_S)
    else:
        cluster.step(-YEAR_S)
        cluster.accept()
    cluster.until(lambda: cluster.node(0).view.timeline.count)
    cluster.run_for(3)
    assert cluster.errors_s() == [0, 0, 0]
    assert cluster.node(0).clock_watch.lead_us == pytest.approx(YEAR_S * MICROS, abs=30 * MICROS)
    assert "d ahead of the clocks, and run at half speed" in warnings_of_lead(cluster.node(0))[0]
    written = [cluster.write() for _ in range(3)]
    cluster.done(0, "TRUNCATE ks.t")
    assert [cluster.as_of(time_us) for _, time_us in written] == [value for value, _ in written]
    last_us = cluster.node(0).range_store.last_change_us()
    cluster.run_for(90)
    assert cluster.node(0).range_store._pasts["ks"].forgotten_us >= last_us - MICROS
    assert cluster.node(0).view.timeline.count == 1


def test_a_lead_of_unknown_age_refuses_all_earlier_times_and_excuses_no_other_step() -> None:
    cluster = Cluster(holds_steps=False)
    cluster.step(HOUR_S)
    cluster.run_for(7)
    _, during_us = cluster.write()
    cluster.run_for(20)
    cluster.step(-HOUR_S)
    cluster.run_for(7)
    for machine in cluster.machines:
        machine.holds_clock_steps = True
    cluster.restart_all(0)
    cluster.until(lambda: cluster.node(0).view.timeline.count)
    cluster.run_for(3)
    value, after_us = cluster.write()
    assert [cluster.as_of(during_us), cluster.as_of(after_us)] == [None, value]
    cluster.step(600)
    cluster.run_for(12)
    assert cluster.errors_s() == [0, 0, 0]


def test_a_start_with_a_dead_battery_is_corrected_at_once() -> None:
    cluster = Cluster(1)
    cluster.write()
    cluster.restart_all(-20 * YEAR_S)
    cluster.run_for(6)
    cluster.step(20 * YEAR_S)
    cluster.run_for(8)
    assert cluster.errors_s() == [0]
    assert not warnings_of_lead(cluster.node(0))
    value, time_us = cluster.write()
    assert cluster.as_of(time_us) == value


def test_a_backup_from_next_year_restores() -> None:
    source, target = Cluster(1), Cluster(1)
    source.restart_all(YEAR_S)
    committed_us = source.connect().commit({key(1): b"saved"})
    source.run_for(1)
    backup, node = Backup(source.node(0), POSTGRES_KEYSPACE, "0"), target.node(0)
    Loader(node, {backup.name: backup})
    target.soon(0, lambda: begin(node, backup.request(), lambda outcome: None))
    target.until(lambda: node.view.restores.last)
    target.take_seat(0)
    assert target.connect().get(key(1)) == [b"saved"]
    assert target.connect().commit({key(1): b"new"}) > committed_us
    assert target.connect().get(key(1)) == [b"new"]


def test_a_founder_with_a_wrong_clock_yields_to_those_who_join() -> None:
    ring = Ring(1, holds_clock_steps=True)
    [founder] = ring.machines
    founder.kill()
    founder.jump(-YEAR_S * MICROS)
    ring.start(0)
    ring.run_for(5)
    joining = ring.world.add_machines(2, founder.build)
    for machine in joining:
        machine.holds_clock_steps = True
        machine.start()
    ring.run_for(40)
    assert all(
        abs(ring.node(index).ports.clock.wall_us() - joining[0].clock.wall_us()) < MICROS
        for index in range(3)
    )


@pytest.mark.parametrize(("count", "by_s"), [(1, -30 * DAY_S), (2, 30 * DAY_S)])
def test_a_cluster_with_rows_doesnt_yield_to_those_who_join(count: int, by_s: int) -> None:
    cluster = Cluster(1)
    value, time_us = cluster.write()
    joining = cluster.world.add_machines(count, cluster.machines[0].build)
    for machine in joining:
        machine.holds_clock_steps = True
        machine.jump(by_s * MICROS)
        machine.start()
    cluster.run_for(20)
    assert cluster.errors_s() == [0] * (1 + count)
    for machine in joining:
        machine.jump(-by_s * MICROS)
    cluster.run_for(12)
    assert cluster.as_of(time_us) == value
    assert cluster.done(0, "SELECT n FROM ks.t").rows


def restarted_beside_a_wrong_clock(index: int) -> Cluster:
    """Node 1's clock is behind, node 2 is down, and one of the others has started since."""
    cluster = Cluster()
    cluster.step(-30, 1)
    cluster.run_for(12)
    cluster.kill(2)
    cluster.machines[index].kill()
    cluster.machines[index].start()
    cluster.run_for(12)
    return cluster


@pytest.mark.parametrize("index", [0, 1])
def test_one_wrong_clock_is_no_step_to_a_node_that_starts_while_another_is_down(index: int) -> None:
    cluster = restarted_beside_a_wrong_clock(index)
    for node in map(cluster.node, (0, 1)):
        assert not warnings_of_step(node)
        assert abs(node.ports.clock.wall_us() - cluster.true_us()) < MICROS


def test_nodes_that_keep_different_times_dont_drive_the_timestamps_ahead() -> None:
    cluster = restarted_beside_a_wrong_clock(1)
    # Node 1 has last heard the dead node while that one's clock was wrong, too.
    time = cluster.node(1).foundation.time
    time.heard(NodeId(3), 0)
    cluster.submit(cluster.node(1).clock_watch.following())
    for _ in range(20):
        cluster.run(0, "UPDATE ks.t SET n = 1 WHERE id = 1")
        cluster.run_for(4)
    assert cluster.node(0).ports.clock.wall_us() - time.wall_us() > 20 * MICROS
    assert not warnings_of_lead(cluster.node(0))
