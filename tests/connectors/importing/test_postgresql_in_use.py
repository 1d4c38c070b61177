"""PostgreSQL under its application's migrations and settings. If these fail, an import blocks it or misses a change."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import msgspec
import pytest
from tests.connectors.importing import test_postgresql
from tests.connectors.importing.test_postgresql import LARGE, Database
from tests.harness import released
from tests.harness.ring import eventually

from ourodb.base import limits
from ourodb.connectors.importing.plan import Table
from ourodb.connectors.importing.source import Change, Notice, Part, open_source
from ourodb.connectors.problems import ImportProblem, LogLost, SchemaChanged

pytestmark = pytest.mark.slow
database = test_postgresql.database
Make = Callable[..., Database]
only_18 = pytest.mark.parametrize(
    "each_postgres", [pytest.param("postgres_18", marks=pytest.mark.slow)], indirect=True
)

PLAIN = "CREATE TABLE t (id int PRIMARY KEY, a int NOT NULL); INSERT INTO t VALUES (1, 1);"
PARTED = """CREATE TABLE t (id int PRIMARY KEY, a int) PARTITION BY LIST (id);
    CREATE TABLE p PARTITION OF t FOR VALUES IN (1); INSERT INTO t VALUES (1, 1);
    CREATE TABLE q (LIKE t); INSERT INTO q VALUES (2, 2);"""
FULL = "ALTER TABLE t REPLICA IDENTITY FULL;"
INDEXED = "CREATE UNIQUE INDEX i ON t (id); ALTER TABLE t REPLICA IDENTITY USING INDEX i;"
STORED = "ALTER TABLE t ADD twice int GENERATED ALWAYS AS (2 * a) STORED;"
VIRTUAL = "ALTER TABLE t ADD thrice int GENERATED ALWAYS AS (3 * a) VIRTUAL;"
ATTACH = "ALTER TABLE t ATTACH PARTITION q FOR VALUES IN (2);"
DROP_KEY = "ALTER TABLE t DROP CONSTRAINT t_pkey;"
UPDATE = "UPDATE t SET a = 5 RETURNING a"


def remains(db: Database) -> list[tuple[str]]:
    return db.run(
        """SELECT pubname FROM pg_publication UNION ALL SELECT evtname FROM pg_event_trigger
        UNION ALL SELECT nspname FROM pg_namespace WHERE nspname ~ 'ouro'
        UNION ALL SELECT slot_name FROM pg_replication_slots WHERE database = current_database()"""
    )


def with_wider_key(db: Database) -> Table:
    return msgspec.structs.replace(db.tables["t"], partition_key=("a", "id"))


def first_notice(db: Database) -> str:
    with closing(db.log.changes(db.position)) as events:
        return next(events).text


def owner(db: Database) -> str:
    """Give the table to a new user that is no superuser."""
    name = f"owner_{db.name}"
    db.run(
        f"""CREATE ROLE {name} LOGIN REPLICATION PASSWORD 'pw'; ALTER TABLE t OWNER TO {name};
        GRANT CREATE ON DATABASE {db.name} TO {name}"""
    )
    return name


def import_as_owner(db: Database) -> None:
    db.source.close()
    db.source = open_source(db.server.url(db.name, owner(db)), "pw")


@pytest.mark.parametrize(
    ("schema", "migration"),
    [
        (PLAIN, DROP_KEY),
        (PLAIN + FULL, DROP_KEY),
        (PLAIN + INDEXED, "DROP INDEX i;"),
        (PLAIN, "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id) DEFERRABLE;"),
        (PARTED, "ALTER TABLE q REPLICA IDENTITY NOTHING;" + ATTACH),
    ],
    ids=["key", "full", "index", "deferrable", "partition"],
)
def test_a_migration_writes_on_without_an_identity(database: Make, schema: str, migration: str) -> None:
    db = database(schema)
    db.begin(db.tables["t"])
    assert db.run(migration + UPDATE)
    with pytest.raises(SchemaChanged, match="has lost its"):
        db.changes()
    db.log.drop()
    assert remains(db) == []


def test_a_key_that_returns_loses_the_log_and_giving_up_leaves_nothing(database: Make) -> None:
    db = database(PLAIN)
    db.begin()
    assert db.source.describe().leftovers == db.description.leftovers
    db.run(f"BEGIN; {DROP_KEY} ROLLBACK")
    assert db.changes() == []
    db.run(f"SET ROLE {owner(db)}; {DROP_KEY} {UPDATE}; RESET ROLE; ALTER TABLE t ADD PRIMARY KEY (id)")
    with pytest.raises(LogLost, match="suspended"):
        db.changes()
    db.begin()
    name = f"ouro_import_{db.name}"
    db.run(f"SELECT pg_drop_replication_slot('{name}'); DROP PUBLICATION {name};")
    assert remains(db) == []


def test_an_import_without_a_trigger_guards_during_the_copy(
    database: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "IMPORT_GUARD_S", 0.05)
    db = database(PLAIN)
    import_as_owner(db)
    db.begin()
    assert "superuser" in first_notice(db)
    db.run(DROP_KEY)
    eventually(lambda: db.run("SELECT FROM pg_publication WHERE NOT pubupdate"), "the suspension")
    assert db.run(UPDATE)


def test_a_key_dropped_after_the_first_check_is_never_published(
    database: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "IMPORT_GUARD_LOCK_MS", 20)
    db = database(PLAIN)
    with ThreadPoolExecutor(1) as pool, closing(db.server.connect(db.name)) as migration:
        migration.cursor().execute(f"BEGIN; {DROP_KEY}")
        beginning = pool.submit(db.begin)
        eventually(lambda: f"CREATE PUBLICATION ouro_import_{db.name} " in db.server.output, "a timeout")
        migration.cursor().execute("COMMIT")
        with pytest.raises(ImportProblem, match="would refuse updates of t"):
            beginning.result()
    assert remains(db) == []


@only_18
def test_generated_columns_never_block_writes(database: Make) -> None:
    db = database(PLAIN + STORED + FULL)
    db.begin(with_wider_key(db))
    db.run(UPDATE)
    assert db.changes() == [Change("t", {"a": 1, "id": 1}, {"id": 1, "a": 5, "twice": 10}, "t")]
    assert db.run(VIRTUAL + UPDATE)
    for identity in ("FULL", "DEFAULT"):
        db.run(f"ALTER TABLE t REPLICA IDENTITY {identity}")
        db.begin(with_wider_key(db))
        assert db.run(UPDATE)
        assert "virtual generated column" in first_notice(db)
    db.begin(test_postgresql.planned(db.source.describe().tables[0]))
    db.run(UPDATE)
    assert [one.new["thrice"] for one in db.changes()] == [15]


def test_no_advice_breaks_a_table_of_another_publication(database: Make) -> None:
    db = database(PLAIN + STORED)
    db.run(f"CREATE PUBLICATION theirs FOR {'ALL TABLES' if db.version >= 18 else 'TABLE t (id)'}")
    db.begin(with_wider_key(db))
    assert "the publication theirs" in first_notice(db)


@only_18
def test_a_log_that_the_last_release_began_goes_on(database: Make) -> None:
    db = database(PLAIN + STORED)
    script = f"""from ourodb.importing.plan import Column, Table
