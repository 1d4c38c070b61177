"""The way back, at a real PostgreSQL.

Were these to fail, the old database would differ from the cluster when somebody goes back to it, or one row would stop
all others.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.connectors.following.feeds import Feed, cql, follow, new_keyspace, scan
from tests.harness.nodes import NodeProcess
from tests.harness.postgres import Postgres

from ourodb.cli.application import run
from ourodb.cli.follow_run import _planned
from ourodb.connectors import addresses
from ourodb.connectors.following.postgresql.sink import Postgresql, omissions
from ourodb.connectors.following.sink import Away, FollowProblem
from ourodb.connectors.importing import plan_file
from ourodb.connectors.importing.plan import Column, Plan, Table

pytestmark = pytest.mark.slow

_numbers = itertools.count(1)


class Old:
    """The database that a module's tests share; each begins with an empty schema."""

    def __init__(self, server: Postgres, name: str) -> None:
        self.server = server
        self.name = name
        self.said: list[str] = []
        self.sinks: list[Postgresql] = []

    def run(self, statements: str) -> list[tuple[Any, ...]]:
        return self.server.run(self.name, statements)

    def sink(self, *feeds: Feed, plan: Plan | None = None, url: str = "", **more: bool) -> Postgresql:
        self.sinks.append(
            Postgresql(addresses.parse(url or self.server.url(self.name)), plan, self.said.append, **more)
        )
        self.positions = self.sinks[-1].begin([feed.table for feed in feeds])
        return self.sinks[-1]

    def waiting(self) -> dict[str, str]:
        return dict(self.run("SELECT key, reason FROM ouro_follow.waiting"))


@pytest.fixture(scope="module")
def database(postgres: Postgres) -> str:
    return postgres.new_database()


@pytest.fixture
def old(postgres: Postgres, database: str) -> Iterator[Old]:
    old = Old(postgres, database)
    yield old
    for sink in old.sinks:
        sink.close()
    old.run("DROP SCHEMA IF EXISTS public, ouro_follow CASCADE; CREATE SCHEMA public")


def users() -> Feed:
    return Feed("users", {"id": "int", "mail": "text"})


USERS = "CREATE TABLE users (id int PRIMARY KEY, mail varchar(5) UNIQUE);"
ALL_USERS = "SELECT * FROM users ORDER BY id"
MARK = {"position": "marked", "mark": "2020-01-01T00:00:00.000000Z"}


def test_foreign_keys_and_triggers_do_not_fire(old: Old) -> None:
    old.run(f"""{USERS} CREATE TABLE orders (id int PRIMARY KEY, who int REFERENCES users ON DELETE CASCADE);
        CREATE FUNCTION no() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE no_data_found; END';
        CREATE TRIGGER no BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION no()""")
    people, orders = users(), Feed("orders", {"id": "int", "who": "int"})
    sink = old.sink(people, orders)
    sink.write([orders.batch(orders.put(1, 7))])
    sink.write([people.batch(people.put(7, "a"))])
    sink.write([people.batch(people.put(7, "b"))])
    assert old.run("SELECT mail FROM orders JOIN users u ON who = u.id") == [("b",)]


def test_rows_swap_unique_values_in_one_batch_or_in_two_beside_a_true_duplicate(old: Old) -> None:
    old.run(f"{USERS} INSERT INTO users VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd')")
    feed = users()
    sink = old.sink(feed)
    sink.write([feed.batch(feed.put(1, "b"), feed.put(2, "a"))])
    assert old.run(ALL_USERS)[:2] == [(1, "b"), (2, "a")]
    sink.write([feed.batch(feed.put(1, "a"), feed.put(3, "d"))])
    assert sink.waiting == 2
    sink.write([feed.batch(feed.put(2, "b"))])
    sink.finish()
    assert old.run(ALL_USERS) == [(1, "a"), (2, "b"), (3, "c"), (4, "d")]
    assert list(old.waiting()) == ['{"id": 3}']
    sink.write([feed.batch(feed.delete(4))])
    sink.finish()
    assert (old.run(ALL_USERS)[2:], sink.waiting) == ([(3, "d")], 0)


