"""Sessions of Apache's driver, for each version of the protocol and with and without compression."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from cassandra.cluster import Cluster, Session
from tests.clients import WAYS, cluster_of, new_keyspace
from tests.harness.nodes import NodeProcess

USUAL_WAYS = ((4, None), (5, "lz4"))
IN_EVERY_WAY = {
    "test_connection_is_as_asked",
    "test_error_classes",
    "test_events_reach_other_sessions",
    "test_large_messages",
    "test_many_requests_at_once",
    "test_paging",
    "test_tracing",
    "test_warnings",
}
"""Tests of how messages are framed and compressed."""


def pytest_itemcollected(item: pytest.Function) -> None:
    """What a message says doesn't depend on compression, so the other tests leave two ways to ``make soak``."""
    way = item.callspec.params["way"] if "way" in item.fixturenames else None
    if way and way not in USUAL_WAYS and item.originalname not in IN_EVERY_WAY:
        item.add_marker("soak")


@pytest.fixture(scope="package", params=WAYS)
def way(request: pytest.FixtureRequest) -> tuple[int, str | None]:
    """A version of the protocol and a compression."""
    return request.param  # type: ignore[no-any-return]


@pytest.fixture(scope="package")
def cluster(node: NodeProcess, way: tuple[int, str | None]) -> Iterator[Cluster]:
    cluster = cluster_of(node, *way)
    yield cluster
    cluster.shutdown()


@pytest.fixture(scope="package")
def shared_session(cluster: Cluster) -> Session:
    return cluster.connect()


@pytest.fixture(scope="package")
def keyspace(shared_session: Session) -> str:
    """A keyspace that the tests of one way share; each has tables of its own."""
    return new_keyspace(shared_session)


@pytest.fixture(scope="package")
def session(shared_session: Session, keyspace: str) -> Session:
    """A session that is in the shared keyspace."""
    shared_session.set_keyspace(keyspace)
    return shared_session
