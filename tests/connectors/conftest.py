"""Keeps the shared node small: imports read its whole schema, and each idle range costs it time."""

from contextlib import closing

import pytest

from ourodb.client.connection import Client


@pytest.fixture(autouse=True)
def _keyspaces_end_with_their_test(request):
    if "node" not in request.fixturenames:
        yield
        return
    node = request.getfixturevalue("node")
    names = "SELECT keyspace_name FROM system_schema.keyspaces"
    with closing(Client((node.host, node.port), timeout_s=60)) as client:
        before = client.query(names)
        yield
        for row in client.query(names):
            if row not in before:
                client.query(f'DROP KEYSPACE "{row[0].decode()}"')
