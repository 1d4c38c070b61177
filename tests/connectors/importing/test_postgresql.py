"""PostgreSQL as a source, without a cluster. If these fail, an import changes a value, or misses a row or a change."""

from __future__ import annotations

import math
import threading
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing
from decimal import Decimal
from pathlib import Path
from typing import Any

import msgspec
import pytest
from tests.harness.postgres import Postgres
from tests.harness.ring import eventually

from ourodb.base import limits
from ourodb.connectors.importing.plan import Column, Table
from ourodb.connectors.importing.source import (
    ROW_NUMBER,
    Change,
    Log,
    Reached,
    SourceTable,
    Truncated,
    open_source,
)
from ourodb.connectors.importing.values import Converter, column_type
from ourodb.connectors.problems import ImportProblem, LogLost, SchemaChanged, SourceAway, Unfit
from ourodb.cql.types import Duration
from ourodb.cql.types.civil import DATE_EPOCH

pytestmark = pytest.mark.slow

LARGE = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 500) n)"
"""A text that is stored apart from its row."""


def planned(found: SourceTable) -> Table:
    columns = [Column(one.name, one.cql_type, one.name) for one in found.columns]
    columns += [
        Column(f"{one.name}_us", "smallint", one.name, "microseconds")
        for one in found.columns
        if one.has_microseconds
    ]
    return Table(found.name, found.name, found.key, found.key, tuple(columns))


def with_column(table: Table, name: str, **changes: str) -> Table:
    columns = tuple(
        msgspec.structs.replace(one, **changes) if one.name == name else one for one in table.columns
    )
    return msgspec.structs.replace(table, columns=columns)


class Database:
    def __init__(self, server: Postgres, folder: Path, statements: str, encoding: str) -> None:
        self.server, self.folder = server, folder
        self.name = server.new_database(statements, encoding=encoding)
        self.source = open_source(server.url(self.name))
        self.description = self.source.describe()
        self.tables = {one.name: planned(one) for one in self.description.tables}
        self.log: Log | None = None

    @property
    def version(self) -> int:
        return int(self.run("SHOW server_version_num")[0][0]) // 10_000

    def run(self, statements: str) -> list[tuple[Any, ...]]:
        return self.server.run(self.name, statements)

    def rows(self, table: Table, rows_each: int = 1000) -> list[list[Any]]:
        parts = self.source.parts(table, rows_each)
        return [list(row) for part in parts for batch in self.source.read(table, part) for row in batch]

    def begin(self, *tables: Table) -> None:
        self.log = self.source.log(self.name, tables or list(self.tables.values()), str(self.folder))
        self.position = self.log.begin()

    def changes(self) -> list[Any]:
        """Since the last call; a position is among them only if it has stale tables."""
        assert self.log is not None
        events = list(self.log.changes(self.position, until_now=True))
        self.position = events[-1].position
        return [one for one in events if not isinstance(one, Reached) or one.stale]


@pytest.fixture
def database(each_postgres: Postgres, tmp_path: Path) -> Iterator[Callable[..., Database]]:
    made: list[Database] = []

    def make(statements: str, encoding: str = "UTF8") -> Database:
        made.append(Database(each_postgres, tmp_path, statements, encoding))
        return made[-1]

    yield make
    for one in made:
        one.source.close()
        if one.log is not None:
            one.log.drop()


def cell(type_: str, value: Any) -> bytes:
    return value if isinstance(value, bytes) else column_type(type_).encode(value)


def day(number: int) -> bytes:
    return (DATE_EPOCH + number).to_bytes(4, "big")


