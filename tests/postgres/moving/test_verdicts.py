"""If these fail, a move says "Verified" or "Switched" although the cluster has other rows or another schema."""

import shutil
import subprocess

import pytest
from tests.harness import released
from tests.harness.postgres import Postgres
from tests.postgres.moving.moves import READY, before, mended, sql

from ourodb.base import limits
from ourodb.connectors.moving import switch
from ourodb.connectors.moving.ledger import Replaced
from ourodb.connectors.moving.stages import Move
from ourodb.testing.process import until

pytestmark = pytest.mark.usefixtures("short_waits")

ITEMS = "CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items SELECT generate_series(1, 20);"
SLOT = "FROM pg_replication_slots WHERE database = current_database()"
SALES = """
    DO $$BEGIN EXECUTE format('ALTER DATABASE %I SET timezone = ''Asia/Tokyo'';
        ALTER DATABASE %1$I SET DateStyle = German', current_database()); END$$;
    SET timezone = 'Asia/Tokyo'; SET LOCAL DateStyle = German;
    CREATE FUNCTION day(timestamptz) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1::date; END';
    CREATE TABLE sales (id int PRIMARY KEY, at timestamptz, shown text GENERATED ALWAYS AS (day(at)) STORED);
    CREATE TABLE visits (at timestamptz);
    ALTER TABLE visits REPLICA IDENTITY FULL;
    CREATE UNIQUE INDEX ON visits (day(at));
    INSERT INTO sales VALUES (1, '2026-04-01 01:00');
    INSERT INTO visits VALUES ('2026-04-01 01:00'), ('2026-04-03 01:00');
    CREATE MATERIALIZED VIEW days AS SELECT at::text FROM sales WHERE id = 1;
"""
GERMAN = "SET DateStyle = German; SET enable_seqscan = off;"
COMPUTED = f"""{GERMAN} SELECT shown FROM sales UNION ALL TABLE days
    UNION ALL SELECT at::text FROM visits WHERE day(at) IN ('01.04.2026', '03.04.2026', '05.04.2026') ORDER BY 1"""


@pytest.fixture(scope="module")
def own_server(postgres_programs):
    with Postgres(programs=postgres_programs, default_transaction_isolation="repeatable read") as server:
        yield server


def test_tables_that_are_rewritten_behind_a_snapshot_keep_their_rows(moving, monkeypatch):
    move = moving(
        f"""{ITEMS} CREATE SCHEMA a; CREATE TABLE a.b AS SELECT 1 AS n; CREATE TABLE "a.b" AS SELECT 2 AS n;
        CREATE TABLE a.c AS SELECT 3 AS n; CREATE VIEW "a.c" AS SELECT 4 AS n;
        CREATE MATERIALIZED VIEW a.d AS TABLE a.b; CREATE MATERIALIZED VIEW "a.d" AS TABLE a.d"""
    )
    align, states = Move.align, set()

    def rewriting(self, tables, *arguments):
        if new := {self.progress(one).state for one in tables if one.name == "items"} - states:
            states.update(new)
            sql(move.source, "ALTER TABLE items ADD x float8 DEFAULT random(); ALTER TABLE items DROP x")
        return align(self, tables, *arguments)

    monkeypatch.setattr(Move, "align", rewriting)
    assert mended(move.run("--switch")) == {}
    assert states == {"empty", "copied"}
    move.assert_equal_dumps("--inserts")


def test_a_partition_arrives_before_the_first_copy(moving, monkeypatch):
    move = moving("CREATE TABLE days (day int PRIMARY KEY) PARTITION BY LIST (day)")
    partition = "CREATE TABLE day_1 PARTITION OF days FOR VALUES IN (1); INSERT INTO days VALUES (1)"
    before(monkeypatch, Move, "marks", lambda: sql(move.source, partition))
    move.run("--switch")
    move.assert_equal_dumps()


