"""``twins`` is a database on OuroDB beside one on a plain PostgreSQL, with usual and with tiny inner bounds."""

from __future__ import annotations

import pytest
from tests.harness.postgres import Postgres
from tests.postgres.indexes.twins import Twins
from tests.postgres.suites.servers import with_locales
from tests.postgres.tables.sessions import run


@pytest.fixture(scope="session")
def english_postgres(postgres_programs):
    with with_locales(Postgres(programs=postgres_programs), ["en_US"]) as server:
        yield server


@pytest.fixture(params=["postgres_node", "tiny_node"])
def twins(request, english_postgres, connect):
    ring = request.getfixturevalue(request.param)
    owners = connect(ring.postgres_url()), connect(english_postgres.url())
    for owner in owners:
        run(owner, "CREATE DATABASE twin TEMPLATE template0 LOCALE 'en_US.UTF-8'")
    yield Twins(
        connect(ring.postgres_url("twin")),
        connect(english_postgres.url("twin")),
        request.param == "tiny_node",
    )
    for owner in owners:
        run(owner, "DROP DATABASE twin WITH (FORCE)")
