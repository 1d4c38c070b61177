"""Switching from SQLite into a real node. If these fail, "Switched" or exit code 0 comes although something is lost."""

import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.connectors.importing.imports import Import, Lines, Shop, after_the_comparison, new_name
from tests.harness import released
from tests.harness.ring import eventually

from ourodb.base import limits
from ourodb.cli.import_progress import print_outcome
from ourodb.connectors import addresses
from ourodb.connectors.importing import plan_file, planner
from ourodb.connectors.problems import ImportProblem

pytestmark = pytest.mark.slow

ITEMS = """
    CREATE TABLE items (id INTEGER PRIMARY KEY, name TEXT, stock INTEGER); INSERT INTO items VALUES (1, 'nail', 5);
"""
NOTES = "CREATE TABLE notes (note TEXT); INSERT INTO notes (rowid, note) VALUES (-4, 'a'), (70, 'b');"


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    for name in ("IMPORT_REACHED_S", "IMPORT_CATALOG_S", "IMPORT_COMMIT_WAIT_S"):
        monkeypatch.setattr(limits, name, 0.05)
    monkeypatch.setattr(limits, "IMPORT_SETTLE_MS", 0)


class Move(Shop):
    """A database with the plan that is proposed for it."""

    def __init__(self, folder, node, script, tables=()):
        self.database = folder / "shop.db"
        self.sql(script)
        wishes = planner.Wishes(folder / "shop.toml", new_name(), tables, {})
        Import.__init__(
            self, folder, [node], planner.make(addresses.parse(str(self.database)), wishes, None).plan
        )
        self.lines = Lines()

    def edit(self, old, new):
        assert old in self.path.read_text()
        self.path.write_text(self.path.read_text().replace(old, new))
        self.plan = plan_file.read(self.path)

    def said(self, words):
        return [line for line in self.lines.said if words in line]

    def write_after_the_comparison(self, monkeypatch, script):
        after_the_comparison(monkeypatch, lambda: self.sql(script))


def code(outcome):
    return print_outcome(outcome, as_json=True)


def test_what_is_newer_than_the_plan_is_said_at_once_and_fails_every_mode(tmp_path, node):
    move = Move(tmp_path, node, ITEMS + NOTES, tables=["items"])
    move.edit('stock = "bigint"', "")
    with move.following() as run:
        move.sql(
            "BEGIN; CREATE TABLE june (id); ALTER TABLE items ADD colour; ALTER TABLE notes ADD author;"
            " CREATE VIEW few AS SELECT 1; ANALYZE; COMMIT"
        )
        eventually(lambda: move.said("not imported: items.colour, june."), "the notice")
    assert len(move.said("june")) == 1
    for outcome in (run.result(), *map(move.run, ("copy", "mend", "switch"))):
        assert (code(outcome), outcome.newer_than_plan) == (1, ["items.colour", "june"])
    assert planner.checked(move.path, "")[1] == ["notes", "items.stock"]
    move.edit('"stock"]', '"stock", "colour"]\njune = []')
    outcome = move.run("switch")
    assert (outcome.is_switched, outcome.is_whole) == (True, True)


def test_a_table_that_is_renamed_away_during_the_switch_is_named(tmp_path, node, monkeypatch):
    move = Move(tmp_path, node, ITEMS)
    move.write_after_the_comparison(monkeypatch, f"ALTER TABLE items RENAME TO archive; {ITEMS}")
    assert code(move.run("switch")) == 1
    outcome = move.run("switch", accepts_loss=True)
    assert (code(outcome), outcome.is_whole) == (0, False)
    assert "left behind: archive" in outcome.notes[0]


@pytest.mark.parametrize("has_log", [False, True])
def test_a_writer_that_no_log_shows_is_noticed(tmp_path, node, monkeypatch, has_log):
    move = Move(tmp_path, node, ITEMS + NOTES)
    if has_log:
        with move.following():
            pass
    move.write_after_the_comparison(
        monkeypatch, "UPDATE notes SET note = 'c'" if has_log else "DELETE FROM items"
    )
    with pytest.raises(ImportProblem, match="changed during the comparison"):
        move.run("switch", accepts_loss=True)
    assert move.run("switch").is_switched


