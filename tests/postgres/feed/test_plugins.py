"""Slots of test_decoding and wal2json print what the real plugins print, or their clients misread changes.

PostgreSQL 18 judges test_decoding. Debian's wal2json, on Debian's PostgreSQL, judges the other.
"""

from __future__ import annotations

import json
import re
from datetime import datetime

import psycopg2
import pytest
from tests.postgres.feed.messages import changes, inserted, replication_cursor
from tests.postgres.servers.sessions import ended, waiting
from tests.postgres.tables.sessions import outcome, run

from ourodb.testing.process import until

LONG = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 300) n)"
SETUP = r"""
    SET TimeZone = UTC; CREATE SCHEMA "odd, one"; CREATE TYPE mood AS ENUM ('ok'); CREATE TYPE "Big" AS (n int);
    CREATE SCHEMA other; CREATE TYPE other.hue AS ENUM ('red'); CREATE DOMAIN word AS varchar(9);
    CREATE DOMAIN amount AS numeric(5, 2);
    CREATE TABLE t (id serial PRIMARY KEY, gone int, code int NOT NULL UNIQUE, note text DEFAULT 'it''s');
    CREATE TABLE bare (n int, m int); CREATE TABLE child (id int REFERENCES t); CREATE TABLE nothing ();
    CREATE TABLE "odd, one"."a.B*" ("select" int, "Öl" text, twice int GENERATED ALWAYS AS ("select" * 2) STORED);
    CREATE UNLOGGED TABLE unlogged (n int); CREATE TEMP TABLE brief (n int);
    CREATE TABLE coded (code int NOT NULL UNIQUE, n int);
    CREATE TABLE parts (id int PRIMARY KEY, n text) PARTITION BY RANGE (id);
    CREATE TABLE high PARTITION OF parts DEFAULT;
    CREATE TABLE low (n text, id int NOT NULL); ALTER TABLE parts ATTACH PARTITION low FOR VALUES FROM (0) TO (10);
    CREATE TABLE kinds (s smallint, l bigint, o oid, r real, f float8, n numeric(9, 3), b bool, bits bit(3), y bytea,
        c char(2), v varchar(5), q "char", j jsonb, a int[], at timestamptz(3), d date DEFAULT '2020-03-04', i interval,
        m mood DEFAULT 'ok', ms mood[], h other.hue, big "Big", w word, sum amount, u uuid, p bpchar);
    CREATE PUBLICATION p FOR TABLE t WHERE (id < 2) WITH (publish = 'insert')
"""
SCRIPT = rf"""
    INSERT INTO t (code) VALUES (1), (2), (3); INSERT INTO bare VALUES (1, NULL), (2, 2); INSERT INTO nothing SELECT
    ALTER TABLE t DROP gone; UPDATE t SET note = NULL WHERE id = 1; UPDATE t SET id = 9 WHERE id = 2
    DELETE FROM t WHERE id = 3; UPDATE bare SET m = 3 WHERE n = 2; DELETE FROM bare WHERE n = 2
    ALTER TABLE bare REPLICA IDENTITY FULL; UPDATE bare SET n = 5; DELETE FROM bare
    ALTER TABLE coded REPLICA IDENTITY USING INDEX coded_code_key; INSERT INTO coded VALUES (1, 1)
    UPDATE coded SET n = 2; UPDATE coded SET code = 7; DELETE FROM coded
    UPDATE t SET note = {LONG} WHERE id = 1
    UPDATE t SET id = 4 WHERE id = 1; DELETE FROM t WHERE id = 9
    ALTER TABLE t REPLICA IDENTITY NOTHING; DELETE FROM t; ALTER TABLE t REPLICA IDENTITY DEFAULT
    INSERT INTO t VALUES (5, 5); INSERT INTO t VALUES (5, 5), (6, 6) ON CONFLICT (id) DO UPDATE SET code = 8
    BEGIN; SAVEPOINT a; ALTER TABLE bare ADD k int; INSERT INTO bare VALUES (1); ROLLBACK TO a
    INSERT INTO bare VALUES (2); ALTER TABLE bare RENAME TO renamed; INSERT INTO renamed VALUES (3); COMMIT
    BEGIN; INSERT INTO renamed VALUES (4); ROLLBACK
    ALTER TABLE renamed ALTER n TYPE bigint; COPY renamed (n) FROM PROGRAM 'seq 3'; DROP TABLE renamed
    INSERT INTO "odd, one"."a.B*" VALUES (1, E'a "b" ''c'' \\ \n \t \x01 ß'); CREATE TABLE made AS SELECT 1 AS n
    INSERT INTO unlogged VALUES (1); INSERT INTO brief VALUES (1); SELECT lo_from_bytea(0, 'x')
    INSERT INTO parts VALUES (1, 'a'), (11, 'b'); UPDATE parts SET id = 12 WHERE id = 1
    SET LOCAL search_path = other; SET LOCAL DateStyle = German; SET LOCAL quote_all_identifiers = on;
        INSERT INTO public.kinds VALUES (-1, 1e18, 7, 1e-9, pi(), 1.5, true, '101', '\x00ff', 'a', '', 'q',
        '{{"a": [1]}}', '{{1,NULL}}', '2020-01-01 10:00Z', DEFAULT, '1 day', 'ok', '{{ok}}', 'red',
        ROW(1), 'Öl', 2, md5('')::uuid, 'p')
    INSERT INTO kinds (r, f, n, b, y) VALUES ('-Infinity', 'Infinity', 'NaN', false, '')
    SELECT pg_logical_emit_message(false, 'alone', 'x"'), pg_logical_emit_message(true, 'inside', 'y')
    TRUNCATE t RESTART IDENTITY CASCADE; TRUNCATE child; TRUNCATE parts
"""
"""A line is a query, and goes on if the next is indented further."""
ALL_FLAGS = (
    """xids timestamp origin lsn type-oids domain-data-type column-positions not-null default pk""".split()
)
EVERYTHING = {f"include-{name}": "on" for name in ALL_FLAGS}
SUPABASE = {
    "include-pk": "true",
    "include-transaction": "false",
    "include-timestamp": "true",
    "include-type-oids": "true",
    "format-version": "2",
    "actions": "insert,update,delete",
    "add-tables": r"\p\u\b\l\i\c.\t,public.kinds",
}
EITHER_FORMAT = [
    {},
    EVERYTHING,
    EVERYTHING | {"pretty-print": "1"},
    {"pretty-print": "1", "write-in-chunks": "1"},
    {"write-in-chunks": "1", "include-lsn": "1", "include-schemas": "0"},
    {"include-typmod": "0", "include-pk": "1"},
    EVERYTHING | {"include-types": "0"},
    {"add-tables": r" odd\,\ one.a\.B\* , *.low", "filter-msg-prefixes": "inside", "filter-origins": "1"},
    {"filter-tables": "public.*", "add-msg-prefixes": "inside, other"},
    {"actions": "delete, truncate", "add-tables": "*.*"},
    {"add-tables": ""},
]
WRONG = [{"nonsense": "1"}, {"include-xids": "perhaps"}]
OPTIONS = {
    "test_decoding": [{}, {"include-xids": "0"}, {"include-timestamp": "on", "only-local": "1"}, *WRONG],
    "wal2json": [
        *(options | {"format-version": version} for options in EITHER_FORMAT for version in "12"),
        SUPABASE,
        *WRONG,
        *({"add-tables": tables} for tables in ("t", "a.b c.d", "a.b,")),
        {"actions": "merge"},
        {"format-version": "3"},
    ],
}
OWN_NUMBERS = re.compile(
    r'(?<=^BEGIN )\d+|(?<=^COMMIT )\d+|(?<=\(at )[^)]+|"(xid|lsn|nextlsn|timestamp)": ?("[^"]*"|\d+)|\b\d{5,7}(?=[],])'
)
"""Ids, positions, times, and the OIDs of users' types."""
EMPTY = re.compile(
    r'^(BEGIN[^\n]*\nCOMMIT[^\n]*|\{"action":"B"[^\n]*\n\{"action":"C"[^\n]*|\{[^[{]*"change": ?\[\s*\]\s*\})\n',
    re.MULTILINE,
)
"""PostgreSQL sends a transaction without changes for each DDL."""


