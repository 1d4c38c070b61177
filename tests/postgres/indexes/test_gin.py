"""Searches by GIN indexes. If this fails, one loses a row, gives it twice, or reads the whole table."""

from __future__ import annotations

import io
import json
from concurrent.futures import ThreadPoolExecutor
from string import Formatter

import pytest
from psycopg2.errors import UndefinedFunction
from tests.postgres.catalog.servers import value
from tests.postgres.indexes.twins import count_entries, keys_read, plan_of
from tests.postgres.tables.sessions import blocked, outcome, run

WORDS = [
    "a",
    "ab",
    "abc",
    "Abc",
    "bär",
    "cat",
    "cats",
    "dog",
    *("x" * length for length in (124, 125, 126, 127, 128, 200)),
]
FAMILIES = {
    "arrays": (
        {
            "tags int[]": "{numbers}",
            "sums numeric[]": "ARRAY[{n}.0, {n}.00]",
            "names citext[]": "'{{{w},{w}}}'",
            "pairs pair[]": "ARRAY[({n}, 1)::pair]",
            "labels varchar[]": "'{{{w}}}'",
        },
        ["(tags)", "(sums, names, pairs)", "(labels) WHERE id % 2 = 0"],
        [
            "tags @> {numbers}",
            "tags && {numbers}",
            "tags <@ {numbers}",
            "tags = {numbers}",
            "tags && (SELECT NULL::int[])",
            "sums @> '{{{n}}}'",
            "names && '{{{w},ABC}}'",
            "pairs @> ARRAY[({n}, 1)::pair]",
            "(labels @> '{{{w}}}' AND id % 2 = 0)",
        ],
    ),
    "documents": (
        {"facts jsonb": "{json}", "paths jsonb": "{json}", "notes hstore": "'{w}=>{n},{w}=>NULL'"},
        ["(facts)", "(paths jsonb_path_ops)", "(notes)", "((facts -> 'a'))"],
        [
            "facts @> {json}",
            "paths @> {json}",
            "facts ? '{w}'",
            "facts ?| '{{{w},{w}}}'",
            "facts ?& '{{{w},{w}}}'",
            "facts ? ANY ('{{{w},{w},NULL}}')",
            "facts -> 'a' @> '{n}'",
            "facts @? '$.{w} ? (@ == {n})'",
            "paths @@ '$.{w} == {n} || $.{w} != {n}'",
            "notes @> '{w}=>{n}'",
            "notes ?| '{{{w},{w},{w},{w},{w}}}'",
        ],
    ),
    "texts": (
        {"words tsvector": "'{w}:1A {w}:2 {w}{n}:3'", "title text": "'{w} {w}{n}'"},
        ["(words)", "(to_tsvector('english', title))", "(title gin_trgm_ops)"],
        [
            "words @@ '{w} & {w}{n}'",
            "words @@ '{w}:A | {w} <-> {w}'",
            "words @@ '{w} & !{w}:A'",
            "words @@ '!{w}'",
            "words @@ '{w}:*'",
            "words @@ '{w}:* & ({w} | {w}{n}:*)'",
            "to_tsvector('english', title) @@ plainto_tsquery('english', '{w} {w}{n}')",
            "title ILIKE '%{w}{n}%'",
            "title ~ '^(cat|dog) .*c{n}'",
            "title % '{w} {w}'",
        ],
    ),
    "scalars": (
        {
            "n int": "{n}",
            "price numeric": "{n}.0",
            "code char(200)": "'{w}'",
            "host inet": "'::{n}'",
            "tags int[]": "ARRAY[{n}, {n}]",
        },
        ["(n, price, code, host, tags gin__int_ops)"],
        [
            "n = {n}",
            "n < {n}",
            "n IN ({n}, {n})",
            "price = {n}",
            "price >= {n}",
            "code = '{w} '",
            "host = '::{n}'",
            "tags @@ '{n} & !{n}'",
            "tags @@ '!{n} | {n}'",
        ],
    ),
}
"""The columns with their values, the indexes, and conditions."""
PREPARATIONS = {
    "arrays": "CREATE EXTENSION citext; CREATE TYPE pair AS (a int, b int)",
    "documents": "CREATE EXTENSION hstore",
    "texts": "CREATE EXTENSION pg_trgm",
    "scalars": "CREATE EXTENSION btree_gin; CREATE EXTENSION intarray",
}
TAGGED = """SET enable_seqscan = off; CREATE TABLE t (id int PRIMARY KEY, tags int[]);
    INSERT INTO t SELECT n, ARRAY[0, n] FROM generate_series(1, {rows}) n"""
