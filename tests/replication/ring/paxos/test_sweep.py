"""Schedules in which Paxos states grow old, with production's limits. ``tests/sim/planted`` runs them with mistakes.

If this fails, states stay for ever, or their purge loses a write, revives a dead one, or refuses one that was applied.
"""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from tests.harness.virtual_ring import HOLD, LOSE, PASS, Message, Ring, everything_passes, losing
from tests.replication.ring.paxos.test_paxos import (
    COMMIT,
    PREPARE,
    PROPOSE,
    T,
    is_applied,
    jump_and_purge,
    put,
    read,
    without,
)

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import CasWriteUnknown

pytestmark = pytest.mark.slow

GRACE_S = 86_400
DUE_S = GRACE_S + limits.PURGE_MARGIN_S
TABLE = f"{T} WITH gc_grace_seconds = {GRACE_S}"
RAISE_GRACE = f"ALTER TABLE ks.t WITH gc_grace_seconds = {100 * GRACE_S}"
SELECT = "SELECT v FROM ks.t WHERE k = 1"


def new_ring(nodes: int = 3, table: str = TABLE, **options: int) -> Ring:
    ring = Ring(nodes, **options)
    ring.set_up(table, factor=min(nodes, 3))
    return ring


def age(ring: Ring, seconds: int, sweepers: Iterable[int] = range(3)) -> None:
    """All clocks go forward, and these nodes sweep."""
    jump_and_purge(ring, seconds)
    clocks = [ring.node(index).foundation.time for index in sweepers]
    first = ring.machines[0].clock
    assert ring.world.run_until(lambda: all(first.wall_us() - one.wall_us() < 10**7 for one in clocks), 30)
    for index in sweepers:
        for _ in ring.node(index).paxos_sweep.running():
            ring.node(index).settle()
            ring.run_for(0.005)


def stored(ring: Ring, index: int, prefix: bytes = b"paxos/") -> int:
    return len(list(ring.node(index).ports.store.scan(1, prefix, prefix + b"\xff")))


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize(("seconds", "left"), [(DUE_S - 30, 5), (DUE_S + 30, 0)])
def test_states_of_all_kinds_go_when_they_are_due(nodes: int, seconds: int, left: int) -> None:
    ring = new_ring(nodes)
    for key in range(5):
        assert is_applied(ring.run(0, put(7, key=key, above=key % 2 or None))) == (key % 2 == 0)
        ring.fate = losing(lambda message: message.verb in (PROPOSE, COMMIT) and message.receiver == 2)
    ring.fate = everything_passes
    age(ring, seconds, range(nodes))
    assert [stored(ring, index) for index in range(nodes)] == [left] * nodes, "wrong states"
    assert [is_applied(ring.run(0, put(8, key=key))) for key in (0, 1)] == [False, True]
    # The bound hasn't pushed timestamps ahead.
    ring.done(0, "DELETE FROM ks.t WHERE k = 1")
    assert read(ring, 0) is None
    ring.done(0, "DROP TABLE ks.t")
    assert not stored(ring, 0, b"paxos")


@pytest.mark.parametrize("is_truncated", [False, True])
def test_a_long_sweep_is_resumed(monkeypatch: pytest.MonkeyPatch, is_truncated: bool) -> None:
    monkeypatch.setattr(limits, "PAXOS_SWEEP_SLICE_KEYS", 2)
    monkeypatch.setattr(limits, "PAXOS_SWEEP_SLICES_MAX", 2)
    ring = new_ring(1)
    for key in range(9):
        ring.done(0, put(7, key=key))
    age(ring, DUE_S + 30, [0])
    assert stored(ring, 0) == 5
    if is_truncated:
        ring.done(0, "TRUNCATE ks.t")
    age(ring, 0, [0])
    assert stored(ring, 0, b"paxos") == stored(ring, 0, b"paxos-bound/") == (0 if is_truncated else 1)


def test_one_clock_that_leaps_purges_nothing() -> None:
    ring = new_ring()
    ring.done(0, put(7))
    ring.machines[1].jump(2 * DUE_S * 1_000_000)
    age(ring, 0)
    assert stored(ring, 1) == 1


# Open rounds


def commit_on_one(ring: Ring) -> None:
    """A write is acknowledged, and its coordinator dies as the only replica that has it."""
    ring.fate = losing(lambda message: message.verb in (COMMIT, Verb.HINT))
    assert is_applied(ring.run(0, put(7), Consistency.ONE))
    ring.kill(0)
    ring.run_for(1)
    ring.start(0)
    ring.fate = losing(lambda message: message.verb == Verb.HINT)
    assert [ring.here(index, "t", 1) is not None for index in range(3)] == [True, False, False]


