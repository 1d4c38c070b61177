"""MariaDB or MySQL as a source. If these fail, an import changes a value, or misses a row or a change."""

from __future__ import annotations

import json
import random
import struct
import threading
import tracemalloc
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from tests.connectors.importing.imports import Import, Lines, new_name
from tests.harness.mariadb import MariaDB
from tests.harness.mirror import Mirror
from tests.harness.ring import eventually

from ourodb.base import limits
from ourodb.connectors.importing.plan import Plan
from ourodb.connectors.importing.source import ROW_NUMBER, Change, Notice, Reached, Truncated, open_source
from ourodb.connectors.importing.values import Converter, column_type
from ourodb.connectors.problems import (
    ImportProblem,
    LogLost,
    SchemaChanged,
    SourceAway,
    Unfit,
    Withheld,
)
from ourodb.cql.types import Duration

pytestmark = pytest.mark.slow

LAX = "SET sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+02:00';"
TABLE = "CREATE TABLE t (id INT PRIMARY KEY, v TEXT); INSERT INTO t VALUES (1, 'a'), (2, 'b');"


class Database(Mirror):
    def __init__(self, server: MariaDB, folder: Path, statements: str, options: dict[str, str]) -> None:
        self.server = server
        self.name = server.new_database(LAX + statements)
        super().__init__(server.url(self.name), folder, options)

    def run(self, statements: str) -> list[Any]:
        return self.server.run(self.name, LAX + statements)

    @contextmanager
    def setting(self, name: str, value: str) -> Iterator[None]:
        self.run(f"SET GLOBAL {name} = {value}")
        try:
            yield
        finally:
            self.run(f"SET GLOBAL {name} = {self.server.settings.get(name, 'DEFAULT')}")


Make = Callable[..., Database]


@pytest.fixture(params=["mariadb", pytest.param("mysql", marks=pytest.mark.slow)])
def server(request: pytest.FixtureRequest) -> MariaDB:
    return request.getfixturevalue(request.param)


@pytest.fixture
def database(server: MariaDB, tmp_path: Path) -> Iterator[Make]:
    made: list[Database] = []
    yield (
        lambda statements, **options: made.append(Database(server, tmp_path, statements, options)) or made[-1]
    )
    for one in made:
        one.close()


def ms(*moment: int) -> int:
    return round(datetime(*moment, tzinfo=UTC).timestamp() * 1000)


def day(*numbers: int) -> bytes:
    return (2**31 + (date(*numbers) - date(1970, 1, 1)).days).to_bytes(4)


