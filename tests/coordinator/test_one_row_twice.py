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
