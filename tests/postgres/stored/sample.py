"""A kept backup of what the first release with PostgreSQL stores, and the statements that filled it.

``python -m tests.postgres.stored.sample`` has made the archive with that release. Neither may change: a
later format gets a sample of its own.
"""

from __future__ import annotations

import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.backup.commands import answer, home, ouro_here
from tests.harness import conda

from ourodb.testing import cluster

ARCHIVE = Path(__file__).with_name("format-1.tar.xz")
KEYS = {
    "smallint": ("-32768", "0", "7"),
    "integer": ("-1", "0", "2147483647"),
    "bigint": ("-9223372036854775808", "1", "4294967296"),
    "numeric": ("-10.5", "0", "0.001", "12345678901234567890.25", "NaN"),
    "real": ("-1.5", "0", "Infinity"),
    "double precision": ("-Infinity", "1e-300", "2.5", "NaN"),
    "boolean": ("f", "t"),
    "text": ("", "Z", "a", "ab", "é"),
    "varchar(8)": ("a", "a ", "b"),
    "char(3)": ("a", "ab", "abc"),
    "bytea": (r"\x", r"\x00", r"\x0001", r"\xff"),
    "uuid": ("00000000-0000-0000-0000-000000000001", "f0000000-0000-0000-0000-000000000000"),
    "date": ("-infinity", "1999-12-31", "2026-12-18"),
    "time": ("00:00", "23:59:59.999999"),
    "timestamp": ("1969-01-01 00:00", "2026-12-18 10:00:00.000001"),
    "timestamptz": ("2026-12-18 10:00+01", "2026-12-18 10:00+00"),
    "interval": ("-1 day", "1 hour", "1 month"),
    "inet": ("10.0.0.1", "::1"),
    "jsonb": ("1", '{"a": [1, null]}'),
    "integer[]": ("{}", "{1,2}", "{2}"),
    "mood": ("sad", "glad"),
}
"""Ascending values of each type. They are the primary keys of a table with the type's name."""
SHOP = """
CREATE TYPE mood AS ENUM ('sad', 'glad');
CREATE SEQUENCE tickets START 100 INCREMENT 5;
SELECT nextval('tickets');
CREATE TABLE customers (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, email text, gone int, story text);
CREATE UNIQUE INDEX ON customers (lower(email));
INSERT INTO customers (email, story) VALUES ('Ann@example.org', repeat('long ', 20000)), (NULL, NULL), ('left', '');
ALTER TABLE customers DROP gone, ADD rating int DEFAULT 3;
CREATE TABLE orders (customer int REFERENCES customers, number int, cents bigint, PRIMARY KEY (customer, number));
INSERT INTO orders VALUES (1, 1, 500), (1, 2, NULL), (2, 1, 70);
CREATE INDEX ON orders (cents DESC NULLS LAST, number) WHERE number < 100;
CREATE TABLE visits (page text);
CREATE INDEX ON visits (page);
INSERT INTO visits VALUES ('home'), ('home');
CREATE TABLE dropped AS TABLE orders;
CREATE VIEW revenue AS SELECT sum(cents) FROM orders;
GRANT SELECT ON revenue TO clerk;
SELECT lo_from_bytea(7, repeat('logo', 1000)::bytea);
"""
LATER = """
DELETE FROM customers WHERE email = 'left';
UPDATE orders SET number = 9 WHERE customer = 2;
DROP TABLE dropped;
"""


def table_of(type_: str) -> str:
    return f'"by {type_}"'


def write() -> None:
    conda.programs("postgresql")
    with cluster(nodes=1, postgres=True) as ring, TemporaryDirectory() as folder:
        ring.psql("CREATE ROLE clerk LOGIN PASSWORD 'clerk'", "CREATE DATABASE shop")
        statements = [SHOP, LATER]
        for type_, values in KEYS.items():
            table = table_of(type_)
            rows = ", ".join(f"('{value}', '{value}', {place})" for place, value in enumerate(values))
            statements.append(
                f"CREATE TABLE {table} (key {type_} PRIMARY KEY, indexed {type_}, place int);"
                f" CREATE INDEX ON {table} (indexed DESC); INSERT INTO {table} VALUES {rows}"
            )
        ring.psql(*statements, url=ring.postgres_url("shop"))
        answer(ouro_here("backup", folder, *home(ring), "--json"))
        with tarfile.open(ARCHIVE, "x:xz") as archive:
            archive.add(folder, ".")


if __name__ == "__main__":
    write()
