"""If this fails, files don't arrive in a table that exists, or harm the rows that it has."""

import io
import json
import re
import sys
from pathlib import Path

import duckdb
import pytest
from tests.connectors.importing.imports import Import, Lines, new_name

from ourodb.base import limits
from ourodb.cli.exporting import export
from ourodb.cli.importing import import_
from ourodb.connectors.importing import plan_file
from ourodb.connectors.importing.plan import Plan
from ourodb.connectors.importing.run import run
from ourodb.connectors.importing.writer import Writer

pytestmark = pytest.mark.slow
both_kinds = pytest.mark.parametrize("shop", ["global", "eventual"], indirect=True)
APPEND = ["keyless=append"]


class Keyspace(Import):
    def load(self, name, text=None, **flags):
        """Return the exit code; ``said`` gets the output."""
        if text is not None:
            Path(name).write_text(text)
        [(host, port)] = self.access.hosts
        wishes = {} if name.endswith(".toml") else {"yes": True, "keyspace": self.plan.keyspace, "into": "t"}
        code = import_([name], hosts=f"{host}:{port}", **wishes | flags)
        self.said = " ".join("".join(self.capsys.readouterr()).split())
        return code

    def export(self, source, name):
        [(host, port)] = self.access.hosts
        assert export(source.replace("ks.", f"{self.plan.keyspace}."), name, hosts=f"{host}:{port}") == 0

    def rows(self, columns="*"):
        return sorted(tuple(row.values()) for row in self.cql(f"SELECT JSON {columns} FROM ks.t"))


