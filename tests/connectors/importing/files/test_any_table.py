"""Seeded tables, saved in seeded ways, come back as they were; damaged ones give rows or a message.

Were these to fail, two habits of saving that each work alone would together change a value, or end in a traceback.
"""

from __future__ import annotations

import csv
import gzip
import io
import json
from collections.abc import Callable
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import pytest
from tests.harness.files import read

from ourodb.connectors.problems import ImportProblem

WORDS = ["Ann", "Zoë", "a,b", "c;d", 'the "best"', "two\nlines", "it's", "x\ty", "50% off", "C:\\temp", "e|f"]
SEEDS = [
    pytest.param(range(40), id="few"),
    pytest.param(range(40, 400), id="many", marks=pytest.mark.soak),
]

Kind = tuple[Callable[[], Any], Callable[[Any], str], Any]
"""Draws a value and spells it; and a value that shows which spelling it is."""


def kinds(chance: Random) -> dict[str, Kind]:
    group, mark = chance.choice([("", "."), ("", ","), (",", "."), (".", ","), ("\xa0", ","), ("'", ".")])
    money = chance.choice(["{}", "{} €", "${}", "EUR {}"])
    day = chance.choice(["%Y-%m-%d", "%d/%m/%Y", "%m/%d/%Y", "%d.%m.%Y", "%d %b %Y", "%B %d, %Y", "%d-%b-%y"])
    clock = chance.choice(["%H:%M:%S%z", "%I:%M:%S %p %z"])
    no, yes = chance.choice([("false", "true"), ("FALSE", "TRUE"), ("no", "yes")])
    zone = timezone(timedelta(minutes=chance.randrange(-24, 25) * 30))
    start = datetime(2024, 1, 31, 1, tzinfo=zone)

    def number(value: Any) -> str:
        return f"{value:,}".translate({ord(","): group, ord("."): mark})

    return {
        "name": (lambda: chance.choice(WORDS), str, "Bob"),
        "zip": (lambda: f"{chance.randrange(10**5):05}", str, "01067"),
        "count": (lambda: chance.randrange(-(10**7), 10**7), number, 1_000_000),
        "price": (
            lambda: Decimal(chance.randrange(10**7)) / 1000,
            lambda v: money.format(number(v)),
            Decimal("0.5"),
        ),
        "day": (
            lambda: start.date() + timedelta(chance.randrange(9_000)),
            lambda v: v.strftime(day),
            date(2024, 1, 31),
        ),
        "at": (
            lambda: start + timedelta(0, chance.randrange(10**8)),
            lambda v: v.strftime(f"{day} {clock}"),
            start,
        ),
        "paid": (lambda: chance.random() < 0.5, lambda v: yes if v else no, True),
    }


def saved(seed: int) -> tuple[list[str], list[tuple[Any, ...]], bytes]:
    chance = Random(seed)
    columns = dict(chance.sample(list(kinds(chance).items()), chance.randint(2, 7)))
    rows = [
        (number, *(None if chance.random() < 0.2 else draw() for draw, _, _ in columns.values()))
        for number in range(1, chance.randint(2, 15))
    ]
    rows.insert(chance.randint(0, len(rows)), (0, *(clear for _, _, clear in columns.values())))
    names, null = ["id", *columns], chance.choice(["", "", "NULL"])
    spellings = [str, *(spell for _, spell, _ in columns.values())]
    lines = [
        [null if v is None else spell(v) for spell, v in zip(spellings, row, strict=True)] for row in rows
    ]
    lines.insert(chance.randint(0, len(lines)), [])
    above = chance.choice([[], [], [["Orders"]], [["Orders, by day"], ["Printed:", "2024-05-06"], []]])
    below = chance.choice([[], [], [["Total"] + [""] * len(columns)], [[], ["Source: our own books"]]])
    text = io.StringIO()
    csv.writer(
        text,
        delimiter=chance.choice(",;\t|"),
        quoting=chance.choice([csv.QUOTE_MINIMAL, csv.QUOTE_ALL]),
        lineterminator=chance.choice(["\n", "\r\n"]),
    ).writerows([*above, names, *lines, *below])
    data = text.getvalue().encode(chance.choice(["utf-8", "utf-8-sig", "utf-16", "cp1252"]))
    return names, rows, gzip.compress(data, mtime=0) if chance.random() < 0.2 else data


@pytest.mark.slow
@pytest.mark.parametrize("seeds", SEEDS)
def test_a_table_comes_back_however_it_was_saved(path: Path, seeds: range) -> None:
    for seed in seeds:
        names, rows, data = saved(seed)
        found = read(path, data, rows_each=seed % 7 + 2)
        assert (list(found.types), found.rows, found.rejected) == (names, rows, []), seed


@pytest.mark.slow
@pytest.mark.parametrize("seeds", SEEDS)
def test_a_damaged_file_gives_rows_or_a_message(path: Path, seeds: range) -> None:
    for seed in seeds:
        chance = Random(seed)
        names, rows, as_csv = saved(seed)
        objects = [dict(zip(names, row, strict=True)) for row in rows]
        as_lines = "\n".join(json.dumps(one, default=str) for one in objects)
        as_array = json.dumps({"data": objects}, default=str, indent=1)
        data = bytearray(chance.choice([as_csv, as_csv, as_lines.encode(), as_array.encode()]))
        for _ in range(chance.randint(1, 4)):
            at = chance.randrange(len(data) + 1)
            data[at : at + chance.choice([0, 1, 30])] = chance.choice(
                [b"", b'"', b"\n", b",", b"\xff", b"\0", b"[", b"e9"]
            )
        try:
            found = read(path, bytes(data), rows_each=3)
        except ImportProblem as problem:
            message = str(problem)
        else:
            assert found.rows == read(path).rows, seed
            assert not [one for one in found.rejected if ", column " in one.where], (
                f"{seed}: the type was proposed"
            )
            continue
        assert path.name in message, seed
