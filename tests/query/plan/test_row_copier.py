"""The copier, in Python and in C. If these fail, a client gets other bytes than the resolved row has, a dead row comes
back, tombstones are miscounted, or damaged bytes crash the node.
"""

from __future__ import annotations

import struct
from dataclasses import replace
from random import Random

import pytest
from tests.harness.native import twins
from tests.query.plan.random_rows import (
    random_columns,
    random_filter,
    random_partition,
    random_table,
    random_writes,
)
from tests.query.plan.selecting import NOW_S, Bench, int_bytes, options
from tests.storage.tables import COUNTERS, PLAIN, WIDE

from ourodb.cql.schema.model import ColumnKind, DroppedColumn
from ourodb.errors import InvalidRequest
from ourodb.query.analysis.row_values import row_value
from ourodb.query.plan import row_encoding
from ourodb.storage.engine.families import DATA
from ourodb.storage.read import runs
from ourodb.storage.read.resolve import known_columns, resolve_record
from ourodb.storage.read.row import LivePartition, LiveRow
from ourodb.storage.records.keys import ROW
from ourodb.storage.records.record import NEVER, is_plain


class Case:
    """All keys and records of a random table, a selection, and its copiers in Python and in C."""

    def __init__(self, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
        self.draw = draw = Random(seed)
        self.table = table = random_table(draw)
        self.bench = Bench(table)
        self.rows = rows = self.bench.rows
        for _ in range(4):
            for mutation in random_writes(draw, rows.keys, random_partition(draw, table), 6):
                assert rows.apply(mutation, NOW_S) is None
        self.keys, self.records = map(list, zip(*rows.store.scan(DATA, b"", b"\xff"), strict=True))
        self.columns = [table.columns[name] for name in random_columns(draw, table)]
        self._monkeypatch = monkeypatch
        self.copiers = self.copiers_with([])

    def copiers_with(self, tests: list) -> list:
        found = []
        of_cells = [(one.column, one.passes, one.orders, one.value) for one in tests]
        for module in twins("ourodb.storage.read.row_copier"):
            self._monkeypatch.setattr(runs, "RowCopier", module.RowCopier)
            found.append(runs.copier_of(self.columns, self.rows.keys, of_cells))
        return found

    def random_tests(self) -> list:
        """They compare with stored values, too, so that some rows are equal."""
        columns = [column for column in self.table.columns.values() if column.kind is not ColumnKind.STATIC]
        relations, values = random_filter(self.draw, columns)
        row, _ = self.live(*self.draw.choice(list(zip(self.keys, self.records, strict=True))), NEVER)
        if row is not None:
            values[0] = row_value(self.table.columns[relations[0].split()[0]])(row) or values[0]
        try:
            plan = self.bench.plan(f"SELECT u FROM t WHERE {' AND '.join(relations)} ALLOW FILTERING")
            return plan.bind(values, options()).tests
        except InvalidRequest:
            return []

    def live(self, key: bytes, record: bytes, deleted_us: int) -> tuple[LiveRow | None, int]:
        """The resolved row and its tombstones, without any copier."""
        end, watch = self.rows.keys.position_end(key), self.rows.watch()
        if key[end] != ROW:
            return None, 0
        partition = LivePartition(self.rows.keys, key[4:end], watch)
        row = resolve_record(partition, key[end + 1 :], record, deleted_us, NOW_S, known_columns(self.table))
        return row, watch.met

    def encoded(self, row: LiveRow) -> bytes:
        return row_encoding.compile_values([row_value(column) for column in self.columns])(row)


@pytest.mark.slow
def test_a_copied_row_is_the_resolved_one(monkeypatch: pytest.MonkeyPatch) -> None:
    taken = live = with_tombstones = 0
    for seed in range(150):
        case = Case(seed, monkeypatch)
        met: list[list[tuple[bytes, int]]] = [[], []]
        copied, in_c = [
            copier.copy(case.keys, case.records, NOW_S, noted)
            for copier, noted in zip(case.copiers, met, strict=True)
        ]
        assert (copied, met[0]) == (in_c, met[1]), seed
        tombstones = dict(met[0])
        for at, (key, record) in enumerate(zip(case.keys, case.records, strict=True)):
            row, dead = case.live(key, record, NEVER)
            if copied[at] is not None:
                assert (copied[at], tombstones.get(key, 0)) == (case.encoded(row), dead), seed
            elif is_plain(record) and not case.table.dropped:
                assert row is None, seed
            taken += copied[at] is not None
            live += row is not None
        with_tombstones += len(tombstones)
        without = [None if key in tombstones else row for key, row in zip(case.keys, copied, strict=True)]
        for copier in case.copiers:
            assert copier.copy(case.keys, case.records, NOW_S) == without, seed
            assert copier.copy(case.keys[:1], [None], NOW_S) == [None]
    assert taken > 0.7 * live
    assert with_tombstones > 50


@pytest.mark.slow
def test_a_run_has_the_resolved_rows_that_pass_and_ends_at_its_limits(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    passed = failed = 0
    for seed in range(150):
        case = Case(seed, monkeypatch)
        draw, tests = case.draw, case.random_tests()
        deleted_us = draw.choice([NEVER, NEVER, 3])
        most = draw.choice([1, 3, 99]), draw.choice([1, 2, 99]), draw.choice([0, 30, 9_999])
        pairs = list(zip(case.keys, case.records, strict=True))
        copiers = case.copiers_with(tests)
        while pairs:
            found = []
            for copier in copiers:
                met, rest = [], iter(pairs[1:])
                found.append((copier.run(pairs[0], rest, NOW_S, deleted_us, most, met), met, list(rest)))
            assert found[0] == found[1], seed
            (body, count, live, last, left), met, rest = found[0]
            resolved = {key: case.live(key, record, deleted_us) for key, record in pairs[:live]}
            rows = [case.encoded(row) for row, _ in resolved.values() if all(test(row) for test in tests)]
            assert (body, count, last) == (b"".join(rows), len(rows), max(resolved, default=b"")), seed
            assert met == [(key, dead) for key, (_, dead) in resolved.items() if dead], seed
            assert pairs[live:] == ([left, *rest] if left else rest), seed
            is_full = live == most[0] or count == most[1] or (count and len(body) >= most[2])
            assert (left is None) if is_full else (left or not rest), seed
            assert count < 2 or len(body) - len(rows[-1]) < most[2], seed
            passed, failed, pairs = passed + count * bool(tests), failed + live - count, rest
    assert min(passed, failed) > 200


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


@pytest.mark.slow
def test_a_damaged_row_is_left_rather_than_taken_to_fail_a_test(monkeypatch: pytest.MonkeyPatch) -> None:
    def run(copier, key: bytes, record: bytes) -> object:
        """None: the row is left. A test in Python may refuse a damaged value."""
        met: list[tuple[bytes, int]] = []
        try:
            *found, left = copier.run((key, record), iter(()), NOW_S, NEVER, (9, 9, 9_999), met)
        except (ValueError, InvalidRequest, struct.error) as error:
            return type(error)
        assert not (left and met)
        return None if left else (found, met)

    taken = 0
    for seed in range(40):
        case = Case(seed, monkeypatch)
        copiers = case.copiers_with(case.random_tests())
        for key, record in zip(case.keys * 3, case.records * 3, strict=True):
            pair = damaged(case.draw, key), damaged(case.draw, record)
            in_python, in_c = [run(copier, *pair) for copier in copiers]
            assert in_c in (None, in_python), seed
            taken += in_c is not None
    assert taken > 100

    bench = Bench(PLAIN)
    bench.put([int_bytes(1)], [int_bytes(1)], {"v": int_bytes(5)})
    ((key, record),) = bench.rows.store.scan(DATA, b"", b"\xff")
    tests = bench.plan("SELECT c FROM t WHERE v = 5 ALLOW FILTERING").bind([], options()).tests
    case.rows, case.columns = bench.rows, [PLAIN.columns["c"]]
    for copier in case.copiers_with(tests):
        assert [cut for cut in range(9) if run(copier, key, record[: len(record) - cut])] == [0]


def test_which_selections_have_a_copier() -> None:
    def has_copier(of, selection: str, rest: str = "") -> bool:
        plan = Bench(of).plan(f"SELECT {selection} FROM t {rest}")
        return plan.copier is not None

    assert has_copier(PLAIN, "*") == has_copier(PLAIN, "w, c, w AS again") is True
    assert has_copier(PLAIN, "count(*)") == has_copier(PLAIN, "sum(v), max(c)") is True
    for selection in ("v + 1", "JSON v", "writetime(v)", "v, count(*)", "sum(v + 1)"):
        assert has_copier(PLAIN, selection) is False
    assert has_copier(PLAIN, "v", "GROUP BY p") == has_copier(PLAIN, "sum(v)", "GROUP BY p") is False
    assert has_copier(WIDE, "v") == has_copier(COUNTERS, "n") is False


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
    assert runs.copier_of([column], keys) is not None
    assert runs.copier_of([column] * 100, keys) is None
