"""Seeded random tables without collections, and random writes and deletions in them."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import replace
from random import Random

from tests.query.plan.selecting import NOW_S
from tests.storage.tables import table

from ourodb.cql import types
from ourodb.cql.schema.model import Column, ColumnKind, DroppedColumn, Table
from ourodb.cql.types.base import CqlType
from ourodb.storage.records.keys import TableKeys
from ourodb.storage.records.mutation import Mutation, MutationBuilder

KEY_TYPES = [
    *(types.INT, types.BIGINT, types.TINYINT, types.SMALLINT, types.TIMESTAMP, types.DATE, types.TIME),
    *(types.TEXT, types.BLOB, types.UUID, types.TIMEUUID),
    *(types.DOUBLE, types.BOOLEAN, types.INET, types.VARINT, types.DECIMAL, types.TupleType((types.INT,))),
]


def random_value(draw: Random, kind: CqlType) -> bytes:
    if kind.allows_empty and draw.random() < 0.05:
        return b""
    if kind in (types.UUID, types.TIMEUUID):
        value = bytearray(draw.randbytes(16))
        value[6] = value[6] & 0x0F | (0x10 if kind == types.TIMEUUID else draw.choice([0x10, 0x40, 0xF0]))
        return bytes(value)
    if kind == types.DOUBLE:
        return struct.pack(">d", draw.uniform(-9, 9))
    if kind == types.DECIMAL:
        # 1.0 and 1.00 are equal, so such rows keep their clustering values as they were written.
        return struct.pack(">ih", draw.randrange(3), draw.choice([200, 2_000, 20_000, 777]))
    if kind == types.BOOLEAN:
        return bytes([draw.randrange(2)])
    if kind == types.VARINT:
        return kind.encode(draw.randrange(-70_000, 70_000))
    if kind.parts:
        return struct.pack(">ii", 4, draw.randrange(-9, 9))
    if kind.fixed_length or kind == types.INET:
        return draw.randbytes(kind.fixed_length or 4)
    return bytes(
        draw.choices(b"\x00\x01a" if kind == types.TEXT else b"\x00\x01\xfe\xffa", k=draw.randrange(1, 5))
    )


def random_table(draw: Random) -> Table:
    """Its regular columns are u, v and w; it may have dropped x, or dropped w and added it again."""
    made = table(
        [(f"p{at}", draw.choice(KEY_TYPES)) for at in range(draw.choice([1, 1, 2]))],
        [(f"c{at}", draw.choice(KEY_TYPES), draw.random() < 0.5) for at in range(draw.choice([0, 1, 1, 3]))],
        [],
        [("u", types.INT), ("x", types.INT), ("v", types.BLOB), ("w", types.DOUBLE)],
    )
    columns, dropped = dict(made.columns), {}
    if made.clustering and draw.random() < 0.3:
        columns["s"] = replace(columns["u"], name="s", kind=ColumnKind.STATIC, id=5)
    if draw.random() < 0.2:
        dropped["x"] = DroppedColumn("x", types.INT, ColumnKind.REGULAR, 0, columns.pop("x").id)
    if draw.random() < 0.1:
        dropped["w"] = DroppedColumn("w", types.DOUBLE, ColumnKind.REGULAR, 3, 4, keeps_later=True)
    return replace(made, columns=columns, dropped=dropped, next_column_id=6, is_ordered=draw.random() < 0.3)


def random_partition(draw: Random, of: Table) -> list[bytes]:
    while not all(values := [random_value(draw, column.type) for column in of.partition_key]):
        pass
    return values


def random_writes(draw: Random, keys: TableKeys, partition: list[bytes], rows: int) -> Iterator[Mutation]:
    """Most rows are written once; some expire, are updated, lose cells or are deleted in any way."""
    of = keys.table
    regulars = [*of.regulars]
    if "x" in of.dropped:
        regulars.append(replace(of.columns["u"], id=of.dropped["x"].id))
    trouble = draw.choice([0, 0.1, 0.6])
    for _ in range(rows):
        clustering = [random_value(draw, column.type) for column in of.clustering]
        while True:
            builder = MutationBuilder(keys, keys.position(partition), draw.randrange(1, 9), NOW_S - 10)
            luck = draw.random() if draw.random() < trouble else 1
            if luck < 0.03:
                builder.delete_partition()
            elif luck < 0.06 and clustering:
                builder.delete_range(*keys.slice(clustering[:1]))
            elif luck < 0.15 and of.statics:
                builder.static_row().cell(of.statics[0], bytes(4))
            elif luck < 0.3:
                builder.row(clustering).delete()
            else:
                row = builder.row(clustering)
                ttl = draw.choice([10, 11]) if draw.random() < trouble else 0
                if draw.random() < 0.8:
                    row.marker(ttl)
                for column in draw.sample(regulars, draw.choice([1, 2, len(regulars), len(regulars)])):
                    if draw.random() < trouble / 3:
                        row.tombstone(column)
                    else:
                        row.cell(column, random_value(draw, column.type), ttl)
            mutation = builder.build()
            assert mutation is not None
            yield mutation
            if draw.random() >= trouble:
                break


def random_columns(draw: Random, of: Table) -> list[str]:
    names = [name for name in of.columns if name != "s"]
    return draw.choice([names, names[-3:], draw.choices(names, k=draw.randrange(1, 6))])


def random_filter(draw: Random, columns: list[Column]) -> tuple[list[str], list[bytes]]:
    """Relations with markers on one or two of these columns, and their values."""
    relations, values = [], []
    for column in draw.sample(columns, draw.choice([1, 1, 2])):
        relation = draw.choice(["< ?", "<= ?", "> ?", ">= ?", "= ?", "IN (?, ?)"])
        relations.append(f"{column.name} {relation}")
        values += [random_value(draw, column.type) for _ in range(relation.count("?"))]
    return relations, values
