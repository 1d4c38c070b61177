"""Were these to fail, another program's export would arrive with other values, or as a table of its own syntax."""

from __future__ import annotations

import csv
import subprocess
from pathlib import Path

import pytest
from tests.harness.files import read
from tests.harness.mariadb import MariaDB, is_here

from ourodb.base import limits
from ourodb.connectors.importing.files import text
from ourodb.connectors.problems import ImportProblem

VALUES = [
    "a\nb",
    "c\td",
    "e\\f",
    "g\\",
    '"h"',
    '5" i',
    "j,k",
    " l ",
    "m\rn",
    "o\r\np",
    "q\r",
    "\\N",
    '="r"',
    "",
    None,
]


@pytest.mark.parametrize("above", [2, limits.FILE_BATCH_ROWS_MAX + 1])
@pytest.mark.parametrize(
    ("plain", "cells", "values"),
    [
        ("\tx", ["a\\nb", "c\\\\d", '"e"', "", "\\b"], ["a\nb", "c\\d", '"e"', "", "\b"]),
        ("\tx", ["\\N", "\\\\N", "NULL", "", '""'], [None, "\\N", "NULL", "", '""']),
        ("\tx", ["NULL", "", '"e"'], [None, "", '"e"']),
        ("\tx", ["a\\\nb", "c\\\td", "e\rf", "\\01"], ["a\nb", "c\td", "e\rf", "\x001"]),
        ("\tx", ['"e"', '"f'], ['"e"', '"f']),
        ("\tx", ["\\\\host\\share", "a\\nb"], ["\\\\host\\share", "a\\nb"]),
        (',"x"', ['"a\\\nb"', '"\\"c,"', '""', "\\N"], ["a\nb", '"c,', "", None]),
        (',"x"', ['"a\\\nb"'], ["a\nb"]),
        (',"x"', ['""', '"c\\"'], [None, "c\\"]),
        (",x", ['""', "", "NULL", "\\N", '"a,"""'], ["", None, "NULL", "\\N", 'a,"']),
        (",x", ['"NULL"', ""], ["NULL", None]),
        ("\tx", ['{"a":"\\"\\n"}'], ['{"a":"\\"\\n"}']),
        (",x", ["a\\nb"], ["a\\nb"]),
    ],
)
def test_the_whole_file_tells_its_dialect(
    path: Path, monkeypatch: pytest.MonkeyPatch, above: int, plain: str, cells: list[str], values: list[str]
) -> None:
    monkeypatch.setattr(text, "CHUNK_BYTES", 50)
    ends = [plain] * above + [plain[0] + cell for cell in cells]
    found = read(path, "".join(f"{number}{end}\n" for number, end in enumerate(ends)), rows_each=above + 1)
    assert (found.rows, found.rejected) == (list(enumerate(["x"] * above + values)), [])


def test_an_escape_that_nothing_proves_is_asked_for(path: Path) -> None:
    with pytest.raises(ImportProblem, match=r"(?s)escape=backslash.*escape=doubled"):
        read(path, "1\ta\\nb\n")
    assert read(path, options={"escape": "backslash"}).rows == [(1, "a\nb")]
    assert read(path, options={"escape": "doubled"}).rows == [(1, "a\\nb")]


@pytest.mark.parametrize(
    ("data", "rows"),
    [
        ('a,b\n1,""\n,\n2,7\n', [(1, ""), (None, None), (2, "7")]),
        ('a\nx\n"NULL"\n', [("x",), ("NULL",)]),
        ('a\nx\n\n""\n', [("x",), (None,), ("",)]),
        ("\\N\t\\N\nUma\t\\N\n", [(None, None), ("Uma", None)]),
        ("Uma\tLima\nVic\t\\N\n", [("Uma", "Lima"), ("Vic", None)]),
    ],
)
def test_an_export_keeps_its_rows_and_columns_of_nulls(path: Path, data: str, rows: list[object]) -> None:
    assert read(path, data).rows == rows


@pytest.mark.slow
def test_cqlsh(path: Path) -> None:
    from cqlshlib.formatting import NO_COLOR_MAP, format_value_text

    values = [value for value in VALUES if value] + ["\x01\xa0"]
    for some in (values, *([value] for value in values)):
        rows = list(enumerate(["x", "y", *some, None]))
        with path.open("w", newline="") as file:
            csv.writer(file, escapechar="\\", doublequote=False).writerows(
                (number, value and format_value_text(value, "utf-8", NO_COLOR_MAP)) for number, value in rows
            )
        assert read(path).rows == rows


@pytest.mark.slow
@pytest.mark.skipif(not is_here(), reason="MariaDB isn't installed")
def test_mariadb(path: Path) -> None:
    forms = [
        "",
        "FIELDS TERMINATED BY ','",
        "FIELDS ENCLOSED BY '\"'",
        "FIELDS TERMINATED BY ',' OPTIONALLY ENCLOSED BY '\"'",
        "FIELDS TERMINATED BY ';' ENCLOSED BY '\"' LINES TERMINATED BY '\\r\\n'",
    ]
    different = []
    with MariaDB() as server:
        database = server.new_database("CREATE TABLE t (id int PRIMARY KEY, v text)")
        client = ["mariadb", "--no-defaults", "-uroot", "-h127.0.0.1", f"-P{server.port}", "-B", database]
        for number, some in enumerate([VALUES, *([value] for value in [*VALUES, "\x001"])]):
            rows = list(enumerate(["x", "y", *some, None]))
            server.run(database, "DELETE FROM t; INSERT INTO t VALUES " + ", ".join(["%s"] * len(rows)), rows)
            exports = [subprocess.check_output([*client, "-e", "SELECT * FROM t"])]
            for form in forms:
                file = server.folder / f"{number}-{len(exports)}.txt"
                server.run(database, f"SELECT * FROM t INTO OUTFILE '{file}' {form}")
                exports.append(file.read_bytes())
            different += [data for data in exports if read(path, data, rows_each=3).rows != rows]
    assert not different, "\n".join(map(repr, different))


