"""A keyspace or a table goes while a transaction over several keyspaces hasn't ended.

If this fails, a keyspace that nobody has dropped loses an acknowledged transaction, or keeps only a part of one.
"""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest
from tests.harness.variants import sampled
from tests.harness.virtual_ring import HOLD, LOSE, PASS, TWICE, Message, Ring, as_int
from tests.replication.ranges.placement.keyspaces import batch, create, ids, lead_all

from ourodb.cluster.metadata.commands import LeadRange
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.model import EVENTUAL, GLOBAL
from ourodb.errors import WriteTimeout
from ourodb.replication.ranges.replica.intents import Intents, noted
from ourodb.replication.ranges.replica.transaction_records import Intent, Record
from ourodb.replication.ranges.write_messages import Resolve, Status, decode_write
from ourodb.storage.records.shift import with_commit_time

pytestmark = pytest.mark.slow

IDS = list(range(12))
BATCH = batch(*[(keyspace, id) for keyspace in ("first", "ks") for id in IDS])


@pytest.fixture
def ring() -> Ring:
    """Node 0 leads the keyspace ``first``. Node 1 leads the lowest range of ``ks``, and node 2 its others."""
    ring = Ring(3)
    for keyspace, leader in (("first", 0), ("ks", 2)):
        create(ring, GLOBAL, keyspace)
        lead_all(ring, leader, keyspace)
    numbers = sorted(
        (each.start, each.id)
        for each in ring.node(0).view.ranges.values()
        if each.keyspace == "ks" and any(each.has(ring.position("notes", id)) for id in IDS)
    )
    assert len(numbers) > 1
    ring.node(0).metadata.submit_member(LeadRange(numbers[0][1], ring.id(1)), lambda outcome: None)
    assert ring.world.run_until(lambda: ring.node(1).range_store.replicas[numbers[0][1]].is_current, 30)
    return ring


def cut_ends(fate: str, *nodes: int) -> Callable[[Message], str]:
    """These nodes neither hear how transactions have ended, nor can they ask."""

    def fate_of(message: Message) -> str:
        if message.verb == Verb.RANGE_WRITE and not message.is_reply:
            for item in decode_write(message.body).items:
                if isinstance(item, Resolve) and message.receiver in nodes:
                    return fate
                if isinstance(item, Status) and message.sender in nodes:
                    return fate
        return PASS

    return fate_of


def await_commit(ring: Ring) -> None:
    replicas = ring.node(0).range_store.replicas.values()
    assert ring.world.run_until(lambda: any(replica.intents.records for replica in replicas), 5)


def left_in(ring: Ring, keyspace: str) -> list[int | None]:
    """The rows once all has ended. No replica may have an intent or a record by then."""
    ring.rest()
    for index in range(3):
        for replica in ring.node(index).range_store.replicas.values():
            assert not replica.intents.by_position
            assert not replica.intents.records
    return sorted(ids(ring, 0, f"SELECT id FROM {keyspace}.notes"))


@pytest.mark.parametrize("again", ["", GLOBAL, EVENTUAL])
def test_an_acknowledged_transaction_outlives_its_first_keyspace(ring: Ring, again: str) -> None:
    ring.fate = cut_ends(LOSE, 2)
    ring.done(0, BATCH)
    ring.done(0, "DROP KEYSPACE first")
    if again:
        create(ring, again, "first")
    assert left_in(ring, "ks") == IDS


def test_a_transaction_that_was_aborted_with_its_first_keyspace_is_not_acknowledged(ring: Ring) -> None:
    """The news of the commit comes too late."""
    ring.fate = cut_ends(HOLD, 1)
    reply = ring.ask(0, BATCH)
    await_commit(ring)
    ring.done(1, "DROP KEYSPACE first")
    ring.run_for(1.5)
    assert not any(replica.intents.by_position for replica in ring.node(1).range_store.replicas.values())
    ring.let_all_pass()
    assert isinstance(ring.reply(reply).error, WriteTimeout)
    assert left_in(ring, "ks") == []


def test_ranges_wait_for_the_first_partition_of_their_keyspace(ring: Ring) -> None:
    """It has no record yet, and will have one."""
    ring.fate = cut_ends(LOSE, 1)
    ring.ask(0, BATCH)
    await_commit(ring)
    ring.run_for(2)
    assert left_in(ring, "ks") == left_in(ring, "first") == IDS


