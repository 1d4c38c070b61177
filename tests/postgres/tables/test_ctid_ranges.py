"""Connectors copy a table in ranges of ctid. A failure here means that such a copy lacks rows, or has some twice."""

from __future__ import annotations

import io
from itertools import pairwise

import psycopg2
import pytest
from tests.postgres.tables.sessions import outcome, run

ROWS = 600
TABLES = f"""
    CREATE TABLE t (k int PRIMARY KEY, v text);
    INSERT INTO t SELECT k, repeat(md5(k::text), 4) FROM generate_series(1, {ROWS}) k;
    CREATE TABLE parts (LIKE t) PARTITION BY HASH (k);
    CREATE TABLE even PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE odd PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    INSERT INTO parts TABLE t;
    CREATE VIEW seen AS SELECT ctid AS place, * FROM t;
    CREATE TEMP TABLE brief AS TABLE t;
    SET plan_cache_mode = force_generic_plan;
    PREPARE piece (text, text) AS SELECT k, ctid::text FROM t WHERE ctid > $1::tid AND ctid <= $2::tid
"""
PAGES = [0, 1, 3, 7, 2**31 - 1]
UNREAD_PIECES = [
    "SELECT k, ctid::text FROM t WHERE ctid > '({a},0)' AND ctid <= '({b},0)'",
    "SELECT k FROM ONLY t WHERE ctid >= '({a},0)'::tid AND ctid < '({b},0)'::tid",
    "SELECT k FROM t WHERE ctid BETWEEN '({a},0)' AND '({b},0)' AND k > 0",
    "SELECT k FROM t WHERE '({a},1)' <= ctid AND '({last},65535)' >= ctid",
    "SELECT k FROM t WHERE ctid BETWEEN '({a},1)' AND '({last},200)'",
    "SELECT k FROM t WHERE NOT (ctid < format('(%s,0)', {a})::tid OR ctid >= format('(%s,0)', {b})::tid)",
    "EXECUTE piece ('({a},0)', '({b},0)')",
    "SELECT k FROM parts WHERE ctid >= '({a},0)' AND ctid < '({b},0)'",
    "SELECT k FROM seen WHERE place >= '({a},0)' AND place < '({b},0)'",
    "SELECT k FROM t JOIN parts USING (k) WHERE t.ctid >= '({a},0)' AND t.ctid < '({b},0)'",
]
OTHER_PIECES = [
    "SELECT k FROM t WHERE ctid >= (SELECT '({a},0)'::tid) AND ctid < (SELECT '({b},0)'::tid)",
    "SELECT k FROM t JOIN unnest('{{\"({a},0)\"}}'::tid[]) first ON first <= t.ctid WHERE t.ctid < '({b},0)'",
    "SELECT k FROM (SELECT k, ctid >= '({a},0)' AND ctid < '({b},0)' AS is_in FROM t OFFSET 0) s WHERE is_in",
    """SELECT k FROM generate_series(0, 600) k LEFT JOIN t USING (k)
        WHERE coalesce(t.ctid >= '({a},0)', false) AND coalesce(t.ctid < '({b},0)', false)""",
    """SELECT k FROM (SELECT k, ctid AS c FROM even UNION ALL SELECT k, ctid FROM odd) s
        WHERE c >= '({a},0)' AND c < '({b},0)'""",
    "SELECT k FROM brief WHERE ctid >= '({a},0)' AND ctid < '({b},0)'",
    "INSERT INTO brief SELECT * FROM parts WHERE ctid >= '({a},0)' AND ctid < '({b},0)' RETURNING k",
]


def pieces(query):
    return [query.format(a=a, b=b, last=b - 1 if b < 1000 else b) for a, b in pairwise(PAGES)]


def scanned_rows(plan):
    own = plan["Actual Rows"] + plan.get("Rows Removed by Filter", 0) if "Scan" in plan["Node Type"] else 0
    return own + sum(map(scanned_rows, plan.get("Plans", [])))


@pytest.mark.gate("url")
def test_pieces_that_tile_the_pages_have_each_row_once(either_url, connect):
    one = connect(either_url)
    run(one, TABLES)
    for query in UNREAD_PIECES + OTHER_PIECES:
        keys = sorted(row[0] for piece in pieces(query) for row in run(one, piece))
        assert keys == list(range(1, ROWS + 1)), query
    for form in ("text", "binary"):
        with one.cursor() as cursor:
            copied = 0
            for piece in pieces(UNREAD_PIECES[1]):
                cursor.copy_expert(f"COPY ({piece}) TO STDOUT (FORMAT {form})", io.BytesIO())
                copied += cursor.rowcount
        assert copied == ROWS
    assert run(one, "SELECT count(*) FROM brief WHERE NOT ctid > '(0,5)'") == [(5,)]
    assert run(one, "SELECT count(*) FROM t a, t b WHERE a.ctid < b.ctid AND a.k < 7 AND b.k < 7") == [(15,)]


@pytest.mark.gate
def test_an_empty_piece_reads_no_row(url, connect):
    one = connect(url)
    run(one, TABLES)
    for query in UNREAD_PIECES:
        [([report],)] = run(one, f"EXPLAIN (ANALYZE, FORMAT JSON) {pieces(query)[1]}")
        assert scanned_rows(report["Plan"]) == 0, query


