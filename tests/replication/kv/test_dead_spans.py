"""Scans over deleted keys. If this fails, they miss rows, or a queue pays for its finished jobs."""

from __future__ import annotations

from itertools import pairwise
from random import Random

import pytest
from tests.harness.seated import Seated, key, space

from ourodb.base import limits
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.errors import Overloaded
from ourodb.replication.kv.messages import protocol
from ourodb.sim.disk import Conditions
from ourodb.storage.engine.families import DATA
from ourodb.storage.records.key_values import MOVED, value_of
from ourodb.storage.records.pieces import encode_piece, key_of
from ourodb.storage.write.apply import TableUse
from ourodb.storage.write.pieces import write_piece

pytestmark = pytest.mark.slow

KEYS = [key(number) for number in range(limits.GATEWAY_SCAN_KEYS_MAX + 1_000)]
JOB = b"job"


def use_of(ring: Seated, index: int) -> TableUse:
    node = ring.node(index)
    return node.rows.of(node.view.schema.table(POSTGRES_KEYSPACE, POSTGRES_TABLE)).use


def met(ring: Seated, index: int) -> dict[bytes, bytes | None]:
    """The records that a machine's scan of the present reads."""
    rows, table = ring.node(index).rows, use_of(ring, index).incarnation
    parts = rows.dead_spans.around(table, table + b"\xff", 1 << 61, False)
    return {key_of(name): value_of(record) for part in parts for name, record in rows.store.scan(DATA, *part)}


def emptied(nodes: int = 3) -> tuple[Seated, int]:
    """A ring whose keys are all deleted, and a moment at which it had them."""
    ring = Seated(nodes)
    if nodes > 3:
        ring.move(KEYS[0], 0, 1, 2)
    before = ring.connect().commit(dict.fromkeys(KEYS, JOB))
    ring.connect().commit(dict.fromkeys(KEYS))
    ring.run_for(1)
    return ring, before


@pytest.mark.parametrize("event", ["split", "restart", "fetch"])
def test_no_replica_reads_old_tombstones_after(event: str) -> None:
    ring, before = emptied()
    if event == "split":
        ring.split(KEYS[100])
    else:
        ring.kill(2)
        ring.start(2)
    ring.run_for(2)
    if event == "fetch":
        ring.node(2).rows.dead_spans.forget_up_to(1 << 61)
        ring.soon(2, lambda: ring.replica(2, KEYS[0]).lifecycle.fetch_anew(ring.id(0)))
        ring.run_for(3)
    assert max(len(met(ring, index)) for index in range(3)) < 2 * limits.DEAD_SPAN_KEYS
    ring.take_seat(2)
    client = ring.connect()
    assert client.ok(protocol.SCAN, [space(1), space(2)], count=1, moment=client.moment()).cells == []
    assert len(client.scan(space(1), space(2), moment=before)) == len(KEYS)


def test_queues_of_single_jobs_leave_few_tombstones_to_read() -> None:
    ring, random = Seated(1), Random(1)
    rows, use = ring.node(0).rows, use_of(ring, 0)
    for number in range(10_000):
        keys = [key(number), key(random.randrange(3) * 10_000 + number, 2)]
        for at_us, value in enumerate((JOB, None), 2 * number):
            write_piece(rows.store, use, encode_piece(keys, [value] * 2), at_us, 1)
            rows.dead_spans.work()
    assert len(ring.stored(0, space(2))) == 10_000
    assert len(met(ring, 0)) < limits.GATEWAY_SCAN_KEYS_MAX


@pytest.mark.parametrize("size", [limits.DEAD_SPAN_KEYS + 1, limits.DEAD_SPAN_KEYS + 2, 1_000])
@pytest.mark.parametrize("live", [None, "left out", "later", "written"])
def test_runs_of_deletions_join_and_hide_no_row(size: int, live: str | None) -> None:
    ring, keys = Seated(1), KEYS[: 4 * size]
    rows, use, kept = ring.node(0).rows, use_of(ring, 0), KEYS[size + size // 2]
    write_piece(rows.store, use, encode_piece(keys, [JOB] * len(keys)), 1, 1)
    write_piece(rows.store, use, encode_piece([kept], [JOB]), 9 if live == "later" else 2, 1)
    for start in range(0, len(keys), size):
        run = [each for each in keys[start : start + size] if (each, live) != (kept, "left out")]
        values = [JOB if (each, live) == (kept, "written") else None for each in run]
        write_piece(rows.store, use, encode_piece(run, values), 5, 1)
        while rows.dead_spans.has_work:
            rows.dead_spans.work()
    assert {each for each, value in met(ring, 0).items() if value == JOB} == ({kept} if live else set())
    assert len(met(ring, 0)) < (3 if live else 1) * limits.DEAD_SPAN_KEYS
    assert live or all(one.end == other.start for one, other in pairwise(rows.dead_spans.spans))


def test_spans_are_bounded_and_a_scan_finds_them_again(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(limits, "DEAD_SPANS_BYTES_MAX", 0)
        ring, _ = emptied()
    ring.lead(KEYS[0], 0)
    assert len(met(ring, 0)) >= len(KEYS)
    ring.connect().scan(space(1), space(2))
    ring.run_for(1)
    assert len(met(ring, 0)) < len(KEYS) // 2
    ring.let_pass(2 * limits.DEAD_SPANS_KEPT_S)
    ring.run_for(61)
    assert not ring.node(0).rows.dead_spans.spans


def test_a_fetched_row_ends_its_span() -> None:
    ring, _ = emptied(4)
    ring.move(KEYS[0], 0, 1, 3)
    ring.connect().commit({KEYS[500]: JOB})
    ring.until(lambda: not ring.stored(2, space(1)))
    ring.move(KEYS[0], 0, 1, 2)
    assert met(ring, 2).get(KEYS[500]) == JOB


def test_a_lost_batch_ends_the_spans_of_its_tombstones() -> None:
    ring, keys = Seated(1), KEYS[:300]
    at_us, rows = ring.connect().commit(dict.fromkeys(keys, JOB)), ring.node(0).rows
    ring.run_for(1)
    ring.machines[0].disk.conditions = Conditions(refuses_settle_one_in=1)
    write_piece(rows.store, use_of(ring, 0), encode_piece(keys, [None] * len(keys)), at_us + 1, 1)
    rows.dead_spans.work()
    with pytest.raises(Overloaded):
        rows.store.settle()
    assert met(ring, 0).get(keys[100]) == JOB


@pytest.mark.parametrize("span_keys", [1, 4])
def test_scans_give_the_rows_of_every_moment(span_keys: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DEAD_SPAN_KEYS", span_keys)
    monkeypatch.setattr(limits, "DEAD_PROBE_KEYS_MAX", 9)
    ring, random = Seated(1, splits=[KEYS[30]]), Random(span_keys)
    client, rows, states = ring.connect(), {}, []
    for _ in range(300):
        keys = random.sample(KEYS[:60], random.choice([1, 9]))
        writes = {each: random.choice([JOB, MOVED, *[None] * 6]) for each in sorted(keys)}
        rows = rows | writes
        states.append((client.commit(writes), rows))
        ring.run_for(0.01)
        for moment, then in states[-1], random.choice(states[-9:]):
            (first, end), backward = sorted(random.sample(KEYS[:61], 2)), random.random() < 0.5
            live = [(each, value) for each, value in then.items() if value and first <= each < end]
            assert client.scan(first, end, moment=moment, backward=backward) == sorted(live, reverse=backward)
    assert ring.node(0).rows.dead_spans.spans
