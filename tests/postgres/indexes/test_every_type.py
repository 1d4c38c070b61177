"""B-trees on every type that has a class for them. If this fails, a page by some key is wrong, or reads its table."""

from __future__ import annotations

import pytest
from tests.postgres.differential.keys import ENGLISH, keys_of
from tests.postgres.differential.verdicts import Judge
from tests.postgres.indexes.twins import keys_read, plan_of
from tests.postgres.tables.sessions import outcome, run

SETUP = f"""{ENGLISH}; CREATE EXTENSION citext; CREATE EXTENSION ltree; CREATE EXTENSION isn;
    CREATE TYPE phase AS ENUM ('new', 'done'); ALTER TYPE phase ADD VALUE 'retry' BEFORE 'done';
    ALTER TYPE phase ADD VALUE 'draft' BEFORE 'new';
    CREATE DOMAIN trail AS bigint[]; CREATE TYPE phases AS RANGE (subtype = phase)"""
WORD = "(ARRAY['a', 'B', 'é', 'A', 'b'])[n % 5 + 1] || left(md5(n::text), 6)"
DIGITS = "lpad(n::text, {}, '0') || '?'"
TEXTS = {
    **dict.fromkeys(("text", "varchar", "char(9)", "name", "citext"), WORD),
    "text[]": f"ARRAY['shared', {WORD}]",
}
VALUES = {
    **dict.fromkeys(("int2", "int4", "int8", "float4", "float8", "numeric", "money"), "n - 99"),
    **dict.fromkeys(("oid", "xid8", "oidvector"), "n::text"),
    **dict.fromkeys(("date", "timestamp", "timestamptz"), "date '1999-12-01' + n"),
    **dict.fromkeys(("time", "timetz", "interval"), "make_interval(secs => n)::text"),
    **dict.fromkeys(("bit(32)", "varbit"), "(n * 7919)::bit(32)"),
    **dict.fromkeys(("inet", "cidr"), "'10.0.0.0'::inet + n"),
    **dict.fromkeys(("uuid", "bytea"), "md5(n::text)"),
    "bool": "n % 2",
    '"char"': "n % 3",
    "phase": "(enum_range(NULL::phase))[n % 4 + 1]",
    "macaddr": "left(md5(n::text), 12)",
    "macaddr8": "left(md5(n::text), 16)",
    "pg_lsn": "left(md5(n::text), 8) || '/0'",
    "tid": "format('(%s,%s)', n / 7, n % 7)",
    "bigint[]": "ARRAY[n / 10, n]",
    "int4range": "int4range(n / 3, n + 1)",
    "int4multirange": "int4multirange(int4range(1, 2), int4range(n + 3, n + 9))",
    "ltree": "'top.' || n / 10 || '.' || n",
    "jsonb": f"jsonb_build_object('kind', 'user', 'name', {WORD})",
    **dict.fromkeys(("ean13", "isbn13", "isbn"), f"'9780' || {DIGITS.format(8)}"),
    **dict.fromkeys(("ismn13", "ismn"), f"'9790' || {DIGITS.format(8)}"),
    **dict.fromkeys(("issn13", "issn"), "'977' || lpad(n::text, 7, '0') || '00?'"),
    "upc": DIGITS.format(11),
}
"""By type, the value of row n."""
UNORDERED = {"tsvector", "tsquery", "hstore", "cube", "seg", "vector", "halfvec", "sparsevec", "pair"}
POLYMORPHIC = {"anyarray", "anyenum", "anyrange", "anymultirange", "record"}
COLLATIONS = ["C", "en_US", "en-US-x-icu"]
ROWS = 260

