"""If these fail, a move says "Switched" with wrong rows, harms the source, or leaves its operator without a way on."""

import subprocess

import pytest
from tests.backup.commands import ouro_here
from tests.postgres.moving.moves import LIKE_SOURCE, READY, before, mended, sql

from ourodb.base import limits
from ourodb.connectors.moving import batch, stages, switch
from ourodb.connectors.problems import SourceAway

SHOP = """
    CREATE TABLE items (id serial PRIMARY KEY, name text UNIQUE);
    INSERT INTO items (name) SELECT 'item ' || n FROM generate_series(1, 100) n;
    CREATE TABLE history (n int);
    INSERT INTO history VALUES (1);
"""


pytestmark = pytest.mark.usefixtures("short_waits")


def test_a_rehearsal_names_refusals_and_leaves_nothing(moving, destination):
    move = moving(
        f"""{SHOP} CREATE ROLE rehearsed; ALTER TABLE items OWNER TO rehearsed;
        CREATE FUNCTION pg_catalog.undumped() RETURNS int RETURN 1; CREATE VIEW other AS SELECT undumped();
        CREATE TABLE files (id int PRIMARY KEY, body text STORAGE EXTERNAL);
        INSERT INTO files VALUES (1, repeat('x', 4000000)); SELECT lo_put(lo_create(9), 30000000, 'x')"""
    )
    names = "SELECT datname FROM pg_database UNION SELECT rolname FROM pg_roles ORDER BY 1"
    known = destination.psql(names)
    found = move.run("--follow", code=1)["rehearsal"]
    assert [one.partition(":")[0] for one in found["refusals"]] == ["view other"]
    assert any('"history" REPLICA IDENTITY FULL' in one for one in found["warnings"])
    assert found["replayed_per_s"] > 0
    assert found["estimate"]["total_s"] > found["estimate"]["copy_s"] > 0
    assert (destination.psql(names), move.leftovers()) == (known, [])

    sql(move.source, "DELETE FROM files")
    assert move.run("--yes", "--accept-loss")["state"] == "copied"
    assert sql(move.target, "INSERT INTO items DEFAULT VALUES RETURNING id") == [(101,)]
    assert sql(move.target, "SELECT length(lo_get(9))") == [(30000001,)]
    assert move.run("--yes", code=1)["state"] == "differs"
    move.run("--abandon")
    assert sql(move.target, "SELECT count(*) FROM items") == [(101,)]


def test_a_switch_waits_until_both_sides_rest(moving, connect, monkeypatch):
    move = moving(SHOP)
    move.follow()
    move.kill()
    for url, statement, message in [
        (move.source, "DELETE FROM items", "can still commit"),
        (move.target, "TABLE items", "stays open"),
    ]:
        session = connect(url)
        session.cursor().execute(f"BEGIN; {statement}")
        assert message in move.run("--switch", code=2)
        session.close()
    for url, statement, message in [
        (move.source, "DELETE FROM items WHERE id = 1", "still being written"),
        (move.source, "UPDATE history SET n = 2", "still being written"),
        (move.source, "SELECT nextval('items_id_seq')", "still being written"),
        (
            move.target,
            "SET session_replication_role = replica; DELETE FROM items WHERE id = 7",
            "others are writing",
        ),
    ]:
        before(monkeypatch, switch, "_notes", lambda: sql(url, statement))  # noqa: B023
        assert message in move.run("--switch", code=2)
    assert mended(move.run("--switch")) == {"items": 1, "history": 1}
    move.assert_equal_dumps()
    assert move.run("--switch")["is_switched"]


def test_a_write_during_the_decision_is_reported(moving, monkeypatch):
    move = moving(SHOP)
    before(monkeypatch, switch, "decide", lambda: sql(move.source, "DELETE FROM items"))
    assert "lacks those changes" in move.run("--switch", code=2)
    assert move.leftovers()


def test_a_transaction_is_resumed_in_its_midst_and_a_switch_reads_no_table(moving, monkeypatch):
    def fail():
        raise SourceAway("cut off")

    move = moving(SHOP)
    move.follow()
    move.kill()
    sql(move.source, "INSERT INTO history SELECT generate_series(1, 100); UPDATE items SET id = -id")
    monkeypatch.setattr(limits, "MOVE_IN_BATCH_ROWS_MAX", 30)
    before(monkeypatch, batch.Batch, "write", fail, call=3)
    done = ouro_here(*move.arguments, "--switch")
    assert (done.returncode, "Verifying" in done.stderr) == (0, False), done
    move.assert_equal_dumps()


