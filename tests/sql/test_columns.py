"""Pages become columns in bulk, and the engine tests conditions on them.

If this fails, a join sees other values than the table has, or loses rows that a node would have sent.
"""

from __future__ import annotations

import sys
from decimal import Decimal
from itertools import compress
from random import Random

import numpy as np
import pytest
from tests.cql.wire.test_cells import some_rows

from ourodb.cql.types import parse_type
from ourodb.cql.wire.cells import transposed
from ourodb.cql.wire.client_messages import Page
from ourodb.cql.wire.columns import encode_row
from ourodb.errors import InvalidRequest
from ourodb.sql.fetch import arrow, batches
from ourodb.sql.fetch.batches import Batch, Condition
from ourodb.sql.fetch.catalog import Table
from ourodb.sql.fetch.cells import Cells
from ourodb.sql.translate.compiler import read


def test_pages_keep_their_cells(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "BATCH_BYTES", 200)
    chance = Random(1)
    for _ in range(100):
        parts = [some_rows(chance, 3) for _ in range(chance.randrange(5))]
        pages = [
            Page(transposed(b"".join(map(encode_row, rows)), len(rows), 3), 0, len(rows), 3) for rows in parts
        ]
        found = list(batches.batches_of(pages, "abc"))
        assert sum(batch.wire_bytes for batch in found) == sum(len(page.body) for page in pages)
        for place, name in enumerate("abc"):
            cells = [cell for batch in found for cell in batch.columns[name].listed()]
            assert cells == [row[place] for rows in parts for row in rows]


@pytest.mark.parametrize("sizes", [(1,), (2,), (4,), (8,), (16,), (0,), (4, 8), (None, 4), (None,)])
def test_cells_are_chosen_and_told_apart_whatever_their_sizes(sizes: tuple[int | None, ...]) -> None:
    chance = Random(5)
    for count in (0, 1, 40):
        cells = [
            None if size is None else bytes(chance.choices(b"\0\xff", k=size))
            for size in chance.choices(sizes, k=count)
        ]
        kept = [chance.random() < 0.6 for _ in cells]
        assert Cells.of(cells).distinct() == set(cells) - {None}
        assert Cells.of(cells).where(np.array(kept, np.bool_)).listed() == list(compress(cells, kept))


def test_a_column_is_refused_before_its_offsets_wrap() -> None:
    """Only the lengths are looked at, so the cells need no bytes."""
    lengths = np.array([1 << 30, -1, (1 << 30) - 1, 1], np.int32)
    assert Cells(lengths[:3].tobytes(), b"").offsets().tolist() == [0, 1 << 30, 1 << 30, (1 << 31) - 1]
    with pytest.raises(InvalidRequest, match="2 GiB"):
        arrow.column(parse_type("text"), Cells(lengths.tobytes(), b""), "t")
    with pytest.raises(InvalidRequest, match="2 GiB"):
        arrow._offsets([range(1 << 30)] * 2)


def test_a_row_has_to_meet_all_conditions() -> None:
    types = {"n": parse_type("int"), "t": parse_type("text")}
    numbers, texts = [types["n"].encode(n) for n in range(9)], [b"a", b"b", None] * 3
    conditions = [
        Condition("t", "=", (b"b",)),
        Condition("n", ">", (numbers[1],)),
        Condition("n", "<", (numbers[7],)),
    ]
    found = Batch({"n": Cells.of(numbers), "t": Cells.of(texts)}).narrowed("n", conditions, types)
    assert found.columns["n"].listed() == [numbers[4]]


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
        ("SELECT count(x) FROM (SELECT * FROM t) x", "k"),
        ("SELECT count(DISTINCT x) FROM (SELECT * FROM t) x", "kabc"),
    ],
)
def test_only_columns_that_matter_are_read(text: str, columns: str) -> None:
    table = Table("ks", "t", dict.fromkeys("kabc", parse_type("int")), ["k"])
    assert read(text, "ks", {"ks": {"t": table}}).sources[0].columns == list(columns)
