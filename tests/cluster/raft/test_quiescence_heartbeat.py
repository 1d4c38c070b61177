"""Nodes with many groups that rest, and one heartbeat between two of them.

If this fails, idle groups cost a node its time, or wait for ever for a leader that is gone, or a copy takes itself for
fresh that isn't.
"""

from __future__ import annotations

import random

import pytest
from tests.cluster.raft.group import TIMING, Group, bootstrap
from tests.harness.draws import Draws
from tests.harness.variants import sampled

from ourodb.base.ports import NodeId
from ourodb.cluster.raft.quiescence_heartbeat import (
    AWAKE,
    QuiescenceHeartbeat,
    Vouch,
    VouchReply,
    decode_vouching,
    encode_vouching,
)
from ourodb.cluster.raft.raft import Role
from ourodb.errors import ProtocolError

IDS = tuple(NodeId(number) for number in range(1, 6))
B = IDS[1]


class Nodes:
    """Five nodes, each with a copy of some of the groups.

    Attributes:
        sent: heartbeats between nodes, with the number of groups named in each.
    """

    def __init__(self, seed: int, count: int) -> None:
        self.random = rng = random.Random(seed)
        self.now_ms = 0
        self.groups = []
        for _ in range(count):
            group = Group()
            voters = tuple(rng.sample(IDS, rng.choice([3, 5])))
            for me in voters:
                group.add(me, bootstrap(voters), Draws(rng.getrandbits(32)), overlaps=True, may_rest=True)
            self.groups.append(group)
        self.vouching = {node: self.new() for node in IDS}
        self.known: dict[tuple[int, NodeId], object] = {}
        self.cut: set[tuple[NodeId, NodeId]] = set()
        self.down: set[NodeId] = set()
        self.loss = 0.0
        self.sent: list[int] = []

    def new(self) -> QuiescenceHeartbeat:
        return QuiescenceHeartbeat(self.random.getrandbits(40) + 1, TIMING)

    def run(self, duration_ms: int) -> None:
        for _ in range(duration_ms // 50):
            self.now_ms += 50
            for group in self.groups:
                group.now_ms = self.now_ms
                group.cut = self.cut
                for machine in group.due():
                    group.tick(machine)
                group.settle()
            self.note()
            if self.now_ms % TIMING.heartbeat_ms == 0:
                for node in self.vouching:
                    if node not in self.down:
                        self.beat(node)

    def note(self) -> None:
        """What a driver does after each event."""
        for number, group in enumerate(self.groups):
            for machine in group.running():
                raft, vouching = machine.up, self.vouching[machine.id]
                now = raft.role, raft.leader, raft.rests_at
                if self.known.get((number, machine.id)) == now:
                    continue
                self.known[number, machine.id] = now
                leads = raft.role is Role.LEADER
                others = [voter for voter in raft.voters if voter != machine.id]
                vouching.leads(number, others, raft.rests_at if leads else None)
                vouching.follows(
                    self.now_ms, number, raft.leader or machine.id, None if leads else raft.rests_at
                )

    def beat(self, node: NodeId) -> None:
        messages, woken = self.vouching[node].beat(self.now_ms)
        self.wake(node, woken)
        for to, vouch in messages:
            self.sent.append(len(vouch.changes))
            if self.is_lost(node, to):
                continue
            message = decode_vouching(encode_vouching(vouch))
            assert isinstance(message, Vouch)
            answer = self.vouching[to].on_vouch(self.now_ms, node, message)
            if not self.is_lost(to, node):
                self.wake(node, self.vouching[node].on_heard(self.now_ms, to, answer))

    def is_lost(self, sender: NodeId, to: NodeId) -> bool:
        return to in self.down or (sender, to) in self.cut or self.random.random() < self.loss

    def wake(self, node: NodeId, numbers: list[int]) -> None:
        for number in numbers:
            group = self.groups[number]
            group.machines[node].take(group.machines[node].up.wake(self.now_ms))
            group.settle()
        self.note()

    def crash(self, node: NodeId) -> None:
        self.down.add(node)
        for group in self.groups:
            if node in group.machines:
                group.machines[node].crash()

    def start(self, node: NodeId) -> None:
        self.down.discard(node)
        self.vouching[node] = self.new()
        for number, group in enumerate(self.groups):
            self.known.pop((number, node), None)
            if node in group.machines:
                group.machines[node].start(self.now_ms)

    def propose(self) -> None:
        for group in self.groups:
            for leader in group.leaders():
                if self.random.random() < 0.3:
                    leader.take(leader.up.propose(self.now_ms, b"x")[1])

    def all_rest(self) -> bool:
        return all(machine.up.rests_at for group in self.groups for machine in group.running())

    def check_fresh(self, before: list[int]) -> None:
        """A copy that was vouched for of late has all that had been applied anywhere long before."""
        for number, group in enumerate(self.groups):
            for machine in group.running():
                vouched_ms = last_vouched_ms(self.vouching[machine.id], number)
                if vouched_ms is not None and self.now_ms - vouched_ms < TIMING.election_ms:
                    assert machine.up.commit >= before[number], f"group {number} on {machine.id}"


def last_vouched_ms(node: QuiescenceHeartbeat, group: int) -> int | None:
    """When a node last heard that its resting replica has all entries; None: unknown."""
    return None if node.as_of_ms(group) is None else node._others[node._leaders[group]].said_ms


def test_idle_groups_cost_one_message_between_two_nodes() -> None:
    nodes = Nodes(1, 40)
    nodes.run(6_000)
    assert nodes.all_rest()
    nodes.sent.clear()
    nodes.run(2_000)
    assert nodes.all_rest()
    assert set(nodes.sent) == {0}
    assert len(nodes.sent) <= 20 * 2_000 // TIMING.heartbeat_ms
    assert not any(group.letters for group in nodes.groups)
    assert all(
        last_vouched_ms(nodes.vouching[machine.id], number) is not None
        for number, group in enumerate(nodes.groups)
        for machine in group.running()
        if machine.up.role is not Role.LEADER
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", sampled(range(8), usual=range(3)))
def test_groups_wake_when_they_must(seed: int) -> None:
    nodes = Nodes(seed, 6)
    rng = nodes.random
    nodes.loss = rng.choice([0, 0.1, 0.3])
    for _ in range(25):
        match rng.randrange(5):
            case 0 if not nodes.down:
                nodes.crash(rng.choice(IDS))
            case 1:
                for node in sorted(nodes.down):
                    nodes.start(node)
            case 2:
                side = rng.sample(IDS, rng.choice([1, 2]))
                nodes.cut = {(a, b) for a in side for b in IDS if b not in side}
                if rng.random() < 0.7:
                    nodes.cut |= {(b, a) for a, b in nodes.cut}
            case 3:
                nodes.cut = set()
            case _:
                nodes.propose()
        applied = [len(group.laws.committed) for group in nodes.groups]
        nodes.run(rng.choice([3, 4, 8]) * TIMING.election_ms)
        nodes.check_fresh(applied)
    nodes.cut, nodes.loss = set(), 0
    for node in sorted(nodes.down):
        nodes.start(node)
    nodes.run(12_000)
    assert nodes.all_rest()
    assert all(len(group.leaders()) == 1 for group in nodes.groups)


@pytest.mark.parametrize(
    "text", [b"", b"x", b"\x80", b"\x81\xa1m\x01", b"\x83\xa1m\x02\xa7session\xff\xa6number\x01"]
)
def test_garbage_is_refused(text: bytes) -> None:
    with pytest.raises(ProtocolError, match="Not a heartbeat"):
        decode_vouching(text)


def test_a_copy_is_fresh_only_while_its_very_state_is_vouched_for() -> None:
    leader, follower = QuiescenceHeartbeat(1, TIMING), QuiescenceHeartbeat(2, TIMING)
    follower.follows(0, 7, B, (2, 5))
    assert last_vouched_ms(follower, 7) is None
    leader.leads(7, [B], (2, 5))
    follower.on_vouch(10, B, leader.beat(10)[0][0][1])
    assert last_vouched_ms(follower, 7) == 10
    leader.leads(7, [B], None)
    follower.on_vouch(20, B, leader.beat(20)[0][0][1])
    assert last_vouched_ms(follower, 7) is None
    leader.leads(7, [B], (2, 6))
    follower.on_vouch(30, B, leader.beat(30)[0][0][1])
    assert last_vouched_ms(follower, 7) is None
    assert follower.beat(1_019)[1] == []
    assert follower.beat(1_020)[1] == [7]


def test_who_is_no_member_any_more_hears_so() -> None:
    vouching = QuiescenceHeartbeat(1, TIMING)
    vouching.leads(7, [B, IDS[2]], (2, 5))
    for _, vouch in vouching.beat(0)[0]:
        assert vouch.changes == {7: (2, 5)}
    vouching.leads(7, [IDS[2]], (2, 6))
    messages = dict(vouching.beat(200)[0])
    assert messages[B].changes == {7: AWAKE}
    assert messages[IDS[2]].changes == {7: (2, 6)}
    vouching.on_heard(200, B, VouchReply(9, 1, messages[B].number))
    messages = dict(vouching.beat(400)[0])
    assert messages[B].changes == {7: AWAKE}, "it may have heard the first one, and forgotten nothing"
    vouching.on_heard(400, B, VouchReply(9, 1, messages[B].number))
    assert [node for node, _ in vouching.beat(600)[0]] == [IDS[2]]


def test_an_answer_to_a_life_before_counts_for_nothing() -> None:
    vouching = QuiescenceHeartbeat(2, TIMING)
    vouching.leads(7, [B], (2, 5))
    vouching.beat(0)
    for _ in range(2):
        vouching.on_heard(0, B, VouchReply(9, 1, 500))
    assert vouching.beat(200)[0][0][1].changes == {7: (2, 5)}


def test_who_has_forgotten_is_told_again() -> None:
    """Else a node that was started again would wake all its groups, again and again."""
    vouching = QuiescenceHeartbeat(1, TIMING)
    vouching.leads(7, [B], (2, 5))
    ((_, vouch),), _ = vouching.beat(0)
    assert vouch.changes == {7: (2, 5)}
    vouching.on_heard(0, B, VouchReply(9, 1, vouch.number))
    vouching.on_heard(0, B, VouchReply(9, 1, vouch.number))
    ((_, vouch),), _ = vouching.beat(200)
    vouching.on_heard(200, B, VouchReply(9, 1, vouch.number))
    ((_, vouch),), _ = vouching.beat(400)
    assert vouch.changes == {}
    vouching.on_heard(400, B, VouchReply(10, 1, vouch.number))
    ((_, vouch),), _ = vouching.beat(600)
    assert vouch.changes == {7: (2, 5)}


def test_who_is_started_again_vouches_for_nothing_that_rested_before() -> None:
    """He says something else at once, so that nobody finds him silent."""
    before, follower = QuiescenceHeartbeat(1, TIMING), QuiescenceHeartbeat(2, TIMING)
    me, he = NodeId(1), NodeId(2)
    before.leads(7, [he], (3, 10))
    follower.follows(0, 7, me, (3, 10))
    now_ms = 0
    woken: list[int] = []

    def beat(leader: QuiescenceHeartbeat) -> None:
        nonlocal now_ms
        now_ms += TIMING.heartbeat_ms
        for _, vouch in leader.beat(now_ms)[0]:
            leader.on_heard(now_ms, he, follower.on_vouch(now_ms, me, vouch))
        woken.extend(follower.beat(now_ms)[1])

    for _ in range(20):
        beat(before)
    assert woken == []
    after = QuiescenceHeartbeat(99, TIMING)
    after.leads(8, [he], (1, 1))
    for _ in range(20):
        beat(after)
    assert 7 in woken
