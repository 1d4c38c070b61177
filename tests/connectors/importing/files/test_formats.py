"""Were these to fail, JSON, Parquet, workbooks or folders would give other values, or a changed file go unnoticed."""

from __future__ import annotations

import gzip
import json
import zipfile
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import Path

import pytest
from tests.harness.files import read, read_all, table_of

from ourodb.connectors.importing.files.source import FileSource
from ourodb.connectors.problems import ImportProblem

OBJECTS = [
    '{"id": 1, "zip": "10115", "sum": 0.10000000000000000001, "tags": ["a"], "to": {"n": 1.50}, "note": ""}',
    '{"id": 2, "zip": "NULL", "sum": 1.234, "tags": [], "to": null, "paid": true}',
]


@pytest.mark.parametrize(
    "data",
    [
        "\r\n\r\n".join(OBJECTS),
        f"[{','.join(OBJECTS)}]",
        "".join(OBJECTS).replace(", ", ",\n  "),
        '{"meta": {"page": [1]}, "result": {"rows": [\n' + ",\n".join(OBJECTS) + '\n]}, "next": null}',
    ],
    ids=["lines", "array", "indented", "wrapped"],
)
def test_json_keeps_its_values(tmp_path: Path, data: str) -> None:
    found = read(tmp_path / "orders.json", data, rows_each=1)
    assert list(found.types.values()) == [
        "bigint",
        "text",
        "decimal",
        "frozen<list<text>>",
        "text",
        "text",
        "boolean",
    ]
    assert found.rows == [
        (1, "10115", Decimal("0.10000000000000000001"), ["a"], '{"n":1.50}', "", None),
        (2, "NULL", Decimal("1.234"), [], None, None, True),
    ]


def test_a_long_array_is_read_across_chunks(path: Path) -> None:
    objects = [{"id": 10**9 + number, "text": "é" * (number * 37 % 900)} for number in range(150)]
    assert read(path, json.dumps(objects, indent=1)).rows == [tuple(one.values()) for one in objects]
    with pytest.raises(ImportProblem, match="line 601 isn't valid JSON"):
        read(path, json.dumps(objects, indent=1)[:-3])


def test_a_broken_line_of_json_is_rejected(path: Path) -> None:
    good = "".join(f'{{"id": {number}}}\n' for number in range(5))
    found = read(path, good + '{"id": 5\n[6]\n{"id": 7, "id": 8}\n{"id": 9, "a": "\\ud800"}\n')
    assert [one.where[-1] for one in found.rejected] == list("6789")
    assert len(found.rows) == 5


def parquet(path: Path, query: str) -> Path:
    import duckdb

    with duckdb.connect(config={"autoinstall_known_extensions": "false", "threads": "1"}) as database:
        database.execute(f"COPY ({query}) TO '{path.with_name('new')}' (FORMAT parquet, ROW_GROUP_SIZE 2048)")
    return path.with_name("new").rename(path)


@pytest.mark.slow
def test_parquet_keeps_its_values(tmp_path: Path) -> None:
    parquet(tmp_path / "it's a1.parquet", "SELECT 'a pattern would find this' AS id")
    columns = {
        "18446744073709551615::UBIGINT": ("varint", 2**64 - 1),
        "1.50::DECIMAL(5, 2)": ("decimal", Decimal("1.50")),
        "'\\xFF'::BLOB": ("blob", b"\xff"),
        "'007'": ("text", "007"),
        "TIMESTAMPTZ '2024-01-02 03:04:05.000006+02'": ("timestamp", datetime(2024, 1, 2, 1, 4, 5, 6, UTC)),
        "TIMESTAMP_NS '2024-01-02 03:04:05.000000007'": ("text", "2024-01-02 03:04:05.000000007"),
        "TIME '03:04:05'": ("time", time(3, 4, 5)),
        "[1, 2]": ("frozen<list<int>>", [1, 2]),
        "[1, NULL]": ("text", "[1,null]"),
        "{'a': [1]}": ("text", '{"a":[1]}'),
    }
    selected = ", ".join(f'{value} AS "{{path}} ""{number}"' for number, value in enumerate(columns))
    query = f"SELECT {selected}, unnest([DATE '2024-01-02', DATE 'infinity']) AS file_row_number"
    found = read(parquet(tmp_path / "it's a[1].parquet", query))
    assert list(zip(found.types.values(), found.rows[0], strict=True)) == [
        *columns.values(),
        ("date", date(2024, 1, 2)),
    ]
    assert [one.where for one in found.rejected] == ["it's a[1].parquet, row 2, column file_row_number"]