def test_the_record_in_a_later_keyspace_outlives_its_leader(ring: Ring) -> None:
    ring.fate = cut_ends(LOSE, 2)
    ring.done(0, BATCH)
    ring.done(0, "DROP KEYSPACE first")
    ring.kill(1, with_machine=True)
    ring.start(1)
    ring.rest()
    assert left_in(ring, "ks") == IDS


def test_all_keyspaces_have_the_time_of_the_commit(ring: Ring) -> None:
    """Also the ranges that have to ask for it."""
    create(ring, GLOBAL, "last")
    names = ("first", "ks", "last")
    inserts = [f"INSERT INTO {name}.notes (id, value) VALUES ({id}, 1);" for name in names for id in IDS]
    ring.fate = cut_ends(LOSE, 2)
    ring.run(0, f"BEGIN BATCH {' '.join(inserts)} APPLY BATCH")
    ring.rest()
    rows = [row for name in names for row in ring.done(0, f"SELECT writetime(value) FROM {name}.notes").rows]
    assert len(rows) == len(inserts)
    assert len({as_int(row[0]) for row in rows}) == 1


@pytest.mark.parametrize("statement", ["DROP TABLE", "TRUNCATE"])
@pytest.mark.parametrize(("emptied", "other"), [("first", "ks"), ("ks", "first")])
def test_a_table_takes_only_its_own_rows_along(ring: Ring, statement: str, emptied: str, other: str) -> None:
    ring.fate = cut_ends(LOSE, 1, 2)
    ring.ask(0, BATCH)
    await_commit(ring)
    ring.done(1, f"{statement} {emptied}.notes")
    ring.done(1, f"CREATE TABLE IF NOT EXISTS {emptied}.notes (id int PRIMARY KEY, value int)")
    assert (left_in(ring, emptied), left_in(ring, other)) == ([], IDS)


@pytest.mark.parametrize("order", [1, -1])
def test_a_replica_that_fetches_its_rows_keeps_the_record_that_replaced_an_intent(
    ring: Ring, order: int
) -> None:
    """It merges chunks and entries in any order."""
    node, position, transaction = ring.node(0), ring.position("notes", 1), bytes(16)
    intent_table = node.range_store.intent_table_of("ks")
    record = Record([("ks", b"other")])
    changes = [(Intent(("first", b""), b"changes"), 10), (record, 20)]
    for entry, at_us in changes[::order]:
        assert (
            node.rows.apply_many(
                [with_commit_time(noted(intent_table, position, transaction, entry), at_us)], 0
            )
            is None
        )
    ring.run_for(0.1)
    intents = Intents(node.range_store._intent_tables["ks"])
    (range_,) = [each for each in node.view.ranges.values() if each.keyspace == "ks" and each.has(position)]
    intents.load(node.ports.store, range_)
    kept = intents.records[transaction]
    assert (intents.by_position, kept.position, kept.at_us, kept.others) == ({}, position, 20, record.others)


@pytest.mark.parametrize("seed", sampled(range(4), usual=[0, 1]))
def test_a_keyspace_has_all_or_nothing_whatever_goes_wrong(ring: Ring, seed: int) -> None:
    """Messages are lost, late or doubled, a node dies, and one of three keyspaces is dropped."""
    chance, names = random.Random(seed), ["first", "ks", "last"]
    create(ring, GLOBAL, "last")

    def fate_of(message: Message) -> str:
        if message.verb != Verb.RANGE_WRITE or message.is_reply:
            return PASS
        is_end = any(isinstance(item, Resolve | Status) for item in decode_write(message.body).items)
        return chance.choice([PASS, PASS, PASS, TWICE, LOSE, HOLD]) if is_end else PASS

    ring.fate = fate_of
    reply = ring.ask(chance.randrange(3), batch(*[(name, id) for name in names for id in IDS]))
    await_commit(ring)
    ring.run_for(chance.choice([0, 0.002, 0.01]))
    dropped = ring.ask(1, f"DROP KEYSPACE {names.pop(chance.choice([0, 0, 1]))}")
    if chance.randrange(2):
        victim = chance.choice([0, 2])
        ring.kill(victim, with_machine=True)
        ring.start(victim)
    ring.run_for(chance.choice([0.1, 1.5]))
    ring.let_in()
    possible = [IDS] if ring.reply(reply).error is None else [IDS, []]
    ring.reply(dropped)
    # A scrub that meets these faults waits for its time-out, which is longer than the rest.
    ring.run_for(2.5)
    ring.rest()
    for name in names:
        assert left_in(ring, name) in possible
