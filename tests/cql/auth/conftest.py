"""A node that asks who somebody is, with one user: ``cassandra``, as the server had that the scripts are from."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from tests.harness.nodes import NodeProcess

from ourodb.cli.users import add
from ourodb.client.credentials import current

SUPERUSER = ("cassandra", "cassandra")


@pytest.fixture(scope="module")
def asking(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    node = NodeProcess(
        tmp_path_factory.mktemp("asking") / "data", "--auth=password", "--functions=on"
    ).start()
    add_superuser(node)
    yield node
    node.stop()


def add_superuser(node: NodeProcess) -> None:
    """As an operator on the machine does it."""
    try:
        assert add(*SUPERUSER, admin=f"{node.host}:{node.admin_port}", data=str(node.data), as_json=True) == 0
    finally:
        current.turn_to(None, ())
