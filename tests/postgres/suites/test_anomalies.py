"""If this fails, the suite ``serializable`` overlooks an anomaly, or sees one where there is none."""

from __future__ import annotations

import pytest
from tests.postgres.suites.isolation import DATABASE
from tests.postgres.suites.serializable import anomalies
from tests.postgres.suites.servers import Server

SPEC = """
setup { CREATE TABLE t AS SELECT n FROM generate_series(1, 2) n }
teardown { DROP TABLE t }
session one  # Each step changes one row, also in a serial order.
setup { BEGIN ISOLATION LEVEL %(level)s }
step w1 { UPDATE t SET n = (SELECT 10 * sum(n) FROM t) WHERE n = 1 }
step c1 { COMMIT }
session two
setup { BEGIN ISOLATION LEVEL %(level)s }
step "w2" { UPDATE t SET n = (SELECT 10 * sum(n) FROM t) WHERE n = 2 }
step c2 { COMMIT }
"""
EXPECTED = "starting permutation: w2 c2 w1 c1\nstarting permutation: w1 w2 c1 c2\n"


@pytest.mark.parametrize(
    ("level", "found"), [("SERIALIZABLE", []), ("REPEATABLE READ", ["no serial order: w1 w2 c1 c2"])]
)
def test_a_write_skew_shows_in_the_rows_that_it_leaves(postgres_programs, postgres_18, level, found):
    plain = Server(postgres_18.url())
    plain.renew(DATABASE)
    reports = anomalies(plain, plain, SPEC % {"level": level}, EXPECTED)
    assert [report.splitlines()[0] for report in reports] == found