INDEX = "CREATE INDEX terms ON t USING gin (tags)"


class Filler(Formatter):
    """Draws a value for each field of a template. Some are common, and most are rare."""

    def __init__(self, random):
        self.random = random

    def get_value(self, key, _args=(), _kwargs=None):
        if key == "n":
            return int(self.random.paretovariate(0.8)) % 100
        if key == "w":
            return self.random.choice(
                [WORDS[self.get_value("n") % len(WORDS) - 1], self.random.choice(WORDS)]
            )
        numbers = [self.get_value("n") for _ in range(self.random.choice([0, 1, 1, 2, 2, 5]))]
        if key == "numbers":
            return f"ARRAY[{', '.join('NULL' if n == 4 else str(n) for n in numbers)}]::int[]"
        return f"'{json.dumps({self.get_value('w'): self.random.choice([n, n / 1, [n]]) for n in numbers})}'"


@pytest.mark.gate("postgres_node-arrays", "postgres_node-documents", "postgres_node-texts")
@pytest.mark.parametrize("family", FAMILIES)
def test_random_searches_agree_with_postgresql(twins, family):
    columns, indexes, conditions = FAMILIES[family]
    # An expression gives the entries stamps. Each family has them under one of the bounds.
    if list(FAMILIES).index(family) % 2 == twins.is_tiny:
        indexes = [f"((ARRAY[id]::bigint[]), {index[1:]}" for index in indexes]
    random, fill, rows = twins.random, Filler(twins.random).format, 30 if twins.is_tiny else 900

    def values():
        return ", ".join("NULL" if random.random() < 0.05 else fill(one) for one in columns.values())

    def condition():
        shape = random.choice(["{}", "{}", "{} AND {}", "{} OR {}", "{} AND {} OR id < 9 OR {}"])
        return shape.format(*(fill(random.choice(conditions)) for _ in range(3)))

    twins.agree(f"{PREPARATIONS[family]}; CREATE TABLE t (id int PRIMARY KEY, {', '.join(columns)})")
    twins.agree("INSERT INTO t VALUES " + ", ".join(f"({id}, {values()})" for id in range(rows)))
    twins.agree("; ".join(f"CREATE INDEX ON t USING gin {index}" for index in indexes))
    names = ", ".join(column.split()[0] for column in columns)
    for step in range(1, 8 if twins.is_tiny else 25):
        some = f"({condition()}) AND id % {rows // 10} = {random.randrange(rows // 10)}"
        changes = [
            f"INSERT INTO t VALUES ({rows + step}, {values()})",
            f"UPDATE t SET ({names}) = ({values()}) WHERE {some}",
            f"UPDATE t SET id = -id WHERE {some}",
            f"DELETE FROM t WHERE {some}",
        ]
        twins.change_at_random(random.choice(changes))
        for _ in range(5):
            query = f"SELECT id FROM t WHERE {condition()} ORDER BY id + 0"
            assert not twins.agree(query) or "Bitmap Index Scan" in plan_of(twins.ours, query)


@pytest.mark.gate
def test_a_join_searches_each_partition_again_for_each_row(twins):
    twins.agree(f"""CREATE TABLE t (id int, tags int[]) PARTITION BY RANGE (id); {INDEX};
        CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (15); CREATE TABLE high PARTITION OF t DEFAULT;
        INSERT INTO t SELECT n, ARRAY[n % 7, n] FROM generate_series(1, 30) n;
        UPDATE t SET id = 30 - id WHERE tags @> '{{3}}'""")
    for query in (
        "SELECT n, id FROM generate_series(0, 9) n JOIN t ON tags @> ARRAY[n] ORDER BY 1, 2",
        "SELECT EXISTS (SELECT FROM t WHERE tags && ARRAY[n * 5]) FROM generate_series(0, 9) n",
    ):
        assert plan_of(twins.ours, query).count("Bitmap Index Scan") == 2
        twins.agree(query)


