"""``ouro ok-to-stop`` and ``/ready`` on real nodes with PostgreSQL.

If this fails, an operator who follows the manual stops the last server, or a balancer keeps a node that has none.
"""

from __future__ import annotations

import json
from collections.abc import Callable

import psycopg2
import pytest
from tests.cli import ouro
from tests.harness import conda
from tests.harness.nodes import NodeProcess, probe
from tests.harness.ring import Ring, eventually

pytestmark = pytest.mark.slow


def check(node: NodeProcess, *words: str) -> set[str]:
    """Return the kinds of the obstacles."""
    done = ouro("ok-to-stop", *words, "--json", "--admin", node.host, cwd=node.data)
    assert done.returncode in (0, 1), done.stderr
    report = json.loads(done.stdout)
    assert report["ok_to_stop"] == (done.returncode == 0) == (not report["obstacles"])
    return {one["kind"] for one in report["obstacles"]}


def test_servers_through_restarts(make_ring: Callable[..., Ring]) -> None:
    serving = {"OURO_POSTGRES": "5432", "OURO_POSTGRES_BIN": str(conda.programs("postgresql"))}
    ring = make_ring(environment=lambda number: serving if number == 1 else {}).start()
    first, second, third = ring.nodes
    eventually(lambda: not check(second, "--wait"), "all ranges have three replicas", 180)
    eventually(lambda: not probe(first.host), "it is ready", 180)
    assert check(first, "--wait") == {"postgres"}
    assert not ouro(
        "ok-to-stop", "--wait", "--ignore-permanent", "--admin", first.host, cwd=first.data
    ).returncode
    assert "ouro_replicas_behind" in first.metrics()
    third.stop()
    assert check(first, "h2", "--timeout", "1") == {"ranges", "metadata"}
    second.stop()
    first.stop()
    first.start()
    eventually(lambda: not probe(first.host), "a script may start the next node", 60)
    assert "PostgreSQL doesn't serve on this node" in probe(first.host, path="/ready?strict")
    second.start()
    eventually(lambda: not probe(first.host, path="/ready?strict"), "it serves", 180)
    psycopg2.connect(host=first.host, user="postgres").close()
    second.stop()
    eventually(lambda: "PostgreSQL doesn't serve on this node" in probe(first.host), "its server ends", 90)