@pytest.fixture
def shop(request, node, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    made = Keyspace(tmp_path, [node], Plan("", new_name(), ()))
    made.capsys = capsys
    made.cql(
        f"CREATE KEYSPACE {made.plan.keyspace} WITH replication = {{'class': 'NetworkTopologyStrategy',"
        f" 'replication_factor': 1}} AND consistency = '{getattr(request, 'param', 'eventual')}'"
    )
    return made


@pytest.mark.smoke
@both_kinds
def test_the_table_decides_and_only_a_mend_replaces_its_rows(shop):
    shop.cql("CREATE TABLE ks.t (id int PRIMARY KEY, code text, day text, more text)")
    for key in (1, 2, 9):
        shop.cql(f"INSERT INTO ks.t (id, code, more) VALUES ({key}, 'old', 'kept')")
    old = shop.rows()
    assert shop.load("a.csv", "Day,ID,code\n,1,old\n,2,1.50\n03/04/2020,3,007\n,3.7,x\n") == 1
    assert "another value of code" in shop.said
    assert "2 rows were rejected" in shop.said
    new = (3, "007", "03/04/2020", None)
    assert shop.rows() == sorted([*old, new])
    shop.load("a.csv", mend=True)
    assert shop.rows() == [old[0], (2, "1.50", None, "kept"), new, old[2]]
    assert shop.load("b.csv", "id,code,day\n4,a,\n4,,b\n") == 1
    assert (4, "a", None, None) in shop.rows()


@both_kinds
def test_a_write_of_an_application_after_the_look_wins(shop, monkeypatch):
    shop.cql("CREATE TABLE ks.t (p int, id int, name text, PRIMARY KEY (p, id))")
    append = Writer.append

    def overtaken(*arguments, **more):
        monkeypatch.setattr(Writer, "append", append)
        shop.cql("INSERT INTO ks.t (p, id, name) VALUES (0, 0, 'theirs')")
        append(*arguments, **more)

    monkeypatch.setattr(Writer, "append", overtaken)
    assert shop.load("a.csv", "p,id,name\n" + "".join(f"0,{n},ours\n" for n in range(67))) == 1
    assert shop.rows() == [(0, n, "ours" if n else "theirs") for n in range(67)]


@both_kinds
def test_counted_rows_arrive_once_although_imports_are_interrupted_and_interleaved(shop, monkeypatch):
    monkeypatch.setattr(limits, "IMPORT_PART_ROWS", limits.IMPORT_LOOKUPS_MAX + 1)
    monkeypatch.setattr(limits, "IMPORT_SETTLE_MS", 0)
    text = "kind,n\n" + "".join(f"x,{n}\n" for n in range(200))

    def interrupt(line, done):
        if line.startswith(("copying", "appending")) and done > 100:
            raise KeyboardInterrupt

    for name in ("jan", "feb"):
        plan = Path(f"{name}.toml")
        shop.load(f"{name}.csv", text, yes=False, plan=plan.name, option=APPEND)
        with pytest.raises(KeyboardInterrupt):
            run(plan, plan_file.read(plan), shop.access, Lines(interrupt))
    assert shop.load("feb.toml") == 0
    assert "the copy goes on" in shop.said
    assert [shop.load("jan.toml"), shop.load("jan.toml", mend=True), shop.load("*.csv")] == [0, 0, 0]
    assert "added to t: 0" in shop.said
    assert shop.load("jan.toml", switch=True) == 2
    assert shop.rows("n") == sorted(2 * [(n,) for n in range(200)])


@both_kinds
def test_static_values_stay(shop):
    shop.cql("CREATE TABLE ks.t (a int, b int, s text STATIC, v int, PRIMARY KEY (a, b))")
    shop.cql("INSERT INTO ks.t (a, b, s, v) VALUES (1, 1, 'x', 1)")
    assert shop.load("a.csv", "a,b,s,v\n1,2,y,2\n1,3,,3\n2,1,z,4\n3,,alone,\n4,,s,5\n") == 1
    assert "2 rows were rejected" in shop.said
    assert shop.rows() == [(1, 1, "x", 1), (1, 3, "x", 3), (2, 1, "z", 4), (3, None, "alone", None)]


def test_a_narrow_type_rejects_what_it_would_round(shop):
    shop.cql("CREATE TABLE ks.t (id int PRIMARY KEY, f float, day date, at timestamp)")
    rows = "1,16777217,,\n2,,2024-01-02 03:00,\n3,,,2024-01-02 03:00:00.0001\n4,0.1,,\n"
    assert shop.load("a.csv", "id,f,day,at\n" + rows) == 1
    assert shop.rows("id, f") == [(4, 0.1)]


@both_kinds
def test_workers_that_meet_at_one_key_leave_one_of_their_rows(shop, monkeypatch):
    monkeypatch.setattr(limits, "IMPORT_ALONE_ROWS_MAX", 0)
    shop.cql("CREATE TABLE ks.t (id int PRIMARY KEY, a text, b text)")
    Path("a.csv").write_text("id,a\n" + "".join(f"{n},x\n" for n in range(50)))
    Path("b.csv").write_text("id,b\n" + "".join(f"{n},y\n" for n in range(50)))
    assert shop.load("*.csv") == 1
    assert "50 rows were rejected" in shop.said
    assert len(shop.rows("id")) == 50
    assert {row[1:] for row in shop.rows()} <= {("x", None), (None, "y")}


def test_counters_are_not_added_twice(shop):
    shop.cql("CREATE TABLE ks.t (id int PRIMARY KEY, n counter)")
    assert [shop.load("a.csv", "id,n\n1,5\n"), shop.load("b.csv", "id,n\n1,5\n2,7\n")] == [0, 0]
    assert shop.rows() == [(1, 5), (2, 7)]


def test_a_plan_that_runs_again_brings_back_no_deleted_row_and_drops_no_table(shop):
    shop.cql("CREATE TABLE ks.t (id int PRIMARY KEY, name text)")
    assert shop.load("t.csv", "id,name\n1,Rex\n2,Tom\n", into="") == 0
    shop.cql("DELETE FROM ks.t WHERE id = 1")
    assert shop.load("t.csv", into="") == 1
    assert "id = 1: only in the source" in shop.said
    assert shop.rows() == [(2, "Tom")]
    shop.cql("DELETE FROM ks.t WHERE id = 2")
    Path("t.toml").write_text(Path("t.toml").read_text().replace('id = "int"', 'id = "bigint"'))
    assert shop.load("t.toml") == 2
    assert "id is int, not bigint" in shop.said


def test_refusals_name_the_way_in(shop):
    assert shop.load("t.csv", "id,name\n1,Rex\n", into="") == 0
    assert shop.load("t.csv", "id,name\n2,Tom\n", into="") == 1
    assert "--into" in shop.said
    assert "--follow" not in shop.said
    for text, flags, advice in [
        (None, {"into": "", "plan": "other.toml"}, f"--into {shop.plan.keyspace}.t"),
        (None, {"into": "", "table": ["pets"]}, "--into pets"),
        (None, {"keyspace": ""}, "name the keyspace"),
        ("name\nTom\n", {}, "id is in the primary key"),
        ("2,Tom\n3,Kit\n", {}, "--option columns=id,name"),
        ("id,pet,age\n2,Tom,3\n", {}, "--option pet.name=COLUMN"),
    ]:
        assert shop.load("t.csv", text, **flags) == 2
        assert advice in shop.said
    assert shop.load("t.csv", option=["pet.name=name", "age.name="]) == 0
    assert shop.load("t.csv", "Kit,3\n", option=["columns=name,id"]) == 0
    assert shop.rows() == [(1, "Rex"), (2, "Tom"), (3, "Kit")]


@pytest.mark.parametrize(
    ("text", "option", "rows"),
    [
        ("Ada,London\nBo,Paris\nCy,Rome\nDi,Oslo\n", "header_line=0", 4),
        ("id,born\n1,25/03/55\n2,26/04/61\n", "first_year=1930", 2),
    ],
)
def test_a_guess_without_evidence_imports_nothing(shop, text, option, rows):
    assert shop.load("t.csv", text, into="") == 2
    assert option.partition("=")[0] in shop.said
    assert not shop.cql(
        f"SELECT JSON * FROM system_schema.tables WHERE keyspace_name = '{shop.plan.keyspace}'"
    )
    assert [shop.load("t.csv", into="", option=[option]), len(shop.rows())] == [0, rows]


def test_standard_input_leaves_nothing_behind(shop, monkeypatch, tmp_path):
    for data, code in [(b"", 2), (b"id,name\n1,Rex\n", 0), (b'{"id": 2, "name": "Tom"}', 0)]:
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))
        assert shop.load("-", json=True) == code
    assert json.loads(shop.said)["is_whole"]
    assert shop.rows() == [(1, "Rex"), (2, "Tom")]
    assert not list(tmp_path.iterdir())


