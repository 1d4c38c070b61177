"""If this fails, an export loses or changes rows, mixes moments, or leaves half a file."""

import csv
import io
import json
import os
import resource
import signal
import subprocess
import sys
from datetime import date, datetime, time
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace

import duckdb
import pytest
from tests.connectors.exporting.exports import NAMES, Keyspace
from tests.connectors.importing.imports import Lines

from ourodb import testing
from ourodb.base import limits
from ourodb.cli.import_progress import Progress
from ourodb.client.connection import Client
from ourodb.connectors import cluster
from ourodb.connectors.exporting.run import Target, run
from ourodb.connectors.problems import ExportProblem
from ourodb.sql.fetch import batches

pytestmark = pytest.mark.slow

ENDINGS = ["parquet", "csv", "jsonl"]
NUMBERS = [(n, n) for n in range(150)]


@pytest.fixture(autouse=True)
def _small_pieces(monkeypatch):
    monkeypatch.setattr(limits, "EXPORT_ALONE_ROWS_MAX", 20)
    monkeypatch.setattr(cluster, "_PAGE_ROWS_MAX", 3)
    monkeypatch.setattr(batches, "BATCH_BYTES", 1)


@pytest.fixture(scope="module")
def numbers(node):
    return Keyspace(node, "").with_numbers(len(NUMBERS))


def rows_of(path):
    return duckdb.sql(f"FROM '{path}'").fetchall()


def files():
    return sorted(path.name for path in Path().iterdir())


@pytest.mark.parametrize("table", ["usual", "extreme"])
@pytest.mark.parametrize("ending", ENDINGS)
def test_pandas_and_duckdb_read_every_type(every_type, table, ending, capsys):
    import pandas as pd

    path = Path(f"it's.{ending}")
    assert every_type.ouro("export", f"ks.{table}", path, "--json") == 0
    report, count = json.loads(capsys.readouterr().out), len(every_type.cql(f"SELECT id FROM ks.{table}"))
    assert (report["rows"], report["bytes"]) == (count, path.stat().st_size)
    assert bool(report["notes"]) == ((table, ending) == ("extreme", "parquet"))
    read = {
        "parquet": pd.read_parquet,
        "csv": lambda path: pd.read_csv(path, dtype=str),
        "jsonl": lambda path: pd.read_json(path, lines=True, dtype=False),
    }
    spelled = sum("its own spelling" in note for note in report["notes"])
    assert read[ending](path).shape == (count, 1 + len(NAMES) + spelled)
    # DuckDB takes the fields a and A of an object for the same.
    source = "read_json('it''s.jsonl', maximum_depth = 1)" if ending == "jsonl" else f"'it''s.{ending}'"
    assert duckdb.sql(f"SELECT count(DISTINCT hash(file)) FROM {source} file").fetchall() == [(count,)]


def test_parquet_has_values_in_its_own_types(every_type):
    import pyarrow.parquet as pq

    assert every_type.ouro("export", "SELECT * FROM ks.usual WHERE id = 0", "a.parquet") == 0
    (row,) = pq.read_table("a.parquet").to_pylist()
    expected = {
        "bigint": -(2**63),
        "varint": 10**38 - 1,
        "decimal": Decimal("12.50"),
        "text": 'a,"b"\r\n\\n',
        "blob": b"\0\xff",
        "inet": "10.0.0.1",
        "timestamp": datetime(1969, 12, 31, 23, 59, 59, 999_000),
        "date": date(2024, 2, 29),
        "time": time.max,
        "duration": "1y2mo3d4ns",
        "map<text, decimal>": [("", 1), ("a", 2.5)],
        "vector<float, 2>": [0.5, -1],
        "frozen<trip>": {"stops": [{"x": 2, "Y y": None}], "day": date(2020, 1, 1)},
    }
    assert {type_: row[NAMES[type_]] for type_ in expected} == expected