from ourodb.importing.sources import open_source
table = Table("t", "t", ("id",), ("id",), (Column("id", "int", "id"),))
print(open_source({db.server.url(db.name)!r}).log({db.name!r}, [table], {str(db.folder)!r}).begin())"""
    old = {**os.environ, "PYTHONPATH": str(released.sources(db.folder, released.RELEASE_3))}
    db.position = subprocess.check_output([sys.executable, "-c", script], env=old, text=True).strip()
    db.log = db.source.log(db.name, [db.tables["t"]], str(db.folder))
    db.run(UPDATE)
    assert [one.new["twice"] for one in db.changes()] == [10]
    db.run(FULL)
    eventually(lambda: db.run("SELECT FROM pg_publication WHERE NOT pubupdate"), "the suspension")
    assert db.run(UPDATE)


def test_the_import_is_no_synchronous_standby(database: Make) -> None:
    db = database(PLAIN)

    def name_standbys(names: str) -> None:
        db.run(f"ALTER SYSTEM SET synchronous_standby_names = '{names}'")
        db.run("SELECT pg_reload_conf()")
        eventually(lambda: db.run("SHOW synchronous_standby_names") == [(names,)], "the setting")

    try:
        for names in ("*", "ANY 1 (east,*)", 'east, "Ouro Import"'):
            name_standbys('FIRST 1 (ouro, "a*")')
            db.begin()
            with closing(db.log.changes(db.position)) as events:
                next(events)
                name_standbys(names)
                with pytest.raises(LogLost, match="synchronous_standby_names"):
                    eventually(lambda: not next(events), "the stream's end")
            with pytest.raises(ImportProblem, match="synchronous_standby_names"):
                db.begin()
            assert remains(db) == []
    finally:
        name_standbys("")


def test_a_read_only_database_is_followed_and_left_clean(database: Make) -> None:
    db = database(PLAIN)
    db.run(f"ALTER DATABASE {db.name} SET default_transaction_read_only = on")
    db.begin()
    assert db.changes() == []
    db.log.drop()
    assert remains(db) == []


def test_rewritten_values_lose_the_log_and_maintenance_does_not(database: Make) -> None:
    db = database(
        f"""{PLAIN} CREATE TYPE mood AS ENUM ('sad'); CREATE TYPE pair AS (m mood[]); CREATE DOMAIN own AS pair;
        ALTER TABLE t ADD b own"""
    )
    db.begin()
    for harmless in ("VACUUM FULL t", "ALTER TYPE mood ADD VALUE 'glad'", "CREATE INDEX ON t (a)"):
        db.run(harmless)
    assert db.changes() == []
    for migration in (
        "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'",
        "ALTER TABLE t ALTER a TYPE int USING a * 100",
        "ALTER TABLE t DROP a, ADD a int DEFAULT 3",
        "ALTER TYPE pair ADD ATTRIBUTE n int",
    ):
        db.begin()
        db.run(migration)
        with pytest.raises(LogLost, match="rewritten values of t"):
            db.changes()


def test_partitions_that_come_or_go_with_rows_are_named(database: Make) -> None:
    db = database(PARTED)
    for migration in (ATTACH, "ALTER TABLE t DETACH PARTITION q", "DROP TABLE p"):
        db.begin(db.tables["t"])
        db.run(migration)
        assert {type(one) for one in db.changes()} == {Notice}


def test_keys_compare_by_the_operators_of_their_own_schemas(database: Make) -> None:
    db = database(
        f"""CREATE SCHEMA "X y"; CREATE EXTENSION ltree SCHEMA "X y"; CREATE SCHEMA z; CREATE EXTENSION citext SCHEMA z;
        CREATE TABLE t (name z.citext, path "X y".ltree, a int, body text, PRIMARY KEY (name, path));
        INSERT INTO t SELECT unnest(ARRAY['a', 'B', 'c']), 'x.y', 1, {LARGE}"""
    )
    assert [row[0] for row in db.rows(db.tables["t"], 1)] == ["a", "B", "c"]
    db.begin()
    db.run(UPDATE)
    assert [(one.new["body"],) for one in db.changes()] == db.run("SELECT body FROM t")


def test_writers_and_prepared_transactions_are_named_to_any_user(database: Make) -> None:
    db = database(PARTED)
    import_as_owner(db)
    tables = [db.tables["t"]]
    with closing(db.server.connect(db.name)) as application:
        run = application.cursor().execute
        run("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT * FROM t; DELETE FROM q")
        assert db.source.open_transactions(tables) == []
        for write in ("TRUNCATE t", "CREATE TABLE later ()", "UPDATE p SET a = 2"):
            run(f"ROLLBACK; BEGIN; {write}")
            [found] = db.source.open_transactions(tables)
            assert f"process {application.get_backend_pid()}," in found
        run("PREPARE TRANSACTION 'pay-7'")
        try:
            [found] = db.source.open_transactions(tables)
        finally:
            run("COMMIT PREPARED 'pay-7'")
    assert "prepared transaction 'pay-7'" in found
    assert db.source.open_transactions(tables) == []


def test_next_values_lie_beyond_their_columns(database: Make) -> None:
    db = database(
        """CREATE SEQUENCE shared INCREMENT 10; CREATE SEQUENCE down INCREMENT -1;
        CREATE TABLE t (id serial, "Ü" int GENERATED BY DEFAULT AS IDENTITY, ahead serial,
            a int DEFAULT nextval('shared'), b numeric DEFAULT nextval('shared'), c int DEFAULT nextval('down'),
            code text DEFAULT nextval('shared'), scaled int DEFAULT nextval('shared') * 1000);
        INSERT INTO t VALUES (70, 1, 3, 5, 25, -4, 'x', 9000), (1, 1, 1, 1, 'NaN', 1, '', 1);
        SELECT setval('t_ahead_seq', 50); CREATE TABLE empty (id serial)"""
    )
    wanted = {"t.id": 71, "t.Ü": 2, "t.ahead": 51, "shared": 31, "down": -5, "empty.id": 1}
    assert db.source.next_values() == wanted


@pytest.mark.parametrize(
    ("encoding", "name", "stored", "unmapped"),
    [
        ("EUC_JP", "\u2460\uff5e", ["a1c1", "a2e2", "adf0", "8eb1418fb0a1a1dd"], "f5a1"),
        ("EUC_JIS_2004", "a", ["a4f7", "a1b1", "a1bd"], "8fa2a1"),
        ("EUC_TW", "a", ["8ea2a1a1c4a1", "c4a1"], "fefe"),
        ("WIN1252", "€", ["80", "e4df"], "81"),
    ],
)
def test_text_is_what_the_server_gives_its_clients(
    database: Make, encoding: str, name: str, stored: list[str], unmapped: str
) -> None:
    db = database(f'CREATE TABLE t ("{name}" text PRIMARY KEY, n serial)', encoding)
    table = db.tables["t"]
    db.begin()
    for one in (unmapped, *stored):
        db.run(f"INSERT INTO t VALUES (convert_from('\\x{one}', '{encoding}'))")
    wanted = [[bytes.fromhex(unmapped), 1], *map(list, db.run("SELECT * FROM t WHERE n > 1 ORDER BY n"))]
    for rows_each in (100, 1):
        assert sorted(db.rows(table, rows_each), key=lambda row: row[1]) == wanted
    assert [list(one.new.values()) for one in db.changes()] == wanted
    if encoding == "EUC_JP":
        by_python = Part(json.dumps([[name], ["\u301c"], ["\u2252"]]), 1)
        assert list(db.source.read(table, by_python)) == [[wanted[1]]]


def test_a_name_that_means_two_tables_is_refused(database: Make) -> None:
    db = database("CREATE SCHEMA a; CREATE TABLE a.b (id int PRIMARY KEY)")
    db.run('CREATE TABLE "a.b" (id int PRIMARY KEY)')
    for read in (db.source.describe, lambda: db.rows(db.tables["a.b"])):
        with pytest.raises(ImportProblem, match="rename one"):
            read()


def test_a_position_beyond_the_end_of_the_log_is_lost(database: Make) -> None:
    db = database(PLAIN)
    db.begin()
    db.position = "FF/0"
    with pytest.raises(LogLost, match="earlier state"):
        db.changes()