def test_a_refused_row_waits_with_its_reason_until_it_fits_or_is_replaced(old: Old) -> None:
    old.run(f"{USERS} INSERT INTO users VALUES (1, 'old')")
    feed = users()
    old.sink(feed).write([feed.batch(feed.put(1, "too long"), feed.put(2, "ok"), feed.put(3, "a\0"))])
    assert old.run(ALL_USERS) == [(1, "old"), (2, "ok")]
    assert "too long for type" in old.waiting()['{"id": 1}']
    sink = old.sink(feed)
    assert (sink.waiting, old.positions) == (2, {feed.table: feed.position})
    old.run("ALTER TABLE users ALTER mail TYPE text")
    sink.write([feed.batch(feed.delete(3))])
    assert (old.run(ALL_USERS), sink.waiting) == ([(1, "too long"), (2, "ok")], 0)


def test_generated_identity_and_other_columns_in_partitions(old: Old) -> None:
    old.run("""CREATE TABLE "Od""d %s" (
            id int GENERATED ALWAYS AS IDENTITY, "a %b" int, n int GENERATED ALWAYS AS IDENTITY,
            twice int GENERATED ALWAYS AS ("a %b" * 2) STORED, own text DEFAULT 'new', serial serial
        ) PARTITION BY RANGE ("a %b");
        CREATE TABLE low PARTITION OF "Od""d %s" FOR VALUES FROM (0) TO (10);
        CREATE TABLE high PARTITION OF "Od""d %s" FOR VALUES FROM (10) TO (20);
        INSERT INTO "Od""d %s" ("a %b", own) VALUES (1, 'kept')""")
    feed = Feed("odd", {"id": "int", "a": "int", "n": "int", "twice": "int"})
    columns = (Column("id", "int", "id"), Column("a", "int", "a %b"))
    sink = old.sink(feed, plan=Plan("", "shop", (Table("odd", 'Od"d %s', ("id",), ("id",), columns),)))
    sink.write([feed.batch(feed.put(1, 15, 8, 0), feed.put(40, 2, 9, 0), feed.put(2, 99, 1, 0))])
    assert old.run("SELECT * FROM high") == [(1, 15, 8, 30, "kept", 1)]
    assert old.run("SELECT id, twice, own FROM low") == [(40, 4, "new")]
    assert "no partition" in old.waiting()['{"id": 2}']
    assert old.run('INSERT INTO "Od""d %s" ("a %b") VALUES (1) RETURNING id, n') == [(41, 10)]
    old.run("""ALTER TABLE "Od""d %s" ADD later int; UPDATE high SET later = 5""")
    sink.write([feed.batch(feed.put(1, 16, 8, 0))])
    assert old.run("SELECT twice, later FROM high") == [(32, 5)]


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
def test_a_row_that_moves_to_another_partition_of_the_cluster_stays(old: Old, order: tuple[int, int]) -> None:
    old.run("CREATE TABLE orders (id int PRIMARY KEY, who int); INSERT INTO orders VALUES (1, 7)")
    feed = Feed("orders", {"who": "int", "id": "int"}, key=("who", "id"))
    sink = old.sink(feed)
    for number in order:
        sink.write([feed.batch([feed.put(8, 1), feed.delete(7, 1)][number])])
    sink.finish()
    assert old.run("SELECT * FROM orders") == [(1, 8)]


def test_a_scan_that_is_resumed_sets_aside_what_it_has_not_named(old: Old) -> None:
    old.run(f"{USERS} INSERT INTO users VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd')")
    feed, unwritten = users(), "SELECT xmin::text FROM users WHERE id = 1"
    before = old.run(unwritten)
    old.sink(feed).write([feed.batch(scan("begin", 5), feed.put(1, "a"), feed.put(4, "too long"))])
    sink = old.sink(feed)
    last = feed.batch(scan("begin", 5, resumed=True), feed.put(2, "x"), scan("end", 5), MARK)
    sink.write([last])
    # As after a commit whose answer was lost.
    sink.write([last])
    assert old.run(ALL_USERS) == [(1, "a"), (2, "x"), (4, "d")]
    assert old.run("SELECT (old::users).* FROM ouro_follow.removed") == [(3, "c")]
    assert old.run(unwritten) == before
    sink.write([feed.batch(feed.truncate(), scan("begin", 6), scan("end", 6))])
    assert (old.run(ALL_USERS), sink.waiting) == ([], 0)


