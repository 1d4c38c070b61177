"""Scans over deleted keys. If this fails, they miss rows, or a queue pays for its finished jobs."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import pairwise
from random import Random

import pytest
from tests.harness.seated import NEW, Seated, key, space

from ourodb.base import limits
from ourodb.base.ports import LATER
from ourodb.cql.schema.names import POSTGRES_KEYSPACE, POSTGRES_TABLE
from ourodb.errors import Overloaded
from ourodb.replication.kv.messages import protocol
from ourodb.replication.kv.messages.read_messages import DONE, ReadReply, Scan
from ourodb.replication.kv.replica.sorted_reads import read_sorted
from ourodb.replication.kv.replica.timestamp_oracle import CEILING_KEY
from ourodb.replication.kv.replica.versions import Versions
from ourodb.sim.disk import Conditions
from ourodb.sim.knobs import OF_SEAT
from ourodb.storage.engine.families import DATA
from ourodb.storage.purge import dead_spans
from ourodb.storage.purge.dead_spans import DeadSpan
from ourodb.storage.records.key_values import MOVED, mutation_of, record_of, value_of
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.pieces import encode_piece, key_of, position_of
from ourodb.storage.write.apply import TableUse, apply_all
from ourodb.storage.write.checked_spans import CheckedSpans
from ourodb.storage.write.pieces import write_piece

pytestmark = pytest.mark.slow

KEYS = [key(number) for number in range(limits.GATEWAY_SCAN_KEYS_MAX + 1_000)]
JOB = b"job"


def use_of(ring: Seated, index: int) -> TableUse:
    node = ring.node(index)
    return node.rows.of(node.view.schema.table(POSTGRES_KEYSPACE, POSTGRES_TABLE)).use


def met(ring: Seated, index: int, moment: int = 1 << 61) -> dict[bytes, bytes | None]:
    """The records that a machine's scan reads, by default one of the present."""
    rows, table = ring.node(index).rows, use_of(ring, index).incarnation
    return {
        key_of(name): value_of(record)
        for part in rows.dead_spans.around(table, table + b"\xff", moment, False)
        for name, record in (
            rows.dead_spans.pairs_of(part) if isinstance(part, list) else rows.store.scan(DATA, *part)
        )
    }


def write(ring: Seated, writes: Mapping[bytes, bytes | None], at_us: int) -> None:
    """Write to the first machine's store past its ranges, and let its probes finish."""
    rows, keys = ring.node(0).rows, sorted(writes)
    piece = encode_piece(keys, [writes[each] for each in keys])
    assert write_piece(rows.store, use_of(ring, 0), piece, at_us, 1) is None
    while rows.dead_spans.has_work:
        rows.dead_spans.work()


def keys_at(span: DeadSpan, at_us: int, start: bytes, end: bytes, is_backward: bool = False) -> list[bytes]:
    return [each for chunk in span.chunks_at(at_us, start, end, is_backward) for each in chunk]


def random_keys(random: Random, count: int, in_space: int = 1) -> list[bytes]:
    return [space(in_space) + random.randbytes(8) for _ in range(count)]


def churned(rows: int, sweeps: int) -> tuple[Seated, list[bytes], list[int]]:
    """A ring whose table has had 1,000 random keys inserted and its oldest deleted, so many times.

    Also returns the keys of the rows that are left, and the moments before each deletion.
    """
    ring, random, moments = Seated(1), Random(1), []
    client, live = ring.connect(), random_keys(random, rows)
    client.commit(dict.fromkeys(sorted(live), JOB))
    for _ in range(sweeps):
        live += random_keys(random, 1_000)
        moments.append(client.commit(dict.fromkeys(sorted(live[rows:]), JOB)))
        client.commit(dict.fromkeys(sorted(live[:-rows])))
        live = live[-rows:]
        ring.run_for(0.2)
    return ring, sorted(live), moments


def pages(ring: Seated, moment: int = NEW) -> int:
    """The requests that a scan of the first space takes."""
    client, start, flags, count = ring.connect(), space(1), protocol.MORE, 0
    while flags & protocol.MORE:
        _, flags, moment, cells = client.ok(protocol.SCAN, [start, space(2)], count=4_000, moment=moment)
        start, count = cells[-1] if cells else None, count + 1
    return count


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
        assert not ring.node(0).rows.dead_spans.has_work
    ring.lead(KEYS[0], 0)
    assert len(met(ring, 0)) >= len(KEYS)
    ring.connect().scan(space(1), space(2))
    assert len(met(ring, 0)) < len(KEYS) // 2
    ring.let_pass(2 * limits.DEAD_SPANS_KEPT_S)
    ring.run_for(61)
    assert not ring.node(0).rows.dead_spans.spans


