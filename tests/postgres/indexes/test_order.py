"""Indexes in the order of a locale. If this fails, a list has rows out of order, or its first page reads the table."""

from __future__ import annotations

import pytest
from tests.postgres.catalog.servers import key_of, new_seat, open_store
from tests.postgres.indexes.twins import keys_read, plan_of
from tests.postgres.tables.sessions import outcome, run

INDEXES = {
    "text": ["a", "b", "id"],
    "varchar": ["n DESC", "a DESC NULLS LAST", "span", "b", "id"],
    "char(300)": ["a DESC", "id DESC"],
    'text COLLATE "de-x-icu"': ["a NULLS FIRST", "b DESC", "id"],
}
"""By the type of the texts."""
LETTERS = [*"aAäbB1 -_.,ßé中한글😀\x01", "''", "ss", "e\u0301"]


def literal(random, column):
    """Texts form short runs, long runs of a few values, and long runs of many."""
    if column == "id":
        return str(random.randrange(900))
    if random.random() < 0.1:
        return "NULL"
    if column in ("n", "span"):
        return random.choice(["'-1.5'", "'0'", "'20'"])
    word = "".join(random.choices(LETTERS, k=random.randrange(5)))
    common, long = random.choice(["eva", "Eva", "éva"]), "b" * random.choice([126, 254, 290]) + word
    return f"'{random.choice([word, common, long])}'"


def reverse(column):
    is_descending = "DESC" in column
    has_nulls_first = "FIRST" in column or (is_descending and "LAST" not in column)
    return f"{column.split()[0]} {'ASC' if is_descending else 'DESC'} NULLS {'LAST' if has_nulls_first else 'FIRST'}"


def random_query(random, index):
    names = [column.split()[0] for column in index]
    pinned = random.choice([0, 0, 1])
    conditions = [f"{name} = {literal(random, name)}" for name in names[:pinned]]
    for _ in range(random.randrange(3)):
        row = names[pinned : pinned + random.choice([1, 1, 2, 5])]
        bound = ", ".join(literal(random, name) for name in row)
        conditions.append(f"({', '.join(row)}) {random.choice(['<', '<=', '>', '>='])} ({bound})")
    order = ", ".join(random.choice([index, map(reverse, index)]))
    columns = random.choice(["*", ", ".join(names)])
    return f"SELECT {columns} FROM t WHERE {' AND '.join(conditions) or 'true'} ORDER BY {order}"


@pytest.mark.gate("postgres_node-text", "postgres_node-varchar", "postgres_node-char(300)")
@pytest.mark.parametrize("kind", INDEXES)
def test_random_lists_agree_with_postgresql(twins, kind):
    random, index, rows = twins.random, INDEXES[kind], 40 if twins.is_tiny else 900

    def values():
        return ", ".join(literal(random, name) for name in ("a", "b", "n", "span"))

    twins.agree(f"CREATE TABLE t (id int, a {kind}, b {kind}, n numeric, span interval)")
    twins.agree("INSERT INTO t VALUES " + ", ".join(f"({id}, {values()})" for id in range(rows)))
    twins.agree(f"CREATE {'UNIQUE' * (kind == 'text')} INDEX ON t ({', '.join(index)})")
    run(twins.ours, "SET enable_sort = off; SET enable_incremental_sort = off")
    for _ in range(5 if twins.is_tiny else 12):
        twins.change_at_random(
            f"UPDATE t SET (a, b, n, span) = ({values()}) WHERE id % 97 = {random.randrange(40)}"
        )
        for limit in (1, 20, 70, "ALL"):
            query = f"{random_query(random, index)} LIMIT {limit}"
            assert not twins.agree(query) or "Sort" not in plan_of(twins.ours, query)
        low, high = literal(random, "a"), literal(random, "a")
        twins.agree(f"SELECT id FROM t WHERE a < {low} OR a >= {high} OR a = 'Eva' ORDER BY id")
    twins.agree("SELECT min(a), max(a) FROM t")
    twins.agree(f"SELECT id FROM t WHERE a IN ('eva', 'Eva', 'éva') ORDER BY {', '.join(index)}")
    if not twins.ours.info.transaction_status:
        twins.agree("BEGIN")
    for _ in range(4):
        twins.agree(f"CLOSE ALL; DECLARE c SCROLL CURSOR FOR {random_query(random, index)}")
        for _ in range(12):
            twins.agree(f"FETCH {random.choice([1, -1, -3, rows // 4, -rows // 9])} FROM c")
    twins.agree("COMMIT")