@pytest.mark.slow
@pytest.mark.parametrize("orient", ["columns", "index", "split", "table", "records"])
def test_pandas_json(path: Path, orient: str) -> None:
    import pandas as pd

    frame = pd.DataFrame({"name": ["Uma", "", None], "age": [4, 5, 6]})
    frame.to_json(path, orient=orient)
    assert [row[-2:] for row in read(path).rows] == [("Uma", 4), ("", 5), (None, 6)]


def test_an_object_of_objects_is_asked_for(path: Path) -> None:
    with pytest.raises(ImportProblem, match="records=columns"):
        read(path, '{"a": {"x": 1, "y": 2}, "b": {"x": 3, "y": 4}}')
    assert read(path, options={"records": "columns"}).rows == [("x", 1, 3), ("y", 2, 4)]


def test_an_array_with_an_object_in_each_line_is_one_document(path: Path) -> None:
    assert read(path, '{"all": [{"n": 1},\n{"n": 2},\n{"n": 3}]}').rows == [(1,), (2,), (3,)]
    found = read(path, '{"n": {"m": 1}\n{"n": 2}\n{"n": 3}\n')
    assert (found.rows, len(found.rejected)) == ([(2,), (3,)], 1)


@pytest.mark.parametrize(
    ("data", "says"),
    [
        ("--\n-- PostgreSQL database dump\n--\n", "psql -d"),
        (b"PGDMP\x01\x10\0\x04", "pg_restore"),
        (b"/*!40101 SET NAMES utf8 */;\nCREATE TABLE `t` (b blob) ENGINE=InnoDB;\n\xff\x81", "mysql://"),
        ("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n", "sqlite3"),
        ("insert into t values (1, 2);\n".encode("utf-16"), "SQL dump"),
        ('\ufeff<?xml version="1.0"?>\n<a/>', "is XML"),
        ("<crew>\n <one/>\n</crew>", "is XML"),
        ("\n<!DOCTYPE html>\n<p>", "is HTML"),
        ("<table><tr><td>1</table>", "is HTML"),
    ],
)
def test_other_formats_are_named(path: Path, data: str | bytes, says: str) -> None:
    with pytest.raises(ImportProblem, match=says):
        read(path, data)


@pytest.mark.parametrize(
    "header", ["<DATE>,<OPEN>", "<DATE>\t<OPEN>", "begin;end", "Create user id,Set", "Use case;n"]
)
def test_a_header_is_no_other_format(path: Path, header: str) -> None:
    assert len(read(path, header + "\n").types) == 2


@pytest.mark.parametrize(
    ("words", "encoding"),
    [
        ("Dvořák Věra", "cp1250"),
        ("Győr", "cp1250"),
        ("Perić", "cp1250"),
        ("Gdańsk", "cp1250"),
        ("Aydın Ayşe", "cp1254"),
    ],
)
def test_eastern_text_is_asked_for(path: Path, words: str, encoding: str) -> None:
    with pytest.raises(ImportProblem, match=f"{encoding} reads '1,{words}'"):
        read(path, f"id,name\n1,{words}\n".encode(encoding))


@pytest.mark.parametrize(
    "words", ["Søren García", "Hélène Müller", "São Simões", "Forlì più", "Muñoz", "Þórður"]
)
def test_western_text_is_read(path: Path, words: str) -> None:
    assert read(path, f"id,name\n1,{words}\n".encode("cp1252")).rows == [(1, words)]


@pytest.mark.parametrize("null", ["", "NA", "NULL", "\\N"])
def test_quotes_around_all_names_are_no_part_of_the_values(path: Path, null: str) -> None:
    found = read(path, f'"who"\t"age"\t"paid"\n"Uma"\t4\tTRUE\n"Vic"\t{null}\tFALSE\n')
    assert list(found.types) == ["who", "age", "paid"]
    assert found.rows == [("Uma", 4, True), ("Vic", None, False)]


def test_a_semicolon_explains_quotes_between_tabs(path: Path) -> None:
    assert read(path, '1\t"a; b"\r\n2\tc\r\n').rows == [(1, "a; b"), (2, "c")]


def test_two_quotes_among_numbers_are_null_unless_the_table_has_text_there(path: Path) -> None:
    found = read(path, 'id,who,age\n1,"",4\n2,Vic,""\n')
    assert found.rows == [(1, None, 4), (2, "Vic", None)]
    assert "null_mark=unquoted" in found.notes
    assert read(path, into={"id": "int", "who": "text", "age": "text"}).rows == [(1, "", "4"), (2, "Vic", "")]
    assert read(path, 'id,zip\n1,007\n2,""\n').rows == [(1, "007"), (2, "")]