@pytest.mark.parametrize("rescans", [False, True])
def test_a_first_scan_removes_most_rows_only_by_force(old: Old, rescans: bool) -> None:
    old.run(f"{USERS} INSERT INTO users VALUES (1, 'a'), (2, 'b'), (3, 'c')")
    feed = users()
    if rescans:
        old.sink(feed).write([feed.batch(MARK)])
    old.sink(feed, rescans=rescans).write([feed.batch(scan("begin", 5), feed.put(1, "a"))])
    with pytest.raises(FollowProblem, match="lacks 2 of the 3 rows"):
        old.sink(feed).write([feed.batch(scan("end", 5), MARK)])
    assert len(old.run(ALL_USERS)) == 3
    old.sink(feed, forces=True).write([feed.batch(scan("end", 5), MARK)])
    assert old.run(ALL_USERS) == [(1, "a")]
    old.run("INSERT INTO users SELECT (old::users).* FROM ouro_follow.removed WHERE target = 'public.users'")
    assert len(old.run(ALL_USERS)) == 3


def test_a_row_whose_key_does_not_fit_stops_waiting_when_it_is_deleted(old: Old) -> None:
    old.run("CREATE TABLE codes (code varchar(2) PRIMARY KEY); INSERT INTO codes VALUES ('ab')")
    feed, keys = Feed("codes", {"code": "text"}), ["abc", "\0", "ab "]
    sink = old.sink(feed)
    sink.write([feed.batch(*map(feed.put, keys))])
    assert sink.waiting == 3
    sink.write([feed.batch(*map(feed.delete, keys))])
    assert (old.run("SELECT * FROM codes"), sink.waiting) == ([("ab",)], 0)


def test_a_key_that_means_many_rows_there_is_refused(old: Old) -> None:
    old.run("""CREATE TABLE users (id int, mail text, n int, PRIMARY KEY (id, n));
        INSERT INTO users VALUES (1, 'a', 1), (1, 'b', 2)""")
    feed = users()
    with pytest.raises(FollowProblem, match="has another key"):
        old.sink(feed).write([feed.batch(feed.delete(1))])
    old.run("DELETE FROM users WHERE n = 2; CREATE UNIQUE INDEX ON users (id) INCLUDE (n)")
    old.sink(feed).write([feed.batch(feed.put(1, "c"))])
    assert old.run(ALL_USERS) == [(1, "c", 1)]


def test_of_two_tables_of_one_source_the_wider_one_comes_back(old: Old) -> None:
    old.run(USERS)
    ids, wide = Feed("ids", {"id": "int"}), users()
    columns = (Column("id", "int", "id"), Column("mail", "text", "mail"))
    tables = (
        Table("ids", "users", ("id",), ("id",), columns[:1]),
        Table("users", "users", ("id",), ("id",), columns),
    )
    plan = Plan("", "shop", tables)
    old.sink(ids, wide, plan=plan)
    assert list(old.positions) == [wide.table]
    assert _planned(plan, old.said.append) == ["shop.users"]
    assert [said.partition(":")[0] for said in old.said] == ["shop.ids is left out"] * 2
    both = {ids.table: True, wide.table: True}
    assert not omissions(plan, both, [wide.table])
    assert "without mail" in omissions(plan, both, [ids.table])[wide.table]


def test_a_follower_outlives_its_connection_but_not_a_successor(old: Old) -> None:
    old.run(USERS)
    feed = users()
    first = old.sink(feed)
    old.run(
        "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE application_name = 'ouro follow'"
    )
    batch = feed.batch(feed.put(1, "a"))
    with pytest.raises(Away):
        first.write([batch])
    first.write([batch])
    old.sink(feed)
    with pytest.raises(FollowProblem, match="taken over"):
        first.write([feed.batch(feed.put(1, "late"))])
    assert old.run(ALL_USERS) == [(1, "a")]
    old.run(f"DROP TABLE users; {USERS}")
    old.sink(feed)
    assert old.positions == {feed.table: ""}


def test_changes_that_postgresql_has_lost_are_noticed(old: Old) -> None:
    old.run(USERS)
    feed = users()
    sink = old.sink(feed)
    sink.write([feed.batch(feed.put(1, "a"))])
    old.run("DELETE FROM users; UPDATE ouro_follow.positions SET position = ''")
    with pytest.raises(FollowProblem, match="has lost changes"):
        sink.write([feed.batch(feed.put(2, "b"))])