VALUES = [
    ("bigint", "-9223372036854775808", "bigint", -(2**63)),
    ("oid", "4294967295", "bigint", 2**32 - 1),
    (
        "numeric",
        "-12345678901234567890.0123456789000",
        "decimal",
        Decimal("-12345678901234567890.0123456789000"),
    ),
    ("numeric", "NaN", "text", "NaN"),
    ("numeric", "-Infinity", "text", "-Infinity"),
    ("money", "-1234567.05", "decimal", Decimal("-1234567.05")),
    ("real", "0.1", "float", bytes.fromhex("3dcccccd")),
    ("real", "7.038531e-26", "float", bytes.fromhex("15ae43fd")),
    ("float8", "0.30000000000000004", "double", 0.1 + 0.2),
    ("float8", "-0", "double", -0.0),
    ("float8", "NaN", "double", math.nan),
    ("real", "-Infinity", "float", -math.inf),
    ("bool", "false", "boolean", False),
    ("text", "", "text", ""),
    ("char(4)", "ä\\", "text", "ä\\  "),
    ("bytea", "\\x00ff5c", "blob", b"\x00\xff\\"),
    ("uuid", "00000000-0000-0000-0000-00000000002a", "uuid", uuid.UUID(int=42)),
    ("inet", "10.0.0.1", "inet", bytes([10, 0, 0, 1])),
    ("inet", "10.0.0.1/8", "text", "10.0.0.1/8"),
    ("date", "1970-02-01", "date", day(31)),
    ("date", "0001-12-31 BC", "date", day(-719_163)),
    ("date", "10000-01-01", "date", day(2_932_897)),
    ("date", "infinity", "text", "infinity"),
    ("time", "00:00:01.000002", "time", (1_000_002_000).to_bytes(8, "big")),
    ("time", "24:00", "text", "24:00:00"),
    ("timetz", "12:00+05:30", "text", "12:00:00+05:30"),
    ("timestamptz(3)", "1970-01-01 05:30:00.5+05:30", "timestamp", (500).to_bytes(8, "big")),
    ("timestamp", "1969-12-31 23:59:59.999001", "timestamp", b"\xff" * 8),
    ("timestamptz", "0044-03-15 12:00+00 BC", "text", "0044-03-15 12:00:00+00 BC"),
    ("timestamp", "-infinity", "text", "-infinity"),
    ("interval", "1 year 2 mons 3 days 100:00:00.5", "duration", Duration(14, 3, 360_000_500_000_000)),
    ("interval", "-1 day -00:00:01", "duration", Duration(0, -1, -(10**9))),
    ("interval", "0", "duration", Duration(0, 0, 0)),
    ("interval", "1 mon -1 day", "text", "1 mon -1 days"),
    ("int[]", "{}", "frozen<list<int>>", []),
    ("text[]", '{"a,b","NULL","","\\"\\\\{",ü}', "frozen<list<text>>", ["a,b", "NULL", "", '"\\{', "ü"]),
    ("bytea[]", '{"\\\\x00"}', "frozen<list<blob>>", [b"\x00"]),
    ("mood[]", "{sad}", "frozen<list<text>>", ["sad"]),
    ("price[]", "{1.50}", "frozen<list<decimal>>", [Decimal("1.50")]),
    ("timestamp[]", "{2020-01-01 00:00:00.000001}", "frozen<list<text>>", ["2020-01-01 00:00:00.000001"]),
    ("int[]", "{1,NULL}", "text", "{1,NULL}"),
    ("text[]", "{{a},{b}}", "text", "{{a},{b}}"),
    ("int[]", "[0:0]={1}", "text", "[0:0]={1}"),
    ("box[]", "{(1,1),(0,0);(2,2),(1,1)}", "text", "{(1,1),(0,0);(2,2),(1,1)}"),
    ("mood", "sad", "text", "sad"),
    ("price", "1.5", "decimal", Decimal("1.50")),
    ("pair", "(1,)", "text", "(1,)"),
    ("int4range", "[1,5]", "text", "[1,6)"),
    ("tstzrange", "[2020-01-01 01:00+01,)", "text", '["2020-01-01 00:00:00+00",)'),
    ("json", '{"a": 1e400,  "a": null}', "text", '{"a": 1e400,  "a": null}'),
    ("jsonb", "null", "text", "null"),
    ("varbit", "0010", "text", "0010"),
]


def test_each_type_keeps_its_value_in_the_copy_and_in_the_log(database: Callable[..., Database]) -> None:
    values = ", ".join(f"$${one[1]}$$" for one in VALUES)
    db = database(
        f"""CREATE TYPE mood AS ENUM ('sad'); CREATE DOMAIN price AS numeric(5, 2); CREATE TYPE pair AS (a int, b int);
        CREATE TABLE t (id int PRIMARY KEY, {", ".join(f"c{n} {one[0]}" for n, one in enumerate(VALUES))});
        INSERT INTO t VALUES (1, {values})"""
    )
    for setting in ("TimeZone = 'Asia/Kolkata'", "DateStyle = German", "IntervalStyle = sql_standard"):
        db.run(f"ALTER DATABASE {db.name} SET {setting}")
    db.run(
        f"ALTER DATABASE {db.name} SET bytea_output = escape; ALTER DATABASE {db.name} SET extra_float_digits = 0"
    )
    db.source.close()
    table = db.tables["t"]
    db.begin()
    db.run("UPDATE t SET id = 1; INSERT INTO t (id) VALUES (2)")
    cells = Converter(table).cells
    copied = sorted(map(cells, db.rows(table)), key=lambda row: row[0])
    assert [
        (one[:2], column.type, found)
        for one, column, found in zip(VALUES, table.columns[1:], copied[0][1:], strict=False)
    ] == [(one[:2], one[2], cell(*one[2:])) for one in VALUES]
    assert copied[0][len(VALUES) + 1 :] == [b"\x00\x01"]
    assert set(copied[1][1:]) == {None}
    assert [cells(list(one.new.values())) for one in db.changes()] == copied


