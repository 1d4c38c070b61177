"""SQLite as a source. If these fail, an import changes a value, misses a row or a change, or keeps a writer out."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.harness.mirror import Mirror

from ourodb.base import limits
from ourodb.connectors.importing.source import ROW_NUMBER, Change, column_names, open_source
from ourodb.connectors.problems import ImportProblem, LogLost

pytestmark = pytest.mark.slow

NOON_MS = int(datetime(2024, 2, 29, 12, tzinfo=UTC).timestamp() * 1000)


class Database(Mirror):
    def __init__(self, folder: Path, statements: str) -> None:
        self.path = folder / "a shop?#%20.db"
        self.run(statements)
        super().__init__(str(self.path), folder)

    def run(self, statements: str) -> None:
        """Fails at once if a reader has a lock."""
        with closing(sqlite3.connect(self.path, timeout=0)) as writer:
            writer.executescript(f"PRAGMA synchronous = OFF; {statements}")


@pytest.fixture
def database(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], Database]]:
    monkeypatch.setattr(limits, "IMPORT_FETCH_ROWS_MAX", 2)
    made: list[Database] = []
    yield lambda statements: made.append(Database(tmp_path, statements)) or made[-1]
    for one in made:
        one.close()


COLUMNS = [
    ("INTEGER", "-9223372036854775808", "1", "bigint", [-(2**63), 1]),
    ("INTEGER", "1", "'n/a'", "text", ["1", "n/a"]),
    ("INTEGER", "1", "0.5", "double", [1.0, 0.5]),
    ("INTEGER", "9007199254740993", "0.5", "decimal", [2**53 + 1, Decimal("0.5")]),
    ("NUMERIC(10,2)", "0.99", "12", "decimal", [Decimal("0.99"), 12]),
    ("REAL", "9e999", "0.1", "double", [float("inf"), 0.1]),
    ("BOOLEAN", "0", "1", "boolean", [False, True]),
    ("BOOLEAN", "0", "2", "bigint", [0, 2]),
    ("", "x'00ff'", "'a'", "blob", [b"\0\xff", b"a"]),
    ("TEXT", "CAST(x'e9' AS TEXT)", "'é'", "blob", [b"\xe9", "é".encode()]),
    ("TEXT", "'a' || char(0) || '😀'", "''", "text", ["a\0😀", ""]),
    ("TEXT", "'2024-02-29'", "NULL", "text", ["2024-02-29", None]),
    (
        "DATETIME",
        "'2024-02-29 12:00'",
        "'2024-02-29T13:00:00.001+01:00'",
        "timestamp",
        [NOON_MS, NOON_MS + 1],
    ),
    ("DATETIME", "'2024-02-30 12:00'", "NULL", "text", ["2024-02-30 12:00", None]),
    ("DATETIME", f"{NOON_MS // 1000}", "'2024-02-29 12:00:00'", "timestamp", [NOON_MS, NOON_MS]),
    ("TIMESTAMP", f"{NOON_MS + 1}", "0", "timestamp", [NOON_MS + 1, 0]),
    ("DATE", "julianday('2024-02-29 12:00:00.001')", "NULL", "timestamp", [NOON_MS + 1, None]),
    ("DATE", "20240229", "NULL", "bigint", [20240229, None]),
    ("FLOAT", "NULL", "NULL", "double", [None, None]),
]


@pytest.mark.smoke
def test_types_follow_the_values_and_the_log_gives_the_same(database: Callable[[str], Database]) -> None:
    declared, first, second, types, values = zip(*COLUMNS, strict=True)
    columns = ", ".join(f"c{n} {one}" for n, one in enumerate(declared))
    rows = f"INSERT INTO t VALUES (NULL, {', '.join(first)}), (NULL, {', '.join(second)});"
    db = database(f"CREATE TABLE t (id INTEGER PRIMARY KEY, {columns}); {rows}")
    assert [db.types("t")[f"c{n}"] for n in range(len(types))] == list(types)
    assert [db.values("t", f"c{n}") for n in range(len(values))] == list(values)
    db.begin()
    db.run(rows)
    db.assert_follows()
    assert len(db.copies["t"]) == 4


def test_text_in_another_encoding_arrives_once_the_plan_names_it(database: Callable[[str], Database]) -> None:
    db = database(
        "CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT); INSERT INTO t VALUES (1, CAST(x'e980' AS TEXT))"
    )
    db.edit("t", "v", type="text", encoding="cp1252")
    assert db.values("t", "v") == ["é€"]


@pytest.mark.parametrize("ending", ["", "WITHOUT ROWID"])
def test_each_row_is_read_once_and_writers_are_never_kept_out(
    database: Callable[[str], Database], ending: str
) -> None:
    firsts = [
        "'a'",
        "'A'",
        "'b''c'",
        "'a' || char(0) || 'z'",
        "CAST(x'ff' AS TEXT)",
        "x'01'",
        "0.1",
        "9e999",
        "7",
    ]
    rows = ", ".join(f"({first}, {second})" for first in firsts for second in (1, 2, 3))
    db = database(
        'CREATE TABLE "a ""b`" (a COLLATE NOCASE, rowid INT, PRIMARY KEY (a COLLATE BINARY, rowid DESC))'
        f' {ending}; INSERT INTO "a ""b`" VALUES {rows}; CREATE TABLE other (v)'
    )
    table = db.tables['a "b`']
    assert [len(db.read(table.source, rows_each)) for rows_each in (1, 4, 27, 100)] == [27] * 4
    for _ in db.source.read(table, db.source.parts(table, 100)[0]):
        db.run("INSERT INTO other VALUES (1)")


def test_keys_that_would_merge_rows_are_not_taken(database: Callable[[str], Database]) -> None:
    db = database("""
        CREATE TABLE nulls (k TEXT PRIMARY KEY); INSERT INTO nulls VALUES (NULL), (NULL), ('a');
        CREATE TABLE kinds (k PRIMARY KEY); INSERT INTO kinds VALUES (1), ('1'), (2);
        CREATE TABLE spelt (k DATETIME PRIMARY KEY);
        INSERT INTO spelt VALUES ('2024-02-29 12:00'), ('2024-02-29T12:00'), ('2024-02-29 12:00:00.000001');
        CREATE TABLE loose (k INT UNIQUE); INSERT INTO loose VALUES (NULL), (NULL), (1);
    """)
    assert {name: table.source_key for name, table in db.tables.items()} == {
        "kinds": (ROW_NUMBER,), "loose": (ROW_NUMBER,), "nulls": (ROW_NUMBER,), "spelt": ("k",),
    }  # fmt: skip
    assert [len(db.read(name, 1)) for name in db.tables] == [3] * 4


def test_what_has_no_counterpart_is_listed(database: Callable[[str], Database]) -> None:
    db = database("""
        CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, v INT, twice INT AS (2 * v));
        CREATE VIEW w AS SELECT 1; CREATE VIRTUAL TABLE words USING fts5(body);
        CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END;
        INSERT INTO t (id, v) VALUES (1, 4), (9, 0); DELETE FROM t WHERE id = 9;
    """)
    assert list(db.tables) == ["t"]
    assert db.values("t", "twice") == [8]
    assert sorted((one.kind, one.name) for one in db.description.leftovers) == [
        ("generated", "twice"), ("sequence", "id"), ("trigger", "g"), ("view", "w"), ("virtual table", "words"),
    ]  # fmt: skip
    assert db.source.next_values() == {"t.id": 10}


@pytest.mark.parametrize(
    ("module", "own"),
    [
        ("fts5(body, content='t_content')", ["content", "node", "stat"]),
        ("FTS5(body, CONTENT = '', columnsize = 0)", ["content", "docsize"]),
        ("fts5(content)", ["parent", "segments"]),
        ('fts4(content="", body, matchinfo=fts3)', ["config", "content", "data", "docsize"]),
        ("fts3", ["docsize", "idx"]),
        ("rtree(id, low, high)", ["content", "data"]),
    ],
)
def test_a_table_that_is_named_like_a_part_of_a_virtual_one_is_imported(
    database: Callable[[str], Database], module: str, own: list[str]
) -> None:
    names = [f"t_{ending}" for ending in own]
    db = database(
        f"CREATE VIRTUAL TABLE t USING {module};" + "".join(f"CREATE TABLE {one} (body);" for one in names)
    )
    assert list(db.tables) == names
    assert list(column_names(db.source)) == ["t", *names]


def test_rowids_are_kept(database: Callable[[str], Database]) -> None:
    db = database("""
        CREATE TABLE t (rowid TEXT); INSERT INTO t (oid, rowid) VALUES (-4, 'a'), (0, 'b'), (70, 'c');
        CREATE TABLE kinds (k PRIMARY KEY) WITHOUT ROWID; INSERT INTO kinds VALUES (1), ('1');
        CREATE TABLE keyed (k TEXT PRIMARY KEY);
    """)
    for rows_each in (1, 3, 4):
        assert db.rows("t", rows_each) == [("a", -4), ("b", 0), ("c", 70)]
    assert db.rows("kinds", 1) == [[1, 1], ["1", 2]]
    assert db.source.next_values() == {"t._rowid_": 71}
    assert "rowids aren't imported: keyed." in db.description.notes[-1]


ORDERS = """
    CREATE TABLE t (id INT PRIMARY KEY, who INT NOT NULL, v TEXT);
    INSERT INTO t VALUES (1, 1, 'a'), (2, 1, 'b'), (3, 2, 'c'), (4, 2, 'd'), (5, 2, 'e');