def test_what_cannot_work_is_refused_with_advice(old: Old) -> None:
    feed = users()
    with pytest.raises(FollowProblem, match="has no table users"):
        old.sink(feed)
    old.run("CREATE TABLE users (id int PRIMARY KEY, boss int REFERENCES users)")
    with pytest.raises(FollowProblem, match=r'ALTER TABLE public\.users ADD "mail"'):
        old.sink(feed).write([feed.batch(feed.put(1, "a"))])
    old.sinks[-1].close()
    old.run("CREATE ROLE follows LOGIN PASSWORD 'x'; GRANT USAGE ON SCHEMA public TO follows")
    with pytest.raises(FollowProblem, match="GRANT SET ON PARAMETER"):
        old.sink(feed, url=old.server.url(old.name, "follows:x"))
    old.run("""GRANT SET ON PARAMETER session_replication_role TO follows; GRANT ALL ON users TO follows;
        DROP SCHEMA ouro_follow CASCADE; CREATE SCHEMA ouro_follow AUTHORIZATION follows""")
    bosses = Feed("users", {"id": "int", "boss": "int"})
    sink = old.sink(bosses, url=old.server.url(old.name, "follows:x"))
    sink.write([bosses.batch(bosses.put(1, 2))])
    assert old.run(ALL_USERS) == [(1, 2)]
    old.run("CREATE PUBLICATION ouro_import_1 FOR TABLE users")
    with pytest.raises(FollowProblem, match="--switch"):
        old.sink(feed)


@pytest.mark.parametrize(
    ("declared", "cql_type", "first", "second"),
    [
        ("citext", "text", "Heron", "heron"),
        ("text COLLATE blind", "text", "Heron", "heron"),
        ("char(4)", "text", "a   ", "a"),
        ("bpchar", "text", "a ", "a"),
        ("numeric", "decimal", "1.0", "1.00"),
        ("numeric(5,2)", "decimal", "1.001", "1.002"),
        ("float8", "double", 0.0, -0.0),
        ("timestamp(0)", "timestamp", "2024-01-01T00:00:00.100Z", "2024-01-01T00:00:00.200Z"),
        ("macaddr", "text", "08:00:2b:01:02:03", "08-00-2B-01-02-03"),
    ],
)
def test_of_two_keys_that_are_one_there_the_second_waits(
    old: Old, declared: str, cql_type: str, first: Any, second: Any
) -> None:
    old.run(f"""{"CREATE EXTENSION citext;" if declared == "citext" else ""}
        CREATE COLLATION blind (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
        CREATE TABLE birds (name {declared} PRIMARY KEY, n int)""")
    feed = Feed("birds", {"name": cql_type, "n": "int"})
    for said, numbers, waiting in [
        ([feed.put(first, 1), feed.put(second, 2)], [1], 1),
        ([feed.delete(second)], [1], 0),
        ([feed.put(second, 3)], [1], 1),
        ([feed.put(first, 4)], [4], 1),
        ([feed.delete(first)], [3], 0),
        ([feed.put(first, 5), feed.delete(second), MARK], [5], 0),
        ([scan("begin", 5), feed.put(second, 6), scan("end", 5)], [6], 0),
        ([feed.delete(second)], [], 0),
    ]:
        sink = old.sink(feed)
        sink.write([feed.batch(*said)])
        assert "a row of shop.birds waits" in old.said[0]
        sink.finish()
        assert ([n for (n,) in old.run("SELECT n FROM birds")], sink.waiting) == (numbers, waiting), said
    assert old.run("SELECT * FROM ouro_follow.claims") == []


