"""Were these to fail, many files, partitions or archives would lose a row, a column or a spelling."""

import io
import tarfile
from datetime import date, datetime
from decimal import Decimal

import pytest
from tests.harness.files import read, read_all, table_of

from ourodb.connectors.importing.files.source import FileSource
from ourodb.connectors.problems import ImportProblem

INTO = {"into": "all"}


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


@pytest.mark.parametrize(
    ("cells", "cql_type", "values"),
    [
        (["1", "2", "2.5"], "decimal", [1, 2, Decimal("2.5")]),
        (["", "", "7"], "bigint", [None, None, 7]),
        (["1.50", "NA", "007"], "text", ["1.50", "NA", "007"]),
        (["$5", "$6", "€7"], "text", ["$5", "$6", "€7"]),
        (["9007199254740993", "1", "inf"], "text", ["9007199254740993", "1", "inf"]),
        (
            ["2024-01-02", "", "2024-01-02 03:00"],
            "timestamp",
            [datetime(2024, 1, 2), None, datetime(2024, 1, 2, 3)],
        ),
    ],
)
def test_a_column_keeps_the_values_of_all_files(tmp_path, cells, cql_type, values):
    write(tmp_path, {"a.csv": f"id,v\n1,{cells[0]}\n2,{cells[1]}\n", "b.csv": f"V,ID\n{cells[2]},3\n"})
    found = read(tmp_path, options=INTO, rows_each=1)
    assert (found.key, found.types["v"], found.rows) == (("id",), cql_type, list(enumerate(values, 1)))


def test_files_may_differ_in_format_and_columns_and_repeat_keys(tmp_path):
    write(tmp_path, {"a.csv": "id;x\n1;a\n2;b\n", "b.jsonl": '{"y": "c", "id": 1}', "c.csv": ""})
    found = read(tmp_path, options=INTO)
    assert found.rows == [(1, "a", None), (2, "b", None), (1, None, "c")]
    assert len(set(found.numbers)) == 3
    assert "a.csv: it has no column y" in found.notes
    with pytest.raises(ImportProblem, match=r"d\.csv: it shares no column"):
        read(write(tmp_path, {"d.csv": "3,4\n5,6\n"}), options=INTO)


@pytest.mark.parametrize("name", ["a.csv", "empty.csv", "new.csv"])
def test_a_plan_notices_other_files(tmp_path, name):
    write(tmp_path, {"a.csv": "id\n1\n", "empty.csv": ""})
    description = FileSource([str(tmp_path)], INTO).describe()
    write(tmp_path, {name: "id\n2\n"})
    with pytest.raises(ImportProblem, match="since the plan was made"):
        FileSource([str(tmp_path)], description.options).parts(table_of(description.tables[0]), 10)


@pytest.mark.slow
def test_partitions_and_the_index_of_pandas_are_columns(tmp_path):
    import pandas as pd

    rows = [(1, 2023, "007", date(2024, 1, 2)), (2, 2024, "a/b =%", None)]
    frame = pd.DataFrame(rows, columns=["id", "year", "zip", "day"])
    frame.to_parquet(tmp_path / "sales", partition_cols=["year", "zip", "day"])
    for said in ("sales", "sales/*/*/*/*.parquet"):
        found = read_all(tmp_path / said)["sales"]
        assert list(found.types.values()) == ["bigint", "bigint", "text", "date"]
        assert found.rows == [(1, "2023", "007", "2024-01-02"), (2, "2024", "a/b =%", None)]
    frame[["zip"]].set_index(pd.RangeIndex(9, 3, -3, name="member")).to_parquet(tmp_path / "club.parquet")
    found = read(tmp_path / "club.parquet", rows_each=1)
    assert (found.key, found.rows) == (("member",), [(9, "007"), (6, "a/b =%")])


def test_not_every_folder_with_an_equals_sign_is_a_partition(tmp_path):
    write(tmp_path, {"run=3/a.csv": "id\n1\n", "run=3/b.csv": "id\n2\n", "_temporary/run=3/a.csv": "id\n1\n"})
    assert list(read_all(tmp_path / "run=3")) == ["a", "b"]
    assert read(tmp_path).rows == [(1, "3"), (2, "3")]
    (tmp_path / "_delta_log").mkdir()
    with pytest.raises(ImportProblem, match="Delta Lake"):
        read(tmp_path)


@pytest.mark.parametrize("packing", ["", "gz", "xz"])
def test_a_tar_is_read_as_a_folder(tmp_path, packing):
    path = tmp_path / "shop.tgz"
    with tarfile.open(path, f"w:{packing}") as tar:
        for name, data in [("./x/a.csv", b"id\n1\n2\n"), ("x/._a.csv", b"\0"), ("b.csv", b"id\n3\n")]:
            header = tarfile.TarInfo(name)
            header.size = len(data)
            tar.addfile(header, io.BytesIO(data))
    found = read_all(path, rows_each=1)
    assert {name: one.rows for name, one in found.items()} == {"a": [(1,), (2,)], "b": [(3,)]}
    assert read(path, options=INTO).rows == [(1,), (2,), (3,)]
    with pytest.raises(ImportProblem, match="cut short"):
        read(path, path.read_bytes()[: -10 if packing else 1024])


def test_only_the_first_of_the_files_may_have_a_header(tmp_path):
    write(tmp_path, {"a.csv": "Ship,Port\nAda,Lima\n", "b.csv": "Bee,Riga\n"})
    assert read(tmp_path, options=INTO | {"columns": "ship,port"}).rows == [("Ada", "Lima"), ("Bee", "Riga")]


def test_a_part_of_an_export_without_its_signs_is_named(tmp_path):
    write(tmp_path, {"a.tsv": "1\t\\N\n", "b.tsv": "2\t\n3\tx\n"})
    assert "--option written_by=sql" in read(tmp_path, options=INTO).notes
    assert read(tmp_path, options=INTO | {"written_by": "sql"}).rows == [(1, None), (2, ""), (3, "x")]
