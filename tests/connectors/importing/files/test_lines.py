"""Were these to fail, a row would be taken for a title, a header or a note, or a line would vanish unnamed."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path

import pytest
from tests.harness.files import read, table_of

from ourodb.base import limits
from ourodb.cli.import_progress import print_outcome
from ourodb.connectors.importing.accounts import Account, balanced
from ourodb.connectors.importing.files.source import FileSource
from ourodb.connectors.importing.job import Compared, Outcome
from ourodb.connectors.problems import ImportProblem

CREW = "Uma,Lima,41\nVic,Kyiv,29\nWes,Riga,37\n"
HEADED = "name,port,age\n" + CREW


@pytest.mark.parametrize(
    "first",
    [
        "Tom,Oslo,",
        "Tom,Oslo,\\N",
        "Tom,Oslo,NA",
        "Tom,Oslo,12B",
        "Tom,Oslo,X900",
        "Tom,,",
        "Tom,Riga,unknown",
        "7,Oslo,5",
    ],
)
def test_a_first_line_that_could_be_a_row_is_one(path: Path, first: str) -> None:
    assert len(read(path, f"{first}\n{CREW}").rows) == 4


@pytest.mark.parametrize(
    "first", ["name,port,q1", "name,port,missing", ",port,age", "name,port,Q1", "a,b,2nd", "name,port,SP500"]
)
def test_an_odd_header_stays_one(path: Path, first: str) -> None:
    assert len(read(path, f"{first}\n{CREW}").rows) == 3


@pytest.mark.parametrize(
    ("data", "count"),
    [
        (HEADED + "Jan van der Berg,,\nCook: unknown,,\n", 5),
        (HEADED + "Average,,9\n", 4),
        (HEADED + "Total,,100\n", 4),
        (HEADED + "-,-,-\n", 4),
        ("name,port,age\n---,,\n" + CREW, 4),
        (HEADED + "Total,,107\nAverage,,35.7\n", 3),
        (HEADED + "Jan van der Berg,,\nTotal,,107\n", 4),
        (HEADED + "\nCook: unknown,,\n", 3),
        (HEADED + "(3 rows)\n", 3),
        ("no,port,age\n1,Lima,4\n2,Riga,5\n2A,,\n", 3),
        ("name,port,age\n,,unknown\n" + CREW, 4),
        ("Site,CO2\nLima,1\nRiga,<2\nKyiv,3\n", 3),
        ("Name,Port\nUma,\\N\nVic,Kyiv\n", 2),
        ("t,u\nsec,volt\n1,2\n2,3\nPrinted 2031-01-02\n", 2),
        ("code\nabc\n1\n2\n3\n", 4),
        ("Uma,1990,2020\nVic,1985,2001\n", 2),
        ("0,1\nUma,2.5\nVic,3.5\n", 2),
        ("2031-01-02,Rent,5.10\n", 1),
        ("".join(f"#00000{n},{n}\n" for n in range(9)) + "red,9\n", 10),
        ('"From","Us",\n\n"On","2031-01-02",\n\n"Port","2029","2030",\n' + '"Lima","1","2",\n' * 4, 4),
    ],
)
def test_only_what_the_file_sets_apart_is_left_out(path: Path, data: str, count: int) -> None:
    found = read(path, data)
    assert (len(found.rows), found.rejected) == (count, [])


@pytest.mark.parametrize("count", [4, 5, limits.FILE_HEAD_RECORDS_MAX + 1, limits.FILE_BATCH_ROWS_MAX + 1])
def test_comments_may_have_any_length(path: Path, count: int) -> None:
    found = read(path, "# the crew\n" * count + HEADED + CREW)
    assert (list(found.types), len(found.rows)) == (["name", "port", "age"], 6)


@pytest.mark.parametrize("narrow", [1, 20, 40])
@pytest.mark.parametrize("more", ["Peru", "5"])
def test_wider_rows_make_no_title_of_those_above(path: Path, narrow: int, more: str) -> None:
    with pytest.raises(ImportProblem, match="header_line"):
        read(path, "name,port\n" + "Uma,Lima\n" * narrow + f"Vic,Kyiv,{more}\n" * 60)


def account_of(path: Path, data: str | bytes, lost: int = 0) -> Account:
    found = read(path, data)
    with closing(FileSource([str(path)], found.options)) as source:
        table = table_of(source.describe().tables[0])
        [account] = balanced(source, table, len(found.rows) + len(found.rejected) - lost)
    return account


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_each_line_is_accounted_for(path: Path, end: str, encoding: str) -> None:
    text = 'sep=,\nCrew\n\nid,name\n1,"U\nma"\n,\nid,name\n2,Vic,x\n3,Wes\nTotal,3'
    account = account_of(path, text.replace("\n", end).encode(encoding))
    assert (account.lines, account.rows, account.header, account.continued, account.unexplained) == (
        11,
        3,
        4,
        1,
        0,
    )
    assert [line for one in account.left_out for line in range(one.first, one.last + 1)] == [
        1,
        2,
        3,
        7,
        8,
        11,
    ]


@pytest.mark.parametrize("data", [CREW, HEADED, HEADED + "\n\x1a", "id,name\n", '{"a": 1}\n\n{"a": 2}'])
@pytest.mark.parametrize("lost", [0, 1, -1])
def test_a_lost_row_fails_the_import(
    path: Path, data: str, lost: int, capsys: pytest.CaptureFixture[str]
) -> None:
    outcome = Outcome([Compared("crew")], files=[account_of(path, data, lost * 5)])
    assert print_outcome(outcome, as_json=True) == abs(lost)
    assert json.loads(capsys.readouterr().out)["files"][0]["unexplained"] == lost * 5


def test_the_last_lines_name_what_is_left_out(path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    print_outcome(Outcome([Compared("crew")], files=[account_of(path, HEADED + "Sum,,107\n")]), as_json=False)
    assert capsys.readouterr().out.splitlines()[-2:] == [
        "orders.csv has 5 lines: 3 rows, the header in line 1, 1 left out.",
        "    line 5, below last_line: 'Sum, 107'",
    ]


@pytest.mark.slow
def test_a_merged_amount_counts_once(tmp_path: Path) -> None:
    import openpyxl

    workbook, path = openpyxl.Workbook(), tmp_path / "fees.xlsx"
    for row in ([], ["year", "port", "ship", "fee"], [2030, "Lima", "Ada", 70], [None, None, "Bee"]):
        workbook.active.append(row)
    for column in "ABD":
        workbook.active.merge_cells(f"{column}3:{column}4")
    workbook.save(path)
    found = read(path)
    assert found.rows[1] == (2030, "Lima", "Bee", None)
    assert "merged=all" in found.notes
    del found.options["merged"]
    assert read(path, options=found.options).rows[1] == (2030, "Lima", "Bee", 70)
    account = account_of(path, path.read_bytes())
    assert (account.lines, account.header, account.left_out_lines, account.unexplained) == (4, 2, 1, 0)


@pytest.mark.parametrize(
    "data",
    [
        "First Name\tPort\nUma\t\\N\nVic\tKyiv\n",
        "name\tport1\numa\t\\N\nvic\tkyiv\n",
        "id,word,sense\n1,word,a\n2,sea,b\n",
        ",name\n0,Uma\n0,Vic\n",
        "title\tSea\nname\t\\N\n",
    ],
)
def test_a_usual_name_above_other_words_shows_the_header(path: Path, data: str) -> None:
    assert len(read(path, data).rows) == 2


@pytest.mark.parametrize("data", ["Ship\tPort\nAda\t\\N\n", "ship,port\nAda,port\n", "ship,2030\nAda,7\n"])
def test_the_names_of_the_table_show_the_header(path: Path, data: str) -> None:
    found = read(path, data, into={"ship": "text", "port": "text", "2030": "int"})
    assert [row[0] for row in found.rows] == ["Ada"]