def test_a_read_only_database_with_types_of_another_schema_and_its_own_characters(old: Old) -> None:
    database = old.server.new_database(
        """CREATE SCHEMA "Far"; CREATE EXTENSION ltree SCHEMA "Far"; CREATE TYPE "Far".side AS ENUM ('l');
        CREATE DOMAIN hand AS "Far".side;
        CREATE TABLE paths (path "Far".ltree, hand hand, sign text UNIQUE, PRIMARY KEY (path, hand))""",
        encoding="EUC_JP",
    )
    old.run(f"ALTER DATABASE {database} SET default_transaction_read_only = on")
    feed = Feed("paths", {"path": "text", "hand": "text", "sign": "text"}, key=("path", "hand"))
    sink = old.sink(feed, url=old.server.url(database))
    sink.write(
        [feed.batch(feed.put("a.b", "l", "\uff5e\u2460"), feed.put("a", "l", ""), feed.put("c", "l", "😀"))]
    )
    sink.write([feed.batch(feed.delete("a", "l"))])
    found = old.server.run(database, "SELECT encode(convert_to(sign, 'EUC_JP'), 'hex') FROM paths")
    assert (found, sink.waiting) == ([("a1c1ada1",)], 1)


def test_no_sequence_stays_behind_rows_that_no_event_has_named(old: Old) -> None:
    old.run("""CREATE SEQUENCE down INCREMENT -1; CREATE SEQUENCE few MAXVALUE 50;
        CREATE TABLE users (id serial, a int DEFAULT nextval('down'), b numeric(5,1) DEFAULT nextval('few'));
        INSERT INTO users VALUES (7, -4, 20), (3, 9, 60)""")
    old.sink(users()).finish()
    assert old.run("INSERT INTO users DEFAULT VALUES RETURNING *") == [(8, -5, 21)]


def test_a_new_column_does_not_vanish_behind_one_that_the_plan_has_renamed(old: Old) -> None:
    old.run(USERS)
    feed = Feed("users", {"id": "int", "address": "text", "mail": "text"})
    table = Table("users", "users", ("id",), ("id",), (Column("address", "text", "mail"),))
    with pytest.raises(FollowProblem, match="both address and mail"):
        old.sink(feed, plan=Plan("", "shop", (table,))).write([feed.batch(feed.put(1, "a", "b"))])


def test_the_exit_code_answers_for_all_tables_that_were_asked_for(
    old: Old, node: NodeProcess, tmp_path: Path, capfd: Any
) -> None:
    old.run("CREATE TABLE things (id int PRIMARY KEY); INSERT INTO things VALUES (0), (1)")
    path = there_and_back(old.server, old.name, node, tmp_path, str, "SELECT * FROM things ORDER BY id")
    keyspace, back = plan_file.read(path).keyspace, ("--plan", path, "--to", old.server.url(old.name))
    old.run("CREATE TABLE later (id int PRIMARY KEY)")
    cql(node, f"CREATE TABLE {keyspace}.later (id int PRIMARY KEY)")
    assert [follow(node, *back, *names) for names in ([], [keyspace], [f"{keyspace}.things"])] == [1, 1, 0]
    assert "later is left out: the plan doesn't have it" in capfd.readouterr().err
    cql(node, f"ALTER TABLE {keyspace}.later WITH cdc = true")
    assert [follow(node, *back), follow(node, *back, keyspace)] == [1, 0]


@pytest.mark.parametrize("declared", ["numeric", "numeric(5,2)"])
def test_decimals_that_are_one_key_of_the_cluster_are_one_row(
    old: Old, node: NodeProcess, declared: str
) -> None:
    old.run(f"CREATE TABLE sizes (id int, size {declared}, n int, PRIMARY KEY (id, size))")
    keyspace = new_keyspace(
        node, "CREATE TABLE sizes (id int, size decimal, n int, PRIMARY KEY (id, size)) WITH cdc = true"
    )
    for statement, rows in [
        ("UPDATE {}.sizes SET n = 1 WHERE id = 1 AND size = 1.50", [(1,)]),
        ("UPDATE {}.sizes SET n = 2 WHERE id = 1 AND size = 1.5", [(2,)]),
        ("DELETE FROM {}.sizes WHERE id = 1 AND size = 1.500", []),
    ]:
        cql(node, statement.format(keyspace))
        assert follow(node, keyspace, "--to", old.server.url(old.name)) == 0
        assert old.run("SELECT n FROM sizes") == rows


# Import, and back

