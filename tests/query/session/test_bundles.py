"""Bundles in single schedules: replicas that differ, are slow or are gone, and rows that are cold, damaged or large.

If this fails, a request loses a guarantee because it arrived together with others, or suffers for one of them.
"""

from __future__ import annotations

import gc
from collections.abc import Callable
from dataclasses import replace
from itertools import count
from typing import Any

import pytest
from tests.harness.keyspaces import keyspace_cql
from tests.harness.pipelines import Bundled, Pipeline, encoded, settled_ring
from tests.harness.virtual_ring import HOLD, LOSE, PASS, Fate, Ring, everything_passes

from ourodb.base import limits
from ourodb.base.ports import DiskRoom
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.cql.wire.connection import ServerConnection
from ourodb.errors import (
    InvalidRequest,
    ReadTimeout,
    RequestError,
    StoreDamaged,
    Unauthorized,
    Unavailable,
    Unprepared,
    WriteTimeout,
)
from ourodb.replication.ranges.transactions.recovery import Recovery
from ourodb.sim import ouro
from ourodb.storage.engine.families import DATA
from ourodb.storage.engine.memory import MemoryStore

pytestmark = pytest.mark.slow

TABLE = "CREATE TABLE ks.t (k int PRIMARY KEY, v blob)"
INSERT = "INSERT INTO ks.t (k, v) VALUES (?, ?)"
SELECT = "SELECT v FROM ks.t WHERE k = ?"
COUNT = 8
TOGETHER = [COUNT] * COUNT
WRITTEN = [None] * COUNT

_firsts = count(0, 100)


@pytest.fixture
def bundled(monkeypatch: pytest.MonkeyPatch) -> Bundled:
    return Bundled(monkeypatch)


def new_ring(nodes: int, *, has_leaders: bool = False) -> Ring:
    ring = settled_ring(nodes)
    kind = "'global' AND sharding = {'by': 'key', 'key': 'int', 'at': [0]}" if has_leaders else "'eventual'"
    ring.done(0, keyspace_cql("ks", min(nodes, 3), f"consistency = {kind}"))
    ring.done(0, TABLE)
    return ring


@pytest.fixture(scope="module")
def rings() -> Callable[..., Ring]:
    """Rings that the tests share, by their number of nodes and whether they have leaders."""
    made: dict[tuple[int, bool], Ring] = {}

    def ring_of(nodes: int, has_leaders: bool = False) -> Ring:
        if (nodes, has_leaders) not in made:
            made[nodes, has_leaders] = new_ring(nodes, has_leaders=has_leaders)
        made[nodes, has_leaders].fate = everything_passes
        return made[nodes, has_leaders]

    return ring_of


class Keys:
    """Rows that no other test has. The value of each is its key."""

    def __init__(self, number: int = COUNT) -> None:
        first = next(_firsts)
        self.all = range(first, first + number)
        self.rows = [(key, key) for key in self.all]
        self.keys = [(key,) for key in self.all]
        self.found = [[encoded([key])] for key in self.all]

    def are_on(self, ring: Ring, index: int) -> list[bool]:
        return [ring.here(index, "t", key) is not None for key in self.all]


def fate_of(fate: str, *verbs: Verb, to: tuple[int, ...] = (1, 2)) -> Fate:
    return lambda one: fate if one.verb in verbs and one.receiver in to and not one.is_reply else PASS


def stored_key(ring: Ring, key: int) -> bytes:
    node = ring.node(0)
    return node.rows.of(node.view.schema.table("ks", "t")).keys.row_key(ring.position("t", key), b"")


def lose(ring: Ring, index: int, keys: range) -> None:
    ring.machines[index].disk.content.apply([(DATA, stored_key(ring, key), None) for key in keys])


@pytest.mark.smoke
def test_a_bundle_takes_one_message_to_each_replica(rings: Any, bundled: Bundled) -> None:
    ring, keys = rings(3), Keys()
    pipeline = Pipeline(ring)
    pipeline.prepare(INSERT, SELECT)
    ring.seen.clear()
    writes = pipeline.start(INSERT, keys.rows, Consistency.ALL)
    assert pipeline.results(writes) == WRITTEN
    reads = pipeline.start(SELECT, keys.keys, Consistency.ALL)
    assert pipeline.results(reads) == keys.found
    assert bundled.of(pipeline, writes) == bundled.of(pipeline, reads) == TOGETHER
    sent = sorted(one.verb for one in ring.seen if not one.is_reply)
    assert sent == sorted([Verb.WRITE_ALL, Verb.READ_KEYS] * 2)