def test_unique_texts_serve_merge_joins_upserts_and_foreign_keys(twins):
    texts = ", ".join(f"({literal(twins.random, 'a')})" for _ in range(40))
    twins.agree(f"""CREATE TABLE parents (a text UNIQUE);
        CREATE TABLE children (a text REFERENCES parents (a) ON DELETE CASCADE);
        CREATE INDEX ON children (a); INSERT INTO parents VALUES {texts}, ('eva') ON CONFLICT DO NOTHING;
        INSERT INTO children VALUES {texts}; DELETE FROM parents WHERE a > 'eva'""")
    run(twins.ours, "SET enable_hashjoin = off; SET enable_nestloop = off")
    query = "SELECT a FROM parents JOIN children USING (a) ORDER BY a"
    plan = plan_of(twins.ours, query)
    assert ("Merge Join" in plan, plan.count("Index Only Scan"), "Sort" in plan) == (True, 2, False)
    assert twins.agree(query)
    assert outcome(twins.ours, "INSERT INTO parents VALUES ('eva')") == "23505"
    twins.agree("DELETE FROM parents WHERE a IS NULL; CREATE UNIQUE INDEX own ON parents (a)")
    twins.agree("ALTER TABLE parents ADD PRIMARY KEY USING INDEX own")
    twins.agree(query)


@pytest.mark.gate
def test_a_page_within_a_common_text_reads_little(url, connect):
    one = connect(url)
    run(
        one,
        """CREATE TABLE t AS SELECT id, (ARRAY['open', 'Open'])[id % 2 + 1] COLLATE "en_US" AS state
            FROM generate_series(1, 6000) id;
        CREATE INDEX ON t (state, id); ANALYZE t""",
    )
    for condition, first in {"true": 2, "state > 'open'": 1, "(state, id) > ('Open', 5001)": 5003}.items():
        query = f"SELECT id FROM t WHERE {condition} ORDER BY state, id LIMIT 2"
        assert run(one, query) == [(first,), (first + 2,)]
        assert 0 < keys_read(one, query) < 300


@pytest.mark.gate
@pytest.mark.parametrize(
    ("making", "has_order"),
    [("CREATE", True), ("CREATE UNIQUE", True), ("SET ourodb.icu_order = off; CREATE", False)],
)
def test_icu_orders_unless_it_is_switched_off(url, connect, making, has_order):
    one = connect(url)
    run(one, f'CREATE TABLE t (a text COLLATE "unicode"); {making} INDEX ON t (a); SET enable_sort = off')
    assert ("Sort" not in plan_of(one, "TABLE t ORDER BY a")) == has_order


def test_other_weights_give_no_wrong_answer(postgres_node, url, connect):
    def with_descriptors(descriptors):
        with open_store(postgres_node) as store:
            store.commit(descriptors)
        new_seat(postgres_node)
        return connect(url)

    one = connect(url)
    for table, collation in (("icu", "unicode"), ("libc", "en_US")):
        run(
            one,
            f"""CREATE TABLE {table} (a text COLLATE "{collation}"); CREATE INDEX ON {table} (a);
            INSERT INTO {table} VALUES ('a'), ('B')""",
        )
    with open_store(postgres_node) as store:
        keys = key_of(one, "icu_a_idx"), key_of(one, "libc_a_idx")
        own = dict(pair for key in keys for pair in store.scan(key, key + b"\0"))
    search = "SET enable_seqscan = off; SELECT a FROM icu WHERE a >= 'a' ORDER BY a"

    one = with_descriptors({key: descriptor[:-1] + b"\2" for key, descriptor in own.items()})
    assert run(one, "SELECT a FROM libc WHERE a = 'B'") == [("B",)]
    assert outcome(one, "INSERT INTO libc VALUES ('c')") == "55000"
    run(one, "BEGIN; INSERT INTO icu VALUES ('x'); ROLLBACK; UPDATE icu SET a = 'c' WHERE a = 'a'")
    assert run(one, search) == [("B",), ("c",)]

    one = with_descriptors(own)
    assert outcome(one, search) == "40001"
    assert run(one, search) == run(connect(url), search) == [("B",), ("c",)]
    run(one, "REINDEX TABLE CONCURRENTLY icu")
    assert run(one, search) == [("B",), ("c",)]
    assert "Sort" not in plan_of(one, "TABLE icu ORDER BY a")
