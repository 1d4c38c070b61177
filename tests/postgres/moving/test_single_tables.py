"""If these fail, one table that comes, goes or can't move stops the whole move, or has all others read again."""

import pytest
from tests.postgres.moving.moves import sql

from ourodb.connectors.moving.stages import Move

pytestmark = pytest.mark.usefixtures("short_waits")

ITEMS = "CREATE TABLE items (id int PRIMARY KEY, n int); INSERT INTO items SELECT generate_series(1, 20);"


def test_only_the_table_that_changes_is_read(moving, monkeypatch):
    move = moving(
        f"""{ITEMS} CREATE TABLE history AS TABLE items; CREATE UNLOGGED TABLE scratch (id serial PRIMARY KEY);
        CREATE TABLE days (day int PRIMARY KEY) PARTITION BY LIST (day);
        CREATE TABLE day_1 PARTITION OF days FOR VALUES IN (1);
        CREATE TABLE visits (day int) PARTITION BY LIST (day);
        CREATE TABLE rest PARTITION OF visits DEFAULT; INSERT INTO visits VALUES (1);
        CREATE TABLE files (id int PRIMARY KEY, body text); CREATE INDEX ON files (body)"""
    )
    move.catch_up()
    align, read = Move.align, set()

    def noting(self, tables, cut):
        read.update(one.name for one in tables)
        return align(self, tables, cut)

    monkeypatch.setattr(Move, "align", noting)
    sql(
        move.source,
        """UPDATE items SET n = 1; DROP TABLE scratch, day_1; CREATE TABLE scratch (id serial PRIMARY KEY, more int);
        CREATE TABLE day_2 PARTITION OF days FOR VALUES IN (2, 3); INSERT INTO days VALUES (2);
        DELETE FROM rest; CREATE TABLE visits_1 PARTITION OF visits FOR VALUES IN (1); INSERT INTO visits VALUES (1);
        INSERT INTO files VALUES (7, repeat('x', 9000))""",
    )
    assert "the row (id) = (7) of files" in move.run("--follow", code=2)
    sql(move.source, "UPDATE files SET body = 'x'")
    move.catch_up()
    assert read == {"scratch", "day_2", "files", "rest", "visits_1"}
    sql(move.source, "UPDATE days SET day = 3; INSERT INTO scratch DEFAULT VALUES")
    move.run("--switch")
    move.assert_equal_dumps()


def test_excluded_tables_stay_in_the_source_also_on_the_way_back(moving):
    move = moving(
        f"""{ITEMS} CREATE TABLE late AS TABLE items;
        CREATE TABLE "Größe" (id serial PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE part PARTITION OF "Größe" DEFAULT"""
    )
    patterns = ["--exclude-table=Größe", "--exclude-table=public.tmp_*"]
    assert "Left out by --exclude-table: Größe, Größe_id_seq, part" in move.catch_up(*patterns)
    sql(move.source, 'CREATE TABLE tmp_1 (); INSERT INTO "Größe" DEFAULT VALUES')
    patterns.append("--exclude-table=late")
    assert "would drop the cluster's copy of late" in move.run("--follow", *patterns, code=2)
    move.catch_up(*patterns, "--accept-loss")
    assert "late, part, tmp_1" in str(move.run("--switch", "--way-back")["notes"])
    names = "SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY 1"
    assert sql(move.target, names) == [("items",), ("items_pkey",)]
    sql(move.target, "CREATE TABLE late (LIKE items)")
    move.run("--go-back")
    assert sql(move.source, "SELECT count(*) FROM late") == [(20,)]


def test_a_pattern_spares_other_schemas_and_the_sequences_of_moving_tables(moving):
    move = moving(
        """CREATE SEQUENCE log_shared; CREATE TABLE log_old (id serial);
        CREATE TABLE log (a serial, b int GENERATED ALWAYS AS IDENTITY, c int DEFAULT nextval('log_shared'));
        INSERT INTO log DEFAULT VALUES; CREATE SCHEMA log_in; CREATE TABLE log_in.users ()"""
    )
    move.run("--yes", "--exclude-table=log_*")
    move.assert_equal_dumps("--exclude-table=log_old*")


def test_the_switch_reads_a_table_of_another_owner(moving, monkeypatch):
    move = moving(
        f"{ITEMS} CREATE ROLE hosted LOGIN REPLICATION PASSWORD 'hush' IN ROLE pg_read_all_data",
        user="hosted",
    )
    superuser, name = move.source.replace("hosted@", "postgres@"), move.source.rpartition("/")[2]
    monkeypatch.setenv("OURO_SOURCE_PASSWORD", "hush")
    sql(superuser, f'ALTER DATABASE "{name}" OWNER TO hosted')
    assert "such as items out with --exclude-table" in move.run("--follow", code=2)
    move.catch_up("--accept-loss")
    sql(superuser, "DELETE FROM items WHERE id > 1")
    move.run("--switch")
    assert sql(move.target, "TABLE items") == [(1, None)]
    move.arguments[1] = superuser
