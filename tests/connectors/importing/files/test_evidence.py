"""Were these to fail, a guess at a type would change a value, or the operator would be asked what the file tells."""

from __future__ import annotations

import csv
import io
import re
from datetime import date, time
from decimal import Decimal
from math import inf, nan
from pathlib import Path
from typing import Any

import pytest
from tests.harness.files import read, read_all

from ourodb.base import limits
from ourodb.connectors.importing.files import numbers, times
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.readings import reading
from ourodb.connectors.importing.files.survey import ColumnSurvey, conclude
from ourodb.connectors.problems import ImportProblem


def written(separator: str, *columns: str) -> str:
    """The columns are called a, b and c. Bars divide their cells."""
    text = io.StringIO()
    rows = enumerate(zip(*(column.split("|") for column in columns), strict=True), 1)
    writer = csv.writer(text, delimiter=separator)
    writer.writerows([["id", *"abc"[: len(columns)]], *([number, *row] for number, row in rows)])
    return text.getvalue()


@pytest.mark.parametrize(
    "cells",
    [
        *("3,7|12|4,10", "1,2|3,4", "+44|+1", "+44|49", "(030)|(040)", "$007|$12", "INF|INF"),
        *("3:45|12:07", "12:07|1:02:03", "4711-3-12|2020-10-20", "1/13/4711", "2024.1.2|2023.3.4"),
        *("T|N", "Y|F", "on|no", "yes|no|off", "ja|no", "inf|9007199254740993", "inf|1.5e999"),
    ],
)
def test_a_column_that_would_lose_something_stays_text(path: Path, cells: str) -> None:
    assert [row[1] for row in read(path, written(",", cells)).rows] == cells.split("|")


@pytest.mark.parametrize(
    ("separator", "cells", "neighbour", "values"),
    [
        (",", "51.125|3.250", "x|y", [Decimal("51.125"), Decimal("3.250")]),
        (",", "$1,200|$950", "x|y", [1200, 950]),
        (";", "$1,200|$950", "x|y", [1200, 950]),
        (";", "51,125|3", "x|y", [Decimal("51.125"), Decimal(3)]),
        (",", "1,250|3", "1,05|2", [Decimal("1.250"), Decimal(3)]),
        (",", "1.250|3", "3,7|12", [Decimal("1.250"), Decimal(3)]),
        (",", "9,99|14,50", "x|y", [Decimal("9.99"), Decimal("14.50")]),
        (",", "10,12|11,14", "9.99|1", ["10,12", "11,14"]),
        ("\t", "3,7|12", "9.99|1", ["3,7", "12"]),
        ("\t", "3,7|12", "\\N|1", ["3,7", "12"]),
        ("\t", "1.250|3", "\\N|1", [Decimal("1.250"), Decimal(3)]),
        (",", "+5|-3", "x|y", [5, -3]),
        (",", "09:30|14:00", "x|y", [time(9, 30), time(14)]),
        (",", "12/31/9999|1/2/2024", "x|y", [date.max, date(2024, 1, 2)]),
        (",", "inf|0.10000000000000001", "x|y", [inf, 0.1]),
        (",", "Ann|NULL", "1|", ["Ann", "NULL"]),
        (",", "Ann|NULL", "1|NULL", ["Ann", None]),
        ("\t", "Ann|NULL", "1|\\N", ["Ann", "NULL"]),
        ("\t", "1|-", "1|\\N", ["1", "-"]),
        (",", "1.5|NaN", "1|2", [Decimal("1.5"), None]),
        (",", "1.5|NaN", "1|", [1.5, nan]),
        (",", "9007199254740993|NaN", "1|", ["9007199254740993", "NaN"]),
    ],
)
def test_the_rest_of_the_file_decides(
    path: Path, separator: str, cells: str, neighbour: str, values: list[Any]
) -> None:
    found = read(path, written(separator, cells, neighbour))
    assert repr([row[1] for row in found.rows]) == repr(values)
    assert repr(read(path, options=found.options).rows) == repr(found.rows)


@pytest.mark.parametrize("cells", ["03:45|12:07", "+1.5|2", "4711-03-12", "2024-3-12", "T|F", "3,7|4"])
def test_the_report_shows_a_doubtful_type(path: Path, cells: str) -> None:
    assert "--option a.type=text keeps the text" in read(path, written(";", cells)).notes


def test_numbers_of_json_that_are_not_finite_stay_doubles(path: Path) -> None:
    found = read(path, '{"a": NaN, "b": Infinity}\n{"a": 0.30000000000000004, "b": Infinity}\n')
    assert repr(found.rows) == repr([(nan, inf), (0.1 + 0.2, inf)])


