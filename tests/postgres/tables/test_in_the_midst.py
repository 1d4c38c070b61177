"""Users' code and other sessions act in the midst of a statement, which must still end as on PostgreSQL."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from tests.postgres.differential.comparison import assert_same

STOCK = """
CREATE TABLE stock (id int PRIMARY KEY, code text UNIQUE, count int NOT NULL DEFAULT 0); CREATE INDEX ON stock (count)
INSERT INTO stock SELECT n, 'c' || n, n FROM generate_series(1, 6) n
"""
STOCK_AT_THE_END = "\nZ> SELECT * FROM stock ORDER BY id"
ROWS = "".join(f"{n}\tc{n}\t{n}\n" for n in range(10, 22))


def trigger(when, body):
    return f"""
CREATE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN coalesce(NEW, OLD); END $$
CREATE TRIGGER act {when} ON stock FOR EACH ROW EXECUTE FUNCTION act()"""


SCRIPTS = {
    "a trigger searches for the row that its statement replaces": f"""
{trigger("BEFORE INSERT", "IF NEW.id = 9 THEN UPDATE stock SET count = -1 WHERE count = 1; END IF")}
B> BEGIN; DELETE FROM stock WHERE id = 1
INSERT INTO stock VALUES (1, 'x', 50), (9, 'y', 50)
B> COMMIT""",
    "a handler doesn't catch an earlier row's duplicate": f"""
{trigger("BEFORE INSERT", "BEGIN PERFORM FROM stock; EXCEPTION WHEN OTHERS THEN NULL; END")}
INSERT INTO stock VALUES (1, 'x'), (9, 'y')
DO $$ BEGIN INSERT INTO stock VALUES (8, 'c1'), (9, 'y'); EXCEPTION WHEN unique_violation THEN NULL; END $$""",
    "a foreign key of COPY needs the row that COPY replaces": """
ALTER TABLE stock ADD kin text REFERENCES stock (code)
B> BEGIN; DELETE FROM stock WHERE id = 2
COPY stock (id, code, kin) FROM STDIN (FORMAT csv)
    2,x,
    9,y,c2
B> COMMIT""",
    "a duplicate precedes the errors of later rows": """
INSERT INTO stock VALUES (1, 'x', 0), (9, 'y', NULL)
INSERT INTO stock SELECT n, 'x' || n, 1 / (7 - n) FROM generate_series(6, 7) n
INSERT INTO stock VALUES (1, 'x'), (9, 'c1') ON CONFLICT (code) DO UPDATE SET count = 0
INSERT INTO stock VALUES (8, 'x', 0), (9, 'y', NULL)
ALTER TABLE stock ADD EXCLUDE (count WITH =)
INSERT INTO stock VALUES (9, 'c1', 1)""",
    "a concurrent build's function catches errors and takes numbers": """
