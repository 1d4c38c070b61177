"""Slices in bundles whose replicas differ, fail or are late. If this fails, a slice at QUORUM returns stale or deleted
rows, leaves a replica stale, or is answered late or twice.
"""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from tests.harness.pipelines import Pipeline, encoded
from tests.harness.virtual_ring import HOLD, PASS, Ring, everything_passes
from tests.query.session.test_slices import FROM_ROW, INSERT, READS, VALUES, WRITES, connected

from ourodb.base import limits
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.wire.codes import Consistency
from ourodb.errors import ErrorCode
from ourodb.query.session import slices
from ourodb.replication.replica.reads import SlicesCommand
from ourodb.replication.ring.hints import Hints

pytestmark = pytest.mark.slow

KEYS = 60


@pytest.mark.parametrize("chunk_bytes", [limits.FIRST_CHUNK_BYTES, 150])
def test_replicas_that_differ_are_merged_and_repaired(
    monkeypatch: pytest.MonkeyPatch, chunk_bytes: int
) -> None:
    """One replica gets each write of a partition, and all get that of its twin."""
    draw = Random(chunk_bytes)
    ring, pipeline = connected(nodes=2)
    monkeypatch.setattr(limits, "FIRST_CHUNK_BYTES", chunk_bytes)
    monkeypatch.setattr(limits, "SLICES_DECLINED", 0)
    monkeypatch.setattr(Hints, "add", lambda *_, **__: None)
    declined: list[bool] = []
    monkeypatch.setattr(slices, "note_outcome", lambda _, is_declined: declined.append(is_declined))
    writers = [pipeline, Pipeline(ring, 1)]
    kinds = [
        *WRITES[18:],
        ("INSERT INTO {} (k, s) VALUES (?, ?) USING TTL ?", "kvt"),
        ("DELETE FROM {} WHERE k = ? AND c > ?", "kc"),
        ("DELETE FROM {} WHERE k = ?", "k"),
    ]
    writes = [
        (
            draw.choice(writers),
            text.format("ks.static"),
            key,
            [draw.choice(VALUES[one]) for one in letters[1:]],
        )
        for key in range(KEYS)
        for text, letters in draw.choices(kinds, k=12)
    ]
    for writer in writers:
        writer.prepare(*{text.format("ks.static"): None for text, _ in kinds})
    for offset, level in ((0, Consistency.ONE), (KEYS, Consistency.ALL)):
        for index, writer in enumerate(writers):
            ring.see(index, [0, 1] if offset else [index])
            streams = [
                writer.execute(text, [key + offset, *values], level, timestamp_us=at)
                for at, (chosen, text, key, values) in enumerate(writes, 1)
                if chosen is writer
            ]
            writer.send()
            assert not any(writer.results(streams))
    ring.run_for(3)
    for key in range(KEYS):
        text, letters = draw.choice([*READS[:4], ("SELECT * FROM {} WHERE k = ? LIMIT ?", "kl")])
        text = text.format("ks.static").replace("*", "c, d, s, v")
        values = [draw.choice(VALUES[one]) for one in letters[1:]]
        expected = pipeline.run(text, [(key + KEYS, *values)], Consistency.ONE)
        assert pipeline.run(text, [(key, *values)]) == expected
        for writer in writers:
            assert writer.run(text, [(key, *values)], Consistency.ONE) == expected
    assert ring.node(0).coordinator.fetches.repairs > KEYS
    assert {*declined} == {False, True}


def held_slice(text: str = FROM_ROW) -> tuple[Ring, Pipeline, list[int]]:
    """Start a slice of one row, whose replies from other replicas are held back."""
    ring, pipeline = connected(nodes=3)
    pipeline.run(INSERT, [(0, 7)], Consistency.ALL)
    ring.fate = lambda message: HOLD if message.verb == Verb.READ_SLICES and message.is_reply else PASS
    streams = pipeline.start(text, [(0, 0)])
    assert ring.world.run_until(lambda: len(ring.held) == 2, 1)
    return ring, pipeline, streams


def test_a_change_of_another_table_doesnt_double_the_timeout() -> None:
    ring, pipeline, streams = held_slice()
    ring.done(0, "DROP TABLE ks.sets")
    assert pipeline.results(streams)[0].code == ErrorCode.READ_TIMEOUT
    assert len(ring.held) == 2


@pytest.mark.parametrize("is_lost", [False, True])
@pytest.mark.parametrize(
    ("change", "expected"), [("TRUNCATE ks.plain", []), ("ALTER TABLE ks.plain DROP v", ErrorCode.UNPREPARED)]
)
def test_a_slice_is_read_anew_if_its_table_changes(change: str, expected: Any, is_lost: bool) -> None:
    ring, pipeline, streams = held_slice(FROM_ROW.replace("SELECT c", "SELECT *"))
    ring.done(0, change)
    ring.fate = everything_passes
    if not is_lost:
        ring.let_in()
    (found,) = pipeline.results(streams)
    assert getattr(found, "code", found) == expected


def test_a_slice_whose_local_read_raises_gets_one_response(monkeypatch: pytest.MonkeyPatch) -> None:
    ring, pipeline = connected(nodes=3)
    pipeline.run(INSERT, [(0, 7)], Consistency.ALL)

    def fail_once(_: SlicesCommand) -> None:
        monkeypatch.undo()
        raise MemoryError

    monkeypatch.setattr(SlicesCommand, "run", fail_once)
    assert pipeline.run(FROM_ROW, [(0, 0)]) == [[encoded([7])]]
    ring.rest()
    pipeline.wait()