def test_a_later_value_that_its_type_lacks_is_rejected_until_the_plan_says_text(
    database: Callable[..., Database],
) -> None:
    odd = [
        one
        for one in VALUES
        if one[2] == "text"
        and one[0]
        in ("numeric", "date", "time", "timestamp", "timestamptz", "inet", "interval", "int[]", "text[]")
    ]
    db = database(
        f"CREATE TABLE t (id int PRIMARY KEY, {', '.join(f'c{n} {one[0]}' for n, one in enumerate(odd))})"
    )
    table = db.tables["t"]
    db.run("; ".join(f"INSERT INTO t (id, c{n}) VALUES ({n}, '{one[1]}')" for n, one in enumerate(odd)))
    for n, row in enumerate(db.rows(table)):
        with pytest.raises(Unfit, match=f'c{n}: .*"text"'):
            Converter(table).cells(row)
    for n in range(len(odd)):
        table = with_column(table, f"c{n}", type="text")
    assert [row[row[0] + 1] for row in db.rows(table)] == [one[3] for one in odd]


@pytest.mark.parametrize(("encoding", "plain"), [("LATIN1", "ä"), ("SQL_ASCII", b"\xe4")])
def test_other_encodings_and_odd_names(database: Callable[..., Database], encoding: str, plain: Any) -> None:
    db = database(
        """CREATE SCHEMA "Süd"; CREATE TABLE "Süd"."a ""%s' b" ("Schlüssel" text PRIMARY KEY, "select" text)""",
        encoding,
    )
    [table] = db.tables.values()
    assert table.source == "Süd.a \"%s' b"
    db.begin(table)
    db.run(
        f"""INSERT INTO "Süd"."a ""%s' b" SELECT key, convert_from('\\xe4', '{encoding}')
        FROM unnest(ARRAY['a', 'ö''\\', 'ü']) key"""
    )
    rows = [[key, plain] for key in ("a", "ö'\\", "ü")]
    assert db.rows(table, 1) == rows
    assert [list(one.new.values()) for one in db.changes()] == rows
    table = with_column(table, "select", encoding="cp1251")
    assert Converter(table).cells(db.rows(table)[0])[1] == "д".encode()


def test_parts_hold_each_row_once_also_later_ones(database: Callable[..., Database]) -> None:
    db = database(
        """CREATE TABLE t (a text, b timestamptz, PRIMARY KEY (b, a) INCLUDE (c), c int);
        INSERT INTO t SELECT n % 7, to_timestamp(n / 7 * 1.000001), n FROM generate_series(1, 100) n;
        CREATE TABLE loose (a int); INSERT INTO loose SELECT 7 FROM generate_series(1, 30)"""
    )
    table = db.tables["t"]
    parts = db.source.parts(table, 30)
    assert [part.rows for part in parts] == [30, 30, 30, 10]
    db.run("INSERT INTO t VALUES ('', '1900-01-01', 0), ('', '2100-01-01', 101)")
    assert sorted(row[2] for part in parts for rows in db.source.read(table, part) for row in rows) == [
        *range(102)
    ]
    assert db.rows(db.tables["loose"], 5) == [[7, n] for n in range(1, 31)]


def test_large_rows_come_in_small_batches(
    database: Callable[..., Database], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "IMPORT_BATCH_BYTES_MAX", 10_000)
    db = database("CREATE TABLE t AS SELECT n, repeat('x', 2000) FROM generate_series(1, 50) n")
    [table] = db.tables.values()
    assert max(map(len, db.source.read(table, *db.source.parts(table, 100)))) == 4


def test_row_security_stops_the_copy(database: Callable[..., Database]) -> None:
    db = database(
        """CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); ALTER TABLE t ENABLE ROW LEVEL SECURITY;
        CREATE POLICY few ON t USING (id = 1); CREATE ROLE clerk LOGIN PASSWORD 's3 cr@t'; GRANT SELECT ON t TO clerk"""
    )
    address = db.server.url(db.name, "clerk")
    with (
        closing(open_source(address, "wr0ng")) as source,
        pytest.raises(ImportProblem, match="PASSWORD") as refused,
    ):
        source.describe()
    assert not isinstance(refused.value, SourceAway)
    assert "wr0ng" not in str(refused.value)
    with closing(open_source(address, "s3 cr@t")) as source:
        assert any("BYPASSRLS" in note for note in source.describe().notes)
        with pytest.raises(ImportProblem, match="BYPASSRLS"):
            list(source.read(db.tables["t"], *db.source.parts(db.tables["t"], 10)))
        with pytest.raises(
            ImportProblem, match=r'(?s)ALTER ROLE "clerk" REPLICATION.*GRANT CREATE.*GRANT "postgres"'
        ):
            source.log("clerk", [db.tables["t"]], str(db.folder)).begin()