CREATE SEQUENCE calls
DO $do$ BEGIN EXECUTE format($f$CREATE FUNCTION number(code text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
    BEGIN PERFORM setval('%s.calls', 1); RETURN substr(code, 2)::int;
    EXCEPTION WHEN data_exception THEN RETURN NULL; END $$ $f$, current_schema); END $do$
B> BEGIN; INSERT INTO stock VALUES (7, 'c7')
CREATE UNIQUE INDEX CONCURRENTLY ON stock (number(code))
C> BEGIN; INSERT INTO stock VALUES (8, 'c8'), (9, 'none')
B> COMMIT
C> COMMIT
SELECT id FROM stock WHERE number(code) = 8
INSERT INTO stock VALUES (10, 'd8')""",
    "a trigger knows its new row by the ctid": f"""
{trigger("AFTER INSERT OR UPDATE", "DELETE FROM stock WHERE id = NEW.id AND ctid <> NEW.ctid")}
COPY stock FROM STDIN
UPDATE stock SET count = count + 1""",
    "a trigger knows its old row by the ctid": f"""
{trigger("BEFORE UPDATE", "NEW.count = (SELECT count(*) FROM stock WHERE id = OLD.id AND ctid <> OLD.ctid)")}
COPY stock FROM STDIN
UPDATE stock SET count = 5""",
    "an upsert's trigger and subquery lock other rows": f"""
{trigger("BEFORE UPDATE", "PERFORM FROM stock WHERE id = 6 FOR SHARE")}
INSERT INTO stock VALUES (1), (9), (2) ON CONFLICT (id)
    DO UPDATE SET count = (SELECT count FROM stock WHERE id = 5 FOR UPDATE) RETURNING id, xmax = 0""",
    "a cursor follows its row through keys that others take": """
BEGIN; DECLARE mine CURSOR FOR SELECT id FROM stock WHERE code = 'c1' FOR UPDATE; FETCH mine
UPDATE stock SET id = 10 WHERE CURRENT OF mine
UPDATE stock SET id = 1 WHERE id = 2; UPDATE stock SET id = 20 WHERE id = 1
UPDATE stock SET id = 1 WHERE CURRENT OF mine
UPDATE stock SET id = 10 WHERE id = 3
DELETE FROM stock WHERE CURRENT OF mine RETURNING code
UPDATE stock SET count = 0 WHERE CURRENT OF mine
COMMIT""",
    "a rule searches for a row that it has waited for": """
CREATE TABLE orders (id int); CREATE TABLE seen (LIKE stock)
CREATE RULE take AS ON INSERT TO orders DO INSTEAD (
    UPDATE stock SET code = 'taken' WHERE id + 0 = NEW.id;
    INSERT INTO seen SELECT * FROM stock WHERE count = 1 AND code LIKE '%ken'
        UNION ALL SELECT * FROM stock WHERE count = 70)
B> BEGIN; UPDATE stock SET count = 70 WHERE id = 1
INSERT INTO orders VALUES (1)
B> COMMIT
SELECT * FROM seen""",
    "a table is truncated after a load": """
BEGIN
COPY stock (id) FROM PROGRAM 'seq 100 200'
TRUNCATE stock; INSERT INTO stock VALUES (1)
COMMIT""",
    "a load of an empty table lets others on": """
CREATE TABLE empty (id int PRIMARY KEY, code text, count int); CREATE TABLE other (LIKE empty INCLUDING ALL)
C> BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1
COPY other FROM STDIN
BEGIN
COPY empty FROM STDIN
B> INSERT INTO empty VALUES (1)
COMMIT
C> INSERT INTO other VALUES (2); TABLE empty UNION ALL TABLE other
SELECT count(*) FROM empty, other""",
    "a row is deleted where another has moved away": """
UPDATE stock SET id = 9 WHERE id = 1; INSERT INTO stock VALUES (1, 'x', 50)
BEGIN; DELETE FROM stock WHERE id < 3; INSERT INTO stock VALUES (2); UPDATE stock SET id = 8 WHERE id = 2
B> UPDATE stock SET count = 0 WHERE count IN (2, 50)
COMMIT""",
    "a row moves within its partition, and to another": """
CREATE TABLE whole (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE kin (id int REFERENCES whole)
CREATE TABLE low PARTITION OF whole FOR VALUES IN (1, 2); CREATE TABLE rest PARTITION OF whole DEFAULT
INSERT INTO whole VALUES (1)
BEGIN; UPDATE whole SET id = 2
B> INSERT INTO kin VALUES (1)
COMMIT
BEGIN; UPDATE whole SET id = 3
B> DELETE FROM whole WHERE id = 2
COMMIT
BEGIN; UPDATE whole SET id = 4; UPDATE whole SET id = 1; UPDATE whole SET id = 3
B> DELETE FROM whole WHERE id = 3
COMMIT""",
    "waiters keep no lock on the successors of their rows": """
BEGIN; DELETE FROM stock WHERE id < 5; INSERT INTO stock SELECT generate_series(1, 4)
B> BEGIN; UPDATE stock SET count = 70 WHERE id > 1
C> BEGIN; UPDATE stock SET count = 80 WHERE id = 1
COMMIT
UPDATE stock SET count = 9 WHERE id < 5
SELECT FROM stock WHERE id = 5 FOR UPDATE NOWAIT
B> UPDATE stock SET count = count + 1 WHERE id = 2; COMMIT""",
    "an index's function catches errors while a claim meets an old entry": """
CREATE FUNCTION fold(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END'
CREATE UNIQUE INDEX ON stock (fold(code), fold(left(code, 0)))
UPDATE stock SET code = CASE id WHEN 1 THEN 'c2' ELSE 'x' END WHERE id < 3
CREATE OR REPLACE FUNCTION fold(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS
    $$ BEGIN RETURN translate($1, '19', '81'); EXCEPTION WHEN OTHERS THEN RETURN NULL; END $$
UPDATE stock SET code = 'y' WHERE id = 1
UPDATE stock SET code = CASE id WHEN 2 THEN 'c9' ELSE 'z' END WHERE id IN (2, 3)""",
    "a rule or COPY meets an exclusion constraint": """
ALTER TABLE stock ADD EXCLUDE USING gist (int4range(count, count + 1) WITH &&)
COPY stock FROM STDIN (FORMAT csv)
    9,x,50
    1,y,60
COPY stock FROM STDIN (FORMAT csv)
    9,x,1
    1,y,60
COPY stock FROM STDIN
CREATE RULE keep AS ON DELETE TO stock DO INSTEAD NOTHING
ALTER TABLE stock ADD note text
BEGIN; UPDATE stock SET note = 'x' WHERE id = 1
B> UPDATE stock SET note = 'y' WHERE id = 2
COMMIT""",
    "a trigger keeps the row with the higher ctid": f"""
{trigger("AFTER INSERT", "DELETE FROM stock a USING stock b WHERE a.count = b.count AND a.ctid < b.ctid")}
INSERT INTO stock VALUES (0, 'x', 3)""",
    "a duplicate comes before a later row's wait": """
B> BEGIN; DELETE FROM stock WHERE id = 5
INSERT INTO stock VALUES (7, 'c6'), (8, 'c5')
INSERT INTO stock VALUES (7, 'c6'), (5, 'x') ON CONFLICT (id) DO NOTHING
UPDATE stock SET code = 'c6' WHERE id IN (4, 5)
INSERT INTO stock VALUES (9, 'x'), (8, 'c5'), (7, 'y')
B> INSERT INTO stock VALUES (7, 'z'); ROLLBACK""",
    "an upsert waits for its rows in their order": """
B> BEGIN; INSERT INTO stock VALUES (9, 'x')
INSERT INTO stock VALUES (8, 'x'), (2, 'y') ON CONFLICT (id) DO UPDATE SET count = 0
B> UPDATE stock SET count = 50 WHERE id = 2
B> ROLLBACK""",
    "a cursor doesn't lock a row that its transaction has changed since": """
BEGIN; DECLARE mine CURSOR FOR SELECT id FROM stock WHERE id < 3 FOR UPDATE
UPDATE stock SET count = 0 WHERE id = 1; FETCH ALL mine
B> SELECT id FROM stock FOR KEY SHARE SKIP LOCKED""",
    "a MERGE that has waited locks for the action that it takes": """
B> BEGIN; UPDATE stock SET count = count + 100 WHERE id < 4
BEGIN; MERGE INTO stock USING generate_series(1, 3) wanted ON id = wanted
    WHEN MATCHED AND (count < 100 OR id = 3) THEN DELETE WHEN MATCHED AND id = 1 THEN UPDATE SET count = 0
B> COMMIT
B> SELECT id FROM stock FOR KEY SHARE SKIP LOCKED
B> SELECT id FROM stock FOR SHARE SKIP LOCKED""",
    "an old snapshot can't skip a duplicate for which it has waited": """
B> BEGIN; UPDATE stock SET count = 0 WHERE id = 1; SAVEPOINT a; INSERT INTO stock VALUES (9, 'x')
C> BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO stock VALUES (1, 'y'), (9, 'z') ON CONFLICT DO NOTHING
B> COMMIT""",
    "a view's trigger leaves the rows alone": """
CREATE VIEW front AS TABLE stock
CREATE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN OLD; END'
CREATE TRIGGER act INSTEAD OF UPDATE OR DELETE ON front FOR EACH ROW EXECUTE FUNCTION act()
BEGIN; DELETE FROM front WHERE id = 1; UPDATE front SET count = 0 WHERE id = 2; DELETE FROM front
B> DELETE FROM stock""",
}


@pytest.mark.gate(
    "a trigger knows its new row by the ctid",
    "a trigger knows its old row by the ctid",
    "a table is truncated after a load",
)
@pytest.mark.parametrize("name", SCRIPTS)
def test_a_script_ends_as_on_postgresql(url, tiny_url, plain_url, name):
    for ours in (url, tiny_url):
        assert_same(ours, plain_url, STOCK + SCRIPTS[name].strip() + STOCK_AT_THE_END, ROWS)


def loaded_library(ring):
    maps = Path(f"/proc/{ring.nodes[0].postgres_pid}/maps").read_text()
    return Path(re.search(r"/\S*/ourodb[-\w]*\.so", maps)[0]).read_bytes()


def test_nodes_have_assertions_and_the_tiny_one_sanitizers(postgres_node, tiny_node):
    assert b"ExceptionalCondition" in loaded_library(postgres_node)
    for symbol in (b"ExceptionalCondition", b"__asan_report", b"__ubsan_handle"):
        assert symbol in loaded_library(tiny_node)


@pytest.mark.gate
def test_a_scan_waits_for_a_row_only_after_its_checks(url, plain_url):
    script = """
CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n > 0))
INSERT INTO t SELECT i, 1 FROM generate_series(1, 9) i
B> BEGIN
B> UPDATE t SET n = 2 WHERE id = 8
UPDATE t SET n = 0 WHERE id + 0 = 8
UPDATE t SET n = n + 1
C> SELECT id FROM t FOR UPDATE SKIP LOCKED
B> COMMIT
TABLE t
"""
    assert_same(url, plain_url, script)