VALUES = {
    "smallint": ["-32768"],
    "bigint": ["9223372036854775807"],
    "oid": ["4294967295"],
    "real": ["0.1", "NaN", "-0", "3.4028235e38", "1e-45"],
    "float8": ["0.1", "-Infinity", "-0", "5e-324"],
    "numeric": ["1.500", "1e40", "-0.00000000000000000001"],
    "numeric(5,2)": ["1.5"],
    "numeric(30)": ["NaN", "5"],
    "money": ["-1234.56"],
    "boolean": ["t", "f"],
    "bytea": ["", "\\x00ff5c"],
    "text": ["", "NULL", "a'\"\\\n\t%s 😀"],
    "char(4)": ["a"],
    '"char"': ["x"],
    "uuid": ["123e4567-e89b-12d3-a456-426614174000"],
    "inet": ["10.0.0.1", "::1", "::ffff:1.2.3.4"],
    "cidr": ["10.0.0.0/8"],
    "macaddr": ["08:00:2b:01:02:03"],
    "date": ["2024-02-29", "0044-03-15 BC", "12345-01-01"],
    "time": ["23:59:59.999999"],
    "timetz": ["10:00+05:30"],
    "timestamp": ["2024-07-01 12:00:00.123456", "1969-12-31 23:59:59.999999", "0002-01-01"],
    "timestamptz": ["2024-07-01 12:00:00.000001+02", "9999-12-31 23:59:59.999999+00"],
    "timestamptz(3)": ["infinity", "2024-01-01 00:00:00.5+00"],
    "interval": ["0", "1 year 2 mons 3 days 100:00:00.000001", "-1 mon -1 day -00:00:01.5"],
    "interval day": ["1 mon -1 day"],
    "json": ['{"a":  1, "a": 2}', "null", '"text"'],
    "jsonb": ['{"a": [1.50, null]}', '"text"'],
    "xml": ["<a/><b/>"],
    "bit(3)": ["101"],
    "tsvector": ["a:1 b:2"],
    "point": ["(1.5,2)"],
    "tstzrange": ["[2024-01-01,2025-01-01)", "empty"],
    "mood": ["so so"],
    "pair": ['(1,"a ""b")'],
    "document": ['{"a": 1}'],
    "int[]": ["{}", "{1,2}"],
    "bigint[]": ["{1,NULL}", "{{1,2},{3,4}}", "[0:0]={1}"],
    "text[]": ['{"","NULL","a,b","\\"\\\\"}'],
    "bytea[]": ['{"\\\\x00ff"}'],
    "numeric[]": ["{1.50}"],
    "money[]": ["{1.50}"],
    "boolean[]": ["{t,f}"],
    "date[]": ["{2024-01-01}"],
    "timestamp[]": ['{"2024-01-01 00:00:00.000001"}'],
    "timestamp(3)[]": ['{"2024-01-01 00:00:00.001"}'],
    "interval[]": ['{"1 day",0}'],
    "jsonb[]": ['{"{\\"a\\": 1}"}'],
    "mood[]": ['{"so so"}'],
    "pair[]": ['{"(1,a)"}'],
    "box[]": ["{(1,1),(0,0);(2,2),(0,0)}"],
}


def there_and_back(
    server: Postgres, database: str, node: NodeProcess, folder: Path, edit: Callable[[str], str], rows: str
) -> Path:
    """Import the table ``things``, spoil it in PostgreSQL, and follow: the query has to give what it gave."""
    path, keyspace = folder / "plan.toml", f"moved_{next(_numbers)}"
    assert run(["import", server.url(database), "--plan", str(path), "--keyspace", keyspace]) == 0
    path.write_text(edit(path.read_text()))
    assert run(["import", str(path), "--hosts", f"{node.host}:{node.port}"]) == 0
    cql(node, *(f"ALTER TABLE {keyspace}.{one.name} WITH cdc = true" for one in plan_file.read(path).tables))
    # Not before the switch.
    assert follow(node, "--plan", path, "--to", server.url(database)) == 2
    assert run(["import", str(path), "--switch", "--hosts", f"{node.host}:{node.port}"]) == 0
    before = server.run(database, rows)
    server.run(database, "DELETE FROM things WHERE id > 0; UPDATE things SET id = -1")
    has_keyless = len(plan_file.read(path).tables) > 1
    assert follow(node, "--plan", path, "--to", server.url(database)) == int(has_keyless)
    assert server.run(database, rows) == before
    return path