def test_the_description_has_queries_and_leftovers(database: Callable[..., Database]) -> None:
    db = database(
        """CREATE EXTENSION pg_stat_statements; SELECT pg_stat_statements_reset();
        CREATE TABLE t (id serial PRIMARY KEY, a int CHECK (a > 0));
        CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END';
        CREATE TRIGGER touch BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f(); CREATE VIEW v AS SELECT 1;
        CREATE SEQUENCE "Down" INCREMENT -2; INSERT INTO t (a) VALUES (1), (2);
        SELECT id FROM t WHERE a = 1; SELECT id FROM t WHERE a = 2; ANALYZE t"""
    )
    db.rows(db.tables["t"])
    found = db.source.describe()
    assert [(one.text, one.calls) for one in found.queries] == [("SELECT id FROM t WHERE a = $1", 2)]
    assert sorted((one.kind, one.name) for one in found.leftovers) == [
        ("check", "t_a_check"), ("routine", "f"), ("sequence", "Down"), ("sequence", "id"), ("trigger", "touch"),
        ("view", "v"),
    ]  # fmt: skip
    assert (found.tables[0].rows, found.tables[0].columns[1].distinct) == (2, 2)
    assert db.source.next_values() == {"Down": -1, "t.id": 3}


# The log


def test_partitions_are_one_table_and_heirs_are_their_own(database: Callable[..., Database]) -> None:
    db = database(
        """CREATE TABLE t (id int PRIMARY KEY, a text) PARTITION BY RANGE (id);
        CREATE TABLE low (a text, id int NOT NULL); ALTER TABLE t ATTACH PARTITION low FOR VALUES FROM (0) TO (10);
        CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE heir () INHERITS (parent);
        INSERT INTO t VALUES (1, 'a'); INSERT INTO parent VALUES (1); INSERT INTO heir VALUES (1)"""
    )
    assert {name: db.rows(one) for name, one in db.tables.items()} == {
        "heir": [[1, 1]],
        "parent": [[1]],
        "t": [[1, "a"]],
    }
    db.begin(db.tables["t"], db.tables["parent"])
    db.run(
        "CREATE TABLE high PARTITION OF t FOR VALUES FROM (10) TO (20); UPDATE t SET id = 11; DELETE FROM heir"
    )
    assert db.changes() == [Change("t", {"id": 1}, None, "t"), Change("t", None, {"id": 11, "a": "a"}, "t")]
    db.run("TRUNCATE high")
    assert [one.stale for one in db.changes()] == [("t",)]
    db.run("TRUNCATE t, parent")
    assert db.changes() == [Truncated("t"), Truncated("parent")]


@pytest.mark.parametrize("identity", ["DEFAULT", "FULL"])
def test_a_new_key_keeps_large_and_generated_values(database: Callable[..., Database], identity: str) -> None:
    db = database(
        f"""CREATE TABLE t (id int PRIMARY KEY, body text, twice int GENERATED ALWAYS AS (2 * id) STORED);
        ALTER TABLE t REPLICA IDENTITY {identity}; INSERT INTO t VALUES (1, {LARGE})"""
    )
    [(body,)] = db.run("SELECT body FROM t")
    db.begin()
    db.run("UPDATE t SET id = 2")
    db.run("UPDATE t SET id = 3")
    is_logged = identity == "FULL" and db.version >= 18
    assert [(one.old, one.new) for one in db.changes()] == [
        ({"id": 1}, {"id": 2, "body": body, "twice": 4} if is_logged else None),
        ({"id": 2}, {"id": 3, "body": body, "twice": 6}),
    ]