HOUR_NS = 3_600 * 10**9
AN_ID = "123e4567-e89b-12d3-a456-426614170000"
VALUES = [
    ("TINYINT", "-128", "tinyint", -128),
    ("TINYINT UNSIGNED", "255", "smallint", 255),
    ("BOOLEAN", "2", "tinyint", 2),
    ("SMALLINT(5) UNSIGNED ZEROFILL", "65535", "int", 65535),
    ("MEDIUMINT", "-8388608", "int", -(2**23)),
    ("MEDIUMINT UNSIGNED", "16777215", "int", 2**24 - 1),
    ("INT UNSIGNED", "4294967295", "bigint", 2**32 - 1),
    ("BIGINT", "-9223372036854775808", "bigint", -(2**63)),
    ("BIGINT UNSIGNED", "18446744073709551615", "varint", 2**64 - 1),
    ("DECIMAL(65,30)", f"-{'9' * 35}.{'0' * 28}10", "decimal", Decimal(f"-{'9' * 35}.{'0' * 28}10")),
    ("DECIMAL(4,4)", "-0.05", "decimal", Decimal("-0.0500")),
    ("DECIMAL(10,0) ZEROFILL", "7", "decimal", Decimal(7)),
    ("FLOAT", "1.2345678", "float", struct.pack(">f", 1.2345678)),
    ("FLOAT", "16777216", "float", 16777216.0),
    ("FLOAT(7,2)", "0.1", "float", struct.pack(">f", 0.1)),
    ("DOUBLE", "0.30000000000000004e0", "double", 0.1 + 0.2),
    ("DOUBLE", "-1.7976931348623157e308", "double", -1.7976931348623157e308),
    ("DOUBLE(10,2)", "0.25", "double", 0.25),
    ("BIT(1)", "1", "boolean", True),
    ("BIT(10)", "513", "bigint", 513),
    ("BIT(64)", "x'8000000000000001'", "varint", 2**63 + 1),
    ("YEAR", "0", "smallint", 0),
    ("YEAR", "2155", "smallint", 2155),
    ("DATE", "'9999-12-31'", "date", day(9999, 12, 31)),
    ("DATE", "'0000-00-00'", "text", "0000-00-00"),
    ("DATE", "'2024-00-15'", "text", "2024-00-15"),
    ("DATE", "'2023-02-31'", "text", "2023-02-31"),
    ("DATETIME", "'1000-01-01 00:00:01'", "timestamp", ms(1000, 1, 1, 0, 0, 1)),
    ("DATETIME(3)", "'2024-02-29 12:00:00.007'", "timestamp", ms(2024, 2, 29, 12) + 7),
    ("DATETIME(5)", "'0000-00-00'", "text", "0000-00-00 00:00:00.00000"),
    ("TIMESTAMP(1) NULL", "'2024-02-29 14:00:00.5'", "timestamp", ms(2024, 2, 29, 12) + 500),
    ("TIMESTAMP(6) NULL", "'2038-01-19 05:14:07.999999'", "timestamp", ms(2038, 1, 19, 3, 14, 7) + 999),
    ("TIMESTAMP NULL", "0", "text", "0000-00-00 00:00:00"),
    ("TIME(6)", "'23:59:59.999999'", "time", 24 * HOUR_NS - 1000),
    ("TIME", "'838:00:00'", "duration", Duration(0, 34, 22 * HOUR_NS)),
    ("TIME(1)", "'-00:00:00.1'", "duration", Duration(0, 0, -(10**8))),
    ("TIME(4)", "'-25:00:01.0001'", "duration", Duration(0, -1, -HOUR_NS - 10**9 - 10**5)),
    ("CHAR(100)", "' 😀 '", "text", " 😀"),
    ("CHAR(3) CHARSET utf16", "'Ġ '", "text", "Ġ"),
    ("CHAR(3) CHARSET utf32", "'😀'", "text", "😀"),
    ("VARCHAR(300)", "'a\\0 '", "text", "a\0 "),
    ("VARCHAR(9)", "''", "text", ""),
    ("VARCHAR(9) CHARSET latin1", "_latin1 x'e98081'", "text", "é€\x81"),
    ("TINYTEXT CHARSET koi8r", "'Жук?'", "text", "Жук?"),
    ("TEXT CHARSET sjis", "'日本'", "text", "日本"),
    ("MEDIUMTEXT CHARSET gbk", "'中文'", "text", "中文"),
    ("BINARY(4)", "x'2000'", "blob", b" \0\0\0"),
    ("BINARY(2)", "x'2020'", "blob", b"  "),
    ("VARBINARY(4)", "x'ff00'", "blob", b"\xff\0"),
    ("LONGBLOB", "REPEAT(x'fe', 70000)", "blob", b"\xfe" * 70000),
    ("ENUM('a''b', 'c,\\\\d', 'é') CHARSET latin1", "2", "text", "c,\\d"),
    ("ENUM('a''b', 'é') CHARSET latin1", "2", "text", "é"),
    ("ENUM('?', '😀')", "2", "text", "😀"),
    ("ENUM('a')", "'other'", "text", ""),
    ("SET('z', 'é', '😀')", "7", "frozen<set<text>>", ["z", "é", "😀"]),
    ("SET('a')", "''", "frozen<set<text>>", []),
    ("JSON", "'null'", "text", "null"),
    (
        "JSON",
        """'{"a": [1, -70000, 2.5, true, "é\\\\n"], "bb": {}}'""",
        "text",
        '{"a": [1, -70000, 2.5, true, "é\\n"], "bb": {}}',
    ),
    ("POINT", "POINT(1, 2)", "blob", struct.pack("<IBIdd", 0, 1, 1, 1, 2)),
    ("INT AS (c0 + 1) VIRTUAL", "DEFAULT", "int", -127),
]
MARIADB_VALUES = [
    ("YEAR(2)", "2005", "smallint", 2005),
    ("YEAR(2)", "1969", "smallint", 1969),
    ("YEAR(2)", "3000", "smallint", 0),
    ("UUID", f"'{AN_ID}'", "uuid", uuid.UUID(AN_ID)),
    ("INET4", "'192.0.2.0'", "inet", bytes([192, 0, 2, 0])),
    ("INET6", "'2001:db8::'", "inet", bytes.fromhex("20010db8").ljust(16, b"\0")),
    ("TEXT COMPRESSED", "REPEAT('é', 999)", "text", "é" * 999),
    ("VARCHAR(255) CHARSET latin1 COMPRESSED", "'a'", "text", "a"),
    ("TEXT UNIQUE", "UUID()", "text", ...),
]


