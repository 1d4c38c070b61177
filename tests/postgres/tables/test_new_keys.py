"""A new primary key moves a table's rows, while the transaction may still know them by their old keys."""

from __future__ import annotations

import pytest
from tests.postgres.tables.sessions import outcome, run

TABLES = """
    CREATE TABLE target (id int PRIMARY KEY);
    CREATE TABLE whole (id int NOT NULL, target int) PARTITION BY RANGE (id);
    CREATE TABLE part (id int NOT NULL, target int REFERENCES target INITIALLY DEFERRED);
    CREATE INDEX ON part (target);
    INSERT INTO target VALUES (1), (2);
    INSERT INTO part VALUES (1, 1)
"""
ATTACH = "ALTER TABLE whole ATTACH PARTITION part DEFAULT"
ADD_KEY = "ALTER TABLE whole ADD PRIMARY KEY (id)"
USES = {
    "UPDATE part SET target = 2": "SET CONSTRAINTS ALL IMMEDIATE",
    "DECLARE c CURSOR FOR SELECT * FROM part FOR UPDATE; FETCH c": "CLOSE c",
    "DECLARE c CURSOR FOR SELECT * FROM part WHERE target = 1": "CLOSE c",
}


@pytest.mark.gate
@pytest.mark.parametrize(("first", "second"), [(ATTACH, ADD_KEY), (ADD_KEY, ATTACH)])
def test_a_partition_gets_a_primary_key_only_after_its_checks_and_cursors(url, connect, first, second):
    one = connect(url)
    run(one, TABLES)
    run(one, first)
    for use, end in USES.items():
        run(one, f"BEGIN; {use}; SAVEPOINT s")
        assert outcome(one, second) == "55006"
        assert run(one, f"ROLLBACK TO s; {end}; {second}; SELECT id FROM whole WHERE id = 1") == [(1,)]
        run(one, "ROLLBACK")


def test_a_foreign_key_finds_rows_that_its_own_statement_gives_new_keys(either_url, connect):
    one = connect(either_url)
    run(
        one,
        "CREATE TABLE t (i int NOT NULL, f int, u varchar(5) UNIQUE, v text); CREATE UNIQUE INDEX x ON t (i)",
    )
    run(one, "INSERT INTO t VALUES (1, 1, 'a', 'a'), (2, 1, 'b', 'a'); SET enable_seqscan = off")
    for change in (
        "ADD PRIMARY KEY USING INDEX x, ADD FOREIGN KEY (f) REFERENCES t (i)",
        "ADD PRIMARY KEY (i), ALTER u TYPE varchar(9), ADD FOREIGN KEY (v) REFERENCES t (u)",
    ):
        assert run(one, f"BEGIN; ALTER TABLE t {change}; SELECT u FROM t WHERE i = 2") == [("b",)]
        run(one, "ROLLBACK")
        assert outcome(one, f"UPDATE t SET f = 3, v = 'c'; ALTER TABLE t {change}") == "23503"
