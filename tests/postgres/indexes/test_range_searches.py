"""GiST indexes on ranges and networks. If this fails, a search loses rows, or its cost grows with the table."""

from __future__ import annotations

from itertools import combinations_with_replacement

import pytest
from tests.postgres.indexes.twins import keys_read, plan_of
from tests.postgres.tables.sessions import blocked, outcome, requests_of, run

TYPES = """CREATE EXTENSION btree_gist; CREATE TYPE hosts AS RANGE (subtype = inet);
    CREATE TYPE ids AS RANGE (subtype = uuid); CREATE TYPE codes AS RANGE (subtype = text, collation = "C");
    CREATE TYPE floats AS RANGE (subtype = float8); CREATE TYPE ages AS RANGE (subtype = interval)"""
HOUR = "timestamptz '2025-01-01Z' + {} * interval '1 hour'".format
UUID = "lpad(to_hex({}), 32, '0')::uuid".format
NARROW_SEARCHES = {
    f"tstzrange({HOUR('n')}, NULL)": (f"@> {HOUR(9)}", f"<@ tstzrange({HOUR(2000)}, {HOUR(3000)})"),
    f"tstzrange({HOUR('n')}, '9999-12-31Z')": (f"@> {HOUR(9)}", f">> tstzrange(NULL, {HOUR(2990)})"),
    f"tstzrange(NULL, {HOUR('n')})": (f"@> {HOUR(2990)}", f"<< tstzrange({HOUR(9)}, NULL)"),
    f"tstzrange('1970-01-01Z', {HOUR('n')})": (
        f"@> {HOUR(2990)}",
        f"= tstzrange('1970-01-01Z', {HOUR(1500)})",
    ),
    f"tstzrange({HOUR('n')}, {HOUR('(n + 90000)')})": (f"@> {HOUR(9)}", f"@> {HOUR(92990)}"),
    "numrange(4e15 + n, 4e15 + n + 1)": ("@> 4e15 + 1500",),
    "numrange(4.2e37 + n * 65536, 4.2e37 + (n + 1) * 65536)": ("@> 4.2e37 + 1e8",),
    "numrange(-1e-9 * (n + 1), -1e-9 * n)": ("@> -15e-7",),
    "numrange(0, n)": ("@> 2990.0",),
    "floats(n * 1e30, (n + 1) * 1e30)": ("@> 15e32::float8",),
    "hosts(inet '10.0.0.0' + n * 8, inet '10.0.0.7' + n * 8)": ("@> inet '10.0.40.3'",),
    f"ids({UUID('n')}, {UUID('n + 1')})": (f"@> {UUID(1500)}",),
    "codes((10000 + n)::text, (10001 + n)::text)": ("@> text '11500'",),
    "ages(n * interval '1 day', (n + 1) * interval '1 day')": ("@> interval '4 years'",),
    "set_masklen(inet '10.0.0.0' + n * 256, 24 + n % 3)": (
        ">>= '10.5.0.1'",
        "<< '10.5.0.0/20'",
        "< '10.0.9.0'",
    ),
    "inet '2001:db8::' + n": ("= '2001:db8::500'", "&& '2001:db8::500/124'"),
}
"""Conditions on v with few matches, by its value in row n."""
EDGES = {
    "int8range": [-(2**63), -1, 0, 1, 8, 2**63 - 2],
    "tsrange": ["-infinity", "1999-12-31 23:59:59.999999", "2000-01-01", "9999-12-31", "infinity"],
    "numrange": ["-1e201", "-1e-30", "1e-30", "9999999999999.9", "1e13", 10**38 + 1, 10**38 + 2, "NaN"],
    "hosts": ["10.0.0.9/8", "10.0.0.1", "255.255.255.255", "::/0", "::1", "ffff:ffff::1"],
    "codes": ["", "sixteen letters 1", "sixteen letters 2", "é"],
    "ages": ["-infinity", "30 days", "1 mon 1 us", "1000000 years", "2000000 years", "infinity"],
}
"""Ascending bounds."""
NETWORKS = "0.0.0.0/0 10.0.0.9/8 10.0.0.0/8 10.0.0.1 10.0.0.0/31 255.255.255.255 ::/0 :: ::1 ::ffff:10.0.0.1 8000::/1"
NETWORKS += " 2001:db8::/32 2001:db8::1/64 2001:db8::1 ffff:fffe::/31 ffff:ffff::1 ffff:ffff::2"


