"""The module in C transposes, gathers, lists and sums cells as its twin in Python does.

If this fails, a compiled node's sums and joins differ from those of a node that isn't compiled.
"""

from __future__ import annotations

import sys
from array import array
from random import Random
from typing import Any

import pytest
from tests.harness.native import twins

from ourodb.cql.wire.codes import ROWS_IN_COLUMNS
from ourodb.cql.wire.columns import ColumnSpec, RowsMetadata, encode_row


def some_rows(chance: Random, width: int) -> list[list[bytes | None]]:
    sizes = chance.choice([(4,), (None, 0, 1, 300), (None,), (0,), (None, 8)])
    return [
        [None if size is None else chance.randbytes(size) for size in chance.choices(sizes, k=width)]
        for _ in range(chance.choice((0, 1, 7)))
    ]


def of_both(name: str, *arguments: Any) -> Any:
    """Return what a function of both modules returns, or the text of its refusal."""
    outcomes = []
    for module in twins("ourodb.cql.wire.cells"):
        try:
            outcomes.append(getattr(module, name)(*arguments))
        except ValueError as error:
            outcomes.append(str(error))
    assert outcomes[0] == outcomes[1], arguments
    return outcomes[0]


def test_c_transposes_and_gathers_as_python_does_and_refuses_the_same() -> None:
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
        page = of_both("transposed", bytes(body), count, width)
        refused += isinstance(page, str)
        # Rows that weren't transposed are a damaged page.
        of_both("gathered", [(0, b""), (count, bytes(body))], width)
        if not isinstance(page, str):
            assert len(of_both("gathered", [(count, page)] * 2, width)[0][0]) == 8 * count
            assert isinstance(of_both("gathered", [(count, page + b"x")], width), str)
    assert 100 < refused < 500


def test_pages_in_columns_keep_their_cells_and_one_row_stays_as_it_is() -> None:
    chance = Random(5)
    for _ in range(200):
        parts, pages = [some_rows(chance, 3) for _ in range(chance.randrange(4))], []
        for rows in parts:
            body = b"".join(map(encode_row, rows))
            pages.append((len(rows), of_both("transposed", body, len(rows), 3)))
            assert len(rows) > 1 or pages[-1][1] == body
        columns = [of_both("listed", *column) for column in of_both("gathered", pages, 3)]
        assert columns == [[row[place] for rows in parts for row in rows] for place in range(3)]


def test_a_column_lists_its_cells_unless_its_lengths_are_wrong() -> None:
    chance = Random(3)
    for _ in range(200):
        rows = some_rows(chance, 1)
        page = of_both("transposed", b"".join(map(encode_row, rows)), len(rows), 1)
        ((lengths, data),) = of_both("gathered", [(len(rows), page)], 1)
        assert of_both("listed", lengths, data) == [cell for (cell,) in rows]
        assert isinstance(of_both("listed", lengths, data + b"x"), str)
        too_long = array("i", [chance.choice((1, 2**31 - 1))]).tobytes()
        assert isinstance(of_both("listed", too_long + lengths, data), str)


def test_sums_are_exact_for_numbers_of_all_lengths() -> None:
    chance = Random(4)
    for _ in range(500):
        skipped, cells, right = chance.choice((0, 4)), [], {}
        prefixes = [chance.randbytes(skipped) for _ in range(chance.randint(1, 2))]
        sizes = chance.choice([(8,), (1, 2, 3), (0, 7, 8, 9, 40)])
        for size in chance.choices(sizes, k=chance.randrange(12)):
            half = 256**size // 2
            number = chance.choice((-half, half - 1, chance.randrange(-half, half))) if size else 0
            prefix = chance.choice(prefixes)
            cells.append(prefix + number.to_bytes(size, "big", signed=True))
            right[prefix] = right.get(prefix, 0) + number
        assert of_both("sums", cells, skipped) == right
    assert isinstance(of_both("sums", [bytes(5), bytes(3)], 4), str)


@pytest.mark.parametrize(("rows", "is_transposed"), [(2, True), (100_001, False)])
def test_a_page_that_would_hold_up_the_loop_stays_in_rows(rows: int, is_transposed: bool) -> None:
    metadata = RowsMetadata([ColumnSpec("k", "t", name, b"\x00\x03") for name in "ab"], 5)
    cells = encode_row([b"a", None]) * rows
    page = metadata.rows_page(rows, [cells], skip_metadata=True, in_columns=True)
    assert bool(int.from_bytes(page[4:8]) & ROWS_IN_COLUMNS) == is_transposed != page.endswith(cells)