@pytest.mark.smoke
def test_replicas_that_lack_rows_get_them_before_the_responses(rings: Any, bundled: Bundled) -> None:
    ring, keys = rings(3), Keys()
    pipeline = Pipeline(ring)
    assert pipeline.run(INSERT, keys.rows, Consistency.ALL) == WRITTEN
    lose(ring, 0, keys.all[:2])
    for index in (1, 2):
        lose(ring, index, keys.all[-2:])
    ring.fate = fate_of(HOLD, Verb.REPAIR)
    reads = pipeline.start(SELECT, keys.keys)
    assert ring.world.run_until(lambda: bool(ring.held), 1)
    ring.run_for(0.005)
    assert not pipeline.responses.keys() & reads
    repaired = ring.held[0][0].receiver
    ring.let_in()
    assert pipeline.results(reads) == keys.found
    assert bundled.of(pipeline, reads) == TOGETHER
    assert all(keys.are_on(ring, 0) + keys.are_on(ring, repaired))


@pytest.mark.smoke
@pytest.mark.parametrize("asked", [0, 1])
@pytest.mark.parametrize("where", ["k = ?", "k = ? AND c > 0"])
def test_a_deletion_that_one_replica_has_missed_hides_its_bare_records(
    where: str, asked: int, rings: Any, bundled: Bundled
) -> None:
    ring, keys = rings(3), Keys()
    table = f"ks.wide{keys.all[0]}"
    ring.done(0, f"CREATE TABLE {table} (k int, c int, v blob, PRIMARY KEY (k, c))")
    ring.run_for(1)
    pipeline = Pipeline(ring, asked)
    assert (
        pipeline.run(f"INSERT INTO {table} (k, c, v) VALUES (?, 1, ?)", keys.rows, Consistency.ALL) == WRITTEN
    )
    ring.fate = fate_of(HOLD, Verb.WRITE, Verb.WRITE_ALL, to=(0,))
    assert Pipeline(ring, 1).run(f"DELETE FROM {table} WHERE {where}", keys.keys[:1]) == [None]
    reads = pipeline.start(
        f"SELECT v FROM {table} WHERE k = ? AND c = 1", keys.keys[::-1] * 2, Consistency.ALL
    )
    assert pipeline.results(reads) == [*keys.found[:0:-1], []] * 2
    assert bundled.of(pipeline, reads) == [2 * COUNT] * 2 * COUNT
    ring.let_in()


