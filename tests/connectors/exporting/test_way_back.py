"""If this fails, a table that was exported and imported has other values, types or keys than before."""

import gzip
import subprocess
import sys
from contextlib import closing
from decimal import Decimal
from pathlib import Path

import pytest
from tests.connectors.exporting.exports import NAMES, Keyspace
from tests.connectors.importing.imports import new_name

from ourodb.base import limits
from ourodb.connectors.cluster import Cluster
from ourodb.connectors.importing.layouts import layout_of
from ourodb.connectors.importing.source import open_source

pytestmark = pytest.mark.slow

ENDINGS = ["parquet", "csv", "jsonl"]


@pytest.fixture(autouse=True)
def _small_parts(monkeypatch):
    monkeypatch.setattr(limits, "IMPORT_PART_ROWS", 3)


def contents(keyspace, name, table):
    """The table's layout, and the bytes of its cells."""
    with closing(Cluster(keyspace.access)) as cluster:
        layout = layout_of(cluster, name, table)
    shape = (layout.columns, layout.partition_key, layout.clustering_key, layout.descending, layout.static)
    return [shape, *(cell for row in keyspace.cql(f"SELECT * FROM {name}.{table}") for cell in row)]


@pytest.mark.smoke
@pytest.mark.parametrize("name", ["usual.parquet", "extreme.parquet", "extreme.jsonl", "extreme.csv"])
def test_every_type_returns_with_its_bytes(every_type, name):
    table, other = Path(name).stem, new_name()
    assert every_type.ouro("export", f"ks.{table}", name) == 0
    assert every_type.ouro("import", name, "-k", other, "--yes") == 0
    assert contents(every_type, other, table) == contents(every_type, every_type.name, table)
    assert b"'global'" in every_type.cql(f"DESCRIBE ONLY KEYSPACE {other}")[0][-1]


@pytest.mark.parametrize("exists", [True, False])
def test_a_compressed_file_goes_into_a_named_table(every_type, exists):
    table = new_name()
    if exists:
        every_type.create_of_every_type(table)
    assert every_type.ouro("export", "ks.extreme", "a.csv", "--no-header") == 0
    Path("a.csv.gz").write_bytes(gzip.compress(Path("a.csv").read_bytes()))
    assert every_type.ouro("import", "a.csv.gz", "--into", f"ks.{table}", "--yes") == 0
    assert contents(every_type, every_type.name, table) == contents(every_type, every_type.name, "extreme")


@pytest.mark.parametrize("name", ["a.csv", "a.jsonl"])
def test_the_table_stands_in_for_a_lost_schema(every_type, name):
    table = new_name()
    every_type.create_of_every_type(table)
    assert every_type.ouro("export", "ks.extreme", name) == 0
    Path(f"{name}.schema").unlink()
    assert every_type.ouro("import", name, "--into", f"ks.{table}", "--yes") == 0
    rows = zip(*(every_type.cql(f"SELECT * FROM ks.{one}") for one in ("extreme", table)), strict=True)
    cells = [cell for pair in rows for cell in zip(["int", *NAMES], *pair, strict=True)]
    assert [
        (type_, before, after)
        for type_, before, after in cells
        if after != (before if type_ in ("text", "ascii", "blob") else before or None)
    ] == []


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_folder_of_odd_tables_returns(node, ending):
    keyspace, other = Keyspace(node, ""), new_name()
    keyspace.cql(
        'CREATE TYPE ks."In" (a int)',
        'CREATE TYPE ks.outer_ (a frozen<"In">, b list<int>)',
        'CREATE TABLE ks.wide (a text, "A" int, c decimal, "s, ""%s\'" text STATIC, file_row_number frozen<outer_>,'
        ' PRIMARY KEY ((a, "A"), c)) WITH CLUSTERING ORDER BY (c DESC)',
        'INSERT INTO ks.wide (a, "A", "s, ""%s\'") VALUES (\'\', 1, \'alone\')',
        "INSERT INTO ks.wide (a, \"A\", c, file_row_number) VALUES ('a', 2, 1.0, {a: {a: 1}, b: []})",
        "CREATE TABLE ks.counted (ouro_row bigint PRIMARY KEY, n counter, m counter)",
        f"UPDATE ks.counted SET n = n + {2**63 - 1} WHERE ouro_row = 7",
        "UPDATE ks.counted SET m = m + 0 WHERE ouro_row = 9",
        "CREATE TABLE ks.vacant (id int PRIMARY KEY, price decimal)",
    )
    tables = ("wide", "counted", "vacant")
    Path("all").mkdir()
    for table in tables:
        assert keyspace.ouro("export", f"ks.{table}", f"all/{table}.{ending}") == 0
    assert keyspace.ouro("import", "all", "-k", other, "--yes") == 0
    for table in tables:
        assert contents(keyspace, other, table) == contents(keyspace, keyspace.name, table)


