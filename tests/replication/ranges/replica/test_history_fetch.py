"""If this fails, reads of the past and restores of a moment fail, or are wrong, once all replicas have moved."""

from __future__ import annotations

import random

import pytest
from tests.harness.keyspaces import keyspace_cql
from tests.harness.seated import Seated, key, space
from tests.harness.virtual_ring import HOLD, PASS, Ring
from tests.replication.ranges.rings import sources_give_no_history

from ourodb.base import limits
from ourodb.base.ports import NodeId
from ourodb.cluster.metadata import range_placement
from ourodb.cluster.peer.messages import Verb
from ourodb.replication.kv.messages.protocol import GET, HISTORY_GONE
from ourodb.sim.equal import unequal_copies
from ourodb.storage.purge.purge import purge

pytestmark = pytest.mark.slow

KEYS = [key(number, in_space) for in_space in (1, 2, 3) for number in range(12)]


@pytest.fixture(autouse=True)
def _small_chunks(monkeypatch):
    small_chunks(monkeypatch)


def small_chunks(monkeypatch):
    monkeypatch.setattr(limits, "STREAM_CHUNK_ROWS_MAX", 3)
    monkeypatch.setattr(limits, "REFILL_PAST_KEYS_MAX", 40)
    monkeypatch.setattr(limits, "GROUP_KEYS", 2)


def refetch(ring, index, meanwhile):
    """Have a node's replicas fetch their rows, and act before each batch of answers."""
    node = ring.node(index)
    replicas = list(node.range_store.replicas.values())
    node.ports.scheduler.soon(lambda: [replica.lifecycle.fetch_anew(NodeId(0)) for replica in replicas])
    ring.fate = lambda message: HOLD if message.verb == Verb.REFILL and message.is_reply else PASS
    ring.run_for(3)
    assert not any(replica.is_whole for replica in replicas)
    for _ in range(40):
        if all(replica.is_whole for replica in replicas):
            break
        meanwhile()
        ring.let_in()
        ring.run_for(0.01)
    ring.let_all_pass()
    assert ring.world.run_until(lambda: all(replica.moment_us or replica.leader for replica in replicas), 30)


class Commits:
    """Random commits, and a dict for the moment of each."""

    def __init__(self, ring, seed):
        self.client, self.chance, self.states, self.state = ring.connect(), random.Random(seed), {}, {}

    def add(self, count=1):
        for _ in range(count):
            chosen = self.chance.sample(KEYS, self.chance.choice((1, 3, 20)))
            writes = {each: self.chance.randbytes(self.chance.randrange(4)) or None for each in chosen}
            self.state = self.states[self.client.commit(writes)] = self.state | writes

    def check(self):
        for moment, state in self.states.items():
            rows = sorted(pair for pair in state.items() if pair[1])
            assert self.client.scan(space(1), space(9), moment=moment, count=100) == rows, "the past differs"


def test_postgres_reads_every_moment_after_all_replicas_have_moved():
    ring = Seated(6)
    ring.move(KEYS[0], 0, 1, 2)
    commits = Commits(ring, 1)
    commits.add(30)
    # The borders cut through groups of old values.
    for border in (KEYS[15], KEYS[20], space(3)):
        ring.split(border)
        ring.until(lambda: not any(each.target_replicas for each in ring.node(0).view.ranges.values()))
    for each in (KEYS[15], KEYS[0], KEYS[20], KEYS[-1]):
        ring.move(each, 3, 4, 5)
        commits.add(3)
    commits.check()
    assert unequal_copies(map(ring.node, range(6))) == []


@pytest.mark.parametrize("has_elections", [False, True])
def test_postgres_reads_the_moments_of_the_fetches_too(has_elections):
    ring = Seated(3, splits=[KEYS[17]])
    commits = Commits(ring, 2)
    commits.add(20)
    for index in range(3):

        def meanwhile(index=index):
            commits.add()
            if has_elections and commits.chance.random() < 0.2:
                ring.lead(KEYS[17], (index + commits.chance.choice((1, 2))) % 3)

        refetch(ring, index, meanwhile)
    commits.check()


