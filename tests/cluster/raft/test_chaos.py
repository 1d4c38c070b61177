"""Machines whose messages are late, lost, doubled and reordered, who crash at any moment, and whose voters change.

Each seed is one run; which faults it has, and how many, is drawn from it too. What must always hold is checked on each
effect (``group.Laws``), what must happen in the end by ``Group.recover``.

If this fails, two nodes can apply different schemas, lose an acknowledged one, or wait for ever for a leader.
``OURO_FULL=1`` runs many more seeds; ``OURO_SEED=n`` runs one.
"""

from __future__ import annotations

import os
import random
from collections import Counter
from unittest.mock import patch

import pytest
from tests.cluster.raft.group import Disk, Group, Letter, Machine, bootstrap
from tests.harness.draws import Draws
from tests.harness.variants import sampled

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.raft.log import Stored
from ourodb.cluster.raft.messages import EntryKind
from ourodb.cluster.raft.raft import Role

SEEDS = 2_000 if os.environ.get("OURO_FULL") else 60
STEPS = 8_000
SEEDS_PER_TEST = 20
LETTERS_MAX = 150


class Chaos:
    """One run."""

    def __init__(self, seed: int) -> None:
        self.random = rng = random.Random(seed)
        self.group = Group()
        ids = [NodeId(number) for number in range(1, 7)]
        overlap = rng.choice(["none", "some", "all", "all"])
        may_rest = rng.random() < 0.5
        voters = tuple(ids[: rng.choice([1, 2, 3, 3, 3, 4, 5])])
        for me in ids:
            stored = bootstrap(voters) if me in voters else Stored(0, None, None, ())
            machine = self.group.add(
                me,
                stored,
                Draws(rng.getrandbits(32)),
                overlaps=overlap == "all" or (overlap == "some" and rng.random() < 0.5),
                may_rest=may_rest,
            )
            machine.syncs_later = machine.overlaps and rng.random() < 0.7
            machine.is_thrifty = machine.overlaps and me % 2 == 1
            machine.start(0)
        self.blank = [me for me in ids if me not in voters]
        # Some runs have many faults of one kind, some none: both find what an even mixture hides.
        self.lost = rng.choice([0, 0, 0.02, 0.1, 0.3])
        self.doubled = rng.choice([0, 0.02, 0.1])
        self.reordered = rng.choice([0, 0.1, 0.5])
        self.delayed = rng.choice([0, 0.02, 0.1])
        self.late: list[Letter] = []
        self.actions = {
            self.carry_out: 60,
            self.deliver: 50,
            self.deliver_late: 2,
            self.elapse: rng.choice([2, 10, 30]),
            self.propose: rng.choice([1, 5, 10]),
            self.read: rng.choice([0, 2, 10]),
            self.teach: rng.choice([0, 0, 1]),
            self.learn_committed: 1,
            self.change_voters: rng.choice([0, 1, 4]),
            self.transfer: rng.choice([0, 0, 0.5, 2]),
            self.compact: rng.choice([0, 1, 3]),
            self.crash: rng.choice([0, 0.2, 1]),
            self.restart: 1,
            self.cut: rng.choice([0, 0.2, 0.5]),
            self.heal: 0.4,
            self.feed_blank: 0.2,
        }
        # Bounds so small that runs as short as these reach them.
        self.bounds = {
            "RAFT_TRAILING_ENTRIES_MAX": rng.choice([0, 1, 5, 20]),
            "RAFT_APPEND_BYTES_MAX": rng.choice([1, 200, 2_000]),
            "RAFT_UNDER_WAY_MAX": rng.choice([1, 3, 16]),
            "RAFT_UNCOMMITTED_ENTRIES_MAX": rng.choice([3, 50]),
        }
        self.bounds["RAFT_WINDOW_BYTES_MAX"] = self.bounds["RAFT_APPEND_BYTES_MAX"]
        if rng.random() < 0.25:
            # Leaders die young, before all have what they wrote.
            self.lost = rng.choice([0.1, 0.3, 0.5])
            self.actions[self.crash] = rng.choice([1, 2, 3])
            self.actions[self.elapse] = rng.choice([2, 5])
            self.actions[self.change_voters] = rng.choice([0, 0, 1])
            self.bounds["RAFT_APPEND_BYTES_MAX"] = 1
        self.proposed = 0

    def run(self, steps: int) -> None:
        actions = list(self.actions)
        weights = list(self.actions.values())
        with patch.multiple(limits, **self.bounds):
            for action in self.random.choices(actions, weights, k=steps):
                action()
            self.group.recover()

    def pick(self) -> Machine:
        """Any machine, a leader for preference: there faults do most."""
        machines = list(self.group.machines.values())
        return self.random.choice((self.group.leaders() if self.random.random() < 0.5 else []) or machines)

    def carry_out(self) -> None:
        busy = [machine for machine in self.group.running() if machine.queue]
        if busy:
            self.group.carry_out(self.random.choice(busy))
        elif not self.group.letters:
            self.elapse()

    def deliver(self) -> None:
        rng, letters = self.random, self.group.letters
        if not letters:
            return
        if len(letters) > LETTERS_MAX:
            del letters[rng.randrange(len(letters))]
        at = rng.randrange(len(letters)) if rng.random() < self.reordered else 0
        letter = letters[at]
        if rng.random() >= self.doubled:
            del letters[at]
        if rng.random() < self.delayed:
            self.late.append(letter)
        elif rng.random() >= self.lost and letter[:2] not in self.group.cut:
            self.group.receive(letter)

    def deliver_late(self) -> None:
        """One that was under way for long: the world has changed meanwhile."""
        if len(self.late) > self.random.randrange(30):
            letter = self.late.pop(self.random.randrange(len(self.late)))
            if letter[:2] not in self.group.cut:
                self.group.receive(letter)

    def elapse(self) -> None:
        self.group.now_ms += self.random.choice([5, 50, 100, 300])
        for machine in self.group.running():
            if machine.may_rest and self.random.random() < 0.1:
                self.group.look_after(machine)
        for machine in self.group.due():
            # A timer may fire late.
            if self.random.random() < 0.8:
                self.group.tick(machine)

    def propose(self) -> None:
        for machine in self.group.leaders():
            payloads = []
            for _ in range(self.random.choice([1, 1, 3])):
                self.proposed += 1
                payloads.append(b"%d" % self.proposed)
            _, output = machine.up.propose_all(self.group.now_ms, payloads)
            machine.take(output)

    def read(self) -> None:
        for machine in self.group.leaders():
            _, output = machine.read(self.group.now_ms)
            machine.take(output)

    def change_voters(self) -> None:
        for machine in self.group.leaders():
            voters = machine.up.voters
            who = self.random.choice(list(self.group.machines))
            if who in voters:
                voters = tuple(voter for voter in voters if voter != who)
            elif len(voters) < 5:
                voters = (*voters, who)
            _, output = machine.up.change_voters(self.group.now_ms, voters)
            machine.take(output)

    def learn_committed(self) -> None:
        machine = self.pick()
        if machine.raft is not None and machine.raft.role is not Role.LEADER and self.group.laws.committed:
            entry, _, _ = self.random.choice(self.group.laws.committed[-10:])
            machine.take(machine.raft.learn_committed(self.group.now_ms, entry.index, entry.term))

    def teach(self) -> None:
        machine = self.pick()
        if machine.raft is not None:
            ids = list(self.group.machines)
            learners = tuple(self.random.sample(ids, self.random.randrange(3)))
            machine.take(machine.raft.teach(self.group.now_ms, learners))

    def transfer(self) -> None:
        for machine in self.group.leaders():
            to = self.random.choice(list(self.group.machines))
            machine.take(machine.up.transfer(self.group.now_ms, to))

    def compact(self) -> None:
        machine = self.pick()
        if machine.raft is not None and machine.index > 0:
            machine.take(machine.raft.compact(machine.index, machine.chain))

    def crash(self) -> None:
        self.pick().crash()

    def restart(self) -> None:
        for machine in self.group.machines.values():
            if machine.raft is None and self.random.random() < 0.5:
                machine.start(self.group.now_ms)

    def cut(self) -> None:
        ids = list(self.group.machines)
        side = {self.pick().id, *self.random.sample(ids, self.random.randrange(len(ids) - 1))}
        one_way = self.random.random() < 0.3
        for a in ids:
            for b in ids:
                if a in side and b not in side:
                    self.group.cut.add((a, b))
                    if not one_way:
                        self.group.cut.add((b, a))

    def heal(self) -> None:
        self.group.cut.clear()

    def feed_blank(self) -> None:
        """One that was never asked anything starts with what it pulled from another: committed entries, no vote."""
        source = self.pick()
        if not self.blank or source.raft is None:
            return
        me = self.blank.pop()
        machine = self.group.machines[me]
        disk = source.disk
        if machine.disk != Disk() or source.index == 0:
            return
        entries = tuple(entry for index, entry in disk.entries.items() if index <= source.index)
        machine.crash()
        machine.disk = Disk.of(Stored(disk.term, None, disk.snapshot, entries))
        machine.start(self.group.now_ms)


