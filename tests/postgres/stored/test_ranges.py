"""The GiST indexes that 0.5.0 has built on ranges. If this fails, an upgrade hides their rows, or admits overlaps."""

from __future__ import annotations

from tests.harness.released import RELEASE_6
from tests.postgres.indexes.twins import keys_read, plan_of
from tests.postgres.stored.released import released_cluster, upgrade
from tests.postgres.stored.test_unused_indexes import status
from tests.postgres.tables.sessions import TIMEOUT_S, outcome, run

from ourodb.testing.process import until

TABLE = """CREATE TABLE {0} (n int, cards numrange, valid int4range, span hosts, net inet,
        CONSTRAINT {0}_span EXCLUDE USING gist (span WITH &&),
        CONSTRAINT {0}_net EXCLUDE USING gist (net inet_ops WITH &&));
    ALTER TABLE {0} ADD EXCLUDE USING gist (int4range(n, n + 1) WITH &&), ADD EXCLUDE USING gist (net inet_ops WITH =);
    CREATE INDEX {0}_cards ON {0} USING gist (cards); CREATE INDEX {0}_valid ON {0} USING gist (valid)"""
FILL = """INSERT INTO {} SELECT n, numrange(4e15 + n, 4e15 + n + 1), int4range(NULL, n),
    hosts(inet '10.0.0.0' + n, inet '10.0.0.1' + n), inet '10.0.0.0' + n FROM generate_series({}, {}) n"""
ROWS = 300
SEARCHES = {
    "cards @> 4e15 + 7.5": [7],
    "cards << numrange(4e15 + 3, NULL)": [1, 2],
    f"valid @> {ROWS - 2}": [ROWS - 1, ROWS],
    "span @> inet '10.0.0.7'": [7],
    "net >>= '10.0.0.7'": [7],
}


def assert_sound(ring, connect, table: str):
    session = connect(ring.postgres_url())
    run(session, "SET enable_seqscan = off")
    run(session, f"DELETE FROM {table} WHERE n = 7; {FILL.format(table, 7, 7)}")
    for condition, wanted in SEARCHES.items():
        assert [n for (n,) in run(session, f"SELECT n FROM {table} WHERE {condition} ORDER BY n")] == wanted
    for conflict in ("(span) VALUES ('[10.0.0.9,10.0.0.11]')", "(net) VALUES ('10.0.0.0/29')"):
        assert outcome(session, f"INSERT INTO {table} {conflict}") == "23P01"
    return session


def test_old_ranges_work_until_they_are_rebuilt(postgres_programs, connect):
    with released_cluster(1, release=RELEASE_6) as ring:
        (node,) = ring.nodes
        ring.psql(
            "CREATE TYPE hosts AS RANGE (subtype = inet)", TABLE.format("old"), FILL.format("old", 1, ROWS)
        )
        node.stop()
        upgrade(ring)
        session = assert_sound(ring, connect, "old")
        queries = [f"SELECT n FROM old WHERE {condition}" for condition in SEARCHES]
        assert "old_cards" in plan_of(session, queries[0])
        assert min(keys_read(session, query) for query in queries) >= ROWS
        names = ("cards", "valid", "span", "net")
        assert status(ring)[0] == {f"old_{name}" for name in names}
        assert "`REINDEX INDEX public.old_span` converts one, and locks its table" in status(ring)[1]
        for rebuilt in ("CONCURRENTLY old_cards", "CONCURRENTLY old_valid", "old_span", "old_net"):
            run(session, f"REINDEX INDEX {rebuilt}")
        assert max(keys_read(session, query) for query in queries) < ROWS / 4
        until(lambda: status(ring)[0] == set(), seconds=TIMEOUT_S)
        assert_sound(ring, connect, "old")
