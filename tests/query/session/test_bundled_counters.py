"""Increments that arrive together, and share a bundle.

If this fails, an increment counts twice, or not at all, because it arrived together with others.
"""

from __future__ import annotations

from collections.abc import Iterable
from random import Random
from typing import Any

import pytest
from tests.harness.pipelines import Bundled, Pipeline, settled_ring
from tests.harness.virtual_ring import LOSE, PASS, Ring, as_int, everything_passes

from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import ERROR, Consistency
from ourodb.cql.wire.primitives import UNSET
from ourodb.errors import InvalidRequest, WriteFailure, WriteTimeout
from ourodb.query.plan import modification
from ourodb.sim.clock import EPOCH_US

pytestmark = pytest.mark.slow

TABLES = (
    "CREATE TABLE ks.c (k int PRIMARY KEY, n counter)",
    "CREATE TABLE ks.w (k int, c int, n counter, m counter, s counter STATIC, PRIMARY KEY (k, c))",
)
ADD = "UPDATE ks.c SET n = n + 1 WHERE k = ?"
KEYS = [(1,), (2,), (1,), (3,)]
ONCE = [2, 1, 1]

# Each statement with a letter for each marker: a key, or an amount.
STATEMENTS = {
    ADD: "k",
    "UPDATE ks.c SET n -= ? WHERE k = ?": "ak",
    "UPDATE ks.w SET n = n + ?, m = m - ? WHERE k = ? AND c = ?": "aakk",
    "UPDATE ks.w SET m = m + ? WHERE k = ? AND c = ?": "akk",
    "UPDATE ks.w SET n = n + 1, n = n + ? WHERE k = ? AND c = ?": "akk",
    "UPDATE ks.w SET s = s + ?, n = n - 2 WHERE k = ? AND c = ?": "akk",
}
DELETIONS = (
    "DELETE FROM ks.c WHERE k = 0",
    "DELETE FROM ks.w WHERE k = 0 AND c = 0",
    "DELETE FROM ks.w WHERE k = 1 AND c > 1",
    "DELETE m FROM ks.w WHERE k = 2 AND c = 0",
)


@pytest.fixture
def bundled(monkeypatch: pytest.MonkeyPatch) -> Bundled:
    return Bundled(monkeypatch)


def new_ring(nodes: int = 3) -> Ring:
    ring = settled_ring(nodes)
    ring.set_up(*TABLES, factor=min(nodes, 3))
    for machine in ring.machines:
        machine.disk.conditions.later_one_in = 0
    return ring


def totals(ring: Ring, keys: Iterable[int] = (1, 2, 3)) -> list[int | None]:
    replies = [ring.done(0, f"SELECT n FROM ks.c WHERE k = {key}", Consistency.ALL) for key in keys]
    return [as_int(reply.cell("n")) if reply.rows else None for reply in replies]


def value_of(letter: str, draw: Random) -> Any:
    if draw.random() < 0.02:
        return draw.choice((None, UNSET, b"", b"\xff", bytes(16), b"\x80" + bytes(7), b"\x7f" + b"\xff" * 7))
    return draw.randrange(4) if letter == "k" else draw.randrange(-5, 50).to_bytes(8, "big", signed=True)


