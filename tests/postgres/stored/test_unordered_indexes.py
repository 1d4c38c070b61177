"""The B-trees without an order of 0.5.0. If this fails, an upgrade or a rebuild loses rows, or the status misleads."""

from __future__ import annotations

from tests.harness.released import RELEASE_6
from tests.postgres.indexes.twins import plan_of
from tests.postgres.stored.released import released_cluster, upgrade
from tests.postgres.stored.test_unused_indexes import status
from tests.postgres.tables.sessions import TIMEOUT_S, outcome, run

from ourodb.cli.status import format_unordered
from ourodb.testing.process import until

KEYS = {
    "libc": ('text COLLATE "en_US"', "(ARRAY['a', 'B'])[n % 2 + 1] || n"),
    "icu": ('text COLLATE "unicode"', "(ARRAY['a', 'B'])[n % 2 + 1] || n"),
    "outbox": ("xid8", "n::text::xid8"),
    "names": ("citext", "(ARRAY['a', 'B'])[n % 2 + 1] || n"),
    "paths": ("bigint[]", "ARRAY[n / 9, n]"),
}
REBUILDS = (
    "REINDEX TABLE CONCURRENTLY {}",
    "REINDEX TABLE {}",
    "VACUUM FULL {}",
    "CLUSTER {0} USING {0}_pkey",
)
TABLES = {f"{name}{way}": (*key, REBUILDS[way]) for name, key in KEYS.items() for way in range(len(REBUILDS))}
DEFERRED = {f"{name}_deferred": (*key, REBUILDS[0]) for name, key in KEYS.items()}
TABLES |= DEFERRED
RANGES = """
    CREATE TYPE hosts AS RANGE (subtype = inet, multirange_type_name = host_sets);
    CREATE TYPE phases AS RANGE (subtype = phase); CREATE TYPE words AS RANGE (subtype = text);
    CREATE OPERATOR CLASS by_size FOR TYPE int USING btree AS OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =, OPERATOR 4 >=,
        OPERATOR 5 >, FUNCTION 1 compare(int, int);
    CREATE TYPE sizes AS RANGE (subtype = int, subtype_opclass = by_size);
    CREATE TABLE ranges (hosts hosts UNIQUE, sets host_sets UNIQUE, lists hosts[] UNIQUE, phases phases UNIQUE,
        words words UNIQUE, sizes sizes UNIQUE)
"""
ORDERED_RANGES = {"hosts", "sets", "lists", "phases"}


def fill(table, first, last):
    value = TABLES[table][1]
    return f"INSERT INTO {table} SELECT {value}, {value} FROM generate_series({first}, {last}) n"


def has_order(session, table):
    return all("Sort" not in plan_of(session, f"TABLE {table} ORDER BY {column}") for column in ("k", "v"))


def check(session, table, count):
    assert outcome(session, fill(table, 7, 7)) == "23505"
    sorted_apart = run(session, f"SELECT k FROM (TABLE {table} OFFSET 0) AS t ORDER BY k")
    assert len(sorted_apart) == count
    for column in "k", "v":
        assert run(session, f"SELECT k FROM {table} ORDER BY {column}") == sorted_apart
        found = f"SELECT sum((SELECT count(*) FROM {table} WHERE {column} = t.k)) FROM {table} t"
        assert run(session, found) == [(count,)]


def test_stored_keys_work_and_each_rebuild_gives_them_order(postgres_programs, connect):
    with released_cluster(1, release=RELEASE_6) as ring:
        session = connect(ring.postgres_url())
        run(session, "CREATE EXTENSION citext; CREATE TYPE phase AS ENUM ('new', 'done')")
        run(
            session,
            "CREATE TABLE jobs (p phase PRIMARY KEY, words tsvector UNIQUE); INSERT INTO jobs VALUES ('done'), ('new')",
        )
        run(
            session,
            f"CREATE FUNCTION compare(a int, b int) RETURNS int IMMUTABLE RETURN btint4cmp(a, b); {RANGES}",
        )
        for table, (kind, _, _) in TABLES.items():
            mode = "DEFERRABLE" * (table in DEFERRED)
            run(session, f"CREATE TABLE {table} (k {kind} PRIMARY KEY {mode}, v {kind} UNIQUE {mode})")
            run(session, fill(table, 1, 20))
        ring.nodes[0].stop()
        upgrade(ring)
        session = connect(ring.postgres_url())
        run(session, "SET enable_sort = off; SET enable_seqscan = off")
        run(session, "CREATE TABLE probe (k inet PRIMARY KEY, v int UNIQUE)")
        assert has_order(session, "probe")
        assert run(session, "SELECT p FROM jobs ORDER BY p") == [("new",), ("done",)]
        assert "Sort" not in plan_of(session, "TABLE jobs ORDER BY p")
        unique = {f"{table}_v_key" for table in TABLES if not table.startswith("libc")}
        unique |= {f"ranges_{column}_key" for column in ORDERED_RANGES}
        listed, advice = lacking_order(ring)
        assert listed == unique | {f"{table}_pkey" for table in TABLES}
        assert "In database postgres, `REINDEX INDEX CONCURRENTLY public.icu0_" in advice
        assert "locks" not in advice
        for table, (_, _, rebuild) in TABLES.items():
            run(session, fill(table, 21, 30))
            check(session, table, 30)
            assert not has_order(session, table)
            run(session, rebuild.format(table))
            run(session, fill(table, 31, 40))
            check(session, table, 40)
            assert has_order(session, table)
        run(session, "REINDEX TABLE CONCURRENTLY ranges")
        for column in (*ORDERED_RANGES, "words", "sizes"):
            assert ("Sort" not in plan_of(session, f"TABLE ranges ORDER BY {column}")) == (
                column in ORDERED_RANGES
            )
        until(lambda: lacking_order(ring) == (set(), ""), seconds=TIMEOUT_S)


def lacking_order(ring):
    return status(ring, "unordered", format_unordered)
