"""``ouro import`` before the copy. Were these to fail, an edit would be lost, misread, or merge rows without a word."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from tests.harness.nodes import NodeProcess

from ourodb.cli.application import run
from ourodb.connectors.importing import plan_file
from ourodb.connectors.importing.plan import Column, Plan, Table

pytestmark = pytest.mark.slow

Ouro = Callable[..., str]
PLAN = Path("shop.toml")
SCHEMA = """
CREATE TABLE People (id INTEGER PRIMARY KEY, email TEXT UNIQUE, "Full name" TEXT DEFAULT 'x', CHECK (id > 0));
CREATE TABLE codes (code TEXT NOT NULL PRIMARY KEY, who INTEGER NOT NULL,
    FOREIGN KEY (who) REFERENCES People (id) ON DELETE CASCADE);
CREATE TABLE notes (note TEXT);
CREATE VIEW emails AS SELECT email FROM People;
INSERT INTO People VALUES (1, 'a@b', 'Amy');
INSERT INTO codes VALUES ('1', 1), ('01', 1);
"""


@pytest.fixture
def ouro(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Ouro:
    """Runs ``ouro import`` beside shop.db, and returns what it has printed."""
    monkeypatch.chdir(tmp_path)
    with closing(sqlite3.connect("shop.db")) as database:
        database.executescript(f"PRAGMA synchronous = off; {SCHEMA}")

    def typed(*words: str, code: int = 0) -> str:
        ended = run(["import", *words])
        printed = "".join(capsys.readouterr())
        assert ended == code, printed
        return printed

    return typed


def edit(old: str, new: str) -> None:
    text = PLAN.read_text()
    assert old in text
    PLAN.write_text(text.replace(old, new, 1))


def test_the_report_names_what_has_no_counterpart(ouro: Ouro) -> None:
    Path("app.sql").write_text(
        "SELECT * FROM people WHERE email = ?;\nSELECT * FROM notes", encoding="utf-8-sig"
    )
    report = json.loads(ouro("sqlite:///shop.db", "--queries", "app.sql", "--json"))
    keys = {table["name"]: table["partition_key"] for table in report["tables"]}
    assert keys == {"people": ["id"], "codes": ["code"], "notes": ["ouro_row"]}
    lacks = {lack["kind"]: lack["names"] for lack in report["without_counterpart"]}
    assert lacks.keys() >= {"unique", "foreign key", "view", "check", "default"}
    assert lacks["foreign key"] == ["codes (who): to People, cascades"]
    assert [query["way"] for query in report["queries"]] == ["index", "scan"]
    assert "Foreign keys have no counterpart" in PLAN.read_text()
    assert sorted(path.name for path in Path().iterdir()) == ["app.sql", "shop.db", "shop.toml"]


def test_an_edited_plan_stays_and_has_its_own_report(ouro: Ouro) -> None:
    ouro("shop.db", "--table", "notes")
    assert "ouro import shop.toml" in ouro("shop.db", "--table", "people,CODE*")
    edit(
        'partition_key = ["code"]\nclustering_key = []\nindexes = ["who"]',
        'partition_key = "who"\nclustering_key = "code"',
    )
    edited = PLAN.read_text()
    for printed in (ouro("shop.db"), ouro("shop.toml", "--report")):
        assert "PRIMARY KEY (who, code): as the plan says" in printed
        assert "Tables left out: notes" in printed
    assert "has your edits, and another keyspace" in ouro("shop.db", "--keyspace", "other", code=2)
    assert PLAN.read_text() == edited


MISTAKES = [
    (
        'partition_key = ["code"]\nclustering_key = []\nindexes = ["who"]',
        'partition_key = ["who"]',
        '[tables.codes] clustering_key: rows that differ only in "code" would merge',
    ),
    (
        'source_key = ["id"]\npartition_key = ["id"]',
        'source_key = ["email"]\npartition_key = ["email", "id"]',
        "[tables.people] source_key: the source doesn't keep these unique",
    ),
    ('code = "text"', 'code = "int"', "[tables.codes] source_key: two rows have code = "),
    ('code = "text"', "", 'source_key: no column has the source "code"'),
    (
        'code = "text"',
        'code = "txt"',
        '[tables.codes.columns] code: "txt" is no type of CQL; did you mean "text"?',
    ),
    ('code = "text"', 'code = "list<text>"', 'give it the type "frozen<list<text>>"'),
    ('code = "text"', "code = \u201ctext\u201d", "write straight quotes"),
    (
        'code = "text"',
        'code = "text"\ncode = "blob"',
        "[tables.codes.columns] cannot overwrite a value; this name is there already",
    ),
    ('code = "text"', 'code = {type = "text", zone = "Berlin"}', "there is no time zone 'Berlin'"),
    (
        'note = "text"',
        'remark = "text"',
        'remark: notes has no column "remark"; to rename one, write {type = "text", source = "note"}',
    ),
    ('note = "text"', 'indexes = ["note"]', "[tables.notes.columns] indexes: move this line up"),
    (
        'indexes = ["who"]',
        'indices = ["who"]',
        '[tables.codes] indices: there is no such key; did you mean "indexes"?',
    ),
    ('indexes = ["who"]', 'indexes = ["Who"]', 'indexes: the table has no column "Who"; did you mean "who"?'),
    (
        'clustering_key = []\nindexes = ["email"]',
        'clustering_key = ["email"]\nstatic = ["full_name"]',
        "would share one",
    ),
    ("[tables.notes]", "[tables.remarks]", "rename or delete both sections"),
    ('source = "notes"', 'source = "note"', '[tables.notes] source: the source has no table "note"'),
    ('keyspace = "shop"', 'keyspace = "my shop"', "keyspace: write up to 48 letters"),
    ('source = "sqlite:', 'source = "mysql://ann:secret@db/shop" #', "source: a plan holds no password"),
]


def test_a_mistake_is_named_with_its_place_and_a_remedy(ouro: Ouro) -> None:
    ouro("shop.db")
    proposed = PLAN.read_text()
    for old, new, told in MISTAKES:
        PLAN.write_text(proposed)
        edit(old, new)
        printed = ouro("shop.toml", "--report", code=2)
        assert told in printed
        assert "secret" not in printed


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_plan_reads_back_however_it_was_saved(tmp_path: Path, encoding: str) -> None:
    odd = 'a "b".\\\t\n\x7f名'
    columns = (Column(odd, "timestamp", "At", zone="+01:00"), Column("us", "smallint", "At", "microseconds"))
    table = Table("t", odd, ("At",), (odd,), columns, ("us",), descending=("us",))
    plan = Plan("/a.csv\n/b.csv", "k", (table,), "eventual", 2, {odd: odd}, ("CREATE TYPE x (y int)",))
    path = tmp_path / PLAN
    plan_file.write(path, plan, plan_file.Comments([odd], {"t": [odd]}, {("t", "us"): odd}))
    path.write_text(path.read_text(), encoding=encoding, newline="\r\n")
    assert plan_file.read(path) == plan
    assert not plan_file.is_edited(path)


def test_one_command_plans_and_copies_and_can_be_repeated(ouro: Ouro, node: NodeProcess) -> None:
    command = ("shop.db", "--yes", "--keyspace", "Planned", "--hosts", f"{node.host}:{node.port}")
    assert json.loads(ouro(*command, "--json").splitlines()[0])["is_whole"]
    again = ouro(*command)
    assert "The plan shop.toml stays as it is" in again
    assert "All rows are in the cluster: 3," in again
    assert "belongs to an import that has begun" in ouro("shop.db", "--table", "notes", code=2)


def test_names_and_values_of_the_source_steer_no_terminal(ouro: Ouro, node: NodeProcess) -> None:
    odd = "\x1b[2J\x9b"
    with closing(sqlite3.connect("shop.db")) as database:
        database.executescript(
            f"""CREATE TABLE "t{odd}" (id TEXT NOT NULL PRIMARY KEY, "n{odd}" TEXT);
            INSERT INTO "t{odd}" VALUES ('a{odd}', 'many'), ('b{odd}', '1')"""
        )
    hosts = ("--hosts", f"{node.host}:{node.port}")
    printed = [ouro("shop.db", "--table", "x", code=2), ouro("shop.db", "--table", "t*", "-k", "steering")]
    edit('{type = "text", source = "n', '{type = "int", source = "n')
    printed.append(ouro("shop.toml", *hosts, code=1))
    for text in printed:
        assert "\\x1b[2J" in text
    assert not {"\x1b", "\x9b"} & set("".join([*printed, PLAN.read_text()]))
