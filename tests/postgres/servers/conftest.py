"""Three nodes that all serve PostgreSQL.

``servers`` leads to a fresh database on each of them. A test that takes ``anywhere`` also runs with three sessions of a
plain PostgreSQL, which judges what it expects.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from tests.postgres.servers.sessions import Servers, serving_ring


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