def class_of(value: str) -> str:
    return "inet_ops" if value.startswith(("inet", "set_masklen")) else ""


@pytest.mark.gate
def test_a_search_reads_by_its_result(url, connect):
    one, counts = connect(url), {}
    run(one, TYPES)
    for value, conditions in NARROW_SEARCHES.items():
        run(
            one,
            f"DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT {value} AS v FROM generate_series(1, 3000) n",
        )
        queries = [f"SELECT count(*) FROM t WHERE v {condition}" for condition in conditions]
        wanted = [run(one, query) for query in queries]
        run(one, f"CREATE INDEX ON t USING gist (v {class_of(value)}); ANALYZE t")
        assert [run(one, query) for query in queries] == wanted
        counts |= {(value, query): keys_read(one, query) for query in queries}
    assert not {query: count for query, count in counts.items() if not 0 < count < 600}
    assert not [notice for notice in one.notices if notice.startswith("WARNING")]


def agree_on_all_pairs(twins, operators: str) -> None:
    for operator in operators.split():
        query = (
            f"SELECT ARRAY(SELECT id FROM t WHERE v {operator} other.v ORDER BY id) FROM t other ORDER BY id"
        )
        assert "t_v_idx" in plan_of(twins.ours, query)
        twins.agree(query)


@pytest.mark.gate
def test_all_pairs_of_odd_values_agree_with_a_scan(twins):
    twins.agree(TYPES.partition(";")[2])
    for kind, bounds in EDGES.items():
        texts = [f"'{bound}'" for bound in bounds[:: 2 if twins.is_tiny else 1]]
        pairs = [
            *combinations_with_replacement(texts, 2),
            *(("NULL", text) for text in texts),
            (texts[1], "NULL"),
        ]
        rows = ", ".join(f"({kind}({low}, {high}, '{ends}'))" for low, high in pairs for ends in ("[]", "()"))
        twins.agree(f"""DROP TABLE IF EXISTS t; CREATE TABLE t (id serial, v {kind});
            INSERT INTO t (v) VALUES {rows}""")
        run(twins.ours, "CREATE INDEX ON t USING gist (v)")
        agree_on_all_pairs(twins, "&& @> <@ = -|- << >> &< &>")
    twins.agree(f"""DROP TABLE t; CREATE TABLE t (id serial, v inet); CREATE INDEX ON t USING gist (v inet_ops);
        INSERT INTO t (v) SELECT unnest(string_to_array('{NETWORKS}', ' '))::inet""")
    agree_on_all_pairs(twins, "&& >> >>= << <<= = <> < <= > >=")


@pytest.mark.gate
@pytest.mark.parametrize(
    ("kind", "operator_class", "value"),
    [
        ("inet", "inet_ops", "set_masklen(inet '10.0.0.0' + {} * 256, 24)"),
        ("cidr", "inet_ops", "('2001:db8:0:' || to_hex({}) || '::/64')::cidr"),
        ("numrange", "", "numrange(4e15 + {0} * 1e6, 4e15 + {0} * 1e6 + 1000)"),
        ("hosts", "", "hosts(inet '10.0.0.0' + {0} * 8, inet '10.0.0.7' + {0} * 8, '[]')"),
    ],
    ids=["IPv4", "IPv6", "cards", "hosts"],
)
def test_a_constraint_reads_and_locks_only_neighbours(url, connect, kind, operator_class, value):
    one, other = connect(url), connect(url)
    add = f"INSERT INTO t SELECT {value.format('n')} FROM generate_series({{}}, {{}}) n".format
    run(
        one,
        f"{TYPES}; CREATE TABLE t (v {kind}, EXCLUDE USING gist (v {operator_class} WITH &&)); {add(1, 2000)}",
    )
    assert keys_read(one, f"{add(1000, 1000)} ON CONFLICT DO NOTHING") < 50
    assert outcome(one, add(2000, 2020)) == "23P01"
    run(one, f"BEGIN; {add(3000, 3000)}")
    assert run(other, f"SET lock_timeout = '60s'; {add(3001, 3001)}") == 1
    waiter = blocked(other, add(3000, 3000), one)
    run(one, "COMMIT")
    assert waiter.result() == "23P01"
    assert not one.notices


