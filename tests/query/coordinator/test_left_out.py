"""If these fail, a write succeeds although a view or an index can't show its row, or an old count comes back."""

import struct

import pytest
from tests.harness.virtual_ring import Ring, as_int

VIEW = "CREATE MATERIALIZED VIEW ks.v AS SELECT * FROM ks.t WHERE k IS NOT NULL AND b IS NOT NULL PRIMARY KEY (b, k)"
WRITES = [
    "INSERT INTO ks.t (k, b) VALUES (1, ?)",
    "UPDATE ks.t SET b = ? WHERE k = 1",
    "INSERT INTO ks.t (k, b) VALUES (1, ?) IF NOT EXISTS",
    "BEGIN BATCH UPDATE ks.t SET b = ? WHERE k = 1 APPLY BATCH",
]


def errors(ring, statement, value):
    """Of the statement as text, and prepared."""
    return [
        str(ring.reply(ring.ask(0, statement, values=[value], is_prepared=is_prepared)).error)
        for is_prepared in (False, True)
    ]


def keys(ring, query):
    return sorted(as_int(row[0]) for row in ring.done(0, query).rows)


def test_a_view_has_every_row_that_its_table_takes():
    ring = Ring(1)
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, b blob)", VIEW, factor=1)
    for write in WRITES:
        assert all("for view v" in one for one in errors(ring, write, bytes(65_536))), write
    assert keys(ring, "SELECT k FROM ks.t") == []
    assert errors(ring, WRITES[0], bytes(65_535)) == ["None"] * 2
    assert keys(ring, "SELECT k FROM ks.v") == [1]


def test_a_view_names_an_older_row_that_it_cannot_show():
    ring = Ring(1)
    ring.set_up(
        "CREATE TABLE ks.t (k int PRIMARY KEY, b blob)", "INSERT INTO ks.t (k, b) VALUES (2, 0x01)", factor=1
    )
    assert errors(ring, WRITES[0], bytes(70_000)) == ["None"] * 2
    ring.done(0, VIEW)
    ring.run_for(5)
    assert "can't show a row of t" in str(ring.run(0, "SELECT k FROM ks.v").error)
    assert keys(ring, "SELECT k FROM ks.v WHERE b = 0x01") == [2]
    ring.done(0, "DELETE FROM ks.t WHERE k = 1")
    assert keys(ring, "SELECT k FROM ks.v") == [2]


@pytest.mark.parametrize(
    ("similarity", "vector", "is_taken"),
    [
        ("cosine", (0, 0), False),
        ("euclidean", (0, 0), True),
        ("euclidean", (float("nan"), 1), False),
        ("dot_product", (1e20, 1), False),
    ],
)
def test_a_search_finds_every_vector_that_is_written(similarity, vector, is_taken):
    ring = Ring(1)
    ring.set_up(
        "CREATE TABLE ks.t (k int PRIMARY KEY, b vector<float, 2>)",
        f"CREATE INDEX ON ks.t (b) USING 'sai' WITH OPTIONS = {{'similarity_function': '{similarity}'}}",
        factor=1,
    )
    for write in WRITES:
        found = errors(ring, write, struct.pack(">2f", *vector))
        assert ["Cannot index the vector" not in one for one in found] == [is_taken] * 2, write
    searched = keys(ring, "SELECT k FROM ks.t ORDER BY b ANN OF [1, 1] LIMIT 5")
    assert searched == keys(ring, "SELECT k FROM ks.t") == [1] * is_taken


def test_counters_are_truncated_only_on_all_nodes():
    ring = Ring(3)
    ring.set_up("CREATE TABLE ks.t (k int PRIMARY KEY, n counter)", "UPDATE ks.t SET n = n + 5 WHERE k = 1")
    ring.kill(2)
    ring.run_for(30)
    assert "while node" in str(ring.run(0, "TRUNCATE ks.t").error)
    ring.start(2)
    assert ring.world.run_until(ring.is_whole, 60)
    ring.done(0, "TRUNCATE ks.t")
    assert keys(ring, "SELECT k FROM ks.t") == []


@pytest.mark.parametrize("collection", ["list", "set"])
def test_a_key_with_a_new_text_field_is_no_older_key(collection):
    """An older key's second element lies where a newer key's text begins."""
    ring = Ring(1)
    table = f"CREATE TABLE ks.t (k int, c frozen<{collection}<u>>, n int, PRIMARY KEY (k, c))"
    ring.set_up("CREATE TYPE ks.u (a text)", table, factor=1)
    first, last = "[]" if collection == "list" else "{}"
    texts = [f"{start}{rest}" for start in ("", " ", "  ", "!", "@", "\x1f") for rest in ("", "y", "@z")]
    older = [f"{{a: 'x'}}, {{a: '{text}'}}" for text in texts]
    newer = [f"{{a: 'x', b: '{text}'}}" for text in texts]
    for number, elements in enumerate(older + newer):
        if elements == newer[0]:
            ring.done(0, "ALTER TYPE ks.u ADD b text")
        ring.done(0, f"INSERT INTO ks.t (k, c, n) VALUES (1, {first}{elements}{last}, {number})")
    rows = ring.done(0, "SELECT n, c FROM ks.t").rows
    assert {as_int(n): as_int(c[:4]) for n, c in rows} == dict(enumerate([2] * len(older) + [1] * len(newer)))
    for number, elements in enumerate(older + newer):
        assert keys(ring, f"SELECT n FROM ks.t WHERE k = 1 AND c = {first}{elements}{last}") == [number]
