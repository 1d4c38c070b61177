"""Habits from SQL and psql. The node judges each hint: it has to run, and to leave the rows that the SQL meant."""

import json
import random
from types import SimpleNamespace

import pytest
from tests.cli import ouro, said

from ourodb.cli.shell.hints import hint

HABITS = [
    "CREATE TABLE users (id serial PRIMARY KEY, name varchar(50) NOT NULL UNIQUE, seen timestamptz DEFAULT now())",
    """CREATE TABLE pets (id integer, "Name" character varying(9), -- its name
       age int CHECK (age > 0), price numeric(10, 2), tags text[], marks map<text, int>, born timestamp with time zone,
       CONSTRAINT pk PRIMARY KEY (id), FOREIGN KEY (id) REFERENCES users (id))""",
    "create table notes (body text not null)",
    "CREATE TABLE pairs (id INT(11) PRIMARY KEY, v double precision) ENGINE=InnoDB",
    "ALTER TABLE users ADD COLUMN IF NOT EXISTS data jsonb NOT NULL",
    "ALTER TABLE users DROP COLUMN data",
    "INSERT INTO users (name, seen) VALUES ('Amy', now()) RETURNING id, name",
    """INSERT INTO pets (id, "Name", age) VALUES (1, 'a), (NOT  NULL;', 3), (2, 'it''s', 4), (3, 'c', 5)""",
    "INSERT INTO pets (id, age) VALUES (1, 9), (4, 1) ON CONFLICT (id) DO NOTHING",
    "INSERT INTO habits.pairs VALUES (1, 2.5)",
    "UPDATE pets SET age = age + 1, born = CURRENT_TIMESTAMP WHERE id = 2 RETURNING age",
    "DELETE FROM pets WHERE id = 3 RETURNING *",
    "DELETE FROM pairs",
]


@pytest.mark.slow
def test_the_hints_run_and_psqls_commands_show_their_tables(node, tmp_path):
    def shell(*words):
        return ouro("shell", "-h", f"{node.host}:{node.port}", *words, cwd=tmp_path)

    def follow_hint(sql, *options):
        refused = shell("-c", sql, *options)
        assert refused.returncode == 2, sql
        lines = [
            line for line in refused.stderr.partition("In CQL:")[2].splitlines() if line.startswith("    ")
        ]
        assert lines, refused.stderr
        return said(shell("-c", "\n".join(lines), *options))

    def rows(text, *options):
        return [
            tuple(json.loads(line).values())
            for line in said(shell("--json", "-c", text, *options)).splitlines()
        ]

    follow_hint("CREATE DATABASE habits")
    printed = [follow_hint(sql, "-d", "habits") for sql in HABITS]
    assert "Amy" in printed[6]
    assert sorted(rows('SELECT id, "Name", age FROM habits.pets')) == [
        (1, "a), (NOT  NULL;", 3),
        (2, "it's", 5),
        (4, None, 1),
    ]

    tables = [("habits", name) for name in ("notes", "pairs", "pets", "users")]
    assert (
        rows("\\c habits\n\\dt\n\\q\n\\dt") == rows("\\dt habits.*") == rows("\\d", "-d", "habits") == tables
    )
    assert {one for one in rows("\\dt") if one[0] in ("habits", "system")} == set(tables)
    assert "tags list<text>" in said(shell("-c", "\\d habits.pets"))
    for wrong in (
        "INSERT INTO pets (id, nope) VALUES (1, 2)",
        "UPDATE pets SET age = 'x' WHERE id = 1",
        "CREATE TABLE t (a nope PRIMARY KEY)",
    ):
        assert len(shell("-d", "habits", "-c", wrong).stderr.splitlines()) == 1
    follow_hint("DROP DATABASE habits")


def test_a_broken_statement_gets_a_hint_or_none():
    session = SimpleNamespace(keyspace="k", rows=lambda _: [[b"id", b"uuid", b"partition_key"]])
    draw = random.Random(1)
    for _ in range(1_000):
        words = draw.choice(HABITS).replace("(", " ( ").replace(")", " ) ").replace(",", " , ").split()
        kept = [word for word in words[: draw.randint(2, len(words))] if draw.random() < 0.9]
        assert hint(" ".join(kept), session)[:7] in ("", "In CQL:")