def test_late_values_choose_the_types_too(numbers):
    numbers.cql(
        "CREATE TABLE ks.late (p int, c int, a decimal, b decimal, PRIMARY KEY (p, c))",
        *(f"INSERT INTO ks.late (p, c, a) VALUES (0, {c}, 1.5)" for c in range(19)),
        "UPDATE ks.late SET b = 0.25 WHERE p = 0 AND c = 9",
        "UPDATE ks.late SET a = 1.50 WHERE p = 0 AND c = 18",
    )
    display = Lines()
    outcome = run(f"{numbers.name}.late", Target(Path("a.parquet"), "parquet"), numbers.access, display)
    assert (outcome.rows, len(display.said)) == (19, 1)
    assert rows_of("a.parquet") == [
        (0, c, 1.5, 0.25 if c == 9 else None, "1.5" + "0" * (c == 18)) for c in range(19)
    ]


@pytest.mark.parametrize(
    ("source", "options"),
    [
        ("{}.Numbers", ""),
        ("select * from {}.numbers; -- all", ""),
        ("{}.numbers", "AND sharding = {'by': 'key', 'key': 'int'}"),
    ],
)
def test_all_rows_are_of_one_moment(node, source, options, monkeypatch):
    keyspace = Keyspace(node, f"AND consistency = 'global' {options}").with_numbers(50)
    page = Client.page

    def after_a_change(link, statement, parameters):
        if " AS OF " in statement:
            keyspace.cql("DELETE FROM ks.numbers WHERE id IN (1, 2, 3, 4, 5, 6)")
        return page(link, statement, parameters)

    monkeypatch.setattr(Client, "page", after_a_change)
    assert keyspace.ouro("export", source.format(keyspace.name), "a.parquet") == 0
    assert sorted(rows_of("a.parquet")) == NUMBERS[:50]
    assert len(keyspace.cql("SELECT id FROM ks.numbers")) == 44


@pytest.mark.parametrize("ending", ENDINGS)
def test_standard_output_gets_only_the_rows(numbers, ending, capsysbinary):
    assert numbers.ouro("export", "ks.numbers", "-", "--format", ending) == 0
    assert files() == []
    Path(f"a.{ending}").write_bytes(capsysbinary.readouterr().out)
    assert sorted(rows_of(f"a.{ending}")) == NUMBERS


def test_a_spreadsheet_gets_no_formula(every_type, capsys):
    query = f'SELECT {NAMES["text"]} AS "=a", id, id FROM ks.usual WHERE id = 5'
    assert every_type.ouro("export", query, "-", "--spreadsheet") == 0
    assert list(csv.reader(io.StringIO(capsys.readouterr().out))) == [
        ["'=a", "id", "id_2"],
        ['\'="1"', "'5", "'5"],
    ]


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        (["TRUNCATE ks.numbers", "a.csv"], "neither KEYSPACE.TABLE nor a SELECT"),
        (["ks.nothing", "a.csv"], "nothing"),
        (["ks.numbers", "a.csv.gz"], "--format"),
        (["ks.numbers", "no/a.csv"], "can't write no/a.csv: No such file"),
        (["ks.numbers", ".", "--format", "csv"], "Is a directory"),
        (["ks.numbers", "a.parquet", "--spreadsheet"], "goes with CSV"),
        (["ks.numbers", "-", "--json"], "--format json"),
    ],
)
def test_a_mistake_is_named(numbers, arguments, cause, capsys):
    assert numbers.ouro("export", *arguments) == 2
    assert cause in capsys.readouterr().err
    assert files() == []


@pytest.mark.parametrize("name", ["a.parquet", "a.csv"])
def test_only_a_whole_file_replaces_the_old_one(numbers, name, monkeypatch):
    path = Path(name)
    path.write_text("old")
    path.chmod(0o600)
    with monkeypatch.context() as patch:
        patch.setattr(
            Progress, "show", lambda _, text, done=0, *rest: done > 50 and signal.raise_signal(signal.SIGTERM)
        )
        assert numbers.ouro("export", "ks.numbers", name) == 130
    assert (files(), path.read_text()) == ([name], "old")
    assert numbers.ouro("export", "ks.numbers", name) == 0
    assert (sorted(rows_of(name)), path.stat().st_mode & 0o777) == (NUMBERS, 0o600)