@pytest.mark.gate
@pytest.mark.parametrize("first", ["host inet_ops WITH <>", "part WITH &&"])
def test_a_constraint_searches_by_a_column_that_narrows(url, connect, first):
    one = connect(url)
    add = "INSERT INTO t SELECT '::1', '[a,b)', box(point(n, 0), point(n, 1)) FROM generate_series({}, {}) n".format
    run(
        one,
        f"""CREATE TYPE words AS RANGE (subtype = text, collation = unicode);
        CREATE TABLE t (host inet, part words, place box, EXCLUDE USING gist ({first}, place WITH &&));
        {add(1, 500)}""",
    )
    assert 0 < keys_read(one, "SELECT FROM t WHERE place && '7,0,7,1'") < 100
    assert not one.notices


@pytest.mark.gate
def test_spgist_serves_ranges_and_networks_as_gist_does(twins):
    for value, operators in (
        ("int4range(nullif(n * 3, 9), n * 3 + n % 5)", "&& @> <@ = -|- << >> &< &>"),
        (f"(string_to_array('{NETWORKS}', ' '))[n]::inet", "&& >> >>= << <<= = <> < <= > >="),
    ):
        twins.agree(f"CREATE TABLE t AS SELECT n AS id, {value} AS v FROM generate_series(1, 20) n")
        twins.agree("CREATE INDEX CONCURRENTLY ON t USING spgist (v)")
        agree_on_all_pairs(twins, operators)
        twins.agree("DELETE FROM t WHERE id <> 4; ALTER TABLE t ADD EXCLUDE USING spgist (v WITH &&)")
        assert outcome(twins.ours, "INSERT INTO t TABLE t") == "23P01"
        twins.agree("DROP TABLE t")


def test_a_constraint_that_reads_all_rows_warns(url, connect):
    one = connect(url)
    run(one, "CREATE EXTENSION btree_gist; CREATE EXTENSION intarray")
    run(one, "CREATE TYPE words AS RANGE (subtype = text, collation = unicode)")
    run(one, "CREATE TABLE t (n int, seats int[], part words, host inet, EXCLUDE USING gist (seats WITH &&))")
    run(one, "ALTER TABLE t ADD EXCLUDE USING gist (part WITH &&)")
    assert ["compares each new row with all others" in notice for notice in one.notices] == [True, True]
    for rule in ("n WITH =, seats WITH &&", "host inet_ops WITH =", "part WITH &&, host inet_ops WITH &&"):
        run(one, f"ALTER TABLE t ADD EXCLUDE USING gist ({rule}); TRUNCATE t")
    assert len(one.notices) == 2


@pytest.mark.parametrize("stays", [10, 150])
def test_a_search_of_all_rooms_shares_its_requests(url, connect, stays):
    one = connect(url)
    run(
        one,
        f"""CREATE EXTENSION btree_gist;
        CREATE TABLE t AS SELECT 1 AS hotel, nullif(room, 7) AS room, int4range(3 * n, 3 * n + 2) AS days,
            point(n, room) AS at FROM generate_series(1, 150) room, generate_series(1, {stays}) n""",
    )
    run(one, "SET enable_seqscan = off; SET ourodb.use_cache = off")
    for columns, condition in (("room, days", "days @> 27"), ("hotel, room, at", "at <@ box '9,0,9,999'")):
        run(one, f"CREATE INDEX ON t USING gist ({columns})")
        query = f"SELECT count(*), count(DISTINCT room) FROM t WHERE {condition}"
        assert run(one, query) == [(150, 149)]
        assert requests_of(one, query) < 50