def test_every_type_returns_with_its_value(postgres: Postgres, node: NodeProcess, tmp_path: Path) -> None:
    columns = ", ".join(f'"C {number}" {type_}' for number, type_ in enumerate(VALUES))
    database = postgres.new_database(f"""
        CREATE TYPE mood AS ENUM ('so so'); CREATE TYPE pair AS (a int, b text); CREATE DOMAIN document AS jsonb;
        CREATE TABLE things (id int, at timestamptz DEFAULT now(), {columns}, PRIMARY KEY (id, at));
        CREATE TABLE keyless (a int); INSERT INTO keyless VALUES (1), (1)""")
    for number, row in enumerate([*itertools.zip_longest(*VALUES.values()), [None] * len(VALUES)]):
        postgres.run(database, f"INSERT INTO things VALUES ({number}, DEFAULT{', %s' * len(row)})", row)
    each = ", ".join(f'"C {number}"::text' for number in range(len(VALUES)))
    there_and_back(postgres, database, node, tmp_path, str, f"SELECT id, at, {each} FROM things ORDER BY id")
    assert postgres.run(database, "SELECT * FROM keyless") == [(1,), (1,)]


@pytest.mark.parametrize("encoding", ["SQL_ASCII", "LATIN1"])
def test_zones_and_encodings_of_the_plan_are_undone(
    postgres: Postgres, node: NodeProcess, tmp_path: Path, encoding: str
) -> None:
    text = f"convert_from('\\x80e4', '{encoding}')"
    database = postgres.new_database(
        f"""CREATE TABLE things (id int PRIMARY KEY, at timestamp, western text, raw text);
        INSERT INTO things VALUES (0, '2024-01-01 00:30:00.000001', {text}, {text}), (1, '2024-10-27 02:30', '', '')""",
        encoding=encoding,
    )
    edits = {
        "at": '{ type = "timestamp", zone = "Europe/Berlin" }',
        "western": '{ type = "text", encoding = "cp1252" }',
        "raw": '"blob"',
    }

    def edit(plan: str) -> str:
        named = [(line.partition(" = ")[0], line) for line in plan.splitlines()]
        assert edits.keys() <= dict(named).keys()
        return "\n".join(f"{name} = {edits[name]}" if name in edits else line for name, line in named)

    rows = "SELECT id, at, md5(western), md5(raw) FROM things ORDER BY id"
    there_and_back(postgres, database, node, tmp_path, edit, rows)


def test_a_table_of_cql_goes_into_the_nearest_types(
    postgres: Postgres, node: NodeProcess, capfd: Any
) -> None:
    database = postgres.new_database("""CREATE TYPE place AS (zip int, city text);
        CREATE TABLE people (id numeric PRIMARY KEY, home place, pair place, tags text[], prices jsonb, n smallint)""")
    cql(
        node,
        "CREATE KEYSPACE native WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
        "CREATE TYPE native.place (city text, zip int)",
        """CREATE TABLE native.people (id varint PRIMARY KEY, home frozen<place>, pair tuple<int, text>, tags set<text>,
            prices map<text, int>, n int) WITH cdc = true""",
        """INSERT INTO native.people (id, home, pair, tags, prices)
            VALUES (1, {city: 'a, "b"', zip: 5}, (null, 'c'), {'x', 'y'}, {'tea': 2})""",
        "INSERT INTO native.people (id, n) VALUES (2, 100000)",
    )
    assert follow(node, "native", "--to", postgres.url(database)) == 1
    assert "1 refused by PostgreSQL" in capfd.readouterr().err
    found = postgres.run(database, "SELECT (home).*, (pair).*, tags, prices FROM people")
    assert found == [(5, 'a, "b"', None, "c", ["x", "y"], {"tea": 2})]


def test_each_version_computes_its_generated_columns(each_postgres: Postgres) -> None:
    old, feed = Old(each_postgres, each_postgres.new_database()), users()
    kind = "VIRTUAL" if int(old.run("SHOW server_version_num")[0][0]) >= 180_000 else "STORED"
    old.run(f"""CREATE TABLE users (id int PRIMARY KEY, mail text GENERATED ALWAYS AS (id::text) {kind});
        INSERT INTO users VALUES (1), (2)""")
    sink = old.sink(feed)
    sink.write([feed.batch(scan("begin", 5), feed.put(1, "1"), feed.put(3, None), scan("end", 5))])
    sink.close()
    assert old.run(ALL_USERS) == [(1, "1"), (3, "3")]