def test_resuming_from_a_saved_ctid_is_refused(url, connect):
    one = connect(url)
    run(one, TABLES)
    _, saved = run(one, "EXECUTE piece ('(0,0)', '(9,0)')")[ROWS // 2]
    page = int(saved[1:].partition(",")[0])
    of_postgresql = "(3,7)"
    for bound in (saved, f"({page},0)", of_postgresql):
        for query in (
            f"SELECT k, ctid FROM t WHERE ctid > '{bound}'",
            f"SELECT k FROM parts WHERE '{bound}' <= ctid ORDER BY ctid LIMIT 10",
            f"EXECUTE piece ('{bound}', '({page + 131072},0)')",
            f"SELECT k FROM seen WHERE place > (SELECT '{bound}'::tid)",
        ):
            with pytest.raises(psycopg2.NotSupportedError, match="resuming from the saved ctid"):
                run(one, query)
    assert outcome(one, f"DELETE FROM t WHERE ctid <= '{saved}'") == "0A000"


@pytest.mark.gate
def test_a_change_of_the_first_pages_is_refused(url, connect):
    one = connect(url)
    run(one, TABLES)
    for statement in (
        "DELETE FROM parts WHERE ctid < '(2,0)'",
        "UPDATE t SET v = NULL WHERE ctid BETWEEN '(2,0)' AND '(3,0)'",
        "SELECT k FROM parts WHERE ctid < '(2,0)' FOR UPDATE",
        "DELETE FROM t WHERE k IN (SELECT k FROM t WHERE ctid < '(2,0)' OFFSET 0)",
        "WITH gone AS (DELETE FROM t WHERE ctid < '(2,0)' RETURNING k) TABLE gone",
        "MERGE INTO t USING parts ON t.k = parts.k AND parts.ctid < '(2,0)' WHEN MATCHED THEN DELETE",
    ):
        assert outcome(one, statement) == "0A000", statement
    assert run(one, "DELETE FROM t WHERE ctid > '(0,0)'") == ROWS


@pytest.mark.gate
def test_a_loop_over_the_ctids_of_one_transaction_does_not_end_early(url, connect):
    one = connect(url)
    run(one, f"{TABLES}; BEGIN")
    [(last,)] = run(one, "SELECT ctid FROM t WHERE ctid > '(0,0)' ORDER BY ctid LIMIT 1")
    assert outcome(one, f"SELECT ctid FROM t WHERE ctid > '{last}' ORDER BY ctid LIMIT 1") == "0A000"


def test_pieces_by_the_numbers_in_a_ctid_are_refused(url, connect):
    one = connect(url)
    run(one, TABLES)
    for condition in (
        "(ctid::text::point)[0] BETWEEN 0 AND 9",
        "abs(hashtext(ctid::text)) % 4 = 1",
        "hashtid(ctid) % 4 = 1",
        "(ctid, k) >= (format('(%s,0)', 9)::tid, 1)",
    ):
        assert outcome(one, f"SELECT k FROM t WHERE {condition}") == "0A000", condition
    [(ctid,)] = run(one, "BEGIN; SELECT ctid FROM t WHERE k = 7")
    for whole in ("ctid::text", "ctid::varchar(30)", "ctid::text::tid"):
        assert run(one, f"SELECT k FROM t WHERE {whole} = '{ctid}'") == [(7,)], whole


def test_a_copy_goes_on_beyond_the_ctids_that_a_transaction_keeps(tiny_url, connect):
    """The tiny node keeps 3,000."""
    one, count = connect(tiny_url), 3100
    run(one, f"CREATE TABLE big AS SELECT generate_series(1, {count}) k; CREATE TABLE small AS SELECT 1 k")
    run(one, "BEGIN; DECLARE c CURSOR FOR SELECT k, ctid FROM big WHERE ctid > '(0,0)' AND ctid <= '(9,0)'")
    rows = run(one, "FETCH 3050 c") + run(one, "FETCH ALL c")
    assert sorted(k for k, _ in rows) == list(range(1, count + 1))
    assert len({ctid for _, ctid in rows}) == count
    assert run(one, "SELECT k, ctid FROM big WHERE ctid > '(9,0)'") == []
    assert len(run(one, "SELECT k, ctid FROM small WHERE ctid < (SELECT '(9,0)'::tid)")) == 1
    first, last = rows[0][1], rows[-1][1]
    assert run(one, f"SELECT k FROM big WHERE ctid = '{first}'") == [(rows[0][0],)]
    run(one, "SAVEPOINT s")
    for statement, error in {
        f"SELECT k FROM big WHERE ctid = '{last}'": "54000",
        f"DELETE FROM big WHERE ctid <> '{last}'": "54000",
        f"SELECT k FROM big WHERE ctid > '{last}'": "0A000",
        "FETCH PRIOR c": "54000",
    }.items():
        assert outcome(one, statement) == error, statement
        run(one, "ROLLBACK TO s")
    run(one, "COMMIT")
    assert outcome(one, f"SELECT k FROM big WHERE ctid > '{last}'") == "0A000"
    assert outcome(one, "SELECT count(*) FROM big a JOIN big b USING (k) WHERE a.ctid < b.ctid") == "54000"