def test_a_span_lists_a_fetched_row() -> None:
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


def test_a_scan_of_random_keys_reads_only_the_rows() -> None:
    ring, live, moments = churned(200, 20)
    assert len(ring.stored(0, space(1))) > 4 * limits.GATEWAY_SCAN_KEYS_MAX
    assert len(met(ring, 0)) < len(live) + 4 * limits.DEAD_SPAN_KEYS
    assert pages(ring) == 1
    # A snapshot from before the last sweep also reads what that has deleted.
    assert len(live) + 1_000 <= len(met(ring, 0, moments[-1])) < len(live) + 1_000 + 4 * limits.DEAD_SPAN_KEYS
    assert len(ring.connect().scan(space(1), space(2), moment=moments[-1])) == len(live) + 1_000
    ring.kill(0)
    ring.start(0)
    ring.run_for(2)
    ring.take_seat(0)
    assert pages(ring) == 1
    assert ring.connect().scan(space(1), space(2)) == [(each, JOB) for each in live]


@pytest.mark.parametrize("first_reader", ["scan", "check"])
def test_only_the_first_reader_pays_for_unknown_tombstones(first_reader: str) -> None:
    ring, live, _ = churned(200, 20)
    client, spans = ring.connect(), ring.node(0).rows.dead_spans
    moment = client.moment()
    client.commit({key(1, 2): JOB})
    spans.forget_up_to(1 << 61)
    if first_reader == "scan":
        assert pages(ring) > 1
    else:
        assert not has_changed(ring, moment)
    ring.run_for(0.1)
    assert len(met(ring, 0)) < len(live) + 4 * limits.DEAD_SPAN_KEYS


def has_changed(ring: Seated, moment: int) -> bool:
    """What the check of a serializable transaction finds that has read the first space."""
    rows = ring.node(0).rows.of(ring.node(0).view.schema.table(POSTGRES_KEYSPACE, POSTGRES_TABLE))
    checked, found = CheckedSpans(moment), False
    for each in ring.node(0).view.ranges.values():
        if each.keyspace == POSTGRES_KEYSPACE:
            start, end = (
                max(each.start, position_of(space(1))),
                min(each.end or b"\xff", position_of(space(2))),
            )
            item = Scan(start, end, moment, False, 0, 0, False, False)
            replica = ring.node(0).range_store.replicas[each.id]
            while start < end and not found:
                answer = ReadReply(DONE)
                found = Versions(replica, rows, moment, False).has_changed(item, answer, checked)
                if answer.last_key is None:
                    break
    return found


@pytest.mark.parametrize("change", ["insert", "update", "delete", "insert and delete"])
def test_a_check_finds_a_change_among_tombstones(change: str) -> None:
    ring, live, _ = churned(50, 3)
    client, new = ring.connect(), live[25] + b"1"
    moment = client.moment()
    client.commit({key(1, 2): JOB})
    assert not has_changed(ring, moment)
    for each in change.split(" and "):
        client.commit({new if "insert" in change else live[25]: None if each == "delete" else JOB})
    ring.run_for(0.1)
    assert len(met(ring, 0, moment)) < 1_000
    assert has_changed(ring, moment)


def test_a_late_deletion_hides_no_row() -> None:
    ring, keys = Seated(1), KEYS[:1_000]
    use, row = use_of(ring, 0), keys[500]
    write(ring, dict.fromkeys(keys), 100)
    write(ring, {row: JOB}, 110)
    write(ring, dict.fromkeys([*keys[400:600], KEYS[2_000]]), 105)
    assert met(ring, 0).get(row) == JOB
    copy = mutation_of(int.from_bytes(use.incarnation, "big"), position_of(row), None, 106)
    apply_all(ring.node(0).rows.store, [(use, copy)], 1)
    assert met(ring, 0).get(row) == JOB
    assert len(met(ring, 0).keys() - {CEILING_KEY}) < 5