def test_the_source_can_still_write_tables_that_are_not_followed(database: Callable[..., Database]) -> None:
    db = database(
        """CREATE TABLE shifted (id int PRIMARY KEY DEFERRABLE); CREATE UNLOGGED TABLE cache (id int PRIMARY KEY);
        CREATE TABLE named (id int NOT NULL UNIQUE);
        INSERT INTO shifted VALUES (1), (2); INSERT INTO cache VALUES (1); INSERT INTO named VALUES (1)"""
    )
    assert [note.split()[2] for note in db.description.notes if "leaves" in note] == ["cache", "shifted"]
    with pytest.raises(ImportProblem, match=r'again:\s+ALTER TABLE "public"."named" REPLICA IDENTITY FULL;$'):
        db.begin()
    db.run("CREATE TABLE loose (id int)")
    with pytest.raises(ImportProblem, match="loose can't be followed, because it has no unique key"):
        db.begin(msgspec.structs.replace(db.tables["named"], source="loose"))
    db.run("UPDATE named SET id = 2; ALTER TABLE named REPLICA IDENTITY FULL")
    db.begin()
    db.run("UPDATE shifted SET id = id + 1; DELETE FROM cache; DELETE FROM named")
    assert db.changes() == [Change("named", {"id": 2}, None, "named")]


def test_the_log_has_what_was_open_or_not_on_disk(database: Callable[..., Database]) -> None:
    db = database("CREATE TABLE t (id int PRIMARY KEY)")
    with closing(db.server.connect(db.name)) as writer:
        writer.cursor().execute("SET synchronous_commit = off; BEGIN; INSERT INTO t VALUES (1)")
        beginning = threading.Thread(target=db.begin)
        beginning.start()
        eventually(lambda: db.run("SELECT FROM pg_locks WHERE NOT granted"), "a slot that waits")
        writer.cursor().execute("COMMIT")
        beginning.join()
        assert db.rows(db.tables["t"]) == [[1]]
        writer.cursor().execute("INSERT INTO t VALUES (2)")
        assert [one.new for one in db.changes()] == [{"id": 2}]


def test_all_is_confirmed_before_psycopg2_could_confirm_it(
    database: Callable[..., Database], monkeypatch: pytest.MonkeyPatch
) -> None:
    """It confirms keepalives by itself after a change that lies before the position which it was told."""
    monkeypatch.setattr(limits, "IMPORT_REACHED_S", 1000)
    db = database("CREATE TABLE t (id int PRIMARY KEY)")
    db.begin()
    with closing(db.server.connect(db.name)) as early:
        early.cursor().execute("BEGIN; INSERT INTO t VALUES (3)")
        db.run("INSERT INTO t VALUES (1)")
        db.changes()
        db.run("INSERT INTO t VALUES (2)")
        early.cursor().execute("COMMIT")
    seen = []
    for event in db.log.changes(db.position, until_now=True):
        seen.append(event.new["id"] if isinstance(event, Change) else "confirmed")
        db.log.confirm(event.position if isinstance(event, Reached) else db.position)
    assert seen[:3] == [2, "confirmed", 3]


@pytest.mark.parametrize(
    ("statements", "words"),
    [
        ("ALTER TABLE t ADD b int DEFAULT 1", "has a new column b"),
        ("ALTER TABLE t ADD b int; INSERT INTO t VALUES (1); ALTER TABLE t DROP b", "has a new column b"),
        ("ALTER TABLE t ALTER id TYPE bigint", "has another type for id"),
        ("DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY)", "dropped or renamed"),
    ],
)
def test_a_changed_schema_stops_the_log(
    database: Callable[..., Database], statements: str, words: str
) -> None:
    db = database("CREATE TABLE t (id int PRIMARY KEY)")
    db.begin()
    db.run(statements)
    with pytest.raises(SchemaChanged, match=words):
        db.changes()


def test_other_tables_let_the_slot_advance_and_a_lost_slot_is_noticed(
    database: Callable[..., Database],
) -> None:
    db = database("CREATE TABLE t (id int PRIMARY KEY)")
    db.begin()
    [(end,)] = db.run("CREATE TABLE other AS SELECT 1; SELECT pg_current_wal_insert_lsn()")
    advanced = (
        f"SELECT FROM pg_replication_slots WHERE database = '{db.name}' AND confirmed_flush_lsn >= '{end}'"
    )
    with closing(db.log.changes(db.position)) as events:
        eventually(
            lambda: db.log.confirm(next(events).position) or db.run(advanced), "a slot that has advanced"
        )
    db.log.drop()
    assert db.run("SELECT FROM pg_publication") == []
    with pytest.raises(LogLost, match="no replication slot"):
        db.changes()


def test_an_invalid_index_is_no_key(database: Callable[..., Database]) -> None:
    one = database(
        """CREATE TABLE t (id int NOT NULL) PARTITION BY LIST (id); CREATE TABLE p PARTITION OF t DEFAULT;
        INSERT INTO t VALUES (1), (1); CREATE UNIQUE INDEX ON ONLY t (id)"""
    )
    assert one.tables["t"].source_key == (ROW_NUMBER,)
