"""Were these to fail, a row would be left out or a value changed, and neither an error nor the report would say so."""

from __future__ import annotations

import zipfile
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pytest
from tests.harness.files import read, read_all

from ourodb.base import limits
from ourodb.connectors.problems import ImportProblem


@pytest.mark.parametrize(
    ("data", "says"),
    [
        ("1,Ann,unknown\n2,Bob,5\n3,Cy,6\n", "line 1 ('1, Ann, unknown') is taken for a row"),
        ("1,Ann,5\n", "line 1 ('1, Ann, 5') is taken for a row"),
        ("id,n\n1,2\n,\n3,4\n", "without any value are left out; the first is line 3"),
        ("n\n1\n2\n\n3\n", "without any value are left out; the first is line 4"),
        ("id,n\n1,2\nid,n\n3,4\nid,n\n5,6\n", "repeat the header: 2, first line 3"),
        ("id,n\n1,2\n3,4\nTotal,6\nSource: Ann,\n", "line 4 ('Total, 6'), line 5 ('Source: Ann')"),
        ('id,town,n\n1,Rome,1\n2,",1\n3,Graz,1\n4,",1\n', "one row of the lines 3 to 5"),
        ("id, name\n1, Ann\n", "trim=false"),
        ("id\tpath\n1\t\\N\n2\tC:\\new\n", "escape=doubled"),
        ("'id','name'\n'1','Ann'\n", "quote=double"),
        ("id,area\n1,(212)\n", "'(212)' in line 2 is read as a negative number"),
        ("id;rooms\n1;101,102,103\n", "'101,102,103' in line 2 is read as one number"),
    ],
)
def test_the_report_says_what_was_assumed(path: Path, data: str, says: str) -> None:
    assert says in read(path, data).notes


@pytest.mark.parametrize(
    "cells",
    [
        ["T", "N", "F"],
        ["İNF"],
        ["2024-01-02 10:00 (approx)"],
        ["2024-01-02 10:00[Europe/Paris]"],
        ["Monica 2024-01-02"],
        ["-" * 200_000 + "x"],
    ],
    ids=["three letters", "dotted i", "remark", "zone", "name", "long rule"],
)
def test_text_stays_text(path: Path, cells: list[str]) -> None:
    found = read(path, "id,cell\n" + "".join(f"{number},{cell}\n" for number, cell in enumerate(cells)))
    assert found.rows == list(enumerate(cells))


def test_a_zone_in_brackets_counts(path: Path) -> None:
    assert read(path, "at\n2024-01-02 10:00 (CET)\n").rows == [(datetime(2024, 1, 2, 9, tzinfo=UTC),)]


@pytest.mark.parametrize("name", ["price", "price.land"])
def test_a_column_called_like_its_file_keeps_its_options_to_itself(tmp_path: Path, name: str) -> None:
    found = read(tmp_path / "price.csv", f"{name};rate;land\n1,5;1.250;NA\nNA;0.5;DE\n")
    assert found.rows == [(Decimal("1.5"), Decimal("1.25"), "NA"), (None, Decimal("0.5"), "DE")]


def test_a_table_keeps_its_options_to_itself(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("id;n\n1;1,5\n")
    (tmp_path / "b.csv").write_text("id;a.n\n1;1.250\n2;0.5\n")
    assert read_all(tmp_path)["b"].rows == [(1, Decimal("1.25")), (2, Decimal("0.5"))]


def test_a_broken_row_below_the_header_is_rejected(path: Path) -> None:
    found = read(path, 'id,n\n"1"x,2\n,kg\n3,4\n5,6\n')
    assert [one.where for one in found.rejected] == ["orders.csv, line 2"]


def test_rows_without_a_header_may_begin_far_down(path: Path) -> None:
    first = limits.FILE_HEAD_RECORDS_MAX + 5
    found = read(
        path, "words\n" * (first - 1) + "1,2\n3,4\n", options={"header_line": "0", "first_line": str(first)}
    )
    assert found.rows == [(1, 2), (3, 4)]


def test_each_page_of_json_is_read(path: Path) -> None:
    pages = '{"data": [{"id": 1}], "next": 2}\n{"data": [{"id": 2}]}\n'
    assert read(path, pages, options={"records": ".data"}).rows == [(1,), (2,)]
    with pytest.raises(ImportProblem, match="line 3 has no array"):
        read(path, pages + '{"error": 1}', options={"records": ".data"})


def test_a_nested_key_that_stands_twice_is_rejected(path: Path) -> None:
    found = read(path, '{"a": 1}\n{"a": 2}\n{"a": {"b": 1, "b": 2}}\n')
    assert [one.where for one in found.rejected] == ["orders.csv, line 3"]


def test_an_object_beyond_the_limit_is_called_so(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "FILE_RECORD_CHARACTERS_MAX", 1_000)
    with pytest.raises(ImportProblem, match="line 1 doesn't end within 1,000"):
        read(path, '[{"a": "' + "x" * 100_000 + '"}]')


@pytest.mark.parametrize("encoding", ["utf-16", "shift_jis", "gb18030", "iso2022_jp", "utf-7"])
def test_parts_hold_each_row_once(path: Path, encoding: str) -> None:
    rows = [(number, "東京\r\n大阪" * 150) for number in range(9)]
    text = "id,town\r" + "".join(f'{number},"{town}"\r' for number, town in rows)
    assert read(path, text.encode(encoding), options={"encoding": encoding}, rows_each=2).rows == rows


@pytest.mark.filterwarnings("ignore:Duplicate name")
def test_no_file_of_a_folder_or_an_archive_is_lost_unsaid(tmp_path: Path) -> None:
    (tmp_path / "b.dat").write_text("id\n1\n")
    with zipfile.ZipFile(tmp_path / "all.zip", "w") as archive:
        archive.writestr("./a.csv", "id\n1\n")
        archive.writestr("c.dat", "id\n1\n")
    assert "left out: 2, first b.dat, all.zip/c.dat" in read(tmp_path).notes
    with zipfile.ZipFile(tmp_path / "all.zip", "a") as archive:
        archive.writestr("./a.csv", "id\n2\n")
    with pytest.raises(ImportProblem, match="two files"):
        read(tmp_path)
