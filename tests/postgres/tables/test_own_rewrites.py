"""A transaction reads a table that it has rewritten. If this fails, it sees commits from after its snapshot."""

import io

import pytest
from tests.postgres.tables.sessions import outcome, run

pytestmark = pytest.mark.gate

COUNT = "SELECT count(*) FROM t WHERE n < 100"


def load(session):
    rows = "".join(f"{id}\t{id}\t{'x' * 1000}\n" for id in range(100, 20_100))
    session.cursor().copy_expert("COPY t FROM STDIN", io.StringIO(rows))


@pytest.mark.parametrize("is_changed", [False, True])
@pytest.mark.parametrize(
    "rewrite",
    [
        "CLUSTER t USING t_pkey",
        "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (n)",
        "CREATE INDEX ON t (n); SET LOCAL enable_seqscan = off",
        "COPY",
    ],
)
def test_it_counts_the_rows_of_its_snapshot_or_fails(url, connect, rewrite, is_changed):
    session, other = connect(url), connect(url)
    run(other, "CREATE TABLE t (id int PRIMARY KEY, n int, note text)")
    run(other, "INSERT INTO t SELECT n, n FROM generate_series(1, 10) n")
    assert run(session, f"BEGIN ISOLATION LEVEL REPEATABLE READ; {COUNT}") == [(10,)]
    run(other, "DELETE FROM t" if is_changed else "SELECT")
    if rewrite == "COPY":
        load(session)
    else:
        run(session, rewrite)
    assert outcome(session, COUNT) in ([(10,)], *["40001"] * is_changed)