def test_a_move_outlasts_migrations_and_a_lost_slot(moving):
    move = moving(
        f"""{SHOP} CREATE TABLE days (day int PRIMARY KEY, item int REFERENCES items) PARTITION BY LIST (day);
        CREATE INDEX ON days (item)"""
    )
    move.follow()
    sql(
        move.source,
        """CREATE TABLE day_1 PARTITION OF days FOR VALUES IN (1); INSERT INTO days VALUES (1, 1);
        ALTER TABLE history REPLICA IDENTITY FULL""",
    )
    move.wait_for(READY, times=2)
    sql(move.target, "ALTER TABLE history ALTER n TYPE int USING 5")
    move.wait_for("history: rows differed, 1 mended")

    migration = "ALTER TABLE items ADD price float8 DEFAULT random()"
    sql(move.source, migration)
    assert move.process.wait(120) == 2
    assert "schema has changed: table items." in move.output
    sql(move.target, migration)
    assert mended(move.run("--yes"))["items"] == 100

    sql(move.source, "DELETE FROM history")
    sql(
        move.source,
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = current_database()",
    )
    move.run("--switch")
    move.assert_equal_dumps()


@pytest.mark.parametrize(
    ("verb", "is_new"), [("--abandon", True), ("--abandon", False), ("--switch", True), ("", True)]
)
def test_a_follower_reports_a_failure_only_while_it_owns_the_move(
    moving, destination, monkeypatch, verb, is_new
):
    def follow(follower):
        follower.ends.close()
        if verb:
            subprocess.run(move.command(verb), check=True)
        follower.ledger.store({})
        follower.ends.target.rows("SELECT 1 / 0")

    move = moving(SHOP)
    if not is_new:
        destination.psql(f'CREATE DATABASE "{move.source.rpartition("/")[2]}" {LIKE_SOURCE}')
    monkeypatch.setattr(stages.Move, "follow", follow)
    if verb:
        assert move.run("--follow")["state"] == "taken over"
    else:
        assert "division by zero" in move.run("--follow", code=2)


def test_an_owner_moves_into_an_existing_database_and_gives_up(moving, destination, monkeypatch):
    move = moving("CREATE ROLE mover LOGIN PASSWORD 'hush'", user="mover")
    superuser, name = move.source.replace("mover@", "postgres@"), move.source.rpartition("/")[2]
    monkeypatch.setenv("OURO_SOURCE_PASSWORD", "hush")
    sql(superuser, f'ALTER DATABASE "{name}" OWNER TO mover; SET ROLE mover; {SHOP}')
    sql(superuser, move.run("--follow", code=2).partition("\n")[2])

    destination.psql(f'CREATE DATABASE "{name}" {LIKE_SOURCE}')
    sql(move.target, "CREATE TABLE precious ()")
    assert "isn't empty" in move.run("--follow", code=2)
    move.run("--abandon")
    sql(move.target, "DROP TABLE precious")

    move.follow()
    assert "without their passwords" in move.output
    assert "hush" not in move.output
    assert "superuser" in move.run("--switch", "--way-back", code=2)
    move.run("--abandon")
    assert move.process.wait(60) == 0, move.output
    move.source = superuser
    move.arguments[1] = superuser
    assert move.leftovers() == sql(move.target, "TABLE pg_stat_user_tables") == []


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("import a.csv --into postgresql://127.0.0.1:1/shop", "\\copy"),
        ("export postgresql://127.0.0.1:1/shop a.csv", "\\copy"),
        ("import shop.toml --abandon", "--into"),
        ("import postgresql://127.0.0.1:1/a --into postgresql://127.0.0.1:1/a --switch --abandon", "its own"),
        ("import postgresql://127.0.0.1:1/a --into postgresql://127.0.0.1:1/a --table t", "CQL"),
    ],
)
def test_a_wrong_command_names_the_right_one(line, message):
    done = ouro_here(*line.split())
    assert (done.returncode, message in done.stderr) == (2, True), done
