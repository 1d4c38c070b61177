"""Queries that change or lock catalog rows. If this fails, one loses its change or its connection to another server."""

from __future__ import annotations

import pytest
from tests.postgres.servers.sessions import ended, waiting
from tests.postgres.tables.sessions import outcome, run

READ = "SELECT relpages FROM pg_class WHERE relname = 't'"
ADD = "UPDATE pg_class SET relpages = relpages + 1 WHERE relname = 't'"
MERGE = "MERGE INTO pg_class USING (SELECT) one ON relname = 't' WHEN MATCHED THEN UPDATE SET relpages = relpages + 1"
GRANT = "GRANT SELECT ON t TO pg_monitor"


@pytest.mark.gate("ours")
def test_updates_of_a_tables_row_take_turns_and_all_count(anywhere):
    """One waiter at a time: a plain PostgreSQL can deadlock two that wait for the same row of pg_class."""
    run(anywhere.a, "CREATE TABLE t (n int)")
    for waiter, change, column in ((anywhere.b, ADD, "m"), (anywhere.c, MERGE, "o")):
        run(anywhere.a, f"BEGIN; {ADD}")
        later = waiting(waiter, change)
        run(anywhere.a, f"{ADD}; ALTER TABLE t ADD {column} int; COMMIT")
        assert ended(later) == [1]
    assert anywhere.everywhere(READ) == [(6,)]


@pytest.mark.gate
def test_waiters_for_a_tables_row_on_two_servers_both_count(servers):
    run(servers.a, "CREATE TABLE t (n int)")
    run(servers.a, f"BEGIN; {ADD}")
    later = waiting(servers.b, ADD), waiting(servers.c, MERGE)
    run(servers.a, f"{ADD}; ALTER TABLE t ADD m int; COMMIT")
    assert ended(*later) == [1, 1]
    assert servers.everywhere(READ) == [(4,)]


@pytest.mark.gate("ours")
def test_a_waiter_checks_the_newest_version_of_its_row(anywhere):
    run(anywhere.a, "CREATE TYPE mood AS ENUM ('a', 'b', 'c')")
    run(anywhere.a, "BEGIN; UPDATE pg_enum SET enumsortorder = enumsortorder * 10")
    run(anywhere.a, "DELETE FROM pg_enum WHERE enumlabel = 'c'")
    later = waiting(anywhere.b, "DELETE FROM pg_enum WHERE enumsortorder <> 20 RETURNING enumsortorder")
    run(anywhere.a, "COMMIT")
    assert ended(later) == [[(10,)]]
    assert anywhere.everywhere("SELECT enumlabel FROM pg_enum") == [("b",)]


@pytest.mark.gate("ours")
def test_ddl_and_a_lock_on_its_row_wait_for_each_other(anywhere):
    run(anywhere.a, "CREATE TABLE t (n int)")
    for change in (GRANT, "ALTER TABLE t ADD m int"):
        run(anywhere.b, f"BEGIN; {change}")
        later = waiting(anywhere.a, f"{READ} FOR UPDATE")
        run(anywhere.b, "COMMIT")
        assert ended(later) == [[(0,)]]
    for change in (GRANT, "CREATE INDEX ON t (n)", "DROP TABLE t"):
        run(anywhere.a, f"BEGIN; {READ} FOR SHARE")
        later = waiting(anywhere.b, change)
        run(anywhere.a, "COMMIT")
        assert ended(later) == [-1]


@pytest.mark.gate("ours-pg_class WHERE relname = 't'")
@pytest.mark.parametrize(
    "rows", ["pg_class WHERE relname = 't'", "pg_database WHERE datname = current_database()"]
)
def test_a_lock_has_its_mode_and_ends_with_its_savepoint(anywhere, rows):
    run(anywhere.a, "CREATE TABLE t ()")
    run(anywhere.a, f"BEGIN; SAVEPOINT s; SELECT FROM {rows} FOR SHARE")
    modes = "SHARE NOWAIT", "UPDATE NOWAIT", "UPDATE SKIP LOCKED"
    assert [outcome(anywhere.b, f"SELECT 1 FROM {rows} FOR {mode}") for mode in modes] == [
        [(1,)],
        "55P03",
        [],
    ]
    run(anywhere.a, "ROLLBACK TO s")
    assert outcome(anywhere.b, f"SELECT 1 FROM {rows} FOR UPDATE NOWAIT") == [(1,)]


@pytest.mark.gate
def test_many_locked_rows_leave_room_in_the_table_of_locks(servers):
    run(servers.a, "BEGIN; SELECT FROM pg_proc FOR UPDATE")
    [(count,)] = run(servers.b, "SELECT count(*) FROM pg_locks WHERE classid = 'pg_proc'::regclass")
    assert 0 < count <= 32


def test_locks_exclude_others_after_many_rollbacks_beyond_the_bound_and_without_an_oid(anywhere):
    labels = ", ".join(f"'{n}'" for n in range(40))
    run(anywhere.a, f"CREATE TYPE many AS ENUM ({labels}); CREATE TABLE t (only_here int)")
    label = "SELECT 1 FROM pg_enum WHERE enumlabel = '{}' FOR UPDATE NOWAIT".format
    column = "SELECT 1 FROM pg_attribute WHERE attname = 'only_here' FOR UPDATE NOWAIT"
    run(anywhere.a, "BEGIN; SAVEPOINT s;" + f"{label(0)}; ROLLBACK TO s;" * 40 + label(0))
    assert [outcome(anywhere.b, label(n)) for n in (0, 39)] == ["55P03", [(1,)]]
    run(anywhere.a, f"SELECT FROM pg_enum ORDER BY enumsortorder FOR UPDATE; {column}")
    assert [outcome(anywhere.b, query) for query in (label(39), column)] == ["55P03"] * 2


def test_the_only_sharer_of_a_row_changes_it_ahead_of_a_waiter(anywhere):
    run(anywhere.a, "CREATE TABLE t (n int)")
    run(anywhere.a, f"BEGIN; {READ} FOR SHARE")
    later = waiting(anywhere.b, "SELECT relnatts FROM pg_class WHERE relname = 't' FOR UPDATE")
    run(anywhere.a, "ALTER TABLE t ADD m int; COMMIT")
    assert ended(later) == [[(2,)]]