@pytest.mark.smoke
def test_requests_that_queue_form_whole_bundles(rings: Any, bundled: Bundled) -> None:
    pipeline = Pipeline(rings(3))
    reads = pipeline.start(SELECT, Keys().keys * (limits.REQUESTS_PER_PASS // COUNT + 2))
    assert not any(pipeline.results(reads))
    first = limits.REQUESTS_PER_TURN
    assert bundled.of(pipeline, reads) == [first] * first + [limits.BUNDLE_REQUESTS_MAX] * (
        len(reads) - first
    )


@pytest.mark.smoke
def test_another_replica_stands_in_for_a_slow_one(rings: Any, bundled: Bundled) -> None:
    ring, keys = rings(3), Keys()
    pipeline = Pipeline(ring)
    assert pipeline.run(INSERT, keys.rows, Consistency.ALL) == WRITTEN
    ring.fate = lambda one: HOLD if one.verb == Verb.READ_KEYS and not ring.held else PASS
    reads = pipeline.start(SELECT, keys.keys)
    assert pipeline.results(reads) == keys.found
    assert bundled.of(pipeline, reads) == TOGETHER
    assert ring.held
    ring.let_in()
    ring.run_for(0.1)


@pytest.mark.smoke
def test_each_request_times_out_and_each_mutation_is_hinted(rings: Any, bundled: Bundled) -> None:
    ring, keys = rings(3), Keys()
    pipeline = Pipeline(ring)
    pipeline.prepare(INSERT, SELECT)
    ring.fate = fate_of(LOSE, Verb.WRITE_ALL, Verb.READ_KEYS)
    streams = pipeline.start(INSERT, keys.rows) + pipeline.start(SELECT, Keys().keys)
    errors = pipeline.results(streams)
    assert [type(error) for error in errors] == [WriteTimeout] * COUNT + [ReadTimeout] * COUNT
    assert {(error.received, error.required) for error in errors} == {(1, 2)}
    assert {error.write_type for error in errors[:COUNT]} == {"SIMPLE"}
    assert bundled.of(pipeline, streams) == TOGETHER * 2
    assert ring.world.run_until(lambda: all(keys.are_on(ring, 1) + keys.are_on(ring, 2)), 20)


@pytest.mark.smoke
def test_a_dead_replica_gets_a_hint_of_each_mutation(bundled: Bundled) -> None:
    ring, keys = new_ring(3), Keys()
    ring.kill(2)
    pipeline = Pipeline(ring)
    assert pipeline.run(INSERT, keys.rows) == WRITTEN
    assert pipeline.run(SELECT, keys.keys) == keys.found
    assert [*bundled.sizes.values()] == TOGETHER * 2
    refused = pipeline.run(INSERT, keys.rows, Consistency.ALL) + pipeline.run(
        SELECT, keys.keys, Consistency.ALL
    )
    assert {type(error) for error in refused} == {Unavailable}
    assert ring.node(0).hints.total == COUNT
    ring.start(2)
    assert ring.world.run_until(lambda: not ring.node(0).hints.total, 20)
    assert all(keys.are_on(ring, 2))


def lagging(ring: Ring) -> Pipeline:
    """A connection to a node that hears nothing more of the metadata log."""
    index = next(index for index in (2, 1) if not ring.node(index).metadata.leads)
    pipeline = Pipeline(ring, index)
    pipeline.prepare(INSERT, SELECT)
    ring.lagging = {index}
    return pipeline


def catch_up(ring: Ring, pipeline: Pipeline, streams: list[int]) -> list[Any]:
    ring.run_for(0.3)
    assert not pipeline.responses.keys() & streams
    ring.lagging.clear()
    return pipeline.results(streams)


@pytest.mark.smoke
def test_a_coordinator_behind_a_schema_change_runs_each_request_anew(bundled: Bundled) -> None:
    ring, old, new = new_ring(3), Keys(), Keys()
    assert Pipeline(ring).run(INSERT, old.rows, Consistency.ALL) == WRITTEN
    pipeline = lagging(ring)
    ring.done(0, "ALTER TABLE ks.t DROP v")
    ring.done(0, "ALTER TABLE ks.t ADD v blob")
    writes, reads = pipeline.start(INSERT, new.rows), pipeline.start(SELECT, old.keys)
    assert catch_up(ring, pipeline, writes + reads) == WRITTEN + [[[None]]] * COUNT
    assert bundled.of(pipeline, writes) == TOGETHER
    assert Pipeline(ring).run(SELECT, new.keys) == new.found


@pytest.mark.smoke
def test_a_coordinator_behind_a_move_goes_to_the_new_replicas(bundled: Bundled) -> None:
    ring, old, new = settled_ring(4), Keys(32), Keys(32)
    ring.set_up(TABLE, factor=2)
    assert not any(Pipeline(ring).run(INSERT, old.rows, Consistency.ALL))
    pipeline = lagging(ring)
    ring.ask(0, "ALTER KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}")
    informed = [ring.node(index) for index in range(4) if index not in ring.lagging]
    assert ring.world.run_until(lambda: all(node.view.move is not None for node in informed), 5)
    writes, reads = pipeline.start(INSERT, new.rows), pipeline.start(SELECT, old.keys)
    assert catch_up(ring, pipeline, writes + reads) == [None] * 32 + old.found
    assert max(bundled.of(pipeline, writes)) > 1
    assert ring.world.run_until(lambda: ring.node(0).view.move is None, 60)
    for key in new.all:
        assert [ring.here(index, "t", key) is not None for index in ring.replicas("t", key)] == [True] * 3


@pytest.mark.smoke
@pytest.mark.parametrize("layout", [(1, False), (3, False), (1, True)])
def test_cold_rows(rings: Any, layout: tuple[int, bool], monkeypatch: pytest.MonkeyPatch) -> None:
    ring, keys = rings(*layout), Keys()
    pipeline = Pipeline(ring)
    stores = [machine.process.store for machine in ring.machines]
    for machine in ring.machines:
        monkeypatch.setattr(machine.disk.conditions, "later_one_in", 1)

    def cold(text: str, rows: list[Any]) -> list[Any]:
        for store in stores:
            store._warm.clear()
            store.laters = 0
        found = pipeline.run(text, rows, Consistency.ALL)
        assert all(store.laters for store in stores)
        return found

    assert pipeline.run(INSERT, [(key, b"before") for key in keys.all], Consistency.ALL) == WRITTEN
    # A whole row would be written without a read.
    assert cold("UPDATE ks.t SET v = ? WHERE k = ?", [row[::-1] for row in keys.rows]) == WRITTEN
    assert cold(SELECT, keys.keys + Keys().keys) == keys.found + [[]] * COUNT


@pytest.mark.smoke
@pytest.mark.parametrize("nodes", [1, 3])
def test_a_damaged_row_fails_only_its_own_requests(
    rings: Any, nodes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    ring, keys = rings(nodes), Keys()
    pipeline = Pipeline(ring)
    assert pipeline.run(INSERT, keys.rows, Consistency.ALL) == WRITTEN
    damaged, get = stored_key(ring, keys.all[3]), MemoryStore.get

    def checked(store: MemoryStore, family: int, key: bytes) -> Any:
        if key == damaged:
            raise StoreDamaged("block checksum mismatch")
        return get(store, family, key)

    monkeypatch.setattr(MemoryStore, "get", checked)
    found = pipeline.run(SELECT, keys.keys)
    assert isinstance(found.pop(3), RequestError)
    assert found == keys.found[:3] + keys.found[4:]
    written = pipeline.run(INSERT, [(key, b"again") for key in keys.all])
    assert isinstance(written.pop(3), RequestError)
    assert written == WRITTEN[1:]
    assert pipeline.run(SELECT, keys.keys[4:]) == [[[b"again"]]] * (COUNT - 4)


@pytest.mark.smoke
@pytest.mark.parametrize("nodes", [1, 3])
def test_large_rows_wait_until_the_client_has_taken_some(
    rings: Any, nodes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    ring, keys, size = rings(nodes), Keys(4), 200_000
    pipeline = Pipeline(ring)
    rows = [(key, bytes([key % 256]) * size) for key in keys.all]
    assert not any(pipeline.run(INSERT, rows, Consistency.ALL))
    take, taken = ServerConnection.take_outgoing, []

    def measured(connection: ServerConnection) -> bytes:
        data = take(connection)
        taken.append(len(data))
        return data

    monkeypatch.setattr(ServerConnection, "take_outgoing", measured)
    found = pipeline.run(SELECT, keys.keys * 16, Consistency.ONE)
    assert found == [[[value]] for _, value in rows] * 16
    assert sum(taken) > 2 * limits.OUTGOING_BYTES_HIGH
    assert max(taken) < limits.OUTGOING_BYTES_HIGH + limits.CHUNK_BYTES_MAX + 2 * size
    # More than one chunk of a replica holds.
    assert pipeline.run(SELECT, keys.keys) == found[:4]


@pytest.mark.smoke
@pytest.mark.parametrize("has_leaders", [False, True])
def test_bundles_follow_the_size_of_their_rows(rings: Any, bundled: Bundled, has_leaders: bool) -> None:
    ring, keys = rings(3, has_leaders), Keys(16)
    select = "SELECT v AS sized FROM ks.t WHERE k = ?"

    def write(pipeline: Pipeline, size: int) -> list[int]:
        writes = pipeline.start(INSERT, [(key, b"%*d" % (size, key)) for key in keys.all], Consistency.ALL)
        assert not any(pipeline.results(writes))
        return bundled.of(pipeline, writes)

    def read(pipeline: Pipeline, size: int) -> list[int]:
        ring.seen.clear()
        reads = pipeline.start(select, keys.keys, Consistency.QUORUM)
        assert pipeline.results(reads) == [[[b"%*d" % (size, key)]] for key in keys.all]
        return bundled.of(pipeline, reads)

    # At least one of the two doesn't lead.
    for pipeline in Pipeline(ring, 0), Pipeline(ring, 1):
        pipeline.prepare(INSERT, select)
        assert all(write(pipeline, 20_000))
        assert any(all(read(pipeline, 20_000)) for _ in range(4))
        write(pipeline, 70_000)
        for _ in range(2):
            read(pipeline, 70_000)
        assert Verb.READ_KEYS not in [one.verb for one in ring.seen]
        write(pipeline, 10)
        assert any(all(read(pipeline, 10)) for _ in range(64))


@pytest.mark.smoke
def test_an_intent_holds_up_only_its_own_partition(rings: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    ring = rings(3, True)
    sides = [range(-COUNT, 0), Keys().all]
    assert not any(Pipeline(ring).run(INSERT, [(key, b"\1") for side in sides for key in side]))
    pipelines = [Pipeline(ring, index) for index in range(3)]
    for pipeline in pipelines:
        pipeline.prepare(SELECT)
    # The range of the intent then has to ask what became of the transaction, which it does after a while.
    monkeypatch.setattr(Recovery, "committed", lambda *_: None)
    updates = "".join(f"UPDATE ks.t SET v = 0x02 WHERE k = {side[3]};" for side in sides)
    ring.done(0, f"BEGIN TRANSACTION {updates} COMMIT TRANSACTION")
    ((pipeline, side),) = [
        (pipelines[index], side)
        for index in range(3)
        for replica in ring.node(index).range_store.replicas.values()
        for side in sides
        if replica.leads and ring.position("t", side[3]) in replica.intents.by_position
    ]
    reads = pipeline.start(SELECT, [(key,) for key in side])
    ring.run_for(0.2)
    assert [stream for stream in reads if stream not in pipeline.responses] == [reads[3]]
    assert pipeline.results(reads) == [[[b"\2" if key == side[3] else b"\1"]] for key in side]


@pytest.mark.smoke
@pytest.mark.parametrize("layout", [(1, False), (3, False), (1, True)])
def test_metrics_and_the_audit_log_count_each_request_once(
    layout: tuple[int, bool], monkeypatch: pytest.MonkeyPatch
) -> None:
    config_of = ouro.config_of
    monkeypatch.setattr(ouro, "config_of", lambda machine: replace(config_of(machine), audit="statements"))
    ring, keys = new_ring(layout[0], has_leaders=layout[1]), Keys()
    pipeline, processor, entries = Pipeline(ring), ring.node(0).processor, []
    pipeline.prepare(INSERT, SELECT)
    processor.journal.write = entries.append
    requests, others = pipeline.session.requests, sum(processor.tallies.other.counts)

    assert pipeline.run(INSERT, keys.rows) == WRITTEN
    # Bundles decline these: a level that reads don't have, and most cold rows.
    assert {type(error) for error in pipeline.run(SELECT, keys.keys, Consistency.ANY)} == {InvalidRequest}
    assert pipeline.run(SELECT, keys.keys) == keys.found
    ring.machines[0].disk.conditions.later_one_in = 2
    ring.machines[0].process.store._warm.clear()
    assert pipeline.run(SELECT, keys.keys, Consistency.ONE) == keys.found

    writes = processor.tallies.of_write("ks", "t", is_conditional=False)
    reads = processor.tallies.of_read("ks", "t", is_scan=False)
    assert (sum(writes.counts), sum(writes.errors.values())) == (COUNT, 0)
    assert (sum(reads.counts), sum(reads.errors.values())) == (3 * COUNT, COUNT)
    assert sum(processor.tallies.other.counts) == others
    assert pipeline.session.requests - requests == 4 * COUNT
    noted = [(entry["statement"], entry["error"] is None) for entry in entries]
    assert noted == [(INSERT, True)] * COUNT + [(SELECT, False)] * COUNT + [(SELECT, True)] * 2 * COUNT


@pytest.mark.smoke
@pytest.mark.parametrize("layout", [(1, False), (3, False), (3, True)])
def test_the_writes_of_a_table_and_level_share_a_bundle_and_keep_their_texts(
    layout: tuple[int, bool], bundled: Bundled, monkeypatch: pytest.MonkeyPatch
) -> None:
    config_of = ouro.config_of
    monkeypatch.setattr(ouro, "config_of", lambda machine: replace(config_of(machine), audit="statements"))
    ring, keys, entries = new_ring(layout[0], has_leaders=layout[1]), Keys(), []
    ring.done(0, TABLE.replace("ks.t", "ks.u"))
    update, other = "UPDATE ks.t SET v = ? WHERE k = ?", INSERT.replace("ks.t", "ks.u")
    pipeline = Pipeline(ring)
    pipeline.prepare(INSERT, update, other, SELECT)
    ring.node(0).processor.journal.write = entries.append
    texts, levels = [INSERT, update] * 3 + [update, other], [Consistency.QUORUM] * 6 + [Consistency.ALL] * 2
    streams = list(map(pipeline.execute, texts, keys.rows, levels))
    pipeline.send()
    assert pipeline.results(streams) == WRITTEN
    assert bundled.of(pipeline, streams) == [6] * 6 + [1, 1]
    assert sorted(entry["statement"] for entry in entries) == sorted(texts)
    assert pipeline.run(SELECT, keys.keys) == [*keys.found[:-1], []]


@pytest.mark.smoke
def test_unprepared_statements_form_bundles_and_are_audited_with_their_own_texts(
    bundled: Bundled, monkeypatch: pytest.MonkeyPatch
) -> None:
    config_of = ouro.config_of
    monkeypatch.setattr(ouro, "config_of", lambda machine: replace(config_of(machine), audit="statements"))
    ring, keys, entries = new_ring(1), Keys(), []
    pipeline = Pipeline(ring)
    ring.node(0).processor.journal.write = entries.append
    inserts = [(f"INSERT INTO ks.t (k, v) VALUES ({key}, 0x{key:08x})", ()) for key in keys.all]
    selects = [(SELECT.replace("?", str(key)), ()) for key in keys.all]
    bound = [(SELECT, key) for key in keys.keys]

    def run(asked: list[Any], expected: list[Any]) -> list[int]:
        entries.clear()
        streams = [pipeline.query(text, values, Consistency.ONE) for text, values in asked]
        pipeline.send()
        assert pipeline.results(streams) == expected
        assert sorted(entry["statement"] for entry in entries) == sorted(text for text, _ in asked)
        return bundled.of(pipeline, streams)

    for asked, expected in ((inserts, WRITTEN), (selects, keys.found), (bound, keys.found)):
        run(asked, expected)
        assert run(asked, expected) == TOGETHER
    ring.machines[0].disk.conditions.later_one_in = 2
    ring.machines[0].process.store._warm.clear()
    assert set(run(selects, keys.found)) == {0, COUNT}


@pytest.mark.smoke
def test_a_query_that_is_declined_later_keeps_its_keyspace(bundled: Bundled) -> None:
    ring, keys = new_ring(3), Keys()
    ring.done(0, keyspace_cql("other", 3))
    ring.done(0, TABLE.replace("ks.", "other."))
    pipeline = Pipeline(ring)
    assert pipeline.run(INSERT, keys.rows, Consistency.ALL) == WRITTEN

    def start(before: str, after: str) -> list[int]:
        pipeline.query(f"USE {before}", (), Consistency.ONE)
        streams = [
            pipeline.query(f"SELECT v FROM t WHERE k = {key}", (), Consistency.ALL) for key in keys.all
        ]
        pipeline.query(f"USE {after}", (), Consistency.ONE)
        pipeline.send()
        return streams

    assert pipeline.results(start("ks", "other")) == keys.found
    assert pipeline.results(start("other", "ks")) == [[]] * COUNT
    ring.fate = fate_of(HOLD, Verb.READ_KEYS)
    streams = start("ks", "other")
    assert ring.world.run_until(lambda: bundled.of(pipeline, streams) == TOGETHER, 1)
    ring.done(0, "ALTER TABLE ks.t ADD w int")
    ring.let_in()
    assert pipeline.results(streams) == keys.found
    assert bundled.of(pipeline, streams) == [0] * COUNT
    assert pipeline.session.keyspace == "other"


@pytest.mark.smoke
@pytest.mark.parametrize("layout", [(1, False), (3, False), (3, True)])
def test_batches_of_one_partition_form_a_bundle(
    layout: tuple[int, bool], bundled: Bundled, monkeypatch: pytest.MonkeyPatch
) -> None:
    config_of = ouro.config_of
    monkeypatch.setattr(ouro, "config_of", lambda machine: replace(config_of(machine), audit="statements"))
    ring, keys, entries = new_ring(layout[0], has_leaders=layout[1]), Keys(), []
    ring.done(0, "CREATE TABLE ks.w (k int, c int, v int, PRIMARY KEY (k, c))")
    insert, delete = "INSERT INTO ks.w (k, c, v) VALUES (?, ?, 7)", "DELETE FROM ks.w WHERE k = ? AND c = ?"
    pipeline, processor = Pipeline(ring), ring.node(0).processor
    ring.done(0, "CREATE TABLE ks.counted (k int PRIMARY KEY, v counter)")
    counting = "UPDATE ks.counted SET v = v + ? WHERE k = ?"
    pipeline.prepare(insert, delete, counting)
    processor.journal.write = entries.append

    def run(rows: Callable[[int], list[Any]]) -> tuple[list[Any], list[int]]:
        streams = [pipeline.batch(rows(key), Consistency.QUORUM) for key in keys.all]
        pipeline.send()
        return pipeline.results(streams), bundled.of(pipeline, streams)

    def of_one_partition(key: int) -> list[Any]:
        return [(insert, (key, 3)), (delete, (key, 2)), (insert, (key, 2)), (insert, (key, 1))]

    assert run(of_one_partition) == (WRITTEN, TOGETHER)
    text = f"BEGIN BATCH {insert}; {delete}; {insert}; {insert}; APPLY BATCH"
    assert [entry["statement"] for entry in entries] == [text] * COUNT
    assert sum(processor.tallies.batch.counts) == COUNT
    found = pipeline.run("SELECT c, v FROM ks.w WHERE k = ?", keys.keys)
    assert found == [[encoded((1, 7)), encoded((3, 7))]] * COUNT

    assert run(lambda key: [(insert, (key, 1)), (insert, (key + 1, 1))]) == (WRITTEN, [0] * COUNT)
    assert {type(error) for error in run(lambda key: [(counting, (bytes(8), key))] * 2)[0]} == {
        InvalidRequest
    }
    forgotten = pipeline.prepared[delete].statement_id
    processor.prepared.remove(forgotten)
    assert {(type(error), error.statement_id) for error in run(of_one_partition)[0]} == {
        (Unprepared, forgotten)
    }
    pipeline.prepare(delete)
    pipeline.session.user = processor.user("nobody")
    assert {type(error) for error in run(of_one_partition)[0]} == {Unauthorized}


@pytest.mark.smoke
@pytest.mark.parametrize("layout", [(1, False), (3, False), (3, True)])
def test_bundles_leave_no_garbage(rings: Any, layout: tuple[int, bool]) -> None:
    """As ``test_no_garbage`` has it for single requests."""
    ring, keys, times, left = rings(*layout), Keys(), 12, []
    pipelines = [Pipeline(ring, index) for index in range(layout[0])]
    gc.disable()
    try:
        # Other work of the nodes leaves some now and then.
        while len(left) < 4 and min(left, default=times) >= times // 3:
            gc.collect(0)
            for number in range(times):
                pipeline = pipelines[number % len(pipelines)]
                assert pipeline.run(INSERT, keys.rows) == WRITTEN
                assert pipeline.run(SELECT, keys.keys) == keys.found
                pipeline.query(SELECT.replace("?", str(number)), (), Consistency.ONE)
                pipeline.batch([(INSERT, keys.rows[0])] * 2, Consistency.QUORUM)
                pipeline.run(SELECT, keys.keys, Consistency.ONE)
            left.append(gc.collect(0))
    finally:
        gc.enable()
    assert min(left) < times // 3


@pytest.mark.smoke
@pytest.mark.parametrize(("nodes", "has_leaders"), [(1, False), (3, False), (3, True)])
def test_full_disks_take_the_deletions_that_come_with_an_insert(nodes: int, has_leaders: bool) -> None:
    ring, delete = new_ring(nodes, has_leaders=has_leaders), "DELETE FROM ks.t WHERE k = ?"
    client = Pipeline(ring)
    client.prepare(INSERT, delete)
    for machine in ring.machines[-2:]:
        machine.disk.conditions.space = DiskRoom.LOW
    ring.run_for(4)
    asked = [(delete, [1]), (INSERT, [2, 2]), (delete, [3])]
    streams = [client.execute(text, values, Consistency.QUORUM) for text, values in asked]
    client.send()
    assert [isinstance(result, Exception) for result in client.results(streams)] == [False, True, False]