def test_a_gap_in_the_log_is_noticed_and_a_restart_is_none(own_server, moving):
    def is_compared_again():
        text = move.catch_up()
        theirs, ours = move.both("TABLE items ORDER BY 1")
        assert theirs == ours
        return "compared again" in text

    server = own_server
    data, image = server.folder / "data", server.folder / "image"
    move = moving(ITEMS, server)
    move.follow()
    sql(move.source, "INSERT INTO items VALUES (21)")
    server.stop()
    move.kill()
    subprocess.run(["cp", "-a", data, image], check=True)
    server.start()
    sql(move.source, "INSERT INTO items VALUES (22)")
    assert not is_compared_again()

    server.kill()
    shutil.rmtree(data)
    image.rename(data)
    server.start()
    sql(move.source, "INSERT INTO items VALUES (23); SELECT pg_switch_wal()")
    assert is_compared_again()

    sql(move.source, "INSERT INTO items VALUES (24)")
    until(lambda: not sql(move.source, f"SELECT {SLOT} AND active"))
    sql(move.source, f"SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) {SLOT}")
    assert is_compared_again()


def test_the_slot_of_an_idle_database_advances(moving, monkeypatch):
    def follow(self, running):
        [(end,)] = sql(move.source, "SELECT pg_logical_emit_message(false, 'other', '')")
        for _ in running.run(None):
            if sql(move.source, f"SELECT {SLOT} AND confirmed_flush_lsn > '{end}'"):
                raise Replaced

    move = moving(ITEMS)
    monkeypatch.setattr(limits, "MOVE_IN_HEARTBEAT_S", 0)
    monkeypatch.setattr(Move, "_follow_until_news", follow)
    move.run("--follow")
    assert "Verifying" not in move.catch_up()


def test_values_are_computed_with_the_databases_settings(moving):
    move = moving(SALES)
    move.catch_up()
    sql(
        move.source,
        f"""{GERMAN} INSERT INTO sales VALUES (2, '2026-05-01 01:00');
        UPDATE visits SET at = '2026-04-05 01:00' WHERE at > '2026-04-02'""",
    )
    assert mended(move.run("--switch", "--way-back")) == {}
    theirs, ours = move.both(COMPUTED)
    assert (len(theirs), ours) == (5, theirs)
    sql(
        move.target,
        f"{GERMAN} INSERT INTO visits VALUES ('2026-04-03 02:00'); DELETE FROM visits WHERE at < '2026-04-02'",
    )
    move.run("--go-back")
    theirs, ours = move.both(COMPUTED)
    assert (len(theirs), ours) == (5, theirs)


def test_the_time_zone_is_corrected_during_the_move(moving):
    move = moving(
        """SET timezone = UTC;
        CREATE FUNCTION day(timestamptz) RETURNS date LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN $1::date; END';
        CREATE TABLE sales (at timestamptz PRIMARY KEY); INSERT INTO sales VALUES ('2026-03-31 23:00');
        CREATE INDEX ON sales (day(at)); CREATE MATERIALIZED VIEW days AS SELECT day(at) FROM sales"""
    )
    [(name,)] = sql(move.source, "SELECT quote_ident(current_database())")
    sql(move.source, f"ALTER DATABASE {name} SET timezone = 'Asia/Tokyo'")
    assert "time zone Asia/Tokyo" in move.catch_up()
    move.both(f"ALTER ROLE postgres IN DATABASE {name} SET timezone = UTC")
    move.run("--switch")
    assert move.both(
        """SET timezone = UTC; SET enable_seqscan = off; SET enable_indexonlyscan = off;
        SELECT day::text FROM days, sales WHERE day(at) = '2026-03-31' ORDER BY 1"""
    ) == ([("2026-03-31",)], [("2026-03-31",)])


def test_a_move_of_the_last_release_goes_on(moving, monkeypatch, tmp_path):
    move = moving(
        f"""{ITEMS} {SALES} CREATE FUNCTION pg_catalog.undumped() RETURNS int RETURN 1;
        CREATE VIEW refused AS SELECT undumped()"""
    )
    with monkeypatch.context() as old:
        old.setenv("PYTHONPATH", str(released.sources(tmp_path, released.RELEASE_5)))
        move.start("--follow", "--accept-loss")
    move.wait_for(READY)
    move.kill()
    sql(move.source, "DELETE FROM items WHERE id < 5")
    outcome = move.run("--switch")
    # The deletions have come through the old slot.
    assert mended(outcome) == {"sales": 1}
    assert outcome["schema_differences"] == ["view refused: only in the source"]
    theirs, ours = move.both(COMPUTED)
    assert (len(theirs), ours) == (4, theirs)
    move.assert_equal_dumps("--exclude-table=refused")


