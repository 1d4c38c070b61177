"""Scylla's driver follows the leaders of ranges on real nodes.

If this failed, it would ask any node, and each request would make a way more; or it would go on asking a leader of
before, or one that is gone.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from typing import Any

import pytest
from tests.clients import ROOT
from tests.harness.ring import Ring, connect, eventually
from tests.replication.ranges.placement.test_preferred_leader import create_keyspace, is_even, ranges

from ourodb.client.admin import call

pytestmark = pytest.mark.slow

PYTHON = ROOT / ".venv-scylla" / "bin" / "python"
SCRIPT = ROOT / "tests" / "clients" / "following_script.py"


def test_scyllas_driver_follows_leaders(frail_ring: Ring) -> None:
    if not PYTHON.exists():
        pytest.fail("The environment of scylla-driver is missing: run `make setup`.")
    nodes = frail_ring.nodes
    session = connect(nodes)
    create_keyspace(session)
    session.execute("CREATE TABLE led.rows (k int, part text, v int, PRIMARY KEY ((part, k)))")
    eventually(lambda: is_even(frail_ring), "each leads its own")
    hosts = ",".join(node.host for node in nodes)
    process = subprocess.Popen(
        [PYTHON, SCRIPT, hosts, str(nodes[0].port), "led"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        follow(frail_ring, lambda: round_of(process))
    finally:
        process.communicate()
    assert process.returncode == 0
    session.execute("DROP KEYSPACE led")
    session.cluster.shutdown()


def round_of(process: subprocess.Popen[str]) -> dict[str, Any]:
    assert process.stdin is not None
    assert process.stdout is not None
    process.stdin.write("\n")
    process.stdin.flush()
    found: dict[str, Any] = json.loads(process.stdout.readline())
    return found


def follow(ring: Ring, run: Callable[[], dict[str, Any]]) -> None:
    assert run()["told"] > 0
    # On a busy machine a node may lose what it leads for a moment; it asks for it again.
    hosts = {node.host for node in ring.nodes}
    asked = eventually(
        lambda: (found := whom_it_asks(run)) and set(found) == hosts and found, "the driver asks each leader"
    )

    # Each range is led by another node now.
    for one in ranges(ring):
        copies = [copy["node"] for copy in one["copies"]]
        following = copies[(copies.index(one["leader"]) + 1) % len(copies)]
        node = ring.nodes[0]
        call(f"{node.host}:{node.admin_port}", "/lead", {"range": one["id"], "node": following})

    def all_are_others() -> bool:
        now = whom_it_asks(run)
        return bool(now) and all(before != after for before, after in zip(asked, now, strict=True))

    eventually(all_are_others, "the driver asks the new leaders")

    # A leader that is gone leads nobody astray.
    ring.nodes[2].kill()
    ring.wait_until_down(ring.nodes[2])
    eventually(lambda: all(one["leader"] for one in ranges(ring)), "the others lead")
    # One of the others may lead all: nothing says who follows a leader that is gone.
    asked = eventually(lambda: whom_it_asks(run), "the driver knows who leads instead")
    assert ring.nodes[2].host not in asked


def whom_it_asks(run: Callable[[], dict[str, Any]]) -> list[str]:
    """Whom a round asked about each row; nobody if it was told that another node leads one."""
    found = run()
    return [] if found["told"] else found["asked"]