def test_a_full_memory_keeps_the_head_of_a_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DEAD_SPANS_BYTES_MAX", 20_000)
    ring, random = Seated(1), Random(1)
    spans = ring.node(0).rows.dead_spans
    for number in range(100):
        write(ring, dict.fromkeys([key(200 * number + job) for job in range(200)]), 2 * number + 1)
        # These tombstones are later than the queue's, and their rows would fill the memory several times.
        sessions = {each: None if at % 20 else JOB for at, each in enumerate(random_keys(random, 300, 2))}
        write(ring, sessions, 2 * number + 2)
        assert spans.size_bytes <= limits.DEAD_SPANS_BYTES_MAX
    read = met(ring, 0)
    assert sum(each < space(2) for each in read) < 3 * limits.DEAD_SPAN_KEYS
    assert sum(value == JOB for value in read.values()) == 1_500


def test_a_backlog_leaves_the_finished_jobs_in_their_span() -> None:
    ring = Seated(1)
    # The span reaches from the finished jobs over the queue's tail to other tombstones of the same index.
    write(ring, dict.fromkeys([*KEYS[:2_000], *[key(1_000_000 + number) for number in range(500)]]), 1)
    spans = ring.node(0).rows.dead_spans
    spans.tidy()
    spans.tidy()
    piece = encode_piece(KEYS[2_000:4_000], [JOB] * 2_000)
    write_piece(ring.node(0).rows.store, use_of(ring, 0), piece, 2, 1)
    assert sum(len(span.listed) for span in spans.spans) < limits.DEAD_SPAN_KEYS
    read = met(ring, 0)
    assert [each for each in read if KEYS[0] < each < KEYS[4_000]] == KEYS[2_000:4_000]


def test_a_table_that_is_filled_again_and_again_is_scanned_as_usual() -> None:
    ring, keys = Seated(1), KEYS[:2_000]
    spans = ring.node(0).rows.dead_spans
    for step in range(20):
        for start in range(0, len(keys), 500):
            write(ring, dict.fromkeys(keys[start : start + 500], JOB if step % 2 else None), step + 1)
        spans.tidy()
    assert sum(len(span.listed) for span in spans.spans) < limits.DEAD_SPAN_KEYS // 4


def test_spans_are_joined_once_their_times_have_settled() -> None:
    ring, moments = Seated(1), []
    for number in range(20):
        moments.append(ring.connect().commit(dict.fromkeys(KEYS[200 * number : 200 * number + 200])))
        ring.run_for(0.1)
    spans = ring.node(0).rows.dead_spans
    assert len(met(ring, 0, moments[14])) < 1_000 + 2 * limits.DEAD_SPAN_KEYS
    ring.run_for(2 * limits.DEAD_SPANS_TIDY_MS / 1000 + 1)
    assert len(spans.spans) < 10
    assert len(met(ring, 0)) < limits.DEAD_SPAN_KEYS