def create(session, plugin, name="current_database()"):
    run(session, f"SELECT pg_create_logical_replication_slot({name}, '{plugin}')")


def reading(options, verb="peek", most="NULL"):
    words = "".join(f", '{name}', '{value}'" for name, value in options.items())
    return f"SELECT data FROM pg_logical_slot_{verb}_changes(current_database(), NULL, {most}{words})"


def comparable(rows):
    if isinstance(rows, str):
        return rows
    lines = (OWN_NUMBERS.sub(lambda found: found[1] or "#", data) for (data,) in rows)
    return EMPTY.sub("", "".join(f"{line}\n" for line in lines)).splitlines()


def output_of(session, plugin):
    """For each set of options, and then for a reader with other settings."""
    run(session, SETUP)
    create(session, plugin)
    for line in re.sub(r"\n {8}", " ", SCRIPT).strip().splitlines():
        run(session, line)
    found = [comparable(outcome(session, reading(options))) for options in OPTIONS[plugin]]
    run(session, "SET search_path = other; SET TimeZone = 'Asia/Tokyo'; SET DateStyle = SQL")
    found.append(comparable(run(session, reading({}, "get"))))
    assert run(session, reading({})) == []
    run(session, "SELECT pg_drop_replication_slot(current_database())")
    return found