def test_a_new_log_replaces_a_lost_one_and_a_follower_can_go_on_with_it(tmp_path, node, monkeypatch):
    move = Move(tmp_path, node, ITEMS)
    with move.following():
        pass
    (tmp_path / "shop.import/polling.db").unlink()
    move.sql("UPDATE items SET name = 'screw'")

    def interrupt(text, done):
        if text.startswith("comparing"):
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        move.run("switch", Lines(interrupt))
    with move.following():
        assert move.cql("SELECT JSON name FROM ks.items") == [{"name": "screw"}]
    (tmp_path / "shop.import/polling.db").unlink()
    move.write_after_the_comparison(monkeypatch, "DELETE FROM items")
    with pytest.raises(ImportProblem, match="still being written"):
        move.run("switch", accepts_loss=True)
    assert move.run("switch").is_switched


@pytest.mark.parametrize("journal", ["DELETE", "WAL"])
def test_an_open_writer_stops_the_switch_and_a_reader_does_not(tmp_path, node, journal):
    move = Move(tmp_path, node, f"PRAGMA journal_mode = {journal}; {ITEMS}")
    program = (
        "import sqlite3, sys\nit = sqlite3.connect(sys.argv[1], isolation_level=None)\n"
        "for line in sys.stdin: print(it.execute(line).fetchall(), flush=True)"
    )
    command = [sys.executable, "-c", program, move.database]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as application:

        def send(*statements):
            for statement in statements:
                print(statement, file=application.stdin, flush=True)
                assert application.stdout.readline()

        send("BEGIN", "UPDATE items SET stock = 4")
        with pytest.raises(ImportProblem, match=f"can still commit: .* process {application.pid}"):
            move.run("switch", accepts_loss=True)
        send("COMMIT", "BEGIN", "SELECT * FROM items")
        assert move.run("switch").is_switched
    assert move.cql("SELECT JSON stock FROM ks.items") == [{"stock": 4}]


def test_rejected_rows_are_said_at_once_and_an_index_leaves_with_the_plan(tmp_path, node):
    move = Move(tmp_path, node, f"{ITEMS} CREATE INDEX named ON items (name)")
    with move.following() as run:
        move.sql("UPDATE items SET stock = 'many'")
        eventually(lambda: move.said("rejected: items, id = 1: stock: 'many'"), "the unfit row")
        move.sql("INSERT INTO items VALUES (2, hex(zeroblob(35000)), 1)")
        eventually(lambda: move.said("from indexes in the plan"), "the refused row")
        assert len(move.rejected()) == 2
    assert code(run.result()) == 1
    move.sql("UPDATE items SET stock = 1")
    move.cql("CREATE INDEX own ON ks.items (stock)")
    assert code(move.run("switch")) == 1
    move.edit('indexes = ["name"]', "indexes = []")
    assert move.run("switch").is_switched
    indexes = (
        f"SELECT JSON index_name FROM system_schema.indexes WHERE keyspace_name = '{move.plan.keyspace}'"
    )
    assert move.cql(indexes) == [{"index_name": "own"}]