def run(seed: int) -> Counter[str]:
    chaos = Chaos(seed)
    try:
        chaos.run(STEPS)
    except AssertionError as error:
        raise AssertionError(f"OURO_SEED={seed}: {error}") from error
    return chaos.group.laws.seen


def _batches() -> list[range]:
    if "OURO_SEED" in os.environ:
        seed = int(os.environ["OURO_SEED"])
        return [range(seed, seed + 1)]
    return [range(first, first + SEEDS_PER_TEST) for first in range(0, SEEDS, SEEDS_PER_TEST)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds", sampled(_batches(), usual=_batches()[:1]), ids=lambda seeds: f"{seeds.start}-{seeds.stop - 1}"
)
def test_what_raft_promises_holds_under_faults(seeds: range) -> None:
    seen: Counter[str] = Counter()
    for seed in seeds:
        seen += run(seed)
    # Without these the runs would prove nothing.
    if len(seeds) > 1:
        least = {
            "elected": 50,
            "COMMAND": 200,
            "VOTERS": 20,
            "truncated": 5,
            "installed": 5,
            "transferred": 1,
            "read": 100,
            "sent ahead": 1_000,
            "rested": 10,
            "woken": 10,
        }
        assert all(seen[what] >= count for what, count in least.items()), seen


def test_same_seed_gives_the_same_run() -> None:
    """Else a failing seed couldn't be looked into, and the simulator's runs couldn't be replayed."""
    first, second = Chaos(7), Chaos(7)
    first.run(STEPS)
    second.run(STEPS)
    assert first.group.laws.committed == second.group.laws.committed
    assert first.group.laws.leaders == second.group.laws.leaders
    assert [entry.kind for entry, _, _ in first.group.laws.committed].count(EntryKind.COMMAND) > 0
    assert any(machine.up.role is Role.LEADER for machine in first.group.running())
