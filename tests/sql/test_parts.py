"""LIMIT, and conditions on clustering columns, have a part of a partition or a table read; the answer stays the same.

If this fails, the latest ten rows of a large partition cost all of it, or aren't the latest ten.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import Any

import pytest
from cassandra.concurrent import execute_concurrent_with_args
from tests.harness.keyspaces import keyspace_cql
from tests.sql.test_joins import fetched

from ourodb.testing.ring import Ring

pytestmark = pytest.mark.slow

DAYS, POSTS, TOPICS = 100, 3, 100
JOINED = "FROM posts p JOIN topics t ON t.id = p.topic"


@pytest.fixture(scope="module", params=["eventual", "global"])
def blog(ouro: Ring, request: pytest.FixtureRequest) -> Iterator[Any]:
    """Authors 1 and 2 have 300 posts each, 3 has one of a day that is empty as well, 4 only a name."""
    session, name = ouro.connect(node=0, schema_metadata_enabled=False), f"blog_{request.param}"
    session.execute(keyspace_cql(name, 1, f"consistency = '{request.param}'"))
    session.set_keyspace(name)
    session.execute(
        "CREATE TABLE posts (who int, day int, n int, topic int, name text STATIC, PRIMARY KEY (who, day, n))"
        " WITH CLUSTERING ORDER BY (day DESC, n ASC)"
    )
    session.execute("CREATE TABLE topics (id int PRIMARY KEY, rank int)")
    posts = [
        (who, day * who - 20, n, (7 * day + 31 * n + who) % (TOPICS + 20))
        for who in (1, 2, 3)
        for day in range(DAYS)
        for n in range(POSTS if who < 3 else 1)
    ]
    insert = session.prepare("INSERT INTO posts (who, day, n, topic) VALUES (?, ?, ?, ?)")
    execute_concurrent_with_args(session, insert, posts)
    session.execute("INSERT INTO posts (who, day, n, topic) VALUES (3, blobAsInt(0x), 0, 1)")
    session.execute("INSERT INTO posts (who, name) VALUES (4, 'Dora')")
    insert = session.prepare("INSERT INTO topics (id, rank) VALUES (?, ?)")
    execute_concurrent_with_args(session, insert, [(id, id % 10) for id in range(TOPICS)])
    # The process for joins has to start.
    session.execute(f"SELECT t.id {JOINED} WHERE p.who = 0", timeout=120)
    yield session
    session.execute(f"DROP KEYSPACE {name}")
    session.cluster.shutdown()


@pytest.mark.parametrize(
    ("condition", "values", "rows"),
    [
        ("p.day = 5", (), POSTS),
        ("p.day BETWEEN ? AND 9", (5,), 5 * POSTS),
        ("p.day IN ? AND p.n > 0", ([5, 7, 7],), 2 * (POSTS - 1)),
        ("p.n = 1", (), DAYS),
        ("(p.day, p.n) > (?, ?)", (78, 1), 2 * POSTS),
    ],
)
def test_conditions_narrow_a_partition(blog: Any, condition: str, values: Any, rows: int) -> None:
    found = fetched(blog, f"SELECT t.rank {JOINED} WHERE p.who = 1 AND {condition}", *values)
    assert found["posts"] == ("by key", 1, rows)


def test_values_of_other_tables_narrow_it_too(blog: Any) -> None:
    text = "SELECT p.n FROM topics t JOIN posts p ON p.who = t.rank AND p.day = t.id WHERE t.id = 11"
    assert fetched(blog, text)["posts"] == ("by the keys in t.rank", 1, POSTS)


@pytest.mark.parametrize(
    "rest",
    [
        "WHERE p.who = 1 ORDER BY p.day DESC LIMIT ?",
        "WHERE p.who = 1 ORDER BY p.who, 1, t.rank FETCH FIRST ? ROWS ONLY",
        "WHERE p.who IN (1, 2) AND p.day < 50 ORDER BY day LIMIT ? OFFSET 1",
        "WHERE p.who = 1 LIMIT ?",
        "LIMIT ?",
    ],
)
def test_limit_reads_a_part(blog: Any, rest: str) -> None:
    text = f"SELECT p.day, t.rank {JOINED} {rest}"
    found = fetched(blog, text, 3)
    assert found["posts"][0].endswith(", as far as LIMIT needs")
    assert 3 <= found["topics"][1] <= found["posts"][2] < 50
    assert blog.execute(blog.prepare(f"EXPLAIN {text}"), (3,)).one().read == found["posts"][0]


def query(chance: Random) -> tuple[str, str]:
    """One without LIMIT, and its ORDER BY, which leaves no choice, or is empty."""
    join = chance.choice(["JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"])
    tables = chance.choice([f"posts p {join} topics t", f"topics t {join} posts p"])
    who = chance.choice(["p.who = 1", "p.who IN (1, 2)", "p.who = 3", "p.who IN (2, 4)", "p.who = 4", "true"])
    more = chance.choice(
        ["true", "true", "t.rank = 3", "t.id = 50", "p.day < 30", "p.day = 4", "p.name = 'Dora'"]
    )
    value = chance.choice(
        ["t.rank"] * 4
        + ["count(*) OVER ()", "(SELECT count(*) FROM posts q WHERE q.who = 2 AND q.day = p.day)"]
    )
    first = chance.choice(
        ["p.day", "p.day DESC", "day NULLS FIRST", "2 DESC NULLS LAST", "p.n DESC", "t.id", ""]
    )
    text = f"SELECT p.who, p.day, p.n, t.id, {value} AS v FROM {tables} ON t.id = p.topic"
    return f"{text} {chance.choice(('WHERE', 'WHERE', 'AND'))} {who} AND {more}", (
        first and f"ORDER BY {first}, v, 1, 2, 3, 4"
    )


@pytest.mark.soak(also=True)
def test_the_answer_is_a_part_of_the_whole_one(blog: Any) -> None:
    chance = Random(blog.keyspace)
    for _ in range(100 if os.environ.get("OURO_FULL") else 12):
        (text, order), count, offset = query(chance), chance.choice((0, 1, 4, 25)), chance.choice((0, 0, 5))
        whole = list(blog.execute(f"{text} {order}"))
        asked = f"{text} {order} LIMIT {count} OFFSET {offset}"
        part = list(blog.execute(asked))
        assert len(part) == len(whole[offset : offset + count]), asked
        assert part == whole[offset : offset + count] if order else Counter(part) <= Counter(whole), asked


@pytest.mark.parametrize(
    ("text", "right"),
    [
        ("SELECT p.day FROM posts p WHERE who = 3 ORDER BY p.day DESC LIMIT 1", None),
        ("SELECT p.day FROM posts p WHERE who = 3 ORDER BY p.day LIMIT 1", -20),
        ("SELECT count(*) FROM posts p WHERE who = 1 LIMIT 1", DAYS * POSTS),
        ("SELECT every(day > 0) FROM posts p WHERE who = 1 LIMIT 1", False),
        ("SELECT (SELECT min(p.day)) AS least FROM posts p WHERE who = 1 LIMIT 1", -20),
        ("SELECT p.day FROM posts p WHERE who = 1 AND day + n = -20 LIMIT 1", -20),
        ("SELECT p.name FROM posts p WHERE who = 4 AND name = 'Dora' LIMIT 1", "Dora"),
    ],
)
def test_what_a_part_would_get_wrong(blog: Any, text: str, right: Any) -> None:
    assert [row[0] for row in blog.execute(text)] == [right]
