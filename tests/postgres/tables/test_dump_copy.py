"""``COPY table TO STDOUT`` beside a plain PostgreSQL. If this fails, a dump has other bytes, or forbidden rows."""

from __future__ import annotations

from io import BytesIO

import psycopg2
import pytest

TABLES = r"""
CREATE DOMAIN code AS varchar(9);
CREATE TABLE things (id serial PRIMARY KEY, gone int, words text, small int, large bigint, coded code, padded char(3),
    price numeric, raw bytea, list text[], twice bigint GENERATED ALWAYS AS (2 * id) STORED,
    later int GENERATED ALWAYS AS (id));
INSERT INTO things (words, coded, padded, raw, list)
    SELECT c, c || c, c, convert_to(c, 'UTF8'), ARRAY[c, NULL] FROM generate_series(1, 255) n, chr(n) c;
INSERT INTO things (words, small, large, price) VALUES ('', -2147483648, -9223372036854775808, 'NaN'),
    ('\N', 2147483647, 9223372036854775807, -0.50), ('\.', 0, 0, 1e30);
INSERT INTO things (words, large) SELECT repeat('x', n), -1e18 FROM generate_series(860, 1030) n;
INSERT INTO things (words) SELECT repeat(E'\n', n) FROM unnest('{1023, 1024, 1025, 100000}'::int[]) n;
INSERT INTO things (words) SELECT string_agg(md5(n::text), E'\t') FROM generate_series(1, 9000) n;
ALTER TABLE things DROP gone, ADD added int DEFAULT 7;
CREATE TABLE heirs () INHERITS (things);
INSERT INTO heirs (words) VALUES ('\.');
CREATE TABLE bare ();
INSERT INTO bare DEFAULT VALUES;
CREATE TABLE parted (id int) PARTITION BY HASH (id);
CREATE MATERIALIZED VIEW unfilled AS SELECT 1 WITH NO DATA;
CREATE MATERIALIZED VIEW filled AS SELECT 1
"""
UNCACHED = "SET ourodb.use_cache = off"
STRANGER = "SET ROLE pg_monitor"
POLICY = f"""GRANT SELECT ON things TO PUBLIC; ALTER TABLE things ENABLE ROW LEVEL SECURITY;
    CREATE POLICY few ON things USING (id < 3); {STRANGER}"""
CASES = (
    ("", "things", 434),
    ("", "things (words, id)", 434),
    (UNCACHED, "things", 434),
    (f"{UNCACHED}; SET enable_sort = off", "(SELECT * FROM ONLY things ORDER BY id DESC)", 434),
    ("", "heirs (words)", 1),
    ("", "bare", 1),
    ("", "filled", 1),
    ("", "unfilled", "0A000"),
    ("", "parted", "42809"),
    ("", "things (later)", "42P10"),
    ("", "things (id, id)", "42701"),
    ("DELETE FROM things WHERE id > 9; INSERT INTO things DEFAULT VALUES", "things", 10),
    ("SET client_encoding = LATIN1", "things", 434),
    (STRANGER, "things", "42501"),
    (f"GRANT SELECT (id) ON things TO PUBLIC; {STRANGER}", "things (id)", 434),
    (POLICY, "things", 2),
    (f"{POLICY}; SET row_security = off", "things", "42501"),
)


def copied(cursor, before, source):
    """The number of rows or the SQLSTATE, and the lines."""
    lines = BytesIO()
    cursor.execute(f"BEGIN; {before}")
    try:
        cursor.copy_expert(f"COPY {source} TO STDOUT", lines)
        return cursor.rowcount, sorted(lines.getvalue().split(b"\n"))
    except psycopg2.Error as error:
        return error.pgcode, [error.diag.message_primary]
    finally:
        cursor.execute("ROLLBACK")


@pytest.mark.gate
def test_lines_and_refusals_are_those_of_postgresql(connect, url, plain_url):
    ours, plain = connect(url).cursor(), connect(plain_url).cursor()
    for cursor in (ours, plain):
        cursor.execute(TABLES)
    for before, source, outcome in CASES:
        expected = copied(plain, before, source)
        assert expected[0] == outcome
        assert copied(ours, before, source) == expected, (before, source)
