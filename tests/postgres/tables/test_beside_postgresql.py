"""Seeded statements give the same answers as on a plain PostgreSQL: keys of all types, searches, and changes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from random import Random
from typing import Any

import pytest
from tests.postgres.tables.sessions import outcome, run

TEXTS = "| |a|a |a\x01|A|ab|b|é|ÿ|\U0010ffff"
FLOATS = "-Infinity|-1e30|-1.5|-1e-30|-0|0|1e-30|0.1|1|1.5|Infinity|NaN"
TIMES = (
    "-infinity|0044-03-15 BC|1999-12-31 23:59:59.999999|2000-01-01|2000-01-01 00:00:01|2000-01-02|infinity"
)
VALUES = {
    "int2": "-32768|-257|-256|-255|-1|0|1|255|256|32767",
    "int4": "-2147483648|-65537|-256|-2|-1|0|255|65535|65536|2147483647",
    "int8": "-9223372036854775808|-4294967297|-1|0|1|256|4294967296|9223372036854775807",
    "float4": FLOATS,
    "float8": f"{FLOATS}|5e-324|-5e-324",
    "numeric": "-Infinity|-1e300|-10|-1.01|-1|-0.001|0|0.00|1e-300|0.01|0.1|1|1.0|1.01|9|10|101|Infinity|NaN",
    "money": "-1000|-0.01|0|2.55|2.56",
    "bool": "t|f",
    '"char"': r"|a|b|\200|\377",
    "oid": "0|1|2147483648|4294967295",
    "text COLLATE pg_c_utf8": TEXTS,
    'text COLLATE "en-x-icu"': TEXTS,
    "text COLLATE caseless": TEXTS,
    'varchar COLLATE "C"': TEXTS,
    'char(3) COLLATE "C"': TEXTS,
    "name": TEXTS,
    'citext COLLATE "C"': "|a|A|ab|aB|b",
    "bytea": r"|\x00|\x0000|\x0001|\x00ff|\x01|\xff|\xff00|\xffff",
    "uuid": "|".join(["0" * 32, "0" * 30 + "ff", "7f" * 16, "80" * 16, "f" * 32]),
    "date": f"{TIMES}|294276-12-30",
    "timestamp": TIMES,
    "timestamptz": TIMES,
    "time": "00:00|00:00:00.000001|12:00|24:00",
    "timetz": "12:00+00|13:00+01|11:00-05",
    "interval": "-infinity|-1 mon|-30 days|-1 us|0|1 day -1 us|24 hours|1 day|1 year|360 days|infinity",
    "mood": "low|middle|high",
    "positive": "1|2|300",
    "inet": "10.0.0.0/8|10.0.0.1|::1",
    "macaddr": "00:00:00:00:00:01|ff:00:00:00:00:00",
    "varbit": "|0|00|1|10",
    "pg_lsn": "0/0|0/1|FF/0",
    "jsonb": 'null|1|1.0|"a"|[1]|{"a": 1}',
    "numeric[]": "{}|{1}|{1.0}|{1,2}|{NULL}",
    "int4range": "empty|[1,2]|[1,3)|(,5)",
    "tsvector": "|a|a b",
    "couple": "(1,1)|(1,1.0)|(1,2)|(2,0)",
}
COMPARABLE = (("int2", "int4", "int8"), ("float4", "float8"), ("date", "timestamp", "timestamptz"))
TYPES = """
    CREATE EXTENSION citext;
    CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    CREATE TYPE mood AS ENUM ('low', 'high');
    ALTER TYPE mood ADD VALUE 'middle' BEFORE 'high';
    CREATE DOMAIN positive AS int CHECK (VALUE > 0);
    CREATE TYPE couple AS (a int, b numeric);
    SET timezone = 'Asia/Tokyo'