def test_the_operator_overrules_the_file(path: Path) -> None:
    found = read(
        path, written(",", "3,7", "9.5", "3:45"), options={"a.decimal": "comma"}, types={"c": "time"}
    )
    assert found.rows == [(1, Decimal("3.7"), Decimal("9.5"), time(3, 45))]


def test_one_message_asks_about_all_columns_of_all_files(tmp_path: Path) -> None:
    (tmp_path / "x.csv").write_text(written("\t", "1.250", "2.500", "01/02/2024"))
    (tmp_path / "y.csv").write_text(written(",", "01/02/2024", "13/01/2024", "01/13/2024"))
    with pytest.raises(ImportProblem) as raised:
        read_all(tmp_path)
    answers = dict(re.findall(r"--option (\S+)=(point|dmy)(?=.* reads)", str(raised.value)))
    assert answers == {"x.decimal": "point", "x.date_order": "dmy", "y.a.date_order": "dmy"}
    assert {name: table.rows for name, table in read_all(tmp_path, answers).items()} == {
        "x": [(1, Decimal("1.25"), Decimal("2.5"), date(2024, 2, 1))],
        "y": [(1, date(2024, 2, 1), date(2024, 1, 13), date(2024, 1, 13))],
    }


@pytest.mark.parametrize(
    ("ids", "key"), [("1234", "id"), ("3412", "id"), ("1223", "ouro_row"), ("1213", "ouro_row")]
)
def test_a_key_is_unique_across_batches(
    path: Path, monkeypatch: pytest.MonkeyPatch, ids: str, key: str
) -> None:
    monkeypatch.setattr(limits, "FILE_BATCH_ROWS_MAX", 2)
    assert read(path, "id,a\n" + "".join(f"{one},x\n" for one in ids)).key == (key,)


@pytest.mark.parametrize(
    ("cql_type", "cells", "values"),
    [
        ("int", "+44|NA", [44, None]),
        ("decimal", "3,7|1,250|NaN|", [Decimal("3.7"), Decimal("1.250"), None, None]),
        ("double", "1.5|NaN", [1.5, nan]),
    ],
)
def test_the_type_in_an_existing_table_is_evidence(cql_type: str, cells: str, values: list[Any]) -> None:
    options = Options({"separator": ","}, "orders", "orders.csv", type_in_table=lambda _: cql_type)
    survey = ColumnSurvey("a", options, is_typed=False)
    survey.add(range(1, len(values) + 1), cells.split("|"))
    conclude([survey], options, "line")
    assert repr(list(map(reading(cql_type, "a", options, is_typed=False), cells.split("|")))) == repr(values)


NUMBERS = "7|-7|+7|07|7.5|-7.5|7,5|7,05|7,25|1.250|1,250|5%|inf|9007199254740993|9223372036854775808|0|7\n8"
MOMENTS = (
    "2024-02-29|2023-02-29|2024-04-31|4711-01-02|13/1/2024|1/13/2024|1/2/2024|31.4.2024|2024-01-02 00:00:00"
    "|2024-01-02 03:04:05|2024-01-02T03:04:05+01|2024-01-02 03:04:05.000001|2024-01-02 24:00:00|13.1.2024 03:04:05Z"
)


@pytest.mark.slow
@pytest.mark.parametrize(
    "cells", [NUMBERS, MOMENTS, "03:04:05|3:04:05|03:04|24:00:00"], ids=["numbers", "dates", "times"]
)
def test_a_cell_counts_the_same_in_a_later_batch(
    path: Path, monkeypatch: pytest.MonkeyPatch, cells: str
) -> None:
    def outcome(data: str, rows_each: int) -> object:
        monkeypatch.setattr(limits, "FILE_BATCH_ROWS_MAX", rows_each)
        try:
            return read(path, data, options={"separator": ",", "header_line": "1"})
        except ImportProblem as problem:
            return str(problem)

    for first in cells.split("|"):
        for second in cells.split("|"):
            data = written(",", f"{first}|{second}")
            assert outcome(data, 1) == outcome(data, 10), data


def test_the_survey_parses_few_plain_cells(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    parsed = []
    for module, name in ((numbers, "read_number"), (times, "read_moment")):
        parse = getattr(module, name)
        monkeypatch.setattr(module, name, lambda *given, parse=parse: parsed.append(given) or parse(*given))
    monkeypatch.setattr(limits, "FILE_BATCH_ROWS_MAX", 100)
    counts = []
    for count in (300, 600):
        rows = "".join(f"{n},{n}.25,{1500 + n}-01-31 12:00:00\n" for n in range(count))
        parsed.clear()
        read(path, "id,a,b\n" + rows, types={"a": "text", "b": "text"})
        counts.append(len(parsed))
    assert counts[0] == counts[1]
