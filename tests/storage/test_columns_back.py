"""Columns that were dropped USING TIMESTAMP and are there again: what was written up to then is dead, wherever it is.

If this fails, replicas disagree for ever, or values go, or come back, with a purge or a restore.
"""

from __future__ import annotations

from dataclasses import replace
from random import Random
from types import MappingProxyType

import pytest
from tests.cql.schema.script import SIMPLE, Script
from tests.storage.chunks import read_range
from tests.storage.tables import GC_GRACE_S, table
from tests.storage.test_purge import NOW, Scene

from ourodb.backup.merge.row_adapter import Adapter
from ourodb.cql.schema.model import DroppedColumn, Table
from ourodb.cql.schema.snapshot import decode_schema, encode_schema
from ourodb.cql.types.collection import MapType
from ourodb.cql.types.native import INT
from ourodb.storage.read.canonical_form import digest, dropped_from
from ourodb.storage.read.row import LiveRow
from ourodb.storage.rows import TableRows

BEFORE = table(
    [("p", INT)],
    [("c", INT, False)],
    [("s", INT), ("t", MapType(INT, INT))],
    [("v", INT), ("w", INT), ("m", MapType(INT, INT))],
)
UP_TO = 50
SOME = ("s", "t", "v", "m")


def altered(is_back: bool) -> Table:
    """The table after all but w were dropped USING TIMESTAMP, and maybe added again."""
    columns = {name: column for name, column in BEFORE.columns.items() if is_back or name not in SOME}
    dropped = {
        name: DroppedColumn(name, column.type, column.kind, UP_TO, column.id, keeps_later=True)
        for name, column in BEFORE.columns.items()
        if name in SOME
    }
    return replace(BEFORE, columns=MappingProxyType(columns), dropped=MappingProxyType(dropped))


def written(seed: int, *, later_alone: bool = False) -> Scene:
    """A partition with values from before and after the moment."""
    draw = Random(seed)
    scene = Scene(BEFORE)
    for _ in range(30):
        timestamp = draw.randrange(UP_TO - 5, UP_TO + 6)
        builder = scene.builder(timestamp)
        name = draw.choice((*SOME, "w"))
        column = BEFORE.columns[name]
        row = builder.static_row() if name in "st" else builder.row([INT.encode(draw.randrange(4))])
        number, ttl = INT.encode(draw.randrange(100)), draw.choice((0, 0, 60, 10 * GC_GRACE_S))
        if column.type.is_multicell:
            row.element(column, INT.encode(draw.randrange(3)), number, ttl)
        else:
            row.cell(column, number, ttl)
        if not later_alone or name == "w" or timestamp > UP_TO:
            scene.apply(builder)
    return scene


def seen(rows: TableRows, now_s: int) -> list[object]:
    return [
        (row.clustering, row.cells, dict(row.elements), static and (static.cells, dict(static.elements)))
        for row in rows.scan(now_s, static_alone=True)
        if isinstance(row, LiveRow)
        for static in [row.partition.static]
    ]


def meaning(scene: Scene, now_s: int) -> bytes:
    rows = scene.rows
    chunk = read_range(rows, b"", None, rows_max=1 << 40, bytes_max=1 << 40, keys_max=1 << 40)
    return digest(chunk.partitions, chunk.end, now_s, GC_GRACE_S, dropped_from(rows.keys))


@pytest.mark.parametrize("seed", range(20))
def test_only_what_is_later_is_there(seed: int) -> None:
    later_s = NOW + GC_GRACE_S + 7_200
    whole, later = written(seed), written(seed, later_alone=True)
    purged_while_gone, purged = written(seed), written(seed)
    purged_while_gone.rows = purged_while_gone.all_rows.register(altered(False))
    purged_while_gone.purge(later_s)
    scenes = [whole, later, purged_while_gone, purged]
    for scene in scenes:
        scene.rows = scene.all_rows.register(altered(True))
    purged.purge(later_s)
    for now_s in (NOW, later_s):
        if now_s == NOW:
            assert seen(whole.rows, now_s) == seen(later.rows, now_s)
            assert meaning(whole, now_s) == meaning(later, now_s)
        else:
            assert len({str(seen(scene.rows, now_s)) for scene in scenes}) == 1
            assert len({meaning(scene, now_s) for scene in scenes}) == 1


@pytest.mark.parametrize("seed", range(5))
def test_what_is_restored_into_another_table_leaves_out_what_is_dead(seed: int) -> None:
    whole, later = written(seed), written(seed, later_alone=True)
    target = Scene(BEFORE)
    for scene in (whole, later):
        scene.rows = scene.all_rows.register(altered(True))
    chunk = read_range(whole.rows, b"", None, rows_max=1 << 40, bytes_max=1 << 40, keys_max=1 << 40)
    for mutation in chunk.partitions:
        target.rows.apply(Adapter(altered(True), BEFORE).adapted(mutation), NOW)
    assert seen(target.rows, NOW) == seen(later.rows, NOW)


def test_the_schema_remembers() -> None:
    script = Script()
    script.execute(f"CREATE KEYSPACE app WITH replication = {SIMPLE}")
    script.execute("CREATE TABLE app.t (k int PRIMARY KEY, v int, w int)")
    script.execute("ALTER TABLE app.t DROP w")
    assert b"keep_later" not in encode_schema(script.schema), "older nodes were told nothing of it"
    script.execute("ALTER TABLE app.t DROP v USING TIMESTAMP 42")
    assert decode_schema(encode_schema(script.schema)) == script.schema
    script.execute("ALTER TABLE app.t ADD (w int, v int)")
    now = decode_schema(encode_schema(script.schema)).keyspaces["app"].tables["t"]
    assert (now.columns["v"].id, now.columns["w"].id, now.next_column_id) == (1, 3, 4)
    assert now.dead_up_to == {1: 42}
    script.execute("ALTER TABLE app.t DROP v")
    script.execute("ALTER TABLE app.t ADD v int")
    now = script.schema.keyspaces["app"].tables["t"]
    assert (now.columns["v"].id, now.dead_up_to) == (4, {}), "a plain DROP removes all"