"""
ORDERS = ("ASC NULLS LAST", "ASC NULLS FIRST", "DESC NULLS LAST", "DESC NULLS FIRST")
"""Each is the reverse of the one that is as far from the other end."""
COMPARISONS = ("<", "<=", ">=", ">", "=", "=")


@pytest.fixture
def both(url: str, plain_url: str, connect: Callable[[str], Any]) -> Callable[..., Any]:
    """Runs a statement on both servers, and returns their common outcome."""
    ours, plain = connect(url), connect(plain_url)
    run(ours, "SET enable_seqscan = off; SET enable_sort = off")

    def compared(statement: str, how: Callable[[Any, str], Any] = run) -> Any:
        expected = how(plain, statement)
        assert how(ours, statement) == expected, statement
        return expected

    return compared


def literals(kind: str) -> list[str]:
    return [f"'{value}'::{kind.split()[0]}" for value in VALUES[kind].split("|")]


def condition(random: Random, kind: str) -> str:
    others = next((group for group in COMPARABLE if kind in group), [kind])
    one, two, three = random.choices(literals(random.choice(others)), k=3)
    comparison, number = random.choice(COMPARISONS), random.randrange(3)
    choices = [
        *[f"v {comparison} {one}"] * 4,
        f"v IN ({one}, {two}, NULL, {three})",
        f"(v, n) {comparison} ({one}, {number})",
        f"(n, v) {comparison} ({number}, {one})",
        f"v {comparison} (SELECT {one} WHERE {number} > 0)",
        f"n {comparison} {number}",
        f"n {comparison} ANY('{{2,0}}')",
        f"v IS {random.choice(['', 'NOT'])} NULL",
    ]
    return random.choice(choices)


def searches(random: Random, kind: str, columns: str) -> Iterator[str]:
    orders = {column: random.randrange(4) for column in [*columns, "id"]}
    forward = ", ".join(f"{column} {ORDERS[order]}" for column, order in orders.items())
    backward = ", ".join(f"{column} {ORDERS[~order]}" for column, order in orders.items())
    yield f"CREATE INDEX i ON t ({forward})"
    yield "INSERT INTO t SELECT id + 1000 * (SELECT count(*) FROM t), v, n FROM t WHERE id % 4 = 1 AND id < 1000"
    yield f"SELECT id FROM t ORDER BY {forward}"
    for _ in range(25):
        where = " AND ".join(condition(random, kind) for _ in range(random.randint(1, 3)))
        yield f"SELECT id FROM t WHERE {where} ORDER BY {random.choice([forward, backward])}"
    for _ in range(5):
        where = " OR ".join(f"{condition(random, kind)} AND n = {random.randrange(2)}" for _ in range(3))
        yield f"SELECT count(*), sum(id) FROM t WHERE {where}"
    yield "DROP INDEX i"


def test_indexes_of_every_type_find_order_and_constrain_alike(both):
    both(TYPES)
    for kind in VALUES:
        random = Random(kind)
        pairs = [(value, number) for value in [*literals(kind), "NULL"] for number in (0, 1, 2, "NULL")]
        rows = ", ".join(f"({at}, {value}, {number})" for at, (value, number) in enumerate(pairs))
        both(f"CREATE TABLE t (id int, v {kind}, n int); INSERT INTO t VALUES {rows}")
        for statement in [*searches(random, kind, "vn"), *searches(random, kind, "nv")]:
            both(statement)
        both("CREATE UNIQUE INDEX ON t (v) WHERE n = 0 AND id < 1000", outcome)
        both(f"CREATE TABLE k (v {kind} PRIMARY KEY, id int)")
        both(
            "INSERT INTO k SELECT v, id FROM t WHERE n = 0 AND v IS NOT NULL ORDER BY id ON CONFLICT DO NOTHING"
        )
        assert both(f"INSERT INTO k VALUES ({literals(kind)[-1]})", outcome) == "23505"
        both(f"SELECT id FROM k WHERE v IN ({', '.join(literals(kind)[1:])}) ORDER BY v DESC")
        both("DROP TABLE t, k")


def change(random: Random) -> str:
    key, other, small = random.randrange(40), random.randrange(40), random.randrange(5)
    row = f"({key}, nullif({other}, 7), {small})"
    choices = [
        *[f"INSERT INTO t VALUES {row}"] * 3,
        f"INSERT INTO t VALUES {row}, ({other}, {key}, 0)",
        f"INSERT INTO t VALUES {row} ON CONFLICT (u) DO UPDATE SET n = t.n + 1 RETURNING id, xmax = 0",
        f"INSERT INTO t VALUES {row} ON CONFLICT DO NOTHING",
        f"INSERT INTO child VALUES ({key})",
        f"UPDATE t SET id = {other} WHERE id = {key}",
        f"UPDATE t SET u = {other} WHERE u = {key}",
        f"UPDATE t SET n = (n + 1) % 5 WHERE id > {key} AND n <> {small}",
        f"DELETE FROM t WHERE id = {key}",
        f"UPDATE t SET n = {small} WHERE id = {key} OR u = {other}",
        f"DELETE FROM t WHERE n = {small} AND u < {key}",
        "DELETE FROM child a USING child b WHERE a.u = b.u AND a.ctid < b.ctid",
        (
            f"MERGE INTO t USING (VALUES {row}) s (id, u, n) ON t.id = s.id WHEN MATCHED AND t.n > 2 THEN DELETE"
            " WHEN MATCHED THEN UPDATE SET n = s.n WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.u, s.n)"
        ),
    ]
    return random.choice(choices)


DEFINITIONS = (
    *["ALTER TABLE t ADD PRIMARY KEY (id)"] * 3,
    "ALTER TABLE t ADD PRIMARY KEY (id) DEFERRABLE",
    "CREATE UNIQUE INDEX t_pkey ON t (id); ALTER TABLE t ADD PRIMARY KEY USING INDEX t_pkey",
    "ALTER TABLE t DROP CONSTRAINT t_pkey",
    "ALTER TABLE t ALTER id TYPE numeric",
    "ALTER TABLE t ALTER id TYPE int",
    "REINDEX TABLE t",
    "CLUSTER t USING t_u_key",
    "TRUNCATE t, child",
)
READS = (
    "SELECT * FROM t ORDER BY id, u, n",
    "SELECT u, n FROM t WHERE u > 0 ORDER BY u DESC",
    "SELECT count(*), sum(id) FROM t WHERE n IN (1, 3, 1)",
    "SELECT count(*), sum(id) FROM t WHERE n = 2 OR u < 9 OR (id + n = 30 AND n > 1) OR u IS NULL",
    "SELECT count(*), sum(id) FROM t WHERE id + n > 10 AND n > 1",
    "SELECT * FROM child ORDER BY u",
)


@pytest.mark.gate
def test_changes_and_migrations_under_savepoints_leave_the_same_rows(both):
    random = Random(1)
    both("""
        CREATE TABLE t (id int PRIMARY KEY, u int UNIQUE NULLS NOT DISTINCT, n int);
        CREATE INDEX ON t USING hash (n);
        CREATE INDEX ON t ((id + n)) WHERE n > 1;
        CREATE TABLE child (u int REFERENCES t (u) ON DELETE CASCADE ON UPDATE CASCADE)
    """)
    for _ in range(80):
        both(
            f"BEGIN ISOLATION LEVEL {random.choice(['READ COMMITTED', 'REPEATABLE READ'])}; SAVEPOINT earlier"
        )
        for _ in range(10):
            statement = random.choice(DEFINITIONS) if random.random() < 0.06 else change(random)
            if isinstance(both(f"SAVEPOINT last; {statement}", outcome), str):
                both("ROLLBACK TO last")
            both(random.choice([*["RELEASE last"] * 8, "SAVEPOINT earlier", "ROLLBACK TO earlier"]))
            both(random.choice(READS))
        both(random.choice(["COMMIT", "COMMIT", "ROLLBACK"]))


@pytest.mark.gate
def test_cursors_scroll_over_stored_and_own_rows_and_miss_later_changes(both):
    random = Random(2)
    both("CREATE TABLE t (id int PRIMARY KEY, n int); CREATE INDEX ON t (n, id)")
    both("INSERT INTO t SELECT i, i % 7 FROM generate_series(1, 900, 2) i")
    for search in (
        "ORDER BY id",
        "WHERE n IN (1, 4) ORDER BY n DESC, id DESC",
        "WHERE id IN (1, 2, 4, 7) ORDER BY id",
    ):
        both(
            "BEGIN; INSERT INTO t SELECT i, i % 7 FROM generate_series(0, 600, 2) i; DELETE FROM t WHERE n = 2"
        )
        both(f"DECLARE c SCROLL CURSOR FOR SELECT * FROM t {search}; UPDATE t SET n = 4 WHERE id % 3 = 0")
        for _ in range(60):
            direction = random.choice(["FORWARD", "BACKWARD"])
            both(f"FETCH {direction} {random.choice([0, 1, 1, 2, 70, 300, 'ALL'])} c")
        both("ROLLBACK")