LONG = "repeat('x',5000)"
ODD = {
    "jsonb": f"""'[]' 'null' '"a"' '"A"' '"b"' '""' '1' '1.00' '-2.5' 'false' 'true' '[[]]' '[null]'
        '["é",1]' '["E",2]' '["e",3]' '[-1,"B"]' '[-1,"a"]' '{{}}' '{{"a":1}}' '{{"B":1}}' '{{"A":[]}}'
        '{{"aa":1,"b":2}}' '{{"a":{{"a":"Z"}}}}'
        to_jsonb('a'||{LONG}||'é') to_jsonb('A'||{LONG}||'e') to_jsonb('a'||{LONG}||'F')
        to_jsonb('a'||repeat('x',300))""",
    "int[]": """'{}' '{NULL}' '{1}' '{1,NULL}' '{1,2}' '[0:1]={1,2}' '{{1,2}}' '{{1},{2}}' '{-1,300}'
        array_fill(7,'{3000}')||1 array_fill(7,'{3000}')||2 array_fill(7,'{3000}')||(-3) array_fill(7,'{3000}')""",
    'text[] COLLATE "de-x-icu"': f"""'{{}}' '{{a,z}}' '{{A,b}}' '{{ä}}' '{{a}}' '{{a,B}}' '{{a,b}}'
        '{{"",NULL}}' '{{b}}' ARRAY['a',{LONG}||'B'] ARRAY['a',{LONG}||'a'] ARRAY['a',{LONG}||'c']""",
    "citext": f"'' 'a' 'A' 'ä' 'B' 'É' 'e' 'f' 'a-b' 'ab' {LONG}||'Z' {LONG}||'é' {LONG}||'z' {LONG}||'a'",
    "inet": "'10.0.0.9/8' '10.0.0.1' '10.0.0.0/8' '10.128.0.0/9' '0.0.0.0/0' '255.0.0.1/3' '::1' '::/0' 'ff::1/9'",
    "phase": "'draft' 'new' 'retry' 'done'",
    "phase[]": "'{}' '{draft}' '{new,retry}' '{new,done}' '{new,draft}' '{retry}' '{done,NULL}'",
    "phases": "'empty' '[draft,new]' '[draft,retry)' '(retry,)' '(,done]' '[new,done]' '[new,retry]'",
    "trail[]": """'{}' '{"{1}"}' '{"{1,2}","{}"}' '{"{1,2}"}' '{NULL}'""",
    "ltree": "'' 'a' 'a.b' 'a-b' 'a.b.c' 'A' 'ab' 'b.a'",
    "numrange": "'empty' '(,)' '[-Infinity,1]' '(,1)' '[1,2)' '(1,2)' '[1.0,2]' '[-1,)' '[-1,-0.5]'",
    "nummultirange": "'{}' '{[1,2)}' '{[1,2),[3,4)}' '{[1,2]}' '{(,0)}'",
    "varbit": "'' '0' '00' '1' '10' '01' '00000000' '000000001' '11111111'",
    "timetz": "'12:00+00' '13:00+01' '00:00+14' '23:59-12' '11:00-01'",
    "xid8": "'0' '255' '256' '9223372036854775808' '18446744073709551615'",
    "oidvector": "'' '9' '1' '4294967295' '1'||chr(32)||'2'",
}
"""By type, expressions for the values at which an encoding could go wrong."""