"""


def test_polling_names_deleted_rows_and_old_keys_and_nothing_else(
    database: Callable[[str], Database],
) -> None:
    db = database(ORDERS)
    db.tables["t"] = replace(db.tables["t"], partition_key=("who",), clustering_key=("id",))
    db.begin()
    db.run(
        "DELETE FROM t WHERE id = 1; UPDATE t SET who = 9 WHERE id = 2; REPLACE INTO t VALUES (3, 2, 'c'); VACUUM"
    )
    assert db.follow() == [
        Change("t", {"id": 1, "who": 1}, None),
        Change("t", {"id": 2, "who": 1}, {"id": 2, "who": 9, "v": "b"}),
    ]
    assert db.follow() == []
    db.assert_follows()


def test_a_change_that_is_taken_back_after_a_kill_is_not_lost(database: Callable[[str], Database]) -> None:
    db = database(ORDERS)
    db.begin()
    db.run("UPDATE t SET v = 'x'; INSERT INTO t VALUES (6, 1, 'f')")
    assert len(db.follow(confirms=False)) == 6
    db.run(f"DROP TABLE t; {ORDERS}")
    db.assert_follows()


def test_a_running_log_notices_commits_and_a_file_that_is_replaced(
    database: Callable[[str], Database], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "IMPORT_REACHED_S", 0.01)
    db = database(ORDERS)
    db.begin()
    with closing(db.log().changes(db.position)) as events:
        changes = (one for one in events if isinstance(one, Change))
        while next(events).lag_s:
            pass
        db.run("DELETE FROM t WHERE id = 5")
        assert next(changes).old == {"id": 5}
        db.path.rename(db.folder / "old")
        db.run(ORDERS)
        assert next(changes).new["id"] == 5
    db.log().drop()
    with pytest.raises(LogLost):
        db.follow()


def test_mistakes_are_named(database: Callable[[str], Database], tmp_path: Path) -> None:
    (tmp_path / "letter.db").write_text("Dear Sir, " * 100)
    with (
        pytest.raises(ImportProblem, match="no SQLite database"),
        closing(open_source(f"sqlite:///{tmp_path}/letter.db")) as it,
    ):
        it.describe()
    with pytest.raises(ImportProblem, match="No such file"):
        open_source(f"sqlite:///{tmp_path}/missing.db")
    db = database(ORDERS)
    with pytest.raises(ImportProblem, match="the units are"):
        open_source(str(db.path), options={"t.v": "weeks"})
    db.run("ALTER TABLE t DROP COLUMN v")
    with pytest.raises(ImportProblem, match="no such column: v"):
        db.read("t")


def test_each_generated_column_has_its_own_formula(database: Callable[[str], Database]) -> None:
    db = database(
        "CREATE TABLE t (n INT CHECK (n > 0), a INT GENERATED ALWAYS AS (abs(n)) STORED, [as (] TEXT"
        " generated always as /* ( */ (n || ')'), c AS(CAST(n AS CHAR(3))), CHECK (n < 9))"
    )
    assert {one.detail: one.name for one in db.description.leftovers} == {
        "abs(n)": "a", "n || ')'": "as (", "CAST(n AS CHAR(3))": "c", "n > 0": "", "n < 9": "",
    }  # fmt: skip
