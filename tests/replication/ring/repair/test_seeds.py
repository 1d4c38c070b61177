"""A node is away for longer than hints and deletions last, among faults of all kinds; ``OURO_FULL`` runs 500 seeds.

If this fails, deleted rows come back, acknowledged ones are lost, replicas stay different, or tombstones never go.
"""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.harness.variants import sampled
from tests.sim.planted.away import KEPT_S, where_all_ends_by_itself
from tests.sim.planted.hunt import IS_FULL

from ourodb.base.ports import NodeId
from ourodb.cql.schema.model import EVENTUAL
from ourodb.replication.ring.repair.missed import Missed
from ourodb.sim.faults.hand import Hand, Script
from ourodb.sim.faults.nemesis import Nemesis
from ourodb.sim.ouro import build_node, inspect
from ourodb.sim.profiles import drawn
from ourodb.sim.run import NO_PROOF, QUORUM, Plan, run
from ourodb.sim.tasks import Task, gather
from ourodb.sim.workloads.sides import SINGLE

SEEDS = 500 if IS_FULL else 10


def plan_of(seed: int) -> Plan:
    """Three of four seeds delete. What one node alone has acknowledged may end with its hints: clients ask a quorum.

    Two of three rings are small, as large ones take long to compare.
    """
    plan = drawn(
        seed,
        workloads=["set" if seed % 4 == 3 else "deletion"],
        consistency=EVENTUAL,
        **({} if seed % 3 == 0 else {"nodes": 3 + seed // 3 % 2, "data_centers": 1}),
        seconds=KEPT_S + 4,
        quiet_seconds=1,
        threads=1,
        small_limits=(),
        success_percent_min=0,
    )
    return replace(plan, level=QUORUM) if plan.level in SINGLE else plan


def absence(hand: Hand) -> Script:
    """As soon as one more machine may be down, one is, for longer than a deletion is kept that all have."""
    yield hand.wait(1_000, 4_000)
    while (victim := hand.take_victim()) is None:
        yield hand.wait(100, 500)
    victim.kill()
    yield hand.wait((KEPT_S + 3) * 1_000, 2 * KEPT_S * 1_000)
    victim.start()
    hand.release(victim)


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(SEEDS), usual=[2, 3]))
def test_no_row_comes_back_none_is_lost_and_tombstones_go(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    strike, note = Nemesis.run, Missed.note
    without_hints: list[NodeId] = []

    def with_an_absence(self: Nemesis, until_ns: int) -> Script:
        away = Task(self._carried_out(absence(self), self.world.chance.child("absence")))
        yield gather([away, Task(strike(self, until_ns))])

    def noted(self: Missed, node: NodeId) -> None:
        without_hints.append(node)
        note(self, node)

    where_all_ends_by_itself(monkeypatch)
    monkeypatch.setattr(Nemesis, "run", with_an_absence)
    monkeypatch.setattr(Missed, "note", noted)
    plan = plan_of(seed)
    verdict = run(plan, build_node, inspect)
    violations = [problem for problem in verdict.problems if not problem.startswith(NO_PROOF)]
    assert not violations, "\n".join([*violations[:5], str(plan), str(verdict.struck)])
    assert without_hints, "no node missed more than hints bring"
    # No tombstone is left in the end: those of these deletions were purged.
    assert verdict.done["delete" if plan.workload == "deletion" else "insert"]