@pytest.mark.parametrize("is_compressed", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_every_type_keeps_its_value_in_the_copy_and_in_the_log(
    database: Make, server: MariaDB, is_compressed: bool
) -> None:
    values = VALUES if server.is_mysql else VALUES + MARIADB_VALUES
    declared, literals, types, _ = zip(*values, strict=True)
    columns = ", ".join(f"c{n} {one}" for n, one in enumerate(declared))
    insert = f"INSERT INTO t VALUES (NULL, {', '.join(literals)}); INSERT INTO t (id) VALUES (NULL);"
    db = database(f"CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, {columns}); {insert}")
    assert [(one, db.types("t")[f"c{n}"]) for n, one in enumerate(declared)] == list(
        zip(declared, types, strict=True)
    )
    db.begin()
    names = [column.name for column in Converter(db.tables["t"]).columns]
    first = dict(zip(names, next(iter(db.copies["t"].values())), strict=True))
    for n, (one, _, type_, value) in enumerate(values):
        if value is not ...:
            assert first[f"c{n}"] == (value if isinstance(value, bytes) else cell(type_, value)), one
    with db.setting(
        "binlog_transaction_compression" if server.is_mysql else "log_bin_compress", str(int(is_compressed))
    ):
        db.run(f"{insert} UPDATE t SET id = id + 10 WHERE id > 1; DELETE FROM t WHERE id = 12")
    db.assert_follows()
    assert len(db.copies["t"]) == 3


def cell(type_: str, value: Any) -> bytes:
    return column_type(type_).encode(value)


def test_drawn_numbers_and_times_are_equal_in_the_copy_and_in_the_log(
    database: Make, server: MariaDB
) -> None:
    draw = random.Random(1)

    def clock(hours: int) -> str:
        return f"{draw.randrange(hours)}:{draw.randrange(60)}:{draw.randrange(60)}.{draw.randrange(10**6):06}"

    def number() -> str:
        return f"{draw.uniform(-1, 1) * 10 ** draw.randint(-30, 30):.{draw.randint(0, 17)}e}"

    kinds: dict[str, Callable[[], str]] = {
        "FLOAT": number,
        "DOUBLE": number,
        "FLOAT(20,3)": number,
        "DOUBLE(30,5)": number,
    }
    kinds |= {f"DECIMAL({scale + whole},{scale})": number for scale in (0, 1, 9, 13) for whole in (1, 9, 20)}
    kinds |= {f"TIME({n})": lambda: f"'{draw.choice('- ')}{clock(draw.choice([1, 838]))}'" for n in range(7)}
    kinds |= {
        f"{kind}({n}) NULL": lambda: f"'2001-02-03 {clock(24)}'"
        for n in range(7)
        for kind in ("DATETIME", "TIMESTAMP")
    }
    parts = "NOW(6), CURDATE(), CAST('-1:02:03.4' AS TIME(1)), -0.050, 18446744073709551615, x'00ff', REPEAT('a', {})"
    kinds["JSON"] = lambda: f"JSON_ARRAY({number()}, 70000, {parts.format(draw.choice([1] * 30 + [70000]))})"
    if not server.is_mysql:
        kinds["JSON"] = lambda: f"JSON_ARRAY({number()})"
        kinds["UUID"] = lambda: f"'{uuid.UUID(int=draw.getrandbits(128), version=draw.randint(1, 5))}'"

    def insert() -> str:
        rows = (f"(NULL, {', '.join(value() for value in kinds.values())})" for _ in range(150))
        return f"INSERT INTO t VALUES {', '.join(rows)}"

    columns = ", ".join(f"c{n} {kind}" for n, kind in enumerate(kinds))
    db = database(f"CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, {columns}); {insert()}")
    db.begin()
    db.run(insert())
    db.assert_follows()
    assert len(db.copies["t"]) == 300


def test_the_plan_may_name_an_encoding_and_make_zero_dates_null(database: Make) -> None:
    insert = "INSERT INTO t VALUES (NULL, _latin1 x'c3a9', 0, _cp1250 x'81')"
    db = database(
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v TEXT CHARSET latin1, at DATETIME NOT NULL,"
        f" odd TEXT CHARSET cp1250); {insert}",
        zero_dates="NULL",
    )
    with pytest.raises(Unfit, match="blob"):
        db.read("t")
    db.edit("t", "odd", type="blob")
    db.edit("t", "v", encoding="utf-8")
    assert [db.values("t", name) for name in ("v", "at", "odd")] == [["é"], [None], [b"\x81"]]
    db.begin()
    db.run(insert)
    db.assert_follows()


KEYS = {
    "VARCHAR(9) COLLATE utf8mb4_unicode_ci": ["'a'", "'B'", "'ä b'", "'Z'", "'_'", "'a\\t'", "'''\\\\'"],
    "VARCHAR(9) COLLATE latin1_swedish_ci": ["'a'", "'Ö'", "'z'", "'Å'", "'B'"],
    "VARBINARY(9)": ["x'00'", "x'0000'", "x'ff'", "'a'", "'A'"],
    "ENUM('z', '10', 'a')": ["1", "2", "3"],
    "BIGINT UNSIGNED": ["0", "18446744073709551614", "18446744073709551615"],
    "DECIMAL(30,0)": [f"{10**29 + n}" for n in range(3)],
    "FLOAT": ["0.1", "0.10000001", "-3"],
    "BIT(9)": ["0", "48", "511"],
    "TIME(1)": ["'-1:00'", "'100:00'", "'9:00:00.5'"],
    "DATE": ["0", "'2020-00-00'", "'2020-01-01'"],
    # Two keys within a millisecond must stay two rows.
    "TIMESTAMP(6)": ["'2020-01-01 00:00:00'", "'2020-01-01 00:00:00.000001'", "'2020-01-01 00:00:00.000002'"],
}
MARIADB_KEYS = {"UUID": [f"'{uuid.UUID(int=7**n, version=1)}'" for n in range(40, 45)]}


def test_parts_hold_each_row_once_however_the_keys_are_ordered(
    database: Make, server: MariaDB, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = KEYS if server.is_mysql else KEYS | MARIADB_KEYS
    monkeypatch.setattr(limits, "IMPORT_FETCH_ROWS_MAX", 2)
    db = database(
        "".join(
            f"CREATE TABLE `t``{n}%` (`a b` {declared}, c INT, PRIMARY KEY (`a b`, c));"
            f"INSERT INTO `t``{n}%` VALUES {', '.join(f'({value}, {c})' for value in values for c in (1, 2))};"
            for n, (declared, values) in enumerate(keys.items())
        )
        + "CREATE TABLE loose (k INT UNIQUE) ENGINE = MyISAM; INSERT INTO loose VALUES (NULL), (NULL), (1)"
    )
    for n, (declared, values) in enumerate(keys.items()):
        table = db.tables[f"t`{n}%"]
        sizes = [sum(map(len, db.source.read(table, part))) for part in db.source.parts(table, 3)]
        assert sizes == [3] * (2 * len(values) // 3) + [2 * len(values) % 3], declared
        assert len(db.read(table.source, 3)) == 2 * len(values)
    assert db.tables["loose"].source_key == (ROW_NUMBER,)
    unfinished = db.source.read(db.tables["loose"], db.source.parts(db.tables["loose"], 1)[0])
    next(unfinished)
    db.run("SET lock_wait_timeout = 1; INSERT INTO loose VALUES (2)")
    unfinished.close()
    assert len(db.read("loose", 1)) == 4


def test_the_description_has_queries_programs_and_cascades(database: Make, tmp_path: Path) -> None:
    db = database("""
        CREATE TABLE p (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(9) UNIQUE); INSERT INTO p (id) VALUES (1), (7);
        CREATE TABLE c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE);
        INSERT INTO c VALUES (1, 1), (2, 7);
        CREATE TRIGGER g BEFORE INSERT ON c FOR EACH ROW SET @a = 1; CREATE PROCEDURE r() SET @a = 1;
    """)
    for n in range(3):
        db.server.run(db.name, f"SELECT * FROM c WHERE p IN ({n}, 9)")
    found = db.source.describe()
    assert [(one.text, one.calls) for one in found.queries] == [("SELECT * FROM `c` WHERE `p` IN (?)", 3)]
    assert {(one.kind, one.name) for one in found.leftovers} == {
        ("sequence", "id"),
        ("trigger", "g"),
        ("routine", "r"),
    }
    assert ["rows of c by cascades" in found.notes[0], "p.name in any letter case" in found.notes[1]] == [
        True,
        True,
    ]
    assert db.source.next_values() == {"p.id": 8}


def interrupt(text: str, done: int) -> None:
    if text.startswith("Following"):
        raise KeyboardInterrupt


def ids(changes: list[Any]) -> list[int]:
    return [change.new["id"] for change in changes]


@pytest.mark.only_with(server="mariadb")
def test_what_a_transaction_takes_back_never_arrives(database: Make) -> None:
    db = database(f"{TABLE} CREATE TABLE m (id INT PRIMARY KEY) ENGINE = MyISAM")
    db.begin()
    db.run("""
        BEGIN; INSERT INTO t VALUES (3, ''); SAVEPOINT `a b`; INSERT INTO t VALUES (4, ''); INSERT INTO m VALUES (1);
        ROLLBACK TO `A b`; INSERT INTO t VALUES (5, ''); COMMIT;
        BEGIN; SAVEPOINT s; INSERT INTO t VALUES (6, ''); INSERT INTO m VALUES (2); ROLLBACK TO s; COMMIT;
        BEGIN; INSERT INTO t VALUES (7, ''); INSERT INTO m VALUES (3); CREATE TEMPORARY TABLE x (a INT); ROLLBACK;
    """)
    assert ids([change for change in db.follow() if change.table == "t"]) == [3, 5]
    db.assert_follows()


def test_xa_transactions_arrive_when_they_commit_even_after_a_kill(database: Make) -> None:
    db = database(TABLE)
    db.begin()
    with closing(db.server.connect(db.name)) as one, closing(db.server.connect(db.name)) as other:
        for session, xid, id_ in ((one, "'a'", 3), (other, "'b', 'c', 5", 4)):
            for statement in (
                "XA START {}",
                f"INSERT INTO t VALUES ({id_}, '')",
                "XA END {}",
                "XA PREPARE {}",
            ):
                session.query(statement.format(xid))
        db.run(
            "FLUSH BINARY LOGS; XA START 'd'; INSERT INTO t VALUES (5, ''); XA END 'd'; XA COMMIT 'd' ONE PHASE"
        )
        assert ids(db.follow()) == [5]
        one.query("XA ROLLBACK 'a'")
        other.query("XA COMMIT 'b', 'c', 5")
    assert ids(db.follow()) == [4]
    assert "prepared" not in db.position


def test_positions_lie_between_transactions(database: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    db = database(TABLE)
    db.begin()
    for first in (10, 20):
        db.run(
            f"BEGIN; INSERT INTO t VALUES ({first}, ''); INSERT INTO t VALUES ({first + 1}, ''); COMMIT;"
            "FLUSH BINARY LOGS"
        )
    monkeypatch.setattr(limits, "IMPORT_REACHED_S", 0)
    positions = {
        one.position for one in db.log().changes(db.position, until_now=True) if isinstance(one, Reached)
    }
    rests = {
        tuple(ids([one for one in db.log().changes(at, until_now=True) if isinstance(one, Change)]))
        for at in positions
    }
    assert rests == {(10, 11, 20, 21), (20, 21), ()}


def test_truncate_is_followed_and_a_changed_table_stops_the_log(database: Make) -> None:
    db = database(TABLE)
    db.begin()
    db.server.new_database(f"{TABLE} TRUNCATE t; DROP TABLE t")
    db.run(
        "ALTER TABLE t ADD INDEX (v(3)); TRUNCATE t; CREATE TABLE u SELECT 1 AS a; INSERT INTO t VALUES (3, 'c')"
    )
    assert db.follow() == [Truncated("t"), Change("t", None, {"id": 3, "v": "c"})]
    db.run("ALTER TABLE t MODIFY id INT UNSIGNED")
    with pytest.raises(SchemaChanged, match="MODIFY id"):
        db.follow()


@pytest.mark.parametrize(("name", "value"), [("binlog_format", "STATEMENT"), ("binlog_row_image", "MINIMAL")])
def test_settings_that_lose_changes_are_named(database: Make, name: str, value: str) -> None:
    db = database(TABLE)
    with db.setting(name, value), pytest.raises(ImportProblem, match=f"SET GLOBAL {name} = "):
        db.begin()
    db.begin()
    db.run(f"SET {name} = {value}; UPDATE t SET id = 5 WHERE id = 1")
    with pytest.raises(LogLost, match=name):
        db.follow()


def test_a_user_is_told_each_privilege_that_is_missing(database: Make, tmp_path: Path) -> None:
    db = database(TABLE)
    db.run(
        f"CREATE USER reader@'127.0.0.1' IDENTIFIED BY 'pä@ss'; GRANT SELECT ON {db.name}.* TO reader@'127.0.0.1'"
    )
    address = db.server.url(db.name, "reader")
    with pytest.raises(ImportProblem, match="OURO_SOURCE_PASSWORD") as refused:
        open_source(address, "secret").describe()
    assert "secret" not in str(refused.value)
    with closing(Mirror(address, tmp_path, password="pä@ss")) as mirror:
        for _ in range(2 if db.server.is_mysql else 1):
            with pytest.raises(ImportProblem, match="GRANT") as refused:
                mirror.begin()
            db.run(str(refused.value).partition("type in the source: ")[2])
        mirror.begin()
        db.run("DELETE FROM t WHERE id = 1")
        mirror.assert_follows()


def test_the_switch_refuses_a_writer_whose_statements_are_logged(
    database: Make, node: Any, tmp_path: Path
) -> None:
    db = database(TABLE)
    moving = Import(tmp_path, [node], Plan(db.server.url(db.name), new_name(), tuple(db.tables.values())))
    with pytest.raises(KeyboardInterrupt):
        moving.run("follow", Lines(interrupt))
    insert = "SET binlog_format = 'STATEMENT'; INSERT INTO t VALUES ({}, 'c')"
    db.run(insert.format(3))
    late = [insert.format(4)]
    with pytest.raises(ImportProblem, match="still being written"):
        moving.run(
            "switch", Lines(lambda text, _: text.startswith("comparing") and late and db.run(late.pop()))
        )
    db.run("CREATE TABLE june (id INT); CREATE VIEW few AS SELECT 1")
    assert moving.run("switch").newer_than_plan == ["june"]
    assert moving.run("switch", accepts_loss=True).is_switched
    assert sorted(row["id"] for row in moving.cql("SELECT JSON id FROM ks.t")) == [1, 2, 3, 4]


def test_the_switch_mends_what_cascades_have_changed(database: Make, node: Any, tmp_path: Path) -> None:
    db = database("""
        CREATE TABLE p (id INT PRIMARY KEY); INSERT INTO p VALUES (1), (2), (3);
        CREATE TABLE c (id INT PRIMARY KEY, p INT, q INT,
            FOREIGN KEY (p) REFERENCES p (id) ON DELETE CASCADE ON UPDATE CASCADE,
            FOREIGN KEY (q) REFERENCES p (id) ON DELETE SET NULL);
        INSERT INTO c VALUES (1, 1, 3), (2, 2, 3), (3, 3, 1), (4, 3, 3);
    """)
    moving = Import(tmp_path, [node], Plan(db.server.url(db.name), new_name(), tuple(db.tables.values())))
    with pytest.raises(KeyboardInterrupt):
        moving.run("follow", Lines(interrupt))
    db.run("DELETE FROM p WHERE id = 1; UPDATE p SET id = 9 WHERE id = 2")
    mended = [one.mended for one in moving.run("switch").tables]
    # MySQL logs cascades from 9.6 on.
    assert mended == [3, 0] or (db.server.is_mysql and mended == [0, 0])
    rows = sorted(tuple(row.values()) for row in moving.cql("SELECT JSON id, p, q FROM ks.c"))
    assert rows == [(2, 9, 3), (3, 3, None), (4, 3, 3)]


@pytest.mark.only_with(server="mariadb")
def test_a_transaction_that_is_in_the_binlog_but_not_yet_visible_is_not_lost(database: Make) -> None:
    db = database(TABLE)
    with (
        db.setting("rpl_semi_sync_master_wait_point", "AFTER_SYNC"),
        db.setting("rpl_semi_sync_master_timeout", "60000"),
        db.setting("rpl_semi_sync_master_enabled", "ON"),
    ):
        before = db.run("SHOW MASTER STATUS")
        writer = threading.Thread(target=db.run, args=["UPDATE t SET v = 'new'"])
        writer.start()
        eventually(lambda: db.run("SHOW MASTER STATUS") != before, "the binlog has the update")
        db.begin()
        assert db.values("t", "v") == ["a", "b"]
    writer.join()
    assert ids(db.follow()) == [1, 2]


@pytest.mark.only_with(server="mariadb")
def test_following_outlasts_restarts_and_notices_a_binlog_that_is_gone(database: Make) -> None:
    db = database(TABLE)
    db.begin()
    for id_, end in ((3, db.server.stop), (4, db.server.kill)):
        with closing(db.log().changes(db.position)) as events:
            next(events)
            db.run(f"INSERT INTO t VALUES ({id_}, '')")
            end()
            try:
                with pytest.raises(SourceAway):
                    list(events)
                with pytest.raises(SourceAway):
                    db.follow()
            finally:
                db.server.start()
    db.source.close()
    assert ids(db.follow()) == [3, 4]
    db.run("FLUSH BINARY LOGS")
    last = db.run("SHOW BINARY LOGS")[-1][0]
    eventually(lambda: len(db.run(f"PURGE BINARY LOGS TO '{last}'; SHOW BINARY LOGS")) == 1, "the purge")
    with pytest.raises(LogLost, match="binlog_expire_logs_seconds"):
        db.follow()
    db.begin()
    db.position = db.position.replace('"made":"1/', '"made":"2/')
    with pytest.raises(LogLost, match="another server"):
        db.follow()


@pytest.mark.parametrize("change", ["ADD n BIGINT AFTER id", "MODIFY v ENUM('a', 'b')"])
def test_a_table_that_is_altered_past_the_binlog_stops_the_log(database: Make, change: str) -> None:
    one = database("CREATE TABLE t (id INT PRIMARY KEY, v ENUM('a'))")
    one.begin()
    one.run(
        f"SET sql_log_bin = 0; ALTER TABLE t {change}; SET sql_log_bin = 1; INSERT INTO t (id, v) VALUES (1, 2)"
    )
    with pytest.raises(SchemaChanged, match=r"t\.v"):
        one.follow()


def test_keys_and_columns_are_whole_whatever_their_definitions_hold(server: MariaDB) -> None:
    part = "(lower(v))" if server.is_mysql else "p WITHOUT OVERLAPS"
    period = "" if server.is_mysql else "PERIOD FOR p (a, b),"
    name = server.new_database(
        "CREATE TABLE t (id INT NOT NULL, `x\ny` INT, a DATE NOT NULL, b DATE NOT NULL, v VARCHAR(99), w TEXT,"
        f" {period} UNIQUE (id, {part}), KEY (v(9)), FULLTEXT (w))"
    )
    with closing(open_source(server.url(name))) as source:
        [table] = source.describe().tables
    assert set(table.key) == ({ROW_NUMBER} if server.is_mysql else {"id", "a", "b"})
    assert [column.name for column in table.columns[:3]] == ["id", "x\ny", "a"]
    assert table.indexes == (("v",),)


def test_text_arrives_as_the_servers_clients_read_it(database: Make, server: MariaDB) -> None:
    charsets = [row[0] for row in server.run(None, "SHOW CHARACTER SET") if row[0] != "binary"]
    codes = [*range(0x500), *range(0x2010, 0x2700), *range(0x3000, 0xD800, 23), *range(0xFF00, 0x10010)]
    columns = ", ".join(f"c_{one} TEXT CHARSET {one}" for one in charsets)
    converted = ", ".join(f"CONVERT(@text USING {one})" for one in charsets)
    insert = "".join(
        f"SET @text = {text}; INSERT INTO t VALUES (NULL, {converted});"
        for text in (f"_utf8mb4 x'{''.join(map(chr, codes)).encode().hex()}'", "'9\uff5e17'", "''", "NULL")
    )
    db = database(f"CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, {columns})")
    db.begin()
    db.run(insert)
    db.assert_follows()
    assert list(map(tuple, db.rows("t"))) == db.run("SELECT * FROM t")


def test_a_character_that_unicode_lacks_never_becomes_a_question_mark(database: Make) -> None:
    db = database("CREATE TABLE t (id INT PRIMARY KEY, v TEXT CHARSET sjis)")
    db.begin()
    db.run("INSERT INTO t VALUES (1, _sjis x'3f8540')")
    for way in (lambda: db.read("t"), lambda: db.follow(confirms=False)):
        with pytest.raises(Unfit, match="blob"):
            way()
    db.edit("t", "v", type="blob")
    db.assert_follows()
    assert db.values("t", "v") == [b"?\x85@"]


@pytest.mark.only_with(server="mysql")
def test_json_with_bytes_and_control_characters_comes_as_select_prints_it(database: Make) -> None:
    db = database("CREATE TABLE t (id INT PRIMARY KEY, v JSON)")
    db.begin()
    text = f"_utf8mb4 x'{bytes(range(128)).hex()}e280a8'"
    for size in (0, 56, 57, 58, 114, 300):
        db.run(
            f"INSERT INTO t VALUES ({size}, JSON_OBJECT({text}, JSON_ARRAY({text}, x'{'ff' * size}', b'101')))"
        )
    assert [(one.new["v"],) for one in db.follow()] == db.run("SELECT v FROM t")


def reader(db: Database, grant: str = "SELECT ON {}.*") -> str:
    """The address of a new user, who may follow and has this grant."""
    user = f"{db.name}@'127.0.0.1'"
    db.run(
        f"CREATE USER {user}; GRANT {grant.format(db.name)} TO {user};"
        f"GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO {user};"
        f"GRANT SHOW VIEW{', LOCK TABLES' * db.server.is_mysql} ON {db.name}.* TO {user}"
    )
    return db.server.url(db.name, db.name)


def forget_positions(folder: Path) -> None:
    """Leave the state as release 3 writes it."""
    path, kept = folder / "columns.json", ("name", "kind", "declared", "charset", "digits")
    path.write_text(
        json.dumps({"t": [{key: one[key] for key in kept} for one in json.loads(path.read_text())["t"]]})
    )


def test_a_state_without_the_positions_of_columns_is_followed_on(database: Make) -> None:
    db = database(TABLE)
    db.begin()
    forget_positions(db.folder)
    db.run("INSERT INTO t VALUES (3, 'c')")
    assert db.follow() == [Change("t", None, {"id": 3, "v": "c"})]


WITHHELD = (
    "CREATE TABLE t (a ENUM('x'), id INT PRIMARY KEY, b INT UNIQUE, c INT, d TEXT); CREATE TABLE u (e DATE)"
)


@pytest.mark.only_with(server="mariadb")
def test_withheld_columns_are_named_and_shift_no_values(database: Make) -> None:
    db = database(WITHHELD)
    with closing(Mirror(reader(db, "SELECT (id, c), INSERT (d) ON {}.t"), db.folder)) as mirror:
        assert mirror.types("t") == {"id": "int", "c": "int"}
        assert [one.name for one in mirror.description.leftovers] == ["a", "b", "d", "e"]
        mirror.begin()
        db.run("INSERT INTO t VALUES ('x', 1, 2, 3, 'y')")
        assert mirror.follow() == [Change("t", None, {"id": 1, "c": 3})]
        forget_positions(db.folder)
        with pytest.raises(LogLost, match="positions"):
            mirror.follow()


def test_a_user_may_read_through_a_role(database: Make) -> None:
    db = database(TABLE)
    address, user = reader(db, "INSERT ON {}.*"), f"{db.name}@'127.0.0.1'"
    db.run(
        f"CREATE ROLE mover; GRANT SELECT ON t TO mover; GRANT mover TO {user};"
        f"SET DEFAULT ROLE mover {'TO' if db.server.is_mysql else 'FOR'} {user}"
    )
    with closing(Mirror(address, db.folder)) as mirror:
        assert mirror.values("t", "v") == ["a", "b"]


def test_a_table_whose_key_is_withheld_keeps_all_rows(database: Make) -> None:
    db = database(f"{WITHHELD}; INSERT INTO t (id, c) VALUES (1, 7), (2, 7)")
    with closing(Mirror(reader(db, "SELECT (c) ON {}.t"), db.folder)) as mirror:
        assert mirror.values("t", "c") == [7, 7]


@pytest.mark.only_with(server="mysql")
def test_columns_that_mysql_hides_shift_no_values(database: Make) -> None:
    with database("").setting("show_gipk_in_create_table_and_information_schema", "OFF"):
        db = database(
            "SET sql_generate_invisible_primary_key = ON;"
            "CREATE TABLE t (id BIGINT NOT NULL UNIQUE, KEY ((id + 1))); ALTER TABLE t ADD v BIGINT"
        )
        db.begin()
        db.run("INSERT INTO t VALUES (5, 9)")
        assert db.follow() == [Change("t", None, {"id": 5, "v": 9})]


@pytest.mark.only_with(server="mariadb")
def test_the_history_of_a_versioned_table_is_named(database: Make) -> None:
    db = database("CREATE TABLE t (id INT PRIMARY KEY) WITH SYSTEM VERSIONING")
    assert [(one.kind, one.table) for one in db.description.leftovers] == [("history", "t")]


@pytest.mark.parametrize(
    ("key", "drop"), [("PRIMARY KEY", "DROP INDEX `PRIMARY` ON t"), ("UNIQUE", "ALTER TABLE t DROP KEY id")]
)
def test_a_dropped_key_stops_the_log(database: Make, key: str, drop: str) -> None:
    db = database(f"CREATE TABLE t (id INT NOT NULL {key}, v INT UNIQUE, UNIQUE wider (id, v))")
    db.begin()
    db.run("DROP INDEX v ON t")
    db.follow()
    db.run(drop)
    for until_now in (True, False):
        with pytest.raises(SchemaChanged, match=r"key \(id\) of t"):
            list(db.log().changes(db.position, until_now=until_now))


def test_a_cascade_that_is_added_meanwhile_is_said(database: Make) -> None:
    db = database(f"{TABLE} CREATE TABLE c (id INT PRIMARY KEY)")
    db.begin()
    db.run("ALTER TABLE c ADD FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE")
    with closing(db.log().changes(db.position)) as events:
        assert "in c by cascades" in next(one.text for one in events if isinstance(one, Notice))


def test_auto_increment_goes_on_beyond_its_column(database: Make) -> None:
    db = database("""
        CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY); INSERT INTO t VALUES (1); UPDATE t SET id = 50;
        CREATE TABLE u (id INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 9; INSERT INTO u VALUES (2);
        CREATE TABLE m (a INT, id INT AUTO_INCREMENT, PRIMARY KEY (a, id)) ENGINE = MyISAM; INSERT INTO m VALUES (1, 7);
        CREATE TABLE e (id INT AUTO_INCREMENT PRIMARY KEY)
    """)
    assert db.source.next_values() == {"t.id": 51, "u.id": 9, "m.id": 8, "e.id": 1}


@pytest.mark.only_with(server="mariadb")
def test_sequences_go_on_beyond_all_their_columns(database: Make) -> None:
    db = database("""
        CREATE SEQUENCE `u``p` INCREMENT 10; CREATE SEQUENCE down INCREMENT -1; CREATE SEQUENCE idle START 5;
        CREATE TABLE t (a INT DEFAULT NEXTVAL(`u``p`), b INT DEFAULT NEXTVAL(`u``p`), c INT DEFAULT NEXTVAL(down));
        INSERT INTO t VALUES (3, 41, -8)
    """)
    assert db.source.next_values() == {"u`p": 51, "down": -9, "idle": 5}


def writers(db: Database, address: str = "") -> list[str]:
    with closing(open_source(address or db.server.url(db.name))) as source:
        return source.open_transactions([db.tables["t"]])


@pytest.mark.parametrize(
    "write",
    ["INSERT INTO t VALUES (3, '', 3)", "UPDATE t SET v = 'c' WHERE id = 2", "DELETE FROM t WHERE id = 2"],
)
def test_a_user_who_may_only_read_finds_the_open_writes_of_a_table(database: Make, write: str) -> None:
    db = database(f"{TABLE} ALTER TABLE t ADD k INT UNIQUE; CREATE TABLE u (a INT)")
    address = reader(db)
    with closing(db.server.connect(db.name)) as session:
        session.begin()
        session.query("SELECT * FROM t")
        session.query("INSERT INTO u VALUES (1)")
        assert writers(db, address) == []
        session.query(write)
        assert "rows of t" in writers(db, address)[0]
        session.commit()
        assert writers(db, address) == []


@pytest.mark.only_with(server="mariadb")
def test_a_replica_that_lags_has_transactions_to_come(database: Make) -> None:
    db = database(TABLE)
    file, offset, *_ = db.run("SHOW MASTER STATUS")[0]
    with MariaDB(server_id="2") as replica:
        address = replica.url(replica.new_database(TABLE, name=db.name))
        replica.run(
            None,
            f"CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {db.server.port}, MASTER_USER = 'root',"
            f" MASTER_LOG_FILE = '{file}', MASTER_LOG_POS = {offset}, MASTER_DELAY = 3600; START SLAVE",
        )
        eventually(lambda: replica.run(None, "SHOW STATUS LIKE 'Slave_running'")[0][1] == "ON", "its start")
        eventually(lambda: not writers(db, address), "the replica has all")
        db.run("DELETE FROM t")
        eventually(lambda: "primary" in "".join(writers(db, address)), "the lag is named")
        replica.run(None, "STOP SLAVE")
        with pytest.raises(Withheld, match="replica"):
            writers(db, address)


def test_a_prepared_transaction_is_named_after_its_session_has_ended(database: Make) -> None:
    db = database(TABLE)
    db.run("XA START 'late'; INSERT INTO t VALUES (3, ''); XA END 'late'; XA PREPARE 'late'")
    try:
        assert "XA transaction 'late'" in writers(db)[0]
    finally:
        db.run("XA COMMIT 'late'")
    assert writers(db) == []


def test_a_follower_is_no_semi_synchronous_replica_and_a_waiting_commit_is_found(database: Make) -> None:
    db = database(TABLE)
    db.begin()
    prefix = "rpl_semi_sync_source" if db.server.is_mysql else "rpl_semi_sync_master"
    if db.server.is_mysql:
        db.run(f"INSTALL PLUGIN {prefix} SONAME 'semisync_source.so'")
    writer = threading.Thread(target=db.run, args=["UPDATE t SET v = 'new'"])
    with (
        db.setting(f"{prefix}_wait_point", "AFTER_SYNC"),
        db.setting(f"{prefix}_timeout", "600000"),
        db.setting(f"{prefix}_enabled", "ON"),
        closing(db.log().changes(db.position)) as events,
    ):
        next(events)
        assert db.run(f"SHOW STATUS LIKE '{prefix}_clients'")[0][1] == "0"
        writer.start()
        eventually(lambda: writers(db), "the commit waits")
    writer.join()
    db.assert_follows()


@pytest.mark.parametrize("is_followed", [False, True])
def test_a_large_compressed_transaction_is_never_in_memory(database: Make, is_followed: bool) -> None:
    table = "CREATE TABLE t (id INT PRIMARY KEY, v LONGBLOB)"
    db, draw = database(table), random.Random(1)
    db.begin()
    # Packed, they fill more than one packet.
    values = [draw.randbytes(250_000) + bytes(250_000) for _ in range(70)]
    with (
        db.setting("binlog_transaction_compression" if db.server.is_mysql else "log_bin_compress", "ON"),
        closing(db.server.connect(db.name if is_followed else db.server.new_database(table))) as session,
    ):
        for first, last in ((0, 70), (70, 80)):
            session.begin()
            for n in range(first, last):
                session.query(f"INSERT INTO t VALUES ({n}, x'{values[n % 70].hex()}')")
            session.commit()
    tracemalloc.start()
    try:
        events = db.log().changes(db.position, until_now=True)
        equal = [one.new["v"] == values[one.new["id"] % 70] for one in events if isinstance(one, Change)]
        assert tracemalloc.get_traced_memory()[1] < 5 * limits.IMPORT_BATCH_BYTES_MAX
    finally:
        tracemalloc.stop()
    assert equal == [True] * 80 * is_followed


@pytest.mark.parametrize(("options", "zero"), [({}, "text"), ({"zero_dates": "null"}, "timestamp")])
def test_a_default_counts_as_a_value_of_its_column(
    database: Make, options: dict[str, str], zero: str
) -> None:
    db = database(
        "CREATE TABLE t (id INT PRIMARY KEY, a DATETIME NOT NULL DEFAULT 0, b DATE DEFAULT '2020-00-00',"
        " c DATE DEFAULT '2020-01-01', d DATETIME DEFAULT NOW())",
        **options,
    )
    assert list(db.types("t").values()) == ["int", zero, "text", "date", "timestamp"]
    db.begin()
    db.run("INSERT INTO t (id) VALUES (1)")
    db.assert_follows()


BLOG = """
    CREATE TABLE wp_posts (ID BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, post_name VARCHAR(200) NOT NULL DEFAULT '',
        post_date_gmt DATETIME NOT NULL DEFAULT '0000-00-00 00:00:00', KEY (post_name(191)), KEY (post_date_gmt));
    CREATE TABLE wp_postmeta (meta_id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, post_id BIGINT UNSIGNED NOT NULL,
        meta_key VARCHAR(255), meta_value LONGTEXT, KEY (post_id), KEY (meta_key(191)), KEY (meta_value(32)));
    CREATE TABLE wp_term_relationships (object_id BIGINT UNSIGNED DEFAULT 0, term_taxonomy_id BIGINT UNSIGNED DEFAULT 0,
        PRIMARY KEY (object_id, term_taxonomy_id), KEY (term_taxonomy_id));
    CREATE TABLE wp_redirects (id INT PRIMARY KEY, url TEXT, KEY (url(191)));
    INSERT INTO wp_posts VALUES (1, 'hello', '2024-05-06 07:08:09'); INSERT INTO wp_postmeta VALUES (1, 1, 'lock', '1');
"""


def test_wordpress_moves_by_its_proposed_plan_from_a_read_only_server(database: Make, node: Any) -> None:
    db = database(BLOG)
    moving = Import(db.folder, [node], Plan(reader(db), new_name(), tuple(db.tables.values())))
    transactions = "transaction_read_only" if db.server.is_mysql else "tx_read_only"
    with db.setting("read_only", "ON"), db.setting(transactions, "ON"), pytest.raises(KeyboardInterrupt):
        moving.run("follow", Lines(interrupt))
    db.run("""
        INSERT INTO wp_posts () VALUES (); INSERT INTO wp_term_relationships () VALUES ();
        INSERT INTO wp_postmeta VALUES (2, 2, 'layout', REPEAT('é', 70000));
        INSERT INTO wp_redirects VALUES (1, REPEAT('a', 70000))
    """)
    with db.setting("read_only", "ON"), db.setting(transactions, "ON"):
        outcome = moving.run("switch")
    assert (outcome.is_switched, outcome.rejected, sum(one.mended for one in outcome.tables)) == (True, 0, 0)
    assert moving.cql("SELECT JSON post_date_gmt AS v FROM ks.wp_posts WHERE id = 2") == [
        {"v": "0000-00-00 00:00:00"}
    ]
    assert moving.cql("SELECT JSON meta_value AS v FROM ks.wp_postmeta WHERE meta_id = 2") == [
        {"v": "é" * 70000}
    ]
