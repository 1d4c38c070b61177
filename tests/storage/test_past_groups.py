"""Old records in groups, beside a dict for each moment. If this fails, a snapshot or a restore has other rows."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from ourodb.backup.contents.files import holding
from ourodb.backup.contents.merging import chunks_of
from ourodb.backup.manifest import File
from ourodb.base import limits
from ourodb.base.ports import MICROS
from ourodb.errors import StoreDamaged
from ourodb.storage.engine.families import DATA, NAMES, PAST
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.purge.dead_spans import DeadSpans
from ourodb.storage.records.key_values import MOVED, value_of
from ourodb.storage.records.keys import ROW_BYTE
from ourodb.storage.records.pieces import encode_piece, key_of, position_of
from ourodb.storage.records.record import greatest_timestamp
from ourodb.storage.write.apply import TableUse
from ourodb.storage.write.old_records import OldRecords
from ourodb.storage.write.past import GROUPS, Past
from ourodb.storage.write.pieces import write_piece

TABLE, KEYSPACE = b"\0\0\0\7", 1
SPACES = [b"\0\0\0\5\0\0" + end for end in (b"\0\1", b"\0\xff", b"\1\0")]
KEYS = [b"\0\0\0\5", *(space + end for space in SPACES for end in (b"", b"\0", b"\0\1", b"a", b"b", b"\xff"))]


def stored(key):
    return TABLE + position_of(key) + ROW_BYTE


class Table:
    def __init__(self):
        self.store, self.use = MemoryStore(), TableUse(TABLE, 0, has_headers=False)
        self.past = self.use.past = Past(self.store, KEYSPACE, 80)
        self.use.dead_spans = DeadSpans(self.store)

    def write(self, values, at_us):
        keys = sorted(values)
        write_piece(self.store, self.use, encode_piece(keys, [values[key] for key in keys]), at_us, 5)

    def entries(self):
        return list(self.store.scan(PAST, b"", b"\xff"))

    def count_groups(self):
        return sum(name[16:20] == GROUPS for name, _ in self.entries())

    def read(self, keys, at_us, is_backward=False):
        old, found = OldRecords(self.store, self.past, at_us, is_backward), {}
        for key in keys:
            record = self.store.get(DATA, stored(key))
            if record and greatest_timestamp(record) > at_us:
                record = old.find(stored(key), record)
            if record:
                found[key] = value_of(record)
        return found, old.work


def restored(store, run, at_us):
    chunks = chunks_of(store, run, KEYSPACE, at_us, has_pieces=True)
    return {key_of(TABLE + key): value_of(record) for chunk in chunks for key, record in chunk}


def some_history(random):
    """The pieces of one time interleave, and the retention may change between them."""
    table, states, at_us = Table(), {1: {}}, 1
    for _ in range(25):
        state, at_us = states[at_us], at_us + random.choice([1, 7, 4 * MICROS])
        kinds = random.choice([[None], [None, MOVED, b"x"], [b"v%d" % at_us]])
        writes = {key: random.choice(kinds) for key in random.sample(KEYS, random.randint(1, len(KEYS)))}
        keys = random.choice([sorted, list])(writes)
        cut = random.randint(0, len(keys))
        for part in random.sample([keys[:cut], keys[cut:]], 2):
            table.past.keep(random.choice([80, 80, 80, 24]))
            if part:
                table.write({key: writes[key] for key in part}, at_us)
        states[at_us] = state | writes
    return table, states


@pytest.mark.parametrize("seed", range(12))
def test_reads_in_any_order_and_restores_from_some_files_give_every_past(seed, monkeypatch):
    monkeypatch.setattr(limits, "GROUP_KEYS", 1 + seed % 3)
    monkeypatch.setattr(limits, "READ_GROUPS_MAX", 1 + seed % 2 * 99)
    monkeypatch.setattr(limits, "PAST_STEPS_MAX", [1, 3, 16, 1_000][seed // 3])
    random = Random(seed)
    table, states = some_history(random)
    entries, size = table.entries(), random.choice([1, 3, 10])
    assert 0 < table.count_groups() < len(entries)
    parts = {str(at): entries[at : at + size] for at in range(0, len(entries), size)}
    files = [
        File(name, 1, family=NAMES[PAST], first=one[0][0], last=one[-1][0]) for name, one in parts.items()
    ]
    for at_us, state in states.items():
        for keys in (KEYS, KEYS[::-1], random.sample(KEYS, len(KEYS)), sorted(2 * KEYS)):
            for is_backward in (False, True):
                assert table.read(keys, at_us, is_backward)[0] == state
        first, end = sorted(random.sample(KEYS, 2))
        run, copy = (TABLE + position_of(first), TABLE + position_of(end)), MemoryStore()
        copy.apply([(DATA, *pair) for pair in table.store.scan(DATA, *run)])
        copy.apply(
            [(PAST, *pair) for file in holding(files, [run], KEYSPACE, at_us) for pair in parts[file.name]]
        )
        assert restored(copy, run, at_us) == {key: state[key] for key in state if first <= key < end}


def rows(count, value):
    return {SPACES[0] + at.to_bytes(2, "big"): value for at in range(count)}


@pytest.mark.parametrize(
    ("count", "value_bytes", "groups", "singles"),
    [
        (limits.GROUP_KEYS - 1, 1, 0, limits.GROUP_KEYS - 1),
        (limits.GROUP_KEYS, 1, 1, 0),
        (limits.GROUP_KEYS + 1, 1, 2, 0),
        (limits.GROUP_KEYS + 1, limits.GROUP_BYTES_MAX // limits.GROUP_KEYS, 1, limits.GROUP_KEYS),
    ],
)
def test_only_many_short_records_share_an_entry(count, value_bytes, groups, singles):
    table, before = Table(), rows(count, bytes(value_bytes))
    table.write(before, 1)
    table.write(dict.fromkeys(before), 2)
    assert (table.count_groups(), len(table.entries())) == (groups, groups + singles)
    assert table.read(before, 1)[0] == before
    table.past.drop_table(int.from_bytes(TABLE, "big"))
    assert table.entries() == []


def test_the_way_back_stays_short_after_many_updates():
    table = Table()
    for at_us in range(1_000, 300_000, 1_000):
        table.write(rows(limits.GROUP_KEYS, b"%d" % at_us), at_us)
    works = []
    for at_us in range(1_000, 200_000, 10_000):
        found, work = table.read(rows(1, None), at_us)
        assert found == rows(1, b"%d" % at_us)
        works.append(work)
    assert 0 < max(works) < 50 * limits.GROUP_KEYS


def count_history_reads(monkeypatch):
    counts, scan = Counter(), MemoryStore.scan

    def counted(store, family, *more, **options):
        counts["seeks"] += 1
        for pair in scan(store, family, *more, **options):
            counts["steps"] += 1
            yield pair

    monkeypatch.setattr(MemoryStore, "scan", counted)
    return counts


@pytest.mark.parametrize("is_backward", [False, True])
def test_a_read_seeks_over_the_changes_of_other_keys(is_backward, monkeypatch):
    monkeypatch.setattr(limits, "GROUP_KEYS", 10_000)
    table, keys = Table(), sorted(rows(5_000, None), reverse=is_backward)[::50]
    table.write(rows(5_000, b"first"), 1)
    table.write(rows(5_000, b"second"), 2)
    table.write(dict.fromkeys(keys, b"third"), 3)
    counts = count_history_reads(monkeypatch)
    assert table.read(keys, 2, is_backward)[0] == dict.fromkeys(keys, b"second")
    assert counts["seeks"] < 1.1 * len(keys)
    assert counts["steps"] < 3 * len(keys)


@pytest.mark.parametrize("is_backward", [False, True])
def test_rows_that_are_new_since_the_moment_take_few_seeks(is_backward, monkeypatch):
    table, before = Table(), rows(limits.GROUP_KEYS, b"old")
    table.write(before, 1)
    table.write(rows(1_000, None), 2)
    assert table.count_groups() == 1
    counts = count_history_reads(monkeypatch)
    assert table.read(sorted(rows(1_000, None), reverse=is_backward), 1, is_backward)[0] == before
    assert counts["seeks"] <= 6


def test_a_damaged_history_stops_no_write(monkeypatch):
    table, before, scan = Table(), rows(limits.GROUP_KEYS, b"old"), MemoryStore.scan

    def damaged(store, family, *more, **options):
        if family == PAST:
            raise StoreDamaged("a block")
        return scan(store, family, *more, **options)

    table.write(before, 1)
    with monkeypatch.context() as patch:
        patch.setattr(MemoryStore, "scan", damaged)
        table.write(dict.fromkeys(before), 2)
    assert table.read(before, 1)[0] == before
    assert table.read(before, 2)[0] == dict.fromkeys(before)
