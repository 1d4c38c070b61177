"""The counter of OIDs wraps around. If this fails, DDL ends for good, or a new table gets an old one's keys."""

from tests.postgres.catalog.servers import new_seat, open_store, value
from tests.postgres.rings import postgres_ring
from tests.postgres.tables.sessions import blocked, outcome, run

from ourodb.postgres.folder import OID_CEILING_KEY

TABLE = "CREATE TABLE {0} (id serial PRIMARY KEY, name text UNIQUE); INSERT INTO {0} (name) VALUES ('{0}')"
BURN = """
CREATE TEMPORARY TABLE burnt (long text STORAGE EXTERNAL);
INSERT INTO burnt SELECT repeat('x', 2100) FROM generate_series(1, {});
DROP TABLE burnt
"""
"""Each long value takes an OID."""


def count_from(ring, oid):
    with open_store(ring) as store:
        store.commit({OID_CEILING_KEY: oid.to_bytes(4)})
    new_seat(ring)


def test_numbers_come_again_but_none_whose_keys_may_be_there(postgres_programs, connect):
    with postgres_ring() as ring:
        ring.psql("CREATE DATABASE gone", "DROP DATABASE gone")
        ring.psql(*map(TABLE.format, ["dropped", "kept", "late"]), "DROP TABLE dropped", "VACUUM FULL kept")
        # The last block before the end; a server leaves it after 4,096 numbers.
        count_from(ring, 2**32 - 24_600)
        one = connect(ring.postgres_url())
        run(one, TABLE.format("high"))
        assert value(one, "SELECT 'high'::regclass::oid") > 2**31
        run(one, BURN.format(4200))
        run(one, "CREATE DATABASE fresh")
        assert 16_384 < value(one, "SELECT oid FROM pg_database WHERE datname = 'fresh'") < 20_000
        names = [f"low_{number}" for number in range(4)]
        for name in names:
            run(one, TABLE.format(name))
        last = value(one, "SELECT 'low_3'::regclass::oid")
        assert last < 20_000

        new_seat(ring)
        one = connect(ring.postgres_url())
        run(one, TABLE.format("next"))
        assert last < value(one, "SELECT 'next'::regclass::oid") < 40_000

        # Temporary values carry the counter over the very end.
        run(one, "DROP TABLE late")
        count_from(ring, 2**32 - 20)
        one = connect(ring.postgres_url())
        run(one, BURN.format(20))
        run(one, f"REINDEX TABLE kept; {TABLE.format('again')}")
        for name in ("kept", "high", "next", "again", *names):
            assert run(one, f"TABLE {name}") == [(1, name)]
            assert outcome(one, f"INSERT INTO {name} VALUES (2, '{name}')") == "23505"

        # A number that is dropped after the statement has looked ahead is refused.
        victims = [f"victim_{number}" for number in range(40)]
        run(one, "; ".join(f"CREATE SEQUENCE {name}" for name in victims))
        count_from(ring, value(one, "SELECT pg_relation_filenode('victim_0')"))
        one, other = connect(ring.postgres_url()), connect(ring.postgres_url())
        run(other, "BEGIN; LOCK high")
        rewrite = blocked(one, "VACUUM FULL high", other)
        ring.psql(f"DROP SEQUENCE {', '.join(victims)}", "CHECKPOINT")
        run(other, "COMMIT")
        assert rewrite.result() == "40001"
        run(one, "VACUUM FULL high")
        assert run(one, "TABLE high") == [(1, "high")]
