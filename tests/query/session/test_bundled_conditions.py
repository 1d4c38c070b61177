"""Statements with conditions that arrive together at their only replica, and share a bundle.

If this fails, a condition sees another row, or its answer comes too early, because it arrived together with others.
"""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from tests.harness.pipelines import Bundled, Pipeline, settled_ring
from tests.harness.virtual_ring import Ring

from ourodb.cql.wire.codes import ERROR, Consistency
from ourodb.cql.wire.primitives import UNSET
from ourodb.errors import CasWriteUnknown, InvalidRequest, Unavailable
from ourodb.query.plan import modification

pytestmark = pytest.mark.slow

TABLES = (
    "CREATE TABLE ks.t (k int PRIMARY KEY, v int)",
    "CREATE TABLE ks.w (k int, c int, s int STATIC, v int, l frozen<list<int>>, PRIMARY KEY (k, c))",
    "CREATE INDEX ON ks.w (v)",
)
CLAIM = "INSERT INTO ks.t (k, v) VALUES (?, ?) IF NOT EXISTS"
CLAIMS = [(1, 10), (2, 20), (1, 11), (3, 30)]
STATEMENTS = (
    CLAIM,
    "UPDATE ks.t SET v = ? WHERE k = ? IF v != ?",
    "DELETE FROM ks.t WHERE k = ? IF v IN (1, ?)",
    "INSERT INTO ks.w (k, c, v) VALUES (?, ?, ?) IF NOT EXISTS",
    "UPDATE ks.w SET v = ?, l = [1] WHERE k = ? AND c = ? IF v = null",
    "UPDATE ks.w SET s = ?, l = [2] WHERE k = ? AND c = ? IF EXISTS",
    "UPDATE ks.w SET s = ? WHERE k = ? IF s < ?",
    "DELETE FROM ks.w WHERE k = ? AND c = ? IF v >= ?",
    "UPDATE ks.w SET s = ? WHERE k = ?",
)
QUERIES = ("SELECT * FROM ks.t", "SELECT * FROM ks.w", "SELECT * FROM ks.w WHERE v = 1")
LEVELS = (Consistency.QUORUM, Consistency.ANY, Consistency.TWO, Consistency.SERIAL)


@pytest.fixture
def bundled(monkeypatch: pytest.MonkeyPatch) -> Bundled:
    return Bundled(monkeypatch)


def new_ring(nodes: int = 1, factor: int = 1) -> Ring:
    ring = settled_ring(nodes)
    ring.set_up(*TABLES, factor=factor)
    for machine in ring.machines:
        machine.disk.conditions.later_one_in = 0
    return ring


def applied(results: list[Any]) -> list[Any]:
    return [type(each) if isinstance(each, Exception) else each[0][0] == b"\x01" for each in results]


def responses_to_random_requests(nodes: int) -> list[tuple[int, int, bytes]]:
    ring, draw = new_ring(nodes), Random(nodes)
    pipelines = [Pipeline(ring, index % nodes, *way) for index, way in enumerate(((4, ""), (5, "lz4")))]
    for pipeline in pipelines:
        pipeline.prepare(*STATEMENTS)
    responses = []
    for burst in range(80):
        pipeline, text = pipelines[burst % 2], draw.choice(STATEMENTS)
        level, streams = draw.choices(LEVELS, (30, 3, 1, 1))[0], []
        for _ in range(draw.randrange(1, 16)):
            odd = draw.choice((None, UNSET, b"", b"\xff"))
            values = [odd if draw.random() < 0.02 else draw.randrange(4) for _ in range(text.count("?"))]
            serial = draw.choices((Consistency.SERIAL, Consistency.LOCAL_SERIAL), (20, 1))[0]
            streams.append(pipeline.execute(text, values, level, serial_consistency=serial))
        pipeline.send(draw)
        pipeline.wait()
        streams += [pipeline.query(query, (), Consistency.ALL) for query in QUERIES]
        pipeline.send()
        pipeline.wait()
        responses += [pipeline.responses[stream] for stream in streams]
    return responses


@pytest.mark.parametrize("nodes", [1, 2])
def test_bundles_change_no_response(nodes: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(modification, "recipe_of_condition", lambda *_: None)
        ordinary = responses_to_random_requests(nodes)
    with pytest.MonkeyPatch.context() as patch:
        bundled = Bundled(patch)
        assert responses_to_random_requests(nodes) == ordinary
    assert 0 < sum(opcode == ERROR for opcode, _, _ in ordinary) < len(ordinary) / 4
    assert sum(size > 1 for size in bundled.sizes.values()) > len(ordinary) / 3 / nodes


def test_each_sees_those_before_and_none_is_answered_before_the_fsync(bundled: Bundled) -> None:
    ring = new_ring()
    pipeline = Pipeline(ring)
    pipeline.prepare(CLAIM)
    ring.machines[0].disk.conditions.sync_us = 200_000
    streams = pipeline.start(CLAIM, CLAIMS)
    ring.run_for(0.1)
    assert not pipeline.responses.keys() & streams
    assert applied(pipeline.results(streams)) == [True, True, False, True]
    assert bundled.of(pipeline, streams) == [4] * 4


def test_those_from_a_wrong_one_on_take_the_ordinary_way(bundled: Bundled) -> None:
    pipeline = Pipeline(new_ring())
    streams = pipeline.start(CLAIM, [(1, 10), (2, b"\xff"), (1, 11), (2, 20)])
    assert applied(pipeline.results(streams)) == [True, InvalidRequest, False, True]
    assert bundled.of(pipeline, streams) == [4, 0, 0, 0]


def test_the_outcome_is_unknown_if_the_store_loses_the_batch(bundled: Bundled) -> None:
    ring = new_ring()
    pipeline, conditions = Pipeline(ring, 0, 5), ring.machines[0].disk.conditions
    pipeline.prepare(CLAIM)
    conditions.refuses_settle_one_in = 1
    assert applied(pipeline.run(CLAIM, CLAIMS)) == [CasWriteUnknown] * 4
    conditions.refuses_settle_one_in = 0
    assert applied(pipeline.run(CLAIM, CLAIMS)) == [True, True, False, True]
    assert [*bundled.sizes.values()] == [4] * 8


def test_one_node_is_no_quorum_of_three(bundled: Bundled) -> None:
    pipeline = Pipeline(new_ring(factor=3))
    assert applied(pipeline.run(CLAIM, CLAIMS, Consistency.ONE)) == [Unavailable] * 4
    assert not bundled.sizes


def test_conditions_that_may_scan_take_the_ordinary_way(bundled: Bundled) -> None:
    ring = new_ring()
    ring.done(0, "CREATE TABLE ks.s (k int PRIMARY KEY, v int, elements set<int>)")
    pipeline = Pipeline(ring)
    assert applied(pipeline.run(CLAIM.replace("ks.t", "ks.s"), CLAIMS)) == [True, True, False, True]
    of_statics = "UPDATE ks.w SET s = 1, v = 1 WHERE k = ? AND c = ? IF s = null"
    assert applied(pipeline.run(of_statics, CLAIMS)) == [True, True, False, True]
    assert not bundled.sizes