@pytest.mark.gate
def test_the_rare_terms_set_the_cost(url, connect):
    one = connect(url)
    run(one, f"{TAGGED.format(rows=5000)}; {INDEX}; RESET enable_seqscan; ANALYZE t")
    for rest in ("@> '{0,4000}'", "&& '{7,4000}'", "<@ '{7}'", "@> '{0}' AND tags && '{7,4000}'"):
        assert 0 < keys_read(one, f"SELECT id FROM t WHERE tags {rest}") < 300
    assert "Seq Scan" in plan_of(one, "SELECT FROM t WHERE tags @> '{}'")
    assert value(one, "SET enable_seqscan = off; SELECT count(*) FROM t WHERE tags @> '{0}'") == 5000


@pytest.mark.gate
def test_the_beginning_of_many_words_reads_the_table_beyond_work_mem(url, connect):
    one = connect(url)
    run(
        one,
        """CREATE TABLE t AS SELECT n, CASE WHEN n <= 2000 THEN 'w' || n ELSE 'no:vector' END AS body
            FROM generate_series(1, 9000) n;
        CREATE FUNCTION words(text) RETURNS tsvector IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1::tsvector; END';
        CREATE INDEX ON t USING gin (words(body)) WHERE n <= 2000; SET enable_seqscan = off""",
    )
    query = "SELECT count(*) FROM t WHERE n <= 2000 AND words(body) @@ 'w:*'"
    for memory, reads_table in (("4MB", False), ("64kB", True)):
        assert value(one, f"SET work_mem = '{memory}'; {query}") == 2000
        assert (keys_read(one, query) > 9000) == reads_table


@pytest.mark.gate
def test_a_search_does_not_compute_a_built_in_expression_again(url, connect):
    one = connect(url)
    run(one, f"{TAGGED.format(rows=3)}; ALTER TABLE t ADD body text DEFAULT 'cat ' || repeat('x', 3000)")
    run(one, "CREATE INDEX ON t USING gin (to_tsvector('english', body))")
    assert "word is too long" in one.notices.pop()
    one.notices.clear()
    assert value(one, "SELECT count(*) FROM t WHERE to_tsvector('english', body) @@ 'cat'") == 3
    assert one.notices == []


@pytest.mark.gate
def test_entries_that_a_replaced_function_left_over_find_nothing(url, connect):
    one = connect(url)
    function = """CREATE OR REPLACE FUNCTION shifted(int[]) RETURNS int[] IMMUTABLE LANGUAGE plpgsql
        AS $$BEGIN RETURN ARRAY[$1[2] + {}]; END$$"""
    run(one, f"{TAGGED.format(rows=3)}; {function.format(0)}; CREATE INDEX ON t USING gin (shifted(tags))")
    run(one, f"{function.format(10)}; UPDATE t SET tags = '{{0,5}}' WHERE id = 1; DELETE FROM t WHERE id = 2")
    run(one, "INSERT INTO t VALUES (2, '{0,2}')")
    for term, rows in ((1, []), (2, []), (12, [(2,)]), (15, [(1,)])):
        assert run(one, f"SELECT id FROM t WHERE shifted(tags) @> '{{{term}}}'") == rows


@pytest.mark.gate
def test_a_partial_index_computes_nothing_for_the_rows_of_another_branch(url, connect):
    one = connect(url)
    run(
        one, f"{TAGGED.format(rows=3)}; {INDEX}; ALTER TABLE t ADD kind text, ADD body text DEFAULT 'no JSON'"
    )
    run(one, "CREATE INDEX ON t USING gin ((body::jsonb)) WHERE kind = 'json'")
    for other in ("id = 2", "tags @> '{2}'"):
        query = f"SELECT id FROM t WHERE (body::jsonb @> '[1]' AND kind = 'json') OR {other}"
        assert "BitmapOr" in plan_of(one, query)
        assert run(one, query) == [(2,)]


@pytest.mark.gate
def test_terms_without_an_order_are_refused_for_an_empty_table_too(url, connect):
    with pytest.raises(UndefinedFunction):
        run(connect(url), "CREATE TABLE t (a json[]); CREATE INDEX ON t USING gin (a)")