@pytest.fixture
def wal2json_url(postgres):
    if not (postgres.programs.parent / "lib/wal2json.so").exists():
        pytest.skip("Debian's wal2json isn't installed")
    return postgres.url(postgres.new_database())


@pytest.mark.gate("test_decoding-plain_url")
@pytest.mark.parametrize(("plugin", "judge"), [("test_decoding", "plain_url"), ("wal2json", "wal2json_url")])
def test_the_output_is_that_of_the_real_plugin(plugin, judge, url, tiny_url, connect, request):
    expected = output_of(connect(request.getfixturevalue(judge)), plugin)
    assert len(expected[0]) > 10
    for ours in (url, tiny_url):
        found = output_of(connect(ours), plugin)
        for options, one, other in zip([*OPTIONS[plugin], "settings"], found, expected, strict=True):
            assert one == other, options


@pytest.mark.gate
def test_what_the_judge_lacks_or_gets_wrong(url, connect):
    """Debian has wal2json 2.5. That lacks numbers as strings, and omits the primary key of another replica identity.
    Its JSON is invalid if a default or a type's name has quotes.
    """
    one = connect(url)
    run(one, """CREATE SCHEMA "A.b"; CREATE DOMAIN "A.b"."C" AS int""")
    run(one, """CREATE TABLE t (n numeric PRIMARY KEY, f real, j jsonb DEFAULT '{"a": 1}', c "A.b"."C")""")
    create(one, "wal2json")
    run(one, "ALTER TABLE t REPLICA IDENTITY FULL; INSERT INTO t VALUES (1.50, 'NaN')")
    [(data,)] = run(
        one, reading({"numeric-data-types-as-string": "1", "include-default": "1", "include-pk": "1"})
    )
    [change] = json.loads(data)["change"]
    assert change["pk"] == {"pknames": ["n"], "pktypes": ["numeric"]}
    assert change["columnvalues"] == ["1.50", "NaN", '{"a": 1}', None]
    assert (change["columndefaults"][2], change["columntypes"][3]) == ("""'{"a": 1}'::jsonb""", '"A.b"."C"')
    with pytest.raises(psycopg2.DataError, match='option "include-nothing" = "1" is unknown'):
        run(one, reading({"include-nothing": "1"}))
    run(one, "SELECT pg_drop_replication_slot(current_database())")


@pytest.mark.gate
@pytest.mark.parametrize("form", ["1", "2"])
def test_the_options_that_wal2json_has_since_its_version_2_7(url, connect, form):
    one = connect(url)
    run(one, "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE other (id int)")
    run(one, "CREATE TABLE middle PARTITION OF t DEFAULT PARTITION BY RANGE (id)")
    run(one, "CREATE TABLE leaf PARTITION OF middle DEFAULT")
    create(one, "wal2json")
    run(one, "INSERT INTO other VALUES (1)")
    run(one, "INSERT INTO other VALUES (2); INSERT INTO t VALUES (3)")

    def read(options):
        return [json.loads(data) for (data,) in run(one, reading({"format-version": form} | options))]

    def tables(messages):
        changes = [change for message in messages for change in message.get("change", [message])]
        return [change.get("table", change.get("action")) for change in changes]

    of_root = {"add-tables": "public.t", "partition-root": "1"}
    with_empty, without = read(of_root), read(of_root | {"include-empty-transaction": "0"})
    assert tables(without) == {"1": ["t"], "2": ["B", "t", "C"]}[form]
    assert with_empty[-len(without) :] == without != with_empty
    assert "leaf" in tables(read({}))
    run(one, "SELECT pg_drop_replication_slot(current_database())")