def test_an_old_snapshot_passes_about_as_many_jobs_as_were_finished_after_it() -> None:
    ring, batches, size = Seated(1), 64, 300
    spans, late_job = ring.node(0).rows.dead_spans, key(size // 2)
    write(ring, {late_job: JOB}, 1)
    for batch in range(batches):
        jobs = [key(size * batch + number) for number in range(size)]
        write(ring, dict.fromkeys(each for each in jobs if each != late_job), 100 * (batch + 1))
        spans.tidy()
    write(ring, {late_job: None}, 100 * batches + 1)
    spans.tidy()
    spans.tidy()
    assert len(spans.spans) < 16
    for age in (0, 2, 5, 20):
        read = met(ring, 0, 100 * (batches - age))
        assert late_job in read
        assert len(read) <= (2 * age + 1) * size


def test_single_keys_are_not_compared_with_all_later_deletions() -> None:
    class Counted(bytes):
        comparisons = 0

        def __le__(self, other: bytes) -> bool:
            Counted.comparisons += 1
            return bytes.__le__(self, other)

    keys = random_keys(Random(1), 2_000)
    span = DeadSpan(space(1), space(2), 1, 100_000, [])
    for at_us, each in enumerate(keys, 2):
        span.note_tombstone(each, at_us)
        assert keys_at(span, 1, each, each + b"\0") == [each]
    assert keys_at(span, 1_001, space(1), space(2)) == sorted(keys[1_000:])
    assert keys_at(span, 1, Counted(keys[0]), keys[0] + b"\0") == [keys[0]]
    assert Counted.comparisons < 100


@pytest.mark.parametrize("is_backward", [False, True])
def test_a_later_deletion_does_not_cost_the_first_rows_the_whole_list(is_backward: bool) -> None:
    class Counted(bytes):
        hashes = 0

        def __hash__(self) -> int:
            Counted.hashes += 1
            return bytes.__hash__(self)

    keys = KEYS[:2_000]
    span = DeadSpan(space(1), space(2), 1, 100_000, list(map(Counted, keys)))
    for each in (*keys[::50], keys[-1], keys[50]):
        span.note_tombstone(each, 2)
    span.add_key(keys[100])
    assert next(span.chunks_at(1, space(1), space(2), is_backward))[0] == keys[-is_backward]
    assert Counted.hashes <= limits.DEAD_SPAN_KEYS
    for first, end in (0, None), (50, 1_950), (51, 151):
        wanted = sorted(keys[first:end], reverse=is_backward)
        assert keys_at(span, 1, keys[first], keys[end] if end else space(2), is_backward) == wanted


def test_listed_rows_are_read_from_a_cold_store() -> None:
    ring, live, _ = churned(50, 3)
    ring.machines[0].disk.conditions = Conditions(later_one_in=1)
    assert ring.connect().scan(space(1), space(2), count=1, backward=True) == [
        (each, JOB) for each in live[::-1]
    ]


def test_no_read_waits_for_a_slow_disk_at_many_listed_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    ring, rows_max = Seated(1), limits.DEAD_SPAN_KEYS + 1
    client, rows, live = ring.connect(), ring.node(0).rows, KEYS[5:5_000:12]
    write(ring, dict.fromkeys(KEYS[:5_000]) | dict.fromkeys(live, JOB), 1)
    ring.machines[0].disk.conditions = Conditions(later_one_in=1)
    assert pages(ring) == 1

    def wait_for_disk(store, family, name):
        store.is_held_up = True
        return record_of(JOB, 1)

    monkeypatch.setattr(dead_spans, "value_of", wait_for_disk)
    assert pages(ring) > len(live) // rows_max
    assert client.scan(space(1), space(2), count=4_000) == [(each, JOB) for each in live]
    rows.store.settle()
    names = [use_of(ring, 0).incarnation + position_of(each) + ROW_BYTE for each in live]
    records = read_sorted(rows.store, rows.dead_spans, 1, names, limits.ANY_BYTES)
    assert set(records) == {record_of(JOB, 1), LATER}
    assert records.index(LATER) <= rows_max + limits.GATEWAY_SINGLE_GETS


@pytest.mark.parametrize("seed", range(6))
def test_scans_and_checks_agree_with_a_model(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    random = Random(seed)
    for name, values in OF_SEAT.items():
        if name.startswith("DEAD_") or name == "GATEWAY_SCAN_KEYS_MAX":
            monkeypatch.setattr(limits, name, values[seed % 2] if seed < 2 else random.choice(values))
    ring = Seated(1, splits=[KEYS[30]])
    client, rows, states, listed = ring.connect(), {}, [], 0
    for step in range(200):
        keys = random.sample(KEYS[:60], random.choice([1, 9]))
        choices = [JOB, MOVED, *[None] * (0 if step % 50 > 45 else 6)]
        writes = {each: random.choice(choices) for each in sorted(keys)}
        rows = rows | writes
        states.append((client.commit(writes), rows))
        ring.run_for(0.01)
        if step == 70:
            ring.split(KEYS[45])
        if step == 140:
            ring.kill(0)
            ring.start(0)
            ring.run_for(2)
            ring.take_seat(0)
            client = ring.connect()
        for moment, then in states[-1], random.choice(states[-3:]), random.choice(states):
            (first, end), backward = sorted(random.sample(KEYS[:61], 2)), random.random() < 0.5
            live = [(each, value) for each, value in then.items() if value and first <= each < end]
            found = client.scan(first, end, moment=moment, backward=backward, count=random.choice([1, 99]))
            assert found == sorted(live, reverse=backward)
            assert has_changed(ring, moment) == (moment < states[-1][0])
        spans = ring.node(0).rows.dead_spans
        listed += sum(len(span.listed) for span in spans.spans)
        assert spans.size_bytes == sum(span.size_bytes for span in spans.spans) <= limits.DEAD_SPANS_BYTES_MAX
    assert listed > 100
