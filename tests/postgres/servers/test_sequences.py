"""Sequences through several servers. If this fails, two rows get one id, or a later row gets a lower one."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.postgres.tables.sessions import outcome, run


def numbers(servers, count, name="s"):
    return [outcome(servers.all[turn % 3], f"SELECT nextval('{name}')") for turn in range(count)]


def rows(*values):
    return [value if isinstance(value, str) else [(value,)] for value in values]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("", range(1, 81)),
        ("INCREMENT -3 START -2", range(-2, -122, -3)),
        ("MAXVALUE 3", [1, 2, 3, "2200H", "2200H"]),
        ("MINVALUE 2 MAXVALUE 7 INCREMENT 2 START 3 CYCLE", [3, 5, 7, 2, 4, 6, 2]),
        (f"START {2**63 - 2}", [2**63 - 2, 2**63 - 1, "2200H"]),
        (f"MINVALUE {-(2**63)} START {-(2**63)}", [-(2**63), 1 - 2**63]),
        ("CACHE 3", [1, 4, 7, 2, 5, 8, 3, 6, 9, 10, 13]),
    ],
)
def test_numbers_follow_each_other_whichever_server_is_asked(anywhere, options, expected):
    run(anywhere.a, f"CREATE SEQUENCE s {options}")
    assert numbers(anywhere, len(expected)) == rows(*expected)


@pytest.mark.parametrize("count", [1, 5, 1_023, 1_024, 3_000])
def test_a_statement_of_many_rows_leaves_no_gap(anywhere, count):
    run(anywhere.a, "CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY, n int)")
    run(anywhere.a, f"INSERT INTO t (n) SELECT generate_series(1, {count})")
    assert run(anywhere.b, "INSERT INTO t (n) VALUES (0) RETURNING id") == [(count + 1,)]
    assert run(anywhere.a, "SELECT currval('t_id_seq'), lastval()") == [(count, count)]


def test_every_way_to_read_or_change_a_sequence_finds_the_last_number(anywhere):
    a, b, c = anywhere.all
    run(a, "CREATE SEQUENCE s AS int")
    assert anywhere.everywhere("SELECT last_value, is_called FROM s") == [(1, False)]
    run(a, "SELECT nextval('s') FROM generate_series(1, 10)")
    assert run(b, "SELECT last_value, is_called FROM s") == [(10, True)]
    assert run(c, "SELECT last_value FROM pg_sequences") == [(10,)]
    for change in ("AS bigint", "SET UNLOGGED", "OWNED BY NONE"):
        [(last,)] = run(a, "SELECT nextval('s')")
        run(b, f"ALTER SEQUENCE s {change}")
        assert run(c, "SELECT nextval('s')") == [(last + 1,)]
    run(b, "SELECT setval('s', 5)")
    assert numbers(anywhere, 2) == rows(6, 7)
    run(c, "SELECT setval('s', 5, false); BEGIN; ALTER SEQUENCE s RESTART 100; SELECT nextval('s'); ROLLBACK")
    assert numbers(anywhere, 2) == rows(5, 6)


def test_a_refused_call_takes_no_number(anywhere):
    run(anywhere.a, "CREATE SEQUENCE s")
    assert outcome(anywhere.b, "SET ROLE pg_monitor; SELECT nextval('s')") == "42501"
    assert outcome(anywhere.on(2), "BEGIN READ ONLY; SELECT nextval('s')") == "25006"
    assert numbers(anywhere, 1) == rows(1)


def test_no_number_comes_twice_under_load(servers):
    run(servers.a, "CREATE SEQUENCE s")

    def take(number):
        session = servers.on(number % 3)
        query = "SELECT nextval('s') FROM generate_series(1, {})"
        return [value for turn in range(60) for (value,) in run(session, query.format(1 + turn % 7))]

    with ThreadPoolExecutor(6) as pool:
        taken = list(pool.map(take, range(6)))
    assert all(each == sorted(each) for each in taken)
    assert len({value for each in taken for value in each}) == sum(map(len, taken))
