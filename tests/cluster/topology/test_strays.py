"""Members that are started so that their peers won't speak with them.

If this fails, such a node says that it is ready, and serves its old rows alone; or one that is right can't start.
"""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.cli import ouro, said
from tests.harness.nodes import NodeProcess
from tests.harness.ring import eventually

from ourodb.cli.restart import how_to_restart
from ourodb.client.local import layout
from ourodb.client.local.agreement import disagreement, look
from ourodb.server.net.acceptance import ANSWER_S, PROVED
from ourodb.testing import cluster
from ourodb.testing.ring import Ring, RingError

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def ring() -> Iterator[Ring]:
    with cluster(nodes=3, options=["--cluster-name=the shop"]) as made:
        yield made


def restored(ring: Ring, name: str, data: Path) -> list[str]:
    """A copy of the last node; the options of the command that ``ouro restore`` prints for it."""
    path = ring.nodes[2].status("/snapshot", {"name": name})["path"]
    start = json.loads(said(ouro("restore", path, "--data", data, "--json", cwd=data.parent)))["start"]
    assert start.startswith("ouro serve ")
    return shlex.split(start)[2:]


def refusal(node: NodeProcess) -> str:
    """Its last words; it was never ready."""
    with pytest.raises(RuntimeError, match="ended with 2"):
        node.start()
    return node.output.splitlines()[-1]


def test_a_copy_of_a_member_does_not_serve_alone(ring: Ring, tmp_path: Path) -> None:
    node = NodeProcess(tmp_path / "copy")
    restored(ring, "copy", node.data)
    node.options = options = ("--cluster-name=the shop", "--gossip-ms=50")
    assert "takes their secret: --secret @FILE" in refusal(node)
    assert not (node.data / "secret").exists()
    # Older releases made one.
    (node.data / "secret").write_text("of its own")
    assert "has another secret than this node" in refusal(node)
    node.options = (*options, f"--secret=@{ring.folder / 'secret'}")
    assert f"node 3 runs already, at {ring.nodes[2].peer}" in refusal(node)


def test_the_command_that_restore_prints_brings_the_member_back(ring: Ring, tmp_path: Path) -> None:
    last = ring.nodes[2]
    node = NodeProcess(
        tmp_path / "back", port=last.port, peer_port=last.plan.peer_port, admin_port=last.plan.admin_port
    )
    node.options = restored(ring, "back", node.data)
    last.stop()
    try:
        node.start()
        eventually(
            lambda: not disagreement(ring.plan.nodes, look(ring.plan.nodes, ring.operator)), "all see it"
        )
        assert last.status()["data"] == str(node.data)
    finally:
        node.stop()
        last.data.rename(tmp_path / "former")
        node.data.rename(last.data)
        ring.make_whole()


def test_a_member_with_the_right_secret_starts_beside_a_stranger(ring: Ring, tmp_path: Path) -> None:
    """Another cluster's node has a peer's address, and the other peer is down. A new secret for all is taken."""
    first, second, third = ring.nodes
    for node in ring.nodes:
        node.stop()
    stranger = NodeProcess(
        tmp_path / "stranger", host=second.address, peer_port=second.plan.peer_port
    ).start()
    try:
        first.start()
        first.stop()
        # The first start after an upgrade has no proof of the secret: it waits for the other peer.
        (first.data / PROVED).unlink()
        first.extra_options = ("--gossip-ms=1000",)
        seen = first.log.count("no connection to peer")
        first.launch()
        eventually(lambda: first.log.count("no connection to peer") > seen, "it has tried")
        time.sleep(ANSWER_S + 0.5)
        third.start()
        first.wait_until_ready()
        eventually((first.data / PROVED).exists, "it notes the proof")
        first.extra_options = ()
        first.stop()
        third.stop()
        (ring.folder / "secret").write_text("a new one")
        with pytest.raises(RingError, match="has another secret"):
            first.start()
    finally:
        stranger.stop()
    ring.make_whole()


def test_what_restore_prints_where_less_is_known(tmp_path: Path) -> None:
    data = tmp_path / "node2"
    facts = {"cluster_name": "OuroDB", "members": [{}], "options": {"auth": "password", "replace": "2"}}
    assert how_to_restart(facts, data) == (f"ouro serve --data {data} --auth password", [])
    start, remarks = how_to_restart({"cluster_name": "shop", "members": [{}, {}]}, data)
    assert start == f"ouro serve --data {data} --cluster-name shop --secret @FILE"
    assert [text.split()[:4] for text in remarks] == [
        ["It", "is", "one", "of"],
        ["Add", "the", "addresses", "and"],
    ]
    layout.save(tmp_path, layout.spread(2))
    assert how_to_restart(facts, data) == (f"ouro up --data {tmp_path}", [])
