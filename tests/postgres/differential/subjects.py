"""Objects of the catalog, each with statements that change it and statements whose outcomes show those changes.

In a statement, ``{n}`` becomes a small random number, ``{new}`` one that the script hasn't used, and ``[a|b]`` one of
its alternatives. A statement may fail, as when it drops a column that isn't there: then it must fail on both servers.
"""

from __future__ import annotations

from dataclasses import dataclass

from tests.postgres.differential.scripts import SCHEMA

CLERK, STAFF = f"{SCHEMA}_clerk", f"{SCHEMA}_staff"


@dataclass(frozen=True)
class Subject:
    """
    Attributes:
        changes: DDL that locks its object, so that two sessions may run it at once.
        unlocked_changes: DDL for which PostgreSQL locks only a catalog row. It never meets another change.
        uses: queries and writes, which can be prepared.
        role: the role that runs the uses, or none for the superuser.
    """

    setup: str
    changes: tuple[str, ...]
    uses: tuple[str, ...]
    unlocked_changes: tuple[str, ...] = ()
    role: str = ""


COLUMNS = Subject(
    setup="CREATE TABLE items (id int PRIMARY KEY, a int, b int DEFAULT 1);\n"
    "INSERT INTO items SELECT n, n, n % 2 FROM generate_series(1, 4) n;\n"
    "CREATE TABLE parts (item int); INSERT INTO parts VALUES (1);\n"
    "CREATE FUNCTION doubled() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.a := 2 * NEW.a; RETURN NEW; END'",
    changes=(
        "ALTER TABLE items ADD x{new} int [DEFAULT {n}|GENERATED ALWAYS AS (id + {n}) STORED|]",
        "ALTER TABLE items [DROP b|ADD b int DEFAULT {n}|RENAME b TO x{new}]",
        "ALTER TABLE items ALTER a TYPE [int|bigint] USING a + 1",
        "ALTER TABLE items ALTER a [SET DEFAULT {n}|SET NOT NULL|DROP NOT NULL]",
        "ALTER TABLE items DROP CONSTRAINT IF EXISTS k, ADD CONSTRAINT k [UNIQUE (a)|CHECK (a > {n}) NOT VALID]",
        "ALTER TABLE parts ADD FOREIGN KEY (item) REFERENCES items [ON DELETE CASCADE|NOT VALID]",
        "CREATE OR REPLACE TRIGGER doubled BEFORE [INSERT|UPDATE] ON items FOR EACH ROW EXECUTE FUNCTION doubled()",
        "[TRUNCATE items CASCADE|REINDEX TABLE items|ANALYZE items|COMMENT ON TABLE items IS '{n}']",
        (
            "ALTER TABLE items RENAME TO items{new}; CREATE TABLE items (id int PRIMARY KEY, a int, b int);\n"
            "INSERT INTO items VALUES ({n}, {n})"
        ),
    ),
    uses=(
        "SELECT [*|a|b] FROM items WHERE [true|id = {n}|a = {n}]",
        "INSERT INTO items (id, a) VALUES ({new}, [{n}|DEFAULT]) [RETURNING items::text|]",
        "UPDATE items SET a = {n} WHERE id = {n} RETURNING items::text",
        "DELETE FROM items WHERE id = {n}",
        "INSERT INTO parts VALUES ([{n}|99])",
        "SELECT attname, obj_description(attrelid) FROM pg_attribute WHERE attrelid = 'items'::regclass AND attnum > 0",
    ),
)
PARTITIONS = Subject(
    setup="CREATE TABLE events (id int, kind int, PRIMARY KEY (id, kind)) PARTITION BY LIST (kind);\n"
    "CREATE TABLE events1 PARTITION OF events FOR VALUES IN (1);\n"
    "CREATE TABLE events2 PARTITION OF events FOR VALUES IN (2);\n"
    "CREATE TABLE events3 (LIKE events INCLUDING ALL);\n"
    "INSERT INTO events VALUES (1, 1), (2, 2); INSERT INTO events3 VALUES (3, 3)",
    changes=(
        "ALTER TABLE events ATTACH PARTITION [events2 FOR VALUES IN (2)|events3 FOR VALUES IN (3)|events3 DEFAULT]",
        "ALTER TABLE events DETACH PARTITION events[2|3]",
        "CREATE TABLE events4 PARTITION OF events FOR VALUES IN (4)",
        "DROP TABLE IF EXISTS events[2|4]",
        "TRUNCATE events[|1]",
    ),
    uses=(
        "SELECT tableoid::regclass, * FROM events WHERE [true|kind = {n}]",
        "INSERT INTO events[||3] VALUES ({new}, {n})",
        "DELETE FROM events WHERE kind = {n} RETURNING *",
    ),
)
DEFINITIONS = Subject(
    setup="CREATE TYPE mood AS ENUM ('m1', 'm2'); CREATE DOMAIN amount AS int;\n"
    "CREATE FUNCTION rate() RETURNS int STABLE RETURN 1; CREATE TABLE notes (m mood, a amount);\n"
    "CREATE VIEW rated AS SELECT rate() AS r; CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM notes",
    changes=(
        "CREATE OR REPLACE VIEW rated AS SELECT rate() + {n} AS r",
        "ALTER TYPE mood [ADD VALUE IF NOT EXISTS 'm{n}' BEFORE 'm1'|RENAME VALUE 'm2' TO 'm{n}']",
        "REFRESH MATERIALIZED VIEW counted",
        "CREATE TABLE [IF NOT EXISTS|] made AS SELECT {n} AS n",
        "DROP TABLE IF EXISTS made",
    ),
    unlocked_changes=(
        "CREATE OR REPLACE FUNCTION rate() RETURNS int [STABLE|IMMUTABLE] RETURN {new}",
        "ALTER DOMAIN amount [ADD CHECK (VALUE <> {n}) NOT VALID|SET DEFAULT {n}]",
    ),
    uses=(
        "SELECT * FROM [rated|rate()|counted|made]",
        "INSERT INTO notes VALUES ('m[1|{n}]', [{n}|DEFAULT]) RETURNING *",
        "SELECT [enum_range(NULL::mood)|{n}::amount]",
    ),
)
PRIVILEGES = Subject(
    setup=f"CREATE ROLE {STAFF}; CREATE ROLE {CLERK} IN ROLE {STAFF}; GRANT USAGE ON SCHEMA {SCHEMA} TO PUBLIC;\n"
    "CREATE TABLE wages (id int PRIMARY KEY, cents int); INSERT INTO wages VALUES (1, 1), (2, 2), (3, 3);\n"
    "CREATE VIEW payroll AS TABLE wages;\n"
    "CREATE FUNCTION total() RETURNS bigint SECURITY DEFINER RETURN (SELECT sum(cents) FROM wages);\n"
    f"GRANT ALL ON wages, payroll TO {STAFF}; CREATE POLICY own ON wages TO {STAFF} USING (id <> 2)",
    changes=(
        "ALTER TABLE wages [ENABLE|ENABLE|DISABLE|FORCE] ROW LEVEL SECURITY",
        "ALTER POLICY own ON wages USING (id [<|>] {n})",
        "ALTER VIEW payroll SET (security_invoker = [on|off])",
    ),
    unlocked_changes=(
        f"GRANT [ALL|SELECT|SELECT (id)|INSERT] ON [wages|payroll] TO [{CLERK}|{STAFF}]",
        f"REVOKE [ALL|SELECT|UPDATE, INSERT] ON [wages|payroll] FROM {CLERK}, {STAFF}",
        f"[GRANT {STAFF} TO|REVOKE {STAFF} FROM] {CLERK}",
        "[GRANT ALL ON FUNCTION total TO|REVOKE ALL ON FUNCTION total FROM] PUBLIC",
        f"ALTER ROLE {CLERK} [BYPASSRLS|NOBYPASSRLS]",
        f"ALTER TABLE wages OWNER TO [{CLERK}|SESSION_USER]",
    ),
    uses=(
        "SELECT [*|id] FROM [wages|payroll] WHERE [true|id = {n}]",
        "UPDATE [wages|payroll] SET cents = cents + 1 WHERE id = {n}",
        "INSERT INTO wages VALUES ({new}, {n})",
        "SELECT [total()|has_table_privilege('wages', 'SELECT')]",
    ),
    role=CLERK,
)
SEQUENCES = Subject(
    setup="CREATE SEQUENCE numbers; CREATE TABLE tickets (id int GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, n int)",
    changes=(
        "ALTER SEQUENCE numbers [RESTART {n}|INCREMENT {n}|CACHE {n}|RESTART MAXVALUE 5|CYCLE|NO MAXVALUE]",
        "ALTER TABLE tickets ALTER id [RESTART {new}00|SET INCREMENT {n}]",
        "TRUNCATE tickets [RESTART|CONTINUE] IDENTITY",
        "DROP SEQUENCE numbers; CREATE SEQUENCE numbers START {n}",
    ),
    uses=(
        "SELECT nextval('numbers') [|FROM generate_series(1, {n})]",
        "SELECT nextval('numbers'), lastval()",
        "SELECT [currval('numbers')|last_value, is_called FROM numbers|pg_sequence_last_value('numbers')]",
        "SELECT setval('numbers', {n}, [true|false])",
        "INSERT INTO tickets (n) [VALUES (0)|VALUES (0), (1), (2)|SELECT generate_series(1, {n})] RETURNING id",
    ),
)
LARGE_OBJECTS = Subject(
    setup=f"CREATE ROLE {STAFF}; CREATE ROLE {CLERK} IN ROLE {STAFF}; GRANT USAGE ON SCHEMA {SCHEMA} TO PUBLIC;\n"
    "DO 'BEGIN PERFORM lo_unlink(oid) FROM pg_largeobject_metadata; END';\n"
    "SELECT lo_from_bytea(n, repeat(n::text, 1500 * n)::bytea) FROM generate_series(1, 4) n;\n"
    f"GRANT SELECT ON LARGE OBJECT 1, 2, 3 TO {STAFF};\n"
    "CREATE VIEW pages AS SELECT loid, pageno, md5(data) FROM pg_largeobject; GRANT SELECT ON pages TO PUBLIC",
    changes=(
        f"ALTER LARGE OBJECT [1|2] OWNER TO [{CLERK}|{STAFF}|SESSION_USER]",
        "COMMENT ON LARGE OBJECT [1|2] IS ['{n}'|NULL]",
    ),
    unlocked_changes=(
        "SELECT lo_put({n}, [0|2047|4096|9000], repeat('{new}', [1|700|1500])::bytea)",
        "SELECT lo_truncate(lo_open({n}, 131072), [0|2048|3000|12000])",
        "SELECT lowrite(lo_open({n}, 131072), repeat('{new}', [1|1500])::bytea)",
        "SELECT [lo_unlink({n})|lo_from_bytea({n}, '{new}')]",
        f"GRANT [ALL|SELECT] ON LARGE OBJECT {{n}} TO [{CLERK}|{STAFF}|PUBLIC]",
        f"REVOKE [ALL|SELECT] ON LARGE OBJECT {{n}} FROM {CLERK}, {STAFF}",
        f"REASSIGN OWNED BY {CLERK} TO {STAFF}",
    ),
    uses=(
        "SELECT md5(lo_get({n}[|, 2000, 3000]))",
        "SELECT md5(loread(lo_open({n}, 262144), 5000))",
        "SELECT * FROM pages WHERE [true|loid = {n}|loid > {n} AND pageno = 1]",
        (
            f"SELECT oid, replace(concat(lomowner::regrole, lomacl), '{SCHEMA}', ''),\n"
            "obj_description(oid, 'pg_largeobject') FROM pg_largeobject_metadata"
        ),
        "SELECT has_largeobject_privilege({n}, '[SELECT|UPDATE]')",
        "SELECT lo_unlink(lo_from_bytea(0, 'passing'))",
    ),
    role=CLERK,
)
SUBJECTS = (COLUMNS, PARTITIONS, DEFINITIONS, PRIVILEGES, SEQUENCES, LARGE_OBJECTS)
