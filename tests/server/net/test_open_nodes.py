"""A node that others than its own machine reach says what is open to them, at every start and in its status.

If this fails, somebody runs a database on a network that anybody can read and drop, and isn't told.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from tests.harness.namespaces import Network
from tests.harness.nodes import NodeProcess

from ourodb.client.local.authority import NODE, make_authority

pytestmark = pytest.mark.slow

WITHOUT_LOGIN, WITHOUT_TLS = "(--auth password)", "(--tls-cert)"


def test_says_what_is_open(network: Callable[[int], Network], tmp_path: Path) -> None:
    hosts = network(1)
    host = hosts.hosts[0]
    node = NodeProcess(tmp_path / "data", host=host, inside=hosts.inside(host)).start()
    told = " ".join(node.admin("status")["warnings"])
    assert WITHOUT_LOGIN in told
    assert WITHOUT_TLS in told
    assert WITHOUT_LOGIN in node.output
    assert WITHOUT_TLS in node.output
    node.stop()
    node.options = ["--auth=password"]
    node.start()
    assert WITHOUT_LOGIN not in node.output
    assert WITHOUT_TLS in node.output
    node.stop()
    make_authority(tmp_path, [host])
    node.options = ["--auth=password", f"--tls-cert={tmp_path / NODE}"]
    node.start()
    assert WITHOUT_LOGIN not in node.output
    assert WITHOUT_TLS not in node.output
    node.stop()
