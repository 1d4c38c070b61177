"""The rules of many servers that lie in the extension, each with a mistake against it.

In most schedules the second server's applier is stopped. If this fails, a statement there goes on with an old catalog.
"""

from __future__ import annotations

from concurrent.futures import wait
from functools import partial

import pytest
from tests.postgres.differential.mistakes import DEADLOCK_TIMEOUTS_MS, OF_SERVERS, SETTING, plant
from tests.postgres.servers import test_serializable, test_stale_reads
from tests.postgres.servers.sessions import Servers, ended, stopped_applier, waiting
from tests.postgres.servers.test_catalog_version import (
    MIGRATION,
    check_that_only_outdated_plans_fail,
    with_tables,
)
from tests.postgres.tables.sessions import TIMEOUT_S, begun, run
from tests.postgres.tiny import tiny_cluster

from ourodb.testing.process import until

SCHEDULES = {
    "moment_precedes_entry": ("INSERT INTO t VALUES (1)", "", "SELECT n FROM t"),
    "broadcast_takes_no_moment": ("SELECT FROM t", "BEGIN; LOCK t", ""),
    "release_precedes_entry": ("LOCK t", "BEGIN; LOCK t IN ROW EXCLUSIVE MODE", ""),
    "commit_precedes_entry": ("", "", "COMMIT"),
}
"""What the first server does beside its DDL. What the second waits in before that commits, or else asks afterwards."""


def passes_the_entry(servers: Servers, name: str, timeout_s: float) -> bool:
    beside, early, late = SCHEDULES[name]
    run(servers.a, "CREATE TABLE t (n int)")
    if late == "COMMIT":
        run(servers.b, "BEGIN; CREATE TABLE other ()")
    run(servers.a, f"BEGIN; CREATE TABLE entry (); {beside}")
    statement = waiting(servers.b, early) if early else None
    with stopped_applier(servers.on(1)):
        commit, observer = begun(servers.a, "COMMIT"), servers.on(0)
        # The origin's own server goes on meanwhile.
        until(lambda: run(observer, "SELECT FROM pg_class WHERE relname = 'entry'"))
        statement = statement or begun(servers.b, late)
        has_passed = bool(wait([statement], timeout_s).done)
    assert not [each for each in ended(commit, statement) if isinstance(each, str)]
    return has_passed


@pytest.mark.parametrize("name", SCHEDULES)
def test_a_server_waits_for_its_applier(servers, name):
    assert not passes_the_entry(servers, name, 0.3)


@pytest.fixture(scope="module")
def planted_ring(postgres_programs, tmp_path_factory):
    """A lock proxy has no session's setting, so it always makes its mistake."""
    options = ["--postgres-settings", f"{SETTING}=release_precedes_entry"]
    with tiny_cluster(2, options, plant(tmp_path_factory.mktemp("planted"))) as ring:
        yield ring


@pytest.fixture
def planted(planted_ring, connect, name):
    """The second server's sessions make the mistake. The ring's end drops the database."""
    run(connect(planted_ring.postgres_url(node=0)), f"CREATE DATABASE {name}")
    right, wrong = (planted_ring.postgres_url(name, node=node) for node in range(2))
    return Servers([right, OF_SERVERS[name].url(wrong), right], connect)


@pytest.mark.parametrize("name", ["hit_is_no_read"])
def test_write_skew_finds_its_mistake(planted):
    with pytest.raises(AssertionError, match=r"\[-1, -1\] =="):
        test_serializable.test_rows_from_the_cache_count_as_read(planted)


@pytest.mark.parametrize("name", ["ddl_has_no_barrier"])
def test_an_entry_without_the_barrier_gives_no_wrong_row(planted, connect):
    """A server writes such an entry if no lock proxy is free."""
    right, wrong, _ = planted.urls
    with with_tables(Servers([wrong, right, right], connect)) as shop:
        check_that_only_outdated_plans_fail(shop, MIGRATION)


@pytest.mark.parametrize("name", ["stale_misses_commit"])
def test_stale_reads_find_a_moment_before_the_last_commit(planted):
    assert any(test_stale_reads.misses(planted, test_stale_reads.own_write))


@pytest.mark.parametrize("name", ["stale_moment_precedes_catalog"])
def test_stale_reads_find_old_rows_under_a_new_privilege(planted):
    assert any(test_stale_reads.secrets_shown(planted))


@pytest.mark.parametrize("name", ["stale_after_learning"])
def test_stale_reads_find_a_moment_from_before_what_they_have_learned(planted):
    for schedule in test_stale_reads.row_lock, test_stale_reads.outside_call:
        assert any(test_stale_reads.misses(planted, schedule))


@pytest.mark.parametrize("name", ["release_takes_no_moment"])
def test_stale_reads_find_a_moment_from_before_a_table_locks_release(planted, name):
    """A reader that has waited asks by itself, so that schedule needs both mistakes."""
    run(planted.a, f"SET deadlock_timeout = {DEADLOCK_TIMEOUTS_MS[name]}")
    assert any(test_stale_reads.misses(planted, test_stale_reads.released_table_lock))
    planted.urls[1] = OF_SERVERS["stale_after_learning"].url(planted.urls[1])
    assert any(test_stale_reads.misses(planted, test_stale_reads.table_lock))


@pytest.mark.parametrize("name", ["snapshots_take_no_moment"])
def test_stale_reads_find_a_moment_from_before_the_entries_of_an_index(planted, name):
    run(planted.a, f"SET deadlock_timeout = {DEADLOCK_TIMEOUTS_MS[name]}")
    assert any(test_stale_reads.misses_in_new_index(planted))


@pytest.mark.parametrize("name", ["notifier_takes_no_moment"])
def test_a_stale_listener_finds_the_mistake(planted, name):
    assert any(test_stale_reads.misses(planted, partial(test_stale_reads.notification, channel=name)))


@pytest.mark.parametrize("name", SCHEDULES)
def test_a_stopped_applier_finds_the_mistake(planted, name):
    """The last one leaves a wrong catalog."""
    assert passes_the_entry(planted, name, TIMEOUT_S)
