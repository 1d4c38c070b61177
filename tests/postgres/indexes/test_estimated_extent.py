"""ST_EstimatedExtent. If this fails, a map opens at the wrong place, or reads its whole table to open."""

from __future__ import annotations

import pytest
from tests.harness import conda
from tests.postgres.tables.sessions import outcome, run

FILL = "INSERT INTO t SELECT n, ST_Point(n % 50 * 0.1 + 5, n / 50 * 0.1 + 40, 4326) FROM generate_series({}, {}) n"
SIDES = "SELECT ST_XMin(box), ST_YMin(box), ST_XMax(box), ST_YMax(box) FROM {} box".format
READ = "SELECT sum(seq_tup_read) FROM pg_stat_xact_user_tables"


def estimate(session, arguments: str = "'t', 'v'"):
    """The sides of the extent, and the rows that were read for it."""
    [(before,)] = run(session, f"BEGIN; {READ}")
    [sides] = run(session, SIDES(f"ST_EstimatedExtent({arguments})"))
    [(after,)] = run(session, READ)
    run(session, "COMMIT")
    return sides, after - before


@pytest.mark.gate
def test_statistics_answer_for_each_large_partition(url, connect):
    conda.need_extension("postgis")
    one = connect(url)
    run(one, "CREATE EXTENSION postgis")
    for kind, error in (("geometry", 0.1), ("geography", 1.5)):
        run(
            one,
            f"""DROP TABLE IF EXISTS t; CREATE TABLE t (n int, v {kind}) PARTITION BY RANGE (n);
            CREATE TABLE old (v {kind}, n int) WITH (autovacuum_enabled = false); CREATE INDEX ON t USING gist (v);
            ALTER TABLE t ATTACH PARTITION old FOR VALUES FROM (0) TO (3000);
            CREATE TABLE new PARTITION OF t DEFAULT""",
        )
        assert estimate(one) == ((None,) * 4, 0)
        run(one, FILL.format(0, 2999))
        assert estimate(one) == (pytest.approx((5, 40, 9.9, 45.9)), 3000)
        run(one, f"ANALYZE old; {FILL.format(5000, 5009)}")
        assert estimate(one, "'public', 't', 'v'") == (pytest.approx((5, 40, 9.9, 50), abs=error), 10)
        assert estimate(one, "'public', 't', 'v', true") == ((None,) * 4, 0)
    assert outcome(one, "SELECT ST_EstimatedExtent('t', 'w')") == "42703"
    run(one, "GRANT SELECT ON t TO pg_monitor; SET ROLE pg_monitor")
    assert estimate(one) == (pytest.approx((5, 40, 9.9, 45.9), abs=1.5), 0)
    assert outcome(one, "SELECT ST_EstimatedExtent('old', 'v')") == "42501"
    run(one, "RESET ROLE; ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON t USING (n < 2)")
    run(one, "SET ROLE pg_monitor")
    assert estimate(one)[0] == pytest.approx((5, 40, 5.1, 40))
    run(one, "RESET ROLE; ALTER TABLE t DISABLE ROW LEVEL SECURITY; DROP TABLE old; SET ROLE pg_monitor")
    assert estimate(one) == (pytest.approx((5, 50, 5.9, 50)), 10)