def test_a_query_keeps_its_rows_of_nulls(every_type):
    other, column = new_name(), NAMES["frozen<trip>"]
    assert every_type.ouro("export", f"SELECT {column} FROM ks.usual", "a.csv") == 0
    assert every_type.ouro("import", "a.csv", "-k", other, "--yes") == 0
    arrived = sorted(every_type.cql(f"SELECT ouro_row, {column} FROM {other}.a"))
    assert [row[1:] for row in arrived] == every_type.cql(f"SELECT {column} FROM ks.usual")


def test_other_types_get_the_values_and_not_the_bytes(node, every_type):
    other = Keyspace(node, "")
    other.cql('CREATE TYPE ks.spot ("Y y" text, x float)', "CREATE TABLE ks.t (id float PRIMARY KEY, s spot)")
    query = f"SELECT {NAMES['smallint']} AS id, {NAMES['spot']} AS s FROM ks.usual WHERE id = 0"
    assert every_type.ouro("export", query, "a.parquet") == 0
    assert other.ouro("import", "a.parquet", "--into", "ks.t", "--yes") == 0
    assert other.cql("SELECT toJson(id), toJson(s.x) FROM ks.t") == [[b"-32768.0", b"1.0"]]


def test_a_changed_file_is_surveyed(every_type):
    import pyarrow.parquet as pq

    for name in ("a.csv", "a.parquet"):
        assert every_type.ouro("export", "SELECT id FROM ks.usual WHERE id = 0", name) == 0
    Path("a.csv").write_text("id\n0.5\n")
    pq.write_table(pq.read_table("a.parquet").set_column(0, "id", [[0.5]]), "a.parquet")
    lines, parquet = (open_source(name).describe() for name in ("a.csv", "a.parquet"))
    assert [one.tables[0].columns[0].cql_type for one in (lines, parquet)] == ["decimal", "double"]
    assert "changed since it was exported" in lines.notes[0]


@pytest.mark.parametrize(
    ("texts", "kind", "more"),
    [
        (["-7.5", "-12.125", "100", "0"], Decimal, []),
        (["3.0", "0.0", "0.0000000012"], Decimal, []),
        (["1E+3", "1.0E+4", "25"], Decimal, []),
        (["1.5", "1.50", "0.000"], Decimal, ["x_text_2", "xs_text"]),
        (["9" * 36, "-0.25", "8" * 35 + ".5"], Decimal, []),
        (["9" * 37, "-0.25"], str, []),
    ],
)
def test_decimals_are_numbers_in_parquet_and_return_with_their_places(every_type, texts, kind, more):
    import pyarrow.parquet as pq

    table, other = new_name(), new_name()
    every_type.cql(
        f'CREATE TABLE ks.{table} (x decimal PRIMARY KEY, "X_text" int, xs list<decimal>)',
        *(f"INSERT INTO ks.{table} (x, xs) VALUES ({text}, [{text}])" for text in texts),
    )
    assert every_type.ouro("export", f"ks.{table}", "a.parquet") == 0
    columns = pq.read_table("a.parquet").to_pydict()
    assert (sorted(columns["x"]), list(columns)[3:]) == (sorted(map(kind, texts)), more)
    assert every_type.ouro("import", "a.parquet", "--into", f"ks.{other}", "--yes") == 0
    assert contents(every_type, every_type.name, other) == contents(every_type, every_type.name, table)


def test_the_nested_values_of_cqlsh_return(node):
    values = {
        "set<text>": "{'', 'it''s, {a}: \"b\"', 'null', 'c\\n\nö'}",
        "list<text>": "['b', 'a', 'b']",
        "map<time, date>": "{'01:02:03.000000004': '2024-02-29'}",
        "map<int, frozen<set<boolean>>>": "{10: {true, false}, -2: {}}",
        "list<timestamp>": "[1700000000123]",
        "list<blob>": "[0x00ff, 0x]",
        "map<uuid, inet>": "{d2177dd0-eaa2-11de-a572-001b779c76e3: '::1'}",
        "list<double>": "[NaN, -Infinity, 1e30, 0.1]",
        "tuple<decimal, text, duration>": "(1.50, ')', 1y2d)",
        "list<frozen<place>>": "[{zip: 7}, {\"Town\": 'Wels'}]",
        "place": "{zip: 1, \"Town\": ''}",
    }
    keyspace, names = Keyspace(node, ""), [f"c{number}" for number in range(len(values))]
    columns = ", ".join(map("{} {}".format, names, values))
    keyspace.cql(
        'CREATE TYPE ks.place (zip int, "Town" text)',
        *(f"CREATE TABLE ks.{table} (id int PRIMARY KEY, {columns})" for table in "ab"),
        f"INSERT INTO ks.a (id, {', '.join(names)}) VALUES (1, {', '.join(values.values())})",
        "INSERT INTO ks.a (id) VALUES (2)",
    )
    copy = f"COPY {keyspace.name}.a TO 'a.csv' WITH HEADER = true AND NUMPROCESSES = 1"
    subprocess.run(
        [Path(sys.executable).with_name("cqlsh"), node.host, str(node.port), "-e", copy], check=True
    )
    assert keyspace.ouro("import", "a.csv", "--into", "ks.b", "--yes") == 0
    assert contents(keyspace, keyspace.name, "b") == contents(keyspace, keyspace.name, "a")
