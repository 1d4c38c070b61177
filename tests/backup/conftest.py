"""A cluster of one node that has everything, its snapshot, and a ring to restore into; shared by the tests here."""

from __future__ import annotations

import itertools
import logging
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass

import pytest
from tests.backup.commands import snapshots_of
from tests.backup.everything import View, definition, fill, view

from ourodb.client.connection import Client
from ourodb.testing import cluster
from ourodb.testing.ring import Ring

# What the driver says of nodes that go is no news.
logging.getLogger("cassandra").setLevel(logging.CRITICAL)

names = itertools.count(1)


@dataclass(frozen=True)
class Source:
    """Where the snapshot was made.

    Attributes:
        snapshot: its folder.
        view, definition: of keyspace ``shop``, when it was made.
    """

    ring: Ring
    snapshot: str
    view: View
    definition: str


@pytest.fixture(scope="session")
def source(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Source]:
    """Tests leave keyspace ``shop`` of its node as it is."""
    with cluster(nodes=1, options=["--functions=on"]) as ring:
        session = ring.session
        fill(session, "shop", "{'class': 'SimpleStrategy', 'replication_factor': 1}")
        before = view(session, "shop")
        (snapshot,) = snapshots_of(ring, "s", tmp_path_factory.mktemp("snapshots"))
        yield Source(ring, snapshot, before, definition(session, "shop"))


@pytest.fixture(scope="session")
def target() -> Iterator[Ring]:
    """Three nodes; tests leave all of them up, and use keyspaces of their own."""
    with cluster(nodes=3) as ring:
        yield ring


@pytest.fixture
def name(request: pytest.FixtureRequest) -> Iterator[str]:
    """Of a keyspace that is nobody else's. It leaves ``target`` with the test: later tests would pay for it."""
    ring = request.getfixturevalue("target") if "target" in request.fixturenames else None
    yield f"restored_{next(names)}"
    if ring is not None:
        with closing(Client((ring.nodes[0].address, ring.port), timeout_s=60)) as client:
            for (keyspace,) in client.query("SELECT keyspace_name FROM system_schema.keyspaces"):
                if keyspace.startswith(b"restored_"):
                    client.query(f"DROP KEYSPACE IF EXISTS {keyspace.decode()}")
