"""``moving(statements)`` makes a source database, to be moved into two nodes that both serve.

A move's sessions then meet on different servers. Each further server would only adopt the same DDL again, so only
a few tests take ``three_servers``.
"""

import itertools

import pytest
from tests.postgres.moving.hosted import Hosted
from tests.postgres.moving.moves import Moving
from tests.postgres.rings import postgres_ring
from tests.postgres.servers.sessions import serving_ring

from ourodb.base import limits

NUMBERS = itertools.count()
USERS = "SELECT string_agg(oid::regrole::text, ', ') FROM pg_roles WHERE rolcanlogin AND NOT rolsuper"


@pytest.fixture(scope="session")
def destination(postgres_programs):
    with serving_ring(nodes=2) as ring:
        yield ring


@pytest.fixture
def three_servers(postgres_programs):
    """A test names it before ``moving``, so that it outlasts the move."""
    with serving_ring() as ring:
        yield ring


@pytest.fixture(scope="session")
def guarded(postgres_programs):
    """A cluster of one node, which asks for passwords."""
    with postgres_ring(login=True) as ring:
        yield ring


@pytest.fixture(scope="session")
def hosted(postgres_programs):
    with Hosted(programs=postgres_programs) as server:
        yield server


@pytest.fixture
def moving(destination, plain_postgres, tmp_path):
    made = {}

    def make(statements, server=plain_postgres, user="postgres", encoding="UTF8", cluster=destination):
        name = server.new_database(statements, name=f"Moved{next(NUMBERS)}", encoding=encoding)
        target = cluster.postgres_url(name)
        made[name] = Moving(server.url(name, user), target, tmp_path), server, cluster
        return made[name][0]

    yield make
    for name, (move, server, cluster) in made.items():
        move.kill()
        move.run("--abandon")
        cluster.psql(f'DROP DATABASE IF EXISTS "{name}" WITH (FORCE)')
        server.drop_database(name)
    # Other tests share the source, and may give such a role another password, for which a later switch would refuse.
    for cluster in {cluster for _, _, cluster in made.values()}:
        if users := cluster.psql(USERS):
            cluster.psql(f"DROP ROLE {users}")


@pytest.fixture
def short_waits(monkeypatch):
    monkeypatch.setattr(limits, "MOVE_IN_WATCH_S", 0)
    monkeypatch.setattr(limits, "IMPORT_COMMIT_WAIT_S", 2)
