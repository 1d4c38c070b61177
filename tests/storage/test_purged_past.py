"""The purge of tables with a past: it takes nothing that anybody can ask for, and in the end all the rest.

If this fails, what somebody has deleted by mistake can't be brought back once an hour is over, or disks fill up.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random

import pytest
from tests.storage.tables import table

from ourodb.base.ports import MICROS
from ourodb.cql.schema.model import ColumnKind, DroppedColumn
from ourodb.cql.types.collection import MapType, SetType
from ourodb.cql.types.native import INT
from ourodb.storage.engine.families import DATA, EXPIRY
from ourodb.storage.engine.memory import MemoryStore
from ourodb.storage.purge.expiry import HOUR_S
from ourodb.storage.purge.purge import purge
from ourodb.storage.read.row import LiveRow
from ourodb.storage.records.mutation import MutationBuilder, RowBuilder
from ourodb.storage.rows import Rows
from ourodb.storage.write.past import Past

KEPT_S = 600
START_S = 1_700_000_000
TABLE = table(
    [("p", INT)],
    [("c", INT, False)],
    [("s", INT), ("seen", SetType(INT))],
    [("v", INT), ("tags", SetType(INT)), ("m", MapType(INT, INT))],
)
END = b"\xff" * 40


class Scene:
    """One partition of a table whose past is kept."""

    def __init__(self, gc_grace_s: int) -> None:
        self.store = MemoryStore()
        self.all_rows = Rows(self.store)
        self.table = replace(TABLE, options=replace(TABLE.options, gc_grace_seconds=gc_grace_s))
        self.rows = self.all_rows.register(self.table)
        self.past = Past(self.store, 7, KEPT_S)
        self.all_rows.follow_past(TABLE.keyspace, self.past)
        self.position = self.rows.keys.position([number(1)])
        self.at_us = START_S * MICROS

    @property
    def now_s(self) -> int:
        return self.at_us // MICROS

    def change(self, how: Callable[[MutationBuilder], object]) -> None:
        builder = MutationBuilder(self.rows.keys, self.position, self.at_us, self.now_s)
        how(builder)
        mutation = builder.build()
        assert mutation is not None
        assert self.all_rows.apply_keeping_past([mutation], self.now_s) is None

    def purge(self) -> None:
        self.past.forget(self.at_us)
        for _ in purge(self.all_rows, self.now_s):
            pass

    def seen(self, at_us: int = 0) -> list[object]:
        """What a read finds, as of a moment or (0) now."""
        rows = self.all_rows.as_of(self.table.incarnation, at_us)
        found = rows.read(self.position, at_us // MICROS or self.now_s, static_alone=True)
        return [
            (row.clustering_key, row.marker is None, row.cells, dict(row.elements), static_of(row))
            for row in found
            if isinstance(row, LiveRow)
        ]

    def keys(self, family: int = DATA) -> list[bytes]:
        return [key for key, _ in self.store.scan(family, b"", END)]


def number(value: int) -> bytes:
    return value.to_bytes(4, "big")


def static_of(row: LiveRow) -> object:
    static = row.partition.static
    return None if static is None else (static.cells, dict(static.elements))


def one_change(random: Random) -> Callable[[MutationBuilder], object]:
    value, ttl = random.randrange(4), random.choice([0, 0, 100, 5_000])
    columns = TABLE.columns

    def row(builder: MutationBuilder) -> RowBuilder:
        return builder.row([number(value)])

    def insert(builder: MutationBuilder) -> None:
        made = row(builder)
        made.marker(ttl)
        made.cell(columns["v"], number(value), ttl)

    def overwrite(builder: MutationBuilder) -> None:
        made = row(builder)
        made.overwrite(columns["tags"])
        made.elements(columns["tags"], [(number(random.randrange(50)), b"")], ttl)

    def overwrite_static(builder: MutationBuilder) -> None:
        builder.static_row().overwrite(columns["seen"])
        builder.static_row().element(columns["seen"], number(random.randrange(50)), b"", ttl)

    def delete_range(builder: MutationBuilder) -> None:
        keys = builder.keys
        builder.delete_range(keys.clustering([number(value)]), keys.clustering([number(value + 2)]))

    return random.choice(
        [
            insert,
            insert,
            insert,
            overwrite,
            overwrite,
            overwrite_static,
            delete_range,
            lambda builder: builder.static_row().cell(columns["s"], number(value), ttl),
            lambda builder: row(builder).element(columns["m"], number(value), number(value), ttl),
            lambda builder: row(builder).delete_element(columns["m"], number(value)),
            lambda builder: row(builder).tombstone(columns["v"]),
            lambda builder: row(builder).clear(columns["tags"]),
            lambda builder: row(builder).delete(),
            lambda builder: builder.delete_partition(),
        ]
    )


@pytest.mark.parametrize("gc_grace_s", [0, 50, 20_000])
@pytest.mark.parametrize("seed", range(8))
def test_no_read_can_tell(seed: int, gc_grace_s: int) -> None:
    random = Random(seed)
    scene = Scene(gc_grace_s)
    seen: dict[int, list[object]] = {}
    for _ in range(60):
        scene.at_us += random.choice([1, 40, 300, 1_000]) * MICROS + random.randrange(MICROS)
        if random.random() < 0.8:
            scene.change(one_change(random))
        seen[scene.at_us] = scene.seen()
        if random.random() < 0.5:
            scene.purge()
            assert scene.seen() == seen[scene.at_us]
        for at_us, then in seen.items():
            if at_us >= max(scene.past.forgotten_us, scene.at_us - KEPT_S * MICROS):
                assert scene.seen(at_us) == then, (at_us, scene.at_us)
    scene.at_us += MICROS
    scene.change(lambda builder: builder.delete_partition())
    for _ in range(4):
        scene.at_us += (gc_grace_s + KEPT_S + HOUR_S) * MICROS
        scene.purge()
    assert scene.keys() == scene.keys(EXPIRY) == []


def test_what_is_overwritten_again_and_again_goes() -> None:
    """The last deletion is always younger than what is kept."""
    scene = Scene(0)
    for step in range(200):
        scene.at_us += KEPT_S * MICROS // 3

        def overwrite(builder: MutationBuilder, step: int = step) -> None:
            builder.delete_partition()
            builder.stamp.timestamp += 1
            row = builder.row([number(step)])
            row.marker()
            row.overwrite(TABLE.columns["tags"])
            row.element(TABLE.columns["tags"], number(step), b"")
            row = builder.row([number(1_000)])
            row.overwrite(TABLE.columns["tags"])
            row.element(TABLE.columns["tags"], number(step), b"")

        scene.change(overwrite)
        scene.purge()
        assert len(scene.keys()) <= 4 * (3 * HOUR_S // KEPT_S + 6)


def test_a_dropped_column_stays_as_long_as_somebody_may_ask_for_it() -> None:
    scene = Scene(0)
    column = TABLE.columns["m"]
    scene.change(lambda builder: builder.row([number(1)]).element(column, number(1), number(1)))
    scene.change(lambda builder: builder.row([number(2)]).delete())
    scene.at_us += MICROS
    before = scene.seen()
    columns = {name: each for name, each in TABLE.columns.items() if name != "m"}
    dropped = {"m": DroppedColumn("m", column.type, ColumnKind.REGULAR, scene.at_us + 5)}
    scene.all_rows.register(replace(scene.table, columns=columns, dropped=dropped))
    for hours in (1, 2, 3):
        scene.at_us = (START_S + hours * HOUR_S) * MICROS
        if hours == 1:
            # What is kept is longer than that.
            scene.past.keep(2 * HOUR_S)
        scene.purge()
        rows = scene.rows.as_of((START_S + 1) * MICROS)
        if hours == 1:
            (row,) = rows.read(scene.position, START_S + 1)
            assert isinstance(row, LiveRow)
            assert before == [(row.clustering_key, True, row.cells, dict(row.elements), None)]
    scene.at_us += HOUR_S * MICROS
    scene.purge()
    assert scene.keys() == []
