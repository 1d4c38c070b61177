"""A replica that alone answers sends subtotals in place of rows. If these fail, a count or a sum depends on who has
computed it, tombstones go unnoticed, or the rows travel after all.
"""

from __future__ import annotations

from random import Random

import pytest
from tests.harness.keyspaces import keyspace_cql
from tests.harness.read_path import Net
from tests.harness.virtual_ring import Ring, as_int
from tests.query.coordinator.read_model import small_chunks
from tests.query.coordinator.test_runs import pages
from tests.query.plan.random_rows import (
    KEY_TYPES,
    random_partition,
    random_table,
    random_value,
    random_writes,
)
from tests.query.plan.selecting import Bench, int_bytes, options
from tests.storage.chunks import read_range
from tests.storage.tables import PLAIN

from ourodb.base.ports import NodeId
from ourodb.cluster.peer.messages import Verb
from ourodb.cql.schema.model import Table
from ourodb.cql.wire.codes import Consistency
from ourodb.query.analysis.functions.native import functions_by_name
from ourodb.query.coordinator import totals
from ourodb.query.coordinator.read import rows_wanted
from ourodb.replication.messages import Totals
from ourodb.replication.replica.totals import reduced, take_subtotals, totals_of
from ourodb.storage.read.subtotals import subtotal_of
from ourodb.storage.read.tombstones import TombstoneBounds
from ourodb.storage.rows import Rows

ROWS = 60
READS = (Verb.READ_RANGE, Verb.READ_SLICES, Verb.RANGE_READ)


@pytest.mark.parametrize("name", ["count", "min", "max", "sum", "avg", "sql count", "sql min", "sql sum"])
def test_subtotals_give_what_single_values_give(name: str) -> None:
    draw, found = Random(name), functions_by_name()[name]
    made = [found[0].make([kind], None) for kind in KEY_TYPES] if len(found) == 1 else found
    functions = [each for each in made if each.reduction]
    assert len(functions) >= 7
    for function in functions * 5:
        (kind,) = function.argument_types
        values = [draw.choice([None, b"", *[random_value(draw, kind)] * 4]) for _ in range(draw.randrange(9))]
        one_by_one, in_parts = function.new_state(options()), function.new_state(options())
        for value in values:
            one_by_one.add([value])
        for part in (values[3:], values[:3]):
            in_parts.add_subtotal(subtotal_of(function.reduction, kind, part))
        assert in_parts.result() == one_by_one.result(), (kind, values)


def random_select(draw: Random, table: Table, partitions: list[list[bytes]]) -> tuple[str, list[bytes]]:
    column = draw.choice([name for name in table.columns if name != "s"])
    calls = [
        "count(*)",
        "sum(u)",
        "avg(u)",
        "min(u)",
        "max(v)",
        f"count({column})",
        f"min({column})",
        "sum(w)",
    ]
    relations, values = [], []
    if draw.random() < 0.5:
        relations = ["p0 IN (?, ?)", "p1 = ?"][: len(table.partition_key)]
        values = [draw.choice(partitions)[0], *draw.choice(partitions)]
    if table.clustering and draw.random() < 0.4:
        relations.append(f"c0 {draw.choice('<>')} ?")
        values.append(random_value(draw, table.clustering[0].type))
    where = f"WHERE {' AND '.join(relations)} ALLOW FILTERING" if relations else ""
    return f"SELECT {', '.join(draw.choices(calls, k=draw.randrange(1, 4)))} FROM t {where}", values


@pytest.mark.slow
def test_results_warnings_and_failures_are_those_of_resolved_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    summed = []

    def noting(chunk):
        taken = take_subtotals(chunk)
        summed.append(taken[0] if taken else 0)
        return taken

    monkeypatch.setattr(totals, "take_subtotals", noting)
    for seed in range(60):
        draw = Random(seed)
        while (table := random_table(draw)).is_ordered:
            pass
        bench, net = Bench(table), Net(table, 3, factor=1)
        node = net.nodes[NodeId(1)]
        node.rows = Rows(node.store, TombstoneBounds(draw.randrange(4), draw.choice([4, 1_000]))).register(
            table
        )
        partitions = [random_partition(draw, table) for _ in range(5 if table.clustering else 20)]
        for partition in partitions:
            for mutation in random_writes(draw, bench.rows.keys, partition, draw.choice([1, 2, 12])):
                for each in net.nodes.values():
                    each.hold(mutation)

        def choose(command, node=node):
            return node.replicated(Consistency.ONE, rows_wanted(command))

        for _ in range(5):
            text, values = random_select(draw, table, partitions)
            summing, resolving = bench.plan(text), bench.plan(text)
            resolving._is_copier_due = False
            with small_chunks(draw):
                (one,), (other,) = [
                    pages(plan, values, 0, choose, net.deliver_all) for plan in (summing, resolving)
                ]
            # Only the pauses may differ.
            assert one == other or (isinstance(one, tuple) and one[:3] == other[:3]), (seed, text)
    assert sum(summed) > 500


def test_a_replica_whose_table_has_other_columns_sends_its_rows() -> None:
    bench = Bench(PLAIN)
    bench.put([int_bytes(1)], [int_bytes(2)], {"v": int_bytes(3)})
    chunk = read_range(bench.rows, b"", None, rows_max=9, bytes_max=999, keys_max=9)
    number = PLAIN.columns["v"].id
    for other in (
        Totals([("sum", "new", number)], None),
        Totals([("sum", "v", number + 1)], None),
        Totals([("sum", "v", number)], 5),
        Totals([("median", "v", number)], None),
    ):
        assert reduced(chunk, other, bench.rows, 0) is chunk
    summed = reduced(chunk, totals_of(PLAIN, [("sum", PLAIN.columns["v"])]), bench.rows, 0)
    assert take_subtotals(summed) == (1, [(1, 0, [b"\x03"])])
    assert not summed.partitions


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "factor", "level", "rows_travel"),
    [
        ("eventual", 1, Consistency.ONE, False),
        ("eventual", 2, Consistency.QUORUM, True),
        ("global", 1, Consistency.ONE, False),
        ("global", 3, Consistency.QUORUM, False),
    ],
)
def test_no_row_travels_if_one_replica_answers(kind: str, factor: int, level: int, rows_travel: bool) -> None:
    ring = Ring(3)
    ring.done(0, keyspace_cql("ks", factor, f"consistency = '{kind}'"))
    ring.done(0, "CREATE TABLE ks.t (k int, c int, v int, note text, PRIMARY KEY (k, c))")
    for n in range(ROWS):
        ring.done(0, f"INSERT INTO ks.t (k, c, v, note) VALUES ({n // 6}, {n}, {n}, 'a whole row')")
    ring.done(0, "DELETE FROM ks.t WHERE k = 0 AND c = 5")

    def replies() -> list[bytes]:
        ring.seen.clear()
        for node in range(3):
            for where, right in (("", [ROWS - 1, sum(range(ROWS)) - 5]), ("WHERE k = 1 AND c > 7", [4, 38])):
                (row,) = ring.done(node, f"SELECT count(note), sum(v) FROM ks.t {where}", level).rows
                assert list(map(as_int, row)) == right
        return [each.body for each in ring.seen if each.is_reply and each.verb in READS]

    found = replies()
    assert found
    assert any(b"a whole row" in body for body in found) == rows_travel
