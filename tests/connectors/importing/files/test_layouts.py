"""Were these to fail, a file as people save it would lose rows, gain some, or have its values in the wrong columns."""

from __future__ import annotations

import bz2
import gzip
import lzma
from datetime import date
from decimal import Decimal
from pathlib import Path

import cramjam
import pytest
from tests.harness.files import read

from ourodb.connectors.problems import ImportProblem

HEADER = "id,name,price,day\n"
BODY = '1,Zoë,12.50,2024-01-31\n2,"Müller, ""Max""",7.25,2024-02-01\n3,,0.99,2024-02-02\n'
CLEAN = HEADER + BODY
TYPES = {"id": "bigint", "name": "text", "price": "decimal", "day": "date"}
ROWS = [
    (1, "Zoë", Decimal("12.50"), date(2024, 1, 31)),
    (2, 'Müller, "Max"', Decimal("7.25"), date(2024, 2, 1)),
    (3, None, Decimal("0.99"), date(2024, 2, 2)),
]


def separated(separator: str) -> str:
    return CLEAN.replace(", ", "@").replace(",", separator).replace("@", ", ")


SAVED = {
    "clean": CLEAN,
    **{name: CLEAN.encode(name) for name in ("utf-8-sig", "utf-16", "utf-16-be", "utf-32", "cp1252")},
    "crlf": CLEAN.replace("\n", "\r\n"),
    "cr": CLEAN.replace("\n", "\r"),
    "no last line end": CLEAN.rstrip(),
    "ctrl-z": CLEAN + "\x1a",
    "semicolons and decimal commas": separated(";").replace(".", ","),
    "tabs": separated("\t"),
    "bars": separated("|"),
    "padded": separated(", "),
    "declared separator": "sep=:\n" + separated(":"),
    "backslashes": CLEAN.replace('""Max""', '\\"Max\\"'),
    "single quotes": CLEAN.replace('"Müller, ""Max"""', "'Müller, \"Max\"'")
    .replace("Zoë", "'Zoë'")
    .replace(",,", ",'',"),
    "title": "Orders of 2024\n\n" + CLEAN,
    "title with commas": "Orders,,,\nPrinted:,2024-03-01,,\n,,,\n" + CLEAN,
    "comments": "# Orders, all of them\n# by Ann\n" + CLEAN,
    "underlined": HEADER + "---,----,-----,---\n" + BODY,
    "units": HEADER + ",,€,\n" + BODY,
    "header of two lines": "Who,,What,\n" + CLEAN,
    "fenced": f"```csv\n{CLEAN}```\n",
    "empty lines": "\n" + CLEAN.replace("\n", "\n\n,,,\n"),
    "empty columns": "".join(f",{line},,\n" for line in CLEAN.splitlines()),
    "totals": CLEAN + "Total,,20.74,\n",
    "totals and notes": CLEAN + "\n,Summe,20.74,\nSource: the shop\n(3 rows)\n",
    "joined files": HEADER + BODY.replace("3,,", "\ufeff" + HEADER + "3,,"),
    "gzip": gzip.compress(CLEAN.encode()),
    "bzip2": bz2.compress(CLEAN.encode()),
    "xz": lzma.compress(CLEAN.encode(), preset=0),
    "zstd": bytes(cramjam.zstd.compress(CLEAN.encode())),
}


@pytest.mark.parametrize("how", SAVED)
def test_a_file_gives_the_rows_of_the_clean_one(path: Path, how: str) -> None:
    found = read(path, SAVED[how], rows_each=2)
    assert (found.types, found.rows, found.rejected, found.key) == (TYPES, ROWS, [], ("id",))


def test_what_is_left_out_is_named_and_can_be_taken_in(path: Path) -> None:
    data = "Firms\n\nfirm,staff\nShell,10\nTotal,20\n"
    found = read(path, data)
    assert found.rows == [("Shell", 10)]
    assert "title: line 1 ('Firms')" in found.notes
    assert "line 5 ('Total, 20')" in found.notes
    assert read(path, options={"last_line": "0"}).rows == [("Shell", 10), ("Total", 20)]


@pytest.mark.parametrize(
    ("data", "names", "count"),
    [
        (BODY, ["column_1", "column_2", "column_3", "column_4"], 3),
        (",a,a, a_2 ,ouro_row\n0,1,2,3,4\n", ["column_1", "a", "a_3", "a_2", "ouro_row_2"], 1),
        (",a\n0,x\n1,y\n", ["column_1", "a"], 2),
        ("land,2019,2020\nPeru,1,2\nChad,3,4\n", ["land", "2019", "2020"], 2),
        ("name,town\nAnn,Rome\nBob,\nCy,\n", ["name", "town"], 3),
        ("name,town,land\nAnn,,\nBob,Rome,Italy\n", ["name", "town", "land"], 2),
        ('name\nAnn\n"Bob, Jr."\nCy\n', ["name"], 3),
        ("id,name\n", ["id", "name"], 0),
    ],
)
def test_headers(path: Path, data: str, names: list[str], count: int) -> None:
    found = read(path, data)
    assert (list(found.types), len(found.rows), found.rejected) == (names, count, [])


def test_a_broken_row_is_rejected_with_its_line(path: Path) -> None:
    good = "".join(f"{number},é,1\n" for number in range(5, 11)).encode()
    found = read(path, b'id,name,n\n1,Smith, Ann,1\n2,Bob\n3,"Cy"d,1\n4,Zo\xeb,1\n' + good)
    assert [row[0] for row in found.rows] == list(range(5, 11))
    assert [one.where for one in found.rejected] == [f"orders.csv, line {line}" for line in (2, 3, 4, 5)]
    causes = ["4 cells instead of 3", "short_rows=fill", "quote", "0xeb"]
    assert all(cause in one.reason for cause, one in zip(causes, found.rejected, strict=True))
    assert (2, "Bob", None) in read(path, options={"short_rows": "fill"}).rows


@pytest.mark.parametrize(
    ("data", "says"),
    [
        ('id,name\n1,Ann\n2,"Bob\n3,Cy\n4,Di\n', "quote in line 3"),
        ("id,town\n1,Москва\n".encode("cp1251"), "(?s)line 2 isn't UTF-8.*reads '1,Москва'"),
        (gzip.compress(CLEAN.encode())[:-20], "cut short"),
        (SAVED["zstd"][:-5], "cut short"),
        (bytes(range(256)), "neither text"),
        ('"id"x,name\n1,Ann\n', "line 1 may be the header"),
        (b"", "empty"),
    ],
    ids=["open quote", "cyrillic", "cut gzip", "cut zstd", "binary", "header", "empty"],
)
def test_what_cannot_be_read_is_refused(path: Path, data: str | bytes, says: str) -> None:
    with pytest.raises(ImportProblem, match=says):
        read(path, data)
