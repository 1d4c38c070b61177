"""A batch that writes one row several times. Broken, the row has only what the first statement wrote."""

import pytest
from tests.harness.virtual_ring import Ring

ONE, TWO = (1).to_bytes(4, "big"), (2).to_bytes(4, "big")


@pytest.fixture(scope="module")
def ring():
    ring = Ring(1)
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, a int, b int)", factor=1)
    return ring


@pytest.mark.parametrize(
    ("key", "second", "expected"),
    [
        (1, "UPDATE ks.t SET b = 2 WHERE k = 1", [[ONE, TWO]]),
        (2, "INSERT INTO ks.t (k, a) VALUES (2, 2)", [[TWO, None]]),
        (3, "UPDATE ks.t SET a = null WHERE k = 3", []),
        (4, "DELETE FROM ks.t WHERE k = 4", []),
    ],
)
def test_every_statement_counts(ring, key, second, expected):
    ring.done(0, f"BEGIN UNLOGGED BATCH UPDATE ks.t SET a = 1 WHERE k = {key}; {second} APPLY BATCH")
    assert [list(row) for row in ring.done(0, f"SELECT a, b FROM ks.t WHERE k = {key}").rows] == expected


def test_an_index_sees_only_what_is_left_of_the_row(ring):
    ring.done(0, "CREATE TABLE ks.i (k int, c int, v blob, PRIMARY KEY (k, c))")
    ring.done(0, "CREATE INDEX ON ks.i (v)")
    insert = "INSERT INTO ks.i (k, c, v) VALUES (1, 1, ?)"
    batch = f"BEGIN BATCH {insert}; DELETE FROM ks.i WHERE k = 1 AND c = {{}} APPLY BATCH"
    errors = [ring.reply(ring.ask(0, batch.format(c), values=[bytes(70_000)])).error for c in (1, 2)]
    assert errors[0] is None
    assert "Cannot index value of size 70000" in str(errors[1])
