"""Exclusion constraints. If this fails, overlapping bookings both commit, or separate ones wait for each other."""

from __future__ import annotations

from itertools import product
from random import Random

import pytest
from tests.postgres.indexes.twins import keys_read
from tests.postgres.tables.sessions import blocked, outcome, run

TABLE = "CREATE EXTENSION IF NOT EXISTS btree_gist; CREATE TABLE t (room int, during {}, {})"
RULE = "EXCLUDE USING gist (room WITH =, during WITH &&)"
OVERLAPPING = {
    "int8range": ["[-1,0)", "[-8,0)", "[-1,8)", "[-5000,0)", "[-1,90000000000)", "(,0)"],
    "tsrange": [
        "[1999-12-31 23:00,2000-01-01)",
        "(1999-12-31 23:59:59.999999,2030-01-01)",
        "[1999-01-01,infinity]",
    ],
    "nummultirange": ["{[0.3,0.3]}", "{[-9,-8],(0.29999999,0.4)}", "{[0.3,NaN]}"],
}
"""Ranges of very different lengths, which all have a point in common."""
SEPARATE = {
    "daterange": ["[2030-01-01,2030-01-08)", "[2030-01-08,2030-01-10)", "[2030-07-01,2030-08-01)"],
    "tstzrange": ["[2030-01-01 9:00Z,2030-01-01 10:15Z)", "[2030-01-01 10:15Z,2030-01-01 12:00Z)", "empty"],
    "tsrange": ["(,2030-01-01)", "[2030-01-01,2030-01-01 2:00)", "[2030-01-01 2:00,9999-12-31)"],
}
BOUNDS = {
    "int4range": ("{}", -(2**31), 2**31 - 1),
    "int8range": ("1900000000000 + {}", -(2**63), 2**63 - 1),
    "numrange": ("{} * 0.25", "-1e30", "NaN"),
    "daterange": ("date '2030-01-01' + {}", "-infinity", "9999-12-31"),
    "tstzrange": ("timestamptz '2030-01-01Z' + {} * interval '1 min'", "0001-01-01", "infinity"),
}
"""For each type: the bound for a number, and what applications write for no start and for no end."""


def book(during: str, room: int = 1) -> str:
    return f"INSERT INTO t VALUES ({room}, '{during}')"


@pytest.mark.gate
@pytest.mark.parametrize("kind", OVERLAPPING)
def test_overlapping_ranges_of_any_lengths_meet(url, connect, kind):
    one, other = connect(url), connect(url)
    run(one, TABLE.format(kind, RULE))
    run(other, "SET lock_timeout = 1")
    for first, second in product(OVERLAPPING[kind], repeat=2):
        run(one, f"BEGIN; {book(first)}")
        assert outcome(other, book(second)) == "55P03", (first, second)
        assert outcome(one, book(second)) == "23P01", (first, second)
        run(one, "ROLLBACK")


@pytest.mark.gate
@pytest.mark.parametrize("kind", BOUNDS)
def test_random_ranges_wait_if_they_overlap_and_unbounded_ones_only_then(url, connect, kind):
    one, other = connect(url), connect(url)
    run(one, TABLE.format(kind, RULE))
    random, (bound, least, greatest) = Random(kind), BOUNDS[kind]

    def draw(parity: int) -> tuple[str, bool]:
        """Return a range, and whether it is bounded. Ranges of different parities have no bound in common."""
        scale = random.choice([2, 2, 18, 1000])
        low, high = (bound.format(n * scale + parity) for n in sorted(random.sample(range(-9, 9), 2)))
        no_start, no_end = random.choice([("NULL", "NULL"), (f"'{least}'", f"'{greatest}'")])
        bounds = random.choice([(low, high), (no_start, high), (low, no_end)])
        return f"{kind}({', '.join(bounds)})", bounds == (low, high)

    for _ in range(30):
        (first, first_is_bounded), (second, second_is_bounded) = draw(0), draw(1)
        [(overlap, ascend)] = run(one, f"SELECT {first} && {second}, {first} << {second}")
        # The lock of a bounded range may reach beyond its end.
        if not overlap and (first_is_bounded if ascend else second_is_bounded):
            continue
        run(one, f"BEGIN; INSERT INTO t VALUES (1, {first})")
        run(other, f"BEGIN; SET LOCAL lock_timeout = '{'1ms' if overlap else '60s'}'")
        wanted = "55P03" if overlap else 1
        assert outcome(other, f"INSERT INTO t VALUES (1, {second})") == wanted, (first, second)
        for session in (one, other):
            run(session, "ROLLBACK")


@pytest.mark.gate("ours")
def test_writers_of_bounded_ranges_go_on_to_unbounded_ones(anywhere):
    one, other = anywhere.on(0), anywhere.on(1)
    run(one, TABLE.format("daterange", RULE))
    run(one, f"BEGIN; SET lock_timeout = '60s'; {book('[2020-01-01,2020-02-01)')}")
    run(other, f"BEGIN; SET lock_timeout = '60s'; {book('[2029-12-27,2030-01-01)')}")
    assert run(one, book("[2030-01-01,)")) == run(other, book("(,2020-01-01)")) == 1
    run(one, "UPDATE t SET during = '[2030-01-01,2030-06-01)' WHERE upper_inf(during)")
    run(one, book("[2030-06-01,)"))
    waiter = blocked(other, book("[2040-01-01,2040-01-02)"), one)
    run(one, "COMMIT")
    assert waiter.result() == "23P01"


