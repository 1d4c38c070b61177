"""While CONCURRENTLY builds or drops a unique index, writes go in batches, and end as they do on PostgreSQL."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest
from tests.postgres.servers.test_checks import report
from tests.postgres.servers.test_shapes import count_waits
from tests.postgres.tables.sessions import TIMEOUT_S, blocked, outcome, run, wait_until_blocked

from ourodb.testing.process import until

ROWS = 300
TABLE = f"""CREATE TABLE t (id int PRIMARY KEY, u int, n int);
    INSERT INTO t SELECT i, i FROM generate_series(1, {3 * ROWS}) i"""
CREATE = "CREATE UNIQUE INDEX {} i ON t {}"
IN_ORDER = "SET enable_seqscan = off; SET enable_bitmapscan = off"
WRITE_LOCK = "BEGIN; LOCK t IN ROW EXCLUSIVE MODE"


def new_rows(first: int, key: str) -> str:
    return f"INSERT INTO t SELECT {first} + i, {key} FROM generate_series(1, {ROWS}) i"


def part(number: int) -> str:
    return f"id BETWEEN {number * ROWS + 1} AND {(number + 1) * ROWS}"


def hold(url: str, connect: Callable[[str], Any], statement: str, meanwhile: str) -> Iterator[Any]:
    """Begin a build, and stop once when its index is ready but not validated, and once when it isn't valid yet.

    ``meanwhile`` commits after the build has read the rows, but has run before the index was ready. So the index lacks
    its new keys, and still has its old ones.
    """
    # After a failure the builder closes last, or its connection would wait for the others for ever.
    builder, first, early, second, reader = (connect(url) for _ in range(5))
    run(first, WRITE_LOCK)
    build = blocked(builder, statement, first)
    run(early, f"BEGIN; {meanwhile}")
    run(second, WRITE_LOCK)
    run(first, "COMMIT")
    phase = f"SELECT phase FROM pg_stat_progress_create_index WHERE pid = {builder.get_backend_pid()}"
    until(
        lambda: run(first, phase) == [("waiting for writers before validation",)],
        lambda: str(run(first, phase)),
        TIMEOUT_S,
    )
    run(early, "COMMIT")
    yield
    run(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    run(second, "COMMIT")
    wait_until_blocked(builder, build, reader)
    yield
    run(reader, "COMMIT")
    assert build.result(TIMEOUT_S) == -1


def check_index(session: Any, key: str) -> None:
    """The index finds each row, refuses each key a second time, and has no other key."""
    search = f"SELECT u, id FROM t WHERE {key} >= 0 AND u > 0"
    assert "Index Cond" in str(run(session, f"{IN_ORDER}; EXPLAIN {search}"))
    assert sorted(run(session, search)) == sorted(run(session, "SELECT u, id FROM t WHERE u + 0 > 0"))
    keys = "SELECT -i, i FROM generate_series(1, 5000) i"
    [(free,)] = run(session, "SELECT 5000 - count(*) FROM t WHERE u + 0 BETWEEN 1 AND 5000")
    assert run(session, f"INSERT INTO t {keys} ON CONFLICT DO NOTHING") == free


MEANWHILE = f"UPDATE t SET u = u + 1000 WHERE {part(0)}; DELETE FROM t WHERE {part(1)}"
BEFORE_VALIDATION = [
    # Outdated keys are free, whether their rows have changed or gone.
    new_rows(10_000, "i"),
    f"{new_rows(11_000, f'{ROWS} + 2 * i')} ON CONFLICT DO NOTHING",
    # Each row takes the key that the next gives up. The index has none of them.
    f"UPDATE t SET u = u + 1 WHERE {part(0)}",
    f"UPDATE t SET u = NULL WHERE {part(2)}",
    f"UPDATE t SET u = id + 2000 WHERE {part(2)}",
    f"{new_rows(10_150, '4000 + i')} ON CONFLICT (id) DO UPDATE SET u = excluded.u",
    "COPY t (id, u) FROM STDIN\n" + "\n".join(f"{12_000 + i}\t{ROWS + 2 * i + 1}" for i in range(ROWS)),
    "DELETE FROM t WHERE id > 12000",
]
AFTER_VALIDATION = [
    new_rows(13_000, "3000 + i"),
    f"UPDATE t SET u = u - 1 WHERE {part(0)}",
    f"{new_rows(14_000, '3150 + i')} ON CONFLICT DO NOTHING",
    "DELETE FROM t WHERE id > 13000",
]
REFUSED = [
    new_rows(20_000, "CASE WHEN i = 200 THEN 1 ELSE 9000 + i END"),
    new_rows(20_000, "9000 + i % 200"),
    "UPDATE t SET u = u + 1 WHERE id BETWEEN 10001 AND 10100",
    "COPY t (id, u) FROM STDIN\n20000\t9000\n20001\t1\n20002\t9000",
    "COPY t (id, u) FROM STDIN\n20000\t1\n10001\t9000",
]


class Writer:
    """Runs statements here and on a plain PostgreSQL, and counts what they wait for here."""

    def __init__(self, sessions: list[Any]) -> None:
        self.sessions = sessions
        for session in sessions:
            run(session, f"{TABLE}; {IN_ORDER}")

    def write(self, statements: list[str]) -> None:
        for statement in statements:
            before = count_waits(self.sessions[0])
            ours, plain = (report(session, statement) for session in self.sessions)
            waits = count_waits(self.sessions[0]) - before
            print(f"{waits} round trips: {statement[:100]!r}")
            assert waits < ROWS / 10, statement[:100]
            assert ours == plain, statement[:100]
            assert isinstance(ours, tuple) == (statement in REFUSED), statement[:100]
        ours, plain = (run(session, "SELECT * FROM t ORDER BY id") for session in self.sessions)
        assert ours == plain


@pytest.mark.gate
@pytest.mark.parametrize(("definition", "key"), [("(u)", "u"), ("(abs(u)) WHERE u > 0", "abs(u)")])
def test_writes_go_in_batches_in_each_phase_of_a_build(url, plain_url, connect, definition, key):
    writer = Writer([connect(url), connect(plain_url)])
    builds = [
        hold(each, connect, CREATE.format("CONCURRENTLY", definition), MEANWHILE) for each in (url, plain_url)
    ]
    phases = [BEFORE_VALIDATION, AFTER_VALIDATION]
    for _ in zip(*builds, strict=True):
        writer.write(phases.pop(0) + REFUSED)
    check_index(writer.sessions[0], key)


@pytest.mark.gate
def test_writes_go_in_batches_beside_reindex_and_drop(url, plain_url, connect):
    writer = Writer([connect(url), connect(plain_url)])
    for session in writer.sessions:
        run(session, CREATE.format("", "(u)"))
    builds = [hold(each, connect, "REINDEX INDEX CONCURRENTLY i", MEANWHILE) for each in (url, plain_url)]
    shift = f"UPDATE t SET u = u - 1 WHERE {part(0)}"
    phases = [[shift if "u + 1" in each else each for each in BEFORE_VALIDATION], AFTER_VALIDATION]
    for _ in zip(*builds, strict=True):
        writer.write(phases.pop(0) + REFUSED)
    holders = [connect(url), connect(plain_url)]
    drops = []
    for each, holder in zip((url, plain_url), holders, strict=True):
        run(holder, WRITE_LOCK)
        drops.append(blocked(connect(each), "DROP INDEX CONCURRENTLY i", holder))
    try:
        writer.write(AFTER_VALIDATION + REFUSED)
    finally:
        for holder in holders:
            run(holder, "COMMIT")
    assert [drop.result(TIMEOUT_S) for drop in drops] == [-1, -1]


@pytest.mark.parametrize("conflict", ["", "ON CONFLICT DO NOTHING"])
def test_two_batches_do_not_both_take_an_outdated_key(either_url, connect, conflict):
    one, other = connect(either_url), connect(either_url)
    run(one, TABLE)
    keys = "INSERT INTO t SELECT {} + i, i FROM generate_series({}) i " + conflict
    for phase, _ in enumerate(hold(either_url, connect, CREATE.format("CONCURRENTLY", "(u)"), MEANWHILE)):
        if phase > 0:
            continue
        run(one, f"BEGIN; {keys.format(10_000, '5, 5')}")
        waiter = blocked(other, keys.format(11_000, "1, 20"), one)
        # The waiter holds no later key.
        assert outcome(one, keys.format(10_000, "10, 19")) == 10
        run(one, "COMMIT")
        assert waiter.result(TIMEOUT_S) == (9 if conflict else "23505")
    check_index(one, "u")


TRIPLETS = f"UPDATE t SET u = ({ROWS} + 1) + (id - 1) % {ROWS} / 3 WHERE NOT {part(1)}"
"""Three earlier and three later rows get the key of a row in the middle part, which keeps its entry."""


@pytest.mark.parametrize(
    "statement",
    [
        f"DELETE FROM t WHERE NOT {part(1)}",
        f"DELETE FROM t WHERE NOT {part(1)} OR id % 2 = 0",
        f"UPDATE t SET u = id + 3000 WHERE NOT {part(1)}",
    ],
    ids=["without the owners", "with some owners", "by an update"],
)
def test_duplicates_go_in_batches_and_leave_the_entries_of_other_rows(url, plain_url, connect, statement):
    writer = Writer([connect(url), connect(plain_url)])
    builds = [
        hold(each, connect, CREATE.format("CONCURRENTLY", "(u)"), TRIPLETS) for each in (url, plain_url)
    ]
    for phase, _ in enumerate(zip(*builds, strict=True)):
        if phase > 0:
            continue
        # Until the validation, only the entries that the deletions have left can refuse these keys.
        writer.write([statement, f"{new_rows(10_000, f'{ROWS} + i')} ON CONFLICT DO NOTHING"])
    check_index(writer.sessions[0], "u")
