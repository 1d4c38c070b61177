"""The copier, in Python and in C. If these fail, a client gets other bytes than the resolved row has, a dead row comes
back, tombstones are miscounted, or damaged bytes crash the node.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest
from tests.cql.plan.random_rows import random_columns, random_partition, random_table, random_writes
from tests.cql.plan.selecting import NOW_S, Bench
from tests.harness.native import twins
from tests.storage.tables import COUNTERS, PLAIN, WIDE

from ourodb.cql.analysis.row_values import row_value
from ourodb.cql.plan import row_encoding
from ourodb.schema.model import ColumnKind, DroppedColumn
from ourodb.storage.families import DATA
from ourodb.storage.keys import ROW
from ourodb.storage.record import NEVER, is_plain
from ourodb.storage.resolve import known_columns, resolve_record
from ourodb.storage.row import LivePartition


class Case:
    """All keys and records of a random table, a selection, and its copiers in Python and in C."""

    def __init__(self, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
        self.draw = draw = Random(seed)
        self.table = table = random_table(draw)
        self.rows = rows = Bench(table).rows
        for _ in range(4):
            for mutation in random_writes(draw, rows.keys, random_partition(draw, table), 6):
                assert rows.apply(mutation, NOW_S) is None
        self.keys, self.records = map(list, zip(*rows.store.scan(DATA, b"", b"\xff"), strict=True))
        self.columns = [table.columns[name] for name in random_columns(draw, table)]
        self.copiers = []
        for module in twins("ourodb.cql.plan.copying"):
            monkeypatch.setattr(row_encoding, "RowCopier", module.RowCopier)
            self.copiers.append(row_encoding.copier_of(self.columns, rows.keys))

    def resolved(self, key: bytes, record: bytes, deleted_us: int) -> tuple[bytes | None, int]:
        """The result row and its tombstones, without any copier."""
        end, watch = self.rows.keys.position_end(key), self.rows.watch()
        if key[end] != ROW:
            return None, 0
        partition = LivePartition(self.rows.keys, key[4:end], watch)
        row = resolve_record(partition, key[end + 1 :], record, deleted_us, NOW_S, known_columns(self.table))
        encode = row_encoding.compile_values([row_value(column) for column in self.columns])
        return row and encode(row), watch.met


@pytest.mark.slow
def test_a_copied_row_is_the_resolved_one(monkeypatch: pytest.MonkeyPatch) -> None:
    taken = live = with_tombstones = 0
    for seed in range(150):
        case = Case(seed, monkeypatch)
        deleted_us = case.draw.choice([NEVER, NEVER, 3])
        met: list[list[tuple[int, int]]] = [[], []]
        copied, in_c = [
            copier.copy(case.keys, case.records, NOW_S, noted, deleted_us)
            for copier, noted in zip(case.copiers, met, strict=True)
        ]
        assert (copied, met[0]) == (in_c, met[1]), seed
        tombstones = dict(met[0])
        for at, (key, record) in enumerate(zip(case.keys, case.records, strict=True)):
            resolved = case.resolved(key, record, deleted_us)
            if copied[at] is not None:
                assert (copied[at], tombstones.get(at, 0)) == resolved, seed
            elif is_plain(record) and not case.table.dropped:
                assert resolved[0] is None, seed
            taken += copied[at] is not None
            live += resolved[0] is not None
        with_tombstones += len(tombstones)
        without = [None if at in tombstones else row for at, row in enumerate(copied)]
        for copier in case.copiers:
            assert copier.copy(case.keys, case.records, NOW_S, None, deleted_us) == without, seed
            assert copier.copy(case.keys[:1], [None], NOW_S) == [None]
    assert taken > 0.7 * live
    assert with_tombstones > 50


def damaged(draw: Random, whole: bytes) -> bytes:
    at = draw.randrange(len(whole))
    byte = bytes([draw.choice([0, 1, 0x7F, 0xFF, draw.randrange(256)])])
    return draw.choice(
        [whole, whole[:at], whole[:at] + byte + whole[at + 1 :], whole[:at] + byte + whole[at:]]
    )


@pytest.mark.slow
def test_of_damaged_bytes_c_takes_only_what_python_makes_the_same_of(monkeypatch: pytest.MonkeyPatch) -> None:
    taken = left = 0
    for seed in range(80):
        case = Case(seed, monkeypatch)
        keys = [damaged(case.draw, key) for key in case.keys * 10]
        records = [damaged(case.draw, record) for record in case.records * 10]
        copied, in_c = [copier.copy(keys, records, NOW_S, []) for copier in case.copiers]
        assert in_c == [None if other is None else row for row, other in zip(copied, in_c, strict=True)], seed
        left += in_c.count(None)
        taken += len(in_c) - in_c.count(None)
    assert min(taken, left) > 500


def test_which_selections_have_a_copier() -> None:
    def has_copier(of, selection: str, rest: str = "") -> tuple[bool, bool]:
        plan = Bench(of).plan(f"SELECT {selection} FROM t {rest}")
        return plan.copier is not None, plan.copier_of_aggregates is not None

    assert has_copier(PLAIN, "*") == has_copier(PLAIN, "w, c, w AS again") == (True, False)
    assert has_copier(PLAIN, "count(*)") == has_copier(PLAIN, "sum(v), max(c)") == (False, True)
    for selection in ("v + 1", "JSON v", "writetime(v)", "v, count(*)", "sum(v + 1)"):
        assert has_copier(PLAIN, selection) == (False, False)
    assert has_copier(PLAIN, "v", "GROUP BY p") == has_copier(PLAIN, "sum(v)", "GROUP BY p") == (False, False)
    assert has_copier(WIDE, "v") == has_copier(COUNTERS, "n") == (False, False)


def test_the_past_is_copied_unless_the_table_had_other_columns() -> None:
    dropped = {"x": DroppedColumn("x", PLAIN.columns["v"].type, ColumnKind.REGULAR, 0, 9)}
    for table in (PLAIN, replace(PLAIN, dropped=dropped)):
        bench = Bench(table)
        keyspace = replace(bench.schema.keyspaces["ks"], consistency="global")
        bench.schema = replace(bench.schema, keyspaces={"ks": keyspace})
        assert (bench.plan("SELECT v FROM t AS OF ?").copier is None) == bool(table.dropped)


def test_a_column_that_is_selected_many_times_is_not_copied() -> None:
    """Thousands of repeats would make gigabytes of one run, before the page's limit is looked at."""
    keys, column = Bench(PLAIN).rows.keys, PLAIN.columns["v"]
    assert row_encoding.copier_of([column], keys) is not None
    assert row_encoding.copier_of([column] * 100, keys) is None