@pytest.mark.gate("ours-daterange", "ours-tstzrange", "ours-tsrange")
@pytest.mark.parametrize("kind", SEPARATE)
def test_separate_bookings_on_different_servers_do_not_wait(anywhere, kind):
    sessions = [anywhere.on(number) for number in range(3)]
    run(sessions[0], TABLE.format(kind, RULE))
    for change in (
        "INSERT INTO t VALUES (1, '{}')",
        "UPDATE t SET room = 2 WHERE during = '{}'",
        "DELETE FROM t WHERE during = '{}'",
    ):
        for session, during in zip(sessions, SEPARATE[kind], strict=True):
            assert run(session, f"BEGIN; SET lock_timeout = '60s'; {change.format(during)}") == 1
        for session in sessions:
            run(session, "COMMIT")


@pytest.mark.parametrize(
    ("kind", "rule", "first", "second"),
    [
        ("int4range", "EXCLUDE USING gist (room WITH <>, during WITH &&)", book("[1,900)"), book("[5,6)", 2)),
        ("int4range", "EXCLUDE USING gist (during WITH -|-)", book("[1,8)"), book("[8,9)")),
        ("int4range", "EXCLUDE USING gist (during WITH =)", book("empty"), book("empty")),
        ("int4range", f"{RULE} INITIALLY DEFERRED", book("[1,900)"), book("[5,6)")),
        ("int4range", "PRIMARY KEY (room, during WITHOUT OVERLAPS)", book("[1,)"), book("[5,6)")),
        ("words", RULE, book("[a,c)"), book("[b,d)")),
        ("circle", RULE, book("0,0,5"), book("5,0,1")),
    ],
)
def test_a_waiter_sees_what_the_holder_commits(either_url, connect, kind, rule, first, second):
    one, other = connect(either_url), connect(either_url)
    run(one, f"CREATE TYPE words AS RANGE (subtype = text); {TABLE.format(kind, rule)}")
    run(other, "SET default_transaction_isolation = 'REPEATABLE READ'")
    for change, wanted in ((first, "23P01"), ("DELETE FROM t", 1)):
        run(one, f"BEGIN; {change}")
        waiter = blocked(other, second, one)
        run(one, "COMMIT")
        assert waiter.result() == wanted


def test_a_load_takes_the_whole_guard_only_while_that_is_free(tiny_url, connect):
    loader, other = connect(tiny_url), connect(tiny_url)
    load = "INSERT INTO t SELECT 1, int4range(n * 8, n * 8 + 7) FROM generate_series(1, 20) n"
    run(loader, TABLE.format("int4range", RULE))
    run(loader, f"BEGIN; SET lock_timeout = '60s'; SAVEPOINT s; {load}")
    waiter = blocked(other, f"BEGIN; {book('[9000,9001)')}", loader)
    run(loader, "ROLLBACK TO s")
    assert waiter.result() == 1
    assert run(loader, load) == 20
    waiter = blocked(other, book("[160,161)"), loader)
    run(loader, "COMMIT")
    assert waiter.result() == "23P01"


def test_a_temporal_key_serves_its_checks_and_queries(url, connect):
    one = connect(url)
    run(
        one,
        TABLE.format("int4range", "PRIMARY KEY (room, during WITHOUT OVERLAPS)")
        + """; INSERT INTO t SELECT greatest(1, n - 900), int4range(n * 2, n * 2 + 1) FROM generate_series(1, 1000) n;
        CREATE TABLE guests (LIKE t, FOREIGN KEY (room, PERIOD during) REFERENCES t); ANALYZE t""",
    )
    for statement in (
        "SELECT FROM t WHERE room = 7",
        "SELECT FROM t WHERE room IN (7, 8)",
        f"{book('[1000,1001)')} ON CONFLICT DO NOTHING",
        "INSERT INTO guests VALUES (1, '[1000,1001)')",
    ):
        assert 0 < keys_read(one, statement) < 50, statement
    assert outcome(one, "INSERT INTO guests VALUES (1, '[1000,1003)')") == "23503"
    assert outcome(one, "DELETE FROM t WHERE room = 1 AND during @> 1000") == "23503"


def test_flushed_cells_keep_overlapping_bookings_out(url, connect):
    loader, other = connect(url), connect(url)
    load = "INSERT INTO t SELECT 1, int4range(n * 8, n * 8 + 7) FROM generate_series(1, 20) n"
    run(loader, f"{TABLE.format('int4range', RULE)}; SET ourodb.escalation_keys = 20")
    for change, during, wanted in ((load, "[9,10)", "23P01"), ("DELETE FROM t", "(,)", 1)):
        run(loader, f"BEGIN; {change}")
        waiter = blocked(other, book(during), loader)
        run(loader, "COMMIT")
        assert waiter.result() == wanted