def test_a_commit_on_a_minority_is_finished_in_time() -> None:
    ring = new_ring()
    commit_on_one(ring)
    usual, ring.fate = ring.fate, losing(lambda message: True)
    age(ring, GRACE_S // 4)
    ring.fate = usual
    age(ring, GRACE_S // 4)
    age(ring, DUE_S + 30)
    assert [stored(ring, index) for index in range(3)] == [0, 0, 0]
    ring.kill(0)
    assert read(ring, 1) == 7, "a write is lost"


def test_without_a_sweep_in_all_of_gc_grace_such_a_commit_waits_for_repair() -> None:
    """The manual names this limit."""
    ring = new_ring()
    commit_on_one(ring)
    age(ring, DUE_S + 30)
    ring.fate = without(0)
    assert read(ring, 1) is None
    ring.done(1, SELECT, Consistency.ALL)
    assert read(ring, 1) == 7


def test_a_round_isn_t_finished_once_its_row_s_tombstone_may_be_gone() -> None:
    ring = new_ring(table=f"{TABLE} AND tombstone_gc = {{'mode': 'immediate'}}")
    ring.fate = losing(lambda message: message.verb == COMMIT and message.receiver > 0)
    ring.done(0, put(7), Consistency.ONE)
    ring.run_for(6)
    ring.fate = everything_passes
    ring.done(0, "DELETE FROM ks.t WHERE k = 1", Consistency.ALL)
    age(ring, GRACE_S // 4)
    assert ring.done(0, SELECT, Consistency.ALL).rows == [], "a deleted row is back"


# Dead proposals


def leave_a_dead_proposal(ring: Ring, holder: int, reader: int, level: int = Consistency.SERIAL) -> None:
    ring.fate = losing(lambda message: message.verb == PROPOSE)
    assert isinstance(ring.run(holder, put(7), Consistency.ONE, level).error, CasWriteUnknown)
    ring.fate = without(holder)
    assert ring.done(reader, SELECT, level).rows == []
    ring.fate = everything_passes


def test_a_proposal_that_died_in_its_data_centre_isn_t_finished() -> None:
    ring = Ring(6, data_centers=2)
    ring.set_up(TABLE, per_data_center=3)
    near = [one.index for one in ring.machines[1:] if one.data_center == ring.machines[0].data_center]
    leave_a_dead_proposal(ring, 0, near[0], Consistency.LOCAL_SERIAL)
    for ring.fate in (without(*near), everything_passes):
        age(ring, GRACE_S // 4, [0])
    assert ring.done(0, SELECT, Consistency.LOCAL_SERIAL).rows == [], "a dead proposal is back"
    assert ring.node(0).paxos_sweep.finished == 1


@pytest.mark.parametrize("event", ["none", "restart", "move"])
def test_a_dead_proposal_outlives_the_states_that_killed_it(event: str) -> None:
    ring = new_ring(4)
    (holder, witness, other), (stranger,) = ring.replicas("t", 1), ring.strangers("t", 1)
    leave_a_dead_proposal(ring, holder, witness)
    age(ring, DUE_S + 30, [witness, other])
    assert [stored(ring, index) for index in (holder, witness, other)] == [1, 0, 0]
    ring.done(holder, RAISE_GRACE)
    if event == "restart":
        ring.kill(witness, with_machine=True)
        ring.start(witness)
    elif event == "move":
        ring.machines[witness].may_be_refused = True
        node, leaver = ring.node(holder), ring.id(witness)
        node.send_away(leaver, is_dead=False)
        assert ring.world.run_until(lambda: leaver not in node.view.members, 60)
        assert not stored(ring, stranger)
    ring.fate = without(other)
    assert read(ring, holder) is None, "a dead proposal is back"


# Coordinators that wait for very long


def test_a_promise_outlives_its_state() -> None:
    ring = new_ring()
    ring.fate = lambda message: HOLD if message.verb == PROPOSE else PASS
    ring.run(0, put(7))
    ring.fate = without(0)
    assert read(ring, 1) is None
    age(ring, DUE_S + 30)
    ring.let_in()
    ring.run_for(0.1)
    assert [stored(ring, index) for index in range(3)] == [0, 0, 0], "a promise is broken"


def test_a_proposer_doubts_a_history_that_was_purged() -> None:
    """Its machine is suspended in a backoff, so that its timeouts notice nothing. Another finishes its proposal."""
    ring = new_ring()

    def fate(message: Message) -> str:
        if message.verb == PROPOSE and message.sender == 0 and not message.is_reply:
            return HOLD
        return LOSE if message.verb == PREPARE and message.receiver == 2 else PASS

    class Suspended:
        def after(self, delay_ms: int, callback: object) -> None:
            backoffs.append(callback)

    backoffs: list = []
    ring.fate = fate
    promise = ring.ask(0, put(7))
    ring.run_for(0.05)
    assert read(ring, 1) == 7
    context = ring.node(0).paxos
    scheduler, context.scheduler = context.scheduler, Suspended()
    ring.let_all_pass()
    ring.run_for(0.05)
    age(ring, DUE_S + 30)
    context.scheduler = scheduler
    scheduler.soon(*backoffs)
    assert isinstance(ring.reply(promise).error, CasWriteUnknown), "an applied statement is refused"
