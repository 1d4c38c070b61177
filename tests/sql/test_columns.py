"""Pages become columns in bulk, and the engine tests conditions on them.

If this fails, a join sees other values than the table has, or loses rows that a node would have sent.
"""

from __future__ import annotations

import sys
from decimal import Decimal
from random import Random
from typing import Any

import pytest
from tests.harness.native import twins

from ourodb.cql.types import parse_type
from ourodb.cql.wire.columns import encode_row
from ourodb.sql import arrow
from ourodb.sql.batches import Batch, Condition
from ourodb.sql.catalog import Table
from ourodb.sql.cells import Cells
from ourodb.sql.client import Page
from ourodb.sql.reading import read


def some_rows(chance: Random, width: int) -> list[list[bytes | None]]:
    sizes = chance.choice([(4,), (None, 0, 1, 300), (None,), (0,), (None, 8)])
    return [
        [None if size is None else chance.randbytes(size) for size in chance.choices(sizes, k=width)]
        for _ in range(chance.choice((0, 1, 7)))
    ]


def test_pages_keep_their_cells() -> None:
    chance = Random(1)
    for _ in range(100):
        parts = [some_rows(chance, 3) for _ in range(chance.randrange(3))]
        pages = [Page(None, len(rows), b"".join(map(encode_row, rows))) for rows in parts]
        batch = Batch.of(pages, "abc")
        assert batch.wire_bytes == sum(len(page.body) for page in pages)
        for place, cells in enumerate(batch.columns.values()):
            assert cells.listed() == [row[place] for rows in parts for row in rows]


def test_c_cuts_as_python_does_and_refuses_the_same() -> None:
    def outcome(module: Any, *arguments: Any) -> Any:
        try:
            return module.cut(*arguments)
        except ValueError as error:
            return str(error)

    chance, refused = Random(2), 0
    for _ in range(1_000):
        width = chance.randint(1, 4)
        rows = some_rows(chance, width)
        body, count = bytearray(b"".join(map(encode_row, rows))), len(rows)
        match chance.randrange(8):
            case 0:
                del body[chance.randint(0, len(body)) :]
            case 1 if body:
                body[chance.randrange(min(len(body), 12))] = chance.choice((0, 1, 0x7F, 0x80, 0xFF))
            case 2:
                count = chance.choice((-1, count - 1, count + 1, sys.maxsize))
            case 3:
                width = chance.choice((-1, 0, width + 1))
        in_python, in_c = (outcome(each, bytes(body), count, width) for each in twins("ourodb.sql.columns"))
        assert in_python == in_c
        refused += isinstance(in_c, str)
    assert 100 < refused < 500


@pytest.mark.parametrize("kind", ["decimal", "varint"])
def test_numbers_of_all_lengths_and_scales_keep_their_values(kind: str) -> None:
    chance, type_ = Random(kind), parse_type(kind)
    for _ in range(300):
        bits = chance.choice((7, 8, 30, 55, 56, 62, 63, 64))
        scales = chance.choice([(2,), (0, 1, 2), (-3, 0), (0, 15)]) if kind == "decimal" else (0,)
        edges = (0, -1, 2**bits - 1, -(2**bits), chance.getrandbits(bits), -chance.getrandbits(bits))
        numbers = [(chance.choice(edges), chance.choice(scales)) for _ in range(4)]
        cells = [type_.encode(Decimal(f"{n}E{-scale}") if kind == "decimal" else n) for n, scale in numbers]
        found = arrow._numbers(Cells.of([None, *cells, b""]), kind, max(scales), "n")
        right = [0, *(n * 10 ** (max(scales) - scale) for n, scale in numbers), 0]
        assert found == b"".join(each.to_bytes(16, sys.byteorder, signed=True) for each in right)


@pytest.mark.parametrize(
    ("kind", "ascending"),
    [
        ("tinyint", [["-128"], ["-1"], ["0"], ["127"]]),
        ("int", [["-2147483648"], ["0"], ["256"]]),
        ("bigint", [["-1"], ["9223372036854775806"], ["9223372036854775807"]]),
        ("date", [["1969-12-31"], ["1970-01-01"], ["2024-02-29"]]),
        ("timestamp", [["1969-12-31 23:59:59Z"], ["1970-01-01 00:00:00Z"]]),
        ("decimal", [["-2"], ["0", "0.00"], ["1.5", "1.50"], ["20", "2E+1"]]),
        ("double", [["-2.5"], ["1.5"], ["Infinity"], ["NaN"]]),
        ("text", [[""], ["A"], ["a"], ["a\0"], ["é"]]),
    ],
)
def test_conditions_keep_the_rows_that_meet_them(kind: str, ascending: list[list[str]]) -> None:
    type_ = parse_type(kind)
    ranks = {type_.parse(text): rank for rank, equal in enumerate(ascending) for text in equal}
    batch = Batch({"v": Cells.of([None, *ranks])})
    signs = {"=": (0,), "IN": (0,), "<": (-1,), "<=": (-1, 0), ">": (1,), ">=": (0, 1)}
    for value, rank in ranks.items():
        for op, met in signs.items():
            found = batch.narrowed("v", [Condition("v", op, (value,))], {"v": type_}).columns["v"].listed()
            assert found == [cell for cell, its in ranks.items() if (its > rank) - (its < rank) in met]


@pytest.mark.parametrize(
    ("text", "columns"),
    [
        ("SELECT x.a FROM (SELECT * FROM t WHERE b > 1) x", "ab"),
        ("WITH x AS (SELECT * FROM t), y AS (SELECT * FROM x) SELECT sum(c) FROM y", "c"),
        ("SELECT count(*) FROM (SELECT * FROM t) x", "k"),
        ("SELECT x.a FROM (SELECT DISTINCT * FROM t) x", "kabc"),
        ("SELECT x.a FROM (SELECT * FROM t UNION SELECT * FROM t) x", "kabc"),
        ("SELECT x.a FROM (SELECT * FROM t ORDER BY 4 LIMIT 1) x", "kabc"),
        ("WITH x AS (SELECT * FROM t) SELECT y.q FROM x AS y (p, q)", "kabc"),
        ("SELECT count(x) FROM (SELECT * FROM t) x", "kabc"),
    ],
)
def test_only_columns_that_matter_are_read(text: str, columns: str) -> None:
    table = Table("ks", "t", dict.fromkeys("kabc", parse_type("int")), ["k"])
    assert read(text, "ks", {"ks": {"t": table}}).sources[0].columns == list(columns)