def export_in_a_process(keyspace, name, **options):
    command = [sys.executable, "-B", "-m", "ourodb.cli", "export", f"{keyspace.name}.numbers", name]
    done = subprocess.run([*command, "--hosts", keyspace.hosts], stderr=subprocess.PIPE, text=True, **options)
    return done.returncode, [line for line in done.stderr.splitlines() if not line.startswith("exporting")]


@pytest.mark.parametrize("name", ["a.parquet", "a.csv"])
def test_a_disk_without_room_is_named(numbers, name):
    ended = export_in_a_process(
        numbers, name, preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (500, 500))
    )
    assert ended == (2, [f"ouro export: can't write {name}: File too large"])
    assert files() == []


def test_a_closed_pipe_ends_the_export_quietly(numbers):
    source, sink = os.pipe()
    os.close(source)
    with os.fdopen(sink, "wb") as pipe:
        assert export_in_a_process(numbers, "-", stdout=pipe) == (141, [])


def test_a_join_keeps_its_order(numbers):
    query = "SELECT a.id, b.id FROM ks.numbers a JOIN ks.numbers b ON a.n = b.id ORDER BY a.id"
    assert numbers.ouro("export", query, "a.parquet") == 0
    assert rows_of("a.parquet") == NUMBERS


def test_the_export_goes_on_when_its_node_dies(frail_ring):
    victim = frail_ring.nodes[0]
    keyspace = Keyspace(victim, factor=3).with_numbers(len(NUMBERS))
    display = Lines(lambda text, done: done > 20 and victim.alive() and victim.kill())
    run(f"{keyspace.name}.numbers", Target(Path("a.parquet"), "parquet"), keyspace.access, display)
    assert not victim.alive()
    assert sorted(rows_of("a.parquet")) == NUMBERS


@pytest.mark.parametrize("source", ["ks.numbers", "SELECT id, n FROM ks.numbers"])
def test_a_column_that_is_dropped_between_two_pages_is_named(node, source, monkeypatch, capsys):
    keyspace, page = Keyspace(node, "").with_numbers(12), Client.page

    def after_the_drop(link, statement, parameters):
        if statement.startswith("SELECT id, n") and parameters.paging_state:
            keyspace.cql("ALTER TABLE ks.numbers DROP n")
        return page(link, statement, parameters)

    monkeypatch.setattr(Client, "page", after_the_drop)
    assert keyspace.ouro("export", source, "a.csv") == 2
    assert "columns have changed meanwhile" in " ".join(capsys.readouterr().err.split())
    assert files() == []


def test_a_table_that_is_made_anew_fails_the_export(node):
    keyspace = Keyspace(node).with_numbers(1)
    display = Lines(lambda text, done: (keyspace.cql("DROP TABLE ks.numbers"), keyspace.with_numbers(1)))
    with pytest.raises(ExportProblem, match="dropped meanwhile"):
        run(f"{keyspace.name}.numbers", Target(Path("a.csv"), "csv"), keyspace.access, display)
    assert files() == []


def test_the_right_to_select_is_enough_with_logins_and_tls():
    with testing.cluster(nodes=1, tls=True, login=True) as ring:
        for statement in (
            "CREATE ROLE ann WITH PASSWORD = 'hidden' AND LOGIN = true",
            (
                "CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 1}"
                " AND consistency = 'global'"
            ),
            "CREATE TABLE shop.numbers (id int PRIMARY KEY)",
            "INSERT INTO shop.numbers (id) VALUES (7)",
        ):
            ring.session.execute(statement)
        shop = SimpleNamespace(name="shop", hosts=f"{ring.contact_points[0]}:{ring.port}")
        login = {
            **os.environ,
            "OURO_USER": "ann",
            "OURO_PASSWORD": "hidden",
            **ring.operator.trust.variables(),
        }
        code, said = export_in_a_process(shop, "a.csv", env=login)
        assert (code, "no SELECT permission" in said[-1]) == (2, True)
        ring.session.execute("GRANT SELECT ON shop.numbers TO ann")
        assert export_in_a_process(shop, "a.csv", env=login)[0] == 0
    assert Path("a.csv").read_text() == "id\n7\n"