@pytest.mark.gate
def test_entries_follow_long_values_and_rewrites(postgres_node, url, connect):
    one = connect(url)
    run(one, f"{TAGGED.format(rows=9)}; {INDEX}")
    for statement in (
        "UPDATE t SET tags = tags || ARRAY(SELECT hashint4(n) FROM generate_series(1, 900) n) WHERE id = 7",
        "UPDATE t SET tags = tags[:800] || -1",
        "VACUUM FULL t",
        "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD other serial, ADD PRIMARY KEY (other, id)",
        "ALTER TABLE t ALTER tags TYPE bigint[]",
        "REINDEX TABLE CONCURRENTLY t",
        "DELETE FROM t WHERE id > 6; INSERT INTO t VALUES (7, '{7}')",
        "TRUNCATE t; INSERT INTO t VALUES (7, '{7}')",
    ):
        run(one, statement)
        assert run(one, "SELECT id FROM t WHERE tags @> '{7}'") == [(7,)], statement
        assert count_entries(postgres_node, one) == value(one, "SELECT sum(cardinality(tags)) FROM t"), (
            statement
        )


@pytest.mark.gate
def test_a_large_copy_into_an_empty_table_moves_the_entries(tiny_node, tiny_url, connect):
    one = connect(tiny_url)
    run(one, f"{TAGGED.format(rows=9)}; {INDEX}; ALTER TABLE t ADD drawn float DEFAULT random()")
    run(one, "DELETE FROM t")
    before = value(one, "SELECT pg_relation_filenode('terms')")
    one.cursor().copy_expert(
        "COPY t (id, tags) FROM STDIN", io.StringIO("".join(f"{n}\t{{0,{n}}}\n" for n in range(1, 81)))
    )
    assert value(one, "SELECT pg_relation_filenode('terms')") != before
    assert run(one, "SELECT id FROM t WHERE tags && '{7,70}'") == [(7,), (70,)]
    assert count_entries(tiny_node, one) == 160


def test_a_concurrent_build_gets_the_changes_that_it_has_missed(postgres_node, url, connect):
    one, builder = connect(url), connect(url)
    run(
        one,
        f"""{TAGGED.format(rows=60)}; SELECT pg_advisory_lock(1);
        CREATE FUNCTION held(int[]) RETURNS int[] IMMUTABLE LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN $1; END'""",
    )
    build = blocked(builder, "CREATE INDEX CONCURRENTLY terms ON t USING gin (held(tags))", one)
    run(
        one,
        "UPDATE t SET tags[1] = -1 WHERE id <= 40; DELETE FROM t WHERE id > 50; INSERT INTO t VALUES (0, '{-1}')",
    )
    run(one, "SELECT pg_advisory_unlock(1)")
    assert build.result() == -1
    assert value(one, "SELECT count(*) FROM t WHERE held(tags) @> '{-1}'") == 41
    assert count_entries(postgres_node, one) == 101


def test_writers_of_one_row_leave_its_last_terms(postgres_node, url, connect):
    one = connect(url)
    run(one, f"{TAGGED.format(rows=3)}; {INDEX}")

    def write(session):
        for _ in range(15):
            run(session, "UPDATE t SET tags[2] = tags[2] + 1 WHERE tags @> '{0}'")

    with ThreadPoolExecutor() as pool:
        writes = [pool.submit(write, connect(url)) for _ in range(2)]
        run(one, "REINDEX INDEX CONCURRENTLY terms")
    assert [each.exception() for each in writes] == [None, None]
    assert value(one, "SELECT count(*) FROM t WHERE tags @> '{0}' AND tags && '{31,32,33}'") == 3
    assert count_entries(postgres_node, one) == 6


@pytest.mark.parametrize(("tags", "ending"), [("{0,7}", "40001"), ("{0,99}", -1)])
def test_a_serializable_search_conflicts_only_with_its_terms(url, connect, tags, ending):
    one, other = connect(url), connect(url)
    run(one, f"{TAGGED.format(rows=9)}; {INDEX}")
    run(one, "BEGIN ISOLATION LEVEL SERIALIZABLE; UPDATE t SET tags = NULL WHERE tags @> '{7}'")
    run(other, f"UPDATE t SET tags = '{tags}' WHERE id = 1")
    assert outcome(one, "COMMIT") == ending