VISITS = "kind,n\nx,1\nx,1\ny,2\ny,3\n"


@pytest.mark.parametrize(
    ("ending", "recognized"), [("csv", 2), ("csv", 1000), ("jsonl", 1000), ("parquet", 1000)]
)
def test_the_file_that_made_a_table_without_a_key_adds_nothing(shop, monkeypatch, ending, recognized):
    monkeypatch.setattr(limits, "FILE_RECOGNIZED_ROWS_MAX", recognized)
    Path("visits.txt").write_text(VISITS)
    for name in "at":
        duckdb.sql(f"COPY (FROM read_csv('visits.txt')) TO '{name}.{ending}'")
    assert [shop.load(f"t.{ending}", into=""), shop.load(f"t.{ending}"), len(shop.rows())] == [0, 0, 4]
    assert [shop.load(f"*.{ending}"), "--option keyless=append" in shop.said, len(shop.rows())] == [
        2,
        True,
        4,
    ]
    assert shop.load(f"*.{ending}", option=APPEND) == 0
    assert [shop.load(f"*.{ending}", mend=True), len(shop.rows())] == [0, 8]
    assert [shop.load("short.csv", "kind,n\nx,1\nx,1\n", option=APPEND), len(shop.rows())] == [0, 10]


def test_the_operator_decides_about_a_file_that_resembles_the_first(shop):
    assert shop.load("t.csv", VISITS, into="") == 0
    assert shop.load("copy.csv", VISITS) == 2
    same, new = re.findall(r"row_base=\d+", shop.said)
    assert [shop.load("copy.csv", option=[new]), len(shop.rows())] == [0, 8]
    assert shop.load("t.csv", VISITS + "z,4\n") == 2
    assert [shop.load("t.csv", option=[same]), len(shop.rows())] == [0, 9]
    shop.cql("UPDATE ks.t SET n = 7 WHERE ouro_row = 1")
    assert shop.load("t.csv") == 2


@pytest.mark.parametrize(("name", "rows"), [("day", 4), ("order_no", 3)])
def test_only_a_name_makes_the_key_of_a_series(shop, name, rows):
    assert shop.load("a.csv", f"{name},n\n1,5\n2,6\n") == 0
    assert shop.load("b.csv", f"{name},n\n1,5\n3,7\n", option=APPEND) == 0
    assert len(shop.rows()) == rows