@pytest.mark.slow
def test_the_parts_of_parquet_hold_each_row_once(tmp_path: Path) -> None:
    path = parquet(tmp_path / "a.parquet", "SELECT range // 2 AS id FROM range(5000)")
    found = read(path, gzip.compress(path.read_bytes()), rows_each=1_700)
    assert (found.rows, found.numbers) == ([(number // 2,) for number in range(5000)], list(range(1, 5001)))
    with pytest.raises(ImportProblem, match="can't be read as Parquet"):
        read(path, gzip.decompress(path.read_bytes())[:-10])


@pytest.mark.slow
def test_parquet_of_other_writers(tmp_path: Path) -> None:
    columns = "-1 AS ouro_position, TIMESTAMP_NS '2024-01-02 03:04:05' AS t, 1::DECIMAL(38, 2) AS wide"
    path = parquet(tmp_path / "a.parquet", f"SELECT {columns}")
    # The footer gets isAdjustedToUTC for the nanoseconds, as pandas writes it, and a precision of 39.
    data = path.read_bytes().replace(b"\x8c\x12\x1c\x3c", b"\x8c\x11\x1c\x3c")
    with pytest.raises(ImportProblem, match=r"more than 38 digits.*long_decimals=double"):
        read(path, data.replace(b"\x15\x04\x15\x4c", b"\x15\x04\x15\x4e"))
    found = read(path, options={"long_decimals": "double"})
    assert found.rows == [(-1, datetime(2024, 1, 2, 3, 4, 5, tzinfo=UTC), 1)]
    assert "wide is a decimal of more than 38 digits" in found.notes


@pytest.mark.slow
def test_each_sheet_is_a_table(tmp_path: Path) -> None:
    import openpyxl

    workbook = openpyxl.Workbook()
    sheet = workbook.create_sheet("Orders 2024")
    sheet["B2"] = "Orders"
    for row in [
        ["id", "land", "weight", "at", "paid", "zip"],
        [1, "Peru", 1.234, datetime(2024, 1, 2, 3, 4, 5), True, "01067"],
        [2, None, "2.5", datetime(2024, 1, 3), False, 10115],
        ["Total", None, 3.734],
    ]:
        sheet.append([None, *row])
    sheet.merge_cells("B2:G2")
    sheet.merge_cells("C4:C5")
    other = workbook.create_sheet("Sums")
    for row in (["id", "sum"], [1, "#DIV/0!"], [2, "=1+1"], [3, 3]):
        other.append(row)
    workbook.save(tmp_path / "shop.xlsx")
    with pytest.raises(ImportProblem, match=r"B2, B3.*errors=null"):
        read_all(tmp_path / "shop.xlsx")
    tables = read_all(tmp_path / "shop.xlsx", {"errors": "null"})
    assert list(tables) == ["Orders 2024", "Sums"]
    assert tables["Orders 2024"].rows == [
        (1, "Peru", Decimal("1.234"), datetime(2024, 1, 2, 3, 4, 5), True, "01067"),
        (2, "Peru", Decimal("2.5"), datetime(2024, 1, 3), False, "10115"),
    ]
    assert "row 6 ('Total, 3.734')" in tables["Orders 2024"].notes
    assert tables["Sums"].rows == [(1, None), (2, None), (3, 3)]
    assert "B2" in tables["Sums"].notes
    assert "B3" in tables["Sums"].notes


def test_each_file_of_a_folder_or_an_archive_has_its_own_options(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("id;n\n1;1,5\n")
    (tmp_path / "a.jsonl").write_text('{"id": 2}\n')
    (tmp_path / "~$a.xlsx").write_text("Excel's lock")
    with zipfile.ZipFile(tmp_path / "more.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("in/b.csv", "id,n\n3,2.5\n4,1\n")
        archive.writestr("__MACOSX/in/._b.csv", "\0")
    assert {name: table.rows for name, table in read_all(tmp_path, rows_each=1).items()} == {
        "a.csv": [(1, Decimal("1.5"))],
        "a.jsonl": [(2,)],
        "b": [(3, Decimal("2.5")), (4, 1)],
    }


def test_a_changed_file_is_noticed_and_a_touched_one_is_read(path: Path) -> None:
    data = "id\n" + "".join(f"{number}\n" for number in range(1_500))
    path.write_text(data)
    description = FileSource([str(path)], {}).describe()
    table, source = table_of(description.tables[0]), FileSource([str(path)], description.options)
    [part] = source.parts(table, 10_000)
    path.write_text(data)
    batches = source.read(table, part)
    assert list(next(batches)[0]) == [0]
    path.write_text(data + "7\n")
    for going_on in (batches, source.read(table, part)):
        with pytest.raises(ImportProblem, match="changed since the copy began"):
            next(going_on)
    with pytest.raises(ImportProblem, match="changed since the plan was made"):
        source.parts(table, 10_000)
