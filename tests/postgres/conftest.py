"""Servers that the tests of PostgreSQL on OuroDB share. Each test takes a database of its own.

``postgres_node``, ``postgres_cluster`` and ``plain_postgres`` are the servers; ``url``, ``cluster_url`` and
``plain_url`` lead to a fresh database on them. ``connect`` opens connections, and closes them after the test.
``tiny_node`` and ``tiny_url`` have tiny inner bounds. On ``all_serving`` three nodes serve, and ``servers`` leads to a
fresh database on each. A test that takes ``anywhere`` also runs with three sessions of a plain PostgreSQL.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
from tests.harness import conda
from tests.harness.postgres import Postgres
from tests.postgres.rings import postgres_ring
from tests.postgres.servers.sessions import Servers, serving_ring
from tests.postgres.tiny import tiny_cluster

from ourodb.postgres.library import find_library
from ourodb.testing.ring import Ring


@pytest.fixture(scope="session")
def postgres_programs() -> Path:
    """The folder with psql, pgbench and pg_dump. A test that depends on this fixture is ``slow``."""
    programs = conda.programs("postgresql")
    find_library(programs)
    return programs


@pytest.fixture(scope="session")
def postgres_node(postgres_programs: Path) -> Iterator[Ring]:
    options = ["--postgres-settings=shared_preload_libraries=pg_stat_statements"]
    with postgres_ring(*options) as ring:
        yield ring


@pytest.fixture(scope="session")
def postgres_cluster(postgres_programs: Path) -> Iterator[Ring]:
    """Three nodes, whose ranges split early."""
    with postgres_ring("--range-mb=4", nodes=3) as ring:
        yield ring


@pytest.fixture(scope="session")
def tiny_node(postgres_programs: Path) -> Iterator[Ring]:
    with tiny_cluster() as ring:
        yield ring


@pytest.fixture(scope="session")
def plain_postgres(postgres_programs: Path) -> Iterator[Postgres]:
    with Postgres(programs=postgres_programs) as server:
        yield server


@pytest.fixture
def url(postgres_node: Ring) -> Iterator[str]:
    with postgres_node.postgres_database() as url:
        yield url


@pytest.fixture
def tiny_url(tiny_node: Ring) -> Iterator[str]:
    with tiny_node.postgres_database() as url:
        yield url


@pytest.fixture
def cluster_url(postgres_cluster: Ring) -> Iterator[str]:
    """Nodes that the test has killed, paused or cut off come back afterwards."""
    with postgres_cluster.postgres_database() as url:
        yield url


@pytest.fixture
def plain_url(plain_postgres: Postgres) -> Iterator[str]:
    name = plain_postgres.new_database()
    yield plain_postgres.url(name)
    plain_postgres.drop_database(name)


@pytest.fixture(params=["url", "plain_url"])
def either_url(request: pytest.FixtureRequest, postgres_programs: Path) -> str:
    """The test runs on a plain PostgreSQL too, which judges what it expects."""
    return request.getfixturevalue(request.param)


@pytest.fixture
def connect() -> Iterator[Callable[[str], Any]]:
    """``connect(url)`` returns a connection of psycopg2 that commits each statement outside BEGIN."""
    import psycopg2

    def connected(url: str) -> Any:
        connection = opened.enter_context(closing(psycopg2.connect(url)))
        connection.autocommit = True
        return connection

    with ExitStack() as opened:
        yield connected


@pytest.fixture(scope="session")
def all_serving(postgres_programs):
    with serving_ring() as ring:
        yield ring


@pytest.fixture
def servers(all_serving, connect) -> Iterator[Servers]:
    with all_serving.postgres_database() as url:
        name = url.partition("?")[0].rpartition("/")[2]
        yield Servers([all_serving.postgres_url(name, node=node) for node in range(3)], connect)


@pytest.fixture(params=["ours", "plain"])
def anywhere(request, postgres_programs, connect) -> Servers:
    if request.param == "ours":
        return request.getfixturevalue("servers")
    return Servers([request.getfixturevalue("plain_url")] * 3, connect)
