"""A batch that is read and converted by columns gives what its rows give one by one."""

import math
import random
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal

import mmh3
import pytest

from ourodb.base import limits
from ourodb.connectors.importing.checksums import page_entries, source_entries
from ourodb.connectors.importing.encoded_rows import encode_rows
from ourodb.connectors.importing.files.cells import MISSING, Exact
from ourodb.connectors.importing.files.contents import Contents
from ourodb.connectors.importing.files.entries import Entry
from ourodb.connectors.importing.files.options import Options
from ourodb.connectors.importing.files.readings import ColumnReading
from ourodb.connectors.importing.plan import Column, Table
from ourodb.connectors.importing.values import Cell, Converter
from ourodb.connectors.problems import Unfit
from ourodb.cql.wire.client_messages import Page
from ourodb.cql.wire.columns import encode_row

VALUES = {
    "text": ["", "a", "é", "\udc80", b"b", 1, "x" * 70_000],
    "boolean": [True, False, 2, "t"],
    "smallint": [-(2**15), 2**15, 0, True],
    "int": [2**31 - 1, 2**31, -1, 1.0],
    "bigint": [-(2**63), 2**63, 7, Cell(bytes(8))],
    "double": [0.0, -0.0, 1.5, math.inf, -math.inf, -math.nan, 3],
    "decimal": [
        Decimal(one) for one in ("1.0", "1.00", "-0", "-0.05", "-1.28", "128", "1E+3", "1.5E-9", "NaN")
    ],
    "timestamp": [
        datetime(1969, 12, 31, 23, 59, 59, 999_000),
        datetime(2020, 3, 29, 2, 30),
        datetime(2020, 1, 1, 0, 0, 0, 1),
        datetime(9999, 1, 1, tzinfo=UTC),
        datetime(2, 1, 1, tzinfo=timezone(timedelta(hours=5))),
        date(2020, 1, 1),
    ],
}
NUMBERS = [
    "1",
    "-0",
    "007",
    "-999",
    "1.250",
    "1,5",
    " 2",
    "1\n2",
    "1_0",
    "9" * 30,
    "0.1234567890123456789",
    Exact("1.250"),
]
MOMENTS = [
    "2020-01-02",
    "2020-02-30",
    "2020-01-02 03:04:05",
    "2020-01-02T03:04:05.5+01:00",
    "2020-01-02 24:00:00",
]


@pytest.mark.parametrize("cql_type", VALUES)
@pytest.mark.parametrize("is_key", [False, True])
def test_cells_reasons_and_hashes_are_those_of_single_rows(cql_type, is_key):
    draw = random.Random(1)
    for _ in range(150):
        value = Column(name="v", source="v", type=cql_type, zone=draw.choice(["", "", "Europe/Berlin"]))
        columns = (Column(name="k", source="k", type="int"), value)
        table = Table(
            name="t",
            source="t",
            columns=columns,
            source_key=("k",),
            partition_key=("k",),
            clustering_key=("v",) * is_key,
        )
        converter = Converter(table)
        rows = [[key, draw.choice([None, *VALUES[cql_type]])] for key in range(draw.randrange(4))]
        fit, reasons = [], {}
        for index, row in enumerate(rows):
            try:
                fit.append((row, converter.cells(row)))
            except Unfit as unfit:
                reasons[index] = str(unfit)
        encoded, found = encode_rows(converter, rows)
        assert (list(encoded), found) == (fit, reasons)

        # The states of imports keep checksums, so this hash is a format.
        entries = []
        for _, cells in fit:
            key = converter.identity(encode_row(cells[: 1 + is_key]))
            entries.append((key, mmh3.hash64(key + encode_row(cells[1 + is_key :]))[0] % 2**63))
        page = Page(b"head" + b"".join(encode_row(cells) for _, cells in fit), 4, len(fit), 2)
        assert list(source_entries(encoded)) == list(page_entries(converter, page)) == entries


@pytest.mark.parametrize("cql_type", ["text", "int", "bigint", "decimal", "double", "date", "timestamp"])
def test_a_column_reads_as_its_cells_do(cql_type):
    def outcome(read, cells):
        try:
            return repr(list(read(cells)))
        except Unfit:
            return "unfit"

    draw = random.Random(2)
    spellings = ["", "NA", "'=1", MISSING, *(MOMENTS if cql_type in ("date", "timestamp") else NUMBERS)]
    for _ in range(600):
        chosen = [("decimal", "point"), ("decimal", "comma"), ("nulls", "NA|-999"), ("date_order", "dmy")]
        options = Options(dict(draw.sample(chosen, draw.randrange(3))), "t", "t.csv", True)
        column = ColumnReading(cql_type, "c", options, is_typed=draw.random() < 0.3)
        cells = draw.choices(draw.sample(spellings, 2), k=draw.randrange(1, 6))
        assert outcome(column.all, cells) == outcome(lambda some, one=column.one: map(one, some), cells), (
            cells
        )


@pytest.mark.parametrize("rows", [3, 4, 5, 7, 8, 9, 30])
def test_the_survey_divides_a_file_as_a_pass_of_its_own_does(tmp_path, monkeypatch, rows):
    monkeypatch.setattr(limits, "IMPORT_PART_ROWS", 4)
    lines = [f'{n},"a\nb"\n\n' if n == 1 else f"{n},é\n" for n in range(rows)]
    (tmp_path / "t.csv").write_text("id,name\n" + "".join(lines) + "\nSource: a list of names\n")
    entry = Entry(Contents(tmp_path / "t.csv"), None, Options({}, "t", "t.csv"))
    entry.describe()
    counted = entry.open().spans(4)
    assert entry.spans([], 4) == counted
    assert [row[0] for span in counted for batch in entry.read({"id": "int"}, span) for row in batch] == [
        *range(rows)
    ]


@pytest.mark.parametrize(("given", "value"), [({}, "x"), ({"formulas": "keep"}, '="x"')])
def test_a_formula_changes_only_with_a_note(tmp_path, given, value):
    (tmp_path / "t.csv").write_text('id,name\n1,"=""x"""\n')
    entry = Entry(Contents(tmp_path / "t.csv"), None, Options(dict(given), "t", "t.csv"))
    entry.describe()
    assert any("formulas=keep" in note for note in entry.options.notes) == (not given)
    assert list(entry.read({"name": "text"}, entry.spans([], 9)[0])) == [[(value,)]]
