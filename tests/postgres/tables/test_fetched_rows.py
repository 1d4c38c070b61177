"""Many rows behind an index, beside a plain PostgreSQL. If this fails, a report by an index has other rows."""

from __future__ import annotations

import pytest
from tests.postgres.rings import counted_by
from tests.postgres.tables.sessions import outcome, requests_of, run

TABLE = """CREATE TABLE t (id int PRIMARY KEY, rising int, rough int, scattered int, n int);
INSERT INTO t SELECT i, i, i + abs(hashint4(i)) % 300, abs(hashint4(i)) % {rows}, i FROM generate_series(1, {rows}) i;
CREATE INDEX ON t (rising); CREATE INDEX ON t (rough); CREATE INDEX ON t (scattered)"""
BY_INDEX = "SET enable_seqscan = off; SET enable_bitmapscan = off; SET ourodb.use_cache = off"


def queries(rows):
    return [
        f"SELECT id, n FROM t WHERE {column} < {rows * 2 // 3} ORDER BY {column} {order}, id"
        for column in ("rising", "rough", "scattered")
        for order in ("ASC", "DESC")
    ]


@pytest.mark.parametrize(("ours", "rows"), [("url", 18_000), ("tiny_url", 150)])
def test_rows_behind_an_index_are_those_of_the_snapshot(request, plain_url, connect, ours, rows):
    answers = []
    for url in (request.getfixturevalue(ours), plain_url):
        reader, writer = connect(url), connect(url)
        run(writer, TABLE.format(rows=rows))
        run(writer, f"DELETE FROM t WHERE id % 7 = 0 OR id BETWEEN {rows // 4} AND {rows // 3}")
        run(reader, f"{BY_INDEX}; BEGIN ISOLATION LEVEL REPEATABLE READ")
        before = [run(reader, query) for query in queries(rows)]
        run(writer, f"UPDATE t SET n = 0 WHERE id < {rows // 2}")
        run(writer, "UPDATE t SET n = -1, rough = 0 WHERE id % 100 = 1")
        run(writer, "DELETE FROM t WHERE id % 5 = 0")
        run(writer, f"INSERT INTO t SELECT i, i, i, i, -2 FROM generate_series(7, {rows}, 7) i")
        assert [run(reader, query) for query in queries(rows)] == before
        run(reader, "COMMIT; BEGIN; UPDATE t SET n = -3, scattered = scattered / 2 WHERE id % 11 = 0")
        run(reader, "DELETE FROM t WHERE id % 13 = 0")
        answers.append(before + [run(reader, query) for query in queries(rows)])
    assert answers[0] == answers[1]


@pytest.mark.gate
def test_a_cursor_turns_among_sorted_rows_and_meets_wide_ones(tiny_url, plain_url, connect):
    """Runs of wide rows take far more memory than the narrow ones before them suggest."""
    moves = ["FORWARD 20", "BACKWARD 9", "FORWARD 150", "BACKWARD 30", "FORWARD ALL", "BACKWARD ALL"]
    answers = []
    for session in (connect(tiny_url), connect(plain_url)):
        run(
            session,
            f"""CREATE TABLE t (id int PRIMARY KEY, n int UNIQUE, note text); {BY_INDEX};
            INSERT INTO t SELECT n * 37 % 200, n, repeat('x', (n % 50 > 15)::int * 1900)
            FROM generate_series(0, 199) n;
            BEGIN; DECLARE c SCROLL CURSOR FOR SELECT * FROM t WHERE n >= 0 ORDER BY n""",
        )
        answers.append([run(session, f"FETCH {move} FROM c") for move in moves])
    assert answers[0] == answers[1]


def test_only_a_whole_scan_of_scattered_rows_fetches_them_ahead(url, postgres_node, connect):
    session, rows = connect(url), 14_000
    run(session, f"{TABLE.format(rows=rows)}; {BY_INDEX}")

    def reads_all(rest):
        before = counted_by(postgres_node.nodes[0], "postgres_keys_read")
        run(session, f"BEGIN; DECLARE c CURSOR FOR SELECT n FROM t ORDER BY {rest}; MOVE 6000 IN c; COMMIT")
        return counted_by(postgres_node.nodes[0], "postgres_keys_read") - before >= 2 * rows

    run(session, "SET enable_sort = off")
    assert reads_all("scattered")
    for rest in ("rising", "rising DESC", "scattered LIMIT 7000"):
        # The count is the whole node's, and autovacuum may add to one.
        assert not all(reads_all(rest) for _ in range(3)), rest

    run(session, "BEGIN; DECLARE c SCROLL CURSOR FOR SELECT n FROM t ORDER BY scattered; MOVE 6000 IN c")
    before = counted_by(postgres_node.nodes[0], "postgres_keys_read")
    run(session, "FETCH PRIOR FROM c; FETCH NEXT FROM c; COMMIT")
    assert counted_by(postgres_node.nodes[0], "postgres_keys_read") - before < 1_000


@pytest.mark.gate
def test_requests_grow_by_the_thousand_rows(url, connect):
    reader, writer = connect(url), connect(url)
    run(writer, TABLE.format(rows=4_500))
    run(reader, f"{BY_INDEX}; BEGIN ISOLATION LEVEL REPEATABLE READ")
    assert max(requests_of(reader, query) for query in queries(4_500)) <= 12
    for first in range(0, 4_500, 50):
        run(writer, f"UPDATE t SET n = 0 WHERE id BETWEEN {first} AND {first + 49}")
    assert max(requests_of(reader, query) for query in queries(4_500)) <= 12
    assert requests_of(reader, "SELECT n FROM t WHERE id > 0") <= 8


def test_a_serializable_transaction_has_not_read_the_rows_between_its_own(url, connect):
    one, other = connect(url), connect(url)
    run(one, "CREATE TABLE t (id int PRIMARY KEY, parity int, n int); CREATE INDEX ON t (parity)")
    run(one, f"INSERT INTO t SELECT i, i % 2, 1 FROM generate_series(1, 1000) i; {BY_INDEX}")
    for changed, expected in ((501, -1), (502, "40001")):
        run(one, "BEGIN ISOLATION LEVEL SERIALIZABLE")
        assert run(one, "SELECT sum(n) FROM t WHERE parity = 0") == [(500,)]
        run(other, f"UPDATE t SET n = 2 WHERE id = {changed}")
        run(one, "UPDATE t SET n = n + 1 WHERE id = 1")
        assert outcome(one, "COMMIT") == expected