@pytest.mark.gate
def test_a_writer_on_another_server_learns_of_the_new_slot(servers):
    """That writer has seen a slot of pgoutput, for which it captures nothing of the table."""
    run(
        servers.a,
        "CREATE TABLE t (n int); CREATE TABLE published (n int); CREATE PUBLICATION p FOR TABLE published",
    )
    create(servers.a, "pgoutput", "'binary'")
    run(servers.b, "BEGIN; INSERT INTO t VALUES (1)")
    creation = waiting(
        servers.a, "SELECT 1 FROM pg_create_logical_replication_slot(current_database(), 'wal2json')"
    )
    run(servers.b, "INSERT INTO t VALUES (2); COMMIT")
    assert ended(creation) == [[(1,)]]
    [(xid, before)] = run(
        servers.b, "INSERT INTO t VALUES (3); SELECT txid_current() % (1::int8 << 32), now()"
    )
    run(servers.c, "INSERT INTO published VALUES (4)")
    options = {"include-xids": "1", "include-timestamp": "1"}
    [first] = [json.loads(data) for (data,) in run(servers.c, reading(options, "get", most=1))]
    assert (first["xid"], first["change"][0]["columnvalues"]) == (xid, [3])
    assert abs((datetime.fromisoformat(first["timestamp"]) - before).total_seconds()) < 60
    assert (
        outcome(servers.b, "SELECT pg_copy_logical_replication_slot('binary', 'c', true, 'wal2json')")
        == "0A000"
    )
    run(servers.b, "SELECT pg_copy_logical_replication_slot(current_database(), 'copied')")
    plugins = "SELECT plugin FROM pg_replication_slots WHERE database = current_database() ORDER BY 1"
    assert servers.everywhere(plugins) == [("pgoutput",), ("wal2json",), ("wal2json",)]
    [(data,)] = run(servers.a, "SELECT data FROM pg_logical_slot_get_changes('copied', NULL, NULL)")
    assert json.loads(data)["change"][0]["columnvalues"] == [4]
    run(servers.a, "SELECT pg_drop_replication_slot(current_database())")
    run(servers.a, "SELECT pg_copy_logical_replication_slot('copied', current_database(), false, 'pgoutput')")
    run(servers.b, "INSERT INTO t VALUES (5); INSERT INTO published VALUES (6)")
    assert inserted(changes(servers.c)) == [6]


@pytest.mark.parametrize(
    ("plugin", "options"),
    [("test_decoding", {"include-xids": "0"}), ("wal2json", {}), ("wal2json", {"format-version": "2"})],
)
def test_a_stream_goes_on_behind_what_its_client_has_confirmed(plugin, options, servers):
    name = servers.a.info.dbname
    run(servers.a, "CREATE TABLE t (n int PRIMARY KEY)")
    with replication_cursor(servers.urls[0]) as stream:
        stream.execute(f"CREATE_REPLICATION_SLOT {name} LOGICAL {plugin}")
        assert stream.fetchone()[3] == plugin
    for n, url in enumerate(servers.urls):
        run(servers.c, f"INSERT INTO t VALUES ({n}), ({n + 10})")
        expected = [data for (data,) in run(servers.a, reading(options))]
        assert sum(data.count("integer") for data in expected) == 2
        with replication_cursor(url) as stream:
            stream.start_replication(name, options=options, decode=True)
            messages = [until(stream.read_message) for _ in expected]
            assert [message.payload for message in messages] == expected
            stream.send_feedback(flush_lsn=messages[-1].data_start, force=True)
        until(
            lambda: run(
                servers.a, f"SELECT FROM pg_replication_slots WHERE slot_name = '{name}' AND NOT active"
            )
        )