def test_no_history_is_claimed_that_no_source_gives(monkeypatch):
    ring = Seated(3)
    commits = Commits(ring, 3)
    commits.add(10)
    sources_give_no_history(monkeypatch)
    for index in range(3):
        refetch(ring, index, lambda: None)
    assert commits.client.ask(GET, KEYS, moment=min(commits.states)).status == HISTORY_GONE


def test_a_range_that_needs_the_vote_does_not_wait_for_the_history():
    ring = Seated(3)
    commits = Commits(ring, 5)
    commits.add(10)
    ring.kill(1)
    refetch(ring, 2, lambda: None)
    assert ring.replica(2, KEYS[0]).past_since_us >= max(commits.states)
    commits.check()


@pytest.mark.parametrize("short", [(0,), (0, 1), (0, 1, 2)])
def test_a_move_copies_the_longest_history_although_the_leader_has_less(monkeypatch, short):
    monkeypatch.setattr(range_placement.RangePlacer, "_plan", lambda *_: None)
    ring = Seated(4)
    ring.move(KEYS[0], 0, 1, 2)
    commits = Commits(ring, 6)
    with monkeypatch.context() as patch:
        sources_give_no_history(patch)
        for index in reversed(short):
            commits.add(3)
            refetch(ring, index, lambda: None)
    ring.lead(KEYS[0], 0)
    commits.add(3)
    longest_us = ring.replica(2, KEYS[0]).past_since_us
    ring.move(KEYS[0], 0, 1, 3)
    assert ring.replica(3, KEYS[0]).past_since_us == longest_us < ring.replica(0, KEYS[0]).past_since_us
    commits.states = {at_us: state for at_us, state in commits.states.items() if at_us >= longest_us}
    commits.check()


QUERIES = ("SELECT * FROM ks.t", "SELECT * FROM ks.t WHERE v = 1", "SELECT * FROM ks.emptied")


def random_write(chance):
    k, c, v = chance.randrange(2), chance.randrange(16), chance.randrange(3)
    inserts = [
        f"INSERT INTO ks.t (k, c, v) VALUES ({k}, {each}, {v});" for each in chance.sample(range(16), 6)
    ]
    return chance.choices(
        [
            f"BEGIN BATCH {' '.join(inserts)} APPLY BATCH",
            f"UPDATE ks.t SET tags = tags + {{{v}}} WHERE k = {k} AND c = {c}",
            f"DELETE FROM ks.t WHERE k = {k} AND c >= {c} AND c < {c + 9}",
            f"DELETE FROM ks.t WHERE k = {k}",
            f"INSERT INTO ks.emptied (k) VALUES ({c})",
            "TRUNCATE ks.emptied",
        ],
        [8, 2, 5, 1, 3, 1],
    )[0]


def test_cql_reads_what_it_read_then():
    """With range tombstones, an index, truncations and purges."""
    ring, chance, answers = Ring(3), random.Random(4), {}
    one_range = "consistency = 'global' AND sharding = {'by': 'key', 'key': 'int'}"
    for statement in (
        keyspace_cql("ks", 3, one_range),
        "CREATE TABLE ks.t (k int, c int, v int, tags set<int>, PRIMARY KEY (k, c)) WITH gc_grace_seconds = 0",
        "CREATE INDEX ON ks.t (v)",
        "CREATE TABLE ks.emptied (k int PRIMARY KEY)",
    ):
        ring.done(0, statement)
    ring.run_for(3)

    def write():
        ring.done(0, random_write(chance))
        ring.run_for(0.05)
        now_ms = ring.node(0).ports.clock.wall_us() // 1000
        answers.update({f"{query} AS OF {now_ms}": ring.done(0, query).rows for query in QUERIES})
        ring.run_for(0.05)
        for index in range(3):
            list(purge(ring.node(index).rows, now_ms // 1000, due_by_s=now_ms // 1000 + 7200))

    for _ in range(30):
        write()
    for index in range(3):
        refetch(ring, index, write)
    assert {query: ring.done(0, query).rows for query in answers} == answers, "the past differs"