def responses_to_random_requests(nodes: int) -> list[tuple[int, int, bytes]]:
    ring, draw = new_ring(nodes), Random(nodes)
    for machine in ring.machines:
        machine.disk.conditions.later_one_in = 20
    pipelines = [Pipeline(ring, index % nodes, *way) for index, way in enumerate(((4, ""), (5, "lz4")))]
    for pipeline in pipelines:
        pipeline.prepare(*STATEMENTS)
    responses = []
    for burst in range(24):
        pipeline, streams = pipelines[burst % 2], []
        for text in draw.choices([*STATEMENTS], k=3):
            level = Consistency.ANY if draw.random() < 0.05 else Consistency.ALL
            # The clients' clocks are ahead, so that only their timestamps order increments and deletions.
            stamp = EPOCH_US + 10**9 * (burst + 1)
            for _ in range(draw.randrange(1, 12)):
                values = [value_of(letter, draw) for letter in STATEMENTS[text]]
                streams.append(pipeline.execute(text, values, level, timestamp_us=stamp))
        pipeline.send(draw)
        pipeline.wait()
        for text in ("SELECT * FROM ks.c", "SELECT * FROM ks.w", DELETIONS[burst // 4 % 4])[
            : 3 - bool(burst % 4)
        ]:
            streams.append(pipeline.query(text, (), Consistency.ALL, timestamp_us=stamp + 10**8))
            pipeline.send()
            pipeline.wait()
        responses += [pipeline.responses[stream] for stream in streams]
    return responses


@pytest.mark.parametrize("nodes", [1, 4])
def test_bundles_change_no_response(nodes: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(modification, "recipe_of_write", lambda *_: None)
        ordinary = responses_to_random_requests(nodes)
    with pytest.MonkeyPatch.context() as patch:
        bundled = Bundled(patch)
        assert responses_to_random_requests(nodes) == ordinary
    assert 0 < sum(opcode == ERROR for opcode, _, _ in ordinary) < len(ordinary) / 4
    assert sum(size > 1 for size in bundled.sizes.values()) > len(ordinary) / 5


def test_shards_leave_in_one_message_once_they_are_on_disk(bundled: Bundled) -> None:
    ring = new_ring()
    pipeline = Pipeline(ring)
    pipeline.prepare(ADD)
    ring.machines[0].disk.conditions.sync_us = 200_000
    ring.seen.clear()
    streams = pipeline.start(ADD, KEYS, Consistency.ALL)
    ring.run_for(0.1)
    assert ring.seen == []
    assert pipeline.results(streams) == [None] * 4
    assert bundled.of(pipeline, streams) == [4] * 4
    assert [one.verb for one in ring.seen if not one.is_reply] == [Verb.WRITE_ALL] * 2
    assert [as_int(ring.here(2, "c", key)["n"]) for key in (1, 2, 3)] == ONCE


def test_those_from_a_wrong_one_on_take_the_ordinary_way(bundled: Bundled) -> None:
    ring = new_ring()
    pipeline, one = Pipeline(ring), (1).to_bytes(8, "big")
    streams = pipeline.start("UPDATE ks.c SET n += ? WHERE k = ?", [(one, 1), (one, 2), (None, 2), (one, 3)])
    assert [type(each) for each in pipeline.results(streams)] == [type(None)] * 2 + [
        InvalidRequest,
        type(None),
    ]
    assert bundled.of(pipeline, streams) == [4, 4, 0, 0]
    assert totals(ring) == [1, 1, 1]


def test_deleted_partitions_and_rows_stay_in_the_bundle(bundled: Bundled) -> None:
    ring = new_ring(1)
    pipeline, add = Pipeline(ring), "UPDATE ks.w SET n = n + 1 WHERE k = ? AND c = 0"
    keys = [(0,), (1,), (2,), (3,)] * 2
    pipeline.run(add, keys)
    for deleted in ("k = 0", "k = 1 AND c < 5", "k = 2 AND c = 0"):
        ring.done(0, f"DELETE FROM ks.w WHERE {deleted}")
    ring.run_for(0.01)
    streams = pipeline.start(add, keys)
    assert pipeline.results(streams) == [None] * 8
    assert bundled.of(pipeline, streams) == [8] * 8
    counts = [as_int(ring.done(0, f"SELECT n FROM ks.w WHERE k = {key}").cell("n")) for key in range(4)]
    assert counts == [2, 2, 2, 4]


def test_none_is_added_again_when_replicas_are_silent_or_refuse(bundled: Bundled) -> None:
    ring = new_ring()
    pipeline = Pipeline(ring)
    ring.fate = lambda one: LOSE if one.verb == Verb.WRITE_ALL else PASS
    errors = pipeline.run(ADD, KEYS)
    assert {(type(each), each.received, each.write_type) for each in errors} == {(WriteTimeout, 1, "COUNTER")}
    ring.fate = everything_passes
    for machine in ring.machines[1:]:
        machine.disk.conditions.is_full = True
    assert {type(each) for each in pipeline.run(ADD, KEYS)} == {WriteFailure}
    for machine in ring.machines[1:]:
        machine.disk.conditions.is_full = False
    assert [*bundled.sizes.values()] == [4] * 8
    assert totals(ring) == [2 * each for each in ONCE]


def test_another_replica_leads_only_if_nothing_was_added(bundled: Bundled) -> None:
    ring = new_ring()
    pipeline, conditions = Pipeline(ring), ring.machines[0].disk.conditions
    pipeline.prepare(ADD)
    conditions.is_full = True
    assert pipeline.run(ADD, KEYS) == [None] * 4
    conditions.is_full = False
    assert not bundled.sizes
    assert totals(ring) == ONCE
    bundled.sizes.clear()
    conditions.refuses_settle_one_in = 1
    assert {type(each) for each in pipeline.run(ADD, KEYS)} == {WriteTimeout}
    conditions.refuses_settle_one_in = 0
    assert [*bundled.sizes.values()] == [4] * 4
    assert totals(ring) == ONCE


def test_a_leader_behind_a_schema_change_sends_its_shards_again_and_adds_once(bundled: Bundled) -> None:
    ring = new_ring()
    index = next(index for index in (2, 1) if not ring.node(index).metadata.leads)
    pipeline = Pipeline(ring, index)
    pipeline.prepare(ADD)
    ring.lagging = {index}
    ring.done(0, "ALTER TABLE ks.c ADD m counter")
    streams = pipeline.start(ADD, KEYS)
    ring.run_for(0.3)
    assert not pipeline.responses.keys() & streams
    ring.lagging.clear()
    assert pipeline.results(streams) == [None] * 4
    assert bundled.of(pipeline, streams) == [4] * 4
    assert totals(ring) == ONCE
