"""Limits and views that cover all servers. If this fails, one server answers for all."""

import psycopg2
import pytest
from tests.postgres.catalog.servers import value
from tests.postgres.tables.sessions import run

from ourodb.testing.process import until

pytestmark = pytest.mark.gate


@pytest.mark.parametrize("limited", ["ROLE {role}", "DATABASE {database}"])
def test_a_connection_limit_counts_the_sessions_of_all_servers(servers, limited):
    database = value(servers.a, "SELECT current_database()")
    role, limit = f"job_{database}", 1 if "ROLE" in limited else 4
    run(servers.a, f"CREATE ROLE {role} LOGIN")
    run(servers.a, f"ALTER {limited.format(role=role, database=database)} CONNECTION LIMIT {limit}")

    def login(number):
        try:
            return psycopg2.connect(servers.urls[number], user=role)
        except psycopg2.OperationalError as error:
            assert f"too many connections for {limited.split()[0].lower()}" in str(error)  # noqa: PT017
            return None

    first = login(0)
    assert first
    assert login(1) is None
    first.close()
    until(lambda: login(2)).close()
    run(servers.a, f"DROP ROLE {role}")


def test_the_calls_of_a_function_are_added_up_and_reset_everywhere(servers):
    run(servers.a, "CREATE FUNCTION used() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END'")
    for session in servers.all[:2]:
        run(session, "SET track_functions = pl; SELECT used(), used(), pg_stat_force_next_flush()")
    calls = "SELECT coalesce(sum(calls), 0) FROM pg_stat_user_functions"
    until(lambda: value(servers.c, calls) == 4)
    run(servers.c, "SELECT pg_stat_reset_single_function_counters('used'::regproc)")
    assert servers.everywhere(calls) == [(0,)]


def test_the_reads_of_files_are_added_up(servers):
    hits = "SELECT sum(hits) FROM pg_stat_io"
    own = [value(session, f"SET LOCAL ourodb.local_views = on; {hits}") for session in servers.all]
    assert value(servers.a, hits) >= sum(own) > max(own)


def test_each_server_shows_the_reader_of_a_slot(servers):
    reader = psycopg2.connect(servers.urls[0], replication="database", application_name="reader of slots")
    shown = (
        "SELECT pid, state, sync_state FROM pg_stat_replication WHERE application_name = 'reader of slots'"
    )
    try:
        assert servers.everywhere(shown) == [(reader.get_backend_pid(), "startup", "async")]
    finally:
        reader.close()