def test_django_moves_with_the_proposed_plan_although_its_tables_fill_later(tmp_path, node):
    key = '"id" integer NOT NULL PRIMARY KEY AUTOINCREMENT'
    move = Move(
        tmp_path,
        node,
        f"""CREATE TABLE auth_user ({key}, last_login datetime NULL, username varchar(150) NOT NULL UNIQUE,
            is_staff bool NOT NULL, date_joined datetime NOT NULL);
        INSERT INTO auth_user VALUES (1, NULL, 'ann', 0, '2025-01-01 00:00:00');
        CREATE TABLE django_session (session_key varchar(40) NOT NULL PRIMARY KEY, expire_date datetime NOT NULL);
        CREATE INDEX expiring ON django_session (expire_date);
        CREATE TABLE shop_order ({key}, total decimal NOT NULL, weight real, due date, opens time, lasts bigint,
            uid char(32), extra text CHECK (JSON_VALID(extra) OR extra IS NULL), scan BLOB, paid bool,
            pieces smallint unsigned CHECK (pieces >= 0), slug varchar(50) UNIQUE,
            user_id integer NOT NULL REFERENCES auth_user (id) DEFERRABLE INITIALLY DEFERRED)""",
    )
    now = "'2026-03-04 05:06:07.123456'"
    with move.following():
        move.sql(
            f"""UPDATE auth_user SET last_login = {now}, date_joined = {now}, is_staff = 1;
            INSERT INTO django_session VALUES ('k', {now});
            INSERT INTO shop_order VALUES (7, '19.90', 2, '2026-03-04', '05:06:07.000008', 86400000001,
                '{"0" * 32}', '[1]', x'00ff', 1, 3, '', 1);
            UPDATE sqlite_sequence SET seq = 2"""
        )
        outcome = move.run("switch")
    assert (outcome.is_switched, sum(one.mended for one in outcome.tables)) == (True, 0)
    assert outcome.next_values == {"auth_user.id": 3, "shop_order.id": 8}
    for table, name in (
        ("auth_user", "last_login"),
        ("auth_user", "date_joined"),
        ("django_session", "expire_date"),
    ):
        [row] = move.cql(f"SELECT JSON {name}, {name}_us FROM ks.{table}")
        assert list(row.values()) == ["2026-03-04 05:06:07.123Z", 456]
    assert move.cql("SELECT JSON * FROM ks.shop_order") == [{
        "id": 7, "total": 19.9, "weight": 2.0, "due": "2026-03-04", "opens": "05:06:07.000008", "lasts": 86400000001,
        "uid": "0" * 32, "extra": "[1]", "scan": "0x00ff", "paid": True, "pieces": 3, "slug": "", "user_id": 1,
    }]  # fmt: skip


def test_a_plan_of_the_last_release_counts_rows_and_leaves_out_what_it_did(tmp_path, node):
    move = Move(tmp_path, node, ITEMS + NOTES)
    move.path.unlink()
    subprocess.run(
        [sys.executable, Path(sys.executable).with_name("ouro"), "import", "shop.db", "--table", "notes"],
        cwd=tmp_path,
        env={"PYTHONPATH": str(released.sources(tmp_path / "old", released.RELEASE_3))},
        check=True,
    )
    move.plan = replace(planner.checked(move.path, "")[0], keyspace=new_name())
    assert code(move.run()) == 0
    assert {row["ouro_row"]: row["note"] for row in move.cql("SELECT JSON * FROM ks.notes")} == {
        1: "a",
        2: "b",
    }
    move.sql("CREATE TABLE june (id)")
    assert move.run("switch").newer_than_plan == ["june"]
    move.plan = replace(move.plan, known={"june": ()})
    assert move.run("switch").is_switched


def test_a_key_of_whole_seconds_needs_no_column_for_microseconds(tmp_path, node):
    """The plans of release 3 have none. A finer time is then rejected, so it merges with no other."""
    move = Move(
        tmp_path,
        node,
        "CREATE TABLE t (id INTEGER PRIMARY KEY, at DATETIME NOT NULL UNIQUE);"
        " INSERT INTO t VALUES (1, '2025-01-01 10:00:00')",
    )
    table = replace(move.plan.tables[0], partition_key=("at",), source_key=("at",), indexes=())
    plan_file.write(move.path, replace(move.plan, tables=(table,)), plan_file.Comments())
    with pytest.raises(ImportProblem, match="would merge"):
        planner.checked(move.path, "")
    move.edit("at_us =", "# at_us =")
    assert planner.checked(move.path, "") == (move.plan, [])
    move.sql("INSERT INTO t VALUES (2, '2025-01-01 10:00:00.000001')")
    outcome = move.run()
    assert (outcome.rejected, outcome.tables[0].cluster_rows, outcome.tables[0].duplicates) == (1, 1, 0)