def test_a_copy_without_its_primary_key_loses_only_the_surplus_row(moving):
    move = moving(f"{ITEMS} ALTER TABLE items ADD note text")
    move.catch_up()
    sql(move.target, "ALTER TABLE items DROP CONSTRAINT items_pkey; INSERT INTO items VALUES (1, 'surplus')")
    move.run("--switch", "--accept-loss")
    move.assert_equal_dumps("--data-only")


def test_only_the_switch_accepts_migrations_that_the_cluster_lacks(moving):
    move = moving(
        f"""{ITEMS} CREATE TABLE orders (id int PRIMARY KEY CONSTRAINT known REFERENCES items);
        INSERT INTO orders TABLE items; CREATE FUNCTION tax() RETURNS int RETURN 19"""
    )
    move.catch_up()
    sql(
        move.source,
        "ALTER TABLE orders DROP CONSTRAINT known; CREATE OR REPLACE FUNCTION tax() RETURNS int RETURN 21",
    )
    assert "function tax(): differs" in move.catch_up("--accept-loss")
    sql(move.source, "TRUNCATE items; INSERT INTO items VALUES (1)")
    assert "RETURN 21" in move.differences("--switch")
    assert move.run("--switch", "--accept-loss")["schema_differences"] == [
        "fk constraint orders known: only in the cluster",
        "function tax(): differs",
    ]
    move.assert_equal_dumps("--data-only")


def test_a_switch_notices_changes_of_either_schema(moving, connect, monkeypatch):
    index = "CREATE UNIQUE INDEX negated ON items ((-id))"
    move = moving(f"{ITEMS} {index}")
    before(monkeypatch, switch, "decide", lambda: sql(move.target, "DROP INDEX negated"))
    assert "others are writing" in move.run("--switch", code=2)
    assert "index negated: only in the source" in move.differences("--switch")
    sql(
        move.target,
        f"""{index}; CREATE RULE quiet AS ON INSERT TO items DO INSTEAD NOTHING;
        ALTER TABLE items ENABLE ALWAYS RULE quiet""",
    )
    assert "would fire on replayed rows" in move.run("--switch", code=2)
    sql(move.target, "DROP RULE quiet ON items; ALTER TABLE items DISABLE TRIGGER ALL")

    migration = connect(move.source).cursor()
    before(
        monkeypatch,
        switch,
        "_notes",
        lambda: migration.execute("BEGIN; CREATE FUNCTION late() RETURNS int RETURN 1"),
    )
    assert "can still commit" in move.run("--switch", code=2)
    migration.execute("COMMIT")
    before(monkeypatch, switch, "_notes", lambda: sql(move.source, "COMMENT ON TABLE items IS 'late'"))
    assert "changed meanwhile" in move.run("--switch", code=2)
    sql(move.target, "DELETE FROM items WHERE id = 1")
    assert mended(move.run("--switch")) == {"items": 1}
    move.assert_equal_dumps()


def test_privileges_arrive_exactly_and_the_servers_settings_too(own_server, moving):
    move = moving(
        f"""{ITEMS} CREATE ROLE hoster SUPERUSER; CREATE ROLE visitor IN ROLE pg_monitor;
        CREATE FUNCTION idle() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END';
        CREATE EVENT TRIGGER idle ON sql_drop EXECUTE FUNCTION idle(); ALTER EVENT TRIGGER idle OWNER TO hoster;
        ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO visitor WITH GRANT OPTION;
        ALTER DEFAULT PRIVILEGES GRANT USAGE ON SEQUENCES TO visitor;
        ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC""",
        own_server,
    )
    move.catch_up()
    sql(
        move.source,
        """CREATE TABLE salaries (id serial PRIMARY KEY); REVOKE ALL ON salaries, salaries_id_seq FROM visitor;
        CREATE FUNCTION open() RETURNS int RETURN 1; GRANT EXECUTE ON FUNCTION open TO PUBLIC;
        REVOKE INSERT ON items FROM postgres; REVOKE pg_monitor FROM visitor""",
    )
    assert 'REVOKE "pg_monitor" FROM "visitor"' in move.differences("--switch")
    notes = "\n".join(move.run("--switch", "--accept-loss")["notes"])
    for words in (
        "acl TABLE items",
        "visitor: a member of pg_monitor only in the cluster",
    ):
        assert words in notes
    assert sql(move.target, "SHOW default_transaction_isolation") == [("repeatable read",)]
    move.assert_equal_dumps()