def check_pages(twins, kind, value):
    """Returns the keys that each query reads, and checks its rows."""
    counts = []
    for rows in ROWS, 10 * ROWS:
        twins.agree(f"""DROP TABLE IF EXISTS t; CREATE TABLE t (k {kind}, n int, v {kind}, PRIMARY KEY (k, n));
            INSERT INTO t SELECT x, n, x FROM (
                SELECT n, ({value})::{kind.split(" COLLATE")[0]} FROM generate_series(1, {rows}) n) AS each(n, x);
            CREATE INDEX ON t (v, n); ANALYZE t""")
        collation = "".join(kind.partition(" COLLATE")[1:])
        bound = f"SELECT format('(%L{collation}, %s)', k, n) FROM t ORDER BY k, n OFFSET {{}} LIMIT 1"
        low, high = (run(twins.plain, bound.format(rows // 2 + more))[0][0] for more in (0, 10))
        counts.append([])
        for key in "k, n", "v, n":
            for rest in (
                f"WHERE ({key}) > {low} ORDER BY {key} LIMIT 10",
                f"ORDER BY {key.replace(',', ' DESC,')} DESC LIMIT 1",
                f"WHERE ({key}) >= {low} AND ({key}) < {high} ORDER BY {key}",
            ):
                assert twins.agree(f"SELECT * FROM t {rest}")
                counts[-1].append(keys_read(twins.ours, f"SELECT * FROM t {rest}"))
    return counts


@pytest.mark.gate
@pytest.mark.parametrize("twins", ["postgres_node"], indirect=True)
def test_pages_by_every_type_read_no_more_at_ten_times_the_rows(twins):
    twins.agree(SETUP)
    run(twins.ours, "RESET ALL")
    collated = {f'{kind} COLLATE "{name}"': value for kind, value in TEXTS.items() for name in COLLATIONS}
    growing = {}
    for kind, value in (VALUES | collated).items():
        few, many = check_pages(twins, kind, value)
        # A run's first page has 64 keys, unless the run is shorter.
        if not all(0 < large <= min(small + 70, 700) for small, large in zip(few, many, strict=True)):
            growing[kind] = few, many
    assert not growing


@pytest.mark.gate
def test_every_other_type_warns(url, connect):
    one = connect(url)
    run(one, f"{SETUP}; CREATE TYPE pair AS (a int, b int)")
    for name in "hstore", "cube", "seg", "vector":
        run(one, f"CREATE EXTENSION {name}")
    named = ", ".join(f"'{kind}'::regtype" for kind in [*VALUES, *TEXTS, *UNORDERED, *POLYMORPHIC])
    others = f"SELECT opcname FROM pg_opclass WHERE opcmethod = 403 AND opcintype NOT IN ({named})"
    assert run(one, others) == []
    run(one, "CREATE COLLATION loose (provider = icu, locale = 'und-u-ks-level1', deterministic = false)")
    run(one, "CREATE TYPE texts AS RANGE (subtype = text)")
    for kind in [*sorted(UNORDERED), "pair[]", "texts", "text COLLATE loose"]:
        one.notices.clear()
        run(
            one,
            f"CREATE TABLE t (k {kind} PRIMARY KEY); CREATE INDEX ON t (k); REINDEX TABLE t; DROP TABLE t",
        )
        assert ["gives no order" in notice for notice in one.notices] == [True, True], kind


@pytest.mark.parametrize("part", range(4))
def test_odd_values_sort_and_bound_as_in_postgresql(twins, part):
    random = twins.random
    twins.agree(SETUP)
    run(twins.ours, "SET enable_sort = off; SET enable_incremental_sort = off")
    for kind, listed in list(ODD.items())[part::4]:
        values = [f"({value})::{kind.split(' COLLATE')[0]}" for value in listed.split()]
        descent = random.choice(["", "DESC"])
        twins.agree(f"""CREATE TABLE keys (k {kind} PRIMARY KEY); CREATE TABLE t (k {kind}, n serial)""")
        # PostgreSQL's B-tree takes the long values, since it can compress them.
        twins.agree(f"INSERT INTO keys VALUES ({'), ('.join(values)}) ON CONFLICT DO NOTHING")
        assert outcome(twins.ours, f"INSERT INTO keys VALUES ({values[-1]})") == "23505"
        common = ", ".join(f"({value})" for value in (values[1], values[-2], values[-3]))
        twins.agree(f"""CREATE INDEX ON t (k {descent}, n {descent});
            INSERT INTO t VALUES (NULL), ({"), (".join(values)});
            INSERT INTO t SELECT * FROM (VALUES {common}) AS c, LATERAL (
                SELECT FROM generate_series(1, {4 if twins.is_tiny else 70})) AS g""")
        assert "Sort" not in plan_of(twins.ours, "SELECT n FROM t ORDER BY k, n")
        for direction in "ASC", "DESC":
            twins.agree(f"SELECT md5(k::text) FROM keys ORDER BY k {direction}")
            twins.agree(f"SELECT n FROM t ORDER BY k {direction}, n {direction}")
        for value in random.sample(values, 3) + values[-3:-1]:
            sign = random.choice(["<", "<=", ">", ">="])
            twins.agree(f"SELECT md5(k::text) FROM keys WHERE k {sign} {value} ORDER BY k DESC")
            twins.agree(f"SELECT n FROM t WHERE (k, n) {sign} ({value}, 40) ORDER BY k, n LIMIT 50")
            twins.agree(f"SELECT sum(n) FROM t WHERE k {sign} {value} OR k = {random.choice(values)}")
        twins.agree("BEGIN; DECLARE c SCROLL CURSOR FOR SELECT n FROM t ORDER BY k, n")
        for _ in range(8):
            twins.agree(f"FETCH {random.choice([1, -1, -3, 9, 60])} FROM c")
        twins.agree(f"COMMIT; DELETE FROM t WHERE k >= {values[2]}; SELECT n FROM t ORDER BY k, n")
        twins.agree("DROP TABLE keys, t")


@pytest.mark.gate
def test_labels_after_an_equality_are_sorted_only_for_a_plan_that_needs_them(twins):
    twins.agree(SETUP)
    twins.agree(
        f"""CREATE TABLE t AS SELECT n % 2 AS owner, (enum_range(NULL::phase))[n / 2 % 4 + 1] AS p, n
        FROM generate_series(1, {40 if twins.is_tiny else 800}) n; CREATE INDEX ON t (owner, p, n)"""
    )
    run(twins.ours, "SET enable_sort = off; SET enable_incremental_sort = off; SET enable_bitmapscan = off")
    for condition in "owner = 1", "owner IN (0, 1)", "owner = 1 AND owner IS NOT NULL AND p > 'draft'":
        for order in "owner, p, n", "owner DESC, p DESC, n DESC":
            query = f"SELECT * FROM t WHERE {condition} ORDER BY {order}"
            assert twins.agree(query)
            assert "Sort" not in plan_of(twins.ours, query)
        twins.agree(f"SELECT sum(n), max(p) FROM t WHERE {condition}")
    assert twins.is_tiny or keys_read(twins.ours, "SELECT n FROM t WHERE owner = 1 LIMIT 1") < 5


@pytest.mark.parametrize(
    "seeds", [range(10), pytest.param(range(10, 200), marks=pytest.mark.soak)], ids=["few", "many"]
)
def test_seeded_scripts_give_postgresqls_outcomes(url, english_postgres, seeds):
    judge = Judge(url, english_postgres.url(english_postgres.new_database()))
    for seed in seeds:
        difference = judge.verdict(keys_of(seed)).difference
        assert not difference, f"seed {seed}: {difference}"


def test_an_old_snapshot_sorts_huge_values_that_are_gone(url, connect):
    """PostgreSQL's B-tree refuses such values, but earlier releases took them."""
    one, reader = connect(url), connect(url)
    run(
        one,
        """CREATE TABLE t (k int[] PRIMARY KEY, v int[] UNIQUE, n int);
        INSERT INTO t SELECT head || n * 7 % 10, head || -n, n
        FROM generate_series(0, 9) n, (SELECT array_agg(hashint4(i)) FROM generate_series(1, 20000) i) AS a(head)""",
    )
    run(reader, "SET enable_sort = off; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    run(one, "DELETE FROM t")
    for column, order in {"k": [0, 3, 6, 9, 2, 5, 8, 1, 4, 7], "v": range(9, -1, -1)}.items():
        assert "Sort" not in plan_of(reader, f"SELECT n FROM t ORDER BY {column}")
        assert run(reader, f"SELECT n FROM t ORDER BY {column}") == [(n,) for n in order]