@both_kinds
def test_a_time_without_microseconds_replaces_those_of_the_table(shop):
    assert (
        shop.load("a.csv", "id,at,at_us\n" + "".join(f"{n},2020-01-01 00:00:00.000007,9\n" for n in range(3)))
        == 0
    )
    assert shop.load("b.csv", "id,at,at_us\n0,2020-01-01 00:00:00,9\n") == 1
    assert shop.load("b.csv", "id,at,at_us\n0,2020-01-01,9\n1,,9\n", mend=True) == 0
    assert shop.rows("id, at_us, at_us_2") == [(0, 9, None), (1, 9, None), (2, 9, 7)]
    assert shop.load("c.csv", "id,at\n1,2020-01-01 00:00:00.000007\n", into="u") == 0
    shop.export("SELECT id, at FROM ks.u", "d.jsonl")
    assert shop.load("d.jsonl", into="u", mend=True) == 0, shop.said
    assert shop.cql("SELECT JSON at_us FROM ks.u") == [{"at_us": None}]


@pytest.mark.parametrize("name", ["a.csv", "a.jsonl", "a.parquet", "exported.csv"])
def test_a_blob_takes_no_text_of_an_unknown_spelling(shop, name):
    shop.cql("CREATE TABLE ks.t (id int PRIMARY KEY, b blob)")
    if name == "exported.csv":
        shop.load("a.csv", "id,b\n1,cafe\n", into="u")
        shop.export("ks.u", name)
    else:
        duckdb.sql(f"COPY (SELECT 1 AS id, 'cafe' AS b) TO '{name}'")
    assert (shop.load(name), shop.rows()) == (1, [])
    assert "b.bytes=base64" in shop.said
    for spelling, stored in [("base64", "0x71a7de"), ("hex", "0xcafe"), ("text", "0x63616665")]:
        assert (shop.load(name, option=[f"b.bytes={spelling}"], mend=True), shop.rows()) == (0, [(1, stored)])


def test_blobs_inside_values_and_in_a_plan_of_release_4(shop):
    shop.cql("CREATE TABLE ks.t (id int PRIMARY KEY, l list<blob>, m map<text, blob>)")
    assert (shop.load("a.jsonl", '{"id": 1, "l": ["/w=="]}\n{"id": 2, "m": {"k": "_w"}}\n'), shop.rows()) == (
        1,
        [],
    )
    assert shop.load("a.jsonl", option=["bytes=base64"]) == 0
    assert shop.rows() == [(1, ["0xff"], None), (2, None, {"k": "0xff"})]
    shop.cql("ALTER TABLE ks.t ADD b blob")
    shop.load("b.csv", "id,b\n1,A\n2,0x01\n", yes=False, plan="old.toml")
    Path("old.toml").write_text(Path("old.toml").read_text().replace('bytes = "prefixed"', ""))
    assert (shop.load("old.toml", mend=True), shop.rows("id, b")) == (0, [(1, "0x41"), (2, "0x01")])


def test_a_broken_literal_is_rejected(shop):
    shop.cql("CREATE TABLE ks.t (id int PRIMARY KEY, m map<text, frozen<tuple<int, int>>>)")
    cells = [
        "{'a':(1,null)}",
        "{}",
        "{a: (1, 2)}",
        "{'a': (1)}",
        "{'a': (1, 2.5)}",
        "{} x",
        "{'a': (1, 2), 'a': (3, 4)}",
    ]
    assert shop.load("a.csv", "id,m\n" + "".join(f'{n},"{cell}"\n' for n, cell in enumerate(cells))) == 1
    assert shop.rows() == [(0, {"a": [1, None]}), (1, None)]


def test_the_report_calls_only_text_text(shop):
    shop.cql("CREATE TABLE ks.t (id int PRIMARY KEY, n int, m map<text, int>, j text)")
    rows = [{"id": at, "n": n, "m": {"a": 1}, "j": {"a": 1}} for at, n in enumerate([1, 2, "many"])]
    shop.load("a.jsonl", "\n".join(map(json.dumps, rows)), yes=False)
    assert (shop.said.count("stays text"), shop.said.count("as JSON")) == (0, 1)
    assert "'many'" in shop.said


def test_a_view_is_refused(shop):
    shop.cql("CREATE TABLE ks.base (id int PRIMARY KEY, n int)")
    shop.cql(
        "CREATE MATERIALIZED VIEW ks.t AS SELECT * FROM ks.base WHERE id IS NOT NULL AND n IS NOT NULL"
        " PRIMARY KEY (n, id)"
    )
    for into in ("t", ""):
        assert shop.load("t.csv", "id,n\n1,2\n", into=into) == 2
        assert f"gets its rows from {shop.plan.keyspace}.base" in shop.said
    assert shop.load("t.csv", keyspace="") == 2
